"""What was stored opens: the state folder, the configuration and the lab of an earlier version."""

import json
import re
import shutil
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from hsmctl.screens.state.preferences import PreferencesFile
from recorded import play
from recorded.play import Entry, Player

STORED = [path for path in (Path(__file__).parents[1] / "data" / "state").iterdir() if path.is_dir()]


@pytest.fixture(scope="module", params=STORED, ids=lambda path: path.name)
def stored(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Player]:
    """A player in a private copy of the folder."""
    folder = tmp_path_factory.mktemp("stored") / request.param.name
    shutil.copytree(request.param, folder)
    for path in (folder, *folder.rglob("*")):
        path.chmod(0o700 if path.is_dir() else 0o600)  # a checkout has other modes
    subprocess.run(["tar", "-xzf", "lab.tar.gz", "--no-same-owner"], cwd=folder, check=True)
    with play.player(folder, files=None) as player:
        yield player


def answer(player: Player, words: str) -> Any:
    """The data of a command's answer."""
    entry, ran = player.run(Entry(f"hsmctl {words} -o json"))
    assert entry.ended.startswith("exit 0,"), ran["out"] + ran["err"]
    return json.loads(ran["out"])["data"]


def start_lab(player: Player) -> None:
    """Start the stored lab; the lab of another test can have its network for some minutes."""
    until = time.monotonic() + 600
    while "is in use" in (ran := player.run(Entry("hsmctl lab up"))[1])["err"] and time.monotonic() < until:
        time.sleep(5)
    assert ran["code"] == 0, ran["err"]


def test_the_configuration_is_valid_with_every_key(stored: Player) -> None:
    checked = json.loads(stored.run(Entry("hsmctl config check -o json"))[1]["out"])["data"]
    assert checked["contexts"] == ["prod", "sources", "command", "descriptor"]
    problems = [problem["why"] for problem in checked["problems"]]
    assert [why for why in problems if not re.search("there is no|No such file", why)] == []
    assert answer(stored, "-c prod config show")["price_per_hour"] == "1.60"


def test_checks_holds_and_refused_pins_are_read(stored: Player) -> None:
    assert {check["verdict"] for check in answer(stored, "sync history --since 36500d")} == {"no difference seen"}
    assert [hold["reason"] for hold in answer(stored, "sync hold list")] == ["a key is on one HSM only"]
    assert [refused["user"] for refused in answer(stored, "login status")] == ["ops_cu"]


def test_the_terminal_ui_remembers(stored: Player) -> None:
    remembered = PreferencesFile(stored.folder / "state" / "ui.json").load()
    assert (remembered.theme, remembered.every, remembered.lines[-1]) == ("nord", {"lab": 60.0}, "sync")


def test_the_lab_goes_on_with_the_operation_and_the_initialization(stored: Player) -> None:
    start_lab(stored)
    (interrupted,) = answer(stored, "operation list")
    assert (interrupted["steps_done"], interrupted["steps_total"]) == (1, 2)
    answer(stored, f"operation resume {interrupted['operation_id']}")
    assert not answer(stored, "operation list")
    assert answer(stored, "cluster init status begun")["stage"] == "verified"
    assert answer(stored, "cluster init sign begun")["stage"] == "signed"
