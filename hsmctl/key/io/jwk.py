"""JSON Web Keys, read and written (RFC 7517, 7518, 8037)."""

from __future__ import annotations

import base64
import hashlib
import json
import re
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa, x25519
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from hsmctl.base.documents import json_document, reading_fault
from hsmctl.base.errors import UsageError
from hsmctl.base.pem import from_base64
from hsmctl.base.text_file import lookalike
from hsmctl.base.text_format import shell_word
from hsmctl.key.io.key_parsing import import_private, import_public, parse_secret
from hsmctl.key.io.public_keys import EC_CURVES, EC_NAMES, PublicKey, number_bytes
from hsmctl.token.rules.key_data import Imported
from hsmctl.token.rules.key_purpose import Purpose

_Pair = (
    tuple[type[ed25519.Ed25519PrivateKey], type[ed25519.Ed25519PublicKey]]
    | tuple[type[x25519.X25519PrivateKey], type[x25519.X25519PublicKey]]
)
_PAIRS: Mapping[str, _Pair] = {
    "Ed25519": (ed25519.Ed25519PrivateKey, ed25519.Ed25519PublicKey),
    "X25519": (x25519.X25519PrivateKey, x25519.X25519PublicKey),
}
_JWK_CURVES = ("P-256", "P-384", "P-521", "secp256k1")
_SIGNING = {
    "RSA": ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512"),
    "P-256": ("ES256",),
    "P-384": ("ES384",),
    "P-521": ("ES512",),
    "secp256k1": ("ES256K",),
    "Ed25519": ("EdDSA",),
}
_ENCRYPTING = {
    "RSA": ("RSA-OAEP-256", "RSA-OAEP"),
    **dict.fromkeys(
        ("P-256", "P-384", "P-521", "secp256k1", "X25519"), ("ECDH-ES", "ECDH-ES+A128KW", "ECDH-ES+A256KW")
    ),
}
"""The values of `alg` by curve or key type, the default first."""


def parse_jwk(data: bytes, kid: str = "", kind: str = "auto") -> Imported:
    """A JSON Web Key, or the one of a set that has this `kid`. `kind` can give the type of a secret key.

    Raises:
        UsageError: The data is not one JWK, or tokens do not support its type.
    """
    what = "cannot read the JSON Web Key"
    hint = "check it against RFC 7517"
    try:
        raw = _chosen(json_document(data), kid)
        warning = ""
        if str(raw.get("alg")).startswith("PS"):
            warning = "PKCS#11 import cannot keep the key's restriction to PSS"
        return replace(_key(raw, kind), purpose=_purpose(raw), warning=warning)
    except (ArithmeticError, AttributeError, KeyError, TypeError, ValueError) as error:
        why = reading_fault(error)
        if character := lookalike(data.decode(errors="replace")):
            why += f"; it contains {character}"
        raise UsageError(what, why, hint) from error


def _chosen(document: Any, kid: str) -> Mapping[str, Any]:  # noqa: ANN401 - JSON
    keys = document if isinstance(document, list) else document.get("keys", [document])
    chosen: list[Mapping[str, Any]] = [key for key in keys if not kid or key.get("kid") == kid]
    if len(chosen) != 1:
        kids = ", ".join(shell_word(key["kid"]) for key in keys if "kid" in key)
        why = f"the file is a JWK set with {len(chosen)} keys"
        if kid:
            why += f" whose kid is {kid}"
        fix = f"choose one with --kid: {kids}" if kids else "save each key in its own file"
        raise UsageError("which key?", why, fix)
    return chosen[0]


def _key(raw: Mapping[str, Any], kind: str) -> Imported:
    key_type = raw["kty"]
    if key_type == "oct":
        return parse_secret(_base64(raw["k"]), _secret_kind(raw, kind))
    if key_type == "RSA":
        return _rsa_jwk(raw)
    if key_type == "EC" and raw["crv"] in EC_CURVES:
        return _ec_jwk(raw)
    if key_type == "OKP" and raw["crv"] in _PAIRS:
        return _okp_jwk(raw)
    why = f"its type is {key_type!r} {raw.get('crv', '')}".strip()
    raise UsageError("unsupported JSON Web Key", why, "use oct, RSA, EC, or OKP with Ed25519 or X25519")


def _secret_kind(raw: Mapping[str, Any], kind: str) -> str:
    """The type of a secret key: the one that was asked for, or else the one that `alg` implies."""
    if kind in ("aes", "generic"):
        return kind
    if re.fullmatch(r"A\d+(GCM|KW|GCMKW|CBC|CTR)", str(raw.get("alg"))):
        return "aes"
    return "generic"


def _purpose(raw: Mapping[str, Any]) -> Purpose | None:
    """What `use`, `key_ops` or `alg` say that the key is for, where that is not the default of its type."""
    operations = set(raw.get("key_ops") or ())
    algorithm = str(raw.get("alg"))
    encrypts = raw.get("use") == "enc" or algorithm.startswith(("RSA", "ECDH")) or operations - {"sign", "verify"}
    if raw["kty"] == "oct":
        return Purpose.KEK if re.fullmatch(r"A\d+(GCM)?KW", algorithm) else None
    if not encrypts or raw["kty"] == "OKP":
        return None
    if raw["kty"] == "EC":
        return Purpose.AGREE
    if operations and operations <= {"wrapKey", "unwrapKey"}:
        return Purpose.KEK
    return Purpose.DATA


def _okp_jwk(raw: Mapping[str, Any]) -> Imported:
    private, public = _PAIRS[raw["crv"]]
    if "d" not in raw:
        return import_public(public.from_public_bytes(_base64(raw["x"])))
    key = private.from_private_bytes(_base64(raw["d"]))
    if "x" in raw and key.public_key().public_bytes_raw() != _base64(raw["x"]):
        raise ValueError("x is not the public key of d")
    return import_private(key)


def write_jwk(public: PublicKey) -> dict[str, str]:
    """A public key as a JSON Web Key.

    Raises:
        UsageError: JWK does not define the key's curve.
    """
    if isinstance(public, rsa.RSAPublicKey):
        numbers = public.public_numbers()
        return {"kty": "RSA", "n": _url(number_bytes(numbers.n)), "e": _url(number_bytes(numbers.e))}
    if isinstance(public, ed25519.Ed25519PublicKey | x25519.X25519PublicKey):
        curve = "Ed25519" if isinstance(public, ed25519.Ed25519PublicKey) else "X25519"
        return {"kty": "OKP", "crv": curve, "x": _url(public.public_bytes(Encoding.Raw, PublicFormat.Raw))}
    name = EC_NAMES[public.curve.name]
    if name not in _JWK_CURVES:
        raise UsageError(
            f"cannot write a {name} key as JWK", f"RFC 7518 defines only {', '.join(_JWK_CURVES)}", "--format pem"
        )
    size = (public.curve.key_size + 7) // 8
    point = public.public_numbers()
    return {"kty": "EC", "crv": name, "x": _url(point.x.to_bytes(size)), "y": _url(point.y.to_bytes(size))}


def described_jwk(public: PublicKey, algorithm: str, *, signs: bool) -> dict[str, str]:
    """A JSON Web Key with `use`, `alg`, and its thumbprint (RFC 7638) as `kid`; `algorithm` may be empty.

    Raises:
        UsageError: As in `write_jwk`, or the key's type does not have the algorithm.
    """
    jwk = write_jwk(public)
    key_type = jwk.get("crv", jwk["kty"])
    signing = _SIGNING.get(key_type, ())
    encrypting = _ENCRYPTING.get(key_type, ())
    possible = (*signing, *encrypting) if signs else (*encrypting, *signing)
    algorithm = algorithm or possible[0]
    if algorithm not in possible:
        raise UsageError(f"--alg {algorithm}", f"it is not for {key_type} keys", f"choose from: {', '.join(possible)}")
    canonical = json.dumps(jwk, sort_keys=True, separators=(",", ":")).encode()
    use = "sig" if algorithm in signing else "enc"
    return {**jwk, "kid": _url(hashlib.sha256(canonical).digest()), "use": use, "alg": algorithm}


def _rsa_jwk(raw: Mapping[str, Any]) -> Imported:
    public = rsa.RSAPublicNumbers(_integer(raw["e"]), _integer(raw["n"]))
    if "d" not in raw:
        return import_public(public.public_key())
    d = _integer(raw["d"])
    if "p" in raw:
        p = _integer(raw["p"])
        q = _integer(raw["q"])
    else:
        p, q = rsa.rsa_recover_prime_factors(public.n, public.e, d)
    numbers = rsa.RSAPrivateNumbers(
        p, q, d, rsa.rsa_crt_dmp1(d, p), rsa.rsa_crt_dmq1(d, q), rsa.rsa_crt_iqmp(p, q), public
    )
    return import_private(numbers.private_key())


def _ec_jwk(raw: Mapping[str, Any]) -> Imported:
    curve = EC_CURVES[raw["crv"]]
    public = ec.EllipticCurvePublicNumbers(_integer(raw["x"]), _integer(raw["y"]), curve)
    if "d" not in raw:
        return import_public(public.public_key())
    return import_private(ec.EllipticCurvePrivateNumbers(_integer(raw["d"]), public).private_key())


def _base64(text: str) -> bytes:
    data = from_base64(text)
    if not data:
        raise ValueError("a value is not base64url")
    return data


def _integer(text: str) -> int:
    return int.from_bytes(_base64(text))


def _url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()
