"""Finds keys by name, and the objects related to them, without listing the whole token.

A full listing takes minutes on a large cluster and loads its HSMs. `KeySearch` instead collects everything that shares
a label, an id or a public value with the wanted keys. On those few objects, the rules for names (`rules/key_name.py`)
and for pairs (`rules/key_pairs.py`) give the same answers as on all. It falls back to a listing if the token cannot
search, or if too many searches are needed.

A *template* maps attribute names to the values to search for, as in `{"label": b"db-kek"}`.
"""

import logging
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Protocol

from hsmctl.base.errors import DeviceError
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.rules.key import CLASS_NUMBERS, Identity, Key, ObjectClass
from hsmctl.token.rules.key_data import Template
from hsmctl.token.rules.key_name import KeyName, aliased_keys, choose, needs_other_half
from hsmctl.token.rules.key_pairs import (
    SEARCHABLE_TYPES,
    JoinedBy,
    KeyGroup,
    check_value,
    group_of,
    group_pairs,
    narrowing_attributes,
    public_value,
)
from hsmctl.token.rules.library_setup import storage_off
from hsmctl.token.rules.return_values import LOST
from hsmctl.token.rules.stored_certificate import certified_values
from hsmctl.token.rules.whole_key import WholeKey, whole_key_of

_logger = logging.getLogger(__name__)
MOST_SEARCHES = 50
"""The limit above which a full listing is used, because more searches take longer than listing 10,000 keys."""
_PAIR_CLASSES = (ObjectClass.PRIVATE, ObjectClass.PUBLIC)


class KeySource(Protocol):
    """A token, or cloudhsm-cli where a cluster has no PKCS#11 library."""

    def find(self, template: Template, most: int | None = None) -> Sequence[Key] | None:
        """Return the objects with these attributes, if possible only `most` of them; None if it cannot search so."""
        ...

    def public_values(self, key: Key) -> Mapping[str, bytes]:
        """Return the values of a key by which `find` can search."""
        ...

    def list_all(self) -> Sequence[Key]:
        """Return every object."""
        ...


class _TokenSource:
    """Searches with C_FindObjects."""

    def __init__(self, token: Token) -> None:
        self._token = token

    def find(self, template: Template, most: int | None = None) -> Sequence[Key] | None:
        """Search the token; None if it refuses a template with more than class, id and label.

        The refusal of a simpler search, and a lost session (`LOST`), are raised, because a listing would not help.
        """
        try:
            return self._token.objects.find(template, most)
        except DeviceError as error:
            if error.ckr in LOST or template.keys() <= {"class", "id", "label"}:
                raise
            return None  # UNCONFIRMED: by which further attributes CloudHSM's library searches

    def public_values(self, key: Key) -> Mapping[str, bytes]:
        return self._token.objects.values(key)

    def list_all(self) -> Sequence[Key]:
        return self._token.inventory().keys


class KeySearch:
    """Collects objects of one token in `keys`. No search is repeated, so use a new one after a change.

    `_results` caches each search by its template. `_objects` is a Counter because a token can hold equal objects;
    results are merged with `|`, which takes the larger count, so an object that two searches find is counted once.
    After a full listing `_has_all` is true, and nothing is searched any more.
    """

    def __init__(self, source: KeySource, storage_off: tuple[str, str] | None = None) -> None:
        """Start a search; `storage_off` is the cause and its fix if the source may hide certificates."""
        self._source = source
        self._storage_off = storage_off
        self._has_tried_certificates = False
        self._objects = Counter[tuple[Key, str]]()
        self._results: dict[frozenset[tuple[str, object]], Sequence[Key] | None] = {}
        self._has_all = False

    @classmethod
    def for_token(cls, token: Token) -> KeySearch:
        """Start a search on a logged-in token."""
        return cls(_TokenSource(token), None if token.stores_certificates else storage_off(token.host))

    @property
    def keys(self) -> tuple[Key, ...]:
        """All objects found so far. Equal ones appear as often as the token has them."""
        return tuple(key for key, _ in self._objects.elements())

    def find_part(self, name: KeyName, classes: Sequence[ObjectClass], where: str = "") -> Key:
        """Return the object that `choose` picks for a name, with no more searches than that needs."""
        matches = self.find_named([name])
        if name.may_be_alias:
            known_ids = {
                b"",
                *(key.identity.key_id for key in matches if key.identity.object_class is ObjectClass.PRIVATE),
            }
            self.find_each(
                {"id": key.identity.key_id}
                for key in matches
                if key.is_certificate and key.identity.key_id not in known_ids
            )
            matches += aliased_keys(name, self.keys)
        if needs_other_half(name, matches, classes):
            self.find_related(matches)
        elif classes and classes[0] is ObjectClass.CERTIFICATE and any(key.is_certificate for key in matches):
            # Whether the certificate is this key's shows only from a private key together with its public key.
            self.find_related(
                [
                    key
                    for key, public, _ in group_pairs(matches)
                    if key.identity.object_class is ObjectClass.PUBLIC
                    or (key.identity.object_class is ObjectClass.PRIVATE and not (public or public_value(key)))
                ]
            )
        return choose(name, self.keys, classes, where)

    def find_whole(self, part: Key) -> WholeKey:
        """Return the key that an object belongs to, with all its certificates."""
        self.find_related([part])
        self.try_certificates()
        return whole_key_of(part, self.keys)

    def find_certificates(self) -> list[Key]:
        """Add and return all certificates, with one request. Raises DeviceError if the token refuses it.

        No search finds a certificate by its public key, because programs leave CKA_PUBLIC_KEY_INFO empty.
        """
        try:
            found = self.find_each([{"class": CLASS_NUMBERS[ObjectClass.CERTIFICATE]}])
        except DeviceError as error:
            if error.ckr in LOST:
                raise
            _, fix = self._storage_off or ("", "try again; CloudHSM allows ten such reads a second for each HSM")
            why = f"the search for them failed with {error.ckr}"
            raise DeviceError("cannot read the stored certificates", why, fix, ckr=error.ckr) from error
        return [key for key in found if key.is_certificate]

    @property
    def why_no_certificates(self) -> tuple[str, str] | None:
        """After `find_certificates`, the cause and its fix if the library may have hidden them all; otherwise None."""
        return None if any(key.is_certificate for key in self.keys) else self._storage_off

    @property
    def note_on_certificates(self) -> str:
        """`why_no_certificates` as a sentence; empty if the certificates were read."""
        if self.why_no_certificates is None:
            return ""
        why, fix = self.why_no_certificates
        return f"stored certificates were not read, because {why}; {fix}"

    def find_loose_certificates(self) -> None:
        """Add all certificates if a private key or a certificate was found; other objects need none."""
        if any(key.is_certificate or key.identity.object_class is ObjectClass.PRIVATE for key in self.keys):
            self.try_certificates()

    def has_key_for(self, certificate: Key) -> bool:
        """Return whether a search by value or by id finds the key of a certificate."""
        values = certified_values(certificate.der).items()
        templates: list[Template] = [{name: value} for name, value in values if name != "public_exponent"]
        if key_id := certificate.identity.key_id:
            templates.append({"class": CLASS_NUMBERS[ObjectClass.PRIVATE], "id": key_id})
        return any(map(self._find, templates))

    def try_certificates(self) -> None:
        """Add all certificates. Work with keys goes on without them, and says once that they were not read."""
        if self._has_tried_certificates:
            return
        self._has_tried_certificates = True
        try:
            self.find_certificates()
        except DeviceError as error:
            if error.ckr in LOST:
                raise
            note = f"the key's certificates were not checked, because {error.why}; {error.hint}"
        else:
            note = self.note_on_certificates
        if note:
            _logger.warning(note, extra={"is_note": True})

    def list_all(self) -> None:
        """Add every object of the token."""
        if not self._has_all:
            self._objects = _count(self._source.list_all())
            self._has_all = True

    def find_each(self, templates: Iterable[Template]) -> list[Key]:
        """Add the objects that match any of the templates, and return them.

        If one search is impossible, or the searches so far would exceed `MOST_SEARCHES`, the token is listed instead.
        After a listing the result is every object of the token, so the caller must filter it.
        """
        new_templates = {_frozen(template): template for template in templates}
        if len(self._results.keys() | new_templates.keys()) > MOST_SEARCHES:
            self.list_all()
        matches = Counter[tuple[Key, str]]()
        for template in new_templates.values():
            objects = self._find(template)
            if objects is None:
                self.list_all()
            matches |= _count(objects or ())
        if self._has_all:
            return list(self.keys)
        return [key for key, _ in matches.elements()]

    def find_identities(self, identities: Iterable[Identity]) -> list[Key]:
        """Add and return the objects that have exactly one of these classes, ids and labels."""
        wanted = dict.fromkeys(identities)
        candidates = self.find_each(map(_narrowest_template, wanted))
        return [key for key in candidates if key.identity in wanted]

    def find_named(self, names: Iterable[KeyName]) -> list[Key]:
        """Add and return the objects that the names match. Only a name without label and id needs a listing.

        Args:
            names: Parsed names as an operator types them. `uri` has the label and id that one asks for, if any.
        """
        names = list(names)
        templates = []
        for name in names:
            if name_templates := _name_templates(name.uri.label, name.uri.key_id):
                templates.append(name_templates[0])
            elif name.referenced:
                self.find_like(name.referenced)
            else:
                self.list_all()
        self.find_each(templates)
        return [key for key in self.keys if any(name.fits(key) for name in names)]

    def find_labels(self, labels: Iterable[bytes]) -> list[Key]:
        """Add and return the objects that have one of these labels. An empty label finds nothing."""
        wanted = dict.fromkeys(filter(None, labels))
        return [key for key in self.find_each({"label": label} for label in wanted) if key.identity.label in wanted]

    def find_like(self, key: Key) -> list[Key]:
        """Add and return objects with the class and id of a key whose label is of no help, the key among them."""
        identity = key.identity._replace(label=b"")
        template = _narrowest_template(identity)

        def alike(candidates: Iterable[Key]) -> list[Key]:
            return [other for other in candidates if other.identity._replace(label=b"") == identity]

        narrowed_by = narrowing_attributes(replace(key, identity=identity))
        if narrowed_by and (matches := alike(self._find({**template, **narrowed_by}) or ())):
            return matches
        return alike(self.find_each([template]))

    def find_again(self, keys: Sequence[Key]) -> list[Key]:
        """Add and return the objects with the class, id, label and fingerprint of one of these keys."""
        unnamed = [key for key in keys if len(keys) <= MOST_SEARCHES and narrowing_attributes(key)]
        self.find_identities(key.identity for key in keys if key not in unnamed)
        for key in unnamed:
            self.find_like(key)
        wanted = {(key.identity, key.material) for key in keys}
        return [key for key in self.keys if (key.identity, key.material) in wanted]

    def find_related(self, keys: Sequence[Key]) -> None:
        """Add the objects that share a label or an id with these keys, and the other halves of their pairs."""
        self._find_namesakes(keys)
        for part in keys:
            if self._has_all:
                return
            key = self._find_certified_key(part) if part.is_certificate else part
            if key.identity.object_class in _PAIR_CLASSES and not self._has_other_half(key):
                self._find_other_half(key)

    def find_candidates(self, names: Sequence[KeyName]) -> None:
        """Add what a command chooses among: the named objects and those related to them; without names, all."""
        if names:
            self.find_related(self.find_named(names))
        else:
            self.list_all()

    def find_one_more(self, use: str) -> None:
        """Add one more key with the attribute `use`, such as `sign`, if the token has another."""
        count = sum(use in key.attributes for key in self.keys)
        if self._find({use: True}, count + 1) is None:
            self.list_all()

    def find_halves(self, key_type: str = "") -> None:
        """Add all private and public keys, or those of one type."""
        type_filter = {}
        if key_type in SEARCHABLE_TYPES:
            type_filter["key_type"] = SEARCHABLE_TYPES[key_type]
        self.find_each({"class": CLASS_NUMBERS[half], **type_filter} for half in _PAIR_CLASSES)

    def _find(self, template: Template, most: int | None = None) -> Sequence[Key] | None:
        """Add and return the objects that match; None if no search for them is possible or needed."""
        if self._has_all:
            return None
        name = _frozen(template)
        if name not in self._results:
            self._results[name] = self._source.find(template, most)
            self._objects |= _count(self._results[name] or ())
        return self._results[name]

    def _find_namesakes(self, keys: Iterable[Key]) -> None:
        """Add the objects that share a label or an id with these keys, and repeat for each new half.

        Another key of the same name may be the one that really belongs to the pair.
        """
        followed: set[Key] = set()
        waiting = list(keys)
        while waiting and not self._has_all:
            followed.update(waiting)
            identities = (key.identity for key in waiting)
            templates = (_name_templates(identity.label, identity.key_id) for identity in identities)
            namesakes = self.find_each(template for key_templates in templates for template in key_templates)
            waiting = [key for key in namesakes if key.identity.object_class in _PAIR_CLASSES and key not in followed]

    def _find_certified_key(self, certificate: Key) -> Key:
        """Return the key of a certificate, searching by value if no name leads to it; without one, the certificate."""
        if whole_key_of(certificate, self.keys).key.is_certificate:
            for name, value in certified_values(certificate.der).items():
                if name != "public_exponent":
                    self._find_namesakes(self._find({name: value}) or ())
        return whole_key_of(certificate, self.keys).key

    def _has_other_half(self, key: Key) -> bool:
        """Return whether the key's other half has been found for certain.

        `group_of` pairs the key among the objects found so far, and `joined_by` is what links the halves: a value, the
        id or the label; None if there is no partner. Labels that are only similar, such as `tls:Private` and
        `tls:Public`, do not count: further keys may have them too.
        """
        private, public, joined_by = group_of(key, self.keys)
        if joined_by is JoinedBy.LABEL:
            return private.identity.label == public[0].identity.label
        return joined_by is not None

    def _find_other_half(self, key: Key) -> None:
        """Search for the other half by public value, or else read all halves of the key's type.

        Pairs that cloudhsm-cli creates share neither label nor id, so only their values link them.

        A search by check value or modulus is conclusive if it returns the key itself: the token can then search by that
        value, and the other half would be in the result if it existed. A search by EC point proves no such thing,
        because a private key may lack that attribute.
        """
        for template in self._value_templates(key):
            same_value = self._find(template) or ()
            self._find_namesakes(same_value)
            # Trust a search only if it finds the key itself. A private key may lack the EC point.
            is_complete = key in same_value and "ec_point" not in template
            if is_complete or self._has_other_half(key):
                return
        self.find_halves(key.key_type)
        private, public, _ = group_of(key, self.keys)
        self._find_namesakes((private, *public))

    def _value_templates(self, key: Key) -> Iterator[Template]:
        if value := check_value(key) or key.search_value:
            yield {"check_value": value}
        values = self._source.public_values(key)
        for name in ("modulus", "ec_point"):
            if values.get(name):
                yield {name: values[name]}


def related_keys(token: Token, key: Key) -> tuple[Key, ...]:
    """Return a key with the objects that share its label or id, and with the other half of its pair."""
    search = KeySearch.for_token(token)
    search.find_related([key])
    return search.keys


def pair_of(token: Token, key: Key) -> KeyGroup:
    """Return the pair that a key belongs to, or the key alone."""
    return group_of(key, related_keys(token, key))


def _count(keys: Iterable[Key]) -> Counter[tuple[Key, str]]:
    """Count equal objects, but keep those apart whose key-references differ."""
    return Counter((key, key.reference) for key in keys)


def _name_templates(label: bytes | None, key_id: bytes | None) -> list[Template]:
    """Return a template for the id, which is rarely shared, then one for the label; none if it is empty."""
    names = {"id": key_id, "label": label}
    return [{name: value} for name, value in names.items() if value]


def _narrowest_template(identity: Identity) -> Template:
    templates = _name_templates(identity.label, identity.key_id)
    if templates:
        return templates[0]
    if identity.object_class in CLASS_NUMBERS:
        return {"class": CLASS_NUMBERS[identity.object_class]}
    return {}


def _frozen(template: Template) -> frozenset[tuple[str, object]]:
    return frozenset(template.items())


def find_same_object(token: Token, key: Key) -> Key | None:
    """Return the token's object with the class, id, label and fingerprint of this key, or None."""
    identity = key.identity
    if not (identity.label or identity.key_id):
        return next(iter(KeySearch.for_token(token).find_again([key])), None)
    for candidate in token.objects.find({"label": identity.label, "id": identity.key_id}):
        if candidate.identity == identity and candidate.material == key.material:
            return candidate
    return None
