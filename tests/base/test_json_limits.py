"""A JSON file that is small enough, but has too many objects for the memory, is refused before it is parsed."""

import pytest
from support.command_run import hsmctl
from support.world import World

from hsmctl.base.documents import MOST_OBJECTS, MOST_VALUES, TooManyValues, json_document
from hsmctl.base.errors import ExitCode


@pytest.mark.parametrize(
    "command", ["net explain --from-snapshot FILE", "posture diff FILE FILE", "sync check --baseline FILE"]
)
def test_a_file_with_too_many_objects_is_refused(command, tmp_path):
    path = tmp_path / "large.json"
    path.write_text(f"[{'{},' * MOST_OBJECTS}0]")
    ran = hsmctl(World(), *command.replace("FILE", str(path)).split())
    assert ran.code == ExitCode.USAGE
    assert "more than 1,000,000 objects and lists" in ran.err


@pytest.mark.parametrize(("item", "count"), [(b"[],", MOST_OBJECTS), (b"0,", MOST_VALUES + 1)])
def test_lists_and_plain_values_are_limited_too(item, count):
    with pytest.raises(TooManyValues):
        json_document(b"[" + item * count + b"0]")
