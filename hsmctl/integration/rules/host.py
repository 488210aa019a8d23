"""Data classes for what is read from a client host, and the file layout of each supported server.

The modules in `io/` fill in the files, software and service state; the `integration` commands plan and check from them.
`LAYOUTS` says where the packages of Debian and Red Hat install NGINX, Apache, HAProxy and Tomcat.
"""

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
    """Whether the path is a broken symbolic link."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HostSoftware:
    """The software on a host that decides which HSM library a service can use."""

    systemd: bool = True
    sdk: str = "/opt/cloudhsm"
    """The installation folder of the CloudHSM Client SDK."""
    openssl: str = ""
    """The version of OpenSSL; empty if the command is missing."""
    openssl_file: str = ""
    """The path of the system's openssl.cnf; empty if there is none."""
    openssl_section: str = ""
    """The section that `openssl_conf` names in that file."""
    haproxy: str = ""
    """The version of HAProxy; empty if the command is missing."""
    java_providers: int = 0
    """How many security providers Java has; 0 without Java 9 or later."""
    java_compiler: str = ""
    """The version of Java's module jdk.compiler, which is looked up only if AWS's JCE provider is installed."""
    files: tuple[str, ...] = ()
    """The paths of the installed HSM libraries, OpenSSL engines and providers."""
    selinux_off: tuple[str, ...] = ()
    """The SELinux booleans about network connections that are off; empty unless SELinux is enforcing."""

    def find(self, pattern: str) -> str:
        """Return the last library path that matches a glob pattern; empty if none does."""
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
    """Whether the service has a systemd unit or an init script."""
    enabled: bool = False
    """Whether systemd starts it at boot."""
    processes: tuple[ServiceProcess, ...] = ()
    """The main process and its children; none if it is stopped."""
    outdated: bool = False
    """Whether one of the `FILES_READ_ONLY_AT_START` is newer than the main process."""
    limits: Mapping[str, int] = field(default_factory=dict)
    """The highest configured value of each setting for workers and threads, by its name in lower case."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ServerLayout:
    """The paths and names with which a Linux package installs a server."""

    home: str
    """The configuration folder."""
    main: str
    """The main configuration file, in `home`."""
    unit: str
    user: str
    """The user of its workers, unless the configuration names one."""
    test: tuple[str, ...] = ()
    """The command with which the server tests its configuration; empty if it has none."""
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
FILES_READ_ONLY_AT_START = ("pin", "environment", "openssl.cnf")
_NO_SERVER = ServerLayout(home="", main="", unit="", user="")


def layout_of(integration: Integration) -> ServerLayout:
    """Return the layout with the integration's configuration folder, or else its product's last layout.

    A product that is not a server gets a layout with empty values.
    """
    layouts = LAYOUTS.get(integration.product, (_NO_SERVER,))
    return next((layout for layout in layouts if layout.home == integration.home), layouts[-1])


def main_file(integration: Integration) -> str:
    """Return the path of the server's main configuration file."""
    return f"{integration.home}/{layout_of(integration).main}"


def configured_user(configuration: str) -> str:
    """Return the user that the configuration of NGINX, Apache or HAProxy sets for workers; empty if none."""
    match = re.search(r"^\s*(?:[Uu]ser\s+|export APACHE_RUN_USER=)(\w[\w.-]*)", configuration, re.MULTILINE)
    if match:
        return match[1]
    return ""


def version_of(text: str) -> tuple[int, ...]:
    """Return the first three numbers in a version string, as a tuple that can be compared."""
    return tuple(map(int, re.findall(r"[0-9]{1,9}", text)[:3]))
