"""Saves a screen for `:save`: its table as CSV or JSON, filtered and sorted as shown, or a picture as SVG.

Existing files are never overwritten. In CSV, a cell that a spreadsheet would read as a formula begins with an
apostrophe, because anybody can choose the label of a key (OWASP, CSV Injection).
"""

import json
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from textual.app import App

from hsmctl.base.csv_text import csv_text
from hsmctl.base.errors import Conflict, UsageError
from hsmctl.base.home_paths import expand_home
from hsmctl.base.output_files import FileKind, write_output
from hsmctl.screens.state.background.background_threads import call
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.table import Table

FORMATS = ("csv", "json", "svg")
_EXPORT = FileKind(mode=0o600, failure=Conflict)


async def save_view(app: App[Any], table: Table[Any], name: str) -> Path:
    """Save the screen to a new file and return its full path.

    Raises:
        UsageError: the file name has no known ending.
        Conflict: the file exists, or cannot be created.
    """
    path = await call(lambda: expand_home(name.strip()).absolute())
    file_format = format_of_path(path)
    if file_format == "svg":
        text = svg(app, "hsmctl")
    else:
        text = await call(lambda: format_records(file_format, table_records(table)))
    await call(lambda: write_output(path, _EXPORT, text.encode("utf-8", "backslashreplace")))
    return path


def svg(app: App[Any], title: str) -> str:
    """Return the current screen as SVG. Spaces are preserved for programs other than browsers."""
    return app.export_screenshot(title=title).replace("<svg ", '<svg xml:space="preserve" ', 1)


def file_name(path: Sequence[str], timestamp: str, extension: str) -> str:
    """Suggest a file name from the last two names in `path`, such as `lab-sync-20261123T021000Z.csv`."""
    stem = "-".join(re.sub(r"[\W_]", "-", name) for name in path[-2:])
    return f"{stem}-{timestamp}.{extension}"


def format_of_path(path: Path) -> str:
    """Return the format that the file name asks for.

    Raises:
        UsageError: it has no known ending.
    """
    suffix = path.suffix.removeprefix(".").lower()
    if suffix not in FORMATS:
        raise UsageError(str(path), "the file name has no known ending", f"use .{', .'.join(FORMATS)}")
    return suffix


def table_records(table: Table[Any]) -> list[dict[str, str]]:
    """Return the shown rows as dictionaries. A column that covers several HSMs gives one entry for each."""
    columns = [column for column in table.rows.columns if column.name not in table.hidden]
    return [
        {name: text for column in columns for name, text in _cells(column, row).items()} for row in table.rows.shown
    ]


def format_records(file_format: str, rows: Sequence[Mapping[str, str]]) -> str:
    """Return the records as CSV or JSON."""
    if file_format == "json":
        return json.dumps(rows, ensure_ascii=False, indent=1) + "\n"
    names = list(dict.fromkeys(name for row in rows for name in row))
    return csv_text([names, *([row.get(name, "") for name in names] for row in rows)])


def _cells(column: TableColumn[Any], row: object) -> Mapping[str, str]:
    """Return what a column saves of a row, by name. One without a heading saves nothing."""
    if column.saved is not None:
        return column.saved(row)
    if column.name:
        return {column.name.lower(): column.text(row)}
    return {}
