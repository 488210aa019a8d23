"""What the settings alone say about a context's clients, and how to add what they lack."""

from __future__ import annotations

from hsmctl.base.settings import Context
from hsmctl.base.settings.hints import HOST, INSTANCE, NAME, set_client


def has_client_host(context: Context) -> bool:
    """Whether the context has a client on which hsmctl can run programs."""
    return any(entry.remote or entry.name == "local" for entry in context.clients)


def client_hint(context: Context, key: str) -> str:
    """How to set `host` or `source`, which none of the context's clients has."""
    setting = {key: HOST if key == "host" else INSTANCE}
    if context.clients:
        name = context.clients[0].name
        return f"give {name} a {key}: " + set_client(name, **setting)
    return "add a client host: " + set_client(NAME, **setting)
