"""Builds a baseline, the list of keys at one time, and finds what has changed since.

If every HSM has lost the same key, the HSMs still agree. `sync check --baseline` notices that without audit logs.

Keys are matched one to one: by name and value, then by value alone, then by name alone. Each crypto user is compared
separately, so that the keys of one who cannot log in are not called missing.
"""

from collections import Counter, defaultdict, deque
from collections.abc import Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from enum import StrEnum
from functools import cached_property
from hashlib import sha256
from itertools import chain, zip_longest
from typing import NamedTuple

from hsmctl.state.rules.observation import SeenKey
from hsmctl.sync.rules.replicas.user_keys import added_keys_by_user
from hsmctl.token.rules.key import Identity, Key, Material, MaterialKind, text
from hsmctl.token.rules.replica import Inventory, Reading, inventories_of


class BaselineKey(NamedTuple):
    """One key, with its fingerprints on all replicas."""

    identity: Identity
    fingerprints: frozenset[Material]
    key_type: str = ""
    """Empty for a certificate, and in a baseline from before 0.7.0."""

    def has_value_of(self, other: BaselineKey) -> bool:
        """Return whether both have the same class, type and value."""
        return (
            self.identity.object_class is other.identity.object_class
            and not self._has_another_type(other)
            and not self.fingerprints.isdisjoint(other.fingerprints)
        )

    def differs_from(self, other: BaselineKey) -> bool:
        """Return whether these are known to be different keys."""
        shared_methods = {*map(_method, self.fingerprints)} & {*map(_method, other.fingerprints)}
        return self._has_another_type(other) or (bool(shared_methods) and not self.has_value_of(other))

    @property
    def as_listed(self) -> SeenKey:
        """The key in the words of cloudhsm-cli. It has no check value if the vendors of its tokens disagree."""
        values = {material.digest for material in self.fingerprints if material.kind is MaterialKind.CHECK_VALUE}
        check_value = f"0x{values.pop().hex()}" if len(values) == 1 else ""
        identity = self.identity
        return SeenKey(label=text(identity.label), object_class=identity.object_class, check_value=check_value)

    def _has_another_type(self, other: BaselineKey) -> bool:
        return len({self.key_type, other.key_type} - {""}) > 1


@dataclass(frozen=True, slots=True, kw_only=True)
class Baseline:
    """The keys at one moment."""

    taken_at: datetime
    keys: Sequence[BaselineKey]
    """The keys that each replica's own crypto user saw."""
    user: str = ""
    """The name of that user, if all replicas had the same; hsmctl 0.2.0 and earlier did not store it."""
    further_keys: Mapping[str, Sequence[BaselineKey]] = field(default_factory=dict)
    """By further crypto user, the keys that no user before it saw."""


class KeyFate(StrEnum):
    """What has become of a key that is no longer as the baseline has it."""

    LOST = "lost"
    RENAMED = "renamed"
    DELETED = "deleted"
    """By hsmctl."""
    DISMISSED = "dismissed"


@dataclass(frozen=True, slots=True)
class BaselineDifference:
    """A key that is no longer as the baseline has it."""

    key: BaselineKey
    fate: KeyFate = KeyFate.LOST
    renamed_to: Identity | None = None
    deleted_by: str = ""
    is_replaced: bool = False
    """Whether a different key, which the baseline lacks, has its name."""
    number: int = 0
    """Tells apart the differences of keys that look alike."""

    @property
    def is_gone(self) -> bool:
        """Whether neither its value nor its name lives on."""
        return self.renamed_to is None and not self.is_replaced

    @property
    def loss_id(self) -> str:
        """The word for exactly this key, which a dismissal stores."""
        object_class, key_id, label = self.key.identity
        digests = sorted(material.digest.hex() for material in self.key.fingerprints)
        words = (object_class, key_id.hex(), label.hex(), *digests, str(self.number))
        return sha256(" ".join(words).encode()).hexdigest()[:16]


@dataclass(frozen=True, slots=True, kw_only=True)
class BaselineChanges:
    """The changes since a baseline."""

    taken_at: datetime
    differences: tuple[BaselineDifference, ...]
    """Sorted by label."""
    new_keys: tuple[BaselineKey, ...]
    """The keys that a user of the baseline lists now, and that match none of its keys."""
    not_compared: int
    """Number of keys that still exist, but whose values cannot be compared."""
    unread_users: tuple[str, ...] = ()
    """The users with keys in the baseline who could not list them now."""
    uncovered_users: tuple[str, ...] = ()
    """The users who now list keys of their own, and of whom the baseline has nothing."""
    compared_keys: tuple[BaselineKey, ...] = ()
    """The baseline's keys, without those of `unread_users`."""

    @property
    def gone(self) -> tuple[Identity, ...]:
        """The keys that no readable replica holds now, for whatever reason."""
        return tuple(difference.key.identity for difference in self.differences if difference.is_gone)

    @property
    def changed(self) -> tuple[Identity, ...]:
        """The keys with another name, and the names of another key."""
        return tuple(difference.key.identity for difference in self.differences if not difference.is_gone)

    @property
    def new(self) -> int:
        """The number of new keys."""
        return len(self.new_keys)

    @property
    def losses(self) -> tuple[BaselineDifference, ...]:
        """The differences that nothing explains."""
        return tuple(difference for difference in self.differences if difference.fate is KeyFate.LOST)

    @property
    def refuted_loss_ids(self) -> set[str]:
        """The `loss_id` of each key that this comparison has found, or whose absence it has explained."""
        counts = Counter((*self.compared_keys, *self.new_keys))
        conceivable = (BaselineDifference(key, number=number) for key in counts for number in range(counts[key]))
        return {loss.loss_id for loss in conceivable} - {loss.loss_id for loss in self.losses}

    @property
    def kept(self) -> bool:
        """Whether every key of the baseline still exists, without a known change."""
        return not self.differences


def make_baseline(readings: Sequence[Reading], taken_at: datetime) -> Baseline:
    """Return a baseline of the token keys in these readings. Unreadable replicas are ignored."""
    inventories = inventories_of(readings)
    own_users = {inventory.users[0] for inventory in inventories}
    own_listings = []
    further_listings = defaultdict(list)
    for inventory in inventories:
        (_, keys), *further_additions = added_keys_by_user(inventory.by_user)
        own_listings.append(keys)
        for user, added_keys in further_additions:
            further_listings[user].append(added_keys)
    return Baseline(
        taken_at=taken_at,
        keys=_join_listings(own_listings),
        user=own_users.pop() if len(own_users) == 1 else "",
        further_keys={user: _join_listings(listings) for user, listings in further_listings.items()},
    )


def keys_of_name(identity: Identity, materials: Iterable[Material], key_type: str, least: int = 1) -> list[BaselineKey]:
    """Return the keys that these fingerprints of one name stand for. Two that can be compared are of two keys."""
    materials_by_method = defaultdict(list)
    for material in sorted(materials):
        materials_by_method[_method(material)].append(material)
    rows = zip_longest([None] * least, *materials_by_method.values())
    return [BaselineKey(identity, frozenset(filter(None, row)), key_type) for row in rows]


def changes_since(
    baseline: Baseline, readings: Sequence[Reading], unlisted_users: Collection[str] = ()
) -> BaselineChanges:
    """Return the changes from a baseline to these readings.

    A value counts whoever sees it now. A mere name counts only if the same user still sees it.

    Args:
        unlisted_users: The crypto users whose keys the readings lack. Their keys in the baseline are not compared.
    """
    inventories = inventories_of(readings)
    keys_by_user = {baseline.user: baseline.keys, **baseline.further_keys}
    names_by_user = {user: _names_seen_by(user, inventories) for user in keys_by_user if user not in unlisted_users}
    present = KeyPool(_join_listings(inventory.keys for inventory in inventories))
    unmatched = [(user, key) for user, keys in keys_by_user.items() for key in present.take_unchanged(keys)]

    differences = []
    without_value = []
    for user, key in unmatched:
        if user in unlisted_users:
            continue
        if renamed := present.take_value(key):
            differences.append(BaselineDifference(key, KeyFate.RENAMED, renamed.identity))
        else:
            without_value.append((user, key))

    lost = [
        (user, key)
        for user, key in without_value
        if not (key.identity in names_by_user[user] and present.take_alike(key, [key.identity]))
    ]
    loss_counts: Counter[BaselineKey] = Counter()
    for user, key in lost:
        is_replaced = key.identity in names_by_user[user] and present.take_name(key.identity) is not None
        differences.append(BaselineDifference(key, is_replaced=is_replaced, number=loss_counts[key]))
        loss_counts[key] += 1

    covered_names = set(chain.from_iterable(names_by_user.values()))
    further_keys = make_baseline(readings, baseline.taken_at).further_keys
    return BaselineChanges(
        taken_at=baseline.taken_at,
        differences=tuple(sorted(differences, key=_by_label)),
        new_keys=tuple(key for key in present.unmatched.elements() if key.identity in covered_names),
        not_compared=len(without_value) - len(lost),
        unread_users=tuple(user for user, keys in keys_by_user.items() if keys and user in unlisted_users),
        uncovered_users=tuple(user for user, keys in further_keys.items() if keys and user not in keys_by_user),
        compared_keys=tuple(key for user, keys in keys_by_user.items() if user not in unlisted_users for key in keys),
    )


class KeyPool:
    """Keys from which each key of a baseline takes its match, quickly even if thousands share a label or a value."""

    def __init__(self, keys: Iterable[BaselineKey]) -> None:
        self._counts = Counter(keys)
        self.unmatched = self._counts.copy()
        self._by_name_and_value: dict[tuple[Identity, Material], list[BaselineKey]] = defaultdict(list)
        for key in self._counts:
            for material in key.fingerprints:
                self._by_name_and_value[key.identity, material].append(key)

    def take_unchanged(self, keys: Iterable[BaselineKey]) -> list[BaselineKey]:
        """Match one user's keys by name and value, and return the rest.

        Two users may take the same key, because a listing cannot tell their two imports from one shared key.
        """
        available = self._counts.copy()
        rest = []
        for key in keys:
            if match := _take_first(available, self._with_value(key, key.identity)):
                self.unmatched[match] -= 1
            else:
                rest.append(key)
        return rest

    def take_value(self, key: BaselineKey) -> BaselineKey | None:
        """Take a key with the same value."""
        candidates = chain.from_iterable(map(self._one_of_each_form, key.fingerprints))
        return _take_first(self.unmatched, filter(key.has_value_of, candidates))

    def take_alike(self, key: BaselineKey, names: Sequence[Identity]) -> BaselineKey | None:
        """Take a key with one of these names that may be the same key, preferring one with its value."""
        same = (other for name in names for other in self._with_value(key, name))
        alike = (other for name in names for other in self._one_of_each_form(name) if not key.differs_from(other))
        return _take_first(self.unmatched, chain(same, alike))

    def take_name(self, name: Identity) -> BaselineKey | None:
        """Take any key with this name."""
        return _take_first(self.unmatched, self._one_of_each_form(name))

    def _with_value(self, key: BaselineKey, name: Identity) -> Iterator[BaselineKey]:
        for material in key.fingerprints:
            yield from filter(key.has_value_of, self._by_name_and_value[name, material])

    def _one_of_each_form(self, name_or_value: Identity | Material) -> Iterator[BaselineKey]:
        for queue in self._queues[name_or_value].values():
            while queue and self.unmatched[queue[0]] <= 0:
                queue.popleft()
            if queue:
                yield queue[0]

    @cached_property
    def _queues(self) -> Mapping[Identity | Material, Mapping[Hashable, deque[BaselineKey]]]:
        """The unmatched keys of each name and each value, by *form*: all that decides what they can be compared to."""
        queues: dict[Identity | Material, dict[Hashable, deque[BaselineKey]]] = defaultdict(lambda: defaultdict(deque))
        for key in self.unmatched.elements():
            form = key.identity.object_class, key.key_type, frozenset(map(_method, key.fingerprints))
            queues[key.identity][form].append(key)
            for material in key.fingerprints:
                queues[material][form].append(key)
        return queues


def _take_first(available: Counter[BaselineKey], candidates: Iterable[BaselineKey]) -> BaselineKey | None:
    """Return the first candidate that is still available, and count it as taken."""
    for candidate in candidates:
        if available[candidate] > 0:
            available[candidate] -= 1
            return candidate
    return None


def _names_seen_by(user: str, inventories: Iterable[Inventory]) -> set[Identity]:
    """An empty `user` means the replica's own. If the user did not read a replica, all its keys count."""
    listings = (inventory.by_user.get(user or inventory.users[0], inventory.keys) for inventory in inventories)
    return {key.identity for keys in listings for key in keys}


def _join_listings(listings: Iterable[Sequence[Key]]) -> list[BaselineKey]:
    """Return the token keys of several replicas, each as often as the replica with the most has it."""
    name_counts: Counter[tuple[Identity, str]] = Counter()
    value_counts: Counter[tuple[Identity, str, Material]] = Counter()
    for listing in listings:
        keys = [key for key in listing if not key.session]
        name_counts |= Counter((key.identity, key.key_type) for key in keys)
        value_counts |= Counter((key.identity, key.key_type, key.material) for key in keys if key.material)
    materials = defaultdict(list)
    for identity, key_type, material in value_counts.elements():
        materials[identity, key_type].append(material)
    joined = []
    for (identity, key_type), count in name_counts.items():
        joined += keys_of_name(identity, materials[identity, key_type], key_type, count)
    return joined


def _method(material: Material) -> tuple[MaterialKind, str]:
    """Only fingerprints of the same kind and vendor can be compared."""
    return material.kind, material.by


def _by_label(difference: BaselineDifference) -> tuple[bytes, str, bytes]:
    identity = difference.key.identity
    return identity.label, identity.object_class, identity.key_id
