"""The overview gives the verdict, the HSM and the fix, and never calls unread things healthy."""

from dataclasses import replace
from datetime import timedelta
from threading import Event

import pytest
from support.screens.stage import NEVER, staged
from support.world import CLUSTER, HSMS, World, hsm, three_hsms
from support.world_faults import FAULTS, SICK, allow_new_hsms, healthy

from hsmctl.base.errors import Unreachable
from hsmctl.base.settings import ContextKind
from hsmctl.screens.views.overview.panels import capacity_lines
from hsmctl.state.rules.past_check import PastCheck

pytestmark = pytest.mark.extended


def started(world, size=(120, 40), *, context=None, folder=None, **options):
    connection = world.hsmctl(context, **({"folder": folder} if folder else {}))
    return staged(connection, size, start_on="overview", every=NEVER, **options)


async def test_the_only_cluster_opens_by_itself_and_is_healthy():
    async with started(World()) as stage:
        await stage.sees_line("✓ HEALTHY", "No problems found on 3 HSMs in 3 AZs", CLUSTER)
        await stage.sees_line("eu-central-1a", "eu-central-1b", "eu-central-1c")
        await stage.sees_line("Latest", "4 h ago")
        await stage.sees_line("HSMs", "3 of 28")
        await stage.misses("Problems (")
        await stage.misses("Sessions, all HSMs")
        await stage.press("escape")
        await stage.shows("fleet")


async def opens_repair(stage, world):
    allow_new_hsms(world)
    stage.app.session.arming.arm()
    await stage.pilot.press("f")
    await stage.sees(f"· Replace {SICK}")


async def test_a_missing_key_is_named_with_its_hsm_and_f_opens_its_repair(tmp_path):
    world = healthy()
    FAULTS["key-missing"](world)
    async with started(world, context=replace(world.context, kind=ContextKind.AWS), folder=tmp_path) as stage:
        await stage.shows("overview")
        await stage.press("c")
        await stage.sees_line("× NOT IN SYNC", "1 key is missing, probably on 1 of 3 HSMs")
        await stage.sees("is missing, probably on", "4 Sync ×", f" f  Replace {SICK}")
        await opens_repair(stage, world)


async def test_keys_that_were_not_checked_are_not_healthy():
    world = healthy()
    async with started(world, context=replace(world.context, kind=ContextKind.AWS)) as stage:
        await stage.sees("? NOT CHECKED", "? Key sync", "Press c")
        await stage.sees_line("keys not checked", "read-only")


async def test_a_recorded_check_that_passed_is_not_called_not_checked():
    world = healthy()
    at = world.clock.now() - timedelta(minutes=5)
    passed = PastCheck(at=at, scope=CLUSTER, verdict="in sync", says="in sync", exit=0, keys=1, replicas=())
    world.history.record(passed, frozenset())
    async with started(world, context=replace(world.context, kind=ContextKind.AWS)) as stage:
        await stage.sees("Nothing changed", "checked 5 min ago")
        for key in ("1", "4", "exclamation_mark"):
            await stage.press(key)
            await stage.sees("? CHECKED EARLIER", "The last sync check passed at")
        await stage.enter("sync")
        await stage.sees("Check again to see the details")


async def test_f_on_a_healthy_hsm_opens_the_step_of_the_worst_problem():
    world = healthy()
    FAULTS["key-missing"](world)
    async with started(world, context=replace(world.context, kind=ContextKind.AWS)) as stage:
        await stage.press("c")
        await stage.sees(f" f  Replace {SICK}")
        await stage.press("left", "left")
        assert stage.app.screen.hsm_id == HSMS[0]
        await opens_repair(stage, world)


async def test_when_aws_stops_answering_the_verdict_is_unknown():
    world = World()
    async with started(world) as stage:
        await stage.sees("HEALTHY")
        world.plane.error = Unreachable("DescribeClusters", "throttled", "try again")
        await stage.press("r")
        await stage.sees("? UNKNOWN", "may be outdated", HSMS[0])


@pytest.mark.parametrize("size", [(80, 24), (120, 40), (200, 60)])
async def test_one_sick_hsm_of_32_is_named_and_any_can_be_selected_at_every_size(size):
    sick = "hsm-00000000031"
    async with started(thirty_two(), size) as stage:
        await stage.sees("× CRITICAL", "Problems (1)", "Capacity", "Recent events", "Unhealthy")
        assert stage.text.count(sick) >= 2, "in its zone, and as a problem"
        await click(stage, f"× {sick}")
        await stage.sees("X Replace")
        assert stage.app.screen.problem.hsms == (sick,)
        await stage.press("left")
        neighbour = stage.app.screen.hsm_id
        assert neighbour not in ("", sick)
        assert stage.app.screen.problem.hsms == (sick,)
        await stage.sees(neighbour)
        await stage.press("enter")
        await stage.shows("hsm")
        assert stage.app.screen.hsm_id == neighbour


async def test_the_covered_list_of_clusters_is_not_drawn_and_is_up_to_date_when_it_returns():
    world = World()
    async with started(world) as stage:
        await stage.sees("✓ HEALTHY", "Capacity")
        assert [screen.is_current for screen in stage.app.screen_stack] == [False, True]
        world.estate.sick = {HSMS[1]}
        await stage.pilot.resize_terminal(100, 30)
        await stage.press("r", "escape")
        await stage.sees("Clusters", "Problems (1)", HSMS[1])


@pytest.mark.parametrize(("width", "bar"), [(44, "━━━────"), (30, "━━─────"), (16, "  11%")])
def test_the_capacity_bar_fills_the_room_between_name_and_figure(width, bar):
    line = "".join(text for text, _ in capacity_lines(three_hsms(), None, width, roomy=False)[2])
    assert line.startswith(f" HSMs     {bar}")
    assert (len(line), line[-3:]) == (width - 1, "11%")


def thirty_two() -> World:
    world = World()
    many = tuple(hsm(f"hsm-{n:011d}", f"eu-central-1{'abc'[n % 3]}", f"127.16.0.{n}") for n in range(32))
    world.plane.held = {CLUSTER: replace(three_hsms(), hsms=many)}
    world.tokens.held = {each.hsm_id: list(world.keys) for each in many}
    world.estate.sick = {many[31].hsm_id}
    return world


async def click(stage, text):
    """Click on the first place that shows this text."""
    y, line = next((y, line) for y, line in enumerate(stage.text.splitlines()) if text in line)
    await stage.pilot.click(offset=(line.index(text), y))


async def test_the_cursor_stays_on_its_problem_until_that_is_solved(tmp_path):
    world = healthy()
    FAULTS["net-acl"](world)
    async with started(world, context=replace(world.context, kind=ContextKind.AWS), folder=tmp_path) as stage:
        await stage.sees("app1 cannot reach ")
        screen = stage.app.screen
        blocked = screen.problem.identity
        FAULTS["key-missing"](world)
        await stage.press("c")
        await stage.sees("Problems (2)")
        assert screen.problem.identity == blocked
        lines = stage.text.splitlines()
        assert "Show the blocked hop" in lines[lines.index(stage.line("app1 cannot reach ")) + 2]

        screen._problems_panel.show([problem for problem in screen.cluster_problems() if problem.identity != blocked])
        await stage.sees(" f  Read each HSM")
        assert screen.problem.about == "db-kek"


async def test_tiles_explain_their_paths_and_keep_the_selection_when_another_problem_arrives(tmp_path):
    world = healthy()
    FAULTS["net-zone-detached"](world)
    async with started(world, context=replace(world.context, kind=ContextKind.AWS), folder=tmp_path) as stage:
        await stage.sees("× app1", "1/3 blocked", "✓ hsm-cc")
        screen = stage.app.screen
        await stage.press("up", "left", "left")
        FAULTS["key-missing"](world)
        await stage.press("c")
        await stage.sees("Problems (2)")
        assert screen.hsm_id == HSMS[0]
        await stage.press("right", "right")
        await stage.sees(" f  Show the blocked hop")
        await stage.press("down", "down", "down")
        assert (screen.selected_id, screen.problem.client, screen.hsm_id) == ("app1", "app1", "")
        await stage.press("enter")
        await stage.shows("net")


@pytest.mark.parametrize("stopped_at_start", [True, False])
async def test_a_stopped_lab_is_one_problem_and_f_starts_it(stopped_at_start):
    world = World()
    world.lab.running = not stopped_at_start
    async with started(world) as stage:
        world.lab.running = False
        world.plane.error = Unreachable("DescribeClusters", "connection refused", "check the network")
        await stage.press("r", "c")
        await stage.sees("? STOPPED", "? 1 problem", "The lab is stopped", " f  Start the lab")
        assert "✓" not in stage.text
        world.plane.error = None
        await stage.press("f")
        await stage.sees("✓ HEALTHY", "Recent events")


async def test_the_next_start_shows_the_last_known_state_with_its_age_until_aws_answers(tmp_path):
    world, go = World(), Event()
    async with started(world, folder=tmp_path) as stage:
        await stage.sees("HEALTHY")
    world.clock.sleep(timedelta(hours=2).total_seconds())
    clusters = world.plane.clusters
    world.plane.clusters = lambda ids=(): (go.wait(10), clusters(ids))[1]
    async with started(world, folder=tmp_path, settled=False) as stage:
        await stage.sees("LAST KNOWN", "2 h ago", "eu-central-1a  1 HSM")
        go.set()
        await stage.shows("overview")


async def test_a_damaged_file_of_the_last_state_is_ignored(tmp_path):
    async with started(World(), folder=tmp_path) as stage:
        await stage.sees("HEALTHY")
    (saved,) = tmp_path.glob("ui-last-*.json")
    saved.write_text('[1, [["x"]]]')
    async with started(World(), folder=tmp_path) as stage:
        await stage.sees("HEALTHY")


async def test_no_hsm_is_shown_as_good_while_its_health_cannot_be_read():
    world = healthy()
    FAULTS["metrics-denied"](world)
    async with started(world, context=replace(world.context, kind=ContextKind.AWS)) as stage:
        await stage.sees("? UNKNOWN", "? hsm-")
        assert "✓ hsm-" not in stage.text


async def test_a_blocked_path_names_client_and_hsm_everywhere(tmp_path):
    world = healthy()
    FAULTS["net-acl"](world)
    async with started(world, context=replace(world.context, kind=ContextKind.AWS), folder=tmp_path) as stage:
        await stage.sees_line("× BLOCKED", "app1: blocked by a network ACL")
        await stage.sees("app1 cannot reach ")
        await stage.enter(f"hsm {HSMS[1]}")
        await stage.sees_line("▲ BLOCKED", "app1 cannot reach this HSM")


async def test_slow_aws_is_a_problem_from_the_second_slow_answer_until_a_fast_one():
    world, delays = World(), [0, 2, 2, 0]
    clusters = world.plane.clusters

    def slowly(ids=()):
        world.clock.sleep(delays[0])
        return clusters(ids)

    world.plane.clusters = slowly
    async with started(world) as stage:
        await stage.sees("HEALTHY")
        for shown in (False, True, False):
            del delays[0]
            await stage.app.sessions.members[0].look()
            await (stage.sees if shown else stage.misses)("AWS is slow: it took")


@pytest.mark.parametrize(("listed_by", "counted"), [("c", 2), ("K", 2), ("c", 1)])
async def test_a_count_of_keys_that_differs_from_a_listing_says_why(listed_by, counted):
    world = healthy()
    world.estate.keys = dict.fromkeys(HSMS, (counted,) * 20)
    async with started(world, context=replace(world.context, kind=ContextKind.AWS)) as stage:
        await stage.sees_line("Keys", f"{counted} of 16,666")
        await stage.misses("Keys as last counted by AWS")
        await stage.press(listed_by)
        await stage.settle()
        await stage.press("1")
        await stage.settle()
        await stage.sees_line("Keys", f"{counted} of 16,666")
        assert ("Keys as last counted by AWS" in stage.text) == (counted != 1)


@pytest.mark.parametrize("count", [3, 32])
async def test_a_problem_leaves_the_layout_of_the_cards_as_it_is(count):
    world = thirty_two() if count == 32 else World()
    world.estate.sick = set()

    async def layouts():
        found = []
        for size in ((80, 24), (120, 40), (200, 55)):
            await stage.pilot.resize_terminal(*size)
            await stage.settle()
            cards = stage.app.screen.query_one("#zones")
            found.append((cards.size, cards.has_plots, len(cards.query("HsmTile"))))
        return found

    async with started(world) as stage:
        await stage.sees("HEALTHY")
        calm = await layouts()
        world.estate.sick = {world.plane.held[CLUSTER].hsms[1].hsm_id}
        await stage.press("r")
        await stage.sees("Problems (1)")
        assert await layouts() == calm


async def test_clients_without_a_source_are_not_taken_for_no_clients():
    world = healthy()
    world.source = ""
    async with started(world, (80, 24), context=world.context) as stage:
        await stage.sees("1 client not checked.")


async def test_new_data_takes_no_keys_from_a_command_line_that_has_just_opened():
    world = healthy()
    async with started(world, (80, 24), context=world.context) as stage:
        screen = stage.app.current_screen
        screen.set_focus(screen.table)  # as the end of an earlier command does
        await stage.pilot.pause()
        await screen.prompt.open()
        line = screen.focused
        screen.show()
        assert screen.focused is line
