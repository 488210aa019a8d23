"""Evidence about the keys, users and policies of a real cluster.

To its clients a CloudHSM cluster is one token, so no single source names the HSM that lacks a key. The service
reports `full` or `inconsistent` for the HSMs that a client host is connected to, and AWS counts objects on each HSM.
Whatever could not be read is reported as such and never counts as equal.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field
from datetime import UTC, datetime
from enum import StrEnum

from hsmctl.aws.cluster import Hsm
from hsmctl.aws.metrics import Samples
from hsmctl.base.command import joined
from hsmctl.base.errors import ExitCode, HsmctlError
from hsmctl.base.evidence import Grade
from hsmctl.base.fix import NO_FIX, Fix
from hsmctl.base.marks import Mark
from hsmctl.base.scale import Level, Scale
from hsmctl.cluster.rules.audit_log import AuditEntry, gaps
from hsmctl.cluster.rules.count_gaps import SETTLED
from hsmctl.host.rules.mtls import Anchor
from hsmctl.host.rules.quorum import QuorumToken, QuorumValues
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.serving import SkippedHost
from hsmctl.host.rules.user import FULL, UNKNOWN, HsmUser
from hsmctl.password.rules.stored_password import StoredPassword
from hsmctl.sync.rules.key_count import KeyCount, keeps_changing
from hsmctl.sync.rules.key_scope import KeyScope, UnlistedUser
from hsmctl.token.rules.key_availability import KeyUnavailable

KEY_METRIC = "HsmKeysTokenOccupied"
USER_METRIC = "HsmUsersAvailable"
"""CloudWatch's metrics per HSM (user guide, hsm-metrics-cw). For users, it is how many more an HSM can take."""
_MOST_NAMED = 3
"""The most HSMs that a sentence names."""

SESSION = "session"
"""The coverage of a session key, which exists on one HSM only."""
COPYING = "being copied"
"""The cause of a finding about a key that is too new to be expected on every HSM."""
GONE = "gone"
"""The cause of a finding about a reported key or user that no HSM lists any more."""
LASTING_GAP = "lasting gap"
"""The cause of a finding about a count that stays behind."""


class EvidenceLevel(StrEnum):
    """The levels of evidence: AWS's API, a client host without a login, a client host as crypto user."""

    CONTROL = "control"
    HOST = "host"
    LOGIN = "login"


REPAIRABLE: Mapping[str, tuple[str, ...]] = {
    **dict.fromkeys(
        ("encrypt", "decrypt", "sign", "verify", "wrap", "unwrap", "derive", "destroyable"), ("true", "false")
    ),
    **dict.fromkeys(("extractable", "modifiable"), ("false",)),
    "wrap-with-trusted": ("true",),
}
"""The attributes that `key set-attribute` can repair, with the values that every HSM still accepts. Some attributes can
change in one direction only (user guide, cloudhsm_cli-key-attributes-table)."""


class EvidenceKind(StrEnum):
    """What a finding is about."""

    CONNECTION = "connection"
    HSM = "hsm"
    USER = "user"
    KEY = "key"
    QUORUM = "quorum"
    ANCHOR = "trust anchor"
    COUNT = "count"


class EvidenceSeverity(Scale):
    """What one finding of a sync check means, worst first. The worst one decides the `SyncVerdict`.

    DRIFT: the HSMs differ. ATTRIBUTES: only attributes of a key differ. UNSEEN: something could not be read. NOTE: it
    is worth knowing, and the check still passes.
    """

    DRIFT = "drift", Mark.BAD, Level.CRITICAL, ExitCode.NO
    ATTRIBUTES = "attributes", Mark.ATTRIBUTES, Level.WARNING, ExitCode.NO
    UNSEEN = "unseen", Mark.UNREADABLE, Level.UNKNOWN, ExitCode.PARTIAL
    NOTE = "note", Mark.ATTENTION, Level.WARNING


class Certainty(StrEnum):
    """How well the HSM of a finding is known."""

    CERTAIN = "certain"
    PROBABLE = "probable"
    CANDIDATES = "candidates"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class Clue:
    """One link in the chain of evidence behind a finding."""

    title: str
    says: str
    source: str
    """cloudhsm-cli, CloudWatch or audit log; inferred for the conclusion."""


class StepAction(StrEnum):
    """What a next step does."""

    HOLD = "hold"
    WAIT = "wait"
    CHECK = "check"
    EVIDENCE = "evidence"
    RELEASE = "release"
    REPAIR = "repair"
    REPLACE = "replace"
    """One of the steps that replace an HSM; together they are the alternative to the steps before them."""


@dataclass(frozen=True, slots=True)
class NextStep:
    """One thing to do about a finding."""

    action: StepAction
    title: str
    says: str
    command: str = ""
    """The command with its arguments; empty if there is nothing to run."""
    done: bool = False
    due: bool = False
    """Whether its condition holds now. Several steps that are due are a choice."""

    @property
    def sentence(self) -> str:
        """Return what to do, with its condition, cost or risk."""
        if not self.title:
            return self.says
        return joined(" ", (f"{self.title}.", self.says))

    @property
    def fix(self) -> Fix:
        """Return its command, or else its sentence."""
        if self.command:
            return Fix(command=self.command, title=self.title)
        if self.action is StepAction.REPAIR:
            return Fix(says=self.says)
        return Fix(says=self.sentence)

    @property
    def lines(self) -> tuple[str, ...]:
        """Format the step. One of a replacement also has its warning, because it costs money or can lose keys."""
        title = self.title
        if self.done:
            title += " (done)"
        if not self.command:
            return (f"{title}. " + self.says,)
        if self.action is StepAction.REPLACE and self.says:
            return f"{title}: " + self.command, "  " + self.says
        return (f"{title}: " + self.command,)


@dataclass(frozen=True, slots=True)
class CoverageFinding:
    """One thing that a sync check found wrong or could not see, with its evidence and the steps of its repair."""

    kind: EvidenceKind
    name: str
    says: str
    severity: EvidenceSeverity
    source: EvidenceLevel
    grade: Grade = Grade.REPORTED
    repair: str = ""
    """The command that repairs it; empty if there is none."""
    _: KW_ONLY
    headline: str = ""
    """What is wrong and where, as a sentence; empty if the name and `says` are enough."""
    cause: str = ""
    """For a key: missing, lost, half deleted, different, attributes, sharing or being copied; else lasting gap."""
    troubles: tuple[str, ...] = ()
    """For a user: the words of `Trouble` that apply."""
    hsms: tuple[str, ...] = ()
    """The HSMs on which it is wrong."""
    candidates: tuple[str, ...] = ()
    """Other HSMs on which it may be wrong."""
    holders: tuple[str, ...] = ()
    """The HSMs that have the key or user, if recent counts that cover every owner show that."""
    certainty: Certainty = Certainty.UNKNOWN
    since: datetime | None = None
    """The earliest time at which it is known to have been wrong."""
    effect: str = ""
    references: tuple[str, ...] = ()
    """The key references; two for a key pair."""
    facts: tuple[tuple[str, str], ...] = ()
    """Names and values that describe the key."""
    clues: tuple[Clue, ...] = ()
    steps: tuple[NextStep, ...] = ()
    caution: str = ""
    """What must not be done."""
    listed_by: str = ""
    """The crypto user whose login showed it."""
    made_after: datetime | None = None
    """For a key: it is known not to be older than this."""
    first_hsms: tuple[str, ...] = ()
    """The HSMs that the cluster had when it was first found."""
    named_before: tuple[str, ...] = ()
    """The HSMs that an earlier look named, if this one names none, as while a new HSM has no counts."""

    @property
    def sentence(self) -> str:
        """Return the finding in one line."""
        if self.headline:
            return self.headline
        if self.kind is EvidenceKind.HSM:
            return f"{self.name}: {self.says}"
        return f"{self.kind} {self.name}: {self.says}"

    @property
    def identity(self) -> tuple[str, str, str]:
        """Return what stays the same from one check to the next."""
        if self.references:
            return self.kind, self.name, self.references[0]
        return self.kind, self.name, self.listed_by

    @property
    def fix(self) -> Fix:
        """Return the first step that is due."""
        return next((step.fix for step in self.steps if step.due), NO_FIX)


def due_step(steps: Sequence[NextStep]) -> NextStep | None:
    """Return the step to offer; of a choice, the side that the operator can finish alone."""
    due_steps = [step for step in steps if step.due]
    return min(due_steps, key=lambda step: step.action is StepAction.EVIDENCE, default=None)


def password_step(stored: StoredPassword) -> NextStep:
    """Return the step for a password that was refused."""
    fix = stored.fix
    says = fix.says[:1].upper() + fix.says[1:]
    return NextStep(StepAction.REPAIR, "Use the current password", says, fix.command)


def some_hsms(hsm_ids: Sequence[str]) -> str:
    """Return the first HSMs, and the number of the others."""
    names = ", ".join(hsm_ids[:_MOST_NAMED])
    if len(hsm_ids) > _MOST_NAMED:
        names += f" and {len(hsm_ids) - _MOST_NAMED} more"
    return names


def minute(moment: datetime) -> str:
    """Format a time to the minute, as exact as counts are."""
    return f"{moment.astimezone(UTC):%Y-%m-%d %H:%M} UTC"


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyAge:
    """What is known about the past of a key that is not on every HSM."""

    made_at: datetime | None = None
    """From an audit log."""
    made_after: datetime | None = None
    """When a check began that did not list it."""
    was_everywhere: bool = False
    """Whether a check has listed it on all of these HSMs."""
    was_reported: bool = False
    """Whether it has an open problem other than being new."""
    is_overdue: bool = False
    """Whether that problem has lasted longer than a copy takes."""

    @property
    def earliest(self) -> datetime | None:
        """Return the earliest time at which the key can have been made."""
        return self.made_at or self.made_after


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterEvidence:
    """Everything that was read about one cluster; None if it was not asked for or not answered."""

    cluster_id: str
    active: tuple[str, ...]
    """The ids of the ACTIVE HSMs."""
    at: datetime | None = None
    """When it was read."""
    zones: Mapping[str, str] = field(default_factory=dict)
    """The Availability Zone of each HSM."""
    hsm_type: str = ""
    copies_take_time: bool = True
    """Whether a count can have been taken while a change had reached only some HSMs."""
    moving: tuple[str, ...] = ()
    """The ids of HSMs that are being added or removed."""
    degraded: tuple[str, ...] = ()
    """The ids of HSMs that AWS calls DEGRADED."""
    unhealthy: tuple[str, ...] = ()
    """The ids of ACTIVE HSMs that CloudWatch reports as unhealthy; read only if an HSM seems to be silent."""
    counts: Mapping[str, Mapping[str, int]] = field(default_factory=dict)
    """The latest CloudWatch values by metric and HSM; of one minute, if the HSMs have one in common."""
    series: Mapping[str, Samples] = field(default_factory=dict)
    """All values that were read, by metric."""
    has_uncounted_key: bool = False
    """Whether the audit logs show a key that is newer than the counts, and was not listed."""
    host: str = ""
    has_other_hosts: bool = False
    """Whether the cluster has more than one client host."""
    skipped_hosts: tuple[SkippedHost, ...] = ()
    """Those that were tried before `host`; all of them if none could be used."""
    asked_wrong_host: bool = False
    """Whether the operator named a host that does not serve the cluster, which is no problem of the cluster."""
    is_unserved: bool = False
    """Whether every client host has answered, and is configured for another cluster."""
    hsms: tuple[Hsm, ...] = ()
    """All HSMs as AWS describes them."""
    configured: tuple[str, ...] | None = None
    """The addresses that the configuration of the client host names."""
    connected: int | None = None
    users: tuple[HsmUser, ...] | None = None
    anchors: tuple[Anchor, ...] | None = None
    client_certificate: tuple[str, str] | None = None
    """The path and the PEM of the certificate that cloudhsm-cli presents on the host."""
    values: QuorumValues | None = None
    tokens: Sequence[QuorumToken] = ()
    as_user: str = ""
    """The first crypto user that logged in."""
    other_users: tuple[str, ...] = ()
    """The further crypto users that listed keys."""
    listed_by: Mapping[str, str] = field(default_factory=dict)
    """By reference, the first crypto user that listed a key."""
    unlisted: tuple[UnlistedUser, ...] = ()
    """The crypto users whose keys were not listed, with the reasons; empty if no listing was tried."""
    failed_logins: Mapping[str, HsmctlError] = field(default_factory=dict)
    """Why a crypto user could not log in."""
    stored_passwords: Mapping[str, StoredPassword] = field(default_factory=dict)
    """Where the passwords of those users are stored, and when hsmctl last changed them."""
    enforcement: str = ""
    """none, cluster, or another word of the service; empty without a login."""
    keys: tuple[ReportedKey, ...] | None = None
    refused_listings: Mapping[str, KeyUnavailable] = field(default_factory=dict)
    """By crypto user, the error of a listing that the key availability check has refused as a whole."""
    unavailable_keys: tuple[ReportedKey, ...] = ()
    """The keys that have caused this, as far as they are known."""
    total: int | None = None
    """The number of keys that these users can see, as the service reports it."""
    failures: Mapping[EvidenceLevel, str] = field(default_factory=dict)
    """Why a level of evidence could not be read."""
    hints: Mapping[EvidenceLevel, str] = field(default_factory=dict)
    """What the errors behind these failures advise."""
    logs: Mapping[str, Sequence[AuditEntry]] = field(default_factory=dict)
    """The audit log of each HSM; read only if it can show which HSM causes a finding."""
    doubtful_logs: frozenset[str] = frozenset()
    """The HSMs whose logs may lack entries about the findings."""
    log_shortcoming: str = ""
    """Why the logs may not show a new key, to follow "the audit logs"."""
    listed_at: tuple[datetime, ...] = ()
    """When earlier checks listed the same missing keys, apart from new ones."""
    ages: Mapping[str, KeyAge] = field(default_factory=dict)
    """Of the missing keys, by reference."""

    @property
    def as_users(self) -> tuple[str, ...]:
        """Return the crypto users that logged in."""
        if self.as_user:
            return (self.as_user, *self.other_users)
        return ()

    @property
    def whole_logs(self) -> Mapping[str, Sequence[AuditEntry]]:
        """Return the logs in which the absence of an entry means something."""
        return {
            hsm_id: log for hsm_id, log in self.logs.items() if hsm_id not in self.doubtful_logs and not any(gaps(log))
        }

    @property
    def key_scope(self) -> KeyScope | None:
        """Return whose keys were listed, and whose were not; None if no crypto user listed any."""
        if self.keys is None:
            return None
        counts = self.counts.get(KEY_METRIC, {})
        count = KeyCount()
        if counts and counts.keys() >= {*self.active}:
            is_changing = self.has_uncounted_key or keeps_changing(self.series.get(KEY_METRIC, {}).values())
            count = KeyCount(max(counts.values()), is_changing)
        listed_keys = sum(key.token for key in self.keys)
        return KeyScope.of(listed_keys, self.as_users, self.unlisted, count.beside(listed_keys))

    @property
    def needs_no_login(self) -> bool:
        """Whether nobody listed keys because those of every crypto user may be counted, as those of KMS are."""
        if self.keys is not None or EvidenceLevel.LOGIN in self.failures:
            return False
        return bool(self.unlisted) and all(other.accepted for other in self.unlisted)

    @property
    def are_counts_enough(self) -> bool:
        """Whether no login is needed, and AWS has key counts that can be compared instead."""
        return self.needs_no_login and len(self.counts.get(KEY_METRIC, {})) >= min(2, len(self.active))

    @property
    def known_keys(self) -> tuple[ReportedKey, ...]:
        """Return the keys that were listed, and those that have kept a listing from being made."""
        return (*(self.keys or ()), *self.unavailable_keys)

    @property
    def missing_keys(self) -> tuple[ReportedKey, ...]:
        """Return the token keys that are not on every connected HSM."""
        return tuple(key for key in self.known_keys if key.token and key.coverage not in (FULL, SESSION, UNKNOWN))

    def is_new(self, key: ReportedKey) -> bool:
        """Return whether a missing key is young, and no check has reported it."""
        return self.is_young(key) and not self.ages[key.reference].was_reported

    def is_young(self, key: ReportedKey) -> bool:
        """Return whether a missing key is known to be younger than 15 minutes, and was not yet seen on every HSM."""
        age = self.ages.get(key.reference, KeyAge())
        if age.was_everywhere or age.earliest is None or self.at is None:
            return False
        return self.at - age.earliest < SETTLED

    @property
    def overdue_keys(self) -> tuple[ReportedKey, ...]:
        """Return the missing keys that are not new."""
        return tuple(key for key in self.missing_keys if not self.is_new(key))

    @property
    def member_ids(self) -> tuple[str, ...]:
        """Return the HSMs that hold keys and users: ACTIVE and DEGRADED ones."""
        return (*self.active, *(hsm.hsm_id for hsm in self.hsms if hsm.is_degraded_member))

    @property
    def members(self) -> int:
        """Return the number of HSMs that hold keys and users."""
        return len(self.member_ids)

    @property
    def reaches_all(self) -> bool:
        """Return whether the client host is connected to all members. It says only to how many, not to which."""
        return (self.connected or 0) >= max(1, self.members)

    @property
    def sees_every_hsm(self) -> bool:
        """Return whether the client host is connected to exactly the HSMs that have counts, and none comes or goes."""
        return self.connected == len(self.active) and not (self.moving or self.degraded or self.unhealthy)

    @property
    def sees_every_key(self) -> bool:
        """Return whether the keys of every crypto user were listed."""
        if self.users is None or self.keys is None or (self.total or 0) > len(self.keys):
            return False
        return not self.unlisted_owners

    @property
    def unlisted_owners(self) -> tuple[str, ...]:
        """Return the users who can own keys and did not log in."""
        others = (user for user in self.users or () if user.name not in map(str.lower, self.as_users))
        return tuple(user.name for user in others if user.may_own_keys)
