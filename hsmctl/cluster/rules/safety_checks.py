"""Safety checks before HSMs are removed, clusters deleted or migrated; each says how to fix what it finds.

`samples` are always CloudWatch's counts of token keys, by HSM.

Sources: user guide (custom key stores, backups, HSM metrics), KMS developer guide (a key store needs two ACTIVE HSMs in
two zones).
"""

from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from itertools import product

from hsmctl.aws.cluster import Backup, BackupState, Cluster, ClusterState, Hsm, HsmState
from hsmctl.aws.errors import step_after
from hsmctl.aws.key_store import KeyStore
from hsmctl.aws.metrics import Samples
from hsmctl.base.command import SAME_CLUSTER, Blank, Command, waive
from hsmctl.base.evidence import Failed, Grade, Outcome
from hsmctl.base.findings import FindingLevel
from hsmctl.base.settings.repairs import customer_ca_hint
from hsmctl.base.text_format import pluralize
from hsmctl.change.rules.client_options import ALLOW_STALE
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.plan import Precondition
from hsmctl.change.storage import Hold, HoldsUnread
from hsmctl.cluster.rules.count_gaps import (
    CountsByMinute,
    counts_by_minute,
    latest_common_counts,
    latest_hsm_counts,
    select_recent,
)
from hsmctl.cluster.rules.lasting_gaps import present_gap, present_gaps
from hsmctl.cluster.rules.staying import HsmLife, staying_hsms
from hsmctl.host.rules.client_check import ClientState, judge_release

MOST_FRESH = timedelta(hours=26)
"""Maximum age of the newest backup: AWS takes one at least every 24 hours (user guide, backups)."""

MIGRATION_LIMIT = 27
"""Maximum number of HSMs in a cluster that is migrated (user guide, hsm1-to-hsm2-migration)."""

UNREAD_LIFE = HsmLife()


@dataclass(frozen=True, slots=True, kw_only=True)
class Removal:
    """The HSMs that a plan removes from a cluster."""

    hsm_ids: frozenset[str]
    keep: Mapping[str, int]
    """By zone, how many HSMs remain. Ids are not enough: CloudHSM can replace an HSM, which changes its id."""
    joining: Mapping[str, int] = field(default_factory=dict)
    """By zone, how many HSMs the plan adds before it removes the first; used only when the change is planned."""
    life: HsmLife = UNREAD_LIFE
    """Read anew for each check."""

    @property
    def inputs(self) -> dict[str, str]:
        """Return the stored form, for the check before a step; the HSMs in `joining` exist by then."""
        keep = tuple(f"{zone}={count}" for zone, count in sorted(self.keep.items()))
        return _RemovalInputs(leaving=tuple(sorted(self.hsm_ids)), keep=keep).stored()

    def left(self, cluster: Cluster) -> Mapping[str, int]:
        """Count the HSMs that stay in each zone. Unnamed dead ones are taken from where they would hurt most."""
        left = Counter(self._named_left(cluster))
        for _ in range(self.life.unnamed_count if self.takes_active(cluster) else 0):
            zones_with_old_hsm = [zone for zone in sorted(left) if left[zone] > self.joining.get(zone, 0)]
            left.subtract(sorted(zones_with_old_hsm, key=left.__getitem__)[:1])
        return left

    def takes_active(self, cluster: Cluster) -> bool:
        """Return whether an ACTIVE HSM is removed, either by its id or because its zone keeps fewer HSMs."""
        names_active_hsm = any(hsm.hsm_id in self.hsm_ids for hsm in cluster.active_hsms)
        working = staying_hsms(cluster, (), self.life.lifeless_ids)
        return names_active_hsm or sum(self._named_left(cluster).values()) < len(working)

    def _named_left(self, cluster: Cluster) -> Mapping[str, int]:
        staying = Counter(hsm.zone for hsm in staying_hsms(cluster, self.hsm_ids, self.life.lifeless_ids))
        staying.update(self.joining)
        return {zone: min(count, self.keep.get(zone, count)) for zone, count in staying.items()}

    @property
    def why_fewer_stay(self) -> str:
        """Why ACTIVE HSMs that are not removed do not count; empty if all do."""
        reasons = []
        if unhealthy_ids := self.life.unhealthy_ids - self.hsm_ids:
            reasons.append(f"CloudWatch reports {', '.join(sorted(unhealthy_ids))} as unhealthy")
        if mute_ids := self.life.mute_ids - self.hsm_ids:
            reasons.append(f"there is no sign of life from {', '.join(sorted(mute_ids))}")
        if self.life.unnamed_count or self.life.doubtful_ids - self.hsm_ids:
            reasons.append(self.life.doubt)
        return "; ".join(reasons)


@dataclass(frozen=True, kw_only=True)
class _RemovalInputs(Inputs):
    leaving: tuple[str, ...] = ()
    keep: tuple[str, ...] = ()
    """ZONE=COUNT for each zone."""


def removal_of(inputs: Mapping[str, str]) -> Removal:
    """Return the removal that `Removal.inputs` stored."""
    removal = _RemovalInputs.of(inputs)
    pairs = (pair.rpartition("=") for pair in removal.keep)
    keep = {zone: int(count) for zone, _, count in pairs}
    return Removal(hsm_ids=frozenset(removal.leaving), keep=keep)


def settled(cluster: Cluster) -> Precondition:
    """Check that no HSM is being added or removed."""
    changing_hsms = [hsm for hsm in cluster.hsms if not hsm.state.settled]
    return Precondition(
        key=SafetyCheck.SETTLED,
        what="no HSM is being added or removed",
        problem="an HSM is being added or removed",
        holds=not changing_hsms,
        why=", ".join(f"{hsm.hsm_id} is {hsm.state}" for hsm in changing_hsms),
        fix=Command("hsm wait", cluster=cluster.cluster_id),
    )


def no_hold(cluster_id: str, hold: Outcome[Hold | None]) -> Precondition:
    """Check that the cluster is not on hold.

    A team keeps its holds in a shared bucket. If they cannot be read, the check fails; it is waived if the operator has
    allowed changes without the bucket (`offline`).
    """
    base = Precondition(
        key=SafetyCheck.HOLD,
        what="the cluster is not on hold",
        problem="the cluster is on hold",
        holds=False,
        fix=Command("sync hold release", cluster=cluster_id, options={"--reason": Blank("TEXT")}),
    )
    if isinstance(hold, Failed):
        offline = isinstance(hold.error, HoldsUnread) and hold.error.offline
        fix = hold.error.hint or base.fix
        waived = "team offline" if offline else ""
        return replace(unreadable(base, hold), fix=fix, waived=waived)
    if (held := hold.value) is None:
        return replace(base, holds=True, why="no hold is recorded")
    return replace(base, why=f"set by {held.set_by} on {held.set_at:%Y-%m-%d %H:%M} UTC ({held.reason})")


def no_key_store(
    cluster: Cluster, leaving: Removal, read_stores: Callable[[], Outcome[Sequence[KeyStore]]]
) -> Precondition:
    """Check that no KMS key store uses the cluster, or two ACTIVE HSMs in two zones remain for it.

    Removing only HSMs that are not ACTIVE passes too, because the key store loses no ACTIVE HSM by it. If only failed
    ones are removed, the two that remain may be in one zone. KMS is asked only if its answer matters.
    """
    remaining = {zone: count for zone, count in leaving.left(cluster).items() if count}
    base = Precondition(
        key=SafetyCheck.KEY_STORE,
        what="no KMS key store depends on these HSMs",
        problem="a KMS key store depends on these HSMs",
        holds=False,
        inputs=leaving.inputs,
        fix="keep 2 ACTIVE HSMs in 2 AZs, or delete the key store",
    )
    removes_only_inactive = bool(leaving.hsm_ids) and not leaving.takes_active(cluster)
    keeps_zones = len(remaining) >= 2 or (bool(leaving.hsm_ids) and leaving.hsm_ids <= leaving.life.failed_ids)
    if removes_only_inactive or (sum(remaining.values()) >= 2 and keeps_zones):
        return replace(base, holds=True, why="a key store would keep the HSMs that it needs")
    stores = read_stores()
    if isinstance(stores, Failed):
        allow = "allow kms:DescribeCustomKeyStores in IAM: " + Command("iam policy", "scaler", cluster=None)
        return replace(unreadable(base, stores), fix=step_after(stores.error, allow))
    linked_stores = [store for store in stores.value if store.cluster_id == cluster.cluster_id]
    if not linked_stores:
        return replace(base, holds=True, why="no key store is linked")
    stores_text = ", ".join(f"{store.name} is linked and {store.state}" for store in linked_stores)
    left_text = f"working HSMs left: {sum(remaining.values())}, AZs left: {len(remaining)}"
    why = "; ".join(filter(None, (stores_text, leaving.life.doubt, left_text)))
    return replace(base, why=why, fix=_repair_advice(cluster, leaving) or base.fix)


def _repair_advice(cluster: Cluster, leaving: Removal) -> str:
    """Return the first step if HSMs that are not removed do not count; empty if all do."""
    if leaving.life.unnamed_count:
        return "find out which HSM does not answer: " + Command("net probe", cluster=cluster.cluster_id)
    if leaving.why_fewer_stay:
        return "repair the cluster first: " + Command("status", cluster=cluster.cluster_id)
    return ""


def enough_left(cluster: Cluster, leaving: Removal) -> Precondition:
    """Check that two working HSMs remain."""
    count = sum(leaving.left(cluster).values())
    takes_active = leaving.takes_active(cluster)
    remaining = pluralize(count, "working HSM" if leaving.why_fewer_stay else "ACTIVE HSM")
    what = "no ACTIVE HSM is removed"
    if takes_active:
        what = f"{remaining} will remain (minimum 2)"
    why = leaving.why_fewer_stay or f"currently {len(cluster.active_hsms)}"
    fix = _repair_advice(cluster, leaving) or "add an HSM first: " + Command("hsm add", cluster=cluster.cluster_id)
    fix += ", or " + waive("--allow-outage")
    if leaving.hsm_ids.issuperset(hsm.hsm_id for hsm in existing_hsms(cluster)) and not count:
        fix = "park the cluster, which stops its applications, " + waive("--allow-outage", "with")
    is_life_unread = count >= 2 and leaving.life.error is not None and not leaving.life.has_source
    if is_life_unread:
        why = f"no client host tells whether they work, and CloudWatch could not be read: {leaving.life.error}"
    return Precondition(
        key=SafetyCheck.SIZE,
        what=what,
        problem=f"{remaining} would remain (minimum 2)",
        holds=count >= 2 or not takes_active,
        unknown=is_life_unread,
        inputs=leaving.inputs,
        why=why,
        fix=fix,
        waiver="--allow-outage",
    )


def zones_left(cluster: Cluster, leaving: Removal) -> Precondition:
    """Check that the remaining HSMs are in two zones, unless the cluster was already in one zone only.

    A failed HSM covers no zone, so deleting it narrows nothing. Removing all HSMs passes here, because `enough_left`
    refuses that.
    """
    idle_ids = leaving.life.failed_ids | (leaving.life.doubtful_ids - leaving.hsm_ids)
    zones_before = len({hsm.zone for hsm in staying_hsms(cluster, (), idle_ids)})
    zones_after = sum(1 for count in leaving.left(cluster).values() if count)
    what = f"the cluster will span {pluralize(zones_after, 'AZ')}"
    if zones_after and zones_before > 1:
        what += " (minimum 2)"
    fix = "add an HSM in another AZ first: " + Command("hsm add", cluster=cluster.cluster_id)
    if leaving.life.unnamed_count:
        fix = _repair_advice(cluster, leaving)
    return Precondition(
        key=SafetyCheck.ZONES,
        what=what,
        problem="the cluster would span only 1 AZ (minimum 2)",
        holds=zones_after >= min(2, zones_before) or zones_after == 0,
        inputs=leaving.inputs,
        why="; ".join(filter(None, (f"currently {zones_before}", leaving.life.doubt))),
        fix=fix + ", or " + waive("--allow-single-az"),
        waiver="--allow-single-az",
    )


def recent_backup(cluster: Cluster, backups: Outcome[Sequence[Backup]], now: datetime) -> Precondition:
    """Check that the cluster has a recent READY backup. Without HSMs, its keys exist only in backups.

    The caller has left the backups that failed a restore test out of `backups`.
    """
    base = Precondition(
        key=SafetyCheck.BACKUP,
        what=f"there is a READY backup from the last {MOST_FRESH.total_seconds() / 3600:.0f} h",
        problem=f"there is no READY backup from the last {MOST_FRESH.total_seconds() / 3600:.0f} h",
        holds=False,
        fix="AWS takes a backup when an HSM is added or removed, so first scale to another size that is not 0: "
        + Command("cluster scale", cluster=cluster.cluster_id, options={"--to": Blank("N")})
        + ", or rely on the backup of this removal "
        + waive("--allow-old-backup", "with"),
        waiver="--allow-old-backup",
    )
    if isinstance(backups, Failed):
        return unreadable(base, backups)
    newest = newest_ready(backups.value, cluster.cluster_id)
    if newest is None or newest.created is None:
        return replace(base, why="the cluster has no READY backup, or only ones that failed a restore test")
    is_fresh = now - newest.created <= MOST_FRESH
    why = f"{newest.backup_id} from {newest.created:%Y-%m-%d %H:%M} UTC"
    if not is_fresh:
        why += " is the newest that has not failed a restore test"
    return replace(base, holds=is_fresh, why=why)


def restorable(cluster: Cluster, backups: Outcome[Sequence[Backup]]) -> Precondition:
    """Check that the cluster's last backup is READY, so that its keys survive the deletion of the cluster.

    The caller has left the backups that failed a restore test out of `backups`.
    """
    base = Precondition(
        key=SafetyCheck.RESTORABLE,
        what="a READY backup of the cluster exists",
        problem="the cluster has no READY backup",
        holds=False,
        fix=waive("--allow-no-backup") + ", if you accept losing its keys permanently",
        waiver="--allow-no-backup",
    )
    if isinstance(backups, Failed):
        return unreadable(base, backups)
    newest = newest_ready(backups.value, cluster.cluster_id)
    if newest is None:
        return replace(base, why="all its keys would be lost; a backup that failed a restore test does not count")
    own_backups = (backup for backup in backups.value if backup.cluster_id == cluster.cluster_id)
    last = max(newest, *own_backups, key=lambda backup: str(backup.created))
    if last is not newest:
        fix = base.fix
        if last.state is BackupState.PENDING_DELETION:
            fix = Command("backup undelete", last.backup_id, cluster=None) + ", or " + fix
        elif last.state is BackupState.CREATE_IN_PROGRESS:
            fix = "wait until it is READY, or " + fix
        why = f"keys created after {newest.backup_id} from {newest.created:%Y-%m-%d %H:%M} UTC would be lost"
        problem = f"the cluster's last backup, {last.backup_id}, is {last.state.upper()}"
        return replace(base, problem=problem, why=why, fix=fix)
    return replace(base, holds=True, why=f"{newest.backup_id} from {newest.created:%Y-%m-%d %H:%M} UTC")


def ca_located(location: Outcome[str]) -> Precondition:
    """Check that the customer CA's certificate can be found, because clients of a restored cluster need it.

    `location` is the description of the certificate's file, or the error of reading it.
    """
    base = Precondition(
        key=SafetyCheck.CUSTOMER_CA,
        what="the customer CA's certificate is available",
        problem="the customer CA's certificate is not available",
        holds=False,
        grade=Grade.PROVED,
    )
    if isinstance(location, Failed):
        base = replace(base, fix="clients of a restored cluster need it, so " + customer_ca_hint(location.error))
        return unreadable(base, location)
    return replace(base, holds=True, why=location.value)


def healthy(cluster: Cluster, leaving: Removal, unhealthy: Outcome[frozenset[str]]) -> Precondition:
    """Check that no remaining HSM is DEGRADED or unhealthy, because CloudHSM may replace it during the change.

    `unhealthy` has the ids of the HSMs that CloudWatch reports as unhealthy.
    """
    remaining = [hsm for hsm in cluster.hsms if hsm.hsm_id not in leaving.hsm_ids and not hsm.creation_failed]
    findings = [f"{hsm.hsm_id} is degraded" for hsm in remaining if hsm.state is HsmState.DEGRADED]
    noun = "remaining HSM" if leaving.hsm_ids else "HSM"
    base = Precondition(
        key=SafetyCheck.HEALTHY,
        what=f"no {noun} is degraded or unhealthy",
        problem="an HSM is degraded or unhealthy",
        holds=not findings,
        inputs=leaving.inputs,
        fix="wait until CloudHSM has replaced it, or " + waive("--allow-degraded"),
        waiver="--allow-degraded",
    )
    if isinstance(unhealthy, Failed):
        # The HSM's state shows the problem too, so a failure to read CloudWatch is reported and does not refuse.
        why = "; ".join((*findings, f"CloudWatch could not be read: {unhealthy.error.why}"))
        return replace(base, what=f"no {noun} is degraded", unknown=not findings, why=why)
    unhealthy_ids = unhealthy.value & {hsm.hsm_id for hsm in remaining}
    findings += [f"CloudWatch reports {hsm_id} as unhealthy" for hsm_id in sorted(unhealthy_ids)]
    return replace(base, holds=not findings, why=", ".join(findings))


def supports_type(host: str, state: Outcome[ClientState], hsm_type: str) -> Precondition:
    """Check that the components of the SDK on a client host can connect to HSMs of this type."""
    check = Command("client check", host, cluster=SAME_CLUSTER)
    base = Precondition(
        what=f"the SDK on {host} supports {hsm_type}",
        problem=f"the SDK on {host} is too old",
        holds=False,
        fix="fix what " + check + " reports, or " + waive(ALLOW_STALE),
        waiver=ALLOW_STALE,
    )
    if isinstance(state, Failed):
        return unreadable(base, state)
    versions = {component.name: component.version for component in state.value.components if component.own_tool}
    too_old = []
    for name, version in versions.items():
        level, says = judge_release(version, hsm_type, name)
        if level is FindingLevel.BAD:
            too_old.append(f"{name} {says}")
    if too_old:
        return replace(base, why="; ".join(too_old), fix=f"update the SDK on {host}, or " + waive(ALLOW_STALE))
    if not any(versions.values()):
        return replace(base, unknown=True, why="no component tells its version")
    why = ", ".join(f"{name} {version or 'of unknown version'}" for name, version in versions.items())
    return replace(base, holds=True, unknown=not all(versions.values()), why=why)


def newest_ready(backups: Sequence[Backup], cluster_id: str) -> Backup | None:
    """Return the cluster's newest READY backup."""
    ready = [backup for backup in backups if backup.cluster_id == cluster_id and backup.state is BackupState.READY]
    return max(ready, key=lambda backup: str(backup.created), default=None)


def has_keys(cluster: Cluster) -> bool:
    """Return whether the cluster can hold keys: before activation none can be created."""
    return cluster.state not in (
        ClusterState.CREATE_IN_PROGRESS,
        ClusterState.UNINITIALIZED,
        ClusterState.INITIALIZE_IN_PROGRESS,
        ClusterState.INITIALIZED,
    )


def has_keys_on_hsms(cluster: Cluster) -> bool:
    """Return whether the cluster is activated and has an HSM that AWS could create.

    After the restore of a damaged backup, a cluster has only HSMs whose creation failed.
    """
    return has_keys(cluster) and any(not hsm.creation_failed for hsm in existing_hsms(cluster))


def existing_hsms(cluster: Cluster, zone: str | None = None) -> tuple[Hsm, ...]:
    """Return the HSMs that exist or are being created, of one zone if it is given."""
    deletion_states = (HsmState.DELETED, HsmState.DELETE_IN_PROGRESS)
    hsms = (hsm for hsm in cluster.hsms if hsm.state not in deletion_states and zone in (None, hsm.zone))
    doubles = cluster.doubles
    return tuple(hsm for hsm in hsms if hsm not in doubles)


def unreadable(base: Precondition, failed: Failed) -> Precondition:
    """Return the check `base` with the result unknown, and with the failed read's reason and step."""
    fix = failed.error.hint
    if fix and base.waiver:
        fix += "; or " + waive(base.waiver)
    return replace(base, holds=False, unknown=True, why=str(failed.error), fix=fix or base.fix)


def equal_counts(
    active_ids: Sequence[str], samples: Outcome[Samples], now: datetime, *, can_wait: bool = False
) -> Precondition:
    """Check that the ACTIVE HSMs hold the same number of token keys, apart from keys that AWS is still copying.

    A doubtful gap makes the result unknown in two cases. With `can_wait` the caller is a waiting step, which asks again
    when there are more counts. And if the counts would reveal a single missing key (`smallest` is 1), the gap is not
    put down to their fluctuation.

    On a busy cluster the counts show only large gaps, above all the first few counts of a new HSM. The result is then
    also marked unknown, and says which gaps it can miss.
    """
    check_or_waive = Command("sync check", cluster=SAME_CLUSTER) + ", or " + waive("--allow-unequal")
    base = Precondition(
        key=SafetyCheck.COUNTS,
        what="all ACTIVE HSMs hold the same number of token keys",
        problem="the HSMs hold different numbers of token keys",
        holds=False,
        grade=Grade.INFERRED,
        fix="wait until CloudHSM has copied the keys: " + check_or_waive,
        waiver="--allow-unequal",
    )
    if len(active_ids) < 2:
        return replace(base, holds=True, why="there is only one HSM")
    if isinstance(samples, Failed):
        return unreadable(base, samples)
    counts = _current_counts(samples.value, active_ids, now)
    if uncounted_ids := {*active_ids} - counts.keys():
        why = f"CloudWatch has no key count for {', '.join(sorted(uncounted_ids))}"
        return replace(base, unknown=True, why=why, fix="wait if the HSM is new, or find out why: " + check_or_waive)
    gaps = present_gaps(counts, now)
    recent_samples = select_recent({hsm_id: samples.value[hsm_id] for hsm_id in active_ids}, now)
    last_counts = latest_common_counts(recent_samples)
    if any(gap.size for _, gap in gaps):
        if len({*last_counts.values()}) == 1:  # the gap opened after the last minute that all HSMs share
            last_counts = latest_hsm_counts(recent_samples)
        return replace(base, why=_counts_text(last_counts))
    if any(gap.is_doubtful and (can_wait or gap.smallest == 1) for _, gap in gaps):
        return replace(base, unknown=True, why=f"CloudWatch has too few counts to compare: {_counts_text(last_counts)}")
    smallest_visible_gap = max(gap.smallest for _, gap in gaps)
    most_keys = max(last_counts.values())
    if smallest_visible_gap == 1 and min(last_counts.values()) == most_keys:
        return replace(base, holds=True, why=f"{most_keys} each")
    why = f"about {most_keys} each"
    if smallest_visible_gap > 1:
        why += f"; the counts can miss a gap of fewer than {smallest_visible_gap:,} keys"
    what = "no ACTIVE HSM stays behind in its number of token keys"
    return replace(base, what=what, holds=True, unknown=smallest_visible_gap > 1, why=why)


def caught_up(new_ids: Sequence[str], old_ids: Sequence[str], samples: Outcome[Samples], now: datetime) -> Precondition:
    """Check that each HSM that has joined (`new_ids`) holds as many token keys as each that stays (`old_ids`)."""
    base = Precondition(
        key=SafetyCheck.COUNTS,
        what="the new HSM holds as many token keys as the others",
        holds=False,
        grade=Grade.INFERRED,
    )
    if isinstance(samples, Failed):
        return unreadable(base, samples)
    counts = _current_counts(samples.value, (*new_ids, *old_ids), now)
    if not new_ids or counts.keys() != {*new_ids, *old_ids}:
        return replace(base, unknown=True, why="CloudWatch has no key counts of the new HSM and the others yet")
    last_counts = latest_hsm_counts(samples.value)
    for new_id, old_id in product(new_ids, old_ids):
        # The gap is how far the second argument is behind the first.
        gap = present_gap(counts[old_id], counts[new_id], now)
        if gap.size or gap.is_doubtful:
            why = (
                f"{new_id} holds {last_counts[new_id]} token keys, another HSM {last_counts[old_id]}; "
                "if that lasts, it was restored from a faulty HSM: see hsmctl help sync"
            )
            return replace(base, why=why)
    return replace(base, holds=True)


def counted_before(since: datetime, hsm_ids: Collection[str], samples: Samples, now: datetime) -> list[str]:
    """Return the HSMs that report counts, but none yet for a minute that began at `since` or later."""
    return [hsm_id for hsm_id, counts in _current_counts(samples, hsm_ids, now).items() if max(counts) < since]


def _current_counts(samples: Samples, hsm_ids: Collection[str], now: datetime) -> Mapping[str, CountsByMinute]:
    """Return the counts of these HSMs by minute. An HSM without a count in the last 15 minutes is left out."""
    reporting = latest_hsm_counts(select_recent(samples, now))
    return counts_by_minute(samples, sorted(hsm_id for hsm_id in hsm_ids if hsm_id in reporting))


def _counts_text(counts: Mapping[str, int]) -> str:
    return ", ".join(f"{hsm_id} {count}" for hsm_id, count in sorted(counts.items()))
