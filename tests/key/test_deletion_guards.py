"""Each condition of deleting, disabling and enabling a key, alone."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest
from support.cluster.plan_world import run
from support.command_run import hsmctl
from support.world import ACCOUNT, CLUSTER, HSMS, NOW, REGION, World, aes, made_keys

from hsmctl.base.errors import Conflict, ExitCode
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings import Context
from hsmctl.base.settings_entries import TokenEntry
from hsmctl.change.storage import Hold
from hsmctl.key.change import ChangeScope, KeyChange
from hsmctl.token.replicas import lab_replicas
from hsmctl.token.rules.key import KeyKind, KeySpec

WEEK = timedelta(days=7)
ALPHA = TokenEntry(name="alpha", module="/token.so", label="alpha", user="ops", password=Source(SourceKind.PROMPT))
ONPREM = Context(name="onprem", tokens=(ALPHA,))


class OneToken(World):
    """A world with one token outside AWS."""

    def __init__(self, folder, *keys):
        super().__init__()
        self.folder = folder
        self.tokens.held = {"alpha": list(keys)}

    def key(self, *words):
        return hsmctl(self, "key", *words, context=ONPREM, folder=self.folder)

    def change(self, *words):
        ran = self.key(*words)
        assert ran.code == ExitCode.OK, ran.err

    def delete(self, *words):
        return self.key("delete", *words, "--confirm", "alpha")

    def labels(self):
        return sorted(key.identity.label.decode() for key in self.tokens.held["alpha"])


def unwrapper(label):
    key = aes(label)
    return replace(key, attributes=key.attributes | {"unwrap"})


@pytest.mark.parametrize(("waited", "left"), [(WEEK - timedelta(seconds=1), ["data"]), (WEEK, [])])
def test_a_disabled_key_can_be_deleted_after_a_whole_week(tmp_path, waited, left):
    world = OneToken(tmp_path, aes("data"))
    world.change("disable", "data")
    world.clock.sleep(waited.total_seconds())
    assert world.delete("data").code == (ExitCode.CONFLICT if left else ExitCode.OK)
    assert world.labels() == left


@pytest.mark.parametrize("again", [("enable", "data"), ("set", "data", "decrypt=true")])
def test_a_key_that_can_be_used_again_is_not_deleted_after_the_week(tmp_path, again):
    world = OneToken(tmp_path, aes("data"))
    world.change("disable", "data")
    world.change(*again)
    world.clock.sleep(WEEK.total_seconds())
    ran = world.delete("data")
    assert (ran.code, world.labels()) == (ExitCode.CONFLICT, ["data"])
    assert "disabled for 7 days" in ran.err


def test_the_week_starts_again_when_a_key_is_disabled_again(tmp_path):
    world = OneToken(tmp_path, aes("data"))
    world.change("disable", "data")
    world.clock.sleep(WEEK.total_seconds())
    world.change("enable", "data")
    world.change("disable", "data")
    assert (world.delete("data").code, world.labels()) == (ExitCode.CONFLICT, ["data"])


def test_a_key_without_uses_that_was_never_disabled_here_is_not_deleted(tmp_path):
    world = OneToken(tmp_path, replace(aes("data"), attributes=frozenset({"token"})))
    assert (world.delete("data").code, world.labels()) == (ExitCode.CONFLICT, ["data"])
    assert "no permitted uses are left" in world.key("disable", "data").err


def test_the_week_of_a_key_does_not_count_for_another_value_under_its_name(tmp_path):
    world = OneToken(tmp_path, aes("data"))
    world.change("disable", "data")
    world.clock.sleep(WEEK.total_seconds())
    (disabled,) = world.tokens.held["alpha"]
    world.tokens.held["alpha"] = [replace(disabled, material=aes("other").material)]
    assert (world.delete("data").code, world.labels()) == (ExitCode.CONFLICT, ["data"])


@pytest.mark.parametrize(("half", "code"), [("public", ExitCode.OK), ("private", ExitCode.CONFLICT)])
def test_only_a_public_key_needs_no_week(tmp_path, half, code):
    world = OneToken(tmp_path, *made_keys(KeySpec(kind=KeyKind.RSA, size="2048", label=b"tls", key_id=b"1")))
    assert world.delete(f"pkcs11:object=tls;type={half}").code == code


@pytest.mark.parametrize(("chosen", "left"), [("kek-1", ["data", "kek-2"]), ("kek-*", ["data", "kek-1", "kek-2"])])
def test_a_key_that_can_unwrap_is_deleted_only_if_another_one_remains(tmp_path, chosen, left):
    world = OneToken(tmp_path, aes("data"), unwrapper("kek-1"), unwrapper("kek-2"))
    world.delete("--filter", chosen, "--now", "a test")
    assert world.labels() == left


def test_a_hold_that_is_set_after_the_plan_stops_the_deletion(tmp_path):
    world = World()
    connection = world.hsmctl(folder=tmp_path)
    replicas = lab_replicas(connection.account.only(None))
    scope = ChangeScope(replicas=replicas, cluster_id=CLUSTER, account=ACCOUNT, region=REGION)
    plan = connection.use(KeyChange).plan_delete(scope, lambda keys: keys[:1], now="a test", seconds=5)
    assert plan.unmet == ()
    world.estate.held[CLUSTER] = Hold(cluster_id=CLUSTER, reason="the only copy", set_at=NOW, set_by="ops")
    with pytest.raises(Conflict, match="on hold"):
        run(connection, plan)
    assert world.tokens.held[HSMS[0]] == list(world.keys)


def test_a_hold_that_cannot_be_read_stops_the_deletion(tmp_path):
    world = World()
    world.estate.hold_error = Conflict("the hold cannot be read")
    ran = hsmctl(world, "key", "delete", "db-kek-001", "--now", "a test", "--confirm", CLUSTER[-6:], folder=tmp_path)
    assert (ran.code, world.tokens.held[HSMS[0]]) == (ExitCode.CONFLICT, list(world.keys))
    assert "cannot check that the cluster is not on hold" in ran.err


def test_a_rotation_disables_only_the_old_key(tmp_path):
    world = OneToken(tmp_path, aes("data"), aes("other"))
    world.change("rotate", "data", "--label", "next", "--disable-old")
    usable = {key.identity.label for key in world.tokens.held["alpha"] if "decrypt" in key.attributes}
    assert usable == {b"other", b"next"}


def test_a_key_of_a_size_that_cannot_be_created_is_not_rotated(tmp_path):
    world = OneToken(tmp_path, aes("data", size="512"))
    ran = world.key("rotate", "data", "--label", "next")
    assert (ran.code, world.labels()) == (ExitCode.CONFLICT, ["data"])
    assert "cannot rotate data" in ran.err
