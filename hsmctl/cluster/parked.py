"""Tells checks how many HSMs a cluster is meant to have, and whether it is parked.

This module gathers the settings, the journal's operations and the backups; `find_parking` in `rules/parking.py`
decides.
"""

import logging
from datetime import datetime

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import HsmctlError
from hsmctl.base.settings import Context
from hsmctl.cluster.planned_changes import PlannedChanges
from hsmctl.cluster.rules.intended_size import IntendedSize
from hsmctl.cluster.rules.parking import Parking, find_parking, return_from_parking, was_left_parked
from hsmctl.connection import Service

_logger = logging.getLogger(__name__)


def intended_size(context: Context) -> IntendedSize:
    """Return the settings `min_hsms` and `min_azs` of a context that was resolved for one cluster."""
    return IntendedSize(context.min_hsms, context.min_azs)


class ParkedClusters(Service):
    """Reads the settings, the journal and the backups of clusters without HSMs."""

    def returned_at(self, cluster: Cluster) -> datetime | None:
        """Return when the cluster last came back from having no HSMs, by the journal and this machine's readings."""
        times = [self.connection.rosters.of(cluster).empty_at]
        try:
            times.append(return_from_parking(cluster.cluster_id, self.connection.operations.current()))
        except HsmctlError as error:
            _logger.warning("cannot tell whether %s was parked: %s", cluster.cluster_id, error)
        return max(filter(None, times), default=None)

    def is_meant_to_be_empty(self, cluster: Cluster) -> bool:
        """Return whether the settings or the journal say that a cluster without HSMs is parked; AWS is not asked."""
        min_hsms = self.connection.context_of(cluster).min_hsms
        if min_hsms is not None:
            return min_hsms == 0
        try:
            return was_left_parked(cluster, self.connection.operations.current())
        except HsmctlError as error:
            _logger.warning("cannot tell whether %s is parked: %s", cluster.cluster_id, error)
            return False

    def parking(self, cluster: Cluster) -> Parking | None:
        """Return the backup and the risks of a parked cluster; None unless it is known to be parked.

        The journal's operations, the changes that hsmctl has made, are read only if `min_hsms` is not set and so does
        not state the intent. For a cluster with an ACTIVE HSM, no request is made.
        """
        if cluster.active_hsms:
            return None
        size = intended_size(self.connection.context_of(cluster))
        try:
            operations = self.connection.operations.current() if size.min_hsms is None else ()
            backups = self.plane.backups(cluster.cluster_id)
        except HsmctlError as error:
            _logger.warning("cannot tell whether %s is parked: %s", cluster.cluster_id, error)
            return None
        now = self.clock.now()
        if parking := find_parking(cluster, size, operations, backups, now):
            return parking
        planned = self.use(PlannedChanges).find(cluster, now)
        if planned and planned.is_parking:  # the journal has the last backup only at the end
            return find_parking(cluster, IntendedSize(min_hsms=0), (), backups, now)
        return None
