"""Converts a comparison of a cluster's HSMs or tokens into an `Observation`, the form in which a check is stored.

`observe_hsms` is for a check that read single HSMs. It stores each differing key with the HSMs that have and lack it.
`observe_tokens` stores only the verdict, because tokens show nothing about single HSMs.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from typing import NamedTuple

from hsmctl.base.evidence import Failed, Ok
from hsmctl.base.text_format import short_label
from hsmctl.state.rules.observation import (
    UNATTRIBUTED_KEYS,
    UNEXPLAINED_VERDICT,
    Method,
    Observation,
    Scope,
    SeenKey,
    Sighting,
    StoredFinding,
    Subject,
    Topic,
    Whose,
    keys_of,
    sentence_finding,
)
from hsmctl.state.rules.open_problems import OpenProblem
from hsmctl.state.rules.past_check import Cell
from hsmctl.sync.rules.evidence.cluster_evidence import (
    COPYING,
    Certainty,
    EvidenceKind,
    SyncFinding,
    SyncSeverity,
    some_hsms,
)
from hsmctl.sync.rules.evidence.failure_owners import whose_access
from hsmctl.sync.rules.evidence.key_findings import find_unlabelled
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.evidence.observed import FAILED_PROOF, MOST_DETAILED, count_keys, stored_finding
from hsmctl.sync.rules.evidence.sightings import key_sightings, with_problem_ids
from hsmctl.sync.rules.evidence.stored_findings import from_details
from hsmctl.sync.rules.replicas.compared_key import ComparedKey
from hsmctl.sync.rules.replicas.comparison import Report
from hsmctl.sync.rules.replicas.user_keys import NO_KEYS
from hsmctl.token.rules.key import Identity, text

_PHRASES = {
    Cell.MISSING: "is missing on",
    Cell.DIFFERENT: "has a different key value on",
    Cell.ATTRIBUTES: "has different attributes on",
    Cell.HEALING: "is new and probably being copied to",
}
"""The cells that give a key a finding, each with the words between the key's name and the HSMs."""
_LACKING = (Cell.MISSING, Cell.HEALING)


class ListedKey(NamedTuple):
    """One key behind a row of the comparison.

    A row stands for a class, id and label, which several keys can share. cloudhsm-cli tells them apart by key
    reference.
    """

    key: SeenKey
    user: str
    """The crypto user who listed the key."""
    hsms: tuple[str, ...]
    """The HSMs that have it."""
    agrees: bool
    """Whether every HSM has the key, with the same value and attributes."""


type ListedKeys = Mapping[Identity, Sequence[ListedKey]]
"""The keys behind each row, by the row's class, id and label."""


def listed_by_name(report: Report, user: str) -> ListedKeys:
    """Return one `ListedKey` for each row, for HSMs that were read over PKCS#11, which shows no key reference.

    Each key names all HSMs; the row's cells say which lack it.

    Args:
        user: The crypto user to record if the readings do not say who listed a key.
    """
    listers: dict[Identity, str] = {}
    for reading in report.readings:
        if isinstance(reading.outcome, Ok):
            for lister, keys in reading.outcome.value.keys_by_user.items():
                for listed_key in keys:
                    listers.setdefault(listed_key.identity, lister)
    hsm_ids = tuple(reading.replica.name for reading in report.readings)
    listed = {}
    for row in report.rows:
        key = SeenKey(label=text(row.identity.label), object_class=row.identity.object_class)
        listed[row.identity] = [ListedKey(key, listers.get(row.identity, user), hsm_ids, row.agrees)]
    return listed


def observe_tokens(report: Report, now: datetime) -> Observation:
    """Return the observation of a comparison of tokens: its verdict, and one finding if it did not pass.

    The finding's subject is this set of tokens, so only a later comparison of the same tokens closes it.
    """
    subject = Subject(Topic.TOKENS, " ".join(sorted(reading.replica.name for reading in report.readings)))
    observation = Observation(
        at=now,
        scope=Scope(subjects=frozenset(() if report.unreadable or report.unread_keys else {subject})),
        verdict=report.verdict,
        says=report.words,
        unlisted_users=tuple(user for scope in report.key_scopes.values() for user in scope.open_users),
        key_count=count_keys(
            row.identity.object_class for row in report.rows if row.identity.object_class not in NO_KEYS
        ),
    )
    # `unreadable` are the tokens that could not be read; `unread_keys` says why single keys or users were not.
    is_only_unread = report.unread_keys and not (report.differences or report.unreadable)
    if observation.passed or is_only_unread:  # no later check of the cluster would close such a problem
        return observation
    return replace(observation, findings=(_verdict_finding(subject, report),))


def observe_hsms(
    report: Report,
    listed: ListedKeys,
    users: Sequence[str],
    problems: Sequence[OpenProblem],
    now: datetime,
    *,
    every_hsm: bool,
) -> Observation:
    """Return the observation of a check that read each HSM separately.

    It can close earlier problems only if every HSM of the cluster was read completely; a crypto user who failed only
    leaves its own keys out. It then covers the keys and the login of each user who listed keys, and the failures of
    earlier checks (the CHECK subjects and `UNEXPLAINED_VERDICT`). If no user failed, it also covers
    `UNATTRIBUTED_KEYS`, the key problems that were stored without a user.

    A check that did not pass gets a finding with its verdict if no key has a finding, or if an HSM was unreadable and
    no key differs.

    Args:
        listed: The keys behind the rows, and also those that changed during the check and were not compared.
        users: The crypto users who listed keys.
        problems: The problems that were open when the check began.
        every_hsm: Whether the report covers all HSMs of the cluster.
    """
    findings = list(with_problem_ids(_key_findings(report, listed, problems, now), problems))
    subjects: set[Subject] = set()
    sightings = {}
    # `unread_keys` are the users' failures plus the objects that a token refused to read.
    has_whole_listings = not report.unreadable and report.unread_keys == report.user_failures
    if every_hsm and has_whole_listings:
        subjects = {UNEXPLAINED_VERDICT, *map(keys_of, users)}
        if not report.user_failures:
            subjects.add(UNATTRIBUTED_KEYS)
        subjects.update(Subject(Topic.LOGIN, user.lower()) for user in users)
        subjects.update(Subject(Topic.CHECK, level) for level in EvidenceLevel)
        sightings = _sightings(report, listed, problems, subjects)
    hsm_ids = tuple(reading.replica.name for reading in report.readings if isinstance(reading.outcome, Ok))
    observation = observe_tokens(report, now)
    if not observation.passed and (not findings or (report.unreadable and not report.differences)):
        findings.append(_verdict_finding(Subject(Topic.CHECK, EvidenceLevel.LOGIN), report))
    return replace(
        observation,
        scope=Scope(method=Method.READING, subjects=frozenset(subjects), hsms=hsm_ids),
        findings=tuple(findings),
        sightings=sightings,
        key_count=count_keys(entry.key.object_class for entries in listed.values() for entry in entries),
    )


def _verdict_finding(subject: Subject, report: Report) -> StoredFinding:
    """Return a finding that has only the report's sentence, for a failure that no key's finding explains."""
    finding = sentence_finding(subject, f"sync check: {report.words}")
    problem_id = " ".join((*subject, report.verdict))
    if _lacks_only_access(report):
        return replace(finding, problem_id=f"{problem_id} {Whose.OBSERVER}", whose=Whose.OBSERVER)
    return replace(finding, problem_id=problem_id)


def _lacks_only_access(report: Report) -> bool:
    """Return whether a comparison failed only for this machine's logins or settings.

    A locked user and a refused password that the team shares are found by the check of the cluster's evidence.
    """
    if report.differences or report.scope.uneven or report.unread_keys != report.user_failures:
        return False
    errors = [reading.outcome.error for reading in report.readings if isinstance(reading.outcome, Failed)]
    if 0 < len(errors) < len(report.readings):  # what some replicas accept is not this machine's fault
        return False
    return bool(errors or report.user_failures) and all(whose_access(error) is Whose.OBSERVER for error in errors)


def _sightings(
    report: Report, listed: ListedKeys, problems: Sequence[OpenProblem], subjects: set[Subject]
) -> dict[str, Sighting]:
    """Return what the check saw of the keys of open problems, by problem id.

    A key is IN_ORDER if it is listed and agrees on all HSMs. It is ABSENT if it is not listed although `subjects`
    covers it. Any other key gets no sighting.

    IN_ORDER is withheld if this check cannot see the problem's cause. It never sees how a key is shared. It sees a
    failed proof, a difference that shows only when the key is used, only if --deep has used keys (`report.uses`).
    """
    if not problems:
        return {}
    in_order: dict[SeenKey, bool] = {}
    for entries in listed.values():
        for entry in entries:
            in_order[entry.key] = entry.agrees and in_order.get(entry.key, True)
    hsm_ids = [reading.replica.name for reading in report.readings]
    sightings = key_sightings(problems, in_order, subjects - {UNATTRIBUTED_KEYS}, hsm_ids)
    unseen_causes = {"sharing"} if report.uses else {"sharing", FAILED_PROOF}
    for problem in problems:
        if problem.finding.cause in unseen_causes and sightings.get(problem.finding.problem_id) is Sighting.IN_ORDER:
            del sightings[problem.finding.problem_id]
    return sightings


def _key_findings(
    report: Report, listed: ListedKeys, problems: Sequence[OpenProblem], now: datetime
) -> Iterator[StoredFinding]:
    """Yield a finding for each key that differs or is being copied, with the HSMs known to have a good copy.

    `row_finding` describes a row, and each of the row's keys that does not agree is stored with that description. A key
    that had a problem already keeps its start time (`since`) and the HSMs that the cluster had then (`first_hsms`).
    Only the first `MOST_DETAILED` rows are stored with their evidence and next steps.

    The `holders` of a key are the HSMs that list it, except those where its cell casts doubt on the copy. If some HSMs
    do not list this very key, the finding names them instead of the row's, and `is_partial` says that the key is not on
    every HSM. For example, a key that hsm-a and hsm-b list and hsm-c lacks has the `holders` hsm-a and hsm-b, and the
    `hsms` hsm-c.
    """
    earlier_findings = (from_details(problem.finding.details) for problem in problems if problem.finding.key)
    earlier_by_name = {finding.name: finding for finding in earlier_findings if finding}
    rows = [row for row in report.rows if row.worst in _PHRASES]
    references_by_pair: dict[object, list[str]] = {}  # the halves of a pair with the same problem are shown as one
    for row in rows:
        differing_references = [entry.key.reference for entry in listed[row.identity] if not entry.agrees]
        references_by_pair.setdefault((row.identity.label, row.cells), []).extend(filter(None, differing_references))
    for row_index, row in enumerate(rows):
        cells = {reading.replica.name: cell for reading, cell in zip(report.readings, row.cells, strict=True)}
        finding = row_finding(report, row)
        finding = replace(finding, references=tuple(references_by_pair[row.identity.label, row.cells]))
        for entry in listed[row.identity]:
            if entry.agrees:
                continue
            user_finding = replace(finding, listed_by=entry.user)
            first = earlier_by_name.get(finding.name) or find_unlabelled(user_finding, earlier_by_name) or finding
            user_finding = replace(user_finding, since=first.since or now, first_hsms=first.first_hsms or tuple(cells))
            stored = stored_finding(user_finding, keys_of(entry.user), detailed=row_index < MOST_DETAILED)
            doubtful_cells = (*_LACKING, Cell.DIFFERENT, Cell.CHANGING, Cell.UNREADABLE)
            holders = tuple(hsm_id for hsm_id in entry.hsms if cells[hsm_id] not in doubtful_cells)
            if lacking_ids := tuple(hsm_id for hsm_id in cells if hsm_id not in entry.hsms):
                stored = replace(stored, is_partial=True, hsms=lacking_ids)
            yield replace(stored, key=entry.key, holders=holders)


def row_finding(report: Report, row: ComparedKey) -> SyncFinding:
    """Return the finding about a key that differs or is being copied, naming the HSMs in its worst state.

    A key that is being copied is only a note, and different attributes have a severity of their own. Anything else is
    drift.

    The cause is a failed proof if --deep has used keys (`report.uses`) and all copies of this key have the same
    fingerprint (`material`): only the use can then have shown the difference.
    """
    cells = zip(report.readings, row.cells, strict=True)
    hsm_ids = tuple(reading.replica.name for reading, cell in cells if cell is row.worst)
    name = str(row.identity)
    says = f"{_PHRASES[row.worst]} {some_hsms(hsm_ids)}"
    finding = SyncFinding(
        EvidenceKind.KEY,
        name,
        says,
        SyncSeverity.DRIFT,
        EvidenceLevel.LOGIN,
        headline=f"Key {short_label(name)} {says}",
        cause=row.worst,
        hsms=hsm_ids,
        certainty=Certainty.CERTAIN,
    )
    if row.worst is Cell.HEALING:
        return replace(finding, severity=SyncSeverity.NOTE, cause=COPYING)
    if row.worst is Cell.ATTRIBUTES:
        return replace(finding, severity=SyncSeverity.ATTRIBUTES)
    if report.uses and len({key.material for holding in row.holdings for key in holding}) == 1:
        return replace(finding, cause=FAILED_PROOF)
    return finding
