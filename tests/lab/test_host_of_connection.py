"""A security group that shuts out the first client host does not shut out the lab's KMS."""

import os
import socket

import pytest

from hsmctl.lab.client.host_of_connection import host_of_connection
from hsmctl.lab.folder import LabFolder

pytestmark = pytest.mark.extended


def test_a_connection_of_the_supervisor_is_of_no_client_host(tmp_path):
    lab = LabFolder(tmp_path)
    lab.lock.write_text(f"{os.getpid()} 0")
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as client:
        assert host_of_connection(lab, client.getsockname()[1], server.getsockname()[1]) == ""
