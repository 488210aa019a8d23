"""Finds the `hsmctl config set` commands in advice, so that the UI can offer to carry them out.

If a command suggests a setting that the UI may change, its window offers ctrl+s, and describes the setting in words
instead of showing the command. The command's arguments alternate between a dotted key and its value.
"""

from collections.abc import Iterable

from hsmctl.base.command import Blank, Command, commands_in
from hsmctl.base.settings.hints import ADD_CLIENT, BLANKS
from hsmctl.screens.state.words.capitals import label_text

SET = "config set"
_SAFETY_SETTINGS = frozenset({"read_only", "protect"})
"""The settings that keep the UI from making changes, and which it therefore never changes."""
_SECTION_PREFIXES = ("accounts.", "clients.", "cluster.", "tokens.", "waivers.")
"""The prefixes of the settings in subsections of a context; these can be changed only in the file."""


def settings_in(command: Command) -> dict[str, str]:
    """Return the values of a `config set` by their dotted keys."""
    return dict(zip(command.arguments[::2], command.arguments[1::2], strict=True))


def adds_client_host(command: Command) -> bool:
    """Return whether the command is the generic advice to add a client host, which has its own form."""
    return command.arguments == commands_in(ADD_CLIENT)[0].arguments


def offered_settings(advice: Iterable[str], *, is_saved: bool) -> list[Command]:
    """Return the `config set` commands in these texts that the UI can carry out on ctrl+s.

    Args:
        is_saved: Whether the configuration file has the context. If not, only top-level settings can be changed.
    """
    commands = dict.fromkeys(command for text in advice for command in commands_in(text) if command.verb == SET)
    return [command for command in commands if _can_be_done(command, is_saved=is_saved)]


def _can_be_done(command: Command, *, is_saved: bool) -> bool:
    """Return whether the UI may carry out this `config set`.

    It never does for a new client host, which has its own form, for another context, or for a safety setting. If the
    file lacks the context, it also cannot add to a list (`--add`) or set a key in a subsection.
    """
    keys = settings_in(command)
    if adds_client_host(command) or command.options.get("--context") or _SAFETY_SETTINGS.intersection(keys):
        return False
    if is_saved:
        return True
    return not (command.options.get("--add") or any(key.startswith(_SECTION_PREFIXES) for key in keys))


def settings_in_words(command: Command) -> str:
    """Return what a `config set` sets, such as `"Sudo of app1" to true`."""
    phrases = []
    for key, value in settings_in(command).items():
        phrase = f'"{setting_label(key)}"'
        if command.options.get("--add"):
            phrase += f" to include {value}"
        elif not isinstance(value, Blank):
            phrase += f" to {value or 'none'}"
        phrases.append(phrase)
    return " and ".join(phrases)


def setting_label(key: str) -> str:
    """Return a dotted key in words, such as "Password of batch_cu" or "Sudo of app1"."""
    *parent_keys, name = key.split(".")
    if parent_keys[-1:] == ["passwords"]:
        return f"Password of {name}"
    if parent_keys == ["admin_keys"]:
        return f"Key of {name}"
    words = label_text(name.replace("_", " "))
    if parent_keys and parent_keys[-1] not in BLANKS:
        return f"{words} of {parent_keys[-1]}"
    return words
