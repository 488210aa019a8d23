"""All commands of all screens. Reading them imports every screen."""

from __future__ import annotations

from collections.abc import Iterator
from functools import cache
from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from hsmctl.screens.state.command import UiCommand

_PLACES = {
    "fleet": "fleet",
    "cluster": "cluster",
    "sync": "sync",
    "sync_coverage": "sync",
    "key": "key",
    "net": "net",
    "user": "user",
    "initialization": "ceremony",
    "timeline": "timeline",
    "kms": "kms",
    "posture": "posture",
    "recovery": "recovery",
    "integration": "integration",
    "operation": "operation",
    "lab": "lab",
    "team": "team",
    "metrics": "metrics",
    "log": "log",
    "hsm": "hsm",
}
"""The modules that have a place each, and the noun of the place."""


@cache
def commands_by_screen() -> tuple[tuple[str, UiCommand], ...]:
    """Return each command with the name of its screen."""
    return tuple(_declared())


def _declared() -> Iterator[tuple[str, UiCommand]]:
    for module, noun in _PLACES.items():
        where = f"{__package__}.{module}"
        own = (each for each in vars(import_module(where)).values() if getattr(each, "__module__", "") == where)
        for place in own:
            for command in getattr(place, "commands", ()):
                yield noun, command
