"""A read-only context refuses every verb that changes something."""

import subprocess
from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.verb_table import CHANGES
from support.world import World, aws_context

from hsmctl.base.errors import ExitCode
from hsmctl.base.settings.entries import ClientEntry, TokenEntry


@pytest.fixture(scope="module")
def files(tmp_path_factory):
    folder = tmp_path_factory.mktemp("files")
    request = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=partner -keyout key.pem -out cert.pem"
    subprocess.run(request.split(), cwd=folder, check=True, capture_output=True)
    (folder / "aes.bin").write_bytes(bytes(range(32)))
    return folder


class WorldWithoutFirstCheck(World):
    """Lets a command's own check pass, to reach that of its service."""

    def hsmctl(self, *arguments, **named):
        connection = super().hsmctl(*arguments, **named)
        connection.check_may_write = lambda: delattr(connection, "check_may_write")
        return connection


CHECKED_TWICE = ("key generate", "key import", "key wrap", "key unwrap", "key derive", "key cert import")
RUNS = [(verb, arguments, World) for verb, arguments in CHANGES]
RUNS += [(verb, arguments, WorldWithoutFirstCheck) for verb, arguments, _ in RUNS if verb in CHECKED_TWICE]


@pytest.mark.parametrize(("verb", "arguments", "new_world"), RUNS)
def test_a_read_only_context_refuses_a_change(verb, arguments, new_world, files, tmp_path, monkeypatch):
    monkeypatch.chdir(files)
    world = new_world()
    world.plane.clusters()  # the first listing completes the description
    clusters = dict(world.plane.held)
    context = replace(
        aws_context(),
        read_only=True,
        canary=True,
        clients=(ClientEntry(name="app1", host="app1.internal"),),
        tokens=(TokenEntry(name="hsm", module="libsofthsm2.so"),),
    )
    ran = hsmctl(world, *f"{verb} {arguments} --break-glass urgent".split(), context=context, folder=tmp_path)
    assert "the context is read-only" in ran.err
    assert ran.code == ExitCode.DENIED
    assert world.journal.written == []
    assert world.plane.held == clusters
    assert not (files / "new").exists()
