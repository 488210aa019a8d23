"""Keeps plans from deleting the only HSM that a client reaches, and warns of new HSMs that a client cannot reach."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

from hsmctl.aws.cluster import Cluster
from hsmctl.base.command import Command
from hsmctl.base.text_format import some
from hsmctl.change.operations import Playbook
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Plan, Precondition, Step
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.hsm_steps import HsmCreation, deletions_from
from hsmctl.cluster.rules.safety_checks import existing_hsms, has_keys, remaining_hsms
from hsmctl.cluster.safety_checks import Waivers
from hsmctl.connection import Service
from hsmctl.net.client_paths import ClientPaths
from hsmctl.net.rules.last_path import ClientPath, no_client_cut_off


@dataclass(frozen=True, kw_only=True)
class _ReachInputs(Inputs):
    leaving: tuple[str, ...]
    """The HSM of the step, and those that later steps delete."""


class ReachCheck(Service):
    """Checks when a change of HSMs is planned, and again before each deletion."""

    def blocked_zones(self, cluster: Cluster) -> Mapping[str, int]:
        """By zone, how many clients could not reach a new HSM there."""
        return Counter(zone for path in self._paths_to_all_zones(cluster) for zone in path.blocked_zones)

    def add_reach_check(self, plan: Plan, waivers: Waivers) -> Plan:
        """The plan with the check as a precondition of each deletion, and with warnings about its new HSMs."""
        cluster = self.account.cluster(plan.cluster_id or "")
        new_zones = _new_zones(plan.steps)
        if not new_zones and not any(_needs_check(cluster, _leaving(step, plan), ()) for step in plan.steps):
            return plan
        if new_zones:
            paths = self._paths_to_all_zones(cluster)
        else:
            paths = self.use(ClientPaths).of_cluster(cluster)
        all_leaving = [hsm_id for step in plan.steps for hsm_id in _leaving(step, plan)]
        steps = list(plan.steps)
        for index, step in enumerate(plan.steps):
            leaving = _leaving(step, plan)
            zones = _new_zones(plan.steps[:index])
            if paths and leaving and _needs_check(cluster, all_leaving, zones):
                remaining = remaining_hsms(cluster, all_leaving)
                check = no_client_cut_off(cluster.cluster_id, paths, all_leaving, remaining, zones)
                steps[index] = _with_check(step, check.waived_by(waivers.get(SafetyCheck.REACH, "")), leaving)
        return replace(plan, steps=tuple(steps), warnings=(*plan.warnings, *_zone_warnings(cluster, paths, new_zones)))

    def added_to(self, playbook: Playbook) -> Playbook:
        """The playbook for clusters with the reader of this check, which every deletion gets that lacks it."""
        return playbook.guarding(ClusterAction.DELETE_HSM, SafetyCheck.REACH, self._read, _upgraded)

    def _paths_to_all_zones(self, cluster: Cluster) -> list[ClientPath]:
        """The choice of zones and the check of the plan share one reading of the network."""
        read = partial(self.use(ClientPaths).of_cluster, cluster, cluster.subnets)
        return self.account.once(("paths to all zones", cluster.cluster_id), read)

    def _read(self, planned: Precondition, results: StepResults) -> Precondition:
        cluster = self.account.cluster(results["cluster_id"])
        leaving = _ReachInputs.of(planned.inputs).leaving
        if planned.waived or not _needs_check(cluster, leaving, ()):
            return replace(planned, holds=True)
        paths = self.use(ClientPaths).of_cluster(cluster)
        return no_client_cut_off(cluster.cluster_id, paths, leaving, remaining_hsms(cluster, leaving))


def _needs_check(cluster: Cluster, leaving: Sequence[str], new_zones: Sequence[str]) -> bool:
    """Whether clients can use the cluster before and after a removal; parking has a waiver of its own."""
    usable_ids = {hsm.hsm_id for hsm in existing_hsms(cluster) if not hsm.creation_failed}
    return has_keys(cluster) and not usable_ids.isdisjoint(leaving) and bool(usable_ids - {*leaving} or new_zones)


def _leaving(step: Step, plan: Plan) -> tuple[str, ...]:
    return tuple(deletion.hsm for deletion in deletions_from(step, plan))


def _new_zones(steps: Sequence[Step]) -> list[str]:
    """The zones in which these steps create an HSM with a new address."""
    creations = (HsmCreation.of(step.inputs) for step in steps if step.action == ClusterAction.CREATE_HSM)
    return sorted({creation.zone for creation in creations if not creation.address})


def _zone_warnings(cluster: Cluster, paths: Sequence[ClientPath], zones: Sequence[str]) -> Iterator[str]:
    for zone in zones:
        if blocked_paths := [path for path in paths if zone in path.blocked_zones]:
            first = blocked_paths[0]
            names = some([path.client for path in blocked_paths])
            explain = Command("net explain", cluster=cluster.cluster_id, options={"--client": first.client})
            yield f"{names} will not reach a new HSM in {zone}: {first.blocked_zones[zone]}; for the fix see " + explain


def _with_check(step: Step, check: Precondition, leaving: tuple[str, ...]) -> Step:
    stored_check = replace(check, inputs=_ReachInputs(leaving=leaving).stored())
    return replace(step, preconditions=(*step.preconditions, stored_check))


def _upgraded(step: Step, plan: Plan) -> Step:
    return _with_check(step, no_client_cut_off(plan.target, (), (), ()), _leaving(step, plan))
