"""Replicates created and deleted keys between the emulated HSMs of a cluster, as CloudHSM does.

HSM processes report their changes to the supervisor, where one thread applies them in order to the other HSMs' object
files. A missing file alone never causes a change. Cloning runs in the same thread, so a clone gets every object exactly
once. A change waits if a frozen process has locked the target's folder, or if an injected fault delays it.

Pending changes are lost when the supervisor ends, but the HSM that reported them reports them again. Users are not
replicated.

The key copies of other programs are targets too. No delay applies to them, and they also get edits.
"""

import logging
import math
import threading
import time
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from enum import Enum, StrEnum
from typing import Protocol

from hsmctl.lab.folder import NodeFolder
from hsmctl.lab.hsm.object_file import IncompleteObject
from hsmctl.lab.hsm.softhsm import copy_object, remove_object, remove_shared_copies

_RETRY_SECONDS = 0.5

_log = logging.getLogger(__name__)


class ObjectChangeKind(StrEnum):
    """The type of a change."""

    CREATED = "created"
    DESTROYED = "destroyed"
    EDITED = "edited"
    """cloudhsm-cli has changed a key on this HSM. It does that on each HSM itself, so only programs' copies follow."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ObjectChange:
    """One reported change: the object files that a user of an HSM created or deleted."""

    hsm_id: str
    kind: ObjectChangeKind
    user: str
    names: tuple[str, ...]
    complete: bool = False
    """True if `names` are all of the user's objects, for an HSM on which the user is new. Objects that the source
    itself got by replication are then copied too."""


class Delivery(Enum):
    """The progress of a change."""

    WAITING = "waiting"
    """Some HSMs do not have it yet."""
    SETTLED = "settled"
    """All HSMs have it."""


type Done = Callable[[Delivery], None]
"""Called when a change has to wait, and when it is settled."""
type Folders = Callable[[str], NodeFolder]
"""Returns the folder of an HSM."""
type Siblings = Callable[[str], Sequence[str]]
"""Returns the other HSMs of the same cluster that have tokens."""


class Interference(Protocol):
    """Faults that delay or prevent replication."""

    def replication_delay(self, source: str, target: str) -> float:
        """Seconds by which replication from source to target is delayed; infinite if it is cut."""
        ...

    def is_held(self, target: str, change: ObjectChange, name: str) -> bool:
        """Return whether a fault keeps the object file `name` of the target from being changed."""
        ...


class NoInterference:
    """No faults."""

    def replication_delay(self, source: str, target: str) -> float:  # noqa: ARG002 - the protocol's signature
        """No delay."""
        return 0.0

    def is_held(self, target: str, change: ObjectChange, name: str) -> bool:  # noqa: ARG002 - the protocol's signature
        """Every object can be changed."""
        return False


@dataclass(eq=False, slots=True)
class _PendingChange:
    """A change that is being replicated."""

    change: ObjectChange
    names: tuple[str, ...]
    """The object files to replicate, which can be fewer than the change reported."""
    done: Done
    targets: set[str]
    """The HSMs that do not have it yet."""
    sent: float = field(default_factory=time.monotonic)
    """When replication began, in monotonic seconds."""


class Replicator:
    """Replicates changes between HSMs.

    A change is in `_submitted` until the replication thread takes it. It then becomes one `_PendingChange`, which is
    put into the queue (`_waiting`) of each other HSM of the cluster. `_deliver` applies an HSM's queue, and sets that
    HSM's timer if a change must wait. The change is settled when no HSM is left in its `targets`.

    `_delivered` has the (HSM id, object file name) of each copy that replication has made or tried. It is never
    cleared, and keeps such a copy from being sent back as a new key.
    """

    def __init__(
        self,
        folders: Folders,
        siblings: Siblings,
        interference: Interference | None = None,
        copies: Siblings = lambda _: (),
    ) -> None:
        self._copies = copies
        """Returns the programs' key copies of an HSM's cluster."""
        self._folders = folders
        self._siblings = siblings
        self._interference = interference or NoInterference()
        self._waiting: dict[str, deque[_PendingChange]] = defaultdict(deque)
        self._submitted: deque[ObjectChange] = deque()
        """New reports, oldest first."""
        self._timers: dict[str, threading.Timer] = {}
        self._locked: set[str] = set()
        """HSMs whose folder was locked at the last attempt; only the timer starts the next one."""
        self._delivered: set[tuple[str, str]] = set()
        self._worker = ThreadPoolExecutor(1, "replication")

    def submit(self, change: ObjectChange, done: Done) -> None:
        """Replicate a change to the other HSMs."""
        self._submitted.append(change)
        self.run_in_order(lambda: self._replicate(change, done)).add_done_callback(_log_failure)

    def run_in_order[T](self, task: Callable[[], T]) -> Future[T]:
        """Run a task in the replication thread, after all changes that were submitted before."""
        return self._worker.submit(task)

    def copy_pending(self, origin: str, clone: str) -> None:
        """Queue an HSM's pending changes for its new clone too. Call this through `run_in_order`."""
        for pending in self._waiting[origin]:
            pending.targets.add(clone)
        self._waiting[clone] = deque(self._waiting[origin])
        self._deliver_soon(clone)

    def forget(self, hsm_id: str) -> None:
        """Drop the pending changes of a removed HSM. Call this through `run_in_order`."""
        for pending in self._waiting.pop(hsm_id, ()):
            _mark_delivered(pending, hsm_id)

    def retry_all(self) -> None:
        """Try all pending changes again, after a fault was changed."""
        for hsm_id in list(self._waiting):
            self._deliver_soon(hsm_id)

    def backlog(self) -> Mapping[str, int]:
        """The number of pending changes of each HSM."""
        counts = Counter(
            {hsm_id: len(all_pending) for hsm_id, all_pending in list(self._waiting.items()) if all_pending}
        )
        for change in list(self._submitted):
            counts.update(self._targets(change))
        return counts

    def close(self) -> None:
        """Finish the submitted changes that do not have to wait, then stop."""
        self._worker.shutdown()

    def _targets(self, change: ObjectChange) -> Sequence[str]:
        if change.kind is ObjectChangeKind.EDITED:
            return self._copies(change.hsm_id)
        return [*self._siblings(change.hsm_id), *self._copies(change.hsm_id)]

    def _replicate(self, change: ObjectChange, done: Done) -> None:
        """Queue a change for the other HSMs, apply it where possible, and tell `done` if it has to wait."""
        # An HSM may also report objects that were replicated to it while it created its own; these are left out.
        keep_all = change.complete or change.kind is ObjectChangeKind.DESTROYED
        names_to_replicate = tuple(
            name for name in change.names if keep_all or (change.hsm_id, name) not in self._delivered
        )
        targets = sorted(self._targets(change))
        pending = _PendingChange(change, names_to_replicate, done, set(targets))
        for sibling in targets:
            self._waiting[sibling].append(pending)
        self._submitted.popleft()
        if not targets:
            done(Delivery.SETTLED)
            return
        for sibling in targets:
            if sibling not in self._locked:
                self._deliver(sibling)
        if pending.targets:
            done(Delivery.WAITING)

    def _deliver(self, hsm_id: str) -> None:
        """Apply the pending changes of an HSM, oldest first, except delayed ones; stop if its folder is locked."""
        waiting = deque[_PendingChange]()
        retry_seconds = math.inf
        all_pending = self._waiting[hsm_id]
        self._waiting[hsm_id] = waiting
        while all_pending:
            pending = all_pending.popleft()
            delay_left = (
                pending.sent + self._interference.replication_delay(pending.change.hsm_id, hsm_id) - time.monotonic()
            )
            is_copy = hsm_id in self._copies(pending.change.hsm_id)
            apply = self._update_copy if is_copy else self._apply
            if delay_left > 0 and not is_copy:
                waiting.append(pending)
                retry_seconds = min(retry_seconds, delay_left)
            elif apply(pending, hsm_id):
                self._locked.discard(hsm_id)
                _mark_delivered(pending, hsm_id)
            else:
                waiting.extend((pending, *all_pending))
                retry_seconds = _RETRY_SECONDS
                self._note_locked(hsm_id)
                break
        if retry_seconds < math.inf:
            self._try_later(hsm_id, retry_seconds)

    def _note_locked(self, hsm_id: str) -> None:
        if hsm_id not in self._locked:
            self._locked.add(hsm_id)
            _log.warning("the folder of %s is locked; %d changes are pending", hsm_id, len(self._waiting[hsm_id]))

    def _try_later(self, hsm_id: str, seconds: float) -> None:
        if previous_timer := self._timers.get(hsm_id):
            previous_timer.cancel()
        timer = self._timers[hsm_id] = threading.Timer(seconds, self._deliver_soon, (hsm_id,))
        timer.daemon = True
        timer.start()

    def _deliver_soon(self, hsm_id: str) -> None:
        with suppress(RuntimeError):  # already closed
            self._worker.submit(self._deliver, hsm_id).add_done_callback(_log_failure)

    def _apply(self, pending: _PendingChange, hsm_id: str) -> bool:
        """Apply a change to an HSM; return False if its folder is locked, so that it is tried again.

        True means that the change is finished with, not that it has succeeded. If the HSM lacks the user, a fault
        blocks an object (`is_held`), or a file cannot be copied or removed, that is not tried again and the HSMs stay
        different.
        """
        change = pending.change
        source, target = (self._folders(replica).tokens / change.user for replica in (change.hsm_id, hsm_id))
        if not target.exists():
            _log.warning("%s has no user %s, %d objects not replicated", hsm_id, change.user, len(pending.names))
            return True
        for name in pending.names:
            if self._interference.is_held(hsm_id, change, name):
                continue
            try:
                if change.kind is ObjectChangeKind.CREATED:
                    self._delivered.add((hsm_id, name))
                    copy_object(source, target, name)
                else:
                    remove_object(target, name)
                    remove_shared_copies(target, name)
            except TimeoutError:
                return False
            except (OSError, IncompleteObject) as error:
                _log.warning("%s of %s not replicated to %s: %s", name, change.hsm_id, hsm_id, error)
        return True

    def _update_copy(self, pending: _PendingChange, copy: str) -> bool:
        """Give a program's copy the changed objects as its user now has them, whoever owns them; see `_apply`."""
        change = pending.change
        for target in self._folders(copy).tokens.glob("*/"):
            source = self._folders(change.hsm_id).tokens / target.name
            for name in change.names:
                if change.kind is ObjectChangeKind.EDITED and self._interference.is_held(change.hsm_id, change, name):
                    continue  # the other HSMs report the undamaged key
                try:
                    if (source / name).exists():
                        copy_object(source, target, name)
                    elif (target / name).exists():
                        remove_object(target, name)
                except TimeoutError:
                    return False
                except (OSError, IncompleteObject) as error:
                    _log.warning("%s of %s not copied to %s: %s", name, change.hsm_id, copy, error)
        return True


def _mark_delivered(pending: _PendingChange, hsm_id: str) -> None:
    """Note that an HSM has the change or no longer needs it."""
    pending.targets.discard(hsm_id)
    if not pending.targets:
        pending.done(Delivery.SETTLED)


def _log_failure(future: Future[None]) -> None:
    """Log a failure, because no caller waits for the result."""
    if error := future.exception():
        _log.error("replication failed", exc_info=error)
