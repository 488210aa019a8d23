"""Lists the steps that `cluster up` still has to take to make a cluster usable by applications.

`up_steps` compares the cluster as it is, or a placeholder if it does not exist, with the `UpTarget` that
`cluster_up.py` built. The steps are only data; `up_playbook.py` performs them. The classes derived from `Inputs` are
the steps' arguments, which the operation's journal stores.

Passwords are saved or typed before anything is bought. The client host is ready before the cluster is initialized,
because from then until its activation anyone who reaches the HSM can take it over.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum

from hsmctl.aws.cluster import Cluster, ClusterState, HsmState
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import AlreadyExists, Conflict
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.plan import Effect, Step
from hsmctl.change.rules.shared_inputs import StepHsm
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.cluster_steps import NewCluster, create_cluster_step, wait_cluster_step
from hsmctl.cluster.rules.hsm_steps import HsmCreation, check_created, create_step, wait_step, with_old_addresses
from hsmctl.cluster.rules.initialization import (
    CaChoice,
    CaKind,
    HardwareCheck,
    Submission,
    check_ca_steps,
    fetch_step,
    sign_step,
    submit_step,
    verify_step,
)
from hsmctl.cluster.rules.offline_ca import LaterOptions
from hsmctl.cluster.rules.safety_checks import existing_hsms
from hsmctl.cluster.rules.scale import emptiest_zones, hsm_counts
from hsmctl.host.rules.client_check import ClientState
from hsmctl.host.rules.user import FULL, INCONSISTENT, UNKNOWN, HsmUser, Role, not_reported
from hsmctl.initialization.rules.activation_steps import activation_steps, login_test_step
from hsmctl.password.rules.typed_place import is_typed

NOUN = "cluster up"
"""The name under which these plans are stored, and by which the code that runs them is found."""

_UNSIGNED = (ClusterState.CREATE_IN_PROGRESS, ClusterState.UNINITIALIZED)
_INACTIVE = (*_UNSIGNED, ClusterState.INITIALIZE_IN_PROGRESS, ClusterState.INITIALIZED)
_FIRST_HSM = "hsm_0"


class UpAction(StrEnum):
    """The steps of `cluster up`; the journal stores these words. `cluster activate` has the first one too."""

    PROVIDE_PASSWORD = "provide-password"  # noqa: S105 - an action, not a password
    ADMIT_CLIENT = "admit-client"
    EXPORT_CSR = "export-csr"
    SET_UP_CLIENT = "set-up-client"
    SET_UP_OTHER_CLIENT = "set-up-other-client"
    CHECK_RESTORED_CA = "check-restored-ca"
    ADD_USER = "add-user"
    CHECK_SYNC = "check-sync"


@dataclass(frozen=True, kw_only=True)
class PlannedUser(Inputs):
    """A user that the cluster is to have."""

    name: str
    role: Role
    sink: str
    """Where the user's password is saved. If the operator types it, this is `prompt` for an admin, and else empty."""
    kept: str = ""
    """The plan's line that says where the password comes from or is saved."""
    host: str = ""
    """The client host on which cloudhsm-cli creates the user."""
    cluster: str = ""
    """The cluster's id, or its name if the plan creates it."""

    def check_existing(self, existing: HsmUser) -> None:
        """Raise AlreadyExists unless the cluster's user of this name has the role, and is on every HSM."""
        if (existing.coverage, existing.role) == (FULL, self.role):
            return
        if UNKNOWN in (existing.coverage, existing.role):
            raise not_reported(f"user {self.name} exists", "its role or coverage")
        fix: str = Command("user repair", self.name, cluster=SAME_CLUSTER, options={"--role": self.role})
        if existing.role not in (self.role, INCONSISTENT):
            fix = f"a role cannot be changed, so choose another name for the {self.role}"
        why = f"its role is {existing.role} and its coverage {existing.coverage}"
        raise AlreadyExists(f"user {self.name} exists", why, fix)


@dataclass(frozen=True, kw_only=True)
class ClientInputs(Inputs):
    """The inputs of the step that sets the client host up."""

    host: str
    pem: str | None = None
    """The certificate of the cluster's CA; None to use the one that this operation's signing step stores."""
    anchor_sha256: str | None = None
    """The fingerprint of the CA's certificate that the operator confirmed with the plan."""
    switch: str | None = None
    """The reason for taking the host from another cluster."""


@dataclass(frozen=True, kw_only=True)
class Admission(Inputs):
    """The inputs of the step that opens the cluster's security group."""

    peers: tuple[str, ...]


@dataclass(frozen=True, kw_only=True)
class Ending(Inputs):
    """The inputs of the last step, which is the sync check or the export of the CSR."""

    request: str = ""
    """A digest of the options, which tells whether a second run asks for the same."""
    host: str = ""
    csr_out: str = ""
    allow_unreachable: str | None = None
    """The reason for going on although the host may not reach the HSMs."""


@dataclass(frozen=True, slots=True, kw_only=True)
class UpTarget:
    """What a cluster is to become, with every default chosen."""

    hsms: int
    new: NewCluster
    """Used if the cluster does not exist."""
    authority: CaChoice
    authority_words: str
    """A description of the CA for the plan's text."""
    identity: HardwareCheck = field(default_factory=HardwareCheck)
    admin: PlannedUser
    users: tuple[PlannedUser, ...] = ()
    """The users besides the first admin that the cluster may lack."""
    client: ClientInputs
    """The main client host, which activates the cluster and creates its users."""
    client_is_ready: bool = False
    other_clients: tuple[ClientInputs, ...] = ()
    """The other hosts that need the cluster's addresses or its CA."""
    old_addresses: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """By zone, the addresses of the HSMs that were deleted when the cluster was parked; new HSMs ask for them."""
    avoided_zones: tuple[str, ...] = ()
    peers: tuple[str, ...] = ()
    """The prefixes and security groups to allow in the cluster's security group."""
    ending: Ending = field(default_factory=Ending)
    later: LaterOptions = field(default_factory=LaterOptions)
    """The options that a plan which stops for an offline CA stores for its continuation."""


def planned_cluster(region: str, subnets: Mapping[str, str]) -> Cluster:
    """Return a placeholder, without an id, for a cluster that does not exist yet; `subnets` are by zone."""
    return Cluster(cluster_id="", state=ClusterState.CREATE_IN_PROGRESS, region=region, subnets=subnets)


def needs_signature(cluster: Cluster) -> bool:
    """Return whether the cluster is still to be initialized; a restored cluster never is."""
    return cluster.state in _UNSIGNED and not cluster.source_backup_id


def needs_activation(cluster: Cluster) -> bool:
    """Return whether the cluster's first admin has no password yet."""
    return cluster.state in _INACTIVE and not cluster.source_backup_id


def up_steps(cluster: Cluster, target: UpTarget) -> tuple[Step, ...]:
    """Return the steps that are left. The last is the sync check, or the export of the CSR for an offline CA.

    Raises Conflict if the cluster's state leads to no usable cluster, or AWS could not create one of its HSMs.
    """
    if cluster.state not in (*_INACTIVE, ClusterState.ACTIVE, ClusterState.UPDATE_IN_PROGRESS):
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
        export = Step(action=UpAction.EXPORT_CSR, says=says, inputs=target.ending.stored() | target.later.stored())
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
        steps.append(Step(action=UpAction.SET_UP_OTHER_CLIENT, says=says, inputs=client.stored()))
    says = f"check that the HSMs are in sync, through {target.client.host}"
    steps.append(Step(action=UpAction.CHECK_SYNC, says=says, effect=Effect.WAIT, inputs=target.ending.stored()))
    return tuple(steps)


def password_step(user: PlannedUser) -> Step:
    """Return the step that saves a user's new password, or asks for it. Asking changes nothing."""
    if is_typed(user.sink):
        says = f"ask for the new password of {user.name}"
        return Step(action=UpAction.PROVIDE_PASSWORD, says=says, effect=Effect.WAIT, inputs=user.stored())
    return Step(action=UpAction.PROVIDE_PASSWORD, says=user.kept, inputs=user.stored())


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
        creations.append(create_step(cluster, zone, counts[zone], f"hsm_{number}"))
        waits.append(wait_step(zone, counts[zone], f"hsm_{number}"))
    return list(zip(with_old_addresses(creations, target.old_addresses), waits, strict=True))


def new_zones(steps: Iterable[Step]) -> set[str]:
    """Return the zones in which these steps create an HSM."""
    return {HsmCreation.of(step.inputs).zone for step in steps if step.action == ClusterAction.CREATE_HSM}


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
        yield Step(action=UpAction.CHECK_RESTORED_CA, says=says, effect=Effect.WAIT, inputs=target.client.stored())
    if target.peers:
        yield Step(
            action=UpAction.ADMIT_CLIENT,
            says=f"allow {', '.join(target.peers)} in the cluster's security group",
            inputs=Admission(peers=target.peers).stored(),
            permissions=("ec2:AuthorizeSecurityGroupIngress",),
        )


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
        yield wait_step(zone, len(existing_hsms(cluster, zone)), _FIRST_HSM)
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
        yield submit_step(Submission(host=target.client.host or None, waived=target.ending.allow_unreachable))
    if needs_activation(cluster) and cluster.state is not ClusterState.INITIALIZED:
        yield wait_cluster_step("initialized")
    if needs_activation(cluster):
        yield from activation_steps(target.admin.sink)


def _client_step(target: UpTarget, says: str) -> Step:
    return Step(action=UpAction.SET_UP_CLIENT, says=f"{says} {target.client.host}", inputs=target.client.stored())


def _user_steps(cluster: Cluster, target: UpTarget) -> Iterator[Step]:
    """Yield the steps that create users. An admin that may exist gets no extra login: it can have MFA by now."""
    for user in target.users:
        inputs = {**user.stored(), "admin_sink": target.admin.sink}
        role = "a second admin" if user.role is Role.ADMIN else "the crypto user"
        yield Step(action=UpAction.ADD_USER, says=f"create {user.name}, {role}, unless it exists", inputs=inputs)
        if user.role is Role.ADMIN and needs_activation(cluster):
            yield login_test_step(user.name, user.sink)


class UpStage(StrEnum):
    """A group of steps of `cluster up`; the value is its heading."""

    PASSWORDS = "Passwords"
    CLUSTER = "Cluster"
    FIRST_HSM = "First HSM"
    VERIFY = "Verify hardware"
    SIGN = "Sign certificate"
    CLIENT = "Client host"
    INITIALIZE = "Initialize"
    ACTIVATE = "Activate"
    USERS = "Users"
    MORE_HSMS = "More HSMs"
    SYNC_CHECK = "Sync check"


_STAGES: Mapping[str, UpStage] = {
    ClusterAction.CHECK_CA: UpStage.PASSWORDS,
    UpAction.PROVIDE_PASSWORD: UpStage.PASSWORDS,
    ClusterAction.CREATE_CLUSTER: UpStage.CLUSTER,
    UpAction.ADMIT_CLIENT: UpStage.CLUSTER,
    ClusterAction.WAIT_CSR: UpStage.VERIFY,
    ClusterAction.SIGN_CSR: UpStage.SIGN,
    UpAction.EXPORT_CSR: UpStage.SIGN,
    UpAction.SET_UP_CLIENT: UpStage.CLIENT,
    ClusterAction.INITIALIZE: UpStage.INITIALIZE,
    ClusterAction.ACTIVATE: UpStage.ACTIVATE,
    UpAction.ADD_USER: UpStage.USERS,
    UpAction.CHECK_SYNC: UpStage.SYNC_CHECK,
}


def group_steps_by_stage(steps: tuple[Step, ...]) -> dict[UpStage, list[int]]:
    """Group the numbers of a plan's steps by their stage, in order, for a display of its progress.

    A step that `_STAGES` does not list belongs to the stage before it. Once further HSMs are added, every step up to
    the sync check belongs to that stage.
    """
    numbers_by_stage: dict[UpStage, list[int]] = {}
    stage = UpStage.CLUSTER
    for number, step in enumerate(steps, 1):
        if step.action in (ClusterAction.CREATE_HSM, ClusterAction.WAIT_HSM):
            stage = UpStage.FIRST_HSM if StepHsm.of(step.inputs).name == _FIRST_HSM else UpStage.MORE_HSMS
        elif stage != UpStage.MORE_HSMS or step.action == UpAction.CHECK_SYNC:
            stage = _STAGES.get(step.action, stage)
        numbers_by_stage.setdefault(stage, []).append(number)
    return numbers_by_stage


def has_addresses(state: ClientState, cluster: Cluster) -> bool:
    """Return whether each configuration that the SDK's tools manage on a host lists exactly the cluster's HSMs.

    Each HSM must be listed by its IPv4 or its IPv6 address, and no other address may be.
    """
    addresses_of_hsms = [{hsm.address, hsm.address6} for hsm in cluster.hsms]
    all_addresses = set().union(*addresses_of_hsms)
    for component in state.components:
        if not component.own_tool:
            continue
        if not cluster.hsms or not component.configuration:
            return False
        entry = component.configuration.entry_for(cluster.cluster_id)
        if not entry:
            return False
        configured = set(entry.addresses)
        names_every_hsm = all(configured & addresses for addresses in addresses_of_hsms)
        if not names_every_hsm or not configured <= all_addresses:
            return False
    return True
