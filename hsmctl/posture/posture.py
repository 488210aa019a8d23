"""Reads what the rules need, from every source at once, and judges clusters and their AWS account.

It changes nothing and uses no key. A source that fails makes its rules unknown and hides no other.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, fields, replace
from datetime import datetime, timedelta
from typing import Any

from hsmctl.access.client_checks import ClientChecks
from hsmctl.aws.cluster import Backup, BackupState, Cluster
from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict, Denied
from hsmctl.base.evidence import Ok, Outcome
from hsmctl.base.fanout import each
from hsmctl.base.settings import ContextKind
from hsmctl.base.settings.hints import set_client, set_token_cluster
from hsmctl.base.text_format import printable
from hsmctl.base.time_limit import deadline_for_extras, seconds_left
from hsmctl.cluster.audit_logs import MEDIUM_LOG, AuditLogs, LogRequest, shortly_before
from hsmctl.cluster.backups import Backups
from hsmctl.cluster.io.audit_log import AwsAuditLog
from hsmctl.cluster.io.backups import AwsBackups
from hsmctl.cluster.io.certificate_rules import CertificateChecker
from hsmctl.cluster.io.customer_ca import FileCustomerCa
from hsmctl.cluster.rules.backup import shared_with
from hsmctl.cluster.rules.hsm_log import HsmLog
from hsmctl.cluster.rules.log_search import FAILED_LOGINS
from hsmctl.cluster.rules.past_drills import failure_of
from hsmctl.connection import Service
from hsmctl.host.rules.probe import PORTS
from hsmctl.host.rules.user import HsmUser
from hsmctl.key.all_keys import AllKeyListings
from hsmctl.key.linter import KeyLinter
from hsmctl.key.rules.lint import LintOptions, LintResult
from hsmctl.net.admitted_hosts import AdmittedHost, AdmittedHosts
from hsmctl.net.collect import NetCollector
from hsmctl.net.endpoints import Endpoints, without_absent_hsms
from hsmctl.net.rules.endpoint import named_client
from hsmctl.net.rules.exposure import Registered, find_exposure
from hsmctl.posture.io.batches import in_batches
from hsmctl.posture.io.iam import AwsAccountAccess
from hsmctl.posture.io.records import AwsAccountRecords
from hsmctl.posture.io.vpc_settings import AwsVpcSettings
from hsmctl.posture.rules.backup_rules import newest_first, pending_early
from hsmctl.posture.rules.facts import (
    KEY_COVERAGE,
    AccountFacts,
    BackupCopies,
    BackupSharing,
    ClusterFacts,
    NetworkAccess,
    UnregisteredHost,
)
from hsmctl.posture.rules.judge import (
    PostureResult,
    judge_account,
    judge_cluster,
    needed_facts,
    waiver_warnings,
    worst_first,
)
from hsmctl.posture.rules.snapshot import FACTS, PostureSnapshot, snapshot_of
from hsmctl.status.rules.drill_leftovers import is_being_tested
from hsmctl.status.rules.problem import Problem, StatusTopic
from hsmctl.status.rules.status import ClusterStatus, cluster_status
from hsmctl.status.status import StatusChecks, StatusOptions
from hsmctl.sync.evidence_check import EvidenceChecks
from hsmctl.sync.rules.evidence.cluster_evidence import EvidenceLevel
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.key_scope import KeyScope

_SHARE_FOR_KEYS = 0.9
"""The part of the remaining time in which keys are listed, so that those listed by then are still judged."""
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
    seconds: float = field(default_factory=seconds_left)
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
    made_by: str
    """The caller's ARN."""
    of_lab: bool
    users: Mapping[str, tuple[HsmUser, ...]]
    """The users of each cluster whose users were read."""
    key_scopes: Mapping[str, KeyScope] = field(default_factory=dict)
    """Whose keys were checked, for each cluster whose keys were listed."""
    waiver_warnings: tuple[str, ...] = ()
    """Which waivers match nothing."""


@dataclass(frozen=True, slots=True)
class _Query:
    """One fact to read."""

    about: str
    """A cluster's id, or the account."""
    fact: str
    read: Callable[[], Any]

    def __str__(self) -> str:
        return f"{self.fact.replace('_', ' ')} of {self.about}"


class PostureChecks(Service):
    """The clusters of one region of a context, and its account."""

    def check(self, options: PostureOptions) -> PostureReport:
        """Return the results of the rules, worst first; raises the errors of `read`."""
        about_account, about_clusters = self.read(options, needed_facts(options.rules))
        results = judge_account(about_account, self.context.waivers, options.rules)
        for facts in about_clusters:
            results += judge_cluster(facts, self.context.waivers, options.rules)
        names = {facts.cluster.cluster_id: facts.cluster.name for facts in about_clusters}
        return PostureReport(
            account=about_account.account,
            region=self.account.region,
            at=about_account.at,
            clusters=tuple(facts.cluster for facts in about_clusters),
            results=worst_first(results),
            waiver_warnings=waiver_warnings(self.context.waivers, results, names, has_all_clusters=not options.ids),
            made_by=self.account.caller().arn,
            of_lab=self.context.environment is ContextKind.LAB,
            users={
                facts.cluster.cluster_id: users
                for facts in about_clusters
                if isinstance(facts.policies, Ok) and (users := facts.policies.value.evidence.users)
            },
            key_scopes={
                facts.cluster.cluster_id: facts.keys.value.scope
                for facts in about_clusters
                if isinstance(facts.keys, Ok) and facts.keys.value.scope
            },
        )

    def snapshot(self, options: PostureOptions) -> PostureSnapshot:
        """Record everything that matters for security; this raises the errors of `read`."""
        return snapshot_of(*self.read(options, FACTS))

    def read(self, options: PostureOptions, needed: frozenset[str]) -> tuple[AccountFacts, tuple[ClusterFacts, ...]]:
        """Read the named facts about the account and its clusters.

        Raises:
            Denied: IAM does not allow cloudhsm:DescribeClusters, or the account is not the context's.
            Unreachable: CloudHSM did not answer in time.
            Conflict: a named cluster does not exist.
        """
        until = self.clock.monotonic() + options.seconds
        statuses = self.use(StatusChecks).look(
            StatusOptions(ids=options.ids, seconds=options.seconds * _SHARE_FOR_STATUS)
        )
        if not options.ids:
            statuses = tuple(status for status in statuses if not is_being_tested(status.cluster, self.clock.now()))
        account = self.account.caller().account
        read = self._read(statuses, needed, until)
        shared = read.pop(_ACCOUNT)
        now = self.clock.now()
        about_clusters = tuple(
            ClusterFacts(
                cluster=one.cluster,
                account=account,
                at=now,
                status=Ok(one),
                client_hosts=self.connection.host_names(one.cluster, self.connection.clients.names()),
                admins_with_key=frozenset(self.connection.context_of(one.cluster).admin_keys),
                certificates=self._certificate_findings(one, needed),
                **_facts_for_class(ClusterFacts, {**shared, **read[one.cluster.cluster_id]}),
            )
            for one in statuses
        )
        about_account = AccountFacts(
            account=account,
            region=self.account.region,
            at=now,
            clusters=tuple(one.cluster for one in statuses),
            hosts=self._instances,
            **_facts_for_class(AccountFacts, shared),
        )
        return about_account, about_clusters

    def _certificate_findings(self, status: ClusterStatus, needed: frozenset[str]) -> tuple[Problem, ...]:
        """Judge the certificates again if the audit has read some that `status` could not know before."""
        if status.facts and needed & {"policies", "clients", "keys"}:
            memory = self.use(StatusChecks).stored(status.cluster.cluster_id)
            if isinstance(memory, Ok):
                status = cluster_status(replace(status.facts, memory=memory))
        return tuple(finding for finding in status.findings if finding.topic is StatusTopic.CERTIFICATE)

    def _read(
        self, statuses: Sequence[ClusterStatus], needed: frozenset[str], until: float
    ) -> dict[str, dict[str, Outcome[Any]]]:
        """Read the facts, and group them by whom they are about."""
        readers = {_ACCOUNT: self._account_readers()} | {
            one.cluster.cluster_id: self._cluster_readers(one.cluster, needed, until) for one in statuses
        }
        wanted = [
            _Query(about, fact, reader)
            for about in readers
            for fact, reader in readers[about].items()
            if fact in needed
        ]
        read: dict[str, dict[str, Outcome[Any]]] = {about: {} for about in readers}
        for query, outcome in each(wanted, lambda query: query.read(), clock=self.clock, deadline=until):
            read[query.about][query.fact] = outcome
        return read

    def _account_readers(self) -> Mapping[str, Callable[[], object]]:
        """Return the reader of each fact about the account and the region."""
        iam = self.use(AwsAccountAccess)
        records = self.use(AwsAccountRecords)
        vpcs = self.use(AwsVpcSettings)
        return {
            "root": iam.root,
            "users": iam.users,
            "principals": iam.principals,
            "host_roles": lambda: iam.host_roles(tuple(self._instances)),
            "trails": records.trails,
            "alarms": records.alarms,
            "copies": self.copies_elsewhere,
            "stores": self.connection.key_stores.all,
            "watches": records.watches,
            "backups": self.use(Backups).usable,
            "subnets": vpcs.subnets,
            "flow_logs": vpcs.flow_logs,
            "api_endpoints": vpcs.api_endpoints,
        }

    def _cluster_readers(
        self, cluster: Cluster, needed: frozenset[str], until: float
    ) -> Mapping[str, Callable[[], object]]:
        """Return the reader of each fact about a cluster."""
        return {
            "policies": lambda: self._policies(cluster, with_keys=KEY_COVERAGE in needed),
            "network": lambda: self._network_access(cluster),
            "sharing": lambda: self._sharing(cluster),
            "customer_ca": lambda: self.use(FileCustomerCa).located(cluster),
            "weak_hash": lambda: CertificateChecker().weak_hash(cluster.certificates.cluster or ""),
            "audit_log": lambda: self.use(AwsAccountRecords).audit_log(cluster.cluster_id),
            "keys": lambda: self._check_keys(cluster, until),
            "clients": lambda: dict(self.use(ClientChecks).check(cluster, (), seconds=seconds_left())),
            "audit_entries": lambda: self._audit_entries(cluster.cluster_id, until),
        }

    def _policies(self, cluster: Cluster, *, with_keys: bool) -> CoverageReport:
        """Check the policies, and list keys if the stored password was accepted or there are other crypto users."""
        checks = self.use(EvidenceChecks)
        report = checks.check_policies(cluster)
        crypto_users = [user for user in report.evidence.users or () if user.may_own_keys]
        if with_keys and (report.evidence.as_user or len(crypto_users) > 1):
            return checks.check(cluster, frozenset({EvidenceLevel.CONTROL, EvidenceLevel.HOST, EvidenceLevel.LOGIN}))
        return report

    def _audit_entries(self, cluster_id: str, deadline: float) -> Mapping[str, HsmLog]:
        now = self.clock.now()
        since = now - timedelta(days=1)
        streams = self.use(AwsAuditLog).streams(cluster_id, since)
        hsm_ids = [stream for stream in streams if stream != cluster_id]  # that one is about certificates
        request = LogRequest(
            cluster_id=cluster_id, since=since, until=now, whole_up_to=MEDIUM_LOG, searches=(FAILED_LOGINS,)
        )
        logs = self.use(AuditLogs).read(request, hsm_ids, shortly_before(deadline, self.clock))
        errors = [log.error for log in logs.values() if log.error]
        if errors and not any(log.entries for log in logs.values()):
            raise errors[0]
        if any(log.unreadable and not log.entries for log in logs.values()):
            raise Conflict(
                f"audit log of {cluster_id}", "its format is not known", Command("timeline", cluster=cluster_id)
            )
        return logs

    @property
    def _instances(self) -> Mapping[str, str]:
        """Return the names of client hosts by the ids of their instances."""
        return {entry.source: entry.name for entry in self.context.clients if entry.source.startswith("i-")}

    def _sharing(self, cluster: Cluster) -> BackupSharing:
        known = self.plane.backups(cluster.cluster_id)
        found = [backup for backup in newest_first(known, cluster, BackupState.READY) if backup.arn]
        policies = in_batches(self.connection, [backup.arn for backup in found], self.use(AwsBackups).policy)
        accounts = {backup.backup_id: shared_with(policy) for backup, policy in zip(found, policies, strict=True)}
        marked = (*(each for each in found if each.never_expires), *pending_early(known, cluster, self.clock.now()))
        return BackupSharing(accounts=accounts, marked=marked)

    def copies_elsewhere(self) -> BackupCopies:
        """Read the backups of all other regions, and keep the copies from this one."""
        here = self.account.region
        others = [region for region in self.aws.regions() if region != here]
        found: list[Backup] = []
        unread: dict[str, str] = {}
        read = list[str]()
        denied = list[str]()
        for region, outcome in each(
            others,
            lambda region: self.aws.plane_in(region, 1).backups(),
            clock=self.clock,
            deadline=deadline_for_extras(self.clock),
        ):
            if isinstance(outcome, Ok):
                read.append(region)
                found += [backup for backup in outcome.value if backup.source_region == here]
            elif isinstance(outcome.error, Denied) and "service control policy" in outcome.error.why.lower():
                denied.append(region)
            else:
                unread[region] = str(outcome.error)
        drills = self.use(Backups).drills()
        failed = tuple(backup for backup in found if failure_of(backup, drills))
        return BackupCopies(
            copies=tuple(found), unread=unread, regions=tuple(read), denied=tuple(denied), failed=failed
        )

    def _network_access(self, cluster: Cluster) -> NetworkAccess:
        """Find out who can reach a cluster's HSMs, besides the registered clients."""
        entries = self.connection.context_of(cluster).clients
        clients = tuple(named_client(entry.source, entry.name) for entry in entries if entry.source)
        families = dict.fromkeys(family for client in clients for family in client.families or (4,))
        ends = Endpoints(cluster=without_absent_hsms(cluster), clients=clients, families=tuple(families) or (4,))
        collection = self.use(NetCollector).collect_exposure(ends)
        snapshot = collection.snapshot
        registered = Registered(clients=ends.clients, hsms=ends.hsms)
        exposure = find_exposure(snapshot, registered, tuple(PORTS), members_known=True)
        addresses = Registered(clients=ends.clients, hsms=()).prefixes(snapshot)
        hosts, _ = self.use(AdmittedHosts).behind(cluster, exposure, collection, registered)
        return NetworkAccess(
            exposure=exposure, snapshot=snapshot, clients=addresses, hosts=tuple(self._with_registrations(hosts))
        )

    def _with_registrations(self, hosts: Sequence[AdmittedHost]) -> Iterator[UnregisteredHost]:
        """Add the command that registers each host; `config setup` gives it only to the clusters that admit it."""
        names = [*(host.name for host in hosts), *(entry.name for entry in self.context.clients if entry.source)]
        for host in hosts:
            name = host.name if host.has_plain_name and names.count(host.name) == 1 else host.instance_id
            command = set_client(name, source=host.instance_id)
            has_own_lists = any(section.clients is not None for section in self.context.cluster.values())
            if has_own_lists or len(self.account.clusters()) > 1:
                command = Command("config setup", cluster=None, options={"--record-host": host.instance_id})
            title = f"{printable(host.name)} ({host.instance_id})" if host.name else host.instance_id
            yield UnregisteredHost(title=title, admitted_as=host.admitted_as, registration=command)

    def _check_keys(self, cluster: Cluster, until: float) -> LintResult:
        """Check the keys of every crypto user against the rules for keys. A password is never asked for."""
        mine = [each for each in self.connection.key_replicas(cluster) if each.cluster_id == cluster.cluster_id]
        if not mine:
            why = "no token of the context belongs to it"
            raise Conflict(f"keys of {cluster.cluster_id}", why, set_token_cluster())
        seconds = _SHARE_FOR_KEYS * (until - self.clock.monotonic())
        all_keys = self.use(AllKeyListings).list(mine, seconds=seconds, may_prompt=False)
        return self.use(KeyLinter).judge(all_keys, mine, LintOptions())


def _facts_for_class(
    facts: type[AccountFacts | ClusterFacts], read: Mapping[str, Outcome[Any]]
) -> dict[str, Outcome[Any]]:
    """Return the facts that this class has."""
    return {name: outcome for name, outcome in read.items() if name in {each.name for each in fields(facts)}}
