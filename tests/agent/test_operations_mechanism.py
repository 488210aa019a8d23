"""Mechanism parameters that python-pkcs11 does not support."""

import ctypes

import pytest
from pkcs11 import KeyType

from hsmctl.agent.ckr import Refused
from hsmctl.agent.operations_mechanism import prepare_mechanism
from hsmctl.agent.operations_token import MONTGOMERY, learn_key_types


class HkdfParams(ctypes.Structure):
    """CK_HKDF_PARAMS (PKCS#11 3.1, 6.62.3)."""

    _fields_ = (
        ("extract", ctypes.c_ubyte),
        ("expand", ctypes.c_ubyte),
        ("hash", ctypes.c_ulong),
        ("salt_type", ctypes.c_ulong),
        ("salt", ctypes.c_void_p),
        ("salt_length", ctypes.c_ulong),
        ("salt_key", ctypes.c_ulong),
        ("info", ctypes.c_void_p),
        ("info_length", ctypes.c_ulong),
    )


@pytest.mark.parametrize("salt", [b"", b"\x01\x02\x03"])
def test_hkdf_parameters_include_salt_and_info(salt: bytes) -> None:
    ready = prepare_mechanism(
        {"name": "HKDF_DERIVE", "hash": "sha384", "hkdf_salt": salt.hex(), "info": b"for this".hex()}
    )
    assert ready.parameter is not None
    told = HkdfParams.from_buffer_copy(ready.parameter)
    assert len(ready.parameter) == ctypes.sizeof(HkdfParams)
    assert (int(ready.mechanism), told.extract, told.expand, told.hash, told.salt_key) == (0x402A, 1, 1, 0x260, 0)
    assert (told.salt_type, told.salt_length) == ((2, 3) if salt else (1, 0))
    assert (ctypes.string_at(told.salt, told.salt_length) if salt else b"") == salt
    assert ctypes.string_at(told.info, told.info_length) == b"for this"


def test_an_unknown_hash_is_refused() -> None:
    with pytest.raises(Refused, match="invalid parameters for HKDF_DERIVE"):
        prepare_mechanism({"name": "HKDF_DERIVE", "hash": "md5"})


def test_montgomery_keys_have_a_key_type() -> None:
    learn_key_types()
    assert KeyType(MONTGOMERY).name == "EC_MONTGOMERY"
