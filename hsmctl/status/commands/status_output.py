"""Output of `status`: document, tables, and the result for monitoring."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime

from hsmctl.base.evidence import Grade, Ok
from hsmctl.base.marks import GRADES, Mark
from hsmctl.base.text_format import age, counted
from hsmctl.cli.table import Column, table
from hsmctl.cli.view import Case, Check, Level, Page, View
from hsmctl.status.rules.earlier_findings import LAST_CHECK
from hsmctl.status.rules.finding import StatusFinding, StatusSeverity, StatusTopic
from hsmctl.status.rules.status import ClusterStatus, exit_code
from hsmctl.status.status import RegionReader, RegionStatus

_LEVELS: Mapping[str, Level] = {
    StatusSeverity.CRITICAL: Level.CRITICAL,
    StatusSeverity.UNKNOWN: Level.UNKNOWN,
    StatusSeverity.WARNING: Level.WARNING,
    StatusSeverity.PENDING: Level.OK,
    StatusSeverity.OK: Level.OK,
}
_MARKS: Mapping[str, Mark] = {
    StatusSeverity.CRITICAL: Mark.BAD,
    StatusSeverity.UNKNOWN: Mark.UNREADABLE,
    StatusSeverity.WARNING: Mark.ATTENTION,
    StatusSeverity.PENDING: Mark.PENDING,
}
_MAX_NAMED = 5
"""Most problems to name in a monitoring line."""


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


_NOT_ASKED = "not asked: users, quorum and trust anchors on client hosts; --host asks"
_KEYS_NOT_ASKED = "not asked: values and attributes of keys; hsmctl sync check asks"


def document(surveyed: Sequence[RegionStatus], *, host: bool) -> StatusShown:
    """Convert the answers of the regions for output; `host` says whether client hosts were asked."""
    rows = [(each.region, one) for each in surveyed if isinstance(each.outcome, Ok) for one in each.outcome.value]
    order = list(StatusSeverity)
    rows.sort(key=lambda row: order.index(row[1].severity))
    unread = tuple(
        UnreadRegionRow(place=str(each.region), why=str(each.error), hint=each.error.hint or None)
        for each in surveyed
        if each.error
    )
    findings = [finding for _, one in rows for finding in one.findings]
    counts = {str(severity): sum(each.severity is severity for each in findings) for severity in StatusSeverity}
    worst = min((one.severity for _, one in rows), key=order.index, default=StatusSeverity.UNKNOWN)
    if unread and worst not in (StatusSeverity.CRITICAL, StatusSeverity.UNKNOWN):
        worst = StatusSeverity.UNKNOWN
    errors = [each.error for each in surveyed if each.error]
    return StatusShown(
        severity=worst if rows or unread else StatusSeverity.OK,
        says=_summary(counts, len(rows), len(unread)),
        exit=exit_code([one for _, one in rows], errors),
        counts=counts,
        clusters=tuple(_row(region, one) for region, one in rows),
        unread=unread,
        not_asked=(_KEYS_NOT_ASKED if host else _NOT_ASKED) if rows else None,
    )


def _summary(counts: Mapping[str, int], clusters: int, unread: int) -> str:
    """`1 critical, 2 unknown on 3 clusters`, or that there are no problems."""
    bad = (StatusSeverity.CRITICAL, StatusSeverity.WARNING, StatusSeverity.UNKNOWN, StatusSeverity.PENDING)
    told = [f"{counts[severity]} {severity}" for severity in bad if counts[severity]]
    told += [f"{counted(unread, 'region')} not read"] if unread else []
    return f"{', '.join(told) or 'no problems'} on {counted(clusters, 'cluster')}"


def _row(region: RegionReader, status: ClusterStatus) -> ClusterStatusRow:
    cluster = status.cluster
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
        findings=tuple(map(_finding, status.findings)),
    )


def _finding(each: StatusFinding) -> StatusFindingRow:
    return StatusFindingRow(
        topic=each.topic,
        about=each.about or None,
        severity=each.severity,
        brief=each.brief,
        says=each.says,
        grade=each.grade,
        at=each.at,
        way_out=each.way_out or None,
    )


def _finding_symbol(row: StatusFindingRow) -> Mark:
    """Symbol of a finding: by its severity or, if it is ok, by its grade."""
    return _MARKS.get(row.severity) or GRADES[row.grade or Grade.INFERRED]


def _lines(shown: StatusShown, page: Page) -> Iterator[str]:
    sign = _MARKS.get(shown.severity, Mark.REPORTED)
    yield f"{sign.glyph} {shown.says}"
    if shown.clusters:
        yield ""
        yield from _clusters(shown.clusters, page)
    told = [
        (row, each)
        for row in shown.clusters
        for each in row.findings
        if page.wide or each.severity != StatusSeverity.OK or each.about == LAST_CHECK
    ]
    if told:
        yield ""
        yield from _findings(told, page, alone=len(shown.clusters) == 1)
    for place in shown.unread:
        yield f"{Mark.UNREADABLE.glyph} UNKNOWN: {place.place}: {place.why}"
    yield from dict.fromkeys(f"next: {each.way_out}" for _, each in told if each.way_out)
    if shown.not_asked:
        yield shown.not_asked


def _clusters(rows: Sequence[ClusterStatusRow], page: Page) -> list[str]:
    columns: tuple[Column[ClusterStatusRow], ...] = (
        Column(title="", cell=lambda row: _cluster_symbol(row).glyph),
        Column(title="CLUSTER", cell=lambda row: row.cluster_id, shrinks=True),
        Column(title="NAME", cell=lambda row: row.name or ""),
        Column(title="CONTEXT", cell=lambda row: row.context or ""),
        Column(title="REGION", cell=lambda row: row.region, wide=len({row.region for row in rows}) < 2),
        Column(title="STATE", cell=lambda row: row.state.upper()),
        Column(title="HSMS", cell=_hsms),
        *(Column(title=topic.upper(), cell=_cell(topic)) for topic in _TOPIC_COLUMNS),
    )
    return table(columns, rows, wide=page.wide, width=page.width)


_TOPIC_COLUMNS = (StatusTopic.KEYS, StatusTopic.USERS, StatusTopic.KMS, StatusTopic.REACH, StatusTopic.BACKUP)


def _hsms(row: ClusterStatusRow) -> str:
    """Active and all HSMs, then active HSMs per zone by the zone's last letter: `3/3 a1 b1 c1`."""
    zones = [f"{zone[-1:]}{count}" for zone, count in row.zones.items()]
    return " ".join([f"{row.hsms_active}/{row.hsms_total}", *zones])


def _cell(topic: StatusTopic) -> Callable[[ClusterStatusRow], str]:
    """Cell with the worst finding about a topic, in a few words."""

    def cell(row: ClusterStatusRow) -> str:
        found = next((each for each in row.findings if each.topic == topic), None)
        if found is None:
            return "–"
        if topic in (StatusTopic.REACH, StatusTopic.KMS) and found.severity == StatusSeverity.OK:
            return _finding_symbol(found).glyph
        return f"{_finding_symbol(found).glyph} {found.brief}"

    return cell


def _cluster_symbol(row: ClusterStatusRow) -> Mark:
    return _MARKS.get(row.severity, Mark.REPORTED)


def _findings(told: Sequence[tuple[ClusterStatusRow, StatusFindingRow]], page: Page, *, alone: bool) -> list[str]:
    columns: tuple[Column[tuple[ClusterStatusRow, StatusFindingRow]], ...] = (
        Column(title="", cell=lambda pair: _finding_symbol(pair[1]).glyph),
        Column(title="CLUSTER", cell=lambda pair: "" if alone else pair[0].cluster_id, shrinks=True),
        Column(title="TOPIC", cell=lambda pair: pair[1].topic),
        Column(title="GRADE", cell=lambda pair: pair[1].grade or "–"),
        Column(title="AGE", cell=lambda pair: age(page.now, pair[1].at) if pair[1].at else "", right=True),
        Column(title="WHY", cell=lambda pair: pair[1].says),
    )
    return table(columns, told, wide=page.wide, width=page.width)


def check(shown: StatusShown) -> Check:
    """Result for monitoring; only critical comes before unknown."""
    problems = [
        f"{row.name or row.cluster_id}: {each.says}"
        for row in shown.clusters
        for each in row.findings
        if each.severity not in (StatusSeverity.OK, StatusSeverity.PENDING)
    ]
    problems += [f"{place.place}: {place.why}" for place in shown.unread]
    more = f"; and {len(problems) - _MAX_NAMED} more" if len(problems) > _MAX_NAMED else ""
    figures = {
        "clusters": len(shown.clusters),
        "hsms_active": sum(row.hsms_active for row in shown.clusters),
        "hsms": sum(row.hsms_total for row in shown.clusters),
        **{severity: shown.counts[severity] for severity in ("critical", "warning", "unknown")},
    }
    return Check(
        level=_LEVELS[shown.severity],
        says=": ".join([shown.says, *(["; ".join(problems[:_MAX_NAMED]) + more] if problems else [])])
        + (f" ({shown.not_asked})" if shown.not_asked else ""),
        figures=figures,
        cases=[_case(row, each) for row in shown.clusters for each in row.findings]
        + [Case(labels={"place": each.place}, level=Level.UNKNOWN, says=each.why) for each in shown.unread],
    )


def _case(row: ClusterStatusRow, each: StatusFindingRow) -> Case:
    labels = {"cluster": row.cluster_id, "region": row.region, "topic": each.topic, "about": each.about or ""}
    labels |= {"context": row.context} if row.context else {}
    return Case(labels=labels, level=_LEVELS[each.severity], says=each.says)


VIEW: View[StatusShown] = View(
    schema="status@1",
    document=StatusShown,
    lines=_lines,
    names=lambda shown: [row.cluster_id for row in shown.clusters if row.severity != StatusSeverity.OK],
    items=lambda shown: shown.clusters,
    check=check,
)
