"""Joins a key, its public half and its certificates, from a listing alone. No key is used."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from hsmctl.token.rules.key import Key, ObjectClass
from hsmctl.token.rules.key_pairs import JoinedBy, KeyGroup, group_pairs, public_value
from hsmctl.token.rules.stored_certificate import certified_fingerprint


class WholeKey(NamedTuple):
    """A private or secret key with its other parts. If the user sees no such key, `key` is the best part there is."""

    key: Key
    public: tuple[Key, ...] = ()
    joined_by: JoinedBy | None = None
    certificates: tuple[Key, ...] = ()

    @property
    def parts(self) -> tuple[Key, ...]:
        """All its objects, the key first."""
        return self.key, *self.public, *self.certificates

    @property
    def aliases(self) -> tuple[Key, ...]:
        """The certificates whose labels name the key: Java's keytool gives a private key only their id."""
        object_class, key_id, label = self.key.identity
        if object_class is not ObjectClass.PRIVATE or label or not key_id:
            return ()
        return tuple(certificate for certificate in self.certificates if certificate.identity.key_id == key_id)


def whole_keys(objects: Sequence[Key]) -> Iterator[WholeKey]:
    """Yield every key among a token's objects, in linear time. Copies of one key share their certificates."""
    by_link: dict[bytes, list[Key]] = {}
    for certificate in objects:
        if certificate.is_certificate:
            for link in filter(None, _links(certificate, certified_fingerprint(certificate))):
                by_link.setdefault(link, []).append(certificate)
    for group in group_pairs(key for key in objects if not key.is_certificate):
        links = (link for half in (group.key, *group.public) for link in _links(half, public_value(half)))
        candidates = dict.fromkeys(certificate for link in links for certificate in by_link.get(link, ()))
        yield WholeKey(*group, tuple(certificate for certificate in candidates if _certifies(certificate, group)))


def whole_key_of(part: Key, objects: Sequence[Key]) -> WholeKey:
    """Return the key that an object is a part of; a private key comes before a lone public one."""
    candidates = [whole for whole in whole_keys(objects) if part in whole.parts]
    return min(
        candidates, key=lambda whole: whole.key.identity.object_class is ObjectClass.PUBLIC, default=WholeKey(part)
    )


def certificates_left(selected: Iterable[Key], objects: Sequence[Key]) -> list[Key]:
    """Return the certificates of the selected private keys that are not selected themselves."""
    chosen = set(selected)
    certificates = (part for whole in _private_keys(objects) if whole.key in chosen for part in whole.certificates)
    return [certificate for certificate in dict.fromkeys(certificates) if certificate not in chosen]


def keys_left(selected: Iterable[Key], objects: Sequence[Key]) -> list[Key]:
    """Return the private keys of the selected certificates that are not selected themselves."""
    chosen = set(selected)
    keys = (whole.key for whole in _private_keys(objects) if chosen.intersection(whole.certificates))
    return [key for key in keys if key not in chosen]


def _private_keys(objects: Sequence[Key]) -> Iterator[WholeKey]:
    return (whole for whole in whole_keys(objects) if whole.key.identity.object_class is ObjectClass.PRIVATE)


def _links(part: Key, fingerprint: bytes) -> tuple[bytes, ...]:
    return part.identity.key_id, part.identity.label, fingerprint


def _certifies(certificate: Key, group: KeyGroup) -> bool:
    """Decide by the public key or, where the token does not show that, by the id, or without ids by the label."""
    object_class, key_id, label = group.key.identity
    if object_class not in (ObjectClass.PRIVATE, ObjectClass.PUBLIC):
        return False
    fingerprints = set(map(public_value, (group.key, *group.public))) - {b""}
    certified = certified_fingerprint(certificate)
    if certified and fingerprints:
        return certified in fingerprints
    if certificate.identity.key_id and key_id:
        return certificate.identity.key_id == key_id
    return certificate.identity.label == label
