"""Problems that one command found and others show, until a repair or a check that could have seen them clears them."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import datetime, timedelta

from hsmctl.base.findings import FindingLevel
from hsmctl.base.json_encoding import encoded
from hsmctl.cluster.rules.client_addresses import address_problems, refusal
from hsmctl.host.rules.client_check import ClientFinding
from hsmctl.state.rules.past_check import KEYS, POLICIES, USERS, KnownProblem, addresses_of
from hsmctl.sync.rules.cluster_evidence import (
    ClusterEvidence,
    CoverageFinding,
    EvidenceKind,
    EvidenceLevel,
    EvidenceSeverity,
)
from hsmctl.sync.rules.cluster_verdict import CoverageReport
from hsmctl.sync.rules.stored_findings import from_details, to_details

RECENT = timedelta(hours=24)
"""For how long the result of one command is shown by the others."""
CLIENT, LOGIN = "client", "login"
"""The first words of the subjects of a client host and of a password."""
CHECK, GAP, LISTING = "check", "gap", "listing"
"""Subjects of notes, which are no problems: when the problems of a whole check were last stored, what kept a check from
seeing everything, and when checks listed the same missing keys."""
_MOST = 100
"""The most problems that are stored about one subject."""
_LISTINGS, _BETWEEN_LISTINGS = 13, timedelta(minutes=5)
"""The times of an hour of listings are kept, as far back as counts are read."""

Seen = Mapping[str, Sequence[CoverageFinding | str]]
"""The problems of each subject that a command can judge; none if it is fine."""


def keys_of(user: str) -> str:
    """The subject of the keys that a crypto user lists. A check as another user cannot clear their problems."""
    return f"{KEYS} of {user}"


def login_of(user: str) -> str:
    """The subject of a crypto user's password."""
    return f"{LOGIN} of {user}"


def of_client(host: str, findings: Sequence[ClientFinding]) -> Seen:
    """What a check of a client host says about it."""
    failures = [f"client {host}: {finding.says}" for finding in findings if finding.level is FindingLevel.BAD]
    seen = {f"{CLIENT} {host}": failures}
    for finding in findings:
        if (finding.component, finding.what) == ("cli", "addresses"):
            is_outdated = finding.level is FindingLevel.WARN
            seen[addresses_of(host)] = [refusal(host, finding.says)] if is_outdated else []
    return seen


def seen_in(report: CoverageReport) -> Seen:
    """What a check can say about each subject. One that was not seen on every HSM is never fine."""
    evidence = report.evidence
    read: dict[str, object] = {USERS: evidence.users, POLICIES: evidence.anchors, KEYS: evidence.keys}
    read |= {subject(user): evidence.keys for user in evidence.as_users for subject in (keys_of, login_of)}
    everywhere = (evidence.connected or 0) >= len(evidence.active)
    unseen = {subject_of(each) for each in report.findings if each.severity is EvidenceSeverity.UNSEEN}
    seen: dict[str, list[CoverageFinding]] = {
        name: [] for name, part in read.items() if part is not None and everywhere and name not in unseen
    }
    for each in filter(is_kept, report.findings):
        seen.setdefault(subject_of(each), []).append(each)
    return {**seen, **addresses_seen(evidence)}


def addresses_seen(evidence: ClusterEvidence) -> dict[str, list[str]]:
    """What a check can say about the addresses of its client host. One that misses HSMs has a finding already."""
    if evidence.configured is None:
        return {}
    problems = address_problems(evidence.host, evidence.hsms, evidence.configured)
    if problems and (evidence.connected or 0) < len(evidence.active):
        return {}
    return {addresses_of(evidence.host): problems}


def is_kept(finding: CoverageFinding) -> bool:
    """Whether a finding is stored for commands that do not read its subject."""
    wrong = finding.severity in (EvidenceSeverity.DRIFT, EvidenceSeverity.ATTRIBUTES)
    return bool(subject_of(finding)) and (
        wrong or (finding.kind is EvidenceKind.CONNECTION and bool(finding.listed_by))
    )


def subject_of(finding: CoverageFinding) -> str:
    """The subject of a finding; empty for what AWS reports, which `status` reads itself."""
    if finding.source is EvidenceLevel.HOST:
        return USERS if finding.kind is EvidenceKind.USER else POLICIES
    if finding.listed_by:
        return (keys_of if finding.kind is EvidenceKind.KEY else login_of)(finding.listed_by)
    return KEYS if finding.source is EvidenceLevel.LOGIN else ""


def is_itemized(checked_at: datetime, known: Sequence[KnownProblem]) -> bool:
    """Whether the problems of a check were stored one by one. Then those count, and not its verdict."""
    return any(each.subject == CHECK and each.at >= checked_at for each in known)


def check_notes(report: CoverageReport, now: datetime) -> list[KnownProblem]:
    """The note that says how much of a check's verdict its stored problems explain."""
    others = [each for each in report.problems if not is_kept(each) and each.kind is not EvidenceKind.COUNT]
    if not others:
        return [KnownProblem(CHECK, now, "")] if report.problems else []
    if all(each.severity is EvidenceSeverity.UNSEEN for each in others):
        return [KnownProblem(GAP, now, "", to_details(each)) for each in others[:_MOST]]
    return []


def gaps_of(checked_at: datetime, known: Sequence[KnownProblem]) -> list[CoverageFinding]:
    """What a check could not see, if all else that it found was stored one by one."""
    notes = (each for each in known if each.subject == GAP and each.at >= checked_at)
    return list(filter(None, map(stored_finding, notes)))


def to_store(seen: Seen, known: Sequence[KnownProblem], now: datetime) -> Iterator[KnownProblem]:
    """The problems as they are stored."""
    earlier = _by_identity(known)
    for subject, found in seen.items():
        for each in found[:_MOST]:
            if isinstance(each, str):
                yield KnownProblem(subject, now, each)
            else:
                yield KnownProblem(subject, now, each.sentence, to_details(_dated(each, earlier, now)))
        if more := len(found[_MOST:]):
            yield KnownProblem(subject, now, f"{more:,} more problems with {subject}")


def dated(report: CoverageReport, known: Sequence[KnownProblem], now: datetime) -> CoverageReport:
    """The report, with each problem as old as the first check that found it, unless its evidence is older."""
    earlier = _by_identity(known)
    found = (_dated(each, earlier, now) if is_kept(each) else each for each in report.findings)
    return replace(report, findings=tuple(found))


def _by_identity(known: Sequence[KnownProblem]) -> Mapping[object, CoverageFinding]:
    return {found.identity: found for each in known if each.says and (found := stored_finding(each))}


def _dated(finding: CoverageFinding, known: Mapping[object, CoverageFinding], now: datetime) -> CoverageFinding:
    """The finding with its first time. A command that only lists users keeps the HSM that a check has named."""
    earlier = known.get(finding.identity, finding)
    if finding.troubles and finding.troubles == earlier.troubles and len(finding.clues) <= 1:
        finding = replace(earlier, effect=finding.effect)
    return replace(finding, since=min(finding.since or now, earlier.since or now))


def listed_at(evidence: ClusterEvidence, known: Sequence[KnownProblem]) -> tuple[datetime, ...]:
    """When earlier checks listed exactly these missing keys, with no other result in between."""
    for each in known:
        match each.details:
            case {"keys": digest, "times": [*times]} if each.subject == LISTING and digest == _digest(evidence):
                return tuple(map(datetime.fromisoformat, times))
    return ()


def listing_note(evidence: ClusterEvidence, now: datetime) -> KnownProblem:
    """The note that this check listed these missing keys."""
    times = evidence.listed_at
    if not times or now - times[-1] >= _BETWEEN_LISTINGS:
        times = (*times, now)[-_LISTINGS:]
    return KnownProblem(LISTING, now, "", encoded({"keys": _digest(evidence), "times": times}))


def _digest(evidence: ClusterEvidence) -> str:
    names = (*sorted(key.reference for key in evidence.missing_keys), *sorted(evidence.active), *evidence.as_users)
    return hashlib.sha256(" ".join(names).encode(errors="replace")).hexdigest()


def stored_finding(problem: KnownProblem) -> CoverageFinding | None:
    """The finding behind a stored problem; None if only its sentence was stored, or another version stored it."""
    return from_details(problem.details)
