"""A CA with Latin-1 in a T61String can be a trust anchor, but hsmctl does not sign with it."""

from datetime import UTC, datetime

import pytest
from support.key.key_token import tool

from hsmctl.access.io.client_certificate import ClientCertificates
from hsmctl.base.errors import Conflict
from hsmctl.base.secret import Secret
from hsmctl.cluster.io.ca_signing import matching_key
from hsmctl.cluster.io.certificate_rules import CertificateChecker
from hsmctl.key.io.certificates import load_cluster_ca


@pytest.fixture
def authority(tmp_path):
    (tmp_path / "old.cnf").write_text("[req]\nstring_mask = nombstr\ndistinguished_name = name\n[name]\n")
    line = (
        "openssl req -x509 -config old.cnf -utf8 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key "
        "-subj /CN=Müller -addext basicConstraints=critical,CA:TRUE -addext keyUsage=keyCertSign"
    )
    return tool(tmp_path, *line.split()).decode()


def test_it_is_described_as_the_anchor_of_a_cluster(authority):
    assert CertificateChecker().describe(authority).subject == "CN=Müller"


def test_it_is_named_as_the_issuer_of_a_client(authority):
    assert "CN=Müller" in ClientCertificates().rejection_reason(authority, (), datetime.now(UTC))


def test_its_key_file_is_refused_before_signing(authority):
    with pytest.raises(Conflict, match="T61String"):
        matching_key(authority.encode(), b"", Secret("unused passphrase"))


def test_its_key_on_a_token_is_refused_before_signing(authority):
    with pytest.raises(Conflict, match="T61String"):
        load_cluster_ca(b"", authority, datetime.now(UTC))
