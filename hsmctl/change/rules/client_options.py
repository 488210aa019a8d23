"""The operator's options for client hosts in a command that adds or deletes HSMs.

A client host's SDK configuration has the addresses of the HSMs, and is *stale* once these change. The options say
whether the plan also updates the hosts, and whether it may go on if a host cannot be updated.
"""

from dataclasses import dataclass

ALLOW_STALE = "--allow-stale-clients"


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientOptions:
    """The values of `--update-clients` and `--allow-stale-clients`."""

    update: bool | None = None
    """Whether to update the hosts; None leaves that to the context's settings."""
    allow_stale: str = ""
    """The operator's reason for going on although a host cannot be updated; empty if that is not allowed."""
