"""The rights of a key: which value of an attribute permits less, and where a key has more rights than it should."""

from __future__ import annotations

from collections.abc import Mapping

from hsmctl.token.rules.key import Key, KeySpec, ObjectClass
from hsmctl.token.rules.key_purpose import HALVES, POSSIBLE_USES, USES

_RESTRICTIONS = {
    "wrap_with_trusted": True,
    "always_authenticate": True,
    "copyable": False,
    "destroyable": False,
    "modifiable": False,
}
"""Restrictions that a key passes on to its copy or replacement."""
_NARROW = {"sensitive": True, "extractable": False, "private": True, **dict.fromkeys(USES, False), **_RESTRICTIONS}
"""The value that permits less, in the order in which to set them: `modifiable` ends all changes."""


def restrictions_of(key: Key) -> dict[str, bool]:
    """The restrictions that a key is reported to have, apart from its uses."""
    return {name: value for name, value in _RESTRICTIONS.items() if _has(key, name, value=value)}


def excess_rights(key: Key, wanted: Mapping[str, object]) -> dict[str, bool]:
    """The attributes to set so that a new key has no more rights than `wanted` gives it. It is never trusted."""
    if key.identity.object_class not in HALVES:
        return {}
    required = {"trusted": False, **{name: value for name, value in _NARROW.items() if wanted.get(name) is value}}
    # A use that a token does not report does not exist there; a protection that it does not report is missing.
    absent = key.unknown & {*USES, "trusted"}
    return {name: value for name, value in required.items() if name not in absent and not _has(key, name, value=value)}


def rights_of_spec(spec: KeySpec, object_class: ObjectClass) -> dict[str, bool]:
    """The attributes that one object of a generated key should have."""
    protections = {"private": True, "sensitive": True, "extractable": spec.extractable}
    rights = {} if object_class is ObjectClass.PUBLIC else protections
    if spec.attributes is None:
        return rights
    return {
        **rights,
        **dict.fromkeys(POSSIBLE_USES[object_class], False),
        **spec.attributes.get(HALVES[object_class], {}),
    }


def as_words(attributes: Mapping[str, bool]) -> str:
    """Attributes as they are typed: `sensitive=true, decrypt=false`."""
    return ", ".join(f"{name}={str(value).lower()}" for name, value in attributes.items())


def _has(key: Key, name: str, *, value: bool) -> bool:
    return name not in key.unknown and (name in key.attributes) is value
