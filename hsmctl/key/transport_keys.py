"""Transport keys: temporary keys that wrap other keys.

They are written to the journal before they exist, and deleted after each copy.

A transport key is found only by its random id and label from the journal, so that no other key is ever deleted. One
that a killed process left behind is deleted at the start of the next copy to or from its token.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace

from hsmctl.base.errors import Conflict, DeviceError, HsmctlError
from hsmctl.change.ports import Journal
from hsmctl.token.ports import Token, Value
from hsmctl.token.rules.algorithms import GCM_IV_BYTES
from hsmctl.token.rules.key import Key, KeyKind, KeySpec, ObjectClass
from hsmctl.token.rules.mechanism import KeyOutput, Mechanism, TokenFacts
from hsmctl.token.rules.replica import Replica
from hsmctl.token.rules.transport_name import TransportName
from hsmctl.token.token_opener import permanent_identity

_RSA_BITS = "3072"
_KEY_WRAPS = ("CLOUDHSM_AES_KEY_WRAP_ZERO_PAD", "AES_KEY_WRAP_KWP", "AES_KEY_WRAP_PAD")
"""The names of AES key wrap with padding (RFC 5649). CloudHSM's is first: it lists standard ones and refuses them."""


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyTransport:
    """Creates and deletes transport keys."""

    journal: Journal

    def delete_leftovers(self, replica: Replica, token: Token, keep: TransportName | None = None) -> int:
        """Delete transport keys that earlier runs left on this token, except `keep`; return the number of objects."""
        # The oldest records have the token's name in the context.
        places = {replica.name, permanent_identity(replica, token)}
        left = [name for place, name in self._left() if place in places and name != keep]
        return sum(self.end(replica, token, name) for name in left)

    def begin(self, replica: Replica, token: Token) -> TransportName:
        """Choose a name, and write it to the journal before any object has it."""
        name = TransportName.fresh()
        self._record("transport-made", replica, name, place=permanent_identity(replica, token))
        return name

    def end(self, replica: Replica, token: Token, name: TransportName) -> int:
        """Delete all objects with this name; return their number."""
        found = token.objects.find({"label": name.label, "id": name.key_id})
        for key in found:
            token.objects.destroy(key)
        self._record("transport-gone", replica, name)
        return len(found)

    @contextmanager
    def pair(self, replica: Replica, token: Token) -> Iterator[Key]:
        """An RSA key pair that exists only inside the context; yields the private key, which can only unwrap."""
        name = self.begin(replica, token)
        try:
            yield self.create_key_pair(token, name)
        finally:
            self._delete_or_record(replica, token, name)

    def create_key_pair(self, token: Token, name: TransportName) -> Key:
        """Generate an RSA key pair, and return the private key, which can only unwrap."""
        attributes = {"private": {"unwrap": True}, "public": {"wrap": True}}
        spec = KeySpec(kind=KeyKind.RSA, size=_RSA_BITS, label=name.label, key_id=name.key_id, attributes=attributes)
        made = token.generate(spec)
        return next(key for key in made if key.identity.object_class is ObjectClass.PRIVATE)

    def create_aes_key(self, token: Token, name: TransportName) -> Key:
        """Generate an AES key that can wrap and is extractable."""
        spec = KeySpec(
            kind=KeyKind.AES,
            size="256",
            label=name.label,
            key_id=name.key_id,
            extractable=True,
            attributes={"secret": {"wrap": True}},
        )
        return token.generate(spec)[0]

    def unwrap_aes_key(self, token: Token, by: Key, sealed: bytes, hash_name: str, name: TransportName) -> Key:
        """Unwrap the AES key that was wrapped with RSA-OAEP; it can only unwrap."""
        template: dict[str, Value] = {
            "class": 4,
            "key_type": 0x1F,
            "label": name.label,
            "id": name.key_id,
            "unwrap": True,
        }
        hidden = {"sensitive": True, "extractable": False, "private": True}
        return unwrap_key(token, by, sealed, Mechanism(name="RSA_PKCS_OAEP", hash=hash_name), {**template, **hidden})

    def _delete_or_record(self, replica: Replica, token: Token, name: TransportName) -> None:
        """Delete all objects with this name; if that fails, the journal keeps it for the next run."""
        try:
            self.end(replica, token, name)
        except HsmctlError as error:
            self._record("transport-left", replica, name, error=str(error))

    def _left(self) -> list[tuple[str, TransportName]]:
        """Transport keys whose deletion is not recorded, with their tokens."""
        made: dict[str, tuple[str, TransportName]] = {}
        for record in self.journal.records():
            if record.get("kind") == "transport-made":
                name = TransportName.of(bytes.fromhex(str(record["id"])))
                made[str(record["id"])] = str(record["place"]), name
            elif record.get("kind") == "transport-gone":
                made.pop(str(record["id"]), None)
        return list(made.values())

    def _record(self, kind: str, replica: Replica, name: TransportName, **more: str) -> None:
        self.journal.append(kind, {"on": replica.name, "id": name.key_id.hex(), **more})


def unwrap_key(token: Token, by: Key, data: bytes, how: Mechanism, template: Mapping[str, Value]) -> Key:
    """Create a token key from wrapped data, with its protection restored (`with_protection`)."""
    return with_protection(token, token.uses.unwrap(by, data, how, template), template)


def with_protection(token: Token, key: Key, template: Mapping[str, Value]) -> Key:
    """Make a key sensitive or not extractable if the template requires that and the token ignored it.

    openCryptoki makes every unwrapped key extractable and not sensitive. If the token does not allow the change either,
    the key is returned as it is, and the caller has to check it.
    """
    closing = {
        name: value
        for name, value in (("sensitive", True), ("extractable", False))
        if template.get(name) is value and (name in key.attributes) is not value
    }
    if not closing:
        return key
    try:
        return token.objects.change(key, closing)
    except DeviceError:
        return key


def aes_key_wrap(facts: TokenFacts) -> Mechanism:
    """AES key wrap with padding, by the token's name for it.

    Raises:
        Conflict: The token does not support it.
    """
    for name in _KEY_WRAPS:
        if facts.offers(name):
            return Mechanism(name=name)
    raise Conflict(
        f"{facts.label} cannot wrap keys with AES",
        "it does not support AES key wrap with padding (RFC 5649)",
        "hsmctl token show",
    )


def by_token_name(facts: TokenFacts, mechanism: Mechanism) -> Mechanism:
    """The same mechanism by the token's name for it: CloudHSM has names of its own.

    Raises:
        Conflict: The token does not support it.
    """
    if mechanism.name == "AES_KEY_WRAP_PAD":
        return aes_key_wrap(facts)
    own = {"AES_KEY_WRAP": "CLOUDHSM_AES_KEY_WRAP_NO_PAD", "AES_GCM": "CLOUDHSM_AES_GCM"}.get(mechanism.name)
    # CloudHSM's own GCM mechanism puts its IV in front of the wrapped key; with the standard one, the HSM's IV would be
    # lost.
    if own and facts.offers(own):
        return replace(mechanism, name=own)
    if mechanism.name == "AES_GCM" and not facts.offers("AES_GCM", "wrap"):
        way_out = "--algorithm aes-kwp"
        raise Conflict(f"{facts.label} cannot wrap keys with AES-GCM", "it supports AES-GCM only for data", way_out)
    return mechanism


def wrapped_file(mechanism: Mechanism, made: KeyOutput) -> bytes:
    """The file content for a wrapped key: for standard GCM the IV comes first, as in CloudHSM's own mechanism."""
    return made.iv + made.data if mechanism.name == "AES_GCM" else made.data


def parse_wrapped_file(mechanism: Mechanism, data: bytes) -> tuple[Mechanism, bytes]:
    """Split such a file into the mechanism, with its IV, and the wrapped key."""
    if mechanism.name != "AES_GCM":
        return mechanism, data
    return replace(mechanism, iv=data[:GCM_IV_BYTES]), data[GCM_IV_BYTES:]
