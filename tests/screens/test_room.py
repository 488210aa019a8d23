"""No screen or window cuts a sentence or a command while it has empty rows."""

from dataclasses import replace
from importlib import import_module
from pkgutil import iter_modules

import pytest
from support.initialization.empty_region import CONTEXT, UP, EmptyRegion
from support.screens.cut_text import cut_beside_empty_rows
from support.screens.first_start import first_start
from support.screens.operation_world import with_operation
from support.screens.stage import NEVER, opened, staged
from support.world import CLUSTER, HSMS, NOW, World, customer_ca
from support.world_faults import FAULTS, allow_new_hsms, healthy
from textual.screen import ModalScreen

from hsmctl.app.plan_secrets import SecretQuestion
from hsmctl.base.secret import Prompt, PromptKind
from hsmctl.base.settings.entries import TokenEntry
from hsmctl.change.rules.plan import Effect, Precondition, Step
from hsmctl.screens import widgets
from hsmctl.screens.frame.registry import _SCREENS
from hsmctl.screens.state.facts.running_change import RunningChange
from hsmctl.screens.widgets.allow_window import AllowWindow
from hsmctl.screens.widgets.approval_window import ApprovalWindow
from hsmctl.screens.widgets.confirm_window import ConfirmWindow
from hsmctl.screens.widgets.glyph import TextRole
from hsmctl.screens.widgets.new_password_window import NewPasswordWindow
from hsmctl.screens.widgets.password_window import PasswordWindow
from hsmctl.screens.widgets.result_window import ResultWindow
from hsmctl.screens.widgets.window import StepWindow, TextWindow
from hsmctl.sync.removing.holds import ClusterHolds

pytestmark = pytest.mark.extended

NAME = "payments-production-frankfurt"
WHERE = "payments-production/ap-southeast-2"
SENTENCE = "The auditors have asked us to keep every HSM of this cluster until their review of the last quarter is over"
USER = "settlement_batch_service_user"
LINES = [((f"{number}. {SENTENCE}", TextRole.PLAIN),) for number in range(9)]


class Tour:
    """Collects what is cut on each screen and window that it is shown."""

    def __init__(self):
        self.cuts = {}
        self.classes = set()

    async def look(self, stage, name):
        await stage.pilot.pause()
        await stage.pilot.pause()
        self.classes.add(type(stage.app.screen))
        if cut_rows := cut_beside_empty_rows(stage):
            self.cuts[name] = "\n".join(cut_rows)

    async def look_at_rows(self, stage, name, most=3):
        """Look at a screen with each of its first rows selected."""
        for row in range(max(1, min(most, len(stage.app.current_screen.table.rows.items)))):
            await stage.press("down" if row else "home")
            await self.look(stage, f"{name} {row}")

    async def look_at_window(self, stage, name, *keys):
        await stage.pilot.press(*keys)
        await stage.until(lambda: stage.app.screen.is_modal and not stage.app.screen.has_class("-cover"), name)
        await self.look(stage, name)
        await close_windows(stage)


async def close_windows(stage):
    while stage.app.screen.is_modal:
        await stage.pilot.press("escape")
    stage.app.clear_notifications()


async def visit_screens(tour, size, folder):
    """Show a cluster with a long name, a missing key, a blocked client, a hold and a failed change; then others."""
    world = with_operation(healthy(), CLUSTER)
    allow_new_hsms(world)
    world.plane.held[CLUSTER] = replace(world.plane.held[CLUSTER], tags={"Name": NAME})
    for fault in ("key-missing", "net-zone-detached"):
        FAULTS[fault](world)
    token = TokenEntry(name=f"{NAME}-offline-root", module="/opt/softhsm/libsofthsm2.so", label=NAME)
    connection = world.hsmctl(replace(world.context, tokens=(token,)), folder=folder)
    connection.use(ClusterHolds).put(CLUSTER, SENTENCE)
    async with staged(connection, size, every=NEVER) as stage:
        await stage.press("c")
        await stage.settle()
        for noun in sorted(_SCREENS.keys() - {"lab"}):
            stage.app.go(noun, stage.app.session.fleet.cluster(CLUSTER), HSMS[1] if noun == "hsm" else "")
            await stage.shows(noun)
            await stage.settle()
            await tour.look_at_rows(stage, noun)
    for fault in ("node-frozen", "user-missing"):
        world = healthy()
        FAULTS[fault](world)
        async with opened(world, world.context, size) as stage:
            await stage.press("c")
            for tab in "1246":
                await stage.press(tab)
                await stage.settle()
                await tour.look_at_rows(stage, f"{fault} on tab {tab}", 1)
    async with opened(size=size) as stage:
        for noun in ("lab", "overview", "sync", "key"):
            stage.app.go(noun, stage.app.session.fleet.cluster(CLUSTER))
            await stage.shows(noun)
            await stage.settle()
            await tour.look_at_rows(stage, f"{noun} in the lab", 1)
        stage.app.session.arming.arm()
        await tour.look_at_window(stage, "generate", "plus")
        await tour.look_at_window(stage, "details", "d")
        await tour.look_at_window(stage, "actions", "full_stop")
        await tour.look_at_window(stage, "help", "question_mark")
        await tour.look_at_window(stage, "palette", "ctrl+p")
        await stage.press("4", "m")
        await tour.look_at_rows(stage, "matrix", 1)
        await stage.enter("scale 32")
        await tour.look_at_window(stage, "growth")
        await stage.enter("hold")
        await tour.look_at_window(stage, "hold")


async def visit_wizard(tour, size, folder):
    """Show each step of a cluster that waits for its offline CA, and the form and plan of a new one."""
    region = EmptyRegion(folder)
    (folder / "ca.pem").write_text(customer_ca())
    region.run(*UP, "--trust-anchor", f"{folder}/ca.pem", "--csr-out", f"{folder}/orders.csr")
    async with staged(region.hsmctl(context=CONTEXT, folder=folder), size) as stage:
        await stage.press("I")
        await stage.settle()
        await tour.look_at_rows(stage, "wizard", 10)
        await stage.press("8")
        await stage.settle()
        await tour.look_at_rows(stage, "events")
    clients = tuple(replace(healthy().context.clients[0], name=name) for name in ("app1", "app2"))
    async with staged(EmptyRegion(folder).hsmctl(context=replace(CONTEXT, clients=clients)), size) as stage:
        stage.app.session.arming.arm()
        await stage.press("I")
        await tour.look_at_window(stage, "new cluster with a choice of hosts", "ctrl+j")
    typing_context = replace(CONTEXT, passwords={})
    async with staged(EmptyRegion(folder).hsmctl(context=typing_context, folder=folder / "new"), size) as stage:
        stage.app.session.arming.arm()
        await stage.press("I")
        await tour.look(stage, "empty wizard")
        await tour.look_at_window(stage, "new cluster", "ctrl+j")
        await stage.enter("up --sink file:admin.password")
        await tour.look_at_window(stage, "new cluster with a stored password")
        await stage.enter(f"up {NAME} --sink prompt --second-sink prompt")
        await tour.look_at_window(stage, "plan of a new cluster")


async def visit_windows(tour, size):
    async with opened(size=size) as stage:
        session = stage.app.session
        deletion = Step(action="delete-hsm", says=SENTENCE, effect=Effect.DESTROY, inputs={"hsm": HSMS[0]})
        plan = session.connection.plan("hsm", f"replace {HSMS[0]} and {HSMS[1]} of {NAME}", None, (deletion,) * 2)
        plan = replace(plan, warnings=(SENTENCE,))
        failed = Precondition(what=SENTENCE, holds=False, waiver="--allow-degraded", fix=SENTENCE)
        new_password = SecretQuestion(prompt=Prompt(PromptKind.NEW_PASSWORD, USER), is_new=True)
        windows = {
            "plan": ConfirmWindow(plan, where=WHERE),
            "refusal": ConfirmWindow(replace(plan, preconditions=(failed,)), where=WHERE),
            "new passwords": NewPasswordWindow([new_password], where=WHERE, verb="Apply", complaint=SENTENCE),
            "password": PasswordWindow(Prompt(PromptKind.PASSWORD, f"{USER} of {NAME}"), SENTENCE),
            "allow": AllowWindow(session.arming, WHERE),
            "approvals": ApprovalWindow(session, SENTENCE, print),
            "result": ResultWindow(SENTENCE, LINES * 2),
            "text": TextWindow(f"Next step: {NAME}", LINES * 2),
            "step": StepWindow(f"Next step: {NAME}", LINES, SENTENCE, print),
        }
        for name, window in windows.items():
            await stage.app.push_screen(window)
            await tour.look_at_window(stage, name)
        run = RunningChange(plan=replace(plan, title=SENTENCE), began=NOW)
        session._set_fleet(session.fleet._replace(runs=(run,)))
        await tour.look(stage, "running change")
        await tour.look_at_window(stage, "stop", "ctrl+x")
        await tour.look_at_window(stage, "quit", "q")


def window_classes():
    """Return the windows that can be opened. The cover of a wait has one short line."""
    modules = [import_module(f"{widgets.__name__}.{module.name}") for module in iter_modules(widgets.__path__)]
    classes = {value for module in modules for value in vars(module).values() if isinstance(value, type)}
    windows = {each for each in classes if issubclass(each, ModalScreen) and each.__module__.startswith("hsmctl")}
    return {window for window in windows if window.__name__ not in ("Window", "ReadingWindow", "WaitWindow")}


@pytest.mark.parametrize("size", [(80, 24), (120, 40)], ids=["80x24", "120x40"])
async def test_nothing_is_cut_beside_empty_rows(size, tmp_path):
    tour = Tour()
    await visit_screens(tour, size, tmp_path / "screens")
    await visit_wizard(tour, size, tmp_path)
    await visit_windows(tour, size)
    async with first_start(tmp_path, World(), size) as stage:
        await tour.look(stage, "first start")
    assert not tour.cuts, "\n".join(f"{name}:\n{rows}" for name, rows in tour.cuts.items())
    assert window_classes() <= tour.classes


async def test_a_cut_is_noticed():
    async with opened(size=(120, 40)) as stage:
        await stage.press("7")
        assert not cut_beside_empty_rows(stage)
        stage.app.current_screen.list_panel.entitle(SENTENCE * 2)
        await stage.pilot.pause()
        assert cut_beside_empty_rows(stage)
