"""Copies the lab's VPC, subnets, security groups and HSM interfaces into moto's EC2, with the same ids.

So routes, peerings and network ACLs that users create in moto can refer to them. Objects that the lab has removed are
removed from moto too.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from importlib import import_module
from ipaddress import IPv4Network
from typing import Any

from hsmctl.lab.aws.cloudhsm_request import LabVpc
from hsmctl.lab.aws.cloudhsm_state import ClusterRecord, HsmRecord

_VPC_PREFIX = 18
"""Prefix length of the VPC, as in the lab's network document (`address_plan`)."""
_GROUP_PREFIX = "cloudhsm-cluster-"
_INTERFACE_PREFIX = "CloudHSM "

Clusters = Callable[[], Sequence[ClusterRecord]]
"""The current clusters of the lab's region."""


class NetworkMirror:
    """Updates moto's EC2; called before each EC2 request."""

    def __init__(self, vpc: LabVpc, clusters: Clusters, client_groups: Sequence[str]) -> None:
        self._client_groups = client_groups
        self._vpc = vpc
        self._clusters = clusters

    def __call__(self, region: str) -> None:
        """Create the EC2 of a region; in the lab's region, also update it."""
        from moto.ec2.models import ec2_backends

        account = ec2_backends[self._vpc.account_id]
        for name in {region, self._vpc.region}:
            if name in account.regions:
                # The default VPC of a region must get the same ids after each start, whatever request comes first.
                _seed(f"{self._vpc.account_id}/{name}")
                backend = account[name]
                if name == self._vpc.region:
                    self._mirror(backend)

    def _mirror(self, backend: Any) -> None:  # noqa: ANN401 - moto has no types
        if self._vpc.vpc_id not in backend.vpcs:
            self._make_vpc(backend)
        # While the journal is repeated after a restart, VPCs and subnets of users are missing at first.
        clusters = [cluster for cluster in self._clusters() if cluster.vpc_id in backend.vpcs]
        self._mirror_groups(backend, {cluster.security_group: cluster for cluster in clusters})
        subnets = {subnet_id for zone in backend.subnets.values() for subnet_id in zone}
        hsms = ((hsm, cluster) for cluster in clusters for hsm in cluster.hsms.values())
        interfaces = {hsm.eni_id: (hsm, cluster) for hsm, cluster in hsms if hsm.subnet_id in subnets}
        for eni_id in [eni_id for eni_id in _mirrored_interfaces(backend) if eni_id not in interfaces]:
            backend.delete_network_interface(eni_id)
        for eni_id, (hsm, cluster) in interfaces.items():
            if eni_id not in backend.enis:
                _make_interface(backend, hsm, cluster)

    def _make_vpc(self, backend: Any) -> None:  # noqa: ANN401 - moto has no types
        subnets = self._vpc.subnets
        network = IPv4Network(next(iter(subnets.values())).cidr).supernet(new_prefix=_VPC_PREFIX)
        with _fixed_id("vpcs.random_vpc_id", self._vpc.vpc_id):
            backend.create_vpc(str(network), tags=[{"Key": "Name", "Value": "hsmctl lab"}])
        for zone, subnet in subnets.items():
            with _fixed_id("subnets.random_subnet_id", subnet.subnet_id):
                backend.create_subnet(self._vpc.vpc_id, subnet.cidr, availability_zone=zone)
        for group_id in self._client_groups:  # so that rules can refer to them
            with _fixed_id("security_groups.random_security_group_id", group_id):
                backend.create_security_group(group_id, "client host", vpc_id=self._vpc.vpc_id)

    def _mirror_groups(self, backend: Any, wanted: Mapping[str, ClusterRecord]) -> None:  # noqa: ANN401 - moto has no types
        """Create the security group of each cluster (user guide, configure-sg); remove those of deleted clusters."""
        there = {group.id: group for groups in backend.groups.values() for group in groups.values()}
        for group in there.values():
            if group.name.startswith(_GROUP_PREFIX) and group.id not in wanted:
                del backend.groups[group.vpc_id][group.id]
        for group_id, cluster in wanted.items():
            if group_id not in there:
                _make_group(backend, group_id, cluster.cluster_id, cluster.vpc_id)


def _make_group(backend: Any, group_id: str, cluster_id: str, vpc_id: str) -> None:  # noqa: ANN401 - moto has no types
    _seed(group_id)
    name = f"{_GROUP_PREFIX}{cluster_id}-sg"
    with _fixed_id("security_groups.random_security_group_id", group_id):
        backend.create_security_group(name, "CloudHSM cluster security group", vpc_id=vpc_id)
    members = [{"GroupId": group_id}]
    for authorize in (backend.authorize_security_group_ingress, backend.authorize_security_group_egress):
        authorize(group_id, "tcp", "2223", "2225", [], source_groups=members, vpc_id=vpc_id)


def _make_interface(backend: Any, hsm: HsmRecord, cluster: ClusterRecord) -> None:  # noqa: ANN401 - moto has no types
    _seed(hsm.eni_id)
    with _fixed_id("elastic_network_interfaces.random_eni_id", hsm.eni_id):
        interface = backend.create_network_interface(
            hsm.subnet_id,
            hsm.address,
            group_ids=[cluster.security_group],
            description=f"{_INTERFACE_PREFIX}{cluster.cluster_id} {hsm.hsm_id}",
        )
    interface.requester_managed = True
    interface.status = "in-use"


def _mirrored_interfaces(backend: Any) -> list[str]:  # noqa: ANN401 - moto has no types
    """The HSM interfaces in moto."""
    return [eni_id for eni_id, eni in backend.enis.items() if eni.description.startswith(_INTERFACE_PREFIX)]


def _seed(seed: str) -> None:
    from moto.moto_api._internal import mock_random

    mock_random.seed(seed)


@contextmanager
def _fixed_id(maker: str, identifier: str) -> Iterator[None]:
    """Make moto use this id for the next object, by replacing `module.function` of its EC2 models."""
    module_name, _, function = maker.partition(".")
    module = import_module(f"moto.ec2.models.{module_name}")
    usual = getattr(module, function)
    setattr(module, function, lambda: identifier)
    try:
        yield
    finally:
        setattr(module, function, usual)
