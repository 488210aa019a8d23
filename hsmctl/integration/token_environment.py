"""Finds the values of the environment variables that a token's PKCS#11 module needs.

An integration must run with these variables. The values can be passwords, so the integration's record and plans hold
only the names, in `token_variables`. Planning, applying and checking look the values up here: in the context, or in the
private file `environment` on the service's host.
"""

from collections.abc import Iterator
from contextlib import contextmanager

from hsmctl.base.errors import Conflict
from hsmctl.base.secret import Secret
from hsmctl.connection import Connection
from hsmctl.integration.io.shell_host import ServiceHost
from hsmctl.integration.rules.host import HostFile
from hsmctl.integration.rules.integration import Integration
from hsmctl.integration.rules.plain_text import parse_assignments


def stored_values(host: ServiceHost, integration: Integration) -> dict[str, str]:
    """Read the variables from the integration's private file on the host; empty if its token has none."""
    path = integration.path("environment")
    if integration.token_variables:
        return parse_assignments(host.files.read([path]).get(path, HostFile()).content)
    return {}


def configured_values(connection: Connection, integration: Integration) -> dict[str, str]:
    """Return the variables that the context sets for the integration's token.

    A cluster has none, because the CloudHSM library has its own configuration on the host.
    """
    tokens = (
        token for token in connection.context.tokens if token.name == integration.token and not integration.cluster_id
    )
    return {name: value for token in tokens for name, value in token.environment.items()}


@contextmanager
def redact_token_values(connection: Connection, host: ServiceHost, integration: Integration) -> Iterator[None]:
    """Redact the values of the token's variables from error output while the block runs.

    A value is redacted for as long as a `Secret` holds it, which is why the list is kept until the end.
    """
    sources = (stored_values(host, integration), configured_values(connection, integration), integration.variables)
    secrets = [Secret(values[name]) for values in sources for name in integration.token_variables if name in values]
    yield
    secrets.clear()


def known_values(connection: Connection, host: ServiceHost, integration: Integration) -> dict[str, str]:
    """Return all values that can be found.

    Those in a record or plan of an earlier hsmctl version take precedence, then the context's, then the host's.
    """
    return {**stored_values(host, integration), **configured_values(connection, integration), **integration.variables}


def token_values(connection: Connection, host: ServiceHost, integration: Integration) -> dict[str, str]:
    """Return the value of each of the token's variables; raise Conflict if one cannot be found."""
    values = known_values(connection, host, integration)
    for name in (variable for variable in integration.token_variables if variable not in values):
        why = f"it is set neither for the token {integration.token} in this context nor in {integration.host}"
        raise Conflict(f"no value for {name}", why, "add it to the environment of the token")
    return {name: values[name] for name in integration.token_variables}
