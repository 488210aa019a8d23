"""Helpers for the token agent's operations: python-pkcs11 sessions, templates, and finding one object.

The agent has already loaded and initialized the PKCS#11 library (`Module`), and python-pkcs11 is attached to it. A
request identifies an object by a reference: its class, id and label, its fingerprint (`material`) and its flags
(`attributes`).

This file works around five problems of python-pkcs11. Its C_Initialize requests no locks, so it is never called. It
asks for a function list of its own, which behind p11-kit is another connection without a login, so it is given the
module's. Closing a session that was opened with a PIN logs out the whole token, so sessions are opened without one. It
expects labels to be UTF-8, so labels are handled as bytes. A search that is not finished blocks the next, so every
search is read to the end.
"""

from __future__ import annotations

import ctypes
import struct
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import cache
from typing import TYPE_CHECKING, Any, cast

from hsmctl.agent.ckr import NOT_LOADED, RETURN_VALUES, Refused, ckr_name, numbers
from hsmctl.agent.inventory import Module, ModuleSession
from hsmctl.agent.key_constraints import CONSTRAINTS, MECHANISMS, pack_entries
from hsmctl.agent.object_reader import CKK_CLOUDHSM_ML_DSA, ObjectReader

if TYPE_CHECKING:
    import pkcs11
    from pkcs11._pkcs11 import lib
    from pkcs11.attributes import AttributeMapper

CERTIFICATE = 1
"""CKO_CERTIFICATE."""
MONTGOMERY = 0x41
"""CKK_EC_MONTGOMERY."""
ML_DSA = 0x4A
"""CKK_ML_DSA."""
_KEY_TYPES = {"EC_MONTGOMERY": MONTGOMERY, "HKDF": 0x42, "ML_DSA": ML_DSA, "CLOUDHSM_ML_DSA": CKK_CLOUDHSM_ML_DSA}
"""Key types of PKCS#11 3.2 and of CloudHSM that not every python-pkcs11 names; they are added to its enum."""
PARAMETER_SET = cast("pkcs11.Attribute", 0x61D)
"""CKA_PARAMETER_SET."""
CLOUDHSM_PARAMETER_SET = cast("pkcs11.Attribute", 0x8000061D)
"""UNCONFIRMED: the number of CKA_PARAMETER_SET with the vendor bit, like CloudHSM's mechanisms."""
_NSS_DB = cast("pkcs11.Attribute", 0xD5A0DB00)
"""CKA_NSS_DB, `nss_db` in requests: the public value of a private key. NSS unwraps an EC key only with it."""
_DESTROYABLE = cast("pkcs11.Attribute", 0x172)
_CONSTRAINTS = cast("Mapping[str, pkcs11.Attribute]", CONSTRAINTS)
_UNNAMED = {"nss_db": _NSS_DB, "destroyable": _DESTROYABLE, **_CONSTRAINTS}
"""Attributes of requests that not every python-pkcs11 names."""
_CKA_TOKEN = 0x001
_NAMES = ("class", "id", "label")
"""The attributes that name an object."""
_SEARCHABLE = numbers("class 000 id 102 label 003 key_type 100 check_value 090 modulus 120 ec_point 181 unwrap 107")
"""The attributes that a search may use, with their CKA_* numbers."""
Template = dict["pkcs11.Attribute", Any]
_BYTES = (
    "LABEL",
    "ID",
    "VALUE",
    "MODULUS",
    "PUBLIC_EXPONENT",
    "PRIVATE_EXPONENT",
    "PRIME_1",
    "PRIME_2",
    "EXPONENT_1",
    "EXPONENT_2",
    "COEFFICIENT",
    "EC_PARAMS",
    "EC_POINT",
    "SUBJECT",
    "ISSUER",
    "SERIAL_NUMBER",
    "APPLICATION",
    "OBJECT_ID",
)
"""Attributes whose values are bytes, sent as hex. Labels are included, although python-pkcs11 treats them as text."""

_REGULAR = {name.replace("_", ""): name for name in RETURN_VALUES}
"""Return values by the name of python-pkcs11's exception, in upper case."""
_IRREGULAR = {
    "AnotherUserAlreadyLoggedIn": "USER_ANOTHER_ALREADY_LOGGED_IN",
    "FunctionCancelled": "FUNCTION_CANCELED",
    "TokenNotRecognised": "TOKEN_NOT_RECOGNIZED",
    "Buffer was too small": "BUFFER_TOO_SMALL",
    "Initialisation error (already initialized)": "CRYPTOKI_ALREADY_INITIALIZED",
    "Initialisation error (not initialized)": "CRYPTOKI_NOT_INITIALIZED",
    "Parallel not supported": "SESSION_PARALLEL_NOT_SUPPORTED",
    "User type invalid": "USER_TYPE_INVALID",
}
"""Return values whose exception has another name, or only a message."""
_UNMAPPED = "Unmapped error code "


@contextmanager
def open_session(module: Module, session: ModuleSession) -> Iterator[pkcs11.Session]:
    """Open a read/write python-pkcs11 session on the token that `session` is logged in to.

    Errors of python-pkcs11 inside the `with` block become Refused.
    """
    from pkcs11 import PKCS11Error

    learn_key_types()
    try:
        slot = next(slot for slot in _attach_library(module).get_slots() if slot.slot_id == session.slot_id)
        with slot.get_token().open(rw=True, attribute_mapper=_attribute_mapper()) as pkcs11_session:
            yield pkcs11_session
    except StopIteration:
        raise Refused("CKR_TOKEN_NOT_PRESENT", f"the token in slot {session.slot_id} is gone") from None
    except PKCS11Error as error:
        raise Refused(ckr_of(error), "the library refused") from error


def template(raw: Mapping[str, Any]) -> Template:
    """Convert attributes from a request (lower-case names; booleans, numbers or hex) to python-pkcs11's form.

    Raises:
        Refused: An attribute is unknown, or its value has the wrong type.
    """
    from pkcs11 import Attribute

    # When it unwraps or derives a key, SoftHSM refuses every attribute that follows CKA_MODIFIABLE=false.
    names = sorted(raw, key=lambda name: name == "modifiable")
    try:
        values = {_UNNAMED.get(name) or Attribute[name.upper()]: _decode_value(name, raw[name]) for name in names}
        for attribute, value in values.items():
            # If python-pkcs11 cannot pack a value, it frees memory it never allocated, which ends the process. So test
            # first.
            _attribute_mapper().pack_attribute(attribute, value)
    except (AttributeError, KeyError, NotImplementedError, TypeError, ValueError, struct.error) as error:
        raise Refused("CKR_ARGUMENTS_BAD", f"invalid attributes: {error!r}") from error
    return values


def pack_template(wanted: Template) -> dict[int, bytes]:
    """Convert a template of python-pkcs11 to raw values by CKA_* number, as the C interface takes them."""
    return {int(attribute): _attribute_mapper().pack_attribute(attribute, value) for attribute, value in wanted.items()}


def search_template(names: Mapping[str, Any]) -> dict[int, bytes]:
    """Return the raw template that finds token objects by `_SEARCHABLE` attributes, without python-pkcs11.

    A library may refuse to search for an empty id or label, so these are left out; the caller compares them with
    `has_names`.

    Raises Refused for any other attribute, or a value of the wrong type.
    """
    raw_template = {_CKA_TOKEN: b"\1"}
    try:
        for name, value in _without_empty_values(names).items():
            raw_template[_SEARCHABLE[name]] = _search_value(name, value)
    except (KeyError, TypeError, ValueError, struct.error) as error:
        raise Refused("CKR_ARGUMENTS_BAD", f"invalid attributes: {error!r}") from error
    return raw_template


def _search_value(name: str, value: Any) -> bytes:  # noqa: ANN401 - JSON
    if name in ("class", "key_type"):
        return struct.pack("L", value)
    if name == "unwrap":
        return struct.pack("?", value)
    return bytes.fromhex(value)


def has_names(key: Mapping[str, Any] | None, names: Mapping[str, Any]) -> bool:
    """Return whether a found object still exists, and has the empty id or label that the search left out.

    Args:
        key: The object as a listing shows it, with id and label in hex; None if it is gone.
        names: The attributes that were asked for.
    """
    return key is not None and not any(key[name] for name in _NAMES if names.get(name) == "")


def _without_empty_values(names: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in names.items() if value != ""}


def find_one(
    session: pkcs11.Session, reader: ObjectReader, reference: Mapping[str, Any], *, any_equal: bool = False
) -> Any:  # noqa: ANN401 - of python-pkcs11's many classes
    """Return the one object that matches a reference's class, id and label.

    The fingerprint must match too, if the reference has one or several objects match. If several remain, their flags
    decide. The reference may also have `narrowed_by`, attributes that shorten the search, and `any_equal`.

    Raises Refused if no object or several match, so that nothing is done to the wrong object.

    Args:
        any_equal: Whether to take any of several objects that cannot be told apart.
    """
    from pkcs11 import PKCS11Error

    objects_by_handle: dict[int, Any] = {}

    def search(attributes: Mapping[str, Any]) -> list[int]:
        try:
            objects: list[Any] = [*session.get_objects(template({**_without_empty_values(attributes), "token": True}))]
        except PKCS11Error as error:
            raise Refused(ckr_of(error), "the library refused") from error
        objects_by_handle.update((item.handle, item) for item in objects)
        return [item.handle for item in objects]

    return objects_by_handle[_search_handle(search, reader, reference, any_equal=any_equal)]


def find_handle(
    module: Module, session: ModuleSession, reference: Mapping[str, Any], *, any_equal: bool = False
) -> int:
    """Return the handle of the object that `find_one` would find, without python-pkcs11."""

    def search(attributes: Mapping[str, Any]) -> list[int]:
        return module.direct.find(session.handle, search_template(attributes))

    return _search_handle(search, module.reader(session), reference, any_equal=any_equal)


def _search_handle(
    search: Callable[[Mapping[str, Any]], list[int]],
    reader: ObjectReader,
    reference: Mapping[str, Any],
    *,
    any_equal: bool,
) -> int:
    """Try the narrow search first. A library may refuse its attributes, or find nothing by them."""
    names = {name: reference.get(name) for name in _NAMES}
    any_equal = any_equal or bool(reference.get("any_equal"))
    if narrowed_by := reference.get("narrowed_by"):
        with suppress(Refused):
            return _choose_handle(search({**names, **narrowed_by}), reader, reference, any_equal=any_equal)
    return _choose_handle(search(names), reader, reference, any_equal=any_equal)


def _choose_handle(handles: list[int], reader: ObjectReader, reference: Mapping[str, Any], *, any_equal: bool) -> int:
    """Narrow the results of a search to one handle, as `find_one` describes."""
    fingerprint = reference.get("material")
    if "" in (reference.get("id"), reference.get("label")):
        handles = [handle for handle in handles if has_names(reader.read(handle), reference)]
    if len(handles) > 1 or fingerprint:
        handles = [handle for handle in handles if _has_fingerprint(reader.read(handle), fingerprint)]
    if len(handles) > 1:
        flags = reference.get("attributes")
        handles = [handle for handle in handles if (reader.read(handle) or {}).get("attributes") == flags] or handles
    if len(handles) != 1 and not (handles and any_equal):
        raise Refused("CKR_OBJECT_HANDLE_INVALID", f"{len(handles) or 'no'} objects match")
    return handles[0]


def bytes_argument(args: Mapping[str, Any], name: str) -> bytes:
    """Read an argument that is sent in hex.

    Raises:
        Refused: It is missing or not hexadecimal.
    """
    try:
        return bytes.fromhex(args[name])
    except (KeyError, TypeError, ValueError) as error:
        raise Refused("CKR_ARGUMENTS_BAD", f"{name} must be given in hex") from error


def ckr_of(error: pkcs11.PKCS11Error) -> str:
    """Return the name of the return value for which python-pkcs11 raised this error."""
    text = str(error)
    kind = type(error).__name__
    if text.startswith(_UNMAPPED):
        return ckr_name(int(text.removeprefix(_UNMAPPED), 16))
    name = _IRREGULAR.get(kind) or _IRREGULAR.get(text.partition(".")[0]) or _REGULAR.get(kind.upper())
    return f"CKR_{name or 'GENERAL_ERROR'}"


def _decode_value(name: str, value: object) -> object:
    """Convert an attribute's JSON value: a text is hex, and a number or boolean stays as it is."""
    if isinstance(value, str):
        return bytes.fromhex(value)
    if isinstance(value, int) and name.upper() not in _BYTES:
        return value
    raise TypeError(f"{name} cannot be a {type(value).__name__}")


def _has_fingerprint(key: Mapping[str, Any] | None, material: Mapping[str, str] | None) -> bool:
    """Return whether the object exists and has this fingerprint; None matches an object without one."""
    return key is not None and key["material"] == material


@cache
def learn_key_types() -> None:
    """Add the key types that python-pkcs11 does not name to its enum."""
    from pkcs11 import KeyType

    for name, number in _KEY_TYPES.items():
        if number not in KeyType._value2member_map_:
            member = int.__new__(KeyType, number)
            member._name_ = name
            member._value_ = number
            KeyType._value2member_map_[number] = member


@cache
def _attribute_mapper() -> AttributeMapper:
    """Return python-pkcs11's attribute conversion, with labels as bytes, and classes and key types as numbers."""
    from pkcs11 import Attribute
    from pkcs11.attributes import AttributeMapper

    mapper = AttributeMapper()
    for name in _BYTES:
        mapper.register_handler(Attribute[name], lambda value: value.encode() if value == "" else bytes(value), bytes)
    for attribute in (Attribute.CLASS, Attribute.KEY_TYPE, PARAMETER_SET, CLOUDHSM_PARAMETER_SET):
        mapper.register_handler(attribute, struct.Struct("L").pack, lambda value: struct.unpack("L", value)[0])
    mapper.register_handler(_NSS_DB, bytes, bytes)
    mapper.register_handler(_DESTROYABLE, struct.Struct("?").pack, any)
    for attribute in _CONSTRAINTS.values():
        mapper.register_handler(attribute, bytes if attribute == MECHANISMS else pack_entries, bytes)
    return mapper


@cache
def _attach_library(module: Module) -> lib:
    """Return a python-pkcs11 library object that calls the function list of the initialized module.

    python-pkcs11 has no argument for the list, so it is written into the object's first field.

    Raises Refused if this version of python-pkcs11 has other fields.
    """
    from pkcs11._pkcs11 import lib

    library = lib.__new__(lib, module.path)  # type: ignore[call-arg]  # loads it, without C_Initialize
    # In CPython, `id` is the object's address, and its first field lies right behind the object header.
    field = ctypes.c_void_p.from_address(id(library) + object.__basicsize__)
    module_table = ctypes.cast(module.table, ctypes.c_void_p)
    if field.value != module_table.value:
        # Count the pointers in the base class, which holds only function lists, before writing to that memory.
        function_lists = (lib.__mro__[1].__basicsize__ - object.__basicsize__) // ctypes.sizeof(field)
        if function_lists not in (1, 3):  # 0.10 added those of PKCS#11 3.0 and 3.2
            raise Refused(NOT_LOADED, f"this version of python-pkcs11 cannot use {module.path}")
        field.value = module_table.value
    return library
