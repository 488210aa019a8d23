"""The table in `tests/support/verb_table.py` agrees with the command tree."""

import click
import pytest
from recorded import declared
from support.verb_table import ROWS, VERBS, Keys

from hsmctl.app.root import root
from hsmctl.base.command import READING_VERBS


@pytest.fixture(scope="module")
def words_by_verb():
    commands = declared.commands(root, click.Context(root), ())
    return {" ".join(path): words for path, words in commands if path[0] not in ("hsmctl", "lab")}


def test_every_verb_has_one_row(words_by_verb):
    assert sorted(verb for row in ROWS for verb in row.verbs) == sorted(words_by_verb)


def test_a_verb_with_break_glass_is_listed_as_a_change(words_by_verb):
    verbs = [verb for verb, words in words_by_verb.items() if "--break-glass=TEXT" in words]
    assert [verb for verb in verbs if not VERBS[verb].changes] == []


def test_a_verb_that_covers_all_users_has_a_key_to_find():
    assert [row.names for row in ROWS if row.keys is Keys.OF_ALL_USERS] == [row.names for row in ROWS if row.finds]


def test_no_change_is_suggested_with_the_name_of_its_cluster():
    assert [verb for verb in READING_VERBS if VERBS[verb].changes] == []
