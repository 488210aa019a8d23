"""Writes the output files of key commands, and defines the result that those commands then show.

`KeyWritten` describes an exported key, certificate or request, which may also go to standard output. `DataMade`
describes a file of encrypted data, decrypted data or a derived secret. No file is overwritten, and files with secrets
are readable only by their owner.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

import click

from hsmctl.base.errors import UsageError
from hsmctl.base.marks import Mark
from hsmctl.base.output_files import NEW_FILE, NEW_SECRET, output_stream, write_output
from hsmctl.base.text_format import clip_long_words, list_names
from hsmctl.cli.parameters import OutputPath
from hsmctl.cli.view import Page, View
from hsmctl.token.rules.key_name import name_in_result

_BINARY_ENCODING = "der"

NEW_PATH = OutputPath(NEW_FILE, dir_okay=False)
"""The type of an option for an output file."""
SECRET_PATH = OutputPath(NEW_SECRET, dir_okay=False)

out_option = click.option(
    "--out",
    type=NEW_PATH,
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
    other_keys: tuple[str, ...] = ()
    """The keys that were exported with the first, as they were typed."""


def write_or_return(key: str, encoding: str, out: Path | None, data: bytes) -> KeyWritten:
    """Write public data to a file, or return it as text.

    Raises:
        UsageError: The data is binary and no file was given.
        Conflict, Denied: As in `output_stream`.
    """
    if out is not None:
        return write_file(key, encoding, out, data)
    if encoding == _BINARY_ENCODING:
        raise UsageError(f"--format {encoding}", "binary output needs a file", "--out FILE")
    return KeyWritten(key=key, format=encoding, written_to="", bytes=len(data), text=data.decode())


def write_file(key: str, encoding: str, out: Path, data: bytes, *, secret: bool = False) -> KeyWritten:
    """Write data to a file.

    Raises:
        Conflict, Denied: As in `output_stream`.
    """
    policy = NEW_SECRET if secret else NEW_FILE
    write_output(out, policy, data)
    return KeyWritten(key=key, format=encoding, written_to=str(out), bytes=len(data))


def written_view(schema: str) -> View[KeyWritten]:
    """Return the view that prints a `KeyWritten`; `schema` names its JSON schema."""
    return View(schema=schema, document=KeyWritten, lines=_written_lines, names=_written_names)


def _written_names(written: KeyWritten) -> list[str]:
    return [written.written_to or written.key]


def _written_lines(written: KeyWritten, _: Page) -> Iterator[str]:
    if written.text is not None:
        yield from written.text.splitlines()
    else:
        content = f"{written.format} of {clip_long_words(name_in_result(written.key))}"
        if written.other_keys:
            content += f" and {list_names(written.other_keys)}"
        yield f"{Mark.REPORTED.glyph} {written.written_to}: {written.bytes:,} bytes, {content}"


@dataclass(frozen=True, slots=True, kw_only=True)
class DataMade:
    """The result of a key operation, written to a file."""

    key: str
    """The name of the key, as the operator typed it."""
    algorithm: str
    written_to: str
    bytes: int


def write_pieces(key: str, algorithm: str, out: Path, pieces: Iterable[bytes], *, secret: bool) -> DataMade:
    """Write the pieces to a file, which appears only when it is complete.

    Raises:
        Conflict, Denied: As in `output_stream`.
    """
    count = 0
    policy = NEW_SECRET if secret else NEW_FILE
    with output_stream(out, policy) as stream:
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
    """Return the view that prints a `DataMade`; `schema` names its JSON schema."""
    return View(schema=schema, document=DataMade, lines=_data_file_lines, names=lambda written: [written.written_to])


def _data_file_lines(written: DataMade, _: Page) -> Iterator[str]:
    yield f"{Mark.REPORTED.glyph} {written.written_to}: {written.bytes:,} bytes, {written.algorithm} with {written.key}"
