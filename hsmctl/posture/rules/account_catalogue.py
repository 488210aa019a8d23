"""The rules about the account's logs and alarms, in the form of `cluster_catalogue`."""

from __future__ import annotations

from hsmctl.base.findings import Severity
from hsmctl.posture.rules.rule import rule

_CRITICAL, _HIGH, _MEDIUM, _LOW = Severity
ACCOUNT_RULES = (
    rule(
        "LG-01",
        _CRITICAL,
        "a CloudTrail trail records the region's management events",
        "after 90 days nobody can say who changed or deleted a cluster",
        "",
        "CIS AWS 4.1 (v6.0); AWS FSBP CloudTrail.1; PCI DSS 10.2",
    ),
    rule(
        "LG-02",
        _MEDIUM,
        "the trail's files are signed, so that changes to them show",
        "somebody who covers traces can edit the files",
        "",
        "CIS AWS 4.2 (v6.0); AWS FSBP CloudTrail.4",
    ),
    rule(
        "LG-03",
        _MEDIUM,
        "the trail's files are kept for at least a year",
        "what happened earlier cannot be found out",
        "",
        "PCI DSS 10.5.1; NIST SP 800-53 AU-11",
    ),
    rule(
        "LG-04",
        _HIGH,
        "every HSM writes an audit log",
        "nobody can say who used or changed keys and users",
        "",
        "CloudHSM user guide, audit logs; PCI DSS 10.2; NIST SP 800-53 AU-12",
    ),
    rule(
        "LG-05",
        _MEDIUM,
        "audit logs are kept for at least a year",
        "what happened earlier cannot be found out",
        "",
        "PCI DSS 10.5.1; NIST SP 800-53 AU-11; AWS FSBP CloudWatch.16",
    ),
    rule(
        "LG-06",
        _HIGH,
        "an alarm reports an unhealthy HSM",
        "nobody notices the loss of an HSM until the last one fails",
        "",
        "CloudHSM user guide, CloudWatch metrics; NIST SP 800-53 SI-4(5)",
    ),
    rule(
        "LG-07",
        _MEDIUM,
        "alarms watch the numbers of keys, sessions and users",
        "a limit is noticed only when requests fail",
        "",
        "CloudHSM user guide, best practices for monitoring",
    ),
    rule(
        "LG-08",
        _MEDIUM,
        "the deletion of a cluster, HSM or backup is reported",
        "a deleted backup can be restored for 7 days only",
        "",
        "NIST SP 800-53 AU-6(1), SI-4(5)",
    ),
    rule(
        "LG-09",
        _HIGH,
        "the audit logs of the last 24 hours have no gaps, no zeroize and fewer than 5 failed logins",
        "each can be the sign of an attack",
        "hsmctl timeline CLUSTER",
        "CloudHSM user guide, audit logs; NIST SP 800-53 AU-6, AU-9",
    ),
    rule(
        "LG-10",
        _LOW,
        "the trail's files are encrypted with a KMS key",
        "access to the bucket is enough to read them",
        "",
        "AWS FSBP CloudTrail.2",
    ),
)
