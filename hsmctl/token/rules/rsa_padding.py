"""Reads the padding of RSA signatures and of OAEP (RFC 8017)."""

from __future__ import annotations

import hashlib
import hmac
from itertools import product
from typing import NamedTuple

from hsmctl.token.rules.algorithms import DIGEST_INFO, HASHES
from hsmctl.token.rules.mechanism import Mechanism


class SignatureForm(NamedTuple):
    """How an RSA signature was made."""

    algorithm: str
    hash: str
    mgf: str = ""
    salt: int = 0

    @property
    def options(self) -> str:
        """The options of `key verify` for this form."""
        pss = f" --salt-length {self.salt}" + f" --mgf-hash {self.mgf}" * (self.mgf != self.hash)
        return f"--algorithm {self.algorithm} --hash {self.hash}" + pss * (self.algorithm == "rsa-pss")


def hash_size(name: str) -> int:
    """The length of a digest in bytes."""
    return len(_digest(name, b""))


def longest_salt(bits: int, hash_name: str) -> int:
    """The longest salt of PSS for a key of this size, in bytes."""
    return (bits + 6) // 8 - hash_size(hash_name) - 2


def signature_forms(modulus: int, exponent: int, signature: bytes) -> list[SignatureForm]:
    """The forms that a signature can have, the most likely first. This never proves that it is valid."""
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
    """The message in a decrypted block; None if its padding is invalid. The time taken depends on the block."""
    size = hash_size(how.hash)
    mgf = how.mgf or how.hash
    seed = _unmasked(block[1 : size + 1], block[size + 1 :], mgf)
    content = _unmasked(block[size + 1 :], seed, mgf)
    rest = content[size:].lstrip(b"\0")
    is_valid = hmac.compare_digest(block[:1] + content[:size] + rest[:1], b"\0" + _digest(how.hash, how.label) + b"\1")
    if is_valid:
        return rest[1:]
    return None


def _pss_form(block: bytes, bits: int, hash_name: str, mgf: str) -> SignatureForm | None:
    end = len(block) - hash_size(hash_name) - 1
    if end < 1:
        return None
    content = _unmasked(block[:end], block[end:-1], mgf)
    first = content[0] & 0xFF >> (8 * len(block) - bits + 1)
    rest = (bytes([first]) + content[1:]).lstrip(b"\0")
    if rest[:1] == b"\1":
        return SignatureForm("rsa-pss", hash_name, mgf, len(rest) - 1)
    return None


def _unmasked(data: bytes, seed: bytes, mgf: str) -> bytes:
    mask = b"".join(_digest(mgf, seed + count.to_bytes(4)) for count in range(len(data) // hash_size(mgf) + 1))
    return (int.from_bytes(data) ^ int.from_bytes(mask[: len(data)])).to_bytes(len(data))


def _digest(name: str, data: bytes) -> bytes:
    return hashlib.new(name, data, usedforsecurity=False).digest()
