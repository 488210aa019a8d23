"""Changes settings of the current context from within the UI, and applies them to the open connection.

`path` is always that of the configuration file. `save_settings` also writes the changes to that file. `use_until_quit`
keeps them in memory only, for a context that the file does not have.
"""

from collections.abc import Callable, Mapping
from dataclasses import fields, replace
from pathlib import Path
from typing import Any

from hsmctl.base.settings import Context
from hsmctl.base.settings.editor import ConfigFile, edit_config
from hsmctl.base.settings.loader import read
from hsmctl.connection import Connection

_UNSAVED = "unsaved"


def is_saved(context: Context, path: Path) -> bool:
    """Return whether the configuration file has this context. It never has the lab's, which is generated.

    Raises HsmctlError if the file cannot be read.
    """
    return context.name in read(path)


def save_settings(connection: Connection, path: Path, change: Callable[[ConfigFile], None]) -> None:
    """Apply `change` to the configuration file, and make the connection use the changed values.

    Other values are not reloaded, since command-line options may have overridden them.

    Raises HsmctlError if a value is invalid or the file cannot be written.
    """
    name = connection.context.name
    with edit_config(path) as file:
        before = file.contexts()[name]
        change(file)
        after = file.contexts()[name]
    _use_values(connection, _changed_values(before, after))


def use_until_quit(connection: Connection, path: Path, change: Callable[[ConfigFile, str], None]) -> None:
    """Make the connection use new settings without saving them.

    Raises HsmctlError if a value is invalid.

    Args:
        change: Sets the values. It is given a file in memory and the name of an empty context in it.
    """
    file = ConfigFile(path, f"[context.{_UNSAVED}]\n")
    before = file.contexts()[_UNSAVED]
    change(file, _UNSAVED)
    values = _changed_values(before, file.contexts()[_UNSAVED])
    # The context in memory began empty, so a table such as `passwords` is merged with the entries in use.
    for name, value in values.items():
        if isinstance(value, Mapping):
            values[name] = {**getattr(connection.context, name), **value}
    _use_values(connection, values)


def _changed_values(before: Context, after: Context) -> dict[str, Any]:
    values = {field.name: getattr(after, field.name) for field in fields(after)}
    return {name: value for name, value in values.items() if value != getattr(before, name)}


def _use_values(connection: Connection, values: Mapping[str, Any]) -> None:
    connection.use_settings(replace(connection.settings, context=replace(connection.context, **values)))
