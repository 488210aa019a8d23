"""Tests hsmctl's assumptions about AWS's services against one cluster, for `hsmctl doctor`.

The tests cover IAM permissions, CloudWatch metrics, CloudTrail events, quotas, AZs and the state of restored clusters.
They only read.
"""

from collections.abc import Callable, Mapping, Sequence
from datetime import datetime, timedelta
from functools import partial
from itertools import pairwise

from hsmctl.app.assumptions.result import Tested, denied_action, holds, not_tested, wrong
from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.aws.denials import denial_hint, names_control_policy
from hsmctl.aws.metrics import Samples
from hsmctl.base.command import AwsCommand, Command
from hsmctl.base.errors import Conflict, Denied, Unreachable
from hsmctl.base.evidence import Failed
from hsmctl.base.fanout import fan_out
from hsmctl.base.findings import FindingLevel
from hsmctl.base.text_format import elapsed_text, pluralize
from hsmctl.cluster.io.audit_log import AwsAuditLog
from hsmctl.cluster.io.cloudtrail import AwsCloudTrail
from hsmctl.cluster.io.metrics import AwsMetrics
from hsmctl.cluster.io.subnets import AwsClusterPlacement
from hsmctl.connection import Connection
from hsmctl.host.io.cli_answers import BUG_REPORT
from hsmctl.net.io.aws_network import AwsNetwork
from hsmctl.net.rules.aws_query import NetworkFailure, NetworkKind, NetworkQuery, SelectBy
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC, USER_METRIC

_METRICS = (KEY_METRIC, USER_METRIC, "HsmUnhealthy", "HsmSessionCount")
_METRIC_SPAN = timedelta(minutes=15)
_PERIOD_SPAN = timedelta(minutes=30)
_LONGEST_PERIOD = timedelta(minutes=5)
_LONGEST_DELAY = timedelta(minutes=5)
_ROUNDING = timedelta(minutes=1)
"""CloudWatch dates a value to the beginning of its minute."""
_LONGEST_CREATION = timedelta(hours=1)
_POLICY = Command("iam policy", "viewer", cluster=None)
_RESTORED_STATES = (ClusterState.UNINITIALIZED, ClusterState.INITIALIZED, ClusterState.ACTIVE)


class AwsAssumptions:
    """The tests that need only AWS; they can run at the same time."""

    def __init__(self, connection: Connection, cluster: Cluster) -> None:
        self._connection = connection
        self._cluster = cluster
        self._clock = connection.clock
        self._hsm_ids = [hsm.hsm_id for hsm in cluster.active_hsms]

    def tests(self) -> Mapping[str, Callable[[], Tested]]:
        """Return each test by the name of its assumption."""
        return {
            "permissions": self._test_permissions,
            "metrics": self._test_metrics,
            "metric-period": self._test_metric_period,
            "cloudtrail": self._test_cloudtrail,
            "quotas": self._test_quotas,
            "zones": self._test_zones,
            "restored-cluster": self._test_restored_cluster,
        }

    def key_counts(self) -> set[int]:
        """Return the distinct values among the latest key counts that the HSMs reported to CloudWatch."""
        return {int(values[-1].value) for values in self._samples(KEY_METRIC).values()}

    def _test_permissions(self) -> Tested:
        """Send one request of each kind that checks need, and report the actions that IAM denies."""
        use = self._connection.use
        cluster = self._cluster
        now = self._clock.now()
        reads: tuple[Callable[[], object], ...] = (
            partial(self._connection.account.backups, cluster.cluster_id),
            partial(self._samples, KEY_METRIC),
            partial(use(AwsAuditLog).streams, cluster.cluster_id, now),
            partial(use(AwsAuditLog).entries, cluster.cluster_id, self._hsm_ids[0], now, now),
            partial(use(AwsCloudTrail).operation_events, "CreateHsm", now - _METRIC_SPAN, now),
            self._connection.key_stores.all,
            partial(self._read_network, NetworkKind.SECURITY_GROUPS, SelectBy.BY_ID, cluster.security_group),
            partial(self._read_network, NetworkKind.INTERFACES, SelectBy.BY_ID, cluster.active_hsms[0].eni_id),
            *(
                partial(self._read_network, kind, SelectBy.BY_VPC, cluster.vpc_id)
                for kind in (NetworkKind.SUBNETS, NetworkKind.ROUTE_TABLES, NetworkKind.NETWORK_ACLS)
            ),
        )
        outcomes = fan_out(reads, lambda read: read(), clock=self._clock)
        errors = [outcome.error for _, outcome in outcomes if isinstance(outcome, Failed)]
        if denials := [error for error in errors if isinstance(error, Denied)]:
            return _describe_denials(denials)
        if other_errors := [error for error in errors if not isinstance(error, Conflict)]:  # a log group may not exist
            raise other_errors[0]
        return holds("this role may read clusters, backups, metrics, logs, events, KMS and the VPC")

    def _read_network(self, kind: NetworkKind, by: SelectBy, value: str) -> None:
        """Read network resources from EC2 and discard them; raise an error if that fails."""
        query = NetworkQuery(kind=kind, region=self._cluster.region, select_by=by, values=(value,))
        answer = self._connection.use(AwsNetwork).read(query)
        if isinstance(answer, NetworkFailure):
            raise (Denied if answer.denied else Unreachable)(answer.action, answer.why)

    def _samples(self, metric: str, span: timedelta = _METRIC_SPAN) -> Samples:
        """Return the recent values of a metric by HSM id, without the HSMs that have none."""
        samples = self._connection.use(AwsMetrics).samples(self._cluster.cluster_id, self._hsm_ids, metric, span)
        return {hsm: values for hsm, values in samples.items() if values}

    def _test_metrics(self) -> Tested:
        """Test that every ACTIVE HSM reports each metric that hsmctl reads."""
        total = len(self._hsm_ids)
        hsms_by_metric = {metric: len(self._samples(metric)) for metric in _METRICS}
        gaps = [
            f"{metric} ({total - count} of {total} HSMs)" for metric, count in hsms_by_metric.items() if count < total
        ]
        if not gaps:
            return holds(f"every HSM reports all {len(_METRICS)} metrics")
        if not self._cluster.state.in_service:
            return not_tested("metrics are missing, and AWS may publish them only after the activation")
        level = FindingLevel.WARN if all(hsms_by_metric.values()) else FindingLevel.BAD
        says = f"no values in {elapsed_text(_METRIC_SPAN)} for {', '.join(gaps)}"
        return Tested(level, says, "if the HSMs are new, wait; otherwise: " + BUG_REPORT)

    def _test_metric_period(self) -> Tested:
        """Test that key counts are at most five minutes apart and at most five minutes late."""
        series = self._samples(KEY_METRIC, _PERIOD_SPAN).values()
        return judge_metric_period([[sample.at for sample in samples] for samples in series], self._clock.now())

    def _test_cloudtrail(self) -> Tested:
        """Test that CloudTrail's CreateHsm events name their cluster."""
        now = self._clock.now()
        events = self._connection.use(AwsCloudTrail).operation_events("CreateHsm", now - timedelta(days=90), now).events
        if not events:
            return not_tested("no HSM was created in the last 90 days")
        with_cluster = sum(any(name.startswith("cluster-") for name in event.mentions) for event in events)
        says = f"{with_cluster} of {len(events)} CreateHsm events name their cluster"
        return holds(says) if with_cluster else wrong(says)

    def _test_quotas(self) -> Tested:
        """Test that Service Quotas returns the quotas of clusters and HSMs."""
        placement = self._connection.use(AwsClusterPlacement)
        if placement.quota().documented or placement.hsm_quota().documented:
            says = "Service Quotas returned no values, so the documented defaults are used"
            return Tested(
                FindingLevel.WARN, says, AwsCommand(t"service-quotas list-service-quotas --service-code cloudhsm")
            )
        return holds("Service Quotas has the quotas of clusters and HSMs")

    def _test_zones(self) -> Tested:
        """Test that CloudHSM's endpoint service lists every AZ in which the cluster has an ACTIVE HSM."""
        listed_zones = self._connection.use(AwsClusterPlacement).hsm_zones()
        if not listed_zones:
            return not_tested("EC2 lists no AZs for CloudHSM's endpoint service")
        used_zones = {hsm.zone for hsm in self._cluster.active_hsms}
        if unlisted_zones := used_zones - listed_zones:
            return wrong(f"CloudHSM's endpoint service lacks {pluralize(len(unlisted_zones), 'AZ')} with an ACTIVE HSM")
        return holds("CloudHSM's endpoint service lists every AZ that has an ACTIVE HSM")

    def _test_restored_cluster(self) -> Tested:
        """Test that restored clusters without HSMs are in a state that hsmctl expects."""
        clusters = self._connection.account.clusters()
        restored = [cluster for cluster in clusters if cluster.source_backup_id and not cluster.hsms]
        states = {cluster.state for cluster in restored if not self._is_changing(cluster)}
        if not states:
            return not_tested("the region has no restored cluster without HSMs")
        says = f"a restored cluster without HSMs is {' or '.join(sorted(state.upper() for state in states))}"
        return holds(says) if states.issubset(_RESTORED_STATES) else wrong(says)

    def _is_changing(self, cluster: Cluster) -> bool:
        """Return whether a cluster is being deleted, or is being created for no longer than that should take."""
        if cluster.state is ClusterState.CREATE_IN_PROGRESS:
            return cluster.created is None or self._clock.now() - cluster.created < _LONGEST_CREATION
        return cluster.state is ClusterState.DELETE_IN_PROGRESS


def judge_metric_period(times_by_hsm: Sequence[Sequence[datetime]], now: datetime) -> Tested:
    """Judge the times of each HSM's values, oldest first.

    Just before the next value arrives, the newest is as old as the period and the delay together.
    """
    published = [times for times in times_by_hsm if times]
    gaps = [later - earlier for times in published for earlier, later in pairwise(times)]
    age = max((now - times[-1] for times in published), default=timedelta())
    period = max(gaps, default=_LONGEST_PERIOD)
    says = f"the newest value is {elapsed_text(age)} old"
    if gaps:
        says = f"values are at most {elapsed_text(period)} apart; {says}"
    if period > _LONGEST_PERIOD + _ROUNDING or age > period + _LONGEST_DELAY + _ROUNDING:
        return Tested(FindingLevel.WARN, says, BUG_REPORT)
    if not gaps:
        return not_tested(f"{KEY_METRIC} has too few values", "try again in a few minutes")
    return holds(says)


def _describe_denials(denials: Sequence[Denied]) -> Tested:
    """Name the denied actions, apart for IAM and for service control policies, which another person must change."""
    by_iam = {denied_action(error) for error in denials if not names_control_policy(error.why)}
    by_organization = {denied_action(error) for error in denials if names_control_policy(error.why)}
    clauses = [
        f"{who} denies {', '.join(sorted(actions))}"
        for who, actions in (("IAM", by_iam), ("a service control policy", by_organization))
        if actions
    ]
    hints = [denial_hint(error.why, _POLICY) for error in denials]
    return Tested(FindingLevel.WARN, "; ".join(clauses), _POLICY if _POLICY in hints else hints[0])
