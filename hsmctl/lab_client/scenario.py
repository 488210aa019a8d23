"""Parses and plays scenarios: scripted incidents for the lab.

`hsmctl lab scenario play` uses this file. A scenario is TOML with a `title`, a description (`says`), and `[[step]]`
tables. Each step has one action: print text, inject a fault, create a key, wait, or clear faults. HSMs are numbered
from 1 in the order of the columns of `sync check` (by zone, then id), so a scenario works in every lab.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Any, assert_never

from hsmctl.base.documents import toml_document
from hsmctl.base.errors import Conflict, Unreachable, UsageError
from hsmctl.base.text_format import pluralize
from hsmctl.base.time_limit import end_of_limit
from hsmctl.connection import Service
from hsmctl.lab_client.io.lab_program import LabProgram
from hsmctl.lab_client.values import LabFault
from hsmctl.token.rules.key import SIZES, KeyKind, KeySpec, check_spec

WAIT_SECONDS = 120.0
"""How long a step waits for replication."""
_POLL_SECONDS = 0.5
_ACTIONS_HINT = "use one of say, fault, generate, wait, clear"
_MAX_NUMBER = 10_000_000
_HELP_HINT = "hsmctl help lab"
_FAULT_PARAMETERS = ("key", "user", "region")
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
    """The number of the affected HSM, from 1; None if the step names none."""
    heal: float | None
    """Seconds after which the fault clears automatically; None if it stays."""


@dataclass(frozen=True, slots=True)
class Generate:
    """Create a key on an HSM."""

    spec: KeySpec
    hsm: int
    """The number of the HSM, from 1."""
    if_missing: bool
    """Whether to skip the step if the HSM already has a key with this label."""


@dataclass(frozen=True, slots=True)
class Wait:
    """Wait for some seconds or, if None, until all changes are replicated."""

    seconds: float | None


@dataclass(frozen=True, slots=True)
class Clear:
    """Clear all faults of this name or, if None, all faults."""

    name: str | None


type Step = Say | Inject | Generate | Wait | Clear


@dataclass(frozen=True, slots=True, kw_only=True)
class Scenario:
    """A parsed scenario. `says` is its description."""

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
    description = str(document.pop("says", ""))
    if document:
        raise UsageError(name, f"unknown entry: {', '.join(document)}", _HELP_HINT)
    if not title or not isinstance(steps, list):
        raise UsageError(name, "each step must begin with [[step]]" if title else "it has no title", _HELP_HINT)
    parsed_steps = tuple(_parse_step(f"step {number} of {name}", step) for number, step in enumerate(steps, 1))
    return Scenario(title=title, says=description, steps=parsed_steps)


class Scenarios(Service):
    """Runs scenarios on the lab of this machine."""

    def play(self, scenario: Scenario) -> Iterator[str]:
        """Run the steps in order; yields a line for each.

        Raises:
            UsageError: a fault is unknown; then no step is run.
            HsmctlError: a step failed; faults injected before it stay active.
        """
        step_numbers_by_fault = {
            step.fault.name: number for number, step in enumerate(scenario.steps, 1) if isinstance(step, Inject)
        }
        for fault_name in (
            step_numbers_by_fault.keys() - {kind.name for kind in self._program.kinds()}
            if step_numbers_by_fault
            else ()
        ):
            step_name = f"step {step_numbers_by_fault[fault_name]} of the scenario"
            raise UsageError(step_name, f"unknown fault {fault_name}", "hsmctl lab fault list")
        for step in scenario.steps:
            match step:
                case Say(text):
                    yield text.strip()
                case Inject(fault, number, heal):
                    hsm = None if number is None else self._hsm_id(number)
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

    def _hsm_id(self, number: int) -> str:
        """Return the id of the HSM with this number; raise Conflict if the lab has fewer HSMs."""
        nodes = sorted(self._program.status().nodes, key=lambda node: (node.zone, node.hsm_id))
        if not 1 <= number <= len(nodes):
            hsm_count = pluralize(len(nodes), "HSM")
            raise Conflict(f"no HSM {number}", f"the lab has {hsm_count}", f"hsmctl lab up --hsms {number}")
        return nodes[number - 1].hsm_id

    def _generate(self, step: Generate) -> str:
        """Create a key on one HSM over PKCS#11, and return the line that reports it.

        Raises Conflict if no cluster has this HSM.
        """
        spec = step.spec
        hsm_id = self._hsm_id(step.hsm)
        connection = self.connection
        replicas = (
            replica for cluster in self.account.clusters() for replica in connection.replicas.of_cluster(cluster)
        )
        replica = next((replica for replica in replicas if replica.name == hsm_id), None)
        if replica is None:
            raise Conflict(f"cannot create a key on {hsm_id}", "no cluster has this HSM", "hsmctl lab status")
        with connection.tokens.open(replica, connection.logins.get(replica), end_of_limit(self.clock)) as token:
            if step.if_missing and token.objects.find({"label": spec.label}):
                return f"{hsm_id} has the key {spec.label.decode()}"
            token.generate(spec)
        return f"created key {spec.label.decode()} on {hsm_id}"

    def _wait(self, seconds: float | None) -> str:
        if seconds is not None:
            self.clock.sleep(seconds)
            return f"waited {seconds:g} s"
        deadline = self.clock.monotonic() + WAIT_SECONDS
        while any(node.waiting for node in self._program.status().nodes):
            if self.clock.monotonic() > deadline:
                why = f"changes are still pending after {WAIT_SECONDS:g} s"
                raise Unreachable("replication did not finish", why, "hsmctl lab fault list")
            self.clock.sleep(_POLL_SECONDS)
        return "all changes are replicated to every HSM"

    def _clear(self, name: str | None) -> Iterator[str]:
        if name is None:
            cleared = self._program.clear(None)
        else:
            fault_ids = [fault.fault_id for fault in self._program.faults() if fault.name == name]
            cleared = tuple(fault for fault_id in fault_ids for fault in self._program.clear(fault_id))
        yield from (f"cleared fault {fault.fault_id} {fault.name}" for fault in cleared)


def _parse_step(name: str, raw_step: object) -> Step:
    """Parse one `[[step]]` table, called `name` in messages; raise UsageError if it is not valid."""
    table = dict(raw_step) if isinstance(raw_step, dict) else {}
    try:
        step = _pop_action(table)
    except KeyError as error:
        raise UsageError(name, f"{error.args[0]} is missing", _HELP_HINT) from error
    except (TypeError, ValueError, UsageError) as error:
        raise UsageError(name, str(error), _HELP_HINT) from error
    if step is None or table:
        why = f"unknown entry: {', '.join(table)}" if table else "it has no action"
        raise UsageError(name, why, _ACTIONS_HINT)
    return step


def _pop_action(table: dict[str, Any]) -> Step | None:
    """Return the step that a table describes, or None if it has no action. The entries that were read are removed.

    `say` is a text. `fault` is a fault's name, with optional `hsm`, `key`, `user`, `region`, `seconds` and `heal`.
    `generate` is a key type, with a `label` and optional `size`, `hsm` and `if_missing`. `wait` is a number of seconds
    or "replicated", and `clear` is a fault's name or "all".
    """
    if "say" in table:
        return Say(str(table.pop("say")))
    if "fault" in table:
        parameters: dict[str, Any] = {name: str(table.pop(name)) for name in _FAULT_PARAMETERS if name in table}
        hsm, seconds, heal = (
            _pop_number(table, name) if name in table else None for name in ("hsm", "seconds", "heal")
        )
        fault = LabFault(name=str(table.pop("fault")), seconds=seconds, **parameters)
        return Inject(fault, None if hsm is None else int(hsm), heal)
    if "generate" in table:
        if_missing = table.pop("if_missing", False)
        if not isinstance(if_missing, bool):
            raise TypeError(f"if_missing must be true or false, not {if_missing!r}")
        return Generate(_pop_key_spec(table), int(_pop_number(table, "hsm")) if "hsm" in table else 1, if_missing)
    if "wait" in table:
        return Wait(None if table["wait"] == "replicated" and table.pop("wait") else _pop_number(table, "wait"))
    if "clear" in table:
        fault_name = str(table.pop("clear"))
        return Clear(None if fault_name == "all" else fault_name)
    return None


def _pop_number(table: dict[str, Any], name: str) -> float:
    """Remove and return a number.

    Raises:
        TypeError: it is something else.
        ValueError: it is negative or too large.
    """
    value = table.pop(name)
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise TypeError(f"{name} must be a number, not {value!r}")
    if not 0 <= value <= _MAX_NUMBER:
        raise ValueError(f"{name} must be between 0 and {_MAX_NUMBER}")
    return value


def _pop_key_spec(table: dict[str, Any]) -> KeySpec:
    kind_name = table.pop("generate")
    label = str(table.pop("label")).encode()
    if kind_name not in set(KeyKind):
        raise ValueError(f"unknown key type {kind_name!r}; known are {', '.join(KeyKind)}")
    kind = KeyKind(kind_name)
    spec = KeySpec(kind=kind, size=str(table.pop("size", SIZES[kind][0])), label=label, key_id=label)
    check_spec(spec)
    return spec
