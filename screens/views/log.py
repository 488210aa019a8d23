"""The screen that shows the journal, newest record first, with all fields of the selected record.

Only an operation's `operation-started` record holds the plan, so `Record` links each later record to that one to
describe its step.
"""

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, ClassVar

from textual.geometry import Size

from hsmctl.base.marks import Mark
from hsmctl.base.pem import from_hex
from hsmctl.base.text_format import age, instant, pluralize
from hsmctl.screens.frame.base_screen import BaseScreen
from hsmctl.screens.frame.data_screen import Description
from hsmctl.screens.frame.own_data import OwnData
from hsmctl.screens.state.background.background_threads import call
from hsmctl.screens.state.commands.command import UiCommand
from hsmctl.screens.state.commands.command_list import DESCRIBE, FILTER, OPEN, OPERATION
from hsmctl.screens.state.content.journal_page import JournalPage, read_page
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.state.words.capitals import capital
from hsmctl.screens.widgets.banner import verdict_lines
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.detail import fact_lines, heading
from hsmctl.screens.widgets.facts import Fact, section
from hsmctl.screens.widgets.glyph import Spans, TextRole, role, sign
from hsmctl.screens.widgets.table import Table
from hsmctl.token.rules.key import text

_HIDDEN_FIELDS = ("v", "kind", "at", "previous", "caller", "os_user", "sudo_user", "source", "pid", "operation", "plan")
"""Fields that the table already shows, or that say nothing to an operator."""
_STEP_FIELDS = ("number", "action", "before")
"""Fields of a step that its description already contains."""
_FAILURE_ENDINGS = ("-refused", "-failed", "-hindered")
"""Endings of record kinds that mean a failure."""
_HEX_LABELS = ("key-generated", "key-not-generated", "key-generate-unknown")
"""Kinds of records that hold a label as hexadecimal bytes."""
_EMPTY_JOURNAL_LINES: tuple[Spans, ...] = (
    (("Nothing was changed from this machine yet.", TextRole.STRONG),),
    (("The journal records every change before it happens, and every refused login.", TextRole.MUTED),),
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Record:
    """One line of the journal."""

    number: int
    """The position in the journal, counted from 1."""
    fields: Mapping[str, Any]
    started: Mapping[str, Any] = field(default_factory=dict)
    """The `operation-started` record of the same operation; empty if there is none."""

    @property
    def kind(self) -> str:
        """Return the kind of record."""
        return str(self.fields.get("kind", ""))

    @property
    def at(self) -> datetime | None:
        """Return the time of the record."""
        try:
            return datetime.fromisoformat(str(self.fields.get("at")))
        except ValueError:
            return None

    @property
    def operation(self) -> str:
        """Return the id of the operation; empty if there is none."""
        return str(self.fields.get("operation") or "")

    @property
    def caller(self) -> str:
        """Return the AWS caller in full, or the user on this machine."""
        person = self.fields.get("sudo_user") or self.fields.get("os_user")
        return str(self.fields.get("caller") or self.started.get("caller") or person or "")

    @property
    def mark(self) -> Mark | None:
        """Return the symbol of a failure or of an abandoned operation; None otherwise."""
        if self.fields.get("error") or self.kind.endswith(_FAILURE_ENDINGS):
            return Mark.BAD
        return Mark.UNPROVEN if self.kind.endswith("-abandoned") else None

    @property
    def what(self) -> str:
        """Return a one-line summary: the step or the operation's title, followed by the record's short fields."""
        words = []
        hidden = set(_HIDDEN_FIELDS)
        if subject := self._step or self._title:
            words.append(subject)
            hidden.update(_STEP_FIELDS)
        words += [f"{name} {value}" for name, value in self.fields.items() if name not in hidden and _is_short(value)]
        return "  ".join(words)

    @property
    def steps(self) -> Sequence[str]:
        """Return the descriptions of all steps of the operation."""
        return [str(step.get("says")) for step in _plan(self.started).get("steps", ())]

    @property
    def _title(self) -> str:
        return str(_plan(self.started).get("title", ""))

    @property
    def _step(self) -> str:
        """Return the number and description of the step."""
        number = self.fields.get("number")
        steps = self.steps
        if isinstance(number, int) and 0 < number <= len(steps):
            return f"{number} {steps[number - 1]}"
        return ""


class LogScreen(BaseScreen):
    """The list of journal records."""

    shows_history = True
    reload_seconds = 5.0
    main_commands: ClassVar[tuple[UiCommand, ...]] = (OPEN, DESCRIBE, OPERATION, FILTER)
    has_verdict = True
    own: OwnData[Sequence[Record]]
    """Reads the journal in the background, and fills the table and the banner with its records."""

    def __init__(self, session: ContextSession) -> None:
        self._failure_count = 0
        self._page: JournalPage | None = None
        self.records: Table[Record] = Table(self._columns(), lambda record: record.number, id="log")
        self.own = OwnData(
            self,
            "the journal",
            self._read_records,
            show=self._show_records,
            judge=self._verdict,
            empty=_EMPTY_JOURNAL_LINES,
        )
        super().__init__(session, self.records)

    @property
    def selected_id(self) -> str | None:
        """Return the id of the operation."""
        record = self.records.current
        if record and "operation" in record.fields:
            return str(record.fields["operation"])
        return None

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

    async def _read_records(self) -> Sequence[Record]:
        page = await call(lambda: read_page(self.session.connection.journal, self._page))
        self._page = page
        return await call(lambda: _link_records(page.records, page.left_out + 1)[::-1])

    def _show_records(self, records: Sequence[Record]) -> None:
        self._failure_count = sum(record.mark is Mark.BAD for record in records)
        self.records.shows_newest = True
        self.records.show(records)

    def _verdict(self, records: Sequence[Record], width: int) -> list[Spans]:
        says = pluralize(len(records), "record")
        if self._page and self._page.left_out:
            says = f"The last {len(records):,} of {self._page.summary.record_count:,} records"
        note = ":verify_journal checks their hashes"
        if self._failure_count:
            return verdict_lines(
                Mark.ATTENTION, "failures", f"{says}, {self._failure_count:,} about a failure", width, note
            )
        return verdict_lines(Mark.REPORTED, "no failures", says, width, note)

    def describe(self, width: int) -> Description | None:
        """Describe all fields of the record."""
        record = self.records.current
        if record is None:
            return super().describe(width)
        facts = [fact for name, value in record.fields.items() for fact in _facts(name, value)]
        return f"record {record.number}: {record.kind}", fact_lines(facts, width)

    def _detail(self, room: Size) -> list[Spans]:
        record = self.records.current
        if record is None:
            return []
        facts = [("time", instant(record.at)), ("by", record.caller), ("operation", record.operation)]
        facts += [("from", str(record.fields.get("source") or ""))]
        facts += [
            fact for name, value in record.fields.items() if name not in _HIDDEN_FIELDS for fact in _facts(name, value)
        ]
        steps = [_step_line(number, says, record) for number, says in enumerate(record.steps, 1)]
        lines = list(section("", facts, room.width))
        if steps:
            lines += [heading("Steps"), *steps]
        return lines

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
                draw=_kind_cell,
                width=22,
            ),
            TableColumn(heading=("ABOUT",), text=lambda record: record.what, width=20, fills=True),
            TableColumn(heading=("BY",), text=_short_caller, role=TextRole.MUTED, width=12, from_width=70),
        )


def _link_records(lines: Iterable[Mapping[str, Any]], first_number: int = 1) -> list[Record]:
    """Number the journal's lines, decode hexadecimal labels, and link each line to the start of its operation."""
    first_records: dict[str, Mapping[str, Any]] = {}
    records = []
    for number, fields in enumerate(lines, first_number):
        operation = str(fields.get("operation") or "")
        if fields.get("kind") == "operation-started":
            first_records[operation] = fields
        if fields.get("kind") in _HEX_LABELS:
            label = from_hex(str(fields.get("label", "")))
        else:
            label = b""
        readable_fields = fields
        if label:
            readable_fields = {**fields, "label": text(label)}
        records.append(Record(number=number, fields=readable_fields, started=first_records.get(operation, {})))
    return records


def _plan(started: Mapping[str, Any]) -> Mapping[str, Any]:
    plan = started.get("plan")
    return plan if isinstance(plan, Mapping) else {}


def _short_caller(record: Record) -> str:
    return record.caller.rpartition("/")[2]


def _step_line(number: int, says: str, record: Record) -> Spans:
    """Show a step of the operation; the record's own step is highlighted."""
    is_own_step = number == record.fields.get("number")
    says_role = TextRole.STRONG if is_own_step else TextRole.MUTED
    return (f" {number:>3}  ", TextRole.MUTED), (says, says_role)


def _kind_cell(record: Record) -> Spans:
    mark = record.mark
    kind = f" {capital(record.kind.replace('-', ' '))}"
    if mark:
        return sign(mark), (kind, role(mark))
    return (" ", TextRole.PLAIN), (kind, TextRole.PLAIN)


def _is_short(value: object) -> bool:
    """Return whether the value is short enough for the table."""
    return isinstance(value, str | int | float) and value != "" and len(str(value)) < 80 and "\n" not in str(value)


def _facts(name: str, value: object) -> Iterator[Fact]:
    """Yield the name and value of a field; nested fields get their own lines."""
    if isinstance(value, Mapping):
        for inner_name, inner_value in value.items():
            yield from _facts(str(inner_name), inner_value)
    elif isinstance(value, str):
        yield name.replace("_", " "), value
    elif isinstance(value, Sequence) and all(isinstance(element, str | int) for element in value):
        yield name.replace("_", " "), ", ".join(map(str, value))
    elif value is not None:
        yield name.replace("_", " "), json.dumps(value, ensure_ascii=False, default=str)
