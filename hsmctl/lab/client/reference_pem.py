"""Builds the files of `key generate-file --encoding reference-pem` for the lab's emulated cloudhsm-cli.

Such a file looks like a private key but only names a key in the HSM (user guide, third-offload-linux-openssl). Web
servers insist on a key file, so they get one with the real public part, and with the key reference in place of the
private number. UNCONFIRMED: where AWS's own files hold the reference.
"""

from asn1crypto import core, keys, pem
from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePublicKey
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat, load_pem_public_key

from hsmctl.lab.client.answer import CommandError


def reference_pem(public: bytes, reference: str) -> bytes:
    """Build the reference file for a key pair, from its public key in PEM and its key reference."""
    key = load_pem_public_key(public)
    number = int(reference, 16)
    if isinstance(key, RSAPublicKey):
        numbers = key.public_numbers()
        # The fields of PKCS#1: version, modulus, public exponent, private exponent, and 1 for the five CRT values.
        parts = (0, numbers.n, numbers.e, number, *[1] * 5)
        return bytes(pem.armor("RSA PRIVATE KEY", core.SequenceOf(parts, spec=core.Integer).dump()))
    if isinstance(key, EllipticCurvePublicKey):
        key_info = keys.PublicKeyInfo.load(key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo))
        private_key = keys.ECPrivateKey({"version": 1, "private_key": number})
        private_key["parameters"] = key_info["algorithm"]["parameters"]
        private_key["public_key"] = key_info["public_key"].native
        return bytes(pem.armor("EC PRIVATE KEY", private_key.dump()))
    raise CommandError("Invalid encoding for this key type")  # UNCONFIRMED wording
