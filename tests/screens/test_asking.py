"""A password window opens only after a key press that needs it, and says what for."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import cache
from threading import Event, RLock

import pytest
from support.screens.stage import NEVER, PATIENCE, staged
from support.world import CLUSTER, HSMS, World
from support.world_faults import FAULTS, USER, healthy
from textual.events import Paste

from hsmctl.aws.mfa_codes import MFA_CODES
from hsmctl.base.secret import Prompt, PromptKind, Secret
from hsmctl.base.settings import ContextKind
from hsmctl.base.settings.entries import TokenEntry
from hsmctl.cluster.hsm_actions import remove_steps
from hsmctl.screens.frame.registry import commands_by_screen
from hsmctl.screens.state.background.asking import NotAsked, allow_asking
from hsmctl.screens.state.background.background_threads import call
from hsmctl.screens.state.facts.running_change import RunningChange
from hsmctl.screens.state.verdicts.problem_screens import screen_of
from hsmctl.screens.widgets.password_window import PasswordWindow, password_asker
from hsmctl.sync.checking.checks import SyncChecks
from hsmctl.token.io.pin_breaker import FileBreaker
from hsmctl.token.login import Login

pytestmark = pytest.mark.extended

PASSWORD = "correct horse"
NOUNS = sorted({noun for noun, _ in commands_by_screen()} - {"lab"})
STOPPED = "Checks stopped because a password must be typed. c checks now."
TOKENS = tuple(TokenEntry(name=name, module="/lib/p11.so") for name in ("dev", "spare"))


@asynccontextmanager
async def open_ui(folder, size=(80, 24), **settings):
    """Open the overview of a cluster whose password is typed."""
    world = healthy()
    world.tokens.held |= {token.name: [] for token in TOKENS}
    world.consoles.cluster.gate = FileBreaker(folder, world.clock).gate
    connection = world.hsmctl(replace(world.context, kind=ContextKind.AWS, **settings), folder=folder)
    async with staged(connection, size, start_on="overview", every=NEVER) as stage:
        connection.ask = password_asker(stage.app)
        yield stage, world


async def is_asking(stage):
    """Wait until a password window opens or all work has ended."""
    app = stage.app
    await stage.pilot.pause()
    await stage.until(
        lambda: isinstance(app.screen, PasswordWindow) or all(worker.is_finished for worker in app.workers), "rest"
    )
    return isinstance(app.screen, PasswordWindow)


async def answer(stage, password=PASSWORD):
    await stage.sees("Password of")
    stage.app.post_message(Paste(password))
    await stage.pilot.press("enter")


async def check(stage, password=PASSWORD):
    await stage.pilot.press("c")
    await answer(stage, password)
    assert not await is_asking(stage)


def drop_password(stage):
    """A repair of the user does this."""
    stage.app.session.connection.logins.note_password_set(CLUSTER, Login(USER, Secret(PASSWORD)))


def expire_sign_in(stage, kind, monkeypatch):
    """Let the next listing of clusters need a new sign-in."""
    session = stage.app.session
    read_clusters = session._read_account_and_clusters
    ask = session.connection.ask

    @cache
    def credentials():
        return MFA_CODES.code("ops", ask) if kind is PromptKind.MFA_CODE else ask(Prompt(kind, "ops"))

    def read_signed_in():
        with MFA_CODES.turn:
            credentials()
        return read_clusters()

    monkeypatch.setattr(MFA_CODES, "_failures", {})
    monkeypatch.setattr(MFA_CODES, "turn", RLock())
    monkeypatch.setattr(session, "_read_account_and_clusters", read_signed_in)


async def sign_in(stage):
    await stage.sees("Needed to sign in to AWS.")
    stage.app.post_message(Paste("123456"))
    await stage.pilot.press("enter")
    await stage.until(lambda: stage.app.session.fleet.error is None, "the sign-in")


def interval_passes(app, world):
    world.clock.sleep(NEVER)
    app.refresh_automatically()


def focus_returns(app, world):
    app.on_app_blur()
    world.clock.sleep(NEVER)
    app.on_app_focus()


def repair_ends(app, world):
    """The repair has removed the HSM about which the last check complained."""
    session = app.session
    world.clock.sleep(10)
    cluster = world.plane.held[CLUSTER]
    world.plane.held[CLUSTER] = replace(cluster, hsms=cluster.hsms[:-1])
    plan = session.connection.plan("sync", "repair", cluster, ())
    run = RunningChange(plan=plan, began=world.clock.now(), ended=world.clock.now())
    session.fleet = session.fleet._replace(runs=(run,))
    app.look_anew()


def sign_in_is_renewed(app, _):
    app.session._checks_to_repeat.add(CLUSTER)
    app.look()


def screen_doubts_check(app, world):
    app.check(world.plane.held[CLUSTER])


@pytest.mark.parametrize(
    "trigger", [interval_passes, focus_returns, repair_ends, sign_in_is_renewed, screen_doubts_check]
)
async def test_a_check_that_starts_by_itself_neither_asks_nor_stores_a_failure(trigger, tmp_path):
    async with open_ui(tmp_path) as (stage, world):
        began = world.clock.now()
        del world.consoles.cluster.users[HSMS[-1]]["admin"]
        await check(stage)
        drop_password(stage)
        trigger(stage.app, world)
        assert not await is_asking(stage)
        assert len(world.history.checks(CLUSTER, began)) == 1
        await stage.sees(STOPPED)
        await check(stage)
        await stage.misses("stopped")


async def test_no_screen_asks_when_it_reloads_by_itself(tmp_path):
    async with open_ui(tmp_path) as (stage, world):
        await check(stage)
        for noun in NOUNS:
            stage.app.session.connection.logins.keep_password(USER, CLUSTER, Secret(PASSWORD))
            stage.app.go(noun, world.plane.held[CLUSTER], HSMS[0] if noun == "hsm" else "")
            await stage.shows(noun)
            await stage.settle()
            drop_password(stage)
            interval_passes(stage.app, world)
            stage.app.look_anew()
            assert not await is_asking(stage), noun


async def test_a_comparison_of_tokens_asks_only_after_its_key(tmp_path):
    async with open_ui(tmp_path, tokens=TOKENS) as (stage, _):
        await stage.press("number_sign")
        await stage.pilot.press("c")
        await stage.sees("Needed to compare the tokens.")
        await stage.press("escape")
        stage.app.look_anew()
        assert not await is_asking(stage)


async def test_work_inherits_no_permit_from_the_work_that_starts_it(tmp_path):
    async with open_ui(tmp_path) as (stage, _):

        async def follow_up():
            with pytest.raises(NotAsked):
                await call(lambda: stage.app.session.connection.ask(Prompt(PromptKind.PASSWORD, USER)))

        async def requested():
            allow_asking("run the test")
            await stage.app.run_worker(follow_up).wait()

        stage.app.run_worker(requested)
        assert not await is_asking(stage)


@pytest.mark.parametrize("kind", [PromptKind.MFA_CODE, PromptKind.ACCESS_KEY])
@pytest.mark.parametrize("key", ["r", "c"])
async def test_an_expired_sign_in_waits_for_a_key_press(kind, key, tmp_path, monkeypatch):
    async with open_ui(tmp_path) as (stage, world):
        await check(stage)
        expire_sign_in(stage, kind, monkeypatch)
        interval_passes(stage.app, world)
        assert not await is_asking(stage)
        await stage.sees("must be typed")
        await stage.pilot.press(key)
        await sign_in(stage)


async def press_r_during_a_refresh(stage, world, held_step, monkeypatch):
    """Press r while an automatic refresh stands before this step."""
    session = stage.app.session
    step = getattr(session, held_step)
    is_held = asyncio.Event()
    may_go_on = asyncio.Event()

    async def wait_before_step():
        is_held.set()
        await may_go_on.wait()
        await step()

    monkeypatch.setattr(session, held_step, wait_before_step)
    interval_passes(stage.app, world)
    await stage.until(is_held.is_set, "the refresh")
    await stage.pilot.press("r")
    await stage.until(lambda: sum(not worker.is_finished for worker in stage.app.workers) == 1, "only the refresh")
    may_go_on.set()


@pytest.mark.parametrize("kind", [PromptKind.MFA_CODE, PromptKind.ACCESS_KEY])
async def test_r_signs_in_also_while_an_automatic_refresh_is_ending(kind, tmp_path, monkeypatch):
    async with open_ui(tmp_path) as (stage, world):
        expire_sign_in(stage, kind, monkeypatch)
        await press_r_during_a_refresh(stage, world, "read_holds", monkeypatch)
        await sign_in(stage)


@pytest.mark.parametrize("kind", [PromptKind.MFA_CODE, PromptKind.ACCESS_KEY])
async def test_a_cancelled_sign_in_stays_closed_until_the_next_r(kind, tmp_path, monkeypatch):
    async with open_ui(tmp_path) as (stage, world):
        expire_sign_in(stage, kind, monkeypatch)
        interval_passes(stage.app, world)
        assert not await is_asking(stage)
        await press_r_during_a_refresh(stage, world, "_read_clusters", monkeypatch)
        await stage.sees("Needed to sign in to AWS.")
        await stage.pilot.press("escape")
        assert not await is_asking(stage)
        await stage.pilot.press("r")
        await sign_in(stage)


@pytest.mark.parametrize("kind", [PromptKind.MFA_CODE, PromptKind.ACCESS_KEY])
@pytest.mark.parametrize(("screen", "key"), [("overview", "c"), ("net", "r")])
async def test_one_key_opens_one_sign_in_window_and_r_opens_the_next(kind, screen, key, tmp_path, monkeypatch):
    async with open_ui(tmp_path) as (stage, world):
        await check(stage)
        await stage.enter(screen)
        await stage.settle()
        expire_sign_in(stage, kind, monkeypatch)
        interval_passes(stage.app, world)
        assert not await is_asking(stage)
        await stage.pilot.press(key)
        await stage.sees("Needed to sign in to AWS.")
        await stage.pilot.press("escape")
        assert not await is_asking(stage)
        await stage.pilot.press("r")
        await sign_in(stage)


@pytest.mark.parametrize("returns_to_a_tab", [False, True])
async def test_a_running_plan_does_not_reopen_a_cancelled_sign_in(returns_to_a_tab, tmp_path, monkeypatch):
    async with open_ui(tmp_path) as (stage, world):
        await stage.press("6")
        await stage.settle()
        expire_sign_in(stage, PromptKind.ACCESS_KEY, monkeypatch)
        allow_asking("run the test", stage.app.run_worker(asyncio.Event().wait))
        interval_passes(stage.app, world)
        await stage.sees("Needed to sign in to AWS.")
        await stage.pilot.press("escape")
        await stage.until(lambda: not stage.app.session.fleet.reading, "the end of the refresh")
        if returns_to_a_tab:
            await stage.until(lambda: not stage.app.current_screen.busy, "its data")
            stage.app.current_screen.come_back()
        refresh = stage.app.look()
        await stage.until(lambda: refresh.is_finished or isinstance(stage.app.screen, PasswordWindow), "the refresh")
        assert not isinstance(stage.app.screen, PasswordWindow)


async def test_r_signs_in_also_on_a_screen_that_reads_its_own_data(tmp_path, monkeypatch):
    async with open_ui(tmp_path) as (stage, world):
        await stage.enter("net")
        await stage.settle()
        expire_sign_in(stage, PromptKind.MFA_CODE, monkeypatch)
        interval_passes(stage.app, world)
        assert not await is_asking(stage)
        await stage.pilot.press("r")
        await sign_in(stage)


async def test_an_expired_sign_in_waits_while_a_form_is_filled_in(tmp_path, monkeypatch):
    async with open_ui(tmp_path) as (stage, world):
        await stage.enter("manifest")
        await stage.sees("Sign with key")
        expire_sign_in(stage, PromptKind.MFA_CODE, monkeypatch)
        world.clock.sleep(NEVER)
        refresh = stage.app.look()
        await stage.until(lambda: refresh.is_finished or isinstance(stage.app.screen, PasswordWindow), "the refresh")
        assert not isinstance(stage.app.screen, PasswordWindow)
        await stage.press("escape")
        await stage.pilot.press("r")
        await sign_in(stage)


async def test_an_expired_sign_in_waits_while_the_plan_of_a_fix_is_open(tmp_path, monkeypatch):
    world = World()
    cluster = world.plane.held[CLUSTER]
    world.plane.held[CLUSTER] = replace(cluster, hsms=cluster.hsms[:2])
    connection = world.hsmctl(folder=tmp_path)
    async with staged(connection, (100, 40), every=NEVER) as stage:
        connection.ask = password_asker(stage.app)
        stage.app.session.arming.arm()
        await stage.press("2")
        await stage.pilot.press("ctrl+d")
        await stage.sees(" f  Add HSM")
        await stage.pilot.press("ctrl+f")
        await stage.sees("Add 1 HSM to")
        expire_sign_in(stage, PromptKind.MFA_CODE, monkeypatch)
        world.clock.sleep(NEVER)
        refresh = stage.app.look()
        await stage.until(lambda: refresh.is_finished or isinstance(stage.app.screen, PasswordWindow), "the refresh")
        top_window = stage.app.screen
        await stage.pilot.press("escape")
        assert not isinstance(top_window, PasswordWindow)


async def test_a_refresh_signs_in_for_a_running_plan(tmp_path, monkeypatch):
    async with open_ui(tmp_path) as (stage, world):
        expire_sign_in(stage, PromptKind.MFA_CODE, monkeypatch)
        allow_asking("run the test", stage.app.run_worker(asyncio.Event().wait))
        interval_passes(stage.app, world)
        await sign_in(stage)


@pytest.mark.parametrize(
    ("line", "purpose"),
    [
        ("check", "check the keys of"),
        (f"check {CLUSTER}", "check the keys of"),
        ("keys", "read the keys"),
        ("certificates", "run hsmctl key cert list"),
        ("disable kek", "prepare the command"),
    ],
)
async def test_a_command_that_needs_the_password_says_so(line, purpose, tmp_path):
    async with open_ui(tmp_path) as (stage, _):
        await stage.enter("arm")
        await stage.enter(line)
        await stage.sees(f"Password of {USER}", f"Needed to {purpose}")
        await answer(stage)


async def test_a_check_without_a_login_asks_for_nothing(tmp_path):
    async with open_ui(tmp_path) as (stage, _):
        await stage.enter("check --via host")
        assert not await is_asking(stage)


@pytest.mark.parametrize("keys", ["r", "c"])
async def test_keys_asks_once_after_a_key_press(keys, tmp_path):
    async with open_ui(tmp_path) as (stage, _):
        await check(stage)
        await stage.press("3")
        await stage.settle()
        drop_password(stage)
        stage.app.look_anew()
        await stage.sees("must be typed")
        await stage.pilot.press(*keys)
        await answer(stage)
        assert not await is_asking(stage)
        await stage.misses("must be typed")


async def test_passing_through_the_tabs_asks_for_nothing_and_enter_does(tmp_path):
    async with open_ui(tmp_path) as (stage, _):
        for tab in "234567813":
            await stage.pilot.press(tab)
            assert not await is_asking(stage), tab
        await stage.sees("Press enter to log in and read the keys")
        await stage.pilot.press("enter")
        await stage.sees("Needed to read the keys")
        await answer(stage)
        assert not await is_asking(stage)
        await stage.misses("Press enter to log in")


def hold_first_check(monkeypatch):
    """Let the next check stand still after its reading, until the returned event is set; also return the checks."""
    may_end = Event()
    results = []
    run_check = SyncChecks.check

    def check_and_wait(*arguments):
        results.append(run_check(*arguments))
        may_end.wait(PATIENCE)
        return results[-1]

    monkeypatch.setattr(SyncChecks, "check", check_and_wait)
    return may_end, results


async def test_c_during_a_check_finds_a_key_that_has_gone_missing_meanwhile(tmp_path, monkeypatch):
    async with open_ui(tmp_path) as (stage, world):
        await check(stage)
        may_end, results = hold_first_check(monkeypatch)
        await stage.pilot.press("4", "c")
        await stage.until(lambda: results, "the reading")
        FAULTS["key-missing"](world)
        await stage.pilot.press("c", "c", "c")
        await stage.sees("One more follows")
        may_end.set()
        await stage.settle()
        await stage.sees("NOT IN SYNC")
        assert len(results) == 2


async def test_an_automatic_check_does_not_wait_for_a_running_one(tmp_path, monkeypatch):
    async with open_ui(tmp_path) as (stage, world):
        await check(stage)
        may_end, results = hold_first_check(monkeypatch)
        await stage.pilot.press("c")
        await stage.until(lambda: results, "the reading")
        stage.app.check(world.plane.held[CLUSTER])
        await stage.pilot.pause()
        may_end.set()
        await stage.settle()
        assert len(results) == 1


async def test_no_check_follows_one_whose_login_was_refused(tmp_path, monkeypatch):
    async with open_ui(tmp_path) as (stage, world):
        await check(stage)
        for users in world.consoles.cluster.users.values():
            users[USER] = replace(users[USER], password="another one")
        may_end, results = hold_first_check(monkeypatch)
        await stage.pilot.press("c")
        await stage.until(lambda: results, "the reading")
        await stage.pilot.press("c")
        await stage.sees("One more follows")
        may_end.set()
        assert not await is_asking(stage)
        assert len(results) == 1


async def test_a_cancelled_window_stays_closed_and_the_notice_names_a_command_that_asks(tmp_path):
    async with open_ui(tmp_path) as (stage, _):
        await stage.pilot.press("c")
        await stage.sees("Password of")
        await stage.pilot.press("escape")
        assert not await is_asking(stage)
        await stage.press("5")
        await stage.sees(":check checks now")
        await stage.enter("check")
        await answer(stage)
        await stage.misses("stopped")


async def test_a_password_with_a_colon_is_no_fault_of_the_network_and_is_forgotten(tmp_path):
    async with open_ui(tmp_path, (120, 40)) as (stage, world):
        await check(stage, ":keys")
        await stage.sees("Keys not fully checked", STOPPED)
        assert list(map(screen_of, stage.app.sessions.problems)) == ["sync"]
        assert "not connected" not in stage.text
        assert world.consoles.cluster.attempts == []
        await check(stage)
        await stage.sees("✓ Key sync")


async def test_a_refused_password_is_sent_once_and_is_to_be_typed_again(tmp_path):
    async with open_ui(tmp_path, (120, 40)) as (stage, world):
        await check(stage, "wrong horse")
        interval_passes(stage.app, world)
        assert not await is_asking(stage)
        assert world.consoles.cluster.attempts == [USER]
        await stage.press("4")
        await stage.sees(f"Type the current password of {USER}")
        await check(stage)
        await stage.misses("stopped")


async def test_a_refused_password_that_was_typed_may_have_been_mistyped(tmp_path):
    async with open_ui(tmp_path, (120, 40)) as (stage, _):
        await check(stage, "wrong horse")
        await stage.sees("mistyped")
        assert "configured" not in stage.text
        assert "Ask the user's owner" not in stage.text


async def test_the_list_of_clusters_blames_no_connection_for_a_refused_password(tmp_path):
    async with open_ui(tmp_path, (120, 40)) as (stage, _):
        await check(stage, "wrong horse")
        await stage.press("0")
        await stage.sees("login refused")
        assert "connection" not in stage.text


async def test_the_details_of_a_refused_password_have_its_name_as_their_title(tmp_path):
    async with open_ui(tmp_path) as (stage, _):
        await check(stage, "wrong horse")
        await stage.press("exclamation_mark", "d")
        await stage.sees("─ A login was refused ─")


async def test_an_earlier_check_without_a_password_is_no_fault_of_the_network(tmp_path):
    async with open_ui(tmp_path) as (stage, world):
        await check(stage, ":keys")
        context = stage.app.session.connection.context
    async with staged(world.hsmctl(context, folder=tmp_path), start_on="overview", every=NEVER) as stage:
        assert list(map(screen_of, stage.app.sessions.problems)) == ["sync"]


async def test_a_running_operation_does_not_hide_why_checks_have_stopped(tmp_path):
    async with open_ui(tmp_path) as (stage, world):
        await check(stage)
        drop_password(stage)
        interval_passes(stage.app, world)
        await stage.sees(STOPPED)
        session = stage.app.session
        cluster = world.plane.held[CLUSTER]
        plan = session.connection.plan("hsm", "remove an HSM", cluster, remove_steps(cluster, cluster.hsms[:1], (), {}))
        session._set_fleet(session.fleet._replace(runs=(RunningChange(plan=plan, began=world.clock.now()),)))
        await stage.sees("Remove an HSM", STOPPED)
