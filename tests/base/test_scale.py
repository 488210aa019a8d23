"""A scale says what its words mean, also for states that AWS adds later."""

import pytest

from hsmctl.aws.cluster import BackupState, ClusterState, HsmState
from hsmctl.base.errors import ExitCode
from hsmctl.base.marks import Mark
from hsmctl.base.scale import NagiosState


def test_a_member_is_its_word():
    assert HsmState("degraded") is HsmState.DEGRADED
    assert (HsmState.DEGRADED.value, f"{HsmState.DEGRADED}") == ("degraded", "degraded")
    assert (HsmState.DEGRADED.mark, HsmState.DEGRADED.level) == (Mark.BAD, NagiosState.CRITICAL)


@pytest.mark.parametrize("scale", [ClusterState, HsmState, BackupState])
def test_a_state_of_a_newer_service_is_kept_and_unknown(scale):
    state = scale("resting")
    assert (state, state.mark, state.level, state.exit_code) == (
        "resting",
        Mark.UNREADABLE,
        NagiosState.UNKNOWN,
        ExitCode.PARTIAL,
    )


def test_what_each_cluster_state_allows():
    states = [*ClusterState, ClusterState("resting")]
    migrating = {"modify_in_progress", "pending_rollback", "rollback_in_progress"}
    assert {state for state in states if state.migrating} == migrating
    in_service = {"active", "degraded", "update_in_progress", "resting", *migrating}
    assert {state for state in states if state.in_service} == in_service
    waiting = {"uninitialized", "initialize_in_progress", "initialized"}
    assert {state for state in states if state.awaits_activation} == waiting


def test_an_hsm_in_an_unknown_state_is_not_settled():
    states = [*HsmState, HsmState("resting")]
    assert {state for state in states if state.settled} == {"active", "degraded", "deleted"}
