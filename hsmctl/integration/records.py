"""Finds the records of integrations on client hosts."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict, HsmctlError, UsageError
from hsmctl.base.evidence import Failed
from hsmctl.base.fanout import each
from hsmctl.base.settings.hints import ADD_CLIENT
from hsmctl.base.settings.tokens import has_only_tokens
from hsmctl.cluster.certificate_notes import CertificateNotes
from hsmctl.connection import Connection, Service
from hsmctl.integration.io.shell_host import ServiceHost, ServiceHosts
from hsmctl.integration.rules.integration import FOLDER, RECORD, Integration, parse_record


@dataclass(frozen=True, slots=True)
class IntegrationListing:
    """The integrations of some hosts."""

    integrations: tuple[Integration, ...]
    unread: Mapping[str, HsmctlError]
    """Why a host could not be read, by its name."""


class IntegrationRecords(Service):
    """The integrations on the client hosts of a context."""

    def list(self, hosts: Sequence[str] = ()) -> IntegrationListing:
        """The integrations on these hosts, or on all."""
        names = tuple(dict.fromkeys(hosts)) or self._names()
        clock = self.clock
        outcomes = dict(each(names, self._read, clock=clock))
        ordered = [(name, outcomes[name]) for name in names]
        self._note_certificates({name: outcome.value for name, outcome in ordered if not isinstance(outcome, Failed)})
        return IntegrationListing(
            tuple(one for _, outcome in ordered if not isinstance(outcome, Failed) for one in outcome.value),
            {name: outcome.error for name, outcome in ordered if isinstance(outcome, Failed)},
        )

    def find(self, name: str, host: str) -> Integration:
        """One integration; raises Conflict if the host has none of this name."""
        found = {one.name: one for one in self._read(self.host_named(host))}
        if name not in found:
            why = f"{self.host_named(host)} has {', '.join(found) or 'none'}"
            raise Conflict(f"no integration {name}", why, Command("integration list", cluster=None))
        return found[name]

    def host_named(self, host: str) -> str:
        """The named host, or the only one; raises UsageError if there are several."""
        if not host and self._names()[1:]:
            raise UsageError("cannot choose a host", f"the context has {', '.join(self._names())}", "--host NAME")
        return host or self._names()[0]

    def _note_certificates(self, by_host: Mapping[str, Sequence[Integration]]) -> None:
        """Tell `status` which integrations each cluster has on these hosts, also if it has none."""
        cluster_ids = {integration.cluster_id for installed in by_host.values() for integration in installed}
        if not has_only_tokens(self.context):
            with suppress(HsmctlError):  # the listing needs no access to AWS
                cluster_ids.update(cluster.cluster_id for cluster in self.account.clusters())
        for host, installed in by_host.items():
            for cluster_id in cluster_ids - {""}:
                note_certificates(self.connection, cluster_id, host, installed)

    def _names(self) -> tuple[str, ...]:
        """The hosts; those of a lab are all the same machine."""
        names = self.use(ServiceHosts).names()
        if not names:
            hint = ADD_CLIENT
            raise Conflict("no client host", "integrations run on client hosts", hint)
        if self.context.conveniences.one_machine:
            return names[:1]
        return names

    def _read(self, name: str) -> tuple[Integration, ...]:
        with self.use(ServiceHosts).open(name) as host:
            return records_on(host, name)


def records_on(host: ServiceHost, name: str) -> tuple[Integration, ...]:
    """The integrations on a connected host, which has this name in the context; copies of their folders are ignored."""
    files = host.files.read(host.files.find(FOLDER, f"*/{RECORD}"))
    found = {path: parse_record(file.content, f"{path} on {name}") for path, file in files.items()}
    return tuple(replace(one, host=name) for path, one in found.items() if one.path(RECORD) == path)


def note_certificates(connection: Connection, cluster_id: str, host: str, installed: Sequence[Integration]) -> None:
    """Tell `status` about the certificates of a cluster; `installed` are all integrations of the host."""
    pems = [
        (key.certificate, integration.name, str(integration.product))
        for integration in installed
        if integration.cluster_id == cluster_id
        for key in integration.keys
        if key.certificate
    ]
    connection.use(CertificateNotes).note_integrations(cluster_id, host, pems)
