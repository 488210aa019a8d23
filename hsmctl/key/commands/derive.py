"""The command `key derive`: computes a shared secret with ECDH, or derives a secret from a key with HKDF."""

import os
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

import click

from hsmctl.base.errors import UsageError
from hsmctl.base.marks import Mark
from hsmctl.cli.parameters import Completed, Rare, if_missing_option
from hsmctl.cli.session import Session
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Page, View
from hsmctl.key.commands.creation_outcome import creates_key, report_existing
from hsmctl.key.commands.file_input import read_all
from hsmctl.key.commands.file_output import SECRET_PATH, parse_hex, write_pieces
from hsmctl.key.commands.generate import PURPOSE_HELP, coverage_lines, creation_exit_code, parse_id, parse_purpose
from hsmctl.key.commands.import_export import check_change_allowed
from hsmctl.key.commands.key_table import KeyRow, ability_lines, key_row, key_table
from hsmctl.key.commands.token_options import (
    TokenChoice,
    allow_duplicate_option,
    break_glass_option,
    with_token_options,
)
from hsmctl.key.commands.unused_options import warn_if_typed
from hsmctl.key.creating.derive import KeyDerive
from hsmctl.key.creating.generate import NewKeys
from hsmctl.key.io.key_files import KeyFormats
from hsmctl.key.rules.algorithm_options import only_for
from hsmctl.key.rules.import_templates import ImportOptions
from hsmctl.sync.rules.replicas.key_presence import KeyPresence
from hsmctl.token.rules.algorithms import HASHES
from hsmctl.token.rules.key import KeyKind
from hsmctl.token.rules.key_purpose import PURPOSE_WORDS, attribute_warnings, parse_attributes
from hsmctl.token.rules.mechanism import Mechanism

_DEFAULT_BITS = 256
_MAX_BITS = 8 * 255 * 20
"""The longest HKDF output with the shortest hash (RFC 5869, 2.3)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyDerived:
    """The derived secret: bytes in a file, or a new key."""

    key: str
    """The name of the base key, as the operator typed it."""
    algorithm: str
    written_to: str
    """The output file; empty if a key was created instead."""
    bytes: int
    made: KeyRow | None = None
    """The new key; None if the secret was written to a file."""
    seen_on: tuple[str, ...] = ()
    """The HSMs or token that listed the new key."""
    missing_on: tuple[str, ...] = ()
    """HSMs of the cluster that did not list the key in time, or could not be read."""
    coverage: KeyPresence | None = None
    """For a cluster that PKCS#11 shows as one token: whether every HSM has it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _NewKeyOptions:
    """Options for the new key."""

    label: str
    key_id: str | None
    kind: KeyKind
    purpose: str | None
    attributes: Mapping[str, bool]
    break_glass: str
    allow_duplicate: bool
    if_missing: bool


@verb(
    "derive",
    "hsmctl key derive agree-2027 --peer their-public.pem --out shared.bin",
    "hsmctl key derive master --hkdf sha256 --info 'tenant 42' --label tenant-42 --for data",
    "hsmctl key derive master --hkdf sha384 --salt 0a0b0c --info session --bits 384 --out secret.bin",
    rare=True,
)
@click.argument("key", type=Completed("key"))
@click.option(
    "--peer",
    type=click.Path(dir_okay=False),
    help="Use ECDH with this file: the other party's EC or X25519 public key.",
)
@click.option("--hkdf", type=click.Choice(HASHES), help="Use HKDF (RFC 5869) with this hash, from a secret key.")
@click.option("--salt", cls=Rare, metavar="HEX", default="", help="Salt for HKDF. Default: zeros.")
@click.option("--info", default="", help="Context for HKDF; each value gives a different secret.")
@click.option(
    "--bits",
    type=click.IntRange(8, _MAX_BITS),
    default=_DEFAULT_BITS,
    show_default=True,
    help="Length of the HKDF secret in bits.",
)
@click.option(
    "--out",
    type=SECRET_PATH,
    help="Write the secret to this file, unencrypted, mode 0600.",
)
@click.option("--label", help="Store the HKDF secret as a key with this label instead of writing it out.")
@click.option("--id", "key_id", cls=Rare, metavar="HEX", help="Id of the new key (CKA_ID). Default: random.")
@click.option(
    "--kind", type=click.Choice(["aes", "generic"]), default="aes", show_default=True, help="Type of the new key."
)
@click.option(
    "--for",
    "purpose",
    cls=Rare,
    type=click.Choice(list(PURPOSE_WORDS)),
    help=PURPOSE_HELP,
)
@click.option(
    "--attr",
    "attribute_settings",
    cls=Rare,
    multiple=True,
    metavar="NAME=BOOL",
    help="Set an attribute. Can be repeated.",
)
@if_missing_option
@allow_duplicate_option
@break_glass_option
@with_token_options
def derive_secret(
    session: Session,
    choice: TokenChoice,
    key: str,
    peer: str | None,
    hkdf: str | None,
    salt: str,
    info: str,
    bits: int,
    out: Path | None,
    label: str | None,
    key_id: str | None,
    kind: str,
    purpose: str | None,
    attribute_settings: tuple[str, ...],
    break_glass: str,
    *,
    allow_duplicate: bool,
    if_missing: bool,
) -> int:
    """Derive a secret with ECDH or HKDF. The result is a file or, with HKDF, a new key.

    The ECDH secret is the raw result: apply a key derivation function before you use it as a key.
    """
    if bool(peer) == bool(hkdf):
        raise UsageError("cannot choose a method", "choose either ECDH or HKDF", "--peer FILE, or --hkdf sha256")
    method = "HKDF" if hkdf else "ECDH"
    # Refuses these options with ECDH.
    only_for(("HKDF",), method, {"--salt": salt, "--info": info, "--bits": bits != _DEFAULT_BITS})
    mechanism = Mechanism(
        name="HKDF_DERIVE", hash=hkdf or "", hkdf_salt=parse_hex("--salt", salt), info=os.fsencode(info)
    )
    if label and hkdf and not out:
        key_options = _NewKeyOptions(
            label=label,
            key_id=key_id,
            kind=KeyKind(kind),
            purpose=purpose,
            attributes=parse_attributes(attribute_settings),
            break_glass=break_glass,
            allow_duplicate=allow_duplicate,
            if_missing=if_missing,
        )
        return _derive_key(session, choice, key, mechanism, bits, key_options)
    if out is None or label:
        raise UsageError(
            "cannot choose an output", "choose either a file or, with HKDF, a new key", "--out FILE, or --label NAME"
        )
    name = choice.key_name(key)
    warn_if_typed(
        session,
        ("key_id", "kind", "purpose", "attribute_settings", "allow_duplicate", "if_missing"),
        "with --out, which creates no key",
    )
    connection = session.connection
    replicas = choice.single_token(name.uri)
    connection.break_glass = break_glass
    if peer:
        warn_if_typed(session, ("bits",), "with --peer; the curve decides the length")
        peer_key = KeyFormats().parse_peer(read_all(peer, "public key", choice.seconds))
        secret = connection.use(KeyDerive).agree(replicas, name, peer_key, seconds=choice.seconds)
    else:
        secret = connection.use(KeyDerive).expand(
            replicas, name, mechanism, _bits_to_bytes(bits), seconds=choice.seconds
        )
    algorithm = f"hkdf {hkdf}" if hkdf else "ecdh"
    written = write_pieces(key, algorithm, out, [secret], secret=True)
    document = KeyDerived(key=key, algorithm=written.algorithm, written_to=written.written_to, bytes=written.bytes)
    session.out.changed = False
    return session.show(DERIVED, document)


@creates_key
def _derive_key(
    session: Session, choice: TokenChoice, key: str, mechanism: Mechanism, bits: int, new: _NewKeyOptions
) -> int:
    """Store the HKDF secret of the base key `key` as a new token key, and check that every HSM lists it.

    If the command is interrupted, or fails after the request was sent, `creates_key` adds whether the key exists.
    """
    check_change_allowed(session, choice, new.break_glass)
    import_options = ImportOptions(
        allow_duplicate=new.allow_duplicate,
        label=new.label.encode(errors="surrogateescape"),
        key_id=parse_id(new.key_id),
        purpose=parse_purpose(new.purpose),
        purpose_word=new.purpose,
        attributes=new.attributes,
    )
    name = choice.key_name(key)
    service = session.connection.use(KeyDerive)
    request = (choice.single_token(name.uri), name, mechanism, new.kind, 8 * _bits_to_bytes(bits), import_options)
    new_key = service.find_derived(*request, with_id=bool(new.key_id)) if new.if_missing else None
    if new_key:
        report_existing(session, new_key)
    else:
        new_key = service.derive_key(*request, seconds=choice.seconds)
    created = session.connection.use(NewKeys).wait_for_replicas(
        (new_key,), choice.whole_cluster(name.uri), seconds=choice.seconds
    )
    document = KeyDerived(
        key=key,
        algorithm=f"hkdf {mechanism.hash}",
        written_to="",
        bytes=bits // 8,
        made=key_row(new_key, fingerprint=created.fingerprint(new_key)),
        seen_on=created.seen_on,
        missing_on=created.missing_on,
        coverage=created.coverage,
    )
    warnings = tuple(attribute_warnings(new.attributes, [new_key]))
    return session.show(DERIVED, document, warnings=warnings, code=creation_exit_code(created))


def _bits_to_bytes(bits: int) -> int:
    if bits % 8:
        raise UsageError(f"--bits {bits}", "the length must be a multiple of 8", f"--bits {bits - bits % 8 + 8}")
    return bits // 8


def _derived_lines(derived: KeyDerived, page: Page) -> Iterator[str]:
    if derived.made is None:
        size = f"{derived.bytes:,} bytes"
        yield f"{Mark.REPORTED.glyph} {derived.written_to}: {size}, {derived.algorithm} with {derived.key}"
        return
    yield from key_table([derived.made], page)
    yield ""
    yield from ability_lines([derived.made])
    yield f"{Mark.REPORTED.glyph} seen on {', '.join(derived.seen_on)}; {derived.algorithm} with {derived.key}"
    yield from coverage_lines(derived.missing_on, derived.coverage)


def _derived_names(derived: KeyDerived) -> list[str]:
    if derived.made:
        return [derived.made.uri]
    return [derived.written_to]


DERIVED: View[KeyDerived] = View(
    schema="key.derive@1",
    document=KeyDerived,
    lines=_derived_lines,
    names=_derived_names,
)

verbs = (derive_secret,)
