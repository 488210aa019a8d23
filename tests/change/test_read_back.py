"""A change that cloudhsm-cli accepts is not done until it is read back, also with approvals."""

import pytest
from support.changes import scenes
from support.changes.meanwhile import BeforeRecord, happen
from support.changes.ordinary_world import usable
from support.changes.scenes import END, Scene, run
from support.host.memory_clients import MemorySession
from support.world import CLUSTER

from hsmctl.base.errors import ExitCode
from hsmctl.cluster.io.approval_bundle import FileBundles

pytest_plugins = ["support.changes.fixtures"]
pytestmark = pytest.mark.extended
APPROVERS = ("crypto_user", "ann")
UNEVEN = "not on every HSM"


@pytest.mark.parametrize(
    ("ignored", "scene"),
    [
        ("share_key", Scene("key share data --with ann", refusal=UNEVEN)),
        ("unshare_key", Scene("key unshare data --with ann", ("key share data --with ann",), refusal=UNEVEN)),
        ("share_key", Scene("key generate aes --label new --share-with ann", refusal="is not shared")),
        ("set_attribute", Scene(f"key set kek trusted=true {END}", refusal=UNEVEN)),
        ("set_attribute", Scene("key disable data", (scenes._report(differing=("encrypt",)),), refusal=UNEVEN)),
        ("delete_user", Scene(f"user delete ann {END}", refusal="every HSM still has it")),
        ("deregister_anchor", Scene(f"mtls deregister 0x01 {END}", (scenes.certificates_on_hosts,), refusal="still")),
    ],
    ids=str,
)
def test_a_change_that_the_hsms_have_ignored_is_partial(ignored, scene, tmp_path, monkeypatch):
    with scene.set_up(tmp_path / "world") as world:
        monkeypatch.setattr(MemorySession, ignored, lambda *_: None)
        ran = run(world, scene.line)
    assert scene.refusal in ran.err
    assert ran.code == ExitCode.PARTIAL


def approve_changes_of_data(world, meanwhile=lambda: None):
    """Give the key a quorum, whose approvers sign whenever hsmctl waits. Returns what they have signed."""
    for name in APPROVERS:
        happen(world, scenes._user(name, quorum=True))
    happen(world, scenes._report(manage_quorum=2, shared={"ann": "full"}))
    world.consoles.cluster.lists_tokens = False
    sleep = world.clock.sleep
    requests = []

    def approve(seconds):
        sleep(seconds)
        if world.consoles.cluster.tokens:
            bundle = FileBundles().read("approve.json")
            for name in APPROVERS:
                bundle = bundle.with_signature(name, "crypto-user", b"signature")
            FileBundles().write("approve.json", bundle)
            world.consoles.cluster.tokens.clear()
            requests.append(bundle.says)
            meanwhile()

    world.clock.sleep = approve
    return requests


@pytest.mark.parametrize(
    ("line", "values"),
    [
        ("key rename data new", {"label": "new"}),
        ("key set data derive=true", {"derive": True}),
        ("key disable data", {"encrypt": False, "decrypt": False}),
    ],
)
def test_each_attribute_of_a_key_with_a_quorum_is_changed_with_its_own_approval(scene_world, line, values):
    requests = approve_changes_of_data(scene_world)
    happen(scene_world, f"{line} --bundle approve.json")
    assert values.items() <= scene_world.consoles.cluster.keys[0].attributes.items()
    assert len(requests) == len(values)


def test_a_label_that_is_taken_while_the_approvers_sign_is_not_given_twice(scene_world):
    keys = scene_world.tokens.held[CLUSTER]
    approve_changes_of_data(scene_world, lambda: keys.append(usable("new")))
    assert run(scene_world, "key rename data new --bundle approve.json").code == ExitCode.CONFLICT
    assert keys[0].identity.label == b"data"


def test_nobody_is_asked_to_approve_a_label_that_was_taken_after_the_checks(scene_world):
    requests = approve_changes_of_data(scene_world)
    colleague = BeforeRecord("step-started", 1, lambda: scene_world.tokens.held[CLUSTER].append(usable("new")))
    assert run(scene_world, "key rename data new --bundle approve.json", colleague).code == ExitCode.CONFLICT
    assert requests == []
