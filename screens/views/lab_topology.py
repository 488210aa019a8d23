"""Draw the lab: client host, network, HSMs by zone, and active faults."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime

from hsmctl.screens.state.short_names import zone_names
from hsmctl.screens.widgets.glyph import Span, Spans, TextRole, role, sign
from rich.cells import cell_len

from hsmctl.base.marks import Mark
from hsmctl.base.text_format import age
from hsmctl.lab_client.values import LabFault, LabFaultKind, LabNode, LabStatus

_STATES = {"running": Mark.REPORTED, "building": Mark.PENDING, "stopped": Mark.UNPROVEN}
_NETWORK = ("net",)
_CLIENT = ("client", "certificate")
_CLOUD = ("cloud", "region", "kms", "metrics", "trail", "logs")
"""Prefixes of faults that do not concern an HSM."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LabState:
    """The state of the lab at one moment."""

    status: LabStatus
    faults: tuple[LabFault, ...]
    kinds: tuple[LabFaultKind, ...]
    scenarios: tuple[str, ...]


def node_mark(node: LabNode) -> Mark:
    """Return the symbol of an HSM: its process state, or a fault."""
    return Mark.BAD if node.faults else _STATES.get(node.state, Mark.BAD)


def topology_lines(world: LabState, width: int) -> Iterator[Spans]:
    """Draw the client host on the left, the network, and a line for each zone on the right."""
    host, options = world.status.client_host, world.status.options
    network = options.network if options else "network"
    client = host.name if host else "no client host"
    well = Mark.UNPROVEN if host is None else Mark.REPORTED if host.state == "running" else Mark.BAD
    head: list[Span] = [
        (" ", TextRole.PLAIN),
        *_station(world, client, well, _CLIENT),
        (" ── ", TextRole.MUTED),
        *_station(world, network, Mark.REPORTED, _NETWORK),
        (" ─", TextRole.MUTED),
    ]
    margin = sum(cell_len(text) for text, _ in head)
    rows = list(_zones(world.status.nodes, max(20, width - margin - 10)))
    for index, (zone, tiles) in enumerate(rows):
        lead = head if index == 0 else [(" " * margin, TextRole.PLAIN)]
        yield *lead, (_branch(zone, index, rows), TextRole.MUTED), *tiles
    if not rows:
        yield *head, (" no HSM yet", TextRole.MUTED)
    address = world.status.endpoint_url or "not running"
    yield ()
    yield (
        (" AWS  ", TextRole.MUTED),
        *_station(world, address, Mark.REPORTED if world.status.running else Mark.BAD, _CLOUD),
    )


def active_fault_lines(world: LabState, now: datetime) -> Iterator[Spans]:
    """Show the active faults, newest first, or how to inject one."""
    if not world.faults:
        yield (" ", TextRole.PLAIN), sign(Mark.REPORTED), (" no fault is active", TextRole.PLAIN)
        says = "  injects a fault at this HSM; its effects show on the other screens"
        yield (" i", TextRole.ACCENT), (says, TextRole.MUTED)
        return
    yield (f" ACTIVE FAULTS {len(world.faults)}", TextRole.STRONG), ("   C clears one, or all", TextRole.MUTED)
    says_of = {kind.name: kind.says for kind in world.kinds}
    for fault in reversed(world.faults):
        since = age(now, datetime.fromtimestamp(fault.since, UTC)) if fault.since else ""
        about = " ".join(filter(None, (fault.hsm, fault.key, fault.user, fault.region)))
        told = f" {fault.name:<18} {since:>6}  {about}"
        yield (" ", TextRole.PLAIN), sign(Mark.BAD), (f" {fault.fault_id:<3}", TextRole.ACCENT), (told, TextRole.STRONG)
        if fault.name in says_of:
            yield ((f"       {says_of[fault.name]}", TextRole.MUTED),)


def fault_kind_lines(world: LabState, room: int) -> Iterator[Spans]:
    """Show the scenarios, and as many kinds of faults as fit."""
    if room < 4:
        return
    yield (" FAULTS YOU CAN INJECT", TextRole.STRONG), ("   i injects one, d lists all", TextRole.MUTED)
    if world.scenarios:
        yield (" P plays  ", TextRole.ACCENT), (" ".join(world.scenarios), TextRole.PLAIN)
    for kind in world.kinds[: room - 2]:
        yield (f" {kind.name:<20}", TextRole.PLAIN), (kind.says, TextRole.MUTED)


def _station(world: LabState, name: str, well: Mark, families: Sequence[str]) -> Iterator[Span]:
    """Show a part of the lab with its faults."""
    upon = [fault.name for fault in world.faults if fault.name.startswith(tuple(f"{each}-" for each in families))]
    mark = Mark.BAD if upon else well
    yield sign(mark)
    yield f" {name}", role(mark) if mark is Mark.BAD else TextRole.STRONG
    if upon:
        yield f" {' '.join(upon)}", TextRole.BAD


def _zones(nodes: Sequence[LabNode], width: int) -> Iterator[tuple[str, list[Span]]]:
    """Yield the zones with their HSMs, wrapped to this width. Only the first line of a zone names it."""
    names = zone_names(node.zone for node in nodes)
    groups: dict[tuple[str, str], list[LabNode]] = {}
    for node in sorted(nodes, key=lambda node: (node.cluster_id, node.zone, node.hsm_id)):
        groups.setdefault((node.cluster_id, node.zone), []).append(node)
    for (_, zone), members in groups.items():
        line: list[Span] = []
        word, used = names[zone], 0
        for node in members:
            tile = _tile(node)
            size = sum(cell_len(text) for text, _ in tile)
            if line and used + size > width:
                yield word, line
                line, word, used = [], "", 0
            line += tile
            used += size
        yield word, line


def _tile(node: LabNode) -> list[Span]:
    mark = node_mark(node)
    amiss = " ".join(node.faults) or ("" if mark in (Mark.REPORTED, Mark.PENDING) else node.state)
    told = [(f" {amiss}", role(mark))] if amiss else []
    return [sign(mark), (f" {node.hsm_id}", role(mark) if amiss else TextRole.PLAIN), *told, ("  ", TextRole.PLAIN)]


def _branch(zone: str, index: int, rows: Sequence[tuple[str, list[Span]]]) -> str:
    """Return the line that connects the network to a zone."""
    more = any(name for name, _ in rows[index + 1 :])
    if not zone:
        return f"{'│' if more else ' '}       "
    first, last = ("┬", "─") if index == 0 else ("├", "└")
    return f"{first if more else last} az {zone:<3}"
