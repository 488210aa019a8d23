"""The rules about the account's logs and alarms, in the form of `cluster_catalogue`."""

from __future__ import annotations

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.findings import Severity
from hsmctl.posture.rules.rule import rule

_CRITICAL, _HIGH, _MEDIUM, _LOW = Severity
ACCOUNT_RULES = (
    rule(
        "LG-01",
        _CRITICAL,
        "a CloudTrail trail should record the region's management events",
        "after 90 days there is no record of who changed or deleted a cluster",
        "",
        "CIS AWS 4.1 (v6.0); AWS FSBP CloudTrail.1; PCI DSS 10.2",
    ),
    rule(
        "LG-02",
        _MEDIUM,
        "CloudTrail log file validation should be enabled",
        "an attacker could edit the log files undetected",
        "",
        "CIS AWS 4.2 (v6.0); AWS FSBP CloudTrail.4",
    ),
    rule(
        "LG-03",
        _MEDIUM,
        "CloudTrail logs should be kept for at least a year",
        "older events cannot be investigated",
        "",
        "PCI DSS 10.5.1; NIST SP 800-53 AU-11",
    ),
    rule(
        "LG-04",
        _HIGH,
        "every HSM should write an audit log",
        "there is no record of who used or changed keys and users",
        "",
        "CloudHSM user guide, audit logs; PCI DSS 10.2; NIST SP 800-53 AU-12",
    ),
    rule(
        "LG-05",
        _MEDIUM,
        "audit logs should be kept for at least a year",
        "older events cannot be investigated",
        "",
        "PCI DSS 10.5.1; NIST SP 800-53 AU-11; AWS FSBP CloudWatch.16",
    ),
    rule(
        "LG-06",
        _HIGH,
        "an alarm should report an unhealthy HSM",
        "nobody notices the loss of an HSM until the last one fails",
        "",
        "CloudHSM user guide, CloudWatch metrics; NIST SP 800-53 SI-4(5)",
    ),
    rule(
        "LG-07",
        _MEDIUM,
        "alarms should monitor the numbers of keys, sessions and users",
        "a limit is noticed only when requests fail",
        "",
        "CloudHSM user guide, best practices for monitoring",
    ),
    rule(
        "LG-08",
        _MEDIUM,
        "deleting a cluster, HSM or backup should trigger a notification",
        "a deleted backup can be restored for 7 days only",
        "",
        "NIST SP 800-53 AU-6(1), SI-4(5)",
    ),
    rule(
        "LG-09",
        _HIGH,
        "the last 24 hours of audit logs should have no gaps, no zeroize and fewer than 5 failed logins",
        "each can be the sign of an attack",
        Command("timeline", cluster=SAME_CLUSTER),
        "CloudHSM user guide, audit logs; NIST SP 800-53 AU-6, AU-9",
    ),
    rule(
        "LG-10",
        _LOW,
        "CloudTrail logs should be encrypted with a KMS key",
        "access to the bucket is enough to read them",
        "",
        "AWS FSBP CloudTrail.2",
    ),
)
