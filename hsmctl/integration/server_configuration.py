"""Reads a web server's configuration from its host, to find the other sites and ports that it serves.

An integration adds a TLS site with HSM keys to NGINX, Apache, HAProxy or Tomcat. Planning, applying and checking it all
call `other_sites`, whose result decides whether that site would take requests from another. The configuration is read
as it will be once the integration's files are written.

Each product has a parser, which is given a function to read files and returns `Listener`s.
"""

import re
from dataclasses import dataclass, field
from pathlib import PurePosixPath

from hsmctl.base.errors import Conflict
from hsmctl.integration.io.shell_host import ServiceHost
from hsmctl.integration.rules.apache_sites import ApacheConfiguration
from hsmctl.integration.rules.file_parts import OwnFile, blank_out_block
from hsmctl.integration.rules.files import parts_of
from hsmctl.integration.rules.host import layout_of, main_file
from hsmctl.integration.rules.integration import SERVERS, Integration, Product
from hsmctl.integration.rules.listeners import (
    MAX_DEPTH,
    Listener,
    haproxy_listeners,
    tomcat_listeners,
    unreadable_error,
)
from hsmctl.integration.rules.nginx_sites import nginx_listeners
from hsmctl.integration.rules.other_sites import OtherSites
from hsmctl.integration.rules.web_servers import site_path

_ASSIGNMENT = re.compile(r"""^[ \t]*(?:export[ \t]+)?(\w+)=["']?([^"'$`\n]*)["']?[ \t]*$""", re.MULTILINE)


def other_sites(
    host: ServiceHost, integration: Integration, installed: Integration | None, served_names: tuple[str, ...] = ()
) -> OtherSites:
    """Collect the server's listeners and the host's open ports.

    Apache alone opens ports apart from its sites, so its parser also returns the `Listen` directives. The one in
    hsmctl's own site file (`site_path`) is taken out of them, so that it is not mistaken for a port that is open
    anyway.

    The integration's start script `run` without a record shows that hsmctl has written files before (`wrote`). A socket
    that is open on the site's port may then be the integration's own, and is not blamed on another program.

    Raises Conflict if the configuration is unreadable.

    Args:
        integration: The integration whose site is checked; it need not be on the host yet.
        installed: The record of it that the host has now; None if there is none.
        served_names: The names that the site already has on this address and port.
    """
    files = _ConfigurationFiles(host, integration)
    main_path = main_file(integration)
    if not files.read(main_path):
        raise unreadable_error(main_path, "it is missing")
    listen_directives: list[Listener] = []
    if integration.product is Product.NGINX:
        listeners = list(nginx_listeners(main_path, files.read))
    elif integration.product is Product.APACHE:
        listeners, listen_directives = ApacheConfiguration(integration.home, files.read, files.variables()).listeners(
            main_path
        )
    elif integration.product is Product.HAPROXY:
        listeners = list(haproxy_listeners(files.read_haproxy_files(), files.variables()))
    else:
        listeners = list(tomcat_listeners(main_path, files.read))
    has_own_listen = any(listen.file == site_path(integration) for listen in listen_directives)
    listen_directives = [listen for listen in listen_directives if listen.file != site_path(integration)]
    has_files_without_record = installed is None and bool(host.files.read([integration.path("run")]))
    return OtherSites(
        one=integration,
        listeners=listeners,
        listens=listen_directives,
        own_listen=has_own_listen,
        sockets=host.sockets(),
        installed=installed,
        served_names=served_names,
        wrote=has_files_without_record,
    )


def serves_other_sites(host: ServiceHost, integration: Integration) -> bool:
    """Return whether others need the server. That is assumed if its configuration cannot be read."""
    try:
        return integration.product in SERVERS and other_sites(host, integration, integration).are_in_use
    except Conflict:
        return True


@dataclass(frozen=True, slots=True)
class _ConfigurationFiles:
    """Reads and caches the configuration files of a server.

    The integration's own files have the content that hsmctl would write. Its marked blocks in other files are replaced
    by blank lines, so that line numbers stay right.
    """

    host: ServiceHost
    one: Integration
    """The integration that is planned or checked."""
    _known: dict[str, dict[str, str]] = field(default_factory=dict)
    """The cached results of `read`, by pattern."""

    def read(self, pattern: str) -> dict[str, str]:
        """Return the text of each file that matches a glob pattern, by path. A folder stands for the files in it."""
        if pattern not in self._known:
            self._known[pattern] = self._read_uncached(pattern, 0)
        return self._known[pattern]

    def variables(self) -> dict[str, str]:
        """Return the variables with literal values in the server's defaults file, such as /etc/default/haproxy."""
        defaults = layout_of(self.one).defaults
        if defaults:
            return dict(_ASSIGNMENT.findall("".join(self.read(defaults).values())))
        return {}

    def read_haproxy_files(self) -> dict[str, str]:
        """Return the text of HAProxy's configuration files, by path.

        HAProxy has no include directive. Its command line names the files and folders, so they are taken from the
        defaults file.
        """
        variables = self.variables()
        arguments = [variables.get("CONFIG", ""), *re.findall(r"-f\s+(\S+)", variables.get("EXTRAOPTS", ""))]
        files = self.read(main_file(self.one)) | self.read(f"{self.one.home}/conf.d/*.cfg")
        for location in (argument for argument in arguments if argument.startswith("/")):
            files |= {
                path: text for path, text in self.read(location).items() if path == location or path.endswith(".cfg")
            }
        return files

    def _read_uncached(self, pattern: str, depth: int) -> dict[str, str]:
        """Read the files that match a pattern, as they will be once the integration is installed.

        The `.conf` files that hsmctl would write (`parts_of`) count as matches too, whether or not they exist yet, and
        their planned content replaces that on the host. A match without content may be a folder, so its entries are
        read too.
        """
        files = self.host.files
        paths = files.find("", pattern.lstrip("/")) if re.search(r"[*?[]", pattern) else [pattern]
        texts = {path: file.content for path, file in files.read(paths).items()}
        own_files = (part for part in parts_of(self.one) if isinstance(part, OwnFile) and part.path.endswith(".conf"))
        texts |= {part.path: part.content for part in own_files if PurePosixPath(part.path).match(pattern)}
        texts_by_path = {}
        for path, text in sorted(texts.items()):
            texts_by_path[path] = blank_out_block(self.one.name, path, text)
            texts_by_path |= self._read_uncached(f"{path}/*", depth + 1) if not text and depth < MAX_DEPTH else {}
        return texts_by_path
