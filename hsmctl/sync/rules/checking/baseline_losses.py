"""Converts what a check has found against a baseline into the observation that is stored."""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime

from hsmctl.base.text_format import instant, short_label
from hsmctl.state.rules.lost_keys import ExpectedBy
from hsmctl.state.rules.observation import Observation, Scope
from hsmctl.sync.rules.checking.result import ComparisonResult
from hsmctl.sync.rules.verdict import SyncVerdict


def observe_baseline(result: ComparisonResult, path: str, now: datetime) -> Observation | None:
    """Return the losses against the baseline in this file; None if the listings cannot show a loss.

    It closes the earlier losses against that file only if all its users were compared. A cluster's token shows the keys
    of one HSM, so a key about which the HSMs disagree is no loss; it has a problem of its own.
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
            findings.append(ExpectedBy.BASELINE.finding(path, name, loss.loss_id, says))
    subjects = () if changes.unread_users else (ExpectedBy.BASELINE.subject(path),)
    observation = Observation(at=now, scope=Scope(subjects=frozenset(subjects)), findings=tuple(findings))
    if findings:
        return replace(observation, verdict=SyncVerdict.NOT_IN_SYNC, says=result.says)
    return observation
