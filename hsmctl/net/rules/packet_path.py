"""Records the path of a packet in one direction: its hops, and the findings at each hop.

`vpc_path.py` and `transit_path.py` follow the routes in a network snapshot and append to a `PacketPath`; `explain.py`
then evaluates it. The path also tracks whether security group rules that name the sender's group can still match at its
end.

A path is followed once for a client and an HSM. Only network ACLs and an appliance's security groups depend on ports,
so they are stored as "crossings" and "openings", and checked later, once for each port. A problem does not end the
path: what follows is checked as if packets could pass, so that one check shows every problem.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from hsmctl.net.rules.acl import Crossing, PortRange, check_crossing
from hsmctl.net.rules.endpoint import Endpoint, Interface, Subnet
from hsmctl.net.rules.finding import Direction, Hop, HopKind, NetFinding, NetVerdict, verdict_of
from hsmctl.net.rules.middleboxes import NAT_PORTS
from hsmctl.net.rules.missing_data import not_read_finding
from hsmctl.net.rules.on_premises import SiteGateway, SiteLinks, check_gateway_links, possible_gateways
from hsmctl.net.rules.route import Route
from hsmctl.net.rules.security_group import GroupReferences, Opening, check_passage
from hsmctl.net.rules.snapshot import Snapshot
from hsmctl.net.rules.transit_gateway import VpcAttachment


class PacketFlow(NamedTuple):
    """The direction of a packet and its two ends."""

    direction: Direction
    source: Endpoint
    destination: Endpoint
    way: int = 0
    """The index of the alternative to take wherever AWS chooses among several, such as NAT addresses."""
    avoids_public_nat: bool = False
    """Whether a public NAT gateway counts as a dead end, because the way through it was found blocked."""


type CheckedHop = tuple[Hop, tuple[NetFinding, ...]]
"""A hop and its findings."""


@dataclass(slots=True, kw_only=True)
class PathStep:
    """A hop of the path; one with a crossing is an ACL that must still be checked for a port."""

    kind: HopKind
    id: str
    leads_to: str = ""
    findings: list[NetFinding] = field(default_factory=list)
    crossing: Crossing | None = None
    openings: list[Opening] = field(default_factory=list)
    """The request as the security groups of an appliance see it, on its way in and out."""
    is_gone: bool = False
    """Whether the hop no longer exists. It is blocked then, even if only the route to it has a finding."""


class PacketPath:
    """The path from one end of a connection to the other, which grows as the packet is followed.

    `references` says whether security group rules that name the other end's group can still match: separately for the
    HSM's `ingress` rules and the client's `egress` rules, each True, False or None for unknown. `site_gateway` is the
    gateway to an on-premises network (a "site") that the path passes, if any.
    """

    def __init__(self, snapshot: Snapshot, flow: PacketFlow) -> None:
        self.snapshot = snapshot
        self.flow = flow
        self.steps: list[PathStep] = []
        self.references = GroupReferences()
        self.via: set[str] = set()
        """The gateways, peerings and appliances on the path."""
        self.left_subnets: set[str] = set()
        """The subnets whose route tables have forwarded the packet."""
        self.earlier_senders: list[Endpoint] = []
        """The senders that NAT gateways have replaced, the client first; `flow` has the present one."""
        self.has_unknown_source = False
        """Whether the packet passed NAT that was not read, so that nothing can be checked by address."""
        self.public_nat_step: int | None = None
        """The index of the first step that is a public NAT gateway."""
        self.inspections: list[VpcAttachment] = []
        """The attachments of the VPCs that the packet only passes through."""
        self.ways = 1
        """The largest number of ways among which AWS chooses at some hop."""
        self.site_gateway: SiteGateway | None = None
        self.unmodelled = ""
        """The id of the resource, such as a Connect attachment, behind which hsmctl cannot follow the packet."""
        self.tunnel_advice: dict[str, str] = {}
        """By the sentence of a finding that holds only if an appliance has no tunnel: what to do if it has one."""

    @property
    def direction(self) -> Direction:
        """Whether this is the path of the client's requests or of the HSM's replies."""
        return self.flow.direction

    @property
    def family(self) -> int:
        """The IP version, 4 or 6."""
        return self.destination.address.family

    @property
    def destination(self) -> Endpoint:
        """The endpoint that the packet is currently addressed to."""
        return self.flow.destination

    @property
    def sender(self) -> Endpoint:
        """The original sender, before any NAT gateway replaced its address."""
        return next(iter(self.earlier_senders), self.flow.source)

    def choose[T](self, alternatives: Sequence[T]) -> T:
        """Return the alternative that `flow.way` selects.

        Their number is recorded in `self.ways`, so that the caller can follow the others too.
        """
        self.ways = max(self.ways, len(alternatives))
        return alternatives[self.flow.way % len(alternatives)]

    def avoids(self, route: Route) -> bool:
        """Return whether the route leads to a public NAT gateway that counts as a dead end.

        It does if `flow.avoids_public_nat` is set. A regional NAT gateway, which has a route table of its own, is also
        a dead end if that table has no private route to the destination.
        """
        gateway = self.snapshot.nat_gateways.get(route.target)
        if gateway is None or not gateway.public:
            return False
        return self.flow.avoids_public_nat or self.snapshot.is_dead_end(gateway, self.destination.address)

    def replace_sender(self, sender: Endpoint) -> None:
        """Continue with a NAT gateway as the packet's source, and remember the previous source."""
        self.earlier_senders.append(self.flow.source)
        self.flow = self.flow._replace(source=sender)

    def redirect(self, destination: Endpoint) -> None:
        """Address a reply that has reached a NAT gateway to the sender that the gateway had replaced.

        `left_subnets` detects routing loops. It is cleared, because a packet with a new destination may pass a subnet
        again.
        """
        self.flow = self.flow._replace(destination=destination)
        self.left_subnets.clear()

    def add_hop(self, kind: HopKind, identifier: str, leads_to: str = "", *, via: bool = False) -> None:
        """Add the next hop; `via` marks the hops by which the two directions are compared."""
        self.steps.append(PathStep(kind=kind, id=identifier, leads_to=leads_to))
        if via:
            self.via.add(identifier)

    def add_findings(self, *findings: NetFinding | None) -> None:
        """Add findings to the current hop."""
        self.steps[-1].findings.extend(finding for finding in findings if finding is not None)

    def cross_subnet_border(self, subnets: Sequence[Subnet], *, egress: bool) -> None:
        """Add the network ACL hop for entering or leaving a subnet, or one of several possible subnets.

        The ACL is matched against the other end: the destination on the way out (`egress`), the source on the way in.
        That end's `prefixes` are what a fix should allow, first the one with its address. A further prefix that is the
        crossed subnet's own is dropped, because no ACL applies within a subnet.

        A reply to a NAT gateway is checked for the gateway's ports instead of the client's.
        """
        if self.has_unknown_source:
            return
        acls = self.snapshot.acls
        subnet_acls = tuple((subnet.id, acls[subnet.id]) for subnet in subnets if subnet.id in acls)
        self.add_hop(HopKind.NETWORK_ACL, "|".join(sorted({acl.id for _, acl in subnet_acls})) or "network ACL")
        unread_subnet_ids = [subnet.id for subnet in subnets if subnet.id not in acls]
        self.add_findings(
            *(
                not_read_finding("NetworkAcls", f"the network ACL of {subnet_id}", self.direction)
                for subnet_id in unread_subnet_ids
            )
        )
        if subnet_acls:
            remote = self.destination if egress else self.flow.source
            own_prefix, *other_prefixes = remote.prefixes
            beyond_border = [prefix for prefix in other_prefixes if prefix not in subnets[0].cidrs]
            self.steps[-1].crossing = Crossing(
                subnets=subnet_acls,
                egress=egress,
                remote=remote.address,
                prefixes=(own_prefix, *beyond_border),
                ports=NAT_PORTS if self.destination.is_gateway else None,
            )

    def pass_groups(self, appliance: Interface, *, egress: bool) -> None:
        """Add an appliance's security groups to the current hop. They are stateful, so replies need no rule."""
        if self.direction is Direction.RETURN or self.has_unknown_source or not appliance.addresses:
            return
        if appliance.group_ids == ():  # only AWS's own devices have none
            return
        subnet = self.snapshot.subnets.get(appliance.subnet_id)
        near = Endpoint(name=appliance.id, address=appliance.addresses[0], interface=appliance, subnet=subnet)
        far = self.destination if egress else self.flow.source
        references = GroupReferences() if egress else self.references
        self.steps[-1].openings.append(Opening(egress=egress, near=near, far=far, port=0, references=references))

    def branch(self) -> PacketPath:
        """Return an empty path from the current hop, on which a way can be tried without changing this one."""
        branch = PacketPath(self.snapshot, self.flow)
        branch.add_hop(self.steps[-1].kind, self.steps[-1].id)
        branch.via = set(self.via)
        branch.left_subnets = set(self.left_subnets)
        branch.has_unknown_source = self.has_unknown_source
        return branch

    def limit_references(self, references: GroupReferences) -> None:
        """Record how a hop restricts security group rules that name the other end's group.

        The new value is taken only while inbound references certainly still work. Once a hop has broken them or made
        them unknown, later hops cannot undo that, and findings name that first hop.
        """
        if self.references.ingress is True:
            self.references = references

    def possible_gateways(self) -> dict[SiteGateway, SiteLinks]:
        """Return the gateways that may serve the site of a reply that has reached none."""
        if self.unmodelled:
            return {}
        passed_ids = (step.id for step in reversed(self.steps) if step.kind is HopKind.TRANSIT_GATEWAY)
        return possible_gateways(self.snapshot, self.destination, self.flow.source, next(passed_ids, ""))

    def follow_links(self, gateway: SiteGateway) -> None:
        """Add the hops for the VPN or Direct Connect links by which the packet leaves or enters AWS.

        A gateway can have several links, but the path shows one as the way: `links.best`, which is a working Direct
        Connect interface or else the link with the best verdict.

        Every other link becomes a hop only if it has findings, so that lost redundancy is reported. This includes the
        `backups`, to which no route leads now.
        """
        self.site_gateway = gateway
        # The end that is in a VPC is the HSM; the other one is on premises.
        if self.flow.source.vpc_id:
            links = check_gateway_links(self.snapshot, gateway, site=self.destination, hsm=self.flow.source)
        else:
            links = check_gateway_links(self.snapshot, gateway, site=self.flow.source, hsm=self.destination)
        best_link = links.best
        best_link_step = PathStep(kind=HopKind.VPN, id=f"links of {gateway.gateway_id}")
        if best_link:
            best_link_step = PathStep(kind=best_link.kind, id=best_link.id)
            best_link_step.findings += links.link_findings(best_link, self.direction)
        best_link_step.findings += links.relevant_gaps(self.direction)
        steps = [best_link_step]
        for link in (*links.links, *links.backups):
            findings = list(links.link_findings(link, self.direction))
            if findings and link is not best_link:
                steps.append(PathStep(kind=HopKind.OTHER_LINK, id=link.id, findings=findings))
        if self.direction is Direction.RETURN:
            steps.reverse()
        self.steps += steps

    @property
    def findings(self) -> Iterator[NetFinding]:
        """All findings so far, in the order of the path, without those that depend on ports."""
        return (finding for step in self.steps for finding in step.findings)

    @property
    def blocked(self) -> bool:
        """Whether the path is blocked for every port."""
        return any(finding.blocks for finding in self.findings)

    def hops_for_ports(self, span: PortRange) -> Iterator[CheckedHop]:
        """Yield every hop with its findings, evaluating the network ACLs and security groups for these ports."""
        for step in self.steps:
            findings = tuple(step.findings)
            if step.crossing is not None:
                denial = check_crossing(step.crossing, step.crossing.ports or span, self.direction)
                if denial is not None:
                    findings += (denial,)
            for opening in step.openings:
                denial = check_passage(replace(opening, port=span[0]), self.snapshot.groups)
                if denial is not None:
                    findings += (denial,)
            hop = make_hop(step.kind, step.id, findings, step.leads_to)
            yield hop._replace(verdict=NetVerdict.BLOCKED) if step.is_gone else hop, findings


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
