"""The cluster screen shows certificate chains, backups and running changes."""

from dataclasses import replace

import pytest
from support.screens.stage import opened
from support.status.timeline_world import event
from support.world import CLUSTER, HSMS, NOW, World, three_hsms
from support.world_faults import FAULTS, healthy

from hsmctl.aws.cluster import Certificates, ClusterState
from hsmctl.base.errors import Unreachable

pytestmark = pytest.mark.extended


async def test_certificates_are_chains_and_backups_have_their_age() -> None:
    world = World()
    whole = Certificates(hsm="PEM", aws_hardware="PEM", manufacturer_hardware="PEM", cluster="PEM", csr="PEM")
    world.plane.held = {CLUSTER: replace(three_hsms(), certificates=whole)}
    async with opened(world, size=(200, 60)) as stage:
        await stage.press("2")
        await stage.sees_line("AWS", "✓ HSM ─ ✓ AWS hardware ─ AWS root")
        await stage.sees_line("Vendor", "✓ HSM ─ ✓ manufacturer hardware ─ manufacturer root")
        await stage.sees_line("Yours", "✓ cluster ─ customer CA")
        await stage.press("7")
        await stage.sees_line("✓ backup-q2w3e4r5t6y", "ready", "4 h")


async def test_a_cluster_that_is_not_claimed_shows_what_is_to_be_signed() -> None:
    world = World()
    unclaimed = replace(three_hsms(), state=ClusterState.UNINITIALIZED, certificates=Certificates(csr="PEM"))
    world.plane.held = {CLUSTER: unclaimed}
    async with opened(world, size=(200, 60)) as stage:
        await stage.press("2")
        await stage.sees_line("Yours", "✓ signing request ─ customer CA")


async def test_what_happened_lately_stands_at_the_cluster_with_what_could_not_be_read() -> None:
    world = World()
    world.trail.events = [event("DeleteHsm", CLUSTER, HSMS[2], minutes=5)]
    world.audit.errors[""] = Unreachable("logs", "no answer", "try again")
    async with opened(world, size=(120, 40)) as stage:
        await stage.press("enter")
        await stage.sees_line("02:05 ▲", "Deleted HSM", "alice")
        await stage.sees_line("? Could not read audit log")


@pytest.mark.usefixtures("form_commands")
async def test_the_selected_backup_fills_in_the_form() -> None:
    async with opened(size=(120, 40)) as stage:
        await stage.enter("arm")
        await stage.press("7")
        await stage.pilot.press("plus")
        await stage.sees_line("backup copy", "backup-q2w3e4r5t6y")
        await stage.pilot.press("escape", "N")
        await stage.sees("Restore to a new cluster", "--from-backup backup-q2w3e4r5t6y")
        unfit = {offer.command.name: offer.why_not for offer in stage.app.current_screen.menu.offers()}
        assert (unfit["restore"], unfit["restore_backup"]) == ("", "the backup is READY")


async def test_a_backup_that_failed_its_restore_test_is_marked() -> None:
    world, at = World(), NOW.isoformat()
    result = {"cluster_id": CLUSTER, "backup_id": "backup-q2w3e4r5t6y", "backup_at": at, "at": at}
    world.journal.append("backup-drill", {"result": {**result, "verdict": "failed", "says": "1 key is missing"}})
    async with opened(world, size=(120, 40)) as stage:
        await stage.press("7")
        await stage.sees_line("× backup-q2w3e4r5t6y", "failed")
        await stage.sees("× Restore test failed", "1 key is missing")


async def test_an_hsm_that_a_client_cannot_reach_keeps_its_tick() -> None:
    world = healthy()
    FAULTS["net-zone-detached"](world)
    async with opened(world, world.context, (200, 40)) as stage:
        await stage.press("2")
        await stage.sees("Network ×", f"✓ {HSMS[2]}")
