"""The cards plot the sessions of the last hour on one scale, which they name, so that an uneven load can be seen."""

import re
from dataclasses import replace
from datetime import timedelta

import pytest
from support.screens.stage import NEVER, staged
from support.world import CLUSTER, HSMS, NOW, World, hsm, three_hsms
from textual.geometry import Size

from hsmctl.aws.metrics import Sample
from hsmctl.cluster.rules.count_gaps import gap_series
from hsmctl.screens.views.overview.count_plots import CountPlots
from hsmctl.status.rules.fact_findings import judge_sessions
from hsmctl.status.rules.facts import Facts

pytestmark = pytest.mark.extended


def minutes(values):
    """The last value is that of now; None is a minute without one."""
    ages = reversed(range(len(values)))
    return [
        Sample(NOW - timedelta(minutes=age), value)
        for age, value in zip(ages, values, strict=True)
        if value is not None
    ]


def text(line):
    return "".join(part for part, _ in line)


def heights(lines):
    return [sum(map(" ▁▂▃▄▅▆▇█".index, column)) for column in zip(*map(text, lines), strict=True)]


def test_half_the_load_is_half_as_high():
    plots = CountPlots({"busy": minutes([200] * 60), "calm": minutes([100] * 60)}, NOW)
    assert heights(plots.lines("busy", Size(3, 2))) == [14] * 3
    assert heights(plots.lines("calm", Size(3, 2))) == [7] * 3


@pytest.mark.parametrize(("late", "drawn"), [(4, "···▁▁▁"), (20, "·▁▁▁··")])
def test_minutes_without_a_value_are_not_drawn_as_zero(late, drawn):
    plots = CountPlots({"idle": minutes([0] * 30)}, NOW + timedelta(minutes=late))
    assert text(plots.lines("idle", Size(6, 1))[0]) == drawn


@pytest.mark.parametrize(
    ("full", "gaps"), [([9, 9, 9, 9], [0, 1, 1, 1]), ([9, 9, 9, None], [0, 1, 1]), ([None, 9, 9, 9], [1, 1, 1])]
)
def test_a_new_hsm_keeps_the_history_of_a_gap_and_a_missing_value_closes_none(full, gaps):
    samples = {"full": minutes(full), "short": minutes([9, 8, 8, 8]), "new": minutes([8])}
    assert [sample.value for sample in gap_series(samples, list(samples))["short"]] == gaps


def test_sessions_that_were_read_only_for_the_plot_raise_no_alarm():
    samples = {HSMS[0]: minutes([2048, *[None] * 20])}
    assert not list(judge_sessions(Facts(cluster=three_hsms(), at=NOW), samples))


@pytest.mark.parametrize(
    ("count", "size", "plots"),
    [(3, (80, 24), 0), (3, (120, 40), 3), (9, (120, 44), 9), (32, (120, 40), 0), (32, (200, 55), 32)],
)
async def test_every_hsm_has_a_plot_where_there_is_room(count, size, plots):
    world = World()
    hsms = tuple(hsm(f"hsm-{n:011d}", f"eu-central-1{'abc'[n % 3]}", f"127.16.0.{n}") for n in range(count))
    world.plane.held = {CLUSTER: replace(three_hsms(), hsms=hsms)}
    world.tokens.held = {member.hsm_id: list(world.keys) for member in hsms}
    world.estate.keys = dict.fromkeys(world.tokens.held, (5,) * 30)
    world.estate.others["HsmSessionCount"] = 2.0
    async with staged(world.hsmctl(), size, start_on="overview", every=NEVER) as stage:
        await stage.sees("HEALTHY", "Recent events")
        await stage.until(lambda: len(re.findall("·[▁-█]", stage.text)) == plots, f"{plots} plots")
        assert ("sessions, last hour: 0 to 2" in stage.text) == bool(plots)
