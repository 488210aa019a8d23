"""hsmctl logs in wherever `ssh HOST` does so without a prompt. OpenSSH is the judge."""

import itertools
import os
import re
import shutil
import subprocess
import time
from contextlib import closing
from pathlib import Path

import pytest
from support.host.sshd import agent, make_key, prepared, public, running

from hsmctl.base.errors import Denied, Unreachable
from hsmctl.base.manual_pages import manual_text
from hsmctl.host.io.client_hosts import HostConnections
from hsmctl.host.io.exec_host import ExecHost
from hsmctl.host.io.ssh_config import SshAddress
from hsmctl.host.io.ssh_host import SshHost

FORMATS = ("rsa-PEM", "rsa-PKCS8", "rsa-RFC4716", "ecdsa-PEM", "ecdsa-PKCS8", "ecdsa-RFC4716", "ed25519-RFC4716")
"""For a private key, ssh-keygen's RFC4716 means OpenSSH's own format."""
TRAITS = ("passphrase", "pub", "agent", "only")
ROWS = [
    " ".join((key_format, *traits))
    for key_format in FORMATS
    for count in range(len(TRAITS) + 1)
    for traits in itertools.combinations(TRAITS, count)
]
SHORT_FORM = (
    "rsa-PEM agent only",
    "rsa-PEM passphrase agent only",
    "rsa-PKCS8",
    "ecdsa-PKCS8 only",
    "ecdsa-PEM passphrase pub agent only",
    "ed25519-RFC4716 passphrase agent only",
    "ed25519-RFC4716 passphrase pub",
)
FAKE_AWS = """#!/bin/bash
while [ $# != 0 ]; do
  case $1 in --profile) AWS_PROFILE=$2 ;; --region) AWS_REGION=$2 ;; esac
  shift
done
[ "$AWS_PROFILE $AWS_REGION ${{AWS_ACCESS_KEY_ID:+keys}}" = "{expected}" ] || exit 254
exec 3<>/dev/tcp/127.0.0.1/{port}
cat <&3 &
exec cat >&3
"""


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    server = prepared(tmp_path_factory.mktemp("server"))
    keys = [make_key(server.folder / kind, kind) for kind in ("rsa", "ecdsa", "ed25519")]
    server.authorized_keys.write_text("".join(f"{public(key)}\n" for key in keys))
    with running(server):
        yield server


def write_config(folder: Path, server, key: Path, *options: str) -> Path:
    config = folder / "ssh_config"
    config.write_text(server.client_config("app1", *options).replace(str(server.user_key), str(key)))
    return config


def openssh_logs_in(config: Path) -> bool:
    return subprocess.run(["ssh", "-F", config, "-oBatchMode=yes", "app1", "true"], capture_output=True).returncode == 0


def way_of_login(config: Path, **context) -> type | None:
    """Return the class of the host that hsmctl gets; None if the login is refused."""
    hosts = HostConnections({"app1": SshAddress(host="app1")}, config, **context)
    try:
        with closing(hosts.connect("app1", time.monotonic() + 60)) as host:
            return type(host)
    except Denied:
        return None


@pytest.mark.parametrize(
    "row", [pytest.param(row, marks=() if row in SHORT_FORM else pytest.mark.slow) for row in ROWS]
)
def test_a_key_works_exactly_where_it_does_for_openssh(row, server, tmp_path):
    name, *traits = row.split()
    kind, key_format = name.split("-")
    original = server.folder / kind
    key = shutil.copy(original, tmp_path / "key")
    passphrase = "open sesame" if "passphrase" in traits else ""
    subprocess.run(["ssh-keygen", "-qp", "-a1", "-m", key_format, "-N", passphrase, "-f", key], check=True)
    if "pub" in traits:
        shutil.copy(f"{original}.pub", f"{key}.pub")
    agent_keys = [original] if "agent" in traits else []
    only = "yes" if "only" in traits else "no"
    with agent(tmp_path, *agent_keys) as socket:
        config = write_config(tmp_path, server, key, f"IdentityAgent {socket}", f"IdentitiesOnly {only}")
        assert way_of_login(config) is (SshHost if openssh_logs_in(config) else None)


def test_openssh_takes_over_where_only_it_can_log_in(server, tmp_path):
    wrong_keys = [make_key(tmp_path / f"wrong{number}") for number in range(5)]
    with agent(tmp_path, *wrong_keys, server.folder / "ed25519") as socket:
        config = write_config(tmp_path, server, tmp_path / "absent", f"IdentityAgent {socket}")
        assert openssh_logs_in(config)
        assert way_of_login(config) is ExecHost


@pytest.fixture
def only_openssh(server, tmp_path):
    """A configuration with which OpenSSH has once taken over."""
    wrong_keys = [make_key(tmp_path / f"wrong{number}") for number in range(5)]
    with agent(tmp_path, *wrong_keys, server.folder / "ed25519") as socket:
        config = write_config(tmp_path, server, tmp_path / "absent", f"IdentityAgent {socket}")
        assert way_of_login(config, state_folder=tmp_path) is ExecHost
        yield config


def test_the_next_command_begins_with_openssh(only_openssh, server, tmp_path):
    write_config(tmp_path, server, server.folder / "ed25519")  # the built-in client would succeed if it were tried
    assert way_of_login(only_openssh, state_folder=tmp_path) is ExecHost


def test_after_a_week_the_built_in_client_is_tried_again(only_openssh, server, tmp_path):
    write_config(tmp_path, server, server.folder / "ed25519")
    (note,) = (tmp_path / "open-ssh").iterdir()
    os.utime(note, (0, time.time() - 8 * 24 * 3600))
    assert way_of_login(only_openssh, state_folder=tmp_path) is SshHost
    assert not note.exists()


def test_openssh_is_forgotten_when_it_is_refused_too(only_openssh, server, tmp_path):
    write_config(tmp_path, server, tmp_path / "wrong0", "IdentityAgent none")
    assert way_of_login(only_openssh, state_folder=tmp_path) is None
    assert not any((tmp_path / "open-ssh").iterdir())


def test_openssh_is_not_tried_twice_once_its_key_is_gone(only_openssh, server, tmp_path):
    write_config(tmp_path, server, tmp_path / "wrong0", "IdentityAgent none")
    earlier = server.log.count("Connection from")
    way_of_login(only_openssh, state_folder=tmp_path)
    assert server.log.count("Connection from") - earlier == 2


def test_openssh_is_remembered_while_the_host_is_down(only_openssh, server, tmp_path):
    only_openssh.write_text(only_openssh.read_text().replace(f"Port {server.port}", "Port 1"))
    with pytest.raises(Unreachable, match="refused"):
        way_of_login(only_openssh, state_folder=tmp_path)
    assert any((tmp_path / "open-ssh").iterdir())


@pytest.fixture
def session_manager(server, tmp_path, monkeypatch):
    """Return a function that writes the manual's SSH configuration, for an `aws` that admits one identity."""
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.setenv("SHELL", "/bin/sh")
    monkeypatch.setenv("AWS_PROFILE", "own")
    monkeypatch.setenv("AWS_REGION", "us-west-2")
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "of-the-shell")
    (proxy,) = re.findall("ProxyCommand aws .*", manual_text("client-hosts"))

    def config(admitted, options=""):
        (tmp_path / "aws").write_text(FAKE_AWS.format(expected=admitted, port=server.port))
        (tmp_path / "aws").chmod(0o700)
        return write_config(tmp_path, server, server.folder / "ed25519", f"{proxy} {options}", "IdentityAgent none")

    return config


def test_session_manager_gets_the_profile_and_region_of_the_context(session_manager):
    assert way_of_login(session_manager("prod eu-central-1 "), profile="prod", region="eu-central-1") is SshHost


def test_a_proxy_command_that_fails_with_the_profile_is_not_run_as_the_user(session_manager):
    with pytest.raises(Unreachable) as raised:
        way_of_login(session_manager("own us-west-2 keys"), profile="prod", region="eu-central-1")
    assert "put --profile and --region into its ProxyCommand" in raised.value.hint
    assert re.search("env (-u [A-Z_]+ )+AWS_PROFILE=prod AWS_REGION=eu-central-1 ", raised.value.hint)
    advised = session_manager("own us-west-2 ", "--profile own --region us-west-2")
    assert way_of_login(advised, profile="prod", region="eu-central-1") is SshHost


def test_a_context_without_a_profile_also_tries_the_region_of_the_shell(session_manager):
    assert way_of_login(session_manager("own us-west-2 keys"), region="eu-central-1") is SshHost


def test_openssh_takes_over_if_the_server_hangs_up_after_refused_keys(tmp_path):
    wrong_keys = [make_key(tmp_path / f"wrong{number}") for number in range(2)]
    with running(prepared(tmp_path / "strict", "MaxAuthTries 2")) as strict, agent(tmp_path, strict.user_key) as socket:
        config = write_config(
            tmp_path, strict, wrong_keys[0], f"IdentityFile {wrong_keys[1]}", f"IdentityAgent {socket}"
        )
        assert openssh_logs_in(config)
        assert way_of_login(config) is ExecHost


def test_openssh_takes_over_if_the_agent_does_not_sign_with_another_key(server, tmp_path, monkeypatch):
    monkeypatch.setenv("SSH_ASKPASS_REQUIRE", "never")
    with agent(tmp_path) as socket:
        monkeypatch.setenv("SSH_AUTH_SOCK", str(socket))
        subprocess.run(["ssh-add", "-qc", make_key(tmp_path / "needs-confirmation")], check=True)
        subprocess.run(["ssh-add", "-q", server.folder / "ed25519"], check=True)
        config = write_config(tmp_path, server, tmp_path / "absent")
        assert openssh_logs_in(config)
        assert way_of_login(config) is ExecHost


def test_the_advised_ssh_command_goes_where_hsmctl_went(tmp_path):
    config = tmp_path / "ssh_config"
    config.write_text("ProxyCommand false\n")
    hosts = HostConnections({"app1": SshAddress(host="app1", user="ops", port=2222)}, config)
    with pytest.raises(Unreachable) as raised:
        hosts.connect("app1", time.monotonic() + 60)
    assert raised.value.hint == f"ssh -v -F {config} -l ops -p 2222 app1"


def test_the_advice_adds_a_host_key_although_its_folder_is_missing(server, tmp_path):
    config = write_config(tmp_path, server, server.folder / "ed25519")
    config.write_text(config.read_text().replace(str(server.known_hosts), f"{tmp_path}/.ssh/known_hosts"))
    with pytest.raises(Denied) as raised:
        HostConnections({"app1": SshAddress(host="app1")}, config).connect("app1", time.monotonic() + 60)
    subprocess.run(["sh", "-c", raised.value.hint.partition("add it: ")[2]], check=True)
    assert way_of_login(config) is SshHost
