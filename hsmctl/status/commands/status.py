"""`status`: the status of clusters, worst first, each with the reason."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from functools import partial
from typing import NamedTuple, TypeVar

import click

from hsmctl.aws.cluster_section import unmatched_sections
from hsmctl.base.cluster_names import ClusterNames
from hsmctl.base.command import Command, parts_of
from hsmctl.base.errors import Conflict, HsmctlError, UsageError
from hsmctl.base.evidence import Grade, Ok
from hsmctl.base.fix import Fix
from hsmctl.base.marks import Mark
from hsmctl.base.settings.clients import client_hint, has_client_host
from hsmctl.base.text_format import age, counted, some
from hsmctl.cli.parameters import Completed, Rare, timeout_option
from hsmctl.cli.problem_text import MORE_IN_WIDE, ProblemText, problem_lines
from hsmctl.cli.session import ALL, Session, shell_context_of, split_names
from hsmctl.cli.suggestions import with_runnable_commands
from hsmctl.cli.table import Column, table
from hsmctl.cli.time_options import Seconds
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Case, Check, Level, Page, View
from hsmctl.cluster.rules.takeover import risk_of
from hsmctl.connection import Connection
from hsmctl.net.collect import NetCollector
from hsmctl.status.rules.problem import Cause, Problem, StatusSeverity, StatusTopic
from hsmctl.status.rules.status import ClusterStatus, exit_code
from hsmctl.status.rules.unfinished import UnfinishedWork, WorkState
from hsmctl.status.status import RegionReader, RegionStatus, StatusChecks, StatusOptions, read_regions
from hsmctl.status.unfinished import UnfinishedWorkFinder
from hsmctl.sync.commands.finding_text import all_notes, current_steps, further_keys_note, short_notes
from hsmctl.sync.rules.evidence.cluster_evidence import (
    KEY_METRIC,
    USER_METRIC,
    Clue,
    EvidenceKind,
    EvidenceLevel,
    NextStep,
    minute,
)

_MAX_NAMED = 5
"""Most problems to name in a monitoring line, beside unfinished work."""
GRACE_SECONDS = 0.5
"""Extra seconds to evaluate the answers that arrived in time."""
_TOPIC_COLUMNS = (StatusTopic.KEYS, StatusTopic.USERS, StatusTopic.KMS, StatusTopic.REACH, StatusTopic.BACKUP)
_TITLES = {StatusTopic.REACH: "NETWORK"}
_UNREAD_SUBJECTS = {"health": "HSM health", "control": "key counts", "reach": "network access"}
T = TypeVar("T")
_NOT_ASKED = "Skipped users, quorum and trust anchors (add --host)"


@dataclass(frozen=True, slots=True, kw_only=True)
class StatusFindingRow:
    """One statement about a cluster."""

    topic: str
    """state, hsm, zones, keys, users, kms, backup, reach, certificate, capacity, type, hold or operation."""
    about: str | None
    """The HSM, key store, certificate or limit it is about; null for the cluster itself."""
    severity: str
    """critical, unknown, warning, pending or ok."""
    brief: str
    says: str
    grade: str | None
    """How it is known; null if the finding is that something is unknown."""
    at: datetime | None
    """Time of the data, if it is not current."""
    way_out: str | None
    hsms: tuple[str, ...] = ()
    """The HSMs on which a key or user is wrong, if they can be named."""
    certainty: str | None = None
    """How well these are known: certain, probable, candidates or unknown."""
    since: datetime | None = None
    """The earliest time at which it is known to have been wrong."""
    effect: str | None = None
    cause: str = Cause.NONE
    """What kind of thing is wrong, such as missing, unhealthy or probe-failed; with cluster, topic and about it stays
    the same while the problem lasts."""
    suggestion: str | None = None
    """What an operator may decide to do; for people."""
    error: str | None = None
    """Why it could not be read."""
    evidence: tuple[Clue, ...] = ()
    next_steps: tuple[NextStep, ...] = ()
    caution: str | None = None
    """What must not be done."""
    part_of: int | None = None
    """The position among the cluster's findings, from 0, of the one that it follows from."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterStatusRow:
    """Status of one cluster."""

    cluster_id: str
    name: str | None
    context: str | None
    region: str
    state: str
    hsms_active: int
    hsms_total: int
    zones: Mapping[str, int]
    """ACTIVE HSMs by zone."""
    severity: str
    """The worst of its findings."""
    why: str
    """The sentence of the worst finding."""
    findings: tuple[StatusFindingRow, ...]
    """Worst first."""


@dataclass(frozen=True, slots=True, kw_only=True)
class UnreadRegionRow:
    """A region that could not be read."""

    place: str
    why: str
    hint: str | None


@dataclass(frozen=True, slots=True, kw_only=True)
class UnfinishedRow:
    """An interrupted operation that is on none of the listed clusters, or what a drill left."""

    about: str
    """The id of the operation, or of the drill's temporary cluster."""
    state: str
    """interrupted, left-behind, or unknown if it could not be read."""
    severity: str
    context: str | None
    region: str
    says: str
    since: datetime | None
    way_out: str | None
    """The command that resumes or removes it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StatusShown:
    """Status of clusters, worst first."""

    severity: str
    says: str
    exit: int
    counts: Mapping[str, int]
    """Findings by severity."""
    clusters: tuple[ClusterStatusRow, ...]
    unread: tuple[UnreadRegionRow, ...]
    """Regions that could not be listed."""
    not_asked: str | None = None
    """What this run did not ask, and what asks it; null without a cluster."""
    unfinished: tuple[UnfinishedRow, ...] = ()


def document(results: Sequence[RegionStatus], *, host: bool) -> StatusShown:
    """Convert the answers of the regions for output; `host` says whether client hosts were asked."""
    statuses: list[tuple[RegionReader, ClusterStatus]] = []
    unfinished: list[UnfinishedRow] = []
    for result in results:
        if isinstance(result.outcome, Ok):
            statuses += [(result.region, status) for status in result.outcome.value]
        unfinished += [_in_region(result.region, _unfinished(result.region, work)) for work in result.unfinished]
    statuses.sort(key=lambda pair: pair[1].severity.rank)
    errors = [result.error for result in results if result.error]
    unread = tuple(
        UnreadRegionRow(
            place=str(result.region), why=str(result.error), hint=_in_region(result.region, result.error.hint) or None
        )
        for result in results
        if result.error
    )
    work_problems = [work.problem for result in results for work in result.unfinished]
    findings = [*(finding for _, status in statuses for finding in status.findings), *work_problems]
    severities = [finding.severity for finding in findings]
    counts = {str(severity): severities.count(severity) for severity in StatusSeverity}
    causes = Counter(finding.severity for finding in findings if finding.follows_from is None)
    if unread:
        severities.append(StatusSeverity.UNKNOWN)
    not_asked = None
    if host and len(statuses) == 1:
        ((region, status),) = statuses
        check = _in_region(region, Command("sync check", cluster=status.cluster.cluster_id))
        not_asked = "Skipped key values and attributes (run " + check + ")"
    elif host and statuses:
        not_asked = "Skipped key values and attributes (run a sync check of each cluster)"
    elif statuses:
        not_asked = _NOT_ASKED
    if not_asked and (unchecked := _unchecked_hosts(statuses)):
        not_asked += ". " + unchecked
    return StatusShown(
        severity=min(severities, key=lambda severity: severity.rank, default=StatusSeverity.OK),
        says=_summary(causes, len(statuses), [region.place for region in unread], errors),
        exit=exit_code([status for _, status in statuses], errors, work_problems),
        counts=counts,
        clusters=tuple(_in_region(region, _row(region, status)) for region, status in statuses),
        unread=unread,
        not_asked=not_asked,
        unfinished=tuple(unfinished),
    )


def _unchecked_hosts(statuses: Sequence[tuple[RegionReader, ClusterStatus]]) -> str:
    """The sentence about the client hosts that were not tried, unless --host covers them: it reads one a cluster."""
    hosts: set[tuple[str, str]] = set()
    checks = []
    for region, status in statuses:
        if status.facts and len(status.facts.client_hosts) > 1 and status.facts.unchecked_hosts:
            hosts.update((region.context, name) for name in status.facts.unchecked_hosts)
            checks.append(_in_region(region, Command("client check", cluster=status.cluster.cluster_id)))
    if not checks:
        return ""
    step = checks[0] if len(checks) == 1 else "a client check of each cluster"
    return f"Did not check {counted(len(hosts), 'client host')} (run " + step + ")"


def _in_region(region: RegionReader, row: T) -> T:
    """The row with commands for its own context and region; one answer may cover several."""
    if region.shell_context is None:
        return row
    return with_runnable_commands(row, region.shell_context, None)


def _unfinished(region: RegionReader, work: UnfinishedWork) -> UnfinishedRow:
    return UnfinishedRow(
        about=work.problem.about,
        state=work.state,
        severity=work.problem.severity,
        context=region.context or None,
        region=region.name,
        says=work.problem.says,
        since=work.problem.as_of,
        way_out=str(work.problem.remedy.fix) or None,
    )


def _summary(
    counts: Counter[StatusSeverity], clusters: int, unread: Sequence[str], errors: Sequence[HsmctlError]
) -> str:
    """`1 critical problem, 2 warnings in 3 clusters`, or that there are no problems; then the unreadable regions."""
    nouns = {
        StatusSeverity.CRITICAL: "critical problem",
        StatusSeverity.WARNING: "warning",
        StatusSeverity.UNKNOWN: "unknown result",
        StatusSeverity.PENDING: "pending change",
    }
    sentences = []
    if unread:
        only_not_found = all(isinstance(error, Conflict) for error in errors)
        action = "find the cluster in" if only_not_found else "read"
        sentences.append(f"Could not {action} {some(unread)}")
    problems = ", ".join(counted(counts[severity], noun) for severity, noun in nouns.items() if counts[severity])
    if clusters:
        sentences.append(f"{problems or 'No problems'} in {counted(clusters, 'cluster')}")
    elif problems:
        sentences.append(problems)
    return ". ".join(sentences) or "No clusters found"


def _row(region: RegionReader, status: ClusterStatus) -> ClusterStatusRow:
    cluster = status.cluster
    positions: dict[Hashable, int] = {finding.identity: position for position, finding in enumerate(status.findings)}
    return ClusterStatusRow(
        cluster_id=cluster.cluster_id,
        name=cluster.tags.get("Name"),
        context=region.context or None,
        region=cluster.region,
        state=cluster.state,
        hsms_active=len(cluster.active_hsms),
        hsms_total=len(cluster.hsms),
        zones={zone: sum(hsm in cluster.active_hsms for hsm in hsms) for zone, hsms in cluster.hsms_by_zone().items()},
        severity=status.severity,
        why=status.findings[0].says,
        findings=tuple(
            replace(_finding(finding), part_of=positions.get(finding.follows_from)) for finding in status.findings
        ),
    )


def _finding(finding: Problem) -> StatusFindingRow:
    row = StatusFindingRow(
        topic=finding.topic,
        about=finding.about or None,
        severity=finding.severity,
        brief=finding.brief,
        says=finding.says,
        grade=finding.grade,
        at=finding.as_of,
        way_out=str(finding.remedy.fix) or None,
        cause=finding.cause,
        suggestion=str(finding.remedy.suggestion) or None,
        error=str(finding.error) if finding.error else None,
        next_steps=finding.remedy.steps,
    )
    details = finding.sync_finding
    if details is None:
        return row
    if details.kind is EvidenceKind.CONNECTION and details.name == EvidenceLevel.CONTROL:
        row = replace(row, error=details.says)
    return replace(
        row,
        hsms=details.hsms,
        certainty=details.certainty,
        since=details.since,
        effect=details.effect or None,
        evidence=details.clues,
        caution=details.caution or None,
    )


def _finding_symbol(row: StatusFindingRow) -> Mark:
    grade = None
    if row.grade:
        grade = Grade(row.grade)
    return StatusSeverity(row.severity).graded_mark(grade)


class _ClusterFinding(NamedTuple):
    cluster: ClusterStatusRow
    finding: StatusFindingRow


def _all_findings(shown: StatusShown) -> list[_ClusterFinding]:
    return [_ClusterFinding(cluster, finding) for cluster in shown.clusters for finding in cluster.findings]


def _is_noteworthy(finding: StatusFindingRow) -> bool:
    return finding.severity != StatusSeverity.OK or finding.cause == Cause.PARKED


def _lines(shown: StatusShown, page: Page) -> Iterator[str]:
    sign = StatusSeverity(shown.severity).mark
    listed = [row for row in _all_findings(shown) if page.wide or _is_noteworthy(row.finding)]
    if shown.severity == StatusSeverity.OK and shown.not_asked and not listed:
        yield f"{sign.glyph} {shown.says}. {shown.not_asked}."
        return
    yield f"{sign.glyph} {shown.says}"
    if shown.clusters:
        yield ""
        yield from _clusters(shown.clusters, page)
    if page.wide and listed:
        yield ""
        yield from _findings(listed, page, alone=len(shown.clusters) == 1)
    if problems := list(_problems(shown, page)):
        yield ""
        yield from problem_lines(problems)
    if shown.not_asked:
        yield ""
        yield shown.not_asked
    if not page.wide and any(row.finding.evidence or row.finding.next_steps for row in listed):
        yield MORE_IN_WIDE


def _problems(shown: StatusShown, page: Page) -> Iterator[ProblemText]:
    """One problem for each cause. The table above has the ids, so a name need only be unique there."""
    names = ClusterNames({row.cluster_id: row.name or "" for row in shown.clusters}, is_complete=True)
    for cluster in shown.clusters:
        for findings in _group_by_cause(cluster, wide=page.wide):
            yield replace(_problem(findings, page), places=(names.short(cluster.cluster_id),))
    for work in shown.unfinished:
        says = work.says
        if work.since:
            says += f", {age(page.now, work.since)} ago"
        yield ProblemText(mark=StatusSeverity(work.severity).mark, says=says, steps=(_step(work.way_out),))
    for region in shown.unread:
        yield ProblemText(mark=Mark.UNREADABLE, places=(region.place,), says=region.why, steps=(_step(region.hint),))


def _group_by_cause(cluster: ClusterStatusRow, *, wide: bool) -> list[list[StatusFindingRow]]:
    """The noteworthy findings of a cluster; each group begins with the one that stands for it."""
    groups: dict[Hashable, list[StatusFindingRow]] = {}
    for finding in filter(_is_noteworthy, cluster.findings):
        first = finding if finding.part_of is None else cluster.findings[finding.part_of]
        cause: Hashable = first
        if first.error:
            cause = first.error
        elif _lacks_metrics(first):
            cause = (Cause.NO_METRIC, first.severity)
        elif _is_missing_key(first) and not wide:
            cause = (first.severity, first.hsms, first.certainty)
        groups.setdefault(cause, []).append(finding)
    return [sorted(group, key=lambda finding: finding.part_of is not None) for group in groups.values()]


def _lacks_metrics(finding: StatusFindingRow) -> bool:
    lacks_count = finding.cause == Cause.NOT_SEEN and finding.about in (KEY_METRIC, USER_METRIC) and not finding.hsms
    return lacks_count or finding.cause == Cause.NO_METRIC


def _is_missing_key(finding: StatusFindingRow) -> bool:
    return finding.topic == StatusTopic.KEYS and finding.cause == Cause.MISSING and bool(finding.hsms)


def _problem(findings: Sequence[StatusFindingRow], page: Page) -> ProblemText:
    """The findings that have one cause."""
    first, *others = findings
    says = first.says + _times(first, page.now)
    notes = []
    if first.error:
        *subjects, last = dict.fromkeys(_UNREAD_SUBJECTS.get(row.about or "", row.about or "") for row in findings)
        if subjects:
            says = f"{', '.join(subjects)} and {last} are unknown: {first.error}"
    elif _is_missing_key(first):
        notes.append(further_keys_note([other.about or "" for other in others if other.part_of is None]))
        notes += dict.fromkeys(f"Also, {other.says}." for other in others if other.part_of is not None)
    else:
        notes += dict.fromkeys(f"Also, {other.says}." for other in others if other.says != first.says)
    if page.wide:
        notes += all_notes(first.evidence, first.effect, first.caution, first.next_steps)
    elif first.at and not first.hsms:  # stored evidence may be about an HSM that was removed since
        notes += short_notes((), first.effect, first.caution)
    else:
        notes += short_notes(first.evidence, first.effect, first.caution)
    steps = current_steps(first.next_steps) or (_step(first.suggestion or first.way_out),)
    return ProblemText(mark=_finding_symbol(first), says=says, notes=tuple(notes), steps=steps)


def _times(finding: StatusFindingRow, now: datetime) -> str:
    """Since when it is so, and how old that knowledge is, unless its sentence says that."""
    times = []
    if finding.since:
        times.append(f"since {minute(finding.since)}")
    if finding.at and finding.cause == Cause.HELD:
        times.append(f"since {minute(finding.at)}")
    elif finding.at and finding.cause != Cause.TOO_OLD and finding.brief != "unresolved":
        times.append(f"seen {age(now, finding.at)} ago")
    if not times:
        return ""
    return f" ({', '.join(times)})"


def _step(advice: str | None) -> Fix:
    """The advice of a document, with the command at its end apart from its sentence."""
    *sentence, last = parts_of(advice or "")
    if isinstance(last, Command) and sentence[-1:] == [": "]:
        return Fix(command=last, says="".join(sentence[:-1]))
    return Fix(says=advice or "")


def _clusters(rows: Sequence[ClusterStatusRow], page: Page) -> list[str]:
    columns: tuple[Column[ClusterStatusRow], ...] = (
        Column(title="", cell=lambda row: _cluster_symbol(row).glyph),
        Column(title="CLUSTER", cell=lambda row: row.cluster_id, shrinks=True),
        Column(title="NAME", cell=lambda row: row.name or ""),
        Column(title="CONTEXT", cell=lambda row: row.context or ""),
        Column(title="REGION", cell=lambda row: row.region, wide=len({row.region for row in rows}) < 2),
        Column(title="STATE", cell=_state),
        Column(title="HSMS", cell=_hsms),
        *(Column(title=_TITLES.get(topic, topic.upper()), cell=_cell(topic)) for topic in _TOPIC_COLUMNS),
    )
    return table(columns, rows, wide=page.wide, width=page.width)


def _state(row: ClusterStatusRow) -> str:
    if any(finding.cause == Cause.PARKED for finding in row.findings):
        return Cause.PARKED.upper()
    return row.state.upper()


def _hsms(row: ClusterStatusRow) -> str:
    """Active and all HSMs, then active HSMs per zone by the zone's last letter: `3/3 a:1 b:1 c:1`."""
    zones = [f"{zone[-1:]}:{count}" for zone, count in row.zones.items()]
    return " ".join([f"{row.hsms_active}/{row.hsms_total}", *zones])


def _cell(topic: StatusTopic) -> Callable[[ClusterStatusRow], str]:
    """Cell with the worst finding about a topic, in a few words."""

    def cell(row: ClusterStatusRow) -> str:
        worst = next((finding for finding in row.findings if finding.topic == topic), None)
        if worst is None:
            return "–"
        if topic in (StatusTopic.REACH, StatusTopic.KMS) and worst.severity == StatusSeverity.OK:
            return _finding_symbol(worst).glyph
        return f"{_finding_symbol(worst).glyph} {worst.brief}"

    return cell


def _cluster_symbol(row: ClusterStatusRow) -> Mark:
    return StatusSeverity(row.severity).mark


def _findings(rows: Sequence[_ClusterFinding], page: Page, *, alone: bool) -> list[str]:
    """The table of findings; it does not name the cluster if that is `alone`."""

    def cluster_cell(row: _ClusterFinding) -> str:
        return "" if alone else row.cluster.cluster_id

    def age_cell(row: _ClusterFinding) -> str:
        if row.finding.at is None:
            return ""
        return age(page.now, row.finding.at)

    columns: tuple[Column[_ClusterFinding], ...] = (
        Column(title="", cell=lambda row: _finding_symbol(row.finding).glyph),
        Column(title="CLUSTER", cell=cluster_cell, shrinks=True),
        Column(title="TOPIC", cell=lambda row: row.finding.topic),
        Column(title="EVIDENCE", cell=lambda row: row.finding.grade or "–", wide=True),
        Column(title="AGE", cell=age_cell, right=True),
        Column(title="DETAILS", cell=lambda row: _dated(row.finding)),
    )
    return table(columns, rows, wide=page.wide, width=page.width)


def check(shown: StatusShown) -> Check:
    """Result for monitoring; only critical comes before unknown."""
    figures = {
        "clusters": len(shown.clusters),
        "hsms_active": sum(row.hsms_active for row in shown.clusters),
        "hsms": sum(row.hsms_total for row in shown.clusters),
        **{severity: shown.counts[severity] for severity in ("critical", "warning", "unknown")},
    }
    cases = [_case(cluster, finding) for cluster, finding in _all_findings(shown)]
    cases += [_work_case(work) for work in shown.unfinished]
    cases += [Case(labels={"place": region.place}, level=Level.UNKNOWN, says=region.why) for region in shown.unread]
    return Check(level=StatusSeverity(shown.severity).level, says=_monitoring_line(shown), figures=figures, cases=cases)


def _monitoring_line(shown: StatusShown) -> str:
    """The summary, the first problems, and all unfinished work."""
    problems = []
    unfinished = []
    for cluster, finding in _all_findings(shown):
        text = f"{cluster.name or cluster.cluster_id}: {_with_command(finding)}"
        if finding.cause == Cause.INTERRUPTED:
            unfinished.append(text)
        elif finding.severity not in (StatusSeverity.OK, StatusSeverity.PENDING):
            problems.append(text)
    problems += [f"{region.place}: {region.why}" for region in shown.unread]
    unfinished += map(_work_says, shown.unfinished)

    details = [*problems[:_MAX_NAMED], *unfinished]
    if len(problems) > _MAX_NAMED:
        details.append(f"and {len(problems) - _MAX_NAMED} more")
    line = shown.says
    if details:
        line += ": " + "; ".join(details)
    if shown.not_asked:
        line += f". {shown.not_asked}"
    return line


def _case(row: ClusterStatusRow, finding: StatusFindingRow) -> Case:
    labels = {"cluster": row.cluster_id, "region": row.region, "topic": finding.topic, "about": finding.about or ""}
    if row.context:
        labels["context"] = row.context
    return Case(labels=labels, level=StatusSeverity(finding.severity).level, says=_with_command(finding))


def _dated(finding: StatusFindingRow) -> str:
    if finding.since:
        return f"{finding.says}, since {minute(finding.since)}"
    return finding.says


def _with_command(finding: StatusFindingRow) -> str:
    if finding.certainty and finding.way_out:
        return f"{_dated(finding)}, next: {finding.way_out}"
    if finding.cause == Cause.INTERRUPTED:
        return f"{finding.says}: {finding.way_out}"
    return finding.says


def _work_says(work: UnfinishedRow) -> str:
    if work.way_out:
        return f"{work.says}: {work.way_out}"
    return work.says


def _work_case(work: UnfinishedRow) -> Case:
    labels = {"cluster": "", "region": work.region, "topic": str(StatusTopic.OPERATION), "about": work.about}
    if work.context:
        labels["context"] = work.context
    return Case(labels=labels, level=StatusSeverity(work.severity).level, says=_work_says(work))


def _troubled_cluster_ids(shown: StatusShown) -> list[str]:
    return [row.cluster_id for row in shown.clusters if row.severity != StatusSeverity.OK]


VIEW: View[StatusShown] = View(
    schema="status@1",
    document=StatusShown,
    lines=_lines,
    names=_troubled_cluster_ids,
    items=lambda shown: shown.clusters,
    check=check,
)


HOST = click.option("--host", is_flag=True, help="Also read users, quorum and trust anchors through a client host.")


@verb(
    "status",
    "hsmctl --lab status",
    "hsmctl -c prod status -o nagios",
    "hsmctl -c prod status cluster-a2b3c4d5e6f --max-age 26h --host -o wide",
    "hsmctl -c prod status --regions eu-central-1,us-east-1 --timeout 10s",
    'hsmctl -c prod status -o json --query "clusters[*].[severity,cluster_id,why]"',
    checks=True,
)
@click.argument("clusters", type=Completed("cluster"), nargs=-1, metavar="[CLUSTER]...")
@click.option(
    "--max-age", cls=Rare, type=Seconds(), default="26h", show_default=True, help="Maximum age of the newest backup."
)
@HOST
@click.option("--no-reach", cls=Rare, is_flag=True, help="Do not check whether clients reach the HSMs.")
@click.option("--regions", metavar="R1,R2|all", help="Regions to check, or all.")
@click.option("--contexts", type=Completed("contexts"), metavar="C1,C2", help="Contexts to check.")
@timeout_option("20s", "Time limit; what is missing then is unknown.")
def noun(
    session: Session,
    clusters: tuple[str, ...],
    max_age: float,
    regions: str | None,
    contexts: str | None,
    deadline: float,
    *,
    host: bool,
    no_reach: bool,
) -> int:
    """Show the health of clusters, worst first, with the cause of each problem.

    It checks state, HSMs and their health, zones, keys, users, KMS key stores, backups, network access of clients,
    certificates, capacity, end of support of hsm1, rollback deadline of a migration, holds and interrupted operations.
    It uses no key, does not log in and does not connect to an HSM. What could not be read is unknown, never ok.

    Exit code 1: something is critical or a warning. 6: something is unknown. 3 or 4: nothing could be read.

    Start here. To compare the keys of the HSMs use `sync check`, to audit security `posture check`.
    """
    seconds_left = max(1.0, deadline - session.age())
    longer = Command("status", cluster=None, options={"--timeout": f"{math.ceil(3 * deadline)}s"}, repeats=True)
    options = StatusOptions(
        ids=clusters,
        oldest_backup=timedelta(seconds=max_age),
        host=host,
        reach=not no_reach,
        seconds=seconds_left,
        timeout_hint="if this lasts, ask the network's owner or AWS Support; to wait longer: " + longer,
    )
    try:
        readers = regions_of(session, regions, contexts, options)
    except UsageError:
        _say_unfinished(session, seconds_left)
        raise
    results = read_regions(readers, session.without_context.clock, seconds_left + GRACE_SECONDS)
    shown = document(results, host=host)
    session.out.risk = _risks(results)
    names = dict.fromkeys(result.region.name for result in results)
    if not (shown.clusters or shown.unread or shown.unfinished):
        locations = session.locations((reader.context, reader.name) for reader in readers)
        shown = replace(shown, says=f"No clusters found in {locations}")
    warnings: tuple[str, ...] = ()
    if not contexts:
        warnings = unmatched_sections(session.connection.context, session.connection.account.listed_so_far())
    code = session.show(VIEW, shown, region=",".join(names), warnings=warnings, code=shown.exit)
    if shown.clusters and not contexts:
        _advise_client_host(session)
    return code


def _advise_client_host(session: Session) -> None:
    context = session.connection.context
    if not (has_client_host(context) or context.conveniences.hsms_are_tokens):
        session.out.advise("for --host, " + client_hint(context, "host"))


def _risks(results: Sequence[RegionStatus]) -> str:
    """The sentences about the clusters that are open to takeover."""
    risks: list[str] = []
    for result in results:
        if isinstance(result.outcome, Ok):
            risks += (risk_of(status.cluster) for status in result.outcome.value)
    return ". ".join(dict.fromkeys(filter(None, risks)))


def _say_unfinished(session: Session, seconds: float) -> None:
    """Name the operations on tokens and hosts in a context without AWS."""
    with suppress(HsmctlError):
        for work in session.connection.use(UnfinishedWorkFinder).read(seconds):
            if work.state is WorkState.INTERRUPTED:
                session.out.say(f"{work.problem.says}: " + str(work.problem.remedy.fix))


def regions_of(
    session: Session, regions: str | None, contexts: str | None, options: StatusOptions, *, clusters: bool = True
) -> list[RegionReader]:
    """The regions to check: those named, all, or the context's own; for each context.

    Without `clusters` only the unfinished work is read that the probe of no cluster shows.
    """
    connections = {name: session.elsewhere(name) for name in split_names(contexts)} or {"": session.connection}
    readers = []
    for context, connection in connections.items():
        for region in _region_names(connection, regions):
            regional = connection
            if region:
                regional = session.in_region(connection, region)
            account = regional.account  # made here, not in the worker threads
            if session.reads_once:
                account.keep_answers()
            finder = regional.use(UnfinishedWorkFinder)
            look: Callable[[], tuple[ClusterStatus, ...]]
            if clusters:
                if options.reach and not region:  # the clients are in the context's own region
                    regional.use(NetCollector).read_ahead()
                look = partial(regional.use(StatusChecks).look, options)
                unfinished = partial(finder.read, options.seconds)
            else:
                look = tuple
                unfinished = partial(finder.beside_probes, options.seconds)
            flags = replace(session.shell_flags, region=region or session.flags.region)
            if context:
                flags = replace(flags, context=context, lab=False)
            shell_context = shell_context_of(regional.context, flags)
            readers.append(RegionReader(context, account.region, look, unfinished, shell_context))
    return readers


def _region_names(connection: Connection, regions: str | None) -> Sequence[str]:
    """The regions that the value of --regions names; the empty name stands for the context's own."""
    names = split_names(regions)
    if names == [ALL]:
        return connection.aws.regions()
    return names or [""]
