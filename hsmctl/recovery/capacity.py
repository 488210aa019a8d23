"""Measures how much of each CloudHSM limit a cluster and its account use, for `cluster capacity`.

The numbers come from CloudWatch, Service Quotas, the cluster's description and, for asymmetric keys, a key listing.
Each measuring method gets a `LimitUse` that has only the limit's name, value and fix. It returns a copy with the use
and, where there is a history, a forecast. The limits are those of the user guide's page AWS CloudHSM quotas.
"""

from collections.abc import Callable
from dataclasses import replace
from datetime import timedelta
from functools import partial

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.aws.metrics import Sample
from hsmctl.base.command import Command
from hsmctl.base.errors import Unreachable
from hsmctl.base.evidence import Ok, Outcome
from hsmctl.cluster.io.metrics import AwsMetrics
from hsmctl.cluster.rules.creation_checks import DOCUMENTED_CLUSTERS, DOCUMENTED_HSMS, Quota
from hsmctl.cluster.rules.safety_checks import existing_hsms
from hsmctl.connection import Service
from hsmctl.password.places import PasswordPlaces
from hsmctl.recovery.io.account import AwsRecoveryAccount
from hsmctl.recovery.rules.capacity import LEAST_DAYS, Days, LimitUse, add_measurement, by_day
from hsmctl.recovery.rules.finding import MORE_QUOTA, OK, UNKNOWN, WARN
from hsmctl.recovery.timed_reads import TimedReads
from hsmctl.state.remember import remember
from hsmctl.state.rules.observation import RECENT, Observation, Scope
from hsmctl.status.rules.asymmetric_keys import count_asymmetric
from hsmctl.sync.evidence.evidence_check import EvidenceChecks
from hsmctl.sync.listing.key_listing import KeyListings
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC, USER_METRIC
from hsmctl.sync.rules.evidence.observed import count_keys
from hsmctl.sync.rules.listing.key_listing import ClusterKeyListing
from hsmctl.token.rules.hsm_limits import HSMS, SESSIONS, limits

_CURRENT_WINDOW = timedelta(minutes=15)
_HISTORY_WINDOW = timedelta(days=90)
_FEWER_KEYS_FIX = "delete keys that are not needed, or use a second cluster"

type Measure = Callable[[Cluster, LimitUse], LimitUse]
"""A function that fills in a cluster's use of one limit."""


class Capacities(Service):
    """Measures the use of all limits of a cluster in parallel."""

    def read(self, cluster: Cluster, seconds: float) -> tuple[LimitUse, ...]:
        """Return the use of every limit; one that cannot be read in time is unknown."""
        reads = TimedReads(self.clock, seconds)
        pending_reads = {
            limit: reads.start(limit.name, partial(read, cluster, limit)) for limit, read in self._limits(cluster)
        }
        return tuple(_use_or_error_note(limit, wait()) for limit, wait in pending_reads.items())

    def _limits(self, cluster: Cluster) -> list[tuple[LimitUse, Measure]]:
        """Return each limit, not yet measured, with the function that measures it."""
        type_limits = limits(cluster.hsm_type)
        rows: tuple[tuple[str, int, str, Measure], ...] = (
            ("keys", type_limits.keys, _FEWER_KEYS_FIX, self._measure_keys),
            ("asymmetric keys", type_limits.asymmetric, _FEWER_KEYS_FIX, self._measure_asymmetric_keys),
            ("users", type_limits.users, "delete users that are not needed", self._measure_users),
            ("sessions of an HSM", SESSIONS, "find the applications that leave sessions open", self._measure_sessions),
            (
                "HSMs",
                HSMS,
                "use a second cluster",
                lambda measured_cluster, base: add_measurement(base, len(existing_hsms(measured_cluster))),
            ),
            ("HSMs in the region", DOCUMENTED_HSMS, MORE_QUOTA, self._measure_region_hsms),
            ("clusters in the region", DOCUMENTED_CLUSTERS, MORE_QUOTA, self._measure_region_clusters),
        )
        return [(LimitUse(name=name, limit=limit, fix=fix), read) for name, limit, fix, read in rows]

    def _measure_keys(self, cluster: Cluster, limit: LimitUse) -> LimitUse:
        """Measure the keys. If replaced HSMs have cut CloudWatch's history short, use that of `sync check`."""
        used, days = self._read_metric(cluster, KEY_METRIC)
        if len(days) < LEAST_DAYS:
            checks = self.connection.history.checks(cluster.cluster_id, self.clock.now() - _HISTORY_WINDOW)
            checked_days = by_day(Sample(check.at, check.keys) for check in checks if check.keys)
            if len(checked_days) > len(days):
                return add_measurement(
                    replace(limit, note="history of the keys that sync check saw"), used, checked_days
                )
        return add_measurement(limit, used, days)

    def _measure_users(self, cluster: Cluster, limit: LimitUse) -> LimitUse:
        return add_measurement(limit, *self._read_metric(cluster, USER_METRIC, lambda free: limit.limit - free))

    def _measure_sessions(self, cluster: Cluster, limit: LimitUse) -> LimitUse:
        return add_measurement(limit, *self._read_metric(cluster, "HsmSessionCount"))

    def _read_metric(self, cluster: Cluster, name: str, to_used: Callable[[float], float] = float) -> tuple[int, Days]:
        """Read a CloudWatch metric, and return its current value and its daily maximum on the fullest HSM.

        Args:
            to_used: Converts a value of the metric to the amount in use, for a metric that counts what is free.
        """
        ids = [hsm.hsm_id for hsm in cluster.active_hsms]
        read = partial(self.use(AwsMetrics).samples, cluster.cluster_id, ids, name)
        current_values = (
            [to_used(values[-1].value) for values in read(_CURRENT_WINDOW).values() if values] if ids else []
        )
        if not current_values:
            raise Unreachable(f"CloudWatch has no recent {name}", hint=Command("status", cluster=cluster.cluster_id))
        history = (
            Sample(sample.at, to_used(sample.value)) for values in read(_HISTORY_WINDOW).values() for sample in values
        )
        return int(max(current_values)), by_day(history)

    def _measure_asymmetric_keys(self, cluster: Cluster, limit: LimitUse) -> LimitUse:
        """Estimate the number of asymmetric keys, which no metric counts.

        If even the total of all keys is well within the limit, that is enough. Otherwise the keys are counted from a
        new listing, and from the observations of the last day. A new count is stored as an observation too.

        `count.listed` is the number of asymmetric keys that were seen, and `count.unlisted` the number of keys that
        CloudWatch counts but nobody listed. Those may all be asymmetric, so the result is unknown if the listed keys
        alone are OK but the sum is not. Without any count, the error of a failed listing is raised, or else the limit
        stays unmeasured.
        """
        total, _ = self._read_metric(cluster, KEY_METRIC)
        upper_bound = add_measurement(
            replace(limit, note="at most this many; the count includes symmetric keys"), total
        )
        if upper_bound.level is OK:
            return upper_bound
        stored_checks = self.use(EvidenceChecks).recall(cluster)
        observations = [
            observation for observation in stored_checks.observations if self.clock.now() - observation.at <= RECENT
        ]
        listing = ClusterKeyListing()
        if self.connection.host_names(cluster):
            listing = self.use(KeyListings).list(cluster)
        if listing.listed_by:
            # This observation has an empty scope: it only counts the keys, and resolves no earlier problem.
            key_count = count_keys(key.object_class for key in listing.keys if key.token)
            observations.append(Observation(at=self.clock.now(), scope=Scope(), key_count=key_count))
            remember(self.connection.history, cluster.cluster_id, stored_checks, observations[-1:])
        count = count_asymmetric(observations, total)
        if count is None:
            for error in listing.errors.values():
                raise error
            fix = self.use(PasswordPlaces).missing_login_hint(cluster.cluster_id)
            return replace(limit, note="only a crypto user can count them", fix=fix)
        note = ""
        if listing.listed_by:
            note = listing.scope.line
        elif count.unlisted:
            note = f"lower bound ({count.unlisted:,} keys are not visible)"
        use = add_measurement(replace(limit, note=note), count.listed)
        if use.level is OK and add_measurement(limit, count.listed + count.unlisted).level is not OK:
            return replace(use, level=UNKNOWN, fix=listing.scope.fix or use.fix)
        return use

    def _measure_region_hsms(self, cluster: Cluster, limit: LimitUse) -> LimitUse:
        used = sum(len(existing_hsms(region_cluster)) for region_cluster in self.plane.clusters())
        return _judge_quota(limit, used, self.use(AwsRecoveryAccount).quotas(cluster.region).hsms)

    def _measure_region_clusters(self, cluster: Cluster, limit: LimitUse) -> LimitUse:
        used = sum(region_cluster.state is not ClusterState.DELETED for region_cluster in self.plane.clusters())
        return _judge_quota(limit, used, self.use(AwsRecoveryAccount).quotas(cluster.region).clusters)


def _judge_quota(limit: LimitUse, used: int, quota: Quota) -> LimitUse:
    """Judge the use of a quota. A full one is only a warning: it stops nothing that runs, and can be raised.

    If the value is only AWS's default from the user guide (`quota.documented`), the account may have more, so high use
    is unknown.
    """
    note = "AWS default; could not read the account's quota" if quota.documented else ""
    use = add_measurement(replace(limit, limit=quota.value, note=note), used)
    if use.level is OK:
        return use
    return replace(use, level=UNKNOWN if quota.documented else WARN)


def _use_or_error_note(limit: LimitUse, outcome: Outcome[LimitUse]) -> LimitUse:
    if isinstance(outcome, Ok):
        return outcome.value
    return replace(limit, note=f"not read: {outcome.error}", fix=outcome.error.hint)
