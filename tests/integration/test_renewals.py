"""A server's renewal is compared with what it has installed."""

import re
from dataclasses import replace
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import ExtendedKeyUsageOID
from support.key.holders import Holder, hosts, purposes, usage
from support.key.outside_ca import as_pem

from hsmctl.base.errors import ExitCode
from hsmctl.base.settings.entries import ClientEntry

pytestmark = pytest.mark.extended

ANCIENT = Holder("CN=Ancient")
ROOT = Holder("CN=Root")
POLICY = Holder("CN=Policy")
ISSUING = Holder("CN=Issuing")
SECOND = Holder("CN=Second")
SITE = Holder("CN=a.test", ca=False)
ROOT_CERTIFICATE = ROOT.certificate()
ISSUING_CERTIFICATE = ISSUING.certificate(ROOT)
CROSS = ROOT.certificate(ANCIENT, days=20)
NGINX = "--product nginx --server-name a.test --key site"
SERVED = "/etc/hsmctl/integrations/web/ec.crt"


@pytest.fixture(scope="module", autouse=True)
def _keys(token):
    for label, holder in (("site", SITE), ("issuing", ISSUING)):
        (token.folder / "key.pem").write_bytes(holder.key_pem)
        token.do(f"key import {token.folder}/key.pem --label {label} --for sign")


def site(issuer, *extensions, **options):
    return SITE.certificate(issuer, hosts("a.test"), *extensions, **options)


def apply(world, *certificates, options="", code=0, verb="apply"):
    Path("given.pem").write_bytes(as_pem(list(certificates)))
    ran = world.do(f"integration {verb} web --cert given.pem {options}", code)
    return ran.out + ran.err


def warnings_of(said):
    return [line for line in said.splitlines() if "warning" in line and "PIN" not in line]


@pytest.fixture
def web(world):
    apply(world, site(ISSUING), ISSUING_CERTIFICATE, ROOT_CERTIFICATE, options=NGINX)
    return world


@pytest.mark.parametrize("given", [[], [ROOT_CERTIFICATE]])
def test_a_known_root_counts_as_an_issuer_that_must_not_be_lost(world, given):
    apply(world, site(ROOT), ROOT_CERTIFICATE, options=NGINX)
    assert "CN=Issuing" in apply(world, site(ISSUING), *given, code=ExitCode.CONFLICT)


def test_a_certificate_for_another_key_is_answered_with_the_option_for_that(web):
    assert "--key KEY" in apply(web, ISSUING_CERTIFICATE, code=ExitCode.CONFLICT)


def test_a_missing_higher_ca_is_named_until_it_is_given(web):
    chain = [site(SECOND), SECOND.certificate(POLICY)]
    (warning,) = warnings_of(apply(web, *chain))
    assert "lacks the issuer CN=Policy" in warning
    assert "CN=Policy" in web.problems()["chain"]
    assert not warnings_of(apply(web, *chain, POLICY.certificate(ROOT)))
    assert "chain" not in web.problems()


def test_a_self_signed_placeholder_is_no_root_to_be_reached(world):
    apply(world, site(None), options=NGINX)
    assert not warnings_of(apply(world, site(ISSUING), ISSUING_CERTIFICATE))
    assert "chain" not in world.problems()


def test_a_root_that_has_a_new_key_is_not_kept(web):
    (warning,) = warnings_of(apply(web, site(SECOND), SECOND.certificate(Holder(ROOT.subject))))
    assert "trust only CN=Root" in warning
    assert "chain" not in web.problems()


def test_a_server_is_not_warned_of_what_its_clients_do_not_mind(web):
    renewed = site(ISSUING, purposes(ExtendedKeyUsageOID.SERVER_AUTH), days=90, subject="CN=a.test,O=New")
    assert not warnings_of(apply(web, renewed))


def test_a_self_signed_certificate_does_not_replace_the_issued_one_of_a_server(web):
    (web.folder / "own.pem").write_bytes(site(None).public_bytes(Encoding.PEM))
    assert "is self-signed" in web.do("integration apply web --cert own.pem", 5).err


FOR_CLIENTS = purposes(ExtendedKeyUsageOID.CLIENT_AUTH)


def test_a_certificate_for_clients_needs_the_override_and_then_fails_the_check(web):
    served = web.host.files[SERVED].content
    assert "only clientAuth" in apply(web, site(ISSUING, FOR_CLIENTS), code=ExitCode.CONFLICT)
    assert web.host.files[SERVED].content == served
    apply(web, site(ISSUING, FOR_CLIENTS), options="--allow-break test")
    assert "not serverAuth" in web.problems()["purpose"]
    web.do("integration apply web")
    apply(web, site(ISSUING, purposes(ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH)))
    assert "purpose" not in web.problems()
    assert not warnings_of(apply(web, site(ISSUING, purposes(ExtendedKeyUsageOID.SERVER_AUTH))))


@pytest.mark.parametrize(
    "chain",
    [
        [site(ISSUING, FOR_CLIENTS), ISSUING_CERTIFICATE],
        [site(ISSUING), ISSUING.certificate(ROOT, FOR_CLIENTS)],
        [site(ISSUING, usage("content_commitment")), ISSUING_CERTIFICATE],
    ],
)
def test_a_first_certificate_must_permit_a_server(world, chain):
    assert "clients refuse" in apply(world, *chain, options=NGINX, code=ExitCode.CONFLICT)


def test_a_signer_is_not_renewed_as_a_server(world):
    signer = site(ISSUING, purposes(ExtendedKeyUsageOID.CODE_SIGNING))
    apply(world, signer, ISSUING_CERTIFICATE, options="--product java --user app --key site --server-name a.test")
    assert "no longer codeSigning" in world.do("integration plan web --ca-key issuing", ExitCode.CONFLICT).out


def test_a_server_does_not_mind_an_issuer_with_a_new_key(web):
    namesake = Holder(ISSUING.subject)
    assert not warnings_of(apply(web, site(namesake), namesake.certificate(ROOT)))


def test_java_minds_an_issuer_with_a_new_key(world):
    options = "--product java --user app --key site"
    apply(world, site(ISSUING), ISSUING_CERTIFICATE, options=options)
    namesake = Holder(ISSUING.subject)
    assert "two stored CAs" in apply(world, site(namesake), namesake.certificate(ROOT), verb="plan")


JAVA = "--product java --user app --key site"


@pytest.fixture
def java(world):
    """A Java program on a token without other certificates."""
    objects = world.real["alpha"].objects
    for certificate in objects.find({"class": 1}):
        objects.destroy(certificate)
    apply(world, site(ISSUING), ISSUING_CERTIFICATE, ROOT_CERTIFICATE, options=JAVA)
    return world


def test_the_check_of_java_reports_a_namesake_until_its_step_is_taken(java):
    for issuer in (SECOND, Holder(SECOND.subject)):
        apply(java, site(issuer), issuer.certificate(ROOT))
    assert java.problems()["stored issuers"].startswith("warn: two stored CAs")
    (step,) = re.findall(r"hsmctl (key delete .*)", java.run("integration", "check").out)
    assert "breaks the chain" not in java.do(f"{step} --confirm alpha").out
    assert "stored issuers" not in java.problems()


def test_java_is_warned_of_a_namesake_that_another_program_has_stored(java):
    namesake = Holder(SECOND.subject)
    Path("other.pem").write_bytes(as_pem([namesake.certificate(ROOT)]))
    java.do("key cert import other.pem --label other")
    assert "stored issuers" not in java.problems()
    assert "two stored CAs" in apply(java, site(SECOND), SECOND.certificate(ROOT), verb="plan")


def test_the_recorded_root_of_java_is_no_namesake_of_its_cross_certificate(java):
    said = apply(java, site(ISSUING), ISSUING_CERTIFICATE, ROOT.certificate(ANCIENT), ROOT_CERTIFICATE)
    assert not warnings_of(said)
    assert "stored issuers" not in java.problems()


@pytest.mark.parametrize("days", [400, -1])
def test_an_added_cross_certificate_leaves_the_path_to_the_known_root(web, days):
    assert not warnings_of(apply(web, site(ISSUING), ISSUING_CERTIFICATE, ROOT.certificate(ANCIENT, days=days)))
    assert "chain" not in web.problems()


@pytest.mark.parametrize("root", [[], [ROOT_CERTIFICATE]])
def test_an_issuer_from_an_unknown_root_does_not_displace_its_twin_from_the_known_one(web, root):
    said = apply(web, site(ISSUING), ISSUING_CERTIFICATE, ISSUING.certificate(ANCIENT, days=5000), *root)
    assert not warnings_of(said)
    assert x509.load_pem_x509_certificates(web.host.files[SERVED].content.encode())[1:] == [ISSUING_CERTIFICATE]


def test_the_known_root_does_not_excuse_an_expired_issuer(web):
    assert "is valid only" in apply(web, site(SECOND), SECOND.certificate(ROOT, days=-1), code=ExitCode.CONFLICT)


def test_a_dropped_cross_certificate_is_named_although_the_root_is_known(web):
    apply(web, site(ISSUING), ISSUING_CERTIFICATE, ROOT.certificate(ANCIENT))
    (warning,) = warnings_of(apply(web, site(ISSUING), ISSUING_CERTIFICATE, ROOT_CERTIFICATE))
    assert "trust only CN=Ancient" in warning


def test_a_refusal_names_the_missing_issuer_in_no_warning(web):
    assert not warnings_of(apply(web, site(SECOND), code=ExitCode.CONFLICT))


def test_a_certificate_that_lacks_a_served_name_is_answered_with_the_option_for_names(web):
    renewed = SITE.certificate(ISSUING, hosts("b.test"))
    assert "--server-name" in apply(web, renewed, code=ExitCode.CONFLICT)
    apply(web, renewed, options="--server-name b.test")


def test_a_stored_issuer_that_does_not_fit_leaves_java_without_any(world):
    apply(world, site(ISSUING), ISSUING_CERTIFICATE, options="--product java --user app --key site")
    renewed = site(ISSUING, x509.AuthorityKeyIdentifier(b"other", None, None))
    assert "CN=Issuing" in apply(world, renewed, code=ExitCode.CONFLICT)


@pytest.mark.parametrize("source", ["--cert new.pem", "--self-signed", "--ca-key issuing"])
def test_a_name_that_other_sites_may_use_is_missed(world, source):
    apply(world, site(ISSUING, hosts("a.test", "b.test")), ISSUING_CERTIFICATE, options=NGINX)
    Path("new.pem").write_bytes(as_pem([site(ISSUING)]))
    assert "not valid for b.test" in world.do(f"integration plan web {source}", ExitCode.CONFLICT).out
    world.do(f"integration plan web {source} --allow-break unused")


@pytest.mark.parametrize(("source", "code"), [("--self-signed", 5), ("--ca-key ca --ca-cert ca.pem", 0)])
def test_a_certificate_that_is_yet_to_be_issued_is_compared_too(web, source, code):
    assert "clients that trust only" in web.do(f"integration plan web {source}", code).out


def test_a_renewed_ca_certificate_keeps_the_installed_issuers_above_it(world):
    higher = POLICY.certificate(ROOT)
    apply(world, site(ISSUING), ISSUING.certificate(POLICY), higher, ROOT_CERTIFICATE, options=NGINX)
    Path("issuing.pem").write_bytes(as_pem([ISSUING.certificate(POLICY, days=900)]))
    world.do("integration apply web --ca-key issuing --ca-cert issuing.pem --days 30")
    assert x509.load_pem_x509_certificates(world.host.files[SERVED].content.encode())[-1] == higher


@pytest.fixture
def cross_signed(world):
    world.as_cloudhsm()
    world.context = replace(world.context, clients=(ClientEntry(name="app1", exec=("false",)),))
    apply(world, site(ISSUING), ISSUING_CERTIFICATE, CROSS, options=f"{NGINX} --crypto-user ops_cu")
    return world


def test_the_plan_names_each_issuer_that_it_keeps(cross_signed):
    assert "keeping the installed issuers" in apply(cross_signed, site(ISSUING), verb="plan")
    said = apply(cross_signed, site(ISSUING), verb="plan -o wide")
    assert "keep the installed issuers CN=Issuing (until" in said
    assert f"CN=Root (until {CROSS.not_valid_after_utc:%Y-%m-%d})" in said
    assert not warnings_of(said)


def test_the_step_for_an_issuer_that_expires_leaves_it_out(cross_signed):
    assert "include the root" in " ".join(cross_signed.run("status").out.split())
    assert "keep the installed" not in apply(cross_signed, site(ISSUING), ISSUING_CERTIFICATE, ROOT_CERTIFICATE)
    assert "integration web" not in cross_signed.run("status").out
