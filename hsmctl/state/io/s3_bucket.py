"""Reads and writes the objects below a prefix of an S3 bucket, in which a team keeps its shared state.

Every write is conditional (If-None-Match or If-Match; see "conditional writes" in the S3 user guide). That
compare-and-swap is all that the shared journal and locks need to coordinate several machines. An object's *version*
here is its ETag, not an S3 version id. `BucketAccess` wraps this class and handles outages.
"""

import base64
import hashlib
import json
from collections.abc import Callable, Mapping
from contextlib import closing
from dataclasses import dataclass
from datetime import timedelta
from email.utils import parsedate_to_datetime
from functools import cached_property, partial
from typing import Any, Protocol

from hsmctl.aws.control_plane import rows
from hsmctl.aws.errors import aws_errors
from hsmctl.base.clock import Clock
from hsmctl.base.command import AwsCommand
from hsmctl.base.errors import Conflict, Denied
from hsmctl.base.state_url import StateUrl

LARGEST_OBJECT = 32 << 20
"""The largest size of an object, in bytes."""


@dataclass(frozen=True, slots=True)
class BucketObject:
    """One object of the bucket."""

    body: bytes
    version: str
    """Changes whenever the content does."""
    age: timedelta
    """Time since it was written, by the bucket's clock."""


class Bucket(Protocol):
    """Objects by key. Every write is conditional, and nothing is deleted.

    All methods raise an HsmctlError if the bucket does not answer or refuses.
    """

    def encryption_key(self) -> str:
        """Return the KMS key that encrypts new objects.

        Raises Denied if the bucket is public, or has no KMS key.
        """
        ...

    def versions(self, folder: str, after: str = "") -> Mapping[str, str]:
        """Return the version, by key, of each object in a folder whose key sorts after `after`."""
        ...

    def get(self, key: str) -> BucketObject | None:
        """Return the object with this key, or None if there is none."""
        ...

    def put(self, key: str, body: bytes, replaces: str | None) -> str | None:
        """Write an object if its version is `replaces`, or with None if it does not exist.

        Returns the new version, or None if another writer was first.
        """
        ...


_WRITE_CONFLICT_CODES = ("PreconditionFailed", "ConditionalRequestConflict", "NoSuchKey")
"""The error codes with which S3 refuses a conditional write because the object has changed."""
_PUBLIC_GRANTEES = ("/global/AllUsers", "/global/AuthenticatedUsers")
_CHECK_SECONDS = 300.0
"""After this time a running process checks again that the bucket is private and encrypted."""


class S3Bucket:
    """The bucket in S3; writes only to a private bucket with a KMS key."""

    def __init__(self, url: StateUrl, client: Callable[[], Any], clock: Clock) -> None:
        self._url = url
        self._new_client = client
        self._clock = clock
        self._cached_write_options: tuple[float, Mapping[str, str]] | None = None

    def encryption_key(self) -> str:
        """Return the KMS key that encrypts new objects."""
        return self._write_options().get("SSEKMSKeyId", "alias/aws/s3")

    def versions(self, folder: str, after: str = "") -> Mapping[str, str]:
        """Return the ETag, by key, of each object in a folder whose key sorts after `after`."""
        prefix = self._url.prefix
        start = {"StartAfter": prefix + after} if after else {}
        with aws_errors("s3:ListBucket"):
            s3_objects = rows(partial(self._call, "list_objects_v2"), "Contents", Prefix=prefix + folder, **start)
        return {s3_object["Key"].removeprefix(prefix): s3_object["ETag"] for s3_object in s3_objects}

    def get(self, key: str) -> BucketObject | None:
        """Return the object, or None if there is none. One that is too large gets an empty body, as if damaged."""
        with aws_errors("s3:GetObject"):
            answer = self._call("get_object", "NoSuchKey", Key=self._url.prefix + key)
            if not answer:
                return None
            with closing(answer["Body"]) as stream:
                body = stream.read() if answer["ContentLength"] <= LARGEST_OBJECT else b""
        now = parsedate_to_datetime(answer["ResponseMetadata"]["HTTPHeaders"]["date"])
        return BucketObject(body, answer["ETag"], now - answer["LastModified"])

    def put(self, key: str, body: bytes, replaces: str | None) -> str | None:
        """Write an object if its ETag is `replaces`, or with None if it does not exist.

        Returns the new ETag, or None if another writer was first.
        """
        if len(body) > LARGEST_OBJECT:
            raise Conflict(
                key, f"it would be larger than {LARGEST_OBJECT >> 20} MiB", "split the change into smaller ones"
            )
        options = {**self._write_options(), **({"IfMatch": replaces} if replaces else {"IfNoneMatch": "*"})}
        # A bucket with Object Lock needs a checksum, and the SDK's own can be switched off.
        options["ContentMD5"] = base64.b64encode(hashlib.md5(body, usedforsecurity=False).digest()).decode()
        with aws_errors("s3:PutObject"):
            answer = self._call("put_object", *_WRITE_CONFLICT_CODES, Key=self._url.prefix + key, Body=body, **options)
        if answer:
            return str(answer["ETag"])
        # The SDK repeats a request whose answer was lost, so the other writer can be its own first try.
        stored = self.get(key)
        return stored.version if stored and stored.body == body else None

    def _write_options(self) -> Mapping[str, str]:
        """Check that the bucket is private and encrypted, and return the encryption options for PutObject.

        They repeat the bucket's default encryption, because many bucket policies require them in each request.
        """
        now = self._clock.monotonic()
        if self._cached_write_options is None or now - self._cached_write_options[0] > _CHECK_SECONDS:
            self._refuse_public()
            self._cached_write_options = now, self._read_default_encryption()
        return self._cached_write_options[1]

    def _refuse_public(self) -> None:
        name = self._url.bucket
        with aws_errors("s3:GetBucketPolicyStatus"):
            policy = self._call("get_bucket_policy_status", "NoSuchBucketPolicy")
        if policy.get("PolicyStatus", {}).get("IsPublic"):
            hint = "remove the public statements from: " + AwsCommand(t"s3api get-bucket-policy --bucket {name}")
            raise Denied("the bucket is public", "its policy allows public access", hint)
        with aws_errors("s3:GetBucketAcl"):
            grants = self._call("get_bucket_acl").get("Grants", ())
        if any(grant.get("Grantee", {}).get("URI", "").endswith(_PUBLIC_GRANTEES) for grant in grants):
            hint = AwsCommand(t"s3api put-bucket-acl --bucket {name} --acl private")
            raise Denied("the bucket is public", "its ACL allows public access", hint)

    def _read_default_encryption(self) -> Mapping[str, str]:
        """Return the bucket's default KMS encryption as options of PutObject; raise Denied if it has none."""
        with aws_errors("s3:GetEncryptionConfiguration"):
            answer = self._call("get_bucket_encryption", "ServerSideEncryptionConfigurationNotFoundError")
        for rule in answer.get("ServerSideEncryptionConfiguration", {}).get("Rules", ()):
            default = rule.get("ApplyServerSideEncryptionByDefault", {})
            if default.get("SSEAlgorithm", "").startswith("aws:kms"):
                key = default.get("KMSMasterKeyID")
                return {"ServerSideEncryption": default["SSEAlgorithm"], **({"SSEKMSKeyId": key} if key else {})}
        kms_configuration = json.dumps({"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms"}}]})
        call = t"s3api put-bucket-encryption --bucket {self._url.bucket} --server-side-encryption-configuration"
        raise Denied("the bucket is not encrypted with a KMS key", "", AwsCommand(t"{call} {kms_configuration}"))

    def _call(self, operation: str, *expected: str, **options: object) -> Mapping[str, Any]:
        """Call S3 and return its response, or an empty mapping if it fails with one of the `expected` codes."""
        from botocore.exceptions import ClientError

        try:
            return dict(getattr(self._client, operation)(Bucket=self._url.bucket, **options))
        except ClientError as error:
            code = error.response["Error"]["Code"]
            if code == "NoSuchBucket":
                raise Conflict(
                    "no such bucket", "", "correct the setting state, or create the bucket: hsmctl help team"
                ) from error
            if code in expected:
                return {}
            raise

    @cached_property
    def _client(self) -> Any:  # noqa: ANN401 - boto3 makes its clients at run time
        return self._new_client()
