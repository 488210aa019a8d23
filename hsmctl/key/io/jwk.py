"""Reads and writes JSON Web Keys (RFC 7517, 7518, 8037).

`parse_jwk` converts a JWK or JWK set for `key import` to an `Imported`, which holds the key's PKCS#11 template.
`jwk_with_metadata` converts a public key for `key export`.
"""

import base64
import hashlib
import json
import re
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa, x25519
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from hsmctl.agent.curves import CURVES, EC_CURVES, ED25519, X25519, curve_named
from hsmctl.base.documents import json_document
from hsmctl.base.errors import UsageError
from hsmctl.base.pem import from_base64
from hsmctl.base.text_file import lookalike
from hsmctl.base.text_format import shell_word
from hsmctl.base.typed_json import JsonMismatch, read_as, read_member
from hsmctl.key.io.key_parsing import import_private, import_public, parse_secret
from hsmctl.key.io.public_keys import PublicKey, number_bytes
from hsmctl.token.io.ecdsa import elliptic_curve
from hsmctl.token.rules.key_data import Imported
from hsmctl.token.rules.key_purpose import Purpose

type _Pair = (
    tuple[type[ed25519.Ed25519PrivateKey], type[ed25519.Ed25519PublicKey]]
    | tuple[type[x25519.X25519PrivateKey], type[x25519.X25519PublicKey]]
)
_OKP_KEY_CLASSES: Mapping[str, _Pair] = {
    ED25519.name: (ed25519.Ed25519PrivateKey, ed25519.Ed25519PublicKey),
    X25519.name: (x25519.X25519PrivateKey, x25519.X25519PublicKey),
}
_JWK_CURVES = [name for name, curve in EC_CURVES.items() if curve.jose_signature]
_SIGNING = {
    "RSA": ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512"),
    **{name: (curve.jose_signature,) for name, curve in CURVES.items() if curve.jose_signature},
}
"""The values of `alg` for signatures, by curve or key type; the first is the default."""
_ENCRYPTING = {
    "RSA": ("RSA-OAEP-256", "RSA-OAEP"),
    **{name: ("ECDH-ES", "ECDH-ES+A128KW", "ECDH-ES+A256KW") for name, curve in CURVES.items() if curve.has_jose_ecdh},
}
"""The values of `alg` for encryption, by curve or key type; the first is the default."""


def parse_jwk(data: bytes, kid: str = "", kind: str = "auto") -> Imported:
    """Parse a JSON Web Key, or the key of a set that has this `kid`.

    Raises UsageError if the data is not exactly one JWK, or tokens do not support its type.

    Args:
        kind: "aes" or "generic" sets the type of a secret key; otherwise its `alg` decides.
    """
    what = "cannot read the JSON Web Key"
    hint = "check it against RFC 7517"
    try:
        jwk = _select_jwk(json_document(data), kid)
        warning = ""
        if str(jwk.get("alg")).startswith("PS"):
            warning = "PKCS#11 import cannot keep the key's restriction to PSS"
        return replace(_convert_jwk(jwk, kind), purpose=_purpose(jwk), warning=warning)
    except (ArithmeticError, ValueError) as error:
        why = str(error) if isinstance(error, ValueError) else "a field has an invalid value"
        if character := lookalike(data.decode(errors="replace")):
            why += f"; it contains {character}"
        raise UsageError(what, why, hint) from error


def _select_jwk(document: object, kid: str) -> Mapping[str, Any]:
    listed = document if isinstance(document, list) else read_member(document, "keys", list[object], default=[document])
    keys = read_as(list[dict[str, object]], listed)
    candidates: list[Mapping[str, Any]] = [key for key in keys if not kid or key.get("kid") == kid]
    if len(candidates) != 1:
        kids = ", ".join(shell_word(key["kid"]) for key in keys if "kid" in key)
        why = f"the file is a JWK set with {len(candidates)} keys"
        if kid:
            why += f" whose kid is {kid}"
        fix = f"choose one with --kid: {kids}" if kids else "save each key in its own file"
        raise UsageError("which key?", why, fix)
    return candidates[0]


def _convert_jwk(jwk: Mapping[str, Any], kind: str) -> Imported:
    key_type = read_member(jwk, "kty", str)
    if key_type == "oct":
        return parse_secret(_decode_base64url(jwk, "k"), _secret_kind(jwk, kind))
    if key_type == "RSA":
        return _rsa_jwk(jwk)
    if key_type == "EC" and read_member(jwk, "crv", str) in EC_CURVES:
        return _ec_jwk(jwk)
    if key_type == "OKP" and read_member(jwk, "crv", str) in _OKP_KEY_CLASSES:
        return _okp_jwk(jwk)
    why = f"its type is {key_type!r} {jwk.get('crv', '')}".strip()
    raise UsageError("unsupported JSON Web Key", why, "use oct, RSA, EC, or OKP with Ed25519 or X25519")


def _secret_kind(jwk: Mapping[str, Any], kind: str) -> str:
    """Return the type of a secret key: the requested one, or else the one that `alg` implies."""
    if kind in ("aes", "generic"):
        return kind
    if re.fullmatch(r"A\d+(GCM|KW|GCMKW|CBC|CTR)", str(jwk.get("alg"))):
        return "aes"
    return "generic"


def _purpose(jwk: Mapping[str, Any]) -> Purpose | None:
    """Return the purpose that `use`, `key_ops` or `alg` imply; None for the default of the key's type.

    The purpose selects the PKCS#11 uses of the imported key: KEK wraps and unwraps, DATA encrypts and decrypts, and
    AGREE derives. A secret key is a KEK if its `alg` wraps keys, as A256KW does.
    """
    key_ops = jwk.get("key_ops")
    operations = set(
        key_ops.split() if isinstance(key_ops, str) else read_member(jwk, "key_ops", list[str], default=[])
    )
    algorithm = str(jwk.get("alg"))
    encrypts = jwk.get("use") == "enc" or algorithm.startswith(("RSA", "ECDH")) or operations - {"sign", "verify"}
    if jwk["kty"] == "oct":
        return Purpose.KEK if re.fullmatch(r"A\d+(GCM)?KW", algorithm) else None
    if not encrypts or jwk["kty"] == "OKP":
        return None
    if jwk["kty"] == "EC":
        return Purpose.AGREE
    if operations and operations <= {"wrapKey", "unwrapKey"}:
        return Purpose.KEK
    return Purpose.DATA


def _okp_jwk(jwk: Mapping[str, Any]) -> Imported:
    private, public = _OKP_KEY_CLASSES[jwk["crv"]]
    if "d" not in jwk:
        return import_public(public.from_public_bytes(_decode_base64url(jwk, "x")))
    key = private.from_private_bytes(_decode_base64url(jwk, "d"))
    if "x" in jwk and key.public_key().public_bytes_raw() != _decode_base64url(jwk, "x"):
        raise ValueError("x is not the public key of d")
    return import_private(key)


def write_jwk(public: PublicKey) -> dict[str, str]:
    """Convert a public key to a JSON Web Key with only its required members.

    Raises UsageError if JWK does not define the key's curve.
    """
    if isinstance(public, rsa.RSAPublicKey):
        numbers = public.public_numbers()
        return {
            "kty": "RSA",
            "n": _encode_base64url(number_bytes(numbers.n)),
            "e": _encode_base64url(number_bytes(numbers.e)),
        }
    if isinstance(public, ed25519.Ed25519PublicKey | x25519.X25519PublicKey):
        curve = ED25519.name if isinstance(public, ed25519.Ed25519PublicKey) else X25519.name
        return {"kty": "OKP", "crv": curve, "x": _encode_base64url(public.public_bytes(Encoding.Raw, PublicFormat.Raw))}
    name = curve_named(public.curve.name).name
    if name not in _JWK_CURVES:
        raise UsageError(
            f"cannot write a {name} key as JWK", f"RFC 7518 defines only {', '.join(_JWK_CURVES)}", "--format pem"
        )
    size = (public.curve.key_size + 7) // 8
    point = public.public_numbers()
    return {
        "kty": "EC",
        "crv": name,
        "x": _encode_base64url(point.x.to_bytes(size)),
        "y": _encode_base64url(point.y.to_bytes(size)),
    }


def jwk_with_metadata(public: PublicKey, algorithm: str, *, signs: bool) -> dict[str, str]:
    """Convert a public key to a JSON Web Key with `use`, `alg`, and its thumbprint (RFC 7638) as `kid`.

    Args:
        algorithm: The value of `alg`; empty for the default.
        signs: Whether the default should be a signature algorithm rather than one for encryption.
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
    return {**jwk, "kid": _encode_base64url(hashlib.sha256(canonical).digest()), "use": use, "alg": algorithm}


def _rsa_jwk(jwk: Mapping[str, Any]) -> Imported:
    public = rsa.RSAPublicNumbers(_decode_integer(jwk, "e"), _decode_integer(jwk, "n"))
    if "d" not in jwk:
        return import_public(public.public_key())
    d = _decode_integer(jwk, "d")
    if "p" in jwk:
        p = _decode_integer(jwk, "p")
        q = _decode_integer(jwk, "q")
    else:
        p, q = rsa.rsa_recover_prime_factors(public.n, public.e, d)
    numbers = rsa.RSAPrivateNumbers(
        p, q, d, rsa.rsa_crt_dmp1(d, p), rsa.rsa_crt_dmq1(d, q), rsa.rsa_crt_iqmp(p, q), public
    )
    return import_private(numbers.private_key())


def _ec_jwk(jwk: Mapping[str, Any]) -> Imported:
    curve = elliptic_curve(jwk["crv"])
    public = ec.EllipticCurvePublicNumbers(_decode_integer(jwk, "x"), _decode_integer(jwk, "y"), curve)
    if "d" not in jwk:
        return import_public(public.public_key())
    return import_private(ec.EllipticCurvePrivateNumbers(_decode_integer(jwk, "d"), public).private_key())


def _decode_base64url(jwk: Mapping[str, Any], name: str) -> bytes:
    data = from_base64(read_member(jwk, name, str))
    if not data:
        raise JsonMismatch("is not base64url", name)
    return data


def _decode_integer(jwk: Mapping[str, Any], name: str) -> int:
    return int.from_bytes(_decode_base64url(jwk, name))


def _encode_base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()
