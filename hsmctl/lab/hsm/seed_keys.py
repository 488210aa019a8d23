"""Creates the seed keys: the sample keys with which a lab starts (`hsmctl lab up --seed-keys`).

For speed, they are written as object files directly into a crypto user's SoftHSM token on the first HSM. The caller
then has them replicated. Labels and types are deterministic, so an interrupted run can be continued.
"""

import uuid
from collections.abc import Iterator, Sequence
from itertools import cycle, islice
from pathlib import Path

from hsmctl.agent.ckr import Refused
from hsmctl.base.errors import DeviceError
from hsmctl.lab.folder import NodeFolder
from hsmctl.lab.hsm.key_value import decrypt_attribute
from hsmctl.lab.hsm.keyring import Keyring
from hsmctl.lab.hsm.limits import KeyLimits
from hsmctl.lab.hsm.new_objects import new_objects
from hsmctl.lab.hsm.object_file import CKA_LABEL, StoredObject
from hsmctl.lab.hsm.offered import AES_BITS, capacity_of
from hsmctl.lab.hsm.record import NodeRecord
from hsmctl.lab.hsm.softhsm import write_object
from hsmctl.token.rules.key import PAIRED, KeyKind, KeySpec
from hsmctl.token.rules.key_purpose import Purpose, attributes_for

_AES_PURPOSES = {
    "db-kek": Purpose.KEK,
    "tls-web": Purpose.DATA,
    "jwt-sign": Purpose.SIGN,
    "backup-wrap": Purpose.KEK,
    "pin-block": Purpose.DATA,
    "code-sign": Purpose.SIGN,
    "tokenize": Purpose.DATA,
    "card-iss": Purpose.SIGN,
}
"""The beginnings of the labels, and what an AES key with such a label is for. Key pairs sign."""
_CURVES = ("P-256", "P-256", "P-384", "P-521", "P-256")
_RSA_PAIRS = 4
"""Few, because they take the longest to generate."""
_ONLY_AES_FROM = 6_600
"""Seed keys from this number on are all AES, to stay within an HSM's 3,333 asymmetric keys."""


def seed_specs(count: int) -> tuple[KeySpec, ...]:
    """Describe `count` keys of a well-run FIPS cluster: mostly AES, some EC and RSA, one purpose each."""
    specs = []
    for number, label_prefix in enumerate(islice(cycle(_AES_PURPOSES), count)):
        kind, size = _seed_kind(number)
        label = f"{label_prefix}-{number:03d}".encode()
        uses = attributes_for(kind, Purpose.SIGN if kind in PAIRED else _AES_PURPOSES[label_prefix])
        specs.append(KeySpec(kind=kind, size=size, label=label, key_id=number.to_bytes(4, "big"), attributes=uses))
    return tuple(specs)


def write_seed_keys(folder: NodeFolder, user: str, count: int) -> Iterator[tuple[str, ...]]:
    """Create those of the first `count` seed keys that a user does not have; yields the object files of each.

    Raises:
        DeviceError: they do not fit into the HSM; then none is created.
        OSError: the token cannot be written.
    """
    record = NodeRecord.read(folder)
    keyring = Keyring(folder.tokens, lambda: record)
    # By label and whether the key is public. A pair's private key is written last, and marks it as complete.
    existing_files = {
        (decrypt_attribute(key.stored, CKA_LABEL, keyring.token_key), key.public): key.name
        for key in keyring.visible_keys(user)
        if key.owner == user
    }
    key_limits = KeyLimits(folder.tokens, capacity_of(record.place.hsm_type))
    # One key more than the HSM can hold is enough to make `_check_room` fail.
    missing = [
        spec for spec in seed_specs(min(count, key_limits.most.keys + 1)) if (spec.label, False) not in existing_files
    ]
    _check_room(key_limits, missing)
    for spec in missing:
        yield _write(folder.tokens / user, new_objects(spec, keyring.token_key), existing_files.get((spec.label, True)))


def _write(token: Path, objects: Sequence[StoredObject], left_over: str | None) -> tuple[str, ...]:
    """Write a key or key pair; `left_over` is the public key of an interrupted attempt, which is replaced."""
    names = [f"{uuid.uuid4()}.object" for _ in objects]
    if left_over and len(objects) > 1:
        names[0] = left_over
    for name, stored in zip(names, objects, strict=True):
        write_object(token, name, stored)
    return tuple(names)


def _check_room(key_limits: KeyLimits, specs: Sequence[KeySpec]) -> None:
    pairs = sum(spec.kind in PAIRED for spec in specs)
    try:
        key_limits.check_room(len(specs) - pairs, pairs)
    except Refused as refused:
        hint = "hsmctl lab reset --yes, then hsmctl lab up with fewer --seed-keys"
        raise DeviceError("too many seed keys", f"{refused.what}, and a pair counts as two", hint) from refused


def _seed_kind(number: int) -> tuple[KeyKind, str]:
    """Return the type and size of the seed key with this number.

    Of every eight keys, the second is RSA and the third and sixth are EC, until their limits are reached. All others
    are AES, in three sizes.
    """
    if number % 8 == 1 and number // 8 < _RSA_PAIRS:
        return KeyKind.RSA, "2048"
    if number % 8 in (2, 5) and number < _ONLY_AES_FROM:
        return KeyKind.EC, _CURVES[number // 8 % len(_CURVES)]
    return KeyKind.AES, str(AES_BITS[number % 3])
