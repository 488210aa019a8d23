"""The settings of an AWS account's subnets."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class SubnetSettings:
    """What matters about a subnet besides its routes."""

    free_addresses: int
    gives_public_addresses: bool
    owner: str = ""
