"""Earlier checks and their summary: how often all was OK, how long problems lasted, which keys flap."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta

from hsmctl.base.evidence import Ok
from hsmctl.state.rules.past_check import Cell, PastCheck, PastProblem, PastReplica
from hsmctl.sync.rules.evidence.cluster_evidence import COPYING
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.replicas.compared_key import ERRORS, UNSETTLED
from hsmctl.sync.rules.replicas.comparison import Report
from hsmctl.token.rules.key import Identity, ObjectClass
from hsmctl.token.rules.replica import Reading

_SPARKS = "▁▂▃▄▅▆▇█"
_UNREADABLE = "×"
NEWEST = 40
"""How many checks a sparkline shows, one character each."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Summary:
    """The summary of the checks of one scope."""

    checks: int
    well: int
    open_since: datetime | None
    """When the current problem began; None if there is none."""
    healed: tuple[timedelta, ...]
    """How long each problem lasted, from the first check with it to the next check without it; shortest first."""
    flapping: tuple[tuple[str, int], ...]
    """Keys that became wrong more than once, with the number of times, most first."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Spark:
    """One replica in the latest checks, oldest first."""

    replica: str
    marks: str
    """One character for each check: higher means more wrong keys, × not readable, blank not checked."""
    wrong: tuple[int | None, ...]
    """Number of wrong keys in each check; None if it could not be read."""


def scope(report: Report) -> str:
    """The clusters that a check compared, or the replicas if there was no cluster."""
    replicas = [reading.replica for reading in report.readings]
    return " ".join(sorted({replica.cluster_id or replica.name for replica in replicas}))


def past_evidence(report: CoverageReport, at: datetime) -> PastCheck:
    """The history entry of a cluster's evidence; it names the worst finding, and the keys that are being copied."""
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
        troubles=tuple(PastProblem(identity=identity, replica="", cell=Cell.HEALING) for identity in identities),
    )


def past_comparison(report: Report, at: datetime) -> PastCheck:
    """The history entry of a comparison."""
    troubles = tuple(_troubles(report))
    wrong = Counter(trouble.replica for trouble in troubles)
    return PastCheck(
        at=at,
        scope=scope(report),
        verdict=report.verdict,
        says=report.words,
        exit=report.exit_code,
        keys=len(report.rows),
        replicas=tuple(
            PastReplica(
                name=reading.replica.name,
                keys=_key_count(reading),
                wrong=wrong[reading.replica.name],
            )
            for reading in report.readings
        ),
        troubles=troubles,
    )


def summary(checks: Sequence[PastCheck]) -> Summary:
    """Summarize checks, given oldest first."""
    began: datetime | None = None
    durations = []
    for check in checks:
        if not check.passed:
            began = began or check.at
        elif began is not None:
            durations.append(check.at - began)
            began = None
    return Summary(
        checks=len(checks),
        well=sum(check.passed for check in checks),
        open_since=began,
        healed=tuple(sorted(durations)),
        flapping=tuple(_flapping(checks)),
    )


def sparks(checks: Sequence[PastCheck]) -> Iterator[Spark]:
    """The sparkline of each replica in the latest checks."""
    newest = checks[-NEWEST:]
    names = dict.fromkeys(replica.name for check in newest for replica in check.replicas)
    most = max((replica.wrong for check in newest for replica in check.replicas), default=0)
    for name in names:
        entries = [_entry(check, name) for check in newest]
        marks = "".join(_mark(entry, most) for entry in entries)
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


def _mark(replica: PastReplica | None, most: int) -> str:
    """One character of a sparkline. The lowest bar is only for a replica without a wrong key."""
    if replica is None:
        return " "
    if replica.keys is None:
        return _UNREADABLE
    if not replica.wrong:
        return _SPARKS[0]
    return _SPARKS[max(1, round(replica.wrong / most * (len(_SPARKS) - 1)))]


def _troubles(report: Report) -> Iterator[PastProblem]:
    names = [reading.replica.name for reading in report.readings]
    for row in (*report.differences, *report.unsettled):
        for name, cell in zip(names, row.cells, strict=True):
            if cell in (*ERRORS, *UNSETTLED):
                yield PastProblem(identity=row.identity, replica=name, cell=cell)


def _flapping(checks: Sequence[PastCheck]) -> Iterator[tuple[str, int]]:
    """The keys that became wrong at least twice."""
    times_wrong: Counter[Identity] = Counter()
    wrong_before: frozenset[Identity] = frozenset()
    for check in checks:
        wrong_now = frozenset(trouble.identity for trouble in check.troubles)
        times_wrong.update(wrong_now - wrong_before)
        wrong_before = wrong_now
    yield from ((str(name), times) for name, times in times_wrong.most_common() if times > 1)
