"""Turns sync checks into history entries, and summarizes those entries for `sync report`.

The summary says how often checks passed, how long problems lasted, and which keys flap, that is, became wrong more than
once.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from hsmctl.base.errors import ExitCode
from hsmctl.base.evidence import Ok
from hsmctl.state.rules.past_check import PASSING_VERDICTS, Cell, PastCheck, PastDifference, PastReplica
from hsmctl.sync.rules.evidence.cluster_evidence import COPYING
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.replicas.compared_key import ERRORS, UNSETTLED
from hsmctl.sync.rules.replicas.comparison import Report
from hsmctl.sync.rules.verdict import SyncVerdict
from hsmctl.token.rules.key import Identity, ObjectClass
from hsmctl.token.rules.replica import Reading

_SPARKS = "▁▂▃▄▅▆▇█"
_UNREADABLE = "×"
NEWEST = 40
"""How many checks a sparkline shows, one character each."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HistorySummary:
    """The summary of the checks of one scope."""

    checks: int
    well: int
    """The number of checks that passed."""
    open_since: datetime | None
    """When the current problem began; None if there is none."""
    healed: tuple[timedelta, ...]
    """How long each ended problem lasted, from its first check to the one that resolved it; shortest first."""
    flapping: tuple[tuple[str, int], ...]
    """Keys that became wrong more than once, with the number of times, most first."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Spark:
    """The sparkline of one replica over the latest checks, oldest first."""

    replica: str
    marks: str
    """One character for each check: higher means more wrong keys, × not readable, blank not checked."""
    wrong: tuple[int | None, ...]
    """Number of wrong keys in each check; None if it could not be read."""


def history_scope(report: Report) -> str:
    """Return the name under which a comparison is stored: its cluster ids, and the names of other tokens."""
    replicas = [reading.replica for reading in report.readings]
    return " ".join(sorted({replica.cluster_id or replica.name for replica in replicas}))


def with_exit_code(check: PastCheck, code: ExitCode) -> PastCheck:
    """Return a history entry with the final exit code. A check that has missed a requirement has not passed."""
    verdict = check.verdict
    if verdict in PASSING_VERDICTS and code is not ExitCode.OK:
        verdict = SyncVerdict.NOT_IN_SYNC if code is ExitCode.NO else SyncVerdict.INCOMPLETE
    return replace(check, verdict=verdict, exit=code)


def past_evidence(report: CoverageReport, at: datetime) -> PastCheck:
    """Return the history entry for a check that relied on the cluster's reports, and so read no replicas.

    Its sentence names the worst finding, and its `troubles` are only the keys that are being copied (`Cell.HEALING`). A
    finding has just the key's name, so the key's class and id are placeholders, and the replica is empty.
    """
    new_keys = (finding.name for finding in report.findings if finding.cause == COPYING)
    identities = (Identity(ObjectClass.OTHER, b"", name.encode(errors="replace")) for name in new_keys)
    return PastCheck(
        at=at,
        scope=report.evidence.cluster_id,
        verdict=report.verdict,
        says=report.summary,
        exit=report.exit_code,
        keys=len(report.evidence.keys or ()),
        replicas=(),
        troubles=tuple(PastDifference(identity=identity, replica="", cell=Cell.HEALING) for identity in identities),
    )


def past_comparison(report: Report, at: datetime) -> PastCheck:
    """Return the history entry for a comparison of replicas."""
    problems = tuple(_key_problems(report))
    wrong_counts = Counter(problem.replica for problem in problems)
    return PastCheck(
        at=at,
        scope=history_scope(report),
        verdict=report.verdict,
        says=report.words,
        exit=report.exit_code,
        keys=len(report.rows),
        replicas=tuple(
            PastReplica(
                name=reading.replica.name,
                keys=_key_count(reading),
                wrong=wrong_counts[reading.replica.name],
            )
            for reading in report.readings
        ),
        troubles=problems,
    )


def summarize_checks(checks: Sequence[PastCheck]) -> HistorySummary:
    """Summarize checks, given oldest first."""
    began: datetime | None = None
    durations = []
    for check in checks:
        if check.leaves_problem or check.is_alarm:
            began = began or check.at
        elif began is not None:
            durations.append(check.at - began)
            began = None
    return HistorySummary(
        checks=len(checks),
        well=sum(check.passed for check in checks),
        open_since=began,
        healed=tuple(sorted(durations)),
        flapping=tuple(_flapping_keys(checks)),
    )


def sparks(checks: Sequence[PastCheck]) -> Iterator[Spark]:
    """Yield the sparkline of each replica in the latest checks. All share one scale."""
    latest_checks = checks[-NEWEST:]
    names = dict.fromkeys(replica.name for check in latest_checks for replica in check.replicas)
    max_wrong = max((replica.wrong for check in latest_checks for replica in check.replicas), default=0)
    for name in names:
        entries = [_entry(check, name) for check in latest_checks]
        marks = "".join(_mark(entry, max_wrong) for entry in entries)
        yield Spark(replica=name, marks=marks, wrong=tuple(_wrong_keys(entry) for entry in entries))


def _key_count(reading: Reading) -> int | None:
    if isinstance(reading.outcome, Ok):
        return len(reading.outcome.value.keys)
    return None


def _entry(check: PastCheck, name: str) -> PastReplica | None:
    return next((replica for replica in check.replicas if replica.name == name), None)


def _wrong_keys(replica: PastReplica | None) -> int | None:
    if replica is None or replica.keys is None:
        return None
    return replica.wrong


def _mark(replica: PastReplica | None, max_wrong: int) -> str:
    """Return one character of a sparkline. The lowest bar is only for a replica without a wrong key."""
    if replica is None:
        return " "
    if replica.keys is None:
        return _UNREADABLE
    if not replica.wrong:
        return _SPARKS[0]
    return _SPARKS[max(1, round(replica.wrong / max_wrong * (len(_SPARKS) - 1)))]


def _key_problems(report: Report) -> Iterator[PastDifference]:
    """Yield an entry for each key and replica on which the key differs or is still changing."""
    names = [reading.replica.name for reading in report.readings]
    for row in (*report.differences, *report.unsettled):
        for name, cell in zip(names, row.cells, strict=True):
            if cell in (*ERRORS, *UNSETTLED):
                yield PastDifference(identity=row.identity, replica=name, cell=cell)


def _flapping_keys(checks: Sequence[PastCheck]) -> Iterator[tuple[str, int]]:
    """Yield the keys that went from in sync to wrong at least twice, with the number of times."""
    times_wrong: Counter[Identity] = Counter()
    wrong_before: frozenset[Identity] = frozenset()
    for check in checks:
        wrong_now = frozenset(problem.identity for problem in check.troubles)
        times_wrong.update(wrong_now - wrong_before)
        has_read_all = bool(check.replicas) and all(replica.keys is not None for replica in check.replicas)
        if check.leaves_problem and not has_read_all:
            wrong_now |= wrong_before
        wrong_before = wrong_now
    yield from ((str(identity), times) for identity, times in times_wrong.most_common() if times > 1)
