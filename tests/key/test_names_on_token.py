"""Printed names and advice on real tokens, with the objects that other tools leave there."""

import shlex
from pathlib import Path
from random import Random

import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from support.judges import verify_request
from support.key.key_token import working_in

from hsmctl.base.errors import Conflict, ExitCode
from hsmctl.key.commands.key_table import key_rows
from hsmctl.key.io.key_parsing import import_private
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.token_opener import find_one


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    with working_in(tmp_path_factory.mktemp("names"), ("alpha", "beta")) as world:
        yield world


def put(world, number, label, key_id, *, private=True):
    """Create one half of the key pair with this number."""
    pair = import_private(ec.derive_private_key(number, ec.SECP256R1()))
    template = {**pair.template, "extractable": True} if private else pair.public.template
    return world.real["alpha"].objects.create({**template, "label": label, "id": key_id})


def test_each_uri_finds_its_object_until_that_is_deleted(world):
    random, token = Random(18), world.real["beta"]
    names = (b"", b"", b"a", b"a ", b"a;type=cert", b"%41", b"id:01", b"\xff\0'", "ü?&".encode())
    for _ in range(3):
        for _ in range(10):
            named = {"label": random.choice(names), "id": random.choice(names[:3])}
            token.objects.create({"class": 4, "key_type": 0x1F, "value": random.randbytes(16), **named})
        keys = sorted(token.inventory().keys, key=lambda key: key.material)
        for key, row in zip(keys, key_rows(keys, "beta"), strict=True):
            assert find_one(token, KeyName.parse(row.uri)) == key
            token.objects.destroy(key)
            with pytest.raises(Conflict, match="no such key"):
                find_one(token, KeyName.parse(row.uri))


def test_a_uri_of_one_token_changes_nothing_on_another(world):
    world.key("generate aes --label same --on alpha")
    here, there = (f"pkcs11:token={name};object=same" for name in ("alpha", "beta"))
    for names in (f"{there} --on alpha", f"{here} {there}", "pkcs11:token=gone;object=same --on alpha"):
        world.key(f"delete {names} --now test --confirm alpha", ExitCode.USAGE, "is not on alpha")
    assert world.real["alpha"].objects.find({"label": b"same"})


def test_halves_that_share_only_a_label_are_joined_by_value(world):
    put(world, 1, b"loose", b"1")
    put(world, 2, b"loose", b"2", private=False)
    world.key("csr loose --subject CN=a --on alpha", ExitCode.CONFLICT, "--label loose --id 31")
    world.key("export loose --on alpha", ExitCode.CONFLICT, "the public key of loose is missing")
    put(world, 1, b"loose", b"3", private=False)
    world.key("csr loose --subject CN=a --on alpha", ExitCode.CONFLICT, "3 objects match")
    verify_request(world.made("csr id:31 --subject 'cn=a, O=b' --on alpha"))


def test_another_keys_public_half_gives_no_request(world):
    put(world, 3, b"stale", b"4")
    put(world, 4, b"stale", b"4", private=False)
    assert "belongs to another key" in world.key("csr stale --subject CN=a --on alpha", ExitCode.CONFLICT).err


def test_a_key_as_keytool_leaves_it_is_used_renewed_and_copied(world):
    put(world, 5, b"", b"java")
    public, key = put(world, 5, b"", b"java", private=False), "id:6a617661 --on alpha"
    Path("old").write_bytes(world.made(f"selfsign {key} --subject CN=old --ca --days 10"))
    world.real["alpha"].objects.destroy(public)
    world.key(f"cert import old --label java --key {key}")
    world.key("csr java --subject CN=a.test --on alpha --out request")
    world.key("sign java old --on alpha --out signature")
    world.key("verify java old --on alpha --signature signature")
    world.key("copy pkcs11:object=java;type=cert --from alpha --to beta")
    world.real["beta"].objects.destroy(*world.real["beta"].inventory().keys)
    Path("new").write_bytes(world.made(f"selfsign {key} --subject CN=new --ca"))
    world.key(f"cert import new --label java --key {key}", ExitCode.CONFLICT, "--replace")
    world.key(f"cert import new --label java --key {key} --allow-duplicate")
    assert world.key(f"issue {key} request -o json").document["data"]["certificate"]["issuer"] == "CN=new"


def test_the_fix_of_lint_runs_as_printed_among_several_tokens(world):
    for _ in range(2):
        world.key('generate aes --label "it\'s" --id 77 --allow-duplicate --on alpha')
    findings = world.key("lint --rule KY-08 --on alpha -o json").document["data"]["findings"]
    fix = next(each["fix"] for each in findings if each["label"] == "it's")
    assert world.run(*shlex.split(fix)[1:]).code == 0


def test_lint_passes_with_a_shared_id_and_its_advice_ends_that(world):
    for label in ("left", "right"):
        world.key(f"generate ec --label {label} --for sign --id 7e57 --allow-duplicate --on alpha")
    assert "hsmctl key set KEY id=HEX" in world.key("lint --rule KY-08 --on alpha").out
    findings = world.key("lint --rule KY-08 --on alpha -o json").document["data"]["findings"]
    fix = next(each["fix"] for each in findings if each["label"] == "left")
    world.key(fix.removeprefix("hsmctl key ").replace("HEX", "7e58") + " --confirm alpha")
    findings = world.key("lint --rule KY-08 --on alpha -o json").document["data"]["findings"]
    assert {finding["label"] for finding in findings}.isdisjoint({"left", "right"})
