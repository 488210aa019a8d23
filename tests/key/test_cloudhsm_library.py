"""Keys on a token that has the mechanisms and the limits of CloudHSM's SDK 5.18."""

import hashlib
import sys
from pathlib import Path

import pytest
from asn1crypto.core import load
from cryptography.hazmat.primitives.serialization import (
    load_pem_public_key,
)
from support.judges import verify_request
from support.key import cloudhsm_library
from support.key.key_token import working_in

from hsmctl.base.errors import ExitCode
from hsmctl.key.io.public_keys import ml_dsa_public_key


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    with working_in(tmp_path_factory.mktemp("sdk"), agent=(sys.executable, cloudhsm_library.__file__)) as world:
        world.key("generate ed25519 --label ed", says="EDWARDS Ed25519")
        world.key("generate aes --label data --extractable")
        yield world


def test_ed25519_signs_and_has_the_fingerprint_of_other_tokens(world):
    public = load_pem_public_key(world.made("export ed"))
    Path("signature").write_bytes(world.made("sign ed in", b"hello"))
    public.verify(Path("signature").read_bytes(), b"hello")
    world.key("verify ed in --signature signature")
    verify_request(world.made("csr ed --subject CN=ed"))
    assert hashlib.sha256(b"\4 " + public.public_bytes_raw()).hexdigest() in world.key("find ed -o wide").out


def test_ed25519_proves_itself_as_on_other_tokens(world):
    proofs = [key.proof.how for key in world.real["alpha"].prove(bytes(32)).keys if key.identity.label == b"ed"]
    assert sorted(proofs) == ["", "sign 0x1057"]


def test_ml_dsa_uses_the_vendors_mechanisms(world):
    world.key("generate ml-dsa --label ml-dsa", says="ML-DSA")
    Path("signature").write_bytes(world.made("sign ml-dsa in", b"hello"))
    assert "is valid" in world.key("verify ml-dsa in --signature signature").out


def test_an_ml_dsa_public_key_is_exported_from_both_forms():
    der = ml_dsa_public_key(bytes(1952))
    assert (load(der, strict=True)[0][0].dotted, ml_dsa_public_key(der)) == ("2.16.840.1.101.3.4.3.18", der)


def test_plain_ecdh_names_the_setting_and_works_with_it(world):
    world.key("generate ec --label agree --for agree")
    world.key("export agree --out peer")
    world.key("derive agree --peer peer --out out", ExitCode.DEVICE, "--enable-ecdh-without-kdf")
    Path("ecdh-without-kdf").touch()
    assert len(world.made("derive agree --peer peer")) == 32


@pytest.mark.parametrize(("algorithm", "size"), [("aes-gcm", 16_000), ("aes-cbc", 50_000), ("aes-ctr", 50_000)])
def test_encryption_keeps_to_the_limits(world, algorithm, size):
    line = f"data in --algorithm {algorithm}"
    assert world.made(f"decrypt {line}", world.made(f"encrypt {line}", bytes(size))) == bytes(size)


def test_what_cloudhsm_does_not_take_is_named(world):
    world.key("sign ed /dev/zero", ExitCode.USAGE, "at most 16,000 bytes")
    world.key("encrypt data /dev/null --algorithm aes-gcm --iv-length 16 --out out", ExitCode.USAGE, "generates the")
    assert not Path("out").exists()


def test_keys_are_wrapped_with_the_vendors_mechanisms(world):
    world.key("generate aes --label kek --for kek")
    assert [len(world.made(f"wrap data --by kek --algorithm {each}")) for each in ("aes-kw", "aes-kwp")] == [40, 40]
    tried = {each.mechanism: each.ended for each in world.real["alpha"].objects.probe()}
    assert tried["CLOUDHSM_EDDSA"] == "ok"
    assert tried["AES_GCM"] == "ok"
    assert "AES_KEY_WRAP" not in tried
