"""The commands `key import` and `key export`, which move keys between files and a cluster or token.

`KeyFormats` parses a file into an `Imported`, and `KeyImportExport` stores it. `KeyExport` exports only public
material. `key unwrap` and `key cert import` reuse the import options and the output from here.
"""

import functools
import json
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import click

from hsmctl.base.command import Blank, OptionValue
from hsmctl.base.errors import Conflict, UsageError
from hsmctl.base.marks import Mark
from hsmctl.base.secret import Prompt, PromptKind, Secret, Source, SourceKind, read_secret
from hsmctl.cli.parameters import Completed, Rare, if_missing_option
from hsmctl.cli.session import Session
from hsmctl.cli.verb import verb, was_typed
from hsmctl.cli.view import Page, View
from hsmctl.cluster.io.seen_certificates import are_cross_certificates
from hsmctl.key.commands.access_options import check_access, grant_access, sharing_lines, with_access_options
from hsmctl.key.commands.creation_outcome import creates_key, report_existing
from hsmctl.key.commands.file_input import read_all
from hsmctl.key.commands.file_output import out_option, write_file, write_or_return, written_view
from hsmctl.key.commands.generate import (
    PURPOSE_HELP,
    coverage_lines,
    creation_exit_code,
    parse_id,
    parse_purpose,
    suggest_after_creation,
)
from hsmctl.key.commands.key_table import KeyRow, KeySharing, ability_lines, key_row, key_table
from hsmctl.key.commands.token_options import TokenChoice, break_glass_option, with_token_options
from hsmctl.key.commands.unused_options import warn_if_typed
from hsmctl.key.creating.generate import NewKeys
from hsmctl.key.creating.if_missing import ExistingKeys, check_no_duplicate
from hsmctl.key.creating.importing import KeyImportExport
from hsmctl.key.io.certificates import validity_warnings
from hsmctl.key.io.key_files import KeyFormats
from hsmctl.key.rules.import_templates import ImportOptions
from hsmctl.key.rules.key_access import KeyAccess
from hsmctl.key.rules.renewal import RENAME_RECORD, doubled_id_warnings
from hsmctl.key.using.certificates import KeyCertificates
from hsmctl.key.using.exporting import KeyExport
from hsmctl.sync.rules.replicas.key_presence import KeyPresence
from hsmctl.token.rules.key import Key, ObjectClass
from hsmctl.token.rules.key_data import Imported
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.key_purpose import (
    PURPOSE_WORDS,
    USES,
    attribute_warnings,
    parse_attributes,
    with_secret_defaults,
)
from hsmctl.token.rules.pkcs11_uri import uri_of

_FILE = click.Path(dir_okay=False, allow_dash=True)
_KINDS = ("auto", "aes", "generic", "ed25519", "x25519", "private", "public", "certificate")
_REFERENCE_PEM = "reference-pem"
_CLUSTER_ID = re.compile("cluster-[2-7a-zA-Z]{11,16}")
_WEB_FORMATS = ("jwk", "jwks")
passphrase_option = click.option(
    "--passphrase-file",
    type=click.Path(dir_okay=False, path_type=Path),
    help="File with the passphrase of an encrypted file. Default: ask.",
)


@dataclass(frozen=True, slots=True, kw_only=True)
class ImportedKey:
    """An imported object, as the token lists it."""

    key: KeyRow
    certificates: tuple[KeyRow, ...]
    """The key's certificate and its issuers, if the file had them."""
    source: str
    """A description of what the file held, such as the key's type."""
    seen_on: tuple[str, ...]
    """The HSMs or token that listed the new object."""
    missing_on: tuple[str, ...]
    """HSMs of the cluster that did not list it in time, or could not be read."""
    coverage: KeyPresence | None
    """For a cluster that PKCS#11 shows as one token: whether every HSM has it."""
    sharing: KeySharing | None = None
    """Null without --share-with."""


def with_import_options(function: Callable[..., int]) -> Callable[..., int]:
    """Add the options for an imported key's label, id and attributes, passed as `ImportOptions` in `wanted`."""

    @functools.wraps(function)
    def call(
        session: Session,
        *,
        label: str,
        key_id: str | None,
        purpose: str | None,
        attribute_settings: tuple[str, ...],
        extractable: bool,
        allow_duplicate: bool,
        access: KeyAccess,
        **typed: object,
    ) -> int:
        wanted = ImportOptions(
            label=label.encode(errors="surrogateescape"),
            key_id=parse_id(key_id),
            purpose=parse_purpose(purpose),
            purpose_word=purpose,
            attributes=parse_attributes(attribute_settings),
            extractable=extractable,
            allow_duplicate=allow_duplicate,
            access=access,
        )
        return function(session, wanted=wanted, **typed)

    purposes = list(PURPOSE_WORDS)
    for option in (
        break_glass_option,
        click.option(
            "--allow-duplicate",
            cls=Rare,
            is_flag=True,
            help="Import the key even if its label or id is already in use.",
        ),
        click.option("--extractable", is_flag=True, help="Allow the key to be exported (wrapped) again."),
        click.option(
            "--attr",
            "attribute_settings",
            cls=Rare,
            multiple=True,
            metavar="NAME=BOOL",
            help="Set an attribute. Can be repeated.",
        ),
        click.option("--for", "purpose", type=click.Choice(purposes), help=PURPOSE_HELP),
        click.option("--id", "key_id", cls=Rare, metavar="HEX", help="Id of the new key (CKA_ID). Default: random."),
        click.option("--label", required=True, help="Label of the new key (CKA_LABEL)."),
    ):
        option(call)
    return with_access_options(call)


@verb(
    "import",
    "hsmctl key import tls-key.pem --label tls-2027 --for tls",
    "hsmctl key import public.jwk --label partner --id 0a01",
    "hsmctl key import signer.p8 --passphrase-file signer.pass --label signer",
    "hsmctl key import site.pfx --label site --for tls",
    "hsmctl key import kek.bin --kind aes --label old-kek --for kek",
)
@click.argument("file", type=_FILE)
@click.option(
    "--kind",
    type=click.Choice(_KINDS),
    default="auto",
    help="Type of a key that is plain bytes, or the object to take from a file with several. Default: auto.",
)
@click.option(
    "--encoding",
    cls=Rare,
    type=click.Choice(["auto", "raw", "hex", "base64", "text"]),
    default="auto",
    help="How plain bytes are written; text is the line itself, without its end. Default: auto.",
)
@click.option("--kid", cls=Rare, metavar="ID", default="", help="Key to take from a JWK set.")
@passphrase_option
@if_missing_option
@with_import_options
@with_token_options
@creates_key
def import_key(
    session: Session,
    choice: TokenChoice,
    file: str,
    kind: str,
    encoding: str,
    kid: str,
    passphrase_file: Path | None,
    wanted: ImportOptions,
    break_glass: str,
    *,
    if_missing: bool,
) -> int:
    """Import a key or certificate from a file.

    The file can be PEM, DER, PKCS#8, PKCS#12, JWK, an OpenSSH key, or plain bytes, also as hex or base64.
    A private key is stored with its certificate and chain, if the file has them.

    For a wrapped key use `key unwrap`, for the certificate of an existing key `key cert import`.
    """
    passphrase = functools.cache(passphrase_reader(session, file, passphrase_file))
    imported = KeyFormats().parse(read_all(file, "key", choice.seconds), kind, passphrase, encoding=encoding, kid=kid)
    if not passphrase.cache_info().misses:
        warn_if_typed(session, ("passphrase_file",), "with a file that is not encrypted")
    grants_use = any(value and name.rpartition(".")[2] in USES for name, value in (wanted.attributes or {}).items())
    if imported.purpose and not wanted.purpose and grants_use:
        session.out.say(
            f"warning: the file says that the key is for {imported.purpose}; it gets only the uses of --attr"
        )
    elif imported.purpose and not wanted.purpose:
        wanted = replace(wanted, purpose=imported.purpose)
    check_change_allowed(session, choice, break_glass)
    use = session.connection.use
    objects: tuple[Key, ...] = ()
    if if_missing:
        check_no_duplicate(allow_duplicate=wanted.allow_duplicate)
        objects = use(ExistingKeys).find_imported(choice.single_token(), imported, wanted, with_id=was_typed("key_id"))
    is_new = not objects
    if objects:
        report_existing(session, objects[0])
    else:
        check_access(choice, wanted.access, wanted.label, allow_duplicate=wanted.allow_duplicate)
        objects = use(KeyImportExport).import_object(choice.single_token(), imported, wanted, seconds=choice.seconds)
    key, *certificates = objects
    _warn_about_copies(session, imported)
    chain = [part for part in objects if part.is_certificate]
    if is_new:
        note_key_changes(session, choice, chain)
    warnings = (
        *validity_warnings(imported, session.connection.clock.now()),
        *use(KeyCertificates).chain_warnings(choice.single_token(), chain, is_new=is_new, seconds=choice.seconds),
    )
    return show_imported(session, choice, IMPORTED, key, imported.says, wanted, certificates, warnings=warnings)


@verb(
    "export",
    "hsmctl key export tls-2027",
    "hsmctl key export jwt-2026 jwt-2027 --format jwks --out jwks.json",
    "hsmctl key export tls-2027 --format reference-pem --out server.key",
    "hsmctl key export 'pkcs11:object=root;type=cert' --format der --out root.der",
)
@click.argument("key", type=Completed("key"), nargs=-1, required=True)
@click.option(
    "--format",
    "encoding",
    type=click.Choice(["pem", "der", "jwk", "jwks", "ssh", _REFERENCE_PEM]),
    default="pem",
    show_default=True,
    help="File format; jwks is a JWK set, and reference-pem names a private key for NGINX and Apache.",
)
@click.option(
    "--kid",
    cls=Rare,
    type=click.Choice(["thumbprint", "label", "id"]),
    help="What a JWK has as its kid. Default: thumbprint (RFC 7638).",
)
@click.option("--alg", cls=Rare, metavar="NAME", help="Algorithm of a JWK, such as PS256. Default: by the key's type.")
@out_option
@with_token_options
def export_key(
    session: Session,
    choice: TokenChoice,
    key: tuple[str, ...],
    encoding: str,
    kid: str | None,
    alg: str | None,
    out: Path | None,
) -> int:
    """Export public keys or certificates. For private and secret keys, use `key wrap`.

    Private and secret keys leave an HSM only wrapped: use `key wrap`, or `key copy` for another cluster or token.
    """
    if (kid or alg) and encoding not in _WEB_FORMATS:
        raise UsageError("--kid, --alg", "they apply only to JSON Web Keys", "add --format jwk, or omit them")
    if cluster_id := _trailing_cluster(choice, key):
        choice = replace(choice, cluster=cluster_id)
        key = key[:1]
    if len(key) > 1 and encoding in ("der", _REFERENCE_PEM):
        raise UsageError(f"--format {encoding}", "such a file holds one key", "export each key by itself")
    names = [choice.key_name(text) for text in key]
    for name in names:
        choice = choice.narrow_to_uri(name.uri)
    replicas = choice.single_token()
    export = session.connection.use(KeyExport)
    warnings: tuple[str, ...] = ()
    if encoding == _REFERENCE_PEM:
        first_key, data = export.reference_pem(replicas, names[0], seconds=choice.seconds)
    elif encoding in _WEB_FORMATS:
        first_key, web_keys = export.web_keys(
            replicas, names, kid=kid or "thumbprint", algorithm=alg or "", seconds=choice.seconds
        )
        is_set = encoding == "jwks" or len(names) > 1
        data = json.dumps({"keys": web_keys} if is_set else web_keys[0]).encode() + b"\n"
    else:
        first_key, data, warnings = export.export_public(replicas, names, encoding, seconds=choice.seconds)
    uri = uri_of(first_key.identity, fingerprint=names[0].uri.fingerprint)
    if out and encoding == _REFERENCE_PEM:
        written = write_file(uri, encoding, out, data, secret=True)
    else:
        written = write_or_return(uri, encoding, out, data)
    return session.show(EXPORTED, replace(written, other_keys=key[1:]), warnings=warnings)


def _trailing_cluster(choice: TokenChoice, words: Sequence[str]) -> str | None:
    """Return the cluster's id if the arguments are `KEY CLUSTER` rather than two keys; otherwise None.

    In `key export jwt orders`, `orders` is a second key if a trial export of it succeeds, and otherwise a cluster if
    one has that name.
    """
    if choice.cluster is not None or len(words) != 2:
        return None
    first, last = words
    if (
        last != first
        and not _CLUSTER_ID.fullmatch(last)
        and _is_exportable(choice.narrow_to_uri(KeyName.parse(first).uri), last)
    ):
        return None
    return choice.session.trailing_cluster(words)


def _is_exportable(choice: TokenChoice, text: str) -> bool:
    choice = replace(choice, names=[])  # hints must not take it for a key of the command
    try:
        name = choice.key_name(text)
        replicas = choice.single_token(name.uri)
        choice.session.connection.use(KeyExport).export_public(replicas, [name], "pem", seconds=choice.seconds)
    except Conflict, UsageError:
        return False
    return True


def passphrase_reader(session: Session, file: str, passphrase_file: Path | None) -> Callable[[], Secret]:
    """Return a function that reads the passphrase of `file` from `passphrase_file`, or else prompts for it."""
    source = Source(SourceKind.PROMPT)
    if passphrase_file:
        source = Source.of_option(str(passphrase_file))
    return functools.partial(read_secret, source, lambda: session.connection.ask(Prompt(PromptKind.PASSPHRASE, file)))


def show_imported(
    session: Session,
    choice: TokenChoice,
    view: View[ImportedKey],
    key: Key,
    source: str,
    wanted: ImportOptions | None = None,
    certificates: Sequence[Key] = (),
    *,
    warnings: Sequence[str] = (),
    measured: Key | None = None,
) -> int:
    """Wait until every HSM lists an imported key, share it if requested, show it, and return the exit code.

    Args:
        source: A description of what was imported.
        wanted: The import options; None for a certificate, which has no sharing or attributes to check.
        measured: The key with its size and check value, for a token that does not list those.
    """
    replicas = choice.whole_cluster()
    created = session.connection.use(NewKeys).wait_for_replicas((key,), replicas, seconds=choice.seconds)
    row = key_row(measured or key, fingerprint=created.fingerprint(key))
    document = ImportedKey(
        key=row,
        certificates=tuple(
            key_row(certificate, fingerprint=created.fingerprint(certificate)) for certificate in certificates
        ),
        source=source,
        seen_on=created.seen_on,
        missing_on=created.missing_on,
        coverage=created.coverage,
    )
    requested = {}
    if wanted:
        document = replace(document, sharing=grant_access(choice, key, wanted.access))
        requested = with_secret_defaults(wanted.attributes or {}, extractable=wanted.extractable)
    warnings = (*warnings, *attribute_warnings(requested, [key]))
    own_certificate = next((part for part in (key, *certificates) if part.is_certificate), None)
    if own_certificate and (key_id := own_certificate.identity.key_id):
        with_id = [
            part
            for part in created.namesakes
            if part.identity.key_id == key_id and not are_cross_certificates(part.der, own_certificate.der)
        ]
        if sum(part.is_certificate for part in with_id) > 1:
            renames = list(session.connection.journal.summary().records_of(RENAME_RECORD))
            warnings += tuple(doubled_id_warnings(own_certificate, with_id, renames, *typed_file(session)))
    code = session.show(view, document, warnings=warnings, code=creation_exit_code(created))
    suggest_after_creation(choice, replicas[0], created)
    return code


def note_key_changes(session: Session, choice: TokenChoice, chain: Sequence[Key]) -> None:
    """Say how to retire the certificates that have the subject of the first in a new chain, and other keys."""
    for certificate in chain[:1]:
        for note in session.connection.use(KeyCertificates).key_change_notes(choice.single_token()[0], certificate):
            session.out.say("note: " + note)


def typed_file(session: Session) -> tuple[str, dict[str, OptionValue]]:
    """Return the file of the running import, and the options that read it again. Standard input has no name."""
    typed = session.typed_command
    if typed is None or typed.arguments[:1] in ((), ("-",)):
        return Blank("FILE"), {}
    return typed.arguments[0], {"--passphrase-file": typed.options.get("--passphrase-file", "")}


def check_change_allowed(session: Session, choice: TokenChoice, break_glass: str) -> None:
    """Raise an error if the context or the account does not allow changes.

    Args:
        break_glass: The operator's reason for changing a protected context; empty if none was given.
    """
    session.connection.break_glass = break_glass
    session.connection.check_may_write()
    session.check_account(choice.cluster)


def _warn_about_copies(session: Session, imported: Imported) -> None:
    """Print the file parser's warning, and remind the operator that the file still exposes a secret key."""
    if imported.warning:
        session.out.say(f"warning: {imported.warning}")
    if imported.object_class in (ObjectClass.PRIVATE, ObjectClass.SECRET):
        session.out.say("note: the key is imported, but any copy of the file still exposes it")


def imported_lines(imported: ImportedKey, page: Page) -> list[str]:
    """Return the table of the new objects, and where they are present."""
    source = imported.source or "a certificate without a subject"
    present = f"{Mark.REPORTED.glyph} Present on {', '.join(imported.seen_on)}; imported: {source}"
    return [
        *key_table([imported.key, *imported.certificates], page),
        "",
        *ability_lines([imported.key]),
        present,
        *coverage_lines(imported.missing_on, imported.coverage),
        *sharing_lines(imported.sharing),
    ]


def imported_view(schema: str) -> View[ImportedKey]:
    """Return the view that prints an `ImportedKey`; `schema` names its JSON schema."""
    return View(schema=schema, document=ImportedKey, lines=imported_lines, names=lambda imported: [imported.key.uri])


IMPORTED = imported_view("key.import@1")
EXPORTED = written_view("key.export@1")
verbs = (import_key, export_key)
