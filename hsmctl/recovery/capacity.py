"""Reads how much of each limit a cluster and its account use, now and in the past."""

from __future__ import annotations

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
from hsmctl.recovery.rules.capacity import LEAST_DAYS, Days, LimitUse, by_day, measured
from hsmctl.recovery.rules.finding import MORE_QUOTA, OK, UNKNOWN, WARN
from hsmctl.recovery.timed_reads import TimedReads
from hsmctl.state.remember import remember
from hsmctl.state.rules.observation import RECENT, Observation, Scope
from hsmctl.status.rules.asymmetric_keys import count_asymmetric
from hsmctl.sync.evidence_check import EvidenceChecks
from hsmctl.sync.key_listing import KeyListings
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC, USER_METRIC
from hsmctl.sync.rules.evidence.observed import count_keys
from hsmctl.sync.rules.key_listing import ClusterKeyListing
from hsmctl.token.rules.hsm_limits import HSMS, SESSIONS, limits

_NOW = timedelta(minutes=15)
_PAST = timedelta(days=90)
_FEWER_KEYS = "delete keys that are not needed, or use a second cluster"

Measure = Callable[[Cluster, LimitUse], LimitUse]


class Capacities(Service):
    """Measures limits (user guide, AWS CloudHSM quotas)."""

    def read(self, cluster: Cluster, seconds: float) -> tuple[LimitUse, ...]:
        """Return the use of every limit; one that cannot be read in time is unknown."""
        reads = TimedReads(self.clock, seconds)
        begun = {base: reads.start(base.name, partial(read, cluster, base)) for base, read in self._limits(cluster)}
        return tuple(_use_or_note(base, wait()) for base, wait in begun.items())

    def _limits(self, cluster: Cluster) -> list[tuple[LimitUse, Measure]]:
        most = limits(cluster.hsm_type)
        rows: tuple[tuple[str, int, str, Measure], ...] = (
            ("keys", most.keys, _FEWER_KEYS, self._keys),
            ("asymmetric keys", most.asymmetric, _FEWER_KEYS, self._asymmetric),
            ("users", most.users, "delete users that are not needed", self._users),
            ("sessions of an HSM", SESSIONS, "find the applications that leave sessions open", self._sessions),
            ("HSMs", HSMS, "use a second cluster", lambda one, base: measured(base, len(existing_hsms(one)))),
            ("HSMs in the region", DOCUMENTED_HSMS, MORE_QUOTA, self._region_hsms),
            ("clusters in the region", DOCUMENTED_CLUSTERS, MORE_QUOTA, self._region_clusters),
        )
        return [(LimitUse(name=name, limit=limit, fix=fix), read) for name, limit, fix, read in rows]

    def _keys(self, cluster: Cluster, base: LimitUse) -> LimitUse:
        """Measure the keys. If replaced HSMs have cut CloudWatch's history short, use that of `sync check`."""
        used, days = self._metric(cluster, KEY_METRIC)
        if len(days) < LEAST_DAYS:
            checks = self.connection.history.checks(cluster.cluster_id, self.clock.now() - _PAST)
            seen = by_day(Sample(check.at, check.keys) for check in checks if check.keys)
            if len(seen) > len(days):
                return measured(replace(base, note="history of the keys that sync check saw"), used, seen)
        return measured(base, used, days)

    def _users(self, cluster: Cluster, base: LimitUse) -> LimitUse:
        return measured(base, *self._metric(cluster, USER_METRIC, lambda free: base.limit - free))

    def _sessions(self, cluster: Cluster, base: LimitUse) -> LimitUse:
        return measured(base, *self._metric(cluster, "HsmSessionCount"))

    def _metric(self, cluster: Cluster, name: str, used: Callable[[float], float] = float) -> tuple[int, Days]:
        """Return the use on the fullest HSM, now and by day."""
        ids = [hsm.hsm_id for hsm in cluster.active_hsms]
        read = partial(self.use(AwsMetrics).samples, cluster.cluster_id, ids, name)
        now = [used(values[-1].value) for values in read(_NOW).values() if values] if ids else []
        if not now:
            raise Unreachable(f"CloudWatch has no recent {name}", hint=Command("status", cluster=cluster.cluster_id))
        past = (Sample(each.at, used(each.value)) for values in read(_PAST).values() for each in values)
        return int(max(now)), by_day(past)

    def _asymmetric(self, cluster: Cluster, base: LimitUse) -> LimitUse:
        """Estimate the asymmetric keys, which no metric counts. Keys that were not listed may all be asymmetric."""
        total, _ = self._metric(cluster, KEY_METRIC)
        bound = measured(replace(base, note="at most this many; the count includes symmetric keys"), total)
        if bound.level is OK:
            return bound
        memory = self.use(EvidenceChecks).recall(cluster)
        looks = [look for look in memory.observations if self.clock.now() - look.at <= RECENT]
        listing = ClusterKeyListing()
        if self.connection.host_names(cluster):
            listing = self.use(KeyListings).list(cluster)
        if listing.listed_by:
            # A look that only counts the keys, and so closes no problem.
            key_count = count_keys(key.object_class for key in listing.keys if key.token)
            looks.append(Observation(at=self.clock.now(), scope=Scope(), key_count=key_count))
            remember(self.connection.history, cluster.cluster_id, memory, looks[-1:])
        count = count_asymmetric(looks, total)
        if count is None:
            for error in listing.errors.values():
                raise error
            fix = self.use(PasswordPlaces).missing_login_hint(cluster.cluster_id)
            return replace(base, note="only a crypto user can count them", fix=fix)
        note = ""
        if listing.listed_by:
            note = listing.scope.line
        elif count.unlisted:
            note = f"lower bound ({count.unlisted:,} keys are not visible)"
        use = measured(replace(base, note=note), count.listed)
        if use.level is OK and measured(base, count.listed + count.unlisted).level is not OK:
            return replace(use, level=UNKNOWN, fix=listing.scope.fix or use.fix)
        return use

    def _region_hsms(self, cluster: Cluster, base: LimitUse) -> LimitUse:
        used = sum(len(existing_hsms(each)) for each in self.plane.clusters())
        return _of_quota(base, used, self.use(AwsRecoveryAccount).quotas(cluster.region).hsms)

    def _region_clusters(self, cluster: Cluster, base: LimitUse) -> LimitUse:
        used = sum(each.state is not ClusterState.DELETED for each in self.plane.clusters())
        return _of_quota(base, used, self.use(AwsRecoveryAccount).quotas(cluster.region).clusters)


def _of_quota(base: LimitUse, used: int, quota: Quota) -> LimitUse:
    """Judge the use of a quota. A full one is only a warning: it stops nothing that runs, and can be raised."""
    note = "AWS default; could not read the account's quota" if quota.documented else ""
    use = measured(replace(base, limit=quota.value, note=note), used)
    if use.level is OK:
        return use
    return replace(use, level=UNKNOWN if quota.documented else WARN)


def _use_or_note(base: LimitUse, outcome: Outcome[LimitUse]) -> LimitUse:
    if isinstance(outcome, Ok):
        return outcome.value
    return replace(base, note=f"not read: {outcome.error}", fix=outcome.error.hint)
