"""A key command refuses a result that would not work, and warns of an option that does nothing."""

import base64
import json
import shlex
from dataclasses import replace
from pathlib import Path

import pytest
from support.command_run import hsmctl
from support.judges import is_certificate_valid
from support.key.key_token import tool, working_in
from support.world import World, aes

from hsmctl.base.errors import DeviceError, ExitCode
from hsmctl.token.io.agent_requests import TokenUses
from hsmctl.token.rules.mechanism import Mechanism

SECRET = bytes(range(100, 132))


def openssl(line):
    return tool(Path.cwd(), "openssl", *shlex.split(line))


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    with working_in(tmp_path_factory.mktemp("results")) as world:
        for name in ("root", "issuing", "leaf"):
            openssl(f"genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out {name}.key")
        Path("message").write_text("release")
        for line in (
            "import issuing.key --label issuing",
            "generate aes --label data --extractable",
            "generate aes --label kek --for kek --extractable",
            "generate rsa --label rsa-kek --for kek --extractable",
            "generate aes --label fixed --attr modifiable=false",
            "generate aes --label off",
            "disable off",
            "generate ed25519 --label edwards",
            "sign edwards message --out signature",
            "generate ec --label agree --for agree",
            "export agree --out peer.pem",
        ):
            world.key(line)
        yield world


@pytest.mark.parametrize(
    ("restriction", "subject", "name", "is_valid"),
    [
        ("nameConstraints=permitted;DNS:a.test", "CN=b.test", "DNS:www.A.test", True),
        ("nameConstraints=permitted;DNS:a.test", "CN=x", "DNS:aa.test", False),
        ("nameConstraints=permitted;DNS:.a.test", "CN=x", "DNS:a.test", False),
        ("nameConstraints=excluded;DNS:a.test", "CN=x", "DNS:a.test", False),
        ("nameConstraints=permitted;DNS:a.test", "CN=b.test", "IP:10.0.0.1", False),
        ("nameConstraints=permitted;DNS:a.test", "CN=x", "IP:10.0.0.1", True),
        ("nameConstraints=permitted;IP:10.0.0.0/255.0.0.0", "CN=x", "IP:10.0.0.1", True),
        ("nameConstraints=permitted;IP:10.0.0.0/255.0.0.0", "CN=x", "IP:::1", False),
        ("nameConstraints=permitted;email:a.test", "CN=x", "email:ann@a.test", True),
        ("nameConstraints=permitted;email:a.test", "emailAddress=ann@b.a.test", "DNS:a.test", False),
        ("nameConstraints=permitted;URI:.a.test", "CN=x", "URI:spiffe://b.a.test/web", True),
        ("nameConstraints=permitted;URI:a.test", "CN=x", "URI:spiffe://b.test/a.test", False),
        ("nameConstraints=permitted;dirName:part\n[part]\nO=Acme", "O=acme/CN=x", "DNS:a.test", True),
        ("nameConstraints=permitted;dirName:part\n[part]\nO=Acme", "O=Other/CN=x", "DNS:a.test", False),
        ("nameConstraints=permitted;dirName:part\n[part]\nO=Other", "O=Other/CN=x", "DNS:a.test", False),
        ("extendedKeyUsage=serverAuth", "CN=x", "DNS:a.test", True),
        ("extendedKeyUsage=clientAuth,anyExtendedKeyUsage", "CN=x", "DNS:a.test", False),
    ],
)
def test_a_certificate_is_issued_exactly_if_openssl_accepts_it(world, restriction, subject, name, is_valid):
    Path("root.cnf").write_text(f"basicConstraints=critical,CA:TRUE\n{restriction}\n")
    openssl("x509 -new -key root.key -subj /CN=Root -extfile root.cnf -out root.pem")
    openssl("req -x509 -key issuing.key -subj /O=Acme/CN=ca.test -CA root.pem -CAkey root.key -out issuing.pem")
    openssl(f"req -new -key leaf.key -subj /{subject} -addext subjectAltName={name} -out leaf.csr")
    openssl("x509 -req -in leaf.csr -copy_extensions copy -CA issuing.pem -CAkey issuing.key -out leaf.pem")
    assert is_certificate_valid("leaf.pem", "root.pem", "-purpose sslserver -untrusted issuing.pem") == is_valid
    Path("chain.pem").write_text(Path("issuing.pem").read_text() + Path("root.pem").read_text())
    if is_valid:
        world.key("issue issuing leaf.csr --ca-cert chain.pem", says=name.partition(":")[2])
    else:
        world.key("issue issuing leaf.csr --ca-cert chain.pem", ExitCode.CONFLICT, "clients would reject")


@pytest.mark.parametrize(
    ("line", "code", "says"),
    [
        ("rotate off --label next", ExitCode.CONFLICT, "key enable off"),
        ("rotate fixed --rename-old retired", ExitCode.CONFLICT, "cannot be renamed"),
        ("rotate fixed --label next --disable-old", ExitCode.CONFLICT, "cannot be disabled"),
        ("wrap kek --by kek --out none", ExitCode.USAGE, "with itself"),
        ("wrap rsa-kek --by rsa-kek --out none", ExitCode.USAGE, "with itself"),
        ("selfsign issuing --subject '' --host a.test", ExitCode.USAGE, "the subject is empty"),
        ("csr issuing --subject ''", ExitCode.USAGE, "the subject is empty"),
        ("import unpadded --kind generic --label next", ExitCode.USAGE, "--encoding base64"),
    ],
)
def test_what_would_not_work_is_refused_before_any_change(world, line, code, says):
    Path("unpadded").write_bytes(base64.b64encode(SECRET).rstrip(b"="))
    before = set(world.real["alpha"].inventory().keys)
    world.key(line, code, says)
    assert set(world.real["alpha"].inventory().keys) == before


def test_wrapping_a_key_with_a_second_import_of_it_is_left_to_the_token(world):
    """SoftHSM lacks this mechanism; the slow table of key verbs wraps such a key in the lab."""
    openssl("genpkey -algorithm RSA -pkeyopt rsa_keygen_bits:2048 -out twice.key")
    openssl("pkey -in twice.key -pubout -out twice.pub")
    world.key("import twice.key --label first-import --extractable")
    world.key("import twice.key --label second-import --for kek")
    world.key("import twice.pub --label second-import --for kek")
    world.key("wrap first-import --by second-import --algorithm rsa-aes --out none", ExitCode.DEVICE, "CKR_")
    world.key("set pkcs11:object=second-import;type=private unwrap=false")
    world.key("wrap first-import --by second-import --out none", ExitCode.USAGE, "with itself")


def test_an_unrelated_key_with_the_same_label_is_no_second_unwrapper(world):
    world.key("generate rsa --label namesake --id 7a01 --for kek --extractable")
    world.key("generate aes --label namesake --id 7a02 --for kek --allow-duplicate")
    world.key("wrap id:7a01 --by id:7a01 --out none", ExitCode.USAGE, "with itself")


@pytest.mark.parametrize(
    ("line", "option"),
    [
        ("sign edwards message", "--hash sha256"),
        ("verify edwards message --signature signature", "--hash sha512"),
        ("csr edwards --subject CN=a", "--hash sha512"),
        ("encrypt data message --algorithm aes-gcm --out out", "--hash sha1"),
        ("wrap data --by kek --out out", "--hash sha1"),
        ("derive agree --peer peer.pem --out out", "--bits 256"),
        ("derive agree --peer peer.pem --out out", "--for data"),
        ("derive agree --peer peer.pem --out out", "--id 01"),
        ("import peer.pem --label peer --allow-duplicate", "--passphrase-file pin"),
        ("set data sign=false --dry-run", "--admin ann"),
        ("set data sign=false --dry-run", "--bundle out"),
        ("disable data --dry-run", "--bundle out"),
        ("enable off --dry-run", "--bundle out"),
        ("rename data next --dry-run", "--bundle out"),
        ("rotate data --label next --dry-run", "--bundle out"),
    ],
)
def test_an_option_without_effect_gets_a_warning(world, line, option):
    Path("out").unlink(missing_ok=True)
    assert "no effect" not in world.key(line).err
    Path("out").unlink(missing_ok=True)
    assert f"warning: {option.split()[0]} has no effect" in world.key(f"{line} {option}").err


def test_an_attribute_keeps_the_purpose_of_a_web_key(world):
    Path("kek.jwk").write_text(json.dumps({"kty": "oct", "alg": "A256KW", "k": base64.b64encode(SECRET).decode()}))
    imported = world.key("import kek.jwk --label web-kek --attr destroyable=true -o json")
    assert "wrap" in imported.document["data"]["key"]["attributes"]
    world.key("import kek.jwk --label web-mac --attr sign=true", says="only the uses of --attr")


def test_a_decryption_that_cannot_fail_gets_no_tick(world):
    world.key("encrypt data message --algorithm aes-ctr --out sealed")
    assert world.key("decrypt fixed sealed --algorithm aes-ctr --out garbage").out.startswith("?")


def test_a_rotation_says_that_the_new_key_is_not_trusted():
    world = World([replace(aes("kek"), attributes=frozenset({"wrap", "trusted"}))])
    assert "key set next trusted=true" in hsmctl(world, "key", "rotate", "kek", "--label", "next", "--dry-run").out


def test_an_iv_of_zeros_is_refused_unless_it_was_given():
    uses = TokenUses(lambda *_: {"data": "01", "iv": "00" * 12}, tuple)
    assert uses.use("decrypt", aes("data"), Mechanism(name="AES_GCM", iv=bytes(12)), b"").data == b"\1"
    with pytest.raises(DeviceError, match="IV of zeros"):
        uses.use("encrypt", aes("data"), Mechanism(name="AES_GCM"), b"")
