"""Measure a token's speed: C_SignInit and C_Sign, or C_EncryptInit and C_Encrypt, in a loop with prepared arguments.

The key is a session key, created for this and gone with the conversation; keys stored on the token are always refused.
Uses ctypes, because a few microseconds of Python matter when an operation takes sixty.
"""

from __future__ import annotations

import ctypes
import time
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, NamedTuple

from hsmctl.agent.ckr import WORD, Refused, ckr_name
from hsmctl.agent.inventory import Module, ModuleSession, TokenOperation
from hsmctl.agent.operations_create import CURVES, ED25519
from hsmctl.agent.operations_mechanism import prepare_mechanism
from hsmctl.agent.operations_token import bytes_argument

_ROOM = 8192
_SAMPLES = 20_000
"""Maximum number of latencies kept; operations beyond it are still counted."""
_LONGEST = 60.0
_MOST_THREADS = 64
_PAIRS = {"sign": ("C_SignInit", "C_Sign"), "encrypt": ("C_EncryptInit", "C_Encrypt")}
_NO = b"\0"
_YES = b"\1"
_CKA_TOKEN = 0x001


class _Attribute(NamedTuple):
    """CK_ATTRIBUTE."""

    number: int
    value: bytes


_SESSION_KEY = (_Attribute(_CKA_TOKEN, _NO), _Attribute(0x002, _YES))
"""CKA_TOKEN false, CKA_PRIVATE true."""
_SECRET = (*_SESSION_KEY, _Attribute(0x103, _YES), _Attribute(0x162, _NO))
"""And CKA_SENSITIVE true, CKA_EXTRACTABLE false."""
_ENCRYPT = _Attribute(0x104, _YES)
_SIGN = _Attribute(0x108, _YES)
_VERIFY = _Attribute(0x10A, _YES)
_SECRET_KEYS = {"aes": (0x1080, _ENCRYPT), "generic": (0x350, _SIGN)}
"""CKM_AES_KEY_GEN and CKM_GENERIC_SECRET_KEY_GEN."""


def bench_key(module: Module, session: ModuleSession, args: Mapping[str, Any]) -> dict[str, object]:
    """Create a session key of `kind` and `size` that encrypts (AES) or signs (all others), and return its handle.

    Raises:
        Refused: The token cannot create such a key.
    """
    kind = str(args.get("kind"))
    size = str(args.get("size"))
    handle = WORD()
    if kind in _SECRET_KEYS and size.isdecimal():
        number, use = _SECRET_KEYS[kind]
        wanted = (*_SECRET, use, _Attribute(0x161, bytes(WORD(int(size) // 8))))
        _generate(module, "C_GenerateKey", session, number, [wanted], handle)
    else:
        number, domain = _domain(kind, size)
        public = (*_SESSION_KEY, _VERIFY, *domain)
        private = (*_SECRET, _SIGN)
        _generate(module, "C_GenerateKeyPair", session, number, [public, private], WORD(), handle)
    return {"handle": handle.value}


def bench(module: Module, session: ModuleSession, args: Mapping[str, Any]) -> dict[str, object]:
    """Use a session key repeatedly for `seconds` in `threads` sessions, and return the count and the latencies.

    Raises:
        Refused: The key is stored on the token, or the token refuses the operation.
    """
    how = args.get("how")
    data = bytes_argument(args, "data")
    seconds = float(args.get("seconds") or 0)
    handle = int(args.get("handle") or 0)
    threads = int(args.get("threads") or 1)
    if how not in _PAIRS or not 0 < seconds <= _LONGEST or not 1 <= threads <= _MOST_THREADS:
        raise Refused("CKR_ARGUMENTS_BAD", f"cannot measure {how} for {seconds} s in {threads} threads")
    _refuse_token_key(module, session, handle)
    others = [module.open(session.slot_id) for _ in range(threads - 1)]
    try:
        works = [_prepare_work(module, each.handle, handle, how, args, data) for each in (session, *others)]
        return _measure(works, seconds)
    finally:
        for each in others:
            module.close(each)


BENCHES: Mapping[str, TokenOperation] = {"bench-key": bench_key, "bench": bench}


def _domain(kind: str, size: str) -> tuple[int, tuple[_Attribute, ...]]:
    """The mechanism that generates such a key pair, and the attributes that describe it."""
    if kind == "rsa" and size.isdecimal():
        return 0x0000, (_Attribute(0x121, bytes(WORD(int(size)))), _Attribute(0x122, b"\x01\x00\x01"))
    if kind == "ec" and size in CURVES:
        return 0x1040, (_Attribute(0x180, CURVES[size]),)
    if kind == "ed25519":
        return 0x1055, (_Attribute(0x180, ED25519),)
    raise Refused("CKR_ARGUMENTS_BAD", f"cannot measure a key of kind {kind} and size {size}")


def _generate(
    module: Module,
    name: str,
    session: ModuleSession,
    number: int,
    templates: list[tuple[_Attribute, ...]],
    *handles: ctypes.c_ulong,
) -> None:
    """Call C_GenerateKey or C_GenerateKeyPair in the conversation's own session; the keys disappear with it."""
    arguments: list[object] = [WORD(session.handle), (WORD * 3)(number, 0, 0)]
    kept = []
    for template in templates:
        packed = (WORD * (3 * len(template)))()
        for index, (attribute, value) in enumerate(template):
            buffer = ctypes.create_string_buffer(value, len(value))
            kept.append(buffer)
            packed[3 * index : 3 * index + 3] = [attribute, ctypes.addressof(buffer), len(value)]
        arguments += [packed, WORD(len(template))]
    module.call(name, *arguments, *map(ctypes.byref, handles))


def _refuse_token_key(module: Module, session: ModuleSession, handle: int) -> None:
    on_token = ctypes.create_string_buffer(_YES, 1)
    module.call("C_GetAttributeValue", session.handle, handle, (WORD * 3)(_CKA_TOKEN, ctypes.addressof(on_token), 1), 1)
    if on_token.raw != _NO:
        raise Refused("CKR_KEY_FUNCTION_NOT_PERMITTED", "only session keys may be measured")


class _Work(NamedTuple):
    """One operation with all of its arguments converted for ctypes in advance."""

    how: str
    begin: Callable[..., int]
    beginning: tuple[object, ...]
    do: Callable[..., int]
    doing: tuple[object, ...]
    length: ctypes.c_ulong
    """The buffer size before a call, the result's length after it."""
    kept: tuple[object, ...]
    """Objects that the arguments point to and that must stay alive."""


def _prepare_work(module: Module, session: int, key: int, how: str, args: Mapping[str, Any], data: bytes) -> _Work:
    ready = prepare_mechanism(args.get("mechanism") or {})
    begin, do = (module.functions[name] for name in _PAIRS[how])
    output = ctypes.create_string_buffer(_ROOM)
    length = WORD(_ROOM)
    mechanism = ready.packed()
    if ready.written is not None:
        begin = partial(_with_zero_iv, begin, ready.written)
    beginning = (_word(session), ctypes.byref(mechanism), _word(key))
    doing = (_word(session), data, _word(len(data)), ctypes.byref(output), ctypes.byref(length))
    return _Work(how, begin, beginning, do, doing, length, (ready, mechanism))


def _with_zero_iv(begin: Callable[..., int], iv: ctypes.Array[ctypes.c_char], *arguments: object) -> int:
    """Begin AES-GCM; CloudHSM takes only zeros as the IV, and overwrites them."""
    iv.raw = bytes(len(iv))
    return begin(*arguments)


def _word(value: int) -> object:
    """A CK_ULONG converted in advance, so that ctypes does not convert it in every call."""
    return WORD.from_param(value)


def _measure(works: list[_Work], seconds: float) -> dict[str, object]:
    """Run all work in parallel until the time is up; a single piece of work runs without an additional thread."""
    for work in works:
        _repeat(work, 0, 0)
    began = time.monotonic()
    samples = _SAMPLES // len(works)
    if len(works) == 1:
        told = [_repeat(works[0], began + seconds, samples)]
    else:
        from concurrent.futures import ThreadPoolExecutor

        with ThreadPoolExecutor(len(works)) as pool:
            told = list(pool.map(lambda work: _repeat(work, began + seconds, samples), works))
    spent = time.monotonic() - began
    latencies = sorted(round(each, 7) for _, kept in told for each in kept)
    return {"count": sum(count for count, _ in told), "began": began, "seconds": spent, "latencies": latencies}


def _repeat(work: _Work, end: float, samples: int) -> tuple[int, list[float]]:
    """Repeat the operation until `end`, at least once; return the count and the first `samples` latencies.

    Both calls are written out here: after a signature, Python's code is no longer in the processor's caches, so every
    additional step in this loop costs measurable time.
    """
    how, begin, beginning, do, doing, length, _ = work
    clock = time.monotonic
    latencies = []
    count = 0
    room = _ROOM
    now = clock()
    while True:
        length.value = room
        value = begin(*beginning) or do(*doing)
        if value:
            raise Refused(ckr_name(value), f"{how} failed")
        after = clock()
        if count < samples:
            latencies.append(after - now)
        now = after
        count += 1
        if now >= end:
            return count, latencies
