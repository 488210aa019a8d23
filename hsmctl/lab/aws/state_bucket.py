"""The bucket that every lab has for a team's shared state: private, and encrypted with AWS's KMS key for S3."""

from __future__ import annotations

from hsmctl.lab.aws.cloudhsm_request import LabVpc

BUCKET = "hsmctl-lab"


def create_state_bucket(vpc: LabVpc, region: str) -> None:
    """Create the bucket in moto before the first request to S3; `region` is empty while there is no request."""
    if not region:
        return
    from moto.s3.models import s3_backends

    backend = s3_backends[vpc.account_id]["aws"]
    if BUCKET not in backend.buckets:
        backend.create_bucket(BUCKET, vpc.region)
        backend.put_bucket_encryption(
            BUCKET, {"Rule": {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms"}}}
        )
