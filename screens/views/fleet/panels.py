"""The "All clusters" pane of the fleet screen: HSMs by zone, keys, sessions, backups and more.

The panels are plain text laid out in columns, not widgets. `FleetScreen` passes `FleetPanels.lines` to a pane, which
calls it with its size.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime
from itertools import batched
from typing import Any, NamedTuple

from textual.geometry import Size

from hsmctl.aws.cluster import BackupState, Cluster
from hsmctl.base.evidence import Failed, Ok, Outcome
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import age, pluralize, shorten
from hsmctl.cluster.rules.count_gaps import select_recent
from hsmctl.screens.state.facts.fleet_state import FleetState
from hsmctl.screens.state.facts.mark_rank import rank
from hsmctl.screens.state.verdicts.cluster_problems import hsm_marks
from hsmctl.screens.state.words.capitals import capital
from hsmctl.screens.state.words.short_names import cluster_name
from hsmctl.screens.widgets.column import merge_spans, share_room, wrap_spans
from hsmctl.screens.widgets.detail import in_columns
from hsmctl.screens.widgets.glyph import Spans, TextRole, role, sign
from hsmctl.screens.widgets.plot import gauge
from hsmctl.state.rules.certificate_list import CertificateStanding
from hsmctl.status.rules.certificate_findings import known_certificates, unread_kinds
from hsmctl.status.rules.facts import Facts
from hsmctl.status.rules.hsm_usage import HsmUsage, key_usage, session_peaks
from hsmctl.status.rules.problem import StatusTopic
from hsmctl.status.rules.status import OLDEST_BACKUP, ClusterStatus

_CERTIFICATE_MARKS = {
    CertificateStanding.VALID: Mark.REPORTED,
    CertificateStanding.EXPIRING: Mark.ATTENTION,
    CertificateStanding.EXPIRED: Mark.BAD,
}
_MIN_PANEL_WIDTH = 56
"""The minimum width of a panel, in cells."""
_MIN_ROWS = 3
"""The number of rows that each panel gets even if the pane must then scroll."""
_MAX_ROWS = 8
"""The maximum number of rows in a panel."""


class PanelRow(NamedTuple):
    """One line of a panel. Rows are sorted by mark, worst first, then by descending `urgency`."""

    mark: Mark
    cluster: Cluster
    says: str
    """The text of the row."""
    part: float | None = None
    """The filled fraction of the row's gauge, from 0 to 1; None for a row without a gauge."""
    urgency: float = 0.0


@dataclass(frozen=True, slots=True)
class FleetPanels:
    """Draws the panels for `clusters`, which are sorted worst first, from the shared state in `fleet`."""

    clusters: Sequence[Cluster]
    fleet: FleetState
    now: datetime

    def lines(self, room: Size) -> list[Spans]:
        """Lay out the panels in as many columns as fit. A panel that is cut keeps its worst rows."""
        column_count = max(1, min(3, room.width // _MIN_PANEL_WIDTH))
        width = room.width // column_count
        sources = {
            "Keys, from CloudWatch": self._key_rows,
            "Sessions, peak of 15 min": self._session_rows,
            "Capacity": self._capacity_rows,
            "Backups": self._backup_rows,
            "Certificates": self._certificate_rows,
            "Open operations": self._operation_rows,
        }
        panels = [(title, self._rows(source)) for title, source in sources.items()]
        # A band is a row of panels, which share one height.
        bands = list(batched(panels, column_count))
        lines = self._zone_lines()
        wanted_heights = [min(_MAX_ROWS, max(len(rows) for _, rows in band)) for band in bands]
        heights = share_room([_MIN_ROWS] * len(bands), wanted_heights, room.height - len(lines) - 2 * len(bands))
        for band, height in zip(bands, heights, strict=True):
            lines += [(), *in_columns([self._panel_lines(*panel, Size(width, height)) for panel in band], width)]
        return lines

    def _zone_lines(self) -> list[Spans]:
        """Return a heading and a line for each AZ, with a health symbol for each of its HSMs."""
        count = pluralize(sum(len(cluster.hsms) for cluster in self.clusters), "HSM")
        head = (
            (" HSMs by zone", TextRole.HEADING),
            (f"   {count} in {pluralize(len(self.clusters), 'cluster')}", TextRole.MUTED),
        )
        marks: dict[str, list[Mark]] = {}
        for cluster in self.clusters:
            for hsm, mark in zip(cluster.hsms, hsm_marks(cluster, self.fleet).values(), strict=True):
                marks.setdefault(hsm.zone, []).append(mark)
        width = max(map(len, marks), default=0)
        zones = (
            (f" {zone:<{width}} {len(zone_marks):>4} ", sorted(zone_marks, key=rank))
            for zone, zone_marks in sorted(marks.items())
        )
        return [
            head,
            *(tuple(merge_spans(((name, TextRole.MUTED), *map(sign, zone_marks)))) for name, zone_marks in zones),
        ]

    def _rows(self, source: Callable[[ClusterStatus, Facts], Iterable[PanelRow]]) -> list[PanelRow]:
        """Return one panel's rows for all clusters, worst first. `source` yields the rows of one cluster."""
        rows: list[PanelRow] = []
        for cluster in self.clusters:
            status = self.fleet.statuses.get(cluster.cluster_id)
            if status and status.facts:
                rows += source(status, status.facts)
            else:
                rows.append(PanelRow(Mark.UNPROVEN, cluster, "not read yet"))
        return sorted(rows, key=_sort_key)

    def _panel_lines(self, title: str, rows: Sequence[PanelRow], room: Size) -> list[Spans]:
        visible_rows = rows[: room.height]
        if len(visible_rows) < len(rows):
            title_note = f"   first {len(visible_rows)} of {len(rows)}"
        elif rows:
            title_note = ""
        else:
            title_note = "   none"
        lines: list[Spans] = [((f" {title}", TextRole.HEADING), (title_note, TextRole.MUTED))]
        if len(self.clusters) > 1:
            names = [shorten(cluster_name(row.cluster), len(row.cluster.cluster_id)) + " " for row in visible_rows]
        else:
            names = [""] * len(visible_rows)
        margin = max(map(len, names), default=0)
        width = max((len(row.says) for row in visible_rows if row.part is not None), default=0) + 1
        for name, row in zip(names, visible_rows, strict=True):
            bar: Iterable[tuple[str, TextRole]] = ()
            if row.part is not None:
                bar = gauge(row.part, room.width - margin - width - 6, role(row.mark))
            lead = (" ", TextRole.PLAIN), sign(row.mark), (f" {name:<{margin}}", TextRole.STRONG)
            if row.part is None:
                lines += wrap_spans((*lead, (capital(row.says), TextRole.PLAIN)), room.width - 1)
            else:
                lines.append((*lead, (capital(row.says).ljust(width), TextRole.PLAIN), *bar))
        return lines

    def _key_rows(self, status: ClusterStatus, facts: Facts) -> Iterator[PanelRow]:
        yield from _error_rows(status, facts.coverage)
        if isinstance(facts.coverage, Ok):
            yield from self._usage_rows(status.cluster, key_usage(status.cluster, facts.coverage.value.evidence))

    def _session_rows(self, status: ClusterStatus, facts: Facts) -> Iterator[PanelRow]:
        yield from _error_rows(status, facts.sessions)
        if isinstance(facts.sessions, Ok):
            peaks = session_peaks(status.cluster, select_recent(facts.sessions.value, facts.at))
            yield from self._usage_rows(status.cluster, peaks)

    def _usage_rows(self, cluster: Cluster, usages: Sequence[HsmUsage]) -> list[PanelRow]:
        """Return a row for each HSM; with several clusters, only for the worst of each."""
        rows = []
        for usage in usages:
            if usage.count is None:
                rows.append(PanelRow(usage.severity.mark, cluster, f"{usage.hsm_id} no recent value"))
            else:
                part = usage.count / usage.limit
                rows.append(PanelRow(usage.severity.mark, cluster, f"{usage.hsm_id} {usage.count:>6,}", part, part))
        if len(self.clusters) == 1:
            return rows
        return sorted(rows, key=_sort_key)[:1]

    def _capacity_rows(self, status: ClusterStatus, _: Facts) -> Iterator[PanelRow]:
        """Yield a row for each limit of a cluster. A finding's `measurement.value` is the used fraction."""
        for finding in status.findings:
            if finding.topic is StatusTopic.CAPACITY:
                says = finding.measurement.usage or finding.says
                yield PanelRow(
                    finding.mark, status.cluster, says, finding.measurement.value, finding.measurement.value or 0
                )

    def _backup_rows(self, status: ClusterStatus, facts: Facts) -> Iterator[PanelRow]:
        """Yield the age of the newest backup. If there is only one cluster, also yield each READY backup.

        The gauge is full when that age reaches `OLDEST_BACKUP`, the most that is expected between two backups.
        """
        if finding := status.worst_finding(StatusTopic.BACKUP):
            if finding.measurement.timestamp:
                part = (self.now - finding.measurement.timestamp) / OLDEST_BACKUP
                yield PanelRow(
                    finding.mark,
                    status.cluster,
                    f"newest {age(self.now, finding.measurement.timestamp):>6} old",
                    part,
                    part,
                )
            else:
                yield PanelRow(finding.mark, status.cluster, finding.says)
        if not isinstance(facts.backups, Ok) or len(self.clusters) != 1:
            return
        for backup in facts.backups.value:
            if backup.state is BackupState.READY:
                yield PanelRow(
                    Mark.REPORTED, status.cluster, f"{backup.backup_id} {age(self.now, backup.created):>6} old"
                )

    def _certificate_rows(self, status: ClusterStatus, facts: Facts) -> Iterator[PanelRow]:
        """Yield the expiry of each certificate, and the kinds of certificate that were never read.

        A certificate that was superseded or dismissed is not `is_in_use`, and is left out.
        """
        yield from _error_rows(status, facts.expiries)
        for certificate in known_certificates(facts):
            if certificate.is_in_use:
                days = (certificate.expires - self.now).days
                time_left = "expired" if days < 0 else f"in {days:,} d"
                says = f"{certificate.expires:%Y-%m-%d} {time_left:>11}  {certificate.about}"
                yield PanelRow(_CERTIFICATE_MARKS[certificate.standing], status.cluster, says, urgency=-days)
        if kinds := unread_kinds(facts):
            yield PanelRow(Mark.UNPROVEN, status.cluster, f"never read: {', '.join(kinds)}")

    def _operation_rows(self, status: ClusterStatus, _: Facts) -> Iterator[PanelRow]:
        for run in self.fleet.runs:
            if run.running and run.plan.cluster_id == status.cluster.cluster_id:
                yield PanelRow(Mark.PENDING, status.cluster, run.plan.title)
        for problem in status.problems:
            if problem.topic is StatusTopic.OPERATION:
                yield PanelRow(problem.mark, status.cluster, problem.says)


def _sort_key(row: PanelRow) -> tuple[int, float]:
    return rank(row.mark), -row.urgency


def _error_rows(status: ClusterStatus, outcome: Outcome[Any] | None) -> Iterator[PanelRow]:
    """Yield a row with the error if the read failed."""
    if isinstance(outcome, Failed):
        yield PanelRow(Mark.UNREADABLE, status.cluster, f"UNKNOWN: {outcome.error}")
