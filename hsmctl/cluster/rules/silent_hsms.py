"""Decides which failed HSMs cannot be among a client host's connections, so that their number proves the others.

A host tells only how many HSMs it reaches. A failed HSM can still answer, so "2 of 3" may mean that the host misses one
that works. A failed HSM is *silent* if CloudWatch has stopped counting its keys, or the host gets no connection to it.
"""

from collections.abc import Collection

from hsmctl.aws.metrics import Samples
from hsmctl.base.text_format import list_names
from hsmctl.state.rules.observation import NEVER


def uncounted_failures(health: Samples, key_counts: Samples) -> frozenset[str]:
    """Return the unhealthy HSMs whose key counts have stopped, while their health and another HSM's counts go on."""
    counted_at = {hsm_id: samples[-1].at for hsm_id, samples in key_counts.items() if samples}
    newest_count_at = max(counted_at.values(), default=NEVER)
    return frozenset(
        hsm_id
        for hsm_id, samples in health.items()
        if samples and samples[-1].value and counted_at.get(hsm_id, NEVER) < min(samples[-1].at, newest_count_at)
    )


def fitting_connections(silent_ids: Collection[str], member_count: int, connected: int) -> frozenset[str]:
    """Return the HSMs that seem silent, unless a host has so many connections that one of them must answer."""
    return frozenset(silent_ids if connected <= member_count - len(silent_ids) else ())


def describe_failure(failed_ids: Collection[str]) -> str:
    """Say that these HSMs have failed."""
    return f"{list_names(sorted(failed_ids))} {'has' if len(failed_ids) == 1 else 'have'} failed"


def describe_shortfall(host: str, connected: int, member_count: int, failed_ids: Collection[str]) -> str:
    """Say that a host is not connected to all HSMs, and name those that have failed."""
    says = f"{host} is connected to {connected} of {member_count} HSMs"
    return f"{describe_failure(failed_ids)}, and {says}" if failed_ids else says
