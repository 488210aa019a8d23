"""Sign, verify, wrap and unwrap for cloudhsm-cli (cloudhsm_cli-crypto, cloudhsm_cli-key-wrap).

Key values are decrypted and used with `cryptography`, which only an emulated HSM can do. ECDSA signatures are r and s,
one after the other. Other mechanisms are refused.
"""

from __future__ import annotations

import base64
import binascii
import secrets
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any

from hsmctl.agent.inventory import Refused
from hsmctl.lab.hsm.hash_strength import why_too_weak
from hsmctl.lab.hsm.key_attributes import FLAGS
from hsmctl.lab.hsm.key_value import decrypted, private_key, public_key
from hsmctl.lab.hsm.object_file import CKA_CLASS, CKA_VALUE, CKO_SECRET_KEY, StoredObject

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.asymmetric import padding as paddings
    from cryptography.hazmat.primitives.asymmetric.utils import Prehashed
    from cryptography.hazmat.primitives.hashes import HashAlgorithm

Arguments = Mapping[str, Any]
_WRAPPINGS = ("aes-no-pad", "aes-zero-pad", "aes-pkcs5-pad", "cloudhsm-aes-gcm")
_GCM_IV_BYTES = 12


def use(key: StoredObject, payload: StoredObject | None, args: Arguments, token_key: bytes) -> bytes:
    """Use a key for the action in `args`; returns its result."""
    action = str(args["action"])
    if action == "public":
        return _public(key, token_key)
    if not key.boolean(FLAGS[action]):
        raise Refused("", f"The key does not allow {action}")
    return _ACTIONS[action](key, payload, args, token_key)


def _sign(key: StoredObject, _: StoredObject | None, args: Arguments, token_key: bytes) -> bytes:
    from cryptography.hazmat.primitives.asymmetric import ec, rsa
    from cryptography.hazmat.primitives.asymmetric.utils import decode_dss_signature

    algorithm = str(args["algorithm"])
    data = _signed_data(args)
    signer = private_key(key, token_key)
    digest = _digest(args)
    if algorithm == "ecdsa" and isinstance(signer, ec.EllipticCurvePrivateKey):
        why = why_too_weak(digest.digest_size, signer.curve.key_size)
        if why and (digest.name == "sha1" or args.get("checks_hash")):
            raise Refused("", why)
        half = (signer.curve.key_size + 7) // 8
        r, s = decode_dss_signature(signer.sign(data, ec.ECDSA(_hashing(args))))
        return r.to_bytes(half) + s.to_bytes(half)
    if algorithm.startswith("rsa-pkcs") and isinstance(signer, rsa.RSAPrivateKey):
        return signer.sign(data, _padding(args), _hashing(args))
    raise Refused("", f"{algorithm} is not for keys of this type, or not emulated")


def _verify(key: StoredObject, _: StoredObject | None, args: Arguments, token_key: bytes) -> bytes:
    """Verify a signature; the result is empty."""
    from cryptography.exceptions import InvalidSignature
    from cryptography.hazmat.primitives.asymmetric import ec, rsa
    from cryptography.hazmat.primitives.asymmetric.utils import encode_dss_signature

    algorithm = str(args["algorithm"])
    verifier = public_key(key, token_key)
    data = _signed_data(args)
    signature = base64.b64decode(args["signature"])
    half = len(signature) // 2
    try:
        if algorithm == "ecdsa" and isinstance(verifier, ec.EllipticCurvePublicKey):
            numbers = int.from_bytes(signature[:half]), int.from_bytes(signature[half:])
            verifier.verify(encode_dss_signature(*numbers), data, ec.ECDSA(_hashing(args)))
        elif algorithm.startswith("rsa-pkcs") and isinstance(verifier, rsa.RSAPublicKey):
            verifier.verify(signature, data, _padding(args), _hashing(args))
        else:
            raise Refused("", f"{algorithm} is not for keys of this type, or not emulated")
    except InvalidSignature as error:
        raise Refused("", "Signature verification failed") from error
    return b""


def _wrap(key: StoredObject, payload: StoredObject | None, args: Arguments, token_key: bytes) -> bytes:
    from cryptography.hazmat.primitives.keywrap import aes_key_wrap, aes_key_wrap_with_padding
    from cryptography.hazmat.primitives.padding import PKCS7

    if payload is None or not payload.boolean(FLAGS["extractable"]):
        raise Refused("", "The payload key is not extractable")
    if payload.boolean(FLAGS["wrap-with-trusted"]) and not key.boolean(FLAGS["trusted"]):
        raise Refused("", "The payload key can be wrapped with a trusted key only")
    if payload.number(CKA_CLASS) != CKO_SECRET_KEY:
        raise Refused("", "Wrapping private keys is not emulated")
    secret = _secret(key, args, token_key)
    value = decrypted(payload, CKA_VALUE, token_key)
    if args["algorithm"] == "aes-zero-pad":
        return aes_key_wrap_with_padding(secret, value)
    if args["algorithm"] == "cloudhsm-aes-gcm":
        return _gcm_wrap(secret, value, args)
    if args["algorithm"] == "aes-pkcs5-pad":
        padder = PKCS7(64).padder()
        value = padder.update(value) + padder.finalize()
    return aes_key_wrap(secret, value)


def _unwrap(key: StoredObject, _: StoredObject | None, args: Arguments, token_key: bytes) -> bytes:
    from cryptography.exceptions import InvalidTag
    from cryptography.hazmat.primitives.keywrap import InvalidUnwrap, aes_key_unwrap, aes_key_unwrap_with_padding
    from cryptography.hazmat.primitives.padding import PKCS7

    secret = _secret(key, args, token_key)
    try:
        data = base64.b64decode(args["data"])
        if args["algorithm"] == "aes-zero-pad":
            return aes_key_unwrap_with_padding(secret, data)
        if args["algorithm"] == "cloudhsm-aes-gcm":
            return _gcm_unwrap(secret, data, args)
        value = aes_key_unwrap(secret, data)
        if args["algorithm"] == "aes-no-pad":
            return value
        unpadder = PKCS7(64).unpadder()
        return unpadder.update(value) + unpadder.finalize()
    except (InvalidTag, InvalidUnwrap, binascii.Error, ValueError) as error:
        raise Refused("", "Unwrapping failed") from error


def _gcm_wrap(secret: bytes, value: bytes, args: Arguments) -> bytes:
    """Return the IV, the encrypted key and the tag."""
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

    iv = secrets.token_bytes(_GCM_IV_BYTES)
    return iv + AESGCM(secret).encrypt(iv, value, _aad(args))[: len(value) + int(args["tag_bits"]) // 8]


def _gcm_unwrap(secret: bytes, data: bytes, args: Arguments) -> bytes:
    from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

    tag_bytes = int(args["tag_bits"]) // 8
    mode = modes.GCM(data[:_GCM_IV_BYTES], data[-tag_bytes:], tag_bytes)
    decryptor = Cipher(algorithms.AES(secret), mode).decryptor()
    decryptor.authenticate_additional_data(_aad(args))
    return decryptor.update(data[_GCM_IV_BYTES:-tag_bytes]) + decryptor.finalize()


def _aad(args: Arguments) -> bytes:
    try:
        return bytes.fromhex(args["aad"].removeprefix("0x"))
    except ValueError as error:
        raise Refused("", "The AAD is not hexadecimal") from error


def _secret(key: StoredObject, args: Arguments, token_key: bytes) -> bytes:
    if args["algorithm"] not in _WRAPPINGS or key.number(CKA_CLASS) != CKO_SECRET_KEY:
        raise Refused("", f"Wrapping with {args['algorithm']} is not emulated")
    return decrypted(key, CKA_VALUE, token_key)


def _public(key: StoredObject, token_key: bytes) -> bytes:
    from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

    return public_key(key, token_key).public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)


def _digest(args: Arguments) -> HashAlgorithm:
    from cryptography.hazmat.primitives import hashes

    name = str(args["hash"]).upper()
    if name not in ("SHA1", "SHA224", "SHA256", "SHA384", "SHA512"):
        raise Refused("", f"Hash function {args['hash']} is not supported")
    digest: HashAlgorithm = getattr(hashes, name)()
    return digest


def _signed_data(args: Arguments) -> bytes:
    """Return the message or its digest, which rsa-pkcs takes in a DigestInfo (cloudhsm_cli-crypto-sign-rsa-pkcs)."""
    from asn1crypto.algos import DigestInfo

    data = base64.b64decode(args["data"])
    if not args.get("is_digest"):
        return data
    hashing = _digest(args)
    digest = data[-hashing.digest_size :]
    expected = digest
    if args["algorithm"] == "rsa-pkcs":
        expected = DigestInfo({"digest_algorithm": {"algorithm": hashing.name}, "digest": digest}).dump()
    if data != expected or len(digest) != hashing.digest_size:
        raise Refused("", f"The data is no {hashing.name} digest for {args['algorithm']}")  # UNCONFIRMED
    return digest


def _hashing(args: Arguments) -> HashAlgorithm | Prehashed:
    """Return how the data is hashed: not at all if it is the digest."""
    from cryptography.hazmat.primitives.asymmetric.utils import Prehashed

    digest = _digest(args)
    if not args.get("is_digest"):
        return digest
    return Prehashed(digest)


def _padding(args: Arguments) -> paddings.AsymmetricPadding:
    from cryptography.hazmat.primitives.asymmetric import padding

    if args["algorithm"] == "rsa-pkcs":
        return padding.PKCS1v15()
    digest = _digest(args)
    return padding.PSS(mgf=padding.MGF1(digest), salt_length=int(args.get("salt") or digest.digest_size))


_ACTIONS: Mapping[str, Callable[[StoredObject, StoredObject | None, Arguments, bytes], bytes]] = {
    "sign": _sign,
    "verify": _verify,
    "wrap": _wrap,
    "unwrap": _unwrap,
}
