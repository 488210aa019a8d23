"""Plans and runs the change of an HSM user's password, together with its stored copy.

`UserAccounts` passes in the steps that set the password on the HSMs, and `PasswordChanges.plan` adds steps and checks
around them.

An empty place name means that the password is typed, and `FROM_CONTEXT` stands for a source that hsmctl can only read,
such as a command.

A *rotation* replaces the password in the context's place. Its steps have the input `rotate`, and are ordered so that an
interruption never loses the password that the HSMs have:

1. KEEP_PASSWORD copies the old password, if that is still needed. Its result `KEPT_IN` says where to.

2. STAGE_PASSWORD saves a new one as *pending* beside the place. Its result `FINGERPRINT` identifies it.

3. CHANGE_PASSWORD sets the pending password on the HSMs.

4. PROMOTE_PASSWORD moves it into the place.

Any other change overwrites nothing: it sets a typed password, or one from a place that the operator names.
"""

import logging
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, override

from hsmctl.access.actions import AccessAction
from hsmctl.access.admin_plans import AdminStep
from hsmctl.access.outside_changes import OutsideChanges
from hsmctl.access.password_proofs import PasswordProofs, ProofInputs
from hsmctl.access.user_inputs import RoleInputs
from hsmctl.access.user_outage import finish_setting
from hsmctl.aws.cluster import Cluster
from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import Conflict, Denied, DeviceError, PinError, PinRefused, UsageError
from hsmctl.base.fix import Fix
from hsmctl.base.polling import Wait
from hsmctl.base.secret import Secret, is_stored
from hsmctl.base.settings.hints import PASSWORD_SOURCE
from hsmctl.base.text_format import list_names
from hsmctl.change.action import ServedAction, served_by
from hsmctl.change.rules.impact import Impact, is_user_repair
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.operation import Operation, StepResults, StepState
from hsmctl.change.rules.plan import PLAN_AGAIN, Effect, Plan, Precondition, Step
from hsmctl.change.rules.shared_inputs import StepUser
from hsmctl.change.rules.step_secret import StepSecret
from hsmctl.change.rules.summary import PASSWORD_ACTIONS
from hsmctl.change.rules.uses import Uses
from hsmctl.connection import Service
from hsmctl.host.approval import AdminAccess, Approval
from hsmctl.host.rules.user import HsmUser, Role
from hsmctl.key.admin_login.admins import Admins
from hsmctl.password.history import OldPassword, source_text
from hsmctl.password.io.storage import PasswordStorage
from hsmctl.password.passwords import FROM_CONTEXT, Passwords, place_uses
from hsmctl.password.places import PasswordPlaces
from hsmctl.password.rotation import (
    FINGERPRINT,
    KEPT_IN,
    PasswordRotation,
    allowed_suffix,
    dated_suffix,
    fingerprint,
    has_password,
    holds,
    is_filled,
)
from hsmctl.token.login import Login

_logger = logging.getLogger(__name__)

if TYPE_CHECKING:
    from hsmctl.host.io.cli_session import CliSession

_STRANGERS_SESSION = (
    "; if the session is a stranger's, stop its host or deny its address in the network ACL of the HSMs' subnets"
    " (a security group does not end open connections). To see who can reach the HSMs: "
) + Command("net exposure", cluster=SAME_CLUSTER)
"""A security group keeps the connections that it tracks (EC2 user guide, security-group-connection-tracking)."""


@dataclass(frozen=True, kw_only=True)
class RotationInputs(RoleInputs):
    """A user whose stored password is replaced."""

    copy_suffix: str = ""
    """The suffix for a copy of the old password; earlier versions stored none."""


@dataclass(frozen=True, kw_only=True)
class TypedInputs(Inputs):
    """Whether a typed password may be the current one."""

    must_differ: str | None = None
    """Set if the typed password must not be the current one; an unlock or a repair may reuse it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PasswordPlan:
    """The part of a plan that changes a password."""

    steps: tuple[Step, ...]
    preconditions: tuple[Precondition, ...] = ()
    warnings: tuple[str, ...] = ()


class PasswordChanges(Service):
    """Plans the change of a password, and serves the steps that set one."""

    def plan(
        self, cluster: Cluster, access: AdminAccess, user: HsmUser, setting_steps: tuple[Step, ...], sink: str
    ) -> PasswordPlan:
        """Plan a rotation, or the setting of a given password.

        Args:
            setting_steps: The steps that set the password on the HSMs; this adds the steps before and after them.
            sink: The place that the operator named; empty for the context's place.
        """
        passwords = self.use(Passwords)
        place = passwords.place(user.name, sink, cluster)
        is_contexts_storage = not sink and place not in ("", FROM_CONTEXT)
        if is_contexts_storage and is_filled(passwords.storage(place, user.name)):
            return self._plan_rotation(cluster, access, RoleInputs.of(setting_steps[0].inputs), setting_steps, place)
        return self._plan_without_rotation(cluster, access, user, setting_steps, place)

    def add_stored_password_check(self, plan: Plan, cluster: Cluster, name: str) -> Plan:
        """Require a confirmation if the plan may give a user another password than its applications have.

        This is for plans that set the stored password again, such as an unlock. One that is known to be old is refused,
        and one must be confirmed that the HSMs have refused, that may be another cluster's, or after whose last use the
        audit log shows a change. Any other that an admin sets may be old too: a person is asked, but not a script.

        Raises Denied if the place of the newer password may not be read.
        """
        passwords = self.use(Passwords)
        places = self.use(PasswordPlaces)
        source = places.source(cluster, name)
        place = passwords.place_of(source, name)
        if all(_sets_typed_password(step) for step in plan.steps if step.effect is Effect.CHANGE):
            return plan
        stored = places.stored_password(cluster, name, source)
        password = self._saved_password(place, name, cluster)
        if password is None:
            if not any(StepUser.of(step.inputs).sink for step in plan.steps):  # no step generates one
                return plan
            risk = f"{passwords.describe_place(place, name)} is empty, so this gives {name} a new password."
            command = places.own_place_command(cluster, name, stored.moved_to or PASSWORD_SOURCE)
            fix = Fix(says="name the place that has the current one", command=command)
            return self._with_confirmation(plan, cluster, name, risk, fix)
        was_refused = self.was_refused(cluster.cluster_id, Login(name, password))
        change = stored.change
        was_superseded = change and (
            stored.moved_to or change.is_pending or (stored.place and change.left_in == stored.place)
        )
        try:
            newer_password = self._saved_password(stored.moved_to, name, cluster)
        except Denied as error:
            what = f"cannot check that the context has the current password of {name}"
            raise Denied(what, str(error), error.hint) from error
        may_be_old = was_superseded and newer_password != password
        if may_be_old and (newer_password is not None or was_refused):
            raise Conflict(f"the context has an old password of {name}", stored.history, str(stored.fix))
        if was_refused:
            risk = f"this sets the stored password of {name}, which the HSMs have refused. {stored.history}"
            return self._with_confirmation(plan, cluster, name, risk, stored.fix)
        risk = f"this sets the stored password of {name}, which may be an old one."
        set_at = change.at if change and not may_be_old else None
        if changed_at := self.use(OutsideChanges).last_unknown_change(
            cluster.cluster_id, Login(name, password), set_at
        ):
            risk += (
                f" The audit log shows a change on {changed_at:%Y-%m-%d at %H:%M} UTC, after its last use by hsmctl."
            )
            return self._with_confirmation(plan, cluster, name, risk, stored.fix)
        if newer_password != password and (owners := places.other_owners(cluster, name, source)):
            risk = (
                f"this sets the password in {passwords.describe_place(place, name)}, "
                f"which may be an old one, and may be that of {list_names(owners)}."
            )
            fix = Fix(says="store this cluster's password in a place of its own", command=stored.name_place)
            return self._with_confirmation(plan, cluster, name, risk, fix)
        is_unproved = any(map(_sets_stored_password, plan.steps))
        if may_be_old:
            risk += f" {stored.history}"
        elif is_unproved:
            risk += " Make sure that the applications use this password; with any other, they cannot log in"
        else:
            return plan
        question = "the stored password may be an old one" if is_unproved else ""
        return replace(plan, warnings=(*plan.warnings, risk), doubt=question)

    def _with_confirmation(self, plan: Plan, cluster: Cluster, name: str, risk: str, fix: Fix) -> Plan:
        """Return the plan with a typed confirmation, and warnings that say who would be refused and how to avoid it."""
        applications = f"Applications that log in to {cluster.name or cluster.cluster_id} as {name}"
        warning = f"{risk} {applications} with another password would be refused"
        if hosts := [client.name for client in self.connection.context_of(cluster).clients]:
            warning += f" (client hosts: {list_names(hosts)})"
        warnings = (*plan.warnings, warning, "to avoid that, first " + str(fix))
        return replace(plan, warnings=warnings, confirmed_by=plan.confirmation)

    def _saved_password(self, place: str, name: str, cluster: Cluster | str) -> Secret | None:
        """Return the password in a place; None if there is none, or the place cannot be read now.

        Such a failure is ignored, because the store may answer later, when the password is set.
        """
        if place:
            with suppress(Conflict, UsageError):
                return self.use(Passwords).read_saved(place, name, cluster)
        return None

    def actions(self) -> dict[str, ServedAction]:
        """Return the kinds of step that change a password."""
        return served_by(self, CheckPasswordDiffers, KeepPassword, StagePassword, ChangePassword, PromotePassword)

    def _plan_rotation(
        self, cluster: Cluster, access: AdminAccess, user: RoleInputs, setting_steps: tuple[Step, ...], place: str
    ) -> PasswordPlan:
        """Plan to replace the password in a place, which keeps the old one until the HSMs have the new one.

        The old password is copied first, because earlier backups and clones of the cluster still have it. The pending
        password of an earlier rotation is overwritten, so the plan is refused if that is the admin's own and the HSMs
        have it.
        """
        rotation = self.use(PasswordRotation)
        places = self.use(PasswordPlaces)
        storage = self.use(Passwords).storage(place, user.name)
        pending = storage.pending()
        suffix = rotation.copy_suffix(storage)
        inputs = RotationInputs(name=user.name, role=user.role, sink=place, rotate="yes", copy_suffix=suffix)
        setting_inputs = inputs.stored()
        steps = []
        warnings = list(storage.check_replaceable())
        if has_password(storage) or places.needs_copy(cluster, user.name, user.role, place):
            kept_suffix = allowed_suffix(storage, suffix)
            kept_in = storage.copy(kept_suffix).says
            says = f"copy the old password to {kept_in}, for backups and other clusters"
            if kept_suffix != suffix:
                says = f"check that the old password stays readable as {kept_in}, for backups and other clusters"
                warnings.append(
                    f"IAM allows no copy of the old password, so it is kept only as {kept_in}, one of the"
                    " parameter's last 100 versions; "
                    + Command("iam policy", "provisioner", cluster=None)
                    + " prints a policy that allows the copy"
                )
            steps.append(
                KeepPassword(access=access, user=inputs).step(
                    says, short="keep the old password, for backups and other clusters"
                )
            )
            setting_inputs.update(self._old_password_inputs(cluster, user.name, kept_in).stored())
        says = f"save a new password in {pending.says}"
        steps.append(StagePassword(access=access, user=inputs).step(says))
        steps += [replace(step, inputs={**step.inputs, **setting_inputs}) for step in setting_steps]
        says = f"replace the old password in {storage.says}"
        steps.append(PromotePassword(access=access, user=inputs).step(says))
        preconditions = []
        unfinished_step = rotation.find_step_that_set_pending(storage)
        if unfinished_step and unfinished_step.state is StepState.DONE and _is_own_password(access, user.name):
            preconditions.append(_unfinished_rotation_check(user.name, storage))
        elif unfinished_step:
            warnings.append(
                f"an unfinished change may have set the password in {pending.says}; if it has, and {user.name} must"
                f" log in before this change is done, first copy that password to {storage.says}"
            )
        elif rotation.has_stale(storage):
            warnings.append(f"{pending.says} holds a password from before this change, which is not used")
        fix = "add --sink WHERE with an empty place, then name that place: " + places.own_place_command(
            cluster, user.name
        )
        sole_use = replace(places.sole_use(cluster, user.name, place), fix=fix)
        return PasswordPlan(steps=tuple(steps), preconditions=(sole_use, *preconditions), warnings=tuple(warnings))

    def _plan_without_rotation(
        self, cluster: Cluster, access: AdminAccess, user: HsmUser, setting_steps: tuple[Step, ...], place: str
    ) -> PasswordPlan:
        """Plan a change that overwrites no stored password.

        A change to the same password would go unnoticed, so it is refused where that can be tested. The admin's own
        password can be compared. Another user's needs a login, and so a `healthy` user without MFA.
        """
        passwords = self.use(Passwords)
        role = RoleInputs.of(setting_steps[0].inputs).role
        warnings = []
        usual_place = passwords.place_of(self.use(PasswordPlaces).source(cluster, user.name), user.name)
        if usual_place not in ("", place):
            warning = (
                f"the context still reads the old password from {passwords.describe_place(usual_place, user.name)}"
            )
            if place:
                warning += "; afterwards, run: " + self.use(PasswordPlaces).own_place_command(cluster, user.name, place)
            warnings.append(warning)
            old_password = self._old_password_inputs(cluster, user.name).stored()
            setting_steps = tuple(replace(step, inputs={**step.inputs, **old_password}) for step in setting_steps)
        if not place and (_is_own_password(access, user.name) or (user.healthy and not user.mfa)):
            must_differ = TypedInputs(must_differ="yes").stored()
            setting_steps = tuple(replace(step, inputs={**step.inputs, **must_differ}) for step in setting_steps)
        if not place or not passwords.has(place, user.name, cluster):
            return PasswordPlan(steps=setting_steps, warnings=tuple(warnings))
        where = passwords.describe_place(place, user.name)
        says = f"check that the password in {where} is not the current one"
        if not _is_own_password(access, user.name):
            if not self._may_be_current(cluster, user.name, place):
                return PasswordPlan(steps=setting_steps, warnings=tuple(warnings))
            if user.mfa or not user.healthy:
                warnings.append(f"the password in {where} may be the current one; {user.name} cannot log in to test it")
                return PasswordPlan(steps=setting_steps, warnings=tuple(warnings))
            says += f", with one login of {user.name}"
        inputs = RoleInputs(name=user.name, role=role, sink=place)
        check = CheckPasswordDiffers(access=access, user=inputs).step(
            says, short="check that the password is a new one"
        )
        return PasswordPlan(steps=(check, *setting_steps), warnings=tuple(warnings))

    def _old_password_inputs(self, cluster: Cluster, name: str, kept_in: str = "") -> OldPassword:
        """Return the journal's note of where the old password stays, for restoring an earlier backup."""
        old_source = source_text(self.use(PasswordPlaces).source(cluster, name))
        return OldPassword(cluster_id=cluster.cluster_id, name=name, old_source=old_source, kept_in=kept_in)

    def _may_be_current(self, cluster: Cluster, name: str, place: str) -> bool:
        """Return whether a password was set from this place before, or the context logs in with the one there."""
        passwords = self.use(Passwords)
        if passwords.operations_that_set(place):
            return True
        return self.is_stored_in_context(cluster, name, passwords.read_saved(place, name, cluster))

    def is_stored_in_context(self, cluster: Cluster | str, name: str, password: Secret) -> bool:
        """Return whether the context stores this password for a user."""
        if not is_stored(self.use(PasswordPlaces).source(cluster, name)):
            return False
        try:
            return self._saved_password(FROM_CONTEXT, name, cluster) == password
        except Denied as error:  # a role may write the new place without reading the old one
            _logger.warning("could not check that the new password of %s differs from the stored one: %s", name, error)
            return False

    def was_refused(self, cluster_id: str, login: Login) -> bool:
        """Return whether the HSMs have refused this password before."""
        return self.connection.state.logins.has_refused(self.connection.breaker, cluster_id, login)

    def is_login_accepted(self, access: AdminAccess, login: Login) -> bool:
        """Return whether every HSM accepts this login. A password that they have refused is not tried again."""
        if self.was_refused(access.cluster_id, login):
            return False
        try:
            self.use(PasswordProofs).log_in(access, replace(login, expects_refusal=True), everywhere=True)
        except PinError:
            return False
        return True


@dataclass(frozen=True, kw_only=True)
class PasswordStep(AdminStep[PasswordChanges]):
    """A step that works with a user's password, which may be stored in a place."""

    user: RoleInputs

    @override
    def uses(self, results: StepResults) -> Uses:
        admin = super().uses(results)
        place = place_uses(self.user.sink)
        return replace(admin, files=(*admin.files, *place.files), keyring=(*admin.keyring, *place.keyring))

    def _new_password(self, results: StepResults) -> Wait[Secret]:
        """Return the password that a step sets; a generated one is saved first."""
        if FINGERPRINT in results:
            return (yield from self._pending_password(results))
        # In the plans of earlier versions, the step that sets a pending password also saves it.
        cluster_id = self.access.cluster_id
        return (
            yield from self.service.use(Passwords).obtain_password(
                self.user.sink, self.user.name, cluster_id, pending=bool(self.user.rotate)
            )
        )

    def _pending_password(self, results: StepResults) -> Wait[Secret]:
        return self.service.use(PasswordRotation).read_staged(self._storage(), results[FINGERPRINT], self._copy_suffix)

    def _check_sole_use(self) -> None:
        """Refuse to go on if another cluster reads the place by now; an operation can be resumed weeks later."""
        if self.user.rotate:
            cluster = self.service.account.cluster(self.access.cluster_id)
            self.service.use(PasswordPlaces).sole_use(cluster, self.user.name, self.user.sink).check()

    def _storage(self) -> PasswordStorage:
        return self.service.use(Passwords).storage(self.user.sink, self.user.name)

    @property
    def _copy_suffix(self) -> str:
        return RotationInputs.of(self.planned.inputs).copy_suffix


class CheckPasswordDiffers(PasswordStep):
    """Refuses a change to the same password."""

    action = AccessAction.CHECK_PASSWORD
    effect = Effect.WAIT
    impact = Impact.NONE

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        """Raise Conflict if the password in the step's place is already the user's password.

        The test may cost a failed login, but the change that follows resets the count of those.
        """
        passwords = self.service.use(Passwords)
        password = passwords.read_saved(self.user.sink, self.user.name, self.access.cluster_id)
        if _is_own_password(self.access, self.user.name):
            is_current = password == self.service.use(Admins).password(self.access)
        else:
            yield f"testing the login of {self.user.name}"
            is_current = self.service.is_login_accepted(self.access, Login(self.user.name, password))
        if is_current:
            raise Conflict(
                f"the password of {self.user.name} was not changed",
                f"{passwords.describe_place(self.user.sink, self.user.name)} holds the current one",
                "put a new password there, or give --sink an empty place",
            )
        return {}


class _StorageStep(PasswordStep):
    """A step of a rotation that works only on the place, and so needs no login."""

    impact = Impact.NONE

    @override
    def secrets(self, operation: Operation) -> Iterable[StepSecret]:
        return ()

    def _copy_old_password(self) -> Wait[StepResults]:
        copy = yield from self.service.use(PasswordRotation).keep(self._storage(), self._copy_suffix)
        return {KEPT_IN: copy.says}


class KeepPassword(_StorageStep):
    """Copies the old password."""

    action = AccessAction.KEEP_PASSWORD
    effect = Effect.WAIT

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        return self._copy_old_password()


class StagePassword(_StorageStep):
    """Saves a new password beside the old one."""

    action = AccessAction.STAGE_PASSWORD
    effect = Effect.WAIT

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        """Generate the new password and save it as pending; return its fingerprint.

        The operation fails if the stored password no longer equals its copy, because another change has then replaced
        it. If the old password was copied, a leftover pending one is copied too (`keep_stale`), as some HSM may have
        it.
        """
        self.service.use(PasswordRotation).check_not_overtaken(self._storage(), self._copy_suffix)
        password = yield from self.service.use(PasswordRotation).stage(self._storage(), keep_stale=KEPT_IN in results)
        return {FINGERPRINT: fingerprint(password)}


class PasswordSetting(PasswordStep):
    """A step in which the admin sets the password of an existing user."""

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> Iterator[Precondition]:
        """Check again that nobody else reads the password to be replaced, or that the one to be set again is current.

        Once the HSMs may have the password, nothing must keep the change from being finished.
        """
        if operation.changed:
            return
        cluster = self.service.account.cluster(operation.target)
        if self.user.rotate:
            yield self.service.use(PasswordPlaces).sole_use(cluster, self.user.name, self.user.sink)
        elif is_user_repair(operation.plan) or ProofInputs.of(operation.plan.steps[-1].inputs).keeps_password:
            plan = self.service.add_stored_password_check(operation.plan, cluster, self.user.name)
            if plan.confirmed_by and not operation.plan.confirmed_by:
                why = "it is no longer certain that it is the current one"
                raise Conflict(f"the stored password of {self.user.name} was not set", why, PLAN_AGAIN)

    @override
    def secrets(self, operation: Operation) -> Iterator[StepSecret]:
        """Yield the secrets that a password-setting step may prompt for: the admin's and the new password."""
        cluster_id = self.access.cluster_id
        passwords = self.service.use(Passwords)

        def check_differs() -> None:
            if TypedInputs.of(self.planned.inputs).must_differ:
                list(self._check_typed_differs(passwords.prompt_for_new(self.user.name, cluster_id)))

        yield from super().secrets(operation)
        for secret in passwords.new_secrets(self.user.sink, self.user.name, cluster_id):
            yield replace(secret, test=check_differs)

    @override
    def to_finish(self, plan: Plan) -> str:
        return finish_setting(self.planned, plan)

    def _check_typed_differs(self, password: Secret) -> Wait[None]:
        """Raise Conflict if a typed password is known to be the current one.

        If it equals the stored password, a login decides, because the operator may have stored it before setting it.
        """
        is_current = False
        if _is_own_password(self.access, self.user.name):
            is_current = password == self.service.use(Admins).password(self.access)
        elif self.service.is_stored_in_context(self.access.cluster_id, self.user.name, password):
            yield f"testing the login of {self.user.name}"
            is_current = self.service.is_login_accepted(self.access, Login(self.user.name, password))
        if is_current:
            what = f"the password of {self.user.name} was not changed"
            raise Conflict(what, "the one that was typed is the current one", "type a different password")


class ChangePassword(PasswordSetting):
    """Sets a user's password on the HSMs."""

    action = AccessAction.CHANGE_PASSWORD
    impact = Impact.THROUGH_CLI | Impact.REPLACES
    is_repeatable = True  # only a login shows whether the new password is set

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        self._check_sole_use()
        password = yield from self._new_password(results)
        if TypedInputs.of(self.planned.inputs).must_differ:
            yield from self._check_typed_differs(password)
        return (yield from self._set_on_hsms(password))

    @override
    def retry(self, results: StepResults) -> Wait[StepResults]:
        """Resume a change. An admin who changes its own password may have the new one, so that is tried first.

        Raises:
            Denied: neither password is accepted.
        """
        self._check_sole_use()
        password = yield from self._new_password(results)
        if not _is_own_password(self.access, self.user.name):
            return (yield from self._set_on_hsms(password))
        if not self.service.was_refused(self.access.cluster_id, Login(self.access.admin, password)):
            with suppress(PinRefused):
                return (yield from self._set_on_hsms(password, log_in_with=password))
        yield "the new password was rejected; logging in with the old one"
        try:
            return (yield from self._set_on_hsms(password))
        except PinRefused as error:
            why = "both the old and the new password were rejected; the change may have reached only some HSMs"
            if self.user.sink:
                why += f", and the new one is in {self._describe_new_place()}"
            fix = "abandon the operation, then: " + Command(
                "user change-password", self.user.name, cluster=SAME_CLUSTER, options={"--admin": Blank("OTHER")}
            )
            raise Denied(f"user {self.user.name}", why, fix) from error

    def _set_on_hsms(self, password: Secret, log_in_with: Secret | None = None) -> Wait[StepResults]:
        """Set the password on the HSMs.

        Args:
            log_in_with: The password for the admin's login; None for the usual one.
        """
        new_login = Login(self.user.name, password)

        def change(session: CliSession, approval: Approval | None) -> None:
            # If the answer is lost, the admin must be able to try its new password again.
            if _is_own_password(self.access, self.user.name) and self.service.was_refused(
                self.access.cluster_id, new_login
            ):
                self.service.connection.logins.note_password_set(self.access.cluster_id, new_login)
            try:
                session.change_password(self.user.name, self.user.role, password, approval)
            except DeviceError as error:  # AWS does not document its message for a user who is logged in
                why = f"{error.why}; CloudHSM does not change the password of a user who is logged in"
                fix = log_out_advice(self.user.name, self.user.role)
                if self.user.role is Role.CRYPTO_USER:
                    fix = f"if a sync check was running, repeat the command; otherwise {fix}"
                raise DeviceError(error.what, why, fix + _STRANGERS_SESSION) from error

        yield from self.service.use(PasswordProofs).set_password(
            self.planned, password, change, log_in_with=log_in_with
        )
        return {"user": self.user.name}

    def _describe_new_place(self) -> str:
        """Describe where the step's new password is stored, for a message."""
        if self.user.rotate:
            return self._storage().pending().says
        return self.service.use(Passwords).describe_place(self.user.sink, self.user.name)


class PromotePassword(_StorageStep):
    """Replaces the old stored password with the new one."""

    action = AccessAction.PROMOTE_PASSWORD
    is_repeatable = True

    @classmethod
    @override
    def upgrade(cls, step: Step, plan: Plan, service: PasswordChanges) -> Step:
        """Add the suffix for the old password's copy."""
        return replace(step, inputs={"copy_suffix": dated_suffix(plan.made_at), **step.inputs})

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        """Move the pending password into the context's place.

        An operation of an earlier version has no `FINGERPRINT`, so whichever password is pending is taken. It may also
        lack the step that copies the old password, which is then copied here if it is still needed.

        If the place already has the new password, an interrupted attempt has written it, and only the pending copy is
        left to delete.
        """
        storage = self._storage()
        if FINGERPRINT in results:
            password = yield from self._pending_password(results)
        else:
            password = yield from self.service.use(Passwords).wait_until_visible(
                storage.pending(), storage.pending().read
            )
        copied: StepResults = {}
        is_already_in_place = holds(storage, password)
        if not is_already_in_place:
            self._check_sole_use()
        if KEPT_IN not in results and not is_already_in_place:
            # Earlier versions did not always plan a copy.
            cluster = self.service.account.cluster(self.access.cluster_id)
            if has_password(storage) or self.service.use(PasswordPlaces).needs_copy(
                cluster, self.user.name, self.user.role, self.user.sink
            ):
                copied = yield from self._copy_old_password()
        yield from self.service.use(PasswordRotation).promote(storage, password)
        return copied

    @override
    def retry(self, results: StepResults) -> Wait[StepResults]:
        """Resume a promotion. For an earlier version's operation, it is done if no password is pending."""
        storage = self._storage()
        if FINGERPRINT not in results and storage.pending().read() is None:
            storage.pending().discard()
            return {}
        return (yield from self.run(results))


def log_out_advice(name: str, role: Role) -> str:
    """Return advice on how to end a user's logins, so that its password can be changed."""
    if role is Role.CRYPTO_USER:
        return f"stop the applications that use {name}; to avoid an outage, see hsmctl help users"
    return f"end all other sessions of {name}"


def _unfinished_rotation_check(name: str, storage: PasswordStorage) -> Precondition:
    """Return the refusal of a rotation while the admin's own password is still pending from an earlier one.

    The admin would log in with its old password, and the rotation would overwrite the only copy of the current one.
    """
    pending = storage.pending()
    return Precondition(
        what=f"{storage.says} holds the current password of {name}",
        problem=f"{storage.says} holds an old password of {name}",
        holds=False,
        why=f"an unfinished change has set the one in {pending.says}",
        fix=f"copy that password to {storage.says}; if you have stored a newer one since, remove {pending.says}",
    )


def _sets_typed_password(step: Step) -> bool:
    """Return whether a step sets a password that is typed, whatever the context stores."""
    return step.action in (AccessAction.CHANGE_PASSWORD, AccessAction.REMOVE_MFA) and not StepUser.of(step.inputs).sink


def _sets_stored_password(step: Step) -> bool:
    """Return whether an admin sets a stored password, which no login of its user has proved before."""
    return step.action in PASSWORD_ACTIONS and bool(StepUser.of(step.inputs).sink)


def _is_own_password(access: AdminAccess, name: str) -> bool:
    """Return whether the admin who logs in is the user whose password changes."""
    return access.admin.lower() == name.lower()
