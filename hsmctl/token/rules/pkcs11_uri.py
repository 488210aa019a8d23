"""PKCS#11 URIs (RFC 7512), which identify a token or an object in one line, for any bytes in its label.

Attributes are kept as bytes. A PIN in a URI is an error, because the URI would be written to logs.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from urllib.parse import quote_from_bytes, unquote_to_bytes

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import UsageError
from hsmctl.token.rules.key import LONGEST_LABEL, Identity, Key, Material, ObjectClass

SCHEME = "pkcs11:"
_TYPES: Mapping[bytes, ObjectClass] = {
    b"cert": ObjectClass.CERTIFICATE,
    b"data": ObjectClass.DATA,
    b"private": ObjectClass.PRIVATE,
    b"public": ObjectClass.PUBLIC,
    b"secret-key": ObjectClass.SECRET,
}
_NAMES = {object_class: name.decode() for name, object_class in _TYPES.items()}
_PATH = (
    *("token", "manufacturer", "serial", "model", "object", "type", "id"),
    *("library-manufacturer", "library-version", "library-description"),
    *("slot-description", "slot-id", "slot-manufacturer"),
)
"""The path attributes (section 2.3)."""
_QUERY = ("module-name", "module-path", "x-fingerprint")
_SHARED = "shared-"
_NONE = "none"
"""Parts of `x-fingerprint`: several objects have it; the object has no fingerprint."""
_SAFE = ":[]@!$'()*+,=&"
"""Characters that need no encoding in a value, beside letters, digits and `_.-~` (section 2.3: pk11-path-chars)."""
_PLAIN = re.compile(rb"[\w.~-]*")


@dataclass(frozen=True, slots=True, kw_only=True)
class Uri:
    """The attributes of a URI; None matches any value."""

    token: bytes | None = None
    serial: bytes | None = None
    manufacturer: bytes | None = None
    model: bytes | None = None
    label: bytes | None = None
    """CKA_LABEL, the URI's `object`."""
    key_id: bytes | None = None
    object_class: ObjectClass | None = None
    slot_id: int | None = None
    module_path: bytes | None = None
    fingerprint: str = ""
    """What `fingerprints_for_uris` wrote; an attribute of hsmctl for objects that share class, id and label."""

    @classmethod
    def parse(cls, text: str) -> Uri:
        """Parse a URI.

        Raises:
            UsageError: The URI is invalid, has an unknown or repeated attribute, or contains a PIN.
        """
        if not text.startswith(SCHEME):
            raise UsageError(
                f"invalid URI {text}", f"it must begin with {SCHEME}", "such as 'pkcs11:token=hsm1;object=db-kek'"
            )
        path, _, query = text.removeprefix(SCHEME).partition("?")
        found = {**_attributes(path, ";", _PATH, text), **_attributes(query, "&", _QUERY, text)}
        kind = found.get("type")
        if kind is not None and kind not in _TYPES:
            raise UsageError(
                f"invalid URI {text}", "its type is unknown", "use type=private, public, cert, data or secret-key"
            )
        mark = found.get("x-fingerprint", b"").decode("ascii", "replace").lower()
        if not re.fullmatch(f"({_SHARED})?({_NONE}|[0-9a-f]*)", mark):
            raise UsageError(
                f"invalid URI {text}",
                "its x-fingerprint is not hexadecimal",
                Command("key list", cluster=SAME_CLUSTER, options={"-o": "wide"}),
            )
        slot = found.get("slot-id")
        if slot is not None and not re.fullmatch(rb"\d{1,20}", slot):
            raise UsageError(f"invalid URI {text}", "slot-id must be a number", "such as slot-id=0")
        return cls(
            token=found.get("token"),
            serial=found.get("serial"),
            manufacturer=found.get("manufacturer"),
            model=found.get("model"),
            label=found.get("object"),
            key_id=found.get("id"),
            object_class=None if kind is None else _TYPES[kind],
            slot_id=None if slot is None else int(slot),
            module_path=found.get("module-path"),
            fingerprint=mark,
        )

    @property
    def is_shared(self) -> bool:
        """Whether the URI was printed for an object that nothing distinguishes from another."""
        return self.fingerprint.startswith(_SHARED)

    def fits_fingerprint(self, material: Material | None) -> bool:
        """Whether an object with this fingerprint may be the one that the URI was printed for."""
        wanted = self.fingerprint.removeprefix(_SHARED)
        if wanted == _NONE:
            return material is None
        return not wanted or bool(material and material.digest.hex().startswith(wanted))

    @property
    def names_token(self) -> bool:
        """Whether the URI identifies a token."""
        return any(each is not None for each in (self.token, self.serial, self.slot_id))

    def __str__(self) -> str:
        """The URI with its attributes in the usual order."""
        pairs = {
            "model": self.model,
            "manufacturer": self.manufacturer,
            "serial": self.serial,
            "token": self.token,
            "slot-id": None if self.slot_id is None else str(self.slot_id).encode(),
            "id": self.key_id,
            "object": self.label,
            "type": None if self.object_class is None else _NAMES.get(self.object_class, "").encode() or None,
        }
        told = ";".join(
            f"{name}={_encoded(value, all_of_it=name == 'id')}" for name, value in pairs.items() if value is not None
        )
        query = [f"module-path={_encoded(self.module_path)}"] if self.module_path is not None else []
        query += [f"x-fingerprint={self.fingerprint}"] if self.fingerprint else []
        return f"{SCHEME}{told}{'?' if query else ''}{'&'.join(query)}"


def uri_of(identity: Identity, token: str = "", fingerprint: str = "") -> str:
    """The URI of an object, with the token's label if it is known.

    An empty id or label is written too: without it, the URI would match other objects. `fingerprint` comes from
    `fingerprints_for_uris`. Built without a `Uri` object, because a listing needs one for every object.
    """
    object_class, key_id, label = identity
    before, after = _around(token, object_class)
    uri = f"{before}id={_encoded(key_id, all_of_it=True)};object={_encoded(label)}{after}"
    if fingerprint:
        return f"{uri}?x-fingerprint={fingerprint}"
    return uri


@lru_cache(maxsize=64)
def _around(token: str, object_class: ObjectClass) -> tuple[str, str]:
    """What a URI has before the id and after the label."""
    kind = _NAMES.get(object_class)
    return SCHEME + (f"token={_encoded(token.encode())};" if token else ""), f";type={kind}" if kind else ""


def pair_uri(key: Key) -> str:
    """A URI without the object class, so that a command can take the half of a key pair that it needs."""
    return str(Uri(label=key.identity.label, key_id=key.identity.key_id))


def uri_to_type(identity: Identity, fingerprint: str = "") -> str:
    """The URI of an object, for a command to be typed. A very long label is left out if there is an id."""
    uri = uri_of(identity, fingerprint=fingerprint)
    if identity.key_id and len(identity.label) > LONGEST_LABEL:
        return uri.replace(f"object={_encoded(identity.label)};", "")
    return uri


def fingerprints_for_uris(keys: Iterable[Key]) -> Mapping[tuple[Identity, Material | None], str]:
    """The `x-fingerprint` that each of a token's objects needs in its URI, by identity and fingerprint.

    Objects whose class, id and label are unique need none. If objects have equal fingerprints too, the URI says that
    they are shared, and names none of them. So does that of an object whose class a URI cannot express.
    Equal objects of different owners are told apart by the user that logs in.
    """
    keys = tuple(keys)
    named = Counter(key.identity for key in keys)
    shared = {identity for identity, count in named.items() if count > 1 or identity.object_class not in _NAMES}
    unclear = Counter((key.identity, key.material, key.owner) for key in keys if shared and key.identity in shared)
    most_last = reversed(unclear.most_common())
    return {
        (identity, material): (_SHARED if count > 1 or identity.object_class not in _NAMES else "")
        + (material.digest.hex()[:16] if material else _NONE)
        for (identity, material, _), count in most_last
    }


def exact_uris(keys: Iterable[Key]) -> Callable[[Key], str]:
    """A function that returns the URI of each of these objects, so that it matches no other."""
    marks = fingerprints_for_uris(keys)
    return lambda key: uri_of(key.identity, fingerprint=marks.get((key.identity, key.material), ""))


def _attributes(part: str, separator: str, known: Sequence[str], text: str) -> dict[str, bytes]:
    found: dict[str, bytes] = {}
    for pair in filter(None, part.split(separator)):
        name, equals, value = pair.partition("=")
        if name in ("pin-value", "pin-source"):
            raise UsageError(
                "the URI contains a PIN",
                "it would be written to logs",
                "configure the PIN's source in the context",
            )
        # Section 2.3 allows vendor attributes. An unknown one is refused, because the URI would match more than
        # intended.
        if name not in known or not equals or name in found:
            why = "it is given twice" if name in found else "it is not a PKCS#11 URI attribute"
            raise UsageError(f"invalid URI {text}", f"{name or pair}: {why}", f"choose from: {', '.join(known)}")
        found[name] = unquote_to_bytes(value.encode(errors="surrogateescape"))
    return found


def _encoded(value: bytes, *, all_of_it: bool = False) -> str:
    """Percent-encode a value; for ids every byte is encoded, as is usual."""
    if all_of_it:
        if value:
            return "%" + value.hex("%").upper()
        return ""
    if _PLAIN.fullmatch(value):
        return value.decode()
    return quote_from_bytes(value, safe=_SAFE)
