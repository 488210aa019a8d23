"""Finds things in a comparison of HSMs or tokens that deserve a warning but do not change the verdict.

These are keys that share class, id and label, RSA key pairs whose halves do not match, an HSM that is nearly full,
session keys, which are not compared, and audit logs that cannot show whether a missing key is new. `sync check` prints
them as warnings.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum

from hsmctl.base.evidence import Ok
from hsmctl.sync.rules.replicas.comparison import Report
from hsmctl.token.rules.hsm_limits import is_nearly_full, limits
from hsmctl.token.rules.key import Identity, Key, MaterialKind, ObjectClass
from hsmctl.token.rules.replica import Inventory, Replica


class RemarkKind(StrEnum):
    """What a remark is about."""

    SHARED = "shared name"
    PAIR = "mismatched pair"
    CAPACITY = "capacity"
    SESSION = "session keys"
    AUDIT_LOG = "audit log"


@dataclass(frozen=True, slots=True, kw_only=True)
class Remark:
    """One warning, with its sentence in `says`."""

    kind: RemarkKind
    says: str
    keys: tuple[Identity, ...] = ()
    """The keys that the remark is about, if any."""


def remarks(report: Report) -> tuple[Remark, ...]:
    """Return the remarks on a report. Key pairs are checked on the first readable replica only."""
    return tuple(_iter_remarks(report))


def find_mismatched_pairs(keys: Iterable[Key]) -> tuple[Identity, ...]:
    """Return the private RSA keys whose modulus differs from that of the public key with the same id.

    Keys without an id are matched by label. Names can be shared, so a key is checked only if the public keys of its
    name all have the same modulus.
    """
    public_digests: dict[bytes, set[bytes]] = {}
    private_digests: list[tuple[Identity, bytes]] = []
    for key in keys:
        if key.material and key.identity.object_class is ObjectClass.PUBLIC and key.key_type == "RSA":
            public_digests.setdefault(_pair_name(key.identity), set()).add(key.material.digest)
        elif key.material and key.material.kind is MaterialKind.MODULUS:
            private_digests.append((key.identity, key.material.digest))
    identities = []
    for identity, digest in private_digests:
        partners = public_digests.get(_pair_name(identity), set())
        if len(partners) == 1 and digest not in partners:
            identities.append(identity)
    return tuple(identities)


def _iter_remarks(report: Report) -> Iterator[Remark]:
    ambiguous_identities = tuple(row.identity for row in report.rows if row.shared > 1)
    if ambiguous_identities:
        says = "several keys have the same class, id and label: a program that searches for one can get any of them"
        yield Remark(kind=RemarkKind.SHARED, says=says, keys=ambiguous_identities)
    inventories = [
        (reading.replica, reading.outcome.value) for reading in report.readings if isinstance(reading.outcome, Ok)
    ]
    if inventories:
        _, first_inventory = inventories[0]
        if mismatched_keys := find_mismatched_pairs(first_inventory.keys):
            says = "the public key with the same id or label does not belong to this private key"
            yield Remark(kind=RemarkKind.PAIR, says=says, keys=mismatched_keys)
    yield from _capacity_remarks(inventories)
    if report.log_shortcoming and report.differences:
        says = f"a missing key may be new and still being copied: the audit logs {report.log_shortcoming}"
        yield Remark(kind=RemarkKind.AUDIT_LOG, says=says)
    if report.sessions:
        says = f"{report.sessions:,} session keys are not compared"
        yield Remark(kind=RemarkKind.SESSION, says=says)


def _capacity_remarks(inventories: Sequence[tuple[Replica, Inventory]]) -> Iterator[Remark]:
    """Yield a remark for each limit, of all keys or of asymmetric keys, that the fullest HSM has nearly reached."""
    hsms = [(replica, inventory) for replica, inventory in inventories if replica.hsm_type]
    if not hsms:
        return
    replica, inventory = max(hsms, key=lambda hsm: _key_count(hsm[1]))
    hsm_limits = limits(replica.hsm_type)
    asymmetric = sum(key.identity.object_class in _ASYMMETRIC_CLASSES for key in inventory.keys)
    for count, limit, noun in (
        (_key_count(inventory), hsm_limits.keys, "keys"),
        (asymmetric, hsm_limits.asymmetric, "asymmetric keys"),
    ):
        if is_nearly_full(count, limit):
            says = f"{replica} holds {count:,} of {limit:,} {noun} ({count * 100 // limit} %)"
            yield Remark(kind=RemarkKind.CAPACITY, says=says)


_ASYMMETRIC_CLASSES = (ObjectClass.PUBLIC, ObjectClass.PRIVATE)


def _key_count(inventory: Inventory) -> int:
    if inventory.total is None:
        return len(inventory.keys)
    return inventory.total


def _pair_name(identity: Identity) -> bytes:
    """Return the name that both keys of a pair share: the id, or the label if there is no id."""
    return identity.key_id or identity.label
