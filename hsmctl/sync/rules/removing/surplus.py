"""Keeps it as an open problem that an HSM may have a key or user which no check has listed on another.

Mostly the HSM counts more of them than the others, which is a *surplus*. One that is out of step while some keys are
unlisted is treated alike, because that can hide a surplus.

    the HSM works, and its counts equal the others'      the problem ends
    the decision finds nothing at risk, without a doubt  it ends
    the problems of listed keys or users account for it  it ends, and these go on
    hsmctl deletes the HSM                               it ends
    it has left, and its last counts were equal          it ends (`healed_surplus.py`)
    it has left in another way                           something may be lost; only a dismissal ends it

The subject is stored with the topic TOKENS.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime

from hsmctl.aws.cluster import Backup, BackupState, Cluster
from hsmctl.base.command import Command
from hsmctl.base.json_encoding import json_value
from hsmctl.base.text_format import list_names
from hsmctl.base.typed_json import read_as
from hsmctl.cluster.rules.count_gaps import FRESH
from hsmctl.cluster.rules.safety_checks import existing_hsms
from hsmctl.state.rules.observation import NEVER, Observation, Scope, Sighting, StoredFinding, Subject, Topic, keys_of
from hsmctl.state.rules.open_problems import OpenProblem
from hsmctl.state.rules.roster import Roster
from hsmctl.sync.rules.evidence.cluster_evidence import (
    GONE,
    KEY_METRIC,
    SURPLUS,
    EvidenceKind,
    NextStep,
    StepAction,
    SyncFinding,
    SyncSeverity,
    format_minute,
)
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.evidence.unlisted_owners import lacked_keys
from hsmctl.sync.rules.removing.decision import LeavingHsm
from hsmctl.sync.rules.removing.last_copy import CopyAtRisk


@dataclass(frozen=True, kw_only=True)
class _Details:
    has_key: bool = False
    has_user: bool = False
    is_counted: bool = False
    """Whether the counts have shown it, and not only that the HSM was out of step."""
    counted_until: datetime | None = None
    """When the HSM's counts ended; None while they go on."""


def open_surpluses(problems: Iterable[OpenProblem]) -> dict[str, OpenProblem]:
    """Return those of the problems that are about a surplus, by HSM id."""
    return {problem.finding.name: problem for problem in problems if problem.finding.cause == SURPLUS}


def hsms_ahead(report: CoverageReport) -> set[str]:
    """Return the HSMs that a check has found to count more keys or users than all others, and not just for a moment."""
    hsm_ids = set()
    for finding in report.findings:
        if finding.kind is EvidenceKind.COUNT and finding.hsms and _has_lasted(finding, report.evidence.at):
            ahead_ids = {*report.evidence.counts.get(finding.name, ())} - {*finding.hsms}
            if len(ahead_ids) == 1:
                hsm_ids |= ahead_ids
    return hsm_ids


def _has_lasted(gap: SyncFinding, now: datetime | None) -> bool:
    """Return whether a gap is more than a lag. One of users can stay a note, because only 15 minutes are read."""
    if gap.severity is not SyncSeverity.NOTE:
        return True
    return gap.name != KEY_METRIC and bool(now and gap.since and now - gap.since >= 2 * FRESH)


def surplus_observation(hsms: Iterable[LeavingHsm], now: datetime) -> Observation:
    """Return what has changed for these HSMs since it was stored; the observation is empty if nothing has."""
    findings = []
    sightings = {}
    for hsm in hsms:
        stored = open_surpluses(hsm.decision.problems).get(hsm.hsm_id)
        copies = [] if hsm.has_equal_counts and not hsm.has_failed else list(hsm.copies_at_risk())
        if unnamed_copies := [copy for copy in copies if not _has_own_problem(copy, hsm)]:
            finding = _finding(hsm, unnamed_copies, stored)
            if stored is None or stored.finding.details != finding.details:
                findings.append(finding)
        elif stored and (any(copy.surplus or copy.is_user for copy in copies) or _was_compared(hsm, _details(stored))):
            sightings[stored.finding.problem_id] = Sighting.IN_ORDER
    return Observation(at=now, scope=Scope(), findings=tuple(findings), sightings=sightings)


def _has_own_problem(copy: CopyAtRisk, hsm: LeavingHsm) -> bool:
    """Return whether the problems of listed keys or users account for it, and know that only this HSM has them."""
    findings = (problem.finding for problem in hsm.decision.unshown)
    sole = [finding for finding in findings if finding.is_partial and {*finding.hsms} == hsm.decision.staying_ids]
    sole_users = sum(finding.subject.topic is Topic.USERS for finding in sole)
    if copy.is_user:
        return 0 < hsm.extra_users <= sole_users
    return copy.is_out_of_reach or 0 < copy.surplus <= len(sole) - sole_users


def _was_compared(hsm: LeavingHsm, stored: _Details) -> bool:
    has_user_counts = bool(hsm.counts.free_users.get(hsm.hsm_id))
    return not hsm.doubt and bool(hsm.decision.staying_ids) and (has_user_counts or not stored.has_user)


def _finding(hsm: LeavingHsm, copies: Sequence[CopyAtRisk], stored: OpenProblem | None) -> StoredFinding:
    has_ended = hsm.last_counted_at != NEVER and hsm.decision.now - hsm.last_counted_at > FRESH
    is_inferred = _is_inferred(hsm, stored)
    details = _Details(
        has_key=not all(copy.is_user for copy in copies),
        has_user=any(copy.is_user for copy in copies),
        is_counted=any(copy.is_user or not (copy.has_missed_key or is_inferred) for copy in copies),
        counted_until=hsm.last_counted_at if has_ended and hsm.has_failed else None,
    )
    subject = Subject(Topic.TOKENS, f"{SURPLUS} {hsm.hsm_id}")
    return StoredFinding(
        subject=subject,
        problem_id=" ".join(subject),
        says="; ".join(copy.says for copy in copies),
        name=hsm.hsm_id,
        cause=SURPLUS,
        details=json_value(details),
    )


def _is_inferred(hsm: LeavingHsm, stored: OpenProblem | None) -> bool:
    """Return whether its total is equal, and the key that it once lacked was not listed again, so may be back."""
    lacked = lacked_keys(hsm.decision.problems, hsm.hsm_id)
    if not lacked or hsm.totals.surplus:
        return False
    if stored and _details(stored).is_counted:
        return False
    if stored and all(problem.found_in.at <= stored.found_in.at for problem in lacked):
        return True
    unlisted = {keys_of(owner) for owner in hsm.decision.unlisted_owners or ()}
    return all(problem.finding.subject in unlisted for problem in lacked)


def _details(problem: OpenProblem) -> _Details:
    return read_as(_Details, problem.finding.details or {})


def is_extra_count(finding: StoredFinding, cluster: Cluster) -> bool:
    """Return whether it says that a present HSM counts more keys or users than the others."""
    if finding.cause != SURPLUS or all(hsm.hsm_id != finding.name for hsm in existing_hsms(cluster)):
        return False
    return read_as(_Details, finding.details or {}).is_counted


def departed_surpluses(problems: Iterable[OpenProblem], cluster: Cluster) -> list[OpenProblem]:
    """Return the problems whose HSM has left. While it is there, the counts and its failure say what is wrong."""
    present_ids = {hsm.hsm_id for hsm in existing_hsms(cluster)}
    return [problem for hsm_id, problem in open_surpluses(problems).items() if hsm_id not in present_ids]


def loss_findings(
    problems: Iterable[OpenProblem], cluster: Cluster, roster: Roster, backups: Sequence[Backup]
) -> Iterator[SyncFinding]:
    """Say for each of the `departed_surpluses` what may be lost, and where it may still be."""
    for problem in departed_surpluses(problems, cluster):
        hsm_id = problem.finding.name
        details = _details(problem)
        what = " or ".join(["key"] * details.has_key + ["user"] * details.has_user) or "key"
        why = f"counted more {what.replace(' or', 's or')}s than the others"
        if not details.is_counted:
            why = "was out of step with the others"
        says = f"may be lost: {hsm_id} {why}, and has left the cluster"
        successions = (new.first_seen for old, new in roster.replacements() if old.hsm_id == hsm_id)
        if backup_ids := _backups_until(backups, details.counted_until or next(successions, None)):
            says += f" (backups that may have it: {list_names(backup_ids)})"
        yield SyncFinding(
            EvidenceKind.KEY if details.has_key else EvidenceKind.USER,
            hsm_id,
            says,
            SyncSeverity.DRIFT if details.is_counted else SyncSeverity.UNSEEN,
            EvidenceLevel.CONTROL,
            headline=f"A {what} {says}",
            cause=GONE,
            since=problem.found_in.at,
            effect=f"Found at {format_minute(problem.found_in.at)}: {problem.finding.says}.",
            steps=_loss_steps(hsm_id, cluster.cluster_id),
        )


def _backups_until(backups: Sequence[Backup], end: datetime | None) -> list[str]:
    """Return the ids of the READY backups up to that time, newest first; when the key was made is unknown."""
    dated_ids = [
        (backup.created, backup.backup_id)
        for backup in backups
        if backup.state is BackupState.READY and backup.created and backup.created <= (end or backup.created)
    ]
    return [backup_id for _, backup_id in sorted(dated_ids, reverse=True)]


def _loss_steps(hsm_id: str, cluster_id: str) -> tuple[NextStep, NextStep]:
    backups = Command("backup list", cluster=cluster_id)
    advice = "Keep one from expiring, and restore it into a new cluster: hsmctl help recovery"
    dismiss = Command("sync dismiss", hsm_id, cluster=cluster_id, options={"--reason": "nothing is missing"})
    return (
        NextStep(StepAction.REPAIR, "Find a backup that has it", advice, backups, due=True),
        NextStep(StepAction.RELEASE, "Dismiss the problem", "Only if no application misses it.", dismiss, due=True),
    )
