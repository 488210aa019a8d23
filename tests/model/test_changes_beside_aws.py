"""AWS begins a maintenance at any step of a change of HSMs. What is printed leads to the size that was ordered."""

from itertools import count, product
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from support.advice.paster import Paster
from support.model.cloud import Reading
from support.model.walk import _IN_MEMORY
from support.routine.world import RoutineWorld
from support.world import CLUSTER, HSMS

from hsmctl.aws.cluster import HsmState

pytestmark = pytest.mark.extended

_CONFIRM = f"--update-clients --confirm {CLUSTER[-6:]}"
SIZES = {
    f"hsm add {_CONFIRM}": 4,
    f"hsm remove {HSMS[0]} {_CONFIRM}": 2,
    f"hsm remove {HSMS[1]} {_CONFIRM}": 2,
    f"cluster scale --to 5 {_CONFIRM}": 5,
    f"cluster scale --to 2 {_CONFIRM}": 2,
    "cluster up orders --hsms 4 --confirm orders": 4,
}
READINGS = (None, Reading.OLD_GOES_FIRST, Reading.REFUSED_CHANGES)


def maintain_at(world, position):
    """Let AWS replace the first HSM once so many steps are done; 0 is just before the plan is made."""

    def begin():
        if world.finished_steps >= position:
            world.plane.begin_replacement(CLUSTER, HSMS[0])

    world.meanwhile = begin
    begin()


@pytest.mark.parametrize(
    ("line", "reading"),
    [
        pytest.param(line, reading, marks=pytest.mark.slow if reading or "scale" in line else ())
        for line, reading in product(SIZES, READINGS)
    ],
)
def test_a_change_ends_with_the_ordered_size_beside_a_maintenance(line, reading):
    for position in count():
        with TemporaryDirectory(prefix="hsmctl-routine-", dir=_IN_MEMORY) as folder:
            world = RoutineWorld(Path(folder), shares_state=False)
            world.plane.readings = {reading}
            world.type("status")
            maintain_at(world, position)
            ran = world.type(line)
            if world.finished_steps < position:
                assert position > 2, "the change does not get under way"
                return
            word = "orders" if line.startswith("cluster up") else CLUSTER[-6:]
            operator = Paster(world.type, world.clock.sleep, word, "status --all")
            transcript = operator.follow_to_green(ran)
            if ran.code and position == 0:  # it was refused as a whole, and is given again
                again = world.type(line.replace(HSMS[0], world.plane.successors[HSMS[0]]))
                transcript = operator.follow_to_green(again)
            transcript = f"after {position} steps\n{transcript}"
            addresses = {hsm.address for hsm in world.orders.hsms}
            assert [hsm.state for hsm in world.orders.hsms] == [HsmState.ACTIVE] * SIZES[line], transcript
            assert [{*configured} for configured in world.clients.hosts.values()] == [addresses] * 2, transcript
