"""Defines the results of the network analysis for one client and one HSM: verdict, findings and hops.

The rules in this folder report each problem or remark as a `NetFinding`, built with `make_finding`. A `PairResult`
gathers the findings for one client, HSM, port and IP version, with the request and reply paths; `net explain` prints
it.

A finding has the default severity of its code unless a rule lowers it, for example for a dead VPN tunnel beside a
healthy one. In the codes, RT is a route table, PCX a VPC peering, SG a security group, TGW a transit gateway, VGW a
virtual private gateway, DX Direct Connect and CVPN Client VPN.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import NamedTuple

from hsmctl.base.command import SAME_CLUSTER, AwsCommand, Blank, Command, LiteralAwsCommand
from hsmctl.base.errors import ExitCode
from hsmctl.base.marks import Mark
from hsmctl.base.scale import NagiosState, Scale
from hsmctl.base.shell_lines import shell_line
from hsmctl.base.text_format import pluralize
from hsmctl.net.rules.cidr import Cidr, collapse


class NetSeverity(StrEnum):
    """What one finding means for the connection, worst first.

    The worst of BLOCK, UNKNOWN and DEGRADED decides the `NetVerdict` of the path; WARN and INFO leave it reachable.
    """

    BLOCK = "block"
    UNKNOWN = "unknown"
    DEGRADED = "degraded"
    WARN = "warn"
    INFO = "info"


class FindingCode(StrEnum):
    """What a finding is about."""

    CLIENT_NOT_FOUND = "CLIENT_NOT_FOUND"
    CLIENT_NOT_RUNNING = "CLIENT_NOT_RUNNING"
    CLIENT_MULTI_ENI = "CLIENT_MULTI_ENI"
    CLIENT_NO_ADDRESS = "CLIENT_NO_ADDRESS"
    POD_SOURCE_TRANSLATED = "POD_SOURCE_TRANSLATED"
    SERVICE_INTERFACE_BLOCKED = "SERVICE_INTERFACE_BLOCKED"
    KMS_INTERFACE_UNMARKED = "KMS_INTERFACE_UNMARKED"
    CIDR_TOO_FRAGMENTED = "CIDR_TOO_FRAGMENTED"
    HSM_NOT_ACTIVE = "HSM_NOT_ACTIVE"
    HSM_ENI_MISSING = "HSM_ENI_MISSING"
    HSM_NO_IPV6 = "HSM_NO_IPV6"
    HSM_SG_DETACHED = "HSM_SG_DETACHED"
    NO_CANDIDATE_PATH = "NO_CANDIDATE_PATH"
    RT_NO_ROUTE = "RT_NO_ROUTE"
    RT_BLACKHOLE = "RT_BLACKHOLE"
    RT_FILTERED = "RT_FILTERED"
    RT_SHADOWED = "RT_SHADOWED"
    RT_LOCAL_CAPTURE = "RT_LOCAL_CAPTURE"
    RT_TARGET_UNSUITABLE = "RT_TARGET_UNSUITABLE"
    RT_MIDDLEBOX = "RT_MIDDLEBOX"
    RT_LOOP = "RT_LOOP"
    RT_INTERNET = "RT_INTERNET"
    RT_AMBIGUOUS_PREFIX_LIST = "RT_AMBIGUOUS_PREFIX_LIST"
    NAT_REWRITES_SOURCE = "NAT_REWRITES_SOURCE"
    ENI_SRC_DST_CHECK = "ENI_SRC_DST_CHECK"
    PCX_NOT_ACTIVE = "PCX_NOT_ACTIVE"
    PCX_NO_TRANSIT = "PCX_NO_TRANSIT"
    PCX_EDGE_TO_EDGE = "PCX_EDGE_TO_EDGE"
    PCX_CIDR_OVERLAP = "PCX_CIDR_OVERLAP"
    SG_EGRESS_NO_MATCH = "SG_EGRESS_NO_MATCH"
    SG_INGRESS_NO_MATCH = "SG_INGRESS_NO_MATCH"
    SG_APPLIANCE_NO_MATCH = "SG_APPLIANCE_NO_MATCH"
    SG_REF_NOT_PRESERVED = "SG_REF_NOT_PRESERVED"
    SG_REF_STALE = "SG_REF_STALE"
    NACL_FWD_EGRESS_DENY = "NACL_FWD_EGRESS_DENY"
    NACL_FWD_INGRESS_DENY = "NACL_FWD_INGRESS_DENY"
    NACL_RET_EGRESS_DENY = "NACL_RET_EGRESS_DENY"
    NACL_RET_INGRESS_DENY = "NACL_RET_INGRESS_DENY"
    NACL_EPHEMERAL_PARTIAL = "NACL_EPHEMERAL_PARTIAL"
    NACL_SOME_TGW_SUBNETS_DENY = "NACL_SOME_TGW_SUBNETS_DENY"
    TGW_ATTACHMENT_MISSING = "TGW_ATTACHMENT_MISSING"
    TGW_ATTACHMENT_STATE = "TGW_ATTACHMENT_STATE"
    TGW_ATTACHMENT_TYPE_OPAQUE = "TGW_ATTACHMENT_TYPE_OPAQUE"
    TGW_AZ_NOT_ATTACHED = "TGW_AZ_NOT_ATTACHED"
    TGW_APPLIANCE_MODE_OFF = "TGW_APPLIANCE_MODE_OFF"
    TGW_V6_DISABLED = "TGW_V6_DISABLED"
    TGW_NO_ASSOCIATION = "TGW_NO_ASSOCIATION"
    TGW_NO_ROUTE = "TGW_NO_ROUTE"
    TGW_PROPAGATION_MISSING = "TGW_PROPAGATION_MISSING"
    TGW_PEERING_NO_STATIC = "TGW_PEERING_NO_STATIC"
    TGW_BLACKHOLE = "TGW_BLACKHOLE"
    TGW_ROUTE_WRONG_ATTACHMENT = "TGW_ROUTE_WRONG_ATTACHMENT"
    TGW_POLICY_OPAQUE = "TGW_POLICY_OPAQUE"
    TGW_NAT_OPAQUE = "TGW_NAT_OPAQUE"
    VGW_NOT_ATTACHED = "VGW_NOT_ATTACHED"
    VGW_NOT_A_TRANSIT = "VGW_NOT_A_TRANSIT"
    VGW_PROPAGATION_OFF = "VGW_PROPAGATION_OFF"
    VPN_STATE = "VPN_STATE"
    VPN_TUNNELS_ALL_DOWN = "VPN_TUNNELS_ALL_DOWN"
    VPN_BGP_DOWN = "VPN_BGP_DOWN"
    VPN_ONE_TUNNEL_DOWN = "VPN_ONE_TUNNEL_DOWN"
    VPN_STATIC_ROUTE_MISSING = "VPN_STATIC_ROUTE_MISSING"
    VPN_NO_ACCEPTED_ROUTES = "VPN_NO_ACCEPTED_ROUTES"
    VPN_SELECTOR_MISMATCH = "VPN_SELECTOR_MISMATCH"
    VPN_IPV6_UNSUPPORTED = "VPN_IPV6_UNSUPPORTED"
    DX_CONNECTION_DOWN = "DX_CONNECTION_DOWN"
    DX_VIF_DOWN = "DX_VIF_DOWN"
    DX_BGP_DOWN = "DX_BGP_DOWN"
    DX_BGP_NO_PEER_FOR_FAMILY = "DX_BGP_NO_PEER_FOR_FAMILY"
    DX_PREFIX_NOT_RECEIVED = "DX_PREFIX_NOT_RECEIVED"
    DX_NO_VIF = "DX_NO_VIF"
    DX_VIF_TYPE_MISMATCH = "DX_VIF_TYPE_MISMATCH"
    DX_DXGW_STATE = "DX_DXGW_STATE"
    DX_ASSOC_MISSING = "DX_ASSOC_MISSING"
    DX_ASSOC_STATE = "DX_ASSOC_STATE"
    DX_ALLOWED_PREFIX_MISMATCH = "DX_ALLOWED_PREFIX_MISMATCH"
    CVPN_STATE = "CVPN_STATE"
    CVPN_NOT_AUTHORIZED = "CVPN_NOT_AUTHORIZED"
    CVPN_NO_ROUTE = "CVPN_NO_ROUTE"
    CVPN_USERS_OPAQUE = "CVPN_USERS_OPAQUE"
    LINK_SERVES_OTHERS = "LINK_SERVES_OTHERS"
    LINK_ROUTES_OPAQUE = "LINK_ROUTES_OPAQUE"
    LINK_SUMMARY_ROUTE = "LINK_SUMMARY_ROUTE"
    LINK_NOT_FOUND = "LINK_NOT_FOUND"
    NO_HYBRID_LINK = "NO_HYBRID_LINK"
    ONPREM_CIDR_OVERLAPS_VPC = "ONPREM_CIDR_OVERLAPS_VPC"
    ONPREM_UNVERIFIABLE = "ONPREM_UNVERIFIABLE"
    ASYMMETRIC_PATH = "ASYMMETRIC_PATH"
    PERMISSION_GAP = "PERMISSION_GAP"
    CROSS_ACCOUNT_OPAQUE = "CROSS_ACCOUNT_OPAQUE"
    CLOUDWAN_OPAQUE = "CLOUDWAN_OPAQUE"
    ENCRYPTION_CONTROL_ENFORCED = "ENCRYPTION_CONTROL_ENFORCED"
    MTU_RISK = "MTU_RISK"

    @property
    def severity(self) -> NetSeverity:
        """Return the default severity: a code blocks unless it is listed below."""
        return _SEVERITIES.get(self, NetSeverity.BLOCK)


_SEVERITIES = {
    FindingCode.CLIENT_NOT_FOUND: NetSeverity.UNKNOWN,
    FindingCode.KMS_INTERFACE_UNMARKED: NetSeverity.UNKNOWN,
    FindingCode.CIDR_TOO_FRAGMENTED: NetSeverity.UNKNOWN,
    FindingCode.RT_MIDDLEBOX: NetSeverity.UNKNOWN,
    FindingCode.RT_AMBIGUOUS_PREFIX_LIST: NetSeverity.UNKNOWN,
    FindingCode.TGW_ATTACHMENT_TYPE_OPAQUE: NetSeverity.UNKNOWN,
    FindingCode.TGW_POLICY_OPAQUE: NetSeverity.UNKNOWN,
    FindingCode.TGW_NAT_OPAQUE: NetSeverity.UNKNOWN,
    FindingCode.RT_INTERNET: NetSeverity.UNKNOWN,
    FindingCode.CVPN_USERS_OPAQUE: NetSeverity.UNKNOWN,
    FindingCode.LINK_ROUTES_OPAQUE: NetSeverity.UNKNOWN,
    FindingCode.LINK_SUMMARY_ROUTE: NetSeverity.UNKNOWN,
    FindingCode.PERMISSION_GAP: NetSeverity.UNKNOWN,
    FindingCode.CROSS_ACCOUNT_OPAQUE: NetSeverity.UNKNOWN,
    FindingCode.CLOUDWAN_OPAQUE: NetSeverity.UNKNOWN,
    FindingCode.NACL_EPHEMERAL_PARTIAL: NetSeverity.DEGRADED,
    FindingCode.NACL_SOME_TGW_SUBNETS_DENY: NetSeverity.DEGRADED,
    FindingCode.VPN_ONE_TUNNEL_DOWN: NetSeverity.DEGRADED,
    FindingCode.TGW_APPLIANCE_MODE_OFF: NetSeverity.DEGRADED,
    FindingCode.CLIENT_NOT_RUNNING: NetSeverity.WARN,
    FindingCode.CLIENT_MULTI_ENI: NetSeverity.WARN,
    FindingCode.LINK_NOT_FOUND: NetSeverity.WARN,
    FindingCode.HSM_SG_DETACHED: NetSeverity.WARN,
    FindingCode.SG_REF_STALE: NetSeverity.WARN,
    FindingCode.ASYMMETRIC_PATH: NetSeverity.WARN,
    FindingCode.ENCRYPTION_CONTROL_ENFORCED: NetSeverity.WARN,
    FindingCode.POD_SOURCE_TRANSLATED: NetSeverity.INFO,
    FindingCode.SERVICE_INTERFACE_BLOCKED: NetSeverity.INFO,
    FindingCode.NAT_REWRITES_SOURCE: NetSeverity.INFO,
    FindingCode.RT_SHADOWED: NetSeverity.INFO,
    FindingCode.ONPREM_UNVERIFIABLE: NetSeverity.INFO,
    FindingCode.MTU_RISK: NetSeverity.INFO,
}


OUTAGES = frozenset(
    {
        FindingCode.VPN_STATE,
        FindingCode.VPN_TUNNELS_ALL_DOWN,
        FindingCode.VPN_BGP_DOWN,
        FindingCode.DX_CONNECTION_DOWN,
        FindingCode.DX_VIF_DOWN,
        FindingCode.DX_BGP_DOWN,
        FindingCode.DX_DXGW_STATE,
        FindingCode.DX_ASSOC_STATE,
        FindingCode.CVPN_STATE,
    }
)
"""The codes which mean that a link is down."""


class NetVerdict(Scale):
    """Whether a client can open a connection to an HSM, by the configuration or by a probe; best first."""

    REACHABLE = "reachable", Mark.REPORTED
    DEGRADED = "degraded", Mark.PARTIAL, NagiosState.WARNING, ExitCode.PARTIAL
    UNKNOWN = "unknown", Mark.UNREADABLE, NagiosState.UNKNOWN, ExitCode.UNKNOWN
    BLOCKED = "blocked", Mark.BAD, NagiosState.CRITICAL, ExitCode.NO

    @property
    def untested_word(self) -> str:
        """The word to show if no connection was tested: the configuration can only "allow" a path."""
        return "allowed" if self is NetVerdict.REACHABLE else self.value


WORST_FIRST = (NetVerdict.BLOCKED, NetVerdict.DEGRADED, NetVerdict.UNKNOWN, NetVerdict.REACHABLE)
"""The order of exit codes and tables."""
_VERDICTS = {
    NetSeverity.BLOCK: NetVerdict.BLOCKED,
    NetSeverity.UNKNOWN: NetVerdict.UNKNOWN,
    NetSeverity.DEGRADED: NetVerdict.DEGRADED,
}
_RANK = {severity: rank for rank, severity in enumerate(NetSeverity)}


class Invisible(StrEnum):
    """What leaves a path unknown although all was read. No permission or repair ends it, so it raises no alarm."""

    FIREWALL = "firewall"
    POD_ADDRESS = "pod address"
    """Whether a pod sends from its own address, which is blocked, or from its node's, which is not."""
    NO_HOSTS = "no hosts"
    """The security groups and addresses that the client's next hosts will have."""
    UNUSED_PART = "partly unused"
    """The same for a part of a range, whose other parts have hosts."""


WHEN_GATEWAYS_COUNT = "A public NAT gateway or a load balancer counts only if the source is its address or its group"


class Direction(StrEnum):
    """The packets that a finding concerns: the client's requests, the HSM's replies, or both."""

    FORWARD = "forward"
    RETURN = "return"
    BOTH = "both"


class FixStep(NamedTuple):
    """One AWS CLI command of a fix, before `runnable_fixes.py` reconciles it with the other fixes."""

    command: AwsCommand
    creates: tuple[str, ...] = ()
    """A key for the resource that the command creates, if other commands could create the same one."""
    numbered_in: tuple[str, bool] = ("", False)
    """For a new rule of a network ACL: the ACL, and whether the rule is outbound."""
    free_numbers: tuple[int, ...] | None = None
    """The rule numbers that a new ACL rule could use, best first; None for other commands."""

    @property
    def identity(self) -> object:
        """A key that is equal for steps of which only one can be run."""
        return self.creates or self

    @property
    def preferred_command(self) -> AwsCommand:
        """The command, with the best rule number if it needs one."""
        if self.free_numbers:
            return self.with_number(self.free_numbers[0])
        return self.command

    def with_number(self, number: int) -> AwsCommand:
        """Return the command with this rule number."""
        return AwsCommand(t"{self.command.call} --rule-number {number}")


@dataclass(frozen=True, slots=True, kw_only=True)
class NetFinding:
    """One result of analysing a network path, with the AWS resources that show it and the command that fixes it."""

    code: FindingCode
    severity: NetSeverity
    direction: Direction
    sentence: str
    evidence: tuple[str, ...]
    """The ids of the AWS resources that the finding is based on."""
    fix: str
    """A command for the operator; hsmctl does not run it."""
    cause_of: FindingCode | None = None
    """The code of the finding that this one explains."""
    action: str = ""
    """The IAM action that is missing, if that is the problem."""
    ranges: tuple[str, ...] = ()
    """If the client is an address range: the parts that this concerns."""
    steps: tuple[FixStep, ...] = ()
    """The AWS CLI commands of the fix, if it has any. The first repairs this path. Further ones cover other addresses,
    such as those of future HSMs."""
    fix_at: str = ""
    """The resource in whose account and region the steps are run."""
    account: str = ""
    region: str = ""
    """The region in which the fix must be run; like `account`, empty if unknown or irrelevant."""
    invisible: Invisible | None = None
    """Why the finding is unknown, if AWS can never show that."""
    skips_gateways: bool = False
    """Whether it calls a range empty that has a NAT gateway or a load balancer."""

    def with_fix_of(self, cause: NetFinding) -> NetFinding:
        """Return this finding with the fix of the one that explains it."""
        return replace(self, fix=cause.fix, steps=cause.steps, fix_at=cause.fix_at)

    def without_fix(self, why: str, details: AwsCommand) -> NetFinding:
        """Return this finding with the reason why it has no fix, and a command that only shows the details."""
        sentence = f"{self.sentence} No fix is offered: {why}."
        return replace(self, sentence=sentence, fix=details, steps=(FixStep(details),))

    @property
    def only_shows_details(self) -> bool:
        """Return whether its fix is a command that changes nothing."""
        return isinstance(self.fix, AwsCommand) and shell_line(self.fix.call).split()[1].startswith(
            ("describe-", "get-", "search-")
        )

    @property
    def blocks(self) -> bool:
        """Return whether this alone stops the connection."""
        return self.severity is NetSeverity.BLOCK

    @property
    def decides(self) -> bool:
        """Whether the finding keeps the verdict from being reachable."""
        return self.severity in (NetSeverity.BLOCK, NetSeverity.UNKNOWN, NetSeverity.DEGRADED)


class HopKind(StrEnum):
    """The type of a hop."""

    CLIENT = "client"
    HSM = "hsm"
    SECURITY_GROUP = "security_group"
    NETWORK_ACL = "network_acl"
    ROUTE_TABLE = "route_table"
    APPLIANCE = "appliance"
    PEERING = "peering"
    TRANSIT_GATEWAY = "transit_gateway"
    TRANSIT_GATEWAY_TABLE = "transit_gateway_table"
    VPN_GATEWAY = "vpn_gateway"
    VPN = "vpn"
    DIRECT_CONNECT = "direct_connect"
    CLIENT_VPN = "client_vpn"
    OTHER_LINK = "other_link"
    """A VPN or a virtual interface with findings, beside the one that the path takes."""


SAME_VPC = "same VPC"
_LINKS = {
    HopKind.CLIENT_VPN: "Client VPN",
    HopKind.DIRECT_CONNECT: "Direct Connect",
    HopKind.VPN: "VPN",
    HopKind.TRANSIT_GATEWAY: "Transit Gateway",
    HopKind.PEERING: "VPC peering",
}


class Hop(NamedTuple):
    """One hop of a path; its verdict is about this hop only."""

    kind: HopKind
    id: str
    leads_to: str = ""
    """Where a route table sends the packet."""
    verdict: NetVerdict = NetVerdict.REACHABLE
    codes: tuple[FindingCode, ...] = ()


class NetPath(NamedTuple):
    """One direction from sender to receiver; hops behind a blocked one are checked as if it let packets pass."""

    direction: Direction
    hops: tuple[Hop, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class PairResult:
    """The answer for one client, HSM, port and address family."""

    client: str
    hsm: str
    port: int
    family: int
    verdict: NetVerdict
    findings: tuple[NetFinding, ...]
    """All findings: a cause before its consequence, otherwise in the order of the path."""
    forward: NetPath
    reply: NetPath

    @property
    def link(self) -> str:
        """The type of connection between client and HSM, such as "VPN" or "same VPC"; empty if unknown.

        If a path is not reachable, the link may be just what is missing, so "same VPC" then needs more evidence.
        """
        kinds = {hop.kind for hop in self.forward.hops}
        for kind, name in _LINKS.items():
            if kind in kinds:
                return name
        if self.primary is None:
            return SAME_VPC
        routed_locally = all(any(hop.leads_to == "local" for hop in path.hops) for path in (self.forward, self.reply))
        if routed_locally and HopKind.SECURITY_GROUP in kinds and not self._overlaps:
            return SAME_VPC
        return ""

    @property
    def _overlaps(self) -> bool:
        """Return whether a local route takes packets that are meant for another network with the same addresses."""
        return any(finding.code is FindingCode.RT_LOCAL_CAPTURE for finding in self.findings)

    @property
    def causes(self) -> list[NetFinding]:
        """Return the findings that decide the verdict, without those that the fix of an earlier one also repairs.

        A finding is left out only if an earlier one blocks the path, and has the same fix and the same address ranges.
        """
        causes: list[NetFinding] = []
        for finding in self.findings:
            same_fix = (cause for cause in causes if (cause.fix, cause.ranges) == (finding.fix, finding.ranges))
            if finding.decides and not any(cause.blocks for cause in same_fix):
                causes.append(finding)
        return causes

    @property
    def visible_verdict(self) -> NetVerdict:
        """The verdict without the doubts about what AWS can never show."""
        return verdict_of(finding for finding in self.findings if not finding.invisible)

    @property
    def primary(self) -> NetFinding | None:
        """Return the first finding that decided the verdict, or None if the HSM is reachable."""
        if self.verdict is NetVerdict.REACHABLE:
            return None
        return next(finding for finding in self.findings if _VERDICTS.get(finding.severity) is self.verdict)


def summary(verdicts: Sequence[str], *, tested: bool = False) -> str:
    """Sum up verdicts as in `1 of 3 paths blocked, 2 allowed`; only tested paths are called reachable."""
    counts = Counter(map(NetVerdict, verdicts))
    parts: list[str] = []
    for verdict in WORST_FIRST:
        if not counts[verdict]:
            continue
        word = verdict.value if tested else verdict.untested_word
        if parts:
            parts.append(f"{counts[verdict]:,} {word}")
        else:
            parts.append(f"{counts[verdict]:,} of {pluralize(len(verdicts), 'path')} {word}")
    return ", ".join(parts)


def make_finding(
    code: FindingCode,
    direction: Direction,
    sentence: str,
    *,
    evidence: Iterable[str],
    fix: str | list[FixStep],
    fix_at: str = "",
    cause_of: FindingCode | None = None,
) -> NetFinding:
    """Create a finding with the default severity of its code.

    Args:
        evidence: The ids of the AWS resources that the finding is based on.
        fix: A command or advice, or the steps of a fix that needs AWS CLI commands.
        fix_at: The resource in whose account and region the fix must be run; by default the first of `evidence`.
    """
    resources = tuple(evidence)
    steps: tuple[FixStep, ...] = ()
    if isinstance(fix, list):
        steps = tuple(fix)
        fix = steps[0].preferred_command
    elif isinstance(fix, AwsCommand) and not isinstance(fix, LiteralAwsCommand):
        steps = (FixStep(fix),)
    return NetFinding(
        code=code,
        severity=code.severity,
        direction=direction,
        sentence=sentence,
        evidence=resources,
        fix=fix,
        cause_of=cause_of,
        steps=steps,
        fix_at=fix_at or next(iter(resources), ""),
    )


def verdict_of(findings: Iterable[NetFinding]) -> NetVerdict:
    """Return the verdict of these findings: blocked, then unknown, then degraded; warnings do not count."""
    worst = min((finding.severity for finding in findings), key=_RANK.__getitem__, default=NetSeverity.INFO)
    return _VERDICTS.get(worst, NetVerdict.REACHABLE)


def aws_command(*words: str) -> AwsCommand:
    """Return an AWS CLI command, quoted for a shell: ids in a snapshot file may contain any text."""
    return AwsCommand(t"{words}")


def merge_parts(name: str, parts: Mapping[Cidr, PairResult]) -> PairResult:
    """Merge the results for the parts of an address range into one result for the client `name`.

    It has the verdict and paths of the worst part, and every finding with the parts that it concerns.
    """
    worst = max(parts.values(), key=lambda pair: pair.verdict.rank)
    findings: dict[tuple[object, ...], NetFinding] = {}
    parts_by_finding: dict[tuple[object, ...], list[Cidr]] = {}
    for cidr, pair in parts.items():
        for finding in pair.findings:
            findings.setdefault(_merge_key(finding), finding)
            parts_by_finding.setdefault(_merge_key(finding), []).append(cidr)
    merged = tuple(
        replace(finding, ranges=_collapsed_cidr_texts(parts_by_finding[key])) for key, finding in findings.items()
    )
    return replace(worst, client=name, findings=merged)


def too_fragmented_finding(name: str) -> NetFinding:
    """Report that a range has more parts than are checked."""
    return make_finding(
        FindingCode.CIDR_TOO_FRAGMENTED,
        Direction.BOTH,
        f"{name} is split by too many routes and rules to check: use smaller ranges.",
        evidence=(name,),
        fix=Command("net explain", cluster=SAME_CLUSTER, options={"--client": Blank("CIDR")}),
    )


def _merge_key(finding: NetFinding) -> tuple[object, ...]:
    """Return what equal findings about two parts have in common: everything but the addresses.

    Evidence with a `/` is an address range, and the sentence may name one, so both are left out.
    """
    resources = tuple(evidence for evidence in finding.evidence if "/" not in evidence)
    return (finding.code, finding.severity, finding.direction, resources, finding.fix)


def _collapsed_cidr_texts(cidrs: Sequence[Cidr]) -> tuple[str, ...]:
    return tuple(str(cidr) for cidr in collapse(cidrs))
