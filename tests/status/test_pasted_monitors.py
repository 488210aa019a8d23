"""The monitors of the manual, with its settings, report each fault of the lab, or say what they leave out."""

import re
import sys
import threading
from contextlib import closing
from functools import cache
from http.client import HTTPConnection

import pytest
from support.command_run import hsmctl
from support.net.network_world import REGION
from support.world_faults import FAULTS, GOOD, USER, healthy

from hsmctl.base.errors import ExitCode
from hsmctl.base.manual_pages import manual_text
from hsmctl.base.settings import Flags
from hsmctl.base.settings.loader import load

pytestmark = pytest.mark.extended

CRON = re.search(r"hsmctl -c prod (sync check [^\n]*?) 2>&1", manual_text("monitoring"))[1]
PAGE = manual_text("prometheus")
CONFIGURATION = re.search(r"cat >config.toml <<'END'\n(.*?)\nEND", PAGE, re.DOTALL)[1]
SERVE = re.search(r"Run `hsmctl (.*? metrics serve)` as an exporter", PAGE)[1].split()
CHECK_KEYS = re.search(r"Add `(.*?)` to check the keys too", PAGE)[1].split()
QUICK_FAULTS = ("cloud-slow", "key-different", "cloud-failing")
"""Each start of the exporter waits for its server to stop, so the other faults are scraped only in the slow tests."""


def pasted_context(world, folder):
    """Write and load the exporter's files, in which the world's region, user and instance replace the example's."""
    text = CONFIGURATION.replace("eu-central-1", REGION).replace("ops_cu", USER)
    (folder / "config.toml").write_text(re.sub(r"\bi-\w+", world.source, text))
    (folder / "ssh_config").touch()
    password = folder / "password"
    password.touch(mode=0o600)
    password.write_text(world.consoles.cluster.users[GOOD][USER].password)
    world.plane.region = REGION
    return load(Flags(), {"HSMCTL_STATE_HOME": str(folder), "HSMCTL_CONFIG": str(folder / "config.toml")}).context


def with_fault(fault):
    world = healthy()
    FAULTS[fault](world)
    return world


def is_reported_by(fault, line, folder=None):
    """Run a command with the manual's settings, or without a folder with complete ones."""
    world = with_fault(fault)
    context = pasted_context(world, folder) if folder else world.context
    return hsmctl(world, *line.split(), context=context).code != ExitCode.OK


def exported(world, context, folder):
    file = folder / "hsmctl.prom"
    hsmctl(world, "metrics", "write", str(file), *CHECK_KEYS, context=context)
    return file.read_text()


def scraped(world, context, folder):
    """Let the exporter finish its first sync check, then start it again and scrape it between two rounds."""
    line = (*SERVE, *CHECK_KEYS, "--listen", "127.0.0.1:0")
    hsmctl(world, *line, "--count", "1", context=context, folder=folder)
    scrapes = []
    sleep = world.clock.sleep

    def scrape_and_sleep(seconds):
        if threading.current_thread() is threading.main_thread():
            port = re.search(r"metrics at http://127.0.0.1:(\d+)/", sys.stderr.getvalue())[1]
            with closing(HTTPConnection("127.0.0.1", int(port), timeout=60)) as connection:
                connection.request("GET", "/metrics")
                scrapes.append(connection.getresponse().read().decode())
        sleep(seconds)

    world.clock.sleep = scrape_and_sleep
    hsmctl(world, *line, "--count", "2", context=context, folder=folder)
    return scrapes[-1]


@cache
def is_due(fault):
    return is_reported_by(fault, "status") or is_reported_by(fault, "sync check")


def shows_a_problem(metrics):
    return re.search(r"(?m)^(hsmctl_cluster_level\S* [123]|hsmctl_region_collected\S* 0)", metrics) is not None


@pytest.mark.parametrize(
    "fault", [pytest.param(fault, marks=() if fault in QUICK_FAULTS else pytest.mark.slow) for fault in FAULTS]
)
def test_the_exporter_reports_whatever_status_or_a_sync_check_finds(fault, tmp_path):
    world = with_fault(fault)
    assert shows_a_problem(scraped(world, pasted_context(world, tmp_path), tmp_path)) == is_due(fault)


@pytest.mark.parametrize("fault", FAULTS)
def test_the_written_file_reports_whatever_status_or_a_sync_check_finds(fault, tmp_path):
    world = with_fault(fault)
    assert shows_a_problem(exported(world, pasted_context(world, tmp_path), tmp_path)) == is_due(fault)


@pytest.mark.parametrize("fault", FAULTS)
def test_cron_and_status_report_whatever_status_or_a_sync_check_finds(fault, tmp_path):
    assert (is_reported_by(fault, CRON, tmp_path) or is_reported_by(fault, "status", tmp_path)) == is_due(fault)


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


def test_the_metrics_name_a_client_without_a_source(sourceless, tmp_path):
    metrics = exported(sourceless, sourceless.context, tmp_path)
    assert re.search(r'(?m)^hsmctl_note_info.*about="app1".*has no source', metrics)
