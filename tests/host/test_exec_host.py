"""Client hosts behind `exec`, with commands that pass on arguments, statuses and standard error in different ways."""

import os
import shutil
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest
from support.token.old_python import old_python

from hsmctl.agent.multiplexer import WINDOW
from hsmctl.base.errors import Unreachable, UsageError
from hsmctl.host.client_host import ENDS_ON_HANG_UP, CommandResult
from hsmctl.host.io.client_hosts import HostConnections
from hsmctl.host.io.exec_host import ExecHost
from hsmctl.host.rules.probe import ConnectionFailure, ProbeAnswer
from hsmctl.host.rules.skipped_hosts import ConnectionLost

PLAIN = ("env", "PATH=/usr/bin:/bin")


def soon(seconds: float = 20) -> float:
    return time.monotonic() + seconds


def with_only(folder: Path, *programs: str) -> closing[ExecHost]:
    for program in ("sh", "env", "stty", *programs):
        (folder / program).symlink_to(str(shutil.which(program, path="/usr/bin:/bin")))
    return closing(ExecHost("pod", ("env", f"PATH={folder}"), soon()))


@pytest.mark.parametrize(
    "command",
    [
        PLAIN,
        ("bash",),
        ("sh", "-c"),
        ("sh", "-c", "exec /bin/bash"),
        ("sh", "-c", "cd /tmp;/bin/sh"),
        ("sh", "-c", "cd /tmp&&/bin/sh"),
        ("sh", "-c", 'echo Welcome; "$@" 2>&1; echo Bye; exit 0', "--"),
    ],
)
def test_input_output_and_status_arrive_unchanged(command: tuple[str, ...]) -> None:
    data = b"-" + bytes(range(256)) * 600
    with closing(ExecHost("pod", command, soon())) as host:
        assert host.run(("sh", "-c", "cat; echo 'a b' >&2; exit 3"), data, soon()) == CommandResult(3, data, b"a b\n")
        assert host.run(("true",), data, soon()) == CommandResult(0, b"", b"")
        assert host.run(("/no/such",), b"", soon()).status == 127


def test_a_command_that_hangs_ends_at_the_deadline() -> None:
    with closing(ExecHost("pod", PLAIN, soon())) as host:
        with pytest.raises(Unreachable, match="timed out"):
            host.run(("sleep", "30"), b"", soon(0.1))
        assert host.run(("echo", "a"), b"", soon()).stdout == b"a\n"


@pytest.mark.parametrize("shell", ["sh", "bash", "bash --posix"])
def test_a_declared_command_ends_when_its_connection_closes(shell: str, tmp_path: Path) -> None:
    declared = ("env", ENDS_ON_HANG_UP, "sh", "-c")
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    far_away = ("sh", "-c", f"setsid -w {shell}; :", "--")  # no signal to the transport reaches the shell
    with ThreadPoolExecutor() as pool:
        with closing(ExecHost("pod", far_away, soon())) as host:
            result = host.run((*declared, "cat; echo b >&2; exit 3"), b"a", soon())
            assert result == CommandResult(3, b"a", b"b\n")
            pool.submit(host.run, (*declared, f"exec sleep 1000 >{pipe}"), b"", soon(2))
            output = pipe.open()
        with output:
            assert output.read() == ""  # which waits for the end of the command


def test_a_shell_that_comes_too_late_advises_more_time_once() -> None:
    with pytest.raises(Unreachable, match="no shell on pod") as raised:
        HostConnections({}, commands={"pod": ("sh", "-c", "exec sleep 1000")}).connect("pod", soon(0.1))
    assert raised.value.hint.count("--timeout") == 1


def test_a_command_without_a_shell_says_why() -> None:
    with pytest.raises(Unreachable, match='pods "a" not found'):
        ExecHost("pod", ("sh", "-c", "echo 'pods \"a\" not found' >&2; exit 1"), soon())
    with pytest.raises(UsageError, match="cannot run /no/such"):
        ExecHost("pod", ("/no/such",), soon())
    with pytest.raises(UsageError, match="allocates a terminal"):
        ExecHost("pod", ("script", "/dev/null", "-qc"), soon())


@pytest.mark.parametrize("program", ["python3", "script"])
def test_a_terminal_has_no_echo(tmp_path: Path, program: str) -> None:
    with with_only(tmp_path, program) as host:
        terminal = host.open_terminal(("sh", "-c", "[ -t 0 ] && echo asks; read -r word; echo ${#word}"), soon())
        printed = terminal.receive(soon())
        terminal.send(b"planted\n")
        while part := terminal.receive(soon()):
            printed += part
    assert printed.split() == [b"asks", b"7"]


def test_a_bare_host_says_what_it_lacks(tmp_path: Path) -> None:
    with with_only(tmp_path) as host:
        assert host.open_stream("127.0.0.1", 1, soon()) == ConnectionFailure(
            ProbeAnswer.PROHIBITED, "the host has no python3; use --method command"
        )
        with pytest.raises(UsageError, match="neither python3 nor script"):
            host.open_terminal(("sh",), soon())


def test_connections_are_opened_from_the_host() -> None:
    with closing(ExecHost("pod", PLAIN, soon())) as host, socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        address, port = server.getsockname()
        assert host.open_stream(address, port, soon()) == ConnectionFailure(ProbeAnswer.REFUSED, "Connection refused")
        server.listen()
        stream = host.open_stream(address, port, soon())
        assert not isinstance(stream, ConnectionFailure)
        with server.accept()[0] as peer:
            stream.send(b"\0ping", soon())
            peer.sendall(peer.recv(5))
        assert (stream.receive(soon()), stream.receive(soon())) == (b"\0ping", b"")


def counting(folder: Path, *command: str) -> tuple[str, ...]:
    """A command that notes the process of each session in the file `sessions`."""
    return ("sh", "-c", f'echo $$ >>{folder}/sessions; exec "$@"', "--", *command)


def sessions(folder: Path) -> list[str]:
    return (folder / "sessions").read_text().split()


@pytest.mark.parametrize("version", ["", "3.6", "3.7", "3.9"])
def test_one_session_carries_all_programs_and_connections(tmp_path: Path, version: str) -> None:
    folder = f"{Path(old_python(version)).parent}:" if version else ""
    command = counting(tmp_path, "env", f"PATH={folder}/usr/bin:/bin")
    with closing(ExecHost("pod", command, soon())) as host, socket.create_server(("127.0.0.1", 0)) as server:
        programs = [host.open_process(("cat",), soon()) for _ in range(3)]
        streams = [host.open_stream(*server.getsockname(), soon()) for _ in range(32)]
        assert not any(isinstance(stream, ConnectionFailure) for stream in streams)
        assert host.open_terminal(("echo", "a"), soon()).receive(soon()).startswith(b"a")
        for number, program in enumerate(programs):
            program.send(b"%d" % number, soon())
        assert [program.receive(soon()) for program in programs] == [b"0", b"1", b"2"]
    assert len(sessions(tmp_path)) == 1


def test_any_bytes_pass_through_the_session_unchanged() -> None:
    sent = bytes(range(256)) + b"%0A %25 %250A \r\n 1 2\n"
    with closing(ExecHost("pod", PLAIN, soon())) as host:
        program = host.open_process(("cat",), soon())
        program.send(sent + b"end", soon())
        assert program.read_until("end", soon()) == sent


@pytest.mark.parametrize("noise", [b"You have mail\n", b"job 1 2\n", b"50% done"])
def test_what_a_background_job_of_the_login_prints_is_skipped(tmp_path: Path, noise: bytes) -> None:
    with closing(ExecHost("pod", counting(tmp_path, *PLAIN), soon())) as host:
        program = host.open_process(("cat",), soon())
        (session,) = sessions(tmp_path)
        Path(f"/proc/{session}/fd/1").write_bytes(noise)
        program.send(b"a.", soon())
        assert program.read_until(".", soon()) == b"a"
    assert sessions(tmp_path) == [session]


def test_output_that_nobody_reads_is_limited_and_holds_up_nothing() -> None:
    with closing(ExecHost("pod", PLAIN, soon())) as host:
        flood = host.open_process(("yes",), soon())
        noisy = f"head -c {2 * WINDOW} /dev/zero"
        assert len(host.run(("sh", "-c", noisy), b"", soon(60)).stdout) == 2 * WINDOW
        assert host.open_process(("sh", "-c", f"{noisy} >&2; echo a"), soon()).receive(soon(60)) == b"a\n"
        assert len(flood.receive(soon())) < 2 * WINDOW


def test_a_lost_session_ends_its_programs_and_is_started_again(tmp_path: Path) -> None:
    with closing(ExecHost("pod", counting(tmp_path, *PLAIN), soon())) as host:
        program = host.open_process(("cat",), soon())
        os.kill(int(sessions(tmp_path)[0]), 9)
        with pytest.raises(ConnectionLost):
            program.receive(soon())
        assert host.run(("echo", "a"), b"", soon()).stdout == b"a\n"
    assert len(sessions(tmp_path)) == 2
    with pytest.raises(Unreachable):
        host.run(("true",), b"", soon())
    assert len(sessions(tmp_path)) == 2


def test_a_program_that_ends_leaves_its_complaint() -> None:
    with closing(ExecHost("pod", PLAIN, soon())) as host:
        program = host.open_process(("sh", "-c", "echo why >&2"), soon())
        assert (program.receive(soon()), program.complaint()) == (b"", "why")


def test_a_python_that_cannot_multiplex_costs_only_sessions(tmp_path: Path) -> None:
    (tmp_path / "python3").write_text('#!/bin/sh\n[ -z "$4" ]\n')
    (tmp_path / "python3").chmod(0o755)
    with with_only(tmp_path, "cat") as host:
        assert host.run(("cat",), b"a", soon()).stdout == b"a"
