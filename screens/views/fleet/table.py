"""The columns, sort order and banner of the fleet screen's table of clusters and PKCS#11 tokens.

`FleetScreen` imports this module only when the first data arrives, to start faster.
"""

from collections.abc import Iterable, Sequence
from datetime import datetime
from typing import cast

from hsmctl.aws.cluster import Cluster
from hsmctl.base.marks import Mark, Tone
from hsmctl.base.text_format import list_names, pluralize
from hsmctl.cluster.rules.staying import staying_hsms
from hsmctl.screens.state.facts.fleet_state import FleetState, KnownProblems
from hsmctl.screens.state.facts.mark_rank import rank
from hsmctl.screens.state.facts.sync_check import SyncCheck
from hsmctl.screens.state.session.context_session import ShownToken
from hsmctl.screens.state.session.session_group import SessionGroup
from hsmctl.screens.state.verdicts.cluster_problems import causes_of, check_mark, cluster_mark, problems_of
from hsmctl.screens.state.verdicts.cluster_verdict import VerdictText, earlier_check_verdict, problem_word, verdict_of
from hsmctl.screens.state.verdicts.problem_screens import is_subject_of
from hsmctl.screens.state.verdicts.signs import (
    NO_FINDING,
    everything,
    sign_of,
    tab_subject,
    topic_subject,
)
from hsmctl.screens.state.words.capitals import capital
from hsmctl.screens.state.words.problem_count import needing_attention, problem_count
from hsmctl.screens.state.words.short_names import cluster_name, region_word, state_word
from hsmctl.screens.widgets.banner import verdict_lines
from hsmctl.screens.widgets.check_verdict import result_age, result_cell, token_status
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.glyph import Spans, TextRole, role, sign
from hsmctl.state.rules.observation import Topic
from hsmctl.status.rules.problem import Cause, Problem, StatusSeverity, StatusTopic


def worst_first(clusters: Iterable[Cluster], fleet: FleetState) -> list[Cluster]:
    """Sort clusters by their symbol, worst first, then by the number of problems, then by name.

    Problems that only follow from another are not counted (`causes_of`).
    """
    return sorted(
        clusters,
        key=lambda cluster: (
            rank(cluster_mark(cluster, fleet)),
            -len(causes_of(cluster, fleet)),
            cluster_name(cluster),
        ),
    )


def fleet_columns(sessions: SessionGroup) -> tuple[TableColumn[Cluster | ShownToken], ...]:
    """Return the columns for clusters, and for the tokens beside them."""
    return tuple(map(_extend_to_tokens, _cluster_columns(sessions)))


def _extend_to_tokens(column: TableColumn[Cluster]) -> TableColumn[Cluster | ShownToken]:
    """Return a version of a cluster column that can also draw the row of a token."""

    def text(row: Cluster | ShownToken) -> str:
        if isinstance(row, ShownToken):
            # The text of the cell's last span, which leaves out a symbol before it.
            return _token_cell(column.name, row)[-1][0].strip()
        return column.text(row)

    def draw(row: Cluster | ShownToken) -> Spans:
        if isinstance(row, ShownToken):
            return _token_cell(column.name, row)
        return column.spans(row)

    return cast(TableColumn[Cluster | ShownToken], column)._replace(text=text, draw=draw)


def _token_cell(heading: str, token: ShownToken) -> Spans:
    """Draw a cell of a token's row. This list does not log in, so it knows only what a comparison has found."""
    mark, words = token_status(token) or (Mark.UNPROVEN, "not compared")
    cells: dict[str, Spans] = {
        "CLUSTER": (sign(mark), (f" {token.name}", TextRole.STRONG)),
        "CONTEXT": ((token.session.connection.context.name, TextRole.PLAIN),),
        "STATE": (("token", TextRole.PLAIN),),
        "SYNC": ((words, TextRole.MUTED),),
    }
    return cells.get(heading, (("", TextRole.MUTED),))


def _cluster_columns(sessions: SessionGroup) -> tuple[TableColumn[Cluster], ...]:
    """Return the columns. They read the current data each time they are drawn."""

    def now() -> datetime:
        return sessions.members[0].connection.clock.now()

    def sync_check(cluster: Cluster) -> SyncCheck:
        """Return the UI's last check of the cluster, without its results if they are outdated."""
        return sessions.fleet.check(cluster).current

    def name_cell(cluster: Cluster) -> Spans:
        return sign(cluster_mark(cluster, sessions.fleet)), (f" {cluster_name(cluster)}", TextRole.STRONG)

    def worst_problem_text(cluster: Cluster) -> str:
        return next((problem.brief for problem in problems_of(cluster, sessions.fleet)), "")

    def sync_cell(cluster: Cluster) -> Spans:
        """Return the SYNC cell of a cluster. A passed check does not hide a problem with keys or users."""
        if not cluster.state.in_service:
            return (("–", TextRole.MUTED),)
        ui_check = sync_check(cluster)
        is_unchecked = not (ui_check.at or ui_check.running or ui_check.error)
        if is_unchecked or check_mark(ui_check).tone is Tone.GOOD:
            for problem in problems_of(cluster, sessions.fleet):
                if is_subject_of("sync", problem):
                    word = "unresolved" if problem.mark is Mark.BAD else problem_word(problem)
                    return sign(problem.mark), (f" {word}", TextRole.PLAIN)
        known_problems = sessions.fleet.known_problems_for_keys(cluster)
        if is_unchecked and sessions.fleet.is_checked(cluster):
            return sign(sign_of(tab_subject("sync"), known_problems)), (" no differences", TextRole.PLAIN)
        return result_cell(ui_check, known_problems, now())

    return (
        TableColumn(heading=("CLUSTER",), text=cluster_name, draw=name_cell, width=10, grows=True),
        *_origin_columns(sessions),
        TableColumn(heading=("STATE",), text=lambda cluster: state_word(cluster.state), width=6, grows=True),
        TableColumn(
            heading=("HSMS",),
            text=lambda cluster: _hsm_count_cell(cluster, sessions.fleet)[0][0],
            draw=lambda cluster: _hsm_count_cell(cluster, sessions.fleet),
            width=5,
            align_right=True,
        ),
        TableColumn(
            heading=("SYNC",),
            text=lambda cluster: sync_cell(cluster)[-1][0].strip(),
            draw=sync_cell,
            width=14,
            grows=True,
        ),
        TableColumn(
            heading=("AGE",),
            text=lambda cluster: result_age(sync_check(cluster), now()),
            role=TextRole.MUTED,
            width=6,
            align_right=True,
            from_width=100,
        ),
        topic_column(sessions, "USERS", StatusTopic.USERS, 5),
        topic_column(sessions, "KMS", StatusTopic.KMS, 3),
        topic_column(sessions, "REACH", StatusTopic.REACH, 5),
        topic_column(sessions, "BACKUP", StatusTopic.BACKUP, 7),
        TableColumn(heading=("WHY",), text=worst_problem_text, width=12, grows=True, from_width=110),
    )


def fleet_verdict(fleet: FleetState, problems: Sequence[Problem], width: int) -> list[Spans]:
    """Return the banner for all clusters. A healthy verdict says so if users were not checked."""
    mark, word, says = _verdict(fleet, problems)
    if mark.tone is Tone.GOOD and not all(_were_users_checked(cluster, fleet) for cluster in fleet.clusters or ()):
        says += "; users were not checked"
    return verdict_lines(mark, word, says, width)


def _verdict(fleet: FleetState, problems: Sequence[Problem]) -> VerdictText:
    """Return the verdict on all clusters: the worst problem, or else how much is known.

    `problems` is sorted worst first, and `fleet.awaited` counts the contexts and regions that have not answered.
    """
    clusters = fleet.clusters
    if clusters is None:
        return VerdictText(Mark.UNREADABLE, "unknown", "Could not read the clusters")
    total = pluralize(len(clusters), "cluster")
    if problems:
        return VerdictText(problems[0].mark, problem_word(problems[0]), _problem_summary(problems, total))
    if fleet.awaited:
        return VerdictText(Mark.PENDING, "checking", f"Waiting for {pluralize(fleet.awaited, 'region')}")
    if not (clusters or fleet.account):  # AWS was not asked
        return VerdictText(Mark.UNPROVEN, "no cluster", "The context has only tokens; # lists them")
    if not clusters:
        return VerdictText(
            Mark.UNPROVEN, "empty", f"No cluster in account {fleet.account or '–'}, {fleet.region or '–'}"
        )
    if fleet.complete:
        known_problems = KnownProblems(problems, bool(fleet.old_statuses))
        return verdict_of(everything, known_problems, (NO_FINDING, "healthy", f"No problems found in {total}"))
    if fleet.loading:
        return VerdictText(Mark.PENDING, "checking", f"Reading metrics, keys, users and the network of {total}")
    if passed_at := fleet.oldest_pass:
        return earlier_check_verdict(passed_at)
    unchecked = sum(not fleet.is_checked(cluster) for cluster in clusters)
    return VerdictText(Mark.UNPROVEN, "not checked", f"Keys of {unchecked} of {total} were not checked; press c")


def _problem_summary(problems: Sequence[Problem], total: str) -> str:
    """Summarize the problems in a sentence, such as "2 problems in 1 of 3 clusters".

    A region's `location` is empty if only one context and region is shown.

    Args:
        total: The number of clusters in words, such as "3 clusters".
    """
    unread_regions = [problem.location for problem in problems if problem.is_unread_region]
    other_problems = [problem for problem in problems if not problem.is_unread_region]
    says = capital(problem_count(other_problems))
    counted = needing_attention(other_problems) or other_problems
    affected_ids = [problem.cluster.cluster_id for problem in counted if problem.cluster]
    if affected_ids and len(affected_ids) == len(counted):  # a token or a deleted cluster is not part of the total
        says += f" in {len(set(affected_ids))} of {total}"
    if not unread_regions:
        return says
    failure = (
        f"Could not read AWS in {list_names(unread_regions)}"
        if all(unread_regions)
        else "Could not read AWS, so this may be outdated"
    )
    return f"{failure}. {says}" if other_problems else failure


def _were_users_checked(cluster: Cluster, fleet: FleetState) -> bool:
    """Return whether a cluster's users were read, by its sync check or for its status.

    `not_asked` lists the topics that the status did not read through a client host.
    """
    report = fleet.check(cluster).coverage
    checked = report is not None and report.evidence.users is not None
    return checked or Topic.USERS not in fleet.statuses[cluster.cluster_id].not_asked


def _origin_columns(sessions: SessionGroup) -> Sequence[TableColumn[Cluster]]:
    """Return the columns for context and region, if several are shown."""

    def context(cluster: Cluster) -> str:
        session = sessions.of(cluster)
        return session.connection.context.name if session else ""

    def region(cluster: Cluster) -> str:
        return region_word(cluster.region)

    if not sessions.many:
        return ()
    region_column = TableColumn(heading=("REGION",), text=region, width=6)
    if sessions.contexts > 1:
        return TableColumn(heading=("CONTEXT",), text=context, width=8), region_column
    return (region_column,)


def topic_column(sessions: SessionGroup, head: str, topic: StatusTopic, width: int) -> TableColumn[Cluster]:
    """Return a column for one topic of `hsmctl status`, with the symbol and short text of its worst finding.

    Args:
        width: Its width in characters, of which the symbol and a space take two.
    """

    def worst_finding(cluster: Cluster) -> Problem | None:
        status = sessions.fleet.statuses.get(cluster.cluster_id)
        if status:
            return status.worst_finding(topic)
        return None

    def text(cluster: Cluster) -> str:
        finding = worst_finding(cluster)
        if finding and finding.cause is not Cause.NOT_USED:
            return finding.brief
        return "–"

    def draw(cluster: Cluster) -> Spans:
        finding = worst_finding(cluster)
        if finding is None or finding.cause is Cause.NOT_USED:
            return (("–", TextRole.MUTED),)
        is_problem = finding.severity is not StatusSeverity.OK
        mark = sign_of(topic_subject(topic), sessions.fleet.known_problems(cluster), finding.mark)
        # A text that does not fit beside the symbol is left out.
        brief = finding.brief if len(finding.brief) <= width - 2 else ""
        if is_problem and mark is not Mark.UNREADABLE:
            brief_role = role(mark)
        else:
            brief_role = TextRole.PLAIN
        return sign(mark), (f" {brief}", brief_role)

    from_width = 100 if sessions.many else 78
    return TableColumn(heading=(head,), text=text, draw=draw, width=width, from_width=from_width)


def _hsm_count_cell(cluster: Cluster, fleet: FleetState) -> Spans:
    """Return the numbers of the ACTIVE HSMs that are not known to have failed, and of all HSMs, such as `2/3`."""
    facts = fleet.facts(cluster)
    failed_ids = facts.unhealthy_ids if facts else ()
    working_count = len(staying_hsms(cluster, (), failed_ids))
    count_role = TextRole.PLAIN if working_count == len(cluster.hsms) else TextRole.WARN
    return ((f"{working_count}/{len(cluster.hsms)}", count_role),)
