"""The import of key material into the lab's emulated KMS.

`kms.py` finds the key that a request names and calls a function of `OPERATIONS` with the KMS state, the key's stored
record and the request's members. The behaviour follows the KMS API reference (GetParametersForImport,
ImportKeyMaterial, DeleteImportedKeyMaterial).
"""

import hashlib
import secrets
from base64 import b64decode
from collections.abc import Mapping
from functools import cache

from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.keywrap import InvalidUnwrap, aes_key_unwrap_with_padding
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from hsmctl.lab.aws.json_model import Members
from hsmctl.lab.aws.kms_keys import SYMMETRIC, check_key_state, forget_material
from hsmctl.lab.aws.kms_state import DAY, Entry, KeyOperation, KmsState
from hsmctl.lab.aws.kms_use import encode_blob, load_private_key_der, oaep_padding, public_der
from hsmctl.lab.aws.protocol import AwsError, not_implemented

_EXPIRES = "KEY_MATERIAL_EXPIRES"
_WRAPPING_PREFIXES = {"RSA": ("RSA_AES",), "ECC": ("RSA_AES", "RSAES_OAEP")}
"""The name prefixes of the wrapping algorithms allowed for each type of key pair. Secret keys need RSAES_OAEP."""
_KEY_SPECS_BY_CURVE = {
    "secp256r1": "ECC_NIST_P256",
    "secp384r1": "ECC_NIST_P384",
    "secp521r1": "ECC_NIST_P521",
    "secp256k1": "ECC_SECG_P256K1",
}


def _get_parameters_for_import(state: KmsState, key: Entry, request: Members) -> Members:
    """Issue an import token that is valid for a day, with the public key that must wrap the material.

    The key's record keeps each import token under `tokens`, with the private wrapping `key` (DER in hex), the wrapping
    `algorithm`, and the `end` of its validity.
    """
    _check_importable(state, key)
    algorithm = request["WrappingAlgorithm"]
    bits = request["WrappingKeySpec"].removeprefix("RSA_")
    if not algorithm.startswith(_WRAPPING_PREFIXES.get(key["KeySpec"][:3], "RSAES_OAEP")) or not bits.isdecimal():
        raise AwsError("UnsupportedOperationException", f"{algorithm} is not valid for {key['KeySpec']}.")
    wrapping_key = _wrapping_key(int(bits))
    der = wrapping_key.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption())
    token = encode_blob(secrets.token_bytes(48))
    valid_until = state.lab.clock() + DAY
    key.setdefault("tokens", {})[token] = {"key": der.hex(), "algorithm": algorithm, "end": valid_until}
    return {
        "KeyId": key["Arn"],
        "ImportToken": token,
        "PublicKey": encode_blob(public_der(wrapping_key)),
        "ParametersValidTo": valid_until,
    }


@cache
def _wrapping_key(bits: int) -> rsa.RSAPrivateKey:
    """Return the RSA key of this size that all imports share, because generating one can take seconds."""
    return rsa.generate_private_key(65537, bits)


def _import_key_material(state: KmsState, key: Entry, request: Members) -> Members:
    """Unwrap the request's key material, store it in the record as `material` (hex), and enable the key.

    The first import also stores a `digest` of the material. It outlives the material, because a key accepts only the
    same material again.
    """
    _check_importable(state, key)
    if request.get("ImportType") == "NEW_KEY_MATERIAL" and "digest" in key:
        raise not_implemented("Rotation of imported key material")
    expiry = _parse_expiry(request, state.lab.clock())
    material = _unwrap_material(_find_import_token(state, key, request), b64decode(request["EncryptedKeyMaterial"]))
    digest = _fingerprint_material(key["KeySpec"], material)
    if key.setdefault("digest", digest) != digest:
        raise AwsError("IncorrectKeyMaterialException", "It is not the key material that was imported before.")
    key.update(expiry, material=material.hex(), disabled=False)
    return {"KeyId": key["Arn"]}


def _delete_material(state: KmsState, key: Entry, _: Members) -> Members:
    _check_importable(state, key)
    forget_material(key)
    return {"KeyId": key["Arn"]}


def _check_importable(state: KmsState, key: Entry) -> None:
    if key["Origin"] != "EXTERNAL":
        raise AwsError("UnsupportedOperationException", f"The origin of {key['Arn']} is {key['Origin']}.")
    check_key_state(state, key, "PendingImport", "Enabled", "Disabled")


def _parse_expiry(request: Members, now: float) -> Members:
    """Validate and return the `ExpirationModel` and `ValidTo` of an import request."""
    model = request.get("ExpirationModel", _EXPIRES)
    valid_to = request.get("ValidTo")
    if (model == _EXPIRES) != (valid_to is not None):
        raise AwsError("ValidationException", f"ValidTo must be given with {_EXPIRES}, and only then.")
    if valid_to is not None and not now < valid_to <= now + 365 * DAY:
        raise AwsError("ValidationException", "ValidTo must be within the next 365 days.")
    return {"ExpirationModel": model, "ValidTo": valid_to}


def _find_import_token(state: KmsState, key: Entry, request: Members) -> Members:
    token: Members | None = key.get("tokens", {}).get(request["ImportToken"])
    if token is None:
        raise AwsError("InvalidImportTokenException", "The import token is not one of this key.")
    if token["end"] < state.lab.clock():
        raise AwsError("ExpiredImportTokenException", "The import token has expired.")
    return token


def _unwrap_material(token: Members, data: bytes) -> bytes:
    """Decrypt key material with the wrapping key of its import token.

    With RSA_AES, the data is an AES key encrypted with RSA-OAEP, followed by the material wrapped with that AES key.
    """
    wrapping_key = load_private_key_der(bytes.fromhex(token["key"]))
    padding = oaep_padding(token["algorithm"])
    rsa_block_size = wrapping_key.key_size // 8
    try:
        if token["algorithm"].startswith("RSA_AES"):
            return _strip_zero_padding(
                aes_key_unwrap_with_padding(wrapping_key.decrypt(data[:rsa_block_size], padding), data[rsa_block_size:])
            )
        return bytes(wrapping_key.decrypt(data, padding))
    except (ValueError, InvalidUnwrap) as error:
        raise AwsError("InvalidCiphertextException", "The key material cannot be decrypted.") from error


def _strip_zero_padding(der: bytes) -> bytes:
    """Remove the zero bytes that SoftHSM, and so the lab's HSM, appends to a wrapped PKCS#8 key.

    Whether AWS accepts such bytes is UNCONFIRMED.
    """
    # DER: a length byte below 0x80 is the length itself; 0x80 + N means that N length bytes follow.
    length_byte = int.from_bytes(der[1:2])
    header_length = 2 + max(0, length_byte - 0x80)
    der_end = header_length + (int.from_bytes(der[2:header_length]) or length_byte)
    return der[:der_end] + der[der_end:].rstrip(b"\0")


def _fingerprint_material(spec: str, material: bytes) -> str:
    """Return a digest that identifies the material; raise AwsError if the material does not fit the key spec."""
    if spec == SYMMETRIC:
        fits = len(material) == 32
    elif spec.startswith("HMAC_"):
        fits = int(spec.removeprefix("HMAC_")) <= 8 * len(material) <= 1024
    else:
        actual_spec, material = _spec_and_public_key(material)
        fits = actual_spec == spec
    if not fits:
        raise AwsError("IncorrectKeyMaterialException", f"The key material is not valid for {spec}.")
    return hashlib.sha256(material).hexdigest()


def _spec_and_public_key(material: bytes) -> tuple[str | None, bytes]:
    """Return the key spec and public key of a PKCS#8 private key; the spec is None if KMS has none."""
    try:
        private = load_private_key_der(material)
    except ValueError, TypeError:
        return None, b""
    if isinstance(private, rsa.RSAPrivateKey):
        return f"RSA_{private.key_size}", public_der(private)
    if not hasattr(private, "curve"):
        raise not_implemented("Import of this type of key")
    return _KEY_SPECS_BY_CURVE.get(private.curve.name), public_der(private)


OPERATIONS: Mapping[str, KeyOperation] = {
    "GetParametersForImport": _get_parameters_for_import,
    "ImportKeyMaterial": _import_key_material,
    "DeleteImportedKeyMaterial": _delete_material,
}
