"""Whether the listings of single HSMs can be believed, and their keys in the form that a comparison takes.

AWS does not document what cloudhsm-cli does if it reaches only one HSM. So each listing must agree with that of the
whole cluster, which says for every key whether all HSMs have it. Coverage in the listing of one HSM is ignored.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from hsmctl.base.text_format import brief
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import FULL, INCONSISTENT
from hsmctl.token.rules.key import Identity, Key, Material, MaterialKind, ObjectClass, text

_TYPES = {"generic-secret": "GENERIC"}
_CURVES = {"secp224r1": "P-224", "secp256r1": "P-256", "prime256v1": "P-256", "secp384r1": "P-384"}
_CURVES |= {"secp521r1": "P-521", "ed25519": "Ed25519"}


class Listing(NamedTuple):
    """What cloudhsm-cli listed for one HSM or for the whole cluster."""

    serials: tuple[str, ...]
    keys: Mapping[str, ReportedKey]
    """By key-reference. For one HSM, only keys whose attributes differ have more than their label."""


def contradiction(whole: Listing, hsms: Sequence[Listing]) -> str:
    """Why the listings of the HSMs cannot be believed; empty if they can."""
    if sorted(serial for hsm in hsms for serial in hsm.serials) != sorted(whole.serials):
        return "the serial numbers of the individual HSMs do not match the cluster's"
    for hsm in hsms:
        for reference in hsm.keys.keys() - whole.keys.keys():
            return f"{_named(hsm.keys[reference])} is not in the listing of the cluster"
    for reference, key in whole.keys.items():
        copies = [hsm.keys[reference] for hsm in hsms if reference in hsm.keys]
        if not copies or key.coverage != (FULL if len(copies) == len(hsms) else INCONSISTENT):
            return f"{_named(key)} has the coverage {key.coverage}, but {len(copies)} of {len(hsms)} HSMs list it"
        if key.differing and len({as_key(each) for each in copies}) == 1:
            return f"{_named(key)} differs in {', '.join(key.differing)}, but the individual HSMs do not show where"
        if not key.differing and any(each.label != key.label for each in copies):
            return f"{_named(key)} has a different label on an individual HSM"
    return ""


def keys_of(whole: Listing, hsms: Sequence[Listing]) -> list[tuple[Key, ...]]:
    """The keys of each HSM. Attributes that the cluster reports as equal everywhere come from its listing."""
    equal = {reference: as_key(key) for reference, key in whole.keys.items() if not key.differing}
    return [tuple(equal.get(reference) or as_key(key) for reference, key in hsm.keys.items()) for hsm in hsms]


def as_key(key: ReportedKey) -> Key:
    """A key of `key list --verbose`. Its fingerprint is its check value, so it never counts as proved."""
    attributes, curve = key.attributes, str(key.attributes.get("curve", ""))
    secret, check = key.object_class == ObjectClass.SECRET, _bytes(key.check_value)
    size = attributes.get("key-length-bytes" if secret else "modulus-size-bits")
    object_class = ObjectClass(key.object_class) if key.object_class in tuple(ObjectClass) else ObjectClass.OTHER
    return Key(
        identity=Identity(object_class, _bytes(str(attributes.get("id", ""))), key.label.encode(errors="replace")),
        key_type=_TYPES.get(key.key_type, key.key_type.upper()),
        bits=size * (8 if secret else 1) if isinstance(size, int) else None,
        curve=_CURVES.get(curve, curve) or None,
        attributes=frozenset(name.replace("-", "_") for name, value in attributes.items() if value is True),
        material=Material(MaterialKind.CHECK_VALUE, check, "cloudhsm-cli") if check else None,
    )


def _bytes(value: str) -> bytes:
    """A value that is printed as `0x…`, or else as text."""
    with suppress(ValueError):
        if value.startswith("0x"):
            return bytes.fromhex(value[2:])
    return value.encode(errors="replace")


def _named(key: ReportedKey) -> str:
    return f"key {brief(text(key.label.encode(errors='replace'))) or key.reference}"
