"""A reader that goes away, as in `2>&1 | head -3`, leaves no operation half done."""

import io
import os
from contextlib import redirect_stderr, suppress

import pytest
from support.cluster.plan_world import opened
from support.world import CLUSTER, three_hsms

from hsmctl.app.root import run
from hsmctl.change.rules.operation import OperationState


class Head(io.TextIOWrapper):
    """A pipe whose reader leaves just before a line with these words."""

    def __init__(self, words: str) -> None:
        reading_end, writing_end = os.pipe()
        super().__init__(io.FileIO(writing_end, "w"), "utf-8")
        self.reader = io.FileIO(reading_end)
        self._words = words

    def write(self, text: str) -> int:
        if self._words in text:
            self.reader.close()
        return super().write(text)


@pytest.mark.parametrize(
    ("words", "states"), [("", []), ("operation ", [OperationState.FINISHED]), ("calling", [OperationState.FINISHED])]
)
def test_a_change_is_not_begun_or_is_finished(tmp_path, words, states) -> None:
    _, connection = opened(three_hsms(), tmp_path)
    environ = {"HSMCTL_STATE_HOME": str(tmp_path), "HSMCTL_CONFIG": str(tmp_path / "config.toml")}
    with Head(words) as pipe, redirect_stderr(pipe), suppress(BrokenPipeError):
        run(["hsm", "add", CLUSTER], lambda *_: connection, environ)
    assert pipe.reader.closed
    assert [operation.state for operation in connection.operations.all()] == states
