"""Keys of a key store: their life, their backing keys in the cluster, and their use."""

from dataclasses import replace
from datetime import timedelta

import pytest
from support.command_run import hsmctl
from support.sample_cluster import aes
from support.world import CLUSTER, HSMS, NOW

from hsmctl.aws.cluster import HsmState
from hsmctl.cluster.rules.cloudtrail_event import CloudTrailEvent
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.lab.aws.protocol import AwsError

DAY = 86_400


@pytest.fixture
def arn(world):
    return world.connected().data("kms key create --alias invoices --tag team=billing")["found"]["arn"]


def state(world):
    return world.data("kms key list")["entries"][0]["key"]["state"]


def backing(world, code=0):
    return [entry["backing"] for entry in world.data("kms key list --compare", code)["entries"]]


def test_a_key_is_deleted_only_when_disabled_unused_and_not_on_hold(world, arn):
    delete = f"kms key delete invoices --confirm {arn[-6:]}"
    world.client.encrypt(KeyId=arn, Plaintext=b"x")
    assert "is not disabled" in world.run(delete, 5).err
    assert "last use: Encrypt" in world.run(f"kms key disable {arn}").err
    assert "was used in the last 30 days" in world.run(delete, 5).err
    world.clock.sleep(31 * DAY)
    world.denied.add("GetKeyLastUsage")
    assert "cannot check" in world.run(delete, 5).err
    world.denied.clear()
    world.run(delete)
    assert "kms key undelete" in world.run("kms key enable invoices", 5).err
    world.run("kms key undelete alias/invoices")
    assert state(world) == "Disabled"
    world.run(f"sync hold set {CLUSTER} --reason audit")
    assert "on hold" in world.run(delete, 5).err
    world.run("kms key enable invoices")
    assert state(world) == "Enabled"


@pytest.mark.parametrize("lost", ["lost_requests", "lost_answers"])
@pytest.mark.parametrize("operation", ["CreateKey", "CreateAlias"])
def test_an_interrupted_creation_makes_exactly_one_key(operation, lost, world, arn):
    getattr(world, lost).add(operation)
    world.run("kms key create --alias second", 3)
    world.resume()
    aliases = [entry["key"]["aliases"] for entry in world.data("kms key list")["entries"]]
    assert aliases == [["alias/invoices"], ["alias/second"]]


def test_a_missing_backing_key_is_named_only_if_the_whole_cluster_was_seen(world, arn):
    cluster = world.consoles.cluster
    assert backing(world) == ["present"]
    cluster.keys = cluster.keys[:1]
    assert backing(world, 6) == ["unknown"]  # an admin may not list other users' keys; only the count can tell
    world.estate.keys = {hsm_id: [1.0, 1.0] for hsm_id in HSMS}
    assert backing(world, 1) == ["missing"]
    cluster.connected.remove(HSMS[0])
    assert backing(world, 6) == ["unknown"]
    *active_hsms, last_hsm = world.cluster.hsms
    world.put(replace(world.cluster, hsms=(*active_hsms, replace(last_hsm, state=HsmState.DEGRADED))))
    assert backing(world, 6) == ["unknown"]  # the DEGRADED HSM does not stand in for the one that is not reached
    assert "kmsuser" not in cluster.attempts


def test_a_missing_backing_key_stays_a_problem_until_a_whole_comparison_finds_it(world, arn):
    cluster = world.consoles.cluster
    all_keys = cluster.keys
    cluster.keys = all_keys[:1]
    world.estate.keys = {hsm_id: [1.0, 1.0] for hsm_id in HSMS}
    assert backing(world, 1) == ["missing"]
    cluster.connected.remove(HSMS[0])
    assert backing(world, 6) == ["unknown"]
    assert "invoices has lost its backing key" in hsmctl(world, "status").out
    cluster.connected.add(HSMS[0])
    cluster.keys = all_keys
    assert backing(world) == ["present"]
    assert "backing key" not in hsmctl(world, "status").out


@pytest.fixture
def keys_before_loss(world, arn):
    cluster = world.consoles.cluster
    all_keys = cluster.keys
    cluster.keys = all_keys[:1]
    world.estate.keys = {hsm_id: [1.0, 1.0] for hsm_id in HSMS}
    assert backing(world, 1) == ["missing"]
    return all_keys


def test_a_lost_backing_key_is_not_back_until_every_hsm_was_asked(world, keys_before_loss):
    world.consoles.cluster.keys = keys_before_loss
    world.consoles.cluster.connected.remove(HSMS[0])
    assert backing(world, 6) == ["present"]
    assert "invoices has lost its backing key" in hsmctl(world, "status").out


def test_a_lost_backing_key_stays_a_problem_while_its_kms_key_cannot_be_read(world, keys_before_loss):
    world.denied.add("DescribeKey")
    backing(world, 6)
    assert "invoices has lost its backing key" in hsmctl(world, "status").out


def test_an_unreadable_other_key_does_not_keep_a_loss_open(world, keys_before_loss):
    world.consoles.cluster.keys = keys_before_loss
    other_id = world.data("kms key create --alias second")["found"]["arn"].rpartition("/")[2]
    answer = world.kms.answer

    def deny_other_key(call):
        if other_id.encode() in call.body:
            raise AwsError("AccessDeniedException", "its key policy does not allow it")
        return answer(call)

    world.kms.answer = deny_other_key
    assert backing(world, 6) == ["present", "unknown"]
    assert "backing key" not in hsmctl(world, "status").out


def test_the_deletion_of_its_kms_key_ends_the_loss_of_a_backing_key(world, arn, keys_before_loss):
    world.run(f"kms key delete invoices --days 7 --now test --confirm {arn[-6:]}")
    world.clock.sleep(8 * DAY)
    world.run("kms key list --compare")
    assert "backing key" not in hsmctl(world, "status").out


def test_a_dismissed_backing_key_is_no_problem_after_the_next_comparison(world, arn):
    world.consoles.cluster.keys = world.consoles.cluster.keys[:1]
    world.estate.keys = {hsm_id: [1.0, 1.0] for hsm_id in HSMS}
    backing(world, 1)
    world.run("sync dismiss key-store --reason retired")
    assert backing(world, 1) == ["missing"]
    assert "backing key" not in hsmctl(world, "status").out


def test_a_backing_key_is_an_orphan_only_if_kms_says_that_its_key_is_gone(world, arn):
    world.consoles.cluster.keys += (ReportedKey(reference="0x02", label=arn.replace(":eu-central-1:", ":us-west-2:")),)
    world.denied.add("DescribeKey")
    assert backing(world, 6) == ["unknown", "elsewhere"]
    world.denied.clear()
    world.run(f"kms key delete invoices --days 7 --now test --confirm {arn[-6:]}")
    world.run("kms store disconnect")
    world.clock.sleep(8 * DAY)
    assert backing(world, 1) == ["orphan", "elsewhere"]


def test_a_backing_key_is_not_changed_in_the_cluster(world, arn):
    for held in world.tokens.held.values():
        held.append(aes(arn))
    for line in (f"delete {arn} --now x", f"disable {arn}", f"rename {arn} other"):
        assert "belongs to KMS" in world.run(f"key {line}", 5).err


def test_usage_counts_the_cryptographic_calls_of_this_key_and_says_how_far_it_saw(world, arn):
    def event(name, key=arn, error=""):
        at = NOW - timedelta(hours=1)
        return CloudTrailEvent(event_id="", at=at, name=name, service="kms", who="app", error=error, mentions={key})

    world.trail.events = [
        event("Decrypt"),
        event("Decrypt", error="DisabledException"),
        event("DescribeKey"),
        event("Encrypt", "other"),
    ]
    (row,) = world.data("kms key usage invoices")["callers"]
    assert (row["who"], row["operation"], row["calls"], row["refused"]) == ("app", "Decrypt", 2, 1)
    world.trail.cut = True
    assert f"1 since {NOW - timedelta(hours=1):%Y-%m-%d %H:%M}" in world.run("kms key usage invoices", 6).out


def test_bad_input_is_named(world, arn):
    for line, code, says in (
        ("create --alias invoices", 5, "alias/invoices exists"),
        ("create --alias aws/s3", 2, "invalid alias"),
        (f"create --policy {world.context.customer_ca}", 2, "it is not JSON"),
        (f"create --policy {world.folder}", 2, str(world.folder)),
        ("create shop", 5, "no key store shop: this region has orders"),
        ("disable invoice", 5, "no KMS key alias/invoice"),
        ("undelete invoices", 5, "its state is Enabled"),
        ("import --from k --expires 6m", 2, "not a time such as 90d"),
        ("import --from k --expires soon", 2, "not a time such as 90d"),
        ("import --from k --expires never --into invoices --alias b", 2, "are for new keys"),
    ):
        assert says in world.run(f"kms key {line}", code).err
