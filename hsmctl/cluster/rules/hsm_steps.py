"""The inputs of the steps in `hsm_actions.py` that other code reads and changes, and the checks of their outcome."""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from hsmctl.aws.cluster import Cluster, ClusterState, Hsm, HsmState, check_may_create_hsm
from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict, NotFound, Partial
from hsmctl.base.text_format import pluralize
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.operation import OperationFailed, StepResults
from hsmctl.change.rules.plan import Plan, Step
from hsmctl.change.rules.shared_inputs import StepHsm
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.safety_checks import existing_hsms

_SIZE = "size"
_DEGRADED = "degraded"
"""`_SIZE` and `_DEGRADED` name the step results that report a wrong final size and DEGRADED HSMs."""


def new_hsm_name(index: int) -> str:
    """Return the name of the step result that holds the id of a new HSM; `index` counts from 0."""
    return f"hsm_{index}"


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
    uncounted: tuple[str, ...] | None = None
    """The HSMs that had failed when the scaling was planned, and are not among them."""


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
    uncounted_ids = wanted.uncounted or ()
    hsms = [hsm for hsm in existing_hsms(cluster) if hsm.hsm_id not in uncounted_ids]
    results = {}
    if degraded_ids := [hsm_id for hsm_id in degraded_hsms(cluster) if hsm_id not in uncounted_ids]:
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
        step = step.with_details(f", at its old address {address} if that is free")
        return replace(step, inputs=replace(creation, old_address=address).stored())

    return tuple(map(with_old_address, steps))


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
