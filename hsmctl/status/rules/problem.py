"""The one type of problem that `status`, metrics, `posture` and the terminal UI show."""

from __future__ import annotations

from collections.abc import Hashable, Iterable
from dataclasses import dataclass
from datetime import datetime, timedelta
from enum import StrEnum
from typing import TYPE_CHECKING, NamedTuple

from hsmctl.base.errors import ExitCode, HsmctlError
from hsmctl.base.evidence import Grade
from hsmctl.base.fix import NO_FIX, Fix
from hsmctl.base.marks import Mark
from hsmctl.base.scale import Level, Scale

if TYPE_CHECKING:
    from hsmctl.aws.cluster import Cluster
    from hsmctl.sync.rules.evidence.cluster_evidence import CoverageFinding, NextStep
    from hsmctl.sync.rules.repair_list import Repair


class StatusSeverity(Scale):
    """How bad a problem is, worst first."""

    CRITICAL = "critical", Mark.BAD, Level.CRITICAL, ExitCode.NO
    UNKNOWN = "unknown", Mark.UNREADABLE, Level.UNKNOWN, ExitCode.PARTIAL
    WARNING = "warning", Mark.ATTENTION, Level.WARNING, ExitCode.NO
    PENDING = "pending", Mark.PENDING
    """In progress; no action is needed."""
    OK = "ok", Mark.REPORTED

    @classmethod
    def of(cls, word: Scale) -> StatusSeverity:
        """The severity of a word of another scale, such as the state of an HSM or the verdict on a path."""
        if word.mark is Mark.PENDING:
            return cls.PENDING
        return cls[word.level.name]

    @property
    def rank(self) -> int:
        """Its position; 0 is the worst."""
        return _SEVERITIES.index(self)

    def graded_mark(self, grade: Grade | None) -> Mark:
        """Its mark; that of OK says how well this is known."""
        if self is StatusSeverity.OK and grade is not None:
            return grade.mark
        return self.mark


_SEVERITIES = tuple(StatusSeverity)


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
    RESTORE_TEST = "restore-test"
    UNREAD = "unread"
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
    MISSING = "missing"
    DIFFERS = "differs"
    LASTING_GAP = "lasting-gap"
    """The count of an HSM stays behind, and no listed key or user explains that."""
    COPYING = "copying"
    """A key is too new to be expected on every HSM."""
    CHANGING = "changing"
    NOT_SEEN = "not-seen"
    CHECK_FAILED = "check-failed"
    LOGIN_REFUSED = "login-refused"
    NOT_CONNECTED = "not-connected"
    PATH = "path"
    LINK_DOWN = "link-down"
    """A VPN tunnel or a Direct Connect interface is down, and another one carries the client's traffic."""
    PROBE_FAILED = "probe-failed"
    CLIENT_SETUP = "client-setup"
    HELD = "held"
    INTERRUPTED = "interrupted"
    LEFT_BEHIND = "left-behind"


class ProblemIdentity(NamedTuple):
    """What stays the same while a problem lasts, however it is worded and whoever found it."""

    cluster: str
    """The id of the cluster; context and region for a problem that belongs to none."""
    topic: StatusTopic
    cause: Cause
    subject: Hashable


@dataclass(frozen=True, slots=True, kw_only=True)
class Problem:
    """One thing that is wrong or unknown. With the severity OK it says what was checked and found in order."""

    topic: StatusTopic
    severity: StatusSeverity
    cause: Cause = Cause.NONE
    brief: str
    """In two or three words."""
    says: str
    """In a sentence that names the thing and its cause."""
    summary: str = ""
    """For a list of problems, if that needs other words: no codes, and the parts in brief."""
    about: str = ""
    """The HSM, key, user, client, key store, certificate or limit it is about; empty for the cluster itself."""
    part: Hashable = None
    """What tells several problems with one cause and subject apart, such as the reference of a key."""
    cluster: Cluster | None = None
    where: str = ""
    """Context and region, if several are shown and the problem belongs to no cluster."""
    hsms: tuple[str, ...] = ()
    """The HSMs or tokens on which it is wrong."""
    client: str = ""
    """The client that it affects."""
    cut_off_hsms: tuple[str, ...] = ()
    """The HSMs to which the client's path is blocked. They are in order themselves."""
    blocked_by: Hashable = ()
    """What blocks that path; the same for all clients that one resource blocks in one way."""
    grade: Grade | None = Grade.REPORTED
    """How it is known; None if the problem is that something is unknown."""
    at: datetime | None = None
    """Time of the data, if it is not current."""
    fix: Fix = NO_FIX
    """The next step, which scripts may run."""
    suggestion: Fix = NO_FIX
    """What an operator may decide to do, such as buying an HSM."""
    steps: tuple[NextStep, ...] = ()
    """If its repair takes several steps: those that are done, due and to come."""
    repair: Repair | None = None
    """These steps as a numbered list."""
    parts: tuple[Problem, ...] = ()
    """The problems that follow from it or from its repair."""
    part_of: ProblemIdentity | None = None
    """The problem that it follows from. It is then neither listed nor counted by itself."""
    code: str = ""
    """The code of a finding of `net explain`, such as CROSS_ACCOUNT_OPAQUE."""
    time: datetime | None = None
    """The time behind it: of the newest backup, or when a certificate expires."""
    figure: float | None = None
    """The number behind it: seconds of age or until expiry, a count, or the used part of a limit."""
    usage: str = ""
    """For a limit, how much of it is used, such as `3 of 28 HSMs`."""
    details: CoverageFinding | None = None
    """For what a sync check finds: the HSM, since when, the effect, the evidence and the next steps."""
    error: HsmctlError | None = None
    """Why something could not be read."""

    @property
    def identity(self) -> ProblemIdentity:
        """Two problems with one identity are the same problem."""
        cluster = self.cluster.cluster_id if self.cluster else self.where
        return ProblemIdentity(cluster, self.topic, self.cause, (self.about, self.part))

    @property
    def mark(self) -> Mark:
        """Its sign in tables and screens."""
        return self.severity.graded_mark(self.grade)

    @property
    def is_unread_region(self) -> bool:
        """Whether it only says that the clusters of a region, or their status, could not be read."""
        return self.cluster is None and self.topic is StatusTopic.STATE and self.cause is Cause.UNREAD

    def concerns(self, hsm_id: str) -> bool:
        """Whether its sign is also that of this HSM: it names the HSM, or no HSM could be read."""
        hides_every_hsm = self.topic is StatusTopic.HSM and self.cause is Cause.UNREAD
        return hides_every_hsm or hsm_id in self.hsms

    @property
    def next_step(self) -> Fix:
        """What to offer an operator."""
        return self.suggestion or self.fix


def of_error(topic: StatusTopic, about: str, error: HsmctlError) -> Problem:
    """The problem that something could not be read."""
    return Problem(
        topic=topic,
        severity=StatusSeverity.UNKNOWN,
        cause=Cause.UNREAD,
        brief="unknown",
        says=f"{about}: {error}",
        about=about,
        grade=None,
        fix=Fix.of_hint(error.hint),
        error=error,
    )


def ranked(problems: Iterable[Problem]) -> tuple[Problem, ...]:
    """The problems, worst first and each once; of two with one identity the worse, or else the first, is kept."""
    by_identity: dict[ProblemIdentity, Problem] = {}
    for problem in sorted(problems, key=lambda problem: problem.severity.rank):
        by_identity.setdefault(problem.identity, problem)
    return tuple(by_identity.values())


def age(time: timedelta | None) -> str:
    """`40 min`, `5 h`, `3 d`."""
    minutes = int((time or timedelta()).total_seconds() // 60)
    if minutes < 60:
        return f"{minutes} min"
    if minutes < 48 * 60:
        return f"{minutes // 60} h"
    return f"{minutes // (24 * 60)} d"
