"""A key that is pressed before its list, check or window is ready has its effect, or says why not."""

import asyncio
import random
import threading
import time
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest
from support.screens.late_answers import LateAnswers
from support.screens.stage import NEVER, PATIENCE, opened, staged
from support.world import CLUSTER, HSMS, World, aes, lab_context, three_hsms
from support.world_faults import FAULTS, USER, allow_new_hsms, healthy
from textual.events import Key
from textual.keys import key_to_character

from hsmctl.aws.cluster import HsmState
from hsmctl.base.secret import Prompt, PromptKind, Secret
from hsmctl.screens.state.facts.fleet_state import FleetState
from hsmctl.screens.state.facts.sync_check import SyncCheck
from hsmctl.screens.state.verdicts.cluster_problems import worst_hsms_first
from hsmctl.screens.views.key import screen as key_screen
from hsmctl.screens.widgets.confirm_window import ConfirmWindow
from hsmctl.screens.widgets.password_window import PasswordWindow
from hsmctl.screens.widgets.theme import COVER
from hsmctl.screens.widgets.window import busy_workers
from hsmctl.status.rules.problem import Problem, StatusSeverity, StatusTopic
from hsmctl.status.status import StatusChecks, StatusOptions

pytestmark = pytest.mark.extended

JOBS = {
    "delete a key": ("lab", "3 down down ctrl+d", "key-2", "ConfirmWindow"),
    "disable a key that was searched": (
        "lab",
        "3 slash k e y enter down colon d i s a b l e enter",
        "key-1",
        "ConfirmWindow",
    ),
    "inject a fault": ("lab", "L down colon i n j e c t space n o d e - f r o z e n enter", HSMS[1], "LabScreen"),
    "add an HSM": ("lab", "1 colon a d d enter", CLUSTER, "ConfirmWindow"),
    "replace an HSM": ("lab", "2 down X", HSMS[1], "ConfirmWindow"),
    "generate a key": ("lab", "3 down plus", "key-1", "FormWindow"),
    "restore a backup": ("lab", "7 down N", "backup-q2w3e4r5t6y", "FormWindow"),
    "see why a removal is refused": ("prod", "2 ctrl+d down", HSMS[1], "ConfirmWindow"),
    "repair a missing key": ("prod", "c 4 f", "db-kek", "ConfirmWindow"),
    "find a missing key": ("prod", "c 4 d", "db-kek", "ResultWindow"),
    "read a client's path": ("prod", "5 h d", HSMS[1], "ResultWindow"),
    "delete a user": ("prod", "6 down ctrl+d", USER, "FormWindow"),
    "remove an HSM of the second cluster": ("both", "down 2 end ctrl+d", HSMS[2], "ConfirmWindow"),
}
"""The contexts that are open, the keys from the start of the UI, and the object and window on which they end."""


def type_ahead(stage, *keys, at=None):
    """Send keys without waiting for any of them."""
    for key in keys:
        event = Key("minus" if key == "-" else key, key_to_character(key))
        event.time = at or event.time
        stage.app.post_message(event)


async def come_to_rest(stage):
    def is_resting():
        awaits_window = stage.app.screen.has_class(COVER)  # the cover comes before its worker
        return not (busy_workers(stage.app) or stage.app.key_queue.has_keys or awaits_window)

    await stage.pilot.pause()
    while not is_resting():
        await stage.until(is_resting, "the end of all work")
        await stage.pilot.pause()


def lab_with_keys():
    return World([aes(f"key-{number}") for number in range(5)])


async def play(job, folder, seed=None):
    """Return where a job ends. With a seed, answers come late and no key waits."""
    contexts, keys, _, _ = JOBS[job]
    lab = lab_with_keys()
    prod = healthy()
    allow_new_hsms(prod)
    FAULTS["key-missing"](prod)
    if contexts == "both":
        other = replace(lab.plane.held.pop(CLUSTER), cluster_id="cluster-aaaaaaaaaaa", tags={"Name": "a-first"})
        lab.plane.held[other.cluster_id] = other
    connections = {"lab": lab.hsmctl(lab_context(), folder=folder), "prod": prod.hsmctl(prod.context, folder=folder)}
    first, *others = connections.values() if contexts == "both" else (connections[contexts],)
    for connection in (first, *others):
        LateAnswers(seed or 0, failing=0.0, delays=(0.0, 0.0, 0.01, 0.05) if seed else (0.0,)).delay(connection)
    async with staged(first, (120, 40), settled=False, others=others, start_on="overview", every=NEVER) as stage:
        stage.app.key_queue.list_seconds = PATIENCE
        for session in stage.app.sessions.members:
            session.arming.arm()
        if seed:
            stage.app.key_queue.reaction_seconds = 0.4
            type_ahead(stage, *keys.split(), at=time.monotonic() - 1)
        else:
            for key in keys.split():
                await come_to_rest(stage)
                type_ahead(stage, key)
        await come_to_rest(stage)
        screen = stage.app.current_screen
        window = stage.app.screen
        plan = None
        if isinstance(window, ConfirmWindow):
            plan = window.plan.title, [step.says for step in window.plan.steps]
        faults = [(fault.name, fault.hsm) for fault in lab.faults.known]
        cluster_id = screen.cluster and screen.cluster.cluster_id
        return screen.selected_id, type(window).__name__, screen.noun, cluster_id, plan, faults


@pytest.mark.parametrize("job", JOBS)
async def test_a_job_ends_the_same_with_late_answers_and_without_waiting(job, tmp_path):
    slowly = await play(job, tmp_path / "slowly")
    assert slowly[:2] == JOBS[job][2:]
    for seed in random.Random(job).sample(range(1, 1000), 2):
        assert await play(job, tmp_path / str(seed), seed) == slowly


def hsm_order_during_a_check(cluster, waiting_for, *problems):
    check = SyncCheck(running=True, waiting_for=frozenset(waiting_for))
    (status,) = World().hsmctl().use(StatusChecks).read_statuses(StatusOptions())
    fleet = FleetState("", "", clusters=(cluster,), checks={CLUSTER: check}, statuses={CLUSTER: status})
    fleet = fleet._replace(problems={CLUSTER: problems})
    return [hsm.hsm_id for hsm in worst_hsms_first(cluster, fleet)]


@pytest.mark.parametrize("late_id", HSMS)
def test_an_hsm_that_answers_a_check_late_keeps_its_row(late_id):
    assert hsm_order_during_a_check(three_hsms(), {late_id}) == list(HSMS)


def test_an_hsm_that_is_being_created_stays_first_during_a_check():
    *others, last = three_hsms().hsms
    cluster = replace(three_hsms(), hsms=(*others, replace(last, state=HsmState.CREATE_IN_PROGRESS)))
    assert hsm_order_during_a_check(cluster, {HSMS[1]}) == [HSMS[2], HSMS[0], HSMS[1]]


def test_an_hsm_with_a_pending_problem_stays_first_during_a_check():
    problem = Problem(topic=StatusTopic.KEYS, severity=StatusSeverity.PENDING, brief="", says="", hsms=(HSMS[2],))
    assert hsm_order_during_a_check(three_hsms(), {HSMS[1]}, problem) == [HSMS[2], HSMS[0], HSMS[1]]


@asynccontextmanager
async def keys_are_late(monkeypatch):
    """Open the UI; the list of keys does not come until the event is set."""
    may_answer = threading.Event()
    list_keys = key_screen.list_keys

    def list_late(*arguments):
        may_answer.wait(PATIENCE)
        return list_keys(*arguments)

    monkeypatch.setattr(key_screen, "list_keys", list_late)
    async with opened(lab_with_keys()) as stage:
        stage.app.session.arming.arm()
        try:
            yield stage, may_answer
        finally:
            may_answer.set()


async def test_a_movement_that_waits_too_long_is_refused_with_the_keys_after_it(monkeypatch):
    async with keys_are_late(monkeypatch) as (stage, may_answer):
        stage.app.key_queue.list_seconds = 0.0
        type_ahead(stage, "3", "down", "down", "ctrl+d", at=time.monotonic())
        await stage.sees("The list is still being read, so the keys were ignored")
        may_answer.set()
        await come_to_rest(stage)
        assert stage.app.screen is stage.app.current_screen
        assert stage.app.current_screen.selected_id == "key-0"


async def test_a_command_that_waits_too_long_says_that_it_has_no_row(monkeypatch):
    async with keys_are_late(monkeypatch) as (stage, _):
        stage.app.key_queue.list_seconds = 0.0
        type_ahead(stage, "3", "U")
        await stage.sees("no key is selected")


async def test_escape_ends_the_wait_for_a_list(monkeypatch):
    async with keys_are_late(monkeypatch) as (stage, _):
        stage.app.key_queue.list_seconds = PATIENCE
        type_ahead(stage, "3", "down")
        await stage.sees("Waiting for the list; esc cancels")
        type_ahead(stage, "escape", at=time.monotonic() + 1)
        await stage.sees("the keys were ignored")
        await stage.shows("overview")


@pytest.mark.parametrize("key", ["4", "plus", "question_mark"])
async def test_a_key_that_needs_no_row_does_not_wait_for_the_list(key, monkeypatch):
    async with keys_are_late(monkeypatch) as (stage, _):
        stage.app.key_queue.list_seconds = NEVER
        type_ahead(stage, "3")
        await stage.sees("Reading the keys")
        keys_screen = stage.app.screen
        type_ahead(stage, key)
        await stage.until(lambda: stage.app.screen is not keys_screen, "another screen")


async def test_a_key_for_rows_that_are_on_the_screen_does_not_wait_for_the_rest():
    async with opened(lab_with_keys()) as stage:
        await stage.press("3")
        await stage.settle()
        stage.app.key_queue.list_seconds = NEVER
        screen = stage.app.current_screen
        rest_is_read = asyncio.Event()
        screen.run_worker(rest_is_read.wait)
        screen.table.begin_first_reading()
        type_ahead(stage, "down")
        await stage.until(lambda: screen.selected_id == "key-1", "the second key")


@pytest.mark.parametrize(("pause", "typed"), [(0.5, ""), (5.0, "horse")])
async def test_keys_that_were_typed_ahead_never_enter_a_password(pause, typed):
    answers = []
    async with opened() as stage:
        stage.app.key_queue.reaction_seconds = 0.4
        before = time.monotonic()
        window = PasswordWindow(Prompt(PromptKind.PASSWORD, USER), "read the keys")
        await stage.app.push_screen(window, answers.append)
        await stage.sees("Password of")
        shown_at = stage.app.key_queue._shown_at
        type_ahead(stage, "4", "5", at=before)
        await stage.sees("Keys typed ahead were ignored")
        type_ahead(stage, *"horse", "enter", at=shown_at + pause)
        await come_to_rest(stage)
        assert answers == ([Secret(typed)] if typed else [])


async def test_ctrl_c_names_the_key_that_the_help_names():
    async with opened() as stage:
        await stage.pilot.press("ctrl+c")
        await stage.sees("Press q to quit")
