"""One writer for each cluster, and operations that another machine finishes."""

from contextlib import ExitStack, suppress
from itertools import count

import pytest
from support.world import CLUSTER, ZONES, lab_context, three_hsms

from hsmctl.app.plans import playbook_of
from hsmctl.app.team import Team
from hsmctl.base.errors import Conflict, ExitCode, HsmctlError, Unreachable
from hsmctl.change.rules.event import StepDone, StepStarted
from hsmctl.change.rules.operation import StepState, operations
from hsmctl.cluster.hsms import Hsms
from hsmctl.cluster.rules.initialization import HardwareCheck
from hsmctl.initialization.initialization import verify_step
from hsmctl.state.rules.lease import LIFE

EXPIRY = LIFE.total_seconds() + 1
ADD = ("hsm", "add", "--zone", ZONES[0])
WRITES = 10
"""Writes to the bucket while one HSM is added."""


def adding(connection, until=None):
    """The events of adding an HSM, run as far as the first one of a kind."""
    events = connection.operations.apply(
        connection.use(Hsms).plan_add(three_hsms(), ZONES[:1], {}), playbook_of(connection, "cluster")
    )
    next((event for event in events if until and isinstance(event, until)), None)
    return events


def hsms(team):
    return len(team.plane.clusters()[0].hsms)


def resume(run, name):
    return [run(name, "operation", "resume", each) for each in run(name, "operation", "list", "-o", "name").out.split()]


def test_of_two_machines_that_both_find_no_lock_one_gets_it(team, machine):
    first, second = machine("a").locks, machine("b").locks
    with ExitStack() as held:

        def overtake(key):
            team.bucket.recover()
            held.enter_context(second.hold(CLUSTER))

        team.bucket.before_put = overtake
        with pytest.raises(Conflict, match=r"is being changed: by \S+ on "), first.hold(CLUSTER):
            pass
        second.confirm(CLUSTER)


def test_a_running_operation_is_shown_and_not_taken_over(machine, run):
    first = machine("a")
    events = adding(first, StepDone)
    assert first.state.machine in run("b", "operation", "list").out
    assert "wait until it has finished" in run("b", *ADD).err
    assert [each.code for each in resume(run, "b")] == [ExitCode.CONFLICT]
    events.close()
    assert [each.code for each in resume(run, "b")] == [0]


def test_a_lock_lasts_while_it_is_renewed(team, machine):
    first, second = machine("a").locks, machine("b").locks
    with first.hold(CLUSTER):
        team.clock.sleep(EXPIRY)
        first.confirm(CLUSTER)
        assert second.holder_elsewhere(CLUSTER)
        team.clock.sleep(EXPIRY)
        with second.hold(CLUSTER), pytest.raises(Conflict, match="has taken it"):
            first.confirm(CLUSTER)


def test_a_machine_takes_the_lock_of_its_own_dead_process_at_once(team, machine, run):
    with machine("a").locks.hold(CLUSTER):
        team.bucket.down = True
    team.bucket.recover()
    assert (run("b", *ADD).code, run("a", *ADD).code) == (ExitCode.CONFLICT, 0)


def test_a_holder_whose_lock_was_broken_stops_before_its_next_step(team, machine, run):
    events = adding(machine("a"), StepDone)
    assert run("b", "team", "unlock", CLUSTER, "--reason", "gone home").code == 0
    with pytest.raises(Conflict, match=r"was lost: broken by .*: gone home"):
        list(events)
    assert ([each.code for each in resume(run, "b")], hsms(team)) == ([0], 4)


@pytest.mark.parametrize("moment", ["before_put", "after_put"])
@pytest.mark.parametrize("write", range(WRITES))
def test_nothing_is_doubled_wherever_a_machine_loses_the_bucket(team, machine, run, moment, write):
    writes = count()

    def fail(key):
        if next(writes) == write:
            team.bucket.down = True
            raise Unreachable("s3", "no answer")

    setattr(team.bucket, moment, fail)
    with suppress(HsmctlError):
        adding(machine("a"))
    assert team.bucket.down
    team.bucket.recover()
    team.clock.sleep(EXPIRY)
    assert not any(each.code for each in resume(run, "b"))
    known = machine("a").operations.all()
    assert ([each.state for each in known], hsms(team)) in (([], 3), (["finished"], 4))
    assert machine("a").use(Team).verify().problems == ()


def test_a_request_of_another_machine_is_waited_for_whatever_the_clocks_say(team, machine, run):
    first = machine("a")
    adding(first, StepStarted).close()
    team.clock.sleep(first.grace_time + 1)
    (resumed,) = resume(run, "b")
    assert f"retrying in {first.grace_time:.0f} s" in resumed.err


def test_a_late_record_of_the_earlier_machine_does_not_change_a_step(machine):
    adding(machine("a"), StepStarted).close()
    began, step = machine("a").journal.records()
    taken = [{**step, "kind": kind, "machine": "b"} for kind in ("operation-resumed", "step-started")]
    late = {**step, "kind": "step-failed", "error": "refused", "certain": True}
    assert operations([began, step, *taken, late])[0].steps[0].state is StepState.UNCERTAIN


def test_without_the_bucket_changes_need_a_reason_and_are_sent_later(team, machine, run):
    team.bucket.down = True
    refused = run("a", *ADD)
    assert (refused.code, hsms(team)) == (ExitCode.UNKNOWN, 3)
    assert "hsmctl team offline --reason" in refused.err
    run("a", "team", "offline", "--reason", "outage")
    assert (run("a", *ADD).code, hsms(team)) == (0, 4)
    team.clock.sleep(3600)
    assert run("a", *ADD).code == ExitCode.UNKNOWN
    team.bucket.recover()
    assert run("a", "team", "online", "-o", "json").document["data"]["unsent"] == 0
    assert [each.state for each in machine("b").operations.all()] == ["finished"]
    assert next(machine("b").journal.records())["reason"] == "outage"


def test_offline_does_not_pass_a_lock_that_can_be_read(machine, run):
    run("a", "team", "offline", "--reason", "outage")
    with machine("b").locks.hold(CLUSTER):
        assert run("a", *ADD).code == ExitCode.CONFLICT


def test_an_operation_begun_alone_joins_and_can_be_resumed_only_there(team, machine, run):
    adding(machine("a", lab_context()), StepDone).close()
    assert run("a", "team", "status").code == run("a", "team", "status").code == 0
    assert ([each.code for each in resume(run, "b")], hsms(team)) == ([0], 4)
    assert [each.state for each in machine("a").operations.all()] == ["finished"]
    assert [each.reason for each in machine("a", lab_context()).operations.all()] == [
        "it continues in s3://acme-ops/hsmctl"
    ]


def test_an_operation_is_not_resumed_in_another_region(machine):
    adding(machine("a"), StepDone).close()
    second = machine("b")
    elsewhere, (begun,) = second.operations, second.operations.all()
    second.aws.plane.region = "us-west-2"
    with pytest.raises(Conflict, match="not in us-west-2"):
        next(elsewhere.resume(begun.operation_id, playbook_of(second, "cluster"), confirmed=True))


def test_a_release_that_is_sent_late_leaves_a_newer_hold(team, machine, run):
    run("a", "sync", "hold", "set", CLUSTER, "--reason", "first")
    team.bucket.down = True
    run("a", "team", "offline", "--reason", "outage")
    assert run("a", "sync", "hold", "release", CLUSTER, "--reason", "over").code == 0
    team.bucket.recover()
    team.clock.sleep(60)
    run("b", "sync", "hold", "release", CLUSTER, "--reason", "over")
    run("b", "sync", "hold", "set", CLUSTER, "--reason", "second")
    run("a", "team", "online")
    assert machine("b").holds.of(CLUSTER).reason == "second"


def test_an_operation_that_needs_files_of_a_machine_is_not_resumed_on_another(machine, run):
    first = machine("a")
    step = verify_step(HardwareCheck(aws_root="/roots/aws.pem", manufacturer_root="/roots/maker.pem"))
    events = first.operations.apply(
        first.plan("cluster", "verify", three_hsms(), (step,)), playbook_of(first, "cluster")
    )
    next(events)
    events.close()
    (elsewhere,) = resume(run, "b")
    assert elsewhere.code == ExitCode.CONFLICT
    assert f"it uses /roots/aws.pem of the machine {first.state.machine}" in elsewhere.err
    (there,) = resume(run, "a")
    assert "verify both hardware" in there.err
    assert "cannot be resumed here" not in there.err
