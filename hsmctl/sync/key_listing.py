"""Lists the keys of a cluster through cloudhsm-cli, as every crypto user whose password is stored.

A password that cannot be read, a locked user or a failed listing costs only that user's keys. No key is used.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.metrics import Samples
from hsmctl.base.errors import Conflict, Denied, HsmctlError, Interrupted, TimedOut
from hsmctl.base.evidence import Failed
from hsmctl.base.fanout import each, late, within
from hsmctl.base.progress import Activity, followed
from hsmctl.base.time_limit import end_of_limit, patience
from hsmctl.cluster.audit_logs import AuditLogs, LogRequest
from hsmctl.cluster.rules.count_gaps import latest, recent
from hsmctl.connection import Service, is_stored
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import KMS_USER, HsmUser, Role, check_may_log_in, find
from hsmctl.password.places import PasswordPlaces
from hsmctl.sync.check_sources import required_users
from hsmctl.sync.key_labels import KeyLabels
from hsmctl.sync.recent_metrics import RecentMetrics
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC
from hsmctl.sync.rules.evidence.key_events import has_unlisted_key
from hsmctl.sync.rules.key_count import KeyCount, keeps_changing
from hsmctl.sync.rules.key_listing import ClusterKeyListing
from hsmctl.sync.rules.key_scope import UnlistedReason, UnlistedUser
from hsmctl.sync.second_listing import CopyWait, listed_again
from hsmctl.token.login import Login
from hsmctl.token.rules.key_availability import KeyUnavailable

if TYPE_CHECKING:
    from hsmctl.host.io.cli_console import CliConsole
    from hsmctl.host.io.cli_session import CliSession

_logger = logging.getLogger(__name__)
_AT_ONCE = 4
"""Users that list at the same time; sshd allows ten sessions on a connection (MaxSessions)."""


@dataclass(frozen=True, slots=True)
class _UserKeys:
    """What one crypto user has listed."""

    keys: Sequence[ReportedKey]
    missed_keys: int
    later_error: HsmctlError | None = None
    """What failed in the session after the listing."""


@dataclass(frozen=True, slots=True)
class ListingLogins:
    """The crypto users that are to list a cluster's keys."""

    logins: tuple[Login, ...]
    left_out: ClusterKeyListing
    """A listing without keys, which says why the other crypto users have no login."""


class KeyListings(Service):
    """The keys of whole clusters."""

    def list(
        self,
        cluster: Cluster,
        host: str | None = None,
        *,
        may_prompt: bool = False,
        deadline: float | None = None,
        first: Login | None = None,
        only: Collection[str] | None = None,
    ) -> ClusterKeyListing:
        """List the keys through a client host, and compare their number with AWS's count; see `logins`.

        Raises:
            HsmctlError: no client host could list the cluster's users.
        """
        metrics = RecentMetrics(self.connection, [cluster])
        metrics.read_ahead([KEY_METRIC])
        with self.connection.console.open(cluster.cluster_id, host) as console:
            logins = self.logins(cluster.cluster_id, console.users(), may_prompt=may_prompt, first=first, only=only)
            listing = self.through(console, logins, deadline=deadline)
        self.use(KeyLabels).remember(cluster.cluster_id, listing)
        return replace(listing, count=self.count(cluster, metrics, deadline, listing))

    def logins(
        self,
        cluster_id: str,
        users: Sequence[HsmUser],
        *,
        may_prompt: bool = False,
        first: Login | None = None,
        only: Collection[str] | None = None,
    ) -> ListingLogins:
        """Read the passwords of the crypto users among `users`, or `only` of some.

        The context's own user comes first, unless `first` is given. With `may_prompt`, the operator is asked for those
        of `user` and `crypto_users` that are not stored. No password is read for a user whose login would fail.
        """
        named = self.connection.named_crypto_users(cluster_id)
        owners = [user.name for user in users if user.may_own_keys]
        mfa_users = [user.name for user in users if user.may_own_keys and user.mfa and user.healthy]
        given = {first.user.lower(): first} if first else {}
        logins = []
        left_out = self.empty_listing(cluster_id)
        for name in dict.fromkeys((*given, *named, *owners)):
            skipped = self._reason_to_skip(cluster_id, name, is_named=name in named, may_prompt=may_prompt, only=only)
            if name in mfa_users and (skipped is None or skipped.reason is UnlistedReason.NO_PASSWORD):
                is_wanted = name in given or (skipped is None and name not in left_out.accepted_users)
                left_out = self._with_mfa_user(left_out, cluster_id, name, is_wanted=is_wanted)
                continue
            if skipped and name not in given:
                if name in owners:
                    left_out = left_out.with_unlisted(skipped)
                continue
            try:
                check_may_log_in(find(users, name), Role.CRYPTO_USER)
            except (Conflict, Denied) as error:
                if name in owners:
                    left_out = left_out.with_error(name, error)
                else:
                    left_out = replace(left_out, errors={**left_out.errors, name: error})
                continue
            try:
                logins.append(given.get(name) or self.connection.user_login(cluster_id, name))
            except Interrupted:
                raise
            except HsmctlError as error:
                left_out = left_out.with_error(name, error, UnlistedReason.UNREADABLE_PASSWORD)
        return ListingLogins(tuple(logins), left_out)

    def empty_listing(self, cluster_id: str) -> ClusterKeyListing:
        """Return the start of a cluster's listing, which knows whose keys its settings do not need."""
        return ClusterKeyListing(accepted_users=required_users(self.connection.context_of(cluster_id)).accepted)

    def ask_passwords(self, cluster_id: str) -> None:
        """Ask for the passwords that are not stored, before a time limit starts; a listing reports what fails."""
        for name in self.connection.named_crypto_users(cluster_id):
            if not is_stored(self.connection.checking_source(cluster_id, name)):
                try:
                    self.connection.user_login(cluster_id, name)
                except Interrupted:
                    raise
                except HsmctlError as error:
                    _logger.info("the password of %s was not read: %s", name, error)

    def through(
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
        """List the keys on an open console, without AWS's count. `after_listing` reads more in each user's session.

        Several users list at the same time. At the `deadline`, a monotonic time, the keys that have arrived
        are returned, and no further user logs in. `having` is a filter of `CliSession.keys`, to look for one key.
        With `only_count`, no key is listed, and `missed_keys` is their number.
        """
        logins_by_user = {login.user.lower(): login for login in logins.logins}
        sessions = threading.Semaphore(_AT_ONCE)
        has_ended = threading.Event()
        activities: dict[str, Activity] = {}

        def list_keys(user: str) -> _UserKeys:
            with sessions, followed() as activity:
                activities[user] = activity
                if has_ended.is_set():
                    raise late(user).error
                read = partial(self._keys_of, login=logins_by_user[user], after_listing=after_listing, having=having)
                if only_count:
                    read = partial(_count_of, login=logins_by_user[user])
                try:
                    return read(console, wait)
                except KeyUnavailable as refusal:
                    return self._read_despite(refusal, console, read, wait)

        try:
            outcomes = dict(each(tuple(logins_by_user), list_keys, clock=self.clock, deadline=deadline))
        finally:
            has_ended.set()
        listing = logins.left_out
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
        return listing

    def count(
        self,
        cluster: Cluster,
        metrics: RecentMetrics | None = None,
        deadline: float | None = None,
        listing: ClusterKeyListing | None = None,
    ) -> KeyCount:
        """Read AWS's count of token keys for a listing; it is unknown unless every ACTIVE HSM has a recent one."""
        hsm_ids = [hsm.hsm_id for hsm in cluster.active_hsms]
        read = partial((metrics or RecentMetrics(self.connection, [cluster])).samples, KEY_METRIC, hsm_ids)
        try:
            samples = within(read, "CloudWatch", clock=self.clock, deadline=self._count_deadline(deadline))
        except HsmctlError:
            return KeyCount()
        now = self.clock.now()
        counts = latest(recent(samples, now))
        if not counts or len(counts) != len(hsm_ids):
            return KeyCount()
        count = KeyCount(max(counts.values()), keeps_changing(samples.values()))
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
        return min(self.clock.monotonic() + patience(), deadline or end_of_limit(self.clock))

    def _with_mfa_user(
        self, listing: ClusterKeyListing, cluster_id: str, name: str, *, is_wanted: bool
    ) -> ClusterKeyListing:
        """Leave out a user who cannot log in with a password alone; that is a failure only if it was to log in."""
        why = "it uses MFA"
        fix = self.use(PasswordPlaces).mfa_hint(cluster_id, name)
        if is_wanted:
            return listing.with_error(name, Denied(f"user {name}", why, fix))
        return listing.with_unlisted(UnlistedUser(user=name, reason=UnlistedReason.NO_PASSWORD, why=why, fix=fix))

    def _reason_to_skip(
        self, cluster_id: str, name: str, *, is_named: bool, may_prompt: bool, only: Collection[str] | None
    ) -> UnlistedUser | None:
        """Return why no login of this user is tried; None if one is."""
        if only is not None and name not in map(str.lower, only):
            return UnlistedUser(user=name, reason=UnlistedReason.NOT_ASKED, why="only other users were to be listed")
        if name == KMS_USER and not is_named:
            return UnlistedUser(user=name, reason=UnlistedReason.KMS, why="KMS manages its password")
        if is_stored(self.connection.checking_source(cluster_id, name)) or (is_named and may_prompt):
            return None
        command = self.use(PasswordPlaces).missing_place_command(cluster_id, name)
        fix = f"say where the password of {name} is stored: " + command
        return UnlistedUser(user=name, reason=UnlistedReason.NO_PASSWORD, why="its password is not stored", fix=fix)

    def _read_despite(
        self,
        refusal: KeyUnavailable,
        console: CliConsole,
        read: Callable[[CliConsole, CopyWait | None], _UserKeys],
        wait: CopyWait | None,
    ) -> _UserKeys:
        """Repeat a listing that the key availability check has refused; if that fails too, the refusal stands."""
        try:
            with console.without_availability_check() as lenient_console:
                return read(lenient_console, wait)
        except HsmctlError as error:
            _logger.info("keys were not listed without the availability check: %s", error)
            raise refusal from error

    def _keys_of(
        self,
        console: CliConsole,
        wait: CopyWait | None,
        *,
        login: Login,
        after_listing: Callable[[CliSession], None] | None,
        having: Mapping[str, str] | None,
    ) -> _UserKeys:
        user_keys = None
        try:
            with console.login(login, Role.CRYPTO_USER) as session:
                if having:
                    return _UserKeys(session.keys(having)[0], 0)
                keys, total = listed_again(session, *session.keys(), self.connection, wait)
                user_keys = _UserKeys(keys, max(0, (total or 0) - len(keys)))
                if after_listing:
                    after_listing(session)
        except HsmctlError as error:
            if user_keys is None:
                raise
            return replace(user_keys, later_error=error)
        return user_keys


def _count_of(console: CliConsole, _wait: CopyWait | None, *, login: Login) -> _UserKeys:
    with console.login(login, Role.CRYPTO_USER) as session:
        return _UserKeys((), session.count_keys())


def _with_first_pages(listing: ClusterKeyListing, user: str, activity: Activity) -> ClusterKeyListing:
    """Add the keys that a user had listed when the time ran out, if it is known how many are missing."""
    tally = activity.slowest
    keys = activity.read_so_far(ReportedKey)
    if tally is None or tally.total is None or tally.total <= len(keys):
        return listing
    return listing.with_keys(user, keys, tally.total - len(keys))
