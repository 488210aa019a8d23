"""A copy is not different for attributes that it cannot have."""

from dataclasses import replace

import pytest
from support.sync.applications import owned_key
from support.world import NOW

from hsmctl.base.evidence import Ok
from hsmctl.sync.rules.listing.hsm_listings import as_key
from hsmctl.sync.rules.replicas.comparison import compare
from hsmctl.token.rules.replica import Inventory, Reading, Replica

COPY = as_key(owned_key(1, "signer", "ops", key_type="ec", object_class="private-key"))


@pytest.mark.parametrize(
    ("cluster_ids", "attribute", "agrees"),
    [
        (("", ""), "local", True),
        (("", ""), "always_sensitive", True),
        (("", ""), "copyable", False),
        (("", "cluster-a"), "copyable", True),
        (("", "cluster-a"), "decrypt", True),
        (("", "cluster-a"), "sign", False),
        (("cluster-a", "cluster-a"), "local", False),
    ],
)
def test_an_attribute_that_only_the_original_has(cluster_ids, attribute, agrees):
    keys = (replace(COPY, attributes=COPY.attributes | {attribute}), COPY)
    readings = [
        Reading(Replica(name=name, cluster_id=cluster_id), Ok(Inventory(keys=(key,), taken_at=NOW, user="ops")))
        for name, cluster_id, key in zip(("main", "spare"), cluster_ids, keys, strict=True)
    ]
    assert compare(readings).rows[0].agrees is agrees
