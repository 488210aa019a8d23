"""The preview of the selected cluster on the fleet screen: HSMs by zone, clients, backups and capacity.

It reuses the panels of the cluster's overview screen. `FleetScreen` mounts `SelectedCluster.rows` and calls `show`
whenever the cursor or the data changes.
"""

from datetime import datetime

from textual.geometry import Size

from hsmctl.aws.cluster import Cluster
from hsmctl.screens.state.content.hsm_figures import figures_by_zone, last_hour
from hsmctl.screens.state.facts.fleet_state import FleetState
from hsmctl.screens.views.overview.panels import (
    NOT_READ,
    ClientSummary,
    backup_lines,
    capacity_lines,
    client_columns,
    client_rows,
    no_client_lines,
)
from hsmctl.screens.views.overview.zone_cards import ZoneCards
from hsmctl.screens.widgets.detail import Detail
from hsmctl.screens.widgets.panel import LastRow, Panel
from hsmctl.screens.widgets.table import Table

_MIN_WIDTH_FOR_COUNTS = 100
"""Width from which the capacity is shown in counts."""


class _UnfocusableZones(ZoneCards):
    def allow_focus(self) -> bool:
        return False


class SelectedCluster:
    """Two rows of panels. They cannot take the focus, because the fleet screen's keys act on clusters."""

    def __init__(self) -> None:
        self._zones = _UnfocusableZones()
        self._clients: Table[ClientSummary] = Table((), lambda client: client.name, id="clients")
        self._clients.can_focus = False
        self._backups = Detail()
        self._capacity = Detail(id="capacity")
        panels = Panel("Clients", self._clients), Panel("Backups", self._backups), Panel("Capacity", self._capacity)
        self.rows = self._zones, LastRow(*panels, id="summary", classes="row")
        self.hide()

    def hide(self) -> None:
        """Hide both rows."""
        for row in self.rows:
            row.display = False

    def show(self, cluster: Cluster, fleet: FleetState, now: datetime, room: Size) -> None:
        """Fill the panels with a cluster.

        If the cluster has no status because reading it failed, the clients and backups say so instead of looking empty.

        Args:
            room: The size available to the cards of its Availability Zones.
        """
        for row in self.rows:
            row.display = True
        status = fleet.statuses.get(cluster.cluster_id)
        known_problems = fleet.known_problems(cluster)
        self._zones.show(figures_by_zone(cluster, fleet), last_hour(cluster, fleet), room)
        clients = client_rows(status, known_problems)
        self._clients.show(clients, client_columns(clients))
        if status is None and fleet.status_error:
            self._clients.set_empty_text(NOT_READ)
            self._backups.show(NOT_READ)
        else:
            self._clients.set_empty_text(no_client_lines(status))
            self._backups.draw(lambda size: backup_lines(status, known_problems, now, size))
        self._capacity.draw(
            lambda size: capacity_lines(cluster, status, size.width, roomy=room.width >= _MIN_WIDTH_FOR_COUNTS)
        )
