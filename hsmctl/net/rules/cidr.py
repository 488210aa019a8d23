"""Represents IP addresses and prefixes as integers, for containment, longest-prefix match and splitting.

The network analysis uses these types for routes, ACLs and security group rules; nothing here depends on AWS. A `family`
is the IP version, 4 or 6. `ipaddress` only parses and prints: the arithmetic is on integers, because checking 32 HSMs
tests containment some hundred thousand times.
"""

import ipaddress
from collections.abc import Iterable, Iterator
from functools import lru_cache
from typing import NamedTuple

ADDRESS_BITS = {4: 32, 6: 128}
"""Bits of an address, by family."""
_PRIVATE_RANGES = ("10.0.0.0/8", "100.64.0.0/10", "172.16.0.0/12", "192.168.0.0/16", "fc00::/7")


class TooFragmentedError(ValueError):
    """A range would have to be split into too many parts."""


class Address(NamedTuple):
    """One IP address."""

    family: int
    value: int

    @classmethod
    def parse(cls, text: str) -> Address:
        """Parse an IP address.

        Raises:
            ValueError: it is not an IP address.
        """
        return _parse_address(text)

    @property
    def host(self) -> Cidr:
        """The prefix that contains only this address."""
        return Cidr(self.family, self.value, ADDRESS_BITS[self.family])

    @property
    def is_private(self) -> bool:
        """Whether an internet gateway drops packets for this address."""
        return any(Cidr.parse(text).holds(self) for text in _PRIVATE_RANGES)

    def __str__(self) -> str:
        return str(_to_ipaddress(self.family, self.value))


class Cidr(NamedTuple):
    """A prefix: the addresses that share the first `bits` bits with `first`."""

    family: int
    first: int
    bits: int

    @classmethod
    def parse(cls, text: str) -> Cidr:
        """Parse a prefix; bits beyond its length are cleared, as in EC2.

        Raises:
            ValueError: it is not a prefix.
        """
        return _parse_cidr(text)

    @property
    def address(self) -> Address:
        """The first address; it represents the prefix if all its addresses are treated alike."""
        return Address(self.family, self.first)

    def holds(self, address: Address) -> bool:
        """Return whether this prefix contains the address."""
        return (
            address.family == self.family
            and (address.value ^ self.first) >> (ADDRESS_BITS[self.family] - self.bits) == 0
        )

    def covers(self, other: Cidr) -> bool:
        """Return whether the other prefix is equal to this one or inside it."""
        return self.bits <= other.bits and self.holds(other.address)

    def overlaps(self, other: Cidr) -> bool:
        """Return whether the two prefixes share an address."""
        return self.covers(other) or other.covers(self)

    def halves(self) -> tuple[Cidr, Cidr]:
        """Return the two halves of this prefix, each one bit longer."""
        step = 1 << (ADDRESS_BITS[self.family] - self.bits - 1)
        return Cidr(self.family, self.first, self.bits + 1), Cidr(self.family, self.first + step, self.bits + 1)

    def __str__(self) -> str:
        return f"{_to_ipaddress(self.family, self.first)}/{self.bits}"


class PrefixMap[T]:
    """Values stored by prefix and found by address, longest prefix first."""

    def __init__(self, items: Iterable[tuple[Cidr, T]]) -> None:
        self._entries_by_prefix: dict[tuple[int, int, int], list[tuple[Cidr, T]]] = {}
        for cidr, value in items:
            self._entries_by_prefix.setdefault((cidr.family, cidr.bits, cidr.first), []).append((cidr, value))
        self._lengths = sorted({(family, bits) for family, bits, _ in self._entries_by_prefix}, reverse=True)

    def prefixes(self) -> Iterator[Cidr]:
        """Yield the prefix of each entry."""
        return (cidr for entries in self._entries_by_prefix.values() for cidr, _ in entries)

    def values(self) -> Iterator[T]:
        """Yield the value of each entry."""
        return (value for entries in self._entries_by_prefix.values() for _, value in entries)

    def matches(self, address: Address) -> Iterator[tuple[Cidr, T]]:
        """Yield the entries that contain the address, longest prefix first; equal ones in insertion order."""
        for family, bits in self._lengths:
            if family == address.family:
                host_bits = ADDRESS_BITS[family] - bits
                yield from self._entries_by_prefix.get((family, bits, address.value >> host_bits << host_bits), ())


def split_range(cidr: Cidr, boundaries: Iterable[Cidr], limit: int = 4096) -> tuple[Cidr, ...]:
    """Split `cidr` into the largest prefixes that each lie wholly inside or outside every boundary.

    The parts are in the order of their addresses.

    Raises TooFragmentedError if there would be more than `limit` parts.
    """
    pending = [(cidr, _prefixes_strictly_inside(cidr, list(set(boundaries))))]
    parts: list[Cidr] = []
    while pending:
        block, cuts = pending.pop()
        if cuts:
            pending.extend((half, _prefixes_strictly_inside(half, cuts)) for half in reversed(block.halves()))
            continue
        parts.append(block)
        if len(parts) > limit:
            raise TooFragmentedError(f"more than {limit} parts")
    return tuple(parts)


def collapse(cidrs: Iterable[Cidr]) -> tuple[Cidr, ...]:
    """Return the smallest set of prefixes that covers the same addresses."""
    texts = [str(cidr) for cidr in cidrs]
    ipv4_networks = ipaddress.collapse_addresses([ipaddress.IPv4Network(text) for text in texts if ":" not in text])
    ipv6_networks = ipaddress.collapse_addresses([ipaddress.IPv6Network(text) for text in texts if ":" in text])
    return tuple(_parse_cidr(str(network)) for network in (*ipv4_networks, *ipv6_networks))


def _prefixes_strictly_inside(block: Cidr, cuts: list[Cidr]) -> list[Cidr]:
    return [cut for cut in cuts if block.covers(cut) and cut != block]


@lru_cache(maxsize=65536)
def _parse_cidr(text: str) -> Cidr:
    network = ipaddress.ip_network(text, strict=False)
    return Cidr(network.version, int(network.network_address), network.prefixlen)


@lru_cache(maxsize=65536)
def _parse_address(text: str) -> Address:
    parsed = ipaddress.ip_address(text)
    return Address(parsed.version, int(parsed))


def _to_ipaddress(family: int, value: int) -> ipaddress.IPv4Address | ipaddress.IPv6Address:
    if family == 4:
        return ipaddress.IPv4Address(value)
    return ipaddress.IPv6Address(value)
