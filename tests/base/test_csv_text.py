"""In CSV, text stays text and numbers stay numbers."""

from __future__ import annotations

import csv
import io

import pytest

from hsmctl.base.csv_text import csv_text


def read(cell: str) -> list[list[str]]:
    return list(csv.reader(io.StringIO(csv_text([(cell, "end")]), newline="")))


@pytest.mark.parametrize("cell", ["=1+1", "+1", "-1+1", "@SUM(A1)", "\t=1", " =1", "\xa0=1", "\uff1d1", "-1\n=1"])
def test_a_formula_is_marked_as_text(cell: str) -> None:
    assert read(cell) == [[f"'{cell}", "end"]]


@pytest.mark.parametrize("cell", ["", "12", "-12", "-0.5", "a-b", 'a "b", c', "a\r=1+1", "a\n=1+1", "a\r\nb"])
def test_any_other_cell_is_read_back_unchanged(cell: str) -> None:
    assert read(cell) == [[cell, "end"]]


def test_a_formula_after_another_separator_stays_inside_quotes() -> None:
    assert csv_text([("a;=1+1", "pkcs11:id=%01;type=private")]) == '"a;=1+1",pkcs11:id=%01;type=private\n'
