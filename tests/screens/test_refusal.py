"""A plan with failed checks shows one reason and one way on, and its keys do what its last line says."""

from dataclasses import replace
from datetime import timedelta

import pytest
from support.screens.stage import opened
from support.world import ACCOUNT, CLUSTER, HSMS, NOW, REGION, World
from textual.widgets import Input

from hsmctl.base.command import Command, join_text
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.plan import Effect, Plan, Precondition, Step
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.screens.state.commands.command_list import ADD
from hsmctl.screens.state.commands.plan_offer import PlanFix, PlanOffer
from hsmctl.screens.state.words.plan_wording import PlanWording, with_fix_key
from hsmctl.screens.widgets.confirm_window import ConfirmWindow, PlanActions
from hsmctl.screens.widgets.plan_text import extent_heading
from hsmctl.screens.widgets.refusal import Refusal
from hsmctl.screens.widgets.tab_order import is_details
from hsmctl.screens.widgets.window import TOO_EARLY
from hsmctl.sync.rules.removing.last_copy import RemovalRisks, _ways_to_list

pytestmark = pytest.mark.extended

ADD_HSM = Command("hsm add", cluster=CLUSTER)
FIX = PlanFix("Add HSMs", ADD, "", ADD_HSM)
SIZE = Precondition(what="two HSMs remain", holds=False, waiver="--allow-outage", fix="add an HSM first: " + ADD_HSM)
ZONES = Precondition(what="two AZs remain", holds=False, waiver="--allow-single-az")
LOSS = Precondition(what="no last copy is lost", holds=False, waiver="--allow-last-copy", key=SafetyCheck.LAST_COPY)
HOLD = Precondition(what="there is no hold", holds=False)
PARTIAL = Precondition(what="every client reaches another HSM", holds=True, unknown=True)
PASSED = Precondition(what="it is well", holds=True)
DELETE = Step(action=ClusterAction.DELETE_HSM, says="delete the HSM", effect=Effect.DESTROY, inputs={"hsm": HSMS[0]})
CREATE = Step(action=ClusterAction.CREATE_HSM, says="create an HSM")


def plan_with(*checks):
    return Plan(
        title="remove",
        region=REGION,
        account=ACCOUNT,
        made_at=NOW,
        cluster_id=CLUSTER,
        steps=(DELETE,),
        preconditions=checks,
    )


async def open_window(stage, *checks):
    """Show a plan with these checks, and return the list of the fixes that it has run."""
    fixes_run = []

    async def run_fix(fix, _):
        fixes_run.append(fix)

    offer = PlanOffer(plan_with(*checks), fixes={SIZE.fix: FIX})
    await stage.app.push_screen(ConfirmWindow(offer, actions=PlanActions(accept=None, run_fix=run_fix)))
    await stage.sees("esc cancel")
    return fixes_run


@pytest.mark.parametrize(
    ("checks", "shown"), [((SIZE, LOSS, HOLD), HOLD), ((SIZE, ZONES, LOSS), LOSS), ((ZONES, SIZE), ZONES)]
)
def test_the_gravest_check_is_shown(checks, shown):
    assert Refusal(checks, {}).shown is shown


@pytest.mark.parametrize(("checks", "is_said"), [((HOLD, SIZE), True), ((ZONES, SIZE), False), ((HOLD, HOLD), False)])
def test_a_check_says_if_another_keeps_it_from_being_waived(checks, is_said):
    refusal = Refusal(checks, {})
    refusal.move(1)
    shown = "".join(text for line in refusal.lines(PlanWording(), 80) for text, _ in line)
    assert ("can be waived only after check 1 passes" in shown) is is_said


async def test_a_refusal_has_one_check_and_no_field_until_the_operator_waives():
    async with opened() as stage:
        await open_window(stage, SIZE, ZONES, LOSS, PARTIAL)
        await stage.sees("No last copy is lost", "Failed check 1 of 3", "? Every client reaches another HSM")
        assert "remain" not in stage.text
        assert not stage.app.screen.query(Input)
        await stage.pilot.press("up")
        await stage.sees("Two AZs remain", "Failed check 3 of 3")
        assert "last copy" not in stage.text
        await stage.pilot.press("w")
        await stage.sees("Two HSMs remain", "Two AZs remain", "No last copy is lost", "? Every client reaches")
        assert stage.text.count("Reason to") == 3


async def test_a_fix_with_a_key_has_its_command_only_in_the_details_and_on_y():
    async with opened() as stage:
        await open_window(stage, SIZE)
        await stage.sees("Next: add an HSM first", " f  Add HSMs")
        assert "hsmctl hsm" not in stage.text
        await stage.pilot.press("Y")
        await stage.until(lambda: stage.app.clipboard == ADD_HSM, "the copied command")
        assert "To type a reason" not in stage.text
        await stage.pilot.press("tab", "tab", "enter")
        await stage.sees_line("Fix", ADD_HSM)


@pytest.mark.parametrize(
    ("advice", "shown"),
    [
        (ADD_HSM, ""),
        ("add one: " + ADD_HSM + ", or wait", "add one, or wait"),
        ("first run " + ADD_HSM, 'first run "Add HSMs" (f)'),
    ],
)
def test_advice_is_a_sentence_without_its_command(advice, shown):
    assert with_fix_key(advice, ADD_HSM, FIX.title) == shown


async def test_letters_that_miss_the_field_for_a_reason_run_nothing():
    async with opened() as stage:
        fixes_run = await open_window(stage, SIZE)
        await stage.pilot.press("w", "tab", "tab", *"for")
        await stage.sees("The cursor is in no field")
        assert not fixes_run
        await stage.press("ctrl+f")
        assert fixes_run == [FIX]


@pytest.mark.parametrize("checks", [(PASSED,), (PASSED, SIZE), (PASSED, SIZE, ZONES)])
async def test_tab_leads_where_the_last_line_says(checks):
    async with opened(World()) as stage:
        await open_window(stage, *checks)
        for _ in range(5):
            promises_details = "tab details" in stage.text
            await stage.pilot.press("tab")
            assert is_details(stage.app.focused) is promises_details


async def test_the_last_line_names_the_arrow_where_that_leads_to_the_details():
    async with opened() as stage:
        await open_window(stage, PASSED)
        await stage.sees("↑ details")
        await stage.pilot.press("up")
        assert is_details(stage.app.focused)


async def test_the_last_line_does_not_name_an_arrow_that_shows_another_check():
    async with opened() as stage:
        await open_window(stage, PASSED, SIZE, ZONES)
        await stage.pilot.press("shift+tab")
        await stage.sees("tab buttons")


@pytest.mark.parametrize(
    ("step", "keys", "is_applied"),
    [
        (CREATE, ("tab", "enter"), True),
        (CREATE, ("shift+tab", "enter"), False),
        (DELETE, (*HSMS[0][-6:], "tab", "tab", "enter"), True),
        (DELETE, (*HSMS[0][-6:], "shift+tab", "enter"), False),
    ],
)
async def test_tab_leads_on_to_apply_and_shift_tab_back_to_the_details(step, keys, is_applied):
    answers = []
    async with opened() as stage:
        plan = replace(plan_with(PASSED), steps=(step,))
        await stage.app.push_screen(ConfirmWindow(plan), answers.append)
        await stage.sees("esc cancel")
        await stage.pilot.press(*keys)
        assert answers == ([plan] if is_applied else [])


@pytest.mark.parametrize("in_lab", [False, True])
def test_the_time_of_a_plan_in_the_lab_is_named_as_that_of_aws(in_lab):
    plan = replace(plan_with(), steps=(replace(DELETE, usual=timedelta(minutes=5)),) * 2)
    shown = "".join(text for text, _ in extent_heading("Steps", plan, 80, in_lab=in_lab))
    assert ("min on AWS" in shown) is in_lab


async def test_enter_never_waives():
    async with opened() as stage:
        window = ConfirmWindow(plan_with(SIZE))
        await stage.app.push_screen(window)
        await stage.pilot.press("enter", "ctrl+j")
        await stage.sees("Not applied: a safety check has failed")
        assert not window.query(Input)
        assert window.query_one("#waive") not in window.focus_chain
        await stage.pilot.click("#waive")
        await stage.sees("Reason to")


async def test_a_key_that_was_typed_ahead_does_not_begin_a_waiver():
    async with opened() as stage:
        stage.app.key_queue.reaction_seconds = 60.0
        await open_window(stage, SIZE)
        await stage.pilot.press("w")
        await stage.sees(TOO_EARLY)
        assert not stage.app.screen.query(Input)


def test_a_window_says_how_to_be_asked_for_a_password_again():
    fix = join_text(", or ", _ways_to_list(RemovalRisks(asks_for_passwords=True)))
    assert PlanWording().check(replace(LOSS, fix=fix)).fix == "close this, begin again and type the passwords"
