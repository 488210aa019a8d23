"""Asks AWS for the ids of what an interrupted operation created before it could record them."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial

from hsmctl.aws.cluster import Backup
from hsmctl.base.errors import HsmctlError
from hsmctl.base.fanout import within
from hsmctl.base.ports import Clock
from hsmctl.change.operation_run import Playbook
from hsmctl.change.rules.operation import Found, Operation, StepRecord, StepState
from hsmctl.change.rules.plan import Action

_SECONDS = 10.0
_CREATIONS = (Action.CREATE_CLUSTER, Action.CREATE_HSM, Action.CREATE_STORE, Action.CREATE_KMS_KEY)
"""Steps whose `look` only reads from AWS."""

Copies = Callable[[str, str], Sequence[Backup]]
"""Lists the copies of a backup in a region."""


def with_ids(operation: Operation, playbook: Callable[[], Playbook], copies: Copies, clock: Clock) -> Operation:
    """The operation with those steps done whose result AWS shows; nothing is changed or recorded."""
    deadline, steps = clock.monotonic() + _SECONDS, list(operation.steps)
    for index, record in enumerate(operation.steps):
        action, known = record.step.action, {**operation.found, **record.before}
        if action is Action.COPY_BACKUP and record.changed and "copy_id" not in known:
            look = partial(_copy, copies, record, known)
        elif action in _CREATIONS and record.state is StepState.UNCERTAIN:
            look = partial(_created, playbook, record, known)
        else:
            continue
        with suppress(HsmctlError):  # the step then stays uncertain
            if found := within(look, "AWS", clock=clock, deadline=deadline):
                steps[index] = replace(record, state=StepState.DONE, found=found)
    return replace(operation, steps=tuple(steps))


def _created(playbook: Callable[[], Playbook], record: StepRecord, known: Found) -> Found | None:
    look = playbook().runners[record.step.action].look
    return look(record.step, known) if look else None


def _copy(copies: Copies, record: StepRecord, known: Found) -> Found | None:
    earlier, inputs = known.get("known_copies", "").split(), record.step.inputs
    new = [each for each in copies(inputs["backup"], inputs["region"]) if each.backup_id not in earlier]
    return {"copy_id": new[0].backup_id} if len(new) == 1 else None
