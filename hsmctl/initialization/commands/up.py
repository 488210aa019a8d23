"""`cluster up`: create, restore or finish a cluster so that applications can use it.

The exit code says "partial" if something is left to do, such as a signature by an offline CA.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial

import click

from hsmctl.app import plans
from hsmctl.base.command import Command
from hsmctl.base.errors import ExitCode, UsageError
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import pluralize, shell_word
from hsmctl.change.operations import check_preconditions
from hsmctl.change.rules.event import Event
from hsmctl.change.rules.operation import Operation
from hsmctl.change.rules.plan import Plan
from hsmctl.change.rules.uses import absolute
from hsmctl.cli.change import (
    ChangeOptions,
    begin_change,
    changes,
    may_break,
    override_options,
    run_change,
    saves_settings,
    settle_settings,
)
from hsmctl.cli.change_progress import run_with_progress
from hsmctl.cli.confirmation import Confirmation
from hsmctl.cli.needs import meet_needs
from hsmctl.cli.parameters import OrCluster, OutputPath, Rare
from hsmctl.cli.session import Session
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Page, View
from hsmctl.cluster.commands.cluster_change import creation_options
from hsmctl.cluster.output_kinds import CSR_FILE
from hsmctl.cluster.rules.cluster_steps import NewCluster
from hsmctl.cluster.rules.initialization import CaChoice, CaKind, HardwareCheck
from hsmctl.cluster.rules.takeover import takeover_warning
from hsmctl.cluster.safety_checks import Waivers
from hsmctl.connection import Connection
from hsmctl.initialization.cluster_up import ClusterUp, UpRequest
from hsmctl.initialization.commands.init import authority_options, identity_options, unreachable_option
from hsmctl.initialization.rules.options import SWITCH_CLIENT
from hsmctl.initialization.rules.up_steps import NOUN, group_steps_by_stage
from hsmctl.initialization.up_actions import KEYS_UNCHECKED, LOGIN_UNTESTED, NOT_SET_UP, PASSWORDS_REFUSED, USERS_ABSENT
from hsmctl.initialization.up_resumption import UpResumption, has_same_options
from hsmctl.password.rules.typed_place import SINK_HELP
from hsmctl.sync.rules.verdict import SyncVerdict


@dataclass(frozen=True, slots=True, kw_only=True)
class UpResult:
    """The cluster after `cluster up`."""

    name: str
    cluster_id: str
    state: str
    hsms: int
    """The number of ACTIVE HSMs."""
    zones: int
    """The number of Availability Zones that have an ACTIVE HSM."""
    operation_id: str | None
    """Null if nothing was to be done."""
    sync_check: str | None
    """The verdict of the last step; null if it did not run."""
    csr_file: str | None
    """The CSR that an offline CA must sign before the cluster can be finished."""


@verb(
    "up",
    "hsmctl --lab cluster up orders --hsms 3 --confirm orders",
    "hsmctl cluster up orders --subnet subnet-a --ca-key ca.key --ca-cert ca.crt --sink ssm:/hsm/admin --dry-run",
    "hsmctl cluster up cluster-a2b3c4d5e6f --trust-anchor root.pem",
    "hsmctl cluster up orders-restored --from-backup backup-q2w3e4r5t6y --dry-run",
)
@click.argument("name", cls=OrCluster)
@click.option("--hsms", type=click.IntRange(1, 32), default=2, show_default=True, help="Number of HSMs.")
@creation_options
@click.option("--from-backup", "backup", metavar="ID|ARN", default="", help="Restore the cluster from this backup.")
@click.option(
    "--admit",
    "peers",
    cls=Rare,
    metavar="GROUP|PREFIX",
    multiple=True,
    help="Security group or prefix to allow in the cluster's group. Default for a new cluster: the clients' sources.",
)
@click.option(
    "--sink",
    metavar="WHERE",
    default="",
    help=f"Where the admin's password is kept: {SINK_HELP}; prompt to type it. Default: as the context says.",
)
@click.option(
    "--second-sink", cls=Rare, metavar="WHERE", default="", help="Where the password of a second admin is kept."
)
@click.option(
    "--second-admin", cls=Rare, metavar="NAME", default="admin2", show_default=True, help="Name of the second admin."
)
@identity_options
@partial(authority_options, partly=True)
@click.option(
    "--csr-out",
    cls=Rare,
    type=OutputPath(CSR_FILE, dir_okay=False),
    help="File for the CSR of an offline CA. Default: NAME.csr.",
)
@click.option(
    SWITCH_CLIENT, cls=Rare, metavar="REASON", default="", help="Allow a client host that is configured for other HSMs."
)
@unreachable_option
@override_options("--allow-single-az")
@changes
@may_break
@saves_settings
def up(
    session: Session,
    name: str,
    hsms: int,
    new: NewCluster,
    backup: str,
    peers: tuple[str, ...],
    identity: HardwareCheck,
    authority: CaChoice,
    waivers: Waivers,
    options: ChangeOptions,
    **texts: str,
) -> int:
    """Create or restore a cluster that is ready for applications, or finish one.

    Only what is missing is done.

    The client host, the network and the quotas are checked before anything is billed. Then one plan creates the cluster
    and its first HSM, verifies the hardware, signs the CSR, initializes and activates the cluster, creates the
    context's crypto user, adds the other HSMs, sets up the client hosts and checks that the HSMs are in sync. NAME is
    the cluster's tag Name, or its id, and confirms the plan.

    With --from-backup the cluster gets the users, keys and CA of the backup, and the settings that the context has for
    them. A client host that serves another cluster is left as it is.

    After an interruption, run the same command again. With only --trust-anchor it writes the CSR and stops with exit
    code 6; add --signed-cert when the offline CA has signed it.

    The single steps are `cluster create`, `hsm add`, `cluster init` and `cluster activate`.
    """
    if not name.strip() or not name.isprintable() or len(name) > 255:
        raise UsageError(
            "the cluster's name",
            "it must have 1 to 255 printable characters",
            Command("cluster up", "orders", cluster=None),
        )
    # `texts` has the options that go into `UpRequest` under their own names, such as `sink` and `csr_out`.
    if str(texts["csr_out"]) == "-":
        fix = "name a file; " + Command("cluster init csr", cluster=name) + " prints the CSR later"
        raise UsageError("--csr-out -", "the step that writes it may run in a resumed operation", fix)
    csr_out = ""
    if authority.ca is CaKind.OFFLINE:
        csr_out = absolute(str(texts["csr_out"] or f"{name}.csr"))
    texts["csr_out"] = csr_out
    new = replace(new, backup=backup)
    request = UpRequest(
        name=name, hsms=hsms, new=new, peers=peers, identity=identity, authority=authority, waivers=waivers, **texts
    )
    begin_change(session, options)
    connection = session.connection
    # A form of the terminal UI sets `hand_over` to receive the plan, and runs it itself.
    runs_here = not options.dry_run and session.hand_over is None
    service = connection.use(ClusterUp)
    operations = connection.operations
    # An initialized cluster can be taken over until it is activated. The result or error then begins with that.
    if existing := service.find_any(name):
        session.out.risk = takeover_warning(existing)
    earlier = _find_earlier(connection, request) if runs_here else None
    if earlier and connection.use(UpResumption).should_resume(earlier, request):
        session.out.say(f"{earlier.plan.title}: {pluralize(len(earlier.left), 'step')} left")
        playbook = plans.playbook_of(connection, NOUN)
        confirmation = Confirmation(earlier.plan.title, name, options.confirm, "it changes the cluster")
        meet_needs(session, earlier, playbook, (), confirmation)
        events = operations.resume(earlier.operation_id, playbook, confirmed=True)
        return _finish(session, earlier.plan, events, None, save=options.save)
    if options.dry_run and session.hand_over is None:
        earlier = connection.use(UpResumption).find_replaced(request)
    plan = service.plan(request)
    if earlier:
        session.out.say(f"this plan replaces the interrupted operation {earlier.operation_id}")
    # No step is missing, so nothing is confirmed; only the checks run, and new settings are saved or suggested.
    if runs_here and not plan.steps:
        check_preconditions(operations.with_preconditions(plan, plans.playbook_of(connection, NOUN), earlier))
        _abandon_replaced(connection, earlier)
        warnings = (*plan.warnings, *settle_settings(session, plan, save=options.save))
        return _show_result(session, name, plan.target, None, {}, warnings)
    # The plan has listed the steps, so the progress names only their stages.
    headings = {numbers[0]: stage for stage, numbers in group_steps_by_stage(plan.steps).items()}

    def finish(confirmed_plan: Plan, events: Iterator[Event]) -> int:
        _abandon_replaced(connection, earlier)
        return _finish(session, confirmed_plan, events, headings, save=options.save)

    return run_change(session, options, lambda: plan, finish, replaces=earlier)


verbs = (up,)


def _find_earlier(connection: Connection, request: UpRequest) -> Operation | None:
    """Return the interrupted operation that this command resumes or, with other options, replaces.

    One whose cluster has changed since is abandoned. One that cannot be replaced safely blocks the plan.
    """
    resumption = connection.use(UpResumption)
    earlier = resumption.find_interrupted(request.name)
    if earlier is None:
        return None
    if resumption.is_overtaken(earlier):
        connection.operations.abandon(earlier.operation_id, "the cluster has changed since; cluster up plans again")
    elif has_same_options(earlier, request) or resumption.may_replace(earlier):
        return earlier
    return None


def _abandon_replaced(connection: Connection, earlier: Operation | None) -> None:
    if earlier:
        connection.operations.abandon(earlier.operation_id, "cluster up continues with other options", seen=earlier)


def _finish(
    session: Session, plan: Plan, events: Iterator[Event], headings: Mapping[int, str] | None, *, save: bool
) -> int:
    """Run the operation with a progress display, deal with the plan's new settings, and show the result.

    Args:
        plan: The plan being run; its `confirmed_by` is the cluster's name as typed.
        events: The operation's progress events; the steps run as these are consumed.
        headings: The name of each stage, by the number of its first step; None for no stage headings.
        save: Whether to write the new settings to the configuration file; otherwise a warning has the command.
    """
    operation = run_with_progress(session, events, headings)
    results = dict(operation.results)
    warnings = settle_settings(session, plan, save=save)
    return _show_result(session, plan.confirmed_by, results["cluster_id"], operation.operation_id, results, warnings)


def _show_result(
    session: Session,
    name: str,
    cluster_id: str,
    operation_id: str | None,
    step_results: dict[str, str],
    warnings: tuple[str, ...] = (),
) -> int:
    """Show the cluster as it is now, with the steps' warnings, and return the exit code.

    The code is PARTIAL if a CSR awaits an offline CA, a further host was not set up, or a restored cluster refused
    passwords or lacks users that the settings name.

    Args:
        step_results: What the steps returned. `sync_check` is the verdict of the last step, and `csr_file` the path of
            an exported CSR. Other keys hold warnings: `NOT_SET_UP` plus a host's name says why that host was not set
            up, `KEYS_UNCHECKED` why the sync check listed no keys, and `PASSWORDS_REFUSED` and `USERS_ABSENT` what to
            do about refused passwords and missing crypto users.
    """
    cluster = session.connection.account.cluster(cluster_id)
    result = UpResult(
        name=name,
        cluster_id=cluster_id,
        state=cluster.state,
        hsms=len(cluster.active_hsms),
        zones=len(cluster.active_zones),
        operation_id=operation_id,
        sync_check=step_results.get("sync_check"),
        csr_file=step_results.get("csr_file"),
    )
    left_to_do = [text for key, text in step_results.items() if key.startswith((NOT_SET_UP, PASSWORDS_REFUSED))]
    warnings = (*warnings, *left_to_do)
    warnings += tuple(step_results[key] for key in (KEYS_UNCHECKED, USERS_ABSENT) if key in step_results)
    warnings += tuple(text for key, text in step_results.items() if key.startswith(LOGIN_UNTESTED))
    backup_lacks_users = USERS_ABSENT in step_results and cluster.source_backup_id
    code = ExitCode.PARTIAL if result.csr_file or left_to_do or backup_lacks_users else ExitCode.OK
    return session.show(UP, result, region=cluster.region, warnings=warnings, code=code)


def _lines(result: UpResult, _: Page) -> Iterator[str]:
    cluster = result.name
    if result.name != result.cluster_id:
        cluster += f" ({result.cluster_id})"
    if result.csr_file:
        yield f"{Mark.ATTENTION.glyph} {cluster} is waiting for your offline CA to sign " + shell_word(result.csr_file)
        yield "  Then run the same command again with --signed-cert FILE. The first HSM is billed while you wait."
        return
    size = f"{pluralize(result.hsms, 'HSM')} in {pluralize(result.zones, 'AZ')}"
    outcome = "nothing to change"
    if result.operation_id and result.sync_check == SyncVerdict.NO_DIFFERENCE_SEEN:
        outcome = "the sync check found no differences"
    elif result.operation_id:
        outcome = f"sync check: {result.sync_check}"
    mark = Mark.REPORTED
    if result.sync_check == SyncVerdict.INCOMPLETE:
        mark = Mark.ATTENTION
    yield f"{mark.glyph} {cluster} is {result.state.upper()} with {size}; {outcome}"


UP: View[UpResult] = View(schema="cluster.up@1", document=UpResult, lines=_lines, names=lambda up: [up.cluster_id])
