"""Each condition of creating and moving a key store and of deleting a KMS key, alone."""

from dataclasses import replace

import pytest
from change.test_every_impact import lose_an_hsm
from support.changes import scenes
from support.changes.meanwhile import connect, happen, interrupt, race
from support.changes.ordinary_world import with_kms
from support.changes.scenes import END, Scene, run
from support.changes.scenes import STORE as WITH_STORE
from support.cluster.plan_world import STORE
from support.world import CLUSTER, HSMS, NOW, made_keys, three_hsms

from hsmctl.app.plans import playbook_of
from hsmctl.aws.cluster import Certificates
from hsmctl.base.errors import Conflict, Unreachable
from hsmctl.base.secret import Source, SourceKind
from hsmctl.change.storage import Hold
from hsmctl.kms.key_reading import KmsKeyReader
from hsmctl.kms.keys import KmsKeys
from hsmctl.kms.rules.importable import can_be_wrapped
from hsmctl.kms.rules.preflight import account_requirements, same_history
from hsmctl.kms.store_checks import StoreChecks
from hsmctl.kms.stores import KeyStores
from hsmctl.token.rules.key import KeyKind, KeySpec

pytest_plugins = ["support.changes.fixtures"]
OURS = replace(three_hsms(), certificates=Certificates(cluster="our certificate"))
CLONE = replace(OURS, cluster_id="cluster-clone")
STRANGER = replace(OURS, cluster_id="cluster-stranger", certificates=Certificates(cluster="another certificate"))
KMS_PLACE = Source(SourceKind.SECRETS_MANAGER, ("hsm/kms",))


@pytest.mark.parametrize(
    ("used", "stores", "allowed"),
    [(OURS, 1, False), (CLONE, 1, False), (STRANGER, 9, True), (STRANGER, 10, False)],
    ids=["this cluster", "a clone", "nine others", "ten others"],
)
def test_a_cluster_and_its_clones_have_one_key_store_and_a_region_ten(used, stores, allowed):
    existing = [replace(STORE, cluster_id=used.cluster_id)] * stores
    requirements = account_requirements(OURS, existing, [OURS, CLONE, STRANGER])
    assert all(requirement.holds for requirement in requirements) is allowed


def test_clusters_without_certificates_are_no_clones():
    assert not same_history(three_hsms(), three_hsms())


@pytest.mark.parametrize("ports", [{"FromPort": 2224}, {"ToPort": 2224}])
@pytest.mark.parametrize("direction", ["IpPermissions", "IpPermissionsEgress"])
def test_the_security_group_must_allow_every_port_in_both_directions(world, direction, ports):
    world.group[direction] = [{**world.group[direction][0], **ports}]
    assert "blocks TCP 2223-2225" in world.run("kms store create orders", 5).err


def test_one_rule_for_all_addresses_among_others_opens_the_security_group(world):
    ssh = {"IpProtocol": "tcp", "FromPort": 22, "ToPort": 2225, "IpRanges": [{"CidrIp": "192.0.2.0/24"}]}
    world.group["IpPermissionsEgress"] = [ssh, {"IpProtocol": "-1", "IpRanges": [{"CidrIp": "0.0.0.0/0"}]}]
    world.run("kms store create orders --dry-run")


def test_a_name_that_is_taken_does_not_replace_the_password_of_kms(world):
    world.connected()
    users = str(world.consoles.cluster.users)
    assert "key store orders exists" in world.run("kms store create orders", 5).err
    assert str(world.consoles.cluster.users) == users


@pytest.fixture
def arn(world):
    """A disabled key that was not used for 30 days."""
    arn = world.connected().data("kms key create --alias invoices")["found"]["arn"]
    world.run("kms key disable invoices")
    world.clock.sleep(31 * 86_400)
    return arn


def state(world, arn):
    return world.client.describe_key(KeyId=arn)["KeyMetadata"]["KeyState"]


@pytest.mark.parametrize("meanwhile", ["not disabled", "on hold"])
def test_a_key_that_was_enabled_or_put_on_hold_after_the_plan_is_not_deleted(world, arn, meanwhile):
    connection = world.hsmctl()
    plan = connection.use(KmsKeys).delete(connection.use(KmsKeyReader).find(arn), 7)
    assert plan.unmet == ()
    if meanwhile == "on hold":
        world.estate.held[CLUSTER] = Hold(cluster_id=CLUSTER, reason="audit", set_at=NOW, set_by="ops")
    else:
        world.client.enable_key(KeyId=arn)
    with pytest.raises(Conflict, match=meanwhile):
        list(connection.operations.apply(plan, playbook_of(connection, "kms")))
    assert state(world, arn) != "PendingDeletion"


@pytest.mark.parametrize("lost", ["lost_requests", "lost_answers"])
def test_an_interrupted_deletion_is_scheduled_once(world, arn, lost):
    delete = f"kms key delete invoices --confirm {arn[-6:]}"
    getattr(world, lost).add("ScheduleKeyDeletion")
    world.run(delete, 3)
    world.resume()
    assert "its state is PendingDeletion" in world.run(f"{delete} --now again", 5).err
    assert [operation for operation, _ in world.requests].count("ScheduleKeyDeletion") == 1


def test_a_key_that_is_neither_in_a_key_store_nor_imported_is_left_alone(world, arn):
    connection = world.hsmctl()
    ordinary = replace(connection.use(KmsKeyReader).find(arn), origin="AWS_KMS")
    with pytest.raises(Conflict, match="neither in a CloudHSM key store nor imported"):
        connection.use(KmsKeys).delete(ordinary, 7)


def test_a_move_is_judged_by_the_backup_of_the_clone_and_no_other(world, arn):
    (old,) = world.plane.backups()
    world.plane.backup_list = (replace(old, backup_id="backup-newer", created=world.clock.now()), old)
    move = "kms store repair --to-cluster cluster-b3c4d5e6f7g --dry-run"
    for backup_id, code in ((old.backup_id, 5), ("backup-newer", 0)):
        world.put(replace(world.cluster, cluster_id="cluster-b3c4d5e6f7g", source_backup_id=backup_id))
        world.run(move, code)


def test_a_host_that_misses_an_hsm_does_not_show_that_kmsuser_can_log_in(world):
    world.change_user()
    world.consoles.cluster.connected.pop()
    assert "connected to 2 of 3 HSMs" in world.run("kms store create orders --ask-password").err


def test_the_admin_logs_in_before_a_connected_key_store_goes_down_for_a_new_password(world):
    repair = "kms store repair --new-password --dry-run"
    assert "1 check that admin can log in" in world.connected().run(repair).out
    world.run("kms store disconnect")
    assert "check that admin can log in" not in world.run(repair).out


def test_a_key_that_cannot_be_wrapped_is_to_be_replaced_by_one_of_its_own_type():
    private, _ = made_keys(KeySpec(kind=KeyKind.RSA, size="3072", label=b"signer", key_id=b"1"))
    assert "key generate RSA --size 3072" in can_be_wrapped(private).fix


@pytest.mark.extended
def test_kmsuser_is_not_created_after_the_host_has_lost_an_hsm(tmp_path):
    with Scene("", world=with_kms).set_up(tmp_path / "world") as world:
        ran = race(world, WITH_STORE[0], "set-kmsuser-password", lose_an_hsm)
    assert "is not connected to all" in ran.err
    assert "kmsuser" not in world.consoles.cluster.users[HSMS[0]]


@pytest.mark.extended
@pytest.mark.parametrize("option", ["", "--ask-password"])
def test_a_password_that_kms_would_refuse_is_not_used(option, tmp_path):
    with Scene("", (scenes._user("kmsuser"),), with_kms).set_up(tmp_path / "world") as world:
        world.context = replace(world.context, passwords={**world.context.passwords, "kmsuser": KMS_PLACE})
        world.stored.secrets["hsm/kms"] = {"AWSCURRENT": "With-dashes-77"}
        ran = run(world, f"{WITH_STORE[0]} {option} {END}")
    assert "KMS needs 8 to 32 letters and digits" in ran.err, ran.err
    assert world.consoles.cluster.users[HSMS[0]]["kmsuser"].password != "With-dashes-77"


@pytest.mark.extended
def test_the_stored_password_of_kmsuser_stays_if_another_user_has_come_to_read_it(tmp_path):
    with Scene("", world=with_kms).set_up(tmp_path / "world") as world:
        places = {**world.context.passwords, "kmsuser": KMS_PLACE}
        world.context = replace(world.context, passwords=places)
        happen(world, WITH_STORE[0])
        before = dict(world.stored.secrets["hsm/kms"])
        ran = race(
            world, "kms store repair --new-password", "set-kmsuser-password", lambda _: places.update(bob=KMS_PLACE)
        )
    assert "the password of bob is also read" in ran.err
    assert world.stored.secrets["hsm/kms"] == before


def test_a_key_store_of_another_cluster_is_not_taken(scene_world):
    scenes.key_store(scene_world)
    with pytest.raises(Conflict, match=f"it uses {CLUSTER}"):
        connect(scene_world).use(StoreChecks).find("orders", "cluster-other000000")


def test_a_key_store_is_neither_connected_nor_disconnected_twice(scene_world):
    scenes.key_store(scene_world)
    (store,) = scene_world.estate.stores
    stores = connect(scene_world).use(KeyStores)
    with pytest.raises(Conflict):
        stores.connect(store, None)
    with pytest.raises(Conflict):
        stores.disconnect(replace(store, state="disconnected"))


@pytest.mark.extended
def test_a_kms_key_is_not_created_again_while_the_first_cannot_be_read(tmp_path, monkeypatch):
    with Scene("", scenes.CONNECTED, with_kms).set_up(tmp_path / "world") as world:
        resume = interrupt(world, "kms key create --alias data", "step-done")
        monkeypatch.setattr(KmsKeyReader, "all", lambda _: ((), {"key": Unreachable("kms:DescribeKey", "no answer")}))
        assert "kms:DescribeKey" in run(world, resume).err
    assert len(world.client.list_keys()["Keys"]) == 1
