"""Each condition of comparing replicas that are read directly, alone."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest
from support.sync.readings import NOW, answer, key, reading, silence, unreadable

from hsmctl.base.errors import Denied, ExitCode
from hsmctl.base.evidence import Grade
from hsmctl.state.rules.past_check import Cell
from hsmctl.sync.rules.replicas.comparison import compare
from hsmctl.sync.rules.replicas.confirmation import mark_unconfirmed, replicas_to_compare, with_new_keys
from hsmctl.sync.rules.replicas.difference import compare_sides, grade_of_difference
from hsmctl.token.rules.key import MaterialKind, Proof, ProofKind

FIRST = key(digest=b"1")
SECOND = key(digest=b"2")
PUBLIC = key(digest=b"1", kind=MaterialKind.PUBLIC)


def compared(*holdings):
    return compare([reading(f"hsm-{number}", *keys) for number, keys in enumerate(holdings)])


@pytest.mark.parametrize(
    ("odd", "cell"),
    [
        (replace(SECOND, key_type="GENERIC", bits=None), Cell.DIFFERENT),
        (replace(SECOND, bits=128), Cell.DIFFERENT),
        (replace(SECOND, bits=None), Cell.REPORTED),
    ],
    ids=["type", "length", "length not reported"],
)
def test_keys_that_share_a_name_are_compared_by_type_and_reported_length(odd, cell):
    (row,) = compared([FIRST, SECOND], [FIRST, SECOND], [FIRST, odd]).rows
    assert row.cells == (Cell.REPORTED, Cell.REPORTED, cell)


@pytest.mark.parametrize("beside", [(), (SECOND,)], ids=["one key", "a shared name"])
def test_a_length_that_most_replicas_do_not_report_is_no_difference(beside):
    silent = replace(FIRST, bits=None)
    assert compared([silent, *beside], [silent, *beside], [FIRST, *beside]).differences == ()


def test_an_output_that_is_no_digest_is_not_compared():
    signed = [replace(FIRST, proof=Proof(ProofKind.SIGNATURE, signature, "sign")) for signature in (b"a", b"b")]
    assert compared(signed[:1], signed[1:]).differences == ()


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ([key("old", digest=None)], [key("new", digest=None)]),
        ([key("old"), key("old")], [key("new")]),
    ],
    ids=["no fingerprint", "a shared name"],
)
def test_a_key_is_called_renamed_only_if_one_value_has_both_names(old, new):
    assert all(row.renamed for row in compared([key("old")], [key("new")]).rows)
    assert not any(row.renamed for row in compared(old, new).rows)


def test_a_name_with_two_values_is_not_called_renamed():
    rows = compared([key("old")], [key("old", digest=b"other")], [key("new")]).rows
    assert not any(row.renamed for row in rows)


def test_hidden_objects_are_counted_only_within_one_cluster():
    here = reading("hsm-1", FIRST, total=1)
    there = reading("hsm-2", FIRST, total=7)
    assert compare([here, there]).verdict == "incomplete"
    elsewhere = replace(there, replica=replace(there.replica, cluster_id="cluster-other"))
    assert compare([here, elsewhere]).verdict == "no difference seen"


def test_a_check_that_read_nothing_has_no_full_scope_and_is_denied_only_if_all_refused():
    report = compare([unreadable("hsm-1", Denied), unreadable("hsm-2")])
    assert (report.scope.full, report.exit_code) == (False, ExitCode.UNKNOWN)
    assert compare([]).exit_code == ExitCode.UNKNOWN


def test_a_key_that_is_still_being_copied_does_not_agree_yet():
    report = with_new_keys(compared([FIRST], []), {FIRST.identity: NOW}, NOW, timedelta(minutes=15))
    assert (report.verdict, report.rows[0].agrees) == ("incomplete", False)
    assert mark_unconfirmed(compared([FIRST], []), ()).verdict == "incomplete"


def test_marking_new_keys_keeps_the_reason_why_their_age_may_be_unknown():
    report = replace(compared([FIRST], []), log_shortcoming="were not read")
    assert with_new_keys(report, {}, NOW, timedelta(minutes=15)) == report


def test_a_key_is_read_again_from_a_replica_that_holds_the_usual_value():
    assert replicas_to_compare(compared([SECOND], [], [FIRST], [FIRST])) == {2}
    assert replicas_to_compare(compared([FIRST], [SECOND])) == set()


@pytest.mark.parametrize(
    ("here", "there", "expected"),
    [
        ([PUBLIC], [key(digest=b"2", kind=MaterialKind.PUBLIC)], Grade.PROVED),
        ([PUBLIC], [], Grade.REPORTED),
        ([key(proof=answer(b"a"))], [key(proof=answer(b"b"))], Grade.PROVED),
        ([replace(FIRST, proof=answer())], [replace(SECOND, proof=silence())], Grade.REPORTED),
        ([key(digest=None)], [key(digest=None, bits=128)], Grade.REPORTED),
    ],
    ids=["public bytes", "missing", "both used", "one used", "no fingerprints"],
)
def test_a_difference_is_proved_only_by_public_bytes_or_by_using_both_keys(here, there, expected):
    assert grade_of_difference(compared(here, there).rows[0]) is expected


def test_nothing_is_the_same_as_on_a_side_that_could_not_be_read():
    sides = ([reading("hsm-1", FIRST, key("no fingerprint", digest=None))], [unreadable("hsm-2")])
    difference = compare_sides(("here", "there"), sides)
    assert (difference.same, difference.uncompared) == ((), ())
