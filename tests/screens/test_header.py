"""The header shows running changes and holds, and counts no planned work. Footers offer the daily jobs."""

import asyncio
from contextlib import suppress
from dataclasses import replace

import pytest
from support.model.cloud import Killed
from support.model.timeline import MINUTE
from support.routine.jobs import JOBS
from support.screens.operation_world import BEGUN, OTHER, with_operation
from support.screens.stage import NEVER, opened, staged
from support.world import CLUSTER, NOW, World, three_hsms

from hsmctl.aws.cluster import ClusterState, HsmState
from hsmctl.change.storage import Hold
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.state.verdicts.cluster_problems import all_problems
from hsmctl.screens.state.verdicts.cluster_verdict import cluster_verdict
from hsmctl.screens.state.words.problem_count import needing_attention

pytestmark = pytest.mark.extended

JOB_BY_NAME = {job.name: job for job in JOBS}
NEW_CLUSTER = "a second cluster comes"


def colleague(world):
    return world.hsmctl(folder=world.folder / "colleague")


async def refresh(session):
    await session.look()
    await asyncio.gather(session.refresh_status(), session.read_unfinished())


def interrupt_before_activation(world, meanwhile):
    def look():
        if any(cluster.state is ClusterState.INITIALIZED for cluster in world.plane.held.values()):
            meanwhile()
            raise Killed

    world.meanwhile = look
    with suppress(Killed):
        JOB_BY_NAME[NEW_CLUSTER].do(world)
        pytest.fail("the cluster was never seen initialized")
    world.meanwhile = None


@pytest.mark.parametrize(
    "name", [NEW_CLUSTER, "a second cluster is restored", "add an HSM", "replace an HSM", "park", "unpark"]
)
def test_no_moment_of_planned_work_counts_as_a_problem(name, tmp_path):
    job = JOB_BY_NAME[name]
    world = job.prepare(tmp_path)
    published = []
    session = ContextSession(colleague(world), published.append)
    with asyncio.Runner() as runner:
        runner.run(refresh(session))
        published.clear()
        world.meanwhile = lambda: runner.run(refresh(session))
        job.do(world)
    problems = [problem for fleet in published for problem in all_problems(fleet)]
    assert problems
    assert {problem.says for problem in needing_attention(problems)} == set()


def test_an_open_cluster_is_unsafe_once_its_activation_stalls_or_dies(tmp_path):
    world = JOB_BY_NAME[NEW_CLUSTER].prepare(tmp_path)
    words = []

    def look():
        session = ContextSession(colleague(world), lambda _: None)
        asyncio.run(refresh(session))
        words.append(cluster_verdict(session.fleet.cluster("staging"), session.fleet).word)

    interrupt_before_activation(world, lambda: (look(), world.clock.sleep(11 * MINUTE), look()))
    look()
    assert words == ["changing", "unsafe", "unsafe"]


def test_the_header_shows_the_progress_of_a_colleague(tmp_path):
    world = JOB_BY_NAME[NEW_CLUSTER].prepare(tmp_path)
    headers = []

    async def look():
        async with staged(colleague(world), (140, 40), every=NEVER) as stage:
            await stage.sees_line("● Bring up staging", "━─", "7/10", "read-only")
            headers.append(stage.line("read-only"))

    interrupt_before_activation(world, lambda: asyncio.run(look()))
    assert "problem" not in headers[0]


async def test_an_hsm_that_aws_is_creating_is_listed_and_not_counted():
    world = World()
    *others, last = three_hsms().hsms
    world.plane.held[CLUSTER] = replace(three_hsms(), hsms=(*others, replace(last, state=HsmState.CREATE_IN_PROGRESS)))
    async with opened(world) as stage:
        await stage.press("1")
        await stage.sees("● work in progress", "─ In progress ─")
        assert "problem" not in stage.text.lower()


async def test_the_header_says_which_cluster_is_on_hold():
    world = World()
    world.plane.held[OTHER] = replace(three_hsms(), cluster_id=OTHER, hsms=(), tags={})
    for cluster_id in (CLUSTER, "cluster-elsewhere22"):
        world.estate.held[cluster_id] = Hold(cluster_id=cluster_id, reason="audit", set_at=NOW, set_by="ann")
    async with opened(world) as stage:
        await stage.sees_line(" 1 ON HOLD ", "read-only")
        await stage.enter(f"backups {CLUSTER}")
        await stage.sees_line("  HOLD ", "read-only")
        await stage.enter(f"backups {OTHER}")
        await stage.misses(" HOLD ")


@pytest.mark.parametrize(("cluster_id", "name"), [(CLUSTER, "lab"), (OTHER, OTHER)])
async def test_an_interrupted_change_is_titled_in_words(cluster_id, name, tmp_path):
    async with staged(with_operation(World(), cluster_id).hsmctl(folder=tmp_path), every=NEVER) as stage:
        await stage.sees(f"interrupted: add 1 HSM to {name}")
        assert BEGUN not in stage.line("interrupted")


async def test_a_narrow_footer_offers_to_export_a_key():
    async with opened() as stage:
        await stage.press("3")
        await stage.sees_line("E Export", "? Help")


async def test_changing_a_password_is_in_a_narrow_footer_and_is_found_as_rotating():
    async with opened() as stage:
        await stage.press("6")
        await stage.sees_line("P Password", "? Help")
        await stage.pilot.press("a", *"rotate")
        await stage.misses("Unlock")
        await stage.sees("Change password")
