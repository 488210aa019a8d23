"""The core of an emulated HSM's process (a "node"): its folder, SoftHSM module, keys and users.

Each crypto user has a SoftHSM token. Calls that create or delete objects are enclosed in `begin` and `finish`, which
find the affected object files and send a numbered report to the supervisor. The supervisor replicates the files to the
other HSMs and acknowledges the number. Until then the report stays in the outbox on disk, so it survives a crash.

This module imports little, because there can be 32 of these processes.
"""

import os
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from hsmctl.agent.inventory import Module, ModuleSession, Refused
from hsmctl.lab.folder import NodeFolder, copy_administration
from hsmctl.lab.folder_owner import lock_file
from hsmctl.lab.hsm.crash_repair import quarantine_incomplete_pairs, repair_tokens
from hsmctl.lab.hsm.key_index import HsmKeyIndex
from hsmctl.lab.hsm.keyring import HsmKey, Keyring
from hsmctl.lab.hsm.library import EmulatedLibrary
from hsmctl.lab.hsm.limits import KeyLimits, check_size
from hsmctl.lab.hsm.module_lock import ModuleLock, RestartLock
from hsmctl.lab.hsm.object_names import ObjectNames
from hsmctl.lab.hsm.offered import capacity_of
from hsmctl.lab.hsm.outbox import ChangeReport, Outbox
from hsmctl.lab.hsm.record import NodeRecord
from hsmctl.lab.hsm.softhsm import change_times, module_path, object_files, remove_object, remove_shared_copies
from hsmctl.lab.hsm.token_copy import copy_tokens
from hsmctl.lab.hsm.user import HsmUsers

REPLICATION_SECONDS = 2.0
"""The longest that the reply to a client's request waits for its changes to reach the other HSMs."""

type SendEvent = Callable[[Mapping[str, object]], None]
"""Sends a message to the supervisor."""


class TrackedCall(NamedTuple):
    """A call that may create or delete objects: its entry in the outbox, and the object files before the call."""

    entry: ChangeReport
    before: frozenset[str]
    change_times: frozenset[tuple[str, int]] | None = None
    """The files' modification times before a call that rewrites objects; otherwise None. Rewritten objects are
    replicated like new ones."""


class Node:
    """One HSM: the state that its connections share.

    `record` is the HSM's stored description, with the slot and PIN of each user's token. `module` is SoftHSM's PKCS#11
    library. From `start` on it is wrapped by `library`, which makes it behave like CloudHSM's; cloudhsm-cli does not
    use that library, so its requests bypass the wrapper. `names` is an index of the object files by label and id, and
    `listing` caches this HSM's part of `key list`.
    """

    def __init__(self, folder: NodeFolder, send_event: SendEvent) -> None:
        self.folder = folder
        self.record = NodeRecord.read(folder)
        self.users = HsmUsers(folder.users)
        self.lock = ModuleLock(folder.tokens)
        """Held during every call into the module."""
        self.restart_lock = RestartLock()
        """Shared by requests, and exclusive while the module is restarted."""
        self.module = Module(str(module_path()))
        self.keyring = Keyring(folder.tokens, lambda: self.record)
        """Its keys, read from their files; use it only with the lock held."""
        self.names = ObjectNames(folder.tokens, self.keyring)
        self.library = EmulatedLibrary(
            folder, self.record, self.keyring, self.names, self._sessions_of_others, send_event
        )
        self.key_limits = KeyLimits(folder.tokens, capacity_of(self.record.place.hsm_type))
        self.delay = 0.0
        """Seconds by which every answer is delayed."""
        self.send_event = send_event
        """Sends a message to the supervisor."""
        self._sessions: dict[str, ModuleSession] = {}
        self._replication = threading.Condition()
        self._replicated = 0
        self.listing = HsmKeyIndex(folder.tokens, self.keyring)

    def start(self) -> None:
        """Lock the folder, repair it and open the module.

        Raises:
            AlreadyLocked: another process has the folder.
            Refused: SoftHSM cannot open it.
        """
        lock_file(self.folder.lock)
        self._outbox = Outbox(self.folder.outbox, self.folder.tokens)
        unsettled = self._repair()
        self.folder.configure()
        os.environ["SOFTHSM2_CONF"] = str(self.folder.configuration)
        self.module = self.library.install(self.module)
        self.module.initialize()
        for entry in unsettled:
            self.send_event(_change_event(entry))

    def stop(self) -> None:
        """Close the module after the current call; no further calls are possible."""
        self.lock.close()
        self.module.finalize()

    def open_token(self, user: str) -> tuple[int, str]:
        """Return the slot and internal PIN of a crypto user's token, which stays logged in from now on."""
        access = self.record.tokens[user]
        with self.lock:
            if user not in self._sessions:
                self._log_in(user)
        return access.slot, access.pin

    def count_objects(self, user: str) -> int:
        """Return the number of objects in a user's token."""
        if user in self.record.tokens:
            return sum(1 for _ in object_files(self.folder.tokens / user))
        return 0

    def count_owned(self, user: str) -> int:
        """Count the objects that a user owns, without the copies of keys that others have shared."""
        with self.lock:
            return self.count_objects(user) - sum(user in key.sharers for key in self.keyring.visible_keys(user))

    def end_sharing(self, user: str) -> None:
        """Unshare all keys from a user who is being deleted. What AWS does with them is UNCONFIRMED."""
        with self.lock:
            keys = [key for key in self.keyring.visible_keys(user) if user in key.sharers]
            for key in keys:
                self.keyring.unshare(key, user)
            self.lock.force_rescan()
        self.report_edit(user, keys)

    def report_edit(self, user: str, keys: Iterable[HsmKey]) -> None:
        """Report keys that cloudhsm-cli has changed on this HSM, and wait until programs' copies have followed."""
        with self.lock:
            number = self._outbox.next_number()
            self.send_event({"event": "edited", "user": user, "names": [key.name for key in keys], "number": number})
        self.wait_replicated(number)

    def add_token(self, user: str, reopeners: Iterable[Callable[[], None]]) -> None:
        """Create an empty token for a user; no connection may be in the middle of a request.

        SoftHSM finds new tokens only at its start, so the module is restarted and all sessions are opened again:
        those of the connections by `reopeners`.
        """
        from concurrent.futures import ThreadPoolExecutor

        from hsmctl.lab.hsm import provision

        with self.lock:
            self.record = provision.add_token(self.folder, user)
            # A separate thread: SoftHSM leaves errors in OpenSSL's queue, which TLS in this thread would read.
            with ThreadPoolExecutor(1) as executor:
                executor.submit(self._restart_module).result()
            logged_in_users = tuple(self._sessions)
            self._sessions = {}
            for name in logged_in_users:
                self._log_in(name)
            for reopen in reopeners:
                reopen()

    def total(self) -> int:
        """Count the objects of all crypto users, shared ones once. It counts files, and so needs no login."""
        return len({name for user in self.record.tokens for name in object_files(self.folder.tokens / user)})

    def make(
        self, user: str, key_request: Mapping[str, Any], set_attributes: Callable[[tuple[str, ...]], None]
    ) -> tuple[str, ...]:
        """Create a key or key pair for a user, wait for its replication, and return its object file names.

        Raises Refused if the HSM is full, the key is not allowed, or `set_attributes` fails; then no key is created.

        Args:
            key_request: The arguments of cloudhsm-cli's request, of which `kind`, `size`, `label`, `id` and
                `extractable` are used. If it has the `value` of a secret to import, an AES key is generated for
                `set_attributes` to overwrite.
            set_attributes: Called with the new object files, to change them before they are replicated.
        """
        from hsmctl.agent.operations_create import generate

        # `set_attributes` inserts imported values and sets the attributes.
        kind = "aes" if key_request.get("value") else key_request["kind"]
        key_request = {"kind": kind, **{name: key_request[name] for name in ("size", "label", "id", "extractable")}}
        check_size(key_request)
        with self.restart_lock.shared(), self.lock:
            self.key_limits.check(key_request)
            call = self.begin(user)
            names = tuple[str, ...]()
            try:
                with self.library.bypassed():
                    generate(self.module, self._sessions[user], key_request)
                names = tuple({*object_files(self.folder.tokens / user)} - call.before)
                set_attributes(names)
            except Refused:
                for name in names:
                    remove_object(self.folder.tokens / user, name)
                raise
            finally:
                report_number = self.finish(call)
        self.wait_replicated(report_number)
        return tuple(name for name in names if (self.folder.tokens / user / name).exists())

    def begin(self, user: str, *, destroys: bool = False, rewrites: bool = False) -> TrackedCall:
        """Record that a call follows which may create or delete objects of a user; the lock must be held.

        Args:
            destroys: Whether the call deletes objects instead of creating them.
            rewrites: Whether the call changes existing objects.
        """
        before = frozenset(object_files(self.folder.tokens / user))
        self.library.changed_certificate = False
        times = frozenset(change_times(self.folder.tokens / user)) if rewrites else None
        return TrackedCall(self._outbox.begin(user, destroys=destroys), before, times)

    def finish(self, call: TrackedCall) -> int:
        """Report the objects that the call changed, and return the report's number; 0 if there are none.

        These are the files that have vanished after a call that destroys, those with a new modification time after one
        that rewrites, and otherwise the new ones. Deleting a key also deletes its copies in the tokens of the users it
        was shared with.

        The report is marked `is_certificate` if the call changed certificate storage, which has an audit log of its
        own.
        """
        after = set(object_files(self.folder.tokens / call.entry.user))
        if call.entry.destroys:
            for name in call.before - after:
                remove_shared_copies(self.folder.tokens / call.entry.user, name)
        # Files may have changed without SoftHSM's knowledge, so it must read its folders again.
        self.lock.force_rescan()
        changed = call.before - after if call.entry.destroys else after - call.before
        if call.change_times is not None:
            changed = {name for name, _ in set(change_times(self.folder.tokens / call.entry.user)) - call.change_times}
        entry = self._outbox.finish(call.entry, tuple(sorted(changed)))
        if not entry.names:
            return 0
        event = _change_event(entry)
        if self.library.changed_certificate:
            event = {**event, "is_certificate": True}
        self.send_event(event)
        return entry.number

    def acknowledge_replication(self, number: int, *, settled: bool) -> None:
        """Release the answers that wait for the reports up to this number.

        Args:
            settled: True if all HSMs have the changes, so that the reports can be deleted; False if replication is
                delayed.
        """
        if settled:
            self._outbox.settle(number)
        with self._replication:
            self._replicated = max(self._replicated, number)
            self._replication.notify_all()

    def wait_replicated(self, number: int) -> None:
        """Wait until the reports up to this number are replicated, at most REPLICATION_SECONDS."""
        with self._replication:
            self._replication.wait_for(lambda: self._replicated >= number, REPLICATION_SECONDS)

    def snapshot(self, destination: Path, earlier: Path | None) -> None:
        """Copy tokens, users and policies to a new folder.

        Args:
            earlier: The tokens folder of an earlier backup; unchanged files become hard links to it.
        """
        with self.lock:
            copy_tokens(self.folder.tokens, destination / "tokens", earlier)
            copy_administration(self.folder, NodeFolder(destination))

    def _repair(self) -> list[ChangeReport]:
        """Repair the folder after a killed process, and log it; returns the reports that are not replicated yet."""
        for log_line in repair_tokens(self.folder.tokens, self.folder.backups, self.folder.quarantine):
            self.send_event({"event": "said", "text": log_line})
        reports = [self._completed_report(entry) if entry.interrupted else entry for entry in self._outbox.unsettled()]
        return [entry for entry in reports if entry.names]

    def _completed_report(self, entry: ChangeReport) -> ChangeReport:
        """Return the report of a call during which the process was killed, with the objects that it completed.

        `entry.names` are the files that were created since the call began. Half a key pair among them is moved to the
        quarantine folder, and so is not replicated.
        """
        token = self.folder.tokens / entry.user
        quarantine = self.folder.quarantine / entry.user
        token_key = bytes.fromhex(self.record.token_key)
        for log_line in quarantine_incomplete_pairs(token, entry.names or (), token_key, quarantine):
            self.send_event({"event": "said", "text": log_line})
        existing_files = set(object_files(token))
        return self._outbox.finish(entry, tuple(name for name in entry.names or () if name in existing_files))

    def _sessions_of_others(self, slot: int) -> Iterator[int]:
        """Yield a logged-in session of each user who has objects, except for the user of this slot."""
        for user, access in self.record.tokens.items():
            if access.slot != slot and self.count_objects(user):
                if user not in self._sessions:
                    self._log_in(user)
                yield self._sessions[user].handle

    def _restart_module(self) -> None:
        self.module.finalize()
        self.module.initialize()

    def _log_in(self, user: str) -> None:
        """Log in one session and keep it open, because every C_Login rewrites the token's file and may damage it."""
        access = self.record.tokens[user]
        session = self._sessions[user] = self.module.open(access.slot)
        self.module.login(session, access.pin)


def _change_event(entry: ChangeReport) -> Mapping[str, object]:
    """Return the event that reports created or deleted objects to the supervisor."""
    kind = "destroyed" if entry.destroys else "created"
    return {"event": kind, "user": entry.user, "names": entry.names, "number": entry.number}
