"""Private files and folders: modes 0600 and 0700, and atomic writes."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path
from typing import BinaryIO

_DESCRIPTORS = Path("/proc/self/fd")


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
def atomic_writer(path: Path, mode: int | None, *, replaces: bool = True) -> Iterator[BinaryIO]:
    """A stream whose content appears at the path, complete, if the context ends without an error.

    The mode is exact; None is 0644 less the umask.

    Raises:
        FileExistsError: the file exists, and `replaces` is false.
    """
    hidden = path.with_name(f".hsmctl-{os.urandom(8).hex()}")
    try:
        with _temporary(hidden, 0o644 if mode is None else 0o600) as stream:
            if mode is not None:
                os.fchmod(stream.fileno(), mode)
            yield stream
            stream.flush()
            os.fsync(stream.fileno())
            if not hidden.exists():
                # Only with src_dir_fd, which an absolute path does not use, Python follows the link to the file.
                os.link(_DESCRIPTORS / str(stream.fileno()), hidden, src_dir_fd=stream.fileno())
        if replaces:
            hidden.replace(path)
        else:
            _name_new(hidden, path)
    finally:
        with suppress(OSError):
            hidden.unlink()
    with suppress(PermissionError):  # a folder that may be written but not read
        _sync_folder(path.parent)


def _temporary(path: Path, mode: int) -> BinaryIO:
    """A file without a name, of which a killed process leaves nothing; where the system has none, this path."""
    if hasattr(os, "O_TMPFILE") and _DESCRIPTORS.is_dir():
        with suppress(OSError):
            return os.fdopen(os.open(path.parent, os.O_TMPFILE | os.O_WRONLY, mode), "wb")
    return os.fdopen(os.open(path, os.O_CREAT | os.O_EXCL | os.O_WRONLY, mode), "wb")


def _name_new(file: Path, path: Path) -> None:
    """Give the file a name that no other has, even if another process takes that name at this moment."""
    try:
        os.link(file, path)
    except OSError:
        if os.path.lexists(path):
            raise
        file.rename(path)  # a file system without hard links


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
