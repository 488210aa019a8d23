"""Operations with keys: sign, verify, encrypt and decrypt, at once or in parts."""

from __future__ import annotations

import hmac
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any

from hsmctl.agent.ckr import Refused
from hsmctl.agent.inventory import Module, ModuleSession, TokenOperation
from hsmctl.agent.operations_mechanism import Prepared, prepare_for_token, prepare_mechanism
from hsmctl.agent.operations_token import bytes_argument, find_one, open_session

if TYPE_CHECKING:
    import pkcs11

_BLOCK = 16
_PIECE = 16_000
"""Bytes of an AES block, and of one call: whole blocks, below CloudHSM's limit of 16,272."""


def use(module: Module, session: ModuleSession, args: Mapping[str, Any]) -> dict[str, object]:
    """Sign, encrypt or decrypt `data` with the key that `key` identifies; the reply includes an IV made by the token.

    Raises:
        Refused: The key or the token does not allow it.
    """
    how = str(args.get("how"))
    data = bytes_argument(args, "data")
    raw = args.get("mechanism") or {}
    if how not in ("sign", "encrypt", "decrypt"):
        raise Refused("CKR_ARGUMENTS_BAD", f"unknown operation {how}")
    with open_session(module, session) as token:
        key = _permitted_key(module, session, token, args, how)
        if raw.get("name") in ("AES_CBC", "AES_CTR") and len(data) > _PIECE:
            return {"data": b"".join(_in_pieces(module, key, how, raw, data)).hex()}
        mechanism = prepare_for_token(token, raw)
        return {"data": use_key(module, key, how, mechanism, data).hex(), **mechanism.reply_fields}


def use_key(module: Module, key: Any, how: str, mechanism: Prepared, data: bytes) -> bytes:  # noqa: ANN401 - python-pkcs11's key
    """Sign, encrypt or decrypt data in one call."""
    if how == "encrypt" and mechanism.mechanism.name.endswith("AES_GCM"):
        return module.direct.encrypt(key.session.handle, mechanism.packed(), key.handle, data)
    return bytes(getattr(key, how)(data, **mechanism.arguments))


def _permitted_key(
    module: Module, session: ModuleSession, token: pkcs11.Session, args: Mapping[str, Any], how: str
) -> Any:  # noqa: ANN401 - python-pkcs11's key
    """The request's key; python-pkcs11 gives it a method for each use that it permits."""
    key = find_one(token, module.reader(session), args.get("key") or {})
    if not hasattr(key, how):
        raise Refused("CKR_KEY_FUNCTION_NOT_PERMITTED", f"the key has no permission to {how}")
    return key


def _in_pieces(module: Module, key: object, how: str, raw: Mapping[str, Any], data: bytes) -> Iterator[bytes]:
    """CBC or CTR in pieces that CloudHSM accepts. They are divided here, because each request searches for the key."""
    iv = bytes_argument(raw, "iv")
    for start in range(0, len(data), _PIECE):
        piece = data[start : start + _PIECE]
        made = use_key(module, key, how, prepare_mechanism({**raw, "iv": iv.hex()}), piece)
        if raw["name"] == "AES_CTR":
            iv = ((int.from_bytes(iv, "big") + _PIECE // _BLOCK) % (1 << 8 * _BLOCK)).to_bytes(_BLOCK, "big")
        else:
            iv = (made if how == "encrypt" else piece)[-_BLOCK:]
        yield made


def verify(module: Module, session: ModuleSession, args: Mapping[str, Any]) -> dict[str, object]:
    """Whether the key that `key` identifies made this signature of `data`.

    Raises:
        Refused: The key or the token does not allow it.
    """
    data = bytes_argument(args, "data")
    signature = bytes_argument(args, "signature")
    with open_session(module, session) as token:
        key = _permitted_key(module, session, token, args, "verify")
        mechanism = prepare_for_token(token, args.get("mechanism") or {})
        return {"fits": verify_with(key, mechanism, data, signature)}


def verify_with(key: Any, mechanism: Prepared, data: bytes, signature: bytes) -> bool:  # noqa: ANN401 - python-pkcs11's key
    """Whether the key made the signature. A MAC is computed again if the token cannot verify it, as NSS with CMAC."""
    from pkcs11 import MechanismInvalid, SecretKey

    try:
        return bool(key.verify(data, signature, **mechanism.arguments))
    except MechanismInvalid:
        if not isinstance(key, SecretKey) or not hasattr(key, "sign"):
            raise
        return hmac.compare_digest(key.sign(data, **mechanism.arguments), signature)


def mac_begin(module: Module, session: ModuleSession, args: Mapping[str, Any]) -> dict[str, object]:
    """Start to make or verify a signature or MAC over data that follows in parts, in the conversation's session.

    Raises:
        Refused: The key or the token does not allow it.
    """
    with open_session(module, session) as token:
        handle = _permitted_key(module, session, token, args, "verify" if _verifies(args) else "sign").handle
        mechanism = prepare_for_token(token, args.get("mechanism") or {})
    module.direct.begin_parts(session.handle, mechanism.packed(), handle, verifying=_verifies(args))
    return {}


def mac_update(module: Module, session: ModuleSession, args: Mapping[str, Any]) -> dict[str, object]:
    """Add the next part.

    Raises:
        Refused: No signature was started, or the token refuses.
    """
    module.direct.add_part(session.handle, bytes_argument(args, "data"), verifying=_verifies(args))
    return {}


def mac_end(module: Module, session: ModuleSession, args: Mapping[str, Any]) -> dict[str, object]:
    """The signature or MAC over all parts, or whether `signature` is it.

    Raises:
        Refused: No signature was started, or the token refuses.
    """
    if _verifies(args):
        return {"fits": module.direct.verify_parts(session.handle, bytes_argument(args, "signature"))}
    return {"data": module.direct.sign_parts(session.handle).hex()}


USES: Mapping[str, TokenOperation] = {
    "use": use,
    "verify": verify,
    "mac-begin": mac_begin,
    "mac-update": mac_update,
    "mac-end": mac_end,
}
"""The operations of this module."""


def _verifies(args: Mapping[str, Any]) -> bool:
    return args.get("how") == "verify"
