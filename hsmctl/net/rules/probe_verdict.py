"""Combines the predicted and the tested result for a connection into the verdict of `net probe`.

The "static" verdict is what `net explain` predicts from the AWS configuration; the probe is a real connection. If they
contradict each other, the resulting sentence says so. A path that is predicted to be blocked stays blocked after a
failed probe. After a probe that reached an HSM it is unknown, never reachable.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.host.rules.probe import ProbeAnswer, ProbeResult
from hsmctl.net.rules.finding import NetVerdict


class Agreement(StrEnum):
    """How the static verdict compares with the probe."""

    AGREES = "agrees"
    CONTRADICTS = "contradicts"
    PROBE_DECIDES = "probe_decides"
    """The static verdict is unknown."""
    STATIC_DECIDES = "static_decides"
    """No probe was run, or the probe had no result."""


@dataclass(frozen=True, slots=True)
class Combined:
    """The verdict for one client and HSM port, with a sentence that explains it."""

    verdict: NetVerdict
    agreement: Agreement
    sentence: str


def combine_verdicts(static: str | None, probe: ProbeResult | None) -> Combined:
    """Combine both verdicts; `static` is a value of `NetVerdict`, or None if there is no static verdict.

    If no probe tested the HSM, the static verdict stands. If the static verdict is unknown or absent, the probe decides
    alone. Otherwise the table `_COMBINED` has the result.
    """
    predicted = NetVerdict.UNKNOWN
    if static is not None:
        predicted = NetVerdict(static)
    if probe is None:
        return Combined(predicted, Agreement.STATIC_DECIDES, "not probed")
    outcome = _classify_probe(probe)
    if outcome is _Outcome.NOTHING:
        why = f"the probe returned no result: {probe.detail or probe.answer}"
        return Combined(predicted, Agreement.STATIC_DECIDES, why)
    observation = _SENTENCES[outcome]
    if predicted is NetVerdict.UNKNOWN:
        if static is None:
            doubt = "the AWS configuration was not checked"
        else:
            doubt = "the AWS configuration could only be checked in part"
        return Combined(_PROBE_ONLY[outcome], Agreement.PROBE_DECIDES, f"{observation}; {doubt}")
    verdict, agreement, explanation = _COMBINED[predicted, outcome]
    if explanation is None:
        return Combined(verdict, agreement, f"{observation}, as the configuration predicts")
    return Combined(verdict, agreement, f"{observation}. " + explanation)


def judge_probe(probe: ProbeResult) -> tuple[NetVerdict, str] | None:
    """Return the verdict of a probe by itself, and what happened; None if it did not test the HSM."""
    outcome = _classify_probe(probe)
    if outcome is _Outcome.NOTHING:
        return None
    return _PROBE_ONLY[outcome], _SENTENCES[outcome]


class _Outcome(StrEnum):
    """Probe results with the same meaning for the path."""

    SERVER = "server"
    """The connection opened and, if TLS was tested, the certificate looks like an HSM's."""
    NOT_AN_HSM = "not an HSM"
    STALLED = "stalled"
    REFUSED = "refused"
    LOST = "lost"
    INTERMITTENT = "intermittent"
    NOTHING = "nothing"
    """The HSM was not tested: the client host refused to forward the connection, or the probe itself failed."""


_ANSWERS = {
    ProbeAnswer.OPEN_TLS_SERVER: _Outcome.SERVER,
    ProbeAnswer.OPEN: _Outcome.SERVER,
    ProbeAnswer.OPEN_TLS_UNTRUSTED: _Outcome.NOT_AN_HSM,
    ProbeAnswer.OPEN_NO_TLS: _Outcome.NOT_AN_HSM,
    ProbeAnswer.OPEN_TLS_TIMED_OUT: _Outcome.STALLED,
    ProbeAnswer.REFUSED: _Outcome.REFUSED,
    ProbeAnswer.TIMED_OUT: _Outcome.LOST,
    ProbeAnswer.UNREACHABLE: _Outcome.LOST,
    ProbeAnswer.PROHIBITED: _Outcome.NOTHING,
    ProbeAnswer.FAILED: _Outcome.NOTHING,
}


def _classify_probe(probe: ProbeResult) -> _Outcome:
    """Return what a result means for the path; failed attempts matter more than a successful one between them."""
    outcome = _ANSWERS[probe.answer]
    if outcome is _Outcome.SERVER and probe.intermittent:
        return _Outcome.INTERMITTENT
    return outcome


_SENTENCES = {
    _Outcome.SERVER: "connected",
    _Outcome.NOT_AN_HSM: "the server does not look like an HSM",
    _Outcome.STALLED: "connected, but the TLS handshake timed out",
    _Outcome.REFUSED: "connection refused",
    _Outcome.LOST: "could not connect",
    _Outcome.INTERMITTENT: "some connections open and some do not",
}
_PROBE_ONLY = {
    _Outcome.SERVER: NetVerdict.REACHABLE,
    _Outcome.NOT_AN_HSM: NetVerdict.UNKNOWN,
    _Outcome.STALLED: NetVerdict.BLOCKED,
    _Outcome.REFUSED: NetVerdict.BLOCKED,
    _Outcome.LOST: NetVerdict.BLOCKED,
    _Outcome.INTERMITTENT: NetVerdict.DEGRADED,
}
"""The verdict for each probe result if there is no static verdict to compare it with."""

_ANALYSIS_WRONG = "The configuration predicts a blocked path; please report this with the output of " + Command(
    "net collect", cluster=SAME_CLUSTER, options={"--out": Blank("FILE")}
)
_INTERCEPTED = "It may be another service or a proxy; compare the certificate's fingerprint"
_ACCEPTED_ON_THE_WAY = "The configuration predicts a timeout; a proxy or firewall may have accepted the connection"
_PACKETS_LOST = "The HSM hangs or large packets are dropped; check the HSM, the path MTU and ICMP filtering"

_COMBINED: Mapping[tuple[NetVerdict, _Outcome], tuple[NetVerdict, Agreement, str | None]] = {
    (NetVerdict.REACHABLE, _Outcome.SERVER): (
        NetVerdict.REACHABLE,
        Agreement.AGREES,
        None,
    ),
    (NetVerdict.REACHABLE, _Outcome.NOT_AN_HSM): (NetVerdict.UNKNOWN, Agreement.CONTRADICTS, _INTERCEPTED),
    (NetVerdict.REACHABLE, _Outcome.STALLED): (
        NetVerdict.BLOCKED,
        Agreement.CONTRADICTS,
        _PACKETS_LOST,
    ),
    (NetVerdict.REACHABLE, _Outcome.REFUSED): (
        NetVerdict.BLOCKED,
        Agreement.AGREES,
        "The path is open, but nothing is listening: the HSM is being replaced, or does not use this port",
    ),
    (NetVerdict.REACHABLE, _Outcome.LOST): (
        NetVerdict.BLOCKED,
        Agreement.CONTRADICTS,
        "The AWS configuration allows it; check the client's firewall, its routes (ip route get) and "
        "on-premises firewalls",
    ),
    (NetVerdict.REACHABLE, _Outcome.INTERMITTENT): (
        NetVerdict.DEGRADED,
        Agreement.CONTRADICTS,
        "The AWS configuration allows all of them; check redundant paths outside AWS",
    ),
    (NetVerdict.DEGRADED, _Outcome.SERVER): (
        NetVerdict.DEGRADED,
        Agreement.AGREES,
        "The configuration predicts intermittent failures, but none occurred",
    ),
    (NetVerdict.DEGRADED, _Outcome.NOT_AN_HSM): (NetVerdict.UNKNOWN, Agreement.CONTRADICTS, _INTERCEPTED),
    (NetVerdict.DEGRADED, _Outcome.STALLED): (NetVerdict.BLOCKED, Agreement.CONTRADICTS, _PACKETS_LOST),
    (NetVerdict.DEGRADED, _Outcome.REFUSED): (
        NetVerdict.BLOCKED,
        Agreement.AGREES,
        "The path is open, but nothing is listening",
    ),
    (NetVerdict.DEGRADED, _Outcome.LOST): (
        NetVerdict.BLOCKED,
        Agreement.CONTRADICTS,
        "The configuration predicts that some connections succeed",
    ),
    (NetVerdict.DEGRADED, _Outcome.INTERMITTENT): (
        NetVerdict.DEGRADED,
        Agreement.AGREES,
        None,
    ),
    (NetVerdict.BLOCKED, _Outcome.SERVER): (NetVerdict.UNKNOWN, Agreement.CONTRADICTS, _ANALYSIS_WRONG),
    (NetVerdict.BLOCKED, _Outcome.NOT_AN_HSM): (NetVerdict.BLOCKED, Agreement.CONTRADICTS, _ACCEPTED_ON_THE_WAY),
    (NetVerdict.BLOCKED, _Outcome.STALLED): (NetVerdict.BLOCKED, Agreement.CONTRADICTS, _ACCEPTED_ON_THE_WAY),
    (NetVerdict.BLOCKED, _Outcome.REFUSED): (
        NetVerdict.BLOCKED,
        Agreement.CONTRADICTS,
        "The configuration predicts a timeout; a firewall rejects the connection, or the prediction is wrong",
    ),
    (NetVerdict.BLOCKED, _Outcome.LOST): (NetVerdict.BLOCKED, Agreement.AGREES, None),
    (NetVerdict.BLOCKED, _Outcome.INTERMITTENT): (NetVerdict.UNKNOWN, Agreement.CONTRADICTS, _ANALYSIS_WRONG),
}
"""The result for each static verdict and probe result: verdict, agreement, and an explanation if one is needed."""
