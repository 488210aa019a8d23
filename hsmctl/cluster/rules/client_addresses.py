"""Compares the HSM addresses in a client host's configuration with the HSMs that AWS lists.

hsmctl changes users and policies only through a host whose configuration names exactly the cluster's HSMs, because an
HSM that is left out could miss the change. The texts from here appear in that precondition and in the problems that
`status` shows.
"""

from collections.abc import Collection, Sequence

from hsmctl.aws.cluster import Hsm


def address_mismatch(hsms: Sequence[Hsm], configured: Collection[str]) -> str:
    """Describe the stale addresses and the missing HSMs of a configuration; empty if it has neither.

    Args:
        hsms: The cluster's HSMs. Each may be named by its IPv4 or its IPv6 address.
        configured: The addresses in the host's Client SDK configuration.
    """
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
    """Return a sentence about the host's outdated addresses in a list; empty if they are current.

    HSMs that have no address yet are ignored, because no configuration can name them.
    """
    mismatch = address_mismatch([hsm for hsm in hsms if hsm.address or hsm.address6], configured)
    if mismatch:
        return [outdated_addresses_message(host, mismatch)]
    return []


def outdated_addresses_message(host: str, mismatch: str) -> str:
    """Return the sentence that says that no change can be made through a host with this mismatch."""
    return f"the configuration on {host} is outdated, so users and policies cannot be changed through it ({mismatch})"
