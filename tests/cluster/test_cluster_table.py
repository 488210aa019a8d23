"""A hint names the table in which a setting applies to one cluster, without hiding that cluster's other settings."""

from __future__ import annotations

from dataclasses import replace

import pytest
from support.world import lab_context

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.base.settings.entries import ClusterEntry
from hsmctl.cluster.cluster_table import own_table

ORDERS = Cluster(cluster_id="cluster-a", state=ClusterState.ACTIVE, region="eu-central-1", tags={"Name": "orders"})
COPY = replace(ORDERS, cluster_id="cluster-b")
BY_ID = "[context.prod.cluster.cluster-a]"
BY_NAME = "[context.prod.cluster.orders]"


def table_of(cluster, others, *tables, context_name="prod"):
    context = replace(lab_context(), name=context_name, cluster=dict.fromkeys(tables, ClusterEntry()))
    return own_table(context, cluster, lambda: (cluster, *others))


@pytest.mark.parametrize(
    ("tables", "others", "expected"),
    [
        pytest.param([], [COPY], BY_ID, id="no table"),
        pytest.param(["orders"], [], BY_NAME, id="a table by name"),
        pytest.param(["orders", "cluster-a"], [], BY_ID, id="both tables"),
        pytest.param(["orders"], [COPY], f"{BY_ID}, a new table that starts as a copy of {BY_NAME}", id="same name"),
        pytest.param(["orders", "cluster-b"], [COPY], BY_NAME, id="the copy has its own table"),
        pytest.param(["orders"], [replace(COPY, state=ClusterState.DELETED)], BY_NAME, id="the copy is deleted"),
        pytest.param(["orders", "test"], [replace(COPY, tags={"Name": "test"})], BY_NAME, id="another name"),
    ],
)
def test_the_table_applies_to_this_cluster_alone(tables, others, expected):
    assert table_of(ORDERS, others, *tables) == expected


def test_a_tag_does_not_lead_to_the_table_of_the_cluster_with_that_id():
    assert table_of(replace(ORDERS, tags={"Name": "cluster-b"}), [], "cluster-b") == BY_ID


def test_names_are_quoted_as_toml_needs():
    cluster = replace(ORDERS, tags={"Name": "orders eu"})
    assert table_of(cluster, [], "orders eu", context_name="prod.eu") == '[context."prod.eu".cluster."orders eu"]'
