"""Checks and advice for a cluster that serves only a KMS key store."""

from __future__ import annotations

import re
import shlex
from dataclasses import replace

import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from support.healthy.shaped_world import ShapedWorld
from support.healthy.shapes import SHAPES

from hsmctl.base.errors import ExitCode

ONLY_KMS = SHAPES["only-key-store"]


@pytest.fixture
def world(tmp_path) -> ShapedWorld:
    return ShapedWorld(ONLY_KMS, tmp_path)


def lose_key(world: ShapedWorld, minutes: int) -> None:
    first, *others = world.contents.hsms
    world.estate.keys |= {hsm_id: [1.0] * 30 for hsm_id in others}
    world.estate.keys[first] = [1.0] * (30 - minutes) + [0.0] * minutes


def next_command(output: str) -> list[str]:
    return shlex.split(re.search(r"next: hsmctl (.*)", output)[1])


def test_no_login_of_kmsuser_is_advised(world):
    ran = world.run("sync", "check")
    assert "add a crypto user" not in ran.out + ran.err


def test_another_crypto_user_must_still_be_listed(tmp_path):
    world = ShapedWorld(replace(ONLY_KMS, has_other_team=True), tmp_path)
    assert world.run("sync", "check", "--require-keys").code == ExitCode.PARTIAL


def test_without_counts_the_keys_are_not_checked(world):
    world.estate.keys |= {hsm_id: [] for hsm_id in world.contents.hsms}
    assert world.run("sync", "check", "--require-keys").code != ExitCode.OK


def test_an_exporter_checks_the_cluster(world, tmp_path):
    file = tmp_path / "hsmctl.prom"
    world.run("metrics", "write", str(file), "--sync-every", "5m")
    assert "hsmctl_last_key_check_time_seconds{" in file.read_text()


def test_a_new_gap_is_shown_with_the_time_to_check_again(world):
    lose_key(world, minutes=2)
    assert "Check again at" in world.run("sync", "check", "--all-clusters").out


def test_a_lasting_gap_leads_to_the_steps_for_a_missing_key(world):
    lose_key(world, minutes=25)
    ran = world.run("sync", "check", "--require-keys")
    assert ran.code == ExitCode.NO
    assert next_command(ran.out)[:3] == ["sync", "hold", "set"]


def test_kmsuser_is_repaired_through_its_key_store(world):
    world.contents.each(lambda users: users.update(kmsuser=replace(users["kmsuser"], failures=5)))
    assert next_command(world.run("sync", "check").out)[:3] == ["kms", "store", "repair"]


def test_a_manifest_asks_for_a_crypto_user_to_be_created(world, tmp_path):
    key = tmp_path / "signer.pem"
    key.touch(0o600)
    key.write_bytes(
        rsa.generate_private_key(65537, 2048).private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    )
    assert "hsmctl user create" in world.run("recovery", "manifest", "--sign", str(key)).err
