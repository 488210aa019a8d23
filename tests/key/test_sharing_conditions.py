"""Each condition of sharing and unsharing a key, alone and at its limit."""

from __future__ import annotations

from dataclasses import replace

import pytest

from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import HsmUser
from hsmctl.key.rules.share_checks import SharingWanted, key_approvers, key_checks, user_check

ANN, BOB, EVE = (
    HsmUser(name=name, role="crypto-user", locked="false", quorum="enabled", coverage="full")
    for name in ("ann", "bob", "eve")
)
KEY = ReportedKey(reference="0x01", label="data", coverage="full", owners={"ann": "full"}, shared={"bob": "full"})
SHARE = SharingWanted(users=("eve",), shared=True, bundle="approve.json")
UNSHARE = SharingWanted(users=("bob",), shared=False, bundle="approve.json")


@pytest.mark.parametrize(
    ("user", "may_share", "may_unshare"),
    [
        (BOB, True, True),
        (ANN, False, False),
        (replace(BOB, role="admin"), False, False),
        (replace(BOB, coverage="inconsistent"), False, True),
    ],
    ids=["another crypto user", "the owner", "an admin", "missing on an HSM"],
)
def test_a_key_is_shared_with_another_crypto_user_who_is_on_every_hsm(user, may_share, may_unshare):
    assert user_check(user, "ann", shared=True).holds is may_share
    assert user_check(user, "ann", shared=False).holds is may_unshare


def test_only_registered_users_of_a_key_approve_for_it():
    assert key_approvers(KEY, [ANN, replace(BOB, quorum="inconsistent"), EVE]) == ("ann",)


@pytest.mark.parametrize(
    ("changes", "wanted", "allowed"),
    [
        ({"owners": {"eve": "full"}}, UNSHARE, False),
        ({"coverage": "inconsistent"}, SHARE, False),
        ({"manage_quorum": None}, SHARE, False),
        ({"manage_quorum": 2}, SHARE, True),
        ({"manage_quorum": 3}, SHARE, False),
        ({"manage_quorum": 2}, replace(SHARE, bundle=""), False),
        ({"manage_quorum": 2}, replace(SHARE, users=("bob",), bundle=""), True),
        ({"manage_quorum": 2}, replace(SHARE, users=("bob", "eve"), bundle=""), False),
        ({"manage_quorum": 2}, UNSHARE, False),
        ({"use_quorum": 2}, UNSHARE, False),
        ({"use_quorum": 3}, SHARE, True),
        ({"use_quorum": 2, "shared": {"bob": "full", "eve": "full"}}, UNSHARE, True),
    ],
)
def test_the_owner_changes_the_sharing_of_a_whole_key_if_enough_approvers_remain(changes, wanted, allowed):
    checks = key_checks(replace(KEY, **changes), "ann", wanted, [ANN, BOB, EVE])
    assert all(check.holds for check in checks) is allowed
