"""Which keys and users are replicated to a clone, and what refuses that."""

from dataclasses import replace

import pytest
from support.world import three_hsms

from hsmctl.aws.cluster import Certificates, ClusterState, Hsm, HsmState
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import HsmUser
from hsmctl.key.rules.replication import (
    ClusterContent,
    check_admin,
    check_clusters,
    check_reached,
    check_users,
    chosen_keys,
    is_replicated,
    obstacles,
)

USER = HsmUser(name="ops", role="crypto-user", locked="false", coverage="full")
KEY = ReportedKey(
    reference="0x01",
    label="data",
    object_class="secret-key",
    coverage="full",
    owners={"ops": "full"},
    attributes={"encrypt": True},
)
SOURCE = ClusterContent(
    cluster=replace(three_hsms(), certificates=Certificates(cluster="our certificate")),
    host="app1",
    connected=3,
    users={"ops": USER},
    user_approvals=0,
    keys={"0x01": KEY},
)
CLONE = replace(SOURCE, cluster=replace(SOURCE.cluster, cluster_id="cluster-clone"), keys={})


def holding(content, *keys):
    return replace(content, keys={key.reference: key for key in keys})


def with_cluster(content, **changes):
    return replace(content, cluster=replace(content.cluster, **changes))


def met(preconditions):
    return all(precondition.holds for precondition in preconditions)


@pytest.mark.parametrize(
    ("source", "clone"),
    [
        (SOURCE, with_cluster(CLONE, certificates=Certificates(cluster="another certificate"))),
        (with_cluster(SOURCE, certificates=Certificates()), with_cluster(CLONE, certificates=Certificates())),
        (SOURCE, with_cluster(CLONE, state=ClusterState.DEGRADED)),
        (replace(SOURCE, connected=2), CLONE),
    ],
    ids=["a stranger", "no certificates", "not active", "source not reached"],
)
def test_both_clusters_are_active_clones_and_the_source_is_reached(source, clone):
    assert met(check_clusters(SOURCE, CLONE))
    assert not met(check_clusters(source, clone))


@pytest.mark.parametrize(
    "difference", [{"differing": ("encrypt",)}, {"coverage": "inconsistent"}, {"shared": {"app": "inconsistent"}}]
)
def test_a_key_that_differs_within_the_source_is_not_replicated(difference):
    assert obstacles([KEY], SOURCE, CLONE) == {}
    assert "0x01" in obstacles([replace(KEY, **difference)], SOURCE, CLONE)


@pytest.mark.parametrize(
    "difference", [{"attributes": {"encrypt": False}}, {"owners": {"app": "full"}}, {"shared": {"app": "full"}}]
)
def test_a_copy_that_differs_is_neither_counted_nor_overwritten(difference):
    clone = holding(CLONE, replace(KEY, **difference))
    assert not is_replicated(KEY, clone)
    assert "0x01" in obstacles([KEY], SOURCE, clone)


def test_a_copy_that_an_hsm_of_the_clone_lacks_is_completed():
    clone = holding(CLONE, replace(KEY, coverage="inconsistent"), replace(KEY, reference="0x02"))
    assert is_replicated(KEY, holding(CLONE, KEY))
    assert not is_replicated(KEY, clone)
    assert obstacles([KEY], SOURCE, clone) == {}


@pytest.mark.parametrize(
    ("label", "source_has_it", "refused"), [("data", False, True), ("data", True, False), ("", False, False)]
)
def test_only_a_labelled_key_of_the_clone_alone_takes_the_name(label, source_has_it, refused):
    key = replace(KEY, label=label)
    namesake = replace(key, reference="0x02")
    source = holding(SOURCE, key, namesake) if source_has_it else SOURCE
    assert bool(obstacles([key], source, holding(CLONE, namesake))) is refused


@pytest.mark.parametrize(
    ("chosen_class", "other_class", "check_value", "taken_along"),
    [
        ("private-key", "public-key", "0xabcdef", True),
        ("private-key", "public-key", "", False),
        ("private-key", "private-key", "0xabcdef", False),
        ("public-key", "public-key", "0xabcdef", False),
    ],
)
def test_only_the_public_key_of_a_chosen_private_key_is_taken_along(
    chosen_class, other_class, check_value, taken_along
):
    chosen = replace(KEY, object_class=chosen_class, check_value=check_value)
    other = replace(chosen, reference="0x02", label="other", object_class=other_class)
    stranger = replace(other, reference="0x03", label="stranger", check_value="0x123456")
    taken = chosen_keys([chosen, other, stranger], lambda keys: [key for key in keys if key.identity.label == b"data"])
    assert taken == ([chosen, other] if taken_along else [chosen])


@pytest.mark.parametrize(
    ("difference", "allowed_on_the_clone"),
    [({"role": "admin"}, False), ({"coverage": "inconsistent"}, False), ({"locked": "inconsistent"}, True)],
)
def test_an_owner_is_a_crypto_user_on_every_hsm(difference, allowed_on_the_clone):
    users = {"ops": replace(USER, **difference)}
    assert met(check_users(["ops"], SOURCE, replace(CLONE, users=users))) is allowed_on_the_clone
    assert not met(check_users(["ops"], replace(SOURCE, users=users), replace(CLONE, users={})))
    assert not met(check_users(["nobody"], SOURCE, CLONE))


@pytest.mark.parametrize(
    "clone",
    [
        replace(CLONE, user_approvals=2),
        replace(CLONE, user_approvals=None),
        with_cluster(CLONE, hsm_type="hsm1.medium"),
    ],
    ids=["a quorum", "a disputed quorum", "an older type"],
)
def test_a_clone_that_cannot_take_users_matters_only_if_it_lacks_one(clone):
    assert met(check_users(["ops"], SOURCE, clone))
    assert met(check_users(["ops"], SOURCE, replace(CLONE, users={})))
    assert not met(check_users(["ops"], SOURCE, replace(clone, users={})))


@pytest.mark.parametrize("difference", [{"role": "crypto-user"}, {"locked": "true"}, {"mfa": "enabled"}])
def test_the_admin_must_be_able_to_log_in_with_a_password_alone(difference):
    admin = replace(USER, name="admin", role="admin")
    assert check_admin("admin", replace(SOURCE, users={"admin": admin})).holds
    assert not check_admin("admin", replace(SOURCE, users={"admin": replace(admin, **difference)})).holds
    assert not check_admin("admin", SOURCE).holds


def test_a_degraded_hsm_of_the_clone_does_not_stand_in_for_an_active_one():
    hsms = (*three_hsms().hsms, Hsm(hsm_id="hsm-d", state=HsmState.DEGRADED, address="10.0.0.4"))
    assert not check_reached(with_cluster(CLONE, hsms=hsms)).holds
    assert check_reached(replace(with_cluster(CLONE, hsms=hsms), connected=4)).holds
    assert met(check_clusters(with_cluster(SOURCE, hsms=hsms), CLONE))
