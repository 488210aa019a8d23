"""Warns when a plan changes a cluster, key store or KMS key that another tool, such as Terraform, manages.

Such a change causes drift, which the other tool may undo.
"""

from collections.abc import Callable, Iterator
from dataclasses import replace
from datetime import datetime, timedelta
from functools import partial

from hsmctl.base.errors import HsmctlError
from hsmctl.base.fanout import run_within
from hsmctl.base.time_limit import deadline_for_extras
from hsmctl.change.rules.plan import Plan
from hsmctl.cluster.io.cloudtrail import AwsCloudTrail, CloudTrailEvents
from hsmctl.cluster.rules.drift import (
    HSMCTL,
    ManagingTool,
    changes_cluster,
    cluster_drift,
    managed_warning,
    reconciliation_advice,
    tagged_tool,
    tool_named_in,
)
from hsmctl.connection import Service
from hsmctl.kms.io.keys import AwsKmsKeys
from hsmctl.kms.rules.actions import KmsAction
from hsmctl.kms.rules.key import KmsKeyInputs
from hsmctl.kms.rules.store import StoreInputs
from hsmctl.status.timeline import HISTORY

_CREATION_MARGIN = timedelta(minutes=15)
_KMS_KEY_ACTIONS = (
    KmsAction.ENABLE_KMS_KEY,
    KmsAction.DISABLE_KMS_KEY,
    KmsAction.DELETE_KMS_KEY,
    KmsAction.UNDELETE_KMS_KEY,
)
_KEY_STORE_ACTIONS = (KmsAction.MOVE_STORE, KmsAction.GIVE_PASSWORD, KmsAction.DELETE_STORE)


class Drift(Service):
    """Finds the tool that manages a resource: from the context, else from tags, else from CloudTrail."""

    def read_ahead(self) -> None:
        """Start reading CloudTrail's CreateCluster events in the background, unless the context names the tool."""
        if not self.context.managed_by:
            self.account.prefetch(("calls", "CreateCluster"), partial(self._read_events, "CreateCluster"))

    def add_drift_warnings(self, plan: Plan) -> Plan:
        """Return the plan with warnings of drift, or with a warning that the check failed.

        Only plans are checked that change a KMS key, a key store, or a property of a cluster that such tools track.
        Users, keys in the HSMs, backups and the initialization do not count.
        """
        if not changes_cluster(plan) and not any(
            step.action in (*_KMS_KEY_ACTIONS, *_KEY_STORE_ACTIONS) for step in plan.steps
        ):
            return plan
        deadline = deadline_for_extras(self.clock)
        try:
            drift_warnings = run_within(
                lambda: tuple(self._warnings(plan)), "CloudTrail", clock=self.clock, deadline=deadline
            )
        except HsmctlError as error:
            drift_warnings = (f"could not check whether another tool manages {plan.target}: {error}",)
        return replace(plan, warnings=(*plan.warnings, *drift_warnings))

    def _warnings(self, plan: Plan) -> Iterator[str]:
        if changes_cluster(plan) and (tool := _unless_hsmctl(self._tool_of_cluster(plan.target))):
            yield from cluster_drift(plan, tool)
        readers: dict[str, Callable[[str], ManagingTool | None]] = {}
        for step in plan.steps:
            if step.action in _KMS_KEY_ACTIONS and (key_id := KmsKeyInputs.of(step.inputs).kms_key_id):
                readers[key_id] = self._tool_of_key
            elif step.action in _KEY_STORE_ACTIONS:
                readers[StoreInputs.of(step.inputs).store_id] = self._tool_of_store
        for name, read in readers.items():
            if tool := _unless_hsmctl(read(name)):
                yield from (managed_warning(name.rpartition("/")[2], tool), reconciliation_advice(tool))

    def _tool_of_cluster(self, cluster_id: str) -> ManagingTool | None:
        if configured_tool := self.context.managed_by:
            return ManagingTool(tool_named_in(configured_tool) or configured_tool, "managed_by in the context")
        cluster = self.account.cluster(cluster_id)
        return tagged_tool(cluster.tags) or self._creating_tool("CreateCluster", cluster_id, cluster.created)

    def _tool_of_store(self, store_id: str) -> ManagingTool | None:
        return self._creating_tool("CreateCustomKeyStore", store_id, None)

    def _tool_of_key(self, arn: str) -> ManagingTool | None:
        keys = self.use(AwsKmsKeys)
        key = keys.describe(arn)
        created = key.created if key else None
        try:
            tags = keys.tags(arn)
        except HsmctlError:  # a key policy can hide the tags; CloudTrail may still know
            if creator := self._creating_tool("CreateKey", arn, created):
                return creator
            raise
        return tagged_tool(tags) or self._creating_tool("CreateKey", arn, created)

    def _creating_tool(self, operation: str, name: str, created: datetime | None) -> ManagingTool | None:
        """Return the tool that created a resource, according to CloudTrail; None if it is unknown.

        Other services have calls of the same name, which can be so many that the list of events is cut short. The time
        around the resource's creation is then searched too.

        Args:
            operation: The API call that creates the resource, such as CreateKey.
            name: The id or ARN of the resource.
        """
        calls = self.account.read_once(("calls", operation), partial(self._read_events, operation))
        events = list(calls.events)
        if calls.cut and created:
            events += (
                self.use(AwsCloudTrail)
                .operation_events(operation, created - _CREATION_MARGIN, created + _CREATION_MARGIN)
                .events
            )
        for event in events:
            if name in event.mentions and (tool := tool_named_in(f"{event.agent} {event.invoked_by}")):
                return ManagingTool(tool, f"it called {operation}")
        return None

    def _read_events(self, operation: str) -> CloudTrailEvents:
        now = self.clock.now()
        return self.use(AwsCloudTrail).operation_events(operation, now - HISTORY, now)


def _unless_hsmctl(tool: ManagingTool | None) -> ManagingTool | None:
    """Return the tool, or None if it is hsmctl itself."""
    return None if tool is None or tool.name == HSMCTL else tool
