"""The emulated network of a running lab: what EC2 reports about it, and which client hosts can reach which HSMs.

The network exists only as a "document": a dict with the rows that the describe operations of EC2 and Direct Connect
return. It is rebuilt for each request from a `NetworkPlan` (addresses and ids), the network faults that were injected
on purpose, and the changes that users made through the AWS API.

If hsmctl's network analysis of that document says that a client host cannot reach an HSM, the HSM is told to refuse the
host, so that connection tests agree with the analysis. The lab's own connections to the HSMs, whose addresses begin
with `tls:`, are never blocked.
"""

import logging
import threading
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from hsmctl.aws.cluster import Hsm, HsmState
from hsmctl.base.errors import Conflict, Unreachable
from hsmctl.lab.aws.cloudhsm_request import SubnetPlace
from hsmctl.lab.aws.cloudhsm_state import ClusterRecord
from hsmctl.lab.configuration import REGION, LabConfiguration
from hsmctl.lab.faults.fault import ActiveFaults, Family, Fault
from hsmctl.lab.faults.network import check_possible, with_faults
from hsmctl.lab.folder import LabFolder, write_private
from hsmctl.lab.hsm.process import NodeProcess
from hsmctl.lab.hsm.provision import outer_certificate
from hsmctl.lab.network.address_plan import HsmInterface, NetworkPlan, host_name
from hsmctl.lab.network.topology import healthy_network
from hsmctl.lab.network.vpc import HSM_PORTS, Document, Row, with_key_store
from hsmctl.net.rules.explain import PathQuery, explain
from hsmctl.net.rules.finding import NetVerdict
from hsmctl.net.rules.snapshot import Snapshot, read_snapshot

CERTIFICATE = "net-certificate"
"""The name of the only network fault that leaves the document unchanged: a proxy presents its own certificate."""
_ANSWER_SECONDS = 10.0

_log = logging.getLogger(__name__)


class LabNetwork:
    """The network of one lab. It is also the `Handler` that applies the faults of the family NETWORK.

    The supervisor sets the four public callbacks after construction, because their providers need this object too.
    """

    def __init__(
        self,
        lab: LabFolder,
        configuration: LabConfiguration,
        active: ActiveFaults,
        clusters: Callable[[], Sequence[ClusterRecord]],
        running: Callable[[str], NodeProcess | None],
    ) -> None:
        self._lab = lab
        self._configuration = configuration
        self._active_faults = active
        self._clusters = clusters
        self._running_process = running
        self._lock = threading.Lock()
        """Held while the HSMs are updated."""
        self.key_stores: Callable[[], Mapping[str, str]] = dict
        """The ids of the connected key stores, by the id of their cluster."""
        self.added_rules: Callable[[], Mapping[str, list[Row]]] = dict
        """The inbound rules that users have added, by the id of their security group."""
        self.remove_revoked: Callable[[Document], None] = lambda _: None
        """Removes the lab's own inbound rules that users have revoked."""
        self.apply_changes: Callable[[Document], None] = lambda _: None
        """Applies the other changes that users have made."""

    @property
    def plan(self) -> NetworkPlan:
        """The addresses and ids of the network, including the current clusters and HSMs."""
        configuration = self._configuration
        # Clusters in VPCs that users created are only in EC2's own answers.
        clusters = [cluster for cluster in self._clusters() if cluster.vpc_id == configuration.vpc_id]
        return replace(
            configuration.network_plan,
            groups=tuple(cluster.security_group for cluster in clusters),
            hsms=tuple(
                interface
                for cluster in clusters
                for interface in _hsm_interfaces(cluster)
                if interface.zone in configuration.subnets
            ),
        )

    def document(self) -> Document:
        """Return the network document with all active faults, users' changes and KMS's interfaces."""
        plan = self.plan
        stores = self.key_stores()
        document = self._build_document(plan)
        for cluster in self._clusters():
            if (store_id := stores.get(cluster.cluster_id)) and cluster.security_group in plan.groups:
                document = with_key_store(document, plan, store_id, cluster.cluster_id, cluster.security_group)
        return document

    def subnets(self, region: str, names: Collection[str]) -> Mapping[str, SubnetPlace]:
        """Return the VPC and zone of each subnet id in `names` that belongs to the lab's network."""
        rows = healthy_network(self.plan)["Subnets"] if region == REGION else ()
        named_rows = (row for row in rows if row["SubnetId"] in names)
        return {
            row["SubnetId"]: SubnetPlace(row["VpcId"], row["AvailabilityZone"], "Ipv6CidrBlockAssociationSet" in row)
            for row in named_rows
        }

    def fault_ids(self) -> set[str]:
        """Return the ids of the active network faults."""
        return {fault.fault_id for fault in self._active_faults.family(Family.NETWORK)}

    def prepare(self, fault: Fault) -> Fault:
        """Return the fault unchanged, or raise Conflict if it is not possible in this lab's network."""
        if fault.name == "net-group" and self.plan.closed_groups:
            why = "the lab has --closed-groups, so its security groups have only the rules that you added"
            raise Conflict("net-group is not possible here", why, "aws ec2 revoke-security-group-ingress")
        if fault.name != CERTIFICATE and not self.plan.has_all_links:
            check_possible(fault.name, self.plan.topology)
        return fault

    def apply(self, _: Fault) -> None:
        """Apply the active faults to the HSMs."""
        self.update_hsms()

    def update_hsms(self, hsm_id: str | None = None) -> None:
        """Make every HSM, or only `hsm_id`, refuse the client hosts that the network now blocks."""
        with self._lock:
            self._update_hsms(hsm_id)

    def _build_document(self, plan: NetworkPlan) -> Document:
        """Build the document of a healthy network, then apply the faults and the users' changes."""
        faults = [fault for fault in self._active_faults.family(Family.NETWORK) if fault.name != CERTIFICATE]
        document = with_faults(healthy_network(plan), plan, faults)
        self.remove_revoked(document)
        self.apply_changes(document)
        return document

    def _update_hsms(self, hsm_id: str | None) -> None:
        """Analyze the current network, and tell each HSM, or only `hsm_id`, which client hosts to refuse.

        The inbound rules that users have added are held by moto, the EC2 emulator, and not by the document. They are
        merged in here, so that the analysis sees them.
        """
        plan = self.plan
        document = self._build_document(plan)
        added_rules = self.added_rules()
        for group in document["SecurityGroups"]:
            group["IpPermissions"] += added_rules.get(group["GroupId"], ())
        snapshot = read_snapshot(document)
        for interface in plan.hsms:
            if hsm_id in (None, interface.hsm_id):
                foreign = bool(self._active_faults.of(CERTIFICATE, hsm=interface.hsm_id))
                self._set_client_access(interface.hsm_id, _blocked_hosts(snapshot, plan, interface), foreign=foreign)

    def _set_client_access(self, hsm_id: str, blocked_hosts: bytes | None, *, foreign: bool) -> None:
        """Tell an HSM which client hosts to refuse and which certificate to present, if that has changed.

        Args:
            blocked_hosts: The names of the hosts, separated by spaces; empty blocks all hosts, and None blocks none.
            foreign: Whether the HSM presents a proxy's certificate instead of its own.
        """
        folder = self._lab.node(hsm_id)
        blocked_before = folder.closed.read_bytes() if folder.closed.exists() else None
        if (blocked_before, folder.foreign_certificate.exists()) == (
            blocked_hosts,
            foreign,
        ) or not folder.record.exists():
            return
        _write_or_delete(folder.closed, blocked_hosts)
        _write_or_delete(folder.foreign_certificate, outer_certificate("Example", "proxy") if foreign else None)
        try:
            # The command `face_clients` makes the HSM's process read these two files again.
            if process := self._running_process(hsm_id):
                process.call("face_clients", _ANSWER_SECONDS)
        except Unreachable as error:
            _log.warning("%s applies the network faults only after a restart: %s", hsm_id, error)


def _write_or_delete(path: Path, data: bytes | None) -> None:
    """Write a file, or delete it if `data` is None."""
    if data is None:
        path.unlink(missing_ok=True)
    else:
        write_private(path, data)


def _hsm_interfaces(cluster: ClusterRecord) -> list[HsmInterface]:
    return [
        HsmInterface(
            hsm_id=hsm.hsm_id,
            zone=hsm.zone,
            eni_id=hsm.eni_id,
            address=hsm.address,
            group_id=cluster.security_group,
            dual_stack=cluster.dual_stack,
        )
        for hsm in cluster.hsms.values()
    ]


def _blocked_hosts(snapshot: Snapshot, plan: NetworkPlan, interface: HsmInterface) -> bytes | None:
    """Return the names of the client hosts that cannot reach an HSM: empty for all, None for none.

    This is the content of the file `NodeFolder.closed`.
    """
    names = [host_name(host_plan.host) for host_plan in plan.hosts if _is_blocked(snapshot, host_plan, interface)]
    if not names:
        return None
    if len(names) == len(plan.hosts):
        return b""
    return " ".join(names).encode()


def _is_blocked(snapshot: Snapshot, plan: NetworkPlan, interface: HsmInterface) -> bool:
    """Return whether the network blocks the connections from the plan's client host to an HSM.

    This runs the analysis of `hsmctl net explain` for port 2223. `snapshot` is the network document in the form that
    the analysis reads.
    """
    hsm = Hsm(
        hsm_id=interface.hsm_id,
        state=HsmState.ACTIVE,
        zone=interface.zone,
        eni_id=interface.eni_id,
        address=interface.address,
    )
    question = PathQuery(hsm=hsm, ports=HSM_PORTS[:1], group_id=interface.group_id)
    return any(pair.verdict is NetVerdict.BLOCKED for pair in explain(snapshot, plan.client, question))
