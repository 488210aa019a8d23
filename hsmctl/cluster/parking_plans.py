"""Plans `cluster scale --to 0` so that it outlasts a maintenance, in which AWS replaces HSMs unasked.

A plan that is made during a replacement begins with a wait, and names the successor instead of the old HSM. If a
replacement begins later, the operation ends early, and its sequel is such a plan. It also ends early if the HSM that
was to be deleted last has failed.
"""

from dataclasses import replace
from typing import override

from hsmctl.aws.cluster import Cluster, HsmState
from hsmctl.base.command import Command
from hsmctl.base.errors import Partial
from hsmctl.base.polling import Wait, poll_until
from hsmctl.change.action import Action, served_by
from hsmctl.change.operations import Playbook
from hsmctl.change.rules.impact import Impact
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Effect, Plan, Step
from hsmctl.cluster.hsms import Hsms
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.cluster_steps import DESCRIBE_PERMISSIONS
from hsmctl.cluster.rules.hsm_steps import HsmDeletion, hsm_deletions
from hsmctl.cluster.rules.parking import ParkingTerms, parking_terms
from hsmctl.cluster.rules.safety_checks import existing_hsms, has_keys
from hsmctl.cluster.rules.staying import failed_hsm_ids, staying_hsms
from hsmctl.cluster.safety_checks import SafetyChecks, Waivers
from hsmctl.cluster.successors import Successors
from hsmctl.connection import Service
from hsmctl.state.rules.roster import FIRST_METRICS, LONGEST_REPLACEMENT


class ParkingPlans(Service):
    """Plans to delete all HSMs of a cluster, whichever they are by then."""

    def with_allowed_outage(self, cluster: Cluster, waivers: Waivers) -> Waivers:
        """Add the reason for the outage if the settings say that the cluster may have no HSMs."""
        if self.connection.context_of(cluster).min_hsms == 0:
            return {SafetyCheck.SIZE: "the cluster may be parked, because its min_hsms is 0", **waivers}
        return waivers

    def plan(self, cluster: Cluster, waivers: Waivers, earlier_places: tuple[str, ...] = ()) -> Plan:
        """Return the plan without the guards of higher areas; `earlier_places` is as in `ParkingTerms`."""
        is_in_maintenance = bool(self.maintenance(cluster))
        if is_in_maintenance:
            cluster = self._after_maintenance(cluster)
        plan = self.use(Hsms).plan_scale(cluster, dict.fromkeys(cluster.subnets, 0), waivers)
        terms = ParkingTerms(
            earlier_places=earlier_places,
            outage_reason=waivers.get(SafetyCheck.SIZE),
            unequal_reason=waivers.get(SafetyCheck.COUNTS),
            old_backup_reason=waivers.get(SafetyCheck.BACKUP),
        )
        steps = [_with_terms(step, terms) for step in plan.steps]
        if is_in_maintenance:
            says = "wait until AWS has replaced an HSM, and CloudWatch counts its keys"
            steps = [WaitForMaintenance().step(says), *map(_with_later_counts, steps)]
        return replace(plan, steps=tuple(steps))

    def sequel(self, plan: Plan) -> tuple[Plan, Waivers] | None:
        """Plan the rest of a parking, with the overrides that go on; None for any other plan.

        Raises Partial if somebody has added an HSM meanwhile.
        """
        terms = parking_terms(plan)
        if terms is None:
            return None
        cluster = self.account.cluster(plan.target)
        deletions = hsm_deletions(plan.steps)
        roster = self.use(Successors).own_roster(cluster)
        confirmed_ids = {hsm_id for deletion in deletions for hsm_id in roster.line_of(deletion.hsm)}
        confirmed_ids.update(self._successor_ids(cluster, deletions))
        for hsm in existing_hsms(cluster):
            if hsm.hsm_id not in confirmed_ids:
                why = f"somebody has added {hsm.hsm_id}, whose deletion was not confirmed"
                raise Partial(f"{plan.target} is not parked", why, Command("hsm list", cluster=plan.target))
        waivers = {
            SafetyCheck.SIZE: terms.outage_reason or "",
            SafetyCheck.COUNTS: terms.unequal_reason or "",
            SafetyCheck.BACKUP: terms.old_backup_reason or "",
        }
        places = (f"{deletion.zone}={deletion.address}" for deletion in deletions if deletion.address)
        return self.plan(cluster, waivers, (*(terms.earlier_places or ()), *places)), waivers

    def added_to(self, playbook: Playbook) -> Playbook:
        """Return the playbook with the wait, and with the end of a parking that AWS has overtaken."""
        actions = {**playbook.actions, **served_by(self, WaitForMaintenance)}
        return replace(
            playbook, actions=actions, overtaken=lambda plan: playbook.overtaken(plan) or self._overtaken(plan)
        )

    def _overtaken(self, plan: Plan) -> str:
        if parking_terms(plan) is None:
            return ""
        cluster = self.account.cluster(plan.target)
        deletions = hsm_deletions(plan.steps)
        if successor_ids := self._successor_ids(cluster, deletions):
            return f"AWS has replaced an HSM with {successor_ids[0]}"
        last_id = deletions[-1].hsm
        is_settled = all(hsm.state.settled for hsm in cluster.hsms)
        if is_settled and staying_hsms(cluster, (last_id,), ()):
            life = self.use(SafetyChecks).failures(cluster)
            if last_id in failed_hsm_ids(cluster, life.failed_ids) and staying_hsms(cluster, (), life.lifeless_ids):
                return f"{last_id} has failed, so the last backup must come from another HSM"
        return ""

    def _successor_ids(self, cluster: Cluster, deletions: list[HsmDeletion]) -> list[str]:
        """Return the HSMs that have taken, or are taking, the place of one that is to be deleted."""
        roster = self.use(Successors).own_roster(cluster)
        successors = (roster.successor_of(deletion.hsm, cluster, deletion.interface) for deletion in deletions)
        planned_ids = {deletion.hsm for deletion in deletions}
        return [hsm.hsm_id for hsm in successors if hsm and hsm.hsm_id not in planned_ids]

    def maintenance(self, cluster: Cluster) -> str:
        """Say what is left of AWS's replacement of an HSM; empty if nothing is."""
        if not has_keys(cluster):
            return ""
        roster = self.use(Successors).own_roster(cluster)
        for hsm in roster.coming_successors(cluster):
            return f"AWS is creating {hsm.hsm_id}"
        for hsm in cluster.hsms:
            if hsm.state is not HsmState.DELETED and roster.successor_of(hsm.hsm_id, cluster):
                return f"AWS is deleting {hsm.hsm_id}"
        new_ids = roster.joined_since(self.clock.now() - FIRST_METRICS)
        successor_ids = {hsm.hsm_id for hsm in cluster.active_hsms if len(roster.line_of(hsm.hsm_id)) > 1} & new_ids
        counts = self.use(SafetyChecks).last_counts(cluster) if successor_ids else {}
        if counts and (uncounted_ids := successor_ids - counts.keys()):
            return f"CloudWatch has no key count for {min(uncounted_ids)} yet"
        return ""

    def _after_maintenance(self, cluster: Cluster) -> Cluster:
        roster = self.use(Successors).own_roster(cluster)
        coming = roster.coming_successors(cluster)
        hsms = (
            replace(hsm, state=HsmState.ACTIVE) if hsm in coming else hsm
            for hsm in cluster.hsms
            if hsm.state is not HsmState.DELETE_IN_PROGRESS and not roster.successor_of(hsm.hsm_id, cluster)
        )
        return replace(cluster, hsms=tuple(hsms))


class WaitForMaintenance(Action[ParkingPlans]):
    """Waits until AWS has finished replacing an HSM, and CloudWatch counts its keys."""

    action = ClusterAction.WAIT_MAINTENANCE
    effect = Effect.WAIT
    permissions = ("cloudwatch:GetMetricData", *DESCRIBE_PERMISSIONS)
    impact = Impact.NONE

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        def what_is_left() -> str:
            cluster = self.service.account.cluster(results["cluster_id"])
            changing = (f"{hsm.hsm_id} is {hsm.state.upper()}" for hsm in cluster.hsms if not hsm.state.settled)
            return self.service.maintenance(cluster) or next(changing, "")

        yield from poll_until(
            what_is_left,
            lambda left: not left,
            str,
            clock=self.service.clock,
            every=self.service.connection.poll_interval,
            limit=LONGEST_REPLACEMENT + FIRST_METRICS,
        )
        return {}


def _with_terms(step: Step, terms: ParkingTerms) -> Step:
    if step.action != ClusterAction.DELETE_HSM or not HsmDeletion.of(step.inputs).last:
        return step
    return step.with_details(", and any HSM that AWS puts in the place of one").with_inputs(terms)


def _with_later_counts(step: Step) -> Step:
    checks = (
        check.postponed("the HSM is not deleted") if check.key == SafetyCheck.COUNTS else check
        for check in step.preconditions
    )
    return replace(step, preconditions=tuple(checks))
