"""The monitors of the manual, with its settings, report each fault of the lab, or say what they leave out."""

import re
import tomllib
from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.net.network_world import REGION
from support.world_faults import FAULTS, GOOD, USER, healthy

from hsmctl.base.errors import ExitCode
from hsmctl.base.manual_pages import manual_text
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings.entries import ClientEntry

pytestmark = pytest.mark.extended

CRON = re.search(r"hsmctl -c prod (sync check [^\n]*?) 2>&1", manual_text("monitoring"))[1]
EXPORTER = tomllib.loads(re.search(r"cat >config.toml <<'END'\n(.*?)\nEND", manual_text("prometheus"), re.DOTALL)[1])


def pasted_context(world, folder):
    """The exporter's settings, in which the world's host and password stand for the example's."""
    (client,) = EXPORTER["context"]["prod"]["clients"]
    source = world.source if "source" in client else ""
    password = folder / "password"
    password.touch(mode=0o600)
    password.write_text(world.consoles.cluster.users[GOOD][USER].password)
    clients = (ClientEntry(name=client["name"], host=client["host"], source=source),)
    world.plane.region = REGION
    return replace(world.context, region=REGION, clients=clients, password=Source(SourceKind.FILE, (str(password),)))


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
    hsmctl(world, "metrics", "write", str(file), "--sync-every", "5m", context=context)
    return file.read_text()


@pytest.mark.parametrize("fault", FAULTS)
def test_the_exporter_reports_whatever_status_or_a_sync_check_finds(fault, tmp_path):
    is_due = is_reported_by(fault, "status") or is_reported_by(fault, "sync check")
    world = with_fault(fault)
    metrics = exported(world, pasted_context(world, tmp_path), tmp_path)
    assert (re.search(r"(?m)^hsmctl_cluster_level\S* 0", metrics) is None) == is_due


@pytest.mark.parametrize("fault", FAULTS)
def test_cron_and_status_report_whatever_status_or_a_sync_check_finds(fault, tmp_path):
    is_due = is_reported_by(fault, "status") or is_reported_by(fault, "sync check")
    assert (is_reported_by(fault, CRON, tmp_path) or is_reported_by(fault, "status", tmp_path)) == is_due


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


def test_status_does_not_name_a_client_with_a_source():
    world = healthy()
    assert "network path" not in hsmctl(world, "status", context=world.context).out


def test_the_metrics_name_a_client_without_a_source(sourceless, tmp_path):
    metrics = exported(sourceless, sourceless.context, tmp_path)
    assert re.search(r'(?m)^hsmctl_note_info.*about="app1".*has no source', metrics)
