"""One object of a token as a row of documents and tables."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import lru_cache

from hsmctl.base.text_format import brief
from hsmctl.cli.table import Column, table
from hsmctl.cli.view import Page
from hsmctl.token.rules.key import Key, text
from hsmctl.token.rules.pkcs11_uri import fingerprints_for_uris, uri_of


@dataclass(slots=True, kw_only=True)  # not frozen: that is slower to make, and a list has thousands
class KeyRow:
    """One object of a token."""

    object_class: str
    label: str
    """As text; bytes that cannot be printed are escaped."""
    label_bytes: bytes
    key_id: bytes
    algorithm: str
    key_type: str
    bits: int | None
    curve: str | None
    attributes: tuple[str, ...]
    """The boolean attributes that are true, sorted."""
    fingerprint_kind: str | None
    fingerprint: bytes | None
    uri: str
    """PKCS#11 URI (RFC 7512)."""


def key_rows(keys: Sequence[Key], token: str = "") -> list[KeyRow]:
    """The rows of a token's keys; each URI matches no other key of them."""
    marks = fingerprints_for_uris(keys)
    return [key_row(key, token, marks.get((key.identity, key.material), "") if marks else "") for key in keys]


def key_row(key: Key, token: str = "", fingerprint: str = "") -> KeyRow:
    """The row of a key; `token` is the token's label and `fingerprint` its `x-fingerprint`, for the URI."""
    return KeyRow(
        object_class=key.identity.object_class,
        label=text(key.identity.label),
        label_bytes=key.identity.label,
        key_id=key.identity.key_id,
        algorithm=key.algorithm,
        key_type=key.key_type,
        bits=key.bits,
        curve=key.curve,
        attributes=_sorted(key.attributes),
        fingerprint_kind=key.material.kind if key.material else None,
        fingerprint=key.material.digest if key.material else None,
        uri=uri_of(key.identity, token, fingerprint),
    )


@lru_cache(maxsize=1024)
def _sorted(attributes: frozenset[str]) -> tuple[str, ...]:
    return tuple(sorted(attributes))


def filter_cells(shown: KeyRow) -> tuple[str, ...]:
    """The values that a filter searches, in the order of `COLUMNS`."""
    names = shown.label, shown.algorithm, shown.object_class, shown.key_id.hex()
    return (*names, fingerprint(shown), " ".join(shown.attributes))


COLUMNS = ("label", "type", "class", "id", "fingerprint", "attributes")
"""Column names in a filter."""


def key_table(keys: Sequence[KeyRow], page: Page) -> list[str]:
    """The rows as a table."""
    columns: tuple[Column[KeyRow], ...] = (
        Column(title="LABEL", cell=lambda shown: brief(shown.label) or "–", shrinks=True),
        Column(title="TYPE", cell=lambda shown: shown.algorithm or "–"),
        Column(title="CLASS", cell=lambda shown: shown.object_class),
        Column(title="ID", cell=lambda shown: shown.key_id.hex() or "–", shrinks=True),
        Column(title="FINGERPRINT", cell=fingerprint, wide=True),
        Column(title="ATTRIBUTES", cell=lambda shown: " ".join(shown.attributes), wide=True),
    )
    return table(columns, keys, wide=page.wide, width=page.width)


def fingerprint(shown: KeyRow) -> str:
    """The fingerprint's kind and value, or a dash."""
    return f"{shown.fingerprint_kind} {shown.fingerprint.hex()}" if shown.fingerprint else "–"
