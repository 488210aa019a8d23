"""A cluster that may be parked can still require redundancy while it runs."""

import pytest
from support.healthy.shaped_world import ShapedWorld
from support.healthy.shapes import Shape

from hsmctl.base.errors import ExitCode


@pytest.mark.parametrize(
    ("shape", "code"), [(Shape(parked_by="aws"), ExitCode.OK), (Shape(hsms_by_zone=(1, 0, 0)), ExitCode.NO)]
)
def test_two_azs_are_required_only_while_there_are_hsms(tmp_path, shape, code):
    world = ShapedWorld(shape, tmp_path)
    world.run("config", "set", "cluster.orders.min_hsms=0", "cluster.orders.min_azs=2")
    assert world.run("status").code == code
