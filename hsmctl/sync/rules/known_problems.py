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
from hsmctl.sync.rules.evidence.cluster_evidence import (
    COPYING,
    ClusterEvidence,
    CoverageFinding,
    EvidenceKind,
    EvidenceLevel,
    EvidenceSeverity,
)
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.evidence.key_ages import KeyListing
from hsmctl.sync.rules.evidence.stored_findings import from_details, to_details

RECENT = timedelta(hours=24)
"""For how long the result of one command is shown by the others."""
CLIENT = "client"
"""The first word of the subject of a client host."""
LOGIN = "login"
"""The first word of the subject of a password."""

# The subjects of notes, which are no problems.
CHECK = "check"
"""When the problems of a whole check were last stored."""
GAP = "gap"
"""What kept a check from seeing everything."""
LISTING = "listing"
"""When checks listed the same missing keys."""
INVENTORY = "inventory"
"""The keys that the last check listed."""

_MOST_STORED = 100
"""The most problems that are stored about one subject."""
_BETWEEN_LISTINGS = timedelta(minutes=5)
_LISTINGS = 13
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
        if finding.what == "addresses":
            problems = seen.setdefault(addresses_of(host), [])
            if finding.component == "cli" and finding.level is FindingLevel.WARN:
                problems.append(refusal(host, finding.says))
    return seen


def seen_in(report: CoverageReport) -> Seen:
    """What a check can say about each subject. One that was not seen on every HSM is never fine."""
    problems_by_subject: dict[str, list[CoverageFinding]] = {subject: [] for subject in _fully_seen_subjects(report)}
    for finding in filter(is_kept, report.findings):
        problems_by_subject.setdefault(subject_of(finding), []).append(finding)
    return {**problems_by_subject, **addresses_seen(report.evidence)}


def _fully_seen_subjects(report: CoverageReport) -> list[str]:
    evidence = report.evidence
    if (evidence.connected or 0) < len(evidence.active):
        return []
    subjects = []
    if evidence.users is not None:
        subjects.append(USERS)
    if evidence.anchors is not None:
        subjects.append(POLICIES)
    if evidence.keys is not None:
        subjects.append(KEYS)
        for user in evidence.as_users:
            subjects += [keys_of(user), login_of(user)]
    with_gaps = {subject_of(finding) for finding in report.findings if finding.severity is EvidenceSeverity.UNSEEN}
    return [subject for subject in subjects if subject not in with_gaps]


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
    if not subject_of(finding):
        return False
    is_wrong = finding.severity in (EvidenceSeverity.DRIFT, EvidenceSeverity.ATTRIBUTES)
    is_refused_password = finding.kind is EvidenceKind.CONNECTION and bool(finding.listed_by)
    return is_wrong or is_refused_password or finding.cause == COPYING


def subject_of(finding: CoverageFinding) -> str:
    """The subject of a finding; empty for what AWS reports, which `status` reads itself."""
    if finding.source is EvidenceLevel.HOST:
        return USERS if finding.kind is EvidenceKind.USER else POLICIES
    if finding.listed_by:
        if finding.kind is EvidenceKind.KEY:
            return keys_of(finding.listed_by)
        return login_of(finding.listed_by)
    return KEYS if finding.source is EvidenceLevel.LOGIN else ""


def is_itemized(checked_at: datetime, stored: Sequence[KnownProblem]) -> bool:
    """Whether the problems of a check were stored one by one. Then those count, and not its verdict."""
    return any(problem.subject == CHECK and problem.at >= checked_at for problem in stored)


def check_notes(report: CoverageReport, now: datetime) -> list[KnownProblem]:
    """The note that says how much of a check's verdict its stored problems explain."""
    if not report.problems:
        return []
    not_stored = [
        finding for finding in report.problems if not is_kept(finding) and finding.kind is not EvidenceKind.COUNT
    ]
    if not not_stored:
        return [KnownProblem(CHECK, now, "")]
    if all(finding.severity is EvidenceSeverity.UNSEEN for finding in not_stored):
        return [KnownProblem(GAP, now, "", to_details(finding)) for finding in not_stored[:_MOST_STORED]]
    return []


def gaps_of(checked_at: datetime, stored: Sequence[KnownProblem]) -> list[CoverageFinding]:
    """What a check could not see, if all else that it found was stored one by one."""
    notes = (problem for problem in stored if problem.subject == GAP and problem.at >= checked_at)
    return list(filter(None, map(stored_finding, notes)))


def to_store(seen: Seen, stored: Sequence[KnownProblem], now: datetime) -> Iterator[KnownProblem]:
    """The problems as they are stored."""
    earlier = _by_identity(stored)
    for subject, problems in seen.items():
        for problem in problems[:_MOST_STORED]:
            if isinstance(problem, str):
                yield KnownProblem(subject, now, problem)
            else:
                yield KnownProblem(subject, now, problem.sentence, to_details(_dated(problem, earlier, now)))
        if more := len(problems[_MOST_STORED:]):
            yield KnownProblem(subject, now, f"{more:,} more problems with {subject}")


def dated(report: CoverageReport, stored: Sequence[KnownProblem], now: datetime) -> CoverageReport:
    """The report, with each problem as old as the first check that found it, unless its evidence is older."""
    earlier = _by_identity(stored)
    findings = []
    for finding in report.findings:
        if is_kept(finding):
            findings.append(_dated(finding, earlier, now))
        else:
            findings.append(finding)
    return replace(report, findings=tuple(findings))


def _by_identity(stored: Sequence[KnownProblem]) -> Mapping[object, CoverageFinding]:
    findings = (stored_finding(problem) for problem in stored if problem.says)
    return {finding.identity: finding for finding in findings if finding}


def _dated(
    finding: CoverageFinding, earlier_findings: Mapping[object, CoverageFinding], now: datetime
) -> CoverageFinding:
    """The finding with its first time. A command that only lists users keeps the HSM that a check has named."""
    earlier = earlier_findings.get(finding.identity, finding)
    same_user_troubles = bool(finding.troubles) and finding.troubles == earlier.troubles
    only_listed = len(finding.clues) <= 1
    if same_user_troubles and only_listed:
        finding = replace(earlier, effect=finding.effect)
    since = finding.since or now
    is_of_older_key = earlier.since and finding.made_after and earlier.since < finding.made_after
    if earlier.since and not is_of_older_key:
        since = min(since, earlier.since)
    return replace(finding, since=since)


def listed_at(evidence: ClusterEvidence, stored: Sequence[KnownProblem]) -> tuple[datetime, ...]:
    """When earlier checks listed exactly these missing keys, with no other result in between."""
    for problem in stored:
        match problem.details:
            case {"keys": digest, "times": [*times]} if problem.subject == LISTING and digest == _digest(evidence):
                return tuple(map(datetime.fromisoformat, times))
    return ()


def listing_note(evidence: ClusterEvidence, now: datetime) -> KnownProblem:
    """The note that this check listed these missing keys."""
    times = evidence.listed_at
    if not times or now - times[-1] >= _BETWEEN_LISTINGS:
        times = (*times, now)[-_LISTINGS:]
    return KnownProblem(LISTING, now, "", encoded({"keys": _digest(evidence), "times": times}))


def last_listing(stored: Sequence[KnownProblem]) -> KeyListing | None:
    """What the last check listed that reached every HSM."""
    return next((KeyListing.from_details(note.details) for note in stored if note.subject == INVENTORY), None)


def _digest(evidence: ClusterEvidence) -> str:
    names = (*sorted(key.reference for key in evidence.overdue_keys), *sorted(evidence.active), *evidence.as_users)
    return hashlib.sha256(" ".join(names).encode(errors="replace")).hexdigest()


def stored_finding(problem: KnownProblem) -> CoverageFinding | None:
    """The finding behind a stored problem; None if only its sentence was stored, or another version stored it."""
    return from_details(problem.details)
