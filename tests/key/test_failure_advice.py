"""After a failed decryption or unwrap, the hint leads to the options that work; on an HSM of the lab and on SoftHSM."""

from pathlib import Path

import pytest
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric.padding import MGF1, OAEP
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.keywrap import aes_key_wrap, aes_key_wrap_with_padding
from cryptography.hazmat.primitives.serialization import load_pem_public_key
from support.key.key_token import working_in
from support.lab.lone_hsm import Running

from hsmctl.base.errors import DeviceError, ExitCode
from hsmctl.token.rules.mechanism import Mechanism

KEK = bytes(range(32))
SECRET = bytes(range(100, 132))
TOKENS = ("hsm", "soft")


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    hsm = Running(tmp_path_factory.mktemp("lab"))
    with working_in(tmp_path_factory.mktemp("advice"), TOKENS) as world, hsm.open(seconds=600) as token:
        world.real.replace("hsm", token)
        Path("kek").write_bytes(KEK)
        for name in TOKENS:
            world.key(f"import kek --kind aes --label kek --for kek --on {name}")
            world.key(f"generate rsa --label inbox --for data --on {name}")
            public = load_pem_public_key(world.made(f"export inbox --on {name}"))
            Path(f"{name}.java").write_bytes(public.encrypt(SECRET, OAEP(MGF1(hashes.SHA1()), hashes.SHA256(), None)))
        yield world
    hsm.process.stop(5)


def check_value(secret):
    return Cipher(algorithms.AES(secret), modes.CBC(bytes(16))).encryptor().update(bytes(16))[:3].hex()


def wrap_with_pkcs5(secret):
    fill = 8 - len(secret) % 8
    Path("wrapped").write_bytes(aes_key_wrap(KEK, secret + bytes([fill]) * fill))


@pytest.mark.parametrize("name", TOKENS)
@pytest.mark.parametrize("options", ["", "--mgf-hash sha1", "--hash sha1"])
def test_every_failure_with_oaep_of_java_leads_to_local_padding(world, name, options):
    line = f"decrypt inbox {name}.java --algorithm rsa-oaep --on {name}"
    assert "--local-padding" in world.run("key", *f"{line} {options} --out none".split()).err


@pytest.mark.parametrize("name", TOKENS)
def test_local_padding_names_the_hashes_that_fit(world, name):
    line = f"decrypt inbox {name}.java --algorithm rsa-oaep --on {name}"
    fitting = "--hash sha256 --mgf-hash sha1 --local-padding"
    world.key(f"{line} --local-padding --out none", ExitCode.CONFLICT, fitting)
    assert world.made(f"{line} {fitting}") == SECRET


@pytest.mark.parametrize(("kind", "length"), [("aes", 16), ("aes", 24), ("aes", 32), ("generic", 20), ("generic", 32)])
def test_padding_does_not_become_part_of_a_key(world, kind, length):
    wrap_with_pkcs5(SECRET[:length])
    line = f"unwrap wrapped --by kek --kind {kind} --label {kind}-{length} --on hsm"
    world.key(f"{line} --algorithm aes-kw", ExitCode.CONFLICT, "--algorithm aes-pkcs5-pad")
    world.key(f"{line} --algorithm aes-pkcs5-pad", says=f"The key is {kind.upper()}-{8 * length}")


@pytest.mark.parametrize("kind", ["aes", "generic"])
def test_a_key_that_ends_like_one_byte_of_padding_is_taken(world, kind):
    Path("wrapped").write_bytes(aes_key_wrap(KEK, SECRET[:31] + b"\1"))
    world.key(f"unwrap wrapped --by kek --kind {kind} --label one-{kind} --algorithm aes-kw --on hsm", says="-256")


def test_a_token_that_cannot_look_for_padding_warns(world):
    wrap_with_pkcs5(SECRET[:16])
    ran = world.key("unwrap wrapped --by kek --kind aes --label long --algorithm aes-kw --on soft", says="AES-192")
    assert "aes-pkcs5-pad" in ran.err


@pytest.mark.parametrize("name", TOKENS)
def test_an_unwrap_shows_the_check_value(world, name):
    Path("wrapped").write_bytes(aes_key_wrap_with_padding(KEK, SECRET))
    line = f"unwrap wrapped --by kek --kind aes --label checked --for data --on {name}"
    world.key(line, says=f"check value {check_value(SECRET)}")


def test_the_lab_refuses_an_aes_key_of_40_bytes(world):
    token = world.real["hsm"]
    (kek,) = token.objects.find({"label": b"kek"})
    mechanism = Mechanism(name="CLOUDHSM_AES_KEY_WRAP_NO_PAD")
    with pytest.raises(DeviceError, match="CKR_ATTRIBUTE_VALUE_INVALID"):
        token.uses.unwrap(kek, aes_key_wrap(KEK, bytes(40)), mechanism, {"class": 4, "key_type": 0x1F})


def test_the_default_algorithm_names_pkcs5_padding(world):
    wrap_with_pkcs5(SECRET[:16])
    world.key("unwrap wrapped --by kek --kind aes --label none --on soft", ExitCode.DEVICE, "--algorithm aes-pkcs5-pad")
