"""The Sync tab's rows for a real cluster: what a check compared, and the evidence for it.

To its clients a cluster is one token, so no cell can name the HSM that lacks a key. The evidence in a `CoverageReport`
is indirect: the *coverage* that `cloudhsm-cli` reports for each key and user ("full" if it is on every HSM),
CloudWatch's counts for each HSM, and audit logs. `SyncScreen` shows the results.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from hsmctl.base.marks import Mark
from hsmctl.base.text_format import pluralize, user_names
from hsmctl.cluster.rules.audit_log import AuditEntry
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.detail import heading
from hsmctl.screens.widgets.glyph import Spans, TextRole, role, sign
from hsmctl.sync.rules.checking.required_keys import NOT_LISTED
from hsmctl.sync.rules.evidence.cluster_evidence import (
    KEY_METRIC,
    USER_METRIC,
    Clue,
    ClueSource,
    ClusterEvidence,
    EvidenceKind,
    SyncFinding,
)
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.evidence.levels import EvidenceLevel

_METRICS = {KEY_METRIC: "Key counts", USER_METRIC: "User counts"}
_UNREAD = {EvidenceLevel.CONTROL: "Counts", EvidenceLevel.HOST: "Client host", EvidenceLevel.LOGIN: "Key listing"}
"""What a finding is about that is named after the level of evidence which could not be read."""
_RESULT_BY_CAUSE = {
    NOT_LISTED: "incomplete",
    "missing": "not on every HSM",
    "lost": "not on every HSM",
    "half deleted": "deleted on some HSMs",
    "different": "different key value",
}
"""The text of the RESULT column for each cause of a finding."""


class Compared(NamedTuple):
    """One table row: a finding, a summary of one kind of item (such as all users), or a single key that agrees."""

    mark: Mark
    name: str
    result: str
    kind: EvidenceKind
    finding: SyncFinding | None = None
    reference: str = ""
    """The HSM's reference of the key, if the row is a single key that agrees; else empty."""

    @property
    def identity(self) -> tuple[object, ...]:
        """Return the value by which the cursor finds this row again after the next check."""
        if self.finding:
            return self.finding.identity
        return (self.kind, self.mark, self.reference)


def _name_cell(row: Compared) -> Spans:
    name_role = TextRole.STRONG if row.finding else TextRole.PLAIN
    return sign(row.mark), (f" {row.name}", name_role)


def _result_cell(row: Compared) -> Spans:
    if row.mark is Mark.REPORTED:
        return ((row.result, TextRole.PLAIN),)
    return ((row.result, role(row.mark)),)


COLUMNS: tuple[TableColumn[Compared], ...] = (
    TableColumn(
        heading=("ITEM",),
        text=lambda row: row.name,
        draw=_name_cell,
        width=22,
        grows=True,
    ),
    TableColumn(
        heading=("RESULT",),
        text=lambda row: row.result,
        draw=_result_cell,
        width=17,
        fills=True,
    ),
)


def finding_row(finding: SyncFinding) -> Compared:
    """Return the row of a finding, named after what it is about."""
    name = _METRICS.get(finding.name, finding.name)
    if finding.kind is EvidenceKind.USER:
        name = f"User {name}"
    elif finding.kind is EvidenceKind.CONNECTION and finding.name == finding.source:
        name = _UNREAD[finding.source]
    elif finding.kind is EvidenceKind.CONNECTION and finding.source is EvidenceLevel.HOST:
        name = f"Client {name}"
    result = _RESULT_BY_CAUSE.get(finding.cause, finding.says)
    return Compared(finding.severity.mark, name, result, finding.kind, finding)


def compared_rows(report: CoverageReport, *, unfolded: bool) -> Iterator[Compared]:
    """Yield a row for each finding, then one for each kind of item, such as keys or users.

    `unfolded` replaces the row of the checked keys with one row for each key that no problem names.
    """
    yield from map(finding_row, report.findings)
    for item in report.compared:
        kind = item.kind
        if unfolded and item.checked and kind is EvidenceKind.KEY:
            problem_references = {reference for problem in report.problems for reference in problem.references}
            for key in (key for key in report.evidence.keys or () if key.reference not in problem_references):
                yield Compared(Mark.REPORTED, key.label or key.reference, item.result, kind, None, key.reference)
        else:
            mark = Mark.REPORTED if item.checked else Mark.UNPROVEN
            yield Compared(mark, item.item, item.result, kind)


def row_clues(row: Compared, evidence: ClusterEvidence) -> Iterator[Clue]:
    """Yield the evidence for a row without a finding.

    The first clue says what `cloudhsm-cli` reported for a passed row, or why any other row was not checked. For keys
    and users, a second clue compares CloudWatch's counts of the HSMs.
    """
    if row.mark is not Mark.REPORTED:
        yield _not_checked_clue(row, evidence)
    else:
        connection_text = evidence.connection_sentence
        if row.kind is EvidenceKind.QUORUM:
            yield Clue(
                "The HSMs need the same approvals", f'No value is "inconsistent". {connection_text}', ClueSource.CLI
            )
        else:
            whose = "Its" if row.reference else "Their"
            says = f'{whose} cluster-coverage is "full". {connection_text}'
            yield Clue(f"Found {row.result}", says, ClueSource.CLI)
    metric = {EvidenceKind.KEY: KEY_METRIC, EvidenceKind.USER: USER_METRIC}.get(row.kind, "")
    if counts := evidence.counts.get(metric):
        low = min(counts.values())
        high = max(counts.values())
        hsms_counted = f"{len(counts)} of {pluralize(len(evidence.active), 'HSM')}"
        if low == high:
            yield Clue(
                f"The {row.kind} counts are equal", f"{metric} is {low:,} on {hsms_counted}.", ClueSource.CLOUDWATCH
            )
        else:
            yield Clue(
                f"The {row.kind} counts differ", f"{metric} is between {low:,} and {high:,}.", ClueSource.CLOUDWATCH
            )


def _not_checked_clue(row: Compared, evidence: ClusterEvidence) -> Clue:
    """Return the explanation of why a row's items were not checked.

    If keys were listed at all, the row stands for the keys of the crypto users that could not list theirs (`unlisted`).
    Otherwise a source failed, or the check did not ask it.
    """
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
    problem_names = {name for problem in report.problems for name in (problem.references or (problem.name,))}
    if row.kind is EvidenceKind.USER:
        return [f"{user.name} ({user.role})" for user in evidence.users or () if user.name not in problem_names]
    if row.kind is EvidenceKind.ANCHOR:
        return [anchor.reference for anchor in evidence.anchors or () if anchor.reference not in problem_names]
    return [f"{service}: {value or 'off'}" for service, value in (evidence.values or {}).items()]


def key_logs(report: CoverageReport) -> Mapping[str, Sequence[tuple[str, AuditEntry]]]:
    """Return what each HSM logged about the keys that differ, by their reference, newest first."""
    problem_references = {reference for problem in report.problems for reference in problem.references}
    by_reference: dict[str, list[tuple[str, AuditEntry]]] = {}
    for hsm_id, entries in report.evidence.logs.items():
        for entry in entries:
            # A key's reference is its handle in the audit log, written as 16 hexadecimal digits.
            for reference in problem_references.intersection(f"0x{handle:016x}" for handle in entry.handles):
                by_reference.setdefault(reference, []).append((hsm_id, entry))
    return {name: sorted(entries, key=lambda pair: pair[1].at, reverse=True) for name, entries in by_reference.items()}


def log_lines(entries: Sequence[tuple[str, AuditEntry]], height: int) -> list[Spans]:
    """Return as many audit log entries as fit into `height` lines. Each entry comes with its HSM's id."""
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
