"""The services that only read: whether clusters are healthy, in sync and reachable, and what happened to them."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import timedelta
from functools import cached_property, partial
from typing import TYPE_CHECKING

from hsmctl.base.errors import Conflict, HsmctlError, Unreachable
from hsmctl.base.settings import ContextKind
from hsmctl.connection import Connection

if TYPE_CHECKING:
    from hsmctl.aws.cluster import Backup, Cluster
    from hsmctl.aws.session import CloudHsmPlane
    from hsmctl.change.holds import HoldService
    from hsmctl.change.operations import Operations, Playbook
    from hsmctl.change.rules.left_behind import LeftBehind
    from hsmctl.change.rules.operation import Operation
    from hsmctl.cluster.region_listing import RegionSource
    from hsmctl.cluster.safety_checks import SafetyCheckService
    from hsmctl.host.ports import ClientHosts
    from hsmctl.key.refused_logins import LoginService
    from hsmctl.net.collect import NetCollectService
    from hsmctl.net.probe import ProbeService
    from hsmctl.status.ports import Exporter
    from hsmctl.status.rules.unfinished import UnfinishedWork
    from hsmctl.status.status import StatusService
    from hsmctl.status.timeline import TimelineService
    from hsmctl.status.unfinished import UnfinishedService
    from hsmctl.sync.cluster_check import EvidenceService
    from hsmctl.sync.ports import History
    from hsmctl.sync.replica_check import SyncService
    from hsmctl.team.team import TeamService
    from hsmctl.token.ports import SignatureVerifier

_TRIES_IN_EACH_REGION = 2
_NET_SECONDS, _NET_PART = 60.0, 0.9
"""The time for a snapshot of the network: this part of a command's time limit, so that what was read is still shown."""
_COUNTS_SPAN = timedelta(minutes=15)
LAB_COUNTS_SPAN = timedelta(seconds=150)
"""The lab replicates within seconds, so its last value is enough; that one is up to two minutes old."""


@dataclass
class ReadingServices(Connection):
    """The services of one context that change nothing in AWS and on HSMs."""

    @cached_property
    def status(self) -> StatusService:
        """The state of clusters in one verdict."""
        from hsmctl.status.client_reach import reach
        from hsmctl.status.status import StatusService

        operations, safety_checks = self.operations, self.safety_checks
        return StatusService(
            clock=safety_checks.clock,
            plane=safety_checks.plane,
            identity=operations.identity,
            wanted=self.context.clusters,
            metrics=safety_checks.metrics,
            key_stores=safety_checks.key_stores,
            holds=safety_checks.holds,
            certificate_checker=self.ports.certificate_checker,
            customer_ca=self._customer_ca,
            history=self.history,
            unfinished=self.unfinished,
            journal_losses=operations.lost,
            evidence=self.evidence,
            reach=reach(self.context, self.net) if any(entry.source for entry in self.context.clients) else None,
        )

    @cached_property
    def unfinished(self) -> UnfinishedService:
        """Interrupted operations, and what drills left."""
        from hsmctl.status.unfinished import UnfinishedService

        return UnfinishedService(
            context=self.context, plane=lambda: self.aws.plane, operations=self.operations, remains=self._remains
        )

    def _remains(self, operations: Sequence[Operation]) -> list[UnfinishedWork]:
        """What the journal's drills left, as `recovery clean` finds it."""
        from hsmctl.recovery.rules.drill_steps import leftovers
        from hsmctl.status.rules.unfinished import of_remains

        clusters = {each.cluster_id: each for each in self.aws.plane.clusters()}
        return [
            of_remains(each.cluster_id, each.drill, clusters.get(each.cluster_id), each.operation.updated_at)
            for each in leftovers([*clusters.values()], self.aws.plane.backups(), operations)
            if each.operation and not each.resume
        ]

    def left_behind(self, operation: Operation, playbook: Callable[[str], Playbook] | None) -> tuple[LeftBehind, ...]:
        """What an operation leaves unless it is finished; with `playbook`, AWS is asked for unrecorded ids."""
        from hsmctl.change.created import with_ids
        from hsmctl.change.rules.left_behind import left_behind

        with suppress(HsmctlError):  # a context without AWS
            if playbook and operation.plan.account and operation.plan.region == self.aws.plane.region:
                operation = with_ids(operation, partial(playbook, operation.plan.noun), self._copies, self.clock)
        return left_behind(operation, self.context.price_per_hour, self.context.name)

    def _copies(self, backup_id: str, region: str) -> Sequence[Backup]:
        return self.ports.backups.copies(backup_id, region)

    def _customer_ca(self) -> str | None:
        """The customer CA's certificate; None where the context names none.

        Raises:
            Unreachable: it cannot be read.
        """
        from hsmctl.base.pem import read_certificates

        path = self.context.customer_ca
        if path is None:
            return None
        try:
            return read_certificates(path)
        except OSError as error:
            raise Unreachable(str(path), error.strerror or str(error), "hsmctl config check") from error

    @cached_property
    def exporter(self) -> Exporter:
        """Writes metrics for Prometheus."""
        from hsmctl.status.io.prometheus import PrometheusExporter

        return PrometheusExporter()

    @cached_property
    def timeline(self) -> TimelineService:
        """The events of clusters."""
        from hsmctl.status.timeline import TimelineService

        return TimelineService(
            clock=self.clock,
            plane=self.aws.plane,
            trail=self.ports.trail,
            audit=self.ports.audit,
            journal=self.journal,
            identity=self.identity,
        )

    def places(self, regions: Sequence[str], *, everywhere: bool, named: bool) -> list[RegionSource]:
        """The regions to list clusters of: these, all that CloudHSM is in, or the context's own.

        `named` shows the context's name. A region that fails is asked once more at most, so that the others need not
        wait for it.
        """
        from hsmctl.cluster.region_listing import RegionSource

        wanted = self.aws.regions() if everywhere else list(regions) or [self.aws.plane.region]
        planes = [self.aws.plane_in(region, _TRIES_IN_EACH_REGION) for region in wanted]
        ids = () if everywhere or regions else self.context.clusters
        name = self.context.name if named else ""
        return [RegionSource(name, plane.region, partial(_existing, plane, ids)) for plane in planes]

    @cached_property
    def safety_checks(self) -> SafetyCheckService:
        """The safety checks before an HSM or a cluster is removed."""
        from hsmctl.cluster.safety_checks import SafetyCheckService

        return SafetyCheckService(
            clock=self.clock,
            plane=self.aws.plane,
            holds=self.ports.holds,
            key_stores=self.ports.key_stores,
            metrics=self.ports.metrics,
            customer_ca=self.ports.customer_ca,
            span=LAB_COUNTS_SPAN if self.context.kind is ContextKind.LAB else _COUNTS_SPAN,
        )

    @cached_property
    def operations(self) -> Operations:
        """Applies plans, and resumes interrupted ones."""
        from hsmctl.change.operations import Operations

        return Operations(
            clock=self.clock,
            journal=self.journal,
            locks=self.ports.locks,
            identity=self.identity,
            cluster=self._cluster,
            new_id=_new_id,
            region=lambda: self.aws.plane.region,
            guard=self.check_may_write,
        )

    def _cluster(self, cluster_id: str) -> Cluster:
        """The cluster as AWS describes it now."""
        found = self.aws.plane.clusters([cluster_id])
        if not found:
            why = f"no such cluster in {self.aws.plane.region}"
            raise Conflict(f"{cluster_id} not found", why, "hsmctl cluster list")
        return found[0]

    @cached_property
    def sync(self) -> SyncService:
        """Compares the keys of replicas. The lab's keys may all prove themselves, and none of them is late."""
        from hsmctl.sync.replica_check import SyncService
        from hsmctl.sync.rules.confirmation import GRACE
        from hsmctl.token.rules.proof import ProofPermission

        in_lab = self.context.kind is ContextKind.LAB
        return SyncService(
            clock=self.clock,
            tokens=self.tokens,
            login=self.login,
            permission=ProofPermission(everything=in_lab, patterns=self.context.deep_allow),
            verifier=_verifier,
            history=self.history,
            grace=timedelta(0) if in_lab else GRACE,
        )

    @cached_property
    def history(self) -> History:
        """Earlier sync checks."""
        return self.ports.history

    @cached_property
    def evidence(self) -> EvidenceService:
        """What AWS and cloudhsm-cli report about a cluster whose HSMs cannot be asked one by one."""
        from hsmctl.sync.cluster_check import EvidenceService

        return EvidenceService(
            clock=self.clock,
            console=self.console,
            metrics=lambda: self.safety_checks.metrics,
            audit=lambda: self.timeline.audit,
            login=self.checking_login,
            history=lambda: self.history,
        )

    @cached_property
    def hold(self) -> HoldService:
        """Holds on clusters."""
        from getpass import getuser

        from hsmctl.change.holds import HoldService

        return HoldService(clock=self.clock, journal=self.journal, holds=self.ports.holds, user=getuser)

    @cached_property
    def team(self) -> TeamService:
        """The state that a team shares, and the journal."""
        from hsmctl.team.team import TeamService

        return TeamService(self.ports.stored, self.check_may_write)

    @cached_property
    def logins(self) -> LoginService:
        """Refused logins, whatever the context."""
        from hsmctl.key.refused_logins import LoginService

        return LoginService(breaker=self.ports.breaker, journal=self.journal)

    @cached_property
    def net(self) -> NetCollectService:
        """Snapshots of the network between clients and HSMs."""
        from hsmctl.net.collect import NetCollectService

        return NetCollectService(
            clock=self.clock,
            identity=self.identity,
            reader=self.ports.network,
            cache=self.ports.network_cache,
            seconds=_NET_PART * (self.time_limit or _NET_SECONDS),
        )

    @property
    def hosts(self) -> ClientHosts:
        """The client hosts that SSH reaches, and this machine."""
        return self.ports.hosts

    @cached_property
    def probe(self) -> ProbeService:
        """Tries connections to HSMs from client hosts."""
        from hsmctl.net.io.probe import TlsProber
        from hsmctl.net.probe import ProbeService

        prober = TlsProber(self.clock, self.context.customer_ca)
        return ProbeService(clock=self.clock, hosts=self.hosts, prober=prober)


def _existing(plane: CloudHsmPlane, ids: Sequence[str]) -> Sequence[Cluster]:
    """The clusters of a region that are not deleted."""
    from hsmctl.aws.cluster import ClusterState

    return [cluster for cluster in plane.clusters(ids) if cluster.state is not ClusterState.DELETED]


def _new_id() -> str:
    """A fresh operation id, sortable by time."""
    from ulid import ULID

    return str(ULID())


def _verifier() -> SignatureVerifier:
    from hsmctl.token.io.ecdsa import CryptographyVerifier

    return CryptographyVerifier()
