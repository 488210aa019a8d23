"""The path of a packet: its hops, the findings at each hop, and whether group references still work.

A path is followed once for a client and an HSM. Only network ACLs depend on ports, so they are stored as crossings and
checked later, once for each port. A problem does not end the path: what follows is checked as if packets could pass,
so that one check shows every problem.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from hsmctl.net.rules.acl import Crossing, PortRange, check_crossing
from hsmctl.net.rules.endpoint import Endpoint, Subnet
from hsmctl.net.rules.finding import Direction, Hop, HopKind, NetFinding, verdict_of
from hsmctl.net.rules.missing_data import not_read
from hsmctl.net.rules.on_premises import SiteGateway, links_of
from hsmctl.net.rules.security_group import GroupReferences
from hsmctl.net.rules.snapshot import Snapshot


class PacketFlow(NamedTuple):
    """The direction of a packet and its two ends."""

    direction: Direction
    source: Endpoint
    destination: Endpoint


CheckedHop = tuple[Hop, tuple[NetFinding, ...]]
"""A hop and its findings."""


@dataclass(slots=True, kw_only=True)
class PathStep:
    """A hop of the path; one with a crossing is an ACL that must still be checked for a port."""

    kind: HopKind
    id: str
    leads_to: str = ""
    findings: list[NetFinding] = field(default_factory=list)
    crossing: Crossing | None = None


class PacketPath:
    """The path from one end of a connection to the other."""

    def __init__(self, snapshot: Snapshot, flow: PacketFlow) -> None:
        self.snapshot = snapshot
        self.flow = flow
        self.steps: list[PathStep] = []
        self.references = GroupReferences()
        self.via: set[str] = set()
        """The gateways, peerings and appliances on the path."""
        self.left_subnets: set[str] = set()
        """The subnets whose route tables have forwarded the packet."""
        self.has_new_source = False
        """Whether a NAT gateway changed the source address, so that nothing behind it can be checked by address."""
        self.site_gateway: SiteGateway | None = None

    @property
    def direction(self) -> Direction:
        """Whether these are the client's packets or the HSM's."""
        return self.flow.direction

    @property
    def family(self) -> int:
        """4 or 6."""
        return self.destination.address.family

    @property
    def destination(self) -> Endpoint:
        """The destination."""
        return self.flow.destination

    def add_hop(self, kind: HopKind, identifier: str, leads_to: str = "", *, via: bool = False) -> None:
        """Add the next hop; `via` marks the hops by which the two directions are compared."""
        self.steps.append(PathStep(kind=kind, id=identifier, leads_to=leads_to))
        if via:
            self.via.add(identifier)

    def add_findings(self, *findings: NetFinding | None) -> None:
        """Add findings to the current hop."""
        self.steps[-1].findings.extend(finding for finding in findings if finding is not None)

    def cross_border(self, subnets: Sequence[Subnet], *, egress: bool) -> None:
        """Enter or leave a subnet, or one of several that the packet may be in."""
        if self.has_new_source:
            return
        acls = self.snapshot.acls
        subnet_acls = tuple((subnet.id, acls[subnet.id]) for subnet in subnets if subnet.id in acls)
        self.add_hop(HopKind.NETWORK_ACL, "|".join(sorted({acl.id for _, acl in subnet_acls})) or "network ACL")
        unread_subnet_ids = [subnet.id for subnet in subnets if subnet.id not in acls]
        self.add_findings(
            *(
                not_read("NetworkAcls", f"the network ACL of {subnet_id}", self.direction)
                for subnet_id in unread_subnet_ids
            )
        )
        if subnet_acls:
            remote = self.destination if egress else self.flow.source
            self.steps[-1].crossing = Crossing(subnets=subnet_acls, egress=egress, remote=remote.address)

    def limit_references(self, references: GroupReferences) -> None:
        """Record that references to the sender's groups stop working here; later hops cannot restore them."""
        if self.references.ingress is True:
            self.references = references

    def follow_links(self, gateway: SiteGateway) -> None:
        """Leave or enter AWS through the links of a gateway."""
        self.site_gateway = gateway
        if self.flow.source.vpc_id:
            links = links_of(self.snapshot, gateway, site=self.destination, hsm=self.flow.source)
        else:
            links = links_of(self.snapshot, gateway, site=self.flow.source, hsm=self.destination)
        best_link = links.best
        if best_link:
            self.add_hop(best_link.kind, best_link.id)
        else:
            self.add_hop(HopKind.VPN, f"links of {gateway.gateway_id}")
        self.add_findings(*links.weigh(self.direction))

    @property
    def findings(self) -> Iterator[NetFinding]:
        """All findings so far, in the order of the path, without those of ACLs."""
        return (finding for step in self.steps for finding in step.findings)

    @property
    def blocked(self) -> bool:
        """Whether the path is blocked for every port."""
        return any(finding.blocks for finding in self.findings)

    def hops_for_ports(self, span: PortRange) -> Iterator[CheckedHop]:
        """Every hop with its findings for these ports."""
        for step in self.steps:
            findings = tuple(step.findings)
            if step.crossing is not None:
                denial = check_crossing(step.crossing, span, self.direction)
                if denial is not None:
                    findings += (denial,)
            yield make_hop(step.kind, step.id, findings, step.leads_to), findings


def make_hop(kind: HopKind, identifier: str, findings: Sequence[NetFinding], leads_to: str = "") -> Hop:
    """Make a hop from its findings."""
    if not findings:
        return Hop(kind=kind, id=identifier, leads_to=leads_to)
    return Hop(
        kind=kind,
        id=identifier,
        leads_to=leads_to,
        verdict=verdict_of(findings),
        codes=tuple(finding.code for finding in findings),
    )
