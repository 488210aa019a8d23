"""Explains the errors in a text that an operator supplies, such as an excerpt from a log.

`explain` recognizes PKCS#11 return values by name or number, messages of cloudhsm-cli and the SDK, errors of the Java
provider, KMS key store error codes, and the words in which applications report a missing key. Nothing else is guessed.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass

from hsmctl.aws.key_store import KEY_STORE_ERRORS
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.text_format import printable
from hsmctl.host.rules.cli_messages import find_known_messages
from hsmctl.host.rules.java_messages import JAVA_MESSAGES
from hsmctl.token.rules.return_values import NAMES, VENDOR_DEFINED, meaning

_OTHER_SPACE = re.compile(r"[^\S \r\n]")
"""Matches a tab, or a no-break space, as in text that was copied from a browser or a chat."""
_NUMBERS = {name: number for number, name in NAMES.items()}
_NAME = re.compile(r"\bCKR_[A-Z0-9_]+\b")
_NUMBER = r"(0x[0-9a-f]{1,16}|[0-9]{1,10})\b"
_BARE_NUMBER = re.compile(r"0x[0-9a-f]{1,8}|[0-9]{1,10}", re.IGNORECASE)
"""A number that may be a return value. Longer ones are not: a key reference has 16 digits."""
_NUMBER_AFTER_KEYWORD = re.compile(
    r"(?=[cefpr])"  # the keywords' first letters, which halves the time of a search
    r"\b(rv|ck_rv|ckr|ret|rc|return (?:value|code)|error code|returned|returning(?= 0x)|failed with|failed|error"
    rf"|PKCS11Exception|C_\w+(?:\(\))?(?= ?[:=]))\b[ :=(\[]{{1,4}}{_NUMBER}"
    r"(?![.-]\w| (?:key|object|slot|byte|session|time)s?\b)",
    re.IGNORECASE,
)
"""Matches a word such as `rv`, `error` or `C_Sign:` and the number after it, as two groups. A number that is part of a
version or counts something, as in `returned 5 keys`, does not match."""
_PKCS11 = re.compile(r"\bC_[A-Z]|(?i:pkcs ?#?11|cryptoki|\b(?:ck_)?rv\b|\bckr\b)")
_OTHER_CODES = re.compile(
    r"\b(?:HRESULT|NTE_|NCrypt|BCrypt|CertUtil|SignTool|WIN32|Windows|GetLastError|errno|exit)", re.IGNORECASE
)
_WINDOWS = (
    range(0x8000_4001, 0x8000_4006),
    range(0x8000_FFFF, 0x8100_0000),
    range(0xC000_0000, 0xC100_0000),
)
"""HRESULT and NTSTATUS values, which lie in the range that PKCS#11 leaves to vendors."""
_MISSING_KEY = re.compile(
    r"(?<!host )(?<!specified )(?<!access )\b(?:key|key ?pair|object handle|alias)(?: (?!file)\S{1,80}){0,4}?"
    r" (?:not (?:be )?found|does not exist)"
    r"|\bno such key\b|pkcs11\.exceptions\.NoSuchKey|\bno (?:private |secret |matching )?keys? found|\bkey_?not_?found"
    r"|\b(?:cannot|can't|could not|couldn't|failed to|unable to) find (?:the |a )?(?:private |secret )?key\b(?! file)",
    re.IGNORECASE,
)
_WORDS_OF_MISSING_KEY = ("found", "find", "exist", "such")
"""Each match of `_MISSING_KEY` has one of these."""
_NO_PRIVATE_KEY = re.compile(r"PKCS11_get_private_key returned NULL", re.IGNORECASE)
"""OpenSSL's engine says this of a missing key, but also after a refused login."""
_PIN_IN_WORDS = re.compile(r"\bPIN (incorrect|locked|expired)\b")
"""How that engine words a return value."""
_REFUSED_PIN = re.compile(r"PIN[ _](?:incorrect|locked|expired|invalid)|\blogin failed", re.IGNORECASE)


@dataclass(frozen=True, slots=True, kw_only=True)
class Explanation:
    """The explanation of one part of a text."""

    found: str
    """The part that was recognized."""
    source: str
    """Where such a text comes from: pkcs11, cloudhsm-cli, sdk log, java, kms or application."""
    means: str
    """What the recognized part means."""
    next: str
    """The next step for the operator."""
    page: str
    """The page that documents it, or who reported it if AWS does not."""


class _Lines:
    """The lines of a text. A pattern is slow on a long log, so it gets only the lines with a word that it needs."""

    def __init__(self, text: str) -> None:
        self.all = text.splitlines()
        self._folded = text.casefold().splitlines()

    def having(self, *words: str) -> str:
        """Return the lines that contain any of the words, in any case."""
        folded_words = map(str.casefold, words)
        numbers = {number for word in folded_words for number, line in enumerate(self._folded) if word in line}
        return "\n".join(self.all[number] for number in sorted(numbers))


def explain(text: str) -> tuple[Explanation, ...]:
    """Return an explanation for each recognized part of a text, messages first; empty if there is none."""
    text = _OTHER_SPACE.sub(" ", text)
    messages = tuple(
        Explanation(found=entry.text, source=entry.where, means=entry.means, next=entry.next, page=entry.page)
        for entry in find_known_messages(text)
    )
    lines = _Lines(text)
    return (
        *messages,
        *_java_errors(text),
        *_key_store_errors(lines),
        *map(_explain_return_value, dict.fromkeys(_return_values(text, lines))),
        *_missing_key(lines),
    )


def _missing_key(lines: _Lines) -> Iterator[Explanation]:
    match = _MISSING_KEY.search(lines.having(*_WORDS_OF_MISSING_KEY))
    if not (match or _REFUSED_PIN.search(lines.having("PIN", "login failed"))):
        match = _NO_PRIVATE_KEY.search(lines.having("NULL"))
    if match:
        yield Explanation(
            found=printable(match[0]),
            source="application",
            means="for a key in the cluster: if this happens only now and then, one HSM probably lacks the key; "
            "if always, the key is deleted, or has another label or owner",
            next="do not create the key again; run " + Command("sync check", cluster=SAME_CLUSTER),
            page="hsmctl help incidents",
        )


def _java_errors(text: str) -> Iterator[Explanation]:
    folded = text.casefold()
    for entry in JAVA_MESSAGES:
        fragment = next((fragment for fragment in entry.texts if fragment.casefold() in folded), None)
        if fragment:
            yield Explanation(found=fragment, source="java", means=entry.means, next=entry.next, page=entry.page)


def _key_store_errors(lines: _Lines) -> Iterator[Explanation]:
    """Explain the error codes with which KMS reports that a key store could not be connected."""
    for code in dict.fromkeys(re.findall(r"\b[A-Z][A-Z_]+\b", lines.having(*KEY_STORE_ERRORS))):
        if error := KEY_STORE_ERRORS.get(code):
            yield Explanation(found=code, source="kms", means=error.means, next=error.next, page="fix-keystore")


def _return_values(text: str, lines: _Lines) -> Iterator[str]:
    """The names of the return values in a text."""
    yield from (name for name in _NAME.findall(lines.having("CKR_")) if name in _NUMBERS)
    yield from (f"CKR_PIN_{state.upper()}" for state in _PIN_IN_WORDS.findall(lines.having("PIN ")))
    numbers = [_as_int(number) for number in _candidate_numbers(text, lines)]
    yield from (NAMES[number] for number in numbers if number in NAMES)
    yield from (f"CKR_VENDOR_DEFINED + 0x{number - VENDOR_DEFINED:X}" for number in numbers if _is_vendor(number))


def _candidate_numbers(text: str, lines: _Lines) -> Iterator[str]:
    """Yield the numbers that may be return values: a text of only numbers, or those after a word like `rv`.

    A decimal number after a word counts only in a line about PKCS#11.
    """
    words = text.split(maxsplit=20)
    if all(map(_BARE_NUMBER.fullmatch, words)):
        yield from words
    yielded = set()  # a log repeats its errors, and judging a line is slow
    for line in lines.all:
        for word, number in _NUMBER_AFTER_KEYWORD.findall(line):
            if number not in yielded and _may_be_return_value(number, word, line):
                yielded.add(number)
                yield number


def _may_be_return_value(number: str, word_before: str, line: str) -> bool:
    """Return whether a number after a keyword may be a PKCS#11 return value, judging by its line.

    A hex number may, unless the line speaks of other error codes (Windows, errno) and not of PKCS#11. Decimal numbers
    are too common for that: the line must speak of PKCS#11 and of no other codes, and the keyword must not be a bare
    `failed`.
    """
    about_pkcs11 = bool(_PKCS11.search(line))
    about_other_codes = bool(_OTHER_CODES.search(line))
    if _is_hex(number):
        return about_pkcs11 or not about_other_codes
    return about_pkcs11 and not about_other_codes and word_before.lower() != "failed"


def _is_hex(number: str) -> bool:
    return "x" in number.lower()


def _as_int(number: str) -> int:
    base = 16 if _is_hex(number) else 10
    return int(number, base)


def _explain_return_value(name: str) -> Explanation:
    means, step = meaning(name)
    number = _NUMBERS.get(name)
    label = name if number is None else f"{name} (0x{number:03X})"
    return Explanation(found=label, source="pkcs11", means=means, next=step, page="PKCS#11 2.40, 5.1")


def _is_vendor(number: int) -> bool:
    return VENDOR_DEFINED <= number < 2 * VENDOR_DEFINED and not any(number in codes for codes in _WINDOWS)
