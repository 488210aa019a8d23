"""The last result of each probe, as it is stored with the known problems of a cluster.

The names in the details are a stored format. A probe that connected is stored as a note, which is no problem.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime

from hsmctl.base.evidence import Failed, Outcome
from hsmctl.host.rules.probe import PORTS, ProbeAnswer, ProbePair, ProbeResult
from hsmctl.net.rules.finding import NetVerdict
from hsmctl.net.rules.probe_verdict import probe_alone
from hsmctl.state.rules.past_check import PROBE, KnownProblem

_TLS_FAILURES = (ProbeAnswer.OPEN_TLS_UNTRUSTED, ProbeAnswer.OPEN_TLS_TIMED_OUT, ProbeAnswer.OPEN_NO_TLS)


@dataclass(frozen=True, slots=True, kw_only=True)
class PastProbe:
    """One client at one address of one HSM."""

    client: str
    hsm_id: str
    address: str
    at: datetime
    verdict: NetVerdict
    answer: str
    """A word of `ProbeAnswer`; empty if the HSM could not be tested."""
    why: str

    @property
    def subject(self) -> str:
        """What a later probe replaces."""
        return f"{PROBE} {self.client} {self.address}"

    def stored(self) -> KnownProblem:
        """Its entry in the history."""
        details = {
            "client": self.client,
            "hsm": self.hsm_id,
            "address": self.address,
            "verdict": self.verdict.value,
            "answer": self.answer,
            "why": self.why,
        }
        if self.verdict is NetVerdict.REACHABLE:
            return KnownProblem(self.subject, self.at, "", details)
        says = f"the connection test from {self.client} to {self.hsm_id} failed: {self.why}"
        return KnownProblem(self.subject, self.at, says, details)


def past_probes(known: Iterable[KnownProblem]) -> Iterator[PastProbe]:
    """The probes among the stored problems and notes."""
    for stored in known:
        match stored.details:
            case {"client": client, "hsm": hsm, "address": address, "verdict": verdict, "answer": answer, "why": why}:
                yield PastProbe(
                    client=client,
                    hsm_id=hsm,
                    address=address,
                    at=stored.at,
                    verdict=NetVerdict(verdict),
                    answer=answer,
                    why=why,
                )


def probes_to_store(
    results: Iterable[tuple[ProbePair, Outcome[ProbeResult]]], known: Sequence[KnownProblem], now: datetime
) -> Iterator[KnownProblem]:
    """The results that replace the stored ones. Client SDK 5 needs only the first port, so no other counts."""
    earlier = {probe.subject: probe for probe in past_probes(known)}
    for pair, outcome in results:
        probe = _past_probe(pair, outcome, now)
        if pair.target.port == PORTS[0] and _replaces(probe, earlier.get(probe.subject)):
            yield probe.stored()


def _past_probe(pair: ProbePair, outcome: Outcome[ProbeResult], now: datetime) -> PastProbe:
    verdict = NetVerdict.UNKNOWN
    answer = ""
    if isinstance(outcome, Failed):
        why = str(outcome.error)
    elif judged := probe_alone(outcome.value):
        verdict, why = judged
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


def _replaces(probe: PastProbe, earlier: PastProbe | None) -> bool:
    """Whether a probe got far enough to have seen an earlier failure again."""
    if earlier is None or earlier.verdict is NetVerdict.REACHABLE or not earlier.answer:
        return True
    if probe.answer == ProbeAnswer.OPEN:  # TCP only
        return earlier.answer not in _TLS_FAILURES
    return bool(probe.answer)
