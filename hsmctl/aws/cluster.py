"""The dataclasses for clusters, HSMs and backups as AWS describes them, and what each cluster state allows.

`control_plane.py` builds them from AWS's responses. The fields follow the cloudhsmv2 service model (API 2017-04-28),
and the allowed states follow the life cycle in the user guide.

Unknown states are kept as text, so that a newer version of the service never breaks a listing.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from ipaddress import ip_address

from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict, ExitCode, NotFound
from hsmctl.base.marks import Mark
from hsmctl.base.scale import NagiosState, OpenScale

DRILL_TAG = "hsmctl:drill"
"""The tag of the temporary cluster of `backup drill`."""


class ClusterState(OpenScale):
    """CloudHSMv2 `ClusterState`, in lower case."""

    CREATE_IN_PROGRESS = "create_in_progress", Mark.PENDING
    UNINITIALIZED = "uninitialized", Mark.PENDING
    INITIALIZE_IN_PROGRESS = "initialize_in_progress", Mark.PENDING
    INITIALIZED = "initialized", Mark.BAD, NagiosState.CRITICAL, ExitCode.NO
    """Until it is activated, anyone who can reach an HSM can take control of it."""
    ACTIVE = "active", Mark.REPORTED
    UPDATE_IN_PROGRESS = "update_in_progress", Mark.PENDING
    MODIFY_IN_PROGRESS = "modify_in_progress", Mark.PENDING
    ROLLBACK_IN_PROGRESS = "rollback_in_progress", Mark.PENDING
    DELETE_IN_PROGRESS = "delete_in_progress", Mark.PENDING
    DELETED = "deleted", Mark.PENDING
    DEGRADED = "degraded", Mark.BAD, NagiosState.CRITICAL, ExitCode.NO
    PENDING_ROLLBACK = "pending_rollback", Mark.PENDING

    @property
    def awaits_activation(self) -> bool:
        """Whether the cluster exists, but its first admin has no password yet."""
        return self in (ClusterState.UNINITIALIZED, ClusterState.INITIALIZE_IN_PROGRESS, ClusterState.INITIALIZED)

    @property
    def in_service(self) -> bool:
        """Whether the cluster has users and keys. An unknown state counts, so that no check is skipped."""
        if self.awaits_activation:
            return False
        return self is not ClusterState.CREATE_IN_PROGRESS and not self.is_deleted

    @property
    def is_deleted(self) -> bool:
        """Whether the cluster's deletion has begun or ended; nothing can stop it."""
        return self in (ClusterState.DELETE_IN_PROGRESS, ClusterState.DELETED)

    @property
    def migrating(self) -> bool:
        """Whether the cluster is changing to another HSM type, or rolling that back."""
        rollback = (ClusterState.PENDING_ROLLBACK, ClusterState.ROLLBACK_IN_PROGRESS)
        return self is ClusterState.MODIFY_IN_PROGRESS or self in rollback


SERVING_STATES = frozenset({ClusterState.ACTIVE, ClusterState.DEGRADED})
"""The states between which a cluster may change when an HSM fails or is replaced."""


class HsmState(OpenScale):
    """CloudHSMv2 `HsmState`, in lower case."""

    CREATE_IN_PROGRESS = "create_in_progress", Mark.PENDING
    ACTIVE = "active", Mark.REPORTED
    DEGRADED = "degraded", Mark.BAD, NagiosState.CRITICAL, ExitCode.NO
    DELETE_IN_PROGRESS = "delete_in_progress", Mark.PENDING
    DELETED = "deleted", Mark.PENDING
    """AWS lists a deleted HSM for a while."""

    @property
    def settled(self) -> bool:
        """Whether the HSM is known to be neither joining nor leaving its cluster. False in an unknown state."""
        return self in (HsmState.ACTIVE, HsmState.DEGRADED, HsmState.DELETED)


class BackupState(OpenScale):
    """CloudHSMv2 `BackupState`, in lower case."""

    CREATE_IN_PROGRESS = "create_in_progress", Mark.PENDING
    READY = "ready", Mark.REPORTED
    DELETED = "deleted", Mark.BAD, NagiosState.CRITICAL, ExitCode.NO
    PENDING_DELETION = "pending_deletion", Mark.ATTENTION, NagiosState.WARNING, ExitCode.NO


@dataclass(frozen=True, slots=True, kw_only=True)
class Hsm:
    """One HSM of a cluster. The service model guarantees only its id."""

    hsm_id: str
    state: HsmState
    zone: str = ""
    subnet_id: str = ""
    eni_id: str = ""
    address: str | None = None
    address6: str | None = None
    hsm_type: str = ""
    message: str = ""

    @property
    def is_degraded_member(self) -> bool:
        """Whether the HSM is DEGRADED but has keys and users. Clients may or may not be connected to it."""
        return self.state is HsmState.DEGRADED and not self.creation_failed

    @property
    def creation_failed(self) -> bool:
        """Whether AWS could not create the HSM. It then stays DEGRADED, never holds keys, and must be deleted."""
        return self.state is HsmState.DEGRADED and "creation failed" in self.message.lower()

    def addresses_for(self, configured: Collection[str]) -> tuple[str, ...]:
        """Return the addresses of this HSM that a client uses, given the addresses configured on it.

        If none of the HSM's addresses is configured, the result is the one of the client's IP version.
        """
        # IPv4 comes first and IPv6 last, so the slices below fall back to the other if the HSM has only one.
        hsm_addresses = [usual_address(address) for address in (self.address, self.address6) if address]
        uses_ipv6 = bool(configured) and all(":" in address for address in configured)
        return tuple(
            [address for address in hsm_addresses if address in configured]
            or (hsm_addresses[-1:] if uses_ipv6 else hsm_addresses[:1])
        )


def usual_address(text: str) -> str:
    """Return an IP address in canonical form, because IPv6 has several spellings. Other text is unchanged."""
    try:
        return str(ip_address(text.strip("[]")))
    except ValueError:
        return text


@dataclass(frozen=True, slots=True, kw_only=True)
class Certificates:
    """The five PEM documents of a cluster; None until AWS shows them."""

    csr: str | None = None
    hsm: str | None = None
    aws_hardware: str | None = None
    manufacturer_hardware: str | None = None
    cluster: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Cluster:
    """A cluster as DescribeClusters shows it."""

    cluster_id: str
    state: ClusterState
    region: str
    message: str = ""
    hsm_type: str = ""
    mode: str = ""
    network_type: str = ""
    vpc_id: str = ""
    security_group: str = ""
    subnets: Mapping[str, str] = field(default_factory=dict)
    """Availability Zone name to subnet id."""
    hsms: tuple[Hsm, ...] = ()
    created: datetime | None = None
    backup_retention_days: int | None = None
    source_backup_id: str | None = None
    certificates: Certificates = Certificates()
    tags: Mapping[str, str] = field(default_factory=dict)
    rollback_until: datetime | None = None
    """Until when a change of the HSM type can be rolled back."""

    @property
    def name(self) -> str:
        """The cluster's `Name` tag, or empty. Several clusters can have the same name."""
        return self.tags.get("Name", "")

    @property
    def is_temporary(self) -> bool:
        """Whether a restore test (`backup drill`) has created the cluster."""
        return DRILL_TAG in self.tags and bool(self.source_backup_id)

    @property
    def active_hsms(self) -> tuple[Hsm, ...]:
        """The HSMs in state ACTIVE."""
        return tuple(hsm for hsm in self.hsms if hsm.state is HsmState.ACTIVE)

    @property
    def active_zones(self) -> list[str]:
        """The sorted AZs that have an ACTIVE HSM."""
        return sorted({hsm.zone for hsm in self.active_hsms})

    @property
    def member_count(self) -> int:
        """The number of HSMs that hold keys: the ACTIVE ones and the DEGRADED members.

        A client that reports a lower count does not say which HSM it is missing.
        """
        return len(self.active_hsms) + sum(hsm.is_degraded_member for hsm in self.hsms)

    @property
    def doubles(self) -> tuple[Hsm, ...]:
        """The HSMs that AWS is creating on the interface of one that still serves; they do not enlarge the cluster."""
        interfaces = {hsm.eni_id for hsm in self.hsms if hsm.state is HsmState.ACTIVE or hsm.is_degraded_member} - {""}
        return tuple(hsm for hsm in self.hsms if hsm.state is HsmState.CREATE_IN_PROGRESS and hsm.eni_id in interfaces)

    def hsms_by_zone(self) -> dict[str, tuple[Hsm, ...]]:
        """Return every zone of the cluster with its HSMs, empty zones too, zones sorted."""
        zones = sorted(set(self.subnets) | {hsm.zone for hsm in self.hsms})
        return {zone: tuple(hsm for hsm in self.hsms if hsm.zone == zone) for zone in zones}


@dataclass(frozen=True, slots=True, kw_only=True)
class Backup:
    """A backup as DescribeBackups shows it."""

    backup_id: str
    state: BackupState
    cluster_id: str = ""
    created: datetime | None = None
    never_expires: bool = False
    hsm_type: str = ""
    mode: str = ""
    arn: str = ""
    copied: datetime | None = None
    deleted: datetime | None = None
    """When a deleted backup can no longer be restored."""
    source_region: str = ""
    source_backup: str = ""
    source_cluster: str = ""
    tags: Mapping[str, str] = field(default_factory=dict)


def check_may_create_hsm(cluster: Cluster, zone: str) -> None:
    """Refuse an HSM that CloudHSM would refuse.

    Raises:
        Conflict: the cluster's state does not allow it, or the cluster has no subnet in the zone (user guide,
            create-hsm; a second HSM is refused before activation). Whether a DEGRADED cluster gets one is UNCONFIRMED,
            so AWS is asked.
    """
    is_first_hsm = not cluster.hsms and cluster.state is ClusterState.UNINITIALIZED
    if not is_first_hsm and cluster.state not in SERVING_STATES:
        raise Conflict(
            f"{cluster.cluster_id} is {cluster.state}",
            "HSMs can only be added to an ACTIVE cluster, or to an UNINITIALIZED one without HSMs",
            Command("cluster show", cluster=cluster.cluster_id),
        )
    if zone not in cluster.subnets:
        raise Conflict(
            f"{cluster.cluster_id} has no subnet in {zone}",
            f"its AZs are {', '.join(sorted(cluster.subnets))}",
            "use one of these AZs",
        )


def check_may_initialize(cluster: Cluster) -> None:
    """Refuse an initialization that CloudHSM would refuse.

    Raises:
        Conflict: the cluster is not UNINITIALIZED, or its first HSM has made no CSR yet (user guide,
            initialize-cluster).
    """
    if cluster.state is not ClusterState.UNINITIALIZED:
        raise Conflict(
            f"{cluster.cluster_id} is {cluster.state}",
            "only an UNINITIALIZED cluster can be initialized",
            Command("cluster show", cluster=cluster.cluster_id),
        )
    if not cluster.certificates.csr:
        raise Conflict(
            f"{cluster.cluster_id} has no certificate signing request yet",
            "AWS creates it when the first HSM is ACTIVE",
            Command("hsm list", cluster=cluster.cluster_id),
        )


def existing_clusters(clusters: Iterable[Cluster]) -> list[Cluster]:
    """Leave out the deleted clusters, which AWS still lists for a while."""
    return [cluster for cluster in clusters if cluster.state is not ClusterState.DELETED]


def is_id(text: str) -> bool:
    """Return whether the text has the form of a cluster id, not of a name."""
    return text.startswith("cluster-")


class NoSuchCluster(NotFound):
    """No cluster has the id or name `name`; that is empty if none was given."""

    def __init__(self, what: str, why: str = "", hint: str = "", *, name: str = "") -> None:
        super().__init__(what, why, hint)
        self.name = name


def find_cluster(text: str, clusters: Sequence[Cluster]) -> Cluster:
    """Return the cluster with this id or name. Raises Conflict if none has it, or several have this name.

    A deleted cluster gives its name up to one that exists.
    """
    matches = [cluster for cluster in clusters if text in (cluster.cluster_id, cluster.name)]
    matches = existing_clusters(matches) or matches
    if len(matches) == 1:
        return matches[0]
    if matches:
        ids = ", ".join(cluster.cluster_id for cluster in matches)
        raise Conflict(f"{len(matches)} clusters are named {text}", ids, "use the cluster ID")
    available = ids_and_names(clusters) or "none"
    listing = Command("cluster list", cluster=None)
    raise NoSuchCluster(f"no cluster {text}", f"available clusters: {available}", listing, name=text)


def ids_and_names(clusters: Sequence[Cluster]) -> str:
    """Return the clusters to choose from: `cluster-a2b3c4d5e6f (orders), cluster-b3c4d5e6f7g`."""
    return ", ".join(
        f"{cluster.cluster_id} ({cluster.name})" if cluster.name else cluster.cluster_id for cluster in clusters
    )


def next_command(cluster: Cluster) -> str:
    """Return the command that the operator should run next for a cluster in its current state."""
    cluster_id = cluster.cluster_id
    match cluster.state:
        case ClusterState.UNINITIALIZED if not cluster.hsms:
            return Command("hsm add", cluster=cluster_id)
        case ClusterState.UNINITIALIZED:
            return Command("cluster init run", cluster=cluster_id)
        case ClusterState.INITIALIZED:
            return Command("cluster activate", cluster=cluster_id)
        case ClusterState.ACTIVE | ClusterState.DEGRADED if not all(hsm.state.settled for hsm in cluster.hsms):
            return Command("hsm wait", cluster=cluster_id) + ", then try again"
        case ClusterState.ACTIVE:
            return Command("cluster show", cluster=cluster_id)
        case ClusterState.DELETED | ClusterState.DELETE_IN_PROGRESS:
            return Command("cluster list", cluster=None)
        case ClusterState.DEGRADED:
            return Command("cluster show", cluster=cluster_id) + ", then contact AWS Support"
        case _:
            return Command("cluster wait", cluster=cluster_id) + ", then try again"


def zone_counts_text(zones: Mapping[str, int]) -> str:
    """Format the number of HSMs in each zone, by the zone's last letter: `a:1 b:1 c:1`."""
    return " ".join(f"{zone[-1:]}:{count}" for zone, count in zones.items())
