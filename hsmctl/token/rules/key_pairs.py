"""Matches private keys with their public keys from a listing alone, without using any key.

PKCS#11 has no link between the two *halves* of a pair. Most tools give them one id, but cloudhsm-cli and AWS's JCE
provider give them two labels and no id. So the halves are matched by id, then by label, then by public value or check
value. Names match two keys only if their types and values do not contradict that.
"""

import re
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping
from enum import StrEnum
from typing import NamedTuple

from hsmctl.token.rules.key import KEY_TYPES, Key, MaterialKind, ObjectClass
from hsmctl.token.rules.key_purpose import HALVES
from hsmctl.token.rules.stored_certificate import certified_fingerprint

HALF_IN_LABEL = re.compile(rb"private|public|(?<![a-z])(priv|pub)(?![a-z])")
"""Matches the words by which a label in lower case names its half, as in `tls:private` or `tls-pub`."""
SEARCHABLE_TYPES = {name: number for number, name in KEY_TYPES.items() if name in ("RSA", "EC", "GENERIC")}
"""The key types that are searched by CKA_KEY_TYPE. For other types of pairs, CloudHSM has numbers of its own."""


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
    """The best evidence that the keys are a pair; None for an object alone."""


def group_pairs(keys: Iterable[Key]) -> list[KeyGroup]:
    """Group a token's objects in their order, each public key with its private key. This takes linear time.

    By public value a private key gets only the first public key, because the others are copies of the same key.
    """
    keys = tuple(keys)
    private, public = (
        {index: key for index, key in enumerate(keys) if key.identity.object_class is half}
        for half in (ObjectClass.PRIVATE, ObjectClass.PUBLIC)
    )
    pairs: dict[int, KeyGroup] = {}
    paired_indexes: set[int] = set()
    for joined_by, link in _LINKS:
        public_by_link = _by_link(public, link) if private else {}
        for shared, (index, *rivals) in _by_link(private, link).items() if public_by_link else ():
            key = keys[index]
            partners = (
                []
                if rivals
                else [
                    public_index
                    for public_index in public_by_link.get(shared, ())
                    if may_be_pair(key, keys[public_index])
                ]
            )
            if partners := partners[: 1 if joined_by is JoinedBy.PUBLIC_VALUE else None]:
                evidence = _evidence(key, keys[partners[0]]) or joined_by
                # Both halves are removed from the unpaired keys, so that later links do not see them.
                pairs[index] = KeyGroup(private.pop(index), tuple(map(public.pop, partners)), evidence)
                paired_indexes.update(partners)
    return [pairs.get(index) or KeyGroup(key) for index, key in enumerate(keys) if index not in paired_indexes]


def group_of(key: Key, keys: Iterable[Key]) -> KeyGroup:
    """Return the group of one of a token's objects."""
    return next((group for group in group_pairs(keys) if key == group.key or key in group.public), KeyGroup(key))


def other_halves(selected: Iterable[Key], keys: Iterable[Key]) -> list[Key]:
    """Return the other halves of the `selected` keys, unless they are selected too.

    A pair with several possible public keys is skipped.
    """
    selected_set = set(selected)
    pairs = ((key, *public) for key, public, _ in group_pairs(keys) if len(public) == 1)
    return [half for pair in pairs if selected_set.intersection(pair) for half in pair if half not in selected_set]


def with_unknown_half(selected: Iterable[Key], keys: Iterable[Key]) -> Iterator[Key]:
    """Yield the selected keys whose other half may be on the token, but cannot be identified.

    These are the members of a group with several public keys, and each unpaired half for which an unpaired half of the
    other class is not ruled out.
    """
    selected_set = set(selected)
    groups = group_pairs(keys)
    yield from (
        key for group in groups if len(group.public) > 1 for key in (group.key, *group.public) if key in selected_set
    )
    private, public = (
        [group.key for group in groups if not group.public and group.key.identity.object_class is half]
        for half in (ObjectClass.PRIVATE, ObjectClass.PUBLIC)
    )
    yield from (
        key for key in private if key in selected_set and any(may_be_pair(key, public_key) for public_key in public)
    )
    yield from (
        key for key in public if key in selected_set and any(may_be_pair(private_key, key) for private_key in private)
    )


def may_be_pair(private: Key, public: Key) -> bool:
    """Return whether nothing in the listing shows that the two belong to different pairs."""
    if (private.key_type, private.curve) != (public.key_type, public.curve):
        return False
    for value_of in (public_value, check_value):
        if (private_value := value_of(private)) and (value_of_public := value_of(public)):
            return private_value == value_of_public
    return True


def distinct_keys(objects: Iterable[Key]) -> list[KeyGroup]:
    """Return the pairs and single keys among these objects. A further copy of a pair's public key is left out.

    Different public keys that could each belong to one private key count as single keys.
    """
    groups: list[KeyGroup] = []
    for group in group_pairs(key for key in objects if key.identity.object_class in HALVES):
        if len({public.material for public in group.public}) > 1:
            groups += map(KeyGroup, (group.key, *group.public))
        else:
            groups.append(group)
    paired_values = {public_value(public) for group in groups for public in group.public} - {b""}
    return [
        group
        for group in groups
        if group.key.identity.object_class is not ObjectClass.PUBLIC or public_value(group.key) not in paired_values
    ]


def may_share_label(new: Key, holder: Key) -> bool:
    """Return whether `new` may get the label that `holder` has. This is the rule for every label that is given.

    Of two keys, only the halves of one pair may: their values must agree or, if the token shows none, their ids. A
    certificate is meant to have the label of its pair, and may unless it certifies another public key. A key
    that does not exist yet has no `key_type`, and belongs to nothing.
    """
    by_class = {key.identity.object_class: key for key in (new, holder)}
    if len(by_class) == 1:
        return False
    if by_class.keys() == {ObjectClass.PRIVATE, ObjectClass.PUBLIC}:
        private = by_class[ObjectClass.PRIVATE]
        public = by_class[ObjectClass.PUBLIC]
        is_linked = _evidence(private, public) is not None or private.identity.key_id == public.identity.key_id
        return is_linked and may_be_pair(private, public)
    if certificate := by_class.pop(ObjectClass.CERTIFICATE, None):
        (other,) = by_class.values()
        certified = certified_fingerprint(certificate)
        if certified and public_value(other) not in (b"", certified):
            return False
        return certificate is new or (bool(new.key_type) and ObjectClass.SECRET not in by_class)
    return not by_class.keys() <= HALVES.keys()


def _evidence(private: Key, public: Key) -> JoinedBy | None:
    """Return the kind of value that both halves show, which confirms the pair; None if there is none."""
    if public_value(private) and public_value(public):
        return JoinedBy.PUBLIC_VALUE
    return JoinedBy.CHECK_VALUE if check_value(private) and check_value(public) else None


def _by_link(keys: Mapping[int, Key], link: Callable[[Key], Hashable]) -> dict[Hashable, list[int]]:
    """Group the indexes of keys by what `link` returns for them. Keys with an empty result are left out."""
    groups: dict[Hashable, list[int]] = {}
    for index, key in keys.items():
        if shared := link(key):
            groups.setdefault(shared, []).append(index)
    return groups


def public_value(key: Key) -> bytes:
    """Return the digest of a key's public value; empty if the listing does not show it."""
    if key.material and key.material.kind is not MaterialKind.CHECK_VALUE:
        return key.material.digest
    return key.pair_hint if key.identity.object_class is ObjectClass.PRIVATE else b""


def check_value(key: Key) -> bytes:
    """Return the check value that a listing shows of a key; on CloudHSM, both halves of a pair have the same."""
    if key.material and key.material.kind is MaterialKind.CHECK_VALUE:
        return key.material.digest
    return key.pair_hint if key.identity.object_class is ObjectClass.PUBLIC else b""


def narrowing_attributes(key: Key) -> dict[str, bytes | int]:
    """Return what a search for a key without label and id can ask for beside its class; nothing for other keys."""
    if key.identity.label or key.identity.key_id:
        return {}
    if value := check_value(key) or key.search_value:
        return {"check_value": value}
    if key.key_type in SEARCHABLE_TYPES:
        return {"key_type": SEARCHABLE_TYPES[key.key_type]}
    return {}


def _label_stem(key: Key) -> Hashable:
    """Return the words of the label without `private` or `public`; nothing for a key that has an id."""
    stem = b"" if key.identity.key_id else HALF_IN_LABEL.sub(b"", key.identity.label.lower())
    return tuple(re.findall(rb"[^-_:. ]+", stem))


_LINKS: tuple[tuple[JoinedBy, Callable[[Key], Hashable]], ...] = (
    (JoinedBy.ID, lambda key: key.identity.key_id and key.identity[1:]),
    (JoinedBy.ID, lambda key: key.identity.key_id),
    (JoinedBy.LABEL, lambda key: key.identity.label),
    (JoinedBy.LABEL, _label_stem),
    (JoinedBy.PUBLIC_VALUE, public_value),
    (JoinedBy.CHECK_VALUE, check_value),
)
"""The functions that return what two halves may share, in the order in which they are tried. Names come first, because
a token can hold several copies of one key. The first function returns id and label together (`identity[1:]`). An empty
result links nothing."""
