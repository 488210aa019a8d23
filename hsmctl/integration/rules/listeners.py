"""Describes the addresses and ports that a server is configured to listen on.

`other_sites.py` uses the `Listener` objects to decide whether the TLS site that hsmctl adds conflicts with an existing
one. This module also has the helpers for addresses and ports, and the parsers for HAProxy and Tomcat. Those for NGINX
and Apache are in `nginx_sites.py` and `apache_sites.py`.
"""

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
"""The deepest nesting of included files that is followed."""
_NOT_TCP = re.compile(r"/|(unix|abnsz?|fd|sockpair|uxst|uxdg|udp[46]?|quic[46]|dgram\+\w+)@")
_SETENV = re.compile(r"""^[ \t]*(?:pre)?setenv[ \t]+(\w+)[ \t]+["']?([^\s"']+)""", re.MULTILINE)
_ELEMENT = re.compile(r"""<(Server|Connector)\b((?:"[^"]*"|'[^']*'|[^>"'])*)>""")
type ReadFiles = Callable[[str], Mapping[str, str]]
"""A function that returns the text of each file that a glob pattern matches, in the order servers read them."""


@dataclass(frozen=True, slots=True)
class Directive:
    """One directive in the configuration of NGINX or Apache. A block or section has its directives in `body`."""

    file: str
    line: int
    name: str
    """The directive's name. For Apache it is in lower case, and a section's name begins with `<`."""
    values: Sequence[str]
    body: list[Directive] = field(default_factory=list)
    conditional: bool = False
    """Whether it is inside a section whose condition only the running server can evaluate."""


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
    """Whether it is a virtual host, which can share its port with others that have different names."""
    names: tuple[str, ...] = ()
    tls: bool = False
    default: bool = False
    """Whether it is declared the default site."""
    rejects: bool = False
    """Whether it only refuses or redirects requests, and serves no content."""
    proxied: bool = False
    """Whether it expects the PROXY protocol, which then applies to every site on its address."""
    conditional: bool = False
    """Whether it depends on a condition that hsmctl cannot evaluate."""

    def __str__(self) -> str:
        return f"{printable(self.file)}:{self.line}"

    def uses_port(self, port: int) -> bool:
        """Return whether the listener is known to use the port."""
        return self.ports is not None and port in self.ports


def normalize_address(text: str) -> str:
    """Return an IP address in its shortest form, with wildcards and `localhost` resolved; other names stay."""
    text = text.strip("[]").lower()
    text = {"": ANY, "*": ANY, "_default_": ANY, "localhost": "127.0.0.1"}.get(text, text)
    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        return text
    return str(getattr(address, "ipv4_mapped", None) or address)


def parse_ports(text: str) -> range | None:
    """Parse a port or a range of ports, such as 8000-8010; return None for any other text."""
    bounds = text.split("-", 1)
    if all(bound.isascii() and bound.isdigit() and len(bound) < 10 for bound in bounds):
        return range(int(bounds[0]), int(bounds[-1]) + 1)
    return None


def parse_endpoint(text: str, default_ports: range | None) -> tuple[str, range | None]:
    """Parse PORT, ADDRESS or ADDRESS:PORT into an address and ports; the ports are None for a variable.

    `443` listens on every address, and a lone variable such as `${PORT}` is taken for a port too. `10.0.0.1` and
    `[::1]` have no port, and get `default_ports`. `10.0.0.1:*` has every port.
    """
    if parse_ports(text) or ("$" in text and ":" not in text):
        return ANY, parse_ports(text)
    if text.endswith("]") or ":" not in text:
        return normalize_address(text), default_ports
    address, _, ports = text.rpartition(":")
    return normalize_address(address), EVERY_PORT if ports == "*" else parse_ports(ports)


def is_name(address: str) -> bool:
    """Return whether an address is a host name or a variable, rather than an IP address."""
    return ":" not in address and not address.replace(".", "").isdigit()


def addresses_overlap(first: str, second: str) -> bool:
    """Return whether sockets on the two addresses could receive the same connection.

    The IPv6 wildcard can accept IPv4 too, and a host name could stand for any address.
    """
    if first == second or ANY6 in (first, second) or is_name(first) or is_name(second):
        return True
    return ANY in (first, second) and ":" not in first + second


def unreadable_error(file: str, why: str) -> Conflict:
    """Return the error for a configuration file that cannot be read or parsed."""
    return Conflict(f"cannot read {printable(file)}", printable(why), "correct the file, and try again")


def line_at(text: str, offset: int) -> int:
    """Return the number of the line that contains the character at this offset."""
    return text.count("\n", 0, offset) + 1


def haproxy_listeners(files: Mapping[str, str], variables: Mapping[str, str]) -> Iterator[Listener]:
    """Yield a listener for each TCP address in HAProxy's `bind` and `stats socket` lines.

    A line has addresses separated by commas, each of the form `[FAMILY@][ADDRESS]:PORTS`, such as `:443` or
    `ipv6@:8000-8010`. Without an address, it is the wildcard of its family. Unix sockets, file descriptors, UDP and
    QUIC are skipped. An unknown variable stays in the text, so as a port it gives None.

    Args:
        files: The text of each configuration file, by path.
        variables: The environment variables from the service's defaults file. `setenv` and `presetenv` lines override
            them.
    """
    all_variables = {**variables, **dict(_SETENV.findall("\n".join(files.values())))}
    for file, text in files.items():
        for match in re.finditer(r"^[ \t]*(?:bind|stats[ \t]+socket)[ \t]+([^\s#]+)", text, re.MULTILINE):
            addresses = re.sub(
                r"\$\{(\w+)\}|\$(\w+)",
                lambda reference: all_variables.get(reference[1] or reference[2], reference[0]),
                match[1],
            )
            for bind_address in re.sub("[\"']", "", addresses).split(","):
                if not _NOT_TCP.match(bind_address):
                    address, _, ports = bind_address.rpartition("@")[2].rpartition(":")
                    address = normalize_address(address or ("::" if "6@" in bind_address else ""))
                    yield Listener(
                        file=file, line=line_at(text, match.start()), address=address, ports=parse_ports(ports)
                    )


def tomcat_listeners(main_path: str, read: ReadFiles) -> Iterator[Listener]:
    """Yield a listener for each of Tomcat's connectors and for its shutdown port.

    The files are server.xml (`main_path`) and those that it includes as XML entities. `${name}` is replaced with its
    value in catalina.properties.

    The port of `<Server>` is the shutdown port, on localhost by default; a `<Connector>` listens on every address by
    default. An element without a port, or with -1, does not listen. The server's `portOffset` is added to every port.

    Raises Conflict if a file that server.xml includes is missing.
    """
    home = posixpath.dirname(main_path)
    files = dict(read(main_path))
    offset = 0
    properties = "".join(read(f"{home}/catalina.properties").values())
    property_values = dict(re.findall(r"^[ \t]*([\w.-]+)[ \t]*[=:][ \t]*(\S*)", properties, re.MULTILINE))
    for entity in re.findall(
        r"""<!ENTITY\s+\S+\s+SYSTEM\s+["'](?:file:(?://)?)?([^"']+)""", _strip_xml_comments(files[main_path])
    ):
        if not (included := read(posixpath.normpath(posixpath.join(home, entity)))):
            raise unreadable_error(main_path, f"it includes {entity}, which is missing")
        files |= included
    for file, raw_text in files.items():
        text = re.sub(
            r"\$\{([\w.-]+)\}", lambda name: property_values.get(name[1], name[0]), _strip_xml_comments(raw_text)
        )
        for element in _ELEMENT.finditer(text):
            attributes = {name: value for name, _, value in re.findall(r"""(\w+)\s*=\s*(["'])(.*?)\2""", element[2])}
            if element[1] == "Server":
                offset = (parse_ports(attributes.get("portOffset", "0")) or range(1)).start
            if attributes.get("port", "-1") != "-1":
                ports = parse_ports(attributes["port"])
                yield Listener(
                    file=file,
                    line=line_at(text, element.start()),
                    address=normalize_address(
                        attributes.get("address", "localhost" if element[1] == "Server" else "::")
                    ),
                    ports=ports and range(ports.start + offset, ports.stop + offset),
                )


def _strip_xml_comments(text: str) -> str:
    """Return XML without its comments; every line keeps its number."""
    return re.sub(r"<!--.*?-->", lambda comment: "\n" * comment[0].count("\n"), text, flags=re.DOTALL)
