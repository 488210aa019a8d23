"""The sample applications of `lab up --workload`, which keep creating, using and deleting keys on the lab's HSMs.

They run as threads of the lab's daemon and give checks and metrics a cluster that changes. They connect to the HSMs as
any client does, so injected faults affect them too.
"""

import logging
import random
import secrets
import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

from hsmctl.lab.client.configuration_file import PORT, SdkClusterEntry
from hsmctl.lab.client.connection import Disconnected, HsmConnection, HsmRefusal
from hsmctl.lab.configuration import Options
from hsmctl.lab.context import CRYPTO_USER, OTHER_USER
from hsmctl.lab.folder import LabFolder
from hsmctl.lab.hsm.audit_log import AuditTrail
from hsmctl.lab.hsm.fleet import Fleet
from hsmctl.lab.hsm.object_file import CKO_SECRET_KEY

_APPLICATION_NAMES = {CRYPTO_USER: "orders", OTHER_USER: "batch"}
"""The name of each crypto user's application. The labels of the application's keys begin with it."""
_CONNECT_SECONDS = 5.0
_FIRST_COPY_SECONDS = 0.3
"""Time for the master key to reach the other HSMs, unless copies are slowed down."""
_SESSION_SECONDS = 20.0
"""The shortest interval at which an application closes its oldest session, and with it one session key."""
_MAX_JOB_KEYS = 50
"""An application with more short-lived keys than this deletes one whenever it can."""
_BLOCK = bytes(16).hex()
_ENCRYPT_ARGUMENTS = {"how": "encrypt", "data": _BLOCK, "mechanism": {"name": "AES_CBC", "iv": _BLOCK}}
_KEY_ATTRIBUTES = {
    **dict.fromkeys(("encrypt", "decrypt", "sensitive"), "true"),
    **dict.fromkeys(("sign", "verify", "wrap", "unwrap", "derive"), "false"),
}

_log = logging.getLogger(__name__)


class Workload:
    """Runs one application for each of two crypto users, if the lab's options ask for them."""

    def __init__(self, lab: LabFolder, fleet: Fleet, audit: AuditTrail, options: Options) -> None:
        self._audit = audit
        self._lab = lab
        self._fleet = fleet
        self._options = options
        self._stopping = threading.Event()
        self.is_running = False
        self.on_connected: Callable[[], None] = lambda: None
        """Called when an application has its sessions and its master key."""

    @property
    def users(self) -> tuple[str, ...]:
        """The crypto users that the applications need."""
        if self._options.key_changes:
            return tuple(_APPLICATION_NAMES)
        return ()

    def start(self, cluster_id: str, customer_ca: Path) -> None:
        """Start the applications on this cluster, unless they are already running or the lab has none."""
        if self.is_running or not self.users:
            return
        self.is_running = True
        cluster = SdkClusterEntry(
            cluster_id=cluster_id, addresses=(), ca=customer_ca, certificate=None, key=None, availability_check=False
        )
        for user in self.users:
            application = Application(
                user,
                self._lab.secret(user).read_text().removesuffix("\n"),
                cluster,
                lambda: self._addresses(cluster_id),
                self._options.copy_time,
                log_session_key=partial(self._log_session_key, user),
            )
            threading.Thread(
                target=self._run_application, args=(application,), name=f"workload {user}", daemon=True
            ).start()

    def stop(self) -> None:
        """Let each application end after its current step."""
        self._stopping.set()

    def _run_application(self, application: Application) -> None:
        """Run an application's steps at random moments until the workload stops.

        The average rate is that of the option `key_changes`, however long a step takes.
        """
        steps_per_second = self._options.key_changes / 3600 / len(_APPLICATION_NAMES)
        application.step()
        due = time.monotonic() + random.expovariate(steps_per_second)
        if not self._stopping.wait(_FIRST_COPY_SECONDS):
            self.on_connected()
        while not self._stopping.wait(max(0.0, due - time.monotonic())):
            due = time.monotonic() + random.expovariate(steps_per_second)
            application.step()

    def _log_session_key(self, user: str, address: str) -> None:
        """An HSM's process reports only token keys, but CloudHSM logs session keys too."""
        for hsm in self._fleet.hsms():
            if hsm.place.address == address:
                self._audit.log_session_key(hsm.place, user)

    def _addresses(self, cluster_id: str) -> list[str]:
        """Return the addresses of the cluster's HSMs whose process is running and not frozen."""
        return [
            hsm.place.address
            for hsm in self._fleet.hsms()
            if hsm.place.cluster_id == cluster_id and (process := hsm.running) and not process.stopped
        ]


class _TokenKey(NamedTuple):
    """A short-lived token key: its key-reference, and when it was created on the monotonic clock."""

    reference: str
    created: float


class _Session(NamedTuple):
    connection: HsmConnection
    key_handle: int
    """The handle of the session key that was created in this session."""


class Application:
    """One sample application, which holds a session with each HSM.

    It keeps a permanent key `NAME-master`, and creates and deletes short-lived keys `NAME-job-…`.
    """

    def __init__(
        self,
        user: str,
        password: str,
        cluster: SdkClusterEntry,
        addresses: Callable[[], Sequence[str]],
        copy_time: float,
        *,
        log_session_key: Callable[[str], None],
    ) -> None:
        self._log_session_key = log_session_key
        self._user = user
        self._password = password
        self._cluster = cluster
        self._addresses = addresses
        self._copy_time = copy_time
        self._master_label = f"{_APPLICATION_NAMES[user]}-master"
        self._master_key = {"class": CKO_SECRET_KEY, "id": "", "label": self._master_label.encode().hex()}
        self._job_prefix = f"{_APPLICATION_NAMES[user]}-job-"
        self._sessions: dict[str, _Session] = {}
        """By address, oldest first."""
        self._refused_by: set[str] = set()
        """The addresses that refused the login; another attempt could lock the user."""
        self._session_ended = time.monotonic()
        self._has_master = False
        self._job_keys = deque[_TokenKey]()

    def step(self) -> None:
        """Create or delete one token key, and use a token key and a session key; failures are logged.

        The first step only finds or creates the master key. The request `bench` encrypts with the session key that
        `bench-key` created, and `use` encrypts with the master key.
        """
        self._renew_sessions()
        if not self._sessions:
            return
        session = random.choice(list(self._sessions.values()))  # noqa: S311 - it balances load
        try:
            if not self._has_master:
                self._adopt_existing_keys(session.connection)
                return
            self._create_or_delete_job_key(session.connection)
            session.connection.ask("bench", handle=session.key_handle, seconds=0.001, **_ENCRYPT_ARGUMENTS)
            self._log_session_key(session.connection.host)
            session.connection.ask("use", key=self._master_key, **_ENCRYPT_ARGUMENTS)
        except HsmRefusal as refusal:
            _log.warning("%s: %s refused: %s", self._user, session.connection.host, refusal)
        except Disconnected:
            self._end_session(session.connection.host)

    def _renew_sessions(self) -> None:
        """Close the sessions of vanished HSMs and now and then the oldest one; open the missing ones."""
        addresses = self._addresses()
        for address in self._sessions.keys() - set(addresses):
            self._end_session(address)
        if self._sessions and time.monotonic() - self._session_ended > _SESSION_SECONDS:
            self._end_session(next(iter(self._sessions)))
        for address in set(addresses) - self._sessions.keys() - self._refused_by:
            self._begin_session(address)

    def _begin_session(self, address: str) -> None:
        try:
            connection = HsmConnection(address, PORT, self._cluster, _CONNECT_SECONDS)
        except Disconnected, HsmRefusal:
            return
        try:
            connection.ask("login", user=self._user, password=self._password, token={"tokens": []})
            self._sessions[address] = _Session(
                connection, connection.ask("bench-key", kind="aes", size="256")["handle"]
            )
        except HsmRefusal as refusal:
            _log.warning("%s gives up on %s: %s", self._user, address, refusal)
            self._refused_by.add(address)
            connection.close()
        except Disconnected:
            return

    def _end_session(self, address: str) -> None:
        if session := self._sessions.pop(address, None):
            session.connection.close()
        self._session_ended = time.monotonic()

    def _adopt_existing_keys(self, connection: HsmConnection) -> None:
        """Find the keys of an earlier run on any HSM, and create the master key if there is none."""
        labels = {
            key["reference"]: key["attributes"]["label"]
            for session in self._sessions.values()
            for batch in session.connection.stream("key list")
            for key in batch["keys"]
        }
        now = time.monotonic()
        self._job_keys = deque(
            _TokenKey(reference, now) for reference, label in labels.items() if label.startswith(self._job_prefix)
        )
        if self._master_label not in labels.values():
            _generate_key(connection, self._master_label)
        self._has_master = True

    def _create_or_delete_job_key(self, connection: HsmConnection) -> None:
        if self._may_delete() and (len(self._job_keys) > _MAX_JOB_KEYS or secrets.randbelow(2)):
            self._delete_key(self._job_keys.popleft().reference)
        else:
            reference = _generate_key(connection, self._job_prefix + secrets.token_hex(4))
            self._job_keys.append(_TokenKey(reference, time.monotonic()))

    def _may_delete(self) -> bool:
        """Return whether the oldest short-lived key has had time to reach every HSM."""
        return bool(self._job_keys) and time.monotonic() - self._job_keys[0].created > self._copy_time + 1

    def _delete_key(self, reference: str) -> None:
        """Delete a key on every HSM, as the client does."""
        for address, session in list(self._sessions.items()):
            try:
                session.connection.ask("key delete", reference=reference)
            except HsmRefusal:
                continue  # this HSM does not have it
            except Disconnected:
                self._end_session(address)


def _generate_key(connection: HsmConnection, label: str) -> str:
    """Generate an AES token key; returns its key-reference."""
    answer = connection.ask(
        "key generate",
        kind="aes",
        size="256",
        label=label.encode().hex(),
        id="",
        extractable=False,
        attributes={"secret-key": _KEY_ATTRIBUTES},
    )
    return str(answer["references"]["secret-key"])
