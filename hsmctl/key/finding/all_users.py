"""Lists the keys of all crypto users of a cluster, for commands such as `key lint` and `key inventory`.

A PKCS#11 login sees only the keys that its crypto user owns or that are shared with it, plus certificates. This file
takes that listing and merges in the *reports* of cloudhsm-cli, which add each key's owner and the keys of the other
users. The result is an `AllKeys`, whose `scope` says whose keys were seen.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial

from hsmctl.aws.cluster import Cluster
from hsmctl.base.asking import Asking, is_asking
from hsmctl.base.errors import Conflict, Denied, HsmctlError, Interrupted, Unreachable, UsageError
from hsmctl.base.fanout import run_within
from hsmctl.base.settings.hints import ADD_CLIENT
from hsmctl.base.settings.tokens import has_only_tokens
from hsmctl.connection import Service
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.key.finding.cli_reports import matching_reports, token_fingerprint, with_references
from hsmctl.key.finding.listing import Keys, ReplicaListing
from hsmctl.key.rules.all_keys import AllKeys
from hsmctl.key.rules.lint_rules import Doubt
from hsmctl.key.rules.sharing import Reports, reported_identity, reports_of
from hsmctl.key.rules.token_scope import token_scope
from hsmctl.password.places import PasswordPlaces
from hsmctl.sync.listing.key_listing import KeyListings
from hsmctl.sync.rules.listing.hsm_listings import as_key
from hsmctl.sync.rules.listing.key_count import HighestKeyCount
from hsmctl.sync.rules.listing.key_listing import ClusterKeyListing
from hsmctl.token.replicas import NoLibrary
from hsmctl.token.rules.cloudhsm import is_cloudhsm
from hsmctl.token.rules.key import Key
from hsmctl.token.rules.replica import Inventory, Replica

_GRACE_SECONDS = 0.5
"""Extra seconds after the deadline in which a listing can still return its partial result."""


class AllKeyListings(Service):
    """Lists keys for the commands that judge or record them. No key is used.

    `replicas` are the HSMs or tokens to try in turn, and `seconds` is the time limit for listing their keys.
    """

    def list(self, replicas: Sequence[Replica], *, seconds: float) -> AllKeys:
        """List the keys of every crypto user whose password can be had.

        If a replica names a `user`, only the keys of that user are listed.

        Raises HsmctlError if no user's keys could be listed.
        """
        with self.use(Keys).share_cli_process(replicas):
            return self._list(replicas, seconds=seconds)

    def without_login(self, cluster: Cluster, *, seconds: float) -> AllKeys | None:
        """Return an empty listing if the settings do without the keys of every crypto user; else None."""
        if not self.connection.host_names(cluster):
            return None
        deadline = self.clock.monotonic() + seconds
        read_users = partial(self.use(KeyListings).list, cluster, deadline=deadline, only=())
        try:
            reported = run_within(read_users, "the client host", clock=self.clock, deadline=deadline)
        except Conflict, Denied, Unreachable:
            return None
        if not reported.needs_no_login:
            return None
        inventory = Inventory(keys=(), taken_at=self.clock.now(), user="")
        replica = Replica.implied(cluster.cluster_id)
        return AllKeys(replica=replica, inventory=inventory, scope=reported.scope, reports=reports_of(()))

    def _list(self, replicas: Sequence[Replica], *, seconds: float) -> AllKeys:
        """List the keys through PKCS#11, and add what cloudhsm-cli reports if they belong to a cluster.

        If a replica belongs to no cluster, the first replica that answers is listed, and cloudhsm-cli is asked only if
        that one has a cluster.

        If all replicas belong to a cluster, passwords are read first, so that typing does not count against `seconds`.
        If PKCS#11 then cannot be used, for example without a library or after a refused login, cloudhsm-cli alone lists
        the keys.

        `scope.missing` are the users whose keys are required but were not listed. If there are any, the result also
        gets the cluster's section of the settings, which the suggested `config set` command must name.
        """
        if not replicas or not all(replica.cluster_id for replica in replicas):
            listing = self.use(Keys).list(replicas, seconds=seconds, skip_unreadable=True)
            if not listing.replica.cluster_id:
                return visible_keys(listing)
            return self._add_other_users_keys(listing, self.clock.monotonic() + seconds)
        first = replicas[0]
        if not first.user and self.connection.host_names(first.cluster_id):
            self.use(KeyListings).ask_passwords(first.cluster_id)
        deadline = self.clock.monotonic() + seconds
        try:
            # The time limit starts again after the password is read; the first deadline applies if that fails.
            self._read_password(first)
            deadline = self.clock.monotonic() + seconds
            listing = self.use(Keys).list(replicas, seconds=seconds, skip_unreadable=True)
        except Interrupted:
            raise
        except (Conflict, Denied, NoLibrary, UsageError) as error:
            all_keys = self._list_without_token(first, error, deadline)
        else:
            all_keys = self._add_other_users_keys(listing, deadline)
        if all_keys.scope is None or not all_keys.scope.missing:
            return all_keys
        return replace(all_keys, section=self.use(PasswordPlaces).section(all_keys.replica.cluster_id))

    def _read_password(self, replica: Replica) -> None:
        """Read the password of the user who logs in to the token, before the time limit starts."""
        if not is_asking(Asking.CHECK) and not self.connection.logins.has_password(replica):
            why = "the crypto user's password is not stored"
            raise Conflict(
                f"keys of {replica.cluster_id}", why, self.use(PasswordPlaces).missing_login_hint(replica.cluster_id)
            )
        self.connection.logins.get(replica)

    def _add_other_users_keys(self, listing: ReplicaListing, deadline: float) -> AllKeys:
        """Add the owners and keys that cloudhsm-cli lists. If it fails, other users' keys stay unknown."""
        try:
            reported = self._list_through_cli(listing.replica, deadline, has_login=True)
        except HsmctlError as error:
            # AWS's count still shows how many keys are hidden; it is None if it is unknown or unreliable.
            counted_keys = self.count(listing).comparable_count(listing.inventory.key_count)
            return replace(visible_keys(listing, counted_keys), reports=_missing_reports_doubt(error))
        return merge_reported_keys(listing, reported)

    def _list_without_token(self, replica: Replica, error: HsmctlError, deadline: float) -> AllKeys:
        """List the keys with cloudhsm-cli alone, after the PKCS#11 listing has failed with `error`.

        That error is raised again if cloudhsm-cli cannot list the keys of any user either.
        """
        reported = ClusterKeyListing()
        with suppress(HsmctlError):
            reported = self._list_through_cli(replica, deadline, has_login=False)
        if not reported.listed_by:
            raise error
        user = self.connection.logins.find(replica).user
        inventory = Inventory(keys=_join_listings((), "", reported), taken_at=self.clock.now(), user=user)
        return AllKeys(
            replica=replica,
            inventory=inventory,
            scope=reported.scope,
            reports=reports_of(reported.keys),
            token_failure=error.why,
        )

    def _list_through_cli(self, replica: Replica, deadline: float, *, has_login: bool) -> ClusterKeyListing:
        """List the keys with cloudhsm-cli on a client host.

        Args:
            has_login: The token's user has logged in successfully; its keys are then listed first.
        """
        if not self.connection.host_names(replica.cluster_id):
            raise Conflict("no client host", "only cloudhsm-cli lists users, sharing and quorum values", ADD_CLIENT)
        list_keys = partial(
            self.use(KeyListings).list,
            self._cluster(replica),
            deadline=deadline,
            first=self.connection.logins.get(replica) if has_login else None,
            only=[replica.user] if replica.user else None,
        )
        return run_within(list_keys, "the client host", clock=self.clock, deadline=deadline + _GRACE_SECONDS)

    def count(self, listing: ReplicaListing) -> HighestKeyCount:
        """Return the cluster's key count from AWS, if the token reported no total.

        The result is empty if the token has a total, the context has no AWS access, or AWS cannot be read.
        """
        if listing.inventory.total is None and not has_only_tokens(self.context):
            with suppress(HsmctlError):
                return self.use(KeyListings).count(self._cluster(listing.replica))
        return HighestKeyCount()

    def _cluster(self, replica: Replica) -> Cluster:
        return self.account.find_in_any_region(replica.cluster_id)


def visible_keys(listing: ReplicaListing, counted_keys: int | None = None) -> AllKeys:
    """Wrap the PKCS#11 listing of one user as `AllKeys`, when nothing is known about other users.

    Args:
        counted_keys: The number of keys in the whole cluster according to AWS; None if unknown.
    """
    inventory = listing.inventory
    if not listing.replica.cluster_id and not is_cloudhsm(listing.replica):
        return AllKeys(replica=listing.replica, inventory=inventory)
    scope = token_scope(inventory, counted_keys=counted_keys)
    return AllKeys(replica=listing.replica, inventory=inventory, scope=scope)


def merge_reported_keys(listing: ReplicaListing, reported: ClusterKeyListing) -> AllKeys:
    """Merge one user's PKCS#11 listing with the owners and further keys that cloudhsm-cli reports.

    `reported.listed_by` are the users for whom cloudhsm-cli has listed keys. If there are none, and it failed for the
    token's user, that error takes the place of the reports, as a `Doubt` (a reason and a fix).

    The scope compares the merged listing with CloudWatch's key count, to show whether keys are still hidden.
    `comparable_count` discards a count that equals the listing while it is changing, because that is chance.
    """
    inventory = listing.inventory
    user = inventory.user.lower()
    reports: Reports | Doubt = reports_of(reported.keys)
    if not reported.listed_by and user in reported.errors:
        reports = _missing_reports_doubt(reported.errors[user])
    joined = replace(inventory, keys=_join_listings(inventory.keys, user, reported))
    scope = token_scope(
        inventory,
        reported.unlisted,
        counted_keys=reported.count.comparable_count(joined.key_count),
        listed_by=reported.listed_by,
        further_keys=joined.key_count - inventory.key_count,
    )
    return AllKeys(replica=listing.replica, inventory=joined, scope=scope, reports=reports)


def _join_listings(own_keys: Sequence[Key], user: str, reported: ClusterKeyListing) -> tuple[Key, ...]:
    """Return the token's objects with their owners, followed by the reported keys that the token lacks.

    A report is *seen* if it describes one of `own_keys`; it then only supplies that key's owner. Any other report
    becomes a further key, unless it is of a session key (`report.token` is false).

    `reported.lister` has, for each key reference, the first user whose cloudhsm-cli listing had the key. The keys of
    `user` are listed first, so normally a report is seen exactly if its lister is `user`. Two cases need a comparison
    of class, id and label with `own_keys`. If cloudhsm-cli listed nothing as `user`, the lister is always somebody
    else. And a key that is on only some HSMs may be missing from the PKCS#11 listing.

    Args:
        own_keys: The objects that `user` listed through PKCS#11.
    """
    own_identities = {key.identity for key in own_keys}
    seen_reports = []
    other_keys = []
    for report in reported.keys:
        is_seen = reported.lister[report.reference] == user
        if user not in reported.listed_by:  # cloudhsm-cli has failed for this user
            is_seen = report.is_visible_to(user) and as_key(report).identity in own_identities
        elif is_seen and report.is_on_some_hsms:
            is_seen = reported_identity(report) in own_identities  # the token may have asked an HSM that lacks it
        if is_seen:
            seen_reports.append(report)
        elif report.token:
            other_keys.append(key_from_report(report, reported.lister[report.reference]))
    reports = reports_of(seen_reports)
    return (*(_with_owner(key, reports) for key in with_references(own_keys, reports)), *other_keys)


def _with_owner(key: Key, reports: Reports) -> Key:
    """Return the key with its owner filled in, if all matching reports name the same owner."""
    owners = {report.owner for report in matching_reports(key, reports)}
    if len(owners) == 1:
        return replace(key, owner=owners.pop())
    return key


def key_from_report(report: ReportedKey, lister: str) -> Key:
    """Convert a report of cloudhsm-cli to a `Key`, as its owner would see it through PKCS#11.

    An attribute that differs between HSMs is marked as unknown.

    Args:
        lister: The user whose listing had the key. It counts as the owner if the report names none.
    """
    key = as_key(report)
    return replace(
        key,
        owner=report.owner or lister,
        material=token_fingerprint(report) or key.material,
        unknown=frozenset(name.replace("-", "_") for name in report.differing),
    )


def _missing_reports_doubt(error: HsmctlError) -> Doubt:
    return Doubt(f"only cloudhsm-cli reports sharing and quorum values: {error}", error.hint)
