"""The options that describe an integration."""

from __future__ import annotations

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


def _text(
    *names: str,
    metavar: str,
    says: str,
    kind: click.ParamType[str] = click.STRING,
    cls: type[click.Option] = click.Option,
) -> Callable[[Callable[..., int]], Callable[..., int]]:
    return click.option(*names, cls=cls, metavar=metavar, type=kind, default="", help=says)


host_option = _text("--host", metavar="CLIENT", says="Client host; needed if the context has several.")
hosts_option = click.option(
    "--host", "hosts", multiple=True, metavar="CLIENT", help="Client host. Can be repeated. Default: all."
)
cluster_option = _text(
    "--cluster", metavar="ID", kind=CLUSTER_NAME, says="Id or name of the cluster; needed if there are several."
)
crypto_user_option = _text("--crypto-user", metavar="NAME", says="Crypto user of the service. Default: the context's.")
password_option = _text("--password-file", metavar="FILE", says="File with that user's password. Default: a prompt.")
_OPTIONS = (
    click.argument("name"),
    click.option(
        "--product", type=click.Choice([each.value for each in Product]), help="Server or program that uses the keys."
    ),
    host_option,
    click.option(
        "--server-name", "server_names", multiple=True, metavar="NAME", help="DNS name of the site. Can be repeated."
    ),
    _text("--listen", metavar="[IP:]PORT", says="Where the site listens. Default: 443."),
    _text("--upstream", metavar="HOST:PORT", says="HTTP server that gets the requests. Default: answer with 204."),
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
    _text("--csr-out", "csr_folder", metavar="FOLDER", says="Only write certificate signing requests to this folder."),
    _text("--ca-key", metavar="KEY", says="Issue the certificates with this CA key."),
    _text(
        "--ca-cert",
        "ca_certificate",
        metavar="FILE",
        says="Certificate of the CA. Default: the one stored with its key.",
    ),
    _text(
        "--ca-on",
        "ca_token",
        metavar="TOKEN",
        says="Cluster or token with the CA key. Default: that of the keys.",
        cls=Rare,
    ),
    click.option("--self-signed", is_flag=True, help="Make self-signed certificates, for tests."),
    _text(
        "--subject", metavar="NAME", says="Subject of new certificates. Default: CN=the first server name.", cls=Rare
    ),
    click.option(
        "--days",
        cls=Rare,
        type=click.IntRange(1, 36_500),
        default=90,
        show_default=True,
        help="Days until new certificates expire.",
    ),
    cluster_option,
    _text(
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
        type=click.Choice([each.value for each in HsmLibrary]),
        metavar="NAME",
        help="Provider or engine; see hsmctl help integrations. Default: the first that the host allows.",
    ),
    _text("--module", metavar="PATH", says="PKCS#11 module on the host. Default: the configured one.", cls=Rare),
    _text("--user", metavar="NAME", says="Account that runs the program, if its configuration names none.", cls=Rare),
    _text("--unit", metavar="NAME", says="systemd service that gets the environment. Default: the server's.", cls=Rare),
    _text(
        "--home",
        metavar="FOLDER",
        says="ORACLE_HOME, or the folder of Tomcat's server.xml. Default: detected.",
        cls=Rare,
    ),
)


def with_integration_options(function: Callable[..., int]) -> Callable[..., int]:
    """Add the options; the command gets them as `wanted`."""

    @functools.wraps(function)
    def call(session: Session, **typed: object) -> int:
        source = _source(_taken(CertificateSource, typed))
        return function(session, wanted=_options(_taken(IntegrationOptions, typed), source), **typed)

    for option in reversed(_OPTIONS):
        option(call)
    return call


def _taken(kind: type[CertificateSource | IntegrationOptions], typed: dict[str, object]) -> dict[str, Any]:
    """Remove the values that are fields of a class."""
    return {each.name: typed.pop(each.name) for each in fields(kind) if each.name in typed}


def _source(typed: dict[str, Any]) -> CertificateSource:
    typed["files"] = {path: _read(path) for path in typed["files"]}
    typed["ca_certificate"] = _read(typed["ca_certificate"]) if typed["ca_certificate"] else b""
    typed["csr_folder"] = absolute(typed["csr_folder"])
    return CertificateSource(**typed)


def _options(typed: dict[str, Any], source: CertificateSource) -> IntegrationOptions:
    typed["product"] = typed["product"] and Product(typed["product"])
    typed["library"] = typed["library"] and HsmLibrary(typed["library"])
    typed["password_file"] = absolute(typed["password_file"])
    names = (name.strip().lower() for names in typed["server_names"] for name in names.split(","))
    typed["server_names"] = tuple(dict.fromkeys(filter(None, names)))
    return IntegrationOptions(**typed, certificates=source)


def _read(path: str) -> bytes:
    if data := read_all(path, "certificate", seconds_left()):
        return data
    raise UsageError(path, "the file is empty", "give a certificate, as PEM or DER")
