"""What the settings alone say about a context's clients, and how to add what they lack."""

from __future__ import annotations

import json
import shlex

from hsmctl.base.settings import Context
from hsmctl.base.settings.hints import ADD_CLIENT, toml_hint


def has_client_host(context: Context) -> bool:
    """Whether the context has a client on which hsmctl can run programs."""
    return any(entry.remote or entry.name == "local" for entry in context.clients)


def client_hint(context: Context, key: str) -> str:
    """How to set `host` or `source`, which none of the context's clients has."""
    if context.clients:
        name = context.clients[0].name
        return toml_hint(f"add {key} to the entry of {name}", f"name = {json.dumps(name)}", key, table="clients")
    hint = ADD_CLIENT
    if key != "host":
        hint = toml_hint("add a client", "name", key, table="clients")
    if context.name:
        return hint
    command = ["hsmctl", "config", "init"]
    for option, value in (("--profile", context.profile), ("--region", context.region)):
        if value:
            command += [option, value]
    return f"save a context ({shlex.join(command)}), then {hint}"
