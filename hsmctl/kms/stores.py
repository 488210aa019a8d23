"""Plans and runs the creation, connection, disconnection, repair and deletion of KMS key stores.

KMS checks its own requirements too, so one that could not be checked is only a warning: it must not prolong an outage.

Unless the context names a place for it, a new password of kmsuser exists only in memory, between the step that sets it
and the step that gives it to KMS. If an operation is resumed between the two, the password is set again.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import timedelta
from functools import partial

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.key_store import KEY_STORE_ERRORS, KeyStore
from hsmctl.base.command import Blank, Command, waive
from hsmctl.base.errors import AlreadyExists, Conflict, HsmctlError, UsageError
from hsmctl.base.polling import Wait, poll_until
from hsmctl.base.secret import Prompt, PromptKind, Secret
from hsmctl.base.text_format import instant
from hsmctl.change.operations import Runner
from hsmctl.change.rules.impact import Impact
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.operation import Operation, OperationFailed, StepResults
from hsmctl.change.rules.plan import Effect, Plan, Precondition, Step
from hsmctl.change.rules.step_secret import StepSecret
from hsmctl.change.rules.uses import Uses
from hsmctl.change.storage import Journal
from hsmctl.cluster.change_preconditions import ChangeEffects, ChangePreconditions, admin_uses
from hsmctl.cluster.guards import Guards
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.connection import Service
from hsmctl.host.approval import AdminAccess
from hsmctl.host.rules.cli_session_commands import NoSession
from hsmctl.host.rules.quorum import QuorumTopic
from hsmctl.host.rules.user import FULL, KMS_USER, Role
from hsmctl.host.session_check import change_obstacles
from hsmctl.key.admin_login.admins import AdminAction, Admins
from hsmctl.kms.io.stores import AwsStoreChanges
from hsmctl.kms.key_reading import KmsKeyReader
from hsmctl.kms.rules import preflight
from hsmctl.kms.rules.actions import KmsAction
from hsmctl.kms.rules.key import KmsKeyState
from hsmctl.kms.rules.store import (
    BY_HAND,
    CONNECTED,
    CONNECTING,
    DISCONNECTED,
    DISCONNECTING,
    FAILED,
    NEEDS_CLUSTER,
    NEEDS_PASSWORD,
    KmsPassword,
    StateInputs,
    StoreInputs,
    cause,
    check_kms_password,
    check_store_name,
    connection_failure_hint,
    has_state,
    store_command,
)
from hsmctl.kms.store_checks import StoreChecks
from hsmctl.password.io.storage import PasswordStorage
from hsmctl.password.passwords import FROM_CONTEXT, Passwords, new_password
from hsmctl.password.places import PasswordPlaces
from hsmctl.password.rotation import PasswordRotation, is_filled

_STATE_TIMEOUT = timedelta(minutes=30)
"""How long to wait for a state; AWS says that connecting takes up to 20 minutes."""
_ERROR_RECORD = "key-store-error"
_SET_PASSWORD = f"set the password of {KMS_USER}; create the user where it is missing"
_UPDATE_PERMISSION = "kms:UpdateCustomKeyStore"
_DESCRIBE_PERMISSION = "kms:DescribeCustomKeyStores"

NewPasswords = dict[str, Secret]
"""The passwords of kmsuser that one operation has set and not yet given to KMS, by cluster."""


@dataclass(frozen=True, kw_only=True)
class PasswordInputs(Inputs):
    """The stored input that says where the password for KMS comes from."""

    typed: str
    """`yes` if the operator supplies the current password; empty if an earlier step sets a new one."""


@dataclass(frozen=True, kw_only=True)
class KmsUserInputs(Inputs):
    """The stored input of the step that sets the password of kmsuser."""

    renew: str | None = None
    """`yes` if a new random password replaces the one that the context stores; otherwise None."""


@dataclass(frozen=True, kw_only=True)
class NewStoreInputs(Inputs):
    """The stored inputs of the step that creates a key store."""

    name: str
    anchor: str
    """The trust anchor: the certificate of the customer CA, as PEM."""


@dataclass(frozen=True, kw_only=True)
class MoveInputs(Inputs):
    """The stored input of the step that moves a key store: the id of the new cluster."""

    to: str


@dataclass(frozen=True, kw_only=True)
class WaitInputs(Inputs):
    """The stored input of the step that waits until a key store has a state."""

    state: str


class KeyStores(Service):
    """Plans and runs changes of key stores."""

    def create(self, name: str, cluster: Cluster, access: AdminAccess, password: KmsPassword, ca: str) -> Plan:
        """Plan to create a key store and, unless the operator supplies its password, to set up kmsuser.

        The cluster needs ACTIVE HSMs in two zones. With `KmsPassword.ASK` the operator types the current password, so
        kmsuser must already be able to log in. Otherwise a first step creates kmsuser or sets its password.

        Raises UsageError if KMS does not accept the name, and Conflict if a key store has it already.

        Args:
            access: The admin and the client host through which kmsuser is changed.
            ca: The file with the customer CA's certificate; empty for that of the context.
        """
        check_store_name(name)
        if same_name := [store for store in self.connection.key_stores.all() if store.name == name]:
            raise AlreadyExists(
                f"key store {name} exists", f"it uses {same_name[0].cluster_id}", store_command("show", same_name[0])
            )
        facts = self._checks.facts(cluster, access.host)
        anchor, anchor_check = self._checks.trust_anchor(cluster, ca)
        is_typed = password is KmsPassword.ASK
        login_checks = (preflight.user_can_log_in(facts, "omit --ask-password"),) if is_typed else ()
        required = _make_waivable((*preflight.cluster_requirements(facts, 2), *login_checks))
        password_steps = () if is_typed else (self._password_step(access),)
        # The password step has chosen a client host, which the next step must use too.
        access = AdminAccess.of(password_steps[0].inputs) if password_steps else access
        steps = (*password_steps, create_step(name, anchor, access, typed=is_typed))
        plan = self._build_plan(
            f"create key store {name}",
            cluster.cluster_id,
            steps,
            (*self._checks.check_account_and_user(facts), *required, anchor_check),
        )
        if is_typed:
            return plan
        password_location = self.use(Passwords).place(KMS_USER, "", cluster)
        reuse_warnings = self.use(PasswordPlaces).reuse_warnings(cluster, KMS_USER, password_location)
        return replace(plan, warnings=(*plan.warnings, *reuse_warnings))

    def connect(self, store: KeyStore, host: str | None) -> Plan:
        """Plan to connect a key store and to wait for the result.

        Raises Conflict if it is connected or has failed, or if its password was refused and has not been replaced
        since.
        """
        has_state(store, DISCONNECTED, CONNECTING).check()
        if last_error(store, self.journal) == "INVALID_CREDENTIALS":
            why = "the cluster rejected the password stored in KMS, and five failed attempts lock kmsuser"
            raise Conflict(f"cannot connect {store.name}", why, store_command("repair", store))
        required = _make_waivable(self._checks.check_existing_store(store, host, zones=1))
        return self._build_plan(f"connect key store {store.name}", store.cluster_id, connect_steps(store), required)

    def disconnect(self, store: KeyStore) -> Plan:
        """Plan to disconnect a key store; raise Conflict if it is disconnected already."""
        has_state(store, CONNECTED, CONNECTING, FAILED, fix=Command("kms store list", cluster=None)).check()
        title = f"disconnect key store {store.name}"
        plan = self._build_plan(title, store.cluster_id, disconnect_steps(store), (), self._outage_preconditions(store))
        return replace(plan, checked_actions=(KmsAction.DISCONNECT_STORE,))

    def repair(self, store: KeyStore, access: AdminAccess, password: KmsPassword | None, to: Cluster | None) -> Plan:
        """Plan to disconnect a key store, fix the cause of its failure or move it to a clone, and reconnect it.

        A new password for kmsuser is set if the operator asks for it, if the last error is one that only a password
        repairs, or if kmsuser is known to be missing, locked or different on some HSMs. Where the context stores a
        password of kmsuser, that one is set again; only an explicit `KmsPassword.NEW` replaces it there with a random
        one. A move needs ACTIVE HSMs in two zones, and any other repair one ACTIVE HSM.

        Raises Conflict if there is nothing to repair, or if its cluster is unusable and no other is given. Raises
        UsageError if `to` is the cluster that it uses already.

        Args:
            access: The admin and the client host through which kmsuser is changed, on the cluster that the key store
                will use.
            password: How KMS gets the password of kmsuser: `NEW` sets one, and `ASK` takes the current one from the
                operator. With None, one is set only if the error or the user's state requires it.
            to: The clone that the key store is to use from now on; None to keep its cluster.
        """
        error_code = last_error(store, self.journal)
        wants_new_password = password is KmsPassword.NEW
        cluster = self._cluster_after_repair(store, error_code, to, wants_new_password=wants_new_password)
        storage_to_renew = self._replaceable_storage(cluster.cluster_id) if wants_new_password else None
        facts = self._checks.facts(cluster, access.host)
        login_check = preflight.user_can_log_in(facts, "omit --ask-password")
        if password is None and (error_code in NEEDS_PASSWORD or not (login_check.holds or login_check.unknown)):
            password = KmsPassword.NEW
        required = (*preflight.cluster_requirements(facts, 2 if to else 1), preflight.check_user_role_and_mfa(facts))
        required += () if password is KmsPassword.NEW else (login_check,)
        steps = tuple(self._repair_steps(store, access, password, storage_to_renew))
        safety_checks = (*self._outage_preconditions(store), *(self._move_preconditions(store, to) if to else ()))
        warnings = list(_repair_warnings(error_code, to))
        if storage_to_renew:
            # No other cluster may read its password from the place that is overwritten; `word` names that place.
            safety_checks += (self.use(PasswordPlaces).sole_use(cluster, KMS_USER, storage_to_renew.word),)
            warnings += storage_to_renew.check_replaceable()
        elif wants_new_password and self.use(Passwords).place(KMS_USER, "", cluster) == FROM_CONTEXT:
            warnings.append("hsmctl cannot replace the password in the context's source; put the new one there first")
        plan = self._build_plan(
            f"repair key store {store.name}", cluster.cluster_id, steps, _make_waivable(required), safety_checks
        )
        checked_actions = (KmsAction.DISCONNECT_STORE, KmsAction.MOVE_STORE, KmsAction.SET_KMS_USER)
        return replace(plan, warnings=(*warnings, *plan.warnings), checked_actions=checked_actions)

    def delete(self, store: KeyStore) -> Plan:
        """Plan to delete a disconnected key store that has no keys. The cluster is kept."""
        no_keys_check = self.use(KmsKeyReader).check_no_keys_match(
            store, "the key store has no KMS keys, including keys pending deletion", lambda _: True
        )
        no_keys_check = replace(
            no_keys_check,
            problem="the key store still has KMS keys",
            fix=Command("kms key delete", Blank("KEY"), cluster=None)
            + " for each, then wait until KMS has deleted them",
        )
        kept_warning = f"{store.cluster_id}, its HSMs, its backups and the user kmsuser are kept"
        plan = self._build_plan(f"delete key store {store.name}", None, (delete_step(store),), (no_keys_check,))
        return replace(plan, subject=store.store_id, warnings=(*plan.warnings, kept_warning))

    def runners(self) -> Mapping[str, Runner]:
        """Return the runners for one operation.

        A password that they set is held by them and not by this service, which outlives the operation.
        """
        passwords: NewPasswords = {}
        admin_secrets = self.use(Admins).secrets
        return {
            ClusterAction.PROVE_LOGIN: Runner(self._log_in, uses=admin_uses, secrets=admin_secrets, impact=Impact.NONE),
            KmsAction.SET_KMS_USER: Runner(
                partial(self._set_password, passwords),
                repeat,
                uses=admin_uses,
                secrets=admin_secrets,
                impact=Impact.THROUGH_CLI | Impact.REPLACES,
                checks=self._check_password_place_again,
            ),
            KmsAction.CREATE_STORE: Runner(
                partial(self._create, passwords),
                self._find_creation,
                late=self.connection.grace_time,
                uses=_password_uses,
                secrets=self._password_secrets,
                impact=Impact.NONE,
                checks=self._check_creation_again,
            ),
            KmsAction.GIVE_PASSWORD: Runner(
                partial(self._give_password, passwords),
                repeat,
                uses=_password_uses,
                secrets=self._password_secrets,
                impact=Impact.NONE,
            ),
            KmsAction.MOVE_STORE: Runner(
                self._move, repeat, impact=Impact.REMOVES_ACCESS, checks=self._check_move_again
            ),
            KmsAction.CONNECT_STORE: Runner(
                self._connect,
                lambda step, _: self._done_if_in_state(step, CONNECTING, CONNECTED, FAILED),
                impact=Impact.NONE,
                checks=self._check_connection_again,
            ),
            KmsAction.DISCONNECT_STORE: Runner(
                self._disconnect,
                lambda step, _: self._done_if_in_state(step, DISCONNECTING, DISCONNECTED),
                impact=Impact.REMOVES_ACCESS,
                checks=self._check_outage_again,
            ),
            KmsAction.WAIT_STORE: Runner(self._wait_for_state, impact=Impact.NONE),
            KmsAction.DELETE_STORE: Runner(
                self._delete, self._find_deletion, impact=Impact.FINAL, checks=self._check_deletion_again
            ),
        }

    def read_state(self, before: Precondition, _: StepResults) -> Precondition:
        """Check a precondition on the state of a key store again, just before its step."""
        inputs = StateInputs.of(before.inputs)
        return has_state(self._checks.find(inputs.store_id), *inputs.states)

    def _check_password_place_again(self, steps: Sequence[Step], operation: Operation) -> Iterator[Precondition]:
        if KmsUserInputs.of(steps[0].inputs).renew and (storage := self._replaceable_storage(operation.target)):
            yield self.use(PasswordPlaces).sole_use(self.account.cluster(operation.target), KMS_USER, storage.word)

    def _check_creation_again(self, steps: Sequence[Step], _: Operation) -> list[Precondition]:
        access = AdminAccess.of(steps[0].inputs)
        facts = self._checks.facts(self.account.cluster(access.cluster_id), access.host)
        required = _make_waivable(preflight.cluster_requirements(facts, 2))
        return _passed_if_unknown((*self._checks.check_account_and_user(facts), *required))

    def _check_connection_again(self, steps: Sequence[Step], _: Operation) -> list[Precondition]:
        required = self._checks.check_existing_store(self._read_store(steps[0]), None, zones=1)
        return _passed_if_unknown(_make_waivable(required))

    def _check_move_again(self, steps: Sequence[Step], _: Operation) -> Iterator[Precondition]:
        new_cluster = self.account.cluster(MoveInputs.of(steps[0].inputs).to)
        return self._move_preconditions(self._read_store(steps[0]), new_cluster)

    def _check_outage_again(self, steps: Sequence[Step], _: Operation) -> tuple[Precondition, ...]:
        return self._outage_preconditions(self._read_store(steps[0]))

    def _check_deletion_again(self, steps: Sequence[Step], _: Operation) -> tuple[Precondition, ...]:
        return self.delete(self._read_store(steps[0])).checks

    @property
    def _checks(self) -> StoreChecks:
        return self.use(StoreChecks)

    @property
    def _changes(self) -> AwsStoreChanges:
        return self.use(AwsStoreChanges)

    def _repair_steps(
        self,
        store: KeyStore,
        access: AdminAccess,
        password: KmsPassword | None,
        storage_to_renew: PasswordStorage | None,
    ) -> Iterator[Step]:
        """Yield the steps of a repair: disconnect, move, set the password and give it to KMS as needed, and connect.

        `access.cluster_id` is the cluster to use afterwards; if it is another than now, the key store is moved. Before
        a connected key store is disconnected for a new password, the admin's login is tested, so that a wrong admin
        password causes no outage.
        """
        password_steps = (self._password_step(access, storage_to_renew),) if password is KmsPassword.NEW else ()
        # The password step has chosen a client host, which the other steps must use too.
        access = AdminAccess.of(password_steps[0].inputs) if password_steps else access
        if store.state == CONNECTED and password_steps:
            yield login_step(access)
        if store.state != DISCONNECTED:
            yield from disconnect_steps(store)
        if access.cluster_id != store.cluster_id:
            yield move_step(store, access.cluster_id)
        yield from password_steps
        if password is not None:
            yield give_password_step(store, access, typed=password is KmsPassword.ASK)
        yield from connect_steps(store)

    def _cluster_after_repair(
        self, store: KeyStore, error_code: str, new_cluster: Cluster | None, *, wants_new_password: bool
    ) -> Cluster:
        """Return the cluster that the key store will use; raise an error if no repair is needed or possible.

        A connected key store is accepted only for a new password or a move.
        """
        has_state(store, FAILED, DISCONNECTED, *((CONNECTED,) if wants_new_password or new_cluster else ())).check()
        if new_cluster is not None and new_cluster.cluster_id == store.cluster_id:
            raise UsageError(
                f"--to-cluster {new_cluster.cluster_id}", "the key store already uses it", "omit the option"
            )
        cluster = new_cluster or (None if error_code in NEEDS_CLUSTER else self._checks.cluster(store))
        if cluster is None:
            unmet = self._checks.needs_other_cluster(
                store, cause(error_code if error_code in NEEDS_CLUSTER else NEEDS_CLUSTER[0])
            )
            raise Conflict(unmet.refusal, unmet.why, unmet.fix)
        return cluster

    def _password_step(self, access: AdminAccess, storage_to_renew: PasswordStorage | None = None) -> Step:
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
        inputs = KmsUserInputs(renew="yes" if storage_to_renew else None)
        password_change = self._describe_password_change(access.cluster_id, storage_to_renew)
        says = f"{password_change}; create the user where it is missing"
        return replace(access.step(KmsAction.SET_KMS_USER, says, Effect.CHANGE, inputs), preconditions=preconditions)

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

    def _replaceable_storage(self, cluster_id: str) -> PasswordStorage | None:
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

    def _outage_preconditions(self, store: KeyStore) -> tuple[Precondition, ...]:
        """Return the precondition that a connected key store has no enabled keys, which disconnecting would stop."""
        if store.state != CONNECTED:
            return ()
        what = "no enabled KMS key stops working"
        precondition = self.use(KmsKeyReader).check_no_keys_match(
            store, what, lambda key: key.state == KmsKeyState.ENABLED
        )
        fix = "disable the keys first, or " + waive("--allow-outage", "add")
        return (replace(precondition, problem="enabled KMS keys would stop working", fix=fix, waiver="--allow-outage"),)

    def _move_preconditions(self, store: KeyStore, new_cluster: Cluster) -> Iterator[Precondition]:
        """Check that the new cluster is a clone of the old one, and that its backup is newer than all KMS keys.

        Each check is skipped if the old cluster, or the backup, no longer exists.
        """
        if old_cluster := self._checks.cluster(store):
            what = f"{new_cluster.cluster_id} is a clone of {old_cluster.cluster_id}"
            fix: str = Command("backup list", cluster=old_cluster.cluster_id)
            yield Precondition(
                what=what,
                problem=f"{new_cluster.cluster_id} is not a clone of {old_cluster.cluster_id}",
                holds=preflight.same_history(old_cluster, new_cluster),
                fix=fix,
            )
        backups = (backup for backup in self.plane.backups() if backup.backup_id == new_cluster.source_backup_id)
        if backup_time := next((backup.created for backup in backups), None):
            what = f"no KMS key is newer than {new_cluster.source_backup_id} of {instant(backup_time)}"
            no_newer_keys = self.use(KmsKeyReader).check_no_keys_match(
                store, what, lambda key: key.created > backup_time
            )
            fix = "restore a newer backup; " + waive("--allow-old-backup", "with") + " these keys stop working"
            yield replace(
                no_newer_keys,
                problem=f"some KMS keys are newer than {new_cluster.source_backup_id}",
                fix=fix,
                waiver="--allow-old-backup",
            )

    def _build_plan(
        self,
        title: str,
        cluster_id: str | None,
        steps: tuple[Step, ...],
        required: Sequence[Precondition],
        safety: Sequence[Precondition] = (),
    ) -> Plan:
        """Assemble a plan.

        Args:
            required: The requirements that KMS checks too. Those that are unknown become warnings.
            safety: The preconditions that only hsmctl checks.
        """
        warnings = tuple(
            f"could not check whether {requirement.what}: {requirement.why}"
            for requirement in required
            if requirement.unknown
        )
        known_requirements = tuple(requirement for requirement in required if not requirement.unknown)
        plan = self.connection.plan("kms", title, None, steps, (*known_requirements, *safety), warnings=warnings)
        return replace(plan, cluster_id=cluster_id)

    def _log_in(self, step: Step, _: StepResults) -> Wait[StepResults]:
        yield from self.use(Admins).act(step, None, lambda *_: None)
        return {}

    def _set_password(self, passwords: NewPasswords, step: Step, _: StepResults) -> Wait[StepResults]:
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
        storage_to_renew = self._replaceable_storage(cluster_id) if KmsUserInputs.of(step.inputs).renew else None
        self.use(Admins).read_credentials(AdminAccess.of(step.inputs))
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
        passwords[cluster_id] = password
        return {}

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

    def _password_for_kms(self, passwords: NewPasswords, step: Step) -> Wait[Secret]:
        """Return the password to give to KMS: the operator's, or the one just set, which a resumed run sets anew."""
        cluster_id = AdminAccess.of(step.inputs).cluster_id
        if PasswordInputs.of(step.inputs).typed:
            return self._typed_password(cluster_id)
        if cluster_id not in passwords:
            yield "the password of the interrupted run was not stored; setting another one"
            yield from self._set_password(passwords, step, {})
        return passwords.pop(cluster_id)

    def _typed_password(self, cluster_id: str) -> Secret:
        password = self.connection.logins.secret_for_change(Prompt(PromptKind.PASSWORD, KMS_USER), cluster_id)
        check_kms_password(password.reveal())
        return password

    def _password_secrets(self, step: Step, operation: Operation) -> Iterator[StepSecret]:
        """Yield the secrets that the step may need: the typed password of kmsuser, or the admin's credentials."""
        if PasswordInputs.of(step.inputs).typed:
            yield StepSecret(read=partial(self._typed_password, AdminAccess.of(step.inputs).cluster_id))
        else:
            yield from self.use(Admins).secrets(step, operation)

    def _create(self, passwords: NewPasswords, step: Step, _: StepResults) -> Wait[StepResults]:
        new = NewStoreInputs.of(step.inputs)
        cluster_id = AdminAccess.of(step.inputs).cluster_id
        password = yield from self._password_for_kms(passwords, step)
        return _creation_results(new.name, self._changes.create(new.name, cluster_id, new.anchor, password))

    def _find_creation(self, step: Step, _: StepResults) -> StepResults | None:
        wanted = NewStoreInputs.of(step.inputs).name, AdminAccess.of(step.inputs).cluster_id
        matches = (store for store in self.connection.key_stores.all() if (store.name, store.cluster_id) == wanted)
        return next((_creation_results(store.name, store.store_id) for store in matches), None)

    def _give_password(self, passwords: NewPasswords, step: Step, _: StepResults) -> Wait[StepResults]:
        self._changes.give_password(_store_id(step), (yield from self._password_for_kms(passwords, step)))
        self._record_error(step, "")
        return {}

    def _move(self, step: Step, _: StepResults) -> Wait[StepResults]:
        yield from ()
        self._changes.move(_store_id(step), MoveInputs.of(step.inputs).to)
        self._record_error(step, "")
        return {}

    def _connect(self, step: Step, _: StepResults) -> Wait[StepResults]:
        yield from ()
        self._changes.connect(_store_id(step))
        self._record_error(step, "")
        return {}

    def _disconnect(self, step: Step, _: StepResults) -> Wait[StepResults]:
        yield from ()
        self._record_error(step, self._read_store(step).error)
        self._changes.disconnect(_store_id(step))
        return {}

    def _wait_for_state(self, step: Step, _: StepResults) -> Wait[StepResults]:
        """Wait for a state; raises OperationFailed if the connection fails, because then a new plan is needed."""
        final_states = (CONNECTED, FAILED) if WaitInputs.of(step.inputs).state == CONNECTED else (DISCONNECTED,)
        store = yield from poll_until(
            lambda: self._read_store(step),
            lambda store: store.state in final_states,
            lambda store: f"{store.name} is {store.state}",
            clock=self.clock,
            every=self.connection.poll_interval,
            limit=_STATE_TIMEOUT,
        )
        if store.state == FAILED:
            raise OperationFailed(
                f"KMS cannot connect {store.name}", cause(store.error), connection_failure_hint(store)
            )
        return {"state": store.state}

    def _delete(self, step: Step, _: StepResults) -> Wait[StepResults]:
        yield from ()
        self._changes.delete(_store_id(step))
        return {}

    def _find_deletion(self, step: Step, _: StepResults) -> StepResults | None:
        return None if any(store.store_id == _store_id(step) for store in self.connection.key_stores.all()) else {}

    def _done_if_in_state(self, step: Step, *states: str) -> StepResults | None:
        return {} if self._read_store(step).state in states else None

    def _read_store(self, step: Step) -> KeyStore:
        return self._checks.find(_store_id(step))

    def _record_error(self, step: Step, code: str) -> None:
        """Note the key store's ConnectionErrorCode in the journal for `last_error`; an empty code clears it."""
        self.journal.append(_ERROR_RECORD, {"store": _store_id(step), "code": code})


def _make_waivable(required: Sequence[Precondition]) -> tuple[Precondition, ...]:
    """Let `--allow-failure` override these requirements, which leaves the decision to KMS."""
    return tuple(replace(requirement, waiver="--allow-failure") for requirement in required)


def _passed_if_unknown(required: Sequence[Precondition]) -> list[Precondition]:
    """Let KMS's own requirements pass if they cannot be checked, because KMS checks them too."""
    return [replace(check, holds=check.holds or check.unknown) for check in required]


def _repair_warnings(error_code: str, new_cluster: Cluster | None) -> Iterator[str]:
    if error_code:
        advice = "; first " + KEY_STORE_ERRORS[error_code].repair if error_code in BY_HAND else ""
        yield f"the last connection failed with {cause(error_code)}" + advice
    if new_cluster:
        yield f"only keys that {new_cluster.cluster_id} holds will work; afterwards run: " + Command(
            "kms key list", cluster=None, options={"--compare": True}
        )


def login_step(access: AdminAccess) -> Step:
    """Return a step that tests the admin's login, so that a wrong password shows before the outage begins."""
    return access.step(ClusterAction.PROVE_LOGIN, f"check that {access.admin} can log in", Effect.WAIT)


def create_step(name: str, anchor: str, access: AdminAccess, *, typed: bool) -> Step:
    """Return the step that creates the key store, with a password that is typed or was just set."""
    says = f"create key store {name} on {access.cluster_id}, disconnected"
    inputs = NewStoreInputs(name=name, anchor=anchor), PasswordInputs(typed="yes" if typed else "")
    step = access.step(KmsAction.CREATE_STORE, says, Effect.CHANGE, *inputs)
    return replace(step, permissions=("kms:CreateCustomKeyStore", "iam:CreateServiceLinkedRole"))


def give_password_step(store: KeyStore, access: AdminAccess, *, typed: bool) -> Step:
    """Return the step that gives KMS the password, which is typed or was just set."""
    says = f"give KMS the password of {KMS_USER}"
    inputs = PasswordInputs(typed="yes" if typed else "")
    return _make_step(KmsAction.GIVE_PASSWORD, says, store, _UPDATE_PERMISSION, access, inputs)


def move_step(store: KeyStore, cluster_id: str) -> Step:
    """Return the step that makes the key store use another cluster."""
    return _make_step(
        KmsAction.MOVE_STORE,
        f"make {store.name} use {cluster_id}",
        store,
        _UPDATE_PERMISSION,
        MoveInputs(to=cluster_id),
    )


def connect_steps(store: KeyStore) -> tuple[Step, ...]:
    """Return the steps that connect the key store and wait for the result."""
    connect = _make_step(KmsAction.CONNECT_STORE, f"connect {store.name}", store, "kms:ConnectCustomKeyStore")
    return connect, _wait_step(store, CONNECTED, "wait until it is connected, which can take 20 min")


def disconnect_steps(store: KeyStore) -> tuple[Step, ...]:
    """Return the steps that disconnect the key store, unless its state has changed since planning, and wait."""
    disconnect = _make_step(
        KmsAction.DISCONNECT_STORE, f"disconnect {store.name}", store, "kms:DisconnectCustomKeyStore"
    )
    unchanged = (has_state(store, store.state),)
    return replace(disconnect, preconditions=unchanged), _wait_step(
        store, DISCONNECTED, "wait until it is disconnected"
    )


def delete_step(store: KeyStore) -> Step:
    """Return the step that deletes the key store, which must be disconnected."""
    step = _make_step(
        KmsAction.DELETE_STORE, f"delete {store.name} ({store.store_id})", store, "kms:DeleteCustomKeyStore"
    )
    disconnected = has_state(store, DISCONNECTED, fix=store_command("disconnect", store))
    return replace(step, effect=Effect.DESTROY, preconditions=(disconnected,))


def last_error(store: KeyStore, journal: Journal) -> str:
    """Return the unrepaired ConnectionErrorCode; empty if there is none.

    KMS forgets the code on disconnecting, so for a disconnected key store it comes from the journal, whose summary has
    only the last such record of each key store.
    """
    if store.state != DISCONNECTED:
        return store.error
    for record in journal.summary().records:
        if record["kind"] == _ERROR_RECORD and record.get("store") == store.store_id:
            return str(record.get("code", ""))
    return ""


def _make_step(action: str, says: str, store: KeyStore, permission: str, *extra_inputs: Inputs) -> Step:
    inputs = {
        name: text
        for input_group in (StoreInputs(store_id=store.store_id), *extra_inputs)
        for name, text in input_group.stored().items()
    }
    return Step(action=action, says=says, inputs=inputs, permissions=(permission,))


def _store_id(step: Step) -> str:
    return StoreInputs.of(step.inputs).store_id


def _password_uses(step: Step, earlier_results: StepResults) -> Uses:
    """Return the files and hosts that a step needs to get its password.

    Unless the password is typed, they are the admin's, because a resumed step sets the password again.
    """
    if PasswordInputs.of(step.inputs).typed:
        return Uses()
    return admin_uses(step, earlier_results)


def _wait_step(store: KeyStore, state: str, says: str) -> Step:
    return replace(
        _make_step(KmsAction.WAIT_STORE, says, store, _DESCRIBE_PERMISSION, WaitInputs(state=state)), effect=Effect.WAIT
    )


def repeat(_: Step, __: StepResults) -> None:
    """Report a step as not done, so that it runs again; this is for steps that can be repeated without harm."""


def _creation_results(name: str, store_id: str) -> StepResults:
    return {"key_store_id": store_id, "next": Command("kms store connect", name, cluster=None)}
