"""Says which client hosts a context has, from its settings alone, and suggests how to add one.

hsmctl can run programs on a client that is `remote`, which means that it has a `host` (SSH) or an `exec` command, or
that is named `local`. One with only a `source`, its identity in AWS, serves for network checks alone.
"""

from hsmctl.base.command import Command
from hsmctl.base.settings import Context, ContextKind
from hsmctl.base.settings.hints import HOST, INSTANCE, NAME, set_client
from hsmctl.base.settings.tokens import has_only_tokens


def client_host_names(context: Context) -> tuple[str, ...]:
    """Return the names of the clients on which hsmctl can run programs."""
    return tuple(entry.name for entry in context.clients if entry.has_login)


def has_client_host(context: Context) -> bool:
    """Return whether the context has a client on which hsmctl can run programs."""
    return bool(client_host_names(context))


def client_hint(context: Context, key: str) -> str:
    """Return the hint for a context in which no client has the setting `key`: `host` or `source`.

    For a missing host on AWS, the hint is the guided `config setup`, unless the context has only PKCS#11 tokens and
    nothing of AWS. Otherwise it is the command that gives the setting to the first client, or to a new one. `HOST`,
    `INSTANCE` and `NAME` are placeholders for the operator to fill in.
    """
    if key == "host" and context.kind is ContextKind.AWS and not has_only_tokens(context):
        return "add a client host: " + Command("config setup", cluster=None)
    setting = {key: HOST if key == "host" else INSTANCE}
    if context.clients:
        name = context.clients[0].name
        return f"give {name} a {key}: " + set_client(name, **setting)
    return "add a client host: " + set_client(NAME, **setting)
