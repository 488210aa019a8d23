"""Assembles the playbook that runs the plans of the `cluster` commands.

A playbook maps each kind of plan step to its runner, the functions that perform it. This one combines the steps for
clusters and HSMs with their safety checks, the updates of client hosts, initialization, activation, and the report of
what a deleted cluster leaves behind. `cluster up` extends it.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from functools import partial

from hsmctl.access.client_updates import ClientUpdates
from hsmctl.access.reach_check import ReachCheck
from hsmctl.change.operations import Playbook
from hsmctl.change.rules.plan import Plan
from hsmctl.cluster.playbook import ClusterSteps
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.takeover import takeover_warning_after
from hsmctl.connection import Service
from hsmctl.initialization.activation import Activations
from hsmctl.initialization.host_proofs import ALLOW_UNREACHABLE
from hsmctl.initialization.initialization import Initializations
from hsmctl.initialization.leftovers import Leftovers
from hsmctl.initialization.rules.up_steps import UpAction
from hsmctl.initialization.up_hosts import SWITCH_CLIENT
from hsmctl.sync.removal_check import RemovalCheck

_REASON_INPUTS: Mapping[str, tuple[str, str]] = {
    UpAction.SET_UP_CLIENT: (SWITCH_CLIENT, "switch"),
    ClusterAction.INITIALIZE: (ALLOW_UNREACHABLE, "waived"),
    UpAction.EXPORT_CSR: (ALLOW_UNREACHABLE, "allow_unreachable"),
    UpAction.CHECK_SYNC: (ALLOW_UNREACHABLE, "allow_unreachable"),
}
"""For each step action, the waiver option whose reason the step needs, and the step input to put it in."""


class AllClusterSteps(Service):
    """Provides the playbook for all steps that change a cluster."""

    def playbook(self) -> Playbook:
        """Return the combined playbook.

        It starts from the basic steps for clusters and HSMs. `RemovalCheck` and `ReachCheck` add the checks that
        deleting an HSM loses no last copy of a key and cuts off no client. The step that waits for a cluster's deletion
        is wrapped, so that it then reports what is left, such as backups and security group rules.

        `risk` gives the warning for an operation that stops between initialization and activation, when anyone who
        reaches the HSM can set the admin's password. `starting` adjusts a plan once it is confirmed.
        """
        cluster_playbook = self.use(RemovalCheck).added_to(self.use(ClusterSteps).playbook())
        cluster_playbook = self.use(ReachCheck).added_to(cluster_playbook)
        cluster_playbook = self.use(ClientUpdates).extend_playbook(cluster_playbook)
        own_runners = {**self.use(Initializations).runners(), **self.use(Activations).runners()}
        wait = cluster_playbook.runners[ClusterAction.WAIT_DELETED]
        own_runners[ClusterAction.WAIT_DELETED] = replace(
            wait, run=partial(self.use(Leftovers).wait_and_report, wait.run)
        )
        runners = {**cluster_playbook.runners, **own_runners}
        return replace(
            cluster_playbook, runners=runners, risk=takeover_warning_after, starting=_copy_waiver_reasons_to_steps
        )


def _copy_waiver_reasons_to_steps(plan: Plan) -> Plan:
    """Return the plan with the reasons for waived checks copied into the steps' inputs.

    A check's `waiver` is the option that overrides it, and `waived` is the reason that the operator gave with that
    option. The steps in `_REASON_INPUTS` repeat a check of the plan when they run, and must know that it was waived.
    The check is either that the client host reaches the HSMs (`--allow-unreachable`), or that the host is not taken
    from another cluster (`--switch-client`).

    For example, `--switch-client "old cluster retired"` gives the step SET_UP_CLIENT the input `switch` with that text.
    """
    reasons = {check.waiver: check.waived for check in plan.preconditions if check.waived}
    steps = []
    for step in plan.steps:
        option, input_name = _REASON_INPUTS.get(step.action, ("", ""))
        inputs = dict(step.inputs)
        if option and option in reasons:
            inputs[input_name] = reasons[option]
        steps.append(replace(step, inputs=inputs))
    return replace(plan, steps=tuple(steps))
