"""Keys wrapped as cloudhsm-cli does (user guide, AES key wrapping), unwrapped on an HSM of the lab."""

import base64
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.keywrap import aes_key_unwrap, aes_key_wrap, aes_key_wrap_with_padding
from support.key.key_token import working_in
from support.lab.lone_hsm import Running

from hsmctl.base.errors import ExitCode
from hsmctl.key.rules.cli_key_words import unwrap_words
from hsmctl.key.rules.import_templates import ImportOptions
from hsmctl.key.rules.wrap_options import WrapOptions

KEK = bytes(range(32))
SECRET = bytes(range(100, 132))
IV = bytes(range(200, 212))
SEALED = AESGCM(KEK).encrypt(IV, SECRET, b"\x0a")
FILES = {
    "aes-pkcs5-pad": aes_key_wrap(KEK, SECRET + b"\x08" * 8),
    "aes-no-pad": aes_key_wrap(KEK, SECRET),
    "aes-zero-pad": base64.b64encode(aes_key_wrap_with_padding(KEK, SECRET)),
    "cloudhsm-aes-gcm --aad 0a": IV + SEALED,
    "cloudhsm-aes-gcm --aad 0a --tag-bits 64": IV + SEALED[:-8],
    f"aes-gcm --aad 0a --iv {IV.hex()}": SEALED,
}


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    hsm = Running(tmp_path_factory.mktemp("lab"))
    with working_in(tmp_path_factory.mktemp("wraps")) as world, hsm.open(seconds=600) as token:
        world.real.replace("alpha", token)
        Path("kek").write_bytes(KEK)
        world.key("import kek --kind aes --label kek --for kek")
        yield world
    hsm.process.stop(5)


@pytest.mark.parametrize("options", FILES)
def test_the_unwrapped_key_has_the_wrapped_value(world, options):
    Path("wrapped").write_bytes(FILES[options])
    world.key(f"unwrap wrapped --by kek --kind aes --label '{options}' --extractable --algorithm {options}")
    assert aes_key_unwrap(KEK, world.made(f"wrap '{options}' --by kek --algorithm aes-kw")) == SECRET


def test_pkcs5_padding_fills_the_last_block(world):
    Path("odd").write_bytes(SECRET[:29] + b"\xff")
    world.key("import odd --kind generic --encoding raw --label odd --extractable")
    wrapped = world.made("wrap odd --by kek --algorithm aes-pkcs5-pad")
    assert aes_key_unwrap(KEK, wrapped) == SECRET[:29] + b"\xff\2\2"


@pytest.mark.parametrize(
    "data",
    [
        aes_key_wrap(KEK, SECRET),
        aes_key_wrap(KEK, SECRET + b"\2" * 7 + b"\3"),
        aes_key_wrap(SECRET, b"\x08" * 40),
        b"\xff",
    ],
)
def test_another_key_or_padding_is_refused(world, data):
    Path("wrapped").write_bytes(data)
    line = "unwrap wrapped --by kek --kind generic --label none --algorithm aes-pkcs5-pad"
    world.key(line, ExitCode.DEVICE, "wrong key or algorithm")


def test_the_parameters_of_gcm_reach_cloudhsm_cli():
    mechanism = WrapOptions(aad=b"\x0a", tag_bits=96).mechanism("cloudhsm-aes-gcm")
    wanted = ImportOptions(label=b"new", key_id=b"\1")
    words = unwrap_words(mechanism, {"key_type": 0x1F, "label": wanted.label, "id": wanted.key_id}, wanted.access)
    assert words[:5] == ["cloudhsm-aes-gcm", "--tag-length-bits", "96", "--aad", "0x0a"]
