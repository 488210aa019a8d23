"""A hint names the section in which a setting applies to one cluster, without hiding that cluster's other settings."""

from dataclasses import replace

import pytest
from support.world import lab_context

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.aws.cluster_section import own_section, unmatched_sections
from hsmctl.base.settings.entries import ClusterEntry
from hsmctl.base.settings.hints import ClusterSection

ORDERS = Cluster(cluster_id="cluster-a", state=ClusterState.ACTIVE, region="eu-central-1", tags={"Name": "orders"})
COPY = replace(ORDERS, cluster_id="cluster-b")
BY_ID = ClusterSection("cluster-a")
BY_NAME = ClusterSection("orders")


def section_of(cluster, others, *sections):
    context = replace(lab_context(), cluster=dict.fromkeys(sections, ClusterEntry()))
    return own_section(context, cluster, lambda: (cluster, *others))


@pytest.mark.parametrize(
    ("sections", "others", "expected"),
    [
        pytest.param([], [COPY], BY_ID, id="no section"),
        pytest.param(["orders"], [], BY_NAME, id="a section by name"),
        pytest.param(["orders", "cluster-a"], [], BY_ID, id="both sections"),
        pytest.param(["orders"], [COPY], ClusterSection("cluster-a", like="orders"), id="same name"),
        pytest.param(["orders", "cluster-b"], [COPY], BY_NAME, id="the copy has its own section"),
        pytest.param(["orders"], [replace(COPY, state=ClusterState.DELETED)], BY_NAME, id="the copy is deleted"),
        pytest.param(["orders", "test"], [replace(COPY, tags={"Name": "test"})], BY_NAME, id="another name"),
    ],
)
def test_the_section_applies_to_this_cluster_alone(sections, others, expected):
    assert section_of(ORDERS, others, *sections) == expected


def test_a_tag_does_not_lead_to_the_section_of_the_cluster_with_that_id():
    assert section_of(replace(ORDERS, tags={"Name": "cluster-b"}), [], "cluster-b") == BY_ID


def test_a_section_by_name_that_no_cluster_uses_is_mentioned():
    context = replace(lab_context(), cluster=dict.fromkeys(["orders", "cluster-a"], ClusterEntry()))
    (warning,) = unmatched_sections(context, [ORDERS])
    assert "cluster.orders was not used, because cluster.cluster-a applies" in warning
    assert unmatched_sections(context, [ORDERS, COPY]) == ()
