"""A team's account in memory: the ordinary world with KMS, a configuration file, real state folders and a bucket.

HSMs take minutes to come and go, and counts and logs are late.
"""

import shlex
import threading
from collections.abc import Callable
from contextlib import chdir
from contextvars import Context as Variables
from functools import cache
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import BestAvailableEncryption, Encoding, PrivateFormat
from support.changes.ordinary_world import make_ordinary, usable
from support.changes.scenes import _files, _Ids
from support.command_run import Ran, hsmctl
from support.initialization import certificates
from support.kms.kms_world import KmsWorld
from support.model.cloudwatch import CloudWatch
from support.model.harm import HarmWatch
from support.model.timeline import MachineClock
from support.routine.cloud import ConfiguredHosts, RoutineCloud
from support.state.team_world import MemoryBucket
from support.world import ACCOUNT, CLUSTER, NOW, REGION, World

from hsmctl.aws.cluster import Certificates, Cluster
from hsmctl.base.settings import Context
from hsmctl.base.settings.loader import read
from hsmctl.cluster.io.audit_log import AwsAuditLog
from hsmctl.cluster.io.metrics import AwsMetrics
from hsmctl.connection import Connection
from hsmctl.connection.adapters import login_gate
from hsmctl.state.rules.lease import LOCKS

LAPTOP = "laptop"
"""The machine that does the jobs."""
UNTOUCHED_KEY = "ledger"
"""No job changes this key."""
_SETTINGS = f"""\
default_context = "prod"
[context.prod]
region = "{REGION}"
account_id = "{ACCOUNT}"
customer_ca = "ca.pem"
user = "crypto_user"
password = {{ secretsmanager = "hsm/crypto_user" }}
passwords.admin = {{ secretsmanager = "hsm/admin" }}
passwords.ann = {{ ssm = "/hsm/ann" }}
clients = [{{ name = "app1", host = "app1" }}, {{ name = "app2", host = "app2" }}]
"""


@cache
def _authority() -> certificates.Issuer:
    return certificates.root("customer", NOW, rsa.generate_private_key(65537, 2048), days=(-30, 7300))


class RoutineWorld(KmsWorld):
    """The cluster `orders` with three HSMs. All machines read one configuration."""

    def __init__(self, folder: Path, *, shares_state: bool = True) -> None:
        super().__init__(folder)
        make_ordinary(self)
        self.tokens.held[CLUSTER].append(usable(UNTOUCHED_KEY))
        self.contents = self.consoles.cluster
        self.plane = RoutineCloud(self.plane, self.contents, self.trail.events)
        self.aws.plane = self.plane
        self.backups.plane = self.plane
        self.clock = MachineClock(self.plane.timeline)
        self.clock.sleep = self._sleep
        self.clients.now = self.clock.now
        self.clients.ca = _authority().pem
        self.clients.configure = self.plane.harms.watched_configuration(self.clients.configure)
        self.plane.harms.read_clients = ConfiguredHosts(self, self.contents, gate=None).running_clients
        self.bucket = MemoryBucket(self.clock)
        self.meanwhile: Callable[[], object] | None = None
        """Called after each step and each wait of a job. It may run commands."""
        self.finished_steps = 0
        self._passing_time = threading.Lock()
        signed = _authority().sign(certificates.csr(ec.generate_private_key(ec.SECP256R1())), NOW)
        self.plane.change(CLUSTER, tags={"Name": "orders"}, certificates=Certificates(cluster=signed))
        settings = _SETTINGS + ('state = "s3://acme-ops/hsmctl"\n' if shares_state else "")
        files = {
            "config.toml": settings.encode(),
            "ca.pem": _authority().pem.encode(),
            "ca.key": _authority().key.private_bytes(
                Encoding.PEM, PrivateFormat.PKCS8, BestAvailableEncryption(b"correct horse")
            ),
        }
        for name, content in (_files() | files).items():
            (folder / name).touch(0o600)
            (folder / name).write_bytes(content)

    @property
    def orders(self) -> Cluster:
        return self.plane.held[CLUSTER]

    def hsmctl(self, context: Context | None = None, *, folder: Path | None = None, **options) -> Connection:
        """Connect a machine, by default the laptop with the settings as they are now."""
        context = context or read(self.folder / "config.toml")["prod"]
        return World.hsmctl(self, context, folder=folder or self.folder / LAPTOP, **options)

    def stand_in(self, connection: Connection) -> None:
        super().stand_in(connection)
        del connection.history, connection.initializations, connection.holds
        connection.bucket = self.bucket if connection.context.state else None
        connection.consoles = ConfiguredHosts(self, self.contents, login_gate(connection, connection.breaker))
        connection.journal = _PausingJournal(connection.state.journal, self.plane.harms, self._end_step)
        cloudwatch = CloudWatch(self.plane, self.clock, is_late=True)
        connection.outside |= {AwsMetrics: cloudwatch, AwsAuditLog: cloudwatch}

    def type(self, line: str, machine: str = LAPTOP, context: Context | None = None) -> Ran:
        """Run a command line, with the placeholders of a `Scene`."""
        words = shlex.split(line.format_map(_Ids(self)))
        environ = {"HSMCTL_CONFIG": str(self.folder / "config.toml")}
        with chdir(self.folder):
            ran = hsmctl(self, *words, context=context, folder=self.folder / machine, environ=environ)
        self.plane.follow_contents()
        return ran

    def pause(self) -> None:
        """Call `meanwhile`, as if in another process."""
        self.plane.follow_contents()
        meanwhile = self.meanwhile
        if meanwhile and threading.current_thread() is threading.main_thread():
            self.meanwhile = None
            try:
                Variables().run(meanwhile)
            finally:
                self.meanwhile = meanwhile

    def _end_step(self) -> None:
        self.finished_steps += 1
        self.pause()

    def _sleep(self, seconds: float) -> None:
        with self._passing_time:
            self.plane.follow_contents()
            self.plane.timeline.sleep(seconds)
            for key, (body, version, _) in list(self.bucket.objects.items()):
                if key.startswith(LOCKS):  # their holders renew them by the real clock
                    self.bucket.objects[key] = body, version, self.clock.monotonic()
        self.pause()


class _PausingJournal:
    def __init__(self, journal, harms: HarmWatch, pause: Callable[[], None]) -> None:
        self._journal = journal
        self._harms = harms
        self._pause = pause

    def append(self, kind, fields):
        self._journal.append(kind, fields)
        self._harms.note_record(kind, fields)
        if kind == "step-done":
            self._pause()

    def __getattr__(self, name):
        return getattr(self._journal, name)
