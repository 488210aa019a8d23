"""Finds the line numbers of keys in the configuration file, for errors and for `config check`.

`tomllib` keeps no positions, so the text is scanned line by line for table headers and assignments.
"""

import re
from collections import Counter
from collections.abc import Mapping

_TABLE = re.compile(r"\s*(\[\[?)\s*([^\]#]+?)\s*\]")
_KEY = re.compile(r"""\s*([\w-]+|"[^"]*"|'[^']*')\s*=""")
_PART = re.compile(r"""[\w-]+|"[^"]*"|'[^']*'""")


def key_lines(text: str) -> Mapping[str, int]:
    """Return the line number of each table and key by its full name, like `context.prod.clients[0].host`."""
    lines: dict[str, int] = {}
    array_lengths: Counter[str] = Counter()
    table = ""
    for number, line in enumerate(text.split("\n"), 1):
        header = _TABLE.match(line)
        key = _KEY.match(line)
        if header:
            table = ".".join(part.strip("\"'") for part in _PART.findall(header[2]))
            if header[1] == "[[":
                array_lengths[table] += 1
                lines.setdefault(table, number)
                table = f"{table}[{array_lengths[table] - 1}]"
            lines.setdefault(table, number)
        elif key:
            name = key[1].strip("\"'")
            lines.setdefault(f"{table}.{name}" if table else name, number)
    return lines


def line_of(name: str, lines: Mapping[str, int]) -> int | None:
    """Return the line of a key, or that of the enclosing table or list if the key has no line of its own."""
    while name and name not in lines:
        name = name[: max(name.rfind("."), name.rfind("["), 0)]
    return lines.get(name)
