"""Validates the setting `ui.keys`, which gives commands of the UI other keys than their defaults.

It maps a command's name to key names. Only a command that has a default key can be given another. The setting is
checked before the UI starts.
"""

import re
from collections.abc import Mapping
from difflib import get_close_matches

from hsmctl.base.errors import UsageError
from hsmctl.screens.frame.registry import commands_by_screen
from hsmctl.screens.state.commands.command_list import ALL

_KEY_PATTERN = r"(?:(?:ctrl|shift|alt|super)\+)*[A-Za-z0-9_]+"
_KEY_LIST = re.compile(f"{_KEY_PATTERN}(?:,{_KEY_PATTERN})*")
"""Key names as Textual spells them, separated by commas."""


def validate_keys(keys: Mapping[str, str]) -> Mapping[str, str]:
    """Check the configured keys and return them.

    Raises:
        UsageError: a command does not exist or may have no key, or a key is invalid.
    """
    default_keys = {command.name: command.key for command in ALL}
    if not set(keys) <= set(default_keys):
        default_keys |= _default_keys_of_all_screens()
    for name, key_names in keys.items():
        if name not in default_keys:
            hint = ""
            if similar := get_close_matches(name, default_keys, 1):
                hint = f"did you mean {similar[0]}?"
            raise UsageError(f"ui.keys.{name}", "unknown command", hint)
        if not default_keys[name]:
            raise UsageError(f"ui.keys.{name}", "this command cannot have a key", f":{name}")
        if not _KEY_LIST.fullmatch(key_names):
            hint = "for example f5, ctrl+r or S; separate several with commas"
            raise UsageError(f"ui.keys.{name}", f"{key_names or 'empty text'} is not a key", hint)
    return keys


def _default_keys_of_all_screens() -> dict[str, str]:
    """Return the default keys of all commands. Slow, so called only if a command of a single screen is configured."""
    return {command.name: command.key for _, command in commands_by_screen()}
