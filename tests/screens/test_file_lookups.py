"""A folder that hangs does not stop the typing of a file name."""

from threading import Event

import pytest

from hsmctl.screens.state.background.file_lookups import FileLookups

pytestmark = pytest.mark.extended


def test_a_folder_that_hangs_is_asked_once_and_others_still_answer():
    files = FileLookups(seconds=0.2)
    answers = Event()
    asked = []

    def hanging(name):
        asked.append(name)
        answers.wait(10)

    assert [files.ask(name, hanging, "unknown") for name in ("/net/a", "/net/ab", "/net/ab/c")] == ["unknown"] * 3
    assert files.ask("a", str.upper, "unknown") == "A"
    assert asked == ["/net/a"]
    answers.set()
