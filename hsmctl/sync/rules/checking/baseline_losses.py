"""Converts what a check has found against a baseline into the observation that is stored."""

from dataclasses import replace
from datetime import datetime

from hsmctl.base.text_format import instant, short_label
from hsmctl.state.rules.lost_keys import ExpectedBy, loss_id_of
from hsmctl.state.rules.observation import Memory, Observation, Scope, Sighting
from hsmctl.state.rules.open_problems import unclosed_problems
from hsmctl.sync.rules.checking.baseline import BaselineChanges
from hsmctl.sync.rules.checking.result import ComparisonResult
from hsmctl.sync.rules.verdict import SyncVerdict


def observe_baseline(result: ComparisonResult, path: str, earlier: Memory, now: datetime) -> Observation | None:
    """Return the losses against the baseline in this file; None if the listings cannot show a loss.

    An earlier loss belongs to its key, whichever file has shown it, and ends when that key is seen again. One that
    0.8.0 or an earlier release has stored also ends if all users of the file at its path were compared.

    A cluster's token shows the keys of one HSM, so a key about which the HSMs disagree is no loss; it has a problem of
    its own.
    """
    changes = result.baseline
    if changes is None or not result.has_whole_listings:
        return None
    disputed_names = {
        finding.name for cluster in result.clusters for finding in cluster.report.problems if finding.references
    }
    findings = []
    for loss in changes.losses:
        name = str(loss.key.identity)
        fate = "has another value" if loss.is_replaced else "is gone"
        says = f"Key {short_label(name)} {fate} since the baseline of {instant(changes.taken_at)}"
        if name not in disputed_names:
            findings.append(ExpectedBy.BASELINE.finding(path, name, loss.loss_id, says, loss.key.as_listed))
    subjects = () if changes.unread_users else (ExpectedBy.BASELINE.subject(path),)
    scope = Scope(subjects=frozenset(subjects))
    observation = Observation(at=now, scope=scope, findings=tuple(findings), sightings=_sightings(changes, earlier))
    if findings:
        return replace(observation, verdict=SyncVerdict.NOT_IN_SYNC, says=result.says)
    return observation


def _sightings(changes: BaselineChanges, earlier: Memory) -> dict[str, Sighting]:
    """Return a sighting for each open loss whose key the comparison has found."""
    findings = (problem.finding for problem in unclosed_problems(earlier.observations))
    losses = [finding for finding in findings if finding.cause == ExpectedBy.BASELINE]
    refuted_ids = changes.refuted_loss_ids if losses else set()
    return {loss.problem_id: Sighting.IN_ORDER for loss in losses if loss_id_of(loss) in refuted_ids}
