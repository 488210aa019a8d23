"""Repairs the SoftHSM token folders of an emulated HSM after its process was killed.

`Node.start` runs this before it loads SoftHSM, and logs the returned lines. No object is deleted: incomplete ones are
moved to a quarantine folder. A token's change counter is its file `generation`, which SoftHSM locks and increases for
each write.
"""

import shutil
from collections.abc import Iterable, Iterator
from io import FileIO
from pathlib import Path

from hsmctl.lab.hsm.key_value import find_orphaned_public_keys
from hsmctl.lab.hsm.softhsm import (
    TOKEN_OBJECT,
    file_names,
    increase_counter,
    is_complete,
    lock_file,
    lock_token,
    object_files,
    read_object,
)
from hsmctl.lab.hsm.token_copy import add_lock_files


def repair_tokens(tokens: Path, backups: Path, quarantine: Path) -> tuple[str, ...]:
    """Repair a folder of tokens that no process uses; returns a log line for each repair.

    `backups` has a copy of each token's `token.object`, whose contents never change: C_Login rewrites the file in
    place, so a process killed at that moment destroys it. Each token is locked during its repair, because replication
    may write to it.

    Raises:
        TimeoutError: a token is locked.
    """
    log_lines: list[str] = []
    for token in sorted(path for path in tokens.iterdir() if path.is_dir()):
        with lock_token(token) as counter:
            log_lines += _repair_counter(token, counter)
            log_lines += _repair_token(token, backups / f"{token.name}.object")
            log_lines += _quarantine_incomplete(token, quarantine / token.name)
            log_lines += _delete_leftovers(token)
            add_lock_files(token)
    return tuple(log_lines)


def quarantine_incomplete_pairs(token: Path, names: Iterable[str], token_key: bytes, quarantine: Path) -> Iterator[str]:
    """Move public keys without their private keys to quarantine, after an interrupted call; yields log lines.

    Args:
        token: The folder of one token.
        names: The object files in it to examine.
        token_key: The key with which SoftHSM encrypts the attributes of private objects.
    """
    objects = {name: read_object(token, name) for name in names}
    for name in find_orphaned_public_keys(objects, token_key):
        _quarantine(token, name, quarantine)
        yield f"{token.name}: {name} is a public key without its private key; moved to quarantine"


def _repair_counter(token: Path, counter: FileIO) -> Iterator[str]:
    """Restore a damaged change counter.

    This uses the descriptor that holds the lock, because closing a second descriptor of the file would release the
    lock.
    """
    # An intact counter has exactly 8 bytes; asking for 9 also detects a longer file.
    if len(counter.read(9)) != 8:
        counter.truncate(0)
        increase_counter(counter)
        yield f"{token.name}: damaged change counter restored"


def _repair_token(token: Path, backup: Path) -> Iterator[str]:
    """Restore a damaged `token.object`."""
    if is_complete(token, TOKEN_OBJECT):
        return
    if is_complete(backup.parent, backup.name):
        shutil.copyfile(backup, token / TOKEN_OBJECT)
        yield f"{token.name}: {TOKEN_OBJECT} restored from its backup"
    else:
        yield f"{token.name}: {TOKEN_OBJECT} is damaged and has no backup"


def _quarantine_incomplete(token: Path, quarantine: Path) -> Iterator[str]:
    for name in sorted(object_files(token)):
        if not is_complete(token, name):
            _quarantine(token, name, quarantine)
            yield f"{token.name}: {name} is incomplete; moved to quarantine"


def _delete_leftovers(token: Path) -> Iterator[str]:
    """Delete lock files without an object, and incomplete temporary files."""
    names = set(file_names(token))
    for name in sorted(names):
        stem, _, suffix = name.rpartition(".")
        if suffix == "new" or (suffix == "lock" and f"{stem}.object" not in names):
            (token / name).unlink()
            yield f"{token.name}: {name} deleted"


def _quarantine(token: Path, name: str, quarantine: Path) -> None:
    """Move an object to quarantine."""
    quarantine.mkdir(mode=0o700, parents=True, exist_ok=True)
    (token / name).replace(quarantine / name)
    lock_file(token, name).unlink(missing_ok=True)
