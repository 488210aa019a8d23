"""What CloudHSM cannot do is refused before the login, with the reason."""

from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.world import CLUSTER, World, aes

from hsmctl.base.errors import ExitCode
from hsmctl.base.settings import Context
from hsmctl.base.settings.entries import TokenEntry
from hsmctl.key.rules.attribute_limits import change_refusals
from hsmctl.key.rules.copy_rules import check_cloudhsm_takes, copy_template
from hsmctl.token.rules.cloudhsm import CloudHsmToken, is_cloudhsm
from hsmctl.token.rules.key import Identity, Key, KeyKind, KeySpec, ObjectClass
from hsmctl.token.rules.replica import Replica

LIBRARY = Replica(name="prod", address="module:/opt/cloudhsm/lib/libcloudhsm_pkcs11.so?token=hsm1")
EC = Key(identity=Identity(ObjectClass.PRIVATE, b"", b"k"), key_type="EC", curve="P-256")
SECRET = replace(aes("data"), owner="ann")


@pytest.mark.parametrize(
    ("line", "why"),
    [
        ("generate x25519 --label k", "not support X25519"),
        ("generate ed25519 --label k", "only in NON_FIPS mode"),
        ("generate ml-dsa --label k", "does not emulate"),
        ("generate generic --size 8 --label k", "at least 112"),
        ("generate generic --label k --attr wrap=true", "cannot wrap"),
        ("generate rsa --label k --attr sensitive=false", "is sensitive"),
        ("generate ec --label k --attr public.private=false", "is private"),
        ("generate aes --label k --attr copyable=false", "copyable"),
        ("derive k --hkdf sha256 --label new", "not support HKDF"),
        ("sign k /dev/null --algorithm rsa-pss --mgf-hash sha1", "same hash"),
        ("encrypt k /dev/null --algorithm rsa-pkcs --out out", "FIPS mode"),
        ("encrypt k /dev/null --algorithm aes-gcm --iv-length 16 --out out", "generates the"),
    ],
)
def test_a_fips_cluster_is_not_asked_for_what_it_cannot_do(line, why, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    world = World()
    ran = hsmctl(world, "key", *line.split())
    assert ran.code == ExitCode.USAGE, ran.err
    assert why in ran.err, ran.err
    assert world.journal.written == [], ran.err


@pytest.mark.parametrize("line", ["set k sign=false", "disable k", "enable k"])
def test_attributes_are_not_changed_through_the_library(line):
    token = TokenEntry(name="prod", module="/opt/cloudhsm/lib/libcloudhsm_pkcs11.so")
    ran = hsmctl(World(), "key", *line.split(), context=Context(name="prod", tokens=(token,)))
    assert ran.code == ExitCode.USAGE, ran.err
    assert "this requires cloudhsm-cli" in ran.err, ran.err


def test_the_library_decides_if_the_mode_is_not_known():
    assert (
        CloudHsmToken(LIBRARY).generate_limit(KeySpec(kind=KeyKind.ED25519, size="Ed25519", label=b"k", key_id=b""))
        is None
    )


def test_a_token_that_stands_in_for_a_cluster_has_none_of_the_limits():
    assert is_cloudhsm(LIBRARY)
    assert not is_cloudhsm(Replica(name="test", address="module:/lib/libsofthsm2.so", cluster_id="cluster-a"))


@pytest.mark.parametrize(
    ("key", "why"),
    [
        (replace(EC, key_type="EDWARDS", curve="Ed25519"), "cannot import Ed25519"),
        (replace(EC, curve="06092b2403030208010107"), "only the curves"),
        (replace(EC, key_type="RSA", curve=None, bits=1024), "2048 to 4096"),
    ],
)
def test_a_copy_that_cloudhsm_cannot_hold_is_refused_in_the_plan(key, why):
    (refused,) = check_cloudhsm_takes([key], CloudHsmToken(LIBRARY))
    assert refused.holds is False
    assert why in refused.why
    assert [*check_cloudhsm_takes([key], None)] == []


def test_a_copy_loses_the_uses_that_its_type_cannot_have():
    key = replace(EC, attributes=frozenset({"sign", "decrypt"}))
    template = copy_template(key, to_cloudhsm=True)
    assert (template["sign"], template["decrypt"], [*check_cloudhsm_takes([key], CloudHsmToken(LIBRARY))]) == (
        True,
        False,
        [],
    )


def test_the_advice_of_generate_keeps_the_context_and_the_cluster():
    words = ("key", "generate", "x25519", CLUSTER, "--label", "k", "--region", "eu-central-1")
    hint = f"hint: hsmctl key generate EC --for agree --label NAME --cluster {CLUSTER} --region eu-central-1\n"
    assert hint in hsmctl(World(), *words).err


@pytest.mark.parametrize("on_cluster", [False, True])
def test_only_cloudhsm_cannot_make_a_key_private(on_cluster):
    key = replace(SECRET, attributes=frozenset({"modifiable"}))
    assert len(list(change_refusals(key, {"private": True}, on_cluster=on_cluster))) == on_cluster
