"""Advances the clusters and HSMs of the lab's emulated CloudHSM API from one state to the next.

There are no timers. `cloudhsm.py` calls `apply_cluster_changes` before each request, and a change is due once the lab's
delay has passed since it began, so time also counts while the lab is stopped. Each HSM is backed by a process, and
becomes ACTIVE only when that process runs.
"""

from hsmctl.aws.cluster import ClusterState, HsmState
from hsmctl.lab.aws.cloudhsm_backup import KEPT_DELETED, backup_to_restore, working_ids
from hsmctl.lab.aws.cloudhsm_request import ServiceContext
from hsmctl.lab.aws.cloudhsm_state import ClusterRecord, HsmRecord
from hsmctl.lab.hsm_processes import HsmPlace, ProcessState

CREATION_FAILED = "HSM creation failed. Please delete this HSM and try again."
"""AWS's message for an HSM that it could not create."""


def apply_cluster_changes(context: ServiceContext) -> None:
    """Apply all state changes of clusters and HSMs that are due."""
    for cluster in list(context.region.clusters.values()):
        for hsm in list(cluster.hsms.values()):
            _update_hsm(context, cluster, hsm)
        _update_cluster(context, cluster)


def set_state(context: ServiceContext, cluster: ClusterRecord, state: ClusterState, message: str = "") -> None:
    """Set the state and state message of a cluster, and note the time of the change."""
    cluster.state = state
    cluster.since = context.now
    cluster.message = message


def start_hsm_process(context: ServiceContext, cluster: ClusterRecord, hsm: HsmRecord) -> None:
    """Start the process of an HSM: as a clone of an ACTIVE HSM, from a backup, or empty."""
    origin = successor_source(context, cluster, hsm) if hsm.replaces else clone_source(context, cluster)
    context.processes.build(hsm_place(cluster, hsm), origin)


def hsm_place(cluster: ClusterRecord, hsm: HsmRecord) -> HsmPlace:
    """Return the cluster, zone, address and type with which an HSM's process is started."""
    return HsmPlace(
        cluster_id=cluster.cluster_id,
        hsm_id=hsm.hsm_id,
        zone=hsm.zone,
        address=hsm.address,
        hsm_type=hsm.hsm_type,
        mode=cluster.mode,
    )


def clone_source(context: ServiceContext, cluster: ClusterRecord) -> str | None:
    """Return the working HSM, or else the backup, that a new HSM is cloned from; None if there is none.

    For a copy of a backup, `content` is the id of the original, which has the stored keys and users.
    """
    backup = backup_to_restore(context, cluster)
    return next(iter(working_ids(context, cluster)), backup.content if backup else None)


def successor_source(context: ServiceContext, cluster: ClusterRecord, successor: HsmRecord) -> str:
    """Return what AWS clones a replacement from: the old HSM, or the `clone_source` if that has failed."""
    if successor.replaces_failed:
        return clone_source(context, cluster) or successor.replaces
    return successor.replaces


def resume_process_changes(context: ServiceContext) -> None:
    """Start or remove the HSM processes that the records call for, in case a crash interrupted that."""
    for cluster in context.region.clusters.values():
        for hsm in cluster.hsms.values():
            has_process = context.processes.state(hsm.hsm_id) is not ProcessState.GONE
            if hsm.replaces in cluster.hsms and hsm.state is HsmState.CREATE_IN_PROGRESS:
                continue  # `AwsReplacements` starts it once the old HSM has made way
            if hsm.state is HsmState.CREATE_IN_PROGRESS and not has_process:
                if hsm.replaces and context.processes.state(hsm.replaces) is not ProcessState.GONE:
                    context.processes.remove(hsm.replaces)
                start_hsm_process(context, cluster, hsm)
            elif hsm.state is HsmState.DELETE_IN_PROGRESS and has_process:
                context.processes.remove(hsm.hsm_id)


def _update_hsm(context: ServiceContext, cluster: ClusterRecord, hsm: HsmRecord) -> None:
    """Apply the state change of an HSM if it is due.

    An HSM that is being deleted is dropped once its process is GONE, that is, removed from the lab. One that is being
    created becomes ACTIVE when its process runs, and DEGRADED if its creation FAILED, as on AWS. If the process has
    ended unexpectedly (DEAD), the HSM stays in creation, with a message that points to the lab's log.
    """
    if hsm.state not in (HsmState.CREATE_IN_PROGRESS, HsmState.DELETE_IN_PROGRESS) or not context.is_due(hsm.since):
        return
    process_state = context.processes.state(hsm.hsm_id)
    if hsm.state is HsmState.DELETE_IN_PROGRESS and process_state is ProcessState.GONE:
        del cluster.hsms[hsm.hsm_id]
    elif hsm.state is HsmState.CREATE_IN_PROGRESS and process_state is ProcessState.RUNNING:
        hsm.state = HsmState.ACTIVE
        hsm.since = context.now
        hsm.message = ""
        if cluster.state is ClusterState.UNINITIALIZED:
            _add_certificates(context, cluster, hsm)
    elif hsm.state is HsmState.CREATE_IN_PROGRESS and process_state is ProcessState.FAILED:
        hsm.state = HsmState.DEGRADED
        hsm.since = context.now
        hsm.message = CREATION_FAILED
        context.processes.remove(hsm.hsm_id)  # the record keeps its interface and address
    elif hsm.state is HsmState.CREATE_IN_PROGRESS and process_state is ProcessState.DEAD:
        hsm.message = "The process of this HSM has ended; the log of the lab says why."


def _update_cluster(context: ServiceContext, cluster: ClusterRecord) -> None:
    """Apply the state change of a cluster if it is due."""
    if cluster.state is ClusterState.DELETED and cluster.since + KEPT_DELETED <= context.now:
        del context.region.clusters[cluster.cluster_id]
    elif not context.is_due(cluster.since):
        return
    elif cluster.state is ClusterState.CREATE_IN_PROGRESS:
        set_state(context, cluster, ClusterState.ACTIVE if cluster.source_backup else ClusterState.UNINITIALIZED)
    elif cluster.state is ClusterState.INITIALIZE_IN_PROGRESS:
        _install_cluster_certificate(context, cluster)
        set_state(context, cluster, ClusterState.INITIALIZED)
    elif cluster.state is ClusterState.DELETE_IN_PROGRESS:
        set_state(context, cluster, ClusterState.DELETED)


def _add_certificates(context: ServiceContext, cluster: ClusterRecord, hsm: HsmRecord) -> None:
    """Add the CSR and the certificates of its first HSM to the cluster."""
    from hsmctl.lab.aws.cluster_certificates import create_certificates

    certificates = create_certificates(context.pki, hsm.hsm_id, cluster.mode, context.moment)
    cluster.hsm_key = certificates.key
    cluster.certificates = {
        "ClusterCsr": certificates.csr,
        "HsmCertificate": certificates.hsm_certificate,
        "AwsHardwareCertificate": certificates.aws_hardware_certificate,
        "ManufacturerHardwareCertificate": certificates.manufacturer_hardware_certificate,
    }


def _install_cluster_certificate(context: ServiceContext, cluster: ClusterRecord) -> None:
    """Give the cluster certificate and its key to the first HSM; clones copy both."""
    hsm_id = next(iter(cluster.hsms))
    context.processes.certify(hsm_id, cluster.certificates["ClusterCertificate"], cluster.hsm_key)
    cluster.hsm_key = ""
