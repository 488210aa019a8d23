"""A loss against a baseline is known to `status`, the history and the metrics until it is resolved."""

from dataclasses import replace

import pytest
from support.changes.scenes import DELETE_KEY
from support.command_run import hsmctl
from support.routine.watch import BASELINE, EXPORTER
from support.routine.world import RoutineWorld
from support.sync.cli_world import CliWorld, WorldWithTokens
from support.world import CLUSTER, HSMS, NOW, World, aes, seed_keys

from hsmctl.base.errors import Unreachable
from hsmctl.base.settings.entries import CliMode
from hsmctl.state.remember import store
from hsmctl.state.rules.lost_keys import ExpectedBy
from hsmctl.state.rules.observation import Observation, Scope
from hsmctl.sync.rules.checking.baseline import Baseline, BaselineKey, changes_since
from hsmctl.token.rules.key_record import deletion_record
from hsmctl.token.rules.replica import Replica


@pytest.fixture
def scene(tmp_path, monkeypatch):
    """db-kek-000 is gone, and no check has seen that."""
    monkeypatch.chdir(tmp_path)
    scene = CliWorld(tmp_path, CliMode.SINGLE)
    assert scene.hsmctl("sync check --save-baseline keys.json").code == 0
    del scene.world.tokens.held[CLUSTER][0]
    return scene


@pytest.fixture
def found(scene):
    assert scene.hsmctl("sync check --baseline keys.json").code == 1
    return scene


def test_the_history_has_one_entry_with_the_final_result(found):
    results = [(check.verdict, check.exit) for check in found.world.history.written]
    assert results == [("no difference seen", 0), ("not in sync", 1)]


def test_a_missed_requirement_is_no_pass_in_the_history(scene):
    assert scene.hsmctl("sync check --via host --require-keys").code == 6
    assert scene.world.history.written[-1].verdict == "incomplete"


def test_the_metrics_fail(found):
    assert found.hsmctl("metrics write hsmctl.prom --sync-every 5m --require-keys").code == 1


@pytest.mark.parametrize(
    "options",
    [
        "",
        "--via each-hsm",
        "--save-baseline other.json",
        "--save-baseline keys.json",
        "--baseline keys.json --save-baseline keys.json",
    ],
)
def test_other_checks_leave_it_open(found, options):
    found.hsmctl(f"sync check {options}")
    assert "Key db-kek-000 is gone since the baseline" in found.hsmctl("status").out


def test_an_unreadable_token_leaves_it_open(found):
    found.world.tokens.errors[CLUSTER] = Unreachable(CLUSTER, "timed out")
    found.hsmctl("sync check --baseline keys.json")
    assert found.hsmctl("status").code == 1
    assert not found.world.history.written[-1].passed


@pytest.mark.parametrize(
    "line",
    [
        "sync dismiss baseline --reason retired",
        "sync dismiss db-kek-000 --reason retired",
    ],
)
def test_the_operator_can_accept_it(found, line):
    assert found.hsmctl(line).code == 0
    assert found.hsmctl("status").code == 0


def test_it_ends_when_the_key_is_back(found):
    found.world.tokens.held[CLUSTER] = list(seed_keys())
    assert found.hsmctl("sync check --baseline keys.json").code == 0
    assert found.hsmctl("status").code == 0


def test_a_newer_baseline_at_the_same_path_leaves_it_open(found):
    found.hsmctl("sync check --save-baseline keys.json")
    assert found.hsmctl("sync check --baseline keys.json").code == 0
    assert "Key db-kek-000 is gone since the baseline" in found.hsmctl("status").out


def test_a_newer_baseline_ends_it_once_the_key_is_back(found):
    found.hsmctl("sync check --save-baseline keys.json")
    found.world.tokens.held[CLUSTER] = list(seed_keys())
    found.hsmctl("sync check --baseline keys.json")
    assert found.hsmctl("status").code == 0


@pytest.mark.parametrize(("is_back", "code"), [(False, 1), (True, 0)])
def test_the_same_baseline_at_another_path_ends_it_if_the_key_is_back(found, is_back, code):
    (found.folder / "keys.json").rename(found.folder / "moved.json")
    if is_back:
        found.world.tokens.held[CLUSTER] = list(seed_keys())
    found.hsmctl("sync check --baseline moved.json")
    assert found.hsmctl("status").code == code


def test_another_key_with_its_name_does_not_end_it(found):
    lost, other, *_ = seed_keys()
    found.world.tokens.held[CLUSTER].append(replace(other, identity=lost.identity))
    found.hsmctl("sync check --save-baseline keys.json")
    found.hsmctl("sync check --baseline keys.json")
    assert "Key db-kek-000 is gone since the baseline" in found.hsmctl("status").out


def test_the_keys_of_an_unread_user_refute_no_loss():
    key = BaselineKey(seed_keys()[0].identity, frozenset())
    baseline = Baseline(taken_at=NOW, keys=(), further_keys={"payments": [key]})
    assert not changes_since(baseline, (), unlisted_users=["payments"]).refuted_loss_ids


def test_a_loss_of_an_earlier_release_ends_when_the_file_is_saved_anew(scene):
    finding = ExpectedBy.BASELINE.finding(str(scene.folder.resolve() / "keys.json"), "old", "1234", "Key old is gone")
    stored = Observation(at=NOW, scope=Scope(), findings=(replace(finding, needs_sighting=False),))
    store(scene.world.history, CLUSTER, [stored])
    assert scene.hsmctl("status").code == 1
    scene.hsmctl("sync check --save-baseline keys.json")
    assert scene.hsmctl("status").code == 0


def test_a_loss_on_all_single_hsms_is_stored(tmp_path):
    world = World()
    assert hsmctl(world, "sync", "check", "--save-baseline", f"{tmp_path}/keys.json").code == 0
    world.tokens.held |= {hsm_id: [] for hsm_id in HSMS}
    hsmctl(world, "sync", "check", "--baseline", f"{tmp_path}/keys.json")
    assert "is gone since the baseline" in hsmctl(world, "status").out


def test_a_loss_on_other_tokens_is_not_blamed_on_the_cluster(tmp_path):
    scene = WorldWithTokens(tmp_path, CliMode.SINGLE)
    scene.world.tokens.held |= {"a": [aes("desk")], "b": [aes("desk")]}
    assert scene.hsmctl(f"sync check --save-baseline {tmp_path}/keys.json").code == 0
    scene.world.tokens.held |= {"a": [], "b": []}
    assert scene.hsmctl(f"sync check --baseline {tmp_path}/keys.json").code == 1
    assert scene.hsmctl("status").code == 0


@pytest.mark.parametrize("modules", [["libcloudhsm_pkcs11.so", "libsofthsm2.so"], ["libwrapper.so"]])
def test_a_loss_on_a_token_that_may_be_the_cluster_is_stored(modules, tmp_path):
    class WithUnnamedCluster(WorldWithTokens):
        @property
        def context(self):
            context = super().context
            pairs = zip(context.tokens, modules, strict=False)
            tokens = tuple(replace(token, module=f"/lib/{module}", user=context.user) for token, module in pairs)
            return replace(context, tokens=tokens)

    scene = WithUnnamedCluster(tmp_path, CliMode.SINGLE)
    scene.world.tokens.held |= {"a": [aes("desk")], "b": [aes("desk")]}
    assert scene.hsmctl(f"sync check --save-baseline {tmp_path}/keys.json").code == 0
    scene.world.tokens.held |= {"a": [], "b": []}
    scene.hsmctl(f"sync check --baseline {tmp_path}/keys.json")
    assert "Key desk is gone" in scene.hsmctl("status").out


def test_a_key_that_other_hsms_have_is_only_missing(scene):
    scene.true.keys = (replace(scene.true.keys[0], label="db-kek-000", coverage="inconsistent"),)
    assert scene.hsmctl("sync check --baseline keys.json").code == 1
    assert "baseline" not in scene.hsmctl("status").out


def test_a_loss_gets_no_advice_to_save_the_baseline(scene):
    assert "--save-baseline" not in scene.hsmctl("sync check --baseline keys.json").err


def test_a_dismissal_lasts_for_the_keys_that_it_covered(found):
    found.hsmctl("sync dismiss baseline --reason retired")
    assert found.hsmctl("sync check --baseline keys.json").code == 1
    assert found.hsmctl("status").code == 0
    del found.world.tokens.held[CLUSTER][0]
    found.hsmctl("sync check --baseline keys.json")
    status = found.hsmctl("status").out
    assert "Key db-kek-001 is gone" in status
    assert "db-kek-000" not in status


@pytest.fixture
def deleted(scene):
    record = deletion_record(seed_keys()[0], Replica.implied(CLUSTER))
    scene.world.journal.append("key-deleted", record | {"os_user": "ann"})
    return scene


def test_a_deletion_by_hsmctl_fails_only_the_check_against_the_file(deleted):
    ran = deleted.hsmctl("sync check --baseline keys.json")
    assert ran.code == 1
    assert "db-kek-000 (secret-key) was deleted with hsmctl by ann" in ran.out
    assert deleted.hsmctl("status").code == 0


def test_the_advice_saves_an_outdated_baseline_anew(deleted):
    advice = deleted.hsmctl("sync check --baseline keys.json").err.rpartition("next: hsmctl ")[2]
    assert deleted.hsmctl(advice).code == 0
    ran = deleted.hsmctl("sync check --baseline keys.json")
    assert ran.code == 0
    assert "--save-baseline" not in ran.err


def test_the_advice_names_a_key_that_was_lost_before_it_was_pasted(deleted):
    advice = deleted.hsmctl("sync check --baseline keys.json").err.rpartition("next: hsmctl ")[2]
    del deleted.world.tokens.held[CLUSTER][0]
    assert (
        "no longer has 1 missing key that hsmctl has no record of deleting: db-kek-001\n" in deleted.hsmctl(advice).err
    )


def test_a_damaged_baseline_can_be_saved_anew(scene):
    (scene.folder / "keys.json").write_text('{"schema": "hsmctl/sync.baseline@1"')
    assert scene.hsmctl("sync check --save-baseline keys.json").code == 0


def test_an_unreadable_hsm_gets_no_advice_to_save_the_baseline(tmp_path):
    hsmctl(World(), "sync", "check", "--save-baseline", f"{tmp_path}/keys.json")
    first, *others = seed_keys()
    world = World(keys=[replace(first, identity=first.identity._replace(label=b"old")), *others])
    world.tokens.errors[HSMS[0]] = Unreachable(HSMS[0], "timed out")
    ran = hsmctl(world, "sync", "check", "--baseline", f"{tmp_path}/keys.json")
    assert "was renamed to old" in ran.out
    assert "--save-baseline" not in ran.err


@pytest.mark.parametrize(
    ("line", "says"),
    [
        (f"{DELETE_KEY} --now retired", "was deleted with hsmctl"),
        ("key rename data new", "was renamed to new"),
        ("key rotate data --rename-old old", "was renamed to old"),
    ],
)
def test_a_colleagues_change_fails_only_the_check_against_the_file(line, says, tmp_path):
    world = RoutineWorld(tmp_path)
    world.type("sync check orders --save-baseline keys.json", "monitor")
    assert world.type(line).code == 0
    ran = world.type(BASELINE, "monitor")
    assert ran.code == 1
    assert f"data (secret-key) {says}" in ran.out
    assert "--save-baseline" in ran.err
    assert world.type("status").code == 0
    assert world.type("sync report -o json").document["data"][0]["open_since"] is None
    assert world.type(EXPORTER).code == 0
