"""Scripted incidents: steps that print text, inject faults, create keys, wait, and clear faults.

A scenario is TOML: a `title`, a description (`says`), and `[[step]]` tables with one action each. HSMs are numbered
from 1 in the order of the columns of `sync check`, so a scenario works in every lab.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Any, assert_never

from hsmctl.base.documents import toml_document
from hsmctl.base.errors import Conflict, Unreachable, UsageError
from hsmctl.base.text_format import counted
from hsmctl.base.time_limit import end_of_limit
from hsmctl.connection import Service
from hsmctl.lab_client.io.lab_program import LabProgram
from hsmctl.lab_client.values import LabFault
from hsmctl.token.rules.key import SIZES, KeyKind, KeySpec, check_spec

WAIT_SECONDS = 120.0
"""How long a step waits for replication."""
_LOOK_SECONDS = 0.5
_ACTIONS = "use one of say, fault, generate, wait, clear"
_LARGEST = 10_000_000
_EXAMPLE = "hsmctl help lab"
_ABOUT = ("key", "user", "region")
"""Entries of a step that are passed to the fault unchanged."""


@dataclass(frozen=True, slots=True)
class Say:
    """Print a text."""

    text: str


@dataclass(frozen=True, slots=True)
class Inject:
    """Inject a fault."""

    fault: LabFault
    hsm: int | None
    heal: float | None


@dataclass(frozen=True, slots=True)
class Generate:
    """Create a key on an HSM."""

    spec: KeySpec
    hsm: int
    if_missing: bool
    """Whether a key with this label is used instead, if the HSM has one."""


@dataclass(frozen=True, slots=True)
class Wait:
    """Wait for some seconds or, if None, until all changes are replicated."""

    seconds: float | None


@dataclass(frozen=True, slots=True)
class Clear:
    """Clear all faults of this name or, if None, all faults."""

    name: str | None


Step = Say | Inject | Generate | Wait | Clear


@dataclass(frozen=True, slots=True, kw_only=True)
class Scenario:
    """One scenario."""

    title: str
    says: str
    steps: tuple[Step, ...]


def parse(text: str, name: str = "the scenario") -> Scenario:
    """Read a scenario from TOML; `name` is the file, for messages.

    Raises:
        UsageError: it is not valid; the message names the line or step.
    """
    document = toml_document(text, name)
    steps = document.pop("step", [])
    title = str(document.pop("title", ""))
    says = str(document.pop("says", ""))
    if document:
        raise UsageError(name, f"unknown entry: {', '.join(document)}", _EXAMPLE)
    if not title or not isinstance(steps, list):
        raise UsageError(name, "each step must begin with [[step]]" if title else "it has no title", _EXAMPLE)
    read = tuple(_step(f"step {number} of {name}", step) for number, step in enumerate(steps, 1))
    return Scenario(title=title, says=says, steps=read)


class Scenarios(Service):
    """Runs scenarios on the lab of this machine."""

    def play(self, scenario: Scenario) -> Iterator[str]:
        """Run the steps in order; yields a line for each.

        Raises:
            UsageError: a fault is unknown; then no step is run.
            HsmctlError: a step failed; faults injected before it stay active.
        """
        wanted = {step.fault.name: number for number, step in enumerate(scenario.steps, 1) if isinstance(step, Inject)}
        for fault_name in wanted.keys() - {kind.name for kind in self._program.kinds()} if wanted else ():
            step_name = f"step {wanted[fault_name]} of the scenario"
            raise UsageError(step_name, f"unknown fault {fault_name}", "hsmctl lab fault list")
        for step in scenario.steps:
            match step:
                case Say(text):
                    yield text.strip()
                case Inject(fault, number, heal):
                    hsm = None if number is None else self._hsm(number)
                    injected = self._program.inject(replace(fault, hsm=hsm), heal)
                    yield " ".join(filter(None, ("injected fault", injected.fault_id, fault.name, hsm, fault.key)))
                case Generate():
                    yield self._generate(step)
                case Wait(seconds):
                    yield self._wait(seconds)
                case Clear(name):
                    yield from self._clear(name)
                case _:
                    assert_never(step)

    @property
    def _program(self) -> LabProgram:
        return self.use(LabProgram)

    def _hsm(self, number: int) -> str:
        """The id of the HSM in this column of `sync check`.

        Raises:
            Conflict: the lab has fewer HSMs.
        """
        nodes = sorted(self._program.status().nodes, key=lambda node: (node.zone, node.hsm_id))
        if not 1 <= number <= len(nodes):
            there = counted(len(nodes), "HSM")
            raise Conflict(f"no HSM {number}", f"the lab has {there}", f"hsmctl lab up --hsms {number}")
        return nodes[number - 1].hsm_id

    def _generate(self, step: Generate) -> str:
        """Create a key on an HSM.

        Raises:
            Conflict: no cluster has this HSM.
        """
        spec = step.spec
        hsm = self._hsm(step.hsm)
        connection = self.connection
        there = (replica for cluster in self.account.clusters() for replica in connection.replicas(cluster))
        replica = next((replica for replica in there if replica.name == hsm), None)
        if replica is None:
            raise Conflict(f"cannot create a key on {hsm}", "no cluster has this HSM", "hsmctl lab status")
        with connection.tokens.open(replica, connection.login(replica), end_of_limit(self.clock)) as token:
            if step.if_missing and token.objects.find({"label": spec.label}):
                return f"{hsm} has the key {spec.label.decode()}"
            token.generate(spec)
        return f"created key {spec.label.decode()} on {hsm}"

    def _wait(self, seconds: float | None) -> str:
        if seconds is not None:
            self.clock.sleep(seconds)
            return f"waited {seconds:g} s"
        deadline = self.clock.monotonic() + WAIT_SECONDS
        while any(node.waiting for node in self._program.status().nodes):
            if self.clock.monotonic() > deadline:
                why = f"changes are still pending after {WAIT_SECONDS:g} s"
                raise Unreachable("replication did not finish", why, "hsmctl lab fault list")
            self.clock.sleep(_LOOK_SECONDS)
        return "all changes are replicated to every HSM"

    def _clear(self, name: str | None) -> Iterator[str]:
        if name is None:
            cleared = self._program.clear(None)
        else:
            there = [fault.fault_id for fault in self._program.faults() if fault.name == name]
            cleared = tuple(each for fault_id in there for each in self._program.clear(fault_id))
        yield from (f"cleared fault {fault.fault_id} {fault.name}" for fault in cleared)


def _step(name: str, given: object) -> Step:
    """Read one step.

    Raises:
        UsageError: it is not valid.
    """
    table = dict(given) if isinstance(given, dict) else {}
    try:
        step = _known(table)
    except KeyError as error:
        raise UsageError(name, f"{error.args[0]} is missing", _EXAMPLE) from error
    except (TypeError, ValueError, UsageError) as error:
        raise UsageError(name, str(error), _EXAMPLE) from error
    if step is None or table:
        why = f"unknown entry: {', '.join(table)}" if table else "it has no action"
        raise UsageError(name, why, _ACTIONS)
    return step


def _known(table: dict[str, Any]) -> Step | None:
    """The step that a table describes; removes the entries it has read from the table."""
    if "say" in table:
        return Say(str(table.pop("say")))
    if "fault" in table:
        about: dict[str, Any] = {name: str(table.pop(name)) for name in _ABOUT if name in table}
        hsm, seconds, heal = (_number(table, name) if name in table else None for name in ("hsm", "seconds", "heal"))
        fault = LabFault(name=str(table.pop("fault")), seconds=seconds, **about)
        return Inject(fault, None if hsm is None else int(hsm), heal)
    if "generate" in table:
        if_missing = table.pop("if_missing", False)
        if not isinstance(if_missing, bool):
            raise TypeError(f"if_missing must be true or false, not {if_missing!r}")
        return Generate(_spec(table), int(_number(table, "hsm")) if "hsm" in table else 1, if_missing)
    if "wait" in table:
        return Wait(None if table["wait"] == "replicated" and table.pop("wait") else _number(table, "wait"))
    if "clear" in table:
        wanted = str(table.pop("clear"))
        return Clear(None if wanted == "all" else wanted)
    return None


def _number(table: dict[str, Any], name: str) -> float:
    """Remove and return a number.

    Raises:
        TypeError: it is something else.
        ValueError: it is negative or too large.
    """
    value = table.pop(name)
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise TypeError(f"{name} must be a number, not {value!r}")
    if not 0 <= value <= _LARGEST:
        raise ValueError(f"{name} must be between 0 and {_LARGEST}")
    return value


def _spec(table: dict[str, Any]) -> KeySpec:
    wanted = table.pop("generate")
    label = str(table.pop("label")).encode()
    if wanted not in set(KeyKind):
        raise ValueError(f"unknown key type {wanted!r}; known are {', '.join(KeyKind)}")
    kind = KeyKind(wanted)
    spec = KeySpec(kind=kind, size=str(table.pop("size", SIZES[kind][0])), label=label, key_id=label)
    check_spec(spec)
    return spec
