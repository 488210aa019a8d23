"""Carries out the commands that sort a table and hide its columns (`:sort`, `:turn` and `:hide`).

The order and the hidden columns are saved in the preferences under the table's widget id, and restored when a screen is
mounted.
"""

from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

from hsmctl.base.errors import UsageError
from hsmctl.screens.widgets.table import SortOrder

if TYPE_CHECKING:
    from hsmctl.screens.frame.session_app import SessionApp
    from hsmctl.screens.widgets.table import Table


def restore(table: Table[Any], app: SessionApp) -> None:
    """Restore the saved sort order and hidden columns, and save them when they change."""
    name = str(table.id)
    table.rows.order = SortOrder.parse(app.preferences.orders.get(name, ""))
    table.hidden = frozenset(app.preferences.hidden.get(name, ()))
    table.on_arranged = partial(_save_arrangement, app)


def _save_arrangement(app: SessionApp, table: Table[Any]) -> None:
    name = str(table.id)
    preferences = app.preferences
    orders = {**preferences.orders, name: str(table.rows.order or "")}
    hidden = {**preferences.hidden, name: tuple(sorted(table.hidden))}
    app.save_preferences(replace(preferences, orders=orders, hidden=hidden))


async def sort(table: Table[Any], name: str) -> None:
    """Sort by this column, or by the next one if none is named.

    Raises:
        UsageError: there is no such column.
    """
    names = table.rows.sortable
    if not name:
        await table.sort(_next_order(names, table.rows.order))
        return
    order = SortOrder.parse(name)
    if order is None or order.column not in names:
        raise UsageError(f"cannot sort by {name}", f"the columns are {', '.join(names).lower()}", ":sort COLUMN")
    await table.sort(order)


def _next_order(names: list[str], order: SortOrder | None) -> SortOrder | None:
    """Return the order by the next column; None after the last one."""
    remaining_names = names
    if order and order.column in names:
        remaining_names = names[names.index(order.column) + 1 :]
    if remaining_names:
        return SortOrder(remaining_names[0])
    return None


async def reverse(table: Table[Any]) -> None:
    """Reverse the sort order."""
    order = table.rows.order
    if order:
        order = order._replace(descending=not order.descending)
    await table.sort(order)


def hide(table: Table[Any], name: str) -> None:
    """Hide a column, or show it again. The first column always stays, because it names the rows.

    Raises:
        UsageError: there is no such column.
    """
    column = name.strip().upper()
    names = [heading for heading in table.rows.names[1:] if heading]
    if column not in names:
        raise UsageError("which column?", ", ".join(names).lower(), ":hide COLUMN")
    table.hide(table.hidden ^ {column})
