"""`status` in every format, its exit codes, and that one failed source or region hides no other."""

import json
import threading
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest
from support.command_run import SCRATCH, Ran, hsmctl
from support.host.memory_clients import HangingConsoles
from support.judges import metric_families
from support.screens.operation_world import OTHER, with_operation
from support.world import ACCOUNT, CLUSTER, HSMS, NOW, REGION, World, customer_ca, three_hsms

from hsmctl.aws.cluster import Certificates
from hsmctl.base.errors import Denied, ExitCode, Unreachable


def world() -> World:
    """A healthy cluster with a certificate and a recent backup."""
    found = World()
    found.plane.held[CLUSTER] = replace(three_hsms(), certificates=Certificates(cluster=customer_ca()))
    found.plane.backup_list = tuple(
        replace(each, cluster_id=CLUSTER, created=NOW - timedelta(hours=4)) for each in found.plane.backup_list[:1]
    )
    return found


def status(here: World, *words: str, folder: Path = SCRATCH) -> Ran:
    return hsmctl(here, "status", *words, folder=folder)


def test_a_healthy_cluster_has_no_problems_in_the_output() -> None:
    ran = status(world())
    assert ran.code == ExitCode.OK
    assert ran.out == (
        "✓ No problems in 1 cluster\n\n"
        "   CLUSTER  HSMS  KEYS         NETWORK        BACKUP\n"
        "✓  lab      3/3   ✓ 5 counted  ? not checked  ✓ 4 h\n\n"
        "Not checked: each key and user, client hosts, some certificates (add --all)\n"
    )
    row = status(world(), "-o", "wide").out.splitlines()[3]
    assert all(part in row for part in ("ACTIVE", "3/3", "a:1 b:1 c:1", "✓ 5", "✓ 4 h"))


def test_the_worst_cluster_is_first_with_reason_and_next_step() -> None:
    here = world()
    here.estate.sick.add("hsm-bbbbbbbbbbb")
    here.estate.stores_error = Denied("kms:DescribeCustomKeyStores denied", "no policy", "have it allowed")
    ran = status(here, "--max-age", "1h")
    assert ran.code == ExitCode.NO
    assert ran.out.splitlines()[0] == "× 2 critical problems, 1 unknown result in 1 cluster"
    problems = [line for line in ran.out.splitlines() if " lab: " in line]
    assert "hsm-bbbbbbbbbbb is unhealthy" in problems[0]
    assert "the newest backup is 4 h old (maximum 1 h)" in problems[1]
    assert problems[2].startswith("? lab: KMS stores")
    assert "next: have it allowed" in ran.out


def test_a_failed_source_only_makes_the_answer_partial() -> None:
    here = world()
    here.estate.keys_error = here.estate.sick_error = Unreachable("cloudwatch:GetMetricData failed", "throttled")
    ran = status(here)
    assert ran.code == ExitCode.PARTIAL
    assert "unknown results in 1 cluster" in ran.out
    assert "✓ 4 h" in status(here, "-o", "wide").out


def test_monitoring_gets_one_line() -> None:
    ran = status(world(), "-o", "nagios")
    assert (ran.code, ran.out) == (
        0,
        "LAB STATUS OK - No problems in 1 cluster. "
        "Not checked: each key and user, client hosts, some certificates (add --all)"
        " | clusters=1 hsms_active=3 hsms=3 critical=0 warning=0 unknown=0\n",
    )
    here = world()
    here.estate.stores_error = Denied("kms denied")
    assert status(here, "-o", "nagios").code == 3
    assert status(here, "-o", "nagios", "--max-age", "1h").code == 2


def test_status_shows_what_the_last_sync_check_found_and_says_what_it_did_not_ask() -> None:
    here = world()
    del here.consoles.cluster.users[HSMS[1]]["crypto_user"]
    ran = status(here)
    assert ran.code == ExitCode.OK
    assert "Not checked: each key and user" in ran.out
    assert hsmctl(here, "sync", "check", "--via", "host").code == ExitCode.NO
    here.clock.sleep(7_200)
    ran = status(here)
    assert ran.code == 1
    assert "seen 2 h ago)" in ran.out.partition("User crypto_user is missing on at least one HSM")[2]
    assert "hsmctl_last_sync_check_time_seconds" in _metrics(here)
    ran = status(here, "--host")
    assert ran.code == ExitCode.NO
    assert "Not checked: each key, the hosts' set-up, some certificates (add --all)" in ran.out


def _metrics(here: World) -> str:
    file = SCRATCH.parent / "status.prom"
    hsmctl(here, "metrics", "write", str(file))
    return file.read_text()


def test_prometheus_and_junit_have_a_sample_for_each_finding() -> None:
    families = {each.name: each for each in metric_families(status(world(), "-o", "prometheus").out)}
    assert families["hsmctl_status_level"].samples[0].value == 0
    topics = {sample.labels["topic"] for sample in families["hsmctl_status_case_level"].samples}
    assert {"hsm", "backup", "kms", "capacity"} <= topics
    assert '<testcase classname="status"' in status(world(), "-o", "junit").out


def test_an_interrupted_operation_is_a_warning(tmp_path: Path) -> None:
    here = with_operation(world())
    here.plane.held[OTHER] = replace(three_hsms(), cluster_id=OTHER)
    assert "was interrupted and is still open" in status(here, OTHER, folder=tmp_path).out


def test_an_unknown_cluster_and_a_silent_aws_are_reported() -> None:
    ran = status(world(), "cluster-nothere0000")
    assert ran.code == ExitCode.UNKNOWN
    assert "? eu-central-1: cluster-nothere0000 not found" in ran.out


@pytest.mark.parametrize("error", [Denied("cloudhsm:DescribeClusters denied"), Unreachable("cloudhsm", "down")])
def test_an_answer_without_data_is_never_ok(error: Denied | Unreachable) -> None:
    here = world()

    def refuse(ids: object = ()) -> object:
        raise error

    here.plane.clusters = refuse  # type: ignore[method-assign, assignment]
    assert status(here).code == error.exit_code
    assert status(here, "-o", "nagios").code == 3


def test_an_account_without_clusters_has_no_problems() -> None:
    here = world()
    here.plane.held.clear()
    ran = status(here)
    assert (ran.code, ran.out.splitlines()[0]) == (ExitCode.OK, f"? No clusters found in {REGION}, account {ACCOUNT}")


def test_another_account_than_the_contexts_is_denied() -> None:
    here = world()
    here.aws.account = "999999999999"
    ran = status(here)
    assert ran.code == ExitCode.DENIED
    assert "the context is for 111122223333" in ran.out


def test_all_regions_means_those_with_cloudhsm() -> None:
    here = world()
    here.aws.regions = lambda: ["eu-central-1", "us-east-1"]  # type: ignore[method-assign]
    ran = status(here, "--regions", "all", "-o", "json", "--query", "clusters[*].region")
    assert ran.code == ExitCode.OK
    assert len(json.loads(ran.out)) == 2


def test_a_client_host_that_hangs_leaves_what_aws_counts() -> None:
    here, released = world(), threading.Event()
    here.consoles = HangingConsoles(here.consoles.cluster, released)
    here.estate.keys = {"hsm-bbbbbbbbbbb": [4.0, 4.0]}
    ran = status(here, "--host", "--timeout", "1s")
    released.set()
    assert ran.code == ExitCode.NO
    assert "4 on hsm-bbbbbbbbbbb" in ran.out
    assert "the client host: timed out" in ran.out
