"""The token agent's operations that use a key: sign, verify, encrypt and decrypt, at once or in parts.

In the arguments, `key` identifies the key, `how` names the use, such as "sign", `mechanism` has a CKM_* name without
its prefix and the parameters, and bytes are in hex. The three `mac_` operations serve signatures too.
"""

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
"""The size of an AES block in bytes."""
_PIECE = 16_000
"""The most bytes for one call: whole blocks, below CloudHSM's limit of 16,272."""


def use(module: Module, session: ModuleSession, args: Mapping[str, Any]) -> dict[str, object]:
    """Sign, encrypt or decrypt `data` with the key that `key` identifies; the reply includes an IV made by the token.

    Raises:
        Refused: The key or the token does not allow it.
    """
    operation = str(args.get("how"))
    data = bytes_argument(args, "data")
    raw_mechanism = args.get("mechanism") or {}
    if operation not in ("sign", "encrypt", "decrypt"):
        raise Refused("CKR_ARGUMENTS_BAD", f"unknown operation {operation}")
    with open_session(module, session) as token:
        key = _permitted_key(module, session, token, args, operation)
        if raw_mechanism.get("name") in ("AES_CBC", "AES_CTR") and len(data) > _PIECE:
            return {"data": b"".join(_crypt_in_pieces(module, key, operation, raw_mechanism, data)).hex()}
        mechanism = prepare_for_token(token, raw_mechanism)
        return {"data": use_key(module, key, operation, mechanism, data).hex(), **mechanism.reply_fields}


def use_key(module: Module, key: Any, how: str, mechanism: Prepared, data: bytes) -> bytes:  # noqa: ANN401 - python-pkcs11's key
    """Sign, encrypt or decrypt data in one call; `how` names the operation.

    AES-GCM encryption bypasses python-pkcs11, which asks for the output's length first; NSS then leaves out the tag.
    """
    if how == "encrypt" and mechanism.mechanism.name.endswith("AES_GCM"):
        return module.direct.encrypt(key.session.handle, mechanism.packed(), key.handle, data)
    return bytes(getattr(key, how)(data, **mechanism.arguments))


def _permitted_key(
    module: Module, session: ModuleSession, token: pkcs11.Session, args: Mapping[str, Any], operation: str
) -> Any:  # noqa: ANN401 - python-pkcs11's key
    """Return the request's key; raise Refused if it does not permit the operation.

    python-pkcs11 gives a key a method only for each use that it permits.
    """
    key = find_one(token, module.reader(session), args.get("key") or {})
    if not hasattr(key, operation):
        raise Refused("CKR_KEY_FUNCTION_NOT_PERMITTED", f"the key has no permission to {operation}")
    return key


def _crypt_in_pieces(
    module: Module, key: object, operation: str, raw_mechanism: Mapping[str, Any], data: bytes
) -> Iterator[bytes]:
    """Encrypt or decrypt with CBC or CTR in pieces that CloudHSM accepts, and carry the IV along.

    The agent splits the data, and not hsmctl, because each request would search for the key again.
    """
    iv = bytes_argument(raw_mechanism, "iv")
    for start in range(0, len(data), _PIECE):
        piece = data[start : start + _PIECE]
        output = use_key(module, key, operation, prepare_mechanism({**raw_mechanism, "iv": iv.hex()}), piece)
        if raw_mechanism["name"] == "AES_CTR":
            iv = ((int.from_bytes(iv, "big") + _PIECE // _BLOCK) % (1 << 8 * _BLOCK)).to_bytes(_BLOCK, "big")
        else:
            iv = (output if operation == "encrypt" else piece)[-_BLOCK:]
        yield output


def verify(module: Module, session: ModuleSession, args: Mapping[str, Any]) -> dict[str, object]:
    """Reply in `fits` whether the key that `key` identifies made the `signature` of `data`.

    Raises Refused if the key or the token does not allow it.
    """
    data = bytes_argument(args, "data")
    signature = bytes_argument(args, "signature")
    with open_session(module, session) as token:
        key = _permitted_key(module, session, token, args, "verify")
        mechanism = prepare_for_token(token, args.get("mechanism") or {})
        return {"fits": verify_with(key, mechanism, data, signature)}


def verify_with(key: Any, mechanism: Prepared, data: bytes, signature: bytes) -> bool:  # noqa: ANN401 - python-pkcs11's key
    """Return whether the key made the signature.

    If the token cannot verify a MAC, as NSS cannot with CMAC, the MAC is computed again and compared.
    """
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
        handle = _permitted_key(module, session, token, args, "verify" if _is_verifying(args) else "sign").handle
        mechanism = prepare_for_token(token, args.get("mechanism") or {})
    module.direct.begin_parts(session.handle, mechanism.packed(), handle, verifying=_is_verifying(args))
    return {}


def mac_update(module: Module, session: ModuleSession, args: Mapping[str, Any]) -> dict[str, object]:
    """Add the next part of the data to the signature or MAC that `mac_begin` has started.

    Raises Refused if none was started, or the token refuses.
    """
    module.direct.add_part(session.handle, bytes_argument(args, "data"), verifying=_is_verifying(args))
    return {}


def mac_end(module: Module, session: ModuleSession, args: Mapping[str, Any]) -> dict[str, object]:
    """Reply with the signature or MAC of all parts or, when verifying, whether `signature` matches.

    Raises Refused if none was started, or the token refuses.
    """
    if _is_verifying(args):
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


def _is_verifying(args: Mapping[str, Any]) -> bool:
    return args.get("how") == "verify"
