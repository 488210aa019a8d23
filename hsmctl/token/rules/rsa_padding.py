"""Decodes RSA padding in software (RFC 8017), for two jobs that a token cannot do.

`signature_forms` works out with which algorithm, hash and salt a signature was probably made, so that `key verify` can
suggest the right options. `oaep_message` removes OAEP padding from the result of a raw RSA decryption.
"""

import hashlib
import hmac
from itertools import product
from typing import NamedTuple

from hsmctl.token.rules.algorithms import DIGEST_INFO, HASHES
from hsmctl.token.rules.mechanism import Mechanism


class SignatureForm(NamedTuple):
    """The algorithm and parameters with which an RSA signature was made."""

    algorithm: str
    hash: str
    mgf: str = ""
    """The hash of the PSS mask (MGF1); empty for PKCS#1 v1.5."""
    salt: int = 0
    """The length of the PSS salt in bytes."""

    @property
    def options(self) -> str:
        """The options of `key verify` for this form."""
        pss = f" --salt-length {self.salt}" + f" --mgf-hash {self.mgf}" * (self.mgf != self.hash)
        return f"--algorithm {self.algorithm} --hash {self.hash}" + pss * (self.algorithm == "rsa-pss")


def hash_size(name: str) -> int:
    """Return the length in bytes of the digests of this hash."""
    return len(_digest(name, b""))


def longest_salt(bits: int, hash_name: str) -> int:
    """Return the length in bytes of the longest PSS salt for a key of this size."""
    return (bits + 6) // 8 - hash_size(hash_name) - 2


def signature_forms(modulus: int, exponent: int, signature: bytes) -> list[SignatureForm]:
    """Return the forms that a signature can have, the most likely first. This does not verify it.

    The public key turns the signature back into its padded block. A PKCS#1 v1.5 block is `00 01 FF… 00`, then a
    DigestInfo, which names the hash. A PSS block ends in 0xBC and names nothing, so every pair of hash and mask hash is
    tried.
    """
    number = pow(int.from_bytes(signature), exponent, modulus)
    bits = modulus.bit_length()
    block = number.to_bytes((bits + 7) // 8)
    if block.startswith(b"\0\1\xff\xff"):
        info = block[2:].lstrip(b"\xff")[1:]
        return [SignatureForm("rsa-pkcs", name) for name, prefix in DIGEST_INFO.items() if info.startswith(prefix)]
    if block[-1] != 0xBC:
        return []
    forms = filter(None, (_pss_form(block[-((bits + 6) // 8) :], bits, *names) for names in product(HASHES, HASHES)))
    # A wrong guess fits once in about a hundred times, and then looks like the longest salt.
    return sorted(forms, key=lambda form: (form.salt >= longest_salt(bits, form.hash) - 1, form.hash != form.mgf))


def oaep_message(block: bytes, how: Mechanism) -> bytes | None:
    """Return the message in a decrypted block, or None if its OAEP padding is invalid.

    The block is a zero byte, the masked seed and the masked content. Unmasked, the content is the hash of the label,
    zeros, the byte 1 and the message. This does not run in constant time.

    Args:
        how: Has the `hash`, the `label`, and in `mgf` the hash of the mask if that differs.
    """
    size = hash_size(how.hash)
    mgf = how.mgf or how.hash
    seed = _unmask(block[1 : size + 1], block[size + 1 :], mgf)
    content = _unmask(block[size + 1 :], seed, mgf)
    rest = content[size:].lstrip(b"\0")
    is_valid = hmac.compare_digest(block[:1] + content[:size] + rest[:1], b"\0" + _digest(how.hash, how.label) + b"\1")
    if is_valid:
        return rest[1:]
    return None


def _pss_form(block: bytes, bits: int, hash_name: str, mgf: str) -> SignatureForm | None:
    """Return the PSS form of the block if it fits this hash and mask hash, otherwise None.

    The block is the masked content, a digest that seeds the mask, and 0xBC. It fits if the unmasked content is zeros,
    the byte 1 and the salt.

    Args:
        bits: The size of the key.
    """
    end = len(block) - hash_size(hash_name) - 1
    if end < 1:
        return None
    content = _unmask(block[:end], block[end:-1], mgf)
    # Clear the leading bits that lie outside the encoded message, which has one bit less than the key.
    first = content[0] & 0xFF >> (8 * len(block) - bits + 1)
    rest = (bytes([first]) + content[1:]).lstrip(b"\0")
    if rest[:1] == b"\1":
        return SignatureForm("rsa-pss", hash_name, mgf, len(rest) - 1)
    return None


def _unmask(data: bytes, seed: bytes, mgf: str) -> bytes:
    """XOR the data with the MGF1 mask that the hash `mgf` derives from `seed`."""
    mask = b"".join(_digest(mgf, seed + count.to_bytes(4)) for count in range(len(data) // hash_size(mgf) + 1))
    return (int.from_bytes(data) ^ int.from_bytes(mask[: len(data)])).to_bytes(len(data))


def _digest(name: str, data: bytes) -> bytes:
    return hashlib.new(name, data, usedforsecurity=False).digest()
