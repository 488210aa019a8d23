"""In CSV, text stays text and numbers stay numbers."""

import csv
import io

import pytest

from hsmctl.base.csv_text import csv_text


def read(cell: str) -> list[list[str]]:
    return list(csv.reader(io.StringIO(csv_text([(cell, "end")]), newline="")))


@pytest.mark.parametrize("cell", ["=1+1", "+1", "-1+1", "@SUM(A1)", " =1", "\xa0=1", "\uff1d1"])
def test_a_formula_is_marked_as_text(cell: str) -> None:
    assert read(cell) == [[f"'{cell}", "end"]]


@pytest.mark.parametrize("cell", ["", "12", "-12", "-0.5", "a-b", 'a "b", c', "a\xa0b", "schlüssel"])
def test_any_other_cell_is_read_back_unchanged(cell: str) -> None:
    assert read(cell) == [[cell, "end"]]


@pytest.mark.parametrize(
    ("cell", "escaped"),
    [
        ("\t=1", r"\x09=1"),
        ("-1\n=1", r"'-1\x0a=1"),
        ("a\r=1+1", r"a\x0d=1+1"),
        ("a\r\nb", r"a\x0d\x0ab"),
        ("\x1b[31m\x7f\x9b", r"\x1b[31m\x7f\x9b"),
        ("a\u202eb\udcff", r"a\u202eb\udcff"),
    ],
)
def test_control_characters_are_escaped(cell: str, escaped: str) -> None:
    assert read(cell) == [[escaped, "end"]]


def test_a_formula_after_another_separator_stays_inside_quotes() -> None:
    assert csv_text([("a;=1+1", "pkcs11:id=%01;type=private")]) == '"a;=1+1",pkcs11:id=%01;type=private\n'
