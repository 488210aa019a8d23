"""The lab's injectable faults in which AWS replaces HSMs unasked, and what it may answer meanwhile.

The successor has a new id, and the interface and address of the old HSM. Both are listed for a while, CloudTrail gets
no event, and the successor's first metrics are late. Whether AWS shows the cluster as DEGRADED, refuses changes, or has
no quota left meanwhile is UNCONFIRMED, so each is a fault of its own.
"""

import json
from dataclasses import replace

from hsmctl.aws.cluster import ClusterState, HsmState
from hsmctl.lab.aws.cloudhsm import CloudHsmService
from hsmctl.lab.aws.cloudhsm_request import ServiceContext, invalid
from hsmctl.lab.aws.cloudhsm_state import ClusterRecord, HsmRecord, new_id
from hsmctl.lab.aws.cloudhsm_transition import hsm_place, successor_source
from hsmctl.lab.aws.json_model import Members
from hsmctl.lab.aws.protocol import AwsError, AwsRequest, AwsResponse
from hsmctl.lab.faults.fault import HSM_FAILURES, ActiveFaults, Fault
from hsmctl.lab.hsm_processes import ProcessState

_LISTED_TOGETHER_SECONDS = 10.0
_FIRST_METRICS_SECONDS = 300.0
_CREATION_ERRORS = {
    "create-failing": ("CloudHsmInternalFailureException", "An internal failure occurred; retry the request.", 500),
    "create-rejected": ("CloudHsmServiceException", "The request was rejected because an error occurred.", 400),
    "create-invalid": ("CloudHsmInvalidRequestException", "The request is not valid.", 400),
    "create-not-found": ("CloudHsmResourceNotFoundException", "A resource of the request was not found.", 400),
    "create-denied": ("CloudHsmAccessDeniedException", "The requester may not perform this operation.", 400),
}
"""By fault, the five errors of CreateHsm in the API reference. Their texts are UNCONFIRMED."""


class AwsReplacements:
    """Wraps the emulated CloudHSM API. The lab's daemon calls `advance` in a loop."""

    def __init__(self, cloudhsm: CloudHsmService, active: ActiveFaults) -> None:
        self._cloudhsm = cloudhsm
        self._active = active
        self._waiting_since: dict[str, float] = {}
        """Since when each HSM has been the next to be replaced."""
        self._is_under_way = True
        """Whether a replacement may be unfinished, as after a restart."""

    def advance(self) -> None:
        """Begin the replacements that are due, and go on with those under way."""
        if self._is_under_way or self._active.of("hsm-recovery", "hsm-maintenance"):
            self._cloudhsm.run_lab_operation(self._advance, {})

    def answer(self, call: AwsRequest) -> AwsResponse:
        """Pass a request on, unless a fault refuses it with AwsError or changes its answer."""
        if call.operation == "CreateHsm":
            self._check_order(call)
        if call.operation in ("CreateHsm", "DeleteHsm") and self._active.of("changes-refused"):
            for cluster in self._cloudhsm.clusters():
                is_busy = self._has_failure(cluster) or any(map(_is_unfinished_successor, cluster.hsms.values()))
                if is_busy and cluster.cluster_id.encode() in call.body:
                    raise invalid(f"Cluster '{cluster.cluster_id}' cannot be changed while an HSM is being replaced.")
        response = self._cloudhsm.answer(call)
        if call.operation != "DescribeClusters" or not self._active.of("cluster-degraded"):
            return response
        degraded_ids = {cluster.cluster_id for cluster in self._cloudhsm.clusters() if self._has_failure(cluster)}
        document = json.loads(response.body)
        for shown in document["Clusters"]:
            if shown["ClusterId"] in degraded_ids:
                shown["State"] = ClusterState.DEGRADED.upper()
        return replace(response, body=json.dumps(document).encode())

    def _check_order(self, call: AwsRequest) -> None:
        """Refuse a CreateHsm as the faults say. One that names no HSM ends with its first refusal."""
        if self._active.of("quota-full"):
            raise AwsError("CloudHsmServiceException", "The account has reached its limit of HSMs.")
        zones = {hsm.hsm_id: hsm.zone for cluster in self._cloudhsm.clusters() for hsm in cluster.hsms.values()}
        for fault in self._active.of(*_CREATION_ERRORS):
            if fault.hsm is None:
                self._active.remove(fault.fault_id)
            if fault.hsm is None or json.dumps(zones.get(fault.hsm, "")).encode() in call.body:
                raise AwsError(*_CREATION_ERRORS[fault.name])

    def _has_failure(self, cluster: ClusterRecord) -> bool:
        return any(map(self._has_failed, cluster.hsms.values()))

    def _has_failed(self, hsm: HsmRecord) -> bool:
        return hsm.state.settled and bool(self._active.of(*HSM_FAILURES, hsm=hsm.hsm_id))

    def _advance(self, context: ServiceContext, _: Members) -> Members:
        """Replace one HSM at a time in each cluster."""
        self._is_under_way = False
        earlier_waits = self._waiting_since
        self._waiting_since = {}
        for cluster in context.region.clusters.values():
            if successor := next(filter(_is_unfinished_successor, cluster.hsms.values()), None):
                self._is_under_way = True
                _take_over(context, cluster, successor)
                continue
            for hsm, fault in self._candidates(cluster):
                since = self._waiting_since[hsm.hsm_id] = earlier_waits.get(hsm.hsm_id, context.now)
                if context.now >= since + (fault.seconds or 0):
                    self._is_under_way = True
                    _list_successor(context, cluster, hsm, has_failed=self._has_failed(hsm))
                    break
        present_ids = {hsm_id for cluster in context.region.clusters.values() for hsm_id in cluster.hsms}
        for fault in self._active.of("hsm-maintenance"):
            if not self._is_under_way and present_ids.isdisjoint(fault.detail["hsms"]):
                self._active.remove(fault.fault_id)
        return {}

    def _candidates(self, cluster: ClusterRecord) -> list[tuple[HsmRecord, Fault]]:
        """Return the failed HSMs and the next one of a maintenance, each with the fault that replaces it."""
        failed_hsms = list(filter(self._has_failed, cluster.hsms.values()))
        candidates = [(hsm, fault) for fault in self._active.of("hsm-recovery") for hsm in failed_hsms]
        for fault in self._active.of("hsm-maintenance"):
            candidates += [(hsm, fault) for hsm in cluster.active_hsms if hsm.hsm_id in fault.detail["hsms"]][:1]
        return candidates


def _is_unfinished_successor(hsm: HsmRecord) -> bool:
    return hsm.state is HsmState.CREATE_IN_PROGRESS and hsm.measured_from > 0


def _list_successor(context: ServiceContext, cluster: ClusterRecord, old: HsmRecord, *, has_failed: bool) -> None:
    successor = replace(
        old,
        hsm_id=new_id("hsm"),
        state=HsmState.CREATE_IN_PROGRESS,
        since=context.now,
        message="",
        replaces=old.hsm_id,
        replaces_failed=has_failed,
        measured_from=context.now + _FIRST_METRICS_SECONDS,
    )
    cluster.hsms[successor.hsm_id] = successor


def _take_over(context: ServiceContext, cluster: ClusterRecord, successor: HsmRecord) -> None:
    """Stop the old HSM, and once its address is free, start the successor from one that works or a backup."""
    if context.now < successor.since + max(context.delay, _LISTED_TOGETHER_SECONDS):
        return
    processes = context.processes
    old = cluster.hsms.get(successor.replaces)
    is_address_free = processes.state(successor.replaces) is ProcessState.GONE
    if old and old.state is not HsmState.DELETE_IN_PROGRESS:
        old.state = HsmState.DELETE_IN_PROGRESS
        old.since = context.now
        old.message = ""
        context.state.save()
        if not is_address_free:
            processes.remove(old.hsm_id)
    elif is_address_free and processes.state(successor.hsm_id) is ProcessState.GONE:
        working_ids = (hsm.hsm_id for hsm in cluster.active_hsms if processes.state(hsm.hsm_id) is ProcessState.RUNNING)
        origin = next(working_ids, successor_source(context, cluster, successor))
        processes.build(hsm_place(cluster, successor), origin)
