"""`status` and the metrics report a deleted cluster while somebody names it, with the backup that brings it back."""

import re
from dataclasses import replace
from datetime import timedelta

import pytest
from support.manual_in_memory import Reader
from support.world import CLUSTER, NOW, World, aws_context

from hsmctl.aws.cluster import DRILL_TAG, Backup, BackupState, ClusterState
from hsmctl.base.errors import Denied, Unreachable
from hsmctl.base.settings.entries import ClusterEntry
from hsmctl.state.rules.roster import RETENTION
from hsmctl.status.batch_reader import BatchReader
from hsmctl.status.status import StatusOptions

OTHER = "cluster-bbbbbbbbbbb"
NEWEST = Backup(backup_id="backup-nnnnnnnnnnn", state=BackupState.READY, cluster_id=CLUSTER, created=NOW)
OLDER = replace(NEWEST, backup_id="backup-ooooooooooo", created=NOW - timedelta(days=1))
SETTINGS = ("cluster.orders.min_azs 2", f"cluster.{CLUSTER}.min_azs 2")


@pytest.fixture
def reader(tmp_path):
    reader = Reader(World(), tmp_path)
    reader.world.plane.backup_list = (OLDER, NEWEST)
    change(reader, hsms=(), backup_retention_days=30)
    return reader


def change(reader, cluster_id=CLUSTER, **values):
    held = reader.world.plane.held
    held[cluster_id] = replace(held[CLUSTER], cluster_id=cluster_id, **values)


def being_deleted(reader):
    change(reader, state=ClusterState.DELETE_IN_PROGRESS)


def deleted(reader):
    change(reader, state=ClusterState.DELETED)


def listed_without_tags(reader):
    reader.type("hsmctl status", 1)
    change(reader, state=ClusterState.DELETED, tags={})


def no_longer_listed(reader):
    reader.type("hsmctl status", 1)
    reader.world.plane.held.clear()


def status(reader, words="", exit_code=1):
    return " ".join(reader.type(f"hsmctl status {words}", exit_code).split())


ENDS = (being_deleted, deleted, listed_without_tags, no_longer_listed)


@pytest.mark.parametrize("end", ENDS)
@pytest.mark.parametrize("name", ["orders", CLUSTER])
def test_the_command_names_it(reader, end, name):
    end(reader)
    said = status(reader, name)
    assert f"--from-backup {NEWEST.backup_id}" in said
    assert f"last day of its retention is {NOW + timedelta(days=30):%Y-%m-%d}" in said
    assert "Leave it out of this command" in said


@pytest.mark.parametrize("end", ENDS)
@pytest.mark.parametrize("setting", SETTINGS)
def test_the_settings_name_it_until_the_printed_command(reader, end, setting):
    reader.type(f"hsmctl config set {setting}")
    end(reader)
    said = reader.type("hsmctl status", 1)
    assert "matches no cluster" not in said
    reader.type(re.search("hsmctl config unset .*", said)[0])
    assert "critical" not in status(reader, exit_code=0)


@pytest.mark.parametrize("options", ["", "--all", "--host", "--no-reach", "--regions eu-central-1"])
def test_no_option_hides_it_from_nagios(reader, options):
    reader.type("hsmctl config set cluster.orders.min_hsms 0")
    deleted(reader)
    assert "CRITICAL" in status(reader, f"{options} -o nagios", 2)


def test_the_other_clusters_of_the_settings_stay_watched(reader):
    change(reader, OTHER, tags={})
    reader.type(f"hsmctl config set clusters {CLUSTER},{OTHER}")
    deleted(reader)
    assert f"config set clusters {OTHER}" in status(reader)


def test_a_machine_that_never_saw_it_goes_by_the_tags_of_its_backups(reader):
    reader.world.plane.held.clear()
    reader.world.plane.backup_list = (replace(NEWEST, tags={"Name": "orders"}),)
    assert "AWS no longer shows when that backup expires" in status(reader, "orders")


def test_a_copy_from_another_region_shows_no_deletion(reader):
    reader.world.plane.held.clear()
    reader.world.plane.backup_list = (replace(NEWEST, source_region="eu-west-1"),)
    assert "not found" in status(reader, CLUSTER, 3)


def test_a_renamed_cluster_is_not_deleted(reader):
    change(reader, tags={"Name": "sales"})
    reader.world.plane.backup_list = (replace(NEWEST, tags={"Name": "orders"}),)
    assert "no cluster orders" in status(reader, "orders", 3)


def test_a_new_cluster_takes_the_name_over(reader):
    change(reader, OTHER)
    deleted(reader)
    assert status(reader, "orders -o name") == OTHER


@pytest.mark.parametrize(
    ("backup", "advice"),
    [
        (replace(NEWEST, state=BackupState.PENDING_DELETION), f"backup undelete {NEWEST.backup_id}"),
        (replace(NEWEST, state=BackupState.DELETED), "no usable backup"),
        (replace(NEWEST, never_expires=True), "does not expire"),
    ],
)
def test_the_advice_follows_the_backup(reader, backup, advice):
    reader.world.plane.backup_list = (backup,)
    deleted(reader)
    assert advice in status(reader, "orders")


def test_unreadable_backups_are_not_taken_for_none(reader):
    def deny(*_):
        raise Denied("cloudhsm:DescribeBackups denied")

    reader.world.plane.backups = deny
    deleted(reader)
    assert "Look for a backup" in status(reader, "orders")


@pytest.mark.parametrize(
    ("values", "is_restored"),
    [
        ({}, True),
        ({"source_backup_id": OLDER.backup_id}, False),
        ({"tags": {DRILL_TAG: "test"}}, False),
        ({"state": ClusterState.DELETED}, False),
    ],
)
def test_no_second_restore_is_advised(reader, values, is_restored):
    change(reader, OTHER, **{"source_backup_id": NEWEST.backup_id, "tags": {}, **values})
    deleted(reader)
    assert ("--from-backup" not in status(reader, CLUSTER)) == is_restored


@pytest.mark.parametrize("has_successor", [True, False])
def test_no_restore_is_advised_for_a_cluster_that_was_retired_beside_its_restored_copy(reader, has_successor):
    change(reader, OTHER, source_backup_id=OLDER.backup_id if has_successor else None, tags={})
    reader.world.plane.delete_cluster = lambda _: deleted(reader)
    reader.type(f"hsmctl cluster delete {CLUSTER} --confirm {CLUSTER[-6:]}")
    assert ("--from-backup" not in status(reader, CLUSTER)) == has_successor


def test_a_cluster_that_lost_all_hsms_gets_two_at_once(reader):
    assert f"cluster scale {CLUSTER} --to 2 --update-clients" in status(reader)


@pytest.mark.parametrize("end", ENDS)
def test_no_advice_opens_a_limited_context_to_other_clusters(reader, end):
    reader.type(f"hsmctl config set clusters {CLUSTER}")
    end(reader)
    said = status(reader)
    assert "Use a context without the setting clusters" in said
    assert "config unset" not in said


@pytest.mark.parametrize("words", ["", "orders"])
@pytest.mark.parametrize("end", [being_deleted, deleted])
def test_an_empty_cluster_of_the_same_name_hides_nothing(reader, words, end):
    reader.type("hsmctl config set cluster.orders.min_azs 2")
    change(reader, OTHER, state=ClusterState.UNINITIALIZED)
    reader.type(f"hsmctl cluster tag {OTHER} owner=me")
    end(reader)
    assert "cluster up orders-restored" in status(reader, words)


def test_the_alarm_beside_an_empty_namesake_ends_without_activating_it(reader):
    reader.type("hsmctl config set cluster.orders.min_azs 2")
    change(reader, OTHER, state=ClusterState.UNINITIALIZED)
    deleted(reader)
    assert "remove its section" in status(reader)
    reader.type("hsmctl config unset cluster.orders")
    assert "deleted" not in status(reader, "", 0)


def test_a_restore_under_way_takes_the_name_over(reader):
    change(reader, OTHER, state=ClusterState.CREATE_IN_PROGRESS, source_backup_id=NEWEST.backup_id)
    deleted(reader)
    assert "deleted" not in status(reader, "orders", 0)


def test_a_cluster_that_hsmctl_creates_takes_the_name_over(reader):
    deleted(reader)
    reader.type("hsmctl cluster create --subnet subnet-a --subnet subnet-b --tag Name=orders")
    assert "deleted" not in status(reader, "orders", 0)


def test_a_section_by_id_goes_to_the_restored_cluster(reader):
    reader.type(f"hsmctl config set cluster.{CLUSTER}.clients app1")
    deleted(reader)
    reader.type(re.search("First run (.*) to pass", status(reader))[1])
    assert "config unset cluster.orders" in status(reader)


@pytest.mark.parametrize(("end", "state"), [(deleted, BackupState.CREATE_IN_PROGRESS), (being_deleted, NEWEST.state)])
def test_the_restore_waits_for_aws(reader, end, state):
    reader.world.plane.backup_list = (OLDER, replace(NEWEST, state=state))
    end(reader)
    assert re.search(f"Wait until .* --from-backup {NEWEST.backup_id}", status(reader, "orders"))


def test_a_failed_search_for_backups_hides_no_other_cluster(reader):
    def throttle(*_):
        raise Unreachable("cloudhsm:DescribeBackups", "throttled")

    reader.type("hsmctl config set cluster.sales.min_azs 2")
    reader.world.plane.backups = throttle
    assert "no HSM is active" in status(reader)


def test_a_new_name_is_remembered_at_once(reader):
    status(reader)
    change(reader, tags={"Name": "sales"})
    no_longer_listed(reader)
    assert "cluster up sales" in status(reader, "sales")


def test_cluster_delete_says_how_the_alarm_ends(reader):
    reader.type("hsmctl config set cluster.orders.min_azs 2")
    said = reader.type("hsmctl cluster delete orders")
    assert "take it out of your monitors" in " ".join(said.split())
    assert "config unset cluster.orders" in said
    assert "the cluster is deleted" in status(reader)


def test_a_deleted_namesake_without_backups_hides_no_backup(reader):
    status(reader)
    deleted(reader)
    change(reader, created=NOW - timedelta(days=9))
    change(reader, OTHER, created=NOW)
    assert f"--from-backup {NEWEST.backup_id}" in status(reader, "orders")


@pytest.mark.parametrize("words", ["", "orders"])
def test_a_successor_has_the_name_while_the_old_cluster_is_being_deleted(reader, words):
    reader.type("hsmctl config set cluster.orders.min_azs 2")
    change(reader, OTHER)
    being_deleted(reader)
    assert "If it is retired" not in status(reader, words)


def test_a_successor_does_not_hide_a_cluster_that_is_named_by_id(reader):
    reader.type(f"hsmctl config set cluster.{CLUSTER}.min_azs 2")
    change(reader, OTHER)
    being_deleted(reader)
    assert "none of its keys can be used" in status(reader)


def metrics(reader):
    reader.type(f"hsmctl metrics write {reader.folder}/hsmctl.prom")
    return (reader.folder / "hsmctl.prom").read_text()


def problems_in(text):
    return re.findall(r"^hsmctl_problem_info\{.*", text, re.MULTILINE)


@pytest.mark.parametrize("end", ENDS)
@pytest.mark.parametrize("setting", [*SETTINGS, f"clusters {CLUSTER}"])
def test_the_metrics_have_one_problem_whose_next_step_is_the_restore(reader, end, setting):
    reader.type(f"hsmctl config set {setting}")
    end(reader)
    (problem,) = problems_in(metrics(reader))
    assert 'level="critical"' in problem
    assert re.search(f'next="[^"]*--from-backup {NEWEST.backup_id}', problem)
    assert CLUSTER in reader.type("hsmctl metrics targets")


def test_the_metrics_forget_it_with_the_settings(reader):
    deleted(reader)
    assert CLUSTER not in metrics(reader)
    assert CLUSTER not in reader.type("hsmctl metrics targets")


def test_a_failed_search_for_backups_ends_no_alarm(reader):
    def throttle(*_):
        raise Unreachable("cloudhsm:DescribeBackups", "throttled")

    reader.type("hsmctl config set cluster.orders.min_azs 2")
    no_longer_listed(reader)
    reader.world.plane.backups = throttle
    assert "the cluster is deleted" in metrics(reader)


def without_a_trace(reader):
    reader.world.plane.held.clear()
    reader.world.plane.backup_list = ()


@pytest.mark.parametrize("end", ENDS)
@pytest.mark.parametrize("setting", [*SETTINGS, f"clusters {CLUSTER}"])
def test_the_alarm_outlasts_the_last_backup(reader, end, setting):
    reader.type(f"hsmctl config set {setting}")
    end(reader)
    metrics(reader)
    without_a_trace(reader)
    (problem,) = problems_in(metrics(reader))
    assert 'level="critical"' in problem
    assert "no usable backup" in problem
    assert CLUSTER in reader.type("hsmctl metrics targets")


@pytest.fixture
def reported(reader):
    """A reader whose monitor has reported the deletion, of which AWS has no trace left."""
    reader.type("hsmctl config set cluster.orders.min_azs 2")
    deleted(reader)
    metrics(reader)
    without_a_trace(reader)
    return reader


def test_the_alarm_outlasts_the_retention_of_rosters(reported):
    sales = replace(World().plane.held[CLUSTER], cluster_id=OTHER, hsms=(), tags={"Name": "sales"})
    reported.world.plane.held[OTHER] = sales
    for _ in range(3):
        reported.world.clock.sleep(RETENTION.total_seconds() * 0.6)
        assert "the cluster is deleted" in metrics(reported)


def test_the_alarm_without_a_backup_ends_with_the_printed_command(reported):
    reported.type(re.search("hsmctl config unset .*", reported.type("hsmctl status", 1))[0])
    assert problems_in(metrics(reported)) == []


def test_a_new_cluster_ends_the_alarm_without_a_backup(reported):
    reported.world.plane.held[OTHER] = replace(World().plane.held[CLUSTER], cluster_id=OTHER, tags={"Name": "orders"})
    assert CLUSTER not in metrics(reported)


def test_a_deletion_in_another_account_raises_no_alarm(reported):
    reported.world.aws.account = "210987654321"
    reported.type("hsmctl config set account_id 210987654321")
    assert problems_in(metrics(reported)) == []


def test_a_cluster_that_was_only_seen_does_not_count_as_deleted(reader):
    """It may be one of another account."""
    reader.type("hsmctl config set cluster.orders.min_azs 2")
    metrics(reader)
    without_a_trace(reader)
    assert problems_in(metrics(reader)) == []


def test_a_failed_search_for_backups_leaves_no_lasting_alarm_about_a_cluster_that_was_only_seen(reader):
    def throttle(*_):
        raise Unreachable("cloudhsm:DescribeBackups", "throttled")

    reader.type("hsmctl config set cluster.orders.min_azs 2")
    metrics(reader)
    without_a_trace(reader)
    reader.world.plane.backups = throttle
    metrics(reader)
    del reader.world.plane.backups
    assert problems_in(metrics(reader)) == []


@pytest.mark.parametrize("setting", [*SETTINGS, f"clusters {CLUSTER}"])
def test_a_job_that_requires_keys_fails_for_it(reader, setting):
    reader.type(f"hsmctl config set {setting}")
    deleted(reader)
    said = reader.type(f"hsmctl metrics write {reader.folder}/hsmctl.prom --sync-every 5m --require-keys", 3)
    assert "it is deleted, but the settings still name it" in said


def probe(reader, cluster_id, *sections):
    context = replace(aws_context(), cluster=dict.fromkeys(sections, ClusterEntry()))
    return BatchReader(reader.world.hsmctl(context), StatusOptions(reports_deleted=True)).read([cluster_id])


@pytest.mark.parametrize("end", [being_deleted, deleted])
@pytest.mark.parametrize("section", ["orders", CLUSTER])
def test_a_probe_reports_it(reader, end, section):
    end(reader)
    (problem,) = probe(reader, CLUSTER, section)[CLUSTER].problems
    assert "none of its keys can be used" in problem.says


def test_the_id_of_a_probe_names_nothing(reader):
    deleted(reader)
    assert probe(reader, CLUSTER) == {}


@pytest.mark.parametrize("end", [being_deleted, deleted])
def test_a_probe_knows_of_a_successor_that_it_was_not_asked_for(reader, end):
    change(reader, OTHER)
    end(reader)
    assert not any(found.facts.deleted_watch for found in probe(reader, CLUSTER, "orders").values())


def test_a_probe_of_another_cluster_does_not_report_it(reader):
    change(reader, OTHER, tags={})
    deleted(reader)
    assert list(probe(reader, OTHER, "orders")) == [OTHER]


@pytest.mark.parametrize("end", [being_deleted, deleted])
def test_a_cluster_that_no_setting_names_is_deleted_without_an_alarm(reader, end):
    end(reader)
    assert problems_in(metrics(reader)) == []
