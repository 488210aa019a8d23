"""Lays out Markdown for a terminal: lines end between words, tables fit the width, and commands are never wrapped."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

from markdown_it import MarkdownIt
from markdown_it.tree import SyntaxTreeNode
from wcwidth import ljust, width

from hsmctl.base.manual_pages import SECTIONS

_STYLES = {"heading": "1", "strong": "1", "th": "1", "em": "4", "code_inline": "36", "fence": "36"}
"""SGR parameters by the type of a node."""
_GAP = "  "
_NARROWEST = 20
"""A column of sentences is not made narrower than this."""


def rendered(markdown: str, columns: int) -> str:
    """The text for a terminal of this width, with escape sequences for its styles."""
    tree = SyntaxTreeNode(MarkdownIt("commonmark").enable("table").parse(markdown))
    blocks = [list(_block(node, columns)) for node in tree.children]
    return "\n\n".join("\n".join(lines) for lines in blocks if lines) + "\n"


def _block(node: SyntaxTreeNode, columns: int) -> Iterator[str]:
    match node.type:
        case "fence" | "code_block":
            for line in node.content.splitlines():
                if line.startswith("$ "):
                    line = _styled(line, "fence")
                yield f"    {line}".rstrip()
        case "bullet_list":
            for list_item in node.children:
                yield from _list_item(list_item, "- ", columns)
        case "ordered_list":
            for list_item in node.children:
                yield from _list_item(list_item, f"{list_item.info}. ", columns)
        case "blockquote":
            yield from (f"  {line}" for child in node.children for line in _block(child, columns - 2))
        case "table":
            rows = [row for part in node.children for row in part.children]
            yield from _table([[_inline(cell) for cell in row.children] for row in rows], columns)
        case _:
            yield from _wrapped(_inline(node), columns)


def _list_item(node: SyntaxTreeNode, mark: str, columns: int) -> Iterator[str]:
    """The first line begins with the mark; the others are indented as far."""
    prefix = mark
    for child in node.children:
        for line in _block(child, columns - len(mark)):
            yield prefix + line
            prefix = " " * len(mark)


def _inline(node: SyntaxTreeNode) -> str:
    text = "".join(map(_inline, node.children))
    match node.type:
        case "softbreak" | "hardbreak":
            return " "
        case "image":
            return ""
        case "link":
            return _link(text, str(node.attrs["href"]))
        case "text" | "code_inline" | "html_inline" | "html_block":
            text = node.content
    return _styled(text, node.type)


def _link(text: str, target: str) -> str:
    """The text and where it leads; a page or named section of the manual as the command that shows it."""
    if target.startswith("#"):
        return text
    for name, section in SECTIONS.items():
        if target == section.link:
            return f"{text} (hsmctl help {name})"
    page = re.fullmatch(r"([\w-]+)\.md(#.*)?", target)
    if page:
        return f"{text} (hsmctl help {page[1]})"
    return f"{text} ({target})"


def _styled(text: str, kind: str) -> str:
    """Each word gets its own escape sequences, because a line may end after it."""
    if kind in _STYLES:
        return re.sub(r"\S+", f"\x1b[{_STYLES[kind]}m\\g<0>\x1b[0m", text)
    return text


def _wrapped(text: str, columns: int) -> list[str]:
    """Lines end only at spaces, so that a URL or a path can be copied; `wcwidth.wrap` also ends them at slashes."""
    lines: list[str] = []
    for word in text.split():
        if lines and width(f"{lines[-1]} {word}") <= columns:
            lines[-1] += f" {word}"
        else:
            lines.append(word)
    return lines


def _table(rows: Sequence[Sequence[str]], columns: int) -> Iterator[str]:
    """Columns with wrapped cells; if they do not fit, each row as a paragraph."""
    cells = list(zip(*rows, strict=True))
    widths = [max(map(width, column)) for column in cells]
    longest_words = [max((width(word) for cell in column for word in cell.split()), default=0) for column in cells]
    minimum_widths = [
        max(longest_word, min(full_width, _NARROWEST))
        for longest_word, full_width in zip(longest_words, widths, strict=True)
    ]
    room = columns - len(_GAP) * (len(cells) - 1)
    if sum(minimum_widths) > room:
        yield from _paragraphs(rows, columns)
        return
    while sum(widths) > room:
        shrinkable = [index for index, minimum in enumerate(minimum_widths) if widths[index] > minimum]
        widths[max(shrinkable, key=widths.__getitem__)] -= 1
    for number, row in enumerate(rows):
        lines_by_cell = [_wrapped(cell, column_width) for cell, column_width in zip(row, widths, strict=True)]
        for line in range(max(map(len, lines_by_cell))):
            texts = ("".join(cell_lines[line : line + 1]) for cell_lines in lines_by_cell)
            yield _GAP.join(map(ljust, texts, widths)).rstrip()
        if number == 0:
            yield _GAP.join("-" * column_width for column_width in widths)


def _paragraphs(rows: Sequence[Sequence[str]], columns: int) -> Iterator[str]:
    for first, *others in rows[1:]:
        yield from _wrapped(first, columns)
        for title, cell in zip(rows[0][1:], others, strict=True):
            if not cell:
                continue
            if title:
                cell = f"{title}: {cell}"
            yield from (f"    {line}" for line in _wrapped(cell, columns - 4))
