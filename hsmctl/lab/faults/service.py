"""The lab's injectable faults of the CloudHSM service: a replaced, DEGRADED or never ACTIVE HSM, and a swapped CSR.

`prepare` and `apply` work on the records of the emulated CloudHSM API, through functions that have the signature of its
operations. `hsm-stuck` and `hsm-failed` need no change here; `effect.py` looks them up when an HSM is created.
`replacement.py` carries out `hsm-recovery` and `hsm-maintenance`.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace

from hsmctl.aws.cluster import ClusterState, HsmState
from hsmctl.base.errors import Conflict
from hsmctl.lab.aws.cloudhsm_request import Operation, ServiceContext
from hsmctl.lab.aws.cloudhsm_state import ClusterRecord, HsmRecord, new_ec2_id, new_id
from hsmctl.lab.aws.cloudhsm_transition import hsm_place, successor_source
from hsmctl.lab.aws.json_model import Members
from hsmctl.lab.faults.fault import HSM_FAILURES, ActiveFaults, Fault
from hsmctl.lab.hsm_processes import HsmPlace

type Run = Callable[[Operation, Members], Members]
"""Runs an operation of the emulated service in the lab's region."""
type ReplaceHsm = Callable[[str, HsmPlace, str], None]
"""Replaces the process of the first id's HSM by a new one, with the users and keys of the last id's HSM or backup."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceFaults:
    """Injects and clears the faults of the family SERVICE."""

    active: ActiveFaults
    run: Run
    replace_hsm: ReplaceHsm

    def prepare(self, fault: Fault) -> Fault:
        """Check that the fault's HSM is ACTIVE or, for `csr-swapped`, create the false CSR.

        Raises Conflict if the HSM or cluster is not in a state in which the fault is possible.
        """
        if fault.name == "csr-swapped":
            return replace(fault, detail=self.run(_create_false_csr, {}))
        if fault.hsm:
            self.run(_check_active, {"HsmId": fault.hsm})
        if fault.name == "hsm-maintenance":
            return replace(fault, detail={"hsms": [fault.hsm]} if fault.hsm else self.run(_list_hsms, {}))
        return fault

    def apply(self, fault: Fault) -> None:
        """Set or reset the state of the HSM, or replace it."""
        match fault.name:
            case "hsm-replaced" | "hsm-moved":
                moved = fault.name == "hsm-moved"
                self.run(lambda context, request: self._replace(context, request, moved=moved), {"HsmId": fault.hsm})
            case "hsm-degraded":
                new_state = HsmState.DEGRADED if self.active.of("hsm-degraded", hsm=fault.hsm) else HsmState.ACTIVE
                self.run(_set_degraded, {"HsmId": fault.hsm, "State": new_state})

    def _replace(self, context: ServiceContext, request: Members, *, moved: bool) -> Members:
        """Replace an HSM, as CloudHSM does with an unhealthy one. If `moved`, the new one gets another address."""
        cluster, old_hsm = _find_cluster_and_hsm(context, request)
        address = context.processes.free_address(old_hsm.zone, beside=context.addresses) if moved else old_hsm.address
        if address is None:
            raise Conflict(
                f"no new address for {old_hsm.hsm_id}", f"no address is free in {old_hsm.zone}", "use hsm-replaced"
            )
        new_hsm = HsmRecord(
            hsm_id=new_id("hsm"),
            hsm_type=old_hsm.hsm_type,
            zone=old_hsm.zone,
            subnet_id=old_hsm.subnet_id,
            eni_id=new_ec2_id("eni") if moved else old_hsm.eni_id,
            address=address,
            state=HsmState.CREATE_IN_PROGRESS,
            since=context.now,
            replaces=old_hsm.hsm_id,
            replaces_failed=bool(self.active.of(*HSM_FAILURES, hsm=old_hsm.hsm_id)),
        )
        del cluster.hsms[old_hsm.hsm_id]
        cluster.hsms[new_hsm.hsm_id] = new_hsm
        context.state.save()
        self.replace_hsm(old_hsm.hsm_id, hsm_place(cluster, new_hsm), successor_source(context, cluster, new_hsm))
        return {}


def _find_cluster_and_hsm(context: ServiceContext, request: Members) -> tuple[ClusterRecord, HsmRecord]:
    """Return the cluster and the record of the HSM that the request names."""
    for cluster in context.region.clusters.values():
        if request["HsmId"] in cluster.hsms:
            return cluster, cluster.hsms[request["HsmId"]]
    raise Conflict(f"no HSM {request['HsmId']}", "the lab has none with this id", "hsmctl lab status")


def _check_active(context: ServiceContext, request: Members) -> Members:
    cluster, hsm = _find_cluster_and_hsm(context, request)
    if hsm.state is not HsmState.ACTIVE or cluster.state is not ClusterState.ACTIVE:
        why = f"the HSM is {hsm.state} and its cluster {cluster.state}; both must be active"
        raise Conflict(f"cannot inject the fault into {hsm.hsm_id}", why, "hsmctl lab status")
    return {}


def _list_hsms(context: ServiceContext, _: Members) -> Members:
    clusters = (cluster for cluster in context.region.clusters.values() if cluster.state is ClusterState.ACTIVE)
    return {"hsms": [hsm.hsm_id for cluster in clusters for hsm in cluster.active_hsms]}


def _set_degraded(context: ServiceContext, request: Members) -> Members:
    """Change an HSM from ACTIVE to DEGRADED or back; HSMs in other states are not changed."""
    for cluster in context.region.clusters.values():
        hsm = cluster.hsms.get(request["HsmId"])
        if hsm and hsm.state in (HsmState.ACTIVE, HsmState.DEGRADED):
            hsm.state = request["State"]
            hsm.message = "The HSM is not healthy." if hsm.state is HsmState.DEGRADED else ""
    return {}


def _create_false_csr(context: ServiceContext, _: Members) -> Members:
    """Return the CSR of an uninitialized cluster as `true`, and another one with the same subject as `false`."""
    from hsmctl.lab.aws.cluster_certificates import create_certificates

    for cluster in context.region.clusters.values():
        csr = cluster.certificates.get("ClusterCsr")
        if csr and cluster.state is ClusterState.UNINITIALIZED:
            certificates = create_certificates(context.pki, next(iter(cluster.hsms)), cluster.mode, context.moment)
            return {"true": csr, "false": certificates.csr}
    raise Conflict("no CSR to replace", "no cluster is UNINITIALIZED with an HSM", "inject it before cluster init")
