"""Copies of whole tokens, for clones and backups."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

from hsmctl.lab.hsm.softhsm import TOKEN_OBJECT, file_names, object_files, read_file, write_file


def copy_tokens(source: Path, target: Path, earlier: Path | None = None) -> None:
    """Copy a folder of tokens to a new one, without lock files: a backup needs none. See `add_lock_files`.

    Files that an `earlier` backup has too become hard links to those, and must not be overwritten.
    """
    target.mkdir(mode=0o700, parents=True)
    for token in filter(Path.is_dir, source.iterdir()):
        (copy := target / token.name).mkdir(mode=0o700)
        known = earlier and earlier / token.name
        for name in ("generation", TOKEN_OBJECT, *object_files(token)):
            data = read_file(token, name)
            if not (known and _link_if_equal(known, copy, name, data)):
                write_file(f"{copy}/{name}", data)


def _link_if_equal(known: Path, copy: Path, name: str, data: bytes) -> bool:
    with suppress(OSError):  # it has no such file, or the file system no links
        if read_file(known, name) == data:
            os.link(f"{known}/{name}", f"{copy}/{name}")
            return True
    return False


def add_lock_files(token: Path) -> None:
    """Create the missing lock files of a token and its objects."""
    names = set(file_names(token))
    for name in {f"{name.removesuffix('.object')}.lock" for name in names if name.endswith(".object")} - names:
        write_file(f"{token}/{name}", b"")
