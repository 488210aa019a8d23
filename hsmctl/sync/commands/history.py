"""Defines `sync history`, which lists earlier sync checks, and `sync report`, which summarizes them.

For each replica, the report draws a sparkline of the number of keys that differed there. A key flaps if it went out of
sync more than once.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime, timedelta
from statistics import median

import click

from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict, HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import age, instant, pluralize
from hsmctl.cli.parameters import Completed, OrCluster
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, table
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Page, View
from hsmctl.state.rules.past_check import PastCheck
from hsmctl.sync.rules.checking.history import HistorySummary, sparks, summarize_checks
from hsmctl.sync.rules.verdict import check_mark

_MOST_NAMED = 10
"""How many flapping keys are named."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CheckRow:
    """One earlier check."""

    at: datetime
    scope: str
    """The clusters that were compared, or the replicas if there was no cluster."""
    verdict: str
    says: str
    """The result as a sentence."""
    exit: int
    keys: int
    unreadable: int
    """The number of replicas that could not be read."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SparkRow:
    """The sparkline of one replica over the latest checks, oldest first."""

    replica: str
    spark: str
    """One character for each check: higher means more wrong keys, × not readable, blank not checked."""
    wrong: tuple[int | None, ...]
    """Number of wrong keys in each check; null if it could not be read."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ReportRow:
    """The summary of the checks of one scope."""

    scope: str
    first: datetime
    last: datetime
    checks: int
    well: int
    """The number of checks that passed."""
    open_since: datetime | None
    """When the current problem began; null if there is none."""
    healed: int
    """The number of problems that have ended."""
    median_seconds: float | None
    """How long an ended problem typically lasted, from the first failed check to the one that resolved it."""
    longest_seconds: float | None
    flapping: Mapping[str, int]
    """Keys that became wrong more than once, and how often."""
    replicas: tuple[SparkRow, ...]


_SINCE = click.option(
    "--since", metavar="AGE", default="7d", show_default=True, help="How far to look back, such as 12h or 7d."
)


@verb("history", "hsmctl sync history", "hsmctl sync history cluster-a2b3c4d5e6f --since 24h -o json")
@click.argument("scope", cls=OrCluster, type=Completed("cluster"), required=False, metavar="[CLUSTER]")
@_SINCE
def show_history(session: Session, scope: str | None, since: str) -> int:
    """List earlier sync checks, oldest first.

    With a shared state it lists those of the whole team. For a summary use `sync report`.
    """
    return session.show_local(HISTORY, tuple(map(_check_row, _load_checks(session, scope, since))))


@verb("report", "hsmctl sync report", "hsmctl sync report --since 30d -o json", rare=True)
@click.argument("scope", cls=OrCluster, type=Completed("cluster"), required=False, metavar="[CLUSTER]")
@_SINCE
def report_history(session: Session, scope: str | None, since: str) -> int:
    """Summarize earlier sync checks: how often they passed, and how long problems lasted.

    For each single check use `sync history`.
    """
    checks = _load_checks(session, scope, since)
    scopes = dict.fromkeys(check.scope for check in checks)
    rows = tuple(_report_row([check for check in checks if check.scope == name]) for name in scopes)
    return session.show_local(REPORT, rows)


def _load_checks(session: Session, scope: str | None, since: str) -> tuple[PastCheck, ...]:
    """Return the stored checks of the last `since`, such as `7d`; only those of `scope`, if it is given.

    Raises Conflict if there are checks in that period, but none of this scope.
    """
    history = session.state_connection.history
    begin = session.without_context.clock.now() - _parse_age(since)
    checks = history.checks(scope, begin)
    if checks or not scope:
        return checks
    other_checks = history.checks(None, begin)
    if not other_checks:
        return ()
    with suppress(HsmctlError):  # checks are stored by id, and only AWS knows the id of a name
        checks = history.checks(session.cluster_id(scope), begin)
    if not checks:
        scopes = ", ".join(dict.fromkeys(check.scope for check in other_checks))
        why = f"there are checks of {scopes}"
        raise Conflict(f"no check of {scope} since {instant(begin)}", why, Command("sync history", cluster=None))
    return checks


def _parse_age(text: str) -> timedelta:
    """Parse a length of time in minutes, hours or days."""
    units = {"m": "minutes", "h": "hours", "d": "days"}
    if not text[:-1].isdecimal() or text[-1] not in units or len(text) > 7:
        raise click.BadParameter(f"{text} is not a time such as 30m, 12h or 7d", param_hint="--since")
    return timedelta(**{units[text[-1]]: int(text[:-1])})


def _check_row(check: PastCheck) -> CheckRow:
    return CheckRow(
        at=check.at,
        scope=check.scope,
        verdict=check.verdict,
        says=check.says,
        exit=check.exit,
        keys=check.keys,
        unreadable=sum(replica.keys is None for replica in check.replicas),
    )


def _report_row(checks: Sequence[PastCheck]) -> ReportRow:
    totals: HistorySummary = summarize_checks(checks)
    seconds = [duration.total_seconds() for duration in totals.healed]
    median_seconds = median(seconds) if seconds else None
    return ReportRow(
        scope=checks[0].scope,
        first=checks[0].at,
        last=checks[-1].at,
        checks=totals.checks,
        well=totals.well,
        open_since=totals.open_since,
        healed=len(seconds),
        median_seconds=median_seconds,
        longest_seconds=max(seconds, default=None),
        flapping=dict(totals.flapping),
        replicas=tuple(
            SparkRow(replica=spark.replica, spark=spark.marks, wrong=spark.wrong) for spark in sparks(checks)
        ),
    )


_SHORT_VERDICTS = {"no difference seen": "no differences"}


def _history_lines(rows: Sequence[CheckRow], page: Page) -> list[str]:
    def verdict(row: CheckRow) -> str:
        if page.wide:
            return row.says
        return _SHORT_VERDICTS.get(row.verdict, row.verdict)

    columns: tuple[Column[CheckRow], ...] = (
        Column(title="", cell=lambda row: check_mark(row.verdict, row.exit).glyph),
        Column(title="TIME", cell=lambda row: instant(row.at)),
        Column(title="SCOPE", cell=lambda row: row.scope, shrinks=True),
        Column(title="KEYS", cell=lambda row: f"{row.keys:,}", right=True),
        Column(title="VERDICT", cell=verdict),
    )
    return table(columns, rows, wide=page.wide, width=page.width)


def _report_lines(rows: Sequence[ReportRow], page: Page) -> Iterator[str]:
    for index, row in enumerate(rows):
        if index:
            yield ""
        mark = Mark.BAD if row.open_since else Mark.REPORTED
        passed = f"{row.well:,} of {pluralize(row.checks, 'check')} passed"
        yield f"{mark.glyph} {row.scope}: {passed} since {instant(row.first)}"
        if row.open_since:
            yield f"  failing for {age(page.now, row.open_since)}"
        if row.median_seconds is not None and row.longest_seconds is not None:
            lasted = f"median {_duration_text(row.median_seconds)}, longest {_duration_text(row.longest_seconds)}"
            yield f"  {pluralize(row.healed, 'earlier problem')}: {lasted}"
        for key, times in list(row.flapping.items())[:_MOST_NAMED]:
            yield f"  {Mark.ATTENTION.glyph} {key} went out of sync {times:,} times"
        yield ""
        yield from _spark_table(row.replicas, page)


def _spark_table(rows: Sequence[SparkRow], page: Page) -> list[str]:
    columns: tuple[Column[SparkRow], ...] = (
        Column(title="HSM/TOKEN", cell=lambda row: row.replica, shrinks=True),
        Column(title="CHECKS (NEWEST LAST)", cell=lambda row: row.spark),
    )
    return table(columns, rows, wide=page.wide, width=page.width)


def _duration_text(seconds: float) -> str:
    """Format a length of time in its largest unit, such as `5 min`."""
    for unit_seconds, unit in ((86400, "d"), (3600, "h"), (60, "min")):
        if seconds >= unit_seconds:
            return f"{seconds / unit_seconds:.0f} {unit}"
    return f"{seconds:.0f} s"


HISTORY: View[tuple[CheckRow, ...]] = View(
    schema="sync.history@1",
    document=tuple[CheckRow, ...],
    lines=_history_lines,
    names=lambda rows: [row.scope for row in rows],
    items=lambda rows: rows,
    nothing="no checks in this period",
)
REPORT: View[tuple[ReportRow, ...]] = View(
    schema="sync.report@1",
    document=tuple[ReportRow, ...],
    lines=_report_lines,
    names=lambda rows: [row.scope for row in rows],
    items=lambda rows: rows,
    nothing="no checks in this period",
)

verbs = (show_history, report_history)
