"""Whether the configuration of a client host names exactly the HSMs of its cluster, as changes through it require."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from hsmctl.aws.cluster import Hsm


def address_mismatch(hsms: Sequence[Hsm], configured: Collection[str]) -> str:
    """How the configured addresses differ from those of these HSMs; empty if they do not."""
    hsm_addresses = {address for hsm in hsms for address in (hsm.address, hsm.address6)}
    stale_addresses = sorted({address for address in configured if address not in hsm_addresses})
    missing_hsms = [hsm.hsm_id for hsm in hsms if hsm.address not in configured and hsm.address6 not in configured]
    parts: list[str] = []
    if stale_addresses:
        parts.append(f"not in the cluster: {', '.join(stale_addresses)}")
    if missing_hsms:
        parts.append(f"missing: {', '.join(missing_hsms)}")
    return "; ".join(parts)


def address_problems(host: str, hsms: Sequence[Hsm], configured: Collection[str]) -> list[str]:
    """The problem that configuring the host fixes, if it has it. No configuration can name an HSM without address."""
    mismatch = address_mismatch([hsm for hsm in hsms if hsm.address or hsm.address6], configured)
    if mismatch:
        return [refusal(host, mismatch)]
    return []


def refusal(host: str, mismatch: str) -> str:
    """The sentence about a host whose addresses differ like this."""
    return f"the configuration on {host} is outdated, so users and policies cannot be changed through it ({mismatch})"
