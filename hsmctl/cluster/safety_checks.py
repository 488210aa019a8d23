"""Reads the data for the safety checks and runs them, when a change is planned and again before each step.

The checks themselves are in `rules/safety_checks.py`, and each is named by a `SafetyCheck`, here called its `key`.

Deleting an HSM may destroy the *last copy* of a key that was not replicated. Two checks look for that in CloudWatch's
key counts: `COUNTS` needs equal counts on all ACTIVE HSMs, and `MOST_KEYS` needs the remaining HSMs to hold at least as
many keys as those to be removed. A failure that shows a last copy names the option --allow-last-copy
(`LAST_COPY_WAIVER`) as its waiver.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from datetime import datetime, timedelta
from functools import partial
from typing import TypeVar

from hsmctl.aws.cluster import Backup, Cluster, Hsm, HsmState
from hsmctl.aws.metrics import Sample, Samples
from hsmctl.base.command import Command
from hsmctl.base.errors import HsmctlError, NotFound
from hsmctl.base.evidence import Failed, Ok, Outcome
from hsmctl.base.progress import PROGRESS
from hsmctl.base.text_format import pluralize
from hsmctl.change.operations import Reader
from hsmctl.change.rules.interlock import LAST_COPY_WAIVER, SafetyCheck
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Precondition
from hsmctl.cluster.backups import Backups
from hsmctl.cluster.io.customer_ca import FileCustomerCa
from hsmctl.cluster.io.metrics import LONGEST_RETENTION, AwsMetrics
from hsmctl.cluster.rules import safety_checks
from hsmctl.cluster.rules.count_gaps import FRESH, latest_common_counts, latest_hsm_counts, select_recent
from hsmctl.cluster.rules.safety_checks import Removal, removal_of
from hsmctl.connection import Service
from hsmctl.state.rules.observation import NEVER

T = TypeVar("T")

Waivers = Mapping[SafetyCheck, str]
"""Safety checks that the operator waived, each with the reason."""

KEY_COUNT_METRIC = "HsmKeysTokenOccupied"
"""The metric that counts token keys on an HSM (user guide, hsm-metrics-cw)."""
UNHEALTHY = "HsmUnhealthy"

_NEW_COUNTS_WITHIN = timedelta(minutes=10)
_MOST_DAYS = 4
_ALWAYS = (SafetyCheck.SETTLED, SafetyCheck.KEY_STORE, SafetyCheck.SIZE, SafetyCheck.ZONES)
_WITH_KEYS = (SafetyCheck.COUNTS, SafetyCheck.MOST_KEYS)
_BEFORE_LAST_HSM = (SafetyCheck.CUSTOMER_CA, SafetyCheck.BACKUP)
_CHECKED_ELSEWHERE = (
    SafetyCheck.HOLD,
    SafetyCheck.CONNECTED,
    SafetyCheck.LAST_COPY,
    SafetyCheck.FAULTY,
    SafetyCheck.REACH,
    SafetyCheck.CLIENT_VERSIONS,
)


class SafetyChecks(Service):
    """The safety checks of one region."""

    def before_removal(self, cluster: Cluster, leaving: Removal, waivers: Waivers) -> tuple[Precondition, ...]:
        """Run the checks for deleting HSMs. If no ACTIVE HSM remains, the cluster's keys must be restorable."""
        checks = list(_ALWAYS)
        if safety_checks.has_keys(cluster):
            checks += _WITH_KEYS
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
        """Run the checks named by `keys`."""
        samples: Outcome[Samples] = Ok({})
        if SafetyCheck.COUNTS in keys:
            samples = self._key_counts(cluster)
        return tuple(self._run_check(key, cluster, removal, samples, waivers) for key in keys)

    def readers(self) -> Mapping[str, Reader]:
        """Return the reader of each check. `sync` and `access` add the readers for last copies and for clients."""
        recheck = partial(self._recheck, self.clock.now())
        return {str(key): recheck for key in SafetyCheck if key not in _CHECKED_ELSEWHERE}

    def counts(self, cluster: Cluster) -> Precondition:
        """Check that all ACTIVE HSMs hold the same number of token keys, apart from keys being copied."""
        active_ids = [hsm.hsm_id for hsm in cluster.active_hsms]
        return safety_checks.equal_counts(active_ids, self._key_counts(cluster), self.clock.now(), can_wait=True)

    def caught_up(self, cluster: Cluster, replaced: str, remaining: Sequence[str]) -> Precondition:
        """Check that the new HSM of a replacement holds as many token keys as the `remaining` HSMs.

        Every ACTIVE HSM that is neither `replaced` nor `remaining` counts as new.
        """
        active_ids = [hsm.hsm_id for hsm in cluster.active_hsms]
        new_ids = [hsm_id for hsm_id in active_ids if hsm_id not in (replaced, *remaining)]
        old_ids = [hsm_id for hsm_id in active_ids if hsm_id in remaining]
        return safety_checks.caught_up(new_ids, old_ids, self._key_counts(cluster), self.clock.now())

    def last_counts(self, cluster: Cluster) -> Mapping[str, float]:
        """Return the last token key count of each HSM in CloudWatch; empty if CloudWatch cannot be read."""
        samples = self._key_counts(cluster)
        if isinstance(samples, Failed):
            return {}
        return latest_common_counts(select_recent(samples.value, self.clock.now()))

    def counts_until_last_of(self, cluster: Cluster, hsm_id: str, metric: str) -> Samples:
        """Return the recent values of all HSMs; if those of that one have ended, the values around its last."""
        read = partial(self.use(AwsMetrics).samples, cluster.cluster_id)
        hsm_ids = [hsm.hsm_id for hsm in cluster.hsms]
        recent = read(hsm_ids, metric, self.context.conveniences.counts_span)
        own_samples = recent.get(hsm_id)
        if own_samples and self.clock.now() - own_samples[-1].at <= FRESH:
            return recent
        own_samples = own_samples or read([hsm_id], metric, LONGEST_RETENTION).get(hsm_id)
        if not own_samples:
            return recent
        earlier = self.use(AwsMetrics).samples_of_day(cluster.cluster_id, hsm_ids, metric, own_samples[-1].at)
        return {**recent, **{counted_id: values for counted_id, values in earlier.items() if values}}

    def counts_after_last_change(self, cluster: Cluster, hsm_id: str, metric: str, since: datetime) -> Samples:
        """Return the values of all HSMs on the first days on which one changed, from that HSM's last change on."""
        metrics = self.use(AwsMetrics)
        hsm_ids = [hsm.hsm_id for hsm in cluster.hsms]
        days_by_hsm = metrics.days_of_change(cluster.cluster_id, hsm_ids, metric, since)
        first_day = max(days_by_hsm[hsm_id], default=NEVER)
        later_days = sorted({day for days in days_by_hsm.values() for day in days if day >= first_day})
        samples: dict[str, list[Sample]] = {}
        for day in later_days[:_MOST_DAYS]:
            for counted_id, values in metrics.samples_of_day(cluster.cluster_id, hsm_ids, metric, day).items():
                known = samples.setdefault(counted_id, [])
                known += [sample for sample in values if not known or sample.at > known[-1].at]
        return samples

    def is_last_count_merged(self, cluster: Cluster, hsm_id: str, metric: str, counts: Samples) -> bool:
        """Return whether the HSM's last count is so old that CloudWatch no longer tells the changes around it apart."""
        own_samples = counts.get(hsm_id)
        if not own_samples or self.clock.now() - own_samples[-1].at <= FRESH:
            return False
        return self.use(AwsMetrics).has_merged_changes(cluster.cluster_id, list(counts), metric, own_samples[-1].at)

    def has_failed(self, cluster: Cluster, hsm: Hsm) -> bool:
        """Return whether AWS reports the HSM as DEGRADED or unhealthy."""
        if hsm.state is HsmState.DEGRADED:
            return True
        unhealthy = self.unhealthy(cluster)
        return isinstance(unhealthy, Ok) and hsm.hsm_id in unhealthy.value

    def _recheck(self, started: datetime, precondition: Precondition, results: StepResults) -> Precondition:
        """Check a precondition again with new data, and apply the operator's waiver if it still fits.

        Key counts are read only for the two checks that compare them, and only if the cluster has several HSMs. A
        precondition with the mark `awaits_counts` first waits for counts that are newer than `started`, the time at
        which the operation was started or resumed. If some stay older, `with_old_counts` turns a pass into unknown.

        A precondition's `waiver` is the option that can override it, and `waived` is the reason that the operator gave.
        That reason carries over to the new result, except if the counts now show a last copy of a key and the reason
        was not given for that.
        """
        clusters = self.plane.clusters([results["cluster_id"]])
        if not clusters:
            raise NotFound(
                f"{results['cluster_id']} not found",
                "it existed when this was planned",
                Command("cluster list", cluster=None),
            )
        key = SafetyCheck(precondition.key)
        removal = removal_of(precondition.inputs)
        samples: Outcome[Samples] = Ok({})
        late_ids: Sequence[str] = ()
        if key in _WITH_KEYS and len(safety_checks.existing_hsms(clusters[0])) > 1:
            if precondition.marks.awaits_counts is not None:
                samples, late_ids = self.await_counts(clusters[0], started)
            else:
                samples = self._key_counts(clusters[0])
        rechecked = safety_checks.with_old_counts(self._run_check(key, clusters[0], removal, samples, {}), late_ids)
        if rechecked.waiver == LAST_COPY_WAIVER and precondition.waiver != LAST_COPY_WAIVER:
            return rechecked  # the operator accepted unknown counts, not the loss of keys
        return rechecked.waived_by(precondition.waived)

    def await_counts(self, cluster: Cluster, since: datetime) -> tuple[Outcome[Samples], Sequence[str]]:
        """Wait up to ten minutes until each healthy HSM has a key count from after `since`.

        Return the counts, and the HSMs whose counts are still older.
        """
        working_ids = {hsm.hsm_id for hsm in cluster.active_hsms}
        unhealthy = self.unhealthy(cluster)
        if isinstance(unhealthy, Ok):
            working_ids -= unhealthy.value
        deadline = self.clock.monotonic() + _NEW_COUNTS_WITHIN.total_seconds()
        while True:
            samples = self._key_counts(cluster)
            if isinstance(samples, Failed):
                return samples, ()
            late_ids = safety_checks.counted_before(since, working_ids, samples.value, self.clock.now())
            if not late_ids or self.clock.monotonic() >= deadline:
                return samples, late_ids
            PROGRESS.debug("waiting for CloudWatch to count the keys of %s again", pluralize(len(late_ids), "HSM"))
            self.clock.sleep(max(1.0, self.connection.poll_interval))

    def _run_check(
        self, key: SafetyCheck, cluster: Cluster, removal: Removal, samples: Outcome[Samples], waivers: Waivers
    ) -> Precondition:
        """Run the check named by `key`, and waive a failure if the operator gave a reason for it.

        A result that shows the last copy of a key is waived only by the reason for `LAST_COPY`, whichever check found
        it.
        """
        active_ids = [hsm.hsm_id for hsm in cluster.active_hsms]
        checks: Mapping[SafetyCheck, Callable[[], Precondition]] = {
            SafetyCheck.SETTLED: lambda: safety_checks.settled(cluster),
            SafetyCheck.KEY_STORE: lambda: safety_checks.no_key_store(
                cluster, removal, _outcome(self.connection.key_stores.all)
            ),
            SafetyCheck.COUNTS: lambda: safety_checks.equal_counts(active_ids, samples, self.clock.now()),
            SafetyCheck.MOST_KEYS: lambda: safety_checks.most_keys_remain(cluster, removal, samples, self.clock.now()),
            SafetyCheck.SIZE: lambda: safety_checks.enough_left(cluster, removal),
            SafetyCheck.ZONES: lambda: safety_checks.zones_left(cluster, removal),
            SafetyCheck.BACKUP: lambda: safety_checks.recent_backup(cluster, self._backups(cluster), self.clock.now()),
            SafetyCheck.RESTORABLE: lambda: safety_checks.restorable(cluster, self._backups(cluster)),
            SafetyCheck.CUSTOMER_CA: lambda: safety_checks.ca_located(
                _outcome(lambda: self.use(FileCustomerCa).verify_and_describe(cluster))
            ),
            SafetyCheck.HEALTHY: lambda: safety_checks.healthy(cluster, removal, self.unhealthy(cluster)),
        }
        check = checks[key]()
        if check.waiver == LAST_COPY_WAIVER:
            return check.waived_by(waivers.get(SafetyCheck.LAST_COPY, ""))
        return check.waived_by(waivers.get(key, ""))

    def _key_counts(self, cluster: Cluster) -> Outcome[Samples]:
        return self._metric(cluster, KEY_COUNT_METRIC)

    def _metric(self, cluster: Cluster, name: str) -> Outcome[Samples]:
        ids = [hsm.hsm_id for hsm in cluster.hsms]
        if not ids:
            return Ok({})
        span = self.context.conveniences.counts_span
        return _outcome(lambda: self.use(AwsMetrics).samples(cluster.cluster_id, ids, name, span))

    def unhealthy(self, cluster: Cluster) -> Outcome[frozenset[str]]:
        """Return the HSMs that CloudWatch reports as unhealthy."""
        samples = self._metric(cluster, UNHEALTHY)
        if isinstance(samples, Failed):
            return samples
        last_values = latest_hsm_counts(select_recent(samples.value, self.clock.now()))
        return Ok(frozenset(hsm_id for hsm_id, value in last_values.items() if value > 0))

    def _backups(self, cluster: Cluster) -> Outcome[Sequence[Backup]]:
        return _outcome(lambda: self.use(Backups).usable_backups(cluster.cluster_id))


def _outcome(read: Callable[[], T]) -> Outcome[T]:
    """Return the result of a read, or its error."""
    try:
        return Ok(read())
    except HsmctlError as error:
        return Failed(error)
