"""Each of CloudHSM's limits for a trust anchor and a signed certificate is checked before they are sent."""

from datetime import timedelta

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from support.initialization.certificates import LIFE, certificate, pem, root
from support.initialization.initialization_world import CUSTOMER, REQUEST
from support.world import NOW

from hsmctl.base.errors import Conflict
from hsmctl.cluster.io.certificate_rules import CertificateChecker

CHECKER = CertificateChecker()
SIGNED = CUSTOMER.sign(REQUEST, NOW)
NAME = CUSTOMER.certificate.subject


def chain(length):
    issuers = [CUSTOMER]
    for number in range(length - 1):
        issuers.insert(0, issuers[0].below(f"CA {number}", NOW))
    return "".join(issuer.pem for issuer in issuers)


@pytest.mark.parametrize(("length", "size"), [(1, 8 * 1024), (2, 16 * 1024)])
def test_a_trust_anchor_has_a_maximum_size(length, size):
    anchor = chain(length).ljust(size, "\n")
    CHECKER.check_anchor(anchor, NOW)
    with pytest.raises(Conflict, match=f"{size // 1024} KB"):
        CHECKER.check_anchor(anchor + "\n", NOW)


def test_a_signed_certificate_has_a_maximum_size():
    signed = SIGNED.ljust(8 * 1024, "\n")
    CHECKER.check_signed(REQUEST, signed, CUSTOMER.pem, NOW)
    with pytest.raises(Conflict, match="longer than 8 KB"):
        CHECKER.check_signed(REQUEST, signed + "\n", CUSTOMER.pem, NOW)


@pytest.mark.parametrize(("size", "warned"), [(5000, False), (5001, True)])
def test_a_trust_anchor_that_is_too_long_for_kms_gets_a_warning(size, warned):
    statements = CHECKER.check_signed(REQUEST, SIGNED, CUSTOMER.pem.ljust(size, "\n"), NOW)
    assert any("KMS" in statement for statement in statements) is warned


def test_a_chain_has_at_most_four_certificates():
    CHECKER.check_anchor(chain(4), NOW)
    with pytest.raises(Conflict, match="5 certificates"):
        CHECKER.check_anchor(chain(5), NOW)


@pytest.mark.parametrize(("request_text", "signed"), [(SIGNED, SIGNED), (REQUEST, REQUEST)], ids=["no CSR", "two CSRs"])
def test_a_csr_and_a_certificate_are_not_mistaken_for_each_other(request_text, signed):
    with pytest.raises(Conflict, match="a CSR and a certificate are needed"):
        CHECKER.check_signed(request_text, signed, CUSTOMER.pem, NOW)
    with pytest.raises(Conflict, match="it is a CSR"):
        CHECKER.describe(REQUEST)


def test_a_ca_has_an_rsa_size_or_a_curve_that_cloudhsm_takes():
    CHECKER.check_anchor(root("RSA", NOW, rsa.generate_private_key(65537, 2048)).pem, NOW)
    for key in (rsa.generate_private_key(65537, 1024), ec.generate_private_key(ec.SECP256K1())):
        with pytest.raises(Conflict, match="is neither RSA"):
            CHECKER.check_anchor(root("weak", NOW, key).pem, NOW)


def test_a_signature_without_sha2_is_refused():
    key = ed25519.Ed25519PrivateKey.generate()
    anchor = certificate(NAME, key.public_key(), NAME, NOW, ca=True, days=LIFE).sign(key, None)
    with pytest.raises(Conflict, match="needs SHA-2"):
        CHECKER.check_anchor(pem(anchor), NOW)


def test_only_a_ca_without_any_extension_needs_no_basic_constraints():
    public = CUSTOMER.key.public_key()
    start = NOW.replace(tzinfo=None)
    plain = x509.CertificateBuilder(NAME, NAME, public, 1, start, start + timedelta(days=1))
    CHECKER.check_anchor(pem(plain.sign(CUSTOMER.key, hashes.SHA256())), NOW)
    extended = plain.add_extension(x509.SubjectKeyIdentifier.from_public_key(public), critical=False)
    with pytest.raises(Conflict, match="no Basic Constraints"):
        CHECKER.check_anchor(pem(extended.sign(CUSTOMER.key, hashes.SHA256())), NOW)
