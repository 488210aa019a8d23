"""Decides which keys a deep sync check may use, and makes the results of that use comparable.

To prove that two replicas hold the same secret or private key, each uses the key on the same challenge. The result is
the key's *proof*, usually a digest that can be compared directly. ECDSA signatures are random, so they are verified
against a public key first, and replaced by a digest of that public key. For that, the proof of a public EC key holds
its point, and that of a certificate the certificate.

HSMs log every use of a key and may count it. So outside the lab a key is used only if the setting `deep_allow` includes
it and nothing known about it forbids that. Functions that need a cryptographic library are passed in.
"""

import hashlib
import hmac
from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from fnmatch import fnmatchcase
from itertools import islice

from hsmctl.base.evidence import Ok
from hsmctl.token.rules.algorithms import default_hash
from hsmctl.token.rules.key import Identity, Key, ObjectClass, Proof, ProofKind, is_kms_label, text
from hsmctl.token.rules.key_pairs import group_pairs, may_be_pair
from hsmctl.token.rules.replica import Inventory, Reading, Replica, inventories_of

NONCE_BYTES = 32
USED = (ProofKind.DIGEST, ProofKind.SIGNATURE)
"""The kinds of proof for which a key was used. The others are public values or empty."""
USES_PER_SECOND = 20.0
"""Maximum uses of one replica's keys in a second, outside the lab."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ProofPermission:
    """Which keys may be used for proofs."""

    everything: bool = False
    """Whether every key may be used, as in the lab."""
    patterns: tuple[str, ...] = ()
    """The allowed labels, which may contain the wildcards `*` and `?`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Certified:
    """The key in a certificate."""

    point: bytes | None
    """Its EC point; None for other keys and unreadable certificates."""
    authority: bool
    """Whether it is a CA certificate; True for unreadable certificates."""


type Certify = Callable[[bytes], Certified]
"""A function that reads a DER certificate."""
type Fits = Callable[[str, bytes, bytes, bytes], bool]
"""A function that verifies an ECDSA signature. It takes the curve, the public point, the digest, and r and s as PKCS#11
writes them."""
type Spread = Callable[[Callable[[Inventory], tuple[Key, ...]], Iterable[Inventory]], Iterable[tuple[Key, ...]]]
"""A function like `map`, which may use threads."""


def challenge(nonce: bytes, identity: Identity) -> bytes:
    """Return the input that this key processes in the run with this nonce.

    The agent computes the same value.
    """
    number = _CLASSES[identity.object_class].to_bytes(4, "big")
    name = number + len(identity.key_id).to_bytes(4, "big") + identity.key_id + identity.label
    return hashlib.sha256(b"hsmctl proof v1" + nonce + name).digest()


def usable_identities(inventory: Inventory) -> frozenset[Identity]:
    """Return the keys that can be used for a proof: private and secret keys."""
    return frozenset(key.identity for key in inventory.keys if key.identity.object_class in _CLASSES)


def forbidden_keys(
    replica: Replica,
    inventory: Inventory,
    permission: ProofPermission,
    certify: Certify,
    without_quorum: Container[Identity] = (),
) -> Mapping[Identity, str]:
    """Return the keys that must not be used, each with the first reason that applies.

    A key is forbidden if it belongs to KMS, is not in `deep_allow`, may need a quorum, is trusted, shares its id or
    label with a CA certificate, or can only wrap and unwrap. A reason against one key applies to all with its identity.
    The inventory must include certificates, so that the keys of CAs are recognized.

    Args:
        without_quorum: The keys that are known to need no quorum approval. On CloudHSM, only these are used.
    """
    if permission.everything:
        return {}
    authorities = [key.identity for key in inventory.keys if _is_authority(key, certify)]
    authority_names = {identity.key_id for identity in authorities} | {identity.label for identity in authorities}
    ca_names = authority_names - {b""}
    reasons = {}
    for key in inventory.keys:
        if key.identity.object_class in _CLASSES:
            is_ca_key = key.identity.key_id in ca_names or key.identity.label in ca_names
            may_need_quorum = "cloudhsm" in replica.address and key.identity not in without_quorum
            objections = _reasons_against(
                key, inventory.user, permission, is_ca_key=is_ca_key, may_need_quorum=may_need_quorum
            )
            if why := next((why for applies, why in objections if applies), None):
                reasons[key.identity] = why
    return reasons


def with_refusal_reasons(inventory: Inventory, why: Mapping[Identity, str]) -> Inventory:
    """Return the inventory in which each key listed in `why` has an empty proof with that reason."""
    return replace(
        inventory,
        keys=tuple(
            key.with_proof(Proof(ProofKind.NONE, reason=why[key.identity])) if key.identity in why else key
            for key in inventory.keys
        ),
    )


def verify_signatures(
    readings: Iterable[Reading], nonce: bytes, fits: Fits, certify: Certify, spread: Spread = map
) -> tuple[Reading, ...]:
    """Verify every signature against the public keys of all replicas, and replace it by a comparable digest.

    A signature that matches no public key counts as a different key if another replica's signature matches; otherwise
    the key is unproven, with the reason.
    """
    readings = tuple(readings)
    inventories = inventories_of(readings)
    verification = _SignatureVerification(nonce, fits, _public_halves(inventories, certify))
    verified = list(spread(lambda inventory: tuple(map(verification.verify, inventory.keys)), inventories))
    final_inventories = iter(
        replace(inventory, keys=tuple(map(verification.conclude, keys)))
        for inventory, keys in zip(inventories, verified, strict=True)
    )
    return tuple(
        replace(reading, outcome=Ok(next(final_inventories))) if isinstance(reading.outcome, Ok) else reading
        for reading in readings
    )


def verify_ahead(inventory: Inventory, nonce: bytes, fits: Fits, certify: Certify) -> None:
    """Verify a replica's signatures with its own public keys, only to fill the cache of `fits`.

    `verify_signatures` then finds most results ready.
    """
    verification = _SignatureVerification(nonce, fits, _public_halves([inventory], certify))
    for key in inventory.keys:
        verification.verify(key)


_CLASSES: Mapping[ObjectClass, int] = {ObjectClass.PRIVATE: 3, ObjectClass.SECRET: 4}
"""The classes that can be used, with their CKO_* numbers."""
_OTHER_USES = frozenset(("encrypt", "decrypt", "sign", "derive"))


def _reasons_against(
    key: Key, user: str, permission: ProofPermission, *, is_ca_key: bool, may_need_quorum: bool
) -> Iterable[tuple[bool, str]]:
    """Yield the possible reasons against using a key, and whether each applies."""
    label = text(key.identity.label)
    yield user.lower() == "kmsuser" or is_kms_label(label), "it belongs to kmsuser"
    yield not any(fnmatchcase(label, pattern) for pattern in permission.patterns), "it is not listed in deep_allow"
    yield may_need_quorum, "it may require a quorum, which only cloudhsm-cli on a client host can report"
    yield "trusted" in key.attributes, "it is trusted"
    yield is_ca_key, "it has a CA certificate"
    wraps = [use for use in ("wrap", "unwrap") if use in key.attributes]
    yield bool(wraps) and not _OTHER_USES & key.attributes, f"it can only {' and '.join(wraps)}"


def _is_authority(key: Key, certify: Certify) -> bool:
    return key.proof is not None and key.proof.kind is ProofKind.CERTIFICATE and certify(key.proof.value).authority


type _Halves = Mapping[tuple[bytes | None, bytes | None], Sequence[bytes]]
"""The public EC points under each of three keys: `(id, label)`, `(id, None)` and `(None, label)`."""
_MOST_GUESSES = 20
"""The most public keys to try for a private key that cannot be matched with one. Each takes a millisecond."""


def _public_halves(inventories: Sequence[Inventory], certify: Certify) -> _Halves:
    """Index the public points of all inventories by the id and label of the keys they may belong to.

    First each public key and certificate is entered under its own names. A signing key that finds nothing under its
    names then gets the points of its possible partners, as for a pair with two labels and no id.
    """
    halves: dict[tuple[bytes | None, bytes | None], dict[bytes, None]] = {}
    for inventory in inventories:
        for key in inventory.keys:
            if key.proof is not None and (point := _point(key, certify)):
                for name in _lookup_names(key.identity):
                    halves.setdefault(name, {})[point] = None
    indexed_names = set(halves)
    for inventory in inventories:
        for private, public in _pairs_with_other_names(inventory, indexed_names):
            if point := _point(public, certify):
                halves.setdefault(_lookup_names(private.identity)[0], {})[point] = None
    return {name: tuple(points) for name, points in halves.items()}


def _pairs_with_other_names(inventory: Inventory, named: Container[object]) -> list[tuple[Key, Key]]:
    """Return (private key, possible public key) for each signing key whose name has no public point.

    A key with neither id nor label (`identity[1:]`) is skipped. For the others, `group_pairs` is asked. It returns a
    group (key, public keys, evidence) for each private key with the public keys that it links to it, by a similar label
    or an equal value, and a group without public keys for every other object.

    If the key's group has public keys, those are its partners. Otherwise up to `_MOST_GUESSES` unpaired public keys are
    guessed, whose type and values do not rule them out. A wrong guess does no harm, because the signature will not
    match it.

    Args:
        named: The id and label combinations under which a public point is known.
    """
    signing_keys = (
        key for key in inventory.keys if key.proof and key.proof.kind is ProofKind.SIGNATURE and any(key.identity[1:])
    )
    unmatched = {key.identity for key in signing_keys if not any(name in named for name in _lookup_names(key.identity))}
    groups = group_pairs(inventory.keys) if unmatched else []
    unpaired = [group.key for group in groups if group.key.proof and group.key.proof.kind is ProofKind.PUBLIC]
    return [
        (key, half)
        for key, linked_halves, _ in groups
        if key.identity in unmatched
        for half in linked_halves
        or islice((candidate for candidate in unpaired if may_be_pair(key, candidate)), _MOST_GUESSES)
    ]


def _point(key: Key, certify: Certify) -> bytes | None:
    """Return the public point of an object."""
    match key.proof:
        case Proof(kind=ProofKind.PUBLIC, value=point):
            return point
        case Proof(kind=ProofKind.CERTIFICATE, value=certificate):
            return certify(certificate).point
    return None


def _lookup_names(identity: Identity) -> list[tuple[bytes | None, bytes | None]]:
    """Return the id and label combinations under which to look for a key's other half, best first.

    An empty id or label matches nothing.
    """
    key_id = identity.key_id or None
    label = identity.label or None
    return [name for name in dict.fromkeys([(key_id, label), (key_id, None), (None, label)]) if any(name)]


class _SignatureVerification:
    """Replaces ECDSA signatures by digests, in two passes over the keys of all replicas.

    `verify` handles the signatures that match a public key, and notes their identities in `_verified`. `conclude`
    decides about the rest. It must wait until `verify` has seen every replica, because a signature that fails proves a
    different key only if another replica's has matched.
    """

    def __init__(self, nonce: bytes, fits: Fits, halves: _Halves) -> None:
        self._nonce = nonce
        self._fits = fits
        self._halves = halves
        self._verified: set[Identity] = set()

    def verify(self, key: Key) -> Key:
        """Replace the signature by a digest if it matches a public key that may be its own."""
        if key.proof is None or key.proof.kind is not ProofKind.SIGNATURE or not key.curve:
            return key
        digest = challenge(self._nonce, key.identity)
        if default_hash(key.curve) != "sha256":  # the agent hashes it again for P-384 and P-521
            digest = hashlib.new(default_hash(key.curve), digest).digest()
        for point in self._candidates(key.identity):
            if self._fits(key.curve, point, digest, key.proof.value):
                self._verified.add(key.identity)
                return self._with_digest_proof(key, key.proof, point)
        return key

    def conclude(self, key: Key) -> Key:
        """Return the key with its final proof, after the signatures of all replicas were tried.

        A signature that failed where another replica's was verified becomes a digest that differs. One that was
        verified nowhere leaves the key unproven. Public values are dropped.
        """
        if key.proof is None or key.proof.kind is ProofKind.DIGEST:
            return key
        match key.proof:
            case Proof(kind=ProofKind.PUBLIC | ProofKind.CERTIFICATE):
                return key.with_proof(None)
            case Proof(kind=ProofKind.SIGNATURE, value=signature) as proof if key.identity in self._verified:
                return self._with_digest_proof(key, proof, signature)
            case Proof(kind=ProofKind.SIGNATURE):
                reason = (
                    "its signature matches no public key" if self._candidates(key.identity) else "it has no public key"
                )
                return key.with_proof(Proof(ProofKind.NONE, reason=f"{reason} on any HSM or token"))
        return key

    def _candidates(self, identity: Identity) -> list[bytes]:
        """Return the public points that may belong to a private key, the most likely first."""
        return list(dict.fromkeys(point for name in _lookup_names(identity) for point in self._halves.get(name, ())))

    def _with_digest_proof(self, key: Key, proof: Proof, output: bytes) -> Key:
        """Return the key with the HMAC of `output` as its proof.

        For a verified signature `output` is the public point, which is equal on all replicas with that key. For a
        failed one it is the signature itself, which equals nothing.
        """
        digest = hmac.digest(self._nonce, output, "sha256")
        return key.with_proof(Proof(ProofKind.DIGEST, digest, proof.how))
