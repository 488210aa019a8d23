"""Builds and runs the steps that register a user's signing key on the HSMs.

CloudHSM gives a user one RSA key, both for MFA and for signing quorum approvals. To *enrol* is to enable MFA with that
key; the *registration* makes the user an approver. The plans of the `user` and `quorum` commands get these steps from
here.

A password change, an unlock and a change of MFA can each end a user's registration as an approver, and an unlock also
ends MFA; `restoring_steps` undoes that. AWS's guide says that enrolling registers the user; the steps here work whether
or not it does.

A step has the input `replaces` if the user already has MFA, perhaps with another key. It has `after_setting` if an
earlier step sets the user's password, which this step then reuses instead of asking for it. It then also has that
step's `sink`, which says where the new password is kept, and `rotate`, which is set if the sink still holds the old
one.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, override

from hsmctl.access.actions import AccessAction
from hsmctl.access.password_change import PasswordStep
from hsmctl.access.password_proofs import PasswordProofs
from hsmctl.access.user_inputs import MfaInputs, RoleInputs
from hsmctl.access.user_outage import finish_setting
from hsmctl.aws.cluster import Cluster
from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import Conflict, Denied, UsageError
from hsmctl.base.polling import Wait
from hsmctl.base.secret import Prompt, PromptKind, Secret
from hsmctl.change.rules.impact import Impact, finish_by_sync_check
from hsmctl.change.rules.new_settings import NewSettings
from hsmctl.change.rules.operation import Operation, StepResults
from hsmctl.change.rules.plan import Plan, Step
from hsmctl.change.rules.step_secret import StepSecret
from hsmctl.cluster.approvals import fingerprint, mfa_enrolment_results, registered_keys, registration_results
from hsmctl.connection import Service
from hsmctl.host.approval import AdminAccess, Approval
from hsmctl.host.rules.key_place import normalize_key_place
from hsmctl.host.rules.quorum import registration_command
from hsmctl.host.rules.user import ENABLED, INCONSISTENT, HsmUser, Role, UserDefect, find
from hsmctl.key.admin_login.admins import Admins
from hsmctl.password.passwords import Passwords

if TYPE_CHECKING:
    from hsmctl.host.io.cli_session import CliSession

_PASSWORD_SETTING_ACTIONS = (AccessAction.CHANGE_PASSWORD, AccessAction.REMOVE_MFA)


class UserSigningKeys(Service):
    """Plans the steps that give the HSMs a user's key."""

    def enrolment_steps(self, access: AdminAccess, user: HsmUser, role: Role, key: str) -> tuple[Step, ...]:
        """Return the steps that give a user MFA with this key, and keep an approver registered.

        Raises:
            Conflict: the user is an approver with another key.
        """
        inputs = MfaInputs(name=user.name, role=role, key=key)
        says = f"register {key} as the MFA key of {user.name}"
        if user.mfa:
            inputs = replace(inputs, replaces="yes")
            says += ", in place of the current one"
        elif user.quorum and self._is_other_key(access, user.name, key):
            register = Command("quorum register", user.name, cluster=SAME_CLUSTER, options={"--key": key})
            raise Conflict(
                f"{key} is not the approval key of {user.name}",
                "CloudHSM uses one key for MFA and approvals",
                "give that key with --key, or first replace it: " + register,
            )
        enrol = EnrolMfa(access=access, user=inputs).step(
            f"{says}, and set its current password again",
            short=f"{'replace' if user.mfa else 'register'} the MFA key of {user.name}",
        )
        if user.quorum:
            return (enrol, _renewal_step(access, inputs))
        return (enrol,)

    def registration_access(self, access: AdminAccess, user: HsmUser, key: str) -> AdminAccess:
        """Return how a user logs in to register this key. With MFA it is the key of the login too.

        Raises:
            Conflict: the user has another key for MFA.
        """
        if not user.mfa:
            return access
        if self._is_other_key(access, user.name, key):
            enrol = Command("user mfa enrol", user.name, cluster=SAME_CLUSTER, options={"--key": key})
            raise Conflict(
                f"{key} is not the MFA key of {user.name}",
                "CloudHSM uses one key for MFA and approvals",
                "give that key with --key, or replace both: " + enrol,
            )
        return replace(access, admin_key=access.admin_key or key)

    def restoring_steps(self, access: AdminAccess, user: HsmUser, steps: Sequence[Step]) -> tuple[Step, ...]:
        """Return the steps that restore the MFA and the registration which the given steps will end.

        If the given steps remove MFA, it is enabled again. If the user is an approver, the registration is renewed.
        Both use the password that the last of the given steps to set one has set.

        There are none if the user's key is not available, or if the given steps set no password.
        """
        password_steps = [step for step in steps if step.action in _PASSWORD_SETTING_ACTIONS]
        if not password_steps or not (user.mfa or user.quorum):
            return ()
        key = self._usable_key(access, user.name)
        if not key:
            return ()
        password_inputs = RoleInputs.of(password_steps[-1].inputs)
        inputs = MfaInputs(
            name=user.name,
            role=password_inputs.role,
            sink=password_inputs.sink,
            rotate=password_inputs.rotate,
            key=key,
            after_setting="yes",
        )
        restoring = []
        if any(step.action == AccessAction.REMOVE_MFA for step in steps):
            says = f"enable MFA for {user.name} again, with {key}"
            restoring.append(EnrolMfa(access=access, user=inputs).step(says))
        if user.quorum:
            restoring.append(_renewal_step(access, inputs))
        return tuple(restoring)

    def new_setting(self, cluster: Cluster, user: HsmUser, key: str) -> NewSettings | None:
        """Return the setting for an admin's new key; None if the context has it, or the user is no admin."""
        known_place = self.connection.context_of(cluster).admin_keys.get(user.name)
        if user.role != Role.ADMIN or known_place == key:
            return None
        return self.use(Admins).key_setting(cluster, user.name, key)

    def _named_key(self, access: AdminAccess, name: str) -> str:
        """Return the place of a user's key, from --admin-key or the context; empty if neither names it."""
        if access.admin.lower() == name and access.admin_key:
            return access.admin_key
        return normalize_key_place(self.connection.context_of(access.cluster_id).admin_keys.get(name, ""))

    def _usable_key(self, access: AdminAccess, name: str) -> str:
        """Return the place of a user's key; empty if it is not named, cannot be read, or is known to be outdated."""
        place = self._named_key(access, name)
        if not place:
            return ""
        try:
            key_fingerprint = self.use(Admins).key_fingerprint(place)
        except Denied, UsageError:
            return ""
        registered = registered_keys(self.journal, access.cluster_id).get(name)
        if key_fingerprint and registered and key_fingerprint != registered:
            return ""
        return place

    def _is_other_key(self, access: AdminAccess, name: str, key: str) -> bool:
        """Return whether a key is known not to be the user's. The HSMs do not show which key they have.

        So the key is compared with the last one in the journal, and with the one that `--admin-key` or the settings
        name. If neither is known, the result is false.
        """
        admins = self.use(Admins)
        named_place = self._named_key(access, name)
        if named_place == key:
            return False
        known_fingerprints = {registered_keys(self.journal, access.cluster_id).get(name, "")}
        if named_place:
            with suppress(Denied, UsageError):  # a key that was lost says nothing
                known_fingerprints.add(admins.key_fingerprint(named_place))
        known_fingerprints.discard("")
        if not known_fingerprints:
            return False
        return fingerprint(admins.signing_key(key).public_key) not in known_fingerprints


@dataclass(frozen=True, kw_only=True)
class _SigningKeyStep(PasswordStep):
    """A step that gives the HSMs a user's key."""

    impact = Impact.THROUGH_CLI

    user: MfaInputs

    def _user_password(self, results: StepResults) -> Wait[Secret]:
        """Return the password that the step's user has by now."""
        if self.user.after_setting:
            return (yield from self._new_password(results))
        return self._current_password()

    def _current_password(self) -> Secret:
        prompt = Prompt(PromptKind.PASSWORD, self.user.name)
        return self.service.use(PasswordProofs).current_password(prompt, self.access)

    def _user_secrets(self) -> Iterator[StepSecret]:
        """Yield the passphrase of the user's key, and the user's password, as secrets that the step may prompt for.

        `is_new` makes the terminal UI ask for the password twice, to catch a typing error.
        """
        cluster_id = self.access.cluster_id
        yield self.service.use(Admins).key_secret(self.user.key)
        if self.user.after_setting:
            yield from self.service.use(Passwords).new_secrets(self.user.sink, self.user.name, cluster_id)
        else:
            read = self._current_password
            yield StepSecret(
                read=read,
                test=lambda: self.service.use(PasswordProofs).check_current(self.planned, read()),
                is_new=True,
            )

    def _present_user(self) -> HsmUser:
        with self._open_console() as console:
            return find(console.users(), self.user.name)


class EnrolMfa(_SigningKeyStep):
    """Enables MFA for a user, or replaces its key."""

    action = AccessAction.ENROL_MFA

    @override
    def secrets(self, operation: Operation) -> Iterator[StepSecret]:
        yield from super().secrets(operation)
        yield from self._user_secrets()

    @override
    def to_finish(self, plan: Plan) -> str:
        return finish_setting(self.planned, plan)

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        """Enable MFA for the step's user with the step's key, yielding progress messages.

        If an approver's MFA key is replaced, the key for approvals changes with it (`change_quorum`).
        """
        key = self.service.use(Admins).signing_key(self.user.key)
        password = yield from self._user_password(results)
        replaces_approval_key = bool(self.user.replaces and self._present_user().quorum)

        def enrol(session: CliSession, approval: Approval | None) -> None:
            session.register_mfa(
                self.user.name, self.user.role, password, key, approval, change_quorum=replaces_approval_key
            )

        if not self.user.after_setting:
            self.service.use(PasswordProofs).check_current(self.planned, password)
        yield from self.service.use(PasswordProofs).set_password(self.planned, password, enrol)
        return mfa_enrolment_results(self.access.cluster_id, self.user.name, key.public_key)

    @override
    def look(self, results: StepResults) -> StepResults | None:
        """Return the step's results if the user has MFA now, and None if the step must run.

        The HSMs do not show which key the user has, so the replacement of a key is always repeated.
        """
        user = self._present_user()
        if user.mfa == ENABLED and not self.user.replaces:
            return {"user": user.name}
        return None


class RenewRegistration(_SigningKeyStep):
    """Keeps a user registered as an approver."""

    action = AccessAction.RENEW_REGISTRATION
    is_repeatable = True

    @override
    def secrets(self, operation: Operation) -> Iterable[StepSecret]:
        return self._user_secrets()

    @override
    def to_finish(self, plan: Plan) -> str:
        return finish_by_sync_check(plan)

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        """Register the user as an approver again, unless the registration has survived with the same key.

        The user logs in itself, because `_renewal_step` names it as the step's admin. No approval is needed, so `act`
        gets None as the quorum topic.
        """
        if self._present_user().quorum == ENABLED and not self.user.replaces:
            return {}
        key = self.service.use(Admins).signing_key(self.user.key)
        password = yield from self._user_password(results)
        yield from self.service.use(Admins).act(
            self.planned, None, lambda session, _: session.register_approver(key), self.user.role, password=password
        )
        return registration_results(self.access.cluster_id, self.user.name, key.public_key)


def lost_access_results(user: HsmUser, *, had_mfa: bool, was_approver: bool) -> dict[str, str]:
    """Return step results that say whether a change has cost the user its MFA or its registration.

    `user` is the state after the change. The result has `mfa` ("off" or "inconsistent") if MFA was lost, and
    `registration` ("ended" or "inconsistent") if that was.
    """
    results = {}
    if had_mfa and user.mfa != ENABLED:
        results["mfa"] = user.mfa or "off"
    if was_approver and user.quorum != ENABLED:
        results["registration"] = user.quorum or "ended"
    return results


def restoring_command(results: Mapping[str, str]) -> Command | None:
    """Return the command that restores what `lost_access_results` reported; None if nothing was lost."""
    name = results.get("user", "")
    if results.get("mfa") == INCONSISTENT:
        return UserDefect.MFA.repair(name)
    if "mfa" in results:
        return enrolment_command(name)
    if "registration" in results:
        return registration_command(name)
    return None


def enrolment_command(name: str) -> Command:
    """Return the command that gives a user MFA."""
    return Command("user mfa enrol", name, cluster=SAME_CLUSTER, options={"--key": Blank("FILE")})


def _renewal_step(access: AdminAccess, user: MfaInputs) -> Step:
    """Return the step in which the user logs in and registers the key again."""
    own_access = AdminAccess(cluster_id=access.cluster_id, host=access.host, admin=user.name, admin_key=user.key)
    says = f"register {user.name} as an approver again, with {user.key}"
    return RenewRegistration(access=own_access, user=user).step(says)
