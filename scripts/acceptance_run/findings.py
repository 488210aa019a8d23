"""Decides for each assumption of assumptions.md whether the run has confirmed or refuted it."""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from pathlib import Path
from typing import Any

ASSUMPTIONS_PAGE = Path(__file__).resolve().parents[2] / "hsmctl" / "manual" / "assumptions.md"

_NEEDS_FAULT = "it needs HSMs that differ, and nobody can cause that on AWS"
_NEEDS_AWS = "it needs a replacement that AWS begins"
_NEEDS_APPROVERS = "it needs approvers with registered keys, which the run does not set up"
UNTESTABLE = {
    "key-availability": _NEEDS_FAULT,
    "label-search": _NEEDS_FAULT,
    "key-sync-time": "it needs a key that an HSM has missed; the client itself copies a new key",
    "successor": _NEEDS_AWS,
    "during-replacement": _NEEDS_AWS,
    "key-quorum": _NEEDS_APPROVERS,
    "quorum-tokens": _NEEDS_APPROVERS,
    "mfa-approver": _NEEDS_APPROVERS,
    "slots": "it needs a host that serves two clusters",
    "key-replicate": "it needs a host that serves two clusters",
    "key-search": "it needs a cluster with thousands of keys",
    "busy-hsm": "it needs more load than one host makes",
    "client-certificates": "it needs enforced mutual TLS, which the run does not set up",
    "kms-import": "it would leave a KMS key that cannot be deleted for 7 days",
    "oracle-label": "it needs an Oracle database",
}
"""Why the run cannot test an assumption."""
NEVER_REFUTED = frozenset({"admin-keys", "cli-version", "parallel-hsms", "zones"})
"""hsmctl handles every answer, or the owner has chosen it, or the run would not have begun with another."""
NEVER_CONFIRMED = frozenset({"login-refusal", "permissions"})
"""The run tests only a part: one of three messages, and a role that may do more than `viewer`."""
_WARNING_REFUTES = frozenset({"permissions", "metric-period", "cli-interactive", "cli-config", "cli-keys"})
"""A warning of `doctor` about these refutes them. About the others it can have a harmless cause."""
_NEEDS_USE = frozenset({"mechanisms", "ml-dsa"})
"""`doctor` only lists the mechanisms, and a library can list one that it refuses."""


class Verdict(StrEnum):
    """The result for an assumption. Of several, the first in this order counts."""

    REFUTED = "refuted"
    CONFIRMED = "confirmed"
    OBSERVED = "observed"
    NOT_TESTED = "not tested"


@dataclass(frozen=True, slots=True)
class Evidence:
    """One answer that bears on an assumption. It has only fixed words and numbers."""

    verdict: Verdict
    says: str
    shape: Mapping[str, object] = field(default_factory=dict)
    source: str = "run"


def assumption_names() -> list[str]:
    """Return the names in the table of assumptions.md."""
    section = ASSUMPTIONS_PAGE.read_text().partition("\n## What hsmctl assumes\n")[2].partition("\n#")[0]
    return re.findall(r"^\| ([a-z][a-z-]*) \|", section, re.MULTILINE)


class Findings:
    """The evidence so far, by the name of its assumption."""

    def __init__(self) -> None:
        self.evidence: dict[str, list[Evidence]] = {name: [] for name in assumption_names()}

    def add(self, name: str, says: str, *, holds: bool | None, **shape: object) -> None:
        """Note what the run has seen; `holds` is None if that decides nothing."""
        verdict = {True: Verdict.CONFIRMED, False: Verdict.REFUTED, None: Verdict.NOT_TESTED}[holds]
        self.evidence[name].append(Evidence(_within_reach(name, verdict), says, shape))

    def add_from_doctor(self, results: Iterable[Mapping[str, Any]]) -> None:
        for result in results:
            if result["name"] in self.evidence:
                verdict = _doctors_verdict(result["name"], result["level"], result["says"])
                verdict = _within_reach(result["name"], verdict)
                says = result["says"].removeprefix("not tested: ")
                self.evidence[result["name"]].append(Evidence(verdict, says, source="doctor"))

    def copy_evidence(self) -> dict[str, list[Evidence]]:
        return {name: list(items) for name, items in self.evidence.items()}

    def decisive(self, name: str) -> Evidence:
        """Return the evidence that decides. One refutation outweighs all confirmations."""
        if name in UNTESTABLE and all(item.verdict is Verdict.NOT_TESTED for item in self.evidence[name]):
            return Evidence(Verdict.NOT_TESTED, UNTESTABLE[name])
        nothing = Evidence(Verdict.NOT_TESTED, "the step that tests it did not get that far")
        return min(self.evidence[name], key=lambda item: list(Verdict).index(item.verdict), default=nothing)


def _within_reach(name: str, verdict: Verdict) -> Verdict:
    """Turn a verdict that claims more than the run can test into an observation."""
    if name in NEVER_REFUTED and verdict is not Verdict.NOT_TESTED:
        return Verdict.OBSERVED
    if name in NEVER_CONFIRMED and verdict is Verdict.CONFIRMED:
        return Verdict.OBSERVED
    return verdict


def _doctors_verdict(name: str, level: str, says: str) -> Verdict:
    if says.startswith("a service control policy"):  # the organization's rules say nothing about AWS
        return Verdict.NOT_TESTED
    if name == "each-hsm" and level == "warn":  # one that lists too many HSMs works; that refutes hsm-info
        return Verdict.REFUTED if says.startswith("cloudhsm-cli fails") else Verdict.NOT_TESTED
    if level == "bad" or (level == "warn" and name in _WARNING_REFUTES):
        return Verdict.REFUTED
    if (level == "ok" and name not in _NEEDS_USE) or (level == "warn" and name in NEVER_REFUTED):
        return Verdict.CONFIRMED
    return Verdict.NOT_TESTED
