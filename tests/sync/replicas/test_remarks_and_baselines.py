"""Proves remarks, baselines and the grace period for new keys: they neither hide nor invent a difference."""

from dataclasses import replace
from datetime import timedelta

from support.sync.readings import NOW, key, reading, unreadable

from hsmctl.state.rules.past_check import Cell
from hsmctl.sync.rules.checking.baseline import changes_since, make_baseline
from hsmctl.sync.rules.checking.min_copies import find_scarce_keys
from hsmctl.sync.rules.replicas.comparison import compare
from hsmctl.sync.rules.replicas.confirmation import with_new_keys
from hsmctl.sync.rules.replicas.remarks import RemarkKind, find_mismatched_pairs, remarks
from hsmctl.sync.rules.verdict import SyncVerdict
from hsmctl.token.rules.key import Identity, Key, Material, MaterialKind, ObjectClass
from hsmctl.token.rules.replica import Reading

GRACE = timedelta(minutes=15)


def half(object_class: ObjectClass, digest: bytes, key_id: bytes = b"\x07") -> Key:
    kind = MaterialKind.PUBLIC if object_class is ObjectClass.PUBLIC else MaterialKind.MODULUS
    return Key(
        identity=Identity(object_class, key_id, b"tls"), key_type="RSA", bits=2048, material=Material(kind, digest)
    )


def test_halves_that_do_not_belong_together_are_named() -> None:
    private, public = half(ObjectClass.PRIVATE, b"one"), half(ObjectClass.PUBLIC, b"two")
    assert find_mismatched_pairs([private, public]) == (private.identity,)
    assert find_mismatched_pairs([private, half(ObjectClass.PUBLIC, b"one")]) == ()
    assert find_mismatched_pairs([private]) == ()
    assert find_mismatched_pairs([private, public, half(ObjectClass.PUBLIC, b"one")]) == (), "the name is shared"
    assert find_mismatched_pairs([private, half(ObjectClass.PUBLIC, b"two", b"\x08")]) == ()


def test_names_that_several_keys_share_are_remarked_though_all_agree() -> None:
    twice = key(), key(digest=b"two")
    report = compare([reading("a", *twice), reading("b", *twice)])
    assert report.verdict is SyncVerdict.NO_DIFFERENCE_SEEN
    assert [(remark.kind, len(remark.keys)) for remark in remarks(report)] == [(RemarkKind.SHARED, 1)]


def test_an_hsm_that_is_nearly_full_is_remarked() -> None:
    def of(hsm_type: str, total: int) -> list[str]:
        one = reading("a", key(), total=total)
        hsm = Reading(replace(one.replica, hsm_type=hsm_type), one.outcome)
        return [remark.says for remark in remarks(compare([hsm]))]

    assert of("hsm1.medium", 2_640) == ["a holds 2,640 of 3,300 keys (80 %)"]
    assert of("hsm1.medium", 2_639) == of("", 99_999) == of("hsm2m.medium", 2_640) == []


def test_a_key_has_as_many_copies_as_were_seen() -> None:
    everywhere, twice = key("everywhere"), key("twice")
    report = compare([reading("a", everywhere, twice), reading("b", everywhere, twice), reading("c", everywhere)])
    assert [str(row.identity) for row in find_scarce_keys(report, 3)] == ["twice"]
    assert find_scarce_keys(report, 2) == ()
    silent = compare([reading("a", everywhere), unreadable("b"), reading("c", everywhere)])
    assert len(find_scarce_keys(silent, 3)) == 1


def test_only_a_key_whose_appearance_was_seen_is_healing_and_only_for_a_while() -> None:
    report = compare([reading("a", key()), reading("b")])
    (row,) = report.rows

    young = with_new_keys(report, {row.identity: NOW - timedelta(minutes=14)}, NOW, GRACE)
    assert (young.verdict, young.words) == (SyncVerdict.INCOMPLETE, "Incomplete: 1 key still being copied")
    assert young.rows[0].cells == (Cell.REPORTED, Cell.HEALING)
    assert with_new_keys(report, {row.identity: NOW - GRACE}, NOW, GRACE) == report
    assert with_new_keys(report, {}, NOW, GRACE) == report
    odd = compare([reading("a", key()), reading("b", key(digest=b"zzz"))])
    assert with_new_keys(odd, {row.identity: NOW}, NOW, GRACE).verdict is SyncVerdict.NOT_IN_SYNC


def test_a_baseline_shows_what_is_gone_everywhere_and_what_was_replaced() -> None:
    then = make_baseline([reading("a", key("kept"), key("gone", digest=b"gone"), key("replaced", digest=b"old"))], NOW)
    now = [reading(name, key("kept"), key("replaced", digest=b"else"), key("new")) for name in "ab"]
    found = changes_since(then, now)

    assert ([*map(str, found.gone)], [*map(str, found.changed)], found.new) == (["gone"], ["replaced"], 1)
    assert not found.kept
    assert changes_since(make_baseline(now, NOW), now).kept


def test_fingerprints_that_cannot_be_compared_are_no_change() -> None:
    then = make_baseline([reading("a", key("x", by="one"))], NOW)
    assert changes_since(then, [reading("a", key("x", digest=b"zzz", by="other"))]).kept
    assert changes_since(then, [reading("a", key("x", digest=None))]).kept
