"""The evidence and the steps of a repair are not cut while their panes have room."""

from dataclasses import replace

import pytest
from support.screens.stage import opened
from support.world_faults import FAULTS, allow_new_hsms, healthy
from textual.geometry import Size

from hsmctl.base.command import Command
from hsmctl.screens.widgets.repair_text import repair_lines
from hsmctl.sync.rules.advice.repair_checklist import Repair, RepairRow
from hsmctl.sync.rules.evidence.cluster_evidence import NextStep, StepAction

pytestmark = pytest.mark.extended

LONG_STEP = "Write the addresses of the remaining HSMs to app1, app2, app3 and app4"
REPAIR = Repair(
    rows=(RepairRow(LONG_STEP, is_done=True), RepairRow("Delete", is_done=False), RepairRow(LONG_STEP, is_done=False)),
    current=1,
    due=NextStep(StepAction.REPAIR, "Delete", "It takes a while."),
)


async def test_no_evidence_is_cut_at_any_width():
    world = healthy()
    allow_new_hsms(world)
    FAULTS["key-missing"](world)
    async with opened(world, world.context, (120, 28)) as stage:
        await stage.press("c", "4")
        await stage.sees("Evidence for db-kek", "Repair of db-kek")
        for width in range(120, 79, -4):
            await stage.pilot.resize_terminal(width, 28)
            await stage.settle()
            panes = stage.text.partition("╰")[2].rpartition("╯")[0]
            assert "…" not in panes, stage.text


@pytest.mark.parametrize(("height", "line_count"), [(0, 6), (6, 6), (5, 5)])
def test_the_steps_of_a_repair_are_wrapped_if_its_note_still_fits(height, line_count):
    lines = repair_lines(REPAIR, Size(50, height))
    assert len(lines) == line_count
    assert lines[-1][-1][0] == "It takes a while."


@pytest.mark.parametrize(("width", "line_count"), [(50, 1), (49, 2)])
def test_the_keys_of_a_repair_share_a_line_only_if_they_fit(width, line_count):
    due = NextStep(StepAction.REPAIR, "Replace", "", Command("hsm replace", cluster=None))
    repair = replace(REPAIR, due=due, alternatives=(NextStep(StepAction.EVIDENCE, "Ask", ""),))
    texts = ["".join(text for text, _ in line) for line in repair_lines(repair, Size(width, 0))]
    assert sum("Ask AWS Support" in text or "Copy command" in text for text in texts) == line_count
