"""Writes files atomically, and creates files and folders that only their owner can read (0600 and 0700).

hsmctl's state, its configuration and its output files are written this way, so that neither a crash nor a concurrent
reader ever meets half a file.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path
from typing import BinaryIO

_DESCRIPTORS = Path("/proc/self/fd")


def is_present(path: Path) -> bool:
    """Return whether a file exists. Raises OSError if that cannot be told, where `Path.exists` returns False."""
    try:
        path.stat()
    except FileNotFoundError, NotADirectoryError:
        return False
    return True


def private_folder(path: Path) -> Path:
    """Create the folder and its missing parents with mode 0700, as XDG requires, and return it."""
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
    """Yield a stream whose content appears at the path only if the `with` block ends without an error.

    Raises FileExistsError if the file exists and `replaces` is false.

    Args:
        mode: The exact mode of the file. None means 0644 less the umask.
    """
    temporary_path = path.with_name(f".hsmctl-{os.urandom(8).hex()}")
    try:
        with _open_temporary(temporary_path, 0o644 if mode is None else 0o600) as stream:
            if mode is not None:
                os.fchmod(stream.fileno(), mode)
            yield stream
            stream.flush()
            os.fsync(stream.fileno())
            if not temporary_path.exists():
                # The absolute path ignores src_dir_fd, but without it Python would not follow the link in /proc.
                os.link(_DESCRIPTORS / str(stream.fileno()), temporary_path, src_dir_fd=stream.fileno())
        if replaces:
            temporary_path.replace(path)
        else:
            _link_without_replacing(temporary_path, path)
    finally:
        with suppress(OSError):
            temporary_path.unlink()
    with suppress(PermissionError):  # a folder that may be written but not read
        _sync_folder(path.parent)


def _open_temporary(path: Path, mode: int) -> BinaryIO:
    """Open an unnamed file in the folder of `path`, so that a killed process leaves nothing behind.

    If the system has no O_TMPFILE, the file is created at `path` instead.
    """
    if hasattr(os, "O_TMPFILE") and _DESCRIPTORS.is_dir():
        with suppress(OSError):
            return os.fdopen(os.open(path.parent, os.O_TMPFILE | os.O_WRONLY, mode), "wb")
    return os.fdopen(os.open(path, os.O_CREAT | os.O_EXCL | os.O_WRONLY, mode), "wb")


def _link_without_replacing(file: Path, path: Path) -> None:
    """Give the file the name `path`, and fail if that exists, even if another process has just created it."""
    try:
        os.link(file, path)
    except OSError:
        if os.path.lexists(path):
            raise
        file.rename(path)  # a file system without hard links


def set_aside(path: Path) -> Path:
    """Rename a damaged file to an unused name, so that it is neither read nor overwritten.

    Returns the new path.
    """
    names = (path.with_name(f"{path.name}.damaged{number or ''}") for number in count())
    return path.rename(next(name for name in names if not name.exists()))


def _sync_folder(folder: Path) -> None:
    """Write the folder entry to disk, so that the new name survives a power failure."""
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
