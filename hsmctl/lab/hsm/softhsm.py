"""Creates and changes SoftHSM 2's tokens and objects directly in their folders, without PKCS#11.

The lab uses this to build its emulated HSMs, to replicate keys and to inject faults. A `token` parameter is the folder
of a token, and `name` is the name of an object file in it. The token's file `generation` is its lock and its change
counter: a process rereads the folder after the counter has increased.

Like those of SoftHSM, the files are not fsynced: a killed process loses nothing that was written. `cryptography` is
imported on first use.
"""

import fcntl
import hashlib
import os
import secrets
import stat
import struct
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from io import FileIO
from pathlib import Path

from hsmctl.base.errors import Conflict
from hsmctl.base.softhsm import explain_missing_softhsm, find_softhsm
from hsmctl.lab.hsm.object_file import (
    FLAGS,
    LABEL,
    SERIAL,
    SO_BLOB,
    USER_BLOB,
    Attribute,
    AttributeEncoding,
    IncompleteObject,
    StoredObject,
    parse_complete,
    serialize,
)

TOKEN_OBJECT = "token.object"  # noqa: S105 - a file's name
TOKEN_KEY_BYTES = 32

# CK_TOKEN_INFO: CKF_RNG, _LOGIN_REQUIRED, _USER_PIN_INITIALIZED, _RESTORE_KEY_NOT_NEEDED, _TOKEN_INITIALIZED.
_TOKEN_FLAGS = 0x1 | 0x4 | 0x8 | 0x20 | 0x400
_PBE_ROUNDS = 1500
_BUSY_SECONDS = 0.5


def module_path() -> Path:
    """The path of SoftHSM's PKCS#11 library, from HSMCTL_SOFTHSM or the usual folders."""
    path = find_softhsm(os.environ)
    if path is None:
        raise Conflict("SoftHSM not found", *explain_missing_softhsm(os.environ))
    return path


def token_object(*, label: str, serial: str, token_key: bytes, pin: str) -> bytes:
    """The `token.object` of an initialized token with this user PIN; the SO PIN is random and not stored.

    `serial` is 16 hexadecimal digits; the slot id is the low 31 bits of the last eight (SlotManager.cpp).
    """
    attributes = {
        LABEL: Attribute(AttributeEncoding.BYTES, label.encode().ljust(32)),
        SERIAL: Attribute(AttributeEncoding.BYTES, serial.encode().ljust(16)),
        FLAGS: Attribute(AttributeEncoding.ULONG, struct.pack(">Q", _TOKEN_FLAGS)),
        SO_BLOB: Attribute(AttributeEncoding.BYTES, _encrypt_token_key(token_key, secrets.token_hex(16))),
        USER_BLOB: Attribute(AttributeEncoding.BYTES, _encrypt_token_key(token_key, pin)),
    }
    return serialize(StoredObject(1, attributes))


def make_token(folder: Path, data: bytes) -> None:
    """Create the folder of an empty token from its `token.object`."""
    folder.mkdir(mode=0o700)
    write_file(folder / "token.lock", b"")
    write_file(folder / "generation", struct.pack(">Q", 1))
    write_file(folder / TOKEN_OBJECT, data)


def file_names(token: Path) -> list[str]:
    """The names of all files of a token."""
    return os.listdir(token)  # noqa: PTH208 - a Path for each of thousands of files is slow


def object_files(folder: Path) -> Iterator[str]:
    """The names of all object files of a token, including incomplete ones, without `token.object`."""
    return (name for name in file_names(folder) if name.endswith(".object") and name != TOKEN_OBJECT)


def change_times(token: Path) -> Iterator[tuple[str, int]]:
    """Yield the name and modification time, in nanoseconds, of each object file of a token."""
    for name in object_files(token):
        try:
            yield name, os.stat(f"{token}/{name}").st_mtime_ns  # noqa: PTH116 - as in file_names
        except FileNotFoundError:
            continue


def read_file(token: Path, name: str) -> bytes:
    """Read a file of a token. This avoids pathlib, whose overhead exceeds the time to read such a file."""
    with FileIO(f"{token}/{name}") as stream:
        return stream.readall()


def read_object(token: Path, name: str) -> StoredObject:
    """Read an object of a token.

    Raises:
        FileNotFoundError: the object does not exist.
        IncompleteObject: it is incomplete.
    """
    return parse_complete(read_file(token, name))


def write_object(token: Path, name: str, stored: StoredObject) -> None:
    """Write an object to a token, replacing one with this name; a process that has the token open sees it at once.

    Raises:
        TimeoutError: the token is locked.
    """
    with lock_token(token) as counter:
        path = token / name
        if path.exists():
            # A process that has read the old object reloads it only if the write count is higher.
            stored = StoredObject(max(stored.generation, _generation(path)) + 1, stored.attributes)
        lock = lock_file(token, name)
        temporary = token / f".{name}.new"
        lock.touch(mode=0o600)
        write_file(temporary, serialize(stored))
        _set_owner(token, lock, temporary)
        temporary.replace(path)
        increase_counter(counter)


def copy_object(source: Path, target: Path, name: str) -> None:
    """Copy an object between two tokens with the same token key, unless the target already has it.

    Raises:
        FileNotFoundError: the object does not exist in the source.
        IncompleteObject: it is incomplete.
        TimeoutError: the target is locked.
    """
    stored = read_object(source, name)
    if has_object(target, name, stored):
        notify_processes(target)  # an earlier copy may have been interrupted before it increased the counter
    else:
        write_object(target, name, stored)


def remove_object(token: Path, name: str) -> None:
    """Delete an object of a token, if it exists; a process that has the token open sees it at once.

    Raises:
        TimeoutError: the token is locked.
    """
    with lock_token(token) as counter:
        (token / name).unlink(missing_ok=True)
        lock_file(token, name).unlink(missing_ok=True)
        increase_counter(counter)


def remove_shared_copies(token: Path, name: str) -> None:
    """Delete the copies of a token's object that the other users of its HSM have.

    Raises:
        TimeoutError: a token is locked.
    """
    for other in token.parent.iterdir():
        if other != token and (other / name).exists():
            remove_object(other, name)


def has_object(token: Path, name: str, stored: StoredObject) -> bool:
    """Whether a token has an object with this name and the same attributes."""
    try:
        return read_object(token, name).attributes == stored.attributes
    except FileNotFoundError, IncompleteObject:
        return False


def notify_processes(token: Path) -> None:
    """Make processes that have the token open read its folder again (Generation.cpp).

    Raises:
        TimeoutError: the token is locked, possibly by a frozen process.
    """
    with lock_token(token) as counter:
        increase_counter(counter)


def _encrypt_token_key(token_key: bytes, pin: str) -> bytes:
    """Encrypt the token key with a PIN: salt, IV, AES-256-CBC of "RJR" and the key (SecureDataManager, RFC4880.cpp)."""
    from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
    from cryptography.hazmat.primitives.padding import PKCS7

    salt = secrets.token_bytes(8)
    iv = secrets.token_bytes(16)
    key = hashlib.sha256(salt + pin.encode()).digest()
    for _ in range(_PBE_ROUNDS + salt[-1] - 1):
        key = hashlib.sha256(key).digest()
    padder = PKCS7(128).padder()
    plaintext = padder.update(b"RJR" + token_key) + padder.finalize()
    encryptor = Cipher(algorithms.AES(key), modes.CBC(iv)).encryptor()
    return salt + iv + encryptor.update(plaintext) + encryptor.finalize()


def lock_file(token: Path, name: str) -> Path:
    """The lock file of an object; SoftHSM cannot delete an object without it."""
    return (token / name).with_suffix(".lock")


def write_file(path: Path | str, data: bytes) -> None:
    """Write a file of a token, readable only by its owner."""
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
    try:
        while data:
            data = data[os.write(descriptor, data) :]
    finally:
        os.close(descriptor)


def _set_owner(token: Path, *new_files: Path) -> None:
    """Give new files the owner, group and mode of the token, which can belong to the user of another program."""
    with suppress(FileNotFoundError):
        token_stat = (token / TOKEN_OBJECT).stat()
        for path in new_files:
            file_stat = path.stat()
            if (file_stat.st_uid, file_stat.st_gid) != (token_stat.st_uid, token_stat.st_gid):
                with suppress(PermissionError):  # only root can give files away
                    os.chown(path, token_stat.st_uid, token_stat.st_gid)
            if file_stat.st_mode != token_stat.st_mode:
                path.chmod(stat.S_IMODE(token_stat.st_mode))


def _generation(path: Path) -> int:
    """The write count of an object file; 0 if it is incomplete."""
    with path.open("rb") as stream:
        data = stream.read(8)
    if len(data) == 8:
        return int.from_bytes(data)
    return 0


@contextmanager
def lock_token(token: Path) -> Iterator[FileIO]:
    """Lock a token as SoftHSM does, and yield the open file of its change counter.

    Raises TimeoutError if the token stays locked, possibly by a frozen process.
    """
    descriptor = os.open(token / "generation", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    with FileIO(descriptor, "r+") as counter:
        _lock(descriptor, token)
        yield counter


def increase_counter(counter: FileIO) -> None:
    """Increase a change counter."""
    counter.seek(0)
    generation = int.from_bytes(counter.read(8)) + 1
    counter.seek(0)
    counter.write(struct.pack(">Q", generation))


def _lock(descriptor: int, token: Path) -> None:
    deadline = time.monotonic() + _BUSY_SECONDS
    while True:
        try:
            fcntl.lockf(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            if time.monotonic() > deadline:
                raise TimeoutError(f"{token.name} is locked") from None
            time.sleep(0.002)
        else:
            return


def is_complete(folder: Path, name: str) -> bool:
    """Whether a file is a complete token or object."""
    try:
        read_object(folder, name)
    except FileNotFoundError, IncompleteObject:
        return False
    return True
