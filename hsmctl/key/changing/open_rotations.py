"""Explains a label that finds two keys, because a rotation with --rename-old has stopped between its renamings."""

from contextlib import suppress

from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict, HsmctlError
from hsmctl.change.rules.operation import OperationState, StepState
from hsmctl.connection import Service
from hsmctl.key.rules.change_steps import KeyAction, attributes_of_inputs, identity_after
from hsmctl.token.rules.key_name import AmbiguousName
from hsmctl.token.rules.key_record import key_of_inputs


class OpenRotations(Service):
    """Reads the rotations that the journal shows as unfinished."""

    def explain(self, error: Conflict, ambiguous: AmbiguousName) -> Conflict:
        """Return the error with the open rotation that has given one of the keys its label, if there is one."""
        identities = {key.identity for key in ambiguous.keys}
        with suppress(HsmctlError):  # an unreadable journal must not hide the error
            for operation in self.connection.operations.current():
                renamed = (
                    identity_after(key_of_inputs(record.step.inputs).identity, attributes_of_inputs(record.step.inputs))
                    for record in operation.steps
                    if record.step.action == KeyAction.RENAME_NEW_KEY and record.state is not StepState.PLANNED
                )
                if operation.state is OperationState.OPEN and not identities.isdisjoint(renamed):
                    why = f"a rotation has not renamed the old key yet ({error.why})"
                    resume = Command("operation resume", operation.operation_id, cluster=None)
                    return Conflict(error.what, why, "unless it is still running, finish it: " + resume)
        return error
