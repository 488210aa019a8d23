"""Every tab is judged by the one list of problems, recovers from a failure, and lets `f` lead to a step."""

from contextlib import asynccontextmanager
from dataclasses import replace

import pytest
from support.screens.stage import NEVER, staged
from support.sync.applications import owned_key
from support.world import CLUSTER
from support.world_faults import FAULTS, KEY, SICK, USER, allow_new_hsms, healthy

from hsmctl.base.errors import Denied, PinRefused, Unreachable
from hsmctl.base.settings import ContextKind
from hsmctl.sync.rules.listing.hsm_listings import as_key

pytestmark = pytest.mark.extended

TABS = ("key", "sync", "net", "user", "backups", "clients", "kms", "cluster", "overview")
EXPIRED = Denied("AWS session expired", "ExpiredToken", "aws sso login")


@asynccontextmanager
async def after_a_pass(folder, *tabs):
    """An ordinary context, a minute after its check has passed and these tabs were read."""
    world = healthy()
    key = owned_key(1, KEY, USER, attributes={"encrypt": True, "never-extractable": True, "sensitive": True})
    world.consoles.cluster.keys = (key,)
    world.tokens.held[CLUSTER] = [as_key(key)]
    connection = world.hsmctl(replace(world.context, kind=ContextKind.AWS), folder=folder)
    async with staged(connection, start_on="overview", every=NEVER) as stage:
        await stage.press("c")
        await stage.sees("✓ HEALTHY")
        for noun in tabs:
            await visit(stage, noun)
        world.clock.sleep(60)
        yield stage, world


async def visit(stage, noun):
    stage.app.go(noun, stage.app.session.fleet.cluster(CLUSTER))
    await stage.shows(noun)
    await stage.settle()


async def refresh(stage):
    stage.app.look(afresh=True)
    await stage.settle()


async def test_newer_counts_take_the_ticks_from_keys_and_sync(tmp_path):
    async with after_a_pass(tmp_path, "key") as (stage, world):
        await stage.sees("✓ PASSED", f"✓ {KEY}")
        FAULTS["key-missing"](world)
        world.consoles.cluster.down["app1"] = Unreachable("app1", "no answer", "")
        await refresh(stage)
        await stage.sees("× NOT IN SYNC", f"? {KEY}")
        await visit(stage, "sync")
        await stage.sees("× Key counts")


@pytest.mark.parametrize(("fault", "sign"), [("key-missing", "×"), ("key-attribute", "▲")])
async def test_a_difference_that_keys_lists_reaches_the_header(fault, sign, tmp_path):
    async with after_a_pass(tmp_path, "key") as (stage, world):
        FAULTS[fault](world)
        await stage.pilot.press("r")
        await stage.sees(f"{sign} NOT IN SYNC", f"{sign} 1 problem")
        assert f"✓ {KEY}" not in stage.text


async def test_keys_finds_the_key_of_a_gap_that_is_still_new(tmp_path):
    async with after_a_pass(tmp_path, "key") as (stage, world):
        FAULTS["key-missing"](world)
        FAULTS["replication-slow"](world)
        stage.app.look(afresh=True)
        await stage.sees(f"× {KEY}", "× 1 problem")


async def test_a_tab_that_failed_reads_again_when_it_is_opened(tmp_path):
    async with after_a_pass(tmp_path) as (stage, world):
        world.consoles.cluster.down["app1"] = Unreachable("app1", "no answer", "")
        await visit(stage, "user")
        await stage.sees("Could not read the users")
        world.consoles.cluster.down.clear()
        await stage.press("1", "6")
        await stage.sees("✓ PASSED")


async def test_opening_a_tab_repeats_no_refused_login(tmp_path):
    async with after_a_pass(tmp_path) as (stage, world):
        world.consoles.cluster.down["app1"] = PinRefused("app1", "CKR_PIN_INCORRECT", "")
        await visit(stage, "user")
        world.consoles.cluster.down.clear()
        await visit(stage, "overview")
        await visit(stage, "user")
        assert "Could not read the users" in stage.text


async def test_a_tab_and_a_check_recover_when_the_credentials_are_renewed(tmp_path):
    async with after_a_pass(tmp_path) as (stage, world):
        world.aws.error = world.plane.error = world.estate.keys_error = EXPIRED
        await stage.press("c")
        world.consoles.cluster.down["app1"] = EXPIRED  # as through Session Manager
        await visit(stage, "user")
        await stage.sees("Could not read the users")
        await stage.until(lambda: stage.app.session.fleet.error, "the refusal in the header")
        world.aws.error = world.plane.error = world.estate.keys_error = None
        world.consoles.cluster.down.clear()
        world.clock.sleep(1)
        stage.app.look()
        await stage.sees("✓ PASSED", "✓ no problems")


async def test_f_opens_the_step_of_the_worst_problem_from_every_tab(tmp_path):
    async with after_a_pass(tmp_path) as (stage, world):
        FAULTS["key-missing"](world)
        await stage.press("c")
        allow_new_hsms(world)
        stage.app.session.arming.arm()
        for noun in (*TABS, "timeline", "log"):
            await visit(stage, noun)
            await stage.pilot.press("f")
            await stage.sees(f"Replace {SICK} of", "What happens")
            await stage.press("escape")


async def test_f_opens_the_step_of_another_cluster_from_the_list_of_problems(tmp_path):
    async with after_a_pass(tmp_path) as (stage, world):
        empty = replace(world.plane.held[CLUSTER], cluster_id="cluster-bbbbbbbbbbb", hsms=(), tags={"Name": "second"})
        world.plane.held[empty.cluster_id] = empty
        await refresh(stage)
        await stage.pilot.press("f")
        await stage.sees("Allow changes")
        assert stage.app.current_screen.cluster.name == "second"
