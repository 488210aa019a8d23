"""Make a change: plan it on a thread, show the plan, ask for confirmation, apply it."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any

from hsmctl.screens.state.background_threads import call
from hsmctl.screens.state.capitals import capital
from hsmctl.screens.state.hints import error_text
from hsmctl.screens.state.session_group import context_name

from hsmctl.app.plans import client_choice, with_warnings
from hsmctl.base.errors import HsmctlError
from hsmctl.change.rules.operation import Operation, StepState
from hsmctl.change.rules.plan import Plan

if TYPE_CHECKING:
    from hsmctl.screens.state.context_session import ContextSession
    from hsmctl.screens.state.running_change import RunningChange
    from hsmctl.screens.views.base_screen import BaseScreen
    from hsmctl.screens.views.session_app import SessionApp
    from hsmctl.screens.widgets.wait_window import WaitWindow

PLAN_SECONDS = 300.0
"""Time limit for making a plan, which reads safety checks from AWS and HSMs and may list all keys twice."""
CANCELLED = "cancelled; nothing was changed"


def plan_and_apply(screen: BaseScreen, make: Callable[[], Plan]) -> None:
    """Make a plan in the background, ask for confirmation, and apply it."""
    cover_and_run(screen, lambda window: confirm_and_apply(screen, window, make))


def confirm_and_resume(screen: BaseScreen, operation: Operation) -> None:
    """Show the plan of an interrupted operation and resume it if confirmed. Only unfinished steps count."""
    cover_and_run(screen, lambda window: _confirm_and_resume(screen, window, operation))


def cover_and_run(screen: BaseScreen, change: Callable[[WaitWindow], Coroutine[Any, Any, object]]) -> None:
    """Cover the screen at once, so that the next keys reach the windows of the change, and run the change."""
    from hsmctl.screens.widgets.wait_window import WaitWindow

    window = WaitWindow()
    screen.app.push_screen(window)
    run_covered(screen, window, change)


def run_covered(
    screen: BaseScreen, window: WaitWindow, change: Callable[[WaitWindow], Coroutine[Any, Any, object]]
) -> None:
    """Run a change in the background, and uncover the screen at its end."""

    async def run() -> None:
        try:
            await change(window)
        except HsmctlError as error:
            screen.warn(error_text(error))
        finally:
            window.leave()

    screen.run_worker(run(), group="plan", exclusive=True, description="")


async def confirm_and_apply(
    screen: BaseScreen, window: WaitWindow, make: Callable[[], Plan], command: str = ""
) -> bool:
    """Make a plan with warnings about other activity, ask for confirmation, and apply it.

    `command` is the shell command that makes the plan. Returns whether it was confirmed.
    """
    connection = screen.session.connection

    def checked_plans() -> list[Plan]:
        plan = with_warnings(connection, make())
        plans = [plan]
        if choice := client_choice(connection, plan):
            plans = [choice.updating]
            if choice.updating != choice.leaving_alone:
                plans.append(choice.leaving_alone)
        return [connection.operations.with_preconditions(variant) for variant in plans]

    try:
        plans = await window.wait(call(checked_plans, seconds=PLAN_SECONDS))
    except HsmctlError as error:
        screen.warn(error_text(error))
        return False
    if plans and not (plans[0].steps or plans[0].unmet):
        screen.notify("Nothing to change")
        return True
    confirmed = None
    if plans:
        confirmed = await _confirmed_plan(screen, window, plans, command)
    if confirmed is None or not await changes_allowed(screen.session, window):
        screen.notify(CANCELLED)
        return False
    screen.table.select_next_new()
    _start(screen.hsmctl_app, screen.session.apply(confirmed))
    return True


async def _confirmed_plan(screen: BaseScreen, window: WaitWindow, plans: Sequence[Plan], command: str) -> Plan | None:
    """Ask for confirmation. Of two plans the first updates the client hosts, and a box switches between them."""
    from hsmctl.screens.widgets.confirm_window import ClientBox, ConfirmWindow

    cluster = None
    if plans[0].cluster_id:
        cluster = screen.session.fleet.cluster(plans[0].cluster_id)
    confirm_window = partial(ConfirmWindow, cluster=cluster, where=context_name(screen.session))
    if len(plans) == 1:
        return await window.ask(confirm_window(plans[0], command=command))
    box = ClientBox()
    while True:
        plan = plans[0] if box.ticked else plans[1]
        option = "--update-clients" if box.ticked else "--no-update-clients"
        shown = confirm_window(plan, command=command and f"{command} {option}", box=box)
        confirmed = await window.ask(shown)
        if not shown.box_toggled:
            return confirmed
        box = ClientBox(ticked=not box.ticked, focused=True)


async def _confirm_and_resume(screen: BaseScreen, window: WaitWindow, operation: Operation) -> None:
    from hsmctl.screens.widgets.confirm_window import ConfirmWindow

    done = {step.number for step in operation.steps if step.state is StepState.DONE}
    confirmed = await window.ask(
        ConfirmWindow(operation.plan, operation.target, done, where=context_name(screen.session))
    )
    if confirmed is None or not await changes_allowed(screen.session, window):
        screen.notify(CANCELLED)
    else:
        _start(screen.hsmctl_app, screen.session.resume(operation))


async def changes_allowed(session: ContextSession, window: WaitWindow) -> bool:
    """Ask whether changes are allowed, unless they are: the ten minutes may have ended while a window was open."""
    from hsmctl.screens.widgets.allow_window import AllowWindow

    if not session.arming.armed:
        await window.ask(AllowWindow(session.arming, context_name(session)))
    return session.arming.armed


def _start(app: SessionApp, change: Coroutine[None, None, RunningChange]) -> None:
    """Apply a change in the background, whatever screen is shown."""
    app.run_worker(_show_result(app, change), group="operation")
    app.notify("started; :operation shows the progress")


async def _show_result(app: SessionApp, change: Coroutine[None, None, RunningChange]) -> None:
    run = await change
    result = "done"
    if run.error is not None:
        result = error_text(run.error)
    if run.risk:
        result = f"{run.risk}. {capital(result)}"
    if run.error is not None or run.risk:
        app.notify(result, title=run.plan.title, severity="error", markup=False, timeout=15)
    else:
        app.notify(result, title=run.plan.title, markup=False)
    app.look_anew()
