"""The bars show running changes and holds, and counts no planned work. Footers offer the daily jobs."""

import asyncio
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta

import pytest
from support.model.cloud import Killed
from support.model.timeline import MINUTE
from support.routine.jobs import JOBS
from support.screens.operation_world import BEGUN, OTHER, with_operation
from support.screens.stage import NEVER, opened, staged
from support.world import CLUSTER, HSMS, NOW, MemoryJournal, World, lab_context, three_hsms
from textual.geometry import Size

from hsmctl.aws.cluster import ClusterState, HsmState
from hsmctl.aws.metrics import Sample
from hsmctl.base.command import Command
from hsmctl.base.evidence import Ok
from hsmctl.base.marks import Mark
from hsmctl.base.settings import ContextKind
from hsmctl.change.storage import Hold
from hsmctl.cluster.rules.cloudtrail_event import CloudTrailEvent
from hsmctl.screens.frame.problem_panel import problem_keys
from hsmctl.screens.state.content.hsm_figures import figures_by_zone
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.state.verdicts.cluster_problems import all_problems
from hsmctl.screens.state.verdicts.cluster_verdict import cluster_verdict
from hsmctl.screens.state.words.problem_count import needing_attention
from hsmctl.screens.views.fleet.panels import FleetPanels
from hsmctl.status.rules.problem import Cause, Problem, Remedy, StatusSeverity, StatusTopic
from hsmctl.sync.rules.advice.repair_checklist import Repair, RepairRow, checklist_of_steps
from hsmctl.sync.rules.evidence.cluster_evidence import NextStep, StepAction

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


def test_the_strip_shows_the_progress_of_a_colleague(tmp_path):
    world = JOB_BY_NAME[NEW_CLUSTER].prepare(tmp_path)
    headers = []

    async def look():
        async with staged(colleague(world), (140, 40), every=NEVER) as stage:
            await stage.sees_line("● Bring up staging", "step 7 of 10")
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
        await stage.sees_line(" NO DELETING (1) ", "read-only")
        await stage.enter(f"backups {CLUSTER}")
        await stage.sees_line(" NO DELETING  ", "read-only")
        await stage.enter(f"backups {OTHER}")
        await stage.misses("NO DELETING")


@pytest.mark.parametrize(("cluster_id", "name"), [(CLUSTER, "lab"), (OTHER, OTHER)])
async def test_an_interrupted_change_is_titled_in_words(cluster_id, name, tmp_path):
    async with staged(with_operation(World(), cluster_id).hsmctl(folder=tmp_path), every=NEVER) as stage:
        await stage.sees(f"Failed: Add 1 HSM to {name}")
        assert BEGUN not in stage.line("Failed:")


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


async def started(world):
    session = ContextSession(world.hsmctl(replace(lab_context(), kind=ContextKind.AWS)), lambda _: None)
    await refresh(session)
    return session


@pytest.mark.parametrize(("minutes", "says"), [(3, "Counts differ"), (30, "Key counts differ")])
async def test_a_young_gap_is_a_problem_even_on_a_new_hsm(minutes, says):
    world = World()
    world.trail.events.append(
        CloudTrailEvent(event_id="1", at=NOW, name="CreateHsm", service="cloudhsm", who="", mentions={HSMS[0]})
    )
    world.estate.keys = dict.fromkeys(HSMS, [5] * minutes) | {HSMS[0]: [5] * (minutes - 3) + [4] * 3}
    fleet = (await started(world)).fleet
    assert cluster_verdict(fleet.cluster(CLUSTER), fleet) == (Mark.PENDING, "changing", says)


async def test_a_cluster_that_nobody_initializes_is_no_work_in_progress():
    world = World()
    world.plane.held[CLUSTER] = replace(three_hsms(), state=ClusterState.UNINITIALIZED, hsms=three_hsms().hsms[:1])
    problems = needing_attention(all_problems((await started(world)).fleet))
    assert [problem.brief for problem in problems] == ["uninitialized"]


def pending(**fields):
    return Problem(topic=StatusTopic.KEYS, severity=StatusSeverity.PENDING, brief="", says="", **fields)


def repair_by(verb, **fields):
    due = NextStep(StepAction.REPLACE, "A step", "", Command(verb, cluster=CLUSTER), due=True)
    rows = (RepairRow("A step", False),)
    return Remedy(repair=Repair(subject="kek", faulty_ids=HSMS[:1], rows=rows, current=0, due=due, **fields))


@pytest.mark.parametrize(
    "problem", [pending(cause=Cause.COPYING), pending(remedy=repair_by("sync check", awaits_last_check=True))]
)
def test_a_key_counts_until_it_was_seen_on_every_hsm(problem):
    assert needing_attention([problem]) == [problem]


@pytest.mark.parametrize(("verb", "is_counted"), [("hsm replace", False), ("user repair", True)])
def test_steps_are_not_counted_if_one_plan_takes_them(verb, is_counted):
    first = NextStep(StepAction.REPLACE, "A step", "", Command(verb, "x", cluster=CLUSTER), due=True)
    repair = checklist_of_steps((first, NextStep(StepAction.CHECK, "Check again", "")))
    line = problem_keys(pending(remedy=Remedy(repair=repair)), 80)
    assert any("Step 1 of 2" in text for text, _ in line) is is_counted


async def test_the_worst_hsm_of_a_card_is_first():
    fleet = (await started(World())).fleet
    cluster = replace(three_hsms(), hsms=tuple(replace(hsm, zone="a") for hsm in three_hsms().hsms))
    unknown = replace(pending(hsms=HSMS), severity=StatusSeverity.UNKNOWN)
    critical = replace(pending(hsms=(max(HSMS),)), severity=StatusSeverity.CRITICAL)
    fleet = fleet._replace(problems={CLUSTER: (critical, unknown)})
    assert figures_by_zone(cluster, fleet)["a"][0].hsm_id == max(HSMS)


async def test_listing_a_cluster_that_stays_too_small_does_not_read_the_journal():
    class CountingJournal(MemoryJournal):
        reads = 0

        def summary(self):
            self.reads += 1
            return super().summary()

    world = World(journal=CountingJournal())
    world.plane.stuck = True
    world.plane.held[CLUSTER] = replace(three_hsms(), hsms=three_hsms().hsms[:1])
    session = await started(world)
    world.journal.reads = 0
    await session.look()
    assert world.journal.reads == 0


def test_an_open_ui_sees_that_an_activation_has_died(tmp_path):
    world = JOB_BY_NAME[NEW_CLUSTER].prepare(tmp_path)
    session = ContextSession(colleague(world), lambda _: None)
    with asyncio.Runner() as runner:
        interrupt_before_activation(world, lambda: runner.run(refresh(session)))
        assert session.running
        runner.run(session.read_unfinished())
        assert not session.running
        runner.run(session.look())
    assert cluster_verdict(session.fleet.cluster("staging"), session.fleet).word == "unsafe"


async def test_the_peak_of_15_minutes_leaves_out_what_was_read_for_the_plots():
    session = await started(World())
    samples = [Sample(NOW - timedelta(minutes=40), 2000), Sample(NOW, 7)]
    session.share(session.fleet.cluster(CLUSTER), session.epoch, sessions=Ok(dict.fromkeys(HSMS, samples)))
    lines = FleetPanels(session.fleet.clusters, session.fleet, NOW).lines(Size(200, 40))
    assert f"{HSMS[0]}      7" in "".join(text for line in lines for text, _ in line)
