"""The command-line options of the `integration` commands."""

import functools
from collections.abc import Callable
from dataclasses import fields
from typing import Any

import click

from hsmctl.base.errors import UsageError
from hsmctl.base.time_limit import seconds_left
from hsmctl.change.rules.uses import absolute
from hsmctl.cli.parameters import CLUSTER_NAME, Completed, Rare
from hsmctl.cli.session import Session
from hsmctl.integration.rules.integration import HsmLibrary, Product
from hsmctl.integration.rules.options import KEY_TYPES, CertificateSource, IntegrationOptions
from hsmctl.key.commands.file_input import read_all


def _string_option(
    *names: str,
    metavar: str,
    says: str,
    kind: click.ParamType[str] = click.STRING,
    cls: type[click.Option] = click.Option,
) -> Callable[[Callable[..., int]], Callable[..., int]]:
    """Return a click option that takes a string and defaults to the empty string."""
    return click.option(*names, cls=cls, metavar=metavar, type=kind, default="", help=says)


host_option = _string_option("--host", metavar="CLIENT", says="Client host; needed if the context has several.")
hosts_option = click.option(
    "--host", "hosts", multiple=True, metavar="CLIENT", help="Client host. Can be repeated. Default: all."
)
cluster_option = _string_option(
    "--cluster", metavar="ID", kind=CLUSTER_NAME, says="Id or name of the cluster; needed if there are several."
)
crypto_user_option = _string_option(
    "--crypto-user", metavar="NAME", says="Crypto user of the service. Default: the context's, if it has no other keys."
)
password_option = _string_option(
    "--password-file", metavar="FILE", says="File with that user's password. Default: from the context, or a prompt."
)
_OPTIONS = (
    click.argument("name"),
    click.option(
        "--product",
        type=click.Choice([product.value for product in Product]),
        help="Server or program that uses the keys.",
    ),
    host_option,
    click.option(
        "--server-name", "server_names", multiple=True, metavar="NAME", help="DNS name of the site. Can be repeated."
    ),
    _string_option("--listen", metavar="[IP:]PORT", says="Where the site listens. Default: 443."),
    _string_option(
        "--upstream", metavar="HOST:PORT", says="HTTP server that gets the requests. Default: answer with 204."
    ),
    click.option("--key", "keys", multiple=True, metavar="KEY", help="Existing key. Can be repeated."),
    click.option(
        "--generate",
        multiple=True,
        type=click.Choice([*KEY_TYPES], case_sensitive=False),
        help="Use the key NAME-TYPE, and create it if it is missing. Can be repeated.",
    ),
    click.option(
        "--cert",
        "files",
        multiple=True,
        metavar="FILE",
        help="Certificate of a key or of its issuers. Can be repeated.",
    ),
    _string_option(
        "--csr-out", "csr_folder", metavar="FOLDER", says="Only write certificate signing requests to this folder."
    ),
    _string_option("--ca-key", metavar="KEY", says="Issue the certificates with this CA key."),
    _string_option(
        "--ca-cert",
        "ca_certificate",
        metavar="FILE",
        says="Certificate of the CA. Default: as before, or the one stored with its key.",
    ),
    _string_option(
        "--ca-on",
        "ca_token",
        metavar="TOKEN",
        says="Cluster or token with the CA key. Default: that of the keys.",
        cls=Rare,
    ),
    click.option("--self-signed", is_flag=True, help="Make self-signed certificates, for tests."),
    _string_option(
        "--subject",
        metavar="NAME",
        says="Subject of new certificates. Default: as before, or CN=the first server name.",
        cls=Rare,
    ),
    click.option(
        "--days",
        cls=Rare,
        type=click.IntRange(1, 36_500),
        help="Days until new certificates expire. Default: as before, or 90.",
    ),
    cluster_option,
    _string_option(
        "--on",
        "token",
        kind=Completed("replica"),
        metavar="TOKEN",
        says="Cluster or token with the keys; needed if the context has several.",
    ),
    crypto_user_option,
    password_option,
    click.option(
        "--library",
        cls=Rare,
        type=click.Choice([library.value for library in HsmLibrary]),
        metavar="NAME",
        help="Provider or engine; see hsmctl help integrations. Default: the first that the host allows.",
    ),
    _string_option(
        "--module", metavar="PATH", says="PKCS#11 module on the host. Default: the configured one.", cls=Rare
    ),
    _string_option(
        "--user", metavar="NAME", says="Account that runs the program, if its configuration names none.", cls=Rare
    ),
    _string_option(
        "--unit", metavar="NAME", says="systemd service that gets the environment. Default: the server's.", cls=Rare
    ),
    _string_option(
        "--home",
        metavar="FOLDER",
        says="ORACLE_HOME, or the folder of Tomcat's server.xml. Default: detected.",
        cls=Rare,
    ),
)


def with_integration_options(function: Callable[..., int]) -> Callable[..., int]:
    """Add the options of `plan` and `apply`; the command gets their values as the parameter `wanted`."""

    @functools.wraps(function)
    def call(session: Session, **typed: object) -> int:
        source = _build_certificate_source(_pop_fields(CertificateSource, typed))
        return function(session, wanted=_build_options(_pop_fields(IntegrationOptions, typed), source), **typed)

    for option in reversed(_OPTIONS):
        option(call)
    return call


def _pop_fields(
    dataclass_type: type[CertificateSource | IntegrationOptions], option_values: dict[str, object]
) -> dict[str, Any]:
    """Remove from `option_values` the entries that are fields of the dataclass, and return them."""
    return {
        field.name: option_values.pop(field.name) for field in fields(dataclass_type) if field.name in option_values
    }


def _build_certificate_source(option_values: dict[str, Any]) -> CertificateSource:
    """Build the certificate source, with the contents of the certificate files in place of their paths."""
    option_values["files"] = {path: _read_certificate_file(path) for path in option_values["files"]}
    option_values["ca_certificate"] = (
        _read_certificate_file(option_values["ca_certificate"]) if option_values["ca_certificate"] else b""
    )
    option_values["csr_folder"] = absolute(option_values["csr_folder"])
    return CertificateSource(**option_values)


def _build_options(option_values: dict[str, Any], source: CertificateSource) -> IntegrationOptions:
    """Build the options. Server names are split at commas, put in lower case and freed of duplicates."""
    option_values["product"] = option_values["product"] and Product(option_values["product"])
    option_values["library"] = option_values["library"] and HsmLibrary(option_values["library"])
    option_values["password_file"] = absolute(option_values["password_file"])
    names = (name.strip().lower() for names in option_values["server_names"] for name in names.split(","))
    option_values["server_names"] = tuple(dict.fromkeys(filter(None, names)))
    return IntegrationOptions(**option_values, certificates=source)


def _read_certificate_file(path: str) -> bytes:
    if data := read_all(path, "certificate", seconds_left(), is_x509=True):
        return data
    raise UsageError(path, "the file is empty", "give a certificate, as PEM or DER")
