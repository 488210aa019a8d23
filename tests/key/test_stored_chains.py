"""What deleting, renaming, copying and exporting say about the certificates and issuers of keys."""

import json
import re
from pathlib import Path

import pytest
from support.key.key_sites import token_site
from support.key.outside_ca import OutsideCa, as_pem

from hsmctl.base.errors import ExitCode
from hsmctl.key.finding.stored_chains import StoredChains

ISSUER = "'pkcs11:object=first-ca-1;type=cert'"


@pytest.fixture
def site(tmp_path):
    with token_site(tmp_path) as site:
        yield site


@pytest.fixture
def ca(site):
    """The CA of the keys `first` and `second`. It is stored as first-ca-1, and its root as first-ca-2."""
    ca = OutsideCa("Issuing", OutsideCa("Root"))
    for name in ("first", "second"):
        site.plant("ec", name)
        certify(site, ca, name)
    return ca


def certify(site, ca, name, options="", days=400):
    Path("chain.pem").write_bytes(as_pem(ca.issue(name, site.key(f"export {name}").out, days)))
    site.key(f"cert import chain.pem --key {name} --chain {options}")


def store_ca(site, ca, label):
    Path("ca.pem").write_bytes(as_pem(ca.chain[:1]))
    site.key(f"cert import ca.pem --label {label}")


def warnings(site, line):
    found = json.loads(site.key(f"{line} --dry-run -o json").out)["data"]["warnings"]
    return "\n".join(warning for warning in found if "no backup" not in warning)


def refusal(site, line):
    return " ".join(site.key(f"{line} --dry-run", (ExitCode.CONFLICT,)).out.split())


def paste(site, text):
    (command,) = re.findall(r"hsmctl key (.*)", text)
    return site.key(command)


def labels(site, on=""):
    return sorted(row["label"] for row in site.rows(on) if row["object_class"] == "certificate")


@pytest.mark.usefixtures("ca")
@pytest.mark.parametrize(
    ("line", "says"),
    [
        (f"rename {ISSUER} issuing", "first-ca-1 is an issuer of first, second;"),
        ("rename first shop --pair", "the issuer first-ca-2 of first keeps its label"),
        ("copy second", "lacks the issuers first-ca-1, first-ca-2 of second,"),
        ("delete 'pkcs11:object=first;type=cert'", "the private key first stays, but loses its only certificate"),
    ],
)
def test_a_plan_names_the_keys_that_it_affects(site, line, says):
    assert says in warnings(site, line)


@pytest.mark.usefixtures("ca")
@pytest.mark.parametrize("issuer", [ISSUER, "first-ca-2"])
def test_an_issuer_that_a_key_needs_is_deleted_only_with_the_override(site, issuer):
    assert "breaks the chain of first, second:" in refusal(site, f"delete {issuer}")
    site.key(f"delete {issuer} --allow-break test")
    assert len(labels(site)) == 3


@pytest.mark.usefixtures("ca")
def test_the_refusal_of_a_filter_prints_the_deletion_of_the_rest(site):
    said = site.key("delete --filter first* --now test", (ExitCode.CONFLICT,)).err
    assert "breaks the chain of second:" in said
    site.key(re.search(r"hsmctl key (delete .*)", said)[1] + " --now test")
    assert labels(site) == ["first-ca-1", "first-ca-2", "second"]


def test_an_expired_certificate_needs_no_issuer(site):
    site.plant("ec", "first")
    certify(site, OutsideCa("Issuing", OutsideCa("Root")), "first", days=-1)
    site.key(f"delete {ISSUER}")


def test_every_affected_key_is_named(site, ca):
    for name in "abcd":
        site.plant("ec", name)
        certify(site, ca, name, f"--label certificate-{name}")
    assert "chain of a, b, c, d, first, second:" in refusal(site, f"delete {ISSUER}")


@pytest.mark.parametrize(("days", "breaks"), [(4000, False), (-1, True)])
def test_a_valid_certificate_of_the_same_ca_keeps_the_chain(site, ca, days, breaks):
    ca.renew(days)
    store_ca(site, ca, "renewed")
    assert ("breaks the chain" in (refusal if breaks else warnings)(site, f"delete {ISSUER}")) is breaks


@pytest.mark.usefixtures("ca")
def test_a_ca_with_the_same_name_and_another_key_is_no_issuer(site):
    store_ca(site, OutsideCa("Issuing", OutsideCa("Root")), "namesake")
    assert not warnings(site, "delete namesake")
    assert "breaks the chain" in refusal(site, f"delete {ISSUER}")


@pytest.mark.usefixtures("ca")
def test_issuers_are_offered_for_deletion_with_their_last_certificate(site):
    assert "-ca-" not in warnings(site, "delete first --pair --now test")
    site.key("delete 'pkcs11:object=first;type=cert'")
    assert "-ca-" not in warnings(site, "delete 'pkcs11:object=second;type=cert'")  # its key may get a new one
    said = warnings(site, "delete --filter second --now test")
    site.key("delete --filter second --now test")
    paste(site, said)
    assert labels(site) == []


def test_the_certificate_of_a_ca_on_the_token_is_not_offered_for_deletion(site):
    for line in (
        "generate ec --label root",
        "selfsign root --subject CN=Root --ca --out root.pem",
        "cert import root.pem --label anchor",
        "generate ec --label web",
        "csr web --subject CN=web.test --out web.csr",
        "issue root web.csr --out web.pem",
        "cert import web.pem --key web",
    ):
        site.key(line)
    assert "anchor" not in warnings(site, "delete web --pair --now test")
    assert not warnings(site, "copy anchor")


@pytest.mark.usefixtures("ca")
def test_a_copy_needs_no_issuer_that_the_target_has_under_another_label(site):
    paste(site, warnings(site, "copy first").splitlines()[-1])
    site.key("rename first-ca-1 issuing", on="beta")
    assert "issuer" not in warnings(site, "copy second")


def test_an_issuer_is_offered_a_label_that_is_free(site, ca):
    store_ca(site, ca, "shop-ca-1 --allow-duplicate")
    assert " shop-ca-1 " not in warnings(site, "rename first shop --pair")


@pytest.mark.usefixtures("ca")
def test_a_renaming_follows_a_certificate_without_the_label_and_id_of_its_key(site):
    site.key("rename 'pkcs11:object=first;type=cert' loose")
    site.key("set loose id=7f")
    assert "the issuer first-ca-1 of first keeps its label" in warnings(site, "rename first shop --pair")


def test_a_renewed_root_issues_under_any_label(site):
    site.plant("ec", "root")
    for name, days, options in (("old", 400, "--key root"), ("new", 4000, "--label loose")):
        site.key(f"selfsign root --subject CN={name} --ca --days {days} --out {name}.pem")
        site.key(f"cert import {name}.pem {options}")
    site.key("csr root --subject CN=web.test --out web.csr")
    assert "CN=new" in site.key("issue root web.csr --out web.pem").out


def test_a_renewal_has_no_warning(site, ca):
    rename = "rename 'pkcs11:object=first;type=cert' old"
    assert not warnings(site, rename)
    site.key(rename)
    certify(site, ca, "first")
    assert not warnings(site, "delete old")


@pytest.mark.usefixtures("ca")
def test_a_renewal_by_another_ca_offers_the_old_issuer(site):
    other = OutsideCa("Other")
    for name in ("first", "second"):
        certify(site, other, name, f"--label {name}-new")
    site.key("delete 'pkcs11:object=first;type=cert'")
    assert "leaves the issuers first-ca-1, first-ca-2 of second," in warnings(
        site, "delete 'pkcs11:object=second;type=cert'"
    )


def renew_alone(site, ca, options):
    """Store a new certificate of `first` without its issuers, and rename the old one."""
    site.key("rename 'pkcs11:object=first;type=cert' old")
    chain = ca.issue("first", site.key("export first").out, 800)
    Path("new.pem").write_bytes(as_pem(chain))
    Path("leaf.pem").write_bytes(as_pem(chain[:1]))
    site.key(f"cert import leaf.pem {options}")


def test_a_renewal_without_the_id_of_its_key_is_announced(site, ca):
    renew_alone(site, ca, "--label new")
    said = warnings(site, "delete old")
    assert "the private key first keeps the certificate new, which lacks its id" in said
    paste(site, said)
    assert not warnings(site, "delete old")


def test_a_certificate_that_never_had_the_id_of_its_key_is_not_missed(site, ca):
    renew_alone(site, ca, "--label new")
    site.key("set old id=7f")
    assert not warnings(site, "delete old")


def test_a_key_without_an_id_needs_none_on_its_certificate(site):
    site.plant_as("cloudhsm-cli", "ec", "web")
    site.key("selfsign web --subject CN=web --days 800 --out new.pem")
    site.key("cert import new.pem --label new")
    site.key("set new id=7f")
    assert not warnings(site, "delete 'pkcs11:object=web;type=cert'")


@pytest.mark.usefixtures("ca")
def test_a_renewal_without_its_new_issuer_is_announced(site):
    renew_alone(site, OutsideCa("Other"), "--key first")
    assert "the private key first keeps the certificate first, whose issuer is not stored" in warnings(
        site, "delete old"
    )
    site.key("cert import new.pem --key first --chain")
    assert not warnings(site, "delete old")


def test_an_issuer_that_was_never_stored_is_not_missed(site):
    site.plant_as("cloudhsm-cli", "ec", "first")
    renew_alone(site, OutsideCa("Other"), "--key first")
    assert not warnings(site, "delete old")


@pytest.mark.usefixtures("ca")
def test_a_self_signed_renewal_needs_no_issuer(site):
    site.key("selfsign first --subject CN=first --days 800 --out new.pem")
    site.key("cert import new.pem --key first --label new")
    assert not warnings(site, "delete 'pkcs11:object=first;type=cert'")


def test_deleting_the_newer_certificate_is_announced(site, ca):
    certify(site, ca, "first", "--label new", days=800)
    assert "first loses its newest certificate" in warnings(site, "delete new")


@pytest.mark.usefixtures("ca")
def test_a_certificate_that_a_copy_of_the_key_needs_is_not_offered(site):
    site.key("generate aes --label kek --for kek")
    site.key("wrap first --by kek --out wrapped")
    site.key("unwrap wrapped --by kek --kind ec --label twin --for sign --id 7f")
    site.key("export first --out first.pub")
    site.key("import first.pub --label twin --id 7f")
    assert "certificate" not in warnings(site, "delete twin --pair --now test")


@pytest.mark.parametrize("kind", ["rsa", "ec"])
def test_a_certificate_without_the_label_and_id_of_its_key_is_still_its_own(site, kind):
    site.plant(kind, "web")
    site.key("selfsign web --subject CN=web --out web.crt")
    site.key("cert import web.crt --label loose")
    site.key("set loose id=7f")
    assert "the certificate loose stays" in warnings(site, "delete web --pair --now test")
    assert "the certificate loose stays" in warnings(site, "copy web")
    assert "object=loose" in site.key("show web -o json").out
    assert '"has_private": true' in site.key("cert list -o json").out


@pytest.mark.parametrize("kind", ["rsa", "ec"])
@pytest.mark.parametrize("halves", [("web", "web"), ("web", "web-pub"), ("web-priv", "web")])
def test_the_certificate_of_another_key_is_not_exported_by_a_shared_label(site, kind, halves):
    site.plant("ec", "foreign")
    site.key("selfsign foreign --subject CN=foreign --out foreign.crt")
    site.key("cert import foreign.crt --label web")
    site.plant(kind, *halves)
    refusal = site.key("cert export web", (ExitCode.CONFLICT,)).err
    assert paste(site, refusal).out == Path("foreign.crt").read_text()
    site.key("selfsign web --subject CN=web --out own.crt")
    site.key("cert import own.crt --label own")
    assert site.key("cert export web").out == Path("own.crt").read_text()


def test_a_renamed_alias_keeps_its_id_until_the_printed_command_is_run(site):
    site.plant_as("keytool", "ec", "jars")
    site.key(f"set jars id={b'jars'.hex()}")
    said = warnings(site, "rename jars retired")
    site.key("rename jars retired")
    assert {row["key_id"] for row in site.rows()} == {b"jars".hex()}
    paste(site, said)
    assert b"jars".hex() not in {row["key_id"] for row in site.rows()}
    site.key("export retired")
    assert not warnings(site, "rename retired older")


def test_a_label_for_a_key_of_keytool_ends_its_alias(site):
    site.plant_as("keytool", "ec", "jars")
    (key_id,) = {row["key_id"] for row in site.rows()}
    assert "no longer finds it by the alias jars" in warnings(site, f"rename 'id:{key_id}' releases")


def test_a_damaged_certificate_lacks_no_issuer():
    assert not StoredChains([]).lacks_issuer(b"damaged")
