"""Tells a replacement about the other HSMs of its AZ, if the cluster is larger than intended.

One of them may have been added for the same purpose, as by a colleague whose machine died. Without that machine's
journal nobody knows, so the plan only names them.
"""

from dataclasses import replace

from hsmctl.aws.cluster import HsmState
from hsmctl.base.command import Blank, Command, OptionValue
from hsmctl.base.settings.clients import has_client_host
from hsmctl.base.text_format import list_names
from hsmctl.change.rules.interlock import UNCHECKED_WAIVER
from hsmctl.change.rules.plan import Plan
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.hsm_steps import hsm_deletions
from hsmctl.cluster.rules.safety_checks import existing_hsms
from hsmctl.connection import Service
from hsmctl.sync.rules.advice.situation import repaired_hsm


class AddedElsewhere(Service):
    """Warns a plan that buys one HSM for another."""

    def add_warning(self, plan: Plan) -> Plan:
        """Return the plan with the warning. Unless `min_hsms` states a size, one HSM in an AZ is taken as intended."""
        deletions = hsm_deletions(plan.steps)
        purchase_count = sum(step.action == ClusterAction.CREATE_HSM for step in plan.steps)
        if (len(deletions), purchase_count) != (1, 1):
            return plan
        if any(not operation.has_failed_last_check for operation in self.connection.operations.open_on(plan)):
            return plan  # that operation may have added the HSM, and the plan's refusal tells how to resume it
        old = deletions[0]
        cluster = self.account.cluster(plan.target)
        context = self.connection.context_of(cluster)
        hsms = [hsm for hsm in existing_hsms(cluster) if hsm.hsm_id == old.hsm or hsm.state is not HsmState.DEGRADED]
        others = [hsm for hsm in hsms if hsm.zone == old.zone and hsm.hsm_id != old.hsm]
        if not others or len(hsms) <= (context.min_hsms or 0):
            return plan
        size = f"min_hsms is {context.min_hsms}" if context.min_hsms else "min_hsms does not ask for that many"
        fact = f"{old.zone} also has {list_names([hsm.hsm_id for hsm in others])}, and the cluster has {len(hsms)} HSMs"
        check: str = Command("sync check", cluster=cluster.cluster_id)
        if any(hsm.state is not HsmState.ACTIVE for hsm in others):
            check = Command("hsm wait", cluster=cluster.cluster_id) + ", then " + check
        options: dict[str, OptionValue] = {"--update-clients": has_client_host(context)}
        if repaired_hsm(plan):  # a faulty HSM never has the others' count; the check for last copies stays
            options[UNCHECKED_WAIVER] = Blank("REASON")
        removal = Command("hsm remove", old.hsm, cluster=cluster.cluster_id, options=options)
        steps = "instead run " + check + ", then, if the others are in order, " + removal
        if any(planned.marks.ends_early and not planned.waived for planned in plan.checks):  # it has failed
            steps = f"instead wait until {old.hsm} is back or AWS has replaced it"
        return replace(plan, warnings=(*plan.warnings, f"{fact}; {size}. If it needs no new one, " + steps))
