"""The commands `key csr`, `key selfsign` and `key cert list|import|export`.

They create and store X.509 objects for private keys that never leave their cluster or token. `KeyCertificates` and
`KeyImportExport` do the work; this file has the options, the notes for the operator and the output.
"""

import functools
import re
import secrets
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import click

from hsmctl.base.command import Command, OptionValue, fill_blank
from hsmctl.base.errors import Conflict, ExitCode, UsageError
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import pluralize, short_label
from hsmctl.change.rules.plan import Plan, Precondition, Step
from hsmctl.cli.change import allow_break_option
from hsmctl.cli.change_view import plan_document, plan_view
from hsmctl.cli.parameters import Completed, Rare, if_missing_option
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, table
from hsmctl.cli.verb import Noun, verb
from hsmctl.cli.view import Page, View
from hsmctl.key.commands.creation_outcome import creates_key, report_existing
from hsmctl.key.commands.file_input import read_all
from hsmctl.key.commands.file_output import out_option, write_or_return, written_view
from hsmctl.key.commands.import_export import (
    check_change_allowed,
    imported_view,
    note_key_changes,
    passphrase_option,
    passphrase_reader,
    show_imported,
    typed_file,
)
from hsmctl.key.commands.token_options import TokenChoice, break_glass_option, with_token_options
from hsmctl.key.commands.unused_options import warn_if_typed
from hsmctl.key.creating.if_missing import ExistingKeys, check_no_duplicate
from hsmctl.key.creating.importing import KeyImportExport
from hsmctl.key.finding.chain_warnings import with_way_back
from hsmctl.key.io.certificates import is_signed_with_eddsa, validity_warnings
from hsmctl.key.io.continuity import BreakKind, renewal_checks
from hsmctl.key.io.key_files import KeyFormats
from hsmctl.key.rules.change_steps import KeyAction
from hsmctl.key.rules.import_templates import ImportOptions
from hsmctl.key.rules.issuing import LONGEST_PATH
from hsmctl.key.rules.renewal import name_for_renewal, renewal_command
from hsmctl.key.using.certificates import KeyCertificates, shared_id_warnings
from hsmctl.token.rules.key import Key, text
from hsmctl.token.rules.key_data import CertificateSubject, Imported
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.pkcs11_uri import uri_of
from hsmctl.token.rules.replica import Replica

_HOST_AS_COMMON_NAME = re.compile(r"(?i)\b(CN|commonName)\s*=\s*(localhost|[\w*-]+([.:]+[\w-]+)+)\s*([,/+]|$)")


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
    expired: bool
    authority: bool
    """Whether it is a CA certificate."""
    has_private: bool
    """Whether the token holds its private key."""
    sha256: str
    self_signed: bool
    """False also if a CA has signed it with another key under its own name."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CertificateList:
    """The output of `key cert list`: the certificates of the HSM or token named `replica`."""

    replica: str
    certificates: tuple[TokenCertificateRow, ...]
    unread: str | None = None
    """Why the empty list says nothing about the cluster; null if the certificates were read."""


def _subject_options(function: Callable[..., int]) -> Callable[..., int]:
    """Add the options that describe a certificate's subject; the command gets its names as `subject`."""

    @functools.wraps(function)
    def call(
        session: Session,
        *,
        subject: str,
        hosts: tuple[str, ...],
        uris: tuple[str, ...],
        emails: tuple[str, ...],
        **typed: object,
    ) -> int:
        return function(session, subject=CertificateSubject(subject, hosts, uris, emails), **typed)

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
        click.option(
            "--email", "emails", cls=Rare, multiple=True, metavar="ADDRESS", help="Mail address. Can be repeated."
        ),
        click.option(
            "--uri", "uris", cls=Rare, multiple=True, metavar="URI", help="URI, such as a SPIFFE id. Can be repeated."
        ),
        click.option("--host", "hosts", multiple=True, metavar="NAME", help="DNS name or IP address. Can be repeated."),
        click.option(
            "--subject",
            required=True,
            metavar="NAME",
            help="Subject name (RFC 4514), such as CN=www.example.com,O=Example.",
        ),
    ):
        option(call)
    return call


@verb("csr", "hsmctl key csr tls-2027 --subject CN=www.example.com,O=Example --host www.example.com --out tls.csr")
@click.argument("key", type=Completed("key"))
@_subject_options
@with_token_options
def request_certificate(
    session: Session, choice: TokenChoice, key: str, subject: CertificateSubject, digest: str, out: Path | None
) -> int:
    """Create a certificate signing request for a key in a cluster or token."""
    name = choice.key_name(key)
    pem, warnings = session.connection.use(KeyCertificates).request(
        choice.single_token(name.uri), name, subject, digest, seconds=choice.seconds
    )
    if is_signed_with_eddsa(pem):
        warn_if_typed(session, ("digest",), "with eddsa")
    warnings += _missing_san_warnings("request", subject)
    return session.show(REQUESTED, write_or_return(key, "csr", out, pem), warnings=warnings)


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
@click.option(
    "--path-length",
    cls=Rare,
    type=click.IntRange(0, LONGEST_PATH),
    help="Levels of CAs allowed below the CA. Default: no limit.",
)
@with_token_options
def sign_own_certificate(
    session: Session,
    choice: TokenChoice,
    key: str,
    subject: CertificateSubject,
    digest: str,
    out: Path | None,
    days: int,
    path_length: int | None,
    *,
    ca: bool,
) -> int:
    """Create a self-signed certificate for a key in a cluster or token."""
    if path_length is not None and not ca:
        raise UsageError("--path-length", "it is only for CA certificates", "omit it, or add --ca")
    name = choice.key_name(key)
    pem, warnings = session.connection.use(KeyCertificates).create_self_signed(
        choice.single_token(name.uri),
        name,
        subject,
        digest,
        days,
        ca=ca,
        path_length=path_length,
        seconds=choice.seconds,
    )
    if is_signed_with_eddsa(pem):
        warn_if_typed(session, ("digest",), "with eddsa")
    if not ca:
        warnings += _missing_san_warnings("certificate", subject)
    return session.show(SELFSIGNED, write_or_return(key, "certificate", out, pem), warnings=warnings)


def _missing_san_warnings(what: str, subject: CertificateSubject) -> tuple[str, ...]:
    """Warn if a host name is only in the subject; `what` is "request" or "certificate". CAs and signers need no SAN."""
    if subject.hosts or subject.uris or subject.emails or not _HOST_AS_COMMON_NAME.search(subject.name):
        return ()
    return (f"the {what} has no subject alternative name (SAN), which a TLS server needs; add --host NAME",)


@verb(
    "import",
    "hsmctl key cert import tls.pem --label tls-2027 --key tls-2027",
    "hsmctl key cert import answer.p7b --key releases --chain",
    "hsmctl key cert import renewed.pem --key releases --replace",
)
@click.argument("file", type=click.Path(dir_okay=False, allow_dash=True))
@click.option("--label", help="Label of the certificate (CKA_LABEL). Default: the label of --key.")
@click.option("--key", metavar="KEY", help="The certificate's key; the certificate gets the same id.")
@click.option("--chain", is_flag=True, help="Also store its issuers from the file, as LABEL-ca-1 and so on.")
@click.option("--replace", is_flag=True, help="Renew: take the place of the key's stored certificate.")
@click.option(
    "--allow-duplicate", cls=Rare, is_flag=True, help="Store the certificate even if its label is already in use."
)
@click.option("--dry-run", is_flag=True, help="Show the plan without changing anything.")
@allow_break_option
@if_missing_option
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
    allow_break: str,
    *,
    dry_run: bool,
    chain: bool,
    replace: bool,
    allow_duplicate: bool,
    if_missing: bool,
) -> int:
    """Store a certificate in a cluster or token. CloudHSM needs certificate storage (hsm2m only, 60 for each cluster).

    Of a chain or a keystore, the certificate of --key is stored, and with --chain its issuers too.

    With --replace it gets the label and id of the key's old certificate, which is saved to a file and then deleted. If
    the key has several certificates, --label names the one to replace. It is refused if the new certificate drops a
    name or a purpose, or if what a CA has issued would no longer verify.
    """
    if replace and key is None:
        raise UsageError("--replace", "it renews the certificate of a key", "add --key KEY; for an issuer, omit it")
    if replace and (allow_duplicate or if_missing):
        raise UsageError("--replace", "it excludes --allow-duplicate and --if-missing", "omit them")
    if label is None and key is None:
        raise UsageError(
            "the certificate has no name", "neither its key nor a label was given", "add --key KEY or --label NAME"
        )
    if dry_run:
        session.out.changed = False
        session.check_account(choice.cluster)
    else:
        check_change_allowed(session, choice, break_glass)
    connection = session.connection
    file_certificates = KeyFormats().certificates(
        read_all(file, "certificate", choice.seconds, is_x509=True), passphrase_reader(session, file, passphrase_file)
    )
    key_name = None
    if key is not None:
        key_name = choice.key_name(key)
        choice = choice.narrow_to_uri(key_name.uri)
    if key_name and replace:
        with _filling_in_file(session):
            return _renew(
                session, choice, file, file_certificates, key_name, label, allow_break, chain=chain, dry_run=dry_run
            )
    replicas = choice.single_token()
    key_id = b""
    new_label = (label or "").encode(errors="surrogateescape")
    # With --key, take the file's certificate that has this key's public key, and give it the key's id.
    if key_name:
        certified_key, certificate = connection.use(KeyCertificates).match_certificate_to_key(
            replicas, key_name, file_certificates, seconds=choice.seconds
        )
        key_id = certified_key.identity.key_id
        new_label = new_label or certified_key.identity.label or key_name.uri.label or b""  # the last is an alias
    else:
        certificate = _only_certificate(file, file_certificates, chain=chain)
    import_options = ImportOptions(
        label=new_label, key_id=key_id, allow_duplicate=allow_duplicate, is_label_of_key=bool(key and not label)
    )
    # The chain is built even without --chain, to tell the operator what is left out.
    certificate_with_chain = KeyFormats().with_issuers(certificate, file_certificates, connection.clock.now())
    if chain:
        certificate = certificate_with_chain
    with _filling_in_file(session):
        if dry_run:
            return _rehearse(session, choice, certificate, import_options, if_missing=if_missing, with_id=bool(key))
        stored, *issuers = _store(
            session, choice, certificate, import_options, if_missing=if_missing, with_id=bool(key)
        )
    _note_skipped_certificates(session, choice, file_certificates, certificate_with_chain.certificates, chain=chain)
    if key_name and not key_id:
        _advise_id(session, replicas[0], key_name, stored)
    is_new = session.out.changed is not False
    if is_new:
        note_key_changes(session, choice, [stored])
    warnings = (
        *validity_warnings(certificate, connection.clock.now()),
        *connection.use(KeyCertificates).chain_warnings(
            replicas, (stored, *issuers), is_new=is_new, seconds=choice.seconds
        ),
    )
    return show_imported(
        session, choice, CERTIFICATE_IMPORTED, stored, certificate.says, None, issuers, warnings=warnings
    )


def _rehearse(
    session: Session,
    choice: TokenChoice,
    certificate: Imported,
    wanted: ImportOptions,
    *,
    if_missing: bool,
    with_id: bool,
) -> int:
    """Show the plan of an import without --replace."""
    replicas = choice.single_token()
    use = session.connection.use
    if if_missing:
        check_no_duplicate(allow_duplicate=wanted.allow_duplicate)
    added = []
    if not (if_missing and use(ExistingKeys).find_imported(replicas, certificate, wanted, with_id=with_id)):
        added = use(KeyImportExport).rehearse(replicas, certificate, wanted, seconds=choice.seconds)
    warnings = validity_warnings(certificate, session.connection.clock.now())
    return _show_plan(session, replicas[0], f"import the certificate {text(wanted.label)}", added, (), (), warnings)


def _show_plan(
    session: Session,
    replica: Replica,
    title: str,
    added: Sequence[Imported],
    deleted: Sequence[Key],
    checks: Sequence[Precondition],
    warnings: Sequence[str],
) -> int:
    """Answer a dry run like those of other changes. The plan is only shown: an import is no operation."""
    context = session.connection.context
    plan = Plan(
        title=title,
        region=context.region or "",
        account=context.account_id or "",
        made_at=session.connection.clock.now(),
        cluster_id=replica.cluster_id or None,
        subject="" if replica.cluster_id else replica.name,
        noun="key",
        steps=(
            *(Step(action="store-certificate", says=f"store the certificate {part.says}") for part in added),
            *(Step(action=KeyAction.DELETE_KEY, says=f"delete the earlier certificate {old.title}") for old in deleted),
        ),
        preconditions=tuple(checks),
        warnings=tuple(warnings),
    )
    code = ExitCode.CONFLICT if plan.unmet else ExitCode.OK
    return session.show(plan_view(plan, session.out.runnable), plan_document(plan), code=code)


def _store(
    session: Session,
    choice: TokenChoice,
    certificate: Imported,
    wanted: ImportOptions,
    *,
    if_missing: bool,
    with_id: bool,
) -> tuple[Key, ...]:
    """Store a certificate and the issuers that it carries, and return them as the token lists them."""
    replicas = choice.single_token()
    importer = session.connection.use(KeyImportExport)
    if if_missing:
        check_no_duplicate(allow_duplicate=wanted.allow_duplicate)
        if existing := session.connection.use(ExistingKeys).find_imported(
            replicas, certificate, wanted, with_id=with_id
        ):
            report_existing(session, existing[0])
            return existing
    if not certificate.certificates:
        return importer.import_object(replicas, certificate, wanted, seconds=choice.seconds)
    session.out.changed = not importer.has_chain(replicas, certificate, wanted, seconds=choice.seconds)
    return importer.import_chain(replicas, certificate, wanted, seconds=choice.seconds)


def _renew(
    session: Session,
    choice: TokenChoice,
    file: str,
    in_file: Sequence[Imported],
    name: KeyName,
    label: str | None,
    allow_break: str,
    *,
    chain: bool,
    dry_run: bool,
) -> int:
    """Run `key cert import --replace`. The way back is printed before anything changes."""
    from hsmctl.key.changing.renew import CertificateRenewal  # slow to import

    service = session.connection.use(CertificateRenewal)
    old_label = None if label is None else label.encode(errors="surrogateescape")
    renewal = service.prepare(choice.single_token(), name, old_label, in_file, choice.seconds)
    breaks, warnings = service.check(renewal, name, file, chain=chain, seconds=choice.seconds)
    fix = "ask the CA for a certificate like the stored one"
    checks = [check.waived_by(allow_break) for check in renewal_checks(renewal.key.title, breaks, fix)]
    old_chain = renewal.old_chain
    if dry_run:
        added, namesakes = service.rehearse(renewal, chain=chain)
        warnings += (*(fault.says for fault in breaks if not fault.needs_override), *namesakes)
        deleted = [*renewal.replacement.strays, *old_chain[:1]]
        title = f"renew the certificate of {renewal.key.title}"
        return _show_plan(session, renewal.replica, title, added, deleted, checks, warnings)
    for check in checks:
        check.check()
    if old_chain:
        options: dict[str, OptionValue] = {"--chain": bool(old_chain[1:])}
        if renewal.has_several:
            options["--label"] = text(renewal.replacement.identity.label)
        way_back = renewal_command(name_for_renewal(renewal.key), str(service.save(old_chain)), options)
        session.out.say(f"saved the old certificate {old_chain[0].title}; to go back: " + way_back)
        # CAs often change a subject or shorten a lifetime, which is no reason to go back.
        ordinary = [fault for fault in breaks if fault.kind in (BreakKind.SUBJECT, BreakKind.END)]
        warnings += (fault.says for fault in ordinary)
        warnings += with_way_back([fault.says for fault in breaks if fault not in ordinary], way_back)
    try:
        (stored, *issuers), later_warnings, notes = service.run(
            renewal, chain=chain, seconds=choice.seconds, allow_break=allow_break if checks else ""
        )
    except KeyboardInterrupt:
        session.out.say("the key may now have both certificates; to finish, run the same command again")
        raise
    for note in notes:
        session.out.say("note: " + note)
    for stray in renewal.replacement.strays:
        session.out.say(f"note: deleted {stray.title}, which was the new certificate under another label")
    if old_chain:
        session.out.say("note: programs that have read the old certificate keep it until they are restarted")
    else:
        session.out.changed = not set(renewal.objects).issuperset((stored, *issuers))
        session.out.say(f"{stored.title} is this certificate already, so nothing is replaced")
    certificate = renewal.certificate
    _note_skipped_certificates(session, choice, in_file, certificate.certificates, chain=chain)
    warnings += (*later_warnings, *validity_warnings(certificate, session.connection.clock.now()))
    return show_imported(
        session, choice, CERTIFICATE_IMPORTED, stored, certificate.says, None, issuers, warnings=warnings
    )


@contextmanager
def _filling_in_file(session: Session) -> Iterator[None]:
    """Put the typed file in place of FILE in the hint of a refusal."""
    try:
        yield
    except Conflict as error:
        file, _ = typed_file(session)
        error.hint = fill_blank(error.hint, "FILE", file)
        raise


def _only_certificate(file: str, in_file: Sequence[Imported], *, chain: bool) -> Imported:
    """Choose the certificate to import when no --key was given.

    That is the file's only certificate, or with --chain its only leaf. Otherwise UsageError is raised.
    """
    leaves = KeyFormats().leaves(in_file)
    if len(in_file) == 1 or (chain and len(leaves) == 1):
        return leaves[0]
    hint = "specify the matching key with --key KEY"
    if len(leaves) == 1:
        hint += ", or store all with --chain"
    raise UsageError("cannot choose a certificate", f"{file} holds {len(in_file)} certificates", hint)


def _note_skipped_certificates(
    session: Session, choice: TokenChoice, in_file: Sequence[Imported], in_chain: Sequence[Imported], *, chain: bool
) -> None:
    """Tell the operator how many certificates of the file were not stored.

    Args:
        in_chain: The imported certificate and its issuers.
        chain: Whether --chain was given, so that the issuers were stored.
    """
    issuer_count = 0
    if in_chain[1:] and not chain:
        service = session.connection.use(KeyCertificates)
        issuer_count = service.count_missing(choice.single_token(), in_chain[1:], seconds=choice.seconds)
    if issuer_count:
        session.out.say(
            f"note: left out {pluralize(issuer_count, 'issuer')} of the certificate; Java and jarsigner need the whole "
            "chain. To store it, repeat the command with --chain"
        )
    unrelated_count = len({certificate.template["value"] for certificate in in_file}) - len(in_chain)
    if unrelated_count:
        session.out.say(f"note: left out {pluralize(unrelated_count, 'certificate')} outside the key's chain")


def _advise_id(session: Session, replica: Replica, key: KeyName, certificate: Key) -> None:
    """Print the commands that give a key and its certificate the same id.

    Keys that cloudhsm-cli creates have no id by default.
    """
    session.out.say(
        "note: the key has no id; hsmctl joins the certificate to it by the public key, but Java's SunPKCS11 needs "
        "equal ids. For that, give both the same id:"
    )
    cluster = replica.cluster_id or None
    new_id = f"id={secrets.token_hex(8)}"
    on = {} if cluster else {"--on": replica.name}
    for_key = Command("key set", key.text, new_id, cluster=cluster, options={"--pair": True, **on})
    for_certificate = Command("key set", uri_of(certificate.identity), new_id, cluster=cluster, options=on)
    for command in (for_key, for_certificate):
        session.out.say("  " + command)
    session.out.say("If the id of the certificate cannot be changed, delete the certificate and import it again.")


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
    replica, stored, unread = session.connection.use(KeyCertificates).list_certificates(
        choice.single_token(), seconds=choice.seconds
    )
    if unread:
        session.out.say(f"note: {unread}")
    now = session.connection.clock.now()
    rows = tuple(
        TokenCertificateRow(
            label=text(certificate.key.identity.label),
            key_id=certificate.key.identity.key_id,
            has_private=certificate.has_private,
            self_signed=certificate.is_self_signed,
            expired=certificate.facts.has_expired(now),
            **{name: getattr(certificate.facts, name) for name in _FACTS},
        )
        for certificate in stored
    )
    listing = CertificateList(replica=replica, certificates=rows, unread=unread or None)
    return session.show(CERTIFICATES, listing, warnings=tuple(shared_id_warnings(stored, now)))


certificates = Noun(
    "cert", "Manage certificates in a cluster or token.", list_certificates, import_certificate, export_certificate
)

_FACTS = ("subject", "issuer", "serial", "not_before", "not_after", "authority", "sha256")


def _list_lines(listing: CertificateList, page: Page) -> Iterator[str]:
    columns: tuple[Column[TokenCertificateRow], ...] = (
        Column(title="LABEL", cell=lambda row: short_label(row.label) or "–", shrinks=True),
        Column(title="SUBJECT", cell=lambda row: short_label(row.subject), shrinks=True),
        Column(title="ISSUER", cell=_issuer_cell, shrinks=True),
        Column(title="EXPIRES", cell=_expiry_cell),
        Column(title="KEY", cell=_private_key_cell),
        Column(title="CA", cell=_authority_cell, wide=True),
        Column(title="SHA-256", cell=lambda row: row.sha256, wide=True),
    )
    yield from table(columns, listing.certificates, wide=page.wide, width=page.width)


def _expiry_cell(row: TokenCertificateRow) -> str:
    if row.expired:
        return f"{row.not_after[:10]} {Mark.BAD.glyph} expired"
    return row.not_after[:10]


def _private_key_cell(row: TokenCertificateRow) -> str:
    return "yes" if row.has_private else "–"


def _authority_cell(row: TokenCertificateRow) -> str:
    return "yes" if row.authority else ""


def _issuer_cell(row: TokenCertificateRow) -> str:
    if row.self_signed:
        return "self-signed"
    return short_label(row.issuer)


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
