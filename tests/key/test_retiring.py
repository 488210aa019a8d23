"""A plan that retires a key says what hsmctl cannot test: that stored data or Java may still need it."""

import pytest
from support.key.key_token import working_in

RETIRING = ("rotate {} --label next", "rotate {} --label next --disable-old", "disable {}", "delete {} --now test")


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    with working_in(tmp_path_factory.mktemp("retiring")) as world:
        for label, options in (("data", "aes --for data"), ("kek", "aes --for kek"), ("spare", "aes --for kek")):
            world.key(f"generate {options} --label {label}")
        world.key("generate rsa --label signer --for sign")
        yield world


@pytest.mark.parametrize("line", RETIRING)
@pytest.mark.parametrize(("key", "is_warned"), [("data", True), ("kek", True), ("signer", False)])
def test_only_a_key_that_decrypts_or_unwraps_is_needed_by_stored_data(world, line, key, is_warned):
    plan = world.key(f"{line.format(key)} --dry-run")
    assert ("stored data" in plan.out + plan.err) is is_warned


@pytest.mark.parametrize(("options", "is_warned"), [("aes --for data", True), ("rsa --for sign", False)])
def test_a_disabled_key_is_judged_by_the_uses_that_it_had(world, options, is_warned):
    label = options.split()[0]
    world.key(f"generate {options} --label {label}")
    world.key(f"disable {label}")
    plan = world.key(f"delete {label} --now test --dry-run")
    assert ("a week of being disabled" in plan.out + plan.err) is is_warned


def test_a_key_that_was_disabled_elsewhere_is_judged_by_its_type(world):
    world.key("generate aes --for data --label elsewhere")
    objects = world.real["alpha"].objects
    objects.change(*objects.find({"label": b"elsewhere"}), {"encrypt": False, "decrypt": False})
    world.key("delete elsewhere --now test --dry-run", says="stored data")


def test_a_rotation_in_place_says_that_java_loses_its_alias(world):
    world.key("generate ec --label jars --for sign")
    assert "Java" not in world.key("rotate jars --rename-old old --dry-run").out
    world.key("selfsign jars --subject CN=Releases --out jars.pem")
    world.key("cert import jars.pem --key jars")
    world.key("rotate jars --rename-old old --dry-run", says="Java's alias jars goes with the old key")
