"""A drill says exactly what did not come back, and deletes what it created and nothing else."""

import json
from contextlib import suppress
from copy import deepcopy
from dataclasses import replace
from datetime import timedelta
from decimal import Decimal
from hashlib import sha256

import pytest
from support.recovery.drill_world import BACKUP, CONFIRM, TEMPORARY, Crash, DrillWorld, reported
from support.schema_check import validate
from support.sync.applications import hold_keys, owned_key, stored_password
from support.world import CLUSTER, HSMS, NOW, REGION, ZONES, lab_context

from hsmctl.aws.cluster import Backup, BackupState
from hsmctl.aws.errors import CloudHsmRefusal
from hsmctl.aws.iam_policy import PolicyRole, PolicyScope, policy
from hsmctl.base.errors import Unreachable
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.change.storage import Hold
from hsmctl.cluster.rules.creation_checks import Quota
from hsmctl.key.admin_login.signing_keys import SigningKeyOpener
from hsmctl.recovery.io.manifest_files import SignedManifest

BEFORE_CREATION, BEFORE_COMPARISON = 4, 22
"""Moments of a crash."""
PAYMENTS_KEY = owned_key(9, "cards", "payments")


@pytest.fixture
def world(tmp_path):
    made = DrillWorld(tmp_path)
    assert made.sign().code == 0
    return made


def crashed(world, moment):
    """The id of a drill that crashed."""
    world.journal.moments_left = moment
    with pytest.raises(Crash):
        world.drill()
    (operation,) = world.open_operations()
    return operation


@pytest.mark.parametrize(("own_file", "hsms"), [(True, 1), (False, 2)])
def test_a_good_backup_passes_with_both_kinds_of_cloudhsm_cli(world, own_file, hsms):
    world.recovery.own_file = own_file
    ran = world.drill("-o", "json")
    assert ran.document["data"]["says"] == "restored 3 users and all 5 keys of crypto_user"
    assert (ran.code, world.plane.bought, world.left()) == (0, 1 + hsms, set())
    validate(ran.document, "backup.drill@1")


def test_the_cost_is_shown_before_the_confirmation(world):
    ran = world.run("backup", "drill", context=replace(lab_context(), price_per_hour=Decimal("1.5")))
    assert "cost: 1 HSM for about 15 min, at 1.50 USD per hour" in ran.err
    assert (ran.code, world.plane.bought) == (2, 0)


def test_the_role_allows_every_call_of_the_plan(world):
    needed = world.drill("--dry-run", "-o", "json").document["data"]["permissions"]
    assert set(needed) <= {action for each in policy(PolicyRole.DRILL, PolicyScope()) for action in each.actions}


@pytest.mark.parametrize(
    ("source", "peer"),
    [("i-01", "10.0.0.9/32"), ("10.1.2.3", "10.1.2.3/32"), ("10.4.0.0/24", "10.4.0.0/24"), ("", "sg-0a1b2c3d")],
)
def test_only_the_client_host_is_allowed_in(world, source, peer):
    world.recovery.instances["i-01"] = REGION
    context = replace(lab_context(), clients=(ClientEntry(name="app1", host="app1", source=source),))
    world.run("backup", "drill", *CONFIRM, context=context)
    assert world.recovery.admitted == {TEMPORARY: [peer]}


def test_every_difference_is_named(world):
    changed = reported(2, check_value="0xffffff"), reported(3, attributes={"extractable": True})
    world.backup.keys = (*changed, reported(4), reported(5))
    del world.backup.users[HSMS[0]]["admin"]
    ran = world.drill()
    assert ran.out.splitlines()[1:5] == [
        "  × user admin: missing in the backup",
        "  × secret-key kek-1 (0x01): missing in the backup",
        "  ≠ secret-key kek-2 (0x02): different key value in the backup",
        "  ~ secret-key kek-3 (0x03): extractable is true in the backup, not false",
    ]
    assert "the manifest is 4 h newer than the backup" in ran.out
    assert (ran.code, world.left()) == (1, set())


def test_no_older_backup_is_advised_if_the_manifest_is_newer_than_the_backup(world):
    older = Backup(backup_id="backup-older", state=BackupState.READY, cluster_id=CLUSTER, created=NOW - timedelta(1))
    world.plane.backup_list += (older,)
    world.backup.keys = world.backup.keys[1:]
    ran = world.drill()
    assert "after the next backup: hsmctl backup drill" in ran.out
    assert "backup-older" not in ran.out


def with_application(folder):
    """A cluster in which the user payments owns a sixth key."""
    world = DrillWorld(folder)
    hold_keys(world, *(owned_key(number, f"kek-{number}", "crypto_user") for number in range(5)), PAYMENTS_KEY)
    world.backup = deepcopy(world.consoles.cluster)
    return world


def test_the_key_of_another_user_that_a_backup_lacks_is_named(tmp_path):
    world = with_application(tmp_path)
    context = replace(lab_context(), passwords={"payments": stored_password(tmp_path, "payments")})
    assert "Covers all 6 keys of 2 crypto users." in world.sign(context=context).out
    assert "keys of payments, whose password" in world.drill().err
    assert world.plane.bought == 0
    world.backup.keys = world.backup.keys[:5]
    ran = world.drill(context=context)
    assert ran.code == 1
    assert "secret-key cards" in ran.out


def test_a_user_that_cannot_log_in_to_the_backup_costs_only_its_keys(tmp_path):
    world = with_application(tmp_path)
    context = replace(lab_context(), passwords={"payments": stored_password(tmp_path, "payments")})
    world.sign(context=context)
    for users in world.backup.users.values():
        users["payments"] = replace(users["payments"], password="an older one")
    ran = world.drill(context=context)
    assert ran.code == 3
    assert "the users and 5 keys were restored, but the keys of payments could not be read" in ran.out


def test_a_manifest_is_signed_without_the_keys_of_a_user_whose_password_is_refused(tmp_path):
    world = with_application(tmp_path)
    ran = world.sign(
        context=replace(lab_context(), passwords={"payments": stored_password(tmp_path, "payments", "wrong")})
    )
    assert ran.code == 6
    assert "Covers 5 of 6 keys. 1 key of payments was not listed (certificates may count as keys)." in ran.out


def test_a_manifest_of_an_earlier_version_is_compared_for_its_one_user(tmp_path):
    world = with_application(tmp_path)
    world.sign("--out", tmp_path / "old.json")
    document = json.loads((tmp_path / "old.json").read_text())
    del document["manifest"]["listed_by"], document["manifest"]["has_all_keys"]
    data = json.dumps(document).encode()
    key = world.hsmctl().use(SigningKeyOpener).open(str(tmp_path / "key.pem"), lambda: None)
    SignedManifest(data, key.sign(sha256(data).digest()), key.public_key).write(tmp_path / "old.json")
    world.estate.keys["hsm-new00000000"] = (6,)
    context = replace(lab_context(), passwords={"payments": stored_password(tmp_path, "payments")})
    ran = world.drill("--manifest", tmp_path / "old.json", context=context)
    assert ran.code == 0
    assert "1 key of payments was compared by count only (certificates may count as keys)." in ran.out
    assert world.backup.attempts == ["crypto_user"]


@pytest.mark.parametrize(
    ("counts", "code", "says"),
    [((9,), 0, "by count only"), ((7,), 1, "2 in the backup, 4 in the manifest"), ((), 0, "not compared")],
)
def test_keys_of_other_users_are_counted(tmp_path, counts, code, says):
    world = with_application(tmp_path)
    world.estate.keys = {**dict.fromkeys(HSMS, (9,)), "hsm-new00000000": counts}
    world.sign()
    ran = world.drill()
    assert ran.code == code
    assert says in ran.out


def test_a_backup_without_an_hsm_fails(world):
    world.plane.full_zones = set(ZONES)
    ran = world.drill()
    assert "failed: AWS could not restore an HSM from it" in ran.out
    assert (ran.code, world.left()) == (1, set())


@pytest.mark.parametrize(("trouble", "says"), [("blocked", "disconnected"), ("misled", "it reports 3 HSMs, not 1")])
def test_a_cluster_that_was_not_read_is_unknown_and_deleted(world, trouble, says):
    setattr(world, trouble, True)
    ran = world.drill()
    assert ran.code == 3
    assert says in ran.out
    assert world.left() == set()


def test_a_password_that_the_backup_refuses_is_tried_once(world):
    users = world.backup.users[HSMS[0]]
    users["crypto_user"] = replace(users["crypto_user"], password="an older one")
    assert (world.drill().code, world.backup.attempts, world.left()) == (3, ["crypto_user"], set())


def test_a_full_quota_is_refused_before_anything_is_bought(world):
    world.recovery.hsm_quota = Quota(3, documented=False)
    assert (world.drill().code, world.plane.bought) == (5, 0)


def test_a_configuration_that_add_cluster_could_lose_is_not_changed(world):
    world.recovery.own_file, world.clients.ids = False, ("",)
    assert "the cluster in that configuration has no ID" in world.drill().err
    assert world.plane.bought == 0


def test_deleting_goes_on_after_errors_of_aws(world):
    world.plane.refusals = (Unreachable("cloudhsm:DeleteHsm"), CloudHsmRefusal("cloudhsm:DeleteHsm refused"))
    assert (world.drill().code, world.left()) == (0, set())


def test_nothing_is_left_or_bought_twice_after_a_crash_at_any_moment(world):
    signed = list(world.journal.written)
    world.drill()
    for moment in range(2, 2 * (len(world.journal.written) - len(signed))):
        again = DrillWorld(world.folder)
        again.journal.written, again.journal.moments_left = list(signed), moment
        with suppress(Crash):
            again.drill()
        code = again.run("operation", "resume", again.journal.written[1]["operation"], *CONFIRM).code
        results = [each["result"].verdict for each in again.journal.written if "result" in each]
        assert (code, results, again.plane.bought, again.left()) == (0, ["passed"], 2, set()), moment


def test_a_resumed_drill_that_fails_exits_with_1(world):
    world.backup.keys = world.backup.keys[1:]
    ran = world.run("operation", "resume", crashed(world, BEFORE_COMPARISON), *CONFIRM)
    assert "kek-1 (0x01): missing in the backup" in ran.err
    assert (ran.code, world.left(), world.open_operations()) == (1, set(), [])


def test_a_cluster_that_somebody_else_restored_meanwhile_stays(world):
    operation = crashed(world, BEFORE_CREATION)
    options = {"hsm_type": "hsm2m.medium", "subnets": ["subnet-a"], "mode": "FIPS", "source_backup": BACKUP}
    other = world.plane.create_cluster(tags={}, **options)
    assert (world.run("operation", "resume", operation, *CONFIRM).code, world.left()) == (0, {other.cluster_id})


@pytest.mark.parametrize(
    ("change", "says"),
    [
        (lambda world: world.plane.held[TEMPORARY].tags.clear(), "its tag hsmctl:drill is not"),
        (lambda world: world.plane.held[TEMPORARY].subnets.update(b="subnet-b"), "several subnets"),
        (lambda world: setattr(world.plane, "region", "eu-west-1"), f"--region {REGION}"),
        (
            lambda world: world.estate.held.update(
                {TEMPORARY: Hold(cluster_id=TEMPORARY, reason="needed", set_at=NOW, set_by="ops")}
            ),
            "on hold",
        ),
    ],
)
def test_in_doubt_the_cluster_stays_and_the_drill_is_open(world, change, says):
    operation = crashed(world, BEFORE_COMPARISON)
    change(world)
    assert says in world.run("operation", "resume", operation, *CONFIRM).err
    assert (len(world.plane.held[TEMPORARY].hsms), world.open_operations()) == (1, [operation])


def test_the_last_backup_of_the_keys_stays(world):
    operation = crashed(world, BEFORE_COMPARISON)
    world.plane.backup_list = ()
    assert "last copy of its keys" in world.run("operation", "resume", operation, *CONFIRM).err
    assert [each.state for each in world.plane.backup_list] == ["ready"]


def test_an_open_drill_is_reported_and_prevents_another(world):
    resume = f"hsmctl operation resume {crashed(world, BEFORE_COMPARISON)}"
    assert f"next: {resume}" in world.run("recovery", "report").out
    assert resume in world.drill().err
    assert resume in world.run("recovery", "clean").err


def test_clean_deletes_only_a_temporary_cluster_also_without_its_journal(world):
    crashed(world, BEFORE_COMPARISON)
    world.journal.written.clear()
    assert f"next: hsmctl recovery clean {TEMPORARY}" in world.run("recovery", "report").out
    assert world.run("recovery", "clean", CLUSTER, *CONFIRM).code == 5
    assert (world.run("recovery", "clean", "--confirm", TEMPORARY[-6:]).code, world.left()) == (0, set())


@pytest.mark.parametrize(
    ("counts", "code", "says"),
    [
        ((1,), 0, "passed: restored 4 users; keys were only counted: 1 in the backup, 1 in the manifest"),
        ((0,), 1, "0 in the backup, 1 in the manifest"),
        ((), 3, "no key was listed or counted"),
    ],
)
def test_a_backup_with_only_the_keys_of_kms_passes_only_on_their_count(tmp_path, counts, code, says):
    world = DrillWorld(tmp_path)
    hold_keys(world, owned_key(9, "backing", "kmsuser"))
    world.backup = deepcopy(world.consoles.cluster)
    world.estate.keys = {**dict.fromkeys(HSMS, (1,)), "hsm-new00000000": counts}
    world.sign()
    ran = world.drill()
    assert ran.code == code
    assert says in " ".join(ran.out.split())


def test_the_temporary_cluster_gets_the_given_tags_but_not_in_place_of_its_own(world):
    for tag in ("Name=mine", "hsmctl:drill=1", "hsmctl:drill-of=1"):
        assert world.drill("--tag", tag).code == 2
    world.journal.moments_left = BEFORE_COMPARISON
    with pytest.raises(Crash):
        world.drill("--tag", "CostCentre=4711")
    tags = world.plane.held[TEMPORARY].tags
    assert (tags["CostCentre"], tags["Name"]) == ("4711", "hsmctl-drill")
