"""Where ssh works, hsmctl works or quotes the host: greetings, other shells, forced commands, limits of sshd."""

import os
import shlex
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager

import pytest
from support.host.sshd import Sshd, prepared, public, running
from support.judges import installed

from hsmctl.base.command import commands_in
from hsmctl.base.errors import Denied, Unreachable, UsageError
from hsmctl.host.client_host import CommandResult
from hsmctl.host.io.client_hosts import HostConnections
from hsmctl.host.io.exec_host import ExecHost
from hsmctl.host.io.ssh_config import SshAddress

ASKS = ("sh", "-c", "[ -t 0 ] && echo 'asks!'\nread -r word; echo ${#word}")


def soon(seconds=20.0):
    return time.monotonic() + seconds


@pytest.fixture(scope="module")
def shared_server(tmp_path_factory) -> Iterator[Sshd]:
    with running(prepared(tmp_path_factory.mktemp("server"))) as sshd:
        yield sshd


@pytest.fixture
def server(shared_server, monkeypatch):
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    restrict(shared_server, "")
    shared_server.trust(public(shared_server.host_key))
    return shared_server


@pytest.fixture
def sshd_can_make_terminals():
    """Sshd gives a new terminal to the group tty. Without root it can only if /dev/pts is mounted for that group."""
    master, terminal = os.openpty()
    try:
        shutil.chown(os.ttyname(terminal), group="tty")
    except PermissionError:
        pytest.skip("sshd needs root to make a terminal, because /dev/pts is not mounted with the group tty")
    finally:
        os.close(master)
        os.close(terminal)


def restrict(server, options):
    server.authorized_keys.write_text(f"{options} {public(server.user_key)}\n")


def force(server, script, options=""):
    """Run this script in place of every command."""
    (server.folder / "forced").write_text(script)
    restrict(server, f'{options}command="sh {server.folder}/forced"')


def hosts(server, *options):
    config = server.folder / "ssh_config"
    config.write_text(server.client_config("app1", *options))
    return HostConnections({"app1": SshAddress(host="app1")}, config)


def connected(server, *options):
    return closing(hosts(server, *options).connect("app1", soon()))


def converse(terminal):
    printed = terminal.receive(soon())
    while b"asks!" not in printed:
        printed += terminal.receive(soon())
    terminal.send(b"planted\n")
    while b"7" not in printed:
        printed += terminal.receive(soon())
    return printed.split()[:2]


def check_everything_works(host):
    result = host.run(("sh", "-c", "cat\necho 'a!' >&2; exit 3"), b"\0text", soon())
    assert result == CommandResult(3, b"\0text", b"a!\n")
    process = host.open_process(("cat",), soon())
    terminal = host.open_terminal(ASKS, soon())
    assert host.run(("echo", "beside"), b"", soon()).stdout == b"beside\n"
    process.send(b"frame", soon())
    assert process.receive(soon()) == b"frame"
    assert process.complaint() == ""
    assert converse(terminal) == [b"asks!", b"7"]


@pytest.mark.parametrize(
    "script",
    [
        'echo notice >&2; printf "Password expires soon> "; sh -c "$SSH_ORIGINAL_COMMAND"; echo Bye; echo Bye >&2',
        'sh -c "$SSH_ORIGINAL_COMMAND" 2>&1; exit 0',
        'bash --norc -r -c "$SSH_ORIGINAL_COMMAND"',
        # as csh does
        '[ "$(printf %s "$SSH_ORIGINAL_COMMAND" | tr -cd "\\n!" | wc -c)" = 0 ] && sh -c "$SSH_ORIGINAL_COMMAND"',
    ],
    ids=["greeting and farewell", "one output and no status", "rbash", "no newline and no exclamation mark"],
)
def test_a_login_disturbs_nothing(server, script):
    force(server, script)
    with connected(server) as host:
        check_everything_works(host)


@pytest.mark.extended
@pytest.mark.parametrize("shell", ["zsh", "fish", "tcsh"])
def test_another_login_shell_disturbs_nothing(server, shell, tmp_path):
    force(server, f'HOME={tmp_path} {installed(shell)} -c "$SSH_ORIGINAL_COMMAND"')
    with connected(server) as host:
        check_everything_works(host)


@pytest.mark.usefixtures("sshd_can_make_terminals")
def test_a_login_that_records_every_command_in_a_terminal_runs_commands_but_no_token(server):
    force(server, 'SHELL=sh exec script -qec "$SSH_ORIGINAL_COMMAND" /dev/null')
    text = b"\0\x03\x04 planted\r\n" * 1000
    with connected(server) as host:
        result = host.run(("sh", "-c", "cat\necho 'a!' >&2; exit 3"), text, soon())
        assert result == CommandResult(3, text, b"a!\n")
        with pytest.raises(UsageError, match="allocates a terminal"):
            host.open_process(("cat",), soon())
        assert host.run(("echo", "again"), b"", soon()).stdout == b"again\n"
        assert converse(host.open_terminal(ASKS, soon())) == [b"asks!", b"7"]


@pytest.mark.parametrize("setting", ["PermitTTY no", "MaxSessions 1"])
def test_limits_of_sshd_disturb_nothing(tmp_path, setting):
    with running(prepared(tmp_path, setting)) as server, connected(server) as host:
        check_everything_works(host)


@pytest.mark.usefixtures("sshd_can_make_terminals")
def test_sshd_is_asked_for_a_terminal_only_if_the_host_cannot_make_one(server):
    log = server.folder / "terminals"
    note = f"[ -t 0 ] && echo terminal >>{log}\n"
    force(server, f'{note}sh -c "$SSH_ORIGINAL_COMMAND"')
    with connected(server) as host:
        check_everything_works(host)
    assert not log.exists()

    force(server, f'{note}[ -t 0 ] || PATH=/nowhere exec /bin/sh\nsh -c "$SSH_ORIGINAL_COMMAND"')
    with connected(server) as host:
        assert converse(host.open_terminal(ASKS, soon())) == [b"asks!", b"7"]
    assert log.exists()


def test_a_python3_that_does_not_run_is_not_used(server):
    shim = server.folder / "python3"
    shim.write_text("#!/bin/sh\nexit 127\n")
    shim.chmod(0o700)
    force(server, f'PATH={server.folder}:$PATH sh -c "$SSH_ORIGINAL_COMMAND"')
    with connected(server) as host:
        assert converse(host.open_terminal(ASKS, soon())) == [b"asks!", b"7"]


def test_a_host_without_any_terminal_says_so(server):
    force(server, "PATH=/nowhere exec /bin/sh", "restrict,")
    with connected(server) as host, pytest.raises(UsageError, match=r"no terminal on app1.*neither python3 nor script"):
        host.open_terminal(ASKS, soon())


def test_inherited_tracing_prints_no_input():
    with closing(ExecHost("pod", ("env", "SHELLOPTS=xtrace", "bash"), soon())) as host:
        assert host.run(("true",), b"planted", soon()) == CommandResult(0, b"", b"")


@pytest.mark.parametrize("redirection", ["", ">&2"])
def test_a_forced_command_is_quoted(server, redirection):
    force(server, f"echo Please login as the user ec2-user. {redirection}; echo; exit 142")
    with connected(server) as host:
        for start in (host.open_process, host.open_terminal):
            with pytest.raises(Unreachable, match=r'ended after "Please login as the user ec2-user."'):
                start(("true",), soon())


def test_a_forced_command_that_waits_is_quoted(server):
    force(server, "printf 'Choose a host: '; cat >/dev/null")
    with connected(server) as host, pytest.raises(Unreachable, match='timed out after "Choose a host:"'):
        host.run(("true",), b"", soon(2))


def test_a_closed_host_does_not_connect_again(server):
    with connected(server) as host:
        pass
    with pytest.raises(Unreachable, match="it was closed"):
        host.run(("true",), b"", soon())


def test_a_refusal_quotes_the_banner(tmp_path):
    (tmp_path / "banner").write_text("Closed for\nmaintenance.\n")
    server = prepared(tmp_path, f"Banner {tmp_path}/banner")
    server.authorized_keys.write_text("")
    with running(server), pytest.raises(Denied, match=r'the host says "Closed for maintenance."'):
        connected(server)


def slow_proxy(server, seconds):
    sshd = f"/usr/sbin/sshd -i -f {server.server_config()}"
    return f"ProxyCommand sh -c 'echo; echo Starting session; sleep {seconds}; exec {sshd}'"


def test_a_slow_proxy_command_gets_its_connect_timeout(server):
    slow = hosts(server, slow_proxy(server, 2.5), "ConnectTimeout 30")
    with closing(slow.connect("app1", soon(2), extendable=True)) as host:
        assert host.run(("true",), b"", soon()).status == 0
    with pytest.raises(Unreachable, match=r'timed out .*\(ConnectTimeout\), after "Starting session"'):
        connected(server, slow_proxy(server, 30), "ConnectTimeout 1")


def test_a_proxy_command_that_asks_is_named(server):
    stopped_by_terminal = "ProxyCommand sh -c 'kill -TTIN 0'"
    with pytest.raises(Unreachable, match="asks for input at the terminal") as refusal:
        connected(server, stopped_by_terminal)
    assert "config set clients.app1.exec " in refusal.value.hint


def test_openssh_connects_with_an_algorithm_that_only_it_has(tmp_path):
    server = prepared(tmp_path, "Ciphers chacha20-poly1305@openssh.com")
    with running(server), connected(server) as host:
        assert host.run(["true"], b"", soon()).status == 0


@contextmanager
def master(server, login):
    """Log in with ssh and keep the connection; then the key is withdrawn."""
    subprocess.run(login, check=True, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    server.authorized_keys.write_text("")
    try:
        yield
    finally:
        subprocess.run(["ssh", "-O", "exit", *login[2:]], check=True, capture_output=True)


def test_an_open_control_master_is_used_unless_the_host_key_is_not_trusted(server):
    connections = hosts(server, f"ControlPath {server.folder}/master")
    with master(server, ["ssh", "-fNM", "-F", str(server.folder / "ssh_config"), "app1"]):
        with closing(connections.connect("app1", soon())) as host:
            check_everything_works(host)
        server.trust()
        with pytest.raises(Denied, match="not trusted"):
            connections.connect("app1", soon())


def test_the_exec_line_of_a_refusal_works(server):
    server.authorized_keys.write_text("")
    with pytest.raises(Denied) as refusal:
        connected(server)
    restrict(server, "")
    texts = (
        refusal.value.hint.partition(" run ")[2].partition(", then")[0],
        commands_in(refusal.value.hint)[0].arguments[1],
    )
    login, command = (shlex.split(text.replace("~/.ssh/hsmctl-%C", f"{server.folder}/hinted")) for text in texts)
    with master(server, login), closing(ExecHost("app1", command, soon())) as host:
        assert host.run(("echo", "there"), b"", soon()).stdout == b"there\n"
