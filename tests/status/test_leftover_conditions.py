"""Each condition under which something counts as left by a drill, or as unfinished work."""

from dataclasses import replace

import pytest
from support.world import CLUSTER, NOW, three_hsms

from hsmctl.aws.cluster import Backup, BackupState, ClusterState
from hsmctl.base.evidence import Ok
from hsmctl.change.rules.operation import Operation, OperationState, StepRecord, StepState
from hsmctl.change.rules.plan import Plan, Step
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.status.rules.drill_leftovers import NOUN, TAG, TEMPORARY, find_leftovers
from hsmctl.status.rules.facts import Facts
from hsmctl.status.rules.status import cluster_status
from hsmctl.status.rules.unfinished import interrupted_work, leftover_work, reported_operation_ids, work_beside_clusters

TAGGED = replace(three_hsms(), tags={TAG: "d1"}, source_backup_id="backup-source")
DELETED = replace(TAGGED, state=ClusterState.DELETED)
BACKUP = Backup(backup_id="backup-own", cluster_id=CLUSTER, state=BackupState.READY, created=NOW)


def drill(action=ClusterAction.DELETE_CLUSTER, step_state=StepState.DONE, noun=NOUN, state=OperationState.OPEN):
    inputs = {"drill": "d1", TEMPORARY: CLUSTER, "source": "cluster-source", "backup": "backup-source"}
    step = Step(action=action, says="delete", inputs=inputs)
    plan = Plan(title="drill", region="us-east-1", account="1", made_at=NOW, cluster_id=None, steps=(step,), noun=noun)
    steps = (StepRecord(number=1, step=step, state=step_state),)
    return Operation(operation_id="op1", plan=plan, steps=steps, state=state)


@pytest.mark.parametrize(
    ("cluster", "backups", "count"),
    [
        (TAGGED, [], 1),
        (DELETED, [], 0),
        (DELETED, [BACKUP], 1),
        (replace(TAGGED, tags={}), [], 0),
        (replace(TAGGED, source_backup_id=None), [], 0),
    ],
)
def test_a_tagged_restored_cluster_is_left_while_it_or_a_backup_of_it_exists(cluster, backups, count):
    assert len(find_leftovers([cluster], backups, [])) == count


@pytest.mark.parametrize(
    ("change", "count"),
    [({}, 1), ({"noun": "cluster"}, 0), ({"action": "wait"}, 0), ({"step_state": StepState.FAILED}, 0)],
)
def test_backups_of_a_vanished_cluster_are_left_only_if_a_drill_deleted_it(change, count):
    assert len(find_leftovers([], [BACKUP], [drill(**change)])) == count


@pytest.mark.parametrize(
    ("operations", "command"),
    [([], ""), ([drill()], "hsmctl operation resume op1"), ([drill(state=OperationState.ABANDONED)], "")],
)
def test_only_an_open_drill_can_be_resumed(operations, command):
    (leftover,) = find_leftovers([TAGGED], [], operations)
    assert leftover.resume == command


@pytest.mark.parametrize(
    ("cluster", "words"), [(DELETED, "left backups"), (TAGGED, "left 3 HSMs"), (replace(TAGGED, hsms=()), "left its")]
)
def test_remains_are_named_by_what_is_left(cluster, words):
    assert words in leftover_work(CLUSTER, "d1", cluster, NOW).problem.says


def test_work_that_a_cluster_names_is_not_listed_beside_it():
    one_hsm = replace(three_hsms(), hsms=three_hsms().hsms[:1])
    status = cluster_status(Facts(cluster=one_hsm, at=NOW, open_operations=Ok(["op1"])))
    assert reported_operation_ids([status]) == {"op1"}
    assert list(work_beside_clusters([status], [interrupted_work(drill())])) == []


def test_a_temporary_cluster_has_no_age_without_the_time_of_its_facts():
    status = replace(cluster_status(Facts(cluster=TAGGED, at=NOW)), facts=None)
    assert list(work_beside_clusters([status], [])) == []


def test_an_unfinished_clean_up_does_not_hide_the_backups_of_its_drill():
    clean_up = replace(drill(step_state=StepState.FAILED), operation_id="op2")
    (leftover,) = find_leftovers([], [BACKUP], [drill(state=OperationState.ABANDONED), clean_up])
    assert leftover.resume == "hsmctl operation resume op2"
