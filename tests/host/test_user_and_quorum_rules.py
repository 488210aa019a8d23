"""Each condition of the rules about logins, approvers and approval bundles, alone and at its limit."""

import base64
import json
from dataclasses import replace

import pytest
from support.world import CLUSTER, NOW

from hsmctl.base.errors import Conflict, Denied, UsageError
from hsmctl.host.rules.mtls import admin_problem
from hsmctl.host.rules.quorum import (
    ApprovalBundle,
    QuorumTopic,
    approvers,
    bundle_text,
    check_enough_left,
    check_value,
    parse_bundle,
    spare_warnings,
    token_digest,
)
from hsmctl.host.rules.user import HsmUser, Role, check_may_log_in, check_may_touch, check_name, check_password, find

ADMIN = HsmUser(name="admin", role="admin", locked="false", quorum="enabled", coverage="full")
BUNDLE = ApprovalBundle(
    cluster_id=CLUSTER, service="user", says="delete bob", asked_by="admin", needs=2, expires_at=NOW, token={}
)


def admins(count):
    return [replace(ADMIN, name=f"admin{number}") for number in range(count)]


@pytest.mark.parametrize(
    ("difference", "error"),
    [
        ({"locked": "true"}, Denied),
        ({"locked": "inconsistent"}, Denied),
        ({"locked": "unknown"}, Denied),
        ({"coverage": "inconsistent"}, Denied),
        ({"coverage": "unknown"}, Denied),
        ({"role": "inconsistent"}, Denied),
        ({"role": "crypto-user"}, Conflict),
    ],
)
def test_a_login_that_could_count_as_a_failed_attempt_is_not_tried(difference, error):
    check_may_log_in(ADMIN, Role.ADMIN)
    with pytest.raises(error):
        check_may_log_in(replace(ADMIN, **difference), Role.ADMIN)


@pytest.mark.parametrize("password", ["x" * 7, "x" * 33, "with:colon", "with\nnewline"])
def test_a_password_that_cloudhsm_refuses_is_not_sent(password):
    check_password("x" * 8)
    check_password("x" * 32)
    with pytest.raises(UsageError):
        check_password(password)


@pytest.mark.parametrize("name", ["", "x" * 32, "two words", "alice\n"])
def test_a_name_that_cloudhsm_refuses_is_not_sent(name):
    assert check_name("X" * 31) == "x" * 31
    with pytest.raises(UsageError):
        check_name(name)


def test_a_user_is_found_by_name_in_any_case():
    assert find([*admins(1), ADMIN], "ADMIN") == ADMIN
    with pytest.raises(Conflict, match="no user bob"):
        find([ADMIN], "bob")


@pytest.mark.parametrize(("name", "key_store"), [("app_user", None), ("kmsuser", "orders"), ("kmsuser", "")])
def test_only_the_users_of_aws_cannot_be_changed(name, key_store):
    check_may_touch("alice", key_store=key_store)
    check_may_touch("kmsuser", key_store=None)
    with pytest.raises(Denied):
        check_may_touch(name, key_store=key_store)


def test_another_admin_does_not_stand_in_for_the_user_admin():
    assert admin_problem([*admins(1), ADMIN]) == ""
    assert admin_problem([*admins(1), replace(ADMIN, locked="true")]) == "locked"
    assert admin_problem(admins(1)) == "there is no such user"


@pytest.mark.parametrize(
    "difference", [{"role": "crypto-user"}, {"quorum": ""}, {"quorum": "inconsistent"}, {"coverage": "inconsistent"}]
)
def test_an_approver_is_an_admin_who_is_registered_on_every_hsm(difference):
    assert approvers([ADMIN, replace(ADMIN, name="bob", **difference)]) == ("admin",)


def test_as_many_approvers_as_the_largest_quorum_must_remain():
    values = {"user": 2, "quorum": 3}
    check_enough_left(admins(4), values, "admin0")
    with pytest.raises(Conflict, match="leaves 2 approvers for a quorum of 3"):
        check_enough_left(admins(3), values, "admin0")


def test_a_locked_approver_counts_only_for_the_change_of_another_locked_one():
    first, second, third = admins(3)
    locked_second = replace(second, locked="true")
    check_enough_left([replace(first, locked="true"), locked_second, third], {"user": 2}, first.name)
    with pytest.raises(Conflict) as refusal:
        check_enough_left([first, locked_second, third], {"user": 2}, first.name)
    assert f"user unlock {second.name}" in refusal.value.hint


@pytest.mark.parametrize(
    ("count", "value", "name", "warns"),
    [(3, 2, "admin0", True), (4, 2, "admin0", False), (2, 2, "bob", False), (1, 0, "admin0", False)],
)
def test_a_change_warns_if_no_approver_is_to_spare(count, value, name, warns):
    assert bool(spare_warnings(admins(count), {"user": value}, name)) is warns


@pytest.mark.parametrize("values", [{"user": 2}, {"user": None, "quorum": 2}], ids=["too few", "disputed"])
def test_only_the_loss_of_an_approver_is_refused(values):
    check_enough_left(admins(2), values, "bob")
    with pytest.raises(Conflict):
        check_enough_left(admins(2), values, "admin0")


@pytest.mark.parametrize("value", [-1, 9])
def test_a_quorum_value_is_at_most_eight(value):
    check_value(admins(10), {"user": 0}, QuorumTopic.USER, 8)
    with pytest.raises(UsageError):
        check_value(admins(10), {"user": 0}, QuorumTopic.USER, value)


def test_a_service_that_the_cluster_lacks_gets_no_quorum():
    with pytest.raises(Conflict, match="no quorum service cluster"):
        check_value(admins(3), {"user": 0}, QuorumTopic.CLUSTER, 2)


def test_a_quorum_can_be_lowered_or_switched_off_when_approvers_are_short():
    check_value(admins(3), {"user": 3}, QuorumTopic.USER, 2)
    check_value(admins(3), {"user": 3, "quorum": 3}, QuorumTopic.USER, 1)
    with pytest.raises(Conflict, match="needs 4 registered approvers"):
        check_value(admins(3), {"user": 3, "quorum": 3}, QuorumTopic.USER, 2)


def test_two_signatures_of_one_approver_count_once():
    bundle = (
        BUNDLE.with_signature("ann", "admin", b"1")
        .with_signature("bob", "admin", b"2")
        .with_signature("ann", "admin", b"3")
    )
    assert bundle.signers == ("bob", "ann")


@pytest.mark.parametrize("text", [base64.b64encode(bytes(31)).decode(), "not base64"])
def test_only_a_sha256_digest_is_signed(text):
    with pytest.raises(UsageError):
        token_digest(text)


@pytest.mark.parametrize("signatures", [{}, [{"username": "ann"}, "bob"], [{"username": "ann"}, {"username": 7}]])
def test_a_bundle_with_a_damaged_signature_is_refused(signatures):
    with pytest.raises(UsageError, match="not an approval bundle"):
        parse_bundle(bundle_text(replace(BUNDLE, token={"signatures": signatures})))


def test_a_bundle_of_a_later_format_is_refused():
    with pytest.raises(Conflict, match="its format is 2"):
        parse_bundle(json.dumps({**json.loads(bundle_text(BUNDLE)), "v": 2}))
