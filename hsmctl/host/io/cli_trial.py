"""Lets `doctor` and `config setup` watch cloudhsm-cli, whichever service starts it."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass

from hsmctl.base.settings.entries import CliMode
from hsmctl.host.io.cli_answers import CliListener, ignore_exchange


@dataclass(frozen=True, slots=True)
class CliTrial:
    """How the consoles of a piece of work differ from ordinary ones."""

    mode: CliMode | None = None
    """Replaces what is set or remembered for a host, and is not remembered itself. AUTO tries both modes anew."""
    listener: CliListener = ignore_exchange
    """Gets everything that the program prints, without passwords."""


_CURRENT: ContextVar[CliTrial] = ContextVar("cli_trial")


def current_trial() -> CliTrial:
    """Return the trial of the running work; outside one it changes nothing."""
    return _CURRENT.get(CliTrial())


@contextmanager
def cli_trial(mode: CliMode | None = None, listener: CliListener = ignore_exchange) -> Iterator[None]:
    """Apply a `CliTrial` to the consoles that are opened in this context, also by the threads that it starts."""
    before = _CURRENT.set(CliTrial(mode, listener))
    try:
        yield
    finally:
        _CURRENT.reset(before)
