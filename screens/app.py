"""The Textual app: its screens, themes and keys, and how it ends."""

from __future__ import annotations

import asyncio
import gc
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from signal import SIGHUP
from typing import TYPE_CHECKING, ClassVar, cast

from hsmctl.screens.session_app import SessionApp
from hsmctl.screens.signals import handle_signals, terminal_is_gone
from hsmctl.screens.state.background_threads import start
from hsmctl.screens.state.command import command_of_action
from hsmctl.screens.state.command_forms import CommandForms
from hsmctl.screens.state.context_session import ContextSession
from hsmctl.screens.state.other_contexts import OtherContexts
from hsmctl.screens.state.session_group import UnopenedContext
from hsmctl.screens.views.base_screen import BaseScreen, Location
from hsmctl.screens.views.fleet import FleetScreen
from hsmctl.screens.views.overall_screen import OverallScreen
from hsmctl.screens.views.registry import commands_by_screen, screen_class
from hsmctl.screens.widgets.command_palette import CommandProvider
from hsmctl.screens.widgets.glyph import AsciiFilter
from hsmctl.screens.widgets.theme import DARK, SCREEN_CSS, THEMES, WINDOW_CSS, row_cursor
from textual import on
from textual.command import Provider
from textual.filter import LineFilter
from textual.screen import Screen
from textual.worker import WorkerFailed

from hsmctl.connection import Connection

if TYPE_CHECKING:
    from rich.console import RenderableType

    from hsmctl.aws.cluster import Cluster

_THREAD_TURN = 0.001
"""Seconds a thread may run before a key gets its turn; Python's default of 5 ms is noticeable."""
_NEW_OBJECTS = 20_000
"""New objects between garbage collections. With the default, full ones hold up keys for 0.2 s in a large session."""
_FRAME_WRITTEN = 0.005
"""Seconds for Textual's thread to write the first frame; it would wait while this one works."""


class HsmctlApp(SessionApp):
    """The terminal UI of hsmctl."""

    TITLE = "hsmctl"
    CSS_PATH = "hsmctl.tcss"
    COMMANDS: ClassVar[set[type[Provider] | Callable[[], type[Provider]]]] = {CommandProvider}
    ENABLE_COMMAND_PALETTE = True
    _begun: str | None = None
    """The first theme; None until Textual knows it, empty once it is applied."""

    def __init__(
        self,
        connection: Connection,
        *,
        theme: str = "",
        ascii_only: bool = False,
        every: float | None = None,
        elsewhere: OtherContexts | None = None,
        forms: CommandForms | None = None,
        keymap: Mapping[str, str] | None = None,
        handles_signals: bool = False,
        others: Sequence[Connection] = (),
        closed: Sequence[UnopenedContext] = (),
    ) -> None:
        """`others` are further contexts and regions to show; `closed` are those that failed to open.

        `every` is the refresh interval in seconds; by default the saved one, or the context's usual one.

        `heeds` makes the app exit on a signal or when the terminal is gone, and restore the terminal.
        """
        super().__init__((connection, *others), closed, every=every, elsewhere=elsewhere, forms=forms, keymap=keymap)
        for ours in THEMES:
            self.register_theme(ours)
        known = self.remembered.theme in self.available_themes
        self.theme = theme or (self.remembered.theme if known else DARK.name)
        self._begun = self.theme
        self.stylesheet.set_variables(self.get_css_variables())
        self._fallback = AsciiFilter(enabled=ascii_only)
        self._handles_signals = handles_signals
        self._last: Location | None = None

    @property
    def current_screen(self) -> BaseScreen:
        """The current screen, or the one below the open windows."""
        return next(screen for screen in reversed(self.screen_stack) if isinstance(screen, BaseScreen))

    @property
    def session(self) -> ContextSession:
        """The context and region of the current screen; on the fleet screen, those of the selected cluster."""
        return self.current_screen.session if self.is_running and self.screen_stack else self.sessions.members[0]

    @property
    def bug(self) -> BaseException | None:
        """The exception that ended the app, if any."""
        return self._exception.error if isinstance(self._exception, WorkerFailed) else self._exception

    def _fatal_error(self) -> None:
        """Exit without Textual's traceback: it prints local variables, which may hold passwords."""
        self._close_messages_no_wait()

    def panic(self, *renderables: RenderableType) -> None:
        """Exit when Textual cannot read keys: quietly if the terminal is gone, else with Textual's message."""
        if terminal_is_gone():
            self.exit(return_code=128 + SIGHUP)
        else:
            super().panic(*renderables)

    def get_default_screen(self) -> Screen[None]:
        """Return the fleet screen, which is always at the bottom of the stack."""
        return FleetScreen(self.sessions)

    def get_css_variables(self) -> dict[str, str]:
        """Return the theme's colours and those derived from them; none before Textual knows the theme."""
        if self._begun is None:
            return {}
        variables = super().get_css_variables()
        return {**variables, "row-cursor": row_cursor(self.current_theme, variables)}

    def refresh_css(self, animate: bool = True) -> None:  # noqa: FBT001, FBT002 - Textual's signature
        """Apply the styles again; not for the first theme, because that would parse all styles twice."""
        begun, self._begun = self._begun, ""
        if begun != self.theme:
            super().refresh_css(animate)

    def get_line_filters(self) -> list[LineFilter]:
        """Return the filters for all lines on their way to the terminal."""
        return [*super().get_line_filters(), *((self._fallback,) if self._fallback.enabled else ())]

    def on_mount(self) -> None:
        """Set the keys, and handle signals."""
        self.set_keymap(self._keys)
        self.screen_change_signal.subscribe(self, lambda _: self.call_later(self.key_queue.flush))
        if self._handles_signals:
            handle_signals(self)

    async def on_ready(self) -> None:
        """Start refreshing after the first frame, which a thread that asks AWS would delay.

        The style sheets of later screens are read now: Textual parses everything again for each late one.
        """
        if not self.is_headless:
            await asyncio.sleep(_FRAME_WRITTEN)
        self.stylesheet.read_all([SCREEN_CSS, WINDOW_CSS])
        fleet = cast("FleetScreen", self.screen_stack[0])
        self.stylesheet.update(fleet)
        await fleet.add_panes()
        if self._handles_signals:
            sys.setswitchinterval(_THREAD_TURN)
            gc.set_threshold(_NEW_OBJECTS)
            self.set_timer(1.0, self._load_screens)
        self.look()
        self.start_timer()

    def _load_screens(self) -> None:
        """Import all screens on a thread, so that the first `:` line need not wait for their commands."""
        start(commands_by_screen)

    def check_action(self, action: str, parameters: tuple[object, ...]) -> bool | None:
        """Tell Textual whether an app command may run on the current screen; Textual's own actions always may."""
        screen, name = self.screen if self.screen_stack else None, command_of_action(action, parameters)
        if not isinstance(screen, BaseScreen):
            return True
        return all(command.runs(screen) for command in screen.commands if command.of_app and command.name == name)

    def go(self, noun: str, cluster: Cluster | None, item: str = "") -> None:
        """Show a screen, with the row or HSM `item`: return to it if it is open, else open it on top."""
        self._visit(Location(noun, cluster, item or None))
        if item:
            self.current_screen.table.select_when_listed(item)

    def go_up(self, depth: int) -> None:
        """Show the screen that the first `depth` names of the current path lead to, and close those below it."""
        here = self.current_screen
        if 0 < depth < len(here.path):
            last = here.location
            while self.screen is not self.current_screen or self.current_screen.path not in (
                here.path[:1],
                here.path[:depth],
            ):
                self.pop_screen()
            self.go("fleet" if depth == 1 else "cluster", here.cluster)
            self._last = last

    def action_last(self) -> None:
        """Return to the screen that was shown before this one."""
        if self._last is None:
            self.notify("no other screen was shown yet")
        else:
            self._visit(self._last)

    def _visit(self, where: Location) -> None:
        wanted = self._create(where)
        if wanted is None:
            return
        if not wanted.is_same(self.current_screen):
            self._last = self.current_screen.location
        if any(wanted.is_same(screen) for screen in self.screen_stack):
            while not wanted.is_same(self.screen):
                self.pop_screen()
        else:
            wanted.noun = where.noun
            wanted.table.select_when_listed(where.item)
            self.push_screen(wanted)

    def _create(self, where: Location) -> BaseScreen | None:
        """Return the screen; None if it needs a cluster and there is none."""
        from hsmctl.screens.views.cluster_screen import ClusterBaseScreen

        noun, cluster, item = where
        whose = (self.sessions.of(cluster) if cluster else None) or self.session
        kind = screen_class(noun, by_coverage=whose.by_coverage)
        make: Callable[..., BaseScreen] = kind
        if not issubclass(kind, ClusterBaseScreen):
            return make(self.sessions if issubclass(kind, OverallScreen) else whose)
        if cluster is None:
            self.notify(f"which cluster? :{noun} NAME", severity="warning", markup=False)
            return None
        return make(whose, cluster, item or "") if noun == "hsm" else make(whose, cluster)

    def show_fleet(self) -> None:
        """Show the clusters of `sessions`, which has changed."""
        self._last = None
        if isinstance(self.screen, FleetScreen):
            self.screen.move(self.sessions)

    @on(BaseScreen.FormOpened)
    def _form_opened(self, event: BaseScreen.FormOpened) -> None:
        from hsmctl.screens.views.command_form import open_form

        open_form(event.screen, event.window, event.command, event.arguments)

    def action_theme(self, name: str = "") -> None:
        """Set the theme, or offer a choice."""
        if name in self.available_themes:
            self.theme = name
        else:
            self.search_themes()

    def watch_theme(self, theme: str) -> None:
        """Save the chosen theme."""
        if self.is_running:
            self.remember(replace(self.remembered, theme=theme))

    async def action_quit(self) -> None:
        """Quit; ask first if changes are still running."""
        runs = [run for session in self.sessions.members for run in session.fleet.runs if run.running]
        if not (runs or self.background_commands.titles):
            self.exit()
            return
        from hsmctl.screens.widgets.quit_window import QuitWindow

        if not isinstance(self.screen, QuitWindow):
            window = QuitWindow(runs, self.background_commands.titles)
            self.push_screen(window, lambda leaves: self.exit() if leaves else None)

    def update_header(self) -> None:
        """Redraw the header and the key line of the current screen."""
        if isinstance(self.screen, BaseScreen):
            self.screen.update_header()
