"""Converts the objects of a token to rows for JSON output, and prints those rows as a table.

The key commands that show keys share `KeyRow` and `key_table`. `KeySharing` adds the owner, users and quorum that only
cloudhsm-cli reports. The columns that --filter searches are defined here too.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import ClassVar

from hsmctl.base.marks import Mark
from hsmctl.base.text_format import printable, short_label
from hsmctl.cli.table import Column, table
from hsmctl.cli.view import Page
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import is_uneven
from hsmctl.key.rules.new_key_uses import abilities
from hsmctl.token.rules.key import Key, text
from hsmctl.token.rules.key_purpose import HALVES
from hsmctl.token.rules.pkcs11_uri import fingerprints_for_uris, uri_of


@dataclass(slots=True, kw_only=True)  # not frozen: that is slower to make, and a list has thousands
class KeyRow:
    """One object of a token."""

    holds_advice: ClassVar[bool] = False  # spares the output a search through thousands of rows

    object_class: str
    label: str
    """The label as text; bytes that cannot be printed are escaped."""
    label_bytes: bytes
    key_id: bytes
    algorithm: str
    key_type: str
    bits: int | None
    curve: str | None
    attributes: tuple[str, ...]
    """The boolean attributes that are true, sorted."""
    fingerprint_kind: str | None
    """What the fingerprint was computed from: public, modulus or check-value; null if there is none."""
    fingerprint: bytes | None
    """The SHA-256 of the public value or modulus, or the CKA_CHECK_VALUE; null if there is none."""
    uri: str
    """PKCS#11 URI (RFC 7512)."""
    owner: str | None = None
    """The crypto user that owns it; null if that was not asked for or is unknown."""
    reference: str | None = None
    """The key-reference in a cluster; null if that was not asked for or is unknown."""


@dataclass(frozen=True, slots=True, kw_only=True)
class KeySharing:
    """Who can use a key of a cluster, as cloudhsm-cli reports it."""

    reference: str
    owner: str
    shared_with: tuple[str, ...]
    shared_on_some_hsms: tuple[str, ...]
    """The users in `shared_with` for whom the key is shared on only some of the HSMs."""
    use_quorum: int | None
    """Approvals needed to use the key; null if that is unknown."""
    manage_quorum: int | None
    """Approvals needed to change, share or wrap the key; null if that is unknown."""

    @classmethod
    def of(cls, report: ReportedKey) -> KeySharing:
        """Return the part of a report that PKCS#11 does not show."""
        return cls(
            reference=report.reference,
            owner=", ".join(report.owners),
            shared_with=tuple(sorted(report.shared)),
            shared_on_some_hsms=tuple(sorted(user for user, coverage in report.shared.items() if is_uneven(coverage))),
            use_quorum=report.use_quorum,
            manage_quorum=report.manage_quorum,
        )

    @property
    def cells(self) -> Mapping[str, str]:
        """The text of each table cell, by its title in `SHARING_TITLES`."""
        shared_with = ", ".join(map(self._user_text, self.shared_with)) or "nobody"
        return dict(zip(SHARING_TITLES, (self.reference, self.owner, shared_with, self._quorum_text()), strict=True))

    def _user_text(self, user: str) -> str:
        if user in self.shared_on_some_hsms:
            return f"{user} (on some HSMs)"
        return user

    def _quorum_text(self) -> str:
        if self.use_quorum == 0 and self.manage_quorum == 0:
            return "none"
        use = "unknown" if self.use_quorum is None else self.use_quorum
        manage = "unknown" if self.manage_quorum is None else self.manage_quorum
        return f"use {use}, manage {manage}"


SHARING_TITLES = ("reference", "owner", "shared with", "quorum")


def key_rows(keys: Sequence[Key], token: str = "") -> list[KeyRow]:
    """Return a row for each key, with a fingerprint in its URI where that is needed to make it unique.

    That is needed if several keys have the same `identity`: class, id and label.

    Args:
        token: The token's label for the URIs; empty to leave it out.
    """
    fingerprints = fingerprints_for_uris(keys)
    if not fingerprints:  # the usual case, which saves a lookup for each of thousands of keys
        return [key_row(key, token) for key in keys]
    return [key_row(key, token, fingerprints.get((key.identity, key.material), "")) for key in keys]


def key_row(key: Key, token: str = "", fingerprint: str = "") -> KeyRow:
    """Return the row of a key; `token` is the token's label and `fingerprint` its `x-fingerprint`, for the URI."""
    return KeyRow(
        object_class=key.identity.object_class,
        label=text(key.identity.label),
        label_bytes=key.identity.label,
        key_id=key.identity.key_id,
        algorithm=key.algorithm,
        key_type=key.key_type,
        bits=key.bits,
        curve=key.curve,
        attributes=_sort_attributes(key.attributes),
        fingerprint_kind=key.material.kind if key.material else None,
        fingerprint=key.material.digest if key.material else None,
        uri=uri_of(key.identity, token, fingerprint),
        owner=key.owner or None,
    )


@lru_cache(maxsize=1024)
def _sort_attributes(attributes: frozenset[str]) -> tuple[str, ...]:
    return tuple(sorted(attributes))


def filter_cells(row: KeyRow) -> tuple[str, ...]:
    """Return the values that a filter searches, in the order of `COLUMNS`."""
    names = row.label, row.algorithm, row.object_class, row.key_id.hex()
    return (*names, fingerprint_cell(row), " ".join(row.attributes))


COLUMNS = ("label", "type", "class", "id", "fingerprint", "attributes")
"""Column names in a filter."""
RANDOM_COLUMNS = (COLUMNS.index("id"), COLUMNS.index("fingerprint"))
"""The columns with random hex, which text could match by accident. The filter of a command that changes keys searches
them only if a term names them."""


def key_table(
    keys: Sequence[KeyRow], page: Page, sharing: Mapping[str, KeySharing] | None = None, uneven: Collection[str] = ()
) -> list[str]:
    """Return the lines of a table of keys. Columns for owners, sharing and sync appear only if there is data.

    Args:
        sharing: The sharing of the keys, by URI.
        uneven: The URIs of the keys that are not on every HSM.
    """
    cells = {uri: key_sharing.cells for uri, key_sharing in (sharing or {}).items()}

    def sharing_column(title: str) -> Column[KeyRow]:
        return Column(title=title.upper(), cell=lambda row: cells.get(row.uri, {}).get(title, "–"))

    sharing_columns = {title: sharing_column(title) for title in SHARING_TITLES if cells}
    if any(row.reference for row in keys):
        sharing_columns["reference"] = Column(title="REFERENCE", cell=lambda row: row.reference or "–")
    if any(row.owner for row in keys):
        sharing_columns["owner"] = Column(title="OWNER", cell=lambda row: printable(row.owner or "–"))
    if marks := dict.fromkeys(uneven, f"{Mark.BAD.glyph} not on every HSM"):
        sharing_columns["sync"] = Column(title="SYNC", cell=lambda row: marks.get(row.uri, ""))
    columns: tuple[Column[KeyRow], ...] = (
        Column(title="LABEL", cell=lambda row: short_label(row.label) or "–", shrinks=True),
        Column(title="TYPE", cell=lambda row: row.algorithm or "–"),
        Column(title="CLASS", cell=lambda row: row.object_class),
        Column(title="ID", cell=lambda row: row.key_id.hex() or "–", shrinks=True),
        *sharing_columns.values(),
        Column(title="FINGERPRINT", cell=fingerprint_cell, wide=True),
        Column(title="ATTRIBUTES", cell=lambda row: " ".join(row.attributes), wide=True),
    )
    return table(columns, keys, wide=page.wide, width=page.width)


def ability_lines(keys: Sequence[KeyRow]) -> list[str]:
    """Return a line with the uses of a new key or of both halves of a pair; none for a certificate."""
    sentences = [
        f"The {HALVES[object_class]} key {abilities(object_class, row.attributes)}."
        for object_class in HALVES
        for row in keys
        if row.object_class == object_class
    ]
    return [" ".join(sentences)] if sentences else []


def fingerprint_cell(row: KeyRow) -> str:
    """Return the fingerprint's kind and value, or a dash."""
    if row.fingerprint:
        return f"{row.fingerprint_kind} {row.fingerprint.hex()}"
    return "–"
