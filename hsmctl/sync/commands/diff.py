"""`sync diff`: compare two replicas or two clusters, for example before a migration or a recovery in another region."""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

import click

from hsmctl.base.errors import ExitCode
from hsmctl.base.evidence import Failed
from hsmctl.base.fanout import each
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import brief, counted, shell_word, some
from hsmctl.cli.parameters import Completed, Rare, timeout_option
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, table
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Page, View
from hsmctl.state.rules.past_check import Cell
from hsmctl.sync.cluster_check import ClusterChecks
from hsmctl.sync.commands.run_check import checked, deep_nonce
from hsmctl.sync.rules.cluster_settings import (
    ABSENT,
    ClusterSettings,
    ComparedSetting,
    SettingKind,
    compare_settings,
    settings_of,
)
from hsmctl.sync.rules.compared_key import ComparedKey
from hsmctl.sync.rules.difference import Difference, compare_sides, grade
from hsmctl.token.rules.key import text
from hsmctl.token.rules.replica import Reading


@dataclass(frozen=True, slots=True, kw_only=True)
class SideRow:
    """One side of the comparison."""

    name: str
    replicas: tuple[str, ...]
    keys: int | None
    """Null if none of its replicas could be read."""
    torn: bool
    """Whether its own replicas disagree; `sync check` shows how."""
    unread: tuple[str, ...]
    """Why replicas could not be read, one line for each."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DifferentKeyRow:
    """One key that differs between the sides."""

    object_class: str
    label: str
    label_bytes: bytes
    key_id: bytes
    algorithm: str
    found: str
    """only first, only second, different, or attributes."""
    drift: tuple[str, ...]
    """The attributes that differ."""
    renamed: str | None
    """The name of the same key on the other side."""
    grade: str
    """proved or reported."""


@dataclass(frozen=True, slots=True, kw_only=True)
class UncomparedKeyRow:
    """One key on both sides whose value was not compared: it may be the same key or another one."""

    object_class: str
    label: str
    key_id: bytes
    algorithm: str
    why: str


@dataclass(frozen=True, slots=True, kw_only=True)
class FactRow:
    """One comparison besides keys."""

    kind: str
    """cluster, cluster CA, user, quorum, trust anchor or mTLS."""
    what: str
    first: str | None
    """Null if unknown; a dash if this side has no such thing."""
    second: str | None
    same: bool | None
    """Null if unknown."""
    grade: str


@dataclass(frozen=True, slots=True, kw_only=True)
class SyncDiff:
    """The differences between two sides."""

    says: str
    exit: int
    first: SideRow
    second: SideRow
    common: int
    """Keys without a known difference, whether or not they were compared."""
    same: int
    """Keys whose values were compared and are equal."""
    proved: int
    """Those of `same` that were verified cryptographically; the others have equal check values or moduli."""
    deep: bool
    not_compared: tuple[UncomparedKeyRow, ...]
    keys: tuple[DifferentKeyRow, ...]
    facts: tuple[FactRow, ...]
    """Only for clusters; empty if one side is a single replica."""


@verb(
    "diff",
    "hsmctl --lab sync diff hsm-a2b3c4d5e6f hsm-b2b3c4d5e6f",
    "hsmctl -c prod sync diff frankfurt dublin -o json",
    "hsmctl -c prod sync diff cloudhsm onprem --deep --yes",
)
@click.argument("first", type=Completed("replica"))
@click.argument("second", type=Completed("replica"))
@timeout_option("10s")
@click.option("--deep", is_flag=True, help="Compare each key by using it once on both sides.")
@click.option(
    "--yes", cls=Rare, is_flag=True, help="Confirm --deep outside the lab; it uses the keys that deep_allow names."
)
def diff_sync(session: Session, first: str, second: str, deadline: float, *, deep: bool, yes: bool) -> int:
    """Compare the keys of two clusters, HSMs or tokens.

    Without --deep, keys are compared by public values and check values. A key without them, or with check values of
    two vendors, counts as not compared. With --deep each key signs, encrypts or decrypts a random number.

    Two clusters are also compared by type, mode, backups and CA (from AWS), and by users, quorum values and trust
    anchors (from a client host). If something cannot be read, it is unknown and the result is incomplete.

    For the HSMs of one cluster use `sync check`.
    """
    names = (session.place(first), session.place(second))
    command = shlex.join(("sync", "diff", first, second))
    report = checked(
        session,
        None,
        names,
        deadline,
        lambda: deep_nonce(session.connection, command, yes=yes) if deep else None,
        session.age(),
    )
    sides = tuple([each for each in report.readings if _of_side(each, name)] for name in names)
    found = compare_sides(names, (sides[0], sides[1]))
    known, warnings = _facts(session, names, sides, deadline)
    answer = _document(found, sides, known, deep=deep)
    return session.show(DIFF, answer, warnings=tuple(warnings), code=answer.exit)


def _of_side(reading: Reading, name: str) -> bool:
    replica = reading.replica
    return name in (replica.name, replica.cluster_id) or ("=" in name and replica.name == name.partition("=")[0])


def _cluster(name: str, side: Sequence[Reading]) -> str:
    """The id of the cluster that this side is; empty if it is one HSM or another token."""
    cluster_ids = {each.replica.cluster_id for each in side}
    if name in cluster_ids:
        return name
    alone = len(side) == 1 and side[0].replica.name.startswith("hsm-")
    return cluster_ids.pop() if len(cluster_ids) == 1 and not alone else ""


def _facts(
    session: Session, names: Sequence[str], sides: Sequence[Sequence[Reading]], seconds: float
) -> tuple[Sequence[ComparedSetting], Sequence[str]]:
    """The comparisons of two clusters besides keys, and warnings about what is unknown."""
    first, second = map(_cluster, names, sides)
    if not (first and second):
        return (), ()
    connection, warnings = session.connection, list[str]()
    settings: dict[str, ClusterSettings] = {first: {}, second: {}}

    def read(cluster_id: str) -> tuple[ClusterSettings, tuple[str, ...]]:
        cluster = connection.account.anywhere(cluster_id)
        policies = connection.use(ClusterChecks).policies(cluster)
        return settings_of(cluster, policies), tuple(policies.failures.values())

    deadline = connection.clock.monotonic() + seconds
    for cluster_id, outcome in each(tuple(settings), read, clock=connection.clock, deadline=deadline):
        if isinstance(outcome, Failed):
            warnings.append(f"{cluster_id}: {outcome.error}")
        else:
            settings[cluster_id], why = outcome.value
            warnings += [f"{cluster_id}: {reason}" for reason in why]
    return compare_settings(settings[first], settings[second]), warnings


def _document(
    found: Difference, sides: Sequence[Sequence[Reading]], known: Sequence[ComparedSetting], *, deep: bool
) -> SyncDiff:
    first, second = (_side(reading, side, found) for reading, side in zip(found.report.readings, sides, strict=True))
    keys = tuple(map(_key, found.report.differences))
    unlike, unknown = (sum(fact.same is word for fact in known) for word in (False, None))
    return SyncDiff(
        says=_says(found, unlike, unknown),
        exit=_exit(found.report.exit_code, unlike, unknown + len(first.unread) + len(second.unread)),
        first=first,
        second=second,
        common=len(found.report.rows) - len(keys),
        same=len(found.same),
        proved=sum(row.proved for row in found.same),
        deep=deep,
        not_compared=tuple(map(_uncompared, found.uncompared)),
        keys=keys,
        facts=tuple(
            FactRow(
                kind=each.kind,
                what=each.name,
                first=each.first,
                second=each.second,
                same=each.same,
                grade=each.grade,
            )
            for each in known
        ),
    )


def _exit(keys: ExitCode, unlike: int, unknown: int) -> ExitCode:
    """The exit code of the keys, unless another comparison is worse."""
    if unlike and keys in (ExitCode.OK, ExitCode.PARTIAL):
        return ExitCode.NO
    return ExitCode.PARTIAL if unknown and keys is ExitCode.OK else keys


def _says(found: Difference, unlike: int, unknown: int) -> str:
    """The result with its numbers, in one line."""
    if found.report.unreadable:
        return found.report.words
    first, second = (reading.replica.name for reading in found.report.readings)
    counts = {
        f"only on {first}": len(found.only_first),
        f"only on {second}": len(found.only_second),
        "different": len(found.unlike),
    }
    says = [f"{counted(count, 'key')} {words}" for words, count in counts.items() if count]
    for count, words in ((unlike, "different"), (unknown, "unknown")):
        says += [f"{counted(count, 'other setting')} {words}"] if count else []
    for rows, words in ((found.same, "the same"), (found.uncompared, "not compared")):
        says += [f"{counted(len(rows), 'key')} {words}"] if rows else []
    return "; ".join(says) or "no keys on either side"


def _side(reading: Reading, side: Sequence[Reading], found: Difference) -> SideRow:
    name, outcome = reading.replica.name, reading.outcome
    keys = None if isinstance(outcome, Failed) else len(outcome.value.keys)
    return SideRow(
        name=name,
        replicas=tuple(each.replica.name for each in side),
        keys=keys,
        torn=name in found.torn,
        unread=tuple(f"{each.replica}: {each.outcome.error.why}" for each in side if isinstance(each.outcome, Failed)),
    )


def _uncompared(row: ComparedKey) -> UncomparedKeyRow:
    return UncomparedKeyRow(
        object_class=row.identity.object_class,
        label=text(row.identity.label),
        key_id=row.identity.key_id,
        algorithm=row.algorithm,
        why="; ".join(row.reasons) or "no check value that both sides compute in the same way",
    )


def _key(row: ComparedKey) -> DifferentKeyRow:
    identity, places = row.identity, ("only second", "only first")
    missing = row.cells.index(Cell.MISSING) if Cell.MISSING in row.cells else None
    return DifferentKeyRow(
        object_class=identity.object_class,
        label=text(identity.label),
        label_bytes=identity.label,
        key_id=identity.key_id,
        algorithm=row.algorithm,
        found=row.worst if missing is None else places[missing],
        drift=row.drift,
        renamed=str(row.renamed) if row.renamed else None,
        grade=grade(row),
    )


def _lines(found: SyncDiff, page: Page) -> Iterator[str]:
    yield f"{_mark(found).glyph} {found.says}"
    if found.same and (found.deep or page.wide):
        yield f"  {found.proved:,} verified cryptographically, {found.same - found.proved:,} by check value or modulus"
    yield from _uncompared_lines(found, page)
    for side in (found.first, found.second):
        yield from (f"{Mark.UNREADABLE.glyph} could not read {line}" for line in side.unread)
        if side.torn:
            yield f"{Mark.ATTENTION.glyph} the HSMs of {side.name} differ: hsmctl sync check {shell_word(side.name)}"
    if found.keys:
        yield ""
        yield from _key_table(found, page)
    if _clone_lacks_keys(found):
        yield ""
        ends = f"--from {shell_word(found.first.name)} --to {shell_word(found.second.name)}"
        yield f"To copy what the clone lacks: hsmctl key copy --replicate {ends}"
    if unlike := [fact for fact in found.facts if page.wide or not fact.same]:
        yield ""
        yield from _fact_table(found, unlike, page)


def _clone_lacks_keys(found: SyncDiff) -> bool:
    """Whether the sides are clusters with one cluster certificate, and the second lacks keys of the first."""
    clones = any(fact.kind == SettingKind.CA and fact.same and fact.first != ABSENT for fact in found.facts)
    return clones and any(row.found == "only first" and not row.renamed for row in found.keys)


def _mark(found: SyncDiff) -> Mark:
    if found.exit:
        return Mark.BAD if found.exit == ExitCode.NO else Mark.UNREADABLE
    return Mark.UNPROVEN if found.not_compared else Mark.PROVED if 0 < found.same == found.proved else Mark.REPORTED


def _uncompared_lines(found: SyncDiff, page: Page) -> Iterator[str]:
    """The keys that were not compared, one line for each reason."""
    for why, count in Counter(row.why for row in found.not_compared).most_common():
        names = [brief(row.label) or f"id:{row.key_id.hex()}" for row in found.not_compared if row.why == why]
        yield f"  {count:,} not compared ({', '.join(names) if page.wide else some(names)}): {why}"
    if found.not_compared and not found.deep:
        yield "  To compare them by using each key once, add --deep"


def _key_table(found: SyncDiff, page: Page) -> list[str]:
    sides = {"only first": f"only on {found.first.name}", "only second": f"only on {found.second.name}"}
    columns: tuple[Column[DifferentKeyRow], ...] = (
        Column(title="KEY", cell=lambda row: brief(row.label) or f"id:{row.key_id.hex()}", shrinks=True),
        Column(title="TYPE", cell=lambda row: row.algorithm or "–"),
        Column(title="CLASS", cell=lambda row: row.object_class),
        Column(title="ID", cell=lambda row: row.key_id.hex() or "–", wide=True),
        Column(title="FOUND", cell=lambda row: _found(row, sides), shrinks=True),
        Column(title="EVIDENCE", cell=lambda row: row.grade),
    )
    return table(columns, found.keys, wide=page.wide, width=page.width)


def _found(row: DifferentKeyRow, sides: Mapping[str, str]) -> str:
    where = sides.get(row.found, row.found)
    other = f", where it is named {brief(row.renamed)}" if row.renamed else ""
    return f"different {', '.join(row.drift)}" if row.found == Cell.ATTRIBUTES else f"{where}{other}"


def _fact_table(found: SyncDiff, rows: Sequence[FactRow], page: Page) -> list[str]:
    columns: tuple[Column[FactRow], ...] = (
        Column(title="", cell=lambda row: _MARKS[row.same].glyph),
        Column(title="WHAT", cell=lambda row: f"{row.kind} {row.what}"),
        Column(title=found.first.name.upper(), cell=lambda row: row.first or "unknown", shrinks=True),
        Column(title=found.second.name.upper(), cell=lambda row: row.second or "unknown", shrinks=True),
        Column(title="EVIDENCE", cell=lambda row: "unknown" if row.same is None else row.grade),
    )
    return table(columns, rows, wide=page.wide, width=page.width)


_MARKS = {True: Mark.REPORTED, False: Mark.DIFFERENT, None: Mark.UNREADABLE}


DIFF: View[SyncDiff] = View(
    schema="sync.diff@1",
    document=SyncDiff,
    lines=_lines,
    names=lambda found: [row.label for row in found.keys],
    items=lambda found: found.keys,
)

verbs = (diff_sync,)
