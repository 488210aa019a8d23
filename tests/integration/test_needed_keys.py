"""The key and the user of an integration are not taken away by another command."""

import pytest
from support.token.softhsm_token import USER
from support.world import CLUSTER, NOW

from hsmctl.change.rules.plan import Plan, Step
from hsmctl.integration.rules.deletion_warnings import guard_services

APPLY = f"integration apply web --product nginx --server-name a.test --key tls --self-signed --crypto-user {USER}"
BREAKS = ("key delete tls --pair --now unused", "key rename tls other", "key set tls id=0a0b", "key set tls sign=false")


def failed_checks(world, action, cluster_id=None, key_label="", *, is_redundant=False, **inputs):
    step = Step(action=action, says="", inputs=inputs, key_label=key_label)
    plan = Plan(
        title="", region="", account="", made_at=NOW, cluster_id=cluster_id, steps=(step,), is_redundant=is_redundant
    )
    return [check.why for check in guard_services(plan, world.journal.summary).unmet]


def key_of(world, label):
    identity = next(key.identity for key in world.real["alpha"].inventory().keys if key.identity.label == label)
    return {"class": "private-key", "id": identity.key_id.hex(), "label": label.hex(), "material": ""}


@pytest.mark.parametrize("line", [*BREAKS, "key rotate tls --rename-old old"])
@pytest.mark.parametrize("way_on", ["integration apply web --key ca --self-signed", "integration remove web"])
def test_a_key_in_use_keeps_its_name_until_the_server_has_given_it_up(world, line, way_on):
    world.do(APPLY)
    refused = world.do(f"{line} --dry-run", 5).out
    assert "the integration web on app1 uses the key tls" in refused
    assert " ".join(way_on.split()[:3]) in refused
    world.do(f"{line} --dry-run --allow-break unused")
    world.do(f"{way_on} --confirm p1-web")
    world.do(f"{line} --dry-run")


@pytest.mark.parametrize(
    "line",
    [
        "key disable tls",
        "key set tls decrypt=false",
        "key rotate tls --label next",
        "key delete 'pkcs11:object=tls;type=public' --now x",
    ],
)
def test_other_changes_of_a_key_in_use_go_on(world, line):
    world.do(APPLY)
    world.do(f"{line} --dry-run")


def test_a_copy_of_the_key_elsewhere_may_be_deleted(world):
    world.do(APPLY)
    key = key_of(world, b"tls")
    assert failed_checks(world, "delete-key", on="alpha", **key)
    assert not failed_checks(world, "delete-key", on="beta", **key)
    assert not failed_checks(world, "delete-key", CLUSTER, on="alpha", **key)


def test_a_server_that_has_moved_needs_nothing_in_its_old_place(world):
    world.do(APPLY)
    world.as_cloudhsm()
    world.do(f"integration apply web --cluster {CLUSTER} --confirm p1-web")
    key = key_of(world, b"tls")
    assert failed_checks(world, "delete-key", CLUSTER, on="alpha", **key)
    assert not failed_checks(world, "delete-key", on="alpha", **key)


def test_the_user_of_a_server_is_not_deleted(world):
    world.as_cloudhsm()
    world.do(APPLY)
    assert failed_checks(world, "delete-user", CLUSTER, name=USER)
    assert not failed_checks(world, "delete-user", CLUSTER, name="other")
    assert not failed_checks(world, "change-password", CLUSTER, name=USER)


@pytest.mark.parametrize(("label", "user", "count"), [("tls", USER, 1), ("tls", "other", 0), ("ca", USER, 0)])
def test_the_key_of_a_server_stays_shared_with_its_user(world, label, user, count):
    world.as_cloudhsm()
    world.do(APPLY)
    assert len(failed_checks(world, "unshare-key", CLUSTER, label, with_user=user)) == count


def test_a_plan_that_changes_nothing_stops_no_service(world):
    world.as_cloudhsm()
    world.do(APPLY)
    assert not failed_checks(world, "unshare-key", CLUSTER, "tls", is_redundant=True, with_user=USER)


def test_a_master_key_of_oracle_is_not_deleted(world):
    key = {"class": "secret-key", "id": "01", "label": b"ORACLE.TDE.HSM.MK.06".hex(), "material": ""}
    (why,) = failed_checks(world, "delete-key", on="alpha", **key)
    assert "master key of Oracle TDE" in why
