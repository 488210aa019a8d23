"""Stores an HSM user's password in a private file or in an encrypted keyring.

`PasswordStorage` is the interface of all stores; `AwsPassword` implements it for Secrets Manager and SSM. The service
`Passwords` opens a store from its *place*, a text such as `file:/media/a/admin`.

A first password is saved with `check_free` and `put`, which never overwrite. In a rotation, the next password waits in
the store `pending()`, here `/media/a/admin.pending`. Once it is set on the HSMs, `replace` makes it the current one and
the pending store is discarded. Before that, `keep(suffix)` can back up the old password, and `copy(suffix)` returns the
store of that backup.
"""

import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Protocol

from hsmctl.base.errors import Conflict, Denied, UsageError, file_errors
from hsmctl.base.output_files import NEW_SECRET, check_outputs, write_output
from hsmctl.base.private_files import is_present, write_atomically
from hsmctl.base.secret import PENDING_SUFFIX, Secret, Source, SourceKind, keyring_password, read_secret
from hsmctl.change.rules.uses import absolute


class PasswordStorage(Protocol):
    """A place that stores a new password, such as a file, a keyring or a secret in AWS."""

    @property
    def says(self) -> str:
        """A description of the store for messages, such as `file /media/a/admin.txt`."""
        ...

    @property
    def word(self) -> str:
        """The normalized place, such as `file:/media/a/admin.txt`, which plans record and compare."""
        ...

    def check_free(self) -> None:
        """Raise Conflict if the place already holds something."""
        ...

    def put(self, secret: Secret) -> None:
        """Store the secret durably.

        Raises:
            Conflict: the place already holds something; it is never overwritten.
            Denied: the place is not private or not writable.
        """
        ...

    def read(self) -> Secret | None:
        """Return the stored secret with its `source`, by which a team knows its refusal; None if the place is empty."""
        ...

    def pending(self) -> PasswordStorage:
        """Return the store that holds the user's next password until it is set on the HSMs."""
        ...

    def replace(self, secret: Secret) -> None:
        """Store the secret instead of what is there, in the same format and with the same protection."""
        ...

    def check_replaceable(self) -> tuple[str, ...]:
        """Raise an error if `replace` would weaken the protection; return warnings about what it cannot reach."""
        ...

    def discard(self) -> None:
        """Delete the stored password, if there is one. It is meant for the store that `pending` returns."""
        ...

    def copy(self, suffix: str) -> PasswordStorage:
        """Return the store in which `keep` puts its copy for this suffix. Nothing is copied."""
        ...

    def version_suffix(self) -> str:
        """Return the suffix with which `copy` reads the present password after `replace`; empty if there is none.

        Only a store that keeps old versions has one, such as `:3` for an SSM parameter. A rotation uses that version if
        it is not allowed to make a backup.
        """
        ...

    def keep(self, suffix: str) -> None:
        """Back up the password in the store `copy(suffix)`, where `replace` does not touch it."""
        ...


def password_storage(word: str) -> PasswordStorage:
    """Return the store for a place such as `file:/media/a/admin` or `keyring:SERVICE/USER`.

    Raises UsageError if the text has neither form.
    """
    kind, _, location = word.partition(":")
    if kind == "file" and location:
        path = Path(absolute(location))
        return PasswordFile(Path(os.path.realpath(path.parent), path.name))
    service, _, user = location.partition("/")
    if kind == "keyring" and service and user:
        return PasswordKeyring(service, user)
    raise UsageError(
        f"cannot save a password in {word}",
        "it is not a file, keyring entry, Secrets Manager secret or SSM parameter",
        "file:/media/a/admin, keyring:SERVICE/USER, secretsmanager:NAME or ssm:NAME",
    )


class PasswordFile:
    """A file with mode 0600. An existing empty file counts as holding no password."""

    def __init__(self, path: Path) -> None:
        self._path = path

    @property
    def says(self) -> str:
        """A description of the file for messages."""
        return f"file {self._path}"

    @property
    def word(self) -> str:
        """The place `file:PATH`, with an absolute path."""
        return f"file:{self._path}"

    def check_free(self) -> None:
        """Raise Conflict if the file exists and is not empty.

        `check_outputs` tests that without writing. It also raises Denied if the folder is missing or not writable,
        which is ignored here, because the folder need not exist yet.
        """
        if not self._is_empty():
            with suppress(Denied):
                check_outputs((self._path, NEW_SECRET))

    def put(self, secret: Secret) -> None:
        """Store the secret durably in a new file.

        An empty file is deleted first, because `write_output` never overwrites.

        Raises Conflict if the file exists and is not empty.

        Raises Denied if the file cannot be created.
        """
        if self._is_empty():
            with file_errors(self._path, "written"):
                self._path.unlink()
        write_output(self._path, NEW_SECRET, secret.reveal().encode() + b"\n")

    def read(self) -> Secret | None:
        """Return the stored secret; None if the file is missing or empty."""
        with file_errors(self._path, "read"):
            if not is_present(self._path) or self._is_empty():
                return None
        source = Source(SourceKind.FILE, (str(self._path),))
        password = read_secret(source, _refuse_prompt)
        password.source = source
        return password

    def pending(self) -> PasswordFile:
        """Return the file beside this one that holds the next password."""
        return self.copy(PENDING_SUFFIX)

    def replace(self, secret: Secret) -> None:
        """Replace the file atomically. A symbolic link stays, because others may read the file that it names."""
        path = self._path
        if not path.name.endswith(PENDING_SUFFIX):  # hsmctl made no link of that name
            path = Path(os.path.realpath(path))
        with file_errors(path, "written"):
            write_atomically(path, secret.reveal().encode() + b"\n", 0o600)

    def check_replaceable(self) -> tuple[str, ...]:
        """Warn of hard links, which an atomic replacement cannot reach."""
        with file_errors(self._path, "read"):
            if is_present(self._path) and self._path.stat().st_nlink > 1:
                return (f"{self.says} has hard links, which will keep the old password",)
        return ()

    def discard(self) -> None:
        """Delete the file."""
        with file_errors(self._path, "written"):
            self._path.unlink(missing_ok=True)

    def copy(self, suffix: str) -> PasswordFile:
        """Return the file whose name is this one's with a suffix. Nothing is copied."""
        return PasswordFile(Path(f"{self._path}{suffix}"))

    def version_suffix(self) -> str:
        """Return an empty text, because a file has no versions."""
        return ""

    def keep(self, suffix: str) -> None:
        """Copy the password to a new file."""
        if password := self.read():
            self.copy(suffix).put(password)

    def _is_empty(self) -> bool:
        """Return whether the path is an existing regular file of size zero."""
        with suppress(OSError):
            status = self._path.lstat()
            return stat.S_ISREG(status.st_mode) and not status.st_size
        return False


class PasswordKeyring:
    """An entry in the desktop's keyring, which must be encrypted."""

    def __init__(self, service: str, user: str) -> None:
        self._service = service
        self._user = user

    @property
    def says(self) -> str:
        """A description of the entry for messages."""
        return f"keyring {self._service}/{self._user}"

    @property
    def word(self) -> str:
        """The place `keyring:SERVICE/USER`."""
        return f"keyring:{self._service}/{self._user}"

    def check_free(self) -> None:
        """Refuse an entry that exists."""
        if self.read() is not None:
            raise Conflict(
                self.says, "it already exists, and hsmctl does not overwrite passwords", "choose another entry"
            )

    def put(self, secret: Secret) -> None:
        """Store the secret.

        Raises:
            Conflict: the entry exists.
            Denied: the keyring is not encrypted, or refuses.
        """
        self.check_free()
        self.replace(secret)

    def pending(self) -> PasswordKeyring:
        """Return the entry that holds the next password."""
        return self.copy(PENDING_SUFFIX)

    def replace(self, secret: Secret) -> None:
        """Overwrite the entry."""
        import keyring

        with self._translate_errors():
            keyring.set_password(self._service, self._user, secret.reveal())

    def check_replaceable(self) -> tuple[str, ...]:
        """Return no warnings, because a replaced entry stays in its keyring."""
        return ()

    def discard(self) -> None:
        """Delete the entry."""
        import keyring

        if self.read() is not None:
            with self._translate_errors():
                keyring.delete_password(self._service, self._user)

    def copy(self, suffix: str) -> PasswordKeyring:
        """Return the entry whose user name is this one's with a suffix. Nothing is copied."""
        return PasswordKeyring(self._service, self._user + suffix)

    def version_suffix(self) -> str:
        """Return an empty text, because an entry has no versions."""
        return ""

    def keep(self, suffix: str) -> None:
        """Copy the password to a new entry."""
        if password := self.read():
            self.copy(suffix).put(password)

    @contextmanager
    def _translate_errors(self) -> Iterator[None]:
        """Convert an error of the keyring into Denied, with the advice to unlock it."""
        from keyring.errors import KeyringError

        try:
            yield
        except KeyringError as error:
            raise Denied(self.says, str(error), "unlock the keyring") from error

    def read(self) -> Secret | None:
        """Return the stored secret; None if there is no entry."""
        password = keyring_password(self._service, self._user)
        if password is not None:
            password.source = Source(SourceKind.KEYRING, (self._service, self._user))
        return password


def _refuse_prompt() -> Secret:
    raise UsageError("cannot read the saved password", "it cannot be entered at a prompt")
