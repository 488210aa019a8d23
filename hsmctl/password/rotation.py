"""Replaces a stored password in steps, so that an interruption never loses the one that the HSMs have.

The steps of a password change call `PasswordRotation`. `keep` copies the old password, `stage` saves a new one as
"pending" beside it, and once the HSMs have the new one, `promote` moves it into place.

A copy is named by appending its *suffix*, as in `admin.txt.replaced-20260105T120000Z-3fa1`. A store may show a write
only after a delay, so each write is followed by a wait.

A pending password belongs to the operation (the recorded change) that saved it and knows its fingerprint. No other
pending password is ever set, because it may be an earlier one that has leaked.
"""

import logging
import secrets
from contextlib import suppress
from datetime import datetime

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, Denied, Unreachable, UsageError
from hsmctl.base.polling import Wait
from hsmctl.base.secret import REPLACED_SUFFIX, Secret
from hsmctl.change.rules.operation import OperationFailed, OperationState, StepRecord
from hsmctl.change.rules.shared_inputs import StepUser
from hsmctl.connection import Service
from hsmctl.password.io.storage import PasswordStorage
from hsmctl.password.passwords import Passwords, new_password

FINGERPRINT = "new_password_fingerprint"
"""The name of the step result that holds the fingerprint of a pending password."""
KEPT_IN = "old_password_kept_in"
"""The name of the step result that says where the old password was copied to."""
_FINGERPRINT_KEY = b"hsmctl pending password"
_logger = logging.getLogger(__name__)


class PasswordRotation(Service):
    """Moves passwords within their store. Each move can be repeated, and ends when the store shows it."""

    def copy_suffix(self, storage: PasswordStorage) -> str:
        """Return the suffix for a copy of the current password.

        If a refused change has left a copy of the same password, its suffix is reused.
        """
        for operation in self.connection.operations.all():
            # A refused operation failed before it changed anything. `found` holds the results of its steps.
            if operation.state is not OperationState.REFUSED or KEPT_IN not in operation.found:
                continue
            inputs = StepUser.of(operation.plan.steps[0].inputs)
            suffix = inputs.copy_suffix
            if not suffix or inputs.sink != storage.word:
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
        """Copy the password within its store, if there is one, and return the store of the copy.

        Raises Conflict if the copy exists with another password.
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

        Args:
            keep_stale: Whether to copy an earlier pending password first, if it may have been set on some HSM.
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
        """Return whether there is a pending password that may have been set on an HSM.

        That is any pending password except that of a refused operation.
        """
        password = storage.pending().read()
        if password is None:
            return False
        operations = self.connection.operations.all()
        refused_operations = (operation for operation in operations if operation.state is OperationState.REFUSED)
        return all(operation.found.get(FINGERPRINT) != fingerprint(password) for operation in refused_operations)

    def find_step_that_set_pending(self, storage: PasswordStorage) -> StepRecord | None:
        """Return the step that has, or may have, set the pending password on the HSMs.

        Return None if there is no such step, or if that password is already the current one too.
        """
        password = storage.pending().read()
        if password is None or holds(storage, password):
            return None
        for operation in self.connection.operations.all():
            if operation.found.get(FINGERPRINT) == fingerprint(password):
                # `changed` is true of a step, other than a wait, that is done or whose outcome is unknown.
                return next((record for record in operation.steps if record.changed), None)
        return None

    def check_not_overtaken(self, storage: PasswordStorage, copy_suffix: str) -> None:
        """Fail the operation if another change has replaced the password in the meantime.

        Raises OperationFailed if the store has a password that differs from the copy. A role that may write the copy
        but not read it gets a warning instead.

        Args:
            copy_suffix: The suffix of the operation's copy of the old password; empty if it made none.
        """
        try:
            old_password = storage.copy(copy_suffix).read() if copy_suffix else None
        except Denied as error:
            _logger.warning("could not check whether someone else has changed the password meanwhile: %s", error)
            return
        if old_password is not None and storage.read() not in (None, old_password):
            why = "the password was changed elsewhere while this operation was interrupted, so the operation is closed"
            fix = "check that the stored password works: " + Command("sync check", cluster=SAME_CLUSTER)
            raise OperationFailed(storage.says, why, fix)

    def read_staged(self, storage: PasswordStorage, expected_fingerprint: str, copy_suffix: str) -> Wait[Secret]:
        """Return the password with this fingerprint, whether it is still pending or already in place.

        Both stores are polled, because a write may not be visible yet.

        Raises OperationFailed at once if another change has replaced the current password.

        Raises Unreachable if the time is up and no password is pending; the write may still appear.

        Raises Conflict if the time is up and another password is pending, which has displaced this one.

        Args:
            expected_fingerprint: The `fingerprint` of the password that the operation has staged.
            copy_suffix: The suffix of the operation's copy of the old password; empty if it made none.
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
            return (yield from self.use(Passwords).wait_until_visible(pending, read_own))
        except Unreachable as error:
            if pending.read() is None:
                fix = "resume it later; if the password was changed elsewhere, abandon the operation"
                raise Unreachable(error.what, error.why, fix) from error
            why = "it no longer holds the password that this operation saved"
            raise Conflict(pending.says, why, "abandon the operation, and change the password again") from error

    def promote(self, storage: PasswordStorage, password: Secret) -> Wait[None]:
        """Make the pending password the current one, and delete the pending copy once the store shows that."""
        if not holds(storage, password):
            yield f"writing {storage.says}"
            storage.replace(password)
            yield from self._wait_until_stored(storage, password)
        if storage.pending().read() in (None, password):
            storage.pending().discard()
        self.connection.logins.forget_stored()

    def _wait_until_stored(self, storage: PasswordStorage, password: Secret) -> Wait[None]:
        def read_new() -> Secret | None:
            if holds(storage, password):
                return password
            return None

        yield from self.use(Passwords).wait_until_visible(storage, read_new)


def allowed_suffix(storage: PasswordStorage, suffix: str) -> str:
    """Return this suffix for a copy or, if IAM forbids that copy, the suffix of the store's own old version.

    Raises Denied if the copy is not allowed, and the store keeps no versions.
    """
    try:
        storage.copy(suffix).read()
    except Denied:
        if version := storage.version_suffix():
            return version
        raise
    return suffix


def is_filled(storage: PasswordStorage) -> bool:
    """Return whether the store holds anything, even a value that is not a usable password."""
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
    """Return a keyed hash that identifies a generated password in the journal.

    The password has 142 random bits, so it cannot be guessed from the hash.
    """
    return password.fingerprint(_FINGERPRINT_KEY)[:16]


def dated_suffix(moment: datetime) -> str:
    """Return the suffix of a copy that is made at this time, in UTC."""
    return f"{REPLACED_SUFFIX}{moment:%Y%m%dT%H%M%SZ}"
