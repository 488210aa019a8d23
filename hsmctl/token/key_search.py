"""Finds single keys, and what belongs to them, without listing a token.

A listing reads every key, which takes minutes on a large cluster and loads its HSMs. The rules about names and pairs
give the same answers for a few objects, if these include everything that shares a label, an id or a public value.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Protocol

from hsmctl.base.errors import DeviceError
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.rules.key import CLASS_NUMBERS, KEY_TYPES, Identity, Key, ObjectClass
from hsmctl.token.rules.key_data import Template
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.key_pairs import JoinedBy, KeyGroup, check_value, group_of
from hsmctl.token.rules.return_values import LOST

MOST_SEARCHES = 50
"""More searches take longer than a listing of 10,000 keys."""
_PAIR_CLASSES = (ObjectClass.PRIVATE, ObjectClass.PUBLIC)
_SEARCHABLE_TYPES = {name: number for number, name in KEY_TYPES.items() if name in ("RSA", "EC")}
"""CloudHSM has numbers of its own for the other types of pairs."""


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
    """Collects objects of one token in `keys`. No search is repeated, so use a new one after a change."""

    def __init__(self, source: KeySource) -> None:
        self._source = source
        self._objects = Counter[Key]()
        self._results: dict[frozenset[tuple[str, object]], Sequence[Key] | None] = {}
        self._has_all = False

    @classmethod
    def on(cls, token: Token) -> KeySearch:
        """Start a search on a logged-in token."""
        return cls(_TokenSource(token))

    @property
    def keys(self) -> tuple[Key, ...]:
        """Return all objects that were found so far; equal ones as often as the token has them."""
        return tuple(self._objects.elements())

    def list_all(self) -> None:
        """Add every object of the token."""
        if not self._has_all:
            self._objects = Counter(self._source.list_all())
            self._has_all = True

    def find_each(self, templates: Iterable[Template]) -> list[Key]:
        """Add the objects that match any of the templates, and return at least these."""
        new_templates = {_frozen(template): template for template in templates}
        if len(self._results.keys() | new_templates.keys()) > MOST_SEARCHES:
            self.list_all()
        matches = Counter[Key]()
        for template in new_templates.values():
            objects = self._find(template)
            if objects is None:
                self.list_all()
            matches |= Counter(objects or ())
        if self._has_all:
            return list(self.keys)
        return list(matches.elements())

    def find_identities(self, identities: Iterable[Identity]) -> list[Key]:
        """Add and return the objects that have exactly one of these classes, ids and labels."""
        wanted = dict.fromkeys(identities)
        candidates = self.find_each(map(_narrowest_template, wanted))
        return [key for key in candidates if key.identity in wanted]

    def find_named(self, names: Iterable[KeyName]) -> list[Key]:
        """Add and return the objects that the names match. Only a name without label and id needs a listing."""
        names = list(names)
        templates = [_name_templates(name.uri.label, name.uri.key_id) for name in names]
        if not all(templates):
            self.list_all()
        candidates = self.find_each(of_name[0] for of_name in templates if of_name)
        return [key for key in candidates if any(name.fits(key) for name in names)]

    def find_related(self, keys: Sequence[Key]) -> None:
        """Add the objects that share a label or an id with these keys, and the other halves of their pairs."""
        self._find_namesakes(keys)
        for key in keys:
            if key.identity.object_class in _PAIR_CLASSES and not self._has_all and not self._is_joined(key):
                self._find_other_half(key)

    def find_candidates(self, names: Sequence[KeyName]) -> None:
        """Add what a command chooses among: the named objects and those related to them; without names, all."""
        if names:
            self.find_related(self.find_named(names))
        else:
            self.list_all()

    def find_one_more(self, use: str) -> None:
        """Add a key with this use beyond those that were found, if the token has one."""
        known = sum(use in key.attributes for key in self.keys)
        if self._find({use: True}, known + 1) is None:
            self.list_all()

    def find_halves(self, key_type: str = "") -> None:
        """Add all private and public keys, or those of one type."""
        of_type = {}
        if key_type in _SEARCHABLE_TYPES:
            of_type["key_type"] = _SEARCHABLE_TYPES[key_type]
        self.find_each({"class": CLASS_NUMBERS[half], **of_type} for half in _PAIR_CLASSES)

    def _find(self, template: Template, most: int | None = None) -> Sequence[Key] | None:
        """Add and return the objects that match; None if no search for them is possible or needed."""
        if self._has_all:
            return None
        name = _frozen(template)
        if name not in self._results:
            self._results[name] = self._source.find(template, most)
            self._objects |= Counter(self._results[name] or ())
        return self._results[name]

    def _find_namesakes(self, keys: Iterable[Key]) -> None:
        """Follow labels and ids from half to half: another key with the same name may be the one that has the pair."""
        followed: set[Key] = set()
        waiting = list(keys)
        while waiting and not self._has_all:
            followed.update(waiting)
            identities = (key.identity for key in waiting)
            templates = (_name_templates(identity.label, identity.key_id) for identity in identities)
            namesakes = self.find_each(template for of_key in templates for template in of_key)
            waiting = [key for key in namesakes if key.identity.object_class in _PAIR_CLASSES and key not in followed]

    def _is_joined(self, key: Key) -> bool:
        """Return whether the key has its other half. Labels that are only alike may be those of further keys too."""
        private, public, joined_by = group_of(key, self.keys)
        if joined_by is JoinedBy.LABEL:
            return private.identity.label == public[0].identity.label
        return joined_by is not None

    def _find_other_half(self, key: Key) -> None:
        """Search by value, as pairs of cloudhsm-cli need; if that proves nothing, read all halves of the key's type."""
        for template in self._value_templates(key):
            same_value = self._find(template) or ()
            self._find_namesakes(same_value)
            # A search that misses the key itself does not work. Only public keys are sure to have a point.
            is_complete = key in same_value and "ec_point" not in template
            if is_complete or self._is_joined(key):
                return
        self.find_halves(key.key_type)
        private, public, _ = group_of(key, self.keys)
        self._find_namesakes((private, *public))

    def _value_templates(self, key: Key) -> Iterator[Template]:
        if value := check_value(key):
            yield {"check_value": value}
        values = self._source.public_values(key)
        for name in ("modulus", "ec_point"):
            if values.get(name):
                yield {name: values[name]}


def related_keys(token: Token, key: Key) -> tuple[Key, ...]:
    """Return a key with the objects that share its label or id, and with the other half of its pair."""
    search = KeySearch.on(token)
    search.find_related([key])
    return search.keys


def pair_of(token: Token, key: Key) -> KeyGroup:
    """Return the pair that a key belongs to, or the key alone."""
    return group_of(key, related_keys(token, key))


def _name_templates(label: bytes | None, key_id: bytes | None) -> list[Template]:
    """Return a search for the id, which is rarely shared, and one for the label; none for an empty one."""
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
