"""The rules of a cluster's initialization: its current stage, and what may happen next.

`cluster init` and `cluster up` call these functions with the cluster as AWS describes it and with an `Initialization`,
which is hsmctl's stored record of what was fetched, verified and signed so far.

The order follows the user guide (initialize-cluster, verify-hsm-identity): create the first HSM, fetch the CSR, verify
the hardware, sign the CSR with the operator's CA, call InitializeCluster, activate. The SHA-256 of the CSR is stored,
because CloudHSM makes a new CSR when it replaces the first HSM: the old signature is then refused.
"""

from dataclasses import dataclass
from enum import StrEnum

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.operation import OperationFailed
from hsmctl.state.rules.initialization import Initialization

_SUBMITTED_STATES = (ClusterState.INITIALIZE_IN_PROGRESS, ClusterState.INITIALIZED)


class InitializationStep(StrEnum):
    """The current step of an initialization."""

    NO_HSM = "no hsm"
    NO_CSR = "no csr"
    CSR = "csr there"
    CHANGED = "csr changed"
    """The cluster's current CSR is not the one that was verified or signed."""
    VERIFIED = "verified"
    SIGNED = "signed"
    SUBMITTED = "submitted"
    INITIALIZED = "initialized"
    """Not activated yet: anyone who can connect to the HSM can set the first admin's password."""
    ACTIVE = "active"
    OTHER = "other"


@dataclass(frozen=True, slots=True)
class InitializationStatus:
    """The current step of an initialization and the next one."""

    stage: InitializationStep
    next: str
    """The next command, or what to wait for."""
    critical: str = ""
    """Why this state must not be left as it is; empty if it can."""


class CaKind(StrEnum):
    """Where the CA that signs a cluster's CSR has its key."""

    FILE = "file"
    NEW = "new"
    """In a file that hsmctl creates."""
    TOKEN = "token"  # noqa: S105 - a PKCS#11 token
    OFFLINE = "offline"
    """The operator brings the signed certificate."""
    CONTEXT = "context"
    """The lab's own CA."""


@dataclass(frozen=True, kw_only=True)
class _GivenOptions(Inputs):
    """Options of which only the given ones are stored. `cluster up` hashes them, so their order must stay."""

    def stored(self) -> dict[str, str]:
        return {name: text for name, text in super().stored().items() if text}


@dataclass(frozen=True, kw_only=True)
class CaChoice(_GivenOptions):
    """The CA that the options select, without secrets."""

    ca: CaKind | None = None
    token: str = ""
    key: str = ""
    """The path of the key file, or the key's name on `token`."""
    certificate: str = ""
    """The path of the CA's certificate; a token may hold it instead."""
    name: str = ""
    """The common name of a new CA."""
    accepted: str = ""
    """The reason given with --accept-software-ca."""
    passphrase_file: str = ""
    signed: str = ""
    """The path of the cluster's certificate, once an offline CA has issued it."""
    anchor: str = ""
    """The path of an offline CA's own certificate."""

    @property
    def is_software(self) -> bool:
        """Whether the key is in a file."""
        return self.ca in (CaKind.FILE, CaKind.NEW)


@dataclass(frozen=True, kw_only=True)
class HardwareCheck(_GivenOptions):
    """The paths of the root certificates that verify the hardware, if not those of the settings."""

    aws_root: str = ""
    manufacturer_root: str = ""
    skip: str = ""
    """The operator's reason for not verifying it."""


def initialization_status(cluster: Cluster, initialization: Initialization, csr_sha256: str) -> InitializationStatus:
    """Return the stage of a cluster's initialization and the next command.

    Args:
        csr_sha256: The SHA-256 of the cluster's current CSR; empty if it has none.
    """
    name = cluster.cluster_id
    if cluster.state is ClusterState.ACTIVE and not cluster.hsms:
        return InitializationStatus(InitializationStep.ACTIVE, Command("hsm add", cluster=name))
    if cluster.state is ClusterState.ACTIVE:
        return InitializationStatus(InitializationStep.ACTIVE, "none, the cluster is ready to use")
    if cluster.state is ClusterState.INITIALIZED:
        critical = "not activated: anyone who can connect to the HSM can set the first admin's password"
        return InitializationStatus(InitializationStep.INITIALIZED, Command("cluster activate", cluster=name), critical)
    if cluster.state is ClusterState.INITIALIZE_IN_PROGRESS:
        return InitializationStatus(
            InitializationStep.SUBMITTED, Command("cluster wait", cluster=name, options={"--for": "initialized"})
        )
    if cluster.state is not ClusterState.UNINITIALIZED:
        return InitializationStatus(InitializationStep.OTHER, Command("cluster show", cluster=name))
    if not cluster.hsms:
        return InitializationStatus(InitializationStep.NO_HSM, Command("hsm add", cluster=name))
    if failed_ids := [hsm.hsm_id for hsm in cluster.hsms if hsm.creation_failed]:
        commands = Command("hsm remove", failed_ids[0], cluster=name) + ", then " + Command("hsm add", cluster=name)
        return InitializationStatus(InitializationStep.NO_CSR, commands)
    if not csr_sha256:
        return InitializationStatus(InitializationStep.NO_CSR, Command("hsm wait", cluster=name))
    return _status_with_csr(name, initialization, csr_sha256)


def _status_with_csr(cluster_id: str, initialization: Initialization, csr_sha256: str) -> InitializationStatus:
    """Return the status of an uninitialized cluster that has a CSR."""
    if initialization.signed_csr_sha256:
        if initialization.signed_csr_sha256 != csr_sha256:
            critical = (
                "the CSR has changed since it was signed: the first HSM was replaced, or the CSR was tampered with"
            )
            return InitializationStatus(
                InitializationStep.CHANGED,
                "find out which (CloudTrail), then "
                + Command("cluster init csr", cluster=cluster_id, options={"--restart": True}),
                critical,
            )
        return InitializationStatus(InitializationStep.SIGNED, Command("cluster init submit", cluster=cluster_id))
    if initialization.verified_sha256 == csr_sha256:
        return InitializationStatus(InitializationStep.VERIFIED, Command("cluster init sign", cluster=cluster_id))
    if initialization.csr_sha256 not in ("", csr_sha256):
        return InitializationStatus(
            InitializationStep.CHANGED, Command("cluster init csr", cluster=cluster_id, options={"--restart": True})
        )
    return InitializationStatus(InitializationStep.CSR, Command("cluster init verify", cluster=cluster_id))


def check_unchanged(cluster_id: str, stored_sha256: str, current_sha256: str, event: str) -> None:
    """Refuse a CSR that differs from the stored one.

    Args:
        event: What happened to the stored CSR, for the message, such as "signed".
    """
    if not current_sha256:
        raise Conflict(
            f"{cluster_id} has no CSR", "its first HSM is not ACTIVE", Command("hsm wait", cluster=cluster_id)
        )
    if stored_sha256 and stored_sha256 != current_sha256:
        raise Conflict(
            f"the CSR of {cluster_id} has changed since it was {event}",
            f"it was {stored_sha256[:16]}… and is {current_sha256[:16]}…: "
            "the first HSM was replaced, or the CSR was tampered with",
            "find out which (CloudTrail), then "
            + Command("cluster init csr", cluster=cluster_id, options={"--restart": True}),
        )


def check_may_submit(cluster: Cluster, initialization: Initialization, csr_sha256: str) -> None:
    """Refuse to initialize a cluster before its hardware is verified and its CSR signed.

    Raises:
        Conflict: a step is missing or the CSR has changed; nothing was sent.
    """
    name = cluster.cluster_id
    if cluster.state in _SUBMITTED_STATES or cluster.state is ClusterState.ACTIVE:
        raise Conflict(
            f"{name} is {cluster.state}", "it is already initialized", Command("cluster init status", cluster=name)
        )
    if not initialization.signed_sha256:
        raise Conflict(
            f"{name} has no signed certificate", "its CSR is not signed", Command("cluster init sign", cluster=name)
        )
    check_unchanged(name, initialization.signed_csr_sha256, csr_sha256, "signed")
    if initialization.verified_sha256 != csr_sha256:
        raise Conflict(f"the hardware of {name} is not verified", "", Command("cluster init verify", cluster=name))


def check_same_ca(initialization: Initialization, planned_sha256: str | None) -> None:
    """Refuse to submit another trust anchor than the one of an operation, if that is known.

    Raises:
        OperationFailed: another CA has signed the CSR since.
    """
    if planned_sha256 not in (None, initialization.anchor_sha256):
        name = initialization.cluster_id
        why = f"since this operation was planned, {initialization.signed_by} has signed its CSR"
        raise OperationFailed(
            f"{name} would be initialized with a different CA",
            why,
            "to accept it: " + Command("cluster init submit", cluster=name),
        )
