"""A client check that has read the cluster just before a planned deletion, and connects just after it."""

import pytest
from support.routine.world import RoutineWorld
from support.world import CLUSTER, HSMS

from hsmctl.access.client_checks import ClientChecks
from hsmctl.host.rules.client_check import ClientAspect, FindingLevel

pytestmark = pytest.mark.extended


@pytest.mark.parametrize("options", ["", "--update-clients"])
@pytest.mark.parametrize(("missed_ids", "level"), [(set(), FindingLevel.OK), ({HSMS[1]}, FindingLevel.WARN)])
def test_a_host_may_miss_only_the_deleted_hsm(tmp_path, options, missed_ids, level):
    world = RoutineWorld(tmp_path)
    earlier = world.orders
    levels = []

    def check_once():
        if levels or world.orders.active_hsms == earlier.active_hsms:
            return
        world.contents.connected -= missed_ids
        checks = world.hsmctl(folder=tmp_path / "monitor").use(ClientChecks)
        findings = dict(checks.check(earlier, ["app1"], seconds=60, connect=True))["app1"].value
        levels.extend(finding.level for finding in findings if finding.what == ClientAspect.CONNECTION)

    world.meanwhile = check_once
    world.type(f"hsm remove {HSMS[0]} {options} --confirm {CLUSTER[-6:]}")
    assert levels == [level]
