"""The screens of teams and fleets: locks and operations of other machines, and the conditions of alerts."""

import pytest
from support.screens.stage import opened, staged
from support.state.team_world import TeamWorld
from support.world import CLUSTER, ZONES, World, three_hsms

from hsmctl.app.plans import playbook_of
from hsmctl.base.errors import Denied
from hsmctl.cluster.hsms import Hsms

pytestmark = pytest.mark.extended


async def test_the_work_of_another_machine_is_shown_until_the_bucket_fails(tmp_path):
    team = TeamWorld()
    other = team.hsmctl(folder=tmp_path / "a")
    events = other.operations.apply(
        other.use(Hsms).plan_add(three_hsms(), ZONES[:1], {}), playbook_of(other, "cluster")
    )
    next(events)
    async with staged(team.hsmctl(folder=tmp_path / "b"), (120, 40)) as stage:
        await stage.press("x")
        await stage.sees_line("Running: Add 1 HSM")
        stage.app.go("team", None)
        await stage.sees_line(CLUSTER, "held")
        team.bucket.down = True
        await stage.press("r")
        await stage.sees("no answer", "cannot be used")
        assert "No machine holds a lock" not in stage.text
    events.close()


async def test_an_alert_about_what_was_not_read_is_unknown():
    world = World()
    world.estate.stores_error = Denied("kms:DescribeCustomKeyStores denied")
    async with opened(world, size=(120, 40)) as stage:
        stage.app.go("metrics", None)
        await stage.sees_line("CloudHsmUnknown", "1 finding")
        await stage.sees_line("CloudHsmKeyStore", "unknown")
        await stage.sees_line("CloudHsmHsmFailed", "not met")


async def test_working_alone_is_no_failure():
    async with opened() as stage:
        await stage.enter("team")
        await stage.sees("on this machine only", "s3://BUCKET/PREFIX")
        assert "? " not in stage.line("on this machine only")
