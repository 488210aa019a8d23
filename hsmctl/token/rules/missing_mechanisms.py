"""The mechanisms that a token needs to create or derive keys, and an explanation if they are missing."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from hsmctl.token.rules.key import KeyKind
from hsmctl.token.rules.mechanism import TokenFacts

UNSUPPORTED = frozenset(
    {
        "CKR_MECHANISM_INVALID",
        "CKR_FUNCTION_NOT_SUPPORTED",
        "CKR_CURVE_NOT_SUPPORTED",
        "CKR_DOMAIN_PARAMS_INVALID",
    }
)
"""Return values for unsupported operations."""
MAKES: Mapping[KeyKind, tuple[str, ...]] = {
    KeyKind.AES: ("AES_KEY_GEN",),
    KeyKind.GENERIC: ("GENERIC_SECRET_KEY_GEN",),
    KeyKind.RSA: ("RSA_PKCS_KEY_PAIR_GEN",),
    KeyKind.EC: ("EC_KEY_PAIR_GEN",),
    KeyKind.ED25519: ("EC_EDWARDS_KEY_PAIR_GEN", "CLOUDHSM_EDDSA"),
    KeyKind.X25519: ("EC_MONTGOMERY_KEY_PAIR_GEN", "EC_EDWARDS_KEY_PAIR_GEN"),
    KeyKind.ML_DSA: ("ML_DSA_KEY_PAIR_GEN", "CLOUDHSM_ML_DSA_KEY_PAIR_GEN"),
}
"""Mechanisms by key type; a token needs one of them to create such a key."""
DERIVES = ("ECDH1_DERIVE", "HKDF_DERIVE", "SP800_108_COUNTER_KDF", "CLOUDHSM_SP800_108_COUNTER_KDF")
"""Mechanisms that derive keys, listed as alternatives."""
GENERATES = tuple(dict.fromkeys(name for names in MAKES.values() for name in names))
"""All mechanisms with which hsmctl creates keys."""


def explain_missing(facts: TokenFacts, wanted: Sequence[str], instead: Sequence[str]) -> str:
    """Explain which of the needed mechanisms the token lacks, and which alternatives it has."""
    wanted = [name for name in wanted if name.startswith("CLOUDHSM_") == facts.is_cloudhsm] or wanted
    named = [name for name in wanted if facts.offers(name)]
    lacks = f"it lists {' and '.join(named)} but refuses it" if named else f"it has no {' or '.join(wanted)}"
    others = [name for name in instead if facts.offers(name) and name not in wanted]
    return f"{lacks}; it has {', '.join(others) or 'no alternative'}"
