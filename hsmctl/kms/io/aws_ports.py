"""The interfaces of this area over boto3."""

from __future__ import annotations

from functools import cache, partial

from hsmctl.aws.session import Aws
from hsmctl.kms.io.keys import AwsKmsKeys
from hsmctl.kms.io.network import AwsStoreNetwork
from hsmctl.kms.io.stores import AwsStoreChanges
from hsmctl.kms.ports import KmsPorts


def kms_ports(aws: Aws) -> KmsPorts:
    """The interfaces for an account; clients are made when they are first used."""
    reading = cache(lambda service: aws.client(service, aws.plane.region))
    changing = cache(lambda: aws.changing_client("kms"))
    return KmsPorts(
        stores=AwsStoreChanges(changing),
        keys=AwsKmsKeys(partial(reading, "kms"), changing),
        network=AwsStoreNetwork(partial(reading, "ec2")),
    )
