"""Show the result of a check: symbol, words and age, and a tile for each HSM or replica."""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import TYPE_CHECKING

from hsmctl.screens.state.cluster_problems import check_mark, hsm_mark, hsm_problem, replica_mark
from hsmctl.screens.state.command_list import CEREMONY
from hsmctl.screens.state.fleet_state import FleetState
from hsmctl.screens.state.sync_check import SyncCheck
from hsmctl.screens.widgets.detail import note_lines
from hsmctl.screens.widgets.glyph import Spans, TextRole, role, sign
from hsmctl.screens.widgets.tiles import Tile

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.base.evidence import Ok
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import age, counted
from hsmctl.status.rules.cluster_findings import NOT_ACTIVATED_STATES
from hsmctl.sync.rules.cluster_evidence import KEY_METRIC

if TYPE_CHECKING:
    from hsmctl.sync.rules.comparison import Report

_NO_DIFFERENCE = "no difference seen"
"""A value of `sync.rules.comparison.Verdict`, repeated here so that the first frame need not import that module."""
STALE = timedelta(minutes=5)
"""Age from which a result is dimmed."""


def result_cell(check: SyncCheck, now: datetime) -> Spans:
    """Show the result in a table cell."""
    mark = check_mark(check)
    stale = check.at is not None and now - check.at >= STALE
    return sign(mark), (f" {result_words(check)}", TextRole.MUTED if stale else TextRole.PLAIN)


def result_lines(check: SyncCheck, width: int) -> list[Spans]:
    """Show the result, its scope, and how many replicas answered; on two lines if it is too long for one."""
    mark, judgement = check_mark(check), check.judgement
    if judgement is None:
        words, facts = result_words(check), check.coverage.checked if check.coverage else _next_step(check)
    else:
        words = judgement.words if check.complete else f"so far: {judgement.words}"
        facts = " · ".join(
            filter(
                None,
                (
                    "" if "proved" in judgement.words else _grade(judgement.report),
                    _scope(judgement.report),
                    _answered(judgement.report, check),
                ),
            )
        )
    what: Spans = ((" ", TextRole.PLAIN), sign(mark), (f" {words}", role(mark)))
    if len(words) + len(facts) + 6 > width:
        return [what, ((f"   {facts}", TextRole.MUTED),)]
    return [(*what, (f"   {facts}", TextRole.MUTED))]


def next_step_lines(cluster: Cluster, width: int) -> list[Spans]:
    """Show the next step for a cluster that is not initialized or not activated."""
    if cluster.state not in NOT_ACTIVATED_STATES:
        return []
    initialized = cluster.state is ClusterState.INITIALIZED
    what = "activates it" if initialized else "initializes it"
    return note_lines((f"▸ {CEREMONY.key}", TextRole.ACCENT), f"{what}; until then it cannot hold keys", width)


def result_age(check: SyncCheck, now: datetime) -> str:
    """Return the age of the result, or a symbol while a new check is running."""
    return Mark.PENDING.glyph if check.running else age(now, check.at)


def result_words(check: SyncCheck) -> str:
    """Return the result in two or three words."""
    if check.coverage is not None and check.judgement is None:
        return str(check.coverage.verdict)
    if check.judgement is None:
        answered = len(check.replicas) - len(check.waiting_for)
        if check.running:
            return f"{answered} of {len(check.replicas)} read" if check.replicas else "starting"
        return "check failed" if check.error else "not checked"
    report = check.judgement.report
    wrong = check.judgement.wrong
    if wrong:
        return f"{counted(wrong, 'key')} {'differs' if wrong == 1 else 'differ'}"
    if check.judgement.different:
        return f"{counted(len(check.judgement.different), 'key')} changing"
    if report.unreadable:
        return f"{len(report.readings) - len(report.unreadable)} of {len(check.replicas)} readable"
    if not check.complete:
        return f"{len(report.readings)} of {len(check.replicas)} read"
    if report.verdict == _NO_DIFFERENCE:
        return "no difference seen" if report.scope.full else "visible keys agree"
    return str(report.verdict)


def hsm_tiles(cluster: Cluster, fleet: FleetState) -> list[Tile]:
    """Return a tile for each HSM of the cluster."""
    check = fleet.check(cluster)
    return [
        Tile(
            mark=hsm_mark(hsm, cluster, fleet),
            name=hsm.hsm_id,
            group=hsm.zone,
            note=_note(check, hsm.hsm_id),
            why=hsm_problem(cluster, hsm.hsm_id, fleet),
        )
        for hsm in sorted(cluster.hsms, key=lambda hsm: (hsm.zone, hsm.hsm_id))
    ]


def replica_tiles(check: SyncCheck) -> list[Tile]:
    """Return a tile for each replica of a check."""
    replicas = ((replica.name, replica.group) for replica in check.replicas)
    reasons = check.judgement.reasons if check.judgement else {}
    return [
        Tile(mark=replica_mark(name, check), name=name, group=group, note=_note(check, name), why=reasons.get(name, ""))
        for name, group in replicas
    ]


def key_count(check: SyncCheck, name: str) -> str:
    """Return the number of keys on a replica."""
    reading = check.reading(name)
    if reading is None:
        count = check.coverage.evidence.counts.get(KEY_METRIC, {}).get(name) if check.coverage else None
        return "" if count is None else f"{count:,}"
    return f"{len(reading.outcome.value.keys):,}" if isinstance(reading.outcome, Ok) else "unreadable"


def _note(check: SyncCheck, name: str) -> str:
    shown = key_count(check, name)
    return f"{shown} keys" if shown[:1].isdigit() else shown


def _next_step(check: SyncCheck) -> str:
    if check.error:
        return f"{check.error} · {check.error.hint}" if check.error.hint else str(check.error)
    return "" if check.running else "press c to compare the keys on all replicas"


def _scope(report: Report) -> str:
    """Return how many keys the result covers."""
    scope = report.scope
    if not scope.users:
        return ""
    seen = f"{scope.visible:,}/{scope.total:,}" if scope.total is not None else f"{scope.visible:,} visible"
    part = "" if scope.full else " (not every key is visible)" if scope.total is not None else ""
    return f"{seen} keys as {', '.join(scope.users)}{part}"


def _answered(report: Report, check: SyncCheck) -> str:
    answered = f"{len(report.readings) - len(report.unreadable)}/{len(check.replicas)} replicas"
    return f"{answered} · {counted(report.reads, 'read')}" if report.reads else answered


def _grade(report: Report) -> str:
    """Return how many keys are proved, in the numbers of `sync check`."""
    return f"{report.proved:,} proved, {report.unproven:,} unproven" if report.rows and not report.unreadable else ""
