"""The settings of a subnet that the network rules of the posture check need. `io/vpc_settings.py` reads them."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class SubnetSettings:
    """The settings of one subnet, from EC2's DescribeSubnets."""

    free_addresses: int
    gives_public_addresses: bool
    owner: str = ""
    """The id of the account that owns the subnet. In a shared VPC, that is another account."""
