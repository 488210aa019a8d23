"""Who shares a connection to a client host, and when it ends."""

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from types import SimpleNamespace

import pytest
from support.host.relay import Relay
from support.host.sshd import prepared, public, running
from support.suite.time_limit import ENDLESS

from hsmctl.base.errors import Unreachable
from hsmctl.host.io import shared_hosts, ssh_transport
from hsmctl.host.io.client_hosts import HostConnections
from hsmctl.host.io.ssh_config import SshAddress
from hsmctl.host.rules.skipped_hosts import ConnectionLost


@pytest.fixture
def relay(tmp_path):
    with running(prepared(tmp_path)) as server, closing(Relay(server.port)) as relay:
        server.port = relay.port
        server.trust(public(server.host_key))
        (tmp_path / "ssh_config").write_text(server.client_config("app1"))
        yield relay


def hosts_of(folder, idle_seconds=30):
    return HostConnections({"app1": SshAddress(host="app1")}, folder / "ssh_config", idle_seconds=idle_seconds)


def soon():
    return time.monotonic() + 20


def echo(hosts, seconds=20):
    with closing(hosts.shared("app1", soon())) as host:
        assert host.run(["cat"], b"ok", time.monotonic() + seconds).stdout == b"ok"


def test_users_at_the_same_time_and_afterwards_share_one_connection(relay, tmp_path):
    hosts = hosts_of(tmp_path)
    with ThreadPoolExecutor() as pool:
        list(pool.map(echo, [hosts] * 3))
    echo(hosts)
    assert relay.connections == 1


def test_a_program_outlasts_other_users_and_the_idle_time_but_not_its_own_user(relay, tmp_path):
    hosts = hosts_of(tmp_path, idle_seconds=0.1)
    echo(hosts)
    with closing(hosts.remote("app1", soon())) as host:
        program = host.open_process(["cat"], soon())
        echo(hosts)
        assert program.receive(time.monotonic() + 0.3) is None
        program.send(b"!", soon())
        assert program.receive(soon()) == b"!"
    assert not program.running


def test_a_connection_that_has_stopped_answering_is_replaced(relay, tmp_path):
    hosts = hosts_of(tmp_path)
    echo(hosts)
    relay.drops_answers = True
    with pytest.raises(Unreachable):
        echo(hosts, seconds=0.2)
    relay.drops_answers = False
    with closing(hosts.shared("app1", soon())):
        assert relay.connections == 2


def test_a_host_that_dies_is_noticed_while_its_program_may_still_be_silent(relay, tmp_path, monkeypatch):
    monkeypatch.setattr(ssh_transport, "_KEEPALIVE_SECONDS", 0.05)
    monkeypatch.setattr(ssh_transport, "answer_timeout", lambda: silence)
    silence = ENDLESS
    with closing(hosts_of(tmp_path).remote("app1", soon())) as host:
        program = host.open_process(["cat"], soon())
        (connection,) = host._host._connections
        assert program.receive(time.monotonic() + 0.5) is None, "a host that answers keep-alives stays connected"
        relay.drops_answers = True
        silence = 0.2
        connection.transport.keep_alive()
        with pytest.raises(ConnectionLost):
            program.receive(time.monotonic() + ENDLESS)


def test_a_host_that_has_just_been_silent_is_not_waited_for_again(relay, tmp_path, monkeypatch):
    relay.drops_answers = True
    hosts = hosts_of(tmp_path)
    times = iter((0.0, 0.0, 30.0, 30.0, 31.0))  # connecting takes 30 s, and the next user comes a second later
    monkeypatch.setattr(shared_hosts, "time", SimpleNamespace(monotonic=times.__next__))
    errors = []
    for _ in range(2):
        with pytest.raises(Unreachable, match="app1 cannot be reached") as raised:
            hosts.shared("app1", time.monotonic() + 0.5)
        errors.append(raised.value)
    assert errors[1] is errors[0]
