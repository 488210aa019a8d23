"""Conversion of a token agent's listing to `Key` values."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from functools import lru_cache
from operator import itemgetter
from typing import Any

from hsmctl.agent.frame import Malformed
from hsmctl.agent.object_reader import BITS
from hsmctl.token.rules.key import (
    CLASSES,
    CURVES,
    KEY_TYPES,
    Identity,
    Key,
    Material,
    MaterialKind,
    ObjectClass,
    Proof,
    ProofKind,
)


def parse_keys(reply: Mapping[str, Any], vendor: str) -> tuple[Key, ...]:
    """The keys that a reply lists; `vendor` is the token's manufacturer.

    Raises:
        Malformed: A field is missing or has the wrong type.
    """
    try:
        return tuple(_key(raw, vendor) for raw in reply["keys"])
    except (AttributeError, KeyError, TypeError, ValueError) as error:
        raise Malformed(f"an invalid key in the reply: {error!r}") from error


def _key(raw: Mapping[str, Any], vendor: str) -> Key:
    """One listed key. Equal keys of several replicas share one object, which saves memory and makes comparing fast."""
    material = raw["material"] or {}
    key = _made(
        (raw["class"], raw["id"], raw["label"]),
        (raw["key_type"], raw["bits"], raw["ec_params"]),
        (raw["attributes"], raw["unknown"]),
        (material.get("kind"), material.get("digest"), vendor),
    )
    if "proof" not in raw:
        return key
    proof = _PROOF_FIELDS(raw["proof"])
    return (_with_proof if proof[0] == ProofKind.SIGNATURE else _with_shared_proof)(key, *proof)


@lru_cache(maxsize=50_000)
def _made(
    name: tuple[int, str, str],
    form: tuple[int | None, int | None, str | None],
    flags: tuple[int, int],
    material: tuple[str | None, str, str],
) -> Key:
    """Build the key from the fields of a listing."""
    key_type, bits, params = form
    attributes, unknown = flags
    return Key(
        identity=Identity(CLASSES.get(name[0], ObjectClass.OTHER), bytes.fromhex(name[1]), bytes.fromhex(name[2])),
        key_type=_key_type(key_type),
        bits=bits,
        curve=params and CURVES.get(params, sys.intern(params)),
        attributes=_attributes(attributes),
        unknown=_attributes(unknown),
        material=_material(material[0], *material[1:]) if material[0] else None,
    )


def _material(kind: str, digest: str, vendor: str) -> Material:
    """A fingerprint. Each vendor computes check values in its own way, so the vendor is kept with them."""
    by = vendor if kind == MaterialKind.CHECK_VALUE else ""
    return Material(MaterialKind(kind), bytes.fromhex(digest), by)


def _with_proof(key: Key, kind: str, value: str, how: str, reason: str) -> Key:
    """The key with the result of its proof. Mechanisms and reasons repeat, so their strings are shared."""
    return key.answering(Proof(_PROOF_KINDS[kind], bytes.fromhex(value), sys.intern(how), sys.intern(reason)))


_with_shared_proof = lru_cache(maxsize=20_000)(_with_proof)
"""Equal keys give equal proofs, except for signatures."""
_PROOF_FIELDS = itemgetter("kind", "value", "how", "reason")
_PROOF_KINDS = {str(kind): kind for kind in ProofKind}
"""Enum members by value; calling the enum is slower."""


@lru_cache(maxsize=256)
def _key_type(number: int | None) -> str:
    """The name of a CKK_* key type."""
    return "" if number is None else KEY_TYPES.get(number, f"0x{number:x}")


@lru_cache(maxsize=4096)
def _attributes(bits: int) -> frozenset[str]:
    """The attributes set in a bit field; equal sets share one object."""
    return frozenset(name for name, bit in BITS.items() if bits & bit)
