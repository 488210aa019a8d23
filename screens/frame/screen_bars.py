"""Fills the bars around a screen's body: the header, the tabs, running operations and the line of keys.

`BaseScreen` calls `ScreenBars.update` every second and after new data.
"""

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from textual.app import ComposeResult

from hsmctl.base.marks import Mark
from hsmctl.base.settings import ContextKind
from hsmctl.base.text_format import age, pluralize
from hsmctl.screens.frame.command_menu import CommandMenu
from hsmctl.screens.frame.data_screen import DataScreen, screen_of_problem
from hsmctl.screens.state.commands.command import UiCommand
from hsmctl.screens.state.commands.command_list import (
    ACTIONS,
    ARM,
    ATTENTION,
    CHECK,
    CLUSTER,
    DISARM,
    FIX,
    FLEET,
    HALT,
    HELP,
    HSM,
    LINE,
    PAUSE,
    REFRESH,
    TABS,
    TOKEN_TABS,
    TOKENS,
)
from hsmctl.screens.state.facts.fleet_state import KnownProblems
from hsmctl.screens.state.session.session_group import SessionGroup
from hsmctl.screens.state.words.problem_count import problem_count
from hsmctl.screens.state.words.short_names import cluster_name
from hsmctl.screens.widgets.column import cut_text
from hsmctl.screens.widgets.glyph import SPACE, Spans, TextRole, role, sign
from hsmctl.screens.widgets.header import Header, KeyLine, Part

if TYPE_CHECKING:
    from hsmctl.screens.widgets.operation_strip import OperationStrip
    from hsmctl.screens.widgets.tabs import ViewTabs

_WIDE_HEADER_WIDTH = 100
"""Width from which region and account are shown."""
_CHECKING: Spans = sign(Mark.PENDING), (" checking", TextRole.MUTED)
_LONGEST_FIX_LABEL = 30
"""The width with which `f` still fits into the key line at 80 columns."""
_ALWAYS_SHOWN = (ACTIONS, LINE, HELP)
"""The end of every key line."""


class ScreenBars:
    """The lines above and below the body of one screen."""

    def __init__(self, screen: DataScreen, menu: CommandMenu) -> None:
        self._screen = screen
        self._menu = menu
        self._header = Header(screen.update_header)
        self._tabs: ViewTabs | None = None
        self._strip: OperationStrip | None = None
        self.key_line = KeyLine()

    def compose_top(self) -> ComposeResult:
        """Lay out the header and the tabs. The list of all clusters has no tabs: they belong to one cluster."""
        yield self._header
        if self._screen.noun != FLEET.name:
            from hsmctl.screens.widgets.tabs import ViewTabs

            self._tabs = ViewTabs(
                _tab_of(self._screen.noun), {tab: self._menu.shortcut(tab) for tab in _tabs_of(self._screen)}
            )
            yield self._tabs

    def update(self) -> None:
        """Show the screen's place and state, the worst problem of each tab, and the keys that can be used now."""
        screen = self._screen
        roomy = screen.app.size.width >= _WIDE_HEADER_WIDTH
        self._header.set_class(screen.session.connection.context.protect, "-protected")
        self._header.show(tuple(_breadcrumb_parts(screen, roomy=roomy)), tuple(_status_parts(screen, roomy=roomy)))
        if self._tabs:
            self._tabs.mark(_tab_marks(screen))
        self.update_key_line()
        self._update_strip()

    def update_key_line(self) -> None:
        """Show the keys that can be used now."""
        screen = self._screen
        usable = [
            _with_fix_label(screen) if command == FIX else command
            for command in screen.current_commands
            if command.can_run_on(screen) and command not in _ALWAYS_SHOWN
        ]
        if any(run.running for run in screen.hsmctl_app.sessions.fleet.runs):
            usable.insert(0, HALT)
        self.key_line.show([(self._menu.shortcut(command), command) for command in (*usable, *_ALWAYS_SHOWN)])

    def _update_strip(self) -> None:
        """Show results, running operations and stopped checks; their widget exists only while there are any."""
        screen = self._screen
        app = screen.hsmctl_app
        runs = [run for member in app.sessions.members for run in member.running]
        commands = app.background_commands.titles
        notice = self._stopped_checks_notice()
        if not (runs or commands or notice or app.results):
            if self._strip:
                self._strip.remove()
                self._strip = None
            return
        if self._strip is None:
            if not self.key_line.is_mounted:
                return
            from hsmctl.screens.widgets.operation_strip import OperationStrip

            self._strip = OperationStrip()
            screen.mount(self._strip, before=self.key_line)
        self._strip.show_running(runs, commands, screen.session.connection.clock.now(), notice, app.results)

    def _stopped_checks_notice(self) -> Spans:
        """Say why checks have stopped, and how to go on. The cluster on the screen comes first."""
        screen = self._screen
        stopped = [entry for member in screen.hsmctl_app.sessions.members for entry in member.stopped_checks]
        if not stopped:
            return ()
        cluster, why = min(stopped, key=lambda entry: entry[0] != screen.cluster)
        subject = "Checks"
        key = self._menu.shortcut(CHECK) if CHECK in screen.commands else f":{CHECK.name}"
        if cluster != screen.cluster:
            subject = f"Checks of {cluster_name(cluster)}"
            key = f":{CHECK.name} {cluster.cluster_id}"
        text = f" {subject} stopped because {why}. "
        return sign(Mark.ATTENTION), (text, TextRole.PLAIN), (key, TextRole.KEY), (" checks now.", TextRole.PLAIN)


def _with_fix_label(screen: DataScreen) -> UiCommand:
    """Return the command of the key `f`, labelled with what it will do."""
    label = screen.fix_label
    if len(label) > _LONGEST_FIX_LABEL:
        label = cut_text(label, _LONGEST_FIX_LABEL)
    return FIX._replace(label=label)


def _tabs_of(screen: DataScreen) -> Sequence[UiCommand]:
    """Return the tabs. Those that need a cluster are left out where the screen cannot have one."""
    is_token_without_cluster = screen.token is not None and not screen.token.entry.cluster
    if is_token_without_cluster or screen.noun == TOKENS.name or not screen.session.uses_aws:
        return TOKEN_TABS
    return TABS


def _tab_marks(screen: DataScreen) -> dict[str, Mark]:
    """Return the signs of the tabs that have a problem, by their names, worst first."""
    known_problems = KnownProblems(screen.cluster_problems())
    if not known_problems.problems:  # the first frame imports no rules
        return {}
    from hsmctl.screens.state.verdicts.signs import area_subject, sign_of

    marks: dict[str, Mark] = {}
    for noun in dict.fromkeys(map(screen_of_problem, known_problems.problems)):
        marks.setdefault(_tab_of(noun), sign_of(area_subject(noun), known_problems))
    return marks


def _tab_of(noun: str) -> str:
    """Return the tab of a screen; that of one HSM is the tab of all HSMs."""
    if noun == HSM.name:
        return CLUSTER.name
    return noun


def _breadcrumb_parts(screen: DataScreen, *, roomy: bool) -> Iterator[Part]:
    """Yield the left side of the header: context, account, region, cluster and screen."""
    session = screen.session
    lab_chip = " LAB " if session.connection.context.environment is ContextKind.LAB else ""
    yield Part(((" hsmctl ", TextRole.PRIMARY_CHIP),), is_optional=True)
    yield Part(((lab_chip, TextRole.ACCENT_CHIP), SPACE))
    crumbs = []
    if not session.lab:
        crumbs.append((session.connection.context.name, FLEET))
    spans_regions = screen.hsmctl_app.sessions.many and screen.cluster is None
    if roomy and not spans_regions:
        if not session.lab:
            crumbs.append((session.fleet.account, FLEET))
        crumbs.append((session.fleet.region, FLEET))
    crumbs += screen.crumbs
    *parents, (last_name, last_command) = [(name, command) for name, command in crumbs if name]
    for name, command in parents:
        yield Part(((name, TextRole.MUTED), (" › ", TextRole.MUTED)), command)
    yield Part(((last_name, TextRole.STRONG),), last_command)


def _status_parts(screen: DataScreen, *, roomy: bool) -> Iterator[Part]:
    """Yield the right side of the header: problems, hold, regions, mode and the age of the data."""
    app = screen.hsmctl_app
    session = screen.session
    sessions = app.sessions
    summary = _problem_summary(sessions)
    if summary:
        yield Part(summary, ATTENTION)
    if hold := _hold_text(screen):
        yield Part(((f" {hold} ", TextRole.WARN_CHIP),), ATTENTION)
    if sessions.many and sessions.read < sessions.total:
        yield Part(((f"{sessions.read} of {sessions.total} regions read", TextRole.WARN),), FLEET)
    elif sessions.many and roomy:
        yield Part(((f"{sessions.total} regions", TextRole.PLAIN),), FLEET)
    if minutes := session.arming.minutes:
        yield Part(((f" WRITE {minutes} min ", TextRole.WARN_CHIP),), DISARM)
    else:
        yield Part((("read-only", TextRole.PLAIN),), ARM)
    data_age = ""
    if screen.data_time:
        data_age = f"{age(session.connection.clock.now(), screen.data_time)} ago"
    if _is_checking(screen) and summary != _CHECKING:
        yield Part(((f"{Mark.PENDING.glyph} checking", TextRole.ACCENT),), CHECK)
    elif not app.every:
        yield Part(((f"paused {data_age}".strip(), TextRole.WARN),), PAUSE)
    elif checks_state := max(member.checks_state for member in sessions.members):  # stopped before paused
        yield Part(((f"checks {checks_state}", TextRole.WARN),), CHECK)
    elif data_age and roomy:
        yield Part(((f"updated {data_age}", TextRole.MUTED),), REFRESH, is_optional=True)
    elif data_age:
        yield Part(((data_age, TextRole.MUTED),), REFRESH, is_optional=True)


def _is_checking(screen: DataScreen) -> bool:
    """Return whether a check of any cluster or token is running."""
    fleets = [session.fleet for session in screen.hsmctl_app.sessions.members]
    return any(check.running for fleet in fleets for check in (*fleet.checks.values(), fleet.check(None)))


def _hold_text(screen: DataScreen) -> str:
    """Say whether the cluster on the screen is on hold; a screen of all clusters says how many are."""
    fleet = screen.hsmctl_app.sessions.fleet
    held_ids = fleet.holds.keys() & {cluster.cluster_id for cluster in fleet.clusters or ()}
    if screen.cluster is None or screen.noun in (FLEET.name, ATTENTION.name):
        return f"NO DELETING ({len(held_ids)})" if held_ids else ""
    return "NO DELETING" if screen.cluster.cluster_id in held_ids else ""


def _problem_summary(sessions: SessionGroup) -> Spans:
    """Return the header's summary: the number of problems, or else what has not been checked yet."""
    if sessions.problems:
        return _overall_state(sessions, "no problems")
    if not sessions.uses_aws:
        return _token_state(sessions)
    if sessions.fleet.complete and any(session.has_unchecked_hosts for session in sessions.members):
        return sign(Mark.UNPROVEN), (" hosts not checked", TextRole.MUTED)
    if sessions.fleet.complete or sessions.fleet.old_checks & sessions.fleet.old_statuses:
        return _overall_state(sessions, "no problems")
    if sessions.fleet.loading:
        return _CHECKING
    if passed_at := sessions.fleet.oldest_pass:
        now = sessions.members[0].connection.clock.now()
        return sign(Mark.UNPROVEN), (f" keys checked {age(now, passed_at)} ago", TextRole.MUTED)
    checked = [sessions.fleet.is_checked(cluster) for cluster in sessions.fleet.clusters or ()]
    if any(checked):
        return sign(Mark.UNPROVEN), (f" {pluralize(checked.count(False), 'cluster')} not checked", TextRole.MUTED)
    return sign(Mark.UNPROVEN), (" keys not checked", TextRole.MUTED)


def _overall_state(sessions: SessionGroup, healthy_words: str) -> Spans:
    """Return the sign of all that is shown, with the number of problems or else these words."""
    from hsmctl.screens.state.verdicts.signs import everything, sign_of

    known_problems = sessions.known_problems
    mark = sign_of(everything, known_problems)
    if known_problems.problems:
        return sign(mark), (f" {problem_count(known_problems.problems)}", role(mark))
    if known_problems.is_old:
        return sign(mark), (" outdated", TextRole.MUTED)
    return sign(mark), (f" {healthy_words}", TextRole.PLAIN)


def _token_state(sessions: SessionGroup) -> Spans:
    """Say whether tokens were compared; of a single token there is nothing to say."""
    checks = [session.fleet.check(None) for session in sessions.members if len(session.tokens) > 1]
    if not checks:
        return ()
    if any(check.running for check in checks):
        return _CHECKING
    if all(check.complete and not check.error for check in checks):
        return _overall_state(sessions, "no differences")
    return sign(Mark.UNPROVEN), (" not compared", TextRole.MUTED)
