"""The partition of a region, which is the second part of every ARN there."""

from __future__ import annotations

_PARTITIONS = {
    "us-gov-": ("aws-us-gov", "us-gov-west-1"),
    "cn-": ("aws-cn", "cn-north-1"),
    "us-iso-": ("aws-iso", "us-iso-east-1"),
    "us-isob-": ("aws-iso-b", "us-isob-east-1"),
    "eu-isoe-": ("aws-iso-e", "eu-isoe-west-1"),
    "us-isof-": ("aws-iso-f", "us-isof-south-1"),
    "eusc-": ("aws-eusc", "eusc-de-east-1"),
    "": ("aws", "us-east-1"),
}
"""By the beginning of a region's name: its partition, and the region of that partition's global services."""


def partition_of(region: str) -> str:
    """The partition of a region."""
    return _entry(region)[0]


def iam_region(region: str) -> str:
    """The region of the same partition that has IAM's events."""
    return _entry(region)[1]


def known_regions() -> list[str]:
    """The regions with CloudHSM that the SDK knows, in all partitions; AWS is not asked."""
    from botocore.loaders import create_loader
    from botocore.regions import EndpointResolver

    known = EndpointResolver(create_loader().load_data("endpoints"))
    partitions = known.get_available_partitions()
    return [name for each in partitions for name in sorted(known.get_available_endpoints("cloudhsmv2", each))]


def _entry(region: str) -> tuple[str, str]:
    return next(entry for start, entry in _PARTITIONS.items() if region.startswith(start))
