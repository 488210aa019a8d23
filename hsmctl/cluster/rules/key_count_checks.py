"""Safety checks that compare CloudWatch's counts of keys before an HSM is removed."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from datetime import datetime, timedelta

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.metric_values import Samples
from hsmctl.base.evidence import Failed, Grade, Outcome
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.plan import Precondition
from hsmctl.cluster.rules.safety_checks import Removal, existing_hsms, remaining_hsms, unreadable


def equal_counts(active: Collection[str], samples: Outcome[Samples], span: timedelta) -> Precondition:
    """All ACTIVE HSMs reported the same number of token keys during `span`."""
    base = Precondition(
        key=SafetyCheck.COUNTS,
        what="all ACTIVE HSMs hold the same number of token keys",
        problem="the HSMs hold different numbers of token keys",
        holds=False,
        grade=Grade.INFERRED,
        way_out="wait until CloudHSM has copied the keys (hsmctl sync check), or --allow-unequal REASON",
        waiver="--allow-unequal",
    )
    if len(active) < 2:
        return replace(base, holds=True, why="there is only one HSM")
    if isinstance(samples, Failed):
        return unreadable(base, samples)
    return _compared(base, active, samples.value, span)


def not_richest(cluster: Cluster, leaving: Removal, samples: Outcome[Samples]) -> Precondition:
    """No removed HSM holds more token keys than the remaining ones: it would hold the last copy of some keys.

    This can be waived only if the keys could not be counted, never if the counts show a last copy.
    """
    base = Precondition(
        key=SafetyCheck.RICHEST,
        what="no removed HSM holds more token keys than the remaining ones",
        problem="an HSM to be removed holds more token keys than the remaining ones",
        holds=False,
        grade=Grade.INFERRED,
        inputs=leaving.inputs,
        way_out="remove another HSM first: hsmctl hsm list",
    )
    with_keys = {hsm.hsm_id for hsm in existing_hsms(cluster) if not hsm.creation_failed}
    # If only DEGRADED HSMs remain, the cluster goes on with their keys and is not restored from a backup.
    stays = remaining_hsms(cluster, leaving.hsm_ids) or sorted(with_keys - leaving.hsm_ids)
    if not stays:
        return replace(base, holds=True, why="no HSM remains")
    uncounted = replace(base, waiver="--allow-unequal")
    if isinstance(samples, Failed):
        return unreadable(uncounted, samples)
    last = {name: values[-1].value for name, values in samples.value.items() if values}
    goes = sorted(with_keys & leaving.hsm_ids)
    if not goes:
        return replace(base, holds=True, why="AWS could not create it, so it holds no keys")
    unseen = [name for name in (*goes, *stays) if name not in last]
    if unseen:
        return replace(uncounted, unknown=True, why=f"unknown: CloudWatch has no key count of {', '.join(unseen)}")
    most = max(last[name] for name in stays)
    richer = [f"{name} holds {last[name]:.0f}" for name in goes if last[name] > most]
    return replace(base, holds=not richer, why=f"{', '.join(richer)}, the others {most:.0f}" if richer else "")


def _compared(base: Precondition, active: Collection[str], samples: Samples, span: timedelta) -> Precondition:
    unseen = sorted(name for name in active if not samples.get(name))
    if unseen:
        return replace(base, unknown=True, why=f"unknown: CloudWatch has no key count of {', '.join(unseen)}")
    moments: dict[datetime, set[float]] = {}
    for name in active:
        for sample in samples[name]:
            moments.setdefault(sample.at, set()).add(sample.value)
    apart = max((at for at, values in moments.items() if len(values) > 1), default=None)
    last = {name: samples[name][-1].value for name in sorted(active)}
    if apart is None and len(set(last.values())) == 1:
        return replace(base, holds=True, why=f"{next(iter(last.values())):.0f} each, for {_minutes(span)}")
    counts = ", ".join(f"{name} {count:.0f}" for name, count in last.items())
    return replace(base, why=f"the counts differed within the last {_minutes(span)}: {counts}")


def _minutes(span: timedelta) -> str:
    return f"{span.total_seconds() / 60:.0f} min"
