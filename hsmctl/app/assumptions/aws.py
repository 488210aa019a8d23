"""Tests the assumptions about AWS's services: permissions, metrics, events, quotas, AZs and restored clusters."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from datetime import timedelta
from functools import partial
from itertools import pairwise

from hsmctl.app.assumptions.result import Tested, denied_action, holds, not_tested, wrong
from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.aws.metrics import Samples
from hsmctl.base.command import AwsCommand, Command
from hsmctl.base.errors import Conflict, Denied, Unreachable
from hsmctl.base.evidence import Failed
from hsmctl.base.fanout import each
from hsmctl.base.findings import FindingLevel
from hsmctl.base.text_format import counted, lasting
from hsmctl.cluster.io.audit_log import AwsAuditLog
from hsmctl.cluster.io.metrics import AwsMetrics
from hsmctl.cluster.io.subnets import AwsClusterPlacement
from hsmctl.connection import Connection
from hsmctl.host.io.cli_answers import BUG_REPORT
from hsmctl.net.io.aws_network import AwsNetwork
from hsmctl.net.rules.aws_query import NetworkFailure, NetworkKind, NetworkQuery, SelectBy
from hsmctl.status.io.cloudtrail import AwsCloudTrail
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC, USER_METRIC

_METRICS = (KEY_METRIC, USER_METRIC, "HsmUnhealthy", "HsmSessionCount")
_METRIC_SPAN = timedelta(minutes=15)
_POLICY = Command("iam policy", "viewer", cluster=None)
_RESTORED_STATES = (ClusterState.UNINITIALIZED, ClusterState.INITIALIZED, ClusterState.ACTIVE)


class AwsAssumptions:
    """The tests that need only AWS; they can run at the same time."""

    def __init__(self, connection: Connection, cluster: Cluster) -> None:
        self._connection = connection
        self._cluster = cluster
        self._clock = connection.clock
        self._hsms = [hsm.hsm_id for hsm in cluster.active_hsms]

    def tests(self) -> Mapping[str, Callable[[], Tested]]:
        """Return each test by the name of its assumption."""
        return {
            "permissions": self._permissions,
            "metrics": self._metrics,
            "metric-period": self._metric_period,
            "cloudtrail": self._cloudtrail,
            "quotas": self._quotas,
            "zones": self._zones,
            "restored-cluster": self._restored_cluster,
        }

    def key_counts(self) -> set[int]:
        """Return the different numbers of keys that the HSMs have reported last."""
        return {int(values[-1].value) for values in self._samples(KEY_METRIC).values()}

    def _permissions(self) -> Tested:
        use = self._connection.use
        cluster = self._cluster
        now = self._clock.now()
        reads: tuple[Callable[[], object], ...] = (
            partial(self._connection.account.backups, cluster.cluster_id),
            partial(self._samples, KEY_METRIC),
            partial(use(AwsAuditLog).streams, cluster.cluster_id, now),
            partial(use(AwsAuditLog).entries, cluster.cluster_id, self._hsms[0], now, now),
            partial(use(AwsCloudTrail).of_operation, "CreateHsm", now - _METRIC_SPAN, now),
            self._connection.key_stores.all,
            partial(self._read_network, NetworkKind.SECURITY_GROUPS, SelectBy.BY_ID, cluster.security_group),
            partial(self._read_network, NetworkKind.INTERFACES, SelectBy.BY_ID, cluster.active_hsms[0].eni_id),
            *(
                partial(self._read_network, kind, SelectBy.BY_VPC, cluster.vpc_id)
                for kind in (NetworkKind.SUBNETS, NetworkKind.ROUTE_TABLES, NetworkKind.NETWORK_ACLS)
            ),
        )
        outcomes = each(reads, lambda read: read(), clock=self._clock)
        errors = [outcome.error for _, outcome in outcomes if isinstance(outcome, Failed)]
        if denied := sorted({denied_action(error) for error in errors if isinstance(error, Denied)}):
            return Tested(FindingLevel.WARN, f"IAM denies {', '.join(denied)}", _POLICY)
        if others := [error for error in errors if not isinstance(error, Conflict)]:  # no log group is no refusal
            raise others[0]
        return holds("IAM allows reading clusters, backups, metrics, logs, events, KMS and the VPC")

    def _read_network(self, kind: NetworkKind, by: SelectBy, value: str) -> None:
        query = NetworkQuery(kind=kind, region=self._cluster.region, select_by=by, values=(value,))
        answer = self._connection.use(AwsNetwork).read(query)
        if isinstance(answer, NetworkFailure):
            raise (Denied if answer.denied else Unreachable)(answer.action, answer.why)

    def _samples(self, metric: str) -> Samples:
        samples = self._connection.use(AwsMetrics).samples(self._cluster.cluster_id, self._hsms, metric, _METRIC_SPAN)
        return {hsm: values for hsm, values in samples.items() if values}

    def _metrics(self) -> Tested:
        total = len(self._hsms)
        reporting = {metric: len(self._samples(metric)) for metric in _METRICS}
        lacking = [
            f"{metric} ({total - count} of {total} HSMs)" for metric, count in reporting.items() if count < total
        ]
        if not lacking:
            return holds(f"every HSM reports all {len(_METRICS)} metrics")
        level = FindingLevel.WARN if all(reporting.values()) else FindingLevel.BAD
        says = f"no values in {lasting(_METRIC_SPAN)} for {', '.join(lacking)}"
        return Tested(level, says, "if the HSMs are new, wait; otherwise: " + BUG_REPORT)

    def _metric_period(self) -> Tested:
        series = list(self._samples(KEY_METRIC).values())
        steps = [later.at - earlier.at for values in series for earlier, later in pairwise(values)]
        if not steps:
            return not_tested(f"{KEY_METRIC} has too few values", "try again in a few minutes")
        period = min(steps)
        delay = max(self._clock.now() - values[-1].at for values in series)
        says = f"one value every {lasting(period)}; the newest is {lasting(delay)} old"
        if max(period, delay) > timedelta(minutes=5):
            return Tested(FindingLevel.WARN, says, BUG_REPORT)
        return holds(says)

    def _cloudtrail(self) -> Tested:
        now = self._clock.now()
        events = self._connection.use(AwsCloudTrail).of_operation("CreateHsm", now - timedelta(days=90), now).events
        if not events:
            return not_tested("no HSM was created in the last 90 days")
        named = sum(any(name.startswith("cluster-") for name in event.mentions) for event in events)
        says = f"{named} of {len(events)} CreateHsm events name their cluster"
        return holds(says) if named else wrong(says)

    def _quotas(self) -> Tested:
        placement = self._connection.use(AwsClusterPlacement)
        if placement.quota().documented or placement.hsm_quota().documented:
            says = "Service Quotas returned no values, so the documented defaults are used"
            return Tested(
                FindingLevel.WARN, says, AwsCommand("service-quotas list-service-quotas --service-code cloudhsm")
            )
        return holds("Service Quotas has the quotas of clusters and HSMs")

    def _zones(self) -> Tested:
        listed_zones = self._connection.use(AwsClusterPlacement).hsm_zones()
        if not listed_zones:
            return not_tested("EC2 lists no AZs for CloudHSM's endpoint service")
        used_zones = {hsm.zone for hsm in self._cluster.active_hsms}
        if unlisted_zones := used_zones - listed_zones:
            return wrong(f"CloudHSM's endpoint service lacks {counted(len(unlisted_zones), 'AZ')} with an ACTIVE HSM")
        return holds("CloudHSM's endpoint service lists every AZ that has an ACTIVE HSM")

    def _restored_cluster(self) -> Tested:
        passing_states = (ClusterState.CREATE_IN_PROGRESS, ClusterState.DELETE_IN_PROGRESS)
        clusters = self._connection.account.clusters()
        states = {cluster.state for cluster in clusters if cluster.source_backup_id and not cluster.hsms}
        states.difference_update(passing_states)
        if not states:
            return not_tested("the region has no restored cluster without HSMs")
        says = f"a restored cluster without HSMs is {' or '.join(sorted(state.upper() for state in states))}"
        return holds(says) if states.issubset(_RESTORED_STATES) else wrong(says)
