"""Creates a customer CA, and signs a cluster's CSR with it during initialization.

The certificates follow CloudHSM's rules (user guide, initialize-cluster). A new CA is a self-signed root with Basic
Constraints, EC P-384 or RSA 3072 and SHA-384, valid for 3652 days; its key is encrypted PKCS #8. No file is read or
written here. In all functions, `moment` is the current time and `authority` is the CA's certificate in PEM.
"""

from datetime import datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.asymmetric.types import CertificateIssuerPrivateKeyTypes, CertificatePublicKeyTypes
from cryptography.x509.oid import NameOID

from hsmctl.base.certificate_signatures import subject_of
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, Denied
from hsmctl.base.secret import Secret

_CA_VALIDITY = timedelta(days=3652)

type _Key = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey


def create_ca(common_name: str, passphrase: Secret, moment: datetime, *, rsa_key: bool) -> tuple[bytes, bytes]:
    """Create a root CA: its certificate and its encrypted key, both PEM."""
    if rsa_key:
        key: _Key = rsa.generate_private_key(65537, 3072)
    else:
        key = ec.generate_private_key(ec.SECP384R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)])
    certificate = (
        _certificate_builder(name, key.public_key(), moment, moment + _CA_VALIDITY)
        .issuer_name(name)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(_CA_KEY_USAGE, critical=True)
        .sign(key, hashes.SHA384())
    )
    encryption = serialization.BestAvailableEncryption(passphrase.reveal().encode())
    pem = serialization.Encoding.PEM
    pkcs8 = serialization.PrivateFormat.PKCS8
    return certificate.public_bytes(pem), key.private_bytes(pem, pkcs8, encryption)


def sign_csr(csr: str, authority: bytes, key: bytes, passphrase: Secret, moment: datetime) -> str:
    """Sign a CSR with a CA's certificate and encrypted key; returns the certificate, PEM.

    Raises:
        Conflict: the CSR is invalid, or the CA's key does not match its certificate.
        Denied: the passphrase is wrong.
    """
    request = parse_csr(csr)
    issuer = x509.load_pem_x509_certificate(authority)
    return issue_certificate(request, issuer, matching_key(authority, key, passphrase), hashes.SHA384(), moment)


def matching_key(authority: bytes, key: bytes, passphrase: Secret) -> _Key:
    """Decrypt a CA's private key, check that it matches the CA's certificate, and return it.

    Raises Denied if the passphrase is wrong, and Conflict if the key does not match, is not encrypted, or is neither
    RSA nor EC.
    """
    issuer = x509.load_pem_x509_certificate(authority)
    check_issuer_name(issuer)
    private_key = _decrypt_key(key, passphrase)
    if private_key.public_key() != issuer.public_key():
        raise Conflict(
            "the CA's files do not match", "the private key does not match the certificate", "restore both files"
        )
    return private_key


def check_issuer_name(issuer: x509.Certificate) -> None:
    """Raise Conflict if the CA's name cannot be written into a new certificate."""
    try:
        issuer.subject.public_bytes()
    except ValueError as error:
        raise Conflict(
            f"cannot issue with the certificate {subject_of(issuer).rfc4514_string()}",
            "its name is a T61String, which hsmctl cannot repeat byte for byte as the issuer",
            "issue with OpenSSL, or have that certificate issued again in UTF-8",
        ) from error


def issue_certificate(
    request: x509.CertificateSigningRequest,
    issuer: x509.Certificate,
    key: CertificateIssuerPrivateKeyTypes,
    algorithm: hashes.SHA256 | hashes.SHA384 | hashes.SHA512,
    moment: datetime,
) -> str:
    """Sign a request with the issuer's key, which can be on a token; returns the certificate, PEM."""
    identifier = x509.AuthorityKeyIdentifier.from_issuer_public_key(key.public_key())
    certificate = (
        _certificate_builder(request.subject, request.public_key(), moment, issuer.not_valid_after_utc)
        .issuer_name(issuer.subject)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(identifier, critical=False)
        .sign(key, algorithm)
    )
    return certificate.public_bytes(serialization.Encoding.PEM).decode()


def parse_csr(csr: str) -> x509.CertificateSigningRequest:
    """Parse a CSR and check its own signature.

    Raises:
        Conflict: the text is not a CSR, or its signature is wrong.
    """
    try:
        request = x509.load_pem_x509_csr(csr.encode())
    except ValueError as error:
        raise Conflict(
            "invalid certificate signing request", "it is not PEM", Command("cluster init csr", cluster=SAME_CLUSTER)
        ) from error
    if not request.is_signature_valid:
        why = "its own signature does not verify: it was changed, or its sender does not have the key"
        raise Conflict(
            "certificate signing request refused",
            why,
            "fetch it again: " + Command("cluster init csr", cluster=SAME_CLUSTER),
        )
    return request


def _decrypt_key(key: bytes, passphrase: Secret) -> _Key:
    """Decrypt the CA's key."""
    try:
        private_key = serialization.load_pem_private_key(key, passphrase.reveal().encode())
    except ValueError as error:
        raise Denied("cannot decrypt the CA's key", "wrong passphrase", "type it again, or correct its file") from error
    except TypeError as error:
        why = "it is not encrypted: anyone who can read the file could sign cluster certificates"
        raise Conflict("the CA's key is refused", why, "encrypt it: openssl pkcs8 -topk8") from error
    if not isinstance(private_key, ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey):
        raise Conflict("the CA's key is refused", "CloudHSM accepts RSA and EC keys only", "use another CA")
    return private_key


def _certificate_builder(
    subject: x509.Name, key: CertificatePublicKeyTypes, start: datetime, end: datetime
) -> x509.CertificateBuilder:
    """Return a builder with the fields that all certificates have in common.

    The validity begins one day before `start`, because a cluster's clock may be behind.
    """
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(start - timedelta(days=1))
        .not_valid_after(end)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
    )


_CA_KEY_USAGE = x509.KeyUsage(
    digital_signature=False,
    content_commitment=False,
    key_encipherment=False,
    data_encipherment=False,
    key_agreement=False,
    key_cert_sign=True,
    crl_sign=True,
    encipher_only=False,
    decipher_only=False,
)
