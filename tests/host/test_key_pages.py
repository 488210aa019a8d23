"""A listing has every key that existed all the while, or says that it may not."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hsmctl.host.io.cli_answers import CliAnswer, KeyPages


def listing(keys, page_size, between_pages=lambda: None, *, prefix="", ignores_token=False):
    """The pages, and how many were read. With a `prefix`, tokens are no offsets."""
    pages = KeyPages()
    token = "0"
    reads = 0
    while token is not None:
        start = 0 if ignores_token else int(token.removeprefix(prefix))
        end = start + page_size
        members = {"matched_keys": [{"key-reference": key} for key in keys[start:end]], "total_key_count": len(keys)}
        if end < len(keys):
            members["next_token"] = f"{prefix}{end}"
        token = pages.take(CliAnswer(members))
        reads += 1
        between_pages()
    return pages, reads


def numbered(count):
    return [f"0x{number}" for number in range(count)]


@given(st.integers(2, 12), st.lists(st.lists(st.tuples(st.booleans(), st.integers(0, 60)), max_size=5), max_size=8))
def test_no_key_slips_between_pages(page_size, rounds):
    keys = numbered(45)

    def change():
        for number, (creates, place) in enumerate(rounds.pop() if rounds else ()):
            if creates:
                keys.insert(place, f"new {len(rounds)} {number}")
            else:
                del keys[place % len(keys)]

    pages, _ = listing(keys, page_size, change)
    assert pages.entries.keys() >= {*keys} & {*numbered(45)}
    assert pages.missed == 0


@pytest.mark.parametrize("change", [lambda keys: keys.pop(0), lambda keys: keys.insert(0, f"new {len(keys)}")])
def test_a_few_changes_cost_no_page_and_leave_no_doubt(change):
    keys = numbered(2500)
    pages, reads = listing(keys, 1000, lambda: change(keys))
    assert reads == 3
    assert pages.missed == 0


def test_a_key_that_is_created_among_the_repeated_ones_leaves_no_doubt():
    keys = numbered(1500)

    def create():
        keys.insert(995, "among the repeated keys")
        keys.insert(0, "on the first page")

    assert listing(keys, 1000, create)[0].missed == 0


def test_tokens_that_are_no_offsets_are_followed():
    pages, _ = listing(numbered(25), 10, prefix="t")
    assert list(pages.entries) == numbered(25)
    assert pages.missed == 0


def test_with_such_tokens_a_deletion_leaves_a_doubt():
    keys = numbered(15)
    assert listing(keys, 10, lambda: keys.pop(0), prefix="t")[0].missed == 1


def test_an_ignored_token_ends_the_listing_as_incomplete():
    assert listing(numbered(25), 10, ignores_token=True)[0].missed == 15


def test_pages_in_changing_order_prove_nothing():
    keys = numbered(15)
    assert listing(keys, 10, keys.reverse)[0].missed == 5


def test_a_last_page_that_ends_before_the_total_is_incomplete():
    pages = KeyPages()
    pages.take(CliAnswer({"matched_keys": [{"key-reference": "0x1"}], "total_key_count": 3}))
    assert pages.missed == 2
