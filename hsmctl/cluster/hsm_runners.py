"""Runs the steps that add and remove HSMs. They count the HSMs of a zone, because CloudHSM can change an HSM's id."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import timedelta

from hsmctl.aws.cluster import Backup, Cluster, ClusterState, Hsm, HsmState
from hsmctl.aws.ports import ControlPlane
from hsmctl.base.errors import Conflict, Unreachable
from hsmctl.base.polling import Wait, until
from hsmctl.base.ports import Clock
from hsmctl.change.operations import Runner
from hsmctl.change.rules.operation import Found, OperationFailed
from hsmctl.change.rules.plan import Action, Precondition, Step
from hsmctl.cluster.rules.hsm_steps import check_created
from hsmctl.cluster.rules.safety_checks import existing_hsms, newest_ready

_LIMIT = timedelta(hours=1)
_REPLACED_WITHIN = timedelta(minutes=10)
"""How long to wait for the replacement of an HSM that disappeared; AWS documents no figure."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HsmRunners:
    """Runs the steps of `hsm_steps`."""

    clock: Clock
    plane: ControlPlane
    cluster: Callable[[str], Cluster]
    """Reads the current state of a cluster."""
    counts: Callable[[Cluster], Precondition]
    """Checks that its HSMs have held the same number of token keys for some time."""
    every: float
    """Seconds between two checks while waiting."""
    late: float
    """Seconds after its start in which a request without an answer can still take effect."""

    def runners(self) -> Mapping[Action, Runner]:
        """The runner of each step."""
        return {
            Action.CREATE_HSM: Runner(self._create, self._created, self._known, late=self.late),
            Action.WAIT_HSM: Runner(self._wait),
            Action.DELETE_HSM: Runner(self._delete, self._deleted, self._known_backups, fresh_checks=True),
            Action.WAIT_GONE: Runner(self._wait_gone),
            Action.WAIT_COUNTS: Runner(self._wait_counts),
            Action.WAIT_BACKUP: Runner(self._wait_backup),
        }

    def _known(self, step: Step, found: Found) -> Found:
        self.plane.prepare()
        return {"known_hsms": " ".join(hsm.hsm_id for hsm in self._there(step, found))}

    def _create(self, step: Step, found: Found) -> Wait[Found]:
        there_now = self._there(step, found)
        if len(there_now) >= int(step.inputs["wanted"]):
            yield f"{step.inputs['zone']} has {len(there_now)} HSMs already"
            return {}
        yield "calling CreateHsm"
        hsm = self.plane.create_hsm(found["cluster_id"], step.inputs["zone"], step.inputs.get("address"))
        return {step.inputs["name"]: hsm.hsm_id}

    def _created(self, step: Step, found: Found) -> Found | None:
        """Done if the zone has the wanted number of HSMs: CreateHsm worked although its answer was lost."""
        there_now = self._there(step, found)
        if len(there_now) < int(step.inputs["wanted"]):
            return None
        known = found.get("known_hsms", "").split()
        made = sorted((hsm for hsm in there_now if hsm.hsm_id not in known), key=_is_older)
        return {step.inputs["name"]: made[0].hsm_id} if made else {}

    def _wait(self, step: Step, found: Found) -> Wait[Found]:
        """Wait until the zone has the wanted number of ACTIVE HSMs, also if CloudHSM replaces one meanwhile."""
        zone, wanted = step.inputs["zone"], int(step.inputs["wanted"])
        hsm_id, missing_since = found.get(step.inputs["name"], ""), list[float]()

        def look() -> Cluster:
            cluster = self.cluster(found["cluster_id"])
            listed = len(existing_hsms(cluster, zone)) >= wanted
            # While the new HSM is not listed yet, one that has failed is an earlier one.
            check_created(cluster, _awaited(cluster, zone, hsm_id) if listed else {hsm_id})
            if listed:
                missing_since.clear()
            else:
                missing_since.append(self.clock.monotonic())
                self._check_missing(cluster, step, found, missing_since[0])
            return cluster

        cluster = yield from until(
            look,
            lambda cluster: _arrived(cluster, zone, wanted, hsm_id),
            lambda cluster: _moving(cluster, zone),
            clock=self.clock,
            every=self.every,
            limit=_LIMIT,
        )
        addresses = {hsm.hsm_id: hsm.address or "" for hsm in existing_hsms(cluster, zone)}
        return {f"{step.inputs['name']}_address": addresses[hsm_id]} if hsm_id in addresses else {}

    def _check_missing(self, cluster: Cluster, step: Step, found: Found, since: float) -> None:
        """Stop waiting if an HSM disappeared and was not replaced in time."""
        if self.clock.monotonic() - since > _REPLACED_WITHIN.total_seconds():
            hsm_id = found.get(step.inputs["name"], f"an HSM in {step.inputs['zone']}")
            raise Conflict(
                f"{hsm_id} does not exist any more",
                f"CloudHSM did not replace it within {_REPLACED_WITHIN.total_seconds() / 60:.0f} min",
                f"hsmctl hsm list {cluster.cluster_id}",
            )

    def _delete(self, step: Step, found: Found) -> Wait[Found]:
        there_now = self._there(step, found)
        if len(there_now) <= int(step.inputs["keep"]):
            yield f"{step.inputs['zone']} has {len(there_now)} HSMs already"
            return {}
        hsm = _place(step, [hsm for hsm in there_now if hsm.hsm_id not in found.values()])
        if hsm.hsm_id != step.inputs["hsm"]:
            yield f"CloudHSM replaced {step.inputs['hsm']} with {hsm.hsm_id}"
        known = self._known_backups(step, found)
        yield "calling DeleteHsm"
        self.plane.delete_hsm(found["cluster_id"], hsm.hsm_id)
        return known

    def _known_backups(self, step: Step, found: Found) -> Found:
        """Before the last HSM is deleted: the ids of all backups, to recognize the new one later."""
        if "last" not in step.inputs:
            return {}
        return {"known_backups": " ".join(each.backup_id for each in self.plane.backups(found["cluster_id"]))}

    def _deleted(self, step: Step, found: Found) -> Found | None:
        """Done if the zone has no more HSMs than it should keep."""
        if len(self._there(step, found)) > int(step.inputs["keep"]):
            return None
        return {name: value for name, value in found.items() if name == "known_backups"}

    def _wait_gone(self, step: Step, found: Found) -> Wait[Found]:
        """Wait until AWS does not list the HSM any more; it can be listed for minutes after DeleteHsm was accepted."""
        zone, awaited = step.inputs["zone"], {step.inputs["hsm"]}
        listed = {hsm.hsm_id: hsm for hsm in self.cluster(found["cluster_id"]).hsms if hsm.zone == zone}
        if not awaited & listed.keys():
            # CloudHSM had replaced it, so the HSM that was deleted has another id.
            awaited = {name for name, hsm in listed.items() if hsm.state is HsmState.DELETE_IN_PROGRESS}
        yield from until(
            lambda: self.cluster(found["cluster_id"]),
            lambda cluster: (
                cluster.state is not ClusterState.UPDATE_IN_PROGRESS
                and not any(hsm.hsm_id in awaited and hsm.state is not HsmState.DELETED for hsm in cluster.hsms)
            ),
            lambda cluster: _moving(cluster, zone),
            clock=self.clock,
            every=self.every,
            limit=_LIMIT,
        )
        return {}

    def _wait_counts(self, _: Step, found: Found) -> Wait[Found]:
        yield from until(
            lambda: self.counts(self.cluster(found["cluster_id"])),
            lambda counts: counts.holds,
            lambda counts: counts.why,
            clock=self.clock,
            every=self.every,
            limit=_LIMIT,
        )
        return {}

    def _wait_backup(self, step: Step, found: Found) -> Wait[Found]:
        """Wait for a READY backup that did not exist before the last HSM was deleted.

        Raises:
            Unreachable: no new backup appeared in time.
        """
        cluster_id, known = found["cluster_id"], found.get("known_backups", "").split()

        def new() -> Backup | None:
            return newest_ready([b for b in self.plane.backups(cluster_id) if b.backup_id not in known], cluster_id)

        try:
            backup = yield from until(
                new,
                lambda backup: backup is not None,
                lambda _: "no new READY backup yet",
                clock=self.clock,
                every=self.every,
                limit=_LIMIT,
            )
        except Unreachable as error:
            raise Unreachable(step.says, error.why, f"hsmctl backup list {cluster_id}") from error
        return {"backup_id": backup.backup_id} if backup else {}

    def _there(self, step: Step, found: Found) -> tuple[Hsm, ...]:
        """The HSMs of the step's zone that exist or are being created."""
        return existing_hsms(self.cluster(found["cluster_id"]), step.inputs["zone"])


def _place(step: Step, there_now: Sequence[Hsm]) -> Hsm:
    """The HSM that a step deletes: the planned one, or the one that CloudHSM replaced it with.

    `there_now` are the HSMs of its zone without those that the operation created itself.

    Raises:
        OperationFailed: it is unclear which HSM is the replacement.
    """
    inputs = step.inputs
    for hsm in there_now:
        if hsm.hsm_id == inputs["hsm"]:
            return hsm
    for hsm in there_now:
        if hsm.address and hsm.address == inputs["address"]:
            return hsm
    new = [hsm for hsm in there_now if hsm.hsm_id not in inputs["known"].split()]
    if len(new) == 1:
        return new[0]
    raise OperationFailed(
        f"{inputs['hsm']} does not exist any more",
        f"{inputs['zone']} has {len(new)} new HSMs, and it is unclear which one replaced it",
        "choose an HSM: hsmctl hsm list, then hsmctl hsm remove ID",
    )


def _awaited(cluster: Cluster, zone: str, hsm_id: str) -> set[str]:
    """The new HSM, or all new HSMs of its zone if its id is unknown or CloudHSM replaced it."""
    ids = {hsm.hsm_id for hsm in cluster.hsms}
    failed = {hsm.hsm_id for hsm in existing_hsms(cluster, zone) if hsm.creation_failed}
    return {hsm_id} if hsm_id in ids else failed or {"none"}


def _is_older(hsm: Hsm) -> bool:
    return hsm.state is not HsmState.CREATE_IN_PROGRESS


def _arrived(cluster: Cluster, zone: str, wanted: int, hsm_id: str) -> bool:
    """Whether a zone has the wanted number of HSMs, none is being created, and the HSM `hsm_id` is ACTIVE.

    The cluster can be UPDATE_IN_PROGRESS for a while; until then AWS refuses the next change.
    """
    hsms = existing_hsms(cluster, zone)
    awaited = [hsm for hsm in hsms if hsm.state is HsmState.CREATE_IN_PROGRESS or hsm.hsm_id == hsm_id]
    updating = cluster.state is ClusterState.UPDATE_IN_PROGRESS
    return len(hsms) >= wanted and not updating and all(hsm.state is HsmState.ACTIVE for hsm in awaited)


def _moving(cluster: Cluster, zone: str) -> str:
    """The HSMs of a zone that are not ACTIVE, as text."""
    moving = [hsm for hsm in cluster.hsms if hsm.zone == zone and hsm.state is not HsmState.ACTIVE]
    told = (f"{hsm.hsm_id} is {hsm.state}" + (f": {hsm.message}" if hsm.message else "") for hsm in moving)
    return (
        ", ".join(told)
        or f"{cluster.cluster_id} is {cluster.state}, {zone} has {len(existing_hsms(cluster, zone))} HSMs"
    )
