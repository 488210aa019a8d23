"""Verifies ECDSA signatures with `cryptography`, for the checks that prove two HSMs hold the same EC key.

ECDSA signatures are random, so they cannot be compared directly. `rules/proof.py` verifies each one against a public
key instead, and is given these functions because it uses only the standard library. Certificates are only read here,
never verified.
"""

from functools import lru_cache

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.utils import Prehashed, encode_dss_signature
from cryptography.hazmat.primitives.hashes import SHA256, SHA384, SHA512
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from hsmctl.agent.curves import EC_CURVES
from hsmctl.base.certificate_signatures import is_authority
from hsmctl.token.rules.proof import Certified

_BY_DIGEST_SIZE = {hashing.digest_size: ec.ECDSA(Prehashed(hashing)) for hashing in (SHA256(), SHA384(), SHA512())}


class SignatureVerifier:
    """Verifies ECDSA signatures and reads certificates."""

    def fits(self, curve: str, point: bytes, digest: bytes, signature: bytes) -> bool:
        """Return whether an ECDSA signature of a digest matches a public point, both in PKCS#11's format."""
        half = len(signature) // 2
        try:
            _public_key(curve, point).verify(
                encode_dss_signature(int.from_bytes(signature[:half]), int.from_bytes(signature[half:])),
                digest,
                _BY_DIGEST_SIZE[len(digest)],
            )
        except InvalidSignature, KeyError, ValueError:
            return False
        return True

    def certify(self, certificate: bytes) -> Certified:
        """Return a DER certificate's EC point and whether it is a CA's. An unreadable one counts as a CA's."""
        try:
            parsed = x509.load_der_x509_certificate(certificate)
            return Certified(point=_point(parsed), authority=is_authority(parsed))
        except (
            ValueError,
            x509.InvalidVersion,
            x509.DuplicateExtension,
            x509.UnsupportedGeneralNameType,
            UnsupportedAlgorithm,
        ):
            return Certified(point=None, authority=True)


def elliptic_curve(name: str) -> ec.EllipticCurve:
    """Return one of `EC_CURVES` for `cryptography`, whose classes are named as in SEC 2; KeyError for any other."""
    curve_class: type[ec.EllipticCurve] = getattr(ec, EC_CURVES[name].cli_names[0].upper())
    return curve_class()


@lru_cache(maxsize=4096)
def _public_key(curve: str, point: bytes) -> ec.EllipticCurvePublicKey:
    """Return the key of a point, inside an OCTET STRING as PKCS#11 requires, or bare as some tokens store it.

    Raises:
        KeyError: The curve is not supported.
        ValueError: The point is not on the curve.
    """
    size = 1 + 2 * EC_CURVES[curve].size
    return ec.EllipticCurvePublicKey.from_encoded_point(elliptic_curve(curve), point[-size:])


def _point(certificate: x509.Certificate) -> bytes | None:
    public = certificate.public_key()
    if not isinstance(public, ec.EllipticCurvePublicKey):
        return None
    return public.public_bytes(Encoding.X962, PublicFormat.UncompressedPoint)
