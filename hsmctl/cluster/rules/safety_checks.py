"""Safety checks before HSMs are removed, clusters deleted or migrated; each says how to fix what it finds.

Each check runs when a change is planned and again just before each removal. Data that cannot be read makes the result
unknown, and an unknown result refuses the change. Sources: user guide (custom key stores, backups, HSM metrics), KMS
developer guide (a key store needs two ACTIVE HSMs in two zones).
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta

from hsmctl.aws.cluster import Backup, BackupState, Cluster, ClusterState, Hsm, HsmState
from hsmctl.aws.key_store import KeyStore
from hsmctl.aws.metrics import Samples
from hsmctl.base.evidence import Failed, Grade, Outcome
from hsmctl.base.settings_hints import SET_CUSTOMER_CA
from hsmctl.base.text_format import counted
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.plan import Precondition
from hsmctl.change.storage import Hold, HoldsUnread

MOST_FRESH = timedelta(hours=26)
"""Maximum age of the newest backup: AWS takes one at least every 24 hours (user guide, backups)."""

MIGRATION_LIMIT = 27
"""Maximum number of HSMs in a cluster that is migrated (user guide, hsm1-to-hsm2-migration)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Removal:
    """The HSMs that a plan removes from a cluster."""

    hsm_ids: frozenset[str]
    keep: Mapping[str, int]
    """By zone, how many HSMs remain. Ids are not enough: CloudHSM can replace an HSM, which changes its id."""
    joining: Mapping[str, int] = field(default_factory=dict)
    """By zone, how many HSMs the plan adds before it removes the first; used only when the change is planned."""

    @property
    def inputs(self) -> dict[str, str]:
        """The stored form, for the check before a step; the HSMs in `joining` exist by then."""
        keep = " ".join(f"{zone}={count}" for zone, count in sorted(self.keep.items()))
        return {"leaving": " ".join(sorted(self.hsm_ids)), "keep": keep}

    def left(self, cluster: Cluster) -> Mapping[str, int]:
        """By zone, how many ACTIVE HSMs remain."""
        left = {}
        for zone, hsms in cluster.hsms_by_zone().items():
            staying = [hsm for hsm in hsms if hsm.state is HsmState.ACTIVE and hsm.hsm_id not in self.hsm_ids]
            count = len(staying) + self.joining.get(zone, 0)
            left[zone] = min(count, self.keep.get(zone, count))
        return left

    def takes_active(self, cluster: Cluster) -> bool:
        """Whether fewer HSMs are ACTIVE afterwards; an HSM that AWS could not create can always be removed."""
        named = any(hsm.hsm_id in self.hsm_ids for hsm in cluster.active_hsms)
        return named or sum(self.left(cluster).values()) < len(cluster.active_hsms)


def removal_of(inputs: Mapping[str, str]) -> Removal:
    """The removal that `Removal.inputs` stored."""
    pairs = (pair.rpartition("=") for pair in inputs.get("keep", "").split())
    keep = {zone: int(count) for zone, _, count in pairs}
    return Removal(hsm_ids=frozenset(inputs.get("leaving", "").split()), keep=keep)


def settled(cluster: Cluster) -> Precondition:
    """No HSM is being added or removed."""
    moving = [hsm for hsm in cluster.hsms if not hsm.state.settled]
    return Precondition(
        key=SafetyCheck.SETTLED,
        what="no HSM is being added or removed",
        problem="an HSM is being added or removed",
        holds=not moving,
        why=", ".join(f"{hsm.hsm_id} is {hsm.state}" for hsm in moving),
        fix=f"hsmctl hsm wait {cluster.cluster_id}",
    )


def no_hold(cluster_id: str, hold: Outcome[Hold | None]) -> Precondition:
    """The cluster is not on hold."""
    base = Precondition(
        key=SafetyCheck.HOLD,
        what="the cluster is not on hold",
        problem="the cluster is on hold",
        holds=False,
        fix=f"hsmctl sync hold release {cluster_id} --reason TEXT",
    )
    if isinstance(hold, Failed):
        offline = isinstance(hold.error, HoldsUnread) and hold.error.offline
        fix = hold.error.hint or base.fix
        return replace(unreadable(base, hold), fix=fix, waived="team offline" if offline else "")
    if (held := hold.value) is None:
        return replace(base, holds=True, why="no hold is recorded")
    return replace(base, why=f"set by {held.set_by} on {held.set_at:%Y-%m-%d %H:%M} UTC ({held.reason})")


def no_key_store(cluster: Cluster, leaving: Removal, stores: Outcome[Sequence[KeyStore]]) -> Precondition:
    """No KMS key store uses the cluster, or two ACTIVE HSMs in two zones remain for it."""
    left = {zone: count for zone, count in leaving.left(cluster).items() if count}
    base = Precondition(
        key=SafetyCheck.KEY_STORE,
        what="no KMS key store depends on these HSMs",
        problem="a KMS key store depends on these HSMs",
        holds=False,
        inputs=leaving.inputs,
        fix="keep 2 ACTIVE HSMs in 2 AZs, or delete the key store",
    )
    if isinstance(stores, Failed):
        unread = unreadable(base, stores)
        return replace(unread, fix="allow kms:DescribeCustomKeyStores in IAM: hsmctl iam policy scaler")
    linked = [store for store in stores.value if store.cluster_id == cluster.cluster_id]
    named = ", ".join(f"{store.name} is linked and {store.state}" for store in linked)
    harmless = bool(leaving.hsm_ids) and not leaving.takes_active(cluster)
    if not linked or harmless or (sum(left.values()) >= 2 and len(left) >= 2):
        return replace(base, holds=True, why=named or "no key store is linked")
    return replace(base, why=f"{named}; ACTIVE HSMs left: {sum(left.values())}, AZs left: {len(left)}")


def enough_left(cluster: Cluster, leaving: Removal) -> Precondition:
    """Two ACTIVE HSMs remain."""
    count = sum(leaving.left(cluster).values())
    takes, left = leaving.takes_active(cluster), counted(count, "ACTIVE HSM")
    return Precondition(
        key=SafetyCheck.SIZE,
        what=f"{left} will remain (minimum 2)" if takes else "no ACTIVE HSM is removed",
        problem=f"{left} would remain (minimum 2)",
        holds=count >= 2 or not takes,
        inputs=leaving.inputs,
        why=f"currently {len(cluster.active_hsms)}",
        fix="add an HSM first, or --allow-outage REASON",
        waiver="--allow-outage",
    )


def zones_left(cluster: Cluster, leaving: Removal) -> Precondition:
    """The remaining HSMs are in two zones, or the cluster was already in one zone only."""
    before = len({hsm.zone for hsm in cluster.active_hsms})
    after = sum(1 for count in leaving.left(cluster).values() if count)
    return Precondition(
        key=SafetyCheck.ZONES,
        what=f"the cluster will span {counted(after, 'AZ')}" + (" (minimum 2)" if after and before > 1 else ""),
        problem="the cluster would span only 1 AZ (minimum 2)",
        holds=after >= min(2, before) or after == 0,
        inputs=leaving.inputs,
        why=f"currently {before}",
        fix="add an HSM in another AZ first, or --allow-single-az REASON",
        waiver="--allow-single-az",
    )


def recent_backup(cluster: Cluster, backups: Outcome[Sequence[Backup]], now: datetime) -> Precondition:
    """The cluster has a recent READY backup: without HSMs its keys exist only there."""
    base = Precondition(
        key=SafetyCheck.BACKUP,
        what=f"there is a READY backup from the last {MOST_FRESH.total_seconds() / 3600:.0f} h",
        problem=f"there is no READY backup from the last {MOST_FRESH.total_seconds() / 3600:.0f} h",
        holds=False,
        fix=f"wait for the next daily backup (hsmctl backup list {cluster.cluster_id}), or --allow-old-backup REASON",
        waiver="--allow-old-backup",
    )
    if isinstance(backups, Failed):
        return unreadable(base, backups)
    newest = newest_ready(backups.value, cluster.cluster_id)
    if newest is None or newest.created is None:
        return replace(base, why="the cluster has no READY backup, or only ones that failed a drill")
    fresh = now - newest.created <= MOST_FRESH
    rest = "" if fresh else " is the newest that has not failed a drill"
    return replace(base, holds=fresh, why=f"{newest.backup_id} from {newest.created:%Y-%m-%d %H:%M} UTC{rest}")


def restorable(cluster: Cluster, backups: Outcome[Sequence[Backup]]) -> Precondition:
    """The cluster has a READY backup of any age, so that its keys survive the deletion of the cluster."""
    base = Precondition(
        key=SafetyCheck.RESTORABLE,
        what="a READY backup of the cluster exists",
        problem="the cluster has no READY backup",
        holds=False,
        fix="--allow-no-backup REASON, if you accept losing its keys permanently",
        waiver="--allow-no-backup",
    )
    if isinstance(backups, Failed):
        return unreadable(base, backups)
    newest = newest_ready(backups.value, cluster.cluster_id)
    if newest is None:
        return replace(base, why="all its keys would be lost; a backup that failed a drill does not count")
    return replace(base, holds=True, why=f"{newest.backup_id} from {newest.created:%Y-%m-%d %H:%M} UTC")


def ca_located(found: Outcome[str]) -> Precondition:
    """The customer CA's certificate is where the context says: clients of a restored cluster need it."""
    base = Precondition(
        key=SafetyCheck.CUSTOMER_CA,
        what="the customer CA's certificate is available",
        problem="the customer CA's certificate is not available",
        holds=False,
        grade=Grade.PROVED,
        fix=f"clients of a restored cluster need it, so {SET_CUSTOMER_CA}",
    )
    return unreadable(base, found) if isinstance(found, Failed) else replace(base, holds=True, why=found.value)


def healthy(cluster: Cluster, leaving: Removal, unhealthy: Outcome[frozenset[str]]) -> Precondition:
    """No remaining HSM is DEGRADED or unhealthy: CloudHSM replaces such an HSM itself, at the same time."""
    stays = [hsm for hsm in cluster.hsms if hsm.hsm_id not in leaving.hsm_ids and not hsm.creation_failed]
    sick = [f"{hsm.hsm_id} is degraded" for hsm in stays if hsm.state is HsmState.DEGRADED]
    base = Precondition(
        key=SafetyCheck.HEALTHY,
        what=f"no {'remaining ' if leaving.hsm_ids else ''}HSM is degraded or unhealthy",
        problem="an HSM is degraded or unhealthy",
        holds=not sick,
        inputs=leaving.inputs,
        fix="wait until CloudHSM has replaced it, or --allow-degraded REASON",
        waiver="--allow-degraded",
    )
    if isinstance(unhealthy, Failed):
        # The HSM's state shows the problem too, so a failure to read CloudWatch is reported and does not refuse.
        return replace(base, why="; ".join((*sick, f"CloudWatch could not be read: {unhealthy.error.why}")))
    names = unhealthy.value & {hsm.hsm_id for hsm in stays}
    sick += [f"CloudWatch reports {name} as unhealthy" for name in sorted(names)]
    return replace(base, holds=not sick, why=", ".join(sick))


def newest_ready(backups: Sequence[Backup], cluster_id: str) -> Backup | None:
    """The cluster's newest READY backup."""
    ready = [each for each in backups if each.cluster_id == cluster_id and each.state is BackupState.READY]
    return max(ready, key=lambda backup: str(backup.created), default=None)


def has_keys(cluster: Cluster) -> bool:
    """Whether the cluster can hold keys: before activation none can be created."""
    before = (ClusterState.CREATE_IN_PROGRESS, ClusterState.UNINITIALIZED, ClusterState.INITIALIZE_IN_PROGRESS)
    return cluster.state not in (*before, ClusterState.INITIALIZED)


def remaining_hsms(cluster: Cluster, leaving: Collection[str]) -> tuple[str, ...]:
    """The ACTIVE HSMs that are not removed."""
    return tuple(hsm.hsm_id for hsm in cluster.active_hsms if hsm.hsm_id not in leaving)


def existing_hsms(cluster: Cluster, zone: str | None = None) -> tuple[Hsm, ...]:
    """The HSMs that exist or are being created, of one zone if it is given."""
    leaving = (HsmState.DELETED, HsmState.DELETE_IN_PROGRESS)
    return tuple(hsm for hsm in cluster.hsms if hsm.state not in leaving and zone in (None, hsm.zone))


def unreadable(base: Precondition, failed: Failed) -> Precondition:
    """The check with the result unknown, because its data could not be read."""
    return replace(base, holds=False, unknown=True, why=f"unknown: {failed.error}")


def equal_counts(active: Collection[str], samples: Outcome[Samples], span: timedelta) -> Precondition:
    """All ACTIVE HSMs reported the same number of token keys during `span`."""
    base = Precondition(
        key=SafetyCheck.COUNTS,
        what="all ACTIVE HSMs hold the same number of token keys",
        problem="the HSMs hold different numbers of token keys",
        holds=False,
        grade=Grade.INFERRED,
        fix="wait until CloudHSM has copied the keys (hsmctl sync check), or --allow-unequal REASON",
        waiver="--allow-unequal",
    )
    if len(active) < 2:
        return replace(base, holds=True, why="there is only one HSM")
    if isinstance(samples, Failed):
        return unreadable(base, samples)
    return _compared(base, active, samples.value, span)


def not_richest(cluster: Cluster, leaving: Removal, samples: Outcome[Samples]) -> Precondition:
    """No removed HSM holds more token keys than the remaining ones: it would hold the last copy of some keys.

    This can be waived only if the keys could not be counted, never if the counts show a last copy.
    """
    base = Precondition(
        key=SafetyCheck.MOST_KEYS,
        what="the remaining HSMs hold at least as many token keys",
        problem="an HSM to be removed holds more token keys than the remaining ones",
        holds=False,
        grade=Grade.INFERRED,
        inputs=leaving.inputs,
        fix="remove another HSM first: hsmctl hsm list",
    )
    with_keys = {hsm.hsm_id for hsm in existing_hsms(cluster) if not hsm.creation_failed}
    # If only DEGRADED HSMs remain, the cluster goes on with their keys and is not restored from a backup.
    stays = remaining_hsms(cluster, leaving.hsm_ids) or sorted(with_keys - leaving.hsm_ids)
    if not stays:
        return replace(base, holds=True, why="no HSM remains")
    uncounted = replace(base, waiver="--allow-unequal", fix="wait for the metrics, or --allow-unequal REASON")
    if isinstance(samples, Failed):
        return unreadable(uncounted, samples)
    last = {name: values[-1].value for name, values in samples.value.items() if values}
    goes = sorted(with_keys & leaving.hsm_ids)
    if not goes:
        return replace(base, holds=True, why="AWS could not create it, so it holds no keys")
    unseen = [name for name in (*goes, *stays) if name not in last]
    if unseen:
        return replace(uncounted, unknown=True, why=f"unknown: CloudWatch has no key count for {', '.join(unseen)}")
    most = max(last[name] for name in stays)
    richer = [f"{name} holds {last[name]:.0f}" for name in goes if last[name] > most]
    return replace(base, holds=not richer, why=f"{', '.join(richer)}, the others {most:.0f}" if richer else "")


def _compared(base: Precondition, active: Collection[str], samples: Samples, span: timedelta) -> Precondition:
    unseen = sorted(name for name in active if not samples.get(name))
    if unseen:
        return replace(base, unknown=True, why=f"unknown: CloudWatch has no key count for {', '.join(unseen)}")
    moments: dict[datetime, set[float]] = {}
    for name in active:
        for sample in samples[name]:
            moments.setdefault(sample.at, set()).add(sample.value)
    apart = max((at for at, values in moments.items() if len(values) > 1), default=None)
    last = {name: samples[name][-1].value for name in sorted(active)}
    if apart is None and len(set(last.values())) == 1:
        return replace(base, holds=True, why=f"{next(iter(last.values())):.0f} each over the last {_minutes(span)}")
    counts = ", ".join(f"{name} {count:.0f}" for name, count in last.items())
    return replace(base, why=f"the counts differed within the last {_minutes(span)}: {counts}")


def _minutes(span: timedelta) -> str:
    return f"{span.total_seconds() / 60:.0f} min"
