"""Proves that the short way for equal keys gives the same rows as comparing every key by itself."""

from dataclasses import replace

from hypothesis import given
from hypothesis import strategies as st
from support.sync.readings import answer, key, reading, silence, unreadable

from hsmctl.sync.rules.replicas.compared_key import compare_key, row_sort_key, with_renamed
from hsmctl.sync.rules.replicas.comparison import compare, holdings_of
from hsmctl.token.rules.key import Identity, ObjectClass

KEYS = st.lists(
    st.sampled_from(
        [
            *(key("a"), key("a", digest=b"other"), key("a", session=True), key("b", digest=None)),
            *(key("c", proof=answer()), key("d", proof=silence()), key("d", attributes="token")),
        ]
    ),
    max_size=4,
)


@given(KEYS, st.lists(st.none() | st.just([]) | KEYS, max_size=4))
def test_rows_do_not_depend_on_the_way(common, replicas):
    readings = [
        unreadable(str(place)) if own is None else reading(str(place), *own, *common)
        for place, own in enumerate(replicas)
    ]
    every = {each.identity for own in replicas if own is not None for each in (*own, *common) if not each.session}
    rows = [compare_key(identity, held, frozenset()) for identity, held in holdings_of(every, readings).items()]
    assert list(compare(readings).rows) == sorted(with_renamed(rows), key=row_sort_key)


BYTES = st.lists(st.sampled_from(b"\x00 a\xff"), max_size=3).map(bytes)


@given(st.sets(st.builds(Identity, st.sampled_from(ObjectClass), BYTES, BYTES)))
def test_equal_rows_are_ordered_by_label_class_and_id(names):
    rows = compare([reading("a", *(replace(key(), identity=name) for name in names))]).rows
    assert [each.identity for each in rows] == sorted(names, key=lambda name: (name.label, *name))


def test_replicas_with_equal_listings_differ_from_the_first_together():
    whole, short = (key("a"), key("b")), (key("a"),)
    report = compare([reading(str(place), *keys) for place, keys in enumerate((whole, short, short, whole, whole))])
    assert [each.cells.count("missing") for each in report.rows] == [2, 0]
