"""What releases up to ee147d6c store, as observations: rows of problems on this machine, and verdicts of checks.

Both stay where they are, so such a release can go on using the folder and the bucket. Each is taken in once.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import datetime, timedelta
from typing import Any, NamedTuple

from hsmctl.base.text_format import brief, some
from hsmctl.state.rules.observation import (
    UNATTRIBUTED_KEYS,
    UNEXPLAINED_VERDICT,
    Finding,
    Memory,
    Method,
    Observation,
    Scope,
    SeenKey,
    Subject,
    Topic,
    sentence_finding,
)
from hsmctl.state.rules.past_check import Cell, PastCheck
from hsmctl.token.rules.key import Identity

_SAME_CHECK = timedelta(seconds=5)
"""How long after a check its rows were stored."""
_COPYING = "being copied"
_PARTIAL = ("missing", "lost", "half deleted", _COPYING)
UNFINISHED_VERDICTS = ("incomplete", "unknown")


class ProblemRow(NamedTuple):
    """A row of the tables `problems` and `detailed_problems`; one that says nothing is a note."""

    subject: str
    at: datetime
    says: str
    details: Any = None


def with_earlier_releases(memory: Memory, rows: Sequence[ProblemRow], checks: Sequence[PastCheck]) -> Memory:
    """The memory with those of the rows and recent checks that it does not have yet."""
    rows_by_time = defaultdict(list)
    for row in rows:
        if row.at > memory.rows_until:
            rows_by_time[row.at].append(row)
    new_checks = [check for check in checks if check.at not in memory.check_times]
    observations = [*memory.observations, *(_of_check(check, rows) for check in new_checks)]
    for at, rows_of_look in rows_by_time.items():
        observations += _of_rows(at, rows_of_look)
    return Memory(
        observations=tuple(sorted(observations, key=lambda look: look.position)),
        check_times=memory.check_times | {check.at for check in new_checks},
        rows_until=max([memory.rows_until, *rows_by_time]),
    )


def _of_check(check: PastCheck, rows: Sequence[ProblemRow]) -> Observation:
    """It does not say whose keys it listed, so it closes only other verdicts."""
    subjects = {UNEXPLAINED_VERDICT}
    subject = UNEXPLAINED_VERDICT
    is_finished = check.verdict not in UNFINISHED_VERDICTS
    if check.keys and is_finished:
        subjects.add(UNATTRIBUTED_KEYS)
    if check.keys and (is_finished or check.troubles):
        subject = UNATTRIBUTED_KEYS
    findings = list(_compared_keys(check))
    if not check.passed and (not findings or any(replica.keys is None for replica in check.replicas)):
        finding = sentence_finding(subject, f"sync check: {check.says}")
        findings.append(replace(finding, problem_id=f"{subject.topic} {check.verdict}"))
    if any(row.subject in ("check", "gap") and check.at <= row.at <= check.at + _SAME_CHECK for row in rows):
        findings = []  # the rows say more
    method = Method.READING if check.replicas else Method.REPORT
    return Observation(
        at=check.at,
        position=check.at,
        follows=check.at - timedelta.resolution,
        scope=Scope(method=method, subjects=frozenset(subjects)),
        findings=tuple(findings),
        verdict=check.verdict,
        says=check.says,
    )


def _compared_keys(check: PastCheck) -> Iterator[Finding]:
    hsm_ids = [replica.name for replica in check.replicas if replica.keys is not None]
    cells_by_key: dict[Identity, dict[str, Cell]] = defaultdict(dict)
    for trouble in check.troubles if check.replicas else ():
        cells_by_key[trouble.identity][trouble.replica] = trouble.cell
    for identity, cells in cells_by_key.items():
        worst = min(cells.values(), key=lambda cell: cell.rank)
        wrong_on = tuple(name for name, cell in cells.items() if cell is worst)
        cause = _COPYING if worst is Cell.HEALING else worst
        yield Finding(
            subject=UNATTRIBUTED_KEYS,
            problem_id=f"keys {identity.object_class} {identity}",
            says=f"sync check: key {brief(str(identity))} differs on {some(wrong_on)}: {cause}",
            name=str(identity),
            cause=cause,
            is_partial=cause in _PARTIAL,
            is_new=cause == _COPYING,
            hsms=wrong_on,
            holders=tuple(name for name in hsm_ids if name not in cells),
        )


def _of_rows(at: datetime, rows: Sequence[ProblemRow]) -> Iterator[Observation]:
    look = Observation(at=at, position=at, scope=Scope())
    findings: list[Finding] = []
    details = {}
    for row in rows:
        word, _, name = row.subject.partition(" ")
        if word in ("inventory", "listing"):
            details[word] = row.details
        elif word == "gap":
            findings += _findings(Subject(Topic.CHECK, row.details["source"]), row)
        elif word == Topic.PROBE:
            yield _of_probe(Subject(Topic.PROBE, name), row, look)
        elif row.says and word in (Topic.KEYS, Topic.LOGIN):
            findings += _findings(Subject(Topic(word), name.removeprefix("of ").lower()), row)
        elif row.says:
            findings += _findings(Subject(Topic(word), name), row)
    if any(finding.key and not finding.key.reference for finding in findings):
        look = replace(look, scope=Scope(method=Method.READING))
    yield replace(look, findings=tuple(findings), details=details)


def _of_probe(subject: Subject, row: ProblemRow, look: Observation) -> Observation:
    client = row.details["client"]
    if row.says:
        finding = replace(sentence_finding(subject, row.says), name=client, hsms=(row.details["hsm"],))
        look = replace(look, findings=(finding,))
    return replace(look, scope=Scope(subjects=frozenset({subject})), details=row.details, is_private=True)


def _findings(subject: Subject, row: ProblemRow) -> Iterator[Finding]:
    details = row.details
    if not isinstance(details, dict):
        yield sentence_finding(subject, row.says, cause=details or "")
        return
    if subject == UNATTRIBUTED_KEYS and details["kind"] != "key":
        subject = Subject(Topic.ENFORCEMENT)
    finding = Finding(
        subject=subject,
        problem_id=" ".join((*subject, details["kind"], details["name"])),
        says=row.says or details["headline"] or details["says"],
        name=details["name"],
        cause=details["cause"],
        is_partial=details["cause"] in _PARTIAL or "missing on some HSM" in details["says"],
        is_new=details["cause"] == _COPYING,
        hsms=tuple(details["hsms"]),
        details=details,
    )
    if subject.topic is not Topic.KEYS:
        yield finding
        return
    if not details["references"]:  # a reading of each HSM stored all keys under its first user
        finding = replace(finding, subject=UNATTRIBUTED_KEYS)
    for reference in details["references"] or [""]:
        key = SeenKey(label=finding.name, reference=reference)
        yield replace(finding, problem_id=f"{finding.problem_id} {reference}", key=key)
