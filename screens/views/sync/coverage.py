"""What a check of a real cluster compared, and AWS's counts for each HSM.

To its clients a cluster is one token, so no cell can name an HSM that lacks a key. Only the counts are known for each
HSM.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from datetime import timedelta
from itertools import groupby
from typing import NamedTuple

from hsmctl.screens.state.fleet_state import KnownProblems
from hsmctl.screens.state.mark_rank import is_problem, rank
from hsmctl.screens.state.signs import (
    NO_FINDING,
    hsm_subject,
    sign_of,
)
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.detail import heading
from hsmctl.screens.widgets.glyph import SPACE, Span, Spans, TextRole, role, sign
from hsmctl.screens.widgets.plot import over_time
from textual.geometry import Size

from hsmctl.base.marks import Mark
from hsmctl.base.text_format import counted, user_names
from hsmctl.cluster.rules.audit_log import AuditEntry
from hsmctl.sync.rules.evidence.cluster_evidence import (
    KEY_METRIC,
    USER_METRIC,
    Clue,
    ClusterEvidence,
    CoverageFinding,
    EvidenceKind,
)
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport, HsmCounts

_METRICS = {KEY_METRIC: "Key counts", USER_METRIC: "User counts"}
_CAUSES = {
    "missing": "not on every HSM",
    "lost": "not on every HSM",
    "half deleted": "deleted on some HSMs",
    "different": "different key value",
}
_CLI = "cloudhsm-cli"


class Compared(NamedTuple):
    """A row: a finding, things of one kind that agree or were not seen, or one key that agrees."""

    mark: Mark
    name: str
    result: str
    kind: EvidenceKind
    finding: CoverageFinding | None = None
    reference: str = ""
    """The reference of a single key that agrees."""

    @property
    def identity(self) -> tuple[object, ...]:
        """Return the value that identifies the row in the next check."""
        if self.finding:
            return self.finding.identity
        return (self.kind, self.mark, self.reference)


def _drawn_name(row: Compared) -> Spans:
    name_role = TextRole.STRONG if row.finding else TextRole.PLAIN
    return sign(row.mark), (f" {row.name}", name_role)


def _drawn_result(row: Compared) -> Spans:
    if row.mark is Mark.REPORTED:
        return ((row.result, TextRole.PLAIN),)
    return ((row.result, role(row.mark)),)


COLUMNS: tuple[TableColumn[Compared], ...] = (
    TableColumn(
        heading=("ITEM",),
        text=lambda row: row.name,
        draw=_drawn_name,
        width=22,
        grows=True,
    ),
    TableColumn(
        heading=("RESULT",),
        text=lambda row: row.result,
        draw=_drawn_result,
        width=20,
        fills=True,
    ),
)


def finding_row(finding: CoverageFinding) -> Compared:
    """Return the row of a finding."""
    name = _METRICS.get(finding.name, finding.name)
    if finding.kind is EvidenceKind.USER:
        name = f"User {name}"
    elif finding.kind is EvidenceKind.CONNECTION:
        name = f"Connection: {name}"
    result = _CAUSES.get(finding.cause, finding.says)
    return Compared(finding.severity.mark, name, result, finding.kind, finding)


def compared_rows(report: CoverageReport, *, unfolded: bool) -> Iterator[Compared]:
    """Yield the findings, then the rest. `unfolded` lists the keys that agree one by one."""
    yield from map(finding_row, report.findings)
    for item in report.compared:
        kind = item.kind
        if unfolded and item.checked and kind is EvidenceKind.KEY:
            with_problem = {reference for problem in report.problems for reference in problem.references}
            for key in (key for key in report.evidence.keys or () if key.reference not in with_problem):
                yield Compared(Mark.REPORTED, key.label or key.reference, item.result, kind, None, key.reference)
        else:
            mark = Mark.REPORTED if item.checked else Mark.UNPROVEN
            yield Compared(mark, item.item, item.result, kind)


def row_clues(row: Compared, evidence: ClusterEvidence) -> Iterator[Clue]:
    """Yield the evidence for a row without a finding."""
    if row.mark is not Mark.REPORTED:
        yield _unseen(row, evidence)
    else:
        reached = f"{evidence.host} was connected to {evidence.connected} of {counted(len(evidence.active), 'HSM')}."
        if row.kind is EvidenceKind.QUORUM:
            yield Clue("The HSMs need the same approvals", f'No value is "inconsistent". {reached}', _CLI)
        else:
            whose = "Its" if row.reference else "Their"
            says = f'{whose} cluster-coverage is "full". {reached}'
            yield Clue(f"Found {row.result}", says, _CLI)
    metric = {EvidenceKind.KEY: KEY_METRIC, EvidenceKind.USER: USER_METRIC}.get(row.kind, "")
    if counts := evidence.counts.get(metric):
        low = min(counts.values())
        high = max(counts.values())
        hsms_counted = f"{len(counts)} of {counted(len(evidence.active), 'HSM')}"
        if low == high:
            yield Clue(f"The {row.kind} counts are equal", f"{metric} is {low:,} on {hsms_counted}.", "CloudWatch")
        else:
            yield Clue(f"The {row.kind} counts differ", f"{metric} is between {low:,} and {high:,}.", "CloudWatch")


def _unseen(row: Compared, evidence: ClusterEvidence) -> Clue:
    if row.kind is EvidenceKind.KEY and evidence.keys is not None:
        reasons = "; ".join(f"{other.user}: {other.why}" for other in evidence.unlisted)
        says = f"A crypto user lists only its own, shared and public keys. Not listed: {reasons}."
        return Clue(f"These keys are not visible to {user_names(evidence.as_users)}", says, "")
    why = " ".join(evidence.failures.values()) or "This check left them out; :check --via login reads them."
    return Clue("Not checked", why, "")


def row_members(row: Compared, report: CoverageReport) -> Sequence[str]:
    """Return the users or settings that a passed row stands for; the Keys tab lists the keys."""
    evidence = report.evidence
    if row.mark is not Mark.REPORTED or row.kind is EvidenceKind.KEY:
        return ()
    with_problem = {name for problem in report.problems for name in (problem.references or (problem.name,))}
    if row.kind is EvidenceKind.USER:
        return [f"{user.name} ({user.role})" for user in evidence.users or () if user.name not in with_problem]
    if row.kind is EvidenceKind.ANCHOR:
        return [anchor.reference for anchor in evidence.anchors or () if anchor.reference not in with_problem]
    return [f"{service}: {value or 'off'}" for service, value in (evidence.values or {}).items()]


def key_logs(report: CoverageReport) -> Mapping[str, Sequence[tuple[str, AuditEntry]]]:
    """Return what each HSM logged about the keys that differ, by their reference, newest first."""
    wanted = {reference for problem in report.problems for reference in problem.references}
    by_reference: dict[str, list[tuple[str, AuditEntry]]] = {}
    for hsm_id, entries in report.evidence.logs.items():
        for entry in entries:
            for reference in wanted.intersection(f"0x{handle:016x}" for handle in entry.handles):
                by_reference.setdefault(reference, []).append((hsm_id, entry))
    return {name: sorted(entries, key=lambda pair: pair[1].at, reverse=True) for name, entries in by_reference.items()}


def log_lines(entries: Sequence[tuple[str, AuditEntry]], height: int) -> list[Spans]:
    """Show as many entries of audit logs as fit."""
    lines: list[Spans] = []
    for hsm_id, entry in entries[: max(0, height - 2)]:
        response = entry.response if entry.code else ""
        time = f" {entry.at:%m-%d %H:%M:%S}  ", TextRole.MUTED
        lines.append(
            (time, (f"{hsm_id}  {entry.opcode}", TextRole.PLAIN), (f"  {entry.user}  {response}", TextRole.MUTED))
        )
    if lines:
        return [(), heading("The key in the audit logs", "UTC, last 24 h"), *lines]
    return []


def hsm_lines(report: CoverageReport, hsms: Sequence[HsmCounts], known: KnownProblems, room: Size) -> Iterator[Spans]:
    """Show CloudWatch's counts, a line for each HSM; if not all fit, the worst ones and a count of the others."""
    most_keys = max((hsm.keys or 0 for hsm in hsms), default=0)
    most_users = max((hsm.users or 0 for hsm in hsms), default=0)
    marked = [
        (sign_of(hsm_subject(hsm.hsm_id), known, _counts_mark(hsm, most_keys, most_users)), hsm)
        for hsm in sorted(hsms, key=lambda hsm: (hsm.zone, hsm.hsm_id))
    ]
    folded: list[tuple[Mark, HsmCounts]] = []
    if len(marked) >= room.height:
        marked.sort(key=lambda pair: rank(pair[0]))
        fitting = max(0, room.height - 2)
        folded = marked[fitting:]
        marked = marked[:fitting]
    width = max((len(hsm.hsm_id) for hsm in hsms), default=0)
    plot = min(60, room.width - width - 24)
    gaps = "Gap in keys, last hour" if plot >= 22 else "Gap, 1 h"
    yield ((f" {'HSM':<{width + 2}}  AZ    Keys  Users  {gaps}", TextRole.MUTED),)
    for mark, hsm in marked:
        if is_problem(mark):
            name_role = role(mark)
        else:
            name_role = TextRole.PLAIN
        if hsm.keys == most_keys:
            keys_role = TextRole.PLAIN
        else:
            keys_role = role(mark)
        if hsm.users == most_users:
            users_role = TextRole.PLAIN
        else:
            users_role = role(mark)
        yield (
            *(SPACE, sign(mark), (f" {hsm.hsm_id:<{width}}", name_role), (f"  {hsm.zone[-2:]:<2}", TextRole.MUTED)),
            (f"{_number(hsm.keys):>8}", keys_role),
            (f"{_number(hsm.users):>7}  ", users_role),
            *_gaps(report, hsm, plot),
        )
    if folded:
        mark = folded[0][0]
        key_count = ""
        if mark is Mark.REPORTED:
            key_count = f" with {counted(most_keys, 'key')} each"
        yield SPACE, sign(mark), (f" {counted(len(folded), 'more HSM')}{key_count}", TextRole.MUTED)


def _counts_mark(hsm: HsmCounts, keys: int, users: int) -> Mark:
    if hsm.suspected:
        return Mark.BAD
    if hsm.keys is None:
        return Mark.UNREADABLE
    if hsm.keys == keys and hsm.users in (None, users):
        return NO_FINDING
    return Mark.ATTENTION


def _number(count: int | None) -> str:
    if count is None:
        return "?"
    return f"{count:,}"


def _gaps(report: CoverageReport, hsm: HsmCounts, width: int) -> Iterator[Span]:
    """Plot the minutes in which the HSM had fewer keys than the fullest one; those without a value are dots."""
    if (now := report.evidence.at) and width > 0:
        bars = over_time(hsm.gaps, now - timedelta(hours=1), now, width)
        signs = {None: ("·", TextRole.LINE), False: ("▁", TextRole.GOOD), True: ("▆", TextRole.BAD)}
        for gap, run in groupby(_has_gap(value) for value in bars):
            yield signs[gap][0] * len(list(run)), signs[gap][1]


def _has_gap(value: float | None) -> bool | None:
    if value is None:
        return None
    return value > 0
