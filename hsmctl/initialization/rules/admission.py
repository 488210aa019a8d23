"""Decides whether the sources that a cluster's security group allows include a given client host.

`host_proofs.py` asks this while it checks a plan, when the cluster and its security group may not exist yet.
"""

from collections.abc import Collection
from ipaddress import ip_network


def will_admit(sources: Collection[str], prefix: str, names: Collection[str] | None) -> bool | None:
    """Return whether the allowed sources include the client; None if that cannot be decided.

    It cannot if a source covers only part of the client's range, is a prefix list, or needs data about the client that
    is unknown.

    Args:
        sources: IP prefixes, and the ids of security groups, prefix lists, instances and interfaces.
        prefix: The client's addresses as a prefix; empty if unknown.
        names: The ids of the client's security groups, instance and interface; None if unknown.
    """
    prefixes = [source for source in sources if "/" in source]
    ids = [source for source in sources if "/" not in source]
    if prefix and any(_contains(allowed_prefix, prefix) for allowed_prefix in prefixes):
        return True
    if names is not None and any(name in ids for name in names):
        return True
    if prefixes and (not prefix or any(_contains(prefix, allowed_prefix) for allowed_prefix in prefixes)):
        return None
    if ids and names is None:
        return None
    if any(source.startswith("pl-") for source in ids):
        return None
    return False


def _contains(outer: str, inner: str) -> bool:
    outer_network = ip_network(outer)
    inner_network = ip_network(inner)
    return inner_network[0] in outer_network and inner_network[-1] in outer_network
