"""New keys on a token that gives them more rights than their template does, and operations resumed on another token."""

from dataclasses import replace
from itertools import count
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from support.key.key_token import working_in

from hsmctl.base.errors import DeviceError, ExitCode, Unreachable

NUMBERS = count()
HIDDEN = {"sensitive": False, "extractable": True, "decrypt": True, "unwrap": True}


class Altered:
    """An object with some methods replaced."""

    def __init__(self, real, **methods):
        self._real = real
        vars(self).update(methods)

    def __getattr__(self, name):
        return getattr(self._real, name)


def widening(real, *, fixed=False, lost=False, public=False):
    """A token that ignores templates. If `fixed` it changes nothing; if `lost` the answer to a creation is lost."""

    def wider(template):
        if template["label"].startswith(b"hsmctl-transport"):
            return template
        if template.get("class") == 2:
            return {**template, "encrypt": True} if public else template
        return template if public else {**template, **HIDDEN}

    def answer(made, label):
        if lost and not label.startswith(b"hsmctl-transport"):
            raise Unreachable("no answer", "it was lost")
        return made

    def generate(spec):
        numbers = {"public": 2, "private": 3, "secret": 4}
        halves = {
            half: wider({**told, "class": numbers[half], "label": spec.label}) for half, told in spec.attributes.items()
        }
        flags = {half: {name: on for name, on in told.items() if isinstance(on, bool)} for half, told in halves.items()}
        return answer(real.generate(replace(spec, attributes=flags)), spec.label)

    def unwrap(by, data, how, template):
        return answer(real.uses.unwrap(by, data, how, wider(template)), template["label"])

    def change(key, template):
        if fixed:
            raise DeviceError("the token refused", ckr="CKR_ATTRIBUTE_READ_ONLY")
        return real.objects.change(key, template)

    objects = Altered(real.objects, create=lambda template: real.objects.create(wider(template)), change=change)
    return Altered(real, generate=generate, objects=objects, uses=Altered(real.uses, unwrap=unwrap))


@pytest.fixture(scope="module")
def tokens(tmp_path_factory):
    with working_in(tmp_path_factory.mktemp("rights"), ("alpha", "beta")) as world:
        key = ec.generate_private_key(ec.SECP256R1())
        Path("ec.pem").write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
        world.key("generate aes --label kek --for kek --on beta")
        world.key("generate ec --label old --extractable --on beta")
        world.key("wrap old --by kek --out wrapped --on beta")
        yield world


@pytest.fixture
def world(tokens):
    real = tokens.real["beta"]
    yield tokens
    tokens.real.replace("beta", real)
    for operation in tokens.run("operation", "list", "-o", "name").out.split():
        tokens.run("operation", "abandon", operation, "--reason", "the test has ended")


def rights(world, label):
    found = world.real["beta"].objects.find({"label": label.encode()})
    shown = {*HIDDEN, "sign", "verify", "encrypt", "wrap_with_trusted"}
    return sorted(" ".join(sorted(key.attributes & shown)) for key in found)


def prepared(world, line):
    label = f"new-{next(NUMBERS)}"
    if line.startswith("copy"):
        world.key(f"generate ec --label {label} --extractable --on alpha")
    return label, line.format(label)


ROTATE, COPY = "rotate old --label {} --on beta", "copy {} --from alpha --to beta --confirm beta"
GENERATE, IMPORT = "generate ec --label {} --on beta", "import ec.pem --label {} --on beta"
UNWRAP = "unwrap wrapped --by kek --kind ec --label {} --on beta"
PAIR, OPEN_PAIR = ["sensitive sign", "verify"], ["extractable sensitive sign", "verify"]
COMMANDS = {GENERATE: PAIR, IMPORT: PAIR, UNWRAP: PAIR[:1], ROTATE: OPEN_PAIR, COPY: OPEN_PAIR}


@pytest.mark.parametrize("line", COMMANDS)
def test_extra_rights_are_taken_away(world, line):
    label, command = prepared(world, line)
    world.real.replace("beta", widening(widening(world.real["beta"]), public=True))
    world.key(command)
    assert rights(world, label) == COMMANDS[line]


@pytest.mark.parametrize(("line", "public"), [*((line, False) for line in COMMANDS), (ROTATE, True), (IMPORT, True)])
def test_a_key_that_keeps_extra_rights_is_deleted_and_no_other(world, line, public):
    (_, command), before = prepared(world, line), {*world.real["beta"].inventory().keys}
    world.real.replace("beta", widening(world.real["beta"], fixed=True, public=public))
    world.key(command, ExitCode.CONFLICT, "the new object was deleted")
    assert {*world.real["beta"].inventory().keys} == before


def test_an_older_key_with_the_same_names_is_kept(world):
    line = "unwrap wrapped --by kek --kind ec --label twin --id 77 --allow-duplicate --on beta"
    world.key(line)
    world.real.replace("beta", widening(world.real["beta"], fixed=True))
    world.key(line, ExitCode.CONFLICT, "the new object was deleted")
    assert rights(world, "twin") == ["sensitive sign"]


def interrupted(world, line):
    """Leave an operation open after its key was created; return the label and the words that resume it."""
    (label, command), real = prepared(world, line), world.real["beta"]
    world.real.replace("beta", widening(real, lost=True))
    world.key(command, ExitCode.UNKNOWN)
    world.real.replace("beta", real)
    (operation,) = world.run("operation", "list", "-o", "name").out.split()
    return label, ("operation", "resume", operation, "--confirm", "beta")


@pytest.mark.parametrize("line", [ROTATE, COPY])
def test_an_operation_resumes_only_on_its_token_and_takes_extra_rights_away(world, line):
    (label, resume), real = interrupted(world, line), world.real["beta"]
    alpha, beta = world.context.tokens
    for changed in (
        replace(beta, user="other"),
        replace(beta, cluster="cluster-aaaaaaaaaaa"),
        replace(beta, environment={"SOFTHSM2_CONF": "/clone.conf"}),
    ):
        ran = world.run(*resume, context=replace(world.context, tokens=(alpha, changed)))
        assert ran.code == ExitCode.CONFLICT, ran.err
        assert "beta" in ran.err, ran.err
    world.real.replace("beta", world.real["alpha"])
    assert "beta now refers to a different cluster or token" in world.run(*resume).err
    world.real.replace("beta", real)
    assert world.run(*resume).code == 0
    assert rights(world, label) == OPEN_PAIR


def test_a_resumed_rotation_deletes_no_key_that_can_be_in_use(world):
    (_, resume), before = interrupted(world, ROTATE), {*world.real["beta"].inventory().keys}
    world.real.replace("beta", widening(world.real["beta"], fixed=True))
    ran = world.run(*resume)
    assert ran.code == ExitCode.CONFLICT
    assert "still exists" in ran.err
    assert {*world.real["beta"].inventory().keys} == before


def test_a_deletion_is_not_taken_as_done_on_another_token(world):
    def destroy(key):
        raise Unreachable("no answer", "it was lost")

    world.key("generate aes --label doomed --on beta")
    world.real.replace(
        "beta", Altered(world.real["beta"], objects=Altered(world.real["beta"].objects, destroy=destroy))
    )
    world.key("delete doomed --now test --confirm beta --on beta", ExitCode.UNKNOWN)
    (operation,) = world.run("operation", "list", "-o", "name").out.split()
    world.real.replace("beta", world.real["alpha"])
    assert (
        "beta now refers to a different cluster or token"
        in world.run("operation", "resume", operation, "--confirm", "beta").err
    )


def test_copies_and_replacements_keep_restrictions_and_are_sensitive(world):
    named = "--attr modifiable=false --attr copyable=false --attr sensitive=false"
    world.key(f"generate aes --label fixed --extractable {named} --on alpha", says="is not sensitive")
    world.key("copy fixed --from alpha --to beta --confirm beta")
    world.key("rotate fixed --label fixed-2 --on alpha")
    for token, label in (("beta", b"fixed"), ("alpha", b"fixed-2")):
        (key,) = world.real[token].objects.find({"label": label})
        assert key.attributes & {"modifiable", "copyable", "sensitive"} == {"sensitive"}
