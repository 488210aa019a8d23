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


def contradiction(cluster: Listing, hsms: Sequence[Listing]) -> str:
    """Why the listings of the HSMs cannot be believed; empty if they can."""
    if sorted(serial for hsm in hsms for serial in hsm.serials) != sorted(cluster.serials):
        return "the serial numbers of the individual HSMs do not match the cluster's"
    for hsm in hsms:
        for reference in hsm.keys.keys() - cluster.keys.keys():
            return f"{_named(hsm.keys[reference])} is not in the listing of the cluster"
    for reference, key in cluster.keys.items():
        copies = [hsm.keys[reference] for hsm in hsms if reference in hsm.keys]
        expected_coverage = FULL if len(copies) == len(hsms) else INCONSISTENT
        if not copies or key.coverage != expected_coverage:
            return f"{_named(key)} has the coverage {key.coverage}, but {len(copies)} of {len(hsms)} HSMs list it"
        if key.differing and len({as_key(copy) for copy in copies}) == 1:
            return f"{_named(key)} differs in {', '.join(key.differing)}, but the individual HSMs do not show where"
        if not key.differing and any(copy.label != key.label for copy in copies):
            return f"{_named(key)} has a different label on an individual HSM"
    return ""


def with_unknown_keys(cluster: Listing, hsms: Sequence[Listing]) -> set[int]:
    """The indexes of the HSMs that list a key which the cluster does not."""
    return {index for index, hsm in enumerate(hsms) if hsm.keys.keys() - cluster.keys.keys()}


def steady(
    before: Listing, after: Listing, hsms: Sequence[Listing], second_listings: Mapping[int, Listing]
) -> tuple[Listing, list[Listing]]:
    """The latest listings of the cluster and of each HSM, without the keys that came, went or changed meanwhile.

    The cluster was listed before and after the HSMs, and some HSMs twice. A key that only an HSM lists is left in if
    it lists it both times.
    """
    references = before.keys.keys() | after.keys.keys()
    changed = {reference for reference in references if before.keys.get(reference) != after.keys.get(reference)}
    steady_hsms = []
    for index, first in enumerate(hsms):
        latest = second_listings.get(index, first)
        passing = (first.keys.keys() ^ latest.keys.keys()) - references
        steady_hsms.append(_without(latest, changed | passing))
    return _without(after, changed), steady_hsms


def _without(listing: Listing, references: set[str]) -> Listing:
    keys = {reference: key for reference, key in listing.keys.items() if reference not in references}
    return Listing(listing.serials, keys)


def keys_of(cluster: Listing, hsms: Sequence[Listing]) -> list[tuple[Key, ...]]:
    """The keys of each HSM. Attributes that the cluster reports as equal everywhere come from its listing."""
    equal_keys = {reference: as_key(key) for reference, key in cluster.keys.items() if not key.differing}
    return [tuple(equal_keys.get(reference) or as_key(key) for reference, key in hsm.keys.items()) for hsm in hsms]


def as_key(key: ReportedKey) -> Key:
    """A key of `key list --verbose`. Its fingerprint is its check value, so it never counts as proved."""
    attributes = key.attributes
    curve = str(key.attributes.get("curve", ""))
    object_class = ObjectClass.OTHER
    if key.object_class in tuple(ObjectClass):
        object_class = ObjectClass(key.object_class)
    return Key(
        identity=Identity(object_class, _bytes(str(attributes.get("id", ""))), key.label.encode(errors="replace")),
        key_type=_TYPES.get(key.key_type, key.key_type.upper()),
        bits=_bits(key),
        curve=_CURVES.get(curve, curve) or None,
        attributes=frozenset(name.replace("-", "_") for name, value in attributes.items() if value is True),
        material=_material(key),
    )


def _bits(key: ReportedKey) -> int | None:
    if key.object_class == ObjectClass.SECRET:
        length = key.attributes.get("key-length-bytes")
        return length * 8 if isinstance(length, int) else None
    bits = key.attributes.get("modulus-size-bits")
    return bits if isinstance(bits, int) else None


def _material(key: ReportedKey) -> Material | None:
    check_value = _bytes(key.check_value)
    if not check_value:
        return None
    return Material(MaterialKind.CHECK_VALUE, check_value, "cloudhsm-cli")


def _bytes(value: str) -> bytes:
    """A value that is printed as `0x…`, or else as text."""
    with suppress(ValueError):
        if value.startswith("0x"):
            return bytes.fromhex(value[2:])
    return value.encode(errors="replace")


def _named(key: ReportedKey) -> str:
    return f"key {brief(text(key.label.encode(errors='replace'))) or key.reference}"
