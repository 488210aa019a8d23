"""Takes a change from its plan to its result: makes the plan on a thread, shows it, and applies it if confirmed.

While the plan's window is open, the user can type the passwords it needs, or run the *fix* of a failed check, which may
be another plan on top of this one.

A `WaitWindow` covers the screen throughout, so that keys typed early reach the next window and not the screen. Forms
call `confirm_and_apply`; an interrupted operation goes through `confirm_and_resume`.
"""

import asyncio
import os
import shlex
from collections.abc import Callable, Collection, Coroutine, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any

from textual.worker import WorkerError

from hsmctl.app.plan_secrets import PlanSecrets, RefusedAnswer, SecretQuestion
from hsmctl.app.plans import ask_to_resume, client_choice, playbook_of, with_warnings
from hsmctl.base.asking import Asking, asking
from hsmctl.base.errors import HsmctlError
from hsmctl.base.settings import ContextKind
from hsmctl.change.rules.operation import Operation, StepState, new_operation
from hsmctl.change.rules.plan import Plan
from hsmctl.change.rules.shared_inputs import StepAccess
from hsmctl.change.saving import SavedContext, with_save_advice, with_save_step
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.screens.state.background.asking import allow_asking
from hsmctl.screens.state.background.background_threads import call
from hsmctl.screens.state.commands.command_list import INITIALIZATION, RESUME
from hsmctl.screens.state.commands.plan_offer import PlanFix, PlanOffer
from hsmctl.screens.state.commands.shared_forms import APPROVE
from hsmctl.screens.state.session.session_group import context_name
from hsmctl.screens.state.words.hints import error_text

if TYPE_CHECKING:
    from textual.worker import Worker

    from hsmctl.app.form_fields import Field
    from hsmctl.base.command import Command
    from hsmctl.base.secret import Secret
    from hsmctl.screens.frame.base_screen import BaseScreen
    from hsmctl.screens.frame.session_app import SessionApp
    from hsmctl.screens.frame.settings_prompt import SettingsPrompt
    from hsmctl.screens.state.facts.running_change import RunningChange
    from hsmctl.screens.state.session.context_session import ContextSession
    from hsmctl.screens.widgets.confirm_window import Status
    from hsmctl.screens.widgets.wait_window import WaitWindow

CANCELLED = "cancelled; nothing was changed"
_HSM_ACTIONS = (ClusterAction.CREATE_HSM, ClusterAction.DELETE_HSM)
_OPERATIONS = "operation"
"""The group of the workers that wait for operations and commands."""


def confirm_and_resume(screen: BaseScreen, operation: Operation) -> WaitWindow:
    """Show the plan of an interrupted operation and resume it if confirmed. Only unfinished steps count."""
    return cover_and_run(screen, lambda window: _confirm_and_resume(screen, window, operation))


def cover_and_run(screen: BaseScreen, change: Callable[[WaitWindow], Coroutine[Any, Any, object]]) -> WaitWindow:
    """Cover the screen at once, so that the next keys reach the windows of the change, and run the change."""
    from hsmctl.screens.widgets.wait_window import WaitWindow

    window = WaitWindow()
    screen.app.push_screen(window)
    run_covered(screen, window, change)
    return window


def run_covered(
    screen: BaseScreen, window: WaitWindow, change: Callable[[WaitWindow], Coroutine[Any, Any, object]]
) -> None:
    """Run a change in the background, and uncover the screen at its end. A plan's fix runs on top of that plan."""

    async def run() -> None:
        allow_asking("prepare the command that you chose")
        try:
            await change(window)
        except HsmctlError as error:
            screen.warn(error_text(error))
        finally:
            screen.session.connection.logins.forget_answers()  # a change that has started has its own copy
            window.leave()

    screen.run_worker(run, group="plan", description="")  # type: ignore[arg-type]


async def confirm_and_apply(
    screen: BaseScreen,
    window: WaitWindow,
    make: Callable[[], Plan],
    command: str = "",
    *,
    verb: str = "",
    made: Plan | None = None,
    fields: Sequence[Field] = (),
    before: Callable[[], None] | None = None,
) -> bool:
    """Show a plan with warnings about other activity, and start it if the user confirms.

    Return True if it was confirmed, or if it has neither steps nor failed checks (`unmet`).

    Args:
        make: Makes the plan; it is called again after a fix.
        command: The shell line that makes the same plan.
        verb: The name of that shell command, such as `hsm add`.
        made: The first result of `make`, if the caller already has it.
        fields: The fields of the command's form.
        before: Called between the confirmation and the first step.
    """
    from hsmctl.screens.widgets.confirm_window import ConfirmWindow, PlanActions

    session = screen.session
    review = _Review(screen, verb)
    try:
        offer = await window.wait(review.offer(lambda: made or make()))
        if offer and not (offer.plan.steps or offer.plan.unmet):
            screen.notify("Nothing to change")
            return True
        confirmed_plan = None
        if offer:
            actions = PlanActions(
                accept=review.accept,
                run_fix=review.run_fix,
                check_again=partial(review.offer, make),
                ask_settings=review.ask_settings,
            )
            context_label = context_name(session)
            confirmed_plan = await window.ask(
                ConfirmWindow(offer, where=context_label, command=command, fields=fields, actions=actions)
            )
    except HsmctlError as error:
        screen.warn(error_text(error))
        return False
    finally:
        # Drop the secrets that the connection has remembered while the plan was made.
        session.connection.logins.forget_answers()
    if confirmed_plan is None or not await changes_allowed(session, window):
        screen.notify(CANCELLED)
        return False
    if before:
        before()
    _show_bring_up(screen, window, confirmed_plan, confirmed_plan.cluster_id or "")
    # The playbook carries out the steps. Nothing runs until this coroutine is awaited.
    change = session.apply(confirmed_plan, review.secrets.playbook)
    is_a_fix = any(isinstance(open_screen, ConfirmWindow) for open_screen in screen.app.screen_stack)
    if any(StepAccess.of(step.inputs).bundle for step in confirmed_plan.steps):
        await _wait_for_approvals(screen, window, confirmed_plan, change)
    elif confirmed_plan.noun == "key" and not is_a_fix:
        await _wait_for_result(screen.hsmctl_app, window, change)
    else:
        _start_in_background(screen.hsmctl_app, change)
    return True


async def _wait_for_approvals(
    screen: BaseScreen, window: WaitWindow, plan: Plan, change: Coroutine[None, None, RunningChange]
) -> None:
    """Start a change that has an approval file, and show who has signed. Escape leaves it running."""
    from hsmctl.screens.widgets.approval_window import ApprovalWindow

    def open_signing(path: str) -> None:
        screen.runner.open_form(APPROVE, shlex.quote(path), suggested=True)

    approval_window = ApprovalWindow(screen.session, plan.title, open_signing)
    _start_in_background(screen.hsmctl_app, change)
    await window.ask(approval_window)


async def _wait_for_result(app: SessionApp, window: WaitWindow, change: Coroutine[None, None, RunningChange]) -> None:
    """Wait for a change of keys, so that the next keys act on the new list. Escape leaves it running."""
    applying = _start_in_background(app, change)
    window.say("Applying the plan", "esc leaves it running")
    await window.wait(asyncio.shield(_wait_for_workers([applying])))


async def _confirm_and_resume(screen: BaseScreen, window: WaitWindow, operation: Operation) -> None:
    from hsmctl.screens.widgets.confirm_window import ConfirmWindow, PlanActions

    session = screen.session
    review = _Review(screen)
    finished_steps = {step.number for step in operation.steps if step.state is StepState.DONE}
    confirmed_plan = None
    if offer := await window.wait(review.offer_to_resume(operation)):
        actions = PlanActions(
            accept=review.accept, run_fix=review.run_fix, check_again=partial(review.offer_to_resume, operation)
        )
        dialog = ConfirmWindow(offer, operation.target, finished_steps, where=context_name(session), actions=actions)
        confirmed_plan = await window.ask(dialog)
    if confirmed_plan is None or not await changes_allowed(session, window):
        screen.notify(CANCELLED)
    else:
        _show_bring_up(screen, window, operation.plan, operation.target)
        change = session.resume(operation, review.secrets.playbook, confirmed_plan, dialog.step_reasons)
        _start_in_background(screen.hsmctl_app, change)


def _show_bring_up(screen: BaseScreen, window: WaitWindow, plan: Plan, cluster_id: str) -> None:
    """Open the wizard to follow a `cluster up`, unless that runs as the fix of another plan."""
    from hsmctl.initialization.rules.up_steps import NOUN
    from hsmctl.screens.widgets.confirm_window import ConfirmWindow

    if plan.noun == NOUN and not any(isinstance(below, ConfirmWindow) for below in screen.app.screen_stack):
        window.leave()
        screen.hsmctl_app.go(INITIALIZATION.name, screen.session.fleet.cluster(cluster_id) if cluster_id else None)


class _Review:
    """The background work behind one plan's window: making the plan, testing passwords, running fixes.

    `offer` or `offer_to_resume` must be called first, and sets `secrets`; each further call replaces them. `accept`
    then tests the typed passwords, and `secrets.playbook` runs the confirmed plan's steps with the accepted ones.
    """

    secrets: PlanSecrets
    """The passwords and other secrets for the plan that was offered last."""
    _settings_prompt: SettingsPrompt

    def __init__(self, screen: BaseScreen, verb: str = "") -> None:
        self._screen = screen
        self._verb = verb
        self._session = screen.session

    async def offer(self, make: Callable[[], Plan]) -> PlanOffer:
        """Make the plan, and find out what its window offers."""
        offer, self.secrets = await call(partial(self._make_checked_offer, make))
        return offer

    def _make_checked_offer(self, make: Callable[[], Plan]) -> tuple[PlanOffer, PlanSecrets]:
        """Make the plan, evaluate its checks, and collect what its window offers. Runs on a thread.

        A plan that adds or deletes HSMs can have two variants, between which the user chooses in the window. The first
        (`updating`) also updates the client hosts, and the second (`leaving_alone`) does not.
        """
        from hsmctl.app import forms
        from hsmctl.screens.frame.plan_fixes import plan_fixes
        from hsmctl.screens.frame.settings_prompt import settings_prompt
        from hsmctl.screens.state.words.plan_wording import plan_advice

        connection = self._session.connection
        connection.logins.forget_refused()
        variants = [with_warnings(connection, self._with_saving(make()))]
        if choice := client_choice(connection, variants[0]):
            variants = [choice.updating]
            if choice.updating != choice.leaving_alone:
                variants.append(choice.leaving_alone)
        playbook = playbook_of(connection, variants[0].noun)
        plans = [connection.operations.with_preconditions(variant, playbook) for variant in variants]
        cluster = None
        if plans[0].cluster_id and any(step.action in _HSM_ACTIONS for step in plans[0].steps):
            cluster = connection.account.cluster(plans[0].cluster_id)
        without_clients = plans[1] if len(plans) > 1 else None
        secrets = PlanSecrets(connection, new_operation("", plans[0]))
        fixes = plan_fixes(plans, self._screen, self._verb)
        self._settings_prompt = settings_prompt(self._screen.hsmctl_app, connection)
        offer = PlanOffer(
            plan=plans[0],
            without_clients=without_clients,
            questions=secrets.questions(),
            fixes=fixes,
            cluster=cluster,
            cluster_name=self._cluster_name(plans[0]),
            context=connection.context,
            verb=self._verb,
            options=forms.form(self._verb.split()).fields if self._verb else (),
            settings=self._settings_prompt.offered(plan_advice(plans[0], connection.context)),
        )
        return offer, secrets

    async def ask_settings(self, commands: Sequence[Command]) -> bool:
        """Open the form for these `config set` commands on top of the plan. Returns whether any setting was made."""
        return await self._settings_prompt.ask(commands)

    def _with_saving(self, plan: Plan) -> Plan:
        """Add a step that saves the plan's new settings, or else advice to save them.

        The lab gets neither, because it writes its context anew at every start.
        """
        settings = self._session.connection.settings
        if settings.context.kind is ContextKind.LAB:
            return plan
        # The plan would remove a section of the settings, which is left to the user.
        if plan.settings and plan.settings.removes:  # a restored cluster would need them again
            return with_save_advice(plan)
        other_contexts = self._screen.hsmctl_app.other_contexts
        environ = other_contexts.command.environ if other_contexts else os.environ
        try:
            return with_save_step(plan, SavedContext.current(settings, environ))
        except HsmctlError:
            return with_save_advice(plan)

    def _cluster_name(self, plan: Plan) -> str:
        """Return the name of the plan's cluster; empty if it has none or another cluster has the same."""
        names = {cluster.cluster_id: cluster.name for cluster in self._session.fleet.clusters or ()}
        name = names.pop(plan.cluster_id or "", "")
        if name in names.values():
            return ""
        return name

    async def offer_to_resume(self, operation: Operation) -> PlanOffer:
        """Return the offer for an interrupted operation: today's checks, and the secrets that its steps still need."""
        from hsmctl.screens.frame.plan_fixes import plan_fixes

        connection = self._session.connection
        connection.logins.forget_refused()
        with asking(Asking.DELETION | Asking.MISSED_KEY):
            await call(partial(ask_to_resume, connection, operation))
        self.secrets = await call(partial(PlanSecrets, connection, operation))
        plan = await call(partial(connection.operations.review, operation, self.secrets.playbook))
        return PlanOffer(
            plan,
            questions=await call(self.secrets.questions),
            fixes=await call(partial(plan_fixes, [plan], self._screen, self._verb)),
            cluster_name=self._cluster_name(plan),
            context=connection.context,
            step_overrides=self.secrets.playbook.step_overrides(operation),
        )

    async def accept(self, answers: Mapping[SecretQuestion, Secret]) -> RefusedAnswer | None:
        """Test the typed passwords; return the refused one, or None if all are accepted."""
        return await call(partial(self.secrets.accept, answers))

    async def run_fix(self, fix: PlanFix, show: Callable[[Status], None]) -> None:
        """Open the fix's form or plan on top of this one, and wait for the operation that it starts.

        A fix that is a screen closes the plan instead.
        """
        screen = self._screen
        if fix.command.noun:
            screen.app.screen.dismiss(None)
            screen.hsmctl_app.go(fix.command.name, screen.chosen_cluster)
            return
        earlier_workers = set(screen.app.workers)
        if fix.command is RESUME:
            operation = await call(partial(self._session.connection.operations.find_open, fix.arguments))
            cover = confirm_and_resume(screen, operation)
        else:
            cover = screen.runner.open_form(fix.command, fix.arguments, suggested=True)
        await cover.left.wait()
        started = [worker for worker in screen.app.workers if worker.group == _OPERATIONS]
        await self._show_progress_until_done(set(started) - earlier_workers, show)

    async def _show_progress_until_done(self, workers: Collection[Worker[Any]], show: Callable[[Status], None]) -> None:
        """Show the progress until these workers have ended. They go on if the plan is closed."""
        from hsmctl.screens.widgets.operation_strip import strip_lines

        ended = asyncio.ensure_future(_wait_for_workers(workers))
        while not ended.done():
            running = [run for run in self._session.fleet.runs if run.running]
            commands = self._screen.hsmctl_app.background_commands.titles
            show(partial(strip_lines, running, commands, self._session.connection.clock.now()))
            await asyncio.wait({ended}, timeout=1.0)


async def _wait_for_workers(workers: Collection[Worker[Any]]) -> None:
    for worker in workers:
        with suppress(WorkerError):  # the app is ending
            await worker.wait()


async def changes_allowed(session: ContextSession, window: WaitWindow) -> bool:
    """Return whether changes are allowed, and ask the user first if they are not.

    The ten minutes of an earlier permission may have ended while a window was open.
    """
    from hsmctl.screens.widgets.allow_window import AllowWindow

    if not session.arming.armed:
        await window.ask(AllowWindow(session.arming, context_name(session)))
    return session.arming.armed


def _start_in_background(app: SessionApp, change: Coroutine[None, None, RunningChange]) -> Worker[None]:
    """Apply a change in the background, whatever screen is shown. The messages about earlier ones leave."""
    app.clear_notifications()
    app.dismiss_results()
    applying = app.run_worker(_show_result(app, change), group=_OPERATIONS)
    allow_asking("continue the plan that you applied", applying)
    return applying


async def _show_result(app: SessionApp, change: Coroutine[None, None, RunningChange]) -> None:
    """Wait for the change and show its result. All screens then read their data again (`look_anew`)."""
    from hsmctl.screens.state.facts.change_notice import notice_of_run
    from hsmctl.screens.widgets.confirm_window import ConfirmWindow

    run = await change
    notice = notice_of_run(run)
    app.show_result(notice)
    if notice.lines and isinstance(app.screen, ConfirmWindow):  # it was the fix of a plan, which covers the result
        app.notify(notice.lines[0], title=notice.verdict, severity="warning", markup=False)
    app.look_anew()
