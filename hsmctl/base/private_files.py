"""Private files and folders: modes 0600 and 0700, and atomic writes."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count
from pathlib import Path
from typing import BinaryIO


def private_folder(path: Path) -> Path:
    """The folder, created with its missing parents, all with mode 0700 as the XDG specification requires."""
    if not path.is_dir():
        private_folder(path.parent)
        path.mkdir(mode=0o700, exist_ok=True)
    return path


def write_private(path: Path, data: bytes) -> None:
    """Write a private file atomically: a reader sees either the old or the new content."""
    private_folder(path.parent)
    write_atomically(path, data, 0o600)


def write_atomically(path: Path, data: bytes, mode: int) -> None:
    """Write a file atomically with this mode, in an existing folder."""
    with atomic_writer(path, mode) as stream:
        stream.write(data)


@contextmanager
def atomic_writer(path: Path, mode: int) -> Iterator[BinaryIO]:
    """A stream whose content appears at the path, complete and with this mode, if the context ends without an error."""
    descriptor, temporary = tempfile.mkstemp(dir=path.parent, prefix=f".{path.name}.")
    try:
        with os.fdopen(descriptor, "wb") as stream:
            os.fchmod(stream.fileno(), mode)
            yield stream
            stream.flush()
            os.fsync(stream.fileno())
        Path(temporary).replace(path)
    except BaseException:
        Path(temporary).unlink(missing_ok=True)
        raise
    _sync_folder(path.parent)


def set_aside(path: Path) -> Path:
    """Rename a damaged file to a name that no file has, so that it is neither used nor overwritten; returns that."""
    names = (path.with_name(f"{path.name}.damaged{number or ''}") for number in count())
    return path.rename(next(name for name in names if not name.exists()))


def _sync_folder(folder: Path) -> None:
    """Write the folder entry to disk, so that the new name survives a power failure."""
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
