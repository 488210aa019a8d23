"""What is read from a client host, and where the packages of Debian and Red Hat put each server."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from fnmatch import fnmatchcase

from hsmctl.integration.rules.integration import Integration, Product


@dataclass(frozen=True, slots=True)
class HostFile:
    """A file or folder on a host."""

    content: str = field(default="", repr=False)
    mode: int = 0o644
    owner: str = "root"
    dangling: bool = False
    """Whether it is a link to nothing."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HostSoftware:
    """What is installed on a host."""

    systemd: bool = True
    sdk: str = "/opt/cloudhsm"
    openssl: str = ""
    """The version; empty if the command is missing."""
    openssl_file: str = ""
    openssl_section: str = ""
    haproxy: str = ""
    """The version."""
    java_providers: int = 0
    """How many security providers Java has; 0 without Java 9 or later."""
    java_compiler: str = ""
    """The version of Java's module jdk.compiler; it is only looked for beside AWS's JCE provider."""
    files: tuple[str, ...] = ()
    """The libraries for HSMs."""
    selinux_off: tuple[str, ...] = ()
    """The SELinux booleans for connections of servers that are off, if SELinux is enforcing."""

    def find(self, pattern: str) -> str:
        """The last library whose path matches; empty if there is none."""
        return next((path for path in reversed(self.files) if fnmatchcase(path, pattern)), "")


@dataclass(frozen=True, slots=True)
class ServiceProcess:
    """A running process of a service."""

    threads: int
    has_module: bool | None
    """Whether it has loaded the library of the HSM; None if that cannot be read."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceState:
    """A service as its host reports it."""

    known: bool = False
    """Whether it has a systemd unit or an init script."""
    enabled: bool = False
    """Whether systemd starts it at boot."""
    processes: tuple[ServiceProcess, ...] = ()
    """The main process and its children; none if it is stopped."""
    limits: Mapping[str, int] = field(default_factory=dict)
    """The highest value of each setting for workers and threads, by its name in lower case."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ServerLayout:
    """Where a package puts a server."""

    home: str
    main: str
    """The main configuration file, in `home`."""
    unit: str
    user: str
    """The user of its workers, unless the configuration names one."""
    test: tuple[str, ...] = ()
    """The server's own test of its configuration."""
    sites: str = ""
    """The folder in `home` whose files the main file includes."""
    defaults: str = ""
    """The shell file that its init script reads."""
    pid_file: str = ""


LAYOUTS: Mapping[Product, tuple[ServerLayout, ...]] = {
    Product.NGINX: (
        ServerLayout(
            home="/etc/nginx",
            main="nginx.conf",
            unit="nginx",
            user="nginx",
            test=("nginx", "-t", "-q"),
            sites="conf.d",
            defaults="/etc/default/nginx",
            pid_file="/run/nginx.pid",
        ),
    ),
    Product.APACHE: (
        ServerLayout(
            home="/etc/apache2",
            main="apache2.conf",
            unit="apache2",
            user="www-data",
            test=("apache2ctl", "-t"),
            sites="sites-enabled",
            defaults="/etc/apache2/envvars",
            pid_file="/run/apache2/apache2.pid",
        ),
        ServerLayout(
            home="/etc/httpd", main="conf/httpd.conf", unit="httpd", user="apache", test=("httpd", "-t"), sites="conf.d"
        ),
    ),
    Product.HAPROXY: (
        ServerLayout(
            home="/etc/haproxy",
            main="haproxy.cfg",
            unit="haproxy",
            user="root",
            test=("haproxy", "-c", "-f", "/etc/haproxy/haproxy.cfg"),
            defaults="/etc/default/haproxy",
            pid_file="/run/haproxy.pid",
        ),
    ),
    Product.TOMCAT: tuple(
        ServerLayout(home=f"/etc/{unit}", main="server.xml", unit=unit, user="tomcat")
        for unit in ("tomcat11", "tomcat10", "tomcat9", "tomcat")
    ),
}
_NO_SERVER = ServerLayout(home="", main="", unit="", user="")


def layout_of(integration: Integration) -> ServerLayout:
    """The layout for the integration's folder, else the last one of its product; empty for what is no server."""
    known = LAYOUTS.get(integration.product, (_NO_SERVER,))
    return next((each for each in known if each.home == integration.home), known[-1])


def main_file(integration: Integration) -> str:
    """The path of a server's main configuration file."""
    return f"{integration.home}/{layout_of(integration).main}"


def configured_user(configuration: str) -> str:
    """The user of the workers in the files of NGINX, Apache or HAProxy; empty if they name none."""
    found = re.search(r"^\s*(?:[Uu]ser\s+|export APACHE_RUN_USER=)(\w[\w.-]*)", configuration, re.MULTILINE)
    if found:
        return found[1]
    return ""


def version_of(text: str) -> tuple[int, ...]:
    """The numbers of a version, for comparison."""
    return tuple(map(int, re.findall(r"[0-9]{1,9}", text)[:3]))
