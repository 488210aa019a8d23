"""A folder of an S3 bucket, written with If-None-Match and If-Match (S3 user guide, conditional writes)."""

from __future__ import annotations

import base64
import hashlib
import json
from collections.abc import Callable, Mapping
from contextlib import closing
from dataclasses import dataclass
from datetime import timedelta
from email.utils import parsedate_to_datetime
from functools import cached_property
from typing import Any, Protocol

from hsmctl.aws.errors import translated
from hsmctl.base.clock import Clock
from hsmctl.base.command import AwsCommand
from hsmctl.base.errors import Conflict, Denied
from hsmctl.base.state_url import StateUrl

LARGEST_OBJECT = 32 << 20
"""Bytes that an object may have."""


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
        """The KMS key that encrypts new objects.

        Raises:
            Denied: the bucket is public, or has no KMS key.
        """
        ...

    def versions(self, folder: str, after: str = "") -> Mapping[str, str]:
        """The version of each object in a folder whose key sorts after `after`."""
        ...

    def get(self, key: str) -> BucketObject | None:
        """The object; None if there is none."""
        ...

    def put(self, key: str, body: bytes, replaces: str | None) -> str | None:
        """Write an object if its version is `replaces`, or with None if it does not exist.

        Returns the new version, or None if another writer was first.
        """
        ...


_ANOTHER_WRITER = ("PreconditionFailed", "ConditionalRequestConflict", "NoSuchKey")
_EVERYBODY = ("/global/AllUsers", "/global/AuthenticatedUsers")
_CHECK_SECONDS = 300.0
"""After this time a running process checks again that the bucket is private and encrypted."""


class S3Bucket:
    """The bucket in S3; writes only to a private bucket with a KMS key."""

    def __init__(self, url: StateUrl, client: Callable[[], Any], clock: Clock) -> None:
        self._url = url
        self._new_client = client
        self._clock = clock
        self._checked: tuple[float, Mapping[str, str]] | None = None

    def encryption_key(self) -> str:
        """The KMS key that encrypts new objects."""
        return self._write_options().get("SSEKMSKeyId", "alias/aws/s3")

    def versions(self, folder: str, after: str = "") -> Mapping[str, str]:
        """The ETag of each object in a folder whose key sorts after `after`."""
        prefix = self._url.prefix
        found = dict[str, str]()
        start = {"StartAfter": prefix + after} if after else {}
        while True:
            with translated("s3:ListBucket"):
                page = self._call("list_objects_v2", Prefix=prefix + folder, **start)
            found |= {each["Key"].removeprefix(prefix): each["ETag"] for each in page.get("Contents", ())}
            if not page.get("IsTruncated"):
                return found
            start = {"ContinuationToken": page["NextContinuationToken"]}

    def get(self, key: str) -> BucketObject | None:
        """The object; None if there is none. One that is too large is empty, so that it counts as damaged."""
        with translated("s3:GetObject"):
            answer = self._call("get_object", "NoSuchKey", Key=self._url.prefix + key)
            if not answer:
                return None
            with closing(answer["Body"]) as stream:
                body = stream.read() if answer["ContentLength"] <= LARGEST_OBJECT else b""
        now = parsedate_to_datetime(answer["ResponseMetadata"]["HTTPHeaders"]["date"])
        return BucketObject(body, answer["ETag"], now - answer["LastModified"])

    def put(self, key: str, body: bytes, replaces: str | None) -> str | None:
        """Write an object if its ETag is `replaces`, or with None if it does not exist."""
        if len(body) > LARGEST_OBJECT:
            raise Conflict(
                key, f"it would be larger than {LARGEST_OBJECT >> 20} MiB", "split the change into smaller ones"
            )
        options = {**self._write_options(), **({"IfMatch": replaces} if replaces else {"IfNoneMatch": "*"})}
        # A bucket with Object Lock needs a checksum, and the SDK's own can be switched off.
        options["ContentMD5"] = base64.b64encode(hashlib.md5(body, usedforsecurity=False).digest()).decode()
        with translated("s3:PutObject"):
            answer = self._call("put_object", *_ANOTHER_WRITER, Key=self._url.prefix + key, Body=body, **options)
        if answer:
            return str(answer["ETag"])
        # The SDK repeats a request whose answer was lost, so the other writer can be its own first try.
        there = self.get(key)
        return there.version if there and there.body == body else None

    def _write_options(self) -> Mapping[str, str]:
        """The bucket's own encryption as options of a request, because many bucket policies require them."""
        now = self._clock.monotonic()
        if self._checked is None or now - self._checked[0] > _CHECK_SECONDS:
            self._refuse_public()
            self._checked = now, self._encryption()
        return self._checked[1]

    def _refuse_public(self) -> None:
        name = self._url.bucket
        with translated("s3:GetBucketPolicyStatus"):
            policy = self._call("get_bucket_policy_status", "NoSuchBucketPolicy")
        if policy.get("PolicyStatus", {}).get("IsPublic"):
            hint = "remove the public statements from: " + AwsCommand(f"s3api get-bucket-policy --bucket {name}")
            raise Denied("the bucket is public", "its policy allows public access", hint)
        with translated("s3:GetBucketAcl"):
            grants = self._call("get_bucket_acl").get("Grants", ())
        if any(grant.get("Grantee", {}).get("URI", "").endswith(_EVERYBODY) for grant in grants):
            hint = AwsCommand(f"s3api put-bucket-acl --bucket {name} --acl private")
            raise Denied("the bucket is public", "its ACL allows public access", hint)

    def _encryption(self) -> Mapping[str, str]:
        with translated("s3:GetEncryptionConfiguration"):
            answer = self._call("get_bucket_encryption", "ServerSideEncryptionConfigurationNotFoundError")
        for rule in answer.get("ServerSideEncryptionConfiguration", {}).get("Rules", ()):
            default = rule.get("ApplyServerSideEncryptionByDefault", {})
            if default.get("SSEAlgorithm", "").startswith("aws:kms"):
                key = default.get("KMSMasterKeyID")
                return {"ServerSideEncryption": default["SSEAlgorithm"], **({"SSEKMSKeyId": key} if key else {})}
        wanted = json.dumps({"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms"}}]})
        call = f"s3api put-bucket-encryption --bucket {self._url.bucket} --server-side-encryption-configuration"
        raise Denied("the bucket is not encrypted with a KMS key", "", AwsCommand(f"{call} '{wanted}'"))

    def _call(self, operation: str, *expected: str, **options: object) -> Mapping[str, Any]:
        """The answer to a request; empty if S3 answers with one of the expected error codes."""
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
