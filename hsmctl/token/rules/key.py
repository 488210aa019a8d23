"""The values that describe keys and other objects on a PKCS#11 token, and keys that are to be created.

A `Key` is what a listing shows of one object on one replica. Its `Identity` says which objects of different replicas
correspond.

Two things show whether corresponding keys hold the same value. The `Material` is a fingerprint from readable
attributes, such as the check value. The `Proof` needs the key to be used: each replica encrypts or signs the same
random input, the *challenge*, and the results are compared.

Numbers are those of PKCS#11 3.1 (CKO_*, CKK_*). Labels and ids are raw bytes, because replicas are compared by their
bytes; only `text` converts them for display.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import NamedTuple

from hsmctl.agent.curves import EC_CURVES, ED25519, X25519
from hsmctl.base.errors import UsageError


class ObjectClass(StrEnum):
    """CKA_CLASS, as far as hsmctl distinguishes objects."""

    SECRET = "secret-key"  # noqa: S105 - the class of an object, not a password
    PRIVATE = "private-key"
    PUBLIC = "public-key"
    CERTIFICATE = "certificate"
    DATA = "data"
    OTHER = "other"

    # A comparison hashes half a million identities, and the enum's own hash is written in Python.
    __hash__ = str.__hash__


LONGEST_LABEL = 127
"""Maximum length of a label on CloudHSM, in bytes (user guide, key generate)."""
CLASSES: Mapping[int, ObjectClass] = {
    0: ObjectClass.DATA,
    1: ObjectClass.CERTIFICATE,
    2: ObjectClass.PUBLIC,
    3: ObjectClass.PRIVATE,
    4: ObjectClass.SECRET,
}
"""Object class by CKO_*."""

CLASS_NUMBERS = {object_class: number for number, object_class in CLASSES.items()}
"""CKO_* by object class."""

KEY_TYPES: Mapping[int, str] = {
    0x00: "RSA",
    0x01: "DSA",
    0x02: "DH",
    0x03: "EC",
    0x10: "GENERIC",
    0x13: "DES",
    0x15: "DES3",
    0x1F: "AES",
    0x28: "SHA1-HMAC",
    0x2B: "SHA256-HMAC",
    0x2C: "SHA384-HMAC",
    0x2D: "SHA512-HMAC",
    0x2E: "SHA224-HMAC",
    0x40: "EDWARDS",
    0x41: "MONTGOMERY",
    0x42: "HKDF",
    0x4A: "ML-DSA",
}
"""Name by CKK_*; a type that is not listed is shown as its number."""


class Identity(NamedTuple):
    """An object's class, id and label, which match it across replicas if there is no key reference.

    It is a tuple for speed, because a comparison hashes half a million of them.
    """

    object_class: ObjectClass
    key_id: bytes
    label: bytes

    def __str__(self) -> str:
        """Return the label; the id if there is no label."""
        if self.label or self.key_id:
            return text(self.label) or f"id:{self.key_id.hex()}"
        return "(no label)"


class MaterialKind(StrEnum):
    """What a fingerprint was computed from. Only fingerprints of the same kind can be compared."""

    PUBLIC = "public"
    """SHA-256 of a public value: RSA modulus and exponent, EC point, or certificate."""
    MODULUS = "modulus"
    """SHA-256 of a *private* key's modulus and exponent: these are attributes and do not prove the private value."""
    CHECK_VALUE = "check-value"
    """CKA_CHECK_VALUE, 24 bits: different values prove different keys; equal values only suggest equal keys."""


class Material(NamedTuple):
    """A key's fingerprint. `digest` is compared, and `kind` says how much a match proves."""

    kind: MaterialKind
    digest: bytes
    by: str = ""
    """The vendor, because vendors compute check values differently; empty if there is only one definition."""


class ProofKind(StrEnum):
    """The kind of result that a replica returned for a key's challenge (hsmctl.agent.proof)."""

    DIGEST = "digest"
    """The keyed digest of the key's output for the challenge."""
    SIGNATURE = "signature"
    """An ECDSA signature, which still has to be verified."""
    PUBLIC = "public"
    """A public EC point, for verification."""
    CERTIFICATE = "certificate"
    """A certificate, DER, which may contain a public key."""
    NONE = "none"


class Proof(NamedTuple):
    """The result of one object's challenge. Digests can be compared only if `how` is the same."""

    kind: ProofKind
    value: bytes = b""
    how: str = ""
    """The operation and the mechanism."""
    reason: str = ""
    """Why there is no proof."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Key:
    """One object of one replica, as its inventory lists it."""

    identity: Identity
    key_type: str
    """RSA, EC, AES, ...; empty for certificates and data."""
    bits: int | None = None
    curve: str | None = None
    attributes: frozenset[str] = frozenset()
    """The boolean attributes that are true: PKCS#11 names in lower case without CKA_, such as `sign` and `wrap`."""
    unknown: frozenset[str] = frozenset()
    """The attributes that the replica does not report for this key: neither true nor false."""
    session: bool = False
    """Whether the key exists in one session only, and so on one HSM."""
    material: Material | None = None
    pair_hint: bytes = field(default=b"", compare=False)
    """For an EC key, the fingerprint that the other key of its pair has; empty if the token does not show it. It
    matches a private key with its public key. CloudHSM shows the point and the check value on both."""
    search_value: bytes = field(default=b"", compare=False)
    """The check value of a key without label and id, if its fingerprint is another value."""
    der: bytes = field(default=b"", compare=False, repr=False)
    """The value of a certificate, which a listing reads for its fingerprint anyway."""
    proof: Proof | None = None
    """The result of a challenge, in addition to the fingerprint, if keys were used."""
    owner: str = ""
    """The crypto user that owns it, in a listing of a whole cluster; PKCS#11 does not show it."""
    reference: str = field(default="", compare=False)
    """The key-reference, if the key was named by it or found with cloudhsm-cli; PKCS#11 does not show it."""

    @property
    def title(self) -> str:
        """The name for a message: the label, or else the key-reference if it is known, or else the id."""
        if self.reference and not self.identity.label:
            return self.reference
        return str(self.identity)

    @property
    def is_certificate(self) -> bool:
        """Whether the object is a certificate."""
        return self.identity.object_class is ObjectClass.CERTIFICATE

    @property
    def has_unique_fingerprint(self) -> bool:
        """Whether an object with the same fingerprint is a copy. Different keys can have the same check value."""
        return self.material is not None and self.material.kind is not MaterialKind.CHECK_VALUE

    def with_proof(self, proof: Proof | None) -> Key:
        """Return a copy with this proof, and without the `owner`.

        The fields are copied one by one, because a large check makes 50,000 copies and `replace` is ten times slower.
        """
        return Key(
            identity=self.identity,
            key_type=self.key_type,
            bits=self.bits,
            curve=self.curve,
            attributes=self.attributes,
            unknown=self.unknown,
            session=self.session,
            material=self.material,
            pair_hint=self.pair_hint,
            proof=proof,
        )

    @property
    def algorithm(self) -> str:
        """The type with its size or curve: AES-256, RSA-2048, EC P-256."""
        if self.curve:
            return f"{self.key_type} {self.curve}"
        if self.bits and self.key_type:
            return f"{self.key_type}-{self.bits}"
        return self.key_type


class KeyKind(StrEnum):
    """The key types that `key generate` supports."""

    AES = "aes"
    GENERIC = "generic"
    """A generic secret key, for HMAC."""
    RSA = "rsa"
    EC = "ec"
    ED25519 = "ed25519"
    X25519 = "x25519"
    ML_DSA = "ml-dsa"


SIZES: Mapping[KeyKind, tuple[str, ...]] = {
    KeyKind.AES: ("256", "128", "192"),
    KeyKind.RSA: ("2048", *(str(bits) for bits in range(2304, 4097, 256))),
    KeyKind.EC: tuple(EC_CURVES),
    KeyKind.GENERIC: ("256", *(str(8 * count) for count in range(1, 801) if count != 32)),
    KeyKind.ED25519: (ED25519.name,),
    KeyKind.X25519: (X25519.name,),
    KeyKind.ML_DSA: ("ML-DSA-65", "ML-DSA-44", "ML-DSA-87"),
}
"""Sizes and curves of CloudHSM (user guide, PKCS#11 key types), the default first. X25519 is for other tokens."""
PAIRED = frozenset({KeyKind.RSA, KeyKind.EC, KeyKind.ED25519, KeyKind.X25519, KeyKind.ML_DSA})
"""Types that consist of a public and a private key."""


type Constraints = Mapping[str, str]
"""A key's `allowed_mechanisms`, `wrap_template`, `unwrap_template` and `derive_template`, as far as it has them. The
values are the hex of `agent/key_constraints.py`; an empty one could not be read."""


@dataclass(frozen=True, slots=True, kw_only=True)
class KeySpec:
    """A key to be created, with CKA_TOKEN and CKA_PRIVATE set; by default sensitive and not extractable."""

    kind: KeyKind
    size: str
    """The length of an AES or RSA key in bits, or the curve's name."""
    label: bytes
    key_id: bytes
    extractable: bool = False
    attributes: Mapping[str, Mapping[str, bool]] | None = None
    """The attributes by half: `secret`, `public` and `private`. Uses that are not listed are off.
    None leaves the attributes to the token's library."""
    public_label: bytes = b""
    """The label of the public half, if it has one of its own."""
    constraints: Mapping[str, Constraints] = field(default_factory=dict)
    """The constraints by half."""


def check_spec(spec: KeySpec) -> None:
    """Reject a key that CloudHSM would reject.

    Raises:
        UsageError: CloudHSM does not support the size or curve, or the label is empty or longer than 127 bytes (user
            guide).
    """
    if spec.size not in SIZES[spec.kind]:
        supported = "8 to 6400 bits" if spec.kind is KeyKind.GENERIC else ", ".join(SIZES[spec.kind])
        raise UsageError(
            f"invalid size {spec.size} for a {spec.kind} key",
            f"CloudHSM supports {supported}",
            "choose one with --size",
        )
    for label in (spec.label, spec.public_label or spec.label):
        if not 1 <= len(label) <= LONGEST_LABEL:
            raise UsageError(
                f"invalid label of {len(label)} bytes", f"a label has 1 to {LONGEST_LABEL} bytes", "--label NAME"
            )


def text(raw: bytes) -> str:
    r"""Decode a token's bytes to one printable line: UTF-8, with `\xNN` for other bytes and control characters."""
    decoded = raw.decode("utf-8", errors="surrogateescape")
    if decoded.isprintable():
        return decoded
    return "".join(char if char.isprintable() else _escape_character(char) for char in decoded)


def _escape_character(char: str) -> str:
    """Return the bytes of a character that cannot be printed, as escape sequences."""
    return "".join(f"\\x{byte:02x}" for byte in char.encode("utf-8", errors="surrogateescape"))


def is_kms_label(label: str) -> bool:
    """Return whether this is the label of a key store's key: KMS writes its ARN there (KMS developer guide)."""
    return label.startswith("arn:aws") and ":kms:" in label
