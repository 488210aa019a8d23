"""Copies the SoftHSM token folders of an emulated HSM, for clones and backups.

Copies have no lock files, which a backup does not need. SoftHSM cannot delete an object without its lock file, so
`add_lock_files` adds them before a copy is used.
"""

import os
from contextlib import suppress
from pathlib import Path

from hsmctl.lab.hsm.softhsm import TOKEN_OBJECT, file_names, object_files, read_file, write_file


def copy_tokens(source: Path, target: Path, earlier: Path | None = None) -> None:
    """Copy a folder of tokens to a new one, without lock files.

    Args:
        earlier: The tokens folder of an earlier backup. Files that are equal there become hard links to it, and must
            not be overwritten.
    """
    target.mkdir(mode=0o700, parents=True)
    for token in filter(Path.is_dir, source.iterdir()):
        (copy := target / token.name).mkdir(mode=0o700)
        earlier_token = earlier and earlier / token.name
        for name in ("generation", TOKEN_OBJECT, *object_files(token)):
            data = read_file(token, name)
            if not (earlier_token and _link_if_equal(earlier_token, copy, name, data)):
                write_file(f"{copy}/{name}", data)


def _link_if_equal(earlier_token: Path, copy: Path, name: str, data: bytes) -> bool:
    """Hard-link the earlier backup's file into the copy if it holds `data`; return whether that worked."""
    with suppress(OSError):  # the backup lacks the file, or hard links are not supported
        if read_file(earlier_token, name) == data:
            os.link(f"{earlier_token}/{name}", f"{copy}/{name}")
            return True
    return False


def add_lock_files(token: Path) -> None:
    """Create the missing lock files of a token and its objects."""
    names = set(file_names(token))
    for name in {f"{name.removesuffix('.object')}.lock" for name in names if name.endswith(".object")} - names:
        write_file(f"{token}/{name}", b"")
