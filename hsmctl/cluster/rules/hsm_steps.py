"""Builds the plan steps that add HSMs to a cluster and remove them, and checks their outcome.

Each step states how many HSMs its zone has afterwards, so it can be repeated safely: an HSM that CloudHSM replaced
under a new id, and one whose creation got no answer, count like any other. The counts are of `existing_hsms`, which
includes HSMs that are being created, but not those being deleted.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import timedelta

from hsmctl.aws.cluster import SERVING_STATES, Cluster, ClusterState, Hsm, HsmState, check_may_create_hsm
from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict, NotFound, Partial
from hsmctl.base.text_format import pluralize
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.operation import OperationFailed, StepResults
from hsmctl.change.rules.plan import Effect, Plan, Precondition, Step
from hsmctl.change.rules.shared_inputs import StepHsm
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.cluster_steps import DESCRIBE_PERMISSIONS
from hsmctl.cluster.rules.safety_checks import existing_hsms

USUAL_CREATION_TIME = timedelta(minutes=6)
"""CreateHsm to ACTIVE took about 313 s on a small hsm2m cluster (a third party's measurement)."""

_SIZE = "size"
_DEGRADED = "degraded"
"""`_SIZE` and `_DEGRADED` name the step results that report a wrong final size and DEGRADED HSMs."""

_CREATE_PERMISSIONS = (
    "cloudhsm:CreateHsm",
    "ec2:CreateNetworkInterface",
    "ec2:DescribeNetworkInterfaces",
    "ec2:AuthorizeSecurityGroupIngress",
    "ec2:DescribeSubnets",
)


@dataclass(frozen=True, kw_only=True)
class HsmCreation(Inputs):
    """The inputs of the steps that create an HSM and wait for it."""

    zone: str
    wanted: int
    """How many HSMs the zone has afterwards."""
    name: str
    """The name of the result that holds the new HSM's id."""
    address: str | None = None
    """The IP address that the HSM must get; None for any."""
    old_address: str | None = None
    """An address to ask for; unlike with `address`, any other will do if AWS refuses it."""
    needed_for: str | None = None
    """The faulty HSM that it is to replace, unless AWS does that first."""
    reason: str | None = None
    """What the operator has given for `--allow-degraded`, even if no check needed that."""
    updates_clients: bool = False
    """Whether the plan updates the client hosts. Like the next two fields, it only serves to suggest another AZ."""
    skips_clients: bool = False
    """Whether the operator has declined the updates that the context asks for."""
    stale_reason: str | None = None
    """What the operator has given for `--allow-stale-clients`."""


@dataclass(frozen=True, kw_only=True)
class HsmDeletion(Inputs):
    """The inputs of the steps that delete an HSM and wait until it is gone."""

    hsm: str
    zone: str
    keep: int
    """How many HSMs the zone has afterwards."""
    known: tuple[str, ...] = ()
    """The ids of the cluster's HSMs when the change was planned."""
    last: str | None = None
    """"yes" if no HSM remains, which later shows that this operation emptied the cluster; else None."""
    address: str | None = None
    """The HSM's IP address when the change was planned."""
    interface: str | None = None

    @property
    def place(self) -> str | None:
        """What AWS's replacement of the HSM would keep. Earlier releases stored only the address."""
        return self.interface or self.address


@dataclass(frozen=True, kw_only=True)
class FinalSize(Inputs):
    """An input of the last step that waits for an HSM while a cluster is scaled."""

    total: int | None = None
    """How many HSMs the cluster should have by then."""
    allow_degraded: str | None = None
    """The reason for counting a DEGRADED HSM among them."""


@dataclass(frozen=True, kw_only=True)
class AwaitedCounts(Inputs):
    """The inputs of the wait for key counts."""

    cluster: str | None = None
    replaced: str | None = None
    """The old HSM, whose count may differ; None if all counts must agree."""
    remaining: tuple[str, ...] | None = None
    """The HSMs that stay beside `replaced`; any other is the new one."""
    leaving: tuple[str, ...] | None = None
    allow_unequal: str | None = None
    """The operator's reason for not comparing the `leaving` HSMs."""


def hsm_deletions(steps: Iterable[Step]) -> list[HsmDeletion]:
    """Return the inputs of those steps that delete a specific HSM."""
    deleting = (step for step in steps if step.action == ClusterAction.DELETE_HSM)
    return [HsmDeletion.of(step.inputs) for step in deleting if StepHsm.of(step.inputs).hsm]


def remaining_deletions(step: Step, plan: Plan) -> list[HsmDeletion]:
    """Return the deletion of this step and those of later steps; empty unless it deletes a specific HSM."""
    if not hsm_deletions([step]):
        return []
    deletions = hsm_deletions(plan.steps)
    return deletions[deletions.index(HsmDeletion.of(step.inputs)) :]


def with_final_size(steps: Sequence[Step], size: FinalSize) -> tuple[Step, ...]:
    """Return the steps with the expected cluster size added to the last one that waits for an HSM."""
    changed_steps = list(steps)
    for index, step in reversed(list(enumerate(steps))):
        if step.action in (ClusterAction.WAIT_HSM, ClusterAction.WAIT_GONE):
            changed_steps[index] = step.with_inputs(size)
            break
    return tuple(changed_steps)


def unexpected_size(step: Step, cluster: Cluster) -> StepResults:
    """Return step results that report DEGRADED HSMs, and a size other than the step expects.

    They are empty if all is well, or if the step expects no particular size.
    """
    wanted = FinalSize.of(step.inputs)
    if wanted.total is None:
        return {}
    hsms = existing_hsms(cluster)
    results = {}
    if degraded_ids := degraded_hsms(cluster):
        results[_DEGRADED] = " ".join(degraded_ids)
    if len(hsms) != wanted.total:
        results[_SIZE] = f"{pluralize(len(hsms), 'HSM')}, not {wanted.total}"
    elif degraded_ids and not wanted.allow_degraded:
        results[_SIZE] = f"{pluralize(len(hsms) - len(degraded_ids), 'working HSM')}, not {wanted.total}"
    return results


def degraded_hsms(cluster: Cluster) -> list[str]:
    """Return the ids of the DEGRADED HSMs."""
    return [hsm.hsm_id for hsm in cluster.hsms if hsm.state is HsmState.DEGRADED]


def check_size(plan: Plan, results: StepResults) -> None:
    """Fail a finished scaling that missed its goal, because a script reads only the exit code.

    Raises Partial if the results say that the cluster has another number of working HSMs than was asked for.
    """
    if _SIZE not in results:
        return
    what = f"{plan.cluster_id} has {results[_SIZE]}"
    if _DEGRADED in results:
        degraded_ids = results[_DEGRADED].split()
        replacement = Command("hsm replace", degraded_ids[0], cluster=plan.cluster_id, options={"--repair": True})
        fix = "wait until CloudHSM has replaced it, or run " + replacement
        raise Partial(what, f"AWS reports {', '.join(degraded_ids)} as DEGRADED", fix)
    fix = "scale it again; to see its HSMs: " + Command("hsm list", cluster=plan.cluster_id)
    raise Partial(what, "something else changed the cluster meanwhile", fix)


def add_steps(cluster: Cluster, zones: Sequence[str], preconditions: tuple[Precondition, ...] = ()) -> tuple[Step, ...]:
    """Return the steps that create an HSM in each of `zones` and wait for it; a zone can be repeated.

    The HSMs are created one at a time, because it is UNCONFIRMED whether AWS accepts a second CreateHsm meanwhile.
    """
    counts = Counter(hsm.zone for hsm in existing_hsms(cluster))
    steps: list[Step] = []
    for index, zone in enumerate(zones):
        counts[zone] += 1
        create = create_step(cluster, zone, counts[zone], f"hsm_{index}", preconditions)
        steps += (create, wait_step(zone, counts[zone], f"hsm_{index}"))
    return tuple(steps)


def create_step(
    cluster: Cluster, zone: str, wanted: int, name: str, preconditions: tuple[Precondition, ...] = (), address: str = ""
) -> Step:
    """Return the step that calls CreateHsm in a zone.

    Args:
        wanted: How many HSMs the zone has afterwards.
        name: The name of the step result that will hold the new HSM's id.
        address: The IP address that the HSM must get; empty for any.
    """
    says = f"create an HSM in {zone}"
    if address:
        says += f" at {address}"
    return Step(
        action=ClusterAction.CREATE_HSM,
        says=says,
        inputs=HsmCreation(zone=zone, wanted=wanted, name=name, address=address or None).stored(),
        states=SERVING_STATES if cluster.state in SERVING_STATES else frozenset({cluster.state}),
        permissions=_CREATE_PERMISSIONS,
        preconditions=preconditions,
    )


def wait_step(zone: str, wanted: int, name: str) -> Step:
    """Return the step that waits until a zone has `wanted` HSMs and the new one is ACTIVE.

    Args:
        name: The name of the step result that holds the new HSM's id.
    """
    return Step(
        action=ClusterAction.WAIT_HSM,
        says="wait until the HSM is ACTIVE",
        effect=Effect.WAIT,
        inputs=HsmCreation(zone=zone, wanted=wanted, name=name).stored(),
        permissions=DESCRIBE_PERMISSIONS,
        usual=USUAL_CREATION_TIME,
    )


def with_old_addresses(steps: Sequence[Step], old_addresses: Mapping[str, Sequence[str]]) -> tuple[Step, ...]:
    """Return the steps with each CreateHsm asking for an old address of its zone, while any are left."""
    unused_addresses = {zone: list(addresses) for zone, addresses in old_addresses.items()}

    def with_old_address(step: Step) -> Step:
        if step.action != ClusterAction.CREATE_HSM:
            return step
        creation = HsmCreation.of(step.inputs)
        if not unused_addresses.get(creation.zone):
            return step
        address = unused_addresses[creation.zone].pop(0)
        says = f"{step.says}, at its old address {address} if that is free"
        return replace(step, says=says, inputs=replace(creation, old_address=address).stored())

    return tuple(map(with_old_address, steps))


def check_clients_step() -> Step:
    """Return the step that compares the addresses on the client hosts with those of the HSMs."""
    says = "check which clients need new addresses"
    return Step(action=ClusterAction.CHECK_ADDRESSES, says=says, effect=Effect.WAIT, permissions=DESCRIBE_PERMISSIONS)


def compare_counts_step(cluster: Cluster) -> Step:
    """Return the step that waits until all ACTIVE HSMs have had equal token key counts for some time."""
    return Step(
        action=ClusterAction.WAIT_COUNTS,
        says="wait until all HSMs hold the same number of token keys",
        effect=Effect.WAIT,
        inputs=AwaitedCounts(cluster=cluster.cluster_id).stored(),
        permissions=("cloudwatch:GetMetricData", *DESCRIBE_PERMISSIONS),
        usual=timedelta(minutes=20),
    )


def catch_up_step(cluster: Cluster, replaced: str) -> Step:
    """Return the step that waits until a new HSM holds as many token keys as the HSMs that remain.

    Args:
        replaced: The id of the HSM that is being replaced, whose count may differ.
    """
    remaining = [hsm.hsm_id for hsm in cluster.active_hsms if hsm.hsm_id != replaced] or [replaced]
    return replace(
        compare_counts_step(cluster),
        says="wait until the new HSM holds as many token keys as those that remain",
        inputs=AwaitedCounts(cluster=cluster.cluster_id, replaced=replaced, remaining=tuple(remaining)).stored(),
    )


def remove_steps(
    cluster: Cluster,
    hsms: Sequence[Hsm],
    preconditions: tuple[Precondition, ...],
    joining: Mapping[str, int],
    *,
    to_nothing: bool = False,
) -> tuple[Step, ...]:
    """Return the steps that delete HSMs one after the other; `preconditions` are checked before each.

    Args:
        joining: By zone, the number of HSMs that earlier steps of the plan create.
        to_nothing: Whether the cluster has no HSM afterwards.
    """
    counts = Counter(hsm.zone for hsm in existing_hsms(cluster))
    counts.update(joining)
    known_ids = tuple(sorted(hsm.hsm_id for hsm in existing_hsms(cluster)))
    steps: list[Step] = []
    for hsm in hsms:
        counts[hsm.zone] -= 1
        deletion = HsmDeletion(hsm=hsm.hsm_id, zone=hsm.zone, keep=counts[hsm.zone], known=known_ids)
        last = None
        if to_nothing and hsm is hsms[-1]:
            last = "yes"
        placed = replace(deletion, last=last, address=hsm.address or "", interface=hsm.eni_id or None)
        steps.append(_delete_step(placed, preconditions))
        steps.append(_wait_gone_step(deletion))
    return tuple(steps)


def wait_backup_step(cluster: Cluster) -> Step:
    """Return the step that waits for the backup that CloudHSM takes when an HSM is deleted."""
    return Step(
        action=ClusterAction.WAIT_BACKUP,
        says="wait until the new backup is READY, and record its ID",
        effect=Effect.WAIT,
        inputs={"cluster": cluster.cluster_id},
        permissions=("cloudhsm:DescribeBackups",),
    )


def check_may_add(cluster: Cluster, zones: Sequence[str]) -> None:
    """Refuse HSMs that CloudHSM would refuse.

    Raises:
        Conflict: the cluster's state does not allow a new HSM, or allows only one.
    """
    for zone in zones:
        check_may_create_hsm(cluster, zone)
    if len(zones) > 1 and cluster.state is ClusterState.UNINITIALIZED:
        raise Conflict(
            f"{cluster.cluster_id} is {cluster.state}",
            "before activation a cluster can have exactly one HSM",
            "add one HSM, initialize and activate the cluster, then add the others",
        )


def check_created(cluster: Cluster, awaited: Collection[str] = (), is_held: Callable[[], bool] = lambda: False) -> None:
    """Refuse to wait for an HSM that AWS could not create: one of the `awaited` new HSMs, or any if none is given.

    Raises:
        OperationFailed: the creation failed; the error gives AWS's message and the command that removes the HSM. If a
            hold would refuse that, it names the one that adds another.
    """
    for hsm in cluster.hsms:
        if _has_failed(hsm, awaited):
            other_zone = next((zone for zone in sorted(cluster.subnets) if zone != hsm.zone), hsm.zone)
            remove = Command("hsm remove", hsm.hsm_id, cluster=cluster.cluster_id)
            fix = f"remove it before you try another AZ, such as {other_zone}: " + remove
            if is_held():
                add = Command("hsm add", cluster=cluster.cluster_id, options={"--zone": other_zone})
                fix = "the hold keeps it there, so add another HSM first: " + add
            why = hsm.message or "AWS gave no reason"
            raise OperationFailed(f"{hsm.hsm_id} in {hsm.zone} is {hsm.state}", why, fix)


def _has_failed(hsm: Hsm, awaited: Collection[str]) -> bool:
    """Return whether AWS could not create this HSM.

    An `awaited` HSM is known to be new, so being DEGRADED is enough, and other HSMs are ignored. Without `awaited`, a
    DEGRADED HSM may be an old one, so AWS's message must also say that its creation failed (`creation_failed`).
    """
    if awaited:
        return hsm.hsm_id in awaited and hsm.state is HsmState.DEGRADED
    return hsm.creation_failed


def find_hsm(cluster: Cluster, name: str) -> Hsm:
    """Return the HSM with this id, IP address or network interface.

    Raises Conflict if the cluster has no such HSM, or it is being deleted.
    """
    for hsm in existing_hsms(cluster):
        if name in (hsm.hsm_id, hsm.address, hsm.eni_id):
            return hsm
    hsm_ids = ", ".join(hsm.hsm_id for hsm in existing_hsms(cluster)) or "none"
    raise NotFound(
        f"{cluster.cluster_id} has no HSM {name}",
        f"its HSMs: {hsm_ids}",
        Command("hsm list", cluster=cluster.cluster_id),
    )


def _delete_step(deletion: HsmDeletion, preconditions: tuple[Precondition, ...]) -> Step:
    states = {ClusterState.ACTIVE, ClusterState.UNINITIALIZED, ClusterState.INITIALIZED, ClusterState.DEGRADED}
    return Step(
        action=ClusterAction.DELETE_HSM,
        says=f"delete {deletion.hsm} in {deletion.zone}",
        effect=Effect.DESTROY,
        inputs=deletion.stored(),
        states=frozenset(states),
        permissions=("cloudhsm:DeleteHsm", "ec2:DeleteNetworkInterface"),
        preconditions=preconditions,
    )


def _wait_gone_step(deletion: HsmDeletion) -> Step:
    return Step(
        action=ClusterAction.WAIT_GONE,
        says=f"wait until {deletion.hsm} is deleted",
        effect=Effect.WAIT,
        inputs=deletion.stored(),
        permissions=DESCRIBE_PERMISSIONS,
        usual=timedelta(minutes=5),
    )
