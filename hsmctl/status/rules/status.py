"""Status of clusters: findings from facts, worst first, each with its reason, grade and age.

A fact that could not be read is an unknown finding, never an ok one; facts that were not requested are left out.
Sources: user guide (life cycle, backups, quotas, HSM metrics, hsm1 to hsm2 migration), KMS developer guide (key
stores).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from typing import TypeVar

from hsmctl.aws.cluster import Backup, Cluster
from hsmctl.base.errors import Denied, ExitCode, HsmctlError
from hsmctl.base.evidence import Failed, Ok, Outcome
from hsmctl.cluster.rules.parking import parking_backup
from hsmctl.state.rules.past_check import KEYS, POLICIES, USERS
from hsmctl.status.rules.cluster_findings import PARKED, of_hsms, of_parking, of_state, of_type, of_zones
from hsmctl.status.rules.fact_findings import (
    follows_from_network,
    of_backup,
    of_capacity,
    of_certificates,
    of_coverage,
    of_drills,
    of_health,
    of_hold,
    of_journal_losses,
    of_key_stores,
    of_known_problems,
    of_last_check,
    of_operations,
    of_reach,
    of_sessions,
)
from hsmctl.status.rules.facts import Facts
from hsmctl.status.rules.finding import StatusFinding, StatusSeverity, StatusTopic

T = TypeVar("T")


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterStatus:
    """Status of one cluster."""

    cluster: Cluster
    findings: tuple[StatusFinding, ...]
    """Worst first."""
    errors: tuple[HsmctlError, ...] = ()
    """Why facts are unknown."""
    not_asked: tuple[str, ...] = ()
    """The subjects that were counted at most, and not read through a client host."""
    facts: Facts | None = None
    """What the findings were made from."""

    @property
    def severity(self) -> StatusSeverity:
        """The worst severity."""
        return self.findings[0].severity if self.findings else StatusSeverity.UNKNOWN

    @property
    def problems(self) -> tuple[StatusFinding, ...]:
        """Findings that are not ok."""
        return tuple(each for each in self.findings if each.severity is not StatusSeverity.OK)

    @property
    def parked(self) -> bool:
        """Whether the cluster was scaled to zero on purpose, and the backup of that is READY."""
        return any(each.brief == PARKED for each in self.findings)

    def on(self, topic: StatusTopic) -> StatusFinding | None:
        """The worst finding about a topic."""
        return next((each for each in self.findings if each.topic is topic), None)


def cluster_status(facts: Facts, oldest_backup: timedelta) -> ClusterStatus:
    """Evaluate the facts about a cluster; `oldest_backup` is the maximum age of its newest backup."""
    earlier = [*_findings_from(StatusTopic.KEYS, "last check", facts.known_problems, partial(of_known_problems, facts))]
    known = [each.details for each in earlier if each.details]
    parked = _parked_in(facts)
    found = [
        *([of_parking(facts.cluster, parked)] if parked else [*of_state(facts.cluster), *of_hsms(facts.cluster)]),
        *of_zones(facts.cluster),
        *_findings_from(StatusTopic.HSM, "health", facts.unhealthy, lambda seen: of_health(facts.cluster, seen)),
        *_findings_from(
            StatusTopic.KEYS, "keys", facts.coverage, lambda report: of_coverage(facts.cluster, report, known)
        ),
        *_findings_from(StatusTopic.KEYS, "last check", facts.last_check, partial(of_last_check, facts)),
        *_findings_from(
            StatusTopic.KMS, "KMS stores", facts.stores, lambda stores: of_key_stores(facts.cluster, stores)
        ),
        *_findings_from(
            StatusTopic.BACKUP, "backups", facts.backups, lambda seen: of_backup(facts, seen, oldest_backup)
        ),
        *_findings_from(StatusTopic.BACKUP, "drills", facts.drills, partial(of_drills, facts)),
        *_findings_from(
            StatusTopic.CERTIFICATE, "certificates", facts.expiries, lambda seen: of_certificates(seen, facts.at)
        ),
        *_findings_from(StatusTopic.REACH, "reach", facts.reach, of_reach),
        *_findings_from(
            StatusTopic.CAPACITY, "sessions", facts.sessions, lambda seen: of_sessions(facts.cluster, seen)
        ),
        *of_capacity(facts),
        *of_type(facts.cluster, facts.at),
        *_findings_from(StatusTopic.HOLD, "holds", facts.hold, of_hold),
        *_findings_from(StatusTopic.OPERATION, "operations", facts.operations, lambda _: iter(())),
        *_findings_from(StatusTopic.OPERATION, "operations", facts.open_operations, of_operations),
        *_findings_from(StatusTopic.OPERATION, "operations", facts.journal_losses, of_journal_losses),
        *earlier,
    ]
    order = list(StatusSeverity)
    found = [each for each in found if not follows_from_network(each.details, facts)]
    ranked = tuple(sorted(dict.fromkeys(found), key=lambda each: order.index(each.severity)))
    return ClusterStatus(
        cluster=facts.cluster, findings=ranked, errors=_errors(facts), not_asked=_not_asked(facts), facts=facts
    )


def worst_first(statuses: Sequence[ClusterStatus]) -> tuple[ClusterStatus, ...]:
    """Sort clusters, worst first."""
    order = list(StatusSeverity)
    return tuple(sorted(statuses, key=lambda each: (order.index(each.severity), each.cluster.cluster_id)))


def exit_code(statuses: Sequence[ClusterStatus], failed: Sequence[HsmctlError]) -> ExitCode:
    """Exit code: NO before PARTIAL before UNKNOWN; `failed` has the errors of regions that could not be read."""
    severities = {each.severity for each in (finding for one in statuses for finding in one.findings)}
    if severities & {StatusSeverity.CRITICAL, StatusSeverity.WARNING}:
        return ExitCode.NO
    if not statuses and failed:
        return ExitCode.DENIED if all(isinstance(error, Denied) for error in failed) else ExitCode.UNKNOWN
    return ExitCode.PARTIAL if failed or StatusSeverity.UNKNOWN in severities else ExitCode.OK


def _findings_from(
    topic: StatusTopic, about: str, outcome: Outcome[T] | None, judge: Callable[[T], Iterator[StatusFinding]]
) -> Iterator[StatusFinding]:
    """Findings of one source; if it could not be read, an unknown finding."""
    if isinstance(outcome, Ok):
        yield from judge(outcome.value)
    elif isinstance(outcome, Failed):
        error = outcome.error
        yield StatusFinding(
            topic=topic,
            severity=StatusSeverity.UNKNOWN,
            grade=None,
            brief="unknown",
            says=f"{about}: {error}",
            about=about,
            fix=error.hint,
        )


def _parked_in(facts: Facts) -> Backup | None:
    if isinstance(facts.operations, Ok) and isinstance(facts.backups, Ok):
        return parking_backup(facts.cluster, facts.operations.value, facts.backups.value)
    return None


def _not_asked(facts: Facts) -> tuple[str, ...]:
    read = isinstance(facts.coverage, Ok) and facts.coverage.value.evidence.users is not None
    return (KEYS,) if read else (KEYS, USERS, POLICIES)


def _errors(facts: Facts) -> tuple[HsmctlError, ...]:
    fields = (getattr(facts, name) for name in Facts.__slots__)
    return tuple(each.error for each in fields if isinstance(each, Failed))
