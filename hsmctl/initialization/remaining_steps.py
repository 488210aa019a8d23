"""Lists the steps that `cluster up` still has to take to make a cluster usable by applications.

`up_steps` compares the cluster as it is, or a placeholder if it does not exist, with the `UpTarget` that
`cluster_up.py` built.

Passwords are saved or typed before anything is bought. The client host is ready before the cluster is initialized,
because from then until its activation anyone who reaches the HSM can take it over.
"""

from collections import Counter
from collections.abc import Iterator
from dataclasses import replace

from hsmctl.aws.cluster import Cluster, ClusterState, HsmState
from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict
from hsmctl.change.rules.plan import Step
from hsmctl.cluster.clusters import create_cluster_step, wait_cluster_step
from hsmctl.cluster.hsm_actions import create_step, wait_step
from hsmctl.cluster.rules.hsm_steps import check_created, new_hsm_name, with_old_addresses
from hsmctl.cluster.rules.initialization import CaKind
from hsmctl.cluster.rules.safety_checks import existing_hsms
from hsmctl.cluster.rules.scale import emptiest_zones, hsm_counts
from hsmctl.host.rules.user import Role
from hsmctl.initialization.activation import activation_steps, login_test_step, password_step
from hsmctl.initialization.initialization import (
    InitializeCluster,
    check_ca_steps,
    fetch_step,
    sign_step,
    submit_step,
    verify_step,
)
from hsmctl.initialization.rules.up_steps import FIRST_HSM, INACTIVE_STATES, UpTarget, needs_activation, needs_signature
from hsmctl.initialization.up_actions import (
    AddUser,
    AdmitClients,
    CheckRestoredCa,
    CheckSync,
    ExportCsr,
    SetUpClient,
    SetUpOtherClient,
)


def up_steps(cluster: Cluster, target: UpTarget) -> tuple[Step, ...]:
    """Return the steps that are left. The last is the sync check, or the export of the CSR for an offline CA.

    Raises Conflict if the cluster's state leads to no usable cluster, or AWS could not create one of its HSMs.
    """
    if cluster.state not in (*INACTIVE_STATES, ClusterState.ACTIVE, ClusterState.UPDATE_IN_PROGRESS):
        why = cluster.message or "it cannot be completed in this state"
        raise Conflict(
            f"{cluster.cluster_id} is {cluster.state}", why, Command("cluster show", cluster=cluster.cluster_id)
        )
    check_created(cluster)
    hsm_steps = _new_hsm_steps(cluster, target)
    if existing_hsms(cluster):
        first_hsm = []
        more_hsms = hsm_steps
    else:
        first_hsm = hsm_steps[:1]
        more_hsms = hsm_steps[1:]
    creation_steps = (*_cluster_steps(cluster, target), *_first_hsm_steps(cluster, first_hsm))
    awaits_offline_ca = target.authority.ca is CaKind.OFFLINE and not target.authority.signed
    if needs_signature(cluster) and awaits_offline_ca:
        says = f"write the CSR to {target.ending.csr_out}, and stop until the offline CA has signed it"
        export = ExportCsr(ending=target.ending, later=target.later).step(
            says, short="write the CSR, and stop until the offline CA has signed it"
        )
        return *creation_steps, fetch_step(), verify_step(target.identity), export
    steps: list[Step] = []
    if needs_signature(cluster):
        steps += check_ca_steps(target.authority)
    if needs_activation(cluster):
        for user in (target.admin, *target.users):
            steps.append(password_step(user))
    steps += creation_steps
    steps += _initialization_steps(cluster, target, cluster_changes=bool(creation_steps))
    steps += _user_steps(cluster, target)
    if more_hsms:
        # They are all started before the first is awaited, in whatever state the cluster then has.
        steps += [replace(create, states=frozenset()) for create, _ in more_hsms]
        steps += [wait for _, wait in more_hsms]
        steps.append(_client_step(target, "add the new HSMs to the configuration of"))
    for client in target.other_clients:
        says = f"write the CA's certificate and the HSM addresses to {client.host}"
        steps.append(SetUpOtherClient(client=client).step(says))
    says = f"check that the HSMs are in sync, through {target.client.host}"
    steps.append(CheckSync(ending=target.ending).step(says))
    return tuple(steps)


def _new_hsm_steps(cluster: Cluster, target: UpTarget) -> list[tuple[Step, Step]]:
    """Return for each missing HSM the step that creates it and the one that waits for it.

    The HSMs go to the zones that have the fewest. Both steps get the number of HSMs that the zone then has, and a name
    such as `hsm_0`, under which the first passes the new HSM's id to the second.
    """
    hsm_count = len(existing_hsms(cluster))
    counts = Counter(hsm_counts(cluster))
    zones = emptiest_zones(cluster, max(0, target.hsms - hsm_count), target.old_addresses, avoided=target.avoided_zones)
    creations = []
    waits = []
    for number, zone in enumerate(zones, hsm_count):
        counts[zone] += 1
        creations.append(create_step(cluster, zone, counts[zone], new_hsm_name(number)))
        waits.append(wait_step(zone, counts[zone], new_hsm_name(number)))
    return list(zip(with_old_addresses(creations, target.old_addresses), waits, strict=True))


def _cluster_steps(cluster: Cluster, target: UpTarget) -> Iterator[Step]:
    """Yield the steps that come before the first HSM, as far as they are needed.

    A cluster that is restored from a backup keeps its old CA. If AWS does not show its certificate yet, the CA that the
    operator gave (`pem`) cannot be checked while planning, so a step does that.
    """
    if not cluster.cluster_id:
        yield create_cluster_step(target.new)
    if cluster.state is ClusterState.CREATE_IN_PROGRESS:
        yield wait_cluster_step("uninitialized", "initialized", "active", says="wait until the cluster is created")
    if cluster.source_backup_id and not cluster.certificates.cluster and target.client.pem:
        says = "check that the CA is that of the restored cluster"
        yield CheckRestoredCa(client=target.client).step(says)
    if target.peers:
        yield AdmitClients(peers=target.peers).step(f"allow {', '.join(target.peers)} in the cluster's security group")


def _first_hsm_steps(cluster: Cluster, first_hsm: list[tuple[Step, Step]]) -> Iterator[Step]:
    """Yield the steps that create the first HSM if there is none, and wait for HSMs already being created.

    A cluster that needs no activation, such as a restored one, becomes ACTIVE by itself, so that is awaited too.
    """
    states: frozenset[ClusterState] = frozenset()
    if needs_signature(cluster):
        states = frozenset({ClusterState.UNINITIALIZED})
    for create, wait in first_hsm:
        yield replace(create, states=states)
        yield wait
    for zone in sorted({hsm.zone for hsm in cluster.hsms if hsm.state is HsmState.CREATE_IN_PROGRESS}):
        yield wait_step(zone, len(existing_hsms(cluster, zone)), FIRST_HSM)
    if cluster.state is not ClusterState.ACTIVE and not needs_activation(cluster):
        yield wait_cluster_step("active")


def _initialization_steps(cluster: Cluster, target: UpTarget, *, cluster_changes: bool) -> Iterator[Step]:
    """Yield the steps from the first HSM to an ACTIVE cluster that the client host trusts.

    Each is left out if the cluster or host is past it, so that a second `cluster up` continues where the first stopped.

    Args:
        cluster_changes: Whether earlier steps create, change or wait for the cluster or an HSM. The host is then set up
            even if it seems ready.
    """
    if needs_signature(cluster):
        yield from (fetch_step(), verify_step(target.identity), sign_step(target.authority, target.authority_words))
    if cluster_changes or not target.client_is_ready:
        yield _client_step(target, "write the CA's certificate and the HSM addresses to")
    if needs_signature(cluster):
        yield submit_step(InitializeCluster(host=target.client.host or None, waived=target.ending.allow_unreachable))
    if needs_activation(cluster) and cluster.state is not ClusterState.INITIALIZED:
        yield wait_cluster_step("initialized")
    if needs_activation(cluster):
        yield from activation_steps(target.admin.sink)


def _client_step(target: UpTarget, says: str) -> Step:
    return SetUpClient(client=target.client).step(f"{says} {target.client.host}")


def _user_steps(cluster: Cluster, target: UpTarget) -> Iterator[Step]:
    """Yield the steps that create users. An admin that may exist gets no extra login: it can have MFA by now."""
    for user in target.users:
        role = "a second admin" if user.role is Role.ADMIN else "the crypto user"
        yield AddUser(user=user, admin_sink=target.admin.sink).step(f"create {user.name}, {role}, unless it exists")
        if user.role is Role.ADMIN and needs_activation(cluster):
            yield login_test_step(user.name, user.sink)
