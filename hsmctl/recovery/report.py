"""Reads what a cluster's recovery depends on, at home and in other regions."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import timedelta
from functools import partial

from hsmctl.aws.cluster import Backup, Cluster
from hsmctl.base.errors import UsageError
from hsmctl.base.evidence import Outcome
from hsmctl.cluster.backups import Backups
from hsmctl.cluster.io.customer_ca import FileCustomerCa
from hsmctl.cluster.io.security_groups import AwsClusterGroups
from hsmctl.cluster.parked import ParkedClusters
from hsmctl.cluster.rules.past_drills import RECORD, PastDrill, unresolved_failure, without_failed
from hsmctl.connection import Service
from hsmctl.recovery.io.account import AwsRecoveryAccount
from hsmctl.recovery.manifests import Manifests
from hsmctl.recovery.rules import proof, standby
from hsmctl.recovery.rules.client_loss import entries_for, knows
from hsmctl.recovery.rules.drill import DrillResult, drill_results, ready_backups
from hsmctl.recovery.rules.finding import BAD, RecoveryFinding, worst
from hsmctl.recovery.rules.proof import PROOF_AGE, RecoveryReport
from hsmctl.recovery.rules.standby import StandbyRegion
from hsmctl.recovery.timed_reads import TimedReads
from hsmctl.status.rules.drill_leftovers import leftovers


class RecoveryReports(Service):
    """Makes recovery reports. It changes nothing and needs no password."""

    def report(
        self, cluster: Cluster, *, seconds: float, region: str | None = None, most: timedelta = PROOF_AGE
    ) -> RecoveryReport:
        """Report on a cluster; `region` is the one that should take over, `most` the maximum age of a proof."""
        reads = TimedReads(self.clock, seconds)
        search = TimedReads(self.clock, seconds / 2)
        searching = search.start_each(self._others(region), partial(self._region, cluster))
        backups = self.plane.backups()
        drills = self._drills(cluster.cluster_id)
        past = self.use(Backups).drills()
        home = tuple(self._home(cluster, backups, drills, past, most, reads))
        usable = ready_backups(without_failed(backups, past), cluster.cluster_id)
        newest = next((each.backup_id for each in usable), "BACKUP")
        regions = searching()
        if found := standby.best(regions, region):
            copy = standby.of_copy(found, newest, past, self.clock.now())
            away = (copy, *self._standby(cluster, found, max(1, len(cluster.active_hsms)), past, reads))
        else:
            away = (standby.of_no_region(regions, newest),)
        if proof.is_just_restored(cluster, backups, past, self.clock.now()):
            home = tuple(proof.before_first_backup(finding, cluster) for finding in home)
            away = (proof.before_first_backup(away[0], cluster), *away[1:])
        return RecoveryReport(
            cluster_id=cluster.cluster_id,
            level=worst((*home, *away)),
            proof=proof.newest_proof(drills),
            home=home,
            standby_region=found.name if found else region,
            standby=away,
        )

    def _others(self, wanted: str | None) -> list[str]:
        others = [name for name in self.aws.regions() if name != self.plane.region]
        if wanted is not None and wanted not in others:
            why = "it is not another region of this account with CloudHSM"
            raise UsageError(f"--to {wanted}", why, f"choose one of: {', '.join(others) or 'none'}")
        if wanted:
            return [wanted]
        return others

    def _region(self, cluster: Cluster, name: str) -> StandbyRegion:
        plane = self.aws.plane_in(name, tries=2)
        return standby.standby_region(name, cluster, plane.clusters(), plane.backups())

    def _drills(self, cluster_id: str) -> list[DrillResult]:
        """Return the cluster's drills, newest first."""
        every = drill_results(self.journal.summary().records_of(RECORD)).values()
        return sorted((each for each in every if each.cluster_id == cluster_id), key=lambda each: each.at)[::-1]

    def _home(
        self,
        cluster: Cluster,
        backups: Sequence[Backup],
        drills: list[DrillResult],
        past: Sequence[PastDrill],
        most: timedelta,
        reads: TimedReads,
    ) -> Iterator[RecoveryFinding]:
        name = cluster.cluster_id
        now = self.clock.now()
        operations = self.connection.operations.current()
        left = [each for each in leftovers(self.plane.clusters(), backups, operations) if each.source == name]
        running = [each.operation_id for each in operations if self.connection.operations.holder(each)]
        yield from proof.of_leftovers(left, running)
        yield proof.of_customer_ca(reads.start("the customer CA", lambda: self.use(FileCustomerCa).located(cluster))())
        parking = self.use(ParkedClusters).parking(cluster)
        if parking and parking.risk:
            yield RecoveryFinding("backup", BAD, parking.risk, str(parking.fix))
        else:
            yield proof.of_backup(cluster, without_failed(backups, past), now)
        yield proof.of_manifest(name, max(self.use(Manifests).kept(name), default=None), now, most)
        yield from proof.of_bad_drills(drills, unresolved_failure(name, past), now)
        yield proof.of_proof(name, proof.newest_proof(drills), now, most)

    def _standby(
        self, cluster: Cluster, region: StandbyRegion, hsms: int, past: Sequence[PastDrill], reads: TimedReads
    ) -> Iterator[RecoveryFinding]:
        quotas = reads.start("Service Quotas", lambda: self.use(AwsRecoveryAccount).quotas(region.name))
        clients = self._ready_clients(cluster, region, reads)
        yield from standby.of_quotas(region, hsms, quotas())
        yield standby.of_clone(region, hsms, past, self.clock.now())
        yield standby.of_clients(region, clients)

    def _ready_clients(self, cluster: Cluster, region: StandbyRegion, reads: TimedReads) -> dict[str, Outcome[bool]]:
        """Find the ready clients among the hosts of the cluster and those of its clone, which can all take over."""
        if region.clone and region.clone.active_hsms:
            usable = self.connection.clients.names()
            hosts = (*self.connection.host_names(cluster, usable), *self.connection.host_names(region.clone, usable))
            return reads.start_each(tuple(dict.fromkeys(hosts)), partial(self._uses, region.clone))()
        entries = self.connection.context_of(cluster).clients
        sources = {entry.name: entry.source for entry in entries if entry.source.startswith(("i-", "eni-"))}
        return reads.start_each(
            list(sources), lambda name: bool(self.use(AwsClusterGroups).addresses(region.name, sources[name]))
        )()

    def _uses(self, clone: Cluster, host: str) -> bool:
        entries = entries_for(self.connection.clients.look(host), clone)
        return any(knows(entry, clone.active_hsms) for entry in entries.values())
