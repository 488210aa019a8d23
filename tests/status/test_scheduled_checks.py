"""Units, CronJobs and CloudWatch alarms, as they are printed."""

import re
import shlex
import sys
from dataclasses import replace
from types import SimpleNamespace

import pytest
import yaml
from support.command_run import hsmctl
from support.status.alarms import firing
from support.status.scheduled_world import ScheduledWorld
from support.world import ACCOUNT, CLUSTER, REGION, World

from hsmctl.aws.errors import IamDenial

TOPIC = f"arn:aws:sns:{REGION}:{ACCOUNT}:pager"
SERVE = ("metrics", "serve", "--listen", "127.0.0.1:0", "--count", "1", "--cloudwatch")


class Monitored(ScheduledWorld):
    error = None

    def put_metric_data(self, **request):
        if self.error:
            raise self.error
        self.received += request["MetricData"]

    def run_unit(self):
        self.received = []
        unit = self.run("metrics", "unit", "--cloudwatch").out
        assert "SuccessExitStatus" not in unit
        return self.run(*shlex.split(re.search("ExecStart=(.*)", unit)[1])[1:])

    def alarms(self):
        def values_of(alarm):
            names = ("MetricName", "Dimensions")
            return [value["Value"] for value in self.received if all(value[name] == alarm[name] for name in names)]

        return firing(self.run("metrics", "rules", "--sns-topic", TOPIC).document, values_of)


@pytest.fixture
def world(tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "argv", ["/bin/true"])
    world = Monitored.at(tmp_path)
    world.received = []
    world.aws.client = lambda *_: SimpleNamespace(put_metric_data=world.put_metric_data)
    return world


@pytest.mark.parametrize("fault", ScheduledWorld.FAULTS)
def test_every_fault_fails_the_unit_and_raises_an_alarm_also_between_checks(world, fault):
    assert world.run_unit().code == 0
    assert world.alarms() == set()
    getattr(world, fault)()
    for seconds in (300, 60):
        world.clock.sleep(seconds)
        assert world.run_unit().code == (1 if fault == "lose_key" else 6)
        assert "Level" in world.alarms()
    world.clock.sleep(3600)
    world.run_unit()
    assert world.alarms() == {"Level", "DifferingKeys" if fault == "lose_key" else "KeyCheckAge"}


def test_a_check_that_only_counts_is_no_key_check(world):
    world.context = replace(world.context, user="")
    assert world.run("sync", "check").code == 6
    assert world.run_unit().code == 6
    assert world.alarms() == {"KeyCheckAge"}


def test_one_hsm_raises_no_alarm_about_its_key_check(world):
    world.stop_host()
    world.run_unit()
    cluster = world.plane.held[CLUSTER]
    world.plane.held[CLUSTER] = replace(cluster, hsms=cluster.hsms[:1])
    assert world.run_unit().code == 0
    assert world.alarms() == set()


def test_a_failed_publication_is_an_error_and_the_file_is_written(world, tmp_path):
    assert world.run(*SERVE).code == 0
    assert world.received
    world.error = IamDenial("cloudwatch:PutMetricData", "not authorized")
    assert world.run(*SERVE).code == 4
    ran = world.run("metrics", "write", str(tmp_path / "a.prom"), "--cloudwatch")
    assert ran.code == 4
    assert "iam policy viewer --cloudwatch" in ran.err
    assert (tmp_path / "a.prom").exists()


def test_the_policy_gets_one_permission_for_the_namespace(world):
    *others, added = world.run("iam", "policy", "viewer", "--cloudwatch").document["Statement"]
    assert others == world.run("iam", "policy", "viewer").document["Statement"]
    assert added["Action"] == ["cloudwatch:PutMetricData"]
    assert added["Condition"] == {"StringEquals": {"cloudwatch:namespace": "hsmctl"}}


@pytest.mark.parametrize(
    "line",
    [
        "write",
        "write --cloudwatch --require-keys",
        "serve --cloudwatch --probe-only",
        "unit --cloudwatch --every 10m",
        f"rules --sns-topic {TOPIC}.fifo",
        f"rules --sns-topic arn:aws:sns:ap-south-2:{ACCOUNT}:pager",
        f"rules --cluster {CLUSTER}",
        "cronjob \udcff",
        "cronjob --storage-class Fast_SSD",
    ],
)
def test_what_could_not_work_is_refused(world, line):
    assert world.run("metrics", *line.split()).code == 2


def job_of(*words, **environ):
    account, claim, job = yaml.safe_load_all(hsmctl(World(), "metrics", "cronjob", *words, environ=environ).out)
    pod = job["spec"]["jobTemplate"]["spec"]["template"]["spec"]
    assert pod["serviceAccountName"] == account["metadata"]["name"]
    assert pod["securityContext"]["seccompProfile"] == {"type": "RuntimeDefault"}
    assert re.fullmatch("[a-z0-9-]{0,51}[a-z0-9]", claim["metadata"]["name"])
    return job["metadata"]["name"], pod["containers"][0]["args"]


def test_a_job_without_a_cluster_checks_all():
    _, arguments = job_of()
    assert arguments[-1] == "--all-clusters"


def test_the_claim_names_its_storage_class_or_says_that_it_needs_a_default():
    assert "--storage-class" in hsmctl(World(), "metrics", "cronjob").out
    _, claim, _ = yaml.safe_load_all(hsmctl(World(), "metrics", "cronjob", "--storage-class", "123").out)
    assert claim["spec"]["storageClassName"] == "123"


@pytest.mark.parametrize(("clusters", "needs_s3"), [(10, False), (20, True)])
def test_a_large_template_is_deployed_through_s3(clusters, needs_s3):
    world = World()
    cluster = world.plane.held.pop(CLUSTER)
    for number in range(clusters):
        cluster_id = f"cluster-{number:011}"
        world.plane.held[cluster_id] = replace(cluster, cluster_id=cluster_id)
    ran = hsmctl(world, "metrics", "rules", "--sns-topic", TOPIC)
    assert (len(ran.out.encode()) > 51_200) == needs_s3
    assert ("--s3-bucket BUCKET" in ran.err) == needs_s3


def test_jobs_have_different_names_and_keep_any_cluster_name():
    clusters = ["a", "A", "🔑", "🔒", 'a: "#\x7f\x85\n', "x" * 60 + "1", "x" * 60 + "2"]
    jobs = [job_of(name) for name in clusters]
    assert [arguments[-1] for _, arguments in jobs] == clusters
    jobs += [job_of(), job_of("-c", "a"), job_of("--region", "us-east-1"), job_of(AWS_REGION="us-west-2")]
    assert len({name for name, _ in jobs}) == len(jobs)
    assert job_of("$(HOME)")[1][-1] == "$$(HOME)"


def test_the_context_of_the_environment_is_carried_over(world):
    assert job_of(HSMCTL_CONTEXT="prod") == job_of("-c", "prod")
    assert "--context prod metrics" in hsmctl(World(), "metrics", "unit", environ={"HSMCTL_CONTEXT": "prod"}).out


@pytest.mark.parametrize(("folder", "mode", "code"), [(".", 0o440, 0), (".", 0o444, 6), ("other", 0o440, 6)])
def test_a_systemd_credential_may_have_the_mode_of_its_acl(world, tmp_path, monkeypatch, folder, mode, code):
    monkeypatch.setenv("CREDENTIALS_DIRECTORY", str(tmp_path / folder))
    world.password.chmod(mode)
    assert world.run_unit().code == code
