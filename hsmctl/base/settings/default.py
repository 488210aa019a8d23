"""Writes the first context into a new configuration file, and sets the default context in one that exists."""

from __future__ import annotations

import json
import re
import stat
import tomllib
from pathlib import Path

from hsmctl.base.errors import Conflict, UsageError, explained
from hsmctl.base.private_files import atomic_writer, private_folder, write_atomically
from hsmctl.base.settings import Context
from hsmctl.base.settings.loader import LAB, read
from hsmctl.base.settings.values import nearest
from hsmctl.base.text_file import encoding_of
from hsmctl.base.text_format import shell_word

_TABLE = re.compile(r"^[ \t]*\[", re.MULTILINE)
_VALUE = r"""("[^"\n]*"|'[^'\n]*')"""
_SET = re.compile(rf"^default_context[ \t]*=[ \t]*{_VALUE}", re.MULTILINE)
_COMMENTED = re.compile(rf"^#[ \t]*default_context[ \t]*=[ \t]*{_VALUE}", re.MULTILINE)


def save_first_context(path: Path, context: Context, examples: str = "") -> None:
    """Create the configuration file, with the profile, region, account and access of its default context.

    Raises:
        UsageError: a context cannot have this name.
        Conflict: the file exists.
        HsmctlError: it cannot be written.
    """
    check_context_name(context.name)
    values = {key: getattr(context, key) for key in ("profile", "region", "account_id", "read_only")}
    lines = (
        "# The contexts of hsmctl. `hsmctl help configuration` lists all settings.",
        f'default_context = "{context.name}"',
        "",
        f"[context.{context.name}]",
        *(f"{key} = {json.dumps(value, ensure_ascii=False)}" for key, value in values.items() if value is not None),
        examples,
    )
    with explained(path, "written"):
        private_folder(path.parent)
        try:
            with atomic_writer(path, 0o600, replaces=False) as file:
                file.write("\n".join(lines).encode())
        except FileExistsError as error:
            raise Conflict(f"{path} exists", "a configuration is never overwritten", "hsmctl config check") from error


def check_context_name(name: str) -> None:
    """Raise UsageError unless a new context can have this name."""
    if name == LAB:
        raise UsageError("The name lab is reserved for the lab", "", "choose another name")
    if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9_-]{0,63}", name):
        raise UsageError("A context's name has letters, digits, - and _", "", "choose a name such as prod")


def set_default_context(path: Path, name: str) -> None:
    """Make a context the default one.

    Raises:
        UsageError: the file has no such context, or it is the lab, which is never implicit.
        Conflict: the file is written in a way that cannot be edited automatically.
    """
    if name == LAB:
        raise UsageError("the lab cannot be the default context", "it is never implicit", "export HSMCTL_CONTEXT=lab")
    known = read(path)
    if name not in known:
        hint = nearest(name, known) or "hsmctl config check"
        raise UsageError(f"no context {name}", f"contexts in {path}: {', '.join(known) or 'none'}", hint)
    file = path.resolve()
    if not file.is_file():
        raise Conflict(str(path), "it is not a file that can be changed", f"export HSMCTL_CONTEXT={shell_word(name)}")
    data = file.read_bytes()
    mark, encoding = encoding_of(data)
    text = data[len(mark) :].decode(encoding)
    changed = _with_default(text, f"default_context = {json.dumps(name, ensure_ascii=False)}")
    if _parsed(changed) != {**(_parsed(text) or {}), "default_context": name}:
        raise Conflict(str(path), "it cannot be edited automatically", f'write default_context = "{name}" at its top')
    write_atomically(file, mark + changed.encode(encoding), stat.S_IMODE(file.stat().st_mode))


def _with_default(text: str, line: str) -> str:
    """The text with this line in place of the old one, or of one that is commented out, or else as the first line."""
    table = _TABLE.search(text)
    end = table.start() if table else len(text)
    for pattern in (_SET, _COMMENTED):
        found = pattern.search(text, 0, end)
        if found:
            return text[: found.start()] + line + text[found.end() :]
    end_of_line = "\r\n" if "\r\n" in text else "\n"
    return f"{line}{end_of_line}{text}"


def _parsed(text: str) -> dict[str, object] | None:
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError:
        return None
