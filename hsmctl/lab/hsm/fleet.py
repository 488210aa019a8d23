"""Creates, starts, stops, replaces and removes the HSM processes of one lab.

The supervisor has one `Fleet`, which the emulated CloudHSM API and the `hsmctl lab` commands call. An HSM exists as
long as it has a folder, so a restarted supervisor continues with the same HSMs. A process that died is restarted only
by `repair`, and not while a fault keeps it stopped.
"""

import logging
import secrets
import threading
import time
from collections.abc import Callable, Collection, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from ipaddress import IPv4Network
from typing import Any

from hsmctl.base.errors import Conflict, HsmctlError
from hsmctl.lab.faults.effect import Effects
from hsmctl.lab.folder import LabFolder, NodeFolder, write_private
from hsmctl.lab.folder_owner import end_owner
from hsmctl.lab.hsm import provision
from hsmctl.lab.hsm.audit_log import AuditTrail
from hsmctl.lab.hsm.contents import Contents
from hsmctl.lab.hsm.managed_hsm import ManagedHsm
from hsmctl.lab.hsm.process import NodeProcess
from hsmctl.lab.hsm.process_events import ProcessEvents
from hsmctl.lab.hsm.program_clone import Cloner, ProgramClones
from hsmctl.lab.hsm.record import NodeRecord
from hsmctl.lab.hsm.replication import Replicator
from hsmctl.lab.hsm.softhsm import TOKEN_KEY_BYTES
from hsmctl.lab.hsm_processes import HsmPlace, ProcessState
from hsmctl.lab.network.address_plan import free_address

BUILDERS = 4
"""The number of HSMs that are started in parallel, which is limited because a start takes CPU time."""
_log = logging.getLogger(__name__)


class Fleet:
    """The HSM processes of one lab.

    `build` writes a new HSM's record. A background thread then fills its folder, empty or as a clone, and starts its
    process. `remove` first creates the marker file `removing`, so that a restarted supervisor finishes the removal; a
    background thread then stops the process and moves the folder away. Meanwhile the HSM's `reported_state`, which
    `hsm.reporting` sets for one block, is shown instead of the state of its process.

    The `replicator` copies created and deleted keys between the HSMs of a cluster, in one thread. Cloning, backing up
    and moving a folder run in that thread too (`run_in_order`), so they never overlap with a copy. Keys are also
    replicated to "program clones": copies of a crypto user's keys that another program opens with SoftHSM.
    """

    def __init__(self, lab: LabFolder, zones: Mapping[str, IPv4Network], effects: Effects, audit: AuditTrail) -> None:
        self._lab = lab
        self._zones = zones
        self._effects = effects
        self._hsms: dict[str, ManagedHsm] = {}
        self._lock = threading.Lock()
        self._builders = ThreadPoolExecutor(BUILDERS, "builder")
        self._audit = audit
        self._program_clones = ProgramClones(lab)
        self._contents = Contents(lab, self.running, effects.undo_key_faults)
        self.on_change: Callable[[str | None], None] = lambda _: None
        """Called with the id of a started HSM before it counts as running, and with None after one is removed."""
        self.on_activated: Callable[[str], None] = lambda _: None
        """Called with the id of a cluster after one of its HSMs is activated."""
        self.on_faulty_clone: Callable[[str, str], None] = lambda _origin, _clone: None
        """Called with both ids after an HSM was cloned from the one that the fault `clone-source` names."""
        self.on_clone: Callable[[Collection[str], str], None] = lambda _working, _clone: None
        """Called with the ids of the working HSMs and of the new one, after it was cloned from one of them."""
        self.replicator = Replicator(self._folder, self._replication_targets, effects, self._copies)
        self.events = ProcessEvents(
            audit=audit,
            replicator=self.replicator,
            folder=self._folder,
            siblings=self.siblings,
            activated=self._notify_activation,
        )
        self.cloner = Cloner(
            contents=self._contents, replicator=self.replicator, clones=self._program_clones, hsms=self.hsms
        )

    def start_all(self) -> None:
        """Start every HSM that has a folder; returns before they run."""
        for path in sorted(self._lab.nodes.glob("*/node.json")):
            folder = NodeFolder(path.parent)
            hsm = ManagedHsm(NodeRecord.read(folder).place, folder)
            self._hsms[hsm.place.hsm_id] = hsm
            if folder.removing.exists():
                self._run_in_background(self._remove, hsm)
            else:
                self.start_later(hsm)

    def hsms(self) -> tuple[ManagedHsm, ...]:
        """Return all HSMs, including those that are being created or removed."""
        with self._lock:
            return tuple(self._hsms.values())

    def hsm(self, hsm_id: str) -> ManagedHsm:
        """Return the HSM with this id. Raises Conflict if there is none, or it is being removed."""
        if not (hsm := self._hsms.get(hsm_id)) or hsm.folder.removing.exists():
            raise Conflict(f"no HSM {hsm_id}", "the lab has none with this id", "hsmctl lab status")
        return hsm

    def siblings(self, hsm_id: str) -> list[str]:
        """Return the ids of the cluster's other HSMs, except those that have no tokens folder yet."""
        cluster_id = self._hsms[hsm_id].place.cluster_id
        others = [hsm for hsm in self.hsms() if hsm.place.cluster_id == cluster_id and hsm.place.hsm_id != hsm_id]
        return [hsm.place.hsm_id for hsm in others if hsm.folder.tokens.exists()]

    def free_address(self, zone: str, wanted: str | None = None, beside: Collection[str] = ()) -> str | None:
        """Return a free IP address in the zone's subnet, or None if there is none.

        Args:
            wanted: If given, the only acceptable address.
            beside: Addresses to treat as used, in addition to those of the HSMs.
        """
        if zone not in self._zones:
            return None
        used = {*beside, *(hsm.place.address for hsm in self.hsms())}
        return free_address(self._zones[zone], used, wanted)

    def build(self, place: HsmPlace, clone_of: str | None) -> None:
        """Create an HSM, empty or as a clone of another HSM or a backup; returns before it runs.

        Faults can change this. If `clone-source` names an HSM of this cluster, that HSM is cloned instead of
        `clone_of`. Under `hsm-failed`, or if the backup is damaged, the new HSM is FAILED and gets no process.
        """
        members = {hsm.place.hsm_id for hsm in self.hsms() if hsm.place.cluster_id == place.cluster_id}
        clone_of = next(
            (source for source in self._effects.clone_sources() if source in members), self._origin(clone_of)
        )
        hsm = self._add(place, clone_of)
        if self._effects.fails_creating(clone_of):
            hsm.reported_state = ProcessState.FAILED
        else:
            self.start_later(hsm)

    def back_up(self, hsm_id: str, backup_id: str) -> bool:
        """Write an HSM's contents to the backup with this id. Return False if the HSM cannot be read."""
        return self.replicator.run_in_order(partial(self._contents.back_up, hsm_id, backup_id)).result()

    def counts(self, hsm_id: str) -> Mapping[str, Any] | None:
        """Return an HSM's `users` and its numbers of `objects`, `session_keys` and `sessions`.

        Returns None if the HSM does not exist or does not answer.
        """
        if hsm := self._hsms.get(hsm_id):
            return hsm.counts()
        return None

    def running(self, hsm_id: str) -> NodeProcess | None:
        """Return the HSM's process, or None if it is not running."""
        return hsm.running if (hsm := self._hsms.get(hsm_id)) else None

    def state(self, hsm_id: str) -> ProcessState:
        """Return the state of the HSM's process; a fault can make it appear to be still building."""
        if not (hsm := self._hsms.get(hsm_id)):
            return ProcessState.GONE
        return ProcessState.BUILDING if self._effects.keeps_creating() else hsm.state

    def certify(self, hsm_id: str, certificate: str, key: str) -> None:
        """Set the certificate and private key (PEM) of the HSM's inner TLS layer."""
        hsm = self._hsms[hsm_id]
        write_private(hsm.folder.certificate, f"{key}\n{certificate}".encode())
        hsm.certify()

    def expire_tokens(self) -> None:
        """Expire all open quorum tokens on every HSM."""
        for hsm in self.hsms():
            hsm.expire_tokens()

    def remove(self, hsm_id: str) -> None:
        """Stop the HSM and move its folder away; returns before that is done."""
        hsm = self._hsms[hsm_id]
        hsm.folder.removing.touch()
        self._run_in_background(self._remove, hsm)

    def replace_hsm(self, hsm_id: str, place: HsmPlace, clone_of: str) -> None:
        """Replace an HSM with a clone of an HSM or a backup, possibly at the same address; returns before it runs."""
        old = self._hsms[hsm_id]
        old.folder.removing.touch()  # first, so that two HSMs never have the same address
        new = self._add(place, self._origin(clone_of))
        new.reported_state = ProcessState.BUILDING
        self._run_in_background(partial(self._finish_replacement, old), new)

    def activate(self, cluster_id: str, admin: str, users: Mapping[str, str]) -> None:
        """Activate the HSMs of a cluster with this admin password, and create crypto users with their passwords.

        The HSMs are restarted, because SoftHSM finds new tokens only at its start.

        Raises:
            Conflict: the cluster has no running HSM.
            Unreachable: an HSM did not restart.
        """
        hsms = [hsm for hsm in self.hsms() if hsm.place.cluster_id == cluster_id]
        if not any(hsm.state is ProcessState.RUNNING for hsm in hsms):
            raise Conflict(f"{cluster_id} has no running HSM", "activation needs one", "hsmctl lab up")
        for hsm in hsms:
            with hsm.lock, hsm.reporting(ProcessState.RUNNING):
                hsm.stop()
                provision.activate(hsm.folder, admin, users)
                self._audit.log_activation(hsm.place, tuple(users))
                self._start_process(hsm)

    def repair(self) -> None:
        """Restart every HSM that is dead or does not answer, unless a fault stops it; returns before they run."""
        for hsm in self.hsms():
            if hsm.folder.removing.exists():
                continue
            if hsm.probe_state() is ProcessState.UNRESPONSIVE:
                hsm.resume(self._effects.behavior(hsm.place.hsm_id))
            if hsm.state is ProcessState.DEAD:
                self.start_later(hsm)

    def start_later(self, hsm: ManagedHsm) -> None:
        """Start an HSM unless a fault keeps it stopped; returns before it runs."""
        if not self._effects.keeps_stopped(hsm.place.hsm_id):
            hsm.reported_state = ProcessState.BUILDING
            self._run_in_background(self._start_or_create, hsm)

    def wait_started(self, seconds: float) -> None:
        """Wait until no HSM is being created or started, at most `seconds`.

        An HSM has a `reported_state` only while its process is being changed, or after its creation has FAILED.
        """
        deadline = time.monotonic() + seconds
        while (
            any(hsm.reported_state not in (None, ProcessState.FAILED) for hsm in self.hsms())
            and time.monotonic() < deadline
        ):
            time.sleep(0.02)

    def close(self) -> None:
        """Stop all HSMs."""
        self._builders.shutdown(wait=False, cancel_futures=True)
        self._stop_all()
        self._builders.shutdown()
        self._stop_all()  # HSMs that were started in the meantime
        self.replicator.close()

    def _add(self, place: HsmPlace, clone_of: str | None) -> ManagedHsm:
        """Register a new HSM and write its record."""
        token_key = secrets.token_hex(TOKEN_KEY_BYTES)
        if clone_of:
            token_key = NodeRecord.read(self._lab.node(clone_of)).token_key
        folder = self._lab.node(place.hsm_id)
        NodeRecord(place=place, clone_of=clone_of, token_key=token_key).write(folder)
        hsm = ManagedHsm(place, folder)
        with self._lock:
            self._hsms[place.hsm_id] = hsm
        return hsm

    def _replication_targets(self, hsm_id: str) -> list[str]:
        """Return the other HSMs of an HSM's cluster; a removed HSM has none."""
        return self.siblings(hsm_id) if hsm_id in self._hsms else []

    def _origin(self, wanted: str | None) -> str | None:
        """Return what a new HSM is cloned from: in place of a failed HSM, one that works."""
        if wanted in self._hsms and self._effects.has_failed(wanted):
            return next(iter(self._working_siblings(wanted)), wanted)
        return wanted

    def _working_siblings(self, hsm_id: str) -> list[str]:
        running_ids = filter(self.running, self.siblings(hsm_id))
        return [sibling_id for sibling_id in running_ids if not self._effects.has_failed(sibling_id)]

    def _copies(self, hsm_id: str) -> list[str]:
        """Return the key copies that other programs have of an HSM's cluster."""
        hsm = self._hsms.get(hsm_id)
        return self._program_clones.names_in(hsm.place.cluster_id) if hsm else []

    def _folder(self, replica: str) -> NodeFolder:
        """Return the folder of a replication target: a program's key copy or an HSM."""
        return self._program_clones.folder(replica) or self._lab.node(replica)

    def _run_in_background(self, task: Callable[[ManagedHsm], None], hsm: ManagedHsm) -> None:
        self._builders.submit(task, hsm).add_done_callback(partial(_log_failure, hsm.place.hsm_id))

    def _start_or_create(self, hsm: ManagedHsm) -> None:
        """Start an HSM, and first fill its folder if it is new.

        Any earlier process that still holds the folder's lock is ended first (`end_owner`).
        """
        with hsm.lock, hsm.reporting(ProcessState.BUILDING):
            end_owner(hsm.folder.lock)
            if not hsm.folder.tokens.exists():
                self._create_contents(hsm)
            self._start_process(hsm)

    def _create_contents(self, hsm: ManagedHsm) -> None:
        record = NodeRecord.read(hsm.folder)
        if record.clone_of is None:
            provision.build_empty(hsm.folder, record)
            self._audit.log_initialization(hsm.place)
        else:
            self.replicator.run_in_order(partial(self._clone, hsm, record, record.clone_of)).result()

    def _clone(self, hsm: ManagedHsm, record: NodeRecord, origin: str) -> None:
        """Fill a new HSM's folder from `origin`, and queue for it the changes that have not reached `origin` yet."""
        self._contents.clone(hsm.folder, record, origin)
        if origin in self._effects.clone_sources():
            self.on_faulty_clone(origin, hsm.place.hsm_id)
        elif origin in (working_ids := self._working_siblings(hsm.place.hsm_id)):
            self.on_clone(working_ids, hsm.place.hsm_id)
        self.replicator.copy_pending(origin, hsm.place.hsm_id)

    def _start_process(self, hsm: ManagedHsm) -> None:
        hsm_id = hsm.place.hsm_id
        hsm.start(partial(self.events.handle, hsm.place))
        self.on_change(hsm_id)
        hsm.set_behavior(self._effects.behavior(hsm_id))

    def _stop_all(self) -> None:
        hsms = self.hsms()
        with ThreadPoolExecutor(max(1, len(hsms))) as pool:
            list(pool.map(ManagedHsm.stop, hsms))

    def _finish_replacement(self, old: ManagedHsm, new: ManagedHsm) -> None:
        self._remove(old)
        self._start_or_create(new)

    def _remove(self, hsm: ManagedHsm) -> None:
        with hsm.lock:
            if self._hsms.get(hsm.place.hsm_id) is hsm:
                hsm.stop()
                self.replicator.run_in_order(partial(self._move_folder, hsm)).result()
        # Outside the replication thread: this calls the CloudHSM API, which may be waiting there for a backup.
        self.on_change(None)

    def _move_folder(self, hsm: ManagedHsm) -> None:
        hsm_id = hsm.place.hsm_id
        self._lab.removed.mkdir(mode=0o700, exist_ok=True)
        hsm.folder.path.replace(self._lab.removed / hsm_id)
        with self._lock:
            del self._hsms[hsm_id]
        self.replicator.forget(hsm_id)
        self._effects.remove_faults(hsm_id)

    def _notify_activation(self, place: HsmPlace) -> None:
        # The service then backs up this HSM, so the thread that reads the HSM's answers must not wait here.
        activated = self._builders.submit(self.on_activated, place.cluster_id)
        activated.add_done_callback(partial(_log_failure, place.hsm_id))


def _log_failure(hsm_id: str, future: Future[None]) -> None:
    """Log a failure, because no caller waits for the result of a background task."""
    if not future.cancelled() and (error := future.exception()):
        _log.error("%s: %s", hsm_id, error, exc_info=None if isinstance(error, HsmctlError) else error)
