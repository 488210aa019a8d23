"""Plans that create, enable, disable, delete and undelete KMS keys, and how their steps are run and resumed."""

from __future__ import annotations

import json
import uuid
from collections.abc import Callable, Mapping
from dataclasses import asdict, dataclass, replace
from datetime import timedelta
from functools import partial
from typing import TypeVar

from hsmctl.aws.errors import KmsStateRefusal
from hsmctl.aws.iam_policy import REQUEST_TAG
from hsmctl.aws.key_store import KeyStore
from hsmctl.base.command import SAME_CLUSTER, Blank, Command, waive
from hsmctl.base.errors import Conflict, HsmctlError, Unreachable
from hsmctl.base.evidence import Failed, Ok, Outcome
from hsmctl.base.polling import Wait, until
from hsmctl.base.text_format import instant
from hsmctl.change.operations import Reader, Runner
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Effect, Plan, Precondition, Step
from hsmctl.change.storage import Hold
from hsmctl.cluster.rules.safety_checks import no_hold
from hsmctl.connection import Service
from hsmctl.kms.io.keys import AwsKmsKeys
from hsmctl.kms.key_reading import KmsKeyReader
from hsmctl.kms.rules.actions import KmsAction
from hsmctl.kms.rules.key import KmsKey, KmsKeyState, KmsOrigin, NewKmsKey
from hsmctl.kms.rules.preflight import hsms_in_zones
from hsmctl.kms.rules.store import CONNECTED, has_state
from hsmctl.kms.rules.usage import unused
from hsmctl.kms.store_checks import StoreChecks
from hsmctl.kms.stores import repeat

T = TypeVar("T")

KEY_ID = "kms_key_id"
"""The name of the key's id among the results of steps."""
_UNUSABLE = "kms-key-unusable"
_VISIBLE = timedelta(minutes=5)
"""How long to wait until KMS shows a change; its answers are eventually consistent."""
_STALE = timedelta(seconds=20)
"""How long a refusal about a key that an earlier command changed may be out of date."""


@dataclass(frozen=True, kw_only=True)
class KmsKeyInputs(Inputs):
    """The key that a step or a precondition is about."""

    kms_key_id: str | None = None
    """None if an earlier step creates it."""


@dataclass(frozen=True, kw_only=True)
class NewKeyInputs(Inputs):
    """A key to create."""

    new: str
    """A `NewKmsKey` in JSON."""


@dataclass(frozen=True, kw_only=True)
class AliasInputs(Inputs):
    """An alias to create."""

    alias: str


@dataclass(frozen=True, kw_only=True)
class KeyStateInputs(KmsKeyInputs):
    """The state to wait for."""

    state: KmsKeyState


@dataclass(frozen=True, kw_only=True)
class KeyDeletionInputs(Inputs):
    """The waiting period before KMS deletes a key."""

    days: int


@dataclass(frozen=True, kw_only=True)
class HoldInputs(Inputs):
    """The cluster that must not be on hold."""

    cluster_id: str


def check_state(key: KmsKey, verb: str, *allowed: KmsKeyState) -> None:
    """Raise Conflict unless the key is of a key store or imported, and has one of these states."""
    if key.origin not in tuple(KmsOrigin):
        why = "it is neither in a CloudHSM key store nor imported"
        raise Conflict(f"cannot {verb} {key.name}", why, "use the AWS CLI or console for this key")
    if key.state not in allowed:
        hint = _next_command(key)
        raise Conflict(f"cannot {verb} {key.name}", f"its state is {key.state}", hint)


def wait_step(state: KmsKeyState, key_id: str | None = None) -> Step:
    """Wait until KMS shows the key in a state."""
    says = f"wait until KMS shows the key as {state}"
    inputs = KeyStateInputs(kms_key_id=key_id, state=state)
    return replace(_step(KmsAction.WAIT_KMS_KEY, says, "DescribeKey", inputs=inputs), effect=Effect.WAIT)


def key_id_of(step: Step, found: StepResults) -> str:
    """The id of the key that a step names, or that an earlier step created."""
    return KmsKeyInputs.of(step.inputs).kms_key_id or found[KEY_ID]


class KmsKeys(Service):
    """Plans and runs changes of KMS keys. Planning raises Conflict if the key's state does not allow the change."""

    def create(self, store: KeyStore, new: NewKmsKey) -> Plan:
        """Create a key whose material is generated in the cluster of a key store."""
        cluster = self.use(StoreChecks).cluster(store)
        zones = (hsms_in_zones(cluster, 2),) if cluster else ()
        first, *others = self.creation_steps(replace(new, store_id=store.store_id))
        steps = (replace(first, preconditions=(has_state(store, CONNECTED), *zones)), *others)
        title = f"create {new.alias or 'a KMS key'} in key store {store.name}"
        return self.connection.plan("kms", title, None, steps, subject=store.store_id)

    def creation_steps(self, new: NewKmsKey) -> tuple[Step, ...]:
        """The steps that create a key and its alias; raises Conflict if the alias exists."""
        if new.alias and (other := self._kms.aliases().get(new.alias)):
            raise Conflict(f"{new.alias} exists", f"it is an alias of {other}", "choose another alias")
        tagged = json.dumps(asdict(replace(new, tags={**new.tags, REQUEST_TAG: str(uuid.uuid4())})))
        says = f"create a KMS key ({new.spec}, {new.usage}) with {'your' if new.policy else 'the default'} key policy"
        alias = _step(KmsAction.NAME_KMS_KEY, f"create {new.alias}", "CreateAlias", inputs=AliasInputs(alias=new.alias))
        needs = ("CreateKey", "TagResource", *(("PutKeyPolicy",) if new.policy else ()))
        return (
            _step(KmsAction.CREATE_KMS_KEY, says, *needs, inputs=NewKeyInputs(new=tagged)),
            wait_step(KmsKeyState.ENABLED if new.store_id else KmsKeyState.PENDING_IMPORT),
            *((alias,) if new.alias else ()),
        )

    def enable(self, key: KmsKey) -> Plan:
        """Allow the use of a key again."""
        check_state(key, "enable", KmsKeyState.DISABLED, KmsKeyState.UNAVAILABLE)
        later = ("it works once its key store is connected",) if key.state == KmsKeyState.UNAVAILABLE else ()
        return self._plan(key, _step(KmsAction.ENABLE_KMS_KEY, f"enable {key.name}", "EnableKey"), *later)

    def disable(self, key: KmsKey) -> Plan:
        """Refuse every use of a key until it is enabled again."""
        check_state(key, "disable", KmsKeyState.ENABLED, KmsKeyState.UNAVAILABLE)
        last = self.use(KmsKeyReader).last_use(key)
        warning = f"every call with this key will fail; last use: {last.value if isinstance(last, Ok) else 'UNKNOWN'}"
        return self._plan(key, _step(KmsAction.DISABLE_KMS_KEY, f"disable {key.name}", "DisableKey"), warning)

    def delete(self, key: KmsKey, days: int) -> Plan:
        """Have KMS delete a disabled, unused key after a waiting period."""
        check_state(key, "delete", *(state for state in KmsKeyState if state is not KmsKeyState.PENDING_DELETION))
        held = (self._not_on_hold(key.cluster_id),) if key.cluster_id else ()
        must = (*held, _unusable(key), unused(key, self.use(KmsKeyReader).last_use(key), self.clock.now()))
        step = _step(
            KmsAction.DELETE_KMS_KEY,
            f"delete {key.name} in {days} days",
            "ScheduleKeyDeletion",
            inputs=KeyDeletionInputs(days=days),
        )
        return self._plan(
            key,
            replace(step, effect=Effect.DESTROY, preconditions=must, undo_days=days),
            "after that, the KMS key cannot be recovered, not even from a backup or a copy of the key material",
            "to cancel before then: " + Command("kms key undelete", key.name, cluster=None),
        )

    def undelete(self, key: KmsKey) -> Plan:
        """Cancel the deletion of a key."""
        check_state(key, "undelete", KmsKeyState.PENDING_DELETION)
        step = _step(KmsAction.UNDELETE_KMS_KEY, f"cancel the deletion of {key.name}", "CancelKeyDeletion")
        return self._plan(key, step, "the key stays disabled: " + Command("kms key enable", key.name, cluster=None))

    def runners(self) -> Mapping[str, Runner]:
        """The runner of each action."""
        return {
            KmsAction.CREATE_KMS_KEY: Runner(self._create, self._created, late=self.connection.grace_time),
            KmsAction.WAIT_KMS_KEY: Runner(self._wait),
            KmsAction.NAME_KMS_KEY: Runner(self._name, self._named),
            KmsAction.ENABLE_KMS_KEY: Runner(partial(self._call, self._kms.enable), repeat),
            KmsAction.DISABLE_KMS_KEY: Runner(partial(self._call, self._kms.disable), repeat),
            KmsAction.DELETE_KMS_KEY: Runner(self._delete, self._deleted),
            KmsAction.UNDELETE_KMS_KEY: Runner(partial(self._call, self._kms.cancel_deletion), self._undeleted),
        }

    def readers(self) -> Mapping[str, Reader]:
        """How the preconditions of a deletion are checked again."""
        return {
            SafetyCheck.HOLD: lambda before, _: self._not_on_hold(HoldInputs.of(before.inputs).cluster_id),
            _UNUSABLE: self._still_unusable,
        }

    def when_visible(self, call: Callable[[str], T], step: Step, found: StepResults) -> Wait[T]:
        """Make a call about the step's key, and repeat it while KMS may only be late to see the key or its state.

        One answer that shows a change says nothing about the next. A refused call has changed nothing.
        """
        deadline = self.clock.monotonic() + (_VISIBLE if KEY_ID in found else _STALE).total_seconds()
        while True:
            try:
                return call(key_id_of(step, found))
            except KmsStateRefusal:
                if self.clock.monotonic() >= deadline:
                    raise
            yield "waiting until KMS shows the key's latest state"
            self.clock.sleep(self.connection.poll_interval)

    def _call(self, change: Callable[[str], None], step: Step, found: StepResults) -> Wait[StepResults]:
        yield from self.when_visible(change, step, found)
        return {}

    @property
    def _kms(self) -> AwsKmsKeys:
        return self.use(AwsKmsKeys)

    def _plan(self, key: KmsKey, step: Step, *warnings: str) -> Plan:
        named = replace(step, inputs={**step.inputs, **KmsKeyInputs(kms_key_id=key.arn).stored()})
        return self.connection.plan("kms", step.says, None, (named,), subject=key.key_id, warnings=warnings)

    def _still_unusable(self, before: Precondition, _: StepResults) -> Precondition:
        key = self.use(KmsKeyReader).find(KmsKeyInputs.of(before.inputs).kms_key_id or "")
        return _unusable(key).waived_by(before.waived)

    def _not_on_hold(self, cluster_id: str) -> Precondition:
        inputs = HoldInputs(cluster_id=cluster_id).stored()
        hold: Outcome[Hold | None]
        try:
            hold = Ok(self.connection.holds.of(cluster_id))
        except HsmctlError as error:
            hold = Failed(error)
        return replace(no_hold(cluster_id, hold), inputs=inputs)

    def _create(self, step: Step, _: StepResults) -> Wait[StepResults]:
        yield from ()
        return {KEY_ID: self._kms.create(_new_key(step))}

    def _created(self, step: Step, _: StepResults) -> StepResults | None:
        """The key with the request's tag; raises Unreachable if KMS did not answer for a key that could be it."""
        new = _new_key(step)
        (keys, errors) = self.use(KmsKeyReader).all()
        for key in keys:
            alike = key.origin in tuple(KmsOrigin) and key.description == new.description
            if alike and self._kms.tags(key.key_id).get(REQUEST_TAG) == new.tags[REQUEST_TAG]:
                return {KEY_ID: key.key_id}
        for error in errors.values():
            if isinstance(error, Unreachable):
                raise error
        return None

    def _wait(self, step: Step, found: StepResults) -> Wait[StepResults]:
        key = yield from until(
            lambda: self._kms.describe(key_id_of(step, found)),
            lambda key: key is not None and key.state == KeyStateInputs.of(step.inputs).state,
            lambda key: f"the key is {key.state if key else 'not visible yet'}",
            clock=self.clock,
            every=self.connection.poll_interval,
            limit=_VISIBLE,
        )
        if key:
            return {"arn": key.arn}
        return {}

    def _name(self, step: Step, found: StepResults) -> Wait[StepResults]:
        return self._call(partial(self._kms.create_alias, AliasInputs.of(step.inputs).alias), step, found)

    def _named(self, step: Step, found: StepResults) -> StepResults | None:
        return {} if self._kms.aliases().get(AliasInputs.of(step.inputs).alias) == found[KEY_ID] else None

    def _delete(self, step: Step, found: StepResults) -> Wait[StepResults]:
        schedule = partial(self._kms.schedule_deletion, days=KeyDeletionInputs.of(step.inputs).days)
        return {"deletion": instant((yield from self.when_visible(schedule, step, found)))}

    def _deleted(self, step: Step, found: StepResults) -> StepResults | None:
        key = self._kms.describe(key_id_of(step, found))
        return {} if key is None or key.state == KmsKeyState.PENDING_DELETION else None

    def _undeleted(self, step: Step, found: StepResults) -> StepResults | None:
        return {} if self._deleted(step, found) is None else None


def _step(action: str, says: str, *operations: str, inputs: Inputs | None = None) -> Step:
    permissions = tuple(f"kms:{name}" for name in operations)
    return Step(action=action, says=says, inputs=inputs.stored() if inputs else {}, permissions=permissions)


def _new_key(step: Step) -> NewKmsKey:
    return NewKmsKey(**json.loads(NewKeyInputs.of(step.inputs).new))


def _unusable(key: KmsKey) -> Precondition:
    """Whether remaining users of the key already get errors. Unavailable does not say whether it is disabled."""
    return Precondition(
        key=_UNUSABLE,
        what=f"{key.name} is disabled or has no key material",
        problem=f"{key.name} is not disabled",
        holds=key.state in (KmsKeyState.DISABLED, KmsKeyState.PENDING_IMPORT),
        why=f"its state is {key.state}",
        fix=Command("kms key disable", key.name, cluster=None)
        + ", so remaining users notice; or "
        + waive("--now", "add"),
        waiver="--now",
        inputs=KmsKeyInputs(kms_key_id=key.arn).stored(),
    )


def _next_command(key: KmsKey) -> Command:
    """The command that takes a key out of its state."""
    if key.state == KmsKeyState.PENDING_DELETION:
        return Command("kms key undelete", key.name, cluster=None)
    if key.state == KmsKeyState.PENDING_IMPORT:
        options = {"--from": Blank("KEY"), "--into": key.name, "--expires": Blank("WHEN")}
        return Command("kms key import", cluster=SAME_CLUSTER, options=options)
    return Command("kms key list", cluster=None)
