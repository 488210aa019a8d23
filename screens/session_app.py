"""The part of the app that screens use: data, refreshing, preferences, and allowing changes.

`HsmctlApp` adds the screens. Screens import only this module, so that no import circle arises.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

from hsmctl.screens.key_queue import KeyQueue
from hsmctl.screens.state.background_commands import BackgroundCommands
from hsmctl.screens.state.background_threads import call
from hsmctl.screens.state.command_forms import CommandForms, NoCommandForms
from hsmctl.screens.state.context_session import ContextSession
from hsmctl.screens.state.fleet_state import FleetState
from hsmctl.screens.state.other_contexts import NoOtherContexts, OtherContexts
from hsmctl.screens.state.preferences import Preferences, PreferencesFile
from hsmctl.screens.state.session_group import (
    ALL,
    SessionGroup,
    UnopenedContext,
    context_name,
    open_contexts,
    open_sessions,
)
from textual.app import App
from textual.events import Event, Key, Paste
from textual.signal import Signal

from hsmctl.base.errors import HsmctlError
from hsmctl.connection import Connection

if TYPE_CHECKING:
    from textual.timer import Timer

    from hsmctl.aws.cluster import Cluster

LAB_EVERY = 15.0
AWS_EVERY = 30.0
"""Seconds between two refreshes; CloudHSM throttles DescribeClusters like any API."""
FASTEST = 2.0
"""The shortest refresh interval, in seconds."""
KEPT_BY_STOP = frozenset({"operation", "memory"})
"""Groups of workers that `:stop` does not cancel."""


class SessionApp(App[None]):
    """An app with the services of one or more contexts."""

    def __init__(
        self,
        connections: Sequence[Connection],
        closed: Sequence[UnopenedContext],
        *,
        every: float | None,
        elsewhere: OtherContexts | None,
        forms: CommandForms | None,
        keymap: Mapping[str, str] | None,
    ) -> None:
        super().__init__()
        self._memory = PreferencesFile(connections[0].settings.state_folder / "ui.json")
        self.remembered = self._memory.load()
        self.changed: Signal[FleetState] = Signal(self, "fleet")
        self.elsewhere: OtherContexts = elsewhere or NoOtherContexts()
        self.forms: CommandForms = forms or NoCommandForms()
        self.sessions = SessionGroup([ContextSession(each, self.changed.publish) for each in connections], closed)
        self._keys = dict(keymap or {})
        self.approval_file = ""
        """The file of the last quorum approval that was requested or signed here."""
        self.key_queue = KeyQueue(self, self._deliver)
        self._timer: Timer | None = None
        self.every = self.usual_interval if every is None else every
        """Refresh interval in seconds; 0 means only by hand."""
        self.background_commands = BackgroundCommands(self, self.update_header, self.look_anew)

    @property
    def session(self) -> ContextSession:
        """The context and region of the current screen."""
        raise NotImplementedError

    def go(self, noun: str, cluster: Cluster | None, item: str = "") -> None:
        """Show a screen, with the row or HSM `item`: return to it if it is open, else open it on top."""
        raise NotImplementedError

    def go_up(self, depth: int) -> None:
        """Show the screen that the first `depth` names of the current path lead to."""
        raise NotImplementedError

    def update_header(self) -> None:
        """Redraw the header and the key line of the current screen."""
        raise NotImplementedError

    def show_fleet(self) -> None:
        """Show the clusters of `sessions`, which has changed."""
        raise NotImplementedError

    @property
    def usual_interval(self) -> float:
        """The saved refresh interval of the context, or the default."""
        return self.remembered.every.get(self.sessions.members[0].connection.context.name, self._default_interval)

    @property
    def _default_interval(self) -> float:
        return LAB_EVERY if all(session.lab for session in self.sessions.members) else AWS_EVERY

    async def on_event(self, event: Event) -> None:
        """Put keys into the queue. One that comes back unused is dropped: another screen may be open by now."""
        if not isinstance(event, Key | Paste):
            await super().on_event(event)
        elif not event.is_forwarded:
            await self.key_queue.put(event)

    async def _deliver(self, event: Key | Paste) -> None:
        """Run the binding of a key at once; if it has none, send it to the widget with the focus."""
        self.app_focus = True
        if not (isinstance(event, Key) and await self._run_binding(event)):
            await super().on_event(event)

    async def _run_binding(self, key: Key) -> bool:
        if self.focused and self.focused.check_consume_key(key.key, key.character):
            return False
        return await self._check_bindings(key.key, priority=True) or await self._check_bindings(key.key)

    def start_timer(self) -> None:
        """Start to refresh at the interval, or restart."""
        if self._timer is not None:
            self._timer.stop()
        self._timer = self.set_interval(self.every, self.look) if self.every else None

    def refresh_every(self, seconds: float) -> None:
        """Set the refresh interval."""
        self.every = seconds
        self.start_timer()
        self.update_header()

    def key_of(self, name: str, declared: str) -> str:
        """Return the keys of a command: the configured ones, or its default."""
        return self._keys.get(name, declared)

    def look(self, *, afresh: bool = False) -> None:
        """Ask AWS again in the background. `afresh` includes what is otherwise asked only now and then."""
        self._start(partial(self._look, afresh=afresh), "look")

    def look_anew(self) -> None:
        """Read everything again, on all screens, because something was changed."""
        for session in self.sessions.members:
            session.outdate()
        self.look()

    def check(self, cluster: Cluster) -> None:
        """Compare a cluster's replicas in the background."""
        session = self.sessions.of(cluster) or self.session
        self._start(partial(session.check, cluster), "check")

    def remember(self, remembered: Preferences) -> None:
        """Save these preferences."""
        self.remembered = remembered
        if not self._memory.busy:
            self._start(partial(self._memory.follow, lambda: self.remembered), "memory")

    def _start(self, work: Callable[[], Any], group: str) -> None:
        """Start a worker from a function: a coroutine would print a warning if the app ended before it began."""
        self.run_worker(work, group=group)

    def on_unmount(self) -> None:
        """Save what is not saved yet."""
        self._memory.keep(self.remembered)

    def action_every(self, wanted: str = "") -> None:
        """Set and save the refresh interval."""
        try:
            seconds = 0.0 if wanted in ("off", "0") else max(FASTEST, float(wanted.removesuffix("s").strip()))
        except ValueError:
            why = f"{wanted or 'empty text'} is not a number of seconds; use :every 30 or :every off"
            self.notify(why, severity="warning", markup=False)
            return
        self.refresh_every(seconds)
        context = self.sessions.members[0].connection.context.name
        self.remember(replace(self.remembered, every={**self.remembered.every, context: seconds}))

    def action_pause(self) -> None:
        """Pause or continue refreshing."""
        self.refresh_every(0.0 if self.every else self.usual_interval or self._default_interval)

    def action_arm(self, reason: str = "") -> None:
        """Allow changes for ten minutes."""
        try:
            self.session.arming.arm(reason)
        except HsmctlError as error:
            self.notify(f"{error}: {error.hint}", severity="error", markup=False)
            return
        where = f" in {context_name(self.session)}" if self.sessions.many else ""
        self.notify(f"changes{where} are allowed for 10 minutes; :disarm ends this", markup=False)
        self.update_header()

    def action_disarm(self) -> None:
        """Forbid changes again."""
        self.session.arming.disarm()
        self.update_header()

    def action_context(self, names: str = "") -> None:
        """Switch to these contexts; without a name, list them."""
        if names:
            self.run_worker(self._switch(_split(names), ()), group="move", exclusive=True)
        else:
            known = ", ".join(self.elsewhere.contexts()) or "none"
            self.notify(f"contexts: {known}; to switch, type :context NAME", markup=False)

    def action_region(self, names: str = "") -> None:
        """Switch to these regions of the current context; without a name, show the current one."""
        if names:
            here = self.session.connection.context.name or None
            self.run_worker(self._switch((here,), _split(names)), group="move", exclusive=True)
        else:
            words = f"current region: {self.session.fleet.region}; to switch, type :region NAME, or A,B, or {ALL}"
            self.notify(words, markup=False)

    async def _switch(self, contexts: Sequence[str | None], regions: Sequence[str]) -> None:
        """Close all screens and show the fleet of other contexts or regions, where `:arm` allows changes."""
        here = self.session.connection
        try:
            found = await call(lambda: open_contexts(self.elsewhere, contexts, regions))
        except HsmctlError as error:
            self.notify(f"{error}: {error.hint}", severity="error", markup=False)
            return
        for connection in found.connections:
            connection.ask = here.ask
        while len(self.screen_stack) > 1:
            await self.pop_screen()
        self.sessions = open_sessions(found, self.changed.publish)
        self.show_fleet()
        self.refresh_every(self.usual_interval)
        self.look()

    def action_stop(self) -> None:
        """Stop waiting for answers; running changes continue."""
        for worker in list(self.workers):
            if worker.group not in KEPT_BY_STOP:
                worker.cancel()
        self.notify("stopped waiting; press r to refresh")

    async def _look(self, *, afresh: bool) -> None:
        await asyncio.gather(*(self._look_at(session, afresh=afresh) for session in self.sessions.members))

    async def _look_at(self, session: ContextSession, *, afresh: bool) -> None:
        await session.look()
        for cluster in session.due_checks():
            self.check(cluster)
        await asyncio.gather(session.refresh_status(afresh=afresh), session.read_unfinished())


def _split(names: str) -> tuple[str, ...]:
    """Split names at commas and spaces."""
    return tuple(names.replace(",", " ").split())
