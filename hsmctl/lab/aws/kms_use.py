"""The cryptographic operations of the lab's emulated KMS, for keys in key stores and imported keys.

`kms.py` calls a function of `OPERATIONS` with the KMS state, the key's record and the request's members.

As in AWS, a symmetric ciphertext has a format of its own. Here it is the KMS key's id, a salt, and the data encrypted
with AES-GCM under a key derived from that salt. No other KMS key and no HSM can read or produce it, even with the same
key material. RSA, ECDSA and HMAC follow their standards.
"""

import hmac
import json
import secrets
import uuid
from base64 import b64decode, b64encode
from collections.abc import Mapping
from functools import partial
from typing import Any

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, padding, utils
from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat, load_der_private_key

from hsmctl.lab.aws.json_model import Members
from hsmctl.lab.aws.kms_keys import SYMMETRIC, check_key_state
from hsmctl.lab.aws.kms_state import Entry, KeyOperation, KmsState
from hsmctl.lab.aws.kms_stores import run_in_cluster
from hsmctl.lab.aws.protocol import AwsError

_ID_BYTES = 16
_SALT_BYTES = 32
_NONCE = bytes(12)
"""A fixed nonce is safe, because each message is encrypted with a key of its own."""
_ALGORITHM_PREFIXES = {"SYM": SYMMETRIC, "RSA": "RSA", "ECC": "ECDSA", "HMA": "HMAC"}
"""The name prefix of the algorithms that a key allows, by the first three letters of its key spec."""


def encode_blob(data: bytes) -> str:
    """Encode bytes in base64, as the JSON protocol requires."""
    return b64encode(data).decode()


def load_private_key_der(der: bytes) -> Any:  # noqa: ANN401 - the key spec says which type
    """Load a private key from DER-encoded PKCS#8."""
    return load_der_private_key(der, None, unsafe_skip_rsa_key_validation=True)


def public_der(private: PrivateKeyTypes) -> bytes:
    """Return the public key as KMS does, as DER-encoded SubjectPublicKeyInfo."""
    return private.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)


def oaep_padding(algorithm: str) -> padding.OAEP:
    """Return the padding of an algorithm such as RSAES_OAEP_SHA_256."""
    return padding.OAEP(padding.MGF1(_hash_of_algorithm(algorithm)), _hash_of_algorithm(algorithm), None)


def key_of_ciphertext(text: str) -> str:
    """Return the id of the KMS key that a base64-encoded symmetric ciphertext begins with."""
    return str(uuid.UUID(bytes=b64decode(text)[:_ID_BYTES].ljust(_ID_BYTES)))


def _use_key(
    operation_name: str, required_usage: str, operation: KeyOperation, state: KmsState, key: Entry, request: Members
) -> Members:
    """Check that the key's state and usage allow an operation, run it, and record it as the key's last use.

    The request's algorithm is in its member `EncryptionAlgorithm`, `SigningAlgorithm` or `MacAlgorithm`, and is
    SYMMETRIC_DEFAULT if there is none. It must fit the key spec.

    Args:
        required_usage: The `KeyUsage` that the key must have.
    """
    check_key_state(state, key, "Enabled")
    algorithm = next((value for member, value in request.items() if member.endswith("Algorithm")), SYMMETRIC)
    if key["KeyUsage"] != required_usage or not algorithm.startswith(_ALGORITHM_PREFIXES[key["KeySpec"][:3]]):
        raise AwsError("InvalidKeyUsageException", f"{key['Arn']} is not valid for {operation_name} with {algorithm}.")
    try:
        answer = operation(state, key, request)
    except (ValueError, InvalidTag) as error:
        code = "InvalidCiphertextException" if operation_name == "Decrypt" else "ValidationException"
        raise AwsError(code, "The data is not valid for this key.") from error
    key["last_use"] = {"Operation": operation_name, "Timestamp": state.lab.clock()}
    return {"KeyId": key["Arn"], **answer}


def _encrypt(state: KmsState, key: Entry, request: Members) -> Members:
    data = b64decode(request["Plaintext"])
    if key["KeySpec"] != SYMMETRIC:
        return {
            "CiphertextBlob": encode_blob(
                _imported_private_key(key).public_key().encrypt(data, oaep_padding(request["EncryptionAlgorithm"]))
            )
        }
    salt = secrets.token_bytes(_SALT_BYTES)
    encrypted = _derive_message_key(state, key, salt).encrypt(_NONCE, data, _associated_data(key, request))
    return {"CiphertextBlob": encode_blob(uuid.UUID(key["KeyId"]).bytes + salt + encrypted)}


def _decrypt(state: KmsState, key: Entry, request: Members) -> Members:
    data = b64decode(request.get("CiphertextBlob", ""))
    if key["KeySpec"] != SYMMETRIC:
        return {
            "Plaintext": encode_blob(
                _imported_private_key(key).decrypt(data, oaep_padding(request["EncryptionAlgorithm"]))
            )
        }
    salt = data[_ID_BYTES:][:_SALT_BYTES].ljust(_SALT_BYTES)
    encrypted = data[_ID_BYTES + _SALT_BYTES :]
    return {
        "Plaintext": encode_blob(
            _derive_message_key(state, key, salt).decrypt(_NONCE, encrypted, _associated_data(key, request))
        )
    }


def _generate_data_key(state: KmsState, key: Entry, request: Members, *, with_plaintext: bool = True) -> Members:
    plaintext = encode_blob(
        secrets.token_bytes(request.get("NumberOfBytes", 16 if request.get("KeySpec") == "AES_128" else 32))
    )
    return {
        **_encrypt(state, key, {**request, "Plaintext": plaintext}),
        "Plaintext": plaintext if with_plaintext else None,
    }


def _sign(_: KmsState, key: Entry, request: Members) -> Members:
    algorithm = request["SigningAlgorithm"]
    data = b64decode(request["Message"])
    digest = _hash_of_algorithm(algorithm)
    hashing = utils.Prehashed(digest) if request.get("MessageType") == "DIGEST" else digest
    rsa_padding = padding.PSS(padding.MGF1(digest), digest.digest_size) if "PSS" in algorithm else padding.PKCS1v15()
    sign_arguments = (ec.ECDSA(hashing),) if algorithm.startswith("ECDSA") else (rsa_padding, hashing)
    return {
        "Signature": encode_blob(_imported_private_key(key).sign(data, *sign_arguments)),
        "SigningAlgorithm": algorithm,
    }


def _generate_mac(_: KmsState, key: Entry, request: Members) -> Members:
    algorithm = request["MacAlgorithm"]
    mac = hmac.digest(bytes.fromhex(key["material"]), b64decode(request["Message"]), _hash_of_algorithm(algorithm).name)
    return {"Mac": encode_blob(mac), "MacAlgorithm": algorithm}


def _get_public_key(state: KmsState, key: Entry, _: Members) -> Members:
    check_key_state(state, key, "Enabled")
    if not key["KeySpec"].startswith(("RSA", "ECC")):
        raise AwsError("UnsupportedOperationException", f"{key['Arn']} has no public key.")
    public = encode_blob(public_der(_imported_private_key(key)))
    return {"KeyId": key["Arn"], "PublicKey": public, "KeySpec": key["KeySpec"], "KeyUsage": key["KeyUsage"]}


def _derive_message_key(state: KmsState, key: Entry, salt: bytes) -> AESGCM:
    """Derive one message's key from its salt: with HMAC for imported material, or else in the cluster.

    In the key's record, `material` is the imported material in hex. For a key in a key store, `backing_id` is the
    CKA_ID of the AES key on the HSMs, whose label is the KMS key's ARN.
    """
    if key["Origin"] == "EXTERNAL":
        return AESGCM(hmac.digest(bytes.fromhex(key["material"]), salt, "sha256"))
    return AESGCM(
        run_in_cluster(state, state.store(key), lambda session: session.derive(key["Arn"], key["backing_id"], salt))
    )


def _associated_data(key: Entry, request: Members) -> bytes:
    """Return the data that AES-GCM authenticates: the key's id and the request's encryption context."""
    return json.dumps([key["KeyId"], request.get("EncryptionContext", {})], sort_keys=True).encode()


def _imported_private_key(key: Entry) -> Any:  # noqa: ANN401 - the key spec says which type
    return load_private_key_der(bytes.fromhex(key["material"]))


def _hash_of_algorithm(algorithm: str) -> hashes.HashAlgorithm:
    hash_algorithm: hashes.HashAlgorithm = getattr(hashes, f"SHA{algorithm.rpartition('_')[2]}")()
    return hash_algorithm


_USAGES_AND_OPERATIONS: Mapping[str, tuple[str, KeyOperation]] = {
    "Encrypt": ("ENCRYPT_DECRYPT", _encrypt),
    "Decrypt": ("ENCRYPT_DECRYPT", _decrypt),
    "GenerateDataKey": ("ENCRYPT_DECRYPT", _generate_data_key),
    "GenerateDataKeyWithoutPlaintext": ("ENCRYPT_DECRYPT", partial(_generate_data_key, with_plaintext=False)),
    "Sign": ("SIGN_VERIFY", _sign),
    "GenerateMac": ("GENERATE_VERIFY_MAC", _generate_mac),
}
"""For each operation, the `KeyUsage` that it requires and the function that performs it."""
OPERATIONS: Mapping[str, KeyOperation] = {
    "GetPublicKey": _get_public_key,
    **{name: partial(_use_key, name, usage, work) for name, (usage, work) in _USAGES_AND_OPERATIONS.items()},
}
