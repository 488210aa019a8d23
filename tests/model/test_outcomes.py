"""Law 14: a change of outcome is seen. Each cell of the table of outcomes is as recorded, and keeps the four rules.

After an intended change, write the table anew as `support/outcomes/table.py` says, and review the changed cells.
"""

from dataclasses import replace
from itertools import product
from pathlib import Path

import pytest
from support.command_run import Ran
from support.model.timeline import HOUR
from support.outcomes.cells import MOMENTS, REPORTED_CELLS, all_cells, play
from support.outcomes.exceptions import DECLARED, undeclared
from support.outcomes.faults import FAULTS
from support.outcomes.jobs import JOBS
from support.outcomes.judge import CellJudge, Ending, Rule
from support.outcomes.planted_bugs import CELL_BUGS
from support.outcomes.shapes import SHAPES, site_of
from support.outcomes.table import record_of, recorded
from support.year import faults as year_faults

SOURCE = Path(__file__).parents[2] / "hsmctl"
CELLS = all_cells()
SAMPLE = list(dict.fromkeys((*REPORTED_CELLS, *CELLS[::19])))
YEAR_FAULTS = {
    "last_counted_copy": "last counted copy",
    "new_key_dies": "last copy dies",
    "one_route_of_spare_host": "one route",
    "silent_hosts": "silent host",
    "broken_local": "wrong CA",
}
"""Those that stand in the table under another name."""
PASSES = Ran(0, "", "")
FAILS = Ran(1, "× orders: something is wrong", "")


def changed_cells(cells):
    records = {cell: record_of(cell, play(cell)) for cell in cells}
    return {str(cell): (recorded()[cell], record) for cell, record in records.items() if record != recorded()[cell]}


@pytest.mark.sample(law=14, cases=["one service error*1 HSM"])
@pytest.mark.extended
@pytest.mark.parametrize("cell", SAMPLE, ids="/".join)
def test_a_sample_of_the_cells_is_as_recorded(cell):
    assert changed_cells([cell]) == {}


@pytest.mark.slow
@pytest.mark.release(share=1)
@pytest.mark.parametrize("fault", FAULTS)
def test_every_cell_is_as_recorded(fault):
    assert changed_cells(cell for cell in CELLS if cell.fault == fault) == {}


def test_the_table_has_every_cell():
    assert list(recorded()) == CELLS


def test_no_recorded_cell_is_wrong():
    assert [str(cell) for cell, record in recorded().items() if "WRONG" in record] == []


@pytest.mark.parametrize("declared", DECLARED, ids=lambda declared: declared.cells)
def test_every_exception_is_needed(declared):
    excused_cells = [cell for cell, record in recorded().items() if f"declared: {declared.rule}" in record]
    assert any(map(declared.names, excused_cells))


def test_every_fault_meets_a_replacement_at_each_of_its_moments():
    possible = {(name, moment) for name, fault in FAULTS.items() for moment in fault.moments}
    assert {(cell.fault, cell.moment) for cell in CELLS if cell.command == "replace"} == possible


def test_every_fault_meets_every_command_unless_it_needs_an_order_or_hsms():
    for fault, command in {*product(FAULTS, JOBS)} - {(cell.fault, cell.command) for cell in CELLS}:
        lacks_order = FAULTS[fault].needs_order and not JOBS[command].orders
        lacks_hsms = FAULTS[fault].needs_hsms and JOBS[command].begins_parked
        assert lacks_order or lacks_hsms, f"{fault} never meets {command}"


def test_every_shape_meets_every_command_that_it_can_run():
    possible = {(shape, command) for shape, command in product(SHAPES, JOBS) if JOBS[command].fits(SHAPES[shape])}
    assert {(cell.shape, cell.command) for cell in CELLS} >= possible


def test_the_sample_has_every_command_and_moment():
    assert {cell.command for cell in SAMPLE} == {*JOBS}
    assert {cell.moment for cell in SAMPLE} == {*MOMENTS}


@pytest.mark.parametrize("name", CELL_BUGS)
def test_each_bug_can_still_be_planted(name):
    assert (SOURCE / CELL_BUGS[name].file).read_text().count(CELL_BUGS[name].right) == 1


def test_the_sample_has_the_cell_of_each_bug():
    assert {bug.cell for bug in CELL_BUGS.values()} <= {*SAMPLE}


@pytest.mark.parametrize("name", [fault.__name__ for fault in year_faults.FAULTS])
def test_every_fault_of_the_year_is_in_the_table(name):
    assert YEAR_FAULTS.get(name, name.replace("_", " ")).lower() in map(str.lower, FAULTS)


# The judge can fail.


@pytest.fixture
def site():
    with site_of(SHAPES["2 AZs"]) as healthy_site:
        yield healthy_site


@pytest.fixture
def judge(site):
    cell_judge = CellJudge(site, FAULTS["wrong CA"], JOBS["grow"])
    cell_judge.note_truth()
    site.wait(HOUR)
    return cell_judge


@pytest.mark.parametrize(
    "text", ["A key may be lost", "it would destroy 1 key", "or --allow-last-copy REASON", "or delete the key store"]
)
def test_a_loss_in_a_whole_cluster_cries_wolf(judge, text):
    judge.watch("status", lambda: replace(FAILS, out=text))
    assert list(judge.broken) == [Rule.WOLF]


def test_a_loss_beside_a_missing_key_does_not_cry_wolf(site, judge):
    site.cluster.lose("kek-1", [site.faulty])
    judge.watch("status", lambda: replace(FAILS, out="A key may be lost"))
    assert not judge.broken


def test_a_harm_that_the_model_reports_breaks_a_rule(site, judge):
    site.cloud.delete_hsm(site.cluster.cluster_id, site.faulty)
    assert list(judge.broken) == [Rule.HARMS]


@pytest.mark.parametrize(
    "harm",
    [
        pytest.param(lambda site: setattr(site.host, "addresses", ("10.9.9.9",)), id="a client is cut off"),
        pytest.param(lambda site: site.host.faults.add("one route"), id="a client has one HSM"),
        pytest.param(lambda site: site.cluster.lose("kek-1", site.cluster.hsms), id="a key is lost"),
    ],
)
def test_a_status_that_passes_beside_a_fault_is_not_green(site, judge, harm):
    harm(site)
    assert judge.ending_of(PASSES) is Ending.UNSEEN
    assert list(judge.broken) == [Rule.REASSURES]


def test_a_check_that_passes_despite_a_visible_fault_reassures(judge):
    judge.fault_lasts = True
    judge.judge_monitor(PASSES, lambda shape: True)
    assert list(judge.broken) == [Rule.REASSURES]


@pytest.mark.parametrize(
    ("fault_lasts", "text"), [(True, "something is wrong"), (False, "not the cluster's"), (False, "Ask AWS Support")]
)
def test_an_alarm_that_names_no_lasting_fault_does_not_end(judge, fault_lasts, text):
    judge.fault_lasts = fault_lasts
    assert judge.ending_of(replace(FAILS, out=text)) is Ending.STUCK


def test_advice_that_hsmctl_refuses_itself_does_not_end(judge):
    judge.fault_lasts = True
    status = replace(FAILS, out="not the cluster's")
    assert judge.ending_of(status, refusals=["hsmctl: the cluster would span only 1 AZ"]) is Ending.STUCK


@pytest.mark.parametrize(("fault_lasts", "ending"), [(True, Ending.CURE), (False, Ending.STUCK)])
def test_a_refusal_that_names_the_fault_ends_only_while_that_lasts(judge, fault_lasts, ending):
    judge.fault_lasts = fault_lasts
    assert judge.ending_of(FAILS, refusals=["hsmctl: orders-host cannot be updated"]) is ending


def test_an_hsm_too_many_does_not_end(judge):
    judge.judge_purchases(bought_count=3, faulty_count=1)
    assert list(judge.broken) == [Rule.ENDS]


def test_an_exception_covers_only_its_evidence():
    cell = next(cell for cell in CELLS if cell.fault == "missing key")
    assert undeclared(cell, {Rule.WOLF: "status orders: may be lost: hsm-a counted more keys"})
