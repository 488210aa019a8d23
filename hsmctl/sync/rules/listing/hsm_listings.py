"""Validates the key listings of single HSMs for `sync check --via each-hsm`, and converts them for comparison.

`each_hsm_check.py` makes cloudhsm-cli connect to one HSM at a time, and AWS does not document what it does then. So
the listings are trusted only if they agree with the listing of the whole cluster, whose coverage says for every key
whether all HSMs have it. For example, a key with the coverage `full` must be in every HSM's listing, and an
`inconsistent` one in some but not all. The coverage in the listing of a single HSM is ignored.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from hsmctl.agent.curves import curve_named
from hsmctl.base.text_format import short_label
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import FULL, INCONSISTENT
from hsmctl.token.rules.key import Identity, Key, Material, MaterialKind, ObjectClass, text

_TYPES = {"generic-secret": "GENERIC"}
"""The key types whose name in a comparison is not just cloudhsm-cli's name in upper case."""


class ReportedListing(NamedTuple):
    """What cloudhsm-cli listed for one HSM or for the whole cluster."""

    serials: tuple[str, ...]
    """The serial numbers of the HSMs to which cloudhsm-cli was connected."""
    keys: Mapping[str, ReportedKey]
    """The keys by key reference. In the listing of a single HSM, only the keys that differ between HSMs have their
    attributes; the others have only their label."""


def find_contradiction(cluster: ReportedListing, hsms: Sequence[ReportedListing]) -> str:
    """Return how the listings of the HSMs contradict that of the cluster; empty if they do not.

    A key's `differing` names the attributes on which the cluster says that its HSMs disagree.
    """
    if sorted(serial for hsm in hsms for serial in hsm.serials) != sorted(cluster.serials):
        return "the serial numbers of the individual HSMs do not match the cluster's"
    for hsm in hsms:
        for reference in hsm.keys.keys() - cluster.keys.keys():
            return f"{_key_title(hsm.keys[reference])} is not in the listing of the cluster"
    for reference, key in cluster.keys.items():
        copies = [hsm.keys[reference] for hsm in hsms if reference in hsm.keys]
        expected_coverage = FULL if len(copies) == len(hsms) else INCONSISTENT
        if not copies or key.coverage != expected_coverage:
            return f"{_key_title(key)} has the coverage {key.coverage}, but {len(copies)} of {len(hsms)} HSMs list it"
        if key.differing and len({as_key(copy) for copy in copies}) == 1:
            return f"{_key_title(key)} differs in {', '.join(key.differing)}, but the individual HSMs do not show where"
        if not key.differing and any(copy.label != key.label for copy in copies):
            return f"{_key_title(key)} has a different label on an individual HSM"
    return ""


def hsms_with_unknown_keys(cluster: ReportedListing, hsms: Sequence[ReportedListing]) -> set[int]:
    """Return the indexes of the HSMs that list a key which the cluster does not."""
    return {index for index, hsm in enumerate(hsms) if hsm.keys.keys() - cluster.keys.keys()}


def drop_changing_keys(
    before: ReportedListing,
    after: ReportedListing,
    hsms: Sequence[ReportedListing],
    second_listings: Mapping[int, ReportedListing],
) -> tuple[ReportedListing, list[ReportedListing]]:
    """Return the latest listings of the cluster and of each HSM, without keys that changed during the check.

    The listings are made one after another, so a key that an application creates or deletes meanwhile looks like a
    difference. The caller therefore lists the cluster and each doubtful HSM a second time.

    A key that is not the same in the cluster's two listings is dropped everywhere. A key that the cluster never listed
    is dropped from an HSM that has it in only one of its two listings, because it was short-lived. If the HSM lists it
    both times, it is kept, so that it shows as a contradiction.

    Args:
        before: The cluster's listing before the HSMs were read.
        after: The cluster's listing after they were read.
        hsms: The first listing of each HSM.
        second_listings: The second listing of the HSMs that were read twice, by their index in `hsms`.
    """
    cluster_references = before.keys.keys() | after.keys.keys()
    changed_references = {
        reference for reference in cluster_references if before.keys.get(reference) != after.keys.get(reference)
    }
    steady_hsms = []
    for index, first_listing in enumerate(hsms):
        latest_listing = second_listings.get(index, first_listing)
        transient_references = (first_listing.keys.keys() ^ latest_listing.keys.keys()) - cluster_references
        steady_hsms.append(_without(latest_listing, changed_references | transient_references))
    return _without(after, changed_references), steady_hsms


def _without(listing: ReportedListing, references: set[str]) -> ReportedListing:
    keys = {reference: key for reference, key in listing.keys.items() if reference not in references}
    return ReportedListing(listing.serials, keys)


def keys_by_hsm(cluster: ReportedListing, hsms: Sequence[ReportedListing]) -> list[tuple[Key, ...]]:
    """Return the keys of each HSM. A key whose attributes agree everywhere is taken from the cluster's listing."""
    equal_keys = {reference: as_key(key) for reference, key in cluster.keys.items() if not key.differing}
    return [tuple(equal_keys.get(reference) or as_key(key) for reference, key in hsm.keys.items()) for hsm in hsms]


def as_key(key: ReportedKey) -> Key:
    """Convert a key of `key list --verbose` into the `Key` that a comparison takes.

    Its only fingerprint is its check value, so it never counts as proved.
    """
    attributes = key.attributes
    curve = str(key.attributes.get("curve", ""))
    object_class = ObjectClass.OTHER
    if key.object_class in tuple(ObjectClass):
        object_class = ObjectClass(key.object_class)
    return Key(
        identity=Identity(
            object_class, _parse_bytes(str(attributes.get("id", ""))), key.label.encode(errors="replace")
        ),
        key_type=_TYPES.get(key.key_type, key.key_type.upper()),
        bits=_bits(key),
        curve=curve_named(curve).name or None,
        attributes=frozenset(name.replace("-", "_") for name, value in attributes.items() if value is True),
        material=_material(key),
        reference=key.reference,
    )


def _bits(key: ReportedKey) -> int | None:
    if key.object_class == ObjectClass.SECRET:
        length = key.attributes.get("key-length-bytes")
        return length * 8 if isinstance(length, int) else None
    bits = key.attributes.get("modulus-size-bits")
    return bits if isinstance(bits, int) else None


def _material(key: ReportedKey) -> Material | None:
    """Return the key's check value as its fingerprint; None if it has none."""
    check_value = _parse_bytes(key.check_value)
    if not check_value:
        return None
    return Material(MaterialKind.CHECK_VALUE, check_value, "cloudhsm-cli")


def _parse_bytes(value: str) -> bytes:
    """Return the bytes of a value that cloudhsm-cli prints in hex as `0x…`, or else as text."""
    with suppress(ValueError):
        if value.startswith("0x"):
            return bytes.fromhex(value[2:])
    return value.encode(errors="replace")


def _key_title(key: ReportedKey) -> str:
    return f"key {short_label(text(key.label.encode(errors='replace'))) or key.reference}"
