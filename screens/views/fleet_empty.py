"""What the fleet screen shows when there is no cluster: the reason and the next step."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from hsmctl.screens.state.command_list import CREATE
from hsmctl.screens.state.context_session import ContextSession
from hsmctl.screens.widgets.detail import note_lines
from hsmctl.screens.widgets.glyph import Spans, TextRole, sign

from hsmctl.base.errors import HsmctlError, Unreachable
from hsmctl.base.marks import Mark

ASKING: Sequence[Spans] = (((f"{Mark.PENDING.glyph} asking AWS for the clusters", TextRole.ACCENT),),)
UNKNOWN: Sequence[Spans] = ((("The clusters could not be read.", TextRole.STRONG),),)
_LAB = ("hsmctl lab up", "create a test cluster on this machine, without AWS; then hsmctl ui --lab")


def no_cluster_lines(session: ContextSession) -> Sequence[Spans]:
    """AWS answered, and there is no cluster."""
    fleet = session.fleet
    steps = [
        (
            f":{CREATE.name}" if session.arming.armed else f":arm, :{CREATE.name}",
            "create one; then :ceremony initializes it",
        ),
        (":region NAME", "look in another region"),
        (":context NAME", "look in another account"),
    ]
    return (
        ((f"No cluster in account {fleet.account or '–'}, {fleet.region or '–'}.", TextRole.STRONG),),
        (("A cluster is a group of HSMs that hold the same keys; AWS shows none here.", TextRole.MUTED),),
        (),
        *_steps([*steps, *([] if session.lab else [_LAB])]),
    )


def aws_error_lines(error: HsmctlError, session: ContextSession, width: int) -> Iterator[Spans]:
    """AWS could not be asked: the whole error and what to do next."""
    yield from note_lines(sign(Mark.UNREADABLE), f"{error.what}: {error.why}", width)
    yield ()
    yield from note_lines(("▸", TextRole.ACCENT), error.hint or "press r to try again", width)
    yield ()
    steps = [("r", "try again now"), ("hsmctl config show", "show the account, region and profile in use")]
    if not session.connection.context.name:
        steps += [("hsmctl config init", "create a configuration file"), _LAB]
    elif session.lab and isinstance(error, Unreachable):
        steps.append(("hsmctl lab up", "start or repair the lab"))
    yield from (((" ", TextRole.PLAIN), *line) for line in _steps(steps))


def _steps(steps: Sequence[tuple[str, str]]) -> Iterable[Spans]:
    """Align commands and their descriptions."""
    margin = max(len(command) for command, _ in steps) + 2
    return [((command.ljust(margin), TextRole.ACCENT), (says, TextRole.MUTED)) for command, says in steps]
