"""Runs the sync checks that `metrics serve` and `metrics write` make with `--sync-every`.

A check stores its result in the history, from which the next collection of metrics shows it; only messages about checks
that went wrong are returned.

Whether a cluster is due is read from that history too, so a recent check by an operator or another exporter counts,
unless it saw less. Nobody is there to answer a prompt, so only stored passwords are used.
"""

import math
from collections.abc import Collection, Iterator, Sequence
from datetime import datetime, timedelta
from typing import NamedTuple

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import ExitCode, HsmctlError, UsageError
from hsmctl.base.fanout import run_within
from hsmctl.base.secret_rounds import new_round
from hsmctl.base.settings.hints import ADD_CLIENT
from hsmctl.base.text_format import join_first_names
from hsmctl.base.time_limit import end_of_limit
from hsmctl.cluster.rules.safety_checks import has_keys
from hsmctl.connection import Connection, Service
from hsmctl.host.rules.user import KMS_USER
from hsmctl.password.places import PasswordPlaces
from hsmctl.state.recall import recall
from hsmctl.state.rules.observation import Observation, Subject, Topic, Whose
from hsmctl.state.rules.open_problems import unclosed_problems
from hsmctl.status.rules.key_check import needs_key_check, why_not_listed
from hsmctl.sync.checking.check_sources import is_only_counted, required_users
from hsmctl.sync.checking.checks import SyncChecks
from hsmctl.sync.listing.key_listing import KeyListings
from hsmctl.sync.rules.checking.request import Requirements
from hsmctl.sync.rules.checking.required_keys import (
    RequiredUsers,
    last_sufficient_check,
    settled_exit,
    unaccepted_users,
)
from hsmctl.sync.rules.checking.result import EvidenceResult
from hsmctl.sync.rules.evidence.cluster_evidence import SyncSeverity
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport


class _Attempt(NamedTuple):
    """One try to check a cluster."""

    round_began: datetime
    """The next interval counts from here, so that neither this check nor those before it stretch the interval."""
    ended: datetime


class PeriodicSyncChecks(Service):
    """Checks the clusters of one region whose keys no sync check has listed lately. It never prompts."""

    def __init__(self, connection: Connection) -> None:
        super().__init__(connection)
        self._attempts: dict[str, _Attempt] = {}
        """The last try of each cluster; one that fails leaves nothing in the history."""
        self._due_at: dict[str, datetime] = {}
        """When each cluster of the last round is due next."""
        self.results: dict[str, EvidenceResult] = {}
        """By cluster id, the results of the checks that were made with `require_keys`."""

    def run_due(
        self,
        every: timedelta,
        until: float,
        only: Collection[str] | None = None,
        *,
        require_keys: bool = False,
        reports_failures: bool = False,
    ) -> Iterator[str]:
        """Check the clusters that are due, and yield a message for each check that could not run, or does not count.

        Args:
            every: The interval after which a cluster is due again.
            until: The monotonic time at which to stop. No check starts unless the longest one so far would still fit.
            only: The ids of the clusters to consider; None for all of the context.
            reports_failures: Whether to yield a message for each check that ran and did not pass too.
        """
        round_began = self.clock.now()
        self._due_at = {}
        try:
            deadline = min(until, end_of_limit(self.clock))
            clusters = run_within(
                lambda: self._due_clusters(every, only), "CloudHSM", clock=self.clock, deadline=deadline
            )
        except HsmctlError as error:
            yield f"no sync check: {error}"
            return
        longest_check = 0.0
        for cluster in clusters:
            if self.clock.monotonic() + longest_check >= until:
                return  # the others are first next time
            self._due_at[cluster.cluster_id] = round_began + every
            began = self.clock.monotonic()
            try:
                deadline = min(until, end_of_limit(self.clock))
                yield from self._check(cluster, deadline, require_keys=require_keys, reports_failures=reports_failures)
            except HsmctlError as error:
                yield f"no sync check of {cluster.cluster_id}: {error}"
            finally:
                self._attempts[cluster.cluster_id] = _Attempt(round_began, self.clock.now())
            longest_check = max(longest_check, self.clock.monotonic() - began)

    def seconds_until_due(self) -> float:
        """Return the time until a cluster of the last round is due again; infinite if that round had none."""
        now = self.clock.now()
        return min(((due_at - now).total_seconds() for due_at in self._due_at.values()), default=math.inf)

    def _due_clusters(self, every: timedelta, only: Collection[str] | None) -> list[Cluster]:
        """Return the clusters that need a check and were not checked lately, the longest unchecked first."""
        if only is not None and not only:
            return []
        self.account.caller()  # refuses another account than the context's
        clusters = [
            cluster
            for cluster in self.account.describe_clusters(tuple(self.context.clusters))
            if (needs_key_check(cluster) or self._can_follow_only_hsm(cluster))
            and not is_only_counted(self.connection.context_of(cluster))
            and (only is None or cluster.cluster_id in only)
        ]
        ages = {cluster.cluster_id: self._time_since_check(cluster, every) for cluster in clusters}
        self._due_at = {cluster_id: self.clock.now() + every - age for cluster_id, age in ages.items()}
        due = [cluster for cluster in clusters if ages[cluster.cluster_id] >= every]
        return sorted(due, key=lambda cluster: ages[cluster.cluster_id], reverse=True)

    def _can_follow_only_hsm(self, cluster: Cluster) -> bool:
        """Return whether a cluster is meant to have one HSM, and its keys can be listed to notice one that is lost."""
        if self.connection.context_of(cluster).min_hsms != 1 or not (has_keys(cluster) and cluster.active_hsms):
            return False
        return bool(self.connection.host_names(cluster) and self._stored_users(cluster))

    def _time_since_check(self, cluster: Cluster, every: timedelta) -> timedelta:
        """Return the time since the cluster's keys were last checked, or since this process last tried.

        A missing check counts as `long_ago`, which makes the cluster due. So does a check that is dated more than one
        interval ahead, so that a wrong clock cannot suspend the checks.
        """
        now = self.clock.now()
        long_ago = now - max(timedelta(days=1), every)
        observations = recall(self.connection.history, cluster.cluster_id, now).observations
        checks = [check for check in observations if Subject(Topic.USERS) in check.scope.subjects]
        if any(problem.finding.whose is Whose.OBSERVER for problem in unclosed_problems(observations)):
            checks = [check for check in checks if not check.is_received]  # no colleague's check can close that
        check = last_sufficient_check(checks, self._listable_users(cluster, checks))
        listed_at = check.at if check and check.at < now + every else long_ago
        attempt = self._attempts.get(cluster.cluster_id)
        if attempt and listed_at <= attempt.ended:
            return now - attempt.round_began
        return now - listed_at

    def _listable_users(self, cluster: Cluster, checks: Sequence[Observation]) -> RequiredUsers:
        """Return the requirement that a check has left out no keys which this process can list."""
        logins = self.connection.logins
        unlisted_users = {user for check in checks for user in check.unlisted_users} - {KMS_USER}
        without_password = [user for user in unlisted_users if not logins.find(cluster.cluster_id, user).is_stored]
        return RequiredUsers.of(self._stored_users(cluster) or logins.named_users(cluster.cluster_id), without_password)

    def _check(self, cluster: Cluster, deadline: float, *, require_keys: bool, reports_failures: bool) -> Iterator[str]:
        """Check a cluster as the users whose passwords are stored, and yield a message for each other user.

        Raises UsageError if no useful check is possible: the cluster has no client host, its settings name no crypto
        user although keys must be listed, or none of the named users has a stored password.
        """
        if not self.connection.host_names(cluster):
            raise UsageError("it has no client host", hint=ADD_CLIENT)
        named_users = self.connection.logins.named_users(cluster.cluster_id)
        if not (named_users or self._needs_no_login(cluster, deadline)):
            hint = self.connection.use(PasswordPlaces).missing_login_hint(cluster.cluster_id)
            raise UsageError("it has no crypto user with a password", hint=hint)
        stored_users = self._stored_users(cluster)
        if named_users and not stored_users:
            raise UsageError(f"the password of {named_users[0]} is not stored", "an exporter cannot ask for it")
        with new_round(is_unattended=True):
            result = self.use(SyncChecks).check_unattended(cluster, Requirements(listed_keys=require_keys), deadline)
        if require_keys:
            self.results[cluster.cluster_id] = result
        has_passed = settled_exit(result.report) is ExitCode.OK
        if reports_failures and not has_passed:
            yield f"the sync check of {cluster.cluster_id} did not pass: {_failure_reasons(result.report)}"
        for user in named_users:
            if user not in stored_users:
                yield f"the sync check of {cluster.cluster_id} left out {user}: its password is not stored"
        if has_passed and (why := self._why_not_counted(cluster, result.report, named_users)):
            yield f"the sync check of {cluster.cluster_id} passed, but does not count as a key check. " + why

    def _why_not_counted(self, cluster: Cluster, report: CoverageReport, named_users: Sequence[str]) -> str:
        """Return whose keys a check has left out, apart from the named and the accepted users; empty if nobody's."""
        accepted = required_users(self.connection.context_of(cluster)).accepted
        unlisted_users = report.observation.unlisted_users if report.observation else ()
        if users := unaccepted_users(unlisted_users, {*accepted, *map(str.lower, named_users)}):
            return why_not_listed(users, self.use(PasswordPlaces).section(cluster.cluster_id))
        return ""

    def _needs_no_login(self, cluster: Cluster, deadline: float) -> bool:
        """Return whether the settings accept counting the keys of every crypto user that the client host reports."""
        listings = self.use(KeyListings)
        listing = run_within(
            lambda: listings.list(cluster, only=()), "the client host", clock=self.clock, deadline=deadline
        )
        return listing.needs_no_login

    def _stored_users(self, cluster: Cluster) -> list[str]:
        """Return the crypto users that the cluster's settings name, if their passwords are stored."""
        users = self.connection.logins.named_users(cluster.cluster_id)
        return [user for user in users if self.connection.logins.find(cluster.cluster_id, user).is_stored]


def _failure_reasons(report: CoverageReport) -> str:
    """Return a check's worst problem, and what else it could not see, which that problem would otherwise hide."""
    unseen = [finding.sentence for finding in report.problems[1:] if finding.severity is SyncSeverity.UNSEEN]
    return join_first_names([report.headline, *unseen], 3)
