"""Builds the Clients, Backups and Capacity panels of a cluster's Overview tab and of the fleet screen."""

from collections.abc import Iterator, Sequence
from datetime import date, datetime, timedelta
from typing import NamedTuple

from textual.geometry import Size

from hsmctl.aws.cluster import BackupState, Cluster
from hsmctl.base.evidence import Failed, Ok
from hsmctl.base.marks import Mark, Tone
from hsmctl.base.text_format import age, pluralize
from hsmctl.cluster.rules.past_drills import PastDrill
from hsmctl.cluster.rules.staying import staying_hsms
from hsmctl.screens.state.facts.fleet_state import KnownProblems
from hsmctl.screens.state.facts.mark_rank import rank
from hsmctl.screens.state.verdicts.problem_screens import names_a_client
from hsmctl.screens.state.verdicts.signs import (
    NO_FINDING,
    client_subject,
    sign_of,
)
from hsmctl.screens.state.words.capitals import capital
from hsmctl.screens.widgets.column import TableColumn, align_left_and_right, wrap_spans
from hsmctl.screens.widgets.glyph import SPACE, Span, Spans, TextRole, role, sign
from hsmctl.screens.widgets.plot import gauge
from hsmctl.status.rules.client_findings import failed_probes, has_reached_all
from hsmctl.status.rules.facts import ClientReach, Facts
from hsmctl.status.rules.problem import Cause, Problem, StatusSeverity, StatusTopic
from hsmctl.status.rules.status import ClusterStatus
from hsmctl.token.rules.hsm_limits import HSMS, SESSIONS, limits

_CALENDAR_DAYS = 10
_LABEL_WIDTH = 10
"""Width of the name of a limit."""
_MIN_WIDTH_FOR_LONG_TEXTS = 34
"""Width from which a summary has room for long texts."""
_STATE_BY_CAUSE = {Cause.NOT_CONNECTED: "not connected"}
"""Texts that replace a problem's own brief text in a client's row."""
NOT_READ: list[Spans] = [(SPACE, sign(Mark.UNPROVEN), (" not read", TextRole.MUTED))]
READING: list[Spans] = [(SPACE, sign(Mark.PENDING), (" reading", TextRole.MUTED))]


def _summary_line(mark: Mark | None, name: str, value: str | Spans, width: int) -> Spans:
    """Return a line with an optional symbol and a name on the left, and a value on the right."""
    if mark and mark.tone is not Tone.GOOD:
        value_role = role(mark)
    else:
        value_role = TextRole.PLAIN
    right: Spans
    if isinstance(value, str):
        right = ((value, value_role),)
    else:
        right = value
    if mark:
        bullet = sign(mark)
    else:
        bullet = SPACE
    return align_left_and_right((SPACE, bullet, (f" {name}", TextRole.PLAIN)), right, width)


class ClientSummary(NamedTuple):
    """One client of the cluster."""

    name: str
    mark: Mark
    link: str
    """The network link through which the client connects, such as a VPC peering."""
    state: str
    """The client's problem, or how many HSMs it is allowed to reach or has reached in a test."""


def client_rows(status: ClusterStatus | None, known_problems: KnownProblems) -> list[ClientSummary]:
    """Return the clients whose path was analysed or that have a problem, worst first."""
    if status is None or status.facts is None:
        return []
    facts = status.facts
    reach = facts.reach.value if isinstance(facts.reach, Ok) else None
    # The problems are sorted worst first, so in reverse the worst of each client is stored last.
    worst_problems = {problem.client: problem for problem in reversed(status.problems) if _is_client_problem(problem)}
    worst_problems |= {host: problem for problem in status.problems for host in problem.outage_hosts}
    notes = {finding.client: finding for finding in status.findings if finding.is_note}
    links = reach.links if reach else {}
    failed_tests = {probe.client: probe for probe in reversed(failed_probes(facts))}
    rows = []
    for name in dict.fromkeys((*(reach.verdicts if reach else ()), *worst_problems)):
        problem = worst_problems.get(name)
        if reach and (problem is None or problem.path.cut_off_hsms):
            state = _path_state(facts, reach, name)
        else:
            state = _STATE_BY_CAUSE.get(worst_problems[name].cause, worst_problems[name].brief)
        test_mark = NO_FINDING
        if problem is None and name in notes:
            test_mark = notes[name].mark
            state = notes[name].brief
        if problem is None and name in failed_tests:  # the problem is that of the HSM
            test_mark = failed_tests[name].verdict.mark
            state = "test failed"
        rows.append(
            ClientSummary(name, sign_of(client_subject(name), known_problems, test_mark), links.get(name, ""), state)
        )
    return sorted(rows, key=lambda row: rank(row.mark))


def _is_client_problem(problem: Problem) -> bool:
    """Return whether a problem is about a client. A lost connection that another problem explains is not."""
    return names_a_client(problem) and not (problem.follows_from and problem.cause is Cause.NOT_CONNECTED)


def _path_state(facts: Facts, reach: ClientReach, client: str) -> str:
    """Return a text such as `1/3 blocked` or `3/3 allowed` for a client's paths to the HSMs.

    "Allowed" rests on AWS's configuration alone. "Reached" means that tests connected to every active HSM within the
    last day.
    """
    if blocked := reach.blocked.get(client):
        return f"{len(blocked)}/{reach.hsms} blocked"
    word = "reached" if has_reached_all(facts, client) else "allowed"
    return f"{reach.reached.get(client, 0)}/{reach.hsms} {word}"


def client_columns(rows: Sequence[ClientSummary]) -> tuple[TableColumn[ClientSummary], ...]:
    """Return the columns for these clients."""

    def name(row: ClientSummary) -> Spans:
        return sign(row.mark), (f" {row.name}", TextRole.PLAIN)

    def state(row: ClientSummary) -> Spans:
        state_role = TextRole.PLAIN if row.mark.tone is Tone.GOOD else role(row.mark)
        return ((row.state, state_role),)

    state_width = max((len(row.state) for row in rows), default=0)
    return (
        TableColumn(heading=(), text=lambda row: row.name, draw=name, width=4, grows=True),
        TableColumn(
            heading=(),
            text=lambda row: row.link,
            role=TextRole.MUTED,
            width=1,
            grows=True,
            from_width=_MIN_WIDTH_FOR_LONG_TEXTS,
        ),
        TableColumn(
            heading=(), text=lambda row: row.state, draw=state, width=state_width, fills=True, align_right=True
        ),
    )


def no_client_lines(status: ClusterStatus | None) -> list[Spans]:
    """Say why no client is listed."""
    if status is None or status.facts is None:
        return READING
    if isinstance(status.facts.reach, Failed):
        return [(SPACE, sign(Mark.UNREADABLE), SPACE, (str(status.facts.reach.error), TextRole.MUTED))]
    if names := status.facts.unchecked_clients:
        return [((f"{pluralize(len(names), 'client')} not checked. Press 5 to see why.", TextRole.MUTED),)]
    says = "No client to check. Press 5 to add one." if status.cluster.hsms else "No HSM"
    return [((says, TextRole.MUTED),)]


def backup_lines(status: ClusterStatus | None, known_problems: KnownProblems, now: datetime, room: Size) -> list[Spans]:
    """Show the newest backup, how long backups are kept, and on which days one was made."""
    if status is None or status.facts is None:
        return READING
    outcome = status.facts.backups
    cluster = status.cluster
    if not isinstance(outcome, Ok):
        if outcome:
            why = str(outcome.error)
        else:
            why = "not read"
        return list(wrap_spans((SPACE, sign(Mark.UNREADABLE), SPACE, (why, TextRole.MUTED)), room.width))
    ready = [backup for backup in outcome.value if backup.state is BackupState.READY and backup.created]
    newest = max((backup.created for backup in ready if backup.created), default=None)
    # A finding with an empty `about` concerns the cluster's backups as a whole.
    finding = next(
        (finding for finding in status.findings if finding.topic is StatusTopic.BACKUP and not finding.about), None
    )
    days = {backup.created.date() for backup in ready if backup.created}
    last_days = [(now - timedelta(days=back)).date() for back in reversed(range(_CALENDAR_DAYS))]
    gap = " " if room.width >= _MIN_WIDTH_FOR_LONG_TEXTS else ""
    marks: list[Span] = [_day_sign(day, days, gap) for day in last_days]
    latest_mark = sign_of(lambda problem: problem == finding, known_problems, finding.mark) if finding else None
    if newest:
        latest_age = f"{age(now, newest)} ago"
    else:
        latest_age = "none"
    if cluster.backup_retention_days:
        retention = pluralize(cluster.backup_retention_days, "day")
    else:
        retention = "?"
    if gap:
        days_label = f"Last {_CALENDAR_DAYS} days"
    else:
        days_label = f"{_CALENDAR_DAYS} days"
    rows: list[tuple[Mark | None, str, str | Spans]] = [
        (latest_mark, "Latest", latest_age),
        _restore_test(status.facts.last_drill, now),
        (None, "Retention", retention),
        (None, days_label, tuple(marks)),
        (None, "Ready to restore", f"{len(ready):,}"),
    ]
    return [_summary_line(*row, room.width) for row in rows]


def _restore_test(drill: PastDrill | None, now: datetime) -> tuple[Mark | None, str, str]:
    if drill is None:
        return None, "Restore test", "none"
    mark = NO_FINDING if drill.passed else Mark.BAD
    return mark, "Restore test", f"{age(now, drill.at)} ago"


class _Meter(NamedTuple):
    """How much of one limit is used."""

    what: str
    """The name of the limited resource, such as "keys"."""
    part: float | None
    """The used fraction of the limit; None if it is not known."""
    most: int
    """The limit."""
    mark: Mark
    is_asymmetric: bool = False


def capacity_lines(cluster: Cluster, status: ClusterStatus | None, width: int, *, roomy: bool) -> list[Spans]:
    """Show the limits of the cluster, and whether it survives the loss of a zone. `roomy` adds the counts."""
    return [
        *(_meter_line(meter, width, roomy=roomy) for meter in _meters(cluster, status)),
        *_zone_loss_lines(status, width),
    ]


def key_count_note(status: ClusterStatus | None, listed_in_keys: int | None) -> str:
    """Return a note that explains why CloudWatch's key count differs from a listing; empty if they agree.

    CloudWatch counts the keys of all users and lags behind, whereas a listing has only the keys that its users see.
    There is no note if the count is unknown, or if the first meter shows asymmetric keys instead of all keys.

    Args:
        listed_in_keys: The number of keys that the Keys tab has listed, if it was opened.
    """
    if status is None or status.facts is None:
        return ""
    meter = next(_meters(status.cluster, status))
    if meter.is_asymmetric or meter.part is None:
        return ""
    check = status.facts.last_check
    listed_by_check = check.key_count.total if check and check.key_count else None
    # The listed counts that are known and differ from CloudWatch's, which is `part` times the limit.
    differing_counts = {listed_in_keys, listed_by_check} - {None, round(meter.part * meter.most)}
    return "Keys as last counted by AWS" if differing_counts else ""


def _meters(cluster: Cluster, status: ClusterStatus | None) -> Iterator[_Meter]:
    """Yield the usage of keys, sessions, HSMs and users, in that order.

    A capacity finding names its resource in `about`, and has the used fraction in `measurement.value`. The limit on
    asymmetric keys replaces that on keys if it has a problem.
    """
    type_limits = limits(cluster.hsm_type)
    findings = status.findings if status else ()
    findings_by_resource = {finding.about: finding for finding in findings if finding.topic is StatusTopic.CAPACITY}
    for resource, limit in (
        ("keys", type_limits.keys),
        ("sessions", SESSIONS),
        ("HSMs", HSMS),
        ("users", type_limits.users),
    ):
        finding = findings_by_resource.get(resource)
        asymmetric = findings_by_resource.get("asymmetric keys")
        if resource == "keys" and asymmetric and asymmetric.mark.tone is not Tone.GOOD:
            yield _Meter(
                "RSA, EC", asymmetric.measurement.value, type_limits.asymmetric, asymmetric.mark, is_asymmetric=True
            )
            continue
        used_fraction: float | None = None
        if resource == "HSMs":
            used_fraction = len(cluster.hsms) / HSMS
        elif finding:
            used_fraction = finding.measurement.value
        mark = finding.mark if finding else NO_FINDING
        yield _Meter(resource, used_fraction, limit, mark)


def _meter_line(meter: _Meter, width: int, *, roomy: bool) -> Spans:
    figure_role = TextRole.PLAIN if meter.mark.tone is Tone.GOOD else role(meter.mark)
    label = f" {capital(meter.what)}".ljust(_LABEL_WIDTH)
    if not roomy and meter.part and meter.part > 1:  # a percentage above 100 would look like a mistake
        return (label, TextRole.PLAIN), *_used_of_limit(meter, figure_role)
    if roomy:
        figure_width = len(" 16,666 of 16,666 ")
        figure = _used_of_limit(meter, figure_role)
    else:
        figure_width = len(" 100% ")
        percent = "?" if meter.part is None else f"{meter.part:.0%}"
        figure = ((f"{percent:>5}", figure_role),)
    bar = gauge(meter.part or 0, max(0, width - _LABEL_WIDTH - figure_width), TextRole.HEADING)
    return (label, TextRole.PLAIN), *bar, *figure


def _used_of_limit(meter: _Meter, figure_role: TextRole) -> Spans:
    used = "?" if meter.part is None else f"{round(meter.part * meter.most):,}"
    if meter.part and meter.part > 1:
        return (f" {used}", figure_role), (f" (limit {meter.most:,})", TextRole.MUTED)
    return (f"{used:>7}", figure_role), (f" of {meter.most:,}", TextRole.MUTED)


def _zone_loss_lines(status: ClusterStatus | None, width: int) -> Iterator[Spans]:
    """Yield how many working HSMs remain if the AZ with the most of them fails; nothing while that is unknown."""
    if status is None or status.facts is None:
        return
    if any(
        problem.topic is StatusTopic.HSM and problem.severity is StatusSeverity.UNKNOWN for problem in status.problems
    ):
        return
    zones = [hsm.zone for hsm in staying_hsms(status.cluster, (), status.facts.situation.unhealthy)]
    if not zones:
        return
    remaining = len(zones) - max(map(zones.count, zones))
    hsms = pluralize(remaining, "HSM") if remaining else "no HSM"
    says = f" If an AZ fails, {hsms} {'remain' if remaining > 1 else 'remains'}"
    if len(says) > width:
        says = f" AZ outage: {hsms} left"
    yield ((says, TextRole.MUTED),)


def _day_sign(day: date, days: set[date], gap: str) -> Span:
    if day in days:
        return (f"{gap}■", TextRole.GOOD)
    return (f"{gap}·", TextRole.MUTED)
