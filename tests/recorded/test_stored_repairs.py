"""A repair that an earlier version began is finished."""

from pathlib import Path

import pytest
from recorded.stored_copy import RECORDED_IN, answer, continued_since, copy_of, move_journal, start_lab

pytestmark = pytest.mark.extended


@pytest.mark.parametrize("folder", continued_since("0.7.0"))
def test_an_interrupted_repair_deletes_the_faulty_hsm_and_releases_its_hold(folder: Path, tmp_path: Path) -> None:
    with copy_of(folder / "repair", tmp_path / "repair", f"{RECORDED_IN}/repair") as player:
        start_lab(player)
        assert not answer(player, "journal verify")["problems"]
        move_journal(player.folder / "state", tmp_path, player.folder / "lab")
        (hold,) = answer(player, "sync hold list")
        faulty_id = hold["reason"].split()[0]
        hsm_ids = {hsm["hsm_id"] for hsm in answer(player, "hsm list")}
        (interrupted,) = answer(player, "operation list")

        answer(player, f"operation resume {interrupted['operation_id']} --confirm {faulty_id[-6:]}")
        assert hsm_ids - {hsm["hsm_id"] for hsm in answer(player, "hsm list")} == {faulty_id}
        assert not answer(player, "operation list")
        assert not answer(player, "sync hold list")
