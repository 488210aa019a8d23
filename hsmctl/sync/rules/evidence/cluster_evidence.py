"""The data with which a real cluster is judged: the evidence that was read, and the findings drawn from it.

To its clients a CloudHSM cluster is one token, so no single source names the HSM that lacks a key. cloudhsm-cli on a
client host reports each key's and user's coverage: `full` if every connected HSM has it, else `inconsistent`.
CloudWatch counts the keys and users on each HSM, and audit logs show creations and deletions.

`evidence_check.py` collects these in a `ClusterEvidence`. The rules in this folder derive a `SyncFinding` for each
problem, with its `Clue`s (the evidence for it) and its `NextStep`s. Whatever could not be read is reported as such and
never counts as equal.
"""

from collections.abc import Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field
from datetime import UTC, datetime, timedelta
from enum import StrEnum

from hsmctl.aws.cluster import Hsm
from hsmctl.aws.metrics import Samples
from hsmctl.base.command import join_text
from hsmctl.base.errors import ExitCode, HsmctlError
from hsmctl.base.evidence import Grade
from hsmctl.base.fix import NO_FIX, Fix
from hsmctl.base.marks import Mark
from hsmctl.base.scale import NagiosState, Scale
from hsmctl.base.text_format import join_first_names, pluralize
from hsmctl.cluster.rules.audit_log import AuditEntry, find_missing_entries
from hsmctl.cluster.rules.count_gaps import SETTLED
from hsmctl.host.rules.mtls import Anchor
from hsmctl.host.rules.quorum import QuorumToken, QuorumValues
from hsmctl.host.rules.reported import ReportedKey, connected_hsms
from hsmctl.host.rules.serving import SkippedHost
from hsmctl.host.rules.user import FULL, UNKNOWN, HsmInfo, HsmUser
from hsmctl.password.rules.stored_password import StoredPassword
from hsmctl.state.rules.observation import Whose
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.listing.key_count import HighestKeyCount, keeps_changing
from hsmctl.sync.rules.listing.key_scope import KeyScope, UnlistedUser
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
"""The cause of a finding about an HSM whose CloudWatch count of keys or users stays behind that of the others."""
SURPLUS = "surplus"
"""The cause of a stored problem about what only one HSM's counts show; see `removing/surplus.py`."""
MUTE = "mute"
"""The cause of a finding about an HSM that has failed although AWS does not say so."""
NO_COUNTS = "no counts"
"""The cause of a finding about an HSM without a key count, while some keys can be compared only by count."""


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


class SyncSeverity(Scale):
    """How serious a finding is, worst first. Each word has a symbol, a Nagios level and an exit code.

    DRIFT: something is wrong, usually because the HSMs differ. ATTRIBUTES: only a key's attributes differ. UNSEEN:
    something could not be checked. NOTE: worth knowing, but not known to be wrong.
    """

    DRIFT = "drift", Mark.BAD, NagiosState.CRITICAL, ExitCode.NO
    ATTRIBUTES = "attributes", Mark.ATTRIBUTES, NagiosState.WARNING, ExitCode.NO
    UNSEEN = "unseen", Mark.UNREADABLE, NagiosState.UNKNOWN, ExitCode.PARTIAL
    NOTE = "note", Mark.ATTENTION, NagiosState.WARNING


class Certainty(StrEnum):
    """How sure it is that a finding names the right HSM. With CANDIDATES, it is only narrowed down to several."""

    CERTAIN = "certain"
    PROBABLE = "probable"
    CANDIDATES = "candidates"
    UNKNOWN = "unknown"


class ClueSource:
    """Where a clue is from. JSON and stored findings keep the case, which an enumeration would lose."""

    CLI = "cloudhsm-cli"
    CLOUDWATCH = "CloudWatch"
    AUDIT_LOG = "audit log"
    INFERRED = "inferred"


@dataclass(frozen=True, slots=True)
class Clue:
    """One piece of evidence behind a finding: a short `title`, and the details in `says`."""

    title: str
    says: str
    source: str
    """cloudhsm-cli, CloudWatch or audit log; inferred for the conclusion."""


class StepAction(StrEnum):
    """What kind of thing a next step is.

    HOLD puts a hold on the cluster, which blocks deletions. RELEASE lifts the hold, or dismisses a problem. EVIDENCE
    asks for support.
    """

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
    """One thing for the operator to do about a finding."""

    action: StepAction
    title: str
    """What to do, as a short imperative without a period; may be empty."""
    says: str
    """The step's condition, cost or risk, in sentences; may be empty."""
    command: str = ""
    """The command with its arguments; empty if there is nothing to run."""
    done: bool = False
    due: bool = False
    """Whether the step can be taken now. If several steps are due, the operator chooses one."""

    @property
    def sentence(self) -> str:
        """Return what to do, with its condition, cost or risk."""
        if not self.title:
            return self.says
        return join_text(" ", (f"{self.title}.", self.says))

    @property
    def fix(self) -> Fix:
        """The step in short form: its command with the title, or text if there is nothing to run.

        That text is `says` alone for a REPAIR, and includes the title for any other step.
        """
        if self.command:
            return Fix(command=self.command, title=self.title)
        if self.action is StepAction.REPAIR:
            return Fix(says=self.says)
        return Fix(says=self.sentence)

    @property
    def lines(self) -> tuple[str, ...]:
        """The step as lines of text. A step of a replacement keeps its warning: it costs money or can lose keys."""
        title = self.title
        if self.done:
            title += " (done)"
        if not self.command:
            return (f"{title}. " + self.says,)
        if self.action is StepAction.REPLACE and self.says:
            return f"{title}: " + self.command, "  " + self.says
        return (f"{title}: " + self.command,)


class AlternativeStep(NextStep):
    """A step that is worded as the alternative to the one before it. A field for that would appear in JSON."""


@dataclass(frozen=True, slots=True)
class SyncFinding:
    """One problem that a check has found, or one thing that it could not check."""

    kind: EvidenceKind
    name: str
    """The key, user, HSM, host, metric or level that the finding is about."""
    says: str
    """What is wrong, without the name, such as "is missing on hsm-a"."""
    severity: SyncSeverity
    source: EvidenceLevel
    """The level of evidence that showed the finding."""
    grade: Grade = Grade.REPORTED
    """How reliable the finding is: proved by the HSM, reported by AWS or the HSM, or inferred from counts or logs."""
    repair: str = ""
    """The command that repairs it; empty if there is none."""
    _: KW_ONLY
    headline: str = ""
    """What is wrong and where, as a sentence; empty if the name and `says` are enough."""
    cause: str = ""
    """For a key: missing, lost, half deleted, different, attributes, sharing or being copied; else lasting gap."""
    troubles: tuple[str, ...] = ()
    """For a user: what is wrong with it, as values of `UserDefect`, such as locked."""
    hsms: tuple[str, ...] = ()
    """The HSMs that have the problem; empty if they cannot be named."""
    candidates: tuple[str, ...] = ()
    """Other HSMs that may have the problem."""
    holders: tuple[str, ...] = ()
    """The HSMs known to have the key or user, because recent CloudWatch counts show that only others lack it."""
    read_holders: tuple[str, ...] = ()
    """The HSMs on which an earlier reading found the key. They are only shown: a deletion must not rely on them."""
    certainty: Certainty = Certainty.UNKNOWN
    since: datetime | None = None
    """The earliest time at which the problem is known to have existed."""
    effect: str = ""
    """What the problem means for applications."""
    references: tuple[str, ...] = ()
    """The key references; two for a key pair."""
    facts: tuple[tuple[str, str], ...] = ()
    """Names and values that describe the key."""
    clues: tuple[Clue, ...] = ()
    steps: tuple[NextStep, ...] = ()
    caution: str = ""
    """What must not be done."""
    listed_by: str = ""
    """The crypto user whose login showed the problem."""
    made_after: datetime | None = None
    """For a key: the earliest time at which it can have been created."""
    first_hsms: tuple[str, ...] = ()
    """The HSMs that the cluster had when the problem was first found. Any other has joined since."""
    named_before: tuple[str, ...] = ()
    """The HSMs that an earlier check named, if this one names none, as while a new HSM has no counts."""
    whose: Whose = Whose.CLUSTER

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
        """The values by which the same finding is recognized in the next check.

        They are its kind and name, and its first key reference, because keys can share a label. Without a reference,
        the crypto user whose login showed the problem takes that place.
        """
        if self.references:
            return self.kind, self.name, self.references[0]
        return self.kind, self.name, self.listed_by

    @property
    def fix(self) -> Fix:
        """The command or sentence of the first step that is due."""
        return next((step.fix for step in self.steps if step.due), NO_FIX)


def due_step(steps: Sequence[NextStep]) -> NextStep | None:
    """Return the one step to offer now, or None. Of several, prefer one that needs nobody's support."""
    due_steps = [step for step in steps if step.due]
    return min(due_steps, key=lambda step: step.action is StepAction.EVIDENCE, default=None)


def password_step(stored: StoredPassword) -> NextStep:
    """Return the step for a password that was refused."""
    fix = stored.fix
    says = fix.says[:1].upper() + fix.says[1:]
    return NextStep(StepAction.REPAIR, "Use the current password", says, fix.command)


def some_hsms(hsm_ids: Sequence[str]) -> str:
    """Join the first three HSM ids for a sentence, and add how many more there are."""
    return join_first_names(hsm_ids, _MOST_NAMED)


def format_deadline(moment: datetime) -> str:
    """Format the end of a short wait, rounded up to the minute."""
    return f"{(moment + timedelta(seconds=59)).astimezone(UTC):%H:%M} UTC"


def format_minute(moment: datetime) -> str:
    """Format a time in UTC to the minute, which is the resolution of CloudWatch's counts."""
    return f"{moment.astimezone(UTC):%Y-%m-%d %H:%M} UTC"


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyPast:
    """What is known about the past of a key that is not on every HSM.

    It separates a new key, which AWS is still copying, from an old key that an HSM has lost.
    """

    made_at: datetime | None = None
    """When the key was created, according to an audit log."""
    made_after: datetime | None = None
    """The start of a check that did not list the key yet."""
    was_everywhere: bool = False
    """Whether an earlier check listed the key on all of the present HSMs."""
    was_reported: bool = False
    """Whether the key has an open problem other than being copied."""
    is_overdue: bool = False
    """Whether that problem has lasted 15 minutes or more, which is longer than a copy takes."""

    @property
    def earliest(self) -> datetime | None:
        """Return the earliest time at which the key can have been made."""
        return self.made_at or self.made_after


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterEvidence:
    """Everything that was read about one cluster. A field is None if it was not requested or not answered."""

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
    """The ids of ACTIVE HSMs that are unhealthy by CloudWatch, or mute; read only if an HSM seems to be silent."""
    mute: tuple[str, ...] = ()
    """Those of them whose metrics have stopped, while the client host misses that many."""
    silent: tuple[str, ...] = ()
    """The failed HSMs that cannot be among the host's connections; see `cluster/rules/silent_hsms.py`."""
    counts: Mapping[str, Mapping[str, int]] = field(default_factory=dict)
    """The latest CloudWatch values by metric and HSM; of one minute, if the HSMs have one in common."""
    series: Mapping[str, Samples] = field(default_factory=dict)
    """All CloudWatch values that were read: the timed samples, by metric and then by HSM id."""
    stored_certificates: int = 0
    """How many certificates the HSMs are known to store. CloudWatch may count them as keys."""
    has_uncounted_key: bool = False
    """Whether the audit logs show a key that is newer than the counts, and was not listed."""
    host: str = ""
    """The client host that answered; empty if none did."""
    failed_host: str = ""
    """The first client host that answered, but from which cloudhsm-cli could not read the HSMs."""
    has_other_hosts: bool = False
    """Whether the cluster has more than one client host."""
    skipped_hosts: tuple[SkippedHost, ...] = ()
    """The client hosts that were tried before `host`; all of them if none could be used."""
    asked_wrong_host: bool = False
    """Whether the operator named a host that does not serve the cluster, which is no problem of the cluster."""
    is_unserved: bool = False
    """Whether every client host has answered, and is configured for another cluster."""
    hsms: tuple[Hsm, ...] = ()
    """All HSMs as AWS describes them."""
    configured: tuple[str, ...] | None = None
    """The addresses that the configuration of the client host names."""
    hsms_at_start: tuple[HsmInfo, ...] = ()
    """The HSMs that the client host was connected to before its report."""
    connected: int | None = None
    """The number of HSMs that the client host was connected to both before and after its report."""
    was_cut_short: bool = False
    """Whether the host stopped answering, so that `connected` is known only for the start of its report."""
    users: tuple[HsmUser, ...] | None = None
    anchors: tuple[Anchor, ...] | None = None
    """The trust anchors for mutual TLS."""
    client_certificate: tuple[str, str] | None = None
    """The path and the PEM of the certificate that cloudhsm-cli presents on the host."""
    values: QuorumValues | None = None
    """The quorum values: how many approvals each kind of operation needs."""
    tokens: Sequence[QuorumToken] = ()
    """The quorum tokens, which are requests for approval and not PKCS#11 tokens."""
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
    whose_logins: Mapping[str, Whose] = field(default_factory=dict)
    """Whose fault each of these failures is."""
    stored_passwords: Mapping[str, StoredPassword] = field(default_factory=dict)
    """Where the passwords of those users are stored, and when hsmctl last changed them."""
    enforcement: str = ""
    """Whether mutual TLS is enforced: `none`, `cluster`, or another word of cloudhsm-cli. Empty without a login."""
    keys: tuple[ReportedKey, ...] | None = None
    """The keys that the crypto users listed. A key's `token` is its CKA_TOKEN, which is false for a session key."""
    refused_listings: Mapping[str, KeyUnavailable] = field(default_factory=dict)
    """By crypto user, the error of a listing that the key availability check has refused as a whole. That check of the
    Client SDK refuses keys that are on fewer than two HSMs."""
    unavailable_keys: tuple[ReportedKey, ...] = ()
    """The keys that caused those refusals, as far as they are known."""
    total: int | None = None
    """The number of keys that cloudhsm-cli announced. If it exceeds `len(keys)`, the listing is incomplete."""
    failures: Mapping[EvidenceLevel, str] = field(default_factory=dict)
    """Why a level of evidence could not be read."""
    whose_failures: Mapping[EvidenceLevel, Whose] = field(default_factory=dict)
    hints: Mapping[EvidenceLevel, str] = field(default_factory=dict)
    """The next step that the error behind each failure suggests."""
    logs: Mapping[str, Sequence[AuditEntry]] = field(default_factory=dict)
    """The audit log of each HSM; read only if it can show which HSM causes a finding."""
    doubtful_logs: frozenset[str] = frozenset()
    """The HSMs whose logs may lack entries about the findings."""
    log_shortcoming: str = ""
    """Why the logs may not show a new key. It completes "the audit logs …", as in "are late"."""
    listed_at: tuple[datetime, ...] = ()
    """When earlier checks listed the same missing keys, apart from new ones."""
    ages: Mapping[str, KeyPast] = field(default_factory=dict)
    """What is known about the age of each missing key, by key reference."""

    @property
    def as_users(self) -> tuple[str, ...]:
        """Return the crypto users that logged in."""
        if self.as_user:
            return (self.as_user, *self.other_users)
        return ()

    @property
    def whole_logs(self) -> Mapping[str, Sequence[AuditEntry]]:
        """The audit logs that have no known gaps, so that the absence of an entry means something."""
        return {
            hsm_id: log
            for hsm_id, log in self.logs.items()
            if hsm_id not in self.doubtful_logs and not any(find_missing_entries(log))
        }

    @property
    def highest_key_count(self) -> HighestKeyCount:
        """The count with which a listing is compared; unknown unless each of the `compared` HSMs has one.

        It proves nothing if the HSMs lack more listed keys than their counts are behind: other keys make up the number.
        """
        if not self.has_all_key_counts:
            return HighestKeyCount()
        counts = self.compared_counts(KEY_METRIC)
        is_changing = self.has_uncounted_key or keeps_changing(self.series.get(KEY_METRIC, {}).values())
        highest = max(counts.values())
        hides_keys = sum(highest - keys for keys in counts.values()) < len(self.missing_keys)
        return HighestKeyCount(highest, is_changing or hides_keys)

    @property
    def key_scope(self) -> KeyScope | None:
        """Return whose keys were listed, and whose were not; None if no crypto user listed any."""
        if self.keys is None:
            return None
        listed_keys = sum(key.token for key in self.keys)
        counted_keys = self.highest_key_count.comparable_count(listed_keys)
        return KeyScope.of(listed_keys, self.as_users, self.unlisted, counted_keys)

    @property
    def needs_no_login(self) -> bool:
        """Whether no keys were listed and none have to be.

        That is so if no login failed and every crypto user is `accepted`: it is `kmsuser`, or in the setting
        `count_only_users` or `retired_users`, so that its keys may be compared by count alone.
        """
        if self.keys is not None or EvidenceLevel.LOGIN in self.failures:
            return False
        return bool(self.unlisted) and all(other.accepted for other in self.unlisted)

    @property
    def has_no_owner(self) -> bool:
        """Whether the users were listed, and none of them can own keys."""
        return self.users is not None and not any(user.may_own_keys for user in self.users)

    @property
    def are_counts_enough(self) -> bool:
        """Whether no login is needed, and AWS has key counts that can be compared instead.

        That takes the counts of two HSMs, or of the only one.
        """
        return self.needs_no_login and len(self.counts.get(KEY_METRIC, {})) >= min(2, len(self.compared))

    @property
    def has_all_key_counts(self) -> bool:
        """Whether each of the `compared` HSMs has a recent key count."""
        counts = self.compared_counts(KEY_METRIC)
        return bool(counts) and counts.keys() >= {*self.compared}

    def compared_counts(self, metric: str) -> dict[str, int]:
        """Return the latest counts, without the last ones of silent HSMs."""
        return {hsm_id: count for hsm_id, count in self.counts.get(metric, {}).items() if hsm_id not in self.silent}

    @property
    def known_keys(self) -> tuple[ReportedKey, ...]:
        """The keys that were listed, and those because of which a listing was refused."""
        return (*(self.keys or ()), *self.unavailable_keys)

    @property
    def missing_keys(self) -> tuple[ReportedKey, ...]:
        """Return the token keys that are not on every connected HSM."""
        return tuple(key for key in self.known_keys if key.token and key.coverage not in (FULL, SESSION, UNKNOWN))

    def is_new(self, key: ReportedKey) -> bool:
        """Return whether a missing key counts as being copied: it is young, and was not reported as a problem."""
        return self.is_young(key) and not self.ages[key.reference].was_reported

    def is_young(self, key: ReportedKey) -> bool:
        """Return whether a missing key is known to be younger than 15 minutes, and was not yet seen on every HSM."""
        age = self.ages.get(key.reference, KeyPast())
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
    def failed_ids(self) -> tuple[str, ...]:
        """The members that are DEGRADED, unhealthy or mute."""
        return tuple(hsm_id for hsm_id in self.member_ids if hsm_id in (*self.unhealthy, *self.degraded))

    @property
    def answering_ids(self) -> tuple[str, ...]:
        """The members on which hosts, keys and users are judged: all but the silent ones."""
        return tuple(hsm_id for hsm_id in self.member_ids if hsm_id not in self.silent)

    @property
    def compared(self) -> tuple[str, ...]:
        """The ACTIVE ones among them, whose counts are compared."""
        return tuple(hsm_id for hsm_id in self.active if hsm_id not in self.silent)

    @property
    def connection_sentence(self) -> str:
        """Say how many HSMs the host reached. One that is not ACTIVE can be among them."""
        if (self.connected or 0) > len(self.active):
            return f"{self.host} was connected to {connected_hsms(self.connected or 0, len(self.active))}."
        return f"{self.host} was connected to {self.connected} of {pluralize(len(self.active), 'HSM')}."

    @property
    def reaches_all(self) -> bool:
        """Whether the client host is connected to all ACTIVE and DEGRADED HSMs.

        Only their number is known, and not which HSMs they are.
        """
        return not self.was_cut_short and (self.connected or 0) >= max(1, self.members)

    @property
    def reaches_working(self) -> bool:
        """Whether the client host is known to be connected to every HSM that works. A guard needs `reaches_all`."""
        return not self.was_cut_short and (self.connected or 0) >= max(1, len(self.answering_ids))

    @property
    def reaches_healthy(self) -> bool:
        """Whether the failures of HSMs can explain all connections that the client host lacks."""
        return self.connected is not None and self.connected >= self.members - len({*self.unhealthy, *self.silent})

    @property
    def sees_every_hsm(self) -> bool:
        """Whether the client host is connected to all HSMs, and none is joining, leaving or has failed."""
        return self.counts_fit_listing and not self.silent

    @property
    def counts_fit_listing(self) -> bool:
        """Whether the client host and the counts cover the same HSMs: no HSM is changing, or has failed and answers."""
        are_failed_silent = {*self.degraded, *self.unhealthy} <= {*self.silent}
        return self.connected == len(self.compared) and not self.moving and are_failed_silent

    @property
    def sees_every_key(self) -> bool:
        """Return whether the keys of every crypto user were listed."""
        if self.users is None or self.keys is None or (self.total or 0) > len(self.keys):
            return False
        return not self.unlisted_owners

    @property
    def unlisted_owners(self) -> tuple[str, ...]:
        """Return the users who can own keys and did not log in."""
        unlisted_users = (user for user in self.users or () if user.name not in map(str.lower, self.as_users))
        return tuple(user.name for user in unlisted_users if user.may_own_keys)

    @property
    def barred_owners(self) -> tuple[str, ...]:
        """Return the users who can own keys, and whose password would not let a check log in."""
        return tuple(user.name for user in self.users or () if user.may_own_keys and not user.takes_password)
