"""A repair ends with one sentence, but only if its problem is shown to be solved."""

from dataclasses import replace

import pytest
from support.screens.stage import NEVER, staged
from support.world import CLUSTER, HSMS, NOW, three_hsms
from support.world_faults import FAULTS, SICK, healthy
from textual.geometry import Size

from hsmctl.base.settings import ContextKind
from hsmctl.screens.views.sync.evidence import past_lines
from hsmctl.state.rules.past_check import PastCheck
from hsmctl.sync.rules.advice.repair_checklist import Repair, RepairRow, finish_repair
from hsmctl.sync.rules.advice.situation import Situation
from hsmctl.sync.rules.evidence.cluster_evidence import NextStep, StepAction

pytestmark = pytest.mark.extended

WITHOUT_FIRST = Situation(cluster=replace(three_hsms(), hsms=three_hsms().hsms[1:]), now=NOW)


def repair_of(subject, *, has_replacement=True):
    due = NextStep(StepAction.REPLACE, "A step", "", due=True)
    rows = (RepairRow("A step", is_done=False),)
    return Repair(subject=subject, faulty_ids=HSMS[:1], rows=rows, current=0, due=due, has_replacement=has_replacement)


def test_a_replaced_hsm_ends_its_repair():
    assert finish_repair(repair_of(HSMS[0]), WITHOUT_FIRST, NOW, NOW).says.endswith("a new HSM has taken its place.")


def test_an_hsm_that_was_only_removed_is_not_repaired():
    assert finish_repair(repair_of(HSMS[0], has_replacement=False), WITHOUT_FIRST, NOW, NOW) is None


def test_an_hsm_that_is_still_there_is_not_replaced():
    assert finish_repair(repair_of(HSMS[0]), Situation(cluster=three_hsms(), now=NOW), NOW, NOW) is None


def test_a_key_is_not_repaired_without_a_passed_check():
    assert finish_repair(repair_of("kek"), WITHOUT_FIRST, NOW, NOW) is None


async def test_sync_does_not_blame_a_removed_hsm(tmp_path):
    world = healthy()
    FAULTS["key-missing"](world)
    connection = world.hsmctl(replace(world.context, kind=ContextKind.AWS), folder=tmp_path)
    async with staged(connection, (120, 40), every=NEVER) as stage:
        await stage.press("c", "s")
        await stage.sees(f"probably on {SICK}")
        session = stage.app.session
        cluster = world.plane.held[CLUSTER]
        session.fleet = session.fleet._replace(clusters=(replace(cluster, hsms=cluster.hsms[::2]),))
        await session.read_holds()
        await stage.misses(SICK)


def test_equal_results_share_a_row_of_the_history():
    failed = PastCheck(at=NOW, scope=CLUSTER, verdict="not in sync", says="on 3 HSMs", exit=1, keys=1, replicas=())
    assert len(list(past_lines([failed, replace(failed, says="on 4 HSMs")], Size(40, 10)))) == 1
