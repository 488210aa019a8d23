"""Root certificates as manufacturers really issue them."""

import pytest
from asn1crypto import x509
from cryptography.hazmat.primitives.serialization import Encoding
from support.initialization.certificates import root
from support.world import NOW

from hsmctl.cluster.io.certificate_chain import NamedCertificate, issuing_root


@pytest.mark.filterwarnings("error")
def test_a_root_with_the_serial_number_zero_loads_without_a_warning():
    certificate = root("Manufacturer", NOW).certificate
    edited = x509.Certificate.load(certificate.public_bytes(Encoding.DER))
    edited["tbs_certificate"]["serial_number"] = 0
    loaded = issuing_root("root", [edited.dump(force=True)], NamedCertificate("hardware", certificate))
    assert loaded.certificate.subject == certificate.issuer
