"""Formats the Markdown of the manual for a terminal, for `hsmctl help`.

markdown-it parses the text, and this module lays out its syntax tree. Lines break only between words, tables are fitted
to the width, and code blocks are never wrapped, so that commands can be copied.
"""

import re
from collections.abc import Iterator, Sequence

from markdown_it import MarkdownIt
from markdown_it.tree import SyntaxTreeNode
from wcwidth import ljust, width

from hsmctl.base.manual_pages import SECTIONS

_STYLES = {"heading": "1", "strong": "1", "th": "1", "em": "4", "code_inline": "36", "fence": "36"}
"""The ANSI style (SGR parameter) for each type of node."""
_GAP = "  "
_NARROWEST = 20
"""A table column is not shrunk below this width."""


def render_markdown(markdown: str, columns: int) -> str:
    """Return the text laid out for a terminal of this width, with ANSI escape sequences for its styles."""
    tree = SyntaxTreeNode(MarkdownIt("commonmark").enable("table").parse(markdown))
    blocks = [list(_block_lines(node, columns)) for node in tree.children]
    return "\n\n".join("\n".join(lines) for lines in blocks if lines) + "\n"


def _block_lines(node: SyntaxTreeNode, columns: int) -> Iterator[str]:
    match node.type:
        case "fence" | "code_block":
            for line in node.content.splitlines():
                if line.startswith("$ "):
                    line = _apply_style(line, "fence")
                yield f"    {line}".rstrip()
        case "bullet_list":
            for list_item in node.children:
                yield from _list_item_lines(list_item, "- ", columns)
        case "ordered_list":
            for list_item in node.children:
                yield from _list_item_lines(list_item, f"{list_item.info}. ", columns)
        case "blockquote":
            yield from (f"  {line}" for child in node.children for line in _block_lines(child, columns - 2))
        case "table":
            rows = [row for part in node.children for row in part.children]
            yield from _table_lines([[_inline_text(cell) for cell in row.children] for row in rows], columns)
        case _:
            yield from _wrap(_inline_text(node), columns)


def _list_item_lines(node: SyntaxTreeNode, mark: str, columns: int) -> Iterator[str]:
    """Yield the lines of a list item: the first begins with the bullet or number, the others are indented."""
    prefix = mark
    for child in node.children:
        for line in _block_lines(child, columns - len(mark)):
            yield prefix + line
            prefix = " " * len(mark)


def _inline_text(node: SyntaxTreeNode) -> str:
    text = "".join(map(_inline_text, node.children))
    match node.type:
        case "softbreak" | "hardbreak":
            return " "
        case "image":
            return ""
        case "link":
            return _link_text(text, str(node.attrs["href"]))
        case "text" | "code_inline" | "html_inline" | "html_block":
            text = node.content
    return _apply_style(text, node.type)


def _link_text(text: str, target: str) -> str:
    """Return a link's text and its target; for a target in the manual, the `hsmctl help` command."""
    if target.startswith("#"):
        return text
    for name, section in SECTIONS.items():
        if target == section.link:
            return f"{text} (hsmctl help {name})"
    page = re.fullmatch(r"([\w-]+)\.md(#.*)?", target)
    if page:
        return f"{text} (hsmctl help {page[1]})"
    return f"{text} ({target})"


def _apply_style(text: str, kind: str) -> str:
    """Apply the style of a node type to each word separately, because a line may break after any word."""
    if kind in _STYLES:
        return re.sub(r"\S+", f"\x1b[{_STYLES[kind]}m\\g<0>\x1b[0m", text)
    return text


def _wrap(text: str, columns: int) -> list[str]:
    """Break a text into lines, only at spaces, so that a URL or a path can be copied.

    `wcwidth.wrap` would also break at slashes.
    """
    lines: list[str] = []
    for word in text.split():
        if lines and width(f"{lines[-1]} {word}") <= columns:
            lines[-1] += f" {word}"
        else:
            lines.append(word)
    return lines


def _table_lines(rows: Sequence[Sequence[str]], columns: int) -> Iterator[str]:
    """Yield a table with wrapped cells; if its columns cannot fit, yield each row as a paragraph."""
    cells = list(zip(*rows, strict=True))
    widths = [max(map(width, column)) for column in cells]
    longest_words = [max((width(word) for cell in column for word in cell.split()), default=0) for column in cells]
    minimum_widths = [
        max(longest_word, min(full_width, _NARROWEST))
        for longest_word, full_width in zip(longest_words, widths, strict=True)
    ]
    room = columns - len(_GAP) * (len(cells) - 1)
    if sum(minimum_widths) > room:
        yield from _table_as_paragraphs(rows, columns)
        return
    while sum(widths) > room:
        shrinkable = [index for index, minimum in enumerate(minimum_widths) if widths[index] > minimum]
        widths[max(shrinkable, key=widths.__getitem__)] -= 1
    for number, row in enumerate(rows):
        lines_by_cell = [_wrap(cell, column_width) for cell, column_width in zip(row, widths, strict=True)]
        for line in range(max(map(len, lines_by_cell))):
            texts = ("".join(cell_lines[line : line + 1]) for cell_lines in lines_by_cell)
            yield _GAP.join(map(ljust, texts, widths, strict=True)).rstrip()
        if number == 0:
            yield _GAP.join("-" * column_width for column_width in widths)


def _table_as_paragraphs(rows: Sequence[Sequence[str]], columns: int) -> Iterator[str]:
    """Yield each row's first cell, and below it the other cells after the titles of their columns."""
    for first_cell, *other_cells in rows[1:]:
        yield from _wrap(first_cell, columns)
        for title, cell in zip(rows[0][1:], other_cells, strict=True):
            if not cell:
                continue
            if title:
                cell = f"{title}: {cell}"
            yield from (f"    {line}" for line in _wrap(cell, columns - 4))
