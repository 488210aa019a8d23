"""Converts the results that the releases up to 0.1.0 store into observations.

Those releases store rows of problems on this machine (`ProblemRow`), and the verdicts of sync checks (`PastCheck`).
`recall` converts both with `with_earlier_releases`, so that a problem which was found before an upgrade still
shows in `status`.

Each item is converted once: the `Memory` notes the times of the checks and of the last row that it has.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import datetime, timedelta
from typing import Any, NamedTuple

from hsmctl.base.text_format import list_names, short_label
from hsmctl.state.rules.observation import (
    UNATTRIBUTED_KEYS,
    UNEXPLAINED_VERDICT,
    Memory,
    Method,
    Observation,
    Scope,
    SeenKey,
    StoredFinding,
    Subject,
    Topic,
    Whose,
    sentence_finding,
)
from hsmctl.state.rules.past_check import PASSING_VERDICTS, Cell, PastCheck
from hsmctl.token.rules.key import Identity

_SAME_CHECK = timedelta(seconds=5)
"""Rows that were stored within this time after a check are taken to come from that check."""
_COPYING = "being copied"
_PARTIAL_CAUSES = ("missing", "lost", "half deleted", _COPYING)
"""The causes which mean that a key is on some HSMs only."""
UNFINISHED_VERDICTS = ("incomplete", "unknown")


class ProblemRow(NamedTuple):
    """A row of the old tables `problems` and `detailed_problems`.

    `subject` is a topic and a name, such as `keys of app`. `says` describes the problem; a row in which it is empty
    only carries `details`.
    """

    subject: str
    at: datetime
    says: str
    details: Any = None


def with_earlier_releases(memory: Memory, rows: Sequence[ProblemRow], checks: Sequence[PastCheck]) -> Memory:
    """Return the memory, extended by the rows and recent checks that it has not converted yet."""
    rows_by_time = defaultdict(list)
    for row in rows:
        if row.at > memory.rows_until:
            rows_by_time[row.at].append(row)
    # A key that is being copied is no problem, but the guards must know of it.
    relevant_checks = (check for check in checks if check.leaves_problem is not False or check.troubles)
    new_checks = [check for check in relevant_checks if check.at not in memory.check_times]
    converted = [_convert_check(check, rows) for check in new_checks]
    for stored_at, simultaneous_rows in rows_by_time.items():
        converted += _convert_rows(stored_at, simultaneous_rows)
    observations = (*memory.observations, *map(_without_owners, converted))
    return Memory(
        observations=tuple(sorted(observations, key=lambda observation: observation.position)),
        check_times=memory.check_times | {check.at for check in new_checks},
        rows_until=max([memory.rows_until, *rows_by_time]),
    )


def is_old_failed_start(finding: StoredFinding) -> bool:
    """Return whether release 0.8.0 has stored that a host's library does not start. It stored only the sentence."""
    return finding.problem_id.startswith(f"client {finding.name} client {finding.name}: the PKCS#11 library does not")


def _without_owners(observation: Observation) -> Observation:
    findings = tuple(replace(finding, whose=Whose.UNSAID, needs_sighting=False) for finding in observation.findings)
    return replace(observation, findings=findings)


def _convert_check(check: PastCheck, rows: Sequence[ProblemRow]) -> Observation:
    """Convert an old sync check to an observation.

    The check does not say which crypto user listed the keys. So it can close only what other old checks found, not a
    problem with a particular user's keys. Two special subjects serve that purpose. `UNATTRIBUTED_KEYS` is for keys of
    an unknown user, and is covered by a finished check that listed keys. `UNEXPLAINED_VERDICT` is for a check of which
    only the verdict is known, and is covered by every check.

    All findings are dropped if the check also stored `check` or `gap` rows, because those say more and are converted
    separately.

    `position` orders the observations, and an observation can close only problems found up to `follows`. That is set
    just before the check, so that it can close everything older.
    """
    covered_subjects = {UNEXPLAINED_VERDICT}
    sentence_subject = UNEXPLAINED_VERDICT
    is_finished = check.verdict not in UNFINISHED_VERDICTS
    if check.keys and is_finished:
        covered_subjects.add(UNATTRIBUTED_KEYS)
    if check.keys and (is_finished or check.troubles):
        sentence_subject = UNATTRIBUTED_KEYS
    findings = list(_key_findings(check))
    if check.verdict not in PASSING_VERDICTS and (
        not findings or any(replica.keys is None for replica in check.replicas)
    ):
        finding = sentence_finding(sentence_subject, f"sync check: {check.says}")
        findings.append(replace(finding, problem_id=f"{sentence_subject.topic} {check.verdict}"))
    if any(row.subject in ("check", "gap") and check.at <= row.at <= check.at + _SAME_CHECK for row in rows):
        findings = []  # the rows say more
    method = Method.READING if check.replicas else Method.REPORT
    return Observation(
        at=check.at,
        position=check.at,
        follows=check.at - timedelta.resolution,
        scope=Scope(method=method, subjects=frozenset(covered_subjects)),
        findings=tuple(findings),
        verdict=check.verdict,
        says=check.says,
    )


def _key_findings(check: PastCheck) -> Iterator[StoredFinding]:
    """Yield a finding for each key that differed in a check which read each HSM separately.

    The finding's cause is the key's worst state, and its `hsms` are those with that state. The `holders` have a good
    copy: they were read, and the key did not differ there.
    """
    hsm_ids = [replica.name for replica in check.replicas if replica.keys is not None]
    cells_by_key: dict[Identity, dict[str, Cell]] = defaultdict(dict)
    for difference in check.troubles if check.replicas else ():
        cells_by_key[difference.identity][difference.replica] = difference.cell
    for identity, cells in cells_by_key.items():
        worst = min(cells.values(), key=lambda cell: cell.rank)
        wrong_on = tuple(name for name, cell in cells.items() if cell is worst)
        cause = _COPYING if worst is Cell.HEALING else worst
        yield StoredFinding(
            subject=UNATTRIBUTED_KEYS,
            problem_id=f"keys {identity.object_class} {identity}",
            says=f"sync check: key {short_label(str(identity))} differs on {list_names(wrong_on)}: {cause}",
            name=str(identity),
            cause=cause,
            is_partial=cause in _PARTIAL_CAUSES,
            is_new=cause == _COPYING,
            hsms=wrong_on,
            holders=tuple(name for name in hsm_ids if name not in cells),
        )


def _convert_rows(stored_at: datetime, rows: Sequence[ProblemRow]) -> Iterator[Observation]:
    """Convert the rows that were stored at one time: one observation for each connection test, one for the rest.

    The first word of a row's subject says what it is. `inventory` and `listing` are no problems, but data from which
    the next check tells the age of keys. `gap` is something that a check could not read, with that source of evidence
    in `details["source"]`. `probe` is a connection test. Any other word is the topic of a problem, followed by the name
    of a user or host.
    """
    observation = Observation(at=stored_at, position=stored_at, scope=Scope())
    findings: list[StoredFinding] = []
    details = {}
    for row in rows:
        topic_word, _, name = row.subject.partition(" ")
        if topic_word in ("inventory", "listing"):
            details[topic_word] = row.details
        elif topic_word == "gap":
            findings += _findings_of_row(Subject(Topic.CHECK, row.details["source"]), row)
        elif topic_word == Topic.PROBE:
            yield _convert_probe(Subject(Topic.PROBE, name), row, observation)
        elif row.says and topic_word in (Topic.KEYS, Topic.LOGIN):
            findings += _findings_of_row(Subject(Topic(topic_word), name.removeprefix("of ").lower()), row)
        elif row.says:
            findings += _findings_of_row(Subject(Topic(topic_word), name), row)
    # Only a check that read each HSM separately stored keys without a reference.
    if any(finding.key and not finding.key.reference for finding in findings):
        observation = replace(observation, scope=Scope(method=Method.READING))
    yield replace(observation, findings=tuple(findings), details=details)


def _convert_probe(subject: Subject, row: ProblemRow, template: Observation) -> Observation:
    """Convert the row of a connection test from a client to an HSM to an observation.

    A row with an empty `says` is a test that passed, and gives no finding. The observation is private, which means that
    it is not sent to the team. `template` supplies the time.
    """
    client = row.details["client"]
    if row.says:
        finding = replace(sentence_finding(subject, row.says), name=client, hsms=(row.details["hsm"],))
        template = replace(template, findings=(finding,))
    return replace(template, scope=Scope(subjects=frozenset({subject})), details=row.details, is_private=True)


def _findings_of_row(subject: Subject, row: ProblemRow) -> Iterator[StoredFinding]:
    """Yield the findings of a row; a row about keys gives one for each key reference.

    The row's details are either a sync check's finding as a dictionary, with `kind`, `name`, `says`, `headline`,
    `cause`, `hsms` and `references`, or just a word for the cause, or None. Without a dictionary, the finding has only
    the row's sentence and that cause. A row that was stored under the keys but is of another kind is about mTLS
    enforcement.

    A reference is cloudhsm-cli's identifier of a key. A row about keys that has none comes from reading each HSM
    separately. Such a check stored all keys under its first user, so the owner is unknown, and the one finding is about
    `UNATTRIBUTED_KEYS`.
    """
    details = row.details
    if not isinstance(details, dict):
        yield sentence_finding(subject, row.says, cause=details or "")
        return
    if subject == UNATTRIBUTED_KEYS and details["kind"] != "key":
        subject = Subject(Topic.ENFORCEMENT)
    finding = StoredFinding(
        subject=subject,
        problem_id=" ".join((*subject, details["kind"], details["name"])),
        says=row.says or details["headline"] or details["says"],
        name=details["name"],
        cause=details["cause"],
        is_partial=details["cause"] in _PARTIAL_CAUSES or "missing on some HSM" in details["says"],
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
