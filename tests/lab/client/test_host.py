"""The port of an emulated client host."""

import socket
import subprocess

import pytest

from hsmctl.lab.client.host import ADDRESS, client_hosts, start_hosts
from hsmctl.lab.configuration import Options, create_configuration
from hsmctl.lab.folder import LabFolder

pytestmark = pytest.mark.extended


@pytest.fixture
def lab(tmp_path):
    return LabFolder(tmp_path)


@pytest.fixture
def host(lab):
    configuration, reservation = create_configuration(
        Options(hsms=2, zones=2, hsm_type="hsm2m.medium", delay=0, seed_keys=0)
    )
    reservation.close()
    (first_host,) = client_hosts(lab, configuration.network_plan)
    first_host.folder.mkdir(parents=True)
    yield first_host
    first_host.stop()


def greeting(lab, host):
    login = ["ssh", "-F", str(lab.ssh_config), "-o", "BatchMode=yes", host.name, "echo hello"]
    return subprocess.run(login, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=True).stdout


def test_a_host_keeps_its_previous_port(lab, host):
    with socket.socket() as reservation:  # bound but not listening, so that only a server that names the port gets it
        reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reservation.bind((ADDRESS, 0))
        previous_port = reservation.getsockname()[1]
        (host.folder / "port").write_text(str(previous_port))
        start_hosts(lab, [host])
    assert host.port == previous_port
    assert greeting(lab, host) == "hello\n"


def test_a_host_whose_port_is_taken_moves_to_another(lab, host):
    with socket.create_server((ADDRESS, 0)) as other_program:
        (host.folder / "port").write_text(str(other_program.getsockname()[1]))
        start_hosts(lab, [host])
        assert host.state == "running"
        assert greeting(lab, host) == "hello\n"
    assert (host.folder / "port").read_text() == str(host.port)
