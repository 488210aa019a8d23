"""Faults of the CloudHSMv2 service: HSMs that are replaced, DEGRADED or never ACTIVE, and a false CSR.

Each fault is an operation on the records of the emulated service.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace

from hsmctl.aws.cluster import ClusterState, HsmState
from hsmctl.base.errors import Conflict
from hsmctl.lab.aws.cloudhsm_request import Operation, ServiceContext
from hsmctl.lab.aws.cloudhsm_state import ClusterRecord, HsmRecord, new_ec2_id, new_id
from hsmctl.lab.aws.cloudhsm_transition import placement
from hsmctl.lab.aws.json_model import Members
from hsmctl.lab.faults.fault import ActiveFaults, Fault
from hsmctl.lab.hsm_processes import HsmPlace

Run = Callable[[Operation, Members], Members]
"""Runs an operation of the emulated service in the lab's region."""
ReplaceHsm = Callable[[str, HsmPlace], None]
"""Replaces an HSM with a new one that gets its contents."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceFaults:
    """Handler of the family SERVICE."""

    active: ActiveFaults
    run: Run
    replace_hsm: ReplaceHsm

    def prepare(self, fault: Fault) -> Fault:
        """Check the state of the HSM, or create the false CSR.

        Raises:
            Conflict: the HSM or cluster is not in a state in which the fault is possible.
        """
        if fault.name == "csr-swapped":
            return replace(fault, detail=self.run(_false_csr, {}))
        if fault.hsm:
            self.run(_check_active, {"HsmId": fault.hsm})
        return fault

    def apply(self, fault: Fault) -> None:
        """Set or reset the state of the HSM, or replace it."""
        match fault.name:
            case "hsm-replaced" | "hsm-moved":
                moved = fault.name == "hsm-moved"
                self.run(lambda context, request: self._replace(context, request, moved=moved), {"HsmId": fault.hsm})
            case "hsm-degraded":
                wanted = HsmState.DEGRADED if self.active.of("hsm-degraded", hsm=fault.hsm) else HsmState.ACTIVE
                self.run(_set_degraded, {"HsmId": fault.hsm, "State": wanted})

    def _replace(self, context: ServiceContext, request: Members, *, moved: bool) -> Members:
        """Replace an HSM, as CloudHSM does with an unhealthy one."""
        cluster, old = _named(context, request)
        address = context.processes.free_address(old.zone, beside=context.addresses) if moved else old.address
        if address is None:
            raise Conflict(f"no new address for {old.hsm_id}", f"no address is free in {old.zone}", "use hsm-replaced")
        new = HsmRecord(
            hsm_id=new_id("hsm"),
            hsm_type=old.hsm_type,
            zone=old.zone,
            subnet_id=old.subnet_id,
            eni_id=new_ec2_id("eni") if moved else old.eni_id,
            address=address,
            state=HsmState.CREATE_IN_PROGRESS,
            since=context.now,
            replaces=old.hsm_id,
        )
        del cluster.hsms[old.hsm_id]
        cluster.hsms[new.hsm_id] = new
        context.state.save()
        self.replace_hsm(old.hsm_id, placement(cluster, new))
        return {}


def _named(context: ServiceContext, request: Members) -> tuple[ClusterRecord, HsmRecord]:
    """The HSM with this id, and its cluster."""
    for cluster in context.region.clusters.values():
        if request["HsmId"] in cluster.hsms:
            return cluster, cluster.hsms[request["HsmId"]]
    raise Conflict(f"no HSM {request['HsmId']}", "the lab has none with this id", "hsmctl lab status")


def _check_active(context: ServiceContext, request: Members) -> Members:
    cluster, hsm = _named(context, request)
    if hsm.state is not HsmState.ACTIVE or cluster.state is not ClusterState.ACTIVE:
        why = f"the HSM is {hsm.state} and its cluster {cluster.state}; both must be active"
        raise Conflict(f"cannot inject the fault into {hsm.hsm_id}", why, "hsmctl lab status")
    return {}


def _set_degraded(context: ServiceContext, request: Members) -> Members:
    """Change an HSM from ACTIVE to DEGRADED or back; HSMs in other states are not changed."""
    for cluster in context.region.clusters.values():
        hsm = cluster.hsms.get(request["HsmId"])
        if hsm and hsm.state in (HsmState.ACTIVE, HsmState.DEGRADED):
            hsm.state = request["State"]
            hsm.message = "The HSM is not healthy." if hsm.state is HsmState.DEGRADED else ""
    return {}


def _false_csr(context: ServiceContext, _: Members) -> Members:
    """The CSR of an uninitialized cluster, and a false one with the same subject."""
    from hsmctl.lab.aws.cluster_certificates import create_certificates

    for cluster in context.region.clusters.values():
        csr = cluster.certificates.get("ClusterCsr")
        if csr and cluster.state is ClusterState.UNINITIALIZED:
            certificates = create_certificates(context.pki, next(iter(cluster.hsms)), cluster.mode, context.moment)
            return {"true": csr, "false": certificates.csr}
    raise Conflict("no CSR to replace", "no cluster is UNINITIALIZED with an HSM", "inject it before cluster init")
