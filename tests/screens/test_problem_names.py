"""The banner names the problem, and only what is at fault is marked."""

from dataclasses import replace

import pytest
from support.screens.stage import NEVER, staged
from support.world import CLUSTER, HSMS, NOW
from support.world_faults import FAULTS, healthy

from hsmctl.aws.cluster import HsmState
from hsmctl.base.marks import Mark
from hsmctl.base.settings import ContextKind
from hsmctl.host.rules.probe import ProbeAnswer
from hsmctl.net.rules.finding import NetVerdict
from hsmctl.net.rules.past_probe import PastProbe
from hsmctl.screens.state.content.hsm_figures import figures_by_zone
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.state.verdicts.cluster_problems import hsm_marks
from hsmctl.screens.state.verdicts.cluster_verdict import cluster_verdict
from hsmctl.screens.state.verdicts.problem_screens import is_subject_of, screen_of
from hsmctl.state.remember import store
from hsmctl.status.rules.sync_findings import _convert_finding
from hsmctl.sync.rules.evidence.cluster_evidence import EvidenceKind, SyncFinding, SyncSeverity
from hsmctl.sync.rules.evidence.levels import EvidenceLevel

pytestmark = pytest.mark.extended

GOOD = Mark.REPORTED


async def read(world, *, checks=True):
    session = ContextSession(world.hsmctl(replace(world.context, kind=ContextKind.AWS)), lambda _: None)
    await session.look()
    await session.refresh_status()
    cluster = session.fleet.cluster(CLUSTER)
    if checks:
        await session.check_everything(cluster)
    return cluster, session.fleet


@pytest.mark.parametrize(
    ("fault", "name", "red"),
    [
        ("net-tunnels", "app1: its VPN is down", []),
        ("net-tunnel", "app1: a tunnel of its VPN is down", []),
        ("net-route", "app1: a route is missing", []),
        ("net-group", "app1: blocked by a security group", []),
        ("net-acl", "app1: blocked by a network ACL", []),
        ("net-zone-detached", "app1: blocked by the transit gateway", []),
        ("client-stale", "app1: its configuration needs a change", []),
        ("certificate-wrong", "app1: not connected to every HSM", []),
        ("user-locked", "User crypto_user differs between HSMs", []),
        ("user-password", "A login was refused", []),
        ("key-attribute", "Key db-kek differs between HSMs", []),
        ("hsm-degraded", f"{HSMS[1]}: degraded", [HSMS[1]]),
        ("node-frozen", f"{HSMS[1]}: unhealthy, and 1 more problem", [HSMS[1]]),
    ],
)
async def test_the_banner_names_the_fault_and_an_hsm_is_red_only_for_its_own(fault, name, red):
    world = healthy()
    FAULTS[fault](world)
    cluster, fleet = await read(world)
    assert cluster_verdict(cluster, fleet).sentence == name
    assert [hsm_id for hsm_id, mark in hsm_marks(cluster, fleet).items() if mark is Mark.BAD] == red


@pytest.mark.parametrize(
    ("failed", "targets", "marks"),
    [
        (3, "3 HSMs", [GOOD, GOOD, GOOD]),
        (2, "2 HSMs", [Mark.UNREADABLE, Mark.UNREADABLE, GOOD]),
        (1, "1 HSM", [Mark.UNREADABLE, GOOD, GOOD]),
    ],
)
async def test_a_failed_test_takes_the_tick_only_from_hsms_that_it_singles_out(failed, targets, marks):
    world = healthy()
    probes = [
        PastProbe(
            client="app1",
            hsm_id=hsm.hsm_id,
            address=hsm.address,
            at=NOW,
            verdict=NetVerdict.BLOCKED,
            answer=ProbeAnswer.OPEN_NO_TLS.value,
            why="no handshake",
        )
        for hsm in world.plane.held[CLUSTER].hsms[:failed]
    ]
    store(world.history, CLUSTER, [probe.to_observation() for probe in probes])
    cluster, fleet = await read(world, checks=False)
    assert cluster_verdict(cluster, fleet).sentence == f"app1: the connection test to {targets} failed"
    assert list(hsm_marks(cluster, fleet).values()) == marks


async def test_a_card_does_not_count_the_keys_that_the_banner_counts():
    world = healthy()
    FAULTS["key-missing"](world)
    world.estate.keys = dict.fromkeys(HSMS, (2.0,) * 20) | {HSMS[1]: (0.0,) * 20}
    world.consoles.cluster.keys = tuple(
        replace(world.consoles.cluster.keys[0], reference=reference) for reference in ("0x1", "0x2")
    )
    states = [hsm.state for hsms in figures_by_zone(*await read(world)).values() for hsm in hsms]
    assert states == ["active", "fewer keys", "active"]


async def test_a_narrow_row_names_the_fault_of_a_path_as_the_banner_does():
    world = healthy()
    FAULTS["net-tunnels"](world)
    FAULTS["key-missing"](world)  # its age takes room from every row
    connection = world.hsmctl(replace(world.context, kind=ContextKind.AWS))
    async with staged(connection, start_on="overview", every=NEVER) as stage:
        await stage.press("c")
        await stage.sees("× app1: its VPN is down")


@pytest.mark.parametrize(
    ("state", "words"),
    [(HsmState.CREATE_IN_PROGRESS, "being created"), (HsmState.DELETE_IN_PROGRESS, "being deleted")],
)
async def test_a_card_says_that_its_hsm_is_coming_or_going(state, words):
    world = healthy()
    cluster = world.plane.held[CLUSTER]
    world.plane.held[CLUSTER] = replace(cluster, hsms=(replace(cluster.hsms[0], state=state), *cluster.hsms[1:]))
    world.plane.stuck = True
    figures = figures_by_zone(*await read(world, checks=False))
    assert words in [hsm.state for hsms in figures.values() for hsm in hsms]


@pytest.mark.parametrize(
    ("name", "level", "screen", "is_client"),
    [
        ("login", EvidenceLevel.LOGIN, "sync", False),
        ("host", EvidenceLevel.HOST, "net", False),
        ("app1", EvidenceLevel.HOST, "net", True),
    ],
)
def test_what_a_check_could_not_read_stands_under_its_own_area(name, level, screen, is_client):
    problem = _convert_finding(SyncFinding(EvidenceKind.CONNECTION, name, "it failed", SyncSeverity.UNSEEN, level))
    assert screen_of(problem) == screen
    assert is_subject_of("clients", problem) is is_client
