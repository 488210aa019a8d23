"""Plans and runs the creation, connection, disconnection, repair and deletion of KMS key stores.

KMS checks its own requirements too, so one that could not be checked is only a warning: it must not prolong an outage.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import timedelta
from typing import override

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.key_store import KEY_STORE_ERRORS, KeyStore
from hsmctl.base.command import Blank, Command, waive
from hsmctl.base.errors import AlreadyExists, Conflict, UsageError
from hsmctl.base.polling import Wait, poll_until
from hsmctl.base.text_format import instant
from hsmctl.change.action import Action, ServedAction, served_by
from hsmctl.change.rules.impact import Impact
from hsmctl.change.rules.operation import Operation, OperationFailed, StepResults
from hsmctl.change.rules.plan import Effect, Plan, Precondition, Step
from hsmctl.change.storage import Journal
from hsmctl.connection import Service
from hsmctl.host.approval import AdminAccess
from hsmctl.host.rules.user import KMS_USER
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
    cause,
    check_store_name,
    connection_failure_hint,
    has_state,
    store_command,
)
from hsmctl.kms.store_checks import StoreChecks
from hsmctl.kms.store_password import PasswordForKms, ProveAdminLogin, SetKmsUser, StorePasswords
from hsmctl.password.io.storage import PasswordStorage
from hsmctl.password.passwords import FROM_CONTEXT, Passwords
from hsmctl.password.places import PasswordPlaces

_STATE_TIMEOUT = timedelta(minutes=30)
"""How long to wait for a state; AWS says that connecting takes up to 20 minutes."""
_ERROR_RECORD = "key-store-error"
_UPDATE_PERMISSION = "kms:UpdateCustomKeyStore"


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
        password_steps = () if is_typed else (self.use(StorePasswords).step_to_set(access),)
        # The password step has chosen a client host, which the next step must use too.
        access = AdminAccess.of(password_steps[0].inputs) if password_steps else access
        creation = CreateStore(access=access, name=name, anchor=anchor, typed="yes" if is_typed else "")
        steps = (*password_steps, creation.step(f"create key store {name} on {access.cluster_id}, disconnected"))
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
        return self._build_plan(f"connect key store {store.name}", store.cluster_id, _connect_steps(store), required)

    def disconnect(self, store: KeyStore) -> Plan:
        """Plan to disconnect a key store; raise Conflict if it is disconnected already."""
        has_state(store, CONNECTED, CONNECTING, FAILED, fix=Command("kms store list", cluster=None)).check()
        title = f"disconnect key store {store.name}"
        plan = self._build_plan(title, store.cluster_id, _disconnect_steps(store), (), self.outage_preconditions(store))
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
        storage_to_renew = None
        if wants_new_password:
            storage_to_renew = self.use(StorePasswords).replaceable_storage(cluster.cluster_id)
        facts = self._checks.facts(cluster, access.host)
        login_check = preflight.user_can_log_in(facts, "omit --ask-password")
        if password is None and (error_code in NEEDS_PASSWORD or not (login_check.holds or login_check.unknown)):
            password = KmsPassword.NEW
        required = (*preflight.cluster_requirements(facts, 2 if to else 1), preflight.check_user_role_and_mfa(facts))
        required += () if password is KmsPassword.NEW else (login_check,)
        steps = tuple(self._repair_steps(store, access, password, storage_to_renew))
        safety_checks = (*self.outage_preconditions(store), *(self.move_preconditions(store, to) if to else ()))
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
        disconnected = has_state(store, DISCONNECTED, fix=store_command("disconnect", store))
        step = DeleteStore(store_id=store.store_id).step(f"delete {store.name} ({store.store_id})", disconnected)
        plan = self._build_plan(f"delete key store {store.name}", None, (step,), (no_keys_check,))
        return replace(plan, subject=store.store_id, warnings=(*plan.warnings, kept_warning))

    def actions(self) -> dict[str, ServedAction]:
        """Return the kinds of step for one operation."""
        passwords = StorePasswords(self.connection)
        return {
            **served_by(passwords, ProveAdminLogin, SetKmsUser, CreateStore, GivePassword),
            **served_by(self, MoveStore, ConnectStore, DisconnectStore, WaitForStore, DeleteStore),
        }

    def read_state(self, before: Precondition, _: StepResults) -> Precondition:
        """Check a precondition on the state of a key store again, just before its step."""
        inputs = StateInputs.of(before.inputs)
        return has_state(self._checks.find(inputs.store_id), *inputs.states)

    @property
    def _checks(self) -> StoreChecks:
        return self.use(StoreChecks)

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
        password_steps: tuple[Step, ...] = ()
        if password is KmsPassword.NEW:
            password_steps = (self.use(StorePasswords).step_to_set(access, storage_to_renew),)
        # The password step has chosen a client host, which the other steps must use too.
        access = AdminAccess.of(password_steps[0].inputs) if password_steps else access
        if store.state == CONNECTED and password_steps:
            yield ProveAdminLogin(access=access).step(f"check that {access.admin} can log in")
        if store.state != DISCONNECTED:
            yield from _disconnect_steps(store)
        if access.cluster_id != store.cluster_id:
            move = MoveStore(store_id=store.store_id, to=access.cluster_id)
            yield move.step(f"make {store.name} use {access.cluster_id}")
        yield from password_steps
        if password is not None:
            typed = "yes" if password is KmsPassword.ASK else ""
            giving = GivePassword(store_id=store.store_id, access=access, typed=typed)
            yield giving.step(f"give KMS the password of {KMS_USER}")
        yield from _connect_steps(store)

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

    def outage_preconditions(self, store: KeyStore) -> tuple[Precondition, ...]:
        """Return the precondition that a connected key store has no enabled keys, which disconnecting would stop."""
        if store.state != CONNECTED:
            return ()
        what = "no enabled KMS key stops working"
        precondition = self.use(KmsKeyReader).check_no_keys_match(
            store, what, lambda key: key.state == KmsKeyState.ENABLED
        )
        fix = "disable the keys first, or " + waive("--allow-outage", "add")
        return (replace(precondition, problem="enabled KMS keys would stop working", fix=fix, waiver="--allow-outage"),)

    def move_preconditions(self, store: KeyStore, new_cluster: Cluster) -> Iterator[Precondition]:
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


@dataclass(frozen=True, kw_only=True)
class CreateStore(PasswordForKms):
    """Creates a key store, disconnected."""

    action = KmsAction.CREATE_STORE
    permissions = ("kms:CreateCustomKeyStore", "iam:CreateServiceLinkedRole")

    name: str
    anchor: str
    """The trust anchor: the certificate of the customer CA, as PEM."""

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> list[Precondition]:
        store_checks = self.service.use(StoreChecks)
        facts = store_checks.facts(self.service.account.cluster(self.access.cluster_id), self.access.host)
        required = _make_waivable(preflight.cluster_requirements(facts, 2))
        return _passed_if_unknown((*store_checks.check_account_and_user(facts), *required))

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        password = yield from self._password()
        store_id = self.service.use(AwsStoreChanges).create(self.name, self.access.cluster_id, self.anchor, password)
        return self._results(store_id)

    @override
    def look(self, results: StepResults) -> StepResults | None:
        for store in self.service.connection.key_stores.all():
            if (store.name, store.cluster_id) == (self.name, self.access.cluster_id):
                return self._results(store.store_id)
        return None

    @property
    @override
    def late(self) -> float:
        return self.service.connection.grace_time

    def _results(self, store_id: str) -> StepResults:
        return {"key_store_id": store_id, "next": Command("kms store connect", self.name, cluster=None)}


@dataclass(frozen=True, kw_only=True)
class GivePassword(PasswordForKms):
    """Gives an existing key store the password of kmsuser."""

    action = KmsAction.GIVE_PASSWORD
    permissions = (_UPDATE_PERMISSION,)
    is_repeatable = True

    store_id: str

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        password = yield from self._password()
        self.service.use(AwsStoreChanges).give_password(self.store_id, password)
        _record_error(self.service.journal, self.store_id, "")
        return {}


@dataclass(frozen=True, kw_only=True)
class _StoreAction(Action[KeyStores]):
    """A step on an existing key store."""

    store_id: str

    def _read_store(self) -> KeyStore:
        return self.service.use(StoreChecks).find(self.store_id)


@dataclass(frozen=True, kw_only=True)
class MoveStore(_StoreAction):
    """Makes a key store use another cluster."""

    action = KmsAction.MOVE_STORE
    permissions = (_UPDATE_PERMISSION,)
    impact = Impact.REMOVES_ACCESS
    is_repeatable = True

    to: str
    """The id of the new cluster."""

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> Iterator[Precondition]:
        new_cluster = self.service.account.cluster(self.to)
        return self.service.move_preconditions(self._read_store(), new_cluster)

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield from ()
        self.service.use(AwsStoreChanges).move(self.store_id, self.to)
        _record_error(self.service.journal, self.store_id, "")
        return {}


class ConnectStore(_StoreAction):
    """Asks KMS to connect a key store."""

    action = KmsAction.CONNECT_STORE
    permissions = ("kms:ConnectCustomKeyStore",)
    impact = Impact.NONE

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> list[Precondition]:
        required = self.service.use(StoreChecks).check_existing_store(self._read_store(), None, zones=1)
        return _passed_if_unknown(_make_waivable(required))

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield from ()
        self.service.use(AwsStoreChanges).connect(self.store_id)
        _record_error(self.service.journal, self.store_id, "")
        return {}

    @override
    def look(self, results: StepResults) -> StepResults | None:
        return {} if self._read_store().state in (CONNECTING, CONNECTED, FAILED) else None


class DisconnectStore(_StoreAction):
    """Asks KMS to disconnect a key store."""

    action = KmsAction.DISCONNECT_STORE
    permissions = ("kms:DisconnectCustomKeyStore",)
    impact = Impact.REMOVES_ACCESS

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> tuple[Precondition, ...]:
        return self.service.outage_preconditions(self._read_store())

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield from ()
        _record_error(self.service.journal, self.store_id, self._read_store().error)
        self.service.use(AwsStoreChanges).disconnect(self.store_id)
        return {}

    @override
    def look(self, results: StepResults) -> StepResults | None:
        return {} if self._read_store().state in (DISCONNECTING, DISCONNECTED) else None


@dataclass(frozen=True, kw_only=True)
class WaitForStore(_StoreAction):
    """Waits until a key store has a state. A failed connection ends the operation, because it needs a new plan."""

    action = KmsAction.WAIT_STORE
    effect = Effect.WAIT
    permissions = ("kms:DescribeCustomKeyStores",)
    impact = Impact.NONE

    state: str

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        final_states = (CONNECTED, FAILED) if self.state == CONNECTED else (DISCONNECTED,)
        store = yield from poll_until(
            self._read_store,
            lambda store: store.state in final_states,
            lambda store: f"{store.name} is {store.state}",
            clock=self.service.clock,
            every=self.service.connection.poll_interval,
            limit=_STATE_TIMEOUT,
        )
        if store.state == FAILED:
            raise OperationFailed(
                f"KMS cannot connect {store.name}", cause(store.error), connection_failure_hint(store)
            )
        return {"state": store.state}


class DeleteStore(_StoreAction):
    """Deletes a disconnected key store."""

    action = KmsAction.DELETE_STORE
    effect = Effect.DESTROY
    permissions = ("kms:DeleteCustomKeyStore",)
    impact = Impact.FINAL

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> tuple[Precondition, ...]:
        return self.service.delete(self._read_store()).checks

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield from ()
        self.service.use(AwsStoreChanges).delete(self.store_id)
        return {}

    @override
    def look(self, results: StepResults) -> StepResults | None:
        exists = any(store.store_id == self.store_id for store in self.service.connection.key_stores.all())
        return None if exists else {}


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


def _connect_steps(store: KeyStore) -> tuple[Step, ...]:
    wait = WaitForStore(store_id=store.store_id, state=CONNECTED)
    return (
        ConnectStore(store_id=store.store_id).step(f"connect {store.name}"),
        wait.step("wait until it is connected, which can take 20 min"),
    )


def _disconnect_steps(store: KeyStore) -> tuple[Step, ...]:
    """Return the steps that disconnect the key store, unless its state has changed since planning, and wait."""
    return (
        DisconnectStore(store_id=store.store_id).step(f"disconnect {store.name}", has_state(store, store.state)),
        WaitForStore(store_id=store.store_id, state=DISCONNECTED).step("wait until it is disconnected"),
    )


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


def _record_error(journal: Journal, store_id: str, code: str) -> None:
    """Note the key store's ConnectionErrorCode in the journal for `last_error`; an empty code clears it."""
    journal.append(_ERROR_RECORD, {"store": store_id, "code": code})
