"""Draw one HSM: what is wrong with it, its plots, and the clients that reach it."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime

from hsmctl.screens.state.cluster_problems import problems_of_hsm
from hsmctl.screens.state.fleet_state import FleetState
from hsmctl.screens.state.hsm_series import HsmHistory, HsmSeries
from hsmctl.screens.state.reachability import Reachability
from hsmctl.screens.widgets.detail import fact_lines, in_columns, note_lines
from hsmctl.screens.widgets.facts import hsm_facts, problem_lines
from hsmctl.screens.widgets.glyph import Span, Spans, TextRole, rank, sign
from hsmctl.screens.widgets.plot import bar_lines, over_time, plot_lines
from textual.geometry import Size

from hsmctl.aws.cluster import Cluster, Hsm
from hsmctl.base.errors import HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import age

_IN_A_ROW = 3
_NAME, _VALUE = 15, 20
"""Widths of the texts beside a plot of one line."""


def hsm_description(cluster: Cluster, hsm: Hsm, fleet: FleetState, width: int) -> list[Spans]:
    """Show what is wrong with an HSM and what to do, then AWS's description."""
    wrong = problem_lines(problems_of_hsm(cluster, hsm.hsm_id, fleet), width)
    return [*wrong, *([()] if wrong else []), *fact_lines(hsm_facts(hsm), width)]


def history_plots(history: HsmHistory | HsmctlError, room: Size) -> list[Spans]:
    """Draw the measures side by side, or a line for each if there is little room."""
    if isinstance(history, HsmctlError):
        return note_lines(sign(Mark.UNREADABLE), f"the metrics are UNKNOWN: {history}", room.width)
    if room.width < 100 or room.height < 12:
        return [_line(series, history, room.width) for series in history.series]
    size = Size(room.width // _IN_A_ROW, (room.height - 1) // 2)
    plots = [_plot(series, history, size) for series in history.series]
    return [*in_columns(plots[:_IN_A_ROW], size.width), (), *in_columns(plots[_IN_A_ROW:], size.width)]


def _line(series: HsmSeries, history: HsmHistory, width: int) -> Spans:
    name = f" {series.name}".ljust(_NAME), TextRole.MUTED
    if not series.samples:
        mark, why = _absence(series)
        return name, mark, (f" {why}", TextRole.MUTED)
    bars = over_time(series.samples, history.since, history.until, max(1, width - _NAME - _VALUE - 1))
    return name, *bar_lines(bars, 1, alarm=series.alarm)[0], *_latest(series, history.until)


def _plot(series: HsmSeries, history: HsmHistory, room: Size) -> list[Spans]:
    name = f" {series.name.upper()}", TextRole.STRONG
    if not series.samples:
        return [(name,), *note_lines(*_absence(series), room.width)][: room.height]
    plot = plot_lines(series.samples, history.since, history.until, room - (0, 1), alarm=series.alarm)
    return [(name, *_latest(series, history.until)), *plot]


def _absence(series: HsmSeries) -> tuple[Span, str]:
    return (
        (sign(Mark.UNREADABLE), f"UNKNOWN: {series.error}") if series.error else (("–", TextRole.MUTED), series.absent)
    )


def _latest(series: HsmSeries, now: datetime) -> Spans:
    """The newest value and its age."""
    last, unit = series.samples[-1], " °C" if series.name == "temperature" else ""
    value = ("yes" if last.value else "no") if series.alarm else f"{last.value:,.0f}{unit}"
    its = TextRole.BAD if series.alarm and last.value else TextRole.PLAIN
    return (f" {value:>6}", its), (f" · {age(now, last.at)} ago", TextRole.MUTED)


def client_lines(known: Reachability | HsmctlError | None, hsm_id: str, width: int) -> Iterator[Spans]:
    """Show whether each client reaches the HSM, worst first."""
    yield (" CLIENTS", TextRole.STRONG), ("   by configuration; :probe tests", TextRole.MUTED)
    if known is None:
        yield from note_lines(sign(Mark.PENDING), "reading the network")
    elif isinstance(known, HsmctlError):
        yield from note_lines(sign(Mark.UNREADABLE), f"UNKNOWN: {known}", width)
    else:
        pairs = sorted((pair for pair in known.pairs if pair.hsm == hsm_id), key=lambda pair: rank(known.mark(pair)))
        for pair in pairs:
            why = f": {pair.primary.sentence}" if pair.primary else ""
            says = f"{known.client_name(pair)}  tcp/{pair.port} IPv{pair.family}  {pair.verdict}{why}"
            yield from note_lines(sign(known.mark(pair)), says, width)
        if not pairs:
            yield from note_lines(sign(Mark.UNPROVEN), "no path is known; n shows the network", width)
