"""Import of key material (KMS API reference: GetParametersForImport, ImportKeyMaterial)."""

from __future__ import annotations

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
from hsmctl.lab.aws.kms_use import blob, oaep, private_key, public_der
from hsmctl.lab.aws.protocol import AwsError, not_implemented

_EXPIRES = "KEY_MATERIAL_EXPIRES"
_WRAPPINGS = {"RSA": ("RSA_AES",), "ECC": ("RSA_AES", "RSAES_OAEP")}
"""How the names of the allowed wrapping algorithms begin, by type of key pair; secret keys need RSAES_OAEP."""
_CURVES = {
    "secp256r1": "ECC_NIST_P256",
    "secp384r1": "ECC_NIST_P384",
    "secp521r1": "ECC_NIST_P521",
    "secp256k1": "ECC_SECG_P256K1",
}


def _parameters(state: KmsState, key: Entry, asked: Members) -> Members:
    _check_importable(state, key)
    algorithm = asked["WrappingAlgorithm"]
    bits = asked["WrappingKeySpec"].removeprefix("RSA_")
    if not algorithm.startswith(_WRAPPINGS.get(key["KeySpec"][:3], "RSAES_OAEP")) or not bits.isdecimal():
        raise AwsError("UnsupportedOperationException", f"{algorithm} is not valid for {key['KeySpec']}.")
    private = _wrapping_key(int(bits))
    der = private.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption())
    token = blob(secrets.token_bytes(48))
    end = state.lab.clock() + DAY
    key.setdefault("tokens", {})[token] = {"key": der.hex(), "algorithm": algorithm, "end": end}
    return {"KeyId": key["Arn"], "ImportToken": token, "PublicKey": blob(public_der(private)), "ParametersValidTo": end}


@cache
def _wrapping_key(bits: int) -> rsa.RSAPrivateKey:
    """One key of each size serves all imports, because generating it can take seconds."""
    return rsa.generate_private_key(65537, bits)


def _import(state: KmsState, key: Entry, asked: Members) -> Members:
    _check_importable(state, key)
    if asked.get("ImportType") == "NEW_KEY_MATERIAL" and "digest" in key:
        raise not_implemented("Rotation of imported key material")
    expiry = _expiry(asked, state.lab.clock())
    material = _unwrapped(_token(state, key, asked), b64decode(asked["EncryptedKeyMaterial"]))
    digest = _digest(key["KeySpec"], material)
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


def _expiry(asked: Members, now: float) -> Members:
    model = asked.get("ExpirationModel", _EXPIRES)
    end = asked.get("ValidTo")
    if (model == _EXPIRES) != (end is not None):
        raise AwsError("ValidationException", f"ValidTo must be given with {_EXPIRES}, and only then.")
    if end is not None and not now < end <= now + 365 * DAY:
        raise AwsError("ValidationException", "ValidTo must be within the next 365 days.")
    return {"ExpirationModel": model, "ValidTo": end}


def _token(state: KmsState, key: Entry, asked: Members) -> Members:
    token: Members | None = key.get("tokens", {}).get(asked["ImportToken"])
    if token is None:
        raise AwsError("InvalidImportTokenException", "The import token is not one of this key.")
    if token["end"] < state.lab.clock():
        raise AwsError("ExpiredImportTokenException", "The import token has expired.")
    return token


def _unwrapped(token: Members, data: bytes) -> bytes:
    """The material. With RSA_AES, the data is an AES key under RSA-OAEP, then the material under that key."""
    private = private_key(bytes.fromhex(token["key"]))
    padding = oaep(token["algorithm"])
    size = private.key_size // 8
    try:
        if token["algorithm"].startswith("RSA_AES"):
            return _without_fill(aes_key_unwrap_with_padding(private.decrypt(data[:size], padding), data[size:]))
        return bytes(private.decrypt(data, padding))
    except (ValueError, InvalidUnwrap) as error:
        raise AwsError("InvalidCiphertextException", "The key material cannot be decrypted.") from error


def _without_fill(der: bytes) -> bytes:
    """PKCS#8 without the zeros that SoftHSM, and so the lab's HSM, adds. Whether AWS accepts them is UNCONFIRMED."""
    first = int.from_bytes(der[1:2])
    header = 2 + max(0, first - 0x80)
    end = header + (int.from_bytes(der[2:header]) or first)
    return der[:end] + der[end:].rstrip(b"\0")


def _digest(spec: str, material: bytes) -> str:
    """A digest that identifies the material; raises AwsError if it does not fit the key spec."""
    if spec == SYMMETRIC:
        fits = len(material) == 32
    elif spec.startswith("HMAC_"):
        fits = int(spec.removeprefix("HMAC_")) <= 8 * len(material) <= 1024
    else:
        found, material = _spec_and_public_key(material)
        fits = found == spec
    if not fits:
        raise AwsError("IncorrectKeyMaterialException", f"The key material is not valid for {spec}.")
    return hashlib.sha256(material).hexdigest()


def _spec_and_public_key(material: bytes) -> tuple[str | None, bytes]:
    try:
        private = private_key(material)
    except (ValueError, TypeError):
        return None, b""
    if isinstance(private, rsa.RSAPrivateKey):
        return f"RSA_{private.key_size}", public_der(private)
    if not hasattr(private, "curve"):
        raise not_implemented("Import of this type of key")
    return _CURVES.get(private.curve.name), public_der(private)


OPERATIONS: Mapping[str, KeyOperation] = {
    "GetParametersForImport": _parameters,
    "ImportKeyMaterial": _import,
    "DeleteImportedKeyMaterial": _delete_material,
}
