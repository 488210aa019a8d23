"""What hsmctl remembers of a cluster between commands.

Whenever a command reads something of a cluster (a sync check, `user list`, a connection test), its service stores one
`Observation`. The code calls such a reading a *look*. An observation has three parts:

- `scope`: what the look saw completely. Each `Subject` is one part of the cluster, such as the keys of one crypto user.
- `findings`: what was wrong. The same problem has the same `problem_id` in every look.
- `sightings`: what became of keys and users that earlier looks had reported.

For example, a check on Monday finds that the key `orders` of the user `billing` is missing on one HSM. A check on
Tuesday cannot log in as `billing`: those keys are not in its scope, so the problem stays open. A check on Wednesday
lists `orders` on every HSM, and its sighting `IN_ORDER` closes the problem.

A `Memory` is the observations of one cluster. No list of problems is stored: `open_problems.py` derives it from them.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from enum import StrEnum
from typing import NamedTuple

from hsmctl.state.rules.past_check import PASSING_VERDICTS

RECENT = timedelta(hours=24)
"""For how long a look describes the present."""
NEVER = datetime.min.replace(tzinfo=UTC)


class Topic(StrEnum):
    """The parts of a cluster that can be looked at separately."""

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
    """Whether a sync check can read one level of evidence."""


class Subject(NamedTuple):
    """A topic for one crypto user, client host or level of evidence."""

    topic: Topic
    name: str = ""


COUNTED_KEYS = Subject(Topic.CHECK, "counts")
"""Marks a sync check that had no keys to list, because those of every crypto user may be compared by count."""
UNATTRIBUTED_KEYS = Subject(Topic.KEYS)
"""The keys of a check by an earlier release, which did not store who listed them. Any whole listing covers it."""
UNEXPLAINED_VERDICT = Subject(Topic.CHECK)
"""The result of such a check that listed no keys."""


class Method(StrEnum):
    """How a look was made."""

    REPORT = "report"
    """By what AWS and a client host report. Which HSM lacks something is a guess."""
    READING = "reading"
    """Each HSM was read by itself."""
    OPERATOR = "operator"
    """No look: an operator deleted something or dismissed a problem."""


class Sighting(StrEnum):
    """What a look saw of something that an earlier one had reported."""

    IN_ORDER = "in order"
    ABSENT = "absent"
    """It is no longer listed, and the audit logs are late or unreadable."""
    NO_DELETION = "no deletion"
    """It is no longer listed, and the audit logs of that time have no deletion."""
    DELETED = "deleted"
    """It is no longer listed, and its deletion was logged or its owner is gone."""
    DELETION_SENT = "deletion sent"
    """hsmctl deleted it; whether that reached every HSM was not seen."""
    DISMISSED = "dismissed"


@dataclass(frozen=True, slots=True, kw_only=True)
class Scope:
    """What a look could see."""

    method: Method = Method.REPORT
    subjects: frozenset[Subject] = frozenset()
    """What it saw completely."""
    hsms: tuple[str, ...] = ()
    """The HSMs of its time."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SeenKey:
    """What tells a key from others. A field is empty if the look does not show it, or the HSMs disagree."""

    label: str
    reference: str = ""
    object_class: str = ""
    check_value: str = ""
    owner: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Finding:
    """One thing that an observation found wrong, as it is stored. Each half of a key pair has its own.

    It has only what is needed to recognize it in later observations. A sync check keeps the rest in `details`.
    """

    subject: Subject
    problem_id: str
    """The same in every look that finds this problem."""
    says: str
    name: str = ""
    """The key, user, policy or host; empty if only a sentence is known."""
    cause: str = ""
    key: SeenKey | None = None
    is_partial: bool = False
    """Whether the key or user is not on every HSM."""
    is_new: bool = False
    """Whether the key was probably just being copied."""
    hsms: tuple[str, ...] = ()
    """The HSMs on which it is wrong; a guess unless they were read."""
    holders: tuple[str, ...] = ()
    """The HSMs on which the key was read with its usual value, or that counts of every owner show to have it."""
    details: object = None
    """Its evidence and next steps, as JSON values."""

    @property
    def owner(self) -> str:
        """Return the user with whom it is deleted: the user that it is about, or that owns the key or password."""
        if self.subject.topic is Topic.USERS:
            return self.name.lower()
        if self.key and self.key.owner:
            return self.key.owner
        return self.subject.name if self.subject.topic in (Topic.KEYS, Topic.LOGIN) else ""

    @property
    def can_be_lost(self) -> bool:
        """Return whether it is about one key or user, so that not finding it again is no proof of a repair."""
        return self.key is not None or (self.subject.topic is Topic.USERS and bool(self.name))


class KeyCount(NamedTuple):
    """The token keys that a look listed, over all its users."""

    total: int
    asymmetric: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Observation:
    """What one look at a cluster could see, and what was wrong in that."""

    at: datetime
    scope: Scope
    findings: tuple[Finding, ...] = ()
    sightings: Mapping[str, Sighting] = field(default_factory=dict)
    """By problem id."""
    position: datetime = NEVER
    """Its time, moved past all that was stored before it, because the clocks of machines differ."""
    follows: datetime = NEVER
    """The newest position when the look began. It is later than those observations only."""
    verdict: str = ""
    """Of a sync check; empty for other looks."""
    says: str = ""
    key_count: KeyCount | None = None
    unlisted_users: tuple[str, ...] = ()
    """The crypto users who may have keys that a sync check did not list."""
    details: Mapping[str, object] = field(default_factory=dict)
    """JSON values that the next look of this scope replaces, such as the listed keys."""
    is_private: bool = False
    """Whether it is about this machine, and so is not sent to the team."""
    is_sent: bool = False

    @property
    def passed(self) -> bool:
        """Return whether it is a sync check that found no problem."""
        return self.verdict in PASSING_VERDICTS

    @property
    def has_checked_keys(self) -> bool:
        """Whether it listed keys, or counted those that nobody is to list."""
        return self.key_count is not None or COUNTED_KEYS in self.scope.subjects


@dataclass(frozen=True, slots=True, kw_only=True)
class Memory:
    """The observations of one cluster that can still change an answer, by position."""

    observations: tuple[Observation, ...] = ()
    check_times: frozenset[datetime] = frozenset()
    """The recent checks of the history that it has taken in; any other is by an earlier release."""
    rows_until: datetime = NEVER
    """Up to when it has taken in the problems that earlier releases stored on this machine."""

    @property
    def position(self) -> datetime:
        """Return the position of the newest observation."""
        return max((observation.position for observation in self.observations), default=NEVER)

    def followed_by(self, observation: Observation | None) -> tuple[Observation, ...]:
        """Return the observations, and after them one that began with this memory and is not stored yet."""
        if observation is None:
            return self.observations
        newest = replace(observation, follows=self.position, position=self.position + timedelta.resolution)
        return (*self.observations, newest)

    def last_key_check(self, user: str = "") -> Observation | None:
        """Return the newest sync check that listed keys on every HSM: as this user, or as all that it tried."""
        checks = (look for look in reversed(self.observations) if look.verdict)
        return next((check for check in checks if keys_of(user) in check.scope.subjects), None)

    def last_sufficient_check(self, user: str = "") -> Observation | None:
        """The newest check that a schedule accepts. Without a user, it may be one that had no keys to list."""
        if user:
            return self.last_key_check(user)
        checks = (look for look in reversed(self.observations) if look.verdict)
        return next((check for check in checks if check.scope.subjects & {UNATTRIBUTED_KEYS, COUNTED_KEYS}), None)

    def last_check(self, now: datetime) -> Observation | None:
        """Return the newest sync check, if it is recent."""
        return next((look for look in reversed(self.observations) if look.verdict and now - look.at <= RECENT), None)


def cut_off_id(host: str) -> str:
    """Return the id of the problem that a client host was skipped because it did not connect to the HSMs."""
    return f"{Topic.CLIENT} {host} cut off"


def keys_of(user: str) -> Subject:
    """Return the keys that a crypto user lists."""
    return Subject(Topic.KEYS, user.lower())


def sentence_finding(subject: Subject, says: str, cause: str = "") -> Finding:
    """Return a finding that has no evidence or steps of its own."""
    name = subject.name if subject.topic in (Topic.CLIENT, Topic.ADDRESSES, Topic.AVAILABILITY) else ""
    return Finding(subject=subject, problem_id=" ".join((*subject, says)), says=says, name=name, cause=cause)
