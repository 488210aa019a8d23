"""Decides which rules of a cluster's security group admit a client host, and which can be revoked.

`client add` and `client remove` apply these functions to the rules that were read from EC2. A *peer* is what one rule
allows: a CIDR prefix or the id of a security group. hsmctl recognizes its own rules by their description.
"""

import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from ipaddress import ip_network

_OWN_RULE_DESCRIPTION = "added by hsmctl"
_LONGEST_DESCRIPTION = 255


@dataclass(frozen=True, slots=True, kw_only=True)
class InboundRule:
    """One peer that the cluster's group allows on the port to which clients connect."""

    peer: str
    description: str = ""

    @property
    def is_own(self) -> bool:
        """Whether hsmctl added it."""
        return self.description == _OWN_RULE_DESCRIPTION or self.description.startswith(f"{_OWN_RULE_DESCRIPTION} for ")


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientOrigin:
    """Where connections of a client host come from: one of its network interfaces, or a prefix."""

    prefix: str
    interface_id: str = ""
    vpc_id: str = ""
    groups: tuple[str, ...] = ()
    default_group: str = ""
    """The id of the VPC's default security group, if the interface is a member of it. That group does not identify a
    host, because every new instance may join it."""


def rule_description(host: str) -> str:
    """Return the description of a rule that hsmctl adds; `host` is empty if it is for no single host.

    Special characters in the name are replaced, because EC2 accepts only a few.
    """
    if not host:
        return _OWN_RULE_DESCRIPTION
    return f"{_OWN_RULE_DESCRIPTION} for {re.sub('[^A-Za-z0-9._-]', '_', host)}"[:_LONGEST_DESCRIPTION]


def covers(peer: str, origin: ClientOrigin) -> bool:
    """Return whether a rule for this peer admits the whole origin."""
    if "/" not in peer:
        return peer in origin.groups
    allowed_network = ip_network(peer, strict=False)
    origin_network = ip_network(origin.prefix)
    return allowed_network.overlaps(origin_network) and allowed_network.prefixlen <= origin_network.prefixlen


def is_admitted(origin: ClientOrigin, peers: Collection[str]) -> bool:
    """Return whether a rule for one of these peers admits the origin."""
    return any(covers(peer, origin) for peer in peers)


def is_single_address(peer: str) -> bool:
    """Return whether a rule for this peer can admit only one host."""
    return "/" in peer and ip_network(peer, strict=False).num_addresses == 1


def is_wider_than_host(peer: str, origins: Sequence[ClientOrigin]) -> bool:
    """Return whether a rule for this peer can admit more than what the settings call the host."""
    return not is_single_address(peer) and ClientOrigin(prefix=peer) not in origins


def is_part_of_host(interface: ClientOrigin, origins: Sequence[ClientOrigin]) -> bool:
    """Return whether a network interface is one of a host's, or lies in the prefix by which the host is named."""
    prefixes = [origin.prefix for origin in origins if not origin.interface_id]
    return interface.interface_id in {origin.interface_id for origin in origins} or is_admitted(interface, prefixes)


def is_rule_for_host(rule: InboundRule, host: str, origins: Sequence[ClientOrigin]) -> bool:
    """Return whether a rule admits a host, or was added for it according to its description.

    The description matters for a host that has been terminated, and so has no origins.
    """
    return rule.description == rule_description(host) or any(covers(rule.peer, origin) for origin in origins)


def may_need_rule(origins: Sequence[ClientOrigin], peer: str, remaining_peers: Collection[str]) -> bool:
    """Return whether a host could be cut off if the rule for `peer` were revoked.

    A host without known origins is assumed to need every rule that is wider than one address.

    Args:
        remaining_peers: The peers of the rules that would stay.
    """
    if not origins:
        return not is_single_address(peer)
    return any(_overlaps(peer, origin) and not is_admitted(origin, remaining_peers) for origin in origins)


def _overlaps(peer: str, origin: ClientOrigin) -> bool:
    """Return whether a rule for this peer may admit any part of the origin."""
    if "/" not in peer:
        # The groups of a host that the context names by its address are not known.
        return peer in origin.groups or not origin.interface_id
    return ip_network(peer, strict=False).overlaps(ip_network(origin.prefix))
