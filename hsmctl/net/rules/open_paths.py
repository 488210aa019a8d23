"""Caches paths without findings, for reuse by other clients and HSMs that the network treats alike.

This spares `net explain` most of its work in a healthy network with many clients and HSMs. Routes, network ACLs and
security groups tell two endpoints apart only by subnet, security groups, and the prefixes that contain their addresses.

Findings name addresses, so a path that has one is never reused. Neither is a path to a client outside the visible
subnets, because links to on-premises networks have further rules.
"""

from collections.abc import Hashable, Sequence
from functools import cache

from hsmctl.net.rules.cidr import PrefixMap
from hsmctl.net.rules.endpoint import Endpoint
from hsmctl.net.rules.finding import Direction, Hop, HopKind, NetPath, PairResult
from hsmctl.net.rules.snapshot import Snapshot


class OpenPaths:
    """The paths without findings (open paths) found so far in one snapshot of the network configuration."""

    def __init__(self, snapshot: Snapshot) -> None:
        prefixes = PrefixMap((cidr, None) for cidr in set(snapshot.prefixes()))
        self._longest_prefix = cache(lambda address: next(prefixes.matches(address), None))
        self._pairs_by_signature: dict[Hashable, Sequence[PairResult]] = {}

    def add(self, client: Endpoint, hsm: Endpoint, ports: Hashable, pairs: Sequence[PairResult]) -> None:
        """Remember the results for these ends, if the client has a subnet and no hop has a finding (`codes`).

        Args:
            ports: The ports of the request and of the reply; they only become part of the cache key.
            pairs: The results for this client and HSM, one for each port, with the hops of the request and of the
                reply.
        """
        if client.subnet and not any(hop.codes for pair in pairs for hop in (*pair.forward.hops, *pair.reply.hops)):
            self._pairs_by_signature[self._signature(client), self._signature(hsm), ports] = pairs

    def find(self, client: Endpoint, hsm: Endpoint, ports: Hashable) -> tuple[PairResult, ...]:
        """Return cached results for an equivalent client and HSM, renamed to these; empty if there are none.

        The caller must make sure that neither end has findings of its own.
        """
        pairs = self._pairs_by_signature.get((self._signature(client), self._signature(hsm), ports), ())
        client_hop = Hop(HopKind.CLIENT, client.name)
        hsm_hop = Hop(HopKind.HSM, hsm.name)
        return tuple(_replace_ends(pair, client_hop, hsm_hop) for pair in pairs)

    def _signature(self, end: Endpoint) -> Hashable:
        """Return a key with everything about an endpoint that routes and rules can depend on.

        Prefixes nest, so the longest one stands for all that contain the address.
        """
        subnet_id = end.subnet and end.subnet.id
        return subnet_id, end.interface is None, end.group_ids, end.address.family, self._longest_prefix(end.address)


def _replace_ends(pair: PairResult, client: Hop, hsm: Hop) -> PairResult:
    return PairResult(
        client=client.id,
        hsm=hsm.id,
        port=pair.port,
        family=pair.family,
        verdict=pair.verdict,
        findings=pair.findings,
        forward=NetPath(Direction.FORWARD, (client, *pair.forward.hops[1:-1], hsm)),
        reply=NetPath(Direction.RETURN, (hsm, *pair.reply.hops[1:-1], client)),
    )
