"""Converts the results of connection tests ("probes") to and from a cluster's stored history.

`net probe` stores the result for each client and HSM address as an `Observation`. A failed probe stays an open problem
until a later probe or a connection passes, or it is dismissed. If its HSM leaves, the host must reach every working
HSM instead. `status`, the screens and the check before deleting HSMs read the results with `past_probes`.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from functools import partial

from hsmctl.aws.cluster import Cluster, Hsm, HsmState
from hsmctl.base.errors import Denied, TimedOut, UsageError
from hsmctl.base.evidence import Failed, Outcome
from hsmctl.host.rules.probe import LOCAL, PORTS, ProbeAnswer, ProbePair, ProbeResult
from hsmctl.host.rules.skipped_hosts import ConnectionLost, HostDown
from hsmctl.net.rules.finding import NetVerdict
from hsmctl.net.rules.probe_verdict import judge_probe
from hsmctl.state.rules.note_values import StoredProbe
from hsmctl.state.rules.notes import PROBE
from hsmctl.state.rules.observation import Observation, Scope, Sighting, StoredFinding, Subject, Topic, Whose
from hsmctl.state.rules.open_problems import unclosed_problems
from hsmctl.state.rules.roster import LONGEST_REPLACEMENT, Roster

_LASTING_ERRORS = (Denied, UsageError)
"""The errors of this machine's key or settings. They keep it from every probe until somebody acts."""
_PASSING_ERRORS = (ConnectionLost, TimedOut, HostDown)
"""The errors that say nothing beyond their own run. A host that is down may be stopped on purpose."""
TLS_FAILURES = (ProbeAnswer.OPEN_TLS_UNTRUSTED, ProbeAnswer.OPEN_TLS_TIMED_OUT, ProbeAnswer.OPEN_NO_TLS)
BY_CONNECTION = "cloudhsm-cli connected"
"""The stored `why` of a path that was not probed, but used by a successful connection."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PastProbe:
    """The result of one probe from one client to one address of an HSM."""

    client: str
    hsm_id: str
    address: str
    at: datetime
    verdict: NetVerdict
    answer: str
    """A value of `ProbeAnswer`; empty if the HSM could not be tested."""
    why: str
    is_unreadable: bool = False
    """Whether it has failed, and the rest of its stored result cannot be read."""

    @property
    def subject(self) -> Subject:
        """The key under which the result is stored; a later probe with the same key replaces it."""
        return Subject(Topic.PROBE, f"{self.client} {self.address}")

    def to_observation(self, whose: Whose = Whose.HOST) -> Observation:
        """Return the observation to store.

        Its scope is this one path, so it closes only earlier problems of that path. Unless the HSM was reachable, it
        has a finding, which opens a problem. A probe from this machine is marked private, because it says nothing about
        a colleague's machine, and so is one that this machine could not make.
        """
        stored = StoredProbe(
            client=self.client,
            hsm=self.hsm_id,
            address=self.address,
            verdict=self.verdict.value,
            answer=self.answer,
            why=self.why,
        )
        scope = Scope(subjects=frozenset({self.subject}))
        if self.client == LOCAL:
            whose = Whose.OBSERVER
        observation = PROBE.added_to(Observation(at=self.at, scope=scope, is_private=whose is Whose.OBSERVER), stored)
        problem_id = " ".join(self.subject)
        if self.verdict is NetVerdict.REACHABLE:
            return observation.with_sightings({problem_id: Sighting.IN_ORDER})
        says = f"the connection test from {self.client} to {self.hsm_id} failed: {self.why}"
        finding = StoredFinding(
            subject=self.subject, problem_id=problem_id, says=says, name=self.client, hsms=(self.hsm_id,), whose=whose
        )
        return replace(observation, findings=(finding,))


def past_probes(observations: Sequence[Observation], unhealthy_ids: Collection[str] = ()) -> list[PastProbe]:
    """Return the last probe of each client and address, unless it failed and that problem has ended.

    Args:
        unhealthy_ids: HSMs whose failed probes still hold, although they are no problem of the client.
    """
    open_subjects = {problem.finding.subject for problem in unclosed_problems(observations)}
    probes = {}
    for observation in observations:
        if probe := _stored_probe(observation):
            probes[probe.client, probe.address] = probe
    return [
        probe
        for probe in probes.values()
        if probe.verdict is NetVerdict.REACHABLE or probe.subject in open_subjects or probe.hsm_id in unhealthy_ids
    ]


def _stored_probe(observation: Observation) -> PastProbe | None:
    """Return the probe in an observation. An unreadable one is unknown if its finding shows that it has failed."""
    stored = PROBE.read(observation)
    if stored is None:
        return None
    if isinstance(stored, StoredProbe) and stored.verdict in NetVerdict:
        return PastProbe(
            client=stored.client,
            hsm_id=stored.hsm,
            address=stored.address,
            at=observation.at,
            verdict=NetVerdict(stored.verdict),
            answer=stored.answer,
            why=stored.why,
        )
    for finding in observation.findings:
        for hsm_id in finding.hsms:
            return PastProbe(
                client=finding.name,
                hsm_id=hsm_id,
                address=finding.subject.name.removeprefix(f"{finding.name} "),
                at=observation.at,
                verdict=NetVerdict.UNKNOWN,
                answer="",
                why="its stored result cannot be read",
                is_unreadable=True,
            )
    return None


def outlasting_failures(
    probes: Sequence[PastProbe], roster: Roster, cluster: Cluster, unhealthy_ids: Collection[str] = ()
) -> list[PastProbe]:
    """Return the failed probes of HSMs that have left, unless their host has since reached every working HSM.

    A probe is left out if it has probably met the HSM's own failure: AWS called that HSM degraded, or replaced it soon
    afterwards.
    """
    present_ids = {hsm.hsm_id for hsm in cluster.hsms if hsm.state is not HsmState.DELETED}
    working_ids = {hsm.hsm_id for hsm in cluster.active_hsms} - {*unhealthy_ids}
    replaced_at = {old.hsm_id: new.first_seen for old, new in roster.replacements()}
    degraded_ids = {seen.hsm_id for seen in roster.hsms if seen.degraded_at}
    failures = []
    for probe in probes:
        if probe.verdict is NetVerdict.REACHABLE or probe.hsm_id in present_ids | degraded_ids:
            continue
        if probe.hsm_id in replaced_at and replaced_at[probe.hsm_id] - probe.at <= LONGEST_REPLACEMENT:
            continue
        if not working_ids <= _reached_ids(probes, probe.client, probe.at):
            failures.append(probe)
    return failures


def _reached_ids(probes: Iterable[PastProbe], client: str, since: datetime) -> set[str]:
    passed = (probe for probe in probes if probe.verdict is NetVerdict.REACHABLE)
    return {probe.hsm_id for probe in passed if probe.client == client and probe.at >= since}


def inherited_failures(probes: Sequence[PastProbe], roster: Roster, cluster: Cluster) -> dict[PastProbe, Hsm]:
    """Return the failed probes of HSMs that AWS has replaced, each with the ACTIVE successor on the same path."""
    successors = {
        probe: roster.successor_of(probe.hsm_id, cluster) for probe in outlasting_failures(probes, roster, cluster)
    }
    return {
        probe: successor for probe, successor in successors.items() if successor and successor in cluster.active_hsms
    }


def ended_failures(
    stored_observations: Sequence[Observation], cluster: Cluster, now: datetime
) -> Iterator[Observation]:
    """Yield what ends the failed probes of HSMs that have left, if their host has since reached all ACTIVE HSMs."""
    probes = past_probes(stored_observations)
    present_ids = {hsm.hsm_id for hsm in cluster.hsms}
    active_ids = {hsm.hsm_id for hsm in cluster.active_hsms}
    for probe in probes:
        has_outlasted = probe.verdict is not NetVerdict.REACHABLE and probe.hsm_id not in present_ids
        if has_outlasted and active_ids and active_ids <= _reached_ids(probes, probe.client, probe.at):
            ending = Observation(
                at=now, scope=Scope(subjects=frozenset({probe.subject})), is_private=probe.client == LOCAL
            )
            yield ending.with_sightings({" ".join(probe.subject): Sighting.IN_ORDER})


def probes_to_store(
    results: Iterable[tuple[ProbePair, Outcome[ProbeResult]]], stored_observations: Sequence[Observation], now: datetime
) -> Iterator[Observation]:
    """Yield the observations for the results that should replace the stored ones.

    Only the first HSM port counts, because Client SDK 5 needs no other.
    """
    earlier = {probe.subject: probe for probe in past_probes(stored_observations)}
    for pair, outcome in results:
        probe = _past_probe(pair, outcome, now)
        error = outcome.error if isinstance(outcome, Failed) else None
        if isinstance(error, _PASSING_ERRORS) or not (probe.answer or error):
            continue  # no path was tested
        is_refused = isinstance(error, _LASTING_ERRORS)
        if pair.target.port == PORTS[0] and _supersedes(probe, earlier.get(probe.subject)):
            yield probe.to_observation(Whose.OBSERVER if is_refused else Whose.HOST)


def connections_to_store(client: str, addresses: Mapping[str, str], now: datetime) -> list[Observation]:
    """Return passed probes for the HSMs that cloudhsm-cli on the client has connected to.

    Args:
        addresses: The address of each such HSM, by HSM id.
    """
    passed_probe = partial(
        PastProbe,
        client=client,
        at=now,
        verdict=NetVerdict.REACHABLE,
        answer=ProbeAnswer.OPEN_TLS_SERVER.value,
        why=BY_CONNECTION,
    )
    return [passed_probe(hsm_id=hsm_id, address=address).to_observation() for hsm_id, address in addresses.items()]


def _past_probe(pair: ProbePair, outcome: Outcome[ProbeResult], now: datetime) -> PastProbe:
    verdict = NetVerdict.UNKNOWN
    answer = ""
    if isinstance(outcome, Failed):
        why = str(outcome.error)
    elif verdict_and_reason := judge_probe(outcome.value):
        verdict, why = verdict_and_reason
        answer = outcome.value.answer.value
    else:
        why = f"the probe returned no result: {outcome.value.detail or outcome.value.answer}"
    return PastProbe(
        client=pair.client,
        hsm_id=pair.target.hsm_id,
        address=pair.target.address,
        at=now,
        verdict=verdict,
        answer=answer,
        why=why,
    )


def _supersedes(probe: PastProbe, earlier: PastProbe | None) -> bool:
    """Return whether a probe may replace the stored one.

    A success, or a probe that did not test the HSM and so has no `answer`, is always replaced. A failure is replaced
    only by a probe that got far enough to detect that failure again. For example, a test of TCP alone does not clear a
    failed TLS handshake.
    """
    if earlier is None or earlier.verdict is NetVerdict.REACHABLE or not earlier.answer:
        return True
    if probe.answer == ProbeAnswer.OPEN:  # TCP only
        return earlier.answer not in TLS_FAILURES
    return bool(probe.answer)
