"""A drill deletes its cluster only after its HSMs, and deletes nothing twice."""

from dataclasses import replace

import pytest
from support.recovery.drill_world import BACKUP, TEMPORARY, DrillWorld
from support.world import CLUSTER, NOW, REGION, ZONES, hsm, three_hsms

from hsmctl.aws.cluster import Backup, BackupState, ClusterState, HsmState
from hsmctl.base.errors import Conflict
from hsmctl.change.rules.plan import Step
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.backup import BackupAction
from hsmctl.recovery.drills import Drills
from hsmctl.recovery.rules.drill_steps import DrillInputs
from hsmctl.status.rules.drill_leftovers import TAG

INPUTS = DrillInputs(drill="drill-1", source=CLUSTER, backup=BACKUP, region=REGION, temporary_cluster=TEMPORARY)
OWN = replace(three_hsms(), cluster_id=TEMPORARY, subnets={ZONES[0]: "subnet-a"}, hsms=(), tags={TAG: "drill-1"})


@pytest.fixture
def world(tmp_path):
    world = DrillWorld(tmp_path)
    world.deleted = []
    world.plane.delete_cluster = world.deleted.append
    return world


def first_attempt(world, action):
    """What is still there after the first attempt of a step; None if the step is done."""
    playbook = world.hsmctl(folder=world.folder).use(Drills).playbook()
    step = Step(action=action, says="delete", inputs=INPUTS.stored())
    return next(playbook.action(step).run({}), None)


@pytest.mark.parametrize(
    ("state", "deleted"),
    [(HsmState.CREATE_IN_PROGRESS, []), (HsmState.DELETE_IN_PROGRESS, []), (HsmState.DELETED, [TEMPORARY])],
)
def test_the_cluster_is_deleted_only_when_its_hsms_are_gone(world, state, deleted):
    world.plane.held[TEMPORARY] = replace(OWN, hsms=(hsm("hsm-late", ZONES[0], None, state),))
    assert first_attempt(world, ClusterAction.DELETE_CLUSTER)
    assert world.deleted == deleted


@pytest.mark.parametrize(("state", "done"), [(ClusterState.DELETE_IN_PROGRESS, False), (ClusterState.DELETED, True)])
def test_a_cluster_that_aws_is_deleting_is_only_waited_for(world, state, done):
    world.plane.held[TEMPORARY] = replace(OWN, state=state, tags={})
    assert (first_attempt(world, ClusterAction.DELETE_CLUSTER) is None, world.deleted) == (done, [])


def test_a_source_without_a_backup_matters_only_if_the_drill_has_one_to_delete(world):
    world.plane.backup_list = ()
    assert first_attempt(world, BackupAction.DELETE_BACKUP) is None
    last = Backup(backup_id="backup-last", state=BackupState.READY, cluster_id=TEMPORARY, created=NOW)
    world.plane.backup_list = (last,)
    with pytest.raises(Conflict, match="last copy"):
        first_attempt(world, BackupAction.DELETE_BACKUP)
    assert world.plane.backup_list == (last,)


def test_a_drills_backup_stays_for_a_cluster_that_was_restored_from_it(world):
    own = Backup(backup_id="backup-own", state=BackupState.READY, cluster_id=TEMPORARY, created=NOW)
    world.plane.backup_list += (own,)
    world.plane.held["cluster-new"] = replace(OWN, cluster_id="cluster-new", source_backup_id=own.backup_id, hsms=())
    with pytest.raises(Conflict, match="cluster-new was restored from it"):
        first_attempt(world, BackupAction.DELETE_BACKUP)
    assert own in world.plane.backup_list
