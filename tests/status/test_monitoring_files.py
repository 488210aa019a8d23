"""Rules, runbook, dashboard, target list, units and logs fit the metrics and each other."""

import json
import re
import sys
from dataclasses import replace
from itertools import product
from pathlib import Path

import pytest
from support.command_run import hsmctl
from support.world import CLUSTER, World

from hsmctl import status
from hsmctl.base.errors import Denied, ExitCode
from hsmctl.base.manual_pages import manual_text
from hsmctl.status.rules.alerts import FINDING_ALERTS
from hsmctl.status.rules.problem import Cause, Problem, StatusSeverity, StatusTopic
from hsmctl.status.rules.rules_file import rules_file

PROBLEM = Problem(topic=StatusTopic.KEYS, severity=StatusSeverity.CRITICAL, brief="", says="")


def test_every_topic_has_an_alert_and_every_alert_a_runbook():
    assert {t for each in FINDING_ALERTS if StatusSeverity.WARNING in each.severities for t in each.topics} == {
        *StatusTopic
    }
    rules = hsmctl(World(), "metrics", "rules", "--runbook", "https://wiki/hsm").out
    headings = re.findall(r"## (\w+)", manual_text("runbook").lower())
    assert {*re.findall(r"https://wiki/hsm#(\w+)", rules)} == {*headings}


def test_no_alert_links_to_the_readers_own_machine():
    assert "127.0.0.1" not in hsmctl(World(), "metrics", "rules").out


def test_the_rules_begin_with_ten_lines_on_how_they_work():
    header, _ = hsmctl(World(), "metrics", "rules").out.split("groups:\n")
    assert [line[0] for line in header.splitlines()] == ["#"] * 10


def test_each_recording_and_each_kind_of_alert_has_a_comment():
    rules = hsmctl(World(), "metrics", "rules").out
    assert len(re.findall(r"(?m)^ +# \w.*\n +- record:", rules)) == rules.count("- record:")
    assert {*re.findall(r"(?m)^ +# \w.*\n +- alert: (\w+)", rules)} == {*re.findall(r"- alert: (\w+)", rules)}


def test_the_released_series_are_still_recorded():
    released = "place:scrape_time_seconds place:monitored place:emptied problem:seen_time_seconds"
    released += " cluster:silent cluster:level hsm:level"
    assert {*released.split()} <= {*re.findall(r"record: hsmctl:(\S+)", hsmctl(World(), "metrics", "rules").out)}


@pytest.mark.parametrize("earlier", [rules_file(), "groups:\n  - name: hsmctl\n    rules:\n"], ids=["now", "0.8.0"])
def test_printed_rules_are_replaced(tmp_path, earlier):
    (tmp_path / "rules.yml").write_text(earlier)
    assert hsmctl(World(), "metrics", "rules", "--out", str(tmp_path / "rules.yml")).code == ExitCode.OK


def test_a_finding_has_at_most_one_alert():
    for topic, severity, cause in product(StatusTopic, StatusSeverity, Cause):
        finding = Problem(topic=topic, severity=severity, cause=cause, brief="", says="")
        assert sum(alert.matches(finding) for alert in FINDING_ALERTS) <= 1, finding


@pytest.mark.parametrize("verb", ["rules", "dashboard"])
def test_only_metrics_that_exist_are_used(verb):
    source = "".join(
        (Path(status.__file__).parent / f"{name}.py").read_text()
        for name in ("rules/metrics", "probes", "region_collector")
    )
    used = {name.removesuffix("_total") for name in re.findall(r"hsmctl_\w+", hsmctl(World(), "metrics", verb).out)}
    assert set() < used <= {*re.findall(r'"(hsmctl_\w+)"', source)}


def test_a_region_that_cannot_be_listed_stays_in_the_target_file(tmp_path):
    def written():
        ran = hsmctl(world, "metrics", "targets", "--exporters", "mon1:9555", "--out", str(tmp_path / "t.json"))
        (target,) = json.loads((tmp_path / "t.json").read_text())
        return ran.code, target["targets"], target["labels"].get("__param_cluster")

    world = World()
    assert written() == (0, ["mon1:9555"], CLUSTER)
    world.aws.error = Denied("no AWS credentials")
    assert written() == (ExitCode.UNKNOWN, ["mon1:9555"], None)


@pytest.mark.parametrize(
    "line",
    ["targets --exporters http://mon1", "rules --runbook wiki", "serve --rate 0", "unit --user a -- --probe-only"],
)
def test_wrong_options_are_refused(line):
    assert hsmctl(World(), "metrics", *line.split()).code == ExitCode.USAGE


def test_logs_are_json_without_secrets():
    world = World()
    world.estate.stores_error = Denied("kms denied", 'password="hunter two"\nsecond line')
    ran = hsmctl(world, "metrics", "serve", "--listen", "127.0.0.1:0", "--count", "1", "--log-format", "json")
    assert [json.loads(line)["level"] for line in ran.err.splitlines()] == ["info", "warning"]
    assert "hunter" not in ran.err


def test_a_log_in_text_has_no_secrets():
    world = World()
    world.estate.stores_error = Denied("kms denied", 'password="hunter two"')
    ran = hsmctl(world, "metrics", "serve", "--listen", "127.0.0.1:0", "--count", "1")
    assert "kms denied" in ran.err
    assert "hunter" not in ran.err


def test_the_sentences_in_metrics_have_no_secrets():
    world = World()
    world.estate.stores_error = Denied("kms denied", 'password="hunter two"')
    metrics = hsmctl(world, "metrics", "write", "-").out
    assert "kms denied" in metrics
    assert "hunter" not in metrics


def test_a_unit_for_nobody_needs_no_home(monkeypatch):
    monkeypatch.setattr(sys, "argv", ["/bin/true"])
    lines = hsmctl(World(), "metrics", "unit", "--serve", "--user", "nobody", "--", "--probe-only").out.splitlines()
    assert {"User=nobody", "ProtectHome=yes", "Environment=HSMCTL_CONFIG=/etc/hsmctl/config.toml"} <= {*lines}
    assert "ExecStart=/bin/true metrics serve --every 60s --sync-every 300s --probe-only" in lines


def test_an_alert_needs_its_topic_and_its_severity():
    warning = replace(PROBLEM, topic=StatusTopic.HSM, severity=StatusSeverity.WARNING)
    (alert,) = [alert for alert in FINDING_ALERTS if alert.matches(warning)]
    assert '{topic=~"hsm|zones",severity="warning",cause=""}' in alert.expression(StatusSeverity.WARNING)
    assert "severity: critical" in rules_file()
