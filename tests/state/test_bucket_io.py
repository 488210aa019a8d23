"""The bucket in memory and the lab's S3 behave alike, and S3 is written only if it is private and encrypted."""

import json

import pytest
from support.lab.emulated_aws import EmulatedAws
from support.state.team_world import MemoryBucket
from support.world import FakeClock

from hsmctl.base.errors import Conflict, Denied
from hsmctl.base.state_url import StateUrl
from hsmctl.lab.aws.state_bucket import BUCKET
from hsmctl.state.io.s3_bucket import S3Bucket
from hsmctl.state.rules.lease import LIFE


@pytest.fixture(scope="module")
def s3(tmp_path_factory):
    with EmulatedAws(tmp_path_factory.mktemp("aws"), whole=True) as aws:
        yield aws.client("s3", "us-east-1")


def opened(s3, name=BUCKET):
    return S3Bucket(StateUrl(name, "team/"), lambda: s3, FakeClock())


@pytest.mark.parametrize("real", [False, True])
def test_a_write_succeeds_only_on_the_version_that_it_names(s3, real):
    bucket = opened(s3) if real else MemoryBucket(FakeClock())
    first = bucket.put("locks/a", b"1", None)
    second = bucket.put("locks/a", b"2", first)
    late = [("locks/a", None), ("locks/a", first), ("locks/b", first)]
    assert [bucket.put(key, b"3", version) for key, version in late] == [None, None, None]
    found = bucket.get("locks/a")
    assert found.body == b"2"
    assert found.version == second
    assert abs(found.age) < LIFE
    assert bucket.get("locks/b") is None
    assert (bucket.versions("locks/"), bucket.versions("locks/", "locks/a")) == ({"locks/a": second}, {})


def test_a_repeated_write_is_recognized_and_encrypted(s3):
    assert opened(s3).put("once", b"1", None) == opened(s3).put("once", b"1", None) is not None
    assert s3.head_object(Bucket=BUCKET, Key="team/once")["ServerSideEncryption"] == "aws:kms"


def test_a_missing_public_or_unencrypted_bucket_is_not_written(s3):
    def refused(kind, why):
        with pytest.raises(kind, match=why):
            opened(s3, "other").put("a", b"1", None)

    refused(Conflict, "no such bucket")
    s3.create_bucket(Bucket="other")
    refused(Denied, "not encrypted with a KMS key")
    s3.put_bucket_acl(Bucket="other", ACL="public-read")
    refused(Denied, "public: its ACL")
    everybody = {"Effect": "Allow", "Principal": "*", "Action": "s3:*", "Resource": "arn:aws:s3:::other/*"}
    s3.put_bucket_policy(Bucket="other", Policy=json.dumps({"Statement": [everybody]}))
    refused(Denied, "public: its policy")
    assert s3.list_objects_v2(Bucket="other")["KeyCount"] == 0
