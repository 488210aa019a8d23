"""Random histories of commands, faults and crashes in memory.

A seed always gives the same history. `shortest` leaves out events as long as the history still fails.
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

from support.cluster.simulated_changes import Changes
from support.cluster.simulated_checks import Checks

Event = tuple[str, int]
"""What happens, and a number that chooses the details."""
Kind = type[Changes] | type[Checks]


def history(seed: int) -> tuple[Kind, list[Event]]:
    """The history of a seed. One in ten is of checks, which run whole command lines and take longer."""
    chance, kind = Random(seed), Changes if seed % 10 else Checks
    return kind, [(chance.choice(kind.EVENTS), chance.randrange(1000)) for _ in range(chance.randint(2, kind.LONGEST))]


def problem(kind: Kind, events: Iterable[Event]) -> str:
    """The promise that a history breaks; empty if it breaks none."""
    with TemporaryDirectory(prefix="hsmctl-simulate-") as folder:
        try:
            kind(Path(folder)).play(events)
        except AssertionError as broken:
            return str(broken)
    return ""


def shortest(kind: Kind, events: list[Event]) -> list[Event]:
    """The history without the events that it does not need to fail."""
    for place in range(len(events)):
        if problem(kind, fewer := events[:place] + events[place + 1 :]):
            return shortest(kind, fewer)
    return events


def failure(seed: int) -> str:
    """The broken promise of a seed with its shortest history; empty if there is none."""
    kind, events = history(seed)
    if not problem(kind, events):
        return ""
    events = shortest(kind, events)
    return f"seed {seed}: {problem(kind, events)}\n  {kind.__name__}, {events}"
