"""Converts between a value as it is typed after `config set` and the TOML value in the configuration file.

"Typed" here means entered on the command line, where everything is a string: `a,b` becomes a list, and `file:PATH`
becomes the table of a password's source. The key's type in `keys.py` selects the parser.
"""

import json
import re
import shlex
from collections.abc import Callable, Mapping
from datetime import date
from pathlib import Path
from typing import Any

from hsmctl.base.documents import toml_document
from hsmctl.base.errors import UsageError
from hsmctl.base.secret import EXACT_PREFIX, SOURCE_FORMS, Source, SourceKind, parse_source
from hsmctl.base.settings.hints import BLANKS, config_unset
from hsmctl.base.settings.keys import MAP_VALUES, MEMBER_KEYS, NAMED_BY, URI_PREFIX, SettingKey, SettingType, parse_key
from hsmctl.base.settings.values import did_you_mean
from hsmctl.base.text_file import lookalike

_FLAGS = {"true": True, "yes": True, "on": True, "false": False, "no": False, "off": False}


def typed_value(key: SettingKey, text: str) -> object:
    """Convert the text that was typed for a key to its TOML value.

    Placeholders such as NAME (`BLANKS`) are refused in the key and in the value, so that a hint that is pasted
    unchanged does no harm. Only a list may be empty.

    Raises UsageError if the key takes no value, or not this one. No error repeats the text, which could be a password.
    """
    if key.kind not in _READERS:
        raise unknown_key(key)
    for word in (*key.parts, text):
        if word in BLANKS:
            raise UsageError(str(key), f"{word} is a placeholder", "replace it with your own value")
    if not f"{key}{text}".isprintable():
        odd_character = lookalike(f"{key}{text}") or "a control character"
        raise UsageError(str(key), f"it contains {odd_character}", "type it again without that character")
    if not text.strip() and key.kind not in (SettingType.TEXTS, SettingType.PATHS):
        raise UsageError(str(key), "the value is empty", "to remove the setting: " + config_unset(str(key)))
    try:
        return _READERS[key.kind](text.strip())
    except ValueError as error:
        raise UsageError(str(key), *error.args) from None


def typed_settings(values: Mapping[str, Any], above: str = "") -> dict[str, str]:
    """Flatten TOML values to dotted keys with the text that would be typed. None is left out.

    For an array of tables, `NAMED_BY` gives the field whose value names each table in the dotted key. For example,
    `{"clients": [{"name": "app1", "host": "a.example"}]}` gives `clients.app1.name` and `clients.app1.host`. The table
    of a password's source becomes one text, and lists and booleans are written as JSON.

    Args:
        above: The dotted name of the enclosing table, with its final dot.
    """
    settings: dict[str, str] = {}
    for name, value in values.items():
        key = f"{above}{name}"
        kind = parse_key(key).kind
        if key in NAMED_BY:
            for member in value:
                settings |= typed_settings(member, f"{key}.{member[NAMED_BY[key]]}.")
        elif kind is SettingType.SOURCE:
            settings[key] = typed_source(parse_source(value, key, Path()))
        elif isinstance(value, Mapping):
            settings |= typed_settings(value, f"{key}.")
        elif isinstance(value, list | bool):
            settings[key] = json.dumps(value, ensure_ascii=False)
        elif value is not None:
            settings[key] = str(value)
    return settings


def typed_source(source: Source) -> str:
    """Return the source of a secret as it is typed, such as `file:PATH`."""
    if source.kind is SourceKind.PROMPT:
        return source.kind
    if source.kind is SourceKind.COMMAND:
        return (EXACT_PREFIX if source.exact else "command:") + shlex.join(source.where)
    return f"{source.kind}:{'/'.join(source.where)}"


def unknown_key(key: SettingKey) -> UsageError:
    """Return the error for a key that does not exist, or that only has other keys below it."""
    if key.kind in MAP_VALUES:
        return UsageError(str(key), "it has a value for each name", f"write {key}.NAME")
    if key.kind in MEMBER_KEYS:
        keys = ", ".join(MEMBER_KEYS[key.kind])
        return UsageError(str(key), "it has settings for each name", f"write {key}.NAME.KEY, with one of: {keys}")
    last_word = str(key).rpartition(".")[2]
    hint = did_you_mean(last_word, key.siblings) or f"known keys there: {', '.join(key.siblings) or 'see config show'}"
    return UsageError(str(key), "unknown key", hint)


def _parse_flag(text: str) -> bool:
    if text.lower() not in _FLAGS:
        raise ValueError("not true or false", "write true or false")
    return _FLAGS[text.lower()]


def _parse_whole_number(text: str) -> int:
    if not re.fullmatch(r"[0-9]{1,20}|0x[0-9a-fA-F]{1,16}", text):
        raise ValueError("not a whole number", "write only digits")
    return int(text, 16 if text.startswith("0x") else 10)


def _parse_price(text: str) -> float:
    if not re.fullmatch(r"[0-9]{1,6}(\.[0-9]{1,6})?", text):
        raise ValueError("not an amount in USD", "write it like 1.60")
    return float(text)


def _parse_date(text: str) -> date:
    try:
        return date.fromisoformat(text)
    except ValueError:
        raise ValueError("not a date", "write it like 2027-03-31") from None


def _parse_list(text: str) -> list[str]:
    if text.startswith("["):
        return _parse_toml_array(text)
    return list(dict.fromkeys(word.strip() for word in text.split(",") if word.strip()))


def _parse_toml_array(text: str) -> list[str]:
    """Parse a list in TOML syntax, which allows commas within elements."""
    try:
        elements = toml_document(f"list = {text}", "list")["list"]
    except UsageError:
        elements = None
    if not isinstance(elements, list) or not all(isinstance(element, str) for element in elements):
        raise ValueError("not a list", "separate the values with commas")
    return elements


def _parse_command(text: str) -> list[str]:
    if text.startswith("["):
        return _parse_toml_array(text)
    try:
        return shlex.split(text)
    except ValueError:
        raise ValueError("a quote is not closed", "write the command as in a shell") from None


def _parse_path(text: str) -> str:
    """Make a typed path absolute, because a relative path in the file would start at the file's folder."""
    if text.startswith("~"):
        return text
    return str(Path(text).absolute())


def _parse_key_location(text: str) -> str:
    if text.startswith(URI_PREFIX):
        return text
    return _parse_path(text)


def _parse_source(text: str) -> dict[str, object]:
    """Convert a typed password source to its TOML table; `keyring:hsm/app` gives `{"keyring": ["hsm", "app"]}`.

    Text in no known form is refused, because it may be the password itself.
    """
    kind, _, location = text.partition(":")
    service, _, user = location.partition("/")
    if text == SourceKind.PROMPT:
        return {kind: True}
    if location and kind in (SourceKind.SECRETS_MANAGER, SourceKind.PARAMETER):
        return {kind: location}
    if location and kind == SourceKind.FILE:
        return {kind: _parse_path(location)}
    if location and kind == SourceKind.COMMAND:
        return {kind: _parse_command(location)}
    if location and text.startswith(EXACT_PREFIX):
        return {"command": _parse_command(location), "exact": True}
    if service and user and kind == SourceKind.KEYRING:
        return {kind: [service, user]}
    if location.isdecimal() and kind == SourceKind.FD:
        return {kind: _parse_whole_number(location)}
    if kind == "env":
        raise ValueError("an environment variable is read by a command", "write 'command:printenv NAME'")
    raise ValueError("it takes the place of a password, never the password", f"write {SOURCE_FORMS}")


_READERS: Mapping[SettingType, Callable[[str], object]] = {
    SettingType.TEXT: str,
    SettingType.ACCOUNT_ID: str,
    SettingType.STATE_URL: str,
    SettingType.CONTEXT_KIND: str,
    SettingType.CLI_MODE: str,
    SettingType.TEXTS: _parse_list,
    SettingType.COMMAND: _parse_command,
    SettingType.FLAG: _parse_flag,
    SettingType.PORT: _parse_whole_number,
    SettingType.SLOT: _parse_whole_number,
    SettingType.HSM_COUNT: _parse_whole_number,
    SettingType.PRICE: _parse_price,
    SettingType.DATE: _parse_date,
    SettingType.PATH: _parse_path,
    SettingType.LIBRARY: _parse_path,
    SettingType.PATHS: lambda text: [_parse_path(word) for word in _parse_list(text)],
    SettingType.SOURCE: _parse_source,
    SettingType.KEY_PLACE: _parse_key_location,
}
"""The parser for each type of setting. Each raises ValueError with two arguments: the reason and the fix."""
