"""Issuers are found by their signatures, and what clients would refuse is named."""

from datetime import UTC, datetime, timedelta

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding

from hsmctl.base.errors import Conflict
from hsmctl.integration.io.certificates import attach_chain, chain_finding
from hsmctl.integration.rules.integration import Integration, Product, ServiceKey

NOW = datetime(2026, 1, 1, tzinfo=UTC)
WEB = Integration(name="web", host="a", product=Product.NGINX)
KEY = ServiceKey(label="tls", key_id="01", algorithm="EC P-256")


class Holder:
    def __init__(self, name, issuer=None, *, ca=True, levels=None, days=90, key=None):
        self.key, self.name = key or Ed25519PrivateKey.generate(), x509.Name.from_rfc4514_string(f"CN={name}")
        issuer, span = issuer or self, (NOW - timedelta(days=9), NOW + timedelta(days=days))
        builder = x509.CertificateBuilder(issuer.name, self.name, self.key.public_key(), 1, *span)
        builder = builder.add_extension(x509.BasicConstraints(ca, levels), critical=True)
        self.pem = builder.sign(issuer.key, None).public_bytes(Encoding.PEM).decode()


ROOT = Holder("Root")
POLICY = Holder("Policy", ROOT)
ISSUING, REKEYED = Holder("Issuing", POLICY), Holder("Issuing", POLICY)
EXPIRED = Holder("Issuing", POLICY, days=-1, key=ISSUING.key)
SITE = Holder("site", ISSUING, ca=False)


def pem_of(holders):
    return "".join(holder.pem for holder in holders)


def given(*issuers, installed=()):
    return attach_chain(KEY, SITE.pem, pem_of(issuers), pem_of(installed), NOW)


@pytest.mark.parametrize("step", [1, -1])
def test_the_valid_issuer_that_signed_is_sent_and_the_root_is_not(step) -> None:
    key = given(*[ROOT, EXPIRED, ISSUING, REKEYED, POLICY][::step])
    assert (key.certificate, key.root) == (SITE.pem + ISSUING.pem + POLICY.pem, ROOT.pem)
    assert chain_finding(WEB, key, key.certificate, NOW).level == "ok"
    assert chain_finding(WEB, key, key.certificate, NOW + timedelta(days=91)).level == "bad"


@pytest.mark.parametrize(
    ("issuers", "words"),
    [
        ((REKEYED, POLICY, ROOT), "not signed by the key of the given CN=Issuing"),
        ((EXPIRED, POLICY), "CN=Issuing is valid only"),
        ((Holder("Issuing", POLICY, ca=False, key=ISSUING.key),), "not a CA"),
        ((ISSUING, Holder("Policy", ROOT, levels=0, key=POLICY.key)), "permits 0 levels"),
    ],
)
def test_a_chain_that_clients_refuse_is_refused(issuers, words) -> None:
    with pytest.raises(Conflict, match=words):
        given(*issuers)


@pytest.mark.parametrize(
    ("issuers", "level", "named"),
    [
        ((), "warn", "CN=Issuing"),
        ((ROOT,), "warn", "CN=Issuing"),
        ((ISSUING, ROOT), "warn", "CN=Policy"),
        ((ISSUING, POLICY), "ok", "CN=Root"),
    ],
)
def test_the_issuer_at_which_a_chain_ends_is_named(issuers, level, named) -> None:
    key = given(*issuers)
    found = chain_finding(WEB, key, key.certificate, NOW)
    assert found.level == level
    assert named in found.says


CROSS_SIGNED = Holder("Root", Holder("Older root"), key=ROOT.key)
RENEWED = Holder("Issuing", POLICY, days=30, key=ISSUING.key)


@pytest.mark.parametrize(
    ("files", "installed", "sent"),
    [
        ((), (ISSUING, POLICY, ROOT), (ISSUING, POLICY)),
        ((RENEWED,), (ISSUING, POLICY), (RENEWED, POLICY)),
        ((), (ISSUING, POLICY, CROSS_SIGNED), (ISSUING, POLICY, CROSS_SIGNED)),
        ((ROOT,), (ISSUING, POLICY, CROSS_SIGNED), (ISSUING, POLICY)),
        ((), (REKEYED, POLICY), ()),
        ((), (EXPIRED, POLICY), ()),
    ],
)
def test_installed_issuers_fill_in_only_where_the_files_lack_one(files, installed, sent) -> None:
    assert given(*files, installed=installed).certificate == pem_of((SITE, *sent))


def test_the_installed_root_of_another_ca_is_dropped() -> None:
    assert given(ISSUING, POLICY, installed=(Holder("Other"),)).root == ""
