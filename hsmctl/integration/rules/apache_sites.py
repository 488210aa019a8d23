"""Finds the virtual hosts and ports in the configuration of Apache httpd."""

from __future__ import annotations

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
    endpoint,
    unreadable,
)

_BUILT_IN = ("core", "so", "http", "watchdog", "log_config", "logio", "version", "unixd", "systemd")
_PROXY = "remoteipproxyprotocol"
_CONTENT = ("documentroot", "proxypass")


@dataclass(slots=True)
class ApacheConfiguration:
    """Follows the files as Apache does: with their conditions, variables and macros."""

    root: str
    read: ReadFiles
    variables: dict[str, str]
    _modules: set[str] = field(default_factory=lambda: set(_BUILT_IN))
    _macros: dict[str, Directive] = field(default_factory=dict)

    def listeners(self, main: str) -> tuple[list[Listener], list[Listener]]:
        """The virtual hosts, and the lines `Listen`, which are sites if the main server has content.

        Raises:
            Conflict: the configuration cannot be followed.
        """
        top = list(self._active([Directive(main, 1, "include", [main])], {}, 0))
        inherited = [each for each in top if each.name in ("servername", "sslengine", _PROXY)]
        sites = [site for each in top if each.name == "<virtualhost" for site in _sites(each, inherited)]
        serves = any(each.name in _CONTENT for each in top)
        tls = _tls(top)
        listens = (each for each in top if each.name == "listen" and each.values)
        return sites, [replace(_listener(each, each.values[0]), site=serves or tls, tls=tls) for each in listens]

    def _active(self, body: Sequence[Directive], given: Mapping[str, str], depth: int) -> Iterator[Directive]:
        """The directives that count; `given` has the arguments of a macro."""
        for written in body:
            each = replace(written, values=[self._filled(value, given) for value in written.values])
            if depth > 2 * MAX_DEPTH:
                raise unreadable(each.file, "it includes itself")
            if each.name == "<virtualhost":
                yield replace(each, body=list(self._active(each.body, given, depth + 1)))
            elif not each.values:
                continue
            elif each.name in ("include", "includeoptional"):
                for file, text in self._files(each):
                    yield from self._active(_parsed(file, text), {}, depth + 1)
            elif each.name == "use":
                yield from self._used(each, depth + 1)
            elif each.name.startswith("<if") and each.name != "<if":
                holds = self._holds(each)
                inner = () if holds is False else self._active(each.body, given, depth + 1)
                yield from (one if holds else replace(one, conditional=True) for one in inner)
            else:
                self._note(each)
                yield each

    def _note(self, each: Directive) -> None:
        first, *rest = each.values
        if each.name == "loadmodule":
            self._modules.add(_module(first))
        elif each.name == "define":
            self.variables[first] = "".join(rest[:1])
        elif each.name == "serverroot":
            self.root = first
        elif each.name == "<macro":
            self._macros[first.lower()] = each

    def _holds(self, section: Directive) -> bool | None:
        """None if only the running server knows: it can get definitions on its command line."""
        name = section.values[0].removeprefix("!")
        wanted = not section.values[0].startswith("!")
        if section.name == "<ifmodule":
            return (_module(name) in self._modules) is wanted
        return wanted if section.name == "<ifdefine" and name in self.variables else None

    def _used(self, use: Directive, depth: int) -> Iterator[Directive]:
        macro = self._macros.get(use.values[0].lower())
        if macro is None:
            raise unreadable(use.file, f"line {use.line} uses a macro that is not defined")
        given = dict(zip(macro.values[1:], use.values[1:], strict=False))
        return (replace(each, file=use.file, line=use.line) for each in self._active(macro.body, given, depth))

    def _files(self, include: Directive) -> Iterator[tuple[str, str]]:
        pattern = posixpath.normpath(posixpath.join(self.root, include.values[0]))
        files = self.read(pattern)
        if "${" in pattern or not (files or include.name == "includeoptional"):
            raise unreadable(include.file, f"it includes {pattern}, which was not found")
        return iter(files.items())

    def _filled(self, value: str, given: Mapping[str, str]) -> str:
        for name in sorted(given, key=len, reverse=True):
            value = value.replace(f"{name[:1]}{{{name[1:]}}}", given[name]).replace(name, given[name])
        return re.sub(r"\$\{(\w+)\}", lambda found: self.variables.get(found[1], found[0]), value)


def _sites(host: Directive, inherited: Sequence[Directive]) -> Iterator[Listener]:
    body = [*inherited, *host.body]
    named = [each.values[0] for each in body if each.name == "servername"][-1:]
    names = [re.sub(r"^\w+://|:[0-9]+$", "", name) for name in named]
    names += [name for each in body if each.name == "serveralias" for name in each.values]
    said = [" ".join((each.name, *each.values)).lower() for each in body]
    rejects = any(re.fullmatch(r"redirect (4[0-9][0-9]|gone) /", each) for each in said)
    for where in (word for value in host.values for word in value.split()):
        site = replace(_listener(host, where), proxied=_is_on(_PROXY, body))
        yield replace(site, site=True, names=tuple(map(str.lower, names)), tls=_tls(body), rejects=rejects)


def _listener(each: Directive, where: str) -> Listener:
    address, ports = endpoint(where, EVERY_PORT)
    address = ANY if address == ANY6 else address
    return Listener(file=each.file, line=each.line, address=address, ports=ports, conditional=each.conditional)


def _tls(body: Sequence[Directive]) -> bool:
    return _is_on("sslengine", body)


def _is_on(name: str, body: Sequence[Directive]) -> bool:
    return [each.values[0].lower() for each in body if each.name == name][-1:] == ["on"]


def _module(name: str) -> str:
    """The same for mod_ssl.c and ssl_module."""
    return re.sub(r"^(mod|mpm)_|(_module|\.c)$", "", name)


def _parsed(file: str, text: str) -> list[Directive]:
    sections: list[list[Directive]] = [[]]
    number = 1
    for written in re.split(r"(?<!\\)(?<!\\\r)\n", text):
        line = re.sub(r"\\\r?\n", "", written).strip()
        if line.startswith("</"):
            if not sections[1:]:
                raise unreadable(file, f"line {number} closes a section that is not open")
            sections.pop()
        elif line and not line.startswith("#"):
            words = re.findall(r""""[^"]*"|'[^']*'|\S+""", line.removesuffix(">") if line[0] == "<" else line)
            sections[-1].append(Directive(file, number, words[0].lower(), [word.strip("\"'") for word in words[1:]]))
            sections += [sections[-1][-1].body] if line[0] == "<" else []
        number += written.count("\n") + 1
    if sections[1:]:
        raise unreadable(file, "it ends inside a section")
    return sections[0]
