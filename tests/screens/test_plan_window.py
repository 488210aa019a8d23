"""What a plan's window keeps in sight, and what it keeps of the typed text while passwords and fixes are tried."""

import re
from dataclasses import replace
from pathlib import Path

import pytest
from support.screens.stage import opened, staged
from support.world import ACCOUNT, CLUSTER, HSMS, NOW, REGION, World
from textual.widgets import Input

from hsmctl.app.plan_secrets import RefusedAnswer, SecretQuestion
from hsmctl.base.errors import PinRefused, UsageError
from hsmctl.base.secret import Prompt, PromptKind, Secret
from hsmctl.change.rules.plan import Effect, Plan, Precondition, Step
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.screens.state.commands.plan_offer import PlanOffer
from hsmctl.screens.state.words.plan_wording import PlanWording
from hsmctl.screens.widgets.confirm_window import ConfirmWindow, PlanActions, PlanReplaced
from hsmctl.screens.widgets.plan_text import cost_lines
from hsmctl.sync.removing.holds import ClusterHolds

pytestmark = pytest.mark.extended

CREATE = Step(action=ClusterAction.CREATE_HSM, says="create an HSM")
WAIT = Step(action=ClusterAction.WAIT_HSM, says="wait", effect=Effect.WAIT)
ADMIN = SecretQuestion(prompt=Prompt(PromptKind.PASSWORD, "admin"))
NEW = SecretQuestion(prompt=Prompt(PromptKind.NEW_PASSWORD, "bob"), is_new=True)


def _delete(hsm: str) -> Step:
    return Step(action=ClusterAction.DELETE_HSM, says=f"delete {hsm}", effect=Effect.DESTROY, inputs={"hsm": hsm})


def _plan(*steps: Step, **fields) -> Plan:
    return Plan(title="scale", region=REGION, account=ACCOUNT, made_at=NOW, cluster_id=CLUSTER, steps=steps, **fields)


async def test_cost_warnings_and_irreversible_steps_are_in_sight_once() -> None:
    priced = {"cost": "+1.60 USD per hour", "warnings": ("it is Friday",)}
    unlike = [replace(WAIT, action=f"wait-{number}") for number in range(30)]
    many = [step for number in range(30) for step in (_delete(f"hsm-{number}"), WAIT)]
    async with opened() as stage:
        for plan, final in (
            (_plan(CREATE, _delete("hsm-a"), **priced), "Step 2 cannot be undone"),
            (_plan(CREATE, _delete("hsm-a"), *unlike, **priced), "Step 2 cannot be undone: delete hsm-a"),
            (_plan(*many, **priced), "30 steps cannot be undone, for hsm-0, hsm-1, hsm-2 and 27 more"),
        ):
            await stage.app.push_screen(ConfirmWindow(plan))
            await stage.sees(final, "+1.60 USD", "It is Friday")
            await stage.pilot.pause()
            assert [stage.text.count(text) for text in ("cannot be undone", "+1.60 USD", "It is Friday")] == [1, 1, 1]
            numbers = [int(number) for number in re.findall(r"│ +(\d+) [A-Z▲]", stage.text)]
            assert numbers[:3] == [1, 2, 3][: len(plan.steps)]
            stage.app.screen.action_page(9)
            await stage.pilot.pause()
            await stage.sees(final, "hsm-")
            assert [stage.text.count(text) for text in ("cannot be undone", "+1.60 USD")] == [1, 1]
            await stage.app.pop_screen()


@pytest.mark.parametrize(
    ("steps", "cost"),
    [
        ((CREATE, CREATE), "2 more HSMs, billed by the hour"),
        ((_delete("a"),), "1 HSM no longer billed"),
        ((CREATE, _delete("a")), "1 more HSM, billed until the old one is deleted"),
    ],
)
def test_the_cost_is_named_without_a_price(steps, cost) -> None:
    [line] = cost_lines(PlanWording().plan(_plan(*steps)), 100)
    assert cost in line[-1][0]


async def test_the_box_and_a_wrong_password_cost_nothing_else_that_was_typed() -> None:
    unwell = Precondition(what="it is well", holds=False, waiver="--allow-degraded")
    plan = _plan(_delete(HSMS[0]), WAIT, preconditions=(unwell,))
    without_clients = replace(plan, steps=plan.steps[:1])
    tried, results = [], []

    async def accept(answers):
        tried.append(answers)
        if answers[NEW] == Secret("s"):
            return RefusedAnswer(question=NEW, error=UsageError("too short", "it has 1 character"))
        if answers[ADMIN] != Secret("right"):
            return RefusedAnswer(question=ADMIN, error=PinRefused("admin", "wrong"))
        return None

    window = ConfirmWindow(
        PlanOffer(plan, without_clients, (ADMIN, NEW)), actions=PlanActions(accept=accept, run_fix=None)
    )
    async with opened() as stage:
        await stage.app.push_screen(window, results.append)
        await stage.pilot.press("w")
        for field, text in zip(window.query(Input), ("why", HSMS[0][-6:], "wrong"), strict=True):
            field.value = text
        await stage.pilot.press("up", "space")
        await stage.sees("[ ] Update the client hosts", "Next you type 1 new password", "Continue")
        await stage.pilot.press("ctrl+j", "escape")
        await stage.misses("New password of bob")
        await stage.pilot.press("ctrl+j")
        await stage.sees("New password of bob")
        await stage.pilot.press("a", "enter", "b", "enter")
        await stage.sees("The two entries of the new password of bob differ")
        assert not tried
        await stage.pilot.press("s", "enter", "s", "enter")
        await stage.sees("New password of bob", "Too short")
        await stage.pilot.press("x", "enter", "x", "enter")
        await stage.sees("The password of admin was refused (1 failed login here)")
        assert "Next you type" not in stage.text
        assert [field.value for field in window.query(Input)] == ["why", HSMS[0][-6:], ""]
        await stage.pilot.press("enter", *"right")
        assert "right" not in stage.text
        await stage.pilot.press("enter")
        await stage.until(lambda: results, "the answer")
    assert tried[-1][NEW] == Secret("x")
    assert len(tried) == 3
    assert results == [without_clients.with_waivers({"--allow-degraded": "why"})]


async def test_no_key_in_the_border_of_a_long_waived_plan_is_cut() -> None:
    unwell = Precondition(what="it is well", holds=False, waiver="--allow-degraded")
    unlike = [replace(WAIT, action=f"wait-{number}") for number in range(30)]
    plan = _plan(_delete(HSMS[0]), *unlike, preconditions=(unwell,))
    actions = PlanActions(accept=None, run_fix=None, check_again=print)
    async with opened() as stage:
        await stage.app.push_screen(ConfirmWindow(PlanOffer(plan, None, (NEW,)), actions=actions))
        await stage.pilot.press("w")
        await stage.sees_line("▼ more", "enter/^j continue", "^r check again", "pgup pgdn scroll", "esc cancel")


async def test_the_fix_of_a_failed_check_has_its_own_plan_and_leads_back(tmp_path: Path) -> None:
    world = World()
    cluster = world.plane.held[CLUSTER]
    world.plane.held[CLUSTER] = replace(cluster, hsms=cluster.hsms[:2])
    async with staged(world.hsmctl(folder=tmp_path), (100, 40)) as stage:
        stage.app.session.arming.arm()
        await stage.press("2")
        await stage.pilot.press("ctrl+d")
        await stage.sees("1 ACTIVE HSM would remain", " f  Add HSM")
        await stage.pilot.press("w")
        stage.app.screen.query_one("#typed", Input).value = HSMS[0][-6:]
        await stage.pilot.press("ctrl+f")
        await stage.sees("Add 1 HSM to")
        assert len(world.plane.held[CLUSTER].hsms) == 2
        await stage.pilot.press("ctrl+j")
        await stage.sees("Checked again", "matches")
        await stage.misses("would remain")
        assert len(world.plane.held[CLUSTER].hsms) == 3


async def test_a_plan_is_checked_again_with_a_key(tmp_path: Path) -> None:
    connection = World().hsmctl(folder=tmp_path)
    connection.use(ClusterHolds).put(CLUSTER, "keys differ")
    async with staged(connection, (100, 40)) as stage:
        stage.app.session.arming.arm()
        await stage.press("2")
        await stage.pilot.press("ctrl+d")
        await stage.sees("cannot be waived", " f  Release")
        connection.use(ClusterHolds).release(CLUSTER, "they agree")
        await stage.pilot.press("r")
        await stage.sees("Checked again: all checks passed", "to confirm")


async def test_a_plan_is_not_applied_after_the_ten_minutes_have_ended(tmp_path: Path) -> None:
    world = World()
    async with staged(world.hsmctl(folder=tmp_path), (120, 40)) as stage:
        await stage.enter("arm")
        await stage.press("enter")
        await stage.enter("add")
        await stage.sees("Create an HSM")
        world.clock.sleep(601)
        await stage.pilot.press("ctrl+j")
        await stage.sees("Allow changes for 10 min?")
        await stage.press("escape")
        await stage.settle()
        assert world.journal.written == []
        assert len(world.plane.held[CLUSTER].hsms) == len(HSMS)


async def test_a_check_that_was_made_in_part_does_not_count_as_passed() -> None:
    checks = (
        Precondition(what="it is well", holds=True),
        Precondition(what="no key is lost", holds=True, unknown=True),
    )
    async with opened() as stage:
        await stage.app.push_screen(ConfirmWindow(_plan(CREATE, preconditions=checks)))
        await stage.sees("✓ 1 safety check passed", "? 1 check made only in part")
        stage.app.screen.post_message(PlanReplaced(PlanOffer(_plan(CREATE, preconditions=checks))))
        await stage.sees("Checked again: no check failed")
