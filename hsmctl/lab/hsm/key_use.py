"""Signs, verifies, wraps and unwraps in an emulated HSM, for the commands of cloudhsm-cli.

`key_requests.py` calls `use` with the key's SoftHSM object file and the request's arguments. The key value is decrypted
with `token_key` and used with `cryptography`, which only an emulated HSM can do. An ECDSA signature is r followed by s.
Mechanisms that are not implemented here are refused (user guide: cloudhsm_cli-crypto, cloudhsm_cli-key-wrap).
"""

import base64
import binascii
import secrets
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any

from hsmctl.agent.inventory import Refused
from hsmctl.lab.hsm.hash_strength import why_too_weak
from hsmctl.lab.hsm.key_attributes import FLAGS
from hsmctl.lab.hsm.key_value import decrypt_attribute, private_key, public_key
from hsmctl.lab.hsm.object_file import CKA_CLASS, CKA_VALUE, CKO_SECRET_KEY, StoredObject

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.asymmetric import padding as paddings
    from cryptography.hazmat.primitives.asymmetric.utils import Prehashed
    from cryptography.hazmat.primitives.hashes import HashAlgorithm

type Arguments = Mapping[str, Any]
"""The arguments of a request, besides its `action`. `algorithm` is cloudhsm-cli's name, such as `ecdsa` or
`aes-no-pad`. `data` is the message or the wrapped key, and `signature` the signature to verify, both in base64.
Signatures also have `hash`, `is_digest` and, for PSS, the `salt` length. AES-GCM has `aad` in hex and `tag_bits`.
`checks_hash` makes ECDSA refuse every hash that is weaker than the curve; without it, only SHA-1 is refused."""
_WRAPPINGS = ("aes-no-pad", "aes-zero-pad", "aes-pkcs5-pad", "cloudhsm-aes-gcm")
_GCM_IV_BYTES = 12


def use(key: StoredObject, payload: StoredObject | None, args: Arguments, token_key: bytes) -> bytes:
    """Perform `args["action"]` with a key, and return the resulting bytes.

    The action is sign, verify, wrap, unwrap, or `public`, which exports the public key as PEM.

    Args:
        payload: The key to wrap; None for the other actions.
    """
    action = str(args["action"])
    if action == "public":
        return _public_key_pem(key, token_key)
    if not key.boolean(FLAGS[action]):
        raise Refused("", f"The key does not allow {action}")
    return _ACTIONS[action](key, payload, args, token_key)


def _sign(key: StoredObject, _: StoredObject | None, args: Arguments, token_key: bytes) -> bytes:
    from cryptography.hazmat.primitives.asymmetric import ec, rsa
    from cryptography.hazmat.primitives.asymmetric.utils import decode_dss_signature

    algorithm = str(args["algorithm"])
    data = _signed_data(args)
    signer = private_key(key, token_key)
    hash_algorithm = _hash_algorithm(args)
    if algorithm == "ecdsa" and isinstance(signer, ec.EllipticCurvePrivateKey):
        weakness = why_too_weak(hash_algorithm.digest_size, signer.curve.key_size)
        if weakness and (hash_algorithm.name == "sha1" or args.get("checks_hash")):
            raise Refused("", weakness)
        number_bytes = (signer.curve.key_size + 7) // 8
        r, s = decode_dss_signature(signer.sign(data, ec.ECDSA(_hash_or_prehashed(args))))
        return r.to_bytes(number_bytes) + s.to_bytes(number_bytes)
    if algorithm.startswith("rsa-pkcs") and isinstance(signer, rsa.RSAPrivateKey):
        return signer.sign(data, _padding(args), _hash_or_prehashed(args))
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
            verifier.verify(encode_dss_signature(*numbers), data, ec.ECDSA(_hash_or_prehashed(args)))
        elif algorithm.startswith("rsa-pkcs") and isinstance(verifier, rsa.RSAPublicKey):
            verifier.verify(signature, data, _padding(args), _hash_or_prehashed(args))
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
    secret = _wrapping_key_value(key, args, token_key)
    value = decrypt_attribute(payload, CKA_VALUE, token_key)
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

    secret = _wrapping_key_value(key, args, token_key)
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


def _wrapping_key_value(key: StoredObject, args: Arguments, token_key: bytes) -> bytes:
    if args["algorithm"] not in _WRAPPINGS or key.number(CKA_CLASS) != CKO_SECRET_KEY:
        raise Refused("", f"Wrapping with {args['algorithm']} is not emulated")
    return decrypt_attribute(key, CKA_VALUE, token_key)


def _public_key_pem(key: StoredObject, token_key: bytes) -> bytes:
    from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

    return public_key(key, token_key).public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)


def _hash_algorithm(args: Arguments) -> HashAlgorithm:
    from cryptography.hazmat.primitives import hashes

    name = str(args["hash"]).upper()
    if name not in ("SHA1", "SHA224", "SHA256", "SHA384", "SHA512"):
        raise Refused("", f"Hash function {args['hash']} is not supported")
    digest: HashAlgorithm = getattr(hashes, name)()
    return digest


def _signed_data(args: Arguments) -> bytes:
    """Return the message, or its digest if `is_digest` is set.

    For rsa-pkcs, the digest must arrive inside a DigestInfo (cloudhsm_cli-crypto-sign-rsa-pkcs).
    """
    from asn1crypto.algos import DigestInfo

    data = base64.b64decode(args["data"])
    if not args.get("is_digest"):
        return data
    hash_algorithm = _hash_algorithm(args)
    digest = data[-hash_algorithm.digest_size :]
    expected = digest
    if args["algorithm"] == "rsa-pkcs":
        expected = DigestInfo({"digest_algorithm": {"algorithm": hash_algorithm.name}, "digest": digest}).dump()
    if data != expected or len(digest) != hash_algorithm.digest_size:
        raise Refused("", f"The data is no {hash_algorithm.name} digest for {args['algorithm']}")  # UNCONFIRMED
    return digest


def _hash_or_prehashed(args: Arguments) -> HashAlgorithm | Prehashed:
    """Return the hash argument for `cryptography`, which is `Prehashed` if the data is already a digest."""
    from cryptography.hazmat.primitives.asymmetric.utils import Prehashed

    digest = _hash_algorithm(args)
    if not args.get("is_digest"):
        return digest
    return Prehashed(digest)


def _padding(args: Arguments) -> paddings.AsymmetricPadding:
    from cryptography.hazmat.primitives.asymmetric import padding

    if args["algorithm"] == "rsa-pkcs":
        return padding.PKCS1v15()
    digest = _hash_algorithm(args)
    return padding.PSS(mgf=padding.MGF1(digest), salt_length=int(args.get("salt") or digest.digest_size))


_ACTIONS: Mapping[str, Callable[[StoredObject, StoredObject | None, Arguments, bytes], bytes]] = {
    "sign": _sign,
    "verify": _verify,
    "wrap": _wrap,
    "unwrap": _unwrap,
}
