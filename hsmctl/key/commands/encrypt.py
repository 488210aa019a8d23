"""The commands `key encrypt` and `key decrypt`, for a file or standard input and a key on a token.

This file collects the options in a `CipherOptions`, streams the input through `KeyEncryption`, and writes the output
file. Other key commands reuse its options for OAEP and AES-GCM.
"""

import functools
from collections.abc import Callable, Iterable
from dataclasses import replace
from pathlib import Path
from typing import Any

import click

from hsmctl.base.marks import Mark
from hsmctl.cli.parameters import Completed, Rare
from hsmctl.cli.session import Session
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Page
from hsmctl.key.commands.file_input import read_parts, streaming_time_limit
from hsmctl.key.commands.file_output import NEW_PATH, SECRET_PATH, DataMade, data_view, parse_hex, write_pieces
from hsmctl.key.commands.token_options import TokenChoice, with_token_options
from hsmctl.key.commands.unused_options import warn_if_typed
from hsmctl.key.rules.algorithm_options import LONGEST_IV, CipherOptions
from hsmctl.key.using.encryption import KeyEncryption
from hsmctl.token.rules.algorithms import ENCRYPTION, GCM_IV_BYTES, HASHES

_FILE = click.Path(dir_okay=False, allow_dash=True)


mgf_option = click.option(
    "--mgf-hash",
    "mgf",
    cls=Rare,
    type=click.Choice(HASHES),
    help="Hash of the mask (MGF1) for OAEP and PSS. Default: --hash.",
)
oaep_label_option = click.option("--oaep-label", cls=Rare, metavar="HEX", default="", help="Label for RSA-OAEP.")
aad_option = click.option("--aad", metavar="HEX", default="", help="Additional authenticated data (AES-GCM).")


def _cipher_options(function: Callable[..., int]) -> Callable[..., int]:
    """Add the options of encryption and decryption; the command gets them as `options`."""

    @functools.wraps(function)
    def call(session: Session, **typed: Any) -> int:  # noqa: ANN401 - click's values
        iv = typed.pop("iv", None)
        aad = parse_hex("--aad", typed.pop("aad"))
        if iv is not None:
            iv = parse_hex("--iv", iv)
        options = CipherOptions(
            aad=aad,
            iv=iv,
            iv_length=typed.pop("iv_length") or 0,
            tag_bits=int(typed.pop("tag_bits") or 0),
            mgf=typed.pop("mgf") or "",
            label=parse_hex("--oaep-label", typed.pop("oaep_label")),
            **{name: typed.pop(name) for name in ("algorithm", "digest", "local_padding")},
        )
        if options.algorithm != "rsa-oaep":
            warn_if_typed(session, ("digest",), f"with {options.algorithm}")
        return function(session, options=options, **typed)

    for option in _OPTIONS:
        option(call)
    return call


_OPTIONS = (
    click.option(
        "--local-padding",
        cls=Rare,
        is_flag=True,
        help="Compute OAEP's padding on this machine, for options that the cluster or token refuses.",
    ),
    oaep_label_option,
    mgf_option,
    click.option(
        "--hash",
        "digest",
        type=click.Choice(HASHES),
        default="sha256",
        show_default=True,
        help="Hash for RSA-OAEP.",
    ),
    click.option(
        "--tag-bits",
        cls=Rare,
        type=click.Choice(["128", "120", "112", "104", "96"]),
        help="Length of the tag of AES-GCM. Default: 128.",
    ),
    click.option(
        "--iv-length",
        cls=Rare,
        type=click.IntRange(1, LONGEST_IV),
        metavar="BYTES",
        help="Length of the IV (nonce) of AES-GCM in the file. Default: 12.",
    ),
    aad_option,
    click.option("--algorithm", type=click.Choice(ENCRYPTION), required=True, help="Encryption algorithm."),
)


@verb(
    "encrypt",
    "hsmctl key encrypt data-2027 secrets.env --algorithm aes-gcm --out secrets.enc",
    "hsmctl key encrypt pin-key block.bin --algorithm aes-gcm --aad 01 --out block.enc",
    rare=True,
)
@click.argument("key", type=Completed("key"))
@click.argument("file", type=_FILE, default="-")
@click.option("--out", type=NEW_PATH, required=True, help="New output file, or - for standard output.")
@_cipher_options
@with_token_options
def encrypt_file(session: Session, choice: TokenChoice, key: str, file: str, out: Path, options: CipherOptions) -> int:
    """Encrypt a file. The output begins with a new IV.

    AES-CBC and AES-CTR take files of any size but do not detect changes. AES-GCM takes about 16 KB at most.
    The default time limit grows by a second for each MiB.
    """
    name = choice.key_name(key)
    replicas = choice.single_token(name.uri)
    seconds = streaming_time_limit(file, choice.seconds)
    ciphertext = session.connection.use(KeyEncryption).encrypt(
        replicas, name, read_parts(file, seconds), options, seconds=seconds
    )
    warnings = []
    if options.iv_size < GCM_IV_BYTES:
        warnings.append(
            f"a random {options.iv_size}-byte IV can repeat, which exposes the data; the standard length is "
            f"{GCM_IV_BYTES} bytes"
        )
    written = write_pieces(key, options.algorithm, out, ciphertext, secret=False)
    return session.show(ENCRYPTED, written, warnings=tuple(warnings))


@verb("decrypt", "hsmctl key decrypt data-2027 secrets.enc --algorithm aes-gcm --out secrets.env", rare=True)
@click.argument("key", type=Completed("key"))
@click.argument("file", type=_FILE, default="-")
@click.option("--out", type=SECRET_PATH, required=True, help="New output file, or - for standard output.")
@click.option("--iv", cls=Rare, metavar="HEX", help="IV (nonce) of AES, if the encrypted file does not begin with it.")
@_cipher_options
@with_token_options
def decrypt_file(session: Session, choice: TokenChoice, key: str, file: str, out: Path, options: CipherOptions) -> int:
    """Decrypt a file. The output file (mode 0600) appears only when decryption is complete."""
    name = choice.key_name(key)
    replicas = choice.single_token(name.uri)
    seconds = streaming_time_limit(file, choice.seconds)
    plaintext = session.connection.use(KeyEncryption).decrypt(
        replicas, name, read_parts(file, seconds), options, seconds=seconds
    )
    return session.show(DECRYPTED, write_pieces(key, options.algorithm, out, plaintext, secret=True))


def _decrypted_lines(written: DataMade, page: Page) -> Iterable[str]:
    if written.algorithm != "aes-ctr":
        return ENCRYPTED.lines(written, page)
    return [
        f"{Mark.UNPROVEN.glyph} {written.written_to}: {written.bytes:,} bytes, aes-ctr with {written.key}",
        "  AES-CTR cannot tell whether this was the right key. Check the content.",
    ]


ENCRYPTED = data_view("key.encrypt@1")
DECRYPTED = replace(data_view("key.decrypt@1"), lines=_decrypted_lines)

verbs = (encrypt_file, decrypt_file)
