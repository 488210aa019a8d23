"""The elliptic curves that hsmctl knows: their names in each standard, and what each can be used for.

Python 3.9 and the standard library only: this file is sent to client hosts.
"""

from __future__ import annotations

from typing import NamedTuple


class Curve(NamedTuple):
    """A curve. Its name in SSH, JOSE or KMS is empty if that does not support it."""

    name: str
    oid: bytes
    """CKA_EC_PARAMS as an object identifier in DER, the only form that openCryptoki accepts."""
    size: int
    """The bytes of a coordinate, and of each half of a signature."""
    printable_name: bytes = b""
    """CKA_EC_PARAMS as a PrintableString, which SoftHSM and PKCS#11 3.0 accept."""
    cli_names: tuple[str, ...] = ()
    """Its names in cloudhsm-cli. For an EC key, the first is that of SEC 2, which `cryptography` uses too."""
    hash: str = "sha256"
    """The usual hash of a signature."""
    signs: bool = True
    is_nist_approved: bool = False
    suits_cloudhsm_ca: bool = False
    """Whether CloudHSM accepts it for the customer CA and for a trust anchor of mutual TLS."""
    suits_tls_server: bool = False
    suits_cloudhsm_engine: bool = False
    ssh_name: str = ""
    jose_signature: str = ""
    has_jose_ecdh: bool = False
    kms_spec: str = ""
    kms_purposes: tuple[str, ...] = ()

    @property
    def algorithm(self) -> str:
        """The `Key.algorithm` of an EC key on this curve."""
        return f"EC {self.name}"


_P224 = Curve(
    name="P-224",
    oid=bytes.fromhex("06052b81040021"),
    size=28,
    cli_names=("secp224r1",),
    is_nist_approved=True,
)
P256 = Curve(
    name="P-256",
    oid=bytes.fromhex("06082a8648ce3d030107"),
    size=32,
    cli_names=("secp256r1", "prime256v1"),
    is_nist_approved=True,
    suits_cloudhsm_ca=True,
    suits_tls_server=True,
    suits_cloudhsm_engine=True,
    ssh_name="ecdsa-sha2-nistp256",
    jose_signature="ES256",
    has_jose_ecdh=True,
    kms_spec="ECC_NIST_P256",
    kms_purposes=("sign", "agree"),
)
P384 = Curve(
    name="P-384",
    oid=bytes.fromhex("06052b81040022"),
    size=48,
    cli_names=("secp384r1",),
    hash="sha384",
    is_nist_approved=True,
    suits_cloudhsm_ca=True,
    suits_tls_server=True,
    suits_cloudhsm_engine=True,
    ssh_name="ecdsa-sha2-nistp384",
    jose_signature="ES384",
    has_jose_ecdh=True,
    kms_spec="ECC_NIST_P384",
    kms_purposes=("sign", "agree"),
)
_P521 = Curve(
    name="P-521",
    oid=bytes.fromhex("06052b81040023"),
    size=66,
    cli_names=("secp521r1",),
    hash="sha512",
    is_nist_approved=True,
    suits_cloudhsm_ca=True,
    suits_tls_server=True,
    ssh_name="ecdsa-sha2-nistp521",
    jose_signature="ES512",
    has_jose_ecdh=True,
    kms_spec="ECC_NIST_P521",
    kms_purposes=("sign", "agree"),
)
_SECP256K1 = Curve(
    name="secp256k1",
    oid=bytes.fromhex("06052b8104000a"),
    size=32,
    cli_names=("secp256k1",),
    jose_signature="ES256K",
    has_jose_ecdh=True,
    kms_spec="ECC_SECG_P256K1",
    kms_purposes=("sign",),
)
ED25519 = Curve(
    name="Ed25519",
    oid=bytes.fromhex("06032b6570"),
    size=32,
    printable_name=b"\x13\x0cedwards25519",
    cli_names=("ed25519",),
    is_nist_approved=True,
    ssh_name="ssh-ed25519",
    jose_signature="EdDSA",
)
X25519 = Curve(
    name="X25519",
    oid=bytes.fromhex("06032b656e"),
    size=32,
    printable_name=b"\x13\x0acurve25519",
    signs=False,
    has_jose_ecdh=True,
)

EC_CURVES = {curve.name: curve for curve in (P256, _P224, P384, _P521, _SECP256K1)}
"""The curves of EC keys, the default first. CloudHSM supports them all."""
CURVES = {curve.name: curve for curve in (*EC_CURVES.values(), ED25519, X25519)}
NAMES_BY_PARAMS = {
    params.hex(): curve.name for curve in CURVES.values() for params in (curve.oid, curve.printable_name) if params
}
"""By CKA_EC_PARAMS in hex."""
CA_CURVE_NAMES = ", ".join(name for name, curve in CURVES.items() if curve.suits_cloudhsm_ca)
_BY_ANY_NAME = {name: curve for curve in CURVES.values() for name in (curve.name, *curve.cli_names)}


def curve_named(name: str | None) -> Curve:
    """Return a curve by its usual name or that of cloudhsm-cli. An unknown one has the size 0, and can only sign."""
    return _BY_ANY_NAME.get(name or "") or Curve(name=name or "", oid=b"", size=0)
