"""Combine the static verdict and the probe into one verdict, and say whether they agree.

If they contradict each other, the sentence says so. A connection that opens although the static analysis says that it
is blocked is unknown, never reachable.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from hsmctl.host.rules.probe import ProbeAnswer, ProbeResult
from hsmctl.net.rules.finding import NetVerdict


class Agreement(StrEnum):
    """How the static verdict compares with the probe."""

    AGREES = "agrees"
    CONTRADICTS = "contradicts"
    PROBE_DECIDES = "probe_decides"
    """The static verdict is unknown."""
    STATIC_DECIDES = "static_decides"
    """The probe had no result, or there was none."""


@dataclass(frozen=True, slots=True)
class Combined:
    """The verdict on one pair, and why."""

    verdict: NetVerdict
    agreement: Agreement
    sentence: str


def combine(static: str | None, probe: ProbeResult | None) -> Combined:
    """Combine both verdicts; `static` is a value of `NetVerdict`, or None if there is no static verdict."""
    believed = NetVerdict.UNKNOWN if static is None else NetVerdict(static)
    met = _Outcome.NOTHING if probe is None else _outcome(probe)
    if met is _Outcome.NOTHING:
        why = f"the probe returned no result: {probe.detail or probe.answer}" if probe else "not probed"
        return Combined(believed, Agreement.STATIC_DECIDES, why)
    if believed is NetVerdict.UNKNOWN:
        doubt = (
            "the AWS configuration was not checked"
            if static is None
            else "the AWS configuration could only be checked in part"
        )
        return Combined(_PROBE_ONLY[met], Agreement.PROBE_DECIDES, f"{_SENTENCES[met]}; {doubt}")
    verdict, agreement, sentence = _COMBINED[believed, met]
    return Combined(verdict, agreement, _SENTENCES[met] + (", " if sentence.startswith("as ") else ". ") + sentence)


def probe_alone(probe: ProbeResult) -> tuple[NetVerdict, str] | None:
    """The verdict of a probe by itself, and what happened; None if it did not test the HSM."""
    outcome = _outcome(probe)
    if outcome is _Outcome.NOTHING:
        return None
    return _PROBE_ONLY[outcome], _SENTENCES[outcome]


class _Outcome(StrEnum):
    """Probe results with the same meaning for the path."""

    SERVER = "server"
    STRANGER = "stranger"
    STALLED = "stalled"
    REFUSED = "refused"
    LOST = "lost"
    SOMETIMES = "sometimes"
    NOTHING = "nothing"


_ANSWERS = {
    ProbeAnswer.OPEN_TLS_SERVER: _Outcome.SERVER,
    ProbeAnswer.OPEN: _Outcome.SERVER,
    ProbeAnswer.OPEN_TLS_UNTRUSTED: _Outcome.STRANGER,
    ProbeAnswer.OPEN_NO_TLS: _Outcome.STRANGER,
    ProbeAnswer.OPEN_TLS_TIMED_OUT: _Outcome.STALLED,
    ProbeAnswer.REFUSED: _Outcome.REFUSED,
    ProbeAnswer.TIMED_OUT: _Outcome.LOST,
    ProbeAnswer.UNREACHABLE: _Outcome.LOST,
    ProbeAnswer.PROHIBITED: _Outcome.NOTHING,
    ProbeAnswer.FAILED: _Outcome.NOTHING,
}


def _outcome(probe: ProbeResult) -> _Outcome:
    """What a result means for the path; failed attempts matter more than a successful one between them."""
    met = _ANSWERS[probe.answer]
    return _Outcome.SOMETIMES if met is _Outcome.SERVER and probe.intermittent else met


_SENTENCES = {
    _Outcome.SERVER: "connected",
    _Outcome.STRANGER: "the server does not look like an HSM",
    _Outcome.STALLED: "connected, but the TLS handshake timed out",
    _Outcome.REFUSED: "connection refused",
    _Outcome.LOST: "could not connect",
    _Outcome.SOMETIMES: "some connections open and some do not",
}
_PROBE_ONLY = {
    _Outcome.SERVER: NetVerdict.REACHABLE,
    _Outcome.STRANGER: NetVerdict.UNKNOWN,
    _Outcome.STALLED: NetVerdict.BLOCKED,
    _Outcome.REFUSED: NetVerdict.BLOCKED,
    _Outcome.LOST: NetVerdict.BLOCKED,
    _Outcome.SOMETIMES: NetVerdict.DEGRADED,
}

_ANALYSIS_WRONG = "The configuration predicts a blocked path; please report this with the output of hsmctl net collect"
_INTERCEPTED = "It may be another service or a proxy; compare the certificate's fingerprint"
_PACKETS_LOST = "The HSM hangs or large packets are dropped; check the HSM, the path MTU and ICMP filtering"

_COMBINED = {
    (NetVerdict.REACHABLE, _Outcome.SERVER): (
        NetVerdict.REACHABLE,
        Agreement.AGREES,
        "as the configuration predicts",
    ),
    (NetVerdict.REACHABLE, _Outcome.STRANGER): (NetVerdict.UNKNOWN, Agreement.CONTRADICTS, _INTERCEPTED),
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
    (NetVerdict.REACHABLE, _Outcome.SOMETIMES): (
        NetVerdict.DEGRADED,
        Agreement.CONTRADICTS,
        "The AWS configuration allows all of them; check redundant paths outside AWS",
    ),
    (NetVerdict.DEGRADED, _Outcome.SERVER): (
        NetVerdict.DEGRADED,
        Agreement.AGREES,
        "The configuration predicts intermittent failures, but none occurred",
    ),
    (NetVerdict.DEGRADED, _Outcome.STRANGER): (NetVerdict.UNKNOWN, Agreement.CONTRADICTS, _INTERCEPTED),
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
    (NetVerdict.DEGRADED, _Outcome.SOMETIMES): (
        NetVerdict.DEGRADED,
        Agreement.AGREES,
        "as the configuration predicts",
    ),
    (NetVerdict.BLOCKED, _Outcome.SERVER): (NetVerdict.UNKNOWN, Agreement.CONTRADICTS, _ANALYSIS_WRONG),
    (NetVerdict.BLOCKED, _Outcome.STRANGER): (NetVerdict.UNKNOWN, Agreement.CONTRADICTS, _INTERCEPTED),
    (NetVerdict.BLOCKED, _Outcome.STALLED): (NetVerdict.UNKNOWN, Agreement.CONTRADICTS, _ANALYSIS_WRONG),
    (NetVerdict.BLOCKED, _Outcome.REFUSED): (
        NetVerdict.BLOCKED,
        Agreement.CONTRADICTS,
        "The configuration predicts a timeout; a firewall rejects the connection, or the prediction is wrong",
    ),
    (NetVerdict.BLOCKED, _Outcome.LOST): (NetVerdict.BLOCKED, Agreement.AGREES, "as the configuration predicts"),
    (NetVerdict.BLOCKED, _Outcome.SOMETIMES): (NetVerdict.UNKNOWN, Agreement.CONTRADICTS, _ANALYSIS_WRONG),
}
"""The result for each static verdict and probe result: verdict, agreement and reason."""
