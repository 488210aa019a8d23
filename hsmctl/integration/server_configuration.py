"""Reads the configuration of a server from its host, as it is with the files of an integration."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from pathlib import PurePosixPath

from hsmctl.integration.io.shell_host import ServiceHost
from hsmctl.integration.rules.apache_sites import ApacheConfiguration
from hsmctl.integration.rules.file_parts import OwnFile, with_blank_block
from hsmctl.integration.rules.files import parts_of
from hsmctl.integration.rules.host import layout_of, main_file
from hsmctl.integration.rules.integration import Integration, Product
from hsmctl.integration.rules.listeners import MAX_DEPTH, Listener, haproxy_listeners, tomcat_listeners, unreadable
from hsmctl.integration.rules.nginx_sites import nginx_listeners
from hsmctl.integration.rules.other_sites import OtherSites
from hsmctl.integration.rules.web_servers import site_path

_ASSIGNMENT = re.compile(r"""^[ \t]*(?:export[ \t]+)?(\w+)=["']?([^"'$`\n]*)["']?[ \t]*$""", re.MULTILINE)


def other_sites(host: ServiceHost, one: Integration, installed: Integration | None) -> OtherSites:
    """What else the server serves; raises Conflict if its configuration cannot be read."""
    files = _ConfigurationFiles(host, one)
    main = main_file(one)
    if not files.read(main):
        raise unreadable(main, "it is missing")
    listens: list[Listener] = []
    if one.product is Product.NGINX:
        listeners = list(nginx_listeners(main, files.read))
    elif one.product is Product.APACHE:
        listeners, listens = ApacheConfiguration(one.home, files.read, files.variables()).listeners(main)
    elif one.product is Product.HAPROXY:
        listeners = list(haproxy_listeners(files.of_haproxy(), files.variables()))
    else:
        listeners = list(tomcat_listeners(main, files.read))
    own_listen = any(each.file == site_path(one) for each in listens)
    listens = [each for each in listens if each.file != site_path(one)]
    wrote = installed is None and bool(host.files.read([one.path("run")]))
    return OtherSites(
        one=one,
        listeners=listeners,
        listens=listens,
        own_listen=own_listen,
        sockets=host.sockets(),
        installed=installed,
        wrote=wrote,
    )


@dataclass(frozen=True, slots=True)
class _ConfigurationFiles:
    """Each file is read once. Those of the integration are as hsmctl writes them, and its blocks are blank."""

    host: ServiceHost
    one: Integration
    _known: dict[str, dict[str, str]] = field(default_factory=dict)

    def read(self, pattern: str) -> dict[str, str]:
        """The files that a pattern matches; a folder stands for the files in it."""
        if pattern not in self._known:
            self._known[pattern] = self._matching(pattern, 0)
        return self._known[pattern]

    def variables(self) -> dict[str, str]:
        """The plain values in the file that the init script reads."""
        defaults = layout_of(self.one).defaults
        if defaults:
            return dict(_ASSIGNMENT.findall("".join(self.read(defaults).values())))
        return {}

    def of_haproxy(self) -> dict[str, str]:
        """HAProxy has no includes; its command line names files and folders."""
        variables = self.variables()
        named = [variables.get("CONFIG", ""), *re.findall(r"-f\s+(\S+)", variables.get("EXTRAOPTS", ""))]
        files = self.read(main_file(self.one)) | self.read(f"{self.one.home}/conf.d/*.cfg")
        for place in (each for each in named if each.startswith("/")):
            files |= {path: text for path, text in self.read(place).items() if path == place or path.endswith(".cfg")}
        return files

    def _matching(self, pattern: str, depth: int) -> dict[str, str]:
        files = self.host.files
        paths = files.find("", pattern.lstrip("/")) if re.search(r"[*?[]", pattern) else [pattern]
        texts = {path: file.content for path, file in files.read(paths).items()}
        own = (part for part in parts_of(self.one) if isinstance(part, OwnFile) and part.path.endswith(".conf"))
        texts |= {part.path: part.content for part in own if PurePosixPath(part.path).match(pattern)}
        found = {}
        for path, text in sorted(texts.items()):
            found[path] = with_blank_block(self.one.name, path, text)
            found |= self._matching(f"{path}/*", depth + 1) if not text and depth < MAX_DEPTH else {}
        return found
