"""Key-references, owners, sharing and quorum values of a cluster's keys."""

from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from support.command_run import hsmctl
from support.host.memory_clients import MemoryConsoles
from support.key.clones import key as reported_key
from support.key.clones import report_of
from support.world import CLUSTER, HSMS, World, aes, aws_context

from hsmctl.app.plan_secrets import PlanSecrets
from hsmctl.aws.cluster import HsmState
from hsmctl.base.errors import ExitCode, HsmctlError, Unreachable
from hsmctl.base.settings import Context
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import HsmUser
from hsmctl.key.rules.lint_rules import Doubt
from hsmctl.key.rules.share_checks import SharingWanted, key_approvers, key_checks, user_check
from hsmctl.key.rules.sharing import users_of
from hsmctl.token.rules.key import Identity, Key, ObjectClass

LABEL, REFERENCE = "db-kek-001", "0x00000000000027c1"
ANN, BOB, EVE = (
    HsmUser(name=name, role="crypto-user", locked="false", quorum="enabled", coverage="full")
    for name in ("ann", "bob", "eve")
)
KEY = ReportedKey(reference="0x01", label="data", coverage="full", owners={"ann": "full"}, shared={"bob": "full"})
SHARE = SharingWanted(users=("eve",), shared=True, bundle="approve.json")
UNSHARE = SharingWanted(users=("bob",), shared=False, bundle="approve.json")
SECRET = replace(aes("data"), owner="ann")
PUBLIC = replace(SECRET, identity=SECRET.identity._replace(object_class=ObjectClass.PUBLIC))
REPORTS = {key.identity: [reported_key(1, "data", owner="ann", shared="bob")] for key in (SECRET, PUBLIC)}


def cluster(*, approvers: bool = False, **changes: Any) -> World:
    """A cluster with the crypto users bob and carol, where cloudhsm-cli lists one key."""
    world = World()
    key = next(each for each in world.keys if each.identity.label == LABEL.encode())
    for users in world.consoles.cluster.users.values():
        users.update(dict.fromkeys(("crypto_user", "bob", "carol"), replace(users["crypto_user"], quorum=approvers)))
    report = report_of(key, REFERENCE)
    world.consoles.cluster.keys = (replace(report, **changes),)
    return world


@pytest.mark.parametrize("quorum", [0, 2])
@pytest.mark.parametrize("line", [f"share {LABEL} --with carol", f"disable {LABEL}"])
def test_only_a_needless_bundle_gets_a_warning(tmp_path: Path, line: str, quorum: int) -> None:
    world = cluster(approvers=True, shared={"bob": "full"}, manage_quorum=quorum)
    ran = hsmctl(world, "key", *line.split(), "--bundle", str(tmp_path / "bundle"), "--dry-run", folder=tmp_path)
    assert ran.code == ExitCode.OK, ran.out
    assert ("--bundle has no effect" in ran.err) == (quorum == 0)


def test_a_key_is_shared_and_unshared(tmp_path: Path) -> None:
    world = cluster(shared={"bob": "inconsistent"})
    ran = hsmctl(world, "key", "share", LABEL, "--with", "Bob", "--with", "carol", folder=tmp_path)
    assert (ran.code, world.consoles.cluster.keys[0].shared) == (0, {"bob": "full", "carol": "full"}), ran.err
    assert hsmctl(world, "key", "unshare", REFERENCE, "--with", "bob", folder=tmp_path).code == 0
    assert world.consoles.cluster.keys[0].shared == {"carol": "full"}


@pytest.mark.parametrize("chosen", [(LABEL,), (REFERENCE,), ("--filter", "db-* owner:crypto_user")])
def test_a_context_without_tokens_shares_through_cloudhsm_cli_alone(tmp_path: Path, chosen: tuple[str, ...]) -> None:
    world = cluster()
    for verb, shared in (("share", {"bob": "full"}), ("unshare", {})):
        ran = hsmctl(world, "key", verb, *chosen, "--with", "bob", context=aws_context(), folder=tmp_path)
        assert (ran.code, world.consoles.cluster.keys[0].shared) == (0, shared), ran.err
        assert "next: hsmctl sync check" in ran.out + ran.err


def test_the_keys_of_another_user_are_shared_with_the_login_of_their_owner(tmp_path: Path) -> None:
    world = cluster(owners={"bob": "full"})
    share = ("key", "share", LABEL, "--owner", "Bob", "--with", "carol")
    assert "use --cluster instead of --on" in hsmctl(world, *share, "--on", HSMS[0], folder=tmp_path).err
    ran = hsmctl(world, *share, folder=tmp_path)
    assert (ran.code, world.consoles.cluster.keys[0].shared) == (0, {"carol": "full"}), ran.err


def test_other_commands_and_a_context_without_a_crypto_user_still_need_a_token(tmp_path: Path) -> None:
    for words, context, advice in (
        (("key", "share", LABEL, "--with", "bob"), replace(aws_context(), user=""), "config setup"),
        (("key", "disable", LABEL), aws_context(), "config setup"),
        (("sync", "diff", "orders", "copy"), aws_context(), "config set"),
    ):
        ran = hsmctl(cluster(), *words, context=context, folder=tmp_path)
        assert ran.code != 0
        assert f"hsmctl {advice}" in ran.err


QUORUM = {"manage_quorum": 2, "use_quorum": 2, "shared": {"bob": "full"}}


@pytest.mark.parametrize(
    ("words", "changes", "why"),
    [
        ("share --with dave", {}, "no user dave"),
        ("share --with admin", {}, "its role is admin"),
        ("share --with crypto_user", {}, "the user of this context"),
        ("share --with carol", {"owners": {"bob": "full"}, "shared": {"crypto_user": "full"}}, "it belongs to bob"),
        ("share --with carol", {"coverage": "inconsistent"}, "its coverage is inconsistent"),
        ("share --with carol", {**QUORUM, "approvers": True}, "--bundle FILE"),
        ("share --with carol", QUORUM, "hsmctl quorum register"),
        ("unshare --with bob", {**QUORUM, "approvers": True}, "1 approver would remain"),
    ],
)
def test_sharing_is_refused_with_the_reason(tmp_path: Path, words: str, changes: dict[str, Any], why: str) -> None:
    world = cluster(**changes)
    before = world.consoles.cluster.keys
    ran = hsmctl(world, "key", *words.split(), LABEL, folder=tmp_path)
    assert (ran.code, world.consoles.cluster.keys) == (ExitCode.CONFLICT, before)
    assert why in ran.err


def test_sharing_needs_a_connection_to_every_hsm(tmp_path: Path) -> None:
    world = cluster()
    world.consoles.cluster.connected.remove(HSMS[0])
    assert "connected to 2" in hsmctl(world, "key", "share", LABEL, "--with", "bob", folder=tmp_path).err


def test_show_and_the_wide_list_have_owner_sharing_and_quorum() -> None:
    world = cluster(**QUORUM)
    for words in (("show", REFERENCE), ("show", "0x27C1"), ("list", "--filter", LABEL, "-o", "wide")):
        shown = hsmctl(world, "key", *words).out
        assert [each for each in (LABEL, REFERENCE, "crypto_user", "bob", "use 2, manage 2") if each not in shown] == []


def test_a_plain_list_does_not_start_cloudhsm_cli() -> None:
    world = cluster()
    assert hsmctl(world, "key", "list", "-o", "json").code == 0
    assert world.consoles.cluster.attempts == []


def test_without_a_client_host_the_owner_is_unknown_and_a_reference_is_refused() -> None:
    world = cluster()
    world.consoles.cluster.down["app1"] = Unreachable("app1", "timed out", "")
    shown = hsmctl(world, "key", "show", LABEL)
    assert shown.code == 0
    assert "unknown: app1: timed out" in shown.out
    assert "only cloudhsm-cli knows key-references" in hsmctl(world, "key", "show", REFERENCE).err


def test_an_unknown_reference_and_a_filter_without_a_match_say_so() -> None:
    assert "no key with this key-reference" in hsmctl(cluster(), "key", "show", "0x01").err
    assert "matches the filter nothing" in hsmctl(cluster(), "key", "list", "--filter", "nothing").err


def test_a_public_key_is_left_out(tmp_path: Path) -> None:
    world = cluster()
    (secret,) = world.consoles.cluster.keys
    attributes = {"class": "public-key", "label": "db-partner", "id": "0x77"}
    public = replace(secret, reference="0x77", label="db-partner", object_class="public-key", attributes=attributes)
    world.consoles.cluster.keys = (secret, public)
    ran = hsmctl(world, "key", "share", "--filter", "db-*", "--with", "bob", context=aws_context(), folder=tmp_path)
    assert [key.shared for key in world.consoles.cluster.keys] == [{"bob": "full"}, {}], ran.err
    ran = hsmctl(world, "key", "unshare", "db-partner", "--with", "bob", context=aws_context(), folder=tmp_path)
    assert ran.code == ExitCode.CONFLICT
    assert "every crypto user can use" in ran.err


def test_the_public_half_of_a_shared_pair_is_not_selected_as_unshared(tmp_path: Path) -> None:
    world = cluster()
    (secret,) = world.consoles.cluster.keys
    for kind, shared in ((ObjectClass.PRIVATE, {"bob": "full"}), (ObjectClass.PUBLIC, {})):
        attributes = {"class": kind, "label": "shop", "id": "0x77"}
        report = replace(secret, reference=kind, label="shop", object_class=kind, attributes=attributes, shared=shared)
        world.consoles.cluster.keys += (report,)
        for keys in world.tokens.held.values():
            keys.append(Key(identity=Identity(kind, b"\x77", b"shop"), key_type="RSA"))
    for value, count in (("false", 0), ("bob", 2)):
        options = ("--filter", f"shop shared:{value}", "-o", "json", "--query", "length(keys)")
        ran = hsmctl(world, "key", "list", *options, folder=tmp_path)
        assert ran.out.strip() == str(count), ran.err


def test_a_degraded_hsm_does_not_stand_in_for_one_that_is_not_connected(tmp_path):
    world = cluster()
    first, *others = world.plane.held[CLUSTER].hsms
    world.plane.held[CLUSTER] = replace(
        world.plane.held[CLUSTER], hsms=(replace(first, state=HsmState.DEGRADED), *others)
    )
    world.consoles.cluster.connected.remove(HSMS[1])
    assert "connected to 2" in hsmctl(world, "key", "share", LABEL, "--with", "bob", folder=tmp_path).err


def interrupted_on_app2(tmp_path: Path) -> tuple[World, Context, str]:
    """Return the world, context and id of a change with `--client app2`, a host that has stopped since."""
    world = cluster()
    world.consoles = MemoryConsoles(world.consoles.cluster, "app1", "app2")
    context = replace(
        aws_context(), clients=tuple(ClientEntry(name=name, exec=("false",)) for name in ("app1", "app2"))
    )
    run = partial(hsmctl, world, context=context, folder=tmp_path)
    run("key", "share", LABEL, "--with", "bob", "--client", "app2")
    del world.journal.written[-2:]  # as if it was killed in its step
    (operation,) = run("operation", "list", "-o", "name").out.split()
    world.consoles.cluster.down["app2"] = Unreachable("app2", "no answer")
    return world, context, operation


def test_a_resumed_change_stays_on_the_named_host(tmp_path: Path) -> None:
    world, context, operation = interrupted_on_app2(tmp_path)
    assert "app2: no answer" in hsmctl(world, "operation", "resume", operation, context=context, folder=tmp_path).err


def test_the_terminal_ui_uses_the_named_host_for_that_change_alone(tmp_path: Path) -> None:
    world, context, operation = interrupted_on_app2(tmp_path)
    connection = world.hsmctl(context, folder=tmp_path)
    connection.console.chosen_host(CLUSTER)  # the screens have used a host before
    playbook = PlanSecrets(connection, connection.operations.find_open(operation)).playbook
    with pytest.raises(HsmctlError, match="app2: no answer"):
        list(connection.operations.resume(operation, playbook, confirmed=True))
    assert connection.console.chosen_host(CLUSTER) == "app1"


@pytest.mark.parametrize(
    ("user", "may_share", "may_unshare"),
    [
        (BOB, True, True),
        (ANN, False, False),
        (replace(BOB, role="admin"), False, False),
        (replace(BOB, coverage="inconsistent"), False, True),
    ],
    ids=["another crypto user", "the owner", "an admin", "missing on an HSM"],
)
def test_a_key_is_shared_with_another_crypto_user_who_is_on_every_hsm(user, may_share, may_unshare):
    assert user_check(user, "ann", shared=True).holds is may_share
    assert user_check(user, "ann", shared=False).holds is may_unshare


def test_only_registered_users_of_a_key_approve_for_it():
    assert key_approvers(KEY, [ANN, replace(BOB, quorum="inconsistent"), EVE]) == ("ann",)


@pytest.mark.parametrize(
    ("changes", "wanted", "allowed"),
    [
        ({"owners": {"eve": "full"}}, UNSHARE, False),
        ({"coverage": "inconsistent"}, SHARE, False),
        ({"manage_quorum": None}, SHARE, False),
        ({"manage_quorum": 2}, SHARE, True),
        ({"manage_quorum": 3}, SHARE, False),
        ({"manage_quorum": 2}, replace(SHARE, bundle=""), False),
        ({"manage_quorum": 2}, replace(SHARE, users=("bob",), bundle=""), True),
        ({"manage_quorum": 2}, replace(SHARE, users=("bob", "eve"), bundle=""), False),
        ({"manage_quorum": 2}, UNSHARE, False),
        ({"use_quorum": 2}, UNSHARE, False),
        ({"use_quorum": 3}, SHARE, True),
        ({"use_quorum": 2, "shared": {"bob": "full", "eve": "full"}}, UNSHARE, True),
    ],
)
def test_the_owner_changes_the_sharing_of_a_whole_key_if_enough_approvers_remain(changes, wanted, allowed):
    checks = key_checks(replace(KEY, **changes), "ann", wanted, [ANN, BOB, EVE])
    assert all(check.holds for check in checks) is allowed


@pytest.mark.parametrize(
    ("key", "reports", "users"),
    [
        (SECRET, REPORTS, {"ann", "bob"}),
        (PUBLIC, REPORTS, {"me"}),
        (replace(SECRET, owner=""), REPORTS, {"me"}),
        (SECRET, Doubt("no host answers", ""), {"me"}),
    ],
)
def test_the_users_of_a_key_are_known_only_for_a_reported_secret_with_an_owner(key, reports, users):
    assert users_of(key, reports, "me") == users
