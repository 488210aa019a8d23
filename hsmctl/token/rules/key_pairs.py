"""Joins private keys with their public keys, from a listing alone: no key is used.

PKCS#11 has no link between the halves of a pair. Most tools give them one id, but cloudhsm-cli and AWS's JCE provider
give them two labels and no id. Names join two keys only if their types and values do not contradict that.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping
from enum import StrEnum
from typing import NamedTuple

from hsmctl.token.rules.key import Key, MaterialKind, ObjectClass

HALF_IN_LABEL = re.compile(rb"private|public|(?<![a-z])(priv|pub)(?![a-z])")


class JoinedBy(StrEnum):
    """What shows that a public key belongs to a private key, the most reliable first."""

    PUBLIC_VALUE = "public value"
    CHECK_VALUE = "check value"
    ID = "id"
    LABEL = "label"
    """The same label, or labels such as `tls:Private` and `tls:Public`."""


class KeyGroup(NamedTuple):
    """A private key with its public key, or any other object alone."""

    key: Key
    public: tuple[Key, ...] = ()
    """The public key; several if they have the same name and nothing tells them apart."""
    joined_by: JoinedBy | None = None


def group_pairs(keys: Iterable[Key]) -> list[KeyGroup]:
    """Group a token's objects in their order, each public key with its private key. This takes linear time."""
    keys = tuple(keys)
    private, public = (
        {index: key for index, key in enumerate(keys) if key.identity.object_class is half}
        for half in (ObjectClass.PRIVATE, ObjectClass.PUBLIC)
    )
    pairs: dict[int, KeyGroup] = {}
    moved: set[int] = set()
    for joined_by, link in _LINKS:
        halves = _by_link(public, link) if private else {}
        for shared, (index, *rivals) in _by_link(private, link).items() if halves else ():
            key = keys[index]
            own = [] if rivals else [each for each in halves.get(shared, ()) if may_be_pair(key, keys[each])]
            if own := own[: 1 if joined_by is JoinedBy.PUBLIC_VALUE else None]:
                proof = _evidence(key, keys[own[0]]) or joined_by
                pairs[index] = KeyGroup(private.pop(index), tuple(map(public.pop, own)), proof)
                moved.update(own)
    return [pairs.get(index) or KeyGroup(key) for index, key in enumerate(keys) if index not in moved]


def group_of(key: Key, keys: Iterable[Key]) -> KeyGroup:
    """Return the group of one of a token's objects."""
    return next((each for each in group_pairs(keys) if key == each.key or key in each.public), KeyGroup(key))


def other_halves(chosen: Iterable[Key], keys: Iterable[Key]) -> list[Key]:
    """Return the halves that are missing from the chosen objects; none for a pair whose public key is in doubt."""
    named = set(chosen)
    pairs = ((key, *public) for key, public, _ in group_pairs(keys) if len(public) == 1)
    return [half for pair in pairs if named.intersection(pair) for half in pair if half not in named]


def with_unknown_half(chosen: Iterable[Key], keys: Iterable[Key]) -> Iterator[Key]:
    """Yield the chosen objects whose other half may be on the token, but cannot be told from the listing."""
    named = set(chosen)
    groups = group_pairs(keys)
    yield from (key for each in groups if len(each.public) > 1 for key in (each.key, *each.public) if key in named)
    private, public = (
        [each.key for each in groups if not each.public and each.key.identity.object_class is half]
        for half in (ObjectClass.PRIVATE, ObjectClass.PUBLIC)
    )
    yield from (key for key in private if key in named and any(may_be_pair(key, each) for each in public))
    yield from (key for key in public if key in named and any(may_be_pair(each, key) for each in private))


def may_be_pair(private: Key, public: Key) -> bool:
    """Return whether nothing in the listing shows that the two belong to different pairs."""
    if (private.key_type, private.curve) != (public.key_type, public.curve):
        return False
    for value in (_public_value, check_value):
        if (one := value(private)) and (other := value(public)):
            return one == other
    return True


def _evidence(private: Key, public: Key) -> JoinedBy | None:
    """Return the value that both halves show."""
    if _public_value(private) and _public_value(public):
        return JoinedBy.PUBLIC_VALUE
    return JoinedBy.CHECK_VALUE if check_value(private) and check_value(public) else None


def _by_link(keys: Mapping[int, Key], link: Callable[[Key], Hashable]) -> dict[Hashable, list[int]]:
    found: dict[Hashable, list[int]] = {}
    for index, key in keys.items():
        if shared := link(key):
            found.setdefault(shared, []).append(index)
    return found


def _public_value(key: Key) -> bytes:
    if key.material and key.material.kind is not MaterialKind.CHECK_VALUE:
        return key.material.digest
    return key.pair_hint if key.identity.object_class is ObjectClass.PRIVATE else b""


def check_value(key: Key) -> bytes:
    """Return the check value that a listing shows of a key; on CloudHSM, both halves of a pair have the same."""
    if key.material and key.material.kind is MaterialKind.CHECK_VALUE:
        return key.material.digest
    return key.pair_hint if key.identity.object_class is ObjectClass.PUBLIC else b""


def _label_stem(key: Key) -> Hashable:
    """Return the label without the word for its half; keys with an id are not joined by that."""
    stem = b"" if key.identity.key_id else HALF_IN_LABEL.sub(b"", key.identity.label.lower())
    return tuple(re.findall(rb"[^-_:. ]+", stem))


_LINKS: tuple[tuple[JoinedBy, Callable[[Key], Hashable]], ...] = (
    (JoinedBy.ID, lambda key: key.identity.key_id and key.identity[1:]),
    (JoinedBy.ID, lambda key: key.identity.key_id),
    (JoinedBy.LABEL, lambda key: key.identity.label),
    (JoinedBy.LABEL, _label_stem),
    (JoinedBy.PUBLIC_VALUE, _public_value),
    (JoinedBy.CHECK_VALUE, check_value),
)
"""What the halves may have in common. Names come first, because a token can hold several copies of one key."""
