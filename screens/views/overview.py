"""The overview: a row for each cluster, and panels about all that the filter leaves."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from functools import partial
from typing import ClassVar

from hsmctl.screens.state.background_threads import call
from hsmctl.screens.state.cluster_problems import hsm_mark
from hsmctl.screens.state.command import UiCommand
from hsmctl.screens.state.command_list import ATTENTION, FILTER, HSM, OPEN
from hsmctl.screens.state.fleet_state import FleetState
from hsmctl.screens.state.hsm_series import USUAL_SPAN, HsmHistory, read_history
from hsmctl.screens.state.session_group import SessionGroup
from hsmctl.screens.state.short_names import cluster_name, zone_names
from hsmctl.screens.views.base_screen import Description
from hsmctl.screens.views.fleet_empty import ASKING, UNKNOWN, no_cluster_lines
from hsmctl.screens.views.fleet_table import cluster_columns, topic_column, worst_first
from hsmctl.screens.views.hsm_details import history_plots
from hsmctl.screens.views.overall_screen import OverallScreen
from hsmctl.screens.views.overview_panels import Overview
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.detail import fact_lines
from hsmctl.screens.widgets.facts import cluster_facts, cluster_title, problem_lines
from hsmctl.screens.widgets.glyph import Span, Spans, TextRole, rank, sign
from hsmctl.screens.widgets.legend import with_legend
from hsmctl.screens.widgets.table import Table
from textual import work
from textual.app import ComposeResult
from textual.geometry import Size

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import HsmctlError
from hsmctl.status.rules.finding import StatusTopic


class OverviewScreen(OverallScreen):
    """All clusters on one screen."""

    main_commands: ClassVar[tuple[UiCommand, ...]] = (OPEN, HSM, ATTENTION, FILTER)

    def __init__(self, sessions: SessionGroup) -> None:
        self.clusters: Table[Cluster] = Table(_columns(sessions), lambda it: it.cluster_id, id="overview", empty=ASKING)
        self._plotted: tuple[Cluster, HsmHistory | HsmctlError] | None = None
        self._panels: tuple[Sequence[Cluster], Size, list[Spans]] | None = None
        """The panels and what they were made for, so that moving the cursor does not make them again."""
        super().__init__(sessions, ("fleet", "overview"), self.clusters)

    @property
    def cluster(self) -> Cluster | None:
        """The selected cluster."""
        return self.clusters.current

    @property
    def selected_id(self) -> str | None:
        """The id of the selected cluster."""
        return self.cluster.cluster_id if self.cluster else None

    @property
    def data_time(self) -> datetime | None:
        """When the figures were read."""
        return self.fleet.status_read_at

    def body(self) -> ComposeResult:
        """Clusters and panels."""
        yield self.clusters
        yield self.detail

    def show(self) -> None:
        """Show the clusters, worst first."""
        fleet = self.fleet
        if fleet.answered:
            self.clusters.set_empty_text(UNKNOWN if fleet.clusters is None else no_cluster_lines(self.session))
            self.clusters.show(worst_first(fleet.clusters or (), fleet))
        if self._plotted is None and not self.busy:
            self.reload()

    def reload(self) -> None:
        """Read the metrics of the selected cluster."""
        if self.cluster and self.cluster.hsms:
            self._read_history(self.cluster)

    def action_refresh(self) -> None:
        """Read everything again, and plot the selected cluster."""
        super().action_refresh()
        self.reload()

    @work(group="history", exclusive=True)
    async def _read_history(self, cluster: Cluster) -> None:
        connection, hsms = self.session.connection, [hsm.hsm_id for hsm in cluster.hsms]
        try:
            self._plotted = (
                cluster,
                await call(partial(read_history, connection, cluster, hsms, connection.clock.now() - USUAL_SPAN)),
            )
        except HsmctlError as error:
            self._plotted = cluster, error
        self._panels = None
        self.detail.update()

    def _plots(self, room: Size) -> list[Spans]:
        if self._plotted is None or room.height < 8:
            return []
        cluster, history = self._plotted
        says = f"   {cluster_name(cluster)}, highest value of its HSMs"
        return [(), ((" LAST HOUR", TextRole.STRONG), (says, TextRole.MUTED)), *history_plots(history, room - (0, 2))]

    def describe(self, width: int) -> Description | None:
        """The facts of the selected cluster."""
        return (cluster_title(self.cluster), fact_lines(cluster_facts(self.cluster), width)) if self.cluster else None

    def action_open(self) -> None:
        """Open the selected cluster."""
        self.action_go("cluster")

    def _detail(self, room: Size) -> list[Spans]:
        shown = self.clusters.rows.shown
        if self._panels is None or self._panels[0] is not shown or self._panels[1] != room:
            lines = Overview(shown, self.fleet, self.session.connection.clock.now()).lines(room) if shown else []
            ids = {cluster.cluster_id for cluster in shown}
            found = [each for each in self._sessions.problems if not each.cluster or each.cluster.cluster_id in ids]
            more = [(), ((" ATTENTION", TextRole.STRONG),), *problem_lines(found[: room.height], room.width)]
            lines += more if found and len(lines) + len(more) <= room.height else []
            lines += self._plots(room - (0, len(lines) + 2))
            self._panels = shown, room, with_legend(lines, room.width, room.height)
        return self._panels[2]


def _columns(sessions: SessionGroup) -> Sequence[TableColumn[Cluster]]:
    of_fleet = {column.name: column for column in cluster_columns(sessions)}
    zones: TableColumn[Cluster] = TableColumn(
        heading=("ZONES",),
        text=lambda cluster: " ".join(sorted({hsm.zone for hsm in cluster.hsms})),
        draw=lambda cluster: _zone_spans(cluster, sessions.fleet),
        width=13,
        grows=True,
    )
    return (
        *(of_fleet[name] for name in ("CLUSTER", "CONTEXT", "REGION", "HSMS") if name in of_fleet),
        zones,
        of_fleet["SYNC"],
        topic_column(sessions, "BACKUP", StatusTopic.BACKUP, 8),
        topic_column(sessions, "CERTIFICATE", StatusTopic.CERTIFICATE, 17)._replace(from_width=110),
        *(of_fleet[name]._replace(from_width=150) for name in ("USERS", "KMS", "REACH")),
        of_fleet["WHY"],
    )


def _zone_spans(cluster: Cluster, fleet: FleetState) -> Spans:
    """Show each zone of a cluster with a symbol for each of its HSMs."""
    spans: list[Span] = []
    for zone, name in zone_names({*cluster.subnets, *(hsm.zone for hsm in cluster.hsms)}).items():
        marks = sorted((hsm_mark(hsm, cluster, fleet) for hsm in cluster.hsms if hsm.zone == zone), key=rank)
        spans += [(f"{'  ' if spans else ''}{name} {'' if marks else '–'}", TextRole.MUTED), *map(sign, marks)]
    return tuple(spans)
