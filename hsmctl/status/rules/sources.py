"""Tells a problem that has ended from one that cannot be seen now.

`cluster_status` reports only what it has read, so a failed HSM leaves the list when CloudWatch is throttled. A monitor
must not take that for a cure. So each problem has a *source*, from which it is known, and each status has *blind
spots*. A problem that has left the list has ended only if it lies in none of them. The exporter's log decides that with
`BlindSpot.hides`, and the alert rules with the same values as labels.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from hsmctl.base.evidence import Failed, Ok
from hsmctl.cluster.rules.host_tests import is_about_addresses
from hsmctl.net.rules.finding import Invisible, NetVerdict
from hsmctl.net.rules.links import LinkState
from hsmctl.state.rules.observation import RECENT, Topic
from hsmctl.status.rules.facts import Facts
from hsmctl.status.rules.problem import Cause, Problem, StatusSeverity, StatusTopic
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC, EvidenceKind

_DESCRIPTION = "cluster"
"""The source of what every status shows: the cluster's description, and the errors of this reading."""
_STORED = "stored checks"
JOURNAL = "journal"
_REPAIRS = "repairs"
_COUNTS = "counts"
_NETWORK = "network"
_KEY_STORES = "key stores"
_BACKUPS = "backups"
_CERTIFICATES = "certificates"
_HOLDS = "holds"
_SOURCES_BY_TOPIC = {
    StatusTopic.KEYS: _STORED,
    StatusTopic.USERS: _STORED,
    StatusTopic.REACH: _STORED,
    StatusTopic.CAPACITY: _STORED,
    StatusTopic.KMS: _KEY_STORES,
    StatusTopic.BACKUP: _BACKUPS,
    StatusTopic.CERTIFICATE: _CERTIFICATES,
    StatusTopic.HOLD: _HOLDS,
    StatusTopic.OPERATION: JOURNAL,
}
_MEASURED_LIMITS = ("keys", "users", "sessions")
"""The limits whose use CloudWatch reports."""


class BlindSpot(NamedTuple):
    """What a reading could not see: a whole source, or else one subject of a topic."""

    source: str = ""
    topic: str = ""
    about: str = ""

    def hides(self, problem: Problem) -> bool:
        """Return whether a problem of an earlier reading could last without being listed."""
        return self.source == source_of(problem) or (self.topic, self.about) == (problem.topic, problem.about)


def source_of(problem: Problem) -> str:
    """Return the name of what must be read to see whether a problem lasts."""
    is_read_now = problem.as_of is None
    if problem.cause is Cause.UNREAD:
        return _DESCRIPTION
    if problem.cause in (Cause.UNHEALTHY, Cause.NO_METRIC):
        return _health_source(problem.about)
    if problem.cause in (Cause.PATH, Cause.LINK_DOWN):
        return _NETWORK
    if problem.cause is Cause.DRILL_FAILED:
        return JOURNAL
    if problem.cause is Cause.LEFT_BEHIND and problem.hsms:
        return _REPAIRS
    if problem.sync_finding and problem.sync_finding.kind is EvidenceKind.COUNT and is_read_now:
        return _counts_source(problem.hsms[0]) if problem.hsms else _COUNTS
    if problem.topic in (StatusTopic.CERTIFICATE, StatusTopic.KMS) and not is_read_now:
        return _STORED
    if problem.topic is StatusTopic.CAPACITY and problem.about in ("HSMs", *_MEASURED_LIMITS):
        return _DESCRIPTION  # a limit that was not measured is a blind spot of its own
    return _SOURCES_BY_TOPIC.get(problem.topic, _DESCRIPTION)


def blind_spots(facts: Facts, findings: Sequence[Problem]) -> tuple[BlindSpot, ...]:
    """Return what the reading of a cluster could not see; nothing if all was read."""
    if facts.cluster.is_temporary:
        return ()
    sources = (BlindSpot(source=source) for source in _unread_sources(facts))
    subjects = (BlindSpot(topic=topic, about=about) for topic, about in _unseen_subjects(facts, findings))
    return *sources, *subjects


def _health_source(hsm_id: str) -> str:
    return f"health of {hsm_id}"


def _counts_source(hsm_id: str) -> str:
    return f"counts of {hsm_id}"


def _unread_sources(facts: Facts) -> Iterator[str]:
    outcomes_by_source = {
        _STORED: (facts.memory,),
        _NETWORK: (facts.reach,),
        JOURNAL: (facts.open_operations, facts.drills),
        _REPAIRS: (facts.open_operations, facts.memory, facts.unhealthy, facts.coverage),  # what became of an HSM
        _KEY_STORES: (facts.stores,),
        _BACKUPS: (facts.backups, facts.operations),  # the operations tell whether a cluster is parked
        _CERTIFICATES: (facts.expiries,),
        _HOLDS: (facts.hold,),
    }
    for source, outcomes in outcomes_by_source.items():
        if any(isinstance(outcome, Failed) for outcome in outcomes):
            yield source
    if isinstance(facts.unhealthy, Failed):
        yield from (_health_source(hsm.hsm_id) for hsm in facts.cluster.active_hsms)
    counts = facts.coverage.value.evidence.counts.get(KEY_METRIC, {}) if isinstance(facts.coverage, Ok) else {}
    if facts.cluster.hsms and not counts:
        yield _COUNTS
    for hsm in facts.cluster.hsms:
        if hsm.hsm_id not in counts or facts.is_unhealthy(hsm.hsm_id):
            yield _counts_source(hsm.hsm_id)


def _unseen_subjects(facts: Facts, findings: Sequence[Problem]) -> Iterator[tuple[str, str]]:
    """Yield the topic and `about` of each thing that is unknown although its source has answered.

    A stored problem that is unknown only because it is a day old is none of them: it has been kept for that day.
    """
    for problem in findings:
        is_unknown = problem.severity is StatusSeverity.UNKNOWN or problem.cause is Cause.NO_METRIC
        is_old = problem.as_of is not None and facts.at - problem.as_of > RECENT
        if is_unknown and not is_old and problem.cause is not Cause.UNREAD:
            yield problem.topic, problem.about
    if isinstance(facts.has_void_csr, Failed):
        yield StatusTopic.STATE, ""
    if facts.cluster.hsms:
        measured = {finding.about for finding in findings if finding.measurement.usage}
        yield from ((StatusTopic.CAPACITY, limit) for limit in _MEASURED_LIMITS if limit not in measured)
    if not all(hsm.state.settled for hsm in facts.cluster.hsms):  # the hosts' addresses are not judged meanwhile
        hosts = (problem.finding.name for problem in facts.open_problems if is_about_addresses(problem.finding))
        yield from ((StatusTopic.REACH, f"{Topic.ADDRESSES} {host}") for host in hosts)
    if isinstance(facts.reach, Ok):
        causes = facts.reach.value.causes
        # Workers that stop because they are blocked have mended nothing.
        yield from ((StatusTopic.REACH, client) for client in causes if causes[client].invisible is Invisible.NO_HOSTS)
        for client, verdict in facts.reach.value.verdicts.items():
            states = {link.state for link in facts.reach.value.link_states.get(client, ())}
            if LinkState.UNKNOWN in states or (verdict == NetVerdict.UNKNOWN and not states):
                yield StatusTopic.REACH, f"links {client}"
