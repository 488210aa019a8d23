"""Whether another region could take over (user guide, copy-backup-to-region and cloned-clusters)."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime

from hsmctl.aws.cluster import Backup, Cluster, ClusterState
from hsmctl.base.command import Blank, Command, OptionValue
from hsmctl.base.evidence import Failed, Ok, Outcome
from hsmctl.base.settings.hints import INSTANCE, NAME, set_client
from hsmctl.base.text_format import age, counted, some
from hsmctl.cluster.rules.past_drills import PastDrill, failure_of
from hsmctl.cluster.rules.safety_checks import existing_hsms
from hsmctl.posture.rules.backup_rules import OLDEST_COPY
from hsmctl.recovery.rules.capacity import RegionQuotas
from hsmctl.recovery.rules.drill import origin, ready_backups
from hsmctl.recovery.rules.finding import BAD, MORE_QUOTA, OK, UNKNOWN, WARN, RecoveryFinding, unread
from hsmctl.status.rules.drill_leftovers import TAG

_COPY = "backup copy"


@dataclass(frozen=True, slots=True, kw_only=True)
class StandbyRegion:
    """What another region has of a cluster."""

    name: str
    copy: Backup | None
    """The newest READY copy of a backup."""
    clone: Cluster | None
    clusters: tuple[Cluster, ...]
    """All its clusters, which count for the quotas."""


def standby_region(
    name: str, cluster: Cluster, clusters: Sequence[Cluster], backups: Sequence[Backup]
) -> StandbyRegion:
    """Find copy and clone. A clone has the cluster's certificate, also after its backup is deleted."""
    there = tuple(each for each in clusters if each.state is not ClusterState.DELETED)
    copies = {each.backup_id for each in backups if origin(each) == cluster.cluster_id}
    own = cluster.certificates.cluster
    related = (each for each in there if each.source_backup_id in copies or (own and each.certificates.cluster == own))
    clone = max((each for each in related if TAG not in each.tags), key=lambda one: len(one.active_hsms), default=None)
    copy = next(iter(ready_backups(backups, cluster.cluster_id)), None)
    return StandbyRegion(name=name, copy=copy, clone=clone, clusters=there)


def best(regions: Mapping[str, Outcome[StandbyRegion]], wanted: str | None) -> StandbyRegion | None:
    """The wanted region, else the one with a clone, else the one with the newest copy."""
    read = (each.value for _, each in sorted(regions.items()) if isinstance(each, Ok))
    able = (each for each in read if each.copy or each.clone or each.name == wanted)
    return max(able, key=lambda each: (bool(each.clone), str(each.copy.created) if each.copy else ""), default=None)


def of_no_region(regions: Mapping[str, Outcome[StandbyRegion]], backup: str) -> RecoveryFinding:
    """The statement if no region was seen to have a copy or a clone."""
    failed = {name: each.error for name, each in sorted(regions.items()) if isinstance(each, Failed)}
    for error in failed.values():
        says = f"none found, but could not read {some(list(failed))}: {error}"
        return RecoveryFinding(_COPY, UNKNOWN, says, error.hint, tuple(failed))
    return RecoveryFinding(
        _COPY,
        BAD,
        "no copy in another region",
        Command("backup copy", backup, cluster=None, options={"--to": Blank("REGION")}),
    )


def of_copy(region: StandbyRegion, backup: str, drills: Sequence[PastDrill], now: datetime) -> RecoveryFinding:
    """The newest copy; `backup` is the newest one at home that has not failed a drill."""
    copy = region.copy
    fix = Command("backup copy", backup, cluster=None, options={"--to": region.name})
    if copy is None:
        return RecoveryFinding(_COPY, WARN if region.clone else BAD, f"none in {region.name}", fix)
    says = f"{copy.backup_id} in {region.name} contains the keys as of {age(now, copy.created)} ago"
    if failure_of(copy, drills):
        return RecoveryFinding(_COPY, BAD, f"{says}; it failed a restore test", fix)
    fresh = copy.source_backup == backup or (copy.created and now - copy.created <= OLDEST_COPY)
    return RecoveryFinding(_COPY, *((OK, says, "") if fresh else (BAD, says, fix)))


def of_quotas(region: StandbyRegion, hsms: int, quotas: Outcome[RegionQuotas]) -> Iterator[RecoveryFinding]:
    """Whether the region's quotas allow a cluster with this number of HSMs."""
    if isinstance(quotas, Failed):
        yield unread("quotas", quotas)
        return
    others = [each for each in region.clusters if each is not region.clone]
    needed = {"cluster": len(others) + 1, "HSM": sum(len(existing_hsms(each)) for each in others) + hsms}
    for (name, count), quota in zip(needed.items(), quotas.value, strict=True):
        whose = "by default; could not read the account's quota" if quota.documented else f"in {region.name}"
        if count <= quota.value:
            level = OK
        elif quota.documented:
            level = UNKNOWN
        else:
            level = BAD
        says = f"{count} needed, {quota.value} allowed {whose}"
        yield RecoveryFinding(f"{name} quota", level, says, "" if level is OK else MORE_QUOTA)


def of_clone(region: StandbyRegion, hsms: int, drills: Sequence[PastDrill], now: datetime) -> RecoveryFinding:
    """The clone, and whether it has this number of HSMs."""
    clone = region.clone
    in_region = {"--region": region.name}
    if clone is None:
        copy = region.copy.backup_id if region.copy and not failure_of(region.copy, drills) else Blank("COPY")
        options: dict[str, OptionValue] = {
            "--from-backup": copy,
            "--subnet": (Blank("SUBNET"), Blank("SUBNET")),
            **in_region,
        }
        fix = Command("cluster create", cluster=None, options=options)
        return RecoveryFinding("clone", WARN, f"none in {region.name}; failover would start with a restore", fix)
    has = f"{clone.cluster_id} has {len(clone.active_hsms)} of {counted(hsms, 'HSM')}"
    says = f"{has}; restored {age(now, clone.created)} ago, and newer keys are not copied to it"
    fix = Command("cluster scale", cluster=clone.cluster_id, options={"--to": str(hsms), **in_region})
    return RecoveryFinding("clone", *((OK, says, "") if len(clone.active_hsms) >= hsms else (WARN, says, fix)))


def of_clients(region: StandbyRegion, ready: Mapping[str, Outcome[bool]]) -> RecoveryFinding:
    """The client hosts that are configured for the clone's HSMs or, if it has none, are in the region."""
    clone = region.clone
    topic = "client hosts"
    what = f"in {region.name}"
    fix = f"add a client in {region.name}: " + set_client(NAME, source=INSTANCE)
    if clone and clone.active_hsms:
        what = f"configured for {clone.cluster_id}"
        fix = Command("client configure", Blank("HOST"), cluster=clone.cluster_id, options={"--region": region.name})
    if names := tuple(name for name, each in sorted(ready.items()) if isinstance(each, Ok) and each.value):
        return RecoveryFinding(topic, OK, f"{what}: {some(names)}", "", names)
    failed = (unread(topic, each) for each in ready.values() if isinstance(each, Failed))
    return next(failed, RecoveryFinding(topic, WARN, f"no client of the context is {what}", fix))
