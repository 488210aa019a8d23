"""Show the result of a check: symbol, words and age, and a tile for each HSM or replica."""

from __future__ import annotations

from datetime import datetime, timedelta

from hsmctl.screens.state.cluster_problems import check_mark, hsm_marks, hsm_problem, replica_mark
from hsmctl.screens.state.fleet_state import FleetState
from hsmctl.screens.state.hints import error_text
from hsmctl.screens.state.sync_check import SyncCheck
from hsmctl.screens.widgets.glyph import Spans, TextRole, sign
from hsmctl.screens.widgets.tiles import Tile

from hsmctl.aws.cluster import Cluster
from hsmctl.base.evidence import Ok
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import age, counted, user_names
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC

_NO_DIFFERENCE = "no difference seen"
"""A value of `sync.rules.comparison.Verdict`, repeated here so that the first frame need not import that module."""
_WORDS = {_NO_DIFFERENCE: "passed"}
STALE = timedelta(minutes=5)
"""Age from which a result is dimmed."""


def result_cell(check: SyncCheck, now: datetime) -> Spans:
    """Show the result in a table cell."""
    mark = check_mark(check)
    stale = check.at is not None and now - check.at >= STALE
    return sign(mark), (f" {result_words(check)}", TextRole.MUTED if stale else TextRole.PLAIN)


def check_verdict(check: SyncCheck) -> tuple[Mark, str, str]:
    """Return the sign, the word and the sentence of a check."""
    mark, judged = check_mark(check), check.judgement
    if check.error:
        return Mark.UNREADABLE, "unknown", f"The last check failed: {error_text(check.error)}"
    if check.coverage is not None:
        return mark, _WORDS.get(check.coverage.verdict, check.coverage.verdict), check.coverage.headline
    if judged is None:
        if check.running:
            return mark, "checking", "Reading keys, users and counts"
        return mark, "not checked", "Press c to check that every HSM has every key and user"
    report = judged.report
    word = "checking" if mark is Mark.PENDING else _WORDS.get(report.verdict, report.verdict)
    if judged.problems:
        more = f" (and {counted(len(judged.problems) - 1, 'more problem')})" if judged.problems[1:] else ""
        return mark, word, judged.problems[0].says + more
    read = counted(len(report.readings) - len(report.unreadable), check.noun)
    if report.scope.uneven:
        return mark, word, f"The visible keys agree on {read}, but the numbers of other objects differ"
    if len(check.replicas) == 1:
        return Mark.UNPROVEN, "not compared", f"There is only {read}, with {counted(len(report.rows), 'key')}"
    whole = check.complete and not report.unreadable
    of = "" if whole else f" so far, of {len(check.replicas)}"
    return mark, word, f"No differences found in {counted(len(report.rows), 'key')} on {read}{of}"


def check_scope(check: SyncCheck) -> str:
    """Return what was checked and what was not, in sentences."""
    if check.coverage is not None or check.report is None:
        return check.coverage.checked if check.coverage else ""
    scope = check.report.scope
    hidden = scope.total - scope.visible if scope.total is not None else 0
    unseen = f" {counted(hidden, 'key')} of other users: by count only." if hidden > 0 else ""
    unseen = unseen or ("" if scope.full else " Keys of other users were not visible.")
    return f"Checked keys as {user_names(scope.users)}, not users or policies.{unseen}" if scope.users else ""


def result_age(check: SyncCheck, now: datetime) -> str:
    """Return the age of the result, or a symbol while a new check is running."""
    return Mark.PENDING.glyph if check.running else age(now, check.at)


def result_words(check: SyncCheck) -> str:
    """Return the result in two or three words."""
    if check.coverage is not None and check.judgement is None:
        return "no differences" if check.coverage.verdict == _NO_DIFFERENCE else str(check.coverage.verdict)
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
        return "no differences" if report.scope.full else "visible keys agree"
    return str(report.verdict)


def hsm_tiles(cluster: Cluster, fleet: FleetState) -> list[Tile]:
    """Return a tile for each HSM of the cluster."""
    check = fleet.check(cluster)
    marks = hsm_marks(cluster, fleet)
    return [
        Tile(
            mark=marks[hsm.hsm_id],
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
