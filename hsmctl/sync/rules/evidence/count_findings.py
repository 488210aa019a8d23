"""Reports key and user counts that differ between HSMs by more than the listed keys and users explain.

CloudWatch publishes each HSM's counts once a minute. They are the only sign of a missing key whose owner hsmctl cannot
log in as, but they are a hint and not a proof.

A gap that has lasted 15 minutes fails the check (DRIFT). A shorter one is a NOTE, because a copy may be in progress. If
CloudWatch has less than 15 minutes of counts, the check is incomplete (UNSEEN).
"""

from collections.abc import Mapping
from dataclasses import replace

from hsmctl.base.command import Command
from hsmctl.base.evidence import Grade
from hsmctl.cluster.rules.lasting_gaps import LastingGap
from hsmctl.sync.rules.evidence.cluster_evidence import (
    KEY_METRIC,
    LASTING_GAP,
    USER_METRIC,
    Certainty,
    ClusterEvidence,
    EvidenceKind,
    NextStep,
    StepAction,
    SyncFinding,
    SyncSeverity,
)
from hsmctl.sync.rules.evidence.count_history import CountHistory
from hsmctl.sync.rules.evidence.key_location import KeyLocator
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.evidence.user_findings import explains_user_counts

COUNTED = {KEY_METRIC: "keys", USER_METRIC: "free user slots"}
"""What each metric counts, as it is called in messages."""


def key_count_finding(evidence: ClusterEvidence, history: CountHistory, locator: KeyLocator) -> SyncFinding | None:
    """Return a finding about key counts that the listed keys do not explain; None if there is none.

    Gaps that have lasted (`trend.lasting`) come first. One is explained if at least that many listed keys are known to
    be missing on some HSM. Any other fails the check, unless there are too few minutes of counts to tell.

    Otherwise a gap in only the latest counts gives a note, on two conditions. It must exceed the number of listed keys
    that are missing somewhere (`missing_keys`). It must also reach `trend.smallest`, the smallest loss that stands out
    from this cluster's usual fluctuation. With 1 missing key and a `smallest` of 3, a gap of 2 is ignored and one of 3
    is noted.

    Args:
        evidence: Everything that the sync check has read about the cluster.
        history: The key counts over time, and the gaps in them by HSM id.
        locator: Matches the missing keys with the counts, and so knows which gaps they explain.
    """
    unexplained_gaps = {hsm_id: gap for hsm_id, gap in history.trend.lasting.items() if not locator.explains(gap)}
    if _is_too_early(evidence, unexplained_gaps):
        return _undecided_gap_finding(evidence, KEY_METRIC, history, unexplained_gaps)
    if unexplained_gaps:
        return _lasting_gap_finding(evidence, KEY_METRIC, history, unexplained_gaps)
    largest_ignored_gap = max(len(evidence.missing_keys), history.trend.smallest - 1)
    if max(history.latest_gaps.values(), default=0) > largest_ignored_gap:
        return _recent_gap_finding(evidence, KEY_METRIC, history)
    return None


def user_count_finding(evidence: ClusterEvidence) -> SyncFinding | None:
    """Return a finding about user counts that the listed users do not explain; None if there is none."""
    if explains_user_counts(evidence):
        return None
    history = CountHistory(evidence, USER_METRIC)
    if _is_too_early(evidence, history.trend.lasting):
        return _undecided_gap_finding(evidence, USER_METRIC, history, history.trend.lasting)
    if history.trend.lasting:
        return _lasting_gap_finding(evidence, USER_METRIC, history, history.trend.lasting)
    if history.latest_gaps:
        return _recent_gap_finding(evidence, USER_METRIC, history)
    return None


def _is_too_early(evidence: ClusterEvidence, gaps: Mapping[str, LastingGap]) -> bool:
    """Return whether there are gaps, but too few minutes of counts to show that they last.

    A gap `is_young` if the counts began less than 15 minutes ago. That does not matter in the lab, where copies are
    immediate and `copies_take_time` is false.
    """
    return bool(gaps) and evidence.copies_take_time and all(gap.is_young for gap in gaps.values())


def _undecided_gap_finding(
    evidence: ClusterEvidence, metric: str, history: CountHistory, gaps: Mapping[str, LastingGap]
) -> SyncFinding:
    sizes = history.latest_gaps or {hsm_id: gap.size for hsm_id, gap in gaps.items()}
    finding = _base_finding(evidence, metric, history.describe_gaps(sizes, "is"), SyncSeverity.UNSEEN)
    return replace(
        finding,
        headline=f"{finding.headline}; CloudWatch has less than 15 minutes of counts, so a copy may be in progress",
        hsms=tuple(sorted(gaps)),
        effect="It is not known yet whether the difference lasts. Check again in 15 minutes.",
        caution="",
    )


def _lasting_gap_finding(
    evidence: ClusterEvidence, metric: str, history: CountHistory, gaps: Mapping[str, LastingGap]
) -> SyncFinding:
    """Return the finding that fails the check for these gaps, which are by HSM id."""
    sizes = {hsm_id: gap.size for hsm_id, gap in sorted(gaps.items())}
    return replace(
        _base_finding(evidence, metric, history.describe_gaps(sizes, "stays"), SyncSeverity.DRIFT),
        cause=LASTING_GAP,
        hsms=tuple(sizes),
        since=min(gap.since for gap in gaps.values()),
    )


def _recent_gap_finding(evidence: ClusterEvidence, metric: str, history: CountHistory) -> SyncFinding:
    finding = _base_finding(evidence, metric, history.describe_gaps(history.latest_gaps, "is"), SyncSeverity.NOTE)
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


def _base_finding(evidence: ClusterEvidence, metric: str, says: str, severity: SyncSeverity) -> SyncFinding:
    """Return what all findings about counts have in common; `says` describes the counts.

    If the keys or users were not listed, the advice is a sync check, which lists them. If they were, the listing did
    not explain the counts, so the finding names the remaining reasons.
    """
    listing = evidence.keys if metric == KEY_METRIC else evidence.users
    steps: tuple[NextStep, ...] = ()
    if listing is None:
        effect = "A key or user is probably not on every HSM."
        # A further check would list no keys if the settings let every user's keys be only counted.
        if not evidence.needs_no_login:
            check = Command("sync check", cluster=evidence.cluster_id)
            steps = (NextStep(StepAction.CHECK, "Run a sync check", "It shows which key or user differs.", check),)
    else:
        effect = "The metrics lag, or keys of other crypto users differ. To list those, store their passwords."
    return SyncFinding(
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
