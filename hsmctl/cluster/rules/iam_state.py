"""The IAM statements for a team's shared state in S3. No role may delete, or overwrite an entry of the journal."""

from __future__ import annotations

from collections.abc import Iterator

from hsmctl.base.state_url import StateUrl
from hsmctl.cluster.rules.iam_policy import PolicyRole, PolicyScope, Statement

_BUCKET = ("s3:GetBucketAcl", "s3:GetBucketPolicyStatus", "s3:GetEncryptionConfiguration", "s3:ListBucket")
"""Without ListBucket on the whole bucket, S3 reports a missing object as a denied one."""
_READERS = (PolicyRole.VIEWER, PolicyRole.AUDITOR)


def state_statements(role: PolicyRole, scope: PolicyScope, url: StateUrl, kms_key: str) -> Iterator[Statement]:
    """What a role needs in the bucket; roles that change nothing add only their sync checks."""
    bucket = f"arn:{scope.partition}:s3:::{url.bucket}"
    folder, put = f"{bucket}/{url.prefix}", ("s3:PutObject",)
    yield Statement(sid="StateBucket", actions=_BUCKET, resources=(bucket,))
    yield Statement(sid="StateRead", actions=("s3:GetObject",), resources=(f"{folder}*",))
    yield Statement(sid="StateChecks", actions=put, resources=(f"{folder}checks/*",))
    if role not in _READERS:
        only_new = {"Null": {"s3:if-none-match": "false"}}
        yield Statement(sid="StateJournal", actions=put, resources=(f"{folder}journal/*",), conditions=only_new)
        yield Statement(sid="StateLocks", actions=put, resources=(f"{folder}locks/*",))
    # The context names the bucket if it uses S3 Bucket Keys, and otherwise the object.
    for sid, arn in (("StateBucketKey", bucket), ("StateObjectKeys", f"{folder}*")):
        through_s3 = {"StringLike": {"kms:ViaService": "s3.*", "kms:EncryptionContext:aws:s3:arn": arn}}
        actions = ("kms:Decrypt", "kms:GenerateDataKey")
        yield Statement(sid=sid, actions=actions, resources=(kms_key,), conditions=through_s3)
