"""Adds settings or a context to the configuration file, and leaves all else in it as it is."""

from __future__ import annotations

import json
import re
import stat
import tomllib
from collections.abc import Mapping
from datetime import date
from pathlib import Path
from typing import Any

from hsmctl.base.errors import Conflict, explained
from hsmctl.base.private_files import private_folder, write_atomically
from hsmctl.base.settings.hints import toml_key
from hsmctl.base.text_file import encoding_of


def add_settings(path: Path, name: str, settings: Mapping[str, Any]) -> None:
    """Add settings that a context of the file lacks.

    Raises:
        Conflict: the file is written in a way that cannot be edited automatically, or has one of them by now.
    """
    text = _text(path)
    expected = tomllib.loads(text)
    expected.setdefault("context", {}).setdefault(name, {}).update(settings)
    head = re.compile(rf"^[ \t]*\[context\.{re.escape(toml_key(name))}\][^\n]*(\n|\Z)", re.MULTILINE)
    changed = head.sub(lambda line: line[0].removesuffix("\n") + "\n" + _lines(settings, text), text, count=1)
    _save(path, changed, expected)


def add_context(path: Path, name: str, settings: Mapping[str, Any], *, like: str) -> None:
    """Add a context with the settings of the context `like`, if there is one, and with these on top.

    Raises:
        Conflict: the file is written in a way that cannot be edited automatically, or has such a context.
    """
    text = _text(path)
    expected = tomllib.loads(text)
    contexts = expected.setdefault("context", {})
    contexts[name] = {**contexts.get(like, {}), **settings}
    end = _line_end(text)
    _save(path, f"{text}{end}[context.{toml_key(name)}]{end}{_lines(contexts[name], text)}", expected)


def add_client(path: Path, name: str, entry: Mapping[str, Any]) -> None:
    """Add a client host after those that a context of the file has.

    Raises:
        Conflict: the file is written in a way that cannot be edited automatically, or has no such context.
    """
    text = _text(path)
    expected = tomllib.loads(text)
    if name not in expected.get("context", {}):
        raise Conflict(str(path), f"it has no context {name}", "hsmctl config init")
    clients = expected["context"][name].setdefault("clients", [])
    end = _line_end(text)
    changed = f"{text}{end}[[context.{toml_key(name)}.clients]]{end}{_lines(entry, text)}"
    head = re.search(rf"^[ \t]*\[context\.{re.escape(toml_key(name))}\]", text, re.MULTILINE)
    one_line = f"clients = {_value(clients)}"  # as `add_settings` writes it
    clients.append(dict(entry))
    if head and one_line in text[head.end() :].partition("\n[")[0]:
        changed = text[: head.end()] + text[head.end() :].replace(one_line, f"clients = {_value(clients)}", 1)
    _save(path, changed, expected)


def add_cluster_table(path: Path, name: str, cluster: str, settings: Mapping[str, Any]) -> None:
    """Give a cluster its table in a context of the file.

    Raises:
        Conflict: the file is written in a way that cannot be edited automatically, or has that table by now.
    """
    text = _text(path)
    expected = tomllib.loads(text)
    expected.setdefault("context", {}).setdefault(name, {}).setdefault("cluster", {})[cluster] = dict(settings)
    end = _line_end(text)
    _save(
        path,
        f"{text}{end}[context.{toml_key(name)}.cluster.{toml_key(cluster)}]{end}{_lines(settings, text)}",
        expected,
    )


def _lines(settings: Mapping[str, Any], text: str) -> str:
    return "".join(f"{toml_key(key)} = {_value(value)}{_line_end(text)}" for key, value in settings.items())


def _line_end(text: str) -> str:
    return "\r\n" if "\r\n" in text else "\n"


def _value(value: object) -> str:
    """A value as TOML on one line."""
    if isinstance(value, dict):
        return "{ " + ", ".join(f"{toml_key(key)} = {_value(inner)}" for key, inner in value.items()) + " }"
    if isinstance(value, list):
        return "[" + ", ".join(map(_value, value)) + "]"
    if isinstance(value, date):
        return value.isoformat()
    return json.dumps(value, ensure_ascii=False)


def _text(path: Path) -> str:
    if not path.exists():
        return ""
    with explained(path, "read"):
        data = path.read_bytes()
    mark, encoding = encoding_of(data)
    return data[len(mark) :].decode(encoding)


def _save(path: Path, text: str, expected: Mapping[str, Any]) -> None:
    """Write the text in the file's encoding, if it means what is expected."""
    try:
        is_right = tomllib.loads(text) == expected
    except tomllib.TOMLDecodeError:
        is_right = False
    file = path.resolve()
    if not is_right or (file.exists() and not file.is_file()):
        raise Conflict(str(path), "it cannot be edited automatically", "go on without saving, and edit the file")
    with explained(path, "written"):
        if file.exists():
            mark, encoding = encoding_of(file.read_bytes())
            write_atomically(file, mark + text.encode(encoding), stat.S_IMODE(file.stat().st_mode))
        else:
            private_folder(file.parent)
            write_atomically(file, text.encode(), 0o600)
