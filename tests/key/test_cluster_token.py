"""Which token stands for a cluster: its entry, or CloudHSM's library on a client host that serves it."""

from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.world import CLUSTER, World, aes, aws_context

from hsmctl.base.errors import ExitCode
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings.entries import ClientEntry, TokenEntry
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.token.replicas import NoLibrary

DEV = TokenEntry(name="dev", module="/lib/libsofthsm2.so")
ENTRY = TokenEntry(name="entry", module="/lib/proxy.so", cluster=CLUSTER, user="app")
OTHER = replace(ENTRY, name="other", cluster="cluster-zzzzzzzzzzz")
NO_HOST = replace(aws_context(), canary=True)
WITH_HOST = replace(NO_HOST, clients=(ClientEntry(name="app1", exec=("false",)),))


@pytest.fixture
def world() -> World:
    world = World()
    world.tokens.held = {name: [aes(f"on-{name}")] for name in (CLUSTER, "dev", "entry", "other")}
    world.tokens.replicate = False
    return world


@pytest.mark.parametrize(
    ("entries", "words", "token", "note"),
    [
        ((), "", CLUSTER, f"Used {CLUSTER}\n"),
        ((), "--on pkcs11:token=hsm1", CLUSTER, f"Used {CLUSTER}\n"),
        ((DEV,), "", "dev", "Used token dev, which belongs to no cluster\n"),
        ((DEV,), f"{CLUSTER} --on dev", "dev", "Used token dev, which belongs to no cluster\n"),
        ((OTHER,), "", "other", f"Used {OTHER.cluster} through other\n"),
        ((DEV, OTHER), CLUSTER, CLUSTER, ""),
        ((DEV,), f"--on {CLUSTER}", CLUSTER, ""),
        ((DEV,), f"--on pkcs11:token={CLUSTER}", CLUSTER, ""),
        ((DEV, ENTRY), CLUSTER, "entry", ""),
        ((DEV, ENTRY), f"--on {CLUSTER}", "entry", ""),
    ],
)
def test_the_choice_of_a_token(world, entries, words, token, note) -> None:
    ran = hsmctl(world, "key", "list", "-o", "name", *words.split(), context=replace(WITH_HOST, tokens=entries))
    assert ran.out == f"on-{token}\n"
    assert ran.err == note


@pytest.mark.parametrize(
    "line",
    [
        "key list {}",
        "key generate ec {} --label new",
        "key disable on-dev --cluster {}",
        "key copy on-dev --from dev --to {}",
        "token show --cluster {}",
        "sync canary {}",
        "sync check {} --min-copies 1",
    ],
)
def test_a_token_of_no_cluster_never_stands_for_one(world, line) -> None:
    ran = hsmctl(world, *line.format(CLUSTER).split(), context=replace(NO_HOST, tokens=(DEV,)))
    assert ran.code == ExitCode.UNKNOWN
    assert "token dev belongs to no cluster" in ran.err
    assert world.tokens.held["dev"] == [aes("on-dev")]


def test_a_canary_on_such_a_token_says_nothing_about_hsms(world) -> None:
    world.tokens.held["dev"] = []
    ran = hsmctl(world, "sync", "canary", context=replace(WITH_HOST, tokens=(DEV,)))
    assert "no cluster was tested" in ran.out
    assert "HSM" not in ran.out


def test_a_canary_that_another_user_left_is_not_called_gone(world) -> None:
    world.tokens.held[CLUSTER] = []
    world.journal.append("canary-intended", {"label": "61", "id": "01", "place": CLUSTER, "crypto_user": "bob"})

    def is_gone_after(user):
        hsmctl(world, "sync", "canary", "--crypto-user", user, context=WITH_HOST)
        return {"kind": "canary-gone", "label": "61", "id": "01"} in world.journal.written

    assert not is_gone_after("alice")
    assert is_gone_after("bob")


@pytest.mark.parametrize("entries", [(), (ENTRY,)])
def test_every_step_logs_in_as_the_chosen_user(world, tmp_path, entries) -> None:
    password = tmp_path / "alice"
    password.touch(0o600)
    password.write_text("of alice")
    context = replace(WITH_HOST, tokens=entries, passwords={"alice": Source(SourceKind.FILE, (str(password),))})
    world.tokens.held |= {CLUSTER: [aes("old")], "entry": [aes("old")]}
    confirmed = ("--now", "a test", "--confirm", CLUSTER[-6:])
    ran = hsmctl(world, "key", "delete", "old", *confirmed, "--crypto-user", "Alice", context=context)
    assert ran.code == ExitCode.OK, ran.err
    assert {(login.user, login.password.reveal()) for login in world.tokens.logins} == {("alice", "of alice")}


def test_a_token_of_no_cluster_never_gets_the_password_of_a_crypto_user(world) -> None:
    ran = hsmctl(world, "key", "list", "--crypto-user", "alice", context=replace(WITH_HOST, tokens=(DEV,)))
    assert ran.code == ExitCode.USAGE
    assert world.tokens.logins == []


def test_a_named_cluster_does_not_pass_on_other_tokens_that_agree(world) -> None:
    world.tokens.held["twin"] = world.tokens.held["dev"]
    context = replace(NO_HOST, tokens=(DEV, replace(DEV, name="twin")))
    assert hsmctl(world, "sync", "check", CLUSTER, "--min-copies", "2", context=context).code == ExitCode.UNKNOWN
    answer = hsmctl(world, "sync", "check", CLUSTER, "-o", "json", context=context).document["data"]
    assert [cluster["cluster_id"] for cluster in answer["clusters"]] == [CLUSTER]


def test_without_the_library_keys_are_listed_and_shown_and_the_rest_names_the_package(world) -> None:
    world.tokens.errors[CLUSTER] = NoLibrary("no library", "app1 has none", "install cloudhsm-pkcs11")
    attributes = {"label": "tls", "modulus": "0xc0ffee"}
    world.consoles.cluster.keys = (
        ReportedKey(
            reference="0x00000000000000a1",
            label="tls",
            key_type="rsa",
            object_class="public-key",
            attributes=attributes,
        ),
    )
    assert hsmctl(world, "key", "list", "-o", "name", context=WITH_HOST).out == "tls\n"
    for name in ("tls", "0x00000000000000a1"):
        assert "c0ffee" in hsmctl(world, "key", "show", name, context=WITH_HOST).out
    inventory = hsmctl(world, "key", "inventory", "-o", "csv", context=WITH_HOST)
    assert "tls" in inventory.out
    assert "without certificates: app1 has none" in inventory.err
    for line in ("key export tls", "key generate aes --label new", "token list", "sync canary"):
        ran = hsmctl(world, *line.split(), context=WITH_HOST)
        assert ran.code != ExitCode.OK
        assert "install cloudhsm-pkcs11" in ran.err


@pytest.mark.parametrize("cluster", [CLUSTER, "lab"])
@pytest.mark.parametrize(("entries", "token"), [((DEV,), CLUSTER), ((DEV, ENTRY), "entry")])
def test_a_diff_reads_a_cluster_through_its_token(world, cluster, entries, token) -> None:
    ran = hsmctl(world, "sync", "diff", cluster, "dev", "-o", "name", context=replace(WITH_HOST, tokens=entries))
    assert set(ran.out.split()) == {f"on-{token}", "on-dev"}, ran.err


def test_the_first_hsm_type_cannot_change_an_id(world) -> None:
    world.plane.held[CLUSTER] = replace(world.plane.held[CLUSTER], hsm_type="hsm1.medium")
    ran = hsmctl(world, "key", "set", "on-entry", "id=01", context=replace(WITH_HOST, tokens=(ENTRY,)))
    assert ran.code == ExitCode.USAGE
    assert "only hsm2m.medium" in ran.err
