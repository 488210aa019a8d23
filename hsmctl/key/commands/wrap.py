"""`key wrap|unwrap`: move secret and private keys, encrypted with another key."""

from __future__ import annotations

from pathlib import Path

import click

from hsmctl.cli.parameters import Completed
from hsmctl.cli.session import Session
from hsmctl.cli.verb import verb
from hsmctl.key.commands.encrypt import mgf_option, oaep_label_option
from hsmctl.key.commands.file_input import read_all
from hsmctl.key.commands.file_output import NEW_PATH, parse_hex, write_file, written_view
from hsmctl.key.commands.import_export import check_change_allowed, imported_view, show_imported, with_import_options
from hsmctl.key.commands.token_options import TokenChoice, break_glass_option, with_token_options
from hsmctl.key.import_export import KeyImportExport
from hsmctl.key.rules.algorithm_options import only_for
from hsmctl.key.rules.import_templates import ImportOptions
from hsmctl.token.rules.key import KeyKind
from hsmctl.token.rules.mechanism import Mechanism

_FILE = click.Path(dir_okay=False, allow_dash=True)
WRAPS = {
    "aes-kwp": "AES_KEY_WRAP_PAD",
    "aes-kw": "AES_KEY_WRAP",
    "aes-gcm": "AES_GCM",
    "rsa-oaep": "RSA_PKCS_OAEP",
    "rsa-aes": "RSA_AES_KEY_WRAP",
}
"""Wrapping mechanisms by `--algorithm`; tokens may use other names for them."""
_UNWRAPPED = ("aes", "generic", "rsa", "ec")

_hash_option = click.option(
    "--hash",
    "digest",
    type=click.Choice(["sha256", "sha384", "sha512", "sha1"]),
    default="sha256",
    show_default=True,
    help="Hash for RSA-OAEP.",
)
_algorithm_option = click.option(
    "--algorithm",
    type=click.Choice(list(WRAPS)),
    default="aes-kwp",
    show_default=True,
    help="Wrapping algorithm; not every token supports aes-gcm and rsa-aes.",
)


@verb(
    "wrap",
    "hsmctl key wrap data-2027 --by backup-kek --out data-2027.wrapped",
    "hsmctl key wrap tls-2027 --by partner --algorithm rsa-aes --out tls.wrapped",
    rare=True,
)
@click.argument("key", type=Completed("key"))
@click.option("--by", type=Completed("key"), required=True, metavar="KEY", help="Wrapping key.")
@_algorithm_option
@_hash_option
@mgf_option
@oaep_label_option
@click.option("--out", type=NEW_PATH, required=True, help="Output file; must not exist yet.")
@break_glass_option
@with_token_options
def wrap_key(
    session: Session,
    choice: TokenChoice,
    key: str,
    by: str,
    algorithm: str,
    digest: str,
    mgf: str | None,
    oaep_label: str,
    out: Path,
    break_glass: str,
) -> int:
    """Export a key, wrapped with another key of the same token."""
    check_change_allowed(session, choice, break_glass)
    name = choice.key_name(key)
    wrapping = choice.key_name(by)
    wrapped = session.connection.use(KeyImportExport).wrap(
        choice.of(wrapping.uri).single_token(name.uri),
        name,
        wrapping,
        _mechanism(algorithm, digest, mgf, oaep_label),
        seconds=choice.seconds,
    )
    return session.show(WRAPPED, write_file(key, algorithm, out, wrapped, secret=True))


@verb(
    "unwrap", "hsmctl key unwrap data-2027.wrapped --by backup-kek --kind aes --label data-2027 --for data", rare=True
)
@click.argument("file", type=_FILE)
@click.option("--by", type=Completed("key"), required=True, metavar="KEY", help="Unwrapping key.")
@click.option("--kind", type=click.Choice(_UNWRAPPED), required=True, help="Type of the wrapped key.")
@_algorithm_option
@_hash_option
@mgf_option
@oaep_label_option
@with_import_options
@with_token_options
def unwrap_key(
    session: Session,
    choice: TokenChoice,
    file: str,
    by: str,
    kind: str,
    algorithm: str,
    digest: str,
    mgf: str | None,
    oaep_label: str,
    wanted: ImportOptions,
    break_glass: str,
) -> int:
    """Import a wrapped key. It becomes sensitive, and extractable only with --extractable."""
    check_change_allowed(session, choice, break_glass)
    data = read_all(file, "wrapped key", choice.seconds)
    unwrapping = choice.key_name(by)
    choice = choice.of(unwrapping.uri)
    key = session.connection.use(KeyImportExport).unwrap(
        choice.single_token(),
        data,
        unwrapping,
        _mechanism(algorithm, digest, mgf, oaep_label),
        KeyKind(kind),
        wanted,
        seconds=choice.seconds,
    )
    return show_imported(session, choice, UNWRAPPED, key, f"{kind} under {algorithm}", wanted)


def _mechanism(algorithm: str, digest: str, mgf: str | None, label: str) -> Mechanism:
    only_for(("rsa-oaep", "rsa-aes"), algorithm, {"--mgf-hash": mgf, "--oaep-label": label})
    if not algorithm.startswith("rsa"):
        digest = ""

    return Mechanism(name=WRAPS[algorithm], hash=digest, mgf=mgf or "", label=parse_hex("--oaep-label", label))


WRAPPED = written_view("key.wrap@1")
UNWRAPPED = imported_view("key.unwrap@1")
verbs = (wrap_key, unwrap_key)
