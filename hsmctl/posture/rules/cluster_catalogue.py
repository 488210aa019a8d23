"""The rules about availability and backups: what is required, why, how to fix it, and its source."""

from __future__ import annotations

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.findings import Severity
from hsmctl.posture.rules.rule import rule

_CRITICAL, _HIGH, _MEDIUM, _LOW = Severity
_AVAILABILITY = (
    rule(
        "AV-01",
        _CRITICAL,
        "the cluster and all its HSMs should be healthy",
        "fewer HSMs carry the load, and keys have fewer copies",
        Command("status", cluster=SAME_CLUSTER),
        "CloudHSM user guide, best practices for cluster management",
    ),
    rule(
        "AV-02",
        _HIGH,
        "HSMs should be in at least two AZs",
        "if the only AZ fails, no key can be used",
        Command("hsm add", cluster=SAME_CLUSTER),
        "CloudHSM user guide, best practices for cluster management; NIST SP 800-53 CP-6",
    ),
    rule(
        "AV-03",
        _CRITICAL,
        "keys, users and policies should be the same on every HSM",
        "requests fail on some HSMs, and a key may exist only once",
        Command("sync check", cluster=SAME_CLUSTER),
        "CloudHSM user guide, inconsistent values",
    ),
    rule(
        "AV-04",
        _MEDIUM,
        "the cluster should not be close to any limit",
        "new keys, users or connections will be refused",
        Command("status", cluster=SAME_CLUSTER, options={"-o": "wide"}),
        "CloudHSM user guide, quotas; NIST SP 800-53 CP-2",
    ),
    rule(
        "AV-05",
        _CRITICAL,
        "the cluster's KMS key stores should be connected",
        "data that KMS encrypted with them cannot be decrypted",
        Command("kms store list", cluster=None),
        "KMS developer guide, AWS CloudHSM key stores",
    ),
    rule(
        "AV-06",
        _HIGH,
        "registered clients should reach every HSM",
        "a client that reaches only some HSMs fails when those do",
        Command("net explain", cluster=SAME_CLUSTER),
        "NIST SP 800-53 SC-7, CP-8",
    ),
    rule(
        "AV-07",
        _LOW,
        "there should be no unfinished operations or forgotten holds",
        "the cluster is not in its intended state",
        Command("operation list", cluster=None),
        "NIST SP 800-53 CM-3",
    ),
    rule(
        "AV-08",
        _MEDIUM,
        "two HSMs should remain if any one AZ fails",
        "clients can use a key only while it is on at least two HSMs",
        "",
        "CloudHSM user guide, best practices for cluster management",
    ),
    rule(
        "AV-09",
        _HIGH,
        "client hosts should have a supported SDK, the right addresses and CA, and safe settings",
        "a client may fail after its next start, or use a key that only one HSM has",
        Command("client check", cluster=SAME_CLUSTER),
        "CloudHSM user guide, best practices for application integration; NIST SP 800-53 CM-6, SI-2",
    ),
    rule(
        "AV-10",
        _HIGH,
        "a new cluster should be initialized within a day",
        "anyone who may call InitializeCluster can become its owner",
        Command("cluster init run", cluster=SAME_CLUSTER),
        "NIST SP 800-53 IA-5",
    ),
    rule(
        "AV-11",
        _LOW,
        "the cluster should have owner and environment tags",
        "in an incident it is unclear whom to call",
        "",
        "NIST SP 800-53 CM-8",
    ),
)
_BACKUP = (
    rule(
        "BK-01",
        _HIGH,
        "there should be a backup from the last 26 hours",
        "keys that are newer than the backup are lost with the cluster",
        Command("hsm add", cluster=SAME_CLUSTER),
        "CloudHSM user guide, backups; NIST SP 800-53 CP-9",
    ),
    rule(
        "BK-02",
        _MEDIUM,
        "backups should be kept for at least 90 days",
        "a loss that is noticed late cannot be undone",
        Command("cluster modify", cluster=SAME_CLUSTER, options={"--retention": "90"}),
        "CloudHSM user guide, backup retention; PCI DSS 3.7",
    ),
    rule(
        "BK-03",
        _HIGH,
        "another region should have a copy of a backup from the last 30 days",
        "losing the region means losing all keys",
        Command("backup list", cluster=SAME_CLUSTER),
        "CloudHSM user guide, copying backups; NIST SP 800-53 CP-9(3)",
    ),
    rule(
        "BK-04",
        _HIGH,
        "backups should not be shared with other accounts",
        "that account can create a cluster with all keys and users",
        "",
        "CloudHSM user guide, sharing backups; NIST SP 800-53 AC-3",
    ),
    rule(
        "BK-05",
        _HIGH,
        "backups should not be deleted before their retention period ends",
        "after 7 days it cannot be restored",
        "",
        "CloudHSM user guide, backups; NIST SP 800-53 CP-9",
    ),
    rule(
        "BK-06",
        _LOW,
        "at least one backup should never expire",
        "a key that was deleted before the retention period cannot be recovered",
        "",
        "CloudHSM user guide, backup retention",
    ),
    rule(
        "BK-07",
        _LOW,
        "copies in other regions should not be older than the longest retention period",
        "copies never expire, and still contain keys that were deleted",
        "",
        "NIST SP 800-57 part 1, 8.3.4",
    ),
)

CLUSTER_RULES = (*_AVAILABILITY, *_BACKUP)
