"""Keeps the newest facts about each cluster, and derives its problems with the rules of `hsmctl status`.

A status read supplies all facts at once; between two reads, views and checks supply newer ones. `ContextSession` calls
`KnownFacts.judge` before it publishes a `FleetState`, so all screens show the same problems. The result is cached for
each cluster until an input changes.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from operator import is_
from typing import Any, NamedTuple

from hsmctl.aws.cluster import Cluster
from hsmctl.base.evidence import Failed, Ok, Outcome, value_or
from hsmctl.base.fix import Fix
from hsmctl.base.settings import Context
from hsmctl.base.settings.clusters import for_cluster
from hsmctl.change.storage import Hold, HoldsUnread
from hsmctl.cluster.parked import intended_size
from hsmctl.cluster.rules.planned_change import PlannedChange
from hsmctl.host.rules.client_check import ClientFinding
from hsmctl.screens.state.facts.fleet_state import FleetState
from hsmctl.screens.state.facts.running_change import RunningChange
from hsmctl.screens.state.facts.sync_check import SyncCheck
from hsmctl.screens.state.facts.watched_hsms import WatchedHsms
from hsmctl.screens.state.facts.watched_links import WatchedLinks
from hsmctl.screens.state.facts.watched_repairs import WatchedRepairs, with_running_plan, with_waiting_repair
from hsmctl.status.rules.causes import adjust_for_repairs
from hsmctl.status.rules.facts import Comparison, Facts
from hsmctl.status.rules.own_check import is_overtaken, with_check, with_cluster, with_reported_failures
from hsmctl.status.rules.problem import Cause, Problem, Remedy, StatusSeverity, StatusTopic
from hsmctl.status.rules.starting import allow_time_to_activate
from hsmctl.status.rules.status import ClusterStatus, cluster_status
from hsmctl.status.rules.unfinished import in_change_words

type NewerFacts = Mapping[str, Any]
"""Values for fields of `Facts`, by name."""
type HostChecks = Mapping[str, Outcome[tuple[ClientFinding, ...]]]
"""What a check has found, by client host."""
_NOT_YET_KNOWN = Remedy(suggestion=Fix(says="Checking whether the hold is still needed."))
_NOT_KNOWN = Remedy(suggestion=Fix(says="Keep the hold: what it protects could not be read."))


class _Sources(NamedTuple):
    """The inputs from which a cluster's status was derived; the key of the cache."""

    values: tuple[Cluster, Outcome[Hold | None], frozenset[str]]
    """Small inputs, compared by equality: the cluster, its hold, and the ids of running operations."""
    results: tuple[object, ...]
    """Large values that are only ever replaced as a whole, so they are compared by identity."""

    def matches(self, other: _Sources) -> bool:
        return self.values == other.values and all(map(is_, self.results, other.results, strict=False))


class KnownFacts:
    """The facts of the last status read, and what was read since.

    The facts about a cluster are built in layers, of which later ones win. `take` stores the base, which is a whole
    status read. `add` stores single facts on top of it, until a status read that began after them replaces them.
    `add_hosts` stores checks of client hosts, which no status read replaces. `judge` merges the layers, adds the UI's
    own sync check, and applies the rules.
    """

    def __init__(self) -> None:
        self.newer: dict[str, NewerFacts] = {}
        """By cluster id: what views and checks have read since the last status began."""
        self.planned: Mapping[str, PlannedChange | None] = {}
        """By cluster id: what ran while the clusters were listed. An earlier status cannot explain them."""
        self.planned_at: datetime | None = None
        """When that listing began."""
        self.waiting_repairs: frozenset[str] = frozenset()
        """The ids of the clusters whose repair waits for a key's copy, and is not in the journal yet."""
        self.repairs = WatchedRepairs()
        self.links = WatchedLinks()
        self.hsms = WatchedHsms()
        self._hosts: dict[str, HostChecks] = {}
        """By cluster id. A status does not ask the hosts, so it does not replace these."""
        self._unhealthy_at: dict[str, datetime] = {}
        """By HSM id: when a check of the client hosts has last found it unhealthy."""
        self._status_facts: dict[str, Facts] = {}
        self._status_cache: dict[str, tuple[_Sources, ClusterStatus]] = {}

    def take(self, statuses: Iterable[ClusterStatus], before: Mapping[str, NewerFacts]) -> None:
        """Store the facts of a new status read.

        Args:
            before: A copy of `self.newer` from when the read began. Those facts are dropped; later ones stay.
        """
        self._status_facts = {status.cluster.cluster_id: status.facts for status in statuses if status.facts}
        for cluster_id, facts in self.newer.items():
            earlier = before.get(cluster_id, {})
            self.newer[cluster_id] = {name: fact for name, fact in facts.items() if earlier.get(name) is not fact}

    def add(self, cluster: Cluster, facts: NewerFacts) -> None:
        """Store facts that a view or check has just read."""
        self.newer[cluster.cluster_id] = {**self.newer.get(cluster.cluster_id, {}), **facts}

    def add_hosts(self, cluster: Cluster, outcomes: HostChecks, now: datetime) -> None:
        """Store the results of a check of client hosts."""
        findings = (finding for outcome in outcomes.values() for finding in value_or(outcome, ()))
        self._unhealthy_at |= {hsm_id: now for finding in findings for hsm_id in finding.unhealthy_hsms}
        self._hosts[cluster.cluster_id] = {**self._hosts.get(cluster.cluster_id, {}), **outcomes}

    def forget_read_hosts(self, cluster: Cluster) -> None:
        """Drop the results of the hosts that answered, so that newer stored problems apply instead.

        Failures to reach a host are kept, because they are not stored anywhere else.
        """
        outcomes = self._hosts.get(cluster.cluster_id, {})
        self._hosts[cluster.cluster_id] = {
            host: outcome for host, outcome in outcomes.items() if isinstance(outcome, Failed)
        }

    def forget_hosts(self) -> None:
        """Forget the checks of client hosts; the problems that they have stored remain."""
        self._hosts.clear()

    def forget(self) -> None:
        """Forget all facts."""
        self.newer.clear()
        self._hosts.clear()
        self._status_facts = {}

    def judge(self, fleet: FleetState, context: Context, now: datetime, changes: Sequence[RunningChange]) -> FleetState:
        """Return the fleet with the status and the problems of each cluster.

        A cluster whose status has not been read gets problems from the other facts, but no entry in `statuses`. A sync
        check that waits for no more HSMs is marked `is_overtaken` if later facts contradict it.

        Args:
            changes: The operations that are running, or whose success has not been read yet.
        """
        running_ids = frozenset(run.operation_id for run in changes if run.operation_id)
        for cluster in fleet.clusters or ():
            facts = self._status_facts.get(cluster.cluster_id)
            if facts and _is_serving(cluster) and not _is_serving(facts.cluster):  # it had no backups or metrics then
                del self._status_facts[cluster.cluster_id]
        self._status_cache = {
            cluster.cluster_id: self._cluster_status(cluster, fleet, context, now, running_ids)
            for cluster in fleet.clusters or ()
        }
        statuses = {cluster_id: status for cluster_id, (_, status) in self._status_cache.items()}
        checks = dict(fleet.checks)
        self.repairs.follow_changes(changes)
        for cluster_id, status in statuses.items():
            self.repairs.watch(status, now, was_stopped=_was_stopped(status, fleet))
            if cluster_id in self._status_facts:
                self.links.watch(status, now)
            if status.facts:
                self.hsms.watch(status.facts, now)
            if status.facts and (check := checks.get(cluster_id)):
                overtaken = not check.waiting_for and _is_outdated(check, status.facts, status.problems)
                if overtaken != check.is_overtaken:
                    checks[cluster_id] = replace(check, is_overtaken=overtaken)
        return fleet._replace(
            checks=checks,
            finished_repairs=dict(self.repairs.finished),
            opened_at=fleet.opened_at or now,
            problems={
                cluster_id: self._shown_problems(status, fleet, now, _changes_of(status.cluster, changes))
                for cluster_id, status in statuses.items()
            },
            statuses={
                cluster_id: status for cluster_id, status in statuses.items() if cluster_id in self._status_facts
            },
        )

    def _shown_problems(
        self, status: ClusterStatus, fleet: FleetState, now: datetime, changes: Sequence[RunningChange]
    ) -> tuple[Problem, ...]:
        """Return the cluster's problems. A hold gets no step unless the readings have shown what it is for."""
        cluster = status.cluster
        planned = status.facts.planned if status.facts else None
        is_journal_read = status.facts is not None and isinstance(status.facts.open_operations, Ok)
        problems = []
        for problem in map(in_change_words, allow_time_to_activate(status.problems, planned, now)):
            if problem.cause is Cause.HELD and fleet.awaits_first_readings(cluster):
                problems.append(replace(problem, remedy=_NOT_YET_KNOWN))
            elif problem.cause is Cause.HELD and not is_journal_read:
                problems.append(replace(problem, remedy=_NOT_KNOWN))
            elif cluster.cluster_id in self.waiting_repairs and not changes:
                problems.append(with_waiting_repair(problem))
            else:
                problems.append(with_running_plan(problem, changes))
        return adjust_for_repairs(problems, now, is_checking=cluster.cluster_id in fleet.step_checks)

    def planned_change(self, cluster_id: str, status_facts: Facts | None) -> PlannedChange | None:
        """Return the change that ran during the listing, or else one that a later status has found."""
        planned = self.planned.get(cluster_id)
        if planned or status_facts is None:
            return planned
        if cluster_id in self.planned and self.planned_at and status_facts.at <= self.planned_at:
            return None
        return status_facts.planned

    def _cluster_status(
        self, cluster: Cluster, fleet: FleetState, context: Context, now: datetime, running_ids: frozenset[str]
    ) -> tuple[_Sources, ClusterStatus]:
        """Return a cluster's status with its inputs, from the cache if those are unchanged."""
        check = fleet.check(cluster)
        status_facts = self._status_facts.get(cluster.cluster_id)
        newer = self.newer.get(cluster.cluster_id)
        hold = _hold_outcome(cluster, fleet)
        hosts = self._hosts.get(cluster.cluster_id)
        planned = self.planned_change(cluster.cluster_id, status_facts)
        sources = _Sources(
            (cluster, hold, running_ids),
            (status_facts, newer, hosts, planned, check.coverage, check.judgement, check.error, check.at),
        )
        previous = self._status_cache.get(cluster.cluster_id)
        if previous and previous[0].matches(sources):
            return previous
        size = intended_size(for_cluster(context, cluster.cluster_id, cluster.name))
        facts = replace(with_cluster(status_facts or Facts(cluster=cluster, at=now), cluster), hold=hold, size=size)
        facts = replace(facts, client_checks=hosts or None, planned=planned)
        if newer:
            facts = replace(facts, **newer)
        if isinstance(facts.open_operations, Ok):  # one may have been resumed since they were read
            idle_ids = [name for name in facts.open_operations.value if name not in running_ids]
            facts = replace(facts, open_operations=Ok(idle_ids))
        return sources, cluster_status(with_reported_failures(_with_own_check(facts, check), self._unhealthy_at))


def _changes_of(cluster: Cluster, changes: Sequence[RunningChange]) -> list[RunningChange]:
    return [run for run in changes if run.plan.cluster_id == cluster.cluster_id]


def _was_stopped(status: ClusterStatus, fleet: FleetState) -> bool:
    """Return whether a change of the cluster is left open, or its last one from this UI has ended early."""
    own_runs = _changes_of(status.cluster, fleet.runs)
    is_left_open = any(problem.cause is Cause.INTERRUPTED for problem in status.problems)
    return is_left_open or bool(own_runs and own_runs[-1].error)


def _is_outdated(check: SyncCheck, facts: Facts, problems: Iterable[Problem]) -> bool:
    """Return whether what was seen after a check contradicts its result.

    That is so if a stored problem with keys, users or policies was opened or closed since the check, if the check
    failed and one of its HSMs has left the cluster, or if a newer status shows a difference that the check missed.
    """
    if is_overtaken(check.memory, facts.memory):
        return True
    if _hsms_of_failed_check(check) - {hsm.hsm_id for hsm in facts.cluster.hsms}:
        return True
    if check.at is None or facts.at <= check.at:
        return False
    return any(_was_missed(problem, check) for problem in problems)


def _hsms_of_failed_check(check: SyncCheck) -> set[str]:
    """Return the ids of the HSMs that a check with problems was about; empty if it found none.

    For a `coverage` result these are all HSMs that were active then. For a comparison they are the keys of `reasons`,
    which has only those with a problem. A comparison of tokens, whose `noun` is "token", has no HSM ids.
    """
    if check.coverage and check.coverage.problems:
        return set(check.coverage.evidence.active)
    if check.judgement and check.is_of_hsms:
        return set(check.judgement.reasons)
    return set()


def _was_missed(problem: Problem, check: SyncCheck) -> bool:
    """Return whether the status has just seen a difference that the check does not show.

    Only a critical sync finding counts, and only one that was read just now; a problem with `as_of` rests on earlier
    evidence.
    """
    if problem.sync_finding is None or problem.as_of or problem.severity is not StatusSeverity.CRITICAL:
        return False
    if check.coverage:
        return all(finding.identity != problem.sync_finding.identity for finding in check.coverage.problems)
    return problem.topic is StatusTopic.KEYS and not (check.judgement and check.judgement.problems)


def _is_serving(cluster: Cluster) -> bool:
    """Return whether the cluster is in service and has an active HSM."""
    return cluster.state.in_service and bool(cluster.active_hsms)


def _hold_outcome(cluster: Cluster, fleet: FleetState) -> Outcome[Hold | None]:
    """Return the cluster's hold, or the error in reading holds. In offline mode a known hold still counts."""
    hold = fleet.holds.get(cluster.cluster_id)
    works_offline = isinstance(fleet.holds_error, HoldsUnread) and fleet.holds_error.offline
    if fleet.holds_error and not (hold and works_offline):
        return Failed(fleet.holds_error)
    return Ok(hold)


def _with_own_check(facts: Facts, check: SyncCheck) -> Facts:
    """Return the facts with the results or the error of the UI's own sync check.

    A comparison has seen every key if its scope was full and every HSM could be read. One that read the HSMs through a
    client host has also stored its problems, and the rules then show the stored ones instead.
    """
    if check.error:
        facts = replace(facts, own_check=Failed(check.error))
    if check.coverage and check.at:
        facts = with_check(facts, check.coverage, check.at)
    if check.judgement:
        report = check.judgement.report
        comparison = Comparison(
            problems=check.judgement.problems,
            at=check.at,
            saw_every_key=report.scope.full and not report.unreadable,
            stores_problems=check.through_host,
            is_of_tokens=not check.is_of_hsms,
        )
        facts = replace(facts, comparison=comparison)
    return facts
