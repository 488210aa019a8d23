"""A journal with the records of many commands, and the places in the source that read a journal."""

import inspect
import re
import traceback
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

from support.world import MemoryJournal

from hsmctl.change.rules.operation import OperationState, operations

ROOT = Path(__file__).parents[3]
_READ = re.compile(r"(?:journal\.(?:records|summary)|operations\.(?:all|current))\(")


class FullJournal(MemoryJournal):
    """Has earlier records before its own, and notes the lines of source that were running when it was read."""

    def __init__(self, earlier: Iterable[Mapping], own: MemoryJournal, read_from: set[str]) -> None:
        self.written = own.written
        self._earlier = list(earlier)
        self._read_from = read_from

    def records(self, since=None) -> Iterator[Mapping]:
        stack = traceback.walk_stack(inspect.currentframe())
        self._read_from.update(f"{frame.f_code.co_filename}:{line}" for frame, line in stack)
        return iter([*self._earlier, *super().records()])


def reading_lines() -> dict[str, str]:
    """The text of each line of hsmctl that reads the journal, by its file and number."""
    paths = [*(ROOT / "hsmctl").rglob("*.py"), *(ROOT / "screens").rglob("*.py")]
    return {
        f"{path}:{number}": f"{path.relative_to(ROOT)}: {line.strip()}"
        for path in paths
        for number, line in enumerate(path.read_text().splitlines(), 1)
        if _READ.search(line)
    }


def interrupted(records: list[Mapping]) -> list[Mapping]:
    """For each kind of step of each noun, an operation that was interrupted while that step ran."""
    nouns = {operation.operation_id: operation.plan.noun for operation in operations(records)}
    beginnings: dict[str, list[Mapping]] = {operation_id: [] for operation_id in nouns}
    by_kind: dict[tuple[str, str], list[Mapping]] = {}
    for record in records:
        if record.get("operation") in nouns:
            beginning = beginnings[record["operation"]]
            beginning.append(record)
            if record["kind"] == "step-started":
                by_kind.setdefault((nouns[record["operation"]], record.get("action")), list(beginning))
    cut_records = []
    for number, beginning in enumerate(by_kind.values()):
        cut_records += ({**record, "operation": f"CUT{number:023d}"} for record in beginning)
    return cut_records


def closed(records: list[Mapping]) -> list[Mapping]:
    """The records, after which every open operation is abandoned: it would stop a change of its cluster."""
    open_ids = [each.operation_id for each in operations(records) if each.state is OperationState.OPEN]
    ending = {"kind": "operation-abandoned", "at": records[-1]["at"], "reason": "a test"}
    return records + [{**ending, "operation": operation_id} for operation_id in open_ids]
