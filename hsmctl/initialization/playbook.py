"""How to run the plans of the noun `cluster`, whose steps can initialize and activate it."""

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
from hsmctl.cluster.rules.takeover import risk_after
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
"""By action: the option whose reason the step needs, and the input that holds it."""


class AllClusterSteps(Service):
    """The steps of this area, and those for clusters and HSMs with their guards and the updates of client hosts."""

    def playbook(self) -> Playbook:
        """How to run them."""
        cluster_playbook = self.use(RemovalCheck).added_to(self.use(ClusterSteps).playbook())
        cluster_playbook = self.use(ReachCheck).added_to(cluster_playbook)
        cluster_playbook = self.use(ClientUpdates).added_to(cluster_playbook)
        own_runners = {**self.use(Initializations).runners(), **self.use(Activations).runners()}
        wait = cluster_playbook.runners[ClusterAction.WAIT_DELETED]
        own_runners[ClusterAction.WAIT_DELETED] = replace(wait, run=partial(self.use(Leftovers).after, wait.run))
        runners = {**cluster_playbook.runners, **own_runners}
        return replace(cluster_playbook, runners=runners, risk=risk_after, starting=_with_reasons)


def _with_reasons(plan: Plan) -> Plan:
    """Steps repeat two of the plan's checks, so they need the reasons for which those were waived."""
    reasons = {check.waiver: check.waived for check in plan.preconditions if check.waived}
    steps = []
    for step in plan.steps:
        option, name = _REASON_INPUTS.get(step.action, ("", ""))
        inputs = dict(step.inputs)
        if option and option in reasons:
            inputs[name] = reasons[option]
        steps.append(replace(step, inputs=inputs))
    return replace(plan, steps=tuple(steps))
