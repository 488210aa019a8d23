"""Turns a token's PKCS#11 errors into messages that name the likely cause and the next step.

A return value such as CKR_FUNCTION_FAILED says little, and CloudHSM, SoftHSM and NSS use the values differently. The
key services wrap their calls to a token in the context managers here. These raise a clearer `DeviceError` if they
recognize the case, and otherwise let the original error through. `ckr` is the name of the return value, and a *use* is
an operation such as sign or unwrap.
"""

from collections.abc import Iterator
from contextlib import contextmanager

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import Conflict, DeviceError
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.rules.algorithms import default_hash, is_weak_hash
from hsmctl.token.rules.cloudhsm import PKCS1_IN_FIPS
from hsmctl.token.rules.key import Key, KeyKind, KeySpec, ObjectClass
from hsmctl.token.rules.key_purpose import USES, attributes_for, purposes_of
from hsmctl.token.rules.mechanism import GENERATES, MAKES, Mechanism, TokenFacts, explain_missing
from hsmctl.token.rules.pkcs11_uri import uri_to_type
from hsmctl.token.rules.replica import Replica
from hsmctl.token.token_opener import explain_unsupported

_PARAMETER_ERRORS = frozenset({"CKR_ARGUMENTS_BAD", "CKR_MECHANISM_PARAM_INVALID", "CKR_MECHANISM_INVALID"})
_WRONG_DATA = ("CKR_ENCRYPTED_DATA_", "CKR_AEAD_DECRYPT_FAILED", "CKR_WRAPPED_KEY_", "CKR_DATA_", "CKR_GENERAL_ERROR")
"""Beginnings of the return values for data that does not decrypt; SoftHSM has only the last."""
_OAEP = ("RSA_PKCS_OAEP", "RSA_AES_KEY_WRAP")
_RARE_WRAPS = ("AES_GCM", "RSA_AES_KEY_WRAP")
"""The endings of the names of mechanisms with which many tokens cannot wrap keys."""
_CLOUDHSM_TYPE_HINTS = {
    KeyKind.ED25519: "Ed25519 needs SDK 5.18 and a cluster of hsm2m.medium in NON_FIPS mode: "
    + Command("cluster show", cluster=SAME_CLUSTER),
    KeyKind.ML_DSA: "ML-DSA needs SDK 5.18 and hsm2m.medium; try: cloudhsm-cli key generate-asymmetric-pair ml-dsa",
}
_UNSUPPORTED_CURVE_ERRORS = ("CKR_CURVE_NOT_SUPPORTED", "CKR_DOMAIN_PARAMS_INVALID")
_CURVES_HINT = Command("token doctor", cluster=SAME_CLUSTER) + " tests each curve"
SAME_MASK_HINT = (
    "a key that was wrapped with two hashes, as Java does by default, must be wrapped again with one: in Java, pass an "
    "OAEPParameterSpec with MGF1ParameterSpec.SHA256"
)
type _Cause = tuple[str, str]
"""The reason for a refusal, and the operator's next step."""


class WeakHash(DeviceError):
    """A signature was refused, probably because its hash is weaker than the key."""


@contextmanager
def explain_weak_hash(key: Key, digest: str) -> Iterator[None]:
    """If a signature in the block fails and `digest` is weaker than the key, raise `WeakHash` with the fix.

    Errors of cloudhsm-cli, which have no `ckr`, are handled too.
    """
    try:
        yield
    except DeviceError as error:
        if error.ckr not in ("", "CKR_FUNCTION_FAILED", "CKR_MECHANISM_INVALID") or not is_weak_hash(key, digest):
            raise
        why = f"{digest} is weaker than {key.curve}, which CloudHSM refuses in FIPS mode ({error.ckr or error.why})"
        fix = f"use --hash {default_hash(key.curve)}, and verify with the same hash"
        raise WeakHash(f"cannot sign with {key.identity}", why, fix, ckr=error.ckr) from error


@contextmanager
def explain_refused_use(token: Token, use: str, key: Key, mechanism: Mechanism) -> Iterator[None]:
    """Add the cause to the error if the token refuses the block's `use` of a key, such as sign or unwrap.

    Raises DeviceError if the token refused.
    """
    try:
        _check_label(token, mechanism)
        yield
    except DeviceError as error:
        cause = _likely_cause(token, use, key, mechanism, error.ckr)
        if cause is None:
            raise
        why, fix = cause
        raise DeviceError(f"cannot {use} with {key.identity}", f"{why} ({error.ckr})", fix, ckr=error.ckr) from error


@contextmanager
def explain_missing_trust(wrapping_key: Key, key: Key) -> Iterator[None]:
    """Add the fix to the error if `key` cannot be wrapped because the wrapping key is not trusted."""
    try:
        yield
    except DeviceError as error:
        lacks_trust = "wrap_with_trusted" in key.attributes and "trusted" not in wrapping_key.attributes
        if error.ckr != "CKR_KEY_NOT_WRAPPABLE" or not lacks_trust:
            raise
        why = f"only a trusted key may wrap it, and {wrapping_key.identity} is not trusted ({error.ckr})"
        trust = Command("key set", uri_to_type(wrapping_key.identity), "trusted=true", cluster=SAME_CLUSTER)
        raise DeviceError(f"cannot wrap {key.identity}", why, "as an admin: " + trust, ckr=error.ckr) from error


def wrong_input_cause(use: str, mechanism: Mechanism) -> _Cause:
    """Return the possible causes, and the fix, for data that does not decrypt or unwrap.

    The token's error does not show which of the causes applies.
    """
    inputs = "key or algorithm"
    fix = "use the same key and options that produced the file"
    if mechanism.name.endswith("GCM"):
        inputs = "key, IV or additional authenticated data (AAD)"
    elif mechanism.name in _OAEP:
        inputs = "key, hash or OAEP label"
        if use == "decrypt":
            fix += "; --local-padding finds the hashes, and data from Java needs --mgf-hash sha1 --local-padding"
        else:
            fix += f"; {SAME_MASK_HINT}"
    elif "AES_KEY_WRAP" in mechanism.name:
        fix += ": --algorithm aes-pkcs5-pad for CloudHSM's PKCS#5 padding, aes-kwp for zero padding, aes-kw for none"
    return f"wrong {inputs}, or the data was modified", fix


def _check_label(token: Token, mechanism: Mechanism) -> None:
    """Refuse an OAEP label on SoftHSM, which would ignore it silently."""
    if mechanism.label and token.objects.describe().is_softhsm:
        raise DeviceError(
            "--oaep-label", "SoftHSM does not support OAEP labels", "omit it", ckr="CKR_MECHANISM_PARAM_INVALID"
        )


def _likely_cause(token: Token, use: str, key: Key, mechanism: Mechanism, ckr: str) -> _Cause | None:
    """Return the likely reason for the return value `ckr`, and the fix; None if none is known.

    The cases are tried in this order: the key lacks the use, the mechanism or its parameters are not supported,
    CloudHSM refuses PKCS#1 v1.5 in FIPS mode, the data does not decrypt or unwrap, and an HMAC key has the wrong size.
    """
    if ckr == "CKR_KEY_FUNCTION_NOT_PERMITTED" and use not in key.attributes:
        uses = ", ".join(name for name in USES if name in key.attributes)
        if not uses and use == "verify" and key.identity.object_class is ObjectClass.PUBLIC:
            allow = Command("key set", uri_to_type(key.identity), "verify=true", cluster=SAME_CLUSTER)
            return "the public key has no permission to verify", "allow it: " + allow
        if not uses:
            return (
                f"the key has no permission to {use}, or for any other use",
                "if it was disabled: " + Command("key enable", Blank("KEY"), cluster=SAME_CLUSTER),
            )
        return (
            f"the key has no permission to {use}, only to {uses}",
            _suitable_key_hint(key, use),
        )
    if ckr == "CKR_KEY_TYPE_INCONSISTENT" and not token.objects.describe().offers(mechanism.name):
        ckr = "CKR_MECHANISM_INVALID"  # NSS's return value for wrapping with a mechanism that it does not have
    if ckr == "CKR_MECHANISM_INVALID" and use.endswith("wrap") and mechanism.name.endswith(_RARE_WRAPS):
        return f"{mechanism.name} cannot {use} keys here", "--algorithm aes-kwp, with an AES key"
    if ckr in _PARAMETER_ERRORS:
        return _parameter_cause(token.objects.describe(), use, mechanism)
    if (mechanism.name, ckr) == ("RSA_PKCS", "CKR_ENCRYPTED_DATA_INVALID") and token.objects.describe().is_cloudhsm:
        why = f"{PKCS1_IN_FIPS.why}; in NON_FIPS mode this means a wrong key or modified data"
        return why, "have the data encrypted with --algorithm rsa-oaep"
    if use in ("decrypt", "unwrap") and ckr.startswith(_WRONG_DATA):
        return wrong_input_cause(use, mechanism)
    if ckr == "CKR_KEY_SIZE_RANGE" and mechanism.name.endswith("HMAC"):
        return (
            f"{key.bits}-bit keys are not supported for {mechanism.name}",
            "use a key as long as the digest of --hash",
        )
    return None


def _suitable_key_hint(key: Key, use: str) -> str:
    """Return how to get a key of this type that has the use. No new key can read what this one has protected."""
    if use in ("decrypt", "unwrap"):
        allow = Command("key set", uri_to_type(key.identity), f"{use}=true", cluster=SAME_CLUSTER)
        return "if it is the right key, allow that: " + allow
    for kind in KeyKind:
        if kind.upper() != key.key_type:
            continue
        for purpose in purposes_of(kind):
            if any(use in uses for uses in attributes_for(kind, purpose).values()):
                return "use a key for this purpose: " + Command(
                    "key generate",
                    key.key_type,
                    cluster=SAME_CLUSTER,
                    options={"--for": purpose, "--label": Blank("NAME")},
                )
    return "use a key for this purpose: " + Command("key list", cluster=SAME_CLUSTER)


def _parameter_cause(facts: TokenFacts, use: str, mechanism: Mechanism) -> _Cause | None:
    """Return which mechanism or parameter the token probably does not support, and the fix; else None.

    The return value does not name the parameter, so the first suspect that applies is blamed. The order is: a mechanism
    that the token lists under neither its standard nor CloudHSM's name, OAEP on SoftHSM, a mask (MGF1) with another
    hash than the main one, an OAEP label on CloudHSM, any other OAEP, GCM's lengths, and a setting of CloudHSM.

    For encrypt and decrypt, the fix also suggests --local-padding, with which the options can stay as they are.

    Args:
        facts: The token's description of itself; `offers` says whether it lists a mechanism.
    """
    name = mechanism.name
    other_mask = mechanism.mgf not in ("", mechanism.hash)
    local_padding = "; or keep the options and add --local-padding" if use.endswith("crypt") else ""
    if not facts.offers(name) and not facts.offers(f"CLOUDHSM_{name}"):
        return f"the mechanism {name} is not supported", "list the supported mechanisms: " + Command(
            "token show", cluster=SAME_CLUSTER
        )
    if name in _OAEP and facts.is_softhsm:
        return "SoftHSM supports OAEP only with sha1 and without a label", f"--hash sha1{local_padding}"
    if other_mask:
        fix = SAME_MASK_HINT if use == "unwrap" else f"omit --mgf-hash{local_padding}"
        return "the mask (MGF1) must use the same hash", fix
    if mechanism.label and facts.is_cloudhsm:
        return "CloudHSM supports OAEP only without a label", f"omit --oaep-label{local_padding}"
    if name in _OAEP:
        parameters = mechanism.hash
        if mechanism.label:
            parameters += " and a label"
        return (
            f"OAEP with {parameters} is not supported",
            Command("token doctor", cluster=SAME_CLUSTER) + f" shows which --hash works{local_padding}",
        )
    if name == "AES_GCM":
        parameters = f"an IV of {len(mechanism.iv) or 12} bytes with a tag of {mechanism.tag_bits} bits"
        return f"{parameters} is not supported", "the usual lengths are 12 bytes and 128 bits"
    if facts.is_cloudhsm and use != "sign":
        return _cloudhsm_setting_cause(name)
    return None


def _cloudhsm_setting_cause(mechanism: str) -> _Cause | None:
    if mechanism == "ECDH1_DERIVE":
        why = "CloudHSM's library derives the plain ECDH secret only if it is configured to"
        return why, "sudo /opt/cloudhsm/bin/configure-pkcs11 --enable-ecdh-without-kdf"
    if mechanism == "RSA_PKCS":
        return PKCS1_IN_FIPS
    return None


def check_session_keys(facts: TokenFacts, what: str) -> None:
    """Raise Conflict if the token cannot hold the temporary keys of a test."""
    if facts.library.startswith("tpm2-software"):
        why = "tpm2-pkcs11 has no session keys, and hsmctl does not store keys for a test"
        raise Conflict(what, why, Command("token show", cluster=SAME_CLUSTER) + " lists its mechanisms")


def generate_or_explain(replica: Replica, token: Token, spec: KeySpec) -> tuple[Key, ...]:
    """Generate a key, and explain a refusal as exactly as possible.

    If the token reports the operation as unsupported, `explain_unsupported` says which generating mechanisms the key
    type needs (`MAKES`), and which of all those that hsmctl uses (`GENERATES`) the token has instead. For an
    unsupported curve, the error names the curve instead.

    If CloudHSM refuses Ed25519 or ML-DSA, the hint becomes the SDK version and HSM type that these need.
    CKR_FUNCTION_FAILED is not taken as a refusal of the key type, and keeps its hint.

    Raises DeviceError if the token refused.

    Args:
        replica: The HSM or token that `token` has opened; only its name is used.
    """
    article = "a" if spec.kind is KeyKind.GENERIC else "an"
    what = f"{replica.name} cannot create {article} {spec.kind} key"
    try:
        with explain_unsupported(token, what, MAKES[spec.kind], GENERATES):
            return token.generate(spec)
    except DeviceError as error:
        if spec.kind is KeyKind.EC and error.ckr in _UNSUPPORTED_CURVE_ERRORS:
            why = f"it does not support the curve {spec.size} ({error.ckr})"
            raise DeviceError(what, why, _CURVES_HINT, ckr=error.ckr) from error
        is_about_type = spec.kind in _CLOUDHSM_TYPE_HINTS and error.ckr != "CKR_FUNCTION_FAILED"
        if not is_about_type or not token.objects.describe().is_cloudhsm:
            raise
        raise DeviceError(error.what, error.why, _CLOUDHSM_TYPE_HINTS[spec.kind], ckr=error.ckr) from error


def explain_unsupported_type(replica: Replica, token: Token, kind: KeyKind | None, error: DeviceError) -> None:
    """Raise a clearer DeviceError if the token has refused a key because of its type; otherwise return.

    Three cases are recognized: CloudHSM cannot import Ed25519 keys, the token lacks the curve of an EC key, or it lists
    none of the mechanisms that generate keys of the type (`MAKES`).

    Args:
        kind: The type of the refused key; with None, nothing is explained.
        error: The token's refusal.
    """
    facts = token.objects.describe()
    if kind is KeyKind.ED25519 and facts.is_cloudhsm:
        why = f"CloudHSM cannot import Ed25519 keys ({error.ckr})"
        hint = "create one there: " + Command(
            "key generate", "ED25519", cluster=SAME_CLUSTER, options={"--label": Blank("NAME")}
        )
        raise DeviceError(f"{replica.name} does not accept {kind} keys", why, hint, ckr=error.ckr) from error
    if kind is KeyKind.EC and error.ckr in _UNSUPPORTED_CURVE_ERRORS:
        why = f"it does not support the key's curve ({error.ckr})"
        raise DeviceError(f"{replica.name} does not accept the key", why, _CURVES_HINT, ckr=error.ckr) from error
    if kind is None or any(facts.offers(name) for name in MAKES[kind]):
        return
    why = f"{explain_missing(facts, MAKES[kind], GENERATES)} ({error.ckr})"
    raise DeviceError(
        f"{replica.name} does not accept {kind} keys", why, Command("token show", cluster=SAME_CLUSTER), ckr=error.ckr
    ) from error


@contextmanager
def explain_certificate_storage(replica: Replica, token: Token, object_class: ObjectClass) -> Iterator[None]:
    """List the possible causes if CloudHSM refuses to store a certificate; all have the same return value.

    Raises DeviceError if the token refused.
    """
    try:
        yield
    except DeviceError as error:
        is_certificate = (object_class, error.ckr) == (ObjectClass.CERTIFICATE, "CKR_FUNCTION_FAILED")
        if not is_certificate or not token.objects.describe().is_cloudhsm:
            raise
        why = "certificate storage is disabled, full (60 certificates) or throttled (one write per second)"
        fix = "configure-pkcs11 --enable-certificate-storage (hsm2m.medium only); " + Command(
            "key cert list", cluster=SAME_CLUSTER
        )
        raise DeviceError(
            f"{replica.name} did not store the certificate", f"{why} ({error.ckr})", fix, ckr=error.ckr
        ) from error


def missing_attributes_error(replica: Replica, kind: KeyKind, error: DeviceError) -> DeviceError:
    """Return the error for a token that needs more attributes to unwrap a key than the standard requires.

    PKCS#11 3.1 (5.18.4) requires only the class and the key type.
    """
    why = f"it needs attributes that PKCS#11 does not require, such as CKA_NSS_DB of NSS ({error.ckr})"
    return DeviceError(
        f"{replica.name} cannot unwrap {kind} keys", why, "use key copy or key import instead", ckr=error.ckr
    )
