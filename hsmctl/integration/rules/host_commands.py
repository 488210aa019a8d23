"""The commands that run on a host to test a configuration and to restart a service."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from dataclasses import dataclass

from hsmctl.integration.rules.host import layout_of
from hsmctl.integration.rules.integration import ENGINES, HsmLibrary, Integration, Product, ServiceKey
from hsmctl.integration.rules.java import register_key
from hsmctl.integration.rules.openssl import key_source


@dataclass(frozen=True, slots=True)
class HostCommand:
    """A command without a secret in its words."""

    says: str
    words: tuple[str, ...]
    user: str = "root"


def configuration_tests(integration: Integration) -> Iterator[HostCommand]:
    """The tests, with the environment of the service. They log in and load each key; none uses a key."""
    if test := layout_of(integration).test:
        yield HostCommand(" ".join(test[:2]), (integration.path("run"), *test))
    for key in integration.keys:
        if integration.product is Product.APACHE:
            yield _load_key(integration, key)
        elif integration.product in (Product.TOMCAT, Product.JAVA):
            words = (integration.path("keytool"), "-list", "-alias", key.label)
            yield HostCommand("keytool -list", words, integration.user)


def bare_tests(integration: Integration) -> Iterator[HostCommand]:
    """The server's test after the integration was removed."""
    if test := layout_of(integration).test:
        yield HostCommand(" ".join(test[:2]), test)


def key_store_commands(integration: Integration) -> Iterator[HostCommand]:
    """Fill the key store file of AWS's JCE provider."""
    for key in integration.keys if integration.library is HsmLibrary.CLOUDHSM_JCE else ():
        yield HostCommand("java Register.java", register_key(integration, key), integration.user)


def service_commands(integration: Integration, verb: str) -> Iterator[HostCommand]:
    """Restart, reload or stop the service."""
    if integration.systemd:
        yield HostCommand("systemctl daemon-reload", ("systemctl", "daemon-reload"))
        # After failed starts systemd refuses another one for a while. The reset fails for a unit that is not loaded.
        yield HostCommand("systemctl reset-failed", ("sh", "-c", 'systemctl reset-failed "$0"; :', integration.unit))
    words = ("systemctl", verb, integration.unit) if integration.systemd else ("service", integration.unit, verb)
    yield HostCommand(shlex.join(words), words)


def _load_key(integration: Integration, key: ServiceKey) -> HostCommand:
    """Apache's own test does not load keys."""
    engine = ("-engine", ENGINES[integration.library]) if integration.library in ENGINES else ()
    form = ("-inform", "engine") if integration.library is HsmLibrary.PKCS11_ENGINE else ()
    words = ("openssl", "pkey", *engine, *form, "-in", key_source(integration, key), "-noout")
    return HostCommand("openssl pkey", (integration.path("run"), *words))
