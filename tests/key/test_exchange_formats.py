"""Files that other people bring or must read: keystores, JSON Web Keys and wrapped keys, checked by OpenSSL."""

import base64
import json
import re
import shlex
from dataclasses import replace
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey
from cryptography.hazmat.primitives.keywrap import aes_key_unwrap_with_padding
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from support.changes.ordinary_world import usable
from support.key.key_token import tool, working_in

from hsmctl.base.errors import ExitCode, UsageError
from hsmctl.key.io.jwk import jwk_with_metadata
from hsmctl.key.using.exporting import _web_key

SECRET = bytes(range(1, 33))
NEW_EC = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"


def openssl(line, stdin=b""):
    return tool(Path.cwd(), "openssl", *shlex.split(line), stdin=stdin)


def keystore(name):
    """A PFX file whose chain is out of order and has a stranger."""
    openssl(f"req -x509 {NEW_EC} -keyout {name}.key -out {name}.crt -subj /CN={name} -CA sub.crt -CAkey sub.key")
    export = f"-inkey {name}.key -in {name}.crt -certfile others.pem -passout 'pass:correct horse'"
    openssl(f"pkcs12 -export {export} -out {name}.pfx")


def labels(world):
    return sorted(key.identity.label for key in world.real["alpha"].inventory().keys)


def has_private(world):
    rows = world.key("cert list -o json").document["data"]["certificates"]
    return {row["label"]: row["has_private"] for row in rows}


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    with working_in(tmp_path_factory.mktemp("exchange")) as world:
        openssl(f"req -x509 {NEW_EC} -keyout root.key -out root.crt -subj /CN=root")
        openssl(f"req -x509 {NEW_EC} -keyout sub.key -out sub.crt -subj /CN=sub -CA root.crt -CAkey root.key")
        openssl("req -x509 -newkey rsa:2048 -nodes -keyout partner.key -out partner.crt -subj /CN=partner")
        Path("others.pem").write_text("".join(Path(f"{name}.crt").read_text() for name in ("root", "partner", "sub")))
        Path("pass").write_text("correct horse")
        Path("pass").chmod(0o600)
        Path("secret").write_bytes(SECRET)
        world.key("import secret --kind aes --label data --extractable")
        world.key("generate ec --label signer --extractable")
        world.key("generate ec --label agree --for agree")
        yield world


def test_a_keystore_brings_its_key_and_chain_and_issuers_are_stored_once(world):
    for name in ("shop", "blog"):
        keystore(name)
        ran = world.key(f"import {name}.pfx --label {name} --passphrase-file pass -o json", says="left out 1 cert")
        stored = [row["label"] for row in ran.document["data"]["certificates"]]
        assert stored == [name, "shop-ca-1", "shop-ca-2"]
        assert "type=private" in world.key(f"show {name} -o name").out
    assert world.made("cert export shop-ca-1") == Path("sub.crt").read_bytes()
    assert (has_private(world)["blog"], has_private(world)["shop-ca-1"]) == (True, False)


def test_an_rsa_key_with_its_certificate_exports_its_public_key(world):
    Path("both.pem").write_text(Path("partner.crt").read_text() + Path("partner.key").read_text())
    world.key("import both.pem --label both")
    assert world.made("export both") == openssl("pkey -in partner.key -pubout")


def test_a_refused_import_leaves_nothing(world):
    keystore("taken")
    world.key("cert import partner.crt --label taken-ca-1")
    openssl(f"req -x509 {NEW_EC} -keyout lone.key -out lone.crt -subj /CN=lone -CA partner.crt -CAkey partner.key")
    openssl("req -x509 -key partner.key -out renewed.crt -subj /CN=partner")
    Path("lone.pem").write_text("".join(Path(name).read_text() for name in ("lone.key", "lone.crt", "renewed.crt")))
    before = labels(world)
    world.key("import lone.pem --label taken", ExitCode.CONFLICT, "label taken-ca-1 is already in use")
    assert labels(world) == before


def test_an_interrupted_import_is_completed_as_the_hint_says(world):
    keystore("half")
    world.key("import half.crt --label half --id 0a0b")
    line = "import half.pfx --label half --passphrase-file pass"
    world.key(line, ExitCode.CONFLICT, "add --id 0a0b")
    world.key(f"{line} --id 0a0b")
    assert labels(world).count(b"half") == 3


@pytest.mark.parametrize("kind", ["rsa", "ec"])
def test_a_certificate_is_joined_to_a_key_without_an_id(world, kind):
    world.key(f"generate {kind} --label {kind}-key")
    token = world.real["alpha"]
    for key in token.objects.find({"label": f"{kind}-key".encode()}):
        token.objects.change(key, {"id": b""})
    certificate = world.made(f"selfsign {kind}-key --subject CN=bare")
    Path("bare.crt").write_bytes(certificate)
    world.key(f"cert export {kind}-key", ExitCode.CONFLICT, f"hsmctl key cert import FILE --key {kind}-key")
    world.key(f"cert import bare.crt --label {kind}-cert --key {kind}-key", says=f"key set {kind}-key id=")
    assert has_private(world)[f"{kind}-cert"]
    assert world.made(f"cert export {kind}-key") == certificate

    key_id = kind.encode()
    world.key(f"set {kind}-key id={key_id.hex()} --pair")
    world.key(f"cert import bare.crt --label {kind}-cert --key {kind}-key --allow-duplicate")
    assert len(token.objects.find({"id": key_id})) == 3
    assert world.made(f"cert export {kind}-key") == certificate


def test_a_new_id_is_hex_and_no_other_key_has_it(world):
    world.key("generate aes --label first --id 0b01")
    world.key("generate aes --label second --id 0b02")
    world.key("set second id=0b01", ExitCode.CONFLICT, "first has this id")
    for value in ("", "xyz", "00" * 129):
        world.key(f"set second id={value}", ExitCode.USAGE, "1 to 128 bytes in hex")
    world.key("set second id=0x0b03", says="find the key by the id 0b02 stop working")


@pytest.mark.parametrize(
    ("key", "algorithm"), [("ec --size P-384", "ecdsa-with-SHA384"), ("rsa --size 2304", "sha256WithRSAEncryption")]
)
def test_the_default_hash_fits_the_curve(world, key, algorithm):
    world.key(f"generate {key} --label {algorithm}")
    assert algorithm.encode() in openssl("x509 -text", world.made(f"selfsign {algorithm} --subject CN=x"))
    assert algorithm.encode() in openssl("req -text", world.made(f"csr {algorithm} --subject CN=x"))


def test_a_certificate_takes_the_label_of_its_key(world):
    world.key("generate ec --label named")
    world.key("selfsign named --subject CN=named --out named.crt")
    world.key("cert import named.crt", ExitCode.USAGE, "add --key KEY or --label NAME")
    world.key("cert import named.crt --key named")
    assert has_private(world)["named"]


def test_the_kid_is_the_thumbprint_of_rfc_8037():
    public = Ed25519PublicKey.from_public_bytes(
        base64.urlsafe_b64decode("11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo=")
    )
    jwk = jwk_with_metadata(public, "", signs=True)
    assert (jwk["kid"], jwk["alg"], jwk["use"]) == ("kPrK_qmxVWaYVA9wwBF6Iuo3vVzz7TxHCTwXBygrS4k", "EdDSA", "sig")


def test_several_keys_make_a_set_that_says_what_each_is_for(world):
    keys = json.loads(world.made("export signer agree signer --format jwk --kid label"))["keys"]
    assert [(key["kid"], key["use"], key["alg"]) for key in keys] == [
        ("signer", "sig", "ES256"),
        ("agree", "enc", "ECDH-ES"),
    ]
    assert json.loads(world.made("export signer --format jwks")) == {
        "keys": [json.loads(world.made("export signer --format jwk"))]
    }


def test_keys_of_a_set_need_distinct_names(world):
    for key_id in ("01", "02"):
        world.key(f"generate ec --label twin --id {key_id} --allow-duplicate")
    world.key("export id:01 id:02 --format jwks --kid label", ExitCode.USAGE, "two entries would have the kid twin")
    assert [key["kid"] for key in json.loads(world.made("export id:01 id:02 --format jwks --kid id"))["keys"]] == [
        "01",
        "02",
    ]


def test_a_secret_for_a_partner_opens_with_the_printed_command(world):
    before = labels(world)
    ran = world.key("wrap data --to partner.crt --out 'for partner'", says="only with sha1")
    openssl(re.search(r"openssl (pkeyutl .*)", ran.err)[1].replace("PRIVATE_KEY", "partner.key"))
    assert Path("key.bin").read_bytes() == SECRET
    assert labels(world) == before
    public = openssl("pkey -in partner.key -pubout -outform der")
    assert openssl("sha256 -r", public).split()[0].decode() in ran.err


def test_a_private_key_for_a_partner_travels_under_an_aes_key(world):
    wrapped = world.made("wrap signer --to partner.crt")
    aes_key = openssl("pkeyutl -decrypt -inkey partner.key -pkeyopt rsa_padding_mode:oaep", wrapped[:256])
    private = aes_key_unwrap_with_padding(aes_key, wrapped[256:])
    assert openssl("pkey -inform der -pubout", private) == world.made("export signer")


def test_an_rsa_key_of_the_token_chooses_the_algorithm(world):
    world.key("generate rsa --label rsa-kek --for kek")
    world.key("wrap data --by rsa-kek --hash sha1 --out by-rsa", says="rsa-oaep")
    world.key("unwrap by-rsa --by rsa-kek --hash sha1 --kind aes --label back", says="under rsa-oaep")


def test_a_short_partner_key_is_refused(world):
    public = rsa.RSAPublicNumbers(65537, (1 << 1023) + 1).public_key()
    Path("short.pem").write_bytes(public.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo))
    world.key("wrap data --to short.pem --out none", ExitCode.USAGE, "too short")


@pytest.mark.parametrize(
    ("line", "code", "says"),
    [
        ("wrap data --out none", ExitCode.USAGE, "give --by KEY or --to FILE"),
        ("wrap data --by data --to partner.crt --out none", ExitCode.USAGE, "give --by KEY or --to FILE"),
        ("wrap data --by partner.crt --out none", ExitCode.CONFLICT, "use --to partner.crt"),
        ("wrap data --to root.crt --out none", ExitCode.USAGE, "ask the partner for an RSA key"),
        ("wrap data --to partner.key --out none", ExitCode.USAGE, "holds 1 private key"),
        ("wrap data --to partner.crt --algorithm aes-kw --out none", ExitCode.USAGE, "needs an AES key"),
        ("wrap data --to partner.crt --hash sha256 --out none", ExitCode.DEVICE, "--hash sha1"),
        ("wrap data --by data --aad 01 --out none", ExitCode.USAGE, "only for aes-gcm"),
        ("unwrap secret --by data --kind aes --label x --algorithm aes-pkcs5-pad", ExitCode.CONFLICT, "only CloudHSM"),
        ("unwrap secret --by data --kind aes --label x --algorithm aes-gcm --iv 01", ExitCode.USAGE, "instead of 12"),
        (f"unwrap secret --by data --kind aes --label x --iv {'01' * 12}", ExitCode.USAGE, "only for aes-gcm"),
        ("export signer --format reference-pem", ExitCode.CONFLICT, "take the key's URI: 'pkcs11:"),
        ("export signer agree --format der --out none", ExitCode.USAGE, "holds one key"),
        ("export signer --alg ES256", ExitCode.USAGE, "only to JSON Web Keys"),
        ("export signer --format jwk --alg RS256", ExitCode.USAGE, "choose from: ES256"),
        ("export data", ExitCode.USAGE, "hsmctl key wrap data --by WRAPPING_KEY --out FILE"),
    ],
)
def test_what_cannot_work_is_refused_with_the_way_on(world, line, code, says):
    before = labels(world)
    world.key(line, code, says)
    assert (labels(world), Path("none").exists()) == (before, False)


@pytest.mark.extended
def test_an_ml_dsa_key_is_not_written_as_jwk():
    with pytest.raises(UsageError, match="ML-DSA"):
        _web_key(None, replace(usable("signer"), key_type="ML-DSA"), "thumbprint", "")
