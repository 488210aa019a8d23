"""Defines the values of the notes that `notes.py` declares. Their field names are a stored format.

They lie here, below the areas that use them, so that the list of notes is complete in every process.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta

from hsmctl.base.json_encoding import json_value
from hsmctl.base.typed_json import StoredForm
from hsmctl.state.rules.certificates import CertificateKind, SeenCertificate
from hsmctl.state.rules.observation import CLOCKS_APART, SeenKey

EXPIRY_WARNING = timedelta(days=14)
"""How long before its expiry `status` and `kms key list` report imported key material."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredKeyDigests:
    """The token keys that one check listed while it was connected to all HSMs, each as a short digest."""

    at: datetime
    """When the check began."""
    users: frozenset[str]
    """The crypto users who listed the keys."""
    hsms: frozenset[str]
    """The HSMs that were ACTIVE then."""
    complete: frozenset[str]
    """The keys that all of these HSMs have or had."""
    others: Mapping[str, datetime | None]
    """The other keys, with the time after which they were made, if it is known."""
    members: frozenset[str] = frozenset()
    """The HSMs that were listed, DEGRADED ones too."""
    handles: frozenset[int] = frozenset()
    """The token keys that were the same on all of them, as audit logs name them."""
    user_names: frozenset[str] = frozenset()
    """The users that were the same on all of them."""

    def to_json(self) -> object:
        """Return the stored form, in which each large set is one text."""
        return json_value(
            {
                "at": self.at,
                "users": sorted(self.users),
                "hsms": sorted(self.hsms),
                "complete": " ".join(sorted(self.complete)),
                "others": self.others,
                "members": sorted(self.members),
                "handles": " ".join(f"{handle:x}" for handle in sorted(self.handles)),
                "user_names": sorted(self.user_names),
            }
        )


def _split_digests(text: str) -> frozenset[str]:
    return frozenset(text.split())


def _split_handles(text: str) -> frozenset[int]:
    return frozenset([int(handle, 16) for handle in text.split()])


KEY_DIGESTS_FORM = StoredForm(StoredKeyDigests, types={"complete": _split_digests, "handles": _split_handles})


@dataclass(frozen=True, slots=True, kw_only=True)
class MissingTimes:
    """When checks found the same set of keys missing."""

    keys: str
    """A digest that stands for the set."""
    times: tuple[datetime, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyCheck:
    """When a check logged in to list keys, and on which HSMs."""

    began: datetime
    ended: datetime
    hsms: tuple[str, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class OwnerListing:
    """The keys of one owner that were the same on every HSM."""

    check: KeyCheck
    lines: str
    """A line for each key. One text is faster to store and to compare than thousands of objects."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Absence:
    """The keys of one owner that a check listed, and that the next one missed."""

    owner: str
    keys: tuple[SeenKey, ...]
    listed: KeyCheck
    missed: KeyCheck

    @property
    def since(self) -> datetime:
        """The earliest time that the entry of their deletion can have."""
        return self.listed.began - CLOCKS_APART

    @property
    def until(self) -> datetime:
        """The latest such time. An entry outside these two is about another key with the same handle."""
        return self.missed.ended + CLOCKS_APART


@dataclass(frozen=True, slots=True, kw_only=True)
class OwnedKeys:
    """What each check that lists keys passes on to the next."""

    hsm_type: str = ""
    listings: Mapping[str, OwnerListing] = field(default_factory=dict)
    """The last complete listing of each owner."""
    absences: tuple[Absence, ...] = ()
    recognized: int = 0
    """How many gone keys had a logged deletion with their own handle."""
    unexplained: int = 0
    """How many had none, while the logs had enough other deletions."""
    known_handles: tuple[int, ...] = ()
    """While deletions are still counted, the last handles that explain no gone key, because each is another key's."""

    def without(self, is_explained: Callable[[Absence, SeenKey], bool]) -> OwnedKeys:
        """Return it without some of the gone keys."""
        absences = (
            replace(absence, keys=tuple(key for key in absence.keys if not is_explained(absence, key)))
            for absence in self.absences
        )
        return replace(self, absences=tuple(absence for absence in absences if absence.keys))


@dataclass(frozen=True, kw_only=True)
class MissedDeletions:
    """When the keys and users were deleted that a failed HSM has kept."""

    keys: tuple[datetime, ...] = ()
    users: tuple[datetime, ...] = ()


@dataclass(frozen=True, kw_only=True)
class LastCounts:
    """How a silent HSM's last counts compared with those of the others."""

    own_keys: float | None = None
    """The HSM's last key count."""
    extra_keys: int = 0
    extra_users: int = 0
    deleted_keys: int = 0
    """How many further keys it had counted, which known deletions explained."""
    deleted_users: int = 0
    is_at_risk: bool = False
    """Whether a key or user that it lacked hides a surplus."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OutOfStep:
    """The last time at which an HSM counted fewer keys than another for long, or was away while that one's changed."""

    hsm_id: str
    other_id: str
    since: datetime | None = None
    """When a gap began; None if that was not seen."""
    until: datetime
    was_away: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class HsmDismissal:
    """What an operator has accepted about one HSM. A fault that has since ended is no longer in it."""

    at: datetime
    """It covers the times out of step up to then."""
    has_failed: bool = False
    """Whether it had failed, or may have been dead."""
    is_degraded: bool = False
    others_keys: int = 0
    """How many keys the other HSMs had at least, if its own counts could not follow theirs."""
    lacked: tuple[str, ...] = ()
    """The ids of the problems of the listed keys that it lacked."""
    gap: int = 0
    """By how many keys it was still behind another HSM; negative if it was only ahead."""
    has_gap_narrowed: bool = False
    covers_repair: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredCertificates:
    """A `CertificateReading` without its time, which is that of the observation."""

    kind: CertificateKind
    host: str
    complete: bool
    certificates: tuple[SeenCertificate, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class MaterialExpiry:
    """The day on which KMS deletes the imported material of one key."""

    key_id: str
    name: str
    """The KMS key's alias, or else its id."""
    expires: datetime
    source: str = ""
    """The URI of the key that was imported; empty if hsmctl did not import it."""
    source_cluster: str = ""
    is_dismissed: bool = False

    def is_due(self, now: datetime) -> bool:
        """Return whether it raises an alarm."""
        return not self.is_dismissed and self.expires - now < EXPIRY_WARNING


@dataclass(frozen=True, slots=True, kw_only=True)
class MaterialExpiries:
    """All imported key material that a cluster's `status` watches."""

    keys: tuple[MaterialExpiry, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredProbe:
    """A `PastProbe` without its time, which is that of the observation."""

    client: str
    hsm: str
    address: str
    verdict: str
    answer: str
    why: str
