"""The values of a token's variables. They can be passwords, so records and plans have only their names."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from hsmctl.base.errors import Conflict
from hsmctl.base.secret import Secret
from hsmctl.connection import Connection
from hsmctl.integration.io.shell_host import ServiceHost
from hsmctl.integration.rules.host import HostFile
from hsmctl.integration.rules.integration import Integration
from hsmctl.integration.rules.plain_text import assigned


def stored_values(host: ServiceHost, one: Integration) -> dict[str, str]:
    """The values in the integration's private file on the host."""
    path = one.path("environment")
    if one.token_variables:
        return assigned(host.files.read([path]).get(path, HostFile()).content)
    return {}


def configured_values(connection: Connection, one: Integration) -> dict[str, str]:
    """The variables of the token in the context. CloudHSM's library has its own configuration on the host."""
    tokens = (each for each in connection.context.tokens if each.name == one.token and not one.cluster_id)
    return {name: value for each in tokens for name, value in each.environment.items()}


@contextmanager
def redacted_values(connection: Connection, host: ServiceHost, one: Integration) -> Iterator[None]:
    """Make the values known as secrets, so that they are taken out of what a failing program writes."""
    known = known_values(connection, host, one)
    secrets = [Secret(known[name]) for name in one.token_variables if name in known]
    yield
    secrets.clear()


def known_values(connection: Connection, host: ServiceHost, one: Integration) -> dict[str, str]:
    """The values from an earlier version's record or plan, else from the context, else from the host."""
    return {**stored_values(host, one), **configured_values(connection, one), **one.variables}


def token_values(connection: Connection, host: ServiceHost, one: Integration) -> dict[str, str]:
    """The value of each variable; raises Conflict if one is not known."""
    known = known_values(connection, host, one)
    for name in (each for each in one.token_variables if each not in known):
        why = f"it is set neither for the token {one.token} in this context nor in {one.host}"
        raise Conflict(f"no value for {name}", why, "add it to the environment of the token")
    return {name: known[name] for name in one.token_variables}
