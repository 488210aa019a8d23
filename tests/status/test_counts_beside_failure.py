"""A failed HSM reports no counts, so the last minute that all HSMs share can be out of date."""

from datetime import timedelta

import pytest
from support.world import CLUSTER, HSMS, NOW, three_hsms

from hsmctl.aws.metrics import Sample
from hsmctl.base.evidence import Ok
from hsmctl.status.rules.facts import Facts
from hsmctl.status.rules.status import cluster_status
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC, ClusterEvidence
from hsmctl.sync.rules.evidence.cluster_verdict import judge


@pytest.mark.parametrize(("later_count", "is_called_equal"), [(15, True), (14, False)])
def test_counts_are_called_equal_only_while_the_working_hsms_agree(later_count, is_called_equal):
    failed, first, second = HSMS
    shared = Sample(NOW - timedelta(minutes=3), 15)
    series = {failed: [shared], first: [shared, Sample(NOW, 15)], second: [shared, Sample(NOW, later_count)]}
    evidence = ClusterEvidence(
        cluster_id=CLUSTER,
        active=HSMS,
        at=NOW,
        counts={KEY_METRIC: dict.fromkeys(HSMS, 15)},
        series={KEY_METRIC: series},
    )
    unhealthy = Ok({failed: [Sample(NOW, 1)]})
    status = cluster_status(Facts(cluster=three_hsms(), at=NOW, unhealthy=unhealthy, coverage=Ok(judge(evidence))))
    assert any("15 token keys on each" in finding.says for finding in status.findings) is is_called_equal
