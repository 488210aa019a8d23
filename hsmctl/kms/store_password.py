"""Sets the password of kmsuser, with which KMS logs in to the cluster of a key store.

Unless the context names a place for it, a new password exists only in memory, between the step that sets it and the
step that gives it to KMS. If an operation is resumed between the two, the password is set again.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import override

from hsmctl.base.errors import HsmctlError
from hsmctl.base.polling import Wait
from hsmctl.base.secret import Prompt, PromptKind, Secret
from hsmctl.change.action import Action
from hsmctl.change.rules.impact import Impact
from hsmctl.change.rules.operation import Operation, StepResults
from hsmctl.change.rules.plan import Effect, Precondition, Step
from hsmctl.change.rules.step_secret import StepSecret
from hsmctl.change.rules.uses import Uses
from hsmctl.cluster.change_preconditions import ChangeEffects, ChangePreconditions, admin_uses
from hsmctl.cluster.guards import Guards
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.connection import Connection, Service
from hsmctl.host.approval import AdminAccess
from hsmctl.host.rules.cli_session_commands import NoSession
from hsmctl.host.rules.quorum import QuorumTopic
from hsmctl.host.rules.user import FULL, KMS_USER, Role
from hsmctl.host.session_check import change_obstacles
from hsmctl.key.admin_login.admins import AdminAction, Admins
from hsmctl.kms.rules.actions import KmsAction
from hsmctl.kms.rules.store import (
    check_kms_password,
)
from hsmctl.password.io.storage import PasswordStorage
from hsmctl.password.passwords import FROM_CONTEXT, Passwords, new_password
from hsmctl.password.places import PasswordPlaces
from hsmctl.password.rotation import PasswordRotation, is_filled

_SET_PASSWORD = f"set the password of {KMS_USER}; create the user where it is missing"


class StorePasswords(Service):
    """Plans and makes changes of kmsuser. Each operation gets a new one, so that no password outlives it."""

    def __init__(self, connection: Connection) -> None:
        super().__init__(connection)
        self._unsent: dict[str, Secret] = {}
        """The passwords that were set and not yet given to KMS, by cluster."""

    def step_to_set(self, access: AdminAccess, storage_to_renew: PasswordStorage | None = None) -> Step:
        """Return the step that creates kmsuser where it is missing and sets its password, which also unlocks it.

        If no client host can be reached, the step has a failed precondition that says why.

        Args:
            storage_to_renew: Where a stored password is to be replaced by a new random one; None if none is.
        """
        try:
            with self.connection.console.open(access.cluster_id, access.host) as console:
                preconditions = self.use(ChangePreconditions).check_with_console(
                    console, access, ChangeEffects(service=QuorumTopic.USER)
                )
                users = console.users()
                preconditions += self.use(Admins).login_obstacles(access, users)
                verb = "change-password" if any(user.name == KMS_USER for user in users) else "create"
                cli_command = f"user {verb} --username {KMS_USER} --role {Role.CRYPTO_USER}"
                for obstacle in change_obstacles(console, access.admin, Role.ADMIN, [cli_command], QuorumTopic.USER):
                    preconditions += (replace(obstacle, fix=obstacle.fix + "; then add --ask-password"),)
        except HsmctlError as error:
            fix = error.hint + "; or set the password yourself and add --ask-password"
            preconditions = (
                Precondition(
                    what="a client host can change kmsuser",
                    problem="no client host can change kmsuser",
                    holds=False,
                    why=str(error),
                    fix=fix,
                ),
            )
        else:
            # `access` may name no host. The preconditions store the one that answered, and the step must use the same.
            access = replace(access, host=AdminAccess.of(preconditions[0].inputs).host)
        setting = SetKmsUser(access=access, renew="yes" if storage_to_renew else None)
        password_change = self._describe_password_change(access.cluster_id, storage_to_renew)
        return setting.step(
            f"{password_change}; create the user where it is missing",
            *preconditions,
            short=f"set the password of {KMS_USER}",
        )

    def _describe_password_change(self, cluster_id: str, storage_to_renew: PasswordStorage | None) -> str:
        """Return the plan's text on which password kmsuser gets, and where it is stored."""
        if storage_to_renew:
            return f"set a random password for {KMS_USER}, which replaces the one in {storage_to_renew.says}"
        passwords = self.use(Passwords)
        password_location = passwords.place(KMS_USER, "", cluster_id)
        if not password_location:
            return f"set a random password for {KMS_USER}"
        if passwords.has(password_location, KMS_USER, cluster_id):
            return f"set the password in {passwords.describe_place(password_location, KMS_USER)} for {KMS_USER}"
        return (
            f"set a random password for {KMS_USER}, "
            f"saved first in {passwords.describe_place(password_location, KMS_USER)}"
        )

    def replaceable_storage(self, cluster_id: str) -> PasswordStorage | None:
        """Return the storage that holds a password of kmsuser, if hsmctl can replace it there.

        A *place* is where the context stores a password, such as a file or a secret. It is an empty string if the
        context stores none, and `FROM_CONTEXT` for a source that hsmctl can only read, such as a command. The result is
        None for these two, and for a place that holds nothing yet.
        """
        password_location = self.use(Passwords).place(KMS_USER, "", cluster_id)
        if password_location in ("", FROM_CONTEXT):
            return None
        storage = self.use(Passwords).storage(password_location, KMS_USER)
        return storage if is_filled(storage) else None

    def set(self, step: Step, *, renew: bool) -> Wait[None]:
        """Create kmsuser on the HSMs that lack it, set its password on the others, and keep that for a later step."""
        planned_access = AdminAccess.of(step.inputs)
        cluster_id = planned_access.cluster_id
        host = planned_access.host
        role = Role.CRYPTO_USER
        # A resumed operation comes here from a later step, which does not have these preconditions.
        access = AdminAccess(cluster_id=cluster_id, host=host)
        for precondition in self.use(ChangePreconditions).preconditions(access, ChangeEffects(user=KMS_USER)):
            precondition.check()
        self.use(Guards).check_connected(cluster_id, host).check()
        with self.connection.console.open(cluster_id, host) as console:
            user = next((user for user in console.users() if user.name == KMS_USER), None)
        storage_to_renew = self.replaceable_storage(cluster_id) if renew else None
        self.use(Admins).read_credentials(planned_access)
        password = yield from self._next_password(cluster_id, storage_to_renew)
        check_kms_password(password.reveal())
        if user is None or user.coverage != FULL:
            yield from self._change_user_as_admin(
                step, lambda session, approval: session.create_user(KMS_USER, role, password, approval)
            )
        if user is not None:
            yield from self._change_user_as_admin(
                step, lambda session, approval: session.change_password(KMS_USER, role, password, approval)
            )
        if storage_to_renew:
            yield from self.use(PasswordRotation).promote(storage_to_renew, password)
        self._unsent[cluster_id] = password

    def _next_password(self, cluster_id: str, storage_to_renew: PasswordStorage | None) -> Wait[Secret]:
        """Return the password for kmsuser, saved first if the context stores it.

        To renew a stored password, no other cluster may read it from the same place (`sole_use`). The old one is copied
        if a clone may still need it (`keep`). The new one is saved beside it (`stage`), and the caller moves it into
        place once the HSMs have it (`promote`).

        Otherwise the result is the password in the context's place, which is generated if the place is empty, or else a
        random one that is stored nowhere.
        """
        if storage_to_renew:
            rotation = self.use(PasswordRotation)
            cluster = self.account.cluster(cluster_id)
            password_places = self.use(PasswordPlaces)
            password_places.sole_use(cluster, KMS_USER, storage_to_renew.word).check()
            if password_places.needs_copy(cluster, KMS_USER, Role.CRYPTO_USER, storage_to_renew.word):
                yield from rotation.keep(storage_to_renew, rotation.new_suffix())
            return (yield from rotation.stage(storage_to_renew, keep_stale=False))
        if password_location := self.use(Passwords).place(KMS_USER, "", cluster_id):
            return (yield from self.use(Passwords).obtain_password(password_location, KMS_USER, cluster_id))
        return new_password()

    def _change_user_as_admin(self, step: Step, act: AdminAction) -> Wait[None]:
        """Change kmsuser as the admin. Quorum approvers see the same text, whichever step makes the change."""
        try:
            yield from self.use(Admins).act(replace(step, says=_SET_PASSWORD), QuorumTopic.USER, act)
        except NoSession as error:
            raise NoSession(error.what, error.why, error.hint + "; then add --ask-password") from error

    def take(self, step: Step, cluster_id: str) -> Wait[Secret]:
        """Return the password that was just set, for KMS. A resumed run sets it anew."""
        if cluster_id not in self._unsent:
            yield "the password of the interrupted run was not stored; setting another one"
            yield from self.set(step, renew=False)
        return self._unsent.pop(cluster_id)

    def ask(self, cluster_id: str) -> Secret:
        """Return the present password, which the operator supplies."""
        password = self.connection.logins.secret_for_change(Prompt(PromptKind.PASSWORD, KMS_USER), cluster_id)
        check_kms_password(password.reveal())
        return password


@dataclass(frozen=True, kw_only=True)
class _AdminLoginAction(Action[StorePasswords]):
    """A step for which the admin logs in."""

    access: AdminAccess

    @override
    def uses(self, results: StepResults) -> Uses:
        return admin_uses(self.planned, results)

    @override
    def secrets(self, operation: Operation) -> Iterator[StepSecret]:
        return self.service.use(Admins).login_secrets(self.access)


class ProveAdminLogin(_AdminLoginAction):
    """Tests the admin's login, so that a wrong password shows before the outage begins."""

    action = ClusterAction.PROVE_LOGIN
    effect = Effect.WAIT
    impact = Impact.NONE

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield from self.service.use(Admins).act(self.planned, None, lambda *_: None)
        return {}


@dataclass(frozen=True, kw_only=True)
class SetKmsUser(_AdminLoginAction):
    """Creates kmsuser where it is missing and sets its password, which also unlocks it."""

    action = KmsAction.SET_KMS_USER
    impact = Impact.THROUGH_CLI | Impact.REPLACES
    is_repeatable = True

    renew: str | None = None
    """`yes` if a new random password replaces the one that the context stores; otherwise None."""

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> Iterator[Precondition]:
        if self.renew and (storage := self.service.replaceable_storage(operation.target)):
            cluster = self.service.account.cluster(operation.target)
            yield self.service.use(PasswordPlaces).sole_use(cluster, KMS_USER, storage.word)

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield from self.service.set(self.planned, renew=bool(self.renew))
        return {}


@dataclass(frozen=True, kw_only=True)
class PasswordForKms(_AdminLoginAction):
    """A step that gives KMS the password. Unless that is typed, a resumed one sets it again as the admin."""

    impact = Impact.NONE

    typed: str
    """`yes` if the operator supplies the current password; empty if an earlier step sets a new one."""

    @override
    def uses(self, results: StepResults) -> Uses:
        return Uses() if self.typed else super().uses(results)

    @override
    def secrets(self, operation: Operation) -> Iterator[StepSecret]:
        if self.typed:
            yield StepSecret(read=partial(self.service.ask, self.access.cluster_id))
        else:
            yield from super().secrets(operation)

    def _password(self) -> Wait[Secret]:
        if self.typed:
            return self.service.ask(self.access.cluster_id)
        return (yield from self.service.take(self.planned, self.access.cluster_id))
