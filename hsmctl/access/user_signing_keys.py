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

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from hsmctl.access.actions import AccessAction
from hsmctl.access.password_change import PasswordChanges, setting_uses
from hsmctl.access.password_proofs import PasswordProofs
from hsmctl.access.user_inputs import MfaInputs, RoleInputs
from hsmctl.access.user_outage import finish_setting
from hsmctl.aws.cluster import Cluster
from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import Conflict, Denied, UsageError
from hsmctl.base.polling import Wait
from hsmctl.base.secret import Prompt, PromptKind, Secret
from hsmctl.change.operations import Runner
from hsmctl.change.rules.impact import Impact, finish_by_sync_check
from hsmctl.change.rules.new_settings import NewSettings
from hsmctl.change.rules.operation import Operation, StepResults
from hsmctl.change.rules.plan import Effect, Step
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
    """Plans and runs the steps that give the HSMs a user's key."""

    def runners(self) -> Mapping[str, Runner]:
        """Return the functions that perform each kind of step, by its action.

        A resumed operation always runs a renewal again.
        """
        return {
            AccessAction.ENROL_MFA: Runner(
                self._enrol,
                self._find_enrolment,
                uses=setting_uses,
                secrets=self._enrolment_secrets,
                impact=Impact.THROUGH_CLI,
                to_finish=finish_setting,
            ),
            AccessAction.RENEW_REGISTRATION: Runner(
                self._renew_registration,
                lambda _, __: None,
                uses=setting_uses,
                secrets=self._user_secrets,
                impact=Impact.THROUGH_CLI,
                to_finish=finish_by_sync_check,
            ),
        }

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
        enrol = access.step(
            AccessAction.ENROL_MFA, f"{says}, and set its current password again", Effect.CHANGE, inputs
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
            restoring.append(access.step(AccessAction.ENROL_MFA, says, Effect.CHANGE, inputs))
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
        except (Denied, UsageError):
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

    def _enrol(self, step: Step, earlier_results: StepResults) -> Wait[StepResults]:
        """Enable MFA for the step's user with the step's key, yielding progress messages.

        If an approver's MFA key is replaced, the key for approvals changes with it (`change_quorum`).
        """
        user = MfaInputs.of(step.inputs)
        key = self.use(Admins).signing_key(user.key)
        password = yield from self._user_password(step, earlier_results)
        replaces_approval_key = bool(user.replaces and self._read_step_user(step).quorum)

        def enrol(session: CliSession, approval: Approval | None) -> None:
            session.register_mfa(user.name, user.role, password, key, approval, change_quorum=replaces_approval_key)

        if not user.after_setting:
            self.use(PasswordProofs).check_current(step, password)
        yield from self.use(PasswordProofs).set_password(step, password, enrol)
        return mfa_enrolment_results(AdminAccess.of(step.inputs).cluster_id, user.name, key.public_key)

    def _find_enrolment(self, step: Step, _: StepResults) -> StepResults | None:
        """Return the step's results if the user has MFA now, and None if the step must run.

        The HSMs do not show which key the user has, so the replacement of a key is always repeated.
        """
        user = self._read_step_user(step)
        if user.mfa == ENABLED and not MfaInputs.of(step.inputs).replaces:
            return {"user": user.name}
        return None

    def _renew_registration(self, step: Step, earlier_results: StepResults) -> Wait[StepResults]:
        """Register the user as an approver again, unless the registration has survived with the same key.

        The user logs in itself, because `_renewal_step` names it as the step's admin. No approval is needed, so `act`
        gets None as the quorum topic.
        """
        user = MfaInputs.of(step.inputs)
        if self._read_step_user(step).quorum == ENABLED and not user.replaces:
            return {}
        key = self.use(Admins).signing_key(user.key)
        password = yield from self._user_password(step, earlier_results)
        yield from self.use(Admins).act(
            step, None, lambda session, _: session.register_approver(key), user.role, password=password
        )
        return registration_results(AdminAccess.of(step.inputs).cluster_id, user.name, key.public_key)

    def _user_password(self, step: Step, earlier_results: StepResults) -> Wait[Secret]:
        """Return the password that the step's user has by now."""
        user = MfaInputs.of(step.inputs)
        if user.after_setting:
            return (yield from self.use(PasswordChanges).new_password(step, earlier_results))
        return self._current_password(step)

    def _current_password(self, step: Step) -> Secret:
        prompt = Prompt(PromptKind.PASSWORD, MfaInputs.of(step.inputs).name)
        return self.use(PasswordProofs).current_password(prompt, AdminAccess.of(step.inputs))

    def _enrolment_secrets(self, step: Step, operation: Operation) -> Iterator[StepSecret]:
        yield from self.use(Admins).secrets(step, operation)
        yield from self._user_secrets(step, operation)

    def _user_secrets(self, step: Step, _: Operation) -> Iterator[StepSecret]:
        """Yield the passphrase of the user's key, and the user's password, as secrets that the step may prompt for.

        `is_new` makes the terminal UI ask for the password twice, to catch a typing error.
        """
        user = MfaInputs.of(step.inputs)
        cluster_id = AdminAccess.of(step.inputs).cluster_id
        yield self.use(Admins).key_secret(user.key)
        if user.after_setting:
            yield from self.use(Passwords).new_secrets(user.sink, user.name, cluster_id)
        else:
            read = partial(self._current_password, step)
            yield StepSecret(read=read, test=lambda: self.use(PasswordProofs).check_current(step, read()), is_new=True)

    def _read_step_user(self, step: Step) -> HsmUser:
        access = AdminAccess.of(step.inputs)
        with self.connection.console.open(access.cluster_id, access.host) as console:
            return find(console.users(), MfaInputs.of(step.inputs).name)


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
    return own_access.step(AccessAction.RENEW_REGISTRATION, says, Effect.CHANGE, user)
