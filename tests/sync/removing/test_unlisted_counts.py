"""An HSM's count minus its listed keys shows whether it has keys of KMS that the others lack."""

from dataclasses import replace
from datetime import timedelta

import pytest
from support.world import CLUSTER, HSMS, NOW

from hsmctl.aws.metrics import Sample
from hsmctl.change.safety import with_resuming_advice
from hsmctl.state.rules.observation import Observation, Scope, SeenKey, StoredFinding, keys_of
from hsmctl.state.rules.open_problems import OpenProblem
from hsmctl.sync.rules.removing.last_copy import CopyAtRisk, LastCopyInputs, RemovalRisks, no_last_copy
from hsmctl.sync.rules.removing.unlisted_counts import UnlistedCounts, compare_unlisted

A, B, C = HSMS
KEY = SeenKey(label="kek", reference="0x1")
MISSING = StoredFinding(subject=keys_of("ann"), problem_id="kek", says="", key=KEY, is_partial=True, hsms=(A,))
READING = Observation(at=NOW, scope=Scope(hsms=HSMS))
READ = OpenProblem(finding=MISSING, found_in=READING, reading=MISSING, read_in=READING)
FULL = [40] * 40
ONE_LESS = [39] * 40


def compare(problems, *counts):
    samples = {
        hsm_id: [Sample(NOW - timedelta(minutes=len(values) - index), value) for index, value in enumerate(values)]
        for hsm_id, values in zip(HSMS, counts, strict=True)
    }
    return compare_unlisted(problems, samples, A, [B, C], NOW)


@pytest.mark.parametrize("minutes", [1, 2, 5, 20, 40])
def test_a_gap_that_the_listed_key_explains_is_no_surplus(minutes):
    assert compare([READ], FULL[minutes:] + ONE_LESS[:minutes], FULL, FULL) == UnlistedCounts()


@pytest.mark.parametrize("minutes", [1, 2, 20, 40])
def test_equal_counts_beside_a_missing_key_are_a_surplus(minutes):
    others = FULL[minutes:] + ONE_LESS[:minutes]
    assert compare([READ], ONE_LESS, others, others).surplus == 1


def test_a_lead_over_only_one_hsm_is_a_doubt():
    counts = compare([READ], ONE_LESS, ONE_LESS, FULL)
    assert not counts.surplus
    assert counts.doubt


@pytest.mark.parametrize(
    ("older_lag", "new_counts", "is_ahead"),
    [
        pytest.param(5, [39, 36], True, id="the new HSM is behind too, by less in one minute"),
        pytest.param(5, [42, 43], True, id="the new HSM is level"),
        pytest.param(0, [39, 36], False, id="only the new HSM is behind"),
    ],
)
def test_a_doubtful_lead_over_a_new_hsm_does_not_outweigh_a_certain_one(older_lag, new_counts, is_ahead):
    busy = [40, 41, 42, 43] * 10
    assert compare([], busy, [count - older_lag for count in busy], new_counts).is_ahead is is_ahead


@pytest.mark.parametrize(
    "other",
    [
        pytest.param(replace(READ, finding=replace(MISSING, problem_id="of bob")), id="listed by two users"),
        pytest.param(OpenProblem(finding=replace(MISSING, key=None), found_in=READING), id="a user"),
        pytest.param(OpenProblem(finding=replace(MISSING, is_partial=False), found_in=READING), id="another value"),
        pytest.param(OpenProblem(finding=replace(MISSING, is_new=True), found_in=READING), id="being copied"),
        pytest.param(OpenProblem(finding=MISSING, found_in=READING, vanished_in=READING), id="gone everywhere"),
    ],
)
def test_other_problems_do_not_change_the_numbers(other):
    assert compare([READ, other], ONE_LESS, FULL, FULL) == UnlistedCounts()


@pytest.mark.parametrize(
    "problem",
    [
        replace(READ, reading=None, read_in=None),
        replace(READ, read_in=replace(READING, at=NOW - timedelta(days=2))),
        replace(READ, read_in=replace(READING, scope=Scope(hsms=(B, C)))),
    ],
)
def test_only_a_recent_reading_says_what_the_hsm_lacks(problem):
    assert "not read" in compare([problem], ONE_LESS, FULL, FULL).doubt


@pytest.mark.parametrize("counts", [([], FULL, FULL), (ONE_LESS, [], [])])
def test_missing_counts_are_a_doubt(counts):
    assert "no recent key counts" in compare([READ], *counts).doubt


@pytest.mark.parametrize(("accepted", "is_met"), [(0, False), (1, False), (2, True)])
def test_an_override_covers_only_the_surplus_that_the_plan_showed(accepted, is_met):
    def check(surplus):
        risks = RemovalRisks(copies=(CopyAtRisk(A, "", is_unlisted=True, surplus=surplus),))
        return no_last_copy(CLUSTER, risks, LastCopyInputs(leaving=(A,)))

    assert check(accepted).covers(check(2)) is is_met


def test_no_override_is_advised_for_a_surplus():
    risks = RemovalRisks(copies=(CopyAtRisk(A, "", is_unlisted=True, surplus=1),))
    check = no_last_copy(CLUSTER, risks, LastCopyInputs(leaving=(A,)))
    assert "--allow" not in with_resuming_advice(check, "OP1").fix
