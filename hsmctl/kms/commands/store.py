"""The commands `kms store list`, `kms store show` and `kms store preflight`, which only read.

`StoreChecks` evaluates what KMS requires of a key store's cluster. This module converts the results to rows, which are
printed as text or JSON, and chooses the exit code.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum

import click

from hsmctl.aws.key_store import KEY_STORE_ERRORS, KeyStore, KeyStoreState
from hsmctl.base.command import SAME_CLUSTER, Command, advice_lines
from hsmctl.base.errors import ExitCode
from hsmctl.base.marks import Mark
from hsmctl.change.rules.plan import Precondition
from hsmctl.cli.parameters import CLUSTER_NAME, only_cluster_option
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, details, table
from hsmctl.cli.time_limit import time_limited
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Page, View
from hsmctl.kms.commands.options import ca_option, client_option, store_argument
from hsmctl.kms.rules.store import FAILED, cause, next_command, store_command
from hsmctl.kms.store_checks import StoreChecks


class _RequirementResult(StrEnum):
    MET = "met"
    NOT_MET = "not met"
    UNKNOWN = "unknown"


_MARKS: dict[str, Mark] = {
    _RequirementResult.MET: Mark.REPORTED,
    _RequirementResult.NOT_MET: Mark.BAD,
    _RequirementResult.UNKNOWN: Mark.UNREADABLE,
}
_NOT_CHECKED = (
    "Not checked: the password of kmsuser, whether anyone else is logged in as kmsuser, and whether it ever had MFA"
)


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyStoreRow:
    """One key store in the output, with an explanation if its connection has failed."""

    store_id: str
    name: str
    cluster_id: str
    state: str
    """connected, connecting, disconnected, disconnecting or failed."""
    error: str | None
    """AWS's ConnectionErrorCode."""
    cause: str | None
    """What the error code means."""
    repair: str | None
    """The steps that AWS documents for this error."""
    next: str | None
    """The command that brings the key store into use."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RequirementRow:
    """One requirement that KMS has of a cluster, and whether it is met."""

    what: str
    result: str
    """met, not met or unknown."""
    grade: str
    """How the result is known: proved, reported or inferred."""
    why: str | None
    fix: str | None
    problem: str | None = None
    """What is wrong; null if it is met."""


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyStoreShown:
    """A key store, and whether its cluster meets the requirements of KMS."""

    store: KeyStoreRow
    requirements: tuple[RequirementRow, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class StorePreflight:
    """Whether a cluster meets the requirements for a new key store."""

    cluster_id: str
    requirements: tuple[RequirementRow, ...]


@verb("list", "hsmctl --lab kms store list")
@only_cluster_option
@time_limited()
def list_stores(session: Session, only_cluster: str | None) -> int:
    """List the KMS key stores that use a cluster, with the cause of each failure.

    Exit 1 if a key store has failed.
    """
    connection = session.connection
    rows = tuple(_store_row(store) for store in connection.key_stores.all() if only_cluster in (None, store.cluster_id))
    code = ExitCode.NO if any(row.state == FAILED for row in rows) else ExitCode.OK
    return session.show(LIST, rows, region=connection.aws.plane.region, code=code)


@verb("show", "hsmctl -c prod kms store show orders")
@store_argument
@client_option
@time_limited()
def show(session: Session, store: str | None, client: str | None) -> int:
    """Show a key store, why it failed, and whether its cluster meets the requirements of KMS.

    KMS says "connected" even after the cluster has lost its HSMs. Exit 1 if the key store has failed or a requirement
    is not met, 6 if one is unknown.
    """
    checks = session.connection.use(StoreChecks)
    key_store = checks.find(store)
    rows = tuple(map(_requirement_row, checks.check_existing_store(key_store, client)))
    code = ExitCode.NO if key_store.state == FAILED else _exit_code(rows)
    store_row = _store_row(key_store)
    if store_row.next and checks.cluster(key_store) is None:
        store_row = replace(store_row, next=store_command("repair", key_store))  # it names the backup to restore
    return session.show(
        SHOW,
        KeyStoreShown(store=store_row, requirements=rows),
        region=session.connection.account.region,
        code=code,
    )


@verb("preflight", "hsmctl --lab kms store preflight")
@click.argument("cluster", type=CLUSTER_NAME, required=False)
@client_option
@ca_option
@time_limited()
def preflight(session: Session, cluster: str | None, client: str | None, ca: str) -> int:
    """Check whether a cluster can have a new key store. The crypto user logs in only if mTLS may be enforced.

    Exit 1 if a requirement is not met, 6 if one is unknown.
    """
    selected_cluster = session.connection.account.cluster_or_only(cluster)
    rows = tuple(map(_requirement_row, session.connection.use(StoreChecks).preflight(selected_cluster, client, ca)))
    shown = StorePreflight(cluster_id=selected_cluster.cluster_id, requirements=rows)
    return session.show(PREFLIGHT, shown, region=selected_cluster.region, code=_exit_code(rows))


def _store_row(store: KeyStore) -> KeyStoreRow:
    explanation = KEY_STORE_ERRORS.get(store.error)
    return KeyStoreRow(
        store_id=store.store_id,
        name=store.name,
        cluster_id=store.cluster_id,
        state=store.state,
        error=store.error or None,
        cause=explanation.means if explanation else None,
        repair=explanation.next if explanation else None,
        next=next_command(store) or None,
    )


def _requirement_row(requirement: Precondition) -> RequirementRow:
    if requirement.holds:
        result = _RequirementResult.MET
    elif requirement.unknown:
        result = _RequirementResult.UNKNOWN
    else:
        result = _RequirementResult.NOT_MET
    fix, problem = (None, None) if requirement.holds else (requirement.fix, requirement.refusal)
    return RequirementRow(
        what=requirement.what,
        result=result,
        grade=requirement.grade,
        why=requirement.why or None,
        fix=fix,
        problem=problem,
    )


def _exit_code(rows: Sequence[RequirementRow]) -> ExitCode:
    results = {row.result for row in rows}
    if _RequirementResult.NOT_MET in results:
        return ExitCode.NO
    if _RequirementResult.UNKNOWN in results:
        return ExitCode.PARTIAL
    return ExitCode.OK


def _state_text(row: KeyStoreRow) -> str:
    return f"{KeyStoreState(row.state).mark.glyph} {row.state}"


def _list_lines(rows: tuple[KeyStoreRow, ...], page: Page) -> Iterator[str]:
    columns: tuple[Column[KeyStoreRow], ...] = (
        Column(title="NAME", cell=lambda row: row.name, shrinks=True),
        Column(title="STATE", cell=_state_text),
        Column(title="CLUSTER", cell=lambda row: row.cluster_id, shrinks=True),
        Column(title="ID", cell=lambda row: row.store_id, shrinks=True),
    )
    yield from table(columns, rows, wide=page.wide, width=page.width)
    for row in rows:
        if row.error:
            yield from ("", f"{row.name}: {cause(row.error)}")
            yield from advice_lines("  next: ", row.next or "")


def _show_lines(shown: KeyStoreShown, page: Page) -> list[str]:
    row = shown.store
    names = {"key store": row.name, "id": row.store_id, "cluster": row.cluster_id, "state": _state_text(row)}
    failure = {"error": row.error, "cause": row.cause, "repair": row.repair, "next": row.next}
    pairs = [(name, value or "") for name, value in (names | failure).items()]
    return [*details(pairs), "", *_requirement_lines(shown.requirements, page)]


def _requirement_lines(rows: Sequence[RequirementRow], page: Page) -> Iterator[str]:
    """Yield the requirements that are not met; `-o wide` lists all, with how each is known."""
    met = sum(row.result == _RequirementResult.MET for row in rows)
    if met == len(rows):
        yield f"{_MARKS[_RequirementResult.MET].glyph} All {met} KMS requirements passed (-o wide lists them)"
    else:
        yield f"{met} of {len(rows)} KMS requirements passed"
    for row in rows if page.wide else (row for row in rows if row.problem):
        yield f"{_MARKS[row.result].glyph} {row.problem or row.what}" + (f" [{row.grade}]" if page.wide else "")
        if row.why:
            yield f"    {row.why}"
        if row.fix:
            yield from advice_lines("    next: ", row.fix)
    yield _NOT_CHECKED


LIST: View[tuple[KeyStoreRow, ...]] = View(
    schema="kms.store.list@1",
    document=tuple[KeyStoreRow, ...],
    lines=_list_lines,
    names=lambda rows: [row.store_id for row in rows],
    items=lambda rows: rows,
    nothing="no CloudHSM key stores; to check whether a cluster can back one, run "
    + Command("kms store preflight", cluster=SAME_CLUSTER),
)
SHOW: View[KeyStoreShown] = View(
    schema="kms.store.show@1", document=KeyStoreShown, lines=_show_lines, names=lambda shown: [shown.store.store_id]
)
PREFLIGHT: View[StorePreflight] = View(
    schema="kms.store.preflight@1",
    document=StorePreflight,
    lines=lambda shown, page: _requirement_lines(shown.requirements, page),
    names=lambda shown: [shown.cluster_id],
    items=lambda shown: shown.requirements,
)
verbs = (list_stores, show, preflight)
