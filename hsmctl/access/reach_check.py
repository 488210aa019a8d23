"""Keeps plans from deleting the only HSM that a client reaches, and warns of new HSMs that a client cannot reach.

`ClientPathReader` finds out which HSMs and zones each client reaches (a `ClientPath`), and this file adds the result to
the plans.

The precondition is `no_client_cut_off`. It fails if a client's best path to the HSMs that stay is worse than its best
path to those that are deleted, where reachable is better than unknown, and unknown better than blocked.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache, partial

from hsmctl.aws.cluster import Cluster
from hsmctl.base.command import Command
from hsmctl.base.text_format import list_names
from hsmctl.change.operations import Playbook
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Plan, Precondition, Step
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.hsm_steps import HsmCreation, remaining_deletions
from hsmctl.cluster.rules.safety_checks import existing_hsms, has_keys
from hsmctl.cluster.rules.staying import staying_hsms
from hsmctl.cluster.safety_checks import SafetyChecks, Waivers
from hsmctl.connection import Service
from hsmctl.net.client_paths import ClientPathReader
from hsmctl.net.rules.last_path import ClientPath, no_client_cut_off


@dataclass(frozen=True, kw_only=True)
class _ReachInputs(Inputs):
    """What a plan stores so that the check can be repeated."""

    leaving: tuple[str, ...]
    """The HSM of the step, and those that later steps delete."""


class ReachCheck(Service):
    """Checks the clients' network paths when a change of HSMs is planned, and again before each deletion."""

    def blocked_zones(self, cluster: Cluster) -> Mapping[str, int]:
        """Count for each zone the clients that could not reach a new HSM there."""
        return Counter(zone for path in self._paths_to_all_zones(cluster) for zone in path.blocked_zones)

    def add_reach_check(self, plan: Plan, waivers: Waivers) -> Plan:
        """Add the check to each deletion of the plan, and a warning for each new HSM that a client cannot reach.

        The check is that no client loses its last reachable HSM. It is judged for the end of the plan: all of its
        deletions count as done, and so do the HSMs that it creates before the step. The step stores only the HSMs that
        are still to be deleted at that point, for repeating the check just before it runs.

        Args:
            waivers: The operator's reasons for overriding safety checks; the one for `SafetyCheck.REACH` applies.
        """
        cluster = self.account.cluster(plan.cluster_id or "")
        new_zones = _new_zones(plan.steps)
        if not new_zones and not any(_needs_check(cluster, _leaving_hsm_ids(step, plan), ()) for step in plan.steps):
            return plan
        if new_zones:
            paths = self._paths_to_all_zones(cluster)
        else:
            paths = self.use(ClientPathReader).read_paths(cluster)
        all_leaving = [hsm_id for step in plan.steps for hsm_id in _leaving_hsm_ids(step, plan)]
        staying_ids = cache(partial(self._staying_ids, cluster, all_leaving))
        steps = list(plan.steps)
        for index, step in enumerate(plan.steps):
            leaving = _leaving_hsm_ids(step, plan)
            zones = _new_zones(plan.steps[:index])
            if paths and leaving and _needs_check(cluster, all_leaving, zones):
                check = no_client_cut_off(cluster.cluster_id, paths, all_leaving, staying_ids(), zones)
                steps[index] = _with_check(step, check.waived_by(waivers.get(SafetyCheck.REACH, "")), leaving)
        return replace(plan, steps=tuple(steps), warnings=(*plan.warnings, *_zone_warnings(cluster, paths, new_zones)))

    def added_to(self, playbook: Playbook) -> Playbook:
        """Return the playbook, extended to repeat this check and to add it to every deletion that lacks it.

        A playbook holds the functions that run the steps of plans and recheck their preconditions.
        """
        return playbook.with_required_check(
            ClusterAction.DELETE_HSM, SafetyCheck.REACH, self._recheck, _add_missing_check
        )

    def _paths_to_all_zones(self, cluster: Cluster) -> list[ClientPath]:
        """Read the clients' paths to every zone of the cluster, once for the choice of zones and for the check."""
        read = partial(self.use(ClientPathReader).read_paths, cluster, cluster.subnets)
        return self.account.read_once(("paths to all zones", cluster.cluster_id), read)

    def _recheck(self, planned: Precondition, results: StepResults) -> Precondition:
        """Repeat the check just before a deletion, with the HSMs and paths as they are now.

        It passes without reading any path if the operator has waived it, or if it is no longer needed. HSMs that
        earlier steps have created exist by now, so no planned zones are counted.
        """
        cluster = self.account.cluster(results["cluster_id"])
        leaving = _ReachInputs.of(planned.inputs).leaving
        if planned.waived or not _needs_check(cluster, leaving, ()):
            return replace(planned, holds=True)
        paths = self.use(ClientPathReader).read_paths(cluster)
        return no_client_cut_off(cluster.cluster_id, paths, leaving, self._staying_ids(cluster, leaving))

    def _staying_ids(self, cluster: Cluster, leaving: Sequence[str]) -> list[str]:
        life = self.use(SafetyChecks).failures(cluster)
        return [hsm.hsm_id for hsm in staying_hsms(cluster, leaving, life.lifeless_ids)]


def _needs_check(cluster: Cluster, leaving: Sequence[str], new_zones: Sequence[str]) -> bool:
    """Return whether clients can use an HSM that is removed, and the cluster is meant to serve them afterwards.

    Three things must be true: the cluster was activated (`has_keys`), one of the `leaving` HSMs is usable, and a usable
    or new HSM is left. Removing every HSM is an intended outage, which has a waiver of its own.

    Args:
        new_zones: The zones in which the plan adds HSMs before the removal.
    """
    usable_ids = {hsm.hsm_id for hsm in existing_hsms(cluster) if not hsm.creation_failed}
    return has_keys(cluster) and not usable_ids.isdisjoint(leaving) and bool(usable_ids - {*leaving} or new_zones)


def _leaving_hsm_ids(step: Step, plan: Plan) -> tuple[str, ...]:
    """Return the HSMs that this step and the later ones delete; none for another kind of step."""
    return tuple(deletion.hsm for deletion in remaining_deletions(step, plan))


def _new_zones(steps: Sequence[Step]) -> list[str]:
    """Return the zones in which these steps create an HSM with a new address.

    A creation that prescribes the HSM's IP address (`address`) does not count.
    """
    creations = (HsmCreation.of(step.inputs) for step in steps if step.action == ClusterAction.CREATE_HSM)
    return sorted({creation.zone for creation in creations if not creation.address})


def _zone_warnings(cluster: Cluster, paths: Sequence[ClientPath], zones: Sequence[str]) -> Iterator[str]:
    for zone in zones:
        if blocked_paths := [path for path in paths if zone in path.blocked_zones]:
            first_path = blocked_paths[0]
            names = list_names([path.client for path in blocked_paths])
            explain = Command("net explain", cluster=cluster.cluster_id, options={"--client": first_path.client})
            why = first_path.blocked_zones[zone]
            yield f"{names} will not reach a new HSM in {zone}: {why}; for the fix see " + explain


def _with_check(step: Step, check: Precondition, leaving: tuple[str, ...]) -> Step:
    stored_check = replace(check, inputs=_ReachInputs(leaving=leaving).stored())
    return replace(step, preconditions=(*step.preconditions, stored_check))


def _add_missing_check(step: Step, plan: Plan) -> Step:
    """Add the check to a deletion that was planned without it.

    With no paths, the check holds for now. It only makes `_recheck` read the paths just before the deletion.
    """
    return _with_check(step, no_client_cut_off(plan.target, (), (), ()), _leaving_hsm_ids(step, plan))
