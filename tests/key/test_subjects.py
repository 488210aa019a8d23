"""Subjects as people type them."""

import pytest

from hsmctl.base.errors import UsageError
from hsmctl.key.io.alternative_names import alternative_names
from hsmctl.key.io.subjects import parse_subject


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("/C=SG/ST=/L= /O=Example/CN=www/", "CN=www,O=Example,C=SG"),
        ('CN=www, OU=, L="", O=Example', "CN=www,O=Example"),
        ('CN=www, O="Acme, Inc.", C=US', r"CN=www,O=Acme\, Inc.,C=US"),
        (r"cn = www , o = Acme\, Inc.", r"CN=www,O=Acme\, Inc."),
        (r"/O=Acme, Inc./OU=A\/S/CN=#1", r"CN=\#1,OU=A/S,O=Acme\, Inc."),
        ("/O=C++ Users/emailAddress=a+b@example.com", r"1.2.840.113549.1.9.1=a\+b@example.com,O=C\+\+ Users"),
        (
            "/businessCategory=Private Organization/jurisdictionC=BE",
            "1.3.6.1.4.1.311.60.2.1.3=BE,2.5.4.15=Private Organization",
        ),
        ("organizationIdentifier=NTRBE-01,OID.2.5.4.41=x,commonName=Müller", "2.5.4.97=NTRBE-01,2.5.4.41=x,CN=Müller"),
        ("CN=a+UID=,O=b", "CN=a,O=b"),
    ],
)
def test_a_subject_means_what_it_means_to_openssl_and_keytool(typed: str, meant: str) -> None:
    assert parse_subject(typed).rfc4514_string() == meant


def test_a_plus_sign_before_an_attribute_joins_two() -> None:
    assert [len(part) for part in parse_subject("CN=a+UID=b,O=c").rdns] == [1, 2]


@pytest.mark.parametrize(
    ("typed", "why"),
    [
        ("/CN=www/colour=red", "'colour' is unknown"),
        ("CN=www,O=Acme, Inc.", "'Inc.' is not NAME=VALUE"),
        ("www.example.com", "is not NAME=VALUE"),
        ("/CN=/O=", "none of its attributes has a value"),
        ("C=Singapore,CN=www", "length"),
        ("CN=a\\", "backslash"),
    ],
)
def test_a_wrong_subject_is_refused_with_its_cause(typed: str, why: str) -> None:
    with pytest.raises(UsageError) as refused:
        parse_subject(typed)
    assert why in refused.value.why


def test_a_mistyped_address_does_not_become_a_dns_name() -> None:
    with pytest.raises(UsageError, match="not an IP address"):
        alternative_names(["IP:10.0.0.l"])
