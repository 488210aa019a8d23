"""Plans to add, remove and replace HSMs and to scale a cluster."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from decimal import Decimal

from hsmctl.aws.cluster import Cluster, Hsm, check_may_create_hsm
from hsmctl.base.errors import Conflict, UsageError
from hsmctl.change.plan_builder import PlanBuilder
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.plan import Action, Effect, Plan, Precondition, Step
from hsmctl.cluster.rules.hsm_steps import (
    add_steps,
    check_may_add,
    compare_counts_step,
    create_step,
    find_hsm,
    remove_steps,
    wait_step,
)
from hsmctl.cluster.rules.safety_checks import Removal, existing_hsms, has_keys
from hsmctl.cluster.rules.scale import balanced_counts, hsm_counts, scale_change
from hsmctl.cluster.safety_checks import SafetyCheckService, Waivers

DOCUMENTED_MOST = 28
"""Documented maximum of HSMs in a cluster (user guide, limits). hsmctl only warns above it: AWS decides."""

KEEP_IP_LEAVES = 3
"""ACTIVE HSMs that must remain when an HSM is deleted before its replacement exists."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HsmPlans:
    """Plans changes of the HSMs of a cluster; the clusters' playbook runs them."""

    drafts: PlanBuilder
    safety_checks: SafetyCheckService
    price: Decimal | None = None
    """USD per HSM and hour."""

    def plan_add(self, cluster: Cluster, zones: Sequence[str], waivers: Waivers) -> Plan:
        """Add one HSM in each of `zones`, one after the other; a zone can be repeated.

        Raises:
            Conflict: the cluster's state or subnets do not allow it.
        """
        check_may_add(cluster, zones)
        steps = add_steps(cluster, zones, self._healthy(cluster, waivers))
        number = len(zones)
        title = f"add {number} {'HSM' if number == 1 else 'HSMs'} to {cluster.cluster_id}"
        return self._plan(title, cluster, steps, joining=number)

    def plan_remove(self, cluster: Cluster, names: Sequence[str], waivers: Waivers) -> Plan:
        """Delete these HSMs, given by id or IP address, one after the other.

        Raises:
            Conflict: the cluster has no such HSM.
        """
        hsms = [find_hsm(cluster, name) for name in dict.fromkeys(names)]
        keep = Counter(hsm_counts(cluster))
        keep.subtract(hsm.zone for hsm in hsms)
        steps = self._removing(cluster, hsms, keep, {}, waivers)
        number = len(hsms)
        title = f"remove {number} {'HSM' if number == 1 else 'HSMs'} from {cluster.cluster_id}"
        return self._plan(title, cluster, steps, leaving=hsms)

    def plan_scale(self, cluster: Cluster, wanted: Mapping[str, int], waivers: Waivers) -> Plan:
        """Scale to these counts by zone: add the missing HSMs first, then remove the surplus.

        Raises:
            Conflict: the cluster's state does not allow it, or the cluster already has these counts.
        """
        between = scale_change(cluster, wanted, self.safety_checks.last_counts(cluster) if has_keys(cluster) else {})
        if not between.add and not between.remove:
            where = " ".join(f"{zone[-1:]}:{count}" for zone, count in sorted(wanted.items()))
            raise Conflict(
                f"{cluster.cluster_id} already has this size", where, f"hsmctl hsm list {cluster.cluster_id}"
            )
        steps: tuple[Step, ...] = ()
        if between.add:
            check_may_add(cluster, between.add)
            steps = add_steps(cluster, between.add, self._healthy(cluster, waivers))
        if between.add and between.remove:
            steps = (*steps, compare_counts_step(cluster))
        joining = Counter(between.add)
        steps = (*steps, *self._removing(cluster, between.remove, wanted, joining, waivers))
        title = f"scale {cluster.cluster_id} from {len(existing_hsms(cluster))} to {sum(wanted.values())} HSMs"
        return self._plan(title, cluster, steps, joining=len(between.add), leaving=between.remove)

    def plan_scale_to(self, cluster: Cluster, total: int, waivers: Waivers) -> Plan:
        """Scale to this total, balanced over the zones; see `plan_scale`."""
        return self.plan_scale(cluster, balanced_counts(cluster, total), waivers)

    def plan_replace(self, cluster: Cluster, name: str, waivers: Waivers, *, keep_ip: bool) -> Plan:
        """Replace an HSM: add a new one, compare the key counts, delete the old one.

        With `keep_ip` the old HSM is deleted first and the new one gets its address.

        Raises:
            Conflict: the cluster has no such HSM, or too few HSMs would remain between deletion and creation.
        """
        hsm = find_hsm(cluster, name)
        check_may_create_hsm(cluster, hsm.zone)
        steps = self._in_place(cluster, hsm, waivers) if keep_ip else self._beside(cluster, hsm, waivers)
        at = f" at {hsm.address}" if keep_ip else ""
        return self._plan(f"replace {hsm.hsm_id} of {cluster.cluster_id}{at}", cluster, steps, leaving=[hsm], joining=1)

    def _beside(self, cluster: Cluster, hsm: Hsm, waivers: Waivers) -> tuple[Step, ...]:
        zone, joining = hsm.zone, {hsm.zone: 1}
        # The health of the HSM that is replaced does not matter, only that of the others.
        healthy = self._healthy(cluster, waivers, frozenset({hsm.hsm_id}))
        return (
            *add_steps(cluster, [zone], healthy),
            compare_counts_step(cluster),
            *self._removing(cluster, [hsm], hsm_counts(cluster), joining, waivers),
        )

    def _in_place(self, cluster: Cluster, hsm: Hsm, waivers: Waivers) -> tuple[Step, ...]:
        remaining = [each for each in cluster.active_hsms if each.hsm_id != hsm.hsm_id]
        if len(remaining) < KEEP_IP_LEAVES:
            raise Conflict(
                f"{hsm.hsm_id} cannot keep its address",
                f"it is deleted first, and only {len(remaining)} ACTIVE HSMs would remain; {KEEP_IP_LEAVES} are needed",
                "replace it without --keep-ip, or add an HSM first",
            )
        if not hsm.address:
            raise Conflict(f"{hsm.hsm_id} has no IPv4 address", "--keep-ip needs one", "leave out --keep-ip")
        keep = Counter(hsm_counts(cluster))
        keep[hsm.zone] -= 1
        wanted = keep[hsm.zone] + 1
        return (
            *self._removing(cluster, [hsm], keep, {}, waivers),
            create_step(cluster, hsm.zone, wanted, "hsm_0", (), hsm.address),
            wait_step(hsm.zone, wanted, "hsm_0"),
        )

    def _removing(
        self,
        cluster: Cluster,
        hsms: Sequence[Hsm],
        keep: Mapping[str, int],
        joining: Mapping[str, int],
        waivers: Waivers,
    ) -> tuple[Step, ...]:
        """Steps that check and delete these HSMs; if none remains, also one that waits for the backup."""
        if not hsms:
            return ()
        leaving = Removal(hsm_ids=frozenset(hsm.hsm_id for hsm in hsms), keep=dict(keep), joining=dict(joining))
        before = self.safety_checks.before_removal(cluster, leaving, waivers)
        to_nothing = not sum(keep.values()) and has_keys(cluster)
        steps = remove_steps(cluster, hsms, before, joining, to_nothing=to_nothing)
        return (*steps, wait_backup_step(cluster)) if to_nothing else steps

    def _healthy(
        self, cluster: Cluster, waivers: Waivers, leaving: frozenset[str] = frozenset()
    ) -> tuple[Precondition, ...]:
        return self.safety_checks.before_all(cluster, SafetyCheck.HEALTHY, waivers=waivers, leaving=leaving)

    def _plan(
        self, title: str, cluster: Cluster, steps: tuple[Step, ...], *, joining: int = 0, leaving: Sequence[Hsm] = ()
    ) -> Plan:
        about = self.safety_checks.before_all(cluster, SafetyCheck.HOLD, waivers={}) if leaving else ()
        total = len(existing_hsms(cluster)) + joining
        warnings = []
        if joining and total > DOCUMENTED_MOST:
            warnings.append(f"AWS documents a maximum of {DOCUMENTED_MOST} HSMs for a cluster and may refuse more")
        if leaving and not total - len(leaving) and has_keys(cluster):
            warnings.append(
                "without HSMs no client can use the keys; hsmctl cluster scale restores them from the backup"
            )
        return self.drafts.plan(
            title, cluster, steps, about, warnings=tuple(warnings), cost=self._cost(joining - len(leaving))
        )

    def _cost(self, more: int) -> str:
        """The change of the cost, as text."""
        if self.price is None or not more:
            return ""
        return f"{more * self.price:+.2f} USD per hour"


def wanted_counts(cluster: Cluster, total: int | None, each: int | None) -> Mapping[str, int]:
    """The counts by zone for the options `--to` or `--per-az`.

    Raises:
        UsageError: neither or both are given.
    """
    if (total is None) == (each is None):
        raise UsageError("cluster scale", "give either --to or --per-az", "--to 4")
    if each is not None:
        return dict.fromkeys(cluster.subnets, each)
    return balanced_counts(cluster, total or 0)


def wait_backup_step(cluster: Cluster) -> Step:
    """Wait for the backup that CloudHSM takes when an HSM is deleted, and record its id."""
    return Step(
        action=Action.WAIT_BACKUP,
        says="wait until the new backup is READY, and record its id",
        effect=Effect.WAIT,
        inputs={"cluster": cluster.cluster_id},
        permissions=("cloudhsm:DescribeBackups",),
    )
