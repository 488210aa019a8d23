"""Proves that `compare` finds exactly the keys and replicas that differ, and claims nothing that it could not read."""

from dataclasses import replace
from datetime import timedelta

import pytest
from support.sync.readings import NOW, answer, key, reading, silence, unreadable

from hsmctl.base.errors import Denied, ExitCode, Unreachable
from hsmctl.base.evidence import Failed, Grade
from hsmctl.state.rules.past_check import Cell
from hsmctl.sync.rules.replicas.comparison import compare
from hsmctl.sync.rules.replicas.confirmation import mark_unconfirmed, replicas_to_compare, with_new_keys
from hsmctl.sync.rules.replicas.difference import compare_sides, grade_of_difference
from hsmctl.sync.rules.verdict import SyncVerdict
from hsmctl.token.rules.key import MaterialKind, Proof, ProofKind
from hsmctl.token.rules.replica import Reading, Replica

FIRST = key(digest=b"1")
SECOND = key(digest=b"2")
PUBLIC = key(digest=b"1", kind=MaterialKind.PUBLIC)


def cells(*readings: Reading) -> list[str]:
    return [str(cell) for cell in compare(readings).rows[0].cells]


def test_a_missing_key_is_named_with_its_hsm() -> None:
    report = compare([reading("a", key(), key("other")), reading("b", key("other")), reading("c", key(), key("other"))])

    assert report.verdict is SyncVerdict.NOT_IN_SYNC
    assert report.exit_code is ExitCode.NO
    assert [str(row.identity) for row in report.differences] == ["db-kek"]
    assert report.differences[0].cells == (Cell.REPORTED, Cell.MISSING, Cell.REPORTED)
    assert report.words == "Not in sync: 1 key differs"


def test_other_material_under_the_same_identity_is_different() -> None:
    assert cells(reading("a", key()), reading("b", key(digest=b"zzz")), reading("c", key())) == [
        "reported",
        "different",
        "reported",
    ]


def test_without_a_majority_every_copy_is_in_doubt() -> None:
    assert cells(reading("a", key()), reading("b", key(digest=b"zzz"))) == ["different", "different"]


def test_another_size_is_different_even_without_fingerprints() -> None:
    one, other = key(digest=None), key(digest=None, bits=128)
    assert cells(reading("a", one), reading("b", one), reading("c", other)) == ["unproven", "unproven", "different"]


def test_attributes_that_differ_are_a_finding_of_their_own() -> None:
    odd = key(attributes="token sensitive extractable")
    report = compare([reading("a", key()), reading("b", key()), reading("c", odd)])

    assert report.verdict is SyncVerdict.ATTRIBUTES_DIFFER
    assert report.rows[0].cells == (Cell.REPORTED, Cell.REPORTED, Cell.ATTRIBUTES)


def test_a_length_that_a_replica_does_not_tell_is_compared_with_nothing() -> None:
    untold = key(bits=None)
    assert cells(reading("a", key()), reading("b", untold), reading("c", key())) == ["reported"] * 3
    assert cells(reading("a", untold), reading("b", key(bits=128)), reading("c", key())) == [
        "reported",
        "different",
        "different",
    ]


def test_attributes_that_a_replica_does_not_tell_are_compared_with_nothing() -> None:
    untold = key(attributes="token", unknown="sensitive wrap")
    assert cells(reading("a", key()), reading("b", untold), reading("c", key())) == ["reported"] * 3

    odd = key(attributes="token extractable", unknown="sensitive")
    report = compare([reading("a", key()), reading("b", odd), reading("c", key())])
    assert report.rows[0].cells == (Cell.REPORTED, Cell.ATTRIBUTES, Cell.REPORTED)
    assert report.rows[0].drift == ("extractable",)


def test_two_keys_of_one_name_that_swapped_their_attributes_are_told_apart() -> None:
    straight = key(digest=b"one", attributes="token sign"), key(digest=b"two", attributes="token")
    swapped = key(digest=b"one", attributes="token"), key(digest=b"two", attributes="token sign")
    readings = [reading("a", *straight), reading("b", *reversed(straight)), reading("c", *swapped)]

    assert cells(*readings) == ["reported", "reported", "attributes"]
    assert compare(readings).rows[0].drift == ("sign",)
    assert compare(readings).rows[0].shared == 2


def test_check_values_that_two_vendors_define_are_never_called_different() -> None:
    ours, theirs = key(by="SoftHSM"), key(digest=b"\x09\x09\x09", by="Other")
    assert cells(reading("a", ours), reading("b", ours), reading("c", theirs)) == ["reported", "reported", "unproven"]
    assert cells(reading("a", ours), reading("b", key(by="Other"))) == ["reported", "reported"]
    assert cells(reading("a", ours), reading("b", theirs)) == ["unproven", "unproven"]
    wrong = key(digest=b"zzz", by="Other")
    assert cells(reading("a", ours), reading("b", theirs), reading("c", theirs), reading("d", wrong)) == [
        "unproven",
        "reported",
        "reported",
        "different",
    ]


def test_left_overs_of_one_material_are_paired_as_renamed() -> None:
    old, new = key("old", digest=b"one"), key("new", digest=b"one")
    report = compare([reading("a", old), reading("b", old), reading("c", new)])

    assert report.verdict is SyncVerdict.NOT_IN_SYNC
    assert {str(row.identity): str(row.renamed) for row in report.rows} == {"old": "new", "new": "old"}
    twice = compare([reading("a", old), reading("b", new, key("newer", digest=b"one"))])
    assert {row.renamed for row in twice.rows} == {None}


def test_keys_of_a_session_are_counted_and_not_compared() -> None:
    report = compare([reading("a", key(), key("tmp", session=True), total=1), reading("b", key(), total=1)])
    assert (report.verdict, report.sessions, report.scope.full) == (SyncVerdict.NO_DIFFERENCE_SEEN, 1, True)
    assert [str(row.identity) for row in report.rows] == ["db-kek"]


def test_objects_out_of_sight_whose_numbers_differ_leave_the_check_incomplete() -> None:
    report = compare([reading("a", key(), total=5), reading("b", key(), total=4)])
    assert report.verdict is SyncVerdict.INCOMPLETE
    assert report.words == "Incomplete: the visible keys match, but the numbers of hidden objects differ"


def test_an_hsm_that_is_not_ready_is_said_to_be_so() -> None:
    joining = Reading(Replica(name="c", absent="it is being created"), Failed(Unreachable("c", "joining")))
    report = compare([reading("a", key()), reading("b", key()), joining])
    assert report.words == "Incomplete: 1 of 3 tokens not ready"


def test_fingerprints_of_different_kinds_are_unproven_and_never_different() -> None:
    vendor = key(digest=b"\x09\x09", kind=MaterialKind.MODULUS)
    assert cells(reading("a", key()), reading("b", key()), reading("c", vendor)) == ["reported", "reported", "unproven"]


def test_duplicates_are_compared_as_a_multiset() -> None:
    twice = (key(), key(digest=b"two"))
    assert compare([reading("a", *twice), reading("b", *reversed(twice))]).differences == ()
    assert cells(reading("a", *twice), reading("b", *twice), reading("c", key())) == [
        "reported",
        "reported",
        "different",
    ]


def test_an_unreadable_replica_is_never_counted_as_agreeing() -> None:
    report = compare([reading("a", key()), unreadable("b"), reading("c", key())])

    assert report.verdict is SyncVerdict.INCOMPLETE
    assert report.exit_code is ExitCode.PARTIAL
    assert report.rows[0].cells[1] is Cell.UNREADABLE
    assert report.words == "Incomplete: could not read 1 of 3 tokens"


def test_a_difference_beats_an_unreadable_replica() -> None:
    assert compare([reading("a", key()), unreadable("b"), reading("c")]).exit_code is ExitCode.NO


def test_nothing_readable_is_unknown_and_denied_only_if_all_refused() -> None:
    assert compare([unreadable("a"), unreadable("b")]).exit_code is ExitCode.UNKNOWN
    assert compare([unreadable("a", Denied), unreadable("b")]).exit_code is ExitCode.UNKNOWN
    assert compare([unreadable("a", Denied), unreadable("b", Denied)]).exit_code is ExitCode.DENIED


def test_in_sync_is_said_only_when_all_is_proved_in_full_scope() -> None:
    proved = key(proof=answer())
    assert compare([reading("a", proved), reading("b", proved)]).verdict is SyncVerdict.IN_SYNC
    assert compare([reading("a", key()), reading("b", key())]).words == "No differences found in 1 key on 2 tokens"
    half = compare([reading("a", proved, total=2), reading("b", proved, total=2)])
    assert half.words == "No differences found in 1 visible key on 2 tokens"
    assert (half.scope.visible, half.scope.total, half.scope.full) == (1, 2, False)


def test_one_replica_alone_is_never_in_sync() -> None:
    report = compare([reading("a", key(proof=answer()))])
    assert report.verdict is SyncVerdict.NO_DIFFERENCE_SEEN
    assert report.words == "Nothing to compare: only a was read (1 key)"


def test_replicas_without_any_key_are_not_called_in_sync() -> None:
    assert compare([reading("a"), reading("b")]).verdict is SyncVerdict.NO_DIFFERENCE_SEEN


def test_no_replica_at_all_is_unknown() -> None:
    assert compare([]).verdict is SyncVerdict.UNKNOWN


def test_a_key_that_answers_otherwise_is_different_whatever_it_lists() -> None:
    same = key(proof=answer())
    assert cells(reading("a", same), reading("b", key(proof=answer(b"else"))), reading("c", same)) == [
        "proved",
        "different",
        "proved",
    ]


def test_a_check_that_uses_keys_sees_no_less_where_a_key_does_not_answer() -> None:
    proved = reading("a", key(proof=answer())), reading("b", key(proof=answer()))
    other = reading("c", key(digest=b"zzz", proof=silence()))
    same = reading("c", key(proof=silence("C_SignInit failed (CKR_DEVICE_ERROR)")))

    assert cells(*proved, other) == ["proved", "proved", "different"]
    assert cells(*proved, same) == ["proved", "proved", "reported"]
    assert cells(proved[0], same) == ["reported", "reported"]
    assert compare([*proved, same]).reasons == {"C_SignInit failed (CKR_DEVICE_ERROR)": 1}


def test_answers_of_different_mechanisms_are_not_compared() -> None:
    readings = [reading("a", key(proof=answer())), reading("b", key(proof=answer(b"else", "sign")))]

    assert cells(*readings) == ["reported", "reported"]
    assert compare(readings).reasons == {"the HSMs or tokens used different mechanisms": 1}


def test_the_reasons_of_keys_that_agree_are_counted_most_first() -> None:
    held = [key(label, proof=silence()) for label in "ab"] + [key("c", proof=silence("it has no permitted uses"))]
    report = compare([reading("a", *held, key("d", proof=answer())), reading("b", *held)])

    assert list(report.reasons.items()) == [("it can only unwrap", 2), ("it has no permitted uses", 1)]
    assert [row.reasons for row in report.rows] == [
        (),
        ("it can only unwrap",),
        ("it can only unwrap",),
        ("it has no permitted uses",),
    ]


def test_a_replica_that_cannot_be_read_is_no_reason_of_the_keys() -> None:
    report = compare([reading("a", key(proof=answer())), unreadable("b"), reading("c", key(proof=answer()))])
    assert (report.unproven, report.reasons) == (1, {})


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
