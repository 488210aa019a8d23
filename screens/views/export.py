"""Save a screen to a file: its table as CSV or JSON, filtered and sorted as shown, or a picture as SVG.

Existing files are never overwritten. In CSV, a cell that a spreadsheet would read as a formula begins with an
apostrophe, because anybody can choose the label of a key (OWASP, CSV Injection).
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from hsmctl.screens.state.background_threads import call
from hsmctl.screens.widgets.table import Table
from textual.app import App

from hsmctl.base.csv_text import csv_text
from hsmctl.base.errors import Conflict, UsageError
from hsmctl.base.home_paths import at_home
from hsmctl.base.output_files import FileKind, write_output

FORMATS = ("csv", "json", "svg")
_EXPORT = FileKind(mode=0o600, failure=Conflict)


async def save_view(app: App[Any], table: Table[Any], name: str) -> Path:
    """Save the screen to a new file and return its full path.

    Raises:
        UsageError: the file name has no known ending.
        Conflict: the file exists, or cannot be created.
    """
    path = await call(lambda: at_home(name.strip()).absolute())
    form = ending(path)
    text = svg(app, "hsmctl") if form == "svg" else await call(lambda: formatted(form, records(table)))
    await call(lambda: write_output(path, _EXPORT, text.encode("utf-8", "backslashreplace")))
    return path


def svg(app: App[Any], title: str) -> str:
    """Return the current screen as SVG. Spaces are preserved for programs other than browsers."""
    return app.export_screenshot(title=title).replace("<svg ", '<svg xml:space="preserve" ', 1)


def file_name(path: Sequence[str], moment: str, ending: str) -> str:
    """Suggest a name made of screen and time, such as `lab-sync-20261123T021000Z.csv`."""
    stem = "-".join("".join(char if char.isalnum() else "-" for char in name) for name in path[-2:])
    return f"{stem}-{moment}.{ending}"


def ending(path: Path) -> str:
    """Return the format that the file name asks for.

    Raises:
        UsageError: it has no known ending.
    """
    found = path.suffix.removeprefix(".").lower()
    if found not in FORMATS:
        raise UsageError(str(path), "the file name has no known ending", f"use .{', .'.join(FORMATS)}")
    return found


def records(table: Table[Any]) -> list[dict[str, str]]:
    """Return the rows of the table; a column for several replicas gives a value for each."""
    columns = [column for column in table.rows.columns if column.name not in table.hidden]
    return [
        {name: value for column in columns for name, value in _cells(column.saved, column.name, column.text, item)}
        for item in table.rows.shown
    ]


def formatted(form: str, found: Sequence[Mapping[str, str]]) -> str:
    """Return the records as CSV or JSON."""
    if form == "json":
        return json.dumps(found, ensure_ascii=False, indent=1) + "\n"
    names = list(dict.fromkeys(name for record in found for name in record))
    return csv_text([names, *([record.get(name, "") for name in names] for record in found)])


def _cells(told: Any, name: str, text: Any, item: Any) -> list[tuple[str, str]]:  # noqa: ANN401 - of any table
    if told is not None:
        return list(told(item).items())
    if name:
        return [(name.lower(), text(item))]
    return []
