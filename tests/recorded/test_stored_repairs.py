"""A repair that an earlier version began is finished, and a dead HSM that it kept stays."""

import json
from pathlib import Path

import pytest
from recorded.play import Entry
from recorded.stored_copy import RECORDED_IN, answer, continued_since, copy_of, move_journal, start_lab, stored_since

from hsmctl.base.errors import ExitCode
from hsmctl.change.rules.operation import operations
from hsmctl.sync.rules.advice.situation import KeptHsm, earlier_actions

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


@pytest.mark.parametrize("folder", stored_since("0.12.0"), ids=lambda path: path.name)
@pytest.mark.parametrize("lab", ["kept", "dead"])
def test_the_journal_says_which_hsm_a_repair_has_kept_and_why(folder: Path, lab: str) -> None:
    records = [json.loads(line) for line in (folder / lab / "state" / "journal.jsonl").read_text().splitlines()]
    past = list(operations(records))
    (ending,) = [operation for operation in past if KeptHsm.of(operation.plan.steps[-1].inputs).kept]
    kept = KeptHsm.of(ending.plan.steps[-1].inputs)
    assert kept.why_kept
    assert kept.kept_advice
    actions = earlier_actions(records, past)[ending.target]
    assert list(actions.kept_at) == [kept.kept]
    assert [purchase.replaces for purchase in actions.purchases if purchase.replaces] == [kept.kept]


@pytest.mark.parametrize("folder", continued_since("0.12.0"))
def test_a_kept_hsm_is_a_warning_and_stays_until_its_loss_is_accepted(folder: Path, tmp_path: Path) -> None:
    with copy_of(folder / "kept", tmp_path / "kept", f"{RECORDED_IN}/kept") as player:
        start_lab(player, code=ExitCode.UNKNOWN)  # the HSM stays dead
        assert not answer(player, "journal verify")["problems"]
        states = {hsm["hsm_id"]: hsm["state"] for hsm in answer(player, "hsm list")}
        (kept_id,) = [hsm_id for hsm_id, state in states.items() if state == "degraded"]
        (cluster,) = answer(player, "status --no-reach", ExitCode.NO)["clusters"]
        about_it = [(each["severity"], each["brief"]) for each in cluster["findings"] if each["about"] == kept_id]
        assert ("warning", "failed HSM kept") in about_it

        repair = f"hsm replace {kept_id} --repair --confirm {kept_id[-6:]}"
        _, repeated = player.run(Entry(f"hsmctl {repair}"))
        assert repeated["code"] == ExitCode.PARTIAL, repeated["out"] + repeated["err"]
        assert {hsm["hsm_id"] for hsm in answer(player, "hsm list")} == states.keys()
        answer(player, f"{repair} --allow-last-copy test")
        assert {hsm["hsm_id"] for hsm in answer(player, "hsm list")} == states.keys() - {kept_id}
