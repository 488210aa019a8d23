"""Lets `doctor` and `config setup` watch cloudhsm-cli and force its mode, whichever service starts it.

Inside `with cli_trial(...)`, every console that is opened uses the given mode and passes its output to the listener.
The values travel in a context variable, so the services in between need no extra parameters.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass

from hsmctl.base.settings.entries import CliMode
from hsmctl.host.io.cli_answers import CliListener, ignore_exchange


@dataclass(frozen=True, slots=True)
class CliTrial:
    """The overrides for the consoles that are opened during a trial."""

    mode: CliMode | None = None
    """Overrides the host's configured or remembered mode, and is not stored. AUTO tries both modes anew."""
    listener: CliListener = ignore_exchange
    """Gets everything that the program prints, without passwords."""


_CURRENT: ContextVar[CliTrial] = ContextVar("cli_trial")


def current_trial() -> CliTrial:
    """Return the active trial; outside `cli_trial`, one that overrides nothing."""
    return _CURRENT.get(CliTrial())


@contextmanager
def cli_trial(mode: CliMode | None = None, listener: CliListener = ignore_exchange) -> Iterator[None]:
    """Apply a `CliTrial` to the consoles that are opened in this context, also by the threads that it starts."""
    reset_token = _CURRENT.set(CliTrial(mode, listener))
    try:
        yield
    finally:
        _CURRENT.reset(reset_token)
