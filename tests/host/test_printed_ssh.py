"""The advice for a host behind a tunnel works when it is pasted."""

import os
import socket
import time

import pytest
from support.prompt_shell import type_lines

from hsmctl.base.command import advice_lines
from hsmctl.base.errors import Unreachable
from hsmctl.host.io.client_hosts import HostConnections
from hsmctl.host.io.ssh_config import SshAddress

SSO_EXPIRED = "Error when retrieving token from sso: Token has expired and refresh failed"
PROFILES = "[profile prod]\nrole_arn = r\nsource_profile = staff\n[profile staff]\nsso_session = s\n"


@pytest.fixture
def tunnel(tmp_path, monkeypatch):
    """A program that notes its variables, and fails with the text in the file `complaint`."""
    (tmp_path / "aws").write_text(PROFILES)
    monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "aws"))
    monkeypatch.delenv("AWS_PROFILE", raising=False)
    (tmp_path / "complaint").write_text("TargetNotConnected")
    program = tmp_path / "tunnel"
    variables = "$AWS_PROFILE $AWS_REGION $AWS_SESSION_TOKEN"
    program.write_text(f"#!/bin/sh\ncd {tmp_path}\necho {variables} >>seen\ncat complaint >&2\nexit 255\n")
    program.chmod(0o700)
    return program


def hint_of(hosts):
    with pytest.raises(Unreachable) as raised:
        hosts.connect("app1", time.monotonic() + 60)
    return raised.value.hint


def over_ssh(tunnel, settings, profile="prod"):
    config = tunnel.with_name("ssh_config")
    config.write_text(settings)
    return HostConnections({"app1": SshAddress(host="app1")}, config, profile=profile, region="eu-west-1")


@pytest.mark.parametrize("before", ["", "Host app1\nProxyJump bastion\nHost bastion\n"])
@pytest.mark.parametrize("profile", ["prod", None])
def test_the_printed_ssh_gives_the_tunnel_the_variables_that_hsmctl_gave_it(tunnel, monkeypatch, before, profile):
    monkeypatch.setenv("AWS_SESSION_TOKEN", "of-the-shell")
    hint = hint_of(over_ssh(tunnel, f"{before}ProxyCommand {tunnel}\n", profile))
    seen = tunnel.with_name("seen")
    by_hsmctl = seen.read_text().splitlines()[0]
    seen.unlink()
    line, _ = advice_lines("", hint + "; or wait")
    type_lines(f"{line[line.index('env ') :]} </dev/null", os.environ, tunnel.parent)
    assert seen.read_text().strip() == by_hsmctl == ("prod eu-west-1" if profile else "eu-west-1 of-the-shell")


def test_without_a_tunnel_the_printed_ssh_has_no_variables(tunnel):
    with socket.socket() as deaf:
        deaf.bind(("127.0.0.1", 0))
        hint = hint_of(over_ssh(tunnel, f"HostName 127.0.0.1\nPort {deaf.getsockname()[1]}\n"))
    assert hint.startswith("ssh -v ")


@pytest.mark.parametrize(
    ("complaint", "options", "profile"),
    [
        (SSO_EXPIRED, "", "staff"),
        (SSO_EXPIRED, "--profile other", "other"),
        ("The SSO session associated with this profile has expired or is otherwise invalid.", "", "staff"),
        ("An error occurred (ExpiredTokenException) when calling the StartSession operation", "", "staff"),
    ],
)
def test_an_expired_sign_in_of_the_tunnel_gets_its_login(tunnel, complaint, options, profile):
    tunnel.with_name("complaint").write_text(complaint)
    assert hint_of(over_ssh(tunnel, f"ProxyCommand {tunnel} {options}\n")) == f"aws sso login --profile {profile}"


@pytest.mark.parametrize(
    ("default", "profile"),
    [("[default]\nsso_session = s\n", "default"), ("[default]\naws_access_key_id = a\n", "PROFILE"), ("", "PROFILE")],
)
def test_an_expired_sign_in_of_an_exec_command_gets_no_guessed_profile(tunnel, default, profile):
    tunnel.with_name("aws").write_text(PROFILES + default)
    tunnel.with_name("complaint").write_text(SSO_EXPIRED)
    hosts = HostConnections({}, commands={"app1": (str(tunnel),)}, profile="prod")
    assert hint_of(hosts).endswith(f"aws sso login --profile {profile}")
