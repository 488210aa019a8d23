"""Checks of the rules about trails, audit logs and alarms."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import datetime, timedelta

from hsmctl.base.text_format import counted, shell_word
from hsmctl.cluster.rules.audit_log import SUCCESS, AuditEntry, gaps
from hsmctl.posture.rules.account import AuditLogGroup, EventWatch, MetricAlarm, Trail
from hsmctl.posture.rules.facts import AccountFacts, ClusterFacts
from hsmctl.posture.rules.observation import Observation, broken, kept, not_applicable, or_kept, unknown

LEAST_KEPT = 365
"""Days that logs must be kept."""
_UNHEALTHY = "HsmUnhealthy"
DELETIONS = frozenset({"DeleteBackup", "DeleteCluster", "DeleteHsm"})
_CAPACITY = ("HsmKeysTokenOccupied", "HsmSessionCount", "HsmUsersAvailable")
_MAY_BE_LATE = timedelta(minutes=15)
_MANY_FAILED_LOGINS = 5
_MANAGEMENT = "--event-selectors ReadWriteType=All,IncludeManagementEvents=true"


def recording(trails: Sequence[Trail], facts: AccountFacts) -> Iterator[Observation]:
    """LG-01."""
    good = [trail.name for trail in trails if trail.is_logging and trail.has_management_events]
    if good:
        yield kept(f"{', '.join(good)} records {facts.region}")
        return
    for trail in trails:
        why = "does not record management events" if trail.is_logging else "is switched off"
        command = f"put-event-selectors {_MANAGEMENT} --trail-name" if trail.is_logging else "start-logging --name"
        yield broken(f"trail {trail.name} {why}", trail.name, f"aws cloudtrail {command} {shell_word(trail.name)}")
    if not trails:
        yield broken(f"no trail covers {facts.region}")


def validated(trails: Sequence[Trail], _: AccountFacts) -> Iterator[Observation]:
    """LG-02."""
    return _of_recording_trails(
        trails,
        lambda trail: (
            kept(f"the files of {trail.name} are signed")
            if trail.is_validated
            else broken(
                f"the files of {trail.name} are not signed",
                about=trail.name,
                fix=f"aws cloudtrail update-trail --name {shell_word(trail.name)} --enable-log-file-validation",
            )
        ),
    )


def trail_kept(trails: Sequence[Trail], _: AccountFacts) -> Iterator[Observation]:
    """LG-03."""

    def judged(trail: Trail) -> Observation:
        if trail.unread:
            return unknown(f"the life cycle of bucket {trail.bucket}: {trail.unread}", about=trail.name)
        if trail.kept_days is not None and trail.kept_days < LEAST_KEPT:
            return broken(f"bucket {trail.bucket} deletes files after {trail.kept_days} days", about=trail.name)
        return kept(f"bucket {trail.bucket} keeps files {_how_long(trail.kept_days)}")

    return _of_recording_trails(trails, judged)


def _of_recording_trails(trails: Sequence[Trail], judge: Callable[[Trail], Observation]) -> Iterator[Observation]:
    """One good trail is enough; without a trail, LG-01 says all there is to say."""
    found = [judge(trail) for trail in trails if trail.is_logging and trail.has_management_events]
    good = [each for each in found if each.outcome == "kept"]
    yield from good or found or (not_applicable("no trail records this region"),)


def audit_streams(group: AuditLogGroup, facts: ClusterFacts) -> Iterator[Observation]:
    """LG-04: a new HSM has no log until somebody logs in (user guide, interpreting audit logs)."""
    active = [hsm.hsm_id for hsm in facts.cluster.active_hsms]
    silent = [name for name in active if name not in group.hsm_ids]
    if silent and len(silent) == len(active):
        yield broken("no HSM delivers an audit log")
        return
    yield kept(f"{len(active) - len(silent)} of {len(active)} HSMs have delivered audit logs")
    if silent:
        yield kept(f"{', '.join(silent)}: nothing yet, which is normal until somebody logs in")


def audit_kept(group: AuditLogGroup, _: ClusterFacts) -> Iterator[Observation]:
    """LG-05."""
    if group.kept_days is not None and group.kept_days < LEAST_KEPT:
        yield broken(f"audit logs are deleted after {group.kept_days} days")
    else:
        yield kept(f"audit logs are kept {_how_long(group.kept_days)}")


def health_alarm(alarms: Sequence[MetricAlarm], facts: ClusterFacts) -> Iterator[Observation]:
    """LG-06: an alarm for the whole cluster, or one for every HSM, that tells somebody."""
    cluster = facts.cluster
    mine = [each for each in alarms if each.metric == _UNHEALTHY and _covers(each, cluster.cluster_id)]
    ready = [each for each in mine if each.notifies]
    watched = {each.dimensions.get("HsmId", "") for each in ready}
    active = {hsm.hsm_id for hsm in cluster.active_hsms}
    if "" in watched or (active and active <= watched):
        yield kept(f"{', '.join(each.name for each in ready[:3])} reports it")
    elif mine and not ready:
        yield broken(f"alarm {mine[0].name} has no enabled action", about=mine[0].name)
    elif watched:
        yield broken(f"no alarm watches {', '.join(sorted(active - watched))}")
    else:
        yield broken(f"no alarm watches the metric {_UNHEALTHY}")


def capacity_alarms(alarms: Sequence[MetricAlarm], facts: ClusterFacts) -> Iterator[Observation]:
    """LG-07."""
    watched = {each.metric for each in alarms if each.notifies and _covers(each, facts.cluster.cluster_id)}
    missing = (broken(f"no alarm watches the metric {name}", name) for name in _CAPACITY if name not in watched)
    return or_kept(missing, f"alarms watch {', '.join(_CAPACITY)}")


def deletions_watched(watches: Sequence[EventWatch], _: AccountFacts) -> Iterator[Observation]:
    """LG-08."""
    if missing := DELETIONS.difference(*(each.operations for each in watches)):
        yield broken(f"no EventBridge rule with a target and no metric filter matches {', '.join(sorted(missing))}")
    else:
        yield kept(f"matched by {', '.join(each.name for each in watches)}")


def audit_events(logs: Mapping[str, Sequence[AuditEntry]], facts: ClusterFacts) -> Iterator[Observation]:
    """LG-09."""
    if not any(logs.values()):
        return iter((not_applicable("no HSM has logged anything in the last 24 hours"),))
    found = (broken(f"{hsm}: {says}", hsm) for hsm, entries in logs.items() for says in _suspicious(entries, facts.at))
    return or_kept(found, f"entries of {counted(len(logs), 'HSM')} read: {sum(map(len, logs.values())):,}")


def _suspicious(entries: Sequence[AuditEntry], now: datetime) -> Iterator[str]:
    yield from (
        f"entries {gap.first} to {gap.last} are missing" for gap in gaps(entries) if now - gap.before > _MAY_BE_LATE
    )
    yield from (f"zeroize requested at {each.at:%H:%M} UTC" for each in entries if each.opcode == "CN_ZEROIZE")
    failed = sum(each.opcode == "CN_LOGIN" and each.code != SUCCESS for each in entries)
    if failed >= _MANY_FAILED_LOGINS:
        yield f"{failed} failed logins"


def encrypted(trails: Sequence[Trail], _: AccountFacts) -> Iterator[Observation]:
    """LG-10."""

    def judged(trail: Trail) -> Observation:
        if trail.kms_key:
            return kept(f"the files of {trail.name} are encrypted with {trail.kms_key}")
        fix = f"aws cloudtrail update-trail --name {shell_word(trail.name)} --kms-key-id KEY"
        return broken(f"{trail.name} has no KMS key", trail.name, fix)

    return _of_recording_trails(trails, judged)


def _covers(alarm: MetricAlarm, cluster_id: str) -> bool:
    return alarm.dimensions.get("ClusterId", cluster_id) == cluster_id


def _how_long(days: int | None) -> str:
    return "forever" if days is None else f"for {days} days"
