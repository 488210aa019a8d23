"""The verdict on a real cluster: findings, scope and verdict word, from its evidence.

A known error counts more than missing evidence. Reported evidence alone never leads to the verdict "in sync".
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime

from hsmctl.aws.metrics import Sample
from hsmctl.base.errors import ExitCode
from hsmctl.base.text_format import counted, user_names
from hsmctl.sync.rules.cluster_evidence import (
    KEY_METRIC,
    USER_METRIC,
    ClusterEvidence,
    CoverageFinding,
    EvidenceKind,
    EvidenceSeverity,
)
from hsmctl.sync.rules.cluster_findings import cluster_findings
from hsmctl.sync.rules.comparison import SyncVerdict
from hsmctl.sync.rules.count_gaps import gap_series
from hsmctl.token.rules.hsm_limits import limits

CoverageVerdict = SyncVerdict


@dataclass(frozen=True, slots=True)
class ComparedItem:
    """Things of one kind in which the check found nothing, or which it could not see."""

    item: str
    result: str
    checked: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class HsmCounts:
    """What CloudWatch counts on one HSM."""

    hsm_id: str
    zone: str
    keys: int | None
    users: int | None
    at: datetime | None
    """The time of the key count."""
    gaps: tuple[Sample, ...]
    """How many keys it had fewer than the fullest HSM, for each minute of the last hour."""
    suspected: bool
    """Whether a finding names it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CoverageReport:
    """The verdict on a cluster, with the facts behind it."""

    evidence: ClusterEvidence
    findings: tuple[CoverageFinding, ...]
    verdict: SyncVerdict
    scope: str
    """How much the check could see, in one line."""
    full_scope: bool

    @property
    def exit_code(self) -> ExitCode:
        """The verdict as an exit code."""
        return self.verdict.exit_code

    @property
    def problems(self) -> tuple[CoverageFinding, ...]:
        """The findings that decide the verdict, worst first."""
        return tuple(each for each in self.findings if each.severity is not EvidenceSeverity.NOTE)

    @property
    def headline(self) -> str:
        """The result in one sentence: the worst problem, or what agrees."""
        if problems := self.problems:
            more = f" (and {counted(len(problems) - 1, 'more problem')})" if problems[1:] else ""
            return problems[0].sentence + more
        evidence = self.evidence
        things = [
            counted(len(part), noun)
            for noun, part in (("key", evidence.keys), ("user", evidence.users))
            if part is not None
        ]
        what = " and ".join(things) or "the counts of keys and users"
        if not things and self.findings:
            return f"No lasting differences found in {what}"
        return f"No differences found in {what} on {counted(len(evidence.active), 'HSM')}"

    @property
    def checked(self) -> str:
        """What was checked and what was not, in sentences."""
        evidence = self.evidence
        if evidence.keys is None:
            return self.not_checked
        did = (
            f"Checked {counted(len(evidence.keys), 'key')} as {user_names(evidence.as_users)} through {evidence.host}."
        )
        return f"{did} {self.not_checked}".strip()

    @property
    def not_checked(self) -> str:
        """What was not checked, as a sentence; empty if nothing was left out."""
        evidence = self.evidence
        if evidence.keys is None:
            what = "Keys" if evidence.users is not None else "Keys, users and policies"
            return f"{what} were not listed{', only counted' if evidence.counts.get(KEY_METRIC) else ''}."
        if hidden := _hidden(evidence):
            return f"{counted(hidden, 'key')} of other users {'was' if hidden == 1 else 'were'} compared by count only."
        return ""

    @property
    def compared(self) -> tuple[ComparedItem, ...]:
        """What agrees and what was not seen; the findings are the rest."""
        return tuple(_compared(self.evidence, self.problems))

    @property
    def hsms(self) -> tuple[HsmCounts, ...]:
        """The counts of each ACTIVE HSM."""
        evidence = self.evidence
        keys, free = (evidence.counts.get(metric, {}) for metric in (KEY_METRIC, USER_METRIC))
        series = evidence.series.get(KEY_METRIC, {})
        gaps = gap_series(series, [name for name in evidence.active if name in keys])
        named = {name for each in self.problems for name in each.hsms}
        return tuple(
            HsmCounts(
                hsm_id=name,
                zone=evidence.zones.get(name, ""),
                keys=keys.get(name),
                users=limits(evidence.hsm_type).users - free[name] if name in free else None,
                at=series[name][-1].at if series.get(name) else None,
                gaps=gaps.get(name, ()),
                suspected=name in named,
            )
            for name in evidence.active
        )


def _hidden(evidence: ClusterEvidence) -> int:
    """How many keys the HSMs count beyond those that were listed."""
    return max(0, max(evidence.counts.get(KEY_METRIC, {}).values(), default=0) - len(evidence.keys or ()))


def _compared(evidence: ClusterEvidence, problems: Sequence[CoverageFinding]) -> Iterator[ComparedItem]:
    everywhere = "on every HSM" if (evidence.connected or 0) >= len(evidence.active) else "on every connected HSM"
    parts = {EvidenceKind.KEY: evidence.keys, EvidenceKind.USER: evidence.users, EvidenceKind.ANCHOR: evidence.anchors}
    for kind, part in parts.items():
        wrong = sum(len(each.references) or 1 for each in problems if each.kind is kind)
        if part is None:
            yield ComparedItem(f"{kind.capitalize()}s", "not checked", checked=False)
        elif len(part) > wrong:
            yield ComparedItem(counted(len(part) - wrong, f"other {kind}" if wrong else kind), everywhere, checked=True)
    if not any(each.kind is EvidenceKind.QUORUM for each in problems):
        read = evidence.values is not None
        yield ComparedItem("Quorum settings", "match" if read else "not checked", checked=read)
    if evidence.keys is not None and (hidden := _hidden(evidence)):
        yield ComparedItem(counted(hidden, "key"), f"not visible to {user_names(evidence.as_users)}", checked=False)


def judge(evidence: ClusterEvidence) -> CoverageReport:
    """The findings and the verdict that the evidence leads to."""
    order = list(EvidenceSeverity)
    ranked = tuple(sorted(cluster_findings(evidence), key=lambda finding: order.index(finding.severity)))
    said, full = _scope(evidence)
    return CoverageReport(
        evidence=evidence, findings=ranked, verdict=_verdict(evidence, ranked), scope=said, full_scope=full
    )


def _scope(evidence: ClusterEvidence) -> tuple[str, bool]:
    """How much could be seen, in one line, and whether that was everything."""
    parts = [counted(len(evidence.active), "ACTIVE HSM")]
    if evidence.connected is not None:
        parts.append(f"{evidence.host} is connected to {evidence.connected}")
    if evidence.users is not None:
        parts.append(counted(len(evidence.users), "user"))
    if evidence.keys is None:
        return f"{'; '.join(parts)}; keys not read", False
    seen = len(evidence.keys)
    parts.append(f"{counted(seen, 'key')} checked as {user_names(evidence.as_users)}")
    on_hsms = max(evidence.counts.get(KEY_METRIC, {}).values(), default=None)
    if on_hsms is not None and on_hsms > seen:
        parts.append(f"the HSMs report {on_hsms:,} token keys; {on_hsms - seen:,} were only counted")
    complete = evidence.total in (None, seen) and on_hsms is not None and on_hsms <= seen
    return "; ".join(parts), complete and (evidence.connected or 0) >= len(evidence.active)


def _verdict(evidence: ClusterEvidence, findings: Sequence[CoverageFinding]) -> SyncVerdict:
    """The verdict word. A known error counts more than missing evidence."""
    worst = {finding.severity for finding in findings}
    if EvidenceSeverity.DRIFT in worst:
        return SyncVerdict.NOT_IN_SYNC
    if EvidenceSeverity.ATTRIBUTES in worst:
        return SyncVerdict.ATTRIBUTES_DIFFER
    if evidence.users is None and evidence.keys is None and (evidence.failures or not evidence.active):
        return SyncVerdict.UNKNOWN
    if EvidenceSeverity.UNSEEN in worst:
        return SyncVerdict.INCOMPLETE
    return SyncVerdict.NO_DIFFERENCE_SEEN
