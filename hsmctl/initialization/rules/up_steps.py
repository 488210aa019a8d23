"""What `cluster up` is to make of a cluster, the inputs that its steps share, and their stages.

`remaining_steps.py` lists the steps, and `up_actions.py` performs them.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import AlreadyExists
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.plan import Step
from hsmctl.change.rules.shared_inputs import StepHsm
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.cluster_steps import NewCluster
from hsmctl.cluster.rules.hsm_steps import HsmCreation
from hsmctl.cluster.rules.initialization import CaChoice, HardwareCheck
from hsmctl.cluster.rules.offline_ca import LaterOptions
from hsmctl.host.rules.client_check import ClientState
from hsmctl.host.rules.user import FULL, INCONSISTENT, UNKNOWN, HsmUser, Role, not_reported

NOUN = "cluster up"
"""The name under which these plans are stored, and by which the code that runs them is found."""

_UNSIGNED = (ClusterState.CREATE_IN_PROGRESS, ClusterState.UNINITIALIZED)
INACTIVE_STATES = (*_UNSIGNED, ClusterState.INITIALIZE_IN_PROGRESS, ClusterState.INITIALIZED)
FIRST_HSM = "hsm_0"
"""The name of the result that holds the id of a cluster's first HSM."""
FIRST_ADMIN = "admin"
"""CloudHSM sets the name of the first admin (user guide, activate-cluster)."""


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
    return cluster.state in INACTIVE_STATES and not cluster.source_backup_id


def new_zones(steps: Iterable[Step]) -> set[str]:
    """Return the zones in which these steps create an HSM."""
    return {HsmCreation.of(step.inputs).zone for step in steps if step.action == ClusterAction.CREATE_HSM}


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
            stage = UpStage.FIRST_HSM if StepHsm.of(step.inputs).name == FIRST_HSM else UpStage.MORE_HSMS
        elif stage != UpStage.MORE_HSMS or step.action == UpAction.CHECK_SYNC:
            stage = _STAGES.get(step.action, stage)
        numbers_by_stage.setdefault(stage, []).append(number)
    return numbers_by_stage


def with_stages(steps: tuple[Step, ...]) -> tuple[Step, ...]:
    """Return the steps, each with the name of its stage."""
    stages = {number: stage for stage, numbers in group_steps_by_stage(steps).items() for number in numbers}
    return tuple(replace(step, stage=str(stages[number])) for number, step in enumerate(steps, 1))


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
