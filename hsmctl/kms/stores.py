"""Creates, connects, disconnects, repairs and deletes key stores: the plans and their steps.

KMS checks its requirements itself, so one that hsmctl cannot read is a warning: it must not delay the end of an outage.

Unless the context stores it, a new password of kmsuser exists only in memory, between the step that sets it and the
step that gives it to KMS. If an operation is resumed between the two, the password is set again.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import timedelta
from functools import partial

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.key_store import KEY_STORE_ERRORS, KeyStore
from hsmctl.base.command import Blank, Command, waive
from hsmctl.base.errors import Conflict, HsmctlError, UsageError
from hsmctl.base.polling import Wait, until
from hsmctl.base.secret import Prompt, PromptKind, Secret
from hsmctl.base.text_format import instant
from hsmctl.change.operations import Runner
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.operation import Operation, OperationFailed, StepResults
from hsmctl.change.rules.plan import Effect, Plan, Precondition, Step
from hsmctl.change.rules.step_secret import StepSecret
from hsmctl.change.rules.uses import Uses
from hsmctl.change.storage import Journal
from hsmctl.cluster.change_preconditions import ChangeEffects, ChangePreconditions, admin_uses
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.connection import Service
from hsmctl.host.approval import AdminAccess
from hsmctl.host.rules.quorum import QuorumTopic
from hsmctl.host.rules.user import FULL, KMS_USER, Role
from hsmctl.host.session_check import change_obstacles
from hsmctl.key.admins import Act, Admins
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
    after_failure,
    cause,
    check_kms_password,
    check_store_name,
    has_state,
    store_command,
)
from hsmctl.kms.store_checks import StoreChecks
from hsmctl.password.io.storage import PasswordStorage
from hsmctl.password.passwords import FROM_CONTEXT, Passwords, new_password
from hsmctl.password.places import PasswordPlaces
from hsmctl.password.rotation import PasswordRotation, is_filled

_LIMIT = timedelta(minutes=30)
"""How long to wait for a state; AWS says that connecting takes up to 20 minutes."""
_ERROR_RECORD = "key-store-error"
_SET_PASSWORD = f"set the password of {KMS_USER}; create the user where it is missing"
_UPDATE = "kms:UpdateCustomKeyStore"
_DESCRIBE = "kms:DescribeCustomKeyStores"

NewPasswords = dict[str, Secret]
"""The passwords of kmsuser that one operation has set and not yet given to KMS, by cluster."""


@dataclass(frozen=True, kw_only=True)
class PasswordInputs(Inputs):
    """Where the password that KMS gets comes from."""

    typed: str
    """Empty if an earlier step sets it."""


@dataclass(frozen=True, kw_only=True)
class KmsUserInputs(Inputs):
    """Which password kmsuser gets."""

    renew: str | None = None
    """Set if a new password replaces the stored one."""


@dataclass(frozen=True, kw_only=True)
class NewStoreInputs(Inputs):
    """A key store to create."""

    name: str
    anchor: str


@dataclass(frozen=True, kw_only=True)
class MoveInputs(Inputs):
    """The cluster that a key store is to use."""

    to: str


@dataclass(frozen=True, kw_only=True)
class WaitInputs(Inputs):
    """The state to wait for."""

    state: str


class KeyStores(Service):
    """Plans and runs changes of key stores."""

    def create(self, name: str, cluster: Cluster, access: AdminAccess, password: KmsPassword, ca: str) -> Plan:
        """Create a key store, and its user unless the password is typed.

        Raises:
            UsageError: KMS does not accept the name.
            Conflict: a key store has this name.
        """
        check_store_name(name)
        if taken := [store for store in self.connection.key_stores.all() if store.name == name]:
            raise Conflict(
                f"key store {name} exists", f"it uses {taken[0].cluster_id}", store_command("show", taken[0])
            )
        facts = self._checks.facts(cluster, access.host)
        anchor, fits = self._checks.trust_anchor(cluster, ca)
        typed = password is KmsPassword.ASK
        login = (preflight.user_can_log_in(facts, "omit --ask-password"),) if typed else ()
        required = _waivable((*preflight.cluster_requirements(facts, 2), *login))
        setting = () if typed else (self._password_step(access),)
        access = AdminAccess.of(setting[0].inputs) if setting else access
        planned = (*setting, create_step(name, anchor, access, typed=typed))
        plan = self._plan(
            f"create key store {name}",
            cluster.cluster_id,
            planned,
            (*self._checks.of_new_store(facts), *required, fits),
        )
        if typed:
            return plan
        place = self.use(Passwords).place(KMS_USER, "", cluster)
        reused = self.use(PasswordPlaces).reuse_warnings(cluster, KMS_USER, place)
        return replace(plan, warnings=(*plan.warnings, *reused))

    def connect(self, store: KeyStore, host: str | None) -> Plan:
        """Connect a key store and wait for the result.

        Raises:
            Conflict: it is connected, or it has failed, or its password was refused and has not been replaced.
        """
        has_state(store, DISCONNECTED, CONNECTING).check()
        if last_error(store, self.journal) == "INVALID_CREDENTIALS":
            why = "the cluster rejected the password stored in KMS, and five failed attempts lock kmsuser"
            raise Conflict(f"cannot connect {store.name}", why, store_command("repair", store))
        required = _waivable(self._checks.of_store(store, host, zones=1))
        return self._plan(f"connect key store {store.name}", store.cluster_id, connect_steps(store), required)

    def disconnect(self, store: KeyStore) -> Plan:
        """Disconnect a key store; raises Conflict if it is disconnected."""
        has_state(store, CONNECTED, CONNECTING, FAILED, fix=Command("kms store list", cluster=None)).check()
        title = f"disconnect key store {store.name}"
        return self._plan(title, store.cluster_id, disconnect_steps(store), (), self._no_outage(store))

    def repair(self, store: KeyStore, access: AdminAccess, password: KmsPassword | None, to: Cluster | None) -> Plan:
        """Disconnect a key store, remove the cause of its failure or move it to a clone, and connect it again.

        Raises:
            Conflict: there is nothing to repair, or its cluster cannot be used and no other is given.
            UsageError: the other cluster is its own.
        """
        code = last_error(store, self.journal)
        asked = password is KmsPassword.NEW
        cluster = self._cluster_after_repair(store, code, to, asked=asked)
        renewed = self._stored_password(cluster.cluster_id) if asked else None
        facts = self._checks.facts(cluster, access.host)
        login = preflight.user_can_log_in(facts, "omit --ask-password")
        if password is None and (code in NEEDS_PASSWORD or not (login.holds or login.unknown)):
            password = KmsPassword.NEW
        required = (*preflight.cluster_requirements(facts, 2 if to else 1), preflight.user_suits(facts))
        required += () if password is KmsPassword.NEW else (login,)
        planned = tuple(self._repair_steps(store, access, password, renewed))
        safety = (*self._no_outage(store), *(self._can_move(store, to) if to else ()))
        warnings = list(_repair_warnings(code, to))
        if renewed:
            safety += (self.use(PasswordPlaces).sole_use(cluster, KMS_USER, renewed.word),)
            warnings += renewed.replacement_warnings()
        elif asked and self.use(Passwords).place(KMS_USER, "", cluster) == FROM_CONTEXT:
            warnings.append("hsmctl cannot replace the password in the context's source; put the new one there first")
        plan = self._plan(f"repair key store {store.name}", cluster.cluster_id, planned, _waivable(required), safety)
        return replace(plan, warnings=(*warnings, *plan.warnings))

    def delete(self, store: KeyStore) -> Plan:
        """Delete a disconnected key store without keys; the cluster stays."""
        empty = self.use(KmsKeyReader).none_in(
            store, "the key store has no KMS keys, including keys pending deletion", lambda _: True
        )
        empty = replace(
            empty,
            problem="the key store still has KMS keys",
            fix=Command("kms key delete", Blank("KEY"), cluster=None)
            + " for each, then wait until KMS has deleted them",
        )
        stays = f"{store.cluster_id}, its HSMs, its backups and the user kmsuser are kept"
        plan = self._plan(f"delete key store {store.name}", None, (delete_step(store),), (empty,))
        return replace(plan, subject=store.store_id, warnings=(*plan.warnings, stays))

    def runners(self) -> Mapping[str, Runner]:
        """Return the runners for one operation. Only they hold the password they set; this service lives longer."""
        passwords: NewPasswords = {}
        admin_secrets = self.use(Admins).secrets
        return {
            ClusterAction.PROVE_LOGIN: Runner(self._log_in, uses=admin_uses, secrets=admin_secrets),
            KmsAction.SET_KMS_USER: Runner(
                partial(self._set_password, passwords), repeat, uses=admin_uses, secrets=admin_secrets
            ),
            KmsAction.CREATE_STORE: Runner(
                partial(self._create, passwords),
                self._find_creation,
                late=self.connection.grace_time,
                uses=_password_uses,
                secrets=self._password_secrets,
            ),
            KmsAction.GIVE_PASSWORD: Runner(
                partial(self._give_password, passwords), repeat, uses=_password_uses, secrets=self._password_secrets
            ),
            KmsAction.MOVE_STORE: Runner(self._move, repeat),
            KmsAction.CONNECT_STORE: Runner(
                self._connect, lambda step, _: self._is(step, CONNECTING, CONNECTED, FAILED)
            ),
            KmsAction.DISCONNECT_STORE: Runner(
                self._disconnect, lambda step, _: self._is(step, DISCONNECTING, DISCONNECTED)
            ),
            KmsAction.WAIT_STORE: Runner(self._wait),
            KmsAction.DELETE_STORE: Runner(self._delete, self._find_deletion),
        }

    def read_state(self, before: Precondition, _: StepResults) -> Precondition:
        """Check the state of a key store again."""
        inputs = StateInputs.of(before.inputs)
        return has_state(self._checks.find(inputs.store_id), *inputs.states)

    @property
    def _checks(self) -> StoreChecks:
        return self.use(StoreChecks)

    @property
    def _changes(self) -> AwsStoreChanges:
        return self.use(AwsStoreChanges)

    def _repair_steps(
        self, store: KeyStore, access: AdminAccess, password: KmsPassword | None, renewed: PasswordStorage | None
    ) -> Iterator[Step]:
        setting = (self._password_step(access, renewed),) if password is KmsPassword.NEW else ()
        access = AdminAccess.of(setting[0].inputs) if setting else access
        if store.state == CONNECTED and setting:
            yield login_step(access)
        if store.state != DISCONNECTED:
            yield from disconnect_steps(store)
        if access.cluster_id != store.cluster_id:
            yield move_step(store, access.cluster_id)
        yield from setting
        if password is not None:
            yield give_password_step(store, access, typed=password is KmsPassword.ASK)
        yield from connect_steps(store)

    def _cluster_after_repair(self, store: KeyStore, code: str, to: Cluster | None, *, asked: bool) -> Cluster:
        has_state(store, FAILED, DISCONNECTED, *((CONNECTED,) if asked or to else ())).check()
        if to is not None and to.cluster_id == store.cluster_id:
            raise UsageError(f"--to-cluster {to.cluster_id}", "the key store already uses it", "omit the option")
        cluster = to or (None if code in NEEDS_CLUSTER else self._checks.cluster(store))
        if cluster is None:
            unmet = self._checks.needs_other_cluster(store, cause(code if code in NEEDS_CLUSTER else NEEDS_CLUSTER[0]))
            raise Conflict(unmet.refusal, unmet.why, unmet.fix)
        return cluster

    def _password_step(self, access: AdminAccess, renewed: PasswordStorage | None = None) -> Step:
        """Create kmsuser where it is missing, and set its password, which also unlocks it; `renewed` gets a new one.

        If the client host cannot be asked, an unmet requirement says why.
        """
        try:
            with self.connection.console.open(access.cluster_id, access.host) as console:
                ready = self.use(ChangePreconditions).check_on(console, access, ChangeEffects(service=QuorumTopic.USER))
                users = console.users()
                ready += self.use(Admins).login_obstacles(access, users)
                verb = "change-password" if any(user.name == KMS_USER for user in users) else "create"
                line = f"user {verb} --username {KMS_USER} --role {Role.CRYPTO_USER}"
                for obstacle in change_obstacles(console, access.admin, Role.ADMIN, [line], QuorumTopic.USER):
                    ready += (replace(obstacle, fix=obstacle.fix + "; then add --ask-password"),)
        except HsmctlError as error:
            fix = error.hint + "; or set the password yourself and add --ask-password"
            ready = (
                Precondition(
                    what="a client host can change kmsuser",
                    problem="no client host can change kmsuser",
                    holds=False,
                    why=str(error),
                    fix=fix,
                ),
            )
        else:
            access = replace(access, host=AdminAccess.of(ready[0].inputs).host)
        inputs = KmsUserInputs(renew="yes" if renewed else None)
        says = f"{self._password_words(access.cluster_id, renewed)}; create the user where it is missing"
        return replace(access.step(KmsAction.SET_KMS_USER, says, Effect.CHANGE, inputs), preconditions=ready)

    def _password_words(self, cluster_id: str, renewed: PasswordStorage | None) -> str:
        """Return which password kmsuser gets."""
        if renewed:
            return f"set a random password for {KMS_USER}, which replaces the one in {renewed.says}"
        passwords = self.use(Passwords)
        place = passwords.place(KMS_USER, "", cluster_id)
        if not place:
            return f"set a random password for {KMS_USER}"
        if passwords.has(place, KMS_USER, cluster_id):
            return f"set the password in {passwords.says(place, KMS_USER)} for {KMS_USER}"
        return f"set a random password for {KMS_USER}, saved first in {passwords.says(place, KMS_USER)}"

    def _stored_password(self, cluster_id: str) -> PasswordStorage | None:
        """Return the storage that holds a password of kmsuser, if hsmctl can replace it there."""
        place = self.use(Passwords).place(KMS_USER, "", cluster_id)
        if place in ("", FROM_CONTEXT):
            return None
        storage = self.use(Passwords).storage(place, KMS_USER)
        return storage if is_filled(storage) else None

    def _no_outage(self, store: KeyStore) -> tuple[Precondition, ...]:
        if store.state != CONNECTED:
            return ()
        what = "no enabled KMS key stops working"
        unused = self.use(KmsKeyReader).none_in(store, what, lambda key: key.state == KmsKeyState.ENABLED)
        fix = "disable the keys first, or " + waive("--allow-outage", "add")
        return (replace(unused, problem="enabled KMS keys would stop working", fix=fix, waiver="--allow-outage"),)

    def _can_move(self, store: KeyStore, to: Cluster) -> Iterator[Precondition]:
        """Check that the new cluster is a clone of the old one, from a backup younger than all keys, if both exist."""
        if old := self._checks.cluster(store):
            what = f"{to.cluster_id} is a clone of {old.cluster_id}"
            fix: str = Command("backup list", cluster=old.cluster_id)
            yield Precondition(
                what=what,
                problem=f"{to.cluster_id} is not a clone of {old.cluster_id}",
                holds=preflight.same_history(old, to),
                fix=fix,
            )
        backups = (each for each in self.plane.backups() if each.backup_id == to.source_backup_id)
        if made := next((backup.created for backup in backups), None):
            what = f"no KMS key is newer than {to.source_backup_id} of {instant(made)}"
            complete = self.use(KmsKeyReader).none_in(store, what, lambda key: key.created > made)
            fix = "restore a newer backup; " + waive("--allow-old-backup", "with") + " these keys stop working"
            yield replace(
                complete,
                problem=f"some KMS keys are newer than {to.source_backup_id}",
                fix=fix,
                waiver="--allow-old-backup",
            )

    def _plan(
        self,
        title: str,
        cluster_id: str | None,
        planned: tuple[Step, ...],
        required: Sequence[Precondition],
        safety: Sequence[Precondition] = (),
    ) -> Plan:
        """Return a plan; `required` is what KMS checks too, `safety` what only hsmctl checks."""
        warnings = tuple(f"could not check whether {each.what}: {each.why}" for each in required if each.unknown)
        known = tuple(each for each in required if not each.unknown)
        plan = self.connection.plan("kms", title, None, planned, (*known, *safety), warnings=warnings)
        return replace(plan, cluster_id=cluster_id)

    def _log_in(self, step: Step, _: StepResults) -> Wait[StepResults]:
        yield from self.use(Admins).act(step, None, lambda *_: None)
        return {}

    def _set_password(self, passwords: NewPasswords, step: Step, _: StepResults) -> Wait[StepResults]:
        planned = AdminAccess.of(step.inputs)
        cluster_id = planned.cluster_id
        host = planned.host
        role = Role.CRYPTO_USER
        # A resumed operation comes here from a later step, which does not have these preconditions.
        access = AdminAccess(cluster_id=cluster_id, host=host)
        for precondition in self.use(ChangePreconditions).preconditions(access, ChangeEffects(user=KMS_USER)):
            precondition.check()
        with self.connection.console.open(cluster_id, host) as console:
            user = next((user for user in console.users() if user.name == KMS_USER), None)
        renewed = self._stored_password(cluster_id) if KmsUserInputs.of(step.inputs).renew else None
        self.use(Admins).read_credentials(AdminAccess.of(step.inputs))
        new = yield from self._next_password(cluster_id, renewed)
        check_kms_password(new.reveal())
        if user is None or user.coverage != FULL:
            yield from self._as_admin(
                step, lambda session, approval: session.create_user(KMS_USER, role, new, approval)
            )
        if user is not None:
            yield from self._as_admin(
                step, lambda session, approval: session.change_password(KMS_USER, role, new, approval)
            )
        if renewed:
            yield from self.use(PasswordRotation).promote(renewed, new)
        passwords[cluster_id] = new
        return {}

    def _next_password(self, cluster_id: str, renewed: PasswordStorage | None) -> Wait[Secret]:
        """Return the password for kmsuser, saved first if the context stores it."""
        if renewed:
            rotation = self.use(PasswordRotation)
            cluster = self.account.cluster(cluster_id)
            sharing = self.use(PasswordPlaces)
            sharing.sole_use(cluster, KMS_USER, renewed.word).check()
            if sharing.needs_copy(cluster, KMS_USER, Role.CRYPTO_USER, renewed.word):
                yield from rotation.keep(renewed, rotation.new_suffix())
            return (yield from rotation.stage(renewed, keep_stale=False))
        if place := self.use(Passwords).place(KMS_USER, "", cluster_id):
            return (yield from self.use(Passwords).provided(place, KMS_USER, cluster_id))
        return new_password()

    def _as_admin(self, step: Step, act: Act) -> Wait[None]:
        """Change kmsuser; approvers are shown this change, whichever step makes it."""
        yield from self.use(Admins).act(replace(step, says=_SET_PASSWORD), QuorumTopic.USER, act)

    def _password(self, passwords: NewPasswords, step: Step) -> Wait[Secret]:
        cluster_id = AdminAccess.of(step.inputs).cluster_id
        if PasswordInputs.of(step.inputs).typed:
            return self._typed_password(cluster_id)
        if cluster_id not in passwords:
            yield "the password of the interrupted run was not stored; setting another one"
            yield from self._set_password(passwords, step, {})
        return passwords.pop(cluster_id)

    def _typed_password(self, cluster_id: str) -> Secret:
        password = self.connection.asked(Prompt(PromptKind.PASSWORD, KMS_USER), cluster_id)
        check_kms_password(password.reveal())
        return password

    def _password_secrets(self, step: Step, operation: Operation) -> Iterator[StepSecret]:
        if PasswordInputs.of(step.inputs).typed:
            yield StepSecret(read=partial(self._typed_password, AdminAccess.of(step.inputs).cluster_id))
        else:
            yield from self.use(Admins).secrets(step, operation)

    def _create(self, passwords: NewPasswords, step: Step, _: StepResults) -> Wait[StepResults]:
        new = NewStoreInputs.of(step.inputs)
        cluster_id = AdminAccess.of(step.inputs).cluster_id
        password = yield from self._password(passwords, step)
        return _new_store(new.name, self._changes.create(new.name, cluster_id, new.anchor, password))

    def _find_creation(self, step: Step, _: StepResults) -> StepResults | None:
        wanted = NewStoreInputs.of(step.inputs).name, AdminAccess.of(step.inputs).cluster_id
        found = (store for store in self.connection.key_stores.all() if (store.name, store.cluster_id) == wanted)
        return next((_new_store(store.name, store.store_id) for store in found), None)

    def _give_password(self, passwords: NewPasswords, step: Step, _: StepResults) -> Wait[StepResults]:
        self._changes.give_password(_store_id(step), (yield from self._password(passwords, step)))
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
        self._record_error(step, self._store(step).error)
        self._changes.disconnect(_store_id(step))
        return {}

    def _wait(self, step: Step, _: StepResults) -> Wait[StepResults]:
        """Wait for a state; raises OperationFailed if the connection fails, because then a new plan is needed."""
        ends = (CONNECTED, FAILED) if WaitInputs.of(step.inputs).state == CONNECTED else (DISCONNECTED,)
        store = yield from until(
            lambda: self._store(step),
            lambda store: store.state in ends,
            lambda store: f"{store.name} is {store.state}",
            clock=self.clock,
            every=self.connection.poll_interval,
            limit=_LIMIT,
        )
        if store.state == FAILED:
            raise OperationFailed(f"KMS cannot connect {store.name}", cause(store.error), after_failure(store))
        return {"state": store.state}

    def _delete(self, step: Step, _: StepResults) -> Wait[StepResults]:
        yield from ()
        self._changes.delete(_store_id(step))
        return {}

    def _find_deletion(self, step: Step, _: StepResults) -> StepResults | None:
        return None if any(store.store_id == _store_id(step) for store in self.connection.key_stores.all()) else {}

    def _is(self, step: Step, *states: str) -> StepResults | None:
        return {} if self._store(step).state in states else None

    def _store(self, step: Step) -> KeyStore:
        return self._checks.find(_store_id(step))

    def _record_error(self, step: Step, code: str) -> None:
        self.journal.append(_ERROR_RECORD, {"store": _store_id(step), "code": code})


def _waivable(required: Sequence[Precondition]) -> tuple[Precondition, ...]:
    """Return the requirements, which the operator can leave for KMS to judge."""
    return tuple(replace(each, waiver="--allow-failure") for each in required)


def _repair_warnings(code: str, to: Cluster | None) -> Iterator[str]:
    if code:
        advice = "; first " + KEY_STORE_ERRORS[code].repair if code in BY_HAND else ""
        yield f"the last connection failed with {cause(code)}" + advice
    if to:
        yield f"only keys that {to.cluster_id} holds will work; afterwards run: " + Command(
            "kms key list", cluster=None, options={"--compare": True}
        )


def login_step(access: AdminAccess) -> Step:
    """Log the admin in once, so that an outage does not begin with a password that turns out to be wrong."""
    return access.step(ClusterAction.PROVE_LOGIN, f"check that {access.admin} can log in", Effect.WAIT)


def create_step(name: str, anchor: str, access: AdminAccess, *, typed: bool) -> Step:
    """Create the key store, with the password that is typed or was just set."""
    says = f"create key store {name} on {access.cluster_id}, disconnected"
    inputs = NewStoreInputs(name=name, anchor=anchor), PasswordInputs(typed="yes" if typed else "")
    step = access.step(KmsAction.CREATE_STORE, says, Effect.CHANGE, *inputs)
    return replace(step, permissions=("kms:CreateCustomKeyStore", "iam:CreateServiceLinkedRole"))


def give_password_step(store: KeyStore, access: AdminAccess, *, typed: bool) -> Step:
    """Give KMS the password that is typed or was just set."""
    says = f"give KMS the password of {KMS_USER}"
    inputs = PasswordInputs(typed="yes" if typed else "")
    return _step(KmsAction.GIVE_PASSWORD, says, store, _UPDATE, access, inputs)


def move_step(store: KeyStore, cluster_id: str) -> Step:
    """Make the key store use another cluster."""
    return _step(KmsAction.MOVE_STORE, f"make {store.name} use {cluster_id}", store, _UPDATE, MoveInputs(to=cluster_id))


def connect_steps(store: KeyStore) -> tuple[Step, ...]:
    """Connect, and wait for the result."""
    connect = _step(KmsAction.CONNECT_STORE, f"connect {store.name}", store, "kms:ConnectCustomKeyStore")
    return connect, _wait_step(store, CONNECTED, "wait until it is connected, which can take 20 min")


def disconnect_steps(store: KeyStore) -> tuple[Step, ...]:
    """Disconnect, unless the state has changed since the plan was made, and wait for the result."""
    disconnect = _step(KmsAction.DISCONNECT_STORE, f"disconnect {store.name}", store, "kms:DisconnectCustomKeyStore")
    unchanged = (has_state(store, store.state),)
    return replace(disconnect, preconditions=unchanged), _wait_step(
        store, DISCONNECTED, "wait until it is disconnected"
    )


def delete_step(store: KeyStore) -> Step:
    """Delete the key store."""
    step = _step(KmsAction.DELETE_STORE, f"delete {store.name} ({store.store_id})", store, "kms:DeleteCustomKeyStore")
    disconnected = has_state(store, DISCONNECTED, fix=store_command("disconnect", store))
    return replace(step, effect=Effect.DESTROY, preconditions=(disconnected,))


def last_error(store: KeyStore, journal: Journal) -> str:
    """Return the unrepaired ConnectionErrorCode. KMS forgets it on disconnecting; the journal keeps it."""
    if store.state != DISCONNECTED:
        return store.error
    for record in journal.summary().records:
        if record["kind"] == _ERROR_RECORD and record.get("store") == store.store_id:
            return str(record.get("code", ""))
    return ""


def _step(action: str, says: str, store: KeyStore, permission: str, *own: Inputs) -> Step:
    inputs = {
        name: text for each in (StoreInputs(store_id=store.store_id), *own) for name, text in each.stored().items()
    }
    return Step(action=action, says=says, inputs=inputs, permissions=(permission,))


def _store_id(step: Step) -> str:
    return StoreInputs.of(step.inputs).store_id


def _password_uses(step: Step, found: StepResults) -> Uses:
    """Return what a step uses for its password; when resumed it sets that again, unless it is typed."""
    if PasswordInputs.of(step.inputs).typed:
        return Uses()
    return admin_uses(step, found)


def _wait_step(store: KeyStore, state: str, says: str) -> Step:
    return replace(_step(KmsAction.WAIT_STORE, says, store, _DESCRIBE, WaitInputs(state=state)), effect=Effect.WAIT)


def repeat(_: Step, __: StepResults) -> None:
    """Report a step as not done, so that it runs again; this is for steps that can be repeated without harm."""


def _new_store(name: str, store_id: str) -> StepResults:
    return {"key_store_id": store_id, "next": Command("kms store connect", name, cluster=None)}
