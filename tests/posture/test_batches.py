"""Requests for many objects are sent a few at a time, and an error is never lost."""

import threading

import pytest
from support.world import connected

from hsmctl.base.errors import Denied
from hsmctl.posture.io.batches import read_in_batches


def test_ten_objects_take_two_answers_in_turn() -> None:
    together = threading.Barrier(5)

    def read(number: int) -> int:
        together.wait(10)
        return -number

    assert read_in_batches(connected({}), range(10), read) == [-number for number in range(10)]


def test_after_an_error_no_further_batch_is_sent() -> None:
    asked = []

    def read(number: int) -> None:
        asked.append(number)
        if number == 3:
            raise Denied("logs:FilterLogEvents denied")

    with pytest.raises(Denied):
        read_in_batches(connected({}), range(10), read)
    assert sorted(asked) == [0, 1, 2, 3, 4]
