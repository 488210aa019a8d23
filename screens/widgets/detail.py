"""`Detail`, the widget behind most text panes of the UI, and helpers that lay out its text.

A screen gives the widget a function that returns lines for a size; the widget calls it again after each resize or
`update`. A *fact* is a (name, value) pair.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain, repeat, zip_longest
from typing import Self

from textual.content import Content
from textual.filter import LineFilter
from textual.geometry import Region, Size
from textual.strip import Strip
from textual.widget import Widget

from hsmctl.base.text_format import pluralize
from hsmctl.screens.widgets.column import fit_spans, fold_spans, wrap_text
from hsmctl.screens.widgets.glyph import Span, Spans, TextRole, content, needed_filters
from hsmctl.screens.widgets.span_painter import SpanPainter

_AUTO_HEIGHT_LINES = 100
"""Number of lines offered to a pane whose height follows its text."""
_MIN_WIDTH_FOR_TWO_COLUMNS = 76
"""Width from which facts are shown in two columns."""


class Detail(Widget):
    """Shows lines made for its size; redrawing it when the cursor moves is cheap.

    A new layout is requested only if the height follows the text and the number of lines has changed.
    """

    def __init__(self, *children: Widget, id: str | None = None, classes: str = "") -> None:
        super().__init__(*children, id=id, classes=classes)
        self._lines: Callable[[Size], Iterable[Spans]] = lambda _: ()
        self._laid_out_height = 0
        """Number of lines at the last layout."""
        self._shown: tuple[Size, Sequence[Spans]] | None = None
        """The lines shown and the size they were made for; None if they must be made again."""
        self._painter = SpanPainter(self)
        self.top = 0
        """Number of lines scrolled out of sight."""
        self.scroll_keys = ("[", "]") if id == "detail" else None
        """The keys that scroll it up and down, if there are any."""

    def draw(self, lines: Callable[[Size], Iterable[Spans]]) -> None:
        """Show the lines that `lines` makes for the widget's size, now and after each resize."""
        self._lines = lines
        self.update()

    def update(self) -> None:
        """Make the lines again, and redraw those that have changed."""
        height = self.styles.height
        cached = self._shown
        if height is not None and height.is_auto and self._line_count(self.size.width) != self._laid_out_height:
            self.refresh(layout=True)
        elif cached is None or cached[0] != self.size:
            self.refresh()
        else:
            new_lines = self._visible(self.size)
            self._shown = self.size, new_lines
            self._redraw(cached[1], new_lines)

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
        """Return the lines that fit. If the pane has scroll keys and overflows, its last line is a scroll hint."""
        lines = _use_room(tuple(self._lines(size)), size)
        keys = self.scroll_keys if len(lines) > size.height > 1 else None
        room = size.height
        if keys:
            room -= 1
        self.top = max(0, min(self.top, len(lines) - room))
        visible = lines[self.top : self.top + room]
        if not keys:
            return visible
        up_key, down_key = keys
        if lines_below := len(lines) - self.top - room:
            counter = f"{pluralize(lines_below, 'more line')}: {down_key} scrolls down"
        else:
            counter = f"{up_key} scrolls up"
        return (*visible, ((f" … {counter}", TextRole.MUTED),))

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
        self._laid_out_height = self._line_count(width)
        return self._laid_out_height

    def _line_count(self, width: int) -> int:
        """Return the number of lines at this width."""
        room = Size(width, _AUTO_HEIGHT_LINES)
        lines = tuple(self._lines(room))
        return max(len(lines), len(_use_room(lines, room)))

    def render(self) -> Content:
        """Return all lines."""
        return content(self._cached_lines(self.size))

    def _cached_lines(self, size: Size) -> Sequence[Spans]:
        """Return the lines for this size, cached."""
        if self._shown is None or self._shown[0] != size:
            self._shown = size, self._visible(size)
        return self._shown[1]

    def render_line(self, y: int) -> Strip:
        """Draw one line. Textual's own method makes all lines for each; it is used only while text is selected."""
        if self.text_selection is not None:
            return super().render_line(y)
        size = self.size
        lines = self._cached_lines(size)
        width = size.width
        if y >= len(lines):
            return self._painter.blank(width)
        return self._painter.strip(fit_spans(lines[y], width), width).apply_offsets(0, y)

    def notify_style_update(self) -> None:
        """Drop cached colours after a theme change."""
        super().notify_style_update()
        self._painter.forget()

    def _redraw(self, old: Sequence[Spans], new: Sequence[Spans]) -> None:
        """Redraw only the lines that have changed."""
        line_pairs = zip_longest(old, new, fillvalue=())
        changed = [y for y, (old_line, new_line) in enumerate(line_pairs) if old_line != new_line]
        if changed:
            self.refresh(*(Region(0, y, self.size.width, 1) for y in changed))


def _use_room(lines: Sequence[Spans], room: Size) -> Sequence[Spans]:
    """Return the lines so that none is cut while a row of the pane is empty.

    A line that is too wide is folded, as far as there are rows for that. Blank lines give way to text, the last first.
    """
    spare = room.height - sum(map(_has_text, lines))
    fitted: list[Spans] = []
    for line in lines:
        parts = fold_spans(line, room.width) if room.width and spare > 0 else [line]
        if len(parts) - 1 > max(0, spare):
            parts = [line]
        spare -= len(parts) - 1
        fitted += parts
    blank_indexes = [index for index, line in enumerate(fitted) if not _has_text(line)]
    needless = set(blank_indexes[max(0, spare) :])
    return [line for index, line in enumerate(fitted) if index not in needless]


def _has_text(line: Spans) -> bool:
    return any(text.strip() for text, _ in line)


def note_lines(sign: Span, text: str, width: int = 10_000) -> list[Spans]:
    """Return a symbol followed by a sentence, wrapped to this width."""
    first, *more = wrap_text(text, width - 4) or [""]
    return [
        ((" ", TextRole.PLAIN), sign, (f" {first}", TextRole.PLAIN)),
        *(((f"   {line}", TextRole.PLAIN),) for line in more),
    ]


def heading(text: str, note: str = "") -> Spans:
    """Return the heading of a section in a panel, with an optional dimmed note."""
    if note:
        note = f"   {note}"
    return (f" {text}", TextRole.HEADING), (note, TextRole.MUTED)


def side_by_side(left: Iterable[Spans], right: Iterable[Spans], width: int) -> list[Spans]:
    """Put two blocks side by side; the left one gets this width."""
    return [
        (*fit_spans(left_line, width), *right_line) for left_line, right_line in zip_longest(left, right, fillvalue=())
    ]


def in_columns(blocks: Sequence[Sequence[Spans]], width: int) -> list[Spans]:
    """Put any number of blocks side by side, each with this width."""
    return [
        tuple(span for part in row for span in fit_spans(part, width)) for row in zip_longest(*blocks, fillvalue=())
    ]


def fact_lines(pairs: Iterable[tuple[str, str]], width: int = 0) -> list[Spans]:
    """Return aligned names and values, short ones in two columns. Pairs without a value are left out.

    With a width of 0, nothing is wrapped.
    """
    facts = [(name, value) for name, value in pairs if value]
    margin = max((len(name) for name, _ in facts), default=0) + 2
    column_width = 0
    # A value without a name continues the line above, so the order must stay.
    if width >= _MIN_WIDTH_FOR_TWO_COLUMNS and all(name for name, _ in facts):
        column_width = width // 2
    short_facts = [(name, value) for name, value in facts if margin + len(value) + 2 <= column_width]
    rows = (len(short_facts) + 1) // 2
    lines = [
        tuple(span for pair in short_facts[row::rows] for span in fit_spans(_fact_line(*pair, margin), column_width))
        for row in range(rows)
    ]
    for name, value in facts:
        if (name, value) not in short_facts:
            lines += _wrapped_fact(name, value, margin, width)
    return lines


def _wrapped_fact(name: str, value: str, margin: int, width: int) -> Iterator[Spans]:
    """Show one name and value, wrapped to this width; on one line if there is none."""
    parts = [value]
    if width:
        parts = wrap_text(value, width - margin - 2)
    for head, part in zip(chain((name,), repeat("")), parts, strict=False):
        yield _fact_line(head, part, margin)


def _fact_line(name: str, value: str, margin: int) -> Spans:
    return (f" {name.ljust(margin)}", TextRole.MUTED), (value, TextRole.PLAIN)
