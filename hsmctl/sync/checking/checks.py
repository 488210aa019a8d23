"""The entry point of a sync check, which finds out whether all HSMs hold the same keys.

Commands and screens build a `SyncRequest`, call `SyncChecks.check` and show what it returns. There are two methods:

1. PKCS#11 shows a real cluster as one token, so the cluster is normally judged by indirect *evidence*, which gives an
`EvidenceResult`. Evidence has three *levels*: `control` (CloudWatch's counts), `host` (users and policies from
cloudhsm-cli on a client host) and `login` (also the keys of crypto users).

2. A *comparison* reads *replicas*, that is tokens or single HSMs, one by one and compares their keys. It gives a
`ComparisonResult`.

Each check is stored twice: as an `Observation` of what it could see and what was wrong, which `status` and the safety
checks before an HSM's removal use, and as a line of `sync history`.
"""

import logging
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from itertools import takewhile
from typing import Protocol

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.cluster_section import own_section
from hsmctl.base.alarm import alarm, time_limit_error
from hsmctl.base.asking import Asking, asking
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, ExitCode, HsmctlError, Unreachable, UsageError
from hsmctl.base.fanout import run_within
from hsmctl.base.settings.clients import client_hint
from hsmctl.base.settings.hints import ADD_CLIENT, ADD_CRYPTO_USER, set_token_cluster
from hsmctl.base.time_limit import current_limit, end_of_limit, seconds_left
from hsmctl.cluster.parked import ParkedClusters
from hsmctl.cluster.rules.parking import Parking
from hsmctl.connection import Connection, Service
from hsmctl.password.places import PasswordPlaces
from hsmctl.state.io.key_names import store_key_names
from hsmctl.state.recall import recall_if_readable
from hsmctl.state.remember import remember
from hsmctl.state.rules.lost_keys import ExpectedBy
from hsmctl.state.rules.notes import READING_FAILED
from hsmctl.state.rules.observation import Memory, Observation, Scope
from hsmctl.state.rules.open_problems import unclosed_problems
from hsmctl.state.rules.past_check import PastCheck
from hsmctl.sync.checking.check_sources import (
    Sources,
    choose_sources,
    default_levels,
    levels_beside_tokens,
    required_users,
)
from hsmctl.sync.evidence.evidence_check import EvidenceChecks
from hsmctl.sync.listing.key_listing import KeyListings
from hsmctl.sync.listing.owner_passwords import typing_step
from hsmctl.sync.replicas.each_hsm_check import ReplicaCliChecks
from hsmctl.sync.replicas.replica_check import ReplicaChecks
from hsmctl.sync.rules.checking.baseline import Baseline, BaselineChanges
from hsmctl.sync.rules.checking.baseline_journal import EXPLAINING_RECORDS, explain_losses
from hsmctl.sync.rules.checking.baseline_losses import observe_baseline
from hsmctl.sync.rules.checking.history import history_scope, past_comparison, past_evidence, with_exit_code
from hsmctl.sync.rules.checking.min_copies import tokens_to_count
from hsmctl.sync.rules.checking.request import LAB_NODE, Requirements, SyncRequest
from hsmctl.sync.rules.checking.required_keys import (
    RequiredUsers,
    comparison_exit,
    find_gap,
    offer_counting,
    with_gap_step,
)
from hsmctl.sync.rules.checking.result import (
    ComparisonResult,
    EvidenceResult,
    SyncResult,
    comparison_result,
    evidence_result,
    has_sync_problem,
    with_clusters,
    with_listed_keys,
    with_other_tokens,
    with_requirements,
)
from hsmctl.sync.rules.evidence.cluster_evidence import NextStep, StepAction
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport, judge_parked
from hsmctl.sync.rules.evidence.gone_keys import unfollowed_keys
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.replicas.comparison import Report, only_cluster
from hsmctl.token.replicas import cluster_tokens
from hsmctl.token.rules.key import Identity
from hsmctl.token.rules.replica import Reading, Replica

_logger = logging.getLogger(__name__)
_PART_FOR_HSMS = 2 / 3
"""The share of the time limit for `--via each-hsm`; the rest is kept for the evidence."""

type Progress = tuple[Replica, ...] | Reading | Report
"""What a comparison reports while it runs: its replicas, the first reading of each, and then its report."""


class Target(Protocol):
    """The cluster or tokens to check. They are looked up lazily, so that the lookup counts towards the time limit."""

    @property
    def cluster_id(self) -> str | None:
        """The id of the cluster that was named; None if none was."""

    def cluster(self) -> Cluster:
        """Return the cluster whose evidence is to be read."""

    def clusters(self) -> Sequence[Cluster]:
        """Return the clusters behind the tokens that are compared."""

    def replicas(self, names: Sequence[str], *, all_tokens: bool) -> tuple[Replica, ...]:
        """Return the HSMs or tokens with these names; else all tokens of the context, or those of the cluster."""


@dataclass(frozen=True, slots=True)
class KnownTarget:
    """A target whose cluster AWS has described already; without a cluster, the tokens of the context."""

    connection: Connection
    known_cluster: Cluster | None

    @property
    def cluster_id(self) -> str | None:
        """Return the cluster's id, or None if the target is the context's tokens."""
        return self.known_cluster.cluster_id if self.known_cluster else None

    def cluster(self) -> Cluster:
        """Return the known cluster, else the only one."""
        return self.known_cluster or self.connection.account.cluster_or_only(None)

    def clusters(self) -> Sequence[Cluster]:
        """Return the one cluster of this target."""
        return (self.cluster(),)

    def replicas(self, names: Sequence[str], *, all_tokens: bool) -> tuple[Replica, ...]:
        """Return the replicas with these names, or all without names. Refuse a cluster without an HSM."""
        if all_tokens or self.known_cluster is None:
            replicas = self.connection.replicas.tokens()
        else:
            replicas = self.connection.replicas.for_keys(self.known_cluster)
        if not replicas:
            fix = Command("hsm list", cluster=SAME_CLUSTER)
            raise Conflict("the keys cannot be read", "the cluster has no ACTIVE HSM", fix)
        return tuple(replica for replica in replicas if not names or replica.name in names)


class SyncChecks(Service):
    """Checks whether the HSMs of a cluster, or several tokens, hold the same keys."""

    @asking(Asking.CHECK)
    def check(
        self, target: Target, request: SyncRequest, on_progress: Callable[[Progress], object] = lambda _: None
    ) -> SyncResult:
        """Read all that `choose_sources` names, apply the request's requirements, and store the final result.

        The result is a comparison if anything was compared. It then includes the evidence, and the worse one decides.

        Raises UsageError if the options do not fit each other or the context, and HsmctlError if no source answered.

        Args:
            on_progress: Called as a comparison proceeds; a check by evidence does not call it.
        """
        sources = choose_sources(self.context, request, target.cluster_id)
        began = self.clock.now()
        result: SyncResult
        if sources.each_hsm:
            result = self._check_each_hsm(target, request, sources)
        elif sources.compares:
            result = self._complete(self._compare(target, request, on_progress), target, request, sources)
        else:
            result = self._check_evidence(target, request, sources.levels)
        if sources.other_tokens:
            result = with_other_tokens(result, self.compare(target, SyncRequest(seconds=request.seconds)))
        if isinstance(result, EvidenceResult):
            self._record_evidence(result, result.exit_code)
        else:
            self._remember_losses(result, request.requirements.baseline_path, began)
            self._record_comparison(result)
        return result

    def compare(
        self, target: Target, request: SyncRequest, on_progress: Callable[[Progress], object] = lambda _: None
    ) -> ComparisonResult:
        """Only compare HSMs or tokens over PKCS#11, and store the outcome."""
        result = self._compare(target, request, on_progress)
        self._record_comparison(result)
        return result

    def compare_with_baseline(self, result: ComparisonResult, baseline: Baseline) -> BaselineChanges | None:
        """Return how the keys of a finished check differ from another baseline. Nothing is stored."""
        return self._explain_losses(with_requirements(result, Requirements(baseline=baseline))).baseline

    def accept_losses(self, result: ComparisonResult, baseline_path: str) -> None:
        """Close the losses that 0.8.0 or an earlier release has found against a file that is now saved anew."""
        now = self.clock.now()
        observation = Observation(at=now, scope=Scope(subjects=frozenset({ExpectedBy.BASELINE.subject(baseline_path)})))
        for cluster_id in result.cluster_ids:
            self._remember(cluster_id, recall_if_readable(self.connection.history, cluster_id, now), observation)

    def _complete(
        self, result: ComparisonResult, target: Target, request: SyncRequest, sources: Sources
    ) -> ComparisonResult:
        """Add the evidence of the clusters to a comparison, and apply the requirements."""
        requirements = request.requirements
        if requirements.listed_keys:  # beside other tokens, a cluster's keys are listed by its evidence alone
            is_left_to_evidence = sources.all_tokens and sources.levels and not request.reads_tokens
            replicas = () if is_left_to_evidence else result.replicas
            result = with_listed_keys(result, self._required_by_cluster(replicas), awaits_copies=True)
        elif requirements.every_owner and request.via == LAB_NODE:  # any other check leaves that to the evidence
            result = with_listed_keys(result, self._required_by_cluster(result.replicas), awaits_copies=False)
        tokens = tokens_to_count(result.replicas, requirements.copies)

        def find_clusters() -> Sequence[Cluster]:
            """Return the clusters of the plain check, and those whose HSMs --min-copies has to count."""
            clusters: list[Cluster] = []
            if sources.levels:
                clusters += target.clusters() if sources.all_tokens else [result.each_hsm_of or target.cluster()]
            other_ids = {token.cluster_id for token in tokens} - {cluster.cluster_id for cluster in clusters}
            return [*clusters, *map(self.account.find_in_any_region, sorted(other_ids))]

        levels = frozenset(EvidenceLevel) if tokens else sources.levels
        refusing_tokens = (reading.replica for reading in result.report.readings if reading.was_refused)
        if not sources.all_tokens and any(not token.cluster_id for token in refusing_tokens):
            levels -= {EvidenceLevel.LOGIN}  # the refusal is stored for the token, so the same PIN would be sent again
        if levels:
            result = self._add_cluster_evidence(result, find_clusters, request, levels)
        unlisted_ids = {
            evidence.cluster.cluster_id for evidence in result.clusters if evidence.report.evidence.keys is None
        }
        if result.exit_code is ExitCode.OK and any(token.cluster_id in unlisted_ids for token in tokens):
            raise UsageError("--min-copies cannot count HSMs", "no client host has listed the keys", ADD_CRYPTO_USER)
        return self._explain_losses(with_requirements(result, requirements))

    def _explain_losses(self, result: ComparisonResult) -> ComparisonResult:
        """Add what the journal knows about the keys that the baseline misses."""
        if result.baseline is None or not result.baseline.losses:
            return result
        try:
            records = list(self.journal.summary().records_of(*EXPLAINING_RECORDS))
        except HsmctlError as error:
            _logger.warning("keys that hsmctl has deleted count as lost, because the journal was not read: %s", error)
            return result
        return replace(result, baseline=explain_losses(result.baseline, records, result.replicas, result.cluster_ids))

    def _compare(
        self, target: Target, request: SyncRequest, on_progress: Callable[[Progress], object]
    ) -> ComparisonResult:
        """Compare over PKCS#11, and store the observation. Time at a password prompt does not count."""
        deadline = self._end_time(request)
        sources = choose_sources(self.context, request, target.cluster_id)
        replicas = run_within(
            lambda: target.replicas(request.names, all_tokens=sources.all_tokens),
            "AWS",
            clock=self.clock,
            deadline=deadline,
        )
        self._check_can_count(tokens_to_count(replicas, request.requirements.copies))
        nonce = self.nonce(request)
        on_progress(replicas)
        memory = Memory()
        if cluster_id := only_cluster(replicas):
            memory = recall_if_readable(self.connection.history, cluster_id, self.clock.now())
        report = self.use(ReplicaChecks).check(
            replicas,
            memory,
            seconds=max(0.0, deadline - self.clock.monotonic()),
            nonce=nonce,
            on_reading=on_progress,
            every_hsm=not request.names,
        )
        result = comparison_result(report)
        self._remember_comparison(result, memory)
        on_progress(report)
        return result

    def nonce(self, request: SyncRequest) -> bytes | None:
        """Return the random number that each key signs or encrypts in a `--deep` check; None without `--deep`.

        Raises Denied if the context allows no key to be used, and UsageError if --yes is missing outside the lab.
        """
        if not request.deep:
            return None
        nonce = self.use(ReplicaChecks).nonce()
        # `confirmed` is --yes. `sample_keys` is true in the lab, whose keys may be used freely.
        if not (request.confirmed or self.context.conveniences.sample_keys):
            patterns = ", ".join(self.context.deep_allow)
            raise UsageError(
                f"{request.command} --deep",
                f"it uses each key named {patterns} once on every HSM or token; HSMs log each use and may count it",
                Command(request.command, cluster=None, options={"--deep": True, "--yes": True}, repeats=True),
            )
        return nonce

    def check_cluster(
        self,
        cluster: Cluster,
        levels: frozenset[EvidenceLevel],
        host: str | None = None,
        deadline: float | None = None,
        *,
        absent_users: Collection[str] = (),
    ) -> CoverageReport:
        """Check a cluster by these levels of evidence, and store the outcome.

        The report includes keys and users that an earlier check reported and that no HSM lists any more.

        A cluster that is parked, so has no HSM on purpose, is reported as such and not read.

        Args:
            host: The client host to use; None for the first that serves the cluster.
            deadline: The monotonic time by which the evidence must be read.
            absent_users: Crypto users whom the context may name but the cluster is known to lack. Their errors are
                ignored.
        """
        report = self._observe_cluster(cluster, levels, host, deadline, absent_users=absent_users)
        required = required_users(self.connection.context_of(cluster))
        self._record_evidence(evidence_result(cluster, levels, report, Requirements(), required), report.exit_code)
        return report

    def check_unattended(self, cluster: Cluster, requirements: Requirements, deadline: float) -> EvidenceResult:
        """Check a cluster by all its evidence, without a prompt, and store the result."""
        levels = frozenset(EvidenceLevel)
        report = self._observe_cluster(cluster, levels, None, deadline)
        result = evidence_result(
            cluster, levels, report, requirements, required_users(self.connection.context_of(cluster))
        )
        self._record_evidence(result, result.exit_code)
        return result

    def _observe_cluster(
        self,
        cluster: Cluster,
        levels: frozenset[EvidenceLevel],
        host: str | None,
        deadline: float | None,
        *,
        absent_users: Collection[str] = (),
    ) -> CoverageReport:
        """Do all of `check_cluster` but its entry in `sync history`."""
        checks = self.use(EvidenceChecks)
        began = self.clock.now()
        if parking := self._parking(cluster, deadline):
            return judge_parked(cluster.cluster_id, parking, began)
        memory = checks.recall(cluster)
        report = checks.read(cluster, levels, memory, host, deadline, absent_users=absent_users)
        report = checks.allow_for_running_change(cluster, report, began)
        report = checks.with_observation(cluster, report, memory, began, deadline, is_sync_check=True)
        observations = [*filter(None, [report.observation]), *report.notes]
        if (error := remember(self.connection.history, cluster.cluster_id, memory, observations)) and report.gone_keys:
            report = report.with_unseen(unfollowed_keys(report.gone_keys, error))
        report = checks.with_steps(cluster, report, memory, deadline)
        if report.evidence.keys is not None:
            store_key_names(self.connection.settings, cluster.cluster_id, (key.label for key in report.evidence.keys))
        return report

    def read_each_hsm(self, cluster: Cluster, *, seconds: float) -> ComparisonResult:
        """Read each HSM of a real cluster separately through a client host, and compare their keys.

        Raises HsmctlError if an HSM was not read, or the listings cannot be trusted. That says nothing about any key.
        The failure is stored, so that the next steps do not suggest the same reading again.
        """
        result = self._read_each_hsm(cluster, None, seconds=seconds)
        self._record_comparison(result)
        return result

    def _read_each_hsm(self, cluster: Cluster, host: str | None, *, seconds: float) -> ComparisonResult:
        self.use(KeyListings).ask_passwords(cluster.cluster_id)
        deadline = self.clock.monotonic() + seconds
        memory = self.use(EvidenceChecks).recall(cluster)
        try:
            report = self.use(ReplicaCliChecks).check(cluster, host, memory, deadline)
        except HsmctlError as error:
            failure = READING_FAILED.observation(str(error), self.clock.now(), is_private=True)
            self._remember(cluster.cluster_id, memory, failure)
            raise
        vanished = self.use(EvidenceChecks).find_vanished(cluster, memory.followed_by(report.observation), deadline)
        result = replace(comparison_result(report, vanished), each_hsm_of=cluster)
        self._remember_comparison(result, memory)
        return result

    def _parking(self, cluster: Cluster, deadline: float | None) -> Parking | None:
        """Return how the cluster was parked, if all its HSMs were deleted on purpose; else None."""
        if cluster.active_hsms:
            return None
        return run_within(lambda: self.use(ParkedClusters).parking(cluster), "AWS", clock=self.clock, deadline=deadline)

    def _check_evidence(self, target: Target, request: SyncRequest, levels: frozenset[EvidenceLevel]) -> EvidenceResult:
        """Check a cluster by its evidence. Without --timeout it runs on this thread, where a password can be typed."""
        deadline = self._evidence_deadline(request)
        if deadline is None:
            with alarm(seconds_left(), time_limit_error):
                return self._cluster_result(target.cluster(), levels, request.client, request.requirements, None)
        cluster = run_within(target.cluster, "the cluster", clock=self.clock, deadline=deadline)
        return self._cluster_result(cluster, levels, request.client, request.requirements, deadline)

    def _check_each_hsm(self, target: Target, request: SyncRequest, sources: Sources) -> SyncResult:
        """Compare the HSMs one by one, and add the evidence. If they cannot be read, the evidence stands alone."""
        deadline = self._end_time(request)
        cluster = run_within(target.cluster, "the cluster", clock=self.clock, deadline=deadline)
        if self._parking(cluster, deadline):
            return self._check_evidence(target, request, sources.levels)
        try:
            seconds = (deadline - self.clock.monotonic()) * _PART_FOR_HSMS
            result = self._read_each_hsm(cluster, request.client, seconds=seconds)
        except HsmctlError as error:
            return replace(self._check_evidence(target, request, sources.levels), not_read=error)
        if request.seconds:
            request = replace(request, seconds=deadline - self.clock.monotonic())
        return self._complete(result, target, request, sources)

    def _required_by_cluster(self, replicas: Sequence[Replica]) -> dict[str, RequiredUsers]:
        """Return whose keys must be listed in each cluster to which these replicas belong."""
        cluster_ids = dict.fromkeys(replica.cluster_id for replica in replicas if replica.cluster_id)
        return {cluster_id: self._required_users(cluster_id) for cluster_id in cluster_ids}

    def _required_users(self, cluster_id: str) -> RequiredUsers:
        """Return which crypto users must list their keys, and where the settings say so for this cluster."""
        required = required_users(self.connection.context_of(cluster_id))
        return replace(required, section=self.use(PasswordPlaces).section(cluster_id))

    def _check_can_count(self, tokens: Sequence[Replica]) -> None:
        """Refuse --min-copies for a token whose HSMs no client host can report on."""
        for token in tokens:
            why = f"{token.name} shows all HSMs of a cluster as one token"
            if not token.cluster_id:
                raise UsageError("--min-copies cannot count HSMs", why, set_token_cluster(token.name))
            if not self.connection.host_names(token.cluster_id):
                raise UsageError("--min-copies cannot count HSMs", f"{why}, and no client host serves it", ADD_CLIENT)

    def _add_cluster_evidence(
        self,
        result: ComparisonResult,
        find_clusters: Callable[[], Sequence[Cluster]],
        request: SyncRequest,
        levels: frozenset[EvidenceLevel],
    ) -> ComparisonResult:
        """Add the evidence of the clusters behind the tokens, as far as it can be read."""
        deadline = self._evidence_deadline(request)
        clusters = []
        try:
            for cluster in run_within(find_clusters, "AWS", clock=self.clock, deadline=deadline):
                own_levels = levels_beside_tokens(self.connection.context_of(cluster), request, levels)
                requirements = request.requirements
                if request.reads_tokens and EvidenceLevel.HOST not in own_levels:  # the token has listed the keys
                    requirements = replace(requirements, every_owner=False)
                clusters.append(self._cluster_result(cluster, own_levels, request.client, requirements, deadline))
        except HsmctlError as error:
            return with_clusters(result, clusters, error)
        return with_clusters(result, clusters, None)

    def _cluster_result(
        self,
        cluster: Cluster,
        levels: frozenset[EvidenceLevel],
        host: str | None,
        requirements: Requirements,
        deadline: float | None,
    ) -> EvidenceResult:
        """Check one cluster by its evidence, and apply the requirements and the setting `count_only`.

        With that setting only the counts are read, unless `host` names a client host. A cluster without the setting
        and without a host is offered it as a next step.
        """
        context = self.connection.context_of(cluster)
        required = self._required_users(cluster.cluster_id)
        if host:
            required = replace(required, is_only_counted=False)
        if required.is_only_counted:
            levels = default_levels(context)
        report = self._observe_cluster(cluster, levels, host, deadline)
        result = evidence_result(cluster, levels, report, requirements, required)
        has_host = host or EvidenceLevel.HOST in default_levels(context)
        if gap := find_gap(result.report):
            step = None
            if not has_host:
                step = NextStep(StepAction.REPAIR, "", "To list them, " + client_hint(context, "host"), due=True)
            elif EvidenceLevel.LOGIN in levels and not gap.steps:  # the settings name a user whom the cluster lacks
                step = NextStep(StepAction.REPAIR, "", ADD_CRYPTO_USER, due=True)
            elif not requirements.listed_keys:  # that option is for scheduled checks
                step = typing_step(self.connection, report.evidence, required)
            result = replace(result, report=with_gap_step(result.report, step)) if step else result
        if result.report.problems and not (has_host or context.count_only):
            section = own_section(self.context, cluster, self.account.describe_clusters)
            result = replace(result, report=offer_counting(result.report, section))
        return result

    def _end_time(self, request: SyncRequest) -> float:
        """Return the monotonic time at which a check that begins now must end."""
        if request.seconds is None:
            return end_of_limit(self.clock)
        return self.clock.monotonic() + request.seconds

    def _evidence_deadline(self, request: SyncRequest) -> float | None:
        """Return the monotonic time by which the evidence must be read.

        Return None for a foreground check without --timeout. It runs on the calling thread, where a password can be
        typed, and an alarm signal ends it instead.
        """
        if request.seconds is None and current_limit().typed is None and not request.in_background:
            return None
        return self._end_time(request)

    def _remember_comparison(self, result: ComparisonResult, memory: Memory) -> None:
        """Store the observation of a comparison, so that the evidence which follows knows what it has read."""
        if observation := result.report.observation:
            observation = replace(observation, verdict=result.verdict, says=result.says)
            self._remember(only_cluster(result.replicas), memory, observation)

    def _remember_losses(self, result: ComparisonResult, baseline_path: str, began: datetime) -> None:
        """Store the losses against a baseline. A loss that another check has found since `began` stays open."""
        if result.baseline is None:
            return
        now = self.clock.now()
        read_ids = {replica.cluster_id for replica in result.replicas}
        for cluster_id in result.cluster_ids:
            if len(result.replicas) > 1 and cluster_id not in read_ids and not cluster_tokens(self.context, cluster_id):
                continue  # none of the tokens is this cluster
            stored = recall_if_readable(self.connection.history, cluster_id, now).observations
            memory = Memory(observations=tuple(takewhile(lambda earlier: earlier.at <= began, stored)))
            self._remember(cluster_id, memory, observe_baseline(result, baseline_path, memory, now))

    def _record_comparison(self, result: ComparisonResult) -> None:
        """Add the final result to `sync history`, and that of each cluster whose history would not show it."""
        report = result.report
        is_read = len(report.unreadable) < len(report.readings)
        for evidence in result.clusters:
            if evidence.cluster.cluster_id != history_scope(report):
                code = result.exit_code if len(result.replicas) == 1 else evidence.exit_code
                self._record_evidence(evidence, code)
            elif not is_read:
                self._record_evidence(evidence, result.exit_code)
        if is_read:
            check = past_comparison(report, report.observation.at if report.observation else self.clock.now())
            check = with_exit_code(replace(check, verdict=result.verdict, says=result.says), result.exit_code)
            check = replace(check, leaves_problem=self._leaves_problem(result))
            self._add_to_history(check, frozenset(row.identity for row in report.rows))

    def _leaves_problem(self, result: ComparisonResult) -> bool:
        """Return whether a problem is open after a comparison, whatever its options require."""
        if comparison_exit(result.report) is not ExitCode.OK:
            return True
        if cluster_id := only_cluster(result.replicas):
            memory = recall_if_readable(self.connection.history, cluster_id, self.clock.now())
            unresolved = (problem.finding for problem in unclosed_problems(memory.observations))
            if has_sync_problem(unresolved, required_users(self.connection.context_of(cluster_id))):
                return True
        elif result.baseline and result.baseline.losses:
            return True
        return any(evidence.leaves_problem for evidence in result.clusters)

    def _record_evidence(self, result: EvidenceResult, code: ExitCode) -> None:
        """Add a check of the evidence to `sync history`, unless the cluster is parked and was not read."""
        if observation := result.report.observation:
            check = with_exit_code(past_evidence(result.report, observation.at), code)
            self._add_to_history(replace(check, leaves_problem=result.leaves_problem), frozenset())

    def _remember(self, cluster_id: str, memory: Memory, observation: Observation | None) -> None:
        """Store an observation for `status`, metrics and the guards."""
        if observation:
            remember(self.connection.history, cluster_id, memory, [observation])

    def _add_to_history(self, check: PastCheck, keys: frozenset[Identity]) -> None:
        """Add a check to `sync history`."""
        try:
            self.connection.history.record(check, keys)
        except (Unreachable, Conflict) as error:
            _logger.warning("the check was not recorded in the history: %s", error)
