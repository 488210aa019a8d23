"""Explains why a token refused to import or generate a key."""

from __future__ import annotations

from hsmctl.base.errors import DeviceError
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.rules.key import Key, KeyKind, KeySpec
from hsmctl.token.rules.mechanism import GENERATES, MAKES, explain_missing
from hsmctl.token.rules.replica import Replica
from hsmctl.token.token_opener import explain_unsupported

_ON_CLOUDHSM = {
    KeyKind.ED25519: "Ed25519 needs SDK 5.18 and a cluster of hsm2m.medium in NON_FIPS mode: hsmctl cluster show",
    KeyKind.ML_DSA: "ML-DSA needs SDK 5.18 and hsm2m.medium; try: cloudhsm-cli key generate-asymmetric-pair ml-dsa",
}


def generate_or_explain(replica: Replica, token: Token, spec: KeySpec) -> tuple[Key, ...]:
    """Generate a key.

    Raises:
        DeviceError: The token refused; the error says what it lacks.
    """
    try:
        with explain_unsupported(
            token, f"{replica.name} cannot create an {spec.kind} key", MAKES[spec.kind], GENERATES
        ):
            return token.generate(spec)
    except DeviceError as error:
        if spec.kind not in _ON_CLOUDHSM or not token.objects.describe().is_cloudhsm:
            raise
        raise DeviceError(error.what, error.why, _ON_CLOUDHSM[spec.kind], ckr=error.ckr) from error


def explain_unsupported_type(replica: Replica, token: Token, kind: KeyKind | None, error: DeviceError) -> None:
    """If a token refuses a key and lists no mechanism for its type, explain that.

    Raises:
        DeviceError: The token does not support the key type.
    """
    facts = token.objects.describe()
    if kind is KeyKind.ED25519 and facts.is_cloudhsm:
        why, hint = (
            f"CloudHSM cannot import Ed25519 keys ({error.ckr})",
            "create one there: hsmctl key generate ED25519",
        )
        raise DeviceError(f"{replica.name} does not accept {kind} keys", why, hint, ckr=error.ckr) from error
    if kind is None or any(facts.offers(name) for name in MAKES[kind]):
        return
    why = f"{explain_missing(facts, MAKES[kind], GENERATES)} ({error.ckr})"
    raise DeviceError(f"{replica.name} does not accept {kind} keys", why, "hsmctl token show", ckr=error.ckr) from error


def missing_attributes_error(replica: Replica, kind: KeyKind, error: DeviceError) -> DeviceError:
    """The error of a token that needs more attributes than class and key type, which PKCS#11 3.1 requires (5.18.4)."""
    why = f"it needs attributes that PKCS#11 does not require, such as CKA_NSS_DB of NSS ({error.ckr})"
    return DeviceError(
        f"{replica.name} cannot unwrap {kind} keys", why, "use hsmctl key import, or another token", ckr=error.ckr
    )
