"""A read-only context refuses every verb that changes something."""

import subprocess
from dataclasses import replace

import pytest
from support.changes.meanwhile import connect
from support.changes.ordinary_world import usable
from support.command_run import hsmctl
from support.verb_table import CHANGES
from support.world import CLUSTER, World, aws_context

from hsmctl.base.errors import ExitCode, HsmctlError
from hsmctl.base.settings.entries import ClientEntry, TokenEntry
from hsmctl.key.creating.derive import KeyDerive
from hsmctl.key.creating.importing import KeyImportExport
from hsmctl.key.rules.import_templates import ImportOptions
from hsmctl.token.rules.key import ObjectClass
from hsmctl.token.rules.key_data import Imported

pytest_plugins = ["support.changes.fixtures"]
CERTIFICATE = Imported(object_class=ObjectClass.CERTIFICATE, says="CN=new", template={"class": 1, "value": b"der"})
CHAIN = replace(CERTIFICATE, certificates=(CERTIFICATE,))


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


@pytest.fixture
def replica(scene_world):
    return connect(scene_world).replicas.for_keys(scene_world.plane.held[CLUSTER])[0]


@pytest.mark.extended
def test_a_read_only_context_extracts_no_derived_secret(scene_world, replica):
    scene_world.context = replace(scene_world.context, read_only=True)
    with pytest.raises(HsmctlError, match="read-only"):
        connect(scene_world).use(KeyDerive)._extract_secret_by_wrapping(replica, None, usable("data"), None, 32)


@pytest.mark.extended
def test_a_read_only_context_opens_no_token_to_store_a_chain(scene_world, replica):
    scene_world.tokens.open = lambda *_: pytest.fail("the token was opened")
    scene_world.context = replace(scene_world.context, read_only=True)
    with pytest.raises(HsmctlError, match="read-only"):
        connect(scene_world).use(KeyImportExport).import_chain(
            [replica], CHAIN, ImportOptions(label=b"new", key_id=b"1"), seconds=60
        )
