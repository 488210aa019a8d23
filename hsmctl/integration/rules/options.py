"""Holds and validates the options of `integration plan` and `integration apply`.

The values end up in the server's configuration files, so each must match a strict pattern that leaves no room for
special characters. `commands/options.py` builds the `IntegrationOptions`, and `plans.py` has them checked here.
"""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from hsmctl.agent.curves import P256, P384
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import UsageError
from hsmctl.base.text_format import printable, short_label
from hsmctl.integration.rules.integration import CERTIFIED, NAME, OPENSSL_SERVERS, SERVERS, HsmLibrary, Product

KEY_TYPES = {
    "rsa": "RSA-2048",
    "rsa-3072": "RSA-3072",
    "rsa-4096": "RSA-4096",
    "ec": P256.algorithm,
    "ec-p384": P384.algorithm,
}
"""The algorithm for each value of --generate; every library supports them."""
_DNS_NAME = r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,252}"
_IPV6 = r"\[[0-9A-Fa-f:.]{2,45}\]"
_PORT = r"(?P<port>[1-9][0-9]{0,4})"
_WORD = r"[A-Za-z0-9_][A-Za-z0-9_.@-]{0,63}"
_PATH = (r"(/[A-Za-z0-9_.+@-]+){1,40}/?", "an absolute path of letters, digits and _.+@-")
_FORMS = {
    "name": (NAME.pattern, "up to 32 lower-case letters, digits, underscores and single dashes"),
    "key label": (r"\w[\w .:@+/*-]{0,126}", "a key whose label has only letters, digits, spaces and _.:@+/*-"),
    "--listen": (rf"(([0-9]{{1,3}}(\.[0-9]{{1,3}}){{3}}|{_IPV6}):)?{_PORT}", "PORT or IP:PORT, such as 10.0.0.5:443"),
    "--upstream": (rf"({_DNS_NAME}|{_IPV6}):{_PORT}", "HOST:PORT, such as 127.0.0.1:8080"),
    "--server-name": (rf"(\*\.)?{_DNS_NAME}", "a DNS name in ASCII, such as www.example.com"),
    "--user": (_WORD, "the name of an account on the host"),
    "--unit": (_WORD, "the name of a systemd service"),
    "--crypto-user": (r"[A-Za-z0-9_]{1,31}", "a name from: " + Command("user list", cluster=SAME_CLUSTER)),
    "--module": _PATH,
    "--home": _PATH,
}
"""For each option, the pattern that its value must match, and the description for the error message."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CertificateSource:
    """The options that say where certificates come from. Without any, the keys keep their certificates."""

    files: Mapping[str, bytes] = field(default_factory=dict)
    """The content of certificate files, by name."""
    ca_key: str = ""
    ca_token: str = ""
    """The cluster or token that holds `ca_key`; empty if it is where the service's keys are."""
    ca_certificate: bytes = b""
    self_signed: bool = False
    csr_folder: str = ""
    subject: str = ""
    days: int | None = None

    @property
    def chosen(self) -> list[str]:
        """The names of the given options that select a source, such as `--cert`. At most one is allowed."""
        sources = (self.files, self.ca_key, self.self_signed, self.csr_folder)
        names = ("--cert", "--ca-key", "--self-signed", "--csr-out")
        return [name for name, value in zip(names, sources, strict=True) if value]


@dataclass(frozen=True, slots=True, kw_only=True)
class IntegrationOptions:
    """The options of `plan` and `apply`. An empty option keeps the integration's current value."""

    name: str
    """The name of the integration, that is, of this setup of one product on one host."""
    verb: str = "apply"
    """The verb that was given these options, for advice that repeats it."""
    host: str = ""
    product: Product | None = None
    library: HsmLibrary | None = None
    """The provider or engine through which the product reaches the HSM."""
    cluster: str = ""
    token: str = ""
    """The value of --on: the cluster or token that holds the keys."""
    crypto_user: str = ""
    password_file: str = ""
    keys: tuple[str, ...] = ()
    """The names of existing keys to use."""
    generate: tuple[str, ...] = ()
    """The types of keys to create, as in `KEY_TYPES`."""
    certificates: CertificateSource = field(default_factory=CertificateSource)
    listen: str = ""
    server_names: tuple[str, ...] = ()
    upstream: str = ""
    user: str = ""
    """The account on the host that runs the program."""
    unit: str = ""
    """The systemd service that gets the environment variables."""
    module: str = ""
    """The path of the PKCS#11 module on the host."""
    home: str = ""
    """ORACLE_HOME, or the folder of Tomcat's server.xml."""


def check_form(option: str, value: str) -> None:
    """Raise UsageError unless the value matches the pattern for its option.

    Args:
        option: A key of `_FORMS`, such as `--listen` or `key label`.
    """
    pattern, description = _FORMS[option]
    match = re.fullmatch(pattern, value)
    if not match or int(match.groupdict().get("port", 0)) > 65_535:
        raise UsageError(
            f"{option} '{short_label(printable(value))}'", "this value cannot be used", "give " + description
        )


def check_options(options: IntegrationOptions) -> None:
    """Raise UsageError if a value is not valid, or options contradict each other."""
    check_form("name", options.name)
    for option, value, _ in _given_options(options):
        if option in _FORMS:
            check_form(option, value)
    source = options.certificates
    if len(source.chosen) > 1:
        raise UsageError(" and ".join(source.chosen), "only one certificate source can be used", "give one of them")
    if (source.ca_token or source.ca_certificate) and not source.ca_key:
        raise UsageError("--ca-cert and --ca-on", "they apply only to a CA key", "add --ca-key KEY")


def check_options_fit(options: IntegrationOptions, product: Product) -> None:
    """Raise UsageError if an option has no meaning for the product."""
    for option, _, products in _given_options(options):
        if product not in products:
            raise UsageError(f"{option} with {product}", f"it is for {', '.join(products)}", "omit it")


def _given_options(options: IntegrationOptions) -> Iterator[tuple[str, str, tuple[Product, ...]]]:
    """Yield (option, value, products that it applies to) for each option that was given.

    An option that selects a certificate source has its own name as its value, because only its presence matters.
    """
    all_products = tuple(Product)
    products_with_keys = (*CERTIFIED, Product.PKCS11)
    rows = (
        ("--listen", options.listen, SERVERS),
        ("--upstream", options.upstream, OPENSSL_SERVERS),
        ("--user", options.user, all_products),
        ("--unit", options.unit, products_with_keys),
        ("--crypto-user", options.crypto_user, all_products),
        ("--module", options.module, all_products),
        ("--home", options.home, (Product.TOMCAT, Product.ORACLE)),
        *(("--server-name", name, CERTIFIED) for name in options.server_names),
        *(("--key", key, products_with_keys) for key in options.keys),
        *(("--generate", kind, products_with_keys) for kind in options.generate),
        *((option, option, CERTIFIED) for option in options.certificates.chosen),
    )
    return (row for row in rows if row[1])
