"""Keys outside the token, with certificates as CAs write them: with key identifiers, usages and names."""

import hashlib
from datetime import timedelta

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat
from support.world import NOW


def usage(*names: str) -> x509.KeyUsage:
    others = ("content_commitment", "data_encipherment", "key_agreement", "encipher_only", "decipher_only")
    known = ("digital_signature", "key_encipherment", "key_cert_sign", "crl_sign", *others)
    return x509.KeyUsage(**{name: name in names for name in known})


def hosts(*names: str) -> x509.SubjectAlternativeName:
    return x509.SubjectAlternativeName(map(x509.DNSName, names))


def purposes(*oids: x509.ObjectIdentifier) -> x509.ExtendedKeyUsage:
    return x509.ExtendedKeyUsage(oids)


class Holder:
    """A key and its name. Its key identifier is a hash of the whole public key, as in GnuTLS."""

    def __init__(self, subject: str, *, ca: bool = True) -> None:
        self.key = ec.generate_private_key(ec.SECP256R1())
        self.subject = subject
        self.is_ca = ca
        public = self.key.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
        self.identifier = x509.SubjectKeyIdentifier(hashlib.sha256(public).digest()[:20])

    @property
    def key_pem(self) -> bytes:
        return self.key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())

    def certificate(self, issuer=None, *extensions, days=400, subject="", serial=0, without=(), now=NOW):
        """Return a certificate from `issuer`, or a self-signed one. `extensions` replace those of their type."""
        issuer = issuer or self
        name = x509.Name.from_rfc4514_string(subject or self.subject)
        builder = x509.CertificateBuilder(
            name if issuer is self else x509.Name.from_rfc4514_string(issuer.subject),
            name,
            self.key.public_key(),
            serial or x509.random_serial_number(),
            now - timedelta(days=100),
            now + timedelta(days=days),
        )
        defaults = [
            x509.BasicConstraints(ca=self.is_ca, path_length=None),
            usage("key_cert_sign", "crl_sign") if self.is_ca else usage("digital_signature"),
            self.identifier,
        ]
        if issuer is not self:
            defaults.append(x509.AuthorityKeyIdentifier(issuer.identifier.digest, None, None))
        for kind, value in {type(value): value for value in (*defaults, *extensions)}.items():
            if kind not in without:
                builder = builder.add_extension(value, critical=kind is x509.BasicConstraints)
        return builder.sign(issuer.key, hashes.SHA256())
