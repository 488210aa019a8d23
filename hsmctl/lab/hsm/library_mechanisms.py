"""The mechanisms of the emulated CloudHSM PKCS#11 library (SDK 5.18, hsm2m.medium).

`library.py` uses this file to list them, to map them to SoftHSM's, and to compute those that SoftHSM lacks. SoftHSM has
OAEP only with SHA-1, wraps with neither AES-GCM nor RSA-AES, and pads a wrapped key with zeros. For those cases, the
key is moved out of or into SoftHSM under a temporary session key whose value is known here.

The constants are CKM_* numbers unless marked otherwise, and those with `_VENDOR` are CloudHSM's own. It has three AES
key wraps: `_NO_PAD` is RFC 3394, `_PKCS5_PAD` the same after PKCS#5 padding, and `_ZERO_PAD` RFC 5649. `_KW` and `_KWP`
are the standard numbers of the two RFCs.

`cryptography` is imported on first use.
"""

import ctypes
import secrets
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import NamedTuple

from hsmctl.lab.hsm.library_calls import (
    NO,
    YES,
    CallFailed,
    Cka,
    EmulatedCkr,
    RawMechanism,
    SoftHsm,
    data_at,
    number_of,
    pack_ulongs,
)
from hsmctl.lab.hsm.library_templates import AES, GENERIC, SECRET, ClassAndKeyType
from hsmctl.lab.hsm.offered import AES_BITS
from hsmctl.token.rules.mechanism import Mechanism as Padding
from hsmctl.token.rules.rsa_padding import oaep_message

_VENDOR = 0x80000000
RSA_PKCS = 0x1
RSA_X_509 = 0x3
OAEP = 0x9
RSA_AES = 0x1054
ECDSA = 0x1041
ECDSA_SHA1 = 0x1042
ECDH = 0x1050
RSA_PAIR = 0x0
EC_PAIR = 0x1040
EDWARDS_PAIR = 0x1055
DES3_KEY = 0x131
GENERIC_KEY = 0x350
AES_KEY = 0x1080
_ECB = 0x1081
GCM = 0x1087
_KW = 0x2109
_KWP = 0x210A
_EDDSA = 0x1057
_CLOUDHSM_GCM = _VENDOR | GCM
_NO_PAD = _VENDOR | _KW
_PKCS5_PAD = _VENDOR | _KWP
_ZERO_PAD = _VENDOR | 0x216F
_CKF_ENCRYPT_DECRYPT = 0x300
_CKF_DIGEST = 0x400
_CKF_SIGN_VERIFY = 0x2800
_CKF_GENERATE = 0x8000
_CKF_GENERATE_KEY_PAIR = 0x10000
_CKF_WRAP_UNWRAP = 0x60000
_CKF_DERIVE = 0x80000
_GCM_IV_BYTES = 12
_KEY_WRAP_IV = b"\xa6" * 8
_HASHES = {0x220: ("sha1", 1), 0x255: ("sha224", 5), 0x250: ("sha256", 2), 0x260: ("sha384", 3), 0x270: ("sha512", 4)}
"""Name and CKG_MGF1_* by CKM_SHA*."""
_PSS = (0xD, 0xE, 0x43, 0x44, 0x45)
"""CKM_RSA_PKCS_PSS, and its forms that hash with SHA-1, SHA-256, SHA-384 and SHA-512."""


class Info(NamedTuple):
    """CK_MECHANISM_INFO: the minimum and maximum key size, and the CKF_* flags."""

    least: int
    most: int
    flags: int


LISTED: dict[int, Info] = {
    RSA_PAIR: Info(2048, 4096, _CKF_GENERATE_KEY_PAIR),
    RSA_PKCS: Info(2048, 4096, _CKF_ENCRYPT_DECRYPT | _CKF_SIGN_VERIFY | _CKF_WRAP_UNWRAP),
    RSA_X_509: Info(2048, 4096, _CKF_ENCRYPT_DECRYPT | _CKF_SIGN_VERIFY),
    OAEP: Info(2048, 4096, _CKF_ENCRYPT_DECRYPT | _CKF_WRAP_UNWRAP),
    RSA_AES: Info(2048, 4096, _CKF_WRAP_UNWRAP),
    **dict.fromkeys((0x6, 0x40, 0x41, 0x42, *_PSS), Info(2048, 4096, _CKF_SIGN_VERIFY)),
    EC_PAIR: Info(224, 521, _CKF_GENERATE_KEY_PAIR),
    ECDH: Info(224, 521, _CKF_DERIVE),
    **dict.fromkeys((ECDSA, ECDSA_SHA1, 0x1044, 0x1045, 0x1046), Info(224, 521, _CKF_SIGN_VERIFY)),
    _VENDOR | _EDDSA: Info(256, 256, _CKF_SIGN_VERIFY),
    AES_KEY: Info(16, 32, _CKF_GENERATE),
    **dict.fromkeys((_ECB, 0x1082, 0x1085, 0x1086), Info(16, 32, _CKF_ENCRYPT_DECRYPT)),
    **dict.fromkeys((GCM, _CLOUDHSM_GCM), Info(16, 32, _CKF_ENCRYPT_DECRYPT | _CKF_WRAP_UNWRAP)),
    **dict.fromkeys((_KW, _KWP, _NO_PAD, _PKCS5_PAD, _ZERO_PAD), Info(16, 32, _CKF_WRAP_UNWRAP)),
    0x108A: Info(16, 32, _CKF_SIGN_VERIFY),
    _VENDOR | 0x1: Info(16, 32, _CKF_DERIVE),
    DES3_KEY: Info(24, 24, _CKF_GENERATE),
    0x132: Info(24, 24, _CKF_ENCRYPT_DECRYPT),
    GENERIC_KEY: Info(1, 800, _CKF_GENERATE),
    **dict.fromkeys((0x220, 0x250, 0x260, 0x270), Info(0, 0, _CKF_DIGEST)),
    **dict.fromkeys((0x221, 0x256, 0x251, 0x261, 0x271), Info(1, 800, _CKF_SIGN_VERIFY)),
    _VENDOR | 0x1C: Info(1312, 2592, _CKF_GENERATE_KEY_PAIR),
    **dict.fromkeys((_VENDOR | 0x1D, _VENDOR | 0x1E), Info(1312, 2592, _CKF_SIGN_VERIFY)),
}
"""The mechanisms that the library lists, by CKM_* number. The bare numbers are, in order: RSA PKCS#1 v1.5 signatures
with hashing; ECDSA with SHA-2; AES-CBC, AES-CBC-PAD and AES-CTR; AES-CMAC; the KDF of SP 800-108; DES3-ECB; the SHA
digests; the HMACs; and ML-DSA. The library lists the standard key wraps but refuses them. These are not emulated, so
SoftHSM refuses them: ML-DSA, the KDF, ECDSA with hashing, and CloudHSM's own GCM for data."""
LONGEST_INPUT = {
    **dict.fromkeys((0x1082, 0x1085), 16_272),
    **dict.fromkeys((GCM, 0x261, 0x271), 16_224),
    **dict.fromkeys((0x221, 0x251), 16_288),
    0x256: 16_256,
    _VENDOR | _EDDSA: 16_000,
}
"""The maximum input of one operation in bytes, by mechanism: CBC, GCM, HMAC and EdDSA."""


def to_softhsm_mechanism(mechanism: RawMechanism, *, signs: bool) -> RawMechanism:
    """Map a mechanism to SoftHSM's. Raises CallFailed if CloudHSM does not offer it for this use.

    Args:
        signs: True for signing and verifying, False for encrypting and decrypting.
    """
    if not LISTED.get(mechanism.number, Info(0, 0, 0)).flags & (_CKF_SIGN_VERIFY if signs else _CKF_ENCRYPT_DECRYPT):
        raise CallFailed(EmulatedCkr.MECHANISM_INVALID)
    # Only a check: the first two members of the parameter, hash and MGF, must match.
    if mechanism.number in _PSS:
        _hash_name(*mechanism.fields(3)[:2])
    # SoftHSM does raw RSA, and the caller handles the OAEP padding.
    if mechanism.number == OAEP:
        return RawMechanism(RSA_X_509)
    if mechanism.number == _VENDOR | _EDDSA:
        return RawMechanism(_EDDSA)
    return mechanism


def generate_iv(mechanism: RawMechanism) -> None:
    """Write a new IV into the parameter of AES-GCM, where the caller must have put 12 zeros."""
    address, length, *_ = mechanism.fields(6)
    if data_at(address, length) != bytes(_GCM_IV_BYTES):
        raise CallFailed(EmulatedCkr.MECHANISM_PARAM_INVALID)
    ctypes.memmove(address, secrets.token_bytes(length), length)


def oaep_hash(mechanism: RawMechanism) -> str:
    """Return the name of OAEP's hash. Raises CallFailed if MGF1 uses another hash, or there is a label."""
    digest, mask, _, _, label_length = mechanism.fields(5)
    if label_length:
        raise CallFailed(EmulatedCkr.MECHANISM_PARAM_INVALID)
    return _hash_name(digest, mask)


def _hash_name(digest: int, mgf: int) -> str:
    """Return the name of a CKM_SHA* hash. Raises CallFailed unless `mgf` is MGF1 with the same hash."""
    name, matching_mgf = _HASHES.get(digest, ("", None))
    if mgf != matching_mgf:
        raise CallFailed(EmulatedCkr.MECHANISM_PARAM_INVALID)
    return name


def oaep_decode(block: bytes, hash_name: str) -> bytes:
    """Return the message in a decrypted block; raises CallFailed if its padding is invalid."""
    message = oaep_message(block, Padding(name="RSA_PKCS_OAEP", hash=hash_name))
    if message is None:
        raise CallFailed(EmulatedCkr.ENCRYPTED_DATA_INVALID)
    return message


class KeyWraps:
    """Wraps and unwraps keys in one session. Keys are given by handle, and errors raise CallFailed."""

    def __init__(self, softhsm: SoftHsm, session: int) -> None:
        self._softhsm = softhsm
        self._session = session

    def wrap(self, mechanism: RawMechanism, wrapping_key: int, key: int) -> bytes:
        """Return the wrapped key.

        SoftHSM itself wraps with AES key wrap without padding, and with zero padding if the key has
        CKA_WRAP_WITH_TRUSTED. In all other cases the key's plain value is extracted and wrapped here. For AES, only the
        encryption of blocks or of the GCM message is left to SoftHSM, so the wrapping key's value is not needed.

        RSA-AES gives a random AES key under OAEP, followed by the key wrapped with it. CloudHSM's own GCM puts its IV
        before the ciphertext; standard GCM writes it into the mechanism's parameter.
        """
        from cryptography.hazmat.primitives.keywrap import aes_key_wrap_with_padding

        number = mechanism.number
        self._check_use(wrapping_key, Cka.WRAP)
        # Only SoftHSM can wrap with a trusted key.
        if number == _NO_PAD or (number == _ZERO_PAD and self._read(key, Cka.WRAP_WITH_TRUSTED) == YES):
            return self._softhsm.output("C_WrapKey", self._session, RawMechanism(_NATIVE[number]), wrapping_key, key)
        if number == OAEP:
            return self.oaep_encrypt(wrapping_key, oaep_hash(mechanism), self._extract_value(key))
        if number == RSA_AES:
            ephemeral_key = secrets.token_bytes(mechanism.fields(2)[0] // 8)
            hash_name = _inner_hash(mechanism)
            return self.oaep_encrypt(wrapping_key, hash_name, ephemeral_key) + aes_key_wrap_with_padding(
                ephemeral_key, self._extract_value(key)
            )
        if number not in (_ZERO_PAD, _PKCS5_PAD, GCM, _CLOUDHSM_GCM):
            raise CallFailed(EmulatedCkr.MECHANISM_INVALID)
        value = self._extract_value(key)
        with self._cipher(wrapping_key, "Encrypt") as encrypt:
            if number == _ZERO_PAD:
                return _padded_key_wrap(lambda block: encrypt(RawMechanism(_ECB), block), value)
            if number == _PKCS5_PAD:
                fill = 8 - len(value) % 8
                padded = value + bytes([fill]) * fill
                return _key_wrap(lambda block: encrypt(RawMechanism(_ECB), block), _KEY_WRAP_IV, padded)
            if number == GCM:
                generate_iv(mechanism)
                return encrypt(mechanism, value)
            iv = ctypes.create_string_buffer(secrets.token_bytes(_GCM_IV_BYTES), _GCM_IV_BYTES)
            return iv.raw + encrypt(_with_iv(mechanism, iv), value)

    def unwrap(
        self, mechanism: RawMechanism, unwrapping_key: int, data: bytes, template: dict[int, bytes], handle_address: int
    ) -> None:
        """Unwrap `data` into a new key with this template, and write its handle to `handle_address`.

        SoftHSM can unwrap the `_NATIVE` mechanisms itself, but it accepts a key of any length, and gives it neither
        CKA_VALUE_LEN nor a check value. It is better to recover the plain value and create the key from that. With
        those mechanisms, however, the value comes only in whole blocks, which is exact just for an AES key and for a
        secret that was wrapped without padding (`is_whole_blocks`). Any other key under them is therefore left to
        SoftHSM.

        In all other cases the plain value is recovered, and an AES key of an invalid size is refused. A secret key is
        created from the value. A private key is wrapped again under a temporary key, so that SoftHSM parses its PKCS#8
        while it unwraps it.
        """
        from cryptography.hazmat.primitives.keywrap import aes_key_wrap_with_padding

        self._check_use(unwrapping_key, Cka.UNWRAP)
        form = ClassAndKeyType.from_template(template)
        # SoftHSM takes any length for an unwrapped key, and gives it neither CKA_VALUE_LEN nor a check value. But it
        # shows the value only in whole blocks, which need not be the length of a padded generic secret.
        is_whole_blocks = form.key_type == AES or (form.object_class == SECRET and mechanism.number == _NO_PAD)
        if mechanism.number in _NATIVE and not is_whole_blocks:
            native_mechanism = RawMechanism(_NATIVE[mechanism.number])
            self._softhsm.call(
                "C_UnwrapKey",
                self._session,
                native_mechanism,
                unwrapping_key,
                data,
                len(data),
                template,
                handle_address,
            )
            return
        value = self._unwrap_bytes(mechanism, unwrapping_key, data)
        if form.key_type == AES and 8 * len(value) not in AES_BITS:
            raise CallFailed(EmulatedCkr.ATTRIBUTE_VALUE_INVALID)
        if form.object_class == SECRET:
            self._softhsm.call("C_CreateObject", self._session, {**template, Cka.VALUE: value}, handle_address)
            return
        with self._known_key() as (transport_key, handle):
            rewrapped = aes_key_wrap_with_padding(transport_key, value)
            self._softhsm.call(
                "C_UnwrapKey",
                self._session,
                RawMechanism(_KWP),
                handle,
                rewrapped,
                len(rewrapped),
                template,
                handle_address,
            )

    def oaep_encrypt(self, key: int, hash_name: str, data: bytes) -> bytes:
        """Encrypt with a public key."""
        from cryptography.hazmat.primitives import hashes
        from cryptography.hazmat.primitives.asymmetric import padding, rsa

        numbers = (int.from_bytes(self._read(key, attribute)) for attribute in (Cka.PUBLIC_EXPONENT, Cka.MODULUS))
        digest = getattr(hashes, hash_name.upper())()
        try:
            public = rsa.RSAPublicNumbers(*numbers).public_key()
            return public.encrypt(data, padding.OAEP(padding.MGF1(digest), digest, None))
        except ValueError:
            raise CallFailed(EmulatedCkr.DATA_LEN_RANGE) from None

    def _unwrap_bytes(self, mechanism: RawMechanism, unwrapping_key: int, data: bytes) -> bytes:
        """Unwrap `data`, and return the plain key value."""
        from cryptography.hazmat.primitives.keywrap import InvalidUnwrap, aes_key_unwrap_with_padding

        if mechanism.number in _NATIVE:
            native_mechanism = RawMechanism(_NATIVE[mechanism.number])
            template = {Cka.CLASS: pack_ulongs(SECRET), Cka.KEY_TYPE: pack_ulongs(GENERIC), Cka.EXTRACTABLE: YES}
            with self._softhsm.temporary(
                "C_UnwrapKey", self._session, native_mechanism, unwrapping_key, data, len(data), template
            ) as key:
                return self._extract_value(key)
        if mechanism.number not in (_PKCS5_PAD, GCM, _CLOUDHSM_GCM, OAEP, RSA_AES):
            raise CallFailed(EmulatedCkr.MECHANISM_INVALID)
        with self._cipher(unwrapping_key, "Decrypt") as decrypt:
            if mechanism.number == _PKCS5_PAD:
                return _pkcs5_key_unwrap(lambda block: decrypt(RawMechanism(_ECB), block), data)
            if mechanism.number == GCM:
                return decrypt(mechanism, data)
            if mechanism.number == _CLOUDHSM_GCM:
                iv = ctypes.create_string_buffer(data[:_GCM_IV_BYTES], _GCM_IV_BYTES)
                return decrypt(_with_iv(mechanism, iv), data[_GCM_IV_BYTES:])
            if mechanism.number == OAEP:
                return oaep_decode(decrypt(RawMechanism(RSA_X_509), data), oaep_hash(mechanism))
            size = len(self._read(unwrapping_key, Cka.MODULUS))
            ephemeral_key = oaep_decode(decrypt(RawMechanism(RSA_X_509), data[:size]), _inner_hash(mechanism))
        try:
            return aes_key_unwrap_with_padding(ephemeral_key, data[size:])
        except InvalidUnwrap, ValueError:
            raise CallFailed(EmulatedCkr.WRAPPED_KEY_INVALID) from None

    def _extract_value(self, key: int) -> bytes:
        """Return the value of an extractable key, without SoftHSM's zeros: a secret, or a private key as PKCS#8."""
        from cryptography.hazmat.primitives.keywrap import aes_key_unwrap_with_padding

        with self._known_key() as (transport_key, handle):
            wrapped = self._softhsm.output("C_WrapKey", self._session, RawMechanism(_KWP), handle, key)
        value = aes_key_unwrap_with_padding(transport_key, wrapped)
        if number_of(self._read(key, Cka.CLASS)) == SECRET:
            return value[: number_of(self._read(key, Cka.VALUE_LEN)) or None]
        # Cut after the DER value. Its second byte is the length itself, or 0x80 + N if N length bytes follow.
        der_length_bytes = value[1] & 0x7F if value[1] & 0x80 else 0
        return value[: 2 + der_length_bytes + (int.from_bytes(value[2 : 2 + der_length_bytes]) or value[1])]

    @contextmanager
    def _known_key(self) -> Iterator[tuple[bytes, int]]:
        """Yield the value and handle of a session key that wraps and unwraps."""
        value = secrets.token_bytes(32)
        template = {Cka.CLASS: pack_ulongs(SECRET), Cka.KEY_TYPE: pack_ulongs(AES), Cka.VALUE: value}
        with self._softhsm.temporary("C_CreateObject", self._session, template) as handle:
            yield value, handle

    @contextmanager
    def _cipher(self, key: int, use: str) -> Iterator[Callable[[RawMechanism, bytes], bytes]]:
        """Yield a function that encrypts or decrypts with a wrapping key; `use` is "Encrypt" or "Decrypt".

        The key itself may not allow that use, so a temporary session copy that does is used.
        """

        def run(mechanism: RawMechanism, data: bytes) -> bytes:
            self._softhsm.call(f"C_{use}Init", self._session, mechanism, copy)
            return self._softhsm.output(f"C_{use}", self._session, data, len(data))

        with self._softhsm.temporary(
            "C_CopyObject", self._session, key, {Cka.TOKEN: NO, Cka[use.upper()]: YES}
        ) as copy:
            yield run

    def _check_use(self, key: int, use: Cka) -> None:
        if self._read(key, use) == NO:
            raise CallFailed(EmulatedCkr.KEY_FUNCTION_NOT_PERMITTED)

    def _read(self, key: int, attribute: Cka) -> bytes:
        return self._softhsm.read(self._session, key, attribute) or b""


_NATIVE = {_NO_PAD: _KW, _ZERO_PAD: _KWP}
"""SoftHSM's numbers for CloudHSM's key wraps."""


def _inner_hash(mechanism: RawMechanism) -> str:
    """Return the hash of OAEP in CK_RSA_AES_KEY_WRAP_PARAMS."""
    return oaep_hash(RawMechanism(OAEP, data_at(mechanism.fields(2)[1], len(pack_ulongs(0)) * 5)))


def _with_iv(mechanism: RawMechanism, iv: ctypes.Array[ctypes.c_char]) -> RawMechanism:
    """Convert CloudHSM's own AES-GCM, whose IV precedes the data, to standard AES-GCM with that IV."""
    # CK_GCM_PARAMS: IV address, bytes and bits, then the caller's AAD address, AAD length and tag bits.
    return RawMechanism(GCM, pack_ulongs(ctypes.addressof(iv), len(iv), 8 * len(iv), *mechanism.fields(6)[3:]))


def _padded_key_wrap(encrypt: Callable[[bytes], bytes], value: bytes) -> bytes:
    """Wrap a value by RFC 5649, with a function that encrypts one block."""
    head = bytes.fromhex("a65959a6") + len(value).to_bytes(4)
    padded = value + bytes(-len(value) % 8)
    if len(padded) == 8:
        return encrypt(head + padded)
    return _key_wrap(encrypt, head, padded)


def _key_wrap(encrypt: Callable[[bytes], bytes], head: bytes, padded: bytes) -> bytes:
    """Wrap a value by RFC 3394, with this initial value."""
    parts = [padded[start : start + 8] for start in range(0, len(padded), 8)]
    for step in range(6 * len(parts)):
        block = encrypt(head + parts[step % len(parts)])
        head = (int.from_bytes(block[:8]) ^ step + 1).to_bytes(8)
        parts[step % len(parts)] = block[8:]
    return head + b"".join(parts)


def _pkcs5_key_unwrap(decrypt: Callable[[bytes], bytes], data: bytes) -> bytes:
    """Undo RFC 3394, then remove PKCS#5 padding; raises CallFailed if either is invalid."""
    if len(data) % 8 or len(data) < 24:
        raise CallFailed(EmulatedCkr.WRAPPED_KEY_INVALID)
    head, *parts = (data[start : start + 8] for start in range(0, len(data), 8))
    for step in reversed(range(6 * len(parts))):
        block = decrypt((int.from_bytes(head) ^ step + 1).to_bytes(8) + parts[step % len(parts)])
        head = block[:8]
        parts[step % len(parts)] = block[8:]
    padded = b"".join(parts)
    fill = padded[-1]
    if head != _KEY_WRAP_IV or not 1 <= fill <= 8 or not padded.endswith(bytes([fill]) * fill):
        raise CallFailed(EmulatedCkr.WRAPPED_KEY_INVALID)
    return padded[:-fill]
