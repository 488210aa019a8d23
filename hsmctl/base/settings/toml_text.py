"""Changes values in a TOML text and leaves every other line as it is, for `editor.py`.

The text is split into *statements*: a table header, a key with its value, or a blank or comment line. tomlkit reads and
changes one statement at a time. On a whole document it would drop the comments of what it deletes, and put a new key
below the comment that belongs to the next section.
"""

import re
import tomllib
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import Any

import tomlkit
from tomlkit.items import AoT, Array, Item, Table

type KeyPath = tuple[str | int, ...]
"""The keys from the top of a document to a value; a number is a position in a list."""

_LINE = re.compile(r"[^\r\n]*(?:\r\n|\r|\n)|[^\r\n]+")
_LINE_END = re.compile(r"\r\n|\r|\n")
_STRING_OR_COMMENT = re.compile(
    r'"""(?:\\.|[^\\])*?"{3,5}' r"|'''.*?'{3,5}" r'|"(?:\\.|[^"\\])*"' r"|'[^']*'" r"|(#[^\r\n]*)", re.DOTALL
)


@dataclass(frozen=True, slots=True)
class _Statement:
    """A header, a key with its value, or a line with at most a comment."""

    text: str
    section: KeyPath
    """The path of the table that the statement is in; for a header, that of the table it opens."""
    key: tuple[str, ...] = ()
    """The parts of the dotted key that it assigns; empty for a header, a comment or a blank line."""
    is_header: bool = False

    @property
    def path(self) -> KeyPath:
        return (*self.section, *self.key)

    @property
    def is_content(self) -> bool:
        return self.is_header or bool(self.key)

    @property
    def indent(self) -> str:
        return self.text[: len(self.text) - len(self.text.lstrip(" \t"))]


class TomlText:
    """A valid TOML text that is being changed."""

    def __init__(self, text: str) -> None:
        self.text = text
        self._line_end = _first_line_end(text) or "\n"

    def document(self) -> dict[str, Any]:
        """Parse the text with the changes so far."""
        return tomllib.loads(_with_line_ends(self.text, "\n"))

    def put(self, path: KeyPath, value: object) -> None:
        """Set a value. A new key goes after the others of the nearest table above it.

        If a statement assigns the value, or an inline table or list that contains it, that statement is changed.
        Otherwise any headers and dotted keys at or below `path` are removed first.

        The new statement then goes into the deepest enclosing table that the text defines, as a dotted key if need be:
        below `[context.prod]`, the path `context.prod.passwords.ann` becomes `passwords.ann = …`. If the next table on
        the path exists only as part of a deeper header, it gets a header of its own instead. With no related statement
        at all, the key goes to the top of the file.
        """
        statements = self._statements()
        if (index := _find_assignment(statements, path)) is not None:
            self._change_within(statements, index, path, value)
            return
        if any(_is_within(statement.path, path) for statement in statements):
            self.remove(path)
            statements = self._statements()
        # `path[:depth]` is the deepest enclosing table that the text defines.
        depth = max((_defined_depth(statement, path[:-1]) for statement in statements), default=0)
        has_header_below = any(_is_within(statement.section, path[: depth + 1]) for statement in statements)
        if has_header_below:  # a dotted key cannot extend a table that a header has made
            self.add_section(path[:-1], {str(path[-1]): value})
            return
        # The statements that define that table itself: its header and its keys, but nothing below a deeper header.
        neighbours = [
            index
            for index, statement in enumerate(statements)
            if statement.is_content and _defined_depth(statement, path[:-1]) == depth >= len(statement.section)
        ]
        if not neighbours:
            self._insert(statements, _end_of_title(statements), [_assignment(path, value)])
            return
        last = statements[neighbours[-1]]
        self._insert(statements, neighbours[-1] + 1, [last.indent + _assignment(path[len(last.section) :], value)])

    def add_section(self, path: KeyPath, values: Mapping[str, object]) -> None:
        """Add a table, or the next one of a list, after the sections that are most closely related to it."""
        statements = self._statements()
        if (index := _find_assignment(statements, path)) is not None:
            self._change_within(statements, index, path, values)
            return
        name = tomlkit.key([part for part in path if isinstance(part, str)]).as_string()
        header = f"[[{name}]]" if isinstance(path[-1], int) else f"[{name}]"
        lines = [header, *(_assignment((key,), value) for key, value in values.items())]
        index = _end_of_relatives(statements, path)
        if index and statements[index - 1].text.strip():
            lines.insert(0, "")
        if index < len(statements):
            lines.append("")
        self._insert(statements, index, lines)

    def remove(self, path: KeyPath) -> None:
        """Remove a value or a table; its comments stay."""
        statements = self._statements()
        index = _find_assignment(statements, path)
        if index is not None and statements[index].path != path:
            self._change_within(statements, index, path, None)
            return
        texts = []
        for statement in statements:
            if statement.is_content and _is_within(statement.path, path):
                texts += [f"{statement.indent}{comment}{self._line_end}" for comment in comments(statement.text)]
            else:
                texts.append(statement.text)
        self.text = "".join(texts)

    def rename(self, path: KeyPath, name: str) -> bool:
        """Change the last key of a table's path to `name`, by rewriting its headers in place.

        Returns False and changes nothing if a dotted key or an inline table also defines the table.
        """
        statements = self._statements()
        if any(
            _is_within(statement.path, path) and not _is_within(statement.section, path) for statement in statements
        ):
            return False
        if _find_assignment(statements, path) is not None:
            return False
        texts = []
        for statement in statements:
            text = statement.text
            if statement.is_header and _is_within(statement.section, path):
                keys = (*path[:-1], name, *statement.section[len(path) :])
                header = f"[{tomlkit.key([str(key) for key in keys]).as_string()}]"
                text = statement.indent + "  ".join([header, *comments(text)]) + _first_line_end(text)
            texts.append(text)
        self.text = "".join(texts)
        return True

    def _change_within(self, statements: Sequence[_Statement], index: int, path: KeyPath, value: object) -> None:
        """Set a part of the value of one statement, or all of it; None removes the part.

        Comments that the change would drop, such as that of a deleted list element, are moved above the statement.
        """
        statement = statements[index]
        document = tomlkit.parse(_with_line_ends(statement.text, "\n"))
        _change_item(document, path[len(statement.section) :], value)
        changed = document.as_string()
        displaced = Counter(comments(statement.text)) - Counter(comments(changed))
        changed = "".join(f"{statement.indent}{comment}\n" for comment in displaced.elements()) + changed
        texts = [other.text for other in statements]
        texts[index] = _with_line_ends(changed, _first_line_end(statement.text) or self._line_end)
        self.text = "".join(texts)

    def _insert(self, statements: Sequence[_Statement], index: int, lines: Sequence[str]) -> None:
        before = "".join(statement.text for statement in statements[:index])
        after = self.text[len(before) :]
        if before and not before.endswith(("\n", "\r")):
            before += self._line_end
        self.text = before + "".join(line + self._line_end for line in lines) + after

    def _statements(self) -> list[_Statement]:
        statements = []
        section: KeyPath = ()
        lengths: Counter[KeyPath] = Counter()
        for text in _statement_texts(self.text):
            keys, is_list = _parse_keys(text)
            if text.lstrip().startswith("["):
                section = _header_path(keys, lengths, is_list=is_list)
                statements.append(_Statement(text, section, is_header=True))
            else:
                statements.append(_Statement(text, section, keys))
        return statements


def comments(text: str) -> list[str]:
    """The comments of a TOML text, each with its `#`."""
    return [comment for comment in _STRING_OR_COMMENT.findall(text) if comment]


def _statement_texts(text: str) -> Iterator[str]:
    """Split a text into statements. Each ends with the first line after which it can be parsed.

    A value of several lines can end only in a line with a closing bracket or triple quotes, so no parse is tried after
    its other lines.
    """
    statement = ""
    for line in _LINE.findall(text):
        may_end = not statement or any(mark in line for mark in ("]", "}", '"""', "'''"))
        statement += line
        if may_end and _is_toml(statement):
            yield statement
            statement = ""


def _is_toml(text: str) -> bool:
    try:
        tomllib.loads(_with_line_ends(text, "\n"))
    except tomllib.TOMLDecodeError:
        return False
    return True


@lru_cache(maxsize=4096)
def _parse_keys(statement: str) -> tuple[tuple[str, ...], bool]:
    """Return the parts of a statement's dotted key or header, and whether it is a `[[header]]`."""
    keys = []
    item: Any = tomlkit.parse(_with_line_ends(statement, "\n"))
    while isinstance(item, tomlkit.TOMLDocument | Table) and item:
        (key,) = item
        keys.append(key)
        item = item[key]
    return tuple(keys), isinstance(item, AoT)


def _header_path(keys: Sequence[str], lengths: Counter[KeyPath], *, is_list: bool) -> KeyPath:
    """Return the path of a header, with the index of the latest table after each array of tables.

    Args:
        lengths: The number of tables so far in each array. It is updated here.
        is_list: Whether this is a `[[header]]`, which adds a table to its array.
    """
    path: KeyPath = ()
    for depth, key in enumerate(keys, 1):
        path = (*path, key)
        if is_list and depth == len(keys):
            lengths[path] += 1
        if path in lengths:
            path = (*path, lengths[path] - 1)
    return path


def _is_within(path: KeyPath, outer: KeyPath) -> bool:
    return path[: len(outer)] == outer


def _shared_depth(path: KeyPath, other: KeyPath) -> int:
    """Return the length of the common prefix of two paths."""
    return max(depth for depth in range(len(other) + 1) if _is_within(path, other[:depth]))


def _find_assignment(statements: Sequence[_Statement], path: KeyPath) -> int | None:
    """Return the index of the statement whose value is or contains the value at `path`, or None."""
    for index, statement in enumerate(statements):
        if statement.key and _is_within(path, statement.path):
            return index
    return None


def _defined_depth(statement: _Statement, table: KeyPath) -> int:
    """Return how many leading keys of the path `table` the statement defines, by header or dotted key.

    For the table `context.prod.passwords`, the header `[context.prod]` gives 2, and `passwords.ann = …` below it gives
    3. A statement gives 0 if its section does not enclose the table, as with `[context.test]`, because no key of the
    table can be written there.
    """
    if not _is_within(table, statement.section):
        return 0
    return _shared_depth(statement.path, table)


def _end_of_title(statements: Sequence[_Statement]) -> int:
    """Return the index after the comments at the top of the file; 0 if they belong to a header."""
    for index, statement in enumerate(statements):
        if statement.is_header:
            return 0
        if not statement.text.strip():
            return index
    return len(statements)


def _end_of_relatives(statements: Sequence[_Statement], path: KeyPath) -> int:
    """Return the index after the last section that shares the longest prefix with `path`.

    Comments directly above the next header belong to that header.
    """
    if not statements:
        return 0
    _, last = max((_shared_depth(statement.path, path), index) for index, statement in enumerate(statements))
    for index in range(last + 1, len(statements)):
        if statements[index].is_header:
            while statements[index - 1].text.lstrip().startswith("#"):
                index -= 1
            return index
    return len(statements)


def _change_item(container: Any, path: KeyPath, value: object) -> None:  # noqa: ANN401 - any item of tomlkit
    """Set the value at `path` in a tomlkit container, creating what is missing. None deletes it."""
    key, *rest = path
    exists = key < len(container) if isinstance(key, int) else key in container
    if rest and exists:
        _change_item(container[key], tuple(rest), value)
    elif rest:
        # The parent is missing: wrap the value in its table or list, and set that one level higher.
        _change_item(container, path[:-1], [value] if isinstance(path[-1], int) else {path[-1]: value})
    elif value is None:
        del container[key]
    elif isinstance(key, int) and not exists:
        container.append(_item(value))
    elif exists and isinstance(container[key], Array) and isinstance(value, list):
        _change_list(container[key], value)
    else:
        container[key] = _item(value)


def _change_list(array: Array, elements: list[object]) -> None:
    """Change an array to hold `elements`. Those that stay keep their lines and comments.

    First the unwanted and surplus items are deleted. Then items are dropped from the end until the rest is a prefix of
    `elements`, and the missing ones are appended.
    """
    for index in reversed(range(len(array))):
        if index >= len(elements) or array[index] not in elements:
            del array[index]
    while array.unwrap() != elements[: len(array)]:
        del array[len(array) - 1]
    for element in elements[len(array) :]:
        array.append(_item(element))


def _item(value: object) -> Item:
    return tomlkit.value(_format_inline(value))


def _assignment(key: KeyPath, value: object) -> str:
    return f"{tomlkit.key([str(part) for part in key]).as_string()} = {_format_inline(value)}"


def _format_inline(value: Any) -> str:  # noqa: ANN401 - any value of TOML
    """Format a value as TOML on one line, spaced as the manual writes it."""
    if isinstance(value, Mapping):
        return "{ " + ", ".join(_assignment((key,), inner) for key, inner in value.items()) + " }"
    if isinstance(value, list):
        return "[" + ", ".join(map(_format_inline, value)) + "]"
    return str(tomlkit.item(value).as_string())


def _first_line_end(text: str) -> str:
    return next(iter(_LINE_END.findall(text)), "")


def _with_line_ends(text: str, line_end: str) -> str:
    return _LINE_END.sub(line_end, text)
