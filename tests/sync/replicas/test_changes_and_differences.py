"""Proves that exactly the changes between two checks are found, and the side that lacks a key."""

from hypothesis import given
from hypothesis import strategies as st
from support.sync.readings import key, reading, unreadable

from hsmctl.sync.rules.checking.result import comparison_result
from hsmctl.sync.rules.checking.watch_changes import ComparisonWatch, SyncChange, SyncChangeKind
from hsmctl.sync.rules.replicas.comparison import compare
from hsmctl.sync.rules.replicas.difference import compare_sides
from hsmctl.token.rules.key import Key
from hsmctl.token.rules.replica import Reading


def report_changes(*reports):
    """The changes that the last of these successive reports brings."""
    watch = ComparisonWatch()
    return [watch.changes(comparison_result(report)) for report in reports if report][-1]


def news(before: list[Reading] | None, after: list[Reading]) -> list[tuple[str, str, str, str | None, str]]:
    found = report_changes(None if before is None else compare(before), compare(after))
    return [(each.kind, each.subject, each.replica, each.before, each.after) for each in found]


def test_a_first_check_tells_its_verdict_and_what_is_wrong() -> None:
    assert news(None, [reading("a", key()), reading("b", key())]) == [("verdict", "", "", None, "no difference seen")]
    assert news(None, [reading("a", key()), unreadable("b"), reading("c")]) == [
        ("verdict", "", "", None, "not in sync"),
        ("replica", "b", "", "readable", "unreadable"),
        ("key", "db-kek (secret-key)", "c", "fine", "missing"),
    ]


def test_what_heals_is_told_like_what_breaks() -> None:
    good, bad = [reading("a", key()), reading("b", key())], [reading("a", key()), reading("b")]
    broken = ("key", "db-kek (secret-key)", "b", "fine", "missing")
    assert broken in news(good, bad)
    assert ("key", "db-kek (secret-key)", "b", "missing", "fine") in news(bad, good)


def test_a_difference_on_a_silent_replica_is_not_seen_until_that_answers() -> None:
    lacking, silent, repaired = (
        compare([reading("a", key()), b]) for b in (reading("b"), unreadable("b"), reading("b", key()))
    )
    assert report_changes(lacking, silent)[-1].after == "not seen"
    assert report_changes(lacking, silent, silent) == ()
    assert report_changes(lacking, silent, repaired)[-1].after == "fine"


def test_a_key_is_not_fine_on_a_replica_that_has_left() -> None:
    changes = news([reading("a", key()), reading("b")], [reading("a", key())])
    assert "key" not in [kind for kind, *_ in changes]


def test_keys_that_come_and_go_are_told_and_what_nobody_can_read_is_not_called_gone() -> None:
    two, one = (
        [reading("a", key(), key("x")), reading("b", key(), key("x"))],
        [reading("a", key()), reading("b", key())],
    )
    assert ("key", "x (secret-key)", "", "absent", "listed") in news(one, two)
    assert ("key", "x (secret-key)", "", "listed", "absent") in news(two, one)
    assert ("key", "x (secret-key)", "", "listed", "not seen") in news(two, [reading("a", key()), unreadable("b")])


HELD = st.lists(st.lists(st.sampled_from([key("x"), key("y"), key("x", digest=b"zzz")]), max_size=2), max_size=3)


@given(HELD)
def test_no_news_where_nothing_changed(held: list[list[Key]]) -> None:
    readings = [reading(str(place), *keys) for place, keys in enumerate(held)]
    assert report_changes(compare(readings), compare(readings)) == ()


def test_a_verdict_keeps_its_words() -> None:
    (change,) = report_changes(None, compare([reading("a", key()), reading("b", key())]))
    assert change == SyncChange(
        kind=SyncChangeKind.VERDICT,
        subject="",
        before=None,
        after="no difference seen",
        says="No differences found in 1 key on 2 tokens",
    )


def test_a_cluster_stands_for_all_that_any_of_its_replicas_holds() -> None:
    east = [reading("e1", key("both"), key("east")), reading("e2", key("both"))]
    west = [reading("w1", key("both"), key("west"), key("odd")), unreadable("w2")]
    found = compare_sides(("east", "west"), (east, west))

    assert [str(row.identity) for row in found.only_first] == ["east"]
    assert [str(row.identity) for row in found.only_second] == ["odd", "west"]
    assert found.torn == ("east",)
    assert not compare_sides(("a", "b"), ([reading("x", key())], [reading("y", key())])).report.differences


def test_a_side_that_cannot_be_read_lacks_nothing() -> None:
    found = compare_sides(("a", "b"), ([reading("x", key())], [unreadable("y")]))
    assert (found.only_first, found.only_second) == ((), ())
    assert found.report.unreadable
