"""Finds the ports of HAProxy and Tomcat. hsmctl's listener cannot share one with them."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator, Mapping

from hsmctl.integration.rules.listeners import Listener, ReadFiles, address_of, line_at, ports_of, unreadable

_NOT_TCP = re.compile(r"/|(unix|abnsz?|fd|sockpair|uxst|uxdg|udp[46]?|quic[46]|dgram\+\w+)@")
_SETENV = re.compile(r"""^[ \t]*(?:pre)?setenv[ \t]+(\w+)[ \t]+["']?([^\s"']+)""", re.MULTILINE)
_ELEMENT = re.compile(r"""<(Server|Connector)\b((?:"[^"]*"|'[^']*'|[^>"'])*)>""")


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
    home, files, offset = posixpath.dirname(main), dict(read(main)), 0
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
