"""Stores new passwords in a private file or in an encrypted keyring."""

from __future__ import annotations

import os
from pathlib import Path

from hsmctl.base.errors import Conflict, Denied, HsmctlError, UsageError
from hsmctl.base.file_errors import explained
from hsmctl.base.secret import Secret, Source, SourceKind, read_secret
from hsmctl.cluster.initialization_ports import PasswordStorage


def sink(word: str) -> PasswordStorage:
    """Open the storage that `file:/media/a/admin` or `keyring:SERVICE/USER` names.

    Raises:
        UsageError: the text has neither form.
    """
    kind, _, where = word.partition(":")
    if kind == "file" and where:
        return PasswordFile(Path(where).expanduser().absolute())
    service, _, user = where.partition("/")
    if kind == "keyring" and service and user:
        return PasswordKeyring(service, user)
    raise UsageError(
        f"cannot save a password in {word}",
        "it is neither a file nor a keyring",
        "file:/media/a/admin or keyring:SERVICE/USER",
    )


class PasswordFile:
    """A new file with mode 0600; an existing file is never overwritten."""

    def __init__(self, path: Path) -> None:
        self._path = path

    @property
    def says(self) -> str:
        """The place, for messages."""
        return f"file {self._path}"

    def put(self, secret: Secret) -> None:
        """Store the secret durably.

        Raises:
            Conflict: the file exists.
            Denied: the file cannot be created.
        """
        try:
            flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC | os.O_NOFOLLOW
            descriptor = os.open(self._path, flags, 0o600)
        except FileExistsError as error:
            raise Conflict(self.says, "it exists and is not overwritten", "choose another file") from error
        except OSError as error:
            raise Denied(self.says, error.strerror or str(error), "choose a folder that you can write to") from error
        try:
            with explained(self._path, "written"), os.fdopen(descriptor, "wb") as stream:
                stream.write(secret.reveal().encode() + b"\n")
                stream.flush()
                os.fsync(descriptor)
        except HsmctlError:
            # A part of a password is worse than none: the next run would take it for the whole.
            self._path.unlink(missing_ok=True)
            raise

    def read(self) -> Secret | None:
        """The stored secret; None if there is no file. An empty file, which a crash can leave, is deleted."""
        if not self._path.exists():
            return None
        if not self._path.stat().st_size:
            self._path.unlink()
            return None
        return read_secret(Source(SourceKind.FILE, (str(self._path),)), _nobody)


class PasswordKeyring:
    """An entry in the desktop's keyring, which must be encrypted."""

    def __init__(self, service: str, user: str) -> None:
        self._service = service
        self._user = user

    @property
    def says(self) -> str:
        """The place, for messages."""
        return f"keyring {self._service}/{self._user}"

    def put(self, secret: Secret) -> None:
        """Store the secret.

        Raises:
            Conflict: the entry exists.
            Denied: the keyring is not encrypted, or refuses.
        """
        import keyring
        from keyring.errors import KeyringError

        if self.read() is not None:
            raise Conflict(self.says, "it exists and is not overwritten", "choose another entry")
        try:
            keyring.set_password(self._service, self._user, secret.reveal())
        except KeyringError as error:
            raise Denied(self.says, str(error), "unlock the keyring") from error

    def read(self) -> Secret | None:
        """The stored secret, or None."""
        try:
            return read_secret(Source(SourceKind.KEYRING, (self._service, self._user)), _nobody)
        except UsageError:
            return None


def _nobody() -> Secret:
    raise UsageError("cannot read the saved password", "it cannot be asked for at a prompt")
