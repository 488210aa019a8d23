"""A toast, an event and a row in Operations say the same of a change, and the overview counts no dead HSM."""

from dataclasses import replace
from datetime import timedelta

import pytest
from support.changes.meanwhile import interrupt
from support.screens.held_changes import HeldChanges
from support.screens.stage import NEVER, staged
from support.world import CLUSTER, HSMS, NOW, World, three_hsms

from hsmctl.aws.cluster import HsmState
from hsmctl.aws.metrics import Sample
from hsmctl.base.errors import Conflict
from hsmctl.base.evidence import Ok
from hsmctl.change.rules.outcome import ChangeState, outcome_text
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.screens.state.facts.watched_hsms import WatchedHsms
from hsmctl.screens.views.overview.panels import capacity_lines
from hsmctl.status.rules.facts import Facts
from hsmctl.status.rules.status import cluster_status

pytestmark = pytest.mark.extended

SIZE = (120, 40)
TITLE = "Add 1 HSM to orders"


def named_world(folder):
    world = World()
    world.folder = folder
    world.plane.held[CLUSTER] = replace(world.plane.held[CLUSTER], tags={"Name": "orders"})
    return world


def refuse(*_, **__):
    raise Conflict("CreateHsm", "there is no capacity")


@pytest.mark.parametrize(("outcome", "sign"), [("Done", "✓"), ("Stopped", "▲"), ("Failed", "×")])
async def test_result_event_and_row_have_one_text(outcome, sign, tmp_path):
    world = named_world(tmp_path)
    if outcome == "Failed":
        world.plane.create_hsm = refuse
    connection = world.hsmctl(folder=tmp_path)
    held = HeldChanges(connection)
    text = f"{outcome}: {TITLE}"
    async with staged(connection, SIZE, start_on="overview", every=NEVER) as stage:
        await stage.enter("arm")
        await stage.enter("add")
        await stage.sees("What happens")
        await stage.pilot.press("ctrl+j")
        while await held.is_held(stage):
            if outcome == "Stopped" and held.step.action == ClusterAction.CREATE_HSM:
                stage.app.session.fleet.runs[-1].stop_request.set()
            held.go_on()
        await stage.settle()
        await stage.sees_line(f"{sign} {text}")
        stage.app.dismiss_results()
        for key in ("x", "8"):
            await stage.press(key)
            await stage.sees(text)
        farewell = "\n".join(stage.app.open_change_lines())
    if outcome == "Stopped":
        assert text in farewell
        assert "Still billed: HSM" in farewell
        assert "hsmctl operation resume " in farewell
    else:
        assert not farewell


@pytest.mark.parametrize(("error", "outcome"), [("", "Stopped"), ("timed out", "Failed")])
async def test_an_open_change_has_one_word_and_one_key(error, outcome, tmp_path):
    world = named_world(tmp_path)
    operation_id = interrupt(world, "hsm add").split()[2]
    if error:
        world.journal.append("step-failed", {"operation": operation_id, "number": 1, "error": error})
    async with staged(world.hsmctl(folder=tmp_path), SIZE, start_on="overview", every=NEVER) as stage:
        for key in ("1", "exclamation_mark", "x"):
            await stage.press(key)
            await stage.sees(f"{outcome}: {TITLE}", "f  Resume")
            assert not {"interrupted", "unfinished"} & set(stage.text.lower().split())


def test_the_reason_for_a_change_does_not_read_as_its_outcome():
    assert outcome_text(ChangeState.DONE, "replace hsm-a because it has failed") == "Done: Replace hsm-a"


def facts_with(*values, cluster=None):
    """The first HSM has these values of HsmUnhealthy, one a minute until now; the others are healthy."""
    series = dict.fromkeys(HSMS, (Sample(NOW, 0),))
    series[HSMS[0]] = [Sample(NOW - timedelta(minutes=age), value) for age, value in enumerate(values[::-1])][::-1]
    return Facts(cluster=cluster or three_hsms(), at=NOW, unhealthy=Ok(series))


@pytest.mark.parametrize(
    ("readings", "events"),
    [
        ([(0, 0)], []),
        ([(0, 1, 1), (0, 1, 1, 1)], [("became unhealthy at about this time", 1)]),
        ([(1, 1)], [("found unhealthy", 0)]),
        ([(0, 0), (0, 1, 1)], [("found unhealthy", 0)]),
        ([(0, 1), ()], [("became unhealthy at about this time", 0)]),
        ([(0, 1), (1, 0)], [("became unhealthy at about this time", 0), ("became healthy again", 0)]),
    ],
)
def test_the_death_of_an_hsm_is_one_event(readings, events):
    watched = WatchedHsms()
    for values in readings:
        watched.watch(facts_with(*values), NOW)
    expected = [(f"{words}: {HSMS[0]}", NOW - timedelta(minutes=age)) for words, age in events]
    assert [(event.says, event.at) for event in watched.events[CLUSTER]] == expected


async def test_the_overview_lists_the_death_of_an_hsm():
    world = World()
    world.estate.sick = {HSMS[2]}
    async with staged(world.hsmctl(), SIZE, start_on="overview", every=NEVER) as stage:
        await stage.sees(f" unhealthy: {HSMS[2]}")


def with_degraded_hsm():
    first, *others = three_hsms().hsms
    return replace(three_hsms(), hsms=(replace(first, state=HsmState.DEGRADED), *others))


@pytest.mark.parametrize(
    ("facts", "reserve"),
    [
        (facts_with(0), [" If an AZ fails, 2 HSMs remain"]),
        (facts_with(1), [" If an AZ fails, 1 HSM remains"]),
        (facts_with(0, cluster=with_degraded_hsm()), [" If an AZ fails, 1 HSM remains"]),
        (facts_with(), []),
    ],
)
def test_the_reserve_counts_only_hsms_that_are_known_to_work(facts, reserve):
    lines = capacity_lines(facts.cluster, cluster_status(facts), 40, roomy=True)
    assert [line[0][0] for line in lines if "AZ" in line[0][0]] == reserve
