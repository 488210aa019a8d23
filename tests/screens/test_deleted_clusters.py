"""The terminal UI reports a deleted cluster that the settings name, as `status` does."""

from dataclasses import replace

import pytest
from support.screens.stage import opened
from support.world import CLUSTER, HSMS, NOW, World, aws_context

from hsmctl.aws.cluster import Backup, BackupState, ClusterState
from hsmctl.base.settings.entries import ClientEntry, ClusterEntry
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.state.session.session_group import SessionGroup
from hsmctl.screens.views.fleet.table import fleet_verdict

pytestmark = pytest.mark.extended

OTHER = "cluster-bbbbbbbbbbb"
OTHER_ACCOUNT = "222222222222"
BACKUP = Backup(backup_id="backup-nnnnnnnnnnn", state=BackupState.READY, cluster_id=CLUSTER, created=NOW)
SECTION = {"cluster": {"orders": ClusterEntry(min_azs=2)}}


def world_after_deletion(other_name=""):
    world = World()
    held = world.plane.held
    if other_name:
        held[OTHER] = replace(held[CLUSTER], cluster_id=OTHER, tags={"Name": other_name})
    held[CLUSTER] = replace(held[CLUSTER], state=ClusterState.DELETED, hsms=(), tags={"Name": "orders"})
    world.plane.backup_list = (BACKUP, replace(BACKUP, backup_id="backup-ooooooooooo", cluster_id=OTHER))
    return world


async def session_of(world, **settings):
    session = ContextSession(world.hsmctl(replace(aws_context(), **settings)), lambda _: None)
    await session.look()
    await session.refresh_status()
    return session


def locations(*sessions):
    return [problem.location for problem in SessionGroup(sessions).problems]


async def test_f_opens_the_restore_of_the_only_cluster():
    context = replace(aws_context(), clients=(ClientEntry(name="app1", host="app1"),), **SECTION)
    async with opened(world_after_deletion(), context, (100, 30)) as stage:
        await stage.sees_line("×", "cluster orders is deleted")
        assert "no problems" not in stage.text
        stage.app.session.arming.arm()
        await stage.pilot.press("f")
        await stage.sees(BACKUP.backup_id)
        await stage.pilot.press("escape")


async def test_its_details_say_how_a_retirement_ends():
    async with opened(world_after_deletion(), replace(aws_context(), **SECTION), (100, 30)) as stage:
        await stage.sees("cluster orders is deleted")
        await stage.pilot.press("enter")
        await stage.sees("hsmctl config unset cluster.orders")


async def test_it_marks_no_tab_of_another_cluster():
    async with opened(world_after_deletion("billing"), replace(aws_context(), **SECTION), (100, 30)) as stage:
        await stage.sees("cluster orders is deleted")
        await stage.pilot.press("enter")
        await stage.sees_line("2 HSMs", "More ×")
        assert "HSMs ×" not in stage.text


@pytest.mark.parametrize(("settings", "banner"), [(SECTION, "2 problems"), ({}, "1 problem in 1 of 1 cluster")])
async def test_the_banner_does_not_count_its_problem_in_another_cluster(settings, banner):
    world = world_after_deletion("billing")
    world.plane.backup_list = (BACKUP,)
    session = await session_of(world, **settings)
    (first_line, *_) = fleet_verdict(session.fleet, SessionGroup([session]).problems, 200)
    assert "".join(text for text, _ in first_line).rstrip().endswith(banner)


async def delete_open_cluster(stage, world):
    held = world.plane.held
    held[CLUSTER] = replace(held[CLUSTER], state=ClusterState.DELETED, hsms=())
    await stage.app.session.look()


@pytest.mark.parametrize("tab", ["overview", "sync"])
async def test_the_screens_of_a_cluster_close_when_it_is_deleted(tab):
    world = World()
    async with opened(world, aws_context(), (100, 30)) as stage:
        await stage.sees(HSMS[0])
        await stage.enter(tab)
        await stage.sees("1 Overview")
        await delete_open_cluster(stage, world)
        await stage.sees("has been deleted", "No cluster in account")


@pytest.mark.parametrize("key", ["question_mark", "colon"])
async def test_they_stay_while_a_window_or_the_command_line_is_open(key):
    world = World()
    async with opened(world, aws_context(), (100, 30)) as stage:
        await stage.sees(HSMS[0])
        await stage.enter("overview")
        await stage.sees("1 Overview")
        overview = stage.app.screen
        await stage.pilot.press(key)
        await stage.until(lambda: stage.app.screen.is_modal or overview.query("CommandLine"), key)
        await delete_open_cluster(stage, world)
        overview.tick()
        assert stage.app.current_screen is overview
        await stage.pilot.press("escape")
        await stage.sees("has been deleted")


async def test_they_stay_until_the_user_has_typed_a_filter():
    world = World()
    async with opened(world, aws_context(), (100, 30)) as stage:
        await stage.sees(HSMS[0])
        await stage.enter("hsms")
        await stage.sees("1 Overview")
        hsms = stage.app.screen
        await stage.pilot.press("slash", "h")
        await stage.until(lambda: any(line.has_focus_within for line in hsms.query("FilterLine")), "the filter")
        await delete_open_cluster(stage, world)
        hsms.tick()
        await stage.settle()
        assert stage.app.current_screen is hsms
        await stage.pilot.press("enter")
        await stage.sees("has been deleted")


async def test_a_cluster_that_was_listed_in_another_account_is_not_deleted():
    world = World()
    session = await session_of(world)
    session.fleet = session.fleet._replace(account=OTHER_ACCOUNT)
    del world.plane.held[CLUSTER]
    await session.look()
    assert not session.fleet.deleted_ids


async def test_the_screens_of_a_cluster_close_when_the_credentials_are_another_accounts():
    world = World()
    async with opened(world, aws_context(), (100, 30)) as stage:
        await stage.sees(HSMS[0])
        await stage.enter("hsms")
        await stage.sees("1 Overview")
        session = stage.app.session
        session.fleet = session.fleet._replace(account=OTHER_ACCOUNT)
        await delete_open_cluster(stage, world)
        await stage.sees("now for another account", "No cluster in account")
        assert "has been deleted" not in stage.text


@pytest.mark.parametrize("is_same_account", [True, False])
async def test_changes_stay_allowed_only_in_the_same_account(is_same_account):
    world = World()
    session = await session_of(world, account_id=None)
    session.arming.arm()
    if not is_same_account:
        world.aws.account = OTHER_ACCOUNT
    await session.look()
    assert session.arming.armed is is_same_account


async def test_changes_that_were_allowed_before_the_account_was_known_stay_allowed():
    session = ContextSession(World().hsmctl(replace(aws_context(), account_id=None)), lambda _: None)
    session.arming.arm()
    await session.look()
    assert session.arming.armed


async def test_a_deleted_cluster_is_not_shown_under_another_account():
    world = world_after_deletion()
    session = await session_of(world, account_id=None, **SECTION)
    assert session.fleet.deleted
    world.aws.account = OTHER_ACCOUNT
    await session.look()
    assert not session.fleet.deleted


async def test_the_status_is_read_again_in_another_account():
    world = world_after_deletion()
    session = await session_of(world, account_id=None, **SECTION)
    world.aws.account = OTHER_ACCOUNT
    world.clock.sleep(1)
    await session.look()
    await session.refresh_status()
    assert session.fleet.status_read_at == world.clock.now()


async def test_a_cluster_that_is_listed_again_is_not_deleted():
    world = World()
    session = await session_of(world)
    cluster = world.plane.held.pop(CLUSTER)
    await session.look()
    assert session.fleet.deleted_ids == {CLUSTER}
    world.plane.held[CLUSTER] = cluster
    await session.look()
    assert not session.fleet.deleted_ids


@pytest.mark.parametrize("settings", [SECTION, {"clusters": (CLUSTER, OTHER)}], ids=["section", "id"])
async def test_the_other_clusters_keep_their_status(settings):
    session = await session_of(world_after_deletion("billing"), **settings)
    assert locations(session) == ["orders"]
    assert list(session.fleet.statuses) == [OTHER]


async def test_a_cluster_that_no_setting_names_is_no_problem():
    assert locations(await session_of(world_after_deletion("billing"))) == []


async def test_the_problem_ends_with_the_last_section():
    session = await session_of(world_after_deletion(), **SECTION)
    session.connection.use_settings(replace(session.connection.settings, context=aws_context()))
    await session.refresh_status(afresh=True)
    assert locations(session) == []


async def test_a_region_without_clusters_misses_none():
    assert locations(await session_of(world_after_deletion(), clusters=("cluster-ccccccccccc",))) == []


async def test_a_mistyped_id_beside_a_cluster_is_reported():
    session = await session_of(world_after_deletion("billing"), clusters=(OTHER, "cluster-ccccccccccc"))
    assert "cluster-ccccccccccc not found" in str(session.fleet.status_error)


@pytest.mark.parametrize(("context", "expected"), [("prod", []), ("test", ["orders in prod/eu-central-1"])])
async def test_only_a_namesake_in_another_region_of_the_context_takes_the_name_over(context, expected):
    elsewhere = await session_of(world_after_deletion("orders"), name=context)
    elsewhere.fleet = elsewhere.fleet._replace(region="eu-west-1")
    assert locations(elsewhere, await session_of(world_after_deletion(), **SECTION)) == expected


async def test_among_several_contexts_no_form_opens_for_it():
    sessions = [await session_of(World(), name="test"), await session_of(world_after_deletion(), **SECTION)]
    (problem,) = (problem for problem in SessionGroup(sessions).problems if problem.location)
    assert not problem.next_step.command
