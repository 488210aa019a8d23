"""`sync watch` of a real cluster: the same checks as `sync check`, and what changed between two of them."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from hsmctl.aws.cluster import Cluster
from hsmctl.base.fanout import within
from hsmctl.cli.session import Session
from hsmctl.sync.rules.changes import FINE, SyncChange, SyncChangeKind
from hsmctl.sync.rules.cluster_evidence import CoverageFinding, EvidenceLevel
from hsmctl.sync.rules.cluster_verdict import CoverageReport, words


def cluster_checks(
    session: Session, cluster: str | None, asked: frozenset[EvidenceLevel], seconds: float
) -> Callable[[], CoverageReport]:
    """Checks a cluster at each call, each time within this limit."""
    facade = session.hsmctl

    def find() -> Cluster:
        session.check_account(cluster)
        return facade.cluster.only(cluster)

    def check() -> CoverageReport:
        until = facade.clock.monotonic() + seconds
        found = within(find, "AWS", clock=facade.clock, deadline=until)
        return facade.evidence.check_and_record(found, asked, deadline=until)

    return check


def evidence_changes(before: CoverageReport | None, after: CoverageReport) -> tuple[SyncChange, ...]:
    """The changes since the check before. For a first check: the verdict and every finding."""
    return tuple(_changes(before, after))


def _changes(before: CoverageReport | None, after: CoverageReport) -> Iterator[SyncChange]:
    was = None if before is None else str(before.verdict)
    if was != after.verdict:
        says = words(after.verdict, [finding.severity for finding in after.findings], partial=after.partial)
        yield SyncChange(kind=SyncChangeKind.VERDICT, subject="", before=was, after=after.verdict, says=says)
    old, new = _by_subject(before), _by_subject(after)
    for place in {**old, **new}:
        gone, found = old.get(place), new.get(place)
        if gone != found:
            yield SyncChange(
                kind=SyncChangeKind.FINDING,
                subject=" ".join(place[:2]),
                before=gone.severity if gone else FINE,
                after=found.severity if found else FINE,
                says=found.says if found else "",
            )


def _by_subject(report: CoverageReport | None) -> dict[tuple[str, str, str], CoverageFinding]:
    """The findings; one that says something else about the same subject is another one."""
    return {(str(each.kind), each.name, each.says): each for each in (report.findings if report else ())}
