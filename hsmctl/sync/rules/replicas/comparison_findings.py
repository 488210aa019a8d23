"""The differences of a comparison of all HSMs of a cluster, as the problems that every command shows."""

from __future__ import annotations

from collections.abc import Iterator

from hsmctl.base.text_format import brief
from hsmctl.state.rules.past_check import Cell
from hsmctl.sync.rules.evidence.cluster_evidence import (
    Certainty,
    CoverageFinding,
    EvidenceKind,
    EvidenceLevel,
    EvidenceSeverity,
    some_hsms,
)
from hsmctl.sync.rules.evidence.key_findings import protecting_steps
from hsmctl.sync.rules.evidence.replacement_steps import replacement_steps
from hsmctl.sync.rules.replicas.comparison import Report

_WORDS = {
    Cell.MISSING: "is missing on",
    Cell.DIFFERENT: "has a different key value on",
    Cell.ATTRIBUTES: "has different attributes on",
}


def comparison_findings(report: Report, cluster_id: str, user: str) -> Iterator[CoverageFinding]:
    """One finding for each key that differs; `user` listed the keys."""
    for row in report.differences:
        cells = zip(report.readings, row.cells, strict=True)
        zones = {reading.replica.name: reading.replica.group for reading, cell in cells if cell is row.worst}
        hsms = tuple(zones)
        steps = protecting_steps(cluster_id, "a key differs between HSMs")
        if row.worst is Cell.MISSING:
            steps += replacement_steps(cluster_id, zones)
        name = str(row.identity)
        says = f"{_WORDS[row.worst]} {some_hsms(hsms)}"
        severity = EvidenceSeverity.ATTRIBUTES if row.worst is Cell.ATTRIBUTES else EvidenceSeverity.DRIFT
        yield CoverageFinding(
            EvidenceKind.KEY,
            name,
            says,
            severity,
            EvidenceLevel.LOGIN,
            headline=f"Key {brief(name)} {says}",
            cause=row.worst,
            hsms=hsms,
            certainty=Certainty.CERTAIN,
            steps=steps,
            listed_by=user,
        )
