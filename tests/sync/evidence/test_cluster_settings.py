"""Proves that different settings of two clusters are found, and that unread ones are unknown, not equal."""

from dataclasses import replace

import pytest
from support.sync.readings import key, reading

from hsmctl.aws.cluster import Certificates, Cluster, ClusterState
from hsmctl.base.evidence import Grade
from hsmctl.host.rules.mtls import Anchor
from hsmctl.host.rules.user import HsmUser
from hsmctl.sync.rules.evidence.cluster_evidence import ClusterEvidence
from hsmctl.sync.rules.evidence.cluster_settings import (
    ABSENT,
    ComparedSetting,
    SettingKind,
    compare_settings,
    settings_of,
)
from hsmctl.sync.rules.replicas.difference import compare_sides, grade_of_difference
from hsmctl.token.rules.key import MaterialKind

CLUSTER = Cluster(
    cluster_id="cluster-a2b3c4d5e6f",
    state=ClusterState("ACTIVE"),
    region="eu-central-1",
    mode="FIPS",
    backup_retention_days=90,
    certificates=Certificates(cluster="one"),
)
TOLD = ClusterEvidence(
    cluster_id=CLUSTER.cluster_id,
    active=(),
    users=(HsmUser(name="admin", role="admin", locked="false", quorum="enabled"),),
    values={"user": 2},
    anchors=(Anchor(reference="0x01", certificate="pem", coverage="full"),),
    enforcement="none",
)


def unlike(facts: tuple[ComparedSetting, ...]) -> list[tuple[str, str, str | None, str | None]]:
    return [(each.kind, each.name, each.first, each.second) for each in facts if each.same is False]


def test_a_cluster_is_like_itself_and_nothing_is_unknown() -> None:
    facts = compare_settings(settings_of(CLUSTER, TOLD), settings_of(CLUSTER, TOLD))
    assert {each.kind for each in facts} == set(SettingKind)
    assert all(each.same for each in facts)


@pytest.mark.parametrize(
    ("cluster", "told", "expected"),
    [
        ({"mode": "NON_FIPS"}, {}, ("cluster", "mode", "FIPS", "NON_FIPS")),
        ({"backup_retention_days": 7}, {}, ("cluster", "backups kept", "90 days", "7 days")),
        ({}, {"users": ()}, ("user", "admin", "admin, approver enabled", ABSENT)),
        ({}, {"values": {"user": 0}}, ("quorum", "user", "2", "0")),
        ({}, {"values": {"user": None}}, ("quorum", "user", "2", "inconsistent")),
        ({}, {"enforcement": "cluster"}, ("mTLS", "enforcement", "none", "cluster")),
    ],
)
def test_what_one_side_has_otherwise_is_unlike(
    cluster: dict[str, object], told: dict[str, object], expected: tuple[str, str, str, str]
) -> None:
    other = settings_of(replace(CLUSTER, **cluster), replace(TOLD, **told))  # type: ignore[arg-type]
    assert unlike(compare_settings(settings_of(CLUSTER, TOLD), other)) == [expected]


def test_another_ca_and_another_trust_anchor_are_told_by_their_fingerprints() -> None:
    other = replace(CLUSTER, certificates=Certificates(cluster="two"))
    anchor = Anchor(reference="0x01", certificate="other", coverage="full")
    found = unlike(compare_settings(settings_of(CLUSTER, TOLD), settings_of(other, replace(TOLD, anchors=(anchor,)))))
    assert [(kind, second == ABSENT) for kind, _, _, second in found] == [
        ("cluster CA", False),
        ("trust anchor", True),
        ("trust anchor", False),
    ]


@pytest.mark.parametrize("silent", [{}, {"failures": {}}])
def test_what_a_client_host_did_not_tell_is_unknown(silent: dict[str, object]) -> None:
    mute = ClusterEvidence(cluster_id="cluster-b2b3c4d5e6f", active=(), **silent)  # type: ignore[arg-type]
    facts = compare_settings(settings_of(CLUSTER, TOLD), settings_of(CLUSTER, mute))
    assert not unlike(facts)
    assert {each.kind for each in facts if each.same is None} == {
        SettingKind.USER,
        SettingKind.QUORUM,
        SettingKind.ANCHOR,
        SettingKind.MTLS,
    }
    assert {each.kind for each in compare_settings({}, {}) if each.same is None} == set(SettingKind)


def test_other_material_is_proved_by_public_bytes_and_else_reported() -> None:
    def graded(kind: MaterialKind) -> list[Grade]:
        one, other = (key(kind=kind, digest=digest) for digest in (b"one", b"two"))
        return [
            grade_of_difference(row)
            for row in compare_sides(("a", "b"), ([reading("a", one)], [reading("b", other)])).unlike
        ]

    assert graded(MaterialKind.PUBLIC) == [Grade.PROVED]
    assert graded(MaterialKind.CHECK_VALUE) == [Grade.REPORTED]
