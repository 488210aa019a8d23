"""Where the keys of a context can be asked: its PKCS#11 tokens, and in the lab each HSM."""

from __future__ import annotations

from dataclasses import replace
from urllib.parse import quote

from hsmctl.aws.cluster import Cluster, HsmState
from hsmctl.base.errors import Unreachable, UsageError
from hsmctl.base.settings import Context
from hsmctl.base.settings_entries import TokenEntry
from hsmctl.base.settings_hints import toml_hint
from hsmctl.base.settings_tokens import is_cloudhsm_library
from hsmctl.token.rules.replica import Replica

LAB_PORT = 2223
"""Where an HSM listens (user guide, security groups: 2223 to 2225)."""


def lab_replicas(cluster: Cluster) -> tuple[Replica, ...]:
    """The HSMs of a lab's cluster, those that are still being created last."""
    staying = [hsm for hsm in cluster.hsms if hsm.state is not HsmState.DELETE_IN_PROGRESS]
    joining = HsmState.CREATE_IN_PROGRESS
    return tuple(
        Replica(
            name=hsm.hsm_id,
            group=hsm.zone,
            address=f"tls:{hsm.address}:{LAB_PORT}",
            cluster_id=cluster.cluster_id,
            absent=f"it is {hsm.state}" if hsm.state is joining else "",
            hsm_type=cluster.hsm_type,
        )
        for hsm in sorted(staying, key=lambda hsm: (hsm.state is joining, hsm.zone, hsm.hsm_id))
    )


def token_replicas(context: Context) -> tuple[Replica, ...]:
    """The context's PKCS#11 tokens, on this machine and on client hosts; a cluster and each of its clones is one.

    Raises:
        UsageError: the context names none.
    """
    if not context.tokens:
        raise UsageError(
            f"context {context.name or 'without a name'} has no tokens",
            "key commands need a PKCS#11 module",
            toml_hint("add a token, such as the cluster's PKCS#11 library", table="tokens"),
        )
    return tuple(
        Replica(name=entry.name, group=entry.site or entry.host, address=_address(entry), cluster_id=entry.cluster)
        for entry in context.tokens
    )


def cluster_tokens(context: Context, cluster_id: str) -> tuple[Replica, ...]:
    """The context's tokens, without those of other clusters.

    Raises:
        UsageError: the context names none.
        Unreachable: all belong to other clusters.
    """
    replicas = []
    for entry, replica in zip(context.tokens, token_replicas(context), strict=True):
        if not entry.cluster and is_cloudhsm_library(entry.module):
            replicas.append(replace(replica, expected_cluster=cluster_id))
        elif entry.cluster in ("", cluster_id):
            replicas.append(replica)
    if not replicas:
        why = "; ".join(f"token {entry.name} belongs to {entry.cluster}" for entry in context.tokens)
        hint = toml_hint("add a token for it", "name", "module", f'cluster = "{cluster_id}"', table="tokens")
        raise Unreachable(f"cannot read the keys of {cluster_id}", why, hint)
    return tuple(replicas)


def _address(entry: TokenEntry) -> str:
    """The token's address; a module with several tokens needs one of label, serial and slot."""
    wanted = {"token": entry.label, "serial": entry.serial, "slot": "" if entry.slot is None else str(entry.slot)}
    pairs = [f"{name}={quote(value, safe='')}" for name, value in wanted.items() if value]
    pairs += [f"env={quote(f'{name}={value}', safe='')}" for name, value in entry.environment.items()]
    pairs += [f"init={quote(entry.init_parameters, safe='')}"] if entry.init_parameters else []
    query = f"?{'&'.join(pairs)}" if pairs else ""
    scheme = f"ssh:{quote(entry.host)}:" if entry.host else "module:"
    return f"{scheme}{quote(entry.module)}{query}"
