"""Works out the age of keys from this machine's records, and checks it for the `key lint` rule KY-07.

CloudHSM stores no date for a key. A key's *origin* is the date that hsmctl knows instead. It is exact if the journal
shows that hsmctl created the key, and gives only a minimum age if the key was imported or first seen by a sync check. A
key that a cluster generated is also no older than that cluster.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from fnmatch import fnmatchcase
from typing import Any

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import UsageError
from hsmctl.base.settings.hints import add_waiver
from hsmctl.key.rules.attribute_checks import SECRET_CLASSES, RuleCheck, RuleCheckResult
from hsmctl.key.rules.key_conditions import KeyAge
from hsmctl.key.rules.lint_rules import Broken, Doubt
from hsmctl.token.rules.key import PAIRED, Identity, Key, ObjectClass, text
from hsmctl.token.rules.key_pairs import group_pairs

_SIGNING_PERIOD = timedelta(days=3 * 365)
_OTHER_PERIOD = timedelta(days=2 * 365)
"""Maximum cryptoperiods (NIST SP 800-57 part 1, 5.3.6): private signature keys, and all other keys."""
UNKNOWN_AGE = "unknown-age"
"""The `about` value of a waiver that accepts keys of unknown age, but none that is known to be too old."""
_ACCEPT_OR_ROTATE_HINT = (
    "accept the keys of unknown age with a waiver; "
    + add_waiver("KY-07", UNKNOWN_AGE)
    + "; or get a key of known age: "
    + Command("key rotate", Blank("KEY"), cluster=SAME_CLUSTER, options={"--label": Blank("NEW")})
)
_NO_RECORD_DOUBT = Doubt(
    "the key's age is unknown (keys carry no creation date, and this machine has no record)", _ACCEPT_OR_ROTATE_HINT
)
_SEEN_TOO_RECENTLY_DOUBT = Doubt(
    "the key's age is unknown (first seen less than one cryptoperiod ago)", _ACCEPT_OR_ROTATE_HINT
)
_AMBIGUOUS_NAME_DOUBT = Doubt(
    "several keys have the same class, id and label",
    Command("key rename", Blank("KEY"), Blank("NEW"), cluster=SAME_CLUSTER),
)


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyOrigin:
    """What is known about a key's creation date."""

    at: datetime
    made: bool
    """True if the key was created at that time; False if it may be older."""
    source: str
    """The event that gives the date, as text that ends with the date."""
    imported: bool = False
    """True if the key came to the token at that time."""


type KeyOrigins = Mapping[Identity, KeyOrigin]


@dataclass(frozen=True, slots=True, kw_only=True)
class Period:
    """The maximum age of keys whose label matches."""

    pattern: str
    longest: timedelta


def parse_periods(words: Iterable[str]) -> tuple[Period, ...]:
    """Parse `DAYS`, or `LABEL=DAYS` with `*` and `?` in the label.

    Raises:
        UsageError: The value has another form.
    """
    periods = []
    for word in words:
        pattern, _, days = word.rpartition("=")
        if not days.isdecimal() or not 1 <= int(days) <= 99_999:
            raise UsageError(f"--max-age {word}", "it is not a number of days", "--max-age 365, or 'root-*=7300'")
        periods.append(Period(pattern=pattern or "*", longest=timedelta(days=int(days))))
    return tuple(periods)


ORIGIN_RECORDS = ("key-generate", "key-generated", "key-import", "key-deleted", "key-renamed")
"""The kinds of records that `journal_origins` reads."""


def journal_origins(
    records: Iterable[Mapping[str, Any]], cluster_id: str, replica_names: Sequence[str]
) -> dict[Identity, KeyOrigin]:
    """Return the creation dates from the journal, for keys that hsmctl created or imported on these replicas.

    The records are read in order. `key-generate` is written before a generation, with the key's `spec`, and gives a
    date only once a `key-generated` with the same label follows. `key-import` gives a minimum age. If an identity has
    several such records, the first counts. `key-deleted` removes the date, and `key-renamed` passes it on to the new
    name in the record's `to_*` fields.

    Args:
        replica_names: The names of the HSMs or the token, which a record has under `on`.
    """
    origins: dict[Identity, KeyOrigin] = {}
    started_generations: dict[object, tuple[Identity, datetime]] = {}
    for record in records:
        kind = record.get("kind")
        label = record.get("label")
        if kind == "key-generate" and _was_created_here(record, cluster_id, replica_names):
            spec = record["spec"]
            started_generations[spec["label"]] = _created_identity(spec), datetime.fromisoformat(str(record["at"]))
        elif kind == "key-generated" and label in started_generations:
            identity, recorded_at = started_generations.pop(label)
            origins.setdefault(
                identity, KeyOrigin(at=recorded_at, made=True, source=f"created by hsmctl on {recorded_at:%Y-%m-%d}")
            )
        elif kind == "key-import" and record.get("on") in replica_names:
            recorded_at = datetime.fromisoformat(str(record["at"]))
            origins.setdefault(
                _record_identity(record),
                KeyOrigin(
                    at=recorded_at, made=False, imported=True, source=f"imported by hsmctl on {recorded_at:%Y-%m-%d}"
                ),
            )
        elif kind == "key-deleted" and record.get("on") in replica_names:
            origins.pop(_record_identity(record), None)
        elif kind == "key-renamed" and _record_identity(record) in origins:
            after = {name: record.get(f"to_{name}") for name in ("class", "id", "label")}
            origins[_record_identity(after)] = origins[_record_identity(record)]
    return origins


def check_origins(first_seen: Mapping[Identity, datetime]) -> dict[Identity, KeyOrigin]:
    """Return origins that give minimum ages, from the time at which a sync check first listed each key."""
    return {
        identity: KeyOrigin(at=seen_at, made=False, source=f"first seen by hsmctl on {seen_at:%Y-%m-%d}")
        for identity, seen_at in first_seen.items()
    }


def ages_of(keys: Sequence[Key], origins: KeyOrigins, now: datetime) -> dict[Key, KeyAge]:
    """Return the known ages of a token's keys.

    A public key has the age of its private key. Keys that share their class, id and label with another have none.
    """
    identity_counts = Counter(key.identity for key in keys)
    ages = {}
    for group in group_pairs(keys):
        for key in (group.key, *group.public):
            origin = origins.get(group.key.identity) or origins.get(key.identity)
            if origin and identity_counts[key.identity] == 1:
                ages[key] = KeyAge(now - origin.at, exact=origin.made)
    return ages


def has_no_date(doubt: Doubt) -> bool:
    """Return whether a key's age is unknown for lack of a record, and not because something failed."""
    return doubt in (_NO_RECORD_DOUBT, _SEEN_TOO_RECENTLY_DOUBT)


def age_check(
    origins: KeyOrigins | Doubt,
    keys: Sequence[Key],
    periods: Sequence[Period],
    now: datetime,
    cluster_created: datetime | None,
) -> RuleCheck:
    """Return the check for KY-07: a private or secret key must not be older than its maximum age.

    The first case that applies decides. If the records could not be read, every key is in doubt. A key passes if it was
    generated on a cluster that is itself young enough. A key is in doubt if it has no origin, or shares its class, id
    and label with another key, to which the origin could belong. A key whose origin is too long ago is broken. With a
    more recent origin it passes only if that is its creation (`made`), because otherwise it may be older.

    Args:
        origins: The origins by identity (class, id and label), or why the records could not be read.
        keys: All keys of the token, to find those that share an identity.
        periods: The maximum ages from --max-age; NIST's cryptoperiods apply to keys that match none.
        cluster_created: When the cluster was created, if it started without keys; otherwise None.
    """
    identity_counts = Counter(key.identity for key in keys)

    def result_of(key: Key) -> RuleCheckResult:
        if isinstance(origins, Doubt):
            return origins
        max_age = _max_age(key, periods)
        # `local` means generated on the cluster, so the key is no older than the cluster.
        if cluster_created and "local" in key.attributes and now - cluster_created <= max_age:
            return None
        origin = origins.get(key.identity)
        if origin is None:
            return _NO_RECORD_DOUBT
        if identity_counts[key.identity] > 1:
            return _AMBIGUOUS_NAME_DOUBT
        age = now - origin.at
        if age > max_age:
            at_least = "" if origin.made else "at least "
            return Broken(f"is {at_least}{age.days:,} days old; the limit is {max_age.days:,} ({origin.source})")
        return None if origin.made else _SEEN_TOO_RECENTLY_DOUBT

    return RuleCheck(classes=SECRET_CLASSES, result_of=result_of)


def _was_created_here(record: Mapping[str, Any], cluster_id: str, replica_names: Sequence[str]) -> bool:
    """Return whether the key was created on this cluster or token. HSMs are replaced, so the cluster's id decides."""
    if cluster_id and record.get("cluster_id"):
        return bool(record["cluster_id"] == cluster_id)
    return record.get("on") in replica_names


def _created_identity(spec: Mapping[str, Any]) -> Identity:
    """Return the identity of the secret key, or of the private key of a pair.

    `spec` has the `kind` of key, which is in `PAIRED` for a key pair, and its `key_id` and `label` as hex.
    """
    half = ObjectClass.PRIVATE if spec["kind"] in PAIRED else ObjectClass.SECRET
    return Identity(half, bytes.fromhex(spec["key_id"]), bytes.fromhex(spec["label"]))


def _record_identity(record: Mapping[str, Any]) -> Identity:
    """Return the identity in a journal record, whose `id` and `label` are hex."""
    return Identity(
        ObjectClass(str(record["class"])), bytes.fromhex(str(record["id"])), bytes.fromhex(str(record["label"]))
    )


def _max_age(key: Key, periods: Sequence[Period]) -> timedelta:
    """Return the period of the first matching pattern, or NIST's period for the key's use."""
    label = text(key.identity.label)
    for period in periods:
        if fnmatchcase(label, period.pattern):
            return period.longest
    if key.identity.object_class is ObjectClass.PRIVATE and "sign" in key.attributes:
        return _SIGNING_PERIOD
    return _OTHER_PERIOD
