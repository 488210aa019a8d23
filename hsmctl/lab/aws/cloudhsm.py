"""The lab's emulation of the AWS CloudHSMv2 API, with every operation of botocore's service model.

`CloudHsmService` validates each request and dispatches it to a function in one of the `cloudhsm_*.py` files. Operations
run one at a time. There are no timers: state changes that have become due are applied before each operation. The state
file is written before the answer is sent.
"""

import copy
import threading
from collections.abc import Callable, Mapping
from dataclasses import replace
from types import MappingProxyType
from typing import TYPE_CHECKING

from hsmctl.aws.cluster import ClusterState
from hsmctl.base.errors import Conflict
from hsmctl.lab.aws.cloudhsm_backup import (
    apply_backup_changes,
    copy_backup_to_region,
    delete_backup,
    delete_orphaned_contents,
    delete_resource_policy,
    describe_backups,
    get_resource_policy,
    modify_backup_attributes,
    put_resource_policy,
    restore_backup,
)
from hsmctl.lab.aws.cloudhsm_cluster import (
    activate_cluster,
    create_cluster,
    delete_cluster,
    describe_clusters,
    initialize_cluster,
    modify_cluster,
)
from hsmctl.lab.aws.cloudhsm_hsm import create_hsm, delete_hsm
from hsmctl.lab.aws.cloudhsm_request import (
    INVALID,
    FindSubnets,
    LabSubnet,
    LabVpc,
    Operation,
    ServiceContext,
    SubnetPlace,
)
from hsmctl.lab.aws.cloudhsm_state import ClusterRecord, State
from hsmctl.lab.aws.cloudhsm_tag import list_tags, tag_resource, untag_resource
from hsmctl.lab.aws.cloudhsm_transition import apply_cluster_changes, resume_process_changes
from hsmctl.lab.aws.json_model import JsonModel, Members
from hsmctl.lab.aws.protocol import AwsError, AwsRequest, AwsResponse
from hsmctl.lab.folder import LabFolder

if TYPE_CHECKING:
    from hsmctl.lab.hsm.fleet import Fleet

__all__ = ["CloudHsmService", "LabSubnet", "LabVpc"]

OPERATIONS: Mapping[str, Operation] = {
    "CopyBackupToRegion": copy_backup_to_region,
    "CreateCluster": create_cluster,
    "CreateHsm": create_hsm,
    "DeleteBackup": delete_backup,
    "DeleteCluster": delete_cluster,
    "DeleteHsm": delete_hsm,
    "DeleteResourcePolicy": delete_resource_policy,
    "DescribeBackups": describe_backups,
    "DescribeClusters": describe_clusters,
    "GetResourcePolicy": get_resource_policy,
    "InitializeCluster": initialize_cluster,
    "ListTags": list_tags,
    "ModifyBackupAttributes": modify_backup_attributes,
    "ModifyCluster": modify_cluster,
    "PutResourcePolicy": put_resource_policy,
    "RestoreBackup": restore_backup,
    "TagResource": tag_resource,
    "UntagResource": untag_resource,
}


class CloudHsmService:
    """The emulated CloudHSMv2 service; its SigV4 signing name is `cloudhsm`.

    Its state is in `aws/cloudhsm.json` of the lab's folder, and its root certificates are `aws-root.pem` and
    `manufacturer-root.pem` in `pki/`, created with the first HSM at the latest.
    """

    def __init__(
        self, folder: LabFolder, vpc: LabVpc, processes: Fleet, clock: Callable[[], float], delay: float
    ) -> None:
        """Load the state, and repeat any start or removal of an HSM process that a crash interrupted.

        Args:
            folder: The lab's folder.
            vpc: The lab's account, region and subnets.
            processes: The manager of the HSM processes.
            clock: Returns seconds since the epoch.
            delay: Seconds that each state change takes.
        """
        self._folder = folder
        self._vpc = vpc
        self._processes = processes
        self._clock = clock
        self._delay = delay
        self._model = JsonModel("cloudhsmv2", "2017-04-28", INVALID)
        self._state = State(folder.aws / "cloudhsm.json")
        self._one_at_a_time = threading.Lock()
        self.find_subnets: FindSubnets = lambda region, names: {}  # noqa: ARG005 - the names of the type
        """Called before a cluster is created, without the lock, because EC2 in turn asks for the clusters."""
        context = self._create_context(vpc.region)
        delete_orphaned_contents(context)
        resume_process_changes(context)

    def answer(self, call: AwsRequest) -> AwsResponse:
        """Answer a request.

        Raises:
            AwsError: the request is refused.
        """
        operation = self._model.operation(call)
        request = self._model.request(operation, call.body)
        requested_subnets = self.find_subnets(call.region, request["SubnetIds"]) if operation == "CreateCluster" else {}
        result = self._run(OPERATIONS[operation], call.region, request, requested_subnets)
        return self._model.answer(operation, result)

    def activate(self, cluster_id: str) -> None:
        """Change an INITIALIZED cluster to ACTIVE and create its first backup."""
        try:
            self._run(activate_cluster, self._vpc.region, {"ClusterId": cluster_id})
        except AwsError as error:
            raise Conflict(f"{cluster_id} not activated", error.message) from error

    def clusters(self) -> list[ClusterRecord]:
        """Return copies of the clusters in the lab's region, without the deleted ones."""
        return list(self._run(_existing_clusters, self._vpc.region, {})["Clusters"])

    def run_lab_operation(self, operation: Operation, request: Members) -> Members:
        """Run an operation that is not part of the AWS API, in the lab's region.

        Raises:
            Conflict: it is not possible in the current state.
        """
        return self._run(operation, self._vpc.region, request)

    def _run(
        self,
        operation: Operation,
        region: str,
        request: Members,
        requested_subnets: Mapping[str, SubnetPlace] = MappingProxyType({}),
    ) -> Members:
        """Apply the due state changes, run one operation, and save the state.

        `requested_subnets` has the VPC and zone of the subnets that a CreateCluster request names.
        """
        with self._one_at_a_time:
            context = replace(self._create_context(region), made=requested_subnets)
            apply_cluster_changes(context)
            apply_backup_changes(context)
            result = operation(context, request)
            self._state.save()
            return result

    def _create_context(self, region: str) -> ServiceContext:
        """Return the context for one operation in a region, at the current time."""
        return ServiceContext(
            state=self._state,
            region=self._state.region(region),
            now=self._clock(),
            delay=self._delay,
            vpc=self._vpc,
            processes=self._processes,
            pki=self._folder.pki,
            backups=self._folder.backups,
        )


def _existing_clusters(context: ServiceContext, _: Members) -> Members:
    """Return copies of the clusters that are not deleted."""
    clusters = (cluster for cluster in context.region.clusters.values() if cluster.state is not ClusterState.DELETED)
    return {"Clusters": [copy.deepcopy(cluster) for cluster in clusters]}
