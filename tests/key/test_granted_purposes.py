"""A certificate permits nothing that neither its request nor an option gave, and a CA keeps its policies."""

from contextlib import suppress
from datetime import timedelta
from random import Random

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ed25519
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import ExtendedKeyUsageOID, ExtensionOID
from support.key.holders import Holder, hosts, purposes
from support.world import NOW

from hsmctl.base.errors import Conflict
from hsmctl.key.io.ca_identity import CaIdentity
from hsmctl.key.io.certificates import extension, is_authority, new_certificate
from hsmctl.key.io.continuity import Continuity
from hsmctl.key.io.issuing import CheckedRequest
from hsmctl.key.io.requested_extensions import PURPOSE_OIDS
from hsmctl.key.rules.issuing import CertificateOrder, CertificateProfile

KEY = ed25519.Ed25519PrivateKey.generate()
NAME = x509.Name.from_rfc4514_string("CN=Root")
IS_CA = x509.BasicConstraints(ca=True, path_length=None)
ROOT = (
    new_certificate(NAME, KEY.public_key(), NOW, NOW + timedelta(days=3650), None)
    .issuer_name(NAME)
    .add_extension(IS_CA, critical=True)
    .sign(KEY, None)
)
PURPOSES = [*PURPOSE_OIDS.values(), ExtendedKeyUsageOID.OCSP_SIGNING, ExtendedKeyUsageOID.TIME_STAMPING]
POLICY = x509.CertificatePolicies([x509.PolicyInformation(x509.ObjectIdentifier("1.2.3"), None)])
ANY_POLICY = x509.CertificatePolicies([x509.PolicyInformation(x509.ObjectIdentifier("2.5.29.32.0"), None)])
MAPPINGS = x509.UnrecognizedExtension(ExtensionOID.POLICY_MAPPINGS, bytes.fromhex("300a300806022a0306022a04"))


def issued(extensions, *named):
    builder = x509.CertificateSigningRequestBuilder().subject_name(x509.Name.from_rfc4514_string("CN=a.test"))
    for requested in extensions:
        builder = builder.add_extension(requested, critical=False)
    request = builder.sign(ed25519.Ed25519PrivateKey.generate(), None).public_bytes(Encoding.PEM)
    order = CertificateOrder(purposes=named or (CertificateProfile.SERVER,), is_purpose_assumed=not named)
    made = CheckedRequest(request, order).issue(
        [ROOT.public_bytes(Encoding.DER)],
        lambda data, *_: KEY.sign(data),
        NOW,
    )
    return x509.load_pem_x509_certificate(made.pem)


def test_random_requests_get_no_purpose_or_name_that_nobody_gave():
    chance = Random(1)
    granted_count = 0
    for _ in range(300):
        asked = chance.sample(PURPOSES, chance.randrange(3))
        wants_ca = chance.random() < 0.3
        names = chance.sample(["b.test", "c.test"], chance.randrange(3))
        named = chance.sample(list(CertificateProfile), chance.randrange(3))
        extensions = [*[IS_CA] * wants_ca, *([purposes(*asked)] if asked else ()), *([hosts(*names)] if names else ())]
        with suppress(Conflict):
            certificate = issued(extensions, *named)
            granted_count += 1
            given = {*asked, *(PURPOSE_OIDS[purpose] for purpose in named if purpose in PURPOSE_OIDS)}
            if not (asked or named or wants_ca):
                given = {ExtendedKeyUsageOID.SERVER_AUTH}
            assert is_authority(certificate) == (CertificateProfile.CA in named)
            if given or not is_authority(certificate):
                assert set(extension(certificate, x509.ExtendedKeyUsage)) <= given
            certified = extension(certificate, x509.SubjectAlternativeName) or ()
            assert {name.value for name in certified} <= set(names or ["a.test"])
    assert granted_count > 200


def test_the_refusal_names_the_purposes_and_prints_no_command_for_a_ca():
    with pytest.raises(Conflict, match="only for clientAuth") as refusal:
        issued([purposes(ExtendedKeyUsageOID.CLIENT_AUTH)])
    assert "--for client" in refusal.value.hint
    with pytest.raises(Conflict, match="asks for a CA") as refusal:
        issued([IS_CA, purposes(ExtendedKeyUsageOID.SERVER_AUTH)])
    assert "--for ca" not in refusal.value.hint


def test_only_a_ca_gets_the_policies_of_its_request():
    requested = [POLICY, MAPPINGS, x509.PolicyConstraints(0, None)]
    granted = [found.value for found in issued(requested, CertificateProfile.CA).extensions]
    assert all(value in granted for value in requested)
    assert not any(found.value in requested for found in issued(requested).extensions)


PUBLIC_ROOT, STAGING_ROOT, ISSUING = map(Holder, ("CN=Public", "CN=Staging", "CN=Issuing"))
LEAF = Holder("CN=www.example.org", ca=False)


def needs_override(old, new, before=(), after=()):
    continuity = Continuity(before=[old, *before], after=[new, *after], now=NOW)
    return any(found.needs_override for found in continuity.replacement_breaks(old, new))


@pytest.mark.parametrize(
    ("old", "new", "is_lost"),
    [
        ([POLICY], [POLICY], False),
        ([POLICY], [], True),
        ([POLICY], [ANY_POLICY], False),
        ([], [POLICY], False),
        ([POLICY, MAPPINGS], [POLICY], True),
    ],
)
def test_a_ca_loses_no_policy(old, new, is_lost):
    assert needs_override(ISSUING.certificate(PUBLIC_ROOT, *old), ISSUING.certificate(PUBLIC_ROOT, *new)) == is_lost


@pytest.mark.parametrize(("old_days", "days", "is_refused"), [(300, 1, True), (300, 90, False), (2, 6, False)])
def test_an_earlier_end_needs_the_override_only_if_it_is_near(old_days, days, is_refused):
    assert needs_override(LEAF.certificate(ISSUING, days=old_days), LEAF.certificate(ISSUING, days=days)) == is_refused


def test_a_self_signed_certificate_does_not_replace_an_issued_one():
    assert needs_override(LEAF.certificate(ISSUING), LEAF.certificate())
    assert not needs_override(LEAF.certificate(), LEAF.certificate())


@pytest.mark.parametrize(
    ("trusted", "is_refused"),
    [([PUBLIC_ROOT], True), ([PUBLIC_ROOT, STAGING_ROOT], False), ([STAGING_ROOT], False), ([], False)],
)
def test_a_chain_that_this_machine_trusts_is_not_replaced_by_another(tmp_path, monkeypatch, trusted, is_refused):
    store = tmp_path / "roots.pem"
    store.write_bytes(b"".join(root.certificate().public_bytes(Encoding.PEM) for root in trusted))
    monkeypatch.setenv("SSL_CERT_FILE", str(store))
    old, new = LEAF.certificate(PUBLIC_ROOT), LEAF.certificate(STAGING_ROOT)
    assert needs_override(old, new, after=[STAGING_ROOT.certificate()]) == is_refused


@pytest.mark.parametrize("stays_ca", [True, False])
def test_a_trusted_root_is_renewed_without_an_override_but_a_pinned_server_is_not(tmp_path, monkeypatch, stays_ca):
    old = PUBLIC_ROOT.certificate(None, hosts("a.test"), without=[x509.KeyUsage])
    limit = x509.BasicConstraints(ca=stays_ca, path_length=None)
    new = PUBLIC_ROOT.certificate(None, hosts("a.test"), limit, without=[x509.KeyUsage], days=900)
    assert not needs_override(old, new)
    (tmp_path / "roots.pem").write_bytes(old.public_bytes(Encoding.PEM))
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "roots.pem"))
    assert needs_override(old, new) != stays_ca


def test_policies_that_only_the_request_names_are_pointed_out():
    requested = {value.oid: (value, False) for value in (POLICY, MAPPINGS)}
    (warning,) = CaIdentity(subject=NAME).new_policy_warnings(requested)
    assert "the policy 1.2.3 and policy mappings" in warning
    assert not list(CaIdentity(subject=NAME, limits=requested).new_policy_warnings(requested))
