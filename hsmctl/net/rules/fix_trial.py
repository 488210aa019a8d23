"""Tries each fix on a copy of the snapshot, and withholds it unless it helps and harms nobody else.

Every network fix passes `withhold_unsafe_fixes` before it is shown, so a rule need only propose one. No
fix may take another network's route, a narrower denial or a firewall's inspection, delete a blackhole route of a
transit gateway, or prevent a failover.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property

from hsmctl.net.rules.cidr import Cidr
from hsmctl.net.rules.finding import (
    Direction,
    FindingCode,
    FixStep,
    HopKind,
    NetFinding,
    NetVerdict,
    PairResult,
    aws_command,
)
from hsmctl.net.rules.fix_conflicts import find_conflicts
from hsmctl.net.rules.fix_effects import EFFECTS, UNTRIED, FixCall
from hsmctl.net.rules.snapshot import Snapshot
from hsmctl.net.rules.vpn import describe_vpn

_DETAILS = {
    "--route-table-id": "ec2 describe-route-tables --route-table-ids",
    "--network-acl-id": "ec2 describe-network-acls --network-acl-ids",
    "--group-id": "ec2 describe-security-groups --group-ids",
    "--transit-gateway-route-table-id": (
        "ec2 search-transit-gateway-routes --filters Name=state,Values=active,blackhole"
        " --transit-gateway-route-table-id"
    ),
    "--transit-gateway-attachment-id": "ec2 describe-transit-gateway-attachments --transit-gateway-attachment-ids",
    "--vpc-peering-connection-id": "ec2 describe-vpc-peering-connections --vpc-peering-connection-ids",
    "--vpn-gateway-id": "ec2 describe-vpn-gateways --vpn-gateway-ids",
    "--network-interface-id": "ec2 describe-network-interfaces --network-interface-ids",
    "--vpc-id": "ec2 describe-vpcs --vpc-ids",
    "--direct-connect-gateway-id": "directconnect describe-direct-connect-gateways --direct-connect-gateway-id",
    "--client-vpn-endpoint-id": "ec2 describe-client-vpn-routes --client-vpn-endpoint-id",
    "--association-id": "directconnect describe-direct-connect-gateway-associations --association-id",
}
"""By the option that names what a fix would change: the command that shows it instead."""
_ONLY_ALLOWING = ("authorize-security-group-", "create-network-acl-entry")
_ROUTING = (
    "create-route",
    "replace-route",
    "enable-vgw-route-propagation",
    "create-transit-gateway-route",
    "enable-transit-gateway-route-table-propagation",
)


@dataclass(frozen=True, kw_only=True)
class FixTrial:
    """The results of one snapshot, and the means to check them again in another."""

    snapshot: Snapshot
    pairs: Sequence[PairResult]
    check_again: Callable[[Snapshot, Sequence[PairResult]], Iterable[PairResult]]
    client_ranges: Mapping[str, Cidr | None]
    """By name, the addresses of each client; None for one that is named by an id."""
    other_pairs: Callable[[], Sequence[PairResult] | None]
    """Returns the results for the clients and HSMs that were not asked about; None if they could not be read."""

    def withhold_unsafe_fixes(self) -> tuple[PairResult, ...]:
        """Return the results, in which each fix that fails its trial is replaced by the reason."""
        objections: dict[tuple[FixStep, ...], str] = {}
        for pair in self.pairs:
            for finding in pair.findings:
                if finding.steps and finding.steps not in objections and not finding.only_shows_details:
                    objections[finding.steps] = self._objection(pair, finding)
        if not any(objections.values()):
            return tuple(self.pairs)
        return tuple(
            replace(
                pair,
                findings=tuple(withhold_fix(finding, objections.get(finding.steps, "")) for finding in pair.findings),
            )
            for pair in self.pairs
        )

    def _objection(self, pair: PairResult, finding: NetFinding) -> str:
        """Return why a fix must not be offered; empty if it may."""
        client_range = self.client_ranges[pair.client]
        calls = [FixCall.parse(step.preferred_command, client_range) for step in finding.steps]
        if calls[0].verb in UNTRIED:
            return ""
        fixed = self.snapshot
        for call in calls:
            fixed = EFFECTS[call.verb](fixed, call)
        conflict = next(find_conflicts(self.snapshot, fixed, client_range), "")
        if conflict:
            return conflict
        (after,) = self.check_again(fixed, [pair])
        if not _has_helped(pair, after, finding):
            return f"{calls[0].verb} would not repair this"
        if not may_harm_others(finding):
            return ""
        if calls[0].verb in _ROUTING and (firewall_id := _bypassed_firewall(after, finding.direction)):
            return f"{calls[0].verb} would bypass {firewall_id}, which the other direction passes"
        if self._open_paths is None:
            return "the paths of the other registered clients could not be read"
        for other, other_after in zip(self._open_paths, self.check_again(fixed, self._open_paths), strict=True):
            if other_after.verdict.rank > other.verdict.rank:
                return f"{calls[0].verb} would harm the path from {other.client} to {other.hsm}"
        return ""

    @cached_property
    def _open_paths(self) -> list[PairResult] | None:
        """One result for each client, HSM and IP version that is not blocked."""
        other_pairs = self.other_pairs()
        if other_pairs is None:
            return None
        open_pairs = (pair for pair in (*self.pairs, *other_pairs) if pair.verdict is not NetVerdict.BLOCKED)
        return list({(pair.client, pair.hsm, pair.family): pair for pair in open_pairs}.values())


def may_harm_others(finding: NetFinding) -> bool:
    """Return whether the finding's fix must be tried on the paths of other clients."""
    if not finding.steps:
        return False
    verb = FixCall.parse(finding.steps[0].command, None).verb
    return verb in EFFECTS and not verb.startswith(_ONLY_ALLOWING)


def _has_helped(before: PairResult, after: PairResult, finding: NetFinding) -> bool:
    """Return whether a finding with this fix is gone, or has moved on to its next fix, and no loop has come instead."""
    new_codes = {other.code for other in after.findings} - {other.code for other in before.findings}
    with_this_fix = {_identity(other) for other in before.findings if other.steps == finding.steps}
    return FindingCode.RT_LOOP not in new_codes and not with_this_fix <= set(map(_identity, after.findings))


def _bypassed_firewall(pair: PairResult, direction: Direction) -> str:
    """Return an appliance on the path if this direction is complete and passes none; empty otherwise."""
    if all(finding.code is not FindingCode.ASYMMETRIC_PATH for finding in pair.findings):
        return ""
    paths = (pair.forward, pair.reply)
    appliances = {path.direction: hop.id for path in paths for hop in path.hops if hop.kind is HopKind.APPLIANCE}
    return "" if direction in appliances else next(iter(appliances.values()), "")


def _identity(finding: NetFinding) -> object:
    return finding.code, finding.sentence, tuple(step.command for step in finding.steps[:1])


def withhold_fix(finding: NetFinding, objection: str) -> NetFinding:
    """Return the finding with the objection, if there is one, in place of a fix that changes the network."""
    if not objection or not finding.steps or finding.only_shows_details:
        return finding
    call = FixCall.parse(finding.steps[0].command, None)
    for option, command in _DETAILS.items():
        if call[option]:
            return finding.without_fix(objection, aws_command(*command.split(), call[option]))
    return finding.without_fix(objection, describe_vpn(call["--vpn-connection-id"]))
