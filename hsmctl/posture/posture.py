"""The service behind `hsmctl posture`: it reads facts about clusters and their AWS account, and has them judged.

A fact is one thing that is read, such as the trails or a cluster's users; it fills the field of that name in
`ClusterFacts` or `AccountFacts`. Each rule names the facts that it needs, and only those are read, all in parallel. A
fact that cannot be read makes its rules unknown, and does not affect the others. The check changes nothing and uses no
key.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, fields, replace
from datetime import datetime, timedelta
from typing import Any

from hsmctl.access.client_checks import ClientChecks
from hsmctl.aws.cluster import Backup, BackupState, Cluster
from hsmctl.aws.denials import names_control_policy
from hsmctl.aws.errors import step_after
from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict, Denied, HsmctlError, UsageError
from hsmctl.base.evidence import Ok, Outcome
from hsmctl.base.fanout import fan_out
from hsmctl.base.settings import ContextKind
from hsmctl.base.settings.hints import set_client, set_token_cluster
from hsmctl.base.text_format import pluralize, printable
from hsmctl.base.time_limit import deadline_for_extras, seconds_left
from hsmctl.cluster.audit_logs import MEDIUM_LOG, AuditLogs, LogRequest, reading_deadline
from hsmctl.cluster.backups import Backups
from hsmctl.cluster.io.audit_log import AwsAuditLog
from hsmctl.cluster.io.backups import AwsBackups
from hsmctl.cluster.io.certificate_rules import CertificateChecker
from hsmctl.cluster.io.customer_ca import FileCustomerCa
from hsmctl.cluster.rules.backup import shared_with
from hsmctl.cluster.rules.hsm_log import HsmLog
from hsmctl.cluster.rules.log_search import FAILED_LOGINS
from hsmctl.cluster.rules.past_drills import failure_of_backup
from hsmctl.connection import Service
from hsmctl.host.rules.probe import PORTS
from hsmctl.host.rules.user import HsmUser
from hsmctl.key.finding.all_users import AllKeyListings
from hsmctl.key.linter import KeyLinter
from hsmctl.key.rules.lint import LintOptions, LintResult
from hsmctl.net.admitted_hosts import AdmittedHost, AdmittedHosts
from hsmctl.net.collect import NetCollector
from hsmctl.net.endpoints import Endpoints, without_absent_hsms
from hsmctl.net.expected_clients import ExpectedClients
from hsmctl.net.rules.aws_query import NetworkKind
from hsmctl.net.rules.endpoint import parse_client_source
from hsmctl.net.rules.exposure import Registered, find_exposure
from hsmctl.posture.io.batches import read_in_batches
from hsmctl.posture.io.iam import AwsAccountAccess
from hsmctl.posture.io.records import AwsAccountRecords
from hsmctl.posture.io.vpc_settings import AwsVpcSettings
from hsmctl.posture.rules.backup_rules import backups_deleted_early, newest_first
from hsmctl.posture.rules.facts import (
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
from hsmctl.posture.rules.records import AUDITOR_POLICY
from hsmctl.posture.rules.rule import KEY_COVERAGE
from hsmctl.posture.rules.snapshot import FACTS, PostureSnapshot, snapshot_of
from hsmctl.state.recall import recall_if_readable
from hsmctl.status.rules.drill_leftovers import is_being_tested
from hsmctl.status.rules.problem import Problem, StatusTopic
from hsmctl.status.rules.status import ClusterStatus, cluster_status
from hsmctl.status.status import StatusChecks, StatusOptions
from hsmctl.sync.evidence.evidence_check import EvidenceChecks
from hsmctl.sync.listing.key_listing import KeyListings
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.listing.key_scope import KeyScope
from hsmctl.token.rules.replica import Replica

_SHARE_FOR_KEYS = 0.9
"""The share of the remaining time for listing keys. The rest is left for judging those that were listed by then."""
_SHARE_FOR_STATUS = 0.5
"""The share of the time limit for the status of the clusters, which is read before all other facts."""
_ACCOUNT = "the account"
"""Stands in place of a cluster's id for the facts about the whole account and region."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PostureOptions:
    """Which clusters and rules to check, and for how long."""

    ids: Sequence[str] = ()
    """The clusters to check; empty for all clusters of the context."""
    rules: Sequence[str] = ()
    """The ids of the rules to check; empty for all."""
    seconds: float = field(default_factory=seconds_left)
    """The time limit. A fact that has not been read by then is unknown."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PostureReport:
    """The results for an account and its clusters in one region."""

    account: str
    region: str
    at: datetime
    clusters: tuple[Cluster, ...]
    results: tuple[PostureResult, ...]
    """The result of each rule for the account or for one cluster, worst first."""
    made_by: str
    """The caller's ARN."""
    of_lab: bool
    """Whether hsmctl's emulated lab was checked, and not a real account."""
    users: Mapping[str, tuple[HsmUser, ...]]
    """The users of each cluster whose users were read."""
    key_scopes: Mapping[str, KeyScope] = field(default_factory=dict)
    """Whose keys were checked, for each cluster whose keys were listed."""
    unseen_keys: tuple[int | None, ...] = ()
    """For each cluster with keys that the rules did not see, their number; None if that is unknown."""
    waiver_warnings: tuple[str, ...] = ()
    """A warning for each waiver in the configuration that matches no finding."""

    @property
    def unseen_keys_text(self) -> str:
        """Return how many keys were not seen, as a clause; empty if all were."""
        if not self.unseen_keys:
            return ""
        counted = sum(filter(None, self.unseen_keys))
        if not counted:
            return "an unknown number of keys not seen"
        return f"{'at least ' if None in self.unseen_keys else ''}{pluralize(counted, 'key')} not seen"


@dataclass(frozen=True, slots=True)
class _Query:
    """One fact to read."""

    about: str
    """A cluster's id, or `_ACCOUNT`."""
    fact: str
    read: Callable[[], Any]

    def __str__(self) -> str:
        return f"{self.fact.replace('_', ' ')} of {self.about}"


class PostureChecks(Service):
    """Audits the clusters of a context's region, and its AWS account."""

    def check(self, options: PostureOptions) -> PostureReport:
        """Return the results of the rules, worst first; raises the errors of `read`."""
        needed = needed_facts(options.rules)
        account_facts, cluster_facts = self.read(options, needed)
        results = judge_account(account_facts, self.context.waivers, options.rules)
        for facts in cluster_facts:
            results += judge_cluster(facts, self.context.waivers, options.rules)
        names = {facts.cluster.cluster_id: facts.cluster.name for facts in cluster_facts}
        return PostureReport(
            account=account_facts.account,
            region=self.account.region,
            at=account_facts.at,
            clusters=tuple(facts.cluster for facts in cluster_facts),
            results=worst_first(results),
            waiver_warnings=waiver_warnings(self.context.waivers, results, names, has_all_clusters=not options.ids),
            made_by=self.account.caller().arn,
            of_lab=self.context.environment is ContextKind.LAB,
            users={
                facts.cluster.cluster_id: users
                for facts in cluster_facts
                if isinstance(facts.policies, Ok) and (users := facts.policies.value.evidence.users)
            },
            key_scopes={
                facts.cluster.cluster_id: facts.keys.value.scope
                for facts in cluster_facts
                if isinstance(facts.keys, Ok) and facts.keys.value.scope
            },
            unseen_keys=tuple(count for count in map(_unseen_keys, cluster_facts) if count != 0 and "keys" in needed),
        )

    def snapshot(self, options: PostureOptions) -> PostureSnapshot:
        """Return the settings that matter for security, for a later comparison; raises the errors of `read`."""
        account_facts, cluster_facts = self.read(options, FACTS)
        snapshot = snapshot_of(account_facts, cluster_facts)
        if options.ids or self.context.clusters:
            return replace(snapshot, only_clusters=tuple(facts.cluster.cluster_id for facts in cluster_facts))
        return snapshot

    def read(self, options: PostureOptions, needed: frozenset[str]) -> tuple[AccountFacts, tuple[ClusterFacts, ...]]:
        """Read the named facts about the account and its clusters.

        Raises:
            Denied: IAM does not allow cloudhsm:DescribeClusters, or the account is not the context's.
            Unreachable: CloudHSM did not answer in time.
            Conflict: a named cluster does not exist.
        """
        deadline = self.clock.monotonic() + options.seconds
        statuses = self.use(StatusChecks).read_statuses(
            StatusOptions(ids=options.ids, seconds=options.seconds * _SHARE_FOR_STATUS)
        )
        # The temporary cluster of a restore test that may still be running is checked only if it is named.
        if not options.ids:
            statuses = tuple(status for status in statuses if not is_being_tested(status.cluster, self.clock.now()))
        account = self.account.caller().account
        outcomes = self._read_facts(statuses, needed, deadline)
        account_outcomes = outcomes.pop(_ACCOUNT)
        now = self.clock.now()
        cluster_facts = tuple(
            ClusterFacts(
                cluster=status.cluster,
                account=account,
                at=now,
                status=Ok(status),
                client_hosts=self.connection.host_names(status.cluster, self.connection.clients.names()),
                listed_hosts=self.use(ExpectedClients).listed_for(status.cluster),
                has_shared_state=self.connection.bucket is not None,
                admins_with_key=frozenset(self.connection.context_of(status.cluster).admin_keys),
                certificates=self._certificate_findings(status, needed),
                **_facts_for_class(ClusterFacts, {**account_outcomes, **outcomes[status.cluster.cluster_id]}),
            )
            for status in statuses
        )
        account_facts = AccountFacts(
            account=account,
            region=self.account.region,
            at=now,
            clusters=tuple(status.cluster for status in statuses),
            hosts=self._host_names_by_instance,
            **_facts_for_class(AccountFacts, account_outcomes),
        )
        return account_facts, cluster_facts

    def _certificate_findings(self, status: ClusterStatus, needed: frozenset[str]) -> tuple[Problem, ...]:
        """Return what `status` reports about the cluster's certificates.

        Reading users, clients or keys can store certificates that `status` did not know before. If one of those facts
        was needed, the status is therefore computed again, with `memory`, the observations that commands have stored,
        loaded anew.
        """
        if status.facts and needed & {"policies", "clients", "keys"}:
            memory = self.use(StatusChecks).stored(status.cluster.cluster_id)
            if isinstance(memory, Ok):
                status = cluster_status(replace(status.facts, memory=memory))
        return tuple(finding for finding in status.findings if finding.topic is StatusTopic.CERTIFICATE)

    def _read_facts(
        self, statuses: Sequence[ClusterStatus], needed: frozenset[str], deadline: float
    ) -> dict[str, dict[str, Outcome[Any]]]:
        """Read the needed facts in parallel, and return their outcomes by cluster id or `_ACCOUNT`, and by fact."""
        readers = {_ACCOUNT: self._account_readers()} | {
            status.cluster.cluster_id: self._cluster_readers(status.cluster, needed, deadline) for status in statuses
        }
        queries = [
            _Query(scope, fact, reader)
            for scope in readers
            for fact, reader in readers[scope].items()
            if fact in needed
        ]
        outcomes: dict[str, dict[str, Outcome[Any]]] = {scope: {} for scope in readers}
        for query, outcome in fan_out(queries, lambda query: query.read(), clock=self.clock, deadline=deadline):
            outcomes[query.about][query.fact] = outcome
        return outcomes

    def _account_readers(self) -> Mapping[str, Callable[[], object]]:
        """Return the function that reads each fact about the account and the region, by the fact's name.

        `copies` are the backups' copies in other regions, `stores` the KMS key stores, and `watches` the EventBridge
        rules and metric filters that match deletions in CloudHSM. Some of these facts are read once here and then given
        to every cluster, if `ClusterFacts` has a field of their name.
        """
        iam = self.use(AwsAccountAccess)
        records = self.use(AwsAccountRecords)
        vpcs = self.use(AwsVpcSettings)
        return {
            "root": iam.root,
            "users": iam.users,
            "principals": iam.principals,
            "host_roles": lambda: iam.host_roles(tuple(self._host_names_by_instance)),
            "trails": records.trails,
            "alarms": records.alarms,
            "copies": self.copies_elsewhere,
            "stores": self.connection.key_stores.all,
            "watches": records.watches,
            "backups": self.use(Backups).usable_backups,
            "subnets": vpcs.subnets,
            "flow_logs": vpcs.flow_logs,
            "api_endpoints": vpcs.api_endpoints,
        }

    def _cluster_readers(
        self, cluster: Cluster, needed: frozenset[str], deadline: float
    ) -> Mapping[str, Callable[[], object]]:
        """Return the function that reads each fact about a cluster, by the fact's name.

        `KEY_COVERAGE` is no fact of its own. If a rule needs it, the fact `policies` also says which HSMs have each
        key.
        """
        began = self.clock.now()
        return {
            "policies": lambda: self._read_policies(cluster, with_keys=KEY_COVERAGE in needed),
            "network": lambda: self._network_access(cluster),
            "sharing": lambda: self._read_sharing(cluster),
            "customer_ca": lambda: self.use(FileCustomerCa).verify_and_describe(cluster),
            "weak_hash": lambda: CertificateChecker().weak_hash(cluster.certificates.cluster or ""),
            "audit_log": lambda: self.use(AwsAccountRecords).audit_log(cluster.cluster_id),
            "logins": lambda: self._earlier_logins(cluster.cluster_id, began),
            "keys": lambda: self._check_keys(cluster, deadline),
            "clients": lambda: dict(self.use(ClientChecks).check(cluster, (), seconds=seconds_left())),
            "audit_entries": lambda: self._read_audit_entries(cluster.cluster_id, deadline),
        }

    def _read_policies(self, cluster: Cluster, *, with_keys: bool) -> CoverageReport:
        """Read the users, quorum values and trust anchors through a client host.

        With `with_keys`, a full sync check follows, which lists the keys too. It is left out if nobody could list them:
        the first reading did not log in (`as_user` is empty), and there is no second crypto user to try. If the
        settings accept counts for the only one, that check follows too, and compares them.
        """
        checks = self.use(EvidenceChecks)
        report = checks.check_policies(cluster)
        evidence = report.evidence
        owners = {user.name.lower() for user in evidence.users or () if user.may_own_keys}
        accepted_users = self.use(KeyListings).empty_listing(cluster.cluster_id).accepted_users
        are_only_counted = evidence.users is not None and not evidence.failed_logins and owners <= {*accepted_users}
        if with_keys and (evidence.as_user or len(owners) > 1 or are_only_counted):
            return checks.check(cluster, frozenset({EvidenceLevel.CONTROL, EvidenceLevel.HOST, EvidenceLevel.LOGIN}))
        return report

    def _earlier_logins(self, cluster_id: str, began: datetime) -> list[datetime]:
        """Return when sync checks listed the keys on every HSM, before this audit began and logged in itself.

        The history has this machine's checks of the last week, and the observations add the newest of the whole team. A
        check with `replicas` may have read only some HSMs.
        """
        history = self.connection.history
        checks = history.checks(cluster_id, began - timedelta(weeks=1))
        logins = [check.at for check in checks if check.passed and check.keys and not check.replicas]
        if newest := recall_if_readable(history, cluster_id, began).last_key_check():
            logins.append(newest.at)
        return [login for login in logins if login < began]

    def _read_audit_entries(self, cluster_id: str, deadline: float) -> Mapping[str, HsmLog]:
        """Read the last 24 hours of each HSM's audit log. Raises an error if nothing could be read or understood.

        A log of up to `MEDIUM_LOG` entries is read whole. A larger one is read only in part, so failed logins are
        searched for separately.
        """
        now = self.clock.now()
        since = now - timedelta(days=1)
        streams = self.use(AwsAuditLog).streams(cluster_id, since)
        hsm_ids = [stream for stream in streams if stream != cluster_id]  # the cluster's own is for certificates
        request = LogRequest(
            cluster_id=cluster_id, since=since, until=now, whole_up_to=MEDIUM_LOG, searches=(FAILED_LOGINS,)
        )
        logs = self.use(AuditLogs).read(request, hsm_ids, reading_deadline(deadline, self.clock))
        errors = [log.error for log in logs.values() if log.error]
        if errors and not any(log.entries for log in logs.values()):
            raise errors[0]
        if any(log.unreadable and not log.entries for log in logs.values()):
            raise Conflict(
                f"audit log of {cluster_id}", "its format is not known", Command("timeline", cluster=cluster_id)
            )
        return logs

    @property
    def _host_names_by_instance(self) -> Mapping[str, str]:
        """Return the names of client hosts by the ids of their instances."""
        return {entry.source: entry.name for entry in self.context.clients if entry.source.startswith("i-")}

    def _read_sharing(self, cluster: Cluster) -> BackupSharing:
        """Read the resource policy of each ready backup of the cluster, to find out with whom it is shared.

        The result's `marked` has the backups that a snapshot lists one by one: those that never expire or were deleted
        early.
        """
        backups = self.plane.backups(cluster.cluster_id)
        ready = [backup for backup in newest_first(backups, cluster, BackupState.READY) if backup.arn]
        policies = read_in_batches(self.connection, [backup.arn for backup in ready], self.use(AwsBackups).policy)
        accounts = {backup.backup_id: shared_with(policy) for backup, policy in zip(ready, policies, strict=True)}
        marked = (
            *(backup for backup in ready if backup.never_expires),
            *backups_deleted_early(backups, cluster, self.clock.now()),
        )
        return BackupSharing(accounts=accounts, marked=marked)

    def copies_elsewhere(self) -> BackupCopies:
        """Read the backups of all other regions, and keep the copies from this one.

        `failed` has the copies that failed their last restore test (a *drill*), or whose source backup did.
        """
        home_region = self.account.region
        other_regions = [region for region in self.aws.regions() if region != home_region]
        copies: list[Backup] = []
        unread: dict[str, HsmctlError] = {}
        read_regions = list[str]()
        denied = list[str]()
        for region, outcome in fan_out(
            other_regions,
            lambda region: self.aws.plane_in(region, 1).backups(),
            clock=self.clock,
            deadline=deadline_for_extras(self.clock),
        ):
            if isinstance(outcome, Ok):
                read_regions.append(region)
                copies += [backup for backup in outcome.value if backup.source_region == home_region]
            elif isinstance(outcome.error, Denied) and names_control_policy(outcome.error.why):
                denied.append(region)
            else:
                unread[region] = outcome.error
        drills = self.use(Backups).drills()
        failed = tuple(backup for backup in copies if failure_of_backup(backup, drills))
        return BackupCopies(
            copies=tuple(copies),
            unread={region: str(error) for region, error in unread.items()},
            unread_fix=next((step_after(error, AUDITOR_POLICY) for error in unread.values()), ""),
            regions=tuple(read_regions),
            denied=tuple(denied),
            failed=failed,
        )

    def _network_access(self, cluster: Cluster) -> NetworkAccess:
        """Find out who can reach a cluster's HSMs, besides the registered clients.

        `snapshot` here is the subnets, routes, ACLs and security groups that were read from AWS. `members_known` says
        that it has every network interface of the security groups that the HSMs admit.
        """
        entries = self.connection.context_of(cluster).clients
        clients = tuple(parse_client_source(entry.source, entry.name) for entry in entries if entry.source)
        families = dict.fromkeys(family for client in clients for family in client.families or (4,))
        endpoints = Endpoints(cluster=without_absent_hsms(cluster), clients=clients, families=tuple(families) or (4,))
        collection = self.use(NetCollector).collect_exposure(endpoints)
        snapshot = collection.snapshot
        registered = Registered(clients=endpoints.clients, hsms=endpoints.hsms)
        exposure = find_exposure(snapshot, registered, tuple(PORTS), members_known=True)
        addresses = Registered(clients=endpoints.clients, hsms=()).prefixes(snapshot)
        hosts, _ = self.use(AdmittedHosts).find_in_exposure(cluster, exposure, collection, registered)
        rule_sources = (NetworkKind.SECURITY_GROUPS, NetworkKind.PREFIX_LISTS, NetworkKind.INTERFACES)
        holes = [hole for hole in collection.unread if not hole.account]
        return NetworkAccess(
            exposure=exposure,
            snapshot=snapshot,
            clients=addresses,
            hosts=tuple(self._with_registrations(hosts)),
            unread=[f"{hole.action}: {hole.why}" for hole in holes if hole.kind in rule_sources],
            unread_acls=[f"{hole.action}: {hole.why}" for hole in holes if hole.kind is NetworkKind.NETWORK_ACLS],
        )

    def _with_registrations(self, hosts: Sequence[AdmittedHost]) -> Iterator[UnregisteredHost]:
        """Yield each host with the command that registers it as a client.

        If there are several clusters, that command is `config setup`, which adds the host only to the clusters that
        admit it.
        """
        names = [*(host.name for host in hosts), *(entry.name for entry in self.context.clients if entry.source)]
        for host in hosts:
            name = host.name if host.has_plain_name and names.count(host.name) == 1 else host.instance_id
            command = set_client(name, source=host.instance_id)
            # Whether the settings give some cluster its own list of clients.
            has_own_lists = any(section.clients is not None for section in self.context.cluster.values())
            if has_own_lists or len(self.account.clusters()) > 1:
                command = Command("config setup", cluster=None, options={"--record-host": host.instance_id})
            title = f"{printable(host.name)} ({host.instance_id})" if host.name else host.instance_id
            yield UnregisteredHost(title=title, admitted_as=host.admitted_as, registration=command)

    def _check_keys(self, cluster: Cluster, deadline: float) -> LintResult:
        """Check the keys of every crypto user against the rules for keys. A password is never asked for."""
        listings = self.use(AllKeyListings)
        seconds = _SHARE_FOR_KEYS * (deadline - self.clock.monotonic())
        replicas: Sequence[Replica] = ()
        try:
            replicas = self._own_replicas(cluster)
            all_keys = listings.list(replicas, seconds=seconds)
        except Conflict, UsageError:
            if (empty := listings.without_login(cluster, seconds=seconds)) is None:
                raise
            all_keys = empty
        return self.use(KeyLinter).judge(all_keys, replicas, LintOptions())

    def _own_replicas(self, cluster: Cluster) -> list[Replica]:
        replicas = self.connection.replicas.for_keys(cluster)
        if own_replicas := [replica for replica in replicas if replica.cluster_id == cluster.cluster_id]:
            return own_replicas
        raise Conflict(f"keys of {cluster.cluster_id}", "no token of the context belongs to it", set_token_cluster())


def _unseen_keys(facts: ClusterFacts) -> int | None:
    """Return how many of a cluster's keys were not listed; None if that is unknown."""
    if isinstance(facts.keys, Ok):
        scope = facts.keys.value.scope
        return 0 if scope is None or scope.complete else scope.unseen_keys or None
    if not facts.cluster.hsms:
        return 0
    counts = facts.status.value.hsm_counts if isinstance(facts.status, Ok) else ()
    return max((hsm.keys for hsm in counts if hsm.keys is not None), default=None)


def _facts_for_class(
    facts_class: type[AccountFacts | ClusterFacts], outcomes: Mapping[str, Outcome[Any]]
) -> dict[str, Outcome[Any]]:
    """Return the outcomes for which this class of facts has a field."""
    return {
        name: outcome
        for name, outcome in outcomes.items()
        if name in {fact_field.name for fact_field in fields(facts_class)}
    }
