"""`key cert import --replace` leaves a key one certificate, under the name by which applications find it."""

import re
import shlex
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding
from support.changes import scenes
from support.changes.meanwhile import connect
from support.changes.ordinary_world import usable
from support.integration.service_world import ServiceWorld
from support.key.key_sites import TOOLS, token_site
from support.key.outside_ca import OutsideCa, as_pem
from support.world import CLUSTER

from hsmctl.app import forms
from hsmctl.base.errors import DeviceError, ExitCode, UsageError
from hsmctl.key.changing.renew import CertificateRenewal
from hsmctl.token.rules.key import ObjectClass
from hsmctl.token.rules.key_data import Imported

pytest_plugins = ["support.changes.fixtures"]
pytestmark = pytest.mark.extended

ROOT = OutsideCa("Root")
ISSUING = OutsideCa("Issuing", ROOT)
REFUSED = (ExitCode.CONFLICT,)
CERTIFICATE = Imported(object_class=ObjectClass.CERTIFICATE, says="CN=new", template={"class": 1, "value": b"der"})
CHAIN = replace(CERTIFICATE, certificates=(CERTIFICATE,))


class Killed(BaseException):
    """Stands for kill -9: nothing in hsmctl handles it."""


@pytest.fixture(scope="module")
def tokens(tmp_path_factory):
    with token_site(tmp_path_factory.mktemp("renewal")) as site:
        yield site


@pytest.fixture
def site(tokens):
    for name in ("alpha", "beta"):
        objects = tokens.world.real[name].objects
        for key in objects.find({}):
            objects.destroy(key)
    return tokens


@pytest.fixture
def web(site):
    """The key `web`, whose certificate is old.pem; new.pem renews it."""
    site.plant("ec", "web")
    issue(site, "old.pem", days=5)
    issue(site, "new.pem")
    site.key("cert import old.pem --key web")
    return site


def issue(site, file, key="web", ca=ISSUING, days=400, length=1):
    Path(file).write_bytes(as_pem(ca.issue(key, site.key(f"export {key}").out, days)[:length]))


def der_of(file):
    return x509.load_pem_x509_certificate(Path(file).read_bytes()).public_bytes(Encoding.DER)


def stored(site, on="alpha"):
    """The label and value of each certificate."""
    return sorted((key.identity.label.decode(), key.der) for key in site.world.real[on].objects.find({"class": 1}))


def only(label, file):
    return [(label, der_of(file))]


def paste(site, ran, file="new.pem"):
    """Run the first printed import, as it stands."""
    (line, *_) = re.findall(r"hsmctl (key cert import (?:(?!; or).)*)", ran.out + ran.err)
    pasted = site.world.run(*(file if word == "FILE" else word for word in shlex.split(line)))
    assert pasted.code == 0, pasted.err
    return pasted


@pytest.mark.parametrize("maker", TOOLS)
def test_the_new_certificate_has_the_label_and_id_of_the_old(site, maker):
    site.plant_as(maker, "ec", "web")
    (old,) = site.world.real["alpha"].objects.find({"class": 1})
    issue(site, "new.pem")
    site.key("cert import new.pem --key web --replace")
    (new,) = site.world.real["alpha"].objects.find({"class": 1})
    assert (new.identity, new.der) == (old.identity, der_of("new.pem"))


def test_a_certificate_without_an_id_is_renewed_by_its_own_label(site):
    site.plant("ec", "web", key_id=b"")
    issue(site, "old.pem")
    issue(site, "new.pem")
    site.key("cert import old.pem --key web --label site")
    site.key("cert import new.pem --key site --replace")
    assert stored(site) == only("site", "new.pem")


@pytest.mark.parametrize("days", [5, -5])
def test_the_printed_way_back_works_even_for_an_expired_certificate(site, days):
    site.plant("ec", "web")
    issue(site, "old.pem", days=days)
    issue(site, "new.pem")
    site.key("cert import old.pem --key web")
    paste(site, site.key("cert import new.pem --key web --replace"))
    assert stored(site) == only("web", "old.pem")


def test_a_second_run_changes_nothing(web):
    web.key("cert import new.pem --key web --replace")
    assert web.key("cert import new.pem --key web --replace -o json").document["changed"] is False


@pytest.mark.parametrize("write", ["create", "destroy"])
@pytest.mark.parametrize("has_written", [False, True])
def test_a_kill_leaves_a_certificate_and_repeating_finishes(web, monkeypatch, write, has_written):
    objects = web.world.real["alpha"].objects
    real_write = getattr(objects, write)

    def kill(argument):
        if has_written:
            real_write(argument)
        raise Killed

    with monkeypatch.context() as patch, pytest.raises(Killed):  # noqa: PT012 - the patch must end with the kill
        patch.setattr(objects, write, kill)
        web.key("cert import new.pem --key web --replace")
    assert {label for label, _ in stored(web)} == {"web"}
    web.key("cert import new.pem --key web --replace")
    assert stored(web) == only("web", "new.pem")


def test_a_deletion_that_does_not_happen_is_a_partial_result(web, monkeypatch):
    monkeypatch.setattr(web.world.real["alpha"].objects, "destroy", lambda _: None)
    assert "same command again" in web.key("cert import new.pem --key web --replace", (ExitCode.PARTIAL,)).err


def test_nothing_changes_if_the_old_certificate_cannot_be_saved(web, monkeypatch, tmp_path):
    (tmp_path / "state").mkdir()
    (tmp_path / "state/replaced-certificates").touch()
    monkeypatch.setattr(web.world, "folder", tmp_path)
    web.key("cert import new.pem --key web --replace", (ExitCode.UNKNOWN,))
    assert stored(web) == only("web", "old.pem")


@pytest.mark.parametrize(
    ("options", "code", "words"),
    [
        ("expired.pem --key web", ExitCode.CONFLICT, "expired on"),
        ("other.pem --key web", ExitCode.CONFLICT, "public key does not match"),
        ("other.pem --key other", ExitCode.CONFLICT, "no certificate to replace"),
        ("new.pem --key web --label mistyped", ExitCode.CONFLICT, "the key web has: web"),
        ("new.pem --label web", ExitCode.USAGE, "add --key"),
        ("new.pem --key web --if-missing", ExitCode.USAGE, "excludes"),
        ("new.pem --key web --allow-duplicate", ExitCode.USAGE, "excludes"),
    ],
)
def test_a_refusal_leaves_the_old_certificate(web, options, code, words):
    web.plant("ec", "other")
    issue(web, "other.pem", "other")
    issue(web, "expired.pem", days=-1)
    assert words in web.key(f"cert import {options} --replace", (code,)).err
    assert stored(web) == only("web", "old.pem")


def test_an_issuer_keeps_the_plain_import(site):
    Path("ca.pem").write_bytes(as_pem(ROOT.chain))
    site.key("cert import ca.pem --label root")
    assert "--label NEW" in site.key("cert import ca.pem --key root --replace", REFUSED).err


def test_of_several_certificates_the_operator_names_one(web):
    issue(web, "client.pem")
    web.key("cert import client.pem --key web --label client")
    web.key("cert import new.pem --key web --replace", REFUSED)
    web.key("cert import new.pem --key web --replace --label client")
    assert stored(web) == only("client", "new.pem") + only("web", "old.pem")


def test_certificates_with_one_label_are_named_by_the_refusal(web):
    issue(web, "twin.pem")
    web.key("cert import twin.pem --key web --allow-duplicate")
    paste(web, web.key("cert import new.pem --key web --replace", REFUSED))
    assert [der == der_of("new.pem") for _, der in stored(web)].count(False) == 1


@pytest.mark.parametrize(
    "line",
    ["cert import new.pem --key web", "cert import new.pem --key web --if-missing", "import new.pem --label web"],
)
def test_the_refusal_of_a_plain_import_gives_the_renewal(web, line):
    paste(web, web.key(line, REFUSED))
    assert stored(web) == only("web", "new.pem")


@pytest.mark.parametrize(
    "line",
    [
        "cert import new.pem --key web --label next",
        "cert import new.pem --key web --label next --chain",
        "cert import new.pem --key web --allow-duplicate",
        "import new.pem --label next --id {key_id}",
    ],
)
def test_an_import_beside_the_old_certificate_says_how_to_finish(web, line):
    (old,) = web.world.real["alpha"].objects.find({"class": 1})
    paste(web, web.key(line.format(key_id=old.identity.key_id.hex())))
    assert stored(web) == only("web", "new.pem")


def test_a_certificate_that_was_moved_aside_does_not_pass_on_its_label(web):
    web.key("rename 'pkcs11:object=web;type=cert' web-old")
    paste(web, web.key("cert import new.pem --key web"))
    assert stored(web) == only("web", "new.pem")


@pytest.fixture
def aliased(site):
    """The key `web`, whose certificate has the label `shop`; new.pem renews it."""
    site.plant("ec", "web")
    issue(site, "old.pem", days=5)
    issue(site, "new.pem")
    site.key("cert import old.pem --key web --label shop")
    return site


def test_an_alias_that_differs_from_the_label_of_its_key_is_kept(aliased):
    paste(aliased, aliased.key("cert import new.pem --key web"))
    assert stored(aliased) == only("shop", "new.pem")


def test_the_label_of_the_key_can_be_kept_instead_of_the_alias(aliased):
    assert "as web and not as shop" in aliased.key("cert import new.pem --key web").err


def test_a_deleted_copy_of_the_new_certificate_is_named(web):
    web.key("cert import new.pem --key web --label next")
    assert "deleted next" in web.key("cert import new.pem --key web --replace --label web").err


def test_an_import_that_is_done_does_not_fail_on_counting_the_issuers(site, monkeypatch):
    site.plant("ec", "web")
    issue(site, "new.pem", length=2)
    objects = site.world.real["alpha"].objects
    find = objects.find

    def failing_once_stored(template, most=None):
        found = find(template, most)
        if template == {"class": 1} and found:
            raise DeviceError("the token refused", "the call failed", ckr="CKR_FUNCTION_FAILED")
        return found

    monkeypatch.setattr(objects, "find", failing_once_stored)
    assert "left out 1 issuer" in site.key("cert import new.pem --key web").err


def test_a_first_certificate_gets_no_warning(site):
    site.plant("ec", "web")
    issue(site, "new.pem")
    assert "warning" not in site.key("cert import new.pem --key web").err


@pytest.fixture
def chained(site):
    site.plant("ec", "web")
    issue(site, "old.pem", length=2)
    site.key("cert import old.pem --key web --chain")
    return site


def test_a_stored_issuer_is_not_called_left_out(chained):
    issue(chained, "new.pem", length=2)
    assert "issuer" not in chained.key("cert import new.pem --key web --replace").err


def test_a_new_issuer_needs_the_chain_and_the_old_one_is_named(chained):
    issue(chained, "new.pem", ca=OutsideCa("Second", ROOT), length=2)
    renewed = paste(chained, chained.key("cert import new.pem --key web --replace", REFUSED))
    assert [label for label, _ in stored(chained)] == ["web", "web-ca-1", "web-ca-2"]
    assert "this leaves the issuer web-ca-1" in renewed.err


def test_a_new_issuer_that_the_file_lacks_stops_the_renewal(chained):
    before = stored(chained)
    issue(chained, "new.pem", ca=OutsideCa("Second", ROOT))
    assert "neither stored nor in the file" in chained.key("cert import new.pem --key web --replace", REFUSED).err
    assert stored(chained) == before


def test_a_renewal_by_the_stored_issuer_may_come_alone(chained):
    issue(chained, "new.pem")
    assert "warning" not in chained.key("cert import new.pem --key web --replace").err


def test_a_self_signed_renewal_needs_no_issuer(chained):
    chained.key("selfsign web --subject CN=web --out own.pem")
    assert chained.key("cert import own.pem --key web --replace --allow-break pinned").code == ExitCode.OK


@pytest.mark.parametrize("options", ["ca.pem --label next-ca", "new.pem --key web --replace --chain"])
def test_the_printed_step_leaves_only_the_renewed_issuer(site, options):
    ca = OutsideCa("Renewed", ROOT)
    site.plant("ec", "web")
    issue(site, "old.pem", ca=ca, length=2)
    site.key("cert import old.pem --key web --chain")
    ca.renew(4000)
    issue(site, "new.pem", ca=ca, length=2)
    Path("ca.pem").write_bytes(as_pem(ca.chain[:1]))
    (line,) = re.findall(r"to finish, run: hsmctl key (delete .*)", site.key(f"cert import {options}").err)
    site.key(line)
    assert [der for label, der in stored(site) if label != "web"] == [der_of("ca.pem")]


@pytest.mark.parametrize(
    "line",
    ["copy 'pkcs11:object=web;type=cert'", "copy 'pkcs11:object=web;type=cert' --if-missing", "copy web --if-missing"],
)
def test_a_copy_of_a_renewed_certificate_gives_the_renewal_on_the_target(web, line):
    web.key("copy web 'pkcs11:object=web;type=cert'")
    web.key("cert import new.pem --key web --replace")
    paste(web, web.key(line, (0, *REFUSED)))
    assert stored(web, "beta") == only("web", "new.pem")


def test_joined_der_and_pem_files_keep_their_chain(site):
    site.plant("ec", "web")
    issue(site, "leaf.pem")
    Path("joined").write_bytes(
        der_of("leaf.pem") + as_pem(ISSUING.chain[:1]) + ROOT.chain[0].public_bytes(Encoding.DER)
    )
    site.key("cert import joined --key web --chain")
    assert len(stored(site)) == 3


@pytest.mark.parametrize("encodings", [("ascii", "utf-16-le"), ("ascii", "utf-16"), ("utf-16", "ascii")])
def test_a_file_to_which_powershell_has_appended_is_refused_whole(site, encodings):
    site.plant("ec", "web")
    issue(site, "leaf.pem")
    first, second = encodings
    Path("joined").write_bytes(
        Path("leaf.pem").read_text().encode(first) + as_pem(ISSUING.chain).decode().encode(second)
    )
    assert "save the file as UTF-8" in site.key("cert import joined --key web --chain", (ExitCode.USAGE,)).err
    assert len(stored(site)) == 0


def test_the_renewal_that_is_offered_for_a_placeholder_stores_the_chain(site):
    site.plant_as("keytool", "ec", "web")
    issue(site, "new.pem", length=3)
    paste(site, site.key("cert import new.pem --key web", REFUSED))
    assert len(stored(site)) == 3


def test_a_key_file_of_bind_is_not_offered_to_be_stored_as_a_secret(site):
    Path("zone.private").write_text("Private-key-format: v1.3\nAlgorithm: 13 (ECDSAP256SHA256)\nPrivateKey: AAAA\n")
    assert "DNSSEC key" in site.key("import zone.private --label zone --kind generic", (ExitCode.USAGE,)).err


def test_a_printed_name_that_begins_with_an_equals_sign_is_quoted_for_zsh(site):
    site.plant("ec", "=1+1")
    assert "--key '=1+1'" in site.key("cert export =1+1", REFUSED).err


def test_a_shorter_renewal_is_not_taken_for_the_older_certificate(site):
    site.plant("ec", "web")
    issue(site, "old.pem", ca=OutsideCa("Earlier", now=datetime.now(UTC) - timedelta(days=100)), days=400)
    issue(site, "new.pem", days=90)
    site.key("cert import old.pem --key web --label old")
    site.key("cert import new.pem --key web")
    assert "warning" not in site.key("cert export web").err
    assert "key cert export web" in site.key("cert export old").err


def test_the_placeholder_of_keytool_is_not_the_newest_certificate(site):
    site.plant_as("pkcs11-tool", "ec", "web")
    issue(site, "new.pem", ca=OutsideCa("Backdating", now=datetime.now(UTC) - timedelta(hours=1)), days=30)
    site.key("cert import new.pem --key web --label new")
    assert "newest" not in site.key("delete 'pkcs11:object=web;type=cert' --dry-run").out


@pytest.mark.parametrize(
    ("subject", "is_warned"), [("CN=www.example.com", True), ("/O=A/CN=localhost", True), ("CN=Example Root CA", False)]
)
def test_only_a_host_name_needs_an_alternative_name(site, subject, is_warned):
    site.plant("ec", "web")
    assert ("(SAN)" in site.key(f"csr web --subject '{subject}'").err) is is_warned


@pytest.mark.parametrize("url", ["http://", "http:///ca.crl", "http://a.test/1.crl,http://b.test/1.crl"])
def test_an_address_that_no_client_can_fetch_is_not_signed(web, url):
    Path("web.csr").write_text(web.key("csr web --subject CN=web").out)
    assert "invalid URL" in web.key(f"issue web web.csr --crl-url {url}", (ExitCode.USAGE,)).err


@pytest.fixture
def storage_off(web, monkeypatch):
    """Both libraries hide certificates."""
    for name in ("alpha", "beta"):
        token = web.world.real[name]
        find = token.objects.find
        monkeypatch.setattr(token, "stores_certificates", False)
        monkeypatch.setattr(
            token.objects, "find", lambda *words, find=find: [key for key in find(*words) if not key.der]
        )
    return web


@pytest.mark.parametrize(
    ("line", "code"),
    [
        ("cert list", 0),
        ("show web", 0),
        ("delete web --now test --dry-run", 0),
        ("rotate web --rename-old old --dry-run", 0),
        ("copy web --dry-run", 0),
        ("cert export web", ExitCode.CONFLICT),
        ("cert export root", ExitCode.CONFLICT),
        ("cert import new.pem --key web --replace", ExitCode.CONFLICT),
    ],
)
def test_a_host_with_storage_off_says_how_to_turn_it_on(storage_off, line, code):
    assert "--enable-certificate-storage" in storage_off.key(line, (code,)).err


def test_a_host_that_finds_certificates_has_read_them_whatever_its_setting(web, monkeypatch):
    monkeypatch.setattr(web.world.real["alpha"], "stores_certificates", False)
    assert "storage" not in web.key("cert list").err


def test_the_dry_run_of_a_copy_refuses_a_target_with_storage_off(web, monkeypatch):
    monkeypatch.setattr(web.world.real["beta"], "stores_certificates", False)
    assert "certificate storage is off" in web.key("copy web 'pkcs11:object=web;type=cert' --dry-run", REFUSED).out


@pytest.mark.parametrize(
    ("line", "code", "words"),
    [
        ("show web", 0, "certificates were not checked"),
        ("delete web --now test --dry-run", 0, "certificates were not checked"),
        ("rename web other --pair --dry-run", 0, "certificates were not checked"),
        ("copy web --dry-run", 0, "certificates were not checked"),
        ("cert list", ExitCode.DEVICE, "cannot read the stored certificates"),
    ],
)
def test_work_with_keys_goes_on_if_the_search_for_certificates_fails(web, monkeypatch, line, code, words):
    objects = web.world.real["alpha"].objects
    find = objects.find

    def failing(template, most=None):
        if template == {"class": 1}:
            raise DeviceError("the token refused", "the call failed", ckr="CKR_FUNCTION_FAILED")
        return find(template, most)

    monkeypatch.setattr(objects, "find", failing)
    assert words in web.key(line, (code,)).err


def test_the_form_of_the_terminal_ui_renews_and_shows_the_way_back(web):
    filled = {"file": ("new.pem",), "key": ("web",), "replace": ("true",), "on": ("alpha",)}
    answer = forms.fill(web.world.hsmctl(), forms.form(["key", "cert", "import"]), filled)
    assert "to go back" in " ".join(answer.summary.notes if answer.summary else answer.lines)
    assert stored(web) == only("web", "new.pem")


def test_no_certificate_is_replaced_during_a_hold(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in ("ca-key.pem", "ca-cert.pem", "renewed.pem"):
        (tmp_path / name).touch(0o600)
        (tmp_path / name).write_bytes(scenes._files()[name])
    world = ServiceWorld(tmp_path)
    with world.real.stack:
        for line in scenes.WITH_CERTIFICATE:
            world.do(line)
        world.as_cloudhsm()
        world.do(scenes.HOLD)
        assert "on hold" in world.do("key cert import renewed.pem --key ca --replace", ExitCode.CONFLICT).err


@pytest.fixture
def replica(scene_world):
    return connect(scene_world).replicas.for_keys(scene_world.plane.held[CLUSTER])[0]


def test_a_renewal_stores_no_certificate_in_a_cluster_of_the_old_type(scene_world, replica):
    renewal = SimpleNamespace(
        replacement=usable("new"), certificate=CHAIN, replica=replace(replica, hsm_type="hsm1.medium")
    )
    with pytest.raises(UsageError, match="certificate storage requires"):
        connect(scene_world).use(CertificateRenewal).run(renewal, chain=False, seconds=60)
