"""Sync shows every HSM by zone, and where each missing key is; what is only inferred does not look proved."""

from dataclasses import replace

import pytest
from support.host.memory_clients import MemoryCluster, MemoryConsoles
from support.screens.stage import NEVER, opened, staged
from support.world import CLUSTER, NOW, REGION, World, hsm, three_hsms
from support.world_faults import FaultyWorld
from textual.geometry import Size

from hsmctl.aws.metrics import Sample
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.screens.state.facts.fleet_state import KnownProblems
from hsmctl.screens.views.sync.per_hsm import PerHsm, has_key
from hsmctl.sync.rules.evidence.cluster_evidence import (
    Certainty,
    Clue,
    ClueSource,
    EvidenceKind,
    SyncFinding,
    SyncSeverity,
)
from hsmctl.sync.rules.evidence.cluster_verdict import HsmCounts
from hsmctl.sync.rules.evidence.levels import EvidenceLevel

pytestmark = pytest.mark.extended

IDS = tuple(f"hsm-{number:011}" for number in range(32))
INFERRED = (Clue("", "", ClueSource.INFERRED),)


def missing(name="kek", **fields):
    finding = SyncFinding(EvidenceKind.KEY, name, "", SyncSeverity.DRIFT, EvidenceLevel.LOGIN, cause="missing")
    return replace(finding, **fields)


def drawn(findings, room, zones="abc", selected=None):
    hsms = [
        HsmCounts(
            hsm_id=name, zone=f"1{zones[number % len(zones)]}", keys=5, users=3, at=None, gaps=(), suspected=False
        )
        for number, name in enumerate(IDS)
    ]
    lines = PerHsm(hsms, findings, selected, KnownProblems(), None).lines(Size(*room))
    return ["".join(text for text, _ in line) for line in lines]


def with_32_hsms(world):
    hsms = tuple(hsm(name, REGION + "abc"[number % 3], f"127.16.1.{number}") for number, name in enumerate(IDS))
    world.plane.held = {CLUSTER: replace(three_hsms(), hsms=hsms)}
    world.tokens.held = {name: list(world.keys) for name in IDS}
    world.clients.hosts = {"app1": tuple(each.address for each in hsms)}
    world.consoles = MemoryConsoles(MemoryCluster(IDS, world.clients.hosts["app1"]))
    return world


@pytest.mark.parametrize(
    ("fields", "answer"),
    [
        ({"hsms": ("a",), "certainty": Certainty.CERTAIN}, "no"),
        ({"hsms": ("a",), "certainty": Certainty.CERTAIN, "clues": INFERRED}, "(no)"),
        ({"hsms": ("a",), "certainty": Certainty.PROBABLE}, "(no)"),
        ({"hsms": ("b",), "certainty": Certainty.CERTAIN, "holders": ("a",)}, "(yes)"),
        ({"hsms": ("b",), "certainty": Certainty.CERTAIN, "read_holders": ("a",)}, "(yes)"),
        ({"hsms": ("b",), "certainty": Certainty.CERTAIN}, "?"),
        ({"candidates": ("a",)}, "?"),
    ],
)
def test_only_an_hsm_that_was_read_gets_a_plain_answer(fields, answer):
    assert has_key(missing(**fields), "a")[0] == answer


@pytest.mark.parametrize(
    ("room", "zones"), [((73, 16), "abc"), ((153, 23), "a"), ((153, 23), "ab"), ((153, 23), "abcdef")]
)
@pytest.mark.parametrize("key_count", [0, 1, 40])
def test_every_hsm_is_shown_within_the_room(room, zones, key_count):
    lines = drawn([missing(f"kek-{number}") for number in range(key_count)], room, zones)
    assert [name for name in IDS if f"{name[-4:]} " not in "\n".join(lines)] == []
    assert len(lines) <= room[1]
    assert max(map(len, lines)) <= room[0]


def test_the_selected_key_is_shown_if_not_all_fit():
    keys = [missing(f"kek-{number}", holders=IDS if number == 7 else ()) for number in range(9)]
    text = "\n".join(drawn(keys, (73, 16), selected=keys[7]))
    assert "A kek-7  8 more keys" in text
    assert text.count("(yes)") == len(IDS) + 1  # and in the legend


def test_a_key_with_another_value_gets_no_column():
    assert "kek" not in "\n".join(drawn([missing(cause="different")], (153, 23)))


def test_an_hsm_that_may_lack_the_key_has_no_tick():
    text = "\n".join(drawn([missing(holders=IDS[1:])], (153, 23)))
    assert f"? {IDS[0]}" in text
    assert f"✓ {IDS[1]}" in text


def test_hsms_that_do_not_fit_are_counted():
    assert drawn([], (60, 5))[-1] == " ✓ 29 more HSMs with 5 keys each"


async def test_a_large_terminal_shows_where_the_key_is_on_32_hsms(tmp_path):
    world = with_32_hsms(FaultyWorld())
    key = ReportedKey(reference="0x1", label="kek", coverage="inconsistent", owners={"crypto_user": "full"})
    world.consoles.cluster.keys = (key,)
    world.estate.keys = dict.fromkeys(IDS, (1.0,) * 20) | {IDS[31]: (0.0,) * 20}
    async with staged(world.hsmctl(world.context, folder=tmp_path), (200, 55), every=NEVER) as stage:
        await stage.press("c", "s")
        await stage.sees_line("AZ 1a", "AZ 1b", "AZ 1c", "kek")
        await stage.sees(*(f"✓ {name}" for name in IDS[:31]), f"Replace {IDS[31]}")
        assert stage.line(f"× {IDS[31]}").partition(IDS[31])[2].split()[:3] == ["0", "4", "(no)"]
        await stage.press("z", "z")
        await stage.until(lambda: len(stage.line("Per HSM").strip()) == 200, "the enlarged pane")
        assert "Compared" not in stage.text


async def test_a_small_terminal_lists_the_hsms_of_a_healthy_cluster(tmp_path):
    world = FaultyWorld()
    key = ReportedKey(reference="0x1", label="kek", coverage="full", owners={"crypto_user": "full"})
    world.consoles.cluster.keys = (key,)
    async with staged(world.hsmctl(world.context, folder=tmp_path), (80, 24), every=NEVER) as stage:
        await stage.press("c", "s")
        await stage.sees("Compared", *(f"✓ {each.hsm_id}" for each in three_hsms().hsms))


async def test_each_number_of_the_key_matrix_has_its_hsm():
    world = with_32_hsms(World())
    world.tokens.held[IDS[3]].pop()
    async with opened(world, size=(120, 40)) as stage:
        await stage.press("s")
        await stage.sees(f"02 × {IDS[3]}", f"32 ✓ {IDS[29]}")


@pytest.mark.parametrize("gap", [0, 1])
def test_the_last_hour_is_plotted_only_if_an_hsm_has_had_fewer_keys(gap):
    counts = HsmCounts(hsm_id=IDS[0], zone="1a", keys=5, users=3, at=NOW, gaps=(Sample(NOW, gap),), suspected=False)
    heading, _ = PerHsm([counts], [], None, KnownProblems(), NOW).lines(Size(118, 10))
    assert any("▆ had fewer keys" in text for text, _ in heading) == bool(gap)
