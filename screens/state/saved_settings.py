"""Change the context in the configuration file, and go on with the result."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import fields, replace
from pathlib import Path

from hsmctl.base.settings import Context
from hsmctl.base.settings.editor import ConfigFile, editing
from hsmctl.base.settings.loader import read
from hsmctl.connection import Connection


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
        before = file.contexts().get(name)
        change(file)
        after = file.contexts()[name]
    values = {field.name: getattr(after, field.name) for field in fields(after)}
    changed = {key: value for key, value in values.items() if value != getattr(before, key)}
    connection.use_settings(replace(connection.settings, context=replace(connection.context, **changed)))
