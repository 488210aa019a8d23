"""Judges for `status` a cluster's HSM health, KMS key stores, backups, limits, holds and interrupted operations.

What is not known is never OK: an HSM without a health metric is unknown, not healthy.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import datetime, timedelta

from hsmctl.aws.cluster import Backup, Cluster
from hsmctl.aws.key_store import KEY_STORE_ERRORS, KeyStore, KeyStoreState
from hsmctl.aws.metrics import Samples
from hsmctl.base.command import Command
from hsmctl.base.evidence import Failed, Grade, Ok, Outcome, value_or
from hsmctl.base.fix import Fix
from hsmctl.base.text_format import clip_long_words, duration
from hsmctl.change.rules.outcome import ChangeState, outcome_text
from hsmctl.change.storage import Hold
from hsmctl.cluster.rules.backup import Freshness, check_backup_age, is_first_backup_under_way, new_backup_fix
from hsmctl.cluster.rules.count_gaps import latest_hsm_counts, select_recent
from hsmctl.cluster.rules.past_drills import PastDrill, next_drill, unresolved_failure
from hsmctl.cluster.rules.safety_checks import newest_ready
from hsmctl.state.rules.observation import RECENT
from hsmctl.status.rules.asymmetric_keys import AsymmetricKeys, count_asymmetric
from hsmctl.status.rules.facts import Facts
from hsmctl.status.rules.problem import Cause, Measurement, Problem, Remedy, StatusSeverity, StatusTopic, unread_problem
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC, USER_METRIC
from hsmctl.token.rules.hsm_limits import FULL, HSMS, SESSIONS, is_nearly_full, limits


def judge_health(facts: Facts, samples: Samples) -> Iterator[Problem]:
    """Judge each active HSM by the metric HsmUnhealthy; no value does not mean 0 (user guide, hsm-metrics-cw)."""
    cluster = facts.cluster
    healthy_at: list[datetime] = []
    for hsm in cluster.active_hsms:
        series = samples.get(hsm.hsm_id)
        if not series:
            yield _missing_health_problem(facts, hsm.hsm_id)
        elif series[-1].value > 0:
            yield Problem(
                topic=StatusTopic.HSM,
                severity=StatusSeverity.CRITICAL,
                cause=Cause.UNHEALTHY,
                brief="unhealthy",
                says=f"{hsm.hsm_id} is unhealthy",
                about=hsm.hsm_id,
                hsms=(hsm.hsm_id,),
                as_of=series[-1].at,
            )
        else:
            healthy_at.append(series[-1].at)
    if healthy_at and len(healthy_at) == len(cluster.active_hsms):
        yield Problem(
            topic=StatusTopic.HSM,
            severity=StatusSeverity.OK,
            brief="healthy",
            says=f"{len(healthy_at)} of {len(healthy_at)} HSMs are healthy",
            about="health",
            as_of=min(healthy_at),
        )


def _missing_health_problem(facts: Facts, hsm_id: str) -> Problem:
    advice = "a new HSM publishes metrics after some minutes; test whether it answers"
    test = Command("sync check" if facts.has_client_hosts else "net probe", cluster=facts.cluster.cluster_id)
    problem = Problem(
        topic=StatusTopic.HSM,
        severity=StatusSeverity.UNKNOWN,
        cause=Cause.NO_METRIC,
        brief="no metric",
        says=f"the health of {hsm_id} is unknown: CloudWatch has no recent HsmUnhealthy metric",
        about=hsm_id,
        hsms=(hsm_id,),
        grade=None,
        remedy=Remedy(suggestion=Fix(command=test, says=advice)),
    )
    if not facts.is_unhealthy(hsm_id):
        return problem
    says = f"{hsm_id} has failed: its metrics have stopped, and a client host misses an HSM"
    return replace(
        problem,
        severity=StatusSeverity.CRITICAL,
        cause=Cause.UNHEALTHY,
        brief="unhealthy",
        says=says,
        grade=Grade.INFERRED,
    )


def judge_key_stores(cluster: Cluster, stores: Sequence[KeyStore]) -> Iterator[Problem]:
    """Judge the KMS key stores that use the cluster, and whether it meets the requirements of KMS."""
    cluster_stores = [store for store in stores if store.cluster_id == cluster.cluster_id]
    if not cluster_stores:
        says = "no KMS key store uses the cluster"
        yield Problem(topic=StatusTopic.KMS, severity=StatusSeverity.OK, cause=Cause.NOT_USED, brief="none", says=says)
        return
    yield from map(_judge_key_store, cluster_stores)
    zones = cluster.active_zones
    if len(zones) < 2:
        yield Problem(
            topic=StatusTopic.KMS,
            severity=StatusSeverity.CRITICAL,
            cause=Cause.TOO_FEW,
            brief="too few HSMs",
            says=f"KMS needs 2 active HSMs in 2 AZs; the cluster has {len(cluster.active_hsms)} in {len(zones)}",
        )


def _judge_key_store(store: KeyStore) -> Problem:
    says = f"key store {store.name} is {store.state}"
    if store.error:
        says += f", {store.error}"
    if known_error := KEY_STORE_ERRORS.get(store.error):
        says += f": {known_error.means}"
    severity = StatusSeverity.of(KeyStoreState(store.state))
    finding = Problem(topic=StatusTopic.KMS, severity=severity, brief=store.state, says=says, about=store.name)
    if severity is StatusSeverity.OK:
        return finding
    if severity is StatusSeverity.CRITICAL:
        return replace(
            finding,
            cause=Cause.STATE,
            remedy=Remedy(fix=Fix(command=Command("kms store repair", store.store_id, cluster=None))),
        )
    suggestion = Fix(command=Command("kms store show", store.store_id, cluster=None), says="see its state")
    return replace(finding, cause=Cause.STATE, remedy=Remedy(suggestion=suggestion))


def judge_backup(facts: Facts, oldest_allowed: timedelta, backups: Sequence[Backup]) -> Iterator[Problem]:
    """Judge the age of the newest READY backup.

    No backup is expected of a cluster that has no HSMs, is not activated, or was just restored. That gives no finding,
    except a pending one for a cluster with active HSMs whose first backup is still to come.
    """
    returned_at = max(filter(None, (facts.actions.returned_at, facts.situation.roster.empty_at)), default=None)
    backup_check = check_backup_age(facts.cluster, backups, facts.at, oldest_allowed, returned_at)
    created = backup_check.newest.created if backup_check.newest else None
    seconds = None
    if backup_check.age:
        seconds = backup_check.age.total_seconds()
    backup_age = duration(backup_check.age or timedelta())
    finding = Problem(
        topic=StatusTopic.BACKUP,
        severity=StatusSeverity.OK,
        brief=backup_age,
        says=f"the newest backup is {backup_age} old",
        as_of=created,
        measurement=Measurement(timestamp=created, value=seconds),
    )
    problem = replace(
        finding,
        severity=StatusSeverity.CRITICAL,
        remedy=Remedy(fix=new_backup_fix(facts.cluster.cluster_id)),
    )
    if backup_check.freshness is Freshness.FRESH and (backup_check.age or timedelta()) > oldest_allowed:
        yield replace(finding, says=f"{finding.says}; the cluster had no HSMs until recently")
    elif backup_check.freshness is Freshness.FRESH:
        yield finding
    elif backup_check.freshness is Freshness.OLD:
        yield replace(problem, cause=Cause.TOO_OLD, says=f"{finding.says} (maximum {duration(oldest_allowed)})")
    elif backup_check.freshness is Freshness.NONE:
        yield replace(problem, cause=Cause.MISSING, brief="no backup", says="there is no READY backup")
    elif facts.cluster.active_hsms and is_first_backup_under_way(backups, facts.at):
        says = "AWS is creating the first backup"
        yield replace(finding, severity=StatusSeverity.PENDING, cause=Cause.MISSING, brief="no backup", says=says)
    elif facts.cluster.source_backup_id and facts.cluster.active_hsms:
        says = f"restored from {facts.cluster.source_backup_id}; AWS takes its first own backup within 24 hours"
        yield replace(finding, severity=StatusSeverity.PENDING, cause=Cause.MISSING, brief="restored", says=says)


def judge_drills(facts: Facts, drills: Sequence[PastDrill]) -> Iterator[Problem]:
    """Report a failed restore drill, until the same backup or a newer one passes a test of what failed."""
    cluster_id = facts.cluster.cluster_id
    failed = unresolved_failure(cluster_id, drills)
    if failed is None:
        return
    newest = newest_ready(value_or(facts.backups, ()), cluster_id)
    yield Problem(
        topic=StatusTopic.BACKUP,
        severity=StatusSeverity.CRITICAL,
        cause=Cause.DRILL_FAILED,
        brief="restore test failed",
        says=str(failed),
        about="drill",
        as_of=failed.at,
        remedy=Remedy(fix=Fix.from_hint(next_drill(failed, newest, facts.cluster.region))),
    )


def judge_sessions(facts: Facts, samples: Samples) -> Iterator[Problem]:
    """Judge the open sessions of the busiest HSM against the limit. `judge_health` reports HSMs without values."""
    latest = latest_hsm_counts(select_recent(samples, facts.at))
    counts = {hsm.hsm_id: latest[hsm.hsm_id] for hsm in facts.cluster.active_hsms if hsm.hsm_id in latest}
    if counts:
        busiest = max(counts, key=counts.__getitem__)
        yield _judge_limit("sessions", counts[busiest], SESSIONS, where=f" on {busiest}")


def judge_capacity(facts: Facts) -> Iterator[Problem]:
    """Judge how much of each limit of this HSM type is used; none of these limits can be raised.

    CloudWatch counts each HSM's keys (`KEY_METRIC`) and how many more users it can take (`USER_METRIC`); the fullest
    HSM decides.

    Some types have a lower limit for asymmetric keys, which only a stored key listing can count. That limit gets a
    finding if the listed asymmetric keys, plus all keys that the listing did not show, come near it. Without a listing,
    the finding about all keys mentions it once their total does.
    """
    if facts.cluster.hsms:
        yield _judge_hsm_limit(facts)
    hsm_limits = limits(facts.cluster.hsm_type)
    counts = facts.coverage.value.evidence.counts if isinstance(facts.coverage, Ok) else {}
    total = max(counts.get(KEY_METRIC, {}).values(), default=None)
    asymmetric = count_asymmetric(facts.observations, total)
    has_own_limit = hsm_limits.asymmetric < hsm_limits.keys
    if total is not None:
        finding = _judge_limit("keys", total, hsm_limits.keys)
        if has_own_limit and asymmetric is None and is_nearly_full(total, hsm_limits.asymmetric):
            uncounted = f"asymmetric keys (limit {hsm_limits.asymmetric:,}) were not counted"
            finding = replace(finding, says=f"{finding.says}; {uncounted}")
        yield finding
    if has_own_limit and asymmetric and is_nearly_full(asymmetric.listed + asymmetric.unlisted, hsm_limits.asymmetric):
        yield _judge_asymmetric_limit(facts, asymmetric, hsm_limits.asymmetric)
    if free_users := counts.get(USER_METRIC):
        yield _judge_limit("users", hsm_limits.users - min(free_users.values()), hsm_limits.users)


def _judge_asymmetric_limit(facts: Facts, count: AsymmetricKeys, limit: int) -> Problem:
    """Judge the number of asymmetric keys. If it was counted over a day ago, a problem becomes unknown."""
    finding = _judge_limit("asymmetric keys", count.listed, limit)
    if count.unlisted:
        finding = replace(finding, says=f"at least {finding.says}")
    if facts.at - count.at <= RECENT:
        return finding
    finding = replace(finding, says=f"{finding.says}, counted on {count.at:%Y-%m-%d}")
    if finding.severity is StatusSeverity.OK:
        return finding
    count_again = Fix(command=Command("sync check", cluster=facts.cluster.cluster_id))
    return replace(finding, severity=StatusSeverity.UNKNOWN, remedy=replace(finding.remedy, fix=count_again))


def _judge_hsm_limit(facts: Facts) -> Problem:
    """Judge the number of HSMs against `HSMS`, the most that AWS allows in a cluster.

    More HSMs than the limit are no problem, because the limit evidently does not apply.
    """
    count = len(facts.cluster.hsms)
    finding = _judge_limit("HSMs", count, HSMS)
    in_order = replace(finding, severity=StatusSeverity.OK, cause=Cause.NONE, remedy=Remedy())
    if count > HSMS:  # the limit does not hold here, as in the lab
        measurement = replace(finding.measurement, usage=f"{count} HSMs")
        return replace(in_order, says=f"{count} HSMs; AWS allows {HSMS}", measurement=measurement)
    active_count = len(facts.cluster.active_hsms)
    if finding.severity is StatusSeverity.OK or active_count <= facts.size.hsms:
        return in_order
    if count == HSMS:
        finding = replace(finding, says=f"{finding.says}: no more can be added")
    accept = facts.section.command({"min_hsms": str(active_count)})
    says = "this limit cannot be raised; if so many HSMs are intended, state that"
    return replace(finding, remedy=Remedy(suggestion=Fix(command=accept, says=says)))


def _judge_limit(what: str, used: int, limit: int, where: str = "") -> Problem:
    """Judge the use of one limit: from 80 % it is a warning, and from `FULL` (95 %) critical.

    Args:
        what: The plural noun for what is counted, such as "keys".
        where: Words to append to the numbers, such as " on hsm-a".
    """
    percent = 100 * used // limit
    usage = f"{used:,} of {limit:,} {what}"
    finding = Problem(
        topic=StatusTopic.CAPACITY,
        severity=StatusSeverity.OK,
        brief=f"{percent} % {what}",
        says=f"{usage}{where} ({percent} %)",
        about=what,
        measurement=Measurement(value=used / limit, usage=usage),
    )
    if not is_nearly_full(used, limit):
        return finding
    severity = StatusSeverity.CRITICAL if percent >= FULL else StatusSeverity.WARNING
    return replace(
        finding,
        severity=severity,
        cause=Cause.LIMIT,
        remedy=Remedy(
            suggestion=Fix(says="this limit cannot be raised: remove what is unused, or use another cluster")
        ),
    )


def judge_hold(outcome: Outcome[Hold | None] | None) -> Iterator[Problem]:
    """Warn if the cluster is on hold; a hold that could not be read is unknown, not absent."""
    if isinstance(outcome, Failed):
        says = f"cannot tell whether it is on hold: {outcome.error}"
        yield replace(unread_problem(StatusTopic.HOLD, "holds", outcome.error), says=says)
        return
    if hold := value_or(outcome, None):
        yield Problem(
            topic=StatusTopic.HOLD,
            severity=StatusSeverity.WARNING,
            cause=Cause.HELD,
            brief="held",
            says=f"on hold by {hold.set_by}, nothing can be deleted: {hold.reason}",
            as_of=hold.set_at,
        )


def interrupted_operation_problems(facts: Facts) -> Iterator[Problem]:
    """Warn of every interrupted operation."""
    cluster_id = facts.cluster.cluster_id
    for operation_id in value_or(facts.open_operations, ()):
        says = f"operation {operation_id} was interrupted and is still open"
        if operation_id in facts.failed_checks:
            says = f"operation {operation_id} made its changes, but its last check failed and must be repeated"
        title = facts.operation_titles.get(operation_id, outcome_text(ChangeState.STOPPED, operation_id))
        yield Problem(
            topic=StatusTopic.OPERATION,
            severity=StatusSeverity.WARNING,
            cause=Cause.INTERRUPTED,
            brief="unfinished",
            says=says,
            summary=clip_long_words(title.replace(cluster_id, facts.cluster.name or cluster_id)),
            about=operation_id,
            remedy=Remedy(fix=Fix(command=Command("operation resume", operation_id, cluster=None))),
        )


def journal_damage_problems(losses: Sequence[str]) -> Iterator[Problem]:
    """Report damage to the journal, which leaves it unknown whether an operation is open.

    `losses` has a sentence for each damage. The `discriminator` numbers the problems, which would otherwise count as
    the same one.
    """
    for number, says in enumerate(losses):
        yield Problem(
            topic=StatusTopic.OPERATION,
            severity=StatusSeverity.UNKNOWN,
            cause=Cause.UNREAD,
            grade=None,
            brief="unknown",
            says=says,
            about="journal",
            discriminator=number,
            remedy=Remedy(fix=Fix(command=Command("doctor", cluster=None))),
        )
