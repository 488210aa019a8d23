"""Plans and runs the creation, enabling, disabling, deletion and recovery of KMS keys.

Only keys in a CloudHSM key store and imported keys are changed here; `KmsOrigin` has just these two origins.
"""

from __future__ import annotations

import json
import uuid
from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from datetime import timedelta
from functools import partial
from typing import TypeVar

from hsmctl.aws.errors import KmsStateRefusal
from hsmctl.aws.iam_policy import REQUEST_TAG
from hsmctl.aws.key_store import KeyStore
from hsmctl.base.command import SAME_CLUSTER, Blank, Command, waive
from hsmctl.base.errors import AlreadyExists, Conflict, Unreachable
from hsmctl.base.evidence import Ok
from hsmctl.base.polling import Wait, poll_until
from hsmctl.base.text_format import instant
from hsmctl.change.operations import Reader, Runner
from hsmctl.change.rules.impact import Impact
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.operation import Operation, StepResults
from hsmctl.change.rules.plan import Effect, Plan, Precondition, Step
from hsmctl.connection import Service
from hsmctl.kms.io.keys import AwsKmsKeys
from hsmctl.kms.key_reading import KmsKeyReader
from hsmctl.kms.rules.actions import KmsAction
from hsmctl.kms.rules.key import KmsKey, KmsKeyInputs, KmsKeyState, KmsOrigin, NewKmsKey
from hsmctl.kms.rules.preflight import hsms_in_zones
from hsmctl.kms.rules.store import CONNECTED, has_state
from hsmctl.kms.rules.usage import check_not_recently_used
from hsmctl.kms.store_checks import StoreChecks
from hsmctl.kms.stores import repeat

T = TypeVar("T")

KEY_ID = "kms_key_id"
"""The name of the key's id among the results of steps."""
_UNUSABLE_CHECK = "kms-key-unusable"
_VISIBILITY_TIMEOUT = timedelta(minutes=5)
"""How long to wait until KMS shows a change; its answers are eventually consistent."""
STALE_ANSWER_TIMEOUT = timedelta(seconds=20)
"""How long an answer about an existing key may be out of date, because the key has just been changed."""


@dataclass(frozen=True, kw_only=True)
class NewKeyInputs(Inputs):
    """The stored input of the step that creates a key."""

    new: str
    """A `NewKmsKey` in JSON."""


@dataclass(frozen=True, kw_only=True)
class AliasInputs(Inputs):
    """The stored input of the step that creates an alias."""

    alias: str


@dataclass(frozen=True, kw_only=True)
class KeyStateInputs(KmsKeyInputs):
    """The stored inputs of the step that waits until a key has a state."""

    state: KmsKeyState


@dataclass(frozen=True, kw_only=True)
class KeyDeletionInputs(Inputs):
    """The stored input of the step that schedules a deletion: the waiting period."""

    days: int
    cluster_id: str | None = None
    """The cluster that has the key material, if the key is in a key store."""


def check_state(key: KmsKey, verb: str, *allowed: KmsKeyState) -> None:
    """Raise Conflict unless the key is in a key store or imported, and has one of the allowed states.

    Args:
        verb: What is to be done with the key, for the error message.
    """
    if key.origin not in tuple(KmsOrigin):
        why = "it is neither in a CloudHSM key store nor imported"
        raise Conflict(f"cannot {verb} {key.name}", why, "use the AWS CLI or console for this key")
    if key.state not in allowed:
        hint = _next_command(key)
        raise Conflict(f"cannot {verb} {key.name}", f"its state is {key.state}", hint)


def wait_step(state: KmsKeyState, key_id: str | None = None) -> Step:
    """Return a step that waits until KMS shows the key in a state; without `key_id`, the newly created key."""
    says = f"wait until KMS shows the key as {state}"
    inputs = KeyStateInputs(kms_key_id=key_id, state=state)
    return replace(_make_step(KmsAction.WAIT_KMS_KEY, says, "DescribeKey", inputs=inputs), effect=Effect.WAIT)


def key_id_of(step: Step, earlier_results: StepResults) -> str:
    """Return the id of the key that the step names, or else of the one that an earlier step created."""
    return KmsKeyInputs.of(step.inputs).kms_key_id or earlier_results[KEY_ID]


class KmsKeys(Service):
    """Plans and runs changes of KMS keys. Planning raises Conflict if the key's state does not allow the change."""

    def create(self, store: KeyStore, new: NewKmsKey) -> Plan:
        """Plan to create a key whose material is generated in the cluster of a key store."""
        zone_checks = self._zone_checks(store)
        create_step, *later_steps = self.creation_steps(replace(new, store_id=store.store_id))
        steps = (replace(create_step, preconditions=(has_state(store, CONNECTED), *zone_checks)), *later_steps)
        title = f"create {new.alias or 'a KMS key'} in key store {store.name}"
        return self.connection.plan("kms", title, None, steps, subject=store.store_id)

    def creation_steps(self, new: NewKmsKey) -> tuple[Step, ...]:
        """Return the steps that create a key and its alias; raise Conflict if the alias exists.

        The key gets a random tag, by which a resumed operation recognizes it.
        """
        if new.alias and (existing_key_id := self._kms.aliases().get(new.alias)):
            raise AlreadyExists(f"{new.alias} exists", f"it is an alias of {existing_key_id}", "choose another alias")
        tagged_key_json = json.dumps(asdict(replace(new, tags={**new.tags, REQUEST_TAG: str(uuid.uuid4())})))
        says = f"create a KMS key ({new.spec}, {new.usage}) with {'your' if new.policy else 'the default'} key policy"
        alias_step = _make_step(
            KmsAction.NAME_KMS_KEY, f"create {new.alias}", "CreateAlias", inputs=AliasInputs(alias=new.alias)
        )
        operations = ("CreateKey", "TagResource", *(("PutKeyPolicy",) if new.policy else ()))
        return (
            _make_step(KmsAction.CREATE_KMS_KEY, says, *operations, inputs=NewKeyInputs(new=tagged_key_json)),
            wait_step(KmsKeyState.ENABLED if new.store_id else KmsKeyState.PENDING_IMPORT),
            *((alias_step,) if new.alias else ()),
        )

    def enable(self, key: KmsKey) -> Plan:
        """Plan to enable a key."""
        check_state(key, "enable", KmsKeyState.DISABLED, KmsKeyState.UNAVAILABLE)
        warnings = ("it works once its key store is connected",) if key.state == KmsKeyState.UNAVAILABLE else ()
        return self._single_step_plan(
            key, _make_step(KmsAction.ENABLE_KMS_KEY, f"enable {key.name}", "EnableKey"), *warnings
        )

    def disable(self, key: KmsKey) -> Plan:
        """Plan to disable a key, with a warning that says when it was last used."""
        check_state(key, "disable", KmsKeyState.ENABLED, KmsKeyState.UNAVAILABLE)
        last_use = self.use(KmsKeyReader).last_use(key)
        warning = (
            f"every call with this key will fail; last use: {last_use.value if isinstance(last_use, Ok) else 'UNKNOWN'}"
        )
        return self._single_step_plan(
            key, _make_step(KmsAction.DISABLE_KMS_KEY, f"disable {key.name}", "DisableKey"), warning
        )

    def delete(self, key: KmsKey, days: int) -> Plan:
        """Plan to schedule the deletion of a disabled, unused key after a waiting period of this many days."""
        check_state(key, "delete", *(state for state in KmsKeyState if state is not KmsKeyState.PENDING_DELETION))
        preconditions = (
            _check_unusable(key),
            check_not_recently_used(key, self.use(KmsKeyReader).last_use(key), self.clock.now()),
        )
        step = _make_step(
            KmsAction.DELETE_KMS_KEY,
            f"delete {key.name} in {days} days",
            "ScheduleKeyDeletion",
            inputs=KeyDeletionInputs(days=days, cluster_id=key.cluster_id or None),
        )
        return self._single_step_plan(
            key,
            replace(step, effect=Effect.DESTROY, preconditions=preconditions, undo_days=days),
            "after that, the KMS key cannot be recovered, not even from a backup or a copy of the key material",
            "to cancel before then: " + Command("kms key undelete", key.name, cluster=None),
        )

    def undelete(self, key: KmsKey) -> Plan:
        """Plan to cancel the scheduled deletion of a key."""
        check_state(key, "undelete", KmsKeyState.PENDING_DELETION)
        step = _make_step(KmsAction.UNDELETE_KMS_KEY, f"cancel the deletion of {key.name}", "CancelKeyDeletion")
        return self._single_step_plan(
            key, step, "the key stays disabled: " + Command("kms key enable", key.name, cluster=None)
        )

    def runners(self) -> Mapping[str, Runner]:
        """Return the runner of each action on a KMS key.

        `repeat` always returns None, because enabling or disabling twice does no harm.
        """
        return {
            KmsAction.CREATE_KMS_KEY: Runner(
                self._create,
                self._find_creation,
                late=self.connection.grace_time,
                impact=Impact.NONE,
                checks=self._check_creation_again,
            ),
            KmsAction.WAIT_KMS_KEY: Runner(self._wait_for_state, impact=Impact.NONE),
            KmsAction.NAME_KMS_KEY: Runner(self._create_alias, self._find_alias, impact=Impact.NONE),
            KmsAction.ENABLE_KMS_KEY: Runner(partial(self._run_change, self._kms.enable), repeat, impact=Impact.NONE),
            KmsAction.DISABLE_KMS_KEY: Runner(partial(self._run_change, self._kms.disable), repeat, impact=Impact.NONE),
            KmsAction.DELETE_KMS_KEY: Runner(
                self._schedule_deletion,
                self._find_deletion,
                impact=Impact.FINAL | Impact.DELETES,
                checks=self._check_deletion_again,
            ),
            KmsAction.UNDELETE_KMS_KEY: Runner(
                partial(self._run_change, self._kms.cancel_deletion), self._find_cancellation, impact=Impact.NONE
            ),
        }

    def readers(self) -> Mapping[str, Reader]:
        """Return the functions that check the preconditions of a deletion again, just before its step."""
        return {
            _UNUSABLE_CHECK: self._recheck_unusable,
        }

    def retry_until_visible(self, call: Callable[[str], T], step: Step, earlier_results: StepResults) -> Wait[T]:
        """Call a function with the step's key id, and retry while KMS may not yet see the key or its new state.

        KMS is eventually consistent, so one response that shows a change says nothing about the next. Retrying is safe,
        because a refused call has changed nothing.
        """
        deadline = (
            self.clock.monotonic()
            + (_VISIBILITY_TIMEOUT if KEY_ID in earlier_results else STALE_ANSWER_TIMEOUT).total_seconds()
        )
        while True:
            try:
                return call(key_id_of(step, earlier_results))
            except KmsStateRefusal:
                if self.clock.monotonic() >= deadline:
                    raise
            yield "waiting until KMS shows the key's latest state"
            self.clock.sleep(self.connection.poll_interval)

    def _run_change(self, change: Callable[[str], None], step: Step, earlier_results: StepResults) -> Wait[StepResults]:
        yield from self.retry_until_visible(change, step, earlier_results)
        return {}

    @property
    def _kms(self) -> AwsKmsKeys:
        return self.use(AwsKmsKeys)

    def _single_step_plan(self, key: KmsKey, step: Step, *warnings: str) -> Plan:
        step_with_key = step.with_inputs(KmsKeyInputs(kms_key_id=key.arn))
        return self.connection.plan("kms", step.says, None, (step_with_key,), subject=key.key_id, warnings=warnings)

    def _recheck_unusable(self, before: Precondition, _: StepResults) -> Precondition:
        """Check the key's state again, and keep the reason with which the operator waived the check."""
        key = self.use(KmsKeyReader).find(KmsKeyInputs.of(before.inputs).kms_key_id or "")
        return _check_unusable(key).waived_by(before.waived)

    def _check_creation_again(self, steps: Sequence[Step], _: Operation) -> tuple[Precondition, ...]:
        store_id = _new_key(steps[0]).store_id
        if not store_id:
            return ()
        return self._zone_checks(self.use(StoreChecks).find(store_id))

    def _zone_checks(self, store: KeyStore) -> tuple[Precondition, ...]:
        cluster = self.use(StoreChecks).cluster(store)
        return (hsms_in_zones(cluster, 2),) if cluster else ()

    def _check_deletion_again(self, steps: Sequence[Step], _: Operation) -> tuple[Precondition, ...]:
        key = self.use(KmsKeyReader).find(KmsKeyInputs.of(steps[0].inputs).kms_key_id or "")
        return self.delete(key, KeyDeletionInputs.of(steps[0].inputs).days).checks

    def _create(self, step: Step, _: StepResults) -> Wait[StepResults]:
        yield from ()
        return {KEY_ID: self._kms.create(_new_key(step))}

    def _find_creation(self, step: Step, _: StepResults) -> StepResults | None:
        """Find the key that an interrupted step has created, by its tag; return None if there is none.

        Raises Unreachable if KMS did not respond for some key, since that could be the one.
        """
        new = _new_key(step)
        (keys, errors) = self.use(KmsKeyReader).all()
        for key in keys:
            is_candidate = key.origin in tuple(KmsOrigin) and key.description == new.description
            if is_candidate and self._kms.tags(key.key_id).get(REQUEST_TAG) == new.tags[REQUEST_TAG]:
                return {KEY_ID: key.key_id}
        for error in errors.values():
            if isinstance(error, Unreachable):
                raise error
        return None

    def _wait_for_state(self, step: Step, earlier_results: StepResults) -> Wait[StepResults]:
        key = yield from poll_until(
            lambda: self._kms.describe(key_id_of(step, earlier_results)),
            lambda key: key is not None and key.state == KeyStateInputs.of(step.inputs).state,
            lambda key: f"the key is {key.state if key else 'not visible yet'}",
            clock=self.clock,
            every=self.connection.poll_interval,
            limit=_VISIBILITY_TIMEOUT,
        )
        if key:
            return {"arn": key.arn}
        return {}

    def _create_alias(self, step: Step, earlier_results: StepResults) -> Wait[StepResults]:
        return self._run_change(
            partial(self._kms.create_alias, AliasInputs.of(step.inputs).alias), step, earlier_results
        )

    def _find_alias(self, step: Step, earlier_results: StepResults) -> StepResults | None:
        return {} if self._kms.aliases().get(AliasInputs.of(step.inputs).alias) == earlier_results[KEY_ID] else None

    def _schedule_deletion(self, step: Step, earlier_results: StepResults) -> Wait[StepResults]:
        schedule = partial(self._kms.schedule_deletion, days=KeyDeletionInputs.of(step.inputs).days)
        return {"deletion": instant((yield from self.retry_until_visible(schedule, step, earlier_results)))}

    def _find_deletion(self, step: Step, earlier_results: StepResults) -> StepResults | None:
        key = self._kms.describe(key_id_of(step, earlier_results))
        return {} if key is None or key.state == KmsKeyState.PENDING_DELETION else None

    def _find_cancellation(self, step: Step, earlier_results: StepResults) -> StepResults | None:
        """Return empty results if the key exists and is no longer pending deletion; else None."""
        return {} if self._find_deletion(step, earlier_results) is None else None


def _make_step(action: str, says: str, *operations: str, inputs: Inputs | None = None) -> Step:
    """Return a step that needs IAM permission for these KMS operations."""
    permissions = tuple(f"kms:{name}" for name in operations)
    return Step(action=action, says=says, inputs=inputs.stored() if inputs else {}, permissions=permissions)


def _new_key(step: Step) -> NewKmsKey:
    return NewKmsKey(**json.loads(NewKeyInputs.of(step.inputs).new))


def _check_unusable(key: KmsKey) -> Precondition:
    """Return the precondition that the key is disabled or has no material, so that its users already get errors.

    The state Unavailable does not count, because it hides whether the key is disabled.
    """
    return Precondition(
        key=_UNUSABLE_CHECK,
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
    """Return the command to suggest when the key's state does not allow a change."""
    if key.state == KmsKeyState.PENDING_DELETION:
        return Command("kms key undelete", key.name, cluster=None)
    if key.state == KmsKeyState.PENDING_IMPORT:
        options = {"--from": Blank("KEY"), "--into": key.name, "--expires": Blank("WHEN")}
        return Command("kms key import", cluster=SAME_CLUSTER, options=options)
    return Command("kms key list", cluster=None)
