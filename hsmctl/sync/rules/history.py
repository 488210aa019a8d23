"""Earlier checks and their summary: how often all was OK, how long problems lasted, which keys flap."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta

from hsmctl.base.evidence import Ok
from hsmctl.state.rules.past_check import PastCheck, PastProblem, PastReplica
from hsmctl.sync.rules.compared_key import ERRORS, UNSETTLED
from hsmctl.sync.rules.comparison import Report
from hsmctl.token.rules.key import Identity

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


def past(report: Report, at: datetime) -> PastCheck:
    """The history entry of a check."""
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
                keys=len(reading.outcome.value.keys) if isinstance(reading.outcome, Ok) else None,
                wrong=wrong[reading.replica.name],
            )
            for reading in report.readings
        ),
        troubles=troubles,
    )


def summary(checks: Sequence[PastCheck]) -> Summary:
    """Summarize checks, given oldest first."""
    began: datetime | None = None
    healed = []
    for check in checks:
        if not check.well:
            began = began or check.at
        elif began is not None:
            healed.append(check.at - began)
            began = None
    return Summary(
        checks=len(checks),
        well=sum(check.well for check in checks),
        open_since=began,
        healed=tuple(sorted(healed)),
        flapping=tuple(_flapping(checks)),
    )


def sparks(checks: Sequence[PastCheck]) -> Iterator[Spark]:
    """The sparkline of each replica in the latest checks."""
    newest = checks[-NEWEST:]
    names = dict.fromkeys(replica.name for check in newest for replica in check.replicas)
    most = max((replica.wrong for check in newest for replica in check.replicas), default=0)
    for name in names:
        found = [next((each for each in check.replicas if each.name == name), None) for check in newest]
        marks = [
            " " if each is None else _UNREADABLE if each.keys is None else _spark(each.wrong, most) for each in found
        ]
        wrong = tuple(None if each is None or each.keys is None else each.wrong for each in found)
        yield Spark(replica=name, marks="".join(marks), wrong=wrong)


def _spark(wrong: int, most: int) -> str:
    """The lowest mark if no key is wrong, otherwise at least the second one."""
    return _SPARKS[0] if not wrong else _SPARKS[max(1, round(wrong / most * (len(_SPARKS) - 1)))]


def _troubles(report: Report) -> Iterator[PastProblem]:
    names = [reading.replica.name for reading in report.readings]
    for row in (*report.differences, *report.unsettled):
        for name, cell in zip(names, row.cells, strict=True):
            if cell in (*ERRORS, *UNSETTLED):
                yield PastProblem(identity=row.identity, replica=name, cell=cell)


def _flapping(checks: Sequence[PastCheck]) -> Iterator[tuple[str, int]]:
    """The keys that became wrong at least twice."""
    turned: Counter[Identity] = Counter()
    bad: frozenset[Identity] = frozenset()
    for check in checks:
        now = frozenset(trouble.identity for trouble in check.troubles)
        turned.update(now - bad)
        bad = now
    yield from ((str(name), times) for name, times in turned.most_common() if times > 1)
