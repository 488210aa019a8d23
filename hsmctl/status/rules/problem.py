"""Defines `Problem`, the one form in which `status`, metrics, `posture` and the terminal UI show a finding.

Every kind of check has its own class of result. The other modules of this folder convert those to problems, so that
they can be sorted in one list, and so that all outputs agree. A check that passed is a `Problem` too, with the severity
OK.

A problem has sentences for people, and `topic`, `cause` and `severity` for code and scripts. Its `identity` stays the
same while it lasts, so that two sources which report one fault give one line.
"""

from collections.abc import Hashable, Iterable
from dataclasses import dataclass, field
from datetime import datetime
from enum import StrEnum
from typing import TYPE_CHECKING, NamedTuple

from hsmctl.base.errors import ExitCode, HsmctlError
from hsmctl.base.evidence import Grade
from hsmctl.base.fix import NO_FIX, Fix
from hsmctl.base.marks import Mark
from hsmctl.base.scale import NagiosState, Scale

if TYPE_CHECKING:
    from hsmctl.aws.cluster import Cluster
    from hsmctl.state.rules.open_problems import OpenProblem
    from hsmctl.sync.rules.advice.repair_checklist import Repair
    from hsmctl.sync.rules.evidence.cluster_evidence import NextStep, SyncFinding


class StatusSeverity(Scale):
    """How bad a problem of `status` is, worst first. Each has a word, a mark, a Nagios state and an exit code.

    Other scales, such as the states of an HSM, are converted with `of`, so that all problems can be sorted in one list.
    """

    CRITICAL = "critical", Mark.BAD, NagiosState.CRITICAL, ExitCode.NO
    UNKNOWN = "unknown", Mark.UNREADABLE, NagiosState.UNKNOWN, ExitCode.PARTIAL
    WARNING = "warning", Mark.ATTENTION, NagiosState.WARNING, ExitCode.NO
    PENDING = "pending", Mark.PENDING
    """In progress; no action is needed."""
    OK = "ok", Mark.REPORTED

    @classmethod
    def of(cls, word: Scale) -> StatusSeverity:
        """Return the severity of a word of another scale, such as the state of an HSM or the verdict on a path."""
        if word.mark is Mark.PENDING:
            return cls.PENDING
        return cls[word.level.name]

    def graded_mark(self, grade: Grade | None) -> Mark:
        """Return the mark, such as ✓, for this severity. That of OK shows the evidence: without any, no tick."""
        if self is StatusSeverity.OK:
            return grade.mark if grade else Mark.UNPROVEN
        return self.mark


class StatusTopic(StrEnum):
    """What a problem is about."""

    STATE = "state"
    HSM = "hsm"
    ZONES = "zones"
    KEYS = "keys"
    USERS = "users"
    KMS = "kms"
    BACKUP = "backup"
    REACH = "reach"
    CERTIFICATE = "certificate"
    CAPACITY = "capacity"
    TYPE = "type"
    HOLD = "hold"
    OPERATION = "operation"


class Cause(StrEnum):
    """What kind of thing is wrong. Decisions and scripts read this, never a sentence."""

    NONE = "none"
    """Nothing is wrong."""
    NOT_USED = "not-used"
    """Nothing is wrong, because the cluster does not use the feature."""
    PARKED = "parked"
    """The cluster has no HSMs on purpose, and its keys are in a backup."""
    NOT_VISIBLE = "not-visible"
    """Nothing is known to be wrong, but a part of a path can never be seen, such as the rules of a firewall."""
    RESTORE_TEST = "restore-test"
    """The cluster is the temporary one of a restore test."""
    UNREAD = "unread"
    """A source could not be read."""
    SLOW = "slow"
    STATE = "state"
    """The state that AWS reports for a cluster, an HSM or a key store."""
    UNHEALTHY = "unhealthy"
    NO_METRIC = "no-metric"
    TOO_FEW = "too-few"
    TOO_OLD = "too-old"
    EXPIRY = "expiry"
    LIMIT = "limit"
    MIGRATION = "migration"
    DRILL_FAILED = "drill-failed"
    """A restore test has failed."""
    MISSING = "missing"
    DIFFERS = "differs"
    LASTING_GAP = "lasting-gap"
    """The count of an HSM stays behind, and no listed key or user explains that."""
    COPYING = "copying"
    """A key is too new to be expected on every HSM."""
    CHANGING = "changing"
    """Keys or counts differ, probably only because keys were just created or deleted."""
    NOT_SEEN = "not-seen"
    """A sync check could not see something, or what it saw is out of date."""
    CHECK_FAILED = "check-failed"
    """An earlier check has failed, and only its sentence was stored."""
    LOGIN_REFUSED = "login-refused"
    NOT_CONNECTED = "not-connected"
    PATH = "path"
    """The network configuration blocks or degrades a client's path, or leaves it unknown."""
    LINK_DOWN = "link-down"
    """A VPN tunnel or a Direct Connect interface is down, and another one carries the client's traffic."""
    PROBE_FAILED = "probe-failed"
    CLIENT_SETUP = "client-setup"
    HELD = "held"
    """An operator has blocked deletions in the cluster."""
    INTERRUPTED = "interrupted"
    LEFT_BEHIND = "left-behind"
    """A restore test has left its temporary cluster or backups in AWS, or a repair an HSM."""


class ProblemIdentity(NamedTuple):
    """What stays the same while a problem lasts, however it is worded and whoever found it."""

    cluster: str
    """The id of the cluster; context and region for a problem that belongs to none."""
    topic: StatusTopic
    cause: Cause
    subject: Hashable


@dataclass(frozen=True, slots=True, kw_only=True)
class Remedy:
    """What to do about a problem. `Problem.next_step` chooses what an operator is offered."""

    fix: Fix = NO_FIX
    """The next step, if scripts may run it without a person's decision."""
    suggestion: Fix = NO_FIX
    """The next step, if an operator must decide on it, such as buying an HSM."""
    steps: tuple[NextStep, ...] = ()
    """The steps that are done, due and to come, if there are several. JSON shows them as `next_steps`."""
    repair: Repair | None = None
    """The same steps as the numbered list that the terminal UI shows."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PathFault:
    """What is wrong with the network path from a client to the HSMs."""

    cut_off_hsms: tuple[str, ...] = ()
    """The HSMs that the client cannot reach. They are healthy themselves."""
    blocked_by: Hashable = ()
    """What blocks the path; equal for all clients that one resource blocks in one way."""
    code: str = ""
    """The code of the finding of `net explain`, such as CROSS_ACCOUNT_OPAQUE."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Measurement:
    """The numbers behind a problem's sentence, for metrics and gauges."""

    value: float | None = None
    """Seconds of age or until expiry, a count, or the used fraction of a limit."""
    timestamp: datetime | None = None
    """When the newest backup was made, the last check ran, or a certificate expires."""
    usage: str = ""
    """How much of a limit is used, such as `3 of 28 HSMs`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Problem:
    """One line of `status`: something that is wrong or unknown, or with the severity OK something that passed.

    The findings of all other checks are converted to this class, so that commands, metrics and screens agree.
    """

    # What it is
    topic: StatusTopic
    severity: StatusSeverity
    cause: Cause = Cause.NONE
    brief: str
    """Two or three words for the cell of a table."""
    says: str
    """A sentence that names the thing and its cause."""
    summary: str = ""
    """Replaces `says` in a list of problems: it has no codes, and mentions the consequences."""

    # What it is about
    cluster: Cluster | None = None
    location: str = ""
    """Context and region, if several are shown and the problem belongs to no cluster."""
    about: str = ""
    """The HSM, key, user, client, key store, certificate or limit; empty for the cluster itself."""
    discriminator: Hashable = None
    """Tells problems with the same `cause` and `about` apart, as the reference does for two keys with one label."""
    hsms: tuple[str, ...] = ()
    """The HSMs or tokens on which it is wrong."""
    client: str = ""
    """The client that it affects."""
    outage_hosts: tuple[str, ...] = ()
    """The client hosts that a total outage stands for."""

    # How it is known
    grade: Grade | None = Grade.REPORTED
    """How strong the evidence is; None if the problem is that something is unknown."""
    as_of: datetime | None = None
    """The time of the evidence; None if it was read just now."""
    says_age: bool = False
    """Whether `says` tells how old the evidence is."""
    may_last: bool = False
    """Whether it is pending although no known work will end it."""
    measurement: Measurement = Measurement()
    path: PathFault = PathFault()
    sync_finding: SyncFinding | None = None
    """The finding of a sync check from which it was made."""
    stored: OpenProblem | None = field(default=None, compare=False)
    """The stored problem that it reports, if a later test can end that."""
    error: HsmctlError | None = None
    """Why something could not be read."""

    # How it relates to other problems; `causes.py` decides that
    consequences: tuple[Problem, ...] = ()
    """The problems that follow from it or from its repair."""
    follows_from: ProblemIdentity | None = None
    """The problem of which it is a consequence. It is then neither listed nor counted by itself."""

    # What to do
    remedy: Remedy = Remedy()

    @property
    def identity(self) -> ProblemIdentity:
        """Return the value by which two reports are recognized as the same problem."""
        cluster = self.cluster.cluster_id if self.cluster else self.location
        return ProblemIdentity(cluster, self.topic, self.cause, (self.about, self.discriminator))

    @property
    def mark(self) -> Mark:
        """Return the problem's sign in tables and screens."""
        return Mark.UNPROVEN if self.is_note else self.severity.graded_mark(self.grade)

    @property
    def is_note(self) -> bool:
        """Return whether it is neither a problem nor a pass: it raises no alarm, and gets no tick."""
        return self.cause is Cause.NOT_VISIBLE

    @property
    def is_unread_region(self) -> bool:
        """Return whether it only says that the clusters of a region, or their status, could not be read."""
        return self.cluster is None and self.topic is StatusTopic.STATE and self.cause is Cause.UNREAD

    def concerns(self, hsm_id: str) -> bool:
        """Return whether the problem affects this HSM: it names the HSM, or no HSM could be read."""
        hides_every_hsm = self.topic is StatusTopic.HSM and self.cause is Cause.UNREAD
        return hides_every_hsm or hsm_id in self.hsms

    @property
    def next_step(self) -> Fix:
        """Return the step to offer an operator: the suggestion if there is one, else the fix."""
        return self.remedy.suggestion or self.remedy.fix


def unread_problem(topic: StatusTopic, about: str, error: HsmctlError) -> Problem:
    """Return the problem that something could not be read."""
    return Problem(
        topic=topic,
        severity=StatusSeverity.UNKNOWN,
        cause=Cause.UNREAD,
        brief="unknown",
        says=f"{about}: {error}",
        about=about,
        grade=None,
        remedy=Remedy(fix=Fix.from_hint(error.hint)),
        error=error,
    )


def rank_problems(problems: Iterable[Problem]) -> tuple[Problem, ...]:
    """Sort problems worst first. Of several with one identity, keep the worst, and among equals the first."""
    by_identity: dict[ProblemIdentity, Problem] = {}
    for problem in sorted(problems, key=lambda problem: problem.severity.rank):
        by_identity.setdefault(problem.identity, problem)
    return tuple(by_identity.values())
