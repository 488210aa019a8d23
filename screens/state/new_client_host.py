"""A client host that is typed into a form: its entry, and the context that gets it."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

from hsmctl.app.form_fields import FieldValues, FormAnswer, first
from hsmctl.base.errors import UsageError
from hsmctl.base.settings import Context
from hsmctl.base.settings_additions import add_client, add_cluster_table
from hsmctl.base.settings_clusters import ID_PREFIX
from hsmctl.base.settings_entries import ClusterEntry
from hsmctl.base.settings_loader import context_from
from hsmctl.connection import Connection

ADDRESS = "ssh"
"""The field that only the form of a new host fills."""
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


def with_new_host(connection: Connection, path: Path, values: FieldValues, run: Callable[[], FormAnswer]) -> FormAnswer:
    """Run a command with the typed host in the context. Only if it gets as far as its plan is the host saved.

    A restored cluster gets a table with that host. Without one, every host is expected to reach it and its original.

    Raises:
        HsmctlError: a value is invalid, the command fails, or the file cannot be written.
    """
    entry = client_entry(first(values, ADDRESS), first(values, "source"), sudo=bool(first(values, "sudo")))
    entry["name"] = first(values, "host")
    entry.update({name: first(values, name) for name in ("cli", "config_folder") if first(values, name)})
    settings = connection.settings
    context = settings.context
    (client,) = context_from(context.name, {"clients": [entry]}, path).clients
    is_new = client not in context.clients  # not if its plan was cancelled, and is asked for again
    if is_new:
        if any(other.name == client.name for other in context.clients):
            raise UsageError(client.name, "it is already saved with other settings", f"change them in {path}")
        context = replace(context, clients=(*context.clients, client))
    tables = dict(context.cluster)
    restored_name = _restored_name(context, values)
    if restored_name:
        tables[restored_name] = ClusterEntry(clients=(client.name,))
    if not is_new and not restored_name:
        return run()
    saved = settings
    connection.use_settings(replace(settings, context=replace(context, cluster=tables)))
    try:
        answer = run()
        if is_new:
            add_client(path, context.name, entry)
            saved = replace(settings, context=context)
        if restored_name:
            add_cluster_table(path, context.name, restored_name, {"clients": [client.name]})
    except BaseException:
        connection.use_settings(saved)
        raise
    return answer


def _restored_name(context: Context, values: FieldValues) -> str:
    """Return the name of the cluster that is restored, if it can get a table and has none."""
    name = first(values, "name")
    if not first(values, "backup") or name in context.cluster or name.startswith(ID_PREFIX):
        return ""
    return name
