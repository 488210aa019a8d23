"""Commands work from every screen, screens stay current, and each finding leads to its HSM."""

from dataclasses import replace
from datetime import timedelta

import pytest
from support.screens.stage import NEVER, opened, staged
from support.status.timeline_world import logged
from support.world import CLUSTER, HSMS, NOW, World, aes
from support.world_faults import FAULTS, healthy
from textual.events import Key, MouseScrollDown

from hsmctl.app.forms import form
from hsmctl.aws.metrics import Sample
from hsmctl.base.errors import UsageError
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.lab_client.values import LabFault
from hsmctl.password.passwords import Passwords
from hsmctl.screens.client_shell import ssh_command
from hsmctl.screens.frame.command_form import typed_values
from hsmctl.screens.state.background.background_threads import wait_for
from hsmctl.screens.state.commands.command_list import ADD
from hsmctl.screens.state.verdicts.problem_screens import screen_of
from hsmctl.screens.widgets.detail import fact_lines
from hsmctl.screens.widgets.password_window import password_asker
from hsmctl.screens.widgets.plot import bar_line, values_by_column

pytestmark = pytest.mark.extended


def burst(stage, text):
    names = {"\r": "enter", ":": "colon", "/": "slash", " ": "space", "-": "minus", "!": "exclamation_mark"}
    for character in text:
        stage.app.post_message(Key(names.get(character, character), character))


async def test_the_count_leads_to_a_sick_hsm_and_the_path_leads_back():
    world = World()
    world.estate.sick = {HSMS[2]}
    async with opened(world) as stage:
        await stage.pilot.click(offset=(stage.text.index("1 problem"), 0))
        await stage.shows("attention")
        await stage.sees(f" f  Replace {HSMS[2]}")
        await stage.misses("hsm replace")
        await stage.press("Y")
        assert f"hsm replace {HSMS[2]} --repair" in stage.app.clipboard
        burst(stage, "\r")
        await stage.sees(f"› {HSMS[2]}", "1 problem on this HSM", "Peers", "] scrolls down")
        await stage.press(*["right_square_bracket"] * 2)
        await stage.sees_line("Unhealthy", "█", "yes")
        await stage.settle()
        world.audit.logs[HSMS[2]] = [logged(0, "CN_CREATE_USER", user="carol")]
        stage.app.current_screen.follow()
        await stage.sees("carol")
        await stage.pilot.click(offset=(stage.line("2 HSMs").index("2 HSMs"), 1))
        await stage.shows("cluster")
        assert stage.app.current_screen.selected_id == HSMS[2]
        assert "unhealthy" in str(stage.app.current_screen.describe(80)[1][0])
        burst(stage, "-")
        await stage.sees(f"› {HSMS[2]}")


async def test_the_menu_says_why_not_and_a_command_runs_from_another_screen(tmp_path):
    async with staged(World().hsmctl(folder=tmp_path)) as stage:
        burst(stage, "a/shell")
        await stage.sees_line("Shell", "the context has no client host")
        await stage.pilot.press("escape")
        burst(stage, "a/allow")
        await stage.sees("allow changes")
        await stage.misses("Shell")
        await stage.pilot.click(offset=(12, stage.text.splitlines().index(stage.line("allow changes"))))
        await stage.sees("WRITE")
        burst(stage, "al\r:add 2\r")
        await stage.sees("Add 2 HSMs")
        await stage.press("escape")
        burst(stage, ":scale x y\rq")
        await stage.shows("log")
        await stage.sees("unexpected argument y")
        await stage.settle()
        assert stage.app.return_code is None


async def test_a_filter_begins_anew_and_a_command_does_not_return_to_it():
    async with opened() as stage:
        burst(stage, "/x\r/lab\r:stop\r:log\r:fleet\r:overview\r")
        await stage.shows("overview")
        await stage.sees("Capacity")
        assert stage.app.screen_stack[0].table.counts == (1, 1)


async def test_a_screen_reads_again_at_its_interval_and_after_a_fault_from_outside():
    world = World()
    async with opened(world) as stage:
        await stage.press("K")
        await stage.sees("db-kek-004")
        stage.app.current_screen.table.select_result("newer", ())
        world.tokens.held[HSMS[0]].append(aes("newer"))
        world.clock.sleep(NEVER)
        stage.app.current_screen.tick()
        await stage.until(lambda: stage.app.current_screen.selected_id == "newer", "the new key")
        world.tokens.held[HSMS[0]].pop()
        world.faults.inject(LabFault(name="node-down", hsm=HSMS[1]), None)
        stage.app.look()
        await stage.misses("newer")


async def test_a_slip_in_a_new_password_is_corrected_in_its_window():
    async with opened() as stage:
        ask = password_asker(stage.app)
        connection = World().hsmctl(ask=ask)
        answer = await stage.start_requested(lambda: connection.use(Passwords).prompt_for_new("bob", None))
        await stage.sees("New password of bob")
        burst(stage, "abc\r")
        await stage.sees("8 to 32")
        burst(stage, "abcdefgh\rx\r")
        await stage.sees("entries differ")
        burst(stage, "horse-41x\r" * 2)
        assert (await wait_for(answer, 60)).reveal() == "horse-41x"


def test_arguments_are_those_of_the_command_line():
    assert typed_values(form(ADD.form), "2 us-east-1a web", ADD.shorthand) == {
        "count": ["2"],
        "zones": ["us-east-1a"],
        "cluster": ["web"],
    }
    assert typed_values(form(("key", "delete")), "a 'b c' --now old") == {"keys": ["a", "b c"], "now": ["old"]}


@pytest.mark.parametrize("text", ["--region x", "--dry-run", "'open", "des9", "aes --label a --label b", "aes c d"])
def test_other_arguments_are_refused_and_not_ignored(text):
    with pytest.raises(UsageError, match="key generate"):
        typed_values(form(("key", "generate")), text)


def test_a_plot_keeps_peaks_and_shows_no_missing_value_as_zero():
    samples = [Sample(NOW + timedelta(minutes=minute), value) for minute, value in ((0, 9), (1, 2), (5, 0))]
    line = bar_line(values_by_column(samples, NOW, NOW + timedelta(minutes=6), 3))
    assert "".join(text for text, _ in line) == "█·▁"


def test_the_host_of_a_shell_is_never_an_option():
    command = ssh_command(ClientEntry(name="a", host="-x", user="ops", port=2222), None)
    assert (command[:5], command[-2:]) == (["ssh", "-l", "ops", "-p", "2222"], ["--", "-x"])


async def test_a_cluster_with_the_name_of_a_screen_is_not_that_screen():
    async with opened() as stage:
        await stage.enter("cluster lab")
        await stage.press("L")
        assert stage.app.current_screen.noun == "lab"
        await stage.enter("cluster lab")
        assert stage.app.current_screen.noun == "cluster"


async def test_two_clusters_with_one_name_are_told_apart():
    world, twin = World(), "cluster-z2b3c4d5e6f"
    world.plane.held[twin] = replace(world.plane.held[CLUSTER], cluster_id=twin)
    async with opened(world) as stage:
        for each in (CLUSTER, twin):
            await stage.enter(f"cluster {each}")
            assert stage.app.current_screen.cluster.cluster_id == each
        await stage.enter("sync lab")
        await stage.sees("several clusters are called lab", CLUSTER)


async def test_a_locked_user_needs_attention_in_the_lab():
    world = healthy()
    FAULTS["user-locked"](world)
    async with opened(world, replace(world.hsmctl().context, clients=world.context.clients), (120, 40)) as stage:
        await stage.sees_line("crypto_user", "locked")


async def test_a_client_that_misses_hsms_leads_to_the_network():
    world = healthy()
    FAULTS["client-stale"](world)
    async with opened(world, replace(world.hsmctl().context, clients=world.context.clients)) as stage:
        assert [screen_of(each) for each in stage.app.sessions.problems] == ["net"]


async def test_without_a_client_host_the_fleet_says_what_was_not_asked():
    async with opened() as stage:
        await stage.sees_line("No problems found", "users were not checked")


async def test_the_wheel_reaches_later_completions():
    async with opened() as stage:
        await stage.press("colon")
        second = stage.text.splitlines()[-3].split()[1]
        stage.app.post_message(MouseScrollDown(None, 1, 21, 0, 1, 0, shift=False, meta=False, ctrl=False))
        await stage.sees(f"\n {second}  ")
        await stage.pilot.click(".candidates", offset=(1, 0))
        await stage.sees(f":{second}")


def test_a_value_without_a_name_stays_below_the_line_that_it_continues():
    lines = fact_lines([("fix", "x" * 80), ("", "then this"), ("source", "guide")], 120)
    assert [line[1][0] for line in lines] == ["x" * 80, "then this", "guide"]
