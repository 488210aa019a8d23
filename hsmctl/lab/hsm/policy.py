"""The policies of one emulated HSM: quorum values, trust anchors, mTLS enforcement and token timeouts.

They are stored in the HSM's policy.json, and `policy_requests.py` changes them for cloudhsm-cli. Policies are not
replicated: the client changes them on each connected HSM (user guide, cluster synchronization). An HSM has at most two
trust anchors (cloudhsm_cli-cluster-mtls).
"""

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, replace
from enum import StrEnum
from pathlib import Path
from typing import Any, Self

from hsmctl.agent.inventory import Refused
from hsmctl.lab.folder import write_private

OFF = 1
MAX_QUORUM = 8
"""A quorum value of 1 is off, as on every new cluster; real quorums are 2 to 8 (cloudhsm_cli-qm-token-set-qm)."""
MAX_ANCHORS = 2
MAX_CHAIN_BYTES = 6980
TOKEN_SECONDS = 600
"""Default timeout of a quorum token, before and after its approvals."""


class ProtectedService(StrEnum):
    """The services that can require approvals (cloudhsm_cli-qm-token-set-qm)."""

    USER = "user"
    QUORUM = "quorum"
    CLUSTER = "cluster"


class Enforcement(StrEnum):
    """Whether clients must show a certificate issued by a trust anchor."""

    NONE = "none"
    CLUSTER = "cluster"


@dataclass(frozen=True, slots=True)
class PolicyAnchor:
    """One trust anchor: a CA certificate for clients' mutual TLS, and the number that names it."""

    reference: int
    certificate: str
    """PEM."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Policies:
    """The policies of one HSM."""

    quorum: Mapping[str, int] = field(default_factory=lambda: dict.fromkeys(ProtectedService, OFF))
    """Required approvals by service; OFF if one admin may act alone."""
    anchors: tuple[PolicyAnchor, ...] = ()
    enforcement: Enforcement = Enforcement.NONE
    generated: float = TOKEN_SECONDS
    """The seconds for which a quorum token is valid after it was generated."""
    approved: float = TOKEN_SECONDS
    """The timeout of an approved quorum token, in seconds."""

    @classmethod
    def read(cls, path: Path) -> Policies:
        """Read the policies from a file; without a file, a new HSM's defaults."""
        if not path.exists():
            return cls()
        return policies_from(json.loads(path.read_text()))

    def write(self, path: Path) -> None:
        """Write the policies to a file."""
        write_private(path, json.dumps(asdict(self), indent=1).encode())

    def with_value(self, service: str, value: int) -> Self:
        """Return a copy with this quorum value for a service. Raises Refused if it is not allowed."""
        if service not in set(ProtectedService) or not OFF <= value <= MAX_QUORUM:
            raise Refused("", f"Quorum value {value} is not allowed for service {service}")
        return replace(self, quorum={**self.quorum, service: value})

    def with_anchor(self, anchor: PolicyAnchor) -> Self:
        """The policies with one more trust anchor."""
        if any(registered.certificate == anchor.certificate for registered in self.anchors):
            raise Refused("installed", "Certificate error received from Hsm. Trust anchor is already installed in Hsm.")
        if len(self.anchors) >= MAX_ANCHORS:
            raise Refused("", "Maximum number of certificates registered.")
        if len(anchor.certificate) > MAX_CHAIN_BYTES:
            raise Refused("", "Oversized Certificate: Certificate is too long")
        return replace(self, anchors=(*self.anchors, anchor))

    def without_anchor(self, reference: int) -> Self:
        """Return a copy without the trust anchor whose number is `reference`; an unknown number is ignored."""
        return replace(self, anchors=tuple(anchor for anchor in self.anchors if anchor.reference != reference))


def policies_from(entry: Mapping[str, Any]) -> Policies:
    """The policies from their JSON form."""
    anchors = tuple(PolicyAnchor(**anchor) for anchor in entry["anchors"])
    quorum = {service: max(OFF, value) for service, value in entry["quorum"].items()}  # older labs stored 0 as off
    return Policies(**{**entry, "quorum": quorum, "anchors": anchors, "enforcement": Enforcement(entry["enforcement"])})
