"""Guards inside steps, which only a change of the world after the last check reaches."""

import json
from dataclasses import replace

import pytest
from change.test_every_impact import lose_an_hsm
from support.changes import scenes
from support.changes.meanwhile import BeforeRecord, Pause, connect, happen, interrupt
from support.changes.ordinary_world import with_kms
from support.changes.scenes import BACKUP, COPY, END, ON_ALPHA, ON_BETA, REMOVE, STORE, RealTokens, Scene, real, run
from support.integration.service_world import ServiceWorld
from support.key.clones import CLONE
from support.routine.jobs import Job
from support.world import CLUSTER, HSMS, ZONES

from hsmctl.app.plans import playbook_of
from hsmctl.aws.cluster import HsmState
from hsmctl.base.errors import Conflict, Denied, ExitCode
from hsmctl.base.secret import Source, SourceKind
from hsmctl.cluster.io.backups import AwsBackups
from hsmctl.cluster.rules.backup import sharing_policy

pytestmark = pytest.mark.extended
REPLICATE = f"key copy data --replicate --from {CLUSTER} --to {CLONE}"
KMS_PLACE = Source(SourceKind.SECRETS_MANAGER, ("hsm/kms",))


def race(world, line, action, cause):
    """Run a command, and let something happen when the checks before its step with this action have passed."""
    steps = run(world, f"{line} --dry-run --json").document["data"]["steps"]
    actions = [step["action"] for step in steps]
    assert action in actions, actions
    return run(world, line, BeforeRecord("step-started", actions.index(action) + 1, lambda: happen(world, cause)))


def test_an_hsm_stays_if_the_other_one_of_its_zone_has_just_gone(tmp_path):
    def lose_the_other(world):
        scenes._change_cluster(world, hsms=world.plane.held[CLUSTER].hsms[:3])

    add = f"hsm add --zone {ZONES[0]} --update-clients"
    with Scene("", (scenes.hosts_follow, add, lambda world: world.clock.sleep(3600))).set_up(tmp_path / "w") as world:
        ran = race(world, REMOVE, "delete-hsm", lose_the_other)
    assert "fewer would remain than planned" in ran.err
    assert HSMS[0] in [hsm.hsm_id for hsm in world.plane.held[CLUSTER].hsms]


def test_a_repair_buys_nothing_for_an_hsm_that_is_back(world):
    scenes.hosts_follow(world)
    world.estate.sick.add(HSMS[0])
    ran = run(world, f"{scenes.REPLACE} --repair", Pause(world.estate.sick.clear))
    assert f"{HSMS[0]} is back" in ran.err
    assert len(world.plane.held[CLUSTER].hsms) == 3


def test_no_hsm_is_deleted_after_aws_has_just_begun_to_replace_another(tmp_path):
    world = Job("remove", ()).prepare(tmp_path, shares_state=False)
    ran = race(world, REMOVE, "delete-hsm", lambda world: world.plane.begin_replacement(CLUSTER, HSMS[1]))
    assert "AWS has begun to replace another HSM" in ran.err, ran.err
    assert world.orders.hsms[0].state is HsmState.ACTIVE


def test_a_restriction_that_a_backup_has_just_got_is_not_dropped(world):
    backups = connect(world).use(AwsBackups)
    arn = world.plane.backup_list[0].arn
    policy = json.loads(sharing_policy(arn, ["111111111111"]))
    policy["Statement"][0]["Condition"] = {"Bool": {"aws:MultiFactorAuthPresent": "true"}}
    line = f"backup share {BACKUP} --with 444455556666"
    ran = race(world, line, "share-backup", lambda _: backups.share(arn, json.dumps(policy)))
    assert "restrictions that hsmctl would drop" in ran.err
    assert json.loads(backups.policy(arn)) == policy


def test_a_password_stays_if_another_user_has_come_to_read_it(world):
    world.context = replace(world.context, passwords=dict(world.context.passwords))
    places = world.context.passwords
    before = world.consoles.cluster.users[HSMS[0]]["ann"]
    ran = race(world, f"user change-password ann {END}", "change-password", lambda _: places.update(bob=places["ann"]))
    assert "the password of bob is also read" in ran.err
    assert world.consoles.cluster.users[HSMS[0]]["ann"] == before


def test_kmsuser_is_not_created_after_the_host_has_lost_an_hsm(tmp_path):
    with Scene("", world=with_kms).set_up(tmp_path / "world") as world:
        ran = race(world, STORE[0], "set-kmsuser-password", lose_an_hsm)
    assert "is not connected to all" in ran.err
    assert "kmsuser" not in world.consoles.cluster.users[HSMS[0]]


@pytest.mark.parametrize("option", ["", "--ask-password"])
def test_a_password_that_kms_would_refuse_is_not_used(option, tmp_path):
    with Scene("", (scenes._user("kmsuser"),), with_kms).set_up(tmp_path / "world") as world:
        world.context = replace(world.context, passwords={**world.context.passwords, "kmsuser": KMS_PLACE})
        world.stored.secrets["hsm/kms"] = {"AWSCURRENT": "With-dashes-77"}
        ran = run(world, f"{STORE[0]} {option} {END}")
    assert "KMS needs 8 to 32 letters and digits" in ran.err, ran.err
    assert world.consoles.cluster.users[HSMS[0]]["kmsuser"].password != "With-dashes-77"


def test_the_stored_password_of_kmsuser_stays_if_another_user_has_come_to_read_it(tmp_path):
    with Scene("", world=with_kms).set_up(tmp_path / "world") as world:
        places = {**world.context.passwords, "kmsuser": KMS_PLACE}
        world.context = replace(world.context, passwords=places)
        happen(world, STORE[0])
        before = dict(world.stored.secrets["hsm/kms"])
        ran = race(
            world, "kms store repair --new-password", "set-kmsuser-password", lambda _: places.update(bob=KMS_PLACE)
        )
    assert "the password of bob is also read" in ran.err
    assert world.stored.secrets["hsm/kms"] == before


def test_a_key_is_not_replicated_beside_a_new_namesake(tmp_path):
    with Scene("", world=scenes.clones).set_up(tmp_path / "world") as world:
        ran = race(world, REPLICATE, "replicate-keys", scenes.label_in_clone)
    assert "another key" in ran.err
    assert "data" not in world.consoles.sent


def test_a_replication_is_not_confirmed_by_a_part_of_the_clone(tmp_path):
    with Scene("", world=scenes.clones).set_up(tmp_path / "world") as world:
        ran = race(world, REPLICATE, "compare-clone", lambda world: world.consoles.clone.connected.discard(HSMS[0]))
    assert ran.code != ExitCode.OK
    assert "every HSM of" in ran.err.rpartition("hsmctl: ")[2]


def test_the_old_key_stays_enabled_if_its_successor_is_gone(world):
    happen(world, "key share data --with ann")
    line = "key rotate data --label new --disable-old"
    step_count = len(run(world, f"{line} --dry-run --json").document["data"]["steps"])
    keys = world.tokens.held[CLUSTER]
    ran = run(world, line, BeforeRecord("step-done", step_count - 1, keys.pop))
    assert "the new key no longer exists" in ran.err
    assert "encrypt" in keys[0].attributes


@pytest.mark.usefixtures("_real_tokens")
def test_a_copy_gets_no_name_that_was_just_taken(tmp_path):
    with Scene("", (f"{ON_ALPHA} --id 01",), real).set_up(tmp_path / "world") as world:
        ran = race(world, f"{COPY} --allow-duplicate --confirm beta", "copy-key", f"{ON_BETA} --id 01")
    assert "has an object with the same class, id and label" in ran.err
    assert len(RealTokens.held["beta"].inventory().keys) == 1


@pytest.mark.usefixtures("_real_tokens")
def test_a_copy_that_answers_a_challenge_differently_is_deleted(tmp_path, monkeypatch):
    beta = RealTokens.held["beta"]
    prove = beta.prove
    with Scene("", (ON_ALPHA,), real).set_up(tmp_path / "world") as world:
        monkeypatch.setattr(beta, "prove", lambda nonce, *keys, **how: prove(bytes(len(nonce)), *keys, **how))
        ran = run(world, f"{COPY} --confirm beta")
    assert "the copy has another key value" in ran.err
    assert not beta.inventory().keys


@pytest.mark.usefixtures("_real_tokens")
def test_a_plan_of_an_earlier_release_copies_no_key_of_an_hsm_to_a_software_token(tmp_path, monkeypatch):
    alpha = RealTokens.held["alpha"].objects
    facts = replace(alpha.describe(), manufacturer="Thales", model="Luna", library="Thales")
    with Scene("", (ON_ALPHA,), real).set_up(tmp_path / "world") as world:
        resume = interrupt(world, f"{COPY} --confirm beta")
        record = world.journal.written[-1]
        record["plan"] = replace(record["plan"], preconditions=())  # they name the serial numbers too
        (step,) = record["plan"].steps
        del step.inputs["from_token"], step.inputs["to_token"]
        monkeypatch.setattr(alpha, "describe", lambda: facts)
        ran = run(world, resume)
    assert "keys of an HSM are not copied to software tokens" in ran.err, ran.err
    assert not RealTokens.held["beta"].inventory().keys


@pytest.mark.usefixtures("_real_tokens")
def test_a_copied_public_key_keeps_no_right_that_the_target_has_added(tmp_path, monkeypatch):
    beta = RealTokens.held["beta"].objects
    create = beta.create
    generate = "key generate ec --label data --for sign --extractable --on alpha"
    with Scene("", (generate,), real).set_up(tmp_path / "world") as world:
        monkeypatch.setattr(beta, "create", lambda template: create({**template, "wrap": True}))
        happen(world, f"{COPY} --confirm beta")
    assert ["wrap" in key.attributes for key in beta.find({"label": b"data"})] == [False, False]


@pytest.mark.parametrize(
    ("change", "why"), [({"manage_quorum": 2}, "too few approvers"), ({"coverage": "inconsistent"}, "inconsistent")]
)
def test_a_rotation_checks_the_new_key_before_it_renames_it(world, change, why):
    def change_new_key(world):
        cluster = world.consoles.cluster
        cluster.changes[cluster.keys[-1].reference] = change

    ran = race(world, "key rotate data --rename-old old", "rename-new-key", change_new_key)
    assert why in ran.err, ran.err
    assert world.tokens.held[CLUSTER][-1].identity.label != b"data"


def test_no_certificate_is_replaced_during_a_hold(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in ("ca-key.pem", "ca-cert.pem", "renewed.pem"):
        (tmp_path / name).touch(0o600)
        (tmp_path / name).write_bytes(scenes._files()[name])
    world = ServiceWorld(tmp_path)
    with world.real.stack:
        for line in scenes.WITH_CERTIFICATE:
            world.do(line)
        world.as_cloudhsm()
        world.do(scenes.HOLD)
        assert "on hold" in world.do("key cert import renewed.pem --key ca --replace", ExitCode.CONFLICT).err


@pytest.fixture
def operation(world):
    interrupt(world, f"user delete ann {END}")
    return connect(world).operations.all()[-1]


@pytest.mark.parametrize(("place", "error"), [({"account": "9" * 12}, Denied), ({"region": "us-west-2"}, Conflict)])
def test_an_operation_is_not_reviewed_in_another_account_or_region(world, operation, place, error):
    connection = connect(world)
    foreign = replace(operation, plan=replace(operation.plan, **place))
    with pytest.raises(error, match=next(iter(place.values()))):
        connection.operations.review(foreign, playbook_of(connection, "user"))


def test_an_operation_that_was_resumed_meanwhile_is_not_abandoned(world, operation):
    interrupt(world, f"operation resume {operation.operation_id} {END}", "step-done")
    with pytest.raises(Conflict, match="resumed meanwhile"):
        connect(world).operations.abandon(operation.operation_id, "stale", seen=operation)
