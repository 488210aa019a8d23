"""Capital letters for sentences and headings. Names such as `hsm-a` and `ops_cu` stay as they are."""

from __future__ import annotations

import re

_ABBREVIATIONS = {
    word.lower(): word
    for word in ("ARN", "AZ", "CA", "CSR", "HSM", "HSMs", "ID", "IP", "KMS", "MAC", "MFA", "SDK", "TLS", "UTC")
}
_FIRST_WORD = re.compile(r"(?!hsmctl)[a-z]+(?=[ ,]|: |$)")


def capital(text: str) -> str:
    """Begin with a capital letter, unless the first word is a name."""
    first = _FIRST_WORD.match(text)
    if first:
        return _ABBREVIATIONS.get(first[0], first[0].capitalize()) + text[first.end() :]
    return text


def heading_text(name: str) -> str:
    """Write the name of a column as a word, unless it is an abbreviation or no name."""
    if not name.isupper():
        return name
    return label_text(name.lower())


def label_text(name: str) -> str:
    """Write a name as a label: with a capital letter, and with abbreviations in capitals."""
    words = " ".join(_ABBREVIATIONS.get(word, word) for word in name.split(" "))
    return words[:1].upper() + words[1:]


def sentence(text: str) -> str:
    """Begin with a capital letter, unless the first word is a name."""
    first = text.partition(" ")[0]
    if first.lower() in _OPENERS:
        return text[:1].upper() + text[1:]
    return text


_OPENERS = frozenset({"a", "all", "could", "initialized", "key", "keys", "last", "no", "on", "only", "operation"})
_OPENERS |= {"not", "rule", "the", "there", "user"}
