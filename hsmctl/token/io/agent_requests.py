"""Turns operations on a token's keys into requests to its agent, and the replies into `Key` objects.

An open `Token` (`agent_tokens.py`) offers the three classes here as `token.objects`, `token.uses` and `token.speed`,
and gives them the function that sends a request. Requests and replies are JSON, with bytes in hex. A request that may
have changed something is never repeated here.

A `template` maps PKCS#11 attribute names, in lower case and without CKA_, to their values.
"""

import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from functools import lru_cache
from operator import itemgetter
from typing import Any

from hsmctl.agent.curves import NAMES_BY_PARAMS
from hsmctl.agent.frame import Malformed
from hsmctl.agent.object_reader import BITS
from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import Conflict, DeviceError
from hsmctl.token.rules.benchmarks import Bench
from hsmctl.token.rules.key import (
    CLASS_NUMBERS,
    CLASSES,
    KEY_TYPES,
    Constraints,
    Identity,
    Key,
    Material,
    MaterialKind,
    ObjectClass,
    Proof,
    ProofKind,
)
from hsmctl.token.rules.key_data import Template
from hsmctl.token.rules.key_pairs import narrowing_attributes
from hsmctl.token.rules.mechanism import KeyOutput, Mechanism, MechanismInfo, Speed, TokenFacts, Tried

type Ask = Callable[[str, Mapping[str, object]], Mapping[str, Any]]
"""Sends a request, given the operation's name and its arguments, and returns the single reply."""
type ReadKeys = Callable[[Mapping[str, Any]], tuple[Key, ...]]
"""Reads the keys that a reply lists."""


class TokenObjects:
    """Finds, reads, creates, changes and destroys a token's objects."""

    def __init__(self, ask: Ask, keys: ReadKeys) -> None:
        self._ask = ask
        self._keys = keys

    def find(self, template: Template, most: int | None = None) -> tuple[Key, ...]:
        """Return the token objects that have all attributes of the template; at most `most` are read."""
        return self._keys(self._ask("find", {"template": to_json(template), "most": most}))

    def values(self, key: Key) -> Mapping[str, bytes]:
        """Return an object's public values, such as modulus, ec_point or a certificate; never a secret."""
        answer = self._ask("read", {"key": key_reference(key)})
        return {name: bytes.fromhex(value) for name, value in answer["values"].items()}

    def constraints(self, key: Key) -> Constraints:
        """Return a key's allowed mechanisms and templates."""
        answer = self._ask("read", {"key": key_reference(key), "constraints": True})
        return dict(answer.get("constraints", {}))

    def create(self, template: Template) -> Key:
        """Create a token object with these values."""
        return self._request_key("create", {"template": to_json(template)})

    def destroy(self, key: Key) -> None:
        """Destroy this object."""
        self._ask("destroy", {"key": key_reference(key)})

    def change(self, key: Key, template: Template) -> Key:
        """Change attributes of an object; CloudHSM's library refuses it for keys."""
        return self._request_key("change", {"key": key_reference(key), "template": to_json(template)})

    def describe(self, *, only_to_show: bool = False) -> TokenFacts:
        """Return the token's description and its mechanisms.

        A client host without python-pkcs11 can list keys but not change them. Plans of changes begin with this request,
        so it fails on such a host, before any step is run.

        Args:
            only_to_show: The description is only displayed, so such a host may answer too.
        """
        raw = self._ask("token", {"only_to_show": only_to_show})
        mechanisms = tuple(map(_parse_mechanism_info, raw["mechanisms"]))
        facts = {name: raw[name] for name in TokenFacts.__dataclass_fields__ if name != "mechanisms"}
        return TokenFacts(**facts, mechanisms=mechanisms)

    def probe(self) -> tuple[Tried, ...]:
        """Try every mechanism that hsmctl uses once, with session keys, and return how each attempt ended.

        A result has the mechanism, the key type (`on`), and in `ended` either `ok`, `wrong`, or the name of a CKR_*
        value.
        """
        return tuple(
            Tried(trial["mechanism"], trial["on"], trial["ended"]) for trial in self._ask("probe", {})["tried"]
        )

    def _request_key(self, op: str, args: Mapping[str, object]) -> Key:
        return self._keys(self._ask(op, args))[0]


class TokenUses:
    """Runs cryptographic operations with a token's keys. `by` is always the wrapping or base key."""

    def __init__(self, ask: Ask, keys: ReadKeys) -> None:
        self._ask = ask
        self._keys = keys

    def use(self, how: str, key: Key, mechanism: Mechanism, data: bytes) -> KeyOutput:
        """Process data with a key; `how` is sign, encrypt or decrypt. The result has the output and any IV."""
        arguments = {"key": _key_to_use(key), "mechanism": _encode_mechanism(mechanism)}
        with _explain_pin_for_each_use(key):
            return _parse_output(self._ask("use", {**arguments, "how": how, "data": data.hex()}), mechanism)

    def verify(self, key: Key, mechanism: Mechanism, data: bytes, signature: bytes) -> bool:
        """Return whether the key made this signature of the data."""
        arguments = {"key": _key_to_use(key), "mechanism": _encode_mechanism(mechanism)}
        return bool(self._ask("verify", {**arguments, "data": data.hex(), "signature": signature.hex()})["fits"])

    def mac(self, key: Key, mechanism: Mechanism, parts: Iterable[bytes]) -> bytes:
        """Return the signature or MAC of data that arrives in parts. The token computes the hash."""
        with _explain_pin_for_each_use(key):
            self._send_parts("sign", key, mechanism, parts)
            return bytes.fromhex(self._ask("mac-end", {})["data"])

    def verify_mac(self, key: Key, mechanism: Mechanism, parts: Iterable[bytes], signature: bytes) -> bool:
        """Return whether the key made this signature or MAC of data that arrives in parts."""
        self._send_parts("verify", key, mechanism, parts)
        return bool(self._ask("mac-end", {"how": "verify", "signature": signature.hex()})["fits"])

    def wrap(self, by: Key, key: Key, mechanism: Mechanism) -> KeyOutput:
        """Wrap `key` with the key `by`."""
        references = {"by": _key_to_use(by), "key": _key_to_use(key)}
        return _parse_output(self._ask("wrap", {**references, "mechanism": _encode_mechanism(mechanism)}), mechanism)

    def unwrap(self, by: Key, data: bytes, mechanism: Mechanism, template: Template) -> Key:
        """Create a token key from wrapped data; the template needs class and key_type."""
        attributes = dict(template)
        arguments = {"by": _key_to_use(by), "mechanism": _encode_mechanism(mechanism)}
        kind = {"class": attributes.pop("class"), "key_type": attributes.pop("key_type")}
        return self._keys(
            self._ask("unwrap", {**arguments, **kind, "data": data.hex(), "template": to_json(attributes)})
        )[0]

    def derive(self, by: Key, mechanism: Mechanism, template: Template) -> Key:
        """Derive a secret token key; the template needs key_type and bits."""
        attributes = dict(template)
        arguments = {"by": _key_to_use(by), "mechanism": _encode_mechanism(mechanism)}
        kind = {"key_type": attributes.pop("key_type"), "bits": attributes.pop("bits")}
        return self._keys(self._ask("derive", {**arguments, **kind, "template": to_json(attributes)}))[0]

    def agree(self, by: Key, mechanism: Mechanism, size: int) -> bytes:
        """Derive a secret of `size` bytes and return its value; nothing is stored."""
        arguments = {"by": _key_to_use(by), "mechanism": _encode_mechanism(mechanism)}
        # 0x10 is CKK_GENERIC_SECRET, and `value` asks for the key's bytes instead of a stored key.
        return bytes.fromhex(
            self._ask("derive", {**arguments, "key_type": 0x10, "bits": 8 * size, "value": True})["data"]
        )

    def _send_parts(self, how: str, key: Key, mechanism: Mechanism, parts: Iterable[bytes]) -> None:
        """Begin a multi-part operation and send its data; `how` is sign or verify.

        The request `mac-end` finishes it.
        """
        self._ask("mac-begin", {"how": how, "key": _key_to_use(key), "mechanism": _encode_mechanism(mechanism)})
        for part in parts:
            self._ask("mac-update", {"how": how, "data": part.hex()})


class TokenSpeed:
    """Measures a token's speed with a session key, which disappears when the token is closed."""

    def __init__(self, ask: Ask) -> None:
        self._ask = ask
        self._handle = 0

    def prepare(self, bench: Bench) -> None:
        """Create the session key of the type and size that the benchmark `bench` needs."""
        self._handle = self._ask("bench-key", {"kind": bench.kind, "size": bench.size})["handle"]

    def measure(self, bench: Bench, seconds: float, threads: int) -> Speed:
        """Use the session key repeatedly for `seconds`, in `threads` parallel sessions. Other keys cannot be used.

        Each operation signs or encrypts, as `bench.how` says, `bench.bytes` bytes of zeros.
        """
        operation = {
            "how": bench.how,
            "mechanism": _encode_mechanism(bench.mechanism),
            "data": bytes(bench.bytes).hex(),
        }
        raw = self._ask("bench", {**operation, "handle": self._handle, "seconds": seconds, "threads": threads})
        return Speed(count=raw["count"], began=raw["began"], seconds=raw["seconds"], latencies=tuple(raw["latencies"]))


def key_reference(key: Key) -> dict[str, object]:
    """Return the description by which the agent finds exactly this object; it is not CloudHSM's key reference.

    The agent searches by class, id and label. It tells objects that share these apart by `material`, and then by
    `attributes`, a bit field of the boolean attributes that are true.

    Raises Conflict if hsmctl does not support the object's class.
    """
    if key.identity.object_class is ObjectClass.OTHER:
        raise Conflict(
            f"{key.identity}",
            "hsmctl does not support this object class",
            Command("key show", Blank("KEY"), cluster=SAME_CLUSTER),
        )
    material = key.material and {"kind": key.material.kind.value, "digest": key.material.digest.hex()}
    return {
        "class": CLASS_NUMBERS[key.identity.object_class],
        "id": key.identity.key_id.hex(),
        "label": key.identity.label.hex(),
        "material": material,
        "attributes": sum(BITS.get(name, 0) for name in key.attributes),
        "narrowed_by": to_json(narrowing_attributes(key)),
    }


@contextmanager
def _explain_pin_for_each_use(key: Key) -> Iterator[None]:
    """Name the cause if a key with CKA_ALWAYS_AUTHENTICATE is refused.

    The login's PIN is not sent again: a smart card can have another PIN for such a key, and locks it after a few tries.
    """
    try:
        yield
    except DeviceError as error:
        if error.ckr != "CKR_USER_NOT_LOGGED_IN" or "always_authenticate" not in key.attributes:
            raise
        why = "it needs a PIN for each use (CKA_ALWAYS_AUTHENTICATE), which hsmctl does not send"
        hint = "use a key without that attribute, or a program that asks for the PIN, such as pkcs11-tool"
        raise DeviceError(f"cannot use {key.title}", why, hint, ckr=error.ckr) from error


def _key_to_use(key: Key) -> dict[str, object]:
    """Return `key_reference`, but let a copy stand in for a key that was named by its key-reference."""
    return {**key_reference(key), "any_equal": bool(key.reference) and key.has_unique_fingerprint}


def to_json(template: Template) -> dict[str, bool | int | str]:
    """Convert attributes to JSON values, with bytes in hex."""
    return {name: value.hex() if isinstance(value, bytes) else value for name, value in template.items()}


def _encode_mechanism(mechanism: Mechanism) -> dict[str, object]:
    return {
        "name": mechanism.name,
        "hash": mechanism.hash,
        "mgf": mechanism.mgf,
        "label": mechanism.label.hex(),
        "salt": mechanism.salt,
        "iv": mechanism.iv.hex(),
        "aad": mechanism.aad.hex(),
        "tag_bits": mechanism.tag_bits,
        "public": mechanism.public.hex(),
        "aes_bits": mechanism.aes_bits,
        "hkdf_salt": mechanism.hkdf_salt.hex(),
        "info": mechanism.info.hex(),
    }


def _parse_mechanism_info(raw: Mapping[str, Any]) -> MechanismInfo:
    """Convert a listed mechanism. Its name is looked up here, because a client host may lack python-pkcs11."""
    name = raw["name"] or _standard_mechanisms().get(raw["number"], f"0x{raw['number']:08X}")
    return MechanismInfo(**{**raw, "name": name, "uses": tuple(raw["uses"])})


@lru_cache(maxsize=1)
def _standard_mechanisms() -> Mapping[int, str]:
    import pkcs11  # slow to import

    return {int(mechanism): mechanism.name.lstrip("_") for mechanism in pkcs11.Mechanism}


def _parse_output(answer: Mapping[str, Any], mechanism: Mechanism) -> KeyOutput:
    """Return the output of an operation. Raises DeviceError if the library should have chosen an IV and did not."""
    output = KeyOutput(bytes.fromhex(answer["data"]), bytes.fromhex(answer.get("iv", "")))
    if mechanism.name == "AES_GCM" and output.iv not in (b"", mechanism.iv) and not any(output.iv):
        why = "the PKCS#11 library returned an IV of zeros, so the result is unsafe or cannot be decrypted"
        raise DeviceError("cannot use AES-GCM", why, "choose another --algorithm, or update the library")
    return output


def parse_keys(reply: Mapping[str, Any], vendor: str) -> tuple[Key, ...]:
    """Return the keys that a reply lists, without unreadable ones. `vendor` is the token's manufacturer.

    Raises Malformed if a field is missing or has the wrong type.
    """
    try:
        return tuple(_parse_key(raw, vendor) for raw in reply["keys"] if "unreadable" not in raw)
    except (AttributeError, KeyError, TypeError, ValueError) as error:
        raise Malformed(f"an invalid key in the reply: {error!r}") from error


def _parse_key(raw: Mapping[str, Any], vendor: str) -> Key:
    """Convert one listed key. Equal keys of several HSMs share one object, which saves memory and time.

    In `raw`, `class` and `key_type` are PKCS#11 numbers, and `material` is `{"kind", "digest"}` or None. `pair_hint` is
    the fingerprint that the other half of an EC pair has. `proof` is there only if the keys were used on a challenge,
    to compare their values across HSMs, and holds that result.
    """
    material = raw["material"] or {}
    key = _build_key(
        (raw["class"], raw["id"], raw["label"]),
        (raw["key_type"], raw["bits"], raw["ec_params"]),
        (raw["attributes"], raw["unknown"]),
        (material.get("kind"), material.get("digest"), vendor),
        raw.get("pair_hint", ""),
        raw.get("search_value", ""),
        raw.get("der", ""),
    )
    if "proof" not in raw:
        return key
    proof = _PROOF_FIELDS(raw["proof"])
    return (_with_proof if proof[0] == ProofKind.SIGNATURE else _with_cached_proof)(key, *proof)


@lru_cache(maxsize=50_000)
def _build_key(
    name: tuple[int, str, str],
    form: tuple[int | None, int | None, str | None],
    flags: tuple[int, int],
    material: tuple[str | None, str, str],
    pair_hint: str,
    search_value: str,
    der: str,
) -> Key:
    """Build a key from the fields of a listing. They are grouped in tuples, which the cache can hash.

    Args:
        name: The class, id and label.
        form: The key type, size in bits and EC parameters.
        flags: The bit fields of the true attributes and of the unknown ones.
        material: The fingerprint's kind and digest, and the token's vendor.
    """
    key_type, bits, params = form
    attributes, unknown = flags
    return Key(
        identity=Identity(CLASSES.get(name[0], ObjectClass.OTHER), bytes.fromhex(name[1]), bytes.fromhex(name[2])),
        key_type=_key_type_name(key_type),
        bits=bits,
        curve=params and NAMES_BY_PARAMS.get(params, sys.intern(params)),
        attributes=_attribute_names(attributes),
        unknown=_attribute_names(unknown),
        material=_material(material[0], *material[1:]) if material[0] else None,
        pair_hint=bytes.fromhex(pair_hint),
        search_value=bytes.fromhex(search_value),
        der=bytes.fromhex(der),
    )


def _material(kind: str, digest: str, vendor: str) -> Material:
    """Build a fingerprint. Each vendor computes check values in its own way, so those keep the vendor's name."""
    by = vendor if kind == MaterialKind.CHECK_VALUE else ""
    return Material(MaterialKind(kind), bytes.fromhex(digest), by)


def _with_proof(key: Key, kind: str, value: str, how: str, reason: str) -> Key:
    """Return the key with the result of its challenge. Mechanisms and reasons repeat, so they are interned.

    Args:
        value: The result, in hex.
        how: The operation and the mechanism that produced it.
        reason: Why there is no result, if there is none.
    """
    return key.with_proof(Proof(_PROOF_KINDS[kind], bytes.fromhex(value), sys.intern(how), sys.intern(reason)))


_with_cached_proof = lru_cache(maxsize=20_000)(_with_proof)
"""The cached form of `_with_proof`. Equal keys give equal proofs, except for signatures, which are random."""
_PROOF_FIELDS = itemgetter("kind", "value", "how", "reason")
_PROOF_KINDS = {str(kind): kind for kind in ProofKind}
"""Enum members by value; calling the enum is slower."""


@lru_cache(maxsize=256)
def _key_type_name(number: int | None) -> str:
    """Return the name of a CKK_* key type."""
    if number is None:
        return ""
    return KEY_TYPES.get(number, f"0x{number:x}")


@lru_cache(maxsize=4096)
def _attribute_names(bits: int) -> frozenset[str]:
    """Return the names of the attributes that are set in a bit field. Equal sets share one object."""
    return frozenset(name for name, bit in BITS.items() if bits & bit)
