"""A plan of any length can be read in its window, and the buttons stay visible."""

from dataclasses import replace
from datetime import timedelta

import pytest
from support.screens.stage import opened
from support.world import ACCOUNT, CLUSTER, NOW, REGION
from textual.events import Key
from textual.widgets import Button

from hsmctl.base.errors import Denied
from hsmctl.change.rules.plan import Effect, Plan, Precondition, Step
from hsmctl.cli.confirmation import Confirmation
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.screens.widgets.confirm_window import ConfirmWindow, deleted_name

pytestmark = pytest.mark.extended

LONG = Plan(
    title="scale",
    region=REGION,
    account=ACCOUNT,
    made_at=NOW,
    cluster_id=CLUSTER,
    preconditions=(Precondition(what="nobody joins", holds=False, why="one does", fix="wait"),),
    steps=(
        Step(action=ClusterAction.CREATE_HSM, says="create an HSM", usual=timedelta(minutes=6)),
        Step(action=ClusterAction.WRITE_SECRET, says=f"put the password into file {'deep/' * 8}admin.pw and read it"),
        *(Step(action=f"wait-{number}", says=f"wait for HSM {number}") for number in range(30)),
    ),
)


async def test_the_answers_are_there_and_the_rest_is_a_page_away() -> None:
    async with opened() as stage:
        stage.app.push_screen(ConfirmWindow(LONG, done={1}))
        await stage.sees("► What happens")
        await stage.pilot.press("tab", "enter")
        await stage.sees("1 failed check cannot be waived", "Cancel", "pgup pgdn scroll")
        await stage.sees_line("1 Create an HSM", "✓ done")
        await stage.misses("Wait for HSM 29")
        for _ in range(4):
            await stage.pilot.press("pagedown")
        await stage.sees_line("32 Wait for HSM 29")
        window = stage.app.screen
        assert all(window.region.contains_region(button.region) for button in window.query(Button))


async def test_a_step_goes_on_below_where_it_began() -> None:
    async with opened() as stage:
        stage.app.push_screen(ConfirmWindow(replace(LONG, preconditions=())))
        await stage.sees_line("2 Put the password into file")
        assert stage.line("admin.pw").startswith("│  " + " " * 3)


async def test_what_cannot_be_undone_and_the_whole_fingerprint_stay_in_sight() -> None:
    ca = Precondition.to_compare("the CA is CN=Root", f"{'0123' * 15}beef")
    halves = (
        Step(action=ClusterAction.DELETE_CLUSTER, says=f"delete the {half} key", effect=Effect.DESTROY)
        for half in ("private", "public")
    )
    async with opened() as stage:
        stage.app.push_screen(ConfirmWindow(replace(LONG, preconditions=(ca,), steps=(*LONG.steps, *halves))))
        await stage.sees(
            "1 Create an HSM",
            "Step 33 cannot be undone: delete the private key",
            "Step 34 cannot be undone: delete the public key",
            "CN=Root",
            "beef",
        )
        assert stage.text.count("0123") == 15
        lines = stage.text.splitlines()
        line_above = lines[lines.index(stage.line("Step 33 cannot be undone: delete the private key")) - 1]
        assert "─" * 40 in line_above


async def test_the_submit_key_applies_a_plan_only_once_it_could_be_seen() -> None:
    answers: list[Plan | None] = []
    plan, early = replace(LONG, preconditions=()), Key("ctrl+j", None)
    async with opened() as stage:
        await stage.app.push_screen(ConfirmWindow(plan), answers.append)
        stage.app.post_message(early)
        await stage.sees("^j apply")
        await stage.pilot.pause()
        assert not answers
        await stage.pilot.press("ctrl+j")
        await stage.until(lambda: answers == [plan], "the answer")


def test_an_hsm_is_confirmed_by_the_end_of_its_id_or_of_its_clusters_here_and_on_the_command_line() -> None:
    delete = Step(action=ClusterAction.DELETE_HSM, says="", effect=Effect.DESTROY, inputs={"hsm": "hsm-abcdefghijk"})
    plan = replace(LONG, preconditions=(), steps=(delete,))
    for typed in (plan.confirmation, "fghijk", "hsm-abcdefghijk"):
        Confirmation("remove it", plan.confirmation, typed, ids=plan.confirming_ids).obtain()
    two = replace(plan, steps=(delete, replace(delete, inputs={"hsm": "hsm-bbbbbbbbbbb"})))
    for refused, typed in ((plan, "ghijk"), (plan, ""), (two, "fghijk")):
        with pytest.raises(Denied):
            Confirmation("remove it", refused.confirmation, typed, ids=refused.confirming_ids).obtain()


def test_a_plan_that_deletes_nothing_can_need_the_end_of_the_id() -> None:
    assert deleted_name(LONG) == ""
    assert deleted_name(replace(LONG, confirmed_by=LONG.confirmation)) == CLUSTER
    assert deleted_name(replace(LONG, cluster_id=None, subject="orders", confirmed_by="orders")) == ""
