"""python-pkcs11 on the function list of a module."""

import ctypes
from copy import copy

import pytest

from hsmctl.agent.ckr import FUNCTIONS, RETURN_VALUES, WORD, Refused
from hsmctl.agent.inventory import Module, ModuleSession
from hsmctl.agent.operations_token import open_session


def test_every_return_value_keeps_its_name(module: Module) -> None:
    other, returned = copy(module), []
    failing = ctypes.CFUNCTYPE(WORD)(returned.pop)
    other.table = (ctypes.c_void_p * 69)(*module.table[:69])
    other.table[FUNCTIONS["C_GetSlotList"]] = ctypes.cast(failing, ctypes.c_void_p)
    for name, number in {**RETURN_VALUES, "0x800000BB": 0x800000BB}.items():
        if number:
            returned.append(number)
            with pytest.raises(Refused) as caught, open_session(other, ModuleSession(0, 0)):
                pass
            assert caught.value.ckr == f"CKR_{name}"
