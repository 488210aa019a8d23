"""Hints about a setting that may be missing or may be wrong: one that is there is not advised again."""

from __future__ import annotations

import json
import shlex

from hsmctl.base.errors import HsmctlError, NoCustomerCa
from hsmctl.base.settings import Context
from hsmctl.base.settings_hints import ADD_CLIENT, ADD_CRYPTO_USER, SET_CUSTOMER_CA, toml_hint


def customer_ca_hint(error: HsmctlError) -> str:
    """What to do if the context's customer CA cannot be used."""
    if isinstance(error, NoCustomerCa):
        return SET_CUSTOMER_CA
    return "put the certificate of the cluster's CA into the file that customer_ca names"


def stored_login_hint(*, has_user: bool) -> str:
    """What to do if there is no crypto user whose password can be read without a prompt."""
    if has_user:
        return toml_hint("store the crypto user's password", "password")
    return ADD_CRYPTO_USER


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
