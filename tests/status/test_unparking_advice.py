"""The advice for a parked cluster brings its client hosts back with it."""

import pytest
from support.healthy.shaped_world import ShapedWorld
from support.healthy.shapes import Shape
from support.world import CLUSTER


@pytest.mark.parametrize(("hosts", "option"), [(("app1",), " --update-clients"), ((), "")])
def test_status_advises_updating_the_hosts_that_there_are(tmp_path, hosts, option):
    world = ShapedWorld(Shape(parked_by="aws", hosts=hosts), tmp_path)
    world.run("config", "set", f"cluster.{CLUSTER}.min_hsms", "0")
    assert f'cluster scale {CLUSTER} --to 2{option} --context prod"' in world.run("status", "-o", "json").out


def test_a_command_that_needs_an_hsm_advises_updating_the_hosts(tmp_path):
    world = ShapedWorld(Shape(parked_by="aws"), tmp_path)
    assert f"hsm add {CLUSTER} --update-clients" in world.run("user", "list").err
