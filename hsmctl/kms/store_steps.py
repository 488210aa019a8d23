"""The steps of plans for key stores, and how they are run and resumed.

A new password of kmsuser exists only in memory, between the step that sets it and the step that gives it to KMS. If an
operation is resumed between the two, another password is set.
"""

from __future__ import annotations

import secrets
import string
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from datetime import timedelta

from hsmctl.access.admin_login import Act, Admins
from hsmctl.aws.metric_values import KeyStore
from hsmctl.base.polling import Wait, until
from hsmctl.base.ports import Clock
from hsmctl.base.secret import Secret
from hsmctl.base.text_format import shell_word
from hsmctl.change.operations import Runner
from hsmctl.change.ports import Journal
from hsmctl.change.rules.operation import Found, OperationFailed
from hsmctl.change.rules.plan import Action, Effect, Precondition, Step
from hsmctl.change.rules.uses import Uses
from hsmctl.host.change_preconditions import AdminAccess, ChangeEffects, ChangePreconditions, admin_uses
from hsmctl.host.rules.quorum import QuorumTopic
from hsmctl.host.rules.user import FULL, KMS_USER, Role
from hsmctl.kms.ports import StoreChanges
from hsmctl.kms.rules.store import (
    CONNECTED,
    CONNECTING,
    DISCONNECTED,
    DISCONNECTING,
    FAILED,
    cause,
    check_kms_password,
    has_state,
    store_command,
)
from hsmctl.kms.store_checks import StoreChecks

_LIMIT = timedelta(minutes=30)
"""How long to wait for a state; AWS says that connecting takes up to 20 minutes."""
_ERROR_RECORD = "key-store-error"
_SET_PASSWORD = f"set a random password for {KMS_USER}; create the user where it is missing"
_UPDATE, _DESCRIBE = "kms:UpdateCustomKeyStore", "kms:DescribeCustomKeyStores"


def set_password_step(access: AdminAccess, ready: tuple[Precondition, ...]) -> Step:
    """Create kmsuser where it is missing, and set a random password, which also unlocks it."""
    return replace(access.step(Action.SET_KMS_USER, _SET_PASSWORD), preconditions=ready)


def login_step(access: AdminAccess) -> Step:
    """Log the admin in once, so that an outage does not begin with a password that turns out to be wrong."""
    return access.step(Action.PROVE_LOGIN, f"check that {access.admin} can log in", Effect.WAIT)


def create_step(name: str, anchor: str, access: AdminAccess, *, typed: bool) -> Step:
    """Create the key store, with the password that is typed or was just set."""
    says = f"create key store {name} on {access.cluster_id}, disconnected"
    step = access.step(Action.CREATE_STORE, says, name=name, anchor=anchor, typed="yes" if typed else "")
    return replace(step, permissions=("kms:CreateCustomKeyStore", "iam:CreateServiceLinkedRole"))


def give_password_step(store: KeyStore, access: AdminAccess, *, typed: bool) -> Step:
    """Give KMS the password that is typed or was just set."""
    says, inputs = f"give KMS the password of {KMS_USER}", {**access.inputs, "typed": "yes" if typed else ""}
    return _step(Action.GIVE_PASSWORD, says, store, _UPDATE, **inputs)


def move_step(store: KeyStore, cluster_id: str) -> Step:
    """Make the key store use another cluster."""
    return _step(Action.MOVE_STORE, f"make {store.name} use {cluster_id}", store, _UPDATE, to=cluster_id)


def connect_steps(store: KeyStore) -> tuple[Step, ...]:
    """Connect, and wait for the result."""
    connect = _step(Action.CONNECT_STORE, f"connect {store.name}", store, "kms:ConnectCustomKeyStore")
    return connect, _wait_step(store, CONNECTED, "wait until it is connected, which can take 20 min")


def disconnect_steps(store: KeyStore) -> tuple[Step, ...]:
    """Disconnect, unless the state has changed since the plan was made, and wait for the result."""
    disconnect = _step(Action.DISCONNECT_STORE, f"disconnect {store.name}", store, "kms:DisconnectCustomKeyStore")
    unchanged = (has_state(store, store.state),)
    return replace(disconnect, preconditions=unchanged), _wait_step(
        store, DISCONNECTED, "wait until it is disconnected"
    )


def delete_step(store: KeyStore) -> Step:
    """Delete the key store."""
    step = _step(Action.DELETE_STORE, f"delete {store.name} ({store.store_id})", store, "kms:DeleteCustomKeyStore")
    disconnected = has_state(store, DISCONNECTED, fix=store_command("disconnect", store))
    return replace(step, effect=Effect.DESTROY, preconditions=(disconnected,))


def last_error(store: KeyStore, journal: Journal) -> str:
    """The ConnectionErrorCode that is not repaired yet. KMS forgets it on disconnecting; the journal keeps it."""
    if store.state != DISCONNECTED:
        return store.error
    own = (
        each for each in journal.records() if (each.get("kind"), each.get("store")) == (_ERROR_RECORD, store.store_id)
    )
    return ["", *(str(record.get("code", "")) for record in own)][-1]


def _step(action: Action, says: str, store: KeyStore, permission: str, **inputs: str) -> Step:
    return Step(action=action, says=says, inputs={"store_id": store.store_id, **inputs}, permissions=(permission,))


def _password_uses(step: Step, found: Found) -> Uses:
    """A resumed step sets the password again, unless it is typed."""
    return Uses() if step.inputs["typed"] else admin_uses(step, found)


def _wait_step(store: KeyStore, state: str, says: str) -> Step:
    return replace(_step(Action.WAIT_STORE, says, store, _DESCRIBE, state=state), effect=Effect.WAIT)


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreRunners:
    """Runs the steps of one operation."""

    clock: Clock
    journal: Journal
    checks: StoreChecks
    changes: StoreChanges
    admins: Admins
    readiness: ChangePreconditions
    every: float
    """Seconds between two looks."""
    late: float
    """Seconds in which a request without an answer can still take effect."""
    _passwords: dict[str, Secret] = field(default_factory=dict)
    """Passwords that are set and that KMS does not have yet, by cluster."""

    def runners(self) -> Mapping[Action, Runner]:
        """The runner of each action."""
        return {
            Action.PROVE_LOGIN: Runner(self._log_in, uses=admin_uses),
            Action.SET_KMS_USER: Runner(self._set_password, repeat, uses=admin_uses),
            Action.CREATE_STORE: Runner(self._create, self._created, late=self.late, uses=_password_uses),
            Action.GIVE_PASSWORD: Runner(self._give_password, repeat, uses=_password_uses),
            Action.MOVE_STORE: Runner(self._move, repeat),
            Action.CONNECT_STORE: Runner(self._connect, lambda step, _: self._is(step, CONNECTING, CONNECTED, FAILED)),
            Action.DISCONNECT_STORE: Runner(
                self._disconnect, lambda step, _: self._is(step, DISCONNECTING, DISCONNECTED)
            ),
            Action.WAIT_STORE: Runner(self._wait),
            Action.DELETE_STORE: Runner(self._delete, self._deleted),
        }

    def read_state(self, before: Precondition, _: Found) -> Precondition:
        """Check the state of a key store again."""
        return has_state(self.checks.find(before.inputs["store_id"]), *before.inputs["states"].split())

    def _log_in(self, step: Step, _: Found) -> Wait[Found]:
        yield from self.admins.act(step, None, lambda *_: None)
        return {}

    def _set_password(self, step: Step, _: Found) -> Wait[Found]:
        cluster_id, host, role = step.inputs["cluster_id"], step.inputs["host"], Role.CRYPTO_USER
        # A resumed operation comes here from a later step, which does not have these preconditions.
        access = AdminAccess(cluster_id=cluster_id, host=host)
        for precondition in self.readiness.preconditions(access, ChangeEffects(user=KMS_USER)):
            precondition.check()
        with self.admins.console.open(cluster_id, host) as console:
            user = next((user for user in console.users() if user.name == KMS_USER), None)
        new = Secret("".join(secrets.choice(string.ascii_letters + string.digits) for _ in range(32)))
        if user is None or user.coverage != FULL:
            yield from self._as_admin(
                step, lambda session, approval: session.create_user(KMS_USER, role, new, approval)
            )
        if user is not None:
            yield from self._as_admin(
                step, lambda session, approval: session.change_password(KMS_USER, role, new, approval)
            )
        self._passwords[cluster_id] = new
        return {}

    def _as_admin(self, step: Step, act: Act) -> Wait[None]:
        """Change kmsuser; approvers are shown this change, whichever step makes it."""
        yield from self.admins.act(replace(step, says=_SET_PASSWORD), QuorumTopic.USER, act)

    def _password(self, step: Step) -> Wait[Secret]:
        if step.inputs["typed"]:
            password = self.admins.ask(f"password of {KMS_USER}")
            check_kms_password(password.reveal())
            return password
        if step.inputs["cluster_id"] not in self._passwords:
            yield "the password of the interrupted run was not stored; setting another one"
            yield from self._set_password(step, {})
        return self._passwords.pop(step.inputs["cluster_id"])

    def _create(self, step: Step, _: Found) -> Wait[Found]:
        name, password = step.inputs["name"], (yield from self._password(step))
        return _new_store(name, self.changes.create(name, step.inputs["cluster_id"], step.inputs["anchor"], password))

    def _created(self, step: Step, _: Found) -> Found | None:
        wanted = step.inputs["name"], step.inputs["cluster_id"]
        found = (store for store in self.checks.stores.all() if (store.name, store.cluster_id) == wanted)
        return next((_new_store(store.name, store.store_id) for store in found), None)

    def _give_password(self, step: Step, _: Found) -> Wait[Found]:
        self.changes.give_password(step.inputs["store_id"], (yield from self._password(step)))
        self._record_error(step, "")
        return {}

    def _move(self, step: Step, _: Found) -> Wait[Found]:
        yield from ()
        self.changes.move(step.inputs["store_id"], step.inputs["to"])
        self._record_error(step, "")
        return {}

    def _connect(self, step: Step, _: Found) -> Wait[Found]:
        yield from ()
        self.changes.connect(step.inputs["store_id"])
        self._record_error(step, "")
        return {}

    def _disconnect(self, step: Step, _: Found) -> Wait[Found]:
        yield from ()
        self._record_error(step, self._store(step).error)
        self.changes.disconnect(step.inputs["store_id"])
        return {}

    def _wait(self, step: Step, _: Found) -> Wait[Found]:
        """Wait for a state; raises OperationFailed if the connection fails, because then a new plan is needed."""
        ends = (CONNECTED, FAILED) if step.inputs["state"] == CONNECTED else (DISCONNECTED,)
        store = yield from until(
            lambda: self._store(step),
            lambda store: store.state in ends,
            lambda store: f"{store.name} is {store.state}",
            clock=self.clock,
            every=self.every,
            limit=_LIMIT,
        )
        if store.state == FAILED:
            raise OperationFailed(
                f"KMS cannot connect {store.name}", cause(store.error), store_command("repair", store)
            )
        return {"state": store.state}

    def _delete(self, step: Step, _: Found) -> Wait[Found]:
        yield from ()
        self.changes.delete(step.inputs["store_id"])
        return {}

    def _deleted(self, step: Step, _: Found) -> Found | None:
        return None if any(store.store_id == step.inputs["store_id"] for store in self.checks.stores.all()) else {}

    def _is(self, step: Step, *states: str) -> Found | None:
        return {} if self._store(step).state in states else None

    def _store(self, step: Step) -> KeyStore:
        return self.checks.find(step.inputs["store_id"])

    def _record_error(self, step: Step, code: str) -> None:
        self.journal.append(_ERROR_RECORD, {"store": step.inputs["store_id"], "code": code})


def repeat(_: Step, __: Found) -> None:
    """The look for a step that can be repeated without harm: it is taken as not done."""


def _new_store(name: str, store_id: str) -> Found:
    return {"key_store_id": store_id, "next": f"hsmctl kms store connect {shell_word(name)}"}
