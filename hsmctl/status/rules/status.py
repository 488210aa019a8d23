"""Turns the facts about a cluster into its status: the one place where problems are made, joined and ranked.

`hsmctl status`, the metrics, `posture` and the terminal UI all call `cluster_status`. It collects the findings of the
other modules in this folder, marks as pending what only needs time, adds next steps, sorts worst first, and links
symptoms to their causes.

A fact that could not be read gives an unknown finding, never an ok one; a fact that was not requested gives none. The
rules come from the CloudHSM user guide (life cycle, backups, quotas, HSM metrics, hsm1 to hsm2 migration) and the KMS
developer guide (key stores).
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, fields, replace
from datetime import timedelta
from functools import partial

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import Denied, ExitCode, HsmctlError
from hsmctl.base.evidence import Failed, Ok, Outcome, value_or
from hsmctl.cluster.rules.host_tests import connection_test, every_hsm_test
from hsmctl.state.rules.observation import Memory, Method, Topic
from hsmctl.status.rules.causes import link_consequences
from hsmctl.status.rules.certificate_findings import judge_certificates
from hsmctl.status.rules.client_findings import (
    judge_addresses,
    judge_availability,
    judge_probes,
    judge_reach,
    judge_skipped_hosts,
)
from hsmctl.status.rules.cluster_findings import (
    judge_hsm_type,
    judge_hsms,
    judge_parking,
    judge_state,
    judge_zones,
    restore_test_finding,
    with_continuation_advice,
)
from hsmctl.status.rules.deleted_cluster import deleted_cluster_problem
from hsmctl.status.rules.drill_leftovers import is_being_tested
from hsmctl.status.rules.extra_hsm_findings import judge_extra_hsms
from hsmctl.status.rules.fact_findings import (
    interrupted_operation_problems,
    journal_damage_problems,
    judge_backup,
    judge_capacity,
    judge_drills,
    judge_health,
    judge_hold,
    judge_key_stores,
    judge_sessions,
)
from hsmctl.status.rules.facts import Comparison, Facts
from hsmctl.status.rules.host_findings import follows_from_hosts, judge_client_checks
from hsmctl.status.rules.kept_hsms import with_kept_hsms
from hsmctl.status.rules.kms_expiry_findings import judge_imported_material
from hsmctl.status.rules.outage import find_outage, outage_problem
from hsmctl.status.rules.problem import Problem, StatusSeverity, StatusTopic, rank_problems, unread_problem
from hsmctl.status.rules.problem_steps import add_steps
from hsmctl.status.rules.sources import BlindSpot, blind_spots
from hsmctl.status.rules.starting import allow_time_to_start
from hsmctl.status.rules.sync_findings import LAST_CHECK, judge_coverage, judge_last_check, judge_open_problems
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC, EvidenceKind
from hsmctl.sync.rules.evidence.cluster_verdict import HsmCounts

OLDEST_BACKUP = timedelta(hours=26)
"""Maximum age of the newest backup: CloudHSM makes one at least every 24 hours (user guide, backups)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterStatus:
    """Status of one cluster."""

    cluster: Cluster
    findings: tuple[Problem, ...]
    """Its problems, worst first, then what is in order."""
    errors: tuple[HsmctlError, ...] = ()
    """Why facts are unknown."""
    not_asked: tuple[str, ...] = ()
    """Those of keys, users and policies that this run did not read through a client host, and at most counted."""
    hsm_counts: tuple[HsmCounts, ...] = ()
    """The latest counts of each HSM, without their history."""
    blind_spots: tuple[BlindSpot, ...] = ()
    """What could not be seen, so that its earlier problems have not ended."""
    facts: Facts | None = None
    """The facts that were judged; None for a status that was not derived from facts."""

    @property
    def severity(self) -> StatusSeverity:
        """Return the worst severity."""
        if not self.findings:
            return StatusSeverity.UNKNOWN
        return self.findings[0].severity

    @property
    def problems(self) -> tuple[Problem, ...]:
        """Return the findings that are not ok."""
        return tuple(finding for finding in self.findings if finding.severity is not StatusSeverity.OK)

    def worst_finding(self, topic: StatusTopic) -> Problem | None:
        """Return the worst finding about a topic."""
        return next((finding for finding in self.findings if finding.topic is topic), None)


def cluster_status(facts: Facts, oldest_backup: timedelta = OLDEST_BACKUP) -> ClusterStatus:
    """Evaluate the facts about a cluster; `oldest_backup` is the maximum age of its newest backup."""
    findings = add_steps(
        _with_comparison(list(allow_time_to_start(_collect_findings(facts, oldest_backup), facts)), facts), facts
    )
    ranked = link_consequences(rank_problems(replace(finding, cluster=facts.cluster) for finding in findings), facts)
    ranked = with_kept_hsms(ranked, facts)
    return ClusterStatus(
        cluster=facts.cluster,
        findings=ranked,
        errors=_fact_errors(facts),
        not_asked=_topics_not_read(facts),
        hsm_counts=_hsm_counts(facts),
        blind_spots=blind_spots(facts, ranked),
        facts=facts,
    )


def _hsm_counts(facts: Facts) -> tuple[HsmCounts, ...]:
    if isinstance(facts.coverage, Ok):
        return tuple(replace(counts, gaps=()) for counts in facts.coverage.value.hsms)
    return ()


def worst_first(statuses: Sequence[ClusterStatus]) -> tuple[ClusterStatus, ...]:
    """Sort clusters, worst first."""
    return tuple(sorted(statuses, key=lambda status: (status.severity.rank, status.cluster.cluster_id)))


def exit_code(
    statuses: Sequence[ClusterStatus], failed: Sequence[HsmctlError], others: Sequence[Problem] = ()
) -> ExitCode:
    """Return the exit code of `status`.

    Args:
        failed: The errors of the regions that could not be read.
        others: The problems that belong to no cluster.
    """
    if failed and not statuses:
        all_denied = all(isinstance(error, Denied) for error in failed)
        return ExitCode.DENIED if all_denied else ExitCode.UNKNOWN
    problems = [*(problem for status in statuses for problem in status.problems), *others]
    codes = {problem.severity.exit_code for problem in problems}
    if ExitCode.NO in codes:
        return ExitCode.NO
    if failed or ExitCode.PARTIAL in codes:
        return ExitCode.PARTIAL
    return ExitCode.OK


def _collect_findings(facts: Facts, oldest_backup: timedelta) -> Iterator[Problem]:
    """Yield all findings. Within one severity, their order here is the order in which they are shown.

    A client's fault is reported once, by its most basic cause.

    A parked cluster has no HSMs on purpose, so `judge_parking` replaces the findings about its state, its HSMs and the
    age of its backups.
    """
    cluster = facts.cluster
    yield from _judge_source(facts.region_clusters, StatusTopic.STATE, "restored clusters", lambda _: ())
    if facts.deleted_watch:
        yield deleted_cluster_problem(facts, facts.deleted_watch)
        yield from _judge_source(facts.backups, StatusTopic.BACKUP, "backups", lambda _: ())
        yield from interrupted_operation_problems(facts)
        return
    if is_being_tested(cluster, facts.at):
        yield restore_test_finding(cluster)
        return
    stored_problems = list(judge_open_problems(facts))
    path_findings = _judge_source(facts.reach, StatusTopic.REACH, "reach", partial(judge_reach, cluster.cluster_id))
    blocked_hosts = {path.client for path in path_findings if path.severity is StatusSeverity.CRITICAL}
    client_problems = [
        *judge_probes(facts),
        *judge_addresses(facts),
        *judge_client_checks(facts, blocked_hosts),
    ]
    # A client that misses HSMs is a symptom if one of these says why.
    clients_with_problems = blocked_hosts | {
        problem.client for problem in client_problems if problem.severity is not StatusSeverity.OK
    }
    explained_ids = {test(host).problem_id for host in blocked_hosts for test in (connection_test, every_hsm_test)}
    critical_hosts = {problem.client for problem in client_problems if problem.severity is StatusSeverity.CRITICAL}
    explained_in_this_run = set(clients_with_problems)
    if outage := find_outage(facts, blocked_hosts | critical_hosts):
        client_problems.insert(0, outage_problem(outage, facts))
        clients_with_problems |= outage.failed_sources
        explained_ids |= outage.problem_ids
        if not outage.stored:  # an earlier outage does not say why this run could use no host
            explained_in_this_run |= outage.failed_sources
    stored_problems = [problem for problem in stored_problems if problem.discriminator not in explained_ids]

    parking = facts.parking
    if parking:
        yield from judge_parking(cluster, parking, has_client_hosts=facts.has_client_hosts)
    else:
        yield with_continuation_advice(judge_state(cluster), facts)
        yield from judge_hsms(cluster, facts.size)
    yield from judge_zones(cluster, facts.size)
    yield from judge_extra_hsms(facts)
    yield from _judge_source(facts.has_void_csr, StatusTopic.STATE, "CSR", lambda _: ())
    yield from _judge_source(facts.unhealthy, StatusTopic.HSM, "health", partial(judge_health, facts))
    for finding in _judge_source(
        facts.coverage, StatusTopic.KEYS, "keys", partial(judge_coverage, facts, stored_problems)
    ):
        if finding.client not in explained_in_this_run and not follows_from_hosts(
            finding, facts, explained_in_this_run
        ):
            yield finding
    yield from _judge_source(
        facts.memory, StatusTopic.KEYS, "last check", lambda _: judge_last_check(facts, clients_with_problems)
    )
    yield from _judge_source(facts.stores, StatusTopic.KMS, "KMS stores", partial(judge_key_stores, cluster))
    yield from judge_imported_material(facts)
    if not parking or isinstance(facts.backups, Failed):
        yield from _judge_source(
            facts.backups, StatusTopic.BACKUP, "backups", partial(judge_backup, facts, oldest_backup)
        )
    yield from _judge_source(facts.drills, StatusTopic.BACKUP, "drills", partial(judge_drills, facts))
    yield from _judge_source(facts.expiries, StatusTopic.CERTIFICATE, "certificates", lambda _: ())
    yield from judge_certificates(facts)
    yield from path_findings
    # Before the clients: an interrupted removal has taken an address off them, which configuring would put back.
    yield from interrupted_operation_problems(facts)
    yield from client_problems
    explained_clients = clients_with_problems | {problem.client for problem in stored_problems}
    yield from (problem for problem in judge_skipped_hosts(facts) if problem.client not in explained_clients)
    yield from judge_availability(facts)
    yield from _judge_source(facts.sessions, StatusTopic.CAPACITY, "sessions", partial(judge_sessions, facts))
    yield from judge_capacity(facts)
    yield from judge_hsm_type(cluster, facts.at)
    yield from judge_hold(facts.hold)
    # Of the whole journal, only that it could not be read is a finding.
    yield from _judge_source(facts.operations, StatusTopic.OPERATION, "operations", lambda _: ())
    yield from _judge_source(facts.open_operations, StatusTopic.OPERATION, "operations", lambda _: ())
    yield from _judge_source(facts.journal_losses, StatusTopic.OPERATION, "operations", journal_damage_problems)
    yield from stored_problems
    # `own_check` is set if the last sync check of this process failed as a whole.
    if facts.own_check:
        yield replace(unread_problem(StatusTopic.KEYS, "keys not checked", facts.own_check.error), brief="not checked")


def _judge_source[T](
    outcome: Outcome[T] | None, topic: StatusTopic, about: str, judge: Callable[[T], Iterable[Problem]]
) -> list[Problem]:
    """Judge what one source has answered; a source that could not be read gives an unknown finding."""
    if isinstance(outcome, Ok):
        return list(judge(outcome.value))
    if isinstance(outcome, Failed):
        return [unread_problem(topic, about, outcome.error)]
    return []


def _with_comparison(findings: list[Problem], facts: Facts) -> list[Problem]:
    """Merge in the problems from the terminal UI's own comparison of the HSMs, if the facts have one.

    The comparison is a sync check that has read each HSM separately. Its problems replace the findings that say the
    same in less detail, such as a stored verdict.

    It is ignored if the stored observations make it redundant. For that, at least one observation must be as exact as
    the comparison, by having read each HSM separately too (`Method.READING`). In addition, either the comparison has
    stored its own problems, which would otherwise appear twice, or the keys were listed again after it, which makes it
    outdated.
    """
    comparison = facts.comparison
    if comparison is None:
        return findings
    has_read_hsms = any(observation.scope.method is Method.READING for observation in facts.observations)
    if comparison.stores_problems and has_read_hsms:
        return findings  # its problems were stored, and are listed like those of any other check
    key_check = value_or(facts.memory, Memory()).last_key_check()
    was_listed_later = key_check and comparison.at and key_check.at > comparison.at
    if has_read_hsms and was_listed_later and not comparison.is_of_tokens:
        return findings  # a later check has closed or repeated its problems
    return [*comparison.problems, *(finding for finding in findings if not _is_superseded(finding, comparison))]


def _is_superseded(finding: Problem, comparison: Comparison) -> bool:
    """Return whether the comparison says the same as a finding, in more detail.

    Key counts that differ stay if the comparison found nothing, because one of the two must be wrong.
    """
    if comparison.at is None:
        return False
    compared_hsms = {hsm_id for problem in comparison.problems for hsm_id in problem.hsms}
    is_read_by_name = (
        finding.sync_finding and finding.sync_finding.kind is EvidenceKind.KEY and not finding.sync_finding.references
    )
    if finding.about == LAST_CHECK or (is_read_by_name and compared_hsms.intersection(finding.hsms)):
        return finding.as_of is not None and finding.as_of <= comparison.at
    is_count_problem = finding.about == KEY_METRIC and finding.severity is not StatusSeverity.OK
    return is_count_problem and comparison.saw_every_key and bool(comparison.problems)


def _topics_not_read(facts: Facts) -> tuple[str, ...]:
    """Return the value of `ClusterStatus.not_asked`.

    It always has the keys. Users and policies count as read if a client host has listed the users.
    """
    if isinstance(facts.coverage, Ok) and facts.coverage.value.evidence.users is not None:
        return (Topic.KEYS,)
    return Topic.KEYS, Topic.USERS, Topic.POLICIES


def _fact_errors(facts: Facts) -> tuple[HsmctlError, ...]:
    outcomes = (getattr(facts, fact.name) for fact in fields(facts))
    return tuple(outcome.error for outcome in outcomes if isinstance(outcome, Failed))
