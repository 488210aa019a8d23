"""The rules about the AWS account, its logs and alarms, in the form of `cluster_catalogue`."""

from __future__ import annotations

from hsmctl.base.findings import Severity
from hsmctl.posture.rules.rule import rule

_CRITICAL, _HIGH, _MEDIUM, _LOW = Severity
_IAM = (
    rule(
        "IA-01",
        _CRITICAL,
        "the account's root user has MFA and no access keys",
        "anyone with its password or key can delete every cluster and backup",
        "sign in as root: IAM, Security credentials",
        "CIS AWS 2.3 and 2.4 (v6.0); AWS FSBP IAM.4, IAM.9",
    ),
    rule(
        "IA-02",
        _HIGH,
        "every user with a console password has MFA",
        "a stolen password is enough to act in the account",
        "aws iam enable-mfa-device --user-name NAME",
        "CIS AWS 2.9 (v6.0); AWS FSBP IAM.5",
    ),
    rule(
        "IA-03",
        _MEDIUM,
        "access keys are not older than 90 days",
        "old keys remain in files and backups; roles need none",
        "use a role or IAM Identity Center, then: aws iam delete-access-key",
        "CIS AWS 2.13 (v6.0); AWS FSBP IAM.3",
    ),
    rule(
        "IA-04",
        _HIGH,
        "nobody can delete clusters, HSMs or backups without a condition such as MFA",
        "one stolen session is enough to destroy the keys and their backups",
        "hsmctl iam policy break-glass prints the rights for a role that people assume with MFA",
        "NIST SP 800-53 AC-3, AC-6; CIS AWS 2.15 (v6.0)",
    ),
    rule(
        "IA-05",
        _MEDIUM,
        "nobody can open the HSMs' ports without a condition such as MFA",
        "one rule in the security group exposes the HSMs",
        "limit ec2:AuthorizeSecurityGroupIngress to a role that people assume with MFA",
        "NIST SP 800-53 AC-6, SC-7",
    ),
    rule(
        "IA-06",
        _MEDIUM,
        "nobody can read all secrets of the account without a condition such as MFA",
        "passwords of crypto users are often stored there",
        "limit secretsmanager:GetSecretValue to the secrets that a role needs",
        "NIST SP 800-53 AC-6; AWS FSBP IAM.21",
    ),
    rule(
        "IA-07",
        _MEDIUM,
        "client hosts in AWS use a role",
        "they need access keys in files to read the cluster's addresses",
        "aws ec2 associate-iam-instance-profile --instance-id ID --iam-instance-profile Name=NAME",
        "NIST SP 800-53 IA-5; AWS FSBP IAM.3",
    ),
    rule(
        "IA-08",
        _HIGH,
        "nobody can initialize or modify clusters, or share backups, without a condition such as MFA",
        "one stolen session is enough to shorten the retention or give a backup away",
        "limit these actions to a role that people assume with MFA",
        "NIST SP 800-53 AC-3, CM-5",
    ),
    rule(
        "IA-09",
        _MEDIUM,
        "nobody can delete both HSMs and logs without a condition such as MFA",
        "the record of a deletion can be deleted too",
        "give these rights to different roles",
        "NIST SP 800-53 AC-5",
    ),
    rule(
        "IA-10",
        _MEDIUM,
        "CloudHSM is used through roles, not with access keys of users",
        "an access key works from anywhere until it is deleted",
        "use a role or IAM Identity Center, then: aws iam delete-access-key",
        "NIST SP 800-53 IA-5",
    ),
)
_LOGS = (
    rule(
        "LG-01",
        _CRITICAL,
        "a CloudTrail trail records the region's management events",
        "after 90 days nobody can say who changed or deleted a cluster",
        "aws cloudtrail create-trail --name NAME --s3-bucket-name BUCKET --is-multi-region-trail "
        "--enable-log-file-validation; aws cloudtrail start-logging --name NAME",
        "CIS AWS 4.1 (v6.0); AWS FSBP CloudTrail.1; PCI DSS 10.2",
    ),
    rule(
        "LG-02",
        _MEDIUM,
        "the trail's files are signed, so that changes to them show",
        "somebody who covers traces can edit the files",
        "aws cloudtrail update-trail --name NAME --enable-log-file-validation",
        "CIS AWS 4.2 (v6.0); AWS FSBP CloudTrail.4",
    ),
    rule(
        "LG-03",
        _MEDIUM,
        "the trail's files are kept for at least a year",
        "what happened earlier cannot be found out",
        "aws s3api put-bucket-lifecycle-configuration --bucket BUCKET",
        "PCI DSS 10.5.1; NIST SP 800-53 AU-11",
    ),
    rule(
        "LG-04",
        _HIGH,
        "every HSM writes an audit log",
        "nobody can say who used or changed keys and users",
        "aws iam create-service-linked-role --aws-service-name cloudhsm.amazonaws.com",
        "CloudHSM user guide, audit logs; PCI DSS 10.2; NIST SP 800-53 AU-12",
    ),
    rule(
        "LG-05",
        _MEDIUM,
        "audit logs are kept for at least a year",
        "what happened earlier cannot be found out",
        "aws logs put-retention-policy --log-group-name /aws/cloudhsm/CLUSTER --retention-in-days 400",
        "PCI DSS 10.5.1; NIST SP 800-53 AU-11; AWS FSBP CloudWatch.16",
    ),
    rule(
        "LG-06",
        _HIGH,
        "an alarm reports an unhealthy HSM",
        "nobody notices the loss of an HSM until the last one fails",
        "aws cloudwatch put-metric-alarm --alarm-name NAME --namespace AWS/CloudHSM --metric-name HsmUnhealthy "
        "--dimensions Name=ClusterId,Value=CLUSTER --statistic Maximum --period 300 --evaluation-periods 1 "
        "--threshold 1 --comparison-operator GreaterThanOrEqualToThreshold --alarm-actions TOPIC",
        "CloudHSM user guide, CloudWatch metrics; NIST SP 800-53 SI-4(5)",
    ),
    rule(
        "LG-07",
        _MEDIUM,
        "alarms watch the numbers of keys, sessions and users",
        "a limit is noticed only when requests fail",
        "aws cloudwatch put-metric-alarm --alarm-name NAME --namespace AWS/CloudHSM --metric-name METRIC "
        "--dimensions Name=ClusterId,Value=CLUSTER --statistic Maximum --period 300 --evaluation-periods 1 "
        "--threshold NUMBER --comparison-operator OPERATOR --alarm-actions TOPIC",
        "CloudHSM user guide, best practices for monitoring",
    ),
    rule(
        "LG-08",
        _MEDIUM,
        "the deletion of a cluster, HSM or backup is reported",
        "a deleted backup can be restored for 7 days only",
        "aws events put-rule --name cloudhsm-deletions --event-pattern "
        """'{"source":["aws.cloudhsm"],"detail":{"eventName":["DeleteBackup","DeleteCluster","DeleteHsm"]}}'; """
        "aws events put-targets --rule cloudhsm-deletions --targets Id=1,Arn=TOPIC",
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
        "aws cloudtrail update-trail --name NAME --kms-key-id KEY",
        "AWS FSBP CloudTrail.2",
    ),
)

ACCOUNT_RULES = (*_IAM, *_LOGS)
