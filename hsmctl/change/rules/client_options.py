"""What the operator asks for client hosts when HSMs are added or deleted."""

from __future__ import annotations

from dataclasses import dataclass

ALLOW_STALE = "--allow-stale-clients"


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientOptions:
    """The options as typed."""

    update: bool | None = None
    """Whether to update the hosts; None leaves that to the context."""
    allow_stale: str = ""
    """The reason for deleting HSMs although a host cannot be updated."""
