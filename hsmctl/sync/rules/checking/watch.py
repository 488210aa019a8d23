"""Turns the successive results of `sync watch` into changes.

A finding that a check no longer has is not yet resolved: the check may have seen less. It is "not seen" until its
problem is closed, and only then "fine".
"""

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import replace

from hsmctl.state.rules.observation import StoredFinding
from hsmctl.sync.rules.checking.result import ComparisonResult, EvidenceResult, SyncResult
from hsmctl.sync.rules.checking.watch_changes import FINE, NOT_SEEN, ComparisonWatch, SyncChange, SyncChangeKind
from hsmctl.sync.rules.evidence.cluster_evidence import LASTING_GAP, ClusterEvidence, EvidenceKind, SyncFinding
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.evidence.count_history import CountHistory
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.evidence.observed import is_cluster_problem, subject_of
from hsmctl.sync.rules.verdict import SyncVerdict


class Watch:
    """Follows the results of checks that read the same sources."""

    def __init__(self) -> None:
        self._comparison = ComparisonWatch()
        self._clusters: dict[str, _ClusterWatch] = defaultdict(_ClusterWatch)
        self._clusters_error = ""

    def changes(self, result: SyncResult) -> tuple[SyncChange, ...]:
        """Return what is new in the next result: for the first, its verdict and all that is wrong."""
        if isinstance(result, EvidenceResult):
            return tuple(self._clusters[result.cluster.cluster_id].changes(result.report))
        return *self._comparison.changes(result), *self._changes_behind_tokens(result)

    def _changes_behind_tokens(self, result: ComparisonResult) -> Iterator[SyncChange]:
        for evidence in result.clusters:
            for change in self.changes(evidence):
                yield replace(change, subject=f"{evidence.cluster.cluster_id} {change.subject}".strip())
        error = str(result.clusters_error or "")
        if error and error != self._clusters_error:
            says = f"unknown: the cluster's own evidence was not read: {error}"
            yield SyncChange(
                kind=SyncChangeKind.VERDICT, subject="clusters", before=None, after=SyncVerdict.UNKNOWN, says=says
            )
        self._clusters_error = error


class _ClusterWatch:
    """Follows the verdict and the findings of one cluster."""

    def __init__(self) -> None:
        self._verdict: str | None = None
        self._unlisted_users: list[str] = []
        self._findings: dict[tuple[str, str, str], tuple[SyncFinding, str]] = {}
        """Each unresolved finding by its identity, with the state that was last reported."""
        self._reported_gaps: dict[tuple[str, str, str], dict[str, int]] = {}
        """The lasting gaps of each finding when it was last reported."""

    def changes(self, report: CoverageReport) -> Iterator[SyncChange]:
        """Yield the verdict if it is new or covers other users, and each finding that has changed."""
        unlisted_users = [other.user for other in report.evidence.unlisted]
        if report.verdict != self._verdict or unlisted_users != self._unlisted_users:
            yield SyncChange(
                kind=SyncChangeKind.VERDICT, subject="", before=self._verdict, after=report.verdict, says=report.summary
            )
        self._verdict = report.verdict
        self._unlisted_users = unlisted_users
        present = {finding.identity: finding for finding in report.findings}
        for identity in {**self._findings, **present}:
            earlier, before = self._findings.pop(identity) if identity in self._findings else (present[identity], FINE)
            finding = present.get(identity)
            after: str = NOT_SEEN
            if finding:
                after = finding.severity
            elif _is_resolved(earlier, report):
                after = FINE
            if after != FINE:
                self._findings[identity] = finding or earlier, after
            gaps = _lasting_gaps(finding, report.evidence)
            reported_gaps = self._reported_gaps.get(identity, {})
            has_doubled = any(size >= 2 * reported_gaps.get(hsm_id, 0) for hsm_id, size in gaps.items())
            if after != before or has_doubled or (finding and not _says_the_same(earlier, finding)):
                self._reported_gaps[identity] = gaps
                subject = f"{earlier.kind} {earlier.name}"
                yield SyncChange(
                    kind=SyncChangeKind.FINDING,
                    subject=subject,
                    before=before,
                    after=after,
                    says=_finding_sentence(finding),
                )


def _is_resolved(finding: SyncFinding, report: CoverageReport) -> bool:
    """Return whether an earlier finding, which this check does not have, was looked at and has no open problem."""
    if any(_is_problem_of(stored, finding) for stored in report.unresolved):
        return False
    return _has_read_source(finding, report.evidence)


def _is_problem_of(stored: StoredFinding, finding: SyncFinding) -> bool:
    if stored.key and stored.key.reference and finding.references:
        return stored.key.reference in finding.references
    return stored.name == finding.name and stored.subject == subject_of(finding)


def _has_read_source(finding: SyncFinding, evidence: ClusterEvidence) -> bool:
    """Return whether a check could have repeated a finding. Counts are never stored, and a history can fail."""
    if finding.kind is EvidenceKind.COUNT:
        are_counted = evidence.counts.get(finding.name, {}).keys() >= {*evidence.answering_ids}
        return are_counted and {*evidence.unhealthy} <= {*evidence.silent} - {*finding.hsms}
    if finding.source is EvidenceLevel.CONTROL:
        return finding.source not in evidence.failures
    if is_cluster_problem(finding):
        return evidence.reaches_working
    return evidence.users is not None


def _lasting_gaps(finding: SyncFinding | None, evidence: ClusterEvidence) -> dict[str, int]:
    """Return how far each HSM of a lasting gap is behind, by its id; empty for any other finding."""
    if finding is None or finding.cause != LASTING_GAP:
        return {}
    gaps = CountHistory(evidence, finding.name).trend.lasting
    return {hsm_id: gap.size for hsm_id, gap in gaps.items() if hsm_id in finding.hsms}


def _says_the_same(old: SyncFinding, new: SyncFinding) -> bool:
    """Compare two findings; of counts only the HSMs, because on a busy cluster the numbers change at every check."""
    if old.kind is EvidenceKind.COUNT and old.hsms:
        return old.hsms == new.hsms
    return old.sentence == new.sentence


def _finding_sentence(finding: SyncFinding | None) -> str:
    if finding is None:
        return ""
    if fix := str(finding.fix):
        return f"{finding.sentence}, next: " + fix
    return finding.sentence
