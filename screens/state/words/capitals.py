"""Capitalizes the lower-case texts of rules and commands for use as sentences, labels and headings.

Names such as `hsm-a` and `ops_cu` must stay as they are, and known abbreviations are written in capitals.
"""

import re

_ABBREVIATIONS = {
    word.lower(): word
    for word in ("ARN", "AZ", "CA", "CSR", "HSM", "HSMs", "ID", "IP", "KMS", "MAC", "MFA", "SDK", "TLS", "UTC")
}
_FIRST_WORD = re.compile(r"(?!hsmctl)[a-z]+(?=[ ,]|: |$)")


def capital(text: str) -> str:
    """Capitalize the first word if it consists of lower-case letters only and is not `hsmctl`."""
    first = _FIRST_WORD.match(text)
    if first:
        return _ABBREVIATIONS.get(first[0], first[0].capitalize()) + text[first.end() :]
    return text


def heading_text(name: str) -> str:
    """Turn an upper-case column name such as `HSM STATE` into `HSM state`; leave any other as it is."""
    if not name.isupper():
        return name
    return label_text(name.lower())


def label_text(name: str) -> str:
    """Write a name as a label: with a capital letter, and with abbreviations in capitals."""
    words = " ".join(_ABBREVIATIONS.get(word, word) for word in name.split(" "))
    return words[:1].upper() + words[1:]


def sentence(text: str) -> str:
    """Capitalize the first word only if it is one of a few known opening words.

    This is stricter than `capital`, for texts that may begin with a plain name such as `admin`.
    """
    first = text.partition(" ")[0]
    if first.lower() in _OPENING_WORDS:
        return text[:1].upper() + text[1:]
    return text


_OPENING_WORDS = frozenset({"a", "all", "could", "initialized", "key", "keys", "last", "no", "on", "only", "operation"})
_OPENING_WORDS |= {"not", "rule", "the", "there", "user"}
