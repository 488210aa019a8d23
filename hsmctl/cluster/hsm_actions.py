"""The steps that add HSMs to a cluster and remove them; `hsms.py` makes plans of them.

Each step states how many HSMs its zone has afterwards, so it can be repeated safely: an HSM that CloudHSM replaced
under a new id, and one whose creation got no answer, count like any other. The counts are of `existing_hsms`, which
includes HSMs that are being created, but not those being deleted.

Results map names to strings. `cluster_id` is the cluster. `hsm_0`, `hsm_1` and so on (a step's `creation.name`) are the
ids of the new HSMs. `known_hsms` and `known_backups` are the ids, separated by blanks, that existed before a request
was sent.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import timedelta
from functools import partial
from http import HTTPStatus
from typing import ClassVar, override

from hsmctl.aws.cluster import SERVING_STATES, Backup, Cluster, ClusterState, Hsm, HsmState
from hsmctl.aws.errors import CloudHsmRefusal, http_status, is_refused_as_sent
from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import Conflict, HsmctlError, Unreachable
from hsmctl.base.evidence import Failed
from hsmctl.base.fanout import fan_out as in_parallel
from hsmctl.base.polling import Wait, outlast_outage, poll_until
from hsmctl.base.settings.clients import has_client_host
from hsmctl.base.text_format import pluralize
from hsmctl.change.action import Action
from hsmctl.change.rules.event import AfterPause
from hsmctl.change.rules.impact import Impact
from hsmctl.change.rules.interlock import UNCHECKED_WAIVER
from hsmctl.change.rules.operation import NotAccepted, Operation, OperationFailed, StepResults
from hsmctl.change.rules.plan import Effect, Plan, Precondition, Step
from hsmctl.change.storage import HOLD_SET
from hsmctl.cluster.hsm_quota import HsmQuota
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.client_ownership import ownership
from hsmctl.cluster.rules.cluster_steps import DESCRIBE_PERMISSIONS
from hsmctl.cluster.rules.hsm_steps import (
    HsmCreation,
    HsmDeletion,
    check_created,
    hsm_deletions,
    new_hsm_name,
    unexpected_size,
)
from hsmctl.cluster.rules.orders import (
    FOLLOWS_FAILURE,
    HELD_FOR_KEYS,
    UnansweredOrder,
    has_last_order_failed,
    unanswered_orders,
)
from hsmctl.cluster.rules.parking import address_advice
from hsmctl.cluster.rules.safety_checks import existing_hsms, newest_ready
from hsmctl.cluster.safety_checks import SafetyChecks
from hsmctl.cluster.successors import Successors
from hsmctl.cluster.zones import HsmZones
from hsmctl.connection import Service
from hsmctl.state.recall import do_keys_differ

_TIME_LIMIT = timedelta(hours=1)
_REPLACED_WITHIN = timedelta(minutes=10)
"""How long to wait for the replacement of an HSM that disappeared; AWS documents no figure."""


class _HsmAction(Action[Service]):
    """A step of a change of HSMs."""

    def _is_held_for_keys(self, cluster_id: str) -> bool:
        """Return whether the cluster is known to have a hold that was set while its keys differed."""
        last_holds = (record for record in self.service.journal.summary().records if record["kind"] == HOLD_SET)
        if not any(hold.get("cluster") == cluster_id and hold.get("for_keys") for hold in last_holds):
            return False
        try:
            return self.service.connection.holds.of(cluster_id) is not None
        except HsmctlError:  # it only labels the order, which may be urgent
            return False

    def _check_missing(self, cluster: Cluster, name: str, since: float) -> None:
        """Raise Conflict if an HSM has been missing for too long; `since` is a monotonic time."""
        if self.service.clock.monotonic() - since > _REPLACED_WITHIN.total_seconds():
            raise Conflict(
                f"{name} no longer exists",
                f"CloudHSM did not replace it within {_REPLACED_WITHIN.total_seconds() / 60:.0f} min",
                Command("hsm list", cluster=cluster.cluster_id),
            )

    def _poll_until[T](
        self, read: Callable[[], T], is_done: Callable[[T], bool], describe: Callable[[T], str]
    ) -> Wait[T]:
        """Call `read` until `is_done` accepts its value, and yield `describe` of the value as progress."""
        return poll_until(
            read,
            is_done,
            describe,
            clock=self.service.clock,
            every=self.service.connection.poll_interval,
            limit=_TIME_LIMIT,
        )


@dataclass(frozen=True, kw_only=True)
class CreateHsm(_HsmAction):
    """Creates an HSM, unless the zone already has the wanted number."""

    action = ClusterAction.CREATE_HSM
    permissions = (
        "cloudhsm:CreateHsm",
        "ec2:CreateNetworkInterface",
        "ec2:DescribeNetworkInterfaces",
        "ec2:AuthorizeSecurityGroupIngress",
        "ec2:DescribeSubnets",
    )
    impact = Impact.NONE

    creation: HsmCreation

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> Iterable[Precondition]:
        cluster = self.service.account.cluster(operation.target)
        creations = (HsmCreation.of(step.inputs) for step in steps)
        missing = sum(len(existing_hsms(cluster, creation.zone)) < creation.wanted for creation in creations)
        quota_checks, _warnings = self.service.use(HsmQuota).check(missing)
        return quota_checks

    @override
    def before(self, results: StepResults) -> StepResults:
        """Record the ids of the zone's HSMs, to recognize the new one later, and those of the cluster, for its size."""
        self.service.plane.prepare()
        hsms = existing_hsms(self.service.account.cluster(results["cluster_id"]))
        zone = self.creation.zone
        before = {
            "known_hsms": " ".join(hsm.hsm_id for hsm in hsms if hsm.zone == zone),
            "cluster_hsms": " ".join(hsm.hsm_id for hsm in hsms),
        }
        if has_last_order_failed(
            results["cluster_id"], zone, self.service.connection.operations.current(), self.service.clock.now()
        ):
            before[FOLLOWS_FAILURE] = "yes"
        keys_differ = do_keys_differ(self.service.connection.history, results["cluster_id"], self.service.clock.now())
        if keys_differ or self._is_held_for_keys(results["cluster_id"]):
            before[HELD_FOR_KEYS] = "yes"
        return before

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield from self._await_earlier_orders(results["cluster_id"], self.creation.zone)
        return (yield from self._order(self.creation, results))

    @override
    def look(self, results: StepResults) -> StepResults | None:
        """Return the step's results if the zone has enough HSMs: CreateHsm worked although its answer was lost."""
        cluster = self.service.account.cluster(results["cluster_id"])
        hsms = existing_hsms(cluster, self.creation.zone)
        if len(hsms) < self.creation.wanted:
            return None
        known_ids = set(results.get("known_hsms", "").split())
        roster = self.service.use(Successors).roster(cluster)
        unknown_hsms = (hsm for hsm in hsms if known_ids.isdisjoint(roster.line_of(hsm.hsm_id)))
        new_hsms = sorted(unknown_hsms, key=_is_past_creation)
        if new_hsms:
            return {self.creation.name: new_hsms[0].hsm_id}
        return {}

    @property
    @override
    def late(self) -> float:
        return self.service.connection.grace_time

    def _order(
        self, creation: HsmCreation, results: StepResults, *, was_refused: bool = False, was_throttled: bool = False
    ) -> Wait[StepResults]:
        """Call CreateHsm, and once more if that has surely brought no HSM.

        A second refusal gives up the address from before parking, and then the zone, unless it may be a short one.
        """
        cluster = self.service.account.cluster(results["cluster_id"])
        if creation.needed_for:
            self.service.use(Successors).find_hsm(cluster, creation.needed_for)
        hsms = existing_hsms(cluster, creation.zone)
        if len(hsms) >= creation.wanted:
            yield f"{creation.zone} has {pluralize(len(hsms), 'HSM')} already"
            return {}
        yield "calling CreateHsm"
        try:
            hsm = self.service.plane.create_hsm(
                cluster.cluster_id, creation.zone, creation.address or creation.old_address
            )
        except HsmctlError as error:
            zones = self.service.use(HsmZones)
            is_not_accepted = isinstance(error, Unreachable) and http_status(error) == HTTPStatus.BAD_REQUEST
            is_refused = is_refused_as_sent(error)
            is_throttled = is_not_accepted and not is_refused
            if (is_refused and not was_refused) or (is_throttled and not was_throttled):
                self.service.clock.sleep(self.service.connection.poll_interval)
                yield AfterPause(f"AWS refused the order ({error.why}); trying again")
                was_refused |= is_refused
                was_throttled |= is_throttled
                return (yield from self._order(creation, results, was_refused=was_refused, was_throttled=was_throttled))
            is_repeated = FOLLOWS_FAILURE in results
            if not (creation.address or is_repeated):
                zones.check_first_failure(error, cluster, creation)
            if creation.old_address and zones.may_refuse_address(error, cluster):
                yield f"AWS refused the order for {creation.old_address} ({error.why}); requesting any free address"
                anywhere = replace(creation, old_address=None)
                # DEGRADED may be the true cause. If that ended before a repetition, a free address would be lost.
                is_last = cluster.state is ClusterState.DEGRADED
                return (yield from self._order(anywhere, results, was_refused=is_last, was_throttled=is_last))
            if not creation.address:
                zones.check_failure(error, cluster, creation, is_repeated=is_repeated)
            if isinstance(error, CloudHsmRefusal) and (yield from self._outlast_replacement(cluster)):
                return (yield from self._order(creation, results))
            if is_not_accepted:
                raise NotAccepted(error.what, error.why, error.hint) from error.__cause__
            raise
        return {creation.name: hsm.hsm_id}

    def _await_earlier_orders(self, cluster_id: str, zone: str) -> Wait[None]:
        """Wait until no order of another operation can still bring an HSM; raise Conflict if one does in another AZ."""
        grace = timedelta(seconds=self.service.connection.grace_time)

        def arrival(order: UnansweredOrder) -> Hsm | None:
            cluster = self.service.account.cluster(cluster_id)
            return order.arrival(cluster, self.service.use(Successors).own_roster(cluster))

        for order in unanswered_orders(cluster_id, self.service.connection.operations.current()):
            deadline = min(order.sent_by, self.service.clock.now()) + grace
            if self.service.clock.now() >= deadline or arrival(order):
                continue
            look = partial(arrival, order)
            while (
                not (hsm := (yield from outlast_outage(look, self.service.clock)))
                and self.service.clock.now() < deadline
            ):
                yield f"an earlier order in {order.zone} may still complete; waiting until {deadline:%H:%M:%S} UTC"
                self.service.clock.sleep(max(1.0, self.service.connection.poll_interval))
            if hsm and hsm.zone != zone:
                why = f"an earlier order has brought {hsm.hsm_id} in {hsm.zone} after all"
                raise Conflict("no further HSM was ordered", why, Command("status", cluster=cluster_id))
            if hsm is None:
                yield AfterPause("the earlier order has brought no HSM")

    def _outlast_replacement(self, cluster: Cluster) -> Wait[bool]:
        """Wait until AWS has finished replacing an HSM, during which it may refuse others; False if it is not."""

        def read_successors() -> list[Hsm]:
            present = self.service.account.cluster(cluster.cluster_id)
            return self.service.use(Successors).own_roster(present).coming_successors(present)

        if not read_successors():
            return False
        yield from self._poll_until(read_successors, lambda hsms: not hsms, lambda _: "AWS is replacing an HSM first")
        return True


@dataclass(frozen=True, kw_only=True)
class WaitForHsm(_HsmAction):
    """Waits until the zone has the wanted number of ACTIVE HSMs, also if CloudHSM replaces one meanwhile.

    The wait fails if AWS could not create the new HSM (`check_created`), or if the zone has had too few HSMs for ten
    minutes on end.
    """

    action = ClusterAction.WAIT_HSM
    effect = Effect.WAIT
    permissions = DESCRIBE_PERMISSIONS
    usual = timedelta(minutes=6)
    """CreateHsm to ACTIVE took about 313 s on a small hsm2m cluster (a third party's measurement)."""
    impact = Impact.NONE

    creation: HsmCreation

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        zone = self.creation.zone
        wanted = self.creation.wanted
        hsm_id = results.get(self.creation.name, "")
        missing_since = list[float]()
        is_held = partial(self._is_held_for_keys, results["cluster_id"])

        def read_cluster() -> Cluster:
            cluster = self.service.account.cluster(results["cluster_id"])
            if len(existing_hsms(cluster, zone)) >= wanted:
                check_created(cluster, _awaited_ids(cluster, zone, hsm_id), is_held)
                missing_since.clear()
            else:
                # While the new HSM is not listed yet, one that has failed is an earlier one.
                check_created(cluster, {hsm_id}, is_held)
                missing_since.append(self.service.clock.monotonic())
                self._check_missing(cluster, hsm_id or f"an HSM in {zone}", missing_since[0])
            return cluster

        cluster = yield from self._poll_until(
            read_cluster,
            lambda cluster: _is_zone_ready(cluster, zone, wanted, hsm_id),
            lambda cluster: _progress_text(cluster, zone),
        )
        addresses = {hsm.hsm_id: hsm.address or "" for hsm in existing_hsms(cluster, zone)}
        size = unexpected_size(self.planned, cluster)
        if hsm_id in addresses:
            return {f"{self.creation.name}_address": addresses[hsm_id], **size}
        return size


@dataclass(frozen=True, kw_only=True)
class DeleteHsm(_HsmAction):
    """Deletes an HSM, unless the zone would have fewer than planned."""

    action = ClusterAction.DELETE_HSM
    effect = Effect.DESTROY
    permissions = ("cloudhsm:DeleteHsm", "ec2:DeleteNetworkInterface")
    cluster_states = frozenset(
        {ClusterState.ACTIVE, ClusterState.UNINITIALIZED, ClusterState.INITIALIZED, ClusterState.DEGRADED}
    )
    impact = Impact.FINAL | Impact.DELETES
    fresh_checks = True

    deletion: HsmDeletion

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> tuple[Precondition, ...]:
        self._check_target(operation.found, [HsmDeletion.of(later.inputs).hsm for later in steps[1:]])
        return ()

    @override
    def before(self, results: StepResults) -> StepResults:
        """Note the ids of all backups before the last HSM is deleted, to recognize the new one later."""
        if self.deletion.last is None:
            return {}
        return {
            "known_backups": " ".join(backup.backup_id for backup in self.service.plane.backups(results["cluster_id"]))
        }

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        hsms = self._check_target(results)
        if len(hsms) <= self.deletion.keep:
            yield f"{self.deletion.zone} has {pluralize(len(hsms), 'HSM')} already"
            return {}
        known_backups = self.before(results)
        yield "calling DeleteHsm"
        self.service.plane.delete_hsm(results["cluster_id"], self.deletion.hsm)
        return known_backups

    @override
    def look(self, results: StepResults) -> StepResults | None:
        """Return the step's results if the HSM is leaving or gone, and the zone has no more than it should keep."""
        hsms = existing_hsms(self.service.account.cluster(results["cluster_id"]), self.deletion.zone)
        if len(hsms) > self.deletion.keep or any(hsm.hsm_id == self.deletion.hsm for hsm in hsms):
            return None
        return {name: value for name, value in results.items() if name == "known_backups"}

    def _check_target(self, results: StepResults, later_ids: Sequence[str] = ()) -> tuple[Hsm, ...]:
        """Return the zone's HSMs. Raise Conflict if it needs the confirmed HSM by now, or has another in its place."""
        deletion = self.deletion
        cluster = self.service.account.cluster(results["cluster_id"])
        hsms = existing_hsms(cluster, deletion.zone)
        exists = any(hsm.hsm_id == deletion.hsm for hsm in hsms)
        has_surplus = len(hsms) > deletion.keep
        if exists and not has_surplus:
            raise Conflict(
                f"{deletion.hsm} was not deleted",
                f"another HSM in {deletion.zone} no longer exists, so fewer would remain than planned",
                "abandon the operation, and choose again: " + Command("hsm list", cluster=cluster.cluster_id),
            )
        roster = self.service.use(Successors).own_roster(cluster)
        successor = roster.successor_of(deletion.hsm, cluster, deletion.interface)
        if has_surplus and (successor or not exists):
            new_ids = [hsm.hsm_id for hsm in hsms if hsm.hsm_id not in (*deletion.known, *results.values())]
            options = {"--update-clients": has_client_host(self.service.connection.context_of(cluster))}
            raise _other_hsm_error(deletion, [successor.hsm_id] if successor else new_ids, later_ids, options)
        if has_surplus and (coming := roster.coming_successors(cluster)):
            why = f"AWS has begun to replace another HSM with {coming[0].hsm_id}"
            raise Conflict(f"{deletion.hsm} was not deleted", why, Command("hsm wait", cluster=cluster.cluster_id))
        return hsms


@dataclass(frozen=True, kw_only=True)
class WaitForHsmDeletion(_HsmAction):
    """Waits until AWS does not list the HSM any more; it can be listed for minutes after DeleteHsm was accepted."""

    action = ClusterAction.WAIT_GONE
    effect = Effect.WAIT
    permissions = DESCRIBE_PERMISSIONS
    usual = timedelta(minutes=5)
    impact = Impact.NONE

    deletion: HsmDeletion

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        zone = self.deletion.zone
        awaited = {self.deletion.hsm}
        read_cluster = partial(self.service.account.cluster, results["cluster_id"])
        cluster = yield from outlast_outage(read_cluster, self.service.clock)
        hsms_by_id = {hsm.hsm_id: hsm for hsm in cluster.hsms if hsm.zone == zone}
        if not awaited & hsms_by_id.keys():
            # An earlier version may have deleted CloudHSM's replacement, which has another id.
            awaited = {hsm_id for hsm_id, hsm in hsms_by_id.items() if hsm.state is HsmState.DELETE_IN_PROGRESS}
        cluster = yield from self._poll_until(
            read_cluster,
            lambda cluster: _are_gone(cluster, awaited),
            lambda cluster: _progress_text(cluster, zone),
        )
        return unexpected_size(self.planned, cluster)


@dataclass(frozen=True, kw_only=True)
class WaitForCounts(_HsmAction):
    """Waits until the HSMs' key counts agree, or until a replacement has caught up with the others.

    The wait fails if there has been no new HSM for ten minutes.
    """

    action = ClusterAction.WAIT_COUNTS
    effect = Effect.WAIT
    permissions = ("cloudwatch:GetMetricData", *DESCRIBE_PERMISSIONS)
    usual = timedelta(minutes=20)
    impact = Impact.NONE
    reasons: ClassVar[Mapping[str, str]] = {UNCHECKED_WAIVER: "allow_unequal"}

    cluster: str | None = None
    replaced: str | None = None
    """The old HSM, whose count may differ; None if all counts must agree."""
    remaining: tuple[str, ...] | None = None
    """The HSMs that stay beside `replaced`; any other is the new one."""
    leaving: tuple[str, ...] | None = None
    allow_unequal: str | None = None
    """The operator's reason for not comparing the `leaving` HSMs."""

    @classmethod
    @override
    def upgrade(cls, step: Step, plan: Plan, service: Service) -> Step:
        """Name the HSMs that the plan deletes, in case the wait is resumed with --allow-unequal."""
        return step.with_inputs(cls(leaving=tuple(deletion.hsm for deletion in hsm_deletions(plan.steps))))

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        last_seen = self.service.clock.monotonic()

        def compare() -> Precondition:
            nonlocal last_seen
            cluster = self.service.account.cluster(results["cluster_id"])
            if self.replaced:
                remaining = self.remaining or ()
                if {hsm.hsm_id for hsm in existing_hsms(cluster)} - {self.replaced, *remaining}:
                    last_seen = self.service.clock.monotonic()
                self._check_missing(cluster, "the new HSM", last_seen)
                return self.service.use(SafetyChecks).caught_up(cluster, self.replaced, remaining)
            if self.allow_unequal:
                staying = tuple(hsm for hsm in cluster.hsms if hsm.hsm_id not in (self.leaving or ()))
                cluster = replace(cluster, hsms=staying)
            return self.service.use(SafetyChecks).counts(cluster)

        try:
            yield from self._poll_until(compare, lambda counts: counts.holds, lambda counts: counts.why)
        except Unreachable as error:
            if not self.replaced and self.allow_unequal is None:
                error.hint += f"; if only the old HSM differs, resume the operation with {UNCHECKED_WAIVER} REASON"
            raise
        return {}


@dataclass(frozen=True, kw_only=True)
class WaitForBackup(_HsmAction):
    """Waits for a READY backup that did not exist before the last HSM was deleted, which makes CloudHSM take one."""

    action = ClusterAction.WAIT_BACKUP
    effect = Effect.WAIT
    permissions = ("cloudhsm:DescribeBackups",)
    impact = Impact.NONE

    cluster: str | None = None

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        cluster_id = results["cluster_id"]
        known_ids = results.get("known_backups", "").split()

        def new_backup() -> Backup | None:
            return newest_ready(
                [backup for backup in self.service.plane.backups(cluster_id) if backup.backup_id not in known_ids],
                cluster_id,
            )

        try:
            backup = yield from self._poll_until(
                new_backup,
                lambda backup: backup is not None,
                lambda _: "no new READY backup yet",
            )
        except Unreachable as error:
            raise Unreachable(self.planned.says, error.why, Command("backup list", cluster=cluster_id)) from error
        if backup:
            return {"backup_id": backup.backup_id}
        return {}


class CheckClientAddresses(_HsmAction):
    """Reports for each client host whether its configured addresses are still those of HSMs.

    A host that cannot be read is reported as not checked, and does not fail the step.
    """

    action = ClusterAction.CHECK_ADDRESSES
    effect = Effect.WAIT
    permissions = DESCRIBE_PERMISSIONS
    impact = Impact.NONE

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield from ()
        cluster = self.service.account.cluster(results["cluster_id"])
        clients = self.service.connection.clients
        advice_by_host = {}
        owners = ownership(self.service.account.describe_clusters(), self.service.journal.summary().addresses)
        hosts = self.service.connection.host_names(cluster, clients.names())
        for host, state in in_parallel(hosts, clients.inspect, clock=self.service.clock):
            if isinstance(state, Failed):
                advice_by_host[f"client {host}"] = f"not checked ({state.error}): " + Command(
                    "client check", host, cluster=SAME_CLUSTER
                )
            elif owners.serves_only_others(state.value, cluster.cluster_id):
                continue
            elif advice := address_advice(cluster, state.value):
                advice_by_host[f"client {host}"] = advice
        addresses = ", ".join(hsm.address for hsm in cluster.active_hsms if hsm.address)
        return {
            **dict(sorted(advice_by_host.items())),
            "other clients": f"not checked; each must be configured with one of {addresses}",
        }


HSM_ACTIONS = (CreateHsm, WaitForHsm, DeleteHsm, WaitForHsmDeletion, WaitForCounts, WaitForBackup, CheckClientAddresses)


def add_steps(cluster: Cluster, zones: Sequence[str], preconditions: tuple[Precondition, ...] = ()) -> tuple[Step, ...]:
    """Return the steps that create an HSM in each of `zones` and wait for it; a zone can be repeated.

    The HSMs are created one at a time, because it is UNCONFIRMED whether AWS accepts a second CreateHsm meanwhile.
    """
    counts = Counter(hsm.zone for hsm in existing_hsms(cluster))
    steps: list[Step] = []
    for index, zone in enumerate(zones):
        counts[zone] += 1
        create = create_step(cluster, zone, counts[zone], new_hsm_name(index), preconditions)
        steps += (create, wait_step(zone, counts[zone], new_hsm_name(index)))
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
    creation = HsmCreation(zone=zone, wanted=wanted, name=name, address=address or None)
    states = SERVING_STATES if cluster.state in SERVING_STATES else frozenset({cluster.state})
    return replace(CreateHsm(creation=creation).step(says, *preconditions), states=states)


def wait_step(zone: str, wanted: int, name: str) -> Step:
    """Return the step that waits until a zone has `wanted` HSMs and the new one is ACTIVE.

    Args:
        name: The name of the step result that holds the new HSM's id.
    """
    return WaitForHsm(creation=HsmCreation(zone=zone, wanted=wanted, name=name)).step("wait until the HSM is ACTIVE")


def compare_counts_step(cluster: Cluster) -> Step:
    """Return the step that waits until all ACTIVE HSMs have had equal token key counts for some time."""
    return WaitForCounts(cluster=cluster.cluster_id).step("wait until all HSMs hold the same number of token keys")


def catch_up_step(cluster: Cluster, replaced: str) -> Step:
    """Return the step that waits until a new HSM holds as many token keys as the HSMs that remain.

    Args:
        replaced: The id of the HSM that is being replaced, whose count may differ.
    """
    remaining = [hsm.hsm_id for hsm in cluster.active_hsms if hsm.hsm_id != replaced] or [replaced]
    wait = WaitForCounts(cluster=cluster.cluster_id, replaced=replaced, remaining=tuple(remaining))
    return wait.step("wait until the new HSM holds as many token keys as those that remain")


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
        steps.append(DeleteHsm(deletion=placed).step(f"delete {hsm.hsm_id} in {hsm.zone}", *preconditions))
        steps.append(WaitForHsmDeletion(deletion=deletion).step(f"wait until {hsm.hsm_id} is deleted"))
    return tuple(steps)


def _other_hsm_error(
    deletion: HsmDeletion, new_ids: Sequence[str], later_ids: Sequence[str], options: Mapping[str, bool]
) -> OperationFailed:
    """Return the error for an HSM that is gone. A new one may be CloudHSM's replacement, or a colleague's."""
    hsm_id = new_ids[0] if len(new_ids) == 1 else Blank("ID")
    return OperationFailed(
        f"{deletion.hsm} no longer exists",
        f"{deletion.zone} now has {', '.join(new_ids) or 'other HSMs'}, whose deletion was not confirmed",
        "if the cluster has an HSM too many: "
        + Command("hsm remove", hsm_id, *later_ids, cluster=SAME_CLUSTER, options=options),
    )


def _awaited_ids(cluster: Cluster, zone: str, hsm_id: str) -> set[str]:
    """Return the ids of the HSMs whose failed creation ends the wait.

    That is the new HSM. If its id is unknown or no longer listed, it is every HSM in the zone whose creation failed.
    """
    listed_ids = {hsm.hsm_id for hsm in cluster.hsms}
    failed_ids = {hsm.hsm_id for hsm in existing_hsms(cluster, zone) if hsm.creation_failed}
    if hsm_id in listed_ids:
        return {hsm_id}
    # An empty set would mean all HSMs.
    return failed_ids or {"none"}


def _is_past_creation(hsm: Hsm) -> bool:
    """Return whether the HSM is past its creation; as a sort key, this puts HSMs being created first."""
    return hsm.state is not HsmState.CREATE_IN_PROGRESS


def _is_zone_ready(cluster: Cluster, zone: str, wanted: int, hsm_id: str) -> bool:
    """Return whether a zone has the wanted number of HSMs, none is being created, and the HSM `hsm_id` is ACTIVE.

    The cluster can be UPDATE_IN_PROGRESS for a while; until then AWS refuses the next change.
    """
    hsms = existing_hsms(cluster, zone)
    awaited = [hsm for hsm in hsms if hsm.state is HsmState.CREATE_IN_PROGRESS or hsm.hsm_id == hsm_id]
    updating = cluster.state is ClusterState.UPDATE_IN_PROGRESS
    return len(hsms) >= wanted and not updating and all(hsm.state is HsmState.ACTIVE for hsm in awaited)


def _are_gone(cluster: Cluster, hsm_ids: Collection[str]) -> bool:
    """Return whether these HSMs are deleted and the cluster accepts the next change."""
    if cluster.state is ClusterState.UPDATE_IN_PROGRESS:
        return False
    return all(hsm.state is HsmState.DELETED for hsm in cluster.hsms if hsm.hsm_id in hsm_ids)


def _progress_text(cluster: Cluster, zone: str) -> str:
    """Return the HSMs of a zone that are not ACTIVE, as text."""
    inactive_hsms = [hsm for hsm in cluster.hsms if hsm.zone == zone and hsm.state is not HsmState.ACTIVE]
    if inactive_hsms:
        return ", ".join(map(_state_text, inactive_hsms))
    hsms = pluralize(len(existing_hsms(cluster, zone)), "HSM")
    return f"{cluster.cluster_id} is {cluster.state.upper()}, {zone} has {hsms}"


def _state_text(hsm: Hsm) -> str:
    text = f"{hsm.hsm_id} is {hsm.state.upper()}"
    if hsm.message:
        text += f": {hsm.message}"
    return text
