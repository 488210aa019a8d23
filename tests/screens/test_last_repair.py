"""The Sync tab derives a repair again only if the finding or the situation has changed."""

from dataclasses import replace

import pytest
from support.world import CLUSTER, HSMS, World, aws_context

from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.views.sync.last_repair import LastRepair
from hsmctl.sync.rules.evidence.cluster_evidence import EvidenceKind, SyncFinding, SyncSeverity
from hsmctl.sync.rules.evidence.levels import EvidenceLevel

pytestmark = pytest.mark.extended

FINDING = SyncFinding(
    EvidenceKind.KEY, "db-kek", "is missing", SyncSeverity.DRIFT, EvidenceLevel.LOGIN, cause="missing", hsms=(HSMS[0],)
)


@pytest.fixture
async def situation():
    session = ContextSession(World().hsmctl(aws_context()), lambda _: None)
    await session.look()
    await session.refresh_status()
    return session.fleet.statuses[CLUSTER].facts.situation


async def test_an_equal_finding_gets_the_kept_repair(situation):
    last_repair = LastRepair()
    repair = last_repair.of(FINDING, situation)
    assert repair is not None
    assert last_repair.of(replace(FINDING), situation) is repair


async def test_another_finding_gets_its_own_repair(situation):
    last_repair = LastRepair()
    repair = last_repair.of(FINDING, situation)
    assert last_repair.of(replace(FINDING, hsms=(HSMS[1],)), situation) is not repair


async def test_a_new_situation_gets_a_new_repair(situation):
    last_repair = LastRepair()
    repair = last_repair.of(FINDING, situation)
    assert last_repair.of(FINDING, replace(situation)) is not repair
