"""Counts that differ between HSMs by more than the listed keys and users explain. They are a hint and not a proof."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from hsmctl.base.command import Command
from hsmctl.base.evidence import Grade
from hsmctl.cluster.rules.count_gaps import odd_ones
from hsmctl.cluster.rules.lasting_gaps import LastingGap
from hsmctl.sync.rules.evidence.cluster_evidence import (
    KEY_METRIC,
    LASTING_GAP,
    USER_METRIC,
    Certainty,
    ClusterEvidence,
    CoverageFinding,
    EvidenceKind,
    EvidenceLevel,
    EvidenceSeverity,
    NextStep,
    StepAction,
)
from hsmctl.sync.rules.evidence.count_history import CountHistory
from hsmctl.sync.rules.evidence.key_location import KeyLocator
from hsmctl.sync.rules.evidence.user_findings import explains_user_counts

COUNTED = {KEY_METRIC: "keys", USER_METRIC: "free user slots"}


def key_count_finding(evidence: ClusterEvidence, history: CountHistory, locator: KeyLocator) -> CoverageFinding | None:
    """The gaps that last; else those of the latest counts, if they are larger than what is usual on this cluster."""
    gaps = {hsm_id: gap for hsm_id, gap in history.trend.lasting.items() if not locator.explains(gap)}
    if _is_too_early(evidence, gaps):
        return _undecided(evidence, KEY_METRIC, gaps)
    if gaps:
        return _lasting(evidence, KEY_METRIC, history, gaps)
    explained = max(len(evidence.missing_keys), history.trend.smallest - 1)
    if max(history.latest_gaps.values(), default=0) > explained:
        return _passing(evidence, KEY_METRIC, history)
    return None


def user_count_finding(evidence: ClusterEvidence) -> CoverageFinding | None:
    """The same for users."""
    if explains_user_counts(evidence):
        return None
    history = CountHistory(evidence, USER_METRIC)
    if _is_too_early(evidence, history.trend.lasting):
        return _undecided(evidence, USER_METRIC, history.trend.lasting)
    if history.trend.lasting:
        return _lasting(evidence, USER_METRIC, history, history.trend.lasting)
    if history.latest_gaps:
        return _passing(evidence, USER_METRIC, history)
    return None


def _is_too_early(evidence: ClusterEvidence, gaps: Mapping[str, LastingGap]) -> bool:
    """Whether there are gaps, but too few minutes of counts to show that they last."""
    return bool(gaps) and evidence.copies_take_time and all(gap.is_young for gap in gaps.values())


def _undecided(evidence: ClusterEvidence, metric: str, gaps: Mapping[str, LastingGap]) -> CoverageFinding:
    finding = _finding(evidence, metric, odd_ones(evidence.counts[metric]), EvidenceSeverity.UNSEEN)
    return replace(
        finding,
        headline=f"{finding.headline}; CloudWatch has less than 15 minutes of counts, so a copy may be in progress",
        hsms=tuple(sorted(gaps)),
        effect="It is not known yet whether the difference lasts. Check again in 15 minutes.",
        caution="",
    )


def _lasting(
    evidence: ClusterEvidence, metric: str, history: CountHistory, gaps: Mapping[str, LastingGap]
) -> CoverageFinding:
    sizes = {hsm_id: gap.size for hsm_id, gap in sorted(gaps.items())}
    if sizes == history.latest_gaps:
        says = odd_ones(evidence.counts[metric])
    else:
        says = "; ".join(f"{hsm_id} stays about {size:,} behind" for hsm_id, size in sizes.items())
    return replace(
        _finding(evidence, metric, says, EvidenceSeverity.DRIFT),
        cause=LASTING_GAP,
        hsms=tuple(sizes),
        since=min(gap.since for gap in gaps.values()),
    )


def _passing(evidence: ClusterEvidence, metric: str, history: CountHistory) -> CoverageFinding:
    finding = _finding(evidence, metric, odd_ones(evidence.counts[metric]), EvidenceSeverity.NOTE)
    last_minute = history.last_minute()
    return replace(
        finding,
        headline=f"{finding.headline}; a copy may be in progress",
        hsms=tuple(sorted(history.latest_gaps)),
        since=last_minute.since if last_minute else None,
        effect="Nothing is wrong unless the difference lasts for 15 minutes.",
        caution="",
        steps=(),
    )


def _finding(evidence: ClusterEvidence, metric: str, says: str, severity: EvidenceSeverity) -> CoverageFinding:
    listing = evidence.keys if metric == KEY_METRIC else evidence.users
    steps: tuple[NextStep, ...] = ()
    if listing is None:
        effect = "A key or user is probably not on every HSM."
        if not evidence.needs_no_login:
            check = Command("sync check", cluster=evidence.cluster_id)
            steps = (NextStep(StepAction.CHECK, "Run a sync check", "It shows which key or user differs.", check),)
    else:
        effect = "The metrics lag, or keys of other crypto users differ. To list those, store their passwords."
    return CoverageFinding(
        EvidenceKind.COUNT,
        metric,
        says,
        severity,
        EvidenceLevel.CONTROL,
        Grade.INFERRED,
        headline=f"The HSMs have different numbers of {COUNTED[metric]}: {says}",
        certainty=Certainty.PROBABLE,
        effect=effect,
        caution="Removing an HSM can destroy a last copy.",
        steps=steps,
    )
