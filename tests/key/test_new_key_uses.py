"""The result of making a key says what it can do."""

import re
from pathlib import Path

import pytest
from support.integration.service_world import ServiceWorld

from hsmctl.base.errors import ExitCode

MAKERS = ["generate aes", "import secret.bin --kind aes", "unwrap secret.wrapped --by kek --kind aes"]


@pytest.fixture(scope="module")
def token_world(tmp_path_factory):
    world = ServiceWorld(tmp_path_factory.mktemp("uses"))
    with world.real.stack:
        yield world


@pytest.fixture
def world(token_world, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    world = token_world
    objects = world.real["alpha"].objects
    for key in objects.find({}):
        objects.destroy(key)
    Path("secret.bin").write_bytes(bytes(range(128, 160)))
    world.do("key generate aes --label kek --for kek")
    world.do("key generate aes --label old --extractable")
    world.do("key wrap old --by kek --out secret.wrapped")
    return world


@pytest.mark.parametrize("maker", MAKERS)
def test_a_secret_key_is_shown_with_its_uses_and_is_not_made_for_one_direction(world, maker):
    assert "--for data" in world.do(f"key {maker} --label intake --for encrypt", ExitCode.USAGE).err
    made = world.do(f"key {maker} --label intake --for data")
    assert "The secret key can encrypt and decrypt, and is not extractable." in made.out


def test_a_pair_is_shown_by_halves_and_is_one_way_already(world):
    made = world.do("key generate ec --label pair --for verify --extractable")
    assert "The private key can sign, and is extractable. The public key can verify." in made.out
    assert "warning" not in made.err


@pytest.mark.parametrize(
    ("word", "opposite"),
    [("encrypt", "decrypt"), ("decrypt", "encrypt"), ("wrap", "unwrap"), ("unwrap", "wrap"), ("verify", "sign")],
)
def test_one_direction_is_refused_with_both_ways(world, word, opposite):
    said = " ".join(world.do(f"key generate aes --label first --for {word}", ExitCode.USAGE).err.split())
    for label, option in enumerate(re.findall(r"give (--\w+ [\w=]+)", said)):
        world.do(f"key generate aes --label {label} {option}")
    both, one = (world.real["alpha"].objects.find({"label": label})[0] for label in (b"0", b"1"))
    assert both.attributes >= {word, opposite}
    assert one.attributes & {word, opposite} == {word}


@pytest.mark.parametrize("options", ["--for data", "--for sign", "--for derive", "--attr encrypt=true"])
def test_what_was_asked_for_is_no_warning(world, options):
    assert "warning" not in world.do(f"key generate aes --label new {options}").err


@pytest.mark.parametrize("option", ["--label new", "--rename-old older"])
def test_a_rotation_says_that_the_new_key_is_extractable_too(world, option):
    said = " ".join(world.do(f"key rotate old {option}").out.split())
    assert "can encrypt and decrypt, and is extractable" in said


def test_a_rotation_without_a_name_is_not_told_that_it_has_two(world):
    assert "both" not in world.do("key rotate old", ExitCode.USAGE).err


def test_a_key_that_is_not_extractable_is_called_so_when_it_is_wrapped(world):
    world.do("key generate aes --label kept")
    refusal = world.run("key", "wrap", "kept", "--by", "kek", "--out", "kept.wrapped")
    assert "cannot wrap kept: it is not extractable" in refusal.err
