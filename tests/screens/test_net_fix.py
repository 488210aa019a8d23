"""Network shows the cause and a whole fix first, copies all repairs, and calls nothing else a fix."""

from dataclasses import replace
from functools import cache

import pytest
from support.net.connectivity import NAMES, scenario
from support.net.probing_host import ProbingHost
from support.screens.stage import NEVER, opened, staged
from support.world import HSMS, lab_context
from support.world_faults import FAULTS, healthy
from textual.geometry import Size

from hsmctl.base.settings.entries import ClientEntry
from hsmctl.host.rules.probe import ProbeAnswer
from hsmctl.net.explain import explain, load
from hsmctl.screens.state.content.reachability import Reachability
from hsmctl.screens.views.net.cause import cause_lines
from hsmctl.screens.views.net.path import path_lines

pytestmark = pytest.mark.extended

SMALL_PANE = Size(77, 10)
"""The room for the cause at 80x24, below two clients."""
LOOKS = (" describe-", " get-", " search-")


@cache
def analysed(name):
    return Reachability(pairs=explain(load(scenario(name))).pairs)


def failing_paths():
    return [(name, analysed(name), pair) for name in NAMES for pair in analysed(name).pairs if pair.primary]


def drawn(reachability, pair, room=SMALL_PANE):
    return ["".join(text for text, _ in line) for line in cause_lines(reachability, pair, room)]


def test_the_cause_and_its_whole_fix_fit_a_small_screen():
    for name, reachability, pair in failing_paths():
        lines = drawn(reachability, pair)
        assert len(lines) <= SMALL_PANE.height, name
        assert "".join(pair.primary.fix.split()) in "".join("".join(lines).split()).replace("\\", ""), name


def test_a_command_that_only_looks_is_no_fix():
    for name, reachability, pair in failing_paths():
        fixes = [line for line in drawn(reachability, pair, Size(400, 100)) if line.startswith(" Fix ")]
        assert [line for line in fixes if any(word in line for word in LOOKS)] == [], name


def test_each_repair_of_the_client_is_copied_once_and_without_commands_that_look():
    for name, reachability, pair in failing_paths():
        findings = [finding for path in reachability.pairs for finding in path.causes if finding.steps]
        repairs = {finding.fix for finding in findings if not any(word in finding.fix for word in LOOKS)}
        if repairs:
            assert sorted(finding.fix for finding in reachability.to_copy(pair)) == sorted(repairs), name


def test_the_repairs_of_another_client_are_not_copied():
    blocked = analysed("closed-acl-in-one-subnet").pairs
    others = tuple(replace(pair, client="other") for pair in analysed("peering-without-a-route").pairs)
    assert len(Reachability(pairs=blocked + others).to_copy(blocked[1])) == 6


def test_a_dropped_reply_does_not_reach_the_client_at_any_reading():
    for _ in range(2):
        reachability = Reachability(pairs=explain(load(scenario("acl-without-replies"))).pairs)
        _, client_row, *_ = path_lines(reachability, reachability.pairs[0], Size(120, 20))
        assert "not reached" in "".join(text for text, _ in client_row)


@pytest.mark.parametrize("is_lab", [True, False])
async def test_a_dead_vpn_has_a_next_step_and_only_the_lab_needs_its_environment(is_lab):
    world = healthy()
    FAULTS["net-tunnels"](world)
    context = world.context
    if is_lab:
        context = replace(lab_context(), clients=context.clients)
    size = (80, 26) if is_lab else (80, 24)  # the lab's command is longer
    async with opened(world, context, size) as stage:
        await stage.press("n")
        await stage.sees("Look   aws ec2 describe-vpn-connections", "f Next step", "ask the network's owner")
        assert "fix" not in stage.text.lower()
        assert ("hsmctl lab env" in stage.text) is is_lab
        await stage.press("f")
        await stage.sees("y copies")
        assert ("hsmctl lab env" in str(stage.app.screen.query_one("Static").render())) is is_lab


async def test_a_dead_hsm_is_explained_instead_of_allowed():
    world = healthy()
    world.estate.sick.add(HSMS[1])
    async with opened(world, world.context) as stage:
        await stage.press("n")
        await stage.sees_line("▲ HSM FAULT", f"{HSMS[1]}: unhealthy")
        await stage.sees(f"Cause  {HSMS[1]} is unhealthy", f"Path app1 → {HSMS[1]}", "--context prod")
        assert "✓ replies" not in stage.text
        assert stage.app.current_screen.selected_fix.command.verb == "hsm replace"


async def test_panels_appear_only_with_content(tmp_path):
    world = healthy()
    world.prober = ProbingHost()
    world.prober.answer = ProbeAnswer.OPEN_TLS_SERVER
    async with staged(world.hsmctl(world.context, folder=tmp_path), (120, 40), every=NEVER) as stage:
        await stage.press("n")
        await stage.sees("Path app1")
        assert stage.text.count("╭") == 2
        await stage.press("c")
        await stage.sees("Tests from app1", "Notes on app1")


async def test_among_the_tests_an_untested_path_gets_no_tick(tmp_path):
    world = healthy()
    world.prober = ProbingHost()
    world.prober.answer = ProbeAnswer.OPEN_TLS_SERVER
    async with staged(world.hsmctl(world.context, folder=tmp_path), (120, 40), every=NEVER) as stage:
        await stage.press("n")
        await stage.sees("Path app1")
        await stage.press("c")
        await stage.sees("Tests from app1")
        await stage.settle()
        selection = stage.app.current_screen._selection
        untested = replace(selection.reachability, answers={}, past_tests={})
        assert selection._test_mark(selection.pair).glyph == "✓"
        assert selection._replace(reachability=untested)._test_mark(selection.pair).glyph == "?"


async def test_an_enlarged_cause_outlasts_a_new_reading():
    world = healthy()
    FAULTS["net-acl-replies"](world)
    async with opened(world, world.context) as stage:
        await stage.press("n")
        await stage.sees("Show and copy all 3 commands")
        await stage.press("z", "z")
        await stage.sees("Copy all 3 commands")
        await stage.press("r")
        await stage.settle()
        assert "Copy all 3 commands" in stage.text


@pytest.mark.parametrize("fault", ["net-route", "net-acl", "net-group", "net-tunnels", "net-bgp", "net-propagation"])
async def test_the_blocked_hop_is_on_a_small_screen(fault):
    world = healthy()
    FAULTS[fault](world)
    async with opened(world, replace(lab_context(), clients=world.context.clients)) as stage:
        await stage.press("n")
        await stage.sees("Cause  ", "Path app1")
        assert "×" in stage.text.partition("Path app1")[2]


async def test_the_labs_own_machine_is_no_unchecked_client():
    world = healthy()
    clients = (*world.context.clients, ClientEntry(name="local"))
    async with opened(world, replace(lab_context(), clients=clients), (120, 40)) as stage:
        await stage.press("n")
        await stage.sees("Path app1")
        assert "Did not check" not in stage.text
