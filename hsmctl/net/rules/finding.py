"""Results of a check for one client and one HSM: the verdict, the findings, and both paths hop by hop.

A finding has the severity of its code, unless a rule lowers it, for example for a dead tunnel beside a healthy one.
"""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import NamedTuple

from hsmctl.base.text_format import counted
from hsmctl.net.rules.cidr import Cidr, collapse
from hsmctl.net.rules.finding_code import FindingCode, NetSeverity


class NetVerdict(StrEnum):
    """Whether a client can open a connection to an HSM, best first."""

    REACHABLE = "reachable"
    DEGRADED = "degraded"
    UNKNOWN = "unknown"
    BLOCKED = "blocked"


WORST_FIRST = (NetVerdict.BLOCKED, NetVerdict.DEGRADED, NetVerdict.UNKNOWN, NetVerdict.REACHABLE)
"""The order of exit codes and tables."""
_VERDICTS = {
    NetSeverity.BLOCK: NetVerdict.BLOCKED,
    NetSeverity.UNKNOWN: NetVerdict.UNKNOWN,
    NetSeverity.DEGRADED: NetVerdict.DEGRADED,
}
_RANK = {severity: rank for rank, severity in enumerate(NetSeverity)}


class Direction(StrEnum):
    """The packets that a finding concerns: the client's requests, the HSM's replies, or both."""

    FORWARD = "forward"
    RETURN = "return"
    BOTH = "both"


@dataclass(frozen=True, slots=True, kw_only=True)
class NetFinding:
    """One finding, with its evidence and the command that fixes it."""

    code: FindingCode
    severity: NetSeverity
    direction: Direction
    sentence: str
    evidence: tuple[str, ...]
    """Ids of the resources that show it."""
    fix: str
    """A command for the operator; hsmctl does not run it."""
    cause_of: FindingCode | None = None
    """The code of the finding that this one explains."""
    action: str = ""
    """The IAM action that is missing, if that is the problem."""
    ranges: tuple[str, ...] = ()
    """If the client is an address range: the parts that this concerns."""

    @property
    def blocks(self) -> bool:
        """Whether this alone stops the connection."""
        return self.severity is NetSeverity.BLOCK

    @property
    def decides(self) -> bool:
        """Whether it changes the verdict to something other than reachable."""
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

    @property
    def broken(self) -> int | None:
        """The index of the first hop that stops the packet, or None."""
        return next((index for index, hop in enumerate(self.hops) if hop.verdict is NetVerdict.BLOCKED), None)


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
    def primary(self) -> NetFinding | None:
        """The first finding that decided the verdict, or None if the HSM is reachable."""
        if self.verdict is NetVerdict.REACHABLE:
            return None
        return next(finding for finding in self.findings if _VERDICTS.get(finding.severity) is self.verdict)


def summary(verdicts: Sequence[str]) -> str:
    """`1 of 3 pairs blocked, 2 reachable`."""
    counts = Counter(map(str, verdicts))
    told = [f"{counts[verdict]:,} {verdict}" for verdict in WORST_FIRST if counts[verdict]]
    first, _, rest = told[0].partition(" ")
    return ", ".join([f"{first} of {counted(len(verdicts), 'pair')} {rest}", *told[1:]])


def make_finding(
    code: FindingCode,
    direction: Direction,
    sentence: str,
    *,
    evidence: Iterable[str],
    fix: str,
    cause_of: FindingCode | None = None,
) -> NetFinding:
    """Make a finding with the severity of its code."""
    return NetFinding(
        code=code,
        severity=code.severity,
        direction=direction,
        sentence=sentence,
        evidence=tuple(evidence),
        fix=fix,
        cause_of=cause_of,
    )


def verdict_of(findings: Iterable[NetFinding]) -> NetVerdict:
    """The verdict of these findings: blocked, then unknown, then degraded; warnings do not count."""
    worst = min((finding.severity for finding in findings), key=_RANK.__getitem__, default=NetSeverity.INFO)
    return _VERDICTS.get(worst, NetVerdict.REACHABLE)


def aws_command(*words: str) -> str:
    """An AWS CLI command, quoted for a shell: ids in a snapshot file may contain any text."""
    return shlex.join(("aws", *words))


def merge_parts(name: str, parts: Mapping[Cidr, PairResult]) -> PairResult:
    """The result for a range: verdict and paths of its worst part, and every finding with the parts that have it."""
    order = list(NetVerdict)
    worst = max(parts.values(), key=lambda pair: order.index(pair.verdict))
    findings: dict[tuple[object, ...], NetFinding] = {}
    where: dict[tuple[object, ...], list[Cidr]] = {}
    for cidr, pair in parts.items():
        for finding in pair.findings:
            findings.setdefault(_merge_key(finding), finding)
            where.setdefault(_merge_key(finding), []).append(cidr)
    merged = tuple(replace(finding, ranges=_texts(where[key])) for key, finding in findings.items())
    return replace(worst, client=name, findings=merged)


def too_fragmented(name: str) -> NetFinding:
    """Finding: a range has more parts than are checked."""
    return make_finding(
        FindingCode.CIDR_TOO_FRAGMENTED,
        Direction.BOTH,
        f"{name} is split by too many routes and rules to check: use smaller ranges.",
        evidence=(name,),
        fix="hsmctl net explain --client CIDR",
    )


def _merge_key(finding: NetFinding) -> tuple[object, ...]:
    """What equal findings about two parts have in common: everything but the addresses."""
    resources = tuple(word for word in finding.evidence if "/" not in word)
    return (finding.code, finding.severity, finding.direction, resources)


def _texts(cidrs: Sequence[Cidr]) -> tuple[str, ...]:
    return tuple(str(cidr) for cidr in collapse(cidrs))
