"""Finds the running operation that may explain what a check has seen; `rules/planned_change.py` decides."""

import logging
from collections.abc import Sequence
from datetime import datetime

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import HsmctlError
from hsmctl.change.rules.operation import Operation
from hsmctl.change.running import examine_open_operations
from hsmctl.cluster.rules.planned_change import PlannedChange, find_planned_change
from hsmctl.connection import Service

_logger = logging.getLogger(__name__)


class PlannedChanges(Service):
    """Reads the journal and the locks. That can cost requests, so ask only when something needs explaining."""

    def find(self, cluster: Cluster, began: datetime) -> PlannedChange | None:
        """Return the change of HSMs that was running during a check which began then; None if none is known."""
        return self.find_all((cluster,), began)[cluster.cluster_id]

    def find_all(self, clusters: Sequence[Cluster], began: datetime) -> dict[str, PlannedChange | None]:
        """Return the same by cluster id, with one reading of the journal."""
        operations = self._uninterrupted_operations()
        return {
            cluster.cluster_id: find_planned_change(
                cluster, operations, began, self.connection.context_of(cluster).min_hsms
            )
            for cluster in clusters
        }

    def _uninterrupted_operations(self) -> list[Operation]:
        try:
            operations = self.connection.operations.current()
            interrupted = examine_open_operations(self.connection.operations, operations).interrupted
        except HsmctlError as error:
            _logger.info("the running operations were not read: %s", error)
            return []
        return [operation for operation in operations if operation not in interrupted]
