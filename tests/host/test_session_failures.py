"""A session that ends or falls silent is told from a program or a connection that does."""

import os
import select
import shutil
import signal
import socket
import subprocess
import sys
import time
from contextlib import closing

import pytest
from support.host.relay import Relay
from support.host.sshd import prepared, running

from hsmctl.base.errors import TimedOut
from hsmctl.host.io.client_hosts import HostConnections
from hsmctl.host.io.exec_host import ExecHost
from hsmctl.host.io.session_pulse import QUIET_SECONDS
from hsmctl.host.io.ssh_config import SshAddress
from hsmctl.host.rules.skipped_hosts import ConnectionLost

LONG_ENOUGH_TO_PING = 2 * QUIET_SECONDS + 2


def soon(seconds=20.0):
    return time.monotonic() + seconds


def exec_host(folder, *programs):
    """A host whose session leaves its process id in the file `pid`. With `programs` it has only those."""
    for program in ("sh", "env", "stty", *programs) if programs else ():
        (folder / program).symlink_to(shutil.which(program, path="/usr/bin:/bin"))
    path = folder if programs else "/usr/bin:/bin"
    return closing(ExecHost("pod", ("sh", "-c", f'echo $$ >{folder}/pid; PATH={path} exec "$@"', "--"), soon()))


def signal_session(folder, number):
    os.killpg(int((folder / "pid").read_text()), number)


@pytest.fixture
def listener():
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield server


@pytest.fixture(params=["exec", "ssh", "ssh without forwarding"])
def stream(request, tmp_path, listener):
    """A connection through a host, its far end, and functions that cut and silence the session."""
    if request.param == "exec":
        with exec_host(tmp_path) as host:
            opened = host.open_stream(*listener.getsockname(), soon())
            with listener.accept()[0] as far:
                yield (
                    opened,
                    far,
                    lambda: signal_session(tmp_path, signal.SIGKILL),
                    lambda: signal_session(tmp_path, signal.SIGSTOP),
                )
        return
    options = ["AllowTcpForwarding no"] * (request.param != "ssh")
    with running(prepared(tmp_path, *options)) as sshd, closing(Relay(sshd.port)) as relay:
        config = sshd.client_config("app1", f"HostKeyAlias [127.0.0.1]:{sshd.port}")
        (tmp_path / "ssh_config").write_text(f"Port {relay.port}\n{config}")
        hosts = HostConnections({"app1": SshAddress(host="app1")}, tmp_path / "ssh_config")
        with closing(hosts.connect("app1", soon())) as host:
            opened = host.open_stream(*listener.getsockname(), soon())
            with listener.accept()[0] as far:
                yield opened, far, relay.cut, lambda: setattr(relay, "drops_answers", True)


def test_a_connection_that_its_far_end_closes_just_ends(stream):
    opened, far, _, _ = stream
    far.sendall(b"a")
    far.close()
    assert [opened.receive(soon()), opened.receive(soon())] == [b"a", b""]


def test_a_cut_session_is_no_end_of_the_connection(stream):
    opened, _, cut, _ = stream
    cut()
    with pytest.raises(ConnectionLost):
        opened.receive(soon())


@pytest.mark.extended
def test_silence_is_the_connections_only_while_the_session_answers(stream):
    opened, _, _, silence = stream
    assert opened.receive(soon(LONG_ENOUGH_TO_PING)) is None
    silence()
    with pytest.raises(ConnectionLost, match="stopped answering"):
        opened.receive(soon(LONG_ENOUGH_TO_PING))


@pytest.mark.parametrize("programs", [(), ("script", "sleep", "true")])
def test_a_terminal_tells_the_end_of_its_program_from_that_of_its_session(tmp_path, programs):
    with exec_host(tmp_path, *programs) as host:
        assert host.open_terminal(("true",), soon()).receive(soon()) == b""
        terminal = host.open_terminal(("sleep", "5"), soon())
        with pytest.raises(TimedOut):
            terminal.receive(soon(0.1))
        signal_session(tmp_path, signal.SIGKILL)
        with pytest.raises(ConnectionLost):
            terminal.receive(soon())


@pytest.mark.parametrize(
    "start",
    [
        "from hsmctl.host.io.ssh_connection import ProxyCommand; kept = ProxyCommand(f'sh -c \"{hang}\"')",
        "from hsmctl.host.io.exec_host import ExecProcess; kept = ExecProcess(['sh', '-c', hang])",
    ],
)
def test_a_hanging_command_ends_when_hsmctl_is_killed(tmp_path, start):
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    program = f"hang = 'exec sleep 600 3>{pipe}'; {start}; print(flush=True); input()"
    with (
        subprocess.Popen([sys.executable, "-c", program], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process,
        pipe.open("rb", buffering=0) as held_open,
    ):
        process.stdout.readline()
        process.kill()
        assert select.select([held_open], [], [], 30)[0]
