"""Encrypts and decrypts with a key on a token: AES-CBC and AES-CTR as streams, the others at once."""

from __future__ import annotations

import re
import secrets
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import chain
from typing import TYPE_CHECKING

from hsmctl.base.errors import Conflict, UsageError
from hsmctl.key.io.pem import text_of
from hsmctl.key.io.public_operations import rsa_encrypted
from hsmctl.key.rules.algorithm_options import CipherOptions, check_key_type
from hsmctl.key.use_errors import explained_use, wrong_input
from hsmctl.token.rules.algorithms import (
    GCM_IV_BYTES,
    GCM_MOST,
    GCM_TAG_BYTES,
    Piece,
    at_most,
    cbc_decrypted,
    cbc_encrypted,
    ctr_crypted,
    new_iv,
)
from hsmctl.token.rules.key import ObjectClass
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.mechanism import KeyOutput, Mechanism
from hsmctl.token.rules.rsa_padding import hash_size, oaep_message
from hsmctl.token.token_opener import TokenOpener, find_one

if TYPE_CHECKING:
    from hsmctl.token.ports import Token
    from hsmctl.token.rules.key import Key
    from hsmctl.token.rules.replica import Replica


_ENCRYPTS = (ObjectClass.SECRET, ObjectClass.PUBLIC, ObjectClass.PRIVATE)
_DECRYPTS = (ObjectClass.SECRET, ObjectClass.PRIVATE)
_PKCS1_PADDING = 11


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyEncryption:
    """Encrypts and decrypts data. AES ciphertext begins with its IV, unless the options give one."""

    door: TokenOpener

    def encrypt(
        self, replicas: Sequence[Replica], name: KeyName, parts: Iterable[bytes], how: CipherOptions, *, seconds: float
    ) -> Iterator[bytes]:
        """The ciphertext.

        Raises:
            UsageError: The key has another type, or the data is too long for an algorithm that cannot divide it.
        """
        with self.door.opened(replicas, seconds) as (replica, token):
            key = find_one(token, name, _ENCRYPTS, replica.name)
            check_key_type(key, how.algorithm)
            if key.key_type == "RSA":
                yield _rsa_encrypt(token, key, parts, how)
            elif how.algorithm == "aes-gcm":
                made = _use(token, "encrypt", key, _whole(parts, how, GCM_MOST), how.gcm(_gcm_iv(token, how)))
                yield made.data if how.iv else made.iv + made.data
            else:
                iv, run = how.iv or new_iv(how.algorithm), cbc_encrypted if how.algorithm == "aes-cbc" else ctr_crypted
                yield b"" if how.iv else iv
                yield from run(parts, iv, _one_request(token, "encrypt", key))

    def decrypt(
        self, replicas: Sequence[Replica], name: KeyName, parts: Iterable[bytes], how: CipherOptions, *, seconds: float
    ) -> Iterator[bytes]:
        """The plain data.

        Raises:
            Conflict: The data cannot be ciphertext of this algorithm.
            DeviceError: It does not decrypt with this key and these options.
        """
        with self.door.opened(replicas, seconds) as (replica, token):
            key = find_one(token, name, _DECRYPTS, replica.name)
            check_key_type(key, how.algorithm)
            parts = _binary(parts)
            if key.key_type == "RSA":
                yield _rsa_decrypt(token, key, parts, how)
                return
            iv, rest = (how.iv, parts) if how.iv else _split(parts, how.iv_size)
            if how.algorithm == "aes-gcm":
                yield _gcm_decrypt(token, key, _whole(rest, how, GCM_MOST + GCM_TAG_BYTES), how.gcm(iv))
            else:
                run = cbc_decrypted if how.algorithm == "aes-cbc" else ctr_crypted
                yield from run(rest, iv, _one_request(token, "decrypt", key))


def _use(token: Token, use: str, key: Key, data: bytes, mechanism: Mechanism) -> KeyOutput:
    with explained_use(token, use, key, mechanism):
        return token.uses.use(use, key, mechanism, data)


def _one_request(token: Token, use: str, key: Key) -> Piece:
    return lambda data, mechanism: _use(token, use, key, data, mechanism).data


def _gcm_iv(token: Token, how: CipherOptions) -> bytes:
    """The given IV or a random one (NIST SP 800-38D, 8.2.2); none for CloudHSM, which generates its own."""
    if not token.objects.describe().is_cloudhsm:
        return how.iv or secrets.token_bytes(how.iv_size)
    if how.iv or how.iv_size != GCM_IV_BYTES:
        why = f"CloudHSM generates the IV of AES-GCM itself, with {GCM_IV_BYTES} bytes"
        raise UsageError("--iv" if how.iv else "--iv-length", why, "leave it out")
    return b""


def _gcm_decrypt(token: Token, key: Key, data: bytes, mechanism: Mechanism) -> bytes:
    if 8 * len(data) < mechanism.tag_bits:
        raise Conflict("cannot decrypt", "the data is too short for AES-GCM", "check the file")
    return _use(token, "decrypt", key, data, mechanism).data


def _rsa_encrypt(token: Token, key: Key, parts: Iterable[bytes], how: CipherOptions) -> bytes:
    padding = 2 * hash_size(how.digest) + 2 if how.algorithm == "rsa-oaep" else _PKCS1_PADDING
    data = _whole(parts, how, _modulus_size(key) - padding)
    use = "decrypt" if key.identity.object_class is ObjectClass.PRIVATE else "encrypt"
    if use in key.attributes and (how.local_padding or use == "decrypt"):
        return rsa_encrypted(token.objects.values(key), how.rsa(), data)
    return _use(token, "encrypt", key, data, how.rsa()).data


def _rsa_decrypt(token: Token, key: Key, parts: Iterable[bytes], how: CipherOptions) -> bytes:
    size = _modulus_size(key)
    data = at_most(parts, size)
    if key.bits and len(data) != size:
        why = f"the data is not the {size} bytes long that {key.algorithm} gives"
        raise Conflict(f"cannot decrypt with {key.identity}", why, "check the file and the key")
    if not how.local_padding:
        return _use(token, "decrypt", key, data, how.rsa()).data
    block = _use(token, "decrypt", key, data, Mechanism(name="RSA_X_509")).data
    message = oaep_message(block.rjust(len(data), b"\0"), how.rsa())
    if message is None:
        raise Conflict(f"cannot decrypt with {key.identity}", *wrong_input(how.rsa()))
    return message


def _modulus_size(key: Key) -> int:
    """Bytes of an RSA block; the most that tokens support if the key does not show it."""
    return ((key.bits or 16_384) + 7) // 8


def _whole(parts: Iterable[bytes], how: CipherOptions, most: int) -> bytes:
    data = at_most(parts, most)
    if len(data) > most:
        way_out = "encrypt the file outside with a data key and wrap that key, or use aes-cbc or aes-ctr with a MAC"
        raise UsageError("the data is too long", f"{how.algorithm} takes at most {most:,} bytes with this key", way_out)
    return data


def _binary(parts: Iterable[bytes]) -> Iterator[bytes]:
    """The parts, unless they are not plain ciphertext: CTR would decrypt anything without an error."""
    some = iter(parts)
    first = next(some, b"")
    if first.startswith(b"Salted__"):
        raise Conflict("cannot decrypt", "openssl enc encrypted the file with a password", "openssl enc -d -in FILE")
    if re.fullmatch(r"[\w+/=\s-]{32,}", text_of(first[:256]), re.ASCII):
        raise Conflict("cannot decrypt", "the file is hex or base64 text", "decode it first: base64 -d, or xxd -r -p")
    return chain((first,), some)


def _split(parts: Iterable[bytes], size: int) -> tuple[bytes, Iterator[bytes]]:
    """The first `size` bytes, and the rest as it arrives."""
    some, head = iter(parts), b""
    while len(head) < size:
        part = next(some, None)
        if part is None:
            raise Conflict("cannot decrypt", "the data is too short to contain an IV", "check the file")
        head += part
    return head[:size], chain((head[size:],), some)
