"""The command `hsmctl timeline`, which lists what happened to a cluster, by whom and from where.

The service `Timelines` merges CloudTrail, the HSMs' audit logs and hsmctl's own journal. This module filters the events
by importance (`weight`), converts them to the rows of the JSON output, and prints the table. Sources that were not read
completely are always named, because an empty list would otherwise suggest that nothing happened.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime
from functools import partial

import click

from hsmctl.base.command import Command, OptionValue, advice_lines
from hsmctl.base.csv_text import csv_text
from hsmctl.base.errors import Conflict, Denied, ExitCode, NotFound, UsageError
from hsmctl.base.fanout import run_within
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import instant, list_names, pluralize, shorten
from hsmctl.base.time_limit import end_of_limit
from hsmctl.change.rules.outcome import ChangeState
from hsmctl.cli.output import Format
from hsmctl.cli.parameters import CLUSTER_NAME, timeout_option
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, table
from hsmctl.cli.time_options import TimeOption
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Page, View
from hsmctl.status.rules.event_groups import EventGroup, group_repeated_events, resource_text
from hsmctl.status.rules.timeline import EventSource, Importance, SourceRead, Timeline, TimelineEvent
from hsmctl.status.timeline import Timelines

_MAX_NAME = 17
"""Most characters of a caller in the table."""
_CSV_COLUMNS = "at source weight who address on what says key_label failed grade reference"


@dataclass(frozen=True, slots=True, kw_only=True)
class TimelineEventRow:
    """One event."""

    at: datetime
    source: str
    """cloudtrail, network, audit log or journal."""
    what: str
    """The operation, opcode or kind of record."""
    says: str
    title: str
    """What happened in plain words, without API names and opcodes."""
    result: str | None
    """At the end of a change of hsmctl: done, partly done, stopped, failed or abandoned."""
    who: str | None
    who_is_inferred: bool
    """Whether `who` is a guess, because the user logged in with another session than the one of the command."""
    key_label: str | None
    """The label of the key, if a listing on this machine has shown it."""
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
    """One source of events, and whether it was read completely. `found` is the number of its events."""

    source: str
    name: str
    found: int
    whole: bool
    """Whether the source was read completely, so that a missing event means that it did not happen."""
    why: str | None
    """Why it could not be read, or what is missing."""
    hint: str | None
    note: str | None
    """What was left out of a large audit log."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TimelineShown:
    """The answer of `timeline`: the events of a period (`happenings`), oldest first, and the sources (`looked`)."""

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
    formats=(Format.CSV,),
)
@click.argument("cluster", type=CLUSTER_NAME, required=False)
@click.option("--since", type=TimeOption(), default="24h", show_default=True, help="Start: a time, or how long ago.")
@click.option("--until", type=TimeOption(), help="End: a time, or how long ago. Default: now.")
@click.option("--sessions", is_flag=True, help="Include logins, logouts and session keys.")
@click.option("--alarms", is_flag=True, help="Show only deletions, opened access and failures.")
@timeout_option()
def noun(
    session: Session,
    cluster: str | None,
    since: TimeOption.Value,
    until: TimeOption.Value | None,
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
    begin = since.at(now)
    end = now
    if until:
        end = until.at(now)
    if begin >= end:
        raise UsageError("--since", f"{instant(begin)} is not before {instant(end)}", "--since 24h")
    give_up_at = end_of_limit(connection.clock)
    cluster_id = run_within(lambda: _cluster_id(session, cluster), "AWS", clock=connection.clock, deadline=give_up_at)
    wanted = _least_important(sessions=sessions, alarms=alarms)
    seconds = give_up_at - connection.clock.monotonic()
    timeline = connection.use(Timelines).collect(cluster_id, begin, end, seconds, wanted=wanted)
    shown = _build_document(timeline, sessions=sessions, alarms=alarms)
    warnings = tuple(_incomplete_reasons(shown.looked)) if session.out.format is Format.CSV else ()
    return session.show(VIEW, shown, region=connection.aws.plane.region, code=_exit_code(timeline), warnings=warnings)


def _least_important(*, sessions: bool, alarms: bool) -> Importance:
    """Return the lowest importance that the options ask for."""
    if alarms:
        return Importance.ALARM
    if sessions:
        return Importance.SESSION
    return Importance.CHANGE


def _cluster_id(session: Session, cluster: str | None) -> str:
    """Check that the AWS account is the context's, and return the given cluster, or else the only one."""
    session.check_account(cluster)
    return cluster or session.connection.account.cluster_or_only(None).cluster_id


def _exit_code(timeline: Timeline) -> ExitCode:
    """Return 6 if a source is incomplete, or, if no AWS source could be read, the code for the reason.

    An AWS source whose error is a Conflict does not know the cluster.

    Raises Conflict if there is such a source, and no events were found.
    """
    aws_sources = [source for source in timeline.looked if source.source is not EventSource.JOURNAL]
    errors = [source.error for source in aws_sources if source.error]
    has_events = bool(timeline.happenings) or any(source.found for source in aws_sources)
    if not has_events and any(isinstance(error, Conflict) for error in errors):
        raise NotFound(
            f"{timeline.cluster_id} not found", "there are no events for it", Command("cluster list", cluster=None)
        )
    if len(errors) == len(aws_sources):
        all_denied = all(isinstance(error, Denied) for error in errors)
        return ExitCode.DENIED if all_denied else ExitCode.UNKNOWN
    return ExitCode.PARTIAL if timeline.unread else ExitCode.OK


def _build_document(timeline: Timeline, *, sessions: bool, alarms: bool) -> TimelineShown:
    events = [event for event in timeline.happenings if sessions or event.weight is not Importance.SESSION]
    hidden_sessions = len(timeline.happenings) - len(events)
    if alarms:
        events = [event for event in events if event.weight is Importance.ALARM]
    return TimelineShown(
        cluster_id=timeline.cluster_id,
        since=timeline.since,
        until=timeline.until,
        whole=not timeline.unread,
        left_out=hidden_sessions,
        happenings=tuple(map(_event_row, events)),
        looked=tuple(_source_row(source, timeline) for source in timeline.looked),
    )


def _event_row(event: TimelineEvent) -> TimelineEventRow:
    """Convert an event to a row, in which empty optional texts become None.

    `says` is the event in words. `grade` tells whether its source reported it, or hsmctl inferred it, as with a gap in
    a log.
    """
    return TimelineEventRow(
        at=event.at,
        source=event.source,
        what=event.what,
        says=event.says,
        title=event.title or event.says,
        result=event.result,
        who=event.who or None,
        who_is_inferred=event.is_who_inferred,
        key_label=event.key_label or None,
        address=event.address or None,
        on=event.on,
        weight=event.weight,
        failed=event.failed or None,
        grade=event.grade,
        reference=event.reference or None,
    )


def _source_row(source: SourceRead, timeline: Timeline) -> SourceReadRow:
    """Convert the result of reading one source to a row, with the reason and a hint if it is incomplete.

    A source that could not be read has an `error`, which supplies both. One that was read only in part has the reason
    in `remark`. If it is an audit log that lacks only events below the importance of alarms (`has_all_alarms`), the
    hint is to repeat the command with --alarms.
    """
    why = source.remark
    hint = ""
    if source.error:
        why = str(source.error)
        hint = source.error.hint
    elif source.remark and source.has_all_alarms:
        options: dict[str, OptionValue] = {
            "--alarms": True,
            "--since": instant(timeline.since),
            "--until": instant(timeline.until),
        }
        hint = "see every deletion and failure: " + Command("timeline", cluster=timeline.cluster_id, options=options)
    return SourceReadRow(
        source=source.source,
        name=source.name,
        found=source.found,
        whole=source.whole,
        why=why or None,
        hint=hint or None,
        note=source.note or None,
    )


def _lines(shown: TimelineShown, page: Page) -> Iterator[str]:
    """Yield the heading, the table of events, a line on what was left out, and the incomplete sources.

    Repeated entries of the audit logs share a row, except in the wide format. Of the notes about large audit logs only
    one is shown, and it replaces the number of hidden logins.
    """
    yield f"{page.clusters.full(shown.cluster_id)}  {instant(shown.since)} to {instant(shown.until)}"
    year = "" if shown.since.year == shown.until.year == page.now.year else "%Y-"
    columns: tuple[Column[EventGroup[TimelineEventRow]], ...] = (
        Column(title="", cell=_mark_cell),
        Column(title="TIME", cell=lambda line: f"{line.first.at:{year}%m-%d %H:%M:%S}"),
        Column(title="SOURCE", cell=lambda line: line.first.source),
        Column(title="WHO", cell=partial(_caller_cell, wide=page.wide)),
        Column(title="ADDRESS", cell=lambda line: line.first.address or "", wide=True),
        Column(title="RESOURCE", cell=partial(_resource_cell, page=page)),
        Column(title="WHAT", cell=partial(_event_text, page=page)),
        Column(title="EVIDENCE", cell=lambda line: line.first.grade, wide=True),
        Column(title="REFERENCE", cell=lambda line: line.first.reference or "", wide=True),
    )
    if page.wide:
        lines = [EventGroup((row,)) for row in shown.happenings]
    else:
        lines = list(group_repeated_events(shown.happenings))
    if lines:
        yield from table(columns, lines, wide=page.wide, width=page.width)
    else:
        yield "no events found"
    if note := max((row.note or "" for row in shown.looked), default=""):
        yield note
    elif shown.left_out:
        yield f"{pluralize(shown.left_out, 'login or session event')} hidden (add --sessions)"
    yield from _incomplete_sources(shown.looked)


def _incomplete_sources(sources: Sequence[SourceReadRow]) -> Iterator[str]:
    yield from (f"{Mark.UNREADABLE.glyph} UNKNOWN: {reason}" for reason in _incomplete_reasons(sources))
    for hint in dict.fromkeys(row.hint for row in sources if row.hint and not row.whole):
        yield from advice_lines("  next: ", hint)


def _incomplete_reasons(sources: Sequence[SourceReadRow]) -> Iterator[str]:
    """Say which sources were not read completely; those with one reason share a sentence."""
    reasons: dict[tuple[str, str], list[str]] = {}
    for row in sources:
        if not row.whole:
            reasons.setdefault((row.source, row.why or ""), []).append(row.name)
    for (source, why), names in reasons.items():
        yield f"{source} ({', '.join(names)}): {why}"


def _mark_cell(line: EventGroup[TimelineEventRow]) -> str:
    event = line.first
    return (ChangeState(event.result) if event.result else Importance(event.weight)).mark.glyph


def _event_text(line: EventGroup[TimelineEventRow], *, page: Page) -> str:
    if len(line.members) > 1:
        text = f"{len(line.members)} × {line.kind}"
        labels = [event.key_label for event in line.members if event.key_label]
        if labels:
            text += f": {list_names(list(dict.fromkeys(labels)))}"
        if labels and (unlabelled := len(line.members) - len(labels)):
            text += f", and {unlabelled} without a known label"
        return f"{text}: FAILED, {line.first.failed}" if line.first.failed else text
    event = line.first
    if page.wide:
        return f"{event.says}: FAILED, {event.failed}" if event.failed else event.says
    title = page.clusters.in_sentence(event.title)
    if title.partition(" ")[0].removesuffix(":").isalpha():  # an id stays as it is
        title = title[:1].upper() + title[1:]
    return f"{title}: {event.failed}" if event.failed and event.failed not in title else title


def _resource_cell(line: EventGroup[TimelineEventRow], *, page: Page) -> str:
    """Return what an event is about; nothing for the cluster itself, which the first line names."""
    if page.wide:
        return " ".join(line.first.on)
    resource = resource_text(line.first.on)
    return "" if resource.startswith("cluster-") else resource


def _caller_cell(line: EventGroup[TimelineEventRow], *, wide: bool) -> str:
    """Return the caller's ARN, or unless `wide` only its last part: the user, or the session of a role."""
    caller = line.first.who or ""
    if not wide:
        caller = shorten(caller.rpartition("/")[2] or caller, _MAX_NAME)
    if any(event.who_is_inferred for event in line.members):
        return f"probably {caller}"
    return caller


def _csv(shown: TimelineShown) -> str:
    rows = (
        (
            row.at.isoformat(),
            row.source,
            row.weight,
            f"probably {row.who}" if row.who_is_inferred else row.who or "",
            row.address or "",
            " ".join(row.on),
            row.what,
            row.says,
            row.key_label or "",
            row.failed or "",
            row.grade,
            row.reference or "",
        )
        for row in shown.happenings
    )
    return csv_text([_CSV_COLUMNS.split(), *rows])


def _references(shown: TimelineShown) -> list[str]:
    return [row.reference for row in shown.happenings if row.reference]


VIEW: View[TimelineShown] = View(
    schema="timeline@1",
    document=TimelineShown,
    lines=_lines,
    names=_references,
    items=lambda shown: shown.happenings,
    exports={Format.CSV: _csv},
)
