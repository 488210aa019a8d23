"""Maps the algorithms of `key sign` and `key encrypt` to PKCS#11 mechanisms, and prepares their input.

For RSA and ECDSA the data is hashed on this machine, as CloudHSM's own library does (user guide, PKCS#11 mechanisms).
So data of any size can be signed, on every token that signs digests.

CBC and CTR data is divided into requests here, and the agent divides those into pieces that CloudHSM accepts. GCM data
cannot be divided and is refused above its limit.
"""

import hashlib
import re
import secrets
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass

from hsmctl.agent.curves import CURVES, curve_named
from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import Conflict, UsageError
from hsmctl.base.text_file import decode_text
from hsmctl.token.rules.key import Key, ObjectClass
from hsmctl.token.rules.mechanism import Mechanism

HASHES = ("sha256", "sha384", "sha512", "sha224", "sha1")
BLOCK = 16
PIECE = 1 << 20
"""The most bytes of data in one request to the agent."""
GCM_MOST = 16_224 - BLOCK
"""Maximum data that CloudHSM encrypts with GCM (user guide), without the tag, in bytes."""
GCM_IV_BYTES = 12
GCM_TAG_BYTES = 16
_DIGEST_FILE_BYTES = 4_096

DIGEST_INFO: Mapping[str, bytes] = {
    "sha1": bytes.fromhex("3021300906052b0e03021a05000414"),
    "sha224": bytes.fromhex("302d300d06096086480165030402040500041c"),
    "sha256": bytes.fromhex("3031300d060960864801650304020105000420"),
    "sha384": bytes.fromhex("3041300d060960864801650304020205000430"),
    "sha512": bytes.fromhex("3051300d060960864801650304020305000440"),
}
"""The prefix of a digest in a PKCS#1 signature (RFC 8017, 9.2, note 1)."""
ORDER_BYTES: Mapping[str, int] = {name: curve.size for name, curve in CURVES.items() if curve.signs}
"""Length of r and of s by curve, in bytes."""
_SIGNING_BY_KEY_TYPE = {
    "RSA": ("rsa-pkcs", "rsa-pss"),
    "EC": ("ecdsa",),
    "EDWARDS": ("eddsa",),
    "ML-DSA": ("ml-dsa",),
    "AES": ("cmac",),
    "HKDF": (),
}
SIGNING = ("rsa-pkcs", "rsa-pss", "ecdsa", "eddsa", "ml-dsa", "hmac", "cmac")
ENCRYPTION = ("aes-gcm", "aes-cbc", "aes-ctr", "rsa-oaep", "rsa-pkcs")


@dataclass(frozen=True, slots=True, kw_only=True)
class Signing:
    """The plan for a signature: the mechanism, and how its input is prepared."""

    algorithm: str
    hash: str
    mechanism: Mechanism
    token_hashes: bool
    """Whether the token needs the data itself instead of a digest."""
    prefix: bytes = b""
    """The bytes in front of the digest."""


def signing_algorithms(key: Key) -> tuple[str, ...]:
    """Return the algorithms with which a key of this type can sign, the default first."""
    if not curve_named(key.curve).signs:
        return ()
    return _SIGNING_BY_KEY_TYPE.get(key.key_type, ("hmac",) if _is_secret(key) else ())


def default_hash(curve: str | None) -> str:
    """Return the usual hash of a key: SHA-256, unless its curve is stronger."""
    return curve_named(curve).hash


def is_weak_hash(key: Key, digest: str) -> bool:
    """Return whether the hash named `digest` is weaker than an EC key's curve.

    In FIPS mode, Client SDK 5.16 and newer then refuse to sign.
    """
    if key.key_type != "EC" or not digest:
        return False
    needed_bytes = min(ORDER_BYTES.get(key.curve or "", 32), 64)
    return hashlib.new(digest, usedforsecurity=False).digest_size < needed_bytes


def signing_method(key: Key, algorithm: str | None, digest: str) -> Signing:
    """Return how the key signs with this algorithm, or with the default for its type.

    Raises UsageError if the key's type does not support the algorithm.

    Args:
        digest: The name of the hash, such as `sha256`.
    """
    supported = signing_algorithms(key)
    selected = algorithm or (supported[0] if supported else "")
    if selected not in supported:
        raise UsageError(
            f"cannot use {selected or 'signatures'} with {key.identity}",
            f"its type is {key.algorithm or 'not a key'}",
            f"it supports: {', '.join(supported) or 'no signatures'}",
        )
    if selected == "rsa-pss":
        size = hashlib.new(digest, usedforsecurity=False).digest_size
        mechanism = Mechanism(name="RSA_PKCS_PSS", hash=digest, salt=size)
        return Signing(algorithm=selected, hash=digest, mechanism=mechanism, token_hashes=False)
    if selected in ("eddsa", "ml-dsa", "hmac", "cmac"):
        # Only HMAC uses the requested hash; the other algorithms have a fixed hash or none.
        name = {"eddsa": "EDDSA", "ml-dsa": "ML_DSA", "cmac": "AES_CMAC"}.get(selected) or _hmac_name(key, digest)
        hash_name = name.removesuffix("_HMAC").replace("_", "").lower() if selected == "hmac" else ""
        return Signing(algorithm=selected, hash=hash_name, mechanism=Mechanism(name=name), token_hashes=True)
    name, prefix = ("ECDSA", b"") if selected == "ecdsa" else ("RSA_PKCS", DIGEST_INFO[digest])
    return Signing(algorithm=selected, hash=digest, mechanism=Mechanism(name=name), token_hashes=False, prefix=prefix)


def signature_input(how: Signing, parts: Iterable[bytes], *, prehashed: bool) -> bytes:
    """Return what the token signs: the digest of the data, behind the prefix that `how` needs.

    Raises UsageError if a given digest has the wrong length.

    Args:
        parts: The data, in chunks of any size.
        prehashed: Whether the data already is the digest, raw or in hex.
    """
    if prehashed:
        digest_size = hashlib.new(how.hash, usedforsecurity=False).digest_size
        digest = _parse_digest(read_at_most(parts, _DIGEST_FILE_BYTES))
        if len(digest) != digest_size:
            # A longer input was not read to its end, so the message leaves out its length.
            raise UsageError(
                "invalid digest" + f" of {len(digest)} bytes" * (len(digest) <= _DIGEST_FILE_BYTES),
                f"a {how.hash} digest has {digest_size} bytes",
                "give the right algorithm with --hash, or omit --prehashed if this is the data itself",
            )
        return how.prefix + digest
    hasher = hashlib.new(how.hash, usedforsecurity=False)
    for part in parts:
        hasher.update(part)
    return how.prefix + hasher.digest()


def read_at_most(parts: Iterable[bytes], most: int) -> bytes:
    """Return all of the data, or one byte more than `most` if it is longer; the rest is not read."""
    data = b""
    for part in parts:
        data += part
        if len(data) > most:
            break
    return data[: most + 1]


def _parse_digest(data: bytes) -> bytes:
    """Return the digest in a line of sha256sum or `openssl dgst`, or in hex alone; other data unchanged."""
    text = decode_text(data, "the digest", strict=False).strip()
    match = re.fullmatch(r"(?:.*= )?((?:[0-9a-fA-F]{2}){20,})(?: [ *].+)?", text)
    if match:
        return bytes.fromhex(match[1])
    return data


def _hmac_name(key: Key, digest: str) -> str:
    """Return the name CKM_*_HMAC for the hash. A key type for one hash always uses that hash."""
    hash_name = key.key_type.removesuffix("-HMAC") if key.key_type.endswith("-HMAC") else digest.upper()
    return f"{'SHA_1' if hash_name == 'SHA1' else hash_name}_HMAC"


def _is_secret(key: Key) -> bool:
    return key.identity.object_class is ObjectClass.SECRET


type Piece = Callable[[bytes, Mechanism], bytes]
"""Sends one piece of data to the token with a mechanism, and returns the result."""


def encrypt_cbc(parts: Iterable[bytes], iv: bytes, call_token: Piece) -> Iterator[bytes]:
    """Encrypt with CBC and PKCS#7 padding in pieces; the last block of one piece is the IV of the next."""
    for piece, is_last in _pieces(parts):
        padding_size = BLOCK - len(piece) % BLOCK
        data = call_token(
            piece + bytes([padding_size]) * padding_size if is_last else piece, Mechanism(name="AES_CBC", iv=iv)
        )
        iv = data[-BLOCK:]
        yield data


def decrypt_cbc(parts: Iterable[bytes], iv: bytes, call_token: Piece) -> Iterator[bytes]:
    """Decrypt the output of `encrypt_cbc` in pieces, and remove the padding.

    Raises Conflict if the data is not valid ciphertext, or was made with another key or IV.
    """
    for piece, is_last in _pieces(parts):
        if not piece or len(piece) % BLOCK:
            raise Conflict(
                "cannot decrypt", "the data is not a multiple of the block size", "check the file and the algorithm"
            )
        data = call_token(piece, Mechanism(name="AES_CBC", iv=iv))
        iv = piece[-BLOCK:]
        yield _remove_padding(data) if is_last else data


def crypt_ctr(parts: Iterable[bytes], counter: bytes, call_token: Piece) -> Iterator[bytes]:
    """Encrypt or decrypt with CTR and a 128-bit counter, in pieces."""
    for piece, _ in _pieces(parts):
        if not piece:
            return
        yield call_token(piece, Mechanism(name="AES_CTR", iv=counter))
        next_counter = int.from_bytes(counter) + (len(piece) + BLOCK - 1) // BLOCK
        counter = (next_counter % (1 << 128)).to_bytes(16)


def new_iv(algorithm: str) -> bytes:
    """Return a new random IV. For CTR, the second half counts from zero, so that no two messages use the same block."""
    if algorithm == "aes-ctr":
        return secrets.token_bytes(8) + bytes(8)
    return secrets.token_bytes(BLOCK)


def _remove_padding(data: bytes) -> bytes:
    padding_size = data[-1]
    if not 1 <= padding_size <= BLOCK or data[-padding_size:] != bytes([padding_size]) * padding_size:
        raise Conflict(
            "cannot decrypt",
            "invalid padding: wrong key or IV, or the data was modified",
            "check the key: " + Command("key show", Blank("KEY"), cluster=SAME_CLUSTER),
        )
    return data[:-padding_size]


def _pieces(parts: Iterable[bytes]) -> Iterator[tuple[bytes, bool]]:
    """Yield the data in pieces of whole blocks, and whether a piece is the last, which may be shorter or empty."""
    buffer = b""
    for part in parts:
        buffer += part
        while len(buffer) > PIECE:
            yield buffer[:PIECE], False
            buffer = buffer[PIECE:]
    yield buffer, True
