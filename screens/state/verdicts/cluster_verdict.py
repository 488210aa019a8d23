"""Puts the state of a cluster into the mark, word and sentence that the screens' banners show.

A verdict is, for example, the mark ✓, the word "healthy" and the sentence "No problems found on 3 HSMs in 2 AZs". An
*area* is one aspect of a cluster (HSMs, key sync, users, network, backups, certificates) and has its own mark.
`last_known` condenses the verdicts for the next start of the UI.
"""

from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from typing import NamedTuple

from hsmctl.aws.cluster import Cluster
from hsmctl.base.marks import Mark, Tone
from hsmctl.base.text_format import instant, pluralize
from hsmctl.cluster.rules.takeover import takeover_warning
from hsmctl.screens.state.facts.fleet_state import FleetState, KnownProblems
from hsmctl.screens.state.facts.last_known import KnownCluster, LastKnown
from hsmctl.screens.state.facts.mark_rank import rank
from hsmctl.screens.state.facts.stopped_lab import LAB_STOPPED
from hsmctl.screens.state.verdicts.cluster_problems import (
    causes_of,
    check_mark,
    cluster_mark,
    hsm_marks,
    waiting_mark,
)
from hsmctl.screens.state.verdicts.problem_names import problem_name
from hsmctl.screens.state.verdicts.problem_screens import screen_of
from hsmctl.screens.state.verdicts.signs import (
    NO_FINDING,
    Subject,
    area_subject,
    deciding_problem,
    sign_of,
)
from hsmctl.screens.state.words.capitals import sentence
from hsmctl.screens.state.words.problem_count import needing_attention, with_more_problems
from hsmctl.screens.state.words.short_names import cluster_name
from hsmctl.status.rules.certificate_findings import known_certificates, unread_kinds
from hsmctl.status.rules.client_findings import failed_probes
from hsmctl.status.rules.problem import Cause, Problem, StatusSeverity, StatusTopic
from hsmctl.status.rules.starting import will_activate
from hsmctl.sync.rules.evidence.cluster_evidence import Certainty

_CRITICAL_WORD_BY_SCREEN = {"sync": "not in sync", "net": "blocked"}
_WORD_BY_SEVERITY = {StatusSeverity.UNKNOWN: "unknown", StatusSeverity.PENDING: "changing"}
_AREAS = (
    ("Users", "user", StatusTopic.USERS),
    ("Network", "net", StatusTopic.REACH),
    ("Backups", "backups", StatusTopic.BACKUP),
)
"""The title, screen name and status topic of the areas that need no special treatment."""


class VerdictText(NamedTuple):
    """How a screen shows the state of a cluster or of one of its areas: a mark, a word and a sentence."""

    mark: Mark
    word: str
    sentence: str


STOPPED = VerdictText(Mark.UNREADABLE, "stopped", "The lab is not running")
_OUTDATED = VerdictText(Mark.UNPROVEN, "outdated", "This is not current. Press r to read it again.")


def cluster_verdict(cluster: Cluster, fleet: FleetState) -> VerdictText:
    """Return the verdict; it is healthy only when every source has answered and the keys were checked."""
    problems = causes_of(cluster, fleet)
    mark = cluster_mark(cluster, fleet)
    if fleet.error is LAB_STOPPED:
        return STOPPED
    facts = fleet.facts(cluster)
    is_being_activated = facts and facts.planned and will_activate(facts.planned) and mark is Mark.PENDING
    if (risk := takeover_warning(cluster)) and not is_being_activated:
        return VerdictText(Mark.BAD, "unsafe", f"{risk}. Press I to activate it.")
    if cluster.state.awaits_activation and not is_being_activated:
        return VerdictText(mark, "not ready", "The cluster cannot hold keys yet. Press I to finish it.")
    if fleet.error or (fleet.status_error and not problems):
        says = f"AWS could not be read, so this may be outdated: {fleet.unread_because}"
        return VerdictText(Mark.UNREADABLE, "unknown", says)
    if problems:
        return VerdictText(mark, problem_word(problems[0]), _summary(cluster, problems))
    if not cluster.hsms:
        return VerdictText(Mark.UNPROVEN, "parked", "The cluster has no HSM, on purpose. Its keys are in its backups.")
    hsms = f"{pluralize(len(cluster.hsms), 'HSM')} in {pluralize(len({hsm.zone for hsm in cluster.hsms}), 'AZ')}"
    if mark.tone is Tone.GOOD:
        return VerdictText(mark, "healthy", f"No problems found on {hsms}")
    if cluster.cluster_id in fleet.old_statuses:
        return _OUTDATED
    if mark is Mark.PENDING:
        return VerdictText(mark, "checking", f"Reading metrics, keys, users and the network of {hsms}")
    if passed_at := fleet.passed_at(cluster):
        return earlier_check_verdict(passed_at)
    return VerdictText(mark, "not checked", "No problems so far. Press c to check that every HSM has every key.")


def earlier_check_verdict(passed_at: datetime) -> VerdictText:
    """Return the verdict for keys that passed a stored check only; they may have changed since."""
    says = f"The last sync check passed at {instant(passed_at)}. Press c to check again."
    return VerdictText(Mark.UNPROVEN, "checked earlier", says)


def problem_verdict(problem: Problem) -> VerdictText:
    """Return the verdict of a screen whose worst problem is this one."""
    return VerdictText(problem.mark, problem_word(problem), sentence(problem.summary or problem.says))


def verdict_of(subject: Subject, known: KnownProblems, seen: tuple[Mark, str, str]) -> VerdictText:
    """Return the verdict on one part of a cluster, combining known problems with a screen's own result.

    A known problem that is worse than the screen's result replaces it. Otherwise the screen's result stands, except
    that a pass becomes "outdated" if the list of problems is not current, because a problem may be missing from it.

    Args:
        subject: A predicate that selects the problems about that part.
        known: The problems that `status` has found, and whether they are outdated.
        seen: The mark, word and sentence for what the screen has read itself.
    """
    screen_verdict = VerdictText(*seen)
    if problem := deciding_problem(subject, known, screen_verdict.mark):
        return problem_verdict(problem)
    if sign_of(subject, known, screen_verdict.mark) is screen_verdict.mark:
        return screen_verdict
    return _OUTDATED


def problem_word(worst: Problem) -> str:
    """Return the banner's word, such as `critical`, for a cluster whose worst problem is this one."""
    if worst.severity is StatusSeverity.CRITICAL:
        if worst.cause is Cause.CLIENT_SETUP:  # its paths may all be open
            return "critical"
        return _CRITICAL_WORD_BY_SCREEN.get(screen_of(worst), "critical")
    if worst.severity is StatusSeverity.PENDING and worst.remedy.repair and worst.remedy.repair.title:
        return "repairing"
    return _WORD_BY_SEVERITY.get(worst.severity, "warning")


def _summary(cluster: Cluster, problems: Sequence[Problem]) -> str:
    """Return the banner's sentence, which names the worst problem; the list below it has the others."""
    problems = needing_attention(problems) or problems
    if all(map(_is_missing_key, problems)):
        verb = "is" if len(problems) == 1 else "are"
        return f"{pluralize(len(problems), 'key')} {verb} {_where_missing(cluster, problems)}"
    worst, *others = problems
    name = _summary(cluster, [worst]) if _is_missing_key(worst) else problem_name(worst)
    return with_more_problems(name, len(others))


def _is_missing_key(problem: Problem) -> bool:
    return problem.sync_finding is not None and problem.cause is Cause.MISSING


def _where_missing(cluster: Cluster, problems: Sequence[Problem]) -> str:
    """Say on how many HSMs keys are missing, and be no more certain than the evidence."""
    hsms = {name for problem in problems for name in problem.hsms}
    if not hsms:
        return "missing on some HSMs"
    where = f"{len(hsms)} of {pluralize(len(cluster.hsms), 'HSM')}"
    if all(problem.sync_finding and problem.sync_finding.certainty is Certainty.CERTAIN for problem in problems):
        return f"missing on {where}"
    return f"missing, probably on {where}"


def area_marks(cluster: Cluster, fleet: FleetState) -> Iterator[tuple[Mark | None, str]]:
    """Yield the mark and the title of each area; the mark is None if there is nothing to say about it."""
    mark = _area_mark(cluster, fleet, "hsm", StatusTopic.HSM)
    facts = fleet.facts(cluster)
    has_unhealthy_hsm = facts and any(facts.is_unhealthy(hsm.hsm_id) for hsm in cluster.active_hsms)
    yield mark, "HSMs" if has_unhealthy_hsm else _hsm_count(cluster, mark)
    yield _keys_mark(cluster, fleet), "Key sync"
    for name, screen, topic in _AREAS:
        yield _area_mark(cluster, fleet, screen, topic), name
    yield _certificates_area(cluster, fleet)


def _certificates_area(cluster: Cluster, fleet: FleetState) -> tuple[Mark | None, str]:
    """Return the mark and title for certificates. If some kinds were not read, a pass counts those that were."""
    mark = _area_mark(cluster, fleet, "", StatusTopic.CERTIFICATE)
    status = fleet.statuses.get(cluster.cluster_id)
    if mark and mark.tone is Tone.GOOD and status and status.facts and unread_kinds(status.facts):
        return mark, pluralize(len(known_certificates(status.facts)), "certificate")
    return mark, "Certificates"


def _hsm_count(cluster: Cluster, mark: Mark | None) -> str:
    """Return the title of the HSM area, such as `2 of 3 HSMs active`.

    If all HSMs are active but the mark is bad, the title is just `HSMs`, since the count would not explain the mark.
    """
    active = len(cluster.active_hsms)
    total = pluralize(len(cluster.hsms), "HSM")
    if active < len(cluster.hsms):
        return f"{active} of {total} active"
    if active and mark and rank(mark) < rank(Mark.PENDING):
        return "HSMs"
    return f"{total} active"


def _area_mark(cluster: Cluster, fleet: FleetState, screen: str, topic: StatusTopic) -> Mark | None:
    """Return the worst mark of an area, or None if the status has no result for it."""
    known_problems = fleet.known_problems(cluster)
    marks = [problem.mark for problem in filter(area_subject(screen), known_problems.problems)]
    status = fleet.statuses.get(cluster.cluster_id)
    if status is None:
        return min(marks, key=rank, default=waiting_mark(fleet))
    if finding := status.worst_finding(topic):
        marks.append(finding.mark)
    if topic is StatusTopic.REACH and status.facts and all(mark.tone in (Tone.GOOD, Tone.MUTED) for mark in marks):
        marks += (probe.verdict.mark for probe in failed_probes(status.facts))
    if topic is StatusTopic.USERS and cluster.cluster_id in fleet.old_checks:
        marks.append(Mark.UNPROVEN)
    if not marks:
        return None
    return sign_of(area_subject(screen), known_problems, min(marks, key=rank))


def _keys_mark(cluster: Cluster, fleet: FleetState) -> Mark | None:
    """Return the mark of the area `Key sync`; None if the cluster has no keys to check."""
    known_problems = fleet.known_problems(cluster)
    is_sync_problem = area_subject("sync")
    check = fleet.check(cluster).current
    if any(map(is_sync_problem, known_problems.problems)):
        return sign_of(is_sync_problem, known_problems)
    if fleet.is_checked(cluster):
        is_unknown = check.has_missed_keys or check_mark(check) is Mark.UNREADABLE
        return sign_of(is_sync_problem, known_problems, Mark.UNREADABLE if is_unknown else NO_FINDING)
    if check.running:
        return Mark.PENDING
    if cluster.state.in_service and cluster.active_hsms:
        return Mark.UNPROVEN
    return None


def last_known(fleet: FleetState) -> LastKnown:
    """Return what the next start shows until AWS answers."""
    clusters = [_known_cluster(cluster, fleet) for cluster in fleet.clusters or ()]
    return LastKnown(fleet.status_read_at or datetime.now(UTC), clusters)


def _known_cluster(cluster: Cluster, fleet: FleetState) -> KnownCluster:
    verdict = cluster_verdict(cluster, fleet)
    lines = [(problem.mark, problem.says) for problem in causes_of(cluster, fleet)[:5]]
    marks = hsm_marks(cluster, fleet)
    for zone, hsms in cluster.hsms_by_zone().items():
        if hsms:
            worst = min((marks[hsm.hsm_id] for hsm in hsms), key=rank)
            lines.append((worst, f"{zone}  {pluralize(len(hsms), 'HSM')}"))
    return KnownCluster(cluster_name(cluster), f"{verdict.word.upper()}  {verdict.sentence}", lines)
