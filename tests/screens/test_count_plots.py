"""The cards plot the last hour on one scale, so that one key and an uneven load can be seen."""

import re
from dataclasses import replace
from datetime import timedelta

import pytest
from support.screens.stage import NEVER, staged
from support.world import CLUSTER, HSMS, NOW, World, hsm, three_hsms

from hsmctl.aws.metrics import Sample
from hsmctl.cluster.rules.count_gaps import gap_series
from hsmctl.screens.views.overview.count_plots import CountPlots
from hsmctl.screens.widgets.glyph import TextRole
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


@pytest.mark.parametrize("size", [(14, 1), (32, 2), (70, 4)])
@pytest.mark.parametrize("growth", [0, 100, -100])
def test_one_key_that_is_missing_since_the_last_minute_shows_on_any_scale(size, growth):
    counts = [8000 + growth * minute for minute in range(60)]
    plots = CountPlots({"full": minutes(counts), "short": minutes([*counts[:-1], counts[-1] - 1])}, NOW)
    full = heights(plots.gap_lines("full", *size, TextRole.BAD))
    short = heights(plots.gap_lines("short", *size, TextRole.BAD))
    assert short[:-1] == full[:-1]
    assert 0 < short[-1] < full[-1]


def test_only_the_open_gap_is_coloured():
    plots = CountPlots({"full": minutes([9] * 5), "short": minutes([9, 8, 9, 8, 8])}, NOW)
    (line,) = plots.gap_lines("short", 60, 1, TextRole.BAD)
    assert [len(part) for part, role in line if role is TextRole.BAD] == [2]


def test_half_the_load_is_half_as_high():
    plots = CountPlots({"busy": minutes([200] * 60), "calm": minutes([100] * 60)}, NOW)
    assert heights(plots.load_lines("busy", 3, 2)) == [14] * 3
    assert heights(plots.load_lines("calm", 3, 2)) == [7] * 3


@pytest.mark.parametrize(("late", "drawn"), [(4, "···▁▁▁"), (20, "·▁▁▁··")])
def test_minutes_without_a_value_are_not_drawn_as_zero(late, drawn):
    plots = CountPlots({"idle": minutes([0] * 30)}, NOW + timedelta(minutes=late))
    assert text(plots.load_lines("idle", 6, 1)[0]) == drawn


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
    async with staged(world.hsmctl(), size, start_on="overview", every=NEVER) as stage:
        await stage.sees("HEALTHY", "Recent events")
        await stage.until(lambda: len(re.findall("·[▁-█]{3}", stage.text)) == plots, f"{plots} plots")


@pytest.mark.parametrize(("late", "coloured"), [(1, [10]), (6, [])])
def test_a_gap_stays_open_while_the_value_of_the_fuller_hsm_is_only_late(late, coloured):
    plots = CountPlots({"full": minutes([9] * (10 - late) + [None] * late), "short": minutes([8] * 10)}, NOW)
    (line,) = plots.gap_lines("short", 60, 1, TextRole.BAD)
    assert [len(part) for part, role in line if role is TextRole.BAD] == coloured
