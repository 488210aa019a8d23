"""The monitors of the manual, with its settings, report each fault of the lab, or say what they leave out.

What is due is what `sync check` and `status` find with complete settings; `test_every_fault_at_every_door.py` lists it.
"""

import re
import sys
import threading
from contextlib import closing, redirect_stderr, redirect_stdout
from functools import cache
from http.client import HTTPConnection
from pathlib import Path
from types import SimpleNamespace

import pytest
from support.command_run import Ran, Screen, hsmctl
from support.host.memory_clients import MemoryConsoles
from support.net.network_world import REGION
from support.status.alarms import firing
from support.status.pasted_monitors import EXPORTERS, MONITORING, MonitorHost
from support.status.replay import replay, target
from support.world import CLUSTER
from support.world_faults import FAULTS, GOOD, USER, healthy

from hsmctl.app import root
from hsmctl.base.errors import ExitCode
from hsmctl.base.scale import NagiosState
from hsmctl.status.rules.problem import Cause

pytestmark = pytest.mark.extended

QUICK_FAULTS = ("cloud-slow", "key-different", "net-route", "cloud-failing")
"""A harmless one, one that needs the password, one that needs the source, and one that hides everything."""
SAMPLED_FAULTS = [pytest.param(fault, marks=() if fault in QUICK_FAULTS else pytest.mark.slow) for fault in FAULTS]


@pytest.fixture(autouse=True)
def installed_outside_home(monkeypatch):
    monkeypatch.setattr(sys, "argv", ["/opt/hsmctl/bin/hsmctl"])


def in_region(world):
    world.plane.region = REGION
    world.aws.regions = lambda: [REGION]
    return world


def with_fault(fault):
    world = in_region(healthy())
    FAULTS[fault](world)
    return world


def run(world, monitor, *options):
    """Run a monitor with no other settings than those that its own arguments and environment lead to."""

    def connect(settings, _):
        return world.hsmctl(settings.context, folder=settings.state_folder)

    stdout, stderr = (Screen(terminal=False, encoding="utf-8") for _ in range(2))
    with redirect_stdout(stdout), redirect_stderr(stderr):
        code = root.run([*monitor.words, *options], connect, monitor.environ, age=lambda: 0.0)
    return Ran(code, stdout.getvalue(), stderr.getvalue())


def run_before_the_fault(command):
    ran = run(in_region(healthy()), command)
    assert ran.code == ExitCode.OK, ran.err
    return ran.out


@pytest.fixture
def world(fault):
    return with_fault(fault)


@pytest.fixture
def host(world, tmp_path):
    own_words = {"eu-central-1": REGION, "ops_cu": USER, "i-0a1b2c3d4e5f60718": world.source}
    own_files = {"password": world.consoles.cluster.users[GOOD][USER].password, "ssh-key": "", "known_hosts": ""}
    return MonitorHost(tmp_path, run_before_the_fault, own_words, own_files)


@cache
def is_found_by(line, fault):
    world = with_fault(fault)
    return hsmctl(world, *line.split(), context=world.context).code != ExitCode.OK


def is_due(fault):
    return is_found_by("status", fault) or is_found_by("sync check", fault)


@cache
def due_level(fault):
    world = with_fault(fault)
    hsmctl(world, "sync", "check", context=world.context)
    return hsmctl(world, "status", "-o", "nagios", context=world.context).code


def scraped(world, exporter):
    """Let the exporter finish its first sync check, then start it again. Scrape it whenever it reads the clock."""
    scrapes = {}
    monotonic = world.clock.monotonic

    def listening():
        return re.search(r"metrics at http://(127.0.0.1:\d+)/", sys.stderr.getvalue())

    def get(path):
        with closing(HTTPConnection(listening()[1], timeout=60)) as connection:
            connection.request("GET", path)
            return connection.getresponse().read().decode()

    def scrape_and_tell_time():
        if threading.current_thread() is threading.main_thread() and listening():
            scrapes.update(exporter.scrape(get))
        return monotonic()

    world.clock.monotonic = scrape_and_tell_time
    for rounds in ("1", "2"):
        ran = run(world, exporter, "--listen", "127.0.0.1:0", "--count", rounds)
        assert ran.code == ExitCode.OK, ran.err
    return scrapes


def paged_severities(scrapes, folder):
    """Return the severities of the alerts that the printed rules fire after 20 minutes of these scrapes."""
    series = {}
    for instance, metrics in scrapes.items():
        series |= target([metrics] * 5, 5, job="hsmctl", instance=instance)
    query = ('ALERTS{alertstate="firing"}', 20)
    return {alert.labels["severity"] for alert in replay(folder, series, [query], step=5).samples[query]}


@pytest.mark.parametrize("set_up", EXPORTERS)
@pytest.mark.parametrize("fault", SAMPLED_FAULTS)
def test_an_exporter_pages_for_what_is_due(fault, set_up, world, host):
    severities = paged_severities(scraped(world, getattr(host, set_up)()), host.root)
    assert bool(severities) == is_due(fault)
    assert ("critical" in severities) == (due_level(fault) == NagiosState.CRITICAL)


@pytest.mark.parametrize("fault", FAULTS)
def test_the_written_file_reports_what_is_due(fault, world, host):
    service = host.textfile()
    run(world, service)
    (metrics,) = (Path(word).read_text() for word in service.words if word.endswith(".prom"))
    problem = re.search(r"(?m)^(hsmctl_cluster_level\S* [123]|hsmctl_region_collected\S* 0)", metrics)
    assert bool(problem) == is_due(fault)


@pytest.mark.parametrize("fault", FAULTS)
def test_cron_reports_what_is_due(fault, world, host):
    assert any(run(world, job).code for job in host.cron()) == is_due(fault)


@pytest.mark.parametrize("fault", SAMPLED_FAULTS)
def test_nagios_reports_what_is_due(fault, world, host):
    levels = {run(world, check).code for check in host.nagios() * 2}
    assert any(levels) == is_due(fault)
    assert due_level(fault) in levels


@pytest.mark.parametrize("fault", SAMPLED_FAULTS)
def test_the_cronjob_fails_for_what_a_sync_check_finds(fault, world, host):
    assert bool(run(world, host.cronjob()).code) == is_found_by("sync check", fault)


@pytest.mark.parametrize("fault", SAMPLED_FAULTS)
def test_cloudwatch_alarms_for_differing_keys_and_what_is_critical_or_unknown(fault, world, host):
    service, template = host.cloudwatch(CLUSTER)
    world.consoles = MemoryConsoles(world.consoles.cluster, "local")
    for by_host in (world.clients.hosts, world.consoles.cluster.down):
        if "app1" in by_host:
            by_host["local"] = by_host.pop("app1")
    published = []
    cloudwatch = SimpleNamespace(put_metric_data=lambda **request: published.extend(request["MetricData"]))
    world.aws.client = lambda *_: cloudwatch
    run(world, service)

    def values_of(alarm):
        names = ("MetricName", "Dimensions")
        return [value["Value"] for value in published if all(value[name] == alarm[name] for name in names)]

    alarms = firing(template, values_of)
    assert ("Level" in alarms) == (due_level(fault) >= NagiosState.CRITICAL)
    assert ("DifferingKeys" in alarms) == (fault.startswith(("key-", "replication-cut")) or not published)
    assert is_due(fault) or not alarms


def test_the_manual_lists_the_values_of_cause():
    table = MONITORING.split("Values of `cause`")[1].split("\n\n")[0]
    assert sorted(re.findall("`(.*?)`", table)) == sorted(Cause)


@pytest.fixture
def sourceless():
    world = healthy()
    world.source = ""
    return world


@pytest.mark.parametrize("options", [(), ("--all",), ("-o", "nagios"), ("-o", "json")], ids=" ".join)
def test_status_names_a_client_without_a_source_and_passes(sourceless, options):
    ran = hsmctl(sourceless, "status", *options, context=sourceless.context)
    assert "Did not check the network path of app1" in ran.out
    assert ran.code == ExitCode.OK


def test_status_names_no_client_if_no_path_is_asked_for(sourceless):
    assert "network path" not in hsmctl(sourceless, "status", "--no-reach", context=sourceless.context).out


def test_status_does_not_name_a_client_with_a_source():
    world = healthy()
    assert "network path" not in hsmctl(world, "status", context=world.context).out


def test_the_metrics_name_a_client_without_a_source(sourceless):
    metrics = hsmctl(sourceless, "metrics", "write", "-", context=sourceless.context).out
    assert re.search(r'(?m)^hsmctl_note_info.*about="app1".*has no source', metrics)
