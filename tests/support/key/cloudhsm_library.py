"""A token agent whose SoftHSM answers like the PKCS#11 library of CloudHSM's SDK 5.18.

Functions in SoftHSM's function list are replaced before the agent reads it. SoftHSM has no ML-DSA, so an Ed25519 key
stands behind those mechanisms: only their numbers and templates are tested.
"""

import ctypes
import os
import sys
from copy import copy
from functools import partial

from hsmctl.agent.__main__ import main

WORD = ctypes.c_ulong
VENDOR = 0x80000000
EDWARDS_GENERATE, EDDSA, GCM, KEY_WRAP, KEY_WRAP_PAD = 0x1055, 0x1057, 0x1087, 0x2109, 0x210A
ML_DSA_GENERATE, ML_DSA, PARAMETER_SET = VENDOR | 0x1C, VENDOR | 0x1D, VENDOR | 0x61D
KEY_TYPE, EC_PARAMS, EC_POINT, LABEL = 0x100, 0x180, 0x181, 0x3
MECHANISM_INVALID, PARAMETER_INVALID, DATA_LEN_RANGE = 0x70, 0x71, 0x21
OWN = {VENDOR | EDDSA: EDDSA, ML_DSA: EDDSA, VENDOR | KEY_WRAP: KEY_WRAP, VENDOR | 0x216F: KEY_WRAP_PAD}
"""SoftHSM's mechanisms by CloudHSM's numbers; their standard numbers are refused."""
ED25519 = ctypes.create_string_buffer(bytes.fromhex("06032b6570"), 5)
KEPT = []


def words(address, count=3):
    return (WORD * count).from_address(address)


def attributes(address, count):
    entries = (words(address + 3 * ctypes.sizeof(WORD) * place) for place in range(count))
    return {entry[0]: entry for entry in entries}


def value(entry):
    return ctypes.string_at(entry[1], entry[2]) if entry and entry[1] and entry[2] < 4096 else b""


def mechanism_list(original, slot, out, count):
    listed, length = (WORD * 200)(), WORD(200)
    original(slot, ctypes.addressof(listed), ctypes.addressof(length))
    numbers = sorted({*listed[: length.value], *OWN, ML_DSA_GENERATE, VENDOR | GCM} - {EDDSA, EDWARDS_GENERATE})
    words(count)[0] = len(numbers)
    if out:
        words(out, len(numbers))[:] = numbers
    return 0


def with_own_mechanism(original, session, mechanism, *rest):
    fields = words(mechanism)
    if fields[0] in OWN.values():
        return MECHANISM_INVALID
    translated = (WORD * 3)(OWN.get(fields[0], fields[0]), *fields[1:])
    return original(session, ctypes.addressof(translated), *rest)


def generate_pair(original, session, mechanism, public, public_count, private, private_count, *handles):
    # The caller frees what its templates point to, so only copies are changed.
    copies = copy(words(public, 3 * public_count)), copy(words(private, 3 * private_count))
    public, private = map(ctypes.addressof, copies)
    fields, wanted = words(mechanism), attributes(public, public_count)
    if fields[0] == EDWARDS_GENERATE:
        return MECHANISM_INVALID
    if fields[0] == ML_DSA_GENERATE:
        hidden = attributes(private, private_count)
        wanted[PARAMETER_SET][:] = EC_PARAMS, ctypes.addressof(ED25519), 5
        hidden[PARAMETER_SET][:] = hidden[LABEL][:]
    if value(attributes(public, public_count).get(EC_PARAMS)) == ED25519.raw:
        fields[0] = EDWARDS_GENERATE
    return original(session, mechanism, public, public_count, private, private_count, *handles)


def get_attributes(original, session, handle, template, count):
    result, found = original(session, handle, template, count), attributes(template, count)
    if value(found.get(KEY_TYPE)) == bytes(WORD(0x40)):
        is_ml_dsa = value(found.get(LABEL)) == b"ml-dsa"
        words(found[KEY_TYPE][1])[0] = VENDOR | 0x4A if is_ml_dsa else 0x3
        if is_ml_dsa and EC_PARAMS in found:
            found[EC_PARAMS][2] = -1
    point = found.get(EC_POINT)
    if point and point[2] == 34:
        if point[1]:
            ctypes.memmove(point[1], bytes.fromhex("302a300506032b6570032100") + value(point)[2:], 44)
        point[2] = 44
    return result


def begin_encryption(original, session, mechanism, key):
    if words(mechanism)[0] == GCM:
        iv, length, _ = words(words(mechanism)[1])
        if ctypes.string_at(iv, length) != bytes(12):
            return PARAMETER_INVALID
        ctypes.memmove(iv, os.urandom(12), 12)
    return original(session, mechanism, key)


def limited(original, session, data, length, *rest):
    return DATA_LEN_RANGE if length > 16_272 else original(session, data, length, *rest)


def derive(original, *arguments):
    """Plain ECDH works only while a file stands for the option of configure-pkcs11."""
    return original(*arguments) if os.access("ecdh-without-kdf", os.F_OK) else PARAMETER_INVALID


REPLACED = {
    0x08: (mechanism_list, 3),
    0x19: (get_attributes, 4),
    0x1E: (begin_encryption, 3),
    0x1F: (limited, 5),
    0x23: (limited, 5),
    0x2B: (with_own_mechanism, 3),
    0x31: (with_own_mechanism, 3),
    0x3C: (generate_pair, 8),
    0x3D: (with_own_mechanism, 6),
    0x3E: (with_own_mechanism, 8),
    0x3F: (derive, 6),
}
"""The function and the number of its arguments, by its index in CK_FUNCTION_LIST."""

if __name__ == "__main__":
    table = ctypes.POINTER(ctypes.c_void_p)()
    ctypes.CDLL(sys.argv[1]).C_GetFunctionList(ctypes.byref(table))
    for index, (function, arity) in REPLACED.items():
        signature = ctypes.CFUNCTYPE(WORD, *[WORD] * arity)
        KEPT.append(signature(partial(function, signature(table[index]))))
        table[index] = ctypes.cast(KEPT[-1], ctypes.c_void_p)
    main(*sys.argv[1:])
