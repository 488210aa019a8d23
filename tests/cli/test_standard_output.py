"""`-` is standard output for every option that names an output file."""

import shlex
from dataclasses import replace
from pathlib import Path

import click
import pytest
from support.access.approval_files import write_key
from support.command_parameters import OUTPUTS
from support.command_run import hsmctl
from support.key.key_token import working_in
from support.world import CLUSTER, World

from hsmctl.aws.cluster import Certificates, ClusterState
from hsmctl.base.errors import ExitCode

PEM = "-----BEGIN "
BYTES = ""
CASES = {
    "sync check": ("", "{"),
    "sync evidence": ("", "{"),
    "net collect": ("--client 10.0.0.9", "{"),
    "posture snapshot": ("", "{"),
    "posture report": ("", "<!DOCTYPE html>"),
    "metrics write": ("", "# HELP hsmctl_"),
    "metrics targets": ("", "["),
    "metrics rules": ("", "# Prometheus rules"),
    "metrics dashboard": ("", "{"),
    "metrics container": ("", "# In a checkout"),
    "metrics cronjob": ("", "# A Kubernetes CronJob"),
    "metrics deployment": ("", "# A Kubernetes Deployment"),
    "cluster init csr": ("", "the CSR"),
    "doctor": ("--no-assumptions", "{"),
    "ui": ("--screenshot help", "<svg"),
    "key export": ("web", PEM),
    "key csr": ("web --subject CN=web --host web.test", PEM),
    "key selfsign": ("web --subject CN=web --host web.test", PEM),
    "key cert export": ("root", PEM),
    "key issue": ("root web.csr --for server", PEM),
    "key inventory": ("-o csv", "label,"),
    "key wrap": ("data --by kek", BYTES),
    "key sign": ("web plain", BYTES),
    "key mac": ("hook plain", BYTES),
    "key encrypt": ("data plain --algorithm aes-gcm", BYTES),
    "key decrypt": ("data sealed --algorithm aes-gcm", "plain text"),
    "key data-key generate": ("data", BYTES),
    "key derive": ("agree --peer peer.pem", BYTES),
}
"""The other words of each command, and what its output begins with."""
SECRET = ("key wrap", "key decrypt", "key derive")
NEEDS_A_PATH = {
    "recovery manifest": "--sign signer.pem",
    "cluster up": "orders",
    "cluster init run": "",
    "cluster init sign": "",
}


@pytest.fixture(scope="module")
def token(tmp_path_factory):
    with working_in(tmp_path_factory.mktemp("standard-output")) as token:
        Path("plain").write_text("plain text")
        write_key(Path("signer.pem"))
        for line in (
            "generate ec --label web",
            "generate ec --label root --for ca",
            "generate ec --label agree --for agree",
            "generate aes --label data --for data --extractable",
            "generate aes --label kek --for kek",
            "generate generic --label hook",
            "selfsign root --subject CN=Root --ca --out root.pem",
            "cert import root.pem --key root",
            "csr web --subject CN=web --host web.test --out web.csr",
            "export agree --out peer.pem",
            "encrypt data plain --algorithm aes-gcm --out sealed",
        ):
            token.key(line)
        yield token


def run(token, line, *, terminal=False):
    words = shlex.split(line)
    if words[0] == "key":
        return token.run(*words, terminal=terminal)
    world = World()
    if line.startswith("cluster init"):
        new = {"state": ClusterState.UNINITIALIZED, "certificates": Certificates(csr="the CSR")}
        world.plane.held[CLUSTER] = replace(world.plane.held[CLUSTER], **new)
    return hsmctl(world, *words, folder=token.folder / "world", terminal=terminal)


@pytest.mark.parametrize(("path", "output"), [pytest.param(path, output, id=path) for path, _, output in OUTPUTS])
def test_a_dash_is_standard_output(token, path, output):
    dash = f"{output.opts[0]} -" if isinstance(output, click.Option) else "-"
    if path in NEEDS_A_PATH:
        ran = run(token, f"{path} {NEEDS_A_PATH[path]} {dash}")
        assert (ran.code, ran.out) == (ExitCode.USAGE, "")
        assert "name a file" in ran.err
    else:
        words, begins = CASES[path]
        ran = run(token, f"{path} {words} {dash}")
        assert ran.code in (ExitCode.OK, ExitCode.NO, ExitCode.PARTIAL), ran.err
        assert ran.out
        assert ran.out.lstrip().startswith(begins)
        assert ran.err or path == "ui", "the answer goes to standard error"
    assert not Path("-").exists()
    assert output.type.kind.is_secret == (path in SECRET)


@pytest.mark.parametrize("path", SECRET)
def test_a_secret_is_not_shown_on_a_terminal(token, path):
    ran = run(token, f"{path} {CASES[path][0]} --out -", terminal=True)
    assert (ran.code, ran.out) == (ExitCode.USAGE, "")
    assert "it is a terminal" in ran.err


def test_standard_output_holds_the_same_bytes_as_a_file(token):
    ran = run(token, "key export web --format der --out -", terminal=True)
    token.key("export web --format der --out ./-")
    assert ran.out.encode(errors="surrogateescape") == Path("-").read_bytes()
    Path("-").unlink()


@pytest.mark.parametrize(
    "line",
    [
        "metrics unit --out -",
        "lab clone-for nginx --out -",
        "key sign web plain --bundle -",
        "posture report --sign signer.pem --out -",
        "key data-key generate data --out - --plaintext -",
    ],
)
def test_what_needs_a_path_refuses_a_dash(token, line):
    ran = run(token, line)
    assert (ran.code, ran.out) == (ExitCode.USAGE, "")
    assert "standard output" in ran.err
