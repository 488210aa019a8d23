"""Parses and writes PKCS#11 URIs (RFC 7512), which name a token or an object in one line.

Values are kept as bytes, so any label can be written. A PIN in a URI is an error, because the URI would be written to
logs.

An object's `Identity` is its class, id and label, which several objects can share. hsmctl tells them apart with an
attribute of its own, `x-fingerprint`. It holds the start of the object's `Material`, which is a digest of its public
value or its key check value.
"""

import re
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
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
_TYPE_NAMES = {object_class: name.decode() for name, object_class in _TYPES.items()}
_PATH_ATTRIBUTES = (
    *("token", "manufacturer", "serial", "model", "object", "type", "id"),
    *("library-manufacturer", "library-version", "library-description"),
    *("slot-description", "slot-id", "slot-manufacturer"),
)
"""The path attributes (section 2.3)."""
_QUERY_ATTRIBUTES = ("module-name", "module-path", "x-fingerprint")
_SHARED = "shared-"
"""The prefix of an `x-fingerprint` that several objects have."""
_NONE = "none"
"""The `x-fingerprint` of an object that has no fingerprint."""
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
    """The value of `x-fingerprint`, from `fingerprints_for_uris`; empty if the URI has none."""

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
        attributes = {
            **_parse_attributes(path, ";", _PATH_ATTRIBUTES, text),
            **_parse_attributes(query, "&", _QUERY_ATTRIBUTES, text),
        }
        kind = attributes.get("type")
        if kind is not None and kind not in _TYPES:
            raise UsageError(
                f"invalid URI {text}", "its type is unknown", "use type=private, public, cert, data or secret-key"
            )
        fingerprint = attributes.get("x-fingerprint", b"").decode("ascii", "replace").lower()
        if not re.fullmatch(f"({_SHARED})?({_NONE}|[0-9a-f]*)", fingerprint):
            raise UsageError(
                f"invalid URI {text}",
                "its x-fingerprint is not hexadecimal",
                Command("key list", cluster=SAME_CLUSTER, options={"-o": "wide"}),
            )
        slot = attributes.get("slot-id")
        if slot is not None and not re.fullmatch(rb"\d{1,20}", slot):
            raise UsageError(f"invalid URI {text}", "slot-id must be a number", "such as slot-id=0")
        return cls(
            token=attributes.get("token"),
            serial=attributes.get("serial"),
            manufacturer=attributes.get("manufacturer"),
            model=attributes.get("model"),
            label=attributes.get("object"),
            key_id=attributes.get("id"),
            object_class=None if kind is None else _TYPES[kind],
            slot_id=None if slot is None else int(slot),
            module_path=attributes.get("module-path"),
            fingerprint=fingerprint,
        )

    @property
    def is_shared(self) -> bool:
        """Whether the URI was printed for an object that nothing distinguishes from another."""
        return self.fingerprint.startswith(_SHARED)

    def fits_fingerprint(self, material: Material | None) -> bool:
        """Return whether an object with this fingerprint may be the one that the URI was printed for."""
        wanted = self.fingerprint.removeprefix(_SHARED)
        if wanted == _NONE:
            return material is None
        return not wanted or bool(material and material.digest.hex().startswith(wanted))

    @property
    def names_token(self) -> bool:
        """Whether the URI identifies a token."""
        return any(value is not None for value in (self.token, self.serial, self.slot_id))

    def __str__(self) -> str:
        """Return the URI with its attributes in the usual order."""
        pairs = {
            "model": self.model,
            "manufacturer": self.manufacturer,
            "serial": self.serial,
            "token": self.token,
            "slot-id": None if self.slot_id is None else str(self.slot_id).encode(),
            "id": self.key_id,
            "object": self.label,
            "type": None if self.object_class is None else _TYPE_NAMES.get(self.object_class, "").encode() or None,
        }
        path = ";".join(
            f"{name}={_percent_encode(value, every_byte=name == 'id')}"
            for name, value in pairs.items()
            if value is not None
        )
        query = [f"module-path={_percent_encode(self.module_path)}"] if self.module_path is not None else []
        query += [f"x-fingerprint={self.fingerprint}"] if self.fingerprint else []
        return f"{SCHEME}{path}{'?' if query else ''}{'&'.join(query)}"


def uri_of(identity: Identity, token: str = "", fingerprint: str = "") -> str:
    """Return the URI of an object, with the token's label if it is given.

    An empty id or label is written too, or the URI would match other objects. `fingerprint` comes from
    `fingerprints_for_uris`. For speed no `Uri` is built, because a listing needs a URI for every object.
    """
    object_class, key_id, label = identity
    before, after = _prefix_and_suffix(token, object_class)
    uri = f"{before}id={_percent_encode(key_id, every_byte=True)};object={_percent_encode(label)}{after}"
    if fingerprint:
        return f"{uri}?x-fingerprint={fingerprint}"
    return uri


@lru_cache(maxsize=64)
def _prefix_and_suffix(token: str, object_class: ObjectClass) -> tuple[str, str]:
    """Return the parts of a URI before the id and after the label."""
    kind = _TYPE_NAMES.get(object_class)
    return SCHEME + (f"token={_percent_encode(token.encode())};" if token else ""), f";type={kind}" if kind else ""


def pair_uri(halves: Sequence[Key], keys: Sequence[Key]) -> str:
    """Return a URI that means only this pair or single object among `keys`.

    If possible it has no class, so that a command can take the half that it needs.
    """
    key = halves[0]
    uri = Uri(label=key.identity.label, key_id=key.identity.key_id)
    namesakes = [other for other in keys if (other.identity.label, other.identity.key_id) == (uri.label, uri.key_id)]
    own_count = sum(half in namesakes for half in halves)
    if sum(other.is_certificate == key.is_certificate for other in namesakes) <= own_count:
        return str(uri)
    if len(halves) > 1 and key.material:
        return str(replace(uri, fingerprint=key.material.digest.hex()[:16]))
    return exact_uris(namesakes)(key)


def uri_to_type(identity: Identity, fingerprint: str = "") -> str:
    """Return an object's URI for the operator to type. A very long label is left out if there is an id."""
    uri = uri_of(identity, fingerprint=fingerprint)
    if identity.key_id and len(identity.label) > LONGEST_LABEL:
        return uri.replace(f"object={_percent_encode(identity.label)};", "")
    return uri


def fingerprints_for_uris(keys: Iterable[Key]) -> Mapping[tuple[Identity, Material | None], str]:
    """Return the `x-fingerprint` that each ambiguous object needs, by its identity and its `Material`.

    An object whose class, id and label are unique needs none, and is not in the result. Any other gets the first 16 hex
    digits of its digest, or `none` if it has no digest.

    The value gets the prefix `shared-` if even that is ambiguous, and the URI then selects no object. This happens if
    one owner has several objects with the same identity and digest, or if a URI cannot express the object's class.
    Equal objects of different owners get no prefix, because the user that logs in tells them apart.

    For example, two different AES keys with the same label and id get two different hex values. Two copies of one key
    both get `shared-` and the same hex value.
    """
    keys = tuple(keys)
    identity_counts = Counter(key.identity for key in keys)
    ambiguous_identities = {
        identity for identity, count in identity_counts.items() if count > 1 or identity.object_class not in _TYPE_NAMES
    }
    ambiguous_counts = Counter(
        (key.identity, key.material, key.owner)
        for key in keys
        if ambiguous_identities and key.identity in ambiguous_identities
    )
    # The result is not keyed by owner. With the highest count last, a duplicate of any owner marks the entry as shared.
    most_common_last = reversed(ambiguous_counts.most_common())
    return {
        (identity, material): (_SHARED if count > 1 or identity.object_class not in _TYPE_NAMES else "")
        + (material.digest.hex()[:16] if material else _NONE)
        for (identity, material, _), count in most_common_last
    }


def exact_uris(keys: Iterable[Key]) -> Callable[[Key], str]:
    """Return a function that gives each of these objects a URI that matches no other."""
    fingerprints = fingerprints_for_uris(keys)

    def exact_uri(key: Key) -> str:
        fingerprint = fingerprints.get((key.identity, key.material), "")
        # A search does not collect the other objects that have no name, so there may be more.
        if not (fingerprint or key.identity.label or key.identity.key_id):
            fingerprint = key.material.digest.hex()[:16] if key.material else _NONE
        return uri_of(key.identity, fingerprint=fingerprint)

    return exact_uri


def _parse_attributes(part: str, separator: str, allowed: Sequence[str], text: str) -> dict[str, bytes]:
    """Parse the path or the query of a URI. `text` is the whole URI, for errors."""
    attributes: dict[str, bytes] = {}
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
        if name not in allowed or not equals or name in attributes:
            why = "it is given twice" if name in attributes else "it is not a PKCS#11 URI attribute"
            raise UsageError(f"invalid URI {text}", f"{name or pair}: {why}", f"choose from: {', '.join(allowed)}")
        attributes[name] = unquote_to_bytes(value.encode(errors="surrogateescape"))
    return attributes


def _percent_encode(value: bytes, *, every_byte: bool = False) -> str:
    """Percent-encode a value; for ids every byte is encoded, as is usual."""
    if every_byte:
        if value:
            return "%" + value.hex("%").upper()
        return ""
    if _PLAIN.fullmatch(value):
        return value.decode()
    return quote_from_bytes(value, safe=_SAFE)
