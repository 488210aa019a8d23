"""Operations with keys: sign, verify, encrypt and decrypt, at once or in parts."""

from __future__ import annotations

import ctypes
from collections.abc import Callable, Iterator, Mapping
from functools import cache, partial
from typing import Any

from hsmctl.agent.ckr import Refused, ckr_name
from hsmctl.agent.inventory import Module, ModuleSession, TokenOperation
from hsmctl.agent.operations_mechanism import Prepared, prepare_for_token, prepare_mechanism
from hsmctl.agent.operations_token import bytes_argument, find_one, open_session


def use(module: Module, session: ModuleSession, args: Mapping[str, Any]) -> dict[str, object]:
    """Sign, encrypt or decrypt `data` with the key that `key` identifies; the reply includes an IV made by the token.

    Raises:
        Refused: The key or the token does not allow it.
    """
    how, data = str(args.get("how")), bytes_argument(args, "data")
    if how not in _PAIRS:
        raise Refused("CKR_ARGUMENTS_BAD", f"unknown operation {how}")
    with open_session(module, session) as token:
        key = find_one(token, module.reader(session), args.get("key") or {})
        if not hasattr(key, how):
            raise Refused("CKR_KEY_FUNCTION_NOT_PERMITTED", f"the key has no permission to {how}")
        mechanism = prepare_for_token(token, args.get("mechanism") or {})
    raw, run = args.get("mechanism") or {}, partial(_use_once, module, session, how, key.handle)
    if raw.get("name") in ("AES_CBC", "AES_CTR") and len(data) > _PIECE:
        return {"data": b"".join(_in_pieces(run, raw, how, data)).hex()}
    return {"data": run(mechanism, data).hex(), **mechanism.reply_fields}


def _use_once(module: Module, session: ModuleSession, how: str, key: int, mechanism: Prepared, data: bytes) -> bytes:
    handle, (begin, do) = _WORD(session.handle), (functions(module)[name] for name in _PAIRS[how])
    value = begin(handle, mechanism.packed(), _WORD(key))
    if value:
        raise Refused(ckr_name(value), "the token refused")
    return call_with_buffer(lambda output, length: do(handle, data, _WORD(len(data)), output, length), len(data))


def _in_pieces(
    run: Callable[[Prepared, bytes], bytes], raw: Mapping[str, Any], how: str, data: bytes
) -> Iterator[bytes]:
    """CBC or CTR in pieces that CloudHSM accepts. They are divided here, because each request searches for the key."""
    iv = bytes_argument(raw, "iv")
    for start in range(0, len(data), _PIECE):
        piece = data[start : start + _PIECE]
        made = run(prepare_mechanism({**raw, "iv": iv.hex()}), piece)
        if raw["name"] == "AES_CTR":
            iv = ((int.from_bytes(iv) + _PIECE // _BLOCK) % (1 << 8 * _BLOCK)).to_bytes(_BLOCK)
        else:
            iv = (made if how == "encrypt" else piece)[-_BLOCK:]
        yield made


def verify(module: Module, session: ModuleSession, args: Mapping[str, Any]) -> dict[str, object]:
    """Whether the key that `key` identifies made this signature of `data`.

    Raises:
        Refused: The key or the token does not allow it.
    """
    data, signature = bytes_argument(args, "data"), bytes_argument(args, "signature")
    with open_session(module, session) as token:
        key = find_one(token, module.reader(session), args.get("key") or {})
        if not hasattr(key, "verify"):
            raise Refused("CKR_KEY_FUNCTION_NOT_PERMITTED", "the key has no permission to verify")
        mechanism = prepare_for_token(token, args.get("mechanism") or {})
    _call(module, "C_VerifyInit", _WORD(session.handle), mechanism.packed(), _WORD(key.handle))
    return _verdict(module, "C_Verify", _WORD(session.handle), data, _WORD(len(data)), signature, _WORD(len(signature)))


def mac_begin(module: Module, session: ModuleSession, args: Mapping[str, Any]) -> dict[str, object]:
    """Start to make or verify a signature or MAC over data that follows in parts, in the conversation's session.

    Raises:
        Refused: The key or the token does not allow it.
    """
    with open_session(module, session) as token:
        handle = find_one(token, module.reader(session), args.get("key") or {}).handle
        mechanism = prepare_for_token(token, args.get("mechanism") or {})
    _call(module, f"{_function(args)}Init", _WORD(session.handle), mechanism.packed(), _WORD(handle))
    return {}


def mac_update(module: Module, session: ModuleSession, args: Mapping[str, Any]) -> dict[str, object]:
    """Add the next part.

    Raises:
        Refused: No signature was started, or the token refuses.
    """
    data = bytes_argument(args, "data")
    _call(module, f"{_function(args)}Update", _WORD(session.handle), data, _WORD(len(data)))
    return {}


def mac_end(module: Module, session: ModuleSession, args: Mapping[str, Any]) -> dict[str, object]:
    """The signature or MAC over all parts, or whether `signature` is it.

    Raises:
        Refused: No signature was started, or the token refuses.
    """
    if args.get("how") == "verify":
        signature = bytes_argument(args, "signature")
        return _verdict(module, "C_VerifyFinal", _WORD(session.handle), signature, _WORD(len(signature)))
    output, length = ctypes.create_string_buffer(_SLACK), _WORD(_SLACK)
    _call(module, "C_SignFinal", _WORD(session.handle), output, ctypes.byref(length))
    return {"data": output.raw[: length.value].hex()}


USES: Mapping[str, TokenOperation] = {
    "use": use,
    "verify": verify,
    "mac-begin": mac_begin,
    "mac-update": mac_update,
    "mac-end": mac_end,
}
"""The operations of this module."""

_WORD = ctypes.c_ulong
_BLOCK, _PIECE = 16, 16_000
"""Bytes of an AES block, and of one call: whole blocks, below CloudHSM's limit of 16,272."""
_VERDICTS = (0x000, 0x0C0, 0x0C1)
"""CKR_OK, CKR_SIGNATURE_INVALID and CKR_SIGNATURE_LEN_RANGE."""
_SLACK = 8192
"""How much longer than the input an output may be, in bytes; an ML-DSA-87 signature has 4,627."""
_CKR_BUFFER_TOO_SMALL = 0x150
_PAIRS = {
    "sign": ("C_SignInit", "C_Sign"),
    "encrypt": ("C_EncryptInit", "C_Encrypt"),
    "decrypt": ("C_DecryptInit", "C_Decrypt"),
}
_FUNCTIONS: Mapping[str, int] = {
    "C_GetMechanismInfo": 0x09,
    "C_SignInit": 0x2B,
    "C_Sign": 0x2C,
    "C_SignUpdate": 0x2D,
    "C_SignFinal": 0x2E,
    "C_VerifyInit": 0x31,
    "C_Verify": 0x32,
    "C_VerifyUpdate": 0x33,
    "C_VerifyFinal": 0x34,
    "C_EncryptInit": 0x1E,
    "C_Encrypt": 0x1F,
    "C_DecryptInit": 0x22,
    "C_Decrypt": 0x23,
    "C_WrapKey": 0x3D,
    "C_GenerateKey": 0x3B,
    "C_GenerateKeyPair": 0x3C,
}
"""Index in CK_FUNCTION_LIST, counted in words; index 0 is the version."""


@cache
def functions(module: Module) -> Mapping[str, Any]:
    """Functions of a loaded module that are called often, or that a listing does not need."""
    function = ctypes.CFUNCTYPE(_WORD)
    return {name: function(module.table[index]) for name, index in _FUNCTIONS.items()}


def call_with_buffer(call: Callable[[object, object], int], least: int) -> bytes:
    """Run a call that writes into a buffer, and return the output.

    The buffer is allocated first: if NSS is asked for the length, it leaves out the AES-GCM tag and a wrapped key's
    header.

    Raises:
        Refused: The call does not return CKR_OK.
    """
    length = _WORD(least + _SLACK)
    while True:
        room = length.value
        output = ctypes.create_string_buffer(room)
        value = call(output, ctypes.byref(length))
        if value == _CKR_BUFFER_TOO_SMALL and length.value > room:
            continue
        if value:
            raise Refused(ckr_name(value), "the token refused")
        return output.raw[: length.value]


def _function(args: Mapping[str, Any]) -> str:
    return "C_Verify" if args.get("how") == "verify" else "C_Sign"


def _verdict(module: Module, name: str, *arguments: object) -> dict[str, object]:
    value = functions(module)[name](*arguments)
    if value not in _VERDICTS:
        raise Refused(ckr_name(value), f"{name} failed")
    return {"fits": not value}


def _call(module: Module, name: str, *arguments: object) -> None:
    value = functions(module)[name](*arguments)
    if value:
        raise Refused(ckr_name(value), f"{name} failed")
