"""Everything that is wrong with a real cluster, or could not be seen, according to its evidence."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from hsmctl.aws.metrics import Samples
from hsmctl.base.evidence import Grade
from hsmctl.base.text_format import shell_word
from hsmctl.host.rules.mtls import MtlsEnforcement
from hsmctl.host.rules.quorum import QuorumValues, approvers, disputed, largest
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import FULL, INCONSISTENT, UNKNOWN, HsmUser, Role, Trouble
from hsmctl.sync.rules.cluster_evidence import (
    KEY_METRIC,
    REPAIRABLE,
    SESSION,
    USER_METRIC,
    ClusterEvidence,
    CoverageFinding,
    EvidenceKind,
    EvidenceLevel,
    EvidenceSeverity,
)

_MATERIAL = frozenset(
    {"check-value", "modulus", "public-exponent", "ec-point", "curve", "key-type", "class", "key-length-bytes"}
)
"""Attributes of the key value. If they differ, HSMs hold different keys under one reference."""


def cluster_findings(evidence: ClusterEvidence) -> Iterator[CoverageFinding]:
    """Every finding, in the order of the checks."""
    yield from _connections(evidence)
    yield from _sick_hsms(evidence)
    yield from _silent_counts(evidence)
    yield from _counts(evidence)
    yield from _users(evidence.users or ())
    if evidence.users is not None and evidence.values:
        yield from _quorum(evidence.users, evidence.values)
    yield from _mtls(evidence)
    for key in evidence.keys or ():
        yield from _key(key)
    yield from _missed_changes(evidence)


def _connections(evidence: ClusterEvidence) -> Iterator[CoverageFinding]:
    """Levels of evidence that failed, and HSMs that the client host does not see."""
    kind, connected, active = EvidenceKind.CONNECTION, evidence.connected, len(evidence.active)
    for level, why in evidence.failures.items():
        yield CoverageFinding(kind, level, why, EvidenceSeverity.UNSEEN, level)
    if connected is not None and connected < active - len(evidence.unhealthy):
        says = f"connected to {connected} of {active} ACTIVE HSMs; its report covers only those"
        repair = f"hsmctl net probe --client {shell_word(evidence.host)}"
        yield CoverageFinding(kind, evidence.host, says, EvidenceSeverity.UNSEEN, EvidenceLevel.HOST, repair=repair)
    for hsm_id in evidence.moving:
        says = "being added or removed: it may miss changes of users and policies made now"
        yield CoverageFinding(kind, hsm_id, says, EvidenceSeverity.NOTE, EvidenceLevel.CONTROL)


def _sick_hsms(evidence: ClusterEvidence) -> Iterator[CoverageFinding]:
    """HSMs that AWS reports as unhealthy or DEGRADED. No client is the cause of what they do not answer."""
    kind, level = EvidenceKind.HSM, EvidenceLevel.CONTROL
    for hsm_id in evidence.unhealthy:
        says = "AWS reports it as unhealthy and replaces it; what it holds was not seen"
        yield CoverageFinding(kind, hsm_id, says, EvidenceSeverity.UNSEEN, level)
    for hsm_id in evidence.degraded:
        yield CoverageFinding(kind, hsm_id, "AWS reports it as DEGRADED", EvidenceSeverity.NOTE, level)


def _silent_counts(evidence: ClusterEvidence) -> Iterator[CoverageFinding]:
    """HSMs without a count, unless a client host that is connected to all HSMs reports what the count would show."""
    connected = (evidence.connected or 0) >= len(evidence.active)
    reported = {KEY_METRIC: evidence.keys is not None, USER_METRIC: evidence.users is not None}
    for metric, counts in evidence.counts.items():
        silent = sorted({*evidence.active} - {*counts, *evidence.unhealthy})
        if silent and not (connected and reported.get(metric)):
            says = f"{', '.join(silent)} did not publish the metric recently"
            yield CoverageFinding(EvidenceKind.COUNT, metric, says, EvidenceSeverity.UNSEEN, EvidenceLevel.CONTROL)


def _counts(evidence: ClusterEvidence) -> Iterator[CoverageFinding]:
    """Counts that differ between HSMs. They are minutes old, so they are a hint and not a proof."""
    for metric, counts in evidence.counts.items():
        seen = {hsm_id: number for hsm_id, number in counts.items() if hsm_id in evidence.active}
        if len(set(seen.values())) > 1:
            severity = EvidenceSeverity.DRIFT if metric in evidence.lasting else EvidenceSeverity.NOTE
            level, grade = EvidenceLevel.CONTROL, Grade.INFERRED
            yield CoverageFinding(EvidenceKind.COUNT, metric, odd_ones(seen), severity, level, grade)


def odd_ones(counts: Mapping[str, int]) -> str:
    """The counts with their HSMs, rarest count first: `32 on hsm-1; 5,310 on the 2 others`."""
    holders: dict[int, list[str]] = {}
    for hsm_id, number in sorted(counts.items()):
        holders.setdefault(number, []).append(hsm_id)
    *odd, (common, others) = sorted(holders.items(), key=lambda each: (len(each[1]), each[0]))
    rest = others[0] if len(others) == 1 else f"the {len(others)} others"
    return "; ".join([*(f"{number:,} on {', '.join(names)}" for number, names in odd), f"{common:,} on {rest}"])


def _users(users: Sequence[HsmUser]) -> Iterator[CoverageFinding]:
    """Users who are locked or differ between HSMs."""
    for user in users:
        for trouble in user.troubles:
            known = trouble is not Trouble.UNKNOWN
            severity = EvidenceSeverity.DRIFT if known else EvidenceSeverity.UNSEEN
            repair = f"hsmctl {trouble.repair} {shell_word(user.name)}" if known else ""
            yield CoverageFinding(EvidenceKind.USER, user.name, trouble, severity, EvidenceLevel.HOST, repair=repair)


def _quorum(users: Sequence[HsmUser], values: QuorumValues) -> Iterator[CoverageFinding]:
    """Quorum values that differ between HSMs, and fewer approvers than the largest value plus one."""
    kind, level = EvidenceKind.QUORUM, EvidenceLevel.HOST
    for service in disputed(values):
        says, repair = "the HSMs require different numbers of approvals", f"hsmctl quorum set {service} NUMBER"
        yield CoverageFinding(kind, service, says, EvidenceSeverity.DRIFT, level, repair=repair)
    needed, able = largest(values), len(approvers(users))
    if needed and able <= needed:
        admins = sum(user.role == Role.ADMIN for user in users)
        says = f"{able} of {admins} admins can approve; {needed + 1} needed (one spare)"
        severity = EvidenceSeverity.NOTE if able == needed else EvidenceSeverity.DRIFT
        yield CoverageFinding(kind, f"M={needed}", says, severity, level, repair="hsmctl quorum register NAME")


def _mtls(evidence: ClusterEvidence) -> Iterator[CoverageFinding]:
    """MTLS enforcement that differs between HSMs, and trust anchors that an HSM lacks."""
    kind, enforcement = EvidenceKind.ANCHOR, evidence.enforcement
    if enforcement not in ("", *MtlsEnforcement):
        says, repair = f"mTLS enforcement is {enforcement}", "hsmctl mtls enforce or hsmctl mtls release"
        yield CoverageFinding(kind, "enforcement", says, EvidenceSeverity.DRIFT, EvidenceLevel.LOGIN, repair=repair)
    for anchor in evidence.anchors or ():
        if anchor.coverage != FULL:
            says, severity = f"coverage {anchor.coverage}", _severity(anchor.coverage)
            repair = "hsmctl mtls register FILE"
            yield CoverageFinding(kind, anchor.reference, says, severity, EvidenceLevel.HOST, repair=repair)


def _severity(coverage: str) -> EvidenceSeverity:
    """The severity of a coverage that is not full."""
    return EvidenceSeverity.UNSEEN if coverage == UNKNOWN else EvidenceSeverity.DRIFT


def _key(key: ReportedKey) -> Iterator[CoverageFinding]:
    """The findings about one key. A missing or different key value has no repair: that would change the key itself."""

    def finding(says: str, severity: EvidenceSeverity, repair: str = "") -> CoverageFinding:
        name = key.label or key.reference
        return CoverageFinding(EvidenceKind.KEY, name, says, severity, EvidenceLevel.LOGIN, repair=repair)

    if key.coverage not in (FULL, SESSION):
        yield finding(f"coverage {key.coverage} ({key.reference})", _severity(key.coverage))
    for user, coverage in {**key.owners, **key.shared}.items():
        if coverage not in (FULL, SESSION):
            shared, name = user in key.shared and user not in key.owners, shell_word(user)
            repair = f"hsmctl sync repair {key.reference} --share {name} (or --unshare {name})" if shared else ""
            yield finding(f"coverage {coverage} for {user}", EvidenceSeverity.DRIFT, repair)
    if material := [each for each in key.differing if each in _MATERIAL]:
        yield finding(f"different key value: {', '.join(material)} {INCONSISTENT}", EvidenceSeverity.DRIFT)
    if others := [each for each in key.differing if each not in _MATERIAL]:
        mendable = next((each for each in others if each in REPAIRABLE), "")
        repair = f"hsmctl sync repair {key.reference} --set {mendable}=VALUE" if mendable else ""
        yield finding(f"{', '.join(others)} {INCONSISTENT}", EvidenceSeverity.ATTRIBUTES, repair)


def _missed_changes(evidence: ClusterEvidence) -> Iterator[CoverageFinding]:
    """The HSM whose audit log lacks a change of a user who differs. It is a hint only: log entries can get lost."""
    differing = {user.name for user in evidence.users or () if not user.sound}
    differing |= {""} if disputed(evidence.values or {}) else set()
    for each in evidence.missed:
        if each.user.lower() in differing:
            says = f"{each.hsm_id} did not log: {each.what}, {each.at:%Y-%m-%d %H:%M} UTC ({each.others} did)"
            severity, level, grade = EvidenceSeverity.NOTE, EvidenceLevel.CONTROL, Grade.INFERRED
            yield CoverageFinding(EvidenceKind.AUDIT, each.user or "quorum", says, severity, level, grade)


def latest(samples: Samples) -> Mapping[str, int]:
    """The latest value of each HSM."""
    return {hsm_id: int(values[-1].value) for hsm_id, values in samples.items() if values}


def differs_throughout(samples: Samples) -> bool:
    """Whether two HSMs differed during the whole period. A short difference is normal after a key was created."""
    spans = [[each.value for each in values] for values in samples.values() if values]
    return bool(spans) and max(min(span) for span in spans) > min(max(span) for span in spans)
