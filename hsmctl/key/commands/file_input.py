"""Reads the input files of key commands, or standard input for `-`, within the command's time limit.

`read_all` is for small files such as keys and certificates, and has a size limit. `read_parts` streams data of any size
that is to be signed, encrypted or decrypted, in chunks of `PIECE` bytes (1 MiB).
"""

import io
import os
import select
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

from hsmctl.base.errors import Conflict, Unreachable, UsageError
from hsmctl.base.pem import pem_blocks
from hsmctl.base.time_limit import LONG_SILENCE_SECONDS, current_limit, deadline_for_answer, more_time
from hsmctl.key.io.file_formats import file_parts
from hsmctl.token.rules.algorithms import PIECE, read_at_most

_KEY_FILE_LIMIT = 256 * 1024
"""Maximum bytes of a file with keys, certificates, a request or a signature."""


def read_all(path: str, what: str, seconds: float, *, is_x509: bool = False) -> bytes:
    """Read a whole file, or standard input for `-`.

    Raises UsageError if the content is longer than the limit, or damaged.

    Raises Conflict if the file cannot be read.

    Raises Unreachable if it has not ended after `seconds`.

    Args:
        what: The kind of content, such as "certificate", for error messages.
        is_x509: Whether it is a certificate or request, whose format is then checked.
    """
    data = read_at_most(read_parts(path, seconds), _KEY_FILE_LIMIT)
    if len(data) > _KEY_FILE_LIMIT:
        raise UsageError(
            f"{what} {path}", f"it is longer than {_KEY_FILE_LIMIT:,} bytes", "check that it is the right file"
        )
    if path != "-":
        _check_not_damaged(data, path, what, is_x509=is_x509)
    return data


def _check_not_damaged(data: bytes, path: str, what: str, *, is_x509: bool) -> None:
    """Raise UsageError for damaged PEM or DER here, because the later parsers cannot name the file.

    `pem_blocks` is called only for its error about an incomplete or damaged block. JSON is exempt, although a string in
    it may contain PEM.
    """
    if b"-----BEGIN " in data and not data.lstrip().startswith((b"{", b"[")):
        pem_blocks(data, path)
    if is_x509 and not (data and file_parts(data)):
        why = "the file is not PEM or complete DER" if data else "the file is empty"
        raise UsageError(f"cannot read the {what} {path}", why, "check that it is the right file, and copy it again")


def read_parts(path: str, seconds: float) -> Iterator[bytes]:
    """Read a file, or standard input for `-`, in parts.

    Raises Conflict if the file cannot be read, and Unreachable if it has not ended after `seconds`.
    """
    deadline = time.monotonic() + seconds
    try:
        with _open_input(path) as stream:
            while part := _next_part(stream, deadline):
                yield part
                if len(part) < PIECE:  # on a terminal, another read would wait for a second Ctrl-D
                    return
    except TimeoutError:
        source = "standard input" if path == "-" else path
        raise Unreachable(f"cannot read all of {source}", "timed out", more_time()) from None
    except OSError as error:
        raise Conflict(path, error.strerror or str(error), "choose a readable file, or - for standard input") from error


def streaming_time_limit(path: str, seconds: float) -> float:
    """Return the time limit for streaming a file: `seconds`, plus one second for each MiB.

    Nothing is added if the operator has set the limit with --timeout, which is then in `current_limit().typed`.
    """
    with suppress(OSError):
        if current_limit().typed is None:
            status = os.fstat(0) if path == "-" else Path(path).stat()
            return seconds + status.st_size // PIECE
    return seconds


def _next_part(stream: BinaryIO, deadline: float) -> bytes:
    """Read `PIECE` bytes, or fewer at the end of the input.

    Raises TimeoutError at the monotonic `deadline`, or earlier if no data arrives for `LONG_SILENCE_SECONDS`.
    """
    try:
        descriptor = stream.fileno()
    except io.UnsupportedOperation:  # data in memory
        return stream.read(PIECE)
    part = bytearray()
    while len(part) < PIECE:
        seconds_left = deadline_for_answer(deadline, LONG_SILENCE_SECONDS) - time.monotonic()
        if seconds_left <= 0 or not select.select([descriptor], [], [], seconds_left)[0]:
            raise TimeoutError
        more = os.read(descriptor, PIECE - len(part))
        if not more:
            break
        part += more
    return bytes(part)


@contextmanager
def _open_input(path: str) -> Iterator[BinaryIO]:
    if path == "-":
        yield sys.stdin.buffer
        return
    # Without O_NONBLOCK, opening a named pipe waits for its writer without a limit.
    with os.fdopen(os.open(path, os.O_RDONLY | os.O_NONBLOCK), "rb") as stream:
        yield stream
