"""Plans and runs the creation, enabling, disabling, deletion and recovery of KMS keys.

Only keys in a CloudHSM key store and imported keys are changed here; `KmsOrigin` has just these two origins.
"""

import json
import uuid
from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from datetime import timedelta
from functools import partial
from typing import override

from hsmctl.aws.errors import KmsStateRefusal
from hsmctl.aws.iam_policy import REQUEST_TAG
from hsmctl.aws.key_store import KeyStore
from hsmctl.base.command import SAME_CLUSTER, Blank, Command, waive
from hsmctl.base.errors import AlreadyExists, Conflict, Unreachable
from hsmctl.base.evidence import Ok
from hsmctl.base.polling import Wait, poll_until
from hsmctl.base.text_format import instant
from hsmctl.change.action import Action, ServedAction, served_by
from hsmctl.change.operations import Reader
from hsmctl.change.rules.impact import Impact
from hsmctl.change.rules.operation import Operation, StepResults
from hsmctl.change.rules.plan import Effect, Plan, Precondition, Step
from hsmctl.connection import Service
from hsmctl.kms.io.keys import AwsKmsKeys
from hsmctl.kms.key_reading import KmsKeyReader
from hsmctl.kms.rules.actions import KmsAction
from hsmctl.kms.rules.key import BEING_DELETED, KmsKey, KmsKeyInputs, KmsKeyState, KmsOrigin, NewKmsKey
from hsmctl.kms.rules.preflight import hsms_in_zones
from hsmctl.kms.rules.store import CONNECTED, has_state
from hsmctl.kms.rules.usage import check_not_recently_used
from hsmctl.kms.store_checks import StoreChecks

KEY_ID = "kms_key_id"
"""The name of the key's id among the results of steps."""
_UNUSABLE_CHECK = "kms-key-unusable"
_VISIBILITY_TIMEOUT = timedelta(minutes=5)
"""How long to wait until KMS shows a change; its answers are eventually consistent."""
STALE_ANSWER_TIMEOUT = timedelta(seconds=20)
"""How long an answer about an existing key may be out of date, because the key has just been changed."""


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
    return WaitForKey(kms_key_id=key_id, state=state).step(f"wait until KMS shows the key as {state}")


class KmsKeys(Service):
    """Plans and runs changes of KMS keys. Planning raises Conflict if the key's state does not allow the change."""

    def create(self, store: KeyStore, new: NewKmsKey) -> Plan:
        """Plan to create a key whose material is generated in the cluster of a key store."""
        zone_checks = self.zone_checks(store)
        create_step, *later_steps = self.creation_steps(replace(new, store_id=store.store_id))
        steps = (replace(create_step, preconditions=(has_state(store, CONNECTED), *zone_checks)), *later_steps)
        title = f"create {new.alias or 'a KMS key'} in key store {store.name}"
        return self.connection.plan("kms", title, None, steps, subject=store.store_id)

    def creation_steps(self, new: NewKmsKey) -> tuple[Step, ...]:
        """Return the steps that create a key and its alias; raise Conflict if the alias exists.

        The key gets a random tag, by which a resumed operation recognizes it.
        """
        if new.alias and (existing_key_id := self.kms.aliases().get(new.alias)):
            raise AlreadyExists(f"{new.alias} exists", f"it is an alias of {existing_key_id}", "choose another alias")
        tagged_key_json = json.dumps(asdict(replace(new, tags={**new.tags, REQUEST_TAG: str(uuid.uuid4())})))
        says = f"create a KMS key ({new.spec}, {new.usage}) with {'your' if new.policy else 'the default'} key policy"
        alias_step = CreateAlias(alias=new.alias).step(f"create {new.alias}")
        create_step = CreateKey(new=tagged_key_json).step(says, short=f"create a KMS key ({new.spec}, {new.usage})")
        if new.policy:
            create_step = replace(create_step, permissions=(*create_step.permissions, "kms:PutKeyPolicy"))
        return (
            create_step,
            wait_step(KmsKeyState.ENABLED if new.store_id else KmsKeyState.PENDING_IMPORT),
            *((alias_step,) if new.alias else ()),
        )

    def enable(self, key: KmsKey) -> Plan:
        """Plan to enable a key."""
        check_state(key, "enable", KmsKeyState.DISABLED, KmsKeyState.UNAVAILABLE)
        warnings = ("it works once its key store is connected",) if key.state == KmsKeyState.UNAVAILABLE else ()
        return self._single_step_plan(key, EnableKey().step(f"enable {key.name}"), *warnings)

    def disable(self, key: KmsKey) -> Plan:
        """Plan to disable a key, with a warning that says when it was last used."""
        check_state(key, "disable", KmsKeyState.ENABLED, KmsKeyState.UNAVAILABLE)
        last_use = self.use(KmsKeyReader).last_use(key)
        warning = (
            f"every call with this key will fail; last use: {last_use.value if isinstance(last_use, Ok) else 'UNKNOWN'}"
        )
        return self._single_step_plan(key, DisableKey().step(f"disable {key.name}"), warning)

    def delete(self, key: KmsKey, days: int) -> Plan:
        """Plan to schedule the deletion of a disabled, unused key after a waiting period of this many days."""
        check_state(key, "delete", *(state for state in KmsKeyState if state not in BEING_DELETED))
        preconditions = (
            _check_unusable(key),
            check_not_recently_used(key, self.use(KmsKeyReader).last_use(key), self.clock.now()),
        )
        step = ScheduleKeyDeletion(days=days, cluster_id=key.cluster_id or None).step(
            f"delete {key.name} in {days} days", *preconditions
        )
        return self._single_step_plan(
            key,
            replace(step, undo_days=days),
            "after that, the KMS key cannot be recovered, not even from a backup or a copy of the key material",
            "to cancel before then: " + Command("kms key undelete", key.name, cluster=None),
        )

    def undelete(self, key: KmsKey) -> Plan:
        """Plan to cancel the scheduled deletion of a key."""
        check_state(key, "undelete", *BEING_DELETED)
        step = UndeleteKey().step(f"cancel the deletion of {key.name}")
        return self._single_step_plan(
            key, step, "the key stays disabled: " + Command("kms key enable", key.name, cluster=None)
        )

    def actions(self) -> dict[str, ServedAction]:
        """Return the kinds of step that change a KMS key."""
        return served_by(
            self, CreateKey, WaitForKey, CreateAlias, EnableKey, DisableKey, ScheduleKeyDeletion, UndeleteKey
        )

    def readers(self) -> Mapping[str, Reader]:
        """Return the functions that check the preconditions of a deletion again, just before its step."""
        return {
            _UNUSABLE_CHECK: self._recheck_unusable,
        }

    @property
    def kms(self) -> AwsKmsKeys:
        """The calls of KMS."""
        return self.use(AwsKmsKeys)

    def _single_step_plan(self, key: KmsKey, step: Step, *warnings: str) -> Plan:
        step_with_key = step.with_inputs(KmsKeyInputs(kms_key_id=key.arn))
        return self.connection.plan("kms", step.says, None, (step_with_key,), subject=key.key_id, warnings=warnings)

    def _recheck_unusable(self, before: Precondition, _: StepResults) -> Precondition:
        """Check the key's state again, and keep the reason with which the operator waived the check."""
        key = self.use(KmsKeyReader).find(KmsKeyInputs.of(before.inputs).kms_key_id or "")
        return _check_unusable(key).waived_by(before.waived)

    def zone_checks(self, store: KeyStore) -> tuple[Precondition, ...]:
        """Check that the key store's cluster has HSMs in two zones, which KMS needs to create a key."""
        cluster = self.use(StoreChecks).cluster(store)
        return (hsms_in_zones(cluster, 2),) if cluster else ()


@dataclass(frozen=True, kw_only=True)
class KmsKeyStep(Action[KmsKeys]):
    """A step that works on one KMS key."""

    kms_key_id: str | None = None
    """The key's id or ARN; None if an earlier step creates the key."""

    def _key_id(self, results: StepResults) -> str:
        return self.kms_key_id or results[KEY_ID]

    def _when_visible[T](self, call: Callable[[str], T], results: StepResults) -> Wait[T]:
        """Call a function with the step's key id, and retry while KMS may not yet see the key or its new state.

        KMS is eventually consistent, so one response that shows a change says nothing about the next. Retrying is safe,
        because a refused call has changed nothing.
        """
        deadline = (
            self.service.clock.monotonic()
            + (_VISIBILITY_TIMEOUT if KEY_ID in results else STALE_ANSWER_TIMEOUT).total_seconds()
        )
        while True:
            try:
                return call(self._key_id(results))
            except KmsStateRefusal:
                if self.service.clock.monotonic() >= deadline:
                    raise
            yield "waiting until KMS shows the key's latest state"
            self.service.clock.sleep(self.service.connection.poll_interval)

    def _is_deleted(self, results: StepResults) -> bool:
        """Return whether the key is gone or pending deletion."""
        key = self.service.kms.describe(self._key_id(results))
        return key is None or key.state in BEING_DELETED


@dataclass(frozen=True, kw_only=True)
class CreateKey(Action[KmsKeys]):
    """Creates a KMS key."""

    action = KmsAction.CREATE_KMS_KEY
    permissions = ("kms:CreateKey", "kms:TagResource")
    impact = Impact.NONE

    new: str
    """A `NewKmsKey` in JSON."""

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> tuple[Precondition, ...]:
        store_id = self._new_key.store_id
        if not store_id:
            return ()
        return self.service.zone_checks(self.service.use(StoreChecks).find(store_id))

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield from ()
        return {KEY_ID: self.service.kms.create(self._new_key)}

    @override
    def look(self, results: StepResults) -> StepResults | None:
        """Find the key that an interrupted step has created, by its tag; return None if there is none.

        Raises Unreachable if KMS did not respond for some key, since that could be the one.
        """
        new = self._new_key
        (keys, errors) = self.service.use(KmsKeyReader).all()
        for key in keys:
            is_candidate = key.origin in tuple(KmsOrigin) and key.description == new.description
            if is_candidate and self.service.kms.tags(key.key_id).get(REQUEST_TAG) == new.tags[REQUEST_TAG]:
                return {KEY_ID: key.key_id}
        for error in errors.values():
            if isinstance(error, Unreachable):
                raise error
        return None

    @property
    @override
    def late(self) -> float:
        return self.service.connection.grace_time

    @property
    def _new_key(self) -> NewKmsKey:
        return NewKmsKey(**json.loads(self.new))


@dataclass(frozen=True, kw_only=True)
class WaitForKey(KmsKeyStep):
    """Waits until KMS shows the key in a state."""

    action = KmsAction.WAIT_KMS_KEY
    effect = Effect.WAIT
    permissions = ("kms:DescribeKey",)
    impact = Impact.NONE

    state: KmsKeyState

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        key = yield from poll_until(
            lambda: self.service.kms.describe(self._key_id(results)),
            lambda key: key is not None and key.state == self.state,
            lambda key: f"the key is {key.state if key else 'not visible yet'}",
            clock=self.service.clock,
            every=self.service.connection.poll_interval,
            limit=_VISIBILITY_TIMEOUT,
        )
        if key:
            return {"arn": key.arn}
        return {}


@dataclass(frozen=True, kw_only=True)
class CreateAlias(KmsKeyStep):
    """Gives the new key its alias."""

    action = KmsAction.NAME_KMS_KEY
    permissions = ("kms:CreateAlias",)
    impact = Impact.NONE

    alias: str

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield from self._when_visible(partial(self.service.kms.create_alias, self.alias), results)
        return {}

    @override
    def look(self, results: StepResults) -> StepResults | None:
        return {} if self.service.kms.aliases().get(self.alias) == results[KEY_ID] else None


class EnableKey(KmsKeyStep):
    """Enables a key."""

    action = KmsAction.ENABLE_KMS_KEY
    permissions = ("kms:EnableKey",)
    impact = Impact.NONE
    is_repeatable = True

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield from self._when_visible(self.service.kms.enable, results)
        return {}


class DisableKey(KmsKeyStep):
    """Disables a key."""

    action = KmsAction.DISABLE_KMS_KEY
    permissions = ("kms:DisableKey",)
    impact = Impact.NONE
    is_repeatable = True

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield from self._when_visible(self.service.kms.disable, results)
        return {}


@dataclass(frozen=True, kw_only=True)
class ScheduleKeyDeletion(KmsKeyStep):
    """Schedules the deletion of a key."""

    action = KmsAction.DELETE_KMS_KEY
    effect = Effect.DESTROY
    permissions = ("kms:ScheduleKeyDeletion",)
    impact = Impact.FINAL | Impact.DELETES

    days: int
    """The waiting period."""
    cluster_id: str | None = None
    """The cluster that has the key material, if the key is in a key store."""

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> tuple[Precondition, ...]:
        key = self.service.use(KmsKeyReader).find(self.kms_key_id or "")
        return self.service.delete(key, self.days).checks

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        schedule = partial(self.service.kms.schedule_deletion, days=self.days)
        return {"deletion": instant((yield from self._when_visible(schedule, results)))}

    @override
    def look(self, results: StepResults) -> StepResults | None:
        return {} if self._is_deleted(results) else None


class UndeleteKey(KmsKeyStep):
    """Cancels the deletion of a key."""

    action = KmsAction.UNDELETE_KMS_KEY
    permissions = ("kms:CancelKeyDeletion",)
    impact = Impact.NONE

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield from self._when_visible(self.service.kms.cancel_deletion, results)
        return {}

    @override
    def look(self, results: StepResults) -> StepResults | None:
        return None if self._is_deleted(results) else {}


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
    if key.state in BEING_DELETED:
        return Command("kms key undelete", key.name, cluster=None)
    if key.state == KmsKeyState.PENDING_IMPORT:
        options = {"--from": Blank("KEY"), "--into": key.name, "--expires": Blank("WHEN")}
        return Command("kms key import", cluster=SAME_CLUSTER, options=options)
    return Command("kms key list", cluster=None)
