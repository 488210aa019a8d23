"""`key csr`, `key selfsign`, `key cert`: certificates for keys that stay on their token."""

from __future__ import annotations

import secrets
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import click

from hsmctl.base.command import Command
from hsmctl.base.errors import UsageError
from hsmctl.base.text_format import brief
from hsmctl.cli.parameters import Completed, Rare
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, table
from hsmctl.cli.verb import Noun, verb
from hsmctl.cli.view import Page, View
from hsmctl.key.certificates import KeyCertificates
from hsmctl.key.commands.creation_outcome import creates_key
from hsmctl.key.commands.file_input import read_all
from hsmctl.key.commands.file_output import out_option, write_or_return, written_view
from hsmctl.key.commands.import_export import (
    check_change_allowed,
    imported_view,
    passphrase_of,
    passphrase_option,
    show_imported,
)
from hsmctl.key.commands.token_options import TokenChoice, break_glass_option, with_token_options
from hsmctl.key.import_export import KeyImportExport
from hsmctl.key.io.key_files import KeyFormats
from hsmctl.key.rules.import_templates import ImportOptions
from hsmctl.token.rules.key import text
from hsmctl.token.rules.key_data import Subject
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.replica import Replica


@dataclass(frozen=True, slots=True, kw_only=True)
class TokenCertificateRow:
    """A certificate in a cluster or token."""

    label: str
    key_id: bytes
    subject: str
    issuer: str
    serial: str
    not_before: str
    not_after: str
    authority: bool
    has_private: bool
    """Whether the token holds its private key."""
    sha256: str


@dataclass(frozen=True, slots=True, kw_only=True)
class CertificateList:
    """The certificates on one replica."""

    replica: str
    certificates: tuple[TokenCertificateRow, ...]


def _subject_options(function: Callable[..., int]) -> Callable[..., int]:
    """Return the options that describe a certificate's subject."""
    hashes = ["sha256", "sha384", "sha512"]
    for option in (
        out_option,
        click.option(
            "--hash",
            "digest",
            cls=Rare,
            type=click.Choice(hashes),
            callback=lambda _context, _option, name: name or "",
            help="Hash for the signature. Default: sha256; for P-384 sha384, for P-521 sha512.",
        ),
        click.option("--host", "hosts", multiple=True, metavar="NAME", help="DNS name or IP address. Can be repeated."),
        click.option(
            "--subject",
            required=True,
            metavar="NAME",
            help="Subject name (RFC 4514), such as CN=www.example.com,O=Example.",
        ),
    ):
        option(function)
    return function


@verb("csr", "hsmctl key csr tls-2027 --subject CN=www.example.com,O=Example --host www.example.com --out tls.csr")
@click.argument("key", type=Completed("key"))
@_subject_options
@with_token_options
def request_certificate(
    session: Session, choice: TokenChoice, key: str, subject: str, hosts: tuple[str, ...], digest: str, out: Path | None
) -> int:
    """Create a certificate signing request for a key in a cluster or token."""
    name = choice.key_name(key)
    pem = session.connection.use(KeyCertificates).request(
        choice.single_token(name.uri), name, Subject(subject, hosts), digest, seconds=choice.seconds
    )
    return session.show(REQUESTED, write_or_return(key, "csr", out, pem), warnings=_without_hosts("request", hosts))


@verb(
    "selfsign",
    "hsmctl key selfsign root-2027 --subject CN=Root --ca --days 3650 --out root.pem",
    "hsmctl key selfsign tls-2027 --subject CN=localhost --host localhost --out tls.pem",
    rare=True,
)
@click.argument("key", type=Completed("key"))
@_subject_options
@click.option(
    "--days", type=click.IntRange(1, 36_500), default=365, show_default=True, help="Days until the certificate expires."
)
@click.option("--ca", is_flag=True, help="Make a certificate authority (CA) certificate.")
@with_token_options
def sign_own_certificate(
    session: Session,
    choice: TokenChoice,
    key: str,
    subject: str,
    hosts: tuple[str, ...],
    digest: str,
    out: Path | None,
    days: int,
    *,
    ca: bool,
) -> int:
    """Create a self-signed certificate for a key in a cluster or token."""
    name = choice.key_name(key)
    pem = session.connection.use(KeyCertificates).self_signed(
        choice.single_token(name.uri), name, Subject(subject, hosts), digest, days, ca=ca, seconds=choice.seconds
    )
    warnings = () if ca else _without_hosts("certificate", hosts)
    return session.show(SELFSIGNED, write_or_return(key, "certificate", out, pem), warnings=warnings)


def _without_hosts(what: str, hosts: tuple[str, ...]) -> tuple[str, ...]:
    """Return the warning that TLS clients would find no name to check."""
    if hosts:
        return ()
    return (f"the {what} has no subject alternative name (SAN), which a TLS server needs; add --host NAME",)


@verb("import", "hsmctl key cert import tls.pem --label tls-2027 --key tls-2027")
@click.argument("file", type=click.Path(dir_okay=False, allow_dash=True))
@click.option("--label", help="Label of the certificate (CKA_LABEL). Default: the label of --key.")
@click.option("--key", metavar="KEY", help="The certificate's key; the certificate gets the same id.")
@click.option(
    "--allow-duplicate", cls=Rare, is_flag=True, help="Store the certificate even if its label is already in use."
)
@passphrase_option
@break_glass_option
@with_token_options
@creates_key
def import_certificate(
    session: Session,
    choice: TokenChoice,
    file: str,
    label: str | None,
    key: str | None,
    passphrase_file: Path | None,
    break_glass: str,
    *,
    allow_duplicate: bool,
) -> int:
    """Store a certificate in a cluster or token. CloudHSM needs certificate storage (hsm2m only, 60 for each cluster).

    Of a chain or a keystore, the certificate of --key is stored. A renewed certificate is stored beside the old one.
    """
    if label is None and key is None:
        raise UsageError(
            "the certificate has no name", "neither its key nor a label was given", "add --key KEY or --label NAME"
        )
    check_change_allowed(session, choice, break_glass)
    connection = session.connection
    in_file = KeyFormats().certificates(
        read_all(file, "certificate", choice.seconds), passphrase_of(session, file, passphrase_file)
    )
    name = None
    if key is not None:
        name = choice.key_name(key)
        choice = choice.of(name.uri)
    replicas = choice.single_token()
    key_id = b""
    new_label = (label or "").encode(errors="surrogateescape")
    imported = in_file[0]
    if name:
        owner, imported = connection.use(KeyCertificates).of_key(replicas, name, in_file, seconds=choice.seconds)
        key_id = owner.identity.key_id
        new_label = new_label or owner.identity.label
    elif len(in_file) > 1:
        raise UsageError(
            "cannot choose a certificate",
            f"{file} holds {len(in_file)} certificates",
            "specify the matching key with --key KEY",
        )
    wanted = ImportOptions(label=new_label, key_id=key_id, allow_duplicate=allow_duplicate)
    (stored,) = connection.use(KeyImportExport).import_object(replicas, imported, wanted, seconds=choice.seconds)
    if len(in_file) > 1:
        session.out.say(f"note: the file has {len(in_file)} certificates; only the one that matches the key was stored")
    if name and not key_id:
        _advise_id(session, replicas[0], name, file)
    return show_imported(session, choice, CERTIFICATE_IMPORTED, stored, imported.says)


def _advise_id(session: Session, replica: Replica, key: KeyName, file: str) -> None:
    """Say how a key without an id, as cloudhsm-cli creates it, and its certificate get one."""
    session.out.say(
        "note: the key has no id; hsmctl joins the certificate to it by the public key, but Java's SunPKCS11 needs "
        "equal ids. For that, give the key an id and store the certificate again:"
    )
    cluster = replica.cluster_id or None
    set_id = Command("key set", key.text, f"id={secrets.token_hex(8)}", cluster=cluster, options={"--pair": True})
    store = Command("key cert import", file, cluster=cluster, options={"--key": key.text, "--allow-duplicate": True})
    for command in (set_id, store):
        session.out.say("  " + command)


@verb("export", "hsmctl key cert export tls-2027")
@click.argument("key", type=Completed("key"))
@click.option(
    "--format", "encoding", type=click.Choice(["pem", "der"]), default="pem", show_default=True, help="File format."
)
@out_option
@with_token_options
def export_certificate(session: Session, choice: TokenChoice, key: str, encoding: str, out: Path | None) -> int:
    """Export a stored certificate, by its own name or that of its key."""
    name = choice.key_name(key)
    data, warnings = session.connection.use(KeyCertificates).export(
        choice.single_token(name.uri), name, encoding, seconds=choice.seconds
    )
    return session.show(CERTIFICATE_EXPORTED, write_or_return(key, encoding, out, data), warnings=warnings)


@verb("list", "hsmctl key cert list", "hsmctl key cert list -o json")
@with_token_options
def list_certificates(session: Session, choice: TokenChoice) -> int:
    """List the certificates in a cluster or token."""
    replica, stored = session.connection.use(KeyCertificates).list_certificates(
        choice.single_token(), seconds=choice.seconds
    )
    rows = tuple(
        TokenCertificateRow(
            label=text(certificate.key.identity.label),
            key_id=certificate.key.identity.key_id,
            has_private=certificate.has_private,
            **{name: getattr(certificate.facts, name) for name in _FACTS},
        )
        for certificate in stored
    )
    return session.show(CERTIFICATES, CertificateList(replica=replica, certificates=rows))


certificates = Noun(
    "cert", "Manage certificates in a cluster or token.", list_certificates, import_certificate, export_certificate
)

_FACTS = ("subject", "issuer", "serial", "not_before", "not_after", "authority", "sha256")


def _list_lines(listing: CertificateList, page: Page) -> Iterator[str]:
    columns: tuple[Column[TokenCertificateRow], ...] = (
        Column(title="LABEL", cell=lambda row: brief(row.label) or "–", shrinks=True),
        Column(title="SUBJECT", cell=lambda row: brief(row.subject), shrinks=True),
        Column(title="ISSUER", cell=_issuer, shrinks=True),
        Column(title="EXPIRES", cell=lambda row: row.not_after[:10]),
        Column(title="KEY", cell=_private_key_cell),
        Column(title="CA", cell=_authority_cell, wide=True),
        Column(title="SHA-256", cell=lambda row: row.sha256, wide=True),
    )
    yield from table(columns, listing.certificates, wide=page.wide, width=page.width)


def _private_key_cell(row: TokenCertificateRow) -> str:
    return "yes" if row.has_private else "–"


def _authority_cell(row: TokenCertificateRow) -> str:
    return "yes" if row.authority else ""


def _issuer(row: TokenCertificateRow) -> str:
    if row.issuer == row.subject:
        return "self-signed"
    return brief(row.issuer)


CERTIFICATES: View[CertificateList] = View(
    schema="key.cert.list@1",
    document=CertificateList,
    lines=_list_lines,
    names=lambda listing: [row.label for row in listing.certificates],
    items=lambda listing: listing.certificates,
    nothing="no certificates are visible to this user",
)
REQUESTED = written_view("key.csr@1")
SELFSIGNED = written_view("key.selfsign@1")
CERTIFICATE_EXPORTED = written_view("key.cert.export@1")
CERTIFICATE_IMPORTED = imported_view("key.cert.import@1")

verbs = (request_certificate, sign_own_certificate, certificates)
