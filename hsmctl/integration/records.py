"""Reads the records of integrations from the client hosts.

A record is the file `/etc/hsmctl/integrations/NAME/integration.json` on its host, which the `integration` commands find
through this module. Listing the records also notes their certificates, so that `status` knows them without contacting
the hosts.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict, HsmctlError, NotFound, UsageError
from hsmctl.base.evidence import Failed
from hsmctl.base.fanout import fan_out
from hsmctl.base.settings.hints import ADD_CLIENT
from hsmctl.base.settings.tokens import has_only_tokens
from hsmctl.cluster.certificate_notes import CertificateNotes
from hsmctl.connection import Connection, Service
from hsmctl.integration.io.shell_host import ServiceHost, ServiceHosts
from hsmctl.integration.rules.host import HostFile
from hsmctl.integration.rules.integration import FOLDER, RECORD, Integration, Product, ServiceKey, parse_record


@dataclass(frozen=True, slots=True)
class IntegrationListing:
    """The integrations that were found on the hosts, and the hosts that could not be read."""

    integrations: tuple[Integration, ...]
    unread: Mapping[str, HsmctlError]
    """The error of each host that could not be read, by host name."""


class IntegrationRecords(Service):
    """Finds the integrations on the client hosts of a context."""

    def list(self, hosts: Sequence[str] = ()) -> IntegrationListing:
        """Read the integrations of these hosts in parallel; without `hosts`, read those of all client hosts."""
        names = tuple(dict.fromkeys(hosts)) or self._host_names()
        clock = self.clock
        served: dict[str, Sequence[Integration]] = {}

        def read_host(name: str) -> tuple[Integration, ...]:
            with self.use(ServiceHosts).open(name) as host:
                records = read_records(host, name)
                served[name] = as_served(host, records)
                return records

        outcomes = dict(fan_out(names, read_host, clock=clock))
        ordered = [(name, outcomes[name]) for name in names]
        self._note_certificates({name: served[name] for name, outcome in ordered if not isinstance(outcome, Failed)})
        return IntegrationListing(
            tuple(
                integration
                for _, outcome in ordered
                if not isinstance(outcome, Failed)
                for integration in outcome.value
            ),
            {name: outcome.error for name, outcome in ordered if isinstance(outcome, Failed)},
        )

    def find(self, name: str, host: str) -> Integration:
        """Return the named integration; raise Conflict if the host does not have it.

        Args:
            host: The name of the host; it may be empty if the context has only one.
        """
        by_name = {integration.name: integration for integration in self._read_host(self.choose_host(host))}
        if name not in by_name:
            why = f"{self.choose_host(host)} has {', '.join(by_name) or 'none'}"
            raise NotFound(f"no integration {name}", why, Command("integration list", cluster=None))
        return by_name[name]

    def choose_host(self, host: str) -> str:
        """Return `host`, or if it is empty the only client host; raise UsageError if there are several."""
        if not host and self._host_names()[1:]:
            raise UsageError("cannot choose a host", f"the context has {', '.join(self._host_names())}", "--host NAME")
        return host or self._host_names()[0]

    def _note_certificates(self, by_host: Mapping[str, Sequence[Integration]]) -> None:
        """Note for `status` which certificates each cluster has in use on these hosts, even if it has none."""
        cluster_ids = {integration.cluster_id for installed in by_host.values() for integration in installed}
        if not has_only_tokens(self.context):
            with suppress(HsmctlError):  # the listing needs no access to AWS
                cluster_ids.update(cluster.cluster_id for cluster in self.account.clusters())
        for host, installed in by_host.items():
            for cluster_id in cluster_ids - {""}:
                note_certificates(self.connection, cluster_id, host, installed)

    def _host_names(self) -> tuple[str, ...]:
        """Return the names of the client hosts; raise Conflict if there is none.

        In the lab all hosts are the same machine, so only the first is returned.
        """
        names = self.use(ServiceHosts).names()
        if not names:
            hint = ADD_CLIENT
            raise Conflict("no client host", "integrations run on client hosts", hint)
        if self.context.conveniences.one_machine:
            return names[:1]
        return names

    def _read_host(self, name: str) -> tuple[Integration, ...]:
        with self.use(ServiceHosts).open(name) as host:
            return read_records(host, name)


def read_records(host: ServiceHost, host_name: str) -> tuple[Integration, ...]:
    """Read the integrations on a connected host.

    A record in a folder that does not have the integration's name, such as a backup copy, is ignored.

    Args:
        host_name: The name of the host in the context.
    """
    files = host.files.read(host.files.find(FOLDER, f"*/{RECORD}"))
    by_path = {path: parse_record(file.content, f"{path} on {host_name}") for path, file in files.items()}
    return tuple(
        replace(integration, host=host_name)
        for path, integration in by_path.items()
        if integration.path(RECORD) == path
    )


def as_served(host: ServiceHost, records: Sequence[Integration]) -> list[Integration]:
    """Return the integrations with the certificates that their files hold now, which somebody may have replaced."""
    paths = [record.path(f"{key.kind}.crt") for record in records for key in record.keys if key.certificate]
    files = host.files.read(paths) if paths else {}

    def with_file(record: Integration, key: ServiceKey) -> ServiceKey:
        content = files.get(record.path(f"{key.kind}.crt"), HostFile()).content
        return replace(key, certificate=content) if "-----END CERTIFICATE-----" in content else key

    return [replace(record, keys=tuple(with_file(record, key) for key in record.keys)) for record in records]


def check_no_clash(integration: Integration, host_records: Sequence[Integration]) -> None:
    """Raise Conflict if another integration on the host has the same service or port, or is also Oracle."""
    for other in (record for record in host_records if record.name != integration.name):
        if (
            integration.unit and integration.unit == other.unit
        ) or integration.product is other.product is Product.ORACLE:
            what = (
                f"{integration.unit or integration.product} on {integration.host} "
                f"already has the integration {other.name}"
            )
            raise Conflict(what, "a service can use only one library and one PIN", other.command("show"))
        # Two different specific addresses can share a port; an empty address means all addresses.
        if integration.port and integration.port == other.port and len({integration.address, other.address} - {""}) < 2:
            raise Conflict(f"port {integration.port} is in use", f"{other} listens on it", "--listen PORT")


def note_certificates(connection: Connection, cluster_id: str, host: str, installed: Sequence[Integration]) -> None:
    """Note for `status` the certificates that the host's integrations use with this cluster.

    Args:
        installed: All integrations of the host, whichever cluster they use.
    """
    pems = [
        (key.certificate, integration.name, str(integration.product))
        for integration in installed
        if integration.cluster_id == cluster_id
        for key in integration.keys
        if key.certificate
    ]
    connection.use(CertificateNotes).note_integrations(cluster_id, host, pems)
