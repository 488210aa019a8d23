"""Parses the configuration of NGINX to find the addresses, ports and names that it serves.

`server_configuration.py` supplies a function that reads files from the host, and gets `Listener` objects back.
`other_sites.py` then decides from them whether the TLS site that hsmctl adds conflicts with an existing one. The syntax
is that of the NGINX modules ngx_http_core, ngx_stream_core and ngx_mail_core.
"""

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
    parse_endpoint,
    parse_ports,
    unreadable_error,
)

_WORD = re.compile(r"""\s+|#[^\n]*|[{};]|"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|(?:\\.|\$\{|[^\s;{])+""", re.DOTALL)
"""Matches one token: white space, a comment, a brace or semicolon, a quoted string, or a bare word."""
_PROTOCOLS = ("http", "stream", "mail")


def nginx_listeners(main_path: str, read: ReadFiles) -> Iterator[Listener]:
    """Yield the TCP listeners in the order in which NGINX reads them.

    Raises Conflict if the configuration cannot be parsed or an included file is missing.

    Args:
        main_path: The path of nginx.conf; relative includes start from its folder.
        read: Takes a path or glob pattern, and returns the text of each matching file by its path.
    """
    home = posixpath.dirname(main_path)
    for block in _expand_includes([Directive(main_path, 1, "include", [main_path])], home, read):
        for server in _expand_includes(block.body, home, read) if block.name in _PROTOCOLS else ():
            if server.name == "server":
                yield from _server_listeners(
                    server, list(_expand_includes(server.body, home, read)), read, site=block.name == "http"
                )


def _server_listeners(
    server: Directive, body: Sequence[Directive], read: ReadFiles, *, site: bool
) -> Iterator[Listener]:
    """Yield the listeners of a `server` block, which uses port 80 if it has no `listen` directive.

    Unix sockets and UDP are skipped. A listener `rejects` if its server only refuses or redirects, with a `return` of
    3xx to 5xx or by rejecting the handshake. `listen [::]:443 ipv6only=off` also takes the port for IPv4, so it yields
    a second listener on all IPv4 addresses.

    Args:
        body: The block's directives, with includes expanded.
        site: Whether the block is in `http`, where servers can share a port and are told apart by name.
    """
    names = [name for directive in body if directive.name == "server_name" for name in directive.values]
    if "$hostname" in names:
        names += "".join(read("/proc/sys/kernel/hostname").values()).split()
    statements = [" ".join((directive.name, *directive.values)) for directive in body]
    listens = [directive for directive in body if directive.name == "listen" and directive.values]
    for listen in listens or [Directive(server.file, server.line, "listen", ["80"])]:
        address_text, *flags = listen.values
        if address_text.startswith("unix:") or {"udp", "quic"} & set(flags):
            continue
        address, ports = parse_endpoint(address_text, parse_ports("80"))
        yield Listener(
            file=listen.file,
            line=listen.line,
            address=address,
            ports=ports,
            site=site,
            names=tuple(expanded_name for name in names for expanded_name in _expand_server_name(name)),
            tls="ssl" in flags or "ssl on" in statements,
            proxied="proxy_protocol" in flags,
            default=bool({"default_server", "default"} & set(flags)),
            rejects=any(re.match(r"return [345]|ssl_reject_handshake on", statement) for statement in statements),
        )
        if address == ANY6 and "ipv6only=off" in flags:
            yield Listener(file=listen.file, line=listen.line, address=ANY, ports=ports)


def _expand_server_name(name: str) -> tuple[str, ...]:
    """Return the names that a `server_name` value stands for: `.a.test` means `a.test` and `*.a.test`.

    Names are put in lower case, but a regular expression, which begins with `~`, is kept as it is.
    """
    if name.startswith("~"):
        return (name,)
    if name.startswith("."):
        return (name[1:].lower(), f"*{name.lower()}")
    return (name.lower(),)


def _expand_includes(body: Sequence[Directive], home: str, read: ReadFiles, depth: int = 0) -> Iterator[Directive]:
    """Yield the directives of a block, with each `include` replaced by the directives of its files."""
    for directive in body:
        if directive.name != "include" or not directive.values:
            yield directive
            continue
        pattern = posixpath.normpath(posixpath.join(home, directive.values[0]))
        files = read(pattern)
        if not files and not re.search(r"[*?[]", pattern):
            raise unreadable_error(directive.file, f"it includes {pattern}, which is missing")
        if depth > MAX_DEPTH:
            raise unreadable_error(directive.file, "it includes itself")
        for file, text in files.items():
            yield from _expand_includes(_parse_file(file, text), home, read, depth + 1)


def _parse_file(file: str, text: str) -> list[Directive]:
    """Parse a file into a tree of directives; raise Conflict if a directive or block is not closed properly.

    Words are collected, without their quotes, until `;` or `{` ends a directive. `open_blocks` is a stack of the bodies
    being filled, with the file's top level at the bottom: `{` pushes the new directive's body, and `}` pops it.
    """
    open_blocks: list[list[Directive]] = [[]]
    words: list[str] = []
    line = start_line = 1
    for word in _WORD.findall(text):
        if word in (";", "{"):
            open_blocks[-1].append(Directive(file, start_line, "".join(words[:1]), words[1:]))
            open_blocks += [open_blocks[-1][-1].body] if word == "{" else []
            words = []
        elif word == "}":
            if not open_blocks[1:]:
                raise unreadable_error(file, f"line {line} closes a block that is not open")
            open_blocks.pop()
            words = []
        elif not word.isspace() and not word.startswith("#"):
            start_line = start_line if words else line
            words.append(re.sub(r"""\\(["'\\])""", r"\1", word[1:-1] if word[0] in "\"'" else word))
        line += word.count("\n")
    if words or open_blocks[1:]:
        raise unreadable_error(file, "it ends inside a directive or a block")
    return open_blocks[0]
