"""Words the changes that the UI leaves open when it ends, for the terminal."""

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace

from hsmctl.base.command import Command, advice_lines
from hsmctl.base.errors import HsmctlError
from hsmctl.change.rules.operation import OperationState
from hsmctl.change.rules.outcome import ChangeState, outcome_text
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.state.session.stop_effects import read_stop_effects
from hsmctl.screens.state.words.shell_commands import for_shell


def open_change_lines(session: ContextSession) -> Iterator[str]:
    """Yield each change that was begun here and can be resumed, with what it has bought and how to resume it."""
    connection = session.connection
    last_runs = {run.operation_id: run for run in session.fleet.runs if run.operation_id}
    for operation_id, run in last_runs.items():
        if run.change_state is ChangeState.DONE:
            continue
        with suppress(HsmctlError):  # without the journal, it may still be open
            if connection.operations.find(operation_id).state is not OperationState.OPEN:
                continue
        effects = read_stop_effects(connection, run)
        state = ChangeState.STOPPED if run.running else run.change_state
        yield f"{state.mark.glyph} {outcome_text(state, run.title)}"
        for sentence in (effects.risk, replace(run, billed=effects.billed).billing):
            if sentence:
                yield f"  {sentence}"
        resume = Command("operation resume", operation_id, cluster=None)
        yield from advice_lines("  next: ", for_shell(resume, connection.context))
