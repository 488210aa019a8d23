"""A rotated or copied key keeps its allowed mechanisms and templates, or the command needs the override."""

import struct
from dataclasses import replace
from itertools import count

import pytest
from support.key.key_token import working_in

from hsmctl.base.errors import DeviceError, ExitCode
from hsmctl.key.rules.copy_rules import copy_template, possible_constraints
from hsmctl.token.rules.key import Identity, Key, KeyKind, KeySpec, ObjectClass
from hsmctl.token.rules.key_purpose import Purpose, attributes_for

NUMBERS = count()
ONLY_PSS = {"allowed_mechanisms": struct.pack("LL", 0x0D, 0x43).hex()}
SENSITIVE_AES = (struct.pack("LLL", 0x100, 8, 0x1F) + struct.pack("LL?", 0x103, 1, True)).hex()
TEMPLATES = {"wrap_template": SENSITIVE_AES, "unwrap_template": SENSITIVE_AES}
KEYS = {
    "signer": (KeyKind.RSA, "2048", Purpose.SIGN, {"private": ONLY_PSS, "public": ONLY_PSS}),
    "kek": (KeyKind.AES, "256", Purpose.KEK, {"secret": TEMPLATES}),
}
COPY = "copy {} --from alpha --to beta --confirm beta"


@pytest.fixture(scope="module")
def tokens(tmp_path_factory):
    with working_in(tmp_path_factory.mktemp("constraints"), ("alpha", "beta")) as world:
        yield world


@pytest.fixture
def world(tokens, monkeypatch):
    yield tokens
    monkeypatch.undo()
    for operation in tokens.run("operation", "list", "-o", "name").out.split():
        tokens.run("operation", "abandon", operation, "--reason", "the test has ended")


def make(world, name):
    kind, size, purpose, constraints = KEYS[name]
    label = f"{name}-{next(NUMBERS)}"
    spec = KeySpec(kind=kind, size=size, label=label.encode(), key_id=label.encode(), extractable=True)
    world.real["alpha"].generate(replace(spec, attributes=attributes_for(kind, purpose), constraints=constraints))
    return label


def constraints(world, token, label):
    objects = world.real[token].objects
    return [objects.constraints(key) for key in objects.find({"label": label.encode()})]


@pytest.mark.parametrize("name", KEYS)
def test_a_rotation_and_a_copy_keep_them(world, name):
    label = make(world, name)
    expected = list(KEYS[name][3].values())
    world.key(f"rotate {label} --label new-{label} --on alpha")
    assert constraints(world, "alpha", f"new-{label}") == expected
    world.key(COPY.format(label))
    assert constraints(world, "beta", label) == expected
    world.key(COPY.format(label) + " --if-missing")


def test_the_token_enforces_them_on_the_new_key(world, tmp_path):
    world.key(f"rotate {make(world, 'signer')} --label only-pss --on alpha")
    (tmp_path / "data").write_text("data")
    sign = f"key sign only-pss {tmp_path}/data --on alpha --out {tmp_path}/signature --algorithm"
    assert world.run(*f"{sign} rsa-pkcs".split()).code not in (ExitCode.OK, ExitCode.USAGE, ExitCode.BUG)
    assert world.run(*f"{sign} rsa-pss".split()).code == ExitCode.OK


@pytest.mark.parametrize("refuses", [True, False], ids=["refuses", "ignores"])
def test_a_target_without_one_needs_the_override_and_gets_the_other(world, monkeypatch, refuses):
    uses = world.real["beta"].uses
    real_unwrap = uses.unwrap

    def unwrap(by, data, how, template):
        if refuses and "wrap_template" in template:
            raise DeviceError("the token refused", ckr="CKR_ATTRIBUTE_TYPE_INVALID")
        return real_unwrap(by, data, how, {name: value for name, value in template.items() if name != "wrap_template"})

    monkeypatch.setattr(uses, "unwrap", unwrap)
    label = make(world, "kek")
    refused = world.run("key", *COPY.format(label).split())
    assert refused.code != ExitCode.OK
    assert "--allow-break REASON" in refused.err
    assert not constraints(world, "beta", label)
    world.key(COPY.format(label) + " --allow-break test")
    assert constraints(world, "beta", label) == [{"unwrap_template": SENSITIVE_AES}]
    assert world.run("key", *COPY.format(label).split(), "--if-missing").code == ExitCode.CONFLICT
    world.key(COPY.format(label) + " --if-missing --allow-break test")


@pytest.mark.parametrize("line", [COPY, "rotate {0} --label new-{0} --on alpha"])
def test_one_that_cannot_be_read_needs_the_override(world, monkeypatch, line):
    label = make(world, "kek")
    monkeypatch.setattr(world.real["alpha"].objects, "constraints", lambda _: {"wrap_template": ""})
    refused = world.run("key", *line.format(label).split())
    assert refused.code == ExitCode.CONFLICT
    assert "would lack the wrap_template" in refused.err
    world.key(line.format(label) + " --allow-break test")


def test_cloudhsm_holds_templates_but_no_mechanisms_and_no_pin_for_each_use():
    identity = Identity(ObjectClass.PRIVATE, b"1", b"signer")
    key = Key(identity=identity, key_type="RSA", attributes=frozenset({"always_authenticate"}))
    kept, (refusal,) = possible_constraints(key, ONLY_PSS | TEMPLATES, to_cloudhsm=True)
    assert kept == TEMPLATES
    assert refusal.waiver == "--allow-break"
    assert "allowed_mechanisms, always_authenticate" in refusal.problem
    assert "always_authenticate" not in copy_template(key, to_cloudhsm=True)
    assert possible_constraints(key, ONLY_PSS, to_cloudhsm=False) == (ONLY_PSS, [])
