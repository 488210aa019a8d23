"""What a role's policy allows beyond what its name or its options suggest."""

from __future__ import annotations

from collections.abc import Iterator

from hsmctl.aws.iam_policy import DRILL_TAG, PolicyRole, PolicyScope


def policy_warnings(role: PolicyRole, scope: PolicyScope) -> Iterator[str]:
    """Sentences for whoever grants the role."""
    one_cluster = scope.cluster != "*"
    limited = one_cluster or scope.region != "*"
    if role is PolicyRole.BACKUP and scope.tag:
        yield f"this role may delete any backup with the tag {scope.tag}, and share it with any account"
    elif role is PolicyRole.BACKUP:
        yield "this role may delete any backup, and share it with any account; --tag KEY limits it"
    if role is PolicyRole.DRILL:
        yield (
            f"this role may give any cluster the tag {DRILL_TAG} and then delete it; "
            "to protect a cluster, deny the role cloudhsm:DeleteCluster on its ARN"
        )
        yield "this role may delete any HSM, any backup and any security group, regardless of --in, --only and --tag"
    if limited and role in (PolicyRole.SCALER, PolicyRole.PROVISIONER, PolicyRole.BREAK_GLASS):
        yield "this role may delete any HSM of the account: --only and --in do not limit DeleteHsm"
    if one_cluster and role in (PolicyRole.BACKUP, PolicyRole.BREAK_GLASS):
        yield "--only does not limit which backups this role may delete"
    if limited and role in (PolicyRole.KMS, PolicyRole.BREAK_GLASS):
        yield "this role's KMS permissions cover every key store and imported key, regardless of --only and --in"
