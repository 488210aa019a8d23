"""`key list` across crypto users, and what key commands say about the key of another user."""

import shlex
from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.sync.applications import context_with_passwords, hold_keys, owned_key
from support.world import CLUSTER, World

from hsmctl.base.errors import ExitCode, Unreachable
from hsmctl.sync.rules.listing.hsm_listings import as_key
from hsmctl.token.rules.key import Identity, Key, ObjectClass


def key_of(owner, number, label, object_class="secret-key", **fields):
    attributes = {"label": label, "class": object_class, "id": f"0x{number:02x}"}
    return owned_key(number, label, owner, object_class=object_class, attributes=attributes, **fields)


def usable(report):
    return replace(as_key(report), key_type="AES", bits=256, attributes=frozenset({"encrypt", "modifiable"}))


OWN = key_of("crypto_user", 1, "tls")
SHARED = key_of("billing", 2, "invoices", shared={"crypto_user": "full"})
LEDGER = key_of("billing", 3, "ledger")
CARDS = key_of("payments", 4, "cards")
BOTH = ("billing", "payments")


@pytest.fixture
def world():
    world = World()
    hold_keys(world, OWN, SHARED, LEDGER, CARDS)
    world.tokens.held[CLUSTER] = [as_key(OWN), as_key(SHARED)]
    world.tokens.hidden = 2
    return world


def run(world, folder, line, *users):
    return hsmctl(world, *shlex.split(line), context=context_with_passwords(folder, *users), folder=folder)


def test_all_users_lists_each_key_once_with_its_owner(world, tmp_path):
    ran = run(world, tmp_path, "key list --all-users", *BOTH)
    header, *rows = (line.split() for line in ran.out.splitlines()[:5])
    assert header[-1] == "OWNER"
    owners = [(row[0], row[-1]) for row in rows]
    assert owners == [("cards", "payments"), ("invoices", "billing"), ("ledger", "billing"), ("tls", "crypto_user")]
    assert ran.out.endswith("Covers all 4 keys of 3 crypto users.\n")
    assert ran.code == ExitCode.OK


def test_a_failed_login_leaves_the_rest_of_the_list_and_a_password_that_is_not_stored_is_no_failure(world, tmp_path):
    context = context_with_passwords(tmp_path, *BOTH)
    (tmp_path / "payments.password").unlink()
    failed = hsmctl(world, "key", "list", "--all-users", "-o", "name", context=context)
    not_stored = run(world, tmp_path, "key list --all-users -o name", "billing")
    assert (failed.code, not_stored.code) == (ExitCode.PARTIAL, ExitCode.OK)
    for ran in (failed, not_stored):
        assert ran.out.split() == ["invoices", "ledger", "tls"]
        assert "1 key of payments was not listed (certificates may count as keys)" in ran.err


def test_two_owners_of_one_name_keep_their_own_references(world, tmp_path):
    hold_keys(
        world,
        OWN,
        SHARED,
        replace(CARDS, check_value="0x111111"),
        replace(CARDS, reference="0x5", owners={"billing": "full"}),
    )
    listed = run(world, tmp_path, "key list --all-users --sharing --filter cards -o json", *BOTH).document["data"]
    references = {row["owner"]: listed["sharing"][row["uri"]]["reference"] for row in listed["keys"]}
    assert references == {"payments": CARDS.reference, "billing": "0x5"}


@pytest.mark.parametrize("verb", ["key list --filter", "key find"])
def test_a_filter_by_owner_searches_all_users_and_is_unknown_for_one_that_was_not_listed(world, tmp_path, verb):
    found = run(world, tmp_path, f"{verb} owner:billing -o name", "billing")
    assert (found.code, found.out.split()) == (ExitCode.OK, ["invoices", "ledger"])
    assert "incomplete" not in found.err
    unknown = run(world, tmp_path, f"{verb} owner:payments", "billing")
    assert unknown.code == ExitCode.PARTIAL
    assert "passwords.payments" in unknown.err


def test_a_chosen_user_is_listed_alone(world, tmp_path):
    ran = run(world, tmp_path, "key find owner:billing --crypto-user crypto_user -o name", *BOTH)
    assert ran.out.split() == ["invoices"]
    assert run(world, tmp_path, "key list --all-users --crypto-user billing", *BOTH).code == ExitCode.USAGE


def test_the_plain_list_keeps_its_rows_and_says_whose_it_leaves_out_without_a_further_login(world, tmp_path):
    ran = run(world, tmp_path, "key list -o name", *BOTH)
    assert ran.out.split() == ["invoices", "tls"]
    assert (
        "Covers 2 of 4 keys. 2 keys of billing or payments were not listed (certificates may count as keys)." in ran.err
    )
    assert "hsmctl key list --all-users" in ran.err
    assert not world.consoles.cluster.attempts


def test_the_plain_list_has_no_note_if_it_is_complete(world, tmp_path):
    world.tokens.hidden = 0
    assert "--all-users" not in run(world, tmp_path, "key list").err


@pytest.mark.parametrize(
    "line",
    [
        "key show ledger",
        "key show id:03",
        f"key show {LEDGER.reference}",
        "key mac ledger /dev/null",
        "key delete ledger",
        "key rotate ledger --label new",
        "key share ledger --with payments",
        "key share ledger --with crypto_user --owner payments",
    ],
)
def test_a_key_of_another_user_is_refused_with_its_owner(world, tmp_path, line):
    ran = run(world, tmp_path, line, *BOTH)
    assert ran.code == ExitCode.CONFLICT
    assert "it belongs to billing" in ran.err
    assert "--crypto-user billing" in ran.err
    assert "--owner" not in ran.err


def test_the_public_half_does_not_hide_the_owner_of_a_pair(world, tmp_path):
    public = key_of("billing", 5, "signer", "public-key", key_type="ec")
    hold_keys(world, public, key_of("billing", 6, "signer", "private-key", key_type="ec"))
    world.tokens.held[CLUSTER] = [as_key(public)]
    assert "it belongs to billing" in run(world, tmp_path, "key sign signer /dev/null --out s.sig", *BOTH).err
    deletion = run(world, tmp_path, "key delete signer --dry-run")
    assert deletion.code == ExitCode.CONFLICT
    assert "--crypto-user billing" in deletion.out


@pytest.mark.parametrize("line", ["key show ledger", "key delete ledger", "key show 0x9"])
def test_an_own_key_that_an_hsm_lacks_is_not_taken_for_that_of_another_user(world, tmp_path, line):
    hold_keys(world, OWN, LEDGER, CARDS, key_of("crypto_user", 9, "ledger", coverage="inconsistent"))
    ran = run(world, tmp_path, line, "billing")
    assert ran.code == ExitCode.CONFLICT
    assert "not on every HSM" in ran.err
    assert "hsmctl sync check" in ran.err
    assert "--crypto-user" not in ran.err


def test_of_several_owners_none_is_suggested(world, tmp_path):
    hold_keys(world, LEDGER, key_of("payments", 5, "ledger"))
    ran = run(world, tmp_path, "key delete ledger", *BOTH)
    assert "billing, payments each have such a key" in ran.err
    assert "--crypto-user USER" in ran.err


def test_users_that_were_not_searched_are_named_and_a_failed_search_changes_nothing(world, tmp_path):
    assert "the keys of payments were not searched" in run(world, tmp_path, "key show cards", "billing").err
    assert "--crypto-user" not in run(world, tmp_path, "key show nothing", *BOTH).err
    world.consoles.cluster.down["app1"] = Unreachable("app1", "timed out")
    ran = run(world, tmp_path, "key show cards", *BOTH)
    assert ran.code == ExitCode.CONFLICT
    assert "no such key is visible" in ran.err


def test_a_change_by_filter_stays_with_its_user_and_a_plan_names_a_chosen_one(world, tmp_path):
    ran = run(world, tmp_path, "key delete --filter owner:payments --dry-run", *BOTH)
    assert ran.code == ExitCode.CONFLICT
    assert "--crypto-user payments" in ran.err
    plan = run(world, tmp_path, "key delete invoices --crypto-user billing --dry-run -o json", *BOTH).document["data"]
    assert plan["title"].endswith("invoices as billing")


@pytest.mark.parametrize(
    "line",
    [
        "delete invoices --now test",
        "delete --filter class:secret --now test",
        "rename invoices new",
        "set invoices extractable=false",
        "disable invoices",
        "rotate invoices --rename-old old",
        "rotate invoices --label new --disable-old",
        "share invoices --with payments",
    ],
)
def test_only_its_owner_changes_a_shared_key(world, tmp_path, line):
    world.tokens.held[CLUSTER] = [usable(OWN), usable(SHARED)]
    ran = run(world, tmp_path, f"key {line}", *BOTH)
    assert ran.code == ExitCode.CONFLICT
    assert "it belongs to billing" in ran.err
    assert "--crypto-user billing" in ran.err


def test_a_deletion_that_leaves_the_key_is_no_success(world, tmp_path):
    class Kept(list):
        def remove(self, key):
            pass

    world.tokens.held[CLUSTER] = Kept([as_key(OWN)])
    ran = run(world, tmp_path, f"key delete tls --now test --confirm {CLUSTER[-6:]}")
    assert ran.code != ExitCode.OK
    assert "tls was not deleted" in ran.err


@pytest.mark.parametrize(
    ("line", "code"),
    [
        ("share ledger --with billing --dry-run", ExitCode.CONFLICT),
        ("rotate tls --label cards --dry-run", ExitCode.CONFLICT),
        ("rotate tls --rename-old cards --dry-run", ExitCode.CONFLICT),
        ("rename tls cards --dry-run", ExitCode.CONFLICT),
        ("generate aes --label cards --share-with payments", ExitCode.CONFLICT),
        ("import {folder}/key.bin --kind aes --label cards --share-with payments", ExitCode.CONFLICT),
    ],
)
def test_a_label_that_another_user_of_the_key_has_is_a_clash_or_said_to_be_unchecked(world, tmp_path, line, code):
    own_keys = (replace(OWN, shared={"payments": "full"}), key_of("crypto_user", 5, "ledger"))
    hold_keys(world, *own_keys, LEDGER, CARDS)
    world.tokens.held[CLUSTER] = [usable(key) for key in own_keys]
    (tmp_path / "key.bin").write_bytes(bytes(range(32)))
    line = "key " + line.format(folder=tmp_path)
    checked = run(world, tmp_path, line, *BOTH)
    assert checked.code == code
    assert "already has a key with the label" in checked.out + checked.err
    assert "not checked" not in checked.out + checked.err
    unchecked = run(world, tmp_path, line)
    assert "not checked whether" in unchecked.out + unchecked.err


def test_a_rotation_in_place_renames_the_certificate_of_the_old_key(world, tmp_path):
    private = key_of("crypto_user", 5, "signer", "private-key", key_type="rsa")
    hold_keys(world, private)
    key = replace(as_key(private), key_type="RSA", bits=2048, attributes=frozenset({"sign", "modifiable"}))
    certificate = Key(identity=key.identity._replace(object_class=ObjectClass.CERTIFICATE), key_type="")
    world.tokens.held[CLUSTER] = [key, certificate]
    for line in ("rotate signer --rename-old old", "rename 'pkcs11:object=signer;type=cert' old"):
        ran = run(world, tmp_path, f"key {line} --dry-run")
        assert ran.code == ExitCode.OK, ran.err
        assert "set label old of certificate signer" in ran.out


@pytest.fixture
def certified(world):
    """The certificates `mine` and `theirs`, each with the id of a key, and `loose`, whose key is not visible."""
    own = key_of("crypto_user", 5, "", "private-key", key_type="rsa")
    foreign = key_of("billing", 6, "shop-pub", "public-key", key_type="rsa")
    hold_keys(world, own, foreign)
    world.tokens.held[CLUSTER] = [as_key(own), as_key(foreign)] + [
        Key(identity=Identity(ObjectClass.CERTIFICATE, bytes([number]), label), key_type="")
        for number, label in enumerate((b"mine", b"theirs", b"loose"), 5)
    ]
    return world


@pytest.mark.parametrize(
    "line", ["delete theirs", "delete mine theirs", "delete --filter theirs", "rename theirs new", "set theirs id=0a"]
)
def test_the_certificate_of_another_user_is_not_changed_by_its_label(certified, tmp_path, line):
    ran = run(certified, tmp_path, f"key {line} --dry-run")
    assert ran.code == ExitCode.CONFLICT
    assert "it is for a key of billing" in ran.err


def test_a_filter_deletes_no_certificate_of_another_user(certified, tmp_path):
    ran = run(certified, tmp_path, "key delete --filter class:certificate --dry-run")
    assert "certificate mine" in ran.out
    assert "certificate theirs" not in ran.out
    assert "leaves out the certificates for keys of billing: theirs" in ran.out


@pytest.mark.parametrize(
    ("name", "warning"),
    [("loose", "whose key needs loose"), ("pkcs11:object=theirs;type=cert", "a certificate for a key of billing")],
)
def test_a_plan_warns_of_a_certificate_that_others_may_need(certified, tmp_path, name, warning):
    ran = run(certified, tmp_path, f"key delete {name} --dry-run")
    assert ran.code == ExitCode.OK
    assert warning in ran.out


def test_an_alias_gets_a_new_id_before_its_key(certified, tmp_path):
    plan = run(certified, tmp_path, "key set mine id=0a --dry-run").out
    assert plan.index("of certificate") < plan.index("of private-key")
    assert "whose key" not in plan


def test_deleting_a_private_key_names_the_certificate_that_stays(world, tmp_path):
    private = key_of("crypto_user", 5, "signer", "private-key", key_type="rsa")
    hold_keys(world, private)
    key = as_key(private)
    certificate = Key(identity=key.identity._replace(object_class=ObjectClass.CERTIFICATE), key_type="")
    world.tokens.held[CLUSTER] = [key, certificate]
    ran = run(world, tmp_path, "key delete 'pkcs11:object=signer;type=private' --dry-run")
    assert "the certificate signer stays, and is not deleted" in ran.out + ran.err
    assert "type=cert" in ran.out + ran.err


def test_deleting_a_shared_key_names_the_users_who_lose_it(world, tmp_path):
    shared = key_of("crypto_user", 5, "orders", shared={"billing": "full"})
    hold_keys(world, shared)
    world.tokens.held[CLUSTER] = [as_key(shared)]
    ran = run(world, tmp_path, "key delete orders --dry-run")
    assert "applications that log in as billing lose 1 shared key" in ran.out + ran.err


def test_a_client_host_is_no_token(world, tmp_path):
    ran = run(world, tmp_path, "key list --on app1")
    assert ran.code == ExitCode.CONFLICT
    assert "use --client app1" in ran.err


@pytest.mark.parametrize("line", ["key list", "key list -o wide", "key list --all-users", "key show tls"])
def test_one_console_serves_a_whole_reading(world, tmp_path, monkeypatch, line):
    opened = []
    open_console = world.consoles.open
    monkeypatch.setattr(world.consoles, "open", lambda *where: opened.append(where) or open_console(*where))
    assert run(world, tmp_path, line, *BOTH).code == ExitCode.OK
    assert len(opened) == 1


@pytest.mark.parametrize(
    ("fields", "option", "difference"),
    [
        ({"differing": ("encrypt",)}, "", "the HSMs disagree about its encrypt"),
        ({"owners": {"billing": "full"}, "shared": {"crypto_user": "full"}}, "", "it belongs to billing"),
        ({"use_quorum": 2}, "", "its use quorum is 2"),
        ({}, "--share-with billing", "it is not shared with billing"),
    ],
)
def test_an_existing_key_with_other_access_is_not_as_requested(world, tmp_path, fields, option, difference):
    hold_keys(world, replace(OWN, **fields))
    attributes = frozenset({"encrypt", "decrypt", "sensitive", "private"})
    world.tokens.held[CLUSTER] = [replace(usable(OWN), attributes=attributes)]
    assert difference in run(world, tmp_path, f"key generate aes --label tls --for data --if-missing {option}").err


def test_unsharing_a_key_that_is_not_shared_is_no_change(world, tmp_path):
    assert run(world, tmp_path, "key unshare tls --with billing --json").document["changed"] is False
