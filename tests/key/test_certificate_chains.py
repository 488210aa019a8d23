"""A CA's answer is stored with its issuers, and Java finds the chain on the token."""

import zipfile
from pathlib import Path

import pytest
from support.forked_runs import require
from support.judges import verify_jar
from support.key.key_token import tool, working_in
from support.token.softhsm_token import MODULE, PASSWORD, USER

from hsmctl.base.errors import ExitCode


def issue_chain_of_three(world):
    """Write answer.pem: the root, the certificate of the key `releases`, and the CA between them."""
    for line in (
        "generate ec --label root --for ca",
        "generate ec --label issuing --for ca",
        "generate ec --label releases --for sign",
        "selfsign root --subject CN=Root --ca --days 3650 --out root.pem",
        "csr issuing --subject CN=Issuing --out issuing.csr",
        "issue root issuing.csr --ca-cert root.pem --for ca --out issuing.pem",
        "csr releases --subject CN=Releases,O=Example --out releases.csr",
        "issue issuing releases.csr --ca-cert issuing.pem --for code-signing --chain --out releases.pem",
    ):
        world.key(line)
    Path("answer.pem").write_bytes(Path("root.pem").read_bytes() + Path("releases.pem").read_bytes())


@pytest.fixture(scope="module")
def issued(tmp_path_factory):
    with working_in(tmp_path_factory.mktemp("chains")) as world:
        issue_chain_of_three(world)
        yield world


@pytest.fixture
def world(issued):
    """The token without any certificate."""
    objects = issued.real["alpha"].objects
    for certificate in objects.find({"class": 1}):
        objects.destroy(certificate)
    return issued


def stored_subjects(world):
    rows = world.key("cert list -o json").document["data"]["certificates"]
    return {row["label"]: row["subject"] for row in rows}


WHOLE_CHAIN = {"releases": "CN=Releases,O=Example", "releases-ca-1": "CN=Issuing", "releases-ca-2": "CN=Root"}


def test_an_import_without_the_issuers_names_the_option_that_then_adds_them(world):
    note = world.key("cert import answer.pem --key releases").err
    assert "left out 2 issuers" in note
    assert "--chain" in note
    assert list(stored_subjects(world)) == ["releases"]
    world.key("cert import answer.pem --key releases --chain")
    assert stored_subjects(world) == WHOLE_CHAIN


def test_a_chain_needs_no_key_to_be_chosen(world):
    world.key("cert import answer.pem --label releases", ExitCode.USAGE, "store all with --chain")
    world.key("cert import answer.pem --label releases --chain")
    assert stored_subjects(world) == WHOLE_CHAIN


def test_a_renewal_by_another_ca_keeps_the_old_issuers(world):
    world.key("cert import answer.pem --key releases --chain")
    world.key("selfsign issuing --subject CN=Next --ca --out next.pem")
    renewed = world.made("issue issuing releases.csr --ca-cert next.pem --for code-signing")
    Path("renewed.pem").write_bytes(renewed + Path("next.pem").read_bytes() + Path("root.pem").read_bytes())
    world.key("cert import renewed.pem --key releases --chain", ExitCode.CONFLICT, "already in use")
    assert stored_subjects(world) == WHOLE_CHAIN
    world.key("rename 'pkcs11:object=releases;type=cert' old")
    world.key("cert import renewed.pem --key releases --chain", says="left out 1 certificate outside the key's chain")
    assert stored_subjects(world)["releases-ca-3"] == "CN=Next"


def test_imports_and_lists_mark_an_expired_certificate(world):
    request = "req -newkey ed25519 -nodes -keyout past.key -subj /CN=Past -out past.csr"
    tool(Path.cwd(), "openssl", *request.split())
    tool(
        Path.cwd(),
        "openssl",
        *["x509", "-req", "-in", "past.csr", "-key", "past.key", "-days", "-1", "-out", "past.pem"],
    )
    world.key("cert import past.pem --label past", says="the certificate CN=Past expired on")
    world.key("import past.pem --label past-again", says="the certificate CN=Past expired on")
    world.key("cert list", says="× expired")


@pytest.mark.slow
def test_jarsigner_signs_with_the_stored_chain_and_verifies_it_strictly(tmp_path, monkeypatch):
    require("jarsigner", "default-jdk")
    with working_in(tmp_path) as world:
        issue_chain_of_three(world)
        world.key("cert import answer.pem --key releases --chain")
    monkeypatch.setenv("SOFTHSM2_CONF", str(tmp_path / "alpha" / "softhsm2.conf"))
    monkeypatch.setenv("PIN", f"{USER}:{PASSWORD}")
    (tmp_path / "token.cfg").write_text(f"name = alpha\nlibrary = {MODULE}\nslotListIndex = 0\n")
    with zipfile.ZipFile(tmp_path / "app.jar", "w") as jar:
        jar.writestr("hello.txt", "hello")
    trust = "-keystore trust.p12 -storepass:env PIN"
    provider = "-keystore NONE -storetype PKCS11 -addprovider SunPKCS11 -providerArg token.cfg -storepass:env PIN"
    tool(tmp_path, *f"keytool -importcert -noprompt -alias root -file root.pem {trust}".split())
    tool(tmp_path, *f"jarsigner {provider} app.jar releases".split())
    monkeypatch.chdir(tmp_path)
    report = verify_jar("app.jar", trust)
    assert "X.509, CN=Issuing" in report
    assert "X.509, CN=Root" in report


def test_a_damaged_certificate_does_not_hide_the_good_one_of_a_key(world):
    objects = world.real["alpha"].objects
    (private,) = objects.find({"class": 3, "label": b"releases"})
    world.key("cert import answer.pem --key releases --label current")
    damaged = {"class": 1, "certificate_type": 0, "subject": b"0\0", "value": b"damaged"}
    objects.create({**damaged, "label": b"old", "id": private.identity.key_id})
    assert world.made("cert export releases") in Path("releases.pem").read_bytes()
