"""A loss against a baseline is known to `status`, the history and the metrics until it is resolved."""

from dataclasses import replace

import pytest
from support.sync.cli_world import CliWorld
from support.world import CLUSTER, seed_keys

from hsmctl.base.errors import Unreachable
from hsmctl.base.settings.entries import CliMode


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
    ["", "--via each-hsm", "--save-baseline other.json", "--baseline keys.json --save-baseline keys.json"],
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
        "sync check --save-baseline keys.json",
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


def test_a_key_that_other_hsms_have_is_only_missing(scene):
    scene.true.keys = (replace(scene.true.keys[0], label="db-kek-000", coverage="inconsistent"),)
    assert scene.hsmctl("sync check --baseline keys.json").code == 1
    assert "baseline" not in scene.hsmctl("status").out
