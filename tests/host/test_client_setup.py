"""Proves that the client software of a host is read and changed by constant commands, with sudo where it needs that."""

import json
import os
from datetime import UTC, datetime
from pathlib import Path

import pytest
from support.command_run import hsmctl
from support.world import World

from hsmctl.aws.cluster import Hsm, HsmState
from hsmctl.base.clock import SystemClock
from hsmctl.base.errors import Conflict, Denied, Unreachable
from hsmctl.base.findings import FindingLevel
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.host.io.client_hosts import HostConnections
from hsmctl.host.io.client_setup import HostClients
from hsmctl.host.rules.client_check import ExpectedClient, check_client, judge_release

CLUSTER = "cluster-a2b3c4d5e6f"
REFUSES = 'echo "sudo: a password is required" >&2; exit 1'
ALLOWS = 'shift; [ "$1" = -- ] && shift; exec "$@"'


def program(path: Path, text: str) -> None:
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o700)


def configuration(*addresses: str) -> str:
    entry = {"hsm_ca_file": "/ca", "cluster_id": CLUSTER, "servers": [{"hostname": each} for each in addresses]}
    return json.dumps({"clusters": [{"type": "hsm1", "cluster": entry}]})


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A client installation, and programs that the shell finds first."""
    (tmp_path / "cloudhsm-cli.cfg").write_text(configuration("10.0.0.9"))
    program(tmp_path / "cloudhsm-cli", 'echo "cloudhsm-cli 5.8.0"')
    program(tmp_path / "configure-cli", f'echo "$@" > {tmp_path}/configured')
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.delenv("CLOUDHSM_CONFIG_FILENAME", raising=False)
    return tmp_path


def clients(folder: Path, *, sudo: bool = False) -> HostClients:
    entry = ClientEntry(name="local", cli=str(folder / "cloudhsm-cli"), config_folder=str(folder), sudo=sudo)
    return HostClients(HostConnections({}), [entry], SystemClock())


def test_changes_go_through_sudo_and_reading_does_not(folder: Path) -> None:
    program(folder / "sudo", f'echo "sudo $*" >> {folder}/asked; {ALLOWS}')
    host = clients(folder, sudo=True)
    assert host.inspect("local").locked == ""
    assert (folder / "asked").read_text() == "sudo -n true\n"
    host.configure("local", "cli", ["-a", "10.0.0.9"])
    assert (folder / "configured").read_text() == "-a 10.0.0.9\n"
    host.install_ca("local", str(folder / "ca"), "PEM")
    host.restrict_write_access("local", str(folder / "ca"))
    assert (folder / "ca").read_text() == "PEM"
    asked = (folder / "asked").read_text()
    assert asked.count("-n -- sh -c") == 3
    assert "10.0.0.9" not in asked


def test_a_sudo_that_wants_a_password_is_known_before_anything_is_changed(folder: Path) -> None:
    program(folder / "sudo", REFUSES)
    host = clients(folder, sudo=True)
    assert host.inspect("local").locked == "sudo: a password is required"
    with pytest.raises(Denied, match="a password is required"):
        host.configure("local", "cli", ["-a", "10.0.0.9"])
    assert not (folder / "configured").exists()


def test_without_sudo_none_is_asked(folder: Path) -> None:
    program(folder / "sudo", f"touch {folder}/asked")
    host = clients(folder)
    host.configure("local", "cli", ["-a", "10.0.0.9"])
    assert not (folder / "asked").exists()


def test_the_file_that_a_variable_names_is_checked_too(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    other = folder / "elsewhere.cfg"
    other.write_text(configuration("10.0.0.1"))
    monkeypatch.setenv("CLOUDHSM_CONFIG_FILENAME", str(other))
    state = clients(folder).inspect("local")
    assert [(each.name, each.version, each.own_tool) for each in state.components] == [
        ("cli", "5.8.0", True),
        ("elsewhere", "", False),
    ]
    expected = ExpectedClient(
        cluster_id=CLUSTER,
        hsm_type="hsm2m.medium",
        hsms=[Hsm(hsm_id="a", state=HsmState.ACTIVE, address="10.0.0.9")],
        trusted={"/ca": None},
    )
    found = {(each.component, each.what): each for each in check_client(state, expected, datetime.now(UTC))}
    assert found["cli", "version"].level is FindingLevel.BAD
    assert found["elsewhere", "addresses"].fix == f"no configure tool manages {other}; edit it by hand"


@pytest.mark.parametrize(
    ("version", "hsm_type", "level", "says"),
    [
        ("5.8.0-1", "hsm2m.medium", FindingLevel.BAD, "needs 5.9"),
        ("5.8.0-1", "hsm1.medium", FindingLevel.WARN, "no longer supported"),
        ("5.9.0", "hsm2m.medium", FindingLevel.WARN, "no longer supported"),
        ("3.4.4", "hsm1.medium", FindingLevel.BAD, "Client SDK 3"),
        ("5.17.1", "hsm2m.medium", FindingLevel.WARN, "fixed in 5.17.2"),
        ("5.17.2", "hsm2m.medium", FindingLevel.OK, "5.17.2"),
        ("5.18.1", "hsm2m.medium", FindingLevel.OK, "5.18.1"),
        ("6.0", "hsm3.large", FindingLevel.OK, "6.0"),
        ("latest", "hsm2m.medium", FindingLevel.WARN, "not a known version"),
    ],
)
def test_old_releases_are_named(version: str, hsm_type: str, level: FindingLevel, says: str) -> None:
    found, said = judge_release(version, hsm_type)
    assert found == level
    assert says in said


DUAL = [
    Hsm(hsm_id=f"hsm-{number}", state=HsmState.ACTIVE, address=f"10.0.0.{number}", address6=f"2001:db8::{number}")
    for number in (1, 2)
]


def findings(folder: Path) -> dict[str, str]:
    expected = ExpectedClient(cluster_id=CLUSTER, hsm_type="hsm2m.medium", hsms=DUAL, trusted={})
    return {
        each.what: each.says for each in check_client(clients(folder).inspect("local"), expected, datetime.now(UTC))
    }


@pytest.mark.parametrize(
    ("addresses", "says"),
    [
        (("2001:DB8:0:0::1", "2001:db8::2"), "all 2"),
        (("2001:db8::1", "10.0.0.2"), "all 2"),
        (("2001:db8::1",), "missing: 2001:db8::2"),
        (("10.0.0.1",), "missing: 10.0.0.2"),
    ],
)
def test_a_client_keeps_its_ip_version(folder: Path, addresses: tuple[str, ...], says: str) -> None:
    (folder / "cloudhsm-cli.cfg").write_text(configuration(*addresses))
    assert findings(folder)["addresses"] == says


def test_a_missing_client_key_is_named(folder: Path) -> None:
    document = json.loads(configuration("10.0.0.1"))
    paths = {"client_cert_hsm_tls_path": str(folder), "client_key_hsm_tls_path": f"{folder}/gone.key"}
    document["clusters"][0]["cluster"] |= paths
    (folder / "cloudhsm-pkcs11.cfg").write_text(json.dumps(document))
    assert findings(folder)["client certificate"] == f"no such file: {folder}/gone.key"


def test_a_wrong_port_is_named(folder: Path) -> None:
    document = json.loads(configuration("10.0.0.1", "10.0.0.2"))
    first, second = document["clusters"][0]["cluster"]["servers"]
    first["port"] = 2233
    second |= {"port": 1, "enable": False}
    (folder / "cloudhsm-cli.cfg").write_text(json.dumps(document))
    assert findings(folder)["port"] == "port 2233 is configured, but clients use 2223"


def test_a_key_in_a_folder_that_the_login_cannot_enter_is_named(folder: Path) -> None:
    program(folder / "ls", 'echo "ls: Permission denied" >&2; exit 2')  # root can enter every folder
    document = json.loads(configuration("10.0.0.1"))
    document["clusters"][0]["cluster"]["client_key_hsm_tls_path"] = "/closed/key"
    (folder / "cloudhsm-cli.cfg").write_text(json.dumps(document))
    assert findings(folder)["client certificate"] == "the login cannot read /closed/key"


@pytest.mark.parametrize(
    ("message", "fix"),
    [
        ("sudo: sorry, you must have a tty to run sudo", "!requiretty"),
        ("sudo: a password is required", "NOPASSWD"),
        ("sh: 5: sudo: not found", "install sudo"),
        ("sudo: account validation failure", "sudo -n true"),
    ],
)
def test_the_fix_for_sudo_is_not_what_is_set(folder: Path, message: str, fix: str) -> None:
    program(folder / "sudo", f'echo "sudo: unable to resolve host" >&2; echo "{message}" >&2; exit 1')
    assert fix in clients(folder, sudo=True).inspect("local").unlock


def test_two_files_with_one_name_are_two_components(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    other = folder / "elsewhere" / "cloudhsm-cli.cfg"
    other.parent.mkdir()
    other.write_text(configuration("10.0.0.1"))
    for file, expected in ((other, [("cli", True), (str(other), False)]), (folder / other.name, [("cli", True)])):
        monkeypatch.setenv("CLOUDHSM_CONFIG_FILENAME", str(file))
        components = clients(folder).inspect("local").components
        assert [(component.name, component.own_tool) for component in components] == expected


@pytest.mark.parametrize(
    ("version", "is_faulty"), [("5.16.2", False), ("5.17.0", True), ("5.18.0-1", True), ("5.18.1", False)]
)
def test_the_provider_that_breaks_workers_is_named(version, is_faulty):
    level, says = judge_release(version, "hsm2m.medium", "openssl-provider")
    assert (level is FindingLevel.WARN) == is_faulty
    assert ("fixed in 5.18.1" in says) == is_faulty
    assert "NGINX" not in judge_release(version, "hsm2m.medium", "pkcs11")[1]


def test_sdk_3_is_named(folder):
    (folder / "cloudhsm-cli.cfg").rename(folder / "cloudhsm_client.cfg")
    with pytest.raises(Conflict, match="it has Client SDK 3"):
        clients(folder).inspect("local")


def test_windows_behind_exec_is_named(folder):
    program(folder / "cmd", "echo \"'sh' is not recognized as an internal or external command,\" >&2")
    entry = ClientEntry(name="win", exec=(str(folder / "cmd"),))
    with pytest.raises(Unreachable, match="win is a Windows host"):
        HostClients(HostConnections({}, commands={"win": entry.exec}), [entry], SystemClock()).inspect("win")


@pytest.mark.parametrize("verb", ["check", "fix", "configure"])
@pytest.mark.parametrize("text", ["", '{"clusters": "a\tb"}', "{}"])
def test_a_damaged_file_is_to_be_corrected_and_no_tool_runs_on_it(folder: Path, verb: str, text: str) -> None:
    (folder / "cloudhsm-cli.cfg").write_text(text)
    world = World()
    world.clients = clients(folder)
    ran = hsmctl(world, "client", verb, "local", folder=folder)
    printed = " ".join((ran.out + ran.err).split())
    assert f"correct {folder}/cloudhsm-cli.cfg on local" in printed
    assert "hsmctl client fix" not in printed
    assert not (folder / "configured").exists()


def unconfigured(folder: Path, cli: Path | None = None) -> list[str]:
    entry = ClientEntry(name="local", cli=str(cli or folder / "cloudhsm-cli"), config_folder=str(folder))
    state = HostClients(HostConnections({}), [entry], SystemClock()).inspect("local")
    return [component.name for component in state.unconfigured]


@pytest.mark.parametrize(("status", "names"), [("installed", ["pkcs11"]), ("config-files", [])])
def test_a_package_without_a_configuration_is_noticed_unless_it_was_removed(folder, status, names):
    answers = f'case $3 in *Status*) echo "install ok {status}" ;; *) echo 5.18.1 ;; esac'
    program(folder / "dpkg-query", f'[ "$4" = cloudhsm-pkcs11 ] || exit 1; {answers}')
    assert unconfigured(folder) == names


def test_a_library_without_a_package_or_a_configuration_is_noticed(folder):
    (folder / "lib").mkdir()
    (folder / "lib" / "libcloudhsm_pkcs11.so").touch()
    assert unconfigured(folder, folder / "bin" / "cloudhsm-cli") == ["pkcs11"]
