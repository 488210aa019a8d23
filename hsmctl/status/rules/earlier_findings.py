"""Findings from what earlier commands left in the history and the journal."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from hsmctl.base.evidence import Ok
from hsmctl.status.rules.facts import Facts, LastCheck
from hsmctl.status.rules.finding import StatusFinding, StatusSeverity, StatusTopic, age
from hsmctl.sync.rules.known_problems import KEYS, POLICIES, RECENT, USERS, KnownProblem, seen_in

LAST_CHECK = "sync check"
"""What the finding about the last sync check is about."""
_TOPICS = {USERS: StatusTopic.USERS, POLICIES: StatusTopic.USERS, KEYS: StatusTopic.KEYS}


def of_last_check(last: LastCheck | None) -> Iterator[StatusFinding]:
    """Result of the last sync check, with its age."""
    if last is None:
        return
    says = f"last sync check: {last.says}"
    severity = StatusSeverity.OK if last.well else StatusSeverity.CRITICAL
    if last.verdict in ("incomplete", "unknown"):
        severity = StatusSeverity.UNKNOWN
    yield StatusFinding(
        topic=StatusTopic.KEYS,
        severity=severity,
        brief=last.verdict,
        says=says,
        about=LAST_CHECK,
        at=last.at,
        time=last.at,
        way_out="" if last.well else "hsmctl sync check",
    )


def of_known_problems(facts: Facts, problems: Sequence[KnownProblem]) -> Iterator[StatusFinding]:
    """Each recent problem with its age, unless its subject was seen just now or the last sync check names it."""
    seen = seen_in(facts.coverage.value) if isinstance(facts.coverage, Ok) else {}
    last = facts.last_check.value if isinstance(facts.last_check, Ok) else None
    for each in problems:
        named = last is not None and not last.well and last.says.endswith(each.says)
        if facts.at - each.at <= RECENT and each.subject not in seen and not named:
            yield StatusFinding(
                topic=_TOPICS.get(each.subject, StatusTopic.REACH),
                severity=StatusSeverity.CRITICAL,
                brief="found earlier",
                says=f"found {age(facts.at - min(each.at, facts.at))} ago: {each.says}",
                about=each.subject,
                at=each.at,
                way_out=each.command,
            )


def of_journal_losses(losses: Sequence[str]) -> Iterator[StatusFinding]:
    """With a damaged journal it is unknown whether an operation is open."""
    for says in losses:
        yield StatusFinding(
            topic=StatusTopic.OPERATION,
            severity=StatusSeverity.UNKNOWN,
            grade=None,
            brief="unknown",
            says=says,
            about="journal",
            way_out="hsmctl doctor",
        )
