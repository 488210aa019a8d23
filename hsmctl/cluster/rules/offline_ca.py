"""A `cluster up` that has stopped for an offline CA, and the command that goes on as it began."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.base.command import Blank, Command
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.operation import Operation, OperationState
from hsmctl.cluster.rules.actions import ClusterAction

_HOST_WAIVERS = ("--switch-client", "--allow-unreachable")


@dataclass(frozen=True, kw_only=True)
class LaterOptions(Inputs):
    """The options that take effect only after the signature. The step that writes the CSR stores them."""

    hsms: int | None = None
    trust_anchor: str | None = None
    sink: str | None = None
    second_sink: str | None = None
    second_admin: str | None = None


def continuation(cluster: Cluster, operations: Iterable[Operation]) -> Command | None:
    """The command that goes on after the cluster's last pause, with a blank for the certificate; None without one."""
    pauses = [operation for operation in operations if operation.target == cluster.cluster_id and _paused(operation)]
    if not pauses:
        return None
    plan = pauses[-1].plan
    later = LaterOptions.of(plan.steps[-1].inputs)
    options = {f"--{name.replace('_', '-')}": value for name, value in later.stored().items()}
    if later.hsms is None and (counts := re.findall(r" with (\d+) HSM", plan.title)):  # as earlier versions stored it
        options["--hsms"] = counts[-1]
    options |= {check.waiver: check.waived for check in plan.preconditions if check.waiver in _HOST_WAIVERS}
    if cluster.state is ClusterState.UNINITIALIZED:
        identity = next(step.inputs for step in plan.steps if step.action == ClusterAction.VERIFY_IDENTITY)
        options["--aws-root"] = identity.get("aws_root", "")
        options["--manufacturer-root"] = identity.get("manufacturer_root", "")
        options["--skip-identity"] = identity.get("skip", "")
        options.setdefault("--trust-anchor", Blank("FILE"))
        options["--signed-cert"] = Blank("FILE")
    name = cluster.name if cluster.name == plan.confirmed_by else cluster.cluster_id
    given_options = {option: value for option, value in options.items() if value}
    return Command("cluster up", name, cluster=None, options=given_options)


def _paused(operation: Operation) -> bool:
    return operation.state is OperationState.FINISHED and "csr_file" in operation.found
