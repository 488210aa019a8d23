"""What listens on the ports of a server, as its configuration says, and how HAProxy and Tomcat say it."""

from __future__ import annotations

import ipaddress
import posixpath
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from hsmctl.base.errors import Conflict
from hsmctl.base.text_format import printable

ANY = "0.0.0.0"  # noqa: S104 - nothing listens here
ANY6 = "::"
EVERY_PORT = range(65_536)
MAX_DEPTH = 20
"""Of files that include each other."""
_NOT_TCP = re.compile(r"/|(unix|abnsz?|fd|sockpair|uxst|uxdg|udp[46]?|quic[46]|dgram\+\w+)@")
_SETENV = re.compile(r"""^[ \t]*(?:pre)?setenv[ \t]+(\w+)[ \t]+["']?([^\s"']+)""", re.MULTILINE)
_ELEMENT = re.compile(r"""<(Server|Connector)\b((?:"[^"]*"|'[^']*'|[^>"'])*)>""")
ReadFiles = Callable[[str], Mapping[str, str]]
"""The text of each file that a path with wildcards matches, in the order in which servers read them."""


@dataclass(frozen=True, slots=True)
class Directive:
    """One directive in the configuration of NGINX or Apache. That of a block or section has others in its `body`."""

    file: str
    line: int
    name: str
    """For Apache it is in lower case, and that of a section begins with <."""
    values: Sequence[str]
    body: list[Directive] = field(default_factory=list)
    conditional: bool = False
    """Whether only the running server knows if it applies."""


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
    proxied: bool = False
    """Whether it expects the PROXY protocol, which then holds for every site of its address."""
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


def haproxy_listeners(files: Mapping[str, str], variables: Mapping[str, str]) -> Iterator[Listener]:
    """Every `bind` and `stats socket`."""
    known = {**variables, **dict(_SETENV.findall("\n".join(files.values())))}
    for file, text in files.items():
        for found in re.finditer(r"^[ \t]*(?:bind|stats[ \t]+socket)[ \t]+([^\s#]+)", text, re.MULTILINE):
            filled = re.sub(r"\$\{(\w+)\}|\$(\w+)", lambda name: known.get(name[1] or name[2], name[0]), found[1])
            for where in re.sub("[\"']", "", filled).split(","):
                if not _NOT_TCP.match(where):
                    address, _, ports = where.rpartition("@")[2].rpartition(":")
                    address = address_of(address or ("::" if "6@" in where else ""))
                    yield Listener(file=file, line=line_at(text, found.start()), address=address, ports=ports_of(ports))


def tomcat_listeners(main: str, read: ReadFiles) -> Iterator[Listener]:
    """Every connector and the shutdown port; raises Conflict if a file that server.xml includes is missing."""
    home = posixpath.dirname(main)
    files = dict(read(main))
    offset = 0
    properties = "".join(read(f"{home}/catalina.properties").values())
    known = dict(re.findall(r"^[ \t]*([\w.-]+)[ \t]*[=:][ \t]*(\S*)", properties, re.MULTILINE))
    for entity in re.findall(r"""<!ENTITY\s+\S+\s+SYSTEM\s+["'](?:file:(?://)?)?([^"']+)""", _bare(files[main])):
        if not (included := read(posixpath.normpath(posixpath.join(home, entity)))):
            raise unreadable(main, f"it includes {entity}, which is missing")
        files |= included
    for file, written in files.items():
        text = re.sub(r"\$\{([\w.-]+)\}", lambda name: known.get(name[1], name[0]), _bare(written))
        for found in _ELEMENT.finditer(text):
            values = {name: value for name, _, value in re.findall(r"""(\w+)\s*=\s*(["'])(.*?)\2""", found[2])}
            if found[1] == "Server":
                offset = (ports_of(values.get("portOffset", "0")) or range(1)).start
            if values.get("port", "-1") != "-1":
                ports = ports_of(values["port"])
                yield Listener(
                    file=file,
                    line=line_at(text, found.start()),
                    address=address_of(values.get("address", "localhost" if found[1] == "Server" else "::")),
                    ports=ports and range(ports.start + offset, ports.stop + offset),
                )


def _bare(text: str) -> str:
    """XML without its comments; every line keeps its number."""
    return re.sub(r"<!--.*?-->", lambda comment: "\n" * comment[0].count("\n"), text, flags=re.DOTALL)
