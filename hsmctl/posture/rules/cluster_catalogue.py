"""The rules about availability and backups: what is required, why, how to fix it, and its source."""

from __future__ import annotations

from hsmctl.base.findings import Severity
from hsmctl.posture.rules.rule import rule

_CRITICAL, _HIGH, _MEDIUM, _LOW = Severity
_AVAILABILITY = (
    rule(
        "AV-01",
        _CRITICAL,
        "the cluster and all its HSMs work",
        "fewer HSMs carry the load, and keys have fewer copies",
        "hsmctl status CLUSTER",
        "CloudHSM user guide, best practices for cluster management",
    ),
    rule(
        "AV-02",
        _HIGH,
        "HSMs are in at least two zones",
        "if the only zone fails, no key can be used",
        "hsmctl hsm add CLUSTER",
        "CloudHSM user guide, best practices for cluster management; NIST SP 800-53 CP-6",
    ),
    rule(
        "AV-03",
        _CRITICAL,
        "keys, users and policies are the same on every HSM",
        "requests fail on some HSMs, and a key may exist only once",
        "hsmctl sync check CLUSTER",
        "CloudHSM user guide, inconsistent values",
    ),
    rule(
        "AV-04",
        _MEDIUM,
        "no limit of the cluster is nearly reached",
        "new keys, users or connections will be refused",
        "hsmctl status CLUSTER -o wide",
        "CloudHSM user guide, quotas; NIST SP 800-53 CP-2",
    ),
    rule(
        "AV-05",
        _CRITICAL,
        "KMS key stores of the cluster are connected",
        "everything that KMS encrypted with them cannot be decrypted",
        "hsmctl kms store list",
        "KMS developer guide, AWS CloudHSM key stores",
    ),
    rule(
        "AV-06",
        _HIGH,
        "registered clients reach every HSM",
        "a client that sees only some HSMs fails with them",
        "hsmctl net explain CLUSTER",
        "NIST SP 800-53 SC-7, CP-8",
    ),
    rule(
        "AV-07",
        _LOW,
        "no change is half done, and no hold is forgotten",
        "the cluster is not in the state that somebody wanted",
        "hsmctl operation list",
        "NIST SP 800-53 CM-3",
    ),
    rule(
        "AV-08",
        _MEDIUM,
        "two HSMs remain if any one zone fails",
        "clients use a key only while two HSMs have it",
        "",
        "CloudHSM user guide, best practices for cluster management",
    ),
    rule(
        "AV-09",
        _HIGH,
        "client hosts have a supported SDK, the right addresses and CA, and safe settings",
        "a client may fail after its next start, or use a key that only one HSM has",
        "hsmctl client check --cluster CLUSTER",
        "CloudHSM user guide, best practices for application integration; NIST SP 800-53 CM-6, SI-2",
    ),
    rule(
        "AV-10",
        _HIGH,
        "a new cluster is initialized within a day",
        "anyone who may call InitializeCluster can become its owner",
        "hsmctl cluster init run CLUSTER",
        "NIST SP 800-53 IA-5",
    ),
    rule(
        "AV-11",
        _LOW,
        "tags name the cluster's owner and environment",
        "in an incident it is unclear whom to call",
        "",
        "NIST SP 800-53 CM-8",
    ),
)
_BACKUP = (
    rule(
        "BK-01",
        _HIGH,
        "there is a backup of the last 26 hours",
        "keys that are newer than the backup are lost with the cluster",
        "hsmctl backup list CLUSTER",
        "CloudHSM user guide, backups; NIST SP 800-53 CP-9",
    ),
    rule(
        "BK-02",
        _MEDIUM,
        "backups are kept for at least 90 days",
        "a loss that is noticed late cannot be undone",
        "hsmctl cluster modify CLUSTER --retention 90",
        "CloudHSM user guide, backup retention; PCI DSS 3.7",
    ),
    rule(
        "BK-03",
        _HIGH,
        "another region has a copy of a backup from the last 30 days",
        "the loss of the region is the loss of all keys",
        "hsmctl backup list CLUSTER",
        "CloudHSM user guide, copying backups; NIST SP 800-53 CP-9(3)",
    ),
    rule(
        "BK-04",
        _HIGH,
        "no backup is shared with another account",
        "that account can create a cluster with all keys and users",
        "",
        "CloudHSM user guide, sharing backups; NIST SP 800-53 AC-3",
    ),
    rule(
        "BK-05",
        _HIGH,
        "no backup is deleted before the end of its retention period",
        "after 7 days it cannot be restored",
        "",
        "CloudHSM user guide, backups; NIST SP 800-53 CP-9",
    ),
    rule(
        "BK-06",
        _LOW,
        "one backup never expires",
        "a key that was deleted before the retention period cannot be recovered",
        "",
        "CloudHSM user guide, backup retention",
    ),
    rule(
        "BK-07",
        _LOW,
        "no copy in another region is older than the longest retention period",
        "copies never expire, and still contain keys that were deleted",
        "",
        "NIST SP 800-57 part 1, 8.3.4",
    ),
)

CLUSTER_RULES = (*_AVAILABILITY, *_BACKUP)
