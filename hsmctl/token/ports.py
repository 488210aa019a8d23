"""What a logged-in token can do with single objects: the parts of the interface `Token` that key operations need.

An object is identified by the `Key` that listed it: its class, id and label, and if those are shared, its fingerprint.
An operation acts on exactly one object or fails. Every method raises Unreachable if the token did not answer in time,
and DeviceError, with the CKR name, if the token refused.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from datetime import datetime
from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from hsmctl.base.secret import Secret
    from hsmctl.token.rules.benchmarks import Bench
    from hsmctl.token.rules.key import Identity as KeyIdentity
    from hsmctl.token.rules.key import Key, KeySpec
    from hsmctl.token.rules.key_data import CertificateFacts, Imported, Peer, Subject
    from hsmctl.token.rules.mechanism import KeyOutput, Mechanism, Speed, TokenFacts, Tried
    from hsmctl.token.rules.proof import Certified
    from hsmctl.token.rules.replica import Inventory, Replica


class Token(Protocol):
    """An open, logged-in conversation with one PKCS#11 token or HSM; not shared between threads."""

    @property
    def objects(self) -> TokenObjects:
        """Its objects, one by one."""
        ...

    @property
    def uses(self) -> TokenUses:
        """What its keys do."""
        ...

    @property
    def speed(self) -> TokenSpeed:
        """How fast it is."""
        ...

    def inventory(self) -> Inventory:
        """Every token object the user may see, in one bulk pass.

        Raises:
            Unreachable: it did not answer in time; the conversation is closed and no late answer is ever matched.
            DeviceError: the token refused.
        """
        ...

    def prove(
        self, nonce: bytes, only: Collection[KeyIdentity] | None = None, per_second: float | None = None
    ) -> Inventory:
        """The inventory with a proof of every object: keys are used, each at most once.

        Args:
            nonce: of this run, 32 bytes.
            only: the keys that may be used, or None for all.
            per_second: how many keys are used in a second at most, or None for no limit.

        Raises:
            Unreachable: as for `inventory`.
            DeviceError: the token refused; what it refuses to a single key is that key's reason instead.
        """
        ...

    def generate(self, spec: KeySpec) -> tuple[Key, ...]:
        """The new objects, as the token lists them afterwards: one secret key, or the private and the public half."""
        ...


class Tokens(Protocol):
    """Opens tokens, whatever the transport."""

    def open(self, replica: Replica, login: Login, deadline: float) -> AbstractContextManager[Token]:
        """A conversation with the replica; it ends when the context does.

        `deadline` is a point on the monotonic clock after which every answer is given up.

        Raises:
            Unreachable: nobody answered in time, or it is not the HSM it should be.
            Denied: the login was refused; it is not tried again.
        """
        ...


@dataclass(frozen=True, slots=True)
class Login:
    """The crypto user and where its password is; the PIN of PKCS#11 is `user:password`."""

    user: str
    password: Secret


class Breaker(Protocol):
    """The refused logins of this machine."""

    def refused(self) -> tuple[RefusedLogin, ...]:
        """What is not tried again, oldest first."""
        ...

    def reset(self, logins: Sequence[RefusedLogin]) -> None:
        """Forget these refusals: each PIN may be tried once more."""
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class RefusedLogin:
    """A PIN that was refused and is not tried again."""

    realm: str
    """Whose user it is: the cluster's id, or the token's name."""
    user: str
    replica: str
    """The HSM or token that refused."""
    at: datetime
    fingerprint: str
    """A keyed digest of the PIN."""


class SignatureVerifier(Protocol):
    """The cryptography that proofs by challenge need."""

    def fits(self, curve: str, point: bytes, digest: bytes, signature: bytes) -> bool:
        """Whether a digest has this ECDSA signature by the private half of a point, both as PKCS#11 writes them."""
        ...

    def certify(self, certificate: bytes) -> Certified:
        """What a certificate, DER, says about its key."""
        ...


Value = bool | int | bytes
Template = Mapping[str, Value]
"""PKCS#11 attribute names in lower case, without CKA_, and their values."""


class TokenObjects(Protocol):
    """Work with a token's objects."""

    def find(self, template: Template) -> tuple[Key, ...]:
        """The token objects that have all of these attributes."""
        ...

    def values(self, key: Key) -> Mapping[str, bytes]:
        """The public values of an object, such as modulus, ec_point or a certificate; never a secret value."""
        ...

    def create(self, template: Template) -> Key:
        """Create a token object with these values."""
        ...

    def destroy(self, key: Key) -> None:
        """Destroy this object."""
        ...

    def change(self, key: Key, template: Template) -> Key:
        """Change attributes of an object; always refused by CloudHSM's library."""
        ...

    def describe(self) -> TokenFacts:
        """Describe the token and its mechanisms."""
        ...

    def probe(self) -> tuple[Tried, ...]:
        """Try every mechanism that hsmctl uses once, with session keys."""
        ...


class TokenUses(Protocol):
    """Use a token's keys."""

    def use(self, how: str, key: Key, mechanism: Mechanism, data: bytes) -> KeyOutput:
        """Process data with a key; `how` is sign, encrypt or decrypt."""
        ...

    def verify(self, key: Key, mechanism: Mechanism, data: bytes, signature: bytes) -> bool:
        """Whether the key made this signature of the data."""
        ...

    def mac(self, key: Key, mechanism: Mechanism, parts: Iterable[bytes]) -> bytes:
        """The signature or MAC of data that arrives in parts; the token computes the hash."""
        ...

    def verify_mac(self, key: Key, mechanism: Mechanism, parts: Iterable[bytes], signature: bytes) -> bool:
        """Whether the key made this signature or MAC of data that arrives in parts."""
        ...

    def wrap(self, by: Key, key: Key, mechanism: Mechanism) -> KeyOutput:
        """Wrap a key with another key."""
        ...

    def unwrap(self, by: Key, data: bytes, mechanism: Mechanism, template: Template) -> Key:
        """Create a token key from wrapped data; the template needs class and key_type."""
        ...

    def derive(self, by: Key, mechanism: Mechanism, template: Template) -> Key:
        """Derive a secret token key; the template needs key_type and bits."""
        ...

    def agree(self, by: Key, mechanism: Mechanism, size: int) -> bytes:
        """Derive a secret of `size` bytes and return its value; nothing is stored."""
        ...


class TokenSpeed(Protocol):
    """Measure a token with a session key, which disappears with the conversation."""

    def prepare(self, bench: Bench) -> None:
        """Create the session key."""
        ...

    def measure(self, bench: Bench, seconds: float, threads: int) -> Speed:
        """Use the session key repeatedly, in several parallel sessions. Other keys cannot be used."""
        ...


class KeyFormats(Protocol):
    """Keys, points and signatures in file formats. All methods raise UsageError for unreadable data."""

    def parse(
        self, data: bytes, kind: str, passphrase: Callable[[], Secret], *, encoding: str = "auto", kid: str = ""
    ) -> Imported:
        """The one key or certificate in a file; the arguments are the options of `key import`."""
        ...

    def certificates(self, data: bytes, passphrase: Callable[[], Secret] | None = None) -> list[Imported]:
        """The certificates in a file, at least one."""
        ...

    def public(self, key: Key, values: Mapping[str, bytes], encoding: str) -> bytes:
        """A public key or certificate as pem, der, jwk or ssh."""
        ...

    def encoded(self, public: bytes, encoding: str) -> bytes:
        """Convert a public key from DER to pem, jwk or ssh."""
        ...

    def raw_signature(self, der: bytes, size: int = 0) -> bytes:
        """Convert an ECDSA signature from ASN.1 to r and s, `size` bytes each; 0 chooses the shortest length."""
        ...

    def der_signature(self, raw: bytes) -> bytes:
        """Convert an ECDSA signature from r and s to ASN.1."""
        ...

    def peer(self, data: bytes) -> Peer:
        """Read the other party's EC or X25519 public key for a key agreement."""
        ...

    def seal(self, modulus: bytes, exponent: bytes, hash_name: str, data: bytes) -> tuple[bytes, bytes]:
        """Wrap data under a new AES-256 key (RFC 5649), and that key under RSA-OAEP."""
        ...


Sign = Callable[[bytes, str, str], bytes]
"""Signs data with an algorithm of `token.rules.algorithms` and a hash, in the format for X.509."""


class CertificateMaker(Protocol):
    """Makes X.509 objects that a token signs."""

    def request(self, public: bytes, subject: Subject, sign: Sign, hash_name: str) -> bytes:
        """A certificate signing request, PEM; `public` is DER."""
        ...

    def self_signed(self, public: bytes, subject: Subject, sign: Sign, hash_name: str, days: int, *, ca: bool) -> bytes:
        """A self-signed certificate, PEM."""
        ...

    def issued(self, public: bytes, csr: str, anchor: str, sign: Sign) -> str:
        """The certificate for a CSR, PEM, issued by the first certificate in `anchor`.

        Raises:
            Conflict: CloudHSM would reject the CA certificate, it belongs to another key, or the CSR's signature is
                invalid.
        """
        ...

    def public_key(self, der: bytes) -> bytes:
        """The public key in a certificate, DER; empty if it cannot be read."""
        ...

    def signed_by(self, public: bytes, data: bytes, signature: bytes) -> bool:
        """Whether a signature with SHA-256, as `Sign` makes it, is valid for a public key, DER."""
        ...

    def facts(self, der: bytes) -> CertificateFacts:
        """Read the fields of a certificate."""
        ...
