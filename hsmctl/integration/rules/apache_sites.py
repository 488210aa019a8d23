"""Parses the configuration of Apache httpd to find its virtual hosts and ports.

`server_configuration.py` supplies a function that reads files from the host, and gets `Listener` objects back, each one
address and port. `other_sites.py` then decides from them whether the TLS site that hsmctl adds conflicts with an
existing one. Includes, variables, macros and conditional sections are followed as far as possible without running
Apache.

A parsed `Directive` has a `name` in lower case and its arguments in `values`. A section keeps its `<`, and has its
content in `body`: `<VirtualHost *:443>` has the name `<virtualhost` and the values `["*:443"]`.
"""

import posixpath
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from hsmctl.integration.rules.listeners import (
    ANY,
    ANY6,
    EVERY_PORT,
    MAX_DEPTH,
    Directive,
    Listener,
    ReadFiles,
    parse_endpoint,
    unreadable_error,
)

_BUILT_IN_MODULES = ("core", "so", "http", "watchdog", "log_config", "logio", "version", "unixd", "systemd")
_PROXY_PROTOCOL_DIRECTIVE = "remoteipproxyprotocol"
_CONTENT_DIRECTIVES = ("documentroot", "proxypass")


@dataclass(slots=True)
class ApacheConfiguration:
    """Reads Apache's configuration files in Apache's order, and evaluates conditions, variables and macros."""

    root: str
    """The ServerRoot, against which relative includes are resolved."""
    read: ReadFiles
    variables: dict[str, str]
    """The values for `${NAME}`: those of Apache's environment, to which `Define` directives add."""
    _modules: set[str] = field(default_factory=lambda: set(_BUILT_IN_MODULES))
    _macros: dict[str, Directive] = field(default_factory=dict)

    def listeners(self, main_path: str) -> tuple[list[Listener], list[Listener]]:
        """Return two lists: the addresses of the virtual hosts, and the `Listen` directives.

        The *main server* is what is configured outside all virtual hosts. If it has content or TLS, it is a site of its
        own, so the listeners of the `Listen` directives have `site` set like those of virtual hosts.

        Raises Conflict if the configuration cannot be parsed or an included file is missing.

        Args:
            main_path: The main configuration file. It is read through a made-up `Include` directive.
        """
        top_level = list(self._expand_directives([Directive(main_path, 1, "include", [main_path])], {}, 0))
        inherited = [
            directive
            for directive in top_level
            if directive.name in ("servername", "sslengine", _PROXY_PROTOCOL_DIRECTIVE)
        ]
        sites = [
            site
            for directive in top_level
            if directive.name == "<virtualhost"
            for site in _virtual_host_listeners(directive, inherited)
        ]
        has_content = any(directive.name in _CONTENT_DIRECTIVES for directive in top_level)
        tls = _has_tls(top_level)
        listens = (directive for directive in top_level if directive.name == "listen" and directive.values)
        return sites, [
            replace(_make_listener(directive, directive.values[0]), site=has_content or tls, tls=tls)
            for directive in listens
        ]

    def _expand_directives(
        self, body: Sequence[Directive], macro_arguments: Mapping[str, str], depth: int
    ) -> Iterator[Directive]:
        """Yield the directives that take effect, with includes, macros, variables and conditions resolved.

        A virtual host stays one directive with an expanded body. A conditional section such as `<IfModule>` is replaced
        by its content if it applies, and dropped if it does not. If that cannot be known, its content is yielded with
        `conditional` set. A plain `<If>` is evaluated for each request, so it is not opened.

        Args:
            macro_arguments: The values of the parameters of the macro that is being expanded; empty outside a macro.
            depth: How many includes, macros and sections enclose the body; its limit stops endless includes.
        """
        for raw_directive in body:
            directive = replace(
                raw_directive,
                values=[self._substitute_variables(value, macro_arguments) for value in raw_directive.values],
            )
            if depth > 2 * MAX_DEPTH:
                raise unreadable_error(directive.file, "it includes itself")
            if directive.name == "<virtualhost":
                yield replace(directive, body=list(self._expand_directives(directive.body, macro_arguments, depth + 1)))
            elif not directive.values:
                continue
            elif directive.name in ("include", "includeoptional"):
                for file, text in self._read_included_files(directive):
                    yield from self._expand_directives(_parse_file(file, text), {}, depth + 1)
            elif directive.name == "use":
                yield from self._expand_macro(directive, depth + 1)
            elif directive.name.startswith("<if") and directive.name != "<if":
                condition = self._evaluate_condition(directive)
                inner = (
                    () if condition is False else self._expand_directives(directive.body, macro_arguments, depth + 1)
                )
                yield from (nested if condition else replace(nested, conditional=True) for nested in inner)
            else:
                self._remember_definition(directive)
                yield directive

    def _remember_definition(self, directive: Directive) -> None:
        """Remember the module, variable, ServerRoot or macro that a directive defines, if any."""
        first, *rest = directive.values
        if directive.name == "loadmodule":
            self._modules.add(_short_module_name(first))
        elif directive.name == "define":
            self.variables[first] = "".join(rest[:1])
        elif directive.name == "serverroot":
            self.root = first
        elif directive.name == "<macro":
            self._macros[first.lower()] = directive

    def _evaluate_condition(self, section: Directive) -> bool | None:
        """Return whether a section such as `<IfModule>` applies, or None if only the running server can know.

        A name that no file defines gives None for `<IfDefine>`, because Apache's command line can define it.
        """
        name = section.values[0].removeprefix("!")
        wanted = not section.values[0].startswith("!")
        if section.name == "<ifmodule":
            return (_short_module_name(name) in self._modules) is wanted
        return wanted if section.name == "<ifdefine" and name in self.variables else None

    def _expand_macro(self, use: Directive, depth: int) -> Iterator[Directive]:
        """Expand a `Use` directive. The resulting directives get its file and line."""
        macro = self._macros.get(use.values[0].lower())
        if macro is None:
            raise unreadable_error(use.file, f"line {use.line} uses a macro that is not defined")
        macro_arguments = dict(zip(macro.values[1:], use.values[1:], strict=False))
        return (
            replace(directive, file=use.file, line=use.line)
            for directive in self._expand_directives(macro.body, macro_arguments, depth)
        )

    def _read_included_files(self, include: Directive) -> Iterator[tuple[str, str]]:
        pattern = posixpath.normpath(posixpath.join(self.root, include.values[0]))
        files = self.read(pattern)
        if "${" in pattern or not (files or include.name == "includeoptional"):
            raise unreadable_error(include.file, f"it includes {pattern}, which was not found")
        return iter(files.items())

    def _substitute_variables(self, value: str, macro_arguments: Mapping[str, str]) -> str:
        """Replace macro parameters and `${NAME}` variables in a value; unknown variables stay as they are."""
        # A parameter `$host` can also be written `${host}`. Long names go first, as a short one can be a prefix.
        for name in sorted(macro_arguments, key=len, reverse=True):
            value = value.replace(f"{name[:1]}{{{name[1:]}}}", macro_arguments[name]).replace(
                name, macro_arguments[name]
            )
        return re.sub(r"\$\{(\w+)\}", lambda match: self.variables.get(match[1], match[0]), value)


def _virtual_host_listeners(virtual_host: Directive, inherited: Sequence[Directive]) -> Iterator[Listener]:
    """Yield a listener for each address of a virtual host, which inherits directives from the main server."""
    body = [*inherited, *virtual_host.body]
    server_name = [directive.values[0] for directive in body if directive.name == "servername"][-1:]
    names = [re.sub(r"^\w+://|:[0-9]+$", "", name) for name in server_name]
    names += [name for directive in body if directive.name == "serveralias" for name in directive.values]
    statements = [" ".join((directive.name, *directive.values)).lower() for directive in body]
    rejects = any(re.fullmatch(r"redirect (4[0-9][0-9]|gone) /", statement) for statement in statements)
    for address in (word for value in virtual_host.values for word in value.split()):
        site = replace(_make_listener(virtual_host, address), proxied=_is_on(_PROXY_PROTOCOL_DIRECTIVE, body))
        yield replace(site, site=True, names=tuple(map(str.lower, names)), tls=_has_tls(body), rejects=rejects)


def _make_listener(directive: Directive, address_text: str) -> Listener:
    address, ports = parse_endpoint(address_text, EVERY_PORT)
    address = ANY if address == ANY6 else address
    return Listener(
        file=directive.file, line=directive.line, address=address, ports=ports, conditional=directive.conditional
    )


def _has_tls(body: Sequence[Directive]) -> bool:
    return _is_on("sslengine", body)


def _is_on(name: str, body: Sequence[Directive]) -> bool:
    """Return whether the last directive with this name is set to `on`."""
    return [directive.values[0].lower() for directive in body if directive.name == name][-1:] == ["on"]


def _short_module_name(name: str) -> str:
    """Return a module's short name, such as `ssl` for both mod_ssl.c and ssl_module."""
    return re.sub(r"^(mod|mpm)_|(_module|\.c)$", "", name)


def _parse_file(file: str, text: str) -> list[Directive]:
    """Parse a file into a tree of directives; raise Conflict if its sections are not balanced.

    A line that ends in a backslash continues on the next. `sections` is a stack: the file's top level, then the `body`
    of each section that is still open. A directive is added to the last of these, and a section then pushes its own
    body.
    """
    sections: list[list[Directive]] = [[]]
    line_number = 1
    for raw_line in re.split(r"(?<!\\)(?<!\\\r)\n", text):
        line = re.sub(r"\\\r?\n", "", raw_line).strip()
        if line.startswith("</"):
            if not sections[1:]:
                raise unreadable_error(file, f"line {line_number} closes a section that is not open")
            sections.pop()
        elif line and not line.startswith("#"):
            words = re.findall(r""""[^"]*"|'[^']*'|\S+""", line.removesuffix(">") if line[0] == "<" else line)
            sections[-1].append(
                Directive(file, line_number, words[0].lower(), [word.strip("\"'") for word in words[1:]])
            )
            sections += [sections[-1][-1].body] if line[0] == "<" else []
        line_number += raw_line.count("\n") + 1
    if sections[1:]:
        raise unreadable_error(file, "it ends inside a section")
    return sections[0]
