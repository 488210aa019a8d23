"""Formats the answer of `hsmctl status` as text for people, and as a result for Nagios and similar systems.

The input is the `StatusShown` of `status_document.py`. The default output has a row for each cluster, and a paragraph
for each cause, with its next step; `-o wide` adds passed checks, certificates and evidence.

Findings that have one cause are merged. For example, if CloudWatch is denied, HSM health and key counts are both
unknown, but the operator reads one problem.
"""

from collections.abc import Callable, Hashable, Iterator, Sequence
from dataclasses import replace
from datetime import timedelta
from typing import NamedTuple

from hsmctl.aws.cluster import zone_counts_text
from hsmctl.base.cluster_names import ClusterNames
from hsmctl.base.command import Command, join_text, parts_of
from hsmctl.base.evidence import Grade
from hsmctl.base.fix import Fix
from hsmctl.base.marks import Mark
from hsmctl.base.scale import NagiosState
from hsmctl.base.text_format import age, and_more, list_names, pluralize, short_label
from hsmctl.cli.problem_text import MORE_IN_WIDE, ProblemText, problem_lines
from hsmctl.cli.table import Column, table
from hsmctl.cli.view import Case, MonitoringResult, Page, View
from hsmctl.state.rules.certificates import CertificateKind
from hsmctl.status.commands.status_document import (
    CertificateRow,
    ClusterStatusRow,
    StatusFindingRow,
    StatusShown,
    UnfinishedRow,
)
from hsmctl.status.rules.certificate_findings import kinds_text
from hsmctl.status.rules.problem import Cause, StatusSeverity, StatusTopic
from hsmctl.sync.commands.finding_text import all_notes, current_steps, duration_note, further_keys_note, short_note
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC, USER_METRIC, format_minute

_MAX_NAMED = 5
"""Most problems to name in a monitoring line, beside unfinished work."""
_CURRENT = timedelta(minutes=5)
"""A finding whose data is newer than this is shown without its age."""
_TOPIC_COLUMNS = (StatusTopic.KEYS, StatusTopic.USERS, StatusTopic.KMS, StatusTopic.REACH, StatusTopic.BACKUP)
_RARE_COLUMNS = (StatusTopic.USERS, StatusTopic.KMS)
_TITLES = {StatusTopic.REACH: "NETWORK"}
_UNREAD_SUBJECTS = {"health": "HSM health", "control": "key counts", "reach": "network access"}
"""Words for people, by the `about` of a finding which says that something could not be read."""


def _finding_symbol(row: StatusFindingRow) -> Mark:
    if row.cause == Cause.NOT_VISIBLE:
        return Mark.UNPROVEN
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
    """Return whether the default output shows a finding: a problem, a note, or that the cluster is parked."""
    return finding.severity != StatusSeverity.OK or finding.cause in (Cause.PARKED, Cause.NOT_VISIBLE)


def _lines(shown: StatusShown, page: Page) -> Iterator[str]:
    """Yield the lines of the text output."""
    sign = StatusSeverity(shown.severity).mark
    if shown.severity == StatusSeverity.OK and not shown.clusters:
        sign = Mark.UNREADABLE
    listed = [row for row in _all_findings(shown) if page.wide or _is_noteworthy(row.finding)]
    yield f"{sign.glyph} {shown.says}"
    if shown.clusters:
        yield ""
        yield from _cluster_table(shown.clusters, page)
    if page.wide and listed:
        yield ""
        yield from _finding_table(listed, page, is_single_cluster=len(shown.clusters) == 1)
    if page.wide:
        for cluster in shown.clusters:
            yield from _certificate_lines(cluster, page)
    if problems := list(_problem_texts(shown, page)):
        yield ""
        yield from problem_lines(problems)
    closing_lines = [
        "If it is already fixed: " + Command("sync check", cluster=cluster.cluster_id)
        for cluster in shown.clusters
        if any(_may_be_fixed(finding, page) for finding in cluster.findings)
    ]
    if not page.wide and any(row.finding.evidence or row.finding.next_steps for row in listed):
        closing_lines.append(MORE_IN_WIDE)
    if shown.not_asked:
        closing_lines.append(shown.not_asked)
    if closing_lines:
        yield from ("", *closing_lines)


def _may_be_fixed(finding: StatusFindingRow, page: Page) -> bool:
    """Return whether an earlier check has found a problem of users or logins whose step would not see a repair."""
    is_stored = finding.at is not None and page.now - finding.at >= _CURRENT
    needs_sync_check = finding.topic == StatusTopic.USERS or finding.cause == Cause.LOGIN_REFUSED
    commands = (step.command for step in finding.next_steps if step.due and isinstance(step.command, Command))
    is_advised = any(command.verb in ("sync check", "sync dismiss") for command in commands)
    return is_stored and needs_sync_check and finding.certainty is not None and not is_advised


def _certificate_lines(cluster: ClusterStatusRow, page: Page) -> Iterator[str]:
    """Yield the list of a cluster's certificates, and how to read the kinds that it lacks."""
    columns: tuple[Column[CertificateRow], ...] = (
        Column(title="KIND", cell=lambda row: row.kind),
        Column(title="NAME", cell=lambda row: row.name, shrinks=True),
        Column(title="EXPIRES", cell=lambda row: f"{row.expires:%Y-%m-%d}"),
        Column(title="STANDING", cell=lambda row: row.standing),
        Column(title="READ", cell=lambda row: f"{age(page.now, row.read_at)} ago" if row.read_at else "now"),
        Column(title="NEEDED BY", cell=lambda row: row.needed_by, shrinks=True),
    )
    if cluster.certificates:
        yield from ("", f"Certificates of {cluster.name or cluster.cluster_id}")
        yield from table(columns, cluster.certificates, wide=True, width=page.width)
    for kind, command in cluster.unread_certificates.items():
        other = "the other " if any(row.kind == kind for row in cluster.certificates) else ""
        yield f"Never read {other}{kinds_text([CertificateKind(kind)])}: " + command


def _problem_texts(shown: StatusShown, page: Page) -> Iterator[ProblemText]:
    """Yield a paragraph for each cause in each cluster, then for unfinished work and unreadable regions.

    Clusters are called by their names if these are unique within the answer.
    """
    names = ClusterNames({row.cluster_id: row.name or "" for row in shown.clusters}, is_complete=True)
    for cluster in shown.clusters:
        for says in cluster.running:
            yield ProblemText(mark=Mark.PENDING, places=(names.short(cluster.cluster_id),), says=says)
        for findings in _group_by_cause(cluster, wide=page.wide):
            yield replace(_problem_text(findings, page), places=(names.short(cluster.cluster_id),))
    for work in shown.unfinished:
        says = work.says
        if work.since:
            says += f", {age(page.now, work.since)} ago"
        yield ProblemText(mark=StatusSeverity(work.severity).mark, says=says, steps=(_split_advice(work.way_out),))
    for region in shown.unread:
        yield ProblemText(
            mark=Mark.UNREADABLE, places=(region.place,), says=region.why, steps=(_split_advice(region.hint),)
        )


def _group_by_cause(cluster: ClusterStatusRow, *, wide: bool) -> list[list[StatusFindingRow]]:
    """Group the noteworthy findings of a cluster by cause; each group begins with its main finding."""
    groups: dict[Hashable, list[StatusFindingRow]] = {}
    for finding in filter(_is_noteworthy, cluster.findings):
        main_finding = finding if finding.part_of is None else cluster.findings[finding.part_of]
        cause: Hashable = main_finding
        if main_finding.error:
            cause = main_finding.error
        elif main_finding.cause == Cause.NOT_VISIBLE:
            cause = (Cause.NOT_VISIBLE, main_finding.brief)
        elif _lacks_metrics(main_finding):
            cause = (Cause.NO_METRIC, main_finding.severity)
        elif main_finding.cause == Cause.COPYING and not wide:
            cause = Cause.COPYING
        elif _is_missing_key(main_finding) and not wide:
            cause = (main_finding.severity, main_finding.hsms, main_finding.certainty)
        groups.setdefault(cause, []).append(finding)
    return [sorted(group, key=lambda finding: finding.part_of is not None) for group in groups.values()]


def _lacks_metrics(finding: StatusFindingRow) -> bool:
    """Return whether a finding says that CloudWatch has no value for an HSM's health, or for a count."""
    lacks_count = finding.cause == Cause.NOT_SEEN and finding.about in (KEY_METRIC, USER_METRIC) and not finding.hsms
    return lacks_count or finding.cause == Cause.NO_METRIC


def _is_missing_key(finding: StatusFindingRow) -> bool:
    return finding.topic == StatusTopic.KEYS and finding.cause == Cause.MISSING and bool(finding.hsms)


def _problem_text(findings: Sequence[StatusFindingRow], page: Page) -> ProblemText:
    """Describe findings that have one cause as one problem; the first is the main finding."""
    first, *others = findings
    if first.cause == Cause.COPYING and not page.wide:
        labels = list_names([short_label(finding.about or "") for finding in findings])
        says = f"{pluralize(len(findings), 'new key')} {'are' if others else 'is'} being copied: {labels}"
        return ProblemText(mark=_finding_symbol(first), says=says)
    says = first.says + _times_note(first, page)
    notes = []
    if first.error:
        *subjects, last = dict.fromkeys(_UNREAD_SUBJECTS.get(row.about or "", row.about or "") for row in findings)
        if subjects:
            says = f"{', '.join(subjects)} and {last} are unknown: {first.error}"
    elif first.cause == Cause.NOT_VISIBLE and others:
        notes.append(f"Likewise {list_names([other.about or '' for other in others])}.")
    elif _is_missing_key(first):
        notes.append(further_keys_note([other.about or "" for other in others if other.part_of is None]))
        notes += dict.fromkeys(f"Also, {other.says}." for other in others if other.part_of is not None)
    elif first.cause != Cause.EXPIRY:  # what client hosts report about an expired certificate only repeats it
        notes += dict.fromkeys(f"Also, {other.says}." for other in others if other.says != first.says)
    if page.wide:
        notes += all_notes(first.evidence, first.effect, first.caution, first.next_steps)
    else:
        notes.append(short_note(first.effect, first.caution))
    steps = current_steps(first.next_steps, wide=page.wide) or (_split_advice(first.suggestion or first.way_out),)
    return ProblemText(mark=_finding_symbol(first), says=says, notes=tuple(notes), steps=steps)


def _times_note(finding: StatusFindingRow, page: Page) -> str:
    """Return a note such as " (seen 2 h ago)" about how long a finding has lasted or how old its data is.

    Only wide output has both. For a hold, `at` is when it was set, and so says how long it has lasted. The age is left
    out where the finding's sentence already gives it.
    """
    since = finding.at if finding.cause == Cause.HELD else finding.since
    seen_at = finding.at
    if finding.cause in (Cause.HELD, Cause.TOO_OLD) or finding.says_age:
        seen_at = None
    if not page.wide:
        if seen_at and page.now - seen_at >= _CURRENT:
            return f" (seen {age(page.now, seen_at)} ago)"
        return duration_note(since, page.now)
    times = []
    if since:
        times.append(f"since {format_minute(since)}")
    if seen_at:
        times.append(f"seen {age(page.now, seen_at)} ago")
    if not times:
        return ""
    return f" ({', '.join(times)})"


def _split_advice(advice: str | None) -> Fix:
    """Split advice into its sentence and the command at its end.

    For example, "check again: hsmctl sync check". Advice of any other form stays whole.
    """
    *sentence, last = parts_of(advice or "")
    if isinstance(last, Command) and sentence[-1:] == [": "]:
        return Fix(command=last, says=join_text("", sentence[:-1]))
    return Fix(says=advice or "")


def _cluster_table(rows: Sequence[ClusterStatusRow], page: Page) -> list[str]:
    """Return the table of clusters. Without `-o wide`, a column that says nothing unusual of any is left out."""
    names = ClusterNames({row.cluster_id: row.name or "" for row in rows}, is_complete=True)
    troubled_topics = {finding.topic for row in rows for finding in row.findings if _is_noteworthy(finding)}
    columns: tuple[Column[ClusterStatusRow], ...] = (
        Column(title="", cell=lambda row: _cluster_symbol(row).glyph),
        Column(
            title="CLUSTER", cell=lambda row: row.cluster_id if page.wide else names.short(row.cluster_id), shrinks=True
        ),
        Column(title="NAME", cell=lambda row: row.name or "", wide=True),
        Column(title="CONTEXT", cell=lambda row: row.context or "", wide=len({row.context for row in rows}) < 2),
        Column(title="REGION", cell=lambda row: row.region, wide=len({row.region for row in rows}) < 2),
        Column(title="STATE", cell=_state_cell, wide=all(_state_cell(row) == "ACTIVE" for row in rows)),
        Column(title="HSMS", cell=_hsms_cell),
        Column(title="AZS", cell=lambda row: zone_counts_text(row.zones), wide=True),
        *(
            Column(
                title=_TITLES.get(topic, topic.upper()),
                cell=_topic_cell(topic),
                wide=topic in _RARE_COLUMNS and topic not in troubled_topics,
            )
            for topic in _TOPIC_COLUMNS
        ),
    )
    return table(columns, rows, wide=page.wide, width=page.width)


def _state_cell(row: ClusterStatusRow) -> str:
    if any(finding.cause == Cause.PARKED for finding in row.findings):
        return Cause.PARKED.upper()
    return row.state.upper()


def _hsms_cell(row: ClusterStatusRow) -> str:
    """Format the HSMs that work and all HSMs, with an excess over `min_hsms`: `3/4, 1 more than min_hsms`."""
    if row.hsms_working is None:
        return f"{Mark.UNREADABLE.glyph}/{row.hsms_total}"
    cell = f"{row.hsms_working}/{row.hsms_total}"
    if row.min_hsms and row.hsms_working > row.min_hsms:
        cell += f", {row.hsms_working - row.min_hsms} more than min_hsms"
    return cell


def _topic_cell(topic: StatusTopic) -> Callable[[ClusterStatusRow], str]:
    """Return the function that shows a cluster's worst finding about a topic in a few words."""

    def cell(row: ClusterStatusRow) -> str:
        worst = next((finding for finding in row.findings if finding.topic == topic), None)
        if worst is None:
            is_unchecked = topic is StatusTopic.REACH and row.hsms_total
            return f"{Mark.UNPROVEN.glyph} {Mark.UNPROVEN.word}" if is_unchecked else "–"
        if topic in (StatusTopic.REACH, StatusTopic.KMS) and not _is_noteworthy(worst):
            return _finding_symbol(worst).glyph
        is_count = worst.severity == StatusSeverity.OK and worst.about in (KEY_METRIC, USER_METRIC)
        return f"{_finding_symbol(worst).glyph} {worst.brief}{' counted' if is_count else ''}"

    return cell


def _cluster_symbol(row: ClusterStatusRow) -> Mark:
    return StatusSeverity(row.severity).mark


def _finding_table(rows: Sequence[_ClusterFinding], page: Page, *, is_single_cluster: bool) -> list[str]:
    """Return the table of findings. `is_single_cluster` leaves out the cluster's id."""

    def cluster_cell(row: _ClusterFinding) -> str:
        return "" if is_single_cluster else row.cluster.cluster_id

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
        Column(title="DETAILS", cell=lambda row: _sentence_with_date(row.finding)),
    )
    return table(columns, rows, wide=page.wide, width=page.width)


def _monitoring_result(shown: StatusShown) -> MonitoringResult:
    """Convert the status for a monitoring system; only critical ranks above unknown."""
    figures = {
        "clusters": len(shown.clusters),
        "hsms_active": sum(row.hsms_active for row in shown.clusters),
        "hsms": sum(row.hsms_total for row in shown.clusters),
        **{severity: shown.counts[severity] for severity in ("critical", "warning", "unknown")},
    }
    cases = [_finding_case(cluster, finding) for cluster, finding in _all_findings(shown)]
    cases += [_work_case(work) for work in shown.unfinished]
    cases += [
        Case(labels={"place": region.place}, level=NagiosState.UNKNOWN, says=region.why) for region in shown.unread
    ]
    return MonitoringResult(
        level=StatusSeverity(shown.severity).level, says=_monitoring_line(shown), figures=figures, cases=cases
    )


def _monitoring_line(shown: StatusShown) -> str:
    """Join the summary, the first problems and all unfinished work into one line."""
    problems = []
    unfinished = []
    for cluster, finding in _all_findings(shown):
        text = f"{cluster.name or cluster.cluster_id}: {_sentence_with_command(finding)}"
        if finding.cause == Cause.INTERRUPTED:
            unfinished.append(text)
        elif finding.severity not in (StatusSeverity.OK, StatusSeverity.PENDING):
            problems.append(text)
    problems += [f"{region.place}: {region.why}" for region in shown.unread]
    unfinished += map(_work_sentence, shown.unfinished)

    details = [*problems[:_MAX_NAMED], *unfinished]
    if len(problems) > _MAX_NAMED:
        details.append(and_more(len(problems) - _MAX_NAMED))
    line = shown.says
    if details:
        line += ": " + "; ".join(details)
    if noted := [finding.about or "" for _, finding in _all_findings(shown) if finding.cause == Cause.NOT_VISIBLE]:
        line += f". Cannot see all of the path from {list_names(list(dict.fromkeys(noted)))}"
    if shown.not_asked:
        line += ". " + shown.not_asked
    return line


def _finding_case(row: ClusterStatusRow, finding: StatusFindingRow) -> Case:
    """Convert a finding to one labelled result for a monitoring system."""
    labels = {"cluster": row.cluster_id, "region": row.region, "topic": finding.topic, "about": finding.about or ""}
    if row.context:
        labels["context"] = row.context
    return Case(labels=labels, level=StatusSeverity(finding.severity).level, says=_sentence_with_command(finding))


def _sentence_with_date(finding: StatusFindingRow) -> str:
    if finding.since:
        return f"{finding.says}, since {format_minute(finding.since)}"
    return finding.says


def _sentence_with_command(finding: StatusFindingRow) -> str:
    """Return a finding's sentence for a monitoring system, with its command where that is useful.

    That is so for an interrupted operation, and for the findings of a sync check, which alone have a `certainty`.
    """
    if finding.certainty and finding.way_out:
        return f"{_sentence_with_date(finding)}, next: {finding.way_out}"
    if finding.cause == Cause.INTERRUPTED:
        return f"{finding.says}: {finding.way_out}"
    return finding.says


def _work_sentence(work: UnfinishedRow) -> str:
    if work.way_out:
        return f"{work.says}: {work.way_out}"
    return work.says


def _work_case(work: UnfinishedRow) -> Case:
    labels = {"cluster": "", "region": work.region, "topic": str(StatusTopic.OPERATION), "about": work.about}
    if work.context:
        labels["context"] = work.context
    return Case(labels=labels, level=StatusSeverity(work.severity).level, says=_work_sentence(work))


def _ids_of_clusters_with_problems(shown: StatusShown) -> list[str]:
    return [row.cluster_id for row in shown.clusters if row.severity != StatusSeverity.OK]


VIEW: View[StatusShown] = View(
    schema="status@1",
    document=StatusShown,
    lines=_lines,
    names=_ids_of_clusters_with_problems,
    items=lambda shown: shown.clusters,
    check=_monitoring_result,
)
