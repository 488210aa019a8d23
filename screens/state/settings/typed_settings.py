"""Handles the form fields that are settings of the context rather than options of the command.

These are a new client host, and the client hosts and CA file of a new cluster. The latter form the cluster's *table*,
its `cluster.NAME` section in the configuration file. `TypedSettings` applies them to the connection while the command
makes its plan, and then saves or drops them.

Besides the three fields named below, `name` is the new cluster's name and `host` the new host's. `source` (the host's
instance or address in AWS), `sudo`, `cli` and `config_folder` are the host's settings of those names.
"""

import shlex
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from hsmctl.app.form_fields import FieldValues, Form, FormAnswer, command_line, first
from hsmctl.base.command import commands_in
from hsmctl.base.errors import Conflict, UsageError
from hsmctl.base.settings import Context, Settings
from hsmctl.base.settings.editor import edit_config
from hsmctl.base.settings.entries import ClusterEntry
from hsmctl.base.settings.loader import context_from, read
from hsmctl.base.settings.typed import typed_settings
from hsmctl.connection import Connection
from hsmctl.screens.state.words.shell_commands import for_shell

ADDRESS = "ssh"
"""The name of the field with the SSH address; it is filled only for a new host."""
HOSTS = "own_hosts"
"""The name of the field with the new cluster's client hosts."""
CA_FILE = "own_ca"
"""The name of the field with the new cluster's CA file."""
LOCAL = "local"


def client_entry(address: str, source: str, *, sudo: bool) -> dict[str, Any]:
    """Return a host as the configuration file has it; `address` is as for ssh, or `local`."""
    entry: dict[str, Any] = {"name": LOCAL}
    if address != LOCAL:
        user, _, host = address.rpartition("@")
        entry = {"name": host, "host": host}
        if user:
            entry["user"] = user
    if source:
        entry["source"] = source
    if sudo:
        entry["sudo"] = True
    return entry


def shell_line(form: Form, values: FieldValues, begin: Sequence[str] = (), break_glass: str = "") -> str:
    """Return the shell line that does the same as the form, with `config set` first if settings were typed.

    Args:
        begin: The global options that follow `hsmctl`.
    """
    secret_names = {field.name for field in form.fields if field.secret}
    public_values = {name: texts for name, texts in values.items() if name not in secret_names}
    line = command_line(form, public_values, begin, break_glass)
    settings: dict[str, Any] = {}
    # A host's name is part of each of its keys, so it is set by itself only if there is no other key.
    if host := _typed_host(values):
        settings |= {
            f"clients.{host['name']}.{key}": value for key, value in host.items() if key != "name" or len(host) == 1
        }
    name = first(values, "name") or "NAME"
    settings |= {f"cluster.{name}.{key}": value for key, value in _typed_table(values).items()}
    if not settings:
        return line
    words = [word for setting in typed_settings(settings).items() for word in setting]
    return shlex.join(("hsmctl", *begin, "config", "set", *words)) + f" && {line}"


def _typed_host(values: FieldValues) -> dict[str, Any]:
    """Return the new client host as the configuration file has it; empty if none is typed."""
    if not first(values, ADDRESS):
        return {}
    entry = client_entry(first(values, ADDRESS), first(values, "source"), sudo=bool(first(values, "sudo")))
    entry["name"] = first(values, "host")
    return entry | {name: first(values, name) for name in ("cli", "config_folder") if first(values, name)}


def _typed_table(values: FieldValues) -> dict[str, Any]:
    """Return the table of the new cluster as the configuration file has it; empty if it needs none."""
    hosts = list(values.get(HOSTS, ()))
    if first(values, "name") and first(values, ADDRESS):
        hosts.append(first(values, "host"))
    table: dict[str, Any] = {}
    if hosts:
        table["clients"] = hosts
    if ca_file := first(values, CA_FILE):
        table["customer_ca"] = str(Path(ca_file).absolute())
    return table


class TypedSettings:
    """Applies a form's settings temporarily, while its plan is made and shown, until `save` or `drop`.

    Each form has one instance. `run` can be called again with other values, and then replaces them.

    The form calls `save` just before the first step of a confirmed plan, and `drop` whenever the command or its
    confirmation ends. Thus a cancelled plan leaves no table for a cluster that was never created. `drop` does nothing
    after `save`.
    """

    def __init__(self, connection: Connection, path: Path) -> None:
        self._connection = connection
        self._path = path
        self._saved: Settings | None = None
        """The settings to return to; None while nothing is tried out."""
        self._host: dict[str, Any] = {}
        self._tables: dict[str, dict[str, Any]] = {}

    def run(self, values: FieldValues, command: Callable[[], FormAnswer]) -> FormAnswer:
        """Run the form's command with the typed settings in effect.

        A new host is saved as soon as the command succeeds, unless the form also has settings for a new cluster. It is
        saved too if the command fails with advice to run another command on that host, which would not know the host
        otherwise.

        Raises HsmctlError if a value is invalid, the command fails, or the file cannot be written.
        """
        saved = self._without_typed()
        context = self._with_table(self._with_host(saved.context, values), values)
        if context != self._connection.context:
            self._saved = saved
            self._connection.use_settings(replace(saved, context=context))
        try:
            answer = self._run_keeping_advised_host(command)
            if not self._tables:
                self.save()
        except BaseException:
            self.drop()
            raise
        return answer

    def _run_keeping_advised_host(self, command: Callable[[], FormAnswer]) -> FormAnswer:
        """Run the command, and save the new host if the error's hint names it."""
        try:
            return command()
        except Conflict as error:
            name = self._host.get("name")
            if self._tables or not any(name in advised.arguments for advised in commands_in(error.hint)):
                raise
            self.save()
            advice = for_shell(error.hint, self._connection.context)
            raise Conflict(error.what, error.why, f"{name} is now saved in the context; " + advice) from error

    def save(self) -> None:
        """Write the typed settings to the configuration file.

        A cluster's table stays in memory only, until hsmctl ends, if the file lacks the context or one of the table's
        hosts.
        """
        if self._saved is None:
            return
        context = self._connection.context
        if self._host:
            with edit_config(self._path) as file:
                file.set(context.name, typed_settings({"clients": [self._host]}))
            self._saved = replace(self._saved, context=replace(self._saved.context, clients=context.clients))
        for name, table in self._tables.items():
            in_file = read(self._path).get(context.name)
            if in_file and {client.name for client in in_file.clients}.issuperset(table.get("clients", ())):
                with edit_config(self._path) as file:
                    file.set(context.name, typed_settings({"cluster": {name: table}}))
        self._saved = None

    def drop(self) -> None:
        """Remove the typed settings from the connection, unless they were saved."""
        if self._saved:
            self._connection.use_settings(self._without_typed())
            self._saved = None

    def _without_typed(self) -> Settings:
        """Return the settings without the hosts and tables that are tried out. Others may have been saved meanwhile."""
        settings = self._connection.settings
        if self._saved is None:
            return settings
        saved = self._saved.context
        return replace(settings, context=replace(settings.context, clients=saved.clients, cluster=saved.cluster))

    def _with_host(self, context: Context, values: FieldValues) -> Context:
        """Return the context with the typed host, and remember that host for `save`."""
        self._host = {}
        entry = _typed_host(values)
        if not entry:
            return context
        (client,) = context_from(context.name, {"clients": [entry]}, self._path).clients
        if client in context.clients:  # its plan was cancelled, and is asked for again
            return context
        if any(other.name == client.name for other in context.clients):
            raise UsageError(client.name, "it is already saved with other settings", f"change them in {self._path}")
        self._host = entry
        return replace(context, clients=(*context.clients, client))

    def _with_table(self, context: Context, values: FieldValues) -> Context:
        """Give the new cluster a table in the context; without one, every host is expected to reach every cluster."""
        self._tables = {}
        name = first(values, "name")
        table = _typed_table(values)
        hosts = table.get("clients", ())
        entry = ClusterEntry(clients=tuple(hosts) or None)
        if "customer_ca" in table:
            entry = replace(entry, customer_ca=Path(table["customer_ca"]))
        if not table or name in context.cluster:
            return context
        if unknown := set(hosts) - {client.name for client in context.clients}:
            raise UsageError("Client hosts", f"the context has no host {min(unknown)}", "pick them from the list")
        self._tables = {name: table}
        return replace(context, cluster={**context.cluster, name: entry})
