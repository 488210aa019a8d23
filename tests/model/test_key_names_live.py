"""The random walk over the labels of keys, on a cluster."""

import pytest
from support.key.chain_walk import ChainWalk
from support.key.key_sites import cluster_site
from support.key.name_walk import walk

pytestmark = pytest.mark.extended


@pytest.mark.time_limit(1800)  # about a hundred commands
@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(2, 6))])
def test_labels_work_after_any_sequence_of_changes(seed):
    with cluster_site() as site:
        successes = walk(site, seed, steps=25)
    assert successes["decrypt"] + successes["verify"]


@pytest.mark.time_limit(1800)  # about sixty commands
@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(1, 3))])
def test_no_key_loses_its_name_certificate_or_chain_to_a_colleague(seed):
    with cluster_site() as site:
        done = ChainWalk(site, seed, colleague="other").run(steps=2 if seed == 0 else 8)
    assert done["namesake"]
