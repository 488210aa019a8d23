"""Compares the rights that a key has with those that it should have.

*Rights* are the boolean attributes that permit something: uses such as sign, and values such as extractable=true or
sensitive=false. Some tokens ignore parts of a template, so hsmctl removes the `excess_rights` from every new
key. Copies and rotations use `restrictions_of` to pass an original's restrictions on, and `lost_restrictions` where
that is impossible.
"""

from collections.abc import Iterable, Mapping

from hsmctl.change.rules.precondition import Precondition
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
_RESTRICTIVE_VALUES = {
    "sensitive": True,
    "extractable": False,
    "private": True,
    **dict.fromkeys(USES, False),
    **_RESTRICTIONS,
}
"""For each attribute the value that permits less, in the order of setting: `modifiable` ends all changes."""


def restrictions_of(key: Key) -> dict[str, bool]:
    """Return the restrictions that a key is reported to have, apart from its uses."""
    return {name: value for name, value in _RESTRICTIONS.items() if _has_value(key, name, value=value)}


def lost_restrictions(key: Key, names: Iterable[str], why: str, fix: str) -> Precondition:
    """Return the refusal of a copy or rotation whose new key would lack these restrictions or constraints."""
    original = f"{key.identity.object_class} {key.title}"
    return Precondition.breaking(
        what=f"the new key is as restricted as {original}",
        problem=f"the new key would lack the {', '.join(names)} of {original}",
        why=why,
        fix=fix,
        harmed=[key.identity.key_id.hex() + key.identity.label.hex()],
    )


def excess_rights(key: Key, wanted: Mapping[str, object]) -> dict[str, bool]:
    """Return the attribute values to set so that a new key has no more rights than the template `wanted`.

    A new key must never be trusted.
    """
    if key.identity.object_class not in HALVES:
        return {}
    required = {
        "trusted": False,
        **{name: value for name, value in _RESTRICTIVE_VALUES.items() if wanted.get(name) is value},
    }
    # A use that a token does not report does not exist there; a protection that it does not report is missing.
    absent = key.unknown & {*USES, "trusted"}
    return {
        name: value for name, value in required.items() if name not in absent and not _has_value(key, name, value=value)
    }


def rights_of_spec(spec: KeySpec, object_class: ObjectClass) -> dict[str, bool]:
    """Return the attributes that the object of this class should have when `spec` is generated.

    If `spec.attributes` is None, the token chooses the uses, so only the protections are returned.
    """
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
    """Format attributes as the operator types them: `sensitive=true, decrypt=false`."""
    return ", ".join(f"{name}={str(value).lower()}" for name, value in attributes.items())


def _has_value(key: Key, name: str, *, value: bool) -> bool:
    return name not in key.unknown and (name in key.attributes) is value
