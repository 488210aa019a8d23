"""Shares a new key of a cluster and gives it a quorum, with cloudhsm-cli; PKCS#11 can do neither.

A command calls `check` first. A quorum can be set only at creation, so such a key is created by `generate` or `unwrap`
here. `share` runs last and confirms the result.

`replica` names the cluster's PKCS#11 token and its crypto user, who will own the key; `token` is that token, opened.
"""

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import Conflict, HsmctlError, Partial, Unreachable, UsageError
from hsmctl.base.time_limit import answer_timeout, seconds_left
from hsmctl.cluster.guards import Guards
from hsmctl.connection import Service
from hsmctl.host.rules.quorum import approvals
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import ENABLED, find
from hsmctl.key.creating.shared_labels import SharedLabels
from hsmctl.key.finding.cli_reports import ClusterKeys, advise_cli_approval, only_report, report_by_reference
from hsmctl.key.rules.change_steps import new_identities
from hsmctl.key.rules.cli_key_words import generate_words, unwrap_words
from hsmctl.key.rules.key_access import KeyAccess
from hsmctl.key.rules.lost_uses import QUORUM_STOPS
from hsmctl.key.rules.share_checks import is_as_wanted, user_check
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.rules.key import CLASSES, Identity, Key, KeySpec, text
from hsmctl.token.rules.key_data import Value
from hsmctl.token.rules.mechanism import Mechanism
from hsmctl.token.rules.pkcs11_uri import uri_of
from hsmctl.token.rules.replica import Replica

if TYPE_CHECKING:
    from hsmctl.host.io.cli_session import CliSession


class NewKeyAccess(Service):
    """Creates keys that have a quorum, and shares new keys."""

    def check(self, replica: Replica, access: KeyAccess, label: bytes, *, allow_duplicate: bool) -> tuple[str, ...]:
        """Check before the key is created that it can be shared as requested, and return warnings.

        Each user must be a crypto user other than the owner, exist on every HSM, and have no key with this label. The
        client host must be connected to every HSM, because cloudhsm-cli shares the key on each one itself. Each of
        these is a precondition whose `check` raises Conflict if it is not met.

        The warnings name the users whose labels could not be checked. For a key with a quorum they add that
        applications cannot sign or wrap with it over PKCS#11 (`QUORUM_STOPS`), and name the users who cannot approve
        yet.

        Raises UsageError if the token is not a cluster, or --allow-duplicate was given.
        """
        if not replica.cluster_id:
            why = f"only CloudHSM shares keys between users, and {replica.name} names no cluster"
            raise UsageError("cannot share the key", why, Command("token list", cluster=SAME_CLUSTER))
        if allow_duplicate:
            raise UsageError("--allow-duplicate", "a key that is shared when it is created needs a new name", "omit it")
        owner = self.connection.logins.get(replica).user.lower()
        with self.use(ClusterKeys).session(replica, seconds_left()) as (console, _session):
            users = self.connection.for_advice(console.users(), replica.cluster_id)
        for name in access.users:
            user_check(find(users, name), owner, users, shared=True).check()
        self.use(Guards).check_connected(replica.cluster_id, console.host).check()
        labels = {name: [text(label)] for name in access.users}
        clashes = self.use(SharedLabels).clashes(replica.cluster_id, labels, "choose another label")
        for failure in clashes.failures:
            failure.check()
        if not access.has_quorum:
            return clashes.warnings
        # A user's `quorum` is `ENABLED` once the user has registered a key for approvals.
        unregistered = (
            f"{name} cannot approve yet: "
            + Command("quorum register", name, cluster=SAME_CLUSTER, options={"--key": Blank("FILE")})
            for name in (owner, *access.users)
            if find(users, name).quorum != ENABLED
        )
        return (*clashes.warnings, QUORUM_STOPS, *unregistered)

    def generate(self, replica: Replica, token: Token, spec: KeySpec, access: KeyAccess) -> tuple[Key, ...]:
        """Generate a key with a quorum, and return its objects as the token lists them."""
        cli_arguments = generate_words(spec, access)
        with self.use(ClusterKeys).session(replica, seconds_left()) as (_console, session):
            session.generate_key(cli_arguments)
        return tuple(self._wait_until_listed(token, identity) for identity in new_identities(spec))

    def unwrap(
        self,
        replica: Replica,
        token: Token,
        unwrapping: Key,
        wrapped: bytes,
        mechanism: Mechanism,
        template: Mapping[str, Value],
        access: KeyAccess,
    ) -> Key:
        """Unwrap a key with a quorum, and return it as the token lists it.

        Raises Conflict if the unwrapping key needs approvals.

        Args:
            unwrapping: The key that decrypts the bytes `wrapped`.
            template: The new key's PKCS#11 attributes by name; it must have `class`, `id` and `label`.
        """
        cli_arguments = unwrap_words(mechanism, template, access)
        with self.use(ClusterKeys).session(replica, seconds_left()) as (_console, session):
            report = only_report(session, unwrapping)
            if needed := approvals(report.manage_quorum or 0):
                why = f"it needs {needed} approvals, which key unwrap cannot collect"
                raise Conflict(f"cannot unwrap with {unwrapping.identity}", why, advise_cli_approval(report))
            session.unwrap_key(cli_arguments, report.reference, wrapped)
        identity = Identity(CLASSES[int(template["class"])], bytes(template["id"]), bytes(template["label"]))
        return self._wait_until_listed(token, identity)

    def share(self, replica: Replica, key: Key, access: KeyAccess) -> ReportedKey:
        """Share a new key with the users who lack it, confirm its quorum, and return cloudhsm-cli's report.

        Raises Partial if the key exists, but not with these users or this quorum.
        """
        try:
            with self.use(ClusterKeys).session(replica, seconds_left()) as (_console, session):
                report = _share_with_users(session, only_report(session, key), access.users)
        except HsmctlError as error:
            fix: str = Command(
                "key share", uri_of(key.identity), cluster=SAME_CLUSTER, options={"--with": tuple(access.users)}
            )
            raise Partial(f"{key.identity} was created, but is not shared", str(error), fix) from error
        if access.has_quorum and (report.use_quorum, report.manage_quorum) != (access.use_quorum, access.manage_quorum):
            why = "cloudhsm-cli reports other values, or none"
            fix = "do not use it; see: " + Command("key show", report.reference, cluster=SAME_CLUSTER)
            raise Partial(f"{key.identity} was created, but its quorum is not confirmed", why, fix)
        return report

    def _wait_until_listed(self, token: Token, identity: Identity) -> Key:
        """Wait until PKCS#11 lists an object that cloudhsm-cli has created, and return it.

        The library may ask an HSM that receives the object a moment later.
        """
        deadline = self.clock.monotonic() + answer_timeout()
        while self.clock.monotonic() < deadline:
            for key in token.objects.find({"label": identity.label, "id": identity.key_id}):
                if key.identity == identity:
                    return key
            self.clock.sleep(0.2)
        raise Unreachable(
            f"cannot check {identity}", "PKCS#11 does not list the new key", Command("key list", cluster=SAME_CLUSTER)
        )


def _share_with_users(session: CliSession, key: ReportedKey, users: Sequence[str]) -> ReportedKey:
    """Share a key with those of `users` who lack it, and return its new report."""
    for user in users:
        if not is_as_wanted(key, user, shared=True):
            session.share_key(key.reference, user)
    key = report_by_reference(session, key.reference)
    if not all(is_as_wanted(key, user, shared=True) for user in users):
        raise Conflict(f"sharing {key.reference}", "the change is not on every HSM")
    return key
