"""A repair that an earlier version began is finished, and a dead HSM that it kept for a last copy stays."""

from pathlib import Path

import pytest
from recorded.play import Entry
from recorded.stored_copy import RECORDED_IN, answer, continued_since, copy_of, move_journal, start_lab

from hsmctl.base.errors import ExitCode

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


@pytest.mark.parametrize("folder", continued_since("0.7.0"))
def test_the_noted_last_counts_keep_a_dead_hsm(folder: Path, tmp_path: Path) -> None:
    """The restarted lab has no counts of that HSM, so only the stored note shows its extra key."""
    with copy_of(folder / "dead", tmp_path / "dead", f"{RECORDED_IN}/dead") as player:
        start_lab(player, code=ExitCode.UNKNOWN)  # the HSM stays dead
        (dead_id,) = [hsm["hsm_id"] for hsm in answer(player, "hsm list") if hsm["state"] == "degraded"]
        hsm_ids = {hsm["hsm_id"] for hsm in answer(player, "hsm list")}
        _, removal = player.run(Entry(f"hsmctl hsm remove {dead_id} --allow-unequal test --dry-run"))
        _, repair = player.run(Entry(f"hsmctl hsm replace {dead_id} --repair --confirm {dead_id[-6:]}"))
        assert {hsm["hsm_id"] for hsm in answer(player, "hsm list")} == hsm_ids
    assert repair["code"] == ExitCode.PARTIAL, repair["out"] + repair["err"]
    assert "1 more key" in repair["err"]
    assert removal["code"] == ExitCode.CONFLICT, removal["out"] + removal["err"]
    assert "1 more key" in removal["out"]
