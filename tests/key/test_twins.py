"""A key-reference means its own key, even if another has the same class, id, label and fingerprint."""

from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.host.memory_clients import MemorySession
from support.world import CLUSTER, World

from hsmctl.base.errors import ExitCode, Unreachable
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.sync.rules.listing.hsm_listings import as_key
from hsmctl.token.rules.key import Identity, Key, ObjectClass

DELETE = f"--now test --confirm {CLUSTER[-6:]}"


def twin(number, coverage="full", differing=(), **attributes):
    names = {"class": "secret-key", "label": "mac", "id": "0x01", "key-length-bytes": 32}
    flags = {"sign": True, "modifiable": True, "extractable": False, "unwrap": False}
    return ReportedKey(
        reference=f"0x{number:016x}",
        label="mac",
        object_class="secret-key",
        key_type="generic-secret",
        coverage=coverage,
        differing=differing,
        owners={"crypto_user": "full"},
        use_quorum=0,
        attributes=names | flags | attributes,
    )


def cluster(*reports):
    """The HSM that answers has only the keys that all HSMs have."""
    world = World([replace(as_key(report), reference="") for report in reports if report.coverage == "full"])
    world.consoles.cluster.keys = reports
    return world


@pytest.fixture
def run(tmp_path):
    return lambda world, line: hsmctl(world, *line.split(), folder=tmp_path)


def test_the_attributes_are_those_of_the_named_key(run):
    world = cluster(twin(1), twin(2, extractable=True))
    assert "extractable" in run(world, "key show 0x2 -o json").document["data"]["key"]["attributes"]


def test_the_successor_has_the_size_of_the_named_key(run):
    world = cluster(twin(1), twin(2, **{"key-length-bytes": 64}))
    assert "GENERIC-512" in run(world, "key rotate 0x2 --label next --dry-run").out


def test_a_rotation_does_not_take_over_a_label_that_the_twin_keeps(run):
    world = cluster(twin(1), twin(2))
    rotate = "key rotate 0x2 --rename-old old --dry-run"
    assert "label mac is already in use" in run(world, rotate).out
    assert run(world, f"{rotate} --allow-duplicate").out.count("et label old") == 1


def test_a_twin_is_not_deleted_in_place_of_a_missing_key(run):
    ran = run(cluster(twin(1), twin(2, "inconsistent")), f"key delete 0x2 {DELETE}")
    assert "which is not on every HSM" in ran.err


def test_one_of_the_last_two_wrapping_keys_can_be_deleted(run):
    first = twin(1, unwrap=True)
    world = cluster(first, twin(2, unwrap=True))
    assert "only key here that can unwrap" in run(world, f"key delete 0x1 0x2 {DELETE}").err
    ran = run(world, f"key delete 0x2 {DELETE}")
    assert ran.code == ExitCode.OK, ran.err
    assert world.consoles.cluster.keys == (first,)


@pytest.mark.parametrize("is_deleted", [False, True])
def test_an_interrupted_deletion_is_resumed_by_its_reference(run, monkeypatch, is_deleted):
    world = cluster(twin(1), twin(2))

    def lose_connection(*_):
        if is_deleted:
            world.consoles.cluster.keys = (twin(1),)
        raise Unreachable("app1", "down")

    with monkeypatch.context() as patch:
        patch.setattr(MemorySession, "delete_key", lose_connection)
        run(world, f"key delete 0x2 {DELETE}")
    operation = run(world, "operation list -o name").out.split()[0]
    ran = run(world, f"operation resume {operation} --confirm {CLUSTER[-6:]}")
    assert ran.code == ExitCode.OK, ran.err
    assert world.consoles.cluster.keys == (twin(1),)


def test_a_key_whose_label_differs_between_hsms_is_deleted(run):
    report = replace(twin(1), check_value="0x0a0a0a")
    world = cluster(report)
    world.consoles.cluster.keys = (replace(report, label="", differing=("label",)),)
    ran = run(world, f"key delete 0x1 {DELETE}")
    assert world.consoles.cluster.keys == (), ran.err


def renamed(report):
    return replace(report, label="needed", attributes={**report.attributes, "label": "needed"})


@pytest.mark.parametrize("change", [renamed, lambda report: replace(report, check_value="0x0b0b0b")])
def test_a_reference_that_now_means_something_else_is_not_deleted(run, monkeypatch, change):
    first, second = (replace(twin(number), check_value="0x0a0a0a") for number in (1, 2))
    world = cluster(first, second)

    def lose_connection(*_):
        raise Unreachable("app1", "down")

    with monkeypatch.context() as patch:
        patch.setattr(MemorySession, "delete_key", lose_connection)
        run(world, f"key delete 0x2 {DELETE}")
    world.consoles.cluster.keys = (first, change(second))
    operation = run(world, "operation list -o name").out.split()[0]
    ran = run(world, f"operation resume {operation} --confirm {CLUSTER[-6:]}")
    assert len(world.consoles.cluster.keys) == 2
    assert ran.code == ExitCode.CONFLICT


@pytest.mark.parametrize(
    "keys",
    [
        (twin(1), twin(2, **{"key-length-bytes": 64})),
        (twin(1), twin(2, differing=("verify",), extractable=True)),
        (twin(1), twin(2, "inconsistent", extractable=True), twin(3, extractable=True)),
    ],
    ids=["same flags", "HSMs disagree", "missing"],
)
def test_a_key_is_not_used_if_another_could_answer(run, keys):
    assert "key rename 0x2 NEW" in run(cluster(*keys), f"key mac 0x2 {__file__}").err


def test_a_wrapped_copy_of_a_twin_is_refused_while_planning(run):
    world = cluster(twin(1), twin(2, extractable=True))
    source, target, *_ = world.tokens.held
    assert "key rename 0x2 NEW" in run(world, f"key copy 0x2 --from {source} --to {target} --dry-run").err


def test_a_resumed_rename_sees_a_new_certificate(run, monkeypatch):
    world = cluster(replace(twin(1), manage_quorum=0))

    def lose_connection(*_):
        raise Unreachable("app1", "down")

    with monkeypatch.context() as patch:
        patch.setattr(MemorySession, "set_attribute", lose_connection)
        run(world, f"key rename mac web --confirm {CLUSTER[-6:]}")
    for keys in world.tokens.held.values():
        keys.append(Key(identity=Identity(ObjectClass.CERTIFICATE, b"", b"web"), key_type=""))
    operation = run(world, "operation list -o name").out.split()[0]
    assert "label web is already in use" in run(world, f"operation resume {operation} --confirm {CLUSTER[-6:]}").err


def test_kms_gets_no_twin(run):
    world = cluster(twin(1), twin(2, extractable=True))
    assert "is ambiguous" in run(world, "kms key import --from 0x2 --alias mac --expires never --dry-run").err
