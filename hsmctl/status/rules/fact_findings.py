"""Findings from facts that come from CloudWatch, KMS, backups, certificates, the network and this machine."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import datetime, timedelta

from hsmctl.aws.cluster import Backup, Cluster
from hsmctl.aws.key_store import KEY_STORE_ERRORS, KeyStore
from hsmctl.aws.metrics import Samples
from hsmctl.base.evidence import Grade, Ok
from hsmctl.base.text_format import shell_word
from hsmctl.change.storage import Hold
from hsmctl.cluster.rules.backup import Freshness, checked
from hsmctl.cluster.rules.past_drills import PastDrill, next_drill, unresolved_failure
from hsmctl.cluster.rules.safety_checks import newest_ready
from hsmctl.host.rules.user import Trouble
from hsmctl.state.rules.past_check import KEYS, POLICIES, USERS, KnownProblem
from hsmctl.status.rules.facts import CertificateExpiry, ClientReach, Facts, LastCheck
from hsmctl.status.rules.finding import StatusFinding, StatusSeverity, StatusTopic, age
from hsmctl.sync.rules.cluster_evidence import KEY_METRIC, USER_METRIC, ClusterEvidence, CoverageFinding, EvidenceKind
from hsmctl.sync.rules.cluster_evidence import EvidenceSeverity as Coverage
from hsmctl.sync.rules.cluster_verdict import CoverageReport
from hsmctl.sync.rules.key_location import HALF_DELETED, LOST, MISSING
from hsmctl.sync.rules.known_problems import RECENT, gaps_of, is_itemized, seen_in, stored_finding
from hsmctl.token.rules.hsm_limits import HSMS, SESSIONS, limits

EXPIRES_SOON = timedelta(days=30)
UNFINISHED = "unfinished"
NEARLY, FULL = 80, 95
"""Percent of a limit that cause a warning and a critical finding (80: user guide, hsm-metrics-cw)."""


def of_health(cluster: Cluster, seen: Samples) -> Iterator[StatusFinding]:
    """CloudWatch's metric HsmUnhealthy of each active HSM; no value does not mean 0 (user guide, hsm-metrics-cw)."""
    active = [hsm.hsm_id for hsm in cluster.active_hsms]
    silent = [name for name in active if not seen.get(name)]
    sick = [name for name in active if seen.get(name) and seen[name][-1].value > 0]
    for name in sick:
        says = f"{name} is unhealthy; AWS should replace it automatically"
        yield StatusFinding(
            topic=StatusTopic.HSM,
            severity=StatusSeverity.CRITICAL,
            brief="unhealthy",
            says=says,
            about=name,
            at=seen[name][-1].at,
            fix=f"hsmctl hsm list {cluster.cluster_id}",
        )
    for name in silent:
        says = f"the health of {name} is unknown: CloudWatch has no recent HsmUnhealthy metric"
        yield StatusFinding(
            topic=StatusTopic.HSM, severity=StatusSeverity.UNKNOWN, brief="no metric", says=says, about=name, grade=None
        )
    if active and not silent and not sick:
        at = min(seen[name][-1].at for name in active)
        says = f"{len(active)} of {len(active)} HSMs are healthy"
        yield StatusFinding(
            topic=StatusTopic.HSM, severity=StatusSeverity.OK, brief="healthy", says=says, about="health", at=at
        )


def of_key_stores(cluster: Cluster, stores: Sequence[KeyStore]) -> Iterator[StatusFinding]:
    """The KMS key stores that use the cluster, and whether it meets the requirements of KMS."""
    linked = [store for store in stores if store.cluster_id == cluster.cluster_id]
    severities = {
        "connected": StatusSeverity.OK,
        "connecting": StatusSeverity.PENDING,
        "disconnecting": StatusSeverity.PENDING,
    }
    severities |= {"disconnected": StatusSeverity.WARNING, "failed": StatusSeverity.CRITICAL}
    for store in linked:
        severity = severities.get(store.state, StatusSeverity.UNKNOWN)
        known = KEY_STORE_ERRORS.get(store.error)
        cause = f", {store.error}" + (f": {known.means}" if known else "") if store.error else ""
        yield StatusFinding(
            topic=StatusTopic.KMS,
            severity=severity,
            brief=store.state,
            says=f"key store {store.name} is {store.state}{cause}",
            about=store.name,
            fix=f"hsmctl kms store repair {store.store_id}" if store.state == "failed" else "",
        )
    zones = {hsm.zone for hsm in cluster.active_hsms}
    if linked and len(zones) < 2:
        says = f"KMS needs 2 active HSMs in 2 AZs; the cluster has {len(cluster.active_hsms)} in {len(zones)}"
        yield StatusFinding(topic=StatusTopic.KMS, severity=StatusSeverity.CRITICAL, brief="too few HSMs", says=says)
    if not linked:
        yield StatusFinding(
            topic=StatusTopic.KMS, severity=StatusSeverity.OK, brief="none", says="no KMS key store uses the cluster"
        )


def of_backup(facts: Facts, backups: Sequence[Backup], most: timedelta) -> Iterator[StatusFinding]:
    """The age of the newest READY backup."""
    found = checked(facts.cluster, backups, facts.at, most)
    match found.freshness:
        case Freshness.NOT_APPLICABLE | Freshness.DRILL_FAILED:
            return
        case Freshness.NONE:
            severity, brief, says = StatusSeverity.CRITICAL, "no backup", "there is no READY backup"
        case Freshness.OLD:
            severity, brief = StatusSeverity.CRITICAL, age(found.age)
            says = f"the newest backup is {age(found.age)} old (maximum {age(most)})"
        case Freshness.FRESH:
            severity, brief, says = StatusSeverity.OK, age(found.age), f"the newest backup is {age(found.age)} old"
    at = found.newest.created if found.newest else None
    fix = "" if severity is StatusSeverity.OK else f"hsmctl backup list {facts.cluster.cluster_id}"
    figure = found.age.total_seconds() if found.age else None
    yield StatusFinding(
        topic=StatusTopic.BACKUP,
        severity=severity,
        brief=brief,
        says=says,
        at=at,
        fix=fix,
        figure=figure,
        time=at,
    )


def of_drills(facts: Facts, drills: Sequence[PastDrill]) -> Iterator[StatusFinding]:
    """A failed restore drill, until the same backup or a newer one passes."""
    name = facts.cluster.cluster_id
    if failed := unresolved_failure(name, drills):
        newest = newest_ready(facts.backups.value, name) if isinstance(facts.backups, Ok) else None
        yield StatusFinding(
            topic=StatusTopic.BACKUP,
            severity=StatusSeverity.CRITICAL,
            brief="drill failed",
            says=str(failed),
            about="drill",
            at=failed.at,
            fix=next_drill(failed, newest),
        )


def of_certificates(expiries: Sequence[CertificateExpiry], now: datetime) -> Iterator[StatusFinding]:
    """Certificates that have expired, or expire soon."""
    for paper in expiries:
        left = paper.expires - now
        if left > EXPIRES_SOON:
            continue
        over = left <= timedelta(0)
        says = f"the {paper.what} certificate {'expired' if over else 'expires'} on {paper.expires:%Y-%m-%d}"
        yield StatusFinding(
            topic=StatusTopic.CERTIFICATE,
            severity=StatusSeverity.CRITICAL if over else StatusSeverity.WARNING,
            brief="expired" if over else f"expires in {left.days} d",
            says=says,
            about=paper.what,
            figure=left.total_seconds(),
            time=paper.expires,
        )
    good = [paper for paper in expiries if paper.expires - now > EXPIRES_SOON]
    if good and len(good) == len(expiries):
        first = min(good, key=lambda paper: paper.expires)
        says = f"{len(good)} valid certificates; next expiry: {first.what} certificate, on {first.expires:%Y-%m-%d}"
        yield StatusFinding(
            topic=StatusTopic.CERTIFICATE,
            severity=StatusSeverity.OK,
            brief=f"{first.expires:%Y-%m-%d}",
            says=says,
            figure=(first.expires - now).total_seconds(),
            time=first.expires,
        )


def of_reach(reach: ClientReach) -> Iterator[StatusFinding]:
    """Whether clients can reach the HSMs according to the AWS configuration; no connection is made."""
    severities = {
        "reachable": StatusSeverity.OK,
        "degraded": StatusSeverity.WARNING,
        "blocked": StatusSeverity.CRITICAL,
    }
    for client, verdict in reach.verdicts.items():
        severity = severities.get(verdict, StatusSeverity.UNKNOWN)
        fix = "" if severity is StatusSeverity.OK else f"hsmctl net explain --client {shell_word(client)}"
        cause = reach.causes.get(client)
        why = f": {cause.sentence.removesuffix('.')} ({cause.code})" if cause else ""
        what = f"the path from {client} is {verdict}"
        if verdict == "blocked" and (hsms := reach.blocked.get(client)):
            what = f"{client} cannot reach {hsms[0] if len(hsms) == 1 else f'{len(hsms)} of {reach.hsms} HSMs'}"
        yield StatusFinding(
            topic=StatusTopic.REACH,
            severity=severity,
            brief=verdict,
            says=f"{what} according to the network configuration{why}",
            cause=cause.code if cause else "",
            about=client,
            grade=Grade.INFERRED,
            fix=fix,
        )


def follows_from_network(found: CoverageFinding | None, facts: Facts) -> bool:
    """Whether a client misses HSMs because its path is blocked, which has a finding of its own."""
    if found is None or found.kind is not EvidenceKind.CONNECTION or not isinstance(facts.reach, Ok):
        return False
    return facts.reach.value.verdicts.get(found.name) == "blocked"


def of_sessions(cluster: Cluster, seen: Samples) -> Iterator[StatusFinding]:
    """Open sessions against the limit; an HSM without a value is reported by the health check."""
    counts = {name: int(seen[name][-1].value) for name in (hsm.hsm_id for hsm in cluster.active_hsms) if seen.get(name)}
    if counts:
        name = max(counts, key=counts.__getitem__)
        yield _used_limit("sessions", counts[name], SESSIONS, f" on {name}")


def of_capacity(facts: Facts) -> Iterator[StatusFinding]:
    """Used part of each limit of this HSM type, in percent; none of these limits can be raised."""
    cluster, most = facts.cluster, limits(facts.cluster.hsm_type)
    if len(cluster.hsms) > HSMS:  # the limit does not hold here, as in the lab
        beyond = _used_limit("HSMs", len(cluster.hsms), HSMS)
        yield replace(beyond, severity=StatusSeverity.OK, says=f"{len(cluster.hsms)} HSMs; AWS allows {HSMS}")
    elif cluster.hsms:
        full = ": no more can be added" if len(cluster.hsms) == HSMS else ""
        yield _used_limit("HSMs", len(cluster.hsms), HSMS, after=full)
    if not isinstance(facts.coverage, Ok):
        return
    counts = facts.coverage.value.evidence.counts
    if keys := counts.get(KEY_METRIC):
        yield _used_limit("keys", max(keys.values()), most.keys)
    if free := counts.get(USER_METRIC):
        yield _used_limit("users", most.users - min(free.values()), most.users)


def _used_limit(what: str, used: int, most: int, where: str = "", after: str = "") -> StatusFinding:
    percent = 100 * used // most
    severity = (
        StatusSeverity.CRITICAL
        if percent >= FULL
        else StatusSeverity.WARNING
        if percent >= NEARLY
        else StatusSeverity.OK
    )
    says = f"{used:,} of {most:,} {what}{where} ({percent} %){after}"
    return StatusFinding(
        topic=StatusTopic.CAPACITY,
        severity=severity,
        brief=f"{percent} % {what}",
        says=says,
        about=what,
        figure=used / most,
    )


def of_hold(hold: Hold | None) -> Iterator[StatusFinding]:
    """A warning if the cluster is on hold."""
    if hold is not None:
        says = f"the cluster is on hold, set by {hold.set_by}: {hold.reason}"
        yield StatusFinding(
            topic=StatusTopic.HOLD,
            severity=StatusSeverity.WARNING,
            brief="held",
            says=says,
            at=hold.set_at,
            fix=f"hsmctl sync hold release {shell_word(hold.cluster_id)} --reason REASON",
        )


def of_operations(names: Sequence[str]) -> Iterator[StatusFinding]:
    """A warning for every interrupted operation."""
    for name in names:
        yield StatusFinding(
            topic=StatusTopic.OPERATION,
            severity=StatusSeverity.WARNING,
            brief=UNFINISHED,
            says=f"operation {name} was interrupted and is still open",
            about=name,
            fix=f"hsmctl operation resume {name}",
        )


def of_coverage(
    cluster: Cluster, report: CoverageReport, known: Sequence[CoverageFinding] = ()
) -> Iterator[StatusFinding]:
    """Findings from the cluster's own evidence, except counts that `known` problems explain.

    Equal counts only support the grade inferred.
    """
    evidence = report.evidence
    absent = {
        KEY_METRIC: sum(len(each.references) or 1 for each in known if each.cause in (MISSING, LOST, HALF_DELETED)),
        USER_METRIC: sum(Trouble.COVERAGE in each.says for each in known if each.kind is EvidenceKind.USER),
    }
    for each in report.findings:
        if each.name in evidence.moving or each.kind is EvidenceKind.HSM:
            continue  # its state or its health says so already
        counts = evidence.counts.get(each.name, {}).values() if each.kind is EvidenceKind.COUNT and each.hsms else ()
        if not counts or max(counts) - min(counts) > absent[each.name]:
            yield of_sync_finding(each)
    yield from _of_counts(cluster, evidence)


def of_sync_finding(found: CoverageFinding, at: datetime | None = None) -> StatusFinding:
    """A finding of a sync check as every command and screen shows it; `at` is when an earlier check saw it."""
    severities = {
        Coverage.DRIFT: StatusSeverity.CRITICAL,
        Coverage.ATTRIBUTES: StatusSeverity.WARNING,
        Coverage.UNSEEN: StatusSeverity.UNKNOWN,
        Coverage.NOTE: StatusSeverity.WARNING,
    }
    of_users = found.kind in (EvidenceKind.USER, EvidenceKind.QUORUM, EvidenceKind.ANCHOR)
    topic = StatusTopic.USERS if of_users or found.name == USER_METRIC else StatusTopic.KEYS
    return StatusFinding(
        topic=topic,
        severity=StatusSeverity.PENDING if _is_replicating(found) else severities[found.severity],
        brief=f"{topic} differ" if found.severity is Coverage.DRIFT else str(found.kind),
        says=found.sentence,
        about=found.name,
        grade=found.grade,
        at=at,
        fix=found.next_command,
        details=found,
    )


def _is_replicating(finding: CoverageFinding) -> bool:
    """Whether counts differ only for now, as after a key was created; a sync check finds no difference then."""
    return finding.kind is EvidenceKind.COUNT and finding.severity is Coverage.NOTE


def _of_counts(cluster: Cluster, evidence: ClusterEvidence) -> Iterator[StatusFinding]:
    """Findings from equal counts."""
    if not evidence.active or evidence.failures:
        return
    nouns = {KEY_METRIC: (StatusTopic.KEYS, "token keys"), USER_METRIC: (StatusTopic.USERS, "users")}
    for metric, (topic, noun) in nouns.items():
        counts = evidence.counts.get(metric, {})
        if set(evidence.active) <= set(counts) and len(set(counts.values())) == 1:
            number = next(iter(counts.values()))
            held = limits(cluster.hsm_type).users - number if metric == USER_METRIC else number
            says = f"{held:,} {noun} on each of {len(counts)} HSMs"
            yield StatusFinding(
                topic=topic,
                severity=StatusSeverity.OK,
                brief=f"{held:,}",
                says=says,
                about=metric,
                grade=Grade.INFERRED,
                figure=held,
            )


LAST_CHECK = "sync check"
"""What the finding about the last sync check is about."""
_TOPICS = {USERS: StatusTopic.USERS, POLICIES: StatusTopic.USERS, KEYS: StatusTopic.KEYS}


def of_last_check(facts: Facts, last: LastCheck | None) -> Iterator[StatusFinding]:
    """Result of the last sync check, with its age. It is no problem beside the problems that it stored."""
    if last is None:
        return
    says, brief, fix = f"last sync check: {last.says}", last.verdict, ""
    known = facts.known_problems.value if isinstance(facts.known_problems, Ok) else ()
    gaps = gaps_of(last.at, known)
    if last.well:
        severity = StatusSeverity.OK
    elif is_itemized(last.at, known):
        severity, brief = StatusSeverity.OK, "checked"
        says = "last sync check: failed; its problems stay listed until they are fixed"
    elif gaps and not (gaps := [each for each in gaps if not _is_explained(each, facts)]):
        severity, brief = StatusSeverity.OK, "checked"
        says = "last sync check: incomplete; its cause is listed as a problem of its own"
    elif gaps:
        severity, brief, fix = StatusSeverity.UNKNOWN, "incomplete", "hsmctl sync check"
        says = f"last sync check: incomplete: {gaps[0].sentence}"
    else:
        unknown = last.verdict in ("incomplete", "unknown")
        severity, fix = StatusSeverity.UNKNOWN if unknown else StatusSeverity.CRITICAL, "hsmctl sync check"
    yield StatusFinding(
        topic=StatusTopic.KEYS,
        severity=severity,
        brief=brief,
        says=says,
        about=LAST_CHECK,
        at=last.at,
        time=last.at,
        fix=fix,
    )


def _is_explained(gap: CoverageFinding, facts: Facts) -> bool:
    """Whether what a check could not see has a finding of its own now."""
    seen = facts.coverage.value.findings if isinstance(facts.coverage, Ok) else ()
    if gap.kind is EvidenceKind.HSM and isinstance(facts.unhealthy, Ok):
        return any(each.value > 0 for each in facts.unhealthy.value.get(gap.name, ())[-1:])
    return follows_from_network(gap, facts) or any(each.identity == gap.identity for each in seen)


def of_known_problems(facts: Facts, problems: Sequence[KnownProblem]) -> Iterator[StatusFinding]:
    """Each recent problem once, unless its subject was seen just now."""
    seen = seen_in(facts.coverage.value) if isinstance(facts.coverage, Ok) else {}
    held = isinstance(facts.hold, Ok) and facts.hold.value is not None
    named = set[object]()
    for each in sorted(problems, key=lambda each: each.at, reverse=True):
        if not each.says or facts.at - each.at > RECENT or each.subject in seen:
            continue
        found = stored_finding(each)
        if found is None:
            yield StatusFinding(
                topic=_TOPICS.get(each.subject.partition(" ")[0], StatusTopic.REACH),
                severity=StatusSeverity.CRITICAL,
                brief="unresolved",
                says=f"{each.says} (unresolved, last seen {age(facts.at - min(each.at, facts.at))} ago)",
                about=each.subject,
                at=each.at,
                fix=each.command,
            )
        elif found.identity not in named:
            named.add(found.identity)
            yield of_sync_finding(found.with_hold(held=held), each.at)


def of_journal_losses(losses: Sequence[str]) -> Iterator[StatusFinding]:
    """With a damaged journal it is unknown whether an operation is open."""
    for says in losses:
        yield StatusFinding(
            topic=StatusTopic.OPERATION,
            severity=StatusSeverity.UNKNOWN,
            grade=None,
            brief="unknown",
            says=says,
            about="journal",
            fix="hsmctl doctor",
        )
