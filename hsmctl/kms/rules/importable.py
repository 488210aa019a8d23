"""Decides whether a key on a PKCS#11 token can be imported into KMS, and with which KeySpec and KeyUsage.

`key_import.py` calls these functions while it plans `kms key import`. A purpose is a value of that command's option
`--for`, such as `sign`. The rules follow CreateKey and ImportKeyMaterial in the KMS API reference.
"""

from collections.abc import Mapping
from datetime import datetime, timedelta

from hsmctl.agent.curves import EC_CURVES
from hsmctl.base.command import SAME_CLUSTER, Blank, Command, OptionValue
from hsmctl.base.errors import Conflict, UsageError
from hsmctl.base.text_format import instant
from hsmctl.change.rules.plan import Precondition
from hsmctl.kms.rules.key import ENCRYPTION, SYMMETRIC
from hsmctl.token.rules.key import Key

LONGEST_LIFE = timedelta(days=365)
"""How far in the future imported material may expire, unless it never does."""
USAGES: Mapping[str, tuple[str, str]] = {
    "data": (ENCRYPTION, "decrypt"),
    "sign": ("SIGN_VERIFY", "sign"),
    "hmac": ("GENERATE_VERIFY_MAC", "sign"),
    "agree": ("KEY_AGREEMENT", "derive"),
}
"""The KeyUsage of each purpose, and the attribute that permits it on the token."""
_SPECS: Mapping[str, tuple[str, tuple[str, ...]]] = {
    "AES-256": (SYMMETRIC, ("data",)),
    **{f"GENERIC-{bits}": (f"HMAC_{bits}", ("hmac",)) for bits in (224, 256, 384, 512)},
    **{f"RSA-{bits}": (f"RSA_{bits}", ("sign", "data")) for bits in (2048, 3072, 4096)},
    **{curve.algorithm: (curve.kms_spec, curve.kms_purposes) for curve in EC_CURVES.values() if curve.kms_spec},
}
"""The KeySpec and the possible purposes, by the algorithm of a token's key."""


def key_spec(key: Key) -> str:
    """Return the KMS KeySpec for a token's key; raise Conflict if KMS cannot import keys of its type."""
    if key.algorithm not in _SPECS:
        hint = f"choose a key of one of these types: {', '.join(_SPECS)}"
        raise Conflict(f"cannot import {key.identity} into KMS", f"its type is {key.algorithm}", hint)
    return _SPECS[key.algorithm][0]


def key_usage(key: Key, purpose: str | None) -> str:
    """Return the KMS KeyUsage for a purpose or, without one, for the only purpose that the key's attributes permit.

    Raises UsageError if a key of this type cannot have the purpose, or if the purpose is ambiguous.
    """
    possible = _SPECS[key.algorithm][1]
    permitted = [candidate for candidate in possible if USAGES[candidate][1] in key.attributes] or possible
    purposes = [purpose] if purpose else permitted
    if len(purposes) > 1 or purposes[0] not in possible:
        why = f"a KMS {key.algorithm} key has exactly one purpose: {' or '.join(possible)}"
        raise UsageError(f"purpose of {key.identity}", why, f"--for {possible[0]}")
    return USAGES[purposes[0]][0]


def check_expiry(expires: datetime | None, now: datetime) -> None:
    """Raise UsageError unless KMS accepts this expiry time for imported material; None means never."""
    if expires is not None and not now < expires <= now + LONGEST_LIFE:
        why = f"it must be within the next {LONGEST_LIFE.days} days"
        raise UsageError(f"expiry {instant(expires)}", why, "--expires 365d, or --expires never")


def can_be_wrapped(key: Key) -> Precondition:
    """Return the precondition that the token can wrap the key with the public key of KMS."""
    why = ""
    if "extractable" not in key.attributes:
        why = "it is not extractable"
    elif "wrap_with_trusted" in key.attributes:
        why = "only a trusted key may wrap it, and the KMS wrapping key is not trusted"
    size = key.curve or str(key.bits)
    options: dict[str, OptionValue] = {"--size": size, "--label": Blank("NAME"), "--extractable": True}
    return Precondition(
        what=f"{key.identity} can be wrapped",
        problem=f"{key.identity} cannot be wrapped",
        holds=not why,
        why=why,
        fix="this cannot be changed; create a key for KMS: "
        + Command("key generate", key.key_type, cluster=SAME_CLUSTER, options=options),
    )
