"""The UI calls a cluster healthy only after a finished check of all its present HSMs."""

import asyncio
from dataclasses import replace

import pytest
from support.sync.cli_world import CliWorld, WorldWithTokens
from support.world import CLUSTER, aes
from support.world_faults import FAULTS, KEY

from hsmctl.base.settings.entries import CliMode
from hsmctl.screens.state.commands.check_arguments import check_options
from hsmctl.screens.state.content.key_rows import key_rows, list_keys, read_reports
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.state.verdicts.cluster_verdict import cluster_verdict

pytestmark = pytest.mark.extended


@pytest.fixture
def scene(tmp_path):
    return CliWorld(tmp_path, CliMode.INTERACTIVE)


async def open_ui(scene, publish=lambda _: None):
    session = ContextSession(scene.world.hsmctl(scene.context, folder=scene.folder), publish)
    await refresh(scene, session)
    scene.world.clock.sleep(1)
    return session


async def refresh(scene, session):
    scene.world.clock.sleep(30)
    await session.look()
    await session.refresh_status(afresh=True)
    return session.fleet.cluster(CLUSTER)


async def check(scene, session, line):
    if line.startswith(":check"):
        _, options = check_options(line.removeprefix(":check"), session.connection)
        await session.check(session.fleet.cluster(CLUSTER), options)
    else:
        assert scene.hsmctl(line).code == 0


@pytest.mark.parametrize("line", ["sync check", ":check --via each-hsm", ":check --deep --yes"])
async def test_no_check_covers_an_hsm_that_joins_later(scene, line):
    session = await open_ui(scene)
    await check(scene, session, line)
    cluster = await refresh(scene, session)
    assert session.fleet.is_checked(cluster)
    successor = replace(cluster.hsms[0], hsm_id="hsm-successor22")
    scene.world.plane.held[CLUSTER] = replace(cluster, hsms=(successor, *cluster.hsms[1:]))
    cluster = await refresh(scene, session)
    assert not session.fleet.is_checked(cluster)


async def test_a_shell_that_reads_only_the_token_gives_no_tick(scene):
    FAULTS["key-different"](scene.world)
    session = await open_ui(scene)
    await check(scene, session, f"sync check --replica {CLUSTER}")
    cluster = await refresh(scene, session)
    assert cluster_verdict(cluster, session.fleet).word != "healthy"


@pytest.mark.parametrize("has_old_check", [False, True])
async def test_a_check_that_is_stopped_after_the_token_gives_no_tick(scene, has_old_check):
    def stop_after_comparison(fleet):
        for state in fleet.checks.values():
            if state.running and state.report and state.at and state.at >= fleet.status_read_at:
                asyncio.current_task().cancel()

    session = await open_ui(scene, stop_after_comparison)
    if has_old_check:
        await check(scene, session, ":check")
        scene.world.clock.sleep(601)
    cluster = await refresh(scene, session)
    with pytest.raises(asyncio.CancelledError):
        await asyncio.create_task(check(scene, session, ":check --deep --yes"))
    assert not session.fleet.is_checked(cluster)


async def test_a_later_check_of_the_hsms_does_not_hide_that_tokens_differ(tmp_path):
    scene = WorldWithTokens(tmp_path, CliMode.INTERACTIVE)
    scene.world.tokens.held |= {"a": [aes("desk")], "b": []}
    session = await open_ui(scene)
    await check(scene, session, ":check")
    scene.world.clock.sleep(1)
    await check(scene, session, "sync check --all-clusters --via each-hsm")
    cluster = await refresh(scene, session)
    assert cluster_verdict(cluster, session.fleet).word == "not in sync"


async def test_another_key_value_is_not_called_an_attribute(scene):
    FAULTS["key-different"](scene.world)
    scene.world.tokens.held[CLUSTER] = [replace(aes(KEY), identity=aes(KEY).identity._replace(key_id=b""))]
    session = await open_ui(scene)
    cluster = session.fleet.cluster(CLUSTER)
    no_check = session.fleet.check(cluster)
    listing = list_keys(session.connection, cluster, no_check)
    rows = key_rows(session.connection, cluster, listing, no_check, read_reports(session.connection, listing)).rows
    assert "different value" in [row.status for row in rows]
