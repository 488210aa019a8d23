"""Key bindings from the configuration: keys by command name, in place of the defaults."""

from __future__ import annotations

import re
from collections.abc import Mapping
from difflib import get_close_matches

from hsmctl.screens.state.command_list import ALL
from hsmctl.screens.views.registry import commands_by_screen

from hsmctl.base.errors import UsageError

_KEY = r"(?:(?:ctrl|shift|alt|super)\+)*[A-Za-z0-9_]+"
_KEYS = re.compile(f"{_KEY}(?:,{_KEY})*")
"""Key names as Textual spells them, separated by commas."""


def checked_keys(keys: Mapping[str, str]) -> Mapping[str, str]:
    """Check the configured keys and return them.

    Raises:
        UsageError: a command does not exist or may have no key, or a key is invalid.
    """
    known = {command.name: command.key for command in ALL}
    if not set(keys) <= set(known):
        known |= _all_keys()
    for name, wanted in keys.items():
        if name not in known:
            near = get_close_matches(name, known, 1)
            raise UsageError(f"ui.keys.{name}", "unknown command", f"did you mean {near[0]}?" if near else "")
        if not known[name]:
            raise UsageError(f"ui.keys.{name}", "this command cannot have a key", f":{name}")
        if not _KEYS.fullmatch(wanted):
            hint = "for example f5, ctrl+r or S; separate several with commas"
            raise UsageError(f"ui.keys.{name}", f"{wanted or 'empty text'} is not a key", hint)
    return keys


def _all_keys() -> dict[str, str]:
    """Return the default keys of all commands. Slow, so called only if a command of a single screen is configured."""
    return {command.name: command.key for _, command in commands_by_screen()}
