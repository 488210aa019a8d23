"""A key, its public half and its certificates: which part each verb takes, and what it says about the others."""

import json
import os
import re
import shutil
import subprocess
import zipfile
from pathlib import Path

import pytest
from support.key.key_sites import TOOLS, token_site
from support.key.key_token import HeldTokens, TokenWorld, tool
from support.token.softhsm_token import MODULE, PASSWORD, USER

from hsmctl.base.errors import ExitCode, Partial
from hsmctl.key.creating.labels import read_back
from hsmctl.token.rules.replica import Replica

REFUSED = (ExitCode.CONFLICT,)


@pytest.fixture
def site(tmp_path):
    with token_site(tmp_path) as site:
        Path("message").write_text("release")
        yield site


def objects(site, on=""):
    return sorted((row["object_class"], row["label"]) for row in site.rows(on))


def follow(site, ran, verb):
    """Run every suggested command with this verb."""
    commands = dict.fromkeys(re.findall(rf"hsmctl key ({verb} .*)", ran.out + ran.err))
    assert commands, ran.out + ran.err
    for command in commands:
        site.key(command + (" --now test" if verb == "delete" else ""))


def test_an_alias_deletes_only_the_certificate_and_names_the_key(site):
    site.plant_as("keytool", "ec", "jars")
    ran = site.key("delete jars --pair --now test")
    assert objects(site) == [("private-key", "")]
    assert "hsmctl key delete" not in ran.out + ran.err
    (name,) = set(re.findall(r"its name is then (\S+)", ran.out + ran.err))
    site.key(f"delete {name} --now test")
    assert objects(site) == []


def test_a_doubled_alias_deletes_nothing(site):
    site.plant_as("keytool", "ec", "jars")
    site.key("selfsign jars --subject CN=new --out new.crt")
    assert "--replace" in site.key("cert import new.crt --key jars", REFUSED).err
    site.key("cert import new.crt --key jars --allow-duplicate")
    site.key("delete jars --now test", REFUSED)


@pytest.mark.parametrize("line", ["set jars id=0a01", "copy jars"])
def test_an_alias_stays_with_its_key(site, line):
    site.plant_as("keytool", "ec", "jars")
    site.key(line)
    site.key("sign jars message", on="beta" if line == "copy jars" else "")


def test_an_alias_shares_its_name_with_no_other_key(site):
    site.plant_as("keytool", "ec", "jars")
    site.plant("aes", "orders")
    site.key("rename jars orders", REFUSED)
    site.key("rename jars orders --allow-duplicate")
    assert "2 objects match" in site.key("disable orders", REFUSED).err


def test_a_certificate_with_a_label_of_its_own_is_not_taken_for_its_key(site):
    site.plant_as("pkcs11-tool", "ec", "web")
    site.plant("aes", "orders")
    site.key("rename pkcs11:object=web;type=cert old")
    assert "private key web would still work" in site.key("disable old orders", REFUSED).err
    assert "the certificate old stays" in site.key("delete web --pair --now test --dry-run").out


def test_a_filter_enables_what_it_has_disabled(site):
    site.plant_as("pkcs11-tool", "ec", "web")
    site.key("disable --filter web")
    site.key("enable --filter web")
    site.key("sign web message")


def test_a_rename_and_a_copy_say_how_to_include_the_certificate(site):
    site.plant_as("pkcs11-tool", "ec", "web")
    follow(site, site.key("rename web shop --pair"), "rename")
    follow(site, site.key("copy shop"), "copy")
    assert "certificate shop" not in site.key("copy shop --if-missing --dry-run -o json").out
    assert objects(site, "beta") == [("certificate", "shop"), ("private-key", "shop"), ("public-key", "shop")]


def test_the_advice_for_a_key_without_an_id_leaves_one_certificate(site):
    name = site.plant_as("cloudhsm-cli", "ec", "web", certified=False)
    site.key(f"selfsign {name} --subject CN=web --out web.crt")
    follow(site, site.key(f"cert import web.crt --key {name}"), "set")
    assert len({row["key_id"] for row in site.rows()}) == 1
    site.key(f"rotate {name} --rename-old old")
    assert [label for kind, label in objects(site) if kind == "certificate"] == ["old"]


def test_a_rotation_retires_certificates_with_and_without_the_id(site):
    site.plant_as("pkcs11-tool", "ec", "web")
    site.key("cert export web --out web.crt")
    site.key("set web id=0a01 --pair")
    site.key("cert import web.crt --key web --allow-duplicate")
    site.key("rotate web --rename-old old")
    assert objects(site).count(("certificate", "old")) == 2


def test_a_chain_gets_the_label_that_was_asked_for(site):
    site.plant("ec", "web")
    site.key("selfsign web --subject CN=web --out web.crt")
    for label in ("--label first", "--label second", "--label second", ""):
        site.key(f"cert import web.crt --key web --chain {label}")
    assert [label for kind, label in objects(site) if kind == "certificate"] == ["first", "second"]


@pytest.mark.parametrize(
    "line", ["rename web ''", "import web.pem --label ''", "import web.pem --label '' --if-missing"]
)
def test_an_empty_label_is_refused(site, line):
    site.plant("ec", "web")
    site.key("export web --out web.pem")
    assert "the label is empty" in site.key(line, (ExitCode.USAGE,)).err


def test_a_copied_aes_key_is_rotated(site):
    site.plant("aes", "data")
    site.key("copy data")
    ran = site.key("rotate data --label next", on="beta")
    assert "the new key has 256 bits" in ran.out + ran.err


def test_a_creation_that_cannot_withdraw_says_so(site):
    site.plant("aes", "web")
    site.key("generate aes --label web --id 0a --allow-duplicate --attr destroyable=false")
    token = site.world.real["alpha"]
    with pytest.raises(Partial, match="exists too"):
        read_back(Replica(name="alpha"), token, token.objects.find({"id": b"\x0a"}), ())


@pytest.mark.parametrize(
    ("attribute", "line", "why"),
    [
        ("encrypt=true", "set data encrypt=false extractable=true", "extractable cannot become true"),
        ("modifiable=false", "disable other data", "not modifiable"),
        ("destroyable=false", "delete other data --now test", "not destroyable"),
    ],
)
def test_what_is_known_to_fail_changes_nothing(site, attribute, line, why):
    site.key("generate aes --label other")
    site.key(f"generate aes --label data --attr {attribute}")
    before = site.rows()
    assert why in site.key(line, REFUSED).err
    assert site.rows() == before


def test_a_change_that_the_token_stops_says_what_it_has_set(site):
    site.key("generate aes --label data --extractable")
    ran = site.key("set data extractable=false encrypt=false trusted=true", (ExitCode.PARTIAL,))
    assert "only encrypt could be set" in ran.err
    assert "extractable" in site.rows()[0]["attributes"]


@pytest.mark.parametrize("maker", TOOLS)
def test_a_stored_ca_certificate_makes_a_ca_key(site, maker):
    def rule():
        return json.loads(site.key("lint --rule KY-02 -o json").out)["data"]["rules"][0]

    name = site.plant_as(maker, "ec", "top")
    assert rule()["outcome"] == "not-applicable"
    site.key(f"selfsign {name} --subject CN=Top --ca --out top.crt")
    site.key(f"cert import top.crt --key {name} --label anchor")
    assert rule()["outcome"] == "broken"


@pytest.mark.parametrize("encoding", ["utf-8", "latin-1"])
def test_a_line_of_text_outside_ascii_needs_its_encoding(site, encoding):
    Path("secret").write_text("correct§horse§battery§staple\n", encoding)
    assert "which encoding" in site.key("import secret --kind generic --label hook", (ExitCode.USAGE,)).err


@pytest.mark.parametrize(("subject", "shown"), [("/CN=Müller", "CN=Müller"), ("/L=Unknown", "C=Unknown")])
def test_a_certificate_of_an_older_tool_is_read_without_warnings(site, subject, shown):
    Path("old.cnf").write_text("[req]\nstring_mask = nombstr\ndistinguished_name = name\n[name]\n")
    request = "openssl req -x509 -config old.cnf -utf8 -newkey ed25519 -nodes -keyout key -set_serial 0 -outform der"
    der = tool(Path.cwd(), *request.split(), "-subj", subject)
    Path("old.der").write_bytes(der.replace(bytes.fromhex("0603550407"), bytes.fromhex("0603550406")))  # L becomes C
    site.key("cert import old.der --label old --chain")
    assert shown in site.key("cert list").out


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("keytool"), reason="needs keytool")
def test_a_keystore_with_a_secret_key_is_recognized(site):
    line = "keytool -genseckey -keyalg AES -keysize 256 -keystore aes.p12 -storepass changeit"
    tool(Path.cwd(), *line.split())
    Path("pass").touch(0o600)
    Path("pass").write_text("changeit")
    assert "secret keys" in site.key("import aes.p12 --label aes --passphrase-file pass", (ExitCode.USAGE,)).err


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("jarsigner"), reason="needs jarsigner")
@pytest.mark.parametrize("algorithm", ["RSA -keysize 2048", "EC"])
def test_jarsigner_follows_a_rename_and_stops_after_disabling(tmp_path, algorithm):
    world = TokenWorld(tmp_path, ("alpha",))
    world.real.stack.close()
    environment = {
        **os.environ,
        "SOFTHSM2_CONF": str(tmp_path / "alpha" / "softhsm2.conf"),
        "PIN": f"{USER}:{PASSWORD}",
    }
    (tmp_path / "token.cfg").write_text(f"name = alpha\nlibrary = {MODULE}\nslotListIndex = 0\n")
    with zipfile.ZipFile(tmp_path / "app.jar", "w") as jar:
        jar.writestr("hello.txt", "hello")

    def java(line):
        provider = "-keystore NONE -storetype PKCS11 -addprovider SunPKCS11 -providerArg token.cfg -storepass:env PIN"
        return subprocess.run(f"{line} {provider}".split(), cwd=tmp_path, env=environment, check=False).returncode

    def change(line):
        world.real = HeldTokens(tmp_path, ("alpha",), fresh=False)
        with world.real.stack:
            world.key(line)

    assert java(f"keytool -genkeypair -alias jars -dname CN=jars,C=Unknown -keyalg {algorithm}") == 0
    change("rename jars releases --pair")
    assert java("keytool -list -alias releases") == 0
    assert java("jarsigner app.jar releases") == 0
    change("disable releases --pair")
    assert java("jarsigner app.jar releases") != 0
    change("enable releases --pair")
    assert java("jarsigner app.jar releases") == 0
