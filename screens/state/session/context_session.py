"""`ContextSession` reads the data of one context and region for all screens, and applies changes there.

At each refresh, the app calls `look` to list the clusters, starts `check` for each of `due_checks`, and then calls
`refresh_status` and `read_unfinished`. Each result goes into a new `FleetState` snapshot, `self.fleet`, which
`_set_fleet` publishes to the screens; old data stays until new data arrives. The methods run on the event loop, hand
blocking calls to threads (`call`, `stream`), and touch no widget.

A cluster's problems are derived from its `Facts`, the inputs of the rules of `hsmctl status`. These come from three
kinds of read. The status has metrics, networks and backups. A sync check (`check`) compares keys and users across HSMs,
and a host check (`check_hosts`) inspects the client hosts. Checks store what they found, and the stored results of all
processes are the cluster's `Memory`.

The *epoch* is a counter that rises whenever a change makes earlier reads outdated. For example, if an HSM is deleted
while the status is being read, the epoch rises, and the status is read again. Some reads are dropped instead.

A *run* is an operation started in this UI.
"""

from asyncio import Lock, gather
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace
from datetime import datetime, timedelta
from functools import cached_property, partial
from threading import Event as ThreadEvent
from typing import TYPE_CHECKING, NamedTuple

from hsmctl.base.clock import stoppable
from hsmctl.base.conveniences import Conveniences
from hsmctl.base.errors import HsmctlError, Interrupted, Unreachable
from hsmctl.base.evidence import Ok, Outcome
from hsmctl.base.settings import Context, ContextKind
from hsmctl.base.settings.clients import has_client_host
from hsmctl.base.settings.tokens import has_only_tokens
from hsmctl.connection import Connection
from hsmctl.screens.state.background.background_threads import call, start, stream, wait_for
from hsmctl.screens.state.facts.fleet_state import FleetState
from hsmctl.screens.state.session.arming import Arming
from hsmctl.screens.state.session.check_logins import (
    PasswordAnswers,
    collect_typed_passwords,
    may_check_unasked,
    why_not_repeated,
)
from hsmctl.screens.state.session.check_turns import CheckTurns
from hsmctl.screens.state.session.status_reads import (
    check_hosts,
    read_memory,
    read_metrics,
    read_planned_changes,
    read_status,
    read_unfinished_work,
    running_elsewhere,
    split_off_deleted,
    waiting_repairs,
)
from hsmctl.screens.state.settings.followed_settings import FollowedSettings
from hsmctl.screens.state.words.shell_commands import for_shell

if TYPE_CHECKING:
    from hsmctl.aws.cluster import Backup, Cluster
    from hsmctl.base.settings.entries import TokenEntry
    from hsmctl.change.operations import Playbook
    from hsmctl.change.rules.event import Event
    from hsmctl.change.rules.operation import Operation
    from hsmctl.change.rules.plan import Plan
    from hsmctl.screens.state.facts.cli_listing import CliListing
    from hsmctl.screens.state.facts.known_facts import HostChecks, KnownFacts
    from hsmctl.screens.state.facts.running_change import RunningChange
    from hsmctl.screens.state.facts.sync_check import CheckOptions, SyncCheck
    from hsmctl.screens.state.session.outside_changes import Circumstances
    from hsmctl.state.rules.observation import Memory
    from hsmctl.status.rules.timeline import TimelineEvent
    from hsmctl.status.unfinished import ExaminedOperations

SLOW_SECONDS = 1.5
"""The response time in seconds from which AWS counts as slow."""
_CLUSTERS_PER_PAGE = 25
_ELSEWHERE_SECONDS = 120.0
"""Seconds for which another process's operation is shown as running without reading the journal again."""
LAB_PACE = 5
"""The factor by which the intervals between automatic reads are shorter in the lab."""
STATUS_EVERY = 300.0
"""Age in seconds from which the status is read again automatically."""
_LIVE_EVERY = 90.0
"""Replaces `STATUS_EVERY` while the terminal has the focus. Together with the wait for the next refresh, the status is
then less than two minutes old."""
_METRICS_EVERY = 60.0
"""Replaces `STATUS_EVERY` while a new HSM has no metrics yet."""
_SECONDS_PER_CLUSTER = 9.0
"""Seconds per cluster between two reads of networks and backups, which cost requests for each cluster."""
_REST_FACTOR = 10
"""An automatic check is repeated no sooner than this many times its duration after it began."""
_RECENT = timedelta(seconds=5)
"""Age up to which a check uses the clusters as they were last read."""
TICK_LIFETIME = timedelta(minutes=10)
"""The age from which a reading gives no tick, unless it is repeated less often than every five minutes."""
CHECK_EVERY = timedelta(seconds=60)
"""Age from which a lab cluster is checked again automatically."""


class ShownToken(NamedTuple):
    """A PKCS#11 token with the context that names it."""

    session: ContextSession
    name: str

    @property
    def entry(self) -> TokenEntry:
        """The token's settings."""
        return next(entry for entry in self.session.connection.context.tokens if entry.name == self.name)

    @property
    def has_stored_pin(self) -> bool:
        """Whether its PIN can be read without a prompt."""
        return self.session.connection.logins.is_stored_for_token(self.entry)

    @property
    def identity(self) -> tuple[str, str]:
        """Return the names of context and token."""
        return self.session.connection.context.name, self.name

    @property
    def cluster(self) -> Cluster | None:
        """The cluster that the token belongs to, if it has one and AWS has listed it."""
        if self.entry.cluster:
            return self.session.fleet.cluster(self.entry.cluster)
        return None


class ContextSession:
    """The connection, the latest data (`fleet`) and the permission for changes of one context and region."""

    def __init__(self, connection: Connection, publish: Callable[[FleetState], None]) -> None:
        self.connection = connection
        self.arming = Arming(connection)
        context = connection.context
        self.fleet = FleetState(account=context.account_id or "", region=context.region or "")
        self.uses_aws = not has_only_tokens(context)
        """Whether AWS is asked; a context with tokens alone has no cluster to ask about."""
        self.opened_tokens: set[str] = set()
        """The names of the tokens that have accepted their PIN here."""
        self.has_focus = True
        """Whether the terminal has the focus; one that does not report it always has."""
        self.has_news = False
        """Whether a check has opened or closed a problem since the last reading of the status began."""
        self._all_read_at: datetime | None = None
        """When the status last included networks and backups."""
        self._repeat_at: dict[str, datetime] = {}
        """By cluster id: when its checks are run again. A cluster that is being checked has no entry."""
        self._intervals: dict[str, timedelta] = {}
        """By cluster id: the time between two of its checks."""
        self._begun_ids: set[str] = set()
        """The ids of the clusters for which a check of everything was begun."""
        self._hosts_checked_ids: set[str] = set()
        """The ids of the clusters whose client hosts were checked."""
        self._awaiting_password_ids: set[str] = set()
        """The ids of the clusters whose last check lacked a password, because it could not ask or was declined."""
        self._publish = publish
        self._followed_settings = FollowedSettings()
        self.epoch = 0
        """Counts the moments at which everything read before became outdated."""
        self.changes = 0
        """Counts those of them that also outdate the checks of client hosts."""
        self._read_in: dict[str, int] = {}
        """The epoch in which the last reading began: of the status, and of each cluster's keys."""
        self._check_turns: dict[str, CheckTurns] = {}
        self._checks_to_repeat: set[str] = set()
        """The ids of the clusters whose check failed before the credentials were renewed."""
        self._token_turns = CheckTurns(lambda: self.fleet.check(None))
        self._reading_stored = Lock()
        self._last_answer_seconds = 0.0
        """Seconds of the last answer of AWS."""
        self._circumstances: Circumstances | None = None
        self._reading_status = False
        self._reading_unfinished = False
        self._runs_elsewhere: tuple[RunningChange, ...] = ()
        self._examined: ExaminedOperations | None = None
        """The operations of the last reading of the journal that succeeded."""
        self._elsewhere_until = 0.0
        """Until when, on the monotonic clock, the operations of other processes count as running."""

    @cached_property
    def _facts(self) -> KnownFacts:
        from hsmctl.screens.state.facts.known_facts import KnownFacts  # the first frame imports no rules

        return KnownFacts()

    @property
    def lab(self) -> bool:
        """Return whether this is the lab's own context, which can also control the lab."""
        return self.connection.context.kind is ContextKind.LAB

    @property
    def conveniences(self) -> Conveniences:
        """Return the conveniences of the context, which only the lab has."""
        return self.connection.context.conveniences

    @property
    def tokens(self) -> tuple[ShownToken, ...]:
        """Return the context's tokens."""
        return tuple(ShownToken(self, entry.name) for entry in self.connection.context.tokens)

    async def look(self) -> None:
        """Read the clusters from AWS and the stored holds, and detect changes made outside the UI.

        The read is repeated if the epoch rises meanwhile. Nothing happens if such a read is already running.
        """
        if not self.uses_aws:
            self._set_fleet(self.fleet._replace(clusters=(), read_at=self.connection.clock.now()))
            return
        if self.fleet.reading:
            return
        self._set_fleet(self.fleet._replace(reading=True))
        try:
            epoch = None
            while epoch != self.epoch:
                epoch = self.epoch
                await self._read_clusters()
                await self.read_holds()
                await self._notice_changes()
        finally:
            self._set_fleet(self.fleet._replace(reading=False))

    def invalidate(self) -> None:
        """Mark all data as outdated, including reads that are still running, so that it is read again."""
        self.epoch += 1
        self.changes += 1
        if self.fleet.clusters:
            self._facts.forget_hosts()

    def interval(self, seconds: float) -> timedelta:
        """Return the time between two automatic readings; shorter in the lab, where they cost nothing."""
        if self.conveniences.free_reads:
            seconds /= LAB_PACE
        return timedelta(seconds=seconds)

    async def _notice_changes(self) -> None:
        """Compare cheap indicators with those of the last refresh, and outdate or reload what has changed."""
        from hsmctl.screens.state.session.outside_changes import read_circumstances

        with suppress(HsmctlError):  # then everything is still read again at its interval
            circumstances = await call(
                partial(read_circumstances, self.connection, self.fleet.clusters or (), lab=self.lab)
            )
            previous = self._circumstances or circumstances
            self._circumstances = circumstances
            if circumstances.states != previous.states:
                self.invalidate()
            elif circumstances.invalidate(previous):  # a check of the hosts may be what has stored new tests
                self.epoch += 1
            for cluster in self.fleet.clusters or ():
                if circumstances.looks.get(cluster.cluster_id) != previous.looks.get(cluster.cluster_id):
                    await self._load_stored(cluster, is_foreign=not self.fleet.check(cluster).running)
                    self._set_fleet(self.fleet)

    async def refresh_status(self, *, afresh: bool = False) -> None:
        """Read the status (metrics, networks, backups) if it is due; CloudWatch requests cost money.

        Args:
            afresh: Whether to read it even if it is not due.
        """
        if afresh or self.has_news:
            self._read_in.pop("status", None)
        self.has_news = False
        clusters = self.fleet.clusters
        context = self.connection.context
        may_be_deleted = self.uses_aws and bool(context.clusters or context.cluster or self.fleet.deleted)
        if self._reading_status or clusters is None or not (clusters or may_be_deleted):
            return
        now = self.connection.clock.now()
        read_at = self.fleet.status_read_at
        too_old = read_at is None or now - read_at >= self._status_interval
        has_changed = self.fleet.statuses.keys() != self._cluster_ids() or self._is_outdated("status")
        if not (too_old or has_changed):
            return
        self._reading_status = True
        self._read_in["status"] = self.epoch
        try:
            # The facts that views have read so far. The new status replaces these, but not later ones.
            read_before = dict(self._facts.newer)
            full_read_interval = timedelta(seconds=min(STATUS_EVERY, _SECONDS_PER_CLUSTER * len(clusters)))
            if has_changed or self._all_read_at is None or now - self._all_read_at >= full_read_interval:
                statuses = await call(partial(read_status, self.connection, has_clusters=bool(clusters)))
                self._all_read_at = now
                statuses, deleted = split_off_deleted(statuses)
                self.fleet = self.fleet._replace(deleted=deleted)
            else:
                statuses = await call(partial(read_metrics, self.connection, tuple(self.fleet.statuses.values())))
            self._facts.take(statuses, read_before)
            self._set_fleet(self.fleet._replace(status_error=None, status_read_at=now))
        except HsmctlError as error:
            self._set_fleet(self.fleet._replace(status_error=error, status_read_at=now))
        finally:
            self._reading_status = False
        if self._is_outdated("status"):
            await self.refresh_status()

    @property
    def _status_interval(self) -> timedelta:
        if any(status.facts and status.facts.new_hsms for status in self.fleet.statuses.values()):
            return self.interval(_METRICS_EVERY)
        if self.has_focus and not self.conveniences.free_reads:
            return self.interval(_LIVE_EVERY)
        return self.interval(STATUS_EVERY)

    def share(self, cluster: Cluster, epoch: int, **facts: Outcome[object]) -> None:
        """Publish facts that one view has read, so that all views show them.

        Args:
            epoch: The epoch in which the read began. The facts are dropped if it has risen since.
            facts: New values for fields of `Facts`.
        """
        if epoch == self.epoch:
            self._facts.add(cluster, facts)
            self._set_fleet(self.fleet)

    def share_keys(self, cluster_id: str, listing: CliListing) -> None:
        """Publish a listing of keys, unless one that began later is known."""
        known = self.fleet.key_listings.get(cluster_id)
        if known is None or listing.at >= known.at:
            self._set_fleet(self.fleet._replace(key_listings={**self.fleet.key_listings, cluster_id: listing}))

    def _share_checked_keys(self, cluster: Cluster, check: SyncCheck, began: datetime) -> None:
        from hsmctl.screens.state.facts.cli_listing import count_gaps, listing_of_check

        if check.coverage and (listing := listing_of_check(check.coverage.evidence, began)):
            gaps = count_gaps(self.fleet.known_problems(cluster).problems)
            self.share_keys(cluster.cluster_id, listing._replace(epoch=self._read_in[cluster.cluster_id], gaps=gaps))

    def follow_settings(self, saved: Context | None) -> None:
        """Use the hosts and users that another process has saved; `saved` is the context as the file has it."""
        connection = self.connection
        context = self._followed_settings.apply_changes(saved, connection.context)
        if context != connection.context:
            connection.use_settings(replace(connection.settings, context=context))
            self.invalidate()

    async def read_stored(self, cluster: Cluster) -> None:
        """Reload what checks have stored about the cluster, and publish it to all views."""
        await self._load_stored(cluster)
        self._set_fleet(self.fleet)

    async def _load_stored(self, cluster: Cluster, *, is_foreign: bool = False) -> Outcome[Memory] | None:
        """Load the cluster's `Memory` into its facts and return it, without publishing; None on an error.

        If its open problems are not those known so far, other facts may have changed too, so `has_news` makes the
        status due.

        Args:
            is_foreign: Whether another process may have stored it. If the problems have changed, the results of this
                UI's host checks are then dropped, so that the newer stored problems apply instead.
        """
        from hsmctl.status.rules.own_check import has_other_problems

        try:
            async with self._reading_stored:  # so that an earlier reading cannot end last
                memory = await call(partial(read_memory, self.connection, cluster))
        except HsmctlError as error:
            self.fleet = self.fleet._replace(status_error=error)
            return None
        facts = self.fleet.facts(cluster)
        if facts and has_other_problems(facts.memory, memory):
            self.has_news = True
            if is_foreign:
                self._facts.forget_read_hosts(cluster)
        self._facts.add(cluster, {"memory": memory})
        return memory

    async def read_unfinished(self) -> None:
        """Read the interrupted operations, and the resources that restore tests have left behind."""
        from hsmctl.status.rules.unfinished import in_change_words, work_problems

        if self._reading_unfinished:
            return
        self._reading_unfinished = True
        epoch = None
        try:
            while epoch != self.epoch:
                epoch = self.epoch
                statuses = tuple(self.fleet.statuses.values())
                work, examined = await call(lambda: read_unfinished_work(self.connection))
                self._examined = examined or self._examined
                if self._examined is not None:
                    await self._note_runs_elsewhere(self._examined)
                problems = tuple(map(in_change_words, work_problems(statuses, work)))
                if problems != self.fleet.unfinished:
                    self._set_fleet(self.fleet._replace(unfinished=problems))
        except HsmctlError as error:
            self._set_fleet(self.fleet._replace(status_error=error))
        finally:
            self._reading_unfinished = False

    async def _note_runs_elsewhere(self, examined: ExaminedOperations) -> None:
        """Record the operations that other processes are running in this account and region, or have finished."""
        from hsmctl.screens.state.facts.running_change import change_from_journal

        fleet = self.fleet
        clock = self.connection.clock
        operations = await call(
            partial(running_elsewhere, self.connection, examined.running, fleet.account, fleet.region)
        )
        earlier_waiting = self._facts.waiting_repairs
        self._facts.waiting_repairs = await call(partial(waiting_repairs, self.connection, self._cluster_ids()))
        earlier_progress = [(run.operation_id, run.done) for run in self._runs_elsewhere]
        self._runs_elsewhere = tuple(
            self._with_cluster_name(change_from_journal(operation, clock.now())) for operation in operations
        )
        self._elsewhere_until = clock.monotonic() + _ELSEWHERE_SECONDS
        finished_ids = examined.finished_ids - {run.operation_id for run in self.fleet.runs}
        progress = [(run.operation_id, run.done) for run in self._runs_elsewhere]
        has_moved = (progress, self._facts.waiting_repairs) != (earlier_progress, earlier_waiting)
        if finished_ids != self.fleet.finished_elsewhere or has_moved:
            self._set_fleet(self.fleet._replace(finished_elsewhere=finished_ids))

    def _with_cluster_name(self, run: RunningChange) -> RunningChange:
        if run.plan.cluster_id and (cluster := self.fleet.cluster(run.plan.cluster_id)):
            return replace(run, cluster_name=cluster.name)
        return run

    @property
    def running(self) -> tuple[RunningChange, ...]:
        """Return the operations that run here, then those that other processes were just seen to run."""
        own_runs = tuple(run for run in self.fleet.runs if run.running)
        if self._runs_elsewhere and self.connection.clock.monotonic() < self._elsewhere_until:
            return *own_runs, *self._runs_elsewhere
        return own_runs

    def _is_outdated(self, read_name: str) -> bool:
        """Return whether the last read of `read_name` (`status` or a cluster id) began in an earlier epoch."""
        return self._read_in.get(read_name) != self.epoch

    def _cluster_ids(self) -> set[str]:
        return {cluster.cluster_id for cluster in self.fleet.clusters or ()}

    async def _read_clusters(self) -> None:
        try:
            asked_at = self.connection.clock.now()  # the answer may lack a change that ends meanwhile
            previous_seconds = self._last_answer_seconds
            account, region, clusters, self._last_answer_seconds = await call(self._read_account_and_clusters)
            if clusters != self.fleet.clusters or self.running or any(self._facts.planned.values()):
                self._facts.planned = await call(partial(read_planned_changes, self.connection, clusters, asked_at))
                self._facts.planned_at = asked_at
            slow_twice = min(previous_seconds, self._last_answer_seconds) >= SLOW_SECONDS
            slow_seconds = self._last_answer_seconds if slow_twice else 0.0
            # The last error was not just a missing answer, so the credentials may have been renewed.
            if self.fleet.error and not isinstance(self.fleet.error, Unreachable):
                self._reread_after_sign_in()
            if self.fleet.account not in ("", account):
                self._leave_account()
            unlisted = {**self.fleet.unlisted, **dict.fromkeys(self._cluster_ids(), self.fleet.account)}
            for cluster in clusters:
                unlisted.pop(cluster.cluster_id, None)
            fleet = self.fleet._replace(account=account, region=region, clusters=clusters, error=None)
            self._set_fleet(fleet._replace(unlisted=unlisted, read_at=asked_at, slow_seconds=slow_seconds))
        except HsmctlError as error:
            self._set_fleet(self.fleet._replace(error=error))

    def _reread_after_sign_in(self) -> None:
        """Have everything read again, because AWS accepts the credentials again."""
        self.invalidate()
        self._checks_to_repeat = {
            cluster_id for cluster_id, check in self.fleet.checks.items() if check.may_be_repeated
        }

    def _leave_account(self) -> None:
        """Drop what held only for the last account: renewed credentials can be another's."""
        self.arming.disarm()
        self.fleet = self.fleet._replace(deleted=())
        self.invalidate()

    def close_finished_repair(self, cluster: Cluster) -> None:
        """Stop showing how the cluster's repair has ended."""
        if self._facts.repairs.finished.pop(cluster.cluster_id, None):
            self._set_fleet(self.fleet)

    def seen_events(self, cluster: Cluster) -> tuple[TimelineEvent, ...]:
        """Return when the cluster's HSMs and the links of its clients were seen to go down or come back."""
        link_events = self._facts.links.events.get(cluster.cluster_id, ())
        return *link_events, *self._facts.hsms.events.get(cluster.cluster_id, ())

    async def read_holds(self) -> None:
        """Read the holds on clusters; if that fails, the last known ones stay, with the error."""
        from hsmctl.change.storage import HoldsUnread

        try:
            holds = await call(lambda: self.connection.holds.all())
            self._set_fleet(self.fleet._replace(holds={hold.cluster_id: hold for hold in holds}, holds_error=None))
        except HoldsUnread as error:
            self._set_fleet(
                self.fleet._replace(holds={hold.cluster_id: hold for hold in error.known}, holds_error=error)
            )
        except HsmctlError as error:
            self._set_fleet(self.fleet._replace(holds_error=error))

    def is_checked_by_coverage(self, cluster: Cluster) -> bool:
        """Return whether the cluster is checked by its own reports, not by reading each HSM separately.

        A real cluster looks like a single token to its clients, so the check relies on CloudWatch and on cloudhsm-cli's
        cluster coverage. As in `sync check`, that holds for the lab too. Several tokens of a context are compared in
        addition.
        """
        from hsmctl.sync.checking.check_sources import has_evidence

        return has_evidence(self.connection.context, cluster.cluster_id)

    async def check(self, cluster: Cluster, options: CheckOptions | None = None, *, is_requested: bool = False) -> None:
        """Run a sync check of the cluster, and publish its results as they arrive.

        Options hold for this check alone. If a check is running, one that the operator has requested follows it.

        A check with `options.once` is the suggested next step of a problem, and is listed in `fleet.step_checks` so
        that the step shows as running. In the lab, a check during which the epoch rose is repeated.
        """
        turns = self._check_turns.setdefault(cluster.cluster_id, CheckTurns(lambda: self.fleet.check(cluster)))
        step_ids = {cluster.cluster_id} if options and options.once else set()
        self._set_fleet(self.fleet._replace(step_checks=self.fleet.step_checks | step_ids))
        try:
            check = partial(self._check_with_passwords, cluster, options)
            has_run = await turns.run(check, options, is_requested=is_requested)
        finally:
            self._set_fleet(self.fleet._replace(step_checks=self.fleet.step_checks - step_ids))
        if has_run and self.conveniences.free_reads and self._is_outdated(cluster.cluster_id):
            without_key_use = options and replace(options, deep=False)
            await self.check(self.fleet.cluster(cluster.cluster_id) or cluster, without_key_use)

    async def _check_with_passwords(self, cluster: Cluster, options: CheckOptions | None) -> bool:
        """Run a check if its passwords can be had, and return whether it has run."""
        from hsmctl.screens.state.facts.sync_check import CheckOptions

        answers = await self._collect_passwords(cluster, options)
        if answers is PasswordAnswers.NOT_ASKED:  # it would store a failure that is not the cluster's
            return False
        if answers is PasswordAnswers.DECLINED:
            options = (options or CheckOptions()).after_declining()
        await self._check(cluster, options)
        return True

    async def _collect_passwords(self, cluster: Cluster, options: CheckOptions | None) -> PasswordAnswers:
        """Ask for a check's passwords right after the key press. Without all of them, no check follows by itself."""
        answers = PasswordAnswers.ANSWERED
        if options and (options.skips_keys or options.names):
            return answers
        if self._has_hosts_to_check(cluster) and self.connection.logins.check_needs_typing(cluster):
            answers = await wait_for(start(partial(collect_typed_passwords, self.connection, cluster.cluster_id)))
        if answers is PasswordAnswers.ANSWERED:
            self._awaiting_password_ids.discard(cluster.cluster_id)
        else:
            self._awaiting_password_ids.add(cluster.cluster_id)
        return answers

    async def check_everything(
        self, cluster: Cluster, options: CheckOptions | None = None, *, is_requested: bool = False
    ) -> None:
        """Check keys, users and client hosts, as `status --all` does, and note when that is due again."""
        clock = self.connection.clock
        began = clock.now()
        began_awake = clock.monotonic()  # this clock stands still while the machine is suspended
        waits_for_operator = self.would_ask_password(cluster)
        self._repeat_at.pop(cluster.cluster_id, None)
        self._begun_ids.add(cluster.cluster_id)
        try:
            await gather(self.check(cluster, options, is_requested=is_requested), self.check_hosts(cluster))
        finally:  # also if the operator has stopped waiting
            busy_seconds = 0.0 if waits_for_operator else clock.monotonic() - began_awake
            repeat_after = timedelta(seconds=max(_LIVE_EVERY, _REST_FACTOR * busy_seconds))
            self._repeat_at[cluster.cluster_id] = began + repeat_after
            self._intervals[cluster.cluster_id] = repeat_after

    def clusters_due_for_full_check(self, shown: Cluster | None) -> list[Cluster]:
        """Return the clusters for which `check_everything` should now run without the user's request.

        A cluster whose check may ask the operator for a password is never returned, nor are
        the lab's, which are checked anyway. None is returned while the terminal lacks the focus.
        """
        if not self.has_focus or self.conveniences.free_reads:
            return []
        now = self.connection.clock.now()
        changing_ids = {run.plan.cluster_id for run in (*self.running, *self.fleet.unread_runs)}
        due_ids = {cluster_id for cluster_id, due_at in self._repeat_at.items() if due_at <= now} - changing_ids
        if shown and not changing_ids and self._may_get_first_check(shown):
            due_ids.add(shown.cluster_id)
        clusters = [cluster for cluster in self.fleet.clusters or () if cluster.cluster_id in due_ids]
        return [cluster for cluster in clusters if cluster.state.in_service and not self._why_not_repeated(cluster)]

    def _needs_operator(self, cluster: Cluster) -> bool:
        return cluster.cluster_id in self._awaiting_password_ids or self.fleet.check(cluster).needs_operator

    def _why_not_repeated(self, cluster: Cluster) -> str:
        return why_not_repeated(self.connection, cluster, needs_operator=self._needs_operator(cluster))

    @property
    def _repeated_clusters(self) -> list[Cluster]:
        """The clusters whose checks have begun, and should go on by themselves."""
        if self.conveniences.free_reads:
            return []
        cluster_ids = self._repeat_at.keys() | self._awaiting_password_ids
        return [cluster for cluster in self.fleet.clusters or () if cluster.cluster_id in cluster_ids]

    @property
    def stopped_checks(self) -> list[tuple[Cluster, str]]:
        """The clusters whose checks wait for the operator, each with the reason."""
        return [(cluster, why) for cluster in self._repeated_clusters if (why := self._why_not_repeated(cluster))]

    @property
    def checks_state(self) -> str:
        """`stopped` or `paused` if checks that have begun are not being repeated; else empty."""
        if self.stopped_checks:
            return "stopped"
        return "paused" if self._repeated_clusters and not self.has_focus else ""

    def _may_get_first_check(self, cluster: Cluster) -> bool:
        """Return whether `check_everything` has never run for the cluster, and may log in without being asked to."""
        if cluster.cluster_id in self._begun_ids or self.fleet.error:
            return False
        return may_check_unasked(self.connection, cluster)

    def would_ask_password(self, cluster: Cluster) -> bool:
        """Return whether a check of the cluster would prompt for a password.

        A password that has worked is kept. That is assumed if `check_everything` has finished (the cluster is in
        `_repeat_at`), and no login was refused or left without a password (`needs_operator`).
        """
        was_entered = cluster.cluster_id in self._repeat_at and not self._needs_operator(cluster)
        return not was_entered and self.connection.logins.check_needs_typing(cluster)

    @property
    def has_unchecked_hosts(self) -> bool:
        """Return whether a cluster has client hosts that were not checked here. The lab's status asks them itself."""
        if self.conveniences.free_reads:
            return False
        clusters = self.fleet.clusters or ()
        unchecked = (cluster for cluster in clusters if cluster.cluster_id not in self._hosts_checked_ids)
        return any(map(self._has_hosts_to_check, unchecked))

    def _has_hosts_to_check(self, cluster: Cluster) -> bool:
        return bool(cluster.active_hsms) and has_client_host(self.connection.context_of(cluster))

    async def check_hosts(self, cluster: Cluster) -> None:
        """Check the client hosts of a cluster, without a login."""
        changes = self.changes
        if self._has_hosts_to_check(cluster):
            await self.share_hosts(cluster, changes, await call(partial(check_hosts, self.connection, cluster)))

    async def share_hosts(self, cluster: Cluster, changes: int, outcomes: HostChecks) -> None:
        """Publish the results of a check of client hosts to all views.

        Args:
            changes: The value of `self.changes` when the check began. The results are dropped if it has risen since.
        """
        await self._load_stored(cluster)
        self._hosts_checked_ids.add(cluster.cluster_id)
        if changes == self.changes:
            self._facts.add_hosts(cluster, outcomes, self.connection.clock.now())
        self._set_fleet(self.fleet)

    async def _check(self, cluster: Cluster, options: CheckOptions | None) -> None:
        """Run one sync check, and publish each new state of it. An HsmctlError is published as `check.error`."""
        from hsmctl.screens.state.facts.sync_check import CheckOptions
        from hsmctl.screens.state.session.run_sync_check import run_check

        check = self.fleet.check(cluster)
        self._checks_to_repeat.discard(cluster.cluster_id)
        if check.skips_keys:  # its results must not stand in for those of this check
            check = check.without_results
        if cluster.cluster_id in self.fleet.old_checks:  # a part of this check must not renew the tick
            check = replace(check, hsm_ids=frozenset())
        check = replace(check, running=True, options=None if options and options.once else options)
        self._read_in[cluster.cluster_id] = self.epoch
        self._set_check(cluster, check)
        try:
            is_recent = self.fleet.read_at and self.connection.clock.now() - self.fleet.read_at < _RECENT
            if self.fleet.unread_runs or not is_recent:  # with an old list of HSMs, a client host would seem outdated
                await self._read_clusters()
            cluster = self.fleet.cluster(cluster.cluster_id) or cluster  # also if a refresh has just listed it
            began = self.connection.clock.now()
            async for latest in run_check(self.connection, cluster, check, options or CheckOptions()):
                check = replace(latest, began=began)
                if check.coverage or check.through_host:
                    check = replace(check, memory=await self._load_stored(cluster))
                self._set_check(cluster, check)
            self._share_checked_keys(cluster, check, began)
            if check.judgement and not check.through_host:  # a check of the evidence may have followed the comparison
                check = replace(check, memory=await self._load_stored(cluster))
            # `not_read` is the error that kept the HSMs from being read one by one.
            if check.not_read:
                self._complete_hint(check.not_read, cluster.cluster_id)
            check = replace(check, error=None)
        except HsmctlError as error:
            self._complete_hint(error, cluster.cluster_id)
            check = replace(check, error=error)
        finally:
            self._set_check(
                cluster, replace(check, waiting_for=frozenset(), running=False, ended=self.connection.clock.now())
            )

    async def check_tokens(self, options: CheckOptions | None = None, *, is_requested: bool = False) -> None:
        """Compare the context's tokens with each other; results are published as they arrive."""
        await self._token_turns.run(partial(self._check_tokens, options), options, is_requested=is_requested)

    async def _check_tokens(self, options: CheckOptions | None) -> bool:
        from hsmctl.screens.state.facts.sync_check import CheckOptions
        from hsmctl.screens.state.session.run_sync_check import run_check

        check = replace(self.fleet.check(None), running=True, options=options)
        self._set_fleet(self.fleet._replace(token_check=check))
        names = tuple(token.name for token in self.connection.context.tokens)  # so that no cluster is read
        request = replace(options or CheckOptions(), names=names, reads_tokens=True)
        try:
            async for latest in run_check(self.connection, None, check, request):
                check = latest
                self._set_fleet(self.fleet._replace(token_check=check))
            check = replace(check, error=None)
        except HsmctlError as error:
            self._complete_hint(error, None)
            check = replace(check, error=error)
        finally:
            check = replace(check, waiting_for=frozenset(), running=False, ended=self.connection.clock.now())
            self._set_fleet(self.fleet._replace(token_check=check))
        return True

    async def apply(self, plan: Plan, playbook: Playbook) -> RunningChange:
        """Apply a plan, publish its progress, and return the result."""
        connection = self.connection
        return await self._run_operation(plan, playbook, lambda: connection.operations.apply(plan, playbook))

    async def resume(
        self, operation: Operation, playbook: Playbook, reviewed: Plan, reasons: dict[str, str] | None = None
    ) -> RunningChange:
        """Resume an interrupted operation that was confirmed again as `reviewed`, and return the result."""
        from hsmctl.change.rules.operation import StepState

        connection = self.connection
        plan = operation.plan
        done = sum(record.state is StepState.DONE for record in operation.steps)
        return await self._run_operation(
            plan,
            playbook,
            lambda: connection.operations.resume(
                operation.operation_id, playbook, confirmed=True, reviewed=reviewed.checks, reasons=reasons
            ),
            done,
        )

    async def _run_operation(
        self, plan: Plan, playbook: Playbook, events: Callable[[], Iterator[Event]], done: int = 0
    ) -> RunningChange:
        """Run an operation on a thread, publish its progress in `fleet.runs`, and return its final state.

        Args:
            events: Starts the operation and yields its events.
            done: The number of steps that were finished before, if the operation is resumed.
        """
        from hsmctl.change.rules.event import StepDone
        from hsmctl.change.saving import has_saved
        from hsmctl.screens.state.facts.running_change import RunningChange, with_error, with_event, with_record
        from hsmctl.screens.state.session.stop_effects import read_stop_effects

        clock = self.connection.clock
        run = RunningChange(plan=plan, began=clock.now(), done=done)
        run = self._with_cluster_name(run)
        index = len(self.fleet.runs)
        self._set_fleet(self.fleet._replace(runs=(*self.fleet.runs, run)))
        try:
            async for batch in stream(partial(_until_stopped, events, run.stop_request)):
                for event in batch:
                    run = with_event(run, event, clock.now())
                    if isinstance(event, StepDone) and has_saved(run.plan.steps[event.number - 1], event.results):
                        self.connection.use_new_settings(plan.settings)  # the operation has a connection of its own
                self._set_fleet(self.fleet._replace(runs=_with_run_at(self.fleet.runs, index, run)))
        except HsmctlError as error:
            self._complete_hint(error, plan.cluster_id)
            run = with_error(run, error, clock.now())
            if run.was_stopped:  # it can have bought something while the operator was asked
                effects = await call(partial(read_stop_effects, self.connection, run))
                run = replace(run, billed=effects.billed)
        if run.operation_id:
            with suppress(HsmctlError):  # the journal may be what has failed
                operation = await call(partial(self.connection.operations.find, run.operation_id))
                run = with_record(run, operation, playbook.risk(operation) if plan.destructive else "")
        self._set_fleet(self.fleet._replace(runs=_with_run_at(self.fleet.runs, index, run)))
        return run

    def _complete_hint(self, error: HsmctlError, cluster_id: str | None) -> None:
        """Add this context, and this cluster where none is named, to the commands that an error suggests."""
        error.hint = for_shell(error.hint, self.connection.context, cluster_id)

    def due_checks(self) -> tuple[Cluster, ...]:
        """Return the clusters to check automatically: those repaired here; in the lab, all with an old check."""
        return tuple(cluster for cluster in self.fleet.clusters or () if self._is_due(cluster))

    async def backups(self, cluster: Cluster) -> tuple[Backup, ...]:
        """Read the cluster's backups, newest first.

        Raises:
            HsmctlError: AWS did not answer.
        """
        epoch = self.epoch
        backups = await call(lambda: self.connection.account.backups(cluster.cluster_id))
        self.share(cluster, epoch, backups=Ok(backups))
        return backups

    def _read_account_and_clusters(self) -> tuple[str, str, tuple[Cluster, ...], float]:
        """Read account, region and clusters, with the seconds that a page of clusters took.

        The account comes first: clusters of a wrong account must not be shown.
        """
        account = self.connection.account
        clock = self.connection.clock
        account_id = account.caller().account
        began = clock.monotonic()
        clusters = account.clusters()
        return (
            account_id,
            account.region,
            clusters,
            (clock.monotonic() - began) / (1 + len(clusters) // _CLUSTERS_PER_PAGE),
        )

    def _is_due(self, cluster: Cluster) -> bool:
        """Return whether a sync check should start by itself. Repeating a refused login would lock the user."""
        check = self.fleet.check(cluster)
        if not cluster.state.in_service or check.running:
            return False
        if cluster.cluster_id in self._checks_to_repeat:
            return True
        if not self.conveniences.free_reads:
            ends = [run.ended for run in self.fleet.runs if run.plan.cluster_id == cluster.cluster_id]
            was_changed = any(end and check.ended and end > check.ended for end in ends)
            return was_changed and check.is_overtaken and not check.login_refused
        if any(run.running and run.plan.noun == "cluster up" for run in self.fleet.runs):
            return False  # the crypto user may not exist yet
        if check.login_refused or self._is_outdated(cluster.cluster_id):
            return self._is_outdated(cluster.cluster_id)
        return check.ended is None or self.connection.clock.now() - check.ended >= CHECK_EVERY

    def notice_age(self) -> None:
        """Publish the data again if the status or a check has become too old to show anything as healthy."""
        fleet = self.fleet
        if self._old_statuses(fleet) != fleet.old_statuses or self._old_checks(fleet) != fleet.old_checks:
            self._set_fleet(fleet)

    def is_old(self, cluster: Cluster | None, listed_at: datetime | None) -> bool:
        """Return whether keys that were listed at that time are long overdue for their next check."""
        interval = self._intervals.get(cluster.cluster_id if cluster else "", timedelta())
        return listed_at is not None and self.connection.clock.now() - listed_at > max(TICK_LIFETIME, 2 * interval)

    def is_check_old(self, cluster: Cluster | None) -> bool:
        """Return whether the UI's own check gives no tick any more, whatever other commands have checked since."""
        check = self.fleet.check(cluster)
        return self.is_old(cluster, check.at) or bool(cluster and check.misses_an_hsm_of(cluster))

    def _old_checks(self, fleet: FleetState) -> frozenset[str]:
        """Return the ids of the clusters whose last check of keys is long overdue, or is older than an HSM."""
        old_ids = set()
        for cluster in fleet.clusters or ():
            checked_at = fleet.checked_at(cluster)
            if self.is_old(cluster, checked_at):
                old_ids.add(cluster.cluster_id)
            check = fleet.check(cluster)
            if checked_at and checked_at == check.at and check.misses_an_hsm_of(cluster):
                old_ids.add(cluster.cluster_id)
        return frozenset(old_ids)

    def _old_statuses(self, fleet: FleetState) -> frozenset[str]:
        """Return the ids of all clusters if the status is too old or a read has failed; otherwise none."""
        now = self.connection.clock.now()
        is_too_old = fleet.status_read_at is not None and now - fleet.status_read_at > TICK_LIFETIME
        if is_too_old or fleet.error or fleet.status_error:
            return frozenset(cluster.cluster_id for cluster in fleet.clusters or ())
        return frozenset()

    def _set_fleet(self, fleet: FleetState) -> None:
        """Derive the clusters' problems anew from the known facts, then store and publish the snapshot.

        `fleet.unfinished` has the problems about interrupted operations, each with the operation's id in `about`. An
        operation that is running, here or in another process, or has just succeeded here is not interrupted, so its
        problem is removed.
        """
        changes = [run for run in (*fleet.unread_runs, *self._runs_elsewhere) if not run.error]
        if running_ids := {run.operation_id for run in changes if run.operation_id}:
            fleet = fleet._replace(unfinished=tuple(work for work in fleet.unfinished if work.about not in running_ids))
        if fleet.clusters is not None:
            fleet = self._facts.judge(fleet, self.connection.context, self.connection.clock.now(), changes)
        self.fleet = fleet._replace(old_statuses=self._old_statuses(fleet), old_checks=self._old_checks(fleet))
        self._publish(self.fleet)

    def _set_check(self, cluster: Cluster, check: SyncCheck) -> None:
        self._set_fleet(self.fleet._replace(checks={**self.fleet.checks, cluster.cluster_id: check}))


def _until_stopped(events: Callable[[], Iterator[Event]], stop_request: ThreadEvent) -> Iterator[Event]:
    """Yield an operation's events. A stop ends it as Ctrl-C does, and is then raised as Interrupted."""
    try:
        with stoppable(stop_request):
            yield from events()
    except KeyboardInterrupt:
        raise Interrupted("stopped", "requests already sent continue") from None


def _with_run_at(runs: tuple[RunningChange, ...], index: int, run: RunningChange) -> tuple[RunningChange, ...]:
    return (*runs[:index], run, *runs[index + 1 :])
