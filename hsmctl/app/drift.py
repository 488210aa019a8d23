"""Warns when a plan changes a cluster, key store or KMS key that another tool manages."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace
from datetime import datetime, timedelta
from functools import partial

from hsmctl.base.errors import HsmctlError
from hsmctl.base.fanout import within
from hsmctl.base.time_limit import deadline_for_extras
from hsmctl.change.rules.plan import Plan
from hsmctl.cluster.rules.drift import (
    HSMCTL,
    ManagingTool,
    changes_cluster,
    cluster_drift,
    managed_warning,
    reconciliation,
    tagged_tool,
    tool_in,
)
from hsmctl.connection import Service
from hsmctl.kms.io.keys import AwsKmsKeys
from hsmctl.kms.rules.actions import KmsAction
from hsmctl.status.io.cloudtrail import AwsCloudTrail, CloudTrailEvents
from hsmctl.status.timeline import HISTORY

_AROUND = timedelta(minutes=15)
_OF_KEYS = (KmsAction.ENABLE_KMS_KEY, KmsAction.DISABLE_KMS_KEY, KmsAction.DELETE_KMS_KEY, KmsAction.UNDELETE_KMS_KEY)
_OF_STORES = (KmsAction.MOVE_STORE, KmsAction.GIVE_PASSWORD, KmsAction.DELETE_STORE)


class Drift(Service):
    """Finds the managing tool: by the context, else by tags, else by the creating call in CloudTrail."""

    def read_ahead(self) -> None:
        """Start the read of CloudTrail that a plan about a cluster needs."""
        if not self.context.managed_by:
            self.account.ahead(("calls", "CreateCluster"), partial(self._calls, "CreateCluster"))

    def add_drift_warnings(self, plan: Plan) -> Plan:
        """The plan with warnings of drift, or with one that the managing tool is unknown."""
        if not changes_cluster(plan) and not any(step.action in (*_OF_KEYS, *_OF_STORES) for step in plan.steps):
            return plan
        deadline = deadline_for_extras(self.clock)
        try:
            more = within(lambda: tuple(self._warnings(plan)), "CloudTrail", clock=self.clock, deadline=deadline)
        except HsmctlError as error:
            more = (f"could not check whether another tool manages {plan.target}: {error}",)
        return replace(plan, warnings=(*plan.warnings, *more))

    def _warnings(self, plan: Plan) -> Iterator[str]:
        if changes_cluster(plan) and (tool := _other(self._of_cluster(plan.target))):
            yield from cluster_drift(plan, tool)
        readers: dict[str, Callable[[str], ManagingTool | None]] = {
            **{step.inputs["kms_key_id"]: self._of_key for step in plan.steps if step.action in _OF_KEYS},
            **{step.inputs["store_id"]: self._of_store for step in plan.steps if step.action in _OF_STORES},
        }
        for name, read in readers.items():
            if tool := _other(read(name)):
                yield from (managed_warning(name.rpartition("/")[2], tool), reconciliation(tool))

    def _of_cluster(self, cluster_id: str) -> ManagingTool | None:
        if named := self.context.managed_by:
            return ManagingTool(tool_in(named) or named, "managed_by in the context")
        cluster = self.account.cluster(cluster_id)
        return tagged_tool(cluster.tags) or self._creator("CreateCluster", cluster_id, cluster.created)

    def _of_store(self, store_id: str) -> ManagingTool | None:
        return self._creator("CreateCustomKeyStore", store_id, None)

    def _of_key(self, arn: str) -> ManagingTool | None:
        keys = self.use(AwsKmsKeys)
        key = keys.describe(arn)
        created = key.created if key else None
        try:
            tags = keys.tags(arn)
        except HsmctlError:  # a key policy can hide the tags; CloudTrail may still know
            if creator := self._creator("CreateKey", arn, created):
                return creator
            raise
        return tagged_tool(tags) or self._creator("CreateKey", arn, created)

    def _creator(self, operation: str, name: str, created: datetime | None) -> ManagingTool | None:
        """The tool that made the creating call. Other services have calls of the same name, which can be many."""
        calls = self.account.once(("calls", operation), partial(self._calls, operation))
        events = list(calls.events)
        if calls.cut and created:
            events += self.use(AwsCloudTrail).of_operation(operation, created - _AROUND, created + _AROUND).events
        for event in events:
            if name in event.mentions and (tool := tool_in(f"{event.agent} {event.invoked_by}")):
                return ManagingTool(tool, f"it called {operation}")
        return None

    def _calls(self, operation: str) -> CloudTrailEvents:
        now = self.clock.now()
        return self.use(AwsCloudTrail).of_operation(operation, now - HISTORY, now)


def _other(tool: ManagingTool | None) -> ManagingTool | None:
    return None if tool is None or tool.name == HSMCTL else tool
