"""The detail pane below or beside a table, and functions that lay out its text."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain, repeat, zip_longest
from textwrap import wrap
from typing import Self

from hsmctl.screens.widgets.column import fit_spans
from hsmctl.screens.widgets.glyph import Span, Spans, TextRole, content, needed_filters
from hsmctl.screens.widgets.span_painter import SpanPainter
from textual.content import Content
from textual.filter import LineFilter
from textual.geometry import Region, Size
from textual.strip import Strip
from textual.widget import Widget

from hsmctl.base.text_format import counted

_PLENTY = 100
"""Number of lines offered to a pane whose height follows its text."""
_TWO = 76
"""Width from which facts are shown in two columns."""


class Detail(Widget):
    """Shows lines made for its size; redrawing it when the cursor moves is cheap.

    A new layout is requested only if the height follows the text and the number of lines has changed.
    """

    def __init__(self, *children: Widget, id: str | None = None, classes: str = "") -> None:
        super().__init__(*children, id=id, classes=classes)
        self._lines: Callable[[Size], Iterable[Spans]] = lambda _: ()
        self._given = 0
        """Number of lines at the last layout."""
        self._shown: tuple[Size, Sequence[Spans]] | None = None
        """The lines shown and the size they were made for; None if they must be made again."""
        self._brush = SpanPainter(self)
        self.top = 0
        """Number of lines scrolled out of sight."""

    def draw(self, lines: Callable[[Size], Iterable[Spans]]) -> None:
        """Show the lines that `lines` makes for the widget's size, now and after each resize."""
        self._lines = lines
        self.update()

    def update(self) -> None:
        """Make the lines again, and redraw those that have changed."""
        height, shown = self.styles.height, self._shown
        if height is not None and height.is_auto and self._needed(self.size.width) != self._given:
            self.refresh(layout=True)
        elif shown is None or shown[0] != self.size:
            self.refresh()
        else:
            made = self._visible(self.size)
            self._shown = self.size, made
            self._redraw(shown[1], made)

    def show(self, lines: Sequence[Spans]) -> None:
        """Show lines that do not depend on the size."""
        self.draw(lambda _: lines)

    def scroll_lines(self, by: int) -> None:
        """Scroll, as far as there are hidden lines."""
        self.top = max(0, self.top + by)
        self.refresh()

    def on_mouse_scroll_down(self) -> None:
        """Scroll down."""
        self.scroll_lines(2)

    def on_mouse_scroll_up(self) -> None:
        """Scroll up."""
        self.scroll_lines(-2)

    def _visible(self, size: Size) -> Sequence[Spans]:
        """Return the lines that fit. In the pane that keys scroll, the last line counts the others."""
        lines = tuple(self._lines(size))
        counts = self.id == "detail" and len(lines) > size.height > 1
        room = size.height - counts
        self.top = max(0, min(self.top, len(lines) - room))
        shown, below = lines[self.top : self.top + room], len(lines) - self.top - room
        words = f"{counted(below, 'more line')}: ] scrolls down" if below else "[ scrolls up"
        return (*shown, ((f" … {words}", TextRole.MUTED),)) if counts else shown

    def refresh(self, *regions: Region, repaint: bool = True, layout: bool = False, recompose: bool = False) -> Self:
        """Redraw, and make the lines again unless only some regions are redrawn."""
        if not regions:
            self._shown = None
        return super().refresh(*regions, repaint=repaint, layout=layout, recompose=recompose)

    def get_line_filters(self) -> Sequence[LineFilter]:
        """Return only the filters that our styles need."""
        return needed_filters(super().get_line_filters())

    def get_content_height(self, container: Size, viewport: Size, width: int) -> int:  # noqa: ARG002 - Textual's
        """Return the number of lines."""
        self._given = self._needed(width)
        return self._given

    def _needed(self, width: int) -> int:
        """Return the number of lines at this width."""
        return len(list(self._lines(Size(width, _PLENTY))))

    def render(self) -> Content:
        """Return all lines."""
        return content(self._made(self.size))

    def _made(self, size: Size) -> Sequence[Spans]:
        """Return the lines for this size, cached."""
        if self._shown is None or self._shown[0] != size:
            self._shown = size, self._visible(size)
        return self._shown[1]

    def render_line(self, y: int) -> Strip:
        """Draw one line. Textual's own method makes all lines for each; it is used only while text is selected."""
        if self.text_selection is not None:
            return super().render_line(y)
        size = self.size
        lines, width = self._made(size), size.width
        if y >= len(lines):
            return self._brush.blank(width)
        return self._brush.strip(fit_spans(lines[y], width), width).apply_offsets(0, y)

    def notify_style_update(self) -> None:
        """Drop cached colours after a theme change."""
        super().notify_style_update()
        self._brush.forget()

    def _redraw(self, old: Sequence[Spans], new: Sequence[Spans]) -> None:
        """Redraw only the lines that have changed."""
        changed = [y for y, pair in enumerate(zip_longest(old, new, fillvalue=())) if pair[0] != pair[1]]
        if changed:
            self.refresh(*(Region(0, y, self.size.width, 1) for y in changed))


def note_lines(sign: Span, text: str, width: int = 10_000) -> list[Spans]:
    """Show a symbol and a sentence, wrapped to this width."""
    first, *more = wrap(text, max(10, width - 4), break_on_hyphens=False) or [""]
    return [
        ((" ", TextRole.PLAIN), sign, (f" {first}", TextRole.PLAIN)),
        *(((f"   {line}", TextRole.PLAIN),) for line in more),
    ]


def heading(text: str, note: str = "") -> Spans:
    """Show the heading of a section in a panel."""
    return (f" {text}", TextRole.HEADING), (f"   {note}" if note else "", TextRole.MUTED)


def side_by_side(left: Iterable[Spans], right: Iterable[Spans], width: int) -> list[Spans]:
    """Put two blocks side by side; the left one gets this width."""
    return [(*fit_spans(own, width), *other) for own, other in zip_longest(left, right, fillvalue=())]


def in_columns(blocks: Sequence[Sequence[Spans]], width: int) -> list[Spans]:
    """Put any number of blocks side by side, each with this width."""
    return [
        tuple(span for part in row for span in fit_spans(part, width)) for row in zip_longest(*blocks, fillvalue=())
    ]


def fact_lines(pairs: Iterable[tuple[str, str]], width: int = 0) -> list[Spans]:
    """Show names and their values, short ones in two columns. Without a width, nothing is wrapped."""
    given = [(name, value) for name, value in pairs if value]
    margin = max((len(name) for name, _ in given), default=0) + 2
    half = width // 2 if width >= _TWO and all(name for name, _ in given) else 0  # no name continues the line above
    short = [(name, value) for name, value in given if margin + len(value) + 2 <= half]
    rows = -(-len(short) // 2)
    lines = [
        tuple(span for pair in short[row::rows] for span in fit_spans(_fact(*pair, margin), half))
        for row in range(rows)
    ]
    long = (_lines(name, value, margin, width) for name, value in given if (name, value) not in short)
    return [*lines, *chain.from_iterable(long)]


def _lines(name: str, value: str, margin: int, width: int) -> Iterator[Spans]:
    """Show one name and value, wrapped to this width; on one line if there is none."""
    parts = wrap(value, max(10, width - margin - 2), break_on_hyphens=False) if width else [value]
    for head, part in zip(chain((name,), repeat("")), parts, strict=False):
        yield _fact(head, part, margin)


def _fact(name: str, value: str, margin: int) -> Spans:
    return (f" {name.ljust(margin)}", TextRole.MUTED), (value, TextRole.PLAIN)
