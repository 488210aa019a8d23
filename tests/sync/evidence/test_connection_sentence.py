"""The evidence never says that a host reached more HSMs than there are."""

import pytest

from hsmctl.sync.rules.evidence.cluster_evidence import ClusterEvidence


@pytest.mark.parametrize(("connected", "words"), [(2, "2 of 2 HSMs."), (3, "3 HSMs, 2 of them ACTIVE.")])
def test_an_hsm_that_is_not_active_yet_can_be_connected(connected, words):
    evidence = ClusterEvidence(cluster_id="cluster-a", active=("hsm-a", "hsm-b"), host="app1", connected=connected)
    assert evidence.connection_sentence == f"app1 was connected to {words}"
