"""Which client reaches which HSM: AWS's configuration, probe results, and both combined."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from hsmctl.screens.state.mark_rank import rank

from hsmctl.base.errors import HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import counted
from hsmctl.host.rules.probe import ProbeResult
from hsmctl.net.rules.finding import NetVerdict, PairResult
from hsmctl.net.rules.probe_verdict import Agreement, Combined, combine

Answer = ProbeResult | HsmctlError
"""The probe's result for an HSM, or why a client host could not try."""
_WORDS = {Mark.BAD: "blocked", Mark.UNREADABLE: "unknown", Mark.PARTIAL: "degraded"}
_SENTENCES = {
    Mark.BAD: "{} cannot reach {}",
    Mark.UNREADABLE: "Could not tell whether {} reaches {}",
    Mark.PARTIAL: "The connection from {} to {} is not reliable",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientPaths:
    """The paths of one client to all HSMs, for one port and IP version."""

    client: str
    name: str
    """The client's name in the configuration."""
    port: int
    family: int
    pairs: Mapping[str, PairResult]
    """By HSM, grouped by zone."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Reachability:
    """All results so far."""

    pairs: tuple[PairResult, ...] = ()
    names: Mapping[str, str] = field(default_factory=dict)
    """The names of clients in the configuration."""
    answers: Mapping[tuple[str, str], Answer] = field(default_factory=dict)
    """Probe results by client name and HSM."""
    failed_requests: int = 0
    """Number of AWS requests that failed."""

    def client_name(self, pair: PairResult) -> str:
        """Return the configured name of the pair's client."""
        return self.names.get(pair.client, pair.client)

    @property
    def hsms(self) -> Sequence[str]:
        """The HSMs, grouped by zone. The command line uses the same numbers."""
        return tuple(dict.fromkeys(pair.hsm for pair in self.pairs))

    @property
    def ways(self) -> Sequence[ClientPaths]:
        """The paths by client, worst client first."""
        found: dict[tuple[str, int, int], dict[str, PairResult]] = {}
        for pair in self.pairs:
            found.setdefault((pair.client, pair.port, pair.family), {})[pair.hsm] = pair
        ways = [
            ClientPaths(client=client, name=self.names.get(client, client), port=port, family=family, pairs=pairs)
            for (client, port, family), pairs in found.items()
        ]
        return sorted(ways, key=lambda each: (rank(self.mark(self.worst(each))), -self.problem_count(each), each.name))

    def worst(self, ways: ClientPaths) -> PairResult:
        """Return the path with the worst result."""
        return min(ways.pairs.values(), key=lambda pair: rank(self.mark(pair)))

    def shown_path(self, ways: ClientPaths, chosen: str) -> PairResult:
        """Return the path to the chosen HSM; the worst one if none is chosen."""
        return ways.pairs.get(chosen) or self.worst(ways)

    def problem_count(self, ways: ClientPaths) -> int:
        """Count the HSMs that have a problem."""
        return sum(self.mark(pair) not in (Mark.REPORTED, Mark.PROVED) for pair in ways.pairs.values())

    def answer(self, pair: PairResult) -> Answer | None:
        """Return the probe's result for this path; None if it was not probed."""
        return self.answers.get((self.client_name(pair), pair.hsm))

    def together(self, pair: PairResult) -> Combined | None:
        """Combine AWS's configuration with the probe's result; None if there is no result."""
        answer = self.answer(pair)
        return combine(pair.verdict.value, answer) if isinstance(answer, ProbeResult) else None

    def mark(self, pair: PairResult) -> Mark:
        """Return the symbol of a path: AWS's configuration, or "proved" if a probe confirms it."""
        both = self.together(pair)
        if both is None:
            return pair.verdict.mark
        if both.agreement is Agreement.STATIC_DECIDES:
            return pair.verdict.mark  # the probe did not get as far as the HSM
        return Mark.PROVED if both.verdict is NetVerdict.REACHABLE else both.verdict.mark

    def word(self, pair: PairResult) -> str:
        """Return the result of a path in a word."""
        mark = self.mark(pair)
        return _WORDS.get(mark) or ("reached" if mark is Mark.PROVED else "allowed")

    def verdict(self, zones: Mapping[str, str]) -> tuple[Mark, str, str]:
        """Return the sign, the word and the sentence for the worst client. `zones` has the zone of each HSM."""
        ways, hsms = self.ways, self.hsms
        worst = self.worst(ways[0])
        mark, clients = self.mark(worst), {each.name for each in ways}
        if mark not in _WORDS:
            who = ways[0].name if len(clients) == 1 else f"all {len(clients)} clients"
            which = f"all {len(hsms)} HSMs" if hsms[1:] else hsms[0]
            if mark is Mark.PROVED:
                return mark, "reached", f"The test from {who} reached {which}"
            return mark, "allowed", f"The AWS configuration lets {who} reach {which}"
        hit = {hsm for hsm, pair in ways[0].pairs.items() if self.mark(pair) is mark}
        zone = zones.get(worst.hsm)
        if len(hit) == 1:
            which = worst.hsm
        elif len(hit) == len(hsms):
            which = f"any of the {len(hit)} HSMs" if mark is Mark.BAD else f"the {len(hit)} HSMs"
        elif hit == {hsm for hsm in hsms if zones.get(hsm) == zone}:
            which = f"the {len(hit)} HSMs in {zone}"
        else:
            which = f"{len(hit)} of {len(hsms)} HSMs"
        others = {each.name for each in ways if self.problem_count(each)} - {ways[0].name}
        more = f" (and {counted(len(others), 'more client')} with problems)" if others else ""
        return mark, _WORDS[mark], _SENTENCES[mark].format(ways[0].name, which) + more

    def summary(self, tested: str) -> str:
        """Count the open paths, the test results and the failed requests. `tested` is the age of the test."""
        opened = sum(self.mark(pair) not in _WORDS for pair in self.pairs)
        both = [found for pair in self.pairs if (found := self.together(pair))]
        agreeing = sum(each.agreement is Agreement.AGREES for each in both)
        told = f"{opened} of {counted(len(self.pairs), 'path')}"
        if both:
            told += f" open. A test {tested} ago agrees with the configuration on {agreeing} of {len(both)}."
        else:
            told += " allowed by the AWS configuration; not tested."
        return told + (f" {counted(self.failed_requests, 'request')} to AWS failed." if self.failed_requests else "")

    def with_answer(self, client: str, hsm: str, answer: Answer) -> Reachability:
        """Add a probe result."""
        return replace(self, answers={**self.answers, (client, hsm): answer})
