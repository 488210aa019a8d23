"""The alerts that hsmctl ships for Prometheus, with the findings that meet their conditions now."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime
from typing import ClassVar

from hsmctl.screens.state.capitals import capital
from hsmctl.screens.state.cluster_problems import unfinished_beside_clusters
from hsmctl.screens.state.command import UiCommand, form_command
from hsmctl.screens.state.command_list import DESCRIBE
from hsmctl.screens.state.context_session import ContextSession
from hsmctl.screens.state.fleet_state import FleetState
from hsmctl.screens.state.short_names import cluster_name
from hsmctl.screens.views.base_screen import BaseScreen
from hsmctl.screens.widgets.banner import verdict_lines
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.facts import Fact, finding_lines, section
from hsmctl.screens.widgets.glyph import Spans, TextRole, sign
from hsmctl.screens.widgets.table import Table
from textual.geometry import Size

from hsmctl.base.marks import Mark
from hsmctl.base.text_format import counted
from hsmctl.status.rules.alerts import FINDING_ALERTS, FindingAlert
from hsmctl.status.rules.problem import Problem, StatusSeverity

FILES = tuple(
    form_command(name, f"show or save {what}", "metrics", name, changes=False)
    for name, what in (
        ("rules", "the alert rules for Prometheus"),
        ("targets", "the target list for Prometheus"),
        ("dashboard", "the dashboard for Grafana"),
        ("container", "the container file of an exporter"),
    )
)
_WORST_FIRST = (Mark.BAD, Mark.ATTENTION, Mark.UNREADABLE, Mark.REPORTED)


@dataclass(frozen=True, slots=True)
class AlertCondition:
    """An alert and the findings that meet its condition, each with the name of its cluster."""

    alert: FindingAlert
    met: tuple[tuple[str, Problem], ...]
    unknown: bool
    """Whether something that the alert is about was not read."""

    @property
    def mark(self) -> Mark:
        """Its symbol."""
        if any(finding.severity is StatusSeverity.CRITICAL for _, finding in self.met):
            return Mark.BAD
        return Mark.ATTENTION if self.met else Mark.UNREADABLE if self.unknown else Mark.REPORTED

    @property
    def state(self) -> str:
        """Whether the condition is met."""
        return counted(len(self.met), "finding") if self.met else "unknown" if self.unknown else "not met"


COLUMNS: tuple[TableColumn[AlertCondition], ...] = (
    TableColumn(heading=("ALERT",), text=lambda each: each.alert.name, width=25),
    TableColumn(
        heading=("CONDITION",),
        text=lambda each: each.state,
        draw=lambda each: (sign(each.mark), (f" {each.state}", TextRole.PLAIN)),
        sort_key=lambda each: _WORST_FIRST.index(each.mark),
        width=13,
    ),
    TableColumn(
        heading=("FIRES IF",), text=lambda each: capital(each.alert.summary), role=TextRole.MUTED, width=24, fills=True
    ),
)


class MetricsScreen(BaseScreen):
    """The alerts about the clusters of one context and region."""

    commands: ClassVar[tuple[UiCommand, ...]] = (*BaseScreen.commands, *FILES)
    main_commands: ClassVar[tuple[UiCommand, ...]] = (DESCRIBE, *FILES[:3])
    has_verdict = True

    def __init__(self, session: ContextSession) -> None:
        self.alerts: Table[AlertCondition] = Table(COLUMNS, lambda each: each.alert.name, id="alerts")
        super().__init__(session, self.alerts)

    @property
    def data_time(self) -> datetime | None:
        """When the status was read."""
        return self.fleet.status_read_at

    @property
    def selected_id(self) -> str | None:
        """The name of the selected alert."""
        return self.alerts.current.alert.name if self.alerts.current else None

    def show(self) -> None:
        """Show the alerts, worst first."""
        found = (_condition(alert, self.fleet) for alert in FINDING_ALERTS)
        self.alerts.show(sorted(found, key=lambda each: _WORST_FIRST.index(each.mark)))
        self.list_panel.entitle("Alerts for Prometheus")
        self.verdict.draw(self._verdict)
        self.detail.update()

    def _verdict(self, room: Size) -> list[Spans]:
        alerts = self.alerts.rows.items
        met, unknown = sum(bool(each.met) for each in alerts), sum(each.unknown and not each.met for each in alerts)
        if met:
            says = f"The conditions of {met} of {counted(len(alerts), 'alert')} are met"
            return verdict_lines(alerts[0].mark, "would fire", says, room.width)
        if unknown:
            return verdict_lines(
                Mark.UNREADABLE, "unknown", f"{counted(unknown, 'alert')} cannot be judged", room.width
            )
        return verdict_lines(Mark.REPORTED, "quiet", f"None of {counted(len(alerts), 'alert')} would fire", room.width)

    def _detail(self, room: Size) -> list[Spans]:
        found, width = self.alerts.current, room.width
        if found is None:
            return []
        now = (finding_lines(found.mark, name, capital(finding.says), width) for name, finding in found.met)
        return [*(line for block in now for line in block), *section("Alert", _facts(found.alert), width)]


def _condition(alert: FindingAlert, fleet: FleetState) -> AlertCondition:
    found = [(cluster_name(each.cluster), finding) for each in fleet.statuses.values() for finding in each.findings]
    found += [(problem.where or "operation", problem) for problem in unfinished_beside_clusters(fleet)]
    unread = fleet.clusters is None or any(each.cluster_id not in fleet.statuses for each in fleet.clusters)
    unknown = any(each.topic in alert.topics and each.severity is StatusSeverity.UNKNOWN for _, each in found)
    met = tuple((name, finding) for name, finding in found if alert.matches(finding))
    return AlertCondition(alert, met, unread or unknown or bool(fleet.error or fleet.status_error))


def _facts(alert: FindingAlert) -> Iterator[Fact]:
    yield "fires if", f"{alert.summary}, for {alert.after}"
    for severity in alert.severities:
        yield "query", alert.expression(severity)
    yield "runbook", "hsmctl help runbook"
