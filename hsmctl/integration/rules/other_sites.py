"""Decides whether the site of an integration takes requests from a site or listener that hsmctl did not write."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from itertools import count

from hsmctl.base.findings import Finding
from hsmctl.base.text_format import printable, shell_word
from hsmctl.integration.rules.finding import bad, ok, unknown
from hsmctl.integration.rules.host import main_file
from hsmctl.integration.rules.integration import Integration, Product
from hsmctl.integration.rules.listeners import ANY, ANY6, EVERY_PORT, Listener, address_of, is_name, overlap
from hsmctl.integration.rules.openssl import key_source
from hsmctl.integration.rules.web_servers import site_path

TOPIC = "other sites"
NO_SITE_HIDDEN = ("no other site or listener is shadowed", "the site conflicts with another one")
_PLACEHOLDERS = ("", "_", "localhost", "default", "$hostname")
"""What people call a site that is meant for every name."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OtherSites:
    """A server's configuration with the site of an integration in its place."""

    one: Integration
    listeners: Sequence[Listener]
    """In the order in which the server reads them."""
    listens: Sequence[Listener] = ()
    """Apache's lines `Listen`, except hsmctl's."""
    own_listen: bool = False
    """Whether hsmctl's line `Listen` takes effect."""
    sockets: Sequence[tuple[str, int]] = ()
    """The addresses and ports on which the host accepts connections now."""
    installed: Integration | None = None
    """The record that the host has."""
    wrote: bool = False
    """Whether the host has files of the integration but no record, which would name its port."""

    def finding(self) -> Finding:
        """The first conflict, with its fix."""
        found = next(self._conflicts(), None)
        return found or ok(TOPIC, f"no other site or listener on port {self._port} is shadowed")

    def findings(self) -> Iterator[Finding]:
        """Everything about a site that is installed."""
        yield self.finding()
        yield from self.obstacles()
        if self.lacks_listen:
            yield bad("site", f"Apache has no Listen directive for port {self._port}", self.one.command("apply"))

    def obstacles(self) -> Iterator[Finding]:
        """Why clients would not get the site of the integration."""
        one = self.one
        path = site_path(self.one)
        port = self._port
        if one.product not in (Product.NGINX, Product.APACHE):
            return
        own = [each for each in self.listeners if each.file == path and each.site]
        if not own:
            files = f"{posixpath.dirname(path)}/*.conf"
            line = (
                f"'include {files};' to the http block of"
                if one.product is Product.NGINX
                else f"'IncludeOptional {files}' to"
            )
            says = f"{one.product} does not read {path}: its configuration includes no sites from that folder"
            yield bad("site", says, f"on {one.host}, add {line} {main_file(one)}")
        elif any(each.proxied for each in own):
            says = "RemoteIPProxyProtocol is on for all sites, so a client without the PROXY protocol gets no answer"
            yield bad("site", says, "move that line into the virtual hosts behind the load balancer")
        elif proxied := next((each for each in self._beside if each.proxied), None):
            says = f"{proxied} expects the PROXY protocol on port {port}, which holds for every site of that port"
            yield bad("site", says, self._moving(proxied))
        listens = (each for each in self.listens if each.on(port) and not each.conditional)
        if not self.has_listen and (
            other := next((each for each in listens if overlap(each.address, self._address)), None)
        ):
            address = f"[{other.address}]" if ":" in other.address else other.address
            says = f"{other} opens port {port} only on {address}, and Apache refuses a second Listen for it"
            listen = shell_word(f"{address}:{port}")
            yield bad("site", says, f"--listen {listen}, or another port")

    def warnings(self) -> Iterator[str]:
        """Which site has answered names that are new to the port."""
        had = self.installed.server_names if self.installed and self.installed.listen == self.one.listen else ()
        new = [name for name in self.one.server_names if name not in had]
        if new and (default := self._default) and not default.rejects:
            yield f"{', '.join(new)} will no longer get the default site of port {self._port}, which is in {default}"

    @property
    def has_listen(self) -> bool:
        """Whether Apache opens the port without a line of hsmctl."""
        reached = (ANY, self._address, "127.0.0.1" if self._address == ANY else ANY)
        return any(each.on(self._port) and each.address in reached and not each.conditional for each in self.listens)

    @property
    def lacks_listen(self) -> bool:
        """Whether no line of Apache can open the port."""
        others = any(each.on(self._port) and overlap(each.address, self._address) for each in self.listens)
        read = any(each.file == site_path(self.one) for each in self.listeners)
        return self.one.product is Product.APACHE and read and not (others or self.own_listen)

    @property
    def _port(self) -> int:
        return int(self.one.port)

    @property
    def _address(self) -> str:
        address = address_of(self.one.address)
        every = {Product.APACHE: ANY, Product.TOMCAT: ANY6}.get(self.one.product)
        return every if every and address in (ANY, ANY6) else address

    @property
    def _others(self) -> list[Listener]:
        return [each for each in self.listeners if each.file != site_path(self.one) and each.on(self._port)]

    @property
    def _beside(self) -> list[Listener]:
        """The sites among which the server chooses by name."""
        sites = (each for each in self._others if each.site and each.ports != EVERY_PORT)
        return [each for each in sites if each.address == self._address]

    @property
    def _default(self) -> Listener | None:
        return min(self._beside, key=lambda each: not each.default, default=None)

    def _is_later(self, other: Listener) -> bool:
        return any(each.file == site_path(self.one) for each in self.listeners[: self.listeners.index(other)])

    def _conflicts(self) -> Iterator[Finding]:
        port = self._port
        name = self.one.name
        for each in self._others:
            if not each.site and overlap(each.address, self._address):
                yield bad(TOPIC, f"{each} also listens on port {port}", self._moving(each))
            elif each.site and each not in self._beside and self._shadows(each):
                says = f"{name} takes the connections to {self.one.listen} from the site in {each}"
                yield bad(TOPIC, says, self._moving(each))
        yield from self._name_conflicts()
        yield from self._default_conflicts()
        for each in (each for each in self.listens if each.site and each.on(port) and not self._beside):
            # The packages open 443 for virtual hosts; without one, nothing there speaks TLS.
            if overlap(each.address, self._address) and (each.tls or port != 443):
                yield bad(TOPIC, f"{name} takes port {port} from the main server ({each})", self._elsewhere(""))
        for each in (*self.listeners, *self.listens):
            if each.ports is None or (each in self._beside and any("${" in name for name in each.names)):
                says = f"{each} takes its port or name from a variable that hsmctl cannot resolve"
                yield unknown(TOPIC, says, "write the value into that file")
        if self._is_held():
            says = f"port {port} is in use, but not by anything in the configuration of {self.one.product}"
            yield bad(TOPIC, says, f"ss -ltnp on {self.one.host} names the program; stop it, or {self._elsewhere('')}")

    def _shadows(self, other: Listener) -> bool:
        """Whether the site is on a wider address. Servers choose the closest address first, and only then a name."""
        if other.address == self._address:
            return not self._beside
        wider = ANY6 if ":" in self._address and self.one.product is Product.NGINX else ANY
        if is_name(other.address):
            return self._address not in (ANY, ANY6) or "$" in other.address
        return other.address == wider and not self._beside

    def _name_conflicts(self) -> Iterator[Finding]:
        for each in self._beside:
            for ours, theirs in ((ours, theirs) for ours in self.one.server_names for theirs in each.names):
                if self._takes(ours, theirs, each):
                    says = f"the site in {each} also serves {ours} on port {self._port}"
                    yield bad(TOPIC, says if ours == theirs else f"{says}, as {printable(theirs)}", self._moving(each))

    def _takes(self, ours: str, theirs: str, site: Listener) -> bool:
        """NGINX prefers a name to a wildcard, and that to a regular expression. Apache takes the first match."""
        if theirs.startswith("~"):
            return "*" in ours or _may_match(theirs[1:], ours)
        if fnmatchcase(ours, theirs) or "*" not in ours:
            return fnmatchcase(ours, theirs)
        if self.one.product is Product.NGINX:
            return theirs.endswith("*")
        return self._is_later(site) and (fnmatchcase(theirs, ours) or bool({"*", "?"} & set(theirs)))

    def _default_conflicts(self) -> Iterator[Finding]:
        default = self._default
        port = self._port
        nginx = self.one.product is Product.NGINX
        if default is None:
            return
        if not (any(each.tls for each in self._beside) if nginx else default.tls):
            yield bad(TOPIC, f"the site in {default} uses port {port} without TLS", self._elsewhere(""))
        elif not default.rejects and all(name in _PLACEHOLDERS for name in default.names):
            says = f"the default site in {default} serves every name on port {port}, also {self.one.server_names[0]}"
            names = "server_name" if nginx else "ServerName"
            yield bad(TOPIC, says, f"if that site is for other names, give it its {names}; " + self._moving(default))
        elif (
            not default.default
            and (later := [each for each in self._beside if self._is_later(each)])
            and all(each in later or each.conditional for each in self._beside)
        ):
            says = f"{self.one.name} replaces the site in {later[0]} as the default site of port {port}"
            fix = f"have Apache read {printable(later[0].file)} before {site_path(self.one)}, by its name or Include"
            fix = f"add default_server to the listen line in {later[0]}" if nginx else fix
            yield bad(TOPIC, says, f"{fix}, and reload {self.one.unit}")

    def _is_held(self) -> bool:
        """Whether a socket is open that no line explains. HAProxy would share it, and other servers would not start."""
        explained = self.wrote or (self.installed and self.installed.port == self.one.port)
        if explained or self._others or any(each.on(self._port) for each in self.listens):
            return False
        return any(port == self._port and overlap(address, self._address) for address, port in self.sockets)

    def _elsewhere(self, address: str) -> str:
        taken = {port for _, port in self.sockets}
        lines = (*self.listeners, *self.listens)
        used = [each for each in lines if each.ports != EVERY_PORT]
        free = next(port for port in count(8443) if port not in taken and not any(each.on(port) for each in used))
        listen = f"{address}{free}"
        if self.installed:
            return "run " + self.one.command("apply").changed(options={"--listen": listen})
        return f"repeat the command with --listen {shell_word(listen)}"

    def _moving(self, other: Listener) -> str:
        """How the other site gets the keys, while the site of hsmctl stays out of its way."""
        one = self.one
        file = printable(other.file)
        if one.product is Product.NGINX and other.site and other.tls:
            lines = "ssl_certificate, ssl_certificate_key, ssl_protocols and ssl_ciphers"
            edit = f"replace {lines} in {file} by 'include {one.path('tls.conf')};' and reload {one.unit}"
        elif one.product is Product.APACHE and other.tls:
            lines = "SSLCertificateFile, SSLCertificateKeyFile and SSLCertificateChainFile"
            edit = f"replace {lines} in {file} by 'Include {one.path('tls.conf')}' and reload {one.unit}"
        elif one.product is Product.HAPROXY:
            certificates = " ".join(f"crt {key_source(one, key)}" for key in one.keys)
            edit = f"write 'ssl {certificates}' into its bind line in {file} and reload {one.unit}"
        elif one.product is Product.TOMCAT:
            edit = f"give its connector in {file} the TLS settings of hsmctl's and restart {one.unit}"
        else:
            return self._elsewhere("")
        return "to give that site the HSM key, " + self._elsewhere("127.0.0.1:") + f", then {edit}"


def _may_match(expression: str, name: str) -> bool:
    """An expression of PCRE that Python does not understand counts as a match."""
    try:
        return "[:" in expression or bool(re.search(re.sub(r"\(\?<(?=\w)", "(?P<", expression), name, re.IGNORECASE))
    except re.error:
        return True
