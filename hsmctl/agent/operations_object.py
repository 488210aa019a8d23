"""Operations on existing objects: find, read public values, wrap, change, destroy; and the description of a token."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from hsmctl.agent.ckr import Refused, numbers
from hsmctl.agent.inventory import Module, ModuleSession, TokenOperation
from hsmctl.agent.operations_mechanism import NAMES, prepare_mechanism
from hsmctl.agent.operations_token import (
    CERTIFICATE,
    find_handle,
    find_one,
    has_names,
    open_session,
    packed,
    search_template,
    template,
)

_CKO_DATA = 0
"""The only class whose objects can have equal fingerprints and different public values."""
_PUBLIC_VALUES: Mapping[int, tuple[str, ...]] = {
    0: ("value", "application", "object_id"),
    1: ("value", "subject", "issuer", "serial_number"),
    2: ("modulus", "public_exponent", "ec_params", "ec_point", "value"),
    3: ("modulus", "public_exponent", "ec_params", "ec_point"),
    4: (),
}
"""The public values by object class. CKA_VALUE of a private or secret key is never read."""
_NUMBERS = numbers("""
    application 010 value 011 object_id 012 issuer 081 serial_number 082 subject 101 modulus 120 public_exponent 122
    ec_params 180 ec_point 181
""")
"""The numbers of those attributes, CKA_*."""
WITHOUT_PACKAGE = ("find", "read")
"""The operations that do not need python-pkcs11."""


def find(module: Module, session: ModuleSession, args: Mapping[str, Any]) -> dict[str, object]:
    """The token objects that have the attributes of `template`, as they are listed; with `most`, only so many.

    Raises:
        Refused: The template is invalid.
    """
    names = args.get("template") or {}
    handles = module.direct.find(session.handle, search_template(names))
    keys = module.reader(session).page(handles[: args.get("most")])
    return {"keys": [key for key in keys if has_names(key, names)]}


def read(module: Module, session: ModuleSession, args: Mapping[str, Any]) -> dict[str, object]:
    """The public values of one object, in hex; missing ones are left out.

    Raises:
        Refused: The object does not exist.
    """
    reference = args.get("key") or {}
    handle = find_handle(module, session, reference, any_equal=reference.get("class") != _CKO_DATA)
    names = _PUBLIC_VALUES[reference["class"]]
    values = module.reader(session).attributes(handle, [_NUMBERS[name] for name in names]) if names else []
    named_values = zip(names, values)  # noqa: B905 - Python 3.9 has no `strict`
    return {"values": {name: value.hex() for name, value in named_values if value is not None}}


def wrap(module: Module, session: ModuleSession, args: Mapping[str, Any]) -> dict[str, object]:
    """Wrap the key that `key` identifies with the key that `by` identifies.

    Raises:
        Refused: The key cannot be wrapped, or not by this key.
    """
    with open_session(module, session) as token:
        reader = module.reader(session)
        by, key = (find_one(token, reader, args.get(name) or {}) for name in ("by", "key"))
        if not hasattr(by, "wrap_key"):
            raise Refused("CKR_KEY_FUNCTION_NOT_PERMITTED", "the key has no permission to wrap")
        how = prepare_mechanism(args.get("mechanism") or {})
        wrapped = module.direct.wrap(by.session.handle, how.packed(), by.handle, key.handle)
        return {"data": wrapped.hex(), **how.reply_fields}


def destroy(module: Module, session: ModuleSession, args: Mapping[str, Any]) -> dict[str, object]:
    """Destroy the object that `key` identifies.

    Raises:
        Refused: No object or several match, or the token does not destroy it.
    """
    reference = args.get("key") or {}
    if reference.get("class") == CERTIFICATE:
        module.direct.destroy_certificate(session.handle, find_handle(module, session, reference))
        return {}
    with open_session(module, session) as token:
        find_one(token, module.reader(session), reference).destroy()
    return {}


def change(module: Module, session: ModuleSession, args: Mapping[str, Any]) -> dict[str, object]:
    """Set the attributes in `template` on the object that `key` identifies, with one C_SetAttributeValue each.

    Raises:
        Refused: The token does not change them; CloudHSM's library does only for certificates.
    """
    reader = module.reader(session)
    reference = args.get("key") or {}
    wanted = args.get("template") or {}
    # A new label or id tells equal objects apart, so any of them can get it.
    any_equal = not {"label", "id"}.isdisjoint(wanted)
    if reference.get("class") == CERTIFICATE:
        handle = find_handle(module, session, reference, any_equal=any_equal)
        module.direct.change_certificate(session.handle, handle, packed(template(wanted)))
        return {"keys": [reader.read(handle)]}
    with open_session(module, session) as token:
        item = find_one(token, reader, reference, any_equal=any_equal)
        for attribute, value in template(wanted).items():
            item[attribute] = value
        return {"keys": [reader.read(item.handle)]}


def token(module: Module, session: ModuleSession, args: Mapping[str, Any]) -> dict[str, object]:  # noqa: ARG001 - an operation
    """Describe the token and its mechanisms, with key sizes and uses (C_GetMechanismInfo)."""
    mechanisms = sorted(module.direct.mechanisms(session.slot_id))
    return {
        **module.slot(session.slot_id)._asdict(),
        "library": module.manufacturer(),
        "mechanisms": [_mechanism(module, session.slot_id, number) for number in mechanisms],
    }


DESTROYING: Mapping[str, TokenOperation] = {"destroy": destroy}
"""Operations that may remove a token object."""
CHANGING: Mapping[str, TokenOperation] = {"change": change}
"""Operations that may change a token object."""
OBJECTS: Mapping[str, TokenOperation] = {"find": find, "read": read, "wrap": wrap, "token": token, **CHANGING}
"""The other operations of this module."""


def _mechanism(module: Module, slot_id: int, mechanism: int) -> dict[str, Any]:
    """A mechanism's number, key sizes and uses. Its name is empty if python-pkcs11 has to tell it."""
    told = {"number": mechanism, "name": NAMES.get(mechanism, "")}
    try:
        least, most, flags = module.direct.mechanism_info(slot_id, mechanism)
    except Refused:
        return {**told, "least": None, "most": None, "uses": []}
    uses = [use for use, flag in _USES.items() if flags & flag]
    return {**told, "least": least, "most": most, "uses": uses}


_USES = {
    "encrypt": 0x100,
    "decrypt": 0x200,
    "digest": 0x400,
    "sign": 0x800,
    "verify": 0x2000,
    "generate": 0x8000,
    "generate_key_pair": 0x10000,
    "wrap": 0x20000,
    "unwrap": 0x40000,
    "derive": 0x80000,
}
"""CKF_*."""
