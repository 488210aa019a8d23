"""Lays out Markdown for a terminal: lines end between words, tables fit the width, and commands are never wrapped."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

from markdown_it import MarkdownIt
from markdown_it.tree import SyntaxTreeNode
from wcwidth import ljust, width, wrap

_STYLES = {"heading": "1", "strong": "1", "th": "1", "em": "4", "code_inline": "36", "fence": "36"}
"""SGR parameters by the type of a node."""
_GAP = "  "
_NARROWEST = 20
"""A column of sentences is not made narrower than this."""


def rendered(markdown: str, columns: int) -> str:
    """The text for a terminal of this width, with escape sequences for its styles."""
    tree = SyntaxTreeNode(MarkdownIt("commonmark").enable("table").parse(markdown))
    return "\n\n".join("\n".join(lines) for node in tree.children if (lines := list(_block(node, columns)))) + "\n"


def _block(node: SyntaxTreeNode, columns: int) -> Iterator[str]:
    match node.type:
        case "fence" | "code_block":
            for line in node.content.splitlines():
                yield f"    {_styled(line, 'fence') if line.startswith('$ ') else line}".rstrip()
        case "bullet_list" | "ordered_list":
            for item in node.children:
                mark = f"{item.info}. " if node.type == "ordered_list" else "- "
                lines = (line for child in item.children for line in _block(child, columns - len(mark)))
                yield from (f"{' ' * len(mark) if place else mark}{line}" for place, line in enumerate(lines))
        case "blockquote":
            yield from (f"  {line}" for child in node.children for line in _block(child, columns - 2))
        case "table":
            rows = [row for part in node.children for row in part.children]
            yield from _table([[_inline(cell) for cell in row.children] for row in rows], columns)
        case _:
            yield from _wrapped(_inline(node), columns)


def _inline(node: SyntaxTreeNode) -> str:
    text = "".join(map(_inline, node.children))
    match node.type:
        case "softbreak" | "hardbreak":
            return " "
        case "image":
            return ""
        case "link":
            target = str(node.attrs["href"])
            page = re.fullmatch(r"([\w-]+)\.md(#.*)?", target)
            return f"{text} ({f'hsmctl help {page[1]}' if page else target})" if target[:1] != "#" else text
        case "text" | "code_inline" | "html_inline" | "html_block":
            text = node.content
    return _styled(text, node.type)


def _styled(text: str, kind: str) -> str:
    """Each word gets its own escape sequences, because a line may end after it."""
    return re.sub(r"\S+", f"\x1b[{_STYLES[kind]}m\\g<0>\x1b[0m", text) if kind in _STYLES else text


def _wrapped(text: str, columns: int) -> list[str]:
    return wrap(text, max(1, columns), break_long_words=False, break_on_hyphens=False)


def _table(rows: Sequence[Sequence[str]], columns: int) -> Iterator[str]:
    """Columns with wrapped cells; if they do not fit, each row as a paragraph."""
    cells = list(zip(*rows, strict=True))
    widths = [max(map(width, column)) for column in cells]
    words = [max((width(word) for cell in column for word in cell.split()), default=0) for column in cells]
    least = [max(word, min(whole, _NARROWEST)) for word, whole in zip(words, widths, strict=True)]
    room = columns - len(_GAP) * (len(cells) - 1)
    if sum(least) > room:
        yield from _paragraphs(rows, columns)
        return
    while sum(widths) > room:
        widths[max((at for at, each in enumerate(widths) if each > least[at]), key=widths.__getitem__)] -= 1
    for number, row in enumerate(rows):
        parts = [_wrapped(cell, each) for cell, each in zip(row, widths, strict=True)]
        for line in range(max(map(len, parts))):
            texts = ("".join(part[line : line + 1]) for part in parts)
            yield _GAP.join(map(ljust, texts, widths)).rstrip()
        if number == 0:
            yield _GAP.join("-" * each for each in widths)


def _paragraphs(rows: Sequence[Sequence[str]], columns: int) -> Iterator[str]:
    for first, *others in rows[1:]:
        yield from _wrapped(first, columns)
        for title, cell in zip(rows[0][1:], others, strict=True):
            if cell:
                yield from (f"    {line}" for line in _wrapped(f"{title}: {cell}" if title else cell, columns - 4))
