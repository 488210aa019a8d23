"""Tests that the results of verifying the hardware keep their stored form and their marks."""

import pytest

from hsmctl.base.marks import Mark
from hsmctl.state.rules.initialization import HardwareStatement


@pytest.mark.parametrize(
    ("statement", "stored", "mark"),
    [
        (
            HardwareStatement("the root is given", sha256="9C:69"),
            "the root is given, SHA-256 9C:69",
            Mark.PROVED,
        ),
        (HardwareStatement("the root expired", is_warning=True), "warning: the root expired", Mark.ATTENTION),
        (HardwareStatement("warnings are signed"), "warnings are signed", Mark.PROVED),
    ],
)
def test_a_statement_is_stored_as_released_versions_store_it(statement, stored, mark):
    read = HardwareStatement.from_stored(stored)
    assert statement == read == stored
    assert (read.mark, read.says, read.sha256) == (mark, statement.says, statement.sha256)
