"""The next step for findings that bring none of their own."""

from __future__ import annotations

from hsmctl.aws.cluster import Cluster
from hsmctl.status.rules.cluster_findings import NOT_ACTIVATED_STATES
from hsmctl.status.rules.finding import StatusFinding, StatusSeverity, StatusTopic

KEYS_DIFFER = "Do not delete any copy. Wait 15 min, then :check. Still different? Save :evidence for AWS Support."
NO_ANSWER = ":probe tests the connection from the client hosts, :check tries again"
KEYS_CHANGING = "wait a minute, then :check"
_BY_TOPIC = {
    StatusTopic.STATE: ":cluster shows which HSM fails; if none does, open an AWS Support case",
    StatusTopic.HSM: ":add creates another HSM",
    StatusTopic.KEYS: ":check compares the keys",
    StatusTopic.USERS: ":user shows who differs, :repair makes a user equal on all HSMs",
    StatusTopic.KMS: "KMS needs a connected key store and active HSMs in two zones; :add creates one",
    StatusTopic.CERTIFICATE: ":probe tests whether clients still connect; ask AWS Support about a new certificate",
    StatusTopic.CAPACITY: "this limit cannot be raised: remove what is unused, or use another cluster",
    StatusTopic.TYPE: "test your applications before the time for a rollback ends",
}


def next_step(finding: StatusFinding, cluster: Cluster) -> str:
    """Return what to do about a finding of `hsmctl status`."""
    of_hsm = finding.topic is StatusTopic.HSM and finding.about.startswith("hsm-")
    if of_hsm and finding.severity is StatusSeverity.CRITICAL:
        return f"wait for AWS to replace it, or :replace {finding.about}"
    if finding.fix:
        return finding.fix
    if finding.topic is StatusTopic.STATE and cluster.state in NOT_ACTIVATED_STATES:
        return ":ceremony leads through the initialization"
    if finding.severity is StatusSeverity.PENDING:
        return "wait; :operation shows changes made from here, :timeline those of others"
    if finding.topic is StatusTopic.HSM and finding.about:
        if finding.severity is StatusSeverity.UNKNOWN:
            return "a new HSM publishes metrics after some minutes; :probe tests whether it answers"
        return f"wait for AWS to replace it, or :replace {finding.about}"
    return _BY_TOPIC.get(finding.topic, "")
