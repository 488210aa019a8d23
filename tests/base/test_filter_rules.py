"""Tests the filter syntax: text, negation, wildcards, columns, quotes and fuzzy search; all parts must match."""

import pytest

from hsmctl.base.row_filter import Filter, searchable_text

COLUMNS = ("KEY", "TYPE")


@pytest.mark.parametrize(
    ("query", "row", "kept"),
    [
        ("", ("db-kek", "AES-256"), True),
        ("KEK", ("db-kek", "AES-256"), True),
        ("kek rsa", ("db-kek", "AES-256"), False),
        ("kek aes", ("db-kek", "AES-256"), True),
        ("!kek", ("db-kek", "AES-256"), False),
        ("!rsa", ("db-kek", "AES-256"), True),
        ("type:aes", ("db-kek", "AES-256"), True),
        ("key:aes", ("db-kek", "AES-256"), False),
        ("!type:aes", ("db-kek", "AES-256"), False),
        ("id:00ff", ("id:00ff", "AES-256"), True),  # no such column: the colon is part of the text
        ("!", ("db-kek", "AES-256"), True),  # not finished yet
        ("type:", ("db-kek", "AES-256"), True),
        ("kaes", ("k", "aes"), False),  # a match never spans two columns
        ("db-*", ("db-kek", "AES-256"), True),
        ("kek*", ("db-kek", "AES-256"), False),  # a wildcard pattern must match the whole column
        ("type:aes-???", ("db-kek", "AES-256"), True),
        ("type:aes-??", ("db-kek", "AES-256"), False),
        ("!key:db*", ("db-kek", "AES-256"), False),
        ("b*6", ("db", "k6"), False),
        ("?", ("db-kek", "? unproven"), True),  # the mark itself, not a wildcard
        ("?", ("db-kek", "AES-256"), False),
        ("*", ("db-kek", "AES-256"), False),
        ("[k", ("db[kek", "AES-256"), True),
        ('"two words"', ("a two words b", ""), True),
        ('"words two"', ("a two words b", ""), False),
        ('key:"two wo', ("a two words b", ""), True),  # not finished yet
        ('!"two words"', ("a two words b", ""), False),
        ("-f dkk", ("db-kek", "AES-256"), True),
        ("-f kkd", ("db-kek", "AES-256"), False),
        ("dkk -f", ("db-kek", "AES-256"), True),
        ("-f ka", ("db-kek", "AES-256"), False),  # a match never spans two columns
        ("-f", ("db-kek", "AES-256"), True),
    ],
)
def test_a_filter_keeps_matching_rows(query: str, row: tuple[str, ...], *, kept: bool) -> None:
    assert Filter.parse(query, COLUMNS).keeps(searchable_text(row)) is kept
