"""No front end can lose a check or a step by forgetting to give its session a function."""

import subprocess
from dataclasses import MISSING, fields
from pathlib import Path

import pytest

from hsmctl.cli.areas import Areas
from hsmctl.cli.session import Session

ROOT = Path(__file__).parents[2]


@pytest.mark.parametrize("declared", [Areas, Session])
def test_no_function_has_a_default(declared: type) -> None:
    assert [field.name for field in fields(declared) if callable(field.default)] == []


def test_every_function_of_the_areas_must_be_given() -> None:
    assert {(field.default, field.default_factory) for field in fields(Areas)} == {(MISSING, MISSING)}


def test_a_session_must_be_given_the_areas() -> None:
    with pytest.raises(TypeError, match="'areas'"):
        Session()


def test_all_front_ends_share_one_wiring() -> None:
    search = [
        "git",
        "grep",
        "--untracked",
        "-cE",
        r"\bAreas[(]|replace[(](AREAS|\w+[.]areas)",
        "hsmctl/*.py",
        "screens",
    ]
    places = subprocess.run(search, cwd=ROOT, capture_output=True, text=True, check=True).stdout.split()
    assert places == ["hsmctl/app/areas.py:1"]
