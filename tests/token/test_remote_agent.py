"""Token agents on client hosts, over OpenSSH's own server."""

import logging
import os
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import quote

import pytest
from support.host.sshd import Sshd, prepared, running
from support.token.softhsm_token import LABEL, MODULE, PASSWORD, USER, make_token
from support.token.token_world import NOW, FixedClock

from hsmctl.base.errors import Conflict, Denied, HsmctlError, Unreachable
from hsmctl.base.evidence import Ok
from hsmctl.base.secret import Secret
from hsmctl.host.io.client_hosts import HostConnections
from hsmctl.host.io.ssh_config import SshAddress
from hsmctl.lab.client.software import install
from hsmctl.sync.rules.replicas.comparison import compare
from hsmctl.sync.rules.verdict import SyncVerdict
from hsmctl.token.io.agent_tokens import Tokens
from hsmctl.token.io.remote_agent import COMMAND, RemoteChannel
from hsmctl.token.login import Login
from hsmctl.token.rules.key import Key, KeyKind, KeySpec
from hsmctl.token.rules.replica import Reading, Replica

PATIENCE = 20.0
LOGIN = Login(USER, Secret(PASSWORD))
NONCE = bytes(range(32))


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sshd]:
    with running(prepared(tmp_path_factory.mktemp("server"))) as sshd:
        yield sshd


class Site:
    """Two SoftHSM folders with their configurations, on this machine and on app1."""

    def __init__(self, folder: Path, server: Sshd) -> None:
        self.configurations = [make_token(folder / name) for name in ("east", "west")]
        (folder / "ssh_config").write_text(server.client_config("app1"))
        machines = HostConnections(
            {"app1": SshAddress(host="app1")}, folder / "ssh_config", commands={"pod": ("env", "PATH=/usr/bin:/bin")}
        )
        self.tokens = Tokens(FixedClock(), folder / "locks", hosts=machines.remote)

    def replica(self, place: int, *, hosted: bool = True, module: str = MODULE) -> Replica:
        configuration = quote(f"SOFTHSM2_CONF={self.configurations[place]}", safe="")
        where = "ssh:app1:" if hosted else "module:"
        return Replica(name=f"token-{place}", address=f"{where}{module}?token={LABEL}&env={configuration}")

    def make(self, place: int, label: str) -> tuple[Key, ...]:
        spec = KeySpec(kind=KeyKind.AES, size="256", label=label.encode(), key_id=label.encode())
        with self.tokens.open(self.replica(place, hosted=False), LOGIN, soon()) as token:
            return token.generate(spec)

    def read(self, replica: Replica) -> Reading:
        with self.tokens.open(replica, LOGIN, soon()) as token:
            return Reading(replica, Ok(token.inventory()))


@pytest.fixture
def site(tmp_path: Path, server: Sshd, monkeypatch: pytest.MonkeyPatch) -> Site:
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    monkeypatch.delenv("SOFTHSM2_CONF", raising=False)
    return Site(tmp_path, server)


def soon() -> float:
    return time.monotonic() + PATIENCE


def test_local_and_remote_tokens_are_compared_in_one_check(site: Site) -> None:
    site.make(0, "both")
    hosted, local, other = site.replica(0), site.replica(0, hosted=False), site.replica(1)

    assert compare([site.read(hosted), site.read(local)]).differences == ()
    report = compare([site.read(hosted), site.read(other)])
    assert report.verdict is SyncVerdict.NOT_IN_SYNC
    assert [str(row.identity) for row in report.differences] == ["both"]


def test_the_agent_runs_behind_exec(site: Site) -> None:
    site.make(0, "both")
    behind = Replica(name="pod", address=site.replica(0).address.replace("ssh:app1:", "ssh:pod:"))
    report = compare([site.read(behind), site.read(site.replica(0, hosted=False))])
    assert ([str(row.identity) for row in report.rows], report.differences) == (["both"], ())


def test_keys_on_a_client_host_can_be_proved(site: Site) -> None:
    site.make(0, "proved")
    answers = []
    for hosted in (True, False):
        with site.tokens.open(site.replica(0, hosted=hosted), LOGIN, soon()) as token:
            answers.append(token.prove(NONCE))
    assert answers[0] == answers[1]
    assert answers[0].taken_at == NOW
    assert [key.proof for key in answers[0].keys if key.proof and key.proof.value]


def test_the_remote_command_is_constant_and_no_file_is_written(
    site: Site, server: Sshd, caplog: pytest.LogCaptureFixture
) -> None:
    site.make(0, "key")
    tokens, before = site.configurations[0].parent / "tokens", set(server.folder.rglob("*"))
    files = {path.name for path in tokens.rglob("*")}
    with caplog.at_level(logging.INFO, logger="hsmctl"):  # a command run before in this process sets its own level
        site.read(site.replica(0))

    assert {path.name for path in tokens.rglob("*")} == files
    assert set(server.folder.rglob("*")) == before
    assert not any(secret in " ".join(COMMAND) for secret in (PASSWORD, USER, MODULE, LABEL))
    assert "SHA-256" in caplog.text
    assert PASSWORD not in caplog.text


def test_a_python_that_cannot_use_the_library_of_a_lab_says_why(site: Site, tmp_path: Path) -> None:
    library = install(tmp_path).library
    with pytest.raises(Unreachable, match="remove the client's setting python"):
        site.read(site.replica(0, module=str(library)))


def test_errors_of_the_remote_agent_are_shown(site: Site) -> None:
    with pytest.raises(Unreachable, match=r"cannot load /no/such\.so"):
        site.read(site.replica(0, module="/no/such.so"))
    with pytest.raises(Denied), site.tokens.open(site.replica(0), Login(USER, Secret("wrong")), soon()):
        pass
    with pytest.raises(Conflict, match="no client app2"):
        site.read(Replica(name="x", address="ssh:app2:/usr/lib/p11.so"))


def test_the_remote_agent_ends_with_its_conversation(site: Site) -> None:
    site.read(site.replica(0))
    deadline = time.monotonic() + PATIENCE
    while running_agents():
        assert time.monotonic() < deadline, "an agent stayed behind"


def running_agents() -> list[str]:
    """The command lines of the agents that run on hosts."""
    commands = []
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit() and int(entry.name) != os.getpid():
            try:
                commands.append((entry / "cmdline").read_bytes())
            except OSError:  # it has just ended
                continue
    mark = COMMAND[-1].encode()
    return [command.decode() for command in commands if mark in command and command.startswith(b"python3\0")]


@pytest.mark.parametrize(("end", "error"), [(None, TimeoutError), (b"", ConnectionResetError)])
def test_a_connection_on_which_an_answer_did_not_come_is_not_used_again(end: bytes | None, error: type) -> None:
    parts = iter([b"ab", b"cd", end])
    retirements = []
    host = SimpleNamespace(retire=lambda: retirements.append("app1"))
    channel = RemoteChannel(host, SimpleNamespace(receive=lambda _: next(parts), complaint=str), soon())
    assert channel.read_exactly(3) == b"abc"
    assert retirements == []
    with pytest.raises(error):
        channel.read_exactly(3)
    assert retirements == ["app1"]


def test_a_python_that_is_too_old_is_passed_over_or_named(tmp_path: Path) -> None:
    (tmp_path / "sh").symlink_to("/bin/sh")
    machines = HostConnections({}, commands={"pod": ("env", f"PATH={tmp_path}")})
    tokens = Tokens(FixedClock(), tmp_path / "locks", hosts=machines.remote)
    replica = Replica(name="far", address="ssh:pod:/no/such.so")
    with pytest.raises(Unreachable, match="it has no python3"), tokens.open(replica, LOGIN, soon()):
        pass
    (tmp_path / "python3").write_text('#!/bin/sh\n[ "$1" = --version ] && echo Python 3.7.16\n')
    (tmp_path / "python3").chmod(0o700)
    with pytest.raises(Unreachable, match=r"too old.*Python 3\.7\.16"), tokens.open(replica, LOGIN, soon()):
        pass
    (tmp_path / "python3.11").symlink_to(sys.executable)
    with pytest.raises(HsmctlError, match="cannot load /no/such"), tokens.open(replica, LOGIN, soon()):
        pass
