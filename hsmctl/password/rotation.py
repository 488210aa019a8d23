"""Replaces a stored password: the new one is pending beside it until the HSMs have it, and the old one is kept.

A pending password belongs to the operation that saved it, which knows its fingerprint. Any other is never set: it may
be an earlier password that has leaked.

`storage` is always the place of the current password: a file, keyring entry, secret or parameter. A copy of a password
is stored beside it, under the same name with a suffix. A method that returns a `Wait` yields a text for the progress
line while it waits for the store.
"""

from __future__ import annotations

import secrets
from contextlib import suppress
from datetime import datetime

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, Denied, Unreachable, UsageError
from hsmctl.base.polling import Wait
from hsmctl.base.secret import REPLACED_SUFFIX, Secret
from hsmctl.change.rules.operation import OperationFailed, OperationState, StepRecord
from hsmctl.connection import Service
from hsmctl.password.io.storage import PasswordStorage
from hsmctl.password.passwords import Passwords, new_password

FINGERPRINT = "new_password_fingerprint"
"""The result of the step that saves a pending password."""
KEPT_IN = "old_password_kept_in"
"""The result of a step that has copied the old password."""
_FINGERPRINT_KEY = b"hsmctl pending password"


class PasswordRotation(Service):
    """Copies, saves and replaces passwords. Each step can be repeated, and ends when the store shows its result."""

    def copy_suffix(self, storage: PasswordStorage) -> str:
        """Return the suffix for a copy of the current password.

        If a refused change has already copied this password, its suffix is used again, so that copies do not pile up.
        """
        for operation in self.connection.operations.all():
            if operation.state is not OperationState.REFUSED or KEPT_IN not in operation.found:
                continue
            inputs = operation.plan.steps[0].inputs
            suffix = inputs.get("copy_suffix")
            if not suffix or inputs.get("sink") != storage.word:
                continue
            with suppress(Denied):  # IAM may forbid copies; that change has then kept a version instead
                copied_password = storage.copy(suffix).read()
                if copied_password is not None and holds(storage, copied_password):
                    return suffix
        return self.new_suffix()

    def new_suffix(self) -> str:
        """Return a suffix that no copy has."""
        return f"{dated_suffix(self.clock.now())}-{secrets.token_hex(2)}"

    def keep(self, storage: PasswordStorage, suffix: str) -> Wait[PasswordStorage]:
        """Copy a password within its store, if there is one; returns the place of the copy.

        Raises:
            Conflict: the copy exists with another password.
        """
        suffix = allowed_suffix(storage, suffix)
        copy = storage.copy(suffix)
        password = storage.read()
        if password is None or copy.read() == password:
            return copy
        copy.check_free()
        yield f"writing {copy.says}"
        storage.keep(suffix)
        yield from self._wait_until_stored(copy, password)
        return copy

    def stage(self, storage: PasswordStorage, *, keep_stale: bool) -> Wait[Secret]:
        """Generate a password, save it as the pending one, and return it.

        With `keep_stale`, an earlier pending password is copied first, unless it is known never to have been set.
        """
        pending = storage.pending()
        if keep_stale and self.has_stale(storage):
            yield from self.keep(pending, self.new_suffix())
        password = new_password()
        yield f"writing {pending.says}"
        pending.replace(password)
        pending.read()  # raises if the value has inherited another user's name from the old value
        yield from self._wait_until_stored(pending, password)
        return password

    def has_stale(self, storage: PasswordStorage) -> bool:
        """Return whether a password is pending, other than one that is known never to have been set."""
        password = storage.pending().read()
        if password is None:
            return False
        operations = self.connection.operations.all()
        refused_operations = (operation for operation in operations if operation.state is OperationState.REFUSED)
        return all(operation.found.get(FINGERPRINT) != fingerprint(password) for operation in refused_operations)

    def setting_of_pending(self, storage: PasswordStorage) -> StepRecord | None:
        """Return the step of an unfinished change that has, or may have, set the pending password on the HSMs.

        Return None if no password is pending, or if the pending password is the current one too.
        """
        password = storage.pending().read()
        if password is None or holds(storage, password):
            return None
        for operation in self.connection.operations.all():
            if operation.found.get(FINGERPRINT) == fingerprint(password):
                return next((record for record in operation.steps if record.changed), None)
        return None

    def check_not_overtaken(self, storage: PasswordStorage, copy_suffix: str) -> None:
        """End an operation whose store no longer has the password that it copied under this suffix.

        Raises:
            OperationFailed: another change has put its password there.
        """
        old_password = None
        with suppress(Denied):  # a role may write copies without reading them
            old_password = storage.copy(copy_suffix).read() if copy_suffix else None
        if old_password is not None and storage.read() not in (None, old_password):
            why = "the password was changed elsewhere while this operation was interrupted, so the operation is closed"
            fix = "check that the stored password works: " + Command("sync check", cluster=SAME_CLUSTER)
            raise OperationFailed(storage.says, why, fix)

    def staged(self, storage: PasswordStorage, expected_fingerprint: str, copy_suffix: str) -> Wait[Secret]:
        """Return the password that an operation has saved, whether it is still pending or already in place.

        The operation knows it by `expected_fingerprint`. `copy_suffix` is that of its copy of the old password.

        Raises:
            Conflict: another password is pending, or as `check_not_overtaken`.
            Unreachable: the store does not show it.
        """
        pending = storage.pending()

        def read_own() -> Secret | None:
            for place in (pending, storage):
                password = place.read()
                if password is not None and fingerprint(password) == expected_fingerprint:
                    return password
            self.check_not_overtaken(storage, copy_suffix)
            return None

        try:
            return (yield from self.use(Passwords).visible(pending, read_own))
        except Unreachable as error:
            if pending.read() is None:
                fix = "resume it later; if the password was changed elsewhere, abandon the operation"
                raise Unreachable(error.what, error.why, fix) from error
            why = "it no longer holds the password that this operation saved"
            raise Conflict(pending.says, why, "abandon the operation, and change the password again") from error

    def promote(self, storage: PasswordStorage, password: Secret) -> Wait[None]:
        """Replace the stored password by the pending one, which is removed once the store shows that."""
        if not holds(storage, password):
            yield f"writing {storage.says}"
            storage.replace(password)
            yield from self._wait_until_stored(storage, password)
        if storage.pending().read() in (None, password):
            storage.pending().discard()
        self.connection.passwords.forget()

    def _wait_until_stored(self, storage: PasswordStorage, password: Secret) -> Wait[None]:
        def read_new() -> Secret | None:
            if holds(storage, password):
                return password
            return None

        yield from self.use(Passwords).visible(storage, read_new)


def allowed_suffix(storage: PasswordStorage, suffix: str) -> str:
    """Return this suffix for a copy or, if IAM forbids that copy, that of the version which the store keeps.

    Raises:
        Denied: the copy is not allowed, and the store keeps no version.
    """
    try:
        storage.copy(suffix).read()
    except Denied:
        if version := storage.version_suffix():
            return version
        raise
    return suffix


def is_filled(storage: PasswordStorage) -> bool:
    """Return whether something is stored, also if it is no usable password."""
    try:
        return storage.read() is not None
    except UsageError:
        return True


def has_password(storage: PasswordStorage) -> bool:
    """Return whether a usable password is stored, which every earlier backup needs."""
    try:
        return storage.read() is not None
    except UsageError:
        return False


def holds(storage: PasswordStorage, password: Secret) -> bool:
    """Return whether this password is stored, and not another or an unusable one."""
    try:
        return storage.read() == password
    except UsageError:
        return False


def fingerprint(password: Secret) -> str:
    """Identify a generated password for the journal; its 142 random bits cannot be guessed from this."""
    return password.fingerprint(_FINGERPRINT_KEY)[:16]


def dated_suffix(moment: datetime) -> str:
    """Return the suffix of a copy that is made at this time, in UTC."""
    return f"{REPLACED_SUFFIX}{moment:%Y%m%dT%H%M%SZ}"
