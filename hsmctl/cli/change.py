"""Shows the plan of a change, has it confirmed, and runs it, in the same way for every command.

A command that changes something is declared with `@changes` and ends with `run_change`.

The plan is always shown before it starts, and `--dry-run` stops there. A plan that can be undone normally starts at
once. One that cannot must be confirmed by typing a text, such as the last characters of the id that it destroys, at the
terminal or as `--confirm XXXXXX`; there is no `--yes`.
"""

import functools
import sys
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

import click

from hsmctl.app import plans
from hsmctl.base.asking import Asking, asking
from hsmctl.base.errors import ExitCode, HsmctlError
from hsmctl.base.text_format import clip_long_words
from hsmctl.change.rules.client_options import ALLOW_STALE, ClientOptions
from hsmctl.change.rules.event import Event, OperationFinished
from hsmctl.change.rules.fulfilled import Fulfilled
from hsmctl.change.rules.interlock import BREAK_WAIVER, DISCONNECTED_WAIVER, SafetyCheck
from hsmctl.change.rules.operation import Operation, new_operation
from hsmctl.change.rules.plan import Plan, confirmation_reason
from hsmctl.change.rules.plan_summary import summarize_plan
from hsmctl.cli.change_progress import run_with_progress
from hsmctl.cli.change_view import (
    CHANGE,
    CompletedChange,
    change_document,
    folded_document,
    plan_document,
    plan_lines,
    plan_view,
    short_plan_lines,
)
from hsmctl.cli.confirmation import Confirmation
from hsmctl.cli.dry_run import with_opened_keys
from hsmctl.cli.needs import meet_needs
from hsmctl.cli.output import Format
from hsmctl.cli.parameters import Rare
from hsmctl.cli.session import Session
from hsmctl.cli.verb import LONG

if TYPE_CHECKING:
    from hsmctl.change.playbook import Playbook


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeOptions:
    """The options of a change, as typed."""

    dry_run: bool = False
    confirm: str | None = None
    break_glass: str = ""
    """The reason for changing a protected context; empty if none was given."""
    save: bool = False
    """Whether to write the settings that the plan needs to the configuration file."""
    clients: ClientOptions | None = None
    """The options for updating client hosts; None unless the command adds or deletes HSMs."""
    allow_disconnected: str = ""
    """The reason for changing only the HSMs that the client host is connected to."""
    allow_break: str = ""
    """The reason for a change that is known to lose, expose or break something."""


def changes(function: Callable[..., int]) -> Callable[..., int]:
    """Add the options of a change to a command, which gets them as `options`."""

    @functools.wraps(function)
    def call(*values: object, dry_run: bool, confirm: str | None, break_glass: str, **named: object) -> int:
        options = ChangeOptions(dry_run=dry_run, confirm=confirm, break_glass=break_glass)
        return function(*values, options=options, **named)

    for option in (
        click.option(
            "--break-glass", metavar="REASON", default="", help="Reason for changing a protected context (logged)."
        ),
        click.option(
            "--confirm",
            metavar="XXXXXX",
            help="Text that confirms the plan, as --dry-run shows it; for an HSM, the end of its id works too.",
        ),
        click.option("--dry-run", is_flag=True, help="Show the plan without changing anything."),
    ):
        option(call)
    # `@verb` reads this attribute as the default of --timeout, because AWS's changes are slow.
    vars(call)["usual_limit"] = LONG
    return call


def updates_clients(function: Callable[..., int]) -> Callable[..., int]:
    """Add the options for client hosts to a command that adds or deletes HSMs; use it below `@changes`."""

    @functools.wraps(function)
    def call(
        *values: object, options: ChangeOptions, update_clients: bool | None, allow_stale_clients: str, **named: object
    ) -> int:
        clients = ClientOptions(update=update_clients, allow_stale=allow_stale_clients)
        return function(*values, options=replace(options, clients=clients), **named)

    click.option(
        ALLOW_STALE, cls=Rare, metavar="REASON", default="", help="Allow although a client host cannot be updated."
    )(call)
    click.option(
        "--update-clients/--no-update-clients",
        default=None,
        help="Write the new addresses to the cluster's client hosts. Default: update_clients of the context.",
    )(call)
    return call


def saves_settings(function: Callable[..., int]) -> Callable[..., int]:
    """Add --save to a command whose plan can add settings to the context; use it below `@changes`."""

    @functools.wraps(function)
    def call(*values: object, options: ChangeOptions, save: bool, **named: object) -> int:
        return function(*values, options=replace(options, save=save), **named)

    click.option(
        "--save", is_flag=True, help="Record the change in the context. Default: print the command that does."
    )(call)
    return call


def completable(function: Callable[..., int]) -> Callable[..., int]:
    """Add the override for an outage to a command whose work can be finished later; use it below `@changes`."""

    @functools.wraps(function)
    def call(*values: object, options: ChangeOptions, allow_disconnected: str, **named: object) -> int:
        return function(*values, options=replace(options, allow_disconnected=allow_disconnected), **named)

    click.option(DISCONNECTED_WAIVER, metavar="REASON", default="", help=OVERRIDES[DISCONNECTED_WAIVER])(call)
    return call


def allow_break_option(function: Callable[..., int]) -> Callable[..., int]:
    """Add the override for known harm to a command without a plan, which gets the reason as `allow_break`."""
    return click.option(BREAK_WAIVER, metavar="REASON", default="", help=OVERRIDES[BREAK_WAIVER])(function)


def may_break(function: Callable[..., int]) -> Callable[..., int]:
    """Add the override to a command whose plan can have a `Precondition.breaking`; use it below `@changes`."""

    @functools.wraps(function)
    def call(*values: object, options: ChangeOptions, allow_break: str, **named: object) -> int:
        return function(*values, options=replace(options, allow_break=allow_break), **named)

    return allow_break_option(call)


def run_change(
    session: Session,
    options: ChangeOptions,
    make: Callable[[], Plan | Fulfilled],
    finish: Callable[[Plan, Iterator[Event]], int] | None = None,
    *,
    reads_ahead: bool = False,
    replaces: Operation | None = None,
) -> int:
    """Make a plan, show it, ask for confirmation if needed, run it, and show the result.

    A long plan is shown as a summary, but always runs in full.

    Return the exit code. If the command was started from a form of the terminal UI, the plan is only handed over.

    Raises Denied if the context does not allow changes, or the credentials belong to another account.

    Raises the error of `meet_needs` if a check fails, or the confirmation or a secret is lacking.

    Args:
        make: Returns the plan, or what --if-missing has found.
        finish: Runs the operation and shows its result, for a command with its own kind of answer.
        reads_ahead: Whether to start at once the reads that the plan's warnings and safety checks need. Use it only if
            the plan is certain to concern a cluster.
        replaces: An open operation that `finish` abandons, and that therefore does not block the plan.
    """
    begin_change(session, options, reads_ahead=reads_ahead)
    connection = session.connection
    began = connection.clock.now()
    with asking(planning_occasions(session, options)):
        plan = make()
    if isinstance(plan, Fulfilled):
        return _show_fulfilled(session, options, plan)
    if session.hand_over is not None:
        session.hand_over(plan)
        return ExitCode.OK
    session.out.cluster = plan.cluster_id or session.out.cluster
    plan = plans.with_warnings(connection, plan)
    if options.clients is not None:
        plan = plans.with_clients(connection, plan, options.clients)
    playbook = plans.playbook_of(connection, plan.noun)
    plan = connection.operations.with_preconditions(plan, playbook, replaces)
    plan = plan.with_waivers({DISCONNECTED_WAIVER: options.allow_disconnected, BREAK_WAIVER: options.allow_break})
    plan = _add_settings_step_or_advice(session, options, plan)
    if options.dry_run:
        plan = with_opened_keys(session, plan, new_operation("", plan), playbook)
        code = ExitCode.CONFLICT if plan.unmet else ExitCode.OK
        return session.show(plan_view(plan, session.out.runnable), plan_document(plan), region=plan.region, code=code)
    displayed_plan = plan if session.out.format is Format.WIDE else summarize_plan(plan)
    _say_plan(session, displayed_plan)
    confirmation = _confirmation(plan, playbook, options)
    has_paused = meet_needs(session, new_operation("", plan), playbook, displayed_plan.unmet, confirmation)
    # A new playbook, because key counts must be newer than it.
    playbook = plans.playbook_of(connection, plan.noun)
    events = connection.operations.apply(plan, playbook, unattended_since=None if has_paused else began)
    if finish is not None:
        return finish(plan, events)
    finished = run_with_progress(session, events)
    warnings = settle_settings(session, plan, save=False)
    return session.show(CHANGE, change_result(session, finished, plan), region=plan.region, warnings=warnings)


def _confirmation(plan: Plan, playbook: Playbook, options: ChangeOptions) -> Confirmation | None:
    """Return the confirmation that a plan needs, if any."""
    from hsmctl.change.safety import one_way_steps

    why = ""
    if plan.destructive:
        why = confirmation_reason(plan.steps)
    elif plan.confirmed_by:
        why = "it changes the cluster"
    elif can_ask(options):
        why = "it cannot be undone" if one_way_steps(plan.steps, playbook) else plan.doubt
    if not why:
        return None
    return Confirmation(clip_long_words(plan.title), plan.confirmation, options.confirm, why, plan.confirming_ids)


def _show_fulfilled(session: Session, options: ChangeOptions, fulfilled: Fulfilled) -> int:
    """Give the usual answer without an operation. Only the settings may still need saving."""
    plan = fulfilled.plan
    session.out.cluster = plan.cluster_id or session.out.cluster
    if options.dry_run:
        return session.show(plan_view(plan, session.out.runnable), plan_document(plan), region=plan.region)
    warnings = (*plan.warnings, *settle_settings(session, plan, save=options.save and session.hand_over is None))
    found = {"cluster_id": plan.cluster_id, **fulfilled.results} if plan.cluster_id else fulfilled.results
    change = CompletedChange(operation_id="", title=plan.title, target=plan.target, found=found)
    return session.show(CHANGE, change, region=plan.region, warnings=warnings)


def can_ask(options: ChangeOptions) -> bool:
    """Return whether a person is there to answer, who has not confirmed the change already."""
    return options.confirm is None and _is_at_terminal()


def planning_occasions(session: Session, options: ChangeOptions) -> Asking:
    """Return for which passwords a plan may ask. A script can have a terminal, so its routine job asks for none."""
    if session.hand_over is not None or (can_ask(options) and not options.dry_run):
        return Asking.DELETION | Asking.MISSED_KEY
    return Asking.MISSED_KEY if _is_at_terminal() else Asking.NOTHING


def _is_at_terminal() -> bool:
    return sys.stdin.isatty() and sys.stderr.isatty()


def _say_plan(session: Session, plan: Plan) -> None:
    """Print the plan before it runs. The short form omits the first failed check, which the error reports."""
    names = session.cluster_names()
    runnable_plan = session.out.runnable(plan)
    if session.out.format is Format.WIDE:
        lines = plan_lines(folded_document(runnable_plan), names)
    else:
        lines = short_plan_lines(runnable_plan, names, left_out=runnable_plan.unmet[:1])
    for line in lines:
        session.out.say(clip_long_words(line))


def _add_settings_step_or_advice(session: Session, options: ChangeOptions, plan: Plan) -> Plan:
    """Add a step that saves the plan's settings, or advice on saving them, as the options require."""
    from hsmctl.change.saving import SavedContext, with_save_advice, with_save_step

    target = SavedContext.current(session.connection.settings, session.environ)
    if options.save:
        return with_save_step(plan, target)
    if plan.settings and plan.settings.new_section_name:  # without its section the cluster could not be checked
        try:
            return with_save_step(plan, target)
        except HsmctlError:
            return with_save_advice(plan)
    if options.dry_run:
        return with_save_advice(plan)
    return plan


def settle_settings(session: Session, plan: Plan, *, save: bool) -> tuple[str, ...]:
    """Deal with the settings of a finished plan that no step has saved, and return warnings.

    Args:
        save: Whether to save them now. Otherwise the warning has the command that saves them.
    """
    from hsmctl.change.saving import SavedContext, context_with

    connection = session.connection
    if plan.settings is None or context_with(connection.context, plan.settings) == connection.context:
        return ()
    if not save:
        return (plan.settings.advice,)
    SavedContext.current(connection.settings, session.environ).save(plan.settings)
    session.out.changed = True
    session.out.say(f"saved {plan.settings.about} in the context {connection.context.name}")
    return ()


def change_result(session: Session, finished: OperationFinished, plan: Plan) -> CompletedChange:
    """Return the result of a change, with the command to run next."""
    return change_document(finished, plan, plans.next_command(session.connection, plan, finished.results))


def begin_change(session: Session, options: ChangeOptions, *, reads_ahead: bool = False) -> None:
    """Refuse a change that the context or the account does not allow, before a plan is made."""
    connection = session.connection
    connection.break_glass = options.break_glass
    session.out.changed = False
    if not options.dry_run:
        connection.check_may_write()
    if reads_ahead:
        session.account()  # from here on, AWS's answers are cached
        plans.read_ahead(connection)
    session.check_account()


OPTIONS: Mapping[str, tuple[SafetyCheck, ...]] = {
    "--allow-outage": (SafetyCheck.SIZE,),
    "--allow-single-az": (SafetyCheck.ZONES,),
    "--allow-unequal": (SafetyCheck.COUNTS,),
    "--allow-last-copy": (SafetyCheck.LAST_COPY,),
    "--allow-unreachable": (SafetyCheck.REACH,),
    ALLOW_STALE: (SafetyCheck.CLIENT_VERSIONS,),
    "--allow-degraded": (SafetyCheck.HEALTHY,),
    "--allow-old-backup": (SafetyCheck.BACKUP,),
    "--allow-no-backup": (SafetyCheck.RESTORABLE,),
}
"""The safety checks that each option overrides; each check has the same option as its `waiver`."""
OVERRIDES: Mapping[str, str] = {
    "--allow-outage": "Allow fewer than two HSMs, also for one client.",
    "--allow-single-az": "Allow all HSMs in one Availability Zone.",
    "--allow-unequal": "Allow although the HSMs hold different or unknown numbers of keys.",
    "--allow-last-copy": "Allow although a removed HSM may hold the last copy of a key or user.",
    "--allow-unreachable": "Allow although a client would reach none of the remaining HSMs.",
    ALLOW_STALE: "Allow although a client host has an old or unknown version of the SDK.",
    "--allow-degraded": "Allow although an HSM is degraded or unhealthy.",
    "--allow-old-backup": "Allow without a recent READY backup.",
    "--allow-no-backup": "Allow although no READY backup remains.",
    DISCONNECTED_WAIVER: "Change only the HSMs that the client host reaches; finish the change later.",
    "--allow-sources": "Allow although unregistered hosts may reach the HSMs.",
    "--allow-failure": "Allow although KMS will probably fail to connect.",
    "--allow-recent-use": "Allow although the KMS key was used recently.",
    "--switch-client": "Take the client host from another cluster.",
    "--allow-last-unwrapper": "Allow although no other key can unwrap.",
    BREAK_WAIVER: "Allow although the change loses, exposes or breaks something.",
    "--now": "Delete a key that has not been disabled for long enough.",
}
"""Every option that overrides a check of a plan, with its help text."""


def override_options(*options: str) -> Callable[[Callable[..., int]], Callable[..., int]]:
    """Add these options to a command, which gets the overridden checks and their reasons as `waivers`."""

    def declare(function: Callable[..., int]) -> Callable[..., int]:
        @functools.wraps(function)
        def call(*values: object, **named: object) -> int:
            reasons_by_option = {option: str(named.pop(option[2:].replace("-", "_")) or "") for option in options}
            waivers = {
                check: reason for option, reason in reasons_by_option.items() if reason for check in OPTIONS[option]
            }
            return function(*values, waivers=waivers, **named)

        for option in reversed(options):
            click.option(option, metavar="REASON", help=OVERRIDES[option])(call)
        return call

    return declare
