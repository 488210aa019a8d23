"""Reads what the rules need, from every source at once, and judges clusters and their AWS account.

It changes nothing and uses no key. A source that fails makes its rules unknown and hides no other.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any

from hsmctl.aws.cluster import BackupState, Cluster
from hsmctl.aws.ports import CallerIdentity
from hsmctl.base.evidence import Ok, Outcome
from hsmctl.base.fanout import each
from hsmctl.base.ports import Clock
from hsmctl.base.settings_entries import ClientEntry
from hsmctl.base.waiver import Waiver
from hsmctl.cluster.ports import AuditLog, Backups, CustomerCa
from hsmctl.cluster.rules.audit_log import AuditEntry
from hsmctl.cluster.rules.backup import shared_with
from hsmctl.host.rules.client_check import ClientFinding
from hsmctl.key.rules.lint import LintResult
from hsmctl.posture.ports import AccountAccess, AccountRecords, VpcSettings
from hsmctl.posture.rules.backup_rules import newest_first, pending_early
from hsmctl.posture.rules.estate import FACTS, Estate, estate
from hsmctl.posture.rules.facts import AccountFacts, BackupCopies, BackupSharing, ClusterFacts, NetworkAccess
from hsmctl.posture.rules.judge import PostureResult, judge_account, judge_cluster, needed_facts, worst_first
from hsmctl.status.rules.status import ClusterStatus
from hsmctl.status.status import StatusOptions, StatusService
from hsmctl.sync.cluster_check import EvidenceService
from hsmctl.sync.rules.cluster_verdict import judge as judge_evidence

_READ_BACKUPS = 5
"""How many of a cluster's newest backups are checked for sharing: each takes a request."""
_SHARE_FOR_STATUS = 0.5
"""The part of the time limit for the status of the clusters, which comes first."""
_ACCOUNT = "the account"


@dataclass(frozen=True, slots=True, kw_only=True)
class PostureOptions:
    """What to check."""

    ids: Sequence[str] = ()
    """Clusters; empty for those of the context."""
    rules: Sequence[str] = ()
    """Rules; empty for all."""
    seconds: float = 60.0
    """Time limit; what is missing then is unknown."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PostureReport:
    """The results for an account and its clusters in one region."""

    account: str
    region: str
    at: datetime
    clusters: tuple[Cluster, ...]
    results: tuple[PostureResult, ...]
    """Worst first."""


@dataclass(frozen=True, slots=True)
class _Query:
    """One fact to read."""

    about: str
    """A cluster's id, the account, or all clusters."""
    fact: str
    read: Callable[[], Any]

    def __str__(self) -> str:
        return f"{self.fact.replace('_', ' ')} of {self.about}"


@dataclass(frozen=True, slots=True, kw_only=True)
class PostureService:
    """The clusters of one region of a context, and its account."""

    clock: Clock
    identity: CallerIdentity
    region: str
    status: StatusService
    evidence: EvidenceService
    access: AccountAccess
    records: AccountRecords
    vpcs: VpcSettings
    audit: AuditLog
    check_clients: Callable[[Cluster], Mapping[str, Outcome[tuple[ClientFinding, ...]]]]
    backups: Backups
    copies: Callable[[], BackupCopies]
    customer_ca: CustomerCa
    network: Callable[[Cluster], NetworkAccess]
    keys: Callable[[Cluster], LintResult]
    clients: Sequence[ClientEntry]
    waivers: Sequence[Waiver]

    def check(self, options: PostureOptions) -> PostureReport:
        """The results of the rules, worst first; raises the errors of `read`."""
        about_account, about_clusters = self.read(options, needed_facts(options.rules))
        results = judge_account(about_account, self.waivers, options.rules)
        for facts in about_clusters:
            results += judge_cluster(facts, self.waivers, options.rules)
        return PostureReport(
            account=about_account.account,
            region=self.region,
            at=about_account.at,
            clusters=tuple(facts.cluster for facts in about_clusters),
            results=worst_first(results),
        )

    def snapshot(self, options: PostureOptions) -> Estate:
        """Everything that matters for security; raises the errors of `read`."""
        return estate(*self.read(options, FACTS))

    def read(self, options: PostureOptions, needed: frozenset[str]) -> tuple[AccountFacts, tuple[ClusterFacts, ...]]:
        """The facts of these names about the account and its clusters.

        Raises:
            Denied: IAM does not allow cloudhsm:DescribeClusters, or the account is not the context's.
            Unreachable: CloudHSM did not answer in time.
            Conflict: a named cluster does not exist.
        """
        until = self.clock.monotonic() + options.seconds
        account = self.identity.caller().account
        statuses = self.status.look(StatusOptions(ids=options.ids, seconds=options.seconds * _SHARE_FOR_STATUS))
        read = self._read(statuses, needed, until)
        shared = read.pop(_ACCOUNT)
        now = self.clock.now()
        about_clusters = tuple(
            ClusterFacts(
                cluster=one.cluster,
                at=now,
                status=Ok(one),
                **_known(ClusterFacts, {**shared, **read[one.cluster.cluster_id]}),
            )
            for one in statuses
        )
        about_account = AccountFacts(
            account=account, region=self.region, at=now, hosts=self._instances, **_known(AccountFacts, shared)
        )
        return about_account, about_clusters

    def _read(
        self, statuses: Sequence[ClusterStatus], needed: frozenset[str], until: float
    ) -> dict[str, dict[str, Outcome[Any]]]:
        """The facts, by whom they are about."""
        queries = [*self._of_account(), *(each for one in statuses for each in self._of_cluster(one.cluster))]
        wanted = [query for query in queries if query.fact in needed]
        read: dict[str, dict[str, Outcome[Any]]] = {_ACCOUNT: {}, **{one.cluster.cluster_id: {} for one in statuses}}
        for query, outcome in each(wanted, lambda query: query.read(), clock=self.clock, deadline=until):
            read[query.about][query.fact] = outcome
        return read

    def _of_account(self) -> Iterator[_Query]:
        yield _Query(_ACCOUNT, "root", self.access.root)
        yield _Query(_ACCOUNT, "users", self.access.users)
        yield _Query(_ACCOUNT, "principals", self.access.principals)
        yield _Query(_ACCOUNT, "host_roles", lambda: self.access.host_roles(tuple(self._instances)))
        yield _Query(_ACCOUNT, "trails", self.records.trails)
        yield _Query(_ACCOUNT, "alarms", self.records.alarms)
        yield _Query(_ACCOUNT, "copies", self.copies)
        yield _Query(_ACCOUNT, "stores", self.status.key_stores.all)
        yield _Query(_ACCOUNT, "watches", self.records.watches)
        yield _Query(_ACCOUNT, "backups", self.status.plane.backups)
        yield _Query(_ACCOUNT, "subnets", self.vpcs.subnets)
        yield _Query(_ACCOUNT, "flow_logs", self.vpcs.flow_logs)
        yield _Query(_ACCOUNT, "api_endpoints", self.vpcs.api_endpoints)

    def _of_cluster(self, cluster: Cluster) -> Iterator[_Query]:
        name = cluster.cluster_id
        yield _Query(name, "policies", lambda: judge_evidence(self.evidence.policies(cluster)))
        yield _Query(name, "network", lambda: self.network(cluster))
        yield _Query(name, "sharing", lambda: self._sharing(cluster))
        yield _Query(name, "customer_ca", lambda: self.customer_ca.located(cluster))
        yield _Query(name, "audit_log", lambda: self.records.audit_log(name))
        yield _Query(name, "keys", lambda: self.keys(cluster))
        yield _Query(name, "clients", lambda: self.check_clients(cluster))
        yield _Query(name, "audit_entries", lambda: self._audit_entries(cluster))

    def _audit_entries(self, cluster: Cluster) -> Mapping[str, Sequence[AuditEntry]]:
        name, now = cluster.cluster_id, self.clock.now()
        since = now - timedelta(days=1)
        return {hsm: self.audit.entries(name, hsm, since, now).entries for hsm in self.audit.streams(name, since)}

    @property
    def _instances(self) -> Mapping[str, str]:
        """The names of client hosts by the ids of their instances."""
        return {entry.source: entry.name for entry in self.clients if entry.source.startswith("i-")}

    def _sharing(self, cluster: Cluster) -> BackupSharing:
        known = self.status.plane.backups(cluster.cluster_id)
        found = [backup for backup in newest_first(known, cluster, BackupState.READY) if backup.arn]
        newest = found[:_READ_BACKUPS]
        accounts = {backup.backup_id: shared_with(self.backups.policy(backup.arn)) for backup in newest}
        marked = (*(each for each in found if each.never_expires), *pending_early(known, cluster, self.clock.now()))
        return BackupSharing(accounts=accounts, total=len(found), marked=marked)


def _known(facts: type, read: Mapping[str, Outcome[Any]]) -> dict[str, Outcome[Any]]:
    """The facts that this class has."""
    return {name: outcome for name, outcome in read.items() if name in facts.__slots__}  # type: ignore[attr-defined]
