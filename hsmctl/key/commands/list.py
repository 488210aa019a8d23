"""`key list`, `key find`, `key show`: the keys that one user sees."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime

import click

from hsmctl.base.errors import Conflict, ExitCode, HsmctlError, UsageError
from hsmctl.base.row_filter import Filter, searchable
from hsmctl.base.text_format import counted, counted_of, shell_word, shortened, user_names
from hsmctl.cli.output import Format
from hsmctl.cli.parameters import CLUSTER_NAME, Completed, Rare, timeout_option
from hsmctl.cli.session import Session
from hsmctl.cli.table import details
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Page, View
from hsmctl.key.commands.key_table import (
    COLUMNS,
    KeyRow,
    KeySharing,
    filter_cells,
    fingerprint,
    key_row,
    key_rows,
    key_table,
)
from hsmctl.key.commands.token_options import TokenChoice, with_token_options
from hsmctl.key.keys import Keys
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.rules.key import Key, ObjectClass
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.key_pairs import JoinedBy, group_of, group_pairs
from hsmctl.token.rules.pkcs11_uri import exact_uris
from hsmctl.token.rules.replica import Replica
from hsmctl.token.token_opener import find_one

_SORTS: Mapping[str, Callable[[Key], tuple[object, ...]]] = {
    "label": lambda key: (key.identity.label, key.identity),
    "type": lambda key: (key.key_type, key.bits or 0, key.curve or "", key.identity.label),
    "class": lambda key: (key.identity.object_class, key.identity.label, key.identity.key_id),
    "id": lambda key: (key.identity.key_id, key.identity),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyList:
    """The keys that one user sees on one replica."""

    replica: str
    user: str
    taken_at: datetime
    total: int | None
    """All token objects, regardless of their owner; null if the token does not report their number."""
    keys: tuple[KeyRow, ...]
    seen: int
    """Objects that this user sees, before filter and limit."""
    sharing: Mapping[str, KeySharing] | None = None
    """By the keys' URIs; null if it was not asked for, is unknown, or the token is not a cluster."""
    sharing_unknown: str | None = None
    """Why cloudhsm-cli could not be asked."""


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
    sharing: KeySharing | None = None
    """Null if it is unknown, or the token is not a cluster."""
    sharing_unknown: str | None = None
    """Why it is unknown."""


@verb(
    "list",
    "hsmctl key list",
    "hsmctl key list --filter 'db-* class:secret' --sort type --limit 20",
    "hsmctl key list --on hsm-aaaaaaaaaaa -o wide",
    "hsmctl key list -o jsonl",
)
@click.argument("cluster", type=CLUSTER_NAME, required=False)
@click.option(
    "--on", type=Completed("replica"), metavar="HSM", help="HSM or token to use. Default: the first that answers."
)
@click.option(
    "--filter", "terms", metavar="TERMS", default="", help="Show only matching keys: text, !text, te*t, column:value."
)
@click.option("--sort", type=click.Choice(list(_SORTS)), default="label", show_default=True, help="Sort order.")
@click.option("--limit", type=click.IntRange(1), metavar="N", help="Maximum number of keys.")
@click.option(
    "--sharing",
    cls=Rare,
    is_flag=True,
    help="Ask cloudhsm-cli for key-references, owners, sharing and quorum values, as -o wide does.",
)
@timeout_option("30s")
def list_keys(
    session: Session,
    cluster: str | None,
    on: str | None,
    terms: str,
    sort: str,
    limit: int | None,
    deadline: float,
    *,
    sharing: bool,
) -> int:
    """List the keys that the context's crypto user can see.

    For the details of one key use `key show`, for totals by type `key inventory`.
    """
    choice = TokenChoice(session=session, cluster=cluster, name=on, time_limit=deadline)
    found = _list(choice, terms, sort, limit, sharing=sharing)
    return session.show(replace(LIST, nothing=_no_match(found, terms)) if found.seen else LIST, found)


@verb("find", "hsmctl key find 'pin-*'", "hsmctl key find type:rsa attributes:extractable -o name", rare=True)
@click.argument("terms", nargs=-1, required=True)
@with_token_options
def find_keys(session: Session, choice: TokenChoice, terms: tuple[str, ...]) -> int:
    """List the keys that match all terms. Exit code 1 if there are none.

    `key list --filter` also searches, and can sort and limit the result.
    """
    found = _list(choice, " ".join(terms), "label", None, sharing=False)
    return session.show(FOUND, found, code=ExitCode.OK if found.keys else ExitCode.NO)


@verb(
    "show",
    "hsmctl key show db-kek-001",
    "hsmctl key show 'pkcs11:object=tls;type=public' -o json",
    "hsmctl key show 0x00000000001a2b3c",
    "hsmctl key show id:0a01 --on hsm-aaaaaaaaaaa",
)
@click.argument("key", type=Completed("key"))
@with_token_options
def show_key(session: Session, choice: TokenChoice, key: str) -> int:
    """Show one key with its attributes and public values; on a cluster also its owner, sharing and quorum values."""
    name = choice.key_name(key)

    def look(replica: Replica, token: Token) -> tuple[Replica, Key, KeyShown]:
        found = _key_or_pair(token, name, replica.name)
        row = key_row(found, choice.label(replica), name.uri.fingerprint)
        shown = KeyShown(replica=replica.name, key=row, values=token.objects.values(found))
        if found.identity.object_class in (ObjectClass.PRIVATE, ObjectClass.PUBLIC):
            shown = _with_other_half(shown, found, token.inventory().keys)
        return replica, found, shown

    replica, found, shown = session.connection.token_opener.look(choice.replicas(name.uri), choice.seconds, look)
    if replica.cluster_id and found.key_type:
        sharing, why = _sharing(choice, replica, [found], [shown.key])
        own = (sharing or {}).get(shown.key.uri)
        shown = replace(
            shown,
            sharing=own,
            sharing_unknown=None if own else why or "cloudhsm-cli lists no key or several keys that match it",
        )
    return session.show(SHOWN, shown)


def _key_or_pair(token: Token, name: KeyName, where: str) -> Key:
    """The one object that a name matches; the private key if it matches just the two halves of one pair."""
    try:
        return find_one(token, name, where=where)
    except Conflict:
        groups = group_pairs([key for key in token.objects.find(name.template) if name.fits(key)])
        if len(groups) == 1 and len(groups[0].public) == 1 and not name.uri.is_shared:
            return groups[0].key
        raise


def _with_other_half(shown: KeyShown, key: Key, keys: Sequence[Key]) -> KeyShown:
    private, public, joined_by = group_of(key, keys)
    others = [private] if key in public else public
    if len(others) == 1:
        return replace(shown, other_half=exact_uris(keys)(others[0]), joined_by=joined_by)
    return shown


def _sharing(
    choice: TokenChoice, replica: Replica, keys: Sequence[Key], rows: Sequence[KeyRow]
) -> tuple[dict[str, KeySharing] | None, str | None]:
    """The sharing of keys by the URIs of their rows, or why it is unknown."""
    from hsmctl.key.cluster_keys import ClusterKeys  # it loads the rules of lint, which a plain list does not need

    try:
        reports = choice.session.connection.use(ClusterKeys).reports(replica, keys, choice.seconds)
    except HsmctlError as error:
        return None, f"{error.what}: {error.why}"
    return {row.uri: KeySharing.of(report) for row, report in zip(rows, reports, strict=True) if report}, None


def _no_match(found: KeyList, terms: str) -> str:
    return f"none of the {counted(found.seen, 'object')} on {found.replica} matches the filter {shell_word(terms)}"


def _list(choice: TokenChoice, query: str, sort: str, limit: int | None, *, sharing: bool) -> KeyList:
    wanted = Filter.parse(query, COLUMNS)
    if query.strip() and not wanted:
        raise UsageError(f"--filter {query}", "it has no search terms", "--filter 'db-* class:secret'")
    listing = choice.session.connection.use(Keys).list(choice.replicas(), seconds=choice.seconds)
    label = choice.label(listing.replica)
    inventory = listing.inventory
    keys = sorted(inventory.keys, key=_SORTS[sort])
    rows = key_rows(keys, label)
    kept = [each for each in rows if wanted.keeps(searchable(filter_cells(each)))] if wanted else rows
    known = None
    why = None
    if kept and listing.replica.cluster_id and (sharing or choice.session.out.format is Format.WIDE):
        known, why = _sharing(choice, listing.replica, keys, rows)
        known = known and {row.uri: known[row.uri] for row in kept[:limit] if row.uri in known}
    return KeyList(
        replica=listing.replica.name,
        user=inventory.user,
        taken_at=inventory.taken_at,
        total=inventory.total,
        keys=tuple(kept[:limit]),
        seen=len(rows),
        sharing=known,
        sharing_unknown=why,
    )


def _list_lines(found: KeyList, page: Page) -> list[str]:
    scope = f"{counted_of(found.seen, found.total, 'object')} visible to {user_names([found.user])} on {found.replica}"
    shown = f"; {len(found.keys):,} shown" if len(found.keys) < found.seen else ""
    unknown = [f"Owners, sharing and quorum values are unknown: {found.sharing_unknown}"] * bool(found.sharing_unknown)
    return [*key_table(found.keys, page, found.sharing), "", scope + shown, *unknown]


def _shown_lines(found: KeyShown, page: Page) -> list[str]:
    key = found.key
    pairs = [
        ("label", key.label),
        ("type", key.algorithm),
        ("class", key.object_class),
        ("id", key.key_id.hex()),
        ("fingerprint", fingerprint(key)),
        ("attributes", " ".join(key.attributes)),
        ("uri", key.uri),
        *([("paired with", f"{found.other_half} (matched by {found.joined_by})")] if found.other_half else ()),
        *(found.sharing.cells.items() if found.sharing else ()),
        *([("owner, sharing", f"unknown: {found.sharing_unknown}")] if found.sharing_unknown else ()),
        ("read from", found.replica),
    ]
    width = None if page.wide else 64
    return details([*pairs, *((name.replace("_", " "), _short(value, width)) for name, value in found.values.items())])


def _short(value: bytes, width: int | None) -> str:
    if width is None:
        return value.hex()
    return shortened(value.hex(), width)


def _names(keys: Sequence[KeyRow]) -> list[str]:
    return [shown.label for shown in keys]


LIST: View[KeyList] = View(
    schema="key.list@1",
    document=KeyList,
    lines=_list_lines,
    names=lambda found: _names(found.keys),
    items=lambda found: found.keys,
    nothing="no keys are visible to this user",
)
FOUND: View[KeyList] = View(
    schema="key.find@1",
    document=KeyList,
    lines=_list_lines,
    names=lambda found: _names(found.keys),
    items=lambda found: found.keys,
    nothing="no matching keys",
)
SHOWN: View[KeyShown] = View(
    schema="key.show@1",
    document=KeyShown,
    lines=_shown_lines,
    names=lambda found: [found.key.uri],
    items=lambda found: [found.key],
)

verbs = (list_keys, find_keys, show_key)
