"""Refresh interval, arming, contexts, regions, key bindings, and saved preferences."""

import json
from dataclasses import replace
from pathlib import Path

import pytest
from support.screens.contexts import configured
from support.screens.stage import Stage, opened, staged
from support.world import World, three_hsms
from textual.widgets import Input

from hsmctl.base.errors import UsageError
from hsmctl.base.settings import Context, ContextKind
from hsmctl.change.rules.plan import Step
from hsmctl.screens.frame.custom_keys import validate_keys
from hsmctl.screens.frame.session_app import AWS_EVERY, LAB_EVERY
from hsmctl.screens.state.facts.running_change import RunningChange
from hsmctl.screens.state.settings.preferences import SLOWEST, Preferences, PreferencesFile
from hsmctl.screens.widgets.prompt import CommandLine
from hsmctl.screens.widgets.quit_window import QuitWindow
from hsmctl.screens.widgets.theme import validate_theme as checked_theme

pytestmark = pytest.mark.extended

AWS = Context(name="prod", kind=ContextKind.AWS, account_id="111122223333", region="eu-central-1")


async def test_changes_are_allowed_for_ten_minutes_once_somebody_says_so() -> None:
    world = World()
    async with opened(world) as stage:
        await stage.sees_line("LAB", "read-only")
        await stage.enter("arm")
        await stage.sees_line("LAB", "WRITE 10 min")
        world.clock.sleep(9 * 60 + 1)
        await stage.press("r")
        await stage.sees_line("WRITE 1 min")
        world.clock.sleep(60)
        assert not stage.app.session.arming.armed
        await stage.press("r")
        await stage.sees_line("LAB", "read-only")


async def test_disarming_is_at_once() -> None:
    async with opened() as stage:
        await stage.enter("arm")
        await stage.sees_line("WRITE")
        await stage.enter("disarm")
        await stage.sees_line("LAB", "read-only")


async def test_disarming_holds_for_every_open_context(tmp_path: Path) -> None:
    others = configured(tmp_path, World().hsmctl(AWS), World().hsmctl(replace(AWS, name="test")))
    async with staged(World().hsmctl(), other_contexts=others) as stage:
        await stage.enter("context prod,test")
        await stage.settle()
        _, second = stage.app.sessions.members
        second.arming.arm()
        await stage.enter("disarm")
        assert not second.arming.armed


async def test_a_late_refresh_starts_no_check_in_the_next_context(tmp_path: Path) -> None:
    world = World()
    other = World().hsmctl(replace(AWS, protect=True))
    async with staged(world.hsmctl(), other_contexts=configured(tmp_path, other)) as stage:
        left = stage.app.session
        await stage.enter("context prod")
        await stage.settle()
        left.invalidate()
        await stage.app._refresh_session(left, afresh=False)
        await stage.settle()
        assert not stage.app.session.fleet.checks


async def test_a_protected_context_wants_a_reason_and_hands_it_on() -> None:
    async with opened(context=replace(AWS, protect=True)) as stage:
        await stage.enter("arm")
        await stage.sees("it is protected")
        assert not stage.app.session.arming.armed
        await stage.enter("arm restore the database")
        await stage.sees_line("WRITE")
        assert stage.app.session.connection.break_glass == "restore the database"
        await stage.enter("disarm")
        assert stage.app.session.connection.break_glass == ""


@pytest.mark.parametrize("context", [replace(AWS, read_only=True), replace(AWS, name="")])
async def test_a_context_that_may_only_read_is_never_armed(context: Context) -> None:
    async with opened(context=context) as stage:
        await stage.enter("arm because")
        await stage.pilot.pause()
        assert not stage.app.session.arming.armed


async def test_the_rate_is_set_stopped_and_taken_up_again() -> None:
    async with staged(World().hsmctl()) as stage:
        assert stage.app.every == LAB_EVERY
        await stage.enter("every 5")
        assert stage.app.every == 5.0
        await stage.press("p")
        assert stage.app.every == 0.0
        await stage.sees_line("LAB", "paused")
        await stage.press("p")
        assert stage.app.every == 5.0
        await stage.enter("every off")
        assert stage.app.every == 0.0
        await stage.enter("every 99999999999999999999")
        assert stage.app.every == SLOWEST
        await stage.enter("every soon")
        await stage.sees("soon is not a number of seconds")


@pytest.mark.parametrize(("saved", "used"), [("1e20", SLOWEST), ("9" * 400, SLOWEST), ("NaN", 2), ("-1", 2), ("0", 0)])
async def test_any_saved_rate_can_be_used(tmp_path: Path, saved, used) -> None:
    (tmp_path / "ui.json").write_text(f'{{"v": 1, "every": {{"lab": {saved}}}}}')
    async with staged(World().hsmctl(folder=tmp_path)) as stage:
        assert stage.app.every == used


async def test_a_real_account_is_asked_less_often() -> None:
    async with staged(World().hsmctl(AWS)) as stage:
        assert stage.app.every == AWS_EVERY


async def test_another_context_is_another_fleet_with_nothing_left_open_or_armed(tmp_path: Path) -> None:
    there = World()
    there.plane.held = {"cluster-zzz": replace(three_hsms(), cluster_id="cluster-zzz", tags={"Name": "payments"})}
    async with staged(World().hsmctl(), other_contexts=configured(tmp_path, there.hsmctl(AWS))) as stage:
        await stage.enter("arm")
        await stage.press("s")
        await stage.shows("sync")
        await stage.enter("context prod")
        await stage.settle()
        await stage.sees_line("prod › payments", "read-only")
        await stage.shows("overview")
        assert stage.app.every == AWS_EVERY
        await stage.enter("context nowhere")
        await stage.sees("context nowhere: ")
        await stage.sees("prod › payments")


async def test_another_region_is_asked_for_by_name(tmp_path: Path) -> None:
    here, there = World().hsmctl(AWS), World().hsmctl(replace(AWS, region="eu-west-1"))
    async with staged(here, other_contexts=configured(tmp_path, here, there)) as stage:
        await stage.enter("region eu-west-1")
        await stage.settle()
        await stage.sees("prod › lab")
        assert stage.app.session.connection is there


async def test_keys_of_the_operator_replace_ours_and_the_line_of_keys_says_so() -> None:
    async with staged(World().hsmctl(), keymap={"sync": "S"}) as stage:
        await stage.press("s")
        assert len(stage.app.screen_stack) == 1
        await stage.press("S")
        await stage.sees_line("S Sync", "5 Network")


def test_a_key_for_no_command_and_a_theme_there_is_not_are_refused() -> None:
    with pytest.raises(UsageError, match="unknown command"):
        validate_keys({"refesh": "f5"})
    with pytest.raises(UsageError, match="S S !! is not a key"):
        validate_keys({"sync": "S S !!"})
    with pytest.raises(UsageError, match="empty text is not a key"):
        validate_keys({"quit": ""})
    with pytest.raises(UsageError, match="cannot have a key"):
        validate_keys({"rename": "ctrl+g"})
    with pytest.raises(UsageError, match="theme mauve: it does not exist"):
        checked_theme("mauve")


async def test_a_screen_has_keys_of_the_operator_for_its_own_commands_too() -> None:
    keys = validate_keys({"mark": "M,f9"})
    async with staged(World().hsmctl(), keymap=keys) as stage:
        await stage.press("K")
        await stage.press("M")
        await stage.sees("1 marked")
        await stage.press("f9")
        await stage.sees("2 marked")


async def test_theme_rate_order_and_columns_are_remembered(tmp_path: Path) -> None:
    async with staged(World().hsmctl(folder=tmp_path)) as stage:
        await stage.enter("theme hsmctl-contrast")
        await stage.enter("every 7")
        await stage.enter("sort -hsms")
        await stage.enter("hide state")
        await stage.settle()
    async with staged(World().hsmctl(folder=tmp_path)) as stage:
        assert (stage.app.theme, stage.app.every) == ("hsmctl-contrast", 7.0)
        await stage.sees_line("Cluster ", "HSMs↓")
        assert "State" not in stage.line("HSMs↓")
    assert (tmp_path / "ui.json").stat().st_mode & 0o777 == 0o600


async def test_what_was_typed_is_there_again(tmp_path: Path) -> None:
    async with staged(World().hsmctl(folder=tmp_path)) as stage:
        await stage.enter("sync")
        await stage.enter("fleet")
        await stage.settle()
        await stage.pilot.press("colon", "up", "up")
        assert _typed(stage) == "sync"
        await stage.pilot.press("down")
        assert _typed(stage) == "fleet"


@pytest.mark.parametrize(
    "content", ["", "[]", '{"v": 2, "theme": "x"}', '{"v": 1, "theme": 3, "lines": {}, "every": []}']
)
def test_what_cannot_be_understood_is_as_good_as_nothing(tmp_path: Path, content: str) -> None:
    path = tmp_path / "ui.json"
    path.write_text(content)
    assert PreferencesFile(path).load() == Preferences()


def test_preferences_of_a_newer_version_are_not_overwritten(tmp_path: Path) -> None:
    path = tmp_path / "ui.json"
    path.write_text('{"v": 2, "theme": "x"}')
    file = PreferencesFile(path)
    file.load()
    file.keep(Preferences(theme="y"))
    assert path.read_text() == '{"v": 2, "theme": "x"}'


async def test_saving_ends_although_the_file_is_of_a_newer_version(tmp_path: Path) -> None:
    path = tmp_path / "ui.json"
    path.write_text('{"v": 2}')
    file = PreferencesFile(path)
    file.load()
    answers = [Preferences(theme="y")] * 2
    await file.follow(answers.pop)
    assert not file.busy


async def test_quitting_asks_about_a_change_in_a_context_that_was_left(tmp_path: Path) -> None:
    world = World()
    first = world.hsmctl()
    other = World().hsmctl(AWS)
    async with staged(first, other_contexts=configured(tmp_path, other)) as stage:
        await stage.settle()
        session = stage.app.session
        step = Step(action="wait", says="wait")
        run = RunningChange(plan=first.plan("hsm add", "add an HSM", None, (step,)), began=world.clock.now())
        session.fleet = session.fleet._replace(runs=(run,))
        await stage.enter("context prod")
        await stage.settle()
        assert stage.app.session.connection is other
        await stage.app.action_quit()
        assert isinstance(stage.app.screen, QuitWindow)


def test_a_folder_that_takes_nothing_is_lived_with(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    PreferencesFile(tmp_path / "file" / "ui.json").keep(Preferences(theme="x"))
    assert PreferencesFile(tmp_path / "file" / "ui.json").load() == Preferences()


def test_the_last_lines_are_kept_each_once(tmp_path: Path) -> None:
    remembered = Preferences(lines=tuple(str(number) for number in range(250)))
    assert remembered.with_line("7")[-1] == "7"
    assert len(remembered.with_line("7")) == 200
    PreferencesFile(tmp_path / "ui.json").keep(remembered)
    assert json.loads((tmp_path / "ui.json").read_text())["v"] == 1


def _typed(stage: Stage) -> str:
    return stage.app.screen.query_one(CommandLine).query_one(Input).value
