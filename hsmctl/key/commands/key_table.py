"""One object of a token as a row of documents and tables."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache

from hsmctl.base.text_format import brief
from hsmctl.cli.table import Column, table
from hsmctl.cli.view import Page
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import FULL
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


@dataclass(frozen=True, slots=True, kw_only=True)
class KeySharing:
    """Who can use a key of a cluster, as cloudhsm-cli reports it."""

    reference: str
    owner: str
    shared_with: tuple[str, ...]
    shared_on_some_hsms: tuple[str, ...]
    """Those of these users that not every HSM shares it with."""
    use_quorum: int | None
    """Approvals needed to use the key; null if that is unknown."""
    manage_quorum: int | None
    """Approvals needed to change, share or wrap the key; null if that is unknown."""

    @classmethod
    def of(cls, report: ReportedKey) -> KeySharing:
        """The part of a report that PKCS#11 does not show."""
        return cls(
            reference=report.reference,
            owner=", ".join(report.owners),
            shared_with=tuple(sorted(report.shared)),
            shared_on_some_hsms=tuple(sorted(user for user, coverage in report.shared.items() if coverage != FULL)),
            use_quorum=report.use_quorum,
            manage_quorum=report.manage_quorum,
        )

    @property
    def cells(self) -> Mapping[str, str]:
        """Its texts by `SHARING_TITLES`."""
        users = (user + " (on some HSMs)" * (user in self.shared_on_some_hsms) for user in self.shared_with)
        use, manage = ("unknown" if each is None else each for each in (self.use_quorum, self.manage_quorum))
        quorum = f"use {use}, manage {manage}" if use or manage else "none"
        return dict(
            zip(SHARING_TITLES, (self.reference, self.owner, ", ".join(users) or "nobody", quorum), strict=True)
        )


SHARING_TITLES = ("reference", "owner", "shared with", "quorum")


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
RANDOM_COLUMNS = (COLUMNS.index("id"), COLUMNS.index("fingerprint"))
"""The filter of a change searches these only if it names them."""


def key_table(keys: Sequence[KeyRow], page: Page, sharing: Mapping[str, KeySharing] | None = None) -> list[str]:
    """The rows as a table; `sharing`, by URI, adds its columns."""
    cells = {uri: each.cells for uri, each in (sharing or {}).items()}

    def reported(title: str) -> Column[KeyRow]:
        return Column(title=title.upper(), cell=lambda shown: cells.get(shown.uri, {}).get(title, "–"))

    columns: tuple[Column[KeyRow], ...] = (
        Column(title="LABEL", cell=lambda shown: brief(shown.label) or "–", shrinks=True),
        Column(title="TYPE", cell=lambda shown: shown.algorithm or "–"),
        Column(title="CLASS", cell=lambda shown: shown.object_class),
        Column(title="ID", cell=lambda shown: shown.key_id.hex() or "–", shrinks=True),
        *map(reported, SHARING_TITLES if cells else ()),
        Column(title="FINGERPRINT", cell=fingerprint, wide=True),
        Column(title="ATTRIBUTES", cell=lambda shown: " ".join(shown.attributes), wide=True),
    )
    return table(columns, keys, wide=page.wide, width=page.width)


def fingerprint(shown: KeyRow) -> str:
    """The fingerprint's kind and value, or a dash."""
    if shown.fingerprint:
        return f"{shown.fingerprint_kind} {shown.fingerprint.hex()}"
    return "–"
