"""The printed cron line, units, CronJob and CloudWatch alarms report four faults of a lab, and nothing else."""

import json
import os
import re
import shlex
import time
from datetime import UTC, datetime, timedelta
from socket import socket

import boto3
import pytest
import yaml
from support.forked_runs import data, hsmctl, shell
from support.lab.rehearsal import rehearsal
from support.screens.real_terminal import real_terminal
from support.status.alarms import firing

from hsmctl.base.manual_pages import manual_text

pytestmark = pytest.mark.slow

ANY_CODE = range(7)
FIRST_METRICS_SECONDS = 330
ALARM_ON_SCREEN = r"×|CRITICAL|WARNING|UNKNOWN|\d problem"
MONITORS = {"cron", "unit", "publishing unit", "job", "CloudWatch"}


class Monitors:
    """What hsmctl and its manual print, with the paths of this machine."""

    def __init__(self, lab):
        self.cron = re.search(r"```crontab\n(?:\S+ ){5}(.*)", manual_text("monitoring"))[1].replace(
            "/usr/local/bin/", ""
        )
        self.units = {
            name: re.search(r"ExecStart=\S+ (.*)", hsmctl(f"metrics unit --user monitoring {options}").out)[1]
            for name, options in (("unit", f"--file {lab.folder}/a.prom"), ("publishing unit", "--cloudwatch"))
        }
        *_, job = yaml.safe_load_all(hsmctl("metrics cronjob").out)
        (container,) = job["spec"]["jobTemplate"]["spec"]["template"]["spec"]["containers"]
        self.job = (
            shlex.join(container["command"] + container["args"]).replace("/opt/hsmctl/bin/", "").replace(" /", " ./")
        )
        shell("mkdir -p run/hsmctl etc/hsmctl && cp config.toml run/hsmctl")
        self.cloudwatch = boto3.Session().client("cloudwatch")
        topic = f"arn:aws:sns:{self.cloudwatch.meta.region_name}:111122223333:pager"
        self.template = json.loads(hsmctl(f"metrics rules --sns-topic {topic}").out)

    def alarms(self, since):
        def values_of(alarm):
            metric = {name: alarm[name] for name in ("Namespace", "MetricName", "Dimensions", "Period")}
            end = since + timedelta(seconds=alarm["Period"] * alarm["EvaluationPeriods"])
            statistic = alarm["Statistic"]
            answer = self.cloudwatch.get_metric_statistics(
                **metric, StartTime=since, EndTime=end, Statistics=[statistic]
            )
            return [point[statistic] for point in answer["Datapoints"]]

        return firing(self.template, values_of)

    def reports(self):
        """What each monitor that is not quiet says."""
        began = datetime.now(UTC)
        reports = {}
        for name, line in self.units.items():
            ended = hsmctl(line, ANY_CODE)
            reports[name] = ended.code and ended.text
        reports["CloudWatch"] = self.alarms(began)
        reports["cron"] = shell(self.cron, ANY_CODE).stdout
        job = shell(self.job, ANY_CODE)
        reports["job"] = job.returncode and job.stdout + job.stderr
        return {name: report for name, report in reports.items() if report}


def test_quiet_when_healthy_and_an_alarm_for_each_fault(scale):
    with rehearsal("--hsms 2 --seed-keys 2 --workload --key-changes 600 --copy-time 1s") as lab, socket() as closed:
        closed.bind(("127.0.0.1", 0))
        lab.add_settings('count_only_users = ["batch_cu"]')
        monitors = Monitors(lab)
        for _ in range(max(2, round(10 * scale))):
            assert monitors.reports() == {}
        time.sleep(1)
        assert monitors.alarms(datetime.now(UTC)) == {"Level", "DifferingKeys", "KeyCheckAge"}

        healthy = lab.config.read_text()
        shell("umask 077; echo Replaced-last-week-1 > old.pin")
        faults = {
            "refused": re.sub("(?m)^password = .*", 'password = { file = "old.pin" }', healthy),
            "does not exist": re.sub("(?m)^password = .*", 'password = { secretsmanager = "gone" }', healthy),
            "app1": re.sub("(?m)^host = .*", rf"\g<0>\nport = {closed.getsockname()[1]}", healthy),
            "db-kek-000": healthy,
        }
        for says, configuration in faults.items():
            os.environ["HSMCTL_STATE_HOME"] = str(lab.folder / says)  # so that the units' own check is due
            lab.config.write_text(configuration)
            shell("rm -f ~/.hsmctl-prod")  # cron mails a problem of the same name once
            if configuration == healthy:
                hsmctl(f"lab fault inject key-missing --hsm {data('hsm list', '[1].hsm_id')} --key db-kek-000")
            reports = monitors.reports()
            assert reports.keys() == MONITORS, says
            assert "Level" in reports.pop("CloudWatch")
            assert all(says in report for report in reports.values()), reports


def test_quiet_beside_an_open_ui_while_aws_replaces_every_hsm():
    with rehearsal("--hsms 3 --seed-keys 2") as lab, real_terminal() as terminal:
        lab.add_settings('count_only_users = ["batch_cu"]')
        monitors = Monitors(lab)
        assert monitors.reports() == {}
        old_ids = set(data("hsm list", "[].hsm_id"))
        terminal.environment |= {name: os.environ[name] for name in os.environ if name.startswith(("AWS_", "HSMCTL_"))}
        terminal.environment["AWS_CONFIG_FILE"] = str(lab.folder / ".aws" / "config")
        terminal.open("ui")
        terminal.sees("HEALTHY")
        hsmctl("lab fault inject hsm-maintenance")
        replaced_at = time.monotonic()
        while time.monotonic() - replaced_at < FIRST_METRICS_SECONDS:
            assert monitors.reports() == {}
            hsmctl("status")
            assert not re.search(ALARM_ON_SCREEN, terminal.text), terminal.text
            if old_ids.intersection(data("hsm list", "[].hsm_id")):
                replaced_at = time.monotonic()
            else:
                time.sleep(30)
        terminal.sees("HEALTHY")
