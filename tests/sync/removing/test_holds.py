"""On a full disk, the journal and the answer tell the truth about a hold."""

import pytest
from support.changes.meanwhile import connect
from support.world import CLUSTER, World

from hsmctl.base.errors import Partial, Unreachable
from hsmctl.sync.removing.holds import ClusterHolds


def full_disk(*_):
    raise Unreachable("it cannot be written", "No space left on device")


@pytest.fixture
def connection(tmp_path):
    world = World()
    world.folder = tmp_path
    return connect(world)


def test_a_hold_that_cannot_be_stored_is_not_in_the_journal(connection):
    connection.holds.put = full_disk
    with pytest.raises(Unreachable):
        connection.use(ClusterHolds).put(CLUSTER, "keys differ")
    assert not [*connection.journal.records()]


def test_a_hold_that_cannot_be_recorded_holds(connection):
    connection.journal.append = full_disk
    with pytest.raises(Partial, match="is on hold, but"):
        connection.use(ClusterHolds).put(CLUSTER, "keys differ")
    assert connection.holds.of(CLUSTER)
