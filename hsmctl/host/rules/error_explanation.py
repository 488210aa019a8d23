"""Explanations of errors: PKCS#11 return values by name or number, cloudhsm-cli messages, SDK log lines.

Only texts in the catalogues are explained; nothing is guessed.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass

from hsmctl.aws.key_store import KEY_STORE_ERRORS
from hsmctl.host.rules.cli_messages import known
from hsmctl.token.rules.return_values import NAMES, VENDOR_DEFINED, meaning

_NUMBERS = {name: number for number, name in NAMES.items()}
_NAME = re.compile(r"\bCKR_[A-Z0-9_]+\b")
_HEX = re.compile(r"\b0x[0-9a-fA-F]{1,16}\b")
_BARE = re.compile(r"\d{1,10}")
_WRAPPED = re.compile(r"\b(?:rv|ret|error code|returned|failed with)\b\D{0,4}(\d{1,10})\b", re.IGNORECASE)


@dataclass(frozen=True, slots=True, kw_only=True)
class Explanation:
    """The explanation of one part of a text."""

    found: str
    """The part that was recognized."""
    source: str
    """Where such a text comes from: pkcs11, cloudhsm-cli, sdk log or kms."""
    means: str
    next: str
    page: str
    """The page that documents it; `measured` if AWS does not."""


def explain(text: str) -> tuple[Explanation, ...]:
    """Every explanation for a text, messages first; empty if nothing is known."""
    said = tuple(
        Explanation(found=entry.text, source=entry.where, means=entry.means, next=entry.next, page=entry.page)
        for entry in known(text)
    )
    return (*said, *_key_store_errors(text), *map(_return_value, dict.fromkeys(_return_values(text))))


def _key_store_errors(text: str) -> Iterator[Explanation]:
    """The codes of KMS for key stores that could not be connected."""
    for code in dict.fromkeys(re.findall(r"\b[A-Z][A-Z_]+\b", text)):
        if error := KEY_STORE_ERRORS.get(code):
            yield Explanation(found=code, source="kms", means=error.means, next=error.next, page="fix-keystore")


def _return_values(text: str) -> Iterator[str]:
    """The names of the return values in a text. A number counts only if it stands alone or follows a word like `rv`."""
    yield from (found for found in _NAME.findall(text) if found in _NUMBERS)
    numbers = [int(found, 16) for found in _HEX.findall(text)]
    numbers += [int(found) for found in _WRAPPED.findall(text)]
    if _BARE.fullmatch(text.strip()):
        numbers.append(int(text))
    yield from (NAMES[number] for number in numbers if number in NAMES)
    yield from (f"CKR_VENDOR_DEFINED + 0x{number - VENDOR_DEFINED:X}" for number in numbers if _is_vendor(number))


def _return_value(name: str) -> Explanation:
    means, step = meaning(name)
    number = _NUMBERS.get(name)
    shown = name if number is None else f"{name} (0x{number:03X})"
    return Explanation(found=shown, source="pkcs11", means=means, next=step, page="PKCS#11 2.40, 5.1")


def _is_vendor(number: int) -> bool:
    return VENDOR_DEFINED <= number < 2 * VENDOR_DEFINED
