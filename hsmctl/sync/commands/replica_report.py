"""Builds and prints the answer of `sync check` if HSMs or tokens were compared directly.

The exit code can be worse than the verdict, because it also covers the operator's requirements, such as `--min-copies`
or a baseline.

`comparison_document` builds the JSON document `SyncReport`. Everything else renders it as text, or as a
`MonitoringResult` for monitoring systems.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime

from hsmctl.base.errors import ExitCode
from hsmctl.base.evidence import Failed
from hsmctl.base.marks import Mark, Tone
from hsmctl.base.scale import NagiosState
from hsmctl.base.text_format import (
    count_of_total,
    instant,
    join_first_names,
    list_names,
    pluralize,
    printable,
    short_label,
    user_names,
)
from hsmctl.cli.table import Column, table
from hsmctl.cli.view import Case, MonitoringResult, Page, View
from hsmctl.state.rules.past_check import Cell
from hsmctl.sync.commands.evidence_report import (
    CoverageDocument,
    count_cell,
    coverage_check,
    coverage_document,
    coverage_lines,
)
from hsmctl.sync.replicas.replica_check import MAX_READS
from hsmctl.sync.rules.checking.baseline import BaselineChanges, BaselineDifference, KeyFate
from hsmctl.sync.rules.checking.min_copies import ScarceKey
from hsmctl.sync.rules.checking.result import ComparisonResult
from hsmctl.sync.rules.listing.key_scope import KeyScope
from hsmctl.sync.rules.replicas.compared_key import ComparedKey
from hsmctl.sync.rules.replicas.comparison import VisibleScope
from hsmctl.sync.rules.replicas.remarks import remarks
from hsmctl.sync.rules.verdict import SyncVerdict, check_mark
from hsmctl.token.rules.key import Identity, text
from hsmctl.token.rules.key_name import name_with_reference
from hsmctl.token.rules.replica import Reading

_MOST_NAMED = 3
"""How many keys a warning names."""
_WRONG_KEY_WORDS = {
    Cell.MISSING: "missing",
    Cell.DIFFERENT: "different",
    Cell.ATTRIBUTES: "with different attributes",
    Cell.CHANGING: "changing",
    Cell.HEALING: "not copied yet",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplicaRow:
    """One replica: what it showed, or why it could not be read."""

    name: str
    group: str | None
    """Its Availability Zone or site."""
    address: str | None
    keys: int | None
    """The number of objects that the user sees; null if the replica could not be read."""
    error: str | None


@dataclass(frozen=True, slots=True, kw_only=True)
class DifferenceRow:
    """One key that is not the same on every replica."""

    object_class: str
    label: str
    """As text; bytes that are not printable are escaped."""
    label_bytes: bytes
    key_id: bytes
    algorithm: str
    worst: str
    """The worst state in `cells`."""
    cells: Mapping[str, str]
    """What was found on each replica: missing, different, attributes, changing, healing, unreadable, unproven,
    reported, proved."""
    drift: tuple[str, ...]
    """The attributes that differ."""
    renamed: str | None
    """The name of the same key on the replicas that lack this name."""
    exact_names: tuple[str, ...] = ()
    """The key-references or fingerprints of the keys that differ, if label and id do not identify them."""


@dataclass(frozen=True, slots=True, kw_only=True)
class UnprovenRow:
    """One key that is equal everywhere but was not proved."""

    object_class: str
    label: str
    """As text; bytes that are not printable are escaped."""
    label_bytes: bytes
    key_id: bytes
    algorithm: str
    reasons: tuple[str, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class ScarceRow:
    """One key with fewer copies than `--min-copies` demands."""

    object_class: str
    label: str
    label_bytes: bytes
    key_id: bytes
    copies: int


@dataclass(frozen=True, slots=True, kw_only=True)
class BaselineKeyRow:
    """A key that is no longer as the baseline has it."""

    key: str
    fate: KeyFate
    """`deleted` means by hsmctl; a key that another program has deleted is `lost`."""
    says: str


@dataclass(frozen=True, slots=True, kw_only=True)
class BaselineRow:
    """The changes since a baseline, which is a list of keys that `--save-baseline` has saved."""

    taken_at: datetime
    gone: tuple[str, ...]
    """Keys that no replica holds now."""
    changed: tuple[str, ...]
    """Keys that have another label or id, and names that now belong to another key."""
    keys: tuple[BaselineKeyRow, ...]
    """What has become of each key in `gone` and `changed`."""
    new: int
    not_compared: int
    """Keys that still exist, but have no comparable check value."""
    unread_users: tuple[str, ...]
    """Crypto users with keys in the baseline who could not list them now."""
    uncovered_users: tuple[str, ...]
    """Crypto users whose keys the baseline does not cover."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RemarkRow:
    """A remark that does not change the verdict."""

    kind: str
    says: str
    keys: tuple[str, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class SyncReport:
    """The verdict of a check, with the facts behind it."""

    verdict: str
    says: str
    """The verdict with its numbers, in one line."""
    exit: int
    scope: VisibleScope
    """The users that logged in, the most objects that they saw on one replica (`visible`), and the most objects that
    one replica has (`total`, null if unknown)."""
    key_scopes: Mapping[str, KeyScope]
    """Whose keys were compared and whose were not, for each cluster among the replicas."""
    keys: int
    """Keys compared."""
    proved: int
    unproven: int
    not_compared: int = 0
    """How many of the unproven keys have no value that could be compared, such as a check value."""
    reasons: Mapping[str, int]
    """Why equal keys are not proved, with the number of keys for each reason; empty without --deep."""
    replicas: tuple[ReplicaRow, ...]
    differences: tuple[DifferenceRow, ...]
    """Worst first; equal keys are only counted."""
    unproven_keys: tuple[UnprovenRow, ...]
    """The unproven keys with a known reason."""
    unsettled: tuple[DifferenceRow, ...]
    """Keys that changed during the check, or are new and still being copied. They are no error yet."""
    scarce: tuple[ScarceRow, ...]
    """Keys on fewer replicas than --min-copies; empty without that option."""
    baseline: BaselineRow | None
    """The changes since the baseline; null if none was given."""
    remarks: tuple[RemarkRow, ...]
    reads: int
    """How often replicas were read; each read takes at most one connection and one login."""
    reads_limit: int
    """The most reads that one check can make."""
    uses: int
    """How often `--deep` used a key, on all replicas together."""
    aws_requests: int
    """Requests sent to AWS, including retries."""
    clusters: tuple[CoverageDocument, ...] = ()
    """The evidence of the clusters behind the tokens, as in sync.coverage@1; verdict and exit code include it."""

    @property
    def warnings(self) -> tuple[str, ...]:
        """The warnings to print beside the verdict: objects that were not visible, and remarks."""
        return (*_hidden_warning(self.scope), *map(_remark_line, self.remarks))


def comparison_document(result: ComparisonResult, aws_requests: int) -> SyncReport:
    """Return the JSON document of a comparison."""
    report = result.report
    names = [reading.replica.name for reading in report.readings]
    baseline = _baseline_row(result.baseline) if result.baseline else None
    # The limit is `MAX_READS` for each crypto user on each replica that is ready to be read.
    most_users = max((len(scope.listed_by) + len(scope.failures) for scope in report.key_scopes.values()), default=1)
    reads_limit = MAX_READS * most_users * sum(not reading.replica.absent for reading in report.readings)
    # With --via each-hsm, the limit for each user is one listing of the cluster and two of each HSM.
    if result.each_hsm_of:
        reads_limit = max(report.reads, len(report.scope.users) * (1 + 2 * len(report.readings)))
    return SyncReport(
        verdict=result.verdict,
        says=result.says,
        exit=result.exit_code,
        scope=report.scope,
        key_scopes=report.key_scopes,
        keys=len(report.rows),
        proved=report.proved,
        unproven=report.unproven,
        not_compared=len(report.uncompared),
        replicas=tuple(map(replica_row, report.readings)),
        differences=tuple(_difference_row(row, names) for row in report.differences),
        reasons=report.reasons,
        unproven_keys=tuple(_unproven_row(row) for row in report.rows if row.reasons),
        unsettled=tuple(_difference_row(row, names) for row in report.unsettled),
        scarce=tuple(map(_scarce_row, result.scarce)),
        baseline=baseline,
        remarks=tuple(
            RemarkRow(kind=remark.kind, says=remark.says, keys=tuple(map(str, remark.keys)))
            for remark in remarks(report)
        ),
        reads=report.reads,
        reads_limit=reads_limit,
        uses=report.uses,
        aws_requests=aws_requests,
        clusters=tuple(coverage_document(cluster, aws_requests) for cluster in result.clusters),
    )


def _scarce_row(row: ScarceKey) -> ScarceRow:
    identity = row.identity
    return ScarceRow(
        object_class=identity.object_class,
        label=text(identity.label),
        label_bytes=identity.label,
        key_id=identity.key_id,
        copies=row.copies,
    )


def _baseline_key_row(difference: BaselineDifference) -> BaselineKeyRow:
    identity = difference.key.identity
    renamed_to = difference.renamed_to
    if renamed_to and renamed_to.label == identity.label:
        says = "has another id"
    elif renamed_to:
        says = f"was renamed to {short_label(str(renamed_to))}"
    elif difference.fate is KeyFate.DELETED:
        says = f"was deleted with hsmctl by {printable(difference.deleted_by)}"
    elif difference.fate is KeyFate.DISMISSED:
        says = "is missing, and was dismissed"
    elif difference.is_replaced:
        says = "has a different key value"
    else:
        says = "is missing"
    return BaselineKeyRow(key=_name_with_class(identity), fate=difference.fate, says=says)


def _baseline_row(changes: BaselineChanges) -> BaselineRow:
    gone = tuple(map(_name_with_class, changes.gone))
    changed = tuple(map(_name_with_class, changes.changed))
    return BaselineRow(
        taken_at=changes.taken_at,
        gone=gone,
        changed=changed,
        keys=tuple(map(_baseline_key_row, changes.differences)),
        new=changes.new,
        not_compared=changes.not_compared,
        unread_users=changes.unread_users,
        uncovered_users=changes.uncovered_users,
    )


def _name_with_class(identity: Identity) -> str:
    return f"{identity} ({identity.object_class})"


def _hidden_warning(scope: VisibleScope) -> tuple[str, ...]:
    """Return a warning about objects that the user cannot see."""
    if scope.total is None or scope.total <= scope.visible:
        return ()
    return (
        f"{pluralize(scope.total - scope.visible, 'object')} not visible to {user_names(scope.users)} and not checked",
    )


def _remark_line(row: RemarkRow) -> str:
    """Return a remark in one line, with the names of its first keys."""
    if not row.keys:
        return row.says
    return f"{join_first_names(row.keys, _MOST_NAMED)}: {row.says}"


def replica_row(reading: Reading) -> ReplicaRow:
    """Return the row of one replica."""
    replica = reading.replica
    outcome = reading.outcome
    keys = None
    error = None
    if isinstance(outcome, Failed):
        error = str(outcome.error).removeprefix(f"{replica.name}: ")
    else:
        keys = len(outcome.value.keys)
    return ReplicaRow(
        name=replica.name, group=replica.group or None, address=replica.address or None, keys=keys, error=error
    )


def _difference_row(row: ComparedKey, replica_names: Sequence[str]) -> DifferenceRow:
    renamed = str(row.renamed) if row.renamed else None
    return DifferenceRow(
        object_class=row.identity.object_class,
        label=text(row.identity.label),
        label_bytes=row.identity.label,
        key_id=row.identity.key_id,
        algorithm=row.algorithm,
        worst=row.worst,
        cells=dict(zip(replica_names, row.cells, strict=True)),
        drift=row.drift,
        renamed=renamed,
        exact_names=row.exact_names,
    )


def _unproven_row(row: ComparedKey) -> UnprovenRow:
    return UnprovenRow(
        object_class=row.identity.object_class,
        label=text(row.identity.label),
        label_bytes=row.identity.label,
        key_id=row.identity.key_id,
        algorithm=row.algorithm,
        reasons=row.reasons,
    )


def progress_line(reading: Reading) -> str:
    """Return the result of reading one replica, printed while the check runs."""
    row = replica_row(reading)
    return f"{_replica_mark(row).glyph} {row.name} {row.error or pluralize(row.keys or 0, 'key')}"


def _lines(report: SyncReport, page: Page) -> Iterator[str]:
    yield from _comparison_lines(report, page)
    for cluster in report.clusters:
        has_same_hsms = {row.name for row in report.replicas} == {row.hsm_id for row in cluster.hsms}
        has_failed_alone = report.exit != ExitCode.OK and len(report.replicas) == 1
        has_news = cluster.findings or cluster.skipped_hosts or cluster.gone_keys
        if (has_same_hsms or has_failed_alone) and not (has_news or page.wide):
            continue  # its tick would repeat the verdict, or seem to contradict it
        yield ""
        yield f"{cluster.cluster_id}:"
        yield from coverage_lines(cluster, page)


def _comparison_lines(report: SyncReport, page: Page) -> Iterator[str]:
    """Yield the verdict, and the tables unless the check passed with nothing to point out."""
    mark = check_mark(report.verdict, report.exit)
    if report.not_compared and mark.tone is Tone.GOOD:
        mark = Mark.UNPROVEN
    yield f"{mark.glyph} {report.says}"
    has_details = report.differences or report.unsettled or report.scarce or report.baseline or report.reasons
    if report.exit == ExitCode.OK and not (has_details or page.wide):
        return
    if any(row.error is None for row in report.replicas):
        yield f"  {_scope_sentence(report, page)}"
    yield from (f"  {count:,} not verified: {reason}" for reason, count in report.reasons.items())
    yield ""
    yield from _replica_table(report, page)
    if page.wide:
        yield f"  {_cost_line(report)}"
    if wrong_keys := (*report.differences, *report.unsettled):
        yield ""
        yield from _difference_table(wrong_keys, page)
    if report.scarce:
        yield ""
        yield from _scarce_table(report.scarce, page)
    if report.baseline:
        yield ""
        yield from _baseline_lines(report.baseline)
    if report.unproven_keys and page.wide:
        yield ""
        yield from _unproven_table(report.unproven_keys, page)


def _scope_sentence(report: SyncReport, page: Page) -> str:
    """Return a sentence on how many objects were checked, as whom, and how they were compared.

    If there are differences, only `-o wide` says how the other keys were compared.
    """
    scope = report.scope
    if scope.visible == scope.total:
        objects = f"all {pluralize(scope.visible, 'object')}"
    else:
        objects = count_of_total(scope.visible, scope.total, "object")
    says = f"Checked {objects} as {user_names(scope.users)}"
    readable_count = sum(row.error is None for row in report.replicas)
    if readable_count < len(report.replicas):
        says += f" on the {readable_count} that answered"
    if report.differences and not page.wide:
        return says
    return f"{says}: {report.proved:,} verified cryptographically, {report.unproven:,} compared by metadata"


def _cost_line(report: SyncReport) -> str:
    """Return how many logins, key uses and AWS requests the check made."""
    parts = [f"{pluralize(report.reads, 'login')} (at most {report.reads_limit:,})"]
    if report.uses:
        parts.append(f"{pluralize(report.uses, 'key')} used")
    parts.append(pluralize(report.aws_requests, "AWS request"))
    return ", ".join(parts)


def _replica_table(report: SyncReport, page: Page) -> list[str]:
    wrong_keys = {row.name: _wrong_keys(report, row.name) for row in report.replicas}

    def mark(row: ReplicaRow) -> Mark:
        """Return the symbol of the replica's worst key; if none is wrong, whether the replica was read."""
        return next((cell.mark for cell in wrong_keys[row.name]), _replica_mark(row))

    def details(row: ReplicaRow) -> str:
        phrases = [
            f"{pluralize(count, 'key')} {_WRONG_KEY_WORDS[cell]}" for cell, count in wrong_keys[row.name].items()
        ]
        return row.error or ", ".join(phrases)

    columns: tuple[Column[ReplicaRow], ...] = (
        Column(title="", cell=lambda row: mark(row).glyph),
        Column(title="HSM/TOKEN", cell=lambda row: row.name, shrinks=True),
        Column(title="AZ", cell=lambda row: row.group or "–"),
        Column(title="KEYS", cell=lambda row: count_cell(row.keys), right=True),
        Column(title="ADDRESS", cell=lambda row: row.address or "–", wide=True),
        Column(title="DETAILS", cell=details),
    )
    return table(columns, report.replicas, wide=page.wide, width=page.width)


def _wrong_keys(report: SyncReport, replica: str) -> dict[Cell, int]:
    """Return how many keys are wrong on one replica in each way, worst first."""
    counts = Counter(row.cells[replica] for row in (*report.differences, *report.unsettled))
    return {cell: counts[cell] for cell in _WRONG_KEY_WORDS if counts[cell]}


def _replica_mark(row: ReplicaRow) -> Mark:
    return Mark.UNREADABLE if row.keys is None else Mark.REPORTED


def _difference_table(differences: Sequence[DifferenceRow], page: Page) -> list[str]:
    columns: tuple[Column[DifferenceRow], ...] = (
        Column(title="", cell=lambda row: Cell(row.worst).mark.glyph),
        Column(title="KEY", cell=_key_name, shrinks=True),
        Column(title="TYPE", cell=lambda row: row.algorithm or "–"),
        Column(title="CLASS", cell=lambda row: row.object_class),
        Column(title="ID", cell=lambda row: row.key_id.hex() or "–", wide=True),
        Column(title="FOUND", cell=lambda row: "; ".join(_differences_in_words(row))),
    )
    return table(columns, differences, wide=page.wide, width=page.width)


def _scarce_table(scarce: Sequence[ScarceRow], page: Page) -> list[str]:
    columns: tuple[Column[ScarceRow], ...] = (
        Column(title="", cell=lambda _: Mark.ATTENTION.glyph),
        Column(title="KEY", cell=_key_name, shrinks=True),
        Column(title="CLASS", cell=lambda row: row.object_class),
        Column(title="ID", cell=lambda row: row.key_id.hex() or "–", wide=True),
        Column(title="COPIES", cell=lambda row: f"{row.copies:,}", right=True),
    )
    return table(columns, scarce, wide=page.wide, width=page.width)


def _baseline_lines(baseline: BaselineRow) -> Iterator[str]:
    """Yield the changes since a baseline."""
    counts = f"{len(baseline.gone):,} missing, {len(baseline.changed):,} changed, {baseline.new:,} new"
    if baseline.not_compared:
        counts += f", {baseline.not_compared:,} compared by name only"
    yield f"since the baseline of {instant(baseline.taken_at)}: {counts}"
    for row in sorted(baseline.keys, key=lambda row: row.fate is not KeyFate.LOST):
        mark = Mark.BAD if row.fate is KeyFate.LOST else Mark.DIFFERENT
        yield f"{mark.glyph} {short_label(row.key)} {row.says}"


def _unproven_table(unproven: Sequence[UnprovenRow], page: Page) -> list[str]:
    columns: tuple[Column[UnprovenRow], ...] = (
        Column(title="", cell=lambda _: Cell.UNPROVEN.mark.glyph),
        Column(title="KEY", cell=_key_name, shrinks=True),
        Column(title="TYPE", cell=lambda row: row.algorithm or "–"),
        Column(title="CLASS", cell=lambda row: row.object_class),
        Column(title="ID", cell=lambda row: row.key_id.hex() or "–"),
        Column(title="WHY NOT VERIFIED", cell=lambda row: "; ".join(row.reasons)),
    )
    return table(columns, unproven, wide=page.wide, width=page.width)


def _key_name(row: DifferenceRow | UnprovenRow | ScarceRow) -> str:
    if isinstance(row, DifferenceRow) and row.exact_names:
        return name_with_reference(short_label(row.label), list_names(row.exact_names))
    return short_label(row.label) or f"id:{row.key_id.hex()}"


def _differences_in_words(row: DifferenceRow) -> Iterator[str]:
    """Yield the differences and their replicas, worst first: `missing on hsm-a, hsm-b`."""
    wrong_states = (Cell.MISSING, Cell.DIFFERENT, Cell.ATTRIBUTES, Cell.CHANGING, Cell.HEALING, Cell.UNREADABLE)
    for cell in wrong_states:
        names = [name for name, state in row.cells.items() if state == cell]
        if not names:
            continue
        replica_names = ", ".join(names)
        if cell is Cell.ATTRIBUTES:
            yield f"different {', '.join(row.drift) or 'attributes'} on {replica_names}"
        elif cell is Cell.MISSING and row.renamed:
            yield f"{cell} on {replica_names}, where it is named {short_label(row.renamed)}"
        else:
            yield f"{cell} on {replica_names}"


def comparison_check(report: SyncReport) -> MonitoringResult:
    """Return the result for a monitoring system."""
    differences = [
        f"{_key_name(row)} {'; '.join(_differences_in_words(row))}" for row in report.differences[:_MOST_NAMED]
    ]
    if len(report.differences) > _MOST_NAMED:
        differences.append(f"{len(report.differences) - _MOST_NAMED} more")
    unreadable = sum(row.keys is None for row in report.replicas)
    figures = {"keys": report.keys, "replicas": len(report.replicas), "unreadable": unreadable}
    says = f"{report.says}: {', '.join(differences)}".rstrip(": ")
    check = MonitoringResult(level=_level(report), says=says, figures=figures, cases=[*_cases(report)])
    return check.with_exit_code(report.exit)


def _level(report: SyncReport) -> NagiosState:
    """Return the verdict's level, or CRITICAL if a key is known to have too few copies or to break the baseline."""
    baseline_broken = report.baseline is not None and bool(report.baseline.gone or report.baseline.changed)
    if report.exit == ExitCode.NO and (report.scarce or baseline_broken):
        return NagiosState.CRITICAL
    return SyncVerdict(report.verdict).level


def _cases(report: SyncReport) -> Iterator[Case]:
    """Yield one case for each replica, for each key that differs, and for each finding about a cluster."""
    for replica in report.replicas:
        level = NagiosState.UNKNOWN if replica.keys is None else NagiosState.OK
        yield Case(labels={"replica": replica.name}, level=level, says=replica.error or "")
    for row in report.differences:
        level = NagiosState.WARNING if row.worst == Cell.ATTRIBUTES else NagiosState.CRITICAL
        labels = {"key": _key_name(row), "class": row.object_class, "id": row.key_id.hex()}
        yield Case(labels=labels, level=level, says="; ".join(_differences_in_words(row)))
    for cluster in report.clusters:
        for case in coverage_check(cluster).cases:
            yield replace(case, labels={"cluster": cluster.cluster_id, **case.labels})


CHECK: View[SyncReport] = View(
    schema="sync.check@1",
    document=SyncReport,
    lines=_lines,
    names=lambda report: [_key_name(row) for row in report.differences],
    items=lambda report: report.differences,
    check=comparison_check,
)
