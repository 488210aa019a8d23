"""`key derive`: a shared secret by ECDH, or a secret derived from a key by HKDF."""

from __future__ import annotations

import os
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import click

from hsmctl.base.errors import ExitCode, UsageError
from hsmctl.base.marks import Mark
from hsmctl.cli.parameters import Completed, Rare
from hsmctl.cli.session import Session
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Page, View
from hsmctl.key.commands.file_input import read_all
from hsmctl.key.commands.file_output import NEW_PATH, parse_hex, write_pieces
from hsmctl.key.commands.generate import parse_id
from hsmctl.key.commands.import_export import check_change_allowed
from hsmctl.key.commands.key_table import KeyRow, key_row, key_table
from hsmctl.key.commands.token_options import TokenChoice, break_glass_option, with_token_options
from hsmctl.key.derive import KeyDerive
from hsmctl.key.io.key_files import KeyFormats
from hsmctl.key.keys import Keys
from hsmctl.key.rules.algorithm_options import only_for
from hsmctl.key.rules.import_templates import ImportOptions
from hsmctl.sync.key_coverage import Coverage
from hsmctl.token.rules.algorithms import HASHES
from hsmctl.token.rules.key import Key, KeyKind
from hsmctl.token.rules.key_purpose import Purpose
from hsmctl.token.rules.mechanism import Mechanism

_BITS = 256
_MOST_BITS = 8 * 255 * 20
"""The longest HKDF output with the shortest hash (RFC 5869, 2.3)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyDerived:
    """The derived secret: bytes in a file, or a new key."""

    key: str
    """As it was typed."""
    algorithm: str
    written_to: str
    """Empty if a key was created."""
    bytes: int
    made: KeyRow | None = None
    """The new key."""
    seen_on: tuple[str, ...] = ()
    missing_on: tuple[str, ...] = ()
    """HSMs of the cluster that did not list the key in time, or could not be read."""
    coverage: Coverage | None = None
    """For a cluster that PKCS#11 shows as one token: whether every HSM has it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _New:
    """Options for the new key."""

    label: str
    key_id: str | None
    kind: KeyKind
    purpose: str | None
    break_glass: str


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
    type=click.IntRange(8, _MOST_BITS),
    default=_BITS,
    show_default=True,
    help="Length of the HKDF secret in bits.",
)
@click.option(
    "--out",
    type=NEW_PATH,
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
    type=click.Choice([each.value for each in Purpose]),
    help="Purpose of the new key; it permits nothing else.",
)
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
    break_glass: str,
) -> int:
    """Derive a secret with ECDH or HKDF. The result is a file or, with HKDF, a new key.

    The ECDH secret is the raw result: apply a key derivation function before you use it as a key.
    """
    if bool(peer) == bool(hkdf):
        raise UsageError("cannot choose a method", "choose either ECDH or HKDF", "--peer FILE, or --hkdf sha256")
    only_for(("HKDF",), "HKDF" if hkdf else "ECDH", {"--salt": salt, "--info": info, "--bits": bits != _BITS})
    how = Mechanism(name="HKDF_DERIVE", hash=hkdf or "", hkdf_salt=parse_hex("--salt", salt), info=os.fsencode(info))
    if label and hkdf and not out:
        new = _New(label=label, key_id=key_id, kind=KeyKind(kind), purpose=purpose, break_glass=break_glass)
        return _derive_key(session, choice, key, how, bits, new)
    if out is None or label:
        raise UsageError(
            "cannot choose an output", "choose either a file or, with HKDF, a new key", "--out FILE, or --label NAME"
        )
    name = choice.key_name(key)
    connection = session.connection
    replicas = choice.single_token(name.uri)
    connection.break_glass = break_glass
    if peer:
        other = KeyFormats().peer(read_all(peer, "public key", choice.seconds))
        secret = connection.use(KeyDerive).agree(replicas, name, other, seconds=choice.seconds)
    else:
        secret = connection.use(KeyDerive).expand(replicas, name, how, _whole_bytes(bits), seconds=choice.seconds)
    done = write_pieces(key, f"hkdf {hkdf}" if hkdf else "ecdh", out, [secret], secret=True)
    shown = KeyDerived(key=key, algorithm=done.algorithm, written_to=done.written_to, bytes=done.bytes)
    return session.show(DERIVED, shown)


def _derive_key(session: Session, choice: TokenChoice, key: str, how: Mechanism, bits: int, new: _New) -> int:
    """Create a token key, and check that every HSM of the cluster lists it."""
    check_change_allowed(session, choice, new.break_glass)
    wanted = ImportOptions(
        label=new.label.encode(errors="surrogateescape"),
        key_id=parse_id(new.key_id),
        purpose=Purpose(new.purpose) if new.purpose else None,
    )
    name = choice.key_name(key)
    made: Key = session.connection.use(KeyDerive).key(
        choice.single_token(name.uri), name, how, new.kind, 8 * _whole_bytes(bits), wanted, seconds=choice.seconds
    )
    seen = session.connection.use(Keys).seen((made,), choice.whole_cluster(name.uri), seconds=choice.seconds)
    shown = KeyDerived(
        key=key,
        algorithm=f"hkdf {how.hash}",
        written_to="",
        bytes=bits // 8,
        made=key_row(made, fingerprint=seen.fingerprint(made)),
        seen_on=seen.seen_on,
        missing_on=seen.missing_on,
        coverage=seen.coverage,
    )
    return session.show(DERIVED, shown, code=ExitCode.PARTIAL if seen.late else ExitCode.OK)


def _whole_bytes(bits: int) -> int:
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
    yield f"{Mark.REPORTED.glyph} seen on {', '.join(derived.seen_on)}; {derived.algorithm} with {derived.key}"
    if derived.missing_on:
        yield f"{Mark.BAD.glyph} Timed out waiting for the key on {', '.join(derived.missing_on)}"
    if derived.coverage:
        yield derived.coverage.line


DERIVED: View[KeyDerived] = View(
    schema="key.derive@1",
    document=KeyDerived,
    lines=_derived_lines,
    names=lambda derived: [derived.made.uri if derived.made else derived.written_to],
)

verbs = (derive_secret,)
