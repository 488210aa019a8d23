"""Finds the public key that belongs to a private key on a token, for certificates, exports and signatures.

PKCS#11 does not link the two *halves* of a pair. An RSA private key exposes its public values, and so does an EC key on
CloudHSM. For other keys they are in a public key object or, after keytool, only in a certificate. A unique id
identifies that object; otherwise the private key signs random data, and the candidate that verifies the signature wins.

All public keys here are DER, and empty bytes mean unknown.
"""

import hashlib
import secrets
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import chain

from cryptography.hazmat.primitives.serialization import load_der_public_key

from hsmctl.agent.object_reader import usual_encoding
from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import Conflict, UsageError
from hsmctl.key.io.certificates import certified_key
from hsmctl.key.io.key_files import KeyFormats
from hsmctl.key.io.public_keys import is_valid_x509_signature, load_public_key, public_values
from hsmctl.key.token_errors import explain_refused_use, explain_weak_hash
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.key_search import KeySearch, pair_of
from hsmctl.token.rules.algorithms import default_hash, signature_input, signing_method
from hsmctl.token.rules.key import Key, ObjectClass, text
from hsmctl.token.rules.key_data import Sign
from hsmctl.token.rules.key_pairs import JoinedBy, KeyGroup, group_of, group_pairs, may_be_pair, public_value


def known_public_key(token: Token, key: Key) -> bytes:
    """Return an object's public key from its own values or by its unique id, without signing; else empty.

    The id counts only if exactly one private key has it. The public key objects with that id are then read, or if there
    are none, all objects with it, such as certificates. Those that show a public key must all show the same one.
    """
    if public_key := shown_public_key(token, key):
        return public_key
    if not key.identity.key_id:
        return b""
    same_id = token.objects.find({"id": key.identity.key_id})
    if sum(other.identity.object_class is ObjectClass.PRIVATE for other in same_id) != 1:
        return b""
    halves = [other for other in same_id if other.identity.object_class is ObjectClass.PUBLIC]
    public_keys = _distinct_public_keys(token, halves or same_id)
    if len(public_keys) == 1:
        return public_keys[0]
    return b""


def public_key_of(token: Token, key: Key) -> bytes:
    """Return the public key of an object, if necessary by making a test signature.

    The object's own values and its unique id are tried first, because they need no use of the key.

    Raises Conflict if the public key is not on the token.
    """
    if public_key := known_public_key(token, key):
        return public_key
    if "sign" in key.attributes:
        candidates = (shown_public_key(token, half) for half in _possible_halves(token, key))
        if public_key := _find_by_signature(token, key, candidates):
            return public_key
    elif reported := reported_public_key(token, key):
        return reported
    raise _missing_public_key_error(key)


def own_public_key(token: Token, key: Key, candidates: Sequence[bytes]) -> bytes:
    """Return the one of `candidates` that is the public key of `key`; empty if none is.

    If the key may sign, its public key need not be on the token: a test signature is then verified with each candidate.

    Raises Conflict if the key's public key is not on the token and the key may not sign.
    """
    public_key = known_public_key(token, key)
    if not public_key and "sign" in key.attributes:
        return _find_by_signature(token, key, candidates)
    if not public_key:
        public_key = public_key_of(token, key)
    return public_key if public_key in candidates else b""


def has_public_key(token: Token, key: Key, public_key: bytes) -> bool:
    """Return whether a half or certificate is known to have this public key, if necessary by a test signature."""
    if shown := shown_public_key(token, key):
        return shown == public_key
    if "sign" in key.attributes:
        return bool(_find_by_signature(token, key, [public_key]))
    return known_public_key(token, key) == public_key


def shown_public_key(token: Token, key: Key) -> bytes:
    """Return the public key in an object's own values; empty if they have none."""
    values = token.objects.values(key)
    if key.identity.object_class is ObjectClass.CERTIFICATE:
        return certified_key(values.get("value", b""))
    try:
        return KeyFormats().encode_public_object(key, values, "der")
    except UsageError:
        return b""


def token_fingerprint(public_key: bytes) -> bytes:
    """Return the fingerprint that a token lists for a public key; empty if tokens do not support the key."""
    try:
        values, _ = public_values(load_public_key(public_key))
    except UsageError:
        return b""
    parts = [values[name] for name in ("modulus", "public_exponent", "ec_point") if name in values]
    return hashlib.sha256(b"".join(usual_encoding(bytes(part)) for part in parts)).digest()


def with_pair_hint(token: Token, key: Key) -> Key:
    """Return a private key with the fingerprint of its public key, if that can be known without using it."""
    if key.identity.object_class is not ObjectClass.PRIVATE or public_value(key):
        return key
    public_key = known_public_key(token, key)
    return replace(key, pair_hint=token_fingerprint(public_key)) if public_key else key


def public_fingerprints(pair: KeyGroup) -> set[bytes]:
    """Return the fingerprints of a pair's public key that the listing has.

    They come from each half's own fingerprint (`material`), and from `pair_hint`, the fingerprint of the other half
    that some tokens show for an EC key. The public key object is ignored if there are several candidates for it.
    """
    halves = [pair.key]
    if len(pair.public) == 1:
        halves += pair.public
    fingerprints = {half.material.digest for half in halves if half.material}
    return (fingerprints | {pair.key.pair_hint}) - {b""}


def find_renamed(token: Token, private: Key, public_key: bytes) -> Key | None:
    """Find a private key again after its label may have changed, without using it.

    A candidate has the class, id and fingerprint of `private`. If `private` has neither an id nor a fingerprint, the
    candidate's public key must also be `public_key`. Return None if no key matches, or several do.
    """
    fingerprint = token_fingerprint(public_key)
    is_recognizable = private.identity.key_id or private.material
    search = KeySearch.for_token(token)
    if private.identity.key_id:
        search.find_each([{"id": private.identity.key_id}])
    else:
        search.find_halves(private.key_type)
    candidates = []
    for pair in group_pairs(search.keys):
        with_old_label = pair.key.identity._replace(label=private.identity.label)
        is_alike = (with_old_label, pair.key.material) == (private.identity, private.material)
        if is_alike and (is_recognizable or fingerprint in public_fingerprints(pair)):
            candidates.append(pair.key)
    if len(candidates) == 1:
        return candidates[0]
    return None


def signer(token: Token, private: Key) -> Sign:
    """Return the function that signs with a key, in the format for X.509.

    The function takes the data, an algorithm such as `rsa-pss` (empty for the default of the key's type), and the name
    of a hash (empty for SHA-256).
    """

    def sign(data: bytes, algorithm: str, digest: str) -> bytes:
        signing = signing_method(private, algorithm, digest or "sha256")
        # EdDSA takes the data itself; RSA and ECDSA take a digest that is computed here.
        if signing.token_hashes:
            token_input = data
        else:
            token_input = signature_input(signing, [data], prehashed=False)
        with explain_weak_hash(private, signing.hash), explain_refused_use(token, "sign", private, signing.mechanism):
            signature = token.uses.use("sign", private, signing.mechanism, token_input).data
        if signing.algorithm == "ecdsa":
            return KeyFormats().der_signature(signature)
        return signature

    return sign


def _distinct_public_keys(token: Token, keys: Sequence[Key]) -> list[bytes]:
    return list(dict.fromkeys(filter(None, (shown_public_key(token, key) for key in keys))))


def _possible_halves(token: Token, key: Key) -> Iterator[Key]:
    """Yield the objects that may hold a private key's public key, the likely ones first.

    These are the objects with its id or label, then the public keys that the listing pairs with it, and last the public
    keys of its type that are unpaired or paired only by a label, which proves nothing.
    """
    yield from _objects_with_same_name(token, key)
    search = KeySearch.for_token(token)
    search.find_related([key])
    yield from group_of(key, search.keys).public
    search.find_halves(key.key_type)
    groups = group_pairs(search.keys)
    unpaired = (group.key for group in groups if group.key.identity.object_class is ObjectClass.PUBLIC)
    unproved = (public for group in groups if group.joined_by is JoinedBy.LABEL for public in group.public)
    yield from (public for public in chain(unpaired, unproved) if may_be_pair(key, public))


def reported_public_key(token: Token, key: Key) -> bytes:
    """Return the public key object's value if it is matched to `key` by public value or check value; else empty.

    This needs no signature, so it also works for a key that cannot sign.
    """
    _, public, joined_by = pair_of(token, key)
    is_sure = len(public) == 1 and joined_by in (JoinedBy.PUBLIC_VALUE, JoinedBy.CHECK_VALUE)
    if is_sure:
        return shown_public_key(token, public[0])
    return b""


def _find_by_signature(token: Token, private: Key, candidates: Iterable[bytes]) -> bytes:
    """Find the first public key that verifies a signature. The private key signs only if there is a candidate."""
    candidates = filter(None, candidates)
    if not (first := next(candidates, b"")):
        return b""
    candidates = chain([first], candidates)
    data = b"hsmctl key pair test " + secrets.token_bytes(32)
    digest = default_hash(private.curve)
    signature = signer(token, private)(data, "", digest)
    for candidate in candidates:
        if is_valid_x509_signature(load_der_public_key(candidate), data, signature, digest):
            return candidate
    return b""


def _objects_with_same_name(token: Token, key: Key) -> list[Key]:
    """Return the public keys and certificates with the id or the label of a key."""
    names = {"id": key.identity.key_id, "label": key.identity.label}
    objects: list[Key] = []
    for name, value in names.items():
        if value:
            objects += token.objects.find({name: value})
    classes = (ObjectClass.PUBLIC, ObjectClass.CERTIFICATE)
    return [other for other in dict.fromkeys(objects) if other.identity.object_class in classes]


def _missing_public_key_error(key: Key) -> Conflict:
    why = "the private key does not expose it, and there is no matching public key or certificate"
    hint = Command(
        "key import",
        Blank("PUBLIC_KEY_FILE"),
        cluster=SAME_CLUSTER,
        options={"--label": text(key.identity.label) or Blank("NAME"), "--id": key.identity.key_id.hex()},
    )
    return Conflict(f"the public key of {key.identity} is missing", why, hint)
