"""`SessionApp`, the part of the Textual app that screens may call: sessions, refreshing and preferences.

It holds one `ContextSession` for each open context and region, in `sessions.members`. It starts their reads and checks
as workers, and publishes each new `FleetState` snapshot, which is all that is known of the clusters, through the signal
`changed`. It imports no screen, which avoids an import cycle; `HsmctlApp` in `app.py` adds the screens and implements
the abstract methods.

To *look* is to read the clusters from AWS, and whatever else is due.
"""

import asyncio
import os
from abc import abstractmethod
from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from textual.signal import Signal
from textual.worker import Worker

from hsmctl.aws.mfa_codes import SignInNotAsked
from hsmctl.base.command import Advice
from hsmctl.base.errors import HsmctlError
from hsmctl.connection import Connection
from hsmctl.screens.state.background.asking import DECLINED_SIGN_INS, allow_asking, allow_sign_in
from hsmctl.screens.state.background.background_commands import BackgroundCommands
from hsmctl.screens.state.background.background_threads import call
from hsmctl.screens.state.facts.fleet_state import FleetState
from hsmctl.screens.state.facts.last_known import keep_last_known
from hsmctl.screens.state.session.check_logins import ask_for_keys
from hsmctl.screens.state.session.context_session import ContextSession, ShownToken
from hsmctl.screens.state.session.other_contexts import OtherContexts
from hsmctl.screens.state.session.session_group import OpenedContexts, UnopenedContext, context_name, open_sessions
from hsmctl.screens.state.settings.followed_settings import adds_prompt, read_saved_context
from hsmctl.screens.state.settings.preferences import Preferences, PreferencesFile, usable_interval
from hsmctl.screens.state.words.hints import error_text
from hsmctl.screens.state.words.shell_commands import for_shell
from hsmctl.screens.state.words.short_names import cluster_name
from hsmctl.screens.widgets.base_app import BaseApp

if TYPE_CHECKING:
    from textual.timer import Timer

    from hsmctl.aws.cluster import Cluster
    from hsmctl.screens.state.facts.change_notice import ChangeNotice
    from hsmctl.screens.state.facts.sync_check import CheckOptions

LAB_EVERY = 15.0
"""Seconds between two refreshes in the lab."""
AWS_EVERY = 25.0
"""Seconds between two refreshes on AWS. With the time for an answer, no state gets older than 30 s."""
KEPT_BY_STOP = frozenset({"operation", "memory"})
"""The worker groups that `:stop` does not cancel: running changes, and the saving of preferences."""


class SessionApp(BaseApp[None]):
    """The part of the app that knows no screen. `HsmctlApp` adds the screens."""

    def __init__(
        self,
        connections: Sequence[Connection],
        closed: Sequence[UnopenedContext],
        *,
        theme: str,
        ascii_only: bool,
        every: float | None,
        other_contexts: OtherContexts | None,
        keymap: Mapping[str, str] | None,
    ) -> None:
        """Load the saved preferences and open the sessions.

        Args:
            connections: One for each context and region to show; at least one.
            closed: The contexts that could not be opened, each with its error.
            theme: The name of the colour theme; empty for the saved one.
            every: The refresh interval in seconds; 0 for only by hand, None for the saved or default one.
            other_contexts: Opens another context or region when the user switches.
            keymap: The keys that the configuration assigns, by command name.
        """
        self._preferences_file = PreferencesFile(connections[0].settings.state_folder / "ui.json")
        self.preferences = self._preferences_file.load()
        super().__init__(theme or self.preferences.theme, ascii_only=ascii_only)
        self.changed: Signal[FleetState] = Signal(self, "fleet")
        self.other_contexts = other_contexts
        """None where the context cannot be changed, as in a screenshot."""
        self.sessions = open_sessions(OpenedContexts(tuple(connections), tuple(closed)), self.changed.publish)
        self._keys = dict(keymap or {})
        self.approval_file = ""
        """The file of the last quorum approval that was requested or signed here."""
        self._timer: Timer | None = None
        self.every = self.usual_interval if every is None else every
        """Refresh interval in seconds; 0 means only by hand."""
        self.background_commands = BackgroundCommands(self, self.update_header, self.look_anew)
        self.results: tuple[ChangeNotice, ...] = ()
        """How the changes have ended since the last one began, until that is dismissed."""
        self._cluster_id = ""
        self.last_token: ShownToken | None = None
        """The token whose screens were shown last, unless a cluster or all clusters were shown since."""

    @property
    def config_file(self) -> Path:
        """Return the path of the configuration file, which need not exist."""
        from hsmctl.base.settings.loader import config_path  # the first frame does not need it

        return config_path(self.other_contexts.command.environ if self.other_contexts else os.environ)

    @property
    @abstractmethod
    def session(self) -> ContextSession:
        """Return the context and region of the current screen."""

    @abstractmethod
    def go(self, noun: str, cluster: Cluster | None, item: Hashable = "") -> None:
        """Show the screen named `noun` for a cluster, and select the row or HSM `item` on it."""

    @abstractmethod
    def go_to_token(self, noun: str, token: ShownToken) -> None:
        """Show the keys of a token, or the comparison of its context's tokens."""

    @property
    @abstractmethod
    def jump_origin(self) -> str:
        """The name of the screen from which the last jump began; empty if the current one was chosen as a tab."""

    @abstractmethod
    def return_from_jump(self) -> None:
        """Show the screen from which the last jump began."""

    @abstractmethod
    def forget_jumps(self) -> None:
        """Let escape lead up from the current screen, and not back."""

    @abstractmethod
    def show_client(self, name: str) -> None:
        """Select a client on the current screen, if that lists clients; nothing without a name."""

    @abstractmethod
    def let_screen_ask(self) -> None:
        """Let the screen that was just opened ask for the password of its reading."""

    @abstractmethod
    def update_header(self) -> None:
        """Redraw the header and the key line of the current screen."""

    @abstractmethod
    def action_new(self) -> None:
        """Open the wizard for a new cluster."""

    @property
    def usual_interval(self) -> float:
        """Return the saved refresh interval of the context, or the default."""
        return self.preferences.every.get(self.sessions.members[0].connection.context.name, self._default_interval)

    @property
    def last_cluster(self) -> Cluster | None:
        """Return the cluster whose screens were shown last, unless all clusters were shown since."""
        if self._cluster_id:
            return self.sessions.fleet.cluster(self._cluster_id)
        return None

    def key_of(self, name: str, default_keys: str) -> str:
        """Return the keys of a command: the configured ones, or its default."""
        return self._keys.get(name, default_keys)

    def start_timer(self) -> None:
        """Start to refresh at the interval, or restart."""
        if self._timer is not None:
            self._timer.stop()
        self._timer = None
        if self.every:
            self._timer = self.set_interval(self.every, self.refresh_automatically)

    def refresh_every(self, seconds: float) -> None:
        """Set the refresh interval."""
        self.every = seconds
        self.start_timer()
        self.update_header()

    def look(self, *, afresh: bool = False) -> Worker[None]:
        """Read the clusters again in the background. `afresh` also reads the status, even if it is not due."""
        return self._start_worker(partial(self._refresh_sessions, afresh=afresh), "look")

    def refresh_automatically(self) -> None:
        """Do the automatic refresh: read the data, and start the full checks that are due."""
        self.look()
        self._start_worker(self._check_what_is_due, "check")

    async def _check_what_is_due(self) -> None:
        await asyncio.gather(*map(self._follow_settings, self.sessions.members))
        self._start_due_checks()

    def _start_due_checks(self) -> None:
        """Start the full checks that are due.

        Each session decides which of its clusters are due. The cluster that the operator is looking at, or the only
        one, may also get its first check unasked, so it is named to the session that it belongs to.
        """
        shown_cluster = self.last_cluster
        clusters = self.sessions.fleet.clusters or ()
        if len(clusters) == 1:
            shown_cluster = clusters[0]
        for session in self.sessions.members:
            is_its_cluster = shown_cluster is not None and self.sessions.of(shown_cluster) is session
            for cluster in session.clusters_due_for_full_check(shown_cluster if is_its_cluster else None):
                self._start_worker(partial(session.check_everything, cluster), "check")

    def on_app_blur(self) -> None:
        """Read less often while the terminal does not have the focus."""
        self._note_focus(has_focus=False)

    def on_app_focus(self) -> None:
        """Refresh at once when the terminal gets the focus back, unless refreshing is paused."""
        was_away = not self.sessions.members[0].has_focus
        self._note_focus(has_focus=True)
        if was_away and self.every:
            self.refresh_automatically()

    def _note_focus(self, *, has_focus: bool) -> None:
        for session in self.sessions.members:
            session.has_focus = has_focus

    def follow_news(self, _: object = None) -> None:
        """Read the status again where a check has opened or closed a problem."""
        for session in self.sessions.members:
            if session.has_news:
                self._start_worker(session.refresh_status, "look")

    def show_result(self, notice: ChangeNotice) -> None:
        """Show how a change has ended, on every screen."""
        self.results += (notice,)
        self.update_header()

    def dismiss_results(self) -> None:
        """Remove the results of changes from the screens."""
        self.results = ()
        self.update_header()

    def show_error(self, error: HsmctlError) -> None:
        """Show an error and its next step for a moment."""
        self.notify(error_text(error), severity="error", markup=False)

    def notify(self, message: str, **options: Any) -> None:  # noqa: ANN401 - Textual's
        """Show a toast. A command in it that has no context yet gets that of the current screen."""
        if isinstance(message, Advice):
            message = for_shell(message, self.session.connection.context)
        super().notify(message, **options)

    def report_skipped_hosts(self) -> None:
        """Tell the user that a broken client host was skipped, and refresh so that its stored problem shows."""
        for session in self.sessions.members:
            for notice in session.connection.skip_notices.take():
                self.notify(notice, title="Skipped a client host", severity="warning", markup=False, timeout=15)
                self.look()

    def look_anew(self) -> Worker[None]:
        """Read everything again, on all screens, because something was changed.

        If a context's tokens were compared before (`token_check`), that comparison is repeated.
        It is not repeated after a refused login, because five wrong PINs lock a user.
        """
        for session in self.sessions.members:
            session.invalidate()
            check = session.fleet.token_check
            if check and not check.login_refused:  # the change may have made tokens differ, or repaired them
                self.check_tokens(session)
        return self.look()

    @property
    def awaits_sign_in(self) -> bool:
        """Whether the sign-in to AWS was cancelled, or an automatic refresh has found that it must be typed."""
        errors = (session.fleet.error for session in self.sessions.members)
        return bool(DECLINED_SIGN_INS) or any(isinstance(error, SignInNotAsked) for error in errors)

    def sign_in_again(self) -> None:
        """Read everything again, and let that ask for the sign-in, also if a running refresh does the reading."""
        self.look_anew()
        for worker in self.workers:
            if worker.group == "look":
                allow_sign_in(worker)

    def check(self, cluster: Cluster, options: CheckOptions | None = None, *, may_prompt: bool = False) -> None:
        """Check a cluster in the background. `may_prompt` is only for a check that the operator has asked for."""
        session = self.sessions.of(cluster) or self.session

        async def check() -> None:
            if may_prompt and options and options.asks_for_keys:
                await ask_for_keys(session.connection, cluster)
            await session.check(cluster, options, is_requested=may_prompt)

        checking = self._start_worker(check, "check")
        if may_prompt:
            self._announce_queued_check(session, cluster)
            allow_asking(f"check the keys of {cluster_name(cluster)}", checking)

    def check_everything(
        self,
        cluster: Cluster,
        options: CheckOptions | None = None,
        *,
        may_prompt: bool = False,
        asks_for_keys: bool = False,
    ) -> Worker[None]:
        """Read all that `status --all` reads of a cluster, as the operator has asked; return the checks' worker.

        Args:
            asks_for_keys: Whether to ask for the passwords that `--via login` asks for, whatever the options are.
        """
        session = self.sessions.of(cluster) or self.session
        self._announce_queued_check(session, cluster)

        async def check() -> None:
            await self._follow_settings(session, may_prompt=may_prompt)
            if asks_for_keys or (options and options.asks_for_keys):
                await ask_for_keys(session.connection, cluster)
            await session.check_everything(cluster, options, is_requested=True)

        checking = self._start_worker(check, "check")
        if may_prompt:
            allow_asking(f"check the keys of {cluster_name(cluster)}", checking)
        self._start_worker(partial(self._refresh_session, session, afresh=True), "look")
        return checking

    def check_without_prompt(self, cluster: Cluster) -> Worker[None]:
        """Run `check_everything`, but leave out the sync check if a password would have to be typed."""
        session = self.sessions.of(cluster) or self.session
        if not session.would_ask_password(cluster):
            return self.check_everything(cluster)
        checking = self._start_worker(partial(session.check_hosts, cluster), "check")
        self._start_worker(partial(self._refresh_session, session, afresh=True), "look")
        return checking

    def check_tokens(
        self, session: ContextSession, options: CheckOptions | None = None, *, is_requested: bool = False
    ) -> Worker[None]:
        """Compare the tokens of a context in the background. `is_requested` says that the operator has asked."""
        if is_requested:
            self._announce_queued_check(session, None)
        return self._start_worker(partial(session.check_tokens, options, is_requested=is_requested), "check")

    def _announce_queued_check(self, session: ContextSession, cluster: Cluster | None) -> None:
        if session.fleet.check(cluster).running:
            self.notify("A check is running. One more follows, unless a login is refused", timeout=3)

    def save_preferences(self, preferences: Preferences) -> None:
        """Save these preferences."""
        self.preferences = preferences
        if not self._preferences_file.busy:
            self._start_worker(partial(self._preferences_file.follow, lambda: self.preferences), "memory")

    def on_unmount(self) -> None:
        """Save what is not saved yet, and the state of the clusters for the next start."""
        self._preferences_file.keep(self.preferences)
        for session in self.sessions.members:
            if session.fleet.statuses and session.fleet.error is None:
                from hsmctl.screens.state.verdicts.cluster_verdict import last_known

                keep_last_known(session.connection, last_known(session.fleet))

    def watch_theme(self, theme: str) -> None:
        """Save the chosen theme."""
        if self.is_running:
            self.save_preferences(replace(self.preferences, theme=theme))

    def action_every(self, typed: str = "") -> None:
        """Set and save the refresh interval."""
        try:
            seconds = _parse_interval(typed)
        except ValueError:
            message = f"{typed or 'empty text'} is not a number of seconds; use :every 30 or :every off"
            self.notify(message, severity="warning", markup=False)
            return
        self.refresh_every(seconds)
        context = self.sessions.members[0].connection.context.name
        self.save_preferences(replace(self.preferences, every={**self.preferences.every, context: seconds}))

    def action_pause(self) -> None:
        """Pause or continue refreshing."""
        if self.every:
            self.refresh_every(0.0)
        else:
            self.refresh_every(self.usual_interval or self._default_interval)

    def action_arm(self, reason: str = "") -> None:
        """Allow changes for ten minutes.

        A protected context needs a `reason`, which the journal records with each change.
        """
        try:
            self.session.arming.arm(reason)
        except HsmctlError as error:
            self.show_error(error)
            return
        where = ""
        if self.sessions.many:
            where = f" in {context_name(self.session)}"
        self.notify(f"changes{where} are allowed for 10 minutes; :disarm ends this", markup=False)
        self.update_header()

    def action_disarm(self) -> None:
        """Forbid changes again, in every open context."""
        for session in self.sessions.members:
            session.arming.disarm()
        self.update_header()

    def action_stop(self) -> None:
        """Stop waiting for answers; running changes continue."""
        for worker in list(self.workers):
            if worker.group not in KEPT_BY_STOP:
                worker.cancel()
        self.notify("stopped waiting; press r to refresh")

    @property
    def _default_interval(self) -> float:
        if all(session.conveniences.free_reads for session in self.sessions.members):
            return LAB_EVERY
        return AWS_EVERY

    def _start_worker(self, work: Callable[[], Any], group: str) -> Worker[None]:
        """Start a worker from a function: a coroutine would print a warning if the app ended before it began."""
        return self.run_worker(work, group=group)

    async def _refresh_sessions(self, *, afresh: bool) -> None:
        await asyncio.gather(*(self._refresh_session(session, afresh=afresh) for session in self.sessions.members))

    async def _follow_settings(self, session: ContextSession, *, may_prompt: bool = False) -> None:
        """An open form or plan, and a running change, keep the settings that they began with."""
        if self.other_contexts and not session.lab:
            saved = await call(partial(read_saved_context, self.config_file, session.connection.context.name))
            if saved and not may_prompt and adds_prompt(saved, session.connection.context):
                return
            if not (any(screen.is_modal for screen in self.screen_stack) or session.fleet.unread_runs):
                session.follow_settings(saved)

    async def _refresh_session(self, session: ContextSession, *, afresh: bool) -> None:
        is_first_read = session.fleet.clusters is None
        await self._follow_settings(session)
        await session.look()
        if session not in self.sessions.members:  # its context was left meanwhile
            return
        if is_first_read and self.every:
            self._start_due_checks()
        for cluster in session.due_checks():
            self.check(cluster)
        await asyncio.gather(session.refresh_status(afresh=afresh), session.read_unfinished())


def _parse_interval(typed: str) -> float:
    """Return the seconds that were typed after `:every`; 0 means only by hand.

    Raises:
        ValueError: it is not a number.
    """
    if typed in ("off", "0"):
        return 0.0
    return usable_interval(float(typed.removesuffix("s").strip()))
