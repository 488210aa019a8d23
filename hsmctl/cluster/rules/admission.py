"""Which rule of a cluster's security group admits a client host, and which rule can be taken back.

A peer is a prefix or the id of a security group. hsmctl recognizes its own rules by their description.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from ipaddress import ip_network

_MARK = "added by hsmctl"
_LONGEST_DESCRIPTION = 255


@dataclass(frozen=True, slots=True, kw_only=True)
class InboundRule:
    """One peer that the cluster's group allows on the port to which clients connect."""

    peer: str
    description: str = ""

    @property
    def is_own(self) -> bool:
        """Whether hsmctl added it."""
        return self.description == _MARK or self.description.startswith(f"{_MARK} for ")


@dataclass(frozen=True, slots=True, kw_only=True)
class Origin:
    """Where connections of a client host come from: one of its network interfaces, or a prefix."""

    prefix: str
    interface_id: str = ""
    vpc_id: str = ""
    groups: tuple[str, ...] = ()
    default_group: str = ""
    """The default group of its VPC, if it is a member: every new instance may join that one."""


def rule_description(host: str) -> str:
    """The description of a rule that hsmctl adds, for a host or for none; EC2 accepts few special characters."""
    if not host:
        return _MARK
    return f"{_MARK} for {re.sub('[^A-Za-z0-9._-]', '_', host)}"[:_LONGEST_DESCRIPTION]


def covers(peer: str, origin: Origin) -> bool:
    """Whether a rule for this peer admits the origin."""
    if "/" not in peer:
        return peer in origin.groups
    allowed = ip_network(peer, strict=False)
    own = ip_network(origin.prefix)
    return allowed.overlaps(own) and allowed.prefixlen <= own.prefixlen


def is_admitted(origin: Origin, peers: Collection[str]) -> bool:
    """Whether a rule for one of these peers admits the origin."""
    return any(covers(peer, origin) for peer in peers)


def is_single_address(peer: str) -> bool:
    """Whether a rule for this peer can admit only one host."""
    return "/" in peer and ip_network(peer, strict=False).num_addresses == 1


def is_for(rule: InboundRule, host: str, origins: Sequence[Origin]) -> bool:
    """Whether a rule admits a host, or was added for it: the host may have been terminated since."""
    return rule.description == rule_description(host) or any(covers(rule.peer, origin) for origin in origins)


def depends_on(origins: Sequence[Origin], peer: str, remaining_peers: Collection[str]) -> bool:
    """Whether a host would lose its admission with the rule for `peer`; one of unknown origin may, if that is wide."""
    if not origins:
        return not is_single_address(peer)
    return any(_overlaps(peer, origin) and not is_admitted(origin, remaining_peers) for origin in origins)


def _overlaps(peer: str, origin: Origin) -> bool:
    if "/" not in peer:
        # The groups of a host that the context names by its address are not known.
        return peer in origin.groups or not origin.interface_id
    return ip_network(peer, strict=False).overlaps(ip_network(origin.prefix))
