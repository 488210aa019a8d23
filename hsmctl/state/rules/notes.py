"""Declares every *note*: a typed fact that hsmctl remembers about a cluster, in the `details` of an observation.

Names and JSON are a stored format, which the releases of a team share. A newer observation with the same scope and the
same notes replaces an older one. No other module reads or writes `details`, except those that serialize and convert
whole observations.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import KW_ONLY, asdict, dataclass, replace
from datetime import datetime, timedelta
from typing import Any

from hsmctl.base.json_encoding import json_value
from hsmctl.base.typed_json import StoredForm, read_as
from hsmctl.state.rules.note_values import (
    KEY_DIGESTS_FORM,
    HsmDismissal,
    LastCounts,
    MaterialExpiries,
    MissedDeletions,
    MissingTimes,
    OutOfStep,
    OwnedKeys,
    StoredCertificates,
    StoredKeyDigests,
    StoredProbe,
)
from hsmctl.state.rules.observation import Observation, Scope, Topic
from hsmctl.state.rules.roster import Roster

MONTH = timedelta(days=30)
UNTIL_REPLACED = timedelta.max
HOSTS_OF = "hosts of "
"""Followed by a context's name, it takes the place of a cluster id in the history. Only `HOST_TARGETS` is there."""
_ABOUT = "{}"


@dataclass(frozen=True)
class Unreadable:
    """Stands for a note that is damaged, or has a shape that this release does not know. Its fact is unknown."""


@dataclass(frozen=True, eq=False)
class Note[T]:
    """One kind of note. In the methods, `about` is what replaces the `{}` of its name, such as an HSM's id."""

    name: str
    """The stored name, which may end in `{}`. If it is empty, the note is the whole of `details`."""
    kind: type[T]
    lifetime: timedelta
    """How long it is kept if nothing replaces it. An observation with an open problem or a count of keys is kept
    for longer, with its notes."""
    _: KW_ONLY
    form: StoredForm | None = None
    to_json: Callable[[T], object] = json_value
    topic: Topic | None = None
    """If set, only an observation that covers this topic has the note."""

    def added_to(self, observation: Observation, value: T, about: str = "") -> Observation:
        """Return the observation with this note."""
        stored = self.to_json(value)
        added = {self.name.format(about): stored} if self.name else read_as(dict[str, object], stored)
        return replace(observation, details={**observation.details, **added})

    def observation(self, value: T, now: datetime, about: str = "", *, is_private: bool = False) -> Observation:
        """Return an observation that has only this note."""
        return self.added_to(Observation(at=now, scope=Scope(), is_private=is_private), value, about)

    def is_in(self, observation: Observation, about: str = "") -> bool:
        """Return whether the observation has this note, readable or not."""
        if self.topic and not any(subject.topic is self.topic for subject in observation.scope.subjects):
            return False
        return self.name.format(about) in observation.details if self.name else has_notes(observation)

    def abouts(self, observation: Observation) -> list[str]:
        """Return what each of the observation's notes of this kind is about."""
        prefix = self.name.removesuffix(_ABOUT)
        return [name.removeprefix(prefix) for name in observation.details if _note_named(name) is self]

    def read(self, observation: Observation, about: str = "") -> T | Unreadable | None:
        """Return the value in the observation; None if it has no such note."""
        if not self.is_in(observation, about):
            return None
        stored = observation.details[self.name.format(about)] if self.name else observation.details
        try:
            return read_as(self.kind, stored, *filter(None, [self.form]))
        except ValueError:
            return Unreadable()

    def newest(self, observations: Iterable[Observation], about: str = "") -> T | Unreadable | None:
        """Return the value in the last observation that has the note. An older value never replaces a damaged one."""
        noted = [observation for observation in observations if self.is_in(observation, about)]
        return self.read(noted[-1], about) if noted else None

    def readable(self, observations: Iterable[Observation], about: str = "") -> Iterator[tuple[T, Observation]]:
        """Yield each value that can be read, with its observation. Use it only where a missing one is the safe side."""
        for observation in observations:
            value = self.read(observation, about)
            if value is not None and not isinstance(value, Unreadable):
                yield value, observation


def _with_offsets(value: StoredCertificates | MaterialExpiries) -> object:
    """Return the JSON of a value whose times are stored with `+00:00` instead of `Z`."""

    def members(fields: list[tuple[str, object]]) -> dict[str, object]:
        return {name: field.isoformat() if isinstance(field, datetime) else json_value(field) for name, field in fields}

    return asdict(value, dict_factory=members)


# What a sync check adds to its own observation.
KEY_DIGESTS = Note("inventory", StoredKeyDigests, MONTH, form=KEY_DIGESTS_FORM, to_json=StoredKeyDigests.to_json)
WORKING_KEY_DIGESTS = replace(KEY_DIGESTS, name="inventory of working HSMs")
"""The same beside a failed HSM. It tells the age of keys, while the guards keep the last listing of all HSMs."""
MISSING_TIMES = Note("listing", MissingTimes, MONTH)
OWNED_KEYS = Note("owned_keys", OwnedKeys, MONTH, form=StoredForm(OwnedKeys, required=["hsm_type", "listings"]))
MISSED_DELETIONS = Note("missed_deletions", dict[str, MissedDeletions], MONTH)
"""By the id of the failed HSM."""
UNLISTED_OWNERS = Note("unlisted_owners", tuple[str, ...], MONTH)
"""All crypto users whose keys were not listed. `Observation.unlisted_users` can have fewer: it leaves users out if the
listed keys add up to AWS's count."""
BARRED_OWNERS = Note("barred_owners", tuple[str, ...], MONTH)
"""Those among them whose password would not help, because they have MFA or are retired."""

# HSMs. CloudWatch merges its old counts, so these cannot be read again.
ROSTER = Note("roster", Roster, MONTH, form=StoredForm(Roster, required=["hsms"]))
LAST_COUNTS = Note(
    "last_counts:{}", LastCounts, UNTIL_REPLACED, form=StoredForm(LastCounts, required=["extra_keys", "extra_users"])
)
"""About a failed HSM."""
HIDDEN_SURPLUS = Note("last_counts:beside a missing key:{}", bool, UNTIL_REPLACED)
"""About an HSM that had more keys than the others while a listed key was missing; only its presence counts.

If the HSM lacks one key and has another alone, its count equals theirs. So equal counts do not show that it has healed.
"""
OUT_OF_STEP = Note("out_of_step:{}", OutOfStep, UNTIL_REPLACED)
"""About the ids of the HSM that was behind or away and of the other one, with a space between them."""
HSM_DISMISSAL = Note("dismissed_hsm:{}", HsmDismissal, UNTIL_REPLACED)
"""About an HSM that an operator has dismissed, or that hsmctl has deleted while it was out of step."""
BEFORE_FAILURE = Note("hsms_before_failure", tuple[str, ...], UNTIL_REPLACED)
"""The HSMs that the cluster had when one of them failed; none once it is back at that size."""
ACCEPTED_HSMS = Note("accepted_hsms", tuple[str, ...], UNTIL_REPLACED)
"""The HSMs that the cluster had when an operator accepted that it has more than before a failure."""

# Expiries.
CERTIFICATES = Note("certificates of {}", StoredCertificates, UNTIL_REPLACED, to_json=_with_offsets)
"""About a kind of certificate and a host, with a space between them."""
ACCEPTED_CERTIFICATES = Note("certificates of the cluster, accepted", dict[str, object], UNTIL_REPLACED)
"""An operator has accepted the state of the cluster's own certificates; only its time counts."""
KMS_EXPIRIES = Note(
    "certificates of KMS, imported key material", MaterialExpiries, UNTIL_REPLACED, to_json=_with_offsets
)

# Client hosts.
PROBE = Note("", StoredProbe, MONTH, topic=Topic.PROBE)
HOST_TARGETS = Note("", dict[str, tuple[str, ...]], MONTH)
"""The addresses and cluster ids in the configurations of one host, by its name. It is stored under `HOSTS_OF`."""
UNTESTED = Note("untested:{}", tuple[str, ...], MONTH)
"""About a host: the ids of its problems that even a whole check of it could not test."""

# What this machine has tried, so that it is not advised again.
EVIDENCE_SAVED = Note("evidence_saved", str, MONTH)
"""The path of a file for AWS Support."""
READING_FAILED = Note("reading_failed", str, MONTH)
"""Why the HSMs could not be read one by one."""

EVERY_NOTE: tuple[Note[Any], ...] = tuple(value for value in globals().values() if isinstance(value, Note))
"""All of the above."""

_BY_NAME: Mapping[str, Note[Any]] = {note.name: note for note in EVERY_NOTE if note.name}
_BY_PREFIX = {name.removesuffix(_ABOUT): note for name, note in _BY_NAME.items() if name.endswith(_ABOUT)}


def _note_named(name: str) -> Note[Any] | None:
    """Return the declaration that fits a stored name most closely."""
    if name in _BY_NAME:
        return _BY_NAME[name]
    return _BY_PREFIX.get(max(filter(name.startswith, _BY_PREFIX), key=len, default=""))


def notes_in(observation: Observation, cluster_id: str) -> list[Note[Any] | None]:
    """Return the declaration of each note in an observation of this cluster; None for one of another release."""
    if cluster_id.startswith(HOSTS_OF):
        return [HOST_TARGETS]
    if PROBE.is_in(observation):
        return [PROBE]
    return [_note_named(name) for name in observation.details]


def lifetime_of(observation: Observation, cluster_id: str) -> timedelta:
    """Return the longest lifetime of an observation's notes; a month for an undeclared note, or without any."""
    return max((note.lifetime if note else MONTH for note in notes_in(observation, cluster_id)), default=MONTH)


def has_notes(observation: Observation) -> bool:
    """Return whether an observation has any note, declared or not."""
    return bool(observation.details)


def stored_names(observation: Observation) -> frozenset[str]:
    """Return the names under which an observation has notes."""
    return frozenset(observation.details)


def without_notes(observation: Observation) -> Observation:
    """Return the observation without any note."""
    return replace(observation, details={})
