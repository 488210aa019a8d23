"""One emulated HSM as seen by the supervisor.

`Fleet` keeps a `ManagedHsm` for each HSM. It starts and stops the HSM's process, and sends it changes of users,
policies and certificates. While the process is not running, changes of users and policies are written to its folder
instead.
"""

import logging
import signal
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field
from typing import Any

from hsmctl.base.errors import Unreachable
from hsmctl.lab.folder import NodeFolder
from hsmctl.lab.hsm.policy import Policies
from hsmctl.lab.hsm.process import Event, NodeProcess
from hsmctl.lab.hsm.user import HsmUsers, User
from hsmctl.lab.hsm_processes import HsmPlace, ProcessState

_READY_SECONDS = 60.0
_ANSWER_SECONDS = 10.0
_COUNT_SECONDS = 1.0
_QUIT_SECONDS = 5.0
_PING_SECONDS = 3.0
"""An HSM answers `ping` between two commands, even if its clients keep it busy; a long command is a snapshot."""

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Behavior:
    """How a running process behaves; changed by faults."""

    delay: float = 0.0
    """Seconds by which every answer is delayed."""
    frozen: bool = False
    """Whether the process is suspended with SIGSTOP."""


@dataclass(slots=True)
class ManagedHsm:
    """One HSM."""

    place: HsmPlace
    """The HSM's id, cluster, zone and address."""
    folder: NodeFolder
    process: NodeProcess | None = None
    reported_state: ProcessState | None = None
    """Overrides the state while the process is being changed, or after its creation has failed."""
    lock: threading.Lock = field(default_factory=threading.Lock)
    """Held during changes of its process or folder."""

    @property
    def state(self) -> ProcessState:
        """The state of the process, without asking it."""
        if self.reported_state:
            return self.reported_state
        return ProcessState.RUNNING if self.running else ProcessState.DEAD

    @property
    def running(self) -> NodeProcess | None:
        """Its process, or None if that has ended."""
        return self.process if self.process and self.process.alive else None

    def probe_state(self) -> ProcessState:
        """Return the state of the process, after a ping to check that it answers."""
        state = self.state
        process = self.running
        if state is not ProcessState.RUNNING or process is None:
            return state
        if process.stopped:
            return ProcessState.UNRESPONSIVE
        try:
            process.call("ping", _PING_SECONDS)
        except Unreachable:
            return ProcessState.UNRESPONSIVE if self.running else self.state
        return state

    @contextmanager
    def reporting(self, state: ProcessState) -> Iterator[None]:
        """Report this state while the context is open."""
        self.reported_state = state
        try:
            yield
        finally:
            self.reported_state = None

    def start(self, on_event: Callable[[NodeProcess, Event], None]) -> None:
        """Start the process and wait until it is ready."""
        self.process = NodeProcess(self.folder.path, on_event)
        if not self.process.wait_ready(_READY_SECONDS):
            self.stop()
            raise Unreachable(f"{self.place.hsm_id} did not start", "its process ended or hangs", "hsmctl lab logs")
        _log.info("%s (pid %d) listens on %s", self.place.hsm_id, self.process.pid, self.place.address)

    def set_behavior(self, behavior: Behavior) -> None:
        """Change the behavior of the process, if it runs."""
        if process := self.running:
            process.signal(signal.SIGCONT)
            process.tell("delay", seconds=behavior.delay)
            if behavior.frozen:
                process.signal(signal.SIGSTOP)

    def resume(self, behavior: Behavior) -> None:
        """Resume a process that does not answer, unless it is to stay frozen; stop it if that does not help."""
        self.set_behavior(behavior)
        if not behavior.frozen and self.probe_state() is ProcessState.UNRESPONSIVE:
            self.stop()

    def counts(self) -> Mapping[str, Any] | None:
        """Return the HSM's `users` and its numbers of objects and sessions; None if it does not answer."""
        process = self.running
        if process is None:
            return None
        try:
            return process.call("counts", _COUNT_SECONDS)
        except Unreachable:
            return None

    def stop(self) -> None:
        """Stop the process after its current call."""
        if self.process:
            self.process.stop(_QUIT_SECONDS)

    def kill(self) -> None:
        """Kill the process."""
        if process := self.running:
            process.signal(signal.SIGKILL)

    def certify(self) -> None:
        """Make the process reload its certificates."""
        if process := self.running:
            try:
                process.call("certify", _ANSWER_SECONDS)
            except Unreachable as error:
                _log.warning("%s loads its new certificate only after a restart: %s", self.place.hsm_id, error)

    def put_user(self, name: str, user: User | None, place: int) -> None:
        """Store a user at the position `place` in the HSM's user list, or remove the user if None.

        Raises Unreachable if the process does not answer.
        """
        with self.lock:
            if process := self.running:
                entry = asdict(user) if user else None
                process.call("user", _ANSWER_SECONDS, name=name, user=entry, place=place)
            else:
                HsmUsers(self.folder.users).put(name, user, place)

    def put_policies(self, policies: Policies) -> None:
        """Replace the policies.

        Raises:
            Unreachable: the process does not answer.
        """
        with self.lock:
            if process := self.running:
                process.call("policies", _ANSWER_SECONDS, policies=asdict(policies))
            else:
                policies.write(self.folder.policies)

    def expire_tokens(self) -> None:
        """Expire all open quorum tokens.

        Raises:
            Unreachable: the process does not answer.
        """
        if process := self.running:
            process.call("expire", _ANSWER_SECONDS)

    def status_entry(self, state: ProcessState) -> Mapping[str, object]:
        """Return the HSM's entry for `hsmctl lab status`, with this state."""
        process = self.running
        return {
            "hsm_id": self.place.hsm_id,
            "cluster_id": self.place.cluster_id,
            "zone": self.place.zone,
            "address": self.place.address,
            "state": str(state),
            "pid": process.pid if process else None,
            "quarantined": sum(1 for _ in self.folder.quarantine.glob("*/*.object")),
        }
