"""Builds the text about one HSM: its problems, health metrics, peers, and the clients that reach it.

The HSM screen and the HSMs tab put these lines into their panes. Peers are the other HSMs of the same cluster.
"""

from collections.abc import Callable, Iterator, Sequence

from textual.geometry import Size

from hsmctl.aws.cluster import Cluster, Hsm
from hsmctl.base.errors import HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import age, and_more, clock_time
from hsmctl.screens.frame.fix import fix_title
from hsmctl.screens.state.content.hsm_figures import HsmFigures
from hsmctl.screens.state.content.hsm_series import HsmHistory, HsmSeries
from hsmctl.screens.state.content.reachability import Reachability
from hsmctl.screens.state.facts.fleet_state import FleetState
from hsmctl.screens.state.facts.mark_rank import rank
from hsmctl.screens.state.verdicts.cluster_problems import problems_of_hsm
from hsmctl.screens.state.words.capitals import capital
from hsmctl.screens.widgets.column import align_left_and_right
from hsmctl.screens.widgets.detail import heading, note_lines
from hsmctl.screens.widgets.facts import finding_lines, hsm_facts, next_step_text, section
from hsmctl.screens.widgets.glyph import SPACE, Span, Spans, TextRole, sign
from hsmctl.screens.widgets.plot import bar_line, is_worth_plotting, values_by_column
from hsmctl.screens.widgets.repair_text import repair_lines

_NAME_WIDTH = 15
"""The width of a metric's name to the left of its one-line plot."""
_VALUE_WIDTH = 7
"""The width of a metric's latest value, between the name and the plot."""


def hsm_findings(
    cluster: Cluster, hsm_id: str, fleet: FleetState, width: int, runnable: Callable[[str], str]
) -> Iterator[Spans]:
    """Yield an HSM's problems. Only the first offers the `f` key, which runs its fix.

    If the first has a repair that replaces an HSM (only such a repair has a `title`), its checklist is shown.

    Args:
        runnable: Adds the context's options to the commands in a text, so that they work in a shell.
    """
    for index, problem in enumerate(problems_of_hsm(cluster, hsm_id, fleet)):
        says = problem.sync_finding.effect if problem.sync_finding else ""
        if index == 0 and problem.remedy.repair and problem.remedy.repair.title:
            yield from finding_lines(problem.mark, capital(problem.says), says, width)
            yield from (*repair_lines(problem.remedy.repair, Size(width, 0)), ())
        else:
            fix = "" if index else fix_title(problem.next_step)
            says = says or runnable("Next: " + next_step_text(problem))
            yield from finding_lines(problem.mark, capital(problem.says), says, width, fix=fix)


def hsm_description(
    cluster: Cluster, hsm: Hsm, fleet: FleetState, width: int, runnable: Callable[[str], str]
) -> list[Spans]:
    """Return an HSM's problems and next steps, followed by its attributes from AWS."""
    return [
        *hsm_findings(cluster, hsm.hsm_id, fleet, width, runnable),
        *section("", (fact for fact in hsm_facts(hsm) if fact[0] != "ID"), width),
    ]


def health_lines(history: HsmHistory, width: int) -> Iterator[Spans]:
    """Yield a line for each metric: its error, its latest value, or that value with a one-line plot.

    A metric gets a plot if its values vary, or if it is an `alarm` metric, for which any value above 0 is a problem,
    and has such a value. Keys and sessions are left out if their own panels show a plot or an error.
    """
    yield heading("Health", f"last {age(history.until, history.since)}")
    for series in history.series:
        is_alarming = series.alarm and any(sample.value for sample in series.samples)
        has_plot = is_alarming or is_worth_plotting(series.samples)
        if series.name in ("keys", "sessions") and (has_plot or series.error):
            continue
        name = f" {series.name.capitalize()}".ljust(_NAME_WIDTH), TextRole.MUTED
        if series.error:
            yield name, sign(Mark.UNREADABLE), (f" {series.error}", TextRole.PLAIN)
        elif not series.samples:
            yield name, (series.absent, TextRole.MUTED)
        elif not has_plot:
            note = "unchanged" if len({sample.value for sample in series.samples}) == 1 else "changed"
            note += f", last value at {clock_time(history.until, series.samples[-1].at)}"
            yield name, _latest_value(series), (note, TextRole.MUTED)
        else:
            bars = values_by_column(
                series.samples, history.since, history.until, max(1, width - _NAME_WIDTH - _VALUE_WIDTH)
            )
            yield name, _latest_value(series), *bar_line(bars, alarm=series.alarm)
    yield ()


def _latest_value(series: HsmSeries) -> Span:
    """Return the newest value of a series: a number, or a word for a metric that signals an alarm."""
    last = series.samples[-1].value
    if not series.alarm:
        unit = " °C" if series.name == "temperature" else ""
        return f"{last:,.0f}{unit}".ljust(_VALUE_WIDTH), TextRole.PLAIN
    if last:
        word = "yes" if series.name == "unhealthy" else "failed"
        return word.ljust(_VALUE_WIDTH), TextRole.BAD
    word = "no" if series.name == "unhealthy" else "passed"
    return word.ljust(_VALUE_WIDTH), TextRole.PLAIN


def peer_lines(hsms: Sequence[HsmFigures], hsm_id: str, room: Size) -> Iterator[Spans]:
    """Yield the key and session counts of this HSM, then of as many others as fit, worst first."""

    def count_cells(keys: str, sessions: str, keys_role: TextRole, sessions_role: TextRole) -> Spans:
        return (f"{keys:>6}", keys_role), (f"{sessions:>10}", sessions_role)

    yield align_left_and_right((SPACE,), count_cells("Keys", "Sessions", TextRole.MUTED, TextRole.MUTED), room.width)
    ordered = sorted(hsms, key=lambda hsm: (hsm.hsm_id != hsm_id, rank(hsm.mark)))
    if len(ordered) < room.height:
        visible_hsms = ordered
    else:
        visible_hsms = ordered[: max(1, room.height - 2)]
    for hsm in visible_hsms:
        name_role = TextRole.STRONG if hsm.hsm_id == hsm_id else TextRole.MUTED
        name = SPACE, sign(hsm.mark), (f" {hsm.hsm_id}", name_role)
        keys = count_text(hsm.keys)
        sessions = count_text(hsm.sessions)
        keys_role = TextRole.BAD if hsm.behind else TextRole.PLAIN
        yield align_left_and_right(name, count_cells(keys, sessions, keys_role, TextRole.PLAIN), room.width)
    if len(visible_hsms) < len(ordered):
        yield ((f"   {and_more(len(ordered) - len(visible_hsms))}; 2 lists all", TextRole.MUTED),)


def count_text(number: float | None) -> str:
    """Format a count. An unknown count is `?`, never 0."""
    if number is None:
        return "?"
    return f"{number:,.0f}"


def client_lines(reachability: Reachability | HsmctlError | None, hsm_id: str, width: int) -> Iterator[Spans]:
    """Yield whether the network configuration lets each client reach the HSM, worst first.

    Args:
        reachability: The result of the network analysis, its error, or None while it is running.
    """
    yield heading("Clients", "by configuration; :probe tests")
    if reachability is None:
        yield from note_lines(sign(Mark.PENDING), "Reading the network")
    elif isinstance(reachability, HsmctlError):
        yield from note_lines(sign(Mark.UNREADABLE), f"Could not read the network: {reachability}", width)
    else:
        pairs = sorted(
            (pair for pair in reachability.pairs if pair.hsm == hsm_id), key=lambda pair: rank(reachability.mark(pair))
        )
        for pair in pairs:
            why = ""
            if pair.primary:
                why = f": {pair.primary.sentence}"
            says = f"from {reachability.client_name(pair)}  tcp/{pair.port} IPv{pair.family}  {pair.verdict}{why}"
            yield from note_lines(sign(reachability.mark(pair)), says, width)
        if not pairs:
            yield from note_lines(sign(Mark.UNPROVEN), "No path is known; 5 shows the network", width)
