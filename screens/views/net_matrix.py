"""The matrix of clients and HSMs: a column for each zone, the worst client first."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import groupby

from hsmctl.screens.state.reachability import ClientPaths, Reachability
from hsmctl.screens.state.short_names import zone_names
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.glyph import Spans, TextRole, role, sign

from hsmctl.net.rules.finding import PairResult

_PITCHES = (17, 11, 6, 3, 2)
"""Widths of an HSM's column, from wide to narrow; else 1."""
_NAMED = 6
"""From this width on, the heading shows the HSM's id, not only its number."""
_PORT = 9
_WHY = 28
"""Widths of the columns beside the HSMs."""


def client_columns(
    known: Reachability, zones: Mapping[str, str], chosen: str, width: int
) -> tuple[TableColumn[ClientPaths], ...]:
    """Return the columns for this width.

    `zones` gives the zone of each HSM. The path shown below the table is marked: to the chosen HSM, or the worst one of
    each client. There are no columns before the first result.
    """
    if not known.pairs:
        return ()
    client = min(28, max(len("CLIENT"), *(len(ways.name) for ways in known.ways)) + 3)
    hsms = list(enumerate(known.hsms, 1))
    groups = [list(members) for _, members in groupby(hsms, key=lambda each: zones.get(each[1], ""))]
    names = zone_names(filter(None, (zones.get(hsm) for _, hsm in hsms)))
    room = (width - client - _PORT - _WHY - 4 - len(groups)) // len(hsms)
    pitch = next((pitch for pitch in _PITCHES if pitch <= room), 1)
    return (
        TableColumn(
            heading=("CLIENT",), text=lambda ways: ways.name, draw=lambda ways: _client(known, ways), width=client
        ),
        TableColumn(
            heading=("PORT",),
            text=_port,
            role=TextRole.MUTED,
            width=_PORT,
            from_width=70,
        ),
        *(_zone(known, members, names.get(zones.get(members[0][1], ""), ""), chosen, pitch) for members in groups),
        TableColumn(
            heading=("WHY",),
            text=lambda ways: _why(known, ways),
            draw=lambda ways: ((_why(known, ways), role(known.mark(known.worst(ways)))),),
            width=16,
            grows=True,
        ),
    )


def _zone(
    known: Reachability, members: Sequence[tuple[int, str]], zone: str, chosen: str, pitch: int
) -> TableColumn[ClientPaths]:
    """Return the column for the HSMs of one zone."""
    width = pitch * len(members)
    title = f"az {zone}" if zone and len(zone) + 3 <= width else zone
    return TableColumn(
        heading=(f"{' ' * (pitch > 1)}{title}", *_heads(members, pitch)),
        text=lambda _: "",  # filters search for clients and reasons
        draw=lambda ways: _cells(known, ways, [hsm for _, hsm in members], known.shown_path(ways, chosen), pitch),
        width=width,
        sortable=False,
        saved=lambda ways: {hsm: str(ways.pairs[hsm].verdict) for _, hsm in members if hsm in ways.pairs},
    )


def _heads(members: Sequence[tuple[int, str]], pitch: int) -> Sequence[str]:
    """Return the numbers of the HSMs, and their ids if there is room."""
    if pitch < 3:
        lead = " " * (pitch - 1)
        tens = "".join(f"{lead}{number // 10 or ' '}" for number, _ in members)
        ones = "".join(f"{lead}{number % 10}" for number, _ in members)
        return tens, ones
    numbers = "".join(f"{number:>2}".ljust(pitch) for number, _ in members)
    if pitch < _NAMED:
        return (numbers,)
    return (
        numbers,
        "".join(f" {hsm if len(hsm) < pitch else '…' + hsm[2 - pitch :]}".ljust(pitch) for _, hsm in members),
    )


def _cells(known: Reachability, ways: ClientPaths, hsms: Sequence[str], drawn: PairResult, pitch: int) -> Spans:
    """Draw the symbols of a client's paths to one zone; arrows mark the one shown below."""
    return tuple(span for hsm in hsms for span in _cell(known, ways.pairs.get(hsm), drawn, pitch))


def _cell(known: Reachability, pair: PairResult | None, drawn: PairResult, pitch: int) -> Spans:
    mark, chosen = sign(known.mark(pair)) if pair else (" ", TextRole.PLAIN), pair is drawn
    if pitch < 3:
        return (("›" if chosen else " ") * (pitch - 1), TextRole.ACCENT), mark
    left, right = ("‹", "›") if chosen else ("", "")
    return (left.ljust(1), TextRole.ACCENT), mark, (right.ljust(pitch - 2), TextRole.ACCENT)


def _port(ways: ClientPaths) -> str:
    return f"{ways.port} IPv{ways.family}"


def _client(known: Reachability, ways: ClientPaths) -> Spans:
    return sign(known.mark(known.worst(ways))), (f" {ways.name}", TextRole.STRONG)


def _why(known: Reachability, ways: ClientPaths) -> str:
    """Return how many HSMs have a problem, and the main reason; empty if there is none."""
    worst, amiss = known.worst(ways), known.problem_count(ways)
    reason = worst.primary.code.value if worst.primary else "the probe disagrees"
    return f"{amiss} of {len(ways.pairs)}: {reason}" if amiss else ""
