"""The steps that create and use keys through the PKCS#11 library. OpenSSL judges the results."""

import re
import secrets

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.keywrap import InvalidUnwrap, aes_key_unwrap_with_padding

from acceptance_run.errors import StepFailed
from acceptance_run.trial import MESSAGE, Trial, command_failure, reports_outage

_GCM_IV_BYTES = 12
_WRONG_NUMBERS = frozenset(
    {
        "CKR_ATTRIBUTE_TYPE_INVALID",
        "CKR_ATTRIBUTE_VALUE_INVALID",
        "CKR_KEY_TYPE_INCONSISTENT",
        "CKR_TEMPLATE_INCOMPLETE",
        "CKR_TEMPLATE_INCONSISTENT",
    }
)
"""How a library refuses a key type, an attribute or a parameter set that it does not know."""


def sign(trial: Trial) -> None:
    """Generate an EC and an RSA key, and let OpenSSL verify a signature of each."""
    for kind in ("EC", "RSA"):
        label = _new_label(f"signer-{kind}")
        trial.on_cluster(f"key generate {kind} --label {label} --for sign")
        trial.on_cluster(f"key export {label} --out {label}.pem")
        trial.signers[kind] = label
        verify_signature(trial, kind)


def verify_signature(trial: Trial, kind: str) -> None:
    """Sign again, and verify with the public key that was exported when the key was new."""
    label = trial.signers[kind]
    signature = f"{_new_label(label)}.sig"
    options = "--der" if kind == "EC" else "--algorithm rsa-pkcs"
    trial.on_cluster(f"key sign {label} {MESSAGE} {options} --out {signature}")
    trial.openssl(f"dgst -sha256 -verify {label}.pem -signature {signature} {MESSAGE}")
    trial.seen[f"openssl_verifies_{kind}"] = True


def encrypt(trial: Trial) -> None:
    """Use the library's own AES-GCM and AES key wrap with a key whose value OpenSSL has unwrapped."""
    trial.openssl("genpkey -algorithm RSA -pkeyopt rsa_keygen_bits:2048 -out partner.key")
    trial.openssl("pkey -in partner.key -pubout -out partner.pem")
    data_label = _new_label("data")
    wrapping_label = _new_label("kek")
    data_key = _new_known_key(trial, data_label, "data")
    wrapping_key = _new_known_key(trial, wrapping_label, "kek")
    message = (trial.folder / MESSAGE).read_bytes()

    trial.on_cluster(f"key encrypt {data_label} {MESSAGE} --algorithm aes-gcm --out {data_label}.gcm")
    encrypted = (trial.folder / f"{data_label}.gcm").read_bytes()
    try:  # `openssl enc` has no GCM, so this calls OpenSSL's library
        decrypted = AESGCM(data_key).decrypt(encrypted[:_GCM_IV_BYTES], encrypted[_GCM_IV_BYTES:], None)
    except InvalidTag:
        decrypted = b""

    trial.on_cluster(f"key wrap {data_label} --by {wrapping_label} --algorithm aes-kwp --out {data_label}.kwp")
    wrapped = (trial.folder / f"{data_label}.kwp").read_bytes()
    try:
        unwrapped = aes_key_unwrap_with_padding(wrapping_key, wrapped)
    except InvalidUnwrap, ValueError:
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
    """A refusal alone decides nothing: the SDK may be older, or the cluster's mode may forbid ML-DSA."""
    label = _new_label("signer-ML")
    lines = (
        f"key generate ML-DSA --label {label} --for sign",
        f"key sign {label} {MESSAGE} --out {label}.sig",
        f"key verify {label} {MESSAGE} --signature {label}.sig",
    )
    for line in lines:
        ended = trial.ask_hsmctl(f"{line} --cluster {trial.cluster_id}")
        if ended.code and reports_outage(ended):
            raise command_failure(line, ended)
        if ended.code:
            codes = re.findall(r"\bCKR_[A-Z_]+", ended.errors)
            trial.ml_dsa_errors = codes
            says = f"{' '.join(line.split()[:2])} was refused"
            trial.findings.add("ml-dsa", says, holds=None, exit_code=ended.code, errors=codes)
            return
    size = (trial.folder / f"{label}.sig").stat().st_size
    trial.findings.add("ml-dsa", "an ML-DSA key was created, and signs", holds=True, signature_bytes=size)


def judge_ml_dsa_refusal(trial: Trial) -> None:
    """Refute the assumption if `doctor` has found ML-DSA in a library that refuses hsmctl's numbers."""
    results = trial.doctor["assumptions"] if trial.doctor else ()
    is_listed = any(result["name"] == "ml-dsa" and result["level"] == "ok" for result in results)
    if is_listed and (codes := sorted(_WRONG_NUMBERS.intersection(trial.ml_dsa_errors))):
        says = f"the library lists ML-DSA, and refuses hsmctl's key type or parameter set with {codes[0]}"
        trial.findings.add("ml-dsa", says, holds=False)


def _new_label(stem: str) -> str:
    """An earlier attempt may have left its keys and files."""
    return f"{stem}-{secrets.token_hex(3)}"


def _new_known_key(trial: Trial, label: str, purpose: str) -> bytes:
    """Generate an AES key, and return its value."""
    trial.on_cluster(f"key generate AES --label {label} --for {purpose} --extractable")
    trial.on_cluster(f"key wrap {label} --to partner.pem --algorithm rsa-oaep --hash sha256 --out {label}.oaep")
    trial.openssl(
        f"pkeyutl -decrypt -inkey partner.key -in {label}.oaep -out {label}.key"
        " -pkeyopt rsa_padding_mode:oaep -pkeyopt rsa_oaep_md:sha256 -pkeyopt rsa_mgf1_md:sha256"
    )
    return (trial.folder / f"{label}.key").read_bytes()
