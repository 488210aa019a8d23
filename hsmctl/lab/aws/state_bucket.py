"""Creates the S3 bucket that every lab offers for trying out a team's shared hsmctl state (journal and locks).

The bucket is private, and encrypted with AWS's KMS key for S3. It lives in moto; `MotoService` calls
`create_state_bucket` before each S3 request.
"""

from hsmctl.lab.aws.cloudhsm_request import LabVpc

BUCKET = "hsmctl-lab"


def create_state_bucket(vpc: LabVpc, region: str) -> None:
    """Create the bucket unless it exists.

    An empty `region` means that moto is only being set up, and nothing is done.
    """
    if not region:
        return
    from moto.s3.models import s3_backends

    backend = s3_backends[vpc.account_id]["aws"]
    if BUCKET not in backend.buckets:
        backend.create_bucket(BUCKET, vpc.region)
        backend.put_bucket_encryption(
            BUCKET, {"Rule": {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms"}}}
        )
