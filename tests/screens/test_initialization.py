"""A cluster is initialized step by step, and leaving the screen loses nothing."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from support.screens.stage import Stage, opened, staged
from support.world import CLUSTER, World, three_hsms

from hsmctl.aws.cluster import Certificates, ClusterState
from hsmctl.state.rules.initialization import Initialization


def _unclaimed(state: ClusterState = ClusterState.UNINITIALIZED, **more: object) -> World:
    world = World()
    shown = Certificates(csr="PEM", hsm="PEM", aws_hardware="PEM", manufacturer_hardware="PEM")
    first = three_hsms().hsms[:1]
    known: dict[str, object] = {"state": state, "certificates": shown, "hsms": first, **more}
    world.plane.held = {CLUSTER: replace(three_hsms(), **known)}  # type: ignore[arg-type]
    return world


async def test_each_step_is_a_form_and_its_evidence_stays_when_one_leaves(tmp_path: Path) -> None:
    world = _unclaimed()
    async with staged(world.hsmctl(folder=tmp_path), (120, 40)) as stage:
        await stage.press("I")
        await stage.sees_line("▲ 2  save CSR", "next")
        await stage.pilot.press("enter")
        await stage.sees("Allow changes for 10 min?")
        await stage.pilot.press("escape")
        await stage.enter("arm")
        await _step(stage, "cluster init csr")
        await stage.sees_line("✓ 2  save CSR", "SHA-256")
        await stage.sees_line("▲ 3  verify the hardware", "next")
        await _step(stage, "cluster init verify")
        await stage.sees_line("✓ 3  verify the hardware", "both chains are valid")
        await _step(stage, "cluster init sign")
        await stage.sees_line("✓ 4  sign the CSR", "by ")
        await stage.press("escape", "I")
        await stage.sees_line("▲ 5  initialize the cluster", "next")
        await stage.sees("certificate, SHA-256", "trust anchor, SHA-256")
        await stage.pilot.resize_terminal(80, 24)
        await stage.sees_line("… ", "more lines: ] scrolls down")
        await stage.pilot.resize_terminal(120, 40)
        await stage.pilot.press("enter")
        await stage.sees("cluster init submit")
        await stage.pilot.press("ctrl+j")
        await stage.sees("cannot be undone", "cluster")
        await stage.pilot.press("escape")
        assert world.plane.held[CLUSTER].state is ClusterState.UNINITIALIZED


async def test_claimed_and_not_activated_is_critical() -> None:
    async with opened(_unclaimed(ClusterState.INITIALIZED), size=(120, 40)) as stage:
        await stage.press("I")
        await stage.sees_line("× cluster-", "INITIALIZED", "not activated")
        await stage.sees_line("× 6  set the first admin's password", "this state is not safe")


async def test_unverified_hardware_stays_unverified() -> None:
    world = _unclaimed(ClusterState.ACTIVE)
    world.ceremonies.remembered[CLUSTER] = Initialization(cluster_id=CLUSTER, csr_sha256="ab" * 32, unverified="a test")
    async with opened(world, size=(120, 40)) as stage:
        await stage.press("I")
        await stage.sees_line("▲ 3  verify the hardware", "UNVERIFIED: a test")
        await stage.sees_line("ACTIVE: initialized and activated")
        await stage.misses("A lost password cannot be recovered")


async def test_without_an_hsm_the_first_one_is_what_comes_next() -> None:
    async with opened(_unclaimed(hsms=(), certificates=Certificates()), size=(120, 40)) as stage:
        await stage.press("I")
        await stage.sees_line("▲ 1  create the first HSM", "next")
        await stage.enter("arm")
        await stage.pilot.press("enter")
        await stage.sees("hsm add", "--count=1")


async def test_a_csr_that_has_changed_stops_everything() -> None:
    world = _unclaimed()
    world.ceremonies.remembered[CLUSTER] = Initialization(
        cluster_id=CLUSTER, csr_sha256="ab" * 32, signed_csr_sha256="ab" * 32
    )
    async with opened(world, size=(120, 40)) as stage:
        await stage.press("I")
        await stage.sees_line("× 2  save CSR", "this state is not safe")


async def _step(stage: Stage, title: str) -> None:
    """Run the form of the current step unchanged, and read the result."""
    await stage.pilot.press("enter")
    await stage.sees(title, "$ hsmctl --lab")
    await stage.pilot.press("ctrl+j")
    await stage.sees("esc closes")
    await stage.pilot.press("escape")
    await stage.settle()
