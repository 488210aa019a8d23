"""Plans and runs changes of a cluster's HSMs: add, remove, replace and scale.

Steps count the HSMs in a zone instead of relying on ids, because CloudHSM can replace an HSM at any time.

Results map names to strings. `cluster_id` is the cluster. `hsm_0`, `hsm_1` and so on (a step's `creation.name`) are the
ids of the new HSMs. `known_hsms` and `known_backups` are the ids, separated by blanks, that existed before a request
was sent.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from datetime import timedelta
from functools import partial
from http import HTTPStatus
from typing import TypeVar

from hsmctl.aws.cluster import Backup, Cluster, ClusterState, Hsm, HsmState, check_may_create_hsm
from hsmctl.aws.errors import CloudHsmRefusal, http_status, is_refused_as_sent
from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import Conflict, HsmctlError, Unreachable, UsageError
from hsmctl.base.evidence import Failed
from hsmctl.base.fanout import fan_out as in_parallel
from hsmctl.base.polling import Wait, outlast_outage, poll_until
from hsmctl.base.settings.clients import has_client_host
from hsmctl.base.text_format import list_names, pluralize
from hsmctl.change.operations import Runner
from hsmctl.change.rules.event import AfterPause
from hsmctl.change.rules.impact import Impact
from hsmctl.change.rules.interlock import UNCHECKED_WAIVER, SafetyCheck
from hsmctl.change.rules.operation import NotAccepted, Operation, OperationFailed, StepResults
from hsmctl.change.rules.plan import Plan, Precondition, Step
from hsmctl.change.storage import HOLD_SET
from hsmctl.cluster.hsm_quota import HsmQuota
from hsmctl.cluster.past_doubts import PastDoubts
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.client_ownership import ownership
from hsmctl.cluster.rules.hsm_steps import (
    AwaitedCounts,
    FinalSize,
    HsmCreation,
    HsmDeletion,
    add_steps,
    catch_up_step,
    check_clients_step,
    check_created,
    check_may_add,
    compare_counts_step,
    create_step,
    degraded_hsms,
    hsm_deletions,
    remove_steps,
    unexpected_size,
    wait_backup_step,
    wait_step,
    with_final_size,
    with_old_addresses,
)
from hsmctl.cluster.rules.orders import (
    FOLLOWS_FAILURE,
    HELD_FOR_KEYS,
    UnansweredOrder,
    has_last_order_failed,
    unanswered_orders,
)
from hsmctl.cluster.rules.parking import address_advice, old_addresses
from hsmctl.cluster.rules.safety_checks import Removal, existing_hsms, has_keys, has_keys_on_hsms, newest_ready
from hsmctl.cluster.rules.scale import ZoneChoice, balanced_counts, hsm_counts, scale_change
from hsmctl.cluster.rules.staying import HsmLife, failed_hsm_ids, staying_hsms
from hsmctl.cluster.safety_checks import SafetyChecks, Waivers
from hsmctl.cluster.successors import Successors
from hsmctl.cluster.zones import HsmZones
from hsmctl.connection import Service
from hsmctl.state.recall import do_keys_differ

T = TypeVar("T")

DOCUMENTED_MAX_HSMS = 28
"""Documented maximum of HSMs in a cluster (user guide, limits). hsmctl warns above it."""
_HIGHEST_PUBLISHED_MAX = 32
"""The maximum in an old FAQ. hsmctl refuses more, because every HSM before AWS's refusal would be billed."""

KEEP_IP_MIN_REMAINING = 3
"""ACTIVE HSMs that must remain when an HSM is deleted before its replacement exists."""

ONE_HSM_WARNING = "with one HSM, clients cannot create or use keys unless their key availability check is disabled"

_NO_SIGN_OF_LIFE = (
    "nothing shows that the HSMs work, and keys are lost if they do not: "
    "no client host tells, and CloudWatch has no recent metric"
)
_TIME_LIMIT = timedelta(hours=1)
_REPLACED_WITHIN = timedelta(minutes=10)
"""How long to wait for the replacement of an HSM that disappeared; AWS documents no figure."""


class Hsms(Service):
    """Plans changes of the HSMs of a cluster, and runs their steps."""

    def plan_add(self, cluster: Cluster, zones: Sequence[str], waivers: Waivers, *, are_named: bool = False) -> Plan:
        """Plan to add one HSM in each of `zones`, one after the other; a zone can be repeated.

        Raises Conflict if the cluster's state or subnets do not allow it.

        Args:
            are_named: Whether the operator chose the zones. There is then no warning about zones that hsmctl would
                avoid.
        """
        check_size(cluster, len(existing_hsms(cluster)) + len(zones))
        check_may_add(cluster, zones)
        title = f"add {pluralize(len(zones), 'HSM')} to {cluster.cluster_id}"
        steps = self._addition_steps(cluster, zones, waivers)
        if reason := waivers.get(SafetyCheck.HEALTHY):
            steps = tuple(_with_reason(step, reason) for step in steps)
        warnings = tuple(self.use(HsmZones).doubts(cluster).warnings(zones, are_named=are_named))
        return self.plan_of_steps(title, cluster, steps, joining=len(zones), warnings=warnings)

    def plan_remove(self, cluster: Cluster, names: Sequence[str], waivers: Waivers) -> Plan:
        """Plan to delete these HSMs, given by id or IP address, one after the other.

        Raises Conflict if the cluster has no such HSM.
        """
        hsms = list(dict.fromkeys(self.use(Successors).find_hsm(cluster, name) for name in names))
        keep = Counter(hsm_counts(cluster))
        keep.subtract(hsm.zone for hsm in hsms)
        steps = self._removal_steps(cluster, hsms, keep, {}, waivers)
        target = hsms[0].hsm_id if len(hsms) == 1 else pluralize(len(hsms), "HSM")
        title = f"remove {target} from {cluster.cluster_id}"
        return self.plan_of_steps(title, cluster, steps, leaving=hsms)

    def plan_scale(self, cluster: Cluster, wanted: Mapping[str, int], waivers: Waivers) -> Plan:
        """Plan to reach the `wanted` number of HSMs in each zone, first adding and then removing HSMs.

        If the plan both adds and removes, it waits in between until all HSMs have the same number of keys. The last
        wait for an HSM also gets the expected total (`FinalSize`), so that it can report a different size.

        If the cluster already has these numbers, the plan only waits for HSMs that are still being created.

        Raises Conflict if the cluster's state does not allow the change.
        """
        key_counts: Mapping[str, float] = {}
        if has_keys(cluster):
            key_counts = self.use(SafetyChecks).last_counts(cluster)
        shrinks = any(wanted.get(zone, 0) < count for zone, count in hsm_counts(cluster).items())
        has_choice = any(0 < wanted.get(zone, 0) < count for zone, count in hsm_counts(cluster).items())
        missed = self.use(HsmZones).missed_hsms(cluster) if has_choice else {}
        doubted_ids = self.doubted_ids(cluster) if has_choice else ()
        lifeless_ids = self.lifeless_ids(cluster, shrinks=shrinks)
        change = scale_change(cluster, wanted, key_counts, lifeless_ids, missed, doubted_ids)
        total = sum(wanted.values())
        size = FinalSize(total=total, allow_degraded=waivers.get(SafetyCheck.HEALTHY))
        removed_ids = {hsm.hsm_id for hsm in change.remove}
        warnings = [
            _degraded_warning(cluster, hsm_id) for hsm_id in degraded_hsms(cluster) if hsm_id not in removed_ids
        ]
        if not change.add and not change.remove:
            waits = tuple(
                replace(wait_step(zone, count, "hsm"), says=f"wait until no HSM is being created in {zone}", usual=None)
                for zone, count in wanted.items()
            )
            title = f"{cluster.cluster_id} already has {pluralize(total, 'HSM')}"
            return self.plan_of_steps(title, cluster, with_final_size(waits, size), warnings=warnings)
        steps: tuple[Step, ...] = ()
        if change.add:
            check_may_add(cluster, change.add)
            steps = self._addition_steps(cluster, change.add, waivers)
            warnings += self.use(HsmZones).doubts(cluster).warnings(change.add)
        if change.add and change.remove:
            steps = (*steps, compare_counts_step(cluster))
        joining = Counter(change.add)
        steps = (*steps, *self._removal_steps(cluster, change.remove, wanted, joining, waivers))
        title = f"scale {cluster.cluster_id} from {len(existing_hsms(cluster))} to {total} HSMs"
        steps = with_final_size(steps, size)
        return self.plan_of_steps(
            title, cluster, steps, joining=len(change.add), leaving=change.remove, warnings=warnings
        )

    def life(self, cluster: Cluster) -> HsmLife:
        """Return the signs of life on which a plan rests."""
        read = partial(self.use(SafetyChecks).life, cluster)
        return self.account.read_once(("signs of life", cluster.cluster_id), read)

    def lifeless_ids(self, cluster: Cluster, *, shrinks: bool) -> frozenset[str]:
        """Return the HSMs that a scaling deletes first. Unless it `shrinks` a zone or the cluster, nobody is asked."""
        return self.life(cluster).lifeless_ids if shrinks else frozenset()

    def doubted_ids(self, cluster: Cluster) -> Collection[str]:
        """Return the working HSMs that a scaling deletes last, because their deletion would need proof."""
        if not has_keys(cluster):
            return ()
        read = partial(self.use(PastDoubts).doubted_ids, cluster)
        return self.account.read_once(("HSMs in doubt", cluster.cluster_id), read)

    def old_addresses(self, cluster: Cluster) -> Mapping[str, Sequence[str]]:
        """Return by zone the addresses from before the cluster was parked, which new HSMs ask for."""
        return old_addresses(cluster, self.connection.operations.current())

    def plan_replace(self, cluster: Cluster, name: str, waivers: Waivers, *, keep_ip: bool) -> Plan:
        """Plan to replace an HSM: add a new one, compare the key counts, delete the old one.

        Raises Conflict if the cluster has no such HSM, or too few HSMs would remain between deletion and creation.
        """
        hsm = self.use(Successors).find_hsm(cluster, name)
        check_may_create_hsm(cluster, hsm.zone)
        title = f"replace {hsm.hsm_id} of {cluster.cluster_id}"
        if keep_ip:
            steps = self._delete_then_add(cluster, hsm, waivers)
            title += f" at {hsm.address}"
        else:
            steps = self._add_then_delete(cluster, hsm, waivers)
        return self.plan_of_steps(title, cluster, steps, leaving=[hsm], joining=1, deletes_first=keep_ip)

    def runners(self) -> Mapping[str, Runner]:
        """Return the runner of each step."""
        return {
            ClusterAction.CREATE_HSM: Runner(
                self._create,
                self._find_creation,
                self._record_existing_hsms,
                late=self.connection.grace_time,
                impact=Impact.NONE,
                checks=self._check_quota_again,
            ),
            ClusterAction.WAIT_HSM: Runner(self._wait_active, impact=Impact.NONE),
            ClusterAction.DELETE_HSM: Runner(
                self._delete,
                self._find_deletion,
                self._record_existing_backups,
                fresh_checks=True,
                impact=Impact.FINAL | Impact.DELETES,
                checks=self._check_target_again,
            ),
            ClusterAction.WAIT_GONE: Runner(self._wait_gone, impact=Impact.NONE),
            ClusterAction.WAIT_COUNTS: Runner(
                self._wait_counts,
                impact=Impact.NONE,
                upgrade=_with_leaving_hsms,
                reasons={UNCHECKED_WAIVER: "allow_unequal"},
            ),
            ClusterAction.WAIT_BACKUP: Runner(self._wait_backup, impact=Impact.NONE),
            ClusterAction.CHECK_ADDRESSES: Runner(self._check_clients, impact=Impact.NONE),
        }

    def _addition_steps(self, cluster: Cluster, zones: Sequence[str], waivers: Waivers) -> tuple[Step, ...]:
        """Return the steps that add HSMs. After parking they ask for the old addresses, which clients still know."""
        addresses = self.old_addresses(cluster)
        steps = with_old_addresses(add_steps(cluster, zones, self._health_checks(cluster, waivers)), addresses)
        if has_keys(cluster) and not existing_hsms(cluster):
            return (*steps, check_clients_step())
        return steps

    def _add_then_delete(self, cluster: Cluster, hsm: Hsm, waivers: Waivers) -> tuple[Step, ...]:
        """Return the steps that add an HSM in the zone of `hsm`, wait for its keys, and then delete `hsm`.

        Normally the wait lasts until all HSMs have the same number of keys. If the operator has waived that check, the
        old HSM's count may differ, so the new HSM only has to catch up with the HSMs that remain.
        """
        zone = hsm.zone
        joining = {hsm.zone: 1}
        # The health of the HSM that is replaced does not matter, only that of the others.
        health_checks = self._health_checks(cluster, waivers, frozenset({hsm.hsm_id}))
        wait_for_keys = compare_counts_step(cluster)
        if waivers.get(SafetyCheck.COUNTS):
            wait_for_keys = catch_up_step(cluster, hsm.hsm_id)
        return (
            *add_steps(cluster, [zone], health_checks),
            wait_for_keys,
            *self._removal_steps(cluster, [hsm], hsm_counts(cluster), joining, waivers),
        )

    def _delete_then_add(self, cluster: Cluster, hsm: Hsm, waivers: Waivers) -> tuple[Step, ...]:
        """Return the steps that delete `hsm` and then create a new HSM at its IP address, for --keep-ip."""
        remaining = sum(
            Removal(hsm_ids=frozenset({hsm.hsm_id}), keep={}, life=self.life(cluster)).left(cluster).values()
        )
        if remaining < KEEP_IP_MIN_REMAINING:
            raise Conflict(
                f"{hsm.hsm_id} cannot keep its address",
                f"it is deleted first, and only {remaining} ACTIVE HSMs would remain; "
                f"{KEEP_IP_MIN_REMAINING} are needed",
                "replace it without --keep-ip, or add an HSM first",
            )
        if not hsm.address:
            raise Conflict(f"{hsm.hsm_id} has no IPv4 address", "--keep-ip needs one", "leave out --keep-ip")
        keep = Counter(hsm_counts(cluster))
        keep[hsm.zone] -= 1
        wanted = keep[hsm.zone] + 1
        return (
            *self._removal_steps(cluster, [hsm], keep, {}, waivers),
            create_step(cluster, hsm.zone, wanted, "hsm_0", (), hsm.address),
            wait_step(hsm.zone, wanted, "hsm_0"),
        )

    def _removal_steps(
        self,
        cluster: Cluster,
        hsms: Sequence[Hsm],
        keep: Mapping[str, int],
        joining: Mapping[str, int],
        waivers: Waivers,
    ) -> tuple[Step, ...]:
        """Return the steps that check and delete these HSMs; if none remains, one more waits for the backup.

        A cluster without HSMs is later restored from the backup of the HSM that was deleted last. So the HSMs that
        work are deleted last. If none does, no new backup is awaited.

        Args:
            keep: By zone, the number of HSMs that remain at the end.
            joining: By zone, the number of HSMs that earlier steps of the plan create.
        """
        if not hsms:
            return ()
        life = self.life(cluster)
        removal = Removal(
            hsm_ids=frozenset(hsm.hsm_id for hsm in hsms), keep=dict(keep), joining=dict(joining), life=life
        )
        keeps_keys = any(hsm not in hsms and not hsm.creation_failed for hsm in existing_hsms(cluster))
        to_nothing = not keeps_keys and not joining and has_keys_on_hsms(cluster)
        working = staying_hsms(cluster, (), life.lifeless_ids)
        hsms = sorted(hsms, key=lambda hsm: (hsm in working, not hsm.creation_failed))
        preconditions = self.use(SafetyChecks).before_removal(cluster, removal, waivers)
        if self.use(Successors).own_roster(cluster).coming_successors(cluster):
            preconditions = tuple(map(_without_advice_to_buy, preconditions))
        steps = remove_steps(cluster, hsms, preconditions, joining, to_nothing=to_nothing)
        if to_nothing and working:
            return (*steps, wait_backup_step(cluster))
        return steps

    def _health_checks(
        self, cluster: Cluster, waivers: Waivers, leaving: frozenset[str] = frozenset()
    ) -> tuple[Precondition, ...]:
        """Return the precondition that the HSMs are healthy, except those whose ids are in `leaving`."""
        return self.use(SafetyChecks).before_all(cluster, SafetyCheck.HEALTHY, waivers=waivers, leaving=leaving)

    def plan_of_steps(
        self,
        title: str,
        cluster: Cluster,
        steps: tuple[Step, ...],
        *,
        joining: int = 0,
        leaving: Sequence[Hsm] = (),
        warnings: Sequence[str] = (),
        deletes_first: bool = False,
        without_quota: str = "",
        life: HsmLife | None = None,
    ) -> Plan:
        """Build the plan from its steps, adding the quota check, the warnings and the cost.

        Args:
            deletes_first: Whether the deletion precedes the creation, so that no spare quota is needed.
            without_quota: What the operator can do instead of requesting a higher quota.
            life: The signs of life, if the planner has read them in its own way.
        """
        preconditions: tuple[Precondition, ...] = ()
        total = len(existing_hsms(cluster)) + joining
        warnings = list(warnings)
        if not deletes_first:
            quota_checks, quota_warnings = self.use(HsmQuota).check(joining, without_quota)
            preconditions += quota_checks
            warnings += quota_warnings
        if joining and total > DOCUMENTED_MAX_HSMS:
            warnings.append(f"AWS documents a maximum of {DOCUMENTED_MAX_HSMS} HSMs for a cluster and may refuse more")
        life = life or (self.life(cluster) if leaving else HsmLife())
        if not life.has_source:
            warnings.append(_NO_SIGN_OF_LIFE)
        if life.expectation:
            warnings.append(f"{life.expectation}; the deletion waits until CloudWatch shows that the HSMs work")
        if any(step.action == ClusterAction.WAIT_BACKUP for step in steps) and not life.unnamed_count:
            warnings += self._parking_warnings(total)
        failed_count = 0
        if leaving:
            failed_count = len(failed_hsm_ids(cluster, life.failed_ids) - {hsm.hsm_id for hsm in leaving})
        if zone := _only_zone_after_failure(cluster, steps, leaving, life):
            warnings.append(f"all working HSMs will be in {zone}, so an outage there would stop every client")
        elif zones := _emptied_zones(cluster, steps, leaving):
            warnings.append(f"no HSM will be left in {list_names(zones)}")
        if total - len(leaving) - failed_count == 1 and has_keys(cluster):
            warnings.append(ONE_HSM_WARNING)
        cost = self._cost_change_text(joining - len(leaving))
        return self.connection.plan(
            "cluster", title, cluster, steps, preconditions, warnings=tuple(warnings), cost=cost
        )

    def _parking_warnings(self, total: int) -> tuple[str, str]:
        restore = Command("cluster scale", cluster=SAME_CLUSTER, options={"--to": str(total)})
        which = "the restore" if self.context.state else "a restore from this machine"
        return (
            "without HSMs no client can use the keys; " + restore + " restores them from the backup",
            f"{which} requests the old IP addresses; if AWS assigns others, reconfigure the clients",
        )

    def _cost_change_text(self, added_hsms: int) -> str:
        """Describe how the hourly cost changes; empty if it does not, or if no price is configured."""
        if self.context.price_per_hour is None or not added_hsms:
            return ""
        return f"{added_hsms * self.context.price_per_hour:+.2f} USD per hour"

    def _check_quota_again(self, steps: Sequence[Step], operation: Operation) -> tuple[Precondition, ...]:
        cluster = self.account.cluster(operation.target)
        creations = (HsmCreation.of(step.inputs) for step in steps)
        missing = sum(len(existing_hsms(cluster, creation.zone)) < creation.wanted for creation in creations)
        quota_checks, _warnings = self.use(HsmQuota).check(missing)
        return quota_checks

    def _record_existing_hsms(self, step: Step, results: StepResults) -> StepResults:
        """Record the ids of the zone's HSMs, to recognize the new one later, and those of the cluster, for its size."""
        self.plane.prepare()
        hsms = existing_hsms(self.account.cluster(results["cluster_id"]))
        zone = HsmCreation.of(step.inputs).zone
        before = {
            "known_hsms": " ".join(hsm.hsm_id for hsm in hsms if hsm.zone == zone),
            "cluster_hsms": " ".join(hsm.hsm_id for hsm in hsms),
        }
        if has_last_order_failed(results["cluster_id"], zone, self.connection.operations.current(), self.clock.now()):
            before[FOLLOWS_FAILURE] = "yes"
        keys_differ = do_keys_differ(self.connection.history, results["cluster_id"], self.clock.now())
        if keys_differ or self._is_held_for_keys(results["cluster_id"]):
            before[HELD_FOR_KEYS] = "yes"
        return before

    def _is_held_for_keys(self, cluster_id: str) -> bool:
        """Return whether the cluster is known to have a hold that was set while its keys differed."""
        last_holds = (record for record in self.journal.summary().records if record["kind"] == HOLD_SET)
        if not any(hold.get("cluster") == cluster_id and hold.get("for_keys") for hold in last_holds):
            return False
        try:
            return self.connection.holds.of(cluster_id) is not None
        except HsmctlError:  # it only labels the order, which may be urgent
            return False

    def _create(self, step: Step, results: StepResults) -> Wait[StepResults]:
        """Create an HSM, unless the zone already has the wanted number."""
        creation = HsmCreation.of(step.inputs)
        yield from self._await_earlier_orders(results["cluster_id"], creation.zone)
        return (yield from self._order(creation, results))

    def _order(
        self, creation: HsmCreation, results: StepResults, *, was_refused: bool = False, was_throttled: bool = False
    ) -> Wait[StepResults]:
        """Call CreateHsm, and once more if that has surely brought no HSM.

        A second refusal gives up the address from before parking, and then the zone, unless it may be a short one.
        """
        cluster = self.account.cluster(results["cluster_id"])
        if creation.needed_for:
            self.use(Successors).find_hsm(cluster, creation.needed_for)
        hsms = existing_hsms(cluster, creation.zone)
        if len(hsms) >= creation.wanted:
            yield f"{creation.zone} has {len(hsms)} HSMs already"
            return {}
        yield "calling CreateHsm"
        try:
            hsm = self.plane.create_hsm(cluster.cluster_id, creation.zone, creation.address or creation.old_address)
        except HsmctlError as error:
            zones = self.use(HsmZones)
            is_not_accepted = isinstance(error, Unreachable) and http_status(error) == HTTPStatus.BAD_REQUEST
            is_refused = is_refused_as_sent(error)
            is_throttled = is_not_accepted and not is_refused
            if (is_refused and not was_refused) or (is_throttled and not was_throttled):
                self.clock.sleep(self.connection.poll_interval)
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
        grace = timedelta(seconds=self.connection.grace_time)

        def arrival(order: UnansweredOrder) -> Hsm | None:
            cluster = self.account.cluster(cluster_id)
            return order.arrival(cluster, self.use(Successors).own_roster(cluster))

        for order in unanswered_orders(cluster_id, self.connection.operations.current()):
            deadline = min(order.sent_by, self.clock.now()) + grace
            if self.clock.now() >= deadline or arrival(order):
                continue
            look = partial(arrival, order)
            while not (hsm := (yield from outlast_outage(look, self.clock))) and self.clock.now() < deadline:
                yield f"an earlier order in {order.zone} may still complete; waiting until {deadline:%H:%M:%S} UTC"
                self.clock.sleep(max(1.0, self.connection.poll_interval))
            if hsm and hsm.zone != zone:
                why = f"an earlier order has brought {hsm.hsm_id} in {hsm.zone} after all"
                raise Conflict("no further HSM was ordered", why, Command("status", cluster=cluster_id))
            if hsm is None:
                yield AfterPause("the earlier order has brought no HSM")

    def _outlast_replacement(self, cluster: Cluster) -> Wait[bool]:
        """Wait until AWS has finished replacing an HSM, during which it may refuse others; False if it is not."""

        def read_successors() -> list[Hsm]:
            present = self.account.cluster(cluster.cluster_id)
            return self.use(Successors).own_roster(present).coming_successors(present)

        if not read_successors():
            return False
        yield from self._poll_until(read_successors, lambda hsms: not hsms, lambda _: "AWS is replacing an HSM first")
        return True

    def _find_creation(self, step: Step, results: StepResults) -> StepResults | None:
        """Return the step's results if the zone has enough HSMs: CreateHsm worked although its answer was lost."""
        creation = HsmCreation.of(step.inputs)
        cluster = self.account.cluster(results["cluster_id"])
        hsms = existing_hsms(cluster, creation.zone)
        if len(hsms) < creation.wanted:
            return None
        known_ids = set(results.get("known_hsms", "").split())
        roster = self.use(Successors).roster(cluster)
        unknown_hsms = (hsm for hsm in hsms if known_ids.isdisjoint(roster.line_of(hsm.hsm_id)))
        new_hsms = sorted(unknown_hsms, key=_is_past_creation)
        if new_hsms:
            return {creation.name: new_hsms[0].hsm_id}
        return {}

    def _wait_active(self, step: Step, results: StepResults) -> Wait[StepResults]:
        """Wait until the zone has the wanted number of ACTIVE HSMs, also if CloudHSM replaces one meanwhile.

        The wait fails if AWS could not create the new HSM (`check_created`), or if the zone has had too few HSMs for
        ten minutes on end.
        """
        creation = HsmCreation.of(step.inputs)
        zone = creation.zone
        wanted = creation.wanted
        hsm_id = results.get(creation.name, "")
        missing_since = list[float]()
        is_held = partial(self._is_held_for_keys, results["cluster_id"])

        def read_cluster() -> Cluster:
            cluster = self.account.cluster(results["cluster_id"])
            if len(existing_hsms(cluster, zone)) >= wanted:
                check_created(cluster, _awaited_ids(cluster, zone, hsm_id), is_held)
                missing_since.clear()
            else:
                # While the new HSM is not listed yet, one that has failed is an earlier one.
                check_created(cluster, {hsm_id}, is_held)
                missing_since.append(self.clock.monotonic())
                self._check_missing(cluster, hsm_id or f"an HSM in {zone}", missing_since[0])
            return cluster

        cluster = yield from self._poll_until(
            read_cluster,
            lambda cluster: _is_zone_ready(cluster, zone, wanted, hsm_id),
            lambda cluster: _progress_text(cluster, zone),
        )
        addresses = {hsm.hsm_id: hsm.address or "" for hsm in existing_hsms(cluster, zone)}
        size = unexpected_size(step, cluster)
        if hsm_id in addresses:
            return {f"{creation.name}_address": addresses[hsm_id], **size}
        return size

    def _check_missing(self, cluster: Cluster, name: str, since: float) -> None:
        """Raise Conflict if an HSM has been missing for too long; `since` is a monotonic time."""
        if self.clock.monotonic() - since > _REPLACED_WITHIN.total_seconds():
            raise Conflict(
                f"{name} no longer exists",
                f"CloudHSM did not replace it within {_REPLACED_WITHIN.total_seconds() / 60:.0f} min",
                Command("hsm list", cluster=cluster.cluster_id),
            )

    def _check_target_again(self, steps: Sequence[Step], operation: Operation) -> tuple[Precondition, ...]:
        deletion, *later_deletions = (HsmDeletion.of(step.inputs) for step in steps)
        self._check_target(deletion, operation.found, [later.hsm for later in later_deletions])
        return ()

    def _check_target(
        self, deletion: HsmDeletion, results: StepResults, later_ids: Sequence[str] = ()
    ) -> tuple[Hsm, ...]:
        """Return the zone's HSMs. Raise Conflict if it needs the confirmed HSM by now, or has another in its place."""
        cluster = self.account.cluster(results["cluster_id"])
        hsms = existing_hsms(cluster, deletion.zone)
        exists = any(hsm.hsm_id == deletion.hsm for hsm in hsms)
        has_surplus = len(hsms) > deletion.keep
        if exists and not has_surplus:
            raise Conflict(
                f"{deletion.hsm} was not deleted",
                f"another HSM in {deletion.zone} no longer exists, so fewer would remain than planned",
                "abandon the operation, and choose again: " + Command("hsm list", cluster=cluster.cluster_id),
            )
        roster = self.use(Successors).own_roster(cluster)
        successor = roster.successor_of(deletion.hsm, cluster, deletion.interface)
        if has_surplus and (successor or not exists):
            new_ids = [hsm.hsm_id for hsm in hsms if hsm.hsm_id not in (*deletion.known, *results.values())]
            options = {"--update-clients": has_client_host(self.connection.context_of(cluster))}
            raise _other_hsm_error(deletion, [successor.hsm_id] if successor else new_ids, later_ids, options)
        if has_surplus and (coming := roster.coming_successors(cluster)):
            why = f"AWS has begun to replace another HSM with {coming[0].hsm_id}"
            raise Conflict(f"{deletion.hsm} was not deleted", why, Command("hsm wait", cluster=cluster.cluster_id))
        return hsms

    def _delete(self, step: Step, results: StepResults) -> Wait[StepResults]:
        """Delete the step's HSM, unless the zone would have fewer HSMs than planned."""
        deletion = HsmDeletion.of(step.inputs)
        hsms = self._check_target(deletion, results)
        if len(hsms) <= deletion.keep:
            yield f"{deletion.zone} has {len(hsms)} HSMs already"
            return {}
        known_backups = self._record_existing_backups(step, results)
        yield "calling DeleteHsm"
        self.plane.delete_hsm(results["cluster_id"], deletion.hsm)
        return known_backups

    def _record_existing_backups(self, step: Step, results: StepResults) -> StepResults:
        """Note the ids of all backups before the last HSM is deleted, to recognize the new one later."""
        if HsmDeletion.of(step.inputs).last is None:
            return {}
        return {"known_backups": " ".join(backup.backup_id for backup in self.plane.backups(results["cluster_id"]))}

    def _find_deletion(self, step: Step, results: StepResults) -> StepResults | None:
        """Return the step's results if the HSM is leaving or gone, and the zone has no more than it should keep."""
        deletion = HsmDeletion.of(step.inputs)
        hsms = self._hsms_in_zone(deletion.zone, results)
        if len(hsms) > deletion.keep or any(hsm.hsm_id == deletion.hsm for hsm in hsms):
            return None
        return {name: value for name, value in results.items() if name == "known_backups"}

    def _wait_gone(self, step: Step, results: StepResults) -> Wait[StepResults]:
        """Wait until AWS does not list the HSM any more; it can be listed for minutes after DeleteHsm was accepted."""
        deletion = HsmDeletion.of(step.inputs)
        zone = deletion.zone
        awaited = {deletion.hsm}
        read_cluster = partial(self.account.cluster, results["cluster_id"])
        cluster = yield from outlast_outage(read_cluster, self.clock)
        hsms_by_id = {hsm.hsm_id: hsm for hsm in cluster.hsms if hsm.zone == zone}
        if not awaited & hsms_by_id.keys():
            # An earlier version may have deleted CloudHSM's replacement, which has another id.
            awaited = {hsm_id for hsm_id, hsm in hsms_by_id.items() if hsm.state is HsmState.DELETE_IN_PROGRESS}
        cluster = yield from self._poll_until(
            read_cluster,
            lambda cluster: _are_gone(cluster, awaited),
            lambda cluster: _progress_text(cluster, zone),
        )
        return unexpected_size(step, cluster)

    def _wait_counts(self, step: Step, results: StepResults) -> Wait[StepResults]:
        """Wait until the HSMs' key counts agree, or until a replacement has caught up with the others.

        The wait fails if there has been no new HSM for ten minutes.
        """
        awaited = AwaitedCounts.of(step.inputs)
        last_seen = self.clock.monotonic()

        def compare() -> Precondition:
            nonlocal last_seen
            cluster = self.account.cluster(results["cluster_id"])
            if awaited.replaced:
                remaining = awaited.remaining or ()
                if {hsm.hsm_id for hsm in existing_hsms(cluster)} - {awaited.replaced, *remaining}:
                    last_seen = self.clock.monotonic()
                self._check_missing(cluster, "the new HSM", last_seen)
                return self.use(SafetyChecks).caught_up(cluster, awaited.replaced, remaining)
            if awaited.allow_unequal:
                staying = tuple(hsm for hsm in cluster.hsms if hsm.hsm_id not in (awaited.leaving or ()))
                cluster = replace(cluster, hsms=staying)
            return self.use(SafetyChecks).counts(cluster)

        try:
            yield from self._poll_until(compare, lambda counts: counts.holds, lambda counts: counts.why)
        except Unreachable as error:
            if not awaited.replaced and awaited.allow_unequal is None:
                error.hint += f"; if only the old HSM differs, resume the operation with {UNCHECKED_WAIVER} REASON"
            raise
        return {}

    def _wait_backup(self, step: Step, results: StepResults) -> Wait[StepResults]:
        """Wait for a READY backup that did not exist before the last HSM was deleted.

        Raises:
            Unreachable: no new backup appeared in time.
        """
        cluster_id = results["cluster_id"]
        known_ids = results.get("known_backups", "").split()

        def new_backup() -> Backup | None:
            return newest_ready(
                [backup for backup in self.plane.backups(cluster_id) if backup.backup_id not in known_ids], cluster_id
            )

        try:
            backup = yield from self._poll_until(
                new_backup,
                lambda backup: backup is not None,
                lambda _: "no new READY backup yet",
            )
        except Unreachable as error:
            raise Unreachable(step.says, error.why, Command("backup list", cluster=cluster_id)) from error
        if backup:
            return {"backup_id": backup.backup_id}
        return {}

    def _check_clients(self, _: Step, results: StepResults) -> Wait[StepResults]:
        """Report for each client host whether its configured addresses are still those of HSMs.

        A host that cannot be read is reported as not checked, and does not fail the step.
        """
        yield from ()
        cluster = self.account.cluster(results["cluster_id"])
        clients = self.connection.clients
        advice_by_host = {}
        owners = ownership(self.account.describe_clusters(), self.journal.summary().addresses)
        hosts = self.connection.host_names(cluster, clients.names())
        for host, state in in_parallel(hosts, clients.inspect, clock=self.clock):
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

    def _hsms_in_zone(self, zone: str, results: StepResults) -> tuple[Hsm, ...]:
        """Return the HSMs of a zone that exist or are being created."""
        return existing_hsms(self.account.cluster(results["cluster_id"]), zone)

    def _poll_until(self, read: Callable[[], T], is_done: Callable[[T], bool], describe: Callable[[T], str]) -> Wait[T]:
        """Call `read` until `is_done` accepts its value, and yield `describe` of the value as progress."""
        return poll_until(
            read, is_done, describe, clock=self.clock, every=self.connection.poll_interval, limit=_TIME_LIMIT
        )


def wanted_counts(
    cluster: Cluster,
    total: int | None,
    per_zone: int | None,
    choice: ZoneChoice | None = None,
    unhealthy: Collection[str] = (),
) -> Mapping[str, int]:
    """Return the number of HSMs that each zone should have, for the option `--to` or `--per-az`.

    Raises UsageError if neither or both of `total` and `per_zone` are given. The other parameters apply only to
    `total`.
    """
    if (total is None) == (per_zone is None):
        raise UsageError("cluster scale", "give either --to or --per-az", "--to 4")
    if per_zone is not None:
        check_size(cluster, per_zone * len(cluster.subnets))
        return dict.fromkeys(cluster.subnets, per_zone)
    check_size(cluster, total or 0)
    choice = choice or ZoneChoice()
    return balanced_counts(
        cluster, total or 0, choice.preferred, choice.blocked, choice.avoided, unhealthy, choice.doubted_ids
    )


def check_size(cluster: Cluster, total: int) -> None:
    """Raise Conflict if no cluster can grow to this number of HSMs."""
    if total > max(_HIGHEST_PUBLISHED_MAX, len(cluster.hsms)):
        why = f"AWS allows at most {DOCUMENTED_MAX_HSMS} in a cluster"
        raise Conflict(f"{cluster.cluster_id} cannot have {total} HSMs", why, "ask for fewer HSMs")


def _only_zone_after_failure(cluster: Cluster, steps: Sequence[Step], leaving: Sequence[Hsm], life: HsmLife) -> str:
    """Return the one zone that is left if failed HSMs of others are deleted, which no check refuses; else nothing."""
    leaving_ids = {hsm.hsm_id for hsm in leaving}
    if not leaving_ids or not leaving_ids <= failed_hsm_ids(cluster, life.failed_ids):
        return ""
    zones = {hsm.zone for hsm in staying_hsms(cluster, (), life.failed_ids)}
    zones.update(hsm.zone for hsm in cluster.hsms if hsm.state is HsmState.CREATE_IN_PROGRESS)
    zones.update(HsmCreation.of(step.inputs).zone for step in steps if step.action == ClusterAction.CREATE_HSM)
    return min(zones) if len(zones) == 1 and any(hsm.zone not in zones for hsm in leaving) else ""


def _emptied_zones(cluster: Cluster, steps: Sequence[Step], leaving: Sequence[Hsm]) -> list[str]:
    """Return the zones that lose their last HSM. A plan that deletes every HSM has a warning of its own."""
    kept_zones = {hsm.zone for hsm in existing_hsms(cluster) if hsm not in leaving}
    kept_zones.update(HsmCreation.of(step.inputs).zone for step in steps if step.action == ClusterAction.CREATE_HSM)
    return sorted({hsm.zone for hsm in leaving} - kept_zones) if kept_zones else []


def _without_advice_to_buy(check: Precondition) -> Precondition:
    """Leave only the advice to wait, while the cluster may lack just the HSM that AWS is creating."""
    is_about_size = check.key in (SafetyCheck.SIZE, SafetyCheck.ZONES, SafetyCheck.KEY_STORE)
    return replace(check, fix="") if is_about_size and not check.met else check


def _with_reason(step: Step, reason: str) -> Step:
    if step.action != ClusterAction.CREATE_HSM:
        return step
    return step.with_inputs(replace(HsmCreation.of(step.inputs), reason=reason))


def _degraded_warning(cluster: Cluster, hsm_id: str) -> str:
    replacement = Command("hsm replace", hsm_id, cluster=cluster.cluster_id, options={"--repair": True})
    return f"{hsm_id} is DEGRADED and stays; if CloudHSM does not replace it: " + replacement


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


def _with_leaving_hsms(step: Step, plan: Plan) -> Step:
    """Tell the wait for equal key counts which HSMs the plan deletes, in case it is resumed with --allow-unequal."""
    leaving = tuple(deletion.hsm for deletion in hsm_deletions(plan.steps))
    return step.with_inputs(AwaitedCounts(leaving=leaving))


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
    return f"{cluster.cluster_id} is {cluster.state.upper()}, {zone} has {len(existing_hsms(cluster, zone))} HSMs"


def _state_text(hsm: Hsm) -> str:
    text = f"{hsm.hsm_id} is {hsm.state.upper()}"
    if hsm.message:
        text += f": {hsm.message}"
    return text
