"""A finding that many rows share gets its complete command once for each cluster."""

from dataclasses import dataclass

from hsmctl.base.command import SAME_CLUSTER, Command, ShellContext
from hsmctl.cli.suggestions import with_runnable_commands


@dataclass
class Finding:
    fix: str


@dataclass
class Row:
    cluster_id: str
    findings: list[Finding]


def test_a_shared_finding_stays_shared_only_within_a_cluster():
    shared = Finding(Command("net probe", cluster=SAME_CLUSTER))
    rows = [Row(cluster_id, [shared]) for cluster_id in ("cluster-a", "cluster-b", "cluster-a")]
    first, other, second = (row.findings[0] for row in with_runnable_commands(rows, ShellContext(), None))
    assert first is second
    assert first.fix == "hsmctl net probe cluster-a"
    assert other.fix == "hsmctl net probe cluster-b"
