"""Copies the lab's VPC, subnets, security groups and HSM interfaces into moto's EC2, with the same ids.

The lab keeps its own description of its network, and leaves the rest of EC2 to the library moto. The copies let routes,
peerings and network ACLs that users create in moto refer to the lab's objects. `MotoService` calls `NetworkMirror`
before each EC2 request, which also removes the copies of objects that the lab has deleted.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from importlib import import_module
from ipaddress import IPv4Network
from typing import Any

from hsmctl.lab.aws.cloudhsm_request import LabVpc
from hsmctl.lab.aws.cloudhsm_state import ClusterRecord, HsmRecord

_VPC_PREFIX_LENGTH = 18
"""Prefix length of the VPC, as in the lab's network document (`address_plan`)."""
_GROUP_PREFIX = "cloudhsm-cluster-"
_INTERFACE_PREFIX = "CloudHSM "

type Clusters = Callable[[], Sequence[ClusterRecord]]
"""A function that returns the current clusters of the lab's region."""


class NetworkMirror:
    """Updates moto's EC2 before each request. `client_groups` are the client hosts' security group ids."""

    def __init__(self, vpc: LabVpc, clusters: Clusters, client_groups: Sequence[str]) -> None:
        self._client_groups = client_groups
        self._vpc = vpc
        self._clusters = clusters

    def __call__(self, region: str) -> None:
        """Make sure that moto has an EC2 backend for the region, and update that of the lab's region."""
        from moto.ec2.models import ec2_backends

        account = ec2_backends[self._vpc.account_id]
        for region_name in {region, self._vpc.region}:
            if region_name in account.regions:
                # The default VPC of a region must get the same ids after each start, whatever request comes first.
                _seed_moto_random(f"{self._vpc.account_id}/{region_name}")
                backend = account[region_name]
                if region_name == self._vpc.region:
                    self._update_backend(backend)

    def _update_backend(self, backend: Any) -> None:  # noqa: ANN401 - moto has no types
        if self._vpc.vpc_id not in backend.vpcs:
            self._make_vpc(backend)
        # After a restart, users' VPCs and subnets are missing until their requests have been replayed.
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
        network = IPv4Network(next(iter(subnets.values())).cidr).supernet(new_prefix=_VPC_PREFIX_LENGTH)
        with _force_id("vpcs.random_vpc_id", self._vpc.vpc_id):
            backend.create_vpc(str(network), tags=[{"Key": "Name", "Value": "hsmctl lab"}])
        for zone, subnet in subnets.items():
            with _force_id("subnets.random_subnet_id", subnet.subnet_id):
                backend.create_subnet(self._vpc.vpc_id, subnet.cidr, availability_zone=zone)
        for group_id in self._client_groups:  # so that rules can refer to them
            with _force_id("security_groups.random_security_group_id", group_id):
                backend.create_security_group(group_id, "client host", vpc_id=self._vpc.vpc_id)

    def _mirror_groups(self, backend: Any, clusters_by_group: Mapping[str, ClusterRecord]) -> None:  # noqa: ANN401 - moto has no types
        """Create the security group of each cluster (user guide, configure-sg); remove those of deleted clusters."""
        existing_groups = {group.id: group for groups in backend.groups.values() for group in groups.values()}
        for group in existing_groups.values():
            if group.name.startswith(_GROUP_PREFIX) and group.id not in clusters_by_group:
                del backend.groups[group.vpc_id][group.id]
        for group_id, cluster in clusters_by_group.items():
            if group_id not in existing_groups:
                _make_group(backend, group_id, cluster.cluster_id, cluster.vpc_id)


def _make_group(backend: Any, group_id: str, cluster_id: str, vpc_id: str) -> None:  # noqa: ANN401 - moto has no types
    _seed_moto_random(group_id)
    name = f"{_GROUP_PREFIX}{cluster_id}-sg"
    with _force_id("security_groups.random_security_group_id", group_id):
        backend.create_security_group(name, "CloudHSM cluster security group", vpc_id=vpc_id)
    members = [{"GroupId": group_id}]
    for authorize in (backend.authorize_security_group_ingress, backend.authorize_security_group_egress):
        authorize(group_id, "tcp", "2223", "2225", [], source_groups=members, vpc_id=vpc_id)


def _make_interface(backend: Any, hsm: HsmRecord, cluster: ClusterRecord) -> None:  # noqa: ANN401 - moto has no types
    _seed_moto_random(hsm.eni_id)
    with _force_id("elastic_network_interfaces.random_eni_id", hsm.eni_id):
        interface = backend.create_network_interface(
            hsm.subnet_id,
            hsm.address,
            group_ids=[cluster.security_group],
            description=f"{_INTERFACE_PREFIX}{cluster.cluster_id} {hsm.hsm_id}",
        )
    interface.requester_managed = True
    interface.status = "in-use"


def _mirrored_interfaces(backend: Any) -> list[str]:  # noqa: ANN401 - moto has no types
    """Return the ids of the HSM interfaces that were copied into moto."""
    return [eni_id for eni_id, eni in backend.enis.items() if eni.description.startswith(_INTERFACE_PREFIX)]


def _seed_moto_random(seed: str) -> None:
    """Seed moto's random numbers, so that the ids it generates next are the same after each restart."""
    from moto.moto_api._internal import mock_random

    mock_random.seed(seed)


@contextmanager
def _force_id(generator_path: str, identifier: str) -> Iterator[None]:
    """Make moto give new objects this id, by patching the generator `module.function` of its EC2 models."""
    module_name, _, function_name = generator_path.partition(".")
    module = import_module(f"moto.ec2.models.{module_name}")
    original_generator = getattr(module, function_name)
    setattr(module, function_name, lambda: identifier)
    try:
        yield
    finally:
        setattr(module, function_name, original_generator)
