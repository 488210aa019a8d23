"""The commands `key wrap` and `key unwrap`, which export and import keys that are encrypted with another key.

`KeyWrapping` does the work on the token. This file has the options, reads and writes the files, and prints how a
*partner*, the holder of the RSA public key given with --to, can unwrap the result.
"""

import functools
import os
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import click

from hsmctl.base.errors import Conflict, UsageError
from hsmctl.base.shell_lines import shell_line
from hsmctl.cli.parameters import Completed, Rare, if_missing_option
from hsmctl.cli.session import Session
from hsmctl.cli.verb import verb, was_typed
from hsmctl.cli.view import Page
from hsmctl.key.commands.access_options import check_access
from hsmctl.key.commands.creation_outcome import creates_key, report_existing
from hsmctl.key.commands.encrypt import aad_option, mgf_option, oaep_label_option
from hsmctl.key.commands.file_input import read_all
from hsmctl.key.commands.file_output import SECRET_PATH, parse_hex, write_file, written_view
from hsmctl.key.commands.import_export import (
    ImportedKey,
    check_change_allowed,
    imported_lines,
    imported_view,
    show_imported,
    with_import_options,
)
from hsmctl.key.commands.token_options import TokenChoice, break_glass_option, with_token_options
from hsmctl.key.commands.unused_options import warn_if_typed
from hsmctl.key.creating.wrap_unwrap import KeyWrapping, WrappedKey, public_digest
from hsmctl.key.io.key_files import KeyFormats
from hsmctl.key.rules.import_templates import ImportOptions
from hsmctl.key.rules.wrap_options import RSA_WRAPS, WRAPS, WrapOptions
from hsmctl.token.rules.key import KeyKind, MaterialKind

_FILE = click.Path(dir_okay=False, allow_dash=True)
_UNWRAP_KINDS = ("aes", "generic", "rsa", "ec")


def _wrap_options(function: Callable[..., int]) -> Callable[..., int]:
    """Add the options of wrapping and unwrapping; the command gets them as `options`."""

    @functools.wraps(function)
    def call(session: Session, **values: Any) -> int:  # noqa: ANN401 - click's values
        options = WrapOptions(
            algorithm=values.pop("algorithm"),
            digest=values.pop("digest"),
            mgf=values.pop("mgf") or "",
            label=parse_hex("--oaep-label", values.pop("oaep_label")),
            aad=parse_hex("--aad", values.pop("aad")),
            tag_bits=int(values.pop("tag_bits") or 0),
            iv=parse_hex("--iv", values.pop("iv", "")),
        )
        return function(session, options=options, **values)

    for option in (
        click.option(
            "--tag-bits",
            cls=Rare,
            type=click.Choice(["128", "120", "112", "104", "96", "64"]),
            help="Length of the tag of AES-GCM. Default: 128.",
        ),
        aad_option,
        oaep_label_option,
        mgf_option,
        click.option(
            "--hash",
            "digest",
            type=click.Choice(["sha256", "sha384", "sha512", "sha1"]),
            default="sha256",
            show_default=True,
            help="Hash for RSA-OAEP.",
        ),
        click.option(
            "--algorithm",
            type=click.Choice(list(WRAPS)),
            help="Algorithm, also as cloudhsm-cli names it. Default: aes-kwp; for RSA keys rsa-oaep or rsa-aes.",
        ),
    ):
        option(call)
    return call


@verb(
    "wrap",
    "hsmctl key wrap data-2027 --by backup-kek --out data-2027.wrapped",
    "hsmctl key wrap data-2027 --to partner-public.pem --out data-2027.wrapped",
    rare=True,
)
@click.argument("key", type=Completed("key"))
@click.option("--by", type=Completed("key"), metavar="KEY", help="Wrapping key in the same cluster or token.")
@click.option(
    "--to",
    "partner_file",
    type=_FILE,
    help="Instead of --by: file with a partner's RSA public key or certificate.",
)
@_wrap_options
@click.option("--out", type=SECRET_PATH, required=True, help="New output file, or - for standard output.")
@break_glass_option
@with_token_options
def wrap_key(
    session: Session,
    choice: TokenChoice,
    key: str,
    by: str | None,
    partner_file: str | None,
    options: WrapOptions,
    out: Path,
    break_glass: str,
) -> int:
    """Export a key, wrapped with another key of the same cluster or token or with a partner's public key."""
    check_change_allowed(session, choice, break_glass)
    if partner_file and not by:
        return _wrap_for_partner(choice, key, partner_file, options, out)
    if partner_file or not by:
        raise UsageError("cannot choose the wrapping key", "exactly one is needed", "give --by KEY or --to FILE")
    name = choice.key_name(key)
    wrapping = choice.key_name(by)
    replicas = choice.narrow_to_uri(wrapping.uri).single_token(name.uri)
    try:
        wrapped = session.connection.use(KeyWrapping).wrap(replicas, name, wrapping, options, seconds=choice.seconds)
    except Conflict as error:
        if os.access(by, os.R_OK):
            error.hint += shell_line(t"; for the public key in a file, use --to {by} instead of --by")
        raise
    if wrapped.algorithm not in RSA_WRAPS:
        warn_if_typed(session, ("digest",), f"with {wrapped.algorithm}")
    return session.show(WRAPPED, write_file(key, wrapped.algorithm, out, wrapped.data, secret=True))


def _wrap_for_partner(choice: TokenChoice, key: str, file: str, options: WrapOptions, out: Path) -> int:
    """Wrap a key with the RSA public key in `file`, write it to `out`, and say how to unwrap it.

    If --hash was not typed (`any_hash`), SoftHSM may use SHA-1, its only hash for OAEP. A warning then names the hash
    that was used, because the partner needs the same.
    """
    session = choice.session
    if options.algorithm not in (None, *RSA_WRAPS):
        raise UsageError(f"--algorithm {options.algorithm}", "it needs an AES key, not a public key", "omit it")
    partner = KeyFormats().parse_recipient(read_all(file, "public key", choice.seconds))
    name = choice.key_name(key)
    wrapped = session.connection.use(KeyWrapping).wrap_for_partner(
        choice.single_token(name.uri), name, partner, options, any_hash=not was_typed("digest"), seconds=choice.seconds
    )
    warnings = []
    if wrapped.digest != options.digest:
        warnings.append(f"RSA-OAEP is supported only with {wrapped.digest}, which the partner must use too")
    written = write_file(key, wrapped.algorithm, out, wrapped.data, secret=True)
    code = session.show(WRAPPED, written, warnings=tuple(warnings))
    session.out.say(f"note: wrapped for the {partner.says} key with SHA-256 {public_digest(partner)}")
    session.out.say(f"note: {_unwrap_instructions(wrapped, options, out)}")
    return code


def _unwrap_instructions(wrapped: WrappedKey, options: WrapOptions, file: Path) -> str:
    """Return the note that tells the partner how to unwrap the file."""
    if wrapped.algorithm == "rsa-aes":
        return (
            f"the first {wrapped.rsa_bytes} bytes are an AES-256 key under RSA-OAEP with {wrapped.digest}, the rest is "
            "the key under that (RFC 5649); for the partner's commands: hsmctl help key-tasks"
        )
    settings = ["rsa_padding_mode:oaep", f"rsa_oaep_md:{wrapped.digest}"]
    if options.mgf:
        settings.append(f"rsa_mgf1_md:{options.mgf}")
    if options.label:
        settings.append(f"rsa_oaep_label:{options.label.hex()}")
    flags = [t"-pkeyopt {setting}" for setting in settings]
    decrypt = shell_line(t"openssl pkeyutl -decrypt -inkey PRIVATE_KEY -in {file} {flags} -out key.bin")
    return f"the partner runs: {decrypt}"


@verb(
    "unwrap",
    "hsmctl key unwrap data-2027.wrapped --by backup-kek --kind aes --label data-2027 --for data",
    "hsmctl key unwrap old.wrapped --by backup-kek --algorithm aes-pkcs5-pad --kind aes --label old",
    rare=True,
)
@click.argument("file", type=_FILE)
@click.option("--by", type=Completed("key"), required=True, metavar="KEY", help="Unwrapping key.")
@click.option("--kind", type=click.Choice(_UNWRAP_KINDS), required=True, help="Type of the wrapped key.")
@click.option("--iv", cls=Rare, metavar="HEX", default="", help="IV of aes-gcm, if the file does not begin with it.")
@_wrap_options
@if_missing_option
@with_import_options
@with_token_options
@creates_key
def unwrap_key(
    session: Session,
    choice: TokenChoice,
    file: str,
    by: str,
    kind: str,
    options: WrapOptions,
    wanted: ImportOptions,
    break_glass: str,
    *,
    if_missing: bool,
) -> int:
    """Import a wrapped key. It becomes sensitive, and extractable only with --extractable."""
    check_change_allowed(session, choice, break_glass)
    data = read_all(file, "wrapped key", choice.seconds)
    unwrapping = choice.key_name(by)
    choice = choice.narrow_to_uri(unwrapping.uri)
    wrapping = session.connection.use(KeyWrapping)
    request = (choice.single_token(), data, unwrapping, options, KeyKind(kind), wanted)
    unwrapped = wrapping.find_unwrapped(*request, with_id=was_typed("key_id")) if if_missing else None
    if unwrapped:
        report_existing(session, unwrapped.key)
    else:
        check_access(choice, wanted.access, wanted.label, allow_duplicate=wanted.allow_duplicate)
        unwrapped = wrapping.unwrap(*request, seconds=choice.seconds)
    if unwrapped.algorithm not in RSA_WRAPS:
        warn_if_typed(session, ("digest",), f"with {unwrapped.algorithm}")
    source = f"{kind} under {unwrapped.algorithm}"
    # `measured` is the key with its size and check value, for a token that does not list those.
    return show_imported(
        session,
        choice,
        UNWRAPPED,
        unwrapped.key,
        source,
        wanted,
        warnings=unwrapped.warnings,
        measured=unwrapped.measured,
    )


def _unwrapped_lines(imported: ImportedKey, page: Page) -> list[str]:
    """Return the usual import output, plus the key's size and check value to compare with the sender's original."""
    key = imported.key
    size = key.algorithm if key.bits or key.curve else f"{key.algorithm} of unknown size"
    evidence = "no check value"
    if key.fingerprint:
        kind = "check value" if key.fingerprint_kind == MaterialKind.CHECK_VALUE else "fingerprint"
        evidence = f"{kind} {key.fingerprint.hex()}"
    return [*imported_lines(imported, page), f"The key is {size}, with {evidence}. Compare that with the original."]


WRAPPED = written_view("key.wrap@1")
UNWRAPPED = replace(imported_view("key.unwrap@1"), lines=_unwrapped_lines)
verbs = (wrap_key, unwrap_key)
