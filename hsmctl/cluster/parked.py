"""Tells the checks whether a cluster is parked, so that they do not ask for HSMs that it is not meant to have."""

from __future__ import annotations

import logging

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import HsmctlError
from hsmctl.cluster.rules.intended_size import IntendedSize
from hsmctl.cluster.rules.parking import Parking, find_parking
from hsmctl.connection import Service

_logger = logging.getLogger(__name__)


class ParkedClusters(Service):
    """Reads the settings, the journal and the backups of clusters without HSMs."""

    def parking(self, cluster: Cluster) -> Parking | None:
        """Return how a cluster is parked; None unless it is known to be. One with HSMs costs no request."""
        if cluster.active_hsms:
            return None
        size = IntendedSize.of(self.connection.context_of(cluster))
        try:
            operations = self.connection.operations.all() if size.min_hsms is None else ()
            backups = self.plane.backups(cluster.cluster_id)
        except HsmctlError as error:
            _logger.warning("cannot tell whether %s is parked: %s", cluster.cluster_id, error)
            return None
        return find_parking(cluster, size, operations, backups, self.clock.now())
