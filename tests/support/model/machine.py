"""One operator's machine: its context, clock and real state folder. It runs command lines and keeps a UI open."""

import asyncio
import shlex
from contextlib import nullcontext
from functools import cached_property

from support.command_run import Ran, hsmctl
from support.full_disk import full_disk
from support.host.memory_clients import ADMIN_PASSWORD
from support.model.client_hosts import ClientHosts
from support.model.cloud import Killed
from support.model.cloudwatch import CloudWatch
from support.world import ACCOUNT, REGION, World

from hsmctl.base.errors import Denied, ExitCode
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings import Context
from hsmctl.base.settings.entries import ClientEntry, ClusterEntry
from hsmctl.base.state_url import StateUrl
from hsmctl.cluster.io.audit_log import AwsAuditLog
from hsmctl.cluster.io.metrics import AwsMetrics
from hsmctl.host.rules.skipped_hosts import HostDown
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.state.session.session_group import SessionGroup
from hsmctl.token.io.pin_breaker import FileBreaker

KILLED = 137


class Machine(World):
    def __init__(self, folder, cloud, bucket, clock, owners, setting):
        """`owners` are the crypto users whose passwords it has."""
        super().__init__(keys=(), clock=clock, plane=cloud)
        folder.mkdir(mode=0o700)
        self.name = folder.name
        self.folder = folder
        self.owners = owners
        self.has_damaged_breaker = False
        self.bucket = bucket if setting.shares_state else None
        self.consoles = ClientHosts(cloud, clock, FileBreaker(folder, clock), reads_each_hsm=setting.reads_each_hsm)
        self._cloudwatch = CloudWatch(cloud, clock, is_late=setting.is_late)
        self.clients.configure = cloud.harms.watched_configuration(self.clients.configure)
        self.context = self._context()

    def run(self, line, context=None):
        words = shlex.split(line)
        self.plane.harms.given_overrides = {word for word in words if word.startswith("--allow-")}
        try:
            with full_disk() if self.plane.mishaps.disk_full else nullcontext():
                ran = hsmctl(self, *words, context=context or self.context, folder=self.folder)
        except Killed:
            ran = Ran(KILLED, "", "")
        self.plane.harms.given_overrides = set()
        assert ran.code != ExitCode.BUG, f"a command fails with a bug: {line}\n{ran.err}"
        assert "--help" not in ran.err, f"a command is not understood: {line}\n{ran.err}"
        return ran

    def ui_problems(self):
        """The list of the UI after its key for refreshing."""
        self.ui_fleet()
        return SessionGroup([self._ui]).problems

    def ui_fleet(self):
        """What the UI knows after its key for refreshing."""

        async def refresh():
            await self._ui.look()
            await self._ui.refresh_status(afresh=True)

        self._follow_cloud()
        self._follow_obstacles()
        asyncio.run(refresh())
        return self._ui.fleet

    def check_in_ui(self, cluster_id, options):
        async def check():
            await self._ui.look()
            await self._ui.check(self._ui.fleet.cluster(cluster_id), options)

        asyncio.run(check())

    def connects(self, host, hsm_id):
        is_reached = any(hsm_id in cluster.reached for cluster in self.plane.true.values())
        return is_reached and host not in self.clients.errors

    def stand_in(self, connection):
        self._follow_cloud()
        self._follow_obstacles()
        super().stand_in(connection)
        del connection.history, connection.initializations, connection.holds
        connection.bucket = self.bucket
        connection.journal = _WatchedJournal(connection.state.journal, self.plane)
        connection.outside |= {AwsMetrics: self._cloudwatch, AwsAuditLog: self._cloudwatch}

    @cached_property
    def _ui(self):
        return ContextSession(self.hsmctl(self.context, folder=self.folder), lambda _: None)

    def _follow_cloud(self):
        self.clients.hosts = self.plane.configured or {
            host: self.consoles.addresses(host) for host in self.consoles.names()
        }

    def _follow_obstacles(self):
        stopped_hosts = [cluster.host for cluster in self.plane.true.values() if "host down" in cluster.obstacles]
        self.clients.errors = {host: HostDown(f"cannot connect to {host}", "timed out") for host in stopped_hosts}
        self.estate.stores_error = None
        if "kms denied" in self.plane.obstacles:
            self.estate.stores_error = Denied("kms:DescribeCustomKeyStores", "not authorized")

    def _context(self):
        password_file = self.folder / "password"
        password_file.touch(mode=0o600)
        password_file.write_text(ADMIN_PASSWORD)
        password = Source(SourceKind.FILE, (str(password_file),))
        logins = {}
        if self.owners:
            logins = {"user": self.owners[0], "password": password, "crypto_users": self.owners[1:]}
        clusters = self.plane.true.values()
        return Context(
            name="prod",
            region=REGION,
            account_id=ACCOUNT,
            clients=tuple(ClientEntry(name=cluster.host, host=f"{cluster.host}.invalid") for cluster in clusters),
            cluster={cluster.cluster_id: ClusterEntry(clients=(cluster.host,)) for cluster in clusters},
            passwords=dict.fromkeys(self.owners[1:], password),
            state=StateUrl("acme-ops", "hsmctl/") if self.bucket else None,
            **logins,
        )


class _WatchedJournal:
    """The real journal; the process can die before and after each record."""

    def __init__(self, journal, cloud):
        self._journal = journal
        self._cloud = cloud

    def append(self, kind, fields):
        self._cloud.call()
        if kind == "operation-started":
            self._cloud.open_operations.add(fields["operation"])
        self._journal.append(kind, fields)
        self._cloud.harms.note_record(kind, fields)
        if kind in ("operation-finished", "operation-abandoned", "operation-refused"):
            self._cloud.open_operations.discard(fields["operation"])
        if kind == "step-started":
            self._cloud.running_step = (fields["operation"], fields["number"])
        self._cloud.after_record(kind, fields)
        self._cloud.call()

    def __getattr__(self, name):
        return getattr(self._journal, name)
