"""Keeps plans from deleting an HSM that a client needs, and warns of new HSMs that a client cannot reach.

What a client reaches (a `ClientPath`) is judged by AWS's paths and by a connection from its host. That is done for the
plan, before the hosts lose the addresses of the leaving HSMs, and before each deletion. The precondition is
`no_client_cut_off`. A failed HSM is none that a client keeps, and one that it had only if its host still connects to
it. A replacement is no HSM that a client had.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import takewhile

from hsmctl.aws.cluster import Cluster, HsmState
from hsmctl.base.text_format import list_names
from hsmctl.change.playbook import Reader
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Plan, Precondition, Step
from hsmctl.cluster.key_availability import KeyAvailability
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.hsm_steps import HsmCreation, hsm_deletions, remaining_deletions
from hsmctl.cluster.rules.safety_checks import existing_hsms, has_keys
from hsmctl.cluster.rules.staying import HsmLife, staying_hsms
from hsmctl.cluster.safety_checks import SafetyChecks, Waivers
from hsmctl.connection import Service
from hsmctl.net.client_connections import ClientConnections
from hsmctl.net.client_paths import ClientPathReader
from hsmctl.net.rules.last_path import (
    NO_HSM_WAIVER,
    ONE_HSM_WAIVER,
    AffectedClients,
    ClientPath,
    left_with_one,
    no_client_cut_off,
    with_connections,
)
from hsmctl.sync.evidence.evidence_check import EvidenceChecks
from hsmctl.sync.rules.advice.left_over import left_over_hsms


@dataclass(frozen=True, kw_only=True)
class _ReachInputs(Inputs):
    """What a plan stores so that the check can be repeated."""

    leaving: tuple[str, ...]
    """The HSM of the step, and those that later steps delete."""
    had_two: tuple[str, ...] | None = None
    """The clients that reached two HSMs before the plan added one."""
    outage_reason: str | None = None
    """What the operator has given for `--allow-outage`, even if no check needed that."""
    missed: tuple[str, ...] | None = None
    """CLIENT=HSM for each working HSM that a client did not reach, although it may have reached another."""


class ReachCheck(Service):
    """Checks what the clients reach when a change of HSMs is planned, and again before it takes an HSM from them."""

    def blocked_zones(self, cluster: Cluster) -> Mapping[str, int]:
        """Count for each zone the clients that could not reach a new HSM there."""
        paths = self.use(ClientPathReader).paths_to_all_zones(cluster)
        return Counter(zone for path in paths for zone in path.blocked_zones)

    def add_reach_check(self, plan: Plan, waivers: Waivers) -> Plan:
        """Add the check to each deletion of the plan, and a warning for each new HSM that a client cannot reach.

        It is judged for the end of the plan: all of its deletions count as done, and so do the HSMs that it creates
        before the step. The step stores only the HSMs that are still to be deleted at that point, for repeating the
        check just before it runs.

        Args:
            waivers: The operator's reasons for overriding safety checks; those for `REACH` and `SIZE` apply.
        """
        cluster = self.account.cluster(plan.cluster_id or "")
        new_zones = _new_zones(plan.steps)
        if not new_zones and not any(_needs_check(cluster, _leaving_hsm_ids(step, plan), ()) for step in plan.steps):
            return plan
        if new_zones:
            paths = self.use(ClientPathReader).paths_to_all_zones(cluster)
        else:
            paths = self.use(ClientPathReader).read_paths(cluster)
        leaving = tuple(deletion.hsm for deletion in hsm_deletions(plan.steps))
        hsm_zones = [*new_zones, *(hsm.zone for hsm in existing_hsms(cluster))]
        grows_in_one_zone = not leaving and len(hsm_zones) > 1 and len({*hsm_zones}) == 1
        warnings = _zone_warnings(paths, sorted(cluster.subnets if grows_in_one_zone else {*new_zones}))
        plan = replace(plan, warnings=(*plan.warnings, *warnings))
        zones = _new_zones(takewhile(lambda step: not _leaving_hsm_ids(step, plan), plan.steps))
        if not paths or not _needs_check(cluster, leaving, zones):
            return plan
        life = self._life(cluster)
        paths = self._tested(cluster, paths, leaving, life, buys_first=bool(zones))
        inputs = _ReachInputs(
            leaving=leaving,
            had_two=tuple(path.client for path in paths if path.may_have_two) if zones else None,
            outage_reason=waivers.get(SafetyCheck.SIZE),
            missed=tuple(f"{path.client}={hsm_id}" for path in paths for hsm_id in path.missed_ids) or None,
        )
        check = self._check(cluster, paths, inputs, life, new_zones=zones)
        if check.waiver == NO_HSM_WAIVER:
            check = check.waived_by(waivers.get(SafetyCheck.REACH, ""))
        return replace(plan, steps=tuple(_with_check(step, plan, check, inputs) for step in plan.steps))

    def readers(self) -> Mapping[str, Reader]:
        """Return the function that repeats this check."""
        return {SafetyCheck.REACH: self._recheck}

    def _recheck(self, planned: Precondition, results: StepResults) -> Precondition:
        """Repeat the check with the HSMs and paths as they are now; those that earlier steps have created exist.

        An override holds for the clients that the plan has named. Earlier releases stored no names, and so it holds
        for all.
        """
        cluster = self.account.cluster(results["cluster_id"])
        inputs = _ReachInputs.of(planned.inputs)
        accepted = AffectedClients.of(planned.inputs).hosts
        if (planned.waived and not accepted) or not _needs_check(cluster, inputs.leaving, ()):
            return replace(planned, holds=True)
        paths = self.use(ClientPathReader).read_paths(cluster)
        if planned.waived and planned.waiver == NO_HSM_WAIVER:
            paths = [path for path in paths if path.client not in accepted]
        elif planned.waived:
            inputs = replace(inputs, outage_reason=planned.waived)
        if not paths:
            return replace(planned, holds=True)
        life = self._life(cluster)
        paths = self._tested(cluster, paths, inputs.leaving, life)
        return self._check(cluster, paths, inputs, life, own_ids={*results.values()})

    def _life(self, cluster: Cluster) -> HsmLife:
        """Return the signs of life. Only a host can show that of an HSM without metrics."""
        life = self.use(SafetyChecks).failures(cluster)
        return self.use(SafetyChecks).life(cluster) if life.doubtful_ids else life

    def _tested(
        self,
        cluster: Cluster,
        paths: Sequence[ClientPath],
        leaving: Collection[str],
        life: HsmLife,
        *,
        buys_first: bool = False,
    ) -> list[ClientPath]:
        """Return the paths to the HSMs that a client can use, with a connection from each host.

        A dead HSM makes a test wait, so only a host that misses a working HSM tries the failed ones that leave.

        Args:
            buys_first: Whether the plan is still to add an HSM. In place of failed HSMs, that waits for no test.
        """
        working = tuple(staying_hsms(cluster, (), life.failed_ids))
        idle_ids = {hsm.hsm_id for hsm in cluster.hsms if hsm not in working}
        if buys_first and idle_ids.issuperset(leaving):
            return [path.without(idle_ids) for path in paths]
        connect = self.use(ClientConnections).paths
        connections = connect(replace(cluster, hsms=working), self._hosts(paths))
        lacking_hosts = [host for host, ways in connections.items() if any(way.is_blocked for way in ways.values())]
        failed = tuple(hsm for hsm in existing_hsms(cluster) if hsm.hsm_id in idle_ids and hsm.hsm_id in leaving)
        to_failed = connect(replace(cluster, hsms=failed), lacking_hosts) if failed else {}
        tested_paths = []
        for path in paths:
            answering = {hsm_id: way for hsm_id, way in to_failed.get(path.client, {}).items() if way.is_open}
            tested = path.without(idle_ids - answering.keys())
            if path.client in connections:
                tested = with_connections(tested, {**connections[path.client], **answering})
            tested_paths.append(tested)
        return tested_paths

    def _hosts(self, paths: Iterable[ClientPath]) -> list[str]:
        """Return those of the clients on which hsmctl can run programs."""
        names = self.connection.clients.names()
        return [path.client for path in paths if path.client in names]

    def _check(
        self,
        cluster: Cluster,
        paths: Sequence[ClientPath],
        inputs: _ReachInputs,
        life: HsmLife,
        *,
        new_zones: Sequence[str] = (),
        own_ids: Collection[str] = (),
    ) -> Precondition:
        """Return the check, with `--allow-outage` applied.

        Args:
            new_zones: The zone of each HSM that the plan is still to create before it deletes any.
            own_ids: Includes the ids of the HSMs that it has created.
        """
        leaving = inputs.leaving
        zones = [*new_zones, *(hsm.zone for hsm in cluster.hsms if hsm.state is HsmState.CREATE_IN_PROGRESS)]
        staying_ids = [hsm.hsm_id for hsm in staying_hsms(cluster, leaving, life.lifeless_ids)]
        short = left_with_one(paths, leaving, staying_ids, zones)
        content: set[str] = set()
        if short_paths := [path for path in paths if path.client in short]:
            replacement_ids = self._replacement_ids(cluster, leaving, own_ids)
            content = {path.client for path in short_paths if not path.without(replacement_ids).may_have_two}
            content.difference_update(inputs.had_two or ())
            content |= self.use(KeyAvailability).hosts_without_check(cluster, self._hosts(short_paths))
        check = no_client_cut_off(cluster.cluster_id, paths, leaving, staying_ids, zones, content)
        return check.waived_by(inputs.outage_reason or "") if check.waiver == ONE_HSM_WAIVER else check

    def _replacement_ids(self, cluster: Cluster, leaving: Collection[str], own_ids: Collection[str]) -> set[str]:
        """Return the HSMs that take the place of leaving ones: this operation's, an earlier repair's, or AWS's."""
        situation = self.use(EvidenceChecks).stored_situation(cluster)
        bought_ids = {*own_ids, *(purchase.hsm_id for purchase in situation.purchases if purchase.faulty_id in leaving)}
        left_overs = left_over_hsms(situation, cluster.active_hsms)
        return {
            *(hsm.hsm_id for hsm in cluster.hsms if bought_ids.intersection(situation.roster.line_of(hsm.hsm_id))),
            *(left_over.successor.hsm_id for left_over in left_overs if left_over.hsm.hsm_id in leaving),
        }


def missed_hsm_ids(plan: Plan, client: str) -> set[str]:
    """Return the HSMs that a client did not reach when the plan's deletions were checked."""
    checks = (check for check in plan.checks if check.key == SafetyCheck.REACH)
    pairs = (pair.rpartition("=") for check in checks for pair in _ReachInputs.of(check.inputs).missed or ())
    return {hsm_id for name, _, hsm_id in pairs if name == client}


def with_check_of_deletion(step: Step, plan: Plan) -> Step:
    """Return a step that takes addresses from the hosts, with the check of the plan's first deletion."""
    if any(check.key == SafetyCheck.REACH for check in step.preconditions):
        return step
    deletion = next(step for step in plan.steps if _leaving_hsm_ids(step, plan))
    checks = (check for check in with_reach_check(deletion, plan).preconditions if check.key == SafetyCheck.REACH)
    return replace(step, preconditions=(*step.preconditions, next(checks)))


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


def _new_zones(steps: Iterable[Step]) -> list[str]:
    """Return the zone of each HSM that these steps create with a new address.

    A creation that prescribes the HSM's IP address (`address`) does not count.
    """
    creations = (HsmCreation.of(step.inputs) for step in steps if step.action == ClusterAction.CREATE_HSM)
    return [creation.zone for creation in creations if not creation.address]


def _zone_warnings(paths: Sequence[ClientPath], zones: Sequence[str]) -> Iterator[str]:
    for zone in zones:
        if blocked_paths := [path for path in paths if zone in path.blocked_zones]:
            names = list_names([path.client for path in blocked_paths])
            first_path = blocked_paths[0]
            way = first_path.blocked_zones[zone]
            warning = f"{names} will not reach a new HSM in {zone}: {way.why}"
            if way.fix:
                yield f"{warning}; to open the path of {first_path.client}: " + way.fix
            else:
                yield warning


def _with_check(step: Step, plan: Plan, check: Precondition, inputs: _ReachInputs) -> Step:
    """Return a deletion with the check, and any other step unchanged."""
    if leaving := _leaving_hsm_ids(step, plan):
        return replace(step, preconditions=(*step.preconditions, check.with_inputs(replace(inputs, leaving=leaving))))
    return step


def with_reach_check(step: Step, plan: Plan) -> Step:
    """Return a deletion that does not run without the check, whoever planned it.

    With no paths, the check holds for now. It only makes `_recheck` read the paths just before the deletion.
    """
    if any(check.key == SafetyCheck.REACH for check in step.preconditions):
        return step
    return _with_check(step, plan, no_client_cut_off(plan.target, (), (), ()), _ReachInputs(leaving=()))
