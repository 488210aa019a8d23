"""Helps `key unwrap` to make sure that the new key is the same key that was wrapped.

AES key wrap without padding (RFC 3394) also unwraps a key that CloudHSM has padded by PKCS#5. The padding then becomes
part of a longer key, and no token reports an error. `KeyWrapping` calls `check_no_padding` first, and afterwards adds
the size and check value that the operator can compare with the original.
"""

from contextlib import suppress
from dataclasses import dataclass, replace

from hsmctl.base.errors import Conflict, DeviceError
from hsmctl.key.io.key_parsing import AES_BYTES
from hsmctl.key.rules.import_templates import KEY_TYPE_NUMBERS, ImportOptions, import_attributes
from hsmctl.key.rules.wrap_options import PKCS5_WRAP
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.rules.algorithms import BLOCK
from hsmctl.token.rules.key import Key, KeyKind, Material, MaterialKind, ObjectClass
from hsmctl.token.rules.key_purpose import POSSIBLE_USES
from hsmctl.token.rules.mechanism import Mechanism

_WRAP_BYTES = 8
"""The number of bytes that AES key wrap adds, which is also the maximum length of PKCS#5 padding."""
_SURE_PADDING_BYTES = 4
"""Padding of this length is taken as certain: one key in 2^32 ends like it by chance, one in 256 like one byte."""
_CHECK_VALUE_BYTES = 3
_PKCS5_HINT = "if CloudHSM wrapped it with PKCS#5 padding, unwrap it on a cluster with --algorithm aes-pkcs5-pad"


@dataclass(frozen=True, slots=True, kw_only=True)
class UnwrappedKey:
    """A new key that was unwrapped."""

    key: Key
    """The key as the token lists it."""
    measured: Key
    """The same key, with its size and check value added where they can be determined."""
    algorithm: str
    warnings: tuple[str, ...] = ()


def unpadded_bytes(mechanism: Mechanism, kind: KeyKind, wrapped: bytes) -> int | None:
    """Return the length of a secret key that is unwrapped without padding; None for any other unwrap."""
    if mechanism.name == "AES_KEY_WRAP" and kind in (KeyKind.AES, KeyKind.GENERIC):
        return max(0, len(wrapped) - _WRAP_BYTES)
    return None


def check_no_padding(token: Token, unwrapping: Key, wrapped: bytes, kind: KeyKind) -> tuple[str, ...]:
    """Before an unwrap without padding, check that the wrapped secret has none; warn if the token cannot tell.

    PKCS#5 adds 8 bytes to an AES key, so a result of 16 bytes cannot be padded, but one of 24 or 32 can, like any
    generic secret. A token that has CloudHSM's PKCS#5 mechanism settles that with a trial unwrap. For any other token
    the warning is returned.

    Raises Conflict if the result would be no valid AES key, or would end in PKCS#5 padding.
    """
    length = len(wrapped) - _WRAP_BYTES
    what = "cannot unwrap the key without padding"
    if kind is KeyKind.AES and length not in AES_BYTES:
        raise Conflict(what, f"that gives {max(0, length)} bytes, and an AES key has 16, 24 or 32", _PKCS5_HINT)
    if kind is KeyKind.AES and length - _WRAP_BYTES not in AES_BYTES:
        return ()
    if not token.objects.describe().offers(PKCS5_WRAP):
        return (
            f"the key has {length} bytes; a shorter original means that its padding became part of it: {_PKCS5_HINT}",
        )
    shorter_length = _length_without_padding(token, unwrapping, wrapped, kind)
    if shorter_length and length - shorter_length >= _SURE_PADDING_BYTES:
        why = f"it has {shorter_length} bytes and PKCS#5 padding, which would become part of the key"
        raise Conflict(what, why, "--algorithm aes-pkcs5-pad")
    return ()


def _length_without_padding(token: Token, unwrapping: Key, wrapped: bytes, kind: KeyKind) -> int:
    """Return the key's length without PKCS#5 padding, or 0 if it has no such padding.

    The test unwraps the data into a session key that has no uses.
    """
    options = ImportOptions(label=b"", key_id=b"", attributes=dict.fromkeys(POSSIBLE_USES[ObjectClass.SECRET], False))
    template = {"class": 4, "key_type": KEY_TYPE_NUMBERS[kind], **import_attributes(kind, ObjectClass.SECRET, options)}
    try:
        trial_key = token.uses.unwrap(unwrapping, wrapped, Mechanism(name=PKCS5_WRAP), {**template, "token": False})
    except DeviceError as error:
        # A broken connection says nothing about the padding.
        if error.is_cut_off:
            raise
        return 0
    return (trial_key.bits or 0) // 8


def with_size_and_check_value(token: Token, key: Key, length: int | None) -> Key:
    """Add the size and check value that SoftHSM does not list for an unwrapped key.

    Args:
        length: The key's length in bytes, if the wrapped data shows it.
    """
    if not key.bits and length:
        key = replace(key, bits=8 * length)
    if key.material is None and key.key_type == "AES" and "encrypt" in key.attributes:
        with suppress(DeviceError):  # the output then says that there is no check value
            block = token.uses.use("encrypt", key, Mechanism(name="AES_CBC", iv=bytes(BLOCK)), bytes(BLOCK)).data
            key = replace(key, material=Material(MaterialKind.CHECK_VALUE, block[:_CHECK_VALUE_BYTES]))
    return key
