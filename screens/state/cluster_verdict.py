"""The verdict on a cluster in a word and a sentence, and on each of its areas."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from typing import NamedTuple

from hsmctl.screens.state.cluster_problems import check_mark, cluster_mark, finding_mark, hsm_marks, problems_of
from hsmctl.screens.state.fleet_state import FleetState
from hsmctl.screens.state.last_known import KnownCluster, LastKnown
from hsmctl.screens.state.problem import Problem
from hsmctl.screens.state.short_names import cluster_name
from hsmctl.screens.widgets.glyph import rank

from hsmctl.aws.cluster import Cluster
from hsmctl.base.marks import Mark, Tone
from hsmctl.base.text_format import counted
from hsmctl.status.rules.cluster_findings import NOT_ACTIVATED_STATES, RUNNING_STATES
from hsmctl.status.rules.finding import StatusTopic

_FAILURES = {"sync": "not in sync", "net": "blocked"}
_SUBJECTS = {"sync": "keys", "user": "users", "net": "network", "hsm": "HSM", "backups": "backups", "kms": "KMS"}
_AREAS = (
    ("Users", "user", StatusTopic.USERS),
    ("Network", "net", StatusTopic.REACH),
    ("Backups", "backups", StatusTopic.BACKUP),
    ("Certificates", "", StatusTopic.CERTIFICATE),
)


class Verdict(NamedTuple):
    """A verdict."""

    mark: Mark
    word: str
    sentence: str


def cluster_verdict(cluster: Cluster, fleet: FleetState) -> Verdict:
    """Return the verdict; it is healthy only when every source has answered and the keys were checked."""
    found, mark = problems_of(cluster, fleet), cluster_mark(cluster, fleet)
    if cluster.state in NOT_ACTIVATED_STATES:
        return Verdict(mark, "not ready", "The cluster cannot hold keys yet. Press I to finish setting it up.")
    if fleet.error:
        return Verdict(Mark.UNREADABLE, "unknown", f"AWS could not be read, so this may be outdated: {fleet.error}")
    if found:
        return Verdict(mark, problem_word(found[0]), _summary(cluster, found))
    if not cluster.hsms:
        return Verdict(Mark.UNPROVEN, "parked", "The cluster has no HSM, on purpose. Its keys are in its backups.")
    hsms = f"{counted(len(cluster.hsms), 'HSM')} in {counted(len({hsm.zone for hsm in cluster.hsms}), 'AZ')}"
    if mark.tone is Tone.GOOD:
        return Verdict(mark, "healthy", f"No problems found on {hsms}")
    if mark is Mark.PENDING:
        return Verdict(mark, "checking", f"Reading metrics, keys, users and the network of {hsms}")
    return Verdict(mark, "not checked", "No problems so far. Press c to check that every HSM has every key.")


def problem_word(worst: Problem) -> str:
    """Return the verdict that a problem causes."""
    if worst.mark.tone is Tone.BAD:
        return _FAILURES.get(worst.noun, "critical")
    return {Mark.UNREADABLE: "unknown", Mark.PENDING: "changing"}.get(worst.mark, "warning")


def _summary(cluster: Cluster, found: Sequence[Problem]) -> str:
    """Count what is wrong; the list below the banner names it."""
    hsms = {name for each in found for name in each.hsms}
    where = f" on {len(hsms)} of {counted(len(cluster.hsms), 'HSM')}" if hsms else ""
    if all(each.details and each.details.cause in ("missing", "lost") for each in found):
        return f"{counted(len(found), 'key')} {'is' if len(found) == 1 else 'are'} missing{where or ' on some HSMs'}"
    briefs = ", ".join(list(dict.fromkeys(_named(each) for each in found if each.brief))[:4])
    return f"{counted(len(found), 'problem')}: {briefs}"


def _named(problem: Problem) -> str:
    """Say in a few words what is wrong; `brief` alone is written for a column that names the subject."""
    subject = _SUBJECTS.get(problem.noun, "")
    if problem.mark is Mark.UNREADABLE:
        return f"{subject or 'cluster'} not fully checked"
    if problem.noun == "backups" or (problem.details and not problem.brief.endswith(" differ")):
        return subject
    return problem.brief if problem.noun in ("sync", "user") else f"{subject} {problem.brief}".strip()


def area_marks(cluster: Cluster, fleet: FleetState) -> Iterator[tuple[Mark | None, str]]:
    """Yield the sign and the name of each area; None for an area that there is nothing to say about."""
    found, status = problems_of(cluster, fleet), fleet.statuses.get(cluster.cluster_id)
    waiting = Mark.UNPROVEN if fleet.status_error else Mark.PENDING

    def worst(noun: str, topic: StatusTopic) -> Mark | None:
        marks = [each.mark for each in found if each.noun == noun]
        finding = status.on(topic) if status else None
        if finding and (not noun or finding_mark(finding).tone is Tone.GOOD or topic is StatusTopic.HSM):
            marks.append(finding_mark(finding))
        return min(marks, key=rank, default=None if status else waiting)

    active, total = len(cluster.active_hsms), len(cluster.hsms)
    yield (
        worst("hsm", StatusTopic.HSM),
        f"{counted(total, 'HSM') if active == total else f'{active} of {total} HSMs'} active",
    )
    check = fleet.check(cluster)
    keys = next((each.mark for each in found if each.noun == "sync"), None)
    unchecked = Mark.PENDING if check.running else Mark.UNPROVEN if cluster.state in RUNNING_STATES and active else None
    checked = Mark.UNREADABLE if check_mark(check) is Mark.UNREADABLE else Mark.REPORTED
    yield keys or (checked if check.complete else unchecked), "Key sync"
    yield from ((worst(noun, topic), name) for name, noun, topic in _AREAS)


def last_known(fleet: FleetState) -> LastKnown:
    """Return what the next start shows until AWS answers."""

    def known(cluster: Cluster) -> KnownCluster:
        _, word, says = cluster_verdict(cluster, fleet)
        problems = [(each.mark, each.text) for each in problems_of(cluster, fleet)[:5]]
        marks = hsm_marks(cluster, fleet)
        zones = [
            (min((marks[hsm.hsm_id] for hsm in hsms), key=rank), f"{zone}  {counted(len(hsms), 'HSM')}")
            for zone in sorted({hsm.zone for hsm in cluster.hsms})
            for hsms in ([hsm for hsm in cluster.hsms if hsm.zone == zone],)
        ]
        return KnownCluster(cluster_name(cluster), f"{word.upper()}  {says}", [*problems, *zones])

    return LastKnown(fleet.status_read_at or datetime.now(UTC), [known(each) for each in fleet.clusters or ()])
