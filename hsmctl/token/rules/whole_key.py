"""Joins a key, its public half and its certificates, from a listing alone. No key is used."""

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

    @property
    def name(self) -> str:
        """The name for a message; for a key without a label, its shortest alias."""
        return min((alias.title for alias in self.aliases), key=len, default=self.key.title)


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
    certificates = (part for whole in private_keys(objects) if whole.key in chosen for part in whole.certificates)
    return [certificate for certificate in dict.fromkeys(certificates) if certificate not in chosen]


def retired_certificates(selected: Sequence[Key], objects: Sequence[Key]) -> list[Key]:
    """Return those of `certificates_left` that no unselected copy of the key has too."""
    chosen = set(selected)
    kept = {part for whole in private_keys(objects) if whole.key not in chosen for part in whole.certificates}
    return [certificate for certificate in certificates_left(selected, objects) if certificate not in kept]


def keys_left(selected: Iterable[Key], objects: Sequence[Key]) -> list[Key]:
    """Return the private keys of the selected certificates that are not selected themselves."""
    chosen = set(selected)
    keys = (whole.key for whole in private_keys(objects) if chosen.intersection(whole.certificates))
    return [key for key in keys if key not in chosen]


def private_keys(objects: Sequence[Key]) -> Iterator[WholeKey]:
    """Yield the whole keys whose private key the user sees."""
    return (whole for whole in whole_keys(objects) if whole.key.identity.object_class is ObjectClass.PRIVATE)


def is_for_other_keys(certificate: Key, named: Sequence[Key], objects: Sequence[Key]) -> bool:
    """Return whether the public keys show that a certificate belongs to no private key that has a `named` half."""
    wholes = [whole for whole in private_keys(objects) if any(half in named for half in (whole.key, *whole.public))]
    is_known = certified_fingerprint(certificate) and all(_fingerprints(whole.key, whole.public) for whole in wholes)
    return bool(wholes and is_known) and not any(certificate in whole.certificates for whole in wholes)


def _fingerprints(key: Key, public: Sequence[Key]) -> set[bytes]:
    return set(map(public_value, (key, *public))) - {b""}


def _links(part: Key, fingerprint: bytes) -> tuple[bytes, ...]:
    return part.identity.key_id, part.identity.label, fingerprint


def _certifies(certificate: Key, group: KeyGroup) -> bool:
    """Decide by the public key or, where the token does not show that, by the id, or without ids by the label."""
    object_class, key_id, label = group.key.identity
    if object_class not in (ObjectClass.PRIVATE, ObjectClass.PUBLIC):
        return False
    fingerprints = _fingerprints(group.key, group.public)
    certified = certified_fingerprint(certificate)
    if certified and fingerprints:
        return certified in fingerprints
    if certificate.identity.key_id and key_id:
        return certificate.identity.key_id == key_id
    return certificate.identity.label == label
