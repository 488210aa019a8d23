"""Data keys: the way back gives the same key, and the plain key goes only where it is sent."""

import base64
import re
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from support.key.key_token import working_in

from hsmctl.base.errors import ExitCode

MASTER = bytes(range(32))


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    with working_in(tmp_path_factory.mktemp("data-keys")) as world:
        Path("master").write_bytes(MASTER)
        world.key("import master --kind aes --label master")
        world.key("generate aes --label one-way --attr encrypt=true")
        world.key("generate aes --label kek --for kek")
        world.key("generate rsa --label rsa --for data")
        world.key("data-key generate master --out bound --aad 01")
        yield world


def test_the_suggested_way_back_gives_the_same_key(world):
    ran = world.key("data-key generate master --out piped --plaintext - --aad 0a")
    encrypted = Path("piped").read_bytes()
    assert ran.out == AESGCM(MASTER).decrypt(encrypted[:12], encrypted[12:], b"\x0a").hex() + "\n"
    assert world.key(re.search("next: hsmctl key (.*)", ran.err)[1]).out == ran.out


def test_the_plain_key_is_only_in_its_own_private_file(world):
    made = world.key("data-key generate master --bits 128 --out kept --plaintext plain --encoding raw -o json")
    back = world.key("data-key decrypt master kept --plaintext again --encoding base64 -o json")
    plain = Path("plain").read_bytes()
    assert (len(plain), base64.b64decode(Path("again").read_text())) == (16, plain)
    assert {Path(name).stat().st_mode & 0o777 for name in ("plain", "again")} == {0o600}
    elsewhere = made.out + made.err + back.out + back.err + str(world.recorded())
    assert plain.hex() not in elsewhere
    assert base64.b64encode(plain).decode() not in elsewhere


def test_without_a_destination_the_plain_key_is_not_shown(world):
    assert not re.search("[0-9a-f]{32}", world.key("data-key generate master --out silent").out)


@pytest.mark.parametrize(
    ("line", "code", "says"),
    [
        ("generate kek --out none", ExitCode.USAGE, "cannot protect data keys"),
        ("generate one-way --out none", ExitCode.USAGE, "cannot protect data keys"),
        ("generate rsa --out none", ExitCode.USAGE, "cannot protect data keys"),
        ("generate master --out none --plaintext none", ExitCode.CONFLICT, "two outputs"),
        ("generate master --out none --plaintext master", ExitCode.CONFLICT, "the file exists"),
        ("generate master --out none --plaintext - -o json", ExitCode.USAGE, "only the key"),
        ("generate master --out none --plaintext - --encoding raw", ExitCode.USAGE, "needs a file"),
        ("decrypt master bound --plaintext none", ExitCode.DEVICE, "(AAD)"),
        ("decrypt master master --plaintext none", ExitCode.CONFLICT, "not an encrypted data key"),
    ],
)
def test_a_refusal_writes_nothing(world, line, code, says):
    world.key(f"data-key {line}", code, says)
    assert not Path("none").exists()
