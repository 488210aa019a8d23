"""The `hsm` commands: list, add, remove and replace HSMs, and wait for them.

`read_ahead` and `reads_ahead` only save time: they start the requests that planning will need in the background.
"""

from dataclasses import replace
from datetime import timedelta

import click

from hsmctl.app import plans
from hsmctl.aws.cluster import Cluster, HsmState
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import UsageError
from hsmctl.base.fix import Fix
from hsmctl.base.time_limit import seconds_left
from hsmctl.change.rules.plan import Plan, Precondition
from hsmctl.cli.change import ChangeOptions, changes, override_options, run_change, updates_clients
from hsmctl.cli.change_progress import wait_with_progress
from hsmctl.cli.parameters import CLUSTER_NAME, Completed, Rare, timeout_option
from hsmctl.cli.session import Session
from hsmctl.cli.time_options import Seconds
from hsmctl.cli.verb import Noun, verb
from hsmctl.cli.view import View
from hsmctl.cluster.clusters import Clusters
from hsmctl.cluster.commands.hsm_output import HsmRow, hsm_table, read_hsm_rows
from hsmctl.cluster.hsm_actions import catch_up_step, compare_counts_step
from hsmctl.cluster.hsm_quota import HsmQuota
from hsmctl.cluster.hsms import Hsms, check_size
from hsmctl.cluster.rules.hsm_steps import find_hsm
from hsmctl.cluster.rules.safety_checks import existing_hsms
from hsmctl.cluster.rules.scale import emptiest_zones
from hsmctl.cluster.safety_checks import SafetyChecks, Waivers
from hsmctl.cluster.zones import HsmZones

_ALLOW_UNEQUAL = "--allow-unequal"


@verb("list", "hsmctl hsm list", "hsmctl hsm list cluster-a2b3c4d5e6f -o wide", "hsmctl hsm list -o name")
@click.argument("cluster", type=CLUSTER_NAME, required=False)
def list_hsms(session: Session, cluster: str | None) -> int:
    """List the HSMs of a cluster, or of all clusters in the region."""
    account = session.connection.account
    clusters = (account.cluster(cluster),) if cluster else account.clusters()
    rows, warnings = read_hsm_rows(session, clusters)
    return session.show(LIST, rows, region=session.connection.aws.plane.region, warnings=warnings)


@verb(
    "add",
    "hsmctl hsm add",
    "hsmctl hsm add cluster-a2b3c4d5e6f --zone eu-central-1b --zone eu-central-1c",
    aliases=("create",),
)
@click.argument("cluster", type=CLUSTER_NAME, required=False)
@click.option(
    "--zone",
    "zones",
    metavar="ZONE",
    multiple=True,
    help="Zone; can be repeated. Default: the emptiest zone that the clients reach.",
)
@click.option("--count", type=click.IntRange(1), help="Number of HSMs to add. Default: 1.")
@override_options("--allow-degraded")
@changes
@updates_clients
def add_hsms(
    session: Session,
    cluster: str | None,
    zones: tuple[str, ...],
    count: int | None,
    waivers: Waivers,
    options: ChangeOptions,
) -> int:
    """Add HSMs to a cluster and wait until they are ACTIVE.

    To reach a total number of HSMs use `cluster scale`.
    """
    if zones and count:
        raise UsageError("hsm add", "--zone and --count cannot be used together", "use one of them")

    def plan() -> Plan:
        """Plan one HSM in each zone of --zone, or else choose zones for --count HSMs.

        Zones that the fewest clients fail to reach come first, and then the emptiest. On a tie, a zone wins that has an
        unused address from before the cluster was parked, that is left without HSMs on purpose (`old_addresses`).
        """
        connection = session.connection
        selected = connection.account.cluster_or_only(cluster)
        hsms = connection.use(Hsms)
        connection.use(HsmZones).read_ahead()
        connection.use(HsmQuota).read_ahead()
        new_zones = zones
        if not zones:
            check_size(selected, len(existing_hsms(selected)) + (count or 1))
            choice = connection.use(HsmZones).choice(selected)
            new_zones = emptiest_zones(selected, count or 1, choice.preferred, choice.blocked, choice.avoided)
        addition = hsms.plan_add(selected, new_zones, waivers, are_named=bool(zones))
        return plans.with_guards(connection, addition, waivers)

    return run_change(session, options, plan, reads_ahead=True)


@verb(
    "remove",
    "hsmctl hsm remove hsm-aaaaaaaaaaa --confirm 3d4e5f",
    'hsmctl hsm remove 10.0.3.17 --cluster cluster-a2b3c4d5e6f --allow-outage "maintenance 4711" --dry-run',
    aliases=("delete",),
)
@click.argument("hsms", type=Completed("hsm"), nargs=-1, required=True)
@click.option("--cluster", type=CLUSTER_NAME, metavar="ID", help="Cluster id or name. Default: the HSM's cluster.")
@override_options(
    "--allow-outage",
    "--allow-single-az",
    "--allow-unequal",
    "--allow-last-copy",
    "--allow-unreachable",
    "--allow-old-backup",
)
@changes
@updates_clients
def remove_hsms(
    session: Session, hsms: tuple[str, ...], cluster: str | None, waivers: Waivers, options: ChangeOptions
) -> int:
    """Delete HSMs, given by id or IP address, after safety checks.

    To swap a faulty HSM for a new one use `hsm replace --repair`.
    """

    def plan() -> Plan:
        connection = session.connection
        removal = connection.use(Hsms).plan_remove(connection.account.cluster_of_hsm(hsms[0], cluster), hsms, waivers)
        return plans.with_guards(connection, removal, waivers)

    return run_change(session, options, plan, reads_ahead=True)


@verb(
    "replace",
    "hsmctl hsm replace hsm-aaaaaaaaaaa --update-clients --confirm 3d4e5f",
    "hsmctl hsm replace hsm-aaaaaaaaaaa --repair --update-clients",
    "hsmctl hsm replace hsm-aaaaaaaaaaa --keep-ip --dry-run",
)
@click.argument("hsm", type=Completed("hsm"))
@click.option("--cluster", type=CLUSTER_NAME, metavar="ID", help="Cluster id or name. Default: the HSM's cluster.")
@click.option("--repair", is_flag=True, help="Replace an HSM that has failed or lacks keys.")
@click.option(
    "--wait-for-copy",
    cls=Rare,
    type=Seconds(),
    help="Time for AWS to copy a missing key before a repair. Default: the rest of 15 minutes.",
)
@click.option(
    "--keep-ip",
    cls=Rare,
    is_flag=True,
    help="Delete the old HSM first and reuse its IP address. Needs 3 other ACTIVE HSMs.",
)
@override_options(
    "--allow-outage",
    "--allow-single-az",
    "--allow-unequal",
    "--allow-last-copy",
    "--allow-unreachable",
    "--allow-degraded",
)
@changes
@updates_clients
def replace_hsm(
    session: Session,
    hsm: str,
    cluster: str | None,
    wait_for_copy: float | None,
    waivers: Waivers,
    options: ChangeOptions,
    *,
    repair: bool,
    keep_ip: bool,
) -> int:
    """Replace an HSM. The old one is deleted when the new one holds the same number of keys.

    With --repair it is deleted when the others have every key. Repeat a stopped repair; resume a killed one.
    """
    if repair and keep_ip:
        raise UsageError("hsm replace", "a repair adds the new HSM before it deletes the old", "leave out --keep-ip")
    if wait_for_copy is not None and not repair:
        raise UsageError("hsm replace", "--wait-for-copy is only for a repair", "add --repair")

    def plan() -> Plan:
        selected = session.connection.account.cluster_of_hsm(hsm, cluster)
        if repair:
            wait = None if wait_for_copy is None else timedelta(seconds=wait_for_copy)
            return plans.plan_repair(session.connection, selected, hsm, waivers, wait)
        replacement = session.connection.use(Hsms).plan_replace(selected, hsm, waivers, keep_ip=keep_ip)
        replacement = plans.with_guards(session.connection, replacement, waivers)
        old_hsm = find_hsm(selected, hsm)
        replacement = _prepare_for_unequal_counts(replacement, selected, old_hsm.hsm_id)
        safety_checks = session.connection.use(SafetyChecks)
        if not _is_refused_only_for_unknown_keys(replacement) or not safety_checks.has_failed(selected, old_hsm):
            return replacement
        repairing = {"--repair": True, "--keep-ip": False}
        again = Command("hsm replace", old_hsm.hsm_id, cluster=selected.cluster_id, options=repairing, repeats=True)
        says = f"{old_hsm.hsm_id} has failed, so its keys can be neither counted nor listed. To replace it"
        return _with_one_fix(replacement, Fix(command=again, says=says))

    return run_change(session, options, plan, reads_ahead=True)


def _prepare_for_unequal_counts(plan: Plan, cluster: Cluster, replaced: str) -> Plan:
    """Adapt a replacement plan that can only run with `--allow-unequal`; return others unchanged.

    A normal replacement waits until all HSMs have the same key count, which never happens if the `replaced` HSM
    differs. The adapted plan only waits until the new HSM has as many keys as those that remain. So it can still finish
    if the operator waives the check afterwards in the terminal UI.
    """
    if not any(check.waiver == _ALLOW_UNEQUAL for check in plan.unmet):
        return plan
    wait_for_all = compare_counts_step(cluster)
    steps = tuple(catch_up_step(cluster, replaced) if step == wait_for_all else step for step in plan.steps)
    return replace(plan, steps=steps)


def _is_refused_only_for_unknown_keys(plan: Plan) -> bool:
    """Return whether the plan is refused, and only because keys could not be counted or listed."""
    return bool(plan.unmet) and all(check.unknown and check.waiver == _ALLOW_UNEQUAL for check in plan.unmet)


def _with_one_fix(plan: Plan, fix: Fix) -> Plan:
    """Return the plan with this fix on its first failed check, and no fix on other failed checks.

    Their own fixes advise waiting, which does not help with a failed HSM.
    """

    def replace_fix(check: Precondition) -> Precondition:
        if check.met:
            return check
        if check == plan.unmet[0]:
            return replace(check, fix=str(fix))
        return replace(check, fix="")

    steps = tuple(replace(step, preconditions=tuple(map(replace_fix, step.preconditions))) for step in plan.steps)
    return replace(plan, steps=steps)


@verb("wait", "hsmctl hsm wait", "hsmctl hsm wait cluster-a2b3c4d5e6f --timeout 20m", rare=True)
@click.argument("cluster", type=CLUSTER_NAME, required=False)
@timeout_option()
def wait_hsms(session: Session, cluster: str | None) -> int:
    """Wait until every HSM of a cluster is ACTIVE."""
    cluster_id = session.connection.account.cluster_or_only(cluster).cluster_id
    settled_cluster = wait_with_progress(
        session, session.connection.use(Clusters).wait(cluster_id, _all_active, seconds_left())
    )
    rows, warnings = read_hsm_rows(session, [settled_cluster])
    return session.show(LIST, rows, region=settled_cluster.region, warnings=warnings)


def _all_active(cluster: Cluster) -> bool:
    """Return whether all HSMs are ACTIVE; AWS can list deleted ones for a while."""
    return all(hsm.state in (HsmState.ACTIVE, HsmState.DELETED) for hsm in cluster.hsms)


noun = Noun("hsm", "List, add, remove and replace HSMs.", list_hsms, add_hsms, remove_hsms, replace_hsm, wait_hsms)


LIST: View[tuple[HsmRow, ...]] = View(
    schema="hsm.list@1",
    document=tuple[HsmRow, ...],
    lines=hsm_table,
    names=lambda rows: [row.hsm_id for row in rows],
    items=lambda rows: rows,
    nothing="no HSMs. To add one: " + Command("hsm add", cluster=SAME_CLUSTER),
)
