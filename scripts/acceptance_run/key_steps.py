"""The steps that create and use keys through the PKCS#11 library. OpenSSL judges the results."""

from __future__ import annotations

import re
import secrets

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.keywrap import InvalidUnwrap, aes_key_unwrap_with_padding

from acceptance_run.errors import StepFailed
from acceptance_run.trial import ANY_CODE, MESSAGE, Trial

_GCM_IV_BYTES = 12


def sign(trial: Trial) -> None:
    """Generate an EC and an RSA key, and let OpenSSL verify a signature of each."""
    for kind in ("EC", "RSA"):
        trial.on_cluster(f"key generate {kind} --label signer-{kind} --for sign")
        trial.on_cluster(f"key export signer-{kind} --out signer-{kind}.pem")
        verify_signature(trial, kind)


def verify_signature(trial: Trial, kind: str) -> None:
    """Sign again, and verify with the public key that was exported when the key was new."""
    signature = f"{secrets.token_hex(4)}.sig"
    options = "--der" if kind == "EC" else "--algorithm rsa-pkcs"
    trial.on_cluster(f"key sign signer-{kind} {MESSAGE} {options} --out {signature}")
    trial.openssl(f"dgst -sha256 -verify signer-{kind}.pem -signature {signature} {MESSAGE}")
    trial.seen[f"openssl_verifies_{kind}"] = True


def encrypt(trial: Trial) -> None:
    """Use the library's own AES-GCM and AES key wrap with a key whose value OpenSSL has unwrapped."""
    trial.openssl("genpkey -algorithm RSA -pkeyopt rsa_keygen_bits:2048 -out partner.key")
    trial.openssl("pkey -in partner.key -pubout -out partner.pem")
    data_key = _new_known_key(trial, "data")
    wrapping_key = _new_known_key(trial, "kek")
    message = (trial.folder / MESSAGE).read_bytes()

    trial.on_cluster(f"key encrypt data {MESSAGE} --algorithm aes-gcm --out message.gcm")
    encrypted = (trial.folder / "message.gcm").read_bytes()
    try:  # `openssl enc` has no GCM, so this calls OpenSSL's library
        decrypted = AESGCM(data_key).decrypt(encrypted[:_GCM_IV_BYTES], encrypted[_GCM_IV_BYTES:], None)
    except InvalidTag:
        decrypted = b""

    trial.on_cluster("key wrap data --by kek --algorithm aes-kwp --out data.kwp")
    wrapped = (trial.folder / "data.kwp").read_bytes()
    try:
        unwrapped = aes_key_unwrap_with_padding(wrapping_key, wrapped)
    except (InvalidUnwrap, ValueError):
        unwrapped = b""

    is_right = decrypted == message and unwrapped == data_key
    trial.findings.add(
        "mechanisms",
        f"OpenSSL {'reads' if is_right else 'cannot read'} the results of AES-GCM and AES key wrap",
        holds=is_right,
        gcm_is_right=decrypted == message,
        gcm_adds_bytes=len(encrypted) - len(message),
        wrap_is_right=unwrapped == data_key,
        wrap_adds_bytes=len(wrapped) - len(data_key),
    )
    if not is_right:
        raise StepFailed("OpenSSL cannot read what the HSM has encrypted")


def try_ml_dsa(trial: Trial) -> None:
    """A refusal decides nothing: the SDK may be older, or the cluster's mode may forbid ML-DSA."""
    lines = (
        "key generate ML-DSA --label signer-ML --for sign",
        f"key sign signer-ML {MESSAGE} --out ml.sig",
        f"key verify signer-ML {MESSAGE} --signature ml.sig",
    )
    for line in lines:
        ended = trial.on_cluster(line, ANY_CODE)
        if ended.code:
            codes = re.findall(r"\bCKR_[A-Z_]+", ended.errors)
            says = f"{' '.join(line.split()[:2])} was refused"
            trial.findings.add("ml-dsa", says, holds=None, exit_code=ended.code, errors=codes)
            return
    size = (trial.folder / "ml.sig").stat().st_size
    trial.findings.add("ml-dsa", "an ML-DSA key was created, and signs", holds=True, signature_bytes=size)


def _new_known_key(trial: Trial, purpose: str) -> bytes:
    """Generate an AES key with its purpose as its label, and return its value."""
    trial.on_cluster(f"key generate AES --label {purpose} --for {purpose} --extractable")
    trial.on_cluster(f"key wrap {purpose} --to partner.pem --algorithm rsa-oaep --hash sha256 --out {purpose}.oaep")
    trial.openssl(
        f"pkeyutl -decrypt -inkey partner.key -in {purpose}.oaep -out {purpose}.key"
        " -pkeyopt rsa_padding_mode:oaep -pkeyopt rsa_oaep_md:sha256 -pkeyopt rsa_mgf1_md:sha256"
    )
    return (trial.folder / f"{purpose}.key").read_bytes()
