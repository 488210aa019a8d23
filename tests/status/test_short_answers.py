"""A problem is a few lines with its next step below, one cause is one row, and what only needs time is no alarm."""

from dataclasses import replace
from datetime import timedelta

import pytest
from support.command_run import hsmctl
from support.world import CLUSTER, HSMS, NOW, ZONES, World, aws_context, hsm, three_hsms

from hsmctl.aws.cluster import BackupState, ClusterState, HsmState
from hsmctl.base.errors import Denied, ExitCode
from hsmctl.cluster.io.metrics import AwsMetrics
from hsmctl.cluster.rules.cloudtrail_event import CloudTrailEvent

BILLING = "cluster-bbbbbbbbbbb"
BILLING_HSMS = ("hsm-xxxxxxxxxxx", "hsm-yyyyyyyyyyy", "hsm-zzzzzzzzzzz")
DENIED = Denied("cloudwatch:GetMetricData denied", "", "allow it")


class Region(World):
    """Has recent backups, and metrics only of the HSMs that are `publishing`."""

    def __init__(self, second_name=None):
        super().__init__()
        self.publishing = {*HSMS, *BILLING_HSMS}
        if second_name:
            hsms = tuple(map(hsm, BILLING_HSMS, ZONES, ("127.16.1.10", "10.0.2.1", "10.0.3.1"), strict=False))
            self.plane.held[BILLING] = replace(three_hsms(), cluster_id=BILLING, hsms=hsms, tags={"Name": second_name})
        backup = replace(self.plane.backup_list[0], created=NOW - timedelta(hours=4))
        self.plane.backup_list = tuple(replace(backup, cluster_id=cluster_id) for cluster_id in self.plane.held)

    def stand_in(self, connection):
        super().stand_in(connection)
        metrics = connection.outside[AwsMetrics]
        metrics.samples_across = lambda hsms, *asked: metrics.samples("", sorted(self.publishing & {*hsms}), *asked)

    def change(self, **fields):
        self.plane.held[CLUSTER] = replace(self.plane.held[CLUSTER], **fields)


def problem_lines(world):
    return hsmctl(world, "status").out.split("\n\n")[-2].splitlines()


@pytest.mark.parametrize(
    ("name", "places"), [("billing", "lab, billing"), ("lab", f"{CLUSTER} (lab), {BILLING} (lab)")]
)
def test_one_denial_is_one_row_for_all_clusters(name, places):
    world = Region(name)
    world.estate.keys_error = DENIED
    world.estate.sick_error = DENIED
    assert problem_lines(world) == [
        f"? {places}: HSM health, key counts and sessions are unknown: cloudwatch:GetMetricData denied",
        "  next: allow it",
    ]
    assert hsmctl(world, "status", "-o", "json").document["data"]["counts"]["unknown"] == 6


def test_a_failed_hsm_and_what_follows_from_it_are_one_row():
    world = Region()
    working, failed, _ = three_hsms().hsms
    world.change(state=ClusterState.DEGRADED, hsms=(working, replace(failed, state=HsmState.DEGRADED)))
    headline, *rest = problem_lines(world)
    assert headline == f"× lab: {failed.hsm_id} is degraded"
    assert all(line.startswith("  ") for line in rest)
    assert f"only {working.hsm_id} is active" in rest[1]
    assert rest[-1].startswith("  next: hsmctl ")


def test_an_hsm_without_metrics_is_one_row():
    world = Region()
    world.publishing.remove(HSMS[0])
    headline, *rest = problem_lines(world)
    assert headline.startswith(f"? lab: the health of {HSMS[0]} is unknown")
    assert all(line.startswith("  ") for line in rest)


def test_hsm_list_names_clusters_only_if_there_are_several():
    assert "CLUSTER" not in hsmctl(Region(), "hsm", "list").out
    rows = hsmctl(Region("billing"), "hsm", "list").out.splitlines()
    assert [row.split()[-1] for row in rows] == ["CLUSTER", *["lab"] * 3, *["billing"] * 3]


@pytest.mark.parametrize("command", ["hsm list", "hsm wait", "cluster show"])
def test_an_unhealthy_hsm_has_no_tick(command):
    world = Region()
    world.estate.sick.add(HSMS[1])
    lines = hsmctl(world, *command.split()).out.splitlines()
    assert [line[0] for line in lines if " hsm-" in line] == ["✓", "×", "✓"]


def test_hsms_are_listed_without_cloudwatch():
    world = Region()
    world.estate.sick_error = DENIED
    ran = hsmctl(world, "hsm", "list")
    assert ran.code == ExitCode.OK
    assert "the health of the HSMs is unknown" in ran.err


@pytest.mark.parametrize("verb", ["remove", "replace"])
def test_an_hsm_finds_its_cluster_and_the_plan_names_it(verb):
    ran = hsmctl(Region("billing"), "hsm", verb, BILLING_HSMS[1], "--dry-run")
    assert f"{BILLING} (billing)" in ran.out, ran.err


@pytest.mark.parametrize(
    ("words", "says"),
    [
        (["127.16.1.10"], "2 clusters in"),
        (["hsm-22222222222"], "no HSM hsm-22222222222"),
        ([HSMS[0], BILLING_HSMS[0]], f"has no HSM {BILLING_HSMS[0]}"),
        ([HSMS[0], "--cluster", "billing"], f"has no HSM {HSMS[0]}"),
    ],
)
def test_the_cluster_of_an_hsm_is_never_guessed(words, says):
    ran = hsmctl(Region("billing"), "hsm", "remove", *words, "--dry-run")
    assert ran.code == ExitCode.CONFLICT
    assert says in ran.err


@pytest.mark.parametrize("command", ["hsm add", "client configure app1", "user delete crypto_user"])
def test_a_plan_names_its_cluster(command):
    ran = hsmctl(Region(), *command.split(), "--dry-run")
    assert f"{CLUSTER} (lab)" in ran.out, ran.err


def restored(age, **fields):
    world = Region()
    world.plane.backup_list = ()
    world.change(source_backup_id="backup-22222222222", created=NOW - age, **fields)
    return world


@pytest.mark.parametrize(
    "command", ["status", "backup check", "posture check --rule BK-01", "posture check --rule BK-03"]
)
def test_a_restored_cluster_has_a_day_for_its_first_backup(command):
    assert hsmctl(restored(timedelta(hours=23)), *command.split()).code == ExitCode.OK
    assert hsmctl(restored(timedelta(hours=27)), *command.split()).code == ExitCode.NO


@pytest.mark.parametrize("hsms", [(), (hsm(HSMS[0], ZONES[0], None, HsmState.CREATE_IN_PROGRESS),)])
def test_a_restored_cluster_has_an_hour_for_its_first_hsm(hsms):
    assert hsmctl(restored(timedelta(minutes=5), hsms=hsms), "status").code == ExitCode.OK
    assert hsmctl(restored(timedelta(hours=2), hsms=hsms), "status").code == ExitCode.NO


@pytest.mark.parametrize("command", ["status", "backup check"])
@pytest.mark.parametrize(("minutes", "code"), [(5, ExitCode.OK), (90, ExitCode.NO)])
def test_the_first_backup_has_an_hour_to_become_ready(minutes, code, command):
    world = Region()
    begun = NOW - timedelta(minutes=minutes)
    world.plane.backup_list = (
        replace(world.plane.backup_list[0], state=BackupState.CREATE_IN_PROGRESS, created=begun),
    )
    assert hsmctl(world, *command.split()).code == code


def test_no_backup_is_expected_during_the_initialization():
    world = Region()
    world.plane.backup_list = ()
    world.change(state=ClusterState.INITIALIZE_IN_PROGRESS)
    assert hsmctl(world, "backup", "check").code == ExitCode.OK


def test_a_restored_cluster_that_lost_its_hsms_is_an_alarm():
    world = Region()
    world.change(source_backup_id="backup-22222222222", created=NOW, hsms=())
    assert hsmctl(world, "status").code == ExitCode.NO


def test_an_added_hsm_has_half_an_hour_for_its_first_metrics():
    world = Region()
    world.trail.error = DENIED
    assert hsmctl(world, "hsm", "add").code == ExitCode.OK
    ran = hsmctl(world, "status")
    assert ran.code == ExitCode.OK, ran.out
    assert ran.out.count("just joined") == 1
    world.clock.sleep(31 * 60)
    assert hsmctl(world, "status").code == ExitCode.PARTIAL


def test_an_hsm_that_somebody_else_added_excuses_no_other():
    world = Region()
    world.trail.events.append(
        CloudTrailEvent(event_id="1", at=NOW, name="CreateHsm", service="cloudhsm", who="", mentions={HSMS[0]})
    )
    world.publishing.remove(HSMS[0])
    assert hsmctl(world, "status").code == ExitCode.OK
    world.publishing.remove(HSMS[1])
    assert hsmctl(world, "status").code == ExitCode.PARTIAL


def test_differing_counts_of_a_new_hsm_are_not_called_unknown():
    world = Region()
    world.trail.events.append(
        CloudTrailEvent(event_id="1", at=NOW, name="CreateHsm", service="cloudhsm", who="", mentions={HSMS[0]})
    )
    world.estate.keys = {HSMS[0]: [4.0] * 3, HSMS[1]: [5.0] * 3, HSMS[2]: [5.0] * 3}
    ran = hsmctl(world, "status", context=aws_context())
    assert ran.code == ExitCode.OK, ran.out
    assert f"4 on {HSMS[0]}" in ran.out, ran.out


def test_a_new_hsm_without_both_counts_stands_once_below_other_problems():
    world = Region()
    world.estate.others |= {"HsmUsersAvailable": 1020.0}
    hsmctl(world, "hsm", "add")
    world.estate.keys = {HSMS[0]: [4.0] * 3, HSMS[1]: [5.0] * 3, HSMS[2]: [5.0] * 3}
    world.consoles.cluster.down["app1"] = DENIED
    ran = hsmctl(world, "sync", "check", "--via", "host")
    assert ran.out.count("just joined") == 1, ran.out


def test_checks_say_why_a_new_hsm_was_not_compared():
    world = Region()
    hsmctl(world, "hsm", "add")
    counts_only = ("sync", "check", "--via", "control")
    for command in (counts_only, ("posture", "check", "--rule", "AV-03")):
        ran = hsmctl(world, *command)
        assert (ran.code, ran.out.count("just joined")) == (ExitCode.PARTIAL, 1), ran.out
    world.publishing.remove(HSMS[0])
    assert "just joined" not in hsmctl(world, *counts_only).out
    world.publishing.add(HSMS[0])
    world.clock.sleep(31 * 60)
    assert "just joined" not in hsmctl(world, *counts_only).out


def test_a_watch_is_as_incomplete_as_a_check_without_a_new_hsms_counts():
    world = Region()
    hsmctl(world, "hsm", "add")
    for words in (("check",), ("watch", "--count", "1")):
        assert hsmctl(world, "sync", *words, "--via", "control").code == ExitCode.PARTIAL
