"""Collects the data for `recovery report`: whether a cluster can be restored, and whether it can fail over.

The report's `home` part covers the cluster's own region: its backups, its manifest and its restore tests (drills). A
leftover is a drill's temporary cluster, or its backups, that still exist. The `standby` part covers the other region
that is best prepared to take over. Each `judge_…` function of `rules/proof.py` and `rules/standby.py` turns what is
read here into findings.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import timedelta
from functools import partial

from hsmctl.aws.cluster import Backup, Cluster
from hsmctl.base.errors import UsageError
from hsmctl.base.evidence import Outcome
from hsmctl.cluster.backups import Backups
from hsmctl.cluster.io.customer_ca import FileCustomerCa
from hsmctl.cluster.io.security_groups import AwsClusterGroups
from hsmctl.cluster.parked import ParkedClusters
from hsmctl.cluster.rules.past_drills import (
    DRILL_RECORD_KIND,
    PastDrill,
    next_drill,
    unresolved_failure,
    without_failed_backups,
)
from hsmctl.cluster.rules.safety_checks import newest_ready
from hsmctl.connection import Service
from hsmctl.password.same_place import names_of_copies
from hsmctl.recovery.io.account import AwsRecoveryAccount
from hsmctl.recovery.io.password_copies import AwsPasswordCopies
from hsmctl.recovery.manifests import Manifests
from hsmctl.recovery.rules import proof, standby
from hsmctl.recovery.rules.client_loss import entries_for, has_address_of
from hsmctl.recovery.rules.drill import DrillResult, drill_results, ready_backups
from hsmctl.recovery.rules.finding import BAD, RecoveryFinding, worst
from hsmctl.recovery.rules.proof import PROOF_AGE, RecoveryReport
from hsmctl.recovery.rules.standby import StandbyRegion
from hsmctl.recovery.timed_reads import TimedReads
from hsmctl.status.rules.drill_leftovers import find_leftovers


class RecoveryReports(Service):
    """Builds recovery reports. It changes nothing and needs no password."""

    def report(
        self, cluster: Cluster, *, seconds: float, region: str | None = None, most: timedelta = PROOF_AGE
    ) -> RecoveryReport:
        """Build the recovery report of a cluster.

        Args:
            seconds: The time limit. The search of the other regions gets half of it.
            region: The region that should take over; None to search all.
            most: The maximum age of the manifest and of the last restore test that passed.
        """
        reads = TimedReads(self.clock, seconds)
        search = TimedReads(self.clock, seconds / 2)
        wait_for_regions = search.start_each(self._regions_to_search(region), partial(self._read_region, cluster))
        backups = self.plane.backups()
        drills = self._drill_results(cluster.cluster_id)
        past_drills = self.use(Backups).drills()
        home_findings = tuple(self._home_findings(cluster, backups, drills, past_drills, most, reads))
        usable_backups = ready_backups(without_failed_backups(backups, past_drills), cluster.cluster_id)
        newest_backup_id = next((backup.backup_id for backup in usable_backups), "BACKUP")
        regions = wait_for_regions()
        if standby_region := standby.choose_region(regions, region):
            copy_finding = standby.judge_copy(standby_region, newest_backup_id, past_drills, self.clock.now())
            standby_findings = (
                self._with_revocations(copy_finding, standby_region.copy),
                *self._standby_findings(cluster, standby_region, max(1, len(cluster.active_hsms)), past_drills, reads),
            )
        else:
            standby_findings = (standby.judge_missing_standby(regions, newest_backup_id),)
        standby_name = standby_region.name if standby_region else region
        copied_passwords = self._copied_passwords(cluster, standby_name, reads)
        standby_findings += tuple(standby.judge_passwords(self.plane.region, standby_name, copied_passwords))
        # A new cluster has no backup yet, so the lack of a backup, a restore test or a copy is only a warning.
        if proof.is_just_restored(cluster, backups, past_drills, self.clock.now()):
            home_findings = tuple(proof.soften_before_first_backup(finding, cluster) for finding in home_findings)
            # The first standby finding is the one about the backup's copy; the others need no backup.
            standby_findings = (proof.soften_before_first_backup(standby_findings[0], cluster), *standby_findings[1:])
        return RecoveryReport(
            cluster_id=cluster.cluster_id,
            level=worst((*home_findings, *standby_findings)),
            proof=proof.newest_proof(drills),
            home=home_findings,
            standby_region=standby_name,
            standby=standby_findings,
        )

    def _with_revocations(self, finding: RecoveryFinding, backup: Backup | None) -> RecoveryFinding:
        """Add what was revoked since the backup. It can still be restored, so the level stays."""
        if backup and (warnings := self.use(Backups).revocation_warnings(backup)):
            fix = finding.fix or "rely on a backup from after that change, or revoke the access again after a restore"
            return replace(finding, says="; ".join((finding.says, *warnings)), fix=fix)
        return finding

    def _regions_to_search(self, wanted: str | None) -> list[str]:
        others = [name for name in self.aws.regions() if name != self.plane.region]
        if wanted is not None and wanted not in others:
            why = "it is not another region of this account with CloudHSM"
            raise UsageError(f"--to {wanted}", why, f"choose one of: {', '.join(others) or 'none'}")
        if wanted:
            return [wanted]
        return others

    def _read_region(self, cluster: Cluster, name: str) -> StandbyRegion:
        plane = self.aws.plane_in(name, tries=2)
        return standby.standby_region(name, cluster, plane.clusters(), plane.backups())

    def _drill_results(self, cluster_id: str) -> list[DrillResult]:
        """Return the cluster's drills, newest first."""
        all_results = drill_results(self.journal.summary().records_of(DRILL_RECORD_KIND)).values()
        return sorted(
            (result for result in all_results if result.cluster_id == cluster_id), key=lambda result: result.at
        )[::-1]

    def _home_findings(
        self,
        cluster: Cluster,
        backups: Sequence[Backup],
        drills: list[DrillResult],
        past_drills: Sequence[PastDrill],
        max_age: timedelta,
        reads: TimedReads,
    ) -> Iterator[RecoveryFinding]:
        """Yield the findings on leftovers of drills, the customer CA, the backup, the manifest and the drills.

        Args:
            drills: This cluster's full drill results, newest first.
            past_drills: The outcomes of all drills, which tell which backups have failed one.
        """
        cluster_id = cluster.cluster_id
        now = self.clock.now()
        operations = self.connection.operations.current()
        own_leftovers = [
            leftover
            for leftover in find_leftovers(self.plane.clusters(), backups, operations)
            if leftover.source == cluster_id
        ]
        # `holder` is the local process that runs the operation. The leftovers of a running drill are no fault.
        running_ids = [
            operation.operation_id for operation in operations if self.connection.operations.holder(operation)
        ]
        yield from proof.judge_leftovers(own_leftovers, running_ids)
        yield proof.judge_customer_ca(
            reads.start("the customer CA", lambda: self.use(FileCustomerCa).verify_and_describe(cluster))()
        )
        # A parked cluster is kept without HSMs on purpose; `risk` says what threatens the backup with its keys.
        parking = self.use(ParkedClusters).parking(cluster)
        if parking and parking.risk:
            yield RecoveryFinding("backup", BAD, parking.risk, str(parking.fix))
        else:
            returned_at = self.use(ParkedClusters).returned_at(cluster)
            usable_backups = without_failed_backups(backups, past_drills)
            finding = proof.judge_backup_age(cluster, usable_backups, now, returned_at)
            yield self._with_revocations(finding, newest_ready(usable_backups, cluster_id))
        yield proof.judge_manifest_age(
            cluster_id, max(self.use(Manifests).stored_files(cluster_id), default=None), now, max_age
        )
        failed = unresolved_failure(cluster_id, past_drills)
        fix = next_drill(failed, newest_ready(backups, cluster_id), cluster.region) if failed else ""
        yield from proof.judge_unsuccessful_drills(drills, failed, fix, now)
        yield proof.judge_proof_age(cluster_id, proof.newest_proof(drills), now, max_age)

    def _standby_findings(
        self,
        cluster: Cluster,
        region: StandbyRegion,
        hsm_count: int,
        past_drills: Sequence[PastDrill],
        reads: TimedReads,
    ) -> Iterator[RecoveryFinding]:
        """Yield the findings on the region's quotas, clone and clients, for a cluster with this many HSMs."""
        wait_for_quotas = reads.start("Service Quotas", lambda: self.use(AwsRecoveryAccount).quotas(region.name))
        clients = self._ready_clients(cluster, region, reads)
        yield from standby.judge_quotas(region, hsm_count, wait_for_quotas())
        yield standby.judge_clone(region, hsm_count, past_drills, self.clock.now())
        yield standby.judge_clients(region, clients)

    def _copied_passwords(self, cluster: Cluster, region: str | None, reads: TimedReads) -> dict[str, Outcome[bool]]:
        """Return for each user whose password is kept in the home region whether the standby `region` has it too."""
        context = self.connection.context_of(cluster)
        sources = [*context.passwords.items(), (context.user, context.password)]
        sources += [(token.user, token.password) for token in context.tokens if token.cluster == cluster.cluster_id]
        names_by_user = {
            user.lower(): names
            for user, source in sources
            if user and source and (names := names_of_copies(source, self.plane.region))
        }

        def is_copied(user: str) -> bool:
            return region is not None and self.use(AwsPasswordCopies).exists(region, names_by_user[user])

        return reads.start_each(list(names_by_user), is_copied)()

    def _ready_clients(self, cluster: Cluster, region: StandbyRegion, reads: TimedReads) -> dict[str, Outcome[bool]]:
        """Return for each client whether it is ready to use the standby region.

        If a clone runs there, the hosts of both clusters count, and must be configured for the clone's HSMs. Otherwise
        a client's instance or network interface must be in that region.
        """
        if region.clone and region.clone.active_hsms:
            usable = self.connection.clients.names()
            hosts = (*self.connection.host_names(cluster, usable), *self.connection.host_names(region.clone, usable))
            return reads.start_each(tuple(dict.fromkeys(hosts)), partial(self._is_configured_for, region.clone))()
        entries = self.connection.context_of(cluster).clients
        sources = {entry.name: entry.source for entry in entries if entry.source.startswith(("i-", "eni-"))}
        return reads.start_each(
            list(sources), lambda name: bool(self.use(AwsClusterGroups).addresses(region.name, sources[name]))
        )()

    def _is_configured_for(self, clone: Cluster, host: str) -> bool:
        entries = entries_for(self.connection.clients.inspect(host), clone)
        return any(has_address_of(entry, clone.active_hsms) for entry in entries.values())
