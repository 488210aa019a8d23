"""What listens on the ports of a server, as its configuration says."""

from __future__ import annotations

import ipaddress
from collections.abc import Callable, Mapping
from dataclasses import dataclass

from hsmctl.base.errors import Conflict
from hsmctl.base.text_format import printable

ANY, ANY6 = "0.0.0.0", "::"  # noqa: S104 - nothing listens here
EVERY_PORT = range(65_536)
MAX_DEPTH = 20
"""Of files that include each other."""
ReadFiles = Callable[[str], Mapping[str, str]]
"""The text of each file that a path with wildcards matches, in the order in which servers read them."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Listener:
    """One address of a site, or of anything else that accepts TCP connections."""

    file: str
    line: int
    address: str
    """An IP address, or a name that only the host can resolve."""
    ports: range | None
    """None if a variable gives the port, and its value is not known."""
    site: bool = False
    """Whether it can share its port with sites of other names."""
    names: tuple[str, ...] = ()
    tls: bool = False
    default: bool = False
    """Whether it is declared the default site."""
    rejects: bool = False
    """Whether it only turns clients away."""
    conditional: bool = False
    """Whether it depends on a condition that hsmctl cannot evaluate."""

    def __str__(self) -> str:
        return f"{printable(self.file)}:{self.line}"

    def on(self, port: int) -> bool:
        """Whether it is known to use the port."""
        return self.ports is not None and port in self.ports


def address_of(text: str) -> str:
    """An address in its shortest form."""
    text = text.strip("[]").lower()
    text = {"": ANY, "*": ANY, "_default_": ANY, "localhost": "127.0.0.1"}.get(text, text)
    try:
        found = ipaddress.ip_address(text)
    except ValueError:
        return text
    return str(getattr(found, "ipv4_mapped", None) or found)


def ports_of(text: str) -> range | None:
    """A port or a range of ports; None for any other text."""
    ends = text.split("-", 1)
    if all(each.isascii() and each.isdigit() and len(each) < 10 for each in ends):
        return range(int(ends[0]), int(ends[-1]) + 1)
    return None


def endpoint(text: str, port: range | None) -> tuple[str, range | None]:
    """The address and ports in PORT, ADDRESS or ADDRESS:PORT; `port` is the default."""
    if ports_of(text) or ("$" in text and ":" not in text):
        return ANY, ports_of(text)
    if text.endswith("]") or ":" not in text:
        return address_of(text), port
    address, _, ports = text.rpartition(":")
    return address_of(address), EVERY_PORT if ports == "*" else ports_of(ports)


def is_name(address: str) -> bool:
    """Whether an address is a host name or a variable."""
    return ":" not in address and not address.replace(".", "").isdigit()


def overlap(one: str, other: str) -> bool:
    """Whether two addresses of sockets can get the same connection. One for all of IPv6 can take IPv4 too."""
    if one == other or ANY6 in (one, other) or is_name(one) or is_name(other):
        return True
    return ANY in (one, other) and ":" not in one + other


def unreadable(file: str, why: str) -> Conflict:
    """The error for a configuration that cannot be followed."""
    return Conflict(f"cannot read {printable(file)}", printable(why), "correct the file, and try again")


def line_at(text: str, place: int) -> int:
    """The number of the line with this character."""
    return text.count("\n", 0, place) + 1
