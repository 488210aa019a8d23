"""Finds the text that a screen cuts although it has empty rows. Cells of tables may be cut."""

import re

from textual.widgets import Input, OptionList, Static
from textual.widgets._collapsible import CollapsibleTitle

from hsmctl.screens.widgets.detail import Detail
from hsmctl.screens.widgets.header import Header
from hsmctl.screens.widgets.panel import Panel
from hsmctl.screens.widgets.table import Table
from hsmctl.screens.widgets.window import Frame

_CUT = re.compile(r"(?<![\w,-])…(?! *\w)|[\w,:;.)]… *(?:$|[│─]|  )|… \d+ more line|▼ more")
"""An ellipsis at the end of a text, or a note about hidden lines. One within an id shortens only that."""
_WORK_IN_PROGRESS = re.compile(r"[a-z]ing…|i-…")


def cut_beside_empty_rows(stage) -> list[str]:
    """Return what the top screen or window cuts, although it or the panel around that text has an empty row."""
    rows = stage.text.splitlines()
    screen = stage.app.screen
    area = screen.children[0].region if screen.is_modal else screen.region
    cuts = []
    for y in range(area.y, area.bottom):
        row = _WORK_IN_PROGRESS.sub(lambda match: " " * len(match[0]), rows[y])
        for match in _CUT.finditer(row, area.x, area.right):
            cuts.append((screen.get_widget_at(match.start() + 1, y)[0], rows[y]))  # noqa: PERF401
    cuts += [(pane, f"the last lines of {pane}") for pane in screen._compositor.visible_widgets if _hides_lines(pane)]
    has_room = _has_empty_rows(stage, rows)
    texts = [text for widget, text in cuts if not _may_be_cut(widget) and (has_room or _panel_has_room(widget, rows))]
    return texts + [field.placeholder for field in screen.query(Input) if 0 < field.size.width < len(field.placeholder)]


def _panel_has_room(widget, rows: list[str]) -> bool:
    areas = [panel.content_region for panel in widget.ancestors if isinstance(panel, Panel)]
    return any(not row[area.x : area.right].strip() for area in areas for row in rows[area.y : area.bottom])


def _has_empty_rows(stage, rows: list[str]) -> bool:
    """A window can grow into the rows around it. A single blank row between two parts is a gap, not room."""
    screen = stage.app.screen
    if screen.is_modal:
        window = screen.children[0]
        return screen.size.height - window.outer_size.height > (0 if isinstance(window, Frame) else 1)
    return sum(not row.strip(" │") for row in rows) > 1


def _may_be_cut(widget) -> bool:
    """Lists, the header and what is being typed have one row for each entry. So have the overview's summaries."""
    is_summary = any(parent.id in ("summary", "facts") for parent in widget.ancestors)
    return is_summary or isinstance(widget, Table | OptionList | Header | Input | CollapsibleTitle)


def _hides_lines(pane) -> bool:
    """Return whether a widget drops text at its end without saying so."""
    size = pane.size
    if isinstance(pane, Detail):
        texts = [line for line in pane._lines(size) if any(text.strip() for text, _ in line)]
        return not pane.scroll_keys and len(texts) > size.height
    return isinstance(pane, Static) and pane.get_content_height(size, size, size.width) > size.height
