"""Finds the listeners in the configuration of NGINX (its modules ngx_http_core, ngx_stream_core and ngx_mail_core)."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator, Sequence

from hsmctl.integration.rules.listeners import (
    ANY,
    ANY6,
    MAX_DEPTH,
    Directive,
    Listener,
    ReadFiles,
    endpoint,
    ports_of,
    unreadable,
)

_WORD = re.compile(r"""\s+|#[^\n]*|[{};]|"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|(?:\\.|\$\{|[^\s;{])+""", re.DOTALL)
_PROTOCOLS = ("http", "stream", "mail")


def nginx_listeners(main: str, read: ReadFiles) -> Iterator[Listener]:
    """The listeners in the order of reading; raises Conflict if the configuration cannot be followed."""
    home = posixpath.dirname(main)
    for block in _included([Directive(main, 1, "include", [main])], home, read):
        for server in _included(block.body, home, read) if block.name in _PROTOCOLS else ():
            if server.name == "server":
                yield from _server(server, list(_included(server.body, home, read)), read, site=block.name == "http")


def _server(server: Directive, body: Sequence[Directive], read: ReadFiles, *, site: bool) -> Iterator[Listener]:
    names = [name for each in body if each.name == "server_name" for name in each.values]
    if "$hostname" in names:
        names += "".join(read("/proc/sys/kernel/hostname").values()).split()
    said = [" ".join((each.name, *each.values)) for each in body]
    listens = [each for each in body if each.name == "listen" and each.values]
    for listen in listens or [Directive(server.file, server.line, "listen", ["80"])]:
        where, *flags = listen.values
        if where.startswith("unix:") or {"udp", "quic"} & set(flags):
            continue
        address, ports = endpoint(where, ports_of("80"))
        yield Listener(
            file=listen.file,
            line=listen.line,
            address=address,
            ports=ports,
            site=site,
            names=tuple(each for name in names for each in _spelled_out(name)),
            tls="ssl" in flags or "ssl on" in said,
            proxied="proxy_protocol" in flags,
            default=bool({"default_server", "default"} & set(flags)),
            rejects=any(re.match(r"return [345]|ssl_reject_handshake on", each) for each in said),
        )
        if address == ANY6 and "ipv6only=off" in flags:
            yield Listener(file=listen.file, line=listen.line, address=ANY, ports=ports)


def _spelled_out(name: str) -> tuple[str, ...]:
    if name.startswith("~"):
        return (name,)
    if name.startswith("."):
        return (name[1:].lower(), f"*{name.lower()}")
    return (name.lower(),)


def _included(body: Sequence[Directive], home: str, read: ReadFiles, depth: int = 0) -> Iterator[Directive]:
    """The directives of a block, with those of the files that it includes."""
    for each in body:
        if each.name != "include" or not each.values:
            yield each
            continue
        pattern = posixpath.normpath(posixpath.join(home, each.values[0]))
        files = read(pattern)
        if not files and not re.search(r"[*?[]", pattern):
            raise unreadable(each.file, f"it includes {pattern}, which is missing")
        if depth > MAX_DEPTH:
            raise unreadable(each.file, "it includes itself")
        for file, text in files.items():
            yield from _included(_parsed(file, text), home, read, depth + 1)


def _parsed(file: str, text: str) -> list[Directive]:
    blocks: list[list[Directive]] = [[]]
    words: list[str] = []
    line = first = 1
    for word in _WORD.findall(text):
        if word in (";", "{"):
            blocks[-1].append(Directive(file, first, "".join(words[:1]), words[1:]))
            blocks += [blocks[-1][-1].body] if word == "{" else []
            words = []
        elif word == "}":
            if not blocks[1:]:
                raise unreadable(file, f"line {line} closes a block that is not open")
            blocks.pop()
            words = []
        elif not word.isspace() and not word.startswith("#"):
            first = first if words else line
            words.append(re.sub(r"""\\(["'\\])""", r"\1", word[1:-1] if word[0] in "\"'" else word))
        line += word.count("\n")
    if words or blocks[1:]:
        raise unreadable(file, "it ends inside a directive or a block")
    return blocks[0]
