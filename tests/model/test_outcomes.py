"""Law 14: a change of outcome is seen. Each cell of the table of outcomes is as recorded, and keeps the three rules.

After an intended change, write the table anew as `support/outcomes/table.py` says, and review the changed cells.
"""

from dataclasses import replace
from itertools import product

import pytest
from support.command_run import Ran
from support.model.timeline import HOUR
from support.outcomes.cells import MOMENTS, REPORTED_CELLS, all_cells, play
from support.outcomes.exceptions import DECLARED, undeclared
from support.outcomes.faults import FAULTS
from support.outcomes.jobs import JOBS
from support.outcomes.judge import CellJudge, Ending, Rule
from support.outcomes.shapes import SHAPES, site_of
from support.outcomes.table import record_of, recorded
from support.year import faults as year_faults

CELLS = all_cells()
SAMPLE = list(dict.fromkeys((*REPORTED_CELLS, *CELLS[::19])))
"""The step shares no factor with the numbers of commands and moments, so the sample has them all."""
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


def test_every_fault_meets_every_command_at_every_moment():
    assert {cell[:3] for cell in CELLS} == {*product(FAULTS, MOMENTS, JOBS)}


def test_every_shape_meets_every_command():
    assert {(cell.shape, cell.command) for cell in CELLS} == {*product(SHAPES, JOBS)}


def test_every_shape_meets_every_fault_that_it_can_have():
    possible = {(shape, fault) for shape, fault in product(SHAPES, FAULTS) if FAULTS[fault].fits(SHAPES[shape])}
    assert {(cell.shape, cell.fault) for cell in CELLS} == possible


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


@pytest.mark.parametrize("text", ["A key may be lost", "or --allow-last-copy REASON", "or delete the key store"])
def test_a_loss_in_a_whole_cluster_cries_wolf(judge, text):
    judge.watch("status", lambda: replace(FAILS, out=text), is_change=False)
    assert list(judge.broken) == [Rule.WOLF]


def test_a_loss_beside_a_missing_key_does_not_cry_wolf(site, judge):
    site.cluster.lose("kek-1", [site.faulty])
    judge.watch("status", lambda: replace(FAILS, out="A key may be lost"), is_change=False)
    assert not judge.broken


@pytest.mark.parametrize(
    "harm",
    [
        pytest.param(lambda site: setattr(site.host, "addresses", ("10.9.9.9",)), id="it cuts off a client"),
        pytest.param(lambda site: site.cluster.lose("kek-1", site.cluster.hsms), id="it loses a key"),
    ],
)
def test_a_harmful_change_that_passes_reassures(site, judge, harm):
    judge.watch("hsm remove", lambda: harm(site) or PASSES, is_change=True)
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


def test_an_hsm_too_many_does_not_end(judge):
    judge.judge_purchases(bought_count=3, faulty_count=1)
    assert list(judge.broken) == [Rule.ENDS]


def test_an_exception_covers_only_its_evidence():
    cell = next(cell for cell in CELLS if cell.fault == "missing key")
    assert undeclared(cell, {Rule.WOLF: "status orders: may be lost: hsm-a counted more keys"})
