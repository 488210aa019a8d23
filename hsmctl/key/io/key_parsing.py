"""Converts single keys and certificates to the PKCS#11 templates with which a token creates them.

Each function returns an `Imported`: the template, a description (`says`), and for a secret the bytes to wrap if the
token refuses plain values (`wrapped_form`). The numbers in `class` are PKCS#11's: 1 certificate, 2 public, 3 private
and 4 secret key.
"""

from collections.abc import Callable

from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa, x25519
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from hsmctl.base.certificate_encoding import refuse_loose_encoding
from hsmctl.base.certificate_signatures import subject_of
from hsmctl.base.errors import UsageError
from hsmctl.base.secret import Secret
from hsmctl.key.io.certificates import certified_key
from hsmctl.key.io.private_keys import load_private_key
from hsmctl.key.io.public_keys import PublicKey, Values, number_bytes, public_values
from hsmctl.token.rules.key import ObjectClass
from hsmctl.token.rules.key_data import Imported

PrivateKey = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey | ed25519.Ed25519PrivateKey | x25519.X25519PrivateKey
_GENERIC = 0x10
_AES = 0x1F
AES_BYTES = (16, 24, 32)
"""Valid lengths of AES keys."""
_MAX_SECRET_BYTES = 800
CURVE25519_BYTES = 32


def parse_secret(data: bytes, kind: str) -> Imported:
    """Convert raw bytes to a secret key; `kind` is "aes" or "generic".

    Raises UsageError if the type does not allow this length.
    """
    if kind == "aes" and len(data) not in AES_BYTES:
        raise UsageError(
            f"invalid AES key of {len(data)} bytes",
            "an AES key has 16, 24 or 32 bytes",
            "for an HMAC key: --kind generic",
        )
    if not 1 <= len(data) <= _MAX_SECRET_BYTES:
        raise UsageError(
            f"invalid secret of {len(data)} bytes", f"a secret has 1 to {_MAX_SECRET_BYTES} bytes", "check the file"
        )
    if kind == "aes":
        key_type = _AES
        name = "AES"
    else:
        key_type = _GENERIC
        name = "GENERIC"
    template: Values = {"class": 4, "key_type": key_type, "value": data}
    return Imported(
        object_class=ObjectClass.SECRET, says=f"{name}-{8 * len(data)}", template=template, wrapped_form=data
    )


def parse_raw_private(data: bytes, kind: str) -> Imported:
    """Read a raw Ed25519 or X25519 private key of 32 bytes (RFC 8032, RFC 7748).

    Raises:
        UsageError: The length is not 32 bytes.
    """
    if len(data) != CURVE25519_BYTES:
        raise UsageError(
            f"invalid {kind} key of {len(data)} bytes",
            f"a raw key has {CURVE25519_BYTES} bytes",
            "check the file",
        )
    key_class = x25519.X25519PrivateKey if kind == "x25519" else ed25519.Ed25519PrivateKey
    return import_private(key_class.from_private_bytes(data))


def parse_certificate(der: bytes) -> Imported:
    """Convert a certificate to a token's attributes.

    Raises:
        UsageError: It is damaged.
    """
    try:
        return _import_certificate(x509.load_der_x509_certificate(der))
    except (KeyError, TypeError, ValueError, x509.InvalidVersion) as error:
        refuse_loose_encoding(error, "the certificate", der)
        raise UsageError("cannot read the certificate", "it is damaged", "check it: openssl x509 -in FILE") from error


def _import_certificate(certificate: x509.Certificate) -> Imported:
    from asn1crypto.x509 import TbsCertificate

    fields = TbsCertificate.load(certificate.tbs_certificate_bytes)
    template: Values = {
        "class": 1,
        "certificate_type": 0,
        "value": certificate.public_bytes(Encoding.DER),
        "subject": fields["subject"].dump(),
        "issuer": fields["issuer"].dump(),
        "serial_number": fields["serial_number"].dump(),
    }
    return Imported(
        object_class=ObjectClass.CERTIFICATE,
        says=subject_of(certificate).rfc4514_string(),
        template=template,
        public_key=certified_key(certificate.public_bytes(Encoding.DER)),
    )


def parse_private(data: bytes, passphrase: Callable[[], Secret]) -> Imported:
    """Parse a private key in PEM, DER or OpenSSH format; `passphrase` is called only if it is encrypted.

    Raises UsageError if the key is damaged, the passphrase is wrong, or tokens do not support the key.
    """
    loaded = load_private_key(data, passphrase)
    if not isinstance(loaded, PrivateKey):
        raise UsageError(
            "unsupported private key", f"its type is {type(loaded).__name__}", "use RSA, EC, Ed25519 or X25519"
        )
    return import_private(loaded)


def import_public(public: PublicKey) -> Imported:
    """Convert a public key to a token's attributes.

    Raises:
        UsageError: Tokens do not support its curve.
    """
    values, algorithm = public_values(public)
    return Imported(
        object_class=ObjectClass.PUBLIC,
        says=algorithm,
        template={"class": 2, **values},
        public_key=_public_key_der(public),
    )


def import_private(private: PrivateKey) -> Imported:
    """Convert a private key to a token's attributes, and to PKCS#8 for wrapping.

    Raises:
        UsageError: Tokens do not support its curve.
    """
    values, algorithm = public_values(private.public_key())
    values.pop("ec_point", None)
    values.pop("modulus_bits", None)
    if isinstance(private, rsa.RSAPrivateKey):
        numbers = private.private_numbers()
        parts = {
            "private_exponent": numbers.d,
            "prime_1": numbers.p,
            "prime_2": numbers.q,
            "exponent_1": numbers.dmp1,
            "exponent_2": numbers.dmq1,
            "coefficient": numbers.iqmp,
        }
        values |= {name: number_bytes(part) for name, part in parts.items()}
    elif isinstance(private, ec.EllipticCurvePrivateKey):
        values["value"] = private.private_numbers().private_value.to_bytes((private.curve.key_size + 7) // 8)
    else:
        values["value"] = private.private_bytes(Encoding.Raw, PrivateFormat.Raw, NoEncryption())
    pkcs8 = private.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption())
    # An RSA private key holds its public values itself; the others need a public key beside them.
    public = None
    if not isinstance(private, rsa.RSAPrivateKey):
        public = import_public(private.public_key())
    return Imported(
        object_class=ObjectClass.PRIVATE,
        says=algorithm,
        template={"class": 3, **values},
        wrapped_form=pkcs8,
        public_key=_public_key_der(private.public_key()),
        public=public,
    )


def _public_key_der(public: PublicKey) -> bytes:
    return public.public_bytes(Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)
