"""Proves that passwords are sent once, and only at the prompt of cloudhsm-cli, locally and over a real sshd."""

import json
import subprocess
import sys
import threading
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest
from support.host import sshd
from support.host.sshd import Sshd, prepared, running
from support.world import FakePlane, World, three_hsms

from hsmctl.base.clock import SystemClock
from hsmctl.base.errors import Conflict, Denied, HsmctlError, PinRefused, Unreachable, UsageError
from hsmctl.base.secret import Secret
from hsmctl.base.settings.entries import ClientEntry, CliMode
from hsmctl.host.approval import SigningKey
from hsmctl.host.io.cli_console import CliConsole, CliConsoles
from hsmctl.host.io.cli_trial import cli_trial
from hsmctl.host.io.client_hosts import HostConnections
from hsmctl.host.io.ssh_config import SshAddress
from hsmctl.host.rules.user import Role
from hsmctl.token.io.pin_breaker import FileBreaker
from hsmctl.token.login import Login

CLUSTER = "cluster-a2b3c4d5e6f"
PASSWORD = "planted-admin-secret"  # must not appear in any output
FRESH = "planted-new-secret"
POD = ("env", "PATH=/usr/bin:/bin")
ADMIN = Login("admin", Secret(PASSWORD))


@dataclass
class Host:
    """A client host on which `fake_cloudhsm_cli` is installed as cloudhsm-cli."""

    folder: Path
    name: str
    ssh_config: Path | None = None

    @property
    def state(self) -> Path:
        return self.folder / "state"

    @property
    def attempts(self) -> int:
        path = self.folder / "attempts"
        return len(path.read_text().splitlines()) if path.exists() else 0

    def consoles(self) -> CliConsoles:
        entry = ClientEntry(
            name=self.name,
            host="app1" if self.name == "app1" else "",
            exec=POD if self.name == "pod" else (),
            cli=str(self.folder / "cloudhsm-cli"),
            config_folder=str(self.folder),
        )
        clock = SystemClock()
        gate = FileBreaker(self.folder / "breaker", clock, turn=60).gate
        hosts = HostConnections({"app1": SshAddress(host="app1")}, self.ssh_config, commands={"pod": POD})
        return CliConsoles(hosts, [entry], gate, clock)


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sshd]:
    with running(prepared(tmp_path_factory.mktemp("sshd"))) as listening:
        yield listening


@pytest.fixture(params=["local", "app1", "pod"])
def host(request: pytest.FixtureRequest, tmp_path: Path, server: Sshd) -> Host:
    program = Path(__file__).parents[1] / "support" / "host" / "fake_cloudhsm_cli.py"
    start = tmp_path / "cloudhsm-cli"
    start.write_text(f"#!{sys.executable} -IS\n" + program.read_text())
    start.chmod(0o755)
    entry = {"hsm_ca_file": "ca", "cluster_id": CLUSTER, "servers": [{"hostname": "10.0.0.9", "port": 2223}]}
    (tmp_path / "cloudhsm-cli.cfg").write_text(json.dumps({"clusters": [{"type": "hsm1", "cluster": entry}]}))
    (tmp_path / "state").write_text(f"admin:{PASSWORD}\n")
    config = tmp_path / "ssh_config"
    config.write_text(server.client_config("app1"))
    return Host(tmp_path, request.param, config)


def opened(host: Host) -> Iterator[CliConsole]:
    with host.consoles().open(host.name, CLUSTER) as console:
        yield console


@pytest.fixture
def console(host: Host) -> Iterator[CliConsole]:
    yield from opened(host)


def test_users_are_read_without_a_login(console: CliConsole, host: Host) -> None:
    assert [(user.name, user.coverage) for user in console.users()] == [("admin", "full")]
    assert host.attempts == 0


def test_a_user_is_made_at_the_prompts(console: CliConsole, host: Host) -> None:
    with console.login(ADMIN, Role.ADMIN) as session:
        session.create_user("alice", Role.CRYPTO_USER, Secret(FRESH))
    assert f"alice:{FRESH}" in host.state.read_text()
    assert host.attempts == 1


def test_a_single_command_is_given_the_new_password_at_its_prompts(host: Host) -> None:
    with (
        cli_trial(CliMode.SINGLE),
        host.consoles().open(host.name, CLUSTER) as console,
        console.login(ADMIN, Role.ADMIN) as session,
    ):
        session.create_user("alice", Role.CRYPTO_USER, Secret("it's $A *"))
    assert "alice:it's $A *" in host.state.read_text()
    assert json.loads((host.folder / "single").read_text()) == {
        "words": ["user", "create", "--username", "alice", "--role", "crypto-user"],
        "pin": f"admin:{PASSWORD}",
    }


def test_a_single_command_activates_a_cluster(host: Host) -> None:
    host.state.write_text("")
    with cli_trial(CliMode.SINGLE), host.consoles().open(host.name, CLUSTER) as console:
        console.activate(Secret(FRESH))
    assert host.state.read_text() == f"admin:{FRESH}\n"
    assert json.loads((host.folder / "single").read_text()) == {"words": ["cluster", "activate"], "pin": None}


def test_a_label_with_spaces_is_one_word(console: CliConsole, host: Host) -> None:
    with console.login(ADMIN, Role.ADMIN) as session:
        keys, _ = session.keys({"label": "my key (prod)", "class": "secret-key"})
        session.set_attribute("0x01", "label", "übung 2")
    assert [key.label for key in keys] == ["my key (prod)"]
    assert (host.folder / "words").read_text().splitlines() == [
        "key list --verbose --max-items 1000 --filter attr.label=my key (prod) attr.class=secret-key",
        "key set-attribute --filter key-reference=0x01 --name label --value übung 2",
    ]


@pytest.mark.parametrize("label", ['a "b"', "a\\b", "-x y", "a\nuser list", "a\x1b[2J", "\x9b"])
def test_a_label_that_cannot_be_quoted_is_not_sent(console: CliConsole, host: Host, label: str) -> None:
    with console.login(ADMIN, Role.ADMIN) as session, pytest.raises(UsageError, match="quotes, backslashes"):
        session.keys({"label": label})
    assert not (host.folder / "words").exists()


def test_a_registration_token_is_signed_on_the_way(console: CliConsole, host: Host) -> None:
    with console.login(ADMIN, Role.ADMIN) as session:
        session.register_approver(SigningKey("PEM", lambda digest: digest[::-1]))
    (token,) = json.loads((host.folder / "signed").read_text())["tokens"]
    assert token["signed"] == token["unsigned"]  # 32 zero bytes, reversed


def test_a_refused_password_costs_one_attempt_whoever_tries_again(console: CliConsole, host: Host) -> None:
    wrong = Login("admin", Secret("guessed-wrong"))
    with pytest.raises(PinRefused, match="Login failed"), console.login(wrong, Role.ADMIN):
        raise AssertionError
    with pytest.raises(Denied, match="rejected at"), console.login(wrong, Role.ADMIN):
        raise AssertionError
    assert host.attempts == 1


@pytest.mark.parametrize(
    ("flag", "says"), [("lock", "locked; attempts left: unknown"), ("torn", "inconsistent across HSMs")]
)
def test_nobody_logs_in_as_a_user_who_is_not_sound(console: CliConsole, host: Host, flag: str, says: str) -> None:
    host.state.write_text(f"{flag}\n" + host.state.read_text())
    with pytest.raises(Denied, match=says), console.login(ADMIN, Role.ADMIN):
        raise AssertionError
    assert host.attempts == 0


def test_a_terminal_that_shows_the_password_is_told_of(console: CliConsole, host: Host) -> None:
    host.state.write_text("echo\n" + host.state.read_text())
    with (
        pytest.raises(HsmctlError, match="the terminal printed the password") as caught,
        console.login(ADMIN, Role.ADMIN),
    ):
        raise AssertionError
    assert PASSWORD not in str(caught.value)


def test_a_question_nobody_expects_is_not_answered(console: CliConsole, host: Host) -> None:
    host.state.write_text("unknown\n" + host.state.read_text())
    with (
        pytest.raises(Unreachable, match="unknown question: Enter signed token file path"),
        console.login(ADMIN, Role.ADMIN),
    ):
        raise AssertionError


def test_a_connection_lost_in_the_middle_is_no_refusal(console: CliConsole, host: Host) -> None:
    with console.login(ADMIN, Role.ADMIN) as session:
        host.state.write_text("die\n" + host.state.read_text())
        with pytest.raises(Unreachable, match="before the result arrived"):
            session.create_user("alice", Role.CRYPTO_USER, Secret(FRESH))


def test_no_process_list_shows_a_secret(console: CliConsole) -> None:
    seen: list[str] = []
    over = threading.Event()

    def watch() -> None:
        while not over.is_set():
            listed = subprocess.run(["ps", "axeww"], capture_output=True, text=True, check=True).stdout
            seen.extend(line for line in listed.splitlines() if PASSWORD in line or FRESH in line)

    watcher = threading.Thread(target=watch)
    watcher.start()
    try:
        with console.login(ADMIN, Role.ADMIN) as session:
            session.create_user("alice", Role.CRYPTO_USER, Secret(FRESH))
    finally:
        over.set()
        watcher.join()
    assert seen == []


def test_a_single_command_has_the_pin_only_in_its_environment(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CLOUDHSM_PIN", "somebody:else")
    password = " a'b\"c\\d $(e) %s ü "
    with cli_trial(CliMode.SINGLE), host.consoles().open(host.name, CLUSTER) as console:
        console.users()
        assert json.loads((host.folder / "single").read_text())["pin"] is None
        with console.login(Login("admin", Secret(password)), Role.ADMIN) as session:
            session.keys({"label": "my key $(id) *"}, verbose=False)
    assert json.loads((host.folder / "single").read_text()) == {
        "words": ["key", "list", "--max-items", "1000", "--filter", "attr.label=my key $(id) *"],
        "pin": f"admin:{password}",
    }


def test_a_single_command_names_a_missing_program(host: Host) -> None:
    (host.folder / "cloudhsm-cli").unlink()
    with (
        cli_trial(CliMode.SINGLE),
        host.consoles().open(host.name, CLUSTER) as console,
        pytest.raises(Conflict, match="no cloudhsm-cli"),
    ):
        console.users()


def test_temporary_files_are_gone_afterwards(host: Host) -> None:
    with host.consoles().open(host.name, CLUSTER) as console, console.login(ADMIN, Role.ADMIN) as session:
        session.register_approver(SigningKey("PEM", lambda digest: digest))
        path = Path(session._files._folder)
        assert path.is_dir()
    assert not path.exists()


def test_a_host_without_the_client_or_the_cluster_says_so(host: Host) -> None:
    other = replace(three_hsms(), cluster_id="cluster-zzzzzzzzzzz")
    connection = World(plane=FakePlane(other)).hsmctl()
    connection.consoles = host.consoles()
    with pytest.raises(Conflict, match=f"is configured for {CLUSTER}"):
        connection.console.chosen_host(other.cluster_id)
    (host.folder / "cloudhsm-cli").chmod(0o600)
    with host.consoles().open(host.name, CLUSTER) as console, pytest.raises(Conflict, match="cannot be run"):
        console.users()
    (host.folder / "cloudhsm-cli").unlink()
    with host.consoles().open(host.name, CLUSTER) as console, pytest.raises(Conflict, match="no cloudhsm-cli"):
        console.users()


def test_a_changed_host_key_ends_it_before_anything_is_sent(host: Host, server: Sshd, tmp_path: Path) -> None:
    if host.name != "app1":
        host = Host(host.folder, "app1", host.ssh_config)
    other = sshd.make_key(tmp_path / "other")
    known = tmp_path / "known_hosts"
    known.write_text(f"{server.name} {sshd.public(other)}\n")
    assert host.ssh_config is not None
    host.ssh_config.write_text(server.client_config("app1").replace(str(server.known_hosts), str(known)))
    with pytest.raises(Denied, match="host key"), host.consoles().open(host.name, CLUSTER):
        raise AssertionError
    assert host.attempts == 0
