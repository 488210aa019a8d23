"""Defines what hsmctl remembers of a cluster between commands.

Whenever a command reads something of a cluster, its service stores one `Observation`. Examples are `user list`, a
connection test, and a *sync check*, which tests whether all HSMs have the same keys and users.

An observation has three parts. Its `scope` is what the command saw completely; each `Subject` in it is one part of the
cluster, such as the keys of one crypto user. Its `findings` are what was wrong; the same problem has the same
`problem_id` in every observation, which names the test that has failed. Its `sightings` say what became of the
problems that earlier observations had reported.

For example, a check on Monday finds that the key `orders` of the user `billing` is missing on one HSM. A check on
Tuesday cannot log in as `billing`: those keys are not in its scope, so the problem stays open. A check on Wednesday
lists `orders` on every HSM, and its sighting `IN_ORDER` closes the problem.

A `Memory` is the observations of one cluster. No list of problems is stored: `open_problems.py` derives it from them.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from enum import StrEnum
from typing import NamedTuple

from hsmctl.state.rules.past_check import PASSING_VERDICTS

RECENT = timedelta(hours=24)
"""How long an observation is taken to describe the present."""
NEVER = datetime.min.replace(tzinfo=UTC)
CLOCKS_APART = timedelta(minutes=10)
"""How far before and after a check the logs are searched, since its machine's clock may have been wrong."""


class Topic(StrEnum):
    """The parts of a cluster that can be checked separately.

    POLICIES are the quorum values and trust anchors, and ENFORCEMENT is whether mutual TLS is required. LOGIN is a
    crypto user's password. CLIENT is a client host, ADDRESSES are the HSM addresses in its configuration, and
    AVAILABILITY is its key availability check. PROBE is a connection test to one HSM, and TOKENS a comparison of
    PKCS#11 tokens.
    """

    KEYS = "keys"
    USERS = "users"
    POLICIES = "policies"
    ENFORCEMENT = "enforcement"
    LOGIN = "login"
    CLIENT = "client"
    ADDRESSES = "addresses"
    AVAILABILITY = "availability"
    PROBE = "probe"
    TOKENS = "tokens"
    CHECK = "check"
    """Whether a sync check can read one of its sources of evidence, such as CloudWatch's key counts."""


HOST_TOPICS = (Topic.CLIENT, Topic.ADDRESSES, Topic.AVAILABILITY)
"""The topics whose subjects are named after a client host."""


class Whose(StrEnum):
    """Whose fault a finding is. The code that makes the finding says so, and `ownership.py` knows what follows."""

    CLUSTER = "cluster"
    """Such as a missing key, a locked user, or a refused password in a place that the team shares."""
    HOST = "host"
    """A client host has answered, and has a wrong CA, old addresses or a library that cannot start."""
    OBSERVER = "observer"
    """Of the machine that looked: a typed password, one of its files, its SSH key or its IAM role."""
    HOST_OR_OBSERVER = "host or observer"
    """No answer came, so it cannot be told."""
    UNSAID = ""
    """An earlier release has made the finding."""

    @property
    def may_be_observers(self) -> bool:
        """Whether another machine may not have the problem."""
        return self in (Whose.OBSERVER, Whose.HOST_OR_OBSERVER)


class Subject(NamedTuple):
    """One part of a cluster: a topic, and the crypto user, client host or source of evidence that it is about."""

    topic: Topic
    name: str = ""


COUNTED_KEYS = Subject(Topic.CHECK, "counts")
"""Marks a sync check that only compared the HSMs' numbers of keys, and did not have to list any. The settings can
exempt a crypto user's keys from being listed; this subject means that all users are exempt."""
UNATTRIBUTED_KEYS = Subject(Topic.KEYS)
"""The keys without regard to their user. Any complete listing of keys covers this subject. Findings of earlier releases
have it, because those did not store which user listed a key."""
UNEXPLAINED_VERDICT = Subject(Topic.CHECK)
"""The subject of a sync check by an earlier release that listed no keys, so that only its verdict is known."""


class Method(StrEnum):
    """How an observation was made."""

    REPORT = "report"
    """From what AWS and a client host report about the whole cluster. Which HSM lacks something is a guess."""
    READING = "reading"
    """Each HSM was read by itself."""
    OPERATOR = "operator"
    """Nothing was read: an operator deleted something or dismissed a problem."""


class Sighting(StrEnum):
    """What an observation saw of something that an earlier one had reported as a problem."""

    IN_ORDER = "in order"
    """Its test has passed."""
    ABSENT = "absent"
    """It is no longer listed, and the audit logs are late or unreadable."""
    NO_DELETION = "no deletion"
    """It is no longer listed, and the audit logs of that time have no deletion."""
    DELETED = "deleted"
    """It is gone on purpose: its deletion was logged, its owner is gone, or the settings no longer have it."""
    DELETION_SENT = "deletion sent"
    """hsmctl deleted it; whether that reached every HSM was not seen."""
    DISMISSED = "dismissed"


@dataclass(frozen=True, slots=True, kw_only=True)
class Scope:
    """What an observation could see. It says nothing about other subjects."""

    method: Method = Method.REPORT
    subjects: frozenset[Subject] = frozenset()
    """The parts of the cluster that were seen completely."""
    hsms: tuple[str, ...] = ()
    """The ids of the cluster's HSMs at that time."""
    silent: tuple[str, ...] = ()
    """The failed HSMs that did not answer, if all others did. No subject is complete then."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SeenKey:
    """The attributes that identify a key. A field is empty if it was not read, or if the HSMs disagree on it."""

    label: str
    reference: str = ""
    object_class: str = ""
    check_value: str = ""
    owner: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredFinding:
    """One thing that an observation found wrong, as it is stored. Each half of a key pair has its own.

    It has only what is needed to recognize it in later observations. A sync check keeps the rest in `details`.
    """

    subject: Subject
    problem_id: str
    """The same in every observation that finds this problem."""
    says: str
    """What is wrong, as a sentence for the operator."""
    name: str = ""
    """The key, user, policy or host; empty if only a sentence is known."""
    cause: str = ""
    """A short name for the kind of problem, such as "missing", "lost" or "being copied"; it may be empty."""
    key: SeenKey | None = None
    is_partial: bool = False
    """Whether the key or user is not on every HSM."""
    is_new: bool = False
    """Whether the key was probably just being copied."""
    hsms: tuple[str, ...] = ()
    """The HSMs on which it is wrong; a guess unless they were read."""
    holders: tuple[str, ...] = ()
    """The HSMs that have a good copy: it was read there with its usual value, or every owner's counts show it."""
    details: object = None
    """Its evidence and next steps, as a JSON object; None if only its sentence is kept."""
    whose: Whose = Whose.CLUSTER
    machine: str = ""
    """The other machine of the team that has found this about its own host `local`; empty for any other finding."""
    context: str = ""
    """The context that has found it, if it is about a host or password in that context's settings."""
    needs_sighting: bool = True
    """False if an observation that covers its subject ends it. That is for a subject that is a single test, such as one
    source of evidence, and for the findings of release 0.8.0 and earlier."""

    @property
    def owner(self) -> str:
        """The user whose deletion also removes this problem; empty if there is none.

        That is the user whom the finding is about, or who owns the key or password.
        """
        if self.subject.topic is Topic.USERS:
            return self.name.lower()
        if self.key and self.key.owner:
            return self.key.owner
        return self.subject.name if self.subject.topic in (Topic.KEYS, Topic.LOGIN) else ""

    @property
    def can_be_lost(self) -> bool:
        """Whether it is about one key or user. If that is not found again, it may be lost rather than fixed."""
        return self.key is not None or (self.subject.topic is Topic.USERS and bool(self.name))

    @property
    def is_about_host(self) -> bool:
        """Whether its `name` is that of a client host."""
        return self.subject.topic in (*HOST_TOPICS, Topic.PROBE)

    @property
    def is_about_connection(self) -> bool:
        """Whether it says that a client host does not connect to the HSMs, or not to all of them."""
        return self.problem_id.startswith(cut_off_id(self.name))


class ListedKeyCount(NamedTuple):
    """The number of token keys that a check listed, over all its crypto users."""

    total: int
    asymmetric: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Observation:
    """What one command could see of a cluster, and what was wrong there."""

    at: datetime
    scope: Scope
    findings: tuple[StoredFinding, ...] = ()
    sightings: Mapping[str, Sighting] = field(default_factory=dict)
    """What became of the problems that were reported earlier, by problem id."""
    position: datetime = NEVER
    """Its place in the order of observations: its time, moved past all that were stored before it. `at` alone would not
    do, because the clocks of a team's machines differ."""
    follows: datetime = NEVER
    """The newest stored position when the command began to read. It can close only problems found up to then. So a slow
    check that began at 10:00 does not close a problem that another one found at 10:01."""
    verdict: str = ""
    """The overall result of a sync check; empty for other observations."""
    says: str = ""
    """The sentence that goes with the `verdict` of a sync check."""
    key_count: ListedKeyCount | None = None
    unlisted_users: tuple[str, ...] = ()
    """The crypto users who may have keys that a sync check did not list."""
    details: Mapping[str, object] = field(default_factory=dict)
    """The JSON of its notes, such as the listed keys. Read and write them through `notes.py`."""
    is_private: bool = False
    """Whether it is about this machine, and so is not sent to the team."""
    is_sent: bool = False
    """Whether the team's bucket has it."""
    is_received: bool = field(default=False, compare=False)
    """Whether another machine of the team has made it."""

    @property
    def passed(self) -> bool:
        """Return whether it is a sync check that found no problem."""
        return self.verdict in PASSING_VERDICTS

    @property
    def has_checked_keys(self) -> bool:
        """Whether it listed keys, or only counted them because the settings allow that for every crypto user."""
        return self.key_count is not None or COUNTED_KEYS in self.scope.subjects

    def with_sightings(self, sightings: Mapping[str, Sighting]) -> Observation:
        """Return the observation with further sightings."""
        return replace(self, sightings={**self.sightings, **sightings})

    def in_context(self, name: str, clients: Collection[str]) -> Observation:
        """Return the observation with the context's name in each finding about a password, or one of its clients."""
        findings = []
        for finding in self.findings:
            is_of_settings = finding.subject.topic is Topic.LOGIN or (finding.is_about_host and finding.name in clients)
            findings.append(replace(finding, context=name) if is_of_settings else finding)
        return replace(self, findings=tuple(findings))


@dataclass(frozen=True, slots=True, kw_only=True)
class Memory:
    """The observations of one cluster that can still change an answer, sorted by position."""

    observations: tuple[Observation, ...] = ()
    check_times: frozenset[datetime] = frozenset()
    """The times of the recent sync checks that have an observation; any other check is by an earlier release."""
    rows_until: datetime = NEVER
    """The time of the newest problem in the storage format of earlier releases that has been converted. Those releases
    stored problems as rows on this machine. Only newer rows still have to become observations."""

    @property
    def position(self) -> datetime:
        """Return the position of the newest observation."""
        return max((observation.position for observation in self.observations), default=NEVER)

    def followed_by(self, observation: Observation | None) -> tuple[Observation, ...]:
        """Return the observations, followed by a new one that is not stored yet and may close their problems."""
        if observation is None:
            return self.observations
        newest = replace(observation, follows=self.position, position=self.position + timedelta.resolution)
        return (*self.observations, newest)

    def last_key_check(self) -> Observation | None:
        """Return the newest sync check that listed, on every HSM, the keys of every user that it tried."""
        checks = (observation for observation in reversed(self.observations) if observation.verdict)
        return next((check for check in checks if UNATTRIBUTED_KEYS in check.scope.subjects), None)

    def last_check(self, now: datetime) -> Observation | None:
        """Return the newest sync check, if it is recent."""
        return next(
            (
                observation
                for observation in reversed(self.observations)
                if observation.verdict and now - observation.at <= RECENT
            ),
            None,
        )


def cut_off_id(host: str) -> str:
    """Return the id of the problem that a client host has answered, but did not connect to the HSMs."""
    return f"{Topic.CLIENT} {host} cut off"


def keys_of(user: str) -> Subject:
    """Return the subject for the keys that a crypto user lists."""
    return Subject(Topic.KEYS, user.lower())


def sentence_finding(subject: Subject, says: str, cause: str = "") -> StoredFinding:
    """Return a finding that consists of a sentence only, for a subject that is a single test."""
    problem_id = " ".join((*subject, says))
    finding = StoredFinding(subject=subject, problem_id=problem_id, says=says, cause=cause, needs_sighting=False)
    if subject.topic in HOST_TOPICS:
        return replace(finding, name=subject.name, whose=Whose.HOST)
    return finding
