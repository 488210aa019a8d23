"""Certificate files in every layout give the same PEM."""

import ssl
from datetime import UTC, datetime

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding
from support.initialization.certificates import root

from hsmctl.base.errors import UsageError
from hsmctl.base.pem import from_hex, read_certificates

PEM = root("one", datetime.now(UTC)).pem
KEY = "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n"
FILES = {
    "der": ssl.PEM_cert_to_DER_cert(PEM),
    "from a mail": PEM.replace("\n", "\xa0\r\n").encode("utf-8-sig"),
    "code page": f"subject=Müller\n{PEM}".encode("cp1252"),
    "one line": PEM.replace("\n", "\\n").encode(),
    "with its key": (KEY + PEM).encode(),
}


@pytest.mark.parametrize("name", FILES)
def test_only_the_certificate_is_read(tmp_path, name):
    (tmp_path / "ca").write_bytes(FILES[name])
    assert read_certificates(tmp_path / "ca") == PEM


@pytest.mark.parametrize(("kind", "subject"), [("EC", "CN=hsm"), ("RSA", "CN=hsm"), ("RSA", "")])
def test_a_request_in_der_is_not_labelled_as_a_certificate(tmp_path, kind, subject):
    key = ec.generate_private_key(ec.SECP256R1()) if kind == "EC" else rsa.generate_private_key(65537, 2048)
    request = x509.CertificateSigningRequestBuilder(x509.Name.from_rfc4514_string(subject)).sign(key, SHA256())
    (tmp_path / "csr").write_bytes(request.public_bytes(Encoding.DER))
    assert read_certificates(tmp_path / "csr") == request.public_bytes(Encoding.PEM).decode()


def test_a_key_in_place_of_the_certificate_is_named(tmp_path):
    (tmp_path / "ca").write_text(KEY)
    with pytest.raises(UsageError, match="PRIVATE KEY block and no certificate"):
        read_certificates(tmp_path / "ca")


def test_bytes_without_a_leading_zero_are_not_joined():
    assert from_hex("0x1, 0x2, 0xab") == b"\x01\x02\xab"
