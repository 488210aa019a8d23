"""The journal of this machine, newest first, with all fields of the selected record."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, ClassVar

from hsmctl.screens.state.background_threads import call
from hsmctl.screens.state.capitals import capital
from hsmctl.screens.state.command import UiCommand
from hsmctl.screens.state.command_list import DESCRIBE, FILTER, OPEN, OPERATION
from hsmctl.screens.state.context_session import ContextSession
from hsmctl.screens.views.base_screen import BaseScreen
from hsmctl.screens.views.data_screen import Description
from hsmctl.screens.views.own_data import OwnData
from hsmctl.screens.widgets.banner import verdict_lines
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.detail import fact_lines, heading
from hsmctl.screens.widgets.facts import Fact, section
from hsmctl.screens.widgets.glyph import Spans, TextRole, role, sign
from hsmctl.screens.widgets.table import Table
from textual.geometry import Size

from hsmctl.base.marks import Mark
from hsmctl.base.pem import from_hex
from hsmctl.base.text_format import age, counted, instant
from hsmctl.token.rules.key import text

_CHAIN = ("v", "kind", "at", "previous", "caller", "os_user", "sudo_user", "source", "pid", "operation", "plan")
"""Fields that the table already shows, or that say nothing to an operator."""
_INNER = ("number", "action", "before")
"""Fields of a step that its description already contains."""
_AMISS = ("-refused", "-failed", "-hindered")
"""Endings of record kinds that mean a failure."""
_HEX_LABELS = ("key-generated", "key-not-generated", "key-generate-unknown")
"""Kinds of records that hold a label as hexadecimal bytes."""
_NONE: tuple[Spans, ...] = (
    (("Nothing was changed from this machine yet.", TextRole.STRONG),),
    (("The journal records every change before it happens, and every refused login.", TextRole.MUTED),),
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Record:
    """One line of the journal."""

    number: int
    fields: Mapping[str, Any]
    started: Mapping[str, Any] = field(default_factory=dict)
    """The first record of the same operation, if there is one."""

    @property
    def kind(self) -> str:
        """The kind of record."""
        return str(self.fields.get("kind", ""))

    @property
    def at(self) -> datetime | None:
        """The time of the record."""
        try:
            return datetime.fromisoformat(str(self.fields.get("at")))
        except ValueError:
            return None

    @property
    def operation(self) -> str:
        """The id of the operation; empty if there is none."""
        return str(self.fields.get("operation") or "")

    @property
    def caller(self) -> str:
        """The AWS caller in full, or the user on this machine."""
        person = self.fields.get("sudo_user") or self.fields.get("os_user")
        return str(self.fields.get("caller") or self.started.get("caller") or person or "")

    @property
    def mark(self) -> Mark | None:
        """The symbol of a failure or of an abandoned operation; None otherwise."""
        if self.fields.get("error") or self.kind.endswith(_AMISS):
            return Mark.BAD
        return Mark.UNPROVEN if self.kind.endswith("-abandoned") else None

    @property
    def what(self) -> str:
        """The operation, its step, or the fields of the record."""
        words = [self._step or self._title] if self._step or self._title else []
        hidden = (*_CHAIN, *(_INNER if words else ()))
        words += [f"{name} {value}" for name, value in self.fields.items() if name not in hidden and _short(value)]
        return "  ".join(words)

    @property
    def steps(self) -> Sequence[str]:
        """Descriptions of all steps of the operation."""
        return [str(step.get("says")) for step in _plan(self.started).get("steps", ())]

    @property
    def _title(self) -> str:
        return str(_plan(self.started).get("title", ""))

    @property
    def _step(self) -> str:
        """Number and description of the step."""
        number, steps = self.fields.get("number"), self.steps
        return f"{number} {steps[number - 1]}" if isinstance(number, int) and 0 < number <= len(steps) else ""


class LogScreen(BaseScreen):
    """The list of journal records."""

    reload_seconds = 5.0
    main_commands: ClassVar[tuple[UiCommand, ...]] = (OPEN, DESCRIBE, OPERATION, FILTER)
    has_verdict = True
    own: OwnData[Sequence[Record]]

    def __init__(self, session: ContextSession) -> None:
        self._failed = 0
        self.records: Table[Record] = Table(self._columns(), lambda record: record.number, id="log")
        self.own = OwnData(self, "the journal", self._ask, show=self._listed, judge=self._verdict, empty=_NONE)
        super().__init__(session, self.records)

    @property
    def selected_id(self) -> str | None:
        """The id of the operation."""
        record = self.records.current
        return str(record.fields["operation"]) if record and "operation" in record.fields else None

    def tick(self) -> None:
        """Update the ages in the table too."""
        super().tick()
        if self.on_top:
            self.table.redraw()

    def action_open(self) -> None:
        """Open the operation of the record, or the details if there is none."""
        record = self.records.current
        if record is not None and record.operation:
            self.hsmctl_app.go("operation", None, record.operation)
        else:
            self.action_describe()

    async def _ask(self) -> Sequence[Record]:
        return await call(lambda: _records(self.session.connection.journal.records())[::-1])

    def _listed(self, records: Sequence[Record]) -> None:
        self._failed = sum(each.mark is Mark.BAD for each in records)
        self.records.show(records)

    def _verdict(self, records: Sequence[Record], width: int) -> list[Spans]:
        says, note = counted(len(records), "record"), ":verify_journal checks their hashes"
        if self._failed:
            return verdict_lines(Mark.ATTENTION, "failures", f"{says}, {self._failed:,} about a failure", width, note)
        return verdict_lines(Mark.REPORTED, "no failures", says, width, note)

    def describe(self, width: int) -> Description | None:
        """All fields of the record."""
        record = self.records.current
        if record is None:
            return super().describe(width)
        told = [fact for name, value in record.fields.items() for fact in _facts(name, value)]
        return f"record {record.number}: {record.kind}", fact_lines(told, width)

    def _detail(self, room: Size) -> list[Spans]:
        record = self.records.current
        if record is None:
            return []
        told = [("time", instant(record.at)), ("by", record.caller), ("operation", record.operation)]
        told += [("from", str(record.fields.get("source") or ""))]
        told += [fact for name, value in record.fields.items() if name not in _CHAIN for fact in _facts(name, value)]
        steps = [_step(number, says, record) for number, says in enumerate(record.steps, 1)]
        return [*section("", told, room.width), *((heading("Steps"), *steps) if steps else ())]

    def _columns(self) -> tuple[TableColumn[Record], ...]:
        return (
            TableColumn(
                heading=("AGE",),
                text=lambda record: age(self.session.connection.clock.now(), record.at),
                sort_key=lambda record: -record.number,
                role=TextRole.MUTED,
                width=7,
                align_right=True,
            ),
            TableColumn(
                heading=("WHAT",),
                text=lambda record: f"{record.kind} {record.kind.replace('-', ' ')}",
                draw=_drawn,
                width=22,
            ),
            TableColumn(heading=("ABOUT",), text=lambda record: record.what, width=20, fills=True),
            TableColumn(heading=("BY",), text=_who, role=TextRole.MUTED, width=12, from_width=70),
        )


def _records(lines: Iterable[Mapping[str, Any]]) -> list[Record]:
    """Pair each record with the first record of its operation."""
    begun: dict[str, Mapping[str, Any]] = {}
    found = []
    for number, fields in enumerate(lines, 1):
        operation = str(fields.get("operation") or "")
        if fields.get("kind") == "operation-started":
            begun[operation] = fields
        label = from_hex(str(fields.get("label", ""))) if fields.get("kind") in _HEX_LABELS else b""
        shown = {**fields, "label": text(label)} if label else fields
        found.append(Record(number=number, fields=shown, started=begun.get(operation, {})))
    return found


def _plan(started: Mapping[str, Any]) -> Mapping[str, Any]:
    plan = started.get("plan")
    return plan if isinstance(plan, Mapping) else {}


def _who(record: Record) -> str:
    return record.caller.rpartition("/")[2]


def _step(number: int, says: str, record: Record) -> Spans:
    """Show a step of the operation; the record's own step is highlighted."""
    its = number == record.fields.get("number")
    return (f" {number:>3}  ", TextRole.MUTED), (says, TextRole.STRONG if its else TextRole.MUTED)


def _drawn(record: Record) -> Spans:
    mark = record.mark
    return sign(mark) if mark else (" ", TextRole.PLAIN), (
        f" {capital(record.kind.replace('-', ' '))}",
        role(mark) if mark else TextRole.PLAIN,
    )


def _short(value: object) -> bool:
    """Return whether the value is short enough for the table."""
    return isinstance(value, str | int | float) and value != "" and len(str(value)) < 80 and "\n" not in str(value)


def _facts(name: str, value: object) -> Iterator[Fact]:
    """Yield the name and value of a field; nested fields get their own lines."""
    if isinstance(value, Mapping):
        for inner, each in value.items():
            yield from _facts(str(inner), each)
    elif isinstance(value, Sequence) and all(isinstance(each, str | int) for each in value):
        yield name.replace("_", " "), value if isinstance(value, str) else ", ".join(map(str, value))
    elif value is not None:
        yield name.replace("_", " "), json.dumps(value, ensure_ascii=False, default=str)
