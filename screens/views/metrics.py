"""The screen that lists hsmctl's Prometheus alert rules and shows which of them would fire now.

It does not contact Prometheus. It matches each `FindingAlert` against the findings of `hsmctl status` in the shared
state (`FleetState`), from which the exported metrics are also made. An alert matches findings by topic, severity and
cause. In Prometheus a match must also last for the time `after`, which is shown here but not waited for.

`FILES` are the commands that write the files for Prometheus and Grafana.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime
from typing import ClassVar

from textual.geometry import Size

from hsmctl.base.marks import Mark
from hsmctl.base.text_format import pluralize
from hsmctl.screens.frame.base_screen import BaseScreen
from hsmctl.screens.state.commands.command import UiCommand, form_command
from hsmctl.screens.state.commands.command_list import DESCRIBE
from hsmctl.screens.state.facts.fleet_state import FleetState
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.state.verdicts.cluster_problems import unfinished_beside_clusters
from hsmctl.screens.state.words.capitals import capital
from hsmctl.screens.state.words.short_names import cluster_name
from hsmctl.screens.widgets.banner import verdict_lines
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.facts import Fact, finding_lines, section
from hsmctl.screens.widgets.glyph import Spans, TextRole, sign
from hsmctl.screens.widgets.table import Table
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
    """An alert rule, evaluated against the current findings."""

    alert: FindingAlert
    met: tuple[tuple[str, Problem], ...]
    """The findings that would fire the alert, each with the name of its cluster."""
    unknown: bool
    """Whether something that the alert is about was not read."""

    @property
    def mark(self) -> Mark:
        """Return the status symbol of the alert's row."""
        if any(finding.severity is StatusSeverity.CRITICAL for _, finding in self.met):
            return Mark.BAD
        if self.met:
            return Mark.ATTENTION
        if self.unknown:
            return Mark.UNREADABLE
        return Mark.REPORTED

    @property
    def state(self) -> str:
        """Return the text of the CONDITION column: the number of findings, "unknown" or "not met"."""
        if self.met:
            return pluralize(len(self.met), "finding")
        if self.unknown:
            return "unknown"
        return "not met"


COLUMNS: tuple[TableColumn[AlertCondition], ...] = (
    TableColumn(heading=("ALERT",), text=lambda condition: condition.alert.name, width=25),
    TableColumn(
        heading=("CONDITION",),
        text=lambda condition: condition.state,
        draw=lambda condition: (sign(condition.mark), (f" {condition.state}", TextRole.PLAIN)),
        sort_key=lambda condition: _WORST_FIRST.index(condition.mark),
        width=13,
    ),
    TableColumn(
        heading=("FIRES IF",),
        text=lambda condition: capital(condition.alert.summary),
        role=TextRole.MUTED,
        width=24,
        fills=True,
    ),
)


class MetricsScreen(BaseScreen):
    """The alerts about the clusters of one context and region."""

    commands: ClassVar[tuple[UiCommand, ...]] = (*BaseScreen.commands, *FILES)
    main_commands: ClassVar[tuple[UiCommand, ...]] = (DESCRIBE, *FILES[:3])
    has_verdict = True

    def __init__(self, session: ContextSession) -> None:
        self.alerts: Table[AlertCondition] = Table(COLUMNS, lambda condition: condition.alert.name, id="alerts")
        super().__init__(session, self.alerts)

    @property
    def data_time(self) -> datetime | None:
        """Return when the status was read."""
        return self.fleet.status_read_at

    @property
    def selected_id(self) -> str | None:
        """Return the name of the selected alert."""
        return self.alerts.current.alert.name if self.alerts.current else None

    def show(self) -> None:
        """Show the alerts, worst first."""
        conditions = (_evaluate_alert(alert, self.fleet) for alert in FINDING_ALERTS)
        self.alerts.show(sorted(conditions, key=lambda condition: _WORST_FIRST.index(condition.mark)))
        self.list_panel.entitle("Alerts for Prometheus")
        self.verdict.draw(self._verdict)
        self.detail.update()

    def _verdict(self, room: Size) -> list[Spans]:
        alerts = self.alerts.rows.items
        firing_count = sum(bool(condition.met) for condition in alerts)
        unknown_count = sum(condition.unknown and not condition.met for condition in alerts)
        if firing_count:
            says = f"The conditions of {firing_count} of {pluralize(len(alerts), 'alert')} are met"
            return verdict_lines(alerts[0].mark, "would fire", says, room.width)
        if unknown_count:
            return verdict_lines(
                Mark.UNREADABLE, "unknown", f"{pluralize(unknown_count, 'alert')} cannot be judged", room.width
            )
        return verdict_lines(
            Mark.REPORTED, "quiet", f"None of {pluralize(len(alerts), 'alert')} would fire", room.width
        )

    def _detail(self, room: Size) -> list[Spans]:
        condition = self.alerts.current
        width = room.width
        if condition is None:
            return []
        blocks = (finding_lines(condition.mark, name, capital(finding.says), width) for name, finding in condition.met)
        return [*(line for block in blocks for line in block), *section("Alert", _facts(condition.alert), width)]


def _evaluate_alert(alert: FindingAlert, fleet: FleetState) -> AlertCondition:
    """Match an alert against the findings of all clusters, and against unfinished work.

    Unfinished work means interrupted operations and the leftovers of restore tests. It is added only where no cluster's
    status already reports it.
    """
    findings = [
        (cluster_name(status.cluster), finding) for status in fleet.statuses.values() for finding in status.findings
    ]
    findings += [(problem.location or "operation", problem) for problem in unfinished_beside_clusters(fleet)]
    unread = fleet.clusters is None or any(cluster.cluster_id not in fleet.statuses for cluster in fleet.clusters)
    unknown = any(
        finding.topic in alert.topics and finding.severity is StatusSeverity.UNKNOWN for _, finding in findings
    )
    met = tuple((name, finding) for name, finding in findings if alert.matches(finding))
    return AlertCondition(alert, met, unread or unknown or bool(fleet.error or fleet.status_error))


def _facts(alert: FindingAlert) -> Iterator[Fact]:
    yield "fires if", f"{alert.summary}, for {alert.after}"
    for severity in alert.severities:
        yield "query", alert.expression(severity)
    yield "runbook", "hsmctl help runbook"
