"""Builds the commands that test a server's configuration and restart its service on a client host."""

import shlex
from collections.abc import Iterator
from dataclasses import dataclass

from hsmctl.integration.rules.host import layout_of
from hsmctl.integration.rules.integration import ENGINES, HsmLibrary, Integration, Product, ServiceKey
from hsmctl.integration.rules.java import register_key_command
from hsmctl.integration.rules.openssl import key_source


@dataclass(frozen=True, slots=True)
class HostCommand:
    """A command to run on a client host. Its arguments never contain a secret."""

    says: str
    """The short name of the command in plans and error messages, such as `nginx -t`."""
    words: tuple[str, ...]
    """The program and its arguments."""
    user: str = "root"


def configuration_tests(integration: Integration) -> Iterator[HostCommand]:
    """Yield the commands that test the configuration in the service's environment.

    They log in and load each key, but do not sign with it. The first is the server's own test command, such as `nginx
    -t`, if `layout_of` knows one for the product. For Apache and Java, a further command loads each key.
    """
    if test := layout_of(integration).test:
        yield HostCommand(" ".join(test[:2]), (integration.path("run"), *test))
    for key in integration.keys:
        if integration.product is Product.APACHE:
            yield _load_key_command(integration, key)
        elif integration.product in (Product.TOMCAT, Product.JAVA):
            words = (integration.path("keytool"), "-list", "-alias", key.label)
            yield HostCommand("keytool -list", words, integration.user)


def tests_after_removal(integration: Integration) -> Iterator[HostCommand]:
    """Yield the server's own configuration test, without the environment of the removed integration."""
    if test := layout_of(integration).test:
        yield HostCommand(" ".join(test[:2]), test)


def key_store_commands(integration: Integration) -> Iterator[HostCommand]:
    """Yield the commands that fill the key store file of AWS's JCE provider; none for other libraries."""
    for key in integration.keys if integration.library is HsmLibrary.CLOUDHSM_JCE else ():
        yield HostCommand("java Register.java", register_key_command(integration, key), integration.user)


def service_commands(integration: Integration, verb: str) -> Iterator[HostCommand]:
    """Yield the commands that apply `verb` (restart, reload or stop) to the service."""
    if integration.systemd:
        yield HostCommand("systemctl daemon-reload", ("systemctl", "daemon-reload"))
        # After failed starts systemd refuses another one for a while. The reset fails for a unit that is not loaded.
        yield HostCommand("systemctl reset-failed", ("sh", "-c", 'systemctl reset-failed "$0"; :', integration.unit))
    words = ("systemctl", verb, integration.unit) if integration.systemd else ("service", integration.unit, verb)
    yield HostCommand(shlex.join(words), words)


def _load_key_command(integration: Integration, key: ServiceKey) -> HostCommand:
    """Return an OpenSSL command that loads the key, because Apache's configuration test does not load keys."""
    engine = ("-engine", ENGINES[integration.library]) if integration.library in ENGINES else ()
    form = ("-inform", "engine") if integration.library is HsmLibrary.PKCS11_ENGINE else ()
    words = ("openssl", "pkey", *engine, *form, "-in", key_source(integration, key), "-noout")
    return HostCommand("openssl pkey", (integration.path("run"), *words))
