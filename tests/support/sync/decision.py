"""The decision about last copies, from single facts."""

from datetime import timedelta

from support.sample_cluster import NOW, three_hsms

from hsmctl.aws.metrics import Sample
from hsmctl.sync.rules.removing.decision import RemovalCounts, RemovalDecision


def decide(leaving_id, evidence, counts=None, **facts):
    defaults = {"cluster": three_hsms(), "failed_ids": (), "now": NOW, "observations": (), "problems": ()}
    return RemovalDecision(counts={leaving_id: counts or RemovalCounts()}, evidence=evidence, **defaults | facts)


def copies_at_risk(leaving_id, evidence, counts=None, **facts):
    return list(decide(leaving_id, evidence, counts, **{"searched": ()} | facts).copies_at_risk(NOW))


def minutely(*values):
    """Counts that end now."""
    return [Sample(NOW - timedelta(minutes=len(values) - number), value) for number, value in enumerate(values, 1)]
