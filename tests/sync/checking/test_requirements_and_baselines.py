"""A requirement never hides a difference, and a baseline never forgets a key by itself."""

from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.world import HSMS, World, aes, lab_context, seed_keys

from hsmctl.base.errors import ExitCode, Unreachable
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.host.rules.reported import ReportedKey

WITH_CLIENT = replace(lab_context(), clients=(ClientEntry(name="app1", host="app1.internal"),))
FIRST, *OTHERS = seed_keys()


@pytest.mark.parametrize(("coverage", "code"), [("full", ExitCode.PARTIAL), ("inconsistent", ExitCode.NO)])
def test_a_difference_in_a_cluster_counts_more_than_a_scope_that_is_not_full(coverage, code):
    world = World()
    world.consoles.cluster.keys = (ReportedKey(reference="0x01", label="one-of-five", coverage=coverage),)
    assert hsmctl(world, "sync", "check", "--require-scope", "full", context=WITH_CLIENT).code == code


def test_a_difference_between_replicas_counts_more_than_a_scope_that_is_not_full():
    world = World()
    world.tokens.hidden = 3
    world.tokens.held[HSMS[1]].pop()
    assert hsmctl(world, "sync", "check", "--require-scope", "full").code == ExitCode.NO


def test_too_few_copies_are_uncertain_while_a_replica_cannot_be_read():
    world = World()
    assert hsmctl(world, "sync", "check", "--min-copies", "3").code == ExitCode.OK
    assert hsmctl(world, "sync", "check", "--min-copies", "4").code == ExitCode.NO
    world.tokens.errors[HSMS[0]] = Unreachable(HSMS[0], "no answer")
    assert hsmctl(world, "sync", "check", "--min-copies", "3").code == ExitCode.PARTIAL


@pytest.fixture
def baseline(tmp_path):
    file = tmp_path / "keys.json"
    assert hsmctl(World(), "sync", "check", "--save-baseline", str(file)).code == ExitCode.OK
    return file


def check_and_save(keys, baseline, saved):
    return hsmctl(World(keys=keys), "sync", "check", "--baseline", str(baseline), "--save-baseline", str(saved))


@pytest.mark.parametrize(
    "keys", [OTHERS, [replace(FIRST, material=aes("other").material), *OTHERS]], ids=["missing", "changed"]
)
def test_a_baseline_is_not_overwritten_after_a_key_was_lost(baseline, keys):
    before = baseline.read_text()
    ran = check_and_save(keys, baseline, baseline)
    assert (ran.code, baseline.read_text()) == (ExitCode.NO, before)
    assert "was not updated" in ran.err


def test_a_baseline_is_updated_with_new_keys(baseline):
    assert check_and_save(seed_keys(6), baseline, baseline).code == ExitCode.OK
    assert hsmctl(World(), "sync", "check", "--baseline", str(baseline)).code == ExitCode.NO


@pytest.mark.parametrize("exists", [False, True])
def test_another_file_is_written_although_a_key_was_lost(baseline, exists):
    saved = baseline.with_name("today.json")
    if exists:
        saved.write_text(baseline.read_text())
    assert check_and_save(OTHERS, baseline, saved).code == ExitCode.NO
    assert hsmctl(World(keys=OTHERS), "sync", "check", "--baseline", str(saved)).code == ExitCode.OK


def test_no_key_is_called_missing_if_no_replica_can_be_read(baseline):
    world = World()
    for hsm_id in HSMS:
        world.tokens.errors[hsm_id] = Unreachable(hsm_id, "no answer")
    ran = hsmctl(world, "sync", "check", "--baseline", str(baseline))
    assert "missing" not in ran.out
    assert "No keys were compared with the baseline" in ran.out
    assert ran.code != ExitCode.OK
