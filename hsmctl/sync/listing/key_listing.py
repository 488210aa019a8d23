"""Lists the keys of a cluster through cloudhsm-cli, as every crypto user whose password can be had.

`KeyListings.logins` chooses the users, `list_on_console` lists their keys, and `count` reads CloudWatch's key count,
which shows whether any keys were missed. `list` does all three. The resulting `ClusterKeyListing` also says whose keys
were not listed, and why.

A password that cannot be read, a locked user or a failed listing leaves out only that user's keys. No key is used.
"""

import logging
import threading
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.metrics import Samples
from hsmctl.base.errors import Conflict, Denied, HsmctlError, Interrupted, PinError, TimedOut
from hsmctl.base.evidence import Failed
from hsmctl.base.fanout import fan_out, run_within, timeout_outcome
from hsmctl.base.progress import Activity, record_activity
from hsmctl.base.time_limit import answer_timeout, end_of_limit
from hsmctl.cluster.audit_logs import AuditLogs, LogRequest
from hsmctl.cluster.rules.count_gaps import latest_hsm_counts, select_recent
from hsmctl.connection import Service
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import KMS_USER, HsmUser, Role, check_may_log_in, find
from hsmctl.password.places import PasswordPlaces
from hsmctl.sync.listing.key_labels import KeyLabelCache
from hsmctl.sync.listing.recent_metrics import RecentMetrics
from hsmctl.sync.listing.running_changes import login_after_rotation
from hsmctl.sync.listing.second_listing import CopyWait, refresh_differing_keys
from hsmctl.sync.rules.checking.required_keys import RequiredUsers
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC
from hsmctl.sync.rules.evidence.key_events import has_unlisted_key
from hsmctl.sync.rules.listing.key_count import HighestKeyCount, keeps_changing
from hsmctl.sync.rules.listing.key_listing import ClusterKeyListing, count_still_connected
from hsmctl.sync.rules.listing.key_scope import UnlistedReason, UnlistedUser
from hsmctl.token.login import Login
from hsmctl.token.rules.key_availability import KeyUnavailable

if TYPE_CHECKING:
    from hsmctl.host.io.cli_console import CliConsole
    from hsmctl.host.io.cli_session import CliSession

_logger = logging.getLogger(__name__)
_MAX_PARALLEL_USERS = 4
"""Users that list at the same time; sshd allows ten sessions on a connection (MaxSessions)."""
_USER_LIST_SECONDS = 20.0
"""How long prompts wait for the list of users. Beside a failed HSM, applications may be down meanwhile."""


@dataclass(frozen=True, slots=True)
class _UserKeys:
    """What one crypto user has listed."""

    keys: Sequence[ReportedKey]
    missed_keys: int
    """How many keys cloudhsm-cli announced but did not list."""
    later_error: HsmctlError | None = None
    """What failed in the session after the listing."""
    connected: int | None = None
    """How many HSMs were connected both before and after it; None for a search or a count."""


@dataclass(frozen=True, slots=True)
class ListingLogins:
    """The crypto users that are to list a cluster's keys."""

    logins: tuple[Login, ...]
    left_out: ClusterKeyListing
    """A listing without keys, which says why the other crypto users have no login."""
    cluster_id: str = ""


class KeyListings(Service):
    """Lists and counts the keys of a cluster across its crypto users."""

    def list(
        self,
        cluster: Cluster,
        host: str | None = None,
        *,
        deadline: float | None = None,
        first: Login | None = None,
        only: Collection[str] | None = None,
    ) -> ClusterKeyListing:
        """List the keys through a client host, and add AWS's key count for comparison.

        `first` and `only` choose the users, as in `logins`. Raises HsmctlError if no client host could
        list the cluster's users.
        """
        metrics = RecentMetrics(self.connection, [cluster])
        metrics.read_ahead([KEY_METRIC])
        with self.connection.console.open(cluster.cluster_id, host) as console:
            logins = self.logins(cluster.cluster_id, console.users(), first=first, only=only)
            listing = self.list_on_console(console, logins, deadline=deadline)
        self.use(KeyLabelCache).remember(cluster.cluster_id, listing)
        return replace(listing, count=self.count(cluster, metrics, deadline, listing))

    def logins(
        self,
        cluster_id: str,
        users: Sequence[HsmUser],
        *,
        first: Login | None = None,
        only: Collection[str] | None = None,
    ) -> ListingLogins:
        """Choose the crypto users who will list keys, and read their passwords.

        The candidates are `first`, the users that the settings name, and every user of the cluster who may own keys.
        Each gets a login, or a reason in the result's `left_out`. A reason is either a plain omission (`with_unlisted`)
        or a failure (`with_error`):

        A user for whom no login is to be tried, such as one without a password, is omitted; see
        `_reason_to_skip`. That never applies to `first`. So is a user whose password the operator declines to type.

        A user with MFA cannot log in with a password alone. That is a failure if the user is `first`, or if a login
        would have been tried and the user's keys are required. Otherwise the user is omitted.

        A user whose login would fail, such as a locked one, is a failure, and so is a password that cannot be read. No
        password is read for a user whose login would fail. A name that is no crypto user of the cluster has only its
        error recorded, since it has no keys to miss.

        Args:
            users: All users of the cluster.
            first: A login to use first; by default the context's own user comes first.
            only: If given, all other users are left out, apart from `first`.
        """
        configured_users = self.connection.logins.named_users(cluster_id)
        owners = [user.name for user in users if user.may_own_keys]
        mfa_users = [user.name for user in users if user.may_own_keys and user.mfa and user.healthy]
        supplied_logins = {first.user.lower(): first} if first else {}
        logins = []
        left_out = self.empty_listing(cluster_id)
        for name in dict.fromkeys((*supplied_logins, *configured_users, *owners)):
            skip_reason = self._reason_to_skip(cluster_id, name, is_named=name in configured_users, only=only)
            if name in mfa_users and (skip_reason is None or skip_reason.reason is UnlistedReason.NO_PASSWORD):
                is_wanted = name in supplied_logins or (skip_reason is None and name not in left_out.accepted_users)
                left_out = self._with_mfa_user(left_out, cluster_id, name, is_wanted=is_wanted)
                continue
            if skip_reason and name not in supplied_logins:
                if name in owners:
                    left_out = left_out.with_unlisted(skip_reason)
                continue
            try:
                check_may_log_in(find(users, name), Role.CRYPTO_USER, users)
            except (Conflict, Denied) as error:
                if name in owners:
                    left_out = left_out.with_error(name, error)
                else:
                    left_out = replace(left_out, errors={**left_out.errors, name: error})
                continue
            try:
                logins.append(supplied_logins.get(name) or self.connection.logins.get(cluster_id, name))
            except Interrupted:
                raise
            except HsmctlError as error:
                left_out = left_out.without_password(name, error)
        return ListingLogins(tuple(logins), left_out, cluster_id)

    def empty_listing(self, cluster_id: str) -> ClusterKeyListing:
        """Return a listing without keys, which knows whose keys the cluster's settings do not require.

        These `accepted_users` are `kmsuser` and the users in the settings `count_only_users` and `retired_users`,
        unless the context logs in as them.
        """
        context = self.connection.context_of(cluster_id)
        required = RequiredUsers.of(context.checked_users, context.excused_users)
        return ClusterKeyListing(accepted_users=required.accepted)

    def ask_passwords(self, cluster_id: str) -> None:
        """Prompt for the passwords that the running work may ask for, before a time limit starts.

        Errors are ignored here, because the listing reports them later.
        """
        logins = self.connection.logins
        names = [name for name in logins.users_to_ask(cluster_id) if not logins.has_password(cluster_id, name)]
        named_users = logins.named_users(cluster_id)
        if not set(names).issubset(named_users):  # `passwords` also has admins
            owners = [user.name for user in self.users(cluster_id) if user.may_own_keys and not user.mfa]
            names = [name for name in names if name in (*named_users, *owners)]
        for name in names:
            try:
                logins.get(cluster_id, name)
            except Interrupted:
                raise
            except HsmctlError as error:
                _logger.info("the password of %s was not read: %s", name, error)

    def users(self, cluster_id: str) -> Sequence[HsmUser]:
        """Return the users whom a prompt may concern; none if no client host lists them soon."""

        def read() -> Sequence[HsmUser]:
            with self.connection.console.open(cluster_id, None) as console:
                return console.users()

        deadline = self.clock.monotonic() + _USER_LIST_SECONDS
        try:
            return run_within(read, "the client host", clock=self.clock, deadline=deadline)
        except HsmctlError as error:  # the listing reports it
            _logger.info("the users were not read before the prompts: %s", error)
            return ()

    def list_on_console(
        self,
        console: CliConsole,
        logins: ListingLogins,
        *,
        deadline: float | None = None,
        after_listing: Callable[[CliSession], None] | None = None,
        having: Mapping[str, str] | None = None,
        wait: CopyWait | None = None,
        only_count: bool = False,
    ) -> ClusterKeyListing:
        """List the keys of these users, several at a time, on a client host that is open already.

        Each user gets a thread, and a semaphore limits how many are logged in at once. At the deadline this method
        returns without waiting for the threads. `has_ended` then keeps those that still wait for their turn from
        logging in.

        The result is `logins.left_out` with each user's keys or error added. A user who ran out of time has both if its
        first pages of keys had arrived, which its entry in `activities` records. The result lacks AWS's key count.

        Args:
            deadline: The monotonic time at which the keys that have arrived are returned, and no further user logs in.
            after_listing: Called in each user's session after the listing, to read more without another login.
            having: Attribute values that select keys, as in `CliSession.keys`, to look for one key.
            wait: Says for which keys to wait, because they may still be being copied between HSMs.
            only_count: List no key, and return their number in `missed_keys`.
        """
        logins_by_user = {login.user.lower(): login for login in logins.logins}
        free_sessions = threading.Semaphore(_MAX_PARALLEL_USERS)
        has_ended = threading.Event()
        activities: dict[str, Activity] = {}

        def list_as(login: Login) -> _UserKeys:
            if has_ended.is_set():
                raise timeout_outcome(login.user).error
            read = partial(self._list_user_keys, login=login, after_listing=after_listing, having=having)
            if only_count:
                read = partial(_count_user_keys, login=login)
            try:
                return read(console, wait)
            except KeyUnavailable as refusal:
                return self._retry_without_availability_check(refusal, console, read, wait)

        def list_keys(user: str) -> _UserKeys:
            with free_sessions, record_activity() as activity:
                activities[user] = activity
                try:
                    return list_as(logins_by_user[user])
                except PinError:
                    new_login = login_after_rotation(self.connection, logins.cluster_id, logins_by_user[user], deadline)
                    if new_login is None:
                        raise
                    return list_as(new_login)

        try:
            outcomes = dict(fan_out(tuple(logins_by_user), list_keys, clock=self.clock, deadline=deadline))
        finally:
            has_ended.set()
        listing = logins.left_out
        connected_counts = []
        for user in logins_by_user:
            outcome = outcomes[user]
            if isinstance(outcome, Failed):
                if isinstance(outcome.error, TimedOut) and user in activities:
                    listing = _with_first_pages(listing, user, activities[user])
                listing = listing.with_error(user, outcome.error)
                continue
            listing = listing.with_keys(user, outcome.value.keys, outcome.value.missed_keys)
            if outcome.value.later_error:
                listing = listing.with_error(user, outcome.value.later_error)
            if outcome.value.connected is not None:
                connected_counts.append(outcome.value.connected)
        return replace(listing, connected=min(connected_counts, default=None))

    def count(
        self,
        cluster: Cluster,
        metrics: RecentMetrics | None = None,
        deadline: float | None = None,
        listing: ClusterKeyListing | None = None,
    ) -> HighestKeyCount:
        """Read CloudWatch's count of token keys. It is unknown unless every ACTIVE HSM has a recent count.

        The result has the highest count of any HSM, and `is_changing` if the counts are too unsteady to rely on.

        The count can show that `listing` is complete although some users did not log in: with 40 keys counted and 40
        listed, none is left for those users (`rests_on_count`). But the count is minutes old, and one of them may have
        created a key since. So in that case, or without a listing, the audit logs are searched for a newer key, and
        such a key marks the count as changing.
        """
        hsm_ids = [hsm.hsm_id for hsm in cluster.active_hsms]
        read = partial((metrics or RecentMetrics(self.connection, [cluster])).samples, KEY_METRIC, hsm_ids)
        try:
            samples = run_within(read, "CloudWatch", clock=self.clock, deadline=self._count_deadline(deadline))
        except HsmctlError:
            return HighestKeyCount()
        now = self.clock.now()
        counts = latest_hsm_counts(select_recent(samples, now))
        if not counts or len(counts) != len(hsm_ids):
            return HighestKeyCount()
        count = HighestKeyCount(max(counts.values()), keeps_changing(samples.values()))
        # The logs are searched only if a conclusion depends on the count.
        if count.is_changing or (listing and not replace(listing, count=count).scope.rests_on_count):
            return count
        keys = listing.keys if listing else ()
        return replace(count, is_changing=self.has_uncounted_key(cluster.cluster_id, samples, keys, now, deadline))

    def has_uncounted_key(
        self,
        cluster_id: str,
        samples: Samples,
        keys: Sequence[ReportedKey],
        listed_at: datetime,
        deadline: float | None,
    ) -> bool:
        """Return whether the audit logs show a token key that is newer than the last counts, and was not listed."""
        counted_at = min(values[-1].at for values in samples.values())
        request = LogRequest(cluster_id=cluster_id, since=counted_at, until=self.clock.now())
        logs = self.use(AuditLogs).read(request, tuple(samples), self._count_deadline(deadline))
        return has_unlisted_key({hsm_id: log.entries for hsm_id, log in logs.items()}, keys, listed_at)

    def _count_deadline(self, deadline: float | None) -> float:
        return min(self.clock.monotonic() + answer_timeout(), deadline or end_of_limit(self.clock))

    def _with_mfa_user(
        self, listing: ClusterKeyListing, cluster_id: str, name: str, *, is_wanted: bool
    ) -> ClusterKeyListing:
        """Return the listing with a user left out who needs MFA and so cannot log in with a password alone.

        Args:
            is_wanted: Whether the user's keys were to be listed, which makes this a failure.
        """
        why = "it uses MFA"
        fix = self.use(PasswordPlaces).mfa_hint(cluster_id, name)
        if is_wanted:
            return listing.with_error(name, Denied(f"user {name}", why, fix))
        return listing.with_unlisted(UnlistedUser(user=name, reason=UnlistedReason.NO_PASSWORD, why=why, fix=fix))

    def _reason_to_skip(
        self, cluster_id: str, name: str, *, is_named: bool, only: Collection[str] | None
    ) -> UnlistedUser | None:
        """Return why no login of this user is tried; None if one is.

        A login is tried if the user's password can be had. None is tried for a user outside `only`, or for `kmsuser`
        unless it is named.

        Args:
            is_named: Whether the settings name the user as one of the cluster's crypto users.
        """
        if only is not None and name not in map(str.lower, only):
            return UnlistedUser(user=name, reason=UnlistedReason.NOT_ASKED, why="only other users were to be listed")
        if name == KMS_USER and not is_named:
            return UnlistedUser(user=name, reason=UnlistedReason.KMS, why="KMS manages its password")
        if self.connection.logins.can_get_password(cluster_id, name):
            return None
        command = self.use(PasswordPlaces).missing_place_command(cluster_id, name)
        fix = f"say where the password of {name} is stored: " + command
        return UnlistedUser(user=name, reason=UnlistedReason.NO_PASSWORD, why="its password is not stored", fix=fix)

    def _retry_without_availability_check(
        self,
        refusal: KeyUnavailable,
        console: CliConsole,
        read: Callable[[CliConsole, CopyWait | None], _UserKeys],
        wait: CopyWait | None,
    ) -> _UserKeys:
        """Repeat a refused listing with the key availability check off; if that fails, raise the refusal.

        The Client SDK's check can refuse a whole listing because one key is on fewer than two HSMs.
        """
        try:
            with console.without_availability_check() as lenient_console:
                return read(lenient_console, wait)
        except HsmctlError as error:
            _logger.info("keys were not listed without the availability check: %s", error)
            raise refusal from error

    def _list_user_keys(
        self,
        console: CliConsole,
        wait: CopyWait | None,
        *,
        login: Login,
        after_listing: Callable[[CliSession], None] | None,
        having: Mapping[str, str] | None,
    ) -> _UserKeys:
        """Log in as one user and list its keys. An error after the listing is returned with the keys.

        `session.keys` returns the keys and the total that cloudhsm-cli announced. Unless `having` selects keys, those
        that differ between HSMs are read again after a pause, because they may only be new (`refresh_differing_keys`).
        cloudhsm-cli drops a failed HSM without a word, so its HSMs are counted before and after all that.
        """
        user_keys = None
        later_error = None
        try:
            with console.login(login, Role.CRYPTO_USER) as session:
                if having:
                    return _UserKeys(session.keys(having)[0], 0)
                hsms_before = session.known_hsms()
                keys, total = refresh_differing_keys(session, *session.keys(), self.connection, wait)
                try:
                    if after_listing:
                        after_listing(session)
                except HsmctlError as error:
                    later_error = error
                connected = count_still_connected(hsms_before, session.hsms())
                user_keys = _UserKeys(keys, max(0, (total or 0) - len(keys)), connected=connected)
                if later_error:
                    raise later_error  # the login has to learn of a password that is refused late
        except HsmctlError as error:
            if user_keys is None:
                raise
            return replace(user_keys, later_error=error)
        return user_keys


def _count_user_keys(console: CliConsole, _wait: CopyWait | None, *, login: Login) -> _UserKeys:
    with console.login(login, Role.CRYPTO_USER) as session:
        return _UserKeys((), session.count_keys())


def _with_first_pages(listing: ClusterKeyListing, user: str, activity: Activity) -> ClusterKeyListing:
    """Add the keys that a user had listed when the time ran out, if it is known how many are missing.

    Args:
        activity: The progress that the user's session has recorded: the keys read so far, and a tally with the total
            that cloudhsm-cli announced.
    """
    tally = activity.slowest
    keys = activity.read_so_far(ReportedKey)
    if tally is None or tally.total is None or tally.total <= len(keys):
        return listing
    return listing.with_keys(user, keys, tally.total - len(keys))
