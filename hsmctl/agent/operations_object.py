"""The token agent's operations on existing objects: find, read public values, wrap, change and destroy.

The arguments `key` and `by` identify an object by its class, id, label, flags and fingerprint, and not by a handle.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from hsmctl.agent.ckr import Refused, numbers
from hsmctl.agent.inventory import Module, ModuleSession, TokenOperation
from hsmctl.agent.key_constraints import read_constraints
from hsmctl.agent.operations_mechanism import NAMES, prepare_mechanism
from hsmctl.agent.operations_token import (
    CERTIFICATE,
    find_handle,
    find_one,
    has_names,
    open_session,
    pack_template,
    search_template,
    template,
)

_CKO_DATA = 0
"""The only class whose objects can have equal fingerprints and different public values."""
_CKO_CERTIFICATE = 1
_PUBLIC_VALUES: Mapping[int, tuple[str, ...]] = {
    0: ("value", "application", "object_id"),
    1: ("value", "subject", "issuer", "serial_number"),
    2: ("modulus", "public_exponent", "ec_params", "ec_point", "value"),
    3: ("modulus", "public_exponent", "ec_params", "ec_point"),
    4: (),
}
"""The public values by object class: data, certificate, public key, private key and secret key. CKA_VALUE of a private
or secret key is never read."""
_NUMBERS = numbers("""
    application 010 value 011 object_id 012 issuer 081 serial_number 082 subject 101 modulus 120 public_exponent 122
    ec_params 180 ec_point 181
""")
"""The CKA_* numbers of the attributes in `_PUBLIC_VALUES`."""
WITHOUT_PACKAGE = ("find", "read")
"""The operations that do not need python-pkcs11."""


def find(module: Module, session: ModuleSession, args: Mapping[str, Any]) -> dict[str, object]:
    """Reply in `keys` with the descriptions of the token objects that match the argument `template`.

    The argument `most`, if it is given, limits their number.

    Raises Refused if the template is invalid.
    """
    search_attributes = args.get("template") or {}
    handles = module.direct.find(session.handle, search_template(search_attributes), args.get("most"))
    only_certificates = search_attributes.get("class") == _CKO_CERTIFICATE
    keys = module.reader(session, only_certificates=only_certificates).page(handles)
    # An empty id or label cannot be searched for, so `has_names` compares it now. It also drops deleted objects.
    return {"keys": [key for key in keys if has_names(key, search_attributes)]}


def read(module: Module, session: ModuleSession, args: Mapping[str, Any]) -> dict[str, object]:
    """Reply in `values` with the public values of the object that `key` identifies, in hex.

    Values that the object lacks are left out. If several objects match, they have the same public values, so any of
    them is read. Data objects are the exception, and must match exactly once.

    With the argument `constraints`, the reply has those of `read_constraints` instead.

    Raises Refused if the object does not exist.
    """
    reference = args.get("key") or {}
    handle = find_handle(module, session, reference, any_equal=reference.get("class") != _CKO_DATA)
    if args.get("constraints"):
        return {"constraints": read_constraints(module.direct, session.handle, handle, reference["class"])}
    names = _PUBLIC_VALUES[reference["class"]]
    values = module.reader(session).attributes(handle, [_NUMBERS[name] for name in names]) if names else []
    named_values = zip(names, values)
    return {"values": {name: value.hex() for name, value in named_values if value is not None}}


def wrap(module: Module, session: ModuleSession, args: Mapping[str, Any]) -> dict[str, object]:
    """Wrap the key that `key` identifies with the key that `by` identifies.

    Raises:
        Refused: The key cannot be wrapped, or not by this key.
    """
    with open_session(module, session) as token:
        reader = module.reader(session)
        wrapping_key, key = (find_one(token, reader, args.get(name) or {}) for name in ("by", "key"))
        if not hasattr(wrapping_key, "wrap_key"):
            raise Refused("CKR_KEY_FUNCTION_NOT_PERMITTED", "the key has no permission to wrap")
        mechanism = prepare_mechanism(args.get("mechanism") or {})
        wrapped = module.direct.wrap(wrapping_key.session.handle, mechanism.packed(), wrapping_key.handle, key.handle)
        return {"data": wrapped.hex(), **mechanism.reply_fields}


def destroy(module: Module, session: ModuleSession, args: Mapping[str, Any]) -> dict[str, object]:
    """Destroy the object that `key` identifies.

    Raises:
        Refused: No object or several match, or the token does not destroy it.
    """
    reference = args.get("key") or {}
    # python-pkcs11 would read a certificate many times, and CloudHSM throttles such reads.
    if reference.get("class") == CERTIFICATE:
        module.direct.destroy_certificate(session.handle, find_handle(module, session, reference))
        return {}
    with open_session(module, session) as token:
        find_one(token, module.reader(session), reference).destroy()
    return {}


def change(module: Module, session: ModuleSession, args: Mapping[str, Any]) -> dict[str, object]:
    """Set the attributes in `template` on the object that `key` identifies, with one C_SetAttributeValue each.

    The reply has the object's new description in `keys`. A certificate is instead changed with one direct call of the
    library. If the label or id changes, any of several identical objects is taken, because renaming one is the way to
    tell them apart.

    Raises Refused if the token does not change the attributes; CloudHSM's library does only for certificates.
    """
    reader = module.reader(session)
    reference = args.get("key") or {}
    new_attributes = args.get("template") or {}
    # A new label or id tells equal objects apart, so any of them can get it.
    any_equal = not {"label", "id"}.isdisjoint(new_attributes)
    if reference.get("class") == CERTIFICATE:
        handle = find_handle(module, session, reference, any_equal=any_equal)
        module.direct.change_certificate(session.handle, handle, pack_template(template(new_attributes)))
        return {"keys": [reader.read(handle)]}
    with open_session(module, session) as token:
        token_object = find_one(token, reader, reference, any_equal=any_equal)
        for attribute, value in template(new_attributes).items():
            token_object[attribute] = value
        return {"keys": [reader.read(token_object.handle)]}


def token(module: Module, session: ModuleSession, args: Mapping[str, Any]) -> dict[str, object]:  # noqa: ARG001 - an operation
    """Describe the token and its mechanisms, with key sizes and uses (C_GetMechanismInfo)."""
    mechanisms = sorted(module.direct.mechanisms(session.slot_id))
    return {
        **module.slot(session.slot_id)._asdict(),
        "library": module.manufacturer(),
        "mechanisms": [_describe_mechanism(module, session.slot_id, number) for number in mechanisms],
    }


DESTROYING: Mapping[str, TokenOperation] = {"destroy": destroy}
"""Operations that may remove a token object."""
CHANGING: Mapping[str, TokenOperation] = {"change": change}
"""Operations that may change a token object."""
OBJECTS: Mapping[str, TokenOperation] = {"find": find, "read": read, "wrap": wrap, "token": token, **CHANGING}
"""All operations of this module except `destroy`."""


def _describe_mechanism(module: Module, slot_id: int, mechanism: int) -> dict[str, Any]:
    """Return a mechanism's number, key sizes and uses.

    The name is set only for mechanisms that python-pkcs11 may not know; hsmctl looks up the others.
    """
    description = {"number": mechanism, "name": NAMES.get(mechanism, "")}
    try:
        least, most, flags = module.direct.mechanism_info(slot_id, mechanism)
    except Refused:
        return {**description, "least": None, "most": None, "uses": []}
    uses = [use for use, flag in _USES.items() if flags & flag]
    return {**description, "least": least, "most": most, "uses": uses}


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
"""The CKF_* flag of CK_MECHANISM_INFO for each use."""
