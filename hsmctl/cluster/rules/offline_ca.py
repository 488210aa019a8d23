"""Builds the command that continues a `cluster up` which has paused for an offline CA.

With an offline CA, `cluster up` writes the cluster's CSR to a file and ends. Once the CSR is signed, the operator runs
it again with the certificate. This module recovers the options of the first run from the journal, so that the suggested
command repeats them.
"""

import re
from collections.abc import Iterable
from dataclasses import dataclass

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.base.command import Blank, Command
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.operation import Operation, OperationState
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.initialization import HardwareCheck

_HOST_WAIVERS = ("--switch-client", "--allow-unreachable")


@dataclass(frozen=True, kw_only=True)
class LaterOptions(Inputs):
    """The options of `cluster up` that take effect only after the CSR is signed.

    They are stored as inputs of the step that writes the CSR. The sinks are where the admins' passwords are saved.
    """

    hsms: int | None = None
    trust_anchor: str | None = None
    sink: str | None = None
    second_sink: str | None = None
    second_admin: str | None = None


def continuation_command(cluster: Cluster, operations: Iterable[Operation]) -> Command | None:
    """Return the command that continues after the cluster's last pause; None if it never paused.

    Args:
        operations: The plans that were started, from the journal, oldest first.
    """
    pauses = [
        operation
        for operation in operations
        if operation.target == cluster.cluster_id and _has_paused_for_signature(operation)
    ]
    if not pauses:
        return None
    plan = pauses[-1].plan
    later = LaterOptions.of(plan.steps[-1].inputs)
    options = {f"--{name.replace('_', '-')}": value for name, value in later.stored().items()}
    if later.hsms is None and (counts := re.findall(r" with (\d+) HSM", plan.title)):  # as earlier versions stored it
        options["--hsms"] = counts[-1]
    options |= {check.waiver: check.waived for check in plan.preconditions if check.waiver in _HOST_WAIVERS}
    if cluster.state is ClusterState.UNINITIALIZED:
        verifying = next(step for step in plan.steps if step.action == ClusterAction.VERIFY_IDENTITY)
        identity = HardwareCheck.of(verifying.inputs)
        options["--aws-root"] = identity.aws_root
        options["--manufacturer-root"] = identity.manufacturer_root
        options["--skip-identity"] = identity.skip
        options.setdefault("--trust-anchor", Blank("FILE"))
        options["--signed-cert"] = Blank("FILE")
    name = cluster.name if cluster.name == plan.confirmed_by else cluster.cluster_id
    given_options = {option: value for option, value in options.items() if value}
    return Command("cluster up", name, cluster=None, options=given_options)


def _has_paused_for_signature(operation: Operation) -> bool:
    """Return whether an operation finished with a CSR file among its steps' results (`found`)."""
    return operation.state is OperationState.FINISHED and "csr_file" in operation.found
