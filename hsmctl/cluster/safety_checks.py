"""Reads the data for the safety checks and runs them, when a change is planned and again before each step.

The checks themselves are in `rules/safety_checks.py`, and each is named by a `SafetyCheck`, here called its `key`.

Whether a deletion destroys the last copy of a key is decided in `sync`.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from datetime import datetime, timedelta

from hsmctl.aws.cluster import Backup, Cluster, Hsm, HsmState
from hsmctl.aws.metrics import Sample, Samples
from hsmctl.base.command import Command
from hsmctl.base.errors import HsmctlError, NotFound
from hsmctl.base.evidence import Failed, Ok, Outcome, value_or
from hsmctl.base.progress import PROGRESS
from hsmctl.base.text_format import pluralize
from hsmctl.change.operations import Reader
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Precondition
from hsmctl.change.rules.precondition import CheckMarks
from hsmctl.cluster.backups import Backups
from hsmctl.cluster.host_views import HostViews
from hsmctl.cluster.io.customer_ca import FileCustomerCa
from hsmctl.cluster.io.metrics import LONGEST_RETENTION, AwsMetrics
from hsmctl.cluster.rules import safety_checks
from hsmctl.cluster.rules.count_gaps import SETTLED, end_of_copy, latest_common_counts, latest_hsm_counts, select_recent
from hsmctl.cluster.rules.safety_checks import UNREAD_LIFE, Removal, removal_of
from hsmctl.cluster.rules.staying import HealthReports, HostView, HsmLife, expect_life, judge_life, staying_hsms
from hsmctl.connection import Service
from hsmctl.state.rules.roster import FIRST_METRICS

type Waivers = Mapping[SafetyCheck, str]
"""Safety checks that the operator waived, each with the reason."""

KEY_COUNT_METRIC = "HsmKeysTokenOccupied"
"""The metric that counts token keys on an HSM (user guide, hsm-metrics-cw)."""
UNHEALTHY = "HsmUnhealthy"

_NEW_METRICS_WITHIN = timedelta(minutes=10)
_NEW_COUNTS_WITHIN = timedelta(minutes=20)
"""Counts may come only every five minutes, they arrive late, and now and then one is missing."""
_NEW_HEALTH = "CloudWatch to show that the HSMs work, which takes a few minutes"
_ALWAYS = (SafetyCheck.SETTLED, SafetyCheck.KEY_STORE, SafetyCheck.SIZE, SafetyCheck.ZONES)
_WITH_HEALTH = frozenset({SafetyCheck.KEY_STORE, SafetyCheck.SIZE, SafetyCheck.ZONES})
_BEFORE_LAST_HSM = (SafetyCheck.CUSTOMER_CA, SafetyCheck.BACKUP)
_CHECKED_ELSEWHERE = (
    SafetyCheck.HOLD,
    SafetyCheck.CONNECTED,
    SafetyCheck.LAST_COPY,
    SafetyCheck.MOST_KEYS,
    SafetyCheck.FAULTY,
    SafetyCheck.REACH,
    SafetyCheck.CLIENT_VERSIONS,
)


class SafetyChecks(Service):
    """The safety checks of one region."""

    def before_removal(self, cluster: Cluster, leaving: Removal, waivers: Waivers) -> tuple[Precondition, ...]:
        """Run the checks for deleting HSMs. If no ACTIVE HSM remains, the cluster's keys must be restorable."""
        checks = list(_ALWAYS)
        keyless_ids = {hsm.hsm_id for hsm in cluster.hsms if hsm.creation_failed}
        if safety_checks.has_keys(cluster):
            if not leaving.hsm_ids <= keyless_ids:
                checks.append(SafetyCheck.COUNTS)
            if not sum(leaving.left(cluster).values()) and safety_checks.has_keys_on_hsms(cluster):
                checks += _BEFORE_LAST_HSM
        return self.check_removal(cluster, leaving, checks, waivers)

    def before_all(
        self, cluster: Cluster, *keys: SafetyCheck, waivers: Waivers, leaving: frozenset[str] = frozenset()
    ) -> tuple[Precondition, ...]:
        """Run the checks named by `keys` for the whole cluster. The health of the HSMs in `leaving` is ignored."""
        return self.check_removal(cluster, Removal(hsm_ids=leaving, keep={}), keys, waivers)

    def check_removal(
        self, cluster: Cluster, removal: Removal, keys: Sequence[SafetyCheck], waivers: Waivers
    ) -> tuple[Precondition, ...]:
        """Run the checks named by `keys`. The signs of life are read here, unless the removal has them."""
        samples: Outcome[Samples] = Ok({})
        if SafetyCheck.COUNTS in keys and len(cluster.active_hsms) > 1:
            samples = self._key_counts(cluster)
        if not _WITH_HEALTH.isdisjoint(keys) and removal.life is UNREAD_LIFE:
            removal = replace(removal, life=self.life(cluster))
        return tuple(self._run_check(key, cluster, removal, samples, waivers) for key in keys)

    def readers(self) -> Mapping[str, Reader]:
        """Return the reader of each check. `sync` and `access` add the readers for last copies and for clients."""
        return {str(key): self._recheck for key in SafetyCheck if key not in _CHECKED_ELSEWHERE}

    def counts(self, cluster: Cluster) -> Precondition:
        """Check that all ACTIVE HSMs hold the same number of token keys, apart from keys being copied."""
        active_ids = [hsm.hsm_id for hsm in cluster.active_hsms]
        return safety_checks.equal_counts(active_ids, self._key_counts(cluster), self.clock.now(), can_wait=True)

    def caught_up(self, cluster: Cluster, replaced: str, remaining: Sequence[str]) -> Precondition:
        """Check that the new HSM of a replacement holds as many token keys as the `remaining` HSMs that work.

        Every ACTIVE HSM that is neither `replaced` nor `remaining` counts as new.
        """
        new_ids = [hsm.hsm_id for hsm in cluster.active_hsms if hsm.hsm_id not in (replaced, *remaining)]
        working = staying_hsms(cluster, (), self.failures(cluster).failed_ids)
        old_ids = [hsm.hsm_id for hsm in working if hsm.hsm_id in remaining]
        return safety_checks.caught_up(new_ids, old_ids, self._key_counts(cluster), self.clock.now())

    def last_counts(self, cluster: Cluster) -> Mapping[str, float]:
        """Return the last token key count of each HSM in CloudWatch; empty if CloudWatch cannot be read."""
        samples = self._key_counts(cluster)
        if isinstance(samples, Failed):
            return {}
        return latest_common_counts(select_recent(samples.value, self.clock.now()))

    def has_failed(self, cluster: Cluster, hsm: Hsm) -> bool:
        """Return whether the HSM is DEGRADED, unhealthy or mute."""
        return hsm.state is HsmState.DEGRADED or hsm.hsm_id in self.failures(cluster).failed_ids

    def life(self, cluster: Cluster, *, is_due: bool = False) -> HsmLife:
        """Ask CloudWatch and a client host which HSMs live. Before its activation, nothing relies on a cluster's.

        Args:
            is_due: Whether a deletion follows now. Until then, metrics that are still to come can be expected.
        """
        if not (safety_checks.has_keys(cluster) and cluster.active_hsms):
            return HsmLife()
        reports = self._health_reports(cluster)
        view = self.use(HostViews).shared(cluster, _working_count(cluster, reports))
        return self._judge_life(cluster, reports, view, is_due=is_due)

    def failures(self, cluster: Cluster) -> HsmLife:
        """Like `life`, but quick: a host is asked only if an HSM's metrics have stopped."""
        reports = self._health_reports(cluster)
        view = None
        if reports.stopped_ids:
            view = self.use(HostViews).shared(cluster, _working_count(cluster, reports))
        return judge_life(cluster, reports, view)

    def life_after_check(self, cluster: Cluster, seen: HostView | None, *, is_due: bool = False) -> HsmLife:
        """Like `life`, after a check whose host has `seen` that; None if no host has answered."""
        reports = self._health_reports(cluster)
        expected = _working_count(cluster, reports)
        if seen and seen.connected < expected:
            seen = self.use(HostViews).best(cluster, expected)
        return self._judge_life(cluster, reports, seen, is_due=is_due)

    def await_life(self, cluster: Cluster) -> bool:
        """Wait up to ten minutes for metrics of the HSMs that a host misses; return whether any were awaited."""
        has_waited = False
        while missed_at := self.life(cluster, is_due=True).missed_at:
            if self.clock.now() - missed_at >= _NEW_METRICS_WITHIN:
                break
            PROGRESS.debug("waiting for %s", _NEW_HEALTH)
            self.clock.sleep(max(1.0, self.connection.poll_interval))
            has_waited = True
        return has_waited

    def _judge_life(self, cluster: Cluster, reports: HealthReports, view: HostView | None, *, is_due: bool) -> HsmLife:
        views = self.use(HostViews)
        if view and is_due:
            return judge_life(cluster, reports, views.dated(cluster, view))
        life = judge_life(cluster, reports, view)
        if view and life.unnamed_count:
            return expect_life(cluster, reports, view, life, views.open_ids(cluster, view))
        return life

    def _health_reports(self, cluster: Cluster) -> HealthReports:
        health = self._last_health(cluster)
        if isinstance(health, Failed):
            return HealthReports(error=health.error)
        active_ids = frozenset(hsm.hsm_id for hsm in cluster.active_hsms)
        last_values = {hsm_id: sample for hsm_id, sample in health.value.items() if hsm_id in active_ids}
        unreported_ids = active_ids - last_values.keys()
        stopped_ids: frozenset[str] = frozenset()
        if unreported_ids and last_values:
            read = self.use(AwsMetrics).samples
            earlier = _outcome(lambda: read(cluster.cluster_id, sorted(unreported_ids), UNHEALTHY, LONGEST_RETENTION))
            stopped_ids = frozenset(latest_hsm_counts(value_or(earlier, {})))
        joined_ids = self.connection.rosters.of(cluster).joined_since(self.clock.now() - FIRST_METRICS)
        return HealthReports(
            healthy_at={hsm_id: sample.at for hsm_id, sample in last_values.items() if not sample.value},
            unhealthy_ids=frozenset(hsm_id for hsm_id, sample in last_values.items() if sample.value),
            stopped_ids=stopped_ids,
            new_ids=(unreported_ids - stopped_ids) & joined_ids,
        )

    def _recheck(self, precondition: Precondition, results: StepResults) -> Precondition:
        """Check a precondition again with new data, and apply the operator's waiver if it still fits."""
        key = SafetyCheck(precondition.key)
        removal = removal_of(precondition.inputs)
        is_due = not precondition.marks.is_preview
        deadline = self.clock.now() + 2 * SETTLED
        while True:
            cluster = self._planned_cluster(results["cluster_id"])
            if is_due and key in _WITH_HEALTH:
                removal = replace(removal, life=self.life(cluster, is_due=True))
            (check,) = self.check_removal(cluster, removal, [key], {key: precondition.waived})
            may_wait = is_due and key is SafetyCheck.COUNTS and self.clock.now() < deadline
            if check.met or not (may_wait and self._may_be_copying(cluster)):
                break
            PROGRESS.debug("waiting for AWS to copy a new key")
            self.clock.sleep(max(1.0, self.connection.poll_interval))
        if not check.met and removal.life.missed_at and self.await_life(cluster):
            return self._recheck(precondition, results)
        return check

    def _planned_cluster(self, cluster_id: str) -> Cluster:
        clusters = self.plane.clusters([cluster_id])
        if not clusters:
            raise NotFound(
                f"{cluster_id} not found", "it existed when this was planned", Command("cluster list", cluster=None)
            )
        return clusters[0]

    def _may_be_copying(self, cluster: Cluster) -> bool:
        return end_of_copy(value_or(self._key_counts(cluster), {}), self.clock.now()) is not None

    def await_counts(self, cluster: Cluster, since: datetime) -> None:
        """Wait up to twenty minutes until each working HSM has a key count from after `since`."""
        working_ids = {hsm.hsm_id for hsm in staying_hsms(cluster, (), self.failures(cluster).failed_ids)}
        deadline = self.clock.monotonic() + _NEW_COUNTS_WITHIN.total_seconds()
        late_ids: Collection[str] = ()
        while True:
            samples = self._key_counts(cluster)
            if not isinstance(samples, Failed):
                late_ids = safety_checks.counted_before(since, working_ids, samples.value, self.clock.now())
            elif not samples.error.is_outage:  # an outage ends no wait that has begun
                return
            if not late_ids or self.clock.monotonic() >= deadline:
                return
            PROGRESS.debug("waiting for CloudWatch to count the keys of %s again", pluralize(len(late_ids), "HSM"))
            self.clock.sleep(max(1.0, self.connection.poll_interval))

    def _run_check(
        self, key: SafetyCheck, cluster: Cluster, removal: Removal, samples: Outcome[Samples], waivers: Waivers
    ) -> Precondition:
        """Run the check named by `key`, and waive a failure if the operator gave a reason for it."""
        active_ids = [hsm.hsm_id for hsm in cluster.active_hsms]
        checks: Mapping[SafetyCheck, Callable[[], Precondition]] = {
            SafetyCheck.SETTLED: lambda: safety_checks.settled(cluster),
            SafetyCheck.KEY_STORE: lambda: safety_checks.no_key_store(
                cluster, removal, lambda: _outcome(self.connection.key_stores.all)
            ),
            SafetyCheck.COUNTS: lambda: safety_checks.equal_counts(active_ids, samples, self.clock.now()),
            SafetyCheck.SIZE: lambda: safety_checks.enough_left(cluster, removal),
            SafetyCheck.ZONES: lambda: safety_checks.zones_left(cluster, removal),
            SafetyCheck.BACKUP: lambda: safety_checks.recent_backup(cluster, self._backups(cluster), self.clock.now()),
            SafetyCheck.RESTORABLE: lambda: safety_checks.restorable(cluster, self._backups(cluster)),
            SafetyCheck.CUSTOMER_CA: lambda: safety_checks.ca_located(
                _outcome(lambda: self.use(FileCustomerCa).verify_and_describe(cluster))
            ),
            SafetyCheck.HEALTHY: lambda: safety_checks.healthy(cluster, removal, self.unhealthy(cluster)),
        }
        check = checks[key]().waived_by(waivers.get(key, ""))
        if key is SafetyCheck.ZONES and removal.life.expectation:  # every deletion has this check
            return check.with_inputs(CheckMarks(waits_for=_NEW_HEALTH))
        return check

    def _key_counts(self, cluster: Cluster) -> Outcome[Samples]:
        return self._metric(cluster, KEY_COUNT_METRIC, self.context.conveniences.counts_span)

    def _metric(self, cluster: Cluster, name: str, span: timedelta) -> Outcome[Samples]:
        ids = [hsm.hsm_id for hsm in cluster.hsms]
        if not ids:
            return Ok({})
        return _outcome(lambda: self.use(AwsMetrics).samples(cluster.cluster_id, ids, name, span))

    def unhealthy(self, cluster: Cluster) -> Outcome[frozenset[str]]:
        """Return the HSMs that CloudWatch reports as unhealthy."""
        health = self._last_health(cluster)
        if isinstance(health, Failed):
            return health
        return Ok(frozenset(hsm_id for hsm_id, sample in health.value.items() if sample.value))

    def _last_health(self, cluster: Cluster) -> Outcome[Mapping[str, Sample]]:
        """Return the last value of each HSM that has a recent one."""
        samples = self._metric(cluster, UNHEALTHY, SETTLED)
        if isinstance(samples, Failed):
            return samples
        recent = select_recent(samples.value, self.clock.now())
        return Ok({hsm_id: values[-1] for hsm_id, values in recent.items() if values})

    def _backups(self, cluster: Cluster) -> Outcome[Sequence[Backup]]:
        return _outcome(lambda: self.use(Backups).usable_backups(cluster.cluster_id))


def _working_count(cluster: Cluster, reports: HealthReports) -> int:
    return len(staying_hsms(cluster, (), reports.unhealthy_ids))


def _outcome[T](read: Callable[[], T]) -> Outcome[T]:
    """Return the result of a read, or its error."""
    try:
        return Ok(read())
    except HsmctlError as error:
        return Failed(error)
