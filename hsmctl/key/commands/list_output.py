"""The answers of `key list`, `key find` and `key show`: their JSON documents and their lines."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import TYPE_CHECKING, NamedTuple

from hsmctl.base.marks import Mark
from hsmctl.base.text_format import pluralize, shorten, user_names
from hsmctl.cli.table import details
from hsmctl.cli.view import Page, View
from hsmctl.key.commands.key_table import KeyRow, KeySharing, fingerprint_cell, key_table
from hsmctl.sync.rules.listing.key_scope import KeyScope
from hsmctl.token.rules.key_pairs import JoinedBy

if TYPE_CHECKING:
    pass


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyList:
    """The keys that one user sees on one replica, or those of all users of a cluster."""

    replica: str
    user: str
    taken_at: datetime
    total: int | None
    """The number of all token objects, whoever owns them; null if the token does not report it."""
    keys: tuple[KeyRow, ...]
    seen: int
    """The number of objects that were listed, before filter and limit."""
    unreadable: int = 0
    """The number of further objects that the library found but refused to read."""
    sharing: Mapping[str, KeySharing] | None = None
    """The sharing of each key, by URI; null if it was not requested, is unknown, or the token is no cluster."""
    sharing_unknown: str | None = None
    """Why cloudhsm-cli could not be asked."""
    all_users: bool = False
    """Whether the keys of other crypto users were asked for."""
    key_scope: KeyScope | None = None
    """Whose keys were listed, before filter and limit; null for a token that is no cluster."""
    not_on_every_hsm: tuple[str, ...] | None = None
    """The URIs of the keys that an HSM lacks; null unless cloudhsm-cli has answered."""


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyShown:
    """One object with its public values."""

    replica: str
    key: KeyRow
    values: Mapping[str, bytes]
    """Public values, such as modulus or ec_point."""
    other_half: str | None = None
    """The URI of the other key of its pair."""
    joined_by: JoinedBy | None = None
    """How the two keys of the pair were matched."""
    certificates: tuple[str, ...] = ()
    """The URIs of its certificates."""
    sharing: KeySharing | None = None
    """Null if it is unknown, or the token is not a cluster."""
    sharing_unknown: str | None = None
    """Why the sharing is unknown."""
    problems: tuple[str, ...] = ()
    """Open findings of sync checks about keys with this label; if none, the problems that cloudhsm-cli reports."""


def _list_lines(document: KeyList, page: Page) -> list[str]:
    objects = pluralize(document.seen, "object")
    if not document.all_users:
        objects += f" visible to {user_names([document.user])}"
    count = f"{objects} on {document.replica}"
    if len(document.keys) < document.seen:
        count += f"; {len(document.keys):,} shown"
    lines = [*key_table(document.keys, page, document.sharing, document.not_on_every_hsm or ()), "", count]
    if document.all_users and document.key_scope:
        lines.append(document.key_scope.line)
    if document.sharing_unknown:
        lines.append(f"Owners, sharing and quorum values are unknown: {document.sharing_unknown}")
    return lines


def _shown_lines(document: KeyShown, page: Page) -> list[str]:
    key = document.key
    pairs = [
        ("label", key.label),
        ("type", key.algorithm),
        ("class", key.object_class),
        ("id", key.key_id.hex()),
        ("fingerprint", fingerprint_cell(key)),
        ("attributes", " ".join(key.attributes)),
        ("uri", key.uri),
    ]
    if document.other_half:
        pairs.append(("paired with", f"{document.other_half} (matched by {document.joined_by})"))
    pairs += (("certificate", uri) for uri in document.certificates)
    if document.sharing:
        pairs += document.sharing.cells.items()
    if document.sharing_unknown:
        pairs.append(("owner, sharing", f"unknown: {document.sharing_unknown}"))
    pairs.append(("read from", document.replica))
    pairs += (("problem", f"{Mark.BAD.glyph} {problem}") for problem in document.problems)
    width = None if page.wide else 64
    return details(
        [*pairs, *((name.replace("_", " "), _shortened_hex(value, width)) for name, value in document.values.items())]
    )


def _shortened_hex(value: bytes, width: int | None) -> str:
    if width is None:
        return value.hex()
    return shorten(value.hex(), width)


def _labels(keys: Sequence[KeyRow]) -> list[str]:
    return [row.label for row in keys]


LIST: View[KeyList] = View(
    schema="key.list@1",
    document=KeyList,
    lines=_list_lines,
    names=lambda document: _labels(document.keys),
    items=lambda document: document.keys,
    nothing="no keys are visible to this user",
)
FOUND: View[KeyList] = View(
    schema="key.find@1",
    document=KeyList,
    lines=_list_lines,
    names=lambda document: _labels(document.keys),
    items=lambda document: document.keys,
    nothing="no matching keys",
)
SHOWN: View[KeyShown] = View(
    schema="key.show@1",
    document=KeyShown,
    lines=_shown_lines,
    names=lambda document: [document.key.uri],
    items=lambda document: [document.key],
)


class ListResult(NamedTuple):
    """The document to show, with its warnings and whether part of the listing failed."""

    document: KeyList
    warnings: tuple[str, ...]
    """Warnings about keys that are missing from the list, or that the filter could not judge."""
    has_failed: bool
