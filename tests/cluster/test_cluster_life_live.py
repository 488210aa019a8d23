"""A cluster from its creation to its deletion; after each stage, applications could start on all of its hosts."""

import pytest
from support.forked_runs import hsmctl
from support.lab.cluster_life import life

pytestmark = pytest.mark.extended


def test_applications_find_their_key_after_every_stage() -> None:
    with life(hsmctl) as cluster:
        cluster.live()
