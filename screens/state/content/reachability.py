"""The data of the Network screen: which client can reach which HSM.

A *pair* or *path* is one client and one HSM. Its `PairResult` comes from analyzing the AWS configuration (routes,
security groups, network ACLs). A *probe* is a real connection test from a client host: `answers` has those that this
screen has run, and `past_tests` the stored ones. `Reachability` combines all this into a status symbol for each path
and a verdict for the screen; `read_network.py` creates it.

From worst to best, a path is BAD (blocked), UNREADABLE (unknown), PARTIAL (degraded), REPORTED (allowed by the
configuration) or PROVED (reached by a probe).
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime

from hsmctl.base.command import begins_with_aws
from hsmctl.base.errors import HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import age, pluralize
from hsmctl.host.rules.probe import ProbeAnswer, ProbeResult
from hsmctl.net.links import Histories
from hsmctl.net.rules.finding import FindingCode, NetFinding, NetVerdict, PairResult
from hsmctl.net.rules.links import Link, LinkState
from hsmctl.net.rules.past_probe import TLS_FAILURES, PastProbe
from hsmctl.net.rules.probe_verdict import Agreement, Combined, combine_verdicts, judge_probe
from hsmctl.screens.state.facts.mark_rank import rank
from hsmctl.screens.state.verdicts.problem_names import problem_name
from hsmctl.status.rules.client_faults import is_failed_connection
from hsmctl.status.rules.facts import ClientReach
from hsmctl.status.rules.problem import Problem

type Answer = ProbeResult | HsmctlError
"""The probe's result for an HSM, or why a client host could not try."""
type Answers = Mapping[tuple[str, str], Answer]
_WORDS = {Mark.BAD: "blocked", Mark.UNREADABLE: "unknown", Mark.PARTIAL: "degraded"}
_SENTENCES = {
    Mark.BAD: "{} cannot reach {}",
    Mark.UNREADABLE: "Could not tell whether {} reaches {}",
    Mark.PARTIAL: "The connection from {} to {} is not reliable",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class PathsOfClient:
    """The paths of one client to all HSMs, for one port and IP version."""

    client: str
    """The client's instance id, interface id or address."""
    name: str
    """The client's name in the configuration."""
    port: int
    family: int
    """The IP version."""
    pairs: Mapping[str, PairResult]
    """The result of each path by HSM id, with the HSMs of one AZ together."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Reachability:
    """The analyzed paths from all clients to a cluster's HSMs, with the probe results so far."""

    pairs: tuple[PairResult, ...] = ()
    names: Mapping[str, str] = field(default_factory=dict)
    """The configured name of each client, by its id or address."""
    answers: Answers = field(default_factory=dict)
    """Probe results by client name and HSM."""
    failed_requests: int = 0
    """Number of AWS requests that failed."""
    links: Mapping[str, Sequence[Link]] = field(default_factory=dict)
    """The peerings, VPNs and other links on each client's paths, by the client's id or address."""
    link_advice: Mapping[str, str] = field(default_factory=dict)
    """The advice for each client that needs the setting `links`."""
    histories: Histories = field(default_factory=Histories)
    """The state of each link over the last day, from CloudWatch."""
    reach: ClientReach | None = None
    """The same paths in the form that the rules of `hsmctl status` take."""
    admissions: Mapping[str, tuple[str, str]] = field(default_factory=dict)
    """A caution and hsmctl's own command for each client that the cluster's security group does not allow."""
    past_tests: Mapping[tuple[str, str], PastProbe] = field(default_factory=dict)
    """The stored results of earlier probes, by client name and HSM."""
    hsm_problems: Mapping[str, Problem] = field(default_factory=dict)
    """The worst problem of each HSM's own state or health, by its id."""
    client_problems: Mapping[str, Problem] = field(default_factory=dict)
    """The worst problem that the last test of each host has found, by the client's name."""
    is_lab: bool = False
    """Whether the AWS CLI must be pointed at the lab before a fix is run."""

    def client_name(self, pair: PairResult) -> str:
        """Return the configured name of the pair's client."""
        return self.names.get(pair.client, pair.client)

    @property
    def hsms(self) -> Sequence[str]:
        """Return the HSMs, grouped by zone. The command line uses the same numbers."""
        return tuple(dict.fromkeys(pair.hsm for pair in self.pairs))

    @property
    def client_paths(self) -> Sequence[PathsOfClient]:
        """Return the paths by client, worst client first."""
        pairs_by_client: dict[tuple[str, int, int], dict[str, PairResult]] = {}
        for pair in self.pairs:
            pairs_by_client.setdefault((pair.client, pair.port, pair.family), {})[pair.hsm] = pair
        client_paths = [
            PathsOfClient(client=client, name=self.names.get(client, client), port=port, family=family, pairs=pairs)
            for (client, port, family), pairs in pairs_by_client.items()
        ]
        return sorted(client_paths, key=self._client_sort_key)

    def _client_sort_key(self, paths: PathsOfClient) -> tuple[int, int, str]:
        worst = self.worst(paths)
        problem = self.client_problem(worst)
        marks = (self.mark(worst), problem.mark) if problem else (self.mark(worst),)
        return min(map(rank, marks)), -self.problem_count(paths), paths.name

    def client_problem(self, pair: PairResult) -> Problem | None:
        """Return the fault of a path's first hop, unless it is only a failed connection that a path or HSM explains."""
        problem = self.client_problems.get(self.client_name(pair))
        if problem and is_failed_connection(problem):
            own_paths = (path for path in self.pairs if path.client == pair.client)
            if any(self.mark(path) is Mark.BAD or path.hsm in self.hsm_problems for path in own_paths):
                return None
        return problem

    def lacks_tls_test(self, pair: PairResult) -> bool:
        """Return whether the newest test of a path has only opened a connection."""
        test = self.answer(pair) or self.past_test(pair)
        return isinstance(test, ProbeResult | PastProbe) and test.answer == ProbeAnswer.OPEN

    def worst(self, paths: PathsOfClient) -> PairResult:
        """Return the path with the worst result; of equal ones, that to the HSM with the worst problem."""

        def severity(pair: PairResult) -> tuple[int, int]:
            problem = self.hsm_problems.get(pair.hsm)
            return rank(self.mark(pair)), rank(problem.mark) if problem else len(Mark)

        return min(paths.pairs.values(), key=severity)

    def shown_path(self, paths: PathsOfClient, hsm_id: str) -> PairResult:
        """Return the path to the chosen HSM; the worst one if none is chosen."""
        return paths.pairs.get(hsm_id) or self.worst(paths)

    def problem_count(self, paths: PathsOfClient) -> int:
        """Count the HSMs to which this client's path is not known to be open."""
        return sum(self.mark(pair) not in (Mark.REPORTED, Mark.PROVED) for pair in paths.pairs.values())

    def causes(self, pair: PairResult) -> Sequence[NetFinding]:
        """Return a path's causes, and then those of its client's other paths that need another fix.

        An open path has none.
        """
        if pair.primary is None:
            return ()
        causes = sorted(pair.causes, key=lambda finding: finding is not pair.primary)
        fixes = {finding.fix for finding in causes}
        for finding in (finding for path in self.pairs if path.client == pair.client for finding in path.causes):
            if finding.fix not in fixes:
                fixes.add(finding.fix)
                causes.append(finding)
        return causes

    def to_copy(self, pair: PairResult) -> Sequence[NetFinding]:
        """Return the causes whose AWS CLI commands are copied together: all repairs, or else the path's next step.

        There are none if hsmctl has a step of its own for the path.
        """
        _, own_command = self.admission(pair)
        if pair.primary is None or own_command or self.due_link_advice(pair):
            return ()
        repairs: dict[str, NetFinding] = {}
        for finding in filter(is_repair, self.causes(pair)):
            repairs.setdefault(finding.fix, finding)  # AWS refuses most commands the second time
        if repairs:
            return tuple(repairs.values())
        return (pair.primary,) if begins_with_aws(pair.primary.fix) else ()

    def answer(self, pair: PairResult) -> Answer | None:
        """Return the probe's result for this path; None if it was not probed."""
        return self.answers.get((self.client_name(pair), pair.hsm))

    def past_test(self, pair: PairResult) -> PastProbe | None:
        """Return the stored test of this path."""
        return self.past_tests.get((self.client_name(pair), pair.hsm))

    def due_link_advice(self, pair: PairResult) -> str:
        """Return the advice to name the client's links, unless the path is blocked and so needs its own fix first."""
        if pair.verdict is NetVerdict.BLOCKED:
            return ""
        return self.link_advice.get(pair.client, "")

    def admission(self, pair: PairResult) -> tuple[str, str]:
        """Return a caution about the fix of this path, and hsmctl's own command for it; both may be empty."""
        if lacks_admission(pair) and pair.client in self.admissions:
            return self.admissions[pair.client]
        return "", ""

    def combined_result(self, pair: PairResult) -> Combined | None:
        """Combine AWS's configuration with the probe's result; None if there is no result."""
        answer = self.answer(pair)
        if isinstance(answer, ProbeResult):
            return combine_verdicts(pair.verdict.value, answer)
        return None

    def mark(self, pair: PairResult) -> Mark:
        """Return the symbol of a path, from the AWS configuration and any connection tests.

        `STATIC_DECIDES` means that the probe gave no result.
        """
        combined = self.combined_result(pair)
        if self.lacks_tls_test(pair) and (failed := self.past_test(pair)) and failed.answer in TLS_FAILURES:
            return min(pair.verdict.mark, failed.verdict.mark, key=rank)
        if combined and combined.agreement is not Agreement.STATIC_DECIDES:  # the probe got as far as the HSM
            return Mark.PROVED if combined.verdict is NetVerdict.REACHABLE else combined.verdict.mark
        if test := self.past_test(pair):
            if combined is None and test.verdict is pair.verdict is NetVerdict.REACHABLE:
                return Mark.PROVED
            return min(pair.verdict.mark, test.verdict.mark, key=rank)
        return pair.verdict.mark

    def word(self, pair: PairResult) -> str:
        """Return the result of a path in a word."""
        mark = self.mark(pair)
        if mark is Mark.PROVED:
            return "reached"
        return _WORDS.get(mark, "allowed")

    def verdict(self, zones: Mapping[str, str]) -> tuple[Mark, str, str]:
        """Return the mark, the word and the sentence of the screen's banner. `zones` has the zone of each HSM.

        An example is "app1 cannot reach the 2 HSMs in eu-central-1a (and 1 more client with problems)".
        """
        client_paths = self.client_paths
        hsms = self.hsms
        worst = self.worst(client_paths[0])
        mark = self.mark(worst)
        clients = {paths.name for paths in client_paths}
        problem = self.client_problem(worst)
        tls_note = "; TLS was not tested" if any(map(self.lacks_tls_test, self.pairs)) else ""
        if problem and rank(problem.mark) < rank(mark):
            path_note = "" if mark in _WORDS else f", but the path is open{tls_note}"
            return problem.mark, "client fault", problem_name(problem) + path_note
        if mark not in _WORDS:
            client_words = _name_or_all(list(clients), "clients")
            hsm_words = _name_or_all(hsms, "HSMs")
            if mark is Mark.PROVED:
                return mark, "reached", f"The test from {client_words} reached {hsm_words}{tls_note}"
            return mark, "allowed", f"The AWS configuration lets {client_words} reach {hsm_words}"
        affected = {hsm for hsm, pair in client_paths[0].pairs.items() if self.mark(pair) is mark}
        zone = zones.get(worst.hsm)
        if len(affected) == 1:
            hsm_words = worst.hsm
        elif len(affected) == len(hsms):
            if mark is Mark.BAD:
                hsm_words = f"any of the {len(affected)} HSMs"
            else:
                hsm_words = f"the {len(affected)} HSMs"
        elif affected == {hsm for hsm in hsms if zones.get(hsm) == zone}:
            hsm_words = f"the {len(affected)} HSMs in {zone}"
        else:
            hsm_words = f"{len(affected)} of {len(hsms)} HSMs"
        other_clients = {paths.name for paths in client_paths if self.problem_count(paths)} - {client_paths[0].name}
        others_note = ""
        if other_clients:
            others_note = f" (and {pluralize(len(other_clients), 'more client')} with problems)"
        return mark, _WORDS[mark], _SENTENCES[mark].format(client_paths[0].name, hsm_words) + others_note

    def summary(self, now: datetime) -> str:
        """Count the open paths, the tests and the failed requests."""
        open_count = sum(self.mark(pair) not in (Mark.BAD, Mark.UNREADABLE) for pair in self.pairs)
        tested = [pair for pair in self.pairs if self.combined_result(pair) or self.past_test(pair)]
        text = f"{open_count} of {pluralize(len(self.pairs), 'path')}"
        if tested:
            oldest = min((test.at for test in map(self.past_test, tested) if test), default=now)
            text += f" open; {len(tested)} tested {age(now, oldest)} ago."
        else:
            text += " allowed by the AWS configuration; not tested."
        if unknown_count := sum(self.mark(pair) is Mark.UNREADABLE for pair in self.pairs):
            text += f" {unknown_count} unknown."
        down_links = {link.name for links in self.links.values() for link in links if link.state is LinkState.DOWN}
        if down_links:
            text += f" {pluralize(len(down_links), 'link')} down; d has details."
        if self.failed_requests:
            text += f" {pluralize(self.failed_requests, 'request')} to AWS failed."
        return text


def failed_paths(answers: Answers) -> set[tuple[str, str]]:
    """Return the client name and HSM of each probe that has tried its HSM and not reached it."""
    results = {path: judge_probe(answer) for path, answer in answers.items() if isinstance(answer, ProbeResult)}
    return {path for path, result in results.items() if result and result[0] is not NetVerdict.REACHABLE}


def is_repair(finding: NetFinding) -> bool:
    """Return whether a finding's fix is a command of the AWS CLI that changes the network."""
    return bool(finding.steps) and not finding.only_shows_details


def lacks_admission(pair: PairResult) -> bool:
    """Return whether a path is blocked because the cluster's security group does not allow the client."""
    if any(finding.code is FindingCode.NAT_REWRITES_SOURCE for finding in pair.findings):
        return False  # allowing the client's own address would not help
    return pair.primary is not None and pair.primary.code == FindingCode.SG_INGRESS_NO_MATCH


def _name_or_all(names: Sequence[str], plural: str) -> str:
    """Return the only name, or a phrase such as `both HSMs` or `all 3 HSMs`."""
    if len(names) == 1:
        return names[0]
    if len(names) == 2:
        return f"both {plural}"
    return f"all {len(names)} {plural}"
