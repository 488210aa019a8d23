"""Several contexts and regions can be shown together, each with its own connection."""

from dataclasses import replace
from pathlib import Path

import pytest
from support.screens.contexts import configured
from support.screens.stage import Stage, staged
from support.world import World, three_hsms

from hsmctl.aws.cluster import Cluster
from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict, HsmctlError, Unreachable
from hsmctl.base.settings import Context, ContextKind
from hsmctl.connection import Connection
from hsmctl.screens.state.session.session_group import UnopenedContext, open_contexts
from hsmctl.screens.state.words.short_names import region_word

pytestmark = pytest.mark.extended

PROD = Context(name="prod", kind=ContextKind.AWS, account_id="111122223333", region="us-east-1", protect=True)
STAGING = replace(PROD, name="staging", region="eu-central-1", protect=False)


async def test_the_fleet_holds_the_clusters_of_all_regions_and_says_which_is_where(tmp_path: Path) -> None:
    prod, staging = _region("payments", PROD, tmp_path)[1], _region("sandbox", STAGING, tmp_path)[1]
    async with staged(prod, others=[staging]) as stage:
        await stage.sees_line("Cluster", "Context", "Region")
        await stage.sees_line("payments", "prod", "use1", "3/3")
        await stage.sees_line("sandbox", "staging", "euc1", "3/3")
        await stage.sees_line("Clusters", "2 problems")


async def test_one_region_needs_no_columns_that_tell_regions_apart(tmp_path: Path) -> None:
    async with staged(_region("payments", PROD, tmp_path)[1]) as stage:
        await stage.sees_line("payments", "3/3")
        await stage.misses("Context")
        await stage.misses("places")


async def test_the_header_and_its_colour_are_those_of_the_cluster_under_the_cursor(tmp_path: Path) -> None:
    prod, staging = _region("payments", PROD, tmp_path)[1], _region("sandbox", STAGING, tmp_path)[1]
    async with staged(prod, others=[staging], size=(120, 30)) as stage:
        await _on(stage, "payments")
        await stage.sees_line("Clusters", "prod", "us-east-1")
        assert stage.app.screen.query_one("Header").has_class("-protected")
        await _on(stage, "sandbox")
        await stage.sees_line("Clusters", "staging", "eu-central-1")
        assert not stage.app.screen.query_one("Header").has_class("-protected")


async def test_a_cluster_is_entered_with_its_own_context_arming_and_journal(tmp_path: Path) -> None:
    (world, prod), (other, staging) = _region("payments", PROD, tmp_path), _region("sandbox", STAGING, tmp_path)
    async with staged(prod, others=[staging]) as stage:
        await _on(stage, "sandbox")
        await stage.enter("arm")
        await stage.sees_line("Clusters", "staging", "WRITE")
        await stage.press("enter")
        await stage.sees_line("staging › sandbox", "WRITE")
        await stage.enter("add")
        await stage.sees("Create an HSM")
        await stage.pilot.press("right", "enter")
        await stage.settle()
        assert [len(cluster.hsms) for cluster in other.plane.clusters()] == [4]
        assert [len(cluster.hsms) for cluster in world.plane.clusters()] == [3]
        assert not list(prod.journal.records())
        assert "operation-started" in [each["kind"] for each in staging.journal.records()]
        await stage.enter("cluster payments")
        await stage.sees_line("prod › payments", "read-only")
        await stage.enter("add")
        await stage.sees("Allow changes for 10 min?", "is protected")


async def test_clusters_of_the_same_name_in_two_contexts_are_two_places(tmp_path: Path) -> None:
    prod, staging = _region("payments", PROD, tmp_path)[1], _region("payments", STAGING, tmp_path)[1]
    async with staged(prod, others=[staging]) as stage:
        await stage.press("enter")
        first = stage.app.session
        await stage.press("escape", "down", "enter")
        await stage.sees_line("› payments")
        assert stage.app.session is not first


async def test_the_advice_of_an_error_names_the_context_that_failed(tmp_path: Path) -> None:
    prod = _region("payments", PROD, tmp_path)[1]
    error = Conflict("refused", "", Command("doctor", cluster=None))
    staging = _region("sandbox", STAGING, tmp_path, error)[1]
    async with staged(prod, others=[staging], size=(120, 30)) as stage:
        await stage.sees("Could not be read")
        await stage.press("tab", "end", "Y")
        assert "--context staging" in stage.app.clipboard
        await stage.press("d")
        await stage.sees("hsmctl doctor --context staging")


async def test_a_region_that_could_not_be_read_is_a_row_and_hides_nobody(tmp_path: Path) -> None:
    prod = _region("payments", PROD, tmp_path)[1]
    error = Unreachable("cloudhsm:DescribeClusters", "no answer", "r tries again")
    dead = _region("sandbox", replace(PROD, region="eu-west-1"), tmp_path, error)[1]
    async with staged(prod, others=[dead]) as stage:
        await stage.sees_line("? prod/eu-west-1", "Could not be read", "no answer")
        await stage.sees_line("payments", "use1", "3/3")
        await stage.sees_line("1 of 2 regions read")
        await stage.misses("No problems found in")


async def test_a_context_that_makes_no_sense_is_a_row_too(tmp_path: Path) -> None:
    broken = UnopenedContext("old", Conflict("context old", "its profile is gone", "hsmctl config check"))
    async with staged(_region("payments", PROD, tmp_path)[1], closed=[broken]) as stage:
        await stage.sees_line("? old", "its profile is gone")
        await stage.sees_line("payments", "3/3")


async def test_several_are_named_after_a_command_and_all_regions_by_one_word(tmp_path: Path) -> None:
    prod, staging = _region("payments", PROD, tmp_path)[1], _region("sandbox", STAGING, tmp_path)[1]
    central = _region("sandbox", replace(PROD, region="eu-central-1"), tmp_path)[1]
    contexts = configured(tmp_path, prod, staging, central)
    async with staged(_region("here", PROD, tmp_path)[1], other_contexts=contexts, size=(120, 40)) as stage:
        await stage.enter("context prod,staging,nowhere")
        await stage.settle()
        await stage.sees_line("payments", "prod")
        await stage.sees_line("sandbox", "staging")
        await stage.sees_line("? nowhere", "context nowhere")
        await _on(stage, "payments")
        await stage.enter("region all")
        await stage.settle()
        assert stage.app.session.connection is central
        await stage.sees("eu-central-1 › sandbox")


def test_no_context_at_all_is_the_reason_of_the_first(tmp_path: Path) -> None:
    with pytest.raises(HsmctlError, match="nowhere"):
        open_contexts(configured(tmp_path), ["nowhere", "never"], [])


def test_regions_are_short_as_the_ids_of_their_zones() -> None:
    names = ("eu-central-1", "us-east-1", "ap-southeast-2", "us-gov-west-1", "mars")
    assert [region_word(name) for name in names] == ["euc1", "use1", "apse2", "usgovw1", "mars"]


def _region(name: str, context: Context, folder: Path, error: HsmctlError | None = None) -> tuple[World, Connection]:
    """A lab with one cluster in its own region. AWS returns this cluster, or this error."""
    world = World()
    world.aws.error = error
    cluster = replace(three_hsms(), cluster_id=f"cluster-{name}{len(context.name):05}", tags={"Name": name})
    world.plane.held = {cluster.cluster_id: replace(cluster, region=str(context.region))}
    world.plane.region = str(context.region)
    return world, world.hsmctl(context, folder=folder)


async def _on(stage: Stage, name: str) -> None:
    """Put the cursor on a cluster."""
    table = stage.app.screen.clusters  # type: ignore[attr-defined]
    found: Cluster = next(each for each in table.rows.items if each.tags["Name"] == name)
    table.focus()
    table.select(found.cluster_id)
    await stage.pilot.pause()
