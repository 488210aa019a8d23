"""`user delete --save` leaves no setting that names the user."""

import pytest
from support.changes.scenes import END
from support.routine.jobs import perform
from support.routine.world import RoutineWorld


@pytest.mark.parametrize("crypto_users", ["[]", "ann"])
def test_saving_a_deletion_takes_the_user_out_of_the_settings(tmp_path, crypto_users):
    world = RoutineWorld(tmp_path)
    perform(world, f"config set crypto_users {crypto_users}")
    perform(world, f"user delete ann --save {END}")
    assert "ann" not in (world.folder / "config.toml").read_text()
