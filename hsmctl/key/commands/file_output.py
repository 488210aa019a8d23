"""The output files of key commands: exported keys and certificates, encrypted data and derived secrets."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO

import click

from hsmctl.base.errors import Conflict, Denied, Unreachable, UsageError
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import clipped, shell_word
from hsmctl.cli.view import Page, View

_DESCRIPTORS = Path("/proc/self/fd")
_BINARY = "der"

out_option = click.option(
    "--out",
    type=click.Path(dir_okay=False, path_type=Path),
    help="Output file; must not exist yet. Default: standard output.",
)


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyWritten:
    """An exported key, certificate or request."""

    key: str
    """The key's URI."""
    format: str
    written_to: str
    """The file; empty if the result is in `text`."""
    bytes: int
    text: str | None = None
    """Public text that was not written to a file."""


def write_or_return(key: str, encoding: str, out: Path | None, data: bytes) -> KeyWritten:
    """Write public data to a file, or return it as text.

    Raises:
        UsageError: The data is binary and no file was given.
        Conflict, Denied: As in `new_file`.
    """
    if out is not None:
        return write_file(key, encoding, out, data)
    if encoding == _BINARY:
        raise UsageError(f"--format {encoding}", "binary output needs a file", "--out FILE")
    return KeyWritten(key=key, format=encoding, written_to="", bytes=len(data), text=data.decode())


def write_file(key: str, encoding: str, out: Path, data: bytes, *, secret: bool = False) -> KeyWritten:
    """Write data to a file.

    Raises:
        Conflict, Denied: As in `new_file`.
    """
    with new_file(out, secret=secret) as stream:
        stream.write(data)
    return KeyWritten(key=key, format=encoding, written_to=str(out), bytes=len(data))


def written_view(schema: str) -> View[KeyWritten]:
    """The output of these commands."""
    return View(schema=schema, document=KeyWritten, lines=_lines, names=lambda done: [done.written_to or done.key])


def _lines(done: KeyWritten, _: Page) -> Iterator[str]:
    if done.text is not None:
        yield from done.text.splitlines()
    else:
        yield f"{Mark.REPORTED.glyph} {done.written_to}: {done.bytes:,} bytes, {done.format} of {clipped(done.key)}"


@dataclass(frozen=True, slots=True, kw_only=True)
class DataMade:
    """The result of a key operation, written to a file."""

    key: str
    """As it was typed."""
    algorithm: str
    written_to: str
    bytes: int


def write_pieces(key: str, algorithm: str, out: Path, pieces: Iterable[bytes], *, secret: bool) -> DataMade:
    """Write the pieces to a file, which appears only when it is complete.

    Raises:
        Conflict, Denied: As in `new_file`.
    """
    count = 0
    with new_file(out, secret=secret) as stream:
        for piece in pieces:
            count += stream.write(piece)
    return DataMade(key=key, algorithm=algorithm, written_to=str(out), bytes=count)


def parse_hex(option: str, text: str) -> bytes:
    """Parse a hexadecimal option value.

    Raises:
        UsageError: The value is not hexadecimal.
    """
    try:
        return bytes.fromhex(text.lower().removeprefix("0x").replace(":", " "))
    except ValueError:
        raise UsageError(f"{option} {text}", "it is not hexadecimal", f"such as {option} 0a01") from None


def data_view(schema: str) -> View[DataMade]:
    """The output of these commands."""
    return View(schema=schema, document=DataMade, lines=_made_lines, names=lambda made: [made.written_to])


def _made_lines(made: DataMade, _: Page) -> Iterator[str]:
    yield f"{Mark.REPORTED.glyph} {made.written_to}: {made.bytes:,} bytes, {made.algorithm} with {made.key}"


def check_new_file(path: Path | None) -> None:
    """Refuse an output file before a key is used for it.

    Raises:
        Conflict: The file exists.
        Denied: Its folder is missing or cannot be written.
    """
    if path is None:
        return
    if path.exists():
        raise Conflict(str(path), "the file exists", "choose another name, or move it away")
    if not os.access(path.parent, os.W_OK):
        why = "its folder cannot be written" if path.parent.exists() else "its folder does not exist"
        raise Denied(str(path), why, f"ls -ld {shell_word(path.parent)}")


@contextmanager
def new_file(path: Path, *, secret: bool = False, replaces: bool = False) -> Iterator[BinaryIO]:
    """Write a file that appears, complete, only if the context ends without an error.

    Raises:
        Conflict: The file exists and may not be replaced.
        Denied: The file cannot be written.
        Unreachable: The disk is full, or failed.
    """
    check_new_file(None if replaces else path)
    hidden = path.with_name(f".hsmctl-{os.urandom(8).hex()}")
    try:
        with _temporary(hidden, 0o600 if secret else 0o644) as stream:
            yield stream
            stream.flush()
            os.fsync(stream.fileno())
            if not hidden.exists():
                # Only with src_dir_fd, which an absolute path does not use, Python follows the link to the file.
                os.link(_DESCRIPTORS / str(stream.fileno()), hidden, src_dir_fd=stream.fileno())
        check_new_file(None if replaces else path)
        hidden.rename(path)
    except (FileNotFoundError, NotADirectoryError, PermissionError) as error:
        raise Denied(str(path), error.strerror or str(error), f"ls -ld {shell_word(path.parent)}") from error
    except OSError as error:
        hint = f"check the free space: df -h {shell_word(path.parent)}"
        raise Unreachable(f"{path} cannot be written", error.strerror or str(error), hint) from error
    finally:
        with suppress(OSError):
            hidden.unlink()


def _temporary(path: Path, mode: int) -> BinaryIO:
    """A file without a name, of which a killed process leaves nothing; where the system has none, this path."""
    if hasattr(os, "O_TMPFILE") and _DESCRIPTORS.is_dir():
        with suppress(OSError):
            return os.fdopen(os.open(path.parent, os.O_TMPFILE | os.O_WRONLY, mode), "wb")
    return os.fdopen(os.open(path, os.O_CREAT | os.O_EXCL | os.O_WRONLY, mode), "wb")
