"""Finds the lines of keys in a configuration file, for errors and for `config check`."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping

_TABLE = re.compile(r"\s*(\[\[?)\s*([^\]#]+?)\s*\]")
_KEY = re.compile(r"""\s*([\w-]+|"[^"]*"|'[^']*')\s*=""")
_PART = re.compile(r"""[\w-]+|"[^"]*"|'[^']*'""")


def key_lines(text: str) -> Mapping[str, int]:
    """The line of each table and key by the name that errors use, such as `context.prod.clients[0].host`."""
    found: dict[str, int] = {}
    elements: Counter[str] = Counter()
    table = ""
    for number, line in enumerate(text.split("\n"), 1):
        header = _TABLE.match(line)
        key = _KEY.match(line)
        if header:
            table = ".".join(part.strip("\"'") for part in _PART.findall(header[2]))
            if header[1] == "[[":
                elements[table] += 1
                found.setdefault(table, number)
                table = f"{table}[{elements[table] - 1}]"
            found.setdefault(table, number)
        elif key:
            name = key[1].strip("\"'")
            found.setdefault(f"{table}.{name}" if table else name, number)
    return found


def line_of(name: str, lines: Mapping[str, int]) -> int | None:
    """The line of a key; that of the table or list around it if the key has no line of its own."""
    while name and name not in lines:
        name = name[: max(name.rfind("."), name.rfind("["), 0)]
    return lines.get(name)
