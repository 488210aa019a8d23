"""`timeline`: what happened to a cluster, by whom and from where, from all sources in one list."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime

import click

from hsmctl.base.errors import Conflict, Denied, ExitCode, UsageError
from hsmctl.base.fanout import within
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import counted, instant, shortened
from hsmctl.cli.parameters import CLUSTER_NAME, timeout_option
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, table
from hsmctl.cli.time_options import TimeOption
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Page, View
from hsmctl.status.rules.event_groups import EventGroup, folded, where
from hsmctl.status.rules.timeline import Importance, SourceRead, Timeline, TimelineEvent
from hsmctl.status.timeline import Timelines

_MARKS = {Importance.ALARM: Mark.ATTENTION, Importance.CHANGE: Mark.REPORTED, Importance.SESSION: Mark.UNPROVEN}
_MAX_NAME = 17
"""Most characters of an id or a caller in the table."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TimelineEventRow:
    """One event."""

    at: datetime
    source: str
    """cloudtrail, network, audit log or journal."""
    what: str
    """The operation, opcode or kind of record."""
    says: str
    who: str | None
    address: str | None
    """IP address of the caller."""
    on: tuple[str, ...]
    """The HSMs, interfaces or clusters it is about."""
    weight: str
    """alarm, change or session."""
    failed: str | None
    """Why it did not succeed."""
    grade: str
    reference: str | None
    """How to find it at its source: event id, HSM and sequence number, operation id."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SourceReadRow:
    """A source that was read."""

    source: str
    name: str
    found: int
    whole: bool
    """Whether the source was read completely, so that a missing event means that it did not happen."""
    why: str | None
    """Why it could not be read, or what is missing."""
    hint: str | None


@dataclass(frozen=True, slots=True, kw_only=True)
class TimelineShown:
    """Known events of a period, oldest first."""

    cluster_id: str
    since: datetime
    until: datetime
    whole: bool
    """Whether every source was read completely."""
    left_out: int
    """Number of hidden logins, logouts and similar events."""
    happenings: tuple[TimelineEventRow, ...]
    looked: tuple[SourceReadRow, ...]


@verb(
    "timeline",
    "hsmctl --lab timeline",
    "hsmctl -c prod timeline cluster-a2b3c4d5e6f --since 2026-11-28T02:00 --until 2026-11-28T02:20",
    "hsmctl -c prod timeline cluster-a2b3c4d5e6f --since 7d --alarms -o json",
)
@click.argument("cluster", type=CLUSTER_NAME, required=False)
@click.option("--since", type=TimeOption(), default="24h", show_default=True, help="Start: a time, or how long ago.")
@click.option("--until", type=TimeOption(), help="End: a time, or how long ago. Default: now.")
@click.option("--sessions", is_flag=True, help="Include logins and logouts.")
@click.option("--alarms", is_flag=True, help="Show only deletions, opened access and failures.")
@timeout_option("30s")
def noun(
    session: Session,
    cluster: str | None,
    since: TimeOption.Value,
    until: TimeOption.Value | None,
    deadline: float,
    *,
    sessions: bool,
    alarms: bool,
) -> int:
    """Show the events of a cluster, from CloudTrail, the audit logs and the journal.

    Sources are CloudTrail (cluster, network interfaces and security group), the HSMs' audit logs, and hsmctl's own
    journal on this machine. If a source could not be read completely, the output names it and the exit code is 6.
    Times are UTC. CloudTrail is up to 15 minutes late. AWS does not log the use of keys. For a deleted cluster, give
    its id.
    """
    connection = session.connection
    now = connection.clock.now()
    begin, end = since.at(now), until.at(now) if until else now
    if begin >= end:
        raise UsageError("--since", f"{instant(begin)} is not before {instant(end)}", "--since 24h")
    give_up = connection.clock.monotonic() + deadline
    name = within(lambda: _cluster_id(session, cluster), "AWS", clock=connection.clock, deadline=give_up)
    found = connection.use(Timelines).collect(name, begin, end, give_up - connection.clock.monotonic())
    shown = _shown(found, sessions=sessions, alarms=alarms)
    return session.show(VIEW, shown, region=connection.aws.plane.region, code=_exit_code(found))


def _cluster_id(session: Session, cluster: str | None) -> str:
    """The cluster id, after a check that the account is the right one."""
    session.check_account(cluster)
    return cluster or session.connection.account.only(None).cluster_id


def _exit_code(found: Timeline) -> ExitCode:
    """6 if a source is incomplete; if no AWS source could be read, the code for the reason.

    Raises:
        Conflict: no source knows the cluster.
    """
    failed = [each.error for each in found.looked if each.error]
    remote = [each for each in found.looked if each.source != "journal"]
    if not found.happenings and any(isinstance(error, Conflict) for error in failed) and not _events_found(remote):
        raise Conflict(f"{found.cluster_id} not found", "there are no events for it", "hsmctl cluster list")
    if len(failed) == len(remote):
        return ExitCode.DENIED if all(isinstance(error, Denied) for error in failed) else ExitCode.UNKNOWN
    return ExitCode.PARTIAL if found.unread else ExitCode.OK


def _events_found(looked: list[SourceRead]) -> int:
    """Number of events that were found in these sources."""
    return sum(each.found for each in looked)


def _shown(found: Timeline, *, sessions: bool, alarms: bool) -> TimelineShown:
    kept = [each for each in found.happenings if sessions or each.weight is not Importance.SESSION]
    chosen = [each for each in kept if not alarms or each.weight is Importance.ALARM]
    return TimelineShown(
        cluster_id=found.cluster_id,
        since=found.since,
        until=found.until,
        whole=not found.unread,
        left_out=len(found.happenings) - len(kept),
        happenings=tuple(map(_row, chosen)),
        looked=tuple(map(_source_row, found.looked)),
    )


def _row(each: TimelineEvent) -> TimelineEventRow:
    return TimelineEventRow(
        at=each.at,
        source=each.source,
        what=each.what,
        says=each.says,
        who=each.who or None,
        address=each.address or None,
        on=each.on,
        weight=each.weight,
        failed=each.failed or None,
        grade=each.grade,
        reference=each.reference or None,
    )


def _source_row(each: SourceRead) -> SourceReadRow:
    why = str(each.error) if each.error else each.remark
    return SourceReadRow(
        source=each.source,
        name=each.name,
        found=each.found,
        whole=each.whole,
        why=why or None,
        hint=each.error.hint or None if each.error else None,
    )


def _lines(shown: TimelineShown, page: Page) -> Iterator[str]:
    yield f"{shown.cluster_id}  {instant(shown.since)} to {instant(shown.until)}"
    columns: tuple[Column[EventGroup[TimelineEventRow]], ...] = (
        Column(title="", cell=lambda line: _MARKS[Importance(line.first.weight)].glyph),
        Column(title="TIME", cell=lambda line: f"{line.first.at:%m-%d %H:%M:%S}"),
        Column(title="SOURCE", cell=lambda line: line.first.source),
        Column(
            title="WHO", cell=lambda line: line.first.who or "" if page.wide else _short_caller(line.first.who or "")
        ),
        Column(title="ADDRESS", cell=lambda line: line.first.address or "", wide=True),
        Column(
            title="RESOURCE",
            cell=lambda line: " ".join(line.first.on) if page.wide else shortened(where(line.first.on), _MAX_NAME),
        ),
        Column(title="WHAT", cell=_event_text),
        Column(title="EVIDENCE", cell=lambda line: line.first.grade, wide=True),
        Column(title="REFERENCE", cell=lambda line: line.first.reference or "", wide=True),
    )
    lines = [EventGroup((row,)) for row in shown.happenings] if page.wide else list(folded(shown.happenings))
    if lines:
        yield from table(columns, lines, wide=page.wide, width=page.width)
    else:
        yield "no events found"
    if shown.left_out:
        yield f"{counted(shown.left_out, 'login or session event')} hidden (add --sessions)"
    yield from _incomplete_sources(shown.looked)


def _incomplete_sources(looked: Sequence[SourceReadRow]) -> Iterator[str]:
    """Incomplete sources; those with the same reason are on one line."""
    reasons: dict[tuple[str, str], list[str]] = {}
    for each in looked:
        if not each.whole:
            reasons.setdefault((each.source, each.why or ""), []).append(each.name)
    for (source, why), names in reasons.items():
        yield f"{Mark.UNREADABLE.glyph} UNKNOWN: {source} ({', '.join(names)}): {why}"


def _event_text(line: EventGroup[TimelineEventRow]) -> str:
    row, times = line.first, len(line.members)
    if times > 1:
        return f"{times} × {line.kind}"
    return f"{row.says}: FAILED, {row.failed}" if row.failed else row.says


def _where(row: TimelineEventRow) -> str:
    return shortened(where(row.on), _MAX_NAME)


def _short_caller(who: str) -> str:
    """The last part of an ARN: the user, or the session of a role."""
    return shortened(who.rpartition("/")[2] or who, _MAX_NAME)


VIEW: View[TimelineShown] = View(
    schema="timeline@1",
    document=TimelineShown,
    lines=_lines,
    names=lambda shown: [row.reference for row in shown.happenings if row.reference],
    items=lambda shown: shown.happenings,
)
