"""Decides which HSMs are so new that no check may fail because CloudWatch has no values for them.

DescribeClusters does not say when an HSM was created. Earlier checks and hsmctl's journal may know. CloudTrail also
knows the HSMs that others have ordered, but it is minutes late and costs a request.
"""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress

from hsmctl.base.errors import HsmctlError
from hsmctl.base.fanout import run_within
from hsmctl.cluster.io.cloudtrail import AwsCloudTrail
from hsmctl.connection import Connection
from hsmctl.sync.rules.advice.situation import Situation
from hsmctl.sync.rules.evidence.arrivals import FIRST_METRICS, recent_arrivals


def new_hsms(
    connection: Connection, situation: Situation, hsm_ids: Collection[str], deadline: float | None
) -> frozenset[str]:
    """Return those of the HSMs that are known to have been ordered, or to have joined, within `FIRST_METRICS`."""
    since = situation.now - FIRST_METRICS
    new_ids = recent_arrivals(situation.observations, hsm_ids, situation.now)
    new_ids.update(purchase.hsm_id for purchase in situation.actions.purchases if purchase.began >= since)
    if not new_ids.issuperset(hsm_ids):
        trail = connection.use(AwsCloudTrail)
        with suppress(HsmctlError):
            lookup = run_within(
                lambda: trail.operation_events("CreateHsm", since, situation.now),
                "CloudTrail",
                clock=connection.clock,
                deadline=deadline,
            )
            new_ids.update(*(event.mentions for event in lookup.events if not event.error))
    return frozenset(new_ids.intersection(hsm_ids))
