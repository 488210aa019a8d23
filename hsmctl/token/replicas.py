"""Builds the replicas of a context from its settings, and explains what is missing if there are none.

A replica is usually a PKCS#11 token that an *entry* under `tokens` in the settings describes; CloudHSM's library shows
a whole cluster as one token. In the lab each HSM is a replica.
"""

import os
from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple
from urllib.parse import quote

from hsmctl.aws.cluster import Cluster, HsmState
from hsmctl.base.command import Command, join_text
from hsmctl.base.errors import HsmctlError, NotFound, Unreachable, UsageError
from hsmctl.base.settings import CHOOSE_CONTEXT, Context
from hsmctl.base.settings.clients import client_hint, has_client_host
from hsmctl.base.settings.entries import TokenEntry
from hsmctl.base.settings.hints import (
    ADD_CRYPTO_USER,
    FILE,
    HOST,
    NAME,
    PASSWORD_SOURCE,
    USER,
    config_set,
    set_token,
    set_token_cluster,
)
from hsmctl.base.settings.tokens import is_cloudhsm_library, names_aws
from hsmctl.base.softhsm import find_softhsm
from hsmctl.token.rules.agent_host import Unprepared
from hsmctl.token.rules.replica import Replica

LAB_PORT = 2223
"""The port on which a lab HSM listens, as a real one does (user guide, security groups: 2223 to 2225)."""


class MissingSetting(NamedTuple):
    """Why a cluster has no token, and the hint on which setting to add."""

    why: str
    fix: str


class NoLibrary(Unprepared):
    """A client host serves the cluster, but not with a PKCS#11 library; cloudhsm-cli can still list its keys."""


def lab_replicas(cluster: Cluster) -> tuple[Replica, ...]:
    """Return the HSMs of a lab's cluster, those that are still being created last.

    These cannot be read yet, and have the reason in `absent`. HSMs that are being deleted are left out.
    """
    hsms = [hsm for hsm in cluster.hsms if hsm.state is not HsmState.DELETE_IN_PROGRESS]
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
        for hsm in sorted(hsms, key=lambda hsm: (hsm.state is joining, hsm.zone, hsm.hsm_id))
    )


def token_replicas(context: Context) -> tuple[Replica, ...]:
    """Return a replica for each token entry of the context, on this machine or on a client host.

    A whole cluster is one token, and so is each of its clones.

    Raises UsageError if the context has no entry.
    """
    if not context.tokens:
        raise UsageError(
            f"context {context.name or 'without a name'} has no tokens",
            "this command needs an entry for a PKCS#11 library",
            "add a token; for the library on a client host, also set its host: " + set_token(NAME, module=FILE),
        )
    return tuple(map(entry_replica, context.tokens))


def cluster_tokens(context: Context, cluster_id: str, host: str | None = None) -> tuple[Replica, ...]:
    """Return the tokens that may be this cluster; with `host`, only those on that client host.

    These are the entries that name the cluster, and CloudHSM libraries that name none. The latter get
    `expected_cluster`, so that their cluster is checked before a login.
    """
    replicas = []
    for entry in context.tokens:
        if host and not entry.is_on(host):
            continue
        if entry.cluster == cluster_id:
            replicas.append(entry_replica(entry))
        elif not entry.cluster and is_cloudhsm_library(entry.module):
            replicas.append(replace(entry_replica(entry), expected_cluster=cluster_id))
    return tuple(replicas)


def with_crypto_user(replicas: Sequence[Replica], user: str) -> tuple[Replica, ...]:
    """Return the replicas with this crypto user instead of their own, if one is given.

    Raises:
        UsageError: one of them names no cluster, so that it must not get the password of a cluster's user.
    """
    if not user:
        return tuple(replicas)
    changed_replicas = []
    for replica in replicas:
        if not replica.cluster_id:
            fix = "name a cluster with --cluster; or, if this token is one, " + set_token_cluster(replica.name)
            raise UsageError(f"cannot log in as {user}", f"token {replica.name} names no cluster", fix)
        changed_replicas.append(replace(replica, user=user))
    return tuple(changed_replicas)


def entry_replica(entry: TokenEntry) -> Replica:
    """Return the replica for a token's entry in the settings."""
    return Replica(name=entry.name, group=entry.site or entry.host, address=_address(entry), cluster_id=entry.cluster)


def missing_setting(context: Context, user: str = "") -> MissingSetting | None:
    """Return what the settings lack to reach a cluster's keys without a token entry, or None.

    That needs a client host and a crypto user.

    Args:
        user: A crypto user that replaces the context's.
    """
    if not has_client_host(context):
        why = "AWS only counts them, for a sync check, and the context has no client host to log in to"
        return MissingSetting(why, client_hint(context, "host"))
    if not (user or context.user):
        return MissingSetting("keys need a login, and the context has no crypto user", ADD_CRYPTO_USER)
    return None


def no_token_error(context: Context, cluster_id: str | None, missing: MissingSetting) -> HsmctlError:
    """Return the error for a cluster that none of the context's tokens belongs to.

    It is a UsageError if there is no cluster or no token at all, and otherwise Unreachable. If the context has no
    client hosts and sets nothing about AWS (`names_aws`), the hint for no cluster also offers SoftHSM.

    Args:
        missing: Why the keys cannot be reached without an entry either.
    """
    reasons = [f"token {entry.name} belongs to {entry.cluster or 'no cluster'}" for entry in context.tokens]
    reasons.append(missing.why)
    if not cluster_id:
        fix = missing.fix
        if not (context.name or context.tokens or context.clients):
            reasons = ["no context is selected"]
            fix = CHOOSE_CONTEXT
        if not (names_aws(context) or context.clients):
            fix += "; or use a SoftHSM token of your own: " + _add_softhsm_command(context)
        return UsageError("cannot read keys", join_text("; ", reasons), fix)
    kind = Unreachable if context.tokens else UsageError
    return kind(f"cannot read the keys of {cluster_id}", join_text("; ", reasons), missing.fix)


def _add_softhsm_command(context: Context) -> Command:
    """Return the command that adds this machine's SoftHSM as a token.

    Without a current context, the command creates one that allows changes. An existing context keeps its `read_only`.
    """
    library = find_softhsm(os.environ)
    settings = {"tokens.softhsm.module": str(library) if library else FILE}
    if context.name:
        return config_set(settings)
    return config_set({**settings, "read_only": "false"}, context="softhsm")


def missing_token_entry(cluster_id: str) -> MissingSetting:
    """Return the hint for a cluster without a token entry, which a comparison of tokens cannot read."""
    command = set_token(NAME, module=FILE, host=HOST, cluster=cluster_id, user=USER, password=PASSWORD_SOURCE)
    return MissingSetting("this check needs an entry for its PKCS#11 library", "add it: " + command)


def _address(entry: TokenEntry) -> str:
    """Return the token's address, such as `module:PATH?token=LABEL` or `ssh:HOST:PATH?slot=0`.

    A module with several tokens needs one of label, serial and slot.
    """
    selectors = {"token": entry.label, "serial": entry.serial, "slot": "" if entry.slot is None else str(entry.slot)}
    pairs = [f"{name}={quote(value, safe='')}" for name, value in selectors.items() if value]
    pairs += [f"env={quote(f'{name}={value}', safe='')}" for name, value in entry.environment.items()]
    pairs += [f"init={quote(entry.init_parameters, safe='')}"] if entry.init_parameters else []
    query = f"?{'&'.join(pairs)}" if pairs else ""
    scheme = f"ssh:{quote(entry.host)}:" if entry.host else "module:"
    return f"{scheme}{quote(entry.module)}{query}"


def replicas_named(replicas: Sequence[Replica], names: Sequence[str]) -> tuple[Replica, ...]:
    """Return the replicas of these names, in the order of `replicas`.

    Raises:
        Conflict: there is no replica of this name.
    """
    replicas_by_name = {replica.name: replica for replica in replicas}
    for name in names:
        if name not in replicas_by_name:
            raise NotFound(
                f"no HSM or token {name}",
                f"there are {', '.join(replicas_by_name) or 'none'}",
                "use one of these names",
            )
    return tuple(replica for replica in replicas if replica.name in names)
