"""The rules about the account's root user, users and roles, in the form of `cluster_catalogue`."""

from __future__ import annotations

from hsmctl.base.command import Command
from hsmctl.base.findings import Severity
from hsmctl.posture.rules.rule import rule

_CRITICAL, _HIGH, _MEDIUM, _LOW = Severity
IAM_RULES = (
    rule(
        "IA-01",
        _CRITICAL,
        "the root user should have MFA and no access keys",
        "anyone with its password or key can delete every cluster and backup",
        "sign in as root and open Security credentials: assign an MFA device, and delete the access keys",
        "CIS AWS 2.3 and 2.4 (v6.0); AWS FSBP IAM.4, IAM.9",
    ),
    rule(
        "IA-02",
        _HIGH,
        "every user with a console password should have MFA",
        "a stolen password is enough to act in the account",
        "assign the user an MFA device",
        "CIS AWS 2.9 (v6.0); AWS FSBP IAM.5",
    ),
    rule(
        "IA-03",
        _MEDIUM,
        "access keys should be rotated every 90 days",
        "old keys remain in files and backups; roles need none",
        "use a role or IAM Identity Center, then deactivate the key",
        "CIS AWS 2.13 (v6.0); AWS FSBP IAM.3",
    ),
    rule(
        "IA-04",
        _HIGH,
        "deleting clusters, HSMs or backups should require a condition such as MFA",
        "one stolen session is enough to destroy the keys and their backups",
        Command("iam policy", "break-glass", cluster=None)
        + " prints the policy for a role that people assume with MFA",
        "NIST SP 800-53 AC-3, AC-6; CIS AWS 2.15 (v6.0)",
    ),
    rule(
        "IA-05",
        _MEDIUM,
        "opening the HSMs' ports should require a condition such as MFA",
        "one rule in the security group exposes the HSMs",
        "limit ec2:AuthorizeSecurityGroupIngress to a role that people assume with MFA",
        "NIST SP 800-53 AC-6, SC-7",
    ),
    rule(
        "IA-06",
        _MEDIUM,
        "reading all secrets of the account should require a condition such as MFA",
        "passwords of crypto users are often stored there",
        "limit secretsmanager:GetSecretValue to the secrets that a role needs",
        "NIST SP 800-53 AC-6; AWS FSBP IAM.21",
    ),
    rule(
        "IA-07",
        _MEDIUM,
        "client hosts in AWS should use an IAM role",
        "without one, they need stored access keys to look up the cluster's addresses",
        "give the instance a role",
        "NIST SP 800-53 IA-5; AWS FSBP IAM.3",
    ),
    rule(
        "IA-08",
        _HIGH,
        "initializing or modifying clusters and sharing backups should require a condition such as MFA",
        "one stolen session is enough to shorten the retention or give a backup away",
        "limit these actions to a role that people assume with MFA",
        "NIST SP 800-53 AC-3, CM-5",
    ),
    rule(
        "IA-09",
        _MEDIUM,
        "deleting both HSMs and logs should require a condition such as MFA",
        "the record of a deletion can be deleted too",
        "give these permissions to different roles",
        "NIST SP 800-53 AC-5",
    ),
    rule(
        "IA-10",
        _MEDIUM,
        "CloudHSM should be used through IAM roles, not users' access keys",
        "an access key works from anywhere until it is deleted",
        "use a role or IAM Identity Center, then deactivate the key",
        "NIST SP 800-53 IA-5",
    ),
)
