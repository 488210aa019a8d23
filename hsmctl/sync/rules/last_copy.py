"""Whether HSMs that are to be removed may hold the last copy of a key.

Equal counts prove nothing: an HSM that has the only copy of one key and lacks another has as many keys as the others.
AWS reports that a key is not on every HSM, but not where it is. So such a key is at risk unless the evidence shows that
the removed HSMs lack it, or that a remaining one has it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from urllib.parse import quote

from hsmctl.base.evidence import Grade
from hsmctl.base.text_format import instant
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.plan import Precondition
from hsmctl.state.rules.observation import Topic
from hsmctl.state.rules.open_problems import OpenProblem
from hsmctl.sync.rules.evidence.cluster_evidence import (
    COPYING,
    CoverageFinding,
    EvidenceKind,
    EvidenceLevel,
    EvidenceSeverity,
)
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.evidence.key_location import HALF_DELETED, LOST, MISSING
from hsmctl.sync.rules.evidence.stored_findings import from_details

LAST_COPY_WAIVER = "--allow-last-copy"
UNCHECKED_WAIVER = "--allow-unequal"
_ABSENT = (MISSING, LOST, HALF_DELETED)
_SAME_VALUE = ("attributes", "sharing")
"""The causes with which every HSM has the key's value."""
_MOST_NAMED_KEYS = 3


@dataclass(frozen=True, kw_only=True)
class LastCopyInputs(Inputs):
    """What the check before a deletion needs."""

    leaving: tuple[str, ...]
    """The HSM of the step, and those that later steps delete."""
    keys: tuple[str, ...] = ()
    """The percent-encoded names of the keys at risk; a waiver covers these and no others."""
    unchecked_reason: str = ""
    """The operator's reason for going on if the keys cannot be checked."""


@dataclass(frozen=True, slots=True)
class KeyAtRisk:
    """A key that may be lost, and the finding that shows it."""

    name: str
    says: str


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyRisks:
    """What is known about the keys of the HSMs that are removed."""

    keys: tuple[KeyAtRisk, ...] = ()
    basis: str = ""
    """What was checked, or why no check was run."""
    failure: str = ""
    """Why a check that should have run has not seen the keys of every HSM."""


def at_risk_now(report: CoverageReport, leaving: Collection[str]) -> list[KeyAtRisk]:
    """The keys of a new check whose last copy may be on these HSMs."""
    remaining = {*report.evidence.active} - {*leaving}
    if not {*leaving} <= report.evidence.zones.keys():
        remaining = set()  # CloudHSM replaced one, and its replacement is deleted instead
    risky = (finding for finding in report.findings if _is_at_risk(finding, leaving, remaining))
    return [KeyAtRisk(finding.name, finding.sentence) for finding in risky]


def at_risk_earlier(problems: Sequence[OpenProblem], leaving: Collection[str]) -> Iterator[KeyAtRisk]:
    """The same for open problems. HSMs may have joined since, so none is taken to have a key."""
    for problem in problems:
        stored = problem.reading or problem.finding
        if stored.subject.topic is not Topic.KEYS or problem.vanished_in:
            continue
        if problem.reading and stored.is_partial and {*leaving} <= {*stored.hsms}:
            continue
        finding = from_details(stored.details)
        if finding is None or _is_at_risk(finding, leaving, ()):
            yield KeyAtRisk(stored.name or stored.says, f"{stored.says} (seen {instant(problem.found_in.at)})")


def why_incomplete(report: CoverageReport, leaving: Collection[str]) -> str:
    """What kept a check from seeing the keys of the ACTIVE HSMs and of those that are removed; else empty."""
    evidence = report.evidence
    if evidence.keys is None:
        return (
            evidence.failures.get(EvidenceLevel.LOGIN) or evidence.failures.get(EvidenceLevel.HOST) or report.headline
        )
    if EvidenceLevel.LOGIN in evidence.failures:
        return evidence.failures[EvidenceLevel.LOGIN]
    needed = {*evidence.active} | ({*leaving} & {*evidence.degraded})
    if (evidence.connected or 0) < len(needed):
        return f"{evidence.host} is connected to {evidence.connected} of {len(needed)} HSMs"
    for finding in report.findings:
        if finding.kind is EvidenceKind.KEY and finding.severity is EvidenceSeverity.UNSEEN:
            return finding.sentence
    return ""


def no_last_copy(cluster_id: str, risks: KeyRisks, inputs: LastCopyInputs) -> Precondition:
    """No key is known to be only on the HSMs that are removed."""
    names = tuple(sorted({quote(key.name, safe="", errors="replace") for key in risks.keys}))
    base = Precondition(
        key=SafetyCheck.LAST_COPY,
        what="no key is known to be only on the HSMs to be removed",
        problem="an HSM to be removed may hold the last copy of a key",
        holds=False,
        grade=Grade.INFERRED,
        inputs=replace(inputs, keys=names).stored(),
    )
    check = f"hsmctl sync check {cluster_id}"
    if risks.keys:
        sentences = [key.says for key in risks.keys[:_MOST_NAMED_KEYS]]
        if more := len(risks.keys[_MOST_NAMED_KEYS:]):
            sentences.append(f"and {more:,} more")
        fix = f"follow the steps of {check}, or {LAST_COPY_WAIVER} REASON if you accept losing these keys"
        return replace(base, why="; ".join(sentences), fix=fix, waiver=LAST_COPY_WAIVER)
    if risks.failure:
        unknown = replace(
            base,
            what="the remaining HSMs hold every key",
            unknown=True,
            why=f"unknown: {risks.failure}",
            fix=f"fix what {check} reports, or {UNCHECKED_WAIVER} REASON",
            waiver=UNCHECKED_WAIVER,
        )
        return unknown.waived_by(inputs.unchecked_reason)
    return replace(base, holds=True, why=risks.basis)


def with_earlier_waiver(repeated: Precondition, planned: Precondition) -> Precondition:
    """The repeated check, waived if the operator's reason was given for what it finds now."""
    if repeated.met:
        return repeated
    accepted_keys = {*LastCopyInputs.of(planned.inputs).keys}
    if planned.waived and {*LastCopyInputs.of(repeated.inputs).keys} <= accepted_keys:
        return repeated.waived_by(planned.waived)
    fix = (
        f"resume when hsmctl sync check passes, or abandon the operation and start again with {repeated.waiver} REASON"
    )
    return replace(repeated, fix=fix)


def _is_at_risk(finding: CoverageFinding, leaving: Collection[str], remaining: Collection[str]) -> bool:
    if finding.cause == COPYING:
        return True  # counts and logs are too late to show where a new key is
    if finding.kind is not EvidenceKind.KEY or finding.severity is not EvidenceSeverity.DRIFT:
        return False
    if finding.cause not in _ABSENT:
        return finding.cause not in _SAME_VALUE
    if {*leaving} <= {*finding.hsms}:
        return False
    # Without an HSM that is known to lack the key, the evidence says nothing about the others.
    if not finding.hsms:
        return True
    holders = {*remaining} - {*finding.hsms, *finding.candidates}
    return not holders
