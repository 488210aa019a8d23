"""Turns a sync check into short texts for several screens."""

from datetime import datetime, timedelta

from hsmctl.aws.cluster import Cluster
from hsmctl.base.evidence import Ok
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import age, pluralize, user_names
from hsmctl.screens.state.facts.fleet_state import FleetState, KnownProblems
from hsmctl.screens.state.facts.sync_check import SyncCheck
from hsmctl.screens.state.session.context_session import ShownToken
from hsmctl.screens.state.verdicts.cluster_problems import check_mark, hsm_marks, hsm_problem, replica_mark
from hsmctl.screens.state.verdicts.signs import (
    hsm_subject,
    sign_of,
    tab_subject,
)
from hsmctl.screens.state.words.hints import error_text
from hsmctl.screens.state.words.problem_count import with_more_problems
from hsmctl.screens.widgets.glyph import Spans, TextRole, sign
from hsmctl.screens.widgets.tiles import Tile
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC
from hsmctl.sync.rules.verdict import SyncVerdict

_BANNER_WORDS: dict[str, str] = {SyncVerdict.NO_DIFFERENCE_SEEN: "passed"}
STALE = timedelta(minutes=5)
"""Age from which a result is dimmed."""


def result_cell(check: SyncCheck, known_problems: KnownProblems, now: datetime) -> Spans:
    """Return the result as a table cell, dimmed if it is old."""
    mark = sign_of(tab_subject("sync"), known_problems, check_mark(check))
    stale = check.at is not None and now - check.at >= STALE
    words_role = TextRole.MUTED if stale else TextRole.PLAIN
    return sign(mark), (f" {result_words(check)}", words_role)


def check_verdict(check: SyncCheck) -> tuple[Mark, str, str]:
    """Return the banner's symbol, word and sentence for a check."""
    mark = check_mark(check)
    judgement = check.judgement
    if check.error:
        return Mark.UNREADABLE, "unknown", "The last check failed: " + error_text(check.error)
    if check.coverage is not None:
        word = _BANNER_WORDS.get(check.coverage.verdict, check.coverage.verdict)
        if findings := check.coverage.problems:
            return mark, word, with_more_problems(findings[0].sentence, len(findings) - 1)
        return mark, word, check.coverage.headline
    if judgement is None:
        if check.running:
            return mark, "checking", "Reading keys, users and counts"
        return mark, "not checked", "Press c to check that every HSM has every key and user"
    report = judgement.report
    if mark is Mark.PENDING:
        word = "checking"
    else:
        word = _BANNER_WORDS.get(report.verdict, report.verdict)
    if judgement.problems:
        return mark, word, with_more_problems(judgement.problems[0].says, len(judgement.problems) - 1)
    replicas_read = pluralize(len(report.readings) - len(report.unreadable), check.noun)
    if report.unread_keys:
        return mark, word, judgement.words
    if report.scope.uneven:
        return mark, word, f"The visible keys agree on {replicas_read}, but the numbers of other objects differ"
    if len(check.replicas) == 1:
        return (
            Mark.UNPROVEN,
            "not compared",
            f"There is only {replicas_read}, with {pluralize(len(report.rows), 'key')}",
        )
    all_read = check.complete and not report.unreadable
    if all_read:
        progress = ""
    else:
        progress = f" so far, of {len(check.replicas)}"
    return mark, word, f"No differences found in {pluralize(len(report.rows), 'key')} on {replicas_read}{progress}"


def check_scope(check: SyncCheck) -> str:
    """Return what was checked and what was not, in sentences; empty if there is nothing to say.

    A crypto user sees only some keys. For replicas of clusters, `key_scopes` says for each cluster whose keys were
    compared. Otherwise `scope` does: `visible` counts the objects that its `users` saw, `total` all objects if the
    replicas report that, and `full` says that nothing was hidden.
    """
    if check.coverage is not None or check.report is None:
        if check.coverage:
            return check.coverage.checked
        return ""
    if key_scopes := check.report.key_scopes:
        return " ".join([*(scope.line for scope in key_scopes.values()), "Users and policies were not compared."])
    scope = check.report.scope
    if scope.total is not None:
        hidden = scope.total - scope.visible
    else:
        hidden = 0
    if hidden > 0:
        unseen = f" {pluralize(hidden, 'key')} of other users: by count only."
    elif scope.full:
        unseen = ""
    else:
        unseen = " Keys of other users were not visible."
    if scope.users:
        return f"Checked keys as {user_names(scope.users)}, not users or policies.{unseen}"
    return ""


def result_age(check: SyncCheck, now: datetime) -> str:
    """Return the age of the result, or a symbol while a new check is running."""
    if check.running:
        return Mark.PENDING.glyph
    return age(now, check.at)


def result_words(check: SyncCheck) -> str:
    """Return the result in two or three words.

    For a comparison of replicas, `judgement.different` has the keys that differ or were still changing during the
    check, and `wrong` counts those that really differ.
    """
    if check.coverage is not None and check.judgement is None:
        if check.coverage.verdict == SyncVerdict.NO_DIFFERENCE_SEEN:
            return "no differences"
        return str(check.coverage.verdict)
    if check.judgement is None:
        answered = len(check.replicas) - len(check.waiting_for)
        if check.running:
            if check.replicas:
                return f"{answered} of {len(check.replicas)} read"
            return "starting"
        return "check failed" if check.error else "not checked"
    report = check.judgement.report
    wrong = check.judgement.wrong
    if wrong:
        verb = "differs" if wrong == 1 else "differ"
        return f"{pluralize(wrong, 'key')} {verb}"
    if check.judgement.different:
        return f"{pluralize(len(check.judgement.different), 'key')} changing"
    if report.unreadable:
        return f"{len(report.readings) - len(report.unreadable)} of {len(check.replicas)} readable"
    if not check.complete:
        return f"{len(report.readings)} of {len(check.replicas)} read"
    if report.verdict == SyncVerdict.NO_DIFFERENCE_SEEN:
        return "no differences" if report.scope.full else "visible keys agree"
    return str(report.verdict)


def token_status(token: ShownToken) -> tuple[Mark, str] | None:
    """Return what the last comparison of tokens says of one; None if it was not compared."""
    # Without a cluster, this is the check that compared the context's tokens.
    check = token.session.fleet.check(None)
    if check.judgement is None or not check.complete:
        return None
    mark = replica_mark(token.name, check)
    if reason := check.judgement.reasons.get(token.name):
        return mark, reason
    return mark, _key_count_note(check, token.name)


def hsm_tiles(cluster: Cluster, fleet: FleetState) -> list[Tile]:
    """Return a tile for each HSM of the cluster."""
    check = fleet.check(cluster)
    marks = hsm_marks(cluster, fleet)
    return [
        Tile(
            mark=marks[hsm.hsm_id],
            name=hsm.hsm_id,
            group=hsm.zone,
            note=_key_count_note(check, hsm.hsm_id),
            why=hsm_problem(cluster, hsm.hsm_id, fleet),
        )
        for hsm in sorted(cluster.hsms, key=lambda hsm: (hsm.zone, hsm.hsm_id))
    ]


def replica_tiles(check: SyncCheck, known_problems: KnownProblems) -> list[Tile]:
    """Return a tile for each replica of a check."""
    replicas = ((replica.name, replica.group) for replica in check.replicas)
    reasons = check.judgement.reasons if check.judgement else {}
    return [
        Tile(
            mark=sign_of(hsm_subject(name), known_problems, replica_mark(name, check)),
            name=name,
            group=group,
            note=_key_count_note(check, name),
            why=reasons.get(name, ""),
        )
        for name, group in replicas
    ]


def key_count(check: SyncCheck, name: str) -> str:
    """Return the number of keys on a replica as text: "unreadable" after an error, or empty if it is unknown."""
    reading = check.reading(name)
    if reading is None:
        count = None
        if check.coverage:
            count = check.coverage.evidence.counts.get(KEY_METRIC, {}).get(name)
        if count is None:
            return ""
        return f"{count:,}"
    if isinstance(reading.outcome, Ok):
        return f"{len(reading.outcome.value.keys):,}"
    return "unreadable"


def _key_count_note(check: SyncCheck, name: str) -> str:
    count_text = key_count(check, name)
    if count_text == "1":
        return "1 key"
    if count_text[:1].isdigit():
        return f"{count_text} keys"
    return count_text
