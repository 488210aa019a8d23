"""Cryptographic operations with keys in key stores and with imported keys.

As in AWS, a symmetric ciphertext has a format of the service: it names the KMS key, and is made with a key that is
derived for this message. No other KMS key and no HSM can read or make it, even with the same key material. RSA, ECDSA
and HMAC follow their standards.
"""

from __future__ import annotations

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
from hsmctl.lab.aws.kms_stores import in_cluster
from hsmctl.lab.aws.protocol import AwsError

_ID_BYTES = 16
_SALT_BYTES = 32
_NONCE = bytes(12)
"""Every message has a key of its own."""
_ALGORITHMS = {"SYM": SYMMETRIC, "RSA": "RSA", "ECC": "ECDSA", "HMA": "HMAC"}
"""How the names of a key's algorithms begin, by the beginning of its key spec."""


def blob(data: bytes) -> str:
    """Bytes as a member of an answer."""
    return b64encode(data).decode()


def private_key(der: bytes) -> Any:  # noqa: ANN401 - the key spec says which type
    """The private key in PKCS#8."""
    return load_der_private_key(der, None, unsafe_skip_rsa_key_validation=True)


def public_der(private: PrivateKeyTypes) -> bytes:
    """The public key as KMS returns it."""
    return private.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)


def oaep(algorithm: str) -> padding.OAEP:
    """The padding of an algorithm such as RSAES_OAEP_SHA_256."""
    return padding.OAEP(padding.MGF1(_hash(algorithm)), _hash(algorithm), None)


def key_of_ciphertext(text: str) -> str:
    """The id of the KMS key that a symmetric ciphertext names."""
    return str(uuid.UUID(bytes=b64decode(text)[:_ID_BYTES].ljust(_ID_BYTES)))


def _used(name: str, usage: str, work: KeyOperation, state: KmsState, key: Entry, asked: Members) -> Members:
    """Check that the key allows an operation, run it, and note the use."""
    check_key_state(state, key, "Enabled")
    algorithm = next((value for member, value in asked.items() if member.endswith("Algorithm")), SYMMETRIC)
    if key["KeyUsage"] != usage or not algorithm.startswith(_ALGORITHMS[key["KeySpec"][:3]]):
        raise AwsError("InvalidKeyUsageException", f"{key['Arn']} is not valid for {name} with {algorithm}.")
    try:
        answer = work(state, key, asked)
    except (ValueError, InvalidTag) as error:
        code = "InvalidCiphertextException" if name == "Decrypt" else "ValidationException"
        raise AwsError(code, "The data is not valid for this key.") from error
    key["last_use"] = {"Operation": name, "Timestamp": state.lab.clock()}
    return {"KeyId": key["Arn"], **answer}


def _encrypt(state: KmsState, key: Entry, asked: Members) -> Members:
    data = b64decode(asked["Plaintext"])
    if key["KeySpec"] != SYMMETRIC:
        return {"CiphertextBlob": blob(_private(key).public_key().encrypt(data, oaep(asked["EncryptionAlgorithm"])))}
    salt = secrets.token_bytes(_SALT_BYTES)
    encrypted = _message_key(state, key, salt).encrypt(_NONCE, data, _context(key, asked))
    return {"CiphertextBlob": blob(uuid.UUID(key["KeyId"]).bytes + salt + encrypted)}


def _decrypt(state: KmsState, key: Entry, asked: Members) -> Members:
    data = b64decode(asked.get("CiphertextBlob", ""))
    if key["KeySpec"] != SYMMETRIC:
        return {"Plaintext": blob(_private(key).decrypt(data, oaep(asked["EncryptionAlgorithm"])))}
    salt = data[_ID_BYTES:][:_SALT_BYTES].ljust(_SALT_BYTES)
    encrypted = data[_ID_BYTES + _SALT_BYTES :]
    return {"Plaintext": blob(_message_key(state, key, salt).decrypt(_NONCE, encrypted, _context(key, asked)))}


def _data_key(state: KmsState, key: Entry, asked: Members, *, shown: bool = True) -> Members:
    plain = blob(secrets.token_bytes(asked.get("NumberOfBytes", 16 if asked.get("KeySpec") == "AES_128" else 32)))
    return {**_encrypt(state, key, {**asked, "Plaintext": plain}), "Plaintext": plain if shown else None}


def _sign(_: KmsState, key: Entry, asked: Members) -> Members:
    algorithm = asked["SigningAlgorithm"]
    data = b64decode(asked["Message"])
    digest = _hash(algorithm)
    hashing = utils.Prehashed(digest) if asked.get("MessageType") == "DIGEST" else digest
    pad = padding.PSS(padding.MGF1(digest), digest.digest_size) if "PSS" in algorithm else padding.PKCS1v15()
    how = (ec.ECDSA(hashing),) if algorithm.startswith("ECDSA") else (pad, hashing)
    return {"Signature": blob(_private(key).sign(data, *how)), "SigningAlgorithm": algorithm}


def _mac(_: KmsState, key: Entry, asked: Members) -> Members:
    algorithm = asked["MacAlgorithm"]
    mac = hmac.digest(bytes.fromhex(key["material"]), b64decode(asked["Message"]), _hash(algorithm).name)
    return {"Mac": blob(mac), "MacAlgorithm": algorithm}


def _public_key(state: KmsState, key: Entry, _: Members) -> Members:
    check_key_state(state, key, "Enabled")
    if not key["KeySpec"].startswith(("RSA", "ECC")):
        raise AwsError("UnsupportedOperationException", f"{key['Arn']} has no public key.")
    public = blob(public_der(_private(key)))
    return {"KeyId": key["Arn"], "PublicKey": public, "KeySpec": key["KeySpec"], "KeyUsage": key["KeyUsage"]}


def _message_key(state: KmsState, key: Entry, salt: bytes) -> AESGCM:
    if key["Origin"] == "EXTERNAL":
        return AESGCM(hmac.digest(bytes.fromhex(key["material"]), salt, "sha256"))
    return AESGCM(in_cluster(state, state.store(key), lambda hsm: hsm.derive(key["Arn"], key["backing_id"], salt)))


def _context(key: Entry, asked: Members) -> bytes:
    return json.dumps([key["KeyId"], asked.get("EncryptionContext", {})], sort_keys=True).encode()


def _private(key: Entry) -> Any:  # noqa: ANN401 - the key spec says which type
    return private_key(bytes.fromhex(key["material"]))


def _hash(algorithm: str) -> hashes.HashAlgorithm:
    found: hashes.HashAlgorithm = getattr(hashes, f"SHA{algorithm.rpartition('_')[2]}")()
    return found


_USES: Mapping[str, tuple[str, KeyOperation]] = {
    "Encrypt": ("ENCRYPT_DECRYPT", _encrypt),
    "Decrypt": ("ENCRYPT_DECRYPT", _decrypt),
    "GenerateDataKey": ("ENCRYPT_DECRYPT", _data_key),
    "GenerateDataKeyWithoutPlaintext": ("ENCRYPT_DECRYPT", partial(_data_key, shown=False)),
    "Sign": ("SIGN_VERIFY", _sign),
    "GenerateMac": ("GENERATE_VERIFY_MAC", _mac),
}
OPERATIONS: Mapping[str, KeyOperation] = {
    "GetPublicKey": _public_key,
    **{name: partial(_used, name, usage, work) for name, (usage, work) in _USES.items()},
}
