"""Proves the summary of earlier checks: checks without a problem, the length of problems, and flapping keys."""

from datetime import timedelta

from hypothesis import given
from hypothesis import strategies as st
from support.sync.readings import NOW, key, reading, unreadable

from hsmctl.state.rules.past_check import PastCheck
from hsmctl.sync.rules.checking.history import history_scope, past_comparison, summarize_checks
from hsmctl.sync.rules.replicas.comparison import compare
from hsmctl.token.rules.replica import Reading

GOOD = (reading("a", key("x"), key("y")), reading("b", key("x"), key("y")))
BAD = (reading("a", key("x"), key("y")), reading("b", key("x")))
MUTE = (reading("a", key("x"), key("y")), unreadable("b"))


def checks(*stories: tuple[Reading, ...]) -> list[PastCheck]:
    """Checks at intervals of one minute."""
    return [past_comparison(compare(story), NOW + timedelta(minutes=place)) for place, story in enumerate(stories)]


def test_trouble_lasts_from_the_first_check_that_sees_it_to_the_next_that_does_not() -> None:
    found = summarize_checks(checks(GOOD, BAD, BAD, GOOD, MUTE, GOOD, BAD))
    assert (found.checks, found.well) == (7, 3)
    assert found.healed == (timedelta(minutes=1), timedelta(minutes=2))
    assert found.open_since == NOW + timedelta(minutes=6)


def test_a_key_flaps_that_turns_bad_again() -> None:
    assert summarize_checks(checks(BAD, GOOD, BAD)).flapping == (("y", 2),)
    assert summarize_checks(checks(BAD, BAD, BAD)).flapping == ()


def test_a_check_remembers_what_was_wrong_where() -> None:
    (found,) = checks(BAD)
    assert [(each.name, each.keys, each.wrong) for each in found.replicas] == [("a", 2, 0), ("b", 1, 1)]
    assert [(str(each.identity), each.replica, str(each.cell)) for each in found.troubles] == [("y", "b", "missing")]
    assert history_scope(compare(BAD)) == "a b"


@given(st.lists(st.sampled_from([GOOD, BAD, MUTE]), max_size=12))
def test_trouble_never_lasts_longer_than_the_history(stories: list[tuple[Reading, ...]]) -> None:
    found = summarize_checks(checks(*stories))
    assert sum(found.healed, timedelta()) <= timedelta(minutes=max(0, len(stories) - 1))
    assert found.well + sum(story is not GOOD for story in stories) == found.checks == len(stories)
