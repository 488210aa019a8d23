"""The posture rules about the audit logs that HSMs write to CloudWatch Logs (LG-04, LG-05 and LG-09)."""

from collections.abc import Iterator, Mapping
from datetime import datetime, timedelta

from hsmctl.base.command import SAME_CLUSTER, AwsCommand, Command
from hsmctl.base.evidence import Failed
from hsmctl.base.findings import RuleSeverity
from hsmctl.base.text_format import age, pluralize
from hsmctl.cluster.rules.audit_log import LOGIN, SUCCESS, find_missing_entries
from hsmctl.cluster.rules.hsm_log import HsmLog
from hsmctl.posture.rules.aws_commands import aws
from hsmctl.posture.rules.facts import ClusterFacts
from hsmctl.posture.rules.observation import PostureFinding, broken, kept, kept_if_empty, not_applicable, unknown
from hsmctl.posture.rules.records import AuditLogGroup
from hsmctl.posture.rules.rule import cluster_rule

MIN_LOG_RETENTION_DAYS = 365
"""The shortest time for which logs must be kept, in days."""
SERVICE_ROLE = (
    AwsCommand(t"iam get-role --role-name AWSServiceRoleForCloudHSM")
    + " || "
    + AwsCommand(t"iam create-service-linked-role --aws-service-name cloudhsm.amazonaws.com")
)
"""The commands that create the role with which CloudHSM delivers audit logs, unless that role exists."""
_MAX_DELIVERY_DELAY = timedelta(minutes=15)
"""How long an entry may take to arrive. A younger gap in the sequence numbers is not reported."""
_MANY_FAILED_LOGINS = 5
_LONG_SILENCE = timedelta(days=1)
_STREAM_TIME_DELAY = timedelta(hours=2)
"""How far the time of a stream's last entry may lag behind a login (API reference: usually within an hour)."""


@cluster_rule(
    "LG-04",
    RuleSeverity.HIGH,
    says="every HSM should write an audit log",
    why="there is no record of who used or changed keys and users",
    basis="CloudHSM user guide, audit logs; PCI DSS 10.2; NIST SP 800-53 AU-12",
    needs="audit_log",
    also_needs=("logins",),
)
def check_audit_streams(group: AuditLogGroup, facts: ClusterFacts) -> Iterator[PostureFinding]:
    """Check that every active HSM delivers an audit log (LG-04).

    A new HSM has no log until somebody logs in (user guide, interpreting audit logs), so some HSMs without a log are
    only unknown.
    """
    active = [hsm.hsm_id for hsm in facts.cluster.active_hsms]
    silent = [name for name in active if name not in group.hsm_ids]
    stopped = [finding for name in active for finding in _judge_silence(name, group, facts)]
    yield from stopped
    if silent and len(silent) == len(active):
        yield broken("no HSM delivers an audit log", fix=SERVICE_ROLE)
    elif silent:
        fix = Command("sync check", cluster=facts.cluster.cluster_id)
        yield from (unknown(f"{name} has no audit log yet; it starts with a login", name, fix) for name in silent)
    elif active and not stopped:
        yield kept(f"{len(active)} of {len(active)} HSMs have delivered audit logs")


def _judge_silence(hsm_id: str, group: AuditLogGroup, facts: ClusterFacts) -> Iterator[PostureFinding]:
    """Yield a finding if an HSM's log has had no entry for a day, although somebody has logged in.

    Without a login, silence is no fault: an HSM does not log cryptographic operations.
    """
    last_entry = group.last_entries.get(hsm_id)
    if last_entry is None or facts.at - last_entry < _LONG_SILENCE:
        return
    silence = f"{hsm_id} has delivered no audit log for {age(facts.at, last_entry)}"
    if isinstance(facts.logins, Failed):
        yield unknown(f"{silence}, and it is not known whether anybody has logged in", hsm_id, facts.logins.error.hint)
        return
    unlogged = [login for login in facts.logins.value if login - last_entry > _STREAM_TIME_DELAY]
    if overdue := [login for login in unlogged if facts.at - login > _STREAM_TIME_DELAY]:
        yield broken(f"{silence}, despite a login {age(facts.at, max(overdue))} ago", hsm_id, SERVICE_ROLE)
    elif unlogged:
        again = Command("posture check", cluster=facts.cluster.cluster_id, options={"--rule": "LG-04"})
        says = f"{silence}; the login of {age(facts.at, max(unlogged))} ago may still arrive"
        yield unknown(says, hsm_id, "check again in two hours: " + again)


@cluster_rule(
    "LG-05",
    RuleSeverity.MEDIUM,
    says="audit logs should be kept for at least a year",
    why="older events cannot be investigated",
    basis="PCI DSS 10.5.1; NIST SP 800-53 AU-11; AWS FSBP CloudWatch.16",
    needs="audit_log",
)
def check_audit_retention(group: AuditLogGroup, facts: ClusterFacts) -> Iterator[PostureFinding]:
    """Check that the audit logs are kept for a year (LG-05)."""
    if group.kept_days is not None and group.kept_days < MIN_LOG_RETENTION_DAYS:
        put = t"logs put-retention-policy --log-group-name /aws/cloudhsm/{facts.cluster.cluster_id}"
        fix = aws(facts.cluster.region, t"{put} --retention-in-days 400")
        if group.retention_policy:
            fix = f"ask the account's administrator to exempt it from the retention policy {group.retention_policy}"
        yield broken(f"audit logs are deleted after {group.kept_days} days", fix=fix)
    else:
        yield kept(f"audit logs are kept {retention_text(group.kept_days)}")


@cluster_rule(
    "LG-09",
    RuleSeverity.HIGH,
    says="the last 24 hours of audit logs should have no gaps, no zeroize and fewer than 5 failed logins",
    why="each can be the sign of an attack",
    fix=Command("timeline", cluster=SAME_CLUSTER),
    basis="CloudHSM user guide, audit logs; NIST SP 800-53 AU-6, AU-9",
    needs="audit_entries",
)
def check_audit_events(logs: Mapping[str, HsmLog], facts: ClusterFacts) -> Iterator[PostureFinding]:
    """Check the last day's audit logs for gaps, zeroization and failed logins (LG-09)."""
    if not any(log.entries for log in logs.values()):
        return iter((not_applicable("no HSM has logged anything in the last 24 hours"),))
    findings = [
        broken(f"{hsm_id}: {says}", hsm_id) for hsm_id, log in logs.items() for says in _signs_of_attack(log, facts.at)
    ]
    findings += (
        unknown(f"{hsm_id}: only the newest entries were read: {log.error}", hsm_id, log.error.hint)
        for hsm_id, log in logs.items()
        if log.error
    )
    says = f"entries of {pluralize(len(logs), 'HSM')} read: {sum(len(log.entries) for log in logs.values()):,}"
    if filtered_before := max(filter(None, (log.filtered_before for log in logs.values())), default=None):
        says = "no zeroize and few failed logins; the logs are large, so gaps were looked for only since "
        says += f"{filtered_before:%H:%M} UTC"
    return kept_if_empty(findings, says)


def _signs_of_attack(log: HsmLog, now: datetime) -> Iterator[str]:
    """Yield a sentence for each sign of an attack in one HSM's log.

    The signs are a gap in the sequence numbers, a zeroize, and many failed logins. A gap counts once the entry after
    it, whose time is `gap.before`, is old enough to rule out late delivery. `has_too_many_matches` means that the
    search for failed logins found more than were fetched.
    """
    lasting_gaps = (gap for gap in find_missing_entries(log.entries) if now - gap.before > _MAX_DELIVERY_DELAY)
    yield from (f"entries {gap.first} to {gap.last} are missing" for gap in lasting_gaps)
    yield from (f"zeroize requested at {entry.at:%H:%M} UTC" for entry in log.entries if entry.opcode == "CN_ZEROIZE")
    failed = sum(entry.opcode == LOGIN and entry.code != SUCCESS for entry in log.entries)
    if log.has_too_many_matches:
        yield f"at least {failed} failed logins"
    elif failed >= _MANY_FAILED_LOGINS:
        yield f"{failed} failed logins"


def retention_text(days: int | None) -> str:
    """Return a retention period in words; None means that nothing is ever deleted."""
    if days is None:
        return "forever"
    return f"for {days} days"
