"""Maps regions to AWS partitions, such as `aws-cn`, without calling AWS. ARNs and IAM policies need them."""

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
"""For each prefix of a region's name, the partition and the region of that partition's global services."""


def partition_of(region: str) -> str:
    """Return the partition of a region."""
    return _entry(region)[0]


def iam_region(region: str) -> str:
    """Return the region of the same partition in which CloudTrail records IAM's events."""
    return _entry(region)[1]


def known_regions() -> list[str]:
    """Return the regions with CloudHSM that botocore knows, in all partitions."""
    from botocore.loaders import create_loader
    from botocore.regions import EndpointResolver

    resolver = EndpointResolver(create_loader().load_data("endpoints"))
    partitions = resolver.get_available_partitions()
    return [
        name for partition in partitions for name in sorted(resolver.get_available_endpoints("cloudhsmv2", partition))
    ]


def _entry(region: str) -> tuple[str, str]:
    return next(entry for prefix, entry in _PARTITIONS.items() if region.startswith(prefix))
