"""Controls the `/` line, in which the user types a filter for the screen's table.

Each `BaseScreen` has one `RowFilter`. It mounts and removes the `FilterLine` widget, passes the query to the screen,
and shows how many rows match. The table does the matching.
"""

from hsmctl.screens.frame.data_screen import DataScreen
from hsmctl.screens.widgets.prompt import FilterLine


class RowFilter:
    """The filter of one screen."""

    def __init__(self, screen: DataScreen) -> None:
        self._screen = screen

    @property
    def is_open(self) -> bool:
        """Return whether the line is shown."""
        return bool(self._screen.query(FilterLine))

    async def open(self) -> None:
        """Show the line, and give it the focus for a new query."""
        screen = self._screen
        if not self.is_open:
            await screen.mount(FilterLine(self._screen.table), before="KeyLine")
            screen.run_worker(screen.table.prepare, group="prepare", exclusive=True)  # type: ignore[arg-type]
        for line in screen.query(FilterLine):
            line.begin()

    def apply(self, query: str) -> None:
        """Show only the rows that match."""
        self._screen.filter_rows(query)
        self.count_rows()

    def leave(self, *, drop: bool) -> None:
        """Give the focus back to the table; `drop` also removes the filter."""
        screen = self._screen
        screen.set_focus(screen.table)
        if drop:
            screen.query(FilterLine).remove()
            screen.filter_rows("")

    def count_rows(self) -> None:
        """Show the number of rows below the table and in the line."""
        screen = self._screen
        shown, total = screen.table.counts
        if screen.table.parent is screen.list_panel:
            note = ""
            if total:
                note = screen.list_note(shown, total)
            if screen.table.is_selection_gone and shown:
                note = f"↑↓ select a row · {note}"
            screen.list_panel.note(note)
        screen.hide_empty_details()
        for line in screen.query_children(FilterLine):  # every second, so it does not search all widgets
            line.show_match_count(shown, total, screen.table.rows.filter_note)
