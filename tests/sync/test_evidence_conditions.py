"""Each condition of the verdict on a cluster's evidence, alone and at its limit."""

from __future__ import annotations

from dataclasses import replace

import pytest

from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import HsmUser
from hsmctl.sync.rules.cluster_evidence import KEY_METRIC, ClusterEvidence
from hsmctl.sync.rules.cluster_verdict import judge

USER = HsmUser(name="ops_cu", role="crypto-user", locked="false", coverage="full")
KEY = ReportedKey(reference="0x01", label="db-kek", coverage="full", owners={"ops_cu": "full"})
HEALTHY = ClusterEvidence(
    cluster_id="cluster-a",
    active=("hsm-1", "hsm-2"),
    counts={KEY_METRIC: {"hsm-1": 1, "hsm-2": 1}},
    host="app1",
    connected=2,
    users=(USER,),
    anchors=(),
    values={"user": 0},
    as_user="ops_cu",
    keys=(KEY,),
    total=1,
)


def judged(**changes):
    return judge(replace(HEALTHY, **changes))


@pytest.mark.parametrize(
    "gap",
    [
        {"connected": 1},
        {"connected": None},
        {"total": 2},
        {"counts": {}},
        {"counts": {KEY_METRIC: {"hsm-1": 1, "hsm-2": 2}}},
        {"keys": None},
    ],
    ids=["an HSM unconnected", "connections unknown", "listing cut short", "no counts", "more counted", "no keys"],
)
def test_the_scope_is_full_only_if_every_key_was_seen_on_every_hsm(gap):
    assert judged().full_scope
    assert not judged(**gap).full_scope


@pytest.mark.parametrize(
    "attribute",
    ["check-value", "modulus", "public-exponent", "ec-point", "curve", "key-type", "class", "key-length-bytes"],
)
def test_each_part_of_a_key_value_makes_it_a_different_key(attribute):
    report = judged(keys=(replace(KEY, differing=(attribute,)),))
    assert (report.verdict, report.findings[0].cause) == ("not in sync", "different")
