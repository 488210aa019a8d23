"""Reads the HSMs of a real cluster one by one, for the experimental `sync check --via each-hsm`.

A client normally sees only the whole cluster. Here cloudhsm-cli runs on a client host in isolation, so that it reaches
a single HSM. AWS does not document that, so the whole cluster is listed too, and the listings of the HSMs are trusted
only if they agree with it. A session's `serials` are the serial numbers of the HSMs that it reached, and show whether
the isolation worked.

The result is the same `Report` that a comparison of PKCS#11 tokens gives: a table with a row for each key and a column
for each HSM, which is there called a replica. Rows go by *identity* (class, id and label), and listings by
cloudhsm-cli's key *reference*.

A crypto user that cannot log in to the whole cluster is left out. After that, the first failure ends all readings, and
logins are made one at a time. So no refused password is sent again, and no user gets locked.
"""

import threading
from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from typing import TYPE_CHECKING

from hsmctl.aws.cluster import Cluster, Hsm, HsmState
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, Denied, HsmctlError, PinError, Unreachable, UsageError
from hsmctl.base.evidence import Failed, Ok
from hsmctl.base.fanout import fan_out, run_within
from hsmctl.base.settings.hints import ADD_CRYPTO_USER
from hsmctl.base.text_format import pluralize
from hsmctl.cluster.rules.count_gaps import SETTLED
from hsmctl.cluster.rules.hsm_log import why_logs_are_incomplete
from hsmctl.connection import Service
from hsmctl.host.rules.reported import ReportedKey, connected_hsms
from hsmctl.host.rules.user import HsmUser
from hsmctl.state.rules.observation import Memory
from hsmctl.sync.evidence.evidence_check import EvidenceChecks
from hsmctl.sync.listing.key_labels import KeyLabelCache
from hsmctl.sync.listing.key_listing import KeyListings, ListingLogins
from hsmctl.sync.listing.running_changes import login_after_rotation
from hsmctl.sync.replicas.replica_check import ReplicaChecks
from hsmctl.sync.rules.checking.required_keys import user_failures
from hsmctl.sync.rules.evidence.cluster_evidence import ClusterEvidence
from hsmctl.sync.rules.evidence.key_ages import key_ages
from hsmctl.sync.rules.evidence.key_events import logged_keys
from hsmctl.sync.rules.evidence.sightings import seen_key
from hsmctl.sync.rules.listing.hsm_listings import (
    ReportedListing,
    as_key,
    drop_changing_keys,
    find_contradiction,
    hsms_with_unknown_keys,
    keys_by_hsm,
)
from hsmctl.sync.rules.listing.key_listing import ClusterKeyListing
from hsmctl.sync.rules.replicas.comparison import Report, compare, with_key_scopes
from hsmctl.sync.rules.replicas.comparison_findings import ListedKey, ListedKeys
from hsmctl.sync.rules.replicas.confirmation import differing_replicas
from hsmctl.token.login import Login
from hsmctl.token.rules.key import Identity, Key
from hsmctl.token.rules.replica import Inventory, Reading, Replica

if TYPE_CHECKING:
    from hsmctl.host.io.cli_console import CliConsole
    from hsmctl.host.io.isolated_cli import IsolatedCli, ReadingSession

_MAX_PARALLEL_HSMS = 6
"""HSMs that are read at the same time; sshd allows ten sessions on a connection (MaxSessions)."""
_MOST_SINGLE_KEYS = 20
"""Up to this many differing keys are queried one by one; for more, an HSM lists all keys in full."""
_TRY_AGAIN = "keys may have changed meanwhile; try again"
_USE_LOGIN = "if this happens again, this client cannot read HSMs individually; use --via login"


class ReadingsContradict(Unreachable):
    """The listings of the HSMs and of the cluster do not fit, as when a key came and went between them."""


class ReplicaCliChecks(Service):
    """Lists the keys of each HSM of a cluster through cloudhsm-cli, and compares them."""

    def check(self, cluster: Cluster, host: str | None, memory: Memory, deadline: float) -> Report:
        """Read every ACTIVE HSM, and those that differ once more. Keys that come or go meanwhile are left out.

        The report's observation can close earlier problems only if every HSM was read, which is not so while a DEGRADED
        HSM may hold keys.

        Raises HsmctlError if an HSM was not read, or the listings cannot be trusted. That says nothing about any key.

        Args:
            host: The client host to use; None for one that serves the cluster.
            memory: The cluster's stored observations, which tell the age of keys and the problems that are open.
            deadline: The end of the time limit, on the monotonic clock.
        """
        report, made_at, keys_by_identity, cluster_key_listing = run_within(
            lambda: self._read_and_compare(cluster, host, memory, deadline),
            "the client host",
            clock=self.clock,
            deadline=deadline + 1,
        )
        checks = self.use(ReplicaChecks)
        report = checks.with_new_keys(report, memory, made_at)
        failures = user_failures(cluster_key_listing)
        report = with_key_scopes(report, {cluster.cluster_id: cluster_key_listing.scope}, failures)
        degraded = [hsm for hsm in cluster.hsms if hsm.state is HsmState.DEGRADED and not hsm.creation_failed]
        return checks.with_observation(
            report, memory, keys_by_identity, report.scope.users, deadline, every_hsm=not degraded
        )

    def users(self, cluster: Cluster, *, seconds: float) -> Mapping[str, Sequence[HsmUser]]:
        """Return the users of each ACTIVE HSM, by HSM id. Raises HsmctlError if an HSM cannot be read alone."""
        deadline = self.clock.monotonic() + seconds
        serials: set[str] = set()
        users = {}
        with self.connection.console.open(cluster.cluster_id, None) as console:
            cli = console.isolated(())
            for hsm_id, address in _addresses(cluster, console).items():
                with cli.open(hsm_id, address, deadline) as session:
                    if len(session.serials) != 1 or serials.issuperset(session.serials):
                        raise Unreachable(hsm_id, "cloudhsm-cli did not connect to this HSM alone")
                    serials.update(session.serials)
                    users[hsm_id] = session.users()
        return users

    def _read_and_compare(
        self, cluster: Cluster, host: str | None, memory: Memory, deadline: float
    ) -> tuple[Report, Mapping[Identity, datetime], ListedKeys, ClusterKeyListing]:
        """List the cluster and each HSM, repeat what is doubtful, and compare the HSMs.

        A contradiction that remains after the repetition is an error.

        Return four values: the comparison, the creation times of new missing keys, the keys behind each row of the
        comparison, and the cluster's listing, which says whose keys were covered.
        """
        began = self.clock.now()
        hsms = sorted(cluster.active_hsms, key=lambda hsm: (hsm.zone, hsm.hsm_id))
        with self.connection.console.open(cluster.cluster_id, host) as console:
            addresses = _addresses(cluster, console)
            listing_logins = self.use(KeyListings).logins(cluster.cluster_id, console.users())
            run = _ListingRun(self, console.isolated(listing_logins.logins), listing_logins, addresses, deadline)
            cluster_listing = run.list_whole_cluster(console.host)
            logins = run.logins
            listings = run.list_hsms(hsms)

            def compare_listings() -> Report:
                columns = zip(hsms, keys_by_hsm(cluster_listing, listings), strict=True)
                return compare(
                    [self._reading(cluster, hsm, addresses[hsm.hsm_id], keys, logins[0]) for hsm, keys in columns]
                )

            report = compare_listings()
            reads = 1 + len(hsms)
            doubtful_indexes = sorted(differing_replicas(report) | hsms_with_unknown_keys(cluster_listing, listings))
            if doubtful_indexes or find_contradiction(cluster_listing, listings):
                second_listings = dict(
                    zip(doubtful_indexes, run.list_hsms([hsms[index] for index in doubtful_indexes]), strict=True)
                )
                later_listing = run.list_whole_cluster(console.host)
                reads += len(doubtful_indexes) + 1
                cluster_listing, listings = drop_changing_keys(
                    cluster_listing, later_listing, listings, second_listings
                )
                if why := find_contradiction(cluster_listing, listings):
                    raise ReadingsContradict("the readings contradict each other", why, _TRY_AGAIN)
                report = compare_listings()
        clusters_now = self.plane.clusters([cluster.cluster_id])
        if {hsm.hsm_id for current in clusters_now for hsm in current.active_hsms} != set(addresses):
            raise Conflict(cluster.cluster_id, "its ACTIVE HSMs changed during the check", "try again")
        scope = replace(report.scope, users=tuple(login.user.lower() for login in logins))
        by_hsm = {hsm.hsm_id: listing for hsm, listing in zip(hsms, listings, strict=True)}
        made_at, log_shortcoming = self._new_keys(cluster, cluster_listing, by_hsm, memory, began, deadline)
        listing = replace(run.left_out, keys=tuple(cluster_listing.keys.values()), listed_by=scope.users)
        self.use(KeyLabelCache).remember(cluster.cluster_id, listing)
        if listing.unlisted:
            listing = replace(listing, count=self.use(KeyListings).count(cluster, deadline=deadline, listing=listing))
        report = replace(report, scope=scope, reads=len(logins) * reads, log_shortcoming=log_shortcoming)
        return report, made_at, run.listed_keys(by_hsm), listing

    def _new_keys(
        self,
        cluster: Cluster,
        cluster_listing: ReportedListing,
        listings: Mapping[str, ReportedListing],
        memory: Memory,
        began: datetime,
        deadline: float,
    ) -> tuple[Mapping[Identity, datetime], str]:
        """Return the creation times of the missing keys that the audit logs show to be new.

        The logs of the last 15 minutes (`SETTLED`) are read, which is longer than a copy takes. A key is not new if an
        earlier check saw it on all HSMs, if an HSM logged its deletion, or if an HSM logged having it
        (`events.holders`) and no longer lists it: such a key was lost.

        The second value says what is wrong with the logs, if that leaves the age of a key unknown; else it is empty.

        Args:
            listings: The listing of each HSM, by HSM id.
        """
        evidence = ClusterEvidence(
            cluster_id=cluster.cluster_id, active=tuple(listings), keys=tuple(cluster_listing.keys.values())
        )
        if not evidence.missing_keys:
            return {}, ""
        hsm_logs = self.use(EvidenceChecks).logs(evidence, evidence.active, SETTLED, deadline)
        logs = {hsm_id: log.entries for hsm_id, log in hsm_logs.items()}
        ages = key_ages(evidence, memory, logs)
        logged = logged_keys(evidence.missing_keys, logs, {})
        made_at = {}
        for key in evidence.missing_keys:
            age = ages[key.reference]
            events = logged[key.reference]
            holders = {hsm_id for hsm_id, listing in listings.items() if key.reference in listing.keys}
            if age.made_at and not age.was_everywhere and not events.deleted and events.holders <= holders:
                made_at[as_key(key).identity] = age.made_at
        # An age is known from a creation time, a listing on all HSMs, or a problem 15 minutes old.
        if all(age.earliest or age.was_everywhere or age.is_overdue for age in ages.values()):
            return made_at, ""
        return made_at, why_logs_are_incomplete(hsm_logs.values(), began)

    def _reading(self, cluster: Cluster, hsm: Hsm, address: str, keys: tuple[Key, ...], login: Login) -> Reading:
        replica = Replica(
            name=hsm.hsm_id, group=hsm.zone, address=address, cluster_id=cluster.cluster_id, hsm_type=cluster.hsm_type
        )
        return Reading(replica, Ok(Inventory(keys=keys, taken_at=self.clock.now(), user=login.user)))


class _ListingRun:
    """Lists the whole cluster and its single HSMs for one check, and stops all threads at the first failure.

    `list_whole_cluster` must be called first. It moves each user whose login is refused from `logins` to `left_out`, a
    listing without keys that says why crypto users were not listed. It also sets `_differing`, the references of the
    keys whose attributes differ between HSMs. `list_hsms` then logs in with the remaining `logins`, and needs
    attributes only for those keys. Both may be repeated; `listed_keys` is called at the end.
    """

    def __init__(
        self,
        checks: ReplicaCliChecks,
        cli: IsolatedCli,
        listing_logins: ListingLogins,
        addresses: Mapping[str, str],
        deadline: float,
    ) -> None:
        self._clock = checks.clock
        self._connection = checks.connection
        self._cluster_id = listing_logins.cluster_id
        self._cli = cli
        self.logins = listing_logins.logins
        self.left_out = listing_logins.left_out
        self._addresses = addresses
        self._deadline = deadline
        self._sessions = threading.Semaphore(_MAX_PARALLEL_HSMS)
        self._login_lock = threading.Lock()
        self._failures: list[HsmctlError] = []
        self._has_listed_cluster = False
        self._differing: list[str] = []
        self._keys_and_listers: dict[str, tuple[ReportedKey, str]] = {}
        """By reference, every key that the cluster has listed, and the user who did."""

    def listed_keys(self, listings: Mapping[str, ReportedListing]) -> ListedKeys:
        """Return the keys by identity (class, id and label), each with the HSMs that have it.

        A key whose label or id differs between HSMs appears under each of its identities. A key that changed during the
        check is in no HSM's listing, and so does not count as agreeing.
        """
        listed: dict[Identity, list[ListedKey]] = {}
        for reference, (key, user) in self._keys_and_listers.items():
            copies = {name: listing.keys[reference] for name, listing in listings.items() if reference in listing.keys}
            agrees = len(copies) == len(listings) and not key.differing
            versions = list(copies.values()) if key.differing else []
            for identity in {as_key(version).identity for version in versions or [key]}:
                listed.setdefault(identity, []).append(ListedKey(seen_key(key), user, tuple(copies), agrees))
        return listed

    def list_whole_cluster(self, host: str) -> ReportedListing:
        """Log in to the whole cluster as each crypto user, and list the keys.

        In the first listing, a user whose login is refused is left out from then on, unless its password has just been
        rotated. Raises HsmctlError if no crypto user could log in, or the listing failed.
        """
        keys: dict[str, ReportedKey] = {}
        serials: tuple[str, ...] = ()
        accepted_logins = []
        for first_login in self.logins:
            login = first_login
            outcome = self._list_cluster_as_user(host, login)
            if isinstance(outcome, PinError):
                new_login = login_after_rotation(self._connection, self._cluster_id, login, self._deadline)
                if new_login:
                    login = new_login
                    outcome = self._list_cluster_as_user(host, login)
            if isinstance(outcome, Denied):
                self.left_out = self.left_out.with_error(login.user.lower(), outcome)
                continue
            accepted_logins.append(login)
            serials = outcome.serials
            self._keys_and_listers |= {
                reference: (key, login.user) for reference, key in outcome.keys.items() if reference not in keys
            }
            keys = {**outcome.keys, **keys}
        self.logins = tuple(accepted_logins)
        if not self.logins:
            no_user = UsageError("the context has no crypto user", "keys cannot be listed", ADD_CRYPTO_USER)
            raise next(iter(self.left_out.errors.values()), no_user)
        self._has_listed_cluster = True
        self._differing = [reference for reference, key in keys.items() if key.differing]
        return ReportedListing(serials, keys)

    def _list_cluster_as_user(self, host: str, login: Login) -> ReportedListing | Denied:
        """Return a user's keys or, in the first listing, the refusal of its login."""
        # Without an HSM's id and address, the session reaches the whole cluster.
        with self._cli.open("", "", self._deadline) as session:
            if len(session.serials) != len(self._addresses):
                why = f"it is connected to {connected_hsms(len(session.serials), len(self._addresses))}"
                raise Unreachable(host, why, Command("client check", host, cluster=SAME_CLUSTER))
            try:
                session.log_in(login)
            except Denied as error:
                if self._has_listed_cluster:
                    raise
                return error
            return ReportedListing(session.serials, _by_reference(session.keys()))

    def list_hsms(self, hsms: Sequence[Hsm]) -> list[ReportedListing]:
        """List these HSMs in parallel, and return their listings in the same order. Raise the first failure."""
        hsm_ids = [hsm.hsm_id for hsm in hsms]
        listings = {}
        for hsm_id, outcome in fan_out(hsm_ids, self._list_hsm, clock=self._clock, deadline=self._deadline):
            if isinstance(outcome, Failed):
                self._failures.append(outcome.error)
                with self._login_lock:  # a login that is under way must be recorded before another check logs in
                    raise self._failures[0]
            listings[hsm_id] = outcome.value
        return [listings[hsm_id] for hsm_id in hsm_ids]

    def _list_hsm(self, hsm_id: str) -> ReportedListing:
        listings = [self._list_hsm_as_user(hsm_id, login) for login in self.logins]
        keys = {reference: key for listing in listings for reference, key in listing.keys.items()}
        return ReportedListing(listings[0].serials, keys)

    def _list_hsm_as_user(self, hsm_id: str, login: Login) -> ReportedListing:
        with self._sessions:
            self._stop_after_failure()
            try:
                with self._cli.open(hsm_id, self._addresses[hsm_id], self._deadline) as session:
                    if len(session.serials) != 1:
                        why = f"it lists {pluralize(len(session.serials), 'HSM')} although it reaches only one"
                        raise Unreachable("cloudhsm-cli", why)
                    self._log_in(hsm_id, session, login)
                    return ReportedListing(session.serials, self._list_keys(session))
            except HsmctlError as error:
                raise self._record_failure(hsm_id, error) from error

    def _log_in(self, hsm_id: str, session: ReadingSession, login: Login) -> None:
        with self._login_lock:
            self._stop_after_failure()
            try:
                session.log_in(login)
            except HsmctlError as error:
                raise self._record_failure(hsm_id, error) from error

    def _list_keys(self, session: ReadingSession) -> Mapping[str, ReportedKey]:
        """Return all references and labels, and the attributes of the keys that the cluster reports as differing."""
        if len(self._differing) > _MOST_SINGLE_KEYS:
            return _by_reference(session.keys())
        keys = _by_reference(session.keys(verbose=False))
        for reference in keys.keys() & self._differing:
            del keys[reference]
            keys |= _by_reference(session.keys({"key-reference": reference}))
        return keys

    def _record_failure(self, hsm_id: str, error: HsmctlError) -> HsmctlError:
        """Record a failure, which stops the other readings, and return the first one."""
        fix = error.hint if isinstance(error, Denied) else _USE_LOGIN
        self._failures.append(Unreachable(hsm_id, str(error), fix))
        return self._failures[0]

    def _stop_after_failure(self) -> None:
        if self._failures:
            raise self._failures[0]


def _addresses(cluster: Cluster, console: CliConsole) -> Mapping[str, str]:
    """Return the address of each ACTIVE HSM, of the family that the client host uses."""
    hsms = cluster.active_hsms
    if not hsms or not all(hsm.address or hsm.address6 for hsm in hsms):
        raise Conflict(
            cluster.cluster_id,
            "it has no ACTIVE HSM, or one without an address",
            Command("hsm list", cluster=SAME_CLUSTER),
        )
    entry = console.configuration().entry_for(cluster.cluster_id)
    configured = entry.addresses if entry else ()
    return {hsm.hsm_id: hsm.addresses_for(configured)[0] for hsm in hsms}


def _by_reference(keys: Sequence[ReportedKey]) -> dict[str, ReportedKey]:
    return {key.reference: key for key in keys}
