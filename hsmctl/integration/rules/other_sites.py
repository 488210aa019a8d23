"""Decides whether the site that hsmctl adds to a web server conflicts with the server's other sites.

An integration adds one TLS site with HSM keys to NGINX, Apache, HAProxy or Tomcat, in the file `site_path`. That site
must not shadow (take requests from) a site or listener that hsmctl did not write, and clients must be able to reach it.
For example, a new site on 10.0.0.5:443 takes that address away from an existing site on *:443.

`server_configuration.py` builds `OtherSites` from the configuration on the host. The findings, each with a fix, become
preconditions of `integration apply` and results of `integration check`.
"""

import posixpath
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from itertools import count

from hsmctl.base.findings import Finding
from hsmctl.base.shell_lines import shell_line
from hsmctl.base.text_format import printable
from hsmctl.integration.rules.finding import bad, ok, unknown
from hsmctl.integration.rules.host import main_file
from hsmctl.integration.rules.integration import Integration, Product
from hsmctl.integration.rules.listeners import (
    ANY,
    ANY6,
    EVERY_PORT,
    Listener,
    addresses_overlap,
    is_name,
    normalize_address,
)
from hsmctl.integration.rules.openssl import key_source
from hsmctl.integration.rules.web_servers import site_path

TOPIC = "other sites"
NO_SITE_HIDDEN = ("no other site or listener is shadowed", "the site conflicts with another one")
"""The two texts of a plan's precondition: what must hold, and the problem if it does not."""
_CATCH_ALL_NAMES = ("", "_", "localhost", "default", "$hostname")
"""The server names that people give to a site that is meant to answer every name."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OtherSites:
    """The listeners of a server as they are with the integration's site installed, and the checks on them."""

    one: Integration
    """The integration whose site is checked."""
    listeners: Sequence[Listener]
    """The server's sites and other listeners, in the order in which it reads them."""
    listens: Sequence[Listener] = ()
    """Apache's `Listen` directives, except the one that hsmctl writes. They have `site` set if the main server, outside
    all virtual hosts, has content or TLS of its own."""
    own_listen: bool = False
    """Whether the `Listen` directive that hsmctl writes takes effect."""
    sockets: Sequence[tuple[str, int]] = ()
    """The addresses and ports on which the host accepts connections now."""
    installed: Integration | None = None
    """The integration as the host records it now; None if the host has no record of it."""
    served_names: Sequence[str] = ()
    """The names that the site already has on this address and port; none if it is new there."""
    wrote: bool = False
    """Whether the host has files of the integration but no record, which would name its port."""

    def finding(self) -> Finding:
        """Return the first conflict with another site or listener, or an ok finding if there is none."""
        conflict = next(self._conflicts(), None)
        return conflict or ok(TOPIC, f"no other site or listener on port {self._port} is shadowed")

    def new_conflict(self) -> Finding:
        """Return the first conflict that the change creates, or an ok finding."""
        if not self.served_names:
            return self.finding()
        conflicts: tuple[Finding, ...] = ()
        if self._new_names:
            conflicts = (*self._name_conflicts(self._new_names), *self._default_conflicts(), *self._unresolved())
        return next(iter(conflicts), ok(TOPIC, "the change takes no requests from another site"))

    def findings(self) -> Iterator[Finding]:
        """Yield all findings about an installed site: conflicts, and reasons why clients cannot reach it."""
        yield self.finding()
        yield from self.obstacles()
        if self.lacks_listen:
            yield bad("site", f"Apache has no Listen directive for port {self._port}", self.one.command("apply"))

    def obstacles(self) -> Iterator[Finding]:
        """Yield the reasons why clients could not reach the integration's site in NGINX or Apache.

        There are three: the server does not include the site's file, the port expects the PROXY protocol, or Apache
        opens the port on an overlapping address that does not cover the site's.
        """
        integration = self.one
        path = site_path(self.one)
        port = self._port
        if integration.product not in (Product.NGINX, Product.APACHE):
            return
        own_sites = [listener for listener in self.listeners if listener.file == path and listener.site]
        if not own_sites:
            files = f"{posixpath.dirname(path)}/*.conf"
            line = (
                f"'include {files};' to the http block of"
                if integration.product is Product.NGINX
                else f"'IncludeOptional {files}' to"
            )
            message = (
                f"{integration.product} does not read {path}: its configuration includes no sites from that folder"
            )
            yield bad("site", message, f"on {integration.host}, add {line} {main_file(integration)}")
        elif any(listener.proxied for listener in own_sites):
            message = "RemoteIPProxyProtocol is on for all sites, so a client without the PROXY protocol gets no answer"
            yield bad("site", message, "move that line into the virtual hosts behind the load balancer")
        elif proxied := next((listener for listener in self._sites_on_same_address if listener.proxied), None):
            message = f"{proxied} expects the PROXY protocol on port {port}, which holds for every site of that port"
            yield bad("site", message, self._conflict_fix(proxied))
        listens = (listener for listener in self.listens if listener.uses_port(port) and not listener.conditional)
        if not self.has_listen and (
            other := next(
                (listener for listener in listens if addresses_overlap(listener.address, self._address)), None
            )
        ):
            address = f"[{other.address}]" if ":" in other.address else other.address
            message = f"{other} opens port {port} only on {address}, and Apache refuses a second Listen for it"
            listen = f"{address}:{port}"
            yield bad("site", message, shell_line(t"--listen {listen}, or another port"))

    def warnings(self) -> Iterator[str]:
        """Warn of a conflict that exists already, and of names that the port's default site has answered so far."""
        if conflict := next(self._conflicts(), None):
            yield f"{conflict.says}; " + conflict.fix
        new_names = self._new_names
        default = self._default_site
        if not new_names or default is None or default.rejects:
            return
        if default.default or not self._is_read_after_own_site(default):
            yield (
                f"{', '.join(new_names)} will no longer get the default site of port {self._port}, "
                f"which is in {default}"
            )

    @property
    def are_in_use(self) -> bool:
        """Whether the server has other listeners, apart from a site without a name such as packages install."""
        others = (listener for listener in self.listeners if listener.file != site_path(self.one))
        return any(not listener.site or set(listener.names) - set(_CATCH_ALL_NAMES) for listener in others)

    @property
    def has_listen(self) -> bool:
        """Whether Apache already opens the site's address and port, so that hsmctl writes no `Listen` directive.

        That takes an unconditional `Listen` on all addresses or on the site's own. For a site on all addresses, one on
        127.0.0.1 counts too: the site answers there, and Apache would refuse a second `Listen` that overlaps it.
        """
        covering_addresses = (ANY, self._address, "127.0.0.1" if self._address == ANY else ANY)
        return any(
            listen.uses_port(self._port) and listen.address in covering_addresses and not listen.conditional
            for listen in self.listens
        )

    @property
    def lacks_listen(self) -> bool:
        """Whether Apache reads the integration's site, but no `Listen` directive can open its port."""
        has_other_listen = any(
            listen.uses_port(self._port) and addresses_overlap(listen.address, self._address) for listen in self.listens
        )
        reads_site = any(listener.file == site_path(self.one) for listener in self.listeners)
        return self.one.product is Product.APACHE and reads_site and not (has_other_listen or self.own_listen)

    @property
    def _new_names(self) -> list[str]:
        return [name for name in self.one.server_names if name not in self.served_names]

    @property
    def _port(self) -> int:
        return int(self.one.port)

    @property
    def _address(self) -> str:
        """The site's address, with either wildcard replaced by the one that Apache or Tomcat uses."""
        address = normalize_address(self.one.address)
        wildcard = {Product.APACHE: ANY, Product.TOMCAT: ANY6}.get(self.one.product)
        return wildcard if wildcard and address in (ANY, ANY6) else address

    @property
    def _others_on_port(self) -> list[Listener]:
        return [
            listener
            for listener in self.listeners
            if listener.file != site_path(self.one) and listener.uses_port(self._port)
        ]

    @property
    def _sites_on_same_address(self) -> list[Listener]:
        """The other sites with the same address and port, among which the server chooses by name."""
        sites = (listener for listener in self._others_on_port if listener.site and listener.ports != EVERY_PORT)
        return [site for site in sites if site.address == self._address]

    @property
    def _default_site(self) -> Listener | None:
        """The other site that gets unknown names on this address: the declared default, or else the first."""
        return min(self._sites_on_same_address, key=lambda site: not site.default, default=None)

    def _is_read_after_own_site(self, other: Listener) -> bool:
        return any(listener.file == site_path(self.one) for listener in self.listeners[: self.listeners.index(other)])

    def _conflicts(self) -> Iterator[Finding]:
        """Yield a finding for each way in which the site competes with another for connections or names."""
        port = self._port
        name = self.one.name
        for listener in self._others_on_port:
            if not listener.site and addresses_overlap(listener.address, self._address):
                yield bad(TOPIC, f"{listener} also listens on port {port}", self._conflict_fix(listener))
            elif listener.site and listener not in self._sites_on_same_address and self._shadows(listener):
                message = f"{name} takes the connections to {self.one.listen} from the site in {listener}"
                yield bad(TOPIC, message, self._conflict_fix(listener))
        yield from self._name_conflicts(self.one.server_names)
        yield from self._default_conflicts()
        for listener in (
            listen
            for listen in self.listens
            if listen.site and listen.uses_port(port) and not self._sites_on_same_address
        ):
            # Packages open port 443 for virtual hosts, so a main server without TLS serves nothing there.
            if addresses_overlap(listener.address, self._address) and (listener.tls or port != 443):
                yield bad(
                    TOPIC, f"{name} takes port {port} from the main server ({listener})", self._other_port_fix("")
                )
        yield from self._unresolved()
        if self._is_port_used_by_other_program():
            message = f"port {port} is in use, but not by anything in the configuration of {self.one.product}"
            yield bad(
                TOPIC, message, f"ss -ltnp on {self.one.host} names the program; stop it, or {self._other_port_fix('')}"
            )

    def _unresolved(self) -> Iterator[Finding]:
        for listener in (*self.listeners, *self.listens):
            if listener.ports is None or (
                listener in self._sites_on_same_address and any("${" in name for name in listener.names)
            ):
                message = f"{listener} takes its port or name from a variable that hsmctl cannot resolve"
                yield unknown(TOPIC, message, "write the value into that file")

    def _shadows(self, other: Listener) -> bool:
        """Return whether the integration's site would take connections from a site with a wider scope.

        Servers choose the most specific address first, and only then look at the name. So a site on 10.0.0.5:443 takes
        that address from one on *:443, and from one on 10.0.0.5:*. The new site is not to blame if other sites already
        have its address and port.

        If the other site's address is a host name, it may resolve to anything, and counts as shadowed unless the new
        site is on all addresses. An unresolved variable always counts.
        """
        if other.address == self._address:
            return not self._sites_on_same_address
        wider = ANY6 if ":" in self._address and self.one.product is Product.NGINX else ANY
        if is_name(other.address):
            return self._address not in (ANY, ANY6) or "$" in other.address
        return other.address == wider and not self._sites_on_same_address

    def _name_conflicts(self, names: Sequence[str]) -> Iterator[Finding]:
        for site in self._sites_on_same_address:
            for our_name, their_name in ((our_name, their_name) for our_name in names for their_name in site.names):
                if self._takes_name_from(our_name, their_name, site):
                    message = f"the site in {site} also serves {our_name} on port {self._port}"
                    yield bad(
                        TOPIC,
                        message if our_name == their_name else f"{message}, as {printable(their_name)}",
                        self._conflict_fix(site),
                    )

    def _takes_name_from(self, our_name: str, their_name: str, site: Listener) -> bool:
        """Return whether our server name competes with a name of the other site for the same requests.

        Their regular expression, which begins with `~`, competes with each of our wildcards, and with an exact name
        that it may match. Their other names compete with any name of ours that they match.

        What remains is a wildcard of ours, such as `*.a.test`, that their name does not match. NGINX prefers an exact
        name to a wildcard, and a wildcard to a regular expression; ours wins only over a trailing wildcard such as
        `www.*`. Apache takes the first match, so ours wins if their site is read later, and their name is a wildcard or
        matches ours.
        """
        if their_name.startswith("~"):
            return "*" in our_name or _may_match(their_name[1:], our_name)
        if fnmatchcase(our_name, their_name) or "*" not in our_name:
            return fnmatchcase(our_name, their_name)
        if self.one.product is Product.NGINX:
            return their_name.endswith("*")
        return self._is_read_after_own_site(site) and (
            fnmatchcase(their_name, our_name) or bool({"*", "?"} & set(their_name))
        )

    def _default_conflicts(self) -> Iterator[Finding]:
        """Yield a conflict if the port's default site lacks TLS, serves every name, or would be displaced.

        In NGINX, `ssl` on any site of the address makes the port a TLS port; in Apache the default site decides. A
        default site with no name, or only names such as `_`, is meant to serve every name, including ours.

        Without a declared default, the first site that is read is the default. Ours takes that role if every other site
        is read later or is conditional.
        """
        default = self._default_site
        port = self._port
        is_nginx = self.one.product is Product.NGINX
        if default is None:
            return
        if not (any(site.tls for site in self._sites_on_same_address) if is_nginx else default.tls):
            yield bad(TOPIC, f"the site in {default} uses port {port} without TLS", self._other_port_fix(""))
        elif self._new_names and not default.rejects and all(name in _CATCH_ALL_NAMES for name in default.names):
            message = f"the default site in {default} serves every name on port {port}, also {self._new_names[0]}"
            name_directive = "server_name" if is_nginx else "ServerName"
            yield bad(
                TOPIC,
                message,
                f"if that site is for other names, give it its {name_directive}; " + self._conflict_fix(default),
            )
        elif (
            not (default.default or self.served_names)
            and (later_sites := [site for site in self._sites_on_same_address if self._is_read_after_own_site(site)])
            and all(site in later_sites or site.conditional for site in self._sites_on_same_address)
        ):
            message = f"{self.one.name} replaces the site in {later_sites[0]} as the default site of port {port}"
            fix = (
                f"have Apache read {printable(later_sites[0].file)} "
                f"before {site_path(self.one)}, by its name or Include"
            )
            fix = f"add default_server to the listen line in {later_sites[0]}" if is_nginx else fix
            yield bad(TOPIC, message, f"{fix}, and reload {self.one.unit}")

    def _is_port_used_by_other_program(self) -> bool:
        """Return whether the port has an open socket that the server's configuration does not explain.

        HAProxy would share the port with that program, and the other servers would not start.
        """
        explained = self.wrote or (self.installed and self.installed.port == self.one.port)
        if explained or self._others_on_port or any(listen.uses_port(self._port) for listen in self.listens):
            return False
        return any(port == self._port and addresses_overlap(address, self._address) for address, port in self.sockets)

    def _other_port_fix(self, address_prefix: str) -> str:
        """Return the advice to move the integration's site to the first free port from 8443.

        Args:
            address_prefix: The address to suggest, with its colon; empty for all addresses.
        """
        open_ports = {port for _, port in self.sockets}
        all_listeners = (*self.listeners, *self.listens)
        with_specific_ports = [listener for listener in all_listeners if listener.ports != EVERY_PORT]
        free_port = next(
            port
            for port in count(8443)
            if port not in open_ports and not any(listener.uses_port(port) for listener in with_specific_ports)
        )
        listen = f"{address_prefix}{free_port}"
        if self.installed:
            move = self.one.command("apply").with_changes(options={"--listen": listen})
            names = ", ".join(self.installed.server_names)
            return "run " + move + f", which takes hsmctl's site for {names} off port {self.installed.port}"
        return shell_line(t"repeat the command with --listen {listen}")

    def _conflict_fix(self, other: Listener) -> str:
        """Return the advice to move hsmctl's site aside and, if possible, give the other site the HSM key.

        The operator may really want the existing site to use that key. The advice then has two steps: move hsmctl's
        site to a free port on 127.0.0.1, where it takes no outside traffic, and edit the other site to use hsmctl's TLS
        settings.
        """
        integration = self.one
        file = printable(other.file)
        if integration.product is Product.NGINX and other.site and other.tls:
            directives = "ssl_certificate, ssl_certificate_key, ssl_protocols and ssl_ciphers"
            edit = (
                f"replace {directives} in {file} by 'include {integration.path('tls.conf')};' "
                f"and reload {integration.unit}"
            )
        elif integration.product is Product.APACHE and other.tls:
            directives = "SSLCertificateFile, SSLCertificateKeyFile and SSLCertificateChainFile"
            edit = (
                f"replace {directives} in {file} by 'Include {integration.path('tls.conf')}' "
                f"and reload {integration.unit}"
            )
        elif integration.product is Product.HAPROXY:
            certificates = " ".join(f"crt {key_source(integration, key)}" for key in integration.keys)
            edit = f"write 'ssl {certificates}' into its bind line in {file} and reload {integration.unit}"
        elif integration.product is Product.TOMCAT:
            edit = f"give its connector in {file} the TLS settings of hsmctl's and restart {integration.unit}"
        else:
            return self._other_port_fix("")
        return "to give that site the HSM key, " + self._other_port_fix("127.0.0.1:") + f", then {edit}"


def _may_match(expression: str, name: str) -> bool:
    """Return whether a PCRE expression may match the name; one that Python cannot interpret counts as a match.

    That includes POSIX classes such as `[:alpha:]`, which Python would misread. A named group `(?<name>` is first
    rewritten to Python's `(?P<name>`.
    """
    try:
        return "[:" in expression or bool(re.search(re.sub(r"\(\?<(?=\w)", "(?P<", expression), name, re.IGNORECASE))
    except re.error:
        return True
