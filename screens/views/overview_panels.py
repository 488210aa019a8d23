"""The overview's summaries of clients, backups and capacity."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime, timedelta

from hsmctl.screens.state.capitals import capital
from hsmctl.screens.state.mark_rank import rank
from hsmctl.screens.widgets.column import apart, fit_spans, wrap_spans
from hsmctl.screens.widgets.detail import Detail
from hsmctl.screens.widgets.glyph import SPACE, Span, Spans, TextRole, role, sign
from hsmctl.screens.widgets.panel import Area, Panel
from textual.geometry import Size
from textual.widgets import ProgressBar

from hsmctl.aws.cluster import BackupState, Cluster
from hsmctl.base.evidence import Failed, Ok
from hsmctl.base.marks import Mark, Tone
from hsmctl.base.text_format import age, counted
from hsmctl.cluster.rules.past_drills import PastDrill
from hsmctl.status.rules.client_findings import has_reached_all
from hsmctl.status.rules.problem import StatusTopic
from hsmctl.status.rules.status import ClusterStatus
from hsmctl.token.rules.hsm_limits import HSMS, SESSIONS, limits

_DAYS = 10
_ROOMY = 34
"""Width from which a summary has room for long texts."""
READING: list[Spans] = [(SPACE, sign(Mark.PENDING), (" reading", TextRole.MUTED))]


def _row(mark: Mark | None, name: str, value: str | Spans, width: int) -> Spans:
    its = role(mark) if mark and mark.tone is not Tone.GOOD else TextRole.PLAIN
    right = ((value, its),) if isinstance(value, str) else value
    return apart((SPACE, sign(mark) if mark else SPACE, (f" {name}", TextRole.PLAIN)), right, width)


def _words(mark: Mark | None, text: str, width: int) -> list[Spans]:
    return list(wrap_spans((SPACE, *((sign(mark), SPACE) if mark else ()), (text, TextRole.MUTED)), width))


def client_lines(status: ClusterStatus | None, room: Size) -> list[Spans]:
    """Show how each client is connected and to how many HSMs its path is allowed or was tested, worst first."""
    if status is None or status.facts is None:
        return READING
    outcome = status.facts.reach
    if isinstance(outcome, Failed):
        return _words(Mark.UNREADABLE, str(outcome.error), room.width)
    if outcome is None or not outcome.value.verdicts:
        return _words(None, "No client to check. Press 5 to add one." if status.cluster.hsms else "No HSM", room.width)
    reach = outcome.value
    marks = {name: _client_mark(status, name) for name in reach.verdicts}
    names = sorted(marks, key=lambda name: rank(marks[name]))
    margin = max(map(len, names))
    lines: list[Spans] = []
    for name in names if len(names) <= room.height else names[: room.height - 1]:
        mark = marks[name]
        through = reach.links.get(name, "") if room.width >= _ROOMY else ""
        left = SPACE, sign(mark), (f" {name:<{margin}}  ", TextRole.PLAIN), (through, TextRole.MUTED)
        word = "reached" if has_reached_all(status.facts, name) else "allowed"
        count = f"{reach.reached.get(name, 0)}/{reach.hsms} {word}"
        lines.append(apart(left, ((count, TextRole.PLAIN if mark.tone is Tone.GOOD else role(mark)),), room.width))
    more = len(names) - len(lines)
    return [*lines, *([((f"   and {more} more", TextRole.MUTED),)] if more else [])]


def _client_mark(status: ClusterStatus, client: str) -> Mark:
    return next((finding.mark for finding in status.findings if finding.client == client), Mark.REPORTED)


def backup_lines(status: ClusterStatus | None, now: datetime, room: Size) -> list[Spans]:
    """Show the newest backup, how long backups are kept, and on which days one was made."""
    if status is None or status.facts is None:
        return READING
    outcome, cluster = status.facts.backups, status.cluster
    if not isinstance(outcome, Ok):
        return _words(Mark.UNREADABLE, str(outcome.error) if outcome else "not read", room.width)
    ready = [each for each in outcome.value if each.state is BackupState.READY and each.created]
    newest = max((each.created for each in ready if each.created), default=None)
    finding = next((it for it in status.findings if it.topic is StatusTopic.BACKUP and not it.about), None)
    days = {each.created.date() for each in ready if each.created}
    last_days = [(now - timedelta(days=back)).date() for back in reversed(range(_DAYS))]
    gap = " " if room.width >= _ROOMY else ""
    marks: list[Span] = [
        (f"{gap}■", TextRole.GOOD) if day in days else (f"{gap}·", TextRole.MUTED) for day in last_days
    ]
    rows: list[tuple[Mark | None, str, str | Spans]] = [
        (finding.mark if finding else None, "Latest", f"{age(now, newest)} ago" if newest else "none"),
        _restore_test(status.facts.last_drill, now),
        (None, "Retention", counted(cluster.backup_retention_days, "day") if cluster.backup_retention_days else "?"),
        (None, f"Last {_DAYS} days" if gap else f"{_DAYS} days", tuple(marks)),
        (None, "Ready to restore", f"{len(ready):,}"),
    ]
    return [_row(*each, room.width) for each in rows]


def _restore_test(drill: PastDrill | None, now: datetime) -> tuple[Mark | None, str, str]:
    if drill is None:
        return None, "Restore test", "none"
    return Mark.REPORTED if drill.passed else Mark.BAD, "Restore test", f"{age(now, drill.at)} ago"


class Meter(Area):
    """How much of one limit is used."""

    def __init__(self, what: str) -> None:
        self.what = what
        self._label, self._figure = Detail(), Detail(classes="figure")
        self._bar = ProgressBar(1.0, show_eta=False, show_percentage=False)
        super().__init__(self._label, self._bar, self._figure, classes="meter")
        self._label.show([((f" {capital(what)}", TextRole.PLAIN),)])

    def show(self, part: float | None, most: int, mark: Mark) -> None:
        """Show this part of the limit; None if it is not known."""
        self._bar.update(progress=round(min(1.0, part or 0), 2))
        its = TextRole.PLAIN if mark.tone is Tone.GOOD else role(mark)

        def figure(room: Size) -> list[Spans]:
            if room.width < len(" 16,666 of 16,666 "):
                return [(("    ?" if part is None else f"{part:>5.0%}", its),)]
            used = "?" if part is None else f"{round(part * most):,}"
            if part and part > 1:
                return [((f" {used}", its), (f" (limit {most:,})", TextRole.MUTED))]
            return [((f"{used:>7}", its), (f" of {most:,}", TextRole.MUTED))]

        self._figure.draw(figure)


class CapacityPanel(Panel):
    """The limits of the cluster, and whether it survives the loss of a zone."""

    def __init__(self) -> None:
        self._meters, self._zones = [Meter(each) for each in ("keys", "sessions", "HSMs", "users")], Detail()
        super().__init__("Capacity", *self._meters, self._zones)

    def show(self, cluster: Cluster, status: ClusterStatus | None) -> None:
        """Show the figures of the status."""
        most = limits(cluster.hsm_type)
        found = {each.about: each for each in (status.findings if status else ()) if each.topic is StatusTopic.CAPACITY}
        for meter, limit in zip(self._meters, (most.keys, SESSIONS, HSMS, most.users), strict=True):
            finding = found.get(meter.what)
            part = len(cluster.hsms) / HSMS if meter.what == "HSMs" else finding.figure if finding else None
            meter.show(part, limit, finding.mark if finding else Mark.REPORTED)
        self._zones.draw(lambda room: [tuple(fit_spans(line, room.width)) for line in _zone_loss(cluster)])


def _zone_loss(cluster: Cluster) -> Iterator[Spans]:
    zones = [hsm.zone for hsm in cluster.active_hsms]
    if zones:
        left = len(zones) - max(map(zones.count, zones))
        yield ((f" If an AZ fails, {counted(left, 'HSM')} {'remains' if left == 1 else 'remain'}", TextRole.MUTED),)
