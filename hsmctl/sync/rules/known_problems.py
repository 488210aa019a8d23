"""Problems that one command found and others show, until a command sees the same subject without them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import timedelta

from hsmctl.state.rules.past_check import KEYS, POLICIES, USERS
from hsmctl.sync.rules.cluster_evidence import EvidenceKind, EvidenceLevel, EvidenceSeverity
from hsmctl.sync.rules.cluster_verdict import CoverageReport

RECENT = timedelta(hours=24)
"""For how long the result of one command is shown by the others."""

Seen = Mapping[str, Sequence[str]]
"""The problems of each subject that a command can judge; none if it is fine."""


def seen_in(report: CoverageReport) -> Seen:
    """What a check can say about each subject. One that was not seen on every HSM is never fine."""
    evidence = report.evidence
    everywhere = (evidence.connected or 0) >= len(evidence.active)
    read = {USERS: evidence.users, POLICIES: evidence.anchors, KEYS: evidence.keys}
    unseen = {_subject(each.source, each.kind) for each in report.findings if each.severity is EvidenceSeverity.UNSEEN}
    seen = {name: list[str]() for name, part in read.items() if part is not None and everywhere and name not in unseen}
    for each in report.findings:
        wrong = each.severity in (EvidenceSeverity.DRIFT, EvidenceSeverity.ATTRIBUTES)
        if wrong and (subject := _subject(each.source, each.kind)):
            seen.setdefault(subject, []).append(each.sentence)
    return seen


def _subject(source: EvidenceLevel, kind: EvidenceKind) -> str:
    """The subject of a finding; empty for what AWS reports, which `status` reads itself."""
    if source is EvidenceLevel.HOST:
        return USERS if kind is EvidenceKind.USER else POLICIES
    return KEYS if source is EvidenceLevel.LOGIN else ""
