"""Finds out which HSMs have only just joined their cluster.

A new HSM has no CloudWatch metrics for some minutes, which `status` should show as pending and not as an alarm.
DescribeClusters does not say when an HSM was created. So this looks for a recent CreateHsm in hsmctl's journal, and
then in CloudTrail, which also has HSMs that others created, but is minutes late.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

from hsmctl.base.errors import HsmctlError
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.connection import Connection
from hsmctl.status.io.cloudtrail import AwsCloudTrail
from hsmctl.sync.rules.situation import FIRST_METRICS


def new_hsms(connection: Connection, hsm_ids: frozenset[str]) -> frozenset[str]:
    """Return those of the HSMs that were requested in the last 30 minutes (`FIRST_METRICS`).

    A source that cannot be read is skipped.
    """
    new_ids: set[str] = set()
    for read in (_ids_in_journal, _ids_in_cloudtrail):
        if not hsm_ids <= new_ids:
            with suppress(HsmctlError):
                new_ids.update(read(connection))
    return hsm_ids & new_ids


def _ids_in_journal(connection: Connection) -> Iterator[str]:
    """Yield the results (`found`) of the steps that created an HSM in recent operations; they include its id."""
    since = connection.clock.now() - FIRST_METRICS
    for operation in connection.operations.current():
        if operation.started_at and operation.started_at >= since:
            for record in operation.steps:
                if record.step.action == ClusterAction.CREATE_HSM:
                    yield from record.found.values()


def _ids_in_cloudtrail(connection: Connection) -> Iterator[str]:
    """Yield the resource ids that recent successful CreateHsm calls mention."""
    now = connection.clock.now()
    for event in connection.use(AwsCloudTrail).operation_events("CreateHsm", now - FIRST_METRICS, now).events:
        if not event.error:
            yield from event.mentions
