"""Interrupted operations are named once wherever they are, and what abandoning leaves can be removed as printed."""

import shlex
from dataclasses import replace
from datetime import timedelta
from decimal import Decimal

import pytest
from support.command_run import hsmctl
from support.integration.service_world import BARE, ServiceWorld
from support.recovery.drill_world import TEMPORARY, Crash, CrashingJournal, DrillWorld
from support.schema_check import validate
from support.screens.operation_world import BEGUN, with_operation
from support.world import ACCOUNT, CLUSTER, NOW, REGION, FakePlane, World, lab_context, three_hsms

from hsmctl.aws.cluster import Backup, BackupState, ClusterState, HsmState
from hsmctl.base.errors import Unreachable
from hsmctl.base.evidence import Ok
from hsmctl.change.rules.operation import Operation, OperationState, StepRecord, StepState
from hsmctl.change.rules.plan import Plan, Step
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.kms.rules.actions import KmsAction
from hsmctl.status.metrics import MetricsCollector
from hsmctl.status.rules.drill_leftovers import NOUN, TAG, find_leftovers
from hsmctl.status.rules.drill_leftovers import TEMPORARY as TEMPORARY_INPUT
from hsmctl.status.rules.facts import Facts
from hsmctl.status.rules.status import cluster_status
from hsmctl.status.rules.unfinished import interrupted_work, leftover_work, reported_operation_ids, work_beside_clusters
from hsmctl.status.status import RegionReader
from hsmctl.status.unfinished import UnfinishedWorkFinder

RESUME = f"hsmctl operation resume {BEGUN}"
TAGGED = replace(three_hsms(), tags={TAG: "d1"}, source_backup_id="backup-source")
DELETED = replace(TAGGED, state=ClusterState.DELETED)
BACKUP = Backup(backup_id="backup-own", cluster_id=CLUSTER, state=BackupState.READY, created=NOW)


def started(world, name=BEGUN, *, account=ACCOUNT, region=REGION):
    steps = (Step(action=ClusterAction.CREATE_CLUSTER, says="create"),)
    plan = Plan(title="create", region=region, account=account, made_at=NOW, cluster_id=None, steps=steps)
    world.journal.append("operation-started", {"operation": name, "plan": plan})
    return world


def unfinished(world, *words):
    return [each["about"] for each in hsmctl(world, "status", *words, "-o", "json").document["data"]["unfinished"]]


def remove_as_printed(run, left):
    for command in dict.fromkeys(each["remove"] for each in left if each["remove"]):
        words = shlex.split(command.partition(" --context ")[0].replace("--now REASON", "--now unused"))[1:]
        asked = run(*words)
        ran = run(*words, "--confirm", asked.err.split("--confirm ")[-1].split()[0]) if asked.code else asked
        assert ran.code == 0, ran.err


@pytest.mark.parametrize("output", ["table", "wide", "json", "nagios"])
@pytest.mark.parametrize(
    "make",
    [lambda: started(World()), lambda: started(World(plane=FakePlane())), lambda: with_operation(World(), CLUSTER)],
)
def test_status_names_an_interrupted_operation_once(make, output):
    ran = hsmctl(make(), "status", "-o", output)
    assert (ran.code, ran.out.count(RESUME)) == (1, 1)


@pytest.mark.parametrize(
    ("account", "region", "named"),
    [("", "", True), ("", "ap-east-1", True), (ACCOUNT, "", True), (ACCOUNT, "ap-east-1", False), ("1", REGION, False)],
)
def test_only_operations_of_other_accounts_and_regions_are_left_out(account, region, named):
    assert unfinished(started(World(), account=account, region=region), CLUSTER) == [BEGUN] * named


def test_an_operation_without_an_account_is_named_once_for_all_regions():
    assert unfinished(started(World(), account=""), "--regions", f"{REGION},us-west-2") == [BEGUN]


def test_a_running_operation_is_not_interrupted_and_hides_no_other(tmp_path):
    world = started(started(World()), "later")
    with world.hsmctl(folder=tmp_path).operations.locks.hold(f"create-{REGION}"):
        assert [each.problem.about for each in world.hsmctl(folder=tmp_path).use(UnfinishedWorkFinder).read(60)] == [
            BEGUN
        ]


def test_a_running_creation_is_not_interrupted_because_another_account_has_a_later_one(tmp_path):
    connection = started(started(World()), "later", account="1").hsmctl(folder=tmp_path)
    with connection.operations.locks.hold(f"create-{REGION}", ACCOUNT):
        assert not connection.use(UnfinishedWorkFinder).read(60)


def test_it_is_named_while_aws_does_not_answer():
    def silent(ids=()):
        raise Unreachable("cloudhsm", "timed out")

    world = started(World())
    world.plane.clusters = silent
    ran = hsmctl(world, "status")
    assert ran.code == 3
    assert RESUME in ran.out


@pytest.mark.parametrize("make", [started, lambda world: with_operation(world, CLUSTER)])
def test_metrics_have_it_once_with_its_command(make, tmp_path):
    hsmctl(make(World()), "metrics", "write", str(tmp_path / "a.prom"))
    level, work, words = (line for line in (tmp_path / "a.prom").read_text().splitlines() if BEGUN in line)
    assert level.startswith("hsmctl_finding_level{")
    assert RESUME in work
    assert RESUME in words


def test_probes_leave_out_only_what_a_cluster_shows():
    world = started(with_operation(World(), CLUSTER), "other")
    assert [each.problem.about for each in world.hsmctl().use(UnfinishedWorkFinder).read_unprobed(60)] == ["other"]


def test_an_exporter_for_probes_serves_it_among_its_own_metrics():
    connection = started(World()).hsmctl()
    region = RegionReader("", REGION, tuple, lambda: connection.use(UnfinishedWorkFinder).read_unprobed(60))
    exporter = MetricsCollector(clock=connection.clock, regions=(region,), environment="aws", seconds=60)
    exporter.collect()
    assert [each.name for each in exporter.unfinished_families()] == [
        "hsmctl_finding_level",
        "hsmctl_unfinished_work",
        "hsmctl_problem_info",
        "hsmctl_region_collected",
    ]


def test_an_old_temporary_cluster_of_another_machine_is_named():
    cluster = replace(three_hsms(), tags={"hsmctl:drill": "d"}, source_backup_id="backup-a", created=NOW)
    world = World(plane=FakePlane(cluster))
    assert unfinished(world) == []
    world.clock.sleep(timedelta(hours=4).total_seconds())
    assert unfinished(world) == [CLUSTER]


@pytest.mark.parametrize("moment", [5, 12, 13, 17, 26, 30, 34])
def test_what_an_abandoned_drill_leaves_is_shown_until_it_is_removed_as_printed(moment, tmp_path):
    world = DrillWorld(tmp_path)
    world.sign()
    world.journal.moments_left = moment
    with pytest.raises(Crash):
        world.drill()
    (name,) = world.open_operations()
    priced = replace(lab_context(), price_per_hour=Decimal("1.5"))
    ran = world.run("operation", "abandon", name, "--reason", "r", "-o", "json", context=priced)
    validate(ran.document, "operation.show@1")
    left = ran.document["data"]["left_behind"]
    assert {each["cost"] for each in left if each["kind"] == "hsm"} <= {"1.50 USD per hour"}
    assert unfinished(world, CLUSTER) == [TEMPORARY]
    remove_as_printed(world.run, left)
    assert (world.left(), unfinished(world)) == (set(), [])


def test_a_dry_run_keeps_the_operation_open():
    world = with_operation(World())
    assert "Left behind:" in hsmctl(world, "operation", "abandon", BEGUN, "--reason", "r", "--dry-run").out
    assert unfinished(world) == [BEGUN]


def test_the_key_and_files_of_an_abandoned_integration_are_removed_as_printed(tmp_path):
    world = ServiceWorld(tmp_path)
    with world.real.stack:
        world.journal = CrashingJournal()
        world.journal.moments_left = 23
        with pytest.raises(Crash):
            world.do("integration apply web --server-name a.test --generate ec --self-signed --product nginx")
        name = world.do("operation list -o name").out.strip()
        left = world.do(f"operation abandon {name} --reason r -o json").document["data"]["left_behind"]
        del world.host.files[left.pop(1)["remove"].removeprefix("sudo rm -r ")]
        remove_as_printed(world.run, left)
        assert world.host.files == BARE
        assert "web-ec" not in world.do("key list").out


def test_the_deletion_of_an_abandoned_kms_key_needs_no_editing():
    world = World()
    steps = (Step(action=KmsAction.CREATE_KMS_KEY, says="create"), Step(action=KmsAction.CHECK_KMS_KEY, says="check"))
    plan = Plan(title="create", region=REGION, account=ACCOUNT, made_at=NOW, cluster_id=None, steps=steps)
    world.journal.append("operation-started", {"operation": BEGUN, "plan": plan})
    world.journal.append("step-started", {"operation": BEGUN, "number": 1, "before": {}})
    world.journal.append("step-done", {"operation": BEGUN, "number": 1, "found": {"kms_key_id": "key-1"}})
    ran = hsmctl(world, "operation", "abandon", BEGUN, "--reason", "r", "-o", "json")
    (left,) = ran.document["data"]["left_behind"]
    assert left["remove"].startswith(f"hsmctl kms key delete key-1 --now 'left by operation {BEGUN}'")


def test_a_sync_check_advises_no_new_hsm_beside_an_interrupted_operation():
    cluster = three_hsms()
    hsms = (cluster.hsms[0], replace(cluster.hsms[1], state=HsmState.DEGRADED))
    world = with_operation(World(plane=FakePlane(replace(cluster, hsms=hsms))), CLUSTER)
    ran = hsmctl(world, "sync", "check", "--via", "control")
    assert f"next: {RESUME}" in ran.out
    assert "next: hsmctl hsm add" not in ran.out


def drill(action=ClusterAction.DELETE_CLUSTER, step_state=StepState.DONE, noun=NOUN, state=OperationState.OPEN):
    inputs = {"drill": "d1", TEMPORARY_INPUT: CLUSTER, "source": "cluster-source", "backup": "backup-source"}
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
