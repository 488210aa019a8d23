"""Each condition of deleting, disabling, enabling and rotating a key, alone."""

from contextlib import contextmanager
from dataclasses import replace
from datetime import timedelta

import pytest
from support.cluster.plan_world import run
from support.command_run import hsmctl
from support.world import ACCOUNT, CLUSTER, HSMS, NOW, REGION, World, aes, made_keys

from hsmctl.aws.cluster import BackupState
from hsmctl.base.errors import Conflict, ExitCode, Unreachable
from hsmctl.base.secret import Secret, Source, SourceKind
from hsmctl.base.settings import Context
from hsmctl.base.settings.entries import TokenEntry
from hsmctl.change.storage import Hold
from hsmctl.key.changing.delete import KeyDeletion
from hsmctl.key.changing.planning import ChangeScope
from hsmctl.key.changing.rotate import replacement_spec
from hsmctl.key.rules.restorable import backup_warnings
from hsmctl.token.login import Login
from hsmctl.token.replicas import lab_replicas
from hsmctl.token.rules.key import KeyKind, KeySpec
from hsmctl.token.rules.key_purpose import USES
from hsmctl.token.rules.replica import Replica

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


def pair():
    return made_keys(KeySpec(kind=KeyKind.RSA, size="2048", label=b"tls", key_id=b"1"))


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


def test_a_key_that_another_machine_disabled_is_not_to_be_disabled_again(tmp_path):
    world = OneToken(tmp_path, aes("data"))
    world.change("disable", "data")
    world.journal.written.clear()
    assert "from the machine that disabled it, or add --now" in world.key("delete", "data", "--dry-run").out


def test_the_week_of_a_key_does_not_count_for_another_value_under_its_name(tmp_path):
    world = OneToken(tmp_path, aes("data"))
    world.change("disable", "data")
    world.clock.sleep(WEEK.total_seconds())
    (disabled,) = world.tokens.held["alpha"]
    world.tokens.held["alpha"] = [replace(disabled, material=aes("other").material)]
    assert (world.delete("data").code, world.labels()) == (ExitCode.CONFLICT, ["data"])


@pytest.mark.parametrize(("half", "code"), [("public", ExitCode.OK), ("private", ExitCode.CONFLICT)])
def test_only_a_public_key_needs_no_week(tmp_path, half, code):
    world = OneToken(tmp_path, *pair())
    assert world.delete(f"pkcs11:object=tls;type={half}").code == code


@pytest.mark.parametrize(("chosen", "left"), [("kek-1", ["data", "kek-2"]), ("kek-*", ["data", "kek-1", "kek-2"])])
def test_a_key_that_can_unwrap_is_deleted_only_if_another_one_remains(tmp_path, chosen, left):
    world = OneToken(tmp_path, aes("data"), unwrapper("kek-1"), unwrapper("kek-2"))
    world.delete("--filter", chosen, "--now", "a test")
    assert world.labels() == left


def test_a_hold_that_is_set_after_the_plan_stops_the_deletion(tmp_path):
    world = World()
    connection = world.hsmctl(folder=tmp_path)
    replicas = lab_replicas(connection.account.cluster_or_only(None))
    scope = ChangeScope(replicas=replicas, cluster_id=CLUSTER, account=ACCOUNT, region=REGION)
    plan = connection.use(KeyDeletion).plan_delete(scope, lambda keys: keys[:1], waiver_reason="a test", seconds=5)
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


def uses(world):
    return sorted(use for key in world.tokens.held["alpha"] for use in key.attributes & {*USES})


def test_a_key_that_is_enabled_gets_back_only_the_uses_that_it_had(tmp_path):
    world = OneToken(tmp_path, *pair())
    assert "no record that it was disabled" in world.key("enable", "tls").err
    world.change("disable", "tls")
    assert uses(world) == ["verify"]
    world.change("enable", "tls", "--pair")
    assert uses(world) == ["sign", "verify"]


def test_a_replacement_has_only_the_uses_of_the_old_key(tmp_path):
    old = replace(aes("data"), attributes=aes("data").attributes - {"decrypt"})
    with OneToken(tmp_path, old).tokens.open(Replica(name="alpha"), Login("ops", Secret("1234")), 5) as token:
        attributes = replacement_spec(token, old, "next").attributes["secret"]
    assert {use for use in USES if attributes.get(use)} == {"encrypt"}


@pytest.mark.parametrize("second_half", [(), ("verify",)])
def test_a_replacement_gets_only_the_public_uses_that_every_public_key_has(tmp_path, second_half):
    private, public = pair()
    wide = replace(public, attributes=frozenset({"verify", "encrypt"}))
    world = OneToken(tmp_path, private, wide, replace(public, attributes=frozenset({"encrypt", *second_half})))
    with world.tokens.open(Replica(name="alpha"), Login("ops", Secret("1234")), 5) as token:
        assert tuple(replacement_spec(token, private, "next").attributes["public"]) == second_half


def test_a_label_that_is_taken_stops_a_rotation(tmp_path):
    world = OneToken(tmp_path, aes("data"), aes("next"))
    assert world.key("rotate", "data", "--label", "next", "--disable-old").code == ExitCode.CONFLICT
    assert world.tokens.held["alpha"] == [aes("data"), aes("next")]


def interrupted(world, *words):
    """Run a change whose token does not answer, and return the words that resume it."""
    answering = world.tokens.open

    def lose(*_):
        raise Unreachable("alpha", "no answer")

    @contextmanager
    def silent(*arguments):
        with answering(*arguments) as token:
            token.objects.destroy = token.objects.change = lose
            yield token

    world.tokens.open = silent
    assert world.key(*words).code == ExitCode.UNKNOWN
    world.tokens.open = answering
    (operation,) = world.hsmctl(ONPREM, folder=world.folder).operations.all()
    return "operation", "resume", operation.operation_id, "--confirm", "alpha"


def test_a_resumed_deletion_leaves_another_key_under_the_same_name(tmp_path):
    world = OneToken(tmp_path, aes("data"))
    resume = interrupted(world, "delete", "data", "--now", "a test", "--confirm", "alpha")
    successor = replace(aes("data"), material=aes("other").material)
    world.tokens.held["alpha"] = [successor]
    assert hsmctl(world, *resume, context=ONPREM, folder=tmp_path).code == ExitCode.OK
    assert world.tokens.held["alpha"] == [successor]


@pytest.mark.parametrize("left", [{"encrypt", "decrypt"}, {"decrypt"}])
def test_a_resumed_disabling_is_done_only_when_no_use_is_left(tmp_path, left):
    world = OneToken(tmp_path, aes("data"))
    resume = interrupted(world, "disable", "data")
    world.tokens.held["alpha"] = [replace(aes("data"), attributes=frozenset(left))]
    assert hsmctl(world, *resume, context=ONPREM, folder=tmp_path).code == ExitCode.OK
    assert uses(world) == []


def test_a_resumed_renaming_is_done_only_when_the_key_has_its_new_label(tmp_path):
    world = OneToken(tmp_path, aes("data"))
    resume = interrupted(world, "rename", "data", "renamed")
    assert hsmctl(world, *resume, context=ONPREM, folder=tmp_path).code == ExitCode.OK
    assert world.labels() == ["renamed"]


@pytest.mark.parametrize("unusable", [{"state": BackupState.PENDING_DELETION}, {"created": None}])
def test_a_deletion_names_only_a_ready_backup_as_the_way_back(unusable):
    (backup,) = World().plane.backups()
    (warning,) = backup_warnings([replace(backup, **unusable)], 90, [aes("data")], {})
    assert warning.startswith("the key cannot be restored")


def test_a_key_can_be_enabled_after_an_attempt_that_was_recorded_but_changed_nothing(tmp_path):
    world = OneToken(tmp_path, aes("data"))
    world.change("disable", "data")
    disabled = list(world.tokens.held["alpha"])
    world.change("enable", "data")
    world.tokens.held["alpha"] = disabled
    world.change("enable", "data")
    assert world.tokens.held["alpha"][0].attributes == aes("data").attributes


def test_an_attribute_for_the_private_key_is_not_set_on_the_public_key(tmp_path):
    ran = OneToken(tmp_path, *pair()).key("set", "pkcs11:object=tls;type=public", "private.modifiable=false")
    assert "cannot set private.NAME" in ran.err


def test_a_change_without_keys_does_not_suggest_a_deletion(tmp_path):
    assert "key list" in OneToken(tmp_path).key("disable").err


def test_a_key_of_another_token_is_not_replicated(tmp_path):
    words = ("pkcs11:token=beta;object=data", "--replicate", "--from", "alpha", "--to", CLUSTER)
    assert "is not on alpha" in OneToken(tmp_path, aes("data")).key("copy", *words).err
