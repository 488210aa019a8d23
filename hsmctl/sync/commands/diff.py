"""Defines `sync diff`, which compares two clusters, HSMs or tokens, for example before a migration.

Each argument is a side. A side consists of one or more replicas, that is HSMs or PKCS#11 tokens that are read
separately; a `Reading` is one replica's keys or its error. The keys of each side are merged and then compared. If both
sides are clusters, their settings, users and policies are compared too; the output calls these facts.
"""

import shlex
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

import click

from hsmctl.base.asking import Asking, asking
from hsmctl.base.command import Command
from hsmctl.base.errors import ExitCode
from hsmctl.base.evidence import Failed
from hsmctl.base.fanout import fan_out
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import list_names, pluralize, short_label, user_names
from hsmctl.base.time_limit import current_limit
from hsmctl.cli.key_tokens import token_or_cluster
from hsmctl.cli.parameters import Completed, Rare, timeout_option
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, table
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Page, View
from hsmctl.state.rules.past_check import Cell
from hsmctl.sync.checking.checks import SyncChecks
from hsmctl.sync.commands.typed_target import TypedTarget
from hsmctl.sync.evidence.evidence_check import EvidenceChecks
from hsmctl.sync.rules.checking.request import SyncRequest
from hsmctl.sync.rules.evidence.cluster_settings import (
    ABSENT,
    ClusterSettings,
    ComparedSetting,
    SettingKind,
    compare_settings,
    settings_of,
)
from hsmctl.sync.rules.listing.key_scope import KeyScope
from hsmctl.sync.rules.replicas.compared_key import ComparedKey
from hsmctl.sync.rules.replicas.comparison import Report
from hsmctl.sync.rules.replicas.difference import Difference, compare_sides, grade_of_difference
from hsmctl.token.rules.key import text
from hsmctl.token.rules.replica import Reading

_ONLY_FIRST = "only first"
_ONLY_SECOND = "only second"


@dataclass(frozen=True, slots=True, kw_only=True)
class SideRow:
    """One side of the comparison."""

    name: str
    replicas: tuple[str, ...]
    keys: int | None
    """The number of the side's keys; null if none of its replicas could be read."""
    torn: bool
    """Whether its own replicas disagree; `sync check` shows how."""
    unread: tuple[str, ...]
    """Why replicas could not be read, one line for each."""
    key_scope: KeyScope | None
    """Whose keys were compared and whose were not; null for a token outside a cluster."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DifferentKeyRow:
    """One key that differs between the sides."""

    object_class: str
    label: str
    label_bytes: bytes
    key_id: bytes
    algorithm: str
    found: str
    """How the key differs: `only first`, `only second`, `different` (in its value) or `attributes`."""
    drift: tuple[str, ...]
    """The attributes that differ."""
    renamed: str | None
    """The name under which the other side has a key with the same value; null if it has none."""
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
    """One setting, user or policy of both clusters."""

    kind: str
    """cluster, cluster CA, user, quorum, trust anchor or mTLS."""
    what: str
    """The name of the setting, user or policy."""
    first: str | None
    """The first side's value; null if unknown, and a dash if that side has no such thing."""
    second: str | None
    same: bool | None
    """Whether both values are equal; null if one is unknown."""
    grade: str


@dataclass(frozen=True, slots=True, kw_only=True)
class SyncDiff:
    """The differences between two sides."""

    says: str
    """The result with its numbers, in one line."""
    exit: int
    first: SideRow
    second: SideRow
    common: int
    """Keys without a known difference, whether or not they were compared."""
    same: int
    """Keys whose values were compared and are equal."""
    proved: int
    """How many of the `same` keys were verified cryptographically; the others have equal check values or moduli."""
    deep: bool
    not_compared: tuple[UncomparedKeyRow, ...]
    keys: tuple[DifferentKeyRow, ...]
    """The keys that differ."""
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
@timeout_option()
@click.option("--deep", is_flag=True, help="Compare each key by using it once on both sides.")
@click.option(
    "--yes", cls=Rare, is_flag=True, help="Confirm --deep outside the lab; it uses the keys that deep_allow names."
)
def diff_sync(session: Session, first: str, second: str, *, deep: bool, yes: bool) -> int:
    """Compare the keys of two clusters, HSMs or tokens.

    Without --deep, keys are compared by public values and check values. A key without them, or with check values of
    two vendors, counts as not compared. With --deep each key signs, encrypts or decrypts a random number.

    Two clusters are compared as every crypto user whose password is stored for both, and also by type, mode, backups
    and CA (from AWS), and by users, quorum values and trust anchors (from a client host). If something cannot be read,
    it is unknown and the result is incomplete.

    For the HSMs of one cluster use `sync check`.
    """
    finder = session.connection.replicas
    names = (token_or_cluster(session, finder.place(first)), token_or_cluster(session, finder.place(second)))
    command = shlex.join(("sync", "diff", first, second))
    request = SyncRequest(names=names, reads_tokens=True, deep=deep, confirmed=yes, command=command)
    target = TypedTarget(session, None)
    report = session.connection.use(SyncChecks).compare(target, request, target.show_progress).report
    sides = tuple([reading for reading in report.readings if _belongs_to_side(reading, name)] for name in names)
    difference = compare_sides(names, (sides[0], sides[1]))
    settings, warnings = _compare_cluster_settings(session, names, sides)
    answer = _document(difference, report, sides, settings, deep=deep)
    return session.show(DIFF, answer, warnings=(*report.unread_keys, *warnings), code=answer.exit)


def _belongs_to_side(reading: Reading, name: str) -> bool:
    """Return whether a reading is of the side with this name: a replica, a cluster id, or `NAME=ADDRESS`."""
    replica = reading.replica
    if name in (replica.name, replica.cluster_id):
        return True
    return "=" in name and replica.name == name.partition("=")[0]  # NAME=ADDRESS


def _cluster_id_of_side(name: str, side: Sequence[Reading]) -> str:
    """Return the id of the cluster that a side stands for; empty if the side is one HSM or another token.

    A side stands for a cluster if its name is the cluster's id, or if it is a token that belongs to the cluster. A
    single HSM belongs to a cluster too, but does not stand for it.
    """
    cluster_ids = {reading.replica.cluster_id for reading in side}
    if name in cluster_ids:
        return name
    is_single_hsm = len(side) == 1 and side[0].replica.name.startswith("hsm-")
    if len(cluster_ids) == 1 and not is_single_hsm:
        return cluster_ids.pop()
    return ""


def _compare_cluster_settings(
    session: Session, names: Sequence[str], sides: Sequence[Sequence[Reading]]
) -> tuple[Sequence[ComparedSetting], Sequence[str]]:
    """Compare the settings, users and policies of both sides; nothing unless both are clusters.

    The second value has warnings about what could not be read.
    """
    first, second = map(_cluster_id_of_side, names, sides, strict=False)
    if not (first and second):
        return (), ()
    connection = session.connection
    warnings = list[str]()
    settings: dict[str, ClusterSettings] = {first: {}, second: {}}

    def read(cluster_id: str) -> tuple[ClusterSettings, tuple[str, ...]]:
        cluster = connection.account.find_in_any_region(cluster_id)
        with asking(Asking.CHECK):
            policies = connection.use(EvidenceChecks).policies(cluster)
        return settings_of(cluster, policies), tuple(policies.failures.values())

    deadline = connection.clock.monotonic() + current_limit().seconds  # the keys may have used it up
    for cluster_id, outcome in fan_out(tuple(settings), read, clock=connection.clock, deadline=deadline):
        if isinstance(outcome, Failed):
            warnings.append(f"{cluster_id}: {outcome.error}")
        else:
            settings[cluster_id], failures = outcome.value
            warnings += [f"{cluster_id}: {reason}" for reason in failures]
    return compare_settings(settings[first], settings[second]), warnings


def _document(
    difference: Difference,
    report: Report,
    sides: Sequence[Sequence[Reading]],
    settings: Sequence[ComparedSetting],
    *,
    deep: bool,
) -> SyncDiff:
    """Build the answer from the comparison of the keys and that of the settings.

    Args:
        difference: The comparison of the two sides. Its own `report` has exactly two readings, one merged from the
            replicas of each side.
        report: The comparison of the individual replicas, which knows whose keys were read.
        sides: The readings of `report`, divided into the first and the second side.
        settings: The compared settings, users and policies; empty unless both sides are clusters.
    """
    first, second = (
        _side_row(reading, side, difference, report)
        for reading, side in zip(difference.report.readings, sides, strict=True)
    )
    keys = tuple(map(_different_key_row, difference.report.differences))
    different_settings = sum(setting.same is False for setting in settings)
    unknown_settings = sum(setting.same is None for setting in settings)
    says = _summary(difference, different_settings, unknown_settings)
    if unlisted_users := sorted({user for scope in report.key_scopes.values() for user in scope.open_users}):
        says += f"; the keys of {user_names(unlisted_users)} not compared"
    unread_count = len(first.unread) + len(second.unread) + len(report.unread_keys)
    return SyncDiff(
        says=says,
        exit=_exit_code(difference.report.exit_code, different_settings, unknown_settings + unread_count),
        first=first,
        second=second,
        common=len(difference.report.rows) - len(keys),
        same=len(difference.same),
        proved=sum(row.proved for row in difference.same),
        deep=deep,
        not_compared=tuple(map(_uncompared_key_row, difference.uncompared)),
        keys=keys,
        facts=tuple(
            FactRow(
                kind=setting.kind,
                what=setting.name,
                first=setting.first,
                second=setting.second,
                same=setting.same,
                grade=setting.grade,
            )
            for setting in settings
        ),
    )


def _exit_code(keys_code: ExitCode, different_settings: int, unknown_count: int) -> ExitCode:
    """Return the exit code of the key comparison, made worse by settings that differ or by anything unknown.

    A setting that differs turns OK or PARTIAL (incomplete) into NO (the sides differ). Anything unknown turns OK into
    PARTIAL. Any other code of the key comparison stays.
    """
    if different_settings and keys_code in (ExitCode.OK, ExitCode.PARTIAL):
        return ExitCode.NO
    if unknown_count and keys_code is ExitCode.OK:
        return ExitCode.PARTIAL
    return keys_code


def _summary(difference: Difference, different_settings: int, unknown_settings: int) -> str:
    """Return the result with its numbers, in one line."""
    if difference.report.unreadable:
        return difference.report.words
    first, second = (reading.replica.name for reading in difference.report.readings)
    counts = {
        f"only on {first}": len(difference.only_first),
        f"only on {second}": len(difference.only_second),
        "different": len(difference.unlike),
    }
    phrases = [f"{pluralize(count, 'key')} {words}" for words, count in counts.items() if count]
    if different_settings:
        phrases.append(f"{pluralize(different_settings, 'other setting')} different")
    if unknown_settings:
        phrases.append(f"{pluralize(unknown_settings, 'other setting')} unknown")
    if difference.same:
        phrases.append(f"{pluralize(len(difference.same), 'key')} the same")
    if difference.uncompared:
        phrases.append(f"{pluralize(len(difference.uncompared), 'key')} not compared")
    return "; ".join(phrases) or "no keys on either side"


def _side_row(reading: Reading, side: Sequence[Reading], difference: Difference, report: Report) -> SideRow:
    """Return the row of one side, from its merged `reading` and the readings of its replicas in `side`."""
    name = reading.replica.name
    outcome = reading.outcome
    keys = None if isinstance(outcome, Failed) else len(outcome.value.keys)
    return SideRow(
        name=name,
        replicas=tuple(part.replica.name for part in side),
        keys=keys,
        torn=name in difference.torn,
        unread=tuple(f"{part.replica}: {part.outcome.error.why}" for part in side if isinstance(part.outcome, Failed)),
        key_scope=report.key_scopes.get(reading.replica.cluster_id),
    )


def _uncompared_key_row(row: ComparedKey) -> UncomparedKeyRow:
    return UncomparedKeyRow(
        object_class=row.identity.object_class,
        label=text(row.identity.label),
        key_id=row.identity.key_id,
        algorithm=row.algorithm,
        why="; ".join(row.reasons) or "no check value that both sides compute in the same way",
    )


def _different_key_row(row: ComparedKey) -> DifferentKeyRow:
    identity = row.identity
    renamed = str(row.renamed) if row.renamed else None
    return DifferentKeyRow(
        object_class=identity.object_class,
        label=text(identity.label),
        label_bytes=identity.label,
        key_id=identity.key_id,
        algorithm=row.algorithm,
        found=_difference_word(row),
        drift=row.drift,
        renamed=renamed,
        grade=grade_of_difference(row),
    )


def _difference_word(row: ComparedKey) -> str:
    first, second = row.cells
    if first is Cell.MISSING:
        return _ONLY_SECOND
    if second is Cell.MISSING:
        return _ONLY_FIRST
    return row.worst


def _lines(diff: SyncDiff, page: Page) -> Iterator[str]:
    yield f"{_mark(diff).glyph} {diff.says}"
    if diff.same and (diff.deep or page.wide):
        yield f"  {diff.proved:,} verified cryptographically, {diff.same - diff.proved:,} by check value or modulus"
    yield from (f"  {side.name}: {side.key_scope.line}" for side in (diff.first, diff.second) if side.key_scope)
    yield from _uncompared_lines(diff, page)
    for side in (diff.first, diff.second):
        yield from (f"{Mark.UNREADABLE.glyph} could not read {line}" for line in side.unread)
        if side.torn:
            yield f"{Mark.ATTENTION.glyph} the HSMs of {side.name} differ: " + Command("sync check", cluster=side.name)
    if diff.keys:
        yield ""
        yield from _key_table(diff, page)
    if _clone_lacks_keys(diff):
        yield ""
        cluster_options = {"--from": diff.first.name, "--to": diff.second.name}
        yield "To copy what the clone lacks: " + Command(
            "key copy", cluster=None, options={"--replicate": True, **cluster_options}
        )
    if shown_facts := [fact for fact in diff.facts if page.wide or not fact.same]:
        yield ""
        yield from _fact_table(diff, shown_facts, page)


def _clone_lacks_keys(diff: SyncDiff) -> bool:
    """Return whether the second side lacks keys of the first, and is a clone of it.

    Clusters with the same cluster certificate are clones: one was restored from a backup of the other.
    """
    are_clones = any(fact.kind == SettingKind.CA and fact.same and fact.first != ABSENT for fact in diff.facts)
    return are_clones and any(row.found == _ONLY_FIRST and not row.renamed for row in diff.keys)


def _mark(diff: SyncDiff) -> Mark:
    """Return the symbol of the result, which also shows how well equal keys were verified."""
    if diff.exit == ExitCode.NO:
        return Mark.BAD
    if diff.exit:
        return Mark.UNREADABLE
    if diff.not_compared or any(side.key_scope and not side.key_scope.complete for side in (diff.first, diff.second)):
        return Mark.UNPROVEN
    if 0 < diff.same == diff.proved:
        return Mark.PROVED
    return Mark.REPORTED


def _uncompared_lines(diff: SyncDiff, page: Page) -> Iterator[str]:
    """Yield the keys that were not compared, one line for each reason."""
    for why, count in Counter(row.why for row in diff.not_compared).most_common():
        names = [_key_name(row) for row in diff.not_compared if row.why == why]
        shown_names = ", ".join(names) if page.wide else list_names(names)
        yield f"  {count:,} not compared ({shown_names}): {why}"
    if diff.not_compared and not diff.deep:
        yield "  To compare them by using each key once, add --deep"


def _key_name(row: DifferentKeyRow | UncomparedKeyRow) -> str:
    return short_label(row.label) or f"id:{row.key_id.hex()}"


def _key_table(diff: SyncDiff, page: Page) -> list[str]:
    sides = {_ONLY_FIRST: f"only on {diff.first.name}", _ONLY_SECOND: f"only on {diff.second.name}"}
    columns: tuple[Column[DifferentKeyRow], ...] = (
        Column(title="KEY", cell=_key_name, shrinks=True),
        Column(title="TYPE", cell=lambda row: row.algorithm or "–"),
        Column(title="CLASS", cell=lambda row: row.object_class),
        Column(title="ID", cell=lambda row: row.key_id.hex() or "–", wide=True),
        Column(title="FOUND", cell=lambda row: _difference_text(row, sides), shrinks=True),
        Column(title="EVIDENCE", cell=lambda row: row.grade),
    )
    return table(columns, diff.keys, wide=page.wide, width=page.width)


def _difference_text(row: DifferentKeyRow, sides: Mapping[str, str]) -> str:
    """Describe how a key differs. `sides` replaces `only first` and `only second` with the sides' names."""
    if row.found == Cell.ATTRIBUTES:
        return f"different {', '.join(row.drift)}"
    says = sides.get(row.found, row.found)
    if row.renamed:
        says += f", where it is named {short_label(row.renamed)}"
    return says


def _fact_grade(row: FactRow) -> str:
    return "unknown" if row.same is None else row.grade


def _fact_table(diff: SyncDiff, rows: Sequence[FactRow], page: Page) -> list[str]:
    columns: tuple[Column[FactRow], ...] = (
        Column(title="", cell=lambda row: _MARKS[row.same].glyph),
        Column(title="WHAT", cell=lambda row: f"{row.kind} {row.what}"),
        Column(title=diff.first.name.upper(), cell=lambda row: row.first or "unknown", shrinks=True),
        Column(title=diff.second.name.upper(), cell=lambda row: row.second or "unknown", shrinks=True),
        Column(title="EVIDENCE", cell=_fact_grade),
    )
    return table(columns, rows, wide=page.wide, width=page.width)


_MARKS = {True: Mark.REPORTED, False: Mark.DIFFERENT, None: Mark.UNREADABLE}


DIFF: View[SyncDiff] = View(
    schema="sync.diff@1",
    document=SyncDiff,
    lines=_lines,
    names=lambda diff: [row.label for row in diff.keys],
    items=lambda diff: diff.keys,
)

verbs = (diff_sync,)
