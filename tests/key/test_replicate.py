"""Proves that `key copy --replicate` brings users first, replaces no key and can be resumed, across regions."""

from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path

import pytest
from support.changes import scenes
from support.changes.meanwhile import race
from support.changes.scenes import Scene
from support.host.memory_clients import MemoryConsole, MemorySession, Stored
from support.key.clones import CLONE, ME, Clones, key
from support.key.missing_keys import missing, report
from support.world import CLUSTER, HSMS, World

from hsmctl.aws.cluster import Certificates
from hsmctl.base.errors import ExitCode
from hsmctl.host.rules.reported import ReportedKey

HALVES = ((1, "private"), (2, "public"))
REPLICATE = f"key copy data --replicate --from {CLUSTER} --to {CLONE}"


@pytest.fixture
def clones(tmp_path: Path) -> Clones:
    return Clones(World(), tmp_path)


def test_users_come_first_and_an_interrupted_step_sends_no_key_twice(clones: Clones) -> None:
    clones.cluster.keys = (key(1, "old"), key(2, "a", shared="alice"), key(3, "b"), key(4, "hers", "alice", ME))
    clones.clone.keys, clones.lost_at = clones.cluster.keys[:1], "a"
    assert clones.copy().code == ExitCode.UNKNOWN
    ran = clones.run("operation", "resume", clones.run("operation", "list", "-o", "name").out.split()[0])
    assert (ran.code, clones.sent) == (ExitCode.OK, ["alice", "a", "b", "hers"]), ran.err
    assert f"3 keys on 3 HSMs of {CLONE}" in ran.out
    assert "Nothing to replicate" in clones.copy().out


@pytest.mark.parametrize(("reference", "sent"), [("0x1", ["a"]), ("0x9", [])])
def test_only_the_missing_key_itself_is_replicated_under_its_label(clones: Clones, reference: str, sent) -> None:
    clones.cluster.keys = (key(1, "a"),)
    report(clones.world.history, CLONE, missing("a", reference))
    ran = clones.copy("a")
    assert clones.sent == sent, ran.err


def test_a_named_private_key_brings_its_public_key_without_an_admin(clones: Clones) -> None:
    halves = (key(n, f"tls-{half}", object_class=f"{half}-key", check_value="0xab") for n, half in HALVES)
    clones.cluster.keys = (*halves, key(3, "other"))
    assert (clones.copy("tls-private").code, clones.sent) == (ExitCode.OK, ["tls-private", "tls-public"])
    assert "admin" not in clones.cluster.attempts


@pytest.mark.parametrize(
    ("here", "there", "says"),
    [
        (key(1, "a", coverage="inconsistent"), (), "differs between the HSMs"),
        (key(1, "a", differing=("sign",)), (), "differs between the HSMs"),
        (key(1, "a"), (key(1, "renamed"),), "has it with different label"),
        (key(1, "a"), (key(9, "a"),), "has another key"),
    ],
)
def test_a_key_that_cannot_be_replicated_is_refused_or_left_out(
    clones: Clones, here: ReportedKey, there: tuple[ReportedKey, ...], says: str
) -> None:
    clones.cluster.keys, clones.clone.keys = (here, key(2, "b")), there
    named, everything = clones.copy("a"), clones.copy()
    assert (named.code, everything.code, clones.sent) == (ExitCode.CONFLICT, ExitCode.PARTIAL, ["b"])
    assert says in named.err
    assert says in everything.err


@pytest.mark.parametrize("says", ["different cluster certificates", "all 3 ACTIVE HSMs", "quorum approval"])
def test_nothing_is_sent_if_the_clusters_do_not_allow_it(clones: Clones, says: str) -> None:
    clones.cluster.keys = (key(1, "a", shared="alice"),)
    if "certificates" in says:
        clones.away.held[CLONE] = replace(clones.away.held[CLONE], certificates=Certificates(cluster="another"))
    elif "ACTIVE" in says:
        clones.clone.connected.remove(HSMS[0])
    else:
        clones.clone.values["user"] = 2
    ran = clones.copy()
    assert ran.code == ExitCode.CONFLICT, ran.err
    assert says in ran.err, ran.err
    assert clones.sent == [], ran.err


def test_a_host_that_serves_only_the_clone_is_not_advised_to_leave_it(clones: Clones) -> None:
    clones.open = lambda host, cluster_id, _="": nullcontext(MemoryConsole(clones.clone, cluster_id, host))
    ran = clones.copy()
    assert ran.code == 3, ran.err
    assert "configured for both" in ran.err, ran.err
    assert "client configure" not in ran.err, ran.err


def test_a_cluster_is_not_replicated_to_itself(clones: Clones) -> None:
    clones.cluster.keys = (key(1, "data"),)
    assert clones.run("key", "copy", "data", "--replicate", "--from", CLUSTER, "--to", CLUSTER).code == ExitCode.USAGE


def test_a_key_that_an_hsm_of_the_clone_lacks_is_sent_again_and_not_called_replicated(clones: Clones) -> None:
    clones.cluster.keys = (key(1, "a"),)
    clones.clone.keys = (key(1, "a", coverage="inconsistent"),)
    clones.arrives = False
    ran = clones.copy()
    assert (ran.code, clones.sent) == (ExitCode.PARTIAL, ["a"])
    assert f"{CLONE} is not in sync" in ran.err


def test_another_crypto_user_replicates_its_own_keys_also_after_an_interruption(clones: Clones) -> None:
    for cluster in (clones.cluster, clones.clone):
        cluster.each(lambda users: users.update(alice=users[ME]))
    clones.cluster.keys = (key(1, "a", "alice"), key(2, "b", "alice"))
    clones.lost_at = "a"
    assert clones.copy("--crypto-user", "alice").code == ExitCode.UNKNOWN
    ran = clones.run("operation", "resume", clones.run("operation", "list", "-o", "name").out.split()[0])
    assert ran.code == ExitCode.OK, ran.err
    assert clones.sent == ["a", "b"]
    assert {*clones.cluster.attempts, *clones.clone.attempts} == {"alice"}


def test_a_key_that_an_hsm_of_the_clone_lacks_keeps_its_label(clones: Clones) -> None:
    clones.cluster.keys = (key(1, "a"),)
    clones.clone.keys = (key(9, "a", object_class="private-key", coverage="inconsistent"),)
    assert clones.copy("a", "--dry-run").code == ExitCode.CONFLICT


def test_a_resumed_replication_asks_the_clone_for_its_labels_again(clones: Clones) -> None:
    clones.cluster.keys = (key(1, "a"), key(2, "b"))
    clones.lost_at = "a"
    clones.copy()
    clones.clone.keys += (key(9, "b", coverage="inconsistent"),)
    ran = clones.run("operation", "resume", clones.run("operation", "list", "-o", "name").out.split()[0])
    assert "label b is in use by a missing key" in ran.err
    assert clones.sent == ["a"]


def test_the_label_of_a_public_key_brings_the_whole_pair(clones: Clones) -> None:
    private = key(1, "web-priv", object_class="private-key", check_value="0xab")
    clones.cluster.keys = (private, key(2, "web", object_class="public-key", check_value="0xab"))
    clones.copy("web")
    assert sorted(clones.sent) == ["web", "web-priv"]


@pytest.mark.parametrize("names", [(), ("web",)])
def test_after_a_rotation_the_old_key_is_renamed_on_the_clone_first(clones: Clones, names: tuple[str, ...]) -> None:
    clones.cluster.keys = (key(1, "retired"), key(2, "web"))
    clones.clone.keys = (key(1, "web"),)
    ran = clones.copy(*names)
    assert "hsmctl key rename 0x1 retired" in ran.out + ran.err
    assert clones.sent == []
    clones.copy(*names, "--allow-duplicate")
    assert clones.sent == ["web"]


def test_a_conflict_with_an_unseen_key_is_not_advised_to_be_repeated(clones: Clones) -> None:
    clones.clone.each(lambda users: users.update(alice=Stored("crypto-user", "hers")))
    clones.cluster.keys = (key(1, "web"),)
    clones.clone.keys = (key(1, "hers", "alice"),)
    ran = clones.copy("web")
    assert "a key of another crypto user probably has this key-reference" in ran.err
    assert "run it again" not in ran.err


def test_a_duplicate_label_stays_allowed_after_an_interruption(clones: Clones) -> None:
    clones.cluster.keys = (key(1, "a"), key(2, "b"))
    clones.clone.keys = (key(9, "b"),)
    clones.lost_at = "a"
    clones.copy("--allow-duplicate")
    ran = clones.run("operation", "resume", clones.run("operation", "list", "-o", "name").out.split()[0])
    assert clones.sent == ["a", "b"], ran.err


def test_a_clone_with_an_unread_hsm_is_not_said_to_have_all_keys(clones: Clones) -> None:
    clones.cluster.keys = (key(1, "a"),)
    clones.clone.keys = clones.cluster.keys
    clones.clone.connected.remove(HSMS[0])
    assert clones.copy().code == ExitCode.CONFLICT


def test_a_copy_that_is_shared_on_some_hsms_is_not_called_replicated(clones: Clones) -> None:
    clones.cluster.keys = (key(1, "a", shared="alice"),)
    clones.clone.keys = (replace(key(1, "a"), shared={"alice": "inconsistent"}),)
    ran = clones.copy()
    assert ran.code == ExitCode.PARTIAL
    assert f"differs between the HSMs of {CLONE}" in ran.err


def test_an_unread_hsm_of_a_complete_clone_can_be_allowed(clones: Clones) -> None:
    clones.cluster.keys = (key(1, "a"),)
    clones.clone.keys = clones.cluster.keys
    clones.clone.connected.remove(HSMS[0])
    ran = clones.copy("--allow-disconnected", "outage")
    assert ran.code == ExitCode.OK, ran.err
    assert "Nothing to replicate to the connected HSMs" in ran.out


def test_a_copy_whose_attributes_differ_between_hsms_is_not_called_replicated(clones: Clones) -> None:
    clones.cluster.keys = (key(1, "a"),)
    clones.clone.keys = (replace(key(1, "a"), differing=("wrap",)),)
    assert f"differs between the HSMs of {CLONE}" in clones.copy().err


@pytest.mark.extended
def test_a_key_is_not_replicated_beside_a_new_namesake(tmp_path):
    with Scene("", world=scenes.clones).set_up(tmp_path / "world") as world:
        ran = race(world, REPLICATE, "replicate-keys", scenes.label_in_clone)
    assert "another key" in ran.err
    assert "data" not in world.consoles.sent


@pytest.mark.extended
def test_a_replication_is_not_confirmed_by_a_part_of_the_clone(tmp_path):
    with Scene("", world=scenes.clones).set_up(tmp_path / "world") as world:
        ran = race(world, REPLICATE, "compare-clone", lambda world: world.consoles.clone.connected.discard(HSMS[0]))
    assert ran.code != ExitCode.OK
    assert "every HSM of" in ran.err.rpartition("hsmctl: ")[2]


@pytest.mark.extended
def test_a_replication_needs_a_whole_listing(tmp_path, monkeypatch):
    keys = MemorySession.keys
    with Scene("", world=scenes.clones).set_up(tmp_path / "world") as world:
        monkeypatch.setattr(MemorySession, "keys", lambda *values, **how: (keys(*values, **how)[0], 9))
        assert "its keys have changed" in world.consoles.copy("--filter", "data").err
