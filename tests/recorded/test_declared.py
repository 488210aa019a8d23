"""Every command, argument, option, choice and name of the last release is still there."""

import subprocess
import sys

import pytest
from recorded import declared, play

from hsmctl.app.root import root

pytestmark = pytest.mark.extended

DECLARED = (play.LAST_RELEASE / "declared.txt").read_text().splitlines()
SHARED = DECLARED[0]


def test_what_could_be_typed_can_be_typed() -> None:
    assert [(line, why) for line in DECLARED for why in declared.refused(line, SHARED, root)] == []


def test_metrics_variables_and_the_commands_and_keys_of_the_ui_keep_their_names() -> None:
    now = subprocess.run([sys.executable, play.HERE / "names.py"], capture_output=True, text=True, check=True).stdout
    then = set((play.LAST_RELEASE / "names.txt").read_text().splitlines())
    assert then
    assert sorted(then - set(now.splitlines())) == []


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("hsm lsit", "no such command"),
        ("hsm add [CLUSTER] --zone=TEXT* --moon", "--moon: no such option"),
        ("hsm add [CLUSTER] --zone", "--zone: takes a value"),
        ("hsm add [CLUSTER] --count=TEXT*", "--count: may be given once only"),
        ("cluster wait --for=active|molten", "--for: it does not take molten"),
        ("key show", "an argument must be given"),
        ("key show KEY…", "it takes fewer arguments"),
        ("hsm remove HSM [CLUSTER]", declared.NO_CLUSTER),
        ("backup share BACKUP", "--with must be given"),
    ],
)
def test_what_is_missing_is_named(line: str, said: str) -> None:
    assert said in declared.refused(line, SHARED, root)
