"""The results of earlier checks: in one sentence, and for each replica."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime

from hsmctl.screens.state.cluster_problems import replica_mark
from hsmctl.screens.state.short_names import zone_names
from hsmctl.screens.state.sync_check import SyncCheck
from hsmctl.screens.views.check_verdict import key_count, replica_tiles
from hsmctl.screens.widgets.glyph import Spans, TextRole, rank, role, sign
from hsmctl.screens.widgets.tiles import tile_lines
from textual.geometry import Size

from hsmctl.base.marks import Mark
from hsmctl.base.text_format import age, counted
from hsmctl.sync.rules.history import sparks, summary

_NAMED = 28
"""Width of the columns beside a replica's name and its chart."""
_LEAST = 8
"""Smallest number of checks shown for each replica."""
_CHECKS = "CHECKS"


def history_lines(check: SyncCheck, now: datetime) -> Sequence[Spans]:
    """Return how many checks were OK and since when they fail; nothing after a single check."""
    if len(check.past) < 2:
        return ()
    found, first = summary(check.past), check.past[0].at
    said = f"OK in {found.well} of {counted(found.checks, 'check')} since {first:%H:%M} UTC"
    if found.open_since is not None:
        return (((f"   {said} · ", TextRole.MUTED), (f"failing for {age(now, found.open_since)}", TextRole.WARN)),)
    healed = f" · last problem: at most {age(now, now - found.healed[-1])}" if found.healed else ""
    return (((f"   {said}{healed}", TextRole.MUTED),),)


def replica_lines(check: SyncCheck, room: Size) -> Sequence[Spans]:
    """Show each replica with its earlier results and problems; tiles if there are too many."""
    found = {each.replica: each.marks for each in sparks(check.past)} if len(check.past) > 1 else {}
    if not found or len(check.replicas) + 1 > room.height:
        return tile_lines(replica_tiles(check), room)
    names = zone_names(replica.group for replica in check.replicas)
    width = max(len(replica.name) for replica in check.replicas)
    reasons = check.judgement.reasons if check.judgement else {}
    left = room.width - _NAMED - width
    columns = max(_LEAST, left - max(map(len, reasons.values())) - 2 if reasons else left)
    past = min(columns, max(len(_CHECKS), *map(len, found.values())))
    lines: list[Spans] = [((f"    {'REPLICA':<{width}}    ZONE        KEYS  {_CHECKS}", TextRole.MUTED),)]
    for number, replica in enumerate(check.replicas, 1):
        mark, marks = replica_mark(replica.name, check), found.get(replica.name, "")[-columns:]
        well = marks.strip("▁ ") == ""
        lines.append(
            (
                (f" {number:02} ", TextRole.MUTED),
                sign(mark),
                (f" {replica.name:<{width}}", role(mark) if rank(mark) <= rank(Mark.PENDING) else TextRole.PLAIN),
                (f"  {names[replica.group]:<4}", TextRole.MUTED),
                (f"  {key_count(check, replica.name):>10}  ", TextRole.PLAIN),
                (f"{marks:<{past}}", TextRole.MUTED if well else TextRole.WARN),
                (f"  {reasons.get(replica.name, '')}", TextRole.PLAIN),
            )
        )
    return lines
