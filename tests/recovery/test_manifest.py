"""Only a healthy cluster gets a manifest, only an unchanged one is used, and keys are paired one by one."""

from dataclasses import replace
from datetime import timedelta

import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from support.recovery.drill_world import DrillWorld, reported
from support.world import CLUSTER, HSMS, NOW, lab_context

from hsmctl.base.errors import Denied, ExitCode
from hsmctl.recovery.manifests import Manifests
from hsmctl.recovery.rules.manifest import differences, key_entries

POINT = "04" + "ab" * 64


@pytest.mark.parametrize(
    "spoil",
    [
        lambda world: world.consoles.cluster.connected.remove(HSMS[1]),
        lambda world: world.consoles.cluster.users[HSMS[1]].pop("admin"),
        lambda world: setattr(world.consoles.cluster, "keys", (reported(1, coverage="inconsistent"),)),
        lambda world: setattr(world.estate, "keys_error", Denied("cloudwatch:GetMetricData denied")),
    ],
)
def test_a_cluster_that_was_not_seen_healthy_gets_no_manifest(tmp_path, spoil):
    world = DrillWorld(tmp_path)
    spoil(world)
    assert "could not be confirmed healthy" in world.sign().err
    ran = world.drill()
    assert (ran.code, world.plane.bought, world.open_operations()) == (ExitCode.CONFLICT, 0, [])
    assert "could not be confirmed healthy" in ran.err


def test_a_manifest_needs_its_signer_its_user_and_its_bytes(tmp_path):
    file, elsewhere = tmp_path / "manifest.json", DrillWorld(tmp_path / "other")
    here = DrillWorld(tmp_path)
    here.sign("--out", file)
    assert (here.run("posture", "verify", file).code, elsewhere.run("posture", "verify", file).code) == (0, 6)
    words = ("backup", "drill", "--dry-run", "--manifest", file, "--signer", f"{file}.pem")
    assert elsewhere.run(*words).code == elsewhere.run("posture", "verify", file, "--key", f"{file}.pem").code == 0
    assert "its signing key" in elsewhere.run(*words[:-2]).err
    ran = elsewhere.run(*words, context=replace(lab_context(), user="bob"))
    assert ran.code == ExitCode.CONFLICT
    assert "whose password the context does not have" in ran.out
    file.write_text(file.read_text().replace("kek-1", "kek-9"))
    assert "it was modified" in elsewhere.run(*words).err


def test_an_ec_key_signs_a_manifest_that_a_restore_test_accepts(tmp_path):
    world, key = DrillWorld(tmp_path), tmp_path / "ec.pem"
    key.touch(0o600)
    private_key = ec.generate_private_key(ec.SECP384R1())
    key.write_bytes(private_key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
    assert world.run("recovery", "manifest", "--sign", key, "--out", tmp_path / "copy").code == 0
    assert world.run("posture", "verify", tmp_path / "copy").code == 0
    assert world.drill("--manifest", tmp_path / "copy").code == 0


def copying(world, seconds):
    """A new key reaches the last HSM after this time."""
    cluster, sleep = world.consoles.cluster, world.clock.sleep
    complete = (*cluster.keys, reported(6))
    cluster.keys = (*cluster.keys, reported(6, coverage="inconsistent"))

    def copy_meanwhile(pause):
        sleep(pause)
        if world.clock.monotonic() >= seconds:
            cluster.keys = complete

    world.clock.sleep = copy_meanwhile


@pytest.mark.parametrize("was_listed", [False, True])
def test_a_key_that_is_being_copied_is_waited_for(tmp_path, was_listed):
    """Only after an earlier listing is the key known to be new."""
    world = DrillWorld(tmp_path)
    if was_listed:
        world.run("sync", "check", "--via", "login")
    copying(world, 10)
    assert world.sign("-o", "json").document["data"]["keys"] == 6
    assert world.clock.monotonic() < 20


@pytest.mark.parametrize(("options", "longest"), [((), 60), (("--timeout", "20s"), 20)])
def test_the_wait_for_a_key_ends_with_the_refusal(tmp_path, options, longest):
    world = DrillWorld(tmp_path)
    copying(world, 1000)
    ran = world.sign(*options)
    assert ran.code == ExitCode.CONFLICT
    assert "kek-6" in ran.err
    assert longest / 2 < world.clock.monotonic() <= longest


def test_a_key_that_every_hsm_has_had_is_not_waited_for(tmp_path):
    world = DrillWorld(tmp_path)
    world.run("sync", "check", "--via", "login")
    world.consoles.cluster.keys = (reported(1, coverage="inconsistent"), *world.consoles.cluster.keys[1:])
    assert world.sign().code == ExitCode.CONFLICT
    assert world.clock.monotonic() < 3


@pytest.mark.parametrize("is_copying", [False, True])
def test_no_other_problem_is_waited_for(tmp_path, is_copying):
    world = DrillWorld(tmp_path)
    if is_copying:
        copying(world, 10)
    world.consoles.cluster.users[HSMS[1]].pop("admin")
    assert world.sign().code == ExitCode.CONFLICT
    assert world.clock.monotonic() < 3


def test_a_copy_replaces_an_earlier_one_and_never_the_signing_key(tmp_path):
    world = DrillWorld(tmp_path)
    assert [world.sign("--out", tmp_path / name).code for name in ("copy", "copy", "key.pem", "key")] == [0, 0, 2, 2]
    assert "PRIVATE KEY" in (tmp_path / "key.pem").read_text()


def test_the_last_manifest_before_the_backup_is_chosen(tmp_path):
    world = DrillWorld(tmp_path)
    first = world.sign("-o", "name").out.strip()
    world.clock.sleep(100)
    second = world.sign("-o", "name").out.strip()
    nearest = world.hsmctl(folder=tmp_path).use(Manifests).nearest
    assert [str(nearest(CLUSTER, NOW + timedelta(seconds=at))) for at in (-1, 99, 100)] == [first, first, second]


@pytest.mark.parametrize(
    ("then", "now", "found"),
    [
        ([reported(1, label="a"), reported(2, label="a")], [reported(2, label="a")], ["missing 0x01"]),
        ([reported(1), reported(1, reference="0x09")], [reported(1)], ["missing 0x09"]),
        ([reported(1)], [reported(1, reference="0x09")], []),
        ([reported(1)], [reported(2, label="kek-1")], ["different 0x01"]),
        ([reported(1)], [reported(1, label="old")], ["attributes 0x01"]),
        ([reported(1, check_value="")], [reported(1, check_value="", reference="0x09")], ["missing 0x01"]),
        (
            [reported(1, attributes={"modulus": "0xaa"})],
            [reported(1, attributes={"modulus": "0xbb"})],
            ["different 0x01"],
        ),
        (
            [reported(1, attributes={"ec-point": f"0x{POINT}", "id": ""})],
            [reported(1, attributes={"ec-point": f"0x0441{POINT}", "id": "0x", "newer": True})],
            [],
        ),
        ([reported(1, token=False)], [], []),
    ],
)
def test_keys_are_paired_one_by_one(then, now, found):
    seen, _ = differences(key_entries(then), key_entries(now))
    assert [f"{each.mismatch} {each.reference}" for each in seen] == found
