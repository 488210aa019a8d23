"""`hsmctl lab scenario`: lists and plays scripted incidents on the lab.

A scenario is a TOML file, shipped with hsmctl or written by the user, whose steps inject faults, create keys and wait.
`lab_client/scenario.py` parses and runs it; this file has the commands and their output.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import click

from hsmctl.base.errors import UsageError
from hsmctl.base.settings import ContextKind
from hsmctl.base.text_file import read_text
from hsmctl.cli.parameters import Completed
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column
from hsmctl.cli.verb import LONG, Noun, verb
from hsmctl.cli.view import Page, View, list_view
from hsmctl.lab_client.commands.fault import FaultRow, fault_lines, to_fault_row
from hsmctl.lab_client.io.lab_program import LabProgram
from hsmctl.lab_client.lab import LabRunner
from hsmctl.lab_client.scenario import parse


@dataclass(frozen=True, slots=True, kw_only=True)
class ScenarioRow:
    """One scenario that comes with hsmctl."""

    name: str
    title: str
    says: str
    """The scenario's description."""
    steps: int
    """The number of steps."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Played:
    """The result of playing a scenario: its title, and the faults that it left."""

    title: str
    faults: tuple[FaultRow, ...]
    """The faults that are still active."""


@verb("list", "hsmctl lab scenario list")
def list_scenarios(session: Session) -> int:
    """List the scenarios that come with hsmctl."""
    rows = []
    for name, text in session.without_context.use(LabProgram).scenarios().items():
        scenario = parse(text)
        rows.append(ScenarioRow(name=name, title=scenario.title, says=scenario.says, steps=len(scenario.steps)))
    return session.show_local(LIST, tuple(rows), ContextKind.LAB)


@verb(
    "play", "hsmctl lab scenario play half-synced", "hsmctl lab scenario play ./friday.toml", limit=LONG, repeats=True
)
@click.argument("scenario", type=Completed("scenario"), metavar="NAME|FILE")
def play_scenario(session: Session, scenario: str) -> int:
    """Run a scenario on the running lab; each step is reported on standard error."""
    lab = session.without_context.use(LabRunner)
    parsed_scenario = parse(scenario_text(lab.use(LabProgram).scenarios().get(scenario), Path(scenario)), scenario)
    session.out.say(parsed_scenario.title)
    for line in lab.scenarios().play(parsed_scenario):
        session.out.text_on_stderr(line)
    result = Played(title=parsed_scenario.title, faults=tuple(map(to_fault_row, lab.use(LabProgram).faults())))
    return session.show_local(PLAY, result, ContextKind.LAB)


noun = Noun("scenario", "Run scripted incidents.", list_scenarios, play_scenario)


def scenario_text(shipped: str | None, path: Path) -> str:
    """Return the text of the shipped scenario or, if `shipped` is None, of the file.

    Raises UsageError if the file is missing or cannot be read.
    """
    if shipped is not None:
        return shipped
    try:
        return read_text(path)
    except FileNotFoundError as error:
        raise UsageError(f"no scenario {path}", "no scenario and no file has this name", _HINT) from error
    except OSError as error:
        raise UsageError(str(path), f"cannot be read: {error.strerror}", _HINT) from error


_HINT = "hsmctl lab scenario list"


def _play_lines(played: Played, page: Page) -> Iterator[str]:
    if played.faults:
        yield from fault_lines(played.faults, page)
    else:
        yield "no active faults"


_COLUMNS: tuple[Column[ScenarioRow], ...] = (
    Column(title="SCENARIO", cell=lambda row: row.name),
    Column(title="STEPS", cell=lambda row: str(row.steps), right=True),
    Column(title="WHAT HAPPENS", cell=lambda row: row.title),
)
LIST = list_view("lab.scenario.list@1", ScenarioRow, _COLUMNS, lambda row: row.name)
PLAY: View[Played] = View(
    schema="lab.scenario.play@1",
    document=Played,
    lines=_play_lines,
    names=lambda played: [fault.fault_id for fault in played.faults],
)
