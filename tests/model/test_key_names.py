"""On a SoftHSM token, labels work after any sequence of changes to keys."""

import pytest
from support.key.chain_walk import ChainWalk
from support.key.key_sites import token_site
from support.key.name_walk import walk

pytestmark = pytest.mark.extended


@pytest.mark.parametrize("seed", [0, 1, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(2, 30))])
def test_what_is_encrypted_decrypts_and_what_is_signed_verifies(tmp_path, seed):
    with token_site(tmp_path) as site:
        successes = walk(site, seed, steps=60)
    assert successes["decrypt"]
    assert successes["verify"]


@pytest.mark.parametrize("seed", [0, 1, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(2, 30))])
def test_no_key_loses_its_name_certificate_or_chain_unannounced(tmp_path, seed):
    with token_site(tmp_path) as site:
        done = ChainWalk(site, seed).run(steps=20)
    assert done["hint"]
