"""The Textual app of `hsmctl ui`: it keeps the stack of screens, switches contexts, starts and quits.

The fleet screen, which lists all clusters, is always at the bottom of the stack. At most one other screen lies on it,
and modal windows lie on that.

`self.sessions` is the group of all open sessions. The base class `SessionApp` reads and refreshes their data, and
publishes `changed` when new data has arrived.
"""

import asyncio
import gc
import sys
from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import takewhile
from typing import TYPE_CHECKING, ClassVar, cast

from textual import on, work
from textual.app import ScreenStackError
from textual.command import Provider
from textual.screen import Screen

from hsmctl.base.errors import HsmctlError
from hsmctl.connection import Connection
from hsmctl.screens.frame.base_screen import BaseScreen
from hsmctl.screens.frame.command_palette import CommandProvider
from hsmctl.screens.frame.command_runner import FormOpened, HandedOver
from hsmctl.screens.frame.data_screen import ScreenLocation
from hsmctl.screens.frame.overall_screen import OverallScreen
from hsmctl.screens.frame.registry import commands_by_screen, screen_class
from hsmctl.screens.frame.session_app import SessionApp
from hsmctl.screens.signals import handle_signals
from hsmctl.screens.state.background.asking import allow_sign_in
from hsmctl.screens.state.background.background_threads import call, start
from hsmctl.screens.state.commands.command_list import (
    FLEET,
    HSM,
    INITIALIZATION,
    KEY,
    OVERVIEW,
    QUIT,
    SYNC,
    TOKENS,
    screen_name,
)
from hsmctl.screens.state.session.context_session import ContextSession, ShownToken
from hsmctl.screens.state.session.other_contexts import OtherContexts
from hsmctl.screens.state.session.session_group import (
    ALL,
    OpenedContexts,
    UnopenedContext,
    open_contexts,
    open_sessions,
)
from hsmctl.screens.views.fleet.screen import FleetScreen
from hsmctl.screens.widgets.theme import DARK, SCREEN_CSS, WINDOW_CSS

if TYPE_CHECKING:
    from hsmctl.aws.cluster import Cluster
    from hsmctl.screens.state.facts.running_change import RunningChange
    from hsmctl.screens.views.initialization.context_form import ContextCompleted

_THREAD_SWITCH_SECONDS = 0.001
"""The interpreter's thread switch interval in seconds. The default of 5 ms delays key presses noticeably."""
_GC_THRESHOLD = 20_000
"""The number of new objects between garbage collections. With the default, full collections delay key presses by 0.2 s
in a large session."""
_FIRST_FRAME_SECONDS = 0.005
"""Seconds to sleep so that Textual's writer thread can send the first frame before more work begins."""


class HsmctlApp(SessionApp):
    """The terminal UI of hsmctl."""

    CSS_PATH = "hsmctl.tcss"
    COMMANDS: ClassVar[set[type[Provider] | Callable[[], type[Provider]]]] = {CommandProvider}
    ENABLE_COMMAND_PALETTE = True

    def __init__(
        self,
        connection: Connection,
        *,
        theme: str = "",
        ascii_only: bool = False,
        every: float | None = None,
        other_contexts: OtherContexts | None = None,
        keymap: Mapping[str, str] | None = None,
        handles_signals: bool = False,
        others: Sequence[Connection] = (),
        closed: Sequence[UnopenedContext] = (),
        start_on: str = OVERVIEW.name,
        first_screen: tuple[str, str] | None = None,
    ) -> None:
        """Prepare the app for the context of `connection`.

        Args:
            every: The refresh interval in seconds; None for the saved one, or else the context's usual one.
            other_contexts: Opens contexts for `:context` and `:region`; None if the app cannot switch.
            keymap: The keys that the configuration gives to commands, by command name.
            handles_signals: Whether to exit and restore the terminal on a signal, or when the terminal is gone.
            others: Further contexts and regions to show together with the first.
            closed: The contexts that could not be opened.
            start_on: The screen to open if there is only one cluster; empty to stay on the list of clusters.
            first_screen: The screen to open instead, with the name of its cluster, token or HSM, if any.
        """
        super().__init__(
            (connection, *others),
            closed,
            theme=theme,
            ascii_only=ascii_only,
            every=every,
            other_contexts=other_contexts,
            keymap=keymap,
        )
        self._handles_signals = handles_signals
        self._previous_location: ScreenLocation | None = None
        self._jump_origins: list[ScreenLocation] = []
        """The screens from which jumps have led here since a tab was last chosen, oldest first."""
        self._left_sessions: list[ContextSession] = []
        """The sessions of earlier contexts and regions in which a change was running or was begun."""
        self._start_on = start_on
        self._first_screen = first_screen
        self._screens_by_key: dict[str, BaseScreen] = {}

    @property
    def session(self) -> ContextSession:
        """The context and region of the current screen; on the fleet screen, those of the selected cluster."""
        if self.is_running and self.screen_stack:
            return self.current_screen.session
        return self.sessions.members[0]

    @property
    def current_screen(self) -> BaseScreen:
        """Return the current screen, or the one below the open windows."""
        for screen in reversed(self.screen_stack):
            if isinstance(screen, BaseScreen):
                return screen
        raise ScreenStackError("the app is closing")

    def go(self, noun: str, cluster: Cluster | None, item: Hashable = "") -> None:
        """Show the screen named `noun`, and select the row or HSM `item` on it.

        Without a cluster, the Keys and Sync screens show the current token.
        """
        token = self.current_screen.token or self.last_token
        if cluster is None and token and noun in (KEY.name, SYNC.name):
            self.go_to_token(noun, token)
            return
        if noun == FLEET.name and not self.sessions.uses_aws:
            noun = TOKENS.name
        self._visit(ScreenLocation(noun, cluster, item or None))
        if item:
            self.current_screen.table.select_when_listed(item)
        elif noun == TOKENS.name and token:
            self.current_screen.table.select_when_listed(token.identity)

    def go_to_token(self, noun: str, token: ShownToken) -> None:
        """Show the keys of a token, or the comparison of its context's tokens."""
        self._visit(ScreenLocation(noun, token.cluster, None, token))

    @property
    def jump_origin(self) -> str:
        """The name of the screen from which the last jump began; empty if the current one was chosen as a tab."""
        return self._jump_origins[-1].noun if self._jump_origins else ""

    def return_from_jump(self) -> None:
        """Show the screen from which the last jump began."""
        self._visit(self._jump_origins.pop(), is_jump=False)

    def forget_jumps(self) -> None:
        """Let escape lead up from the current screen, and not back."""
        self._jump_origins.clear()

    def open_change_lines(self) -> list[str]:
        """Return the lines about the changes that were begun here and are still open. This reads the journal."""
        from hsmctl.screens.state.session.open_changes import open_change_lines

        sessions = (*self._left_sessions, *self.sessions.members)
        return [line for session in sessions for line in open_change_lines(session)]

    def show_client(self, name: str) -> None:
        """Select a client on the current screen, if that lists clients; nothing without a name."""
        if name:
            self.current_screen.select_client(name)

    def let_screen_ask(self) -> None:
        """Let the screen that was just opened ask for the password of its reading."""
        self.current_screen.let_reading_ask()

    def action_help_quit(self) -> None:
        """Answer Ctrl-C with the key that quits, as the help names it."""
        key = self.current_screen.menu.shortcut(QUIT)
        if self.screen.is_modal:
            self.notify(f"Press esc to close this, then {key} to quit", markup=False)
        else:
            self.notify(f"Press {key} to quit", markup=False)

    def update_header(self) -> None:
        """Redraw the header and the key line of the current screen."""
        if isinstance(self.screen, BaseScreen):
            self.screen.update_header()

    def show_fleet(self) -> None:
        """Make the fleet screen show the clusters of `self.sessions`, after that was replaced."""
        self._previous_location = None
        self.forget_jumps()
        if isinstance(self.screen, FleetScreen):
            self.screen.move(self.sessions)

    def get_default_screen(self) -> Screen[None]:
        """Return the fleet screen, which is always at the bottom of the stack."""
        return FleetScreen(self.sessions)

    def on_mount(self) -> None:
        """Apply the configured keys, subscribe to new data, and install the signal handlers."""
        self.set_keymap(self._keys)
        self.changed.subscribe(self, self._open_first_screen)
        # `follow_news` reads the status again when a check has opened or closed a problem.
        self.changed.subscribe(self, self.follow_news)
        self.screen_change_signal.subscribe(self, lambda _: self.call_later(self.key_queue.flush))
        if self._handles_signals:
            handle_signals(self)

    async def on_ready(self) -> None:
        """Start reading data once the first frame is drawn; a thread that asks AWS would delay that frame.

        The style sheets of later screens are read now, because Textual parses all sheets again for each one that is
        added later.
        """
        if not self.is_headless:
            await asyncio.sleep(_FIRST_FRAME_SECONDS)
        self.stylesheet.read_all([SCREEN_CSS, WINDOW_CSS])
        fleet = cast(FleetScreen, self.screen_stack[0])
        self.stylesheet.update(fleet)
        await fleet.add_panes()
        if self._handles_signals:
            sys.setswitchinterval(_THREAD_SWITCH_SECONDS)
            gc.set_threshold(_GC_THRESHOLD)
            self.set_timer(1.0, self._load_screens)
        # Start the first read of the clusters from AWS.
        allow_sign_in(self.look())
        self.start_timer()
        if self._first_screen:
            await fleet.open_screen(*self._first_screen)

    def action_context(self, names: str = "") -> None:
        """Switch to these contexts; without a name, list them."""
        if names:
            self._switch_contexts(_split_names(names), ())
            return
        choices = ""
        if self.other_contexts:
            choices = ", ".join(self.other_contexts.contexts())
        self.notify(f"contexts: {choices or 'none'}; to switch, type :context NAME", markup=False)

    def action_region(self, names: str = "") -> None:
        """Switch to these regions of the current context; without a name, show the current one."""
        if names:
            context = self.session.connection.context.name or None
            self._switch_contexts((context,), _split_names(names))
        else:
            message = f"current region: {self.session.fleet.region}; to switch, type :region NAME, or A,B, or {ALL}"
            self.notify(message, markup=False)

    def action_new(self) -> None:
        """Open the wizard for a new cluster."""
        self.go(INITIALIZATION.name, None)
        # Make the wizard's screen run its command `begin`.
        self.current_screen.post_message(HandedOver("begin", ""))

    def action_last(self) -> None:
        """Return to the screen that was shown before this one."""
        if self._previous_location is None:
            self.notify("no other screen was shown yet")
        else:
            self.forget_jumps()
            self._visit(self._previous_location, is_jump=False)

    def action_theme(self, name: str = "") -> None:
        """Set the theme, or offer a choice."""
        full_names = (name, f"hsmctl-{name}", DARK.name if name == "dark" else "")
        if not name:
            self.search_themes()
        elif theme := next((each for each in full_names if each in self.available_themes), ""):
            self.theme = theme
        else:
            self.notify(f"There is no theme {name}; :theme lists them", severity="warning", markup=False)

    @property
    def _own_runs(self) -> list[tuple[RunningChange, ContextSession]]:
        """The changes that this UI is running, also in contexts that were left."""
        sessions = (*self._left_sessions, *self.sessions.members)
        return [(run, session) for session in sessions for run in session.fleet.runs if run.running]

    def action_halt(self) -> None:
        """Ask whether to stop a change: the selected one, or that of the current cluster, or else the last."""
        from hsmctl.screens.widgets.stop_window import StopWindow

        screen = self.current_screen
        runs = self._own_runs
        selected = [(run, session) for run, session in runs if run.identity == screen.selected_id]
        cluster_id = screen.cluster.cluster_id if screen.cluster else ""
        of_cluster = [(run, session) for run, session in runs if run.plan.cluster_id == cluster_id]
        if runs:
            run, session = (selected or of_cluster or runs)[-1]
            self.push_screen(StopWindow(session, run))
        elif any(session.running for session in self.sessions.members):
            self.notify("Another process runs that change; stop it there", severity="warning")
        else:
            self.notify("No change with steps is running")

    async def action_quit(self) -> None:
        """Quit; ask first if changes are still running."""
        runs = [(run, session.connection.context) for run, session in self._own_runs]
        if not (runs or self.background_commands.titles):
            self.exit()
            return
        from hsmctl.screens.widgets.quit_window import QuitWindow

        if not isinstance(self.screen, QuitWindow):
            window = QuitWindow(runs, self.background_commands.titles)
            self.push_screen(window, self._exit_if_confirmed)

    def _exit_if_confirmed(self, quits: bool | None) -> None:  # noqa: FBT001 - Textual's
        if quits:
            self.exit()

    @work(group="move", exclusive=True, description="")
    async def _switch_contexts(self, contexts: Sequence[str | None], regions: Sequence[str]) -> None:
        """Open other contexts or regions on a thread, then close all screens and list their clusters.

        None in `contexts` stands for the current context. Changes are forbidden there until the user types `:arm`.
        """
        if self.other_contexts is None:
            self.notify("no other context or region is available here", severity="error")
            return
        allow_sign_in()
        other_contexts = replace(self.other_contexts, ask=self.session.connection.ask)
        try:
            opened = await call(partial(open_contexts, other_contexts, contexts, regions))
        except HsmctlError as error:
            self.show_error(error)
            return
        self._show_contexts(opened)

    def on_context_completed(self, event: ContextCompleted) -> None:
        """Switch to the context that the user has prepared for a new cluster, and open the wizard there."""
        self._show_contexts(OpenedContexts((event.connection,)))
        self.action_new()

    def _show_contexts(self, opened: OpenedContexts) -> None:
        """Replace all sessions and screens with those of the newly opened contexts.

        Nothing is awaited here, because a key press in between would open a screen of the old contexts again.
        """
        for connection in opened.connections:
            connection.ask = self.session.connection.ask
        open_screens = self.screen_stack
        while len(self.screen_stack) > 1:
            self.pop_screen()
        while self._screens_by_key:
            screen = self._screens_by_key.popitem()[1]
            self.uninstall_screen(screen)
            if screen not in open_screens:  # Textual removes those that were closed
                screen.remove()
        self._cluster_id = ""
        self.last_token = None
        self._start_on = OVERVIEW.name
        self._left_sessions += [session for session in self.sessions.members if session.running or session.fleet.runs]
        self.sessions = open_sessions(opened, self.changed.publish)
        self.show_fleet()
        self.refresh_every(self.usual_interval)
        allow_sign_in(self.look())

    def _load_screens(self) -> None:
        """Import all screens on a thread, so that the first `:` command need not wait for the imports."""
        start(commands_by_screen)

    def _visit(self, location: ScreenLocation, *, is_jump: bool = True) -> None:
        """Show a screen. The stack holds the fleet screen and at most one other, so that one is replaced.

        The location's cluster and token are remembered as the ones to which the tabs lead.
        """
        self._start_on = ""
        source = self.current_screen
        target = self._screen_at(location)
        if target is None:
            return
        fleet_screen = self.screen_stack[0]
        self._cluster_id = ""
        if location.cluster and target is not fleet_screen:
            self._cluster_id = location.cluster.cluster_id
        if target is fleet_screen:
            self.last_token = None
        elif location.token or location.cluster:
            self.last_token = location.token
        if target is source:
            return
        if source.shows_repairs and source.cluster and location.noun != SYNC.name:  # Sync has its details
            source.session.close_finished_repair(source.cluster)
        self._previous_location = source.location
        if is_jump:  # a jump to a screen that was passed on the way ends the later ones
            origins = (*self._jump_origins, source.location)
            self._jump_origins = list(takewhile(lambda origin: origin.noun != location.noun, origins))
        if not target.is_mounted:
            target.table.select_when_listed(location.item)
        while self.screen is not source:  # close its windows
            self.pop_screen()
        if target is fleet_screen:
            self.pop_screen()
        elif source is fleet_screen:
            self.push_screen(target)
        else:
            self.switch_screen(target)
        if target.is_mounted:
            target.come_back()

    def _screen_at(self, location: ScreenLocation) -> BaseScreen | None:
        """Return the screen for a location; warn and return None if it needs a cluster and has none.

        Screens are cached with their data and cursor, so that switching tabs reads nothing again. There is one for each
        class, session, and cluster or token. An `OverallScreen` shows all open contexts, so it gets the whole group of
        sessions. The screen of a single HSM is not cached.
        """
        from hsmctl.screens.frame.cluster_screen import ClusterOrTokenScreen

        noun, cluster, item, token = location
        if noun == FLEET.name:
            return cast(BaseScreen, self.screen_stack[0])
        session = self.session
        if cluster:
            session = self.sessions.of(cluster) or session
        screen_type = screen_class(noun)
        if token and noun in (KEY.name, SYNC.name):
            key = f"{screen_type.__name__} {id(token.session)} token {token.name}"
            return self._cached_screen(key, noun, lambda: screen_type(token.session, token))
        needs_cluster = issubclass(screen_type, ClusterOrTokenScreen)
        if needs_cluster and cluster is None:
            self.notify(f"Select a cluster first, or type :{screen_name(noun)} NAME", severity="warning", markup=False)
            return None
        arguments: list[object] = [session]
        if issubclass(screen_type, OverallScreen):
            arguments = [self.sessions]
        key = f"{screen_type.__name__} {id(arguments[0])}"
        if needs_cluster or noun == INITIALIZATION.name:  # without a cluster, the initialization creates one
            arguments.append(cluster)
            if cluster:
                key += f" {cluster.cluster_id}"
        if noun != HSM.name:
            return self._cached_screen(key, noun, lambda: screen_type(*arguments))
        screen: BaseScreen = screen_type(*arguments, item or "")
        screen.noun = noun
        return screen

    def _cached_screen(self, key: str, noun: str, create_screen: Callable[[], BaseScreen]) -> BaseScreen:
        """Return the screen that is cached under `key`; create and install it on first use."""
        if key not in self._screens_by_key:
            screen = create_screen()
            screen.noun = noun
            self._screens_by_key[key] = screen
            self.install_screen(screen, key)
        return self._screens_by_key[key]

    def _open_first_screen(self, _: object) -> None:
        """Leave the fleet screen after the first listing, if there is only one thing to show.

        This is called for all new data, but acts only while `_start_on` names a screen. The start of the app and each
        switch of contexts set that name; the first listing or any visit to a screen clears it.
        """
        clusters = self.sessions.fleet.clusters
        if not self._start_on or clusters is None:
            return
        noun = self._start_on
        self._start_on = ""
        is_only_cluster = len(clusters) == 1 and not self.sessions.many
        screen = self.current_screen
        is_typing = bool(screen.query("CommandLine, FilterLine"))
        # `leaves_later`: the user has asked for a screen that opens once the clusters are known.
        going_elsewhere = len(self.screen_stack) > 1 or is_typing or screen.navigation.leaves_later
        if going_elsewhere or (self.sessions.uses_aws and not is_only_cluster):
            return
        if is_only_cluster:
            self.go(noun, clusters[0])
        elif len(self.sessions.tokens) == 1 and self.sessions.tokens[0].has_stored_pin:
            self.go_to_token(KEY.name, self.sessions.tokens[0])
        else:
            self.go(TOKENS.name, None)
        self._previous_location = None
        self.forget_jumps()

    @on(FormOpened)
    def _form_opened(self, event: FormOpened) -> None:
        from hsmctl.screens.frame.command_form import open_form

        if event.screen not in self.screen_stack:  # another screen or context was opened meanwhile
            event.window.leave()
            return
        open_form(
            cast(BaseScreen, event.screen), event.window, event.command, event.arguments, suggested=event.suggested
        )


def _split_names(names: str) -> tuple[str, ...]:
    """Split names at commas and spaces."""
    return tuple(names.replace(",", " ").split())
