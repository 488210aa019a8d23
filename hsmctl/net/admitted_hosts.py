"""Lists the EC2 instances that the network configuration allows to reach a cluster's HSMs.

The setup dialog suggests these instances as client hosts, and `posture check` uses them too. They are derived from the
cluster's exposure, the result of `net exposure`: the network interfaces and address ranges (sources) that can reach the
HSMs.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from hsmctl.aws.cluster import Cluster
from hsmctl.connection import Service
from hsmctl.host.rules.probe import LOCAL, PORTS
from hsmctl.net.collect import Collection, NetCollector
from hsmctl.net.endpoints import Endpoints, without_absent_hsms
from hsmctl.net.io.aws_network import AwsNetwork, InstanceDetails
from hsmctl.net.rules.aws_query import NetworkFailure, NetworkKind, NetworkQuery, SelectBy
from hsmctl.net.rules.cidr import Cidr
from hsmctl.net.rules.endpoint import Interface
from hsmctl.net.rules.exposure import AccessSource, AccessSourceKind, Exposure, Registered, find_exposure
from hsmctl.net.rules.json_row import row_of

_PLAIN_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,127}")
"""The Name tags that are safe to pass to ssh. Anyone who may tag an instance chooses its name."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AdmittedHost:
    """An instance that may connect to the HSMs."""

    instance_id: str
    interface_id: str
    address: str
    name: str = ""
    """The instance's Name tag; empty if it has none or it could not be read."""
    login_obstacle: str = ""
    """Why hsmctl cannot run commands there, such as "Windows" or "stopped"; empty if no reason is known."""
    admitted_as: str = ""
    """The address range or interface that the HSMs' security group allows."""

    @property
    def has_plain_name(self) -> bool:
        """Whether its Name tag can be the name of a client; `LOCAL` is reserved for this machine."""
        return self.name != LOCAL and bool(_PLAIN_NAME.fullmatch(self.name))


class AdmittedHosts(Service):
    """Finds the instances that can reach a cluster's HSMs, with the analysis of `net exposure`."""

    def find(self, cluster: Cluster) -> tuple[list[AdmittedHost], list[str]]:
        """Return the instances that can reach the HSMs, and a message for each read that failed.

        Members of the security groups that the HSMs allow come first.

        Raises HsmctlError if the credentials are not accepted.
        """
        ends = Endpoints(cluster=without_absent_hsms(cluster), clients=())
        collection = self.use(NetCollector).collect_exposure(ends)
        registered = Registered(clients=(), hsms=ends.hsms)
        exposure = find_exposure(collection.snapshot, registered, tuple(PORTS), members_known=True)
        return self.find_in_exposure(cluster, exposure, collection, registered)

    def find_in_exposure(
        self, cluster: Cluster, exposure: Exposure, collection: Collection, registered: Registered
    ) -> tuple[list[AdmittedHost], list[str]]:
        """Return the unregistered instances among an exposure's sources, and a message for each failed read.

        An interface is looked up in the snapshot; for a prefix, the interfaces of its subnet are read from AWS. An
        instance with several such interfaces is listed once, with the first.

        Args:
            collection: The network snapshot from which `exposure` was computed; its `holes` are the data that could not
                be read.
            registered: The known clients and the HSMs, whose interfaces are left out.
        """
        sources = [access.source for access in exposure.opened]
        read_failures = [f"{hole.action}: {hole.why}" for hole in collection.holes]
        interfaces_by_id = collection.snapshot.interfaces or {}
        interfaces = [(source, interfaces_by_id[source.name]) for source in sources if source.name in interfaces_by_id]
        interfaces += self._find_interfaces_in_ranges(cluster.region, sources, read_failures)
        by_instance: dict[str, tuple[AccessSource, Interface]] = {}
        for source, interface in interfaces:
            if interface.instance_id and interface.addresses and not registered.includes_interface(interface):
                by_instance.setdefault(interface.instance_id, (source, interface))
        details_by_id = (
            self._read_instance_details(cluster.region, tuple(by_instance), read_failures) if by_instance else {}
        )
        hosts = []
        for instance_id, (source, interface) in by_instance.items():
            details = details_by_id.get(instance_id, InstanceDetails())
            host = AdmittedHost(
                instance_id=instance_id,
                interface_id=interface.id,
                address=str(interface.addresses[0]),
                name=details.name,
                admitted_as=source.name,
                login_obstacle=details.login_obstacle,
            )
            hosts.append(host)
        return hosts, list(dict.fromkeys(read_failures))

    def _find_interfaces_in_ranges(
        self, region: str, sources: Iterable[AccessSource], read_failures: list[str]
    ) -> Iterator[tuple[AccessSource, Interface]]:
        """Yield each allowed address range with each interface in it; append a failed read to `read_failures`.

        A source's `place` is the id of its subnet. A range outside AWS has none, and is skipped.
        """
        ranges = [source for source in sources if source.kind is AccessSourceKind.RANGE and source.place]
        if not ranges:
            return
        subnets = tuple(dict.fromkeys(source.place for source in ranges))
        query = NetworkQuery(kind=NetworkKind.INTERFACES, region=region, select_by=SelectBy.BY_SUBNET, values=subnets)
        answer = self.use(AwsNetwork).read(query)
        if isinstance(answer, NetworkFailure):
            read_failures.append(f"{answer.action}: {answer.why}")
            return
        for row in answer.rows:
            interface = Interface.read(row_of(row, "NetworkInterfaces"))
            for source in ranges:
                if source.place == interface.subnet_id and interface.address_in(Cidr.parse(source.name)):
                    yield source, interface

    def _read_instance_details(
        self, region: str, instance_ids: Sequence[str], read_failures: list[str]
    ) -> dict[str, InstanceDetails]:
        """Return the details of the instances by id; append a failed read to `read_failures`."""
        answer = self.use(AwsNetwork).instances(region, instance_ids)
        if isinstance(answer, NetworkFailure):
            read_failures.append(f"{answer.action}: {answer.why}")
            return {}
        return answer
