"""A CA whose extensions cannot be read is refused with that cause."""

from datetime import UTC, datetime, timedelta

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256

from hsmctl.base.certificate_signatures import is_authority
from hsmctl.base.errors import HsmctlError
from hsmctl.cluster.io import certificate_chain, certificate_rules
from hsmctl.key.io import issuing

NOW = datetime(2026, 1, 1, tzinfo=UTC)


@pytest.fixture
def authority():
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name.from_rfc4514_string("CN=Root")
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, NOW, NOW + timedelta(days=1))
    builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
    names = x509.UnrecognizedExtension(x509.SubjectAlternativeName.oid, b"\x05\x00")
    return builder.add_extension(names, critical=False).sign(key, SHA256())


def test_it_counts_as_no_authority(authority):
    assert not is_authority(authority)


@pytest.mark.parametrize(
    "check",
    [
        certificate_rules._check_authority,
        lambda authority: certificate_chain._check_authority(certificate_chain.NamedCertificate("root", authority)),
        lambda authority: issuing._check_issuer(authority, None, NOW),
    ],
    ids=["trust anchor", "hardware chain", "key issue"],
)
def test_the_refusal_names_the_extension(authority, check):
    with pytest.raises(HsmctlError, match="CN=Root has a malformed extension"):
        check(authority)
