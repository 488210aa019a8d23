"""IP addresses and prefixes as integers: containment, longest-prefix match, and splitting of ranges.

It does not depend on AWS. `ipaddress` parses and prints; the arithmetic is on integers because a matrix of 32 HSMs
checks containment some hundred thousand times.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Iterator
from functools import lru_cache
from typing import Generic, NamedTuple, TypeVar

T = TypeVar("T")

ADDRESS_BITS = {4: 32, 6: 128}
"""Bits of an address, by family."""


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

    def __str__(self) -> str:
        return str(_ip(self.family, self.value))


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
        """Whether the address lies inside."""
        return (
            address.family == self.family
            and (address.value ^ self.first) >> (ADDRESS_BITS[self.family] - self.bits) == 0
        )

    def covers(self, other: Cidr) -> bool:
        """Whether the other prefix is equal to this one or inside it."""
        return self.bits <= other.bits and self.holds(other.address)

    def overlaps(self, other: Cidr) -> bool:
        """Whether the two share an address."""
        return self.covers(other) or other.covers(self)

    def halves(self) -> tuple[Cidr, Cidr]:
        """The two halves of this prefix, each one bit longer."""
        step = 1 << (ADDRESS_BITS[self.family] - self.bits - 1)
        return Cidr(self.family, self.first, self.bits + 1), Cidr(self.family, self.first + step, self.bits + 1)

    def __str__(self) -> str:
        return f"{_ip(self.family, self.first)}/{self.bits}"


class PrefixMap(Generic[T]):
    """Values stored by prefix and found by address, longest prefix first."""

    def __init__(self, items: Iterable[tuple[Cidr, T]]) -> None:
        self._entries_by_prefix: dict[tuple[int, int, int], list[tuple[Cidr, T]]] = {}
        for cidr, value in items:
            self._entries_by_prefix.setdefault((cidr.family, cidr.bits, cidr.first), []).append((cidr, value))
        self._lengths = sorted({(family, bits) for family, bits, _ in self._entries_by_prefix}, reverse=True)

    def prefixes(self) -> Iterator[Cidr]:
        """All prefixes that have a value."""
        return (cidr for entries in self._entries_by_prefix.values() for cidr, _ in entries)

    def values(self) -> Iterator[T]:
        """All values."""
        return (value for entries in self._entries_by_prefix.values() for _, value in entries)

    def matches(self, address: Address) -> Iterator[tuple[Cidr, T]]:
        """Entries whose prefix contains the address, longest prefix first; equal prefixes in insertion order."""
        for family, bits in self._lengths:
            if family == address.family:
                host_bits = ADDRESS_BITS[family] - bits
                yield from self._entries_by_prefix.get((family, bits, address.value >> host_bits << host_bits), ())


def split_range(cidr: Cidr, boundaries: Iterable[Cidr], limit: int = 4096) -> tuple[Cidr, ...]:
    """Split `cidr` into the largest prefixes that no boundary cuts, in order.

    Raises:
        TooFragmentedError: there would be more than `limit`.
    """
    pending = [(cidr, _inside(cidr, list(set(boundaries))))]
    parts: list[Cidr] = []
    while pending:
        block, cuts = pending.pop()
        if cuts:
            pending.extend((half, _inside(half, cuts)) for half in reversed(block.halves()))
            continue
        parts.append(block)
        if len(parts) > limit:
            raise TooFragmentedError(f"more than {limit} parts")
    return tuple(parts)


def collapse(cidrs: Iterable[Cidr]) -> tuple[Cidr, ...]:
    """The smallest set of prefixes with the same addresses."""
    texts = [str(cidr) for cidr in cidrs]
    ipv4_networks = ipaddress.collapse_addresses([ipaddress.IPv4Network(text) for text in texts if ":" not in text])
    ipv6_networks = ipaddress.collapse_addresses([ipaddress.IPv6Network(text) for text in texts if ":" in text])
    return tuple(_parse_cidr(str(network)) for network in (*ipv4_networks, *ipv6_networks))


def _inside(block: Cidr, cuts: list[Cidr]) -> list[Cidr]:
    return [cut for cut in cuts if block.covers(cut) and cut != block]


@lru_cache(maxsize=65536)
def _parse_cidr(text: str) -> Cidr:
    network = ipaddress.ip_network(text, strict=False)
    return Cidr(network.version, int(network.network_address), network.prefixlen)


@lru_cache(maxsize=65536)
def _parse_address(text: str) -> Address:
    parsed = ipaddress.ip_address(text)
    return Address(parsed.version, int(parsed))


def _ip(family: int, value: int) -> ipaddress.IPv4Address | ipaddress.IPv6Address:
    if family == 4:
        return ipaddress.IPv4Address(value)
    return ipaddress.IPv6Address(value)
