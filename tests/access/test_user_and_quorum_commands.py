"""Proves that changes of users check their preconditions, reach every HSM, and can be resumed after an interruption."""

import json
import subprocess
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest
from support.access.approval_files import write_key
from support.command_run import Ran, hsmctl
from support.world import CLUSTER, HSMS, FakeClock, World

from hsmctl.aws.cluster import HsmState
from hsmctl.aws.key_store import KeyStore
from hsmctl.base.command import Command
from hsmctl.base.errors import Denied, ExitCode

END = CLUSTER[-6:]


@pytest.fixture
def key(tmp_path: Path) -> Path:
    return write_key(tmp_path / "approver.pem")


class BusyClock(FakeClock):
    """A clock that runs the next function during each sleep."""

    def __init__(self, *when: Callable[[], object]) -> None:
        super().__init__()
        self.when = list(when)

    def sleep(self, seconds: float) -> None:
        super().sleep(seconds)
        if self.when:
            self.when.pop(0)()


def with_approvers(world: World, *names: str) -> World:
    """Add admins to the world. They and `admin` are registered as approvers."""
    for users in world.consoles.cluster.users.values():
        users["admin"] = replace(users["admin"], quorum=True)
        users.update(dict.fromkeys(names, users["admin"]))
    return world


def held(world: World, name: str) -> list[str]:
    return [hsm for hsm in HSMS if name in world.consoles.cluster.users[hsm]]


def create(world: World, folder: Path, *more: str) -> Ran:
    return hsmctl(world, "user", "create", "alice", "--role", "crypto-user", *more, folder=folder)


def test_a_user_is_made_on_every_hsm_and_looked_at(tmp_path: Path) -> None:
    world = World()
    ran = create(world, tmp_path, "-o", "json")
    assert ran.code == ExitCode.OK
    assert held(world, "alice") == list(HSMS)
    found = ran.document["data"]["found"]
    assert (found["coverage"], found["look_again_at"]) == ("full", "2026-11-23 02:25 UTC")


def test_the_password_is_in_no_journal_and_no_output(tmp_path: Path) -> None:
    world = World()
    ran = create(world, tmp_path)
    assert "correct horse" not in ran.out + ran.err + json.dumps(list(world.journal.records()), default=str)


@pytest.mark.parametrize(
    ("trouble", "hint"),
    [
        ("disconnected", "hsmctl net probe lab --client app1"),
        ("stale", "hsmctl client configure app1"),
        ("joining", "wait: hsmctl hsm list lab"),
    ],
)
def test_nothing_is_written_while_an_hsm_would_miss_it(trouble: str, hint: str, tmp_path: Path) -> None:
    world = World()
    cluster = world.plane.held[CLUSTER]
    if trouble == "disconnected":
        world.consoles.cluster.connected.discard(HSMS[1])
    elif trouble == "stale":
        world.consoles.cluster.addresses = ("127.16.1.10", "10.9.9.9")
    else:
        leaving = replace(cluster.hsms[0], state=HsmState.DELETE_IN_PROGRESS)
        world.plane.held[CLUSTER] = replace(cluster, hsms=(leaving, *cluster.hsms[1:]))
    ran = create(world, tmp_path)
    assert ran.code == ExitCode.CONFLICT
    assert hint in ran.err
    assert held(world, "alice") == world.consoles.cluster.attempts == []


def test_a_cut_in_the_middle_is_found_and_finished_by_the_next_run(tmp_path: Path) -> None:
    world = World()
    world.consoles.cluster.cut_after = 1
    cut = create(world, tmp_path)
    assert cut.code == ExitCode.UNKNOWN
    assert held(world, "alice") == [HSMS[0]]

    world.consoles.cluster.cut_after = None
    again = create(world, tmp_path)
    assert again.code == ExitCode.CONFLICT  # the interrupted operation must be resumed or abandoned first
    (operation,) = hsmctl(world, "operation", "list", "-o", "name", folder=tmp_path).out.split()
    resumed = hsmctl(world, "operation", "resume", operation, folder=tmp_path)
    assert resumed.code == ExitCode.OK
    assert "using its current password, so that it is the same" in resumed.err
    assert held(world, "alice") == list(HSMS)


def test_a_cut_after_the_last_hsm_is_seen_to_have_happened(tmp_path: Path) -> None:
    world = World()
    session = world.consoles.cluster
    each = session.each

    def cut(change: object) -> None:
        each(change)
        session.cut_after = 0
        each(change)

    session.each = cut  # type: ignore[method-assign]
    assert create(world, tmp_path).code == ExitCode.UNKNOWN
    session.cut_after = None
    attempts = len(session.attempts)
    (operation,) = hsmctl(world, "operation", "list", "-o", "name", folder=tmp_path).out.split()
    assert hsmctl(world, "operation", "resume", operation, folder=tmp_path).code == ExitCode.OK
    assert len(session.attempts) == attempts  # the check needs no login


def test_a_missing_user_is_repaired_by_making_it_again(tmp_path: Path) -> None:
    world = World()
    del world.consoles.cluster.users[HSMS[2]]["crypto_user"]
    ran = hsmctl(world, "user", "repair", "crypto_user", folder=tmp_path)
    assert ran.code == ExitCode.OK
    assert held(world, "crypto_user") == list(HSMS)


def test_a_missing_user_is_replicated_and_nothing_else_is(tmp_path: Path) -> None:
    world = World()
    words = ("user", "replicate", "crypto_user")
    assert hsmctl(world, *words, folder=tmp_path).code == ExitCode.CONFLICT  # every HSM has it
    before = dict(world.consoles.cluster.users[HSMS[0]])
    del world.consoles.cluster.users[HSMS[2]]["crypto_user"]
    ran = hsmctl(world, *words, folder=tmp_path)
    assert ran.code == ExitCode.OK
    assert "with its current password" in ran.err
    assert (held(world, "crypto_user"), world.consoles.cluster.users[HSMS[0]]) == (list(HSMS), before)


def test_a_registration_that_differs_is_its_owners_business(tmp_path: Path) -> None:
    world = with_approvers(World(), "bob")
    users = world.consoles.cluster.users[HSMS[2]]
    users["bob"] = replace(users["bob"], quorum=False)
    ran = hsmctl(world, "user", "repair", "bob", folder=tmp_path)
    assert ran.code == ExitCode.CONFLICT
    assert "hsmctl quorum register bob" in ran.err


def test_another_role_somewhere_is_repaired_only_when_the_right_one_is_named_and_confirmed(tmp_path: Path) -> None:
    world = World()
    users = world.consoles.cluster.users[HSMS[2]]
    users["crypto_user"] = replace(users["crypto_user"], role="admin")
    assert hsmctl(world, "user", "repair", "crypto_user", folder=tmp_path).code == ExitCode.USAGE
    words = ("user", "repair", "crypto_user", "--role", "crypto-user")
    assert hsmctl(world, *words, folder=tmp_path).code == ExitCode.USAGE
    assert hsmctl(world, *words, "--confirm", END, folder=tmp_path).code == ExitCode.OK
    assert {world.consoles.cluster.users[hsm]["crypto_user"].role for hsm in HSMS} == {"crypto-user"}


def test_a_locked_user_is_let_in_and_an_unlocked_one_left_alone(tmp_path: Path) -> None:
    world = World()
    users = world.consoles.cluster.users[HSMS[0]]
    users["crypto_user"] = replace(users["crypto_user"], failures=5)
    assert hsmctl(world, "user", "unlock", "crypto_user", folder=tmp_path).code == ExitCode.OK
    assert world.consoles.cluster.users[HSMS[0]]["crypto_user"].failures == 0
    assert hsmctl(world, "user", "unlock", "crypto_user", folder=tmp_path).code == ExitCode.CONFLICT


def test_an_admin_who_is_not_sound_is_mended_by_another(tmp_path: Path) -> None:
    world = with_approvers(World(), "alice")
    users = world.consoles.cluster.users[HSMS[0]]
    users["admin"] = replace(users["admin"], failures=5)
    ran = hsmctl(world, "user", "repair", "crypto_user", folder=tmp_path)
    assert ran.code == ExitCode.CONFLICT
    assert "hint: --admin alice" in ran.err
    assert hsmctl(world, "user", "repair", "admin", "--admin", "alice", folder=tmp_path).code == ExitCode.OK


def test_deleting_is_confirmed_by_the_cluster_and_leaves_enough_approvers(tmp_path: Path) -> None:
    world = with_approvers(World(), "bob")
    assert hsmctl(world, "user", "delete", "crypto_user", folder=tmp_path).code == ExitCode.USAGE
    assert hsmctl(world, "user", "delete", "crypto_user", "--confirm", END, folder=tmp_path).code == ExitCode.OK
    world.consoles.cluster.values["quorum"] = 2
    for verb in (["delete", "bob", "--confirm", END], ["change-password", "bob"]):
        ran = hsmctl(world, "user", *verb, folder=tmp_path)
        assert ran.code == ExitCode.CONFLICT
        assert "this change leaves 1 approver for a quorum of 2" in ran.err
    assert held(world, "bob") == list(HSMS)


@pytest.mark.parametrize("name", ["app_user", "kmsuser"])
def test_nobody_touches_the_services_users(name: str, tmp_path: Path) -> None:
    world = World()
    for users in world.consoles.cluster.users.values():
        users["kmsuser"] = users["crypto_user"]
    store = KeyStore(store_id="cks-1", name="prod-store", cluster_id=CLUSTER, state="connected")
    world.estate.stores = (store,)
    ran = hsmctl(world, "user", "change-password", name, folder=tmp_path)
    assert ran.code == ExitCode.CONFLICT
    assert world.consoles.cluster.attempts == []


def with_key_store(world: World, state: str) -> World:
    world.estate.stores = (KeyStore(store_id="cks-1", name="prod-store", cluster_id=CLUSTER, state=state),)
    return world


def test_the_user_of_kms_is_made_and_changed_while_its_key_store_is_disconnected(tmp_path: Path) -> None:
    world = with_key_store(World(), "disconnected")
    made = hsmctl(world, "user", "create", "kmsuser", "--role", "crypto-user", folder=tmp_path)
    assert (made.code, held(world, "kmsuser")) == (ExitCode.OK, list(HSMS))
    assert "hsmctl kms store repair" in made.err
    changed = hsmctl(world, "user", "change-password", "kmsuser", folder=tmp_path)
    assert changed.code == ExitCode.OK
    assert "hsmctl kms store repair" in changed.err
    gone = hsmctl(world, "user", "delete", "kmsuser", "--confirm", END, folder=tmp_path)
    assert gone.code == ExitCode.OK
    assert "hsmctl kms" not in gone.err


@pytest.mark.parametrize("state", ["connected", "connecting", "disconnecting", "failed", "unknown"])
def test_the_user_of_kms_is_left_alone_until_its_key_store_is_disconnected(state: str, tmp_path: Path) -> None:
    world = with_key_store(World(), state)
    ran = hsmctl(world, "user", "create", "kmsuser", "--role", "crypto-user", folder=tmp_path)
    assert (ran.code, held(world, "kmsuser")) == (ExitCode.CONFLICT, [])
    assert "hsmctl kms store disconnect cks-1" in ran.err


def test_the_user_of_kms_is_left_alone_if_key_stores_cannot_be_read(tmp_path: Path) -> None:
    world = World()
    world.estate.stores_error = Denied(
        "kms:DescribeCustomKeyStores", "IAM does not allow it", Command("iam policy", cluster=None)
    )
    ran = hsmctl(world, "user", "create", "kmsuser", "--role", "crypto-user", folder=tmp_path)
    assert (ran.code, held(world, "kmsuser")) == (ExitCode.CONFLICT, [])
    assert "(could not list the key stores)" in ran.err


def test_the_user_of_kms_never_gets_a_second_factor(key: Path, tmp_path: Path) -> None:
    world = with_key_store(World(), "disconnected")
    for users in world.consoles.cluster.users.values():
        users["kmsuser"] = users["crypto_user"]
    ran = hsmctl(world, "user", "mfa", "enrol", "kmsuser", "--key", str(key), folder=tmp_path)
    assert (ran.code, world.consoles.cluster.attempts) == (ExitCode.DENIED, [])


def test_a_refused_password_changes_nothing_and_closes_the_operation(tmp_path: Path) -> None:
    world = World()
    for users in world.consoles.cluster.users.values():
        users["admin"] = replace(users["admin"], password="another one")
    assert create(world, tmp_path).code == ExitCode.DENIED
    assert hsmctl(world, "operation", "list", "-o", "name", folder=tmp_path).out == ""


@pytest.mark.parametrize(
    ("name", "admins", "warns"), [("admin", 1, True), ("admin", 2, False), ("crypto_user", 1, False)]
)
def test_mfa_for_the_only_admin_warns_of_a_lost_key(key, tmp_path, name, admins, warns):
    world = World()
    if admins == 2:
        for users in world.consoles.cluster.users.values():
            users["second"] = users["admin"]
    ran = hsmctl(world, "user", "mfa", "enrol", name, "--key", str(key), "--dry-run", folder=tmp_path)
    assert ran.code == ExitCode.OK
    assert ("the only admin: if the MFA key is lost" in ran.out) is warns


def test_a_second_factor_comes_and_goes(key: Path, tmp_path: Path) -> None:
    world = World()
    assert hsmctl(world, "user", "mfa", "enrol", "crypto_user", "--key", str(key), folder=tmp_path).code == ExitCode.OK
    assert hsmctl(world, "user", "list", "-o", "json").document["data"]["users"][2]["mfa"] == "enabled"
    assert hsmctl(world, "user", "mfa", "remove", "crypto_user", folder=tmp_path).code == ExitCode.OK
    assert hsmctl(world, "user", "mfa", "remove", "crypto_user", folder=tmp_path).code == ExitCode.CONFLICT


def test_a_user_is_made_with_two_signatures_after_a_token_that_nobody_signed(key: Path, tmp_path: Path) -> None:
    bundle = tmp_path / "approve.json"

    def sign(name: str) -> None:
        ran = hsmctl(world, "quorum", "sign", str(bundle), "--user", name, "--key", str(key), folder=tmp_path)
        assert ran.code == ExitCode.OK
        assert "create alice as crypto-user" in ran.err

    nothing = [lambda: None] * 600
    world = with_approvers(World(clock=BusyClock(*nothing, lambda: sign("bob"), lambda: sign("carol"))), "bob", "carol")
    world.consoles.cluster.values["user"] = 2
    assert create(world, tmp_path).code == ExitCode.CONFLICT  # no bundle file is given
    ran = create(world, tmp_path, "--bundle", str(bundle))
    assert ran.code == ExitCode.OK
    assert "the quorum token expired with 0 of 2 signatures; sign the new one" in ran.err
    assert held(world, "alice") == list(HSMS)


def test_a_bundle_is_signed_before_its_end_and_by_a_key_of_ones_own(key: Path, tmp_path: Path) -> None:
    bundle, world = tmp_path / "approve.json", with_approvers(World(), "bob")
    world.consoles.cluster.values["user"] = 2
    create(world, tmp_path, "--bundle", str(bundle))  # nobody signs in an hour
    world.clock.sleep(5)
    late = hsmctl(world, "quorum", "sign", str(bundle), "--user", "bob", "--key", str(key), folder=tmp_path)
    assert late.code == ExitCode.CONFLICT
    assert "the quorum token of this bundle: it expired" in late.err
    fresh = World()
    open_key = tmp_path / "open.pem"
    open_key.write_bytes(key.read_bytes())
    for path, code in ((open_key, ExitCode.DENIED), (tmp_path / "none.pem", ExitCode.USAGE)):
        ran = hsmctl(fresh, "quorum", "sign", str(bundle), "--user", "bob", "--key", str(path), folder=tmp_path)
        assert ran.code == code


def test_a_signature_by_another_key_or_user_is_refused_when_it_is_made(key: Path, tmp_path: Path) -> None:
    bundle, world = tmp_path / "approve.json", with_approvers(World(), "bob", "carol")
    other = tmp_path / "other.pem"
    subprocess.run(["openssl", "genrsa", "-out", str(other), "2048"], check=True, capture_output=True)
    other.chmod(0o600)
    assert hsmctl(world, "quorum", "register", "bob", "--key", str(other), folder=tmp_path).code == ExitCode.OK
    world.consoles.cluster.values["user"] = 2

    def sign(name: str, path: Path, *more: str) -> Ran:
        return hsmctl(world, "quorum", "sign", str(bundle), "--user", name, "--key", str(path), *more, folder=tmp_path)

    def approve() -> None:
        wrong = sign("bob", key)
        assert wrong.code == ExitCode.CONFLICT
        assert "this is not the approval key of bob" in wrong.err
        stranger = sign("eve", key)
        assert stranger.code == ExitCode.CONFLICT
        assert "approvers are admin, bob, carol" in stranger.err
        assert sign("bob", other).code == sign("bob", key, "--replaced").code == ExitCode.OK
        assert sign("carol", key).code == ExitCode.OK  # nobody knows her key

    world.clock = BusyClock(approve)
    assert create(world, tmp_path, "--bundle", str(bundle)).code == ExitCode.OK
    assert set(json.loads(bundle.read_text())["approvers"]) == {"admin", "bob", "carol"}


def test_one_token_of_a_service_is_open_at_a_time(tmp_path: Path) -> None:
    bundle, world = str(tmp_path / "approve.json"), with_approvers(World(), "bob", "carol")
    cluster = world.consoles.cluster
    cluster.values["user"], cluster.one_token, cluster.tokens = 2, True, {"old": ("bob", "user")}
    ran = create(world, tmp_path, "--bundle", bundle)
    assert ran.code == ExitCode.CONFLICT
    assert "bob already requested approval" in ran.err
    assert cluster.tokens == {"old": ("bob", "user")}  # it is not ours to delete
    cluster.tokens, cluster.lists_tokens = {"old": ("admin", "user")}, False
    ran = create(world, tmp_path, "--bundle", bundle)
    assert "2 approvers must sign" in ran.err
    assert cluster.made > 0


def test_quorum_values_need_one_approver_more(key: Path, tmp_path: Path) -> None:
    world = with_approvers(World(), "bob")
    ran = hsmctl(world, "quorum", "set", "user", "2", folder=tmp_path)
    assert ran.code == ExitCode.CONFLICT
    assert "it needs 3 registered approvers" in ran.err
    for users in world.consoles.cluster.users.values():
        users["carol"] = replace(users["bob"], quorum=False)
    assert hsmctl(world, "quorum", "register", "carol", "--key", str(key), folder=tmp_path).code == ExitCode.OK
    assert hsmctl(world, "quorum", "set", "user", "2", folder=tmp_path).code == ExitCode.OK
    status = hsmctl(world, "quorum", "status")
    assert status.code == ExitCode.OK
    assert "✓ Admins registered as approvers: 3 of 3; 3 needed (quorum plus one spare)" in status.out


def test_open_tokens_are_shown_and_deleted(tmp_path: Path) -> None:
    world = World()
    assert (
        "no open quorum tokens; to request approval, add --bundle FILE to the command that needs it"
        in hsmctl(world, "quorum", "token").err
    )
    world.consoles.cluster.tokens["x"] = ("admin", "user")
    assert "0 of 1" in hsmctl(world, "quorum", "token").out
    assert "0 of 1" in hsmctl(world, "quorum", "status").out
    assert hsmctl(world, "quorum", "delete", "--everybody", folder=tmp_path).code == ExitCode.OK
    assert "open tokens" not in hsmctl(world, "quorum", "status").out


def test_a_new_cluster_has_no_quorum_although_its_values_are_1(tmp_path: Path) -> None:
    world = World()
    assert world.consoles.cluster.values == {"user": 1, "quorum": 1, "cluster": 1}
    status = hsmctl(world, "quorum", "status", "-o", "json")
    assert (status.code, status.document["data"]["needed"]) == (ExitCode.OK, 0)
    assert status.document["data"]["values"] == {"user": 0, "quorum": 0, "cluster": 0}
    assert "No quorum is set: one admin can make any change" in hsmctl(world, "quorum", "status").out
    assert create(world, tmp_path).code == ExitCode.OK


def test_a_quorum_is_switched_off_by_0_and_by_1(key: Path, tmp_path: Path) -> None:
    world = with_approvers(World(), "bob", "carol")
    for off in ("0", "1"):
        on = hsmctl(world, "quorum", "set", "user", "2", folder=tmp_path)
        assert on.code == ExitCode.OK
        assert "a single admin can undo this" in on.err
        assert hsmctl(world, "quorum", "set", "user", off, folder=tmp_path).code == ExitCode.OK
        assert world.consoles.cluster.values["user"] == 1


def test_tokens_that_the_cluster_does_not_list_are_unknown_and_stop_nothing(tmp_path: Path) -> None:
    world = World()
    world.consoles.cluster.lists_tokens = False
    status = hsmctl(world, "quorum", "status", "-o", "json")
    assert (status.code, status.document["data"]["tokens_known"]) == (ExitCode.OK, False)
    assert "open quorum tokens on" in hsmctl(world, "quorum", "status").out
    assert hsmctl(world, "quorum", "token").code == ExitCode.DENIED
    assert create(world, tmp_path).code == ExitCode.OK


@pytest.mark.parametrize(
    ("name", "failures", "warns"),
    [
        ("second", {"second": 0}, True),
        ("second", {"second": 0, "third": 0}, False),
        ("second", {"second": 0, "third": 5}, True),
        ("crypto_user", {}, False),
    ],
)
def test_a_deletion_that_leaves_one_working_admin_warns(name, failures, warns):
    world = World(keys=())
    for users in world.consoles.cluster.users.values():
        users.update({admin: replace(users["admin"], failures=count) for admin, count in failures.items()})
    ran = hsmctl(world, "user", "delete", name, "--dry-run")
    assert ran.code == ExitCode.OK
    assert ("user admin will be the only working admin" in ran.out) is warns
