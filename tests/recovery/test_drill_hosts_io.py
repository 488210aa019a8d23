"""The second configuration file of cloudhsm-cli, with this machine as the client host."""

from dataclasses import replace
from pathlib import Path

import pytest
from support.world import CLUSTER, World, three_hsms

from hsmctl.base.settings.entries import ClientEntry
from hsmctl.connection import Connection
from hsmctl.host.io.host_files import parse_configuration
from hsmctl.lab.client.software import configure, install
from hsmctl.recovery.io.drill_hosts import HostDrillFiles


def host(folder, cli=""):
    installation = install(folder)
    configure(installation, "cluster-original", [], b"")
    cli = cli or str(installation.bin / "cloudhsm-cli")
    entry = ClientEntry(name="local", cli=cli, config_folder=str(installation.etc))
    settings = World().hsmctl().settings
    settings = replace(settings, context=replace(settings.context, clients=(entry,)))
    return installation, Connection(settings, ask=pytest.fail).use(HostDrillFiles)


@pytest.mark.parametrize(("cli", "takes"), [("", True), ("true", False), ("false", False)])
def test_only_a_program_that_shows_that_it_read_the_file_gets_one(tmp_path, cli, takes):
    assert host(tmp_path, cli)[1].takes_own_file("local") is takes


def test_the_file_has_the_new_addresses_and_the_old_certificates(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    installation, files = host(tmp_path)
    file = Path(files.write("local", three_hsms(), 0))
    (entry,) = parse_configuration("", file.read_text()).clusters
    assert (entry.cluster_id, len(entry.addresses), entry.availability_check) == (CLUSTER, 3, False)
    assert entry.ca_file == str(installation.customer_ca)
    assert CLUSTER not in installation.configuration("cli").read_text()
    files.remove("local", CLUSTER)
    assert not file.exists()
