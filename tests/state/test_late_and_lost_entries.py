"""No hold is lost by an entry that arrives late, or by accepting a damaged journal."""

import pytest
from support.world import CLUSTER

from hsmctl.state.rules.chain import entry_key

HOLD = ("sync", "hold", "set", CLUSTER, "--reason")
RELEASE = ("sync", "hold", "release", CLUSTER, "--reason", "over")
ACCEPT = ("journal", "accept", "--reason", "lost")
LIST = ("sync", "hold", "list", "-o", "json")


@pytest.fixture
def two_holds(team, run):
    """Machine a sets a hold offline, without having seen that of machine b."""
    run("b", *HOLD, "sole copy")
    team.clock.sleep(60)
    team.bucket.down = True
    run("a", "team", "offline", "--reason", "outage")
    assert run("a", *HOLD, "repair").code == 0


def test_a_hold_that_is_set_and_released_offline_leaves_a_colleagues_hold(two_holds, team, machine, run):
    assert run("a", *RELEASE).code == 0
    team.bucket.recover()
    assert machine("a").holds.of(CLUSTER)
    run("a", "team", "status")
    assert "sole copy" in run("b", *LIST).out


def test_a_hold_that_is_set_offline_adds_its_reason(two_holds, team, run):
    team.bucket.recover()
    run("a", "team", "status")
    listed = run("b", *LIST).out
    assert "sole copy" in listed
    assert "repair" in listed


@pytest.mark.parametrize("lost", [(6,), (4, 5, 6)])
def test_accepting_keeps_the_second_hold_of_a_cluster(team, machine, run, lost):
    run("a", *HOLD, "migration")
    run("a", *RELEASE)
    team.clock.sleep(60)
    run("a", *HOLD, "sole copy")
    for number in lost:
        del team.bucket.objects[entry_key(number)]
    assert run("a", *ACCEPT).code == 0
    assert machine("b").holds.of(CLUSTER).reason == "sole copy"


@pytest.mark.parametrize("is_released", [False, True])
def test_accepting_keeps_a_hold_that_only_the_summary_has(team, machine, run, is_released):
    run("a", *HOLD, "sole copy")
    machine("a").journal.append("note", {})
    if is_released:
        run("a", *RELEASE)
    del team.bucket.objects[entry_key(2)]
    assert run("new", *ACCEPT).code == 0
    assert ("sole copy" in run("new", *LIST).out) is not is_released


def test_an_accepted_loss_is_not_reported_again_when_its_machine_writes(team, machine, run):
    for name in "abaaaa":
        machine(name).journal.append("note", {})
    machine("b").journal.refresh()
    del team.bucket.objects[entry_key(2)]
    assert run("a", *ACCEPT).code == 0
    machine("b").journal.append("note", {})
    assert run("a", *HOLD, "sole copy").code == 0
    assert run("new", "journal", "verify").code == 0


@pytest.mark.parametrize("lost", [5, 6])
def test_a_loss_after_an_acceptance_is_reported(team, machine, run, lost):
    for name in "aba":
        machine(name).journal.append("note", {})
    del team.bucket.objects[entry_key(2)]
    assert run("a", *ACCEPT).code == 0
    assert run("b", "journal", "verify").code == 0
    for name in "ba":
        machine(name).journal.append("note", {})
    del team.bucket.objects[entry_key(lost)]
    assert f"entry {lost} is missing" in run("a", "journal", "verify").out


@pytest.mark.parametrize("reason", ["migration", "sole copy"])
def test_a_late_release_leaves_a_hold_that_was_added_since(team, machine, run, reason):
    run("a", *HOLD, "migration")
    team.clock.sleep(60)
    team.bucket.down = True
    for name in "ab":
        run(name, "team", "offline", "--reason", "outage")
    assert run("a", *RELEASE).code == 0
    assert run("b", *HOLD, reason).code == 0
    team.bucket.recover()
    for name in "ba":
        run(name, "team", "online")
    assert run("new", *LIST).out.count(reason) == 1
    assert run("b", *RELEASE).code == 0
    assert machine("a").holds.of(CLUSTER) is None


def test_holds_that_are_set_at_once_keep_both_reasons(team, machine, run):
    def overtake(key):
        if key == entry_key(1):
            team.bucket.recover()
            run("b", *HOLD, "sole copy")

    team.bucket.before_put = overtake
    assert run("a", *HOLD, "repair").code == 0
    reason = machine("b").holds.of(CLUSTER).reason
    assert "sole copy" in reason
    assert "repair" in reason


def test_a_hold_does_not_get_the_reason_of_one_that_was_released_in_the_same_second(machine, run):
    run("a", *HOLD, "migration")
    run("a", *RELEASE)
    run("a", *HOLD, "sole copy")
    assert machine("b").holds.of(CLUSTER).reason == "sole copy"
