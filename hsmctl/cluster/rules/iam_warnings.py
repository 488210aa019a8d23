"""Warns where a policy from `iam policy` allows more than its name or its options suggest.

The options `--only`, `--in` and `--tag` limit a policy to a cluster, a region or a tag, but some actions, such as
DeleteHsm, stay unlimited. The command prints these warnings with the policy.
"""

from collections.abc import Iterator

from hsmctl.aws.cluster import DRILL_TAG
from hsmctl.aws.iam_policy import PolicyRole, PolicyScope


def policy_warnings(role: PolicyRole, scope: PolicyScope) -> Iterator[str]:
    """Yield the warnings for the policy of this role, limited to this scope.

    Args:
        role: What the policy is for. SCALER adds and removes HSMs, PROVISIONER also creates clusters, DRILL restores a
            backup into a temporary cluster, and BREAK_GLASS makes changes that cannot be undone.
        scope: The values of `--only` (`cluster`), `--in` (`region`) and `--tag`. `*` or an empty tag means no limit.
    """
    one_cluster = scope.cluster != "*"
    limited = one_cluster or scope.region != "*"
    if role is PolicyRole.BACKUP and scope.tag:
        yield f"this policy allows deleting any backup with the tag {scope.tag}, and sharing it with any account"
    elif role is PolicyRole.BACKUP:
        yield "this policy allows deleting any backup, and sharing it with any account; --tag KEY limits it"
    if role is PolicyRole.DRILL:
        yield (
            f"this policy allows giving any cluster the tag {DRILL_TAG} and then deleting it; "
            "to protect a cluster, deny cloudhsm:DeleteCluster on its ARN"
        )
        yield "this policy allows deleting any HSM, backup and security group, regardless of --in, --only and --tag"
    if limited and role in (PolicyRole.SCALER, PolicyRole.PROVISIONER, PolicyRole.BREAK_GLASS):
        yield "this policy allows deleting any HSM of the account: --only and --in do not limit DeleteHsm"
    if one_cluster and role in (PolicyRole.BACKUP, PolicyRole.BREAK_GLASS):
        yield "--only does not limit which backups this policy allows deleting"
    if limited and role in (PolicyRole.KMS, PolicyRole.BREAK_GLASS):
        yield "this policy's KMS permissions cover every key store and imported key, regardless of --only and --in"
