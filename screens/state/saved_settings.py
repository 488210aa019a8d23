"""Change the context in the configuration file, and go on with the result."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import fields, replace
from pathlib import Path
from typing import Any

from hsmctl.base.settings import Context
from hsmctl.base.settings.editor import ConfigFile, editing
from hsmctl.base.settings.loader import read
from hsmctl.connection import Connection

_UNSAVED = "unsaved"


def is_saved(context: Context, path: Path) -> bool:
    """Return whether the file has this context. It never has the lab, which is written anew at every start.

    Raises:
        HsmctlError: the file cannot be read.
    """
    return context.name in read(path)


def save_settings(connection: Connection, path: Path, change: Callable[[ConfigFile], None]) -> None:
    """Change the file, and use the settings that this has changed. The others, which options may replace, stay.

    Raises:
        HsmctlError: a value is invalid, or the file cannot be written.
    """
    name = connection.context.name
    with editing(path) as file:
        before = file.contexts()[name]
        change(file)
        after = file.contexts()[name]
    _use_values(connection, _changed_values(before, after))


def use_until_quit(connection: Connection, path: Path, change: Callable[[ConfigFile, str], None]) -> None:
    """Use settings without saving them. `change` makes them in an empty context of a file, whose name it is given.

    Raises:
        HsmctlError: a value is invalid.
    """
    file = ConfigFile(path, f"[context.{_UNSAVED}]\n")
    before = file.contexts()[_UNSAVED]
    change(file, _UNSAVED)
    values = _changed_values(before, file.contexts()[_UNSAVED])
    for name, value in values.items():
        if isinstance(value, Mapping):
            values[name] = {**getattr(connection.context, name), **value}
    _use_values(connection, values)


def _changed_values(before: Context, after: Context) -> dict[str, Any]:
    values = {field.name: getattr(after, field.name) for field in fields(after)}
    return {name: value for name, value in values.items() if value != getattr(before, name)}


def _use_values(connection: Connection, values: Mapping[str, Any]) -> None:
    connection.use_settings(replace(connection.settings, context=replace(connection.context, **values)))
