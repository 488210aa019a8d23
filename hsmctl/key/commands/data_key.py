"""The commands `key data-key generate|decrypt`, for envelope encryption like KMS's GenerateDataKey and Decrypt.

`KeyEncryption` creates a random data key and encrypts it with an AES key on the token, or decrypts it again. This file
writes the encrypted key to --out, and the plain key only to the destination that --plaintext names.
"""

import base64
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import click

from hsmctl.base.command import Command
from hsmctl.base.errors import ExitCode, UsageError
from hsmctl.base.marks import Mark
from hsmctl.base.output_files import NEW_FILE, NEW_SECRET, STANDARD_OUTPUT, check_outputs, write_output
from hsmctl.base.pem import binary_of
from hsmctl.cli.output import Format
from hsmctl.cli.parameters import Completed
from hsmctl.cli.session import Session
from hsmctl.cli.verb import Noun, verb
from hsmctl.cli.view import Page, View
from hsmctl.key.commands.encrypt import aad_option
from hsmctl.key.commands.file_input import read_all
from hsmctl.key.commands.file_output import NEW_PATH, parse_hex
from hsmctl.key.commands.token_options import TokenChoice, with_token_options
from hsmctl.key.using.encryption import KeyEncryption

_STDOUT_ARGUMENT = "-"


@dataclass(frozen=True, slots=True, kw_only=True)
class DataKeyFiles:
    """The output of both commands: the files that hold a data key, but never its value."""

    key: str
    """The name of the AES key that encrypts the data key, as the operator typed it."""
    bits: int
    encrypted: str
    """The file with the encrypted data key."""
    plaintext: str | None
    """The file with the plain data key, if one was written."""


def _plaintext_options(*, required: bool) -> Callable[[Callable[..., int]], Callable[..., int]]:
    """Return a decorator that adds --plaintext, --encoding and --aad to a command."""

    def add(function: Callable[..., int]) -> Callable[..., int]:
        for option in (
            aad_option,
            click.option(
                "--encoding",
                type=click.Choice(["hex", "base64", "raw"]),
                default="hex",
                show_default=True,
                help="How the plain key is written.",
            ),
            click.option(
                "--plaintext",
                metavar="FILE",
                required=required,
                help="Write the plain key to this new file (mode 0600), or with - to standard output.",
            ),
        ):
            option(function)
        return function

    return add


@verb(
    "generate",
    "hsmctl key data-key generate backup-key --out dump.key --plaintext -",
    "hsmctl key data-key generate backup-key --out dump.key --plaintext /dev/shm/key.bin --encoding raw",
)
@click.argument("key", type=Completed("key"))
@click.option("--out", type=NEW_PATH, required=True, help="File for the encrypted data key; must not exist yet.")
@click.option(
    "--bits", type=click.Choice(["256", "192", "128"]), default="256", show_default=True, help="Length of the data key."
)
@_plaintext_options(required=False)
@with_token_options
def generate_data_key(
    session: Session,
    choice: TokenChoice,
    key: str,
    out: Path,
    bits: str,
    plaintext: str | None,
    encoding: str,
    aad: str,
) -> int:
    """Create a random data key, encrypted with an AES key in a cluster or token.

    Encrypt a large file with the plain key, and keep only the encrypted key with it. Without --plaintext, the plain
    key is written nowhere.
    """
    _check_destination(session, plaintext, encoding, out)
    name = choice.key_name(key)
    data_key, encrypted = session.connection.use(KeyEncryption).new_data_key(
        choice.single_token(name.uri), name, int(bits), parse_hex("--aad", aad), seconds=choice.seconds
    )
    write_output(out, NEW_FILE, encrypted)  # first, so that no data is encrypted with a key that cannot be recovered
    files = DataKeyFiles(key=key, bits=int(bits), encrypted=str(out), plaintext=plaintext)
    code = _write_plain_key(session, GENERATED, files, data_key, encoding)
    options = {
        "--plaintext": _STDOUT_ARGUMENT,
        "--aad": aad or "",
        "--on": choice.name or "",
        "--crypto-user": choice.user,
    }
    session.suggest(Command("key data-key decrypt", key, str(out), cluster=choice.cluster, options=options))
    return code


@verb("decrypt", "hsmctl key data-key decrypt backup-key dump.key --plaintext -")
@click.argument("key", type=Completed("key"))
@click.argument("file", type=click.Path(dir_okay=False, allow_dash=True))
@_plaintext_options(required=True)
@with_token_options
def decrypt_data_key(
    session: Session, choice: TokenChoice, key: str, file: str, plaintext: str, encoding: str, aad: str
) -> int:
    """Recover the plain data key from the encrypted one."""
    _check_destination(session, plaintext, encoding)
    encrypted = binary_of(read_all(file, "data key", choice.seconds))
    name = choice.key_name(key)
    data_key = session.connection.use(KeyEncryption).plain_data_key(
        choice.single_token(name.uri), name, encrypted, parse_hex("--aad", aad), seconds=choice.seconds
    )
    files = DataKeyFiles(key=key, bits=8 * len(data_key), encrypted=file, plaintext=plaintext)
    return _write_plain_key(session, DECRYPTED, files, data_key, encoding)


def _check_destination(session: Session, plaintext: str | None, encoding: str, *others: Path) -> None:
    """Refuse an unsuitable --plaintext destination before the token is used.

    Args:
        others: The command's other output files.
    """
    if plaintext is None:
        return
    if plaintext != _STDOUT_ARGUMENT:
        check_outputs((Path(plaintext), NEW_SECRET), *((path, NEW_FILE) for path in others))
    elif STANDARD_OUTPUT in others:
        raise UsageError("--plaintext -", "standard output already holds the encrypted key", "--out FILE")
    elif encoding == "raw":
        raise UsageError("--encoding raw", "binary output needs a file", "--plaintext FILE, or --encoding hex")
    elif session.out.format not in (Format.TABLE, Format.WIDE):
        raise UsageError("--plaintext -", "standard output then holds only the key", "omit -o, or --plaintext FILE")


def _write_plain_key(
    session: Session, view: View[DataKeyFiles], files: DataKeyFiles, data_key: bytes, encoding: str
) -> int:
    """Write the plain key to its destination, if any, show the result, and return the exit code.

    If the key goes to standard output, nothing else is printed there.
    """
    if files.plaintext == _STDOUT_ARGUMENT:
        session.out.write(_as_text(data_key, encoding))
        return ExitCode.OK
    if files.plaintext is not None:
        content = data_key if encoding == "raw" else f"{_as_text(data_key, encoding)}\n".encode()
        write_output(Path(files.plaintext), NEW_SECRET, content)
    return session.show(view, files)


def _as_text(data_key: bytes, encoding: str) -> str:
    if encoding == "hex":
        return data_key.hex()
    return base64.b64encode(data_key).decode()


def _result_lines(files: DataKeyFiles, _: Page) -> Iterator[str]:
    yield f"{Mark.REPORTED.glyph} {files.encrypted}: {files.bits}-bit data key, encrypted with {files.key}"
    if files.plaintext:
        yield f"{Mark.REPORTED.glyph} {files.plaintext}: the plain key; delete this file after use"


def _view(schema: str) -> View[DataKeyFiles]:
    return View(schema=schema, document=DataKeyFiles, lines=_result_lines, names=lambda files: [files.encrypted])


GENERATED = _view("key.data-key.generate@1")
DECRYPTED = _view("key.data-key.decrypt@1")

verbs = (Noun("data-key", "Create and recover data keys for large files.", generate_data_key, decrypt_data_key),)
