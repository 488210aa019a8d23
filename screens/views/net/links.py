"""Draws the Network tab's table of *links*: the VPC peerings, VPN tunnels and Direct Connect interfaces of a client."""

from collections.abc import Sequence
from datetime import datetime

from hsmctl.base.marks import Mark
from hsmctl.base.text_format import age
from hsmctl.net.links import Histories
from hsmctl.net.rules.link_history import day_summary
from hsmctl.net.rules.links import Link, describe_link_state
from hsmctl.screens.widgets.column import fit_spans, share_room
from hsmctl.screens.widgets.glyph import SPACE, Spans, TextRole, role, sign

_HEADINGS = ("  Link", "State", "For", "Last day", "Takes over")
_GAP = "  "
_MIN_COLUMN_WIDTH = 12


def link_lines(links: Sequence[Link], histories: Histories, now: datetime, width: int) -> list[Spans]:
    """Return a table of each link's state, its last 24 hours, and the links that take over if it fails.

    Without links, the result is empty.
    """
    if not links:
        return []
    table: list[Sequence[Spans]] = [[((heading, TextRole.MUTED),) for heading in _HEADINGS]]
    table += [_cells(link, histories, now) for link in links]
    full_widths = [max(sum(len(text) for text, _ in cell) for cell in column) for column in zip(*table, strict=True)]
    min_widths = [
        full_widths[0],
        *(min(_MIN_COLUMN_WIDTH, length) for length in full_widths[1:]),
    ]  # tunnels differ only at the end
    widths = share_room(min_widths, full_widths, width - len(_GAP) * len(full_widths))
    lines: list[Spans] = []
    for cells in table:
        spans = [SPACE]
        for cell, cell_width in zip(cells, widths, strict=True):
            spans += [*fit_spans(cell, cell_width), (_GAP, TextRole.PLAIN)]
        lines.append(tuple(spans[:-1]))
    return lines


def _cells(link: Link, histories: Histories, now: datetime) -> Sequence[Spans]:
    """Return a link's cells: its name, its state, the age of that state, its last day, and its backups.

    A link that `lacks_route` does not carry the addresses of the client or of an HSM, and gets a warning whatever its
    state. One that is up but not `in_use` is a backup.
    """
    mark = Mark.ATTENTION if link.lacks_route else link.state.mark
    state_role = TextRole.PLAIN if link.is_working else role(mark)
    last_day = day_summary(histories.by_link.get(link.name))
    if histories.failures and link.name not in histories.by_link:
        last_day = "could not be read"
    return (
        (sign(mark), (f" {link.name}", TextRole.PLAIN)),
        ((describe_link_state(link.state, in_use=link.in_use, lacks_route=link.lacks_route), state_role),),
        ((age(now, histories.since(link)), TextRole.MUTED),),
        ((last_day, TextRole.MUTED),),
        ((", ".join(link.takes_over) or "nothing", TextRole.MUTED),),
    )
