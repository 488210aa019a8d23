"""An import warns of two CAs that Java confuses, and its step breaks no stored chain."""

import re
from pathlib import Path

import pytest
from cryptography import x509
from support.integration.service_world import ServiceWorld
from support.key.holders import Holder
from support.key.outside_ca import as_pem

from hsmctl.key.io.namesakes import new_namesakes

OLDER = Holder("CN=Older")
ROOT = Holder("CN=Root")
ISSUING = Holder("CN=Issuing")
NAMESAKE = Holder(ISSUING.subject)
KEYS = {name: Holder(f"CN={name}", ca=False) for name in ("apps", "tools")}
ROOT_CERTIFICATE = ROOT.certificate()
ISSUING_CERTIFICATE = ISSUING.certificate(ROOT)
NAMESAKE_CERTIFICATE = NAMESAKE.certificate(ROOT, days=900)
CROSS = ROOT.certificate(OLDER)
WHOLE = [ISSUING_CERTIFICATE, ROOT_CERTIFICATE]
BOTH = [*WHOLE, NAMESAKE_CERTIFICATE]


@pytest.mark.parametrize(("before", "issuer", "count"), [(WHOLE, NAMESAKE, 1), (BOTH, NAMESAKE, 1), (BOTH, ISSUING, 0)])
def test_namesakes_are_news_when_a_key_meets_them(before, issuer, count):
    leaf = KEYS["apps"]
    assert len(new_namesakes(leaf.certificate(issuer), BOTH, leaf.certificate(ISSUING), before)) == count


@pytest.mark.parametrize(
    ("other", "differences"),
    [(ROOT.certificate(days=900), []), (CROSS, ["issuers"]), (Holder(ROOT.subject).certificate(), ["keys"])],
)
def test_namesakes_differ_in_key_or_issuer(other, differences):
    found = new_namesakes(other, [ROOT_CERTIFICATE, other])
    assert [re.search(r"different (\w+)", namesakes.says)[1] for namesakes in found] == differences


def test_self_signed_certificates_of_openssl_are_no_cas_to_be_confused():
    is_ca = x509.BasicConstraints(ca=True, path_length=None)
    stored = [Holder("CN=www.example.com").certificate(None, is_ca, without=[x509.KeyUsage]) for _ in range(2)]
    assert not new_namesakes(stored[0], stored)


@pytest.fixture(scope="module")
def token_world(tmp_path_factory):
    world = ServiceWorld(tmp_path_factory.mktemp("namesakes"))
    with world.real.stack:
        yield world


@pytest.fixture
def world(token_world, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    objects = token_world.real["alpha"].objects
    for key in objects.find({}):
        objects.destroy(key)
    return token_world


def import_key(world, name, issuer, *chain):
    Path("key.pem").write_bytes(KEYS[name].key_pem + as_pem([KEYS[name].certificate(issuer), *chain]))
    return world.do(f"key import key.pem --label {name} --for sign").err


def renew(world, name, issuer, *chain):
    Path("new.pem").write_bytes(as_pem([KEYS[name].certificate(issuer), *chain]))
    return world.do(f"key cert import new.pem --key {name} --replace --chain").err


def deleted_by_step(world, said):
    """Run the only printed deletion, and return the certificates that it has deleted."""
    objects = world.real["alpha"].objects
    before = {key.der for key in objects.find({"class": 1})}
    (step,) = re.findall(r"hsmctl (key delete .*)", said)
    assert "breaks the chain" not in world.do(f"{step} --confirm alpha").out
    return set(map(x509.load_der_x509_certificate, before - {key.der for key in objects.find({"class": 1})}))


@pytest.mark.parametrize(("first", "second"), [(CROSS, ROOT_CERTIFICATE), (ROOT_CERTIFICATE, CROSS)])
def test_of_a_root_and_its_cross_certificate_the_root_is_deleted(world, first, second):
    import_key(world, "apps", ISSUING, ISSUING_CERTIFICATE, first)
    said = import_key(world, "tools", ISSUING, ISSUING_CERTIFICATE, second)
    assert "warning: two stored CAs have the name CN=Root and different issuers" in said
    assert deleted_by_step(world, said) == {ROOT_CERTIFICATE}


def test_an_expired_cross_certificate_is_deleted_instead(world):
    expired = ROOT.certificate(OLDER, days=-1)
    import_key(world, "apps", ISSUING, ISSUING_CERTIFICATE, expired)
    assert deleted_by_step(world, import_key(world, "tools", ISSUING, *WHOLE)) == {expired}


def test_a_root_stays_beside_a_cross_certificate_that_the_chains_cannot_use(world):
    import_key(world, "apps", ISSUING, *WHOLE)
    Path("cross.pem").write_bytes(as_pem([ROOT.certificate(OLDER, x509.SubjectKeyIdentifier(b"other"))]))
    assert "key delete" not in world.do("key cert import cross.pem --label cross").err


def test_a_root_whose_key_is_on_the_token_is_kept(world):
    Path("root.pem").write_bytes(ROOT.key_pem + as_pem([ROOT_CERTIFICATE]))
    world.do("key import root.pem --label root --for ca")
    said = import_key(world, "apps", ISSUING, ISSUING_CERTIFICATE, CROSS)
    assert "meanwhile have apps renewed" in said
    assert "key delete" not in said


def test_the_former_key_of_an_own_ca_keeps_its_certificate(world):
    Path("ca.pem").write_bytes(ISSUING.key_pem + as_pem([ISSUING_CERTIFICATE]))
    world.do("key import ca.pem --label former --for ca")
    said = import_key(world, "apps", NAMESAKE, NAMESAKE_CERTIFICATE)
    assert "keep former until that CA is retired" in said
    assert "key delete" not in said


def test_two_cross_certificates_are_both_kept(world):
    import_key(world, "apps", ISSUING, ISSUING_CERTIFICATE)
    said = import_key(world, "tools", ISSUING, ISSUING.certificate(OLDER))
    assert "meanwhile have apps, tools renewed" in said
    assert "apps-ca-1 is from CN=Root" in said
    assert "tools-ca-1 is from CN=Older" in said
    assert "key delete" not in said


def test_the_old_key_of_a_ca_is_deleted_when_its_last_certificate_is_renewed(world):
    for name in KEYS:
        import_key(world, name, ISSUING, *WHOLE)
    said = renew(world, "apps", NAMESAKE, NAMESAKE_CERTIFICATE)
    (warning,) = re.findall("warning: .*", said)
    assert warning.endswith("both are needed until you have tools renewed under apps-ca-3")
    assert "key delete" not in said
    assert deleted_by_step(world, renew(world, "tools", NAMESAKE)) == {ISSUING_CERTIFICATE}
