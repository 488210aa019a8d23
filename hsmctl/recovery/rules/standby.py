"""Judges whether another region could take over from a cluster, for the second part of `recovery report`.

A standby region needs a copy of a backup, enough quota, client hosts, the passwords, and ideally a clone: a cluster
that was restored from such a copy. `recovery/report.py` reads the regions, and the functions here return findings with
a level, a message and a fix. See the CloudHSM user guide, pages copy-backup-to-region and cloned-clusters.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime

from hsmctl.aws.cluster import Backup, Cluster, ClusterState
from hsmctl.base.command import Blank, Command, OptionValue
from hsmctl.base.evidence import Failed, Ok, Outcome
from hsmctl.base.settings.hints import INSTANCE, NAME, set_client
from hsmctl.base.text_format import age, list_names, pluralize
from hsmctl.cluster.rules.past_drills import PastDrill, failure_of_backup
from hsmctl.cluster.rules.safety_checks import existing_hsms
from hsmctl.posture.rules.backup_rules import OLDEST_COPY
from hsmctl.recovery.rules.capacity import RegionQuotas
from hsmctl.recovery.rules.drill import origin, ready_backups
from hsmctl.recovery.rules.finding import BAD, MORE_QUOTA, OK, UNKNOWN, WARN, RecoveryFinding, unread
from hsmctl.status.rules.drill_leftovers import TAG

_COPY_TOPIC = "backup copy"


@dataclass(frozen=True, slots=True, kw_only=True)
class StandbyRegion:
    """The backup copy and the clone that another region has of a cluster."""

    name: str
    copy: Backup | None
    """The newest READY copy of a backup."""
    clone: Cluster | None
    clusters: tuple[Cluster, ...]
    """All clusters in the region, which count towards its quotas."""


def standby_region(
    name: str, cluster: Cluster, clusters: Sequence[Cluster], backups: Sequence[Backup]
) -> StandbyRegion:
    """Find the cluster's newest backup copy and its largest clone among a region's backups and clusters.

    A clone is recognized by its source backup or, once that is deleted, by its certificate. The temporary clusters of
    drills do not count.
    """
    existing = tuple(candidate for candidate in clusters if candidate.state is not ClusterState.DELETED)
    copy_ids = {backup.backup_id for backup in backups if origin(backup) == cluster.cluster_id}
    certificate = cluster.certificates.cluster
    related = (
        candidate
        for candidate in existing
        if candidate.source_backup_id in copy_ids or (certificate and candidate.certificates.cluster == certificate)
    )
    clone = max(
        (candidate for candidate in related if TAG not in candidate.tags),
        key=lambda candidate: len(candidate.active_hsms),
        default=None,
    )
    copy = next(iter(ready_backups(backups, cluster.cluster_id)), None)
    return StandbyRegion(name=name, copy=copy, clone=clone, clusters=existing)


def choose_region(regions: Mapping[str, Outcome[StandbyRegion]], wanted: str | None) -> StandbyRegion | None:
    """Return the wanted region, or else one with a clone, or else the one with the newest copy; None if none."""
    readable = (outcome.value for _, outcome in sorted(regions.items()) if isinstance(outcome, Ok))
    candidates = (region for region in readable if region.copy or region.clone or region.name == wanted)
    return max(
        candidates,
        key=lambda region: (bool(region.clone), str(region.copy.created) if region.copy else ""),
        default=None,
    )


def judge_missing_standby(regions: Mapping[str, Outcome[StandbyRegion]], backup: str) -> RecoveryFinding:
    """Return the finding when no copy or clone was found: bad, or unknown if some region could not be read.

    Args:
        backup: The id of the backup that the fix suggests copying.
    """
    errors = {name: outcome.error for name, outcome in sorted(regions.items()) if isinstance(outcome, Failed)}
    for error in errors.values():
        says = f"none found, but could not read {list_names(list(errors))}: {error}"
        return RecoveryFinding(_COPY_TOPIC, UNKNOWN, says, error.hint, tuple(errors))
    return RecoveryFinding(
        _COPY_TOPIC,
        BAD,
        "no copy in another region",
        Command("backup copy", backup, cluster=None, options={"--to": Blank("REGION")}),
    )


def judge_copy(region: StandbyRegion, backup: str, drills: Sequence[PastDrill], now: datetime) -> RecoveryFinding:
    """Check that the region has a recent backup copy that has not failed a drill.

    A copy is recent if it was made from `backup`, or is no older than `OLDEST_COPY`. The lack of any copy is only a
    warning if the region has a clone.

    Args:
        backup: The id of the newest backup in the cluster's own region that has not failed a drill.
    """
    copy = region.copy
    fix = Command("backup copy", backup, cluster=None, options={"--to": region.name})
    if copy is None:
        return RecoveryFinding(_COPY_TOPIC, WARN if region.clone else BAD, f"none in {region.name}", fix)
    says = f"{copy.backup_id} in {region.name} contains the keys as of {age(now, copy.created)} ago"
    if failure_of_backup(copy, drills):
        return RecoveryFinding(_COPY_TOPIC, BAD, f"{says}; it failed a restore test", fix)
    fresh = copy.source_backup == backup or (copy.created and now - copy.created <= OLDEST_COPY)
    return RecoveryFinding(_COPY_TOPIC, *((OK, says, "") if fresh else (BAD, says, fix)))


def judge_quotas(region: StandbyRegion, hsm_count: int, quotas: Outcome[RegionQuotas]) -> Iterator[RecoveryFinding]:
    """Check that the region's quotas allow a cluster with this number of HSMs.

    An existing clone is that cluster, so it is not counted twice. If only AWS's default is known (`quota.documented`),
    exceeding it is unknown rather than bad, because the account may have more.
    """
    if isinstance(quotas, Failed):
        yield unread("quotas", quotas)
        return
    other_clusters = [cluster for cluster in region.clusters if cluster is not region.clone]
    needed = {
        "cluster": len(other_clusters) + 1,
        "HSM": sum(len(existing_hsms(cluster)) for cluster in other_clusters) + hsm_count,
    }
    for (name, count), quota in zip(needed.items(), quotas.value, strict=True):
        quota_source = "by default; could not read the account's quota" if quota.documented else f"in {region.name}"
        if count <= quota.value:
            level = OK
        elif quota.documented:
            level = UNKNOWN
        else:
            level = BAD
        says = f"{count} needed, {quota.value} allowed {quota_source}"
        yield RecoveryFinding(f"{name} quota", level, says, "" if level is OK else MORE_QUOTA)


def judge_clone(region: StandbyRegion, hsm_count: int, drills: Sequence[PastDrill], now: datetime) -> RecoveryFinding:
    """Check that the region has a clone with this number of active HSMs."""
    clone = region.clone
    in_region = {"--region": region.name}
    if clone is None:
        copy = region.copy.backup_id if region.copy and not failure_of_backup(region.copy, drills) else Blank("COPY")
        options: dict[str, OptionValue] = {
            "--from-backup": copy,
            "--subnet": (Blank("SUBNET"), Blank("SUBNET")),
            **in_region,
        }
        fix = Command("cluster create", cluster=None, options=options)
        return RecoveryFinding("clone", WARN, f"none in {region.name}; failover would start with a restore", fix)
    size_text = f"{clone.cluster_id} has {len(clone.active_hsms)} of {pluralize(hsm_count, 'HSM')}"
    says = f"{size_text}; restored {age(now, clone.created)} ago, and newer keys are not copied to it"
    fix = Command("cluster scale", cluster=clone.cluster_id, options={"--to": str(hsm_count), **in_region})
    return RecoveryFinding("clone", *((OK, says, "") if len(clone.active_hsms) >= hsm_count else (WARN, says, fix)))


def judge_passwords(home: str, standby: str | None, copied: Mapping[str, Outcome[bool]]) -> Iterator[RecoveryFinding]:
    """Check that the passwords can be read without the home region. A restored cluster accepts only those.

    Args:
        standby: The region that should take over; None if there is none yet.
        copied: For each user whose password is kept in the home region, whether the standby region has it too.
    """
    if not copied:
        return
    topic = "passwords"
    users = tuple(sorted(user for user, outcome in copied.items() if not (isinstance(outcome, Ok) and outcome.value)))
    if not users:
        yield RecoveryFinding(topic, OK, f"{standby} has secrets or parameters with the same names; not compared")
        return
    whose = f"the {'passwords' if users[1:] else 'password'} of {list_names(users)}"
    says = f"{whose} can be read only in {home}"
    fix = f"replicate each secret to {standby or 'the other region'}, or copy each parameter there under the same name"
    if errors := [outcome.error for outcome in copied.values() if isinstance(outcome, Failed)]:
        says = f"{whose} cannot be read while {home} is down, unless {standby} has a copy; {errors[0].what}"
        if len(errors) == len(users):  # no copy is known to be missing
            fix = errors[0].hint or fix
    yield RecoveryFinding(topic, WARN, says, fix, users)


def judge_clients(region: StandbyRegion, ready: Mapping[str, Outcome[bool]]) -> RecoveryFinding:
    """Check that some client host is ready for the failover.

    Args:
        ready: For each host, whether it is configured for the clone's HSMs or, if there are none, is in the region.
    """
    clone = region.clone
    topic = "client hosts"
    condition = f"in {region.name}"
    fix = f"add a client in {region.name}: " + set_client(NAME, source=INSTANCE)
    if clone and clone.active_hsms:
        condition = f"configured for {clone.cluster_id}"
        fix = Command("client configure", Blank("HOST"), cluster=clone.cluster_id, options={"--region": region.name})
    if names := tuple(name for name, outcome in sorted(ready.items()) if isinstance(outcome, Ok) and outcome.value):
        return RecoveryFinding(topic, OK, f"{condition}: {list_names(names)}", "", names)
    unread_findings = (unread(topic, outcome) for outcome in ready.values() if isinstance(outcome, Failed))
    return next(unread_findings, RecoveryFinding(topic, WARN, f"no client of the context is {condition}", fix))
