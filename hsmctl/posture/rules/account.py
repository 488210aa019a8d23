"""The settings of an AWS account's subnets."""

from __future__ import annotations

from dataclasses import dataclass

from hsmctl.posture.rules.identity import PolicyStatement  # noqa: F401 - for tests/screens/test_posture.py


@dataclass(frozen=True, slots=True, kw_only=True)
class SubnetSettings:
    """What matters about a subnet besides its routes."""

    free_addresses: int
    gives_public_addresses: bool
    owner: str = ""
