"""After a cluster's deletion: who may take its hosts, and which answers name its backup."""

import re
import shlex
from dataclasses import replace

import pytest
from support import world
from support.changes.stand_in_steps import stand_in
from support.initialization.empty_region import CONTEXT, UP, EmptyRegion

from hsmctl.aws.cluster import BackupState, Certificates, ClusterState
from hsmctl.base.errors import Denied
from hsmctl.change.operations import Playbook
from hsmctl.change.rules.plan import Step
from hsmctl.cluster.rules.hsm_steps import HsmDeletion
from hsmctl.host.rules.client_check import UNCONFIGURED

BACKUP = "backup-q2w3e4r5t6y"
DELETED = "cluster-d2e3l4e5t6d"
RESTORE = ("cluster", "up", "orders", "--from-backup", BACKUP)
CREATE = ("cluster", "create", "--tag", "Name=orders", "--dry-run")


class Region(EmptyRegion):
    """The cluster `orders`, which app1 serves, and its backup."""

    def __init__(self, folder):
        super().__init__(folder)
        create = self.plane.create_cluster
        self.plane.create_cluster = lambda **options: self._rename(create(**options))
        assert self.run(*UP).code == 0
        self.plane.create_cluster = create
        self.plane.backup_list = (replace(self.plane.backup_list[0], cluster_id=DELETED, tags={"Name": "orders"}),)
        self.plane.delete_cluster = lambda _: self.delete_elsewhere()

    def _rename(self, cluster):
        self.plane.held = {DELETED: replace(cluster, cluster_id=DELETED)}
        return self.plane.held[DELETED]

    def change(self, **values):
        self.plane.held[DELETED] = replace(self.plane.held[DELETED], **values)

    def park(self):
        """Record the deletion of each HSM in the journal, as `cluster scale --to 0` does."""
        connection = self.hsmctl(CONTEXT, folder=self.folder)
        cluster = self.plane.held[DELETED]
        steps = [
            Step(action="delete-hsm", says="delete", inputs=deletion.stored())
            for hsm in cluster.hsms
            for deletion in [HsmDeletion(hsm=hsm.hsm_id, zone=hsm.zone, keep=0, address=hsm.address)]
        ]
        plan = connection.plan("cluster", "park", cluster, steps)
        list(connection.operations.apply(plan, Playbook(actions={"delete-hsm": stand_in(lambda *_: (yield from ()))})))
        self.change(hsms=())

    def delete_elsewhere(self):
        self.change(hsms=(), state=ClusterState.DELETED)

    def retire(self):
        ran = self.run("cluster", "delete", DELETED, "--confirm", DELETED[-6:])
        assert ran.code == 0, ran.err

    def plan(self, *words):
        ran = self.run(*words, "--dry-run")
        return ran.code, " ".join((ran.out + ran.err).split())


@pytest.fixture
def region(tmp_path):
    return Region(tmp_path)


@pytest.fixture(params=["by id", "by address"])
def parked(region, request):
    """The cluster is parked, and the host's configuration has its id or only its addresses."""
    if request.param == "by id":
        region.clients.cluster_id = DELETED
    region.park()
    return region


@pytest.fixture(params=["listed", "no longer listed"])
def lost(parked, request):
    parked.delete_elsewhere()
    if request.param != "listed":
        parked.plane.held.clear()
    return parked


@pytest.fixture
def deleted(region):
    """The cluster is deleted, and the host is newly installed."""
    region.delete_elsewhere()
    region.clients.hosts["app1"] = (UNCONFIGURED,)
    return region


def test_an_empty_cluster_does_not_get_the_hosts_of_a_lost_one(lost):
    addresses = lost.clients.hosts["app1"]
    ran = lost.run(*UP)
    assert ran.code == 5
    assert f"app1 is configured for a deleted cluster: {DELETED}" in ran.err
    assert f"--from-backup {BACKUP}" in ran.err
    assert "--switch-client REASON" in ran.err
    assert lost.clients.hosts["app1"] == addresses
    assert set(lost.plane.held) <= {DELETED}


def test_the_restore_that_the_refusal_names_gets_them(lost):
    command = re.search(r"hsmctl (cluster up orders --from-backup [^;\n]*)", lost.run(*UP).err)[1]
    command = command.replace("SUBNET1", "subnet-a").replace("SUBNET2", "subnet-b").replace(" --save", "")
    code, said = lost.plan(*shlex.split(command))
    assert code == 0, said
    assert "starts without them" not in said


def test_the_operator_can_take_them_with_a_reason(lost):
    assert lost.plan(*UP[:-2], "--switch-client", "a new start")[0] == 0


@pytest.mark.parametrize("is_listed", [True, False])
def test_the_hosts_of_a_retired_cluster_are_free(parked, is_listed):
    parked.retire()
    if not is_listed:
        parked.plane.held.clear()
    code, said = parked.plan(*UP[:-2])
    assert code == 0
    assert f"its keys are in {BACKUP}" in said


def test_a_deletion_that_aws_refused_frees_no_host(parked):
    def refuse(_):
        raise Denied("cloudhsm:DeleteCluster")

    parked.plane.delete_cluster = refuse
    assert parked.run("cluster", "delete", DELETED, "--confirm", DELETED[-6:]).code == 4
    parked.delete_elsewhere()
    assert parked.plan(*UP[:-2])[0] == 5


def test_the_restore_of_an_unrelated_cluster_does_not_get_them(parked):
    parked.delete_elsewhere()
    parked.change(certificates=Certificates(cluster="of orders"))
    other = replace(world.three_hsms(), hsms=(), certificates=Certificates(cluster="of billing"))
    parked.plane.held[other.cluster_id] = replace(other, state=ClusterState.DELETED)
    parked.plane.backup_list += (
        replace(parked.plane.backup_list[0], backup_id="backup-b2i3l4l5i6n", cluster_id=other.cluster_id, tags={}),
    )
    code, said = parked.plan("cluster", "up", "billing", "--from-backup", "backup-b2i3l4l5i6n")
    assert code == 5
    assert "app1 is configured for a deleted cluster" in said


def test_a_cluster_without_a_trace_may_be_in_another_account(region):
    region.clients.cluster_id = "cluster-e2l3s4e5w6h"
    region.delete_elsewhere()
    assert "app1 is configured for another cluster" in region.plan(*RESTORE)[1]


@pytest.mark.parametrize("words", [UP[:-2], CREATE[:-1]])
def test_the_plan_for_an_empty_namesake_names_the_backup(deleted, words):
    code, said = deleted.plan(*words)
    assert code == 0
    assert f"was deleted, and its keys are in {BACKUP}" in said
    assert f"cluster up orders --from-backup {BACKUP}" in said


@pytest.mark.parametrize("words", [("cluster", "up", "orders"), ("hsm", "add", "orders")])
def test_so_does_one_for_a_namesake_that_another_tool_created(deleted, words):
    made = deleted.plane.create_cluster(hsm_type="hsm2m.medium", subnets="abc", mode="FIPS", tags={"Name": "orders"})
    deleted.plane.held[made.cluster_id] = replace(made, state=ClusterState.UNINITIALIZED)
    assert f"cluster up orders-restored --from-backup {BACKUP}" in deleted.plan(*words)[1]


def test_the_plan_for_another_name_does_not(deleted):
    assert BACKUP not in deleted.plan("cluster", "up", "billing")[1]


def test_nor_does_one_for_a_namesake_that_is_in_use(deleted):
    deleted.plane.held[world.CLUSTER] = replace(world.three_hsms(), tags={"Name": "orders"})
    assert BACKUP not in deleted.plan("hsm", "add", "orders")[1]


@pytest.mark.parametrize("is_listed", [True, False])
@pytest.mark.parametrize(
    "words",
    ["cluster show orders", "sync check", "sync check --all-clusters", f"cluster up {DELETED}"],
)
def test_the_error_that_there_is_no_such_cluster_names_the_backup(deleted, words, is_listed):
    if not is_listed:
        deleted.plane.held.clear()
    ran = deleted.run(*words.split())
    assert ran.code == 5
    assert f"hint: to restore it: hsmctl cluster up orders --from-backup {BACKUP}" in ran.err


def test_a_mistyped_name_is_not_taken_for_the_deleted_cluster(deleted):
    assert BACKUP not in deleted.run("cluster", "show", "billing").err


def test_the_error_stays_if_the_backups_cannot_be_read(deleted):
    def refuse(*_):
        raise Denied("cloudhsm:DescribeBackups")

    deleted.plane.backups = refuse
    ran = deleted.run("cluster", "show", "orders")
    assert ran.code == 5
    assert "no cluster orders" in ran.err


def test_a_backup_that_was_deleted_too_leads_to_the_steps_of_status(deleted):
    deleted.plane.backup_list = (replace(deleted.plane.backup_list[0], state=BackupState.PENDING_DELETION),)
    assert f"to restore it: hsmctl status {DELETED}" in deleted.run("cluster", "show", "orders").err


def test_the_status_of_a_region_without_clusters_names_the_backup(deleted):
    ran = deleted.run("status")
    assert ran.code == 0
    assert f"--from-backup {BACKUP}" in ran.err
