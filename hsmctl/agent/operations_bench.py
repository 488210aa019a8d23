"""The token agent's operations for `key bench`, which measure how fast a token signs or encrypts.

hsmctl first requests `bench-key`, which creates a session key that disappears with the connection, and then `bench`,
which uses the key in a loop. Keys that are stored on the token are always refused. The library is called through ctypes
with prepared arguments, because a few microseconds of Python matter when an operation takes sixty.
"""

from __future__ import annotations

import ctypes
import time
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, NamedTuple

from hsmctl.agent.ckr import WORD, Refused, ckr_name
from hsmctl.agent.curves import EC_CURVES, ED25519
from hsmctl.agent.inventory import Module, ModuleSession, TokenOperation
from hsmctl.agent.operations_mechanism import prepare_mechanism
from hsmctl.agent.operations_token import bytes_argument

_OUTPUT_BYTES = 8192
_SAMPLES = 20_000
"""Maximum number of latencies kept; operations beyond it are still counted."""
_MOST_SECONDS = 60.0
_MOST_THREADS = 64
_FUNCTION_PAIRS = {"sign": ("C_SignInit", "C_Sign"), "encrypt": ("C_EncryptInit", "C_Encrypt")}
_NO = b"\0"
_YES = b"\1"
_CKA_TOKEN = 0x001


class _TemplateEntry(NamedTuple):
    """One attribute of a template: its CKA_* number and its raw value."""

    number: int
    value: bytes


_SESSION_KEY = (_TemplateEntry(_CKA_TOKEN, _NO), _TemplateEntry(0x002, _YES))
"""CKA_TOKEN false, CKA_PRIVATE true."""
_SECRET = (*_SESSION_KEY, _TemplateEntry(0x103, _YES), _TemplateEntry(0x162, _NO))
"""The attributes of `_SESSION_KEY`, with CKA_SENSITIVE true and CKA_EXTRACTABLE false."""
_ENCRYPT = _TemplateEntry(0x104, _YES)
_SIGN = _TemplateEntry(0x108, _YES)
_VERIFY = _TemplateEntry(0x10A, _YES)
_SECRET_KEYS = {"aes": (0x1080, _ENCRYPT), "generic": (0x350, _SIGN)}
"""By kind of key, its mechanism (CKM_AES_KEY_GEN or CKM_GENERIC_SECRET_KEY_GEN) and its usage attribute."""


def bench_key(module: Module, session: ModuleSession, args: Mapping[str, Any]) -> dict[str, object]:
    """Create a session key that encrypts (AES) or signs (all others), and return its handle.

    Raises Refused if the token cannot create such a key.

    Args:
        args: Has `kind` (aes, generic, rsa, ec or ed25519) and `size`, the bits or the name of the curve.
    """
    kind = str(args.get("kind"))
    size = str(args.get("size"))
    handle = WORD()
    if kind in _SECRET_KEYS and size.isdecimal():
        mechanism, use = _SECRET_KEYS[kind]
        # 0x161 is CKA_VALUE_LEN, in bytes.
        template = (*_SECRET, use, _TemplateEntry(0x161, bytes(WORD(int(size) // 8))))
        _generate(module, "C_GenerateKey", session, mechanism, [template], handle)
    else:
        mechanism, domain = _pair_parameters(kind, size)
        public = (*_SESSION_KEY, _VERIFY, *domain)
        private = (*_SECRET, _SIGN)
        _generate(module, "C_GenerateKeyPair", session, mechanism, [public, private], WORD(), handle)
    return {"handle": handle.value}


def bench(module: Module, session: ModuleSession, args: Mapping[str, Any]) -> dict[str, object]:
    """Use a session key repeatedly, and return the number of operations and their latencies.

    Raises Refused if the key is stored on the token, or the token refuses the operation.

    Args:
        args: Has `how` (sign or encrypt), the key's `handle`, `mechanism`, `data`, `seconds`, and `threads`, each of
            which gets a session.
    """
    operation = args.get("how")
    data = bytes_argument(args, "data")
    seconds = float(args.get("seconds") or 0)
    handle = int(args.get("handle") or 0)
    threads = int(args.get("threads") or 1)
    if operation not in _FUNCTION_PAIRS or not 0 < seconds <= _MOST_SECONDS or not 1 <= threads <= _MOST_THREADS:
        raise Refused("CKR_ARGUMENTS_BAD", f"cannot measure {operation} for {seconds} s in {threads} threads")
    _refuse_token_key(module, session, handle)
    extra_sessions = [module.open(session.slot_id) for _ in range(threads - 1)]
    try:
        works = [
            _prepare_work(module, thread_session.handle, handle, operation, args, data)
            for thread_session in (session, *extra_sessions)
        ]
        return _measure(works, seconds)
    finally:
        for extra_session in extra_sessions:
            module.close(extra_session)


BENCHES: Mapping[str, TokenOperation] = {"bench-key": bench_key, "bench": bench}


def _pair_parameters(kind: str, size: str) -> tuple[int, tuple[_TemplateEntry, ...]]:
    """Return the mechanism that generates such a key pair, and the attributes for its size or curve."""
    if kind == "rsa" and size.isdecimal():
        # CKM_RSA_PKCS_KEY_PAIR_GEN, with CKA_MODULUS_BITS and CKA_PUBLIC_EXPONENT.
        return 0x0000, (_TemplateEntry(0x121, bytes(WORD(int(size)))), _TemplateEntry(0x122, b"\x01\x00\x01"))
    if kind == "ec" and size in EC_CURVES:
        # CKM_EC_KEY_PAIR_GEN, with CKA_EC_PARAMS.
        return 0x1040, (_TemplateEntry(0x180, EC_CURVES[size].oid),)
    if kind == "ed25519":
        # CKM_EC_EDWARDS_KEY_PAIR_GEN, with CKA_EC_PARAMS.
        return 0x1055, (_TemplateEntry(0x180, ED25519.printable_name),)
    raise Refused("CKR_ARGUMENTS_BAD", f"cannot measure a key of kind {kind} and size {size}")


def _generate(
    module: Module,
    name: str,
    session: ModuleSession,
    mechanism: int,
    templates: list[tuple[_TemplateEntry, ...]],
    *handles: ctypes.c_ulong,
) -> None:
    """Call C_GenerateKey or C_GenerateKeyPair in the conversation's own session; the keys disappear with it."""
    arguments: list[object] = [WORD(session.handle), (WORD * 3)(mechanism, 0, 0)]
    buffers = []
    for template in templates:
        packed = (WORD * (3 * len(template)))()
        for index, (attribute, value) in enumerate(template):
            buffer = ctypes.create_string_buffer(value, len(value))
            buffers.append(buffer)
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
    """The operation: sign or encrypt."""
    begin: Callable[..., int]
    """C_SignInit or C_EncryptInit."""
    beginning: tuple[object, ...]
    """The arguments of `begin`."""
    do: Callable[..., int]
    """C_Sign or C_Encrypt."""
    doing: tuple[object, ...]
    """The arguments of `do`."""
    length: ctypes.c_ulong
    """The buffer size before a call, the result's length after it."""
    kept: tuple[object, ...]
    """Objects that the arguments point to and that must stay alive."""


def _prepare_work(
    module: Module, session: int, key: int, operation: str, args: Mapping[str, Any], data: bytes
) -> _Work:
    prepared = prepare_mechanism(args.get("mechanism") or {})
    begin, perform = (module.functions[name] for name in _FUNCTION_PAIRS[operation])
    output = ctypes.create_string_buffer(_OUTPUT_BYTES)
    length = WORD(_OUTPUT_BYTES)
    mechanism = prepared.packed()
    # Only AES-GCM has this buffer, into which the token writes its IV.
    if prepared.written is not None:
        begin = partial(_with_zero_iv, begin, prepared.written)
    begin_arguments = (_word(session), ctypes.byref(mechanism), _word(key))
    perform_arguments = (_word(session), data, _word(len(data)), ctypes.byref(output), ctypes.byref(length))
    return _Work(operation, begin, begin_arguments, perform, perform_arguments, length, (prepared, mechanism))


def _with_zero_iv(begin: Callable[..., int], iv: ctypes.Array[ctypes.c_char], *arguments: object) -> int:
    """Zero the IV and begin AES-GCM. CloudHSM accepts only zeros as the IV, and overwrites them."""
    iv.raw = bytes(len(iv))
    return begin(*arguments)


def _word(value: int) -> object:
    """Convert a number to a CK_ULONG argument in advance, so that ctypes need not do so in every call."""
    return WORD.from_param(value)


def _measure(works: list[_Work], seconds: float) -> dict[str, object]:
    """Warm up, then repeat each piece of work on its own thread until the time is up, and merge the results.

    A single piece of work runs on the calling thread.
    """
    for work in works:
        _repeat(work, 0, 0)
    began = time.monotonic()
    samples = _SAMPLES // len(works)
    if len(works) == 1:
        results = [_repeat(works[0], began + seconds, samples)]
    else:
        from concurrent.futures import ThreadPoolExecutor

        with ThreadPoolExecutor(len(works)) as pool:
            results = list(pool.map(lambda work: _repeat(work, began + seconds, samples), works))
    spent = time.monotonic() - began
    latencies = sorted(round(latency, 7) for _, thread_latencies in results for latency in thread_latencies)
    return {"count": sum(count for count, _ in results), "began": began, "seconds": spent, "latencies": latencies}


def _repeat(work: _Work, end: float, samples: int) -> tuple[int, list[float]]:
    """Repeat the operation until `end`, at least once; return the count and the first `samples` latencies.

    Both calls are written out here: after a signature, Python's code is no longer in the processor's caches, so every
    additional step in this loop costs measurable time.
    """
    operation, begin, begin_arguments, perform, perform_arguments, length, _ = work
    clock = time.monotonic
    latencies = []
    count = 0
    output_bytes = _OUTPUT_BYTES
    now = clock()
    while True:
        length.value = output_bytes
        value = begin(*begin_arguments) or perform(*perform_arguments)
        if value:
            raise Refused(ckr_name(value), f"{operation} failed")
        after = clock()
        if count < samples:
            latencies.append(after - now)
        now = after
        count += 1
        if now >= end:
            return count, latencies
