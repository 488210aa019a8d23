"""Checks and advice for a cluster that serves only a KMS key store."""

import re
import shlex
from dataclasses import replace

import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from support.cluster.plan_world import STORE
from support.healthy.shaped_world import ShapedWorld
from support.healthy.shapes import SHAPES
from support.world import CLUSTER

from hsmctl.base.errors import Denied, ExitCode
from hsmctl.base.secret import Secret
from hsmctl.connection.adapters import login_gate
from hsmctl.token.login import Login
from hsmctl.token.rules.replica import Replica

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


def test_a_lasting_gap_leads_to_aws_support_or_a_dismissal(world):
    lose_key(world, minutes=25)
    ran = world.run("sync", "check", "--require-keys")
    assert ran.code == ExitCode.NO
    assert next_command(ran.out)[:2] == ["sync", "evidence"]
    assert "hsmctl sync dismiss" in ran.out
    assert "hsm replace" not in ran.out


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


@pytest.mark.parametrize(("stores", "advice"), [((STORE,), "kms store repair"), ((), "user unlock kmsuser")])
def test_the_audit_unlocks_kmsuser_with_a_command_that_is_allowed(world, stores, advice):
    world.estate.stores = stores
    world.contents.each(lambda users: users.update(kmsuser=replace(users["kmsuser"], failures=5)))
    assert f"hsmctl {advice}" in world.run("posture", "check", "--rule", "US-05").out


def pass_login_gate(world: ShapedWorld, user: str) -> None:
    connection = world.hsmctl(world.context, folder=world.folder)
    gate = login_gate(connection, connection.breaker)
    with gate(Replica.implied(CLUSTER), Login(user, Secret("the first one")), world.clock.monotonic() + 60):
        pass


@pytest.mark.parametrize("state", ["connected", "connecting", "failed"])
def test_kmsuser_does_not_log_in_while_kms_may_use_it(world, state):
    world.estate.stores = (replace(STORE, state=state),)
    with pytest.raises(Denied, match="KMS uses it"):
        pass_login_gate(world, "KmsUser")


@pytest.mark.parametrize("change", [{"state": "disconnected"}, {"cluster_id": "cluster-another2345"}])
def test_kmsuser_logs_in_if_no_key_store_uses_it(world, change):
    world.estate.stores = (replace(STORE, **change),)
    pass_login_gate(world, "kmsuser")


def test_unknown_key_stores_stop_only_the_login_of_kmsuser(world):
    world.estate.stores_error = Denied("kms:DescribeCustomKeyStores")
    pass_login_gate(world, "billing")
    with pytest.raises(Denied, match="KMS may be using it"):
        pass_login_gate(world, "kmsuser")
